// SPDX-License-Identifier: Apache-2.0
#include "node/request/request_dispatcher.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "meta/types.h"
#include "node/replica/replicas.h"
#include "node/replica/turn_scheduler.h"
#include "node/runtime/peers.h"
#include "raft/config_change.h"
#include "state/claim.h"

namespace quorate::node {

RequestDispatcher::RequestDispatcher(const Environment& environment, Context& context,
                                     const Dependencies& deps, uint64_t incarnation)
    : context_(context),
      registry_(environment.registry),
      replicas_(deps.replicas),
      peers_(deps.peers),
      scheduler_(deps.scheduler),
      failure_(deps.failure),
      bootstrapper_(deps.bootstrapper),
      outbox_(deps.outboxes.ordered()),
      rpc_(environment.clock, environment.timer, outbox_),
      ordered_forwarder_(*this, context.options.id),
      session_forwarder_(
          *this, environment.registry, context.counters,
          {context.options.id,
           state::session_of_node(mix64(incarnation) + mix64(context.options.id.value()))}),
      pacer_(context, *this),
      monitor_(context, {*this, deps.replicas, deps.scheduler, deps.listeners, deps.flushes}) {
  rpc_.set_handler(
      [this](NodeId from, std::string_view request, rpc::RpcEndpoint::ResponseHandle answer) {
        on_call(from, request, std::move(answer));
      });
}

void RequestDispatcher::propose(const state::Command& command, state::Done&& done) {
  if (refuses_clients() && !command.is_internal) {
    return refuse_client(command.group, done);
  }
  if (pacer_.try_defer(command, done)) {
    return;
  }
  if (Group* const group = local_proposer_for(command); group != nullptr) {
    return group->write_path().add(command, std::move(done), context_.now + command.timeout);
  }
  if (VolatileReplica* const replica = local_volatile_replica(command.group);
      replica != nullptr && !ordered_forwarder_.has_retry_queue(command.group)) {
    return replica->propose(command, std::move(done), context_.now + command.timeout);
  }
  forward(make_forwarded(command, now() + command.timeout, std::move(done)));
}

void RequestDispatcher::query(const state::Query& query, state::Done done) {
  recheck_rights_on_completion(query, done);
  if (query.is_internal || refuses_clients() || !pacer_.try_defer(query, done)) {
    ordered_forwarder_.start(
        make_forwarded(ForwardKind::kQuery, query, now() + query.timeout, std::move(done)));
  }
}

// An eventual read is harmless if the replica has received nothing since the refusal began. It is
// also harmless in the meta group: a replica that has missed a revocation has no later entry
// either.
bool RequestDispatcher::refuses_read(GroupId id, state::ReadMode mode) const {
  if (!refuses_clients()) {
    return false;
  }
  const Group* const group = replicas_.find(id);
  if (mode.consistency != state::Consistency::kEventual || group == nullptr ||
      !group->state().is_usable() || !group->may_serve_reads()) {
    return true;
  }
  const auto leaderless_entry = replicas_.leaderless().find(id);
  const bool is_cut_off = group->raft().leader().none() &&
                          leaderless_entry != replicas_.leaderless().end() &&
                          leaderless_entry->second <= serves_clients_until_;
  return !is_cut_off && id != meta::kMetaGroup;
}

Status RequestDispatcher::check_attempt(const ForwardedRequest& request) const {
  if (!refuses_clients() || request.is_internal ||
      (request.kind == ForwardKind::kQuery &&
       !refuses_read(request.group,
                     effective_read_mode(request.group, request.service, request.mode)))) {
    return Status::success();
  }
  return Status(Code::kUnavailable, kRightsUnconfirmed);
}

void RequestDispatcher::refuse_client(GroupId id, state::Done& done) const {
  done(Status(Code::kUnavailable, kRightsUnconfirmed), {}, {id, {}, {}, context_.options.id});
}

// Routes a request that was delayed by throttling (LargeRequestPacer). Routing comes after the
// delay, because the leader may change in the meantime.
void RequestDispatcher::resume_request(std::unique_ptr<ForwardedRequest> request) {
  if (request->origin_node.none() && !check_attempt(*request).ok()) {
    return refuse_client(request->group, request->done);
  }
  if (request->kind != ForwardKind::kCommand) {
    return request->origin_node.none() ? ordered_forwarder_.start(std::move(request))
                                       : serve_or_redirect(*request);
  }
  const state::Command command = command_of(*request, context_.now);
  if (Group* const group = local_proposer_for(command); group != nullptr) {
    return group->write_path().add(command, std::move(request->done), request->deadline);
  }
  forward(std::move(request));
}

// Returns the local replica if it is the leader and can propose the command now, or else null. A
// command must not overtake earlier commands of its group that wait in the forwarder for a retry.
// Commands that the node retries automatically (kOwnSession) are exempt, because they may be
// applied in any order.
Group* RequestDispatcher::local_proposer_for(const state::Command& command) const {
  Group* const group = replicas_.find(command.group);
  const bool can_propose =
      group != nullptr && group->is_leader() && failure_.ok() &&
      (command.session == state::kOwnSession || !ordered_forwarder_.has_retry_queue(command.group));
  return can_propose ? group : nullptr;
}

VolatileReplica* RequestDispatcher::local_volatile_replica(GroupId id) const {
  Group* const group = state::is_volatile(id) ? find_raft_group(id) : nullptr;
  if (group == nullptr || !failure_.ok()) {
    return nullptr;
  }
  return group->volatile_replica();
}

Group* RequestDispatcher::find_raft_group(GroupId id) const {
  return replicas_.find(state::raft_group_of(id));
}

void RequestDispatcher::forward(std::unique_ptr<ForwardedRequest> command) {
  ASSERT(command->kind == ForwardKind::kCommand);
  if (command->origin_node.none()) {
    ++context_.counters.forwarded;
  }
  if (context_.active_level < state::kClaimLevel) {
    command->claim.clear();
  }
  watch_for_timeout(*command);
  if (command->session == state::kOwnSession && command->origin_node.none()) {
    session_forwarder_.start(std::move(command));
  } else {
    ordered_forwarder_.start(std::move(command));
  }
}

// Makes a forwarded write report its timeout.
void RequestDispatcher::watch_for_timeout(ForwardedRequest& command) {
  const std::string_view body =
      state::without_substitute_prefix(state::without_routing(command.body));
  if (registry_.has(command.service) &&
      registry_.empty_machine(command.service).execution_mode_of(body) ==
          state::ExecutionMode::kSpeculative) {
    return;
  }
  command.done = [this, group = command.group, started_at = now(), done = std::move(command.done)](
                     const Status& status, std::string_view answer,
                     const state::AnswerOrigin& origin) mutable {
    if (!status.ok()) {
      report_timeout(group, {started_at});
    }
    done(status, answer, origin);
  };
}

void RequestDispatcher::report_timeout(GroupId id, const TimedOutRequest& request) {
  constexpr Duration kTimeout = Duration::seconds(2);
  id = state::raft_group_of(id);
  const Group* const group = replicas_.find(id);
  if (now() - request.started_at < TimedOutRequests::kWaitMin ||
      (group != nullptr && !group->timeout_affects_readiness(request))) {
    return;
  }
  if (group != nullptr && !request.may_be_self_inflicted) {
    context_.timed_out_requests.latest[id] = now();
    return;
  }
  const std::string query = encode_timeout_query(request, now());
  read(ForwardKind::kQuery, {id, state::ServiceId::kNode, {}, query, kTimeout},
       [this, id](const Status& status, std::string_view answer, const state::AnswerOrigin&) {
         // A node without a replica has no other way to notice that the group has no leader.
         const bool is_leaderless =
             status.code() == Code::kUnavailable && replicas_.find(id) == nullptr;
         if (is_leaderless || (status.ok() && state::code_of(answer) == Code::kOk)) {
           context_.timed_out_requests.latest[id] = now();
         }
       });
}

Term RequestDispatcher::leader_term(GroupId id) const { return replicas_.leader_term(id); }

bool RequestDispatcher::is_leader(GroupId id) const { return !leader_term(id).none(); }

void RequestDispatcher::read(ForwardKind kind, const state::Query& query, state::Done done) {
  recheck_rights_on_completion(query, done);
  ordered_forwarder_.start(make_forwarded(kind, query, now() + query.timeout, std::move(done)));
}

// A read can wait in the local replica until the node has reconnected, and then return new data.
void RequestDispatcher::recheck_rights_on_completion(const state::Query& query,
                                                     state::Done& done) const {
  if (query.is_internal || serves_clients_until_ == Instant::never()) {
    return;
  }
  done = [this, id = query.group, service = query.service, mode = query.mode,
          done = std::move(done)](const Status& status, std::string_view answer,
                                  const state::AnswerOrigin& origin) mutable {
    if (status.ok() && refuses_read(id, effective_read_mode(id, service, mode))) {
      return refuse_client(id, done);
    }
    done(status, answer, origin);
  };
}

void RequestDispatcher::reroute_command(const state::Command& command, state::Done done,
                                        RerouteOptions options) {
  if (MUTANT(peer_commands_are_forwarded) && !command.origin_node.none()) {
    return reroute_command({command.group, command.service, {}, 0, command.body}, std::move(done),
                           options);
  }
  const bool is_local = command.origin_node.none();
  if (is_local && command.session == state::kOwnSession) {
    ++context_.counters.forwarded;
    return session_forwarder_.start(make_forwarded(command, options.deadline, std::move(done)));
  }
  // A session deduplicates the retries of the SessionForwarder that sent the command, on this node
  // or another. Only that SessionForwarder may send the command again.
  if (!command.session.none()) {
    return done(kDeposedError, {}, {command.group, {}, {}, context_.options.id});
  }
  if (is_local) {
    ++context_.counters.forwarded;
  }
  ordered_forwarder_.requeue(make_forwarded(command, options.deadline, std::move(done)),
                             options.to_front);
}

// The read counts as internal, because the callback of a client's read already includes
// recheck_rights_on_completion().
void RequestDispatcher::forward_read(GroupId id, WaitingRead waiting) {
  const Duration remaining = waiting.deadline - context_.clock.now();
  read(ForwardKind::kQuery,
       {id, waiting.service, {}, waiting.body, remaining, waiting.user, /*is_internal=*/true},
       std::move(waiting.done));
}

state::LocalReadView RequestDispatcher::read_local(GroupId id, state::ServiceId service,
                                                   state::ReadMode mode) {
  Group* const group = replicas_.find(id);
  if (group == nullptr) {
    VolatileReplica* const replica = local_volatile_replica(id);
    if (replica == nullptr || refuses_clients()) {
      return {};
    }
    return replica->local_read_view(service);
  }
  mode = effective_read_mode(id, service, mode);
  state::LocalReadView read = !failure_.ok() || !group->may_serve_reads() || refuses_read(id, mode)
                                  ? state::LocalReadView{}
                                  : group->read_path().local_read_view(service, mode);
  if (read.machine == nullptr) {
    read.now = group->state().time_at(context_.now);
  }
  return read;
}

state::LocalReadView RequestDispatcher::peek(GroupId id, state::ServiceId service,
                                             bool require_idle) {
  Group* const group = replicas_.find(id);
  if (group == nullptr) {
    return state::LocalReadView{};
  }
  return group->state().peek(service, require_idle);
}

// Downgrades a read to eventual consistency if Options::minority_read_service allows it and the
// group has had no leader for a few seconds. The exception is a replica that has not seen any
// leader since startup, because that replica may not have replayed its log yet.
state::ReadMode RequestDispatcher::effective_read_mode(GroupId id, state::ServiceId service,
                                                       state::ReadMode requested_mode) const {
  constexpr Duration kElectionGracePeriod = Duration::seconds(2);
  if (context_.options.minority_read_service != service || !requested_mode.allows_minority) {
    return requested_mode;
  }
  const auto leaderless_entry = replicas_.leaderless().find(id);
  const bool is_cut_off =
      leaderless_entry != replicas_.leaderless().end() && leaderless_entry->second != Instant() &&
      context_.now - leaderless_entry->second >= kElectionGracePeriod + round_trip() * 8;
  if (is_cut_off) {
    return state::ReadMode{state::Consistency::kEventual, {}};
  }
  return requested_mode;
}

bool RequestDispatcher::try_serve_locally(ForwardedRequest& request) {
  if (state::is_volatile(request.group)) {
    return try_serve_volatile(request);
  }
  Group* const group = replicas_.find(request.group);
  if (group == nullptr || !failure_.ok() || bootstrapper_.awaits_initial_members()) {
    return false;
  }
  // A replica halts if it cannot apply a committed entry or a snapshot. Its state is then stale, so
  // the request must go to the leader. If the group has had no leader for several election timeouts
  // since the halt, the request fails at once.
  if (group->state().is_halted()) {
    const Status status = replicas_.check_not_halted(request.group);
    if (!status.ok()) {
      std::exchange(request.done, {})(status, {}, {request.group, {}, {}, context_.options.id});
    }
    return !status.ok();
  }
  if (request.kind == ForwardKind::kCommand) {
    if (!group->is_leader()) {
      return false;
    }
    group->write_path().add(command_of(request, context_.now), std::move(request.done),
                            request.deadline);
    return true;
  }
  // Only this node's own clients may fall back to stale reads while there is no leader.
  if (request.kind == ForwardKind::kQuery && request.origin_node.none()) {
    request.mode = effective_read_mode(request.group, request.service, request.mode);
  }
  // A linearizable read on a follower would need a round trip to the leader anyway, so forward it.
  const bool is_heartbeat = request.kind == ForwardKind::kHeartbeat;
  const bool needs_leader =
      is_heartbeat || request.mode.consistency == state::Consistency::kLinearizable;
  if (needs_leader ? !group->is_leader() : !group->may_serve_reads()) {
    return false;
  }
  WaitingRead read = take_as_waiting_read(request);
  if (is_heartbeat) {
    group->write_path().heartbeat(std::move(read));
  } else {
    group->query(std::move(read), request.mode);
  }
  return true;
}

bool RequestDispatcher::try_serve_volatile(ForwardedRequest& request) {
  VolatileReplica* const replica = local_volatile_replica(request.group);
  if (replica == nullptr) {
    return false;
  }
  if (request.kind == ForwardKind::kCommand) {
    replica->propose(command_of(request, context_.now), std::move(request.done), request.deadline);
  } else if (request.kind == ForwardKind::kHeartbeat) {
    replica->heartbeat(take_as_waiting_read(request));
  } else {
    replica->query(take_as_waiting_read(request));
  }
  return true;
}

WaitingRead RequestDispatcher::take_as_waiting_read(ForwardedRequest& request) {
  if (request.mode.wants_notification && !request.origin_node.none()) {
    monitor_.add_subscriber(request.group, request.origin_node);
  }
  WaitingRead read;
  read.service = request.service;
  read.body = std::move(request.body);
  read.done = std::move(request.done);
  read.deadline = request.deadline;
  read.user = request.user;
  read.origin_node = request.origin_node;
  if (request.kind == ForwardKind::kCacheFetch) {
    read.caching_node = request.origin_node.none() ? context_.options.id : request.origin_node;
  }
  return read;
}

bool RequestDispatcher::has_unresolved_proposals(GroupId id) {
  Group* const group = replicas_.find(id);
  return group != nullptr && group->write_path().has_unresolved_proposals();
}

void RequestDispatcher::mark_overtaken(GroupId id) {
  if (Group* const group = replicas_.find(id); group != nullptr) {
    group->write_path().proposals().mark_overtaken();
  }
}

NodeId RequestDispatcher::leader_of(GroupId id) {
  const Group* const group = find_raft_group(id);
  if (group == nullptr ||
      (group->placement() != Group::Placement::kAssigned && !group->is_leader())) {
    return NodeId();  // a replica may be removed unawares, and then hears of no elections
  }
  return group->raft().leader();
}

std::vector<NodeId> RequestDispatcher::replicas_of(GroupId id) {
  // Collect the nodes that may have a replica, because any of them can name the leader. The local
  // replica's list of voters may be empty or stale, so add the nodes from the cluster map. If
  // neither source names a node and the cluster is already founded, fall back to all peers.
  id = state::raft_group_of(id);
  const Group* const group = replicas_.find(id);
  std::vector<NodeId> replicas;
  if (group != nullptr) {
    replicas = group->raft().config().voters;
  }
  for (const NodeId node : replica_lookup_ ? replica_lookup_(id) : std::vector<NodeId>()) {
    if (!std::ranges::contains(replicas, node)) {
      replicas.push_back(node);
    }
  }
  if (replicas.empty() && !bootstrapper_.is_pending()) {
    return peers_.all();
  }
  return replicas;
}

// Chooses a node for a read that accepts stale data. Returns the nearest live peer that has a
// replica of the group and less than half the leader's round trip time, or zero if there is none.
// Assumes that replicas_of() lists the leader first.
NodeId RequestDispatcher::nearer_replica_of(GroupId id) {
  std::vector<NodeId> replicas;
  if (round_trip() > Duration() && !state::is_volatile(id)) {
    replicas = replicas_of(id);
  }
  NodeId nearest;
  Duration limit;
  if (!replicas.empty()) {
    limit = peers_.round_trip_times().effective_rtt(replicas.front()) / 2;
  }
  for (const NodeId replica : replicas) {
    if (replica != context_.options.id && peer_alive(replica) &&
        peers_.round_trip_times().effective_rtt(replica) < limit) {
      nearest = replica;
      limit = peers_.round_trip_times().effective_rtt(replica);
    }
  }
  return nearest;
}

// The leader is left out, because it has the writes and all requests for a read index.
NodeId RequestDispatcher::next_follower_of(GroupId id) {
  std::vector<NodeId> followers = replicas_of(id);
  if (followers.empty() || state::is_volatile(id) || replicas_.find(id) != nullptr) {
    return NodeId();
  }
  const NodeId leader = followers.front();
  const rpc::RoundTripTimes& times = peers_.round_trip_times();
  std::erase_if(followers, [&](NodeId node) {
    return node == leader || !peer_alive(node) || peers_.report_of(node).is_behind ||
           times.effective_rtt(node) > times.effective_rtt(leader);
  });
  if (followers.empty()) {
    return NodeId();
  }
  return followers[follower_read_counts_[id]++ % followers.size()];
}

bool RequestDispatcher::peer_alive(NodeId peer) const { return peers_.is_alive(peer); }

Duration RequestDispatcher::round_trip() const { return peers_.round_trip_times().max_rtt(); }

void RequestDispatcher::call(NodeId target, std::string request, Duration timeout,
                             UniqueFunction<void(const Status&, std::string_view)> done) {
  rpc_.call(target, request, timeout, std::move(done));
  scheduler_.schedule();
}

void RequestDispatcher::send_notification(NodeId peer, GroupId id, std::string notification) {
  constexpr Duration kTimeout = Duration::seconds(1);
  ForwardedRequest request;
  request.kind = ForwardKind::kNotification;
  request.group = id;
  request.body = std::move(notification);
  call(peer, encode_request(request, kTimeout), kTimeout, [](const Status&, std::string_view) {});
}

void RequestDispatcher::on_link(NodeId peer, bool up) {
  if (up) {
    return rpc_.on_link_up(peer);
  }
  rpc_.on_link_down(peer);
  monitor_.on_link_down(peer);
  scheduler_.schedule();
}

void RequestDispatcher::query_node(NodeId peer, std::string_view node_query, Duration timeout,
                                   QueryCallback done) {
  call(peer, encode_node_query(node_query), timeout,
       [done = std::move(done)](const Status& status, std::string_view bytes) mutable {
         const Result<ForwardAnswer> answer =
             status.ok() ? decode_answer(bytes) : Result<ForwardAnswer>(status);
         done(answer.ok() ? answer->status : answer.status(), answer.ok() ? answer->answer : "");
       });
}

void RequestDispatcher::on_call(NodeId from, std::string_view bytes,
                                rpc::RpcEndpoint::ResponseHandle answer) {
  if (const std::optional<std::string_view> node_query = decode_node_query(bytes)) {
    Status status;
    if (!query_handler_) {
      status = Status(Code::kUnavailable, "this node has no handler for the request");
    }
    const std::string handler_reply = query_handler_ ? query_handler_(*node_query) : "";
    answer(encode_answer({status, {}, {}, handler_reply}));
    return;
  }
  Result<ForwardedRequest> decoded = decode_request(bytes, context_.clock.now());
  if (!decoded.ok()) {
    ++context_.counters.messages_bad;
    answer(encode_answer({decoded.status(), {}, {}, {}}));
    return;
  }
  if (decoded->kind == ForwardKind::kNotification) {
    monitor_.on_notification(from, decoded->group, decoded->body);
    scheduler_.schedule();
    answer(encode_answer({}));
    return;
  }
  peers_.mark_active(from);
  ForwardedRequest& request = *decoded;
  request.origin_node = from;
  // A forwarded command is never forwarded again. If this node cannot serve it, the response names
  // the leader, and the sender retries there.
  request.done = [this, id = request.group, answer = std::move(answer)](
                     const Status& status, std::string_view response_bytes,
                     const state::AnswerOrigin& origin) mutable {
    const NodeId leader = status.code() == Code::kNotLeader ? leader_of(id) : NodeId();
    answer(encode_answer({status, leader, origin, response_bytes}));
  };
  // A peer with a replica has throttled its large reads itself.
  const Group* const group = replicas_.find(request.group);
  const bool is_paced = request.kind == ForwardKind::kCommand ||
                        (request.kind == ForwardKind::kQuery && group != nullptr &&
                         !raft::is_member(group->raft().config(), from));
  if (!is_paced || !pacer_.try_defer(request)) {
    serve_or_redirect(request);
  }
}

void RequestDispatcher::serve_or_redirect(ForwardedRequest& request) {
  if (!try_serve_locally(request)) {
    request.done(Status(Code::kNotLeader, "this node does not lead the group"), {},
                 {request.group, {}, {}, context_.options.id});
  }
}

}  // namespace quorate::node
