// SPDX-License-Identifier: Apache-2.0
// The counters of a node for INFO, besides its metrics. They have Redis's names and meaning,
// because dashboards ask for these.
#pragma once

#include <cstdint>
#include <string_view>

#include "base/time.h"

namespace quorate::resp {

struct ProcessStats {
  uint64_t resident_bytes = 0;
  Duration user;  // CPU time
  Duration system;
  uint64_t state_bytes_max = 0;
};

// Reads by whether their key existed.
struct Lookups {
  uint64_t hits = 0;
  uint64_t misses = 0;

  // A read of keys counts as a miss if its reply is null or empty.
  void add(std::string_view reply) {
    const bool is_missing = reply.starts_with('_') || reply.substr(1).starts_with("-1\r") ||
                            (reply.size() == 4 && reply[1] == '0' && reply[0] != '$');
    ++(is_missing ? misses : hits);
  }
};

// How many there were in the last whole second.
class PerSecond {
 public:
  void add(Instant now) {
    turn(now);
    ++count_;
  }
  [[nodiscard]] uint64_t last(Instant now) {
    turn(now);
    return last_;
  }

 private:
  void turn(Instant now) {
    const int64_t second = now.nanos() / 1'000'000'000;
    if (second != second_) {
      last_ = second == second_ + 1 ? count_ : 0;
      count_ = 0;
      second_ = second;
    }
  }

  int64_t second_ = 0;
  uint64_t count_ = 0;
  uint64_t last_ = 0;
};

}  // namespace quorate::resp
