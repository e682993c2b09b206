// SPDX-License-Identifier: Apache-2.0
// Process and Event: what the Machine runs, and what it reports about that.
//
// A Process is complete: running it needs no other knowledge of the tests. Events refer to a
// process by its number, and to a test by its name within that process.
//
// pytest is the exception. It takes long to start, so one process of the operating system serves a
// slot, and receives one Process, which is a file, after the other.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/time.h"
#include "programs/runner/plan/test.h"
#include "programs/runner/plan/verdict.h"

namespace quorate::runner {

enum class Kind : uint8_t {
  kCommand,  // one test is one process
  kGtest,    // one process runs the tests that `names` lists
  kPytest,   // a file for a pytest process that stays alive between files
  kSuite,    // one process runs tests that only its results name
};

struct Process {
  uint32_t id = 0;
  uint32_t slot = 0;                       // from 0; a pytest process belongs to its slot
  std::vector<TestId> tests;               // of the plan, in their order; empty if it has no plan
  std::vector<GroupAllocation> resources;  // that the schedule has reserved for it
  Kind kind = Kind::kCommand;
  // For kGtest and kPytest, its time limit applies to each test.
  Command command;
  std::string file;                // kPytest; kSuite: its name
  std::vector<std::string> names;  // kPytest: empty for all tests of the file
  bool without_names = false;      // kPytest: all tests but these
  bool only_lists = false;         // kPytest: import the file and name its tests, but run none
  bool separates_errors = false;   // kCommand: the standard error is a stream of its own
  // Processes that the test leaves behind stay: later tests may need them (a server, for example).
  bool keeps_descendants = false;
  // kSuite: its folder as the process sees it, and as this program does. They differ on a worker
  // that got the files from the client.
  std::string folder;
  std::string own_folder;
};

struct Event {
  enum class Type : uint8_t {
    kFiles,     // pytest has found the files `names`
    kLog,       // pytest ends; `name` is its log for the controller
    kBegun,     // the process runs, or has taken the file
    kFound,     // kPytest: the file has the tests `names`, which belong to `groups`
    kStarted,   // `name` runs
    kResult,    // `name` has ended, with `report`
    kReady,     // the slot is free, though the last result is still to come
    kComplete,  // kPytest: no more events of this file, and pytest goes on
    kReturned,  // pytest ended before it began with this file, which must run elsewhere
    kEnded,     // the process has ended, as `ending` says; no more events of it
  };
  Type type = Type::kEnded;
  uint32_t process = 0;  // zero: pytest, outside of any file
  Instant at;
  std::string name = {};
  std::vector<std::string> names = {};
  Report report = {};
  Ending ending = {};
  std::vector<std::string> groups = {};  // kFound, if the process only lists: see Report::group
  bool blames_machine = false;           // kEnded: the tool could not even start here
};

}  // namespace quorate::runner
