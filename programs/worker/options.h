// SPDX-License-Identifier: Apache-2.0
// Parses the command-line options of `quorate test TOOL`, and determines which cluster to use.
//
// Our flags may appear anywhere. All other arguments go to the tool: a build tree and ctest's
// selection flags, test programs, or anything that pytest accepts.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "programs/runner/store.h"
#include "programs/worker/task_client.h"

namespace quorate::worker {

struct TestOptions {
  std::string tool;                        // "ctest", "gtest", "pytest", "commands", or an adapter
  std::vector<std::string> tool_args;      // arguments for the tool
  std::vector<std::string> original_args;  // tool and arguments as typed, without --last-failed
  uint32_t slots = 1;
  bool has_slots = false;          // `slots` was set on the command line
  bool is_single_process = false;  // run all tests in a single, ordinary pytest process
  uint32_t retries = 0;
  size_t failures_max = 0;   // zero: run everything
  Duration time_limit;       // default limit per test; zero: none
  Duration deadline;         // limit for the whole run; zero: none
  uint32_t shard_index = 0;  // zero-based
  uint32_t shard_count = 1;
  bool last_failed = false;
  // If set, only these tests run. Used for reruns; there is no flag for it.
  std::optional<std::vector<std::string>> only_tests;
  // When `quorate test rerun` resumes an interrupted run, these are the results of that run so far.
  std::vector<runner::PastResult> earlier_results;
  bool isolates_tests = false;
  bool imports_lazily = false;
  bool splits_files = false;
  std::string python;
  std::string resource_file;
  std::string junit_path;
  std::string json_path;
  std::string html_path;
  std::vector<std::string> collect_globs;  // --collect: globs of the files to download from workers
  std::string nodes;                       // --node: addresses of the cluster that runs the tests
  std::string pool = "default";
  std::vector<std::string> labels;     // --labels: a worker must have all of them
  std::vector<std::string> variables;  // --env: see select_test_environment()
  bool forces_local_run = false;       // run on this machine even if QUORATE_NODES is set
};

[[nodiscard]] Result<TestOptions> parse_test_options(const std::string& tool,
                                                     const std::vector<std::string>& words);

// Returns the cluster addresses from --node or QUORATE_NODES, or "" for a local run.
[[nodiscard]] std::string nodes_of(const TestOptions& options);
// Returns the client options for the cluster in --node or QUORATE_NODES, or nullopt for a local
// run.
[[nodiscard]] Result<std::optional<client::Options>> cluster_options(const TestOptions& options);
// Returns the client options for the cluster that executed the earlier test run `run`. --node
// overrides the recorded addresses. Fails if no cluster is known.
[[nodiscard]] Result<client::Options> cluster_options_for_run(TestOptions options,
                                                              const runner::PastRun& run);
// Returns the name under which the cluster stores the history of a suite. It does not depend on
// where the project is checked out, so a team shares one history.
[[nodiscard]] std::string cluster_suite_name(const std::string& suite);

}  // namespace quorate::worker
