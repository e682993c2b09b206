// SPDX-License-Identifier: Apache-2.0
// Compares Quorate with another server. The servers take turns running the same closed-loop
// workload, so that a temporary slowdown of the machine affects them all. For each server, the
// round with the median throughput is reported.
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

// Verifies that the server has stored the data written by `requests` requests, and aborts the
// benchmark otherwise.
using VerifyStored = std::function<WorkloadEvidence(uint64_t requests)>;

// One side of a comparison: a server, the workload for it, and the check of its data.
struct ComparedServer {
  const StoreUnderTest* store = nullptr;
  std::unique_ptr<LoadGenerator> generator;
  VerifyStored verify;
  uint32_t clients = 50;
  uint32_t pipeline = 1;  // number of pipelined requests that one LoadGenerator::next() returns
};

struct Measurement {
  double per_second;
  double p50_ms;
  double p99_ms;
  double cpu_us;  // CPU time per request, over all processes of the server
  WorkloadEvidence evidence;
};

// Benchmarks the servers in `servers`, which take turns. Returns one result for each server.
[[nodiscard]] std::vector<Measurement> measure_alternately(const Arguments& arguments,
                                                           std::vector<ComparedServer> servers);
// Reports Quorate's throughput (measured[0]) divided by the other server's (measured[1]). If the
// other server is not installed, `measured` has one element and the row is marked as skipped.
void add_ratio(Report& report, ReportRow row, const std::vector<Measurement>& measured);

// ---- workloads of a single Redis command --------------------------------------------------------

// A placeholder in the arguments of a command, as in "key:" + kNumberPlaceholder. In each request,
// every placeholder is replaced with the next 12-digit number of the workload.
inline const std::string kNumberPlaceholder = "############";
inline constexpr uint64_t kDistinctNumbersMax = 1'000'000'000'000;

[[nodiscard]] std::string padded_digits(uint64_t number);

struct RespWorkload {
  Words words;
  std::string expected_prefix;  // every response must begin with this
  // Stores the workload's initial data in the server at `port`, and returns the function that
  // verifies the data after the load.
  std::function<VerifyStored(uint16_t port)> prepare;
  // How many distinct numbers replace the placeholder kNumberPlaceholder in `words`; this must be a
  // power of ten. Each number is used once, in scrambled order, before any is repeated.
  uint64_t distinct_numbers = kDistinctNumbersMax;
  uint32_t clients = 50;
  uint32_t pipeline = 1;
};

// Prepares a server for a comparison: runs FLUSHALL and stores the workload's initial data.
[[nodiscard]] ComparedServer prepare_server(const StoreUnderTest& store,
                                            const RespWorkload& workload);
// Runs the workload against `quorate_store` and, unless it is null, against `redis`. Returns the
// results in that order.
[[nodiscard]] std::vector<Measurement> compare_with_redis(const Arguments& arguments,
                                                          const StoreUnderTest& quorate_store,
                                                          const StoreUnderTest* redis,
                                                          const RespWorkload& workload);
// Returns a check that sends the command `words` with the same sequence of numbers that the
// workload used, and expects `response` each time.
[[nodiscard]] VerifyStored make_read_back(uint16_t port, Words words, std::string response,
                                          uint64_t distinct_numbers);
// Returns a workload of SETs with 100-byte values over 100,000 keys.
[[nodiscard]] RespWorkload set_workload();

}  // namespace quorate::bench
