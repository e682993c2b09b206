// SPDX-License-Identifier: Apache-2.0
// The benches that bench_main.cc starts, and the rows that have a file of their own.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "bench/common/report.h"

namespace quorate::bench {

class QuorateStore;

// "bench node ...": what a Child of load.h runs. Never returns while its parent lives.
[[nodiscard]] int node_main(int argc, char** argv);

[[nodiscard]] int run_core(const Arguments& arguments);

[[nodiscard]] int run_kv(const Arguments& arguments);

// Its rows of one replica's work, without disk and network.
void run_kv_state(Report& report, const Arguments& arguments);
// Its rows of what a client of a real node sees while a million keys end, and while a snapshot is
// made. Begins a server, which settles in the meantime; what is returned measures. The first takes
// longer than --quick may, and is run there by --only.
[[nodiscard]] std::function<void()> begin_kv_pauses(Report& report, const Arguments& arguments,
                                                    const std::string& directory);
// Its rows of reads in the process of a node that follows; in embedded.cc.
void run_kv_reads(Report& report, const Arguments& arguments, const std::string& directory);
[[nodiscard]] int run_redis(const Arguments& arguments);
[[nodiscard]] int run_embedded(const Arguments& arguments);
[[nodiscard]] int run_lock(const Arguments& arguments);
[[nodiscard]] int run_queue(const Arguments& arguments);
[[nodiscard]] int run_cache(const Arguments& arguments);
// Its rows about the memory of one node, in cache_memory.cc: how often a follower
// has a value that others lead, and how fast a program that embeds a node gets
// one. The bar of hits is what the eviction policy alone would have, minus a point.
void measure_hit_rates(Report& report, const Arguments& arguments, const QuorateStore& store);
void measure_embedded_hits(Report& report, const Arguments& arguments,
                           const std::string& directory);
[[nodiscard]] int run_tasks(const Arguments& arguments);
[[nodiscard]] int run_redundancy(const Arguments& arguments);
[[nodiscard]] int run_regions(const Arguments& arguments);
[[nodiscard]] int run_scale(const Arguments& arguments);

}  // namespace quorate::bench
