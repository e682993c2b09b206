// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/redis_rows.h"

#include <algorithm>

#include "base/hash.h"
#include "base/prng.h"
#include "redis/collection.h"
#include "redis/command.h"
#include "redis/messages.h"

namespace quorate::kv {
namespace {

constexpr char kEvictionTargetKey[] = {static_cast<char>(RecordKind::kCleanupTask), 'e', 0};
constexpr char kGarbagePrefix[] = {static_cast<char>(RecordKind::kCleanupTask), 'g', 0};
constexpr char kUnackedPopPrefix[] = {static_cast<char>(RecordKind::kCleanupTask), 'h', 0};
constexpr char kKeptExpiryPrefix[] = {static_cast<char>(RecordKind::kCleanupTask), 'x', 0};
// Deleting a collection erases this many of its records at once. The rest are erased in the
// background.
constexpr uint64_t kRowsErasedInlineMax = 16;
// With fewer rows for each step, the log entry of a sweep would cost more than its work.
constexpr uint64_t kRowsPerSweepStep = 16;
// A blocking pop, such as BLPOP, has an id by which it is acknowledged (see UnackedPop). The id is
// a connection id of this many bytes, followed by the pop's number.
constexpr size_t kConnectionIdBytes = 16;
constexpr size_t kAccessTimeSlots = 1 << 20;
// The parameters of the LFU counter, with Redis's defaults. A new key starts above zero, so that it
// is not evicted before it can be used again. About a million accesses saturate the counter.
constexpr uint8_t kLfuInitialCount = 5;
constexpr uint64_t kLfuLogFactor = 10;
constexpr uint32_t kTicksPerMinute = 15'000;
constexpr size_t kMetaKindOffset = 2 + sizeof(uint32_t);

bool parse_unacked_pop(std::string_view record, RedisRows::UnackedPop& unacked) {
  Reader reader(record);
  unacked = {reader.stamp(), reader.id<KeyspaceId>(), reader.u8(), reader.bytes(), reader.rest()};
  return reader.ok() && unacked.deadline != Stamp::never() &&
         unacked.keyspace.value() <= kRealKeyspaceIdMax && unacked.db < redis::kDatabaseCount &&
         unacked.key().size() <= limits::kKeyBytesMax;
}

std::string unacked_pop_key(std::string_view pop_id) {
  return kUnackedPopPrefix + std::string(pop_id.substr(0, kConnectionIdBytes));
}

std::string kept_expiry_key(std::string_view table_key) {
  return kKeptExpiryPrefix + std::string(table_key);
}

bool is_meta_row(std::string_view key, redis::MetaRowKind kind) {
  return key.size() > kMetaKindOffset && key[0] == redis::kRowKeyPrefix && key[1] == 0 &&
         key[kMetaKindOffset] == static_cast<char>(kind);
}

bool is_subscription(std::string_view table_key) {
  return is_meta_row(table_key, redis::MetaRowKind::kSubscriptions);
}

}  // namespace

void RedisRows::put(const Table::LookupHint& hint, std::string_view record) {
  const std::string_view key = hint.key();
  const bool is_valid = is_element_row(key) ||
                        ((!hint.found() || update_derived_state(key, table_.record(hint), -1)) &&
                         update_derived_state(key, record, 1));
  ASSERT(is_valid);
  if (hint.found()) {
    change_cost_.charge_update(key.size(), table_.record_bytes(hint), record.size());
  } else {
    change_cost_.charge_insert(key.size(), record.size());
  }
  table_.put(hint, {record, {}});
}

void RedisRows::erase(const Table::LookupHint& hint) {
  account_for_erase(hint.key(), table_.head(hint));
  table_.erase(hint);
}

void RedisRows::insert_all(std::span<const Table::Entry> rows) {
  for (const auto& [key, record] : rows) {
    const bool is_valid = update_derived_state(key, record, 1);
    ASSERT(is_valid);
    change_cost_.charge_insert(key.size(), record.size());
  }
  table_.insert_all(rows);
}

void RedisRows::erase_all(std::span<const Table::Cursor> rows) {
  for (const Table::Cursor& row : rows) {
    account_for_erase(row.key(), row.head());
  }
  table_.erase_all(rows);
}

// Only the rows of elements can be cold, so the head of any other row is its whole record.
void RedisRows::account_for_erase(std::string_view key, const state::RecordHead& head) {
  const bool is_valid = is_element_row(key) || update_derived_state(key, head.bytes, -1);
  ASSERT(is_valid);
  change_cost_.charge_erase(key.size(), head.record_bytes());
}

bool RedisRows::update_derived_state(std::string_view key, std::string_view record, int64_t sign) {
  if (key.starts_with(kGarbagePrefix)) {
    garbage_count_ += static_cast<uint64_t>(sign);
    return key.size() > 4 && key[2] == redis::kRowKeyPrefix;
  }
  if (key.front() != redis::kRowKeyPrefix) {
    if (key == kEvictionTargetKey) {
      Reader reader(record);
      const EvictionState::TargetSize goal{reader.varint(), reader.varint(), reader.stamp()};
      eviction_.set_goal(sign > 0 ? std::optional(goal) : std::nullopt);
      return reader.done();
    }
    if (key.starts_with(kKeptExpiryPrefix)) {
      kept_expiry_count_ += static_cast<uint64_t>(sign);
      return record.size() == sizeof(uint64_t);
    }
    return index_unacked_pop(key, record, sign);
  }
  if (is_subscription(key)) {
    if (key.size() < kMetaKindOffset + sizeof(uint64_t)) {
      return false;
    }
    const auto listener = subscribed_nodes_.try_emplace(redis::subscriber_process_id_of(key)).first;
    auto& [rows, subscribed_at] = listener->second;
    if (sign > 0) {
      rows.emplace(key);
      subscribed_at = sequencer_.command_time();
    } else {
      rows.erase(rows.find(key));
      if (rows.empty()) {
        subscribed_nodes_.erase(listener);
      }
    }
  } else if (is_meta_row(key, redis::MetaRowKind::kSettings)) {
    ++setting_changes_;
    if (key.substr(kMetaKindOffset + 1) != redis::kEvictionPolicySetting ||
        record == "noeviction") {
      return true;
    }
    const KeyspaceId keyspace(
        static_cast<uint32_t>(redis::read_big_endian(key.substr(2), sizeof(uint32_t))));
    if (sign > 0) {
      eviction_.add_policy(keyspace, record);
    } else {
      eviction_.remove_policy(keyspace);
    }
  }
  return true;
}

void RedisRows::clear() {
  garbage_count_ = 0;
  unacked_pops_.clear();
  pops_by_key_.clear();
  kept_expiry_count_ = 0;
  subscribed_nodes_.clear();
  eviction_.clear();
}

// ---- garbage ------------------------------------------------------------------------------------

void RedisRows::drop_collection_rows(const redis::CollectionHeader& collection_header) {
  if (collection_header.id != 0) {
    drop_prefix(redis::rows_prefix(collection_header.id), kRowsErasedInlineMax);
  }
}

void RedisRows::drop_meta_rows(KeyspaceId keyspace) {
  drop_prefix(redis::meta_rows_prefix(keyspace.value()), 0);
}

void RedisRows::drop_prefix(const std::string& prefix, uint64_t immediate_rows_max) {
  if (!erase_rows(prefix, 1, immediate_rows_max)) {
    put(kGarbagePrefix + prefix, {});
  }
}

bool RedisRows::erase_rows(std::string_view prefix, uint64_t rows_per_step, uint64_t& steps_left) {
  // A batch stays in the CPU cache until it is erased.
  constexpr uint64_t kBatchStepsMax = 16;
  constexpr uint64_t kBytesPerStep = 8'192;
  std::vector<Table::Cursor> batch;
  for (;; batch.clear()) {
    Table::Cursor at = table_.at_or_after(prefix);
    const auto has_more = [&] { return at.valid() && at.key().starts_with(prefix); };
    uint64_t bytes = 0;
    const uint64_t steps_max = std::min(steps_left, kBatchStepsMax);
    // This avoids a division by `rows_per_step`, which would cost as much as visiting the row.
    const auto has_room = [&] {
      return batch.size() + bytes / kBytesPerStep * rows_per_step < steps_max * rows_per_step;
    };
    for (; has_more() && has_room(); at.next()) {
      batch.push_back(at);
      bytes += at.key().size() + at.record_bytes();
    }
    const bool is_done = !has_more();
    erase_all(batch);
    steps_left -= std::min(steps_left, batch.size() / rows_per_step + bytes / kBytesPerStep);
    if (is_done || steps_left == 0) {
      return is_done;
    }
  }
}

uint64_t RedisRows::sweep(uint64_t steps_max) {
  uint64_t steps_left = steps_max;
  while (garbage_count_ > 0 && steps_left > 0) {
    const std::string key(table_.at_or_after(kGarbagePrefix).key());
    if (erase_rows(std::string_view(key).substr(2), kRowsPerSweepStep, steps_left)) {
      erase(key);
      if (steps_left > 0) {
        --steps_left;
      }
    }
  }
  return steps_max - steps_left;
}

// ---- unacknowledged pops and listeners ----------------------------------------------------------

std::string_view RedisRows::UnackedPop::key() const {
  Reader reader(command);
  (void)reader.varint();  // the number of words
  (void)reader.bytes();   // the name of the command
  return reader.bytes();
}

bool RedisRows::index_unacked_pop(std::string_view key, std::string_view record, int64_t sign) {
  UnackedPop unacked;
  if (!parse_unacked_pop(record, unacked) || key != unacked_pop_key(unacked.pop_id)) {
    return false;
  }
  const auto pops = pops_by_key_.try_emplace(std::string(unacked.table_key().view())).first;
  if (sign > 0) {
    unacked_pops_.add(unacked.deadline, key);
    pops->second.emplace(key);
    return true;
  }
  unacked_pops_.remove(unacked.deadline, key);
  pops->second.erase(pops->second.find(key));
  if (pops->second.empty()) {
    pops_by_key_.erase(pops);
  }
  return true;
}

void RedisRows::add_unacked_pop(const UnackedPop& unacked) {
  std::string record;
  Writer writer(record);
  writer.stamp(unacked.deadline);
  writer.id(unacked.keyspace);
  writer.u8(unacked.db);
  writer.bytes(unacked.pop_id);
  writer.raw(unacked.command);
  const std::string key = unacked_pop_key(unacked.pop_id);
  UnackedPop replaced;
  if (kept_expiry_count_ == 0 || !parse_unacked_pop(table_.find(key).value_or(""), replaced)) {
    return put(key, record);
  }
  const TableKey replaced_key = replaced.table_key();
  put(key, record);
  erase_unused_expiry(replaced_key.view());
}

// Only a connection's latest pop is recorded. The ids are compared, so that a late acknowledgement
// cannot erase the record of a newer pop.
std::optional<RedisRows::UnackedPop> RedisRows::find_unacked_pop(std::string_view pop_id,
                                                                 std::string& record) const {
  record = table_.find(unacked_pop_key(pop_id)).value_or("");
  UnackedPop unacked;
  if (!parse_unacked_pop(record, unacked) || unacked.pop_id != pop_id) {
    return std::nullopt;
  }
  return unacked;
}

void RedisRows::remove_unacked_pop(const UnackedPop& unacked) {
  erase(unacked_pop_key(unacked.pop_id));
  erase_unused_expiry(unacked.table_key().view());
}

uint64_t RedisRows::drop_unacked_pops(KeyspaceId database, const Range& range) {
  const TableKey begin(database, RecordKind::kKey, range.begin);
  const auto is_in_range = [&](std::string_view table_key) {
    return table_key.starts_with(begin.prefix()) &&
           (range.end.empty() || table_key.substr(begin.prefix().size()) < range.end);
  };
  uint64_t count = 0;
  for (auto pops = pops_by_key_.lower_bound(begin.view());
       pops != pops_by_key_.end() && is_in_range(pops->first);
       pops = pops_by_key_.lower_bound(begin.view()), ++count) {
    const std::string table_key = pops->first;
    erase(std::string(*pops->second.begin()));
    erase_unused_expiry(table_key);
  }
  return count;
}

void RedisRows::move_unacked_pops(std::string_view table_key, redis::DbIndex db,
                                  std::string_view key) {
  const auto pops = pops_by_key_.find(table_key);
  if (pops == pops_by_key_.end()) {
    return;
  }
  std::vector<std::string_view> words;
  for (const std::string& pop_key : std::vector(pops->second.begin(), pops->second.end())) {
    const std::string record(*table_.find(pop_key));
    UnackedPop unacked;
    (void)parse_unacked_pop(record, unacked);
    if (Reader reader(unacked.command); redis::read_command(reader, words) && words.size() > 1) {
      words[1] = key;
      std::string command;
      redis::append_command(words, command);
      add_unacked_pop({unacked.deadline, unacked.keyspace, db, unacked.pop_id, command});
    }
  }
}

void RedisRows::keep_expiry(std::string_view table_key, Stamp expires) {
  ASSERT(has_unacked_pops(table_key));
  if (expires == kept_expiry(table_key)) {
    return;
  }
  if (expires == Stamp::never()) {
    return erase(kept_expiry_key(table_key));
  }
  std::string record;
  Writer(record).stamp(expires);
  put(kept_expiry_key(table_key), record);
}

Stamp RedisRows::kept_expiry(std::string_view table_key) const {
  if (kept_expiry_count_ == 0) {
    return Stamp::never();
  }
  const std::optional<std::string_view> record = table_.find(kept_expiry_key(table_key));
  return record.has_value() ? Reader(*record).stamp() : Stamp::never();
}

void RedisRows::erase_unused_expiry(std::string_view table_key) {
  if (kept_expiry(table_key) != Stamp::never() && !has_unacked_pops(table_key)) {
    erase(kept_expiry_key(table_key));
  }
}

std::vector<std::string_view> RedisRows::expired_pop_ids(Stamp now) const {
  std::vector<std::string_view> pop_ids;
  (void)unacked_pops_.for_each_due(now, [&](Stamp, std::string_view key) {
    UnackedPop unacked;
    (void)parse_unacked_pop(*table_.find(key), unacked);
    pop_ids.push_back(unacked.pop_id);
    return pop_ids.size() < limits::kExpireItemsMax;
  });
  return pop_ids;
}

uint64_t RedisRows::subscriptions_of(uint64_t listener) const {
  const auto found = subscribed_nodes_.find(listener);
  if (found == subscribed_nodes_.end()) {
    return 0;
  }
  return found->second.rows.size();
}

uint64_t RedisRows::unsubscribe(uint64_t listener) {
  const uint64_t count = std::min<uint64_t>(subscriptions_of(listener), limits::kExpireItemsMax);
  for (uint64_t erased = 0; erased < count; ++erased) {
    erase(std::string(*subscribed_nodes_.at(listener).rows.begin()));
  }
  return count;
}

void RedisRows::check_invariants() const {
  unacked_pops_.check_invariants();
  std::set<std::string> owned_prefixes;
  std::set<std::string> prefixes_with_rows;
  uint64_t garbage = 0;
  uint64_t unacked_pops = 0;
  for (Table::Cursor at = table_.first(); at.valid(); at.next()) {
    const RecordKind kind = parts_of(at.key()).kind;
    if (kind == RecordKind::kKey) {
      const redis::CollectionHeader collection_header =
          collection_header_of(key_record_of(at.record()));
      const bool is_new = collection_header.id == 0 ||
                          owned_prefixes.insert(redis::rows_prefix(collection_header.id)).second;
      ASSERT(is_new, "a key's collection id is used by another key or marked for deletion");
    } else if (kind == RecordKind::kRow && at.key()[1] != 0) {
      prefixes_with_rows.emplace(at.key().substr(0, 2 + static_cast<uint8_t>(at.key()[1])));
    } else if (at.key().starts_with(kGarbagePrefix)) {
      const bool is_new = owned_prefixes.emplace(at.key().substr(2)).second;
      ASSERT(is_new, "the elements of a live key are marked for deletion");
      ++garbage;
    } else if (at.key().starts_with(kKeptExpiryPrefix)) {
      ASSERT(has_unacked_pops(at.key().substr(2)), "a TTL is kept for a key without pops");
    } else if (kind == RecordKind::kCleanupTask && at.key() != kEvictionTargetKey) {
      ++unacked_pops;
    }
  }
  ASSERT(std::includes(owned_prefixes.begin(), owned_prefixes.end(), prefixes_with_rows.begin(),
                       prefixes_with_rows.end()),
         "found collection elements that belong to no key");
  ASSERT(garbage == garbage_count_ && unacked_pops == unacked_pops_.size());
  ASSERT(eviction_.goal().has_value() == table_.find(kEvictionTargetKey).has_value());
}

// ---- eviction -----------------------------------------------------------------------------------

void RedisRows::store_eviction_goal(const std::optional<EvictionState::TargetSize>& goal) {
  if (goal.has_value()) {
    std::string record;
    Writer writer(record);
    writer.varint(goal->target);
    writer.varint(goal->ceiling);
    writer.stamp(goal->deadline);
    put(kEvictionTargetKey, record);
  } else if (eviction_.goal().has_value()) {
    erase(kEvictionTargetKey);
  }
}

void EvictionState::add_policy(KeyspaceId keyspace, std::string_view policy) {
  policies_.emplace(keyspace, policy);
  ++policy_changes_;
  access_ticks_.resize(kAccessTimeSlots);
  if (policy.ends_with("lfu")) {
    lfu_counters_.resize(kAccessTimeSlots);
  }
}

void EvictionState::update_slot(size_t slot, Stamp now) const {
  if (!lfu_counters_.empty()) {
    uint8_t count = decayed_count(slot, now);
    if (count < kLfuInitialCount) {
      count = kLfuInitialCount;
    } else if (count < UINT8_MAX &&
               mix64(++random_state_) %
                       ((uint64_t{count} - kLfuInitialCount) * kLfuLogFactor + 1) ==
                   0) {
      ++count;
    }
    lfu_counters_[slot] = count;
  }
  access_ticks_[slot] = tick_of(now);
}

uint8_t EvictionState::decayed_count(size_t slot, Stamp now) const {
  if (lfu_counters_.empty()) {
    return 0;
  }
  // Clamp the idle time at zero. `now` may be the timestamp of a write, and a read may already have
  // stored a slightly later access time in access_ticks_.
  const auto idle_ticks = std::max(static_cast<int32_t>(tick_of(now) - access_ticks_[slot]), 0);
  const uint32_t minutes =
      (access_ticks_[slot] % kTicksPerMinute + static_cast<uint32_t>(idle_ticks)) / kTicksPerMinute;
  return static_cast<uint8_t>(lfu_counters_[slot] -
                              std::min<uint32_t>(lfu_counters_[slot], minutes));
}

bool EvictionState::may_evict(KeyspaceId keyspace, int64_t keys_with_ttl) const {
  const auto policy = policies_.find(keyspace);
  return policy != policies_.end() && (policy->second.starts_with("allkeys") || keys_with_ttl > 0);
}

size_t EvictionState::slot_of(std::string_view table_key) const {
  return hash64(table_key) % access_ticks_.size();
}

void EvictionState::remove_policy(KeyspaceId keyspace) {
  policies_.erase(keyspace);
  ++policy_changes_;
}

}  // namespace quorate::kv
