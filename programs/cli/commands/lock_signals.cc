// SPDX-License-Identifier: Apache-2.0
#include "programs/cli/commands/lock_signals.h"

#include <unistd.h>

#include <utility>

namespace quorate::cli {
namespace {

constexpr timespec kLong = {3'600, 0};

bool is_ignored(int number) {
  struct sigaction action = {};
  return sigaction(number, nullptr, &action) == 0 && action.sa_handler == SIG_IGN;
}

[[noreturn]] void exit_by_signal(int number) {
  sigset_t single_signal;
  sigemptyset(&single_signal);
  sigaddset(&single_signal, number);
  pthread_sigmask(SIG_UNBLOCK, &single_signal, nullptr);
  raise(number);
  _exit(128 + number);  // the exit code that shells report for a process killed by a signal
}

}  // namespace

Signals::Signals() {
  // Reset SIGCHLD in case it is ignored, which would discard the exit status of child processes.
  std::signal(SIGCHLD, SIG_DFL);
  sigemptyset(&handled_);
  sigaddset(&handled_, SIGCHLD);
  for (const int number : {SIGTERM, SIGHUP, SIGINT, SIGQUIT}) {
    if (!is_ignored(number)) {
      sigaddset(&handled_, number);
    }
  }
  pthread_sigmask(SIG_BLOCK, &handled_, &original_mask_);
}

int Signals::next(siginfo_t& info, const timespec& timeout) const {
  return sigtimedwait(&handled_, &info, &timeout);
}

LockWaitSignalHandler::LockWaitSignalHandler(const Signals& signals,
                                             std::function<void()> cancel_wait)
    : cancel_wait_(std::move(cancel_wait)), thread_([this, &signals] { listen(signals); }) {}

LockWaitSignalHandler::~LockWaitSignalHandler() {
  is_done_ = true;
  pthread_kill(thread_.native_handle(), SIGCHLD);
  thread_.join();
}

void LockWaitSignalHandler::listen(const Signals& signals) const {
  while (!is_done_) {
    siginfo_t info;
    const int number = signals.next(info, kLong);
    if (number > 0 && number != SIGCHLD) {
      cancel_wait_();
      exit_by_signal(number);
    }
  }
}

}  // namespace quorate::cli
