// SPDX-License-Identifier: Apache-2.0
// Cache: keys and values that a node inside your process caches in its own memory. They are never
// stale: a read that begins after a write has returned sees that write, on every node.
//
//   auto cache = database.cache("sessions");
//   (*cache)->put("user-7", "ada", {.ttl = 10min});
//   auto user = (*cache)->get("user-7");      // user->has_value()
//
// get() normally runs on the calling thread if this node has cached the key, or leads it. Any other
// call goes to the node's thread and blocks until it returns. You can call from any thread, but
// not from a callback (database.h). docs/reference/cache.md explains regions.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "quorate/duration.h"
#include "quorate/keys.h"
#include "quorate/status.h"

namespace quorate {

struct CacheOptions {
  std::optional<Duration> ttl = {};        // without it, the default of the region applies
  Duration lease = Duration::seconds(10);  // how long get_or_load() may spend in `load`
  Duration timeout = Duration::seconds(10);
};

struct CacheEntry {
  std::string value = {};
  uint64_t version = 0;  // grows with each write of the key
};

// One node's statistics for a cache region. docs/reference/cache.md explains the fields.
struct CacheUsage {
  uint64_t node = 0;
  uint64_t entries = 0;
  uint64_t bytes = 0;
  uint64_t hits = 0;
  uint64_t misses = 0;
  uint64_t evictions = 0;
  uint64_t invalidations = 0;
  uint64_t messages = 0;
  // The number of entries in each MESI state. Modified: not yet saved to the backing store.
  // Exclusive: saved, and cached only here. Shared: possibly cached by other nodes too.
  uint64_t modified = 0;
  uint64_t exclusive = 0;
  uint64_t shared = 0;
  uint64_t invalid = 0;
};

class Cache {
 public:
  using Value = std::optional<std::string>;

  ~Cache();
  Cache(const Cache&) = delete;
  Cache& operator=(const Cache&) = delete;

  // Returns nothing if the key does not exist.
  [[nodiscard]] Result<Value> get(std::string_view key);
  // Stores the value, and returns its new version.
  Result<uint64_t> put(std::string_view key, std::string_view value,
                       const CacheOptions& options = {});
  // Returns true if the key existed.
  Result<bool> delete_key(std::string_view key);
  // Like get(), but also returns the version, which cas() needs.
  [[nodiscard]] Result<std::optional<CacheEntry>> get_entry(std::string_view key);
  // Compare and swap: stores the value if the key still has this version. Version 0 means that the
  // key must not exist. Returns true if the value was stored.
  [[nodiscard]] Result<bool> cas(std::string_view key, std::string_view value, uint64_t version,
                                 const CacheOptions& options = {});

  // Returns the values in the order of the keys; a missing key has no value.
  [[nodiscard]] Result<std::vector<Value>> get_many(const Keys& keys);
  // put_many() returns the number of values stored, delete_many() the number of keys that existed.
  Result<uint64_t> put_many(const Pairs& pairs, const CacheOptions& options = {});
  Result<uint64_t> delete_many(const Keys& keys);
  // Removes all keys that begin with the prefix, which must not be empty.
  Result<uint64_t> invalidate(std::string_view prefix);

  // Returns the statistics of this region for each node.
  [[nodiscard]] Result<std::vector<CacheUsage>> info();
  // Returns the cached value. On a miss, calls `load` and stores its result. If several callers in
  // the cluster miss at the same time, only one of them runs `load`, and the others wait for it.
  // If `load` fails or throws, the next caller can load the key immediately.
  Result<std::string> get_or_load(std::string_view key,
                                  const std::function<Result<std::string>()>& load,
                                  const CacheOptions& options = {});

 private:
  friend class Database;
  struct State;
  explicit Cache(std::unique_ptr<State> state);

  const std::unique_ptr<State> state_;
};

}  // namespace quorate
