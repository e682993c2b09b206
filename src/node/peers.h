// SPDX-License-Identifier: Apache-2.0
// Peers: the other nodes, and what follows from the heartbeats between nodes: which peers are
// alive, how far away they are, and which release they run.
//
// In a large cluster most nodes have nothing to do with each other. Only partners get a heartbeat
// in each interval: members of a common group, and nodes that have sent a request lately. Each
// heartbeat says when the next one comes.
#pragma once

#include <algorithm>
#include <map>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "node/context.h"
#include "node/peer_outboxes.h"
#include "raft/types.h"
#include "rpc/heartbeat.h"

namespace quorate::node {

class Peers {
 public:
  // With no more peers than this, all are partners.
  static constexpr size_t kFew = 8;

  // `level` is the format level of this release (state/machine.h).
  Peers(Context& context, PeerOutboxes& outboxes, uint64_t incarnation, uint8_t level)
      : context_(context),
        outboxes_(outboxes),
        level_(level),
        liveness_(context.options.raft.election_timeout_max, incarnation, level) {}

  // These return false if nothing has changed. A removed peer that still connects is notified.
  [[nodiscard]] bool add(NodeId peer);
  [[nodiscard]] bool remove(NodeId peer);
  void set_link(NodeId peer, bool up);
  // Another node has said that this one was removed from the cluster.
  void on_removed() { is_removed_ = true; }

  // ---- heartbeats -------------------------------------------------------------------------------
  // Until its cluster has lived, a node treats all peers as partners: it waits for each founder.
  // `stage` is the item of Founding that goes with each heartbeat.
  void send_heartbeats(std::string_view stage, bool has_lived);
  // Sends one heartbeat, in order with the messages that follow.
  void greet(NodeId peer, bool has_lived) { add_heartbeat(outboxes_.ordered(), peer, has_lived); }
  // True if the peer has come back or restarted.
  [[nodiscard]] bool on_heartbeat(NodeId from, std::string_view bytes, bool has_lived);
  // True if timing_of() may have changed.
  [[nodiscard]] bool on_timing(NodeId from, std::string_view bytes);
  // Returns the peers that have become silent since the last call.
  [[nodiscard]] std::vector<NodeId> take_lost() { return liveness_.take_lost(context_.now); }

  // ---- partners ---------------------------------------------------------------------------------
  // True from time to time; then note_partners() must be called for each group.
  [[nodiscard]] bool take_partner_search();
  void search_partners_soon() { search_at_ = Instant(); }
  void note_partners(const raft::Config& members, NodeId leader, bool leads);
  void note_partner(NodeId peer);

  // ---- views ------------------------------------------------------------------------------------
  [[nodiscard]] const std::vector<NodeId>& all() const { return peers_; }
  [[nodiscard]] bool contains(NodeId peer) const { return has(peers_, peer); }
  // The net reports links that come and go, not those that are missing from the beginning.
  [[nodiscard]] bool is_linked(NodeId peer) const { return has(linked_, peer); }
  [[nodiscard]] bool is_alive(NodeId node) const {
    return node == context_.options.id || liveness_.alive(node, context_.clock.now());
  }
  // True if this node was removed from the cluster.
  [[nodiscard]] bool is_removed() const { return is_removed_; }
  [[nodiscard]] const rpc::Distances& distances() const { return distances_; }
  // The format level that all members of a group know, as far as they have reported it.
  [[nodiscard]] uint8_t level_of(const raft::Config& members) const;
  [[nodiscard]] raft::Timing timing_of(const raft::Config& members, bool leads) const;

 private:
  [[nodiscard]] static bool has(const std::vector<NodeId>& nodes, NodeId node) {
    return std::find(nodes.begin(), nodes.end(), node) != nodes.end();
  }
  [[nodiscard]] bool is_partner(NodeId peer, bool has_lived) const;
  void add_heartbeat(rpc::Outbox& outbox, NodeId peer, bool has_lived);

  Context& context_;
  PeerOutboxes& outboxes_;
  const uint8_t level_;
  std::vector<NodeId> peers_;
  std::vector<NodeId> linked_;
  std::vector<NodeId> former_;  // removed from the cluster
  bool is_removed_ = false;
  rpc::Liveness liveness_;
  rpc::Distances distances_;
  std::map<NodeId, Instant> partners_;  // that expect frequent heartbeats, and until when
  Instant greet_all_at_;                // when those that are no partners get a heartbeat
  Instant search_at_;
};

}  // namespace quorate::node
