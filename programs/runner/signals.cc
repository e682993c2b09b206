// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/signals.h"

#include <sys/signalfd.h>
#include <unistd.h>

#include <algorithm>
#include <array>

namespace quorate::runner {

namespace {

constexpr std::array kRequestsToEnd = {SIGINT, SIGTERM, SIGHUP};

}  // namespace

Signals::Signals() {
  sigset_t requests;
  sigemptyset(&requests);
  for (const int number : kRequestsToEnd) {
    sigaddset(&requests, number);
  }
  sigset_t ends;
  sigemptyset(&ends);
  sigaddset(&ends, SIGCHLD);
  sigaddset(&ends, SIGPIPE);  // of a test that dies while it is written to: it would end this one
  sigset_t all;
  sigorset(&all, &requests, &ends);
  sigprocmask(SIG_BLOCK, &all, &before_);
  requests_ = Descriptor(signalfd(-1, &requests, SFD_CLOEXEC | SFD_NONBLOCK));
  ends_ = Descriptor(signalfd(-1, &ends, SFD_CLOEXEC | SFD_NONBLOCK));
}

Signals::~Signals() {
  (void)drain();  // a signal that the run has dealt with must not end the process now
  forget_ends();
  sigprocmask(SIG_SETMASK, &before_, nullptr);
}

std::vector<int> Signals::drain() const {
  std::vector<int> numbers;
  signalfd_siginfo info = {};
  while (read(requests_.get(), &info, sizeof(info)) == sizeof(info)) {
    numbers.push_back(static_cast<int>(info.ssi_signo));
  }
  return numbers;
}

void Signals::forget_ends() const {
  signalfd_siginfo info = {};
  while (read(ends_.get(), &info, sizeof(info)) == sizeof(info)) {
  }
}

bool Signals::has_any() {
  sigset_t pending;
  sigemptyset(&pending);
  sigpending(&pending);
  return std::any_of(kRequestsToEnd.begin(), kRequestsToEnd.end(),
                     [&pending](int number) { return sigismember(&pending, number) == 1; });
}

}  // namespace quorate::runner
