// SPDX-License-Identifier: Apache-2.0
// Work and Event: the messages between the planner and the part that runs processes.
//
// A Work is complete: running it needs no other knowledge of the tests. Events refer to the Work by
// its number and to a test by its name within that Work.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/time.h"
#include "engine/runner/plan/test.h"
#include "engine/runner/plan/verdict.h"

namespace quorate::runner {

enum class Kind : uint8_t {
  kCommand,  // one test is one process
  kGtest,    // one process runs the tests that `names` lists
  kPytest,   // a file for a pytest process that stays alive between files
  kSuite,    // one process runs tests that only its results name
};

struct Work {
  uint32_t id = 0;
  uint32_t slot = 0;  // from 0; a pytest process belongs to its slot
  Kind kind = Kind::kCommand;
  // kPytest: of the process that stays alive. For kGtest and kPytest, its time limit is each
  // test's.
  Command command;
  std::string file;                // kPytest; kSuite: its name
  std::vector<std::string> names;  // kPytest: empty for all tests of the file
  bool without_names = false;      // kPytest: all tests but these
  bool only_lists = false;         // kPytest: import the file and name its tests, but run none
  bool separates_errors = false;   // kCommand: the standard error is a stream of its own
  // Processes that the test leaves behind stay: later tests may need them (a server, for example).
  bool keeps_processes = false;
  // kSuite: its folder as the process sees it, and as this program does. They differ on a worker
  // that got the files from the client.
  std::string folder;
  std::string own_folder;
};

struct Event {
  enum class Type : uint8_t {
    kFiles,     // a pytest process, without work, has found the files `names`
    kLog,       // a pytest process, without work, ends; `name` is its log for the controller
    kBegun,     // the process runs, or has taken the file
    kFound,     // kPytest: the file has the tests `names`, which belong to `groups`
    kStarted,   // `name` runs
    kResult,    // `name` has ended, with `report`
    kReady,     // the slot can take more work, though the last result is still to come
    kComplete,  // kPytest: no more events of this work, and its process goes on
    kReturned,  // the process ended before it began with this work, which must run elsewhere
    kEnded,     // the process has ended, as `ending` says; no more events of this work
  };
  Type type = Type::kEnded;
  uint32_t work = 0;
  Instant at;
  std::string name = {};
  std::vector<std::string> names = {};
  Report report = {};
  Ending ending = {};
  std::vector<std::string> groups = {};  // kFound, if the work only lists: see Report::group
  bool blames_machine = false;           // kEnded: the tool could not even start here
};

}  // namespace quorate::runner
