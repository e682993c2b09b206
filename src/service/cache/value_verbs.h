// SPDX-License-Identifier: Apache-2.0
// The verbs that read and write values.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "base/caller.h"
#include "base/limits.h"
#include "service/cache/answers.h"
#include "verb/rules.h"

namespace quorate::service::cache {

inline constexpr Rule kRegion = {.min = 1,
                                 .max = limits::kNameBytesMax,
                                 .text = "Name of the region, which is a keyspace.",
                                 .example = R"("default")"};
inline constexpr Rule kKey = {
    .min = 1, .max = limits::kKeyBytesMax, .text = "The key: any bytes.", .example = R"("user-7")"};
inline constexpr Rule kKeys = {
    .min = 1, .max = limits::kBatchItemsMax, .text = "The keys.", .each = &kKey};
inline constexpr Rule kValue = {
    .max = limits::kValueBytesMax, .text = "The value: any bytes.", .example = R"("ada")"};
inline constexpr Rule kTtl = {
    .text = "How long the value is valid. Default: the TTL of the region.", .example = R"("10m")"};

// The rights over a value are those over its key in the keyspace of the region, and so can only be
// checked once the region is found. `needs` has key() and prefix() then, and not before.
inline void need_key(auto& needs, int wanted, std::string_view key) {
  if constexpr (requires { needs.key(wanted, key); }) {
    needs.key(wanted, key);
  }
}
inline void need_prefix(auto& needs, int wanted, std::string_view prefix) {
  if constexpr (requires { needs.prefix(wanted, prefix); }) {
    needs.prefix(wanted, prefix);
  }
}

// ---- values -------------------------------------------------------------------------------------

struct Put {
  using Answer = Written;
  static constexpr Verb kVerb = {
      .name = "put",
      .text = "Store a value. When this returns, no node returns the old value any more.",
      .http = "POST /v1/caches/{region}/put",
      .reply = "ok",
      .said = "stored"};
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
  using Answer = Counted;
  static constexpr Verb kVerb = {.name = "delete",
                                 .text = "Delete values. Keys without a value are no error.",
                                 .http = "POST /v1/caches/{region}/delete",
                                 .reply = "count",
                                 .said = "deleted {count}"};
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
  using Answer = Swapped;
  static constexpr Verb kVerb = {
      .name = "cas",
      .text = "Compare and swap: store the value if the key still has this version.",
      .http = "POST /v1/caches/{region}/cas",
      .reply = "swapped",
      .said = "{swapped?stored:not stored, the key has another version}"};
  static constexpr Rule kVersion = {
      .text = "The version that was read; 0 if the key must have no value, nor be loaded now.",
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

// Each key has its own condition, and its own result.
struct CasMany {
  using Answer = SwappedMany;
  static constexpr Verb kVerb = {.name = "cas_many",
                                 .text = "Compare and swap each of many keys by itself.",
                                 .http = "POST /v1/caches/{region}/cas_many",
                                 .word = "casmany",
                                 .reply = "results"};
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
  using Answer = Counted;
  static constexpr Verb kVerb = {.name = "put_many",
                                 .text = "Store many values.",
                                 .http = "POST /v1/caches/{region}/put_many",
                                 .word = "putmany",
                                 .reply = "count",
                                 .said = "stored {count}"};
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

// get_or_load: returns the value, or makes the caller the only one in the cluster who loads it.
struct Load {
  using Answer = Loaded;
  static constexpr Verb kVerb = {
      .name = "load",
      .text =
          "Return the value. If there is none, return a number with which only the caller may "
          "store one; others wait until it has done so, or its lease is over.",
      .http = "POST /v1/caches/{region}/load"};
  static constexpr Rule kLease = {.min = 1,
                                  .max = limits::kSessionTtlMillisMax,
                                  .text = "How long the caller has to store a value (10s).",
                                  .example = R"("10s")"};
  std::string_view region = {};
  std::string_view key = {};
  Duration lease = Duration::seconds(10);
  static void fields(auto& self, auto& io) {
    io("region", self.region, kRegion);
    io("key", self.key, kKey);
    io("lease", self.lease, kLease);
  }
  // True if another client loads the value.
  [[nodiscard]] static bool is_empty(const Loaded& answer) {
    return !answer.found && answer.load.none();
  }
  void need(auto& needs) const { need_key(needs, rights::kRead | rights::kWrite, key); }
  bool operator==(const Load&) const = default;
};

struct Store {
  using Answer = Written;
  static constexpr Verb kVerb = {
      .name = "store",
      .text =
          "Store a loaded value, unless somebody has written or deleted the key since load, or the "
          "lease is over: precondition_failed.",
      .http = "POST /v1/caches/{region}/store",
      .reply = "ok",
      .said = "stored"};
  static constexpr Rule kLoad = {
      .min = 1, .text = "The number that load returned.", .example = "17"};
  std::string_view region = {};
  std::string_view key = {};
  std::string_view value = {};
  LoadNumber load = {};
  Duration ttl = {};
  static void fields(auto& self, auto& io) {
    io("region", self.region, kRegion);
    io("key", self.key, kKey);
    io("value", self.value, kValue);
    io("load", self.load, kLoad);
    io("ttl", self.ttl, kTtl);
  }
  void need(auto& needs) const { need_key(needs, rights::kWrite, key); }
  bool operator==(const Store&) const = default;
};

struct Invalidate {
  using Answer = Counted;
  static constexpr Verb kVerb = {.name = "invalidate",
                                 .text = "Delete all values whose keys begin with a prefix.",
                                 .http = "POST /v1/caches/{region}/invalidate",
                                 .reply = "count",
                                 .said = "deleted {count}"};
  static constexpr Rule kPrefix = {.min = 1,
                                   .max = limits::kKeyBytesMax,
                                   .text = "What the keys begin with.",
                                   .example = R"("user-")"};
  std::string_view region = {};
  std::string_view prefix = {};
  static void fields(auto& self, auto& io) {
    io("region", self.region, kRegion);
    io("prefix", self.prefix, kPrefix);
  }
  void need(auto& needs) const { need_prefix(needs, rights::kWrite, prefix); }
  bool operator==(const Invalidate&) const = default;
};

struct Get {
  using Answer = Entry;
  static constexpr Verb kVerb = {
      .name = "get",
      .text = "The newest value, from the memory of the asked node if it is there.",
      .http = "POST /v1/caches/{region}/get",
      .reply = "value"};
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
  using Answer = Entries;
  static constexpr Verb kVerb = {
      .name = "get_many",
      .text = "The newest values of many keys, each as of its own moment.",
      .http = "POST /v1/caches/{region}/get_many",
      .word = "getmany"};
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

}  // namespace quorate::service::cache
