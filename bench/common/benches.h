// SPDX-License-Identifier: Apache-2.0
// Declares the entry point of each benchmark, and the measurements that are shared between source
// files. A "row" is one measurement in a benchmark's report.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "bench/common/report.h"

namespace quorate::bench {

class QuorateStore;

// The entry point of "quorate-bench node ...", the command with which Child (load.h) starts a node
// in a subprocess. The process runs until it is killed or its parent dies.
[[nodiscard]] int node_main(int argc, char** argv);

[[nodiscard]] int run_core(const Arguments& arguments);

[[nodiscard]] int run_kv(const Arguments& arguments);

// Part of the kv bench: measures the state machine of one replica, without disk and network.
void run_kv_state(Report& report, const Arguments& arguments);
// Part of the kv bench: starts a server, and returns a function that measures client latency while
// a million keys expire and during a snapshot. The two steps are separate so that other
// measurements can run while the server starts. --quick skips the expiry measurement, unless --only
// selects it.
[[nodiscard]] std::function<void()> begin_kv_pauses(Report& report, const Arguments& arguments,
                                                    const std::string& directory);
// Part of the kv bench: measures reads in a program that embeds a follower. See embedded.cc.
void run_kv_reads(Report& report, const Arguments& arguments, const std::string& directory);
[[nodiscard]] int run_redis(const Arguments& arguments);
[[nodiscard]] int run_embedded(const Arguments& arguments);
[[nodiscard]] int run_lock(const Arguments& arguments);
[[nodiscard]] int run_queue(const Arguments& arguments);
[[nodiscard]] int run_cache(const Arguments& arguments);
// These two functions are part of the cache bench. The first compares a follower's hit rate with a
// simulation of the eviction policy. The second measures the latency of a cache hit in a program
// that embeds a node.
void measure_hit_rates(Report& report, const Arguments& arguments, const QuorateStore& store);
void measure_embedded_hits(Report& report, const Arguments& arguments,
                           const std::string& directory);
[[nodiscard]] int run_tasks(const Arguments& arguments);
[[nodiscard]] int run_redundancy(const Arguments& arguments);
[[nodiscard]] int run_services(const Arguments& arguments);
[[nodiscard]] int run_regions(const Arguments& arguments);
[[nodiscard]] int run_scale(const Arguments& arguments);

}  // namespace quorate::bench
