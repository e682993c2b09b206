// SPDX-License-Identifier: Apache-2.0
// The options and results of calls on keys, which Database and Client share.
//
// To leave an option out, do not set it. Zero and the empty string never mean "not set", so a value
// that your program computes cannot turn a check off. If such a value makes no sense, as a TTL of
// zero does, the call fails with kInvalidArgument.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "quorate/duration.h"
#include "quorate/fence.h"

namespace quorate {

using Keys = std::vector<std::string>;
using Pairs = std::vector<std::pair<std::string, std::string>>;

// The value of a quota or another limit that does not apply.
inline constexpr uint64_t kUnlimited = UINT64_MAX;

// ---- writes ------------------------------------------------------------------------------------

// The options that every write has. The other option structs repeat them.
struct WriteOptions {
  std::optional<Fence> fence = {};
  // Calls with the same key are applied once. Set it if you repeat a call after kUnknownOutcome.
  std::optional<std::string> idempotency_key = {};
  std::optional<Duration> timeout = {};  // the default is 10 s, or the timeout of the Client
};

// You can set at most one of the if_... conditions.
struct PutOptions {
  std::optional<Duration> ttl = {};  // without it, the key does not expire
  bool keep_ttl = false;             // leave the expiry as it is
  bool if_absent = false;            // fails with kAlreadyExists
  bool if_present = false;           // fails with kNotFound
  // These compare the fields of the key's Entry, and fail with kPreconditionFailed. The number 0
  // means that the key must not exist. Prefer `if_modified`, because the version starts at 1 again
  // when a key is deleted and created.
  std::optional<uint64_t> if_version = {};
  std::optional<uint64_t> if_modified = {};
  std::optional<std::string> if_value = {};
  std::optional<Fence> fence = {};
  std::optional<std::string> idempotency_key = {};
  std::optional<Duration> timeout = {};
};

// The fields mean the same as in PutOptions.
struct DeleteOptions {
  bool if_present = false;
  std::optional<uint64_t> if_version = {};
  std::optional<uint64_t> if_modified = {};
  std::optional<std::string> if_value = {};
  std::optional<Fence> fence = {};
  std::optional<std::string> idempotency_key = {};
  std::optional<Duration> timeout = {};
};

// With `if_absent` or a fence, all keys must be in one Raft group.
struct PutManyOptions {
  std::optional<Duration> ttl = {};
  bool if_absent = false;  // write only if none of the keys exists
  std::optional<Fence> fence = {};
  std::optional<std::string> idempotency_key = {};
  std::optional<Duration> timeout = {};
};

struct WriteResult {
  uint64_t version = 0;
  uint64_t revision = 0;  // the key's new Entry::modified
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
  Duration retry_after = {};  // zero if allowed
};

// ---- reads -------------------------------------------------------------------------------------

// The replicas that may serve a read, and how stale the result may be.
enum class ReadConsistency : uint8_t {
  kLinearizable,  // the leader; sees every write that has completed
  kFollower,      // just as fresh, but served by a follower (Raft ReadIndex)
  kBounded,       // a replica whose staleness is within the bound, or else the leader
  kEventual,      // any replica, however stale
};

struct GetOptions {
  ReadConsistency consistency = ReadConsistency::kLinearizable;
  Duration bound = {};                   // the maximum staleness for kBounded
  std::optional<Duration> timeout = {};  // the default is 10 s, or the timeout of the Client
};

struct Entry {
  using Time = std::chrono::sys_time<std::chrono::milliseconds>;

  std::string value = {};
  uint64_t version = 0;
  uint64_t modified = 0;             // the revision of the key's last change
  std::optional<Time> expires = {};  // not set if the key has no TTL
  // How far behind the leader the value may be. Zero for a linearizable read; at least
  // Duration::max() if unknown.
  Duration staleness = {};
  // The key's type, as Redis's TYPE command reports it. For a list, set, zset, hash or stream, the
  // entry has an element count instead of a value. Only multi-key calls return such entries; get()
  // fails for them.
  std::string type = "string";
  uint64_t count = 0;
  [[nodiscard]] bool is_collection() const { return type != "string"; }
};

// ---- pages -------------------------------------------------------------------------------------

struct Item {
  std::string key = {};
  Entry entry = {};
};

struct Page {
  std::vector<Item> items = {};
  std::optional<std::string> resume = {};  // selects the next page; not set after the last page
};

// Selects keys either by `prefix`, or by the range from `start` (included) to `end` (excluded).
// Without these, it selects all keys.
struct ScanOptions {
  std::optional<std::string> prefix = {};
  std::optional<std::string> start = {};
  std::optional<std::string> end = {};
  std::optional<std::string> resume = {};  // from the previous Page
  uint64_t limit = 100;
  bool reverse = false;
  bool keys_only = false;
};

// Selects the entries of a secondary index by their value, written as JSON: 40, "\"ann\"", true.
// For an exact match, set only `equals`. For a range, `from` or `above` sets the lower bound, and
// `to` or `below` the upper bound. If none of these is set, all entries match.
struct FindOptions {
  std::optional<std::string> equals = {};
  std::optional<std::string> from = {};
  std::optional<std::string> above = {};
  std::optional<std::string> to = {};
  std::optional<std::string> below = {};
  std::optional<std::string> resume = {};  // from the previous Page
  uint64_t limit = 100;
  bool reverse = false;
  bool keys_only = false;
};

struct IndexOptions {
  bool unique = false;
};

struct IndexInfo {
  std::string name = {};
  std::string field = {};
  bool unique = false;
  std::string state = {};  // building, ready, failed, dropping
  uint64_t entries = 0;
};

// ---- keyspaces ---------------------------------------------------------------------------------

// If you leave an optional field unset, create_keyspace() uses the default, and
// configure_keyspace() keeps the current value.
struct KeyspaceOptions {
  uint32_t partitions = 1;                 // cannot be changed later
  std::optional<uint64_t> keys_max = {};   // kUnlimited removes the quota
  std::optional<uint64_t> bytes_max = {};  // the same for the total size of keys and values
  // Values of at least this many bytes are compressed. kUnlimited turns compression off.
  std::optional<uint64_t> compress_above = {};
  // If true, get() uses this node's coherent cache. Writes then wait for the copies.
  std::optional<bool> local_reads = {};
  // If true, the keys are only in the memory of their leader, and a failover or a restart deletes
  // them. This cannot be changed later.
  std::optional<bool> is_volatile = {};
};

struct KeyspaceInfo {
  std::string name = {};
  uint32_t partitions = 0;  // 0: as many as there are groups
  uint64_t keys_max = kUnlimited;
  uint64_t bytes_max = kUnlimited;
  uint64_t compress_above = kUnlimited;
  bool local_reads = false;
  bool is_volatile = false;
};

// ---- changes -----------------------------------------------------------------------------------

struct WatchOptions {
  std::optional<std::string> prefix = {};  // without it, all keys are watched
  // The cursor of an earlier watch, after which this one resumes. Without it, the watch starts now.
  // If all the keys are in one Raft group, it may also be a revision.
  std::optional<std::string> after = {};
};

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
