// SPDX-License-Identifier: Apache-2.0
// Signals: handles the signals for the command under a lock, which arrive at this process.
//
// They are blocked before there is a second thread, which inherits that. Otherwise a signal to the
// process would go to any thread that accepts it, and end the process instead of reaching the
// command. Signals that this process was told to ignore (nohup) stay ignored.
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
  // The signals that the thread accepted before; the command gets this mask.
  [[nodiscard]] const sigset_t& usual() const { return usual_; }
  // Waits for a signal, fills `info`, and returns its number. The result is not positive after a
  // timeout. SIGCHLD means that a child may have ended.
  [[nodiscard]] int next(siginfo_t& info, const timespec& timeout) const;

 private:
  sigset_t heard_;
  sigset_t usual_;
};

// Interruption: while there is no command yet, a signal ends this process, as it would without a
// handler. `farewell` runs before that, on another thread.
class Interruption {
 public:
  Interruption(const Signals& signals, std::function<void()> farewell);
  // Does not return if a signal has come.
  ~Interruption();
  Interruption(const Interruption&) = delete;
  Interruption& operator=(const Interruption&) = delete;

 private:
  void listen(const Signals& signals) const;

  const std::function<void()> farewell_;
  std::atomic<bool> is_over_ = false;
  std::thread thread_;
};

}  // namespace quorate::cli
