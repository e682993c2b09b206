// SPDX-License-Identifier: Apache-2.0
// NodeCacheApi: the interface through which services and protocols read through their node's cache.
// The node implements it. All methods except try_read_cached() must be called on the node's event
// loop.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/function.h"
#include "coherence/lines.h"
#include "coherence/stats.h"
#include "state/proposer.h"
#include "state/write_buffer.h"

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
  // The buffers of the volatile groups that this node leads, and those with unsaved writes of
  // earlier terms.
  [[nodiscard]] virtual const std::vector<std::shared_ptr<state::WriteBuffer>>& write_buffers()
      const = 0;
  virtual void set_write_buffer_delegate(state::WriteBuffer::Delegate* delegate) = 0;
  // Wakes the clients at all nodes that wait for `tag` in the keys of a volatile group.
  virtual void report_change(GroupId group, const state::ChangeTag& tag) = 0;
  virtual void count_lost_writes(uint64_t count) = 0;
  // Counts a read that this node's state machine has answered, without the cache. A leader has all
  // values of its group in memory, so only the read of a missing key is a miss.
  virtual void count_leader_read(uint32_t region, bool has_found_key) = 0;
  virtual void set_region(uint32_t region, const RegionOptions& options) = 0;
  // Returns true if this node has a cached response for the key that `line` identifies, and may
  // serve it now.
  [[nodiscard]] virtual bool is_cached(LineId line) const = 0;
  [[nodiscard]] virtual NodeCacheStats stats() const = 0;
  [[nodiscard]] virtual CacheTotals totals() const = 0;
};

}  // namespace quorate::coherence
