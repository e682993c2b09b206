// SPDX-License-Identifier: Apache-2.0
// A client that looks for pauses: reads and writes of one key each, due at even distances, whether
// or not those before them were answered.
#pragma once

#include <atomic>
#include <cstdint>
#include <string>
#include <thread>
#include <vector>

#include "base/time.h"
#include "bench/common/standstills.h"
#include "os/clock.h"

namespace quorate::bench {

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
