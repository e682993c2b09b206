// SPDX-License-Identifier: Apache-2.0
// The API requests ("verbs") with which users submit, inspect and end jobs.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/caller.h"
#include "base/ids.h"
#include "base/limits.h"
#include "service/stream/answers.h"
#include "service/stream/limits.h"
#include "verb/merge.h"
#include "verb/rules.h"
#include "verb/workers.h"

namespace quorate::service::stream {

inline constexpr Rule kJobName = {.min = 1,
                                  .max = limits::kNameBytesMax,
                                  .text = "Name of the job.",
                                  .example = R"("clicks")",
                                  .resource = ResourceRole::kName};
inline constexpr Rule kPool = {.min = 1,
                               .max = limits::kNameBytesMax,
                               .text = "The worker pool that runs the job (default: 'default').",
                               .example = R"("default")"};

inline constexpr Rule kParallel = {
    .min = 1,
    .max = limits::kStreamParallelismMax,
    .text = "How many threads read the sources of the job (default: 1).",
    .example = "4"};

// The format level from which a submission can replace a running job, and can be taken back.
inline constexpr uint8_t kEditLevel = 4;
// The format level that added the state kStopping, and the failures of a job in Flink.
inline constexpr uint8_t kStoppingLevel = 5;

// Submit has used up its versions, so the steps of `keep_state` travel in `drop_state`, each behind
// this prefix.
inline constexpr std::string_view kKeepStatePrefix = "keep:";
[[nodiscard]] inline std::string with_kept_steps(std::string_view drop_state,
                                                 std::string_view keep_state) {
  std::string names(drop_state);
  for (size_t i = 0; i < keep_state.size(); ++i) {
    if (i == 0 || keep_state[i - 1] == ',') {
      names.append(i == 0 ? "," : "").append(kKeepStatePrefix);
    }
    names += keep_state[i];
  }
  return names;
}

// Submits a job. The name of a job that has ended may be reused. The new job starts with empty
// state unless `from_job` names a job whose state it takes over. A job that continues from its own
// newest checkpoint need not have ended.
//
// A script can do anything that the workers of the pool can do (docs/reference/streams.md), so
// submitting requires the right to write to the pool. It also requires the right to read
// `from_job`, because the script sees the rows in that job's state.
struct Submit {
  using Answer = SubmitResult;
  static constexpr Verb kVerb = {
      .name = "submit",
      .text = "Run an SQL script until its input ends or the job is cancelled.",
      .rights = rights::kWrite,
      .http = "POST /v1/jobs/{job...}/submit",
      .reply_field = "ok",
      .cli_text = "submitted",
      .version = 3,
      .levels = {0, 0, 0, kEditLevel},
      .details =
          "A worker checks the script. An invalid script fails the job, whose status shows the "
          "error. If it was an edit, the job gets its previous script back.",
      .may_grow = true,
      .hooks = {.need = true, .error = true}};
  static constexpr Rule kScript = {.min = 1,
                                   .max = limits::kStreamScriptBytesMax,
                                   .text = "The SQL.",
                                   .example = R"("CREATE TABLE ...")"};
  static constexpr Rule kInterval = {.min = 10,
                                     .max = 3'600'000,
                                     .text =
                                         "Interval between checkpoints (default: 200ms). Results "
                                         "appear when a checkpoint completes.",
                                     .example = R"("200ms")"};
  static constexpr Rule kFailures = {
      .max = 1'000'000,
      .text = "Maximum number of restarts after consecutive failures (default: 10).",
      .example = "10",
      .resp_name = "failures"};
  static constexpr Rule kFrom = {
      .max = limits::kNameBytesMax,
      .text =
          "Name of a job whose state the new job starts with. To replace a job and keep "
          "its state, give the new job the same name.",
      .example = R"("clicks")"};
  static constexpr Rule kSavepoint = {.text =
                                          "Which savepoint of the job named in `from` to start "
                                          "from (default: 0, that job's last checkpoint).",
                                      .example = "3"};

  static constexpr Rule kRunner = {
      .max = limits::kStreamLocationBytesMax,
      .text =
          "Run and monitor the job in Apache Flink. Use flink=URL, with its SQL gateway's URL. "
          "Append ,state=rocksdb to keep the state on disk.",
      .example = R"("flink=http://flink:8083")"};

  static constexpr Rule kHoldReason = {
      .max = limits::kNameBytesMax,
      .text =
          "If set, the job is stored but not started, and this text is shown as the reason. Such a "
          "submission never replaces an existing job. To start the job, submit it again without "
          "this field.",
      .example = R"("restored from a backup")",
      .since = 1};
  static constexpr Rule kKeepsCheckpoint = {.since = 2, .internal = true};
  static constexpr Rule kDropState = {
      .max = limits::kStreamErrorBytesMax,
      .text = "With `from`: the steps and sources that may lose their state, separated by commas.",
      .example = R"("totals")",
      .since = 3};
  static constexpr Rule kKeepState = {
      .max = limits::kStreamErrorBytesMax,
      .text =
          "With `from`: the steps that keep their state although their key or their fixed table "
          "was rewritten, separated by commas.",
      .example = R"("totals")",
      .is_local = true};

  std::string_view job = {};
  std::string_view script = {};
  std::string_view pool = kDefaultPool;
  Duration interval = Duration::millis(200);
  uint64_t failures_max = 10;
  std::string_view from_job = {};
  uint64_t savepoint = 0;
  uint64_t parallelism = 1;
  std::string_view runner = {};
  std::string_view hold_reason = {};
  // A new job replaces an ended job of the same name. If this flag is set, the submission fails if
  // that would discard the only copy of the old job's checkpoint. A worker validates the script
  // only later, so without this check an invalid script could destroy the old state.
  bool keeps_checkpoint = false;
  std::string_view drop_state = {};
  std::string_view keep_state = {};
  static void fields(auto& self, auto& io) {
    io("job", self.job, kJobName);
    io("script", self.script, kScript);
    io("pool", self.pool, kPool);
    io("interval", self.interval, kInterval);
    io("failures_max", self.failures_max, kFailures);
    io("from", self.from_job, kFrom);
    io("savepoint", self.savepoint, kSavepoint);
    io("parallel", self.parallelism, kParallel);
    io("runner", self.runner, kRunner);
    io("held", self.hold_reason, kHoldReason);
    io("keeps_checkpoint", self.keeps_checkpoint, kKeepsCheckpoint);
    io("drop_state", self.drop_state, kDropState);
    io("keep_state", self.keep_state, kKeepState);
  }
  [[nodiscard]] FieldError error() const {
    if (!keep_state.empty() && from_job.empty()) {
      return {Code::kInvalidArgument, "'keep_state' needs 'from'"};
    }
    if (!drop_state.empty() && from_job.empty()) {
      return {Code::kInvalidArgument, "'drop_state' needs 'from'"};
    }
    return {};
  }
  void need(auto& needs) const {
    needs.name(rights::kWrite, job);
    needs.name(rights::kWrite, pool);
    if (!from_job.empty()) {
      needs.name(rights::kRead, from_job);
    }
  }
  bool operator==(const Submit&) const = default;
};

// Changes the number of threads of a job. A running job stops and resumes from its last checkpoint,
// so its results are not affected.
struct Rescale {
  using Answer = RescaleResult;
  static constexpr Verb kVerb = {.name = "rescale",
                                 .text = "Change how many threads read the sources of a job.",
                                 .rights = rights::kWrite,
                                 .reply_field = "parallel",
                                 .cli_text = "{parallel} threads"};
  std::string_view job = {};
  uint64_t parallelism = 0;
  std::string_view pool = kDefaultPool;
  static constexpr void fields(auto& self, auto& io) {
    io("job", self.job, kJobName);
    io("parallel", self.parallelism, kParallel);
    io("pool", self.pool, kPool);
  }
  bool operator==(const Rescale&) const = default;
};

struct Cancel {
  using Answer = JobEndResult;
  static constexpr Verb kVerb = {.name = "cancel",
                                 .text =
                                     "End a job. Its last checkpoint stays until the job is "
                                     "removed.",
                                 .rights = rights::kWrite,
                                 .http = "POST /v1/jobs/{job...}/cancel",
                                 .reply_field = "state",
                                 .version = 1,
                                 .levels = {0, kStoppingLevel},
                                 .details =
                                     "A job in Flink has the state stopping until a worker has "
                                     "stopped it there and recorded its savepoint."};
  static constexpr Rule kForce = {
      .text = "End a job in Flink at once. If Flink still runs the job, you must cancel it there.",
      .since = 1};
  std::string_view job = {};
  std::string_view pool = kDefaultPool;
  bool is_forced = false;
  static constexpr void fields(auto& self, auto& io) {
    io("job", self.job, kJobName);
    io("pool", self.pool, kPool);
    io("force", self.is_forced, kForce);
  }
  bool operator==(const Cancel&) const = default;
};

struct Remove {
  using Answer = RemoveResult;
  static constexpr Verb kVerb = {
      .name = "remove",
      .text =
          "Remove a job and its state. Fails with precondition_failed if the job has not ended.",
      .rights = rights::kWrite,
      .http = "DELETE /v1/jobs/{job...}",
      .command_name = "drop",
      .reply_field = "ok",
      .cli_text = "removed"};
  std::string_view job = {};
  std::string_view pool = kDefaultPool;
  static constexpr void fields(auto& self, auto& io) {
    io("job", self.job, kJobName);
    io("pool", self.pool, kPool);
  }
  bool operator==(const Remove&) const = default;
};

// A savepoint is a retained copy of the newest complete checkpoint. It can be taken while the job
// runs.
struct Savepoint {
  using Answer = SavepointResult;
  static constexpr Verb kVerb = {.name = "savepoint",
                                 .text =
                                     "Save the state of a job, so that a later job can start from "
                                     "it (see the `from` option of submit).",
                                 .rights = rights::kWrite,
                                 .reply_field = "savepoint",
                                 .cli_text = "savepoint {savepoint}"};
  static constexpr Rule kDrop = {
      .text = "Delete the savepoint with this number instead of creating one.", .example = "3"};
  std::string_view job = {};
  std::string_view pool = kDefaultPool;
  uint64_t savepoint_to_drop = 0;
  static constexpr void fields(auto& self, auto& io) {
    io("job", self.job, kJobName);
    io("pool", self.pool, kPool);
    io("drop", self.savepoint_to_drop, kDrop);
  }
  bool operator==(const Savepoint&) const = default;
};

struct Info {
  using Answer = JobDetails;
  static constexpr Verb kVerb = {.name = "status",
                                 .text = "Show the state, progress and errors of a job.",
                                 .rights = rights::kRead,
                                 .http = "GET /v1/jobs/{job...}"};
  std::string_view job = {};
  std::string_view pool = kDefaultPool;
  static constexpr void fields(auto& self, auto& io) {
    io("job", self.job, kJobName);
    io("pool", self.pool, kPool);
  }
  bool operator==(const Info&) const = default;
};

// Returns the newest checkpoint or a savepoint of a job, for tools that inspect its state.
struct GetState {
  using Answer = Checkpoint;
  static constexpr Verb kVerb = {.name = "state",
                                 .text =
                                     "Get the newest checkpoint or a savepoint of a job: its "
                                     "bytes, or the location of its file.",
                                 .rights = rights::kRead,
                                 .http = "GET /v1/jobs/{job...}/state",
                                 .audience = verb::Audience::kOwnPrograms};
  static constexpr Rule kSavepoint = {.text = "Savepoint number (default: the newest checkpoint).",
                                      .example = "3"};
  std::string_view job = {};
  std::string_view pool = kDefaultPool;
  uint64_t savepoint = 0;
  static constexpr void fields(auto& self, auto& io) {
    io("job", self.job, kJobName);
    io("pool", self.pool, kPool);
    io("savepoint", self.savepoint, kSavepoint);
  }
  bool operator==(const GetState&) const = default;
};

struct List {
  using Answer = JobPage;
  static constexpr Verb kVerb = {
      .name = "list",
      .text = "All jobs, by name.",
      .rights = rights::kRead,
      .http = "GET /v1/jobs",
      .details = "A very long list omits source tables and shortens errors.",
      .hooks = {.merge = true}};
  static constexpr Rule kPrefix = {.max = limits::kNameBytesMax,
                                   .text = "Only names with this prefix.",
                                   .resource = ResourceRole::kName};
  std::string_view prefix = {};
  static constexpr void fields(auto& self, auto& io) { io("prefix", self.prefix, kPrefix); }
  [[nodiscard]] JobPage merge(const std::vector<JobPage>& pages) const {
    return merge_pages(pages, &JobPage::jobs, [](const auto& left, const auto& right) {
      return std::tie(left.name, left.pool) < std::tie(right.name, right.pool);
    });
  }
  bool operator==(const List&) const = default;
};

struct ListWorkers {
  using Answer = WorkerPage;
  static constexpr Verb kVerb = {.name = "workers",
                                 .text = "List the workers with their slots and jobs.",
                                 .rights = rights::kRead,
                                 .http = "GET /v1/stream-workers",
                                 .hooks = {.merge = true}};
  static constexpr Rule kPoolPrefix = {.max = limits::kNameBytesMax,
                                       .text = "Only pools whose names begin with this prefix.",
                                       .resource = ResourceRole::kName};
  std::string_view pool = {};
  static constexpr void fields(auto& self, auto& io) { io("pool", self.pool, kPoolPrefix); }
  [[nodiscard]] WorkerPage merge(const std::vector<WorkerPage>& pages) const {
    return merge_pages(pages, &WorkerPage::workers, [](const auto& left, const auto& right) {
      return std::tie(left.pool, left.name) < std::tie(right.pool, right.name);
    });
  }
  bool operator==(const ListWorkers&) const = default;
};

// Returns the counts summed over all jobs and workers of a group, for metrics.
struct Stats {
  using Answer = JobStats;
  static void fields(auto&, auto&) {}
  bool operator==(const Stats&) const = default;
};

}  // namespace quorate::service::stream
