// SPDX-License-Identifier: Apache-2.0
// The statistics of a node's cache, and the limits of its size.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>

#include "base/time.h"

namespace quorate::coherence {

enum class EvictionPolicy : uint8_t { kS3Fifo = 0, kLru = 1 };

struct RegionOptions {
  size_t entries_max = 100'000;
  size_t bytes_max = 64ull * 1024 * 1024;
  EvictionPolicy eviction = EvictionPolicy::kS3Fifo;
  bool operator==(const RegionOptions&) const = default;
};

struct RegionStats {
  uint64_t entries = 0;
  // The number of entries in each MESI state; the remaining entries are invalid. Modified and
  // exclusive entries exist only on a group's leader, and only for backed keyspaces.
  uint64_t modified = 0;   // not yet saved to the backing store
  uint64_t exclusive = 0;  // saved, and cached by no other node
  uint64_t shared = 0;     // valid, and possibly cached by other nodes too
  uint64_t bytes = 0;
  uint64_t hits = 0;
  uint64_t misses = 0;
  uint64_t leader_hits = 0;  // the part of `hits` that this node has served as the group's leader
  uint64_t evictions = 0;
  uint64_t invalidations = 0;  // cached responses that a write has invalidated
  // Messages between this node and the group leaders, in both directions: misses, invalidations,
  // the responses to both, and notifications. Each message is counted at only one node.
  uint64_t messages = 0;
};

// Cache coherence statistics of the groups that a node leads. A group's leader (the "home") tracks
// which nodes cache its values, and sends the invalidations.
struct HomeStats {
  uint64_t lines = 0;           // responses that some node may have cached
  uint64_t invalidations = 0;   // messages sent, including repeats
  uint64_t sessions_reset = 0;  // lease sessions ended because a node did not acknowledge in time
  uint64_t delayed_writes = 0;  // writes that had to wait for a node's acknowledgement
  // For each backed keyspace, its part of `lines`.
  std::map<uint32_t, uint64_t> backed_lines = {};
  Duration longest_wait = {};  // an upper bound on how long any write waited for a node
};

// Sums over all regions, which are available without a walk over them.
struct CacheTotals {
  uint64_t entries = 0;
  uint64_t hits = 0;
  uint64_t misses = 0;
  uint64_t delayed_writes = 0;
  uint64_t lost_writes = 0;
};

struct NodeCacheStats {
  std::map<uint32_t, RegionStats> regions;
  HomeStats home;
  uint64_t acknowledgements = 0;  // invalidations that this node acknowledged
  uint64_t refreshes = 0;         // hits on stale lines, which this node's replicas have served
  uint64_t lost_writes = 0;       // write-back values that were never saved
};

}  // namespace quorate::coherence
