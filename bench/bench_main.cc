// SPDX-License-Identifier: Apache-2.0
// The program quorate-bench, which `quorate bench` starts.
#include <algorithm>
#include <cstdio>
#include <iterator>
#include <sstream>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/text.h"
#include "bench/common/benches.h"
#include "programs/cli/bench_help.h"
#include "programs/system/crash_report.h"

namespace quorate::bench {
namespace {

int usage(const char* error) {
  std::fprintf(stderr, "%s\n\n%s", error, cli::bench_help().c_str());
  return 2;
}

// Parses "1,3,5" or "1 3 5": consumes the following arguments as long as they are numbers.
bool parse_sizes(int argc, char** argv, int& at, std::vector<uint32_t>& sizes) {
  constexpr uint32_t kNodesMax = 9;
  sizes.clear();
  while (at + 1 < argc && argv[at + 1][0] >= '0' && argv[at + 1][0] <= '9') {
    std::istringstream words(argv[++at]);
    for (std::string word; std::getline(words, word, ',');) {
      uint32_t size = 0;
      if (!parse_whole_number(std::string_view(word), size) || size == 0 || size > kNodesMax) {
        return false;
      }
      sizes.push_back(size);
    }
  }
  return !sizes.empty();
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
  if (word == "--cluster-sizes") {
    return parse_sizes(argc, argv, at, arguments.cluster_sizes);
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

int bench_main(int argc, char** argv) {
  if (argc >= 2 && std::string_view(argv[1]) == "node") {
    return node_main(argc, argv);
  }
  if (argc == 2 && std::string_view(argv[1]) == "--version") {
    std::puts("quorate-bench " QUORATE_VERSION);
    return 0;
  }
  const bool wants_help = std::any_of(argv + 1, argv + argc, [](const char* word) {
    return std::string_view(word) == "--help" || std::string_view(word) == "-h";
  });
  if (argc < 2 || wants_help || std::string_view(argv[1]) == "help") {
    std::printf("%s", cli::bench_help().c_str());
    return argc < 2 ? 2 : 0;
  }
  Arguments arguments;
  arguments.name = argv[1];
  for (int i = 2; i < argc; ++i) {
    if (!parse_option(argc, argv, i, arguments)) {
      return usage(("bench: unknown or incomplete option " + std::string(argv[i])).c_str());
    }
  }
  const std::pair<std::string_view, int (*)(const Arguments&)> benches[] = {
      {"core", run_core},       {"kv", run_kv},       {"embedded", run_embedded},
      {"lock", run_lock},       {"queue", run_queue}, {"redundancy", run_redundancy},
      {"regions", run_regions}, {"scale", run_scale}, {"services", run_services}};
  static_assert(std::size(benches) == std::size(cli::kBenchmarks));
  for (const auto& [name, run] : benches) {
    if (arguments.name == name) {
      return run(arguments);
    }
  }
  return usage(("bench: unknown benchmark " + arguments.name).c_str());
}

}  // namespace
}  // namespace quorate::bench

int main(int argc, char** argv) {
  quorate::system::install_crash_report();
  return quorate::bench::bench_main(argc, argv);
}
