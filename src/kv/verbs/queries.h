// SPDX-License-Identifier: Apache-2.0
// Declares the read-only requests of the key-value state machine. This file also has the Rules
// (limits and help texts) for the fields that reads and writes share. verb/rules.h explains such
// declarations.
#pragma once

#include <algorithm>
#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "base/caller.h"
#include "base/ids.h"
#include "base/limits.h"
#include "base/status.h"
#include "kv/verbs/http_bodies.h"
#include "redis/store.h"
#include "verb/rules.h"

namespace quorate::kv {

// Each keyspace has 16 databases, as in Redis. Database 0 is the keyspace itself. Databases 1 to 15
// are stored like separate keyspaces, with consecutive ids above kRealKeyspaceIdMax (the largest id
// of a real keyspace). They live in the same Raft groups as their parent keyspace, and share its
// rights, settings, scripts and channels. base/caller.cc has a copy of this numbering.
inline constexpr uint32_t kExtraDatabases = redis::kDatabaseCount - 1;
inline constexpr uint32_t kRealKeyspaceIdMax = limits::kKeyspacesMax - kExtraDatabases;
[[nodiscard]] constexpr KeyspaceId keyspace_of(KeyspaceId parent, redis::DbIndex db) {
  if (db == 0) {
    return parent;
  }
  return KeyspaceId(kRealKeyspaceIdMax + parent.value() * kExtraDatabases + db);
}
[[nodiscard]] constexpr redis::DbIndex db_of(KeyspaceId keyspace) {
  return static_cast<redis::DbIndex>(
      keyspace.value() <= kRealKeyspaceIdMax
          ? 0
          : (keyspace.value() - kRealKeyspaceIdMax - 1) % kExtraDatabases + 1);
}
[[nodiscard]] constexpr KeyspaceId parent_keyspace(KeyspaceId keyspace) {
  if (keyspace.value() <= kRealKeyspaceIdMax) {
    return keyspace;
  }
  return KeyspaceId((keyspace.value() - kRealKeyspaceIdMax - 1) / kExtraDatabases);
}
inline constexpr uint32_t kDatabaseIdMax =
    keyspace_of(KeyspaceId(kRealKeyspaceIdMax), kExtraDatabases).value();

inline constexpr Rule kInKeyspace = {.max = kDatabaseIdMax, .resource = ResourceRole::kScope};
inline constexpr Rule kParentKeyspace = {.max = kRealKeyspaceIdMax};
inline constexpr Rule kKeyName = {
    .min = 1,
    .max = limits::kKeyBytesMax,
    .text = "The key, percent-encoded. It may contain any bytes. Slashes need no encoding.",
    .resource = ResourceRole::kName};
inline constexpr Rule kKeyNames = {.min = 1,
                                   .max = limits::kBatchItemsMax,
                                   .example = R"(["a","b"])",
                                   .resource = ResourceRole::kName,
                                   .item_rule = &kKeyName};
inline constexpr Rule kKeyPrefix = {.max = limits::kKeyBytesMax};
// The bound of a range may be one byte longer than the longest key. A range can then begin right
// after any key, at that key followed by "\0".
inline constexpr Rule kRangeBound = {.max = limits::kKeyBytesMax + 1};
inline constexpr Rule kIndexName = {.min = 1, .max = limits::kNameBytesMax, .example = R"("ages")"};
// The rule for a `with_values` field. Clients do not set that field directly, but give its
// opposite, "keys_only" (request_builder.h).
inline constexpr Rule kUnlessKeysOnly = {.text = "Return only the keys, without values."};
inline constexpr Rule kReverse = {.text = "In descending order."};
inline constexpr Rule kPageLimit = {
    .text = "At most this many keys.", .example = "100", .default_value = 100};

// Keys k with begin <= k < end; an empty end means the end of the keyspace.
struct Range {
  std::string_view begin = {};
  std::string_view end = {};
  static void fields(auto& self, auto& io) {
    io("begin", self.begin, kRangeBound);
    io("end", self.end, kRangeBound);
  }
  bool operator==(const Range&) const = default;
};

// Reads one key. Fails with Reason::kWrongType if the value is requested but the key is a
// collection, such as a list.
struct Get {
  using Answer = GetResult;
  static constexpr Verb kVerb = {"get", "Get a key.", rights::kRead};
  KeyspaceId keyspace = {};
  std::string_view key = {};
  bool with_value = true;
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("key", self.key, kKeyName);
    io("with_value", self.with_value, kUnlessKeysOnly);
  }
  bool operator==(const Get&) const = default;
};

// Asks whether a backed keyspace has saved the writes of its volatile group up to an entry. The
// answer has one step if so. It is an error if the writes are lost, or cannot be saved now.
struct CheckSaved {
  using Answer = AdminResult;
  KeyspaceId keyspace = {};
  Index index = {};
  static void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace);
    io("index", self.index);
  }
  bool operator==(const CheckSaved&) const = default;
};

struct GetMany {
  using Answer = GetManyResult;
  using Response = ItemsResponse;
  static constexpr Verb kVerb = {
      .name = "get_many",
      .text = "Get many keys in one request.",
      .rights = rights::kRead,
      .http = "POST /v1/kv:get_many",
      .details = "The items are in the order of the request. A missing key is null."};
  static constexpr Rule kKeys = {.min = 1,
                                 .max = limits::kBatchItemsMax,
                                 .example = R"(["a",{"key_base64":"AP8="}])",
                                 .resource = ResourceRole::kName,
                                 .item_rule = &kKeyName};
  KeyspaceId keyspace = {};
  std::vector<std::string_view> keys = {};
  bool with_values = true;
  static constexpr void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("with_values", self.with_values, kUnlessKeysOnly);
    io("keys", self.keys, kKeys);
  }
  bool operator==(const GetMany&) const = default;
};

struct Scan {
  using Answer = ScanPage;
  using Response = PageResponse;
  static constexpr Verb kVerb = {
      .name = "scan",
      .text = "List keys in order, by prefix or by range (end is exclusive).",
      .rights = rights::kRead,
      .http = "POST /v1/kv:scan",
      .details = "Each response is one page. Send its 'resume' value to get the next page.",
      .hooks = {.need = true}};
  // Limits a page for HTTP clients to 1 MiB, because encoding a larger one as JSON would block the
  // event loop. A page always has at least one item.
  static constexpr Rule kPageBytes = {.default_value = 1 << 20, .internal = true};
  KeyspaceId keyspace = {};
  Range range = {};
  bool backwards = false;
  bool with_values = true;
  uint64_t limit = 0;      // the maximum number of keys; 0 means the largest page
  uint64_t bytes_max = 0;  // the maximum size of the page; 0 means the largest page
  // If nonzero, the scan returns a single key of the range, chosen uniformly at random with this
  // seed. Such a scan has no next page.
  uint64_t random_key_seed = 0;
  void need(auto& needs) const { needs.range(rights::kRead, keyspace, range.begin, range.end); }
  static void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("", self.range);
    io("reverse", self.backwards, kReverse);
    io("with_values", self.with_values, kUnlessKeysOnly);
    io("limit", self.limit, kPageLimit);
    io("bytes_max", self.bytes_max, kPageBytes);
    io("chance", self.random_key_seed, kNotForClients);
  }
  bool operator==(const Scan&) const = default;
};

// Returns the exclusive upper bound of the keys that begin with `prefix`, such as "ac" for "ab". An
// empty result means that there is no upper bound.
[[nodiscard]] std::string prefix_end(std::string_view prefix);

// Reads the key changes that happened after the revision `after`, oldest first.
struct Changes {
  using Answer = ChangeList;
  static constexpr Verb kVerb = {.name = "watch",
                                 .text = "List the changes of keys.",
                                 .rights = rights::kRead,
                                 .hooks = {.need = true}};
  KeyspaceId keyspace = {};
  std::string_view prefix = {};
  Revision after = {};
  uint64_t limit = 0;
  uint64_t bytes_max = 0;  // of keys and values; 0 means the maximum. One change always fits
  void need(auto& needs) const { needs.range(rights::kRead, keyspace, prefix, prefix_end(prefix)); }
  static void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("prefix", self.prefix, kKeyPrefix);
    io("after", self.after);
    io("limit", self.limit);
    io("bytes_max", self.bytes_max);
  }
  bool operator==(const Changes&) const = default;
};

struct Stats {
  using Answer = KeyspaceUsage;
  static constexpr Verb kVerb = {
      .name = "count",
      .text = "Show the number and total size of the keys.",
      .rights = rights::kRead,
      .http = "GET /v1/kv:stats",
      .cli_text = "{keys} keys, {bytes} bytes of keys and values, {expiring} that expire",
      .hooks = {.need = true}};
  KeyspaceId keyspace = {};
  void need(auto& needs) const { needs.range(rights::kRead, keyspace, "", ""); }
  static void fields(auto& self, auto& io) { io("keyspace", self.keyspace, kInKeyspace); }
  bool operator==(const Stats&) const = default;
};

// Reads a group's key changes (without values) and Pub/Sub messages after the revision `after`. The
// result is in revision order and covers all keyspaces. A node that has no replica of the group
// uses this query for Pub/Sub, blocking commands and CLIENT TRACKING.
struct ReadChangeFeed {
  using Answer = ChangeFeedPage;
  Revision after = {};
  uint64_t limit = 0;      // changes; 0 means the maximum
  uint64_t bytes_max = 0;  // the maximum size of the page; 0 means the maximum
  // If true, the query returns only Pub/Sub messages, and no key changes.
  bool only_messages = false;
  static void fields(auto& self, auto& io) {
    io("after", self.after);
    io("limit", self.limit);
    io("bytes_max", self.bytes_max);
    io("only_messages", self.only_messages);
  }
  bool operator==(const ReadChangeFeed&) const = default;
};

// Looks keys up in an index. The position of a key in an index is its indexed value, encoded as in
// kv/verbs/index_key.h, followed by the key. The query returns the keys with begin <= position <
// end, in that order. bounds_of() computes the bounds from the values that a client gives.
struct Find {
  using Answer = FindResult;
  using Response = PageResponse;
  static constexpr Verb kVerb = {
      .name = "find",
      .text = "Find keys by a field of their JSON values; needs an index.",
      .rights = rights::kRead,
      .http = "POST /v1/kv:find",
      .details =
          "The keys are sorted by value, then by key. Give one value, a range of values, or "
          "nothing for the whole index. A range only matches values of the same type as its "
          "bounds: numbers, strings or booleans.",
      .hooks = {.need = true}};
  static constexpr Rule kIndexPosition = {.max = limits::kKvIndexedBytesMax + limits::kKeyBytesMax +
                                                 1};
  // Clients do not give `begin` and `end` directly; they are computed from an IndexValueRange.
  static constexpr Rule kBound = {.max = kIndexPosition.max, .internal = true};
  KeyspaceId keyspace = {};
  std::string_view index = {};
  std::string_view begin = {};
  std::string_view end = {};    // empty: the end of the index
  std::string_view after = {};  // end of the previous page; empty for the first page
  bool backwards = false;
  bool with_values = true;
  uint64_t limit = 0;  // the maximum number of keys; 0 means the largest page
  uint64_t bytes_max = 0;
  void need(auto& needs) const { needs.range(rights::kRead, keyspace, "", ""); }
  static void fields(auto& self, auto& io) {
    io("keyspace", self.keyspace, kInKeyspace);
    io("index", self.index, kIndexName);
    io("begin", self.begin, kBound);
    io("end", self.end, kBound);
    io("resume", self.after, kIndexPosition);
    io("reverse", self.backwards, kReverse);
    io("with_values", self.with_values, kUnlessKeysOnly);
    io("limit", self.limit, kPageLimit);
    io("bytes_max", self.bytes_max, kNotForClients);
  }
  bool operator==(const Find&) const = default;
};

// The values to look up in an index, as JSON scalars: either an exact value or a range. A range
// with only one bound covers just the values of that bound's type, so "from 18" finds no strings.
struct IndexValueRange {
  static constexpr Rule kFrom = {.text = "Lower bound of the values (inclusive).", .example = "18"};
  static constexpr Rule kAbove = {.text = "Lower bound of the values (exclusive)."};
  static constexpr Rule kTo = {.text = "Upper bound of the values (inclusive)."};
  static constexpr Rule kBelow = {.text = "Upper bound of the values (exclusive).",
                                  .example = "65"};
  std::optional<std::string_view> equals = {};
  std::optional<std::string_view> from = {};
  std::optional<std::string_view> above = {};
  std::optional<std::string_view> to = {};
  std::optional<std::string_view> below = {};
  static void fields(auto& self, auto& io) {
    io("equals", self.equals);
    io("from", self.from, kFrom);
    io("above", self.above, kAbove);
    io("to", self.to, kTo);
    io("below", self.below, kBelow);
  }
};
struct IndexScanRange {
  std::string begin = {};
  std::string end = {};
};
[[nodiscard]] Result<IndexScanRange> bounds_of(const IndexValueRange& range);

// Returns the part of `range` that remains to be scanned after a page that ended with the key
// `last`. The result points into `storage`.
[[nodiscard]] Range remaining_range(const Range& range, std::string_view last, bool backwards,
                                    std::string& storage);

struct Indexes {
  using Answer = IndexList;
  using Response = IndexesResponse;
  static constexpr Verb kVerb = {
      .name = "indexes",
      .text = "List the indexes of a keyspace, and whether they are ready.",
      .rights = rights::kRead,
      .http = "GET /v1/kv:indexes",
      .details =
          "Building a unique index fails if two keys have the same value. The response then names "
          "one of those keys, and you should drop the index.",
      .hooks = {.need = true}};
  KeyspaceId keyspace = {};
  void need(auto& needs) const { needs.range(rights::kRead, keyspace, "", ""); }
  static void fields(auto& self, auto& io) { io("keyspace", self.keyspace, kInKeyspace); }
  bool operator==(const Indexes&) const = default;
};

}  // namespace quorate::kv
