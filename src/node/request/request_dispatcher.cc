// SPDX-License-Identifier: Apache-2.0
#include "node/request/request_dispatcher.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/prng.h"
#include "meta/types.h"
#include "node/replica/replicas.h"
#include "node/replica/turn_scheduler.h"
#include "node/runtime/peers.h"

namespace quorate::node {

RequestDispatcher::RequestDispatcher(const Environment& world, Context& context,
                                     const Dependencies& deps, uint64_t incarnation)
    : context_(context),
      registry_(world.registry),
      replicas_(deps.replicas),
      peers_(deps.peers),
      turns_(deps.turns),
      failure_(deps.failure),
      bootstrapper_(deps.bootstrapper),
      outbox_(deps.outboxes.ordered()),
      calls_(world.clock, world.timer, outbox_),
      forwarder_(*this, context.options.id),
      retrier_(*this, world.registry, context.counters,
               {context.options.id,
                state::session_of_node(mix64(incarnation) + mix64(context.options.id.value()))}),
      pacer_(context, *this),
      notifications_(deps.listeners,
                     [this](NodeId peer, GroupId id) { send_notification(peer, id); }) {
  calls_.set_handler(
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
  if (Group* const here = taker_of(command); here != nullptr) {
    return here->writes().add(command, std::move(done), context_.now + command.timeout);
  }
  forward(to_forward(command, now() + command.timeout, std::move(done)));
}

void RequestDispatcher::query(const state::Query& query, state::Done done) {
  if (query.mode.wants_notification) {
    notifications_.expect(query.group);
  }
  recheck_on_completion(query, done);
  if (query.is_internal || refuses_clients() || !pacer_.try_defer(query, done)) {
    forwarder_.start(
        to_forward(ForwardKind::kQuery, query, now() + query.timeout, std::move(done)));
  }
}

// An eventual read is harmless if the replica has received nothing since the refusal began. It is
// also harmless in the meta group: a replica that has missed a revocation has no later entry
// either.
bool RequestDispatcher::refuses_read(GroupId id, state::ReadMode mode) const {
  if (!refuses_clients()) {
    return false;
  }
  const Group* const here = replicas_.find(id);
  if (mode.consistency != state::Consistency::kEventual || here == nullptr ||
      !here->state().is_whole()) {
    return true;
  }
  const auto since = replicas_.leaderless().find(id);
  const bool is_cut_off = here->raft().leader().none() && since != replicas_.leaderless().end() &&
                          since->second <= serves_clients_until_;
  return !is_cut_off && id != meta::kMetaGroup;
}

Status RequestDispatcher::check_attempt(const ForwardedRequest& request) const {
  if (!refuses_clients() || request.is_internal ||
      (request.kind == ForwardKind::kQuery &&
       !refuses_read(request.group, mode_of(request.group, request.service, request.mode)))) {
    return Status::success();
  }
  return Status(Code::kUnavailable, kRightsUnconfirmed);
}

void RequestDispatcher::refuse_client(GroupId id, state::Done& done) const {
  done(Status(Code::kUnavailable, kRightsUnconfirmed), {}, {id, {}, {}, context_.options.id});
}

// Routes a request that was delayed by throttling (LargeRequestPacer). Routing comes after the
// delay, because the leader may change in the meantime.
void RequestDispatcher::pass(std::unique_ptr<ForwardedRequest> request) {
  if (request->asked_by.none() && !check_attempt(*request).ok()) {
    return refuse_client(request->group, request->done);
  }
  if (request->kind != ForwardKind::kCommand) {
    return forwarder_.start(std::move(request));
  }
  const state::Command command = command_of(*request, context_.now);
  if (Group* const here = taker_of(command); here != nullptr) {
    return here->writes().add(command, std::move(request->done), request->deadline);
  }
  forward(std::move(request));
}

// Returns the local replica if it is the leader and can propose the command now, or else null. A
// command must not overtake earlier commands of its group that wait in the forwarder for a retry.
// Commands that the node retries automatically (kOwnSession) are exempt, because they may be
// applied in any order.
Group* RequestDispatcher::taker_of(const state::Command& command) const {
  Group* const here = replicas_.find(command.group);
  const bool takes = here != nullptr && here->leads() && failure_.ok() &&
                     (command.session == state::kOwnSession || !forwarder_.has_line(command.group));
  return takes ? here : nullptr;
}

void RequestDispatcher::forward(std::unique_ptr<ForwardedRequest> command) {
  ASSERT(command->kind == ForwardKind::kCommand);
  if (command->asked_by.none()) {
    ++context_.counters.forwarded;
  }
  watch_for_timeout(*command);
  if (command->session == state::kOwnSession) {
    retrier_.start(std::move(command));
  } else {
    forwarder_.start(std::move(command));
  }
}

// Makes a forwarded write report its timeout.
void RequestDispatcher::watch_for_timeout(ForwardedRequest& command) {
  const std::string_view body = state::without_stand_in(state::without_routing(command.body));
  if (registry_.has(command.service) &&
      registry_.empty(command.service).effort_of(body) == state::ExecutionMode::kSpeculative) {
    return;
  }
  command.done = [this, group = command.group, begun = now(), done = std::move(command.done)](
                     const Status& status, std::string_view answer,
                     const state::AnswerOrigin& origin) mutable {
    if (!status.ok()) {
      note_timeout(group, {begun});
    }
    done(status, answer, origin);
  };
}

void RequestDispatcher::note_timeout(GroupId id, const TimedOutRequest& request) {
  constexpr Duration kTimeout = Duration::seconds(2);
  const Group* const here = replicas_.find(id);
  if (now() - request.begun < LastTimedOutRequest::kWaitMin ||
      (here != nullptr && !here->counts_timeout(request))) {
    return;
  }
  if (here != nullptr && !request.may_be_self_inflicted) {
    context_.request_timeout = {id, now()};
    return;
  }
  const std::string query = encode_timeout_query(request, now());
  read(ForwardKind::kQuery, {id, state::ServiceId::kNode, {}, query, kTimeout},
       [this, id](const Status& status, std::string_view answer, const state::AnswerOrigin&) {
         // A node without a replica has no other way to notice that the group has no leader.
         const bool is_leaderless =
             status.code() == Code::kUnavailable && replicas_.find(id) == nullptr;
         if (is_leaderless || (status.ok() && state::code_of(answer) == Code::kOk)) {
           context_.request_timeout = {id, now()};
         }
       });
}

Term RequestDispatcher::term_led(GroupId id) const { return replicas_.term_led(id); }

bool RequestDispatcher::leads(GroupId id) const { return !term_led(id).none(); }

void RequestDispatcher::read(ForwardKind kind, const state::Query& query, state::Done done) {
  if (kind != ForwardKind::kChange) {
    recheck_on_completion(query, done);
  }
  forwarder_.start(to_forward(kind, query, now() + query.timeout, std::move(done)));
}

// A read can wait in the local replica until the node has reconnected, and then return new data.
void RequestDispatcher::recheck_on_completion(const state::Query& query, state::Done& done) const {
  if (query.is_internal || serves_clients_until_ == Instant::never()) {
    return;
  }
  done = [this, id = query.group, service = query.service, mode = query.mode,
          done = std::move(done)](const Status& status, std::string_view answer,
                                  const state::AnswerOrigin& origin) mutable {
    if (status.ok() && refuses_read(id, mode_of(id, service, mode))) {
      return refuse_client(id, done);
    }
    done(status, answer, origin);
  };
}

void RequestDispatcher::take_back(GroupId id, const state::BatchCommand& command, state::Done done,
                                  ReroutedCommand how) {
  const bool is_own = command.session == state::kOwnSession;
  // This node accepted the command but is no longer the leader. A session deduplicates the retries
  // of the node that sent the command, and only that node may retry (Retrier in forward.h). So a
  // command with a session id is rejected instead of forwarded.
  if (!is_own && !command.session.none()) {
    done(Status(Code::kNotLeader, "this node does not lead the group any more"), {},
         {id, {}, {}, context_.options.id});
    return;
  }
  ++context_.counters.forwarded;
  auto request = to_forward({id,
                             command.service,
                             command.session,
                             command.sequence,
                             command.body,
                             {},
                             command.key,
                             command.level},
                            how.deadline, std::move(done));
  if (is_own) {
    retrier_.start(std::move(request));
  } else {
    forwarder_.take_back(std::move(request), how.first);
  }
}

// The read counts as internal, because the callback of a client's read already includes
// recheck_on_completion().
void RequestDispatcher::hand_on(GroupId id, WaitingRead waiting) {
  const Duration left = waiting.deadline - context_.clock.now();
  read(ForwardKind::kQuery,
       {id, waiting.service, {}, waiting.body, left, waiting.user, /*is_internal=*/true},
       std::move(waiting.done));
}

state::LocalReadView RequestDispatcher::read_here(GroupId id, state::ServiceId service,
                                                  state::ReadMode mode) {
  Group* const here = replicas_.find(id);
  if (here == nullptr) {
    return {};
  }
  mode = mode_of(id, service, mode);
  state::LocalReadView read = !failure_.ok() || refuses_read(id, mode)
                                  ? state::LocalReadView{}
                                  : here->queries().read_here(service, mode);
  if (read.machine == nullptr) {
    read.now = here->state().time_at(context_.now);
  }
  return read;
}

state::LocalReadView RequestDispatcher::peek(GroupId id, state::ServiceId service, bool must_rest) {
  Group* const here = replicas_.find(id);
  if (here == nullptr) {
    return state::LocalReadView{};
  }
  return here->state().peek(service, must_rest);
}

// Downgrades a read to eventual consistency if Options::minority_reads allows it and the group has
// had no leader for a few seconds. The exception is a replica that has not seen any leader since
// startup, because that replica may not have replayed its log yet.
state::ReadMode RequestDispatcher::mode_of(GroupId id, state::ServiceId service,
                                           state::ReadMode asked) const {
  constexpr Duration kElectionsTake = Duration::seconds(2);
  if (context_.options.minority_reads != service || !asked.allows_minority) {
    return asked;
  }
  const auto since = replicas_.leaderless().find(id);
  const bool is_cut_off = since != replicas_.leaderless().end() && since->second != Instant() &&
                          context_.now - since->second >= kElectionsTake + round_trip() * 8;
  if (is_cut_off) {
    return state::ReadMode{state::Consistency::kEventual, {}};
  }
  return asked;
}

bool RequestDispatcher::serve_here(ForwardedRequest& request) {
  Group* const here = replicas_.find(request.group);
  if (here == nullptr || !failure_.ok() || bootstrapper_.awaits_founders()) {
    return false;
  }
  // A replica halts if it cannot apply a committed entry or a snapshot. Its state is then stale, so
  // the request must go to the leader. If the group has had no leader for several election timeouts
  // since the halt, the request fails at once.
  if (here->state().is_halted()) {
    const Status status = replicas_.check_not_halted(request.group);
    if (!status.ok()) {
      std::exchange(request.done, {})(status, {}, {request.group, {}, {}, context_.options.id});
    }
    return !status.ok();
  }
  if (request.kind == ForwardKind::kHomeRead || request.kind == ForwardKind::kChange) {
    return here->leads() && serve_from_memory(here->cache_gate(), request);
  }
  if (request.kind == ForwardKind::kCommand) {
    if (!here->leads()) {
      return false;
    }
    here->writes().add(command_of(request, context_.now), std::move(request.done),
                       request.deadline);
    return true;
  }
  // Only this node's own clients may fall back to stale reads while there is no leader.
  if (request.kind == ForwardKind::kQuery && request.asked_by.none()) {
    request.mode = mode_of(request.group, request.service, request.mode);
  }
  // A linearizable read on a follower would need a round trip to the leader anyway, so forward it.
  const bool is_heartbeat = request.kind == ForwardKind::kHeartbeat;
  if ((is_heartbeat || request.mode.consistency == state::Consistency::kLinearizable) &&
      !here->leads()) {
    return false;
  }
  if (request.mode.wants_notification && !request.asked_by.none()) {
    notifications_.promise(request.group, request.asked_by);
  }
  WaitingRead read;
  read.service = request.service;
  read.body = std::move(request.body);
  read.done = std::move(request.done);
  read.deadline = request.deadline;
  read.user = request.user;
  read.asked_by = request.asked_by;
  if (request.kind == ForwardKind::kFetch) {
    read.keeper = request.asked_by.none() ? context_.options.id : request.asked_by;
  }
  if (is_heartbeat) {
    here->heartbeat(std::move(read));
  } else {
    here->query(std::move(read), request.mode);
  }
  return true;
}

bool RequestDispatcher::serve_from_memory(CacheGate& gate, ForwardedRequest& request) const {
  if (!gate.is_caching_on()) {
    return false;
  }
  gate.serve_from_memory({request.group, std::move(request.body),
                          request.kind == ForwardKind::kChange, request.deadline,
                          request.asked_by.none() ? context_.options.id : request.asked_by,
                          std::move(request.done)});
  return true;
}

bool RequestDispatcher::outcome_open(GroupId id) {
  Group* const here = replicas_.find(id);
  return here != nullptr && here->writes().outcome_open();
}

void RequestDispatcher::overtake(GroupId id) {
  if (Group* const here = replicas_.find(id); here != nullptr) {
    here->writes().proposals().overtake();
  }
}

NodeId RequestDispatcher::leader_of(GroupId id) {
  const Group* const here = replicas_.find(id);
  if (here == nullptr) {
    return NodeId();
  }
  return here->raft().leader();
}

std::vector<NodeId> RequestDispatcher::holders_of(GroupId id) {
  // Collect the nodes that may have a replica, because any of them can name the leader. The local
  // replica's list of voters may be empty or stale, so add the nodes from the cluster map. If
  // neither source names a node and the cluster is already founded, fall back to all peers.
  const Group* const here = replicas_.find(id);
  std::vector<NodeId> holders;
  if (here != nullptr) {
    holders = here->raft().config().voters;
  }
  for (const NodeId node : routes_ ? routes_(id) : std::vector<NodeId>()) {
    if (std::find(holders.begin(), holders.end(), node) == holders.end()) {
      holders.push_back(node);
    }
  }
  if (holders.empty() && !bootstrapper_.is_pending()) {
    return peers_.all();
  }
  return holders;
}

// Chooses a node for a read that accepts stale data. Returns the nearest live peer that has a
// replica of the group and less than half the leader's round trip time, or zero if there is none.
// Assumes that holders_of() lists the leader first.
NodeId RequestDispatcher::nearer_holder_of(GroupId id) {
  std::vector<NodeId> holders;
  if (round_trip() > Duration()) {
    holders = holders_of(id);
  }
  NodeId nearest;
  Duration limit;
  if (!holders.empty()) {
    limit = peers_.distances().followed(holders.front()) / 2;
  }
  for (const NodeId holder : holders) {
    if (holder != context_.options.id && peer_alive(holder) &&
        peers_.distances().followed(holder) < limit) {
      nearest = holder;
      limit = peers_.distances().followed(holder);
    }
  }
  return nearest;
}

bool RequestDispatcher::peer_alive(NodeId peer) const { return peers_.is_alive(peer); }

Duration RequestDispatcher::round_trip() const { return peers_.distances().farthest(); }

void RequestDispatcher::call(NodeId target, std::string request, Duration timeout,
                             UniqueFunction<void(const Status&, std::string_view)> done) {
  calls_.call(target, request, timeout, std::move(done));
  turns_.schedule();
}

void RequestDispatcher::send_notification(NodeId peer, GroupId id) {
  constexpr Duration kTimeout = Duration::seconds(1);
  ForwardedRequest notification;
  notification.kind = ForwardKind::kNotification;
  notification.group = id;
  call(peer, encode_request(notification, kTimeout), kTimeout,
       [](const Status&, std::string_view) {});
}

void RequestDispatcher::on_link(NodeId peer, bool up) {
  if (up) {
    return calls_.on_link_up(peer);
  }
  calls_.on_link_down(peer);
  notifications_.on_link_down();
  turns_.schedule();
}

void RequestDispatcher::ask(NodeId peer, std::string_view question, Duration timeout, Told done) {
  call(peer, encode_question(question), timeout,
       [done = std::move(done)](const Status& status, std::string_view bytes) mutable {
         const Result<ForwardAnswer> answer =
             status.ok() ? decode_answer(bytes) : Result<ForwardAnswer>(status);
         done(answer.ok() ? answer->status : answer.status(), answer.ok() ? answer->answer : "");
       });
}

void RequestDispatcher::on_call(NodeId from, std::string_view bytes,
                                rpc::RpcEndpoint::ResponseHandle answer) {
  if (const std::optional<std::string_view> question = decode_question(bytes)) {
    Status status;
    if (!query_handler_) {
      status = Status(Code::kUnavailable, "this node has no handler for the request");
    }
    const std::string handler_reply = query_handler_ ? query_handler_(*question) : "";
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
    notifications_.on_notification(decoded->group);
    turns_.schedule();
    answer(encode_answer({}));
    return;
  }
  peers_.note_partner(from);
  ForwardedRequest& request = *decoded;
  request.asked_by = from;
  // Either request.done or the kNotLeader response below uses `reply`, never both.
  auto reply = std::make_shared<rpc::RpcEndpoint::ResponseHandle>(std::move(answer));
  const GroupId id = request.group;
  request.done = [reply](const Status& status, std::string_view bytes_out,
                         const state::AnswerOrigin& origin) {
    (*reply)(encode_answer({status, {}, origin, bytes_out}));
  };
  if (request.kind == ForwardKind::kCommand && pacer_.try_defer(request)) {
    return;
  }
  // A forwarded request is never forwarded again. If this node cannot serve it, the response names
  // the leader, and the sender retries there.
  if (!serve_here(request)) {
    const state::AnswerOrigin origin{id, {}, {}, context_.options.id};
    (*reply)(encode_answer({Status(Code::kNotLeader, "this node does not lead the group"),
                            leader_of(id),
                            origin,
                            {}}));
  }
}

void RemoteApplyNotifier::promise(GroupId group, NodeId peer) {
  if (!std::exchange(is_listening_, true)) {
    listeners_.add(*this);
  }
  promised_[group].insert(peer);
}

void RemoteApplyNotifier::expect(GroupId group) { expected_.insert(group); }

}  // namespace quorate::node
