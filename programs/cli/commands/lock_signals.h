// SPDX-License-Identifier: Apache-2.0
// Signals: receives the signals sent to "quorate lock", so that they can be forwarded to the
// command that runs under the lock.
//
// The signals are blocked before a second thread starts, so that all threads inherit the mask. If
// any thread left a signal unblocked, that signal could kill this process and never be forwarded.
// Signals that were ignored at startup (nohup) stay ignored.
#pragma once

#include <atomic>
#include <csignal>
#include <ctime>
#include <functional>
#include <thread>

namespace quorate::cli {

class Signals {
 public:
  // REQUIRES: this is the only thread.
  Signals();
  // Returns the signal mask from before the constructor ran. The child process that runs under the
  // lock starts with this mask.
  [[nodiscard]] const sigset_t& original_mask() const { return original_mask_; }
  // Waits for a signal, fills `info`, and returns its number. The result is not positive after a
  // timeout. SIGCHLD means that a child may have ended.
  [[nodiscard]] int next(siginfo_t& info, const timespec& timeout) const;

 private:
  sigset_t handled_;
  sigset_t original_mask_;
};

// Handles signals while the process still waits for the lock. On a signal, a
// background thread calls `cancel_wait` to cancel the wait, and then lets the signal end the
// process.
class LockWaitSignalHandler {
 public:
  LockWaitSignalHandler(const Signals& signals, std::function<void()> cancel_wait);
  // If a signal has arrived, the destructor does not return, because the process is ending.
  ~LockWaitSignalHandler();
  LockWaitSignalHandler(const LockWaitSignalHandler&) = delete;
  LockWaitSignalHandler& operator=(const LockWaitSignalHandler&) = delete;

 private:
  void listen(const Signals& signals) const;

  const std::function<void()> cancel_wait_;
  std::atomic<bool> is_done_ = false;
  std::thread thread_;
};

}  // namespace quorate::cli
