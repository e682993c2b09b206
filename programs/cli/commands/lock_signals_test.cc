// SPDX-License-Identifier: Apache-2.0
#include "programs/cli/commands/lock_signals.h"

#include <gtest/gtest.h>
#include <unistd.h>

#include <cstdio>

namespace quorate::cli {
namespace {

// Returns true if a new thread starts with this signal unblocked.
bool lets_in_at_birth(int number) {
  sigset_t blocked;
  std::thread([&blocked] { pthread_sigmask(SIG_BLOCK, nullptr, &blocked); }).join();
  return sigismember(&blocked, number) == 0;
}

// Runs the check in a child process, because it changes signal masks and dispositions.
template <class Check>
void expect_in_a_process(Check check) {
  EXPECT_EXIT(_exit(check() ? 0 : 1), testing::ExitedWithCode(0), "");
}

// Restores the default action for SIGINT, which a shell sets to ignored for background jobs.
void mind_interrupts() { std::signal(SIGINT, SIG_DFL); }

TEST(LockSignals, threads_started_later_have_the_signals_blocked) {
  expect_in_a_process([] {
    mind_interrupts();
    const bool did = lets_in_at_birth(SIGTERM);
    const Signals signals;
    return did && !lets_in_at_birth(SIGTERM) && !lets_in_at_birth(SIGINT) &&
           sigismember(&signals.original_mask(), SIGTERM) == 0;
  });
}

TEST(LockSignals, an_ignored_signal_stays_ignored) {
  expect_in_a_process([] {
    std::signal(SIGHUP, SIG_IGN);
    const Signals signals;
    kill(getpid(), SIGHUP);
    kill(getpid(), SIGTERM);
    siginfo_t info;
    return signals.next(info, {10, 0}) == SIGTERM;
  });
}

TEST(LockSignals, a_signal_before_the_command_starts_runs_the_cleanup_and_ends_the_process) {
  const auto wait = [] {
    mind_interrupts();
    const Signals signals;
    const LockWaitSignalHandler interruption(signals, [] { std::fputs("farewell", stderr); });
    kill(getpid(), SIGINT);
    pause();
  };
  EXPECT_EXIT(wait(), testing::KilledBySignal(SIGINT), "farewell");
}

TEST(LockSignals, a_signal_after_the_command_starts_is_left_for_the_command) {
  expect_in_a_process([] {
    const Signals signals;
    {
      const LockWaitSignalHandler interruption(signals, [] {});
    }
    kill(getpid(), SIGTERM);
    siginfo_t info;
    int number = SIGCHLD;
    while (number == SIGCHLD) {
      number = signals.next(info, {10, 0});
    }
    return number == SIGTERM;
  });
}

}  // namespace
}  // namespace quorate::cli
