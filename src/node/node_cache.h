// SPDX-License-Identifier: Apache-2.0
// NodeCache: connects the cache protocol (caching.h) to a real node. It gives the protocol its
// ports, and each group its CacheGate.
#pragma once

#include <cstdint>
#include <memory>

#include "node/cache_gate.h"
#include "node/caching.h"
#include "node/context.h"
#include "node/ports.h"

namespace quorate::node {

class Group;
class Lanes;
class Replicas;
class Requests;
class Turns;

class NodeCache final : private CachingPorts {
 public:
  struct Parts {
    Replicas& replicas;
    Requests& requests;
    Lanes& lanes;
    Turns& turns;
    const Status& failure;  // of the node's storage
  };

  NodeCache(Context& context, const Parts& parts, service::Proposer& proposer,
            const service::Registry& registry, uint64_t incarnation);

  // `group` may still be under construction.
  [[nodiscard]] std::unique_ptr<CacheGate> make_gate(Group& group);
  [[nodiscard]] Caching& protocol() { return caching_; }

 private:
  bool is_certain(GroupId id) override;
  void send(NodeId peer, const coherence::Message& message) override;
  void fetch(const service::Query& query, service::Done done) override;
  void change(const service::Query& request, service::Done done) override;
  void go_on(GroupId id) override;
  bool leads(GroupId id) const override;
  bool knows_earlier_leaders(GroupId id) override;
  bool may_be_kept(GroupId id) override;
  coherence::Place place_of(GroupId id, uint32_t region) const override;
  Instant now() const override { return context_.clock.now(); }
  Stamp wall() const override { return context_.clock.wall(); }

  Context& context_;
  const Parts parts_;
  Caching caching_;
};

}  // namespace quorate::node
