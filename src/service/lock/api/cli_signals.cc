// SPDX-License-Identifier: Apache-2.0
#include "service/lock/api/cli_signals.h"

#include <unistd.h>

#include <utility>

namespace quorate::cli {
namespace {

constexpr timespec kLong = {3'600, 0};

bool is_ignored(int number) {
  struct sigaction action = {};
  return sigaction(number, nullptr, &action) == 0 && action.sa_handler == SIG_IGN;
}

[[noreturn]] void end_by(int number) {
  sigset_t one;
  sigemptyset(&one);
  sigaddset(&one, number);
  pthread_sigmask(SIG_UNBLOCK, &one, nullptr);
  raise(number);
  _exit(128 + number);  // the exit code that shells report for a process killed by a signal
}

}  // namespace

Signals::Signals() {
  // Reset SIGCHLD in case it is ignored, which would discard the exit status of child processes.
  std::signal(SIGCHLD, SIG_DFL);
  sigemptyset(&heard_);
  sigaddset(&heard_, SIGCHLD);
  for (const int number : {SIGTERM, SIGHUP, SIGINT, SIGQUIT}) {
    if (!is_ignored(number)) {
      sigaddset(&heard_, number);
    }
  }
  pthread_sigmask(SIG_BLOCK, &heard_, &usual_);
}

int Signals::next(siginfo_t& info, const timespec& timeout) const {
  return sigtimedwait(&heard_, &info, &timeout);
}

LockWaitSignalHandler::LockWaitSignalHandler(const Signals& signals, std::function<void()> farewell)
    : farewell_(std::move(farewell)), thread_([this, &signals] { listen(signals); }) {}

LockWaitSignalHandler::~LockWaitSignalHandler() {
  is_over_ = true;
  pthread_kill(thread_.native_handle(), SIGCHLD);
  thread_.join();
}

void LockWaitSignalHandler::listen(const Signals& signals) const {
  while (!is_over_) {
    siginfo_t info;
    const int number = signals.next(info, kLong);
    if (number > 0 && number != SIGCHLD) {
      farewell_();
      end_by(number);
    }
  }
}

}  // namespace quorate::cli
