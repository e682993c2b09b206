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
// for the duration kLateVoteWindow.
constexpr uint8_t kLateVotesMax = 4;
constexpr Duration kLateVoteWindow = Duration::seconds(2);
// A replica with unapplied entries lets the others campaign first, for this many election timeouts.
// That covers a replica of the lowest priority, and an election that must be repeated.
constexpr int kApplyBacklogTimeouts = 7;

}  // namespace

// Starts the election timer. The timeout is random, so that two replicas rarely campaign at once.
// To let the preferred replica campaign first, a replica waits one extra `spread` for each step
// that its priority is below the group's highest. The extra wait is capped at four times `spread`,
// so that priorities cannot delay a failover for long.
void Node::Core::reset_election_timer() {
  const Duration spread = timeout_max - timeout_min;
  const int64_t jitter = spread.nanos() > 0 ? prng.between(0, spread.nanos() - 1) : 0;
  // 64 bits avoid an overflow: a user may choose any priority, and INT32_MIN stands for "none".
  const auto priority_gap = static_cast<int64_t>(highest_priority) - options.priority;
  const int steps = static_cast<int>(std::clamp<int64_t>(priority_gap, 0, 4));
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
  if (now - late_vote_at < kLateVoteWindow) {
    return 1 << late_votes;
  }
  return 1;
}

// Returns true if this replica may be a candidate. A replica that is being removed may campaign
// until the membership change is committed, because it may be the only replica that has the entry
// with the change. Its own vote does not count in that election.
bool Node::Core::may_campaign() const {
  const bool voter = is_voter(configs.newest(), options.id) ||
                     (configs.newest_index() > commit && is_voter(configs.at(commit), options.id));
  return voter && !is_campaign_disabled && is_log_intact() &&
         (incoming_snapshot == nullptr || !incoming_snapshot->is_installing);
}

// Returns true if the log is intact: no entry is unreadable (a hole), and none may be missing at
// the end (suspect). Only such a replica may lead, because a leader must be able to send every
// entry that it once acknowledged.
bool Node::Core::is_log_intact() const {
  return (!suspect && !log.has_holes()) || MUTANT(hole_votes);
}

// A voter must know where its own log ends, because it only votes for a candidate whose log is at
// least as up to date. An unreadable entry (a hole) in the middle does not affect that comparison,
// but the last entry must be readable. See docs/decisions/damaged-replicas.md.
bool Node::Core::may_vote() const {
  return (!suspect && !log.is_last_entry_lost()) || MUTANT(hole_votes);
}

// Returns true if this replica cannot vote now, or is still marked on disk as suspect (it may have
// lost entries). That mark would keep it from voting after a restart. A membership change must not
// rely on the vote of such a replica.
bool Node::Core::is_vote_unreliable() const { return suspect_on_disk || !may_vote(); }

bool Node::Core::has_recent_leader() const {
  return std::holds_alternative<Leader>(role) || is_quiet() ||
         (now < last_leader_contact + options.election_timeout_min && !MUTANT(votes_while_led));
}

bool Node::Core::is_log_up_to_date(Index last, Term last_term) const {
  if (last_term == log.last_term()) {
    return last >= log.last();
  }
  return last_term > log.last_term();
}

// Returns true if this replica is the only voter, and so can elect itself without waiting. The
// membership change that made it the only voter must be committed, because until then the previous
// leader may still hold a lease.
bool Node::Core::is_only_voter() const {
  const Config& config = configs.newest();
  return !config.joint() && config.voters.size() == 1 && config.voters.front() == options.id &&
         configs.newest_index() <= commit;
}

void Node::Core::campaign() {
  if (std::holds_alternative<Leader>(role)) {
    return;
  }
  reset_election_timer();
  // A replica normally forgets a silent leader when it campaigns. But a `is_campaign_disabled`
  // replica, which can no longer apply its log, never campaigns. If all replicas were retired, they
  // would report the old leader for ever, so forget it here.
  if (is_campaign_disabled && !has_recent_leader() && !known_leader().none()) {
    become_follower(term, NodeId());
  }
  if (!may_campaign()) {
    return;
  }
  if (is_only_voter()) {
    return start_election(false);
  }
  if (has_recent_leader()) {
    election_deadline = last_leader_contact + options.election_timeout_min;
    return;
  }
  if (!should_yield_election()) {
    start_pre_vote();
  }
}

// A leader serves nothing until it has applied its log, which can take seconds after a restart.
bool Node::Core::should_yield_election() const {
  return applied < commit &&
         now < last_leader_contact + timeout_max * kApplyBacklogTimeouts * timeout_factor();
}

void Node::Core::start_pre_vote() {
  leave_role();
  role.emplace<Candidate>();
  output().role_changed = true;
  request_votes(false, false);
  record_vote(options.id, true);
}

void Node::Core::start_election(bool is_transfer) {
  ASSERT(may_campaign());
  leave_role();
  set_term(term.next());
  vote = options.id;
  // The candidate's own vote is counted in on_persisted(), once it is durable.
  Candidate& candidate = role.emplace<Candidate>();
  candidate.is_real_vote = true;
  candidate.is_transfer = is_transfer;
  output().role_changed = true;
  reset_election_timer();
  request_votes(true, is_transfer);
}

void Node::Core::request_votes(bool is_real_vote, bool is_transfer) {
  for (const NodeId node : members(configs.newest())) {
    if (node == options.id || !is_voter(configs.newest(), node)) {
      continue;
    }
    if (is_real_vote) {
      send(make_message(node, VoteRequest{log.last(), log.last_term(), is_transfer}));
    } else {
      request_pre_vote(node);
    }
  }
}

void Node::Core::request_pre_vote(NodeId node) {
  Message request = make_message(node, PreVoteRequest{log.last(), log.last_term()});
  request.term = term.next();
  send(std::move(request));
}

void Node::Core::record_vote(NodeId from, bool granted) {
  auto& candidate = std::get<Candidate>(role);
  auto& votes = candidate.votes;
  const auto recorded =
      std::ranges::find_if(votes, [&](const auto& entry) { return entry.first == from; });
  if (recorded != votes.end() || !is_voter(configs.newest(), from)) {
    return;
  }
  votes.emplace_back(from, granted);
  const VoteResult result = tally(configs.newest(), [&](NodeId node) {
    for (const auto& [voter, is_granted] : votes) {
      if (voter == node) {
        return is_granted ? Vote::kYes : Vote::kNo;
      }
    }
    return Vote::kMissing;
  });
  if (result == VoteResult::kLost) {
    become_follower(term, NodeId());
  } else if (result == VoteResult::kWon) {
    if (candidate.is_real_vote) {
      become_leader();
    } else {
      start_election(false);
    }
  }
}

void Node::Core::on_pre_vote(const Message& message, const PreVoteRequest& request) {
  const bool granted = message.term > term && may_vote() && !has_recent_leader() &&
                       is_log_up_to_date(request.last, request.last_term) &&
                       message.from != distrusted_leader;
  wake_on_pre_vote(message.from);
  Message answer = make_message(message.from, PreVoteAnswer{!granted});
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
void Node::Core::wake_on_pre_vote(NodeId from) {
  if (!is_quiet() || !is_member(configs.newest(), from)) {
    return;
  }
  last_leader_contact = now;
  wake();
  if (const NodeId leader = known_leader(); leader != options.id && leader != from) {
    request_pre_vote(leader);
  }
}

void Node::Core::on_vote(NodeId from, const VoteRequest& request) {
  const bool can_vote =
      (vote == from || (vote.none() && known_leader().none())) && from != distrusted_leader;
  const bool granted = can_vote && may_vote() &&
                       is_log_up_to_date(request.last, request.last_term) &&
                       (request.is_transfer || !has_recent_leader());
  if (granted && vote.none()) {
    vote = from;
    state_dirty = true;
    reset_election_timer();
  }
  send(make_message(from, VoteAnswer{!granted}));
}

void Node::Core::on_pre_vote_answer(const Message& message, const PreVoteAnswer& answer) {
  const auto* candidate = std::get_if<Candidate>(&role);
  if (candidate != nullptr && !candidate->is_real_vote &&
      message.term == (answer.refused ? term : term.next())) {
    record_vote(message.from, !answer.refused);
  }
}

void Node::Core::on_vote_answer(NodeId from, const VoteAnswer& answer) {
  const auto* candidate = std::get_if<Candidate>(&role);
  if (candidate == nullptr || !candidate->is_real_vote) {
    return note_late_vote();
  }
  record_vote(from, !answer.refused);
}

// The leader asks this replica to take over. The leader has given up its lease, so the election is
// "forced": replicas may vote in it even though they have recently heard from the leader.
void Node::Core::on_timeout_now(NodeId from) {
  const auto* follower = std::get_if<Follower>(&role);
  if (follower == nullptr || !may_campaign()) {
    return;
  }
  if (follower->leader.none() || follower->leader == from) {
    start_election(true);
  }
}

}  // namespace quorate::raft
