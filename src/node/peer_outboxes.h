// SPDX-License-Identifier: Apache-2.0
// Lanes: the two ways from this node to each peer.
//
// Followers know their leader by its heartbeats, and a leader leads by their responses. Behind some
// megabytes on a slow network these would come too late. So short messages take an express lane
// when much is waiting. Entries and snapshots never do, and keep their order among themselves.
#pragma once

#include <string>

#include "base/limits.h"
#include "env/net.h"
#include "node/counters.h"
#include "raft/message.h"
#include "raft/node.h"
#include "rpc/frame.h"

namespace quorate::node {

class PeerOutboxes {
 public:
  PeerOutboxes(env::Net& net, Counters& counters)
      : net_(net), counters_(counters), ordered_(net), express_(net, rpc::Outbox::Order::kFirst) {}

  [[nodiscard]] rpc::Outbox& ordered() { return ordered_; }
  // The lane for a short message that may overtake others.
  [[nodiscard]] rpc::Outbox& fastest_to(NodeId peer) {
    return net_.queued_bytes(peer) > limits::kFrameBytesTarget ? express_ : ordered_;
  }

  // These queue a message of raft for this turn's frame to its receiver.
  void send(GroupId group, const raft::Message& message) {
    ++counters_.messages_sent;
    const bool carries = message.as<raft::Append>() != nullptr ||
                         message.as<raft::Snapshot>() != nullptr ||
                         message.as<raft::RepairAnswer>() != nullptr;
    rpc::Outbox& outbox = carries ? ordered_ : fastest_to(message.to);
    outbox.add(message.to, group, rpc::ItemKind::kRaft,
               [&message](std::string& out) { raft::encode(message, out); });
  }
  void send(GroupId group, const raft::SingleAppend& append, const raft::Receivers& followers) {
    raft::ShortMessage head;
    raft::encode_head(append, head);
    for (const NodeId follower : followers) {
      ++counters_.messages_sent;
      ordered_.add(follower, group, rpc::ItemKind::kRaft, head.view(), append.payload.view());
    }
  }
  void send(GroupId group, const raft::Acknowledgement& answer, NodeId leader) {
    ++counters_.messages_sent;
    raft::ShortMessage bytes;
    raft::encode(answer, bytes);
    fastest_to(leader).add(leader, group, rpc::ItemKind::kRaft, bytes.view(), {});
  }
  void flush() {
    express_.flush();
    ordered_.flush();
  }

  [[nodiscard]] bool empty() const { return ordered_.empty() && express_.empty(); }

 private:
  env::Net& net_;
  Counters& counters_;
  rpc::Outbox ordered_;
  rpc::Outbox express_;
};

}  // namespace quorate::node
