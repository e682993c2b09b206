// SPDX-License-Identifier: Apache-2.0
// The statistics of a node's cache, and the limits of its size.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>

#include "base/time.h"

namespace quorate::coherence {

enum class Eviction : uint8_t { kS3Fifo = 0, kLru = 1 };

struct RegionOptions {
  size_t entries_max = 100'000;
  size_t bytes_max = 64ull * 1024 * 1024;
  Eviction eviction = Eviction::kS3Fifo;
  bool operator==(const RegionOptions&) const = default;
};

struct RegionStats {
  uint64_t entries = 0;
  // The states of the entries; the others are invalid. Only the home of a region without a log has
  // modified and exclusive ones.
  uint64_t modified = 0;   // not saved yet
  uint64_t exclusive = 0;  // no other node has them
  uint64_t shared = 0;     // may be served now
  uint64_t bytes = 0;
  uint64_t hits = 0;
  uint64_t misses = 0;
  uint64_t evictions = 0;
  uint64_t invalidations = 0;  // lines that a write somewhere has made void
  // Between this node and the homes of its lines, in both directions: reads that missed,
  // invalidations, and the answers to both. Each message counts at one node only.
  uint64_t messages = 0;
};

// Statistics of the groups that a node leads.
struct HomeStats {
  uint64_t lines = 0;          // that somebody may hold, as far as this home knows
  uint64_t invalidations = 0;  // messages, repeated ones included
  uint64_t given_up = 0;       // holders whose lease a write had to wait out
  uint64_t delayed = 0;        // writes that waited for somebody
  Duration longest_wait = {};  // for which a write had to expect to wait for a holder
};

struct NodeStats {
  std::map<uint32_t, RegionStats> regions;
  HomeStats home;
  uint64_t acknowledgements = 0;  // invalidations that this node received and answered
  uint64_t lost_writes = 0;  // not saved before this node stopped leading their group, or after
};

}  // namespace quorate::coherence
