// SPDX-License-Identifier: Apache-2.0
// The responses of the cache service. Their string views are valid only while the `done` callback
// runs.
#pragma once

#include <array>
#include <cstdint>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "base/time.h"
#include "coherence/stats.h"
#include "verb/rules.h"

namespace quorate::service::cache {

// The backing store of a region (a named cache). The nodes cache that store's values in memory.
enum class BackingKind : uint8_t {
  kKeyspace = 0,  // a durable keyspace: that of the region, or its backing keyspace
  kNone = 1,
  kRedis = 2,  // a Redis server
};
inline constexpr size_t kBackingKinds = 3;

}  // namespace quorate::service::cache

namespace quorate::verb {
template <>
inline constexpr std::array<std::string_view, 2> kNamesOf<coherence::EvictionPolicy> = {"s3-fifo",
                                                                                        "lru"};
template <>
inline constexpr std::array<std::string_view, service::cache::kBackingKinds>
    kNamesOf<service::cache::BackingKind> = {"keyspace", "none", "redis"};
}  // namespace quorate::verb

namespace quorate::service::cache {

// Identifies one attempt to load a value. Each attempt for a key has a different number.
using LoadAttemptId = StrongInteger<struct LoadTag, uint64_t>;

inline constexpr const char* kStaleLoadError =
    "the key has changed since load, or the lease has expired: load again";

inline constexpr Rule kExpires = {.remaining_field = "ttl"};
inline constexpr Rule kOmitIfDefault = {.omit_default = true};

struct Entry {
  std::string_view key = {};  // set only in a list of entries
  std::string_view value = {};
  uint64_t version = 0;  // never repeats for a key; 0 if there is no value
  Stamp expires_at = Stamp::never();
  static void fields(auto& self, auto& io) {
    io("key", self.key, kOmitIfDefault);
    io("value", self.value);
    io("version", self.version);
    io("expires_at", self.expires_at, kExpires);
  }
  bool operator==(const Entry&) const = default;
};

// The entries are in the order of the request; those without a value have version 0.
struct EntryList {
  std::vector<Entry> entries = {};
  static void fields(auto& self, auto& io) { io("entries", self.entries); }

  struct ClientForm {
    std::vector<Entry> entries = {};
    std::vector<std::string_view> missing = {};
    static void fields(auto& self, auto& io) {
      io("entries", self.entries);
      io("missing", self.missing);
    }
  };
  [[nodiscard]] ClientForm client_form() const {
    ClientForm form;
    for (const Entry& entry : entries) {
      if (entry.version != 0) {
        form.entries.push_back(entry);
      } else {
        form.missing.push_back(entry.key);
      }
    }
    return form;
  }
  bool operator==(const EntryList&) const = default;
};

struct PutResult {
  uint64_t version = 0;
  static void fields(auto& self, auto& io) { io("version", self.version); }
  bool operator==(const PutResult&) const = default;
};

// The response to Load. If `found` is set, `value` is the cached value. If `load_token` is set, the
// caller must fetch the value itself. If neither is set, another client is fetching the value.
struct LoadResult {
  bool found = false;
  std::string_view value = {};
  uint64_t version = 0;
  // The number that the caller must pass to CompleteLoad with the value.
  LoadAttemptId load_token = {};
  static void fields(auto& self, auto& io) {
    io("found", self.found);
    io("value", self.value);
    io("version", self.version);
    io("load", self.load_token, kOmitIfDefault);
  }
  bool operator==(const LoadResult&) const = default;
};

struct CasResult {
  bool swapped = false;
  uint64_t version = 0;  // the version of the new value; 0 if nothing was written
  static void fields(auto& self, auto& io) {
    io("swapped", self.swapped);
    io("version", self.version);
  }
  bool operator==(const CasResult&) const = default;
};

// The results are in the order of the request.
struct CasManyResult {
  std::vector<CasResult> results = {};
  static void fields(auto& self, auto& io) { io("results", self.results); }
  bool operator==(const CasManyResult&) const = default;
};

struct CountResult {
  uint64_t count = 0;
  static void fields(auto& self, auto& io) { io("count", self.count); }
  bool operator==(const CountResult&) const = default;
};

struct ConfigureResult {
  bool created = false;
  static void fields(auto& self, auto& io) { io("created", self.created); }
  bool operator==(const ConfigureResult&) const = default;
};

struct RemoveResult {
  bool removed = true;
  static void fields(auto& self, auto& io) { io("removed", self.removed); }
  bool operator==(const RemoveResult&) const = default;
};

// The cache statistics of a region, for one node or summed over all nodes.
struct RegionUsageStats {
  uint64_t node = 0;  // 0 for the sum over all nodes
  uint64_t entries = 0;
  uint64_t bytes = 0;
  uint64_t hits = 0;
  uint64_t misses = 0;
  uint64_t evictions = 0;
  uint64_t invalidations = 0;
  uint64_t messages = 0;   // cache coherence messages exchanged with the group leaders
  uint64_t modified = 0;   // values that are not yet saved to the backing store
  uint64_t exclusive = 0;  // values that no other node has cached
  uint64_t shared = 0;     // values that other nodes may have cached too
  uint64_t invalid = 0;    // cached values that cannot be served, e.g. for lack of a lease
  static void fields(auto& self, auto& io) {
    io("node", self.node, kOmitIfDefault);
    io("entries", self.entries);
    io("bytes", self.bytes);
    io("hits", self.hits);
    io("misses", self.misses);
    io("evictions", self.evictions);
    io("invalidations", self.invalidations);
    io("messages", self.messages);
    io("modified", self.modified);
    io("exclusive", self.exclusive);
    io("shared", self.shared);
    io("invalid", self.invalid);
  }
  bool operator==(const RegionUsageStats&) const = default;
};

// The settings of a region, in the form that `configure` takes.
struct RegionSettings {
  std::string_view region = {};
  uint64_t entries_max = 0;
  uint64_t bytes_max = 0;
  coherence::EvictionPolicy eviction = coherence::EvictionPolicy::kS3Fifo;
  Duration ttl = {};
  BackingKind backing = BackingKind::kKeyspace;
  std::string_view redis_address = {};  // the URL of the Redis server, including its password
  Duration write_back_delay = {};
  std::string_view backing_keyspace = {};
  static void fields(auto& self, auto& io) {
    io("region", self.region);
    io("entries_max", self.entries_max);
    io("bytes_max", self.bytes_max);
    io("eviction", self.eviction);
    io("ttl", self.ttl);
    io("backing", self.backing);
    io("redis", self.redis_address, kOmitIfDefault);
    io("write_back", self.write_back_delay);
    io("backing_keyspace", self.backing_keyspace, kOmitIfDefault);
  }
  bool operator==(const RegionSettings&) const = default;
};

struct SettingsPage {
  std::vector<RegionSettings> regions = {};
  bool more = false;
  static void fields(auto& self, auto& io) {
    io("regions", self.regions);
    io("more", self.more);
  }
  bool operator==(const SettingsPage&) const = default;
};

struct RegionInfo {
  uint64_t entries_max = 0;  // per node
  uint64_t bytes_max = 0;
  coherence::EvictionPolicy eviction = coherence::EvictionPolicy::kS3Fifo;
  Duration ttl = {};
  BackingKind backing = BackingKind::kKeyspace;
  std::string_view redis_address = {};  // host, port and number of the database
  Duration write_back_delay = {};
  std::string_view backing_keyspace = {};
  bool configured = false;  // false for a keyspace with default settings
  std::vector<RegionUsageStats> nodes = {};
  static void fields(auto& self, auto& io) {
    io("entries_max", self.entries_max);
    io("bytes_max", self.bytes_max);
    io("eviction", self.eviction);
    io("ttl", self.ttl);
    io("backing", self.backing);
    io("redis", self.redis_address, kOmitIfDefault);
    io("write_back", self.write_back_delay);
    io("backing_keyspace", self.backing_keyspace, kOmitIfDefault);
    io("configured", self.configured);
    io("nodes", self.nodes);
  }
  bool operator==(const RegionInfo&) const = default;
};

}  // namespace quorate::service::cache
