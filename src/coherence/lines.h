// SPDX-License-Identifier: Apache-2.0
// Cache lines. A line is one query response that a node has cached. A state machine uses the types
// in this file to declare which responses may be cached, and which cached responses a command may
// make stale. docs/internals/cache.md describes the protocol that keeps the caches coherent.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "base/hash.h"
#include "base/ids.h"
#include "base/time.h"

namespace quorate::coherence {

// Identifies a cache line (a cached query response). The id is a hash of the key or other name that
// the query reads. A hash collision is harmless: it only causes extra invalidations.
using LineId = StrongInteger<struct LineTag, uint64_t>;

// Returns the id under which nodes cache the value of a key.
[[nodiscard]] inline LineId line_of_key(uint32_t region, std::string_view key) {
  return LineId(hash64(key, region));
}

// The hash function for maps that are keyed by LineId. It uses a secret, so that clients cannot
// choose keys that all fall into one bucket (hash flooding).
struct LineHash {
  size_t operator()(LineId line) const noexcept { return hash(line.value()); }
  KeyedHash hash;
};

// The cached responses (lines) that a command may make stale.
struct TouchedLines {
  std::vector<LineId> lines = {};
  bool all_lines = false;  // the command may change any line of the group

  [[nodiscard]] bool empty() const { return lines.empty() && !all_lines; }
};

// Describes a response that may be cached.
struct CacheableResponse {
  static constexpr Duration kForever = Duration::nanos(INT64_MAX);

  LineId line;
  Duration remaining_ttl = kForever;  // the remaining TTL of the data
  uint32_t backed_region = 0;         // the keyspace if it has a backing store; for the statistics
};

// CacheMutex: a lock that protects a node's cache. It is needed when the node is embedded in an
// application whose own threads read the cache. A standalone node has one thread and needs no lock.

class CacheMutex {
 public:
  virtual ~CacheMutex() = default;
  virtual void lock() = 0;
  virtual void unlock() = 0;
};

// A scoped guard that holds the cache's lock (a CacheMutex). Does nothing if `mutex` is null.
class CacheLockGuard {
 public:
  explicit CacheLockGuard(CacheMutex* mutex) : mutex_(mutex) {
    if (mutex_ != nullptr) {
      mutex_->lock();
    }
  }
  ~CacheLockGuard() {
    if (mutex_ != nullptr) {
      mutex_->unlock();
    }
  }
  CacheLockGuard(const CacheLockGuard&) = delete;
  CacheLockGuard& operator=(const CacheLockGuard&) = delete;

 private:
  CacheMutex* const mutex_;
};

}  // namespace quorate::coherence
