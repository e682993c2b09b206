// SPDX-License-Identifier: Apache-2.0
#include "programs/system/stop_signal.h"

#include <poll.h>
#include <sys/signalfd.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <span>
#include <utility>

#include "base/assert.h"
#include "programs/system/subprocess.h"

namespace quorate::system {
namespace {

sigset_t to_signal_set(std::span<const int> numbers) {
  sigset_t set;
  sigemptyset(&set);
  for (const int number : numbers) {
    sigaddset(&set, number);
  }
  return set;
}

Descriptor block_and_open_signalfd(const std::vector<int>& numbers) {
  const sigset_t set = to_signal_set(numbers);
  ::pthread_sigmask(SIG_BLOCK, &set, nullptr);
  Descriptor descriptor(::signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK));
  ASSERT(descriptor.is_open(), "cannot open a signalfd");
  return descriptor;
}

std::optional<ReceivedSignal> read_signal(const Descriptor& descriptor) {
  signalfd_siginfo info = {};
  if (::read(descriptor.get(), &info, sizeof(info)) != sizeof(info)) {
    return std::nullopt;
  }
  return ReceivedSignal{static_cast<int>(info.ssi_signo), info.ssi_code == SI_KERNEL};
}

}  // namespace

StopSignal::StopSignal(const std::vector<int>& numbers) {
  ::pthread_sigmask(SIG_BLOCK, nullptr, &previous_mask_);
  signal_fd_ = block_and_open_signalfd(numbers);
  // SIGPIPE is blocked so that a write to the pipe of a dead child does not kill this process.
  child_exit_fd_ = block_and_open_signalfd({SIGCHLD, SIGPIPE});
}

StopSignal::~StopSignal() {
  (void)drain();
  clear_child_exits();
  ::pthread_sigmask(SIG_SETMASK, &previous_mask_, nullptr);
}

std::optional<ReceivedSignal> StopSignal::wait(Duration timeout) const {
  std::array<pollfd, 2> descriptors = {{{fd(), POLLIN, 0}, {child_exit_fd(), POLLIN, 0}}};
  (void)::poll(descriptors.data(), descriptors.size(), static_cast<int>(timeout.millis()));
  const std::optional<ReceivedSignal> received = read_signal(signal_fd_);
  if (!received.has_value()) {
    clear_child_exits();
  }
  return received;
}

void StopSignal::interrupt_wait() const { ::kill(::getpid(), SIGCHLD); }

std::vector<int> StopSignal::drain() const {
  std::vector<int> numbers;
  while (const std::optional<ReceivedSignal> received = read_signal(signal_fd_)) {
    numbers.push_back(received->number);
  }
  return numbers;
}

bool StopSignal::is_pending() {
  sigset_t pending;
  ::sigpending(&pending);
  return std::ranges::any_of(std::array{SIGINT, SIGTERM, SIGHUP},
                             [&pending](int number) { return sigismember(&pending, number) == 1; });
}

void StopSignal::clear_child_exits() const {
  while (read_signal(child_exit_fd_).has_value()) {
  }
}

SignalListener::SignalListener(const StopSignal& signals, std::function<void(int)> on_signal)
    : signals_(signals), thread_([this, on_signal = std::move(on_signal)] {
        while (!is_done_) {
          if (const auto received = signals_.wait(Duration::seconds(3'600))) {
            on_signal(received->number);
          }
        }
      }) {}

SignalListener::~SignalListener() {
  is_done_ = true;
  signals_.interrupt_wait();
  thread_.join();
}

GracefulStop::GracefulStop()
    : listener_(signals_, [this](int number) {
        if (is_requested_.exchange(true)) {
          exit_by_signal(number);
        }
      }) {}

std::vector<int> default_stop_signals() {
  if (is_signal_ignored(SIGHUP)) {
    return {SIGINT, SIGTERM};
  }
  return {SIGINT, SIGTERM, SIGHUP};
}

bool is_signal_ignored(int number) {
  struct sigaction action = {};
  return ::sigaction(number, nullptr, &action) == 0 && action.sa_handler == SIG_IGN;
}

// The handler of fatal signals calls this, so it must not allocate.
void exit_by_signal(int number) {
  const sigset_t set = to_signal_set({&number, 1});
  std::signal(number, SIG_DFL);
  ::pthread_sigmask(SIG_UNBLOCK, &set, nullptr);
  (void)::raise(number);
  ::_exit(kExitBySignal + number);  // the first process of a container survives its own signal
}

void ignore_broken_pipes() { std::signal(SIGPIPE, SIG_IGN); }

}  // namespace quorate::system
