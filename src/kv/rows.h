// SPDX-License-Identifier: Apache-2.0
// Rows: the records that the commands of Redis have besides keys: the rows of collections and
// shelves (redis/store.h), and chores. Eviction: the keyspaces that may lose keys, by a setting on
// their shelves, and the times at which keys were used.
//
//   chore  = garbage or hold
//   garbage: its name is 'g' and the prefix of rows that belong to no key; it has no bytes
//   hold:    its name is 'h' and the connection; end stamp, keyspace varint, db u8, holder bytes,
//            the command that puts back what was popped
//
//   1. The rows of each id belong to one key, or are garbage.
//   2. All members but the times of use and of subscriptions follow from the table.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "kv/change_log.h"
#include "kv/record.h"
#include "state/due.h"
#include "state/table.h"

namespace quorate::kv {

// True for the table key of a row that belongs to a running node, and so in no backup.
[[nodiscard]] bool is_subscription(std::string_view table_key);

class Eviction {
 public:
  void add_policy(KeyspaceId keyspace, std::string_view policy);
  void remove_policy(KeyspaceId keyspace) { policies_.erase(keyspace); }
  void clear() { policies_.clear(); }
  // Reads use keys, too. The times are not state: only this replica knows which keys it has served.
  void note_use(std::string_view table_key, Stamp now) const {
    if (!used_at_.empty()) {
      used_at_[slot_of(table_key)] = tick_of(now);
    }
  }

  [[nodiscard]] const std::map<KeyspaceId, std::string>& policies() const { return policies_; }
  // True if the leader may make room in a keyspace with so many keys that expire.
  [[nodiscard]] bool may_evict(KeyspaceId keyspace, int64_t expiring) const;
  // The time since the last use of a key, in steps of 4 ms. REQUIRES: there is a policy.
  [[nodiscard]] uint32_t age_of(std::string_view table_key, Stamp now) const {
    return tick_of(now) - used_at_[slot_of(table_key)];
  }
  [[nodiscard]] size_t memory_bytes() const { return used_at_.capacity() * sizeof(uint32_t); }

 private:
  [[nodiscard]] size_t slot_of(std::string_view table_key) const;
  [[nodiscard]] static uint32_t tick_of(Stamp now) {
    return static_cast<uint32_t>(now.millis() / 4);
  }

  std::map<KeyspaceId, std::string> policies_;  // of the keyspaces that evict
  mutable std::vector<uint32_t> used_at_;       // by the hash of a key; empty until a policy comes
};

class Rows {
 public:
  // An element that was popped for a client, which may not have received it yet.
  struct UnackedPop {
    Stamp end;
    KeyspaceId keyspace;
    redis::Db db = 0;
    std::string_view pop_id;
    std::string_view command;
  };
  struct Listener {
    std::set<std::string, std::less<>> rows;  // the table keys of its subscriptions
    Stamp subscribed_at;                      // a subscription is a sign of life
  };

  Rows(Table& table, const ChangeLog& log) : table_(table), log_(log) {}

  void put(const Table::Place& place, std::string_view record);
  void erase(const Table::Place& place);
  // The rows of a small collection are erased at once. Others become garbage, like shelves.
  void drop(const redis::Head& head);
  void drop_meta_rows(KeyspaceId keyspace);
  // Erases garbage in at most so many steps, and returns their number.
  [[nodiscard]] uint64_t sweep(uint64_t max);
  // Replaces the hold of the same connection.
  void add_unacked_pop(const UnackedPop& unacked);
  // Erases the hold of a holder; returns false if it has none. `unacked` views `record`.
  [[nodiscard]] bool remove_unacked_pop(std::string_view pop_id, std::string& record,
                                        UnackedPop& unacked);
  // Erases up to kExpireItemsMax subscriptions, and returns their number.
  [[nodiscard]] uint64_t unsubscribe(uint64_t listener);
  // See Keys::derive().
  [[nodiscard]] bool derive(std::string_view key, std::string_view record, int64_t sign);
  void clear();

  [[nodiscard]] bool has_garbage() const { return garbage_ > 0; }
  [[nodiscard]] Stamp next_pop_expiry() const { return unacked_pops_.next(); }
  // The holders of up to kExpireItemsMax holds that have expired.
  [[nodiscard]] std::vector<std::string_view> expired_pop_ids(Stamp now) const;
  [[nodiscard]] const std::map<uint64_t, Listener>& listeners() const { return listeners_; }
  [[nodiscard]] uint64_t subscriptions_of(uint64_t listener) const;
  [[nodiscard]] const Eviction& eviction() const { return eviction_; }
  void check_invariants() const;
  [[nodiscard]] size_t memory_bytes() const {
    return unacked_pops_.memory_bytes() + eviction_.memory_bytes();
  }

 private:
  void put(std::string_view key, std::string_view record) { put(table_.locate(key), record); }
  void erase(std::string_view key) { erase(table_.locate(key)); }
  void drop_prefix(const std::string& prefix, uint64_t at_once);
  // Returns true if none is left.
  [[nodiscard]] bool erase_rows(std::string_view prefix, uint64_t& left);

  Table& table_;
  const ChangeLog& log_;
  uint64_t garbage_ = 0;
  std::map<uint64_t, Listener> listeners_;
  Eviction eviction_;
  Due unacked_pops_;
};

}  // namespace quorate::kv
