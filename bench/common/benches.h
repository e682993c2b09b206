// SPDX-License-Identifier: Apache-2.0
// Declares the entry point of each benchmark.
#pragma once

#include "bench/common/report.h"

namespace quorate::bench {

// The entry point of "quorate-bench node ...", the command with which NodeProcess (load.h) starts a
// node in a subprocess. The process runs until it is killed or its parent dies.
[[nodiscard]] int node_main(int argc, char** argv);

[[nodiscard]] int run_core(const Arguments& arguments);

[[nodiscard]] int run_kv(const Arguments& arguments);
[[nodiscard]] int run_embedded(const Arguments& arguments);
[[nodiscard]] int run_lock(const Arguments& arguments);
[[nodiscard]] int run_queue(const Arguments& arguments);
[[nodiscard]] int run_redundancy(const Arguments& arguments);
[[nodiscard]] int run_services(const Arguments& arguments);
[[nodiscard]] int run_regions(const Arguments& arguments);
[[nodiscard]] int run_idle(const Arguments& arguments);

}  // namespace quorate::bench
