// SPDX-License-Identifier: Apache-2.0
// Standstills: measures when the machine itself was suspended. The host of a virtual machine takes
// a core away for milliseconds, whatever its programs do. A thread for each core sleeps and wakes
// up all the time, with priority over every other program. If it wakes up late, all other threads
// on that core were late for the same reason. Without the right to use real-time priorities,
// nothing is measured.
#pragma once

#include <atomic>
#include <mutex>
#include <thread>
#include <vector>

#include "base/time.h"
#include "os/clock.h"

namespace quorate::bench {

// Runs this thread before all that have no such rank; false if that is not permitted.
[[nodiscard]] bool take_rank(int rank);

class Standstills {
 public:
  Standstills();
  ~Standstills();
  Standstills(const Standstills&) = delete;
  Standstills& operator=(const Standstills&) = delete;

  // Ends the watch. REQUIRES: once, and before within().
  void stop();
  [[nodiscard]] bool watched() const { return watched_; }
  // How long any core was suspended between the two times.
  [[nodiscard]] Duration within(Instant begin, Instant end) const;

 private:
  struct Span {
    Instant begin;
    Instant end;
  };

  void watch(unsigned core);

  const os::Clock clock_;
  std::atomic<bool> ends_ = false;
  std::atomic<bool> watched_ = true;
  std::mutex mutex_;
  std::vector<Span> spans_;  // once stopped: in order, none meets another
  std::vector<std::thread> threads_;
};

}  // namespace quorate::bench
