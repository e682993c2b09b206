// SPDX-License-Identifier: Apache-2.0
// Payload: the JSON that tells a worker what to do for a task. It is opaque to the cluster.
//
//   {"command": ["make", "check"]}
//   {"command": "make check 2>&1 | tail", "folder": "/src", "environment": {"CC": "clang"}}
//
// The fields in these examples are public: any client may submit such tasks
// (docs/guide/workers.md). The other fields describe the tests of `quorate test`, so that a worker
// applies the same rules as a local run.
//
// Shared holds the settings common to all tasks of a run. It is sent once per lease response.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/runner/plan/ledger.h"
#include "programs/runner/plan/test.h"

namespace quorate::tasks {

struct Payload {
  runner::Command command;  // runs the test in its own process
  // A GoogleTest program, which runs all tests of the task's family in one process.
  runner::Command program;
  std::string case_name;   // name of the test in that program
  std::string file;        // a pytest file
  std::string test;        // a test in that file; empty: all of them
  bool is_listed = false;  // the client was able to collect that file
  // Tests that share fixtures and so must run on one machine. Their results are encoded in the
  // task's output.
  std::vector<runner::Test> group;
  uint32_t slots = 1;                            // maximum number of concurrent tests of the group
  uint32_t retries = 0;                          // per test of the group, or per suite
  std::vector<runner::ResourceGroup> resources;  // CTest's RESOURCE_GROUPS
  bool separates_errors = false;                 // keep stderr separate from stdout

  // Returns true if the task produces several results, or an unknown number of them.
  [[nodiscard]] bool has_many_results() const {
    return !group.empty() || !command.adapter.empty() || (!file.empty() && test.empty());
  }
};

// A command that prepares the uploaded files on a worker before the first task, such as `npm ci`.
struct Setup {
  std::string command;  // for the shell; empty: none
  std::string folder;
  // Lock files. While they are unchanged, a cached result is copied instead of running the command.
  std::vector<std::string> locks;
  std::vector<std::string> keeps;  // names of the outputs to cache, at any depth below `folder`
};

struct Shared {
  std::string folder;                    // default working directory
  std::vector<std::string> environment;  // "NAME=value", added to the worker's environment
  std::vector<std::string> pytest;       // the command that starts a pytest worker
  bool pytest_whole = false;             // each process imports all files first
  Duration pytest_time_limit;            // per test, even if a task has several
  std::string marker;                    // a file that is visible only if the filesystem is shared
  std::string key;                       // pre-shared key for KeyedStream connections
  bool drops_output_of_successes = false;
  Setup setup = {};
};

[[nodiscard]] std::string to_json(const Payload& payload);
[[nodiscard]] Result<Payload> read_payload(std::string_view text);
[[nodiscard]] std::string to_json(const Shared& shared);
[[nodiscard]] Result<Shared> read_shared(std::string_view text);

// Encodes the results of a task with several tests. Start times are relative to the start of the
// task. If the records exceed the size limit of a task result, first texts and then passed tests
// are dropped, and `whole` receives the complete form.
[[nodiscard]] std::string pack_records(std::vector<runner::Record> records,
                                       std::string* whole = nullptr);
[[nodiscard]] bool is_partial(std::string_view packed);
[[nodiscard]] std::vector<runner::Record> unpack_records(std::string_view packed);

// Returns the client's environment variables to forward to its tasks, as "NAME=value". `which` is
// "all", "none" or a comma-separated list. "all" omits cluster credentials and variables specific
// to this machine or login session.
[[nodiscard]] std::vector<std::string> environment_to_send(std::string_view which);

}  // namespace quorate::tasks
