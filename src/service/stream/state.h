// SPDX-License-Identifier: Apache-2.0
// State: the replicated state machine for the stream jobs of one group.
//
// All persistent state is in a Table (record.h). The queue of waiting jobs, the jobs of each worker
// and the timers are derived from it. Invariants:
//
//   1. A job has one attempt at a time. Commands with the token of another attempt are rejected.
//   2. Checkpoints of a job are numbered without gaps, and an attempt starts from the newest one.
//   3. The worker of a running job is registered.
//   4. timers_ has one timer for each worker's lease and each failed job's backoff, and no others.
//   5. A stopping job has not ended, and is given only to a worker that can stop it.
#pragma once

#include <cstdint>
#include <initializer_list>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/status.h"
#include "service/stream/limits.h"
#include "service/stream/record.h"
#include "service/stream/verbs.h"
#include "state/deadline_queue.h"
#include "state/machine.h"
#include "state/registry.h"
#include "state/table.h"
#include "verb/verb_machine_base.h"

namespace quorate::service::stream {

class State : public VerbMachineBase<Command, Query, Answer>, private Table::RestoreObserver {
 public:
  static constexpr ServiceId kService = ServiceId::kStream;
  static constexpr ServiceName kName = {"stream", "jobs", "Streams",
                                        "run SQL over events as they arrive", "streams"};
  using Stats = stream::Stats;
  // Returns the name that selects the Raft group for a request. It is the pool, so all jobs and
  // workers of a pool are in one group.
  [[nodiscard]] static std::string_view home_of(const auto& verb) { return verb.pool; }

  struct Options {
    uint64_t bytes_max = limits::kStreamBytesMax;  // must be equal on all replicas
  };
  State() : State(Options{}) {}
  explicit State(const Options& options) : bytes_max_(options.bytes_max) {}

  // String views in the answer are valid until the next apply(). REQUIRES: the command passed
  // check().
  [[nodiscard]] Answer apply(const Command& command, const ApplyContext& context);
  // String views in the answer are valid until the next apply(). REQUIRES: the query passed
  // check().
  [[nodiscard]] Answer query(const Query& query, Stamp now) const;
  // Returns the jobs that a worker is running. The views are valid until the next apply().
  [[nodiscard]] std::vector<PoolScopedName> running_jobs() const;
  // Returns the number of jobs of the pool that wait for a worker.
  [[nodiscard]] uint64_t ready_count(std::string_view pool) const;
  // A counter that increases when a job starts to wait for a worker. A change tells the node that a
  // blocked worker may now get a job. The counter is not replicated.
  [[nodiscard]] uint64_t wake_count() const { return wake_count_; }
  [[nodiscard]] static uint64_t tag_of(std::string_view pool) { return hash64(pool); }
  [[nodiscard]] state::ChangeTags& change_tags() { return change_tags_; }

  [[nodiscard]] Stamp next_due() const { return timers_.next(); }
  [[nodiscard]] std::string due_command(Stamp now) const;
  [[nodiscard]] ExpiryDecision expiry_decision(Stamp now, const HeartbeatView& heartbeats) const;
  void append_renewed_leases(const Query& query, std::vector<std::string>& out) const;
  [[nodiscard]] bool has_lease(std::string_view subject) const;

  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze() { return table_.freeze(); }
  void restore_begin() override;
  [[nodiscard]] Status restore_piece(std::string_view piece) {
    return table_.restore_piece(piece, this);
  }
  [[nodiscard]] Status restore_end() { return table_.restore_end(); }
  [[nodiscard]] bool is_in_use() const { return job_count_ > 0; }
  [[nodiscard]] uint64_t digest() const { return table_.digest(); }
  void check_invariants() const;
  [[nodiscard]] uint64_t work() const { return table_.work(); }
  [[nodiscard]] uint64_t steps() const { return table_.steps(); }
  [[nodiscard]] size_t memory_bytes() const;

 private:
  Answer run(const Submit& command, const ApplyContext& context);
  Answer run(const Cancel& command, const ApplyContext& context);
  Answer run(const Remove& command, const ApplyContext& context);
  Answer run(const Savepoint& command, const ApplyContext& context);
  Answer run(const LeaseJobs& command, const ApplyContext& context);
  Answer run(const CommitCheckpoint& command, const ApplyContext& context);
  Answer run(const ReportHealth& command, const ApplyContext& context);
  Answer run(const EndAttempt& command, const ApplyContext& context);
  Answer run(const Leave& command, const ApplyContext& context);
  Answer run(const RunDue& command, const ApplyContext& context);
  Answer run(const Rescale& command, const ApplyContext& context);

  Answer answer(const Info& query) const;
  Answer answer(const List& query) const;
  Answer answer(const ListWorkers& query) const;
  Answer answer(const Heartbeat& query) const;
  Answer answer(const Stats& query) const;
  Answer answer(const GetState& query) const;

  // Reads a record, or returns false if there is none. String views in `record` are valid until the
  // table changes.
  template <class Record>
  [[nodiscard]] bool find(RecordKind kind, const PoolScopedName& scoped_name, Record& record) const;
  // Reads the job's record. Fails with lease_lost unless the command has the fencing token and the
  // worker name of the job's current attempt. The token alone is not unique: it is a log index, and
  // one log entry can hold several commands.
  template <class V>
  [[nodiscard]] Status find_running(const V& command, JobRecord& job) const;
  // Writes the record and updates the derived indexes. `job` may contain views into the old record.
  void save(const PoolScopedName& scoped_name, const JobRecord& job);
  void save(const PoolScopedName& scoped_name, const WorkerRecord& worker);
  void update_indexes(std::string_view key, const JobRecord& job, bool add);
  void index_worker(std::string_view key, const WorkerRecord& worker);
  void unindex_worker(std::string_view key, const WorkerRecord& worker);

  // Fails if adding `bytes` and removing the records `replaced` would exceed the size limit.
  [[nodiscard]] Status check_capacity(uint64_t bytes,
                                      std::initializer_list<std::string> replaced = {}) const;
  [[nodiscard]] bool is_in_flink(const PoolScopedName& job) const;
  [[nodiscard]] bool may_run_in_flink(const PoolScopedName& scoped_name,
                                      const JobRecord& job) const;
  // Returns the name of the job that the worker should get, or "".
  [[nodiscard]] std::string next_job(const LeaseJobs& command) const;
  [[nodiscard]] Status check_checkpoint_preserved(const Submit& command) const;
  [[nodiscard]] Status set_initial_state(const Submit& command, const PoolScopedName& job,
                                         JobRecord& record);
  [[nodiscard]] std::vector<std::string_view> referenced_state_files(
      const PoolScopedName& job) const;
  void save_report(const PoolScopedName& job, const CommitCheckpoint& command, Stamp now);
  // A job that starts from the state of another job shares that job's state file. Fails if one of
  // the files `paths` of the job `owner` is still needed in this way, and so must not be deleted.
  [[nodiscard]] Status check_files_unreferenced(const PoolScopedName& owner,
                                                const std::vector<std::string_view>& paths) const;
  // Puts the job at the back of the queue once `backoff` has passed.
  static void requeue(JobRecord& job, const ApplyContext& context, Duration backoff);
  // Puts the job at the front of its pool's queue.
  void requeue_at_front(std::string_view pool, JobRecord& job, const ApplyContext& context) const;
  void requeue_interrupted(std::string_view pool, JobRecord& job,
                           const ApplyContext& context) const;
  // Returns the backoff after this number of consecutive failures.
  [[nodiscard]] static Duration backoff_after(uint64_t failures);
  uint64_t remove_worker(const PoolScopedName& scoped_name, const ApplyContext& context,
                         bool is_lost);
  template <class Change>
  void update_counters(const Change& change);

  bool on_restored(std::string_view key, std::string_view record) override;

  Table table_;
  uint64_t bytes_max_;
  // Timers; each item is a key of table_. This and the members below are rebuilt from the table.
  DeadlineQueue timers_;
  size_t job_count_ = 0;
  size_t worker_count_ = 0;
  JobStats stats_;  // without its totals; the console asks for it every second
  // The jobs of each pool that wait for a worker, as pairs of queue position
  // (JobRecord::queue_position) and job name.
  using Queues = std::map<std::string, std::set<std::pair<uint64_t, std::string>>, std::less<>>;
  Queues waiting_by_pool_;
  // The same for stopping jobs, which wake no worker.
  Queues stopping_by_pool_;
  // The names of the running jobs, by the table key of their worker.
  std::map<std::string, std::set<std::string>, std::less<>> jobs_by_worker_;
  uint64_t wake_count_ = 0;
  state::ChangeTags change_tags_;
};

[[nodiscard]] Status no_such_job();

static_assert(Machine<State> && HasLeases<State>);

}  // namespace quorate::service::stream
