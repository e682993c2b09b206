// SPDX-License-Identifier: Apache-2.0
// The program quorate-bench, which `quorate bench` starts.
#include "bench/bench.h"

int main(int argc, char** argv) { return quorate::bench::bench_main(argc, argv); }
