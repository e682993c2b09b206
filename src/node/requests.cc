// SPDX-License-Identifier: Apache-2.0
// The requests of clients and of other nodes: served here, or forwarded.
#include <algorithm>
#include <utility>

#include "node/caching.h"
#include "node/node.h"

namespace quorate::node {

void Node::propose(const service::Command& command, service::Done done) {
  Group* const here = group(command.group);
  const bool leads = here != nullptr && here->leads();
  const bool must_enter = entrance_.must_wait(command, leads);
  if (leads && !must_enter && failure_.ok() &&
      (command.session == service::kOwnSession || !forwarder_.has_line(command.group))) {
    here->propose(command, std::move(done), now_ + command.timeout);
    return;
  }
  auto request = to_forward(command, Shell::clock.now() + command.timeout, std::move(done));
  if (must_enter) {
    forward_in_turn(std::move(request));
    return;
  }
  ++Shell::counters.forwarded;
  forward(std::move(request));
}

void Node::forward(std::unique_ptr<Forwarded> command) {
  command->session == service::kOwnSession ? repeater_.start(std::move(command))
                                           : forwarder_.start(std::move(command));
}

void Node::forward_in_turn(std::unique_ptr<Forwarded> command) {
  const service::Command view = command_of(*command, now());
  service::Done done = std::move(command->done);
  entrance_.add(view, std::move(done),
                [this, command = std::move(command)](service::Done counted) mutable {
                  command->done = std::move(counted);
                  forward(std::move(command));
                });
}

Term Node::term_led(GroupId id) const {
  const Group* const here = group(id);
  return here != nullptr && here->leads() ? here->raft().term() : Term();
}

void Node::propose_here(const service::Command& command, Instant deadline) {
  const auto ignore = [](const Status&, std::string_view, const service::Origin&) {};
  group(command.group)->propose(command, ignore, deadline);
}

void Node::query(const service::Query& query, service::Done done) {
  forward_read(ForwardKind::kQuery, query, std::move(done));
}

void Node::heartbeat(const service::Query& beat, service::Done done) {
  forward_read(ForwardKind::kHeartbeat, beat, std::move(done));
}

void Node::forward_read(ForwardKind kind, const service::Query& query, service::Done done) {
  auto request = std::make_unique<Forwarded>();
  request->kind = kind;
  request->group = query.group;
  request->service = query.service;
  request->mode = query.mode;
  request->body = std::string(query.body);
  request->deadline = Shell::clock.now() + query.timeout;
  request->done = std::move(done);
  forwarder_.start(std::move(request));
}

void Node::take_back(GroupId id, const service::BatchCommand& command, service::Done done,
                     TakenBack how) {
  const bool is_own = command.session == service::kOwnSession;
  if (!is_own && service::is_of_node(command.session)) {
    done(Status(Code::kNotLeader, "this node does not lead the group any more"), {},
         {id, {}, {}, options_.id});
    return;
  }
  ++Shell::counters.forwarded;
  auto request = to_forward({id,
                             command.service,
                             command.session,
                             command.sequence,
                             command.body,
                             {},
                             command.key,
                             command.level},
                            how.deadline, std::move(done));
  is_own ? repeater_.start(std::move(request))
         : forwarder_.take_back(std::move(request), how.first);
}

void Node::hand_on(GroupId id, WaitingRead read) {
  const Duration left = read.deadline - Shell::clock.now();
  if (!read.keeper.none()) {
    read.done = Caching::without_keeping(std::move(read.done));
  }
  forward_read(ForwardKind::kQuery, {id, read.service, {}, read.body, left}, std::move(read.done));
}

service::LocalRead Node::look(GroupId id, service::ServiceId service) {
  Group* const here = group(id);
  return here == nullptr || !failure_.ok() ? service::LocalRead{} : here->look(service);
}

service::LocalRead Node::read_here(GroupId id, service::ServiceId service, service::ReadMode mode) {
  Group* const here = group(id);
  return here == nullptr || !failure_.ok() ? service::LocalRead{}
                                           : here->read_here(service, mode_of(id, service, mode));
}

service::LocalRead Node::read_if_leader(GroupId id, service::ServiceId service) {
  const Group* const here = group(id);
  return here != nullptr && here->leads()
             ? read_here(id, service, {service::Consistency::kEventual, {}})
             : service::LocalRead{};
}

// A replica that never had a leader in this process may not have replayed its log.
service::ReadMode Node::mode_of(GroupId id, service::ServiceId service,
                                service::ReadMode asked) const {
  constexpr Duration kElectionsTake = Duration::seconds(2);
  if (options_.minority_reads != service ||
      asked.consistency != service::Consistency::kLinearizable) {
    return asked;
  }
  const auto since = leaderless_.find(id);
  const bool is_cut_off = since != leaderless_.end() && since->second != Instant() &&
                          now_ - since->second >= kElectionsTake + round_trip() * 8;
  return is_cut_off ? service::ReadMode{service::Consistency::kEventual, {}} : asked;
}

GroupId Node::group_of_slot(uint16_t slot) const {
  ASSERT(slot < kSlots && identity_.groups > 0);
  return GroupId(1 + share_of_slot(slot, identity_.groups));
}

bool Node::serve_here(Forwarded& request) {
  Group* const here = group(request.group);
  // A witness has no state to answer from, and a halted replica none that is up to date.
  if (here == nullptr || !failure_.ok() || options_.raft.witness || here->is_halted() ||
      awaits_founders()) {
    return false;
  }
  if (request.kind == ForwardKind::kLook || request.kind == ForwardKind::kChange) {
    return serve_at_home(request);
  }
  if (request.kind == ForwardKind::kCommand) {
    if (!here->leads()) {
      return false;
    }
    here->propose(command_of(request, now_), std::move(request.done), request.deadline);
    return true;
  }
  // The setting only holds for this node's own clients.
  if (request.kind == ForwardKind::kQuery && request.asked_by.none()) {
    request.mode = mode_of(request.group, request.service, request.mode);
  }
  // Another replica's linearizable answer needs the leader either way: let the leader answer.
  const bool is_beat = request.kind == ForwardKind::kHeartbeat;
  if ((is_beat || request.mode.consistency == service::Consistency::kLinearizable) &&
      !here->leads()) {
    return false;
  }
  WaitingRead read;
  read.service = request.service;
  read.body = std::move(request.body);
  read.done = std::move(request.done);
  read.deadline = request.deadline;
  if (request.kind == ForwardKind::kFetch) {
    read.keeper = request.asked_by.none() ? options_.id : request.asked_by;
  }
  if (is_beat) {
    here->heartbeat(std::move(read));
  } else {
    here->query(std::move(read), request.mode);
  }
  return true;
}

bool Node::outcome_open(GroupId id) {
  const Group* const here = group(id);
  return here != nullptr && here->outcome_open();
}

void Node::overtake(GroupId id) {
  if (Group* const here = group(id); here != nullptr) {
    here->overtake();
  }
}

NodeId Node::leader_of(GroupId id) {
  const Group* const here = group(id);
  return here == nullptr ? NodeId() : here->raft().leader();
}

std::vector<NodeId> Node::holders_of(GroupId id) {
  // Every replica can name the leader. A replica here that is still empty, or that the group has
  // let go, knows less than the map, which every node has. A founder may not even know the groups.
  const Group* const here = group(id);
  std::vector<NodeId> holders;
  if (here != nullptr) {
    holders = here->raft().config().voters;
  }
  for (const NodeId node : routes_ ? routes_(id) : std::vector<NodeId>()) {
    if (std::find(holders.begin(), holders.end(), node) == holders.end()) {
      holders.push_back(node);
    }
  }
  return holders.empty() && !founding_ ? peers_ : holders;
}

void Node::call(NodeId target, std::string request, Duration timeout,
                UniqueFunction<void(const Status&, std::string_view)> done) {
  calls_.call(target, request, timeout, std::move(done));
  schedule_turn();
}

void Node::ask(NodeId peer, std::string_view question, Duration timeout, Told done) {
  call(peer, encode_question(question), timeout,
       [done = std::move(done)](const Status& status, std::string_view bytes) mutable {
         const Result<ForwardAnswer> answer =
             status.ok() ? decode_answer(bytes) : Result<ForwardAnswer>(status);
         done(answer.ok() ? answer->status : answer.status(), answer.ok() ? answer->answer : "");
       });
}

void Node::on_call(NodeId from, std::string_view bytes, rpc::Calls::Answer answer) {
  if (const std::optional<std::string_view> question = decode_question(bytes)) {
    const Status status = answerer_ ? Status() : Status(Code::kUnavailable, "nobody answers here");
    const std::string told = answerer_ ? answerer_(*question) : "";
    answer(encode_answer({status, {}, {}, told}));
    return;
  }
  Result<Forwarded> decoded = decode_request(bytes, Shell::clock.now());
  if (!decoded.ok()) {
    ++Shell::counters.messages_bad;
    answer(encode_answer({decoded.status(), {}, {}, {}}));
    return;
  }
  ++Shell::counters.forwarded_served;
  note_partner(from);
  Forwarded& request = *decoded;
  request.asked_by = from;
  // Shared by the two ways in which it can be answered; exactly one of them happens.
  auto reply = std::make_shared<rpc::Calls::Answer>(std::move(answer));
  const GroupId id = request.group;
  request.done = [reply](const Status& status, std::string_view bytes_out,
                         const service::Origin& origin) {
    (*reply)(encode_answer({status, {}, origin, bytes_out}));
  };
  const bool leads = group(id) != nullptr && group(id)->leads();
  if (request.kind == ForwardKind::kCommand &&
      entrance_.must_wait(command_of(request, now_), leads)) {
    forward_in_turn(std::make_unique<Forwarded>(std::move(request)));
    return;
  }
  if (!serve_here(request)) {
    const service::Origin origin{id, {}, {}, options_.id};
    (*reply)(encode_answer({Status(Code::kNotLeader, "this node does not lead the group"),
                            leader_of(id),
                            origin,
                            {}}));
  }
}

}  // namespace quorate::node
