// SPDX-License-Identifier: Apache-2.0
// The verbs of workers. A worker registers, then does three things in parallel:
//
//   take    waits for tasks that fit into its free room; one call at a time
//   beat    at least every third of its lease, and better every half second while tasks run: the
//           answer names the tasks that it must stop
//   report  sends results, in batches, until each is answered
//
// A worker that takes with `push` gets more tasks without asking: they are leased to it by the log
// entry that submits them, or that makes room for them. It receives them by next, which is a query.
// So a short task costs two log entries, its submission and its result.
//
// A task that is cancelled keeps its room and its locks until its process is gone. The worker says
// so by reporting any result of the attempt, or by a take that does not name it as held.
//
// A worker that sends no heartbeat for its lease is lost: its tasks run elsewhere. If it comes
// back, it registers again; its old results are accepted as long as no other attempt has begun. A
// result only needs the id of its attempt and no registered worker. So a worker that was killed can
// report finished tasks after its restart.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/caller.h"
#include "base/limits.h"
#include "service/task/answers.h"
#include "service/task/limits.h"
#include "service/task/run_verbs.h"
#include "verb/rules.h"

namespace quorate::service::task {

inline constexpr Rule kWorkerName = {.min = 1,
                                     .max = limits::kNameBytesMax,
                                     .text = "Name of the worker, which it chooses: its host, say.",
                                     .example = R"("build-3")"};
inline constexpr Rule kInstance = {
    .text = "As register returned it; 0: whichever process has the name (0).", .example = "4711"};
inline constexpr Rule kAttempt = {.example = R"("3-17-4711")"};
inline constexpr Rule kHeld = {
    .max = limits::kTaskHeldMax,
    .text = "All attempts that the worker has and whose results are not answered yet.",
    .example = R"(["3-17-4711"])",
    .each = &kAttempt};

// Registers a process as this worker; an earlier process with that name is refused from now on. The
// first take returns the tasks of that process, unless it lists them as held.
struct Register {
  using Answer = Registered;
  static constexpr Verb kVerb = {.name = "register",
                                 .text = "Register a worker with what it has to offer.",
                                 .rights = kToWork,
                                 .http = "PUT /v1/workers/{worker...}",
                                 .reply = "instance",
                                 .said = "instance {instance}"};
  static constexpr Rule kCpu = {
      .min = 1, .max = 100'000, .text = "Processors for tasks (1).", .example = "8"};
  static constexpr Rule kMemory = {.text = "Bytes of memory for tasks; 0: no limit (0).",
                                   .example = "17179869184"};
  static constexpr Rule kSlots = {.max = limits::kTaskNeedsMax,
                                  .text = "Other things that tasks may need, such as GPUs."};
  static constexpr Rule kLabels = {.max = limits::kTaskNeedsMax,
                                   .text =
                                       "What tasks may ask for. A worker with labels that begin "
                                       "with task: or pickle: gets only tasks that ask for one.",
                                   .example = R"(["linux","x86"])",
                                   .each = &kNeedName};
  static constexpr Rule kLease = {.min = 1'000,
                                  .max = 3'600'000,
                                  .text = "It is lost when it is silent for so long (10s).",
                                  .example = R"("10s")"};
  static constexpr Rule kAddress = {
      .max = limits::kAddressBytesMax,
      .text = "host:port where it serves the whole output of its tasks.",
      .example = R"("build-3:7100")"};

  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  uint64_t cpu = 1;
  uint64_t memory = 0;
  std::vector<Slots> slots = {};
  std::vector<std::string_view> labels = {};
  Duration lease = Duration::seconds(10);
  std::string_view address = {};
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkPool);
    io("cpu", self.cpu, kCpu);
    io("memory", self.memory, kMemory);
    io("slots", self.slots, kSlots);
    io("labels", self.labels, kLabels);
    io("lease", self.lease, kLease);
    io("address", self.address, kAddress);
  }
  bool operator==(const Register&) const = default;
};

struct Return;

// Leases tasks that fit now, at most `limit`; the Api waits if none fits. Attempts of this worker
// that `held` does not name are returned as if they had never been leased, because the response
// with them was lost. So a worker must have only one take in progress, number them upwards, and
// list an attempt as held from the response on until its result is answered.
struct Take {
  using Answer = Taken;
  static constexpr Verb kVerb = {
      .name = "take",
      .text = "Get tasks to run. If none fits into what the worker has free, wait for one.",
      .rights = kToWork,
      .http = "POST /v1/workers/{worker...}/take",
      .reply = "tasks"};
  static constexpr Rule kNumber = {
      .text = "Grows with each take; one that arrives after a later one gets nothing.",
      .example = "1"};
  static constexpr Rule kLimit = {.max = limits::kTaskHeldMax,
                                  .text = "Most tasks in the answer; 0: none (1).",
                                  .example = "8",
                                  .word = "count"};
  static constexpr Rule kPush = {.text =
                                     "Do not wait. From now on, until a take without this, lease "
                                     "tasks to the worker as soon as "
                                     "they fit; it gets them by next (no).",
                                 .example = "false"};

  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  Sequence instance = {};
  uint64_t number = 0;
  uint64_t limit = 1;
  std::vector<Attempt> held = {};
  bool push = false;
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkPool);
    io("instance", self.instance, kInstance);
    io("number", self.number, kNumber);
    io("limit", self.limit, kLimit);
    io("held", self.held, kHeld);
    io("push", self.push, kPush);
  }
  // Clients wait for the worker's tasks, not for the pool's: a task that fits one worker need not
  // fit another.
  [[nodiscard]] std::string subject() const { return subject_of(kTakes, pool, worker); }
  [[nodiscard]] uint64_t demand() const { return limit; }
  [[nodiscard]] static bool is_empty(const Taken& answer) {
    return answer.tasks.empty() && answer.last.none();
  }
  [[nodiscard]] inline Return undo(const Taken& answer) const;
  bool operator==(const Take&) const = default;
};

// Returns attempts that have not begun, for example because the worker is full or stops.
struct Return {
  using Answer = Returned;
  static constexpr Verb kVerb = {
      .name = "return",
      .text =
          "Give tasks back that have not begun. It does not count as an attempt. A worker that "
          "lacks what a run needs says so, and gets no more of its tasks.",
      .rights = kToWork,
      .http = "POST /v1/attempts/return",
      .reply = "count",
      .said = "returned {count}"};
  static constexpr Rule kAttempts = {
      .min = 1, .max = limits::kTaskHeldMax, .text = "As take returned them.", .each = &kAttempt};

  static constexpr Rule kUnfit = {
      .text = "The worker cannot run any task of these runs, until it registers again (no).",
      .example = "false"};
  static constexpr Rule kWhy = {.max = limits::kNameBytesMax,
                                .text = "What it lacks, for those who look at the run.",
                                .example = R"("there is no /src")"};

  std::string_view pool = kDefaultPool;
  std::vector<Attempt> attempts = {};
  bool unfit = false;
  std::string_view reason = {};
  static constexpr void fields(auto& self, auto& io) {
    io("pool", self.pool, kWorkPool);
    io("attempts", self.attempts, kAttempts);
    io("unfit", self.unfit, kUnfit);
    io("reason", self.reason, kWhy);
  }
  bool operator==(const Return&) const = default;
};

inline Return Take::undo(const Taken& answer) const {
  Return back{.pool = pool};
  for (const Lease& lease : answer.tasks) {
    back.attempts.push_back(lease.attempt);
  }
  return back;
}

// Safe to repeat: a result that was reported before gets the same answer, and counts once.
struct Report {
  using Answer = Reported;
  static constexpr Verb kVerb = {
      .name = "report",
      .text =
          "Report how attempts ended. fates: in the same order, what became of each result. "
          "Whatever it says, the worker need not report that result again.",
      .rights = kToWork,
      .http = "POST /v1/attempts/report",
      .reply = "fates",
      .said = "counted {counted}"};
  static constexpr Rule kResults = {.min = 1, .max = limits::kTaskHeldMax, .text = "The results."};

  std::string_view pool = kDefaultPool;
  std::vector<TaskResult> results = {};
  static constexpr void fields(auto& self, auto& io) {
    io("pool", self.pool, kWorkPool);
    io("results", self.results, kResults);
  }
  [[nodiscard]] FieldError error() const {
    size_t bytes = 0;
    for (const TaskResult& result : results) {
      bytes += result.message.size() + result.output.size() + result.value.size();
    }
    return bytes <= limits::kScanBytesMax
               ? FieldError()
               : FieldError{Code::kTooLarge,
                            "the output of a batch must have at most 8 MiB together"};
  }
  bool operator==(const Report&) const = default;
};

struct Drain {
  using Answer = Drained;
  static constexpr Verb kVerb = {
      .name = "drain",
      .text = "Give a worker no more tasks; those that it has run to their ends.",
      .rights = kToWork,
      .http = "POST /v1/workers/{worker...}/drain",
      .reply = "running",
      .said = "{running} tasks still run there"};
  static constexpr Rule kUndo = {.text = "Give it tasks again (no).", .example = "false"};

  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  bool undo = false;
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkPool);
    io("undo", self.undo, kUndo);
  }
  bool operator==(const Drain&) const = default;
};

// The tasks of the worker run elsewhere, at once.
struct Leave {
  using Answer = Left;
  static constexpr Verb kVerb = {.name = "leave",
                                 .text = "Remove a worker. What it still has runs elsewhere.",
                                 .rights = kToWork,
                                 .http = "DELETE /v1/workers/{worker...}",
                                 .reply = "ok",
                                 .said = "removed"};

  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkPool);
  }
  bool operator==(const Leave&) const = default;
};

// Does the work that is due by `through`, at most `limit` steps. The leader proposes it.
struct RunDue {
  using Answer = Ran;
  Stamp through = {};
  uint64_t limit = 0;
  std::vector<HeardWorker> heard = {};
  static void fields(auto& self, auto& io) {
    io("through", self.through);
    io("limit", self.limit);
    io("heard", self.heard);
  }
  bool operator==(const RunDue&) const = default;
};

// The queries of workers, which are in no log: the heartbeat, and the leases that were pushed.

// A query that is in no log and that only the leader answers: it remembers in memory that the
// worker is alive.
struct Beat {
  using Answer = Beaten;
  static constexpr bool kIsHeartbeat = true;
  static constexpr Verb kVerb = {
      .name = "beat",
      .text =
          "Say that a worker is alive. stop: attempts that no longer count, whose processes it "
          "must end. not_found or lease_lost: it must register again.",
      .rights = kToWork,
      .http = "POST /v1/workers/{worker...}/beat",
      .reply = "stop"};

  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  Sequence instance = {};
  std::vector<Attempt> held = {};
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkPool);
    io("instance", self.instance, kInstance);
    io("held", self.held, kHeld);
  }
  bool operator==(const Beat&) const = default;
};

// The leases of a worker are numbered, so a lost response is no loss: the worker asks for the same
// ones again.
struct Next {
  using Answer = Taken;
  static constexpr Verb kVerb = {
      .name = "next",
      .text =
          "Get the tasks that were leased to a worker since its take with `push`, or wait for one.",
      .rights = kToWork,
      .http = "POST /v1/workers/{worker...}/next",
      .reply = "tasks"};
  static constexpr Rule kAfter = {.text = "`last` of the newest response to take or next.",
                                  .example = "0"};

  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  Sequence instance = {};
  Sequence after = {};
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkPool);
    io("instance", self.instance, kInstance);
    io("after", self.after, kAfter);
  }
  [[nodiscard]] std::string subject() const { return subject_of(kLeases, pool, worker, after); }
  [[nodiscard]] static bool is_empty(const Taken& answer) { return answer.tasks.empty(); }
  bool operator==(const Next&) const = default;
};

}  // namespace quorate::service::task
