// SPDX-License-Identifier: Apache-2.0
// Keys, entries, and operations on many keys: the types that Database and Client share.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/time.h"
#include "quorate/fence.h"

namespace quorate {

struct WriteResult {
  uint64_t version = 0;
  uint64_t revision = 0;
};

struct Entry {
  std::string value;
  uint64_t version = 0;
  uint64_t revision = 0;  // revision of the key's last change
  Stamp expires = Stamp::never();
  // How far behind the leader the value may be. Zero for a linearizable read; the largest Duration
  // if unknown.
  Duration staleness;
  // The key's type, as Redis's TYPE command reports it. For a list, set, zset, hash or stream, the
  // entry has an element count instead of a value. Only multi-key calls return such entries; get()
  // fails for them.
  std::string type = "string";
  uint64_t count = 0;
  [[nodiscard]] bool is_collection() const { return type != "string"; }
};

// The replicas that may serve a read, and how stale the result may be.
enum class ReadLevel : uint8_t {
  kLinearizable,  // the leader; sees every write that has completed
  kFollower,      // just as fresh, but served by a follower (Raft ReadIndex)
  kBounded,       // a replica whose staleness is within the bound, or else the leader
  kEventual,      // any replica, however stale
};

struct GetOptions {
  ReadLevel level = ReadLevel::kLinearizable;
  Duration bound = {};    // the maximum staleness for kBounded
  Duration timeout = {};  // zero: 10 s, or the timeout of the Client
};

// A token bucket that holds up to `burst` tokens and gains `tokens` per `period`. One request takes
// `cost` tokens.
struct RateLimit {
  uint64_t burst = 1;
  uint64_t tokens = 1;
  Duration period = Duration::seconds(1);
  uint64_t cost = 1;
};

struct RateLimitResult {
  bool allowed = false;
  uint64_t tokens_left = 0;
  Duration retry_after;  // zero if allowed
};

// ---- pages -------------------------------------------------------------------------------------

struct Item {
  std::string key;
  Entry entry;
};

struct Page {
  std::vector<Item> items;
  std::string resume;  // pass this as `after` to get the next page; empty after the last page
};

// Selects keys either by `prefix`, or by the range from `from` (included) to `below` (excluded).
struct ScanOptions {
  std::string_view prefix = {};
  std::string_view from = {};
  std::string_view below = {};
  std::string_view after = {};
  uint64_t limit = 100;
  bool backwards = false;
  bool keys_only = false;
};

// Selects the entries of a secondary index by their value, written as JSON: 40, "\"ann\"", true.
// For an exact match, set only `equals`. For a range, `from` or `above` sets the lower bound, and
// `to` or `below` the upper bound. If none of these is set, all entries match.
struct FindOptions {
  std::optional<std::string_view> equals = {};
  std::optional<std::string_view> from = {};
  std::optional<std::string_view> above = {};
  std::optional<std::string_view> to = {};
  std::optional<std::string_view> below = {};
  std::string_view after = {};
  uint64_t limit = 100;
  bool backwards = false;
  bool keys_only = false;
};

struct IndexInfo {
  std::string name;
  std::string field;
  bool unique = false;
  std::string state;  // building, ready, failed, dropping
  uint64_t entries = 0;
};

// ---- keyspaces ---------------------------------------------------------------------------------

// If you leave an optional field unset, create_keyspace() uses the default, and change_keyspace()
// keeps the current value.
struct KeyspaceOptions {
  uint32_t partitions = 1;                 // cannot be changed later
  std::optional<uint64_t> keys_max = {};   // 0: no quota
  std::optional<uint64_t> bytes_max = {};  // total size of keys and values; 0: no quota
  // Values of at least this many bytes are compressed. 0: never compress.
  std::optional<uint64_t> compress_above = {};
  // If true, get() uses this node's coherent cache. Writes then wait for the copies.
  std::optional<bool> local_reads = {};
  // If true, the keys are only in the memory of their leader, and a failover or a restart deletes
  // them. This cannot be changed later.
  std::optional<bool> is_volatile = {};
};

struct KeyspaceInfo {
  std::string name;
  uint32_t partitions = 0;  // 0: as many as there are groups
  uint64_t keys_max = 0;
  uint64_t bytes_max = 0;
  uint64_t compress_above = 0;
  bool local_reads = false;
  bool is_volatile = false;
};

// ---- changes -----------------------------------------------------------------------------------

struct Change {
  // kFlush means that FLUSHALL ASYNC or FLUSHDB ASYNC has deleted all keys; it has no key. In a
  // keyspace with several partitions, each partition reports the deletion of its own keys.
  enum class Kind : uint8_t { kPut, kDelete, kExpire, kFlush };
  Kind kind = Kind::kPut;
  std::string key;
  std::string value;                    // the new value, for a put of a string
  std::optional<std::string> previous;  // the previous value, if it was a string
  uint64_t version = 0;
  uint64_t revision = 0;
  std::string cursor;           // pass this to watch() as `after` to resume after this change
  std::string type = "string";  // for a put; see Entry
  uint64_t count = 0;
  // True if part of a large string has changed. `value` is then empty; read the key to get it.
  bool value_omitted = false;
};

}  // namespace quorate
