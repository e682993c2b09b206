// SPDX-License-Identifier: Apache-2.0
// Store: what earlier runs of a project have shown: how long each test takes, how often it failed,
// and the results of the last runs.
//
// It is a folder in the user's cache, one per project folder. Losing it costs nothing but a good
// order of the next run. Files:
//   times.jsonl       one object per test
//   run-000012.json   what was run: the words of the command line, the date, the exit code
//   run-000012.jsonl  its results, one object per test, as `quorate test --json` writes them
// Each file is written under another name first, so that it is always complete.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/runner/plan/ledger.h"

namespace quorate::runner {

// One test over many runs.
struct History {
  Duration mean;  // weighted: recent runs count more
  uint32_t runs = 0;
  uint32_t failures = 0;
  uint32_t flaky = 0;
  std::string group;  // see Report::group
};

struct PastResult {
  std::string test;
  std::string outcome;  // as name_of() has it, or "not run"
  bool is_flaky = false;
  Duration duration;
  std::string place;
  std::string message;
  std::string detail;
  std::string output;
  std::string attempt = {};  // see runner::Attempt

  [[nodiscard]] bool has_failed() const;
  [[nodiscard]] bool has_run() const { return outcome != "not run"; }
};

struct PastRun {
  std::string id;                  // "12"
  std::vector<std::string> words;  // behind "quorate test"
  std::string date;
  std::string summary;  // "1 failed, 12 passed"
  std::vector<PastResult> results;
  std::string cluster_run = {};  // its name in a cluster; empty: it ran on this machine
  std::string pool = {};
  std::string key = {};    // with which its workers give the whole output of a test
  std::string nodes = {};  // of the cluster: "HOST:PORT,..."
};

class Store {
 public:
  // For the project in `project`, an absolute path. `cache` is the user's cache folder.
  Store(const std::string& cache, const std::string& project);
  // $XDG_CACHE_HOME, or ~/.cache.
  [[nodiscard]] static std::string user_cache();

  // Tests of different build trees may have the same names; `suite` tells them apart.
  [[nodiscard]] const History* find(std::string_view suite, std::string_view test) const;
  [[nodiscard]] const std::map<std::string, History, std::less<>>& tests_of(
      std::string_view suite) const;
  [[nodiscard]] std::vector<std::string> suites() const;

  // Adds the results of a run, and writes them to disk.
  [[nodiscard]] Status learn(const std::string& suite, const std::vector<Record>& records);
  // `lines` are the results as JSON.
  [[nodiscard]] Status add_run(const PastRun& run, const std::string& lines);
  // The number for it.
  [[nodiscard]] std::string next_run() const;

  // The last one if `id` is empty.
  [[nodiscard]] Result<PastRun> run(const std::string& id) const;
  [[nodiscard]] std::string path_of_results(const std::string& id) const;

 private:
  void load();
  [[nodiscard]] std::vector<uint32_t> runs() const;  // sorted
  [[nodiscard]] Status write(const std::string& name, std::string_view text) const;

  std::string folder_;
  std::map<std::string, std::map<std::string, History, std::less<>>, std::less<>> suites_;
};

}  // namespace quorate::runner
