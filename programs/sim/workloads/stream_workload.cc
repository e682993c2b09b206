// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/stream_workload.h"

#include <algorithm>
#include <utility>

#include "base/format.h"
#include "base/text.h"

namespace quorate::sim {
namespace {

namespace stream = service::stream;
using stream::AttemptOutcome;

constexpr std::string_view kJobPools[] = {"near", "far"};
constexpr uint64_t kReusedNameCount = 4;
constexpr uint64_t kFailuresPerJobMax = 2;
// A request is repeated after this time, because its response may never arrive.
constexpr Duration kRetryInterval = Duration::millis(400);
constexpr Duration kJobRequestTimeout = Duration::seconds(1);
// The tolerance for the difference between the cluster's timestamps and a worker's clock, when
// checking that a lease did not expire early.
constexpr Duration kLeaseMargin = Duration::millis(20);

std::string checkpoint_state(Token token, uint64_t number) {
  return std::to_string(token.value()) + "." + std::to_string(number);
}

}  // namespace

StreamWorkload::StreamWorkload(Cluster& cluster)
    : Workload(cluster, cluster.plan().stream_workers), workers_(cluster.plan().stream_workers) {}

void StreamWorkload::start() {
  for (size_t i = 0; i < workers_.size(); ++i) {
    workers_[i].pool = kJobPools[i % std::size(kJobPools)];
    start_worker(workers_[i]);
  }
  if (!workers_.empty()) {
    submit();
    cancel();
  }
}

void StreamWorkload::stop() {
  stopped_ = true;
  for (const Worker& worker : workers_) {
    world_.resume(worker.incarnation);
  }
}

// ---- users --------------------------------------------------------------------------------------

// Submits a random job. Names of the form "steady-N" are reused, whereas each "brief-N" is unique.
// Only jobs with unique names are ever cancelled, because a delayed Cancel request could otherwise
// cancel a later job with the same name.
void StreamWorkload::submit() {
  if (stopped_) {
    return;
  }
  world_.schedule_after(think_time() * 4, [this] { submit(); });
  NodeId node;
  StreamFrontend* const frontend = random_frontend<StreamFrontend>(node);
  if (frontend == nullptr) {
    return;
  }
  const uint64_t number = jobs_.size() + 1;
  TrackedJob& job = jobs_[number];
  if (prng_.bernoulli(2, 3)) {
    job.name = "steady-" + std::to_string(prng_.below(kReusedNameCount));
  } else {
    job.name = "brief-" + std::to_string(number);
  }
  job.pool = kJobPools[prng_.below(std::size(kJobPools))];
  job.checkpoint_count = 1 + prng_.below(12);
  job.is_slow = prng_.bernoulli(1, 5);
  job.fails_permanently = prng_.bernoulli(1, 8);
  const std::string script = std::to_string(number);
  frontend->api().call(
      stream::Submit{.job = job.name, .script = script, .pool = job.pool, .failures_max = 1'000},
      {.timeout = kJobRequestTimeout},
      [this, number](const Result<stream::SubmitResult>& submitted, const state::AnswerOrigin&) {
        if (submitted.ok()) {
          jobs_.at(number).is_submitted = true;
          world_.count("stream_submitted");
        } else if (submitted.status().code() == Code::kAlreadyExists) {
          world_.count("stream_known");
        }
      });
}

void StreamWorkload::cancel() {
  if (stopped_) {
    return;
  }
  world_.schedule_after(Duration::seconds(1), [this] { cancel(); });
  NodeId node;
  StreamFrontend* const frontend = random_frontend<StreamFrontend>(node);
  for (auto& [number, job] : jobs_) {
    if (frontend != nullptr && !job.may_have_ended && job.name.starts_with("brief") &&
        prng_.bernoulli(1, 3)) {
      job.may_have_ended = true;
      frontend->api().call(
          stream::Cancel{job.name, job.pool}, {.timeout = kJobRequestTimeout},
          [this](const Result<stream::JobEndResult>& ended, const state::AnswerOrigin&) {
            world_.count(ended.ok() ? "stream_cancelled" : "stream_not_cancelled");
          });
      return;
    }
  }
}

// ---- workers ------------------------------------------------------------------------------------

// Starts a worker process with a unique name.
void StreamWorkload::start_worker(Worker& worker) {
  const std::string_view pool = worker.pool;
  worker = Worker{.incarnation = world_.begin_incarnation(),
                  .name = "worker-" + std::to_string(++last_incarnation_),
                  .pool = pool,
                  .slots = 1 + prng_.below(2),
                  .lease = Duration::millis(prng_.between(500, 1'500))};
  schedule_in_worker(worker, think_time(), [this, &worker] {
    request_jobs(worker);
    send_heartbeat(worker);
  });
  schedule_in_worker(worker, Duration::millis(prng_.between(1'000, 8'000)),
                     [this, &worker] { inject_worker_failure(worker); });
}

// Injects a worker failure: the worker either stalls for longer than its lease, or exits with or
// without notifying the cluster.
void StreamWorkload::inject_worker_failure(Worker& worker) {
  if (stopped_) {
    return;
  }
  const uint64_t choice = prng_.below(3);
  if (choice == 0) {
    world_.count("stream_stalled");
    const IncarnationId incarnation = worker.incarnation;
    world_.pause(incarnation);
    world_.schedule_after(worker.lease * prng_.between(1, 3),
                          [this, incarnation] { world_.resume(incarnation); });
    schedule_in_worker(worker, Duration::millis(prng_.between(1'000, 5'000)),
                       [this, &worker] { inject_worker_failure(worker); });
    return;
  }
  NodeId node;
  if (StreamFrontend* const frontend = random_frontend<StreamFrontend>(node);
      choice == 1 && frontend != nullptr) {
    frontend->api().call(
        stream::Leave{worker.name, worker.pool}, {.timeout = kJobRequestTimeout},
        [this](const Result<stream::LeaveResult>& leave_result, const state::AnswerOrigin&) {
          world_.count(leave_result.ok() ? "stream_left" : "stream_left_unheard");
        });
  }
  world_.end_incarnation(worker.incarnation);
  start_worker(worker);
}

void StreamWorkload::request_jobs(Worker& worker) {
  NodeId node;
  StreamFrontend* const frontend = random_frontend<StreamFrontend>(node);
  if (frontend == nullptr || worker.attempts.size() >= worker.slots) {
    schedule_in_worker(worker, Duration::millis(50), [this, &worker] { request_jobs(worker); });
    return;
  }
  const auto responded = std::make_shared<bool>(false);
  const uint64_t call_id = frontend->api().call(
      stream::LeaseJobs{worker.name, worker.pool, worker.slots, worker.lease},
      {.timeout = kJobRequestTimeout,
       .wait_until = world_.now() + Duration::millis(prng_.between(0, 1'000))},
      [this, &worker, responded, incarnation = worker.incarnation](
          const Result<stream::LeasedJobs>& leased, const state::AnswerOrigin&) {
        if (!world_.alive(incarnation) || std::exchange(*responded, true)) {
          return;
        }
        if (leased.ok()) {
          on_jobs_leased(worker, *leased);
        }
        schedule_in_worker(worker, think_time(), [this, &worker] { request_jobs(worker); });
      });
  schedule_in_worker(
      worker, kJobRequestTimeout * 3,
      [=, this, &worker, node_incarnation = cluster_.incarnation(node)] {
        if (std::exchange(*responded, true)) {
          return;
        }
        if (cluster_.is_running(node) && cluster_.incarnation(node) == node_incarnation) {
          cluster_.frontend<StreamFrontend>(node)->api().cancel_call(call_id);
        }
        world_.count("stream_take_unheard");
        request_jobs(worker);
      });
}

void StreamWorkload::on_jobs_leased(Worker& worker, const stream::LeasedJobs& leased) {
  for (const stream::Assignment& assignment : leased.jobs) {
    uint64_t number = 0;
    if (!parse_whole_number(assignment.script, number) || !jobs_.contains(number) ||
        jobs_.at(number).name != assignment.job) {
      report_violation("a worker got a job that nobody submitted: " + std::string(assignment.job));
      return;
    }
    world_.count(assignment.attempt > 1 ? "stream_taken_again" : "stream_taken");
    const uint64_t checkpoint = assignment.checkpoint.number;
    record_observation(number, {Index(assignment.token.value()), assignment.token, checkpoint});
    if (checkpoint != 0) {
      record_checkpoint_state(number, checkpoint, assignment.checkpoint.state);
    }
    worker.attempts[assignment.token] = {number, checkpoint, checkpoint, world_.now()};
    schedule_in_worker(worker, think_time(),
                       [this, &worker, token = assignment.token] { run_attempt(worker, token); });
  }
}

void StreamWorkload::send_heartbeat(Worker& worker) {
  schedule_in_worker(worker, worker.lease / 5, [this, &worker] { send_heartbeat(worker); });
  NodeId node;
  StreamFrontend* const frontend = random_frontend<StreamFrontend>(node);
  if (frontend == nullptr) {
    return;
  }
  const HeartbeatTimes times{.sent_at = world_.now(), .last_acked_at = worker.last_acked_at};
  frontend->api().call(
      stream::Heartbeat{worker.name, worker.pool}, {.timeout = kRetryInterval},
      [this, &worker, incarnation = worker.incarnation, times](
          const Result<stream::HeartbeatResult>& heartbeat_result, const state::AnswerOrigin&) {
        if (world_.alive(incarnation) && !world_.paused(incarnation)) {
          on_heartbeat(worker, times, heartbeat_result);
        }
      });
}

void StreamWorkload::on_heartbeat(Worker& worker, const HeartbeatTimes& times,
                                  const Result<stream::HeartbeatResult>& heartbeat_result) {
  if (!heartbeat_result.ok()) {
    if (heartbeat_result.status().code() != Code::kNotFound) {
      return;
    }
    if (times.last_acked_at != Instant() &&
        world_.now() + kLeaseMargin < times.last_acked_at + worker.lease) {
      report_violation(worker.name + " was declared dead before its lease expired");
    }
    world_.count(times.last_acked_at != Instant() ? "stream_worker_lost" : "stream_worker_unknown");
    worker.last_acked_at = {};
    std::erase_if(worker.attempts,
                  [&times](const auto& entry) { return entry.second.started_at < times.sent_at; });
    return;
  }
  worker.last_acked_at = std::max(worker.last_acked_at, times.sent_at);
  std::map<Token, Instant> missing;
  for (const stream::HeartbeatResult::Job& job : heartbeat_result->jobs) {
    if (worker.attempts.contains(job.token)) {
      continue;
    }
    const auto previous = worker.missing_since.find(job.token);
    const Instant since = previous == worker.missing_since.end() ? world_.now() : previous->second;
    missing[job.token] = since;
    // The cluster has assigned this job to the worker, but the worker has not received it. The
    // response to the worker's LeaseJobs request may still be in flight, so return the job to the
    // cluster only after that request has timed out.
    if (world_.now() - since > kJobRequestTimeout * 3) {
      return_job(worker, job.name, job.token);
    }
  }
  worker.missing_since = std::move(missing);
  std::erase_if(worker.attempts, [&](const auto& entry) {
    return entry.second.started_at < times.sent_at &&
           std::ranges::none_of(
               heartbeat_result->jobs,
               [&entry](const auto& job) { return job.token == entry.first; });
  });
}

void StreamWorkload::return_job(Worker& worker, std::string_view job, Token token) {
  NodeId node;
  if (StreamFrontend* const frontend = random_frontend<StreamFrontend>(node)) {
    frontend->api().call(
        stream::EndAttempt{worker.name, worker.pool, job, token, AttemptOutcome::kReturned, {}},
        {.timeout = kJobRequestTimeout},
        [this](const Result<stream::JobEndResult>& ended, const state::AnswerOrigin&) {
          world_.count(ended.ok() ? "stream_returned" : "stream_not_returned");
        });
  }
}

// ---- attempts -----------------------------------------------------------------------------------

void StreamWorkload::run_attempt(Worker& worker, Token token) {
  const auto attempt = worker.attempts.find(token);
  if (attempt == worker.attempts.end()) {
    return;
  }
  TrackedJob& job = jobs_.at(attempt->second.job);
  if (job.fails_permanently) {
    end_attempt(worker, token, AttemptOutcome::kFatal);
  } else if (attempt->second.completed_checkpoint >= job.checkpoint_count) {
    end_attempt(worker, token, AttemptOutcome::kFinished);
  } else if (job.failures < kFailuresPerJobMax && prng_.bernoulli(1, 20)) {
    ++job.failures;
    end_attempt(worker, token, AttemptOutcome::kTransientError);
  } else {
    // Sometimes send two checkpoints at once, without waiting for the first response.
    const uint64_t count = prng_.bernoulli(1, 4) ? 2 : 1;
    const uint64_t next = attempt->second.completed_checkpoint + 1;
    attempt->second.sent_checkpoint = next + count - 1;
    for (uint64_t number = next; number < next + count; ++number) {
      complete_checkpoint(worker, token, number);
    }
  }
}

// Reports checkpoint `number` to the cluster as complete. Retries until the cluster acknowledges it
// or the worker has lost the job.
void StreamWorkload::complete_checkpoint(Worker& worker, Token token, uint64_t number) {
  const auto attempt = worker.attempts.find(token);
  if (attempt == worker.attempts.end() || attempt->second.completed_checkpoint >= number) {
    return;
  }
  schedule_in_worker(worker, kRetryInterval,
                     [=, this, &worker] { complete_checkpoint(worker, token, number); });
  NodeId node;
  StreamFrontend* const frontend = random_frontend<StreamFrontend>(node);
  if (frontend == nullptr) {
    return;
  }
  const uint64_t job_number = attempt->second.job;
  const std::string state = checkpoint_state(token, number);
  frontend->api().call(
      stream::CommitCheckpoint{.worker = worker.name,
                               .pool = worker.pool,
                               .job = jobs_.at(job_number).name,
                               .token = token,
                               .number = number,
                               .state = state},
      {.timeout = kJobRequestTimeout},
      [=, this, &worker, incarnation = worker.incarnation](
          const Result<stream::CommitResult>& completed, const state::AnswerOrigin& origin) {
        if (completed.ok()) {
          world_.count("stream_completed");
          record_observation(job_number, {origin.index, token, number});
          record_checkpoint_state(job_number, number, state);
        } else {
          world_.count("stream_refused_" + std::string(info_of(completed.status().code()).name));
        }
        if (!world_.alive(incarnation)) {
          return;
        }
        const auto current = worker.attempts.find(token);
        if (completed.status().code() == Code::kLeaseLost) {
          worker.attempts.erase(token);
        } else if (completed.ok() && current != worker.attempts.end() &&
                   current->second.completed_checkpoint < number) {
          current->second.completed_checkpoint = number;
          if (number == current->second.sent_checkpoint) {
            const Duration delay = jobs_.at(job_number).is_slow ? worker.lease * 2 : think_time();
            schedule_in_worker(worker, delay, [=, this, &worker] { run_attempt(worker, token); });
          }
        }
      });
}

void StreamWorkload::end_attempt(Worker& worker, Token token, AttemptOutcome outcome) {
  const auto attempt = worker.attempts.find(token);
  if (attempt == worker.attempts.end()) {
    return;
  }
  schedule_in_worker(worker, kRetryInterval,
                     [=, this, &worker] { end_attempt(worker, token, outcome); });
  NodeId node;
  StreamFrontend* const frontend = random_frontend<StreamFrontend>(node);
  if (frontend == nullptr) {
    return;
  }
  const Attempt ending_attempt = attempt->second;
  TrackedJob& job = jobs_.at(ending_attempt.job);
  const bool ends_job = outcome != AttemptOutcome::kTransientError;
  job.may_have_ended |= ends_job;
  frontend->api().call(
      stream::EndAttempt{worker.name, worker.pool, job.name, token, outcome, "no reason"},
      {.timeout = kJobRequestTimeout},
      [=, this, &worker, incarnation = worker.incarnation](
          const Result<stream::JobEndResult>& answer, const state::AnswerOrigin& origin) {
        if (answer.ok()) {
          world_.count("stream_" +
                       std::string(verb::kNamesOf<AttemptOutcome>[static_cast<size_t>(outcome)]));
          record_observation(ending_attempt.job,
                             {origin.index, token, ending_attempt.completed_checkpoint, ends_job});
        }
        const bool has_ended = answer.ok() || answer.status().code() == Code::kLeaseLost;
        if (world_.alive(incarnation) && has_ended) {
          worker.attempts.erase(token);
        }
      });
}

// ---- checks -------------------------------------------------------------------------------------

void StreamWorkload::record_observation(uint64_t number, const JobObservation& event) {
  TrackedJob& job = jobs_.at(number);
  for (const JobObservation& other : job.observations) {
    if (other.log_index == event.log_index) {
      continue;  // the order of commands within one entry is unknown
    }
    const JobObservation& before = other.log_index < event.log_index ? other : event;
    const JobObservation& after = other.log_index < event.log_index ? event : other;
    const std::string label = str_format("{} (script {})", job.name, number);
    if (before.is_end) {
      report_violation(label + " was updated after it had ended");
    } else if (after.token < before.token) {
      report_violation(label + " accepted an update from a superseded worker");
    } else if (after.checkpoint < before.checkpoint) {
      report_violation(str_format("{} went back from checkpoint {} to {}", label, before.checkpoint,
                                  after.checkpoint));
    }
  }
  job.observations.push_back(event);
}

void StreamWorkload::record_checkpoint_state(uint64_t number, uint64_t checkpoint,
                                             std::string_view state) {
  TrackedJob& job = jobs_.at(number);
  const std::string& recorded_state =
      job.checkpoint_states.try_emplace(checkpoint, state).first->second;
  if (recorded_state != state) {
    report_violation(str_format("checkpoint {} of {} was completed twice: {} and {}", checkpoint,
                                job.name, recorded_state, state));
  }
}

std::string StreamWorkload::describe_active_job() {
  for (uint32_t group = 1; group <= cluster_.plan().groups; ++group) {
    const state::LocalReadView view =
        newest_replica_view(GroupId(group), state::ServiceId::kStream);
    const auto* const state = state::machine_cast<stream::State>(view.machine);
    if (state == nullptr) {
      continue;
    }
    const stream::Answer answer = state->query(stream::List{}, view.now);
    for (const stream::JobPage::Summary& job : std::get<stream::JobPage>(answer).jobs) {
      if (stream::is_active(job.job_status.state)) {
        const auto number = static_cast<size_t>(job.job_status.state);
        return str_format("{} is {}", job.name, verb::kNamesOf<stream::JobState>[number]);
      }
    }
  }
  return "";
}

// Describes a job that is still active or was lost, or returns "" if there is none. A job counts as
// lost if it disappeared although no worker or user asked to end it.
std::string StreamWorkload::describe_unfinished() {
  if (std::string active = this->describe_active_job(); !active.empty()) {
    return active;
  }
  for (const auto& [number, job] : jobs_) {
    if (job.is_submitted && !job.may_have_ended) {
      return str_format("{} (script {}) was accepted and then lost", job.name, number);
    }
  }
  return "";
}

}  // namespace quorate::sim
