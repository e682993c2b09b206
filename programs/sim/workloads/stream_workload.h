// SPDX-License-Identifier: Apache-2.0
// StreamWorkload: the workload for the stream service. Users submit jobs, and workers run them.
// Both use random nodes.
//
// A worker is a process outside the cluster. It waits for jobs, sends heartbeats, and completes one
// checkpoint after the other; now and then it stalls, dies or leaves. Workers compute nothing: the
// state that they store in a checkpoint only identifies the attempt (the execution of the job) that
// wrote it. The checks are:
//
//   one attempt  once a job is reassigned, all requests of its previous worker are rejected
//   no way back  attempts begin at the newest complete checkpoint; checkpoint numbers only grow
//   one state    a checkpoint is completed once, however often a worker reports it
//   the end      a job that has finished or failed permanently is not assigned again
//   leases       a worker whose heartbeat arrived is not declared dead before its lease expires
//   no loss      a healed cluster eventually ends every job
//
// Responses arrive in any order, so the checks order them by the log index at which they were
// produced.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "programs/sim/workloads/services.h"
#include "programs/sim/world/cluster.h"
#include "programs/sim/world/workload.h"
#include "service/stream/state.h"

namespace quorate::sim {

using StreamFrontend = VerbFrontend<service::stream::State>;

class StreamWorkload final : public Workload {
 public:
  explicit StreamWorkload(Cluster& cluster);

  void start() override;
  // After this call, no job is submitted and no worker is killed. Existing jobs keep running.
  void stop() override;
  [[nodiscard]] bool idle() override { return workers_.empty() || describe_unfinished().empty(); }
  [[nodiscard]] std::string describe_unfinished() override;

 private:
  // One response of the cluster about a job, with the log index (`log_index`) at which it was
  // produced.
  struct JobObservation {
    Index log_index;
    Token token;  // the fencing token of the attempt
    uint64_t checkpoint = 0;
    bool is_end = false;
  };
  // One submitted job. The job's script is just the job's number, so that a worker can distinguish
  // jobs with the same name.
  struct TrackedJob {
    std::string name = {};
    std::string_view pool = {};
    uint64_t checkpoint_count = 0;  // the job finishes after this many checkpoints
    bool is_slow = false;           // the time between checkpoints is longer than a lease
    bool fails_permanently = false;
    bool is_submitted = false;    // the submission was acknowledged
    bool may_have_ended = false;  // a request to cancel or end the job has been sent
    uint64_t failures = 0;
    std::vector<JobObservation> observations = {};
    // The state of each completed checkpoint, by number.
    std::map<uint64_t, std::string> checkpoint_states = {};
  };
  struct Attempt {
    uint64_t job = 0;
    uint64_t completed_checkpoint = 0;  // the newest checkpoint that is known to be complete
    uint64_t sent_checkpoint = 0;
    Instant started_at = {};
  };
  struct Worker {
    IncarnationId incarnation = {};
    std::string name = {};
    std::string_view pool = {};
    uint64_t slots = 1;
    Duration lease = {};
    Instant last_acked_at = {};  // when the last acknowledged heartbeat was sent; zero: never
    std::map<Token, Attempt> attempts = {};
    // Jobs that the cluster has assigned to this worker but that the worker has not received, each
    // with the time when this was first noticed.
    std::map<Token, Instant> missing_since = {};
  };

  struct HeartbeatTimes {
    Instant sent_at;
    Instant last_acked_at;  // Worker::last_acked_at when this was sent
  };

  void submit();
  void cancel();

  void start_worker(Worker& worker);
  void inject_worker_failure(Worker& worker);
  void request_jobs(Worker& worker);
  void on_jobs_leased(Worker& worker, const service::stream::LeasedJobs& leased);
  void send_heartbeat(Worker& worker);
  void on_heartbeat(Worker& worker, const HeartbeatTimes& times,
                    const Result<service::stream::HeartbeatResult>& heartbeat_result);
  void run_attempt(Worker& worker, Token token);
  void complete_checkpoint(Worker& worker, Token token, uint64_t number);
  void end_attempt(Worker& worker, Token token, service::stream::AttemptOutcome outcome);
  void return_job(Worker& worker, std::string_view job, Token token);

  void record_observation(uint64_t job, const JobObservation& event);
  void record_checkpoint_state(uint64_t job, uint64_t number, std::string_view state);
  // Describes a job that is still waiting or running according to the most up-to-date replicas, or
  // returns "".
  [[nodiscard]] std::string describe_active_job();
  // Schedules the action to run in the worker's process after `delay`. The action is dropped if the
  // worker dies, and postponed while the worker is stalled.
  void schedule_in_worker(const Worker& worker, Duration delay, World::Action action) {
    world_.schedule_after(worker.incarnation, delay, std::move(action));
  }

  std::vector<Worker> workers_;
  std::map<uint64_t, TrackedJob> jobs_;  // by number
  uint64_t last_incarnation_ = 0;
};

}  // namespace quorate::sim
