// SPDX-License-Identifier: Apache-2.0
// CacheGate: the interface between a group and the cache protocol (docs/internals/cache.md). Other
// nodes may cache a group's values under a lease. The gate holds a write back on the leader until
// no node can still serve the old value from its cache. Only then is the log entry proposed.
// node_cache.cc implements it.
//
//   may_propose(), until it is true  ->  the entry is proposed  ->  on_proposed()  ->  on_applied()
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "node/serving/read_index_queue.h"
#include "state/write_buffer.h"

namespace quorate::node {

class GroupState;

// Decides whether the node that has sent a read may cache the response.
class CacheFillGate {
 public:
  virtual ~CacheFillGate() = default;

  // Appends a header (coherence::FillHeader) to `answer`. The header tells the requesting node,
  // `read.caching_node`, whether it may cache the response, and for how long. `time` is the time of
  // the read.
  virtual void write_fill_header(const WaitingRead& read, Stamp time, std::string& answer) = 0;
  // Called if this replica cannot serve `read` and forwards it. The response will tell the
  // requesting node not to cache the value.
  virtual void forbid_caching(WaitingRead& read) = 0;
};

// The origin of a log entry: a batch of client commands (kBatch), or a command that removes expired
// data (kExpiryCommand). A gate can hold back one entry of each kind at a time.
enum class EntrySource : uint8_t { kBatch, kExpiryCommand };

// Decides whether an entry may be proposed.
class WriteGate : public CacheFillGate {
 public:
  // Returns true if the caller must ask may_propose() before it proposes an entry. It is false for
  // most groups, because none of their values are cached.
  [[nodiscard]] virtual bool must_check_proposals() const = 0;
  // Returns true if the log entry `payload` may be proposed now. Starts to invalidate the cached
  // values that the entry may change, and returns false until that is complete. REQUIRES: repeated
  // calls for one `source` use the same payload, until on_proposed() is called for that source.
  [[nodiscard]] virtual bool may_propose(EntrySource source, std::string_view payload,
                                         Instant now) = 0;
  // Must be called for every entry: `index` is its log index, or an error if the entry that
  // may_propose() was asked about will not be proposed.
  virtual void on_proposed(EntrySource source, const Result<Index>& index) = 0;
  virtual void on_applied() = 0;
  // The replica is about to be destroyed.
  virtual void close(Instant now) = 0;
};

// The gate of a volatile group (state/volatile_group.h), for one term.
class VolatileCacheGate : public WriteGate {
 public:
  // Returns true once the leader has applied all entries of earlier terms, and the cache leases of
  // earlier leaders have expired.
  [[nodiscard]] virtual bool may_serve(Instant now) = 0;
};

class CacheGate : public WriteGate {
 public:
  // Returns true if may_propose() has blocked an entry since the last take_blocked_flag(). The
  // group should then try again to propose that entry.
  [[nodiscard]] virtual bool take_blocked_flag() = 0;

  // `state` and `buffer` are those of the group's volatile replica. `state` and this gate must
  // outlive the result.
  [[nodiscard]] virtual std::unique_ptr<VolatileCacheGate> make_volatile_gate(
      const GroupState& state, std::shared_ptr<state::WriteBuffer> buffer) = 0;

  // ---- leadership -------------------------------------------------------------------------------
  // Called when the replica has gained or lost the leadership.
  virtual void on_leadership_changed(Instant now) = 0;
  // Returns true if the leadership may be transferred now. Returns false while a backed keyspace
  // has unsaved writes, because no other node has them. In that case, tick() starts the transfer
  // once the values are saved. Returns an error if a recent attempt to save the values has failed,
  // unless the node is stopping.
  [[nodiscard]] virtual Result<bool> prepare_transfer(NodeId target, bool is_stopping) = 0;

  // ---- time -------------------------------------------------------------------------------------
  virtual void tick(Instant now) = 0;
  // True if a log entry or a leadership transfer is waiting for the cache protocol. The group must
  // then get every tick, so that it notices at once when the wait is over.
  [[nodiscard]] virtual bool is_blocking() const = 0;
};

}  // namespace quorate::node
