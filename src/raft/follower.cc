// SPDX-License-Identifier: Apache-2.0
// Followers: accept the leader's entries, acknowledge them once durable, follow the commit index,
// and recover lost entries from peers.
#include <algorithm>

#include "raft/core.h"

namespace quorate::raft {
namespace {

// Returns true if the entries have consecutive indexes after `append.previous`, and their terms
// never decrease and do not exceed the leader's term (`leader_term`). Log asserts these properties,
// so a message from the network must be checked first.
bool is_well_ordered(const Append& append, Term leader_term) {
  Index index = append.previous;
  Term term = append.previous_term;
  for (const Entry& entry : append.entries) {
    ++index;
    if (entry.index != index || entry.term < term) {
      return false;
    }
    term = entry.term;
  }
  return term <= leader_term;
}

}  // namespace

// Records a message from the leader. Returns false if the sender cannot be this term's leader.
bool Node::Core::accept_leader(NodeId from) {
  if (std::holds_alternative<Leader>(role)) {
    return false;
  }
  if (std::holds_alternative<Candidate>(role)) {
    become_follower(term, from);
  }
  auto& follower = std::get<Follower>(role);
  if (follower.leader.none()) {
    follower.leader = from;
    output().role_changed = true;
  }
  if (follower.leader != from) {
    return false;
  }
  if (from != distrusted_leader) {
    note_leader_contact(follower);
  }
  return true;
}

void Node::Core::note_leader_contact(Follower& follower) {
  last_leader_contact = now;
  follower.quiet = false;
  reset_election_timer();
}

void Node::Core::on_append(NodeId from, Append& append) {
  // While a snapshot is being loaded into the state machine (`is_installing`), the log must not
  // change: entries committed now would be applied to a state that is about to be overwritten.
  if (diverged || (incoming_snapshot != nullptr && incoming_snapshot->is_installing) ||
      !is_well_ordered(append, term)) {
    return;
  }
  if (lacks_committed(append)) {
    return distrust_leader(from);
  }
  if (from == distrusted_leader && append.entries.empty()) {
    // This leader's log earlier appeared to lack an entry that is committed here. An append without
    // entries is no evidence to the contrary, so ignore it.
    return;
  }
  if (!log_matches(append)) {
    return reject_append(from, append);
  }
  distrusted_leader = NodeId();
  accept_append(append);
}

// Called when the log of `leader` lacks an entry that is committed here. This means that a disk was
// restored from an old copy, and the group now has two conflicting histories. The history that a
// majority follows wins.
//
// For now, this replica keeps its log, and neither follows `leader` nor votes for it. It gives up
// its log only when a heartbeat shows that `leader` has committed an entry of its own term, and so
// has a majority. If replicas gave up at once, a single stale node could make a majority discard
// their logs, and none of them could vote afterwards.
void Node::Core::distrust_leader(NodeId leader) {
  distrusted_leader = leader;
  distrusted_term = term;
}

// Returns true if `append` conflicts with an entry that is committed here. Raft guarantees that
// every later leader has all committed entries, so this only happens if a disk has lost data.
bool Node::Core::lacks_committed(const Append& append) const {
  if (append.previous > commit) {
    return false;
  }
  return contradicts_committed(append.previous, append.previous_term) ||
         std::ranges::any_of(append.entries, [this](const Entry& entry) {
           return contradicts_committed(entry.index, entry.term);
         });
}

// Returns true if the leader's entry at `index`, whose term is `entry_term`, differs from the entry
// that this replica has committed there. If the local entry is compacted, its term was at most the
// snapshot's term, so only a higher `entry_term` proves a conflict. If the local log has unreadable
// entries (holes), the result is always false, because their recorded terms may be guesses.
bool Node::Core::contradicts_committed(Index index, Term entry_term) const {
  // A leader that has compacted an entry no longer knows its term, and sends zero instead.
  const bool is_known = entry_term != Term() || index == Index();
  if (!is_known || index > std::min(commit, log.last()) || log.has_holes()) {
    return false;
  }
  if (index < log.base()) {
    return entry_term > log.term_at(log.base());
  }
  return log.term_at(index) != entry_term;
}

bool Node::Core::log_matches(const Append& append) const {
  const Index previous = append.previous;
  if (previous > log.last()) {
    return false;
  }
  if (!log.holes().empty() && previous >= log.holes().front().first) {
    return false;  // the leader must resend from the first hole
  }
  return previous < log.base() || log.term_at(previous) == append.previous_term ||
         MUTANT(appends_without_agreeing);
}

void Node::Core::accept_append(Append& append) {
  if (MUTANT(truncate_committed)) {
    truncate(std::max(append.previous, log.base()));
  }
  const Index matched = append.previous + append.entries.size();
  for (Entry& entry : append.entries) {
    if (entry.index <= log.base()) {
      continue;
    }
    if (entry.index <= log.last()) {
      if (log.term_at(entry.index) == entry.term) {
        repair_entry(entry);
        continue;
      }
      if (entry.index <= commit) {
        return;  // a correct leader never overwrites a committed entry
      }
      truncate(entry.index.previous());
    }
    if (entry.term < log.last_term()) {
      return;
    }
    this->append(std::move(entry));
  }
  auto& follower = std::get<Follower>(role);
  follower.matched = std::max(follower.matched, std::min(matched, log.last()));
  follow_leader_commit(append.commit);
  acknowledge(follower.matched, append.round);
  maybe_clear_suspect();
}

// Rejects an append. The response has a hint that tells the leader where to retry: this log's last
// entry whose term is at most `append.previous_term`. Later entries cannot match, so the leader can
// skip a whole term per rejection. The hint is below the commit index only if this replica has lost
// entries.
void Node::Core::reject_append(NodeId from, const Append& append) {
  Index hint = std::min(append.previous.previous(), log.last());
  if (append.previous <= log.last()) {
    hint = log.last_with_term_at_most(hint, append.previous_term);
  }
  hint = std::max({hint, std::min(commit, log.last()), log.base()});
  if (!log.holes().empty()) {
    hint = std::min(hint, log.holes().front().first.previous());
  }
  send(make_message(from, AppendAnswer{.refused = true,
                                       .previous = append.previous,
                                       .hint = hint,
                                       .hint_term = log.term_at(hint),
                                       .round = append.round,
                                       .suspect = suspect}));
}

// Tells the leader that the log matches through `index`. If these entries are not yet durable, the
// response is held back until they are. A truncation in the meantime does no harm: only a leader of
// a newer term can cause it, and the response counts only in the current term.
void Node::Core::acknowledge(Index index, uint64_t round) {
  Index matched = std::min(index, log.last());
  if (!log.holes().empty()) {
    matched = std::min(matched, log.holes().front().first.previous());
  }
  Message answer = make_message(
      known_leader(), AppendAnswer{.matched = matched, .round = round, .suspect = suspect});
  if (log.durable() >= matched || MUTANT(ack_before_persist)) {
    return send(std::move(answer));
  }
  output().after_persist.push_back(std::move(answer));
}

void Node::Core::follow_leader_commit(Index leader_commit) {
  auto& follower = std::get<Follower>(role);
  follower.leader_commit = std::max(follower.leader_commit, leader_commit);
  commit_to(std::min(follower.leader_commit, follower.matched));
}

void Node::Core::on_heartbeat(NodeId from, const Heartbeat& heartbeat) {
  if (from == distrusted_leader) {
    // This leader lacks an entry that is committed here, because some disk was restored from an old
    // copy. If the leader has nevertheless committed an entry of its own term, a majority follows
    // its history, and this replica is the one that diverged.
    diverged = diverged || (distrusted_term == term && heartbeat.commit_term == term);
    return;
  }
  auto& follower = std::get<Follower>(role);
  highest_priority = heartbeat.highest_priority;
  if (incoming_snapshot == nullptr || !incoming_snapshot->is_installing) {
    follow_leader_commit(heartbeat.commit);
  }
  if (heartbeat.round > 0 && follower.first_round == 0) {
    follower.first_round = heartbeat.round;
  }
  follower.is_quorum_confirmed |=
      follower.first_round > 0 && heartbeat.confirmed_round > follower.first_round;
  maybe_clear_suspect();
  drop_obsolete_snapshot();
  // With `heartbeat.quiet`, the leader announces that the group is idle and that heartbeats will
  // stop. This follower stops its election timer only if it has stored and applied everything.
  // Otherwise it responds as usual, so that the leader sees the lag and resumes its heartbeats.
  if (heartbeat.quiet && is_log_intact() && incoming_snapshot == nullptr && commit == log.last() &&
      heartbeat.commit == commit && log.durable() == commit && applied == commit) {
    follower.quiet = true;
    return release_idle_memory();
  }
  if (heartbeat.round == 0) {
    return;  // the heartbeat only carried a commit index
  }
  send(make_message(from, HeartbeatAnswer{.durable = log.durable(),
                                          .applied = applied,
                                          .matched = follower.matched,
                                          .round = heartbeat.round,
                                          .priority = options.priority,
                                          .vote_unreliable = is_vote_unreliable(),
                                          .suspect = suspect}));
}

// A replica is suspect if its log may have lost acknowledged entries; it then counts in no quorum.
// This function clears the flag when two conditions hold:
// 1. The durable log has reached the commit index of a leader that has committed an entry of its
//    own term. The log then has every committed entry again.
// 2. A quorum has confirmed that leader in a heartbeat round that began after this process started
//    (`is_quorum_confirmed`). This proves that the leader has not been deposed. A suspect replica
//    may have forgotten a newer term, and must not help a deposed leader to form a quorum.
void Node::Core::maybe_clear_suspect() {
  const auto* follower = std::get_if<Follower>(&role);
  if (!suspect || follower == nullptr || log.has_holes()) {
    return;
  }
  const Index durable_match = std::min(follower->matched, log.durable());
  if (follower->is_quorum_confirmed && durable_match >= follower->leader_commit &&
      log.term_at(follower->leader_commit) == term) {
    suspect = false;
  }
}

Status Node::Core::request_read_index(uint64_t context, ReadKind kind) {
  auto* follower = std::get_if<Follower>(&role);
  if (follower == nullptr || follower->leader.none()) {
    return {Code::kUnavailable, "no leader is known"};
  }
  if (follower->reads.size() >= limits::kPendingRequestsMax) {
    return {Code::kResourceExhausted, "too many reads are waiting for a read index"};
  }
  const bool needs_quorum = kind == ReadKind::kQuorum;
  // All reads that arrive before the next Ready is taken share one request to the leader. This is
  // linearizable because the request is sent after all of them have arrived.
  if (follower->unsent_read_request_id == 0 || follower->unsent_read_needs_quorum != needs_quorum) {
    follower->unsent_read_request_id = ++last_read_request_id;
    follower->unsent_read_needs_quorum = needs_quorum;
    send(make_message(follower->leader, ReadIndexRequest{last_read_request_id, needs_quorum}));
  }
  follower->reads.push_back({follower->unsent_read_request_id, context, now + timeout_max});
  return Status::success();
}

void Node::Core::on_read_index_answer(NodeId from, const ReadIndexAnswer& answer) {
  auto* follower = std::get_if<Follower>(&role);
  if (follower == nullptr || follower->leader != from) {
    return;
  }
  std::erase_if(follower->reads, [&](const ForwardedRead& read) {
    if (read.request_id != answer.request_id) {
      return false;
    }
    output().reads.push_back({read.context, answer.index, !answer.refused});
    return true;
  });
  if (incoming_snapshot == nullptr || !incoming_snapshot->is_installing) {
    follow_leader_commit(answer.commit);
  }
}

// A follower asks the leader for the index of each linearizable read (ReadIndex). Fails the reads
// that have had no response in time, for example because a message was lost.
void Node::Core::expire_reads() {
  auto* follower = std::get_if<Follower>(&role);
  if (follower == nullptr) {
    return;
  }
  std::erase_if(follower->reads, [&](const ForwardedRead& read) {
    if (read.deadline > now) {
      return false;
    }
    output().reads.push_back({read.context, Index(), false});
    return true;
  });
}

// ---- repair -------------------------------------------------------------------------------------
//
// A replica that cannot read some of its entries fetches them from its peers. Entries with the same
// index and term are equal (log matching), so any peer's copy will do, even without a leader. Until
// the entries are durable again, the replica
// - does not stand for election,
// - acknowledges no entry after the first lost entry, and
// - votes only for a candidate whose log is at least as up to date as its own.
// So even if a majority has lost an acknowledged entry, the group elects no leader that lacks the
// entry. The group waits for a replica that still has a copy.

void Node::Core::request_repair() {
  if (log.holes().empty()) {
    repair_at = Instant::never();
    return;
  }
  const LogHole& hole = log.holes().front();
  for (const NodeId node : members(configs.newest())) {
    if (node != options.id) {
      output().messages.push_back(make_message(node, RepairRequest{hole.first, hole.last}));
    }
  }
  repair_at = now + timeout_min;
}

// Sends a peer the log entries that it has lost. Cached entries are sent from memory. If the
// entries are not cached, the next Ready requests a disk read, and on_log_read() sends them.
void Node::Core::on_repair(NodeId from, const RepairRequest& request) {
  const Index first = request.first;
  Index last = std::min(request.last, log.persisted());
  for (const LogHole& hole : log.holes()) {
    if (hole.last >= first) {
      last = std::min(last, hole.first.previous());
    }
  }
  if (first <= log.base() || first > last) {
    return;
  }
  if (first >= log.first_cached()) {
    Entries entries = log.copy_entries(first, options.append_bytes_max);
    entries.truncate(last - first + 1);
    return answer_repair(from, std::move(entries));
  }
  const bool is_pending = std::ranges::any_of(
      pending_repairs, [&](const PendingRepair& repair) { return repair.peer == from; });
  if (is_pending || pending_repairs.size() >= 2 * limits::kReplicasMax) {
    return;
  }
  pending_repairs.push_back({from, first});
  output().log_reads.push_back({from, first, last, options.append_bytes_max});
}

void Node::Core::answer_repair(NodeId peer, Entries entries) {
  if (!entries.empty()) {
    output().messages.push_back(make_message(peer, RepairAnswer{std::move(entries)}));
  }
}

void Node::Core::on_repair_answer(const RepairAnswer& answer) {
  bool found = false;
  for (const Entry& entry : answer.entries) {
    found |= repair_entry(entry);
  }
  if (found && !log.holes().empty()) {
    repair_at = now;  // request the remaining entries at once
  }
}

void Node::Core::on_hole(const LogHole& hole) {
  const auto covers_hole = [&](const LogHole& known_hole) {
    return known_hole.first <= hole.first && hole.last <= known_hole.last;
  };
  if (std::ranges::any_of(log.holes(), covers_hole)) {
    return;  // already known, and already requested from the peers
  }
  log.add_hole(hole);
  for (Index i = std::max(hole.first, log.first_cached()); i <= std::min(hole.last, log.last());
       ++i) {
    const Entry copy = *log.find(i);
    (void)repair_entry(copy);  // the entry is still cached in memory
  }
  if (std::holds_alternative<Candidate>(role) && !is_log_intact()) {
    become_follower(term, NodeId());  // a replica with lost entries must not become the leader
  }
  if (log.holes().empty()) {
    return;
  }
  repair_at = now;
  if (std::holds_alternative<Leader>(role)) {
    become_follower(term, NodeId());
  }
}

void Node::Core::disable_campaigning() {
  is_campaign_disabled = true;
  if (!std::holds_alternative<Follower>(role)) {
    become_follower(term, NodeId());
  }
}

// Builds the last message of a replica that is about to be replaced. The message is a heartbeat
// response that reports an empty log and lost data, so that the leader sends its log again. See
// Node::log_reset_message().
std::optional<Message> Node::Core::log_reset_message() const {
  const NodeId leader = known_leader();
  if (leader.none() || leader == options.id) {
    return std::nullopt;
  }
  return make_message(
      leader,
      HeartbeatAnswer{.priority = options.priority, .vote_unreliable = true, .suspect = true});
}

bool Node::Core::repair_entry(const Entry& entry) {
  if (!log.has_holes() || !log.repair_entry(entry)) {
    return false;
  }
  if (entry.kind == EntryKind::kConfig) {
    configs.add(entry);
    on_config_changed();
  }
  return true;
}

}  // namespace quorate::raft
