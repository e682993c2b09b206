// SPDX-License-Identifier: Apache-2.0
// CacheGate: the interface through which the cache takes part in a group (docs/internals/cache.md).
// Its main question is "may this entry pass?": an entry goes into the log only when no node can
// serve the old value any more. node_cache.h implements it.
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
  // One entry may wait in each lane.
  enum class EntrySource : uint8_t { kBatch, kDue };

  virtual ~CacheGate() = default;

  // ---- writes -----------------------------------------------------------------------------------
  // True if entries must ask. In most groups nothing is cached.
  [[nodiscard]] virtual bool is_guarded() const = 0;
  // REQUIRES: the same payload is passed until passed() is called for the lane.
  [[nodiscard]] virtual bool may_pass(EntrySource source, std::string_view payload,
                                      Instant now) = 0;
  // The entry of the lane has this index, or will not be proposed.
  virtual void passed(EntrySource source, const Result<Index>& index) = 0;
  virtual void on_applied() = 0;
  // True if an entry has been refused since the last call.
  [[nodiscard]] virtual bool take_waiting() = 0;

  // ---- requests of other caches -----------------------------------------------------------------
  // Writes the prefix of the answer to a read that has a keeper. `time` is that of the read.
  virtual void write_fill(const WaitingRead& read, Stamp time, std::string& answer) = 0;
  // Another replica will answer the read, so its keeper must not cache the answer.
  virtual void forbid_caching(WaitingRead& read) = 0;
  // Serves a request for a value that is only in the leader's memory. Returns false, and leaves the
  // request unchanged, if caching is off. REQUIRES: this replica leads.
  [[nodiscard]] virtual bool serve_from_memory(Forwarded& request) = 0;

  // ---- leadership -------------------------------------------------------------------------------
  // The replica has begun or ceased to lead.
  virtual void restart(Instant now) = 0;
  // The replica is about to be destroyed.
  virtual void close(Instant now) = 0;
  // True if the leadership may be transferred now. False if values that only this node has are
  // being saved; tick() then begins the transfer. An error if they cannot be saved.
  [[nodiscard]] virtual Result<bool> prepare_transfer(NodeId target, Instant now) = 0;
  // A transfer of the leadership begins.
  virtual void on_transfer() = 0;

  // ---- time -------------------------------------------------------------------------------------
  virtual void tick(Instant now) = 0;
  // True if the group needs ticks even while it is quiet.
  [[nodiscard]] virtual bool wants_ticks() const = 0;
  // True if an entry or a transfer waits, so that the group must not skip a tick.
  [[nodiscard]] virtual bool is_blocking() const = 0;
};

}  // namespace quorate::node
