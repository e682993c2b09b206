// SPDX-License-Identifier: Apache-2.0
// Jobs: users submit jobs, and workers run them, through random nodes.
//
// A worker is a process outside the cluster. It waits for jobs, sends heartbeats, and completes one
// checkpoint after the other; now and then it stalls, dies or leaves. The result of its computation
// does not matter here: the state of a checkpoint names the attempt that wrote it. The checks are:
//
//   one attempt  once a job was given to another worker, no request of the earlier one counts
//   no way back  every attempt begins with the newest complete checkpoint; their numbers only grow
//   one state    a checkpoint is completed once, however often a worker reports it
//   the end      a job that has finished, or that cannot work, is given to no worker
//   leases       a worker whose heartbeat arrived is not lost before its lease has expired
//   no loss      a healed cluster brings every job to its end
//
// Answers arrive in any order, so they are compared by the index at which the group gave them.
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

class Jobs final : public Workload {
 public:
  explicit Jobs(Cluster& cluster);

  void start() override;
  // Submits no new jobs and ends no worker any more; existing jobs continue until idle().
  void stop() override;
  [[nodiscard]] bool idle() override { return workers_.empty() || unfinished().empty(); }
  [[nodiscard]] std::string unfinished() override;

 private:
  // An answer of the cluster about a job, at one index of its group.
  struct Event {
    Index at;
    Token token;  // of the attempt
    uint64_t checkpoint = 0;
    bool is_end = false;
  };
  // One job per submission; the number of the submission is its script.
  struct Job {
    std::string name = {};
    std::string_view pool = {};
    uint64_t length = 0;   // in checkpoints
    bool is_slow = false;  // a checkpoint takes longer than a lease
    bool is_hopeless = false;
    bool is_submitted = false;    // the submission was acknowledged
    bool may_have_ended = false;  // a client has requested its end
    uint64_t failures = 0;
    std::vector<Event> events = {};
    std::map<uint64_t, std::string> states = {};  // of the complete checkpoints
  };
  struct Attempt {
    uint64_t job = 0;
    uint64_t complete = 0;  // the newest checkpoint that is known to be complete
    uint64_t sent = 0;
    Instant since = {};
  };
  struct Worker {
    LifeId life = {};
    std::string name = {};
    std::string_view pool = {};
    uint64_t slots = 1;
    Duration lease = {};
    Instant heard = {};  // when the last acknowledged heartbeat was sent; zero: never
    std::map<Token, Attempt> attempts = {};
    std::map<Token, Instant> missing = {};  // jobs that only the cluster lists, and since when
  };

  struct Beat {
    Instant sent;
    Instant heard;  // Worker::heard when this was sent
  };

  void submit();
  void cancel();

  void begin(Worker& worker);
  void disturb(Worker& worker);
  void request_jobs(Worker& worker);
  void on_taken(Worker& worker, const service::stream::Taken& taken);
  void beat(Worker& worker);
  void on_beat(Worker& worker, const Beat& beat, const Result<service::stream::Beaten>& beaten);
  void work(Worker& worker, Token token);
  void complete(Worker& worker, Token token, uint64_t number);
  void end(Worker& worker, Token token, service::stream::Outcome outcome);
  void return_job(Worker& worker, std::string_view job, Token token);

  void note(uint64_t job, const Event& event);
  void note_state(uint64_t job, uint64_t number, std::string_view state);
  // A job that is active according to the replicas that have applied most, or "".
  [[nodiscard]] std::string active();
  // Runs the action if the worker is still alive then; later if it stalls.
  void later(const Worker& worker, Duration delay, World::Action action) {
    world_.after(worker.life, delay, std::move(action));
  }

  std::vector<Worker> workers_;
  std::map<uint64_t, Job> jobs_;  // by number
  uint64_t last_life_ = 0;
};

}  // namespace quorate::sim
