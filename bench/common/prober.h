// SPDX-License-Identifier: Apache-2.0
// Prober: an open-loop client that detects latency spikes. It reads and writes one key at fixed
// intervals, whether or not earlier requests have completed.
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

// Gives this thread the real-time (SCHED_FIFO) priority `rank`. Returns false if the process is not
// permitted to do that.
[[nodiscard]] bool take_rank(int rank);

// Detects the periods in which the machine itself was suspended: a hypervisor can take a core away
// for milliseconds. One real-time thread per core sleeps for a millisecond at a time. If it wakes
// late, all other threads on that core were delayed too. If the process may not use real-time
// priorities, nothing is detected and watched() returns false.
class Standstills {
 public:
  Standstills();
  ~Standstills();
  Standstills(const Standstills&) = delete;
  Standstills& operator=(const Standstills&) = delete;

  // Stops measuring. Must be called before within().
  void stop();
  [[nodiscard]] bool watched() const { return watched_; }
  // Returns the total time between `begin` and `end` during which at least one core was suspended.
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
  std::vector<Span> spans_;  // sorted and disjoint after stop()
  std::vector<std::thread> threads_;
};

struct Probe {
  Instant due;
  Duration took;  // latency, measured from `due` even if the request was sent later
  bool writes = false;
};

// Latency statistics of the requests (probes) that a Prober sent in a time interval.
struct Seen {
  size_t probes = 0;
  Duration p999;
  Duration longest_read;
  Duration longest_write;
};

// The prober sends reads and writes on separate connections, so that a read never queues behind a
// write that is waiting for a disk sync.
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

  // Stops probing. Must be called before seen().
  void stop();
  // Summarizes the probes that were in flight between `begin` and `end`. If `standstills` is given,
  // the time during which the machine was suspended is subtracted from each latency.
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
