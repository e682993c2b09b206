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
#include "node/cache/cache_protocol.h"
#include "node/runtime/context.h"
#include "node/serving/cache_gate.h"

namespace quorate::node {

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
  void report_change(GroupId id, const state::ChangeTag& tag) override;
  void retry_blocked_writes(GroupId id) override;
  bool refuses_clients() const override;
  bool is_leader_of(GroupId id) const override;
  std::optional<Index> applied_index(GroupId id) const override;
  std::optional<coherence::CacheHolder::ReplicaResponse> read_replica(
      const state::Query& query) const override;
  Instant now() const override { return context_.clock.now(); }

  Context& context_;
  const Dependencies deps_;
  CacheProtocol protocol_;
};

}  // namespace quorate::node
