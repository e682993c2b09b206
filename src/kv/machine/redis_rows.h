// SPDX-License-Identifier: Apache-2.0
// RedisRows: manages the table records that Redis commands need besides keys. These are the
// elements of collections ("rows"), the scripts, settings and subscriptions of keyspaces ("meta
// rows", see redis/store.h), and notes of pending background work ("chores").
//
// EvictionState: holds the eviction policies of keyspaces, the target size of the table during
// eviction, and the approximate access times and frequencies of keys.
//
// There are four kinds of chores:
//   Evict keys down to a target size (EvictionState::TargetSize).
//     name:  'e'
//     value: target varint, ceiling varint, end stamp
//   Erase "garbage": leftover rows, such as those of a deleted collection.
//     name:  'g', the common prefix of those rows
//     value: empty
//   Undo a blocking pop unless it is acknowledged in time (RedisRows::UnackedPop).
//     name:  'h', the id of the client's connection
//     value: deadline stamp, keyspace varint, db u8, pop id bytes, the command that pushes the
//            element back
//   Restore the TTL of a key that unacknowledged pops may have to create again (format level 5).
//     name:  'x', the table key of that key
//     value: expiry stamp
//
// Invariants:
//   1. The rows of a collection either belong to exactly one key, or are marked as garbage.
//   2. All in-memory data can be rebuilt from the table, except for the access statistics and the
//      times at which nodes have subscribed.
//   3. The TTL of a key is only kept while the key has an unacknowledged pop.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "kv/machine/change_cost.h"
#include "kv/machine/change_sequencer.h"
#include "kv/machine/record.h"
#include "state/deadline_queue.h"
#include "state/table.h"

namespace quorate::kv {

// True for the table key of a row that holds elements of a collection. No in-memory data is derived
// from such a row.
[[nodiscard]] inline bool is_element_row(std::string_view key) {
  return key.size() > 1 && key[0] == redis::kRowKeyPrefix && key[1] != 0;
}

class EvictionState {
 public:
  // The size to which eviction must shrink the table. A node that exceeds its memory limit requests
  // this size with a SetEvictionTarget command. The goal expires at `deadline`. Sizes are counted
  // as in nominal_bytes() (record.h).
  struct TargetSize {
    uint64_t target = 0;   // the leader evicts keys while the table is larger
    uint64_t ceiling = 0;  // above this size, writers must wait for the eviction
    Stamp deadline;
  };

  void set_goal(const std::optional<TargetSize>& goal) { goal_ = goal; }
  void add_policy(KeyspaceId keyspace, std::string_view policy);
  void remove_policy(KeyspaceId keyspace);
  void clear() {
    policies_.clear();
    ++policy_changes_;
    goal_.reset();
  }
  // Records a read or write of a key, for LRU and LFU. These statistics are local to this replica.
  void record_access(std::string_view table_key, Stamp now) const {
    if (!access_ticks_.empty()) {
      update_slot(slot_of(table_key), now);
    }
  }

  [[nodiscard]] const std::map<KeyspaceId, std::string>& policies() const { return policies_; }
  // A counter that grows whenever policies() changes.
  [[nodiscard]] uint64_t policy_changes() const { return policy_changes_; }
  [[nodiscard]] const std::optional<TargetSize>& goal() const { return goal_; }
  // True if the eviction policy allows evicting from the keyspace. `keys_with_ttl` is the number of
  // its keys that have a TTL.
  [[nodiscard]] bool may_evict(KeyspaceId keyspace, int64_t keys_with_ttl) const;
  // Returns the time since the key was last accessed, in units of 4 ms. REQUIRES: some keyspace has
  // an eviction policy.
  [[nodiscard]] uint32_t age_of(std::string_view table_key, Stamp now) const {
    return tick_of(now) - access_ticks_[slot_of(table_key)];
  }
  // Returns the LFU counter of a key. As in Redis, it grows logarithmically with accesses, and
  // drops by one per idle minute. REQUIRES: some keyspace has an eviction policy.
  [[nodiscard]] uint8_t frequency_of(std::string_view table_key, Stamp now) const {
    return decayed_count(slot_of(table_key), now);
  }
  [[nodiscard]] size_t memory_bytes() const {
    return access_ticks_.capacity() * sizeof(uint32_t) + lfu_counters_.capacity();
  }

 private:
  void update_slot(size_t slot, Stamp now) const;
  [[nodiscard]] uint8_t decayed_count(size_t slot, Stamp now) const;
  [[nodiscard]] size_t slot_of(std::string_view table_key) const;
  [[nodiscard]] static uint32_t tick_of(Stamp now) {
    return static_cast<uint32_t>(now.millis() / 4);
  }

  std::map<KeyspaceId, std::string> policies_;  // only has the keyspaces that evict keys
  uint64_t policy_changes_ = 0;
  // The last access times of keys, indexed by a hash of the key. Keys that collide share one entry.
  // The vector is empty until an eviction policy is set.
  mutable std::vector<uint32_t> access_ticks_;
  // The logarithmic LFU counters, indexed like access_ticks_. Empty until an LFU policy is set.
  mutable std::vector<uint8_t> lfu_counters_;
  mutable uint64_t random_state_ = 0;  // random state for the probabilistic LFU increments
  std::optional<TargetSize> goal_;
};

class RedisRows {
 public:
  // Records that a blocking pop has taken an element which the client may not have received yet. If
  // the pop is not acknowledged by `deadline`, the group runs `command` to put the element back.
  struct UnackedPop {
    Stamp deadline;
    KeyspaceId keyspace;
    redis::DbIndex db = 0;
    std::string_view pop_id;
    std::string_view command;

    [[nodiscard]] KeyspaceId database() const { return keyspace_of(keyspace, db); }
    // Returns the key of the element, which is the first argument of `command`.
    [[nodiscard]] std::string_view key() const;
    [[nodiscard]] TableKey table_key() const { return {database(), RecordKind::kKey, key()}; }
  };
  struct SubscribedNode {
    std::set<std::string, std::less<>> rows;  // the table keys of its subscriptions
    Stamp subscribed_at;                      // a new subscription counts as a heartbeat
  };

  RedisRows(Table& table, const ChangeSequencer& sequencer)
      : table_(table), sequencer_(sequencer) {}

  void put(const Table::LookupHint& hint, std::string_view record);
  void erase(const Table::LookupHint& hint);
  void insert_all(std::span<const Table::Entry> rows);
  void erase_all(std::span<const Table::Cursor> rows);
  // Erases the rows (elements) of a deleted collection. It only erases a few at once, and marks the
  // rest as garbage for sweep().
  void drop_collection_rows(const redis::CollectionHeader& collection_header);
  void drop_meta_rows(KeyspaceId keyspace);
  // Erases leftover elements of deleted collections, for at most `steps_max` steps of work: one per
  // 16 rows, plus one per 8 KiB. Returns the number of steps taken.
  [[nodiscard]] uint64_t sweep(uint64_t steps_max);
  // Records a blocking pop, so that it can be undone if the client never receives the element.
  // Replaces any earlier such record of the same connection.
  void add_unacked_pop(const UnackedPop& unacked);
  // Returns the unacknowledged pop with this id. Its views point into `record`.
  [[nodiscard]] std::optional<UnackedPop> find_unacked_pop(std::string_view pop_id,
                                                           std::string& record) const;
  // REQUIRES: find_unacked_pop() has returned the pop.
  void remove_unacked_pop(const UnackedPop& unacked);
  // Erases the unacknowledged pops of the keys in the range, and returns their number.
  uint64_t drop_unacked_pops(KeyspaceId database, const Range& range);
  // Points the unacknowledged pops of a key at another key of the same keyspace.
  void move_unacked_pops(std::string_view table_key, redis::DbIndex db, std::string_view key);
  // Remembers the expiry time that a key gets if an unacknowledged pop creates it again.
  // REQUIRES: has_unacked_pops(table_key).
  void keep_expiry(std::string_view table_key, Stamp expires);
  // Erases up to kExpireItemsMax Pub/Sub subscriptions of the node process with the id `listener`.
  // Returns the number erased.
  [[nodiscard]] uint64_t unsubscribe(uint64_t listener);
  // Stores the size to which key eviction must shrink the table. An empty `goal` erases the stored
  // size.
  void store_eviction_goal(const std::optional<EvictionState::TargetSize>& goal);
  // Keeps the in-memory indexes and counters in sync with the table when a record is added (`sign`
  // is 1) or removed (-1). Returns false if the record is malformed.
  [[nodiscard]] bool update_derived_state(std::string_view key, std::string_view record,
                                          int64_t sign);
  void clear();

  [[nodiscard]] ChangeCost change_cost() const { return change_cost_; }
  [[nodiscard]] bool has_garbage() const { return garbage_count_ > 0; }
  [[nodiscard]] bool has_unacked_pops() const { return !pops_by_key_.empty(); }
  [[nodiscard]] bool has_unacked_pops(std::string_view table_key) const {
    return pops_by_key_.contains(table_key);
  }
  // Returns the time that keep_expiry() has stored for the key, or never().
  [[nodiscard]] Stamp kept_expiry(std::string_view table_key) const;
  [[nodiscard]] Stamp next_pop_expiry() const { return unacked_pops_.next(); }
  // The ids of up to kExpireItemsMax blocking pops that were not acknowledged in time, and whose
  // elements must therefore be put back.
  [[nodiscard]] std::vector<std::string_view> expired_pop_ids(Stamp now) const;
  [[nodiscard]] const std::map<uint64_t, SubscribedNode>& subscribed_nodes() const {
    return subscribed_nodes_;
  }
  [[nodiscard]] uint64_t subscriptions_of(uint64_t listener) const;
  // A counter that grows whenever a setting of CONFIG SET changes.
  [[nodiscard]] uint64_t setting_changes() const { return setting_changes_; }
  [[nodiscard]] const EvictionState& eviction() const { return eviction_; }
  void check_invariants() const;
  [[nodiscard]] size_t memory_bytes() const {
    return unacked_pops_.memory_bytes() + eviction_.memory_bytes();
  }

 private:
  void put(std::string_view key, std::string_view record) { put(table_.locate(key), record); }
  void erase(std::string_view key) { erase(table_.locate(key)); }
  void account_for_erase(std::string_view key, const state::RecordHead& head);
  [[nodiscard]] bool index_unacked_pop(std::string_view key, std::string_view record, int64_t sign);
  void erase_unused_expiry(std::string_view table_key);
  void drop_prefix(const std::string& prefix, uint64_t immediate_rows_max);
  // Erases rows with the prefix until `steps_left` steps are used up. Every `rows_per_step` rows
  // cost a step, and so do every 8 KiB. Returns true if no row with the prefix remains.
  [[nodiscard]] bool erase_rows(std::string_view prefix, uint64_t rows_per_step,
                                uint64_t& steps_left);

  Table& table_;
  const ChangeSequencer& sequencer_;
  ChangeCost change_cost_;
  uint64_t garbage_count_ = 0;
  uint64_t setting_changes_ = 0;
  std::map<uint64_t, SubscribedNode> subscribed_nodes_;
  EvictionState eviction_;
  DeadlineQueue unacked_pops_;
  // For the table key of each list or sorted set, the table keys of its unacknowledged pops.
  std::map<std::string, std::set<std::string, std::less<>>, std::less<>> pops_by_key_;
  uint64_t kept_expiry_count_ = 0;
};

}  // namespace quorate::kv
