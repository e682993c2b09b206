// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/stream_workload.h"

#include <algorithm>
#include <utility>

#include "base/text.h"

namespace quorate::sim {
namespace {

namespace stream = service::stream;
using stream::AttemptOutcome;

constexpr std::string_view kJobPools[] = {"near", "far"};
constexpr uint64_t kSteadyNames = 4;
constexpr uint64_t kFailuresPerJobMax = 2;
// A request is repeated after this time, because its response may never arrive.
constexpr Duration kRepeat = Duration::millis(400);
constexpr Duration kJobTimeout = Duration::seconds(1);
// The tolerance for the difference between the cluster's timestamps and a worker's clock, when
// checking that a lease did not expire early.
constexpr Duration kLeaseMargin = Duration::millis(20);

std::string state_of(Token token, uint64_t number) {
  return std::to_string(token.value()) + "." + std::to_string(number);
}

}  // namespace

StreamWorkload::StreamWorkload(Cluster& cluster)
    : Workload(cluster, cluster.plan().stream_workers), workers_(cluster.plan().stream_workers) {}

void StreamWorkload::start() {
  for (size_t i = 0; i < workers_.size(); ++i) {
    workers_[i].pool = kJobPools[i % std::size(kJobPools)];
    begin(workers_[i]);
  }
  if (!workers_.empty()) {
    submit();
    cancel();
  }
}

void StreamWorkload::stop() {
  stopped_ = true;
  for (const Worker& worker : workers_) {
    world_.resume(worker.life);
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
  world_.after(pause() * 4, [this] { submit(); });
  NodeId node;
  StreamFrontend* const via = any_frontend<StreamFrontend>(node);
  if (via == nullptr) {
    return;
  }
  const uint64_t number = jobs_.size() + 1;
  TrackedJob& job = jobs_[number];
  if (prng_.bernoulli(2, 3)) {
    job.name = "steady-" + std::to_string(prng_.below(kSteadyNames));
  } else {
    job.name = "brief-" + std::to_string(number);
  }
  job.pool = kJobPools[prng_.below(std::size(kJobPools))];
  job.length = 1 + prng_.below(12);
  job.is_slow = prng_.bernoulli(1, 5);
  job.is_fatal = prng_.bernoulli(1, 8);
  const std::string script = std::to_string(number);
  via->api().call(
      stream::Submit{.job = job.name, .script = script, .pool = job.pool, .failures_max = 1'000},
      {.timeout = kJobTimeout},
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
  world_.after(Duration::seconds(1), [this] { cancel(); });
  NodeId node;
  StreamFrontend* const via = any_frontend<StreamFrontend>(node);
  for (auto& [number, job] : jobs_) {
    if (via != nullptr && !job.may_have_ended && job.name.starts_with("brief") &&
        prng_.bernoulli(1, 3)) {
      job.may_have_ended = true;
      via->api().call(
          stream::Cancel{job.name, job.pool}, {.timeout = kJobTimeout},
          [this](const Result<stream::JobEndResult>& ended, const state::AnswerOrigin&) {
            world_.count(ended.ok() ? "stream_cancelled" : "stream_not_cancelled");
          });
      return;
    }
  }
}

// ---- workers ------------------------------------------------------------------------------------

// Starts a worker process with a unique name.
void StreamWorkload::begin(Worker& worker) {
  const std::string_view pool = worker.pool;
  worker = Worker{.life = world_.begin_life(),
                  .name = "worker-" + std::to_string(++last_life_),
                  .pool = pool,
                  .slots = 1 + prng_.below(2),
                  .lease = Duration::millis(prng_.between(500, 1'500))};
  later(worker, pause(), [this, &worker] {
    request_jobs(worker);
    send_heartbeat(worker);
  });
  later(worker, Duration::millis(prng_.between(1'000, 8'000)),
        [this, &worker] { disturb(worker); });
}

// Injects a worker failure: the worker either stalls for longer than its lease, or exits with or
// without notifying the cluster.
void StreamWorkload::disturb(Worker& worker) {
  if (stopped_) {
    return;
  }
  const uint64_t choice = prng_.below(3);
  if (choice == 0) {
    world_.count("stream_stalled");
    const IncarnationId life = worker.life;
    world_.pause(life);
    world_.after(worker.lease * prng_.between(1, 3), [this, life] { world_.resume(life); });
    later(worker, Duration::millis(prng_.between(1'000, 5'000)),
          [this, &worker] { disturb(worker); });
    return;
  }
  NodeId node;
  if (StreamFrontend* const via = any_frontend<StreamFrontend>(node);
      choice == 1 && via != nullptr) {
    via->api().call(stream::Leave{worker.name, worker.pool}, {.timeout = kJobTimeout},
                    [this](const Result<stream::LeaveResult>& left, const state::AnswerOrigin&) {
                      world_.count(left.ok() ? "stream_left" : "stream_left_unheard");
                    });
  }
  world_.end_life(worker.life);
  begin(worker);
}

void StreamWorkload::request_jobs(Worker& worker) {
  NodeId node;
  StreamFrontend* const via = any_frontend<StreamFrontend>(node);
  if (via == nullptr || worker.attempts.size() >= worker.slots) {
    later(worker, Duration::millis(50), [this, &worker] { request_jobs(worker); });
    return;
  }
  const auto heard = std::make_shared<bool>(false);
  const uint64_t wait = via->api().call(
      stream::LeaseJobs{worker.name, worker.pool, worker.slots, worker.lease},
      {.timeout = kJobTimeout, .until = world_.now() + Duration::millis(prng_.between(0, 1'000))},
      [this, &worker, heard, life = worker.life](const Result<stream::LeasedJobs>& taken,
                                                 const state::AnswerOrigin&) {
        if (!world_.alive(life) || std::exchange(*heard, true)) {
          return;
        }
        if (taken.ok()) {
          on_taken(worker, *taken);
        }
        later(worker, pause(), [this, &worker] { request_jobs(worker); });
      });
  later(worker, kJobTimeout * 3, [=, this, &worker, node_life = cluster_.life(node)] {
    if (std::exchange(*heard, true)) {
      return;
    }
    if (cluster_.running(node) && cluster_.life(node) == node_life) {
      cluster_.frontend<StreamFrontend>(node)->api().give_up(wait);
    }
    world_.count("stream_take_unheard");
    request_jobs(worker);
  });
}

void StreamWorkload::on_taken(Worker& worker, const stream::LeasedJobs& taken) {
  for (const stream::Assignment& given : taken.jobs) {
    uint64_t number = 0;
    if (!read_whole(given.script, number) || !jobs_.contains(number) ||
        jobs_.at(number).name != given.job) {
      complain("a worker got a job that nobody submitted: " + std::string(given.job));
      return;
    }
    world_.count(given.attempt > 1 ? "stream_taken_again" : "stream_taken");
    const uint64_t checkpoint = given.checkpoint.number;
    note(number, {Index(given.token.value()), given.token, checkpoint});
    if (checkpoint != 0) {
      note_state(number, checkpoint, given.checkpoint.state);
    }
    worker.attempts[given.token] = {number, checkpoint, checkpoint, world_.now()};
    later(worker, pause(), [this, &worker, token = given.token] { work(worker, token); });
  }
}

void StreamWorkload::send_heartbeat(Worker& worker) {
  later(worker, worker.lease / 5, [this, &worker] { send_heartbeat(worker); });
  NodeId node;
  StreamFrontend* const via = any_frontend<StreamFrontend>(node);
  if (via == nullptr) {
    return;
  }
  const HeartbeatTimes beat{.sent = world_.now(), .heard = worker.heard};
  via->api().call(
      stream::Heartbeat{worker.name, worker.pool}, {.timeout = kRepeat},
      [this, &worker, life = worker.life, beat](
          const Result<stream::HeartbeatResult>& heartbeat_result, const state::AnswerOrigin&) {
        if (world_.alive(life) && !world_.paused(life)) {
          on_heartbeat(worker, beat, heartbeat_result);
        }
      });
}

void StreamWorkload::on_heartbeat(Worker& worker, const HeartbeatTimes& beat,
                                  const Result<stream::HeartbeatResult>& heartbeat_result) {
  if (!heartbeat_result.ok()) {
    if (heartbeat_result.status().code() != Code::kNotFound) {
      return;
    }
    if (beat.heard != Instant() && world_.now() + kLeaseMargin < beat.heard + worker.lease) {
      complain(worker.name + " was declared dead before its lease expired");
    }
    world_.count(beat.heard != Instant() ? "stream_worker_lost" : "stream_worker_unknown");
    worker.heard = {};
    std::erase_if(worker.attempts,
                  [&beat](const auto& one) { return one.second.since < beat.sent; });
    return;
  }
  worker.heard = std::max(worker.heard, beat.sent);
  std::map<Token, Instant> missing;
  for (const stream::HeartbeatResult::Job& job : heartbeat_result->jobs) {
    if (worker.attempts.contains(job.token)) {
      continue;
    }
    const auto known = worker.missing.find(job.token);
    const Instant since = known == worker.missing.end() ? world_.now() : known->second;
    missing[job.token] = since;
    // The cluster has assigned this job to the worker, but the worker has not received it. The
    // response to the worker's LeaseJobs request may still be in flight, so return the job to the
    // cluster only after that request has timed out.
    if (world_.now() - since > kJobTimeout * 3) {
      return_job(worker, job.name, job.token);
    }
  }
  worker.missing = std::move(missing);
  std::erase_if(worker.attempts, [&](const auto& one) {
    return one.second.since < beat.sent &&
           std::none_of(heartbeat_result->jobs.begin(), heartbeat_result->jobs.end(),
                        [&one](const auto& job) { return job.token == one.first; });
  });
}

void StreamWorkload::return_job(Worker& worker, std::string_view job, Token token) {
  NodeId node;
  if (StreamFrontend* const via = any_frontend<StreamFrontend>(node)) {
    via->api().call(
        stream::EndAttempt{worker.name, worker.pool, job, token, AttemptOutcome::kReturned, {}},
        {.timeout = kJobTimeout},
        [this](const Result<stream::JobEndResult>& ended, const state::AnswerOrigin&) {
          world_.count(ended.ok() ? "stream_returned" : "stream_not_returned");
        });
  }
}

// ---- attempts -----------------------------------------------------------------------------------

void StreamWorkload::work(Worker& worker, Token token) {
  const auto attempt = worker.attempts.find(token);
  if (attempt == worker.attempts.end()) {
    return;
  }
  TrackedJob& job = jobs_.at(attempt->second.job);
  if (job.is_fatal) {
    end(worker, token, AttemptOutcome::kFatal);
  } else if (attempt->second.complete >= job.length) {
    end(worker, token, AttemptOutcome::kFinished);
  } else if (job.failures < kFailuresPerJobMax && prng_.bernoulli(1, 20)) {
    ++job.failures;
    end(worker, token, AttemptOutcome::kBroken);
  } else {
    // Sometimes send two checkpoints at once, without waiting for the first response.
    const uint64_t count = prng_.bernoulli(1, 4) ? 2 : 1;
    const uint64_t next = attempt->second.complete + 1;
    attempt->second.sent = next + count - 1;
    for (uint64_t number = next; number < next + count; ++number) {
      complete(worker, token, number);
    }
  }
}

// Reports checkpoint `number` to the cluster as complete. Retries until the cluster acknowledges it
// or the worker has lost the job.
void StreamWorkload::complete(Worker& worker, Token token, uint64_t number) {
  const auto attempt = worker.attempts.find(token);
  if (attempt == worker.attempts.end() || attempt->second.complete >= number) {
    return;
  }
  later(worker, kRepeat, [=, this, &worker] { complete(worker, token, number); });
  NodeId node;
  StreamFrontend* const via = any_frontend<StreamFrontend>(node);
  if (via == nullptr) {
    return;
  }
  const uint64_t of = attempt->second.job;
  const std::string state = state_of(token, number);
  via->api().call(
      stream::CommitCheckpoint{.worker = worker.name,
                               .pool = worker.pool,
                               .job = jobs_.at(of).name,
                               .token = token,
                               .number = number,
                               .state = state},
      {.timeout = kJobTimeout},
      [=, this, &worker, life = worker.life](const Result<stream::CommitResult>& completed,
                                             const state::AnswerOrigin& origin) {
        if (completed.ok()) {
          world_.count("stream_completed");
          note(of, {origin.index, token, number});
          note_state(of, number, state);
        } else {
          world_.count("stream_refused_" + std::string(row_of(completed.status().code()).name));
        }
        if (!world_.alive(life)) {
          return;
        }
        const auto now = worker.attempts.find(token);
        if (completed.status().code() == Code::kLeaseLost) {
          worker.attempts.erase(token);
        } else if (completed.ok() && now != worker.attempts.end() &&
                   now->second.complete < number) {
          now->second.complete = number;
          if (number == now->second.sent) {
            const Duration next = jobs_.at(of).is_slow ? worker.lease * 2 : pause();
            later(worker, next, [=, this, &worker] { work(worker, token); });
          }
        }
      });
}

void StreamWorkload::end(Worker& worker, Token token, AttemptOutcome outcome) {
  const auto attempt = worker.attempts.find(token);
  if (attempt == worker.attempts.end()) {
    return;
  }
  later(worker, kRepeat, [=, this, &worker] { end(worker, token, outcome); });
  NodeId node;
  StreamFrontend* const via = any_frontend<StreamFrontend>(node);
  if (via == nullptr) {
    return;
  }
  const Attempt ended = attempt->second;
  TrackedJob& job = jobs_.at(ended.job);
  const bool is_last = outcome != AttemptOutcome::kBroken;
  job.may_have_ended |= is_last;
  via->api().call(
      stream::EndAttempt{worker.name, worker.pool, job.name, token, outcome, "no reason"},
      {.timeout = kJobTimeout},
      [=, this, &worker, life = worker.life](const Result<stream::JobEndResult>& answer,
                                             const state::AnswerOrigin& origin) {
        if (answer.ok()) {
          world_.count("stream_" +
                       std::string(verb::kNamesOf<AttemptOutcome>[static_cast<size_t>(outcome)]));
          note(ended.job, {origin.index, token, ended.complete, is_last});
        }
        const bool is_over = answer.ok() || answer.status().code() == Code::kLeaseLost;
        if (world_.alive(life) && is_over) {
          worker.attempts.erase(token);
        }
      });
}

// ---- checks -------------------------------------------------------------------------------------

void StreamWorkload::note(uint64_t number, const JobObservation& event) {
  TrackedJob& job = jobs_.at(number);
  for (const JobObservation& other : job.events) {
    if (other.at == event.at) {
      continue;  // the order of commands within one entry is unknown
    }
    const JobObservation& before = other.at < event.at ? other : event;
    const JobObservation& after = other.at < event.at ? event : other;
    const std::string what = job.name + " (script " + std::to_string(number) + ")";
    if (before.is_end) {
      complain(what + " was updated after it had ended");
    } else if (after.token < before.token) {
      complain(what + " accepted an update from a superseded worker");
    } else if (after.checkpoint < before.checkpoint) {
      complain(what + " went back from checkpoint " + std::to_string(before.checkpoint) + " to " +
               std::to_string(after.checkpoint));
    }
  }
  job.events.push_back(event);
}

void StreamWorkload::note_state(uint64_t number, uint64_t checkpoint, std::string_view state) {
  TrackedJob& job = jobs_.at(number);
  const std::string& known = job.states.try_emplace(checkpoint, state).first->second;
  if (known != state) {
    complain("checkpoint " + std::to_string(checkpoint) + " of " + job.name +
             " was completed twice: " + known + " and " + std::string(state));
  }
}

std::string StreamWorkload::active() {
  for (uint32_t group = 1; group <= cluster_.plan().groups; ++group) {
    const state::LocalReadView here = newest(GroupId(group), state::ServiceId::kStream);
    const auto* const state = state::typed<stream::State>(here.machine);
    if (state == nullptr) {
      continue;
    }
    const stream::Answer answer = state->query(stream::List{}, here.now);
    for (const stream::JobPage::Summary& job : std::get<stream::JobPage>(answer).jobs) {
      if (stream::is_active(job.job_status.state)) {
        const auto number = static_cast<size_t>(job.job_status.state);
        return std::string(job.name) + " is " +
               std::string(verb::kNamesOf<stream::JobState>[number]);
      }
    }
  }
  return "";
}

// Describes a job that is still active or was lost, or returns "" if there is none. A job counts as
// lost if it disappeared although no worker or user asked to end it.
std::string StreamWorkload::unfinished() {
  if (std::string active = this->active(); !active.empty()) {
    return active;
  }
  for (const auto& [number, job] : jobs_) {
    if (job.is_submitted && !job.may_have_ended) {
      return job.name + " (script " + std::to_string(number) + ") was accepted and then lost";
    }
  }
  return "";
}

}  // namespace quorate::sim
