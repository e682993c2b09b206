// SPDX-License-Identifier: Apache-2.0
// NodeCache: connects the cache protocol (cache_protocol.h) to a real node. It implements the
// functions that the protocol needs from the node (CacheProtocolHost), and creates each group's
// CacheGate, which delays a write until no node can serve the old value from its cache.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <utility>

#include "base/ids.h"
#include "base/time.h"
#include "coherence/home_store.h"
#include "node/cache/cache_protocol.h"
#include "node/cache/home_call_queue.h"
#include "node/runtime/context.h"
#include "node/serving/cache_gate.h"

namespace quorate::node {

// Saves the unsaved values of a group's write-back caches before a leadership transfer,
// because no other node has these values (service/cache/write_back_flusher.h).
//
//   begin() --> nothing to save ------------------------------> the transfer begins
//      \-----> all write-backs are due at once --> tick(): all is saved ----^
//                                              \--> timeout: this node remains the leader
//
// After a timeout, further transfers of the group are rejected for kRetryDelay.
class PreTransferFlush {
 public:
  static constexpr Duration kTimeout = Duration::seconds(2);
  // How long to wait after a failed handover before the next attempt. The wait is long because each
  // attempt may block writes to the cache.
  static constexpr Duration kRetryDelay = Duration::seconds(30);

  enum class FlushState : uint8_t { kReady, kSaving, kRefused };

  // Starts saving the group's write-back caches before the leadership moves to `transferee`.
  // REQUIRES: this node leads the group.
  [[nodiscard]] FlushState begin(coherence::HomeStore& store, GroupId group, NodeId transferee,
                                 Instant now) {
    if (store.unsaved_count(group) == 0) {
      return FlushState::kReady;
    }
    if (is_saving()) {
      return FlushState::kSaving;
    }
    if (now < retry_at_) {
      return FlushState::kRefused;
    }
    store.set_transferring(group, true);
    transferee_ = transferee;
    deadline_ = now + kTimeout;
    return FlushState::kSaving;
  }

  // Returns the next leader once the group's write-back caches have no unsaved values, so that the
  // leadership transfer can begin. Returns zero until then, and after a timeout.
  [[nodiscard]] NodeId tick(const coherence::HomeStore& store, GroupId group, Instant now) {
    if (is_saving() && store.unsaved_count(group) == 0) {
      return std::exchange(transferee_, NodeId());
    }
    if (is_saving() && now >= deadline_) {
      transferee_ = NodeId();
      retry_at_ = now + kRetryDelay;
    }
    return {};
  }

  [[nodiscard]] bool is_saving() const { return !transferee_.none(); }
  // Called when this node loses the leadership.
  void cancel() { transferee_ = NodeId(); }

 private:
  NodeId transferee_;
  Instant deadline_;
  Instant retry_at_;
};

class Group;
class PeerOutboxes;
class Replicas;
class RequestDispatcher;
class TurnScheduler;

class NodeCache final : private CacheProtocolHost {
 public:
  struct Dependencies {
    Replicas& replicas;
    RequestDispatcher& requests;
    PeerOutboxes& outboxes;
    TurnScheduler& scheduler;
    const Status& failure;  // the node's fatal disk error, if it has had one
  };

  NodeCache(Context& context, const Dependencies& deps, state::Proposer& proposer,
            const state::Registry& registry, uint64_t incarnation);

  // Creates the gate that delays the writes of `group` until cached copies are invalidated. The
  // group's constructor calls this function, which therefore must not use the group yet.
  [[nodiscard]] std::unique_ptr<CacheGate> make_gate(Group& group);
  [[nodiscard]] CacheProtocol& protocol() { return protocol_; }

 private:
  bool has_leader_lease(GroupId id) override;
  void send(NodeId peer, const coherence::Message& message) override;
  void fetch(const state::Query& query, state::Done done) override;
  void forward_write(const state::Query& request, state::Done done) override;
  void retry_blocked_writes(GroupId id) override;
  bool refuses_clients() const override;
  bool is_leader_of(GroupId id) const override;
  std::optional<Index> applied_index(GroupId id) const override;
  std::optional<coherence::CacheHolder::ReplicaResponse> read_replica(
      const state::Query& query) const override;
  bool knows_prior_leases(GroupId id) override;
  bool is_cacheable(GroupId id) override;
  coherence::RegionEpoch region_epoch(GroupId id, uint32_t region) const override;
  Instant now() const override { return context_.clock.now(); }
  Stamp wall() const override { return context_.clock.wall(); }

  Context& context_;
  const Dependencies deps_;
  CacheProtocol protocol_;
};

}  // namespace quorate::node
