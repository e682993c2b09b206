// SPDX-License-Identifier: Apache-2.0
// Elections: when a replica campaigns, and how it votes.
//
// Loyalty (also known as leader stickiness) makes a lease safe. A replica that has heard from a
// leader within election_timeout_min does not campaign and rejects every vote request, unless the
// leader itself asked for the election to transfer leadership. So no other leader can be elected
// while a quorum is loyal.
#include <algorithm>

#include "raft/core.h"

namespace quorate::raft {
namespace {

// A vote is late if it arrives after its election has timed out. Each late vote doubles the
// election timeouts, up to kLateVotesMax times. They return to normal when no late vote has arrived
// for the duration kLateVotesCount.
constexpr uint8_t kLateVotesMax = 4;
constexpr Duration kLateVotesCount = Duration::seconds(2);

}  // namespace

// Starts the election timer. The timeout is random, so that two replicas rarely campaign at once.
// To let the preferred replica campaign first, a replica waits one extra `spread` for each step
// that its priority is below the group's highest. The extra wait is capped at four times `spread`,
// so that priorities cannot delay a failover for long.
void Node::Core::arm_election() {
  const Duration spread = timeout_max - timeout_min;
  const int64_t jitter = spread.nanos() > 0 ? prng.between(0, spread.nanos() - 1) : 0;
  // 64 bits avoid an overflow: a user may choose any priority, and INT32_MIN stands for "none".
  const auto behind = static_cast<int64_t>(highest_priority) - options.priority;
  const int steps = static_cast<int>(std::clamp<int64_t>(behind, 0, 4));
  const Duration wait = timeout_min + Duration::nanos(jitter) + spread * steps;
  election_deadline = now + wait * timeout_factor();
}

// Backs off the election timeout. On overloaded machines, votes may take longer than the timeout,
// so every election would be restarted before it can finish. The symptom is a vote that arrives
// after its election has timed out, while there is still no leader. Each such vote doubles the
// timeout. The overload delays heartbeats too, so the longer timeout stays in effect for a while
// after a leader is elected.
void Node::Core::note_late_vote() {
  if (known_leader().none()) {
    late_votes = std::min<uint8_t>(timeout_factor() > 1 ? late_votes + 1 : 1, kLateVotesMax);
    late_vote_at = now;
  }
}

int Node::Core::timeout_factor() const {
  if (now - late_vote_at < kLateVotesCount) {
    return 1 << late_votes;
  }
  return 1;
}

// Returns true if this replica may be a candidate. A replica that is being removed may campaign
// until the membership change is committed, because it may be the only replica that has the entry
// with the change. Its own vote does not count in that election.
bool Node::Core::may_stand() const {
  const bool voter = is_voter(configs.newest(), options.id) ||
                     (configs.newest_index() > commit && is_voter(configs.at(commit), options.id));
  return voter && !retired && trusted() && (receiving == nullptr || !receiving->last);
}

// Returns true if the log is intact: no entry is unreadable (a hole), and none may be missing at
// the end (suspect). Only such a replica may lead, because a leader must be able to send every
// entry that it once acknowledged.
bool Node::Core::trusted() const { return (!suspect && !log.has_holes()) || MUTANT(hole_votes); }

// A voter must know where its own log ends, because it only votes for a candidate whose log is at
// least as up to date. An unreadable entry (a hole) in the middle does not affect that comparison,
// but the last entry must be readable. See docs/decisions/damaged-replicas.md.
bool Node::Core::may_vote() const { return (!suspect && !log.end_lost()) || MUTANT(hole_votes); }

// Returns true if this replica cannot vote now, or is still marked on disk as suspect (it may have
// lost entries). That mark would keep it from voting after a restart. A membership change must not
// rely on the vote of such a replica.
bool Node::Core::doubted() const { return kept_suspect || !may_vote(); }

bool Node::Core::heard_leader() const {
  return std::holds_alternative<Leader>(role) || is_quiet() ||
         (now < contact + options.election_timeout_min && !MUTANT(votes_while_led));
}

bool Node::Core::up_to_date(Index last, Term last_term) const {
  if (last_term == log.last_term()) {
    return last >= log.last();
  }
  return last_term > log.last_term();
}

// Returns true if this replica is the only voter, and so can elect itself without waiting. The
// membership change that made it the only voter must be committed, because until then the previous
// leader may still hold a lease.
bool Node::Core::only_voter() const {
  const Config& config = configs.newest();
  return !config.joint() && config.voters.size() == 1 && config.voters.front() == options.id &&
         configs.newest_index() <= commit;
}

void Node::Core::campaign() {
  if (std::holds_alternative<Leader>(role)) {
    return;
  }
  arm_election();
  // A replica normally forgets a silent leader when it campaigns. But a `retired` replica, which
  // can no longer apply its log, never campaigns. If all replicas were retired, they would report
  // the old leader for ever, so forget it here.
  if (retired && !heard_leader() && !known_leader().none()) {
    become_follower(term, NodeId());
  }
  if (!may_stand()) {
    return;
  }
  if (only_voter()) {
    return start_election(false);
  }
  if (heard_leader()) {
    election_deadline = contact + options.election_timeout_min;
    return;
  }
  start_pre_vote();
}

void Node::Core::start_pre_vote() {
  leave_role();
  role.emplace<Candidate>();
  out().role_changed = true;
  ask_for_votes(false, false);
  record_vote(options.id, true);
}

void Node::Core::start_election(bool forced) {
  ASSERT(may_stand());
  leave_role();
  set_term(term.next());
  vote = options.id;
  // The candidate's own vote is counted in on_persisted(), once it is durable.
  Candidate& candidate = role.emplace<Candidate>();
  candidate.real = true;
  candidate.forced = forced;
  out().role_changed = true;
  arm_election();
  ask_for_votes(true, forced);
}

void Node::Core::ask_for_votes(bool real, bool forced) {
  for (const NodeId node : members(configs.newest())) {
    if (node == options.id || !is_voter(configs.newest(), node)) {
      continue;
    }
    if (real) {
      send(make(node, VoteRequest{log.last(), log.last_term(), forced}));
    } else {
      ask_for_pre_vote(node);
    }
  }
}

void Node::Core::ask_for_pre_vote(NodeId node) {
  Message question = make(node, PreVoteRequest{log.last(), log.last_term()});
  question.term = term.next();
  send(std::move(question));
}

void Node::Core::record_vote(NodeId from, bool granted) {
  auto& candidate = std::get<Candidate>(role);
  auto& votes = candidate.votes;
  const auto known = std::find_if(votes.begin(), votes.end(),
                                  [&](const auto& entry) { return entry.first == from; });
  if (known != votes.end() || !is_voter(configs.newest(), from)) {
    return;
  }
  votes.emplace_back(from, granted);
  const VoteResult result = tally(configs.newest(), [&](NodeId node) {
    for (const auto& [voter, yes] : votes) {
      if (voter == node) {
        return yes ? Vote::kYes : Vote::kNo;
      }
    }
    return Vote::kMissing;
  });
  if (result == VoteResult::kLost) {
    become_follower(term, NodeId());
  } else if (result == VoteResult::kWon) {
    if (candidate.real) {
      become_leader();
    } else {
      start_election(false);
    }
  }
}

void Node::Core::on_pre_vote(const Message& message, const PreVoteRequest& question) {
  const bool granted = message.term > term && may_vote() && !heard_leader() &&
                       up_to_date(question.last, question.last_term) &&
                       message.from != doubted_leader;
  note_doubt(message.from);
  Message answer = make(message.from, PreVoteAnswer{!granted});
  answer.term = granted ? message.term : term;
  send(std::move(answer));
}

// Called when `from` asks for a vote, which shows that `from` has lost contact with the leader. If
// the group is quiet (idle, without heartbeats), this replica wakes up: a leader sends heartbeats
// again, and a follower restarts its election timer. The follower also acts as if it had just heard
// from the leader. It thus rejects vote requests until a live leader has had time to send a
// heartbeat.
//
// The request may not have reached the leader, if only the link between `from` and the leader is
// broken. So a follower sends its own pre-vote request, which wakes the leader and is rejected.
void Node::Core::note_doubt(NodeId from) {
  if (!is_quiet() || !is_member(configs.newest(), from)) {
    return;
  }
  contact = now;
  wake();
  if (const NodeId leader = known_leader(); leader != options.id && leader != from) {
    ask_for_pre_vote(leader);
  }
}

void Node::Core::on_vote(NodeId from, const VoteRequest& question) {
  const bool free =
      (vote == from || (vote.none() && known_leader().none())) && from != doubted_leader;
  const bool granted = free && may_vote() && up_to_date(question.last, question.last_term) &&
                       (question.forced || !heard_leader());
  if (granted && vote.none()) {
    vote = from;
    state_dirty = true;
    arm_election();
  }
  send(make(from, VoteAnswer{!granted}));
}

void Node::Core::on_pre_vote_answer(const Message& message, const PreVoteAnswer& answer) {
  const auto* candidate = std::get_if<Candidate>(&role);
  if (candidate != nullptr && !candidate->real &&
      message.term == (answer.refused ? term : term.next())) {
    record_vote(message.from, !answer.refused);
  }
}

void Node::Core::on_vote_answer(NodeId from, const VoteAnswer& answer) {
  const auto* candidate = std::get_if<Candidate>(&role);
  if (candidate == nullptr || !candidate->real) {
    return note_late_vote();
  }
  record_vote(from, !answer.refused);
}

// The leader asks this replica to take over. The leader has given up its lease, so the election is
// "forced": replicas may vote in it even though they have recently heard from the leader.
void Node::Core::on_timeout_now(NodeId from) {
  const auto* follower = std::get_if<Follower>(&role);
  if (follower == nullptr || !may_stand()) {
    return;
  }
  if (follower->leader.none() || follower->leader == from) {
    start_election(true);
  }
}

}  // namespace quorate::raft
