// SPDX-License-Identifier: Apache-2.0
// NodeCacheApi: the interface through which services and protocols read through their node's cache.
// The node implements it. All methods except try_read_cached() must be called on the node's event
// loop.
#pragma once

#include <cstdint>
#include <string>

#include "base/function.h"
#include "coherence/home_store.h"
#include "coherence/lines.h"
#include "coherence/stats.h"
#include "state/proposer.h"

namespace quorate::coherence {

// A linearizable query whose response this node may cache.
struct CacheableRead {
  state::Query query;   // the query; its read mode is ignored
  LineId line;          // identifies the data (the key) on which the response depends
  uint32_t region = 0;  // the cache region whose memory limit the response counts against
};

class NodeCacheApi {
 public:
  virtual ~NodeCacheApi() = default;
  // Serves the read from the cache if the cached response is known to be current, otherwise from
  // the group's leader. `done` may run before read() returns, and must not call the other methods
  // of NodeCacheApi.
  virtual void read(const CacheableRead& read, state::Done done) = 0;
  // Returns true and sets `answer` if an up-to-date response is cached; otherwise the caller must
  // use read(). Any thread may call try_read_cached() if the cache is protected by a lock (see
  // CacheMutex), as in an embedded node.
  [[nodiscard]] virtual bool try_read_cached(const CacheableRead& read, std::string& answer) = 0;
  // Asks the group's leader to change a value that lives only in its memory, not in the Raft log.
  // The request body is a HomeRequest, and the response a HomeAnswer. To read such a value, call
  // read() with the service kCache.
  virtual void write_unlogged(const state::Query& request, state::Done done) = 0;
  // Returns the store for cache values that are not written to the Raft log. It holds such values
  // for the groups that this node leads.
  [[nodiscard]] virtual HomeStore& store() = 0;
  // Registers `on_dirty`, which is called whenever store() may have new dirty values to write back
  // to a backing store.
  virtual void set_dirty_callback(UniqueFunction<void()> on_dirty) = 0;
  virtual void set_region(uint32_t region, const RegionOptions& options) = 0;
  // Returns true if this node has a cached response for the key that `line` identifies, and may
  // serve it now.
  [[nodiscard]] virtual bool is_cached(LineId line) const = 0;
  [[nodiscard]] virtual NodeCacheStats stats() const = 0;
  [[nodiscard]] virtual CacheTotals totals() const = 0;
};

}  // namespace quorate::coherence
