// SPDX-License-Identifier: Apache-2.0
// Keys: finds, writes and removes keys. It is the only part that changes them, and with each change
// it updates all that depends on the key: the order of expiry, the size of its keyspace, its index
// entries, its rows, and the log of changes. It also counts the work of the commands.
//
//   1. An expired key counts as missing: reads skip it, and a write removes it first (with a change
//      of its own), so that nothing depends on when the leader's expiry command comes.
//   2. due_ holds exactly the (expiry, table key) of all keys, buckets and fences that expire.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/status.h"
#include "kv/change_log.h"
#include "kv/indexes.h"
#include "kv/record.h"
#include "kv/rows.h"
#include "kv/spaces.h"
#include "state/due.h"
#include "state/machine.h"
#include "state/table.h"

namespace quorate::kv {

// Work per byte, relative to copying it. kPackingWork: compressing it. kLargeWork: storing it in a
// batch, as part of a value too large to compress (table and history allocate new memory).
// kIndexingWork: parsing it for an index. kRemovedPerWork is the number of removed bytes that cost
// as much as one copied byte.
inline constexpr uint64_t kPackingWork = 3;
inline constexpr uint64_t kLargeWork = 4;
inline constexpr uint64_t kIndexingWork = 2;
inline constexpr uint64_t kRemovedPerWork = 8;
// The work that takes as long as a step of a Redis command.
inline constexpr uint64_t kWorkPerStep = 64;

// A key with its record and its position in the table. An expired key has no record. A compressed
// value is empty until Keys::open().
struct KeyHandle : KeyRecord {
  KeyHandle(KeyspaceId space, std::string_view called)
      : keyspace(space), name(called), key(space, RecordKind::kKey, called) {}
  KeyHandle(const KeyHandle&) = delete;
  KeyHandle& operator=(const KeyHandle&) = delete;
  KeyspaceId keyspace;
  std::string_view name;
  TableKey key;
  Table::Place place;
  std::string unpacked;
};

class Keys {
 public:
  // Sends keyspace notifications. It is only called while the group has subscriptions.
  class Publisher {
   public:
    virtual ~Publisher() = default;
    // Returns its work in steps.
    virtual uint64_t publish(redis::Event event, std::string_view name,
                             const KeyHandle& handle) = 0;
  };

  Keys(Table& table, ChangeLog& log, Rows& rows, Spaces& spaces, SecondaryIndexes& indexes)
      : table_(table), log_(log), rows_(rows), spaces_(spaces), indexes_(indexes) {}
  void set_publisher(Publisher* publisher) { publisher_ = publisher; }

  // Begins a command. Returns false if the current log entry has used up its work limit.
  [[nodiscard]] bool begin(const ApplyContext& context);
  // The next command counts as the first one of its entry.
  void end_entry() { entry_ = {}; }
  void add_steps(uint64_t steps) { steps_ += steps; }

  // find() looks the key up for a write, and removes it if it has expired. open() decompresses its
  // value.
  void find(KeyHandle& handle, Stamp at);
  void open(KeyHandle& handle);
  // Afterwards the handle still has the key's previous version and times, but its views and place
  // are invalid. REQUIRES: `value` does not point into the table.
  void write(KeyHandle& handle, std::string_view value, Stamp expires,
             redis::Type type = redis::Type::kString);
  // Leaves the handle empty. REQUIRES: the key exists.
  void remove(KeyHandle& handle, Change::Kind kind, bool keeps_rows = false);
  // Sets the expiry time. REQUIRES: the key is found, and the time is in the future.
  void touch(KeyHandle& handle, Stamp expires);
  // Writes a bucket or a fence, which expires at `after` instead of `before`.
  void put_expiring(const Table::Place& place, std::string_view record, Stamp before, Stamp after);
  // Removes a key, expired or not, with a change of this kind; or a bucket, a fence or a record of
  // an index. REQUIRES: it exists, and `table_key` does not point into the table.
  void erase(std::string_view table_key, Change::Kind kind);
  // REQUIRES: next_expiry() is not never.
  void expire_first();
  void notify(redis::Event event, std::string_view name, const KeyHandle& handle) {
    if (has_listeners()) {
      work_ += kWorkPerStep * publisher_->publish(event, name, handle);
    }
  }

  // Adds a record's contribution to the derived data of all parts, or subtracts it if `sign` is -1.
  // Used by restore and by Undo. Returns false if the record is malformed.
  [[nodiscard]] bool derive(std::string_view key, std::string_view record, int64_t sign);
  // Clears the derived data of all parts.
  void clear();

  // The record is empty if the key does not exist or has expired.
  [[nodiscard]] KeyRecord read(KeyspaceId keyspace, std::string_view key, Stamp now) const;
  // Checks the quota and every unique index.
  [[nodiscard]] Status check_write(const KeyHandle& handle, std::string_view value, Stamp at) const;
  [[nodiscard]] bool has_listeners() const {
    return !rows_.listeners().empty() && publisher_ != nullptr;
  }
  [[nodiscard]] Stamp next_expiry() const { return due_.next(); }
  // The bytes that the commands of the current entry have written, copied, packed and parsed.
  [[nodiscard]] uint64_t work() const { return work_; }
  // The steps of the Redis commands of the current entry (redis::Budget).
  [[nodiscard]] uint64_t steps() const { return steps_; }
  // True if a command that works in steps must leave the rest to the next one.
  [[nodiscard]] bool must_stop() const { return work_ >= limits::kKvWorkBytesMax; }
  [[nodiscard]] uint64_t digest() const;
  [[nodiscard]] const Table& table() const { return table_; }
  [[nodiscard]] const ChangeLog& log() const { return log_; }
  [[nodiscard]] const Spaces& spaces() const { return spaces_; }
  [[nodiscard]] const SecondaryIndexes& indexes() const { return indexes_; }
  // Checks all parts that Keys updates.
  void check_invariants() const;
  [[nodiscard]] bool wants_compaction() const {
    return table_.wants_compaction() || due_.wants_compaction();
  }
  void compact() {
    if (table_.wants_compaction()) {
      table_.compact();
    } else {
      due_.compact();
    }
  }
  [[nodiscard]] size_t memory_bytes() const { return due_.memory_bytes() + stored_.capacity(); }

 private:
  [[nodiscard]] bool locate(KeyHandle& handle);
  void make_room(KeyspaceId keyspace, Stamp at);
  [[nodiscard]] bool packs(KeyspaceId keyspace, std::string_view value);
  [[nodiscard]] bool plan_entries(KeyHandle& handle, std::string_view value);
  void set_due(std::string_view table_key, Stamp before, Stamp after);

  Table& table_;
  ChangeLog& log_;
  Rows& rows_;
  Spaces& spaces_;
  SecondaryIndexes& indexes_;
  Publisher* publisher_ = nullptr;
  Index entry_;  // log index of the current command
  uint64_t work_ = 0;
  uint64_t steps_ = 0;
  std::string stored_;  // the value of the current write, if it is compressed or copied
  Due due_;
};

}  // namespace quorate::kv
