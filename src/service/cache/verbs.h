// SPDX-License-Identifier: Apache-2.0
// The verbs (commands and queries) of the cache service. HTTP routes, Redis commands and CLI flags
// are derived from their declarations, as verb/rules.h describes.
//
// A region is a keyspace that every node reads through its own cache. Its values are keys of that
// keyspace, so the rights to those keys apply, and writes through any other API invalidate them.
// These requests never appear in the Raft log: caches.h translates each into key-value commands and
// queries.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>
#include <variant>
#include <vector>

#include "base/caller.h"
#include "base/limits.h"
#include "service/cache/answers.h"
#include "verb/rules.h"

namespace quorate::service::cache {

// The fields of the requests that read and write values.

inline constexpr Rule kRegion = {.min = 1,
                                 .max = limits::kNameBytesMax,
                                 .text = "Name of the region, which is a keyspace.",
                                 .example = R"("default")"};
inline constexpr Rule kKey = {
    .min = 1, .max = limits::kKeyBytesMax, .text = "The key: any bytes.", .example = R"("user-7")"};
inline constexpr Rule kKeys = {
    .min = 1, .max = limits::kBatchItemsMax, .text = "The keys.", .item_rule = &kKey};
inline constexpr Rule kValue = {
    .max = limits::kValueBytesMax, .text = "The value: any bytes.", .example = R"("ada")"};
inline constexpr Rule kTtl = {
    .text = "How long the value is valid. Default: the TTL of the region.", .example = R"("10m")"};

// Access to a cached value requires the same rights as access to its key in the region's keyspace.
// That keyspace is known only after the region has been looked up, so a request's need() is called
// twice. In the call before the lookup, `needs` has no key() or prefix() method, and these helpers
// do nothing. In the call after it, `needs` is a KeyPermissions, which checks the rights.
inline void need_key(auto& needs, int required_rights, std::string_view key) {
  if constexpr (requires { needs.key(required_rights, key); }) {
    needs.key(required_rights, key);
  }
}
inline void need_prefix(auto& needs, int required_rights, std::string_view prefix) {
  if constexpr (requires { needs.prefix(required_rights, prefix); }) {
    needs.prefix(required_rights, prefix);
  }
}

// ---- values -------------------------------------------------------------------------------------

struct Put {
  using Answer = PutResult;
  static constexpr Verb kVerb = {
      .name = "put",
      .text = "Store a value. Once the request has succeeded, no node serves the old value.",
      .http = "-",
      .reply_field = "ok",
      .cli_text = "stored",
      .hooks = {.need = true}};
  std::string_view region = {};
  std::string_view key = {};
  std::string_view value = {};
  Duration ttl = {};
  static void fields(auto& self, auto& io) {
    io("region", self.region, kRegion);
    io("key", self.key, kKey);
    io("value", self.value, kValue);
    io("ttl", self.ttl, kTtl);
  }
  void need(auto& needs) const { need_key(needs, rights::kWrite, key); }
  bool operator==(const Put&) const = default;
};

struct Delete {
  using Answer = CountResult;
  static constexpr Verb kVerb = {.name = "delete",
                                 .text = "Delete values. Keys without a value are ignored.",
                                 .http = "POST /v1/caches/{region}/delete_many",
                                 .reply_field = "count",
                                 .cli_text = "deleted {count}",
                                 .hooks = {.need = true}};
  std::string_view region = {};
  std::vector<std::string_view> keys = {};
  static void fields(auto& self, auto& io) {
    io("region", self.region, kRegion);
    io("keys", self.keys, kKeys);
  }
  void need(auto& needs) const {
    for (const std::string_view key : keys) {
      need_key(needs, rights::kWrite, key);
    }
  }
  bool operator==(const Delete&) const = default;
};

struct Cas {
  using Answer = CasResult;
  static constexpr Verb kVerb = {
      .name = "cas",
      .text = "Compare and swap: store the value if the key still has this version.",
      .http = "POST /v1/caches/{region}/cas",
      .reply_field = "swapped",
      .cli_text = "{swapped?stored:not stored, the key has another version}",
      .hooks = {.need = true}};
  static constexpr Rule kVersion = {
      .text =
          "The expected version. 0 means that the key must have no value and no load in progress.",
      .example = "1"};
  std::string_view region = {};
  std::string_view key = {};
  std::string_view value = {};
  uint64_t version = 0;
  Duration ttl = {};
  static void fields(auto& self, auto& io) {
    io("region", self.region, kRegion);
    io("key", self.key, kKey);
    io("value", self.value, kValue);
    io("version", self.version, kVersion);
    io("ttl", self.ttl, kTtl);
  }
  void need(auto& needs) const { need_key(needs, rights::kWrite, key); }
  bool operator==(const Cas&) const = default;
};

// Several independent compare-and-swap operations. Each key has its own condition and its own
// result.
struct CasMany {
  using Answer = CasManyResult;
  static constexpr Verb kVerb = {.name = "cas_many",
                                 .text = "Compare and swap many keys, each independently.",
                                 .http = "POST /v1/caches/{region}/cas_many",
                                 .command_name = "casmany",
                                 .reply_field = "results",
                                 .hooks = {.need = true}};
  struct Item {
    std::string_view key = {};
    std::string_view value = {};
    uint64_t version = 0;
    Duration ttl = {};
    static void fields(auto& self, auto& io) {
      io("key", self.key, kKey);
      io("value", self.value, kValue);
      io("version", self.version, Cas::kVersion);
      io("ttl", self.ttl, kTtl);
    }
    bool operator==(const Item&) const = default;
  };
  static constexpr Rule kItems = {
      .min = 1, .max = limits::kBatchItemsMax, .text = "Keys with their values and versions."};
  std::string_view region = {};
  std::vector<Item> items = {};
  static void fields(auto& self, auto& io) {
    io("region", self.region, kRegion);
    io("items", self.items, kItems);
  }
  void need(auto& needs) const {
    for (const Item& item : items) {
      need_key(needs, rights::kWrite, item.key);
    }
  }
  bool operator==(const CasMany&) const = default;
};

struct PutMany {
  using Answer = CountResult;
  static constexpr Verb kVerb = {.name = "put_many",
                                 .text = "Store many values.",
                                 .http = "POST /v1/caches/{region}/put_many",
                                 .command_name = "putmany",
                                 .reply_field = "count",
                                 .cli_text = "stored {count}",
                                 .hooks = {.need = true}};
  struct Item {
    std::string_view key = {};
    std::string_view value = {};
    Duration ttl = {};
    static void fields(auto& self, auto& io) {
      io("key", self.key, kKey);
      io("value", self.value, kValue);
      io("ttl", self.ttl, kTtl);
    }
    bool operator==(const Item&) const = default;
  };
  static constexpr Rule kItems = {
      .min = 1, .max = limits::kBatchItemsMax, .text = "Keys with their values."};
  std::string_view region = {};
  std::vector<Item> items = {};
  static void fields(auto& self, auto& io) {
    io("region", self.region, kRegion);
    io("items", self.items, kItems);
  }
  void need(auto& needs) const {
    for (const Item& item : items) {
      need_key(needs, rights::kWrite, item.key);
    }
  }
  bool operator==(const PutMany&) const = default;
};

// Returns the cached value. On a miss, gives the caller the exclusive right to fetch the value from
// its source and to CompleteLoad it, which prevents a cache stampede.
struct Load {
  using Answer = LoadResult;
  static constexpr Verb kVerb = {
      .name = "load",
      .text =
          "Return the value. On a miss, return a load token: the exclusive right to store "
          "a value. Other callers wait until the value is stored or the token's lease has expired.",
      .http = "POST /v1/caches/{region}/load",
      .hooks = {.need = true, .is_empty = true}};
  static constexpr Rule kLease = {.min = 1,
                                  .max = limits::kSessionTtlMillisMax,
                                  .text = "Time limit for storing the loaded value (default: 10s).",
                                  .example = R"("10s")"};
  std::string_view region = {};
  std::string_view key = {};
  Duration lease = Duration::seconds(10);
  static void fields(auto& self, auto& io) {
    io("region", self.region, kRegion);
    io("key", self.key, kKey);
    io("lease", self.lease, kLease);
  }
  // Returns true if another client is loading the value, so that the caller has to wait.
  [[nodiscard]] static bool is_empty(const LoadResult& answer) {
    return !answer.found && answer.load_token.none();
  }
  void need(auto& needs) const { need_key(needs, rights::kRead | rights::kWrite, key); }
  bool operator==(const Load&) const = default;
};

struct CompleteLoad {
  using Answer = PutResult;
  static constexpr Verb kVerb = {
      .name = "store",
      .text =
          "Store a loaded value. Fails with precondition_failed if the key was written or deleted "
          "since load, or if the lease has expired.",
      .http = "POST /v1/caches/{region}/store",
      .reply_field = "ok",
      .cli_text = "stored",
      .hooks = {.need = true}};
  static constexpr Rule kLoadToken = {
      .min = 1, .text = "The token from the 'load' response.", .example = "17"};
  std::string_view region = {};
  std::string_view key = {};
  std::string_view value = {};
  LoadAttemptId load_token = {};
  Duration ttl = {};
  static void fields(auto& self, auto& io) {
    io("region", self.region, kRegion);
    io("key", self.key, kKey);
    io("value", self.value, kValue);
    io("load", self.load_token, kLoadToken);
    io("ttl", self.ttl, kTtl);
  }
  void need(auto& needs) const { need_key(needs, rights::kWrite, key); }
  bool operator==(const CompleteLoad&) const = default;
};

struct Invalidate {
  using Answer = CountResult;
  static constexpr Verb kVerb = {.name = "invalidate",
                                 .text = "Delete all values whose keys begin with a prefix.",
                                 .rights = rights::kWrite | rights::kDangerous,
                                 .http = "POST /v1/caches/{region}/invalidate",
                                 .reply_field = "count",
                                 .cli_text = "deleted {count}",
                                 .hooks = {.need = true}};
  static constexpr Rule kPrefix = {.min = 1,
                                   .max = limits::kKeyBytesMax,
                                   .text = "The prefix of the keys.",
                                   .example = R"("user-")"};
  std::string_view region = {};
  std::string_view prefix = {};
  static void fields(auto& self, auto& io) {
    io("region", self.region, kRegion);
    io("prefix", self.prefix, kPrefix);
  }
  void need(auto& needs) const { need_prefix(needs, kVerb.rights, prefix); }
  bool operator==(const Invalidate&) const = default;
};

struct Get {
  using Answer = Entry;
  static constexpr Verb kVerb = {
      .name = "get",
      .text = "Return the current value, from the node's memory if it is cached there.",
      .http = "-",
      .reply_field = "value",
      .hooks = {.need = true}};
  std::string_view region = {};
  std::string_view key = {};
  static void fields(auto& self, auto& io) {
    io("region", self.region, kRegion);
    io("key", self.key, kKey);
  }
  void need(auto& needs) const { need_key(needs, rights::kRead, key); }
  bool operator==(const Get&) const = default;
};

struct GetMany {
  using Answer = EntryList;
  static constexpr Verb kVerb = {
      .name = "get_many",
      .text = "Return the current values of many keys. Each key is read separately.",
      .http = "POST /v1/caches/{region}/get_many",
      .command_name = "getmany",
      .hooks = {.need = true}};
  std::string_view region = {};
  std::vector<std::string_view> keys = {};
  static void fields(auto& self, auto& io) {
    io("region", self.region, kRegion);
    io("keys", self.keys, kKeys);
  }
  void need(auto& needs) const {
    for (const std::string_view key : keys) {
      need_key(needs, rights::kRead, key);
    }
  }
  bool operator==(const GetMany&) const = default;
};

// The requests about whole regions: their settings and statistics.

inline constexpr Rule kRegionResource = {.min = 1,
                                         .max = limits::kNameBytesMax,
                                         .text = kRegion.text,
                                         .example = R"("sessions")",
                                         .resource = ResourceRole::kName};

// Requires the admin right for all regions. It checks the empty name, which only a right without a
// name prefix matches. Region settings need this protection because they decide where a whole
// keyspace's values come from, and can make nodes connect to other servers.
inline void need_all_regions(auto& needs) { needs.name(rights::kAdmin, ""); }

struct Configure {
  using Answer = ConfigureResult;
  static constexpr Verb kVerb = {
      .name = "configure",
      .text = "Create a region, or change its settings. Omitted settings are unchanged.",
      .rights = rights::kAdmin,
      .http = "PUT /v1/caches/{region}",
      .reply_field = "ok",
      .cli_text = "{created?created:changed}",
      .hooks = {.need = true}};
  static constexpr Rule kEntries = {
      .min = 1,
      .text = "Maximum number of values that each node caches (default: 100000).",
      .example = "1000",
      .resp_name = "entries"};
  static constexpr Rule kBytes = {
      .min = 1,
      .text = "Maximum number of bytes that each node caches (default: 64 MiB).",
      .example = "67108864",
      .resp_name = "bytes"};
  static constexpr Rule kEviction = {.text = "Eviction policy: s3-fifo or lru.",
                                     .example = R"("s3-fifo")"};
  static constexpr Rule kTtlOfRegion = {
      .text = "TTL for values that are stored without their own TTL (default: 0, no expiry).",
      .example = R"("10m")"};
  static constexpr Rule kBacking = {
      .text =
          "Where the values are stored: keyspace (replicated), none (only in memory), or redis. "
          "The last two create a volatile keyspace. Cannot change.",
      .example = R"("redis")"};
  static constexpr Rule kRedis = {
      .max = 1'000,
      .text = "The Redis server: redis://[user:password@]host[:port][/database].",
      .example = R"("redis://10.0.0.7:6379/0")"};
  static constexpr Rule kWriteBack = {
      .max = 3'600'000,
      .text =
          "Acknowledge writes at once, and save them to the backing store after this delay. A "
          "crash loses unsaved writes. The default, 0, saves each write before acknowledging it.",
      .example = R"("1s")",
      .resp_name = "writeback"};
  static constexpr Rule kBackingKeyspace = {
      .min = 1,
      .max = limits::kNameBytesMax,
      .text = "The durable keyspace behind a new region (default with write_back: REGION.saved).",
      .example = R"("users")",
      .resp_name = "keyspace"};
  std::string_view region = {};
  std::optional<uint64_t> entries_max = {};
  std::optional<uint64_t> bytes_max = {};
  std::optional<coherence::EvictionPolicy> eviction = {};
  std::optional<Duration> ttl = {};
  std::optional<BackingKind> backing = {};
  std::optional<std::string_view> redis_url = {};
  std::optional<Duration> write_back_delay = {};
  std::optional<std::string_view> backing_keyspace = {};
  static void fields(auto& self, auto& io) {
    io("region", self.region, kRegionResource);
    io("entries_max", self.entries_max, kEntries);
    io("bytes_max", self.bytes_max, kBytes);
    io("eviction", self.eviction, kEviction);
    io("ttl", self.ttl, kTtlOfRegion);
    io("backing", self.backing, kBacking);
    io("redis", self.redis_url, kRedis);
    io("write_back", self.write_back_delay, kWriteBack);
    io("backing_keyspace", self.backing_keyspace, kBackingKeyspace);
  }
  void need(auto& needs) const { need_all_regions(needs); }
  bool operator==(const Configure&) const = default;
};

struct Drop {
  using Answer = RemoveResult;
  static constexpr Verb kVerb = {
      .name = "drop",
      .text =
          "Remove the settings of a region. Its keyspace is kept, unless it has a backing store.",
      .rights = rights::kAdmin,
      .http = "DELETE /v1/caches/{region}",
      .reply_field = "ok",
      .cli_text = "removed",
      .hooks = {.need = true}};
  static constexpr Rule kForce = {
      .text = "Discard the values that have not been saved to the backing store yet."};
  std::string_view region = {};
  bool force = false;
  static void fields(auto& self, auto& io) {
    io("region", self.region, kRegionResource);
    io("force", self.force, kForce);
  }
  void need(auto& needs) const { need_all_regions(needs); }
  bool operator==(const Drop&) const = default;
};

struct Info {
  using Answer = RegionInfo;
  static constexpr Verb kVerb = {
      .name = "info",
      .text = "Return the settings of a region, and its statistics on each node.",
      .rights = rights::kRead,
      .http = "GET /v1/caches/{region}"};
  std::string_view region = {};
  static constexpr void fields(auto& self, auto& io) { io("region", self.region, kRegionResource); }
  bool operator==(const Info&) const = default;
};

// Lists the settings of all regions, for backups. The response includes the passwords of Redis
// servers.
struct ListSettings {
  using Answer = SettingsPage;
  static constexpr Verb kVerb = {
      .name = "settings",
      .text = "List the settings of all configured regions, including Redis passwords.",
      .rights = rights::kAdmin,
      .http = "GET /v1/caches",
      .hooks = {.need = true}};
  static constexpr Rule kAfter = {.max = limits::kNameBytesMax,
                                  .text = "The last region of the previous page."};
  std::string_view after = {};
  static void fields(auto& self, auto& io) { io("after", self.after, kAfter); }
  void need(auto& needs) const { need_all_regions(needs); }
  bool operator==(const ListSettings&) const = default;
};

using Command = std::variant<Put, Delete, Cas, PutMany, Load, CompleteLoad, Invalidate, Configure,
                             Drop, CasMany>;
using Query = std::variant<Get, GetMany, Info, ListSettings>;

}  // namespace quorate::service::cache
