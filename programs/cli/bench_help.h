// SPDX-License-Identifier: Apache-2.0
// The help of `quorate bench`. The benchmarks are in the program quorate-bench, but `quorate` must
// be able to describe and complete them without it.
#pragma once

#include <string>

#include "programs/cli/completion.h"

namespace quorate::cli {

inline constexpr Subcommand kBenchmarks[] = {
    {"core", "", "the consensus core: latency, throughput, failover, many groups,\nrestart"},
    {"kv", "", "keys and values: rates, batches, sessions; vs. Redis, etcd"},
    {"embedded", "", "latency of calls to an embedded node, with 1 to 7 nodes"},
    {"lock", "", "locks over HTTP and RESP: rates, hand-over, deadlocks, failover"},
    {"queue", "",
     "messages over HTTP and RESP: rates, latencies, losses, memory,\n"
     "failover; vs. RabbitMQ and NATS JetStream, if installed"},
    {"services", "", "locks, queues and the cache over HTTP at 1 to 9 nodes; 10 minutes"},
    {"redundancy", "", "the task service on clusters of 1 to 5 nodes; 5 minutes"},
    {"regions", "", "nodes that are 2 to 300 ms apart; 10 minutes"},
    {"scale", "", "the capacity of 3 to 9 nodes; 50 idle nodes; 3 minutes"}};

[[nodiscard]] inline std::string bench_help() {
  return "usage: quorate bench NAME [OPTIONS]\n\n" + subcommands_help(kBenchmarks, 14) +
         "\n"
         "  --quick     run shorter, less precise measurements (usually under 40 s)\n"
         "  --smallest  run a minimal smoke test; the measured values are meaningless\n"
         "  --json FILE also write {\"machine\": ..., \"rows\": [...]} to FILE\n"
         "  --only ID   run only the measurements whose ID begins with this prefix;\n"
         "              separate several prefixes with commas\n"
         "  --dir PATH  where the nodes keep their data (default: ./bench-data); use a\n"
         "              real disk\n"
         "\n"
         "  for queue: --against PROGRAM compares processor time with another quorate\n"
         "  for redundancy: --cluster-sizes 1,3,5 --operations 1000 --runs 3\n"
         "\n"
         "The exit code is 1 if an unexpected error occurs or written data is missing.\n"
         "A result that misses its target (the column 'bar') is not an error.\n";
}

}  // namespace quorate::cli
