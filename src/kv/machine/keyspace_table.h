// SPDX-License-Identifier: Apache-2.0
// KeyspaceTable: tracks the keyspaces in one Raft group: their sizes, settings and quotas, and
// whether they were dropped. Their names are in the catalogue (keyspaces.h).
//
// Invariants:
//   1. A keyspace has an entry here if and only if it has keys or stored settings (a
//      KeyspaceRecord). All data in this class can be rebuilt from the table.
//   2. Redis databases 1 to 15 (SELECT) store no settings. They use their parent keyspace's.
//   3. The usage of a database leaves out its flushed keys. A database has a PendingFlush if and
//      only if the table still has such keys.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "kv/machine/record.h"
#include "kv/machine/redis_rows.h"
#include "state/table.h"
#include "verb/fence.h"

namespace quorate::kv {

// The usage of a keyspace, or a change of it. `bytes` counts a compressed value with its original
// size, and `saved_bytes` is the number of bytes that compression has saved.
struct UsageDelta {
  int64_t keys = 0;
  int64_t bytes = 0;
  int64_t saved_bytes = 0;
  int64_t expiring_keys = 0;   // the number of keys with a TTL
  int64_t expiring_bytes = 0;  // the size of those keys, after compression
  void add(const UsageDelta& other) {
    keys += other.keys;
    bytes += other.bytes;
    saved_bytes += other.saved_bytes;
    expiring_keys += other.expiring_keys;
    expiring_bytes += other.expiring_bytes;
  }
  [[nodiscard]] UsageDelta scaled_by(int64_t sign) const {
    return {sign * keys, sign * bytes, sign * saved_bytes, sign * expiring_keys,
            sign * expiring_bytes};
  }
  bool operator==(const UsageDelta&) const = default;
};

// A flush deletes all keys of a database in constant time, by storing this record. A key whose last
// change is not newer than `revision` counts as missing, and is erased in the background.
struct PendingFlush {
  Revision revision = {};
  std::string cursor = {};          // no flushed key with a smaller name is left
  UsageDelta remaining_usage = {};  // the usage of the flushed keys that are still in the table
};

// The error for a write that would exceed the size limit of one Raft group (kNominalBytesMax).
[[nodiscard]] Status group_full_error();

class KeyspaceTable {
 public:
  KeyspaceTable(Table& table, const EvictionState& eviction) : table_(table), eviction_(eviction) {}

  void add_usage(KeyspaceId keyspace, const UsageDelta& delta);
  // Counts the bucket of a rate limit that is added (`sign` is 1) or removed (-1).
  void count_bucket(std::string_view table_key, int64_t sign);
  void count_fence(std::string_view table_key, int64_t sign) {
    fences_.count_record(table_key, sign);
  }
  void put(KeyspaceId keyspace, const KeyspaceRecord& record);
  // Replaces the record of a dropped and empty keyspace by one bit.
  void mark_removed(KeyspaceId keyspace);
  // Both load a record from a snapshot, and return false if it is malformed.
  [[nodiscard]] bool restore(KeyspaceId keyspace, std::string_view record);
  [[nodiscard]] bool restore_removed_bitmap(KeyspaceId first, std::string_view bitmap);
  // Stores the pending flush of a database, or erases it if it has no keys left.
  void put_flush(KeyspaceId database, const PendingFlush& flush);
  // Updates the usage when the record of a PendingFlush is added (`sign` is 1) or removed (-1).
  // Returns false if the record is malformed. REQUIRES: its flushed keys have been counted.
  [[nodiscard]] bool account_flush_record(KeyspaceId database, std::string_view record,
                                          int64_t sign);
  void clear();
  // From now on, a keyspace without settings counts as dropped, until it gets some. A volatile
  // machine has no tombstones of the keyspaces that were dropped before its term.
  void require_settings() { requires_settings_ = true; }

  [[nodiscard]] bool is_flushed(KeyspaceId database, const Item& item) const {
    if (flushes_.empty()) {
      return false;
    }
    const auto flush = flushes_.find(database);
    return flush != flushes_.end() && item.modified <= flush->second.revision;
  }
  [[nodiscard]] const std::map<KeyspaceId, PendingFlush>& flushes() const { return flushes_; }
  // Returns a flush of all keys that the table has for the database, including flushed ones.
  [[nodiscard]] PendingFlush plan_flush(KeyspaceId database, Revision revision) const;
  // Returns the settings of a keyspace, or the defaults (live, no quota) if none are stored.
  [[nodiscard]] const KeyspaceRecord& record(KeyspaceId keyspace) const;
  [[nodiscard]] bool is_live(KeyspaceId keyspace) const {
    return record(keyspace).drop_state == KeyspaceRecord::DropState::kNotDropped;
  }
  // Fails if the keyspace was dropped.
  [[nodiscard]] Status check_not_dropped(KeyspaceId keyspace) const;
  // True if the keyspace counts as dropped only because of require_settings().
  [[nodiscard]] bool awaits_settings(KeyspaceId parent) const {
    return requires_settings_ && !keyspaces_.contains(parent) && !is_removed(parent);
  }
  // The volatile keyspaces that have not been dropped.
  [[nodiscard]] const std::set<KeyspaceId>& volatile_keyspaces() const {
    return volatile_keyspaces_;
  }
  // A counter that grows whenever the record of a volatile keyspace changes.
  [[nodiscard]] uint64_t volatile_change_count() const { return volatile_change_count_; }
  // The keyspaces that were dropped, and still have records to remove.
  [[nodiscard]] std::vector<KeyspaceId> dropping_keyspaces() const;
  [[nodiscard]] bool has_any_quota() const { return quota_count_ > 0; }
  [[nodiscard]] const std::set<KeyspaceId>& over_quota_keyspaces() const {
    return over_quota_keyspaces_;
  }
  [[nodiscard]] bool has_quota(KeyspaceId keyspace) const;
  // Checks that the keyspace was not dropped and can grow by `keys` keys and `bytes` bytes. Set
  // `is_after_write` to check after a write, when the usage already includes the growth. The
  // group's size limit and the progress of eviction are then not checked.
  [[nodiscard]] Status check_quota(KeyspaceId keyspace, uint64_t keys, int64_t bytes,
                                   bool is_after_write = false) const;
  // The keys and bytes that count against the quota of a keyspace.
  [[nodiscard]] UsageDelta quota_usage(KeyspaceId keyspace) const;
  // Checks that the keyspace has room for a new rate limit bucket. The byte quota applies
  // separately to buckets and to keys, because buckets cannot be evicted or flushed to make room
  // for keys.
  [[nodiscard]] Status check_quota_for_bucket(std::string_view table_key) const;
  [[nodiscard]] bool is_over_quota(KeyspaceId keyspace, const UsageDelta& used) const;
  // evictable_bytes() returns the total size of the keys that the eviction policy may remove, in
  // the keyspace `parent` or in all keyspaces. key_bytes() returns the total size of all keys. The
  // sizes include a fixed overhead per key (see nominal_bytes()), but no overhead per collection
  // element.
  [[nodiscard]] uint64_t evictable_bytes(KeyspaceId parent) const;
  [[nodiscard]] uint64_t evictable_bytes() const;
  [[nodiscard]] uint64_t key_bytes() const;
  // True if writers add data faster than the leader evicts it, so they must wait.
  [[nodiscard]] bool is_eviction_behind() const {
    return eviction_.goal().has_value() && nominal_bytes(table_) > eviction_.goal()->ceiling &&
           evictable_bytes() > 0;
  }
  [[nodiscard]] KeyspaceUsage usage(KeyspaceId keyspace) const;
  // Returns the total usage of all keyspaces.
  [[nodiscard]] KeyspaceUsage usage() const;
  [[nodiscard]] const FenceTotals& fences() const { return fences_; }
  void prefetch() const;
  // Checks the tracked usage against `recounted`. The caller computes `recounted` from the table,
  // for every keyspace that has keys or stored settings, and `flushed` for the flushed keys.
  void check_invariants(const std::map<KeyspaceId, UsageDelta>& recounted,
                        const std::map<KeyspaceId, UsageDelta>& flushed = {}) const;

 private:
  struct KeyspaceState {
    UsageDelta used;
    KeyspaceRecord record;
    bool has_record = false;
  };

  void set_record(KeyspaceId keyspace, const KeyspaceRecord& record);
  void update_over_quota(KeyspaceId parent);
  [[nodiscard]] bool is_removed(KeyspaceId parent) const;
  // Returns the part of `used` that the eviction policy of the keyspace `parent` may remove.
  [[nodiscard]] uint64_t evictable_part(KeyspaceId parent, const UsageDelta& used) const;

  Table& table_;
  const EvictionState& eviction_;
  std::map<KeyspaceId, KeyspaceState> keyspaces_;
  std::map<KeyspaceId, uint64_t> bucket_bytes_;  // by parent keyspace
  std::map<KeyspaceId, PendingFlush> flushes_;   // by database
  std::string removed_bitmap_;  // the bitmaps of removed keyspaces, one after the other
  size_t quota_count_ = 0;      // the number of keyspaces with a quota
  std::set<KeyspaceId> over_quota_keyspaces_;
  std::set<KeyspaceId> volatile_keyspaces_;
  uint64_t volatile_change_count_ = 0;
  bool requires_settings_ = false;
  // The sums over all keyspaces. A node polls them, so they must not need a walk.
  UsageDelta total_;
  FenceTotals fences_;
  // evictable_bytes_ is valid only while EvictionState::policy_changes() equals
  // evictable_policy_version_.
  mutable uint64_t evictable_bytes_ = 0;
  mutable uint64_t evictable_policy_version_ = 0;
};

}  // namespace quorate::kv
