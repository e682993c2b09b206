// SPDX-License-Identifier: Apache-2.0
// KeyStore: finds, writes and removes keys. No other class changes a key. With each change, it also
// updates the expiry queue, the usage of the keyspace, the secondary indexes, the stored elements
// of a collection, and the change log. It also counts the work that commands do.
//
// Invariants:
//   1. An expired key counts as missing. A read skips it, and a write first removes it and logs
//      that removal as a separate change. So no result depends on how soon the leader proposes the
//      removal of expired keys.
//   2. The expiry queue expiry_queue_ has exactly one (time, table key) pair for each key, rate
//      limit bucket and fencing token that expires. The time is its expiry time, or for a key an
//      earlier one (KeyExpiry). Records are still removed in the order of their expiry times.
//   3. field_expiry_queue_ has exactly one such pair for each hash whose fields have TTLs, with the
//      earliest expiry time of its fields.
//   4. A flushed key (PendingFlush) counts as missing too, and has no index entries. The flush was
//      the change, so erasing the key has no revision and sends no notification.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>

#include "base/status.h"
#include "kv/machine/change_cost.h"
#include "kv/machine/change_sequencer.h"
#include "kv/machine/indexes.h"
#include "kv/machine/keyspace_table.h"
#include "kv/machine/record.h"
#include "kv/machine/redis_rows.h"
#include "state/deadline_queue.h"
#include "state/machine.h"
#include "state/table.h"

namespace quorate::kv {

// A command blocks its replica while it is applied, so its CPU work is estimated and limited.
// Copying one byte costs 1 unit of work.
//   kCompressWorkPerByte    the cost of compressing one byte
//   kLargeValueWorkPerByte  the cost per byte of storing a large value in a batch; such a value is
//                           either compressed or needs new memory in the table and the history
//   kIndexingWorkPerByte    the cost of parsing one byte for an index
//   kRemovedBytesPerWork    the number of bytes that can be removed for 1 unit
//   kBulkRemovalWork        the cost of each key that DeleteRange or purge_expired_keys() removes
inline constexpr uint64_t kCompressWorkPerByte = 3;
inline constexpr uint64_t kLargeValueWorkPerByte = 4;
inline constexpr uint64_t kIndexingWorkPerByte = 2;
inline constexpr uint64_t kRemovedBytesPerWork = 8;
inline constexpr uint64_t kBulkRemovalWork = 128;

// A CPU core can wait for about this many cache misses at once.
inline constexpr size_t kPrefetchedKeysMax = 16;

// A key that is about to be written. KeyStore::find() fills in its current record and its position
// in the table; the record stays empty if the key is missing or has expired. If the value is
// compressed or cold, it reads as empty until KeyStore::load_value() has loaded it. A handle may be
// used for many lookups, which cost nothing while no key has changed.
struct KeyHandle : KeyRecord {
  KeyHandle(KeyspaceId keyspace_id, std::string_view key_name)
      : keyspace(keyspace_id),
        key(keyspace_id, RecordKind::kKey, key_name),
        name(key.view().substr(key.prefix().size())) {}
  KeyHandle(const KeyHandle&) = delete;
  KeyHandle& operator=(const KeyHandle&) = delete;
  KeyspaceId keyspace;
  TableKey key;
  std::string_view name;  // points into `key`
  Table::LookupHint hint;
  std::string decompressed;
};

class KeyStore {
 public:
  // Sends keyspace notifications. It is only called while the group has subscriptions.
  class EventPublisher {
   public:
    virtual ~EventPublisher() = default;
    // Sends one notification. Returns the CPU work that this took, in the unit of
    // redis::WorkBudget.
    virtual uint64_t publish(redis::KeyspaceEventClass event, std::string_view name,
                             const KeyHandle& handle) = 0;
  };

  KeyStore(Table& table, ChangeSequencer& sequencer, RedisRows& rows, KeyspaceTable& keyspaces,
           SecondaryIndexes& indexes)
      : table_(table),
        sequencer_(sequencer),
        rows_(rows),
        keyspaces_(keyspaces),
        indexes_(indexes) {}
  void set_publisher(EventPublisher* publisher) { publisher_ = publisher; }

  // Begins a command. Returns false if the current log entry has used up its work limit.
  [[nodiscard]] bool begin_command(const ApplyContext& context);
  // Makes the next begin_command() reset the work counters, even if the log index is the same.
  // Called after the leader has executed commands such as scripts speculatively, before logging
  // them. That work must not count against the limit of the real log entry.
  void end_entry() { entry_index_ = {}; }
  void add_steps(uint64_t steps) {
    steps_ += steps;
    total_steps_ += steps;
  }
  void charge_bulk_removal() { work_ += kBulkRemovalWork; }

  // find() looks the key up for a write, and removes it if it has expired. load_value()
  // reads its value from the disk and decompresses it, as far as needed.
  void find(KeyHandle& handle, Stamp at);
  void load_value(KeyHandle& handle);
  // Like find(), but never removes other expired keys to make room under a quota.
  void find_without_cleanup(KeyHandle& handle, Stamp at);
  // Creates or replaces the key. Afterwards `handle` still has the key's previous version and
  // timestamps, but `handle.place` and the string_views into the old record are invalid.
  // REQUIRES: `value` does not point into the table.
  void write(KeyHandle& handle, std::string_view value, Stamp expires) {
    write(handle, {.value = value, .expires = expires});
  }
  void write(KeyHandle& handle, const redis::KeyEntry& key, bool may_compress = true);
  // True if patch() can apply these patches. Otherwise the caller must write the whole string.
  [[nodiscard]] bool can_patch(const KeyHandle& handle, redis::StringPatches patches) const;
  // Changes parts of a string in place, as one new version. Watchers receive no value. The handle
  // is invalid afterwards. REQUIRES: can_patch(), and the patches do not point into the table.
  void patch(KeyHandle& handle, redis::StringPatches patches);
  // Removes the key, and resets the handle to that of a missing key. With `keeps_rows`, the
  // elements of a collection stay in the table, for RENAME. REQUIRES: the key exists.
  void remove(KeyHandle& handle, Change::Kind kind, bool keeps_rows = false);
  // An element of a blocking pop belongs to its key until the pop is acknowledged, even if the pop
  // has removed the key. So a command that deletes keys must drop their unacknowledged pops, or a
  // deleted key could return. remove() does that only for an expired key. Invalidates all handles.
  void drop_unacked_pops(KeyspaceId database, const Range& range);
  void drop_unacked_pops(KeyspaceId database, std::string_view key);
  // The keys that have lost a marker (markers.h), for which clients may wait.
  [[nodiscard]] state::ChangeTags& change_tags() { return change_tags_; }
  // Deletes all keys of a database in constant time, and returns their number.
  // REQUIRES: the database has no index.
  uint64_t flush(KeyspaceId database);
  // Erases flushed keys of a database from the table, and subtracts the keys that it has visited
  // from `items_left`. Returns true if no flushed key remains.
  [[nodiscard]] bool erase_flushed(KeyspaceId database, uint64_t& items_left);
  // Sets the expiry time. REQUIRES: the key is found, and the time is in the future.
  void touch(KeyHandle& handle, Stamp expires);
  // Besides users' keys, the table stores rate limit buckets and fencing tokens, which also expire.
  // Writes such a record, and moves its expiry time from `before` to `after`. `before` is never()
  // for a new record.
  void put_expiring_record(const Table::LookupHint& hint, std::string_view record, Stamp before,
                           Stamp after);
  // Removes any record from the table: a user's key, a rate limit bucket, a fencing token or an
  // index record. The removal of a user's key, even an expired one, is added to the change log as
  // `kind`. REQUIRES: the record exists, and `table_key` does not point into the table.
  void erase(std::string_view table_key, Change::Kind kind);
  // Removes the first record of the expiry queue. If that is a key which was queued early, requeues
  // it at its expiry time instead, and returns false. REQUIRES: next_expiry() is not never().
  bool expire_earliest();
  void notify(redis::KeyspaceEventClass event, std::string_view name, const KeyHandle& handle) {
    if (has_subscribers()) {
      work_ += kWorkPerStep * publisher_->publish(event, name, handle);
    }
  }

  // Updates the derived in-memory data, such as the expiry queue and the sizes of keyspaces, when a
  // table record is added (`sign` is 1) or removed (-1). Called while a snapshot is restored, and
  // when UndoLog rolls back changes. Returns false if the record is malformed.
  [[nodiscard]] bool update_derived_state(std::string_view key, std::string_view record,
                                          int64_t sign);
  // Clears all in-memory data that is derived from the table, before a snapshot is restored.
  void clear();

  // Loads the records of up to kPrefetchedKeysMax keys into the CPU cache. Names may be invalid.
  void prefetch(KeyspaceId keyspace, std::span<const std::string_view> names) const;
  // Looks a key up for a read. Returns an empty record if the key does not exist or has expired.
  // Without `with_value`, the value of a cold key is left out.
  [[nodiscard]] KeyRecord read(KeyspaceId keyspace, std::string_view key, Stamp now,
                               bool with_value = true) const;
  // The same for a key that may be written next. If it returns false, ignore the handle's record.
  // The value of a cold key is left out until read_cold_value() is called.
  [[nodiscard]] bool read(KeyHandle& handle, Stamp now) const;
  void read_cold_value(KeyHandle& handle) const;
  // False below the format level at which unacknowledged pops end with their key, and keep its TTL.
  [[nodiscard]] bool do_pops_follow_keys() const { return level_ >= kPopsFollowKeysLevel; }
  // True if a key that is in the table has neither expired nor been flushed.
  [[nodiscard]] bool is_live(KeyspaceId keyspace, const Item& item, Stamp now) const {
    if (has_expired(item, now)) {
      observe_expiry(item.expires);
      return false;
    }
    return !keyspaces_.is_flushed(keyspace, item);
  }
  // See AnyMachine::take_observed_expiry().
  void observe_expiry(Stamp expires) const {
    observed_expiry_ = std::max(observed_expiry_, expires);
  }
  [[nodiscard]] Stamp take_observed_expiry() const { return std::exchange(observed_expiry_, {}); }
  // Like KeyspaceTable::check_quota(), for a write that has called find(). If expired keys may
  // still take up the room, the error is kOverloaded instead of kQuotaExceeded, so that the client
  // retries.
  [[nodiscard]] Status check_quota(KeyspaceId keyspace, uint64_t keys, int64_t bytes, Stamp at,
                                   bool is_after_write = false) const;
  // Fails if writing `value` to the key would exceed the quota or violate a unique index.
  [[nodiscard]] Status check_write(const KeyHandle& handle, std::string_view value, Stamp at) const;
  [[nodiscard]] bool has_subscribers() const {
    return !rows_.subscribed_nodes().empty() && publisher_ != nullptr;
  }
  // No record expires before this time.
  [[nodiscard]] Stamp next_expiry() const { return expiry_queue_.next(); }
  // The work that the commands of the current log entry have done so far, in the unit of copied
  // bytes. It includes writing, compressing and parsing values.
  [[nodiscard]] uint64_t work() const { return work_ + indexes_.work(); }
  // The cost of the changes that this replica has made so far. Only the difference between two
  // calls is the same on all replicas.
  [[nodiscard]] ChangeCost change_cost() const {
    return change_cost_ + rows_.change_cost() + indexes_.change_cost();
  }
  // The CPU work that the Redis commands of the current log entry have done, in the unit of
  // redis::WorkBudget ("steps").
  [[nodiscard]] uint64_t steps() const { return steps_; }
  // The same for all entries so far; see AnyMachine::steps().
  [[nodiscard]] uint64_t total_steps() const { return total_steps_; }
  // The number of keys that this replica has removed because of their TTL. The count is not
  // replicated.
  [[nodiscard]] uint64_t expired_keys() const { return expired_keys_; }
  // True if the current log entry has done so much work that an incremental command, such as
  // DeleteRange, must stop and leave the rest to a later command.
  [[nodiscard]] bool is_work_limit_reached() const { return work() >= limits::kKvWorkBytesMax; }
  [[nodiscard]] uint64_t digest() const;
  [[nodiscard]] const Table& table() const { return table_; }
  [[nodiscard]] const DeadlineQueue& expiry_queue() const { return expiry_queue_; }
  [[nodiscard]] const DeadlineQueue& field_expiry_queue() const { return field_expiry_queue_; }
  [[nodiscard]] const ChangeSequencer& sequencer() const { return sequencer_; }
  [[nodiscard]] const KeyspaceTable& keyspaces() const { return keyspaces_; }
  [[nodiscard]] const SecondaryIndexes& indexes() const { return indexes_; }
  [[nodiscard]] redis::CardinalityCache& cardinalities() { return cardinalities_; }
  // Checks the invariants of the table and of all data that is derived from it.
  void check_invariants() const;
  [[nodiscard]] bool wants_compaction() const {
    return table_.wants_compaction() || expiry_queue_.wants_compaction() ||
           field_expiry_queue_.wants_compaction();
  }
  void compact() {
    if (table_.wants_compaction()) {
      table_.compact();
    } else if (expiry_queue_.wants_compaction()) {
      expiry_queue_.compact();
    } else {
      field_expiry_queue_.compact();
    }
  }
  [[nodiscard]] size_t memory_bytes() const {
    return expiry_queue_.memory_bytes() + field_expiry_queue_.memory_bytes() +
           value_buffer_.capacity();
  }

 private:
  static constexpr uint8_t kPopsFollowKeysLevel = 5;

  [[nodiscard]] bool locate(KeyHandle& handle) const;
  void load_if_cold(KeyHandle& handle);
  void load_previous_string(KeyHandle& handle);
  void erase_flushed_key(KeyHandle& handle, std::string_view cursor);
  void erase_record(KeyHandle& handle);
  void drop_previous_elements(const KeyHandle& handle, const redis::CollectionHeader& current);
  void tag_if_marker(const KeyHandle& handle);
  void reset_handle(KeyHandle& handle) const;
  void purge_expired_keys(KeyspaceId keyspace, Stamp at);
  void charge_write(const KeyHandle& handle, uint64_t new_bytes);
  void patch_header(KeyHandle& handle, const KeyHeader& header);
  [[nodiscard]] bool try_compress(KeyspaceId keyspace, std::string_view value);
  [[nodiscard]] bool plan_index_updates(KeyHandle& handle, std::string_view value);
  void count_expiring_record(std::string_view table_key, int64_t sign);
  void check_field_ttls(std::string_view table_key, const KeyRecord& record) const;

  Table& table_;
  ChangeSequencer& sequencer_;
  RedisRows& rows_;
  KeyspaceTable& keyspaces_;
  SecondaryIndexes& indexes_;
  EventPublisher* publisher_ = nullptr;
  state::Yielder* yielder_ = nullptr;  // of the current command
  Index entry_index_;                  // log index of the current command
  uint8_t level_ = 0;                  // the format level of the current command
  uint64_t work_ = 0;
  ChangeCost change_cost_;
  uint64_t steps_ = 0;
  uint64_t total_steps_ = 0;
  uint64_t expired_keys_ = 0;
  mutable Stamp observed_expiry_;  // not replicated
  std::string value_buffer_;       // the value of the current write, if it is compressed or copied
  DeadlineQueue expiry_queue_;
  DeadlineQueue field_expiry_queue_;
  redis::CardinalityCache cardinalities_;
  state::ChangeTags change_tags_;
};

}  // namespace quorate::kv
