// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/flink/job.h"

#include <algorithm>
#include <chrono>
#include <optional>
#include <sstream>
#include <thread>
#include <tuple>

#include "base/format.h"
#include "base/hash.h"
#include "programs/stream/connectors/cluster/table_version_guard.h"
#include "programs/stream/flink/client.h"
#include "programs/stream/flink/translate.h"
#include "programs/stream/operators/operator.h"
#include "programs/system/stop_signal.h"
#include "verb/bytes.h"

namespace quorate::stream {
namespace {

using flink::FlinkJobStatus;

constexpr auto kStatusPollInterval = std::chrono::milliseconds(500);
// Flink refreshes its metrics only every ten seconds, and reading them takes many requests.
constexpr auto kFlinkMetricsInterval = std::chrono::seconds(5);
// A job that has ended occupies its worker's slot for this long if Flink does not respond.
constexpr auto kFlinkStopTimeout = std::chrono::minutes(1);
// The engine's timeout, and the time for which Flink's counts may be outdated.
constexpr auto kFlinkStallTimeout = StallDetector::kTimeout + 4 * kFlinkMetricsInterval;
// A run has recovered if it completes a checkpoint this long after a failure. That is the longest
// delay before a restart, and the minute after which the cluster forgets failures.
constexpr uint64_t kFlinkRecoveryMillis = 120'000;
constexpr const char* kJobIdSetting = "$internal.pipeline.job-id";
// The minimum checkpoint interval, since Flink's checkpoints cost more than ours.
constexpr uint64_t kCheckpointIntervalMillisMin = 1'000;

// The worker sends SIGTERM when the job is no longer its own. run_assigned_job() has blocked it.
bool is_stop_requested() { return system::StopSignal::is_pending(); }

// Identifies a run. The fields are part of its name in Flink, so that the next attempt finds a run
// whose worker died before it could record it.
struct FlinkRunKey {
  uint64_t submitted_at_ms = 0;
  uint64_t checkpoint = 0;  // the number of our last checkpoint before the run
  uint64_t parallelism = 0;
};

// FlinkRun is the content of our checkpoints.
struct FlinkRun {
  static constexpr verb::Rule kAppended = {.since = 1};
  FlinkRunKey key = {};
  std::string id = {};  // empty before the first run
  // The state from which the next run starts; empty: none. Until this run completes a checkpoint,
  // it is the state from which this run has started. A path that ends with a slash stands for the
  // newest checkpoint in that folder, which java/Executor.java looks for.
  std::string state_path = {};
  bool has_checkpoint = false;
  bool has_ended = false;
  bool was_stopped = false;          // the run was told to end, and has not finished or failed
  uint64_t unused = 0;               // 0.2.0 stored its fingerprint here
  std::string table_versions = {};   // see TableVersionGuard::save()
  std::string layout = {};           // a flink::StateLayout; 0.2.0 had none
  bool is_edited = false;            // the state has parts that are not in the layout
  std::string named_path = {};       // the last flink::RunnerOptions::checkpoint that was used
  std::string last_known_path = {};  // the state_path before Flink forgot the run
  std::string state_backend = {};    // as in flink::RunnerOptions
  static void fields(auto& self, auto& io) {
    io("submitted_at_ms", self.key.submitted_at_ms);
    io("checkpoint", self.key.checkpoint);
    io("parallel", self.key.parallelism);
    io("id", self.id);
    io("path", self.state_path);
    io("has_checkpoint", self.has_checkpoint);
    io("has_ended", self.has_ended);
    io("was_stopped", self.was_stopped);
    io("unused", self.unused);
    io("marks", self.table_versions);
    io("layout", self.layout, kAppended);
    io("is_edited", self.is_edited, kAppended);
    io("named_path", self.named_path, kAppended);
    io("last_known_path", self.last_known_path, kAppended);
    io("state_backend", self.state_backend, kAppended);
  }
};

// Returns the layout of the state that the run has left, or may still leave.
Result<std::optional<flink::StateLayout>> saved_layout(const FlinkRun& run) {
  std::optional<flink::StateLayout> layout;
  const bool has_state = !run.state_path.empty() || (!run.id.empty() && !run.has_ended);
  if (has_state && !verb::read_value(run.layout, layout.emplace())) {
    return Status(
        Code::kPreconditionFailed,
        "the job's state in Flink belongs to another release of Quorate. Start the job over");
  }
  return layout;
}

bool is_transient(const Status& status) {
  return !status.ok() && info_of(status.code()).retry != RetrySafety::kNo;
}

// The outcome must be known before the number is used for another record.
Status send_until_known(Client& client, const verbs::CommitCheckpoint& commit) {
  Status status = send_request(client, commit).wait().status();
  while (is_transient(status)) {
    std::this_thread::sleep_for(kStatusPollInterval);
    status = send_request(client, commit).wait().status();
  }
  return status;
}

std::string too_few_slots_error(uint64_t parallelism) {
  return str_format(
      "too few free task slots: the job needs {}. Add task managers, cancel other jobs, or use "
      "'quorate stream rescale'",
      parallelism);
}

// Returns a job id for Flink, which has 32 hexadecimal digits.
std::string flink_job_id(std::string_view name) {
  return str_format("{:016x}{:016x}", hash64(name, 0), hash64(name, 1));
}

class FlinkAttempt {
 public:
  FlinkAttempt(Client& client, const Assignment& assignment, flink::RunnerOptions runner)
      : client_(client),
        assignment_(assignment),
        runner_(std::move(runner)),
        run_name_prefix_(str_format("quorate/{}/{}@", assignment.worker.pool, assignment.job)),
        checkpoint_number_(assignment.checkpoint_number) {}

  Status run();
  [[nodiscard]] bool is_refused() const { return is_refused_; }

 private:
  [[nodiscard]] bool is_run_current() const {
    return !(run_.has_ended && run_.was_stopped) &&
           run_.key.submitted_at_ms == assignment_.submitted_at_ms &&
           run_.key.parallelism == assignment_.parallelism;
  }
  [[nodiscard]] FlinkRunKey next_key() const {
    return {assignment_.submitted_at_ms, checkpoint_number_, assignment_.parallelism};
  }
  [[nodiscard]] std::string name_of(const FlinkRunKey& key) const {
    return str_format("{}{}.{}.{}", run_name_prefix_, key.submitted_at_ms, key.checkpoint,
                      key.parallelism);
  }
  [[nodiscard]] std::optional<FlinkRunKey> key_of(const FlinkJobStatus& job) const;
  // Returns the last error, or the reason why the run makes no progress. It is usually empty.
  [[nodiscard]] std::string status_message() const;
  [[nodiscard]] std::string lost_state_hint() const;
  [[nodiscard]] Status connect_to_flink();
  [[nodiscard]] Status ensure_current_run();
  [[nodiscard]] Status adopt_unrecorded_run();
  [[nodiscard]] Result<flink::TranslatedJob> translate(TableVersionGuard* guard);
  // Starts a run and records it. If `id` is not empty, Flink has started that run already.
  [[nodiscard]] Status start_run(const FlinkRunKey& key, std::string id = {});
  [[nodiscard]] Result<std::string> submit(const FlinkRunKey& key, const flink::TranslatedJob& job);
  [[nodiscard]] Result<std::string> submit_once(const std::vector<std::string>& statements,
                                                flink::FlinkClient::Settings settings);
  [[nodiscard]] Status stop_run();
  [[nodiscard]] Status stop_cancelled_job();
  [[nodiscard]] Status prevent_next_run();
  [[nodiscard]] Status monitor_run();
  [[nodiscard]] Status poll();
  [[nodiscard]] Status read_progress();
  [[nodiscard]] Status read_failures();
  [[nodiscard]] std::string stall_cause() const;
  void report_stall();
  [[nodiscard]] Status record_lost_run();
  [[nodiscard]] Status commit_run_record();
  [[nodiscard]] Status handle_unassignment();

  Client& client_;
  const Assignment& assignment_;
  const flink::RunnerOptions runner_;
  const std::string run_name_prefix_;  // the names of all runs begin with it
  std::unique_ptr<flink::FlinkClient> flink_;
  uint64_t checkpoint_number_;  // the number of our last checkpoint
  FlinkRun run_;
  // These fields have Flink's latest responses about run_.
  FlinkJobStatus job_status_;
  flink::FlinkCheckpoint checkpoint_;
  flink::FlinkMetrics metrics_;
  flink::FlinkError last_error_;
  std::string error_;  // the cause of last_error_, until the next checkpoint
  uint64_t failures_ = 0;
  bool has_lost_input_ = false;      // that is the cause, so no restart can succeed
  bool has_new_checkpoint_ = false;  // Flink has completed one that is not recorded yet
  std::chrono::steady_clock::time_point metrics_due_ = {};
  std::chrono::steady_clock::time_point progress_at_ = std::chrono::steady_clock::now();
  std::chrono::steady_clock::time_point watermark_at_ = progress_at_;  // when it last changed
  std::string reported_stall_;
  bool is_refused_ = false;
};

Status FlinkAttempt::run() {
  if (checkpoint_number_ != 0 && !verb::read_value(assignment_.checkpoint_bytes, run_)) {
    return Status(Code::kCorrupted, "the checkpoint is not that of a job in Flink");
  }
  const Result<bool> is_stopping = is_job_stopping(client_, assignment_);
  Status status = is_stopping.status();
  if (status.ok()) {
    status = *is_stopping ? stop_cancelled_job() : ensure_current_run();
  }
  if (status.ok() && !*is_stopping) {
    status = monitor_run();
  }
  if (is_stop_requested() || status.code() == Code::kLeaseLost) {
    return handle_unassignment();
  }
  return status;
}

Status FlinkAttempt::ensure_current_run() {
  if (!is_run_current()) {
    RETURN_IF_ERROR(adopt_unrecorded_run());
  }
  if (is_run_current()) {
    return Status::success();
  }
  // An edit that is refused leaves the run alone.
  if (const Status checked = translate(nullptr).status(); !checked.ok()) {
    is_refused_ = true;
    if (run_.id.empty() || run_.has_ended) {
      return checked;
    }
    return checked.with_message(
        checked.message() +
        "\nThe previous script may still run in Flink. Resume the job, or cancel it");
  }
  RETURN_IF_ERROR(stop_run());
  // A run may end by itself just before a rescale. Another run would read all input again.
  if (run_.has_ended && !run_.was_stopped && run_.state_path.empty() &&
      run_.key.submitted_at_ms == assignment_.submitted_at_ms) {
    return Status::success();
  }
  return start_run(next_key());
}

std::optional<FlinkRunKey> FlinkAttempt::key_of(const FlinkJobStatus& job) const {
  if (!job.name.starts_with(run_name_prefix_)) {
    return std::nullopt;
  }
  FlinkRunKey key;
  std::istringstream text(job.name.substr(run_name_prefix_.size()));
  const bool is_valid = text >> key.submitted_at_ms && text.get() == '.' &&
                        text >> key.checkpoint && text.get() == '.' && text >> key.parallelism;
  if (!is_valid || !text.eof()) {
    return std::nullopt;
  }
  return key;
}

Status FlinkAttempt::connect_to_flink() {
  if (flink_ == nullptr) {
    auto connected = flink::FlinkClient::connect(runner_);
    RETURN_IF_ERROR(connected);
    flink_ = std::move(*connected);
  }
  return Status::success();
}

// Also cancels the runs of a job that this one has replaced while no worker could stop them.
Status FlinkAttempt::adopt_unrecorded_run() {
  RETURN_IF_ERROR(connect_to_flink());
  const auto jobs = flink_->jobs();
  RETURN_IF_ERROR(jobs);
  const uint64_t min_submitted_at_ms =
      run_.id.empty() ? assignment_.submitted_at_ms : run_.key.submitted_at_ms;
  for (const FlinkJobStatus& job : *jobs) {
    const auto key = key_of(job);
    if (!key || key->submitted_at_ms > assignment_.submitted_at_ms) {
      continue;
    }
    if (key->submitted_at_ms >= min_submitted_at_ms && key->checkpoint == checkpoint_number_) {
      RETURN_IF_ERROR(start_run(*key, job.id));
    } else if (key->submitted_at_ms < min_submitted_at_ms && !job.has_ended()) {
      RETURN_IF_ERROR(flink_->cancel(job.id));
    }
  }
  return Status::success();
}

// Without a guard, the script is only checked.
Result<flink::TranslatedJob> FlinkAttempt::translate(TableVersionGuard* guard) {
  auto saved = saved_layout(run_);
  RETURN_IF_ERROR(saved);
  const bool is_edit = run_.key.submitted_at_ms != assignment_.submitted_at_ms;
  flink::TranslationOptions options = {.submitted_at_ms = assignment_.submitted_at_ms,
                                       .saved = std::move(*saved),
                                       .drop_state = is_edit ? assignment_.drop_state : ""};
  if (guard != nullptr) {
    options.job = str_format("{}/{}", assignment_.worker.pool, assignment_.job);
    options.inspect = [&](const std::vector<kernel::Statement>& statements) {
      return guard->open(statements, run_.table_versions, true);
    };
  }
  return flink::translate({{assignment_.job, assignment_.script}}, options);
}

Status FlinkAttempt::start_run(const FlinkRunKey& key, std::string id) {
  // The option stays in the job's runner, but must not take a later run back to the same state.
  if (!runner_.checkpoint.empty() && runner_.checkpoint != run_.named_path) {
    if (run_.id.empty()) {
      return Status(Code::kInvalidArgument,
                    "checkpoint=PATH needs --from, with the job that has written the checkpoint");
    }
    run_.state_path = run_.named_path = runner_.checkpoint;
  }
  TableVersionGuard guard([this](const std::string&) { return Result<Client*>(&client_); },
                          &assignment_);
  const auto job = translate(&guard);
  RETURN_IF_ERROR(job);
  run_.is_edited |= job->is_edited;
  if (id.empty()) {
    RETURN_IF_ERROR(guard.publish());
    const auto submitted = submit(key, *job);
    RETURN_IF_ERROR(submitted);
    id = *submitted;
  }
  // Give each sink table a new version ("mark", see table_version_guard.h) to record that this job
  // writes to it. The version is the submission time, which a restart does not change. This step
  // comes last, so that the sinks do not count as written if Flink rejects the script.
  for (const std::string& sink : job->sinks) {
    guard.choose_next_mark(sink, key.submitted_at_ms);
  }
  run_ = {.key = key,
          .id = id,
          .state_path = run_.state_path,
          .table_versions = guard.save(),
          .layout = verb::encode_record(job->layout),
          .is_edited = run_.is_edited,
          .named_path = run_.named_path,
          .state_backend = runner_.state_backend};
  job_status_ = {id, "", "CREATED"};
  checkpoint_ = {};
  metrics_ = {};
  last_error_ = {};
  error_.clear();
  failures_ = 0;
  progress_at_ = watermark_at_ = std::chrono::steady_clock::now();
  const Status published = guard.publish();
  if (published.code() == Code::kPreconditionFailed) {  // another job has started at the same time
    RETURN_IF_ERROR(flink_->cancel(id));
  }
  RETURN_IF_ERROR(published);
  run_.table_versions = guard.save();
  return commit_run_record();
}

Result<std::string> FlinkAttempt::submit(const FlinkRunKey& key, const flink::TranslatedJob& job) {
  using std::to_string;
  if (job.has_python && assignment_.worker.python.empty()) {
    return Status(Code::kPermissionDenied,
                  "the job cannot run, because Python is not allowed here. To allow it, start the "
                  "worker with: quorate stream worker --python python3");
  }
  if (run_.state_path.starts_with('<')) {  // Flink's placeholder for a checkpoint in memory
    return Status(Code::kPreconditionFailed,
                  "Flink has not kept the job's state. Set execution.checkpointing.dir in Flink, "
                  "and start the job over");
  }
  // Only a savepoint has a format that every state backend reads.
  if (runner_.state_backend != run_.state_backend && !run_.state_path.empty() &&
      !run_.state_path.contains("/savepoint-")) {
    return Status(Code::kPreconditionFailed,
                  str_format("the job has stopped without a savepoint, so its state backend cannot "
                             "change. Submit it {} first, and change that while it runs",
                             run_.state_backend.empty() ? "without ,state=" + runner_.state_backend
                                                        : "with ,state=" + run_.state_backend));
  }
  const auto details =
      send_request(client_, verbs::Info{assignment_.job, assignment_.worker.pool}).wait();
  RETURN_IF_ERROR(details);
  const std::string backoff_prefix = "restart-strategy.exponential-delay.";
  flink::FlinkClient::Settings settings = {
      {"pipeline.name", name_of(key)},
      {"parallelism.default", to_string(key.parallelism)},
      {"pipeline.max-parallelism", to_string(limits::kStreamParallelismMax)},
      {"execution.checkpointing.interval",
       to_string(std::max(assignment_.interval_ms, kCheckpointIntervalMillisMin)) + " ms"},
      {"execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION"},
      {"execution.checkpointing.num-retained", "1"},  // an older one would repeat rows
      // By default, Flink restarts a failing job forever.
      {"restart-strategy.type", details->failures_max == 0 ? "none" : "exponential-delay"},
      {backoff_prefix + "attempts-before-reset-backoff", to_string(details->failures_max)},
      {backoff_prefix + "backoff-multiplier", "2"},
      // Flink resets its failure count after this long without a failure. The time must exceed the
      // five minutes for which a restarted job may wait for task slots.
      {backoff_prefix + "reset-backoff-threshold", "10 min"}};
  settings.insert(job.settings.begin(), job.settings.end());
  if (!runner_.state_backend.empty()) {
    settings["state.backend.type"] = runner_.state_backend;
    settings["execution.checkpointing.incremental"] = "true";
  }
  if (!run_.state_path.empty()) {
    settings["execution.state-recovery.path"] = run_.state_path;
    settings["execution.state-recovery.ignore-unclaimed-state"] = run_.is_edited ? "true" : "false";
  }
  RETURN_IF_ERROR(check_assignment(client_, assignment_));
  auto submitted = submit_once(job.statements, std::move(settings));
  if (submitted.status().code() != Code::kInvalidArgument || !run_.state_path.ends_with('/')) {
    return submitted;
  }
  return submitted.status().with_message(
      str_format("{}\n{}", submitted.status().message(), lost_state_hint()));
}

std::string FlinkAttempt::lost_state_hint() const {
  std::string hint = str_format(
      "Name the job's newest checkpoint or savepoint: quorate stream submit SCRIPT --name {} "
      "--from {} --runner flink={},checkpoint=PATH",
      assignment_.job, assignment_.job, runner_.gateway);
  if (run_.last_known_path.empty()) {
    return hint + "\nIf it has none, start the job over";
  }
  return str_format("{}\nThe last one that was recorded is {}", hint, run_.last_known_path);
}

// The gateway may still be planning this run for a worker that has died. Both submissions get the
// same id, so Flink refuses the later one, even if the run has finished by then.
Result<std::string> FlinkAttempt::submit_once(const std::vector<std::string>& statements,
                                              flink::FlinkClient::Settings settings) {
  const std::string id = flink_job_id(settings.at("pipeline.name"));
  settings[kJobIdSetting] = id;
  auto submitted = flink_->submit(statements, settings);
  if (submitted.ok()) {
    return submitted;
  }
  const auto jobs = flink_->jobs();
  RETURN_IF_ERROR(jobs);
  const auto job = std::ranges::find(*jobs, id, &FlinkJobStatus::id);
  if (job == jobs->end() || job->state == "FAILED") {  // Flink also lists a job that cannot start
    return submitted;
  }
  return id;
}

// Returns when the run has ended, and its last state is recorded.
Status FlinkAttempt::stop_run() {
  while (!run_.id.empty() && !run_.has_ended) {
    RETURN_IF_ERROR(connect_to_flink());
    run_.was_stopped = true;
    (void)flink_->stop(run_.id);  // it fails if the run has ended by itself
    std::this_thread::sleep_for(kStatusPollInterval);
    RETURN_IF_ERROR(poll());
  }
  return Status::success();
}

// An error ends the attempt, so that the job's status shows it. The cluster then tries again.
Status FlinkAttempt::stop_cancelled_job() {
  if (!is_run_current() && assignment_.attempt > 1) {
    RETURN_IF_ERROR(prevent_next_run());
  }
  RETURN_IF_ERROR(adopt_unrecorded_run());
  return stop_run();
}

// The gateway may still be planning a run for a worker that has died. An empty job takes the id of
// that run, so that Flink refuses it. If Flink refuses the empty job instead, the run exists.
Status FlinkAttempt::prevent_next_run() {
  RETURN_IF_ERROR(connect_to_flink());
  const auto id =
      flink_->submit({"CREATE TEMPORARY TABLE nothing (n INT) WITH ('connector' = 'blackhole')",
                      "INSERT INTO nothing VALUES (0)"},
                     {{"pipeline.name", "instead of " + name_of(next_key())},
                      {kJobIdSetting, flink_job_id(name_of(next_key()))}});
  if (id.ok()) {
    (void)flink_->cancel(*id);  // it may wait for a slot, or have finished
  }
  return is_transient(id.status()) ? id.status() : Status::success();
}

// Polls the run until it has ended or this process is told to stop. An outage of Flink's APIs is
// not an error, because the cluster would then give up on a job that may still be running.
Status FlinkAttempt::monitor_run() {
  for (; !is_stop_requested(); std::this_thread::sleep_for(kStatusPollInterval)) {
    if (const auto is_stopping = is_job_stopping(client_, assignment_);
        is_stopping.ok() && *is_stopping) {
      return stop_cancelled_job();
    }
    const Status polled = poll();
    report_stall();
    if (is_transient(polled)) {
      continue;
    }
    RETURN_IF_ERROR(polled);
    if (!run_.has_ended) {
      continue;
    }
    if (run_.was_stopped) {
      return Status(Code::kUnavailable,
                    "Flink has stopped or forgotten the job, which will be resumed");
    }
    if (has_lost_input_) {
      return Status(Code::kNotFound, error_);
    }
    if (job_status_.state != "FINISHED") {
      return Status(Code::kInvalidArgument,
                    str_format("the job is {} in Flink\n{}", job_status_.state, error_));
    }
    break;
  }
  return Status::success();
}

// Asks Flink about the run, and records any change.
Status FlinkAttempt::poll() {
  RETURN_IF_ERROR(connect_to_flink());
  const auto jobs = flink_->jobs();
  RETURN_IF_ERROR(jobs);
  const auto job = std::ranges::find(*jobs, run_.id, &FlinkJobStatus::id);
  if (job == jobs->end()) {
    return record_lost_run();
  }
  // A worker that has lost the job may still have submitted a run.
  for (const FlinkJobStatus& other : *jobs) {
    const auto key = key_of(other);
    if (key && other.id != run_.id && !other.has_ended() &&
        std::tie(key->submitted_at_ms, key->checkpoint) <=
            std::tie(run_.key.submitted_at_ms, run_.key.checkpoint) &&
        check_assignment(client_, assignment_).ok()) {
      RETURN_IF_ERROR(flink_->cancel(other.id));
    }
  }
  const auto progress = [this] {
    return std::tuple(checkpoint_.number, failures_, status_message());
  };
  const auto previous_progress = progress();
  const uint64_t previous_rows = metrics_.rows;
  job_status_ = *job;
  RETURN_IF_ERROR(read_progress());
  const bool has_checkpointed = checkpoint_.number != std::get<0>(previous_progress);
  // A run that keeps failing reads the same rows again and again.
  if (error_.empty() &&
      (metrics_.rows != previous_rows || (metrics_.lag == 0 && has_checkpointed))) {
    progress_at_ = std::chrono::steady_clock::now();
  }
  if (checkpoint_.number != 0) {
    has_new_checkpoint_ |= run_.state_path != checkpoint_.path;
    run_.state_path = checkpoint_.path;
    run_.has_checkpoint = true;
    run_.is_edited = false;
  }
  run_.has_ended = job_status_.has_ended();
  run_.was_stopped |= checkpoint_.is_final_savepoint;
  if (job_status_.state == "FINISHED" && !checkpoint_.is_final_savepoint) {
    // Flink deletes the state of a job that has read all its input.
    run_.state_path = run_.table_versions = "";
    run_.was_stopped = false;
  }
  if (!run_.has_ended && previous_progress == progress()) {
    return Status::success();
  }
  return commit_run_record();
}

Status FlinkAttempt::read_progress() {
  if (job_status_.has_ended()) {
    RETURN_IF_ERROR(flink_->wait_for_fresh_responses());
  }
  const auto checkpoint = flink_->last_checkpoint(run_.id);
  RETURN_IF_ERROR(checkpoint);
  checkpoint_ = *checkpoint;
  RETURN_IF_ERROR(read_failures());
  const auto now = std::chrono::steady_clock::now();
  if (job_status_.state == "FINISHED") {
    const auto metrics = flink_->metrics(run_.id);
    RETURN_IF_ERROR(metrics);
    metrics_ = {.rows = metrics->rows,
                .skipped_lines = std::max(metrics_.skipped_lines, metrics->skipped_lines),
                .late_rows = std::max(metrics_.late_rows, metrics->late_rows)};
  } else if (job_status_.state == "RUNNING" && now >= metrics_due_) {
    metrics_due_ = now + kFlinkMetricsInterval;
    if (const auto metrics = flink_->metrics(run_.id); metrics.ok()) {
      if (metrics->watermark_ms != metrics_.watermark_ms || metrics->rows == 0) {
        watermark_at_ = now;
      }
      metrics_ = *metrics;
    }
  }
  return Status::success();
}

Status FlinkAttempt::read_failures() {
  const auto error = flink_->last_error(run_.id);
  RETURN_IF_ERROR(error);
  // The cluster counts the failure that ends the attempt.
  if (error->at_ms != last_error_.at_ms && !job_status_.has_ended()) {
    const auto failures = flink_->consecutive_failures(run_.id, kFlinkRecoveryMillis);
    RETURN_IF_ERROR(failures);
    failures_ = *failures;
  }
  last_error_ = *error;
  if (checkpoint_.begun_at_ms > error->at_ms + kFlinkRecoveryMillis) {
    failures_ = 0;
  }
  has_lost_input_ = error->root_cause.contains("OffsetOutOfRangeException");
  const bool has_recovered =
      job_status_.state == "FINISHED" ||
      (job_status_.state != "FAILED" && checkpoint_.begun_at_ms > error->at_ms);
  error_ = has_recovered ? "" : error->root_cause;
  // A standalone Flink lets jobs wait for slots only in its first minutes. Later, they fail.
  if (error_.contains("NoResourceAvailableException")) {
    error_ = too_few_slots_error(run_.key.parallelism);
  }
  if (!has_lost_input_) {
    return Status::success();
  }
  error_ =
      "the broker has deleted messages that were not read yet, or their topic was created again: " +
      error->root_cause;
  return job_status_.has_ended() ? Status::success() : flink_->cancel(run_.id);
}

// A step that hangs may have received all input already. It then shows as a missing checkpoint.
std::string FlinkAttempt::stall_cause() const {
  const auto now = std::chrono::steady_clock::now();
  const auto interval = std::chrono::milliseconds(metrics_.lag > 0 ? 0 : assignment_.interval_ms);
  if (now > progress_at_ + kFlinkStallTimeout + interval) {
    if (job_status_.waits_for_slots) {
      return "task slots in Flink";
    }
    if (!error_.empty()) {
      return "Flink, which restarts the job";
    }
    return metrics_.lag > 0 ? "Flink, which does not read the unread rows"
                            : "Flink, which neither reads rows nor completes a checkpoint";
  }
  if (now < watermark_at_ + kFlinkStallTimeout) {
    return "";
  }
  if (!metrics_.slow_partition.empty()) {
    return truncated("the partition " + metrics_.slow_partition) +
           ", whose source needs the option 'idle'";
  }
  return metrics_.lacks_watermark ? "the first watermark in Flink" : "";
}

// A failed report is repeated, as in the engine.
void FlinkAttempt::report_stall() {
  const std::string stall = stall_cause();
  const verbs::ReportHealth report = {.worker = assignment_.worker.name,
                                      .pool = assignment_.worker.pool,
                                      .job = assignment_.job,
                                      .token = Token(assignment_.token),
                                      .stalled_on = stall};
  if (stall != reported_stall_ && send_request(client_, report).wait().ok()) {
    reported_stall_ = stall;
  }
}

// Flink has restarted without high availability, or the run has ended long ago. The recorded state
// is probably not its last one, and would repeat rows.
Status FlinkAttempt::record_lost_run() {
  std::string folder = flink_->checkpoint_folder(run_.id);
  if (run_.has_checkpoint) {
    folder = run_.state_path.substr(0, run_.state_path.rfind('/') + 1);
  }
  run_.last_known_path = std::exchange(run_.state_path, folder.empty() ? "<lost>" : folder);
  run_.has_ended = run_.was_stopped = true;
  job_status_ = {run_.id, "", "unknown"};
  return commit_run_record();
}

std::string FlinkAttempt::status_message() const {
  if (!error_.empty()) {
    return "the last error in Flink: " + error_;
  }
  if (job_status_.waits_for_slots) {
    return "Flink has " + too_few_slots_error(run_.key.parallelism);
  }
  if (metrics_.lacks_watermark && metrics_.rows > 0 && !job_status_.has_ended()) {
    return "event time has not started in Flink: it waits for a row from every partition, and for "
           "a partition in every subtask. Lower --parallel, or give the source the option 'idle'. "
           "Events that are ahead of the clock count only within the option 'ahead'";
  }
  return "";
}

Status FlinkAttempt::commit_run_record() {
  const std::string state = verb::encode_record(run_);
  const std::string url = flink_->web_ui_url(job_status_);
  const std::string error = status_message();
  const auto elapsed = Duration::millis(static_cast<int64_t>(checkpoint_.duration_ms));
  verbs::CommitCheckpoint commit = {
      .worker = assignment_.worker.name,
      .pool = assignment_.worker.pool,
      .job = assignment_.job,
      .token = Token(assignment_.token),
      .number = checkpoint_number_ + 1,
      .state = state,
      .bytes = checkpoint_.bytes,
      .rows = metrics_.rows,
      .event_time = metrics_.watermark_ms * 1'000,
      .load = {.lag = metrics_.lag,
               .checkpoint_time = elapsed,
               .late_rows = metrics_.late_rows,
               .skipped_lines = metrics_.skipped_lines},
      .url = std::string_view(url).substr(0, limits::kStreamLocationBytesMax),
      .rows_per_second = metrics_.rows_per_second,
      .last_error = std::string_view(error).substr(0, limits::kStreamErrorBytesMax),
      .failures = failures_,
      .is_status_only = !has_new_checkpoint_};
  RETURN_IF_ERROR(send_until_known(client_, commit));
  has_new_checkpoint_ = false;
  ++checkpoint_number_;
  return Status::success();
}

// Stops the run if the job has ended without the state kStopping: by force, or before its format
// level. If the job was rescaled, edited or moved, the next attempt takes the run over.
Status FlinkAttempt::handle_unassignment() {
  const auto job =
      send_request(client_, verbs::Info{assignment_.job, assignment_.worker.pool}).wait();
  if (!job.ok() && job.status().code() != Code::kNotFound) {
    return job.status();
  }
  bool has_next_attempt = false;
  if (job.ok()) {
    const bool is_same =
        static_cast<uint64_t>(job->job_status.submitted_at.millis()) == assignment_.submitted_at_ms;
    const bool is_edit = !is_same && job->progress.checkpoint != 0;
    has_next_attempt = is_active(job->job_status.state)
                           ? is_same || is_edit
                           : is_edit && job->job_status.state == verbs::JobState::kFailed;
  }
  const auto deadline = std::chrono::steady_clock::now() + kFlinkStopTimeout;
  while (!has_next_attempt && is_transient(stop_run()) &&
         std::chrono::steady_clock::now() < deadline) {
    std::this_thread::sleep_for(kStatusPollInterval);
  }
  return Status(Code::kLeaseLost, "the job is no longer assigned to this worker");
}

}  // namespace

Status supervise_flink_job(Client& client, const Assignment& assignment, bool& is_refused) {
  auto runner = flink::RunnerOptions::parse(assignment.runner);
  if (!runner.ok()) {
    // An edit with an invalid option has left the previous run alone. Its gateway is the same.
    if (const auto is_stopping = is_job_stopping(client, assignment);
        is_stopping.ok() && *is_stopping) {
      runner =
          flink::RunnerOptions::parse(assignment.runner.substr(0, assignment.runner.find(',')));
    }
  }
  RETURN_IF_ERROR(runner);
  FlinkAttempt attempt(client, assignment, *runner);
  const Status status = attempt.run();
  is_refused = attempt.is_refused();
  return status;
}

Status check_flink_job(const std::vector<SqlScript>& scripts, std::string_view checkpoint,
                       const std::string& drop_state) {
  // The checkpoint of the engine has another format. The cluster refuses to move it.
  FlinkRun run;
  if (!verb::read_value(checkpoint, run)) {
    run = {};
  }
  auto saved = saved_layout(run);
  RETURN_IF_ERROR(saved);
  return flink::translate(scripts, {.saved = std::move(*saved), .drop_state = drop_state}).status();
}

}  // namespace quorate::stream
