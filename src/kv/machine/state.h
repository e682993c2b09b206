// SPDX-License-Identifier: Apache-2.0
// State: the key-value state machine of one Raft group.
//
// All records are in one Table (record.h), so that the table's snapshot and digest cover all of
// them. The only other replicated state is the revision. State owns the components below, and
// dispatches each command or query to one of them. A component only depends on those listed below
// it:
//
//   BackedKeys                        keyspaces with a backing store
//   KeyCommandExecutor  KeyspaceExecutor  KeyQueryExecutor  RedisExecutor
//   UndoLog                           rolls changes back
//   KeyStore                          changes and expires keys
//   KeyspaceTable  SecondaryIndexes   sizes and quotas; indexes
//   ValueSpiller                      moves values to disk
//   RedisRows                         collection elements, subscriptions
//   Table  ChangeSequencer            records; revision and history
//
// Invariants:
//   1. A write never takes a keyspace over its quota, unless the keyspace has an eviction policy.
//      A write never changes a dropped keyspace.
//   2. The work of one command is at most limits::kKvWorkBytesMax. Once the commands of a log entry
//      have reached kKvEntryWorkBytesMax together, its remaining commands are rejected and change
//      nothing. redis_executor.h describes the limits for Redis commands.
//
// A snapshot consists of the format version u8 (currently 5), the revision u64, and the snapshot of
// the table (table.h).
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/function.h"
#include "base/status.h"
#include "kv/machine/backed_keys.h"
#include "kv/machine/key_command_executor.h"
#include "kv/machine/key_query_executor.h"
#include "kv/machine/key_store.h"
#include "kv/machine/keyspace_executor.h"
#include "kv/machine/undo_log.h"
#include "kv/machine/value_spiller.h"
#include "kv/verbs/commands.h"
#include "kv/verbs/results.h"
#include "state/machine.h"
#include "state/proposer.h"
#include "state/registry.h"
#include "state/table.h"
#include "verb/verb_machine_base.h"

namespace quorate::kv {

class LargeReplyStore;
class RedisExecutor;

class State : public VerbMachineBase<Command, Query, Answer>, private Table::RestoreObserver {
 public:
  struct Options {
    size_t history_bytes_max = limits::kKvHistoryBytesMax;
    // Building an index, clearing an index and erasing dropped data are split into many small
    // commands. This is the maximum number of items that one such command processes.
    uint64_t cleanup_batch_size = limits::kExpireItemsMax;
    // The factory for the Lua interpreter. It is called when this replica first runs a script as
    // the leader. Without a factory, scripts are rejected.
    std::unique_ptr<redis::Interpreter> (*make_interpreter)() = nullptr;
    redis::WorkBudget budget = {};             // must be the same on all replicas
    LargeReplyStore* large_replies = nullptr;  // if null, reads have the reply limit of writes
    // If set, this is the machine of a volatile group (volatile_rules.h), and its first revision.
    Revision volatile_first_revision = {};
    std::shared_ptr<state::WriteBuffer> write_buffer = {};  // set for such a machine
    state::SpillDisk* disk =
        nullptr;  // if null, all values stay in memory; a volatile group has none
  };
  State() : State(Options{}) {}
  explicit State(const Options& options);
  ~State() override;

  // Decodes a command from the log. Unlike the version in the base class, it also fails if the
  // command contains a Redis command that this release does not know.
  [[nodiscard]] static Result<Command> decode_command(std::string_view bytes);
  // REQUIRES: the command passed check(). The answer's views are valid until the next apply().
  [[nodiscard]] Answer apply(const Command& command, const ApplyContext& context);
  // A fast path for Put, the most frequent command: decodes it, applies it and encodes the answer.
  // Returns false, and does nothing, for any other command. See the concept `HasFastPath` in
  // registry.h.
  [[nodiscard]] bool try_fast_apply(std::string_view bytes, const ApplyContext& context,
                                    std::string* answer);
  [[nodiscard]] static bool is_fast_command(std::string_view bytes);
  // The hooks for speculative execution and prefetching. They are documented in the interface
  // AnyMachine (state/machine.h).
  [[nodiscard]] static ExecutionMode execution_mode_of(std::string_view command);
  void begin_speculation();
  void speculate(std::string_view command, const ApplyContext& context, SpeculationResult& result);
  void end_speculation(Yielder* yielder);
  void prefetch_self(int step) const;
  // Prefetches the table slot for a Put, and returns a hint for prefetch_more().
  [[nodiscard]] uint64_t prefetch(std::string_view bytes) const;
  void prefetch_more(uint64_t hint) const { table_.prefetch_entry(hint); }
  // See KeyStore::prefetch().
  void prefetch_keys(KeyspaceId keyspace, std::span<const std::string_view> names) const {
    keys_.prefetch(keyspace, names);
  }
  // REQUIRES: the query passed check().
  [[nodiscard]] Answer query(const Query& query, Stamp now) const;
  // Reads a key without the overhead of query(). The item's found() is false if the key does not
  // exist. A compressed value is decompressed into a temporary buffer. That buffer survives the
  // next call of get(), but later calls may free it.
  [[nodiscard]] Item get(KeyspaceId keyspace, std::string_view key, Stamp now) const {
    return queries_.get(keyspace, key, now);
  }
  // Like get(), but keeps the items from earlier calls valid, so that several keys can be read
  // together. The items stay valid until the next get() or query(). An item includes the key's
  // value only if `query.with_value` is set.
  [[nodiscard]] Item get_additional(const Get& query, Stamp now) const {
    return queries_.get_keeping_earlier_values(query, now);
  }
  // Runs one Redis command as a read, using the keyspace and rights in `batch`. If the outcome is
  // kDone, the command's keyspace hits and misses are added to `lookups`.
  [[nodiscard]] redis::Outcome read(const RedisBatch& batch, redis::Arguments words,
                                    const LocalReadView& at, redis::ReplyWriter& reply,
                                    redis::LookupCounters& lookups) const;
  [[nodiscard]] Stamp take_observed_expiry() const { return keys_.take_observed_expiry(); }

  [[nodiscard]] Revision revision() const { return sequencer_.revision(); }
  [[nodiscard]] const Table& table() const { return table_; }
  [[nodiscard]] const ChangeHistory& history() const { return sequencer_.history(); }
  [[nodiscard]] const ChangeHistory& pubsub_history() const { return sequencer_.pubsub_history(); }
  // The usage of one keyspace, as in the answer to Stats but without the group's revisions.
  [[nodiscard]] KeyspaceUsage usage(KeyspaceId keyspace) const {
    return keyspaces_.usage(keyspace);
  }
  // The number of keys and bytes in all keyspaces.
  [[nodiscard]] KeyspaceUsage usage() const { return keyspaces_.usage(); }
  [[nodiscard]] const FenceTotals& fences() const { return keyspaces_.fences(); }
  [[nodiscard]] const KeyspaceTable& keyspaces() const { return keyspaces_; }
  // Returns a setting of CONFIG SET, or an empty string if it was never set.
  [[nodiscard]] std::string_view redis_setting(KeyspaceId keyspace, std::string_view name) const;
  // Changes whenever a setting of a volatile keyspace may have changed.
  [[nodiscard]] uint64_t settings_version() const {
    return keyspaces_.volatile_change_count() + rows_.setting_changes();
  }
  // True if the keyspace was dropped and its last key is gone.
  [[nodiscard]] bool is_dropped(KeyspaceId keyspace) const { return queries_.is_dropped(keyspace); }
  // False from the moment that the keyspace is dropped, before its keys are removed.
  [[nodiscard]] bool is_live(KeyspaceId keyspace) const { return keyspaces_.is_live(keyspace); }

  // Returns the time at which background work is next due. It is capped at the year 2262, so that
  // the time until then fits into a Duration.
  [[nodiscard]] Stamp next_due() const;
  [[nodiscard]] ExpiryDecision expiry_decision(Stamp now, const HeartbeatView& heartbeats) const;
  [[nodiscard]] std::string due_command(Stamp now) const;
  // A node process keeps its Pub/Sub subscriptions alive with heartbeats, like a lease. If `query`
  // is such a heartbeat, appends the name of that lease (its "subject": the id of the process) to
  // `out`, so that the leader renews the lease.
  void append_renewed_leases(const Query& query, std::vector<std::string>& out) const;
  [[nodiscard]] bool has_lease(std::string_view subject) const;
  // Returns the ids of the listeners that have subscriptions (redis/messages.h).
  [[nodiscard]] std::vector<uint64_t> listeners() const;
  // A counter that grows with each Pub/Sub message, and with each change that may unblock a waiting
  // command such as BLPOP.
  [[nodiscard]] uint64_t wake_count() const { return sequencer_.wake_count(); }
  // Returns 1 if the wait of a client of the cache is over. markers.h describes the subjects.
  [[nodiscard]] uint64_t ready_count(std::string_view subject) const;
  [[nodiscard]] state::ChangeTags& change_tags() { return keys_.change_tags(); }
  // If true, get() does not know the keys of the keyspace, and the caller must use query().
  [[nodiscard]] bool is_backed(KeyspaceId keyspace) const { return backed_.contains(keyspace); }

  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze();
  void restore_begin() override;
  [[nodiscard]] Status restore_piece(std::string_view piece);
  [[nodiscard]] Status restore_end();
  // Raises the revision to at least `floor`, and drops the history. This bypasses the log, so it
  // may only be used to prepare a backup for a restore, before the state is replicated.
  void raise_revision(Revision floor) { sequencer_.reset(std::max(floor, revision())); }
  [[nodiscard]] bool is_in_use() const { return usage().keys > 0; }
  [[nodiscard]] uint64_t digest() const { return keys_.digest(); }
  void check_invariants() const;
  [[nodiscard]] uint64_t work() const { return table_.work() - yieldable_work_; }
  [[nodiscard]] uint64_t steps() const { return keys_.total_steps(); }
  [[nodiscard]] bool has_indexes(KeyspaceId keyspace) const {
    return !indexes_.indexes_of(keyspace).empty();
  }
  [[nodiscard]] size_t memory_bytes() const;
  struct MemoryStats {
    // The part of memory_bytes() that counts against the node's limit. It leaves out free blocks
    // and temporary buffers, because evicting keys would not reduce them.
    uint64_t used_bytes = 0;
    uint64_t evictable_bytes = 0;  // an estimate of the part that eviction can free
    uint64_t evicted_keys = 0;     // by this replica, since it was created
    uint64_t expired_keys = 0;     // counted in the same way as evicted_keys
    uint64_t flushed_keys = 0;     // deleted by a flush, but not freed yet
  };
  [[nodiscard]] MemoryStats memory_stats() const;
  // Returns a command that makes the group evict enough keys to free about `bytes` of memory on
  // this replica.
  [[nodiscard]] SetEvictionTarget eviction_target_to_free(uint64_t bytes) const;
  [[nodiscard]] bool wants_compaction() const {
    return keys_.wants_compaction() || table_.has_cold_garbage() || table_.wants_reload() ||
           spiller_.wants_step();
  }
  void compact();

  [[nodiscard]] uint64_t spilled_bytes() const { return table_.spilled_bytes(); }
  // Brings this replica's part of the node's TableSpillBudget up to date.
  void report_to_spill_budget() const;
  // Implements AnyMachine::try_query() for a table that has spilled. `attempt` runs the query.
  [[nodiscard]] bool try_cold_query(std::string_view bytes, Stamp now,
                                    state::ColdReadProgress& progress,
                                    UniqueFunction<void()> attempt) const;

 private:
  [[nodiscard]] bool try_begin_command(const ApplyContext& context);
  void spill_if_needed();
  template <class V>
  Answer run(const V& command, const ApplyContext& context);
  // The memory that the table's records and expiry queues occupy on this replica. It is roughly
  // proportional to the table's logical size, nominal_bytes().
  [[nodiscard]] uint64_t record_memory_bytes() const {
    return table_.used_bytes() + keys_.expiry_queue().used_bytes() +
           keys_.field_expiry_queue().used_bytes();
  }
  bool on_header(std::string_view header) override;
  bool on_restored(std::string_view key, std::string_view record) override {
    return keys_.update_derived_state(key, record, 1);
  }

  Table table_;
  ChangeSequencer sequencer_;
  RedisRows rows_{table_, sequencer_};
  ValueSpiller spiller_;
  KeyspaceTable keyspaces_{table_, rows_.eviction()};
  SecondaryIndexes indexes_{table_};
  KeyStore keys_{table_, sequencer_, rows_, keyspaces_, indexes_};
  UndoLog undo_{table_, sequencer_, keys_};
  KeyCommandExecutor key_commands_{keys_};
  KeyspaceExecutor keyspace_commands_{keys_, sequencer_, rows_, keyspaces_, indexes_};
  KeyQueryExecutor queries_{keys_};
  BackedKeys backed_;
  std::unique_ptr<RedisExecutor> redis_;
  // work() counts the table lookups and cursor steps that block the event loop. This is the number
  // that it leaves out, because they were made by commands that can yield to the loop.
  uint64_t yieldable_work_ = 0;
  uint64_t cleanup_batch_size_;  // not replicated: each command carries its own limit
};

static_assert(Machine<State>);

}  // namespace quorate::kv
