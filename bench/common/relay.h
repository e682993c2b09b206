// SPDX-License-Identifier: Apache-2.0
// Relay: distance between nodes on one machine. Each node advertises a port of the relay, which
// delays all bytes by half of the round trip, and by up to a tenth more.
//
// It has no limit of bandwidth and no congestion window, so a real network moves bulk more slowly.
#pragma once

#include <atomic>
#include <chrono>
#include <cstdint>
#include <deque>
#include <list>
#include <map>
#include <mutex>
#include <string>
#include <thread>

#include "base/prng.h"
#include "bench/common/link.h"
#include "bench/common/report.h"

namespace quorate::bench {

class Relay {
 public:
  explicit Relay(std::chrono::milliseconds round_trip);
  ~Relay();

  // The port of the relay that leads to this port.
  [[nodiscard]] uint16_t port_to(uint16_t target);
  // So many packets of a million come two round trips late, as after a loss.
  void set_late(uint32_t ppm) { late_ppm_ = ppm; }

 private:
  struct Direction {
    int source = -1;
    int target = -1;
    std::deque<std::pair<Time::time_point, std::string>> flying = {};  // an empty one is the end
    bool has_ended = false;                                            // at the source
    bool is_blocked = false;                                           // at the target
  };
  struct Connection {
    Direction there;
    Direction back;
  };

  void run();
  void wait();
  void accept_all();
  void read_from(Direction& direction);
  // False if the connection has ended.
  [[nodiscard]] static bool deliver(Direction& direction);

  const std::chrono::microseconds round_trip_;
  std::atomic<uint32_t> late_ppm_ = 0;
  std::atomic<bool> ends_ = false;
  std::mutex mutex_;                        // guards listeners_
  std::map<uint16_t, Listener> listeners_;  // by the target
  std::list<Connection> connections_;
  Prng prng_{1};
  std::string buffer_ = std::string(1 << 18, '\0');
  std::thread thread_;
};

}  // namespace quorate::bench
