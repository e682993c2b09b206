// SPDX-License-Identifier: Apache-2.0
#include "service/stream/state.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/format.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "state/token_source.h"

namespace quorate::service::stream {
namespace {

// The backoff doubles with each consecutive failure.
constexpr Duration kInitialRestartBackoff = Duration::millis(250);
constexpr uint64_t kRestartDoublingsMax = 8;  // caps the backoff at 64 s
// A job whose worker is lost normally restarts at once. If that happens more than this many times
// without a checkpoint in between, the job restarts with a backoff, as if it had failed.
constexpr uint64_t kImmediateRestartsMax = 2;
// The retry interval for a job whose sink is full.
constexpr Duration kSinkFullRetryInterval = Duration::seconds(5);
// A job that still makes progress after this time has recovered, and its failures are forgotten.
constexpr Duration kBackoffResetInterval = Duration::seconds(60);

// Returns rows per second. For huge counts it divides first, to avoid an overflow.
uint64_t rows_per_second(uint64_t rows, Duration elapsed) {
  const auto micros = static_cast<uint64_t>(std::max<int64_t>(elapsed.micros(), 1));
  constexpr uint64_t kRowsMax = UINT64_MAX / 1'000'000;
  if (rows > kRowsMax) {
    return std::min(rows / micros, kRowsMax) * 1'000'000;
  }
  return rows * 1'000'000 / micros;
}

Status quota_error(std::string_view limit_name) {
  return Status(Code::kQuotaExceeded,
                "the group has reached its limit of " + std::string(limit_name));
}

Stamp event_stamp(uint64_t micros) {
  return Stamp::from_micros(static_cast<int64_t>(std::min<uint64_t>(micros, INT64_MAX)));
}

// Clamps invalid metrics instead of failing, so that they cannot cause a checkpoint to be rejected.
std::vector<JobReport::StepReport> clamp_step_metrics(std::vector<JobReport::StepReport> steps) {
  for (JobReport::StepReport& step : steps) {
    std::erase_if(step.inputs, [&steps](uint64_t input) { return input >= steps.size(); });
    for (uint64_t& busy : step.busy_percent) {
      busy = std::min<uint64_t>(busy, 100);
    }
    step.hot_share = std::min<uint64_t>(step.hot_share, 100);
  }
  return steps;
}

// Returns a runner without its options, which may change while the job keeps its state.
std::string_view engine_of(std::string_view runner) { return runner.substr(0, runner.find(',')); }

void end_attempt(JobRecord& job) {
  job.job_status.token = {};
  job.health.stalled_on = {};
}

void end_job(JobRecord& job, JobState state, Stamp now) {
  end_attempt(job);
  job.job_status.state = state;
  job.job_status.resume_at = {};
  job.job_status.ended_at = now;
  job.is_stopping = false;
}

JobStatus visible_status(const JobRecord& job) {
  JobStatus status = job.job_status;
  if (job.is_stopping) {
    status.state = JobState::kStopping;
  }
  return status;
}

Status still_stopping_error() {
  return Status(Code::kPreconditionFailed,
                "the job is still stopping in Flink; 'quorate stream cancel' waits for that");
}

// Returns true if the checkpoint shows that a job has recovered from its failures. Time alone does
// not show that, because an attempt may hang for long before it fails.
bool has_recovered(const JobRecord& job, const CommitCheckpoint& checkpoint,
                   const ApplyContext& context) {
  const bool has_progress = checkpoint.rows > job.progress.rows || checkpoint.load.lag == 0;
  return context.at - job.job_status.started_at > kBackoffResetInterval &&
         !checkpoint.is_status_only && (has_progress || context.level < kHealthLevel);
}

// Returns true if the job has completed a checkpoint since it was submitted.
bool has_own_checkpoint(const JobRecord& job) { return job.progress.checkpoint_at != Stamp(); }

// Adds the job to the counts of `stats`, or takes it out if `add` is false.
void count_job(const JobRecord& job, bool add, JobStats& stats) {
  const auto count_if = [add](bool matches, uint64_t& jobs) {
    if (matches) {
      jobs = add ? jobs + 1 : jobs - 1;
    }
  };
  const JobState state = job.job_status.state;
  count_if(state == JobState::kWaiting, stats.waiting);
  count_if(state == JobState::kRunning, stats.running);
  count_if(state == JobState::kRunning && is_slow(job.progress.load), stats.slow);
  count_if(state == JobState::kFailed, stats.failed);
}

}  // namespace

Status no_such_job() { return Status(Code::kNotFound, "there is no such job"); }

Answer State::apply(const Command& command, const ApplyContext& context) {
  return std::visit([&](const auto& fields) { return run(fields, context); }, command);
}

// ---- records ------------------------------------------------------------------------------------

template <class Record>
bool State::find(RecordKind kind, const PoolScopedName& scoped_name, Record& record) const {
  const auto found = table_.find(key_of(kind, scoped_name));
  if (found.has_value()) {
    record = decode_record<Record>(*found);
  }
  return found.has_value();
}

template <class V>
Status State::find_running(const V& command, JobRecord& job) const {
  const bool is_running = find(RecordKind::kJob, {command.pool, command.job}, job) &&
                          job.job_status.state == JobState::kRunning;
  const bool is_current_attempt =
      job.job_status.token == command.token && job.job_status.worker == command.worker;
  if (!is_running || (!is_current_attempt && !MUTANT(stream_takes_stale_tokens))) {
    return Status(Code::kLeaseLost, "the job was given to another worker since, or it has ended");
  }
  return Status::success();
}

bool State::is_in_flink(const PoolScopedName& job) const {
  JobSpec spec;
  return find(RecordKind::kSpec, job, spec) && !spec.runner.empty();
}

// A job may have a run in Flink once a worker has had it. So may a failed job, if a worker has
// refused its edit or could not monitor it.
bool State::may_run_in_flink(const PoolScopedName& scoped_name, const JobRecord& job) const {
  const JobStatus& status = job.job_status;
  if (job.progress.checkpoint == 0) {
    return is_active(status.state) && status.attempt > 0 && is_in_flink(scoped_name);
  }
  return (is_active(status.state) || status.state == JobState::kFailed) && is_in_flink(scoped_name);
}

// Adds the job to stats_, and to the in-memory index that matches its state (jobs_by_worker_,
// a queue or timers_). If `add` is false, removes it from both.
void State::update_indexes(std::string_view key, const JobRecord& job, bool add) {
  count_job(job, add, stats_);
  ParsedTableKey parsed_key;
  const bool is_valid_key = parse_key(key, parsed_key);
  ASSERT(is_valid_key);
  const PoolScopedName& scoped_name = parsed_key.scoped_name;
  const auto update_index = [add](auto& index_map, const std::string& group, auto item) {
    if (add) {
      index_map[group].insert(std::move(item));
      return;
    }
    const auto found = index_map.find(group);
    found->second.erase(item);
    if (found->second.empty()) {
      index_map.erase(found);
    }
  };
  if (job.job_status.state == JobState::kRunning) {
    update_index(jobs_by_worker_,
                 key_of(RecordKind::kWorker, {scoped_name.pool, job.job_status.worker}),
                 std::string(scoped_name.name));
  } else if (job.job_status.state == JobState::kWaiting && job.job_status.resume_at == Stamp()) {
    update_index(job.is_stopping ? stopping_by_pool_ : waiting_by_pool_,
                 std::string(scoped_name.pool),
                 std::pair(job.queue_position, std::string(scoped_name.name)));
    if (add && !job.is_stopping) {
      ++wake_count_;
      change_tags_.add({tag_of(scoped_name.pool)});
    }
  } else if (job.job_status.state == JobState::kWaiting && add) {
    timers_.add(job.job_status.resume_at, key);
  } else if (job.job_status.state == JobState::kWaiting) {
    timers_.remove(job.job_status.resume_at, key);
  }
}

void State::save(const PoolScopedName& scoped_name, const JobRecord& job) {
  const std::string key = key_of(RecordKind::kJob, scoped_name);
  const std::string bytes = encode_record(job);
  if (const auto before = table_.find(key)) {
    update_indexes(key, decode_record<JobRecord>(*before), false);
  } else {
    ++job_count_;
  }
  table_.put(key, bytes);
  // Parsed from the copy, because put() may have invalidated the views in `job`.
  update_indexes(key, decode_record<JobRecord>(bytes), true);
}

void State::save(const PoolScopedName& scoped_name, const WorkerRecord& worker) {
  const std::string key = key_of(RecordKind::kWorker, scoped_name);
  if (const auto before = table_.find(key)) {
    unindex_worker(key, decode_record<WorkerRecord>(*before));
  }
  table_.put(key, encode_record(worker));
  index_worker(key, worker);
}

void State::index_worker(std::string_view key, const WorkerRecord& worker) {
  ++worker_count_;
  stats_.slots += worker.slots;
  timers_.add(worker.lease_end, key);
}

void State::unindex_worker(std::string_view key, const WorkerRecord& worker) {
  --worker_count_;
  stats_.slots -= worker.slots;
  timers_.remove(worker.lease_end, key);
}

template <class Change>
void State::update_counters(const Change& change) {
  const auto before = table_.find(totals_key());
  EventCounters totals =
      before.has_value() ? decode_record<EventCounters>(*before) : EventCounters();
  change(totals);
  table_.put(totals_key(), encode_record(totals));
}

// ---- jobs ---------------------------------------------------------------------------------------

Answer State::run(const Submit& command, const ApplyContext& context) {
  const PoolScopedName scoped_name{command.pool, command.job};
  JobSpec spec{.interval = command.interval,
               .failures_max = command.failures_max,
               .parallelism = command.parallelism,
               .runner = command.runner,
               .script = command.script,
               .from_job = command.from_job,
               .savepoint = command.savepoint,
               .drop_state = command.drop_state};
  const bool is_on_hold = !command.hold_reason.empty();
  JobRecord existing_job;
  JobSpec existing_spec;
  const bool exists = find(RecordKind::kJob, scoped_name, existing_job);
  const bool is_edit =
      context.level >= kEditLevel && command.from_job == command.job && !is_on_hold;
  if (existing_job.is_stopping && !is_on_hold) {
    return still_stopping_error();
  }
  if (exists && (is_on_hold || is_active(existing_job.job_status.state))) {
    (void)find(RecordKind::kSpec, scoped_name, existing_spec);
    existing_spec.previous_script = {};
    if (existing_spec == spec) {
      return SubmitResult{false};  // a retry; the response to the first Submit may have been lost
    }
    if (!is_edit || command.savepoint != 0) {
      return Status(Code::kAlreadyExists,
                    is_on_hold ? "a job with this name exists"
                               : "a job with this name exists and has not ended; cancel it first");
    }
  }
  if (command.keeps_checkpoint) {
    RETURN_IF_ERROR(check_checkpoint_preserved(command));
  }
  if (!exists && job_count_ >= limits::kStreamJobsMax) {
    return quota_error("jobs");
  }
  if (!command.from_job.empty() &&
      find(RecordKind::kSpec, {command.pool, command.from_job}, existing_spec) &&
      (engine_of(existing_spec.runner) != engine_of(command.runner) ||
       (!command.runner.empty() && command.from_job != command.job))) {
    return Status(Code::kPreconditionFailed,
                  "the state of a job cannot move into or out of Flink, or to another job or "
                  "gateway there; submit it without 'from'");
  }
  if (is_edit) {
    const bool is_proven =
        has_own_checkpoint(existing_job) || existing_spec.previous_script.empty();
    const auto previous = is_proven ? existing_spec.script : existing_spec.previous_script;
    spec.previous_script = previous == spec.script ? std::string_view() : previous;
  }
  RETURN_IF_ERROR(check_capacity(spec.script.size() + spec.previous_script.size(),
                                 {key_of(RecordKind::kSpec, scoped_name)}));
  const std::string spec_bytes = encode_record(spec);  // before the table changes
  JobRecord job;
  RETURN_IF_ERROR(set_initial_state(command, scoped_name, job));
  table_.erase(key_of(RecordKind::kReport, scoped_name));
  job.job_status.submitted_at = context.at;
  if (is_on_hold) {
    end_job(job, JobState::kCancelled, context.at);
    job.job_status.error = command.hold_reason;
  }
  job.queue_position = context.index.value();
  if (existing_job.job_status.state == JobState::kRunning) {
    requeue_at_front(command.pool, job, context);
  }
  table_.put(key_of(RecordKind::kSpec, scoped_name), spec_bytes);
  save(scoped_name, job);
  return SubmitResult{true};
}

// Protects the checkpoint of a job that the submission replaces. Fails if that checkpoint would be
// lost. It is not lost if the new job continues from it, or if a savepoint holds a copy.
Status State::check_checkpoint_preserved(const Submit& command) const {
  const PoolScopedName scoped_name{command.pool, command.job};
  if (command.from_job == command.job && command.savepoint == 0) {
    return Status::success();
  }
  const auto checkpoint = table_.find(key_of(RecordKind::kCheckpoint, scoped_name));
  if (!checkpoint.has_value()) {
    return Status::success();
  }
  const std::string prefix = savepoint_prefix(scoped_name);
  for (Table::Cursor cursor = table_.at_or_after(prefix);
       cursor.valid() && cursor.key().starts_with(prefix); cursor.next()) {
    if (cursor.record() == *checkpoint) {
      return Status::success();
    }
  }
  const std::string job(command.job);
  return Status(
      Code::kPreconditionFailed,
      str_format("this submission would discard the checkpoint of the job {}. To continue from the "
                 "checkpoint, submit with --from {} and no savepoint. Otherwise choose another "
                 "name, or first make a savepoint of the job or remove it",
                 job, job));
}

Status State::check_capacity(uint64_t bytes, std::initializer_list<std::string> replaced) const {
  uint64_t used_bytes = table_.bytes();
  for (const std::string& key : replaced) {
    const auto old = table_.find(key);
    if (old.has_value()) {
      used_bytes -= old->size();
    }
  }
  if (used_bytes + bytes > bytes_max_) {
    return quota_error("bytes of state");
  }
  return Status::success();
}

// Sets the state with which a new job begins: none, or that of another job.
Status State::set_initial_state(const Submit& command, const PoolScopedName& job,
                                JobRecord& record) {
  const std::string key = key_of(RecordKind::kCheckpoint, job);
  if (command.from_job.empty()) {
    table_.erase(key);
    return Status::success();
  }
  const PoolScopedName from{command.pool, command.from_job};
  const auto found = table_.find(command.savepoint == 0 ? key_of(RecordKind::kCheckpoint, from)
                                                        : savepoint_key(from, command.savepoint));
  if (!found.has_value()) {
    const std::string name(command.from_job);
    return Status(
        Code::kNotFound,
        command.savepoint != 0
            ? str_format("the job {} has no such savepoint; its status lists them", name)
            : str_format(
                  "the job {} does not exist in this pool, or has not completed a checkpoint. "
                  "Without one, there is no state to keep: submit without 'from'",
                  name));
  }
  const std::string record_copy(*found);
  Checkpoint checkpoint = decode_record<Checkpoint>(record_copy);
  if (command.savepoint == 0 && command.from_job != command.job && !checkpoint.location.empty()) {
    // The new job cannot start from another job's checkpoint file, because the other job deletes
    // that file after its next checkpoint. The file of a savepoint is not deleted in this way.
    return Status(Code::kPreconditionFailed,
                  "the state of 'from' is in a file; make a savepoint of that job and pass it as "
                  "'savepoint'");
  }
  // The state file is not copied. Record which job wrote it, so that check_files_unreferenced()
  // keeps that job from deleting the file while the new job needs it.
  if (!checkpoint.location.empty()) {
    const std::string_view owner = checkpoint.owner.empty() ? command.from_job : checkpoint.owner;
    checkpoint.owner = owner == command.job ? std::string_view() : owner;
  }
  const std::string state = encode_record(checkpoint);
  RETURN_IF_ERROR(check_capacity(command.script.size() + state.size(), {key}));
  record.progress.checkpoint = checkpoint.number;
  record.progress.state_bytes = checkpoint.state.size();
  table_.put(key, state);
  return Status::success();
}

Answer State::run(const Cancel& command, const ApplyContext& context) {
  const PoolScopedName scoped_name{command.pool, command.job};
  JobRecord job;
  if (!find(RecordKind::kJob, scoped_name, job)) {
    return no_such_job();
  }
  if (context.level >= kStoppingLevel && !command.is_forced && may_run_in_flink(scoped_name, job)) {
    // The current attempt continues if it can, because it may be starting a run right now.
    WorkerRecord worker;
    if (job.job_status.state != JobState::kRunning ||
        !find(RecordKind::kWorker, {command.pool, job.job_status.worker}, worker) ||
        !worker.can_stop) {
      requeue(job, context, {});
    }
    job.job_status.ended_at = {};
    job.is_stopping = true;
    save(scoped_name, job);
    return JobEndResult{JobState::kStopping};
  }
  if (is_active(job.job_status.state)) {
    end_job(job, JobState::kCancelled, context.at);
    save(scoped_name, job);
    return JobEndResult{JobState::kCancelled};
  }
  return JobEndResult{job.job_status.state};
}

Answer State::run(const Rescale& command, const ApplyContext& context) {
  const PoolScopedName scoped_name{command.pool, command.job};
  JobRecord job;
  if (!find(RecordKind::kJob, scoped_name, job)) {
    return no_such_job();
  }
  if (job.is_stopping) {
    return still_stopping_error();
  }
  if (!is_active(job.job_status.state)) {
    return Status(Code::kPreconditionFailed, "the job has ended; submit it again");
  }
  JobSpec spec;
  (void)find(RecordKind::kSpec, scoped_name, spec);
  if (spec.parallelism == command.parallelism) {
    return RescaleResult{command.parallelism};  // nothing to change; a retry also ends here
  }
  spec.parallelism = command.parallelism;
  table_.put(key_of(RecordKind::kSpec, scoped_name), encode_record(spec));
  (void)find(RecordKind::kJob, scoped_name,
             job);  // read again: put() invalidated the views in `job`
  // Requeue a running job, which invalidates its fencing token. The worker stops the job after its
  // next heartbeat, and the next attempt uses the new number of threads.
  if (job.job_status.state == JobState::kRunning) {
    requeue_at_front(command.pool, job, context);
    save(scoped_name, job);
  }
  return RescaleResult{command.parallelism};
}

Answer State::run(const Remove& command, const ApplyContext&) {
  const PoolScopedName scoped_name{command.pool, command.job};
  JobRecord job;
  if (!find(RecordKind::kJob, scoped_name, job)) {
    return no_such_job();
  }
  if (job.is_stopping) {
    return still_stopping_error();
  }
  if (is_active(job.job_status.state)) {
    return Status(Code::kPreconditionFailed, "the job has not ended; cancel it first");
  }
  RETURN_IF_ERROR(check_files_unreferenced(scoped_name, referenced_state_files(scoped_name)));
  count_job(job, false, stats_);
  const std::string prefix = savepoint_prefix(scoped_name);
  for (Table::Cursor cursor = table_.at_or_after(prefix);
       cursor.valid() && cursor.key().starts_with(prefix); cursor = table_.at_or_after(prefix)) {
    table_.erase(std::string(cursor.key()));
  }
  for (const RecordKind kind :
       {RecordKind::kJob, RecordKind::kSpec, RecordKind::kCheckpoint, RecordKind::kReport}) {
    table_.erase(key_of(kind, scoped_name));
  }
  --job_count_;
  return RemoveResult{};
}

Answer State::run(const Savepoint& command, const ApplyContext& context) {
  const PoolScopedName scoped_name{command.pool, command.job};
  JobRecord job;
  if (!find(RecordKind::kJob, scoped_name, job)) {
    return no_such_job();
  }
  if (command.savepoint_to_drop != 0) {
    const std::string key = savepoint_key(scoped_name, command.savepoint_to_drop);
    const auto savepoint = table_.find(key);
    if (!savepoint.has_value()) {
      return Status(Code::kNotFound, "there is no such savepoint");
    }
    if (const std::string_view path = decode_record<Checkpoint>(*savepoint).location;
        !path.empty()) {
      RETURN_IF_ERROR(check_files_unreferenced(scoped_name, {path}));
    }
    table_.erase(key);
    return SavepointResult{command.savepoint_to_drop};
  }
  if (is_in_flink(scoped_name)) {
    return Status(Code::kPreconditionFailed,
                  "a job in Flink takes a savepoint when you cancel it, and resumes from there");
  }
  const auto checkpoint = table_.find(key_of(RecordKind::kCheckpoint, scoped_name));
  if (!checkpoint.has_value()) {
    return Status(Code::kPreconditionFailed, "the job has no complete checkpoint yet");
  }
  size_t count = 0;
  const std::string prefix = savepoint_prefix(scoped_name);
  for (Table::Cursor cursor = table_.at_or_after(prefix);
       cursor.valid() && cursor.key().starts_with(prefix); cursor.next()) {
    ++count;
  }
  if (count >= limits::kStreamSavepointsMax) {
    return Status(Code::kQuotaExceeded, "the job has reached its limit of savepoints; drop one");
  }
  RETURN_IF_ERROR(check_capacity(checkpoint->size()));
  const auto number = state::TokenSource(context).entry_token<uint64_t>();
  table_.put(savepoint_key(scoped_name, number), std::string(*checkpoint));
  return SavepointResult{number};
}

// ---- workers ------------------------------------------------------------------------------------

Answer State::run(const LeaseJobs& command, const ApplyContext& context) {
  const PoolScopedName worker{command.pool, command.worker};
  WorkerRecord record{.joined_at = context.at};
  if (!find(RecordKind::kWorker, worker, record) && worker_count_ >= limits::kStreamWorkersMax) {
    return quota_error("workers");
  }
  record.slots = command.slots;
  record.lease = command.lease;
  record.lease_end = context.at + command.lease;
  record.can_stop = command.can_stop;
  save(worker, record);
  const std::string name = next_job(command);
  if (name.empty()) {
    return LeasedJobs{};
  }
  const PoolScopedName scoped_name{command.pool, name};
  JobRecord job;
  (void)find(RecordKind::kJob, scoped_name, job);
  ++job.job_status.attempt;
  job.job_status.state = JobState::kRunning;
  job.job_status.token = state::TokenSource(context).entry_token<Token>();
  job.job_status.worker = command.worker;
  job.job_status.started_at = context.at;
  save(scoped_name, job);
  // From here on the table does not change, so the views below stay valid.
  Assignment assignment{.token = job.job_status.token,
                        .attempt = job.job_status.attempt,
                        .submitted_at = job.job_status.submitted_at};
  // The name in the result must point into the table, because `name` is a local copy.
  ParsedTableKey parsed_key;
  (void)parse_key(table_.at_or_after(key_of(RecordKind::kSpec, scoped_name)).key(), parsed_key);
  assignment.job = parsed_key.scoped_name.name;
  JobSpec spec;
  (void)find(RecordKind::kSpec, scoped_name, spec);
  assignment.script = spec.script;
  assignment.interval = spec.interval;
  assignment.parallelism = spec.parallelism;
  assignment.runner = spec.runner;
  // In Flink, the first checkpoints of an edit only record the end of the previous run.
  if (!has_own_checkpoint(job) || (!spec.runner.empty() && context.level >= kStoppingLevel)) {
    assignment.drop_state = spec.drop_state;
  }
  if (!MUTANT(stream_forgets_checkpoints)) {
    (void)find(RecordKind::kCheckpoint, scoped_name, assignment.checkpoint);
  }
  return LeasedJobs{{assignment}};
}

// A worker stops one job beyond its slots, or `cancel` would wait for ever in a full pool.
std::string State::next_job(const LeaseJobs& command) const {
  const auto assigned =
      jobs_by_worker_.find(key_of(RecordKind::kWorker, {command.pool, command.worker}));
  const size_t used_slots = assigned == jobs_by_worker_.end() ? 0 : assigned->second.size();
  if (const auto stopping = stopping_by_pool_.find(command.pool);
      stopping != stopping_by_pool_.end() && command.can_stop && used_slots <= command.slots) {
    return stopping->second.begin()->second;
  }
  if (const auto waiting = waiting_by_pool_.find(command.pool);
      waiting != waiting_by_pool_.end() && used_slots < command.slots) {
    return waiting->second.begin()->second;
  }
  return "";
}

Answer State::run(const CommitCheckpoint& command, const ApplyContext& context) {
  const PoolScopedName scoped_name{command.pool, command.job};
  JobRecord job;
  const Status running_check = find_running(command, job);
  const bool is_final_savepoint = job.job_status.state == JobState::kCancelled &&
                                  job.job_status.worker == command.worker &&
                                  is_in_flink(scoped_name);
  if (!is_final_savepoint) {
    RETURN_IF_ERROR(running_check);
  }
  Progress& progress = job.progress;
  if (command.number == progress.checkpoint) {
    return CommitResult{referenced_state_files(scoped_name)};  // a retry after a lost response
  }
  if (command.number != progress.checkpoint + 1 && !MUTANT(stream_skips_checkpoints)) {
    return Status(Code::kPreconditionFailed,
                  str_format("the next checkpoint has the number {}", progress.checkpoint + 1));
  }
  std::string report_key;
  if (!command.steps.empty()) {
    report_key = key_of(RecordKind::kReport, scoped_name);
  }
  RETURN_IF_ERROR(check_capacity(command.state.size() + command.report_bytes(),
                                 {key_of(RecordKind::kCheckpoint, scoped_name),
                                  key_of(RecordKind::kJob, scoped_name), report_key}));
  const Stamp since = std::max(progress.checkpoint_at, job.job_status.started_at);
  progress.rows_per_second =
      rows_per_second(command.rows - std::min(command.rows, progress.rows), context.at - since);
  progress.load = command.load;
  job.interruptions = 0;
  // A full sink sets an error without counting a failure. That error is cleared at once, because
  // this checkpoint shows that the sink has room again.
  if (job.job_status.failures == 0 || has_recovered(job, command, context)) {
    job.job_status.failures = 0;
    job.job_status.error = {};
  }
  if (!command.url.empty()) {  // Flink measures the job and restarts it by itself
    progress.rows_per_second = command.rows_per_second;
    job.job_status.error = command.last_error;
    job.job_status.failures = std::max(job.job_status.failures, command.failures);
  }
  progress.checkpoint = command.number;
  if (!command.is_status_only || !has_own_checkpoint(job)) {
    progress.checkpoint_at = context.at;
  }
  progress.state_bytes = std::max<uint64_t>(command.bytes, command.state.size());
  progress.rows = command.rows;
  progress.event_time = event_stamp(command.event_time);
  save(scoped_name, job);
  // A worker that completes a checkpoint is alive, so this renews its lease.
  if (WorkerRecord worker; find(RecordKind::kWorker, {command.pool, command.worker}, worker)) {
    worker.lease_end = context.at + worker.lease;
    save({command.pool, command.worker}, worker);
  }
  table_.put(key_of(RecordKind::kCheckpoint, scoped_name),
             encode_record(Checkpoint{command.number, command.location, command.state}));
  save_report(scoped_name, command, context.at);
  update_counters([](EventCounters& totals) { ++totals.checkpoints; });
  return CommitResult{referenced_state_files(scoped_name)};
}

void State::save_report(const PoolScopedName& job, const CommitCheckpoint& command, Stamp now) {
  JobReport report;
  (void)find(RecordKind::kReport, job, report);
  report.url = command.url;
  auto& checkpoints = report.checkpoints;
  // The command carries the duration of the previous checkpoint, because a worker knows a
  // checkpoint's duration only after that checkpoint is complete.
  if (!checkpoints.empty()) {
    checkpoints.back().duration = command.load.checkpoint_time;
  }
  if (!command.is_status_only) {
    checkpoints.push_back({.number = command.number,
                           .completed_at = now,
                           .bytes = std::max<uint64_t>(command.bytes, command.state.size()),
                           .is_full = !command.is_incremental});
  }
  if (checkpoints.size() > limits::kStreamCheckpointsListedMax) {
    checkpoints.erase(checkpoints.begin());
  }
  if (!command.steps.empty()) {
    report.steps = clamp_step_metrics(command.steps);
    report.partitions.clear();
    for (const CommitCheckpoint::PartitionLag& partition : command.partitions) {
      report.partitions.push_back(
          {partition.name, event_stamp(partition.event_time), partition.lag});
    }
  }
  table_.put(key_of(RecordKind::kReport, job), encode_record(report));
}

Answer State::run(const ReportHealth& command, const ApplyContext&) {
  JobRecord job;
  RETURN_IF_ERROR(find_running(command, job));
  job.health = {command.stalled_on, command.latency_p50, command.latency_p95, command.latency_p99};
  save({command.pool, command.job}, job);
  return JobEndResult{JobState::kRunning};
}

void State::requeue(JobRecord& job, const ApplyContext& context, Duration backoff) {
  job.job_status.state = JobState::kWaiting;
  end_attempt(job);
  job.job_status.worker = {};
  job.job_status.resume_at = backoff == Duration() ? Stamp() : context.at + backoff;
  job.queue_position = context.index.value();
}

Duration State::backoff_after(uint64_t failures) {
  return kInitialRestartBackoff * (int64_t{1} << std::min(failures - 1, kRestartDoublingsMax));
}

// Puts the job at the front of the pool's queue, so that it gets the next free worker slot. This is
// for jobs that must restart although they have not failed.
void State::requeue_at_front(std::string_view pool, JobRecord& job,
                             const ApplyContext& context) const {
  requeue(job, context, {});
  if (const auto waiting = waiting_by_pool_.find(pool); waiting != waiting_by_pool_.end()) {
    job.queue_position = std::max<uint64_t>(waiting->second.begin()->first, 1) - 1;
  }
}

// Requeues a job whose worker was lost or has handed the job back. Normally the job restarts at
// once. After repeated interruptions without a checkpoint in between, the job restarts with a
// backoff, because it may be crashing its workers and so interrupting other jobs.
void State::requeue_interrupted(std::string_view pool, JobRecord& job,
                                const ApplyContext& context) const {
  ++job.interruptions;
  if (job.interruptions <= kImmediateRestartsMax) {
    requeue_at_front(pool, job, context);
  } else {
    requeue(job, context, backoff_after(job.interruptions - kImmediateRestartsMax));
  }
}

Answer State::run(const EndAttempt& command, const ApplyContext& context) {
  const PoolScopedName scoped_name{command.pool, command.job};
  JobRecord job;
  RETURN_IF_ERROR(find_running(command, job));
  JobStatus& job_status = job.job_status;
  if (command.outcome == AttemptOutcome::kReturned) {
    requeue_interrupted(command.pool, job, context);
    save(scoped_name, job);
    return JobEndResult{JobState::kWaiting};
  }
  if (command.outcome == AttemptOutcome::kSinkFull) {
    job_status.error = command.error;
    requeue(job, context, kSinkFullRetryInterval);
    save(scoped_name, job);
    return JobEndResult{JobState::kWaiting};
  }
  if (command.outcome == AttemptOutcome::kFinished) {
    job_status.state = job.is_stopping ? JobState::kCancelled : JobState::kFinished;
  } else {
    JobSpec spec;
    (void)find(RecordKind::kSpec, scoped_name, spec);
    if (context.level < kHealthLevel &&
        context.at - job_status.started_at > kBackoffResetInterval) {
      job_status.failures = 1;
    } else {
      ++job_status.failures;
    }
    job_status.error = command.error;
    const bool is_permanent =
        (command.outcome == AttemptOutcome::kFatal && !MUTANT(stream_retries_fatal_errors)) ||
        job_status.failures > spec.failures_max;
    job_status.state = is_permanent && !job.is_stopping ? JobState::kFailed : JobState::kWaiting;
  }
  const bool failed = command.outcome != AttemptOutcome::kFinished;
  if (job_status.state == JobState::kWaiting) {
    requeue(job, context, backoff_after(job_status.failures));
  } else {
    end_job(job, job_status.state, context.at);
  }
  const JobState state = job_status.state;
  save(scoped_name, job);
  if (JobSpec spec; command.is_refused && state == JobState::kFailed && !has_own_checkpoint(job) &&
                    find(RecordKind::kSpec, scoped_name, spec) && !spec.previous_script.empty()) {
    spec.script = std::exchange(spec.previous_script, {});
    table_.put(key_of(RecordKind::kSpec, scoped_name), encode_record(spec));
  }
  if (failed) {
    update_counters([](EventCounters& totals) { ++totals.failures; });
  }
  return JobEndResult{state};
}

Answer State::run(const Leave& command, const ApplyContext& context) {
  const PoolScopedName scoped_name{command.pool, command.worker};
  WorkerRecord worker;
  if (!find(RecordKind::kWorker, scoped_name, worker)) {
    return Status(Code::kNotFound, "there is no such worker");
  }
  return LeaveResult{remove_worker(scoped_name, context, false)};
}

// Unregisters the worker and requeues its jobs. Returns the number of jobs.
uint64_t State::remove_worker(const PoolScopedName& scoped_name, const ApplyContext& context,
                              bool is_lost) {
  const std::string pool(scoped_name.pool);
  const std::string key = key_of(RecordKind::kWorker, scoped_name);
  const auto assigned = jobs_by_worker_.find(key);
  const std::set<std::string> jobs =
      assigned == jobs_by_worker_.end() ? std::set<std::string>() : assigned->second;
  unindex_worker(key, decode_record<WorkerRecord>(*table_.find(key)));
  table_.erase(key);
  // Each job is put at the front of the queue, so the reverse order leaves them sorted by name.
  for (auto name = jobs.rbegin(); name != jobs.rend(); ++name) {
    const PoolScopedName job_name{pool, *name};
    JobRecord job;
    (void)find(RecordKind::kJob, job_name, job);
    if (is_lost) {
      requeue_interrupted(pool, job, context);
    } else {
      requeue_at_front(pool, job, context);
    }
    if (MUTANT(stream_loses_jobs)) {
      job.job_status.resume_at = context.at + Duration::seconds(3'600);
    }
    save(job_name, job);
  }
  return jobs.size();
}

// ---- timers -------------------------------------------------------------------------------------

Answer State::run(const RunDue& command, const ApplyContext& context) {
  const Stamp through = std::min(command.through, context.at);
  const RenewedLeases renewed(command.live_workers);
  RunDueResult result;
  while (result.count < limits::kExpireItemsMax && timers_.next() <= through) {
    const std::string key(timers_.first_item());
    ParsedTableKey parsed_key;
    (void)parse_key(key, parsed_key);
    ++result.count;
    if (parsed_key.kind == RecordKind::kJob) {
      JobRecord job;
      (void)find(RecordKind::kJob, parsed_key.scoped_name, job);
      job.job_status.resume_at = {};
      job.queue_position = context.index.value();
      save(parsed_key.scoped_name, job);
      continue;
    }
    WorkerRecord worker;
    (void)find(RecordKind::kWorker, parsed_key.scoped_name, worker);
    // Heartbeats are not logged, so the command lists the workers that the leader has heard from.
    const std::optional<Stamp> lease_end = renewed.expiry_of(key, worker.lease, context.at);
    if (lease_end.has_value() && !MUTANT(stream_ignores_heartbeats)) {
      worker.lease_end = *lease_end;
      save(parsed_key.scoped_name, worker);
      continue;
    }
    (void)remove_worker(parsed_key.scoped_name, context, true);
    update_counters([](EventCounters& totals) { ++totals.workers_lost; });
  }
  return result;
}

std::string State::due_command(Stamp now) const {
  std::string command;
  (void)write_verb<Command>(RunDue{.through = now}, command);
  return command;
}

ExpiryDecision State::expiry_decision(Stamp now, const HeartbeatView& heartbeats) const {
  const auto lease_of = [this](std::string_view item) {
    return static_cast<RecordKind>(item.front()) == RecordKind::kWorker
               ? std::optional(decode_record<WorkerRecord>(*table_.find(item)).lease)
               : std::nullopt;
  };
  return decide_expiry<Command>(timers_, RunDue{.through = now}, kService, heartbeats, lease_of);
}

// Returns the state files that the job's checkpoint and savepoints refer to.
std::vector<std::string_view> State::referenced_state_files(const PoolScopedName& job) const {
  std::vector<std::string_view> paths;
  const auto add = [&paths](std::string_view record) {
    if (const auto path = decode_record<Checkpoint>(record).location; !path.empty()) {
      paths.push_back(path);
    }
  };
  if (const auto checkpoint = table_.find(key_of(RecordKind::kCheckpoint, job))) {
    add(*checkpoint);
  }
  const std::string prefix = savepoint_prefix(job);
  for (Table::Cursor cursor = table_.at_or_after(prefix);
       cursor.valid() && cursor.key().starts_with(prefix); cursor.next()) {
    add(cursor.record());
  }
  return paths;
}

// Fails if another job still needs one of these state files of `owner`. If job B was started
// from the state of job A, B refers to A's state file. B needs that file until it completes a
// checkpoint of its own. A savepoint of B that was taken before that checkpoint needs the file too.
Status State::check_files_unreferenced(const PoolScopedName& owner,
                                       const std::vector<std::string_view>& paths) const {
  for (const RecordKind kind : {RecordKind::kCheckpoint, RecordKind::kSavepoint}) {
    const std::string prefix = key_of(kind, {owner.pool, {}});
    for (Table::Cursor cursor = table_.at_or_after(prefix);
         !paths.empty() && cursor.valid() && cursor.key().starts_with(prefix); cursor.next()) {
      const Checkpoint other = decode_record<Checkpoint>(cursor.record());
      if (other.owner != owner.name || std::ranges::count(paths, other.location) == 0) {
        continue;
      }
      ParsedTableKey parsed_key;
      (void)parse_key(cursor.key(), parsed_key);
      const std::string name(parsed_key.scoped_name.name);
      return Status(
          Code::kPreconditionFailed,
          kind == RecordKind::kSavepoint
              ? str_format("savepoint {} of the job {} needs this state; drop that first",
                           parsed_key.number, name)
              : str_format(
                    "the job {} begins with this state, and has no checkpoint of its own yet",
                    name));
    }
  }
  return Status::success();
}

// ---- queries ------------------------------------------------------------------------------------

Answer State::query(const Query& query, Stamp) const {
  return std::visit([this](const auto& fields) { return answer(fields); }, query);
}

uint64_t State::ready_count(std::string_view pool) const {
  const auto found = waiting_by_pool_.find(pool);
  if (found == waiting_by_pool_.end()) {
    return 0;
  }
  return found->second.size();
}

Answer State::answer(const Info& query) const {
  const PoolScopedName scoped_name{query.pool, query.job};
  const auto record = table_.find(key_of(RecordKind::kJob, scoped_name));
  if (!record.has_value()) {
    return no_such_job();
  }
  const JobRecord job = decode_record<JobRecord>(*record);
  const JobSpec spec = decode_record<JobSpec>(*table_.find(key_of(RecordKind::kSpec, scoped_name)));
  JobDetails details{.name = query.job,
                     .pool = query.pool,
                     .job_status = visible_status(job),
                     .progress = job.progress,
                     .interval = spec.interval,
                     .parallelism = spec.parallelism,
                     .runner = spec.runner,
                     .script = spec.script,
                     .failures_max = spec.failures_max,
                     .health = job.health};
  if (const auto report = table_.find(key_of(RecordKind::kReport, scoped_name))) {
    details.report = decode_record<JobReport>(*report);
  }
  const std::string prefix = savepoint_prefix(scoped_name);
  for (Table::Cursor cursor = table_.at_or_after(prefix);
       cursor.valid() && cursor.key().starts_with(prefix); cursor.next()) {
    ParsedTableKey parsed_key;
    (void)parse_key(cursor.key(), parsed_key);
    details.savepoints.push_back(parsed_key.number);
  }
  return details;
}

Answer State::answer(const GetState& query) const {
  const PoolScopedName scoped_name{query.pool, query.job};
  if (!table_.find(key_of(RecordKind::kJob, scoped_name)).has_value()) {
    return no_such_job();
  }
  const auto found =
      table_.find(query.savepoint == 0 ? key_of(RecordKind::kCheckpoint, scoped_name)
                                       : savepoint_key(scoped_name, query.savepoint));
  if (!found.has_value()) {
    return Status(Code::kNotFound, "the job has no such state");
  }
  return decode_record<Checkpoint>(*found);
}

Answer State::answer(const List& query) const {
  constexpr size_t kShortErrorBytes = 100;
  JobPage page;
  size_t details_bytes = 0;
  const std::string prefix(1, static_cast<char>(RecordKind::kJob));
  for (Table::Cursor cursor = table_.at_or_after(prefix);
       cursor.valid() && cursor.key().starts_with(prefix); cursor.next()) {
    ParsedTableKey parsed_key;
    (void)parse_key(cursor.key(), parsed_key);
    if (parsed_key.scoped_name.name.starts_with(query.prefix)) {
      JobRecord job = decode_record<JobRecord>(cursor.record());
      details_bytes += job.progress.load.name_bytes() + job.job_status.error.size();
      if (details_bytes > limits::kStreamListDetailsBytesMax) {
        job.progress.load.slowest_source = {};
        job.progress.load.sources.clear();
        job.job_status.error = job.job_status.error.substr(0, kShortErrorBytes);
      }
      page.jobs.push_back({parsed_key.scoped_name.name, parsed_key.scoped_name.pool,
                           visible_status(job), job.progress, job.health});
    }
  }
  return page;
}

Answer State::answer(const ListWorkers& query) const {
  WorkerPage page;
  const std::string prefix(1, static_cast<char>(RecordKind::kWorker));
  for (Table::Cursor cursor = table_.at_or_after(prefix);
       cursor.valid() && cursor.key().starts_with(prefix); cursor.next()) {
    ParsedTableKey parsed_key;
    (void)parse_key(cursor.key(), parsed_key);
    if (parsed_key.scoped_name.pool.starts_with(query.pool)) {
      const WorkerRecord worker = decode_record<WorkerRecord>(cursor.record());
      const auto assigned = jobs_by_worker_.find(cursor.key());
      page.workers.push_back(
          {.name = parsed_key.scoped_name.name,
           .pool = parsed_key.scoped_name.pool,
           .slots = worker.slots,
           .jobs = assigned == jobs_by_worker_.end() ? 0 : assigned->second.size(),
           .joined_at = worker.joined_at});
    }
  }
  return page;
}

Answer State::answer(const Heartbeat& query) const {
  const std::string key = key_of(RecordKind::kWorker, {query.pool, query.worker});
  if (!table_.find(key).has_value()) {
    return Status(Code::kNotFound,
                  "there is no such worker: its lease has expired, or it has left");
  }
  HeartbeatResult heartbeat_result;
  if (const auto assigned = jobs_by_worker_.find(key); assigned != jobs_by_worker_.end()) {
    for (const std::string& name : assigned->second) {
      const auto record = table_.find(key_of(RecordKind::kJob, {query.pool, name}));
      const JobRecord job = decode_record<JobRecord>(*record);
      heartbeat_result.jobs.push_back({name, job.job_status.token, job.is_stopping});
    }
  }
  return heartbeat_result;
}

std::vector<PoolScopedName> State::running_jobs() const {
  std::vector<PoolScopedName> jobs;
  for (const auto& [worker_key, names] : jobs_by_worker_) {
    ParsedTableKey worker;
    (void)parse_key(worker_key, worker);
    for (const std::string& name : names) {
      jobs.push_back({worker.scoped_name.pool, name});
    }
  }
  return jobs;
}

Answer State::answer(const Stats&) const {
  JobStats stats = stats_;
  if (const auto totals = table_.find(totals_key())) {
    stats.totals = decode_record<EventCounters>(*totals);
  }
  return stats;
}

void State::append_renewed_leases(const Query& query, std::vector<std::string>& out) const {
  if (const Heartbeat* const heartbeat = std::get_if<Heartbeat>(&query)) {
    if (std::string key = key_of(RecordKind::kWorker, {heartbeat->pool, heartbeat->worker});
        has_lease(key)) {
      out.push_back(std::move(key));
    }
  }
}

bool State::has_lease(std::string_view subject) const { return table_.find(subject).has_value(); }

// ---- snapshots and invariants -------------------------------------------------------------------

void State::restore_begin() {
  table_.restore_begin();
  timers_.clear();
  waiting_by_pool_.clear();
  stopping_by_pool_.clear();
  jobs_by_worker_.clear();
  job_count_ = worker_count_ = 0;
  stats_ = {};
}

bool State::on_restored(std::string_view key, std::string_view record) {
  ParsedTableKey parsed_key;
  if (!parse_key(key, parsed_key)) {
    return false;
  }
  switch (parsed_key.kind) {
    case RecordKind::kTotals: {
      EventCounters totals;
      return read_value(record, totals);
    }
    case RecordKind::kJob: {
      JobRecord job;
      if (!read_value(record, job) || job.job_status.resume_at == Stamp::never()) {
        return false;
      }
      ++job_count_;
      update_indexes(key, job, true);
      return true;
    }
    case RecordKind::kSpec: {
      JobSpec spec;
      return read_value(record, spec);
    }
    case RecordKind::kCheckpoint:
    case RecordKind::kSavepoint: {
      Checkpoint checkpoint;
      return read_value(record, checkpoint);
    }
    case RecordKind::kReport: {
      JobReport report;
      return read_value(record, report);
    }
    case RecordKind::kWorker: {
      WorkerRecord worker;
      if (!read_value(record, worker) || worker.lease_end == Stamp::never()) {
        return false;
      }
      index_worker(key, worker);
      return true;
    }
  }
  return false;
}

void State::check_invariants() const {
  table_.check_invariants();
  timers_.check_invariants();
  size_t jobs = 0;
  size_t workers = 0;
  size_t waiting = 0;
  size_t running_count = 0;
  size_t backoff_count = 0;
  JobStats stats;
  for (Table::Cursor cursor = table_.first(); cursor.valid(); cursor.next()) {
    ParsedTableKey parsed_key;
    const bool is_valid_key = parse_key(cursor.key(), parsed_key);
    ASSERT(is_valid_key);
    if (parsed_key.kind == RecordKind::kWorker) {
      ++workers;
      stats.slots += decode_record<WorkerRecord>(cursor.record()).slots;
      ASSERT(
          timers_.contains(decode_record<WorkerRecord>(cursor.record()).lease_end, cursor.key()));
    } else if (parsed_key.kind == RecordKind::kJob) {
      ++jobs;
      const JobRecord job = decode_record<JobRecord>(cursor.record());
      const JobStatus& job_status = job.job_status;
      count_job(job, true, stats);
      ASSERT(table_.find(key_of(RecordKind::kSpec, parsed_key.scoped_name)).has_value());
      ASSERT((job_status.state == JobState::kRunning) == !job_status.token.none());
      ASSERT(job_status.state == JobState::kRunning || job.health.stalled_on.empty());
      ASSERT(!job.is_stopping || is_active(job_status.state));
      if (job_status.state == JobState::kRunning) {
        ++running_count;
        const std::string worker =
            key_of(RecordKind::kWorker, {parsed_key.scoped_name.pool, job_status.worker});
        ASSERT(table_.find(worker).has_value() &&
               jobs_by_worker_.at(worker).contains(std::string(parsed_key.scoped_name.name)));
      } else if (job_status.state == JobState::kWaiting) {
        const bool is_backing_off = job_status.resume_at != Stamp();
        ++(is_backing_off ? backoff_count : waiting);
        ASSERT(!is_backing_off || timers_.contains(job_status.resume_at, cursor.key()));
      }
      const auto checkpoint = table_.find(key_of(RecordKind::kCheckpoint, parsed_key.scoped_name));
      ASSERT((checkpoint ? decode_record<Checkpoint>(*checkpoint).number : 0) ==
             job.progress.checkpoint);
    }
  }
  ASSERT(jobs == job_count_ && workers == worker_count_ &&
         timers_.size() == workers + backoff_count);
  for (const Queues* const queues : {&waiting_by_pool_, &stopping_by_pool_}) {
    for (const auto& [pool, job_set] : *queues) {
      waiting -= job_set.size();
    }
  }
  for (const auto& [worker, job_set] : jobs_by_worker_) {
    running_count -= job_set.size();
  }
  ASSERT(waiting == 0 && running_count == 0 && stats == stats_);
}

// Returns an estimate; kNodeBytes is the assumed size of the index entries for a job or worker.
size_t State::memory_bytes() const {
  constexpr size_t kNodeBytes = 128;
  return table_.memory_bytes() + timers_.memory_bytes() + (job_count_ + worker_count_) * kNodeBytes;
}

}  // namespace quorate::service::stream
