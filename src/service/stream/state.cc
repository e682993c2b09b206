// SPDX-License-Identifier: Apache-2.0
#include "service/stream/state.h"

#include <algorithm>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"

namespace quorate::service::stream {
namespace {

// The backoff doubles with each consecutive failure.
constexpr Duration kFirstPause = Duration::millis(250);
constexpr uint64_t kDoublingsMax = 8;  // caps the backoff at 64 s
// A job whose worker is lost normally restarts at once. If that happens more than this many times
// without a checkpoint in between, the job restarts with a backoff, as if it had failed.
constexpr uint64_t kInterruptionsFree = 2;
// The retry interval for a job whose sink is full.
constexpr Duration kPauseWhileFull = Duration::seconds(5);
// If a job runs for this long before it fails, its count of consecutive failures starts over.
constexpr Duration kRanWell = Duration::seconds(60);

// Returns rows per second. For huge counts it divides first, to avoid an overflow.
uint64_t rate_of(uint64_t rows, Duration passed) {
  const auto micros = static_cast<uint64_t>(std::max<int64_t>(passed.micros(), 1));
  constexpr uint64_t kRowsMax = UINT64_MAX / 1'000'000;
  if (rows > kRowsMax) {
    return std::min(rows / micros, kRowsMax) * 1'000'000;
  }
  return rows * 1'000'000 / micros;
}

Status full(std::string_view what) {
  return Status(Code::kQuotaExceeded, "the group has reached its limit of " + std::string(what));
}

Stamp event_stamp(uint64_t micros) {
  return Stamp::from_micros(static_cast<int64_t>(std::min<uint64_t>(micros, INT64_MAX)));
}

// Clamps invalid metrics instead of failing, so that they cannot cause a checkpoint to be rejected.
std::vector<JobReport::StepReport> plausible(std::vector<JobReport::StepReport> steps) {
  for (JobReport::StepReport& step : steps) {
    std::erase_if(step.inputs, [&steps](uint64_t input) { return input >= steps.size(); });
    for (uint64_t& busy : step.busy) {
      busy = std::min<uint64_t>(busy, 100);
    }
    step.hot_share = std::min<uint64_t>(step.hot_share, 100);
  }
  return steps;
}

// Returns a runner without its options, which may change while the job keeps its state.
std::string_view engine_of(std::string_view runner) { return runner.substr(0, runner.find(',')); }

}  // namespace

Status no_such_job() { return Status(Code::kNotFound, "there is no such job"); }

Answer State::apply(const Command& command, const ApplyContext& context) {
  return std::visit([&](const auto& fields) { return run(fields, context); }, command);
}

// ---- records ------------------------------------------------------------------------------------

template <class Record>
bool State::find(RecordKind kind, const PoolScopedName& address, Record& record) const {
  const auto found = table_.find(key_of(kind, address));
  if (found.has_value()) {
    record = parsed<Record>(*found);
  }
  return found.has_value();
}

template <class V>
Status State::find_running(const V& command, JobRecord& job) const {
  const bool is_running = find(RecordKind::kJob, {command.pool, command.job}, job) &&
                          job.job_status.state == JobState::kRunning;
  const bool is_its =
      job.job_status.token == command.token && job.job_status.worker == command.worker;
  if (!is_running || (!is_its && !MUTANT(stream_takes_stale_tokens))) {
    return Status(Code::kLeaseLost, "the job was given to another worker since, or it has ended");
  }
  return Status::success();
}

bool State::is_in_flink(const PoolScopedName& job) const {
  JobSpec spec;
  return find(RecordKind::kSpec, job, spec) && !spec.runner.empty();
}

// Adds the job to the in-memory index that matches its state (held_, waiting_ or due_). If `add` is
// false, removes it from that index.
void State::index(std::string_view key, const JobRecord& job, bool add) {
  ParsedTableKey parts;
  const bool is_key = parse_key(key, parts);
  ASSERT(is_key);
  const PoolScopedName& address = parts.address;
  const auto change = [add](auto& all, const std::string& group, auto item) {
    if (add) {
      all[group].insert(std::move(item));
      return;
    }
    const auto found = all.find(group);
    found->second.erase(item);
    if (found->second.empty()) {
      all.erase(found);
    }
  };
  if (job.job_status.state == JobState::kRunning) {
    change(held_, key_of(RecordKind::kWorker, {address.pool, job.job_status.worker}),
           std::string(address.name));
  } else if (job.job_status.state == JobState::kWaiting && job.job_status.resume_at == Stamp()) {
    change(waiting_, std::string(address.pool), std::pair(job.turn, std::string(address.name)));
    if (add) {
      ++wake_count_;
    }
  } else if (job.job_status.state == JobState::kWaiting && add) {
    due_.add(job.job_status.resume_at, key);
  } else if (job.job_status.state == JobState::kWaiting) {
    due_.remove(job.job_status.resume_at, key);
  }
}

void State::save(const PoolScopedName& address, const JobRecord& job) {
  const std::string key = key_of(RecordKind::kJob, address);
  const std::string bytes = encoded(job);
  if (const auto before = table_.find(key)) {
    index(key, parsed<JobRecord>(*before), false);
  } else {
    ++jobs_;
  }
  table_.put(key, bytes);
  // Parsed from the copy, because put() may have invalidated the views in `job`.
  index(key, parsed<JobRecord>(bytes), true);
}

void State::save(const PoolScopedName& address, const WorkerRecord& worker) {
  const std::string key = key_of(RecordKind::kWorker, address);
  if (const auto before = table_.find(key)) {
    due_.remove(parsed<WorkerRecord>(*before).lease_end, key);
  } else {
    ++workers_;
  }
  table_.put(key, encoded(worker));
  due_.add(worker.lease_end, key);
}

template <class Change>
void State::count(const Change& change) {
  const auto before = table_.find(totals_key());
  EventCounters totals = before.has_value() ? parsed<EventCounters>(*before) : EventCounters();
  change(totals);
  table_.put(totals_key(), encoded(totals));
}

// ---- jobs ---------------------------------------------------------------------------------------

Answer State::run(const Submit& command, const ApplyContext& context) {
  const PoolScopedName address{command.pool, command.job};
  const JobSpec spec{.interval = command.interval,
                     .failures_max = command.failures_max,
                     .parallel = command.parallel,
                     .runner = command.runner,
                     .script = command.script,
                     .from = command.from,
                     .savepoint = command.savepoint};
  const bool is_held = !command.held.empty();
  JobRecord before;
  JobSpec old;
  const bool exists = find(RecordKind::kJob, address, before);
  if (exists && (is_held || is_active(before.job_status.state))) {
    (void)find(RecordKind::kSpec, address, old);
    if (old == spec) {
      return SubmitResult{false};  // a retry; the response to the first Submit may have been lost
    }
    return Status(Code::kAlreadyExists,
                  is_held ? "a job with this name exists"
                          : "a job with this name exists and has not ended; cancel it first");
  }
  if (command.keeps_checkpoint) {
    RETURN_IF_ERROR(check_checkpoint_is_kept(command));
  }
  if (!exists && jobs_ >= limits::kStreamJobsMax) {
    return full("jobs");
  }
  if (!command.from.empty() && find(RecordKind::kSpec, {command.pool, command.from}, old) &&
      (engine_of(old.runner) != engine_of(command.runner) ||
       (!command.runner.empty() && command.from != command.job))) {
    return Status(Code::kPreconditionFailed,
                  "the state of a job cannot move into or out of Flink, or to another job or "
                  "gateway there; submit it without 'from'");
  }
  RETURN_IF_ERROR(check_room(command.script.size(), {key_of(RecordKind::kSpec, address)}));
  JobRecord job;
  RETURN_IF_ERROR(begin_with(command, address, job));
  table_.erase(key_of(RecordKind::kReport, address));
  job.job_status.submitted_at = context.at;
  if (is_held) {
    job.job_status.state = JobState::kCancelled;
    job.job_status.error = command.held;
    job.job_status.ended_at = context.at;
  }
  job.turn = context.index.value();
  table_.put(key_of(RecordKind::kSpec, address), encoded(spec));
  save(address, job);
  return SubmitResult{true};
}

// Protects the checkpoint of a job that the submission replaces. Fails if that checkpoint would be
// lost. It is not lost if the new job continues from it, or if a savepoint holds a copy.
Status State::check_checkpoint_is_kept(const Submit& command) const {
  const PoolScopedName address{command.pool, command.job};
  if (command.from == command.job && command.savepoint == 0) {
    return Status::success();
  }
  const auto checkpoint = table_.find(key_of(RecordKind::kCheckpoint, address));
  if (!checkpoint.has_value()) {
    return Status::success();
  }
  const std::string savepoints = savepoints_of(address);
  for (Table::Cursor at = table_.at_or_after(savepoints);
       at.valid() && at.key().starts_with(savepoints); at.next()) {
    if (at.record() == *checkpoint) {
      return Status::success();
    }
  }
  const std::string job(command.job);
  return Status(Code::kPreconditionFailed,
                "this submission would discard the checkpoint of the job " + job +
                    ". To continue from the checkpoint, submit with --from " + job +
                    " and no savepoint. Otherwise choose another name, or first make a savepoint "
                    "of the job or remove it");
}

Status State::check_room(uint64_t bytes, std::initializer_list<std::string> replaced) const {
  uint64_t kept = table_.bytes();
  for (const std::string& key : replaced) {
    const auto old = table_.find(key);
    if (old.has_value()) {
      kept -= old->size();
    }
  }
  if (kept + bytes > bytes_max_) {
    return full("bytes of state");
  }
  return Status::success();
}

// Sets the state with which a new job begins: none, or that of another job.
Status State::begin_with(const Submit& command, const PoolScopedName& job, JobRecord& record) {
  const std::string key = key_of(RecordKind::kCheckpoint, job);
  if (command.from.empty()) {
    table_.erase(key);
    return Status::success();
  }
  const PoolScopedName from{command.pool, command.from};
  const auto found = table_.find(command.savepoint == 0 ? key_of(RecordKind::kCheckpoint, from)
                                                        : savepoint_key(from, command.savepoint));
  if (!found.has_value()) {
    return Status(Code::kNotFound, "'from' has no such state");
  }
  const std::string kept(*found);
  Checkpoint checkpoint = parsed<Checkpoint>(kept);
  if (command.savepoint == 0 && command.from != command.job && !checkpoint.place.empty()) {
    // The new job cannot start from another job's checkpoint file, because the other job deletes
    // that file after its next checkpoint. The file of a savepoint is not deleted in this way.
    return Status(Code::kPreconditionFailed,
                  "the state of 'from' is in a file; make a savepoint of that job and pass it as "
                  "'savepoint'");
  }
  // The state file is not copied. Record which job wrote it, so that check_unused() keeps that job
  // from deleting the file while the new job needs it.
  if (!checkpoint.place.empty()) {
    const std::string_view owner = checkpoint.owner.empty() ? command.from : checkpoint.owner;
    checkpoint.owner = owner == command.job ? std::string_view() : owner;
  }
  const std::string state = encoded(checkpoint);
  RETURN_IF_ERROR(check_room(command.script.size() + state.size(), {key}));
  record.progress.checkpoint = checkpoint.number;
  record.progress.state_bytes = checkpoint.state.size();
  table_.put(key, state);
  return Status::success();
}

Answer State::run(const Cancel& command, const ApplyContext& context) {
  const PoolScopedName address{command.pool, command.job};
  JobRecord job;
  if (!find(RecordKind::kJob, address, job)) {
    return no_such_job();
  }
  if (is_active(job.job_status.state)) {
    job.job_status.state = JobState::kCancelled;
    job.job_status.token = {};
    job.job_status.resume_at = {};
    job.job_status.ended_at = context.at;
    save(address, job);
    return JobEndResult{JobState::kCancelled};
  }
  return JobEndResult{job.job_status.state};
}

Answer State::run(const Rescale& command, const ApplyContext& context) {
  const PoolScopedName address{command.pool, command.job};
  JobRecord job;
  if (!find(RecordKind::kJob, address, job)) {
    return no_such_job();
  }
  if (!is_active(job.job_status.state)) {
    return Status(Code::kPreconditionFailed, "the job has ended; submit it again");
  }
  JobSpec spec;
  (void)find(RecordKind::kSpec, address, spec);
  if (spec.parallel == command.parallel) {
    return RescaleResult{command.parallel};  // nothing to change; a retry also ends here
  }
  spec.parallel = command.parallel;
  table_.put(key_of(RecordKind::kSpec, address), encoded(spec));
  (void)find(RecordKind::kJob, address, job);  // read again: put() invalidated the views in `job`
  // Requeue a running job, which invalidates its fencing token. The worker stops the job after its
  // next heartbeat, and the next attempt uses the new number of threads.
  if (job.job_status.state == JobState::kRunning) {
    wait_in_front(command.pool, job, context);
    save(address, job);
  }
  return RescaleResult{command.parallel};
}

Answer State::run(const Remove& command, const ApplyContext&) {
  const PoolScopedName address{command.pool, command.job};
  JobRecord job;
  if (!find(RecordKind::kJob, address, job)) {
    return no_such_job();
  }
  if (is_active(job.job_status.state)) {
    return Status(Code::kPreconditionFailed, "the job has not ended; cancel it first");
  }
  RETURN_IF_ERROR(check_unused(address, needed_places(address)));
  const std::string savepoints = savepoints_of(address);
  for (Table::Cursor at = table_.at_or_after(savepoints);
       at.valid() && at.key().starts_with(savepoints); at = table_.at_or_after(savepoints)) {
    table_.erase(std::string(at.key()));
  }
  for (const RecordKind kind :
       {RecordKind::kJob, RecordKind::kSpec, RecordKind::kCheckpoint, RecordKind::kReport}) {
    table_.erase(key_of(kind, address));
  }
  --jobs_;
  return RemoveResult{};
}

Answer State::run(const Savepoint& command, const ApplyContext& context) {
  const PoolScopedName address{command.pool, command.job};
  JobRecord job;
  if (!find(RecordKind::kJob, address, job)) {
    return no_such_job();
  }
  if (command.drop != 0) {
    const std::string key = savepoint_key(address, command.drop);
    const auto savepoint = table_.find(key);
    if (!savepoint.has_value()) {
      return Status(Code::kNotFound, "there is no such savepoint");
    }
    if (const std::string_view place = parsed<Checkpoint>(*savepoint).place; !place.empty()) {
      RETURN_IF_ERROR(check_unused(address, {place}));
    }
    table_.erase(key);
    return SavepointResult{command.drop};
  }
  if (is_in_flink(address)) {
    return Status(Code::kPreconditionFailed,
                  "a job in Flink takes a savepoint when you cancel it, and resumes from there");
  }
  const auto checkpoint = table_.find(key_of(RecordKind::kCheckpoint, address));
  if (!checkpoint.has_value()) {
    return Status(Code::kPreconditionFailed, "the job has no complete checkpoint yet");
  }
  size_t count = 0;
  const std::string savepoints = savepoints_of(address);
  for (Table::Cursor at = table_.at_or_after(savepoints);
       at.valid() && at.key().starts_with(savepoints); at.next()) {
    ++count;
  }
  if (count >= limits::kStreamSavepointsMax) {
    return Status(Code::kQuotaExceeded, "the job has reached its limit of savepoints; drop one");
  }
  RETURN_IF_ERROR(check_room(checkpoint->size()));
  const uint64_t number = context.index.value();
  table_.put(savepoint_key(address, number), std::string(*checkpoint));
  return SavepointResult{number};
}

// ---- workers ------------------------------------------------------------------------------------

Answer State::run(const LeaseJobs& command, const ApplyContext& context) {
  const PoolScopedName worker{command.pool, command.worker};
  WorkerRecord record{.joined_at = context.at};
  if (!find(RecordKind::kWorker, worker, record) && workers_ >= limits::kStreamWorkersMax) {
    return full("workers");
  }
  record.slots = command.slots;
  record.lease = command.lease;
  record.lease_end = context.at + command.lease;
  save(worker, record);
  const auto held = held_.find(key_of(RecordKind::kWorker, worker));
  const auto waiting = waiting_.find(command.pool);
  if (waiting == waiting_.end() || (held != held_.end() && held->second.size() >= command.slots)) {
    return LeasedJobs{};
  }
  const std::string name = waiting->second.begin()->second;
  const PoolScopedName address{command.pool, name};
  JobRecord job;
  (void)find(RecordKind::kJob, address, job);
  ++job.job_status.attempt;
  job.job_status.state = JobState::kRunning;
  job.job_status.token = Token(context.index.value());
  job.job_status.worker = command.worker;
  job.job_status.started_at = context.at;
  save(address, job);
  // From here on the table does not change, so the views below stay valid.
  Assignment given{.token = job.job_status.token,
                   .attempt = job.job_status.attempt,
                   .submitted_at = job.job_status.submitted_at};
  // The name in the result must point into the table, because `name` is a local copy.
  ParsedTableKey parts;
  (void)parse_key(table_.at_or_after(key_of(RecordKind::kSpec, address)).key(), parts);
  given.job = parts.address.name;
  JobSpec spec;
  (void)find(RecordKind::kSpec, address, spec);
  given.script = spec.script;
  given.interval = spec.interval;
  given.parallel = spec.parallel;
  given.runner = spec.runner;
  if (!MUTANT(stream_forgets_checkpoints)) {
    (void)find(RecordKind::kCheckpoint, address, given.checkpoint);
  }
  return LeasedJobs{{given}};
}

Answer State::run(const CommitCheckpoint& command, const ApplyContext& context) {
  const PoolScopedName address{command.pool, command.job};
  JobRecord job;
  const Status running = find_running(command, job);
  const bool is_final_savepoint = job.job_status.state == JobState::kCancelled &&
                                  job.job_status.worker == command.worker && is_in_flink(address);
  if (!is_final_savepoint) {
    RETURN_IF_ERROR(running);
  }
  Progress& progress = job.progress;
  if (command.number == progress.checkpoint) {
    return CommitResult{needed_places(address)};  // a retry after a lost response
  }
  if (command.number != progress.checkpoint + 1 && !MUTANT(stream_skips_checkpoints)) {
    return Status(Code::kPreconditionFailed,
                  "the next checkpoint has the number " + std::to_string(progress.checkpoint + 1));
  }
  std::string report;
  if (!command.steps.empty()) {
    report = key_of(RecordKind::kReport, address);
  }
  RETURN_IF_ERROR(check_room(
      command.state.size() + command.report_bytes(),
      {key_of(RecordKind::kCheckpoint, address), key_of(RecordKind::kJob, address), report}));
  const Stamp since = std::max(progress.checkpoint_at, job.job_status.started_at);
  progress.rows_per_second =
      rate_of(command.rows - std::min(command.rows, progress.rows), context.at - since);
  progress.load = command.load;
  job.interruptions = 0;
  // Clear the job's error and failure count once the job has run for kRanWell. A full sink sets an
  // error without counting a failure. That error is cleared at once, because this checkpoint shows
  // that the sink has room again.
  if (job.job_status.failures == 0 || context.at - job.job_status.started_at > kRanWell) {
    job.job_status.failures = 0;
    job.job_status.error = {};
  }
  if (!command.url.empty()) {  // Flink measures the job and restarts it by itself
    progress.rows_per_second = command.rate;
    job.job_status.error = command.last_error;
  }
  progress.checkpoint = command.number;
  progress.checkpoint_at = context.at;
  progress.state_bytes = std::max<uint64_t>(command.bytes, command.state.size());
  progress.rows = command.rows;
  progress.event_time = event_stamp(command.event_time);
  save(address, job);
  // A worker that completes a checkpoint is alive, so this renews its lease.
  if (WorkerRecord worker; find(RecordKind::kWorker, {command.pool, command.worker}, worker)) {
    worker.lease_end = context.at + worker.lease;
    save({command.pool, command.worker}, worker);
  }
  table_.put(key_of(RecordKind::kCheckpoint, address),
             encoded(Checkpoint{command.number, command.place, command.state}));
  save_report(address, command, context.at);
  count([](EventCounters& totals) { ++totals.checkpoints; });
  return CommitResult{needed_places(address)};
}

void State::save_report(const PoolScopedName& job, const CommitCheckpoint& command, Stamp at) {
  JobReport report;
  (void)find(RecordKind::kReport, job, report);
  report.url = command.url;
  auto& checkpoints = report.checkpoints;
  // The command carries the duration of the previous checkpoint, because a worker knows a
  // checkpoint's duration only after that checkpoint is complete.
  if (!checkpoints.empty()) {
    checkpoints.back().took = command.load.checkpoint_time;
  }
  checkpoints.push_back({.number = command.number,
                         .at = at,
                         .bytes = std::max<uint64_t>(command.bytes, command.state.size()),
                         .is_whole = !command.changes});
  if (checkpoints.size() > limits::kStreamCheckpointsListedMax) {
    checkpoints.erase(checkpoints.begin());
  }
  if (!command.steps.empty()) {
    report.steps = plausible(command.steps);
    report.partitions.clear();
    for (const CommitCheckpoint::PartitionLag& each : command.partitions) {
      report.partitions.push_back({each.name, event_stamp(each.event_time), each.lag});
    }
  }
  table_.put(key_of(RecordKind::kReport, job), encoded(report));
}

void State::wait_again(JobRecord& job, const ApplyContext& context, Duration pause) {
  job.job_status.state = JobState::kWaiting;
  job.job_status.token = {};
  job.job_status.worker = {};
  job.job_status.resume_at = pause == Duration() ? Stamp() : context.at + pause;
  job.turn = context.index.value();
}

Duration State::pause_after(uint64_t failures) {
  return kFirstPause * (int64_t{1} << std::min(failures - 1, kDoublingsMax));
}

// Puts the job at the front of the pool's queue, so that it gets the next free worker slot. This is
// for jobs that must restart although they have not failed.
void State::wait_in_front(std::string_view pool, JobRecord& job,
                          const ApplyContext& context) const {
  wait_again(job, context, {});
  if (const auto waiting = waiting_.find(pool); waiting != waiting_.end()) {
    job.turn = std::max<uint64_t>(waiting->second.begin()->first, 1) - 1;
  }
}

// Requeues a job whose worker was lost or has handed the job back. Normally the job restarts at
// once. After repeated interruptions without a checkpoint in between, the job restarts with a
// backoff, because it may be crashing its workers and so interrupting other jobs.
void State::interrupt(std::string_view pool, JobRecord& job, const ApplyContext& context) const {
  ++job.interruptions;
  if (job.interruptions <= kInterruptionsFree) {
    wait_in_front(pool, job, context);
  } else {
    wait_again(job, context, pause_after(job.interruptions - kInterruptionsFree));
  }
}

Answer State::run(const EndAttempt& command, const ApplyContext& context) {
  const PoolScopedName address{command.pool, command.job};
  JobRecord job;
  RETURN_IF_ERROR(find_running(command, job));
  JobStatus& job_status = job.job_status;
  if (command.outcome == AttemptOutcome::kReturned) {
    interrupt(command.pool, job, context);
    save(address, job);
    return JobEndResult{JobState::kWaiting};
  }
  if (command.outcome == AttemptOutcome::kFull) {
    job_status.error = command.error;
    wait_again(job, context, kPauseWhileFull);
    save(address, job);
    return JobEndResult{JobState::kWaiting};
  }
  if (command.outcome == AttemptOutcome::kFinished) {
    job_status.state = JobState::kFinished;
  } else {
    JobSpec spec;
    (void)find(RecordKind::kSpec, address, spec);
    if (context.at - job_status.started_at > kRanWell) {
      job_status.failures = 1;
    } else {
      ++job_status.failures;
    }
    job_status.error = command.error;
    const bool is_over =
        (command.outcome == AttemptOutcome::kFatal && !MUTANT(stream_repeats_the_hopeless)) ||
        job_status.failures > spec.failures_max;
    job_status.state = is_over ? JobState::kFailed : JobState::kWaiting;
  }
  const bool failed = command.outcome != AttemptOutcome::kFinished;
  if (job_status.state == JobState::kWaiting) {
    wait_again(job, context, pause_after(job_status.failures));
  } else {
    job_status.token = {};
    job_status.ended_at = context.at;
  }
  const JobState state = job_status.state;
  save(address, job);
  if (failed) {
    count([](EventCounters& totals) { ++totals.failures; });
  }
  return JobEndResult{state};
}

Answer State::run(const Leave& command, const ApplyContext& context) {
  const PoolScopedName address{command.pool, command.worker};
  WorkerRecord worker;
  if (!find(RecordKind::kWorker, address, worker)) {
    return Status(Code::kNotFound, "there is no such worker");
  }
  return LeaveResult{remove_worker(address, context, false)};
}

// Unregisters the worker and requeues its jobs. Returns the number of jobs.
uint64_t State::remove_worker(const PoolScopedName& address, const ApplyContext& context,
                              bool is_lost) {
  const std::string pool(address.pool);
  const std::string key = key_of(RecordKind::kWorker, address);
  const auto held = held_.find(key);
  const std::set<std::string> jobs = held == held_.end() ? std::set<std::string>() : held->second;
  due_.remove(parsed<WorkerRecord>(*table_.find(key)).lease_end, key);
  table_.erase(key);
  --workers_;
  // Each job is put at the front of the queue, so the reverse order leaves them sorted by name.
  for (auto name = jobs.rbegin(); name != jobs.rend(); ++name) {
    const PoolScopedName at{pool, *name};
    JobRecord job;
    (void)find(RecordKind::kJob, at, job);
    if (is_lost) {
      interrupt(pool, job, context);
    } else {
      wait_in_front(pool, job, context);
    }
    if (MUTANT(stream_loses_jobs)) {
      job.job_status.resume_at = context.at + Duration::seconds(3'600);
    }
    save(at, job);
  }
  return jobs.size();
}

// ---- timers -------------------------------------------------------------------------------------

Answer State::run(const RunDue& command, const ApplyContext& context) {
  const Stamp through = std::min(command.through, context.at);
  const RenewedLeases renewed(command.heard);
  RunDueResult ran;
  while (ran.count < limits::kExpireItemsMax && due_.next() <= through) {
    const std::string key(due_.first_item());
    ParsedTableKey parts;
    (void)parse_key(key, parts);
    ++ran.count;
    if (parts.kind == RecordKind::kJob) {
      JobRecord job;
      (void)find(RecordKind::kJob, parts.address, job);
      job.job_status.resume_at = {};
      job.turn = context.index.value();
      save(parts.address, job);
      continue;
    }
    WorkerRecord worker;
    (void)find(RecordKind::kWorker, parts.address, worker);
    // Heartbeats are not logged, so the command lists the workers that the leader has heard from.
    const std::optional<Stamp> lease_end = renewed.end_of(key, worker.lease, context.at);
    if (lease_end.has_value() && !MUTANT(stream_ignores_heartbeats)) {
      worker.lease_end = *lease_end;
      save(parts.address, worker);
      continue;
    }
    (void)remove_worker(parts.address, context, true);
    count([](EventCounters& totals) { ++totals.workers_lost; });
  }
  return ran;
}

std::string State::due_command(Stamp now) const {
  std::string command;
  (void)write_verb<Command>(RunDue{.through = now}, command);
  return command;
}

ExpiryDecision State::due_step(Stamp now, const HeartbeatView& heard) const {
  const auto lease_of = [this](std::string_view item) {
    return static_cast<RecordKind>(item.front()) == RecordKind::kWorker
               ? std::optional(parsed<WorkerRecord>(*table_.find(item)).lease)
               : std::nullopt;
  };
  return step_beside_workers<Command>(due_, RunDue{.through = now}, kService, heard, lease_of);
}

// Returns the state files that the job's checkpoint and savepoints refer to.
std::vector<std::string_view> State::needed_places(const PoolScopedName& job) const {
  std::vector<std::string_view> places;
  const auto add = [&places](std::string_view record) {
    if (const auto place = parsed<Checkpoint>(record).place; !place.empty()) {
      places.push_back(place);
    }
  };
  if (const auto checkpoint = table_.find(key_of(RecordKind::kCheckpoint, job))) {
    add(*checkpoint);
  }
  const std::string savepoints = savepoints_of(job);
  for (Table::Cursor at = table_.at_or_after(savepoints);
       at.valid() && at.key().starts_with(savepoints); at.next()) {
    add(at.record());
  }
  return places;
}

// Fails if another job still needs one of these state files of `owner`. If job B was started
// from the state of job A, B refers to A's state file. B needs that file until it completes a
// checkpoint of its own. A savepoint of B that was taken before that checkpoint needs the file too.
Status State::check_unused(const PoolScopedName& owner,
                           const std::vector<std::string_view>& places) const {
  for (const RecordKind kind : {RecordKind::kCheckpoint, RecordKind::kSavepoint}) {
    const std::string prefix = key_of(kind, {owner.pool, {}});
    for (Table::Cursor at = table_.at_or_after(prefix);
         !places.empty() && at.valid() && at.key().starts_with(prefix); at.next()) {
      const Checkpoint other = parsed<Checkpoint>(at.record());
      if (other.owner != owner.name || std::ranges::count(places, other.place) == 0) {
        continue;
      }
      ParsedTableKey parts;
      (void)parse_key(at.key(), parts);
      const std::string name(parts.address.name);
      return Status(Code::kPreconditionFailed,
                    kind == RecordKind::kSavepoint
                        ? "savepoint " + std::to_string(parts.number) + " of the job " + name +
                              " needs this state; drop that first"
                        : "the job " + name +
                              " begins with this state, and has no checkpoint of its own yet");
    }
  }
  return Status::success();
}

// ---- queries ------------------------------------------------------------------------------------

Answer State::query(const Query& query, Stamp) const {
  return std::visit([this](const auto& fields) { return answer(fields); }, query);
}

uint64_t State::ready(std::string_view pool) const {
  const auto found = waiting_.find(pool);
  if (found == waiting_.end()) {
    return 0;
  }
  return found->second.size();
}

Answer State::answer(const Info& query) const {
  const PoolScopedName address{query.pool, query.job};
  const auto record = table_.find(key_of(RecordKind::kJob, address));
  if (!record.has_value()) {
    return no_such_job();
  }
  const JobRecord job = parsed<JobRecord>(*record);
  const JobSpec spec = parsed<JobSpec>(*table_.find(key_of(RecordKind::kSpec, address)));
  JobDetails details{.name = query.job,
                     .pool = query.pool,
                     .job_status = job.job_status,
                     .progress = job.progress,
                     .interval = spec.interval,
                     .parallel = spec.parallel,
                     .runner = spec.runner,
                     .script = spec.script,
                     .failures_max = spec.failures_max};
  if (const auto report = table_.find(key_of(RecordKind::kReport, address))) {
    details.report = parsed<JobReport>(*report);
  }
  const std::string savepoints = savepoints_of(address);
  for (Table::Cursor at = table_.at_or_after(savepoints);
       at.valid() && at.key().starts_with(savepoints); at.next()) {
    ParsedTableKey parts;
    (void)parse_key(at.key(), parts);
    details.savepoints.push_back(parts.number);
  }
  return details;
}

Answer State::answer(const GetState& query) const {
  const PoolScopedName address{query.pool, query.job};
  if (!table_.find(key_of(RecordKind::kJob, address)).has_value()) {
    return no_such_job();
  }
  const auto found = table_.find(query.savepoint == 0 ? key_of(RecordKind::kCheckpoint, address)
                                                      : savepoint_key(address, query.savepoint));
  if (!found.has_value()) {
    return Status(Code::kNotFound, "the job has no such state");
  }
  return parsed<Checkpoint>(*found);
}

Answer State::answer(const List& query) const {
  constexpr size_t kShortErrorBytes = 100;
  JobPage page;
  size_t details_bytes = 0;
  const std::string prefix(1, static_cast<char>(RecordKind::kJob));
  for (Table::Cursor at = table_.at_or_after(prefix); at.valid() && at.key().starts_with(prefix);
       at.next()) {
    ParsedTableKey parts;
    (void)parse_key(at.key(), parts);
    if (parts.address.name.starts_with(query.prefix)) {
      JobRecord job = parsed<JobRecord>(at.record());
      details_bytes += job.progress.load.name_bytes() + job.job_status.error.size();
      if (details_bytes > limits::kStreamListDetailsBytesMax) {
        job.progress.load.slowest = {};
        job.progress.load.sources.clear();
        job.job_status.error = job.job_status.error.substr(0, kShortErrorBytes);
      }
      page.jobs.push_back({parts.address.name, parts.address.pool, job.job_status, job.progress});
    }
  }
  return page;
}

Answer State::answer(const ListWorkers& query) const {
  WorkerPage page;
  const std::string prefix(1, static_cast<char>(RecordKind::kWorker));
  for (Table::Cursor at = table_.at_or_after(prefix); at.valid() && at.key().starts_with(prefix);
       at.next()) {
    ParsedTableKey parts;
    (void)parse_key(at.key(), parts);
    if (parts.address.pool.starts_with(query.pool)) {
      const WorkerRecord worker = parsed<WorkerRecord>(at.record());
      const auto held = held_.find(at.key());
      page.workers.push_back({.name = parts.address.name,
                              .pool = parts.address.pool,
                              .slots = worker.slots,
                              .jobs = held == held_.end() ? 0 : held->second.size(),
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
  if (const auto held = held_.find(key); held != held_.end()) {
    for (const std::string& name : held->second) {
      const auto record = table_.find(key_of(RecordKind::kJob, {query.pool, name}));
      heartbeat_result.jobs.push_back({name, parsed<JobRecord>(*record).job_status.token});
    }
  }
  return heartbeat_result;
}

Answer State::answer(const Stats&) const {
  JobStats usage;
  for (const auto& [pool, jobs] : waiting_) {
    usage.waiting += jobs.size();
  }
  for (const auto& [worker, jobs] : held_) {
    usage.running += jobs.size();
  }
  for (Table::Cursor at = table_.first(); at.valid(); at.next()) {
    const RecordKind kind = static_cast<RecordKind>(at.key().front());
    if (kind == RecordKind::kJob) {
      const JobRecord job = parsed<JobRecord>(at.record());
      const JobStatus& job_status = job.job_status;
      if (job_status.state == JobState::kRunning && is_slow(job.progress.load)) {
        ++usage.slow;
      }
      if (job_status.state == JobState::kFailed) {
        ++usage.failed;
      }
      if (job_status.state == JobState::kWaiting && job_status.resume_at != Stamp()) {
        ++usage.waiting;
      }
    } else if (kind == RecordKind::kWorker) {
      usage.slots += parsed<WorkerRecord>(at.record()).slots;
    } else if (kind == RecordKind::kTotals) {
      usage.totals = parsed<EventCounters>(at.record());
    }
  }
  return usage;
}

void State::subjects(const Query& query, std::vector<std::string>& out) const {
  if (const Heartbeat* const beat = std::get_if<Heartbeat>(&query)) {
    if (std::string key = key_of(RecordKind::kWorker, {beat->pool, beat->worker});
        has_subject(key)) {
      out.push_back(std::move(key));
    }
  }
}

bool State::has_subject(std::string_view subject) const { return table_.find(subject).has_value(); }

// ---- snapshots and invariants -------------------------------------------------------------------

void State::restore_begin() {
  table_.restore_begin();
  due_.clear();
  waiting_.clear();
  held_.clear();
  jobs_ = workers_ = 0;
}

bool State::on_restored(std::string_view key, std::string_view record) {
  ParsedTableKey parts;
  if (!parse_key(key, parts)) {
    return false;
  }
  switch (parts.kind) {
    case RecordKind::kTotals: {
      EventCounters totals;
      return read_value(record, totals);
    }
    case RecordKind::kJob: {
      JobRecord job;
      if (!read_value(record, job) || job.job_status.resume_at == Stamp::never()) {
        return false;
      }
      ++jobs_;
      index(key, job, true);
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
      ++workers_;
      due_.add(worker.lease_end, key);
      return true;
    }
  }
  return false;
}

void State::check_invariants() const {
  table_.check_invariants();
  due_.check_invariants();
  size_t jobs = 0;
  size_t workers = 0;
  size_t waiting = 0;
  size_t held = 0;
  size_t pauses = 0;
  for (Table::Cursor at = table_.first(); at.valid(); at.next()) {
    ParsedTableKey parts;
    const bool is_key = parse_key(at.key(), parts);
    ASSERT(is_key);
    if (parts.kind == RecordKind::kWorker) {
      ++workers;
      ASSERT(due_.contains(parsed<WorkerRecord>(at.record()).lease_end, at.key()));
    } else if (parts.kind == RecordKind::kJob) {
      ++jobs;
      const JobRecord job = parsed<JobRecord>(at.record());
      const JobStatus& job_status = job.job_status;
      ASSERT(table_.find(key_of(RecordKind::kSpec, parts.address)).has_value());
      ASSERT((job_status.state == JobState::kRunning) == !job_status.token.none());
      if (job_status.state == JobState::kRunning) {
        ++held;
        const std::string worker =
            key_of(RecordKind::kWorker, {parts.address.pool, job_status.worker});
        ASSERT(table_.find(worker).has_value() &&
               held_.at(worker).contains(std::string(parts.address.name)));
      } else if (job_status.state == JobState::kWaiting) {
        const bool rests = job_status.resume_at != Stamp();
        ++(rests ? pauses : waiting);
        ASSERT(!rests || due_.contains(job_status.resume_at, at.key()));
      }
      const auto checkpoint = table_.find(key_of(RecordKind::kCheckpoint, parts.address));
      ASSERT((checkpoint ? parsed<Checkpoint>(*checkpoint).number : 0) == job.progress.checkpoint);
    }
  }
  ASSERT(jobs == jobs_ && workers == workers_ && due_.size() == workers + pauses);
  for (const auto& [pool, all] : waiting_) {
    waiting -= all.size();
  }
  for (const auto& [worker, all] : held_) {
    held -= all.size();
  }
  ASSERT(waiting == 0 && held == 0);
}

// Returns an estimate; kNodeBytes is the assumed size of the index entries for a job or worker.
size_t State::memory_bytes() const {
  constexpr size_t kNodeBytes = 128;
  return table_.memory_bytes() + due_.memory_bytes() + (jobs_ + workers_) * kNodeBytes;
}

}  // namespace quorate::service::stream
