// SPDX-License-Identifier: Apache-2.0
// Comparisons with a peer: the same closed loop loads each server by turns, so that a slow moment
// of the machine hits all of them. The turn with the median rate counts.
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

// Looks for the data of so many requests.
using Check = std::function<Proof(uint64_t requests)>;

// One server of a comparison, with its clients.
struct Side {
  const Store* store = nullptr;
  std::unique_ptr<Conversation> conversation;
  Check check;
  uint32_t clients = 50;
  uint32_t pipeline = 1;  // requests in an operation of the conversation
  uint64_t requests_max = UINT64_MAX;
};

struct Measured {
  double per_second;
  double p50_ms;
  double p99_ms;
  double cpu_us;  // of all processes of the server, for each request
  Proof proof;
};

// Returns a result for each side.
[[nodiscard]] std::vector<Measured> by_turns(const Arguments& arguments, std::vector<Side> sides);
// Adds the row, whose value is the first rate over the second. Without a second one, the peer is
// not installed, and the row is skipped.
void add_ratio(Report& report, Row row, const std::vector<Measured>& measured);

// ---- loads of one command of Redis --------------------------------------------------------------

// A request replaces this part of a word by its number, which has as many digits.
inline const std::string kNumber = "############";
inline constexpr uint64_t kAllNumbers = 1'000'000'000'000;

[[nodiscard]] std::string digits_of(uint64_t number);

struct Workload {
  Words words;
  std::string response;  // every response must begin with this
  // Stores what the load needs, at this port.
  std::function<Check(uint16_t port)> prepare;
  // A power of ten. Requests take each number below it once, in no order, before one repeats.
  uint64_t numbers = kAllNumbers;
  uint64_t requests_max = UINT64_MAX;
  uint32_t clients = 50;
  uint32_t pipeline = 1;
};

// Empties the store, and prepares it.
[[nodiscard]] Side side_of(const Store& store, const Workload& workload);
// Measures our store, and Redis unless it is null.
[[nodiscard]] std::vector<Measured> beside_redis(const Arguments& arguments, const Store& ours,
                                                 const Store* redis, const Workload& workload);
// This check sends `words` with the first numbers of the load, and expects `response` for each.
[[nodiscard]] Check read_back(uint16_t port, Words words, std::string response, uint64_t numbers);
// SET of 100 bytes under 100,000 keys.
[[nodiscard]] Workload set_workload();

}  // namespace quorate::bench
