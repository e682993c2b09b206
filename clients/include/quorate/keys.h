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

struct Written {
  uint64_t version = 0;
  uint64_t revision = 0;
};

struct Entry {
  std::string value;
  uint64_t version = 0;
  uint64_t revision = 0;  // of its last change
  Stamp expires = Stamp::never();
  Duration staleness;  // zero if the read was linearizable; beyond all bounds: unknown
  // The result of Redis's TYPE. A list, set, zset, hash or stream has a count of elements instead
  // of a value. get() refuses such a key; the calls on many keys show it.
  std::string type = "string";
  uint64_t count = 0;
  [[nodiscard]] bool is_collection() const { return type != "string"; }
};

// The replicas that may answer a read, and how old the answer may be.
enum class ReadLevel : uint8_t {
  kLinearizable,  // the leader: never older than any earlier answer
  kFollower,      // as new as that, by a replica that asks the leader how far it has to be
  kBounded,       // a replica that is provably no staler than the bound, else the leader
  kEventual,      // a replica, as it is
};

struct GetOptions {
  ReadLevel level = ReadLevel::kLinearizable;
  Duration bound = {};    // of kBounded
  Duration timeout = {};  // zero: 10 s, or that of the Client
};

// A bucket that holds up to `burst` tokens and gains `tokens` per `period`.
struct RateLimit {
  uint64_t burst = 1;
  uint64_t tokens = 1;
  Duration period = Duration::seconds(1);
  uint64_t cost = 1;
};

struct Rated {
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
  std::string resume;  // for `after` of the next page; empty: that was all
};

// Select keys by a prefix, or from one key up to another, which is excluded.
struct ScanOptions {
  std::string_view prefix = {};
  std::string_view from = {};
  std::string_view below = {};
  std::string_view after = {};
  uint64_t limit = 100;
  bool backwards = false;
  bool keys_only = false;
};

// Values are JSON: 40, "\"ann\"", true. Set `equals`, or one bound, or both; with none, all entries
// match.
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

// A field that is not set has its default, or keeps its value in a change.
struct KeyspaceOptions {
  uint32_t partitions = 1;                      // for good
  std::optional<uint64_t> keys_max = {};        // 0: no quota
  std::optional<uint64_t> bytes_max = {};       // of keys and values; 0: no quota
  std::optional<uint64_t> compress_above = {};  // values of so many bytes; 0: never
};

struct KeyspaceInfo {
  std::string name;
  uint32_t partitions = 0;  // 0: as many as there are groups
  uint64_t keys_max = 0;
  uint64_t bytes_max = 0;
  uint64_t compress_above = 0;
};

// ---- changes -----------------------------------------------------------------------------------

struct Change {
  enum class Kind : uint8_t { kPut, kDelete, kExpire };
  Kind kind = Kind::kPut;
  std::string key;
  std::string value;                    // of a put of a string
  std::optional<std::string> previous;  // the string that was there before
  uint64_t version = 0;
  uint64_t revision = 0;
  std::string cursor;           // a watch that begins after it gives all that follows
  std::string type = "string";  // of a put, as in Entry
  uint64_t count = 0;
};

}  // namespace quorate
