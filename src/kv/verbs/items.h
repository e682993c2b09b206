// SPDX-License-Identifier: Apache-2.0
// The structs in which the key-value state machine returns keys (Item), changes, usage statistics
// and secondary indexes. Its other result types are in answers.h.
#pragma once

#include <array>
#include <cstdint>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "base/time.h"
#include "kv/verbs/index_key.h"
#include "redis/store.h"
#include "verb/rules.h"

namespace quorate::kv {

using KeyspaceId = StrongInteger<struct KeyspaceTag, uint32_t>;

// Says whether a volatile keyspace has a backing store, and when writes are saved there.
enum class BackingMode : uint8_t {
  kNone = 0,
  kWriteThrough = 1,
  kWriteBack = 2,
  kClosed = 3,  // the keyspace is being removed: it saves its last writes, and accepts no more
};

inline constexpr Rule kNotForClients = {.internal = true};
inline constexpr Rule kExpiry = {.remaining_field = "ttl"};

// A key with its value and metadata.
struct Item {
  std::string_view key = {};    // empty if the request named the key
  std::string_view value = {};  // empty unless requested
  uint64_t version = 0;         // writes since creation; 0 if the key does not exist
  Revision created = {};
  Revision modified = {};
  Stamp expires = Stamp::never();
  uint64_t value_bytes = 0;  // the size of the value; for a collection, of all its elements
  // The Redis type of the key. For any type but a string, `value` is empty.
  redis::Type type = redis::Type::kString;
  uint64_t count = 0;  // the number of elements of a collection
  [[nodiscard]] bool is_collection() const { return type != redis::Type::kString; }
  [[nodiscard]] bool found() const { return version != 0; }
  // The expiry time in Unix microseconds; 0 if the key has no TTL or does not exist.
  [[nodiscard]] uint64_t expiry_micros() const {
    if (!found() || expires == Stamp::never()) {
      return 0;
    }
    return static_cast<uint64_t>(expires.micros());
  }
  [[nodiscard]] redis::KeyEntry as_redis_key() const {
    return {found(),          type,        value, expires, version, created.value(),
            modified.value(), value_bytes, count};
  }
  static void fields(auto& self, auto& io) {
    io("version", self.version);
    if (self.version == 0) {
      return;
    }
    bool has_expiry = self.expires != Stamp::never();
    io("key", self.key);
    io("value", self.value);
    io("created", self.created);
    io("modified", self.modified);
    io("value_bytes", self.value_bytes);
    io("type", self.type);
    if (self.type != redis::Type::kString) {
      io("count", self.count);
    }
    io("has_end", has_expiry);
    if (has_expiry) {
      io("expires", self.expires);
    }
  }
  bool operator==(const Item&) const = default;
};

struct Change {
  // Clients that watch keys receive only kPut, kDelete, kExpire and kFlush.
  enum class Kind : uint8_t {
    kPut = 0,
    kDelete = 1,
    kExpire = 2,
    kTouch = 3,            // the expiry time changed
    kSettingsChanged = 4,  // keyspace settings changed; `version` is their revision
    kKeyspaceDropped = 5,
    // An index was created. `key` is its name, `value` its path, and `version` is 1 if it is
    // unique.
    kIndexCreated = 6,
    kIndexDropped = 7,
    kMessage = 8,  // a Pub/Sub message; `key` is its channel
    kShardMessage = 9,
    // A node process has stopped or timed out, and its Pub/Sub subscriptions were removed.
    // `version` holds the id of that process.
    kSubscriptionsDropped = 10,
    kFlush = 11,  // all keys of the database were deleted; `key` is empty
  };
  Kind kind = Kind::kPut;
  Revision revision = {};
  std::string_view key = {};
  std::string_view value = {};
  uint64_t version = 0;  // the key's version after a put or a touch
  std::string_view previous = {};
  bool had_previous = false;  // true only if the previous value was a string
  // For a put, the Redis type of the key. `value` is empty unless the type is string.
  redis::Type type = redis::Type::kString;
  uint64_t count = 0;  // the number of elements of a collection
  // True for a put that changed part of a large string. It has neither `value` nor `previous`.
  bool value_omitted = false;
  static void fields(auto& self, auto& io) {
    io("kind", self.kind);
    io("revision", self.revision);
    io("key", self.key);
    io("value", self.value);
    io("version", self.version);
    io("type", self.type);
    io("count", self.count);
    io("value_omitted", self.value_omitted);
    io("had_previous", self.had_previous);
    if (self.had_previous) {
      io("previous", self.previous);
    }
  }
  // True for the changes that ChangeSequencer keeps in the history of Pub/Sub messages only.
  [[nodiscard]] bool is_pubsub() const { return kind >= Kind::kMessage && kind != Kind::kFlush; }
  bool operator==(const Change&) const = default;
};

struct ChangeList {
  std::vector<Change> changes = {};
  Revision resume_after = {};  // last revision examined; continue after it
  Revision revision = {};      // the group's current revision
  bool is_dropped = false;     // the keyspace is gone, and nothing will follow
  static void fields(auto& self, auto& io) {
    io("changes", self.changes);
    io("through", self.resume_after);
    io("revision", self.revision);
    io("is_dropped", self.is_dropped);
  }
  bool operator==(const ChangeList&) const = default;
};

struct KeyspaceUsage {  // the answer to stats
  static constexpr Rule kKeys = {.console_name = "keys"};
  static constexpr Rule kBytes = {.console_name = "bytes"};
  uint64_t keys = 0;
  uint64_t bytes = 0;     // the total size of keys and values
  uint64_t expiring = 0;  // keys with a TTL
  Revision revision = {};
  Revision history_begin = {};  // changes after this revision are available
  uint64_t keys_max = 0;        // the quota on keys; 0: none
  uint64_t bytes_max = 0;
  uint64_t saved_bytes = 0;  // bytes saved by compression; `bytes` is uncompressed
  static void fields(auto& self, auto& io) {
    io("keys", self.keys, kKeys);
    io("bytes", self.bytes, kBytes);
    io("expiring", self.expiring);
    io("revision", self.revision, kNotForClients);
    io("history_begin", self.history_begin, kNotForClients);
    io("keys_max", self.keys_max, kNotForClients);
    io("bytes_max", self.bytes_max, kNotForClients);
    io("saved_bytes", self.saved_bytes);
  }
  bool operator==(const KeyspaceUsage&) const = default;
};

struct ExpireResult {
  uint64_t count = 0;
  static void fields(auto& self, auto& io) { io("count", self.count); }
  bool operator==(const ExpireResult&) const = default;
};

enum class PendingReason : uint8_t { kUnknown = 0, kFetching = 1, kUnsaved = 2 };

// The answer to a Get in a backed keyspace, if the client must wait for the backing store.
struct PendingItem {
  PendingReason reason = PendingReason::kUnknown;
  std::string_view key = {};
  Item item = {};  // for kUnsaved: the result, once it is saved
  static void fields(auto& self, auto& io) {
    io("reason", self.reason);
    io("key", self.key);
    io("item", self.item);
  }
  bool operator==(const PendingItem&) const = default;
};

struct AdminResult {   // the answer to administrative and background commands
  uint64_t steps = 0;  // steps performed; 0 if nothing changed
  static void fields(auto& self, auto& io) { io("steps", self.steps); }
  bool operator==(const AdminResult&) const = default;
};

enum class IndexStage : uint8_t {
  kBuilding = 0,
  kReady = 1,
  kClearing = 2,  // the build has refused a value; entries are being removed
  kFailed = 3,    // the build has refused a value; all entries are removed
  kDropping = 4,
};

struct IndexList {  // the answer to indexes
  struct Index {
    std::string_view name = {};
    std::string_view path = {};
    bool unique = false;
    IndexStage stage = IndexStage::kBuilding;
    uint64_t entries = 0;
    // While the index is being built, this is the last key that was indexed. If the build has
    // failed, it is a key whose value violates the unique constraint.
    std::string_view cursor = {};
    static void fields(auto& self, auto& io) {
      io("name", self.name);
      io("path", self.path);
      io("unique", self.unique);
      io("stage", self.stage);
      io("entries", self.entries);
      io("cursor", self.cursor);
    }
    bool operator==(const Index&) const = default;
  };
  std::vector<Index> indexes = {};  // in order of names
  static void fields(auto& self, auto& io) { io("indexes", self.indexes); }
  bool operator==(const IndexList&) const = default;
};

// A key that was found through an index. `sort_key` is its sort key in that index: the encoded
// value of the indexed field, followed by the key.
struct IndexHit {
  std::string_view sort_key = {};
  Item item = {};  // without its key
  [[nodiscard]] std::string_view key() const { return sort_key.substr(ordered_size(sort_key)); }
  static void fields(auto& self, auto& io) {
    io("place", self.sort_key);
    io("item", self.item);
  }
  bool operator==(const IndexHit&) const = default;
};

struct FindResult {
  std::vector<IndexHit> hits = {};
  std::string_view resume = {};  // the `sort_key` to continue after; empty on the last page
  Revision revision = {};
  static void fields(auto& self, auto& io) {
    io("hits", self.hits);
    io("resume", self.resume);
    io("revision", self.revision);
  }
  bool operator==(const FindResult&) const = default;
};

struct ChangeFeedPage {  // the answer to trail: one page of a group's changes
  struct Entry {
    KeyspaceId keyspace = {};
    Change change = {};  // without the previous value
    static void fields(auto& self, auto& io) {
      io("keyspace", self.keyspace);
      io("change", self.change);
    }
    bool operator==(const Entry&) const = default;
  };
  std::vector<Entry> entries = {};
  Revision resume_after = {};  // revision to continue after
  Revision revision = {};      // the group's current revision
  static void fields(auto& self, auto& io) {
    io("entries", self.entries);
    io("through", self.resume_after);
    io("revision", self.revision);
  }
  bool operator==(const ChangeFeedPage&) const = default;
};

}  // namespace quorate::kv

namespace quorate::verb {
template <>
inline constexpr std::array<std::string_view, 4> kNamesOf<kv::BackingMode> = {
    "none", "write_through", "write_back", "closed"};
template <>
inline constexpr std::array<std::string_view, 3> kNamesOf<kv::PendingReason> = {
    "unknown", "fetching", "unsaved"};
template <>
inline constexpr std::array<std::string_view, 12> kNamesOf<kv::Change::Kind> = {
    "put",   "delete",  "expire",  "touch",         "settle",    "drop",
    "index", "unindex", "message", "shard_message", "forgotten", "flush"};
template <>
inline constexpr std::array<std::string_view, 6> kNamesOf<redis::Type> = redis::kTypeNames;
// kClearing and kFailed are both shown as "failed". They only differ in whether the entries of the
// failed index have been removed yet.
template <>
inline constexpr std::array<std::string_view, 5> kNamesOf<kv::IndexStage> = {
    "building", "ready", "failed", "failed", "dropping"};

}  // namespace quorate::verb

namespace quorate::kv {

[[nodiscard]] inline std::string_view name_of(Change::Kind kind) {
  return kNamesOf<Change::Kind>[static_cast<size_t>(kind)];
}
[[nodiscard]] inline std::string_view name_of(IndexStage stage) {
  return kNamesOf<IndexStage>[static_cast<size_t>(stage)];
}

}  // namespace quorate::kv
