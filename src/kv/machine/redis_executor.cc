// SPDX-License-Identifier: Apache-2.0
// RedisExecutor and RedisStore. This file runs Redis commands, and implements the store that they
// work on. Most writes run on every replica. Scripts run "speculatively": only the leader runs
// them, then undoes their writes and proposes those writes to Raft. The file also does the leader's
// background work: freeing the elements of deleted collections, undoing blocking pops that were not
// acknowledged, removing the subscriptions of dead nodes, and evicting keys.
#include "kv/machine/redis_executor.h"

#include <algorithm>
#include <map>
#include <set>
#include <utility>

#include "base/mutant.h"
#include "base/prng.h"
#include "base/shrink.h"
#include "kv/machine/key_command_executor.h"
#include "redis/messages.h"
#include "redis/reply_budget.h"
#include "verb/bytes.h"
#include "verb/call.h"

namespace quorate::kv {
namespace {

using redis::kPipelineReplyBytes;

// A speculative command, such as a script, runs only on the leader. The leader records the writes
// and replies, and proposes them as a single command. This limit on their total size keeps that
// command below the maximum size of a request.
constexpr size_t kSpeculationBytesMax = limits::kRequestBytesMax - 256 * 1024;
// A buffer that has grown beyond this is not kept for the next command.
constexpr size_t kRetainedBufferBytesMax = 2 * kPipelineReplyBytes;
// A batch of pipelined commands stops early once it has done as much work as copying this many
// bytes. The remaining commands need a new request, which an overloaded node can reject.
constexpr uint64_t kPipelineWorkBytes = limits::kValueBytesMax;
// These two divisors limit how long it takes to apply one log entry. A batch of pipelined commands
// stops early once it has used 1/64 of a command's work limit (WorkBudget::steps). Once a whole log
// entry has used 1/16 of that limit, its remaining batches are rejected as overloaded.
constexpr uint64_t kPipelineStepsDivisor = 64;
constexpr uint64_t kEntryStepsDivisor = 16;
// An error counts less than its size against the limit of a reply (ReplyWriter::charged_bytes()).
// With more errors than this, the answer to a committed transaction might not fit into a frame.
constexpr size_t kTransactionErrorsMax = 10'000;

void reset_buffer(std::string& buffer) {
  buffer.clear();
  if (buffer.capacity() > kRetainedBufferBytesMax) {
    shrink_to_fit(buffer);
  }
}

// Returns false for the commands that change keyspace settings or index definitions, which UndoLog
// cannot roll back. The leader runs a batch with scripts ahead of the log and then rolls it back,
// so it must skip these commands. A script that follows one of them is therefore run on a different
// state than the replicas will have. replay() detects this by comparing digests, and the script is
// retried.
bool can_be_undone(const Command& command) {
  return !std::holds_alternative<SetKeyspace>(command) &&
         !std::holds_alternative<SetCompression>(command) &&
         !std::holds_alternative<DropKeyspace>(command) &&
         !std::holds_alternative<Cleanup>(command) &&
         !std::holds_alternative<CreateIndex>(command) &&
         !std::holds_alternative<DropIndex>(command);
}

// The first cursor depends on the time, so that a cursor of an earlier leader is rejected. It has
// at most 14 digits, which is as many as Lua's tostring() keeps.
std::unique_ptr<redis::ScanCursors> new_script_cursors(Stamp now) {
  constexpr size_t kOpenCursorBytesMax = 1024 * 1024;
  auto cursors = std::make_unique<redis::ScanCursors>(kOpenCursorBytesMax);
  cursors->set_next_cursor((mix64(static_cast<uint64_t>(now.micros())) >> 18) + 1);
  return cursors;
}

Status error_of_undone_batch(const Status& failure, bool lacks_interpreter) {
  if (!failure.ok()) {
    return failure.with_message(failure.message() + "; the transaction was undone");
  }
  if (lacks_interpreter) {
    return Status(Code::kInvalidArgument, "this node cannot run scripts");
  }
  return Status(Code::kTooLarge,
                "the transaction was stopped, took too long or changed too much; it was undone");
}

Answer answer_of(Result<RedisBatchResult> result) {
  if (!result.ok()) {
    return result.status();
  }
  return std::move(*result);
}

// Stops a speculatively executed script as soon as its recorded writes (`effects`) are too large
// for one Raft proposal. A running script calls its Yielder periodically. This class first passes
// each such call on to `outer`, which lets the event loop run.
class SpeculationYielder final : public Yielder {
 public:
  SpeculationYielder(Yielder* outer, const std::string& effects)
      : outer_(outer), effects_(effects) {}
  bool maybe_yield() override {
    return (outer_ == nullptr || outer_->maybe_yield()) && effects_.size() <= kSpeculationBytesMax;
  }

 private:
  Yielder* const outer_;
  const std::string& effects_;
};

// True if a key that was missing at the time of WATCH may have been created and deleted again
// since. EXEC must fail in that case. The table has no trace of such a key, so this searches the
// replica's history of recent changes. If the history does not reach back far enough, it returns
// true, and the client retries its transaction.
bool may_have_been_created_and_deleted(const RedisBatch& batch, const ChangeHistory& history) {
  std::map<std::pair<KeyspaceId, std::string_view>, Revision> absent_since;
  Revision earliest_watch = history.end();
  for (const RedisBatch::WatchedKey& watched : batch.watched) {
    if (watched.modified.none()) {
      const KeyspaceId keyspace = keyspace_of(batch.keyspace, watched.db);
      absent_since.try_emplace({keyspace, watched.key}, watched.watch_revision);
      earliest_watch = std::min(earliest_watch, watched.watch_revision);
    }
  }
  if (earliest_watch == history.end()) {
    return false;
  }
  if (earliest_watch < history.begin()) {
    return true;
  }
  bool is_found = false;
  history.visit(earliest_watch, [&](const ChangeHistory::Entry& entry) {
    const auto watched = absent_since.find({entry.keyspace, entry.change.key});
    // Ignore expirations. A key that was past its TTL at the time of WATCH already counted as
    // missing, so its later removal is not a change.
    const Change::Kind kind = entry.change.kind;
    is_found = (kind == Change::Kind::kPut || kind == Change::Kind::kDelete) &&
               watched != absent_since.end() && entry.change.revision > watched->second;
    return !is_found;
  });
  return is_found;
}

void configure_context(const RedisBatch& batch, redis::BatchContext& context) {
  context.db = batch.db;
  context.level = batch.level;
  context.seed = batch.seed;
  context.may_block = batch.kind == RedisBatch::Kind::kBlocking;
}

bool may_commit(RedisBatchResult::Outcome outcome) {
  return outcome == RedisBatchResult::Outcome::kDone ||
         outcome == RedisBatchResult::Outcome::kBlocked ||
         outcome == RedisBatchResult::Outcome::kLargeReply ||
         outcome == RedisBatchResult::Outcome::kNoReplyMemory;
}

RedisBatchResult::Outcome to_batch_outcome(redis::Outcome outcome) {
  switch (outcome) {
    case redis::Outcome::kNeedsWrite: return RedisBatchResult::Outcome::kNeedsWrite;
    case redis::Outcome::kLargeReply: return RedisBatchResult::Outcome::kLargeReply;
    default: return RedisBatchResult::Outcome::kTooLong;
  }
}

// True if the batch begins with a read, or with a transaction that only reads. A large reply can
// get lost, so the commands that have produced it must be safe to repeat.
bool may_have_large_reply(const RedisBatch& batch, bool conditions_held) {
  size_t commands_left = batch.kind == RedisBatch::Kind::kAtomic ? SIZE_MAX : 1;
  if (!batch.transactions.empty() && batch.transactions.front().begin == 0) {
    commands_left = batch.transactions.front().end;
  }
  std::vector<std::string_view> words;
  std::string error;
  for (Reader reader(conditions_held ? batch.commands : batch.else_commands);
       commands_left > 0 && redis::read_command(reader, words); --commands_left) {
    const redis::Command* const command = redis::find_command(words, error);
    if (command == nullptr || !command->is_plain_read()) {
      return false;
    }
  }
  return true;
}

}  // namespace

ExecutionMode RedisExecutor::execution_mode_of(std::string_view command) {
  size_t position = 0;
  if (command.size() >= 2) {
    position = static_cast<uint8_t>(command.front()) & verb_tag::kPositionMask;
  }
  if (position == position_of<RedisBatch, Command>()) {
    // The byte after the tag is RedisBatch::is_speculative, so the command need not be decoded.
    return command[1] != 0 ? ExecutionMode::kSpeculative : ExecutionMode::kLong;
  }
  if (position == position_of<Fenced, Command>()) {
    const Result<Command> decoded = decode_command(command);
    const RedisBatch* const batch = decoded.ok() ? redis_batch_of(*decoded) : nullptr;
    if (batch != nullptr && batch->is_speculative) {
      return ExecutionMode::kSpeculative;
    }
    return ExecutionMode::kLong;
  }
  const bool may_yield = command.size() >= SecondaryIndexes::kLargeDocumentBytes ||
                         position == position_of<AcknowledgePops, Command>() ||
                         position == position_of<PutMany, Command>() ||
                         position == position_of<DeleteRange, Command>() ||
                         position == position_of<ExpireDue, Command>();
  return may_yield ? ExecutionMode::kLong : ExecutionMode::kShort;
}

redis::Outcome RedisExecutor::read(const RedisBatch& batch, redis::Arguments words,
                                   const LocalReadView& at, redis::ReplyWriter& reply,
                                   redis::LookupCounters& lookups) {
  if (!keys_.keyspaces().is_live(batch.keyspace)) {
    return redis::Outcome::kNeedsSlowPath;  // the caller then sends a query, which gets the error
  }
  const RedisStore view(*this, batch.keyspace, at.now);
  redis::BatchContext context{.view = view,
                              .access = batch.access,
                              .now = at.now,
                              .db = batch.db,
                              .level = batch.level,
                              .seed = batch.seed,
                              .steps_max = limits::kRedisReadStepsMax,
                              .defers_large_reply = batch.accepts_large_reply};
  const redis::ReplyWriter::Savepoint savepoint = reply.savepoint();
  (void)keys_.take_observed_expiry();
  const Table::BlockingReadLimit read_limit(keys_.table());
  const redis::Outcome outcome = redis::execute(context, words, reply);
  if (keys_.take_observed_expiry() > at.expiry_final_until) {
    reply.roll_back_to(savepoint);
    return redis::Outcome::kNeedsSlowPath;
  }
  if (outcome == redis::Outcome::kDone) {
    lookups += context.lookups;
  }
  return outcome;
}

// ---- runs ---------------------------------------------------------------------------------------

Answer RedisExecutor::run_query(const RedisBatch& query, Stamp now) {
  if (query.level > state::kFormatLevel) {
    return Status(Code::kUnavailable, "this replica runs an older release than the cluster");
  }
  if (query.kind == RedisBatch::Kind::kEffects) {
    return Status(Code::kInvalidArgument, "the effects of a script cannot be sent as a query");
  }
  // A new keyspace may already have its name, so an empty result could be stale.
  RETURN_IF_ERROR(keys_.keyspaces().check_not_dropped(query.keyspace));
  const RedisStore view(*this, query.keyspace, now);
  redis::BatchContext context{
      .view = view, .access = query.access, .now = now, .steps_max = limits::kRedisReadStepsMax};
  if (!query.accepts_large_reply || reads_stay_local_) {
    return answer_of(execute_batch(query, context));
  }
  // This sender resends a slow read as a write, which can yield. That is cheaper than the repeated
  // attempts of the read path, so this limit replaces the one of the caller.
  const Table::BlockingReadLimit read_limit(keys_.table());
  return answer_of(execute_batch(query, context));
}

Answer RedisExecutor::run(const RedisBatch& command, const ApplyContext& context) {
  if (is_entry_budget_spent() ||
      (keys_.keyspaces().is_eviction_behind() && command.kind != RedisBatch::Kind::kEffects &&
       command.may_grow())) {
    return Status(Reason::kOverloaded);
  }
  yielder_ = context.yielder;
  if (command.kind == RedisBatch::Kind::kEffects) {
    return replay(command, context);
  }
  const bool is_speculative = sequencer_.is_speculating() && command.is_speculative;
  RETURN_IF_ERROR(keys_.keyspaces().check_not_dropped(command.keyspace));
  RedisStore store(*this, command.keyspace, context.at, &command);
  redis::BatchContext batch_context{.view = store,
                                    .store = &store,
                                    .access = command.access,
                                    .now = context.at,
                                    .yielder = context.yielder,
                                    .steps_max = budget_.steps,
                                    .memory_bytes_max = budget_.memory_bytes,
                                    .is_clock_skewed = command.is_clock_skewed};
  const bool is_atomic = command.kind == RedisBatch::Kind::kAtomic;
  if (!is_speculative && !is_atomic) {
    Result<RedisBatchResult> result = execute_batch(command, batch_context);
    keys_.add_steps(batch_context.steps);
    return answer_of(std::move(result));
  }
  SpeculationYielder yielder(context.yielder, effects_);
  if (is_speculative) {
    digest_before_script_ = keys_.digest();
    if (interpreter_ == nullptr && make_interpreter_ != nullptr) {
      interpreter_ = make_interpreter_();
      script_cursors_ = new_script_cursors(context.at);
    }
    batch_context.yielder = &yielder;
    batch_context.interpreter = interpreter_.get();
    batch_context.script_cursors = script_cursors_.get();
    batch_context.effects = &effects_;
  }
  // A transaction uses store.begin(), so that the quota is checked once, at its commit. Pipelined
  // commands each check the quota themselves, so they only need a savepoint for a rollback.
  if (is_atomic) {
    store.begin();
  } else {
    undo_.begin();
  }
  Result<RedisBatchResult> result = execute_batch(command, batch_context);
  keys_.add_steps(batch_context.steps);
  Status failure = result.status();
  if (result.ok() && may_commit(result->outcome)) {
    if (is_atomic) {
      failure = store.commit();
    } else {
      undo_.end();
    }
    if (failure.ok()) {
      // Report the commands that scripts have called, for the audit log and for INFO.
      result->destructive_commands = std::move(batch_context.destructive_commands);
      result->script_calls = std::move(batch_context.script_calls);
      return std::move(*result);
    }
  }
  undo_.undo(yielder_);
  effects_.clear();
  return error_of_undone_batch(failure, is_speculative && interpreter_ == nullptr);
}

bool RedisExecutor::is_entry_budget_spent() const {
  return keys_.steps() > budget_.steps / kEntryStepsDivisor;
}

uint64_t RedisExecutor::bytes_decompressed_by_compares(const RedisBatch& batch, Stamp now) const {
  uint64_t bytes = 0;
  for (const Compare& compare : batch.compares) {
    const KeyRecord record =
        keys_.read(keyspace_of(batch.keyspace, batch.db), compare.key, now, false);
    if (compare.property == Compare::Property::kValue && record.is_compressed) {
      bytes += record.item.value_bytes;
    }
  }
  return bytes;
}

// Returns nothing if the batch is a query that has read too much from the disk.
std::optional<bool> RedisExecutor::conditions_hold(const RedisBatch& batch,
                                                   const redis::BatchContext& context) const {
  const Stamp now = context.now;
  const auto is_unchanged = [&](const RedisBatch::WatchedKey& watched) {
    const Item item =
        keys_.read(keyspace_of(batch.keyspace, watched.db), watched.key, now, false).item;
    return item.modified == watched.modified && item.expiry_micros() == watched.expiry_micros;
  };
  if (!std::ranges::all_of(batch.watched, is_unchanged)) {
    return false;
  }
  const KeyspaceId keyspace = keyspace_of(batch.keyspace, batch.db);
  uint64_t cold_bytes = 0;
  for (const Compare& compare : batch.compares) {
    if (!kv::compare_holds(keys_, compare, keyspace, now)) {
      return false;
    }
    if (compare.property != Compare::Property::kValue || !keys_.table().has_spilled()) {
      continue;
    }
    cold_bytes += keys_.read(keyspace, compare.key, now, false).cold_bytes;
    if (context.yielder != nullptr) {
      (void)context.yielder->maybe_yield();
    } else if (context.store == nullptr &&
               (keys_.table().is_read_limit_reached() || cold_bytes > limits::kKvWorkBytesMax)) {
      return std::nullopt;
    }
  }
  return true;
}

// Runs the commands of `batch`. To detect a watched key that was created and deleted again, the
// WATCH check needs the history of recent changes, which differs between replicas. So it uses the
// history only if this replica alone runs the commands: in a read, or when the leader runs them
// first and replicates only their writes.
Result<RedisBatchResult> RedisExecutor::execute_batch(const RedisBatch& batch,
                                                      redis::BatchContext& context) {
  reset_buffer(replies_);
  redis::ReplyWriter reply(replies_, batch.is_resp3 ? 3 : 2, limits::kRedisReplyBytesMax);
  configure_context(batch, context);
  has_unacked_pop_ = false;
  const uint64_t decompressed_bytes = bytes_decompressed_by_compares(batch, context.now);
  if (decompressed_bytes > limits::kKvWorkBytesMax) {
    return Status(Code::kTooLarge, "the conditions compare more than 64 MiB of compressed values");
  }
  context.steps += decompressed_bytes / kWorkPerStep;
  // `runs_only_on_this_replica` means that no other replica runs these commands, so WATCH may use
  // the history.
  const bool runs_only_on_this_replica = context.store == nullptr || context.effects != nullptr;
  const std::optional<bool> conditions_held = conditions_hold(batch, context);
  if (!conditions_held.has_value()) {
    return RedisBatchResult{.outcome = RedisBatchResult::Outcome::kTooLong, .db = batch.db};
  }
  RedisBatchResult result{
      .conditions_met = *conditions_held &&
                        !(runs_only_on_this_replica &&
                          may_have_been_created_and_deleted(batch, keys_.sequencer().history()))};
  if (context.store != nullptr) {
    result.first_revision = sequencer_.revision().next();
  }
  if (batch.accepts_large_reply && context.effects != nullptr && large_replies_ != nullptr &&
      may_have_large_reply(batch, result.conditions_met)) {
    RETURN_IF_ERROR(run_large_read(batch, context, reply, result));
  } else {
    RETURN_IF_ERROR(run_commands(batch, context, reply, result));
  }
  if (result.outcome == RedisBatchResult::Outcome::kNoReplyMemory ||
      (batch.kind == RedisBatch::Kind::kAtomic &&
       result.outcome != RedisBatchResult::Outcome::kDone)) {
    return RedisBatchResult{.outcome = result.outcome, .db = batch.db};
  }
  if (context.blocked.has_value() && !replies_.starts_with('-')) {
    fill_blocked_result(*context.blocked, result);
  }
  result.db = context.db;
  result.revision = sequencer_.revision();
  result.replies = replies_;
  result.has_unacked_pop = has_unacked_pop_;
  result.lookups = context.lookups;
  return result;
}

Status RedisExecutor::run_commands(const RedisBatch& batch, redis::BatchContext& context,
                                   redis::ReplyWriter& reply, RedisBatchResult& result) {
  if (batch.kind != RedisBatch::Kind::kAtomic) {
    run_pipeline(batch, context, reply, result);
    return Status::success();
  }
  PrefetchingReader reader(result.conditions_met ? batch.commands : batch.else_commands, keys_,
                           context, words_);
  if (!reader.next()) {
    return Status::success();
  }
  // A transaction that writes never gets the higher limit for its replies.
  context.defers_large_reply = batch.accepts_large_reply && context.store == nullptr;
  const Result<redis::Outcome> outcome = run_transaction(reader, SIZE_MAX, context, reply, result);
  RETURN_IF_ERROR(outcome);
  if (*outcome != redis::Outcome::kDone) {
    result.outcome = to_batch_outcome(*outcome);
  }
  return Status::success();
}

void RedisExecutor::run_pipeline(const RedisBatch& batch, redis::BatchContext& context,
                                 redis::ReplyWriter& reply, RedisBatchResult& result) {
  uint64_t work = 0;
  const uint64_t bytes_max = keys_.change_cost().memory_bytes + kPipelineWorkBytes;
  auto transaction = batch.transactions.begin();
  for (PrefetchingReader reader(batch.commands, keys_, context, words_);
       reader.next() && work <= kPipelineWorkBytes;) {
    if (context.store != nullptr) {
      if (context.steps + context.lua_steps > budget_.steps / kPipelineStepsDivisor ||
          keys_.change_cost().memory_bytes > bytes_max) {
        break;
      }
      // Reset the work limit for each command or transaction, so that batching cannot make it fail.
      context.steps_max = context.steps + budget_.steps;
      context.write_memory_bytes = 0;
    }
    // A read is deferred unless it is already in the place where it could get the higher limit: at
    // the start of a speculative batch.
    context.defers_large_reply =
        batch.accepts_large_reply && (context.effects == nullptr || !result.reply_sizes.empty());
    const uint64_t work_before = keys_.work();
    const bool is_transaction =
        transaction != batch.transactions.end() && transaction->begin == result.reply_sizes.size();
    const size_t begin = replies_.size();
    const redis::Outcome outcome =
        is_transaction
            ? run_pipelined_transaction(reader, (transaction++)->end, context, reply, result)
            : execute_next(reader, context, reply, result.reply_sizes.size());
    work += keys_.work() - work_before;
    context.limit_error = {};
    const bool is_stopped = outcome == redis::Outcome::kStopped;
    if (outcome != redis::Outcome::kDone && !is_stopped) {
      result.outcome = to_batch_outcome(outcome);
      break;
    }
    if (!is_transaction) {
      result.reply_sizes.push_back(replies_.size() - begin);
    }
    const size_t bytes = reply.charged_bytes() + (context.effects == nullptr ? 0 : effects_.size());
    if (is_stopped || reply.is_full() || bytes > kPipelineReplyBytes) {
      break;
    }
    reply.set_limit(limits::kRedisReplyBytesMax, nullptr);  // only the first reply may be large
  }
}

Result<redis::Outcome> RedisExecutor::run_transaction(PrefetchingReader& reader, size_t end,
                                                      redis::BatchContext& context,
                                                      redis::ReplyWriter& reply,
                                                      RedisBatchResult& result) {
  uint64_t work = 0;
  size_t errors = 0;
  do {
    if (work > limits::kKvWorkBytesMax) {
      return redis::Outcome::kNeedsSlowPath;
    }
    const size_t begin = replies_.size();
    const uint64_t work_before = keys_.work();
    const redis::Outcome outcome = execute_next(reader, context, reply, result.reply_sizes.size());
    if (const uint64_t added = keys_.work() - work_before; added >= kLargeCopyBytes) {
      work += added;
    }
    if (!context.limit_error.ok()) {
      return std::exchange(context.limit_error, {});
    }
    if (outcome != redis::Outcome::kDone) {
      return outcome;
    }
    if (replies_[begin] == '-' && ++errors > kTransactionErrorsMax) {
      return Status(Code::kTooLarge, "more than 10000 commands of the transaction have failed");
    }
    result.reply_sizes.push_back(replies_.size() - begin);
  } while (result.reply_sizes.size() < end && reader.next());
  return redis::Outcome::kDone;
}

// Returns the outcome that a single command would have. So a transaction that the sender must
// repeat, for example as a write, leaves no reply.
redis::Outcome RedisExecutor::run_pipelined_transaction(PrefetchingReader& reader, size_t end,
                                                        redis::BatchContext& context,
                                                        redis::ReplyWriter& reply,
                                                        RedisBatchResult& result) {
  const size_t begin = result.reply_sizes.size();
  const redis::ReplyWriter::Savepoint savepoint = reply.savepoint();
  const size_t effects_size = context.effects == nullptr ? 0 : effects_.size();
  const redis::DbIndex effects_db = context.effects_db;
  const redis::LookupCounters lookups = context.lookups;
  if (context.store != nullptr) {
    context.store->begin();
  }
  const Result<redis::Outcome> attempt = run_transaction(reader, end, context, reply, result);
  const redis::Outcome outcome = attempt.ok() ? *attempt : redis::Outcome::kDone;
  Status failure = attempt.status();
  if (failure.ok() && outcome == redis::Outcome::kDone) {
    if (context.store == nullptr || (failure = context.store->commit()).ok()) {
      return outcome;
    }
  }
  if (context.store != nullptr) {
    context.store->undo();
  }
  if (context.effects != nullptr) {
    effects_.resize(effects_size);
  }
  context.effects_db = effects_db;
  context.lookups = lookups;
  reply.roll_back_to(savepoint);
  size_t commands_read = std::min(result.reply_sizes.size() + 1, end);
  result.reply_sizes.resize(begin);
  if (outcome == redis::Outcome::kLargeReply || (context.store == nullptr && failure.ok())) {
    return outcome;
  }
  // The replies of a batch share one limit. If the earlier ones may have caused the failure, the
  // sender must repeat the transaction at the start of a batch.
  if (failure.code() == Code::kTooLarge && begin > 0) {
    return redis::Outcome::kLargeReply;
  }
  while (commands_read < end && reader.next()) {
    ++commands_read;
  }
  reply.error(redis::error_text(error_of_undone_batch(failure, false)));
  result.undone_transactions.push_back(begin);
  result.reply_sizes.push_back(replies_.size() - savepoint.bytes);
  result.reply_sizes.resize(commands_read);
  return outcome == redis::Outcome::kStopped ? outcome : redis::Outcome::kDone;
}

Status RedisExecutor::run_large_read(const RedisBatch& batch, redis::BatchContext& context,
                                     redis::ReplyWriter& reply, RedisBatchResult& result) {
  LargeReplyBuilder builder(*large_replies_, reply, context.yielder);
  const Status status = run_commands(batch, context, reply, result);
  if (status.ok() && result.outcome == RedisBatchResult::Outcome::kDone) {
    result.large_reply_id = builder.finish();
  }
  if (!builder.lacks_memory()) {
    return status;
  }
  result.outcome = RedisBatchResult::Outcome::kNoReplyMemory;
  return Status::success();
}

void RedisExecutor::fill_blocked_result(const redis::BlockedResult& blocked,
                                        RedisBatchResult& result) {
  retry_command_.clear();
  if (const std::vector<std::string>& retry_command = blocked.retry_command;
      !retry_command.empty()) {
    redis::append_command(std::vector<std::string_view>(retry_command.begin(), retry_command.end()),
                          retry_command_);
  }
  result.outcome = RedisBatchResult::Outcome::kBlocked;
  result.timeout_millis = static_cast<uint64_t>(blocked.timeout_millis);
  result.retry_command = retry_command_;
  result.retry_millis = blocked.retry_millis;
}

// Runs the reader's current command. If only the leader runs it, as with a script, its writes and
// its reply are replicated afterwards, and must fit into one Raft proposal. Their size is only
// known afterwards, so the command is undone if they turn out too large.
redis::Outcome RedisExecutor::execute_next(const PrefetchingReader& reader,
                                           redis::BatchContext& context, redis::ReplyWriter& reply,
                                           size_t earlier_reply_count) {
  const bool is_large_read = reply.charged_bytes_max() > limits::kRedisReplyBytesMax;
  if (context.effects == nullptr || is_large_read) {
    return reader.execute(reply);
  }
  const redis::ReplyWriter::Savepoint savepoint = reply.savepoint();
  const size_t effects_size = effects_.size();
  const redis::DbIndex effects_db = context.effects_db;
  undo_.begin();
  const redis::Outcome outcome = reader.execute(reply);
  // The answer also has the length of each reply, which takes about one byte.
  if (effects_.size() + replies_.size() + earlier_reply_count <= kSpeculationBytesMax) {
    undo_.end();
    return outcome;
  }
  undo_.undo(yielder_);
  effects_.resize(effects_size);
  context.effects_db = effects_db;
  reply.roll_back_to(savepoint);
  reply.error("TOOLARGE the changes and the response have more than 15 MiB; nothing was changed");
  return redis::Outcome::kStopped;
}

// Only the leader runs a script, and it logs the script's writes and answer. Each replica calls
// this function to apply those writes and return that answer. The writes are only valid for the
// state and the timestamp that the leader used, so they are refused if either differs.
Answer RedisExecutor::replay(const RedisBatch& effects, const ApplyContext& context) {
  const bool is_same_state = effects.digest == keys_.digest() && effects.executed_at == context.at;
  if (!is_same_state) {
    return Status(Code::kUnavailable,
                  "the data changed after the command was executed speculatively; try again");
  }
  RedisStore store(*this, effects.keyspace, context.at);  // the leader has checked the quota
  redis::BatchContext batch_context{.view = store,
                                    .store = &store,
                                    .access = effects.access,
                                    .now = context.at,
                                    .level = effects.level,
                                    .yielder = context.yielder};
  run_without_reply(batch_context, effects.commands);
  return kv::decode_answer(effects.answer);
}

void RedisExecutor::run_without_reply(redis::BatchContext& context, std::string_view commands) {
  redis::Outcome outcome = redis::Outcome::kDone;
  for (PrefetchingReader reader(commands, keys_, context, words_);
       outcome == redis::Outcome::kDone && reader.next();) {
    replies_.clear();
    redis::ReplyWriter reply(replies_, 2);
    outcome = reader.execute(reply);
    context.limit_error = {};
  }
  keys_.add_steps(context.steps);
}

// ---- speculative execution ----------------------------------------------------------------------

void RedisExecutor::begin_speculation() {
  ASSERT(undo_.is_idle());
  undo_.begin();
  sequencer_.set_speculating(true);
}

void RedisExecutor::speculate(std::string_view bytes, const ApplyContext& context,
                              SpeculationResult& result,
                              const std::function<Answer(const Command&)>& apply) {
  const Result<Command> command = decode_command(bytes);
  if (execution_mode_of(bytes) != ExecutionMode::kSpeculative) {
    // The leader is running a batch ahead of the log, to record the writes of its scripts. This
    // command is logged as it is, but apply it too, so that later scripts see its changes.
    if (command.ok() && can_be_undone(*command)) {
      (void)apply(*command);
    }
    return;
  }
  const uint64_t before = digest_before_script_ = keys_.digest();
  reset_buffer(effects_);
  const Answer answer = command.ok() ? apply(*command) : Answer(command.status());
  result = {.has_changes = keys_.digest() != before};
  kv::encode(answer, result.answer);
  reset_buffer(replies_);
  RedisBatch effects{.kind = RedisBatch::Kind::kEffects,
                     .commands = effects_,
                     .digest = digest_before_script_,
                     .executed_at = context.at,
                     .answer = result.answer};
  if (command.ok()) {
    const auto* const fenced = std::get_if<Fenced>(&*command);
    effects.keyspace = redis_batch_of(*command)->keyspace;
    effects.level = redis_batch_of(*command)->level;
    if (fenced != nullptr && result.has_changes) {
      begin_fenced(fenced->fence, result.command);
    }
  }
  kv::encode(effects, result.command);
}

void RedisExecutor::end_speculation(Yielder* yielder) {
  yielder_ = yielder;
  undo_.undo(yielder_);
  sequencer_.set_speculating(false);
  keys_.end_entry();  // speculative work must not count against the entry's limit
}

// ---- the store ----------------------------------------------------------------------------------

KeyHandle& RedisStore::handle_of(redis::DbKey key) const {
  const KeyspaceId database = keyspace_of(parent_, key.db);
  if (!handle_.has_value() || handle_->keyspace != database || handle_->name != key.key) {
    handle_.emplace(database, key.key);
  }
  return *handle_;
}

KeyHandle& RedisStore::find_for_write(redis::DbKey key) {
  KeyHandle& handle = handle_of(key);
  keys_.find(handle, now_);
  return handle;
}

redis::KeyEntry RedisStore::find(redis::DbKey db_key, bool with_value) const {
  if (db_key.key.size() > limits::kKeyBytesMax || !keys_.read(handle_of(db_key), now_)) {
    return {};
  }
  const KeyRecord& record = *handle_;
  const bool is_cold = record.cold_bytes != 0;
  if (is_cold && with_value) [[unlikely]] {
    keys_.read_cold_value(*handle_);
  }
  redis::KeyEntry key = record.item.as_redis_key();
  key.is_cold = is_cold;
  key.field_expiry = record.field_expiry;
  if (record.field_expiry <= now_) {
    keys_.observe_expiry(now_);  // only the earliest expiry time of the fields is known here
  }
  if (record.cold_bytes != 0) [[unlikely]] {
    return key;
  }
  if (!record.is_compressed) {
    key.value = record.stored_value;
  } else {
    key.value = with_value ? item_with_value(record, executor_.decompressed_).value : "";
    key.was_decompressed = with_value;
  }
  return key;
}

// Returns the key's LFU counter, capped at UINT8_MAX - 1. Returns UINT8_MAX if the key is missing
// or has expired. The lookup does not count as an access for LRU or LFU.
uint8_t RedisStore::frequency_of(redis::DbKey db_key) const {
  const TableKey key(keyspace_of(parent_, db_key.db), RecordKind::kKey, db_key.key);
  const Item item = stored_head(keys_.table(), key).item;
  if (!item.found() || !keys_.is_live(keyspace_of(parent_, db_key.db), item, now_)) {
    return UINT8_MAX;
  }
  return std::min<uint8_t>(executor_.rows_.eviction().frequency_of(key.view(), now_),
                           UINT8_MAX - 1);
}

std::string RedisStore::keys_prefix(redis::DbIndex db) const {
  return std::string(TableKey(keyspace_of(parent_, db), RecordKind::kKey, {}).view());
}

Status RedisStore::put(redis::DbKey db_key, const redis::KeyEntry& key) {
  return write(find_for_write(db_key), key, true);
}

Status RedisStore::patch(redis::DbKey key, redis::StringPatches patches) {
  KeyHandle& handle = find_for_write(key);
  if (keys_.can_patch(handle, patches)) {
    keys_.patch(handle, patches);
    return Status::success();
  }
  keys_.load_value(handle);
  std::string& value = executor_.value_copy_.assign(handle.item.value);
  for (const redis::StringPatch& each : patches) {
    value.resize(std::max<size_t>(value.size(), each.end()));
    each.bytes.copy(value.data() + each.offset, each.bytes.size());
  }
  // A large string is left uncompressed, so that its next change can be made in place.
  return write(handle, {.value = value, .expires = handle.item.expires},
               value.size() < kInPlaceBytesMin);
}

Status RedisStore::write(KeyHandle& handle, const redis::KeyEntry& key, bool may_compress) {
  if (key.type == redis::Type::kString && !keys_.indexes().empty()) {
    RETURN_IF_ERROR(keys_.indexes().check_unique(handle.keyspace, handle.name, key.value, now_));
  }
  keys_.write(handle, key, may_compress);
  return Status::success();
}

void RedisStore::remove(redis::DbKey key, bool keeps_rows) {
  keys_.remove(find_for_write(key), Change::Kind::kDelete, keeps_rows);
}

// An unchanged expiry time gets no revision, so the command is not among the effects of a script.
// It must then change nothing at all, and so must not work on the expiry queue.
void RedisStore::expire(redis::DbKey key, Stamp expires) {
  KeyHandle& handle = handle_of(key);
  keys_.find_without_cleanup(handle, now_);
  keys_.touch(handle, expires);
}

void RedisStore::put_row(const Table::LookupHint& hint, std::string_view value) {
  executor_.sequencer_.record_row_changes(1);
  written_bytes_ += value.size();
  executor_.rows_.put(hint, executor_.value_copy_.assign(value));
}

void RedisStore::erase_row(const Table::LookupHint& hint) {
  executor_.sequencer_.record_row_changes(1);
  executor_.rows_.erase(hint);
}

void RedisStore::insert_rows(std::span<const Table::Entry> rows) {
  executor_.sequencer_.record_row_changes(rows.size());
  for (const Table::Entry& row : rows) {
    written_bytes_ += row.record.size();
  }
  executor_.rows_.insert_all(rows);
}

void RedisStore::erase_rows(std::span<const Table::Cursor> rows) {
  executor_.sequencer_.record_row_changes(rows.size());
  executor_.rows_.erase_all(rows);
}

void RedisStore::publish_message(std::string_view channel, std::string_view message,
                                 bool is_sharded) {
  written_bytes_ += channel.size() + message.size();
  executor_.sequencer_.bump_wake_count();
  executor_.sequencer_.record_change(
      parent_, {.kind = is_sharded ? Change::Kind::kShardMessage : Change::Kind::kMessage,
                .key = channel,
                .value = message});
}

void RedisStore::add_unacked_pop(redis::DbIndex db, std::string_view command, Stamp expires) {
  if (batch_ != nullptr && !batch_->pop_id.empty()) {
    executor_.add_unacked_pop(*batch_, db, command, expires);
  }
}

void RedisStore::move_unacked_pops(redis::DbKey source, redis::DbKey target) {
  if (keys_.do_pops_follow_keys() && executor_.rows_.has_unacked_pops()) {
    const TableKey source_key(keyspace_of(parent_, source.db), RecordKind::kKey, source.key);
    executor_.rows_.move_unacked_pops(source_key.view(), target.db, target.key);
  }
}

void RedisStore::drop_unacked_pops(redis::DbIndex db, std::optional<std::string_view> key) {
  if (key.has_value()) {
    keys_.drop_unacked_pops(keyspace_of(parent_, db), *key);
  } else {
    keys_.drop_unacked_pops(keyspace_of(parent_, db), Range());
  }
}

void RedisStore::begin() {
  if (depth_++ == 0) {
    if (has_quota()) {
      used_before_ = keys_.keyspaces().quota_usage(parent_);
    } else {
      used_before_ = UsageDelta();
    }
    starts_with_pop_.reset();
    nominal_bytes_before_ = nominal_bytes(keys_.table());
    memory_bytes_before_ = keys_.change_cost().memory_bytes;
  }
  executor_.undo_.begin();
  collected_work_ = work();
}

void RedisStore::undo() {
  --depth_;
  executor_.undo_.undo(executor_.yielder_);
  collected_work_ = work();
}

// A fraction of a step is left for the next call, so that the cost of a command does not depend on
// how often it is collected.
RedisStore::WriteCost RedisStore::take_write_cost() {
  const uint64_t steps = (work() - collected_work_) / kWorkPerStep;
  collected_work_ += steps * kWorkPerStep;
  return {steps, keys_.change_cost().memory_bytes - memory_bytes_before_};
}

// Only the outermost commit checks the quota, so it applies to the net growth of a whole script or
// transaction. If single commands were rejected, a script could pop a job from one list and then
// fail to push it to another.
Status RedisStore::commit() {
  if (depth_ == 1 && batch_ != nullptr) {
    RETURN_IF_ERROR(check_growth());
  }
  --depth_;
  executor_.undo_.end();
  return Status::success();
}

Status RedisStore::check_growth() const {
  const UsageDelta used = has_quota() ? keys_.keyspaces().quota_usage(parent_) : UsageDelta();
  const int64_t bytes = used.bytes - used_before_.bytes;
  const bool starts_with_pop = starts_with_pop_.value_or(false);
  if (bytes > 0 &&
      (batch_->growth == RedisBatch::GrowthPolicy::kNone ||
       (batch_->growth == RedisBatch::GrowthPolicy::kOnlyIfDraining && !starts_with_pop))) {
    const Status error = keys_.keyspaces().fences().shortage_error(nominal_bytes(keys_.table()),
                                                                   kFenceSettingAdvice);
    return Status(Code::kQuotaExceeded, error.message(), error.reason());
  }
  if (const bool has_more_keys = used.keys > used_before_.keys; has_more_keys || bytes > 0) {
    RETURN_IF_ERROR(keys_.check_quota(parent_, has_more_keys ? 1 : 0, bytes, now_, true));
  }
  // Pops, XREADGROUP and EXPIRE add a little data, but must still succeed when the Raft group has
  // reached its size limit. So they may exceed that limit by 1/16.
  const uint64_t bytes_max = kNominalBytesMax + (starts_with_pop ? kNominalBytesMax / 16 : 0);
  if (nominal_bytes(keys_.table()) > std::max(nominal_bytes_before_, bytes_max)) {
    return group_full_error();
  }
  return Status::success();
}

// The rest of this file is background work that the leader proposes: freeing the elements of
// deleted collections, putting back popped elements whose delivery to a client was not confirmed,
// removing the subscriptions of dead nodes, and evicting keys.
namespace {

constexpr Duration kUnackedPopTimeout = Duration::seconds(10);
// Erasing this many flushed keys takes about as long as one step of RedisRows::sweep().
constexpr uint64_t kFlushedKeysPerStep = 2;
// Number of keys that the leader samples for each key that it evicts.
constexpr uint64_t kEvictionSamples = 5;
// How long a request to evict keys (SetEvictionTarget) stays in effect. A node that is still over
// its memory limit repeats the request well within this time, so eviction stops soon after the last
// request.
constexpr Duration kEvictionTargetTtl = Duration::seconds(1);
// How much the group's data may still grow during eviction before writers must wait. It is enough
// for a few full batches of writes.
constexpr uint64_t kEvictionSlackBytes = 4 * limits::kBatchBytesTarget;
constexpr Duration kEvictionRetryPause = Duration::millis(20);

// Draws candidates for eviction from one database.
class VictimSampler {
 public:
  struct Victim {
    std::string_view name = {};  // empty if there is none
    int64_t score = INT64_MAX;   // the key with the lowest worth is evicted
    uint64_t quota_bytes = 0;
    uint64_t nominal_bytes = 0;
  };

  VictimSampler(const KeyStore& keys, const EvictionState& eviction, KeyspaceId database, Stamp now)
      : keys_(keys),
        eviction_(eviction),
        policy_(eviction.policies().at(parent_keyspace(database))),
        is_volatile_(policy_.starts_with("volatile")),
        // Under a volatile-* policy, sample from the expiry queue if it is smaller than the
        // database. If few keys have a TTL, a sample of all keys would rarely include one.
        samples_expiring_keys_(is_volatile_ &&
                               keys.expiry_queue().size() < keys.keyspaces().usage(database).keys),
        prefix_(TableKey(database, RecordKind::kKey, {}).view()),
        end_(prefix_end(prefix_)),
        now_(now) {}

  // Samples a few keys, and returns the best one to evict. No key is returned twice.
  Victim next(uint64_t& random) {
    Victim best;
    for (uint64_t sample = 0; sample < kEvictionSamples; ++sample) {
      const Table::Cursor sampled = sample_key(++random);
      if (!sampled.key().starts_with(prefix_)) {
        continue;
      }
      const KeyRecord record = key_head_of(sampled.head());
      const std::string_view name = sampled.key().substr(prefix_.size());
      if ((is_volatile_ && record.item.expires == Stamp::never()) || chosen_.contains(name)) {
        continue;
      }
      if (const int64_t score = score_of(sampled.key(), record.item); score < best.score) {
        best = {name, score, name.size() + record.item.value_bytes,
                sampled.key().size() + sampled.record_bytes() + collection_header_of(record).bytes +
                    kNominalOverheadBytes};
      }
    }
    chosen_.insert(best.name);
    return best;
  }

 private:
  [[nodiscard]] Table::Cursor sample_key(uint64_t random) const {
    if (samples_expiring_keys_) {
      return keys_.table().at_or_after(
          keys_.expiry_queue().item_at(mix64(random) % keys_.expiry_queue().size()));
    }
    return keys_.table().random_between(prefix_, end_, random);
  }

  [[nodiscard]] int64_t score_of(std::string_view table_key, const Item& item) const {
    if (policy_.ends_with("ttl")) {
      return item.expires.micros();
    }
    if (policy_.ends_with("random")) {
      return 0;
    }
    // Among keys of the same frequency, LFU evicts the least recently used one.
    int64_t frequency = 0;
    if (policy_.ends_with("lfu")) {
      frequency = eviction_.frequency_of(table_key, now_);
    }
    return (frequency << 32) - eviction_.age_of(table_key, now_);
  }

  const KeyStore& keys_;
  const EvictionState& eviction_;
  const std::string_view policy_;
  const bool is_volatile_;
  const bool samples_expiring_keys_;
  const std::string prefix_;
  const std::string end_;
  const Stamp now_;
  std::set<std::string_view> chosen_;
};

uint64_t seed_at(Revision revision, Stamp now) {
  return mix64(revision.value() + static_cast<uint64_t>(now.micros()));
}

}  // namespace

Answer RedisExecutor::run(const SweepDeleted& command, const ApplyContext&) {
  const uint64_t max = std::min<uint64_t>(command.limit, limits::kExpireItemsMax);
  uint64_t keys_left = (max - rows_.sweep(max)) * kFlushedKeysPerStep;
  const std::map<KeyspaceId, PendingFlush>& flushes = keys_.keyspaces().flushes();
  while (!flushes.empty() && keys_.erase_flushed(flushes.begin()->first, keys_left)) {
  }
  // Large values reach the work limit early, but fewer steps than `max` must mean that all is free.
  return AdminResult{flushes.empty() ? max - keys_left / kFlushedKeysPerStep : max};
}

// ---- unacknowledged pops ------------------------------------------------------------------------

void RedisExecutor::add_unacked_pop(const RedisBatch& batch, redis::DbIndex db,
                                    std::string_view command, Stamp expires) {
  if (redis::setting_of(RedisStore(*this, batch.keyspace, {}), redis::kPopDeliverySetting) ==
      "once") {
    return;
  }
  const Stamp deadline =
      Expiration::with_ttl(kUnackedPopTimeout).expiry_time(sequencer_.command_time(), {});
  const RedisRows::UnackedPop unacked{deadline, batch.keyspace, db, batch.pop_id, command};
  rows_.add_unacked_pop(unacked);
  if (keys_.do_pops_follow_keys()) {
    rows_.keep_expiry(unacked.table_key().view(), expires);
  }
  has_unacked_pop_ = true;
}

Answer RedisExecutor::run(const AcknowledgePops& command, const ApplyContext& context) {
  std::string record;
  for (const std::string_view pop_id : command.pop_ids) {
    if (command.restore_elements && is_entry_budget_spent()) {
      break;  // The remaining pops time out later, and the leader then puts their elements back.
    }
    const std::optional<RedisRows::UnackedPop> unacked = rows_.find_unacked_pop(pop_id, record);
    if (!unacked.has_value()) {
      continue;
    }
    const Stamp kept_expiry = rows_.kept_expiry(unacked->table_key().view());
    rows_.remove_unacked_pop(*unacked);
    if (command.restore_elements && !MUTANT(holds_are_not_given_back)) {
      requeue_unacked_pop(*unacked, kept_expiry, context);
    }
  }
  return AdminResult{command.pop_ids.size()};
}

// If the delivery of a blocking pop to its client is not confirmed in time, this function puts the
// element back, even if that exceeds the quota. If the key has been overwritten with another type
// in the meantime, the element is dropped. The overwrite would also have destroyed it if it had
// never been popped. The same holds if the key has expired. A missing key gets `kept_expiry`.
void RedisExecutor::requeue_unacked_pop(const RedisRows::UnackedPop& unacked, Stamp kept_expiry,
                                        const ApplyContext& context) {
  if (keys_.keyspaces().check_quota(unacked.keyspace, 0, 0).code() == Code::kNotFound) {
    return;  // the keyspace was dropped
  }
  const Item item = stored_head(keys_.table(), unacked.table_key()).item;
  const bool is_missing = !item.found() || keys_.keyspaces().is_flushed(unacked.database(), item);
  if (keys_.do_pops_follow_keys() && (is_missing ? kept_expiry : item.expires) <= context.at) {
    return;
  }
  yielder_ = context.yielder;
  RedisStore store(*this, unacked.keyspace, context.at);
  const redis::ClientAccess access;
  redis::BatchContext batch_context{.view = store,
                                    .store = &store,
                                    .access = access,
                                    .now = context.at,
                                    .db = unacked.db,
                                    .yielder = context.yielder};
  run_without_reply(batch_context, unacked.command);
  const redis::DbKey key{unacked.db, unacked.key()};
  if (is_missing && kept_expiry != Stamp::never() && store.find(key, false).found) {
    store.expire(key, kept_expiry);
  }
}

// ---- listeners ----------------------------------------------------------------------------------

Answer RedisExecutor::run(const DropSubscriptions& command, const ApplyContext&) {
  const uint64_t count = rows_.unsubscribe(command.listener);
  if (count > 0) {
    sequencer_.bump_wake_count();
    sequencer_.record_change(
        {}, {.kind = Change::Kind::kSubscriptionsDropped, .version = command.listener});
  }
  return AdminResult{count};
}

uint64_t RedisExecutor::publish(redis::KeyspaceEventClass event, std::string_view name,
                                const KeyHandle& handle) {
  RedisStore store(*this, parent_keyspace(handle.keyspace), sequencer_.command_time());
  uint64_t steps = 0;
  redis::notify(store, event, name, {db_of(handle.keyspace), handle.name},
                [&steps](uint64_t added_steps) { steps += added_steps; });
  return steps;
}

// ---- eviction -----------------------------------------------------------------------------------

// A key is evicted even if it was written after the leader chose it: a cache may lose any key.
Answer RedisExecutor::run(const Evict& command, const ApplyContext& context) {
  AdminResult result;
  for (const std::string_view key : command.keys) {
    if (keys_.is_work_limit_reached()) {
      break;
    }
    KeyHandle handle(command.keyspace, key);
    keys_.find(handle, context.at);
    const KeyspaceId parent = parent_keyspace(command.keyspace);
    if (handle.item.found() &&
        rows_.eviction().may_evict(parent, handle.item.expires == Stamp::never() ? 0 : 1)) {
      keys_.remove(handle, Change::Kind::kDelete);
      keys_.notify(redis::KeyspaceEventClass::kEvicted, "evicted", handle);
      keys_.drop_unacked_pops(command.keyspace, key);
      ++result.steps;
    }
  }
  if (!sequencer_.is_speculating()) {
    evicted_keys_ += result.steps;
  }
  return result;
}

Answer RedisExecutor::run(const SetEvictionTarget& command, const ApplyContext& context) {
  std::optional<EvictionState::TargetSize> eviction_target = rows_.eviction().goal();
  if (eviction_target.has_value() && eviction_target->deadline <= context.at) {
    eviction_target.reset();
  }
  if (command.target != SetEvictionTarget::kNoTarget) {
    const uint64_t target = std::min(
        command.target, eviction_target.has_value() ? eviction_target->target : kNominalBytesMax);
    const uint64_t ceiling = std::max(nominal_bytes(keys_.table()), target) + kEvictionSlackBytes;
    eviction_target = EvictionState::TargetSize{
        .target = target,
        .ceiling =
            std::min(ceiling, eviction_target.has_value() ? eviction_target->ceiling : UINT64_MAX),
        .deadline = Expiration::with_ttl(kEvictionTargetTtl).expiry_time(context.at, {})};
  }
  rows_.store_eviction_goal(eviction_target);
  return AdminResult{};
}

uint64_t RedisExecutor::bytes_over_eviction_target() const {
  const std::optional<EvictionState::TargetSize>& eviction_target = rows_.eviction().goal();
  const uint64_t bytes = nominal_bytes(keys_.table());
  if (!eviction_target.has_value() || bytes <= eviction_target->target ||
      keys_.keyspaces().evictable_bytes() == 0) {
    return 0;
  }
  return bytes - eviction_target->target;
}

bool RedisExecutor::must_evict(KeyspaceId parent) const {
  const UsageDelta used = keys_.keyspaces().quota_usage(parent);
  return rows_.eviction().may_evict(parent, used.expiring_keys) &&
         keys_.keyspaces().is_over_quota(parent, used);
}

bool RedisExecutor::is_eviction_due() const {
  return bytes_over_eviction_target() > 0 ||
         std::ranges::any_of(keys_.keyspaces().over_quota_keyspaces(),
                             [this](KeyspaceId parent) { return must_evict(parent); });
}

// Picks the keyspace to evict from, with a probability proportional to its evictable bytes.
// REQUIRES: some keyspace has evictable keys.
KeyspaceId RedisExecutor::choose_keyspace(uint64_t random) const {
  uint64_t position = random % keys_.keyspaces().evictable_bytes();
  for (auto policy = rows_.eviction().policies().begin();; ++policy) {
    const uint64_t bytes = keys_.keyspaces().evictable_bytes(policy->first);
    if (position < bytes) {
      return policy->first;
    }
    position -= bytes;
  }
}

// Picks the database to evict from, with a probability proportional to its evictable keys.
// REQUIRES: the keyspace has evictable keys.
KeyspaceId RedisExecutor::choose_database(KeyspaceId parent, uint64_t random) const {
  const bool is_volatile = rows_.eviction().policies().at(parent).starts_with("volatile");
  const UsageDelta used = keys_.keyspaces().quota_usage(parent);
  uint64_t position = random % static_cast<uint64_t>(is_volatile ? used.expiring_keys : used.keys);
  for (redis::DbIndex db = 0;; ++db) {
    const KeyspaceUsage usage = keys_.keyspaces().usage(keyspace_of(parent, db));
    const uint64_t keys = is_volatile ? usage.expiring : usage.keys;
    if (position < keys) {
      return keyspace_of(parent, db);
    }
    position -= keys;
  }
}

// Chooses keys to evict, and returns an encoded Evict command, or an empty string if it finds none.
// It tries to free `excess_bytes` bytes and to bring the keyspace within its quota. The chosen keys
// go through the log, because the LRU and LFU statistics differ between replicas.
std::string RedisExecutor::choose_victims(KeyspaceId parent, uint64_t excess_bytes,
                                          Stamp now) const {
  uint64_t random = mix64(seed_at(sequencer_.revision(), now));
  Evict evict{choose_database(parent, random)};
  VictimSampler sampler(keys_, rows_.eviction(), evict.keyspace, now);
  UsageDelta used = keys_.keyspaces().quota_usage(parent);
  // The attempts are bounded: under a volatile policy, a sample may contain no key with a TTL.
  for (size_t left = limits::kExpireItemsMax;
       left > 0 && (excess_bytes > 0 || keys_.keyspaces().is_over_quota(parent, used)); --left) {
    if (const VictimSampler::Victim victim = sampler.next(random); !victim.name.empty()) {
      evict.keys.push_back(victim.name);
      used.keys -= 1;
      used.bytes -= static_cast<int64_t>(victim.quota_bytes);
      excess_bytes -= std::min(excess_bytes, victim.nominal_bytes);
    }
  }
  std::string bytes;
  if (!evict.keys.empty()) {
    kv::encode(Command(std::move(evict)), bytes);
  }
  return bytes;
}

// ---- expired fields of hashes -------------------------------------------------------------------

// Returns an encoded command that removes expired fields from hashes of one database, or an empty
// string. It skips flushed keys and dropped keyspaces, which are about to be erased anyway.
std::string RedisExecutor::expire_fields_command(Stamp now) const {
  constexpr size_t kHashesMax = 256;
  std::optional<KeyspaceId> database;
  std::string commands;
  size_t visited = 0;
  (void)keys_.field_expiry_queue().for_each_due(now, [&](Stamp, std::string_view table_key) {
    const TableKeyParts parts = parts_of(table_key);
    if (database.value_or(parts.keyspace) == parts.keyspace &&
        keys_.keyspaces().is_live(parent_keyspace(parts.keyspace)) &&
        !keys_.keyspaces().is_flushed(
            parts.keyspace,
            stored_head(keys_.table(), {parts.keyspace, parts.kind, parts.name}).item)) {
      database = parts.keyspace;
      redis::append_command(std::array{redis::kExpireFieldsCommand, parts.name}, commands);
    }
    return ++visited < kHashesMax;
  });
  std::string bytes;
  if (database.has_value()) {
    kv::encode(
        RedisBatch{
            .keyspace = parent_keyspace(*database), .db = db_of(*database), .commands = commands},
        bytes);
  }
  return bytes;
}

// ---- scheduling of background work --------------------------------------------------------------

// Returns the time at which next_background_command() should be called next. A node's Pub/Sub
// subscriptions are removed when its heartbeats stop, but only next_background_command() has access
// to the times of the heartbeats. So while any node has subscriptions, this returns "immediately",
// and next_background_command() computes how long to wait.
Stamp RedisExecutor::next_due() const {
  const bool has_work = has_garbage() || !rows_.subscribed_nodes().empty() || is_eviction_due();
  const std::optional<EvictionState::TargetSize>& eviction_target = rows_.eviction().goal();
  if (has_work) {
    return Stamp();
  }
  return std::min({rows_.next_pop_expiry(), keys_.field_expiry_queue().next(),
                   eviction_target.has_value() ? eviction_target->deadline : Stamp::never()});
}

ExpiryDecision RedisExecutor::next_background_command(Stamp now, const HeartbeatView& heartbeats,
                                                      uint64_t sweep_items) const {
  ExpiryDecision decision{
      .retry_delay = std::min(rows_.next_pop_expiry(), now + kListenerHeartbeatTimeout) - now};
  AcknowledgePops requeue_command{.pop_ids = rows_.expired_pop_ids(now), .restore_elements = true};
  if (!requeue_command.pop_ids.empty()) {
    kv::encode(Command(std::move(requeue_command)), decision.command);
    return decision;
  }
  for (const auto& [subscriber_node, subscribed_node] : rows_.subscribed_nodes()) {
    const Duration time_since_heartbeat =
        heartbeats.silence_of(ServiceId::kKv, std::to_string(subscriber_node));
    const Duration left = kListenerHeartbeatTimeout -
                          std::min(time_since_heartbeat, now - subscribed_node.subscribed_at);
    if (left <= Duration()) {
      kv::encode(Command(DropSubscriptions{subscriber_node}), decision.command);
      return decision;
    }
    decision.retry_delay = std::min(decision.retry_delay, left);
  }
  if (const std::optional<EvictionState::TargetSize>& eviction_target = rows_.eviction().goal();
      eviction_target.has_value()) {
    if (eviction_target->deadline <= now) {
      kv::encode(Command(SetEvictionTarget{SetEvictionTarget::kNoTarget}), decision.command);
      return decision;
    }
    decision.retry_delay = std::min(decision.retry_delay, eviction_target->deadline - now);
  }
  for (const KeyspaceId keyspace : keys_.keyspaces().over_quota_keyspaces()) {
    if (decision.command.empty() && must_evict(keyspace)) {
      decision = {choose_victims(keyspace, 0, now), kEvictionRetryPause};
    }
  }
  // Garbage counts towards the table's size until SweepDeleted has freed it. Do not evict before
  // that, or live keys would be removed needlessly.
  if (const uint64_t excess_bytes = bytes_over_eviction_target();
      decision.command.empty() && excess_bytes > 0 && !has_garbage()) {
    const KeyspaceId parent = choose_keyspace(seed_at(sequencer_.revision(), now));
    decision = {choose_victims(parent, excess_bytes, now), kEvictionRetryPause};
  }
  if (const Stamp next = keys_.field_expiry_queue().next(); next > now) {
    decision.retry_delay = std::min(now + decision.retry_delay, next) - now;
  } else if (decision.command.empty() || now.micros() % 5 == 1) {
    // A full cache evicts all the time, which would starve the removal of expired hash fields. So
    // that removal takes priority in about one call out of five.
    if (std::string command = expire_fields_command(now); !command.empty()) {
      decision.command = std::move(command);
    }
  }
  if (decision.command.empty() && has_garbage()) {
    kv::encode(Command(SweepDeleted{sweep_items}), decision.command);
  }
  return decision;
}

}  // namespace quorate::kv
