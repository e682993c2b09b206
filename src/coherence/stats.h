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
  // The entries by MESI state; the rest are invalid. Only the home of a region with unlogged values
  // has modified and exclusive entries.
  uint64_t modified = 0;   // not saved yet
  uint64_t exclusive = 0;  // no other node has them
  uint64_t shared = 0;     // may be served now
  uint64_t bytes = 0;
  uint64_t hits = 0;
  uint64_t misses = 0;
  uint64_t evictions = 0;
  uint64_t invalidations = 0;  // lines invalidated by a write
  // Messages between this node and the homes of its lines, in both directions: misses,
  // invalidations, and the responses to both. Each message is counted at only one node.
  uint64_t messages = 0;
};

// Statistics of the groups that a node leads.
struct HomeStats {
  uint64_t lines = 0;          // lines that some node may hold
  uint64_t invalidations = 0;  // messages sent, including repeats
  uint64_t given_up = 0;       // sessions ended because a holder did not acknowledge
  uint64_t delayed = 0;        // writes that waited for a holder
  Duration longest_wait = {};  // the longest possible wait of a write for a holder
};

struct NodeStats {
  std::map<uint32_t, RegionStats> regions;
  HomeStats home;
  uint64_t acknowledgements = 0;  // invalidations that this node acknowledged
  uint64_t lost_writes = 0;       // write-back values that were never saved
};

}  // namespace quorate::coherence
