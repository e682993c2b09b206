// SPDX-License-Identifier: Apache-2.0
// TestProcessSpec describes a test process that the class ProcessPool should run. ProcessEvent is
// what ProcessPool reports about that process.
//
// A TestProcessSpec is self-contained: running it needs no other knowledge of the tests. Events
// identify a process by its ID, and a test by its name within that process.
//
// A TestProcessSpec is normally one OS process. The exception is pytest, which is slow to start. A
// running pytest is therefore reused for several test files, and each file counts as one
// TestProcessSpec.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/time.h"
#include "programs/runner/plan/test.h"
#include "programs/runner/plan/verdict.h"

namespace quorate::runner {

enum class ProcessKind : uint8_t {
  kCommand,  // one test is one process
  kGtest,    // one process runs the tests that `names` lists
  kPytest,   // a file for a pytest process that stays alive between files
  kSuite,    // one command, such as `go test`, runs many tests not known in advance
};

struct TestProcessSpec {
  uint32_t id = 0;
  uint32_t slot = 0;          // zero-based; a pytest process stays in its slot
  std::vector<TestId> tests;  // in execution order; empty if no TestScheduler chose them
  std::vector<GroupAllocation> resources;  // resources (such as GPUs) reserved for it
  ProcessKind kind = ProcessKind::kCommand;
  // For kGtest and kPytest, the command's time limit applies to each test.
  LaunchSpec command;
  std::string file;                // kPytest: the file; kSuite: the suite's name
  std::vector<std::string> names;  // kPytest: empty for all tests of the file
  bool excludes_names = false;     // kPytest: run all tests except `names`
  bool collect_only = false;       // kPytest: only collect the file's tests
  bool separates_stderr = false;   // kCommand: keep stderr separate from stdout
  // If set, background processes that the test started are not killed when it exits. Later tests
  // may need them, such as a server that a fixture's setup has started.
  bool keeps_descendants = false;
  // For kSuite, `folder` is the working directory as the process sees it, and `host_folder` the
  // same directory as this program sees it. They differ if a worker runs the process in a mount
  // namespace, where the uploaded files have another path.
  std::string folder;
  std::string host_folder;
};

struct ProcessEvent {
  enum class Type : uint8_t {
    kFilesFound,      // pytest has found the files `names`
    kSessionLog,      // pytest is exiting; `name` holds its session log (see PytestController)
    kProcessStarted,  // the process has started, or has accepted the file
    kTestsCollected,  // kPytest: the file has the tests `names`, which belong to `groups`
    kTestStarted,     // the test `name` has started
    kResult,          // `name` has ended, with `report`
    kReadyForFile,    // pytest can accept its next file, though one result is still to come
    kFileComplete,    // kPytest: the file is finished, and the process stays alive
    kFileNotStarted,  // pytest exited before starting this file, which must run elsewhere
    kProcessExited,   // the process has exited with `process_exit`; this is its last event
  };
  Type type = Type::kProcessExited;
  uint32_t process_id = 0;  // TestProcessSpec::id; zero for a pytest event that belongs to no file
  Instant at;
  std::string name = {};
  std::vector<std::string> names = {};
  AttemptReport report = {};
  ProcessExit process_exit = {};
  // For kTestsCollected with collect_only: the xdist_group of each test.
  std::vector<std::string> groups = {};
  bool is_machine_error = false;  // kProcessExited: the tool cannot start on this machine
};

}  // namespace quorate::runner
