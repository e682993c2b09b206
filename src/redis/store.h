// SPDX-License-Identifier: Apache-2.0
// Store: the interface through which Redis commands access the keys of one keyspace in one Raft
// group. The key-value state machine implements it, and commands use it through Call and
// Collection.
//
// A collection such as a set is stored in several records of the state machine's sorted table. The
// value under its key is a header (the "head"), and its elements are separate records ("rows").
// "Metadata rows" hold the settings, scripts, functions and subscriptions of a keyspace.
//
//   head                  = collection id varint, element count varint, total size of the rows
//                           varint, type-specific fields
//   key of a row          = kRowKeyPrefix, length of the id u8, collection id big-endian, name
//   key of a metadata row = kRowKeyPrefix, 0, keyspace u32 big-endian, MetaRowKind u8, name
//
// Rows refer to their collection by its id, so renaming a key only moves the head. The id is the
// revision at which the first row was written, which makes it unique in the group. Until then, it
// is 0.
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "state/table.h"

namespace quorate::redis {

// The numeric values are stored in records, and must not change.
enum class Type : uint8_t { kString, kList, kSet, kSortedSet, kHash, kStream };
inline constexpr std::array<std::string_view, 6> kTypeNames = {"string", "list", "set",
                                                               "zset",   "hash", "stream"};
[[nodiscard]] constexpr std::string_view name_of(Type type) {
  return kTypeNames[static_cast<size_t>(type)];
}

// The number of a Redis database, as in SELECT. Each keyspace has its own 16 databases.
using DbIndex = uint8_t;
inline constexpr DbIndex kDatabaseCount = 16;

struct CollectionHeader {
  uint64_t id = 0;
  uint64_t count = 0;  // the number of elements
  uint64_t bytes = 0;
  std::string_view payload = {};
};
// Parses the value that is stored under a collection's key. Returns false if it is malformed.
[[nodiscard]] bool parse_header(std::string_view value, CollectionHeader& header);
void append_header(const CollectionHeader& header, std::string& out);

enum class MetaRowKind : char {
  kSettings = 'c',
  kFunctions = 'f',
  kScripts = 'l',
  kSubscriptions = 's',
};
inline constexpr char kRowKeyPrefix = 4;
// rows_prefix() returns the key prefix under which the elements (rows) of collection `id` are
// stored. meta_rows_prefix() does the same for a keyspace's metadata, such as settings and scripts.
[[nodiscard]] std::string rows_prefix(uint64_t id);
[[nodiscard]] std::string meta_rows_prefix(uint32_t keyspace);

struct KeyEntry {
  bool found = false;  // false for an expired key
  Type type = Type::kString;
  std::string_view value = {};  // valid until the next change, or the next key that is looked up
  Stamp expires = Stamp::never();
  // StoreView::find() sets the next seven fields, and Store::put() ignores them.
  uint64_t version = 0;          // the number of changes since the key was created
  uint64_t create_revision = 0;  // the revision at which the key was created
  uint64_t mod_revision = 0;     // the revision of the last change
  uint64_t bytes = 0;            // the size of a string, or of a collection with all its rows
  uint64_t count = 0;            // the elements of a collection
  bool was_decompressed = false;
  bool is_cold = false;  // the value is on disk; no response and no charge may depend on this
  // For a hash, the earliest expiry time of any hash field. Store::put() saves it with the key.
  Stamp field_expiry = Stamp::never();
};

// The name of the internal command that removes the expired fields of one hash.
inline constexpr std::string_view kExpireFieldsCommand = "_hexpired";

// The latest expiry time of a key: the last second of the year 9999.
inline constexpr int64_t kExpiryMillisMax = 253'402'300'799'000;

struct DbKey {
  DbIndex db;
  std::string_view key;
};

// New bytes for part of a string. A string that ends before `offset` is padded with zeros.
struct StringPatch {
  uint64_t offset;
  std::string_view bytes;
  [[nodiscard]] uint64_t end() const { return offset + bytes.size(); }
};
using StringPatches = std::span<const StringPatch>;

// Recent results of PFCOUNT on this replica, by the revision at which the HyperLogLog was last
// changed. Only a read may add a result, because the revision of an undone write is used again.
class CardinalityCache {
 public:
  void add(uint64_t revision, int64_t count) {
    entries_.resize(kEntries);
    entries_[revision % kEntries] = {revision, count};
  }
  [[nodiscard]] std::optional<int64_t> find(uint64_t revision) const {
    if (entries_.empty() || entries_[revision % kEntries].revision != revision) {
      return std::nullopt;
    }
    return entries_[revision % kEntries].count;
  }

 private:
  static constexpr size_t kEntries = 4'093;  // a prime, because revisions often have a stride
  struct Entry {
    uint64_t revision;
    int64_t count;
  };
  std::vector<Entry> entries_;
};

class StoreView {
 public:
  virtual ~StoreView() = default;
  // Looks up a key. Unless `with_value` is true, the value of a string may be left out, and so is
  // the value of any cold key.
  [[nodiscard]] virtual KeyEntry find(DbKey key, bool with_value) const = 0;
  [[nodiscard]] virtual const state::Table& table() const = 0;
  // Returns the prefix of the database's keys in table(). Each key is stored under this prefix
  // followed by its name. A scan of the table also finds keys that have expired or were flushed,
  // but are not yet removed.
  [[nodiscard]] virtual std::string keys_prefix(DbIndex db) const = 0;
  // As in Redis, the count includes expired keys until they are removed.
  [[nodiscard]] virtual uint64_t key_count(DbIndex db) const = 0;
  [[nodiscard]] virtual uint32_t keyspace() const = 0;
  // Returns a counter that grows with each change to a key or a collection element, and with each
  // Pub/Sub message.
  [[nodiscard]] virtual uint64_t revision() const = 0;
  // False if the group has no subscriptions at all.
  [[nodiscard]] virtual bool has_subscriptions() const = 0;
  // Returns the key's LFU counter, as for OBJECT FREQ, or UINT8_MAX for a missing key. The counter
  // differs between replicas, so it must not influence a write. REQUIRES: an LFU policy is set.
  [[nodiscard]] virtual uint8_t frequency_of(DbKey) const { return 0; }
  [[nodiscard]] virtual CardinalityCache& cardinality_cache() const = 0;
};

// Extends StoreView with write operations. Strings passed to these operations may point into
// table(), except for the new value of a key.
class Store : public StoreView {
 public:
  // Creates or replaces a key. If this overwrites a collection with anything but an update of that
  // same collection, its elements are removed. Fails if the value violates a unique index.
  // REQUIRES: the value does not point into table().
  [[nodiscard]] virtual Status put(DbKey db_key, const KeyEntry& key) = 0;
  // Applies the patches in order, as one change that keeps the TTL. A missing key counts as an
  // empty string. Fails like put(). REQUIRES: the key is no collection, and the bytes of the
  // patches do not point into table().
  [[nodiscard]] virtual Status patch(DbKey key, StringPatches patches) = 0;
  // Deletes a key. REQUIRES: the key exists. A collection's elements are separate records (rows),
  // and `keeps_rows` leaves them in place. The caller, RENAME, must then store the key's value
  // under another key.
  virtual void remove(DbKey key, bool keeps_rows) = 0;
  // Sets the expiry time of a key. REQUIRES: the key exists, and `expires` is in the future.
  virtual void expire(DbKey key, Stamp expires) = 0;
  // Writes a row: a collection element or a metadata record. `hint` is its position in table().
  // REQUIRES: the table has not changed since `hint` was obtained.
  virtual void put_row(const state::Table::LookupHint& hint, std::string_view value) = 0;
  // REQUIRES: the row exists.
  virtual void erase_row(const state::Table::LookupHint& hint) = 0;
  // These change many rows at once; see Table::insert_all().
  virtual void insert_rows(std::span<const state::Table::Entry> rows) = 0;
  virtual void erase_rows(std::span<const state::Table::Cursor> rows) = 0;
  // Publishes a message to the subscribers on all nodes.
  virtual void publish_message(std::string_view channel, std::string_view message,
                               bool is_sharded) = 0;
  // Has the followers apply this command without delay, because a client at one of them waits.
  virtual void wake_followers() = 0;
  // Keeps a blocking pop from losing elements. `command` is an encoded command that puts the popped
  // elements back. The group runs `command` unless the client's node confirms delivery of the
  // reply. `expires` is the key's expiry time before the pop.
  virtual void add_unacked_pop(DbIndex db, std::string_view command, Stamp expires) = 0;
  // Keeps the unacknowledged pops of a deleted key from creating it again. Without `key`, this
  // applies to the whole database.
  virtual void drop_unacked_pops(DbIndex db, std::optional<std::string_view> key) = 0;
  // Makes the elements of a renamed key's unacknowledged pops return to its new name.
  virtual void move_unacked_pops(DbKey source, DbKey target) = 0;

  // A command makes its changes between begin() and commit() or undo(). These calls may be nested.
  // The outermost commit() fails if the changes exceed a quota; the caller must then call undo().
  virtual void begin() = 0;
  [[nodiscard]] virtual Status commit() = 0;
  virtual void undo() = 0;
  // Called before each write command. `is_allowed_when_full` is true if that command may run at the
  // memory limit, like DEL or LPOP. As in Redis, only the first write of a script is checked
  // against the limit. If that write is allowed, the rest of the script may add data.
  virtual void note_write(bool is_allowed_when_full) = 0;

  // The work and memory that writes have consumed, to be charged to the command's budget. The cost
  // includes the store's own writes, such as updating indexes and removing expired keys. It
  // depends only on the logical sizes of the changes (kv/machine/change_cost.h).
  struct WriteCost {
    uint64_t steps = 0;         // since the last call, or the last begin() or undo()
    uint64_t memory_bytes = 0;  // old values and growth since the outermost begin()
  };
  [[nodiscard]] virtual WriteCost take_write_cost() = 0;
};

}  // namespace quorate::redis
