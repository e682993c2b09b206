// SPDX-License-Identifier: Apache-2.0
// State: the machine of the jobs of one group.
//
// All of it stands in a Table (record.h). Beside that stands what follows from the records: which
// jobs wait in which order, which worker has which jobs, and when what is due.
//
//   1. A job has one attempt at a time; what another token says about it is refused.
//   2. Checkpoints of a job are numbered without a gap, and an attempt begins with the newest one.
//   3. A running job has a worker that is registered.
//   4. due_ holds exactly the ends of the leases of workers, and of the pauses after failures.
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

#include "base/status.h"
#include "service/stream/limits.h"
#include "service/stream/record.h"
#include "service/stream/verbs.h"
#include "state/due.h"
#include "state/machine.h"
#include "state/registry.h"
#include "state/table.h"
#include "verb/machine_verbs.h"

namespace quorate::service::stream {

class State : public MachineVerbs<Command, Query, Answer>, private Table::RestoreObserver {
 public:
  static constexpr ServiceId kService = ServiceId::kStream;
  static constexpr ServiceName kName = {"stream", "jobs", "Streams",
                                        "run SQL over events as they arrive", "streams"};
  using Stats = stream::Stats;
  // All of a pool is in one group.
  [[nodiscard]] static std::string_view home_of(const auto& verb) { return verb.pool; }

  struct Options {
    uint64_t hash_seed = 0;                        // of the table; see Table
    uint64_t bytes_max = limits::kStreamBytesMax;  // the same at all replicas
  };
  State() : State(Options{}) {}
  explicit State(const Options& options)
      : table_(options.hash_seed), bytes_max_(options.bytes_max) {}

  // REQUIRES: the command passed check(). The views of the answer are valid until the next apply().
  [[nodiscard]] Answer apply(const Command& command, const ApplyContext& context);
  // REQUIRES: the query passed check(). The answer's views are valid until the next apply().
  [[nodiscard]] Answer query(const Query& query, Stamp now) const;
  // How many jobs of the pool wait for a worker.
  [[nodiscard]] uint64_t ready(std::string_view pool) const;
  // Grows when a job begins to wait for a worker. Of this process alone; not state.
  [[nodiscard]] uint64_t wake_count() const { return wake_count_; }

  [[nodiscard]] Stamp next_due() const { return due_.next(); }
  [[nodiscard]] std::string due_command(Stamp now) const;
  [[nodiscard]] DueStep due_step(Stamp now, const Heard& heard) const;
  void subjects(const Query& query, std::vector<std::string>& out) const;
  [[nodiscard]] bool has_subject(std::string_view subject) const;

  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze() { return table_.freeze(); }
  void restore_begin() override;
  [[nodiscard]] Status restore_piece(std::string_view piece) {
    return table_.restore_piece(piece, this);
  }
  [[nodiscard]] Status restore_end() { return table_.restore_end(); }
  [[nodiscard]] uint64_t digest() const { return table_.digest(); }
  void check_invariants() const;
  [[nodiscard]] uint64_t work() const { return table_.work(); }
  [[nodiscard]] size_t memory_bytes() const;

 private:
  Answer run(const Submit& command, const ApplyContext& context);
  Answer run(const Cancel& command, const ApplyContext& context);
  Answer run(const Remove& command, const ApplyContext& context);
  Answer run(const Savepoint& command, const ApplyContext& context);
  Answer run(const Take& command, const ApplyContext& context);
  Answer run(const Complete& command, const ApplyContext& context);
  Answer run(const End& command, const ApplyContext& context);
  Answer run(const Leave& command, const ApplyContext& context);
  Answer run(const RunDue& command, const ApplyContext& context);
  Answer run(const Rescale& command, const ApplyContext& context);

  Answer answer(const Info& query) const;
  Answer answer(const List& query) const;
  Answer answer(const Workers& query) const;
  Answer answer(const Beat& query) const;
  Answer answer(const Stats& query) const;
  Answer answer(const GetState& query) const;

  // The record of this kind; its views are valid until the next change.
  template <class Record>
  [[nodiscard]] bool find(Kind kind, const Address& address, Record& record) const;
  // The job whose running attempt this is; lease_lost if there is none. Commands of one entry have
  // one index, so the token alone may not tell two attempts apart.
  template <class V>
  [[nodiscard]] Status find_running(const V& command, JobRecord& job) const;
  // Replaces the record, and what follows from it. The views of `job` may be of the old one.
  void save(const Address& address, const JobRecord& job);
  void save(const Address& address, const WorkerRecord& worker);
  void index(std::string_view key, const JobRecord& job, bool add);

  // Fails if the machine would hold too much with so many bytes more, and without these records.
  [[nodiscard]] Status check_room(uint64_t bytes,
                                  std::initializer_list<std::string> replaced = {}) const;
  [[nodiscard]] Status begin_with(const Submit& command, const Address& job, JobRecord& record);
  [[nodiscard]] std::vector<std::string_view> needed_places(const Address& job) const;
  void save_report(const Address& job, const Complete& command, Stamp at);
  // Fails if another job of the pool may begin with the file of `owner` at this place.
  [[nodiscard]] Status check_unused(const Address& owner, std::string_view place) const;
  // The job waits for a worker again, after a pause.
  static void wait_again(JobRecord& job, const ApplyContext& context, Duration pause);
  // The job is the next of its pool that gets a worker.
  void wait_in_front(std::string_view pool, JobRecord& job, const ApplyContext& context) const;
  void interrupt(std::string_view pool, JobRecord& job, const ApplyContext& context) const;
  // How long a job waits that has failed so often in a row.
  [[nodiscard]] static Duration pause_after(uint64_t failures);
  uint64_t remove_worker(const Address& address, const ApplyContext& context, bool is_lost);
  template <class Change>
  void count(const Change& change);

  bool on_restored(std::string_view key, std::string_view record) override;

  Table table_;
  uint64_t bytes_max_;
  Due due_;  // derived, as all below; items are keys of table_
  size_t jobs_ = 0;
  size_t workers_ = 0;
  // For each pool: turn and name.
  std::map<std::string, std::set<std::pair<uint64_t, std::string>>, std::less<>> waiting_;
  // For each worker's key: names of jobs.
  std::map<std::string, std::set<std::string>, std::less<>> held_;
  uint64_t wake_count_ = 0;
};

[[nodiscard]] Status no_such_job();

static_assert(Machine<State> && Leased<State>);

}  // namespace quorate::service::stream
