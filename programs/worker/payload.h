// SPDX-License-Identifier: Apache-2.0
// TaskPayload: the JSON that tells a worker what to do for a task. It is opaque to the cluster.
//
//   {"command": ["make", "check"]}
//   {"command": "make check 2>&1 | tail", "folder": "/src", "environment": {"CC": "clang"}}
//
// The fields in these examples are public: any client may submit such tasks
// (docs/reference/workers.md). The other fields describe the tests of `quorate test`, so that a
// worker applies the same rules as a local run.
//
// RunPayload holds the settings that are common to all tasks of a run. The cluster sends it once
// per run in each response that leases tasks, instead of repeating it in every payload.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/runner/plan/ledger.h"
#include "programs/runner/plan/test.h"

namespace quorate::worker {

struct TaskPayload {
  runner::LaunchSpec command;  // runs the test in its own process
  // The GoogleTest program that contains the test. If a worker leases several tests of this program
  // at once, it runs them in a single process.
  runner::LaunchSpec gtest_program;
  std::string case_name;         // name of the test in that program
  std::string pytest_file;       // a pytest file
  std::string pytest_test_name;  // a test in that file; empty: all of them
  bool was_collected = false;    // the client imported `pytest_file` without an error
  // Tests that share fixtures and so must run on one machine. Their results are encoded in the
  // task's output.
  std::vector<runner::TestSpec> grouped_tests;
  uint32_t slots = 1;  // maximum number of concurrent tests of the group
  // The maximum number of retries that the worker makes itself, without the cluster. The limit
  // applies to each failed test of the task, and to a failed tool command such as `go test`.
  uint32_t retries = 0;
  std::vector<runner::RequirementGroup> resources;  // CTest's RESOURCE_GROUPS
  bool separates_stderr = false;                    // keep stderr separate from stdout

  // Returns true if the task produces several results, or an unknown number of them.
  [[nodiscard]] bool has_many_results() const {
    return !grouped_tests.empty() || !command.adapter.empty() ||
           (!pytest_file.empty() && pytest_test_name.empty());
  }
};

// A command that prepares the uploaded files on a worker before the first task, such as `npm ci`.
struct SetupCommand {
  std::string command;  // for the shell; empty: none
  std::string folder;
  // Dependency lock files, such as package-lock.json. They are sent even if git ignores them.
  std::vector<std::string> lock_files;
  // The outputs of the setup command that are not sent, such as "node_modules". These file or
  // directory names match at any depth below `folder`.
  std::vector<std::string> outputs;
};

// The numbers from `first` to `first + count - 1`, which one worker gives to its pytest processes.
struct PytestNumbers {
  std::string worker;
  uint32_t first = 0;
  uint32_t count = 0;
};

struct RunPayload {
  std::string folder;                       // default working directory
  std::vector<std::string> environment;     // "NAME=value", added to the worker's environment
  std::vector<std::string> pytest_command;  // the command that starts a pytest worker
  // If true, each pytest process imports all test files before it runs a test.
  bool pytest_imports_all_files = false;
  Duration pytest_time_limit;  // per test, even if a task has several
  // The path of a temporary file on the machine that submits the tests. If a worker finds this
  // file, both share a filesystem, so the project's files need not be uploaded to that worker.
  std::string shared_folder_marker;
  std::string secret_key;  // pre-shared key for PskStream connections
  bool drops_output_of_successes = false;
  SetupCommand setup = {};
  // Workers of 0.4.0 reject unknown fields, so the next two are encoded as environment variables.
  //
  // If true, the tasks get the worker's HOME and caches. Only a worker of 0.4.0 then uses a HOME in
  // `environment`.
  bool uses_worker_home = false;
  // For each worker that the pool had when the run began, in ascending order and without gaps.
  std::vector<PytestNumbers> pytest_numbers = {};
};

[[nodiscard]] std::string to_json(const TaskPayload& payload);
[[nodiscard]] Result<TaskPayload> parse_task_payload(std::string_view text);
// Removes all but the public fields from a payload. Returns invalid JSON unchanged.
[[nodiscard]] std::string keep_public_fields(std::string_view text);
[[nodiscard]] std::string to_json(const RunPayload& run_payload);
[[nodiscard]] Result<RunPayload> parse_run_payload(std::string_view text);

// Encodes the results of a task with several tests, for use as the task's output. Start times are
// relative to the start of the task. If the encoding exceeds the size limit of a task result,
// messages and outputs are shortened. If it is still too large, results are dropped, those of
// passed tests first. Whenever anything is left out, `*whole` receives the complete results as JSON
// lines.
[[nodiscard]] std::string pack_records(std::vector<runner::TestResultRecord> records,
                                       std::string* full_records = nullptr);
[[nodiscard]] bool has_truncated_records(std::string_view packed);
[[nodiscard]] std::vector<runner::TestResultRecord> unpack_records(std::string_view packed);

// Returns the client's environment variables to forward to its tasks, as "NAME=value". `selection`
// is "all", "none" or a comma-separated list. "all" omits cluster credentials and variables
// specific to this machine or login session.
[[nodiscard]] std::vector<std::string> environment_to_send(std::string_view selection);

}  // namespace quorate::worker
