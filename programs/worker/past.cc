// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/past.h"

#include <algorithm>
#include <iostream>

#include "base/text.h"
#include "programs/runner/plan/words.h"
#include "programs/worker/fleet_choice.h"

namespace quorate::cli {
namespace {

using runner::PastResult;

constexpr size_t kSlowestMax = 20;

std::string padded(std::string text, size_t width) {
  text.resize(std::max(text.size(), width), ' ');
  return text;
}

void print(const PastResult& result, bool with_output) {
  std::cout << padded(result.is_flaky ? "flaky" : result.outcome, 18)
            << padded(result.has_run() ? runner::in_words(result.duration) : "", 12) << result.test
            << "\n";
  const std::string& text = result.output.empty() ? result.detail : result.output;
  if (with_output && result.has_failed()) {
    for (const std::string& line : runner::lines_of(text)) {
      std::cout << "    " << line << "\n";
    }
  }
}

}  // namespace

Result<TestExit> show_results(const runner::Store& store, const std::vector<std::string>& words) {
  std::string id;
  std::string view;
  for (const std::string& word : words) {
    uint32_t number = 0;
    if (read_whole(word, number)) {
      id = word;
    } else if (word == "--failed" || word == "--flaky" || word == "--slowest" || word == "--json") {
      view = word;
    } else {
      return Status(Code::kInvalidArgument,
                    "results takes the number of a run, --failed, --flaky, --slowest or --json, "
                    "not " +
                        word);
    }
  }
  const Result<runner::PastRun> run = store.run(id);
  RETURN_IF_ERROR(run);
  if (view == "--json") {  // as a path: DuckDB and jq read the file as it is
    std::cout << store.path_of_results(run->id) << "\n";
    return TestExit::kPassed;
  }
  std::vector<PastResult> results = run->results;
  if (view == "--failed" || view == "--flaky") {
    std::erase_if(results, [&view](const PastResult& result) {
      return view == "--failed" ? !result.has_failed() : !result.is_flaky;
    });
  } else if (view == "--slowest") {
    std::stable_sort(results.begin(), results.end(), [](const PastResult& a, const PastResult& b) {
      return a.duration > b.duration;
    });
    results.resize(std::min(results.size(), kSlowestMax));
  }
  std::cout << "run " << run->id << ", " << run->date << ", quorate test";
  for (const std::string& word : run->words) {
    std::cout << " " << word;
  }
  std::cout << ": " << run->summary << "\n";
  for (const PastResult& result : results) {
    print(result, view == "--failed");
  }
  return TestExit::kPassed;
}

Result<TestExit> show_flaky(const runner::Store& store, const TestOptions& options) {
  struct Flaky {
    std::string name;
    uint64_t flakes = 0;
    uint64_t runs = 1;
  };
  const Result<std::optional<client::Options>> cluster = cluster_of(options);
  RETURN_IF_ERROR(cluster);
  std::vector<Flaky> tests;
  for (const std::string& suite : store.suites()) {
    if (*cluster) {
      const auto add = [&tests](const tasks::verbs::HistoryView& test) {
        tests.push_back({std::string(test.name), test.flakes, std::max<uint64_t>(test.runs, 1)});
      };
      RETURN_IF_ERROR(
          tasks::Calls(**cluster).history(options.pool, cluster_suite(suite), true, add));
      continue;
    }
    for (const auto& [name, history] : store.tests_of(suite)) {
      if (history.flaky > 0) {
        tests.push_back({name, history.flaky, history.runs});
      }
    }
  }
  std::stable_sort(tests.begin(), tests.end(), [](const Flaky& a, const Flaky& b) {
    return a.flakes * b.runs > b.flakes * a.runs;
  });
  for (const Flaky& test : tests) {
    std::cout << "flaky in " << test.flakes << " of " << test.runs << " runs  " << test.name
              << "\n";
  }
  if (tests.empty()) {
    std::cout << "No test has failed first and passed when it ran again (--retries).\n";
  }
  return TestExit::kPassed;
}

}  // namespace quorate::cli
