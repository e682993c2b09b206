// SPDX-License-Identifier: Apache-2.0
// CacheGate: the interface between a group and the cache protocol (docs/internals/cache.md). The
// gate holds a write back until no node can serve the old value from its cache. Only then is the
// entry proposed. node_cache.cc implements it.
//
//   may_pass(), until it is true  ->  the entry is proposed  ->  passed()  ->  on_applied()
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "node/forward.h"
#include "node/reads.h"

namespace quorate::node {

class CacheGate {
 public:
  // The origin of an entry: a batch of client commands, or an expiry command. One entry of each
  // origin may wait at the gate.
  enum class EntrySource : uint8_t { kBatch, kDue };

  virtual ~CacheGate() = default;

  // ---- writes -----------------------------------------------------------------------------------
  // True if entries must call may_pass(). False for most groups, because nothing of them is cached.
  [[nodiscard]] virtual bool is_guarded() const = 0;
  // True if the entry may be proposed now. REQUIRES: the caller passes the same payload until it
  // calls passed() for this source.
  [[nodiscard]] virtual bool may_pass(EntrySource source, std::string_view payload,
                                      Instant now) = 0;
  // Reports the index at which the entry was proposed, or an error if it will not be proposed.
  virtual void passed(EntrySource source, const Result<Index>& index) = 0;
  virtual void on_applied() = 0;
  // True if may_pass() has returned false since the last call.
  [[nodiscard]] virtual bool take_waiting() = 0;

  // ---- requests from other caches ---------------------------------------------------------------
  // Writes the coherence::Fill that precedes the response to a read with a keeper (the node that
  // wants to cache the response). `time` is the time of the read.
  virtual void write_fill(const WaitingRead& read, Stamp time, std::string& answer) = 0;
  // Marks the response as not cacheable, because another replica will serve the read.
  virtual void forbid_caching(WaitingRead& read) = 0;
  // Serves a request for a value that is only in the leader's memory. Returns false, and leaves the
  // request unchanged, if caching is off. REQUIRES: this replica leads.
  [[nodiscard]] virtual bool serve_from_memory(Forwarded& request) = 0;

  // ---- leadership -------------------------------------------------------------------------------
  // Called when the replica has gained or lost the leadership.
  virtual void restart(Instant now) = 0;
  // The replica is about to be destroyed.
  virtual void close(Instant now) = 0;
  // True if the leadership may be transferred now. False if values that only this node has are
  // being saved; tick() then begins the transfer. An error if they cannot be saved.
  [[nodiscard]] virtual Result<bool> prepare_transfer(NodeId target, Instant now) = 0;
  // Called when a leadership transfer begins.
  virtual void on_transfer() = 0;

  // ---- time -------------------------------------------------------------------------------------
  virtual void tick(Instant now) = 0;
  // True if the group needs ticks even while it is quiet.
  [[nodiscard]] virtual bool wants_ticks() const = 0;
  // True if an entry or a transfer waits, so that the group must not skip a tick.
  [[nodiscard]] virtual bool is_blocking() const = 0;
};

}  // namespace quorate::node
