// SPDX-License-Identifier: Apache-2.0
// Payload: what a worker has to do for a task, as JSON. The cluster does not look at it.
//
//   {"command": ["make", "check"]}
//   {"command": "make check 2>&1 | tail", "folder": "/src", "environment": {"CC": "clang"}}
//
// These fields are public: any client may submit such tasks (docs/guide/workers.md). The others
// carry tests of `quorate test`, so that a worker follows the same rules as a single machine.
//
// The tasks of a run also have something in common, which travels once per lease: Shared.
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
  runner::Command command;  // how the test runs alone
  // A GoogleTest program, which runs all tests of the task's family in one process.
  runner::Command program;
  std::string case_name;   // of the test in that program
  std::string file;        // of pytest
  std::string test;        // in that file; empty: all of them
  bool is_listed = false;  // the client has found tests in that file
  // Tests that share fixtures, and therefore a machine. Their results are in the output of the
  // task.
  std::vector<runner::Test> group;
  uint32_t slots = 1;    // how many tests of the group may run at the same time
  uint32_t retries = 0;  // of each test of the group, or of a suite
  std::vector<runner::ResourceGroup> resources;  // CTest's RESOURCE_GROUPS
  bool separates_errors = false;                 // the standard error is a stream of its own

  // The worker finds several results, or does not know how many there will be.
  [[nodiscard]] bool has_many_results() const {
    return !group.empty() || !command.adapter.empty() || (!file.empty() && test.empty());
  }
};

// A command that prepares the files of a client on a worker, before the first task.
struct Setup {
  std::string command;  // for the shell; empty: none
  std::string folder;
  // While these files are the same, a copy of what the command has made replaces it.
  std::vector<std::string> locks;
  std::vector<std::string> keeps;  // the names of what it makes, at any depth below the folder
};

struct Shared {
  std::string folder;                    // where commands run that do not name a folder
  std::vector<std::string> environment;  // "NAME=value", added to that of the worker
  std::vector<std::string> pytest;       // the words that start a pytest worker
  bool pytest_whole = false;             // it imports all files first
  Duration pytest_time_limit;            // of each test, also in a task with several
  std::string marker;  // a file that exists if the worker sees the files of the client
  std::string key;     // the whole output of a task can be read with it
  bool drops_output_of_successes = false;
  Setup setup = {};
};

[[nodiscard]] std::string to_json(const Payload& payload);
[[nodiscard]] Result<Payload> read_payload(std::string_view text);
[[nodiscard]] std::string to_json(const Shared& shared);
[[nodiscard]] Result<Shared> read_shared(std::string_view text);

// The results of a task with several tests. The attempts tell how long after the begin of the task
// they began. If they do not fit into the result of a task, texts and then successes are left out,
// and `whole` receives a longer form with everything.
[[nodiscard]] std::string pack_records(std::vector<runner::Record> records,
                                       std::string* whole = nullptr);
[[nodiscard]] bool is_partial(std::string_view packed);
[[nodiscard]] std::vector<runner::Record> unpack_records(std::string_view packed);

// The variables of a client that its tasks get on other machines.

// "NAME=value" each. `which`: all, none, or names separated by commas. "all" leaves out what
// belongs to this machine or login, and what gives access to the cluster.
[[nodiscard]] std::vector<std::string> environment_to_send(std::string_view which);

}  // namespace quorate::tasks
