// SPDX-License-Identifier: Apache-2.0
#include "programs/system/stop_signal.h"

#include <gtest/gtest.h>

#include "programs/system/subprocess.h"

namespace quorate::system {
namespace {

constexpr Duration kLongWait = Duration::seconds(600);

// These tests change signal masks and end by signals, so each runs in a process of its own.
ExitStatus run_in_child(const std::function<bool()>& check) {
  return Subprocess::fork([&check] { return check() ? 0 : 1; })->wait();
}

TEST(stop_signal, a_signal_stays_pending_until_it_is_consumed) {
  EXPECT_TRUE(run_in_child([] {
                const StopSignal signals;
                std::thread([] { ::kill(::getpid(), SIGTERM); }).join();
                return StopSignal::is_pending() && signals.wait(kLongWait)->number == SIGTERM &&
                       !StopSignal::is_pending();
              }).is_success());
}

TEST(stop_signal, sighup_stays_ignored_under_nohup) {
  EXPECT_TRUE(run_in_child([] {
                std::signal(SIGHUP, SIG_IGN);
                const StopSignal signals;
                ::kill(::getpid(), SIGHUP);
                return !StopSignal::is_pending() && signals.drain().empty();
              }).is_success());
}

TEST(stop_signal, the_exit_of_a_child_ends_a_wait) {
  EXPECT_TRUE(run_in_child([] {
                const StopSignal signals;
                const Result<Subprocess> child = Subprocess::fork([] { return 0; });
                return !signals.wait(kLongWait).has_value() && child->poll_exit().has_value();
              }).is_success());
}

TEST(stop_signal, a_signal_after_the_end_of_a_listener_stays_pending) {
  EXPECT_TRUE(run_in_child([] {
                const StopSignal signals;
                {
                  const SignalListener listener(signals, exit_by_signal);
                }
                ::kill(::getpid(), SIGTERM);
                return signals.drain() == std::vector{SIGTERM};
              }).is_success());
}

TEST(stop_signal, the_second_signal_ends_a_graceful_stop) {
  const ExitStatus status = run_in_child([] {
    const GracefulStop stop;
    ::kill(::getpid(), SIGTERM);
    while (!stop.is_requested()) {
      std::this_thread::yield();
    }
    ::kill(::getpid(), SIGINT);
    return ::pause() == 0;
  });
  EXPECT_EQ(status.signal, SIGINT);
}

}  // namespace
}  // namespace quorate::system
