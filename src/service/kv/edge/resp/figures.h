// SPDX-License-Identifier: Apache-2.0
// The counters of a node for INFO, besides its metrics. They have Redis's names and meaning,
// because dashboards ask for these.
#pragma once

#include <cstdint>
#include <span>
#include <variant>

#include "base/time.h"
#include "service/kv/answers.h"

namespace quorate::edge::resp {

struct ProcessFigures {
  uint64_t resident_bytes = 0;
  Duration user;  // CPU time
  Duration system;
  uint64_t state_bytes_max = 0;
};

// Reads by whether their key existed.
struct Lookups {
  uint64_t hits = 0;
  uint64_t misses = 0;

  // `answers` are those of a command that only reads.
  void add(std::span<const service::kv::OpAnswer> answers) {
    for (const service::kv::OpAnswer& answer : answers) {
      const auto* const hashed = std::get_if<service::kv::Hashed>(&answer);
      const auto* const refusal = std::get_if<Status>(&answer);
      const bool is_missing = (hashed != nullptr && hashed->number == 0) ||
                              (refusal != nullptr && refusal->code() == Code::kNotFound);
      hits += !is_missing && refusal == nullptr ? 1 : 0;
      misses += is_missing ? 1 : 0;
    }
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

}  // namespace quorate::edge::resp
