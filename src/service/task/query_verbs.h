// SPDX-License-Identifier: Apache-2.0
// The queries about runs, their tasks, workers, and the history of test suites.
#pragma once

#include <algorithm>
#include <cstdint>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/caller.h"
#include "base/limits.h"
#include "service/task/answers.h"
#include "service/task/run_verbs.h"
#include "verb/merge.h"
#include "verb/rules.h"

namespace quorate::service::task {

inline constexpr Rule kAfterTask = {.text = "Continue after this position in the run."};
inline constexpr Rule kPageLimit = {.text = "Maximum number of items to return (default: 1000).",
                                    .resp_name = "count"};
inline constexpr uint64_t kDefaultPageSize = 1'000;
[[nodiscard]] constexpr uint64_t page_size_for(uint64_t limit) {
  if (limit == 0) {
    return kDefaultPageSize;
  }
  return std::min<uint64_t>(limit, limits::kScanItemsMax);
}

struct Info {
  using Answer = RunView;
  static constexpr Verb kVerb = {.name = "info",
                                 .text = "Show the state and counts of a run.",
                                 .rights = rights::kRead,
                                 .http = "GET /v1/runs/{run...}"};

  std::string_view run = {};
  std::string_view pool = kDefaultPool;
  static constexpr void fields(auto& self, auto& io) {
    io("run", self.run, kRunName);
    io("pool", self.pool, kPool);
  }
  bool operator==(const Info&) const = default;
};

struct Wait {
  using Answer = WaitResult;
  static constexpr Verb kVerb = {.name = "wait",
                                 .text =
                                     "Wait until a run has ended. If the wait times out first, "
                                     "`ended` is false and the counts are zero.",
                                 .rights = rights::kRead,
                                 .http = "GET /v1/runs/{run...}/end",
                                 .reply_field = "outcome",
                                 .hooks = {.is_empty = true, .subject = true}};

  std::string_view run = {};
  std::string_view pool = kDefaultPool;
  static constexpr void fields(auto& self, auto& io) {
    io("run", self.run, kRunName);
    io("pool", self.pool, kPool);
  }
  [[nodiscard]] std::string subject() const { return make_wait_key(kAwaitRunEnd, pool, run); }
  [[nodiscard]] static bool is_empty(const WaitResult& answer) { return !answer.ended; }
  bool operator==(const Wait&) const = default;
};

// Lists runs (named sets of tasks), newest first. Each Raft group returns one page of its own runs,
// and these pages are merged by creation time.
struct List {
  using Answer = RunPage;
  enum class StateFilter : uint8_t { kAll, kRunning, kFailed, kPassed, kCancelled };
  static constexpr Verb kVerb = {.name = "list",
                                 .text = "List the runs of all pools, newest first.",
                                 .rights = rights::kRead,
                                 .http = "GET /v1/runs",
                                 .hooks = {.merge = true}};
  static constexpr Rule kPrefix = {.max = limits::kNameBytesMax,
                                   .text = "Only names with this prefix.",
                                   .resource = ResourceRole::kName};
  static constexpr Rule kPoolFilter = {
      .max = limits::kNameBytesMax, .text = "Only in this pool.", .resource = ResourceRole::kName};
  static constexpr Rule kCreatedBefore = {
      .text = "Only runs created before this Unix time in milliseconds (created_at_ms)."};
  static constexpr Rule kStateFilter = {
      .text =
          "Which runs to list: all, running, failed, passed or cancelled (default: all). `failed` "
          "includes runs that timed out, and unfinished runs with a failed task."};

  std::string_view prefix = {};
  std::string_view pool = {};
  uint64_t created_before = 0;
  uint64_t limit = 0;
  StateFilter state_filter = StateFilter::kAll;
  static constexpr void fields(auto& self, auto& io) {
    io("prefix", self.prefix, kPrefix);
    io("pool", self.pool, kPoolFilter);
    io("before", self.created_before, kCreatedBefore);
    io("limit", self.limit, kPageLimit);
    io("which", self.state_filter, kStateFilter);
  }
  [[nodiscard]] RunPage merge(const std::vector<RunPage>& pages) const {
    return merge_pages(
        pages, &RunPage::runs,
        [](const RunView& a, const RunView& b) { return a.created_at > b.created_at; },
        page_size_for(limit));
  }
  bool operator==(const List&) const = default;
};

struct ListResults {
  using Answer = TaskPage;
  enum class StateFilter : uint8_t { kAll, kFailed, kFlaky, kRunning, kEnded, kWaiting };
  static constexpr Verb kVerb = {.name = "results",
                                 .text = "List the tasks of a run in order, with their results.",
                                 .rights = rights::kRead,
                                 .http = "GET /v1/runs/{run...}/tasks",
                                 .reply_field = "tasks"};
  static constexpr Rule kStateFilter = {
      .text =
          "Which tasks to list: all, failed, flaky, waiting, running "
          "or ended (default: all). `failed` includes tasks that "
          "crashed, timed out, were lost, or had a failed dependency."};
  static constexpr Rule kDetails = {
      .text =
          "Also return each task's output, return value and earlier attempts (default: false)."};
  static constexpr Rule kPayloads = {.text =
                                         "Also return the payload of each task (default: false)."};
  static constexpr Rule kName = {.max = limits::kTaskNameBytesMax, .internal = true};

  std::string_view run = {};
  std::string_view pool = kDefaultPool;
  StateFilter state_filter = StateFilter::kAll;
  bool details = false;
  uint64_t after = 0;
  uint64_t limit = 0;
  bool payloads = false;
  // If set, the page has only the newest task with this name in kRollingRun or its predecessors.
  std::string_view name = {};
  static constexpr void fields(auto& self, auto& io) {
    io("run", self.run, kRunName);
    io("pool", self.pool, kPool);
    io("which", self.state_filter, kStateFilter);
    io("details", self.details, kDetails);
    io("after", self.after, kAfterTask);
    io("limit", self.limit, kPageLimit);
    io("payloads", self.payloads, kPayloads);
    io("name", self.name, kName);
  }
  bool operator==(const ListResults&) const = default;
};

// Lists the tasks of a run that changed after the sequence number `after`. Each task appears once,
// with its newest state, ordered by its last change. To follow a run, a client passes the last
// number that it has received as `after`. It then sees each task end exactly once, even if it
// switches nodes.
struct ListEvents {
  using Answer = EventPage;
  static constexpr Verb kVerb = {
      .name = "events",
      .text =
          "List the tasks of a run that changed after a sequence number, in the order of their "
          "last changes. If there are none, wait.",
      .rights = rights::kRead,
      .http = "GET /v1/runs/{run...}/events",
      .reply_field = "tasks",
      .hooks = {.is_empty = true, .subject = true}};
  static constexpr Rule kAfter = {
      .text = "The last sequence number that was received (default: 0, from the beginning)."};
  static constexpr Rule kOnlyEnded = {.text = "Only tasks that have ended (default: false)."};
  static constexpr Rule kValues = {
      .text = "Also include the return values of the tasks (default: false)."};

  std::string_view run = {};
  std::string_view pool = kDefaultPool;
  Sequence after = {};
  bool only_ended = false;
  uint64_t limit = 0;
  bool values = false;
  static constexpr void fields(auto& self, auto& io) {
    io("run", self.run, kRunName);
    io("pool", self.pool, kPool);
    io("after", self.after, kAfter);
    io("only_ends", self.only_ended, kOnlyEnded);
    io("limit", self.limit, kPageLimit);
    io("values", self.values, kValues);
  }
  [[nodiscard]] std::string subject() const {
    return make_wait_key(only_ended ? kAwaitTaskEndEvents : kAwaitEvents, pool, run, after);
  }
  [[nodiscard]] static bool is_empty(const EventPage& answer) {
    return answer.tasks.empty() && !answer.ended;
  }
  bool operator==(const ListEvents&) const = default;
};

// Lists the workers by name. The cursor for the next page is a name, but workers in different pools
// may share a name. Such workers are never split across pages, even if a page then exceeds the
// limit.
struct ListWorkers {
  using Answer = WorkerPage;
  static constexpr Verb kVerb = {.name = "workers",
                                 .text = "List the workers of all pools, sorted by name.",
                                 .rights = rights::kRead,
                                 .http = "GET /v1/workers",
                                 .reply_field = "workers",
                                 .hooks = {.merge = true}};
  static constexpr Rule kPoolFilter = {
      .max = limits::kNameBytesMax, .text = "Only in this pool.", .resource = ResourceRole::kName};
  static constexpr Rule kAfter = {.max = limits::kNameBytesMax,
                                  .text = "Continue after this name."};

  std::string_view pool = {};
  std::string_view after = {};
  uint64_t limit = 0;
  static constexpr void fields(auto& self, auto& io) {
    io("pool", self.pool, kPoolFilter);
    io("after", self.after, kAfter);
    io("limit", self.limit, kPageLimit);
  }
  [[nodiscard]] WorkerPage merge(const std::vector<WorkerPage>& pages) const {
    WorkerPage merged =
        merge_pages(pages, &WorkerPage::workers, [](const WorkerView& a, const WorkerView& b) {
          return std::pair(a.name, a.pool) < std::pair(b.name, b.pool);
        });
    size_t size = std::min<size_t>(merged.workers.size(), page_size_for(limit));
    while (size < merged.workers.size() &&
           merged.workers[size].name == merged.workers[size - 1].name) {
      ++size;
    }
    merged.more = merged.more || size < merged.workers.size();
    merged.workers.resize(size);
    return merged;
  }
  bool operator==(const ListWorkers&) const = default;
};

// Lets a client verify that each task of a run was counted exactly once. Lists the tasks, each with
// the attempt that decided its verdict. Once the run has ended, every task must have a verdict, and
// the counters `submitted` and `ended` in the response must both equal the number of tasks.
struct Audit {
  using Answer = AuditPage;
  static constexpr Verb kVerb = {.name = "audit",
                                 .text =
                                     "List each task with the attempt that decided its verdict, "
                                     "and the log entries of that attempt.",
                                 .rights = rights::kRead,
                                 .http = "GET /v1/runs/{run...}/audit",
                                 .reply_field = "tasks"};

  std::string_view run = {};
  std::string_view pool = kDefaultPool;
  uint64_t after = 0;
  uint64_t limit = 0;
  static constexpr void fields(auto& self, auto& io) {
    io("run", self.run, kRunName);
    io("pool", self.pool, kPool);
    io("after", self.after, kAfterTask);
    io("limit", self.limit, kPageLimit);
  }
  bool operator==(const Audit&) const = default;
};

struct History {
  using Answer = HistoryPage;
  static constexpr Verb kVerb = {
      .name = "history",
      .text = "Show the history of the tests of a suite: durations, failures and flakes.",
      .rights = rights::kRead,
      .http = "GET /v1/suites/{suite...}/tests",
      .reply_field = "tests"};
  static constexpr Rule kSuite = {.min = 1,
                                  .max = limits::kNameBytesMax,
                                  .text = "The suite name that the runs were created with.",
                                  .example = R"("backend")",
                                  .resource = ResourceRole::kName};
  static constexpr Rule kFlaky = {
      .text = "Only tests that were flaky in their last 30 runs (default: false)."};
  static constexpr Rule kAfter = {.max = limits::kTaskNameBytesMax,
                                  .text = "Continue after this name."};

  std::string_view suite = {};
  std::string_view pool = kDefaultPool;
  bool flaky = false;
  std::string_view after = {};
  uint64_t limit = 0;
  static constexpr void fields(auto& self, auto& io) {
    io("suite", self.suite, kSuite);
    io("pool", self.pool, kPool);
    io("flaky", self.flaky, kFlaky);
    io("after", self.after, kAfter);
    io("limit", self.limit, kPageLimit);
  }
  bool operator==(const History&) const = default;
};

// Returns the counts summed over all runs of a group, for metrics.
struct Stats {
  using Answer = TaskStats;
  static void fields(auto&, auto&) {}
  bool operator==(const Stats&) const = default;
};

}  // namespace quorate::service::task

namespace quorate::verb {
template <>
inline constexpr std::array<std::string_view, 6> kNamesOf<service::task::ListResults::StateFilter> =
    {"all", "failed", "flaky", "running", "ended", "waiting"};
template <>
inline constexpr std::array<std::string_view, 5> kNamesOf<service::task::List::StateFilter> = {
    "all", "running", "failed", "passed", "cancelled"};
}  // namespace quorate::verb
