// SPDX-License-Identifier: Apache-2.0
// StopSignal: how a program learns that it should stop, and that a child has exited.
//
// While the object exists, the signals are blocked, and stay pending until the program asks for
// them. So every loop that waits or retries must check is_pending(), or the program cannot be
// stopped. A node uses os::SignalWatcher instead, which runs on its event loop.
#pragma once

#include <atomic>
#include <csignal>
#include <functional>
#include <optional>
#include <thread>
#include <vector>

#include "base/time.h"
#include "programs/system/descriptor.h"

namespace quorate::system {

// Returns SIGINT and SIGTERM, and also SIGHUP unless the program runs under nohup.
[[nodiscard]] std::vector<int> default_stop_signals();
[[nodiscard]] bool is_signal_ignored(int number);
// Ends this process by the signal, so that the shell sees that it was interrupted.
[[noreturn]] void exit_by_signal(int number);
// Makes a write to a closed pipe or socket fail, instead of killing the process.
void ignore_broken_pipes();

struct ReceivedSignal {
  int number = 0;
  bool is_from_terminal = false;  // then the whole foreground process group has received it
};

class StopSignal {
 public:
  // Also blocks SIGCHLD and SIGPIPE. REQUIRES: there is no other thread yet. Later threads inherit
  // the mask, but an earlier one would let a signal kill the process.
  explicit StopSignal(const std::vector<int>& numbers = default_stop_signals());
  // Discards the pending signals, and restores the mask.
  ~StopSignal();
  StopSignal(const StopSignal&) = delete;
  StopSignal& operator=(const StopSignal&) = delete;

  // Consumes one signal. Returns nothing after the timeout, when a child has exited, or after
  // interrupt_wait().
  [[nodiscard]] std::optional<ReceivedSignal> wait(Duration timeout) const;
  // Ends the current or next wait() of another thread.
  void interrupt_wait() const;
  // Consumes and returns the pending signals. Does not block.
  [[nodiscard]] std::vector<int> drain() const;
  // True if SIGINT, SIGTERM or SIGHUP has arrived and has not been consumed. Thread-safe.
  [[nodiscard]] static bool is_pending();

  // The following functions serve a loop that polls other descriptors too.
  // This descriptor is readable while a signal is pending.
  [[nodiscard]] int fd() const { return signal_fd_.get(); }
  // This descriptor is readable if a child has exited since the last clear_child_exits().
  [[nodiscard]] int child_exit_fd() const { return child_exit_fd_.get(); }
  // Call this before checking which children have exited. In the opposite order, an exit between
  // the two steps would be missed.
  void clear_child_exits() const;

 private:
  sigset_t previous_mask_ = {};
  Descriptor signal_fd_;
  Descriptor child_exit_fd_;
};

// Passes each signal to a callback on a thread of its own, for a program whose main thread blocks.
class SignalListener {
 public:
  // `signals` must outlive this object, and nobody else may wait for it meanwhile.
  SignalListener(const StopSignal& signals, std::function<void(int number)> on_signal);
  // Waits for a running callback. Later signals stay pending.
  ~SignalListener();
  SignalListener(const SignalListener&) = delete;
  SignalListener& operator=(const SignalListener&) = delete;

 private:
  const StopSignal& signals_;
  std::atomic<bool> is_done_ = false;
  std::thread thread_;
};

// For a command that finishes its current step before it stops. The first signal sets a flag, and
// the second one ends the process at once. REQUIRES: there is no other thread yet.
class GracefulStop {
 public:
  GracefulStop();
  [[nodiscard]] bool is_requested() const { return is_requested_; }

 private:
  const StopSignal signals_;
  std::atomic<bool> is_requested_ = false;
  const SignalListener listener_;
};

}  // namespace quorate::system
