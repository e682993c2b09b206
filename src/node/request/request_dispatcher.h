// SPDX-License-Identifier: Apache-2.0
// RequestDispatcher: routes each command or query to a replica that can serve it, on this node or
// another. Requests first pass the LargeRequestPacer, which throttles large ones.
//
//   a client of this node --\                        /--> this node can serve it: its Group
//                            >-> LargeRequestPacer -+---> a command with kOwnSession:
//                            SessionForwarder
//   another node -----------/                        \--> any other request: OrderedForwarder
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "node/replica/bootstrapper.h"
#include "node/replica/turn_scheduler.h"
#include "node/request/forward.h"
#include "node/request/group_monitor.h"
#include "node/request/pacer.h"
#include "node/runtime/context.h"
#include "node/serving/cache_gate.h"
#include "node/serving/read_index_queue.h"
#include "node/serving/response_windows.h"
#include "node/serving/timeouts.h"
#include "node/serving/upcalls.h"
#include "rpc/rpc_endpoint.h"

namespace quorate::node {

class Group;
class PeerOutboxes;
class Peers;
class Replicas;
class TurnScheduler;
class VolatileReplica;

class RequestDispatcher final : public RequestRerouter,
                                private ForwarderDelegate,
                                private GroupMonitor::Delegate,
                                private LargeRequestPacer::Delegate {
 public:
  struct Dependencies {
    Replicas& replicas;
    Peers& peers;
    TurnScheduler& scheduler;
    const Bootstrapper& bootstrapper;
    const Status& failure;  // the node's fatal disk error; no replica serves once it is set
    // These references are only passed on, to rpc::RpcEndpoint and GroupMonitor.
    PeerOutboxes& outboxes;
    ApplyListeners& listeners;
    const FlushWaitQueue& flushes;
  };

  RequestDispatcher(const Environment& environment, Context& context, const Dependencies& deps,
                    uint64_t incarnation);

  // ---- from the clients of this node; see state::Proposer ---------------------------------------
  void propose(const state::Command& command, state::Done&& done);
  void query(const state::Query& query, state::Done done) override;
  // Routes a request that is not written to the log, such as a query or a client's heartbeat.
  // Unlike query(), this function does not throttle large requests.
  void read(ForwardKind kind, const state::Query& query, state::Done done);
  [[nodiscard]] state::LocalReadView read_local(GroupId id, state::ServiceId service,
                                                state::ReadMode mode) override;
  [[nodiscard]] state::ObservedGroup observe(GroupId id, state::ServiceId service) {
    return monitor_.observe(id, service);
  }
  static constexpr char kRightsUnconfirmed[] =
      "this node cannot confirm that its list of users and tokens is current; try another node";
  // With access control, a node that has not heard from the meta group for a while may have
  // admitted clients whose rights were revoked. After `until`, it therefore refuses its clients'
  // requests, except eventual reads of data that it had before. By default, it never refuses.
  void serve_clients_until(Instant until) { serves_clients_until_ = until; }
  [[nodiscard]] bool has_serving_deadline() const {
    return serves_clients_until_ != Instant::never();
  }
  [[nodiscard]] bool refuses_clients() const {
    return has_serving_deadline() && context_.clock.now() >= serves_clients_until_;
  }
  // Reports a request that has waited for the group and then failed. If that counts (timeouts.h),
  // it is added to TimedOutRequests, possibly after a round trip to the leader.
  void report_timeout(GroupId id, const TimedOutRequest& request);

  // ---- from its groups; see RequestRerouter -----------------------------------------------------
  void reroute_command(const state::Command& command, state::Done done,
                       RerouteOptions options) override;
  void forward_read(GroupId id, WaitingRead waiting) override;
  void on_proposals_resolved(GroupId id) override { ordered_forwarder_.resume(id); }
  [[nodiscard]] Term leader_term(GroupId id) const override;
  [[nodiscard]] ResponseWindows::LinkProgress link_progress(NodeId peer) override {
    return outbox_.send_progress(peer);
  }
  [[nodiscard]] ResponseWindows& response_windows() override { return response_windows_; }

  // ---- questions about a node -------------------------------------------------------------------
  // Sends a request that is addressed to a peer node, not to a Raft group. The peer passes the
  // bytes to the handler from set_query_handler(). `done` is called once and asynchronously, with
  // kUnavailable if the peer has no handler.
  using QueryCallback = UniqueFunction<void(const Status&, std::string_view answer)>;
  void query_node(NodeId peer, std::string_view node_query, Duration timeout, QueryCallback done);
  void set_query_handler(UniqueFunction<std::string(std::string_view node_query)> query_handler) {
    query_handler_ = std::move(query_handler);
  }

  // ---- for the node -----------------------------------------------------------------------------
  // Sets the callback that looks up, in the cluster map, which nodes have a replica of a group.
  void set_replica_lookup(UniqueFunction<std::vector<NodeId>(GroupId)> replica_lookup) {
    replica_lookup_ = std::move(replica_lookup);
  }
  [[nodiscard]] rpc::RpcEndpoint& rpc_endpoint() { return rpc_; }
  void on_link(NodeId peer, bool up);
  void on_leader_changed(GroupId id) {
    monitor_.on_replica_changed(id);
    ordered_forwarder_.on_leader_changed();
    session_forwarder_.on_leader_changed();
  }
  void tick() {
    ordered_forwarder_.tick(context_.now);
    session_forwarder_.tick(context_.now);
  }
  // Fails the requests that wait for a leader.
  void fail_waiting(const Status& status) {
    ordered_forwarder_.fail_all(status);
    session_forwarder_.fail_waiting(status);
  }
  // True if no request is waiting, so that tick() has nothing to do.
  [[nodiscard]] bool is_idle() const {
    return ordered_forwarder_.waiting_count() == 0 && session_forwarder_.is_idle();
  }

 private:
  // The implementation of ForwarderDelegate.
  [[nodiscard]] bool try_serve_locally(ForwardedRequest& request) override;
  [[nodiscard]] bool has_unresolved_proposals(GroupId id) override;
  void mark_overtaken(GroupId id) override;
  [[nodiscard]] NodeId leader_of(GroupId id) override;
  [[nodiscard]] bool peer_alive(NodeId peer) const override;
  [[nodiscard]] Duration round_trip() const override;
  [[nodiscard]] std::vector<NodeId> replicas_of(GroupId id) override;
  [[nodiscard]] NodeId nearer_replica_of(GroupId id) override;
  [[nodiscard]] NodeId next_follower_of(GroupId id) override;
  void call(NodeId target, std::string request, Duration timeout, QueryCallback done) override;
  [[nodiscard]] Instant now() const override { return context_.clock.now(); }

  // The implementation of LargeRequestPacer::Delegate.
  [[nodiscard]] bool is_leader(GroupId id) const override;
  [[nodiscard]] state::LocalReadView peek(GroupId id, state::ServiceId service,
                                          bool require_idle) override;
  void resume_request(std::unique_ptr<ForwardedRequest> request) override;

  // Returns the local replica if it can propose the command now, or null if the command must be
  // forwarded.
  [[nodiscard]] Group* local_proposer_for(const state::Command& command) const;
  // Returns null unless `id` is a volatile group that this node can serve.
  [[nodiscard]] VolatileReplica* local_volatile_replica(GroupId id) const;
  [[nodiscard]] Group* find_raft_group(GroupId id) const;
  [[nodiscard]] bool try_serve_volatile(ForwardedRequest& request);
  // Moves the body and the callback of a request that this node will serve into a read.
  [[nodiscard]] WaitingRead take_as_waiting_read(ForwardedRequest& request);
  // Like try_serve_locally(), for a cache value that exists only in the leader's memory.
  void on_call(NodeId from, std::string_view bytes, rpc::RpcEndpoint::ResponseHandle answer);
  void forward(std::unique_ptr<ForwardedRequest> command);
  // True if refuses_clients() applies to a read, because the group may have newer data than this
  // node had when it last heard of the users' rights.
  [[nodiscard]] bool refuses_read(GroupId id, state::ReadMode mode) const;
  [[nodiscard]] Status check_attempt(const ForwardedRequest& request) const override;
  void recheck_rights_on_completion(const state::Query& query, state::Done& done) const;
  void refuse_client(GroupId id, state::Done& done) const;
  void watch_for_timeout(ForwardedRequest& command);
  void send_notification(NodeId peer, GroupId id, std::string notification) override;
  // Serves a request of a peer, or tells the peer to try the leader.
  void serve_or_redirect(ForwardedRequest& request);
  // Returns the consistency for a local read: normally `requested_mode`, but eventual if the group
  // has had no leader for a while and Options::minority_read_service allows stale reads.
  [[nodiscard]] state::ReadMode effective_read_mode(GroupId id, state::ServiceId service,
                                                    state::ReadMode requested_mode) const;

  Context& context_;
  const state::Registry& registry_;
  Replicas& replicas_;
  Peers& peers_;
  TurnScheduler& scheduler_;
  const Status& failure_;
  const Bootstrapper& bootstrapper_;
  rpc::Outbox& outbox_;
  ResponseWindows response_windows_{ResponseWindows::kNodeWindowBytes};
  rpc::RpcEndpoint rpc_;
  OrderedForwarder ordered_forwarder_;
  SessionForwarder session_forwarder_;
  LargeRequestPacer pacer_;
  GroupMonitor monitor_;
  std::map<GroupId, uint32_t> follower_read_counts_;  // see next_follower_of()
  Instant serves_clients_until_ = Instant::never();
  UniqueFunction<std::vector<NodeId>(GroupId)> replica_lookup_;
  UniqueFunction<std::string(std::string_view)> query_handler_;
};

}  // namespace quorate::node
