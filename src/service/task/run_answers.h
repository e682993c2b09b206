// SPDX-License-Identifier: Apache-2.0
// The data of runs and their tasks in answers.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/time.h"
#include "service/task/names.h"
#include "service/task/worker_answers.h"
#include "verb/rules.h"

namespace quorate::service::task {

// The number of tasks by state and verdict, of a run or of a whole group.
struct Counts {
  static constexpr Rule kBlocked = {.text = "Tasks that wait for others to end.",
                                    .metric = "blocked_tasks"};
  static constexpr Rule kWaiting = {.text = "Tasks that wait for a worker, or for a repetition.",
                                    .metric = "waiting_tasks"};
  static constexpr Rule kRunning = {.text = "Tasks that workers have.", .metric = "running_tasks"};
  static constexpr Rule kPassed = {.text = "Tasks that passed.", .metric = "passed_tasks"};
  static constexpr Rule kSkipped = {.text = "Tasks that were skipped.", .metric = "skipped_tasks"};
  static constexpr Rule kFailed = {.text = "Tasks that failed, crashed or took too long.",
                                   .metric = "failed_tasks"};
  static constexpr Rule kLost = {.text = "Tasks that lost their workers too often.",
                                 .metric = "lost_tasks"};
  static constexpr Rule kCancelled = {.text = "Tasks that were cancelled.",
                                      .metric = "cancelled_tasks"};
  static constexpr Rule kNotRun = {.text = "Tasks that were not run, as one that they need failed.",
                                   .metric = "not_run_tasks"};
  static constexpr Rule kFlaky = {.text = "Tasks that passed after they had failed.",
                                  .metric = "flaky_tasks"};
  static constexpr Rule kAttempts = {
      .text = "Leases of tasks.", .metric = "attempts", .counter = true};
  static constexpr Rule kExpired = {
      .text = "Attempts that lost their workers.", .metric = "attempts_lost", .counter = true};
  static constexpr Rule kSuperseded = {
      .text = "Results that came too late to count.", .metric = "superseded", .counter = true};

  uint64_t blocked = 0;
  uint64_t waiting = 0;
  uint64_t running = 0;
  uint64_t passed = 0;  // with expected failures and unexpected passes
  uint64_t skipped = 0;
  uint64_t failed = 0;
  uint64_t lost = 0;
  uint64_t cancelled = 0;
  uint64_t not_run = 0;
  uint64_t flaky = 0;  // of those that passed
  uint64_t attempts = 0;
  uint64_t attempts_lost = 0;
  uint64_t superseded = 0;
  static void fields(auto& self, auto& io) {
    io("blocked", self.blocked, kBlocked);
    io("waiting", self.waiting, kWaiting);
    io("running", self.running, kRunning);
    io("passed", self.passed, kPassed);
    io("skipped", self.skipped, kSkipped);
    io("failed", self.failed, kFailed);
    io("lost", self.lost, kLost);
    io("cancelled", self.cancelled, kCancelled);
    io("not_run", self.not_run, kNotRun);
    io("flaky", self.flaky, kFlaky);
    io("attempts", self.attempts, kAttempts);
    io("attempts_lost", self.attempts_lost, kExpired);
    io("superseded", self.superseded, kSuperseded);
  }
  [[nodiscard]] uint64_t living() const { return blocked + waiting + running; }
  [[nodiscard]] uint64_t ended() const {
    return passed + skipped + failed + lost + cancelled + not_run;
  }
  bool operator==(const Counts&) const = default;
};

// Text that a query composes. All other texts of answers are views of the machine.
struct Sentence {
  std::string text = {};
  [[nodiscard]] static Result<Sentence> parse(std::string_view text) {
    return Sentence{std::string(text)};
  }
  static void fields(auto& self, auto& io) { io("text", self.text); }
  bool operator==(const Sentence&) const = default;
};
[[nodiscard]] inline std::string text_of(const Sentence& sentence) { return sentence.text; }

// Tasks of a run that wait for the same reason.
struct Holdup {
  static constexpr Rule kStuck = {
      .text = "No worker of the pool could run them, however long they wait."};
  Sentence why = {};
  bool is_stuck = false;
  uint64_t tasks = 0;
  static void fields(auto& self, auto& io) {
    io("why", self.why);
    io("stuck", self.is_stuck, kStuck);
    io("tasks", self.tasks);
  }
  bool operator==(const Holdup&) const = default;
};

inline constexpr Rule kCreated = {.age = "age"};
inline constexpr Rule kWhenEnded = {.omit_default = true};  // of a stamp that is not set yet
struct RunView {
  std::string_view name = {};
  std::string_view pool = {};
  RunNumber number = {};
  RunState state = RunState::kOpen;
  RunOutcome outcome = RunOutcome::kNone;
  std::string_view reason = {};  // why it was cancelled
  uint64_t priority = 0;
  uint64_t weight = 0;
  uint64_t tasks = 0;
  Counts counts = {};
  Duration expected_left = {};  // the work that is left, as far as durations are known
  Stamp created_at = {};
  Stamp ended_at = {};
  std::vector<std::string_view> unfit = {};  // workers that cannot run it: "build-4: no /src"
  std::vector<Holdup> waits = {};            // those that are stuck come first
  static void fields(auto& self, auto& io) {
    io("name", self.name);
    io("pool", self.pool);
    io("number", self.number);
    io("state", self.state);
    io("outcome", self.outcome);
    io("reason", self.reason, kShownIfSet);
    io("priority", self.priority);
    io("weight", self.weight);
    io("tasks", self.tasks);
    io("", self.counts);
    io("expected_left", self.expected_left);
    io("created_at", self.created_at, kCreated);
    io("ended_at", self.ended_at, kWhenEnded);
    io("unfit", self.unfit, kShownIfSet);
    io("waits", self.waits, kShownIfSet);
  }
  bool operator==(const RunView&) const = default;
};

struct Ended {
  bool ended = false;
  RunOutcome outcome = RunOutcome::kNone;
  Counts counts = {};
  static void fields(auto& self, auto& io) {
    io("ended", self.ended);
    io("outcome", self.outcome);
    io("", self.counts);
  }
  bool operator==(const Ended&) const = default;
};

struct RunPage {
  std::vector<RunView> runs = {};
  bool more = false;  // go on after the last of them
  static void fields(auto& self, auto& io) {
    io("runs", self.runs);
    io("more", self.more);
  }
  bool operator==(const RunPage&) const = default;
};

// An attempt that does not count: it failed and was repeated, or its result came too late.
struct AttemptView {
  TaskResult result = {};
  bool superseded = false;
  std::string_view worker = {};
  Stamp started_at = {};
  static void fields(auto& self, auto& io) {
    io("", self.result);
    io("superseded", self.superseded);
    io("worker", self.worker);
    io("started_at", self.started_at);
  }
  bool operator==(const AttemptView&) const = default;
};

struct TaskView {
  static constexpr Rule kSequence = {
      .text = "Number of its last change, for events; larger than that of every earlier change."};
  static constexpr Rule kWhy = {.text = "Why it waits.", .omit_default = true};
  static constexpr Rule kRetryAt = {.left = "retry_in", .omit_default = true};
  TaskNumber task = {};
  std::string_view name = {};
  TaskState state = TaskState::kBlocked;
  bool flaky = false;
  uint64_t tries = 0;
  Sequence sequence = {};
  std::string_view worker = {};   // of the newest attempt
  std::string_view address = {};  // of that worker, while it is there: for the whole output
  Stamp started_at = {};          // when the newest attempt was leased
  // The result of the newest attempt; for a finished task, the one that counts. Output and value
  // are only included on request.
  TaskResult result = {};
  std::vector<AttemptView> others = {};  // only if asked for
  std::string_view arguments = {};
  std::string_view payload = {};  // only if asked for
  Sentence why = {};
  Stamp retry_at = {};  // the end of the pause before its next attempt
  static void fields(auto& self, auto& io) {
    io("task", self.task);
    io("name", self.name);
    io("state", self.state);
    io("flaky", self.flaky, kShownIfSet);
    io("tries", self.tries);
    io("sequence", self.sequence, kSequence);
    io("worker", self.worker, kShownIfSet);
    io("address", self.address, kShownIfSet);
    io("started_at", self.started_at, kWhenEnded);
    io("", self.result);
    io("others", self.others, kShownIfSet);
    io("arguments", self.arguments, kShownIfSet);
    io("payload", self.payload, kShownIfSet);
    io("why", self.why, kWhy);
    io("retry_at", self.retry_at, kRetryAt);
  }
  bool operator==(const TaskView&) const = default;
};

struct TaskPage {
  static constexpr Rule kNext = {
      .text = "If there is more: continue after this place. The page may be empty.",
      .omit_default = true};
  std::vector<TaskView> tasks = {};
  bool more = false;
  uint64_t next = 0;
  static void fields(auto& self, auto& io) {
    io("tasks", self.tasks);
    io("more", self.more);
    io("next", self.next, kNext);
  }
  bool operator==(const TaskPage&) const = default;
};

// Tasks in the order in which they last changed.
struct EventPage {
  std::vector<TaskView> tasks = {};
  bool ended = false;  // the run has, and these are the last events
  static void fields(auto& self, auto& io) {
    io("tasks", self.tasks);
    io("ended", self.ended);
  }
  bool operator==(const EventPage&) const = default;
};

}  // namespace quorate::service::task
