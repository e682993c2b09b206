// SPDX-License-Identifier: Apache-2.0
// Peers: the other nodes, and what this node learns from their heartbeats: which peers are alive,
// their round-trip times, and which release they run.
//
// In a large cluster most nodes never talk to each other. So only "partners" get a heartbeat in
// every interval: nodes that share a group with this node or have recently sent it a request. All
// others get one per second. Each heartbeat announces when the next one is due.
#pragma once

#include <algorithm>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "base/limits.h"
#include "env/net.h"
#include "meta/load_balancer.h"
#include "node/runtime/context.h"
#include "raft/message.h"
#include "raft/node.h"
#include "raft/types.h"
#include "rpc/frame.h"
#include "rpc/heartbeat.h"

namespace quorate::node {

// PeerOutboxes: the two send queues from this node to each peer.
//
// Heartbeats and their responses must arrive in time, or leaders are deposed. Behind megabytes of
// entries on a slow network they would be late. So short messages use the express queue when the
// backlog is large. Entries and snapshots always use the ordered queue.

class PeerOutboxes {
 public:
  PeerOutboxes(env::Net& net, Counters& counters)
      : net_(net),
        counters_(counters),
        ordered_(net),
        express_(net, rpc::Outbox::SendPriority::kUrgent) {}

  [[nodiscard]] rpc::Outbox& ordered() { return ordered_; }
  // Returns the outbox for a short message whose order does not matter. If much data is queued for
  // the peer, that is the express outbox, which overtakes this data.
  [[nodiscard]] rpc::Outbox& outbox_for_control(NodeId peer) {
    if (net_.queued_bytes(peer) > limits::kFrameBytesTarget) {
      return express_;
    }
    return ordered_;
  }

  // The send() functions only queue a Raft message. flush() sends all queued messages for one peer
  // together.
  void send(GroupId group, const raft::Message& message) {
    ++counters_.messages_sent;
    const bool has_payload = message.as<raft::Append>() != nullptr ||
                             message.as<raft::InstallSnapshot>() != nullptr ||
                             message.as<raft::RepairAnswer>() != nullptr;
    rpc::Outbox& outbox = has_payload ? ordered_ : outbox_for_control(message.to);
    outbox.add(message.to, group, rpc::ItemKind::kRaft,
               [&message](std::string& out) { raft::encode(message, out); });
  }
  void send(GroupId group, const raft::SingleAppend& append,
            const raft::AppendRecipients& followers) {
    raft::MessageHeaderBuffer head;
    raft::encode_header(append, head);
    for (const NodeId follower : followers) {
      ++counters_.messages_sent;
      ordered_.add(follower, group, rpc::ItemKind::kRaft, head.view(), append.payload.view());
    }
  }
  void send(GroupId group, const raft::AppendAck& ack, NodeId leader) {
    ++counters_.messages_sent;
    raft::MessageHeaderBuffer bytes;
    raft::encode(ack, bytes);
    outbox_for_control(leader).add(leader, group, rpc::ItemKind::kRaft, bytes.view(), {});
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

// A node reports these facts about itself in each heartbeat.
struct HeartbeatReport {
  static constexpr Duration kSlowFlushTimeMin = Duration::millis(10);  // as a delay of each write

  struct MemoryPressure {
    uint64_t low_memory_services = 0;  // one bit for each service that lacks the memory to grow
    bool has_reserve = true;           // see Proposer::has_memory_reserve()
    bool refuses_producers = false;    // see Proposer::check_room_for_producers()
  };
  // Says whether the log timestamps of this node's replicas are far ahead of the cluster's clock.
  enum class TimestampSkew : uint8_t {
    kCurrent = 0,
    kAhead = 1,    // happens if all machines reboot with their clocks set back; see GroupClock
    kUnknown = 2,  // the node has just started
  };

  // The median duration of recent WAL flushes, until the event loop noticed their end; zero if
  // unknown.
  Duration flush_time;
  Duration sync_time = {};  // the median of the time that the disk took for them
  bool is_behind = false;   // a replica is still replaying its log, or is halted
  bool is_short_of_disk = false;
  // The bytes per second that each group may log while this node's snapshots cannot keep up
  // (SnapshotWriteThrottle). Zero if there is no limit.
  uint64_t write_rate_max = 0;
  MemoryPressure memory = {};
  TimestampSkew timestamp_skew = TimestampSkew::kCurrent;
  uint64_t live_peers = 0;    // how many other nodes this node hears from; zero if unknown
  bool has_location = false;  // the node is configured with a zone or a host

  [[nodiscard]] bool has_fewer_live_peers_than(const HeartbeatReport& other) const {
    return live_peers != 0 && live_peers < other.live_peers;
  }
  // True if this node can take a leadership from `leader` without handing it straight back. The
  // limit on the disk is stricter than the one at which a node gives its leaderships away.
  [[nodiscard]] bool can_take_over_from(const HeartbeatReport& leader) const {
    return !is_behind && !has_slower_disk_than(leader, 2) && !has_fewer_live_peers_than(leader);
  }
  // True if this node's disk delays writes noticeably, and the other node completes its flushes
  // `factor` times faster. A busy event loop can only make this less likely, on either node.
  [[nodiscard]] bool has_slower_disk_than(const HeartbeatReport& other, int64_t factor) const {
    return other.flush_time > Duration() &&
           sync_time >= std::max(other.flush_time, kSlowFlushTimeMin) * factor;
  }
  // True if this node's event loop delays writes noticeably.
  [[nodiscard]] bool is_event_loop_busy() const {
    return flush_time - sync_time >= kSlowFlushTimeMin;
  }
};

class Peers {
 public:
  // With at most this many peers, all of them get a heartbeat in every interval.
  static constexpr size_t kSmallClusterPeersMax = 8;

  // `level` is the newest data format that this release supports (state/machine.h).
  Peers(Context& context, PeerOutboxes& outboxes, uint64_t incarnation, uint8_t level)
      : context_(context),
        outboxes_(outboxes),
        incarnation_(incarnation),
        format_level_(level),
        liveness_(context.options.raft.election_timeout_max, incarnation, level) {}

  // These return false if nothing has changed. A removed peer is remembered, and is told of its
  // removal if it connects again.
  [[nodiscard]] bool add(NodeId peer);
  [[nodiscard]] bool remove(NodeId peer);
  void set_link(NodeId peer, bool up);
  // Called when another node reports that this node was removed from the cluster.
  void on_removed() { is_removed_ = true; }

  // ---- heartbeats -------------------------------------------------------------------------------
  // Sends the node-level heartbeats that are due. During cluster bootstrap (`has_seen_election` is
  // false), every peer gets a heartbeat in each interval, because the initial nodes wait for each
  // other. Each heartbeat carries `bootstrap_stage`, this node's bootstrap progress
  // (Bootstrapper::encode_stage()).
  void send_heartbeats(std::string_view bootstrap_stage, bool has_seen_election);
  // Returns the status that this node will send in its next heartbeats, for the caller to update.
  [[nodiscard]] HeartbeatReport& own_report() { return own_report_; }
  // Sets the loads of the groups that this node leads. One heartbeat in a second carries them.
  void set_own_loads(meta::GroupLoads loads) { loads_[context_.options.id] = std::move(loads); }
  // Sends one heartbeat through the ordered outbox, so that it arrives before the messages that are
  // queued after it.
  void send_ordered_heartbeat(NodeId peer, bool has_seen_election) {
    add_heartbeat(outboxes_.ordered(), peer, has_seen_election);
  }
  // Handles a peer's heartbeat. Returns true if the peer was considered dead until now, or has
  // restarted.
  [[nodiscard]] bool on_heartbeat(NodeId from, std::string_view bytes, bool has_seen_election);
  // Handles a peer's timing message (rpc::RoundTripTimes). Returns true if timing_of() may have
  // changed.
  [[nodiscard]] bool on_timing(NodeId from, std::string_view bytes);
  // Returns the peers that have become silent since the last call.
  [[nodiscard]] std::vector<NodeId> take_timed_out() {
    return liveness_.take_timed_out(context_.now);
  }

  // ---- partners ---------------------------------------------------------------------------------
  // In a large cluster, only the peers that this node works with ("partners") get frequent
  // heartbeats. Returns true, about once a second, if that set must be recomputed. The caller must
  // then call mark_members_active() for each group.
  [[nodiscard]] bool take_active_peers_refresh_due();
  void refresh_active_peers_soon() { active_peers_refresh_at_ = Instant(); }
  void mark_members_active(const raft::Config& members, NodeId leader, bool is_leader);
  void mark_active(NodeId peer);

  // ---- views ------------------------------------------------------------------------------------
  [[nodiscard]] const std::vector<NodeId>& all() const { return peers_; }
  [[nodiscard]] bool contains(NodeId peer) const { return contains_node(peers_, peer); }
  // The network reports only changes of a link, so a link counts as down until it first comes up.
  [[nodiscard]] bool is_connected(NodeId peer) const { return contains_node(connected_, peer); }
  [[nodiscard]] bool is_alive(NodeId node) const {
    return node == context_.options.id || liveness_.is_alive(node, context_.clock.now());
  }
  // Returns the number that identifies the running process of a node (rpc/heartbeat.h), or nothing
  // if no heartbeat has arrived since the link to that node last changed.
  [[nodiscard]] std::optional<uint64_t> incarnation_of(NodeId node) const;
  // True if this node was removed from the cluster.
  [[nodiscard]] bool is_removed() const { return is_removed_; }
  [[nodiscard]] const rpc::RoundTripTimes& round_trip_times() const { return round_trip_times_; }
  // Returns the status from a node's last heartbeat, however old that heartbeat is.
  [[nodiscard]] HeartbeatReport report_of(NodeId node) const;
  // Returns the load that `leader` has last reported for a group, or nothing if that node has never
  // reported any loads.
  [[nodiscard]] std::optional<meta::GroupLoad> load_of(GroupId group, NodeId leader) const;
  // Returns the loads that the live nodes have last reported.
  [[nodiscard]] meta::GroupLoads all_loads() const;
  // Returns the limit on a group's write rate in bytes per second: the lowest that any of its live
  // voters has reported. Zero means no limit.
  [[nodiscard]] uint64_t write_rate_max(const raft::Config& members) const {
    if (!is_any_rate_limited_) {
      return 0;
    }
    return lowest_write_rate(members);
  }
  [[nodiscard]] bool has_live_peer_with_skew(HeartbeatReport::TimestampSkew skew) const;
  // Returns the newest data format (format level) that a node supports, according to its last
  // heartbeat, or 0 if no heartbeat has arrived.
  [[nodiscard]] uint8_t level_of(NodeId node) const {
    if (node == context_.options.id) {
      return format_level_;
    }
    return liveness_.level_of(node);
  }
  [[nodiscard]] raft::PeerTiming timing_of(const raft::Config& members, bool is_leader) const;

 private:
  [[nodiscard]] static bool contains_node(const std::vector<NodeId>& nodes, NodeId node) {
    return std::ranges::contains(nodes, node);
  }
  [[nodiscard]] uint64_t lowest_write_rate(const raft::Config& members) const;
  [[nodiscard]] bool is_active_peer(NodeId peer, bool has_seen_election) const;
  void add_heartbeat(rpc::Outbox& outbox, NodeId peer, bool has_seen_election,
                     std::string_view loads = {});
  void on_report(NodeId from, std::string_view heartbeat);

  Context& context_;
  PeerOutboxes& outboxes_;
  const uint64_t incarnation_;
  const uint8_t format_level_;
  std::vector<NodeId> peers_;
  std::vector<NodeId> connected_;
  std::vector<NodeId> removed_peers_;  // the peers that were removed from the cluster
  bool is_removed_ = false;
  rpc::LivenessTracker liveness_;
  rpc::RoundTripTimes round_trip_times_;
  HeartbeatReport own_report_ = {.flush_time = {},
                                 .timestamp_skew = HeartbeatReport::TimestampSkew::kUnknown};
  std::map<NodeId, HeartbeatReport> reports_;
  std::map<NodeId, meta::GroupLoads> loads_;  // by leader, including this node
  std::map<NodeId, uint64_t> incarnations_;   // as reported over the current link
  // True if any node reported a write rate limit at the time of the last send_heartbeats().
  bool is_any_rate_limited_ = false;
  std::map<NodeId, Instant> active_peers_;  // peers that get frequent heartbeats, and until when
  Instant heartbeat_all_at_;  // when all peers next get a heartbeat, including those not in
                              // active_peers_
  Instant active_peers_refresh_at_;
};

}  // namespace quorate::node
