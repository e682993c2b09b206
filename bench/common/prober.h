// SPDX-License-Identifier: Apache-2.0
// A client that looks for pauses: reads and writes of one key each, due at even distances, whether
// or not those before them were answered.
#pragma once

#include <atomic>
#include <cstdint>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

#include "base/time.h"
#include "os/clock.h"

namespace quorate::bench {

// Standstills: measures when the machine itself was suspended. The host of a virtual machine takes
// a core away for milliseconds, whatever its programs do. A thread for each core sleeps and wakes
// up all the time, with priority over every other program. If it wakes up late, all other threads
// on that core were late for the same reason. Without the right to use real-time priorities,
// nothing is measured.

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

struct Probe {
  Instant due;
  Duration took;  // from when it was due, not from when it could be sent
  bool writes = false;
};

// The result of the probes that were due within some time.
struct Seen {
  size_t probes = 0;
  Duration p999;
  Duration longest_read;
  Duration longest_write;
};

// Reads and writes go over a connection each, so that none waits for the other's disk.
class Prober {
 public:
  struct Rates {
    uint32_t reads_per_second = 2'000;
    uint32_t writes_per_second = 200;
  };
  Prober(uint16_t port, Rates rates);
  ~Prober();
  Prober(const Prober&) = delete;
  Prober& operator=(const Prober&) = delete;

  // Ends the probing. REQUIRES: once, and before seen().
  void stop();
  // Leaves out the time in which the machine stood still, if that was measured.
  [[nodiscard]] Seen seen(Instant begin, Instant end,
                          const Standstills* standstills = nullptr) const;

 private:
  struct Link;
  void run();
  void ask_due(Link& link, Instant now);
  void hear(Link& link);

  const uint16_t port_;
  const Rates rates_;
  const os::Clock clock_;
  std::atomic<bool> ends_ = false;
  std::vector<Probe> probes_;
  std::thread thread_;
};

}  // namespace quorate::bench
