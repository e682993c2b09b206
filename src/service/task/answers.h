// SPDX-License-Identifier: Apache-2.0
// The answers of the task service. Their encoding and their JSON are derived from fields()
// (verb/rules.h).
//
// Inside the machine, the views of an answer point into it; after decoding, into the given bytes.
#pragma once

#include <cstdint>
#include <string_view>
#include <variant>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "service/task/names.h"
#include "service/task/run_answers.h"
#include "service/task/worker_answers.h"
#include "verb/rules.h"

namespace quorate::service::task {

struct Submitted {
  static constexpr Rule kFirst = {.text = "The place of the first of these tasks in the run."};
  uint64_t first = 0;
  uint64_t added = 0;
  uint64_t known = 0;  // their places were taken: they had been added before
  static void fields(auto& self, auto& io) {
    io("first", self.first, kFirst);
    io("added", self.added);
    io("known", self.known);
  }
  bool operator==(const Submitted&) const = default;
};

struct Configured {
  bool created = false;
  static void fields(auto& self, auto& io) { io("created", self.created); }
  bool operator==(const Configured&) const = default;
};

struct Cancelled {
  uint64_t count = 0;  // tasks that had not ended
  static void fields(auto& self, auto& io) { io("count", self.count); }
  bool operator==(const Cancelled&) const = default;
};

struct Retried {
  static constexpr Rule kRun = {.text = "Name of the new run."};
  std::string_view run = {};
  static void fields(auto& self, auto& io) { io("run", self.run, kRun); }
  bool operator==(const Retried&) const = default;
};

struct Dropped {
  bool removed = true;
  static void fields(auto& self, auto& io) { io("removed", self.removed); }
  bool operator==(const Dropped&) const = default;
};

struct WorkerView {
  std::string_view name = {};
  std::string_view pool = {};
  Sequence instance = {};
  uint64_t cpu = 0;
  uint64_t cpu_used = 0;
  uint64_t memory = 0;
  uint64_t memory_used = 0;
  std::vector<Slots> slots = {};
  std::vector<std::string_view> labels = {};
  std::string_view address = {};
  bool draining = false;
  uint64_t running = 0;
  uint64_t done = 0;    // results that it reported ...
  uint64_t failed = 0;  // ... and of these, failures: many more than others have hint at a fault
  Stamp registered_at = {};
  static void fields(auto& self, auto& io) {
    io("name", self.name);
    io("pool", self.pool);
    io("instance", self.instance);
    io("cpu", self.cpu);
    io("cpu_used", self.cpu_used);
    io("memory", self.memory);
    io("memory_used", self.memory_used);
    io("slots", self.slots, kShownIfSet);
    io("labels", self.labels, kShownIfSet);
    io("address", self.address, kShownIfSet);
    io("draining", self.draining);
    io("running", self.running);
    io("done", self.done);
    io("failed", self.failed);
    io("registered_at", self.registered_at, kCreated);
  }
  bool operator==(const WorkerView&) const = default;
};

struct WorkerPage {
  std::vector<WorkerView> workers = {};
  bool more = false;
  static void fields(auto& self, auto& io) {
    io("workers", self.workers);
    io("more", self.more);
  }
  bool operator==(const WorkerPage&) const = default;
};

// The proof that a verdict counts: the attempt was the newest one when the log entry `counted`
// contained its result, and no later entry has changed it.
struct Proof {
  TaskNumber task = {};
  Verdict verdict = Verdict::kNone;
  Sequence token = {};    // the log entry that leased the attempt; none: it ended without one
  Sequence counted = {};  // the log entry with the verdict
  uint64_t tries = 0;
  uint64_t superseded = 0;  // late results, which do not count
  static void fields(auto& self, auto& io) {
    io("task", self.task);
    io("verdict", self.verdict);
    io("token", self.token);
    io("counted", self.counted);
    io("tries", self.tries);
    io("superseded", self.superseded, kShownIfSet);
  }
  bool operator==(const Proof&) const = default;
};

struct ProofPage {
  RunState state = RunState::kOpen;
  uint64_t submitted = 0;  // tasks of the run
  uint64_t ended = 0;      // of them, by the counters of the run
  std::vector<Proof> tasks = {};
  bool more = false;
  static void fields(auto& self, auto& io) {
    io("state", self.state);
    io("submitted", self.submitted);
    io("ended", self.ended);
    io("tasks", self.tasks);
    io("more", self.more);
  }
  bool operator==(const ProofPage&) const = default;
};

// The history of a test in its suite: a weighted mean of its durations, and its last results.
struct HistoryView {
  static constexpr Rule kLast = {
      .text = "The last results, the newest first: p passed, F failed, f failed and then passed."};
  std::string_view name = {};
  Duration expected = {};
  uint64_t runs = 0;
  uint64_t failures = 0;
  uint64_t flakes = 0;
  std::string_view last = {};
  static void fields(auto& self, auto& io) {
    io("name", self.name);
    io("expected", self.expected);
    io("runs", self.runs);
    io("failures", self.failures);
    io("flakes", self.flakes);
    io("last", self.last, kLast);
  }
  bool operator==(const HistoryView&) const = default;
};

struct HistoryPage {
  static constexpr Rule kNext = {
      .text = "If there is more: continue after this name. The page may be empty.",
      .omit_default = true};
  std::vector<HistoryView> tests = {};
  bool more = false;
  std::string_view next = {};
  static void fields(auto& self, auto& io) {
    io("tests", self.tests);
    io("more", self.more);
    io("next", self.next, kNext);
  }
  bool operator==(const HistoryPage&) const = default;
};

struct Usage {
  static constexpr Rule kRuns = {.text = "Runs, also those that have ended.", .metric = "runs"};
  static constexpr Rule kWorkers = {.text = "Workers.", .metric = "workers"};
  static constexpr Rule kBytes = {.text = "Bytes that the machine keeps.", .metric = "bytes"};
  uint64_t runs = 0;
  uint64_t workers = 0;
  uint64_t bytes = 0;
  Counts counts = {};
  static void fields(auto& self, auto& io) {
    io("runs", self.runs, kRuns);
    io("workers", self.workers, kWorkers);
    io("bytes", self.bytes, kBytes);
    io("", self.counts);
  }
  bool operator==(const Usage&) const = default;
};

// The bytes of an answer contain its position here, so alternatives may only be added at the end.
using Answer =
    std::variant<Status, Submitted, Configured, Cancelled, Dropped, Registered, Taken, Returned,
                 Reported, Drained, Left, Ran, Beaten, RunView, Ended, RunPage, TaskPage, EventPage,
                 WorkerPage, ProofPage, HistoryPage, Usage, Retried>;

}  // namespace quorate::service::task
