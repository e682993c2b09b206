// SPDX-License-Identifier: Apache-2.0
// The entry points of the benches, and the groups of rows that are shared between source files.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "bench/common/report.h"

namespace quorate::bench {

class QuorateStore;

// Runs "bench node ...", the process behind a Child (load.h). Runs until its parent dies.
[[nodiscard]] int node_main(int argc, char** argv);

[[nodiscard]] int run_core(const Arguments& arguments);

[[nodiscard]] int run_kv(const Arguments& arguments);

// Rows of the kv bench: the work of one replica, without disk and network.
void run_kv_state(Report& report, const Arguments& arguments);
// Rows of the kv bench: the latency that a client sees while a million keys expire, and during a
// snapshot. Starts a server, which can settle while other rows run, and returns the function that
// measures. The expiry row is too slow for --quick unless --only selects it.
[[nodiscard]] std::function<void()> begin_kv_pauses(Report& report, const Arguments& arguments,
                                                    const std::string& directory);
// Rows of the kv bench: embedded reads on a follower. Defined in embedded.cc.
void run_kv_reads(Report& report, const Arguments& arguments, const std::string& directory);
[[nodiscard]] int run_redis(const Arguments& arguments);
[[nodiscard]] int run_embedded(const Arguments& arguments);
[[nodiscard]] int run_lock(const Arguments& arguments);
[[nodiscard]] int run_queue(const Arguments& arguments);
[[nodiscard]] int run_cache(const Arguments& arguments);
// Rows of the cache bench: the hit rate of a follower, and the latency of a hit in a program that
// embeds a node. The target hit rate is that of the eviction policy alone, minus one point.
void measure_hit_rates(Report& report, const Arguments& arguments, const QuorateStore& store);
void measure_embedded_hits(Report& report, const Arguments& arguments,
                           const std::string& directory);
[[nodiscard]] int run_tasks(const Arguments& arguments);
[[nodiscard]] int run_redundancy(const Arguments& arguments);
[[nodiscard]] int run_regions(const Arguments& arguments);
[[nodiscard]] int run_scale(const Arguments& arguments);

}  // namespace quorate::bench
