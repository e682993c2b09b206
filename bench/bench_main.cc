// SPDX-License-Identifier: Apache-2.0
// The program quorate-bench, which `quorate bench` starts.
#include <algorithm>
#include <cstdio>
#include <iterator>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/text.h"
#include "bench/common/benches.h"
#include "bench/measure/measure_command.h"
#include "bench/measure/settings.h"
#include "programs/cli/completion.h"
#include "programs/system/crash_report.h"

namespace quorate::bench {
namespace {

struct DeveloperBenchmark {
  cli::Subcommand help;
  int (*run)(const Arguments&);
};

constexpr DeveloperBenchmark kDeveloperBenchmarks[] = {
    {{"core", "", "the consensus core: latency, throughput, failover, many groups,\nrestart"},
     run_core},
    {{"kv", "", "keys and values: rates, batches, sessions; vs. Redis, etcd"}, run_kv},
    {{"embedded", "", "latency of calls to an embedded node, with 1 to 7 nodes"}, run_embedded},
    {{"lock", "", "locks over HTTP and RESP: rates, hand-over, deadlocks, failover"}, run_lock},
    {{"queue", "",
      "messages over HTTP and RESP: rates, latencies, losses, memory,\n"
      "failover; vs. RabbitMQ and NATS JetStream, if installed"},
     run_queue},
    {{"services", "", "locks, queues and the cache over HTTP at 1 and 3 nodes; 5 minutes"},
     run_services},
    {{"redundancy", "", "the task service on clusters of 1 to 5 nodes; 5 minutes"}, run_redundancy},
    {{"regions", "", "nodes that are 2 to 300 ms apart; 10 minutes"}, run_regions},
    {{"idle", "", "the CPU time of 50 idle nodes; 1 minute"}, run_idle}};

std::string developer_help() {
  std::vector<cli::Subcommand> names;
  for (const DeveloperBenchmark& benchmark : kDeveloperBenchmarks) {
    names.push_back(benchmark.help);
  }
  return "usage: ./dev bench NAME [OPTIONS]\n\n" + cli::subcommands_help(names, 14) +
         "\n"
         "  --quick     run shorter, less precise measurements (usually under 40 s)\n"
         "  --smallest  run a minimal smoke test; the measured values are meaningless\n"
         "  --json FILE also write {\"machine\": ..., \"rows\": [...]} to FILE\n"
         "  --only ID   run only the measurements whose ID begins with this prefix;\n"
         "              separate several prefixes with commas\n"
         "  --dir PATH  where the nodes keep their data (default: ./bench-data); use a\n"
         "              real disk\n"
         "\n"
         "  for queue: --against PROGRAM compares CPU time with another quorate\n"
         "  for redundancy: --cluster-sizes 1,3,5 --operations 1000 --runs 3\n"
         "\n"
         "The exit code is 1 if an unexpected error occurs or written data is missing.\n"
         "A result that misses its target (the column 'bar') is not an error.\n";
}

int usage(const std::string& error) {
  std::fprintf(stderr, "%s\n\n%s", error.c_str(), developer_help().c_str());
  return 2;
}

// Parses the option at argv[at], and advances `at` to the option's last argument. Returns false if
// the option is unknown or its value is missing or invalid.
bool parse_option(int argc, char** argv, int& at, Arguments& arguments) {
  const std::string_view word = argv[at];
  if (word == "--quick") {
    return arguments.quick = true;
  }
  if (word == "--smallest") {
    arguments.cluster_sizes = {3};
    arguments.operations = 5;
    arguments.runs = 1;
    return arguments.quick = arguments.smoke_test = true;
  }
  const std::pair<std::string_view, std::string*> string_options[] = {
      {"--json", &arguments.json_path},
      {"--only", &arguments.only_ids},
      {"--dir", &arguments.directory},
      {"--against", &arguments.baseline_program}};
  const auto string_option =
      std::find_if(std::begin(string_options), std::end(string_options),
                   [word](const auto& option) { return option.first == word; });
  if (at + 1 == argc) {
    return false;
  }
  const std::string_view value = argv[at + 1];
  if (string_option != std::end(string_options)) {
    *string_option->second = value;
  } else if (word == "--cluster-sizes") {
    arguments.cluster_sizes = parse_cluster_sizes(value);
    if (arguments.cluster_sizes.empty()) {
      return false;
    }
  } else if (word == "--operations") {
    if (!parse_whole_number(value, arguments.operations) || arguments.operations == 0) {
      return false;
    }
  } else if (word != "--runs" || !parse_whole_number(value, arguments.runs) ||
             arguments.runs == 0) {
    return false;
  }
  ++at;
  return true;
}

// Runs the benchmarks that start their own servers, for `./dev bench`. argv[0] is "dev".
int developer_main(int argc, char** argv) {
  const bool wants_help = std::any_of(argv + 1, argv + argc, [](std::string_view word) {
    return word == "--help" || word == "-h" || word == "help";
  });
  if (argc < 2 || wants_help) {
    std::printf("%s", developer_help().c_str());
    return argc < 2 ? 2 : 0;
  }
  Arguments arguments;
  arguments.name = argv[1];
  for (int i = 2; i < argc; ++i) {
    if (!parse_option(argc, argv, i, arguments)) {
      return usage("bench: unknown or incomplete option " + std::string(argv[i]));
    }
  }
  for (const DeveloperBenchmark& benchmark : kDeveloperBenchmarks) {
    if (arguments.name == benchmark.help.name) {
      return benchmark.run(arguments);
    }
  }
  return usage("bench: unknown benchmark " + arguments.name);
}

int bench_main(int argc, char** argv) {
  const std::string_view first = argc >= 2 ? argv[1] : "";
  if (first == "node") {
    return node_main(argc, argv);
  }
  if (first == "dev") {
    return developer_main(argc - 1, argv + 1);
  }
  if (first == "--version") {
    std::puts("quorate-bench " QUORATE_VERSION);
    return 0;
  }
  return measure_main({argv + 1, argv + argc});
}

}  // namespace
}  // namespace quorate::bench

int main(int argc, char** argv) {
  quorate::system::install_crash_report();
  return quorate::bench::bench_main(argc, argv);
}
