// SPDX-License-Identifier: Apache-2.0
// RedisExecutor: the part of the key-value state machine that executes batches of Redis commands
// (RedisBatch). A batch is applied from the log, run as a read, or run speculatively on the leader.
// RedisExecutor also does background work: it frees the elements of deleted collections, puts back
// elements whose blocking pop was not acknowledged, removes the subscriptions of dead nodes, and
// evicts keys.
//
// RedisStore: the interface through which Redis commands read and write one keyspace.
//
// The replicated state is in KeyStore and RedisRows. RedisExecutor only owns the Lua interpreter
// and the buffers that its answers point into.
//
// A redis::WorkBudget limits the work and memory of commands as follows:
//   1. A transaction has one budget for all its commands. In a pipeline, each command and each
//      transaction has its own. A transaction or command that exceeds its budget is rolled back.
//   2. A pipeline stops early once it has used a small fraction of a budget. Likewise, once a log
//      entry has used a small fraction of a budget, its remaining batches fail with an overload
//      error. So applying one entry costs little more than one budget.
//   3. A script's recorded writes are replayed without a budget, because the leader has already
//      enforced one when it ran the script.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "kv/machine/key_store.h"
#include "kv/machine/large_reply.h"
#include "kv/machine/prefetching_reader.h"
#include "kv/machine/undo_log.h"
#include "redis/cursors.h"
#include "redis/interpreter.h"
#include "state/proposer.h"

namespace quorate::kv {

// Many copies below this size are a normal load, which only the redis::WorkBudget limits. A node
// throttles larger ones, and they count against limits::kKvWorkBytesMax in a transaction.
inline constexpr uint64_t kLargeCopyBytes = 128 * 1024;

class RedisExecutor final : private KeyStore::EventPublisher {
 public:
  using MakeInterpreter = std::unique_ptr<redis::Interpreter> (*)();
  struct Options {
    MakeInterpreter make_interpreter = nullptr;
    redis::WorkBudget budget = {};
    LargeReplyStore* large_replies = nullptr;
  };
  RedisExecutor(KeyStore& keys, ChangeSequencer& sequencer, RedisRows& rows, UndoLog& undo,
                const Options& options)
      : keys_(keys),
        sequencer_(sequencer),
        rows_(rows),
        undo_(undo),
        make_interpreter_(options.make_interpreter),
        budget_(options.budget),
        large_replies_(options.large_replies) {
    keys.set_publisher(this);
  }

  // ---- commands ---------------------------------------------------------------------------------
  // These implement the corresponding methods of State.
  [[nodiscard]] static ExecutionMode execution_mode_of(std::string_view command);
  [[nodiscard]] redis::Outcome read(const RedisBatch& batch, redis::Arguments words,
                                    const LocalReadView& at, redis::ReplyWriter& reply,
                                    redis::LookupCounters& lookups);
  [[nodiscard]] Answer run(const RedisBatch& command, const ApplyContext& context);
  [[nodiscard]] Answer run_query(const RedisBatch& query, Stamp now);
  // While this is set, a query that has waited for the disk too often leaves its next attempt to
  // the caller's Table::BlockingReadLimit. Otherwise its sender would need a leader to continue.
  void set_reads_stay_local(bool stay_local) { reads_stay_local_ = stay_local; }
  void begin_speculation();
  // Executes one encoded command, such as a script, on the leader before it is logged, to find out
  // which writes to replicate. `apply` must apply a decoded command of any type to the state
  // machine.
  void speculate(std::string_view bytes, const ApplyContext& context, SpeculationResult& result,
                 const std::function<Answer(const Command&)>& apply);
  void end_speculation(Yielder* yielder);

  // ---- background work --------------------------------------------------------------------------
  [[nodiscard]] Answer run(const AcknowledgePops& command, const ApplyContext& context);
  [[nodiscard]] Answer run(const SweepDeleted& command, const ApplyContext& context);
  [[nodiscard]] Answer run(const DropSubscriptions& command, const ApplyContext& context);
  [[nodiscard]] Answer run(const Evict& command, const ApplyContext& context);
  [[nodiscard]] Answer run(const SetEvictionTarget& command, const ApplyContext& context);
  [[nodiscard]] Stamp next_due() const;
  [[nodiscard]] bool is_eviction_due() const;
  // True if SweepDeleted has work: flushed keys, or the elements of deleted collections.
  [[nodiscard]] bool has_garbage() const {
    return rows_.has_garbage() || !keys_.keyspaces().flushes().empty();
  }
  // Chooses the next background command that the leader should propose, if any. `sweep_items`
  // limits the steps of one SweepDeleted command (see RedisRows::sweep()).
  [[nodiscard]] ExpiryDecision next_background_command(Stamp now, const HeartbeatView& heartbeats,
                                                       uint64_t sweep_items) const;

  [[nodiscard]] uint64_t evicted_keys() const { return evicted_keys_; }
  [[nodiscard]] size_t memory_bytes() const {
    return replies_.capacity() + effects_.capacity() + value_copy_.capacity();
  }

 private:
  friend class RedisStore;

  // Executes the Redis commands in `batch`. Fails if a transaction (an atomic RedisBatch) exceeds a
  // limit; the caller must then undo its changes.
  [[nodiscard]] Result<RedisBatchResult> execute_batch(const RedisBatch& batch,
                                                       redis::BatchContext& context);
  // These two are the parts of execute_batch() that run the commands, and record the outcome in
  // `result`.
  [[nodiscard]] Status run_commands(const RedisBatch& batch, redis::BatchContext& context,
                                    redis::ReplyWriter& reply, RedisBatchResult& result);
  [[nodiscard]] Status run_large_read(const RedisBatch& batch, redis::BatchContext& context,
                                      redis::ReplyWriter& reply, RedisBatchResult& result);
  void run_pipeline(const RedisBatch& batch, redis::BatchContext& context,
                    redis::ReplyWriter& reply, RedisBatchResult& result);
  // These two run the reader's current command and the following ones, until `result` has `end`
  // replies. Unless run_transaction() returns kDone, the caller must undo the changes and replies.
  [[nodiscard]] Result<redis::Outcome> run_transaction(PrefetchingReader& reader, size_t end,
                                                       redis::BatchContext& context,
                                                       redis::ReplyWriter& reply,
                                                       RedisBatchResult& result);
  [[nodiscard]] redis::Outcome run_pipelined_transaction(PrefetchingReader& reader, size_t end,
                                                         redis::BatchContext& context,
                                                         redis::ReplyWriter& reply,
                                                         RedisBatchResult& result);
  void fill_blocked_result(const redis::BlockedResult& blocked, RedisBatchResult& result);
  [[nodiscard]] bool is_entry_budget_spent() const;
  [[nodiscard]] uint64_t bytes_decompressed_by_compares(const RedisBatch& batch, Stamp now) const;
  [[nodiscard]] std::optional<bool> conditions_hold(const RedisBatch& batch,
                                                    const redis::BatchContext& context) const;
  [[nodiscard]] redis::Outcome execute_next(const PrefetchingReader& reader,
                                            redis::BatchContext& context, redis::ReplyWriter& reply,
                                            size_t earlier_reply_count);
  [[nodiscard]] Answer replay(const RedisBatch& effects, const ApplyContext& context);
  void run_without_reply(redis::BatchContext& context, std::string_view commands);

  void add_unacked_pop(const RedisBatch& batch, redis::DbIndex db, std::string_view command,
                       Stamp expires);
  void requeue_unacked_pop(const RedisRows::UnackedPop& unacked, Stamp kept_expiry,
                           const ApplyContext& context);
  uint64_t publish(redis::KeyspaceEventClass event, std::string_view name,
                   const KeyHandle& handle) override;
  [[nodiscard]] std::string expire_fields_command(Stamp now) const;
  [[nodiscard]] bool must_evict(KeyspaceId parent) const;
  // Returns by how much the table's size (nominal_bytes()) exceeds the target that a
  // SetEvictionTarget command has set. Returns zero if there is no target, or if no key may be
  // evicted.
  [[nodiscard]] uint64_t bytes_over_eviction_target() const;
  [[nodiscard]] KeyspaceId choose_keyspace(uint64_t random) const;
  [[nodiscard]] KeyspaceId choose_database(KeyspaceId parent, uint64_t random) const;
  [[nodiscard]] std::string choose_victims(KeyspaceId parent, uint64_t excess_bytes,
                                           Stamp now) const;

  KeyStore& keys_;
  ChangeSequencer& sequencer_;
  RedisRows& rows_;
  UndoLog& undo_;
  const MakeInterpreter make_interpreter_;
  const redis::WorkBudget budget_;
  LargeReplyStore* const large_replies_;
  std::unique_ptr<redis::Interpreter> interpreter_;
  std::unique_ptr<redis::ScanCursors> script_cursors_;  // created together with interpreter_

  Yielder* yielder_ = nullptr;  // lets the current command pause; may be null
  bool reads_stay_local_ = false;
  // True if a blocking pop in the current batch has removed an element. The reply could get lost,
  // so the element is put back unless the client's node acknowledges the pop.
  bool has_unacked_pop_ = false;
  std::vector<std::string_view> words_;
  std::string replies_;
  std::string retry_command_;
  // The write commands that a script has issued while the leader ran it speculatively. The log
  // stores these commands instead of the script.
  std::string effects_;
  uint64_t digest_before_script_ = 0;  // the digest of the state before that script
  std::string value_copy_;             // copy of a value that may have pointed into the table
  std::string decompressed_;
  uint64_t evicted_keys_ = 0;  // not replicated
};

class RedisStore final : public redis::Store {
 public:
  // `batch` is the batch of commands that is being executed. If it is null, the store enforces no
  // quota, and keeps no record for putting back the elements of a blocking pop.
  RedisStore(RedisExecutor& executor, KeyspaceId parent, Stamp now,
             const RedisBatch* batch = nullptr)
      : executor_(executor), keys_(executor.keys_), parent_(parent), now_(now), batch_(batch) {}

  [[nodiscard]] redis::KeyEntry find(redis::DbKey key, bool with_value) const override;
  [[nodiscard]] const Table& table() const override { return keys_.table(); }
  [[nodiscard]] std::string keys_prefix(redis::DbIndex db) const override;
  [[nodiscard]] uint64_t key_count(redis::DbIndex db) const override {
    return keys_.keyspaces().usage(keyspace_of(parent_, db)).keys;
  }
  [[nodiscard]] uint32_t keyspace() const override { return parent_.value(); }
  [[nodiscard]] uint64_t revision() const override {
    return executor_.sequencer_.revision().value();
  }
  [[nodiscard]] bool has_subscriptions() const override { return keys_.has_subscribers(); }
  [[nodiscard]] uint8_t frequency_of(redis::DbKey key) const override;
  [[nodiscard]] redis::CardinalityCache& cardinality_cache() const override {
    return keys_.cardinalities();
  }

  [[nodiscard]] Status put(redis::DbKey db_key, const redis::KeyEntry& key) override;
  [[nodiscard]] Status patch(redis::DbKey key, redis::StringPatches patches) override;
  void remove(redis::DbKey key, bool keeps_rows) override;
  void expire(redis::DbKey key, Stamp expires) override;
  void put_row(const Table::LookupHint& hint, std::string_view value) override;
  void erase_row(const Table::LookupHint& hint) override;
  void insert_rows(std::span<const Table::Entry> rows) override;
  void erase_rows(std::span<const Table::Cursor> rows) override;
  void publish_message(std::string_view channel, std::string_view message,
                       bool is_sharded) override;
  void wake_followers() override { executor_.sequencer_.bump_wake_count(); }
  void add_unacked_pop(redis::DbIndex db, std::string_view command, Stamp expires) override;
  void drop_unacked_pops(redis::DbIndex db, std::optional<std::string_view> key) override;
  void move_unacked_pops(redis::DbKey source, redis::DbKey target) override;
  void begin() override;
  [[nodiscard]] Status commit() override;
  void undo() override;
  void note_write(bool is_allowed_when_full) override {
    starts_with_pop_ = starts_with_pop_.value_or(is_allowed_when_full);
  }
  [[nodiscard]] WriteCost take_write_cost() override;

 private:
  // Both return the same handle for as long as commands name the same key.
  [[nodiscard]] KeyHandle& handle_of(redis::DbKey key) const;
  [[nodiscard]] KeyHandle& find_for_write(redis::DbKey key);
  [[nodiscard]] bool has_quota() const {
    return batch_ != nullptr &&
           (keys_.keyspaces().has_any_quota() || batch_->growth != RedisBatch::GrowthPolicy::kAny);
  }
  [[nodiscard]] Status write(KeyHandle& handle, const redis::KeyEntry& key, bool may_compress);
  [[nodiscard]] Status check_growth() const;
  // Returns the work charged so far. The difference between two calls is the cost of the changes
  // in between, including indirect ones such as index updates and the removal of expired keys.
  [[nodiscard]] uint64_t work() const {
    return keys_.change_cost().work + keys_.work() + written_bytes_;
  }

  RedisExecutor& executor_;
  KeyStore& keys_;
  const KeyspaceId parent_;
  const Stamp now_;
  const RedisBatch* const batch_;
  size_t depth_ = 0;        // nesting depth of begin()
  UsageDelta used_before_;  // usage at the outermost begin(); set only if has_quota()
  // At the memory limit, a script may still be allowed to add data if its first write is a command
  // like LPOP (RedisBatch::GrowthPolicy::kOnlyIfDraining). True if the first write since the
  // outermost begin() was of that kind. Unset until that write.
  std::optional<bool> starts_with_pop_;
  uint64_t nominal_bytes_before_ = 0;
  uint64_t memory_bytes_before_ = 0;
  uint64_t written_bytes_ = 0;   // of rows and messages, which KeyStore does not count
  uint64_t collected_work_ = 0;  // the part of work() that take_write_cost() must not report
  mutable std::optional<KeyHandle> handle_;
};

}  // namespace quorate::kv
