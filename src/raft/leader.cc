// SPDX-License-Identifier: Apache-2.0
// Leaders: rounds of heartbeats, what they prove (leadership, lease, reads), and what is committed.
#include <algorithm>
#include <array>
#include <span>

#include "raft/core.h"

namespace quorate::raft {
namespace {

// Heartbeats are sent at least once in so many intervals, even if appends make them unnecessary.
constexpr int kBeatsSpared = 4;

}  // namespace

void Node::Core::become_leader() {
  ASSERT(may_stand());
  leave_role();
  receiving.reset();  // it has all that a snapshot could bring
  Leader& leader = role.emplace<Leader>();
  leader.first = log.last().next();
  leader.busy_at = now;
  leader.beat_at = now;
  leader.rounds.begin(now);
  leader.heartbeat_at = now + options.heartbeat_interval;
  sync_peers();
  leader.settled = std::min(commit, log.persisted());
  for (Index i = std::max(leader.settled.next(), log.cached_from()); i <= log.last(); ++i) {
    leader.uncommitted_bytes += cost_of(*log.find(i));
  }
  out().role_changed = true;
  append_own(EntryKind::kNoop, stamp, Buffer());
  leader.busy_at = busy_for_a_moment();
  settle_rounds();
}

void Node::Core::tick_leader() {
  Leader& leader = lead();
  if (!leader.transfer.target.none() && now >= leader.transfer.expires) {
    leader.transfer = Transfer();
    leave_joint_when_committed();
  }
  if (leader.quiet) {
    return;
  }
  if (now >= leader.check_at) {
    // The deadline is computed only here: newer answers of followers can only postpone it.
    leader.check_at = quorum_heard() + timeout_max * patience();
    if (now >= leader.check_at) {
      return become_follower(term, NodeId());
    }
  }
  if (now >= leader.heartbeat_at) {
    return may_go_quiet() ? go_quiet() : begin_round();
  }
  if (now >= leader.notice_at) {
    tell_commit();
  }
}

void Node::Core::tell_commit() {
  auto* const leader = std::get_if<Leader>(&role);
  if (leader == nullptr || leader->quiet) {
    return;
  }
  leader->notice_at = Instant::never();
  for (Progress& peer : leader->peers) {
    if (peer.commit_sent < commit) {
      heartbeat(peer, 0, false);
    }
  }
}

// ---- rounds ------------------------------------------------------------------------------------

void Node::Core::begin_round() {
  Leader& leader = lead();
  const uint64_t round = leader.rounds.begin(now);
  leader.reads.assign(round);
  leader.beat_at = now;
  leader.heartbeat_at = now + options.heartbeat_interval;
  leader.notice_at = Instant::never();
  for (Progress& peer : leader.peers) {
    heartbeat(peer, round, false);
  }
  settle_rounds();
}

// Appends that are about to go to all followers prove as much as heartbeats once they are answered.
// So they form a round of their own, and the next heartbeats are postponed. There are two
// exceptions. Heartbeats also report the state of the followers, so they are needed now and then,
// and always while a follower is in doubt, because a change of members may wait for it. And a
// follower that was silent for an interval gets a heartbeat, because it answers an append only
// after its disk has written it.
bool Node::Core::appends_make_round() const {
  const Leader& leader = lead();
  if (leader.peers.empty() || now - leader.beat_at >= options.heartbeat_interval * kBeatsSpared) {
    return false;
  }
  return std::all_of(leader.peers.begin(), leader.peers.end(), [&](const Progress& peer) {
    return peer.flow == Flow::kReplicate && peer.next <= log.last() &&
           peer.next >= log.cached_from() && peer.may_append(options) && !peer.doubted &&
           now - peer.heard < options.heartbeat_interval;
  });
}

void Node::Core::begin_append_round() {
  Leader& leader = lead();
  (void)leader.rounds.begin(now);
  leader.heartbeat_at = now + options.heartbeat_interval;
  leader.notice_at = Instant::never();
}

// A round of zero asks for no answer.
void Node::Core::heartbeat(Progress& peer, uint64_t round, bool quiet) {
  int greatest = INT32_MIN;
  for (const Progress& other : lead().peers) {
    if (is_voter(configs.newest(), other.node)) {
      greatest = std::max(greatest, other.priority);
    }
  }
  Heartbeat beat;
  beat.commit = commit;
  // A follower that doubts this leader answers nothing, so it lacks what is committed. It may have
  // agreed with earlier entries before, and then its appends are still in full flow.
  if (peer.match < commit || peer.flow != Flow::kReplicate) {
    beat.commit_term = log.term_at(commit);
  }
  beat.round = round;
  beat.settled_round = peer.suspect ? lead().settled_round : 0;
  beat.greatest_priority = greatest;
  beat.quiet = quiet;
  peer.commit_sent = commit;
  send(make(peer.node, beat));
}

void Node::Core::note_round(Progress& peer, uint64_t round) {
  if (round > peer.round && round <= lead().rounds.newest()) {
    peer.round = round;
    settle_rounds();
  }
}

// The value that a quorum has reached. `of` returns it for one peer and is not called for suspects.
// Nearly always a single majority decides and `peers` says who votes, so that the configuration is
// not needed.
template <class ValueOf>
uint64_t Node::Core::quorum_of(uint64_t own, ValueOf&& of) const {
  if (!lead().plain) {
    return quorum_reached(configs.newest(), [&](NodeId node) {
      const Progress* peer = find_peer(node);
      return node == options.id ? own : peer == nullptr || peer->suspect ? 0 : of(*peer);
    });
  }
  std::array<uint64_t, limits::kReplicasMax> values;
  size_t count = 0;
  values[count++] = own;
  for (const Progress& peer : lead().peers) {
    if (peer.votes) {
      values[count++] = peer.suspect ? 0 : of(peer);
    }
  }
  return majority_reached(std::span(values.data(), count));
}

// Evaluates the answers so far: they extend the lease and confirm reads.
void Node::Core::settle_rounds() {
  Leader& leader = lead();
  const uint64_t reached =
      quorum_of(leader.rounds.newest(), [](const Progress& peer) { return peer.round; });
  const uint64_t round = std::min(reached, leader.rounds.newest());
  leader.settled_round = round;
  const Duration agreed =
      MUTANT(lease_of_own_timeout)
          ? options.election_timeout_min
          : std::min({options.lease, options.election_timeout_min, timing.loyalty});
  const Duration lease =
      agreed * (1000 - (MUTANT(lease_ignores_drift) ? 0 : options.lease_margin_per_mille)) / 1000;
  leader.lease_until = (MUTANT(lease_from_the_answer) ? now : leader.rounds.sent_at(round)) + lease;
  answer_reads(leader.reads.confirmed(round), true);
}

Instant Node::Core::quorum_heard() const {
  const auto number = [](Instant heard) {
    return static_cast<uint64_t>(std::max<int64_t>(heard.nanos(), 0));
  };
  const uint64_t reached =
      quorum_of(number(now), [&](const Progress& peer) { return number(peer.heard); });
  return Instant::from_nanos(
      static_cast<int64_t>(std::min(reached, static_cast<uint64_t>(now.nanos()))));
}

void Node::Core::on_heartbeat_answer(Progress& peer, const HeartbeatAnswer& answer) {
  Leader& leader = lead();
  peer.applied = answer.applied;
  peer.priority = answer.priority;
  peer.doubted = answer.doubted;
  note_round(peer, answer.round);
  if (answer.durable < peer.match) {
    peer.lose_after(answer.durable);  // what it lost must not count
    leader.busy_at = now;
  } else if (answer.matched < peer.match && peer.flow == Flow::kReplicate) {
    peer.become_probe();  // it restarted, and cannot know how far our logs agree
    leader.busy_at = now;
  } else if (peer.flow == Flow::kProbe) {
    repeat_probe(peer);
  } else if (peer.flow == Flow::kSnapshot) {
    repeat_chunk(peer);
  } else if (peer.match == peer.heartbeat_match && peer.match < peer.next.previous()) {
    send_append(peer, {});  // nothing moved for a round: if appends were lost, this is refused
  }
  peer.heartbeat_match = peer.match;
  pump_due = pump_due || wants_pump(peer);
  if (leader.quiet && (answer.durable < log.last() || answer.applied < log.last())) {
    wake();
  }
}

// ---- quiet -------------------------------------------------------------------------------------

bool Node::Core::may_go_quiet() const {
  const Leader& leader = lead();
  const Index last = log.last();
  if (options.quiet_after <= Duration() || now - leader.busy_at < options.quiet_after ||
      commit != last || applied != last || log.durable() != last || configs.newest().joint() ||
      !leader.transfer.target.none() || !leader.reads.empty()) {
    return false;
  }
  // Waking counts all peers as heard. Without this, a leader could sleep on without a majority.
  if (leader.settled_round < leader.waking_round) {
    return false;
  }
  // A node that has failed may stay away for long. Its return wakes the group (on_link).
  const Duration recently = timeout_min * patience();
  return now - quorum_heard() < recently &&
         std::all_of(leader.peers.begin(), leader.peers.end(), [&](const Progress& peer) {
           return std::find(cut.begin(), cut.end(), peer.node) != cut.end() ||
                  (peer.match == last && peer.applied == last && peer.flow == Flow::kReplicate &&
                   !peer.doubted && now - peer.heard < recently);
         });
}

void Node::Core::go_quiet() {
  for (Progress& peer : lead().peers) {
    heartbeat(peer, lead().rounds.newest(), true);
  }
  lead().quiet = true;
  lead().notice_at = Instant::never();
  rest();
}

// ---- reads -------------------------------------------------------------------------------------

bool Node::Core::lease_valid(Instant at) const {
  const auto* leader = std::get_if<Leader>(&role);
  if (leader == nullptr || !options.lease_reads ||
      (commit < leader->first && !MUTANT(reads_before_own_entry))) {
    return false;
  }
  if (leader->lease_given_up && !MUTANT(transfer_keeps_lease)) {
    return false;
  }
  return at < leader->lease_until || MUTANT(skip_lease_check);
}

// The first entry of a new leader commits everything before it. So a read that waits until it is
// applied sees every acknowledged write, even while the commit index still lags behind.
Status Node::Core::read(uint64_t context, ReadKind kind) {
  if (context <= context_max) {
    forget_read(context);
  }
  context_max = std::max(context_max, context);
  auto* leader = std::get_if<Leader>(&role);
  if (leader == nullptr) {
    return ask_leader(context, kind);
  }
  if (kind == ReadKind::kLeaseOrQuorum && lease_valid(now)) {
    out().reads.push_back({context, commit, true});
    return Status::success();
  }
  if (leader->quiet) {
    wake();
    leader->busy_at = now;
  }
  if (!leader->reads.add(context, NodeId(), std::max(commit, leader->first))) {
    return {Code::kResourceExhausted, "too many reads wait"};
  }
  pump_due = true;
  return Status::success();
}

// An answer to an earlier read with this context must not be used for the next one: it may be older
// than an entry that was committed in between.
void Node::Core::forget_read(uint64_t context) {
  std::erase_if(out().reads, [&](const ReadReady& read) { return read.context == context; });
  if (auto* leader = std::get_if<Leader>(&role)) {
    leader->reads.forget(context);
  } else if (auto* follower = std::get_if<Follower>(&role)) {
    std::erase_if(follower->reads, [&](const AskedRead& read) { return read.context == context; });
  }
}

void Node::Core::on_read_index(NodeId from, const ReadIndexRequest& question) {
  auto* leader = std::get_if<Leader>(&role);
  const PendingRead read{question.number, from,
                         leader == nullptr ? Index() : std::max(commit, leader->first), 0};
  if (leader == nullptr) {
    return answer_read(read, false);
  }
  if (leader->quiet) {
    wake();
    leader->busy_at = now;
  }
  if (!question.quorum && lease_valid(now)) {
    return answer_read(read, true);
  }
  if (!leader->reads.add(read.context, read.from, read.index)) {
    return answer_read(read, false);
  }
  pump_due = true;
}

void Node::Core::answer_reads(const std::vector<PendingRead>& reads, bool ok) {
  for (const PendingRead& read : reads) {
    answer_read(read, ok);
  }
}

void Node::Core::answer_read(const PendingRead& read, bool ok) {
  if (read.from.none()) {
    out().reads.push_back({read.context, read.index, ok});
    return;
  }
  send(make(read.from, ReadIndexAnswer{.number = read.context,
                                       .index = read.index,
                                       .commit = ok ? commit : Index(),
                                       .refused = !ok}));
}

// ---- commit ------------------------------------------------------------------------------------

// An answer of a follower.
void Node::Core::step_leader(const Message& message) {
  Progress* peer = std::holds_alternative<Leader>(role) ? find_peer(message.from) : nullptr;
  if (peer == nullptr) {
    return;  // no longer a member
  }
  peer->heard = now;
  const bool was_suspect = peer->suspect;
  if (const auto* const append = message.as<AppendAnswer>()) {
    peer->suspect = append->suspect;
    on_append_answer(*peer, *append);
  } else if (const auto* const beat = message.as<HeartbeatAnswer>()) {
    peer->suspect = beat->suspect;
    on_heartbeat_answer(*peer, *beat);
  } else if (const auto* const snapshot = message.as<SnapshotAnswer>()) {
    peer->suspect = snapshot->suspect;
    on_snapshot_answer(*peer, *snapshot);
  }
  if (was_suspect && std::holds_alternative<Leader>(role)) {  // what it said before may count now
    settle_rounds();
    count_commit();
  }
}

void Node::Core::count_commit() {
  // The leader's own log counts as far as it is durable, like any other.
  const Index own = MUTANT(ack_before_persist) ? log.last() : log.durable();
  const uint64_t reached =
      quorum_of(own.value(), [](const Progress& peer) { return peer.match.value(); });
  const Index index = std::min(Index(reached), log.last());
  if (index <= commit) {
    return;
  }
  // An entry of an older term on a majority may still be replaced (Raft, figure 8). It is
  // committed by the first entry of our own that follows it.
  if (log.term_at(index) != term && !MUTANT(commit_old_term_by_counting)) {
    return;
  }
  Leader& leader = lead();
  commit_to(index);
  settle_entries(std::min(commit, log.persisted()));
  // The next append tells the followers; if none comes soon, a notice does.
  leader.notice_at = std::min(leader.notice_at, now + options.heartbeat_interval / 8);
  if (!leader.plain) {
    leave_joint_when_committed();
    step_down_if_removed();
  }
}

// The entries through `last` do not have to stay in memory any more.
void Node::Core::settle_entries(Index last) {
  Leader& leader = lead();
  for (Index i = std::max(leader.settled.next(), log.cached_from()); i <= last; ++i) {
    const size_t cost = cost_of(*log.find(i));
    leader.uncommitted_bytes -= std::min(cost, leader.uncommitted_bytes);
  }
  leader.settled = std::max(leader.settled, last);
}

}  // namespace quorate::raft
