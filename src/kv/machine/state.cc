// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/state.h"

#include <algorithm>
#include <type_traits>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "base/text.h"
#include "kv/machine/redis_executor.h"
#include "kv/verbs/markers.h"
#include "redis/messages.h"

namespace quorate::kv {
namespace {

constexpr uint8_t kSnapshotVersion = 5;
constexpr size_t kSnapshotHeaderBytes = sizeof(uint8_t) + sizeof(uint64_t);

// Returns value * part / whole, or zero if `whole` is zero.
uint64_t scaled(uint64_t value, uint64_t part, uint64_t whole) {
  if (whole == 0) {
    return 0;
  }
  return static_cast<uint64_t>(static_cast<unsigned __int128>(value) * part / whole);
}

}  // namespace

State::State(const Options& options)
    : table_(redis::kRowKeyPrefix),
      sequencer_(options.history_bytes_max),
      spiller_(table_, rows_.eviction(), sequencer_, options.disk),
      backed_(keys_, sequencer_, key_commands_, queries_, options.write_buffer),
      redis_(std::make_unique<RedisExecutor>(
          keys_, sequencer_, rows_, undo_,
          RedisExecutor::Options{options.make_interpreter, options.budget, options.large_replies})),
      cleanup_batch_size_(options.cleanup_batch_size) {
  if (!options.volatile_first_revision.none()) {
    ASSERT(options.disk == nullptr);
    sequencer_.reset(options.volatile_first_revision);
    sequencer_.omit_values();
    table_.disable_digest();
    keyspaces_.require_settings();
  }
}

State::~State() = default;

Result<Command> State::decode_command(std::string_view bytes) {
  Result<kv::Command> command = kv::decode_command(bytes);
  if (const RedisBatch* const batch = command.ok() ? redis_batch_of(*command) : nullptr) {
    if (Status status = batch->check_supported(); !status.ok()) {
      command = std::move(status);
    }
  }
  return command;
}

// Returns false if the log entry has used up its work limit. The command is then rejected, but may
// be retried at once, because the retry is part of a new entry with a fresh limit.
bool State::try_begin_command(const ApplyContext& context) {
  if (spiller_.is_report_due() || table_.has_cold_garbage()) [[unlikely]] {
    spiller_.end_loading();
    spill_if_needed();
  }
  if (!keys_.begin_command(context)) {
    return false;
  }
  key_commands_.begin_command();
  return true;
}

// A speculative execution will be undone, and its commands keep a journal open.
void State::spill_if_needed() {
  if (table_.has_journal()) {
    return;
  }
  table_.collect_cold_garbage();
  if (spiller_.is_report_due()) {
    report_to_spill_budget();
    spiller_.keep_up();
    report_to_spill_budget();
  }
}

template <class V>
Answer State::run(const V& command, const ApplyContext& context) {
  if constexpr (std::is_same_v<V, Fenced>) {
    // Record the fencing token before the command runs. The token proves that this client is the
    // newest holder of the lock, so older tokens must be rejected even if the command fails.
    const KeyspaceId keyspace = std::visit([](const auto& op) { return op.keyspace; }, command.op);
    RETURN_IF_ERROR(check_and_record_fence(keys_, keyspace, command.fence, context));
    return std::visit([&](const auto& op) { return run(op, context); }, command.op);
  } else if constexpr (std::is_same_v<V, RateLimit>) {
    return take_tokens(keys_, command, context.at);
  } else if constexpr (std::is_same_v<V, RedisBatch> || std::is_same_v<V, AcknowledgePops>) {
    // work() must count only work that blocks the event loop. These commands can yield to the loop,
    // so their work is added to yieldable_work_, which work() leaves out.
    const uint64_t work = table_.work();
    Answer answer = redis_->run(command, context);
    yieldable_work_ += table_.work() - work;
    return answer;
  } else if constexpr (std::is_same_v<V, Put> || std::is_same_v<V, PutMany>) {
    if (is_backed(command.keyspace)) {
      return backed_.run(command, context);
    }
    return key_commands_.run(command, context);
  } else if constexpr (std::is_same_v<V, SetKeyspace> || std::is_same_v<V, DropKeyspace>) {
    Answer answer = keyspace_commands_.run(command, context);
    backed_.on_settings_changed(command.keyspace);
    keys_.change_tags().add_all();
    return answer;
  } else if constexpr (requires { redis_->run(command, context); }) {
    return redis_->run(command, context);
  } else if constexpr (requires { keyspace_commands_.run(command, context); }) {
    return keyspace_commands_.run(command, context);
  } else {
    return key_commands_.run(command, context);
  }
}

Answer State::apply(const Command& command, const ApplyContext& context) {
  if (!try_begin_command(context)) {
    return Status(Reason::kOverloaded);
  }
  return std::visit([&](const auto& fields) { return run(fields, context); }, command);
}

// A Put bypasses the Command and Answer variants, because constructing, moving and destroying them
// costs as much as the update of the table.
bool State::try_fast_apply(std::string_view bytes, const ApplyContext& context,
                           std::string* answer) {
  Put put;
  if (!decode(bytes, put) || is_backed(put.keyspace)) {
    return false;
  }
  PutResult put_result;
  const Status status = try_begin_command(context) ? key_commands_.put(put, context, put_result)
                                                   : Status(Reason::kOverloaded);
  if (answer != nullptr) {
    if (status.ok()) {
      kv::encode(put_result, *answer);
    } else {
      encode_status(status, *answer);
    }
  }
  return true;
}

bool State::is_fast_command(std::string_view bytes) {
  Put put;
  return decode(bytes, put);
}

Answer State::query(const Query& query, Stamp now) const {
  queries_.begin_query();
  const auto answer = [&]<class V>(const V& fields) -> Answer {
    if constexpr (std::is_same_v<V, RedisBatch>) {
      return redis_->run_query(fields, now);
    } else if constexpr (std::is_same_v<V, RenewSubscriptions>) {
      return AdminResult{rows_.subscriptions_of(fields.listener)};
    } else if constexpr (std::is_same_v<V, CheckSaved>) {
      return backed_.answer(fields);
    } else {
      if constexpr (std::is_same_v<V, Get>) {
        if (is_backed(fields.keyspace)) {
          return backed_.answer(fields, now);
        }
      }
      return queries_.answer(fields, now);
    }
  };
  return std::visit(answer, query);
}

bool State::try_cold_query(std::string_view bytes, Stamp now, state::ColdReadProgress& progress,
                           UniqueFunction<void()> attempt) const {
  progress.loaded_keys +=
      table_.load_into_page_cache(std::span(progress.table_keys).subspan(progress.loaded_keys));
  if (progress.loaded_keys < progress.table_keys.size()) {
    return false;
  }
  const Table::BlockingReadLimit read_limit(table_, progress.extra_blocking_reads);
  redis_->set_reads_stay_local(progress.accepts_stale);
  attempt();
  redis_->set_reads_stay_local(false);
  if (!table_.is_read_limit_reached()) {
    return true;
  }
  table_.end_read_limit();
  const Result<Query> query = decode_query(bytes);
  progress.table_keys =
      query.ok() ? queries_.table_keys_read_by(*query, now) : std::vector<std::string>();
  progress.loaded_keys = 0;
  // The rows of a collection are not predicted. If each attempt may wait a quarter more often than
  // the last, all attempts together still read each row only a few times.
  progress.extra_blocking_reads += progress.extra_blocking_reads / 4 + 4;
  return false;
}

uint64_t State::ready_count(std::string_view subject) const {
  Reader reader(subject);
  const auto marker = static_cast<Marker>(reader.u8());
  const auto keyspace = reader.id<KeyspaceId>();
  if (marker == Marker::kNone) {
    const Answer answer = backed_.answer(CheckSaved{keyspace, reader.id<Index>()});
    const auto* const saved = std::get_if<AdminResult>(&answer);
    return saved == nullptr ? 1 : saved->steps;
  }
  if (static_cast<uint8_t>(marker) == kElementsSubjectKind) {
    return keys_.read(keyspace, reader.rest(), sequencer_.command_time(), false).item.count;
  }
  const KeyRecord record = keys_.read(keyspace, reader.rest(), sequencer_.command_time());
  return is_live(keyspace) && marker_of(record.item.value) == marker ? 0 : 1;
}

// ---- Redis --------------------------------------------------------------------------------------

redis::Outcome State::read(const RedisBatch& batch, redis::Arguments words, const LocalReadView& at,
                           redis::ReplyWriter& reply, redis::LookupCounters& lookups) const {
  return redis_->read(batch, words, at, reply, lookups);
}

std::string_view State::redis_setting(KeyspaceId keyspace, std::string_view name) const {
  return redis::setting_of(RedisStore(*redis_, keyspace, {}), name);
}

ExecutionMode State::execution_mode_of(std::string_view command) {
  return RedisExecutor::execution_mode_of(command);
}

void State::begin_speculation() {
  spiller_.end_loading();
  redis_->begin_speculation();
}

void State::speculate(std::string_view command, const ApplyContext& context,
                      SpeculationResult& result) {
  redis_->speculate(command, context, result,
                    [&](const Command& it) { return apply(it, context); });
}

void State::end_speculation(Yielder* yielder) { redis_->end_speculation(yielder); }

void State::append_renewed_leases(const Query& query, std::vector<std::string>& out) const {
  if (const auto* const renewal = std::get_if<RenewSubscriptions>(&query)) {
    if (rows_.subscriptions_of(renewal->listener) > 0) {
      out.push_back(std::to_string(renewal->listener));
    }
  }
}

bool State::has_lease(std::string_view subject) const {
  uint64_t listener = 0;
  return parse_whole_number(subject, listener) && rows_.subscriptions_of(listener) > 0;
}

std::vector<uint64_t> State::listeners() const {
  std::vector<uint64_t> ids;
  for (const auto& [id, subscriptions] : rows_.subscribed_nodes()) {
    ids.push_back(id);
  }
  return ids;
}

// ---- scheduling of background work --------------------------------------------------------------

Stamp State::next_due() const {
  constexpr Stamp kDeadlineMax = Stamp::from_micros(INT64_MAX / 1'000);
  Stamp next;
  if (!keyspace_commands_.has_work()) {
    next = std::min(keys_.next_expiry(), redis_->next_due());
  }
  if (next == Stamp::never()) {
    return next;
  }
  return std::min(next, kDeadlineMax);
}

// Chooses the next background command. Removing expired keys normally comes first, because only
// that work has a deadline. But a group runs one background command at a time, so a steady stream
// of expiring keys would starve all other work. Two exceptions prevent that:
//
//   - Eviction may delay expiry by up to kExpiryDelayMax.
//   - Half of the calls try other work first. The microseconds of `now` serve as the coin flip.
ExpiryDecision State::expiry_decision(Stamp now, const HeartbeatView& heartbeats) const {
  constexpr Duration kExpiryDelayMax = Duration::millis(50);
  const Stamp expiry = keys_.next_expiry();
  ExpiryDecision step;
  const int64_t lottery_slot = now.micros() % 8;
  if (lottery_slot == 7 && redis_->has_garbage()) {
    kv::encode(kv::Command(SweepDeleted{cleanup_batch_size_}), step.command);
  } else if (lottery_slot == 6 && keyspace_commands_.has_work()) {
    kv::encode(kv::Command(Cleanup{cleanup_batch_size_}), step.command);
  } else if (lottery_slot >= 4 || expiry > now ||
             (expiry > now - kExpiryDelayMax && redis_->is_eviction_due())) {
    step = redis_->next_background_command(now, heartbeats, cleanup_batch_size_);
  }
  if (step.command.empty() && expiry <= now) {
    step = {};
    kv::encode(kv::Command(ExpireDue{now, limits::kExpireItemsMax}), step.command);
    return step;
  }
  if (step.command.empty() && keyspace_commands_.has_work()) {
    kv::encode(kv::Command(Cleanup{cleanup_batch_size_}), step.command);
  }
  step.retry_delay = std::min(now + step.retry_delay, std::max(expiry, now)) - now;
  return step;
}

std::string State::due_command(Stamp now) const {
  class NoHeartbeats final : public HeartbeatView {
    [[nodiscard]] Duration silence_of(ServiceId, std::string_view) const override {
      return kListenerHeartbeatTimeout;
    }
  };
  std::string bytes = expiry_decision(now, NoHeartbeats()).command;
  if (bytes.empty()) {
    kv::encode(kv::Command(ExpireDue{now, limits::kExpireItemsMax}), bytes);
  }
  return bytes;
}

// ---- prefetching --------------------------------------------------------------------------------

void State::prefetch_self(int step) const {
  if (step == 0) {
    prefetch_object(*this);
  } else if (step == 1) {
    table_.prefetch_roots();
    history().prefetch_block();
    keyspaces_.prefetch();
  } else {
    table_.prefetch_insert_targets();
    history().prefetch_end();
  }
}

uint64_t State::prefetch(std::string_view bytes) const {
  KeyspaceId keyspace;
  std::string_view key;
  if (!decode_key(bytes, keyspace, key)) {
    return 0;
  }
  return table_.prefetch(TableKey(keyspace, RecordKind::kKey, key).view());
}

// ---- snapshots and invariants -------------------------------------------------------------------

std::unique_ptr<SnapshotSource> State::freeze() {
  std::string header;
  Writer writer(header);
  writer.u8(kSnapshotVersion);
  writer.u64(revision().value());
  return table_.freeze(std::move(header));
}

void State::restore_begin() {
  ASSERT(undo_.is_idle(), "cannot restore during a command or a speculative execution");
  table_.restore_begin(kSnapshotHeaderBytes);
  sequencer_.reset({});
  keys_.clear();
  spiller_.begin_restore();
  keyspace_commands_.recompute_pending_work();
}

Status State::restore_piece(std::string_view piece) {
  RETURN_IF_ERROR(table_.restore_piece(piece, this));
  spill_if_needed();
  report_to_spill_budget();
  spiller_.make_room_for_restore();
  return Status::success();
}

bool State::on_header(std::string_view header) {
  Reader reader(header);
  const uint8_t version = reader.u8();
  sequencer_.reset(Revision(reader.u64()));
  return version == kSnapshotVersion;
}

Status State::restore_end() {
  RETURN_IF_ERROR(table_.restore_end());
  keyspace_commands_.recompute_pending_work();
  return Status::success();
}

void State::check_invariants() const {
  ASSERT(undo_.is_idle());
  keys_.check_invariants();
  keyspace_commands_.check_invariants();
}

size_t State::memory_bytes() const {
  return table_.memory_bytes() + history().memory_bytes() + pubsub_history().memory_bytes() +
         rows_.memory_bytes() + keys_.memory_bytes() + key_commands_.memory_bytes() +
         redis_->memory_bytes() + backed_.memory_bytes();
}

// Returns the memory usage. The change history and the Pub/Sub history each count as at most
// kKvHistoryBytesMax. Each evicted key is recorded as a change, so a large eviction can briefly
// push a history above that size, and counting the excess would trigger further evictions.
State::MemoryStats State::memory_stats() const {
  const uint64_t records = record_memory_bytes();
  const uint64_t evictable = keyspaces_.evictable_bytes();
  const uint64_t with_spilled = records + table_.live_spilled_bytes();
  const uint64_t evictable_memory =
      evictable == 0 ? 0 : scaled(with_spilled, evictable, keyspaces_.key_bytes());
  uint64_t flushed_keys = 0;
  for (const auto& [database, flush] : keyspaces_.flushes()) {
    flushed_keys += static_cast<uint64_t>(flush.remaining_usage.keys);
  }
  // Evictable values can be on disk, if they spilled before their keyspace had its policy. They
  // count as memory, so that eviction removes them. Otherwise they could fill the spill limit.
  return {.used_bytes = std::max(records, evictable_memory) + rows_.memory_bytes() +
                        backed_.memory_bytes() +
                        std::min(history().memory_bytes(), limits::kKvHistoryBytesMax) +
                        std::min(pubsub_history().memory_bytes(), limits::kKvHistoryBytesMax),
          .evictable_bytes = evictable_memory,
          .evicted_keys = redis_->evicted_keys(),
          .expired_keys = keys_.expired_keys(),
          .flushed_keys = flushed_keys};
}

SetEvictionTarget State::eviction_target_to_free(uint64_t bytes) const {
  const uint64_t nominal = nominal_bytes(table_);
  const uint64_t with_spilled = record_memory_bytes() + table_.live_spilled_bytes();
  return {nominal - std::min(nominal, scaled(bytes, nominal, with_spilled))};
}

void State::compact() {
  table_.collect_cold_garbage();
  if (spiller_.wants_step()) {
    report_to_spill_budget();
    spiller_.step();
    report_to_spill_budget();
  }
  if (table_.wants_reload()) {
    spiller_.reload();
    report_to_spill_budget();
  }
  if (keys_.wants_compaction()) {
    keys_.compact();
  }
}

void State::report_to_spill_budget() const {
  const MemoryStats memory = memory_stats();
  spiller_.report(memory.used_bytes - memory.evictable_bytes,
                  std::min(memory.evictable_bytes, record_memory_bytes()));
}

}  // namespace quorate::kv
