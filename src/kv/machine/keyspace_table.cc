// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/keyspace_table.h"

#include <algorithm>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"

namespace quorate::kv {
namespace {

// Eviction runs in the background and lags behind writes. So a keyspace with an eviction policy
// only rejects writes when it reaches twice its quota plus this slack.
constexpr int64_t kEvictionLagKeys = 100'000;
constexpr int64_t kEvictionLagBytes = 2 * limits::kRequestBytesMax;

constexpr KeyspaceRecord kDefaultRecord;
constexpr KeyspaceRecord kRemovedRecord{.drop_state = KeyspaceRecord::DropState::kRemoved};
constexpr uint32_t kBitmapBytes = 128;
constexpr uint32_t kKeyspacesPerBitmap = 8 * kBitmapBytes;

bool defines_quota(const KeyspaceRecord& record) {
  return record.keys_max > 0 || record.bytes_max > 0;
}

TableKey keyspace_record_key(KeyspaceId keyspace) {
  return {keyspace, RecordKind::kKeyspaceMeta, kSettingsRecordName};
}

uint64_t nominal_size(int64_t keys, int64_t bytes) {
  return static_cast<uint64_t>(keys) * kNominalOverheadBytes + static_cast<uint64_t>(bytes);
}

// Returns the size that is charged for a rate limit bucket: its key, plus four 8-byte numbers.
uint64_t bucket_size(std::string_view table_key) { return table_key.size() + 32; }

KeyspaceUsage usage_of(const UsageDelta& used) {
  KeyspaceUsage usage;
  usage.keys = static_cast<uint64_t>(used.keys);
  usage.bytes = static_cast<uint64_t>(used.bytes);
  usage.saved_bytes = static_cast<uint64_t>(used.saved_bytes);
  usage.expiring = static_cast<uint64_t>(used.expiring_keys);
  return usage;
}

constexpr int64_t UsageDelta::* kUsageFields[] = {
    &UsageDelta::keys, &UsageDelta::bytes, &UsageDelta::saved_bytes, &UsageDelta::expiring_keys,
    &UsageDelta::expiring_bytes};

std::string encode_flush(const PendingFlush& flush) {
  std::string record;
  Writer writer(record);
  writer.id(flush.revision);
  writer.bytes(flush.cursor);
  for (const auto field : kUsageFields) {
    writer.varint(static_cast<uint64_t>(flush.remaining_usage.*field));
  }
  return record;
}

// Returns false unless the record describes some of the keys whose usage is `stored`.
bool parse_flush(std::string_view record, const UsageDelta& stored, PendingFlush& flush) {
  Reader reader(record);
  flush.revision = reader.id<Revision>();
  flush.cursor = reader.bytes();
  for (const auto field : kUsageFields) {
    const uint64_t value = reader.varint();
    if (value > static_cast<uint64_t>(stored.*field)) {
      return false;
    }
    flush.remaining_usage.*field = static_cast<int64_t>(value);
  }
  return reader.done() && flush.cursor.size() <= limits::kKeyBytesMax &&
         flush.remaining_usage.keys > 0 &&
         (flush.remaining_usage.keys < stored.keys || flush.remaining_usage == stored);
}

}  // namespace

Status group_full_error() {
  return Status(Code::kQuotaExceeded, "the group has reached its limit of bytes");
}

void KeyspaceTable::add_usage(KeyspaceId keyspace, const UsageDelta& delta) {
  KeyspaceState& state = keyspaces_[keyspace];
  state.used.add(delta);
  total_.add(delta);
  if (!eviction_.policies().empty()) {
    evictable_bytes_ += evictable_part(parent_keyspace(keyspace), delta);
  }
  if (state.used.keys == 0) {
    ASSERT(state.used == UsageDelta());
    if (!state.has_record) {
      keyspaces_.erase(keyspace);
    }
  }
  if (has_any_quota()) {
    update_over_quota(parent_keyspace(keyspace));
  }
}

void KeyspaceTable::update_over_quota(KeyspaceId parent) {
  if (has_quota(parent) && is_over_quota(parent, quota_usage(parent))) {
    over_quota_keyspaces_.insert(parent);
  } else {
    over_quota_keyspaces_.erase(parent);
  }
}

void KeyspaceTable::count_bucket(std::string_view table_key, int64_t sign) {
  const KeyspaceId parent = parent_keyspace(parts_of(table_key).keyspace);
  uint64_t& sum = bucket_bytes_[parent];
  sum += static_cast<uint64_t>(sign) * bucket_size(table_key);
  if (sum == 0) {
    bucket_bytes_.erase(parent);
  }
}

Status KeyspaceTable::check_quota_for_bucket(std::string_view table_key) const {
  if (nominal_bytes(table_) > kNominalBytesMax) {
    return group_full_error();
  }
  const KeyspaceId parent = parent_keyspace(parts_of(table_key).keyspace);
  const auto found = bucket_bytes_.find(parent);
  const uint64_t sum = bucket_size(table_key) + (found == bucket_bytes_.end() ? 0 : found->second);
  if (const uint64_t bytes_max = record(parent).bytes_max; bytes_max > 0 && sum > bytes_max) {
    return Status(Code::kQuotaExceeded,
                  "the rate limits of the keyspace have reached its quota of bytes");
  }
  return Status::success();
}

void KeyspaceTable::put(KeyspaceId keyspace, const KeyspaceRecord& record) {
  table_.put(keyspace_record_key(keyspace).view(), encode_keyspace_record(record));
  set_record(keyspace, record);
}

bool KeyspaceTable::restore(KeyspaceId keyspace, std::string_view record) {
  KeyspaceRecord parsed;
  const bool is_valid = parse_keyspace_record(record, parsed) && db_of(keyspace) == 0;
  set_record(keyspace, parsed);
  return is_valid;
}

PendingFlush KeyspaceTable::plan_flush(KeyspaceId database, Revision revision) const {
  PendingFlush flush{revision};
  if (const auto found = keyspaces_.find(database); found != keyspaces_.end()) {
    flush.remaining_usage.add(found->second.used);
  }
  if (const auto found = flushes_.find(database); found != flushes_.end()) {
    flush.remaining_usage.add(found->second.remaining_usage);
  }
  return flush;
}

void KeyspaceTable::put_flush(KeyspaceId database, const PendingFlush& flush) {
  const auto [stored, is_new] = flushes_.try_emplace(database);
  UsageDelta delta = stored->second.remaining_usage;
  delta.add(flush.remaining_usage.scaled_by(-1));
  add_usage(database, delta);
  const TableKey key(database, RecordKind::kKeyspaceMeta, kFlushRecordName);
  if (flush.remaining_usage.keys > 0) {
    table_.put(key.view(), encode_flush(flush));
    stored->second = flush;
  } else {
    const bool existed = table_.erase(key.view());
    ASSERT(existed && !is_new && flush.remaining_usage == UsageDelta());
    flushes_.erase(stored);
  }
}

bool KeyspaceTable::account_flush_record(KeyspaceId database, std::string_view record,
                                         int64_t sign) {
  if (sign < 0) {
    add_usage(database, flushes_.at(database).remaining_usage);
    flushes_.erase(database);
    return true;
  }
  PendingFlush flush;
  if (!parse_flush(record, plan_flush(database, {}).remaining_usage, flush)) {
    return false;
  }
  add_usage(database, flush.remaining_usage.scaled_by(-1));
  flushes_.emplace(database, std::move(flush));
  return true;
}

void KeyspaceTable::mark_removed(KeyspaceId keyspace) {
  set_record(keyspace, kRemovedRecord);
  keyspaces_.erase(keyspace);
  table_.erase(keyspace_record_key(keyspace).view());
  const uint32_t id = keyspace.value();
  const uint32_t first = id - id % kKeyspacesPerBitmap;
  removed_bitmap_.resize(std::max<size_t>(removed_bitmap_.size(), first / 8 + kBitmapBytes));
  removed_bitmap_[id / 8] = static_cast<char>(removed_bitmap_[id / 8] | 1 << id % 8);
  table_.put(TableKey(KeyspaceId(first), RecordKind::kKeyspaceMeta, kRemovedRecordName).view(),
             std::string_view(removed_bitmap_).substr(first / 8, kBitmapBytes));
}

bool KeyspaceTable::restore_removed_bitmap(KeyspaceId first, std::string_view bitmap) {
  if (first.value() % kKeyspacesPerBitmap != 0 || db_of(first) != 0 ||
      bitmap.size() != kBitmapBytes) {
    return false;
  }
  removed_bitmap_.resize(
      std::max<size_t>(removed_bitmap_.size(), first.value() / 8 + kBitmapBytes));
  removed_bitmap_.replace(first.value() / 8, kBitmapBytes, bitmap);
  return true;
}

void KeyspaceTable::set_record(KeyspaceId keyspace, const KeyspaceRecord& record) {
  KeyspaceState& state = keyspaces_[keyspace];
  quota_count_ += size_t{defines_quota(record)} - size_t{defines_quota(state.record)};
  state.has_record = true;
  state.record = record;
  if (record.is_volatile && record.drop_state == KeyspaceRecord::DropState::kNotDropped) {
    volatile_keyspaces_.insert(keyspace);
    ++volatile_change_count_;
  } else {
    volatile_change_count_ += volatile_keyspaces_.erase(keyspace);
  }
  update_over_quota(keyspace);
}

void KeyspaceTable::clear() {
  keyspaces_.clear();
  bucket_bytes_.clear();
  flushes_.clear();
  removed_bitmap_.clear();
  quota_count_ = 0;
  over_quota_keyspaces_.clear();
  volatile_keyspaces_.clear();
  total_ = {};
  fences_ = {};
  evictable_bytes_ = 0;
}

const KeyspaceRecord& KeyspaceTable::record(KeyspaceId keyspace) const {
  const auto found = keyspaces_.find(parent_keyspace(keyspace));
  if (found != keyspaces_.end()) {
    return found->second.record;
  }
  return requires_settings_ || is_removed(parent_keyspace(keyspace)) ? kRemovedRecord
                                                                     : kDefaultRecord;
}

bool KeyspaceTable::is_removed(KeyspaceId parent) const {
  const uint32_t id = parent.value();
  return id / 8 < removed_bitmap_.size() && (removed_bitmap_[id / 8] >> id % 8 & 1) != 0;
}

Status KeyspaceTable::check_not_dropped(KeyspaceId keyspace) const {
  if (!is_live(keyspace)) {
    return Status(Reason::kKeyspaceDropped);
  }
  return Status::success();
}

std::vector<KeyspaceId> KeyspaceTable::dropping_keyspaces() const {
  std::vector<KeyspaceId> found;
  for (const auto& [keyspace, state] : keyspaces_) {
    if (state.record.drop_state == KeyspaceRecord::DropState::kRemovalInProgress) {
      found.push_back(keyspace);
    }
  }
  return found;
}

bool KeyspaceTable::has_quota(KeyspaceId keyspace) const { return defines_quota(record(keyspace)); }

Status KeyspaceTable::check_quota(KeyspaceId keyspace, uint64_t keys, int64_t bytes,
                                  bool is_after_write) const {
  const uint64_t delta = bytes > 0 ? static_cast<uint64_t>(bytes) : 0;
  if (!is_after_write && delta > 0) {
    if (nominal_bytes(table_) + delta > kNominalBytesMax) {
      return group_full_error();
    }
    if (is_eviction_behind()) {
      return Status(Reason::kOverloaded);
    }
  }
  const auto found = keyspaces_.find(parent_keyspace(keyspace));
  if (found == keyspaces_.end()) {
    return check_not_dropped(keyspace);
  }
  if (!found->second.has_record) {
    return Status::success();
  }
  const KeyspaceRecord& quota = found->second.record;
  if (quota.drop_state != KeyspaceRecord::DropState::kNotDropped) {
    return Status(Reason::kKeyspaceDropped);
  }
  UsageDelta used = quota_usage(found->first);
  if (!is_after_write) {
    used.keys += static_cast<int64_t>(keys);
    used.bytes += static_cast<int64_t>(delta);
  }
  // Eviction lags behind writes, so a keyspace with evictable keys may grow to twice its quota plus
  // some slack. To allow that, subtract the slack from the usage and halve the rest. A write that
  // alone fills the quota gets no such allowance, since eviction cannot make room for it. (Without
  // a byte quota, bytes_max - 1 wraps around, so no write counts as that large.)
  if (eviction_.may_evict(found->first, used.expiring_keys) && delta <= quota.bytes_max - 1) {
    used.keys = std::max<int64_t>(used.keys - kEvictionLagKeys, 0) / 2;
    used.bytes = std::max<int64_t>(used.bytes - kEvictionLagBytes, 0) / 2;
  }
  const bool is_full =
      static_cast<uint64_t>(used.keys) > quota.keys_max && !MUTANT(quota_of_keys_unasked);
  if (keys > 0 && quota.keys_max > 0 && is_full) {
    return Status(Code::kQuotaExceeded, "the keyspace has reached its quota of keys");
  }
  if (delta > 0 && quota.bytes_max > 0 && static_cast<uint64_t>(used.bytes) > quota.bytes_max) {
    return Status(Code::kQuotaExceeded, "the keyspace has reached its quota of bytes");
  }
  return Status::success();
}

UsageDelta KeyspaceTable::quota_usage(KeyspaceId keyspace) const {
  const auto found = keyspaces_.find(keyspace);
  UsageDelta sum = found == keyspaces_.end() ? UsageDelta() : found->second.used;
  for (auto db = keyspaces_.lower_bound(keyspace_of(keyspace, 1));
       db != keyspaces_.end() && db->first <= keyspace_of(keyspace, kExtraDatabases); ++db) {
    sum.add(db->second.used);
  }
  return sum;
}

bool KeyspaceTable::is_over_quota(KeyspaceId keyspace, const UsageDelta& used) const {
  const KeyspaceRecord& quota = record(keyspace);
  return (quota.keys_max > 0 && static_cast<uint64_t>(used.keys) > quota.keys_max) ||
         (quota.bytes_max > 0 && static_cast<uint64_t>(used.bytes) > quota.bytes_max);
}

// The result for a negative `used` wraps around, and so lowers the sum to which it is added.
uint64_t KeyspaceTable::evictable_part(KeyspaceId parent, const UsageDelta& used) const {
  const auto policy = eviction_.policies().find(parent);
  if (policy == eviction_.policies().end()) {
    return 0;
  }
  if (policy->second.starts_with("volatile")) {
    return nominal_size(used.expiring_keys, used.expiring_bytes);
  }
  return nominal_size(used.keys, used.bytes - used.saved_bytes);
}

uint64_t KeyspaceTable::evictable_bytes(KeyspaceId parent) const {
  return evictable_part(parent, quota_usage(parent));
}

uint64_t KeyspaceTable::evictable_bytes() const {
  if (evictable_policy_version_ != eviction_.policy_changes()) {
    evictable_policy_version_ = eviction_.policy_changes();
    evictable_bytes_ = 0;
    for (const auto& [parent, policy] : eviction_.policies()) {
      evictable_bytes_ += evictable_bytes(parent);
    }
  }
  return evictable_bytes_;
}

uint64_t KeyspaceTable::key_bytes() const {
  return nominal_size(total_.keys, total_.bytes - total_.saved_bytes);
}

KeyspaceUsage KeyspaceTable::usage(KeyspaceId keyspace) const {
  const auto found = keyspaces_.find(keyspace);
  if (found == keyspaces_.end()) {
    return {};
  }
  KeyspaceUsage usage = usage_of(found->second.used);
  usage.keys_max = found->second.record.keys_max;
  usage.bytes_max = found->second.record.bytes_max;
  return usage;
}

KeyspaceUsage KeyspaceTable::usage() const { return usage_of(total_); }

void KeyspaceTable::prefetch() const {
  if (!keyspaces_.empty()) {
    prefetch_address(&*keyspaces_.begin());
  }
}

void KeyspaceTable::check_invariants(const std::map<KeyspaceId, UsageDelta>& recounted,
                                     const std::map<KeyspaceId, UsageDelta>& flushed) const {
  ASSERT(recounted.size() == keyspaces_.size() && flushed.size() == flushes_.size());
  for (const auto& [database, flush] : flushes_) {
    ASSERT(flush.remaining_usage == flushed.at(database));
    const TableKey key(database, RecordKind::kKeyspaceMeta, kFlushRecordName);
    ASSERT(table_.find(key.view()) == encode_flush(flush));
  }
  size_t quota_count = 0;
  std::set<KeyspaceId> over_quota;
  UsageDelta total;
  uint64_t evictable = 0;
  for (const auto& [keyspace, state] : keyspaces_) {
    total.add(state.used);
    evictable += evictable_part(parent_keyspace(keyspace), state.used);
    ASSERT(state.used == recounted.at(keyspace));
    ASSERT(state.has_record == table_.find(keyspace_record_key(keyspace).view()).has_value());
    ASSERT(record(keyspace).drop_state != KeyspaceRecord::DropState::kRemoved ||
           state.used.keys == 0);
    if (defines_quota(state.record)) {
      ++quota_count;
      if (is_over_quota(keyspace, quota_usage(keyspace))) {
        over_quota.insert(keyspace);
      }
    }
  }
  ASSERT(quota_count == quota_count_ && over_quota == over_quota_keyspaces_);
  ASSERT(total == total_ && evictable == evictable_bytes());
  FenceTotals fences;
  std::map<KeyspaceId, uint64_t> bucket_bytes;
  for (Table::Cursor at = table_.first(); at.valid(); at.next()) {
    if (const TableKeyParts parts = parts_of(at.key()); parts.kind == RecordKind::kBucket) {
      bucket_bytes[parent_keyspace(parts.keyspace)] += bucket_size(at.key());
    } else if (is_fence_watermark(parts)) {
      fences.count_record(at.key(), 1);
    }
  }
  ASSERT(bucket_bytes == bucket_bytes_ && fences == fences_);
}

}  // namespace quorate::kv
