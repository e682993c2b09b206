// SPDX-License-Identifier: Apache-2.0
// Comparisons with another server. The same closed loop runs against each server in alternation, so
// that a slow phase of the machine affects all of them. The round with the median rate is reported.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "bench/common/closed_loop.h"
#include "bench/common/link.h"
#include "bench/common/peers.h"
#include "bench/common/report.h"

namespace quorate::bench {

// Verifies that the data of `requests` requests is stored.
using Check = std::function<Proof(uint64_t requests)>;

// One server of a comparison, with its clients.
struct Side {
  const Store* store = nullptr;
  std::unique_ptr<Conversation> conversation;
  Check check;
  uint32_t clients = 50;
  uint32_t pipeline = 1;  // requests per operation of the conversation
  uint64_t requests_max = UINT64_MAX;
};

struct Measured {
  double per_second;
  double p50_ms;
  double p99_ms;
  double cpu_us;  // CPU time per request, over all processes of the server
  Proof proof;
};

// Returns a result for each side.
[[nodiscard]] std::vector<Measured> by_turns(const Arguments& arguments, std::vector<Side> sides);
// Adds a row whose value is the first rate divided by the second. If there is no second result, the
// other server is not installed and the row is skipped.
void add_ratio(Report& report, Row row, const std::vector<Measured>& measured);

// ---- workloads of a single Redis command --------------------------------------------------------

// A placeholder in arguments. Each request replaces it with its own 12-digit number.
inline const std::string kNumber = "############";
inline constexpr uint64_t kAllNumbers = 1'000'000'000'000;

[[nodiscard]] std::string digits_of(uint64_t number);

struct Workload {
  Words words;
  std::string response;  // every response must begin with this
  // Stores the data that the workload needs through this port, and returns the check.
  std::function<Check(uint16_t port)> prepare;
  // A power of ten. Requests use each number below it once, in scrambled order, before any repeats.
  uint64_t numbers = kAllNumbers;
  uint64_t requests_max = UINT64_MAX;
  uint32_t clients = 50;
  uint32_t pipeline = 1;
};

// Flushes the store and prepares it for the workload.
[[nodiscard]] Side side_of(const Store& store, const Workload& workload);
// Measures our store, and Redis unless it is null.
[[nodiscard]] std::vector<Measured> beside_redis(const Arguments& arguments, const Store& ours,
                                                 const Store* redis, const Workload& workload);
// Returns a check that sends `words` with the workload's first numbers and expects `response`.
[[nodiscard]] Check read_back(uint16_t port, Words words, std::string response, uint64_t numbers);
// SET with 100-byte values over 100,000 keys.
[[nodiscard]] Workload set_workload();

}  // namespace quorate::bench
