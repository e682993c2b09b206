// SPDX-License-Identifier: Apache-2.0
// The options after "quorate test ctest" and its relatives.
//
// Our flags may be anywhere. All other words belong to the tool: a build tree and ctest's
// selection, programs, or anything that pytest accepts.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "cli/arguments.h"
#include "programs/runner/store.h"
#include "programs/worker/calls.h"

namespace quorate::cli {

struct TestOptions {
  std::string tool;                // "ctest", "gtest", "pytest", "list", or an adapter
  std::vector<std::string> words;  // for the tool
  std::vector<std::string> given;  // tool and words as they were typed, without --last-failed
  uint32_t slots = 1;
  bool has_slots = false;  // the command line has set them
  uint32_t retries = 0;
  size_t failures_max = 0;  // zero: run everything
  Duration time_limit;      // of each test without one; zero: none
  Duration deadline;        // of the run; zero: none
  uint32_t shard = 0;       // from 0
  uint32_t shards = 1;
  bool last_failed = false;
  // Run these tests; the command line has no such flag.
  std::optional<std::vector<std::string>> only;
  std::vector<runner::PastResult> earlier;  // of the run that this one continues
  bool alone = false;
  bool lazy = false;
  bool divides = false;
  std::string python;
  std::string resource_file;
  std::string junit;
  std::string json;
  std::string html;
  std::vector<std::string> collect;  // globs
  std::string nodes;                 // of a cluster whose workers run the tests
  std::string pool = "default";
  bool local = false;  // on this machine, whatever the environment says
};

[[nodiscard]] std::span<const Flag> test_flags();
[[nodiscard]] Result<TestOptions> parse_test_options(const std::string& tool,
                                                     const std::vector<std::string>& words);

// The cluster on which tests run, and the name by which it knows them.

// The addresses of the cluster, as flags and environment say; empty for this machine.
[[nodiscard]] std::string nodes_of(const TestOptions& options);
// The cluster on which the tests should run. Nothing: this machine.
[[nodiscard]] Result<std::optional<client::Options>> cluster_of(const TestOptions& options);
// The cluster of an earlier run, unless --node names another one. It fails if neither is known.
[[nodiscard]] Result<client::Options> cluster_of_run(TestOptions options,
                                                     const runner::PastRun& run);
// The name by which the cluster remembers the times of these tests: the same for the whole team.
[[nodiscard]] std::string cluster_suite(const std::string& suite);

}  // namespace quorate::cli
