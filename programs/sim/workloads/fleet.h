// SPDX-License-Identifier: Apache-2.0
// Fleet: users submit runs of tasks, and workers run them, through random nodes.
//
// A worker is a process outside the cluster. It takes tasks for which it has room, sends
// heartbeats, and reports results until a node has confirmed them. Now and then it stalls, or dies
// and comes back with the results that it had written to its disk. The checks are:
//
//   once         the result of a task counts once, and never that of an attempt with a successor
//   no loss      a healed cluster ends every run, and each of its tasks has a verdict
//   truth        the verdict is the one that was reported by the attempt that counts
//   order        a task begins after those that it waits for
//   capacity     no worker has more than it can hold; no two tasks or processes have the same lock,
//                even if one of them is being stopped
//   events       a client that follows a run, at any nodes, sees the end of each task exactly once
//   leases       a worker whose heartbeat arrived is not lost before its lease has expired
//
// Answers arrive in any order, so they are compared by the index at which the group gave them.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "programs/sim/workloads/services.h"
#include "programs/sim/world/cluster.h"
#include "programs/sim/world/workload.h"
#include "service/task/state.h"

namespace quorate::sim {

using TaskFrontend = VerbFrontend<service::task::State>;

class Fleet final : public Workload {
 public:
  explicit Fleet(Cluster& cluster);

  void start() override;
  // Submits no new runs and ends no worker any more; existing runs continue until idle().
  void stop() override;
  [[nodiscard]] bool idle() override { return workers_.empty() || unfinished().empty(); }
  [[nodiscard]] std::string unfinished() override;

 private:
  using Attempt = service::task::Attempt;
  using Named = std::pair<std::string_view, Attempt>;  // each pool has numbers of its own
  using TaskNumber = service::task::TaskNumber;
  using Sequence = service::task::Sequence;

  struct Task {
    uint64_t cpu = 1;
    std::string lock = {};
    std::vector<TaskNumber> after = {};
    bool needs_success = false;  // of the tasks that it waits for
    Attempt counted = {};
  };
  struct Run {
    std::string name = {};
    std::string_view pool = {};
    std::vector<Task> tasks = {};
    uint64_t retries = 0;
    uint64_t sent = 0;          // tasks that the cluster has
    bool is_cancelled = false;  // a user has requested that
    Sequence seen = {};         // the last event that its follower has seen
    std::set<TaskNumber> ended = {};
    bool is_over = false;
  };
  // An attempt that a worker was given. While it is certain, only its worker can have ended it: the
  // worker has neither died, nor been lost, nor given it back.
  struct Lease {
    uint64_t run = 0;
    Index at = {};
    bool is_certain = true;
    Sequence instance = {};  // of the worker
    service::task::Verdict reported = {};
  };
  struct Worker {
    LifeId life = {};
    std::string name = {};
    std::string_view pool = {};
    uint64_t cpu = 1;
    Sequence instance = {};
    uint64_t takes = 0;
    bool is_pushed = false;  // it gets tasks without asking ...
    Sequence last = {};      // ... after this lease
    Instant heard = {};      // when the last acknowledged heartbeat was sent; zero: never
    std::set<Attempt> running = {};
    std::set<Attempt> done = {};  // their results are on the disk
    std::set<Attempt> stopping = {};
    std::set<Attempt> refused = {};  // they were stopped before they came
  };

  void submit();
  void send(uint64_t number);
  void cancel(uint64_t number);
  void follow(uint64_t number);
  void on_events(uint64_t number, const service::task::EventPage& page);
  void audit(uint64_t number, uint64_t after);
  void check_proof(Run& run, const service::task::Proof& proof,
                   std::map<TaskNumber, service::task::Proof>& proofs);

  void begin(Worker& worker);
  void disturb(Worker& worker);
  void enlist(Worker& worker);
  void request_tasks(Worker& worker);
  void on_taken(Worker& worker, const service::task::Taken& taken, Index at);
  void check_locks(const Worker& worker, const Attempt& attempt);
  [[nodiscard]] bool is_registered(const Worker& worker) const;
  void stop_process(Worker& worker, const Attempt& attempt);
  void confirm_stop(const Worker& worker, const Attempt& attempt);
  void beat(Worker& worker);
  void on_beat(Worker& worker, Instant sent, const Result<service::task::Beaten>& beaten, Index at);
  void check_living(const Worker& worker, const std::vector<Attempt>& living, Index at);
  void finish(Worker& worker, const Attempt& attempt);
  void report(Worker& worker);
  void on_fate(const Named& attempt, service::task::Fate fate, Index at);
  // The worker's tasks may have been given to others by now.
  void doubt(const Worker& worker);

  [[nodiscard]] Task& task_of(const Named& attempt);
  // Runs the action if the worker is still alive then; later if it stalls.
  void later(const Worker& worker, Duration delay, World::Action action) {
    world_.after(worker.life, delay, std::move(action));
  }

  std::vector<Worker> workers_;
  std::map<uint64_t, Run> runs_;  // by their names
  std::map<Named, Lease> leases_;
  std::map<uint64_t, std::map<TaskNumber, service::task::Proof>> proofs_;
};

}  // namespace quorate::sim
