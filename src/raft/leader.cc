// SPDX-License-Identifier: Apache-2.0
// Leaders: heartbeat rounds, leases, reads, replication and the commit index.
#include <algorithm>
#include <array>
#include <span>

#include "raft/core.h"

namespace quorate::raft {
namespace {

// Appends can take the place of heartbeats (see appends_replace_heartbeat()), but real heartbeats
// are still sent about once in this many heartbeat intervals.
constexpr int kHeartbeatsSkippedMax = 4;

}  // namespace

void Node::Core::become_leader() {
  ASSERT(may_campaign());
  leave_role();
  incoming_snapshot.reset();  // drop a partly received snapshot: a leader has all committed entries
  Leader& leader = role.emplace<Leader>();
  leader.term_first_index = log.last().next();
  for (const Index index : options.withheld_entries) {
    leader.last_withheld =
        std::max(leader.last_withheld, index < leader.term_first_index ? index : Index());
  }
  leader.last_activity_at = now;
  leader.last_heartbeat_at = now;
  leader.rounds.begin(now);
  leader.heartbeat_at = now + options.heartbeat_interval;
  sync_peers();
  leader.committed_durable = std::min(commit, log.persisted());
  for (Index i = std::max(leader.committed_durable.next(), log.first_cached()); i <= log.last();
       ++i) {
    leader.uncommitted_bytes += entry_size(*log.find(i));
  }
  output().role_changed = true;
  // The no-op commits the entries of earlier terms (section 8 of the Raft paper).
  append_as_leader(EntryKind::kNoop, newest_timestamp, Buffer());
  leader.last_activity_at = backdated_activity_time();
  update_confirmed_round();
}

void Node::Core::tick_leader() {
  Leader& leader = leader_state();
  if (!leader.transfer.target.none() && now >= leader.transfer.deadline) {
    leader.transfer = LeaderTransfer();
    leave_joint_when_committed();
  }
  if (leader.quiet) {
    return;
  }
  if (now >= leader.quorum_check_at) {
    // CheckQuorum: step down if no quorum has responded for an election timeout. Responses can only
    // postpone that deadline, so it is recomputed here and not after each response.
    leader.quorum_check_at = quorum_contact_time() + timeout_max * timeout_factor();
    if (now >= leader.quorum_check_at) {
      return become_follower(term, NodeId());
    }
  }
  if (now >= leader.heartbeat_at) {
    if (may_quiesce()) {
      quiesce();
    } else {
      begin_heartbeat_round();
    }
    return;
  }
  if (now >= leader.commit_broadcast_at) {
    broadcast_commit();
  }
}

void Node::Core::broadcast_commit() {
  auto* const leader = std::get_if<Leader>(&role);
  if (leader == nullptr || leader->quiet) {
    return;
  }
  leader->commit_broadcast_at = Instant::never();
  for (Progress& peer : leader->peers) {
    if (peer.commit_sent < commit) {
      send_heartbeat(peer, 0, false);
    }
  }
}

// ---- rounds -------------------------------------------------------------------------------------

// Sends a heartbeat to every follower. Each such broadcast is a numbered round. When a quorum has
// answered a round, this replica is known to have been the leader when the round began.
void Node::Core::begin_heartbeat_round() {
  Leader& leader = leader_state();
  const uint64_t round = leader.rounds.begin(now);
  leader.reads.assign_round(round);
  leader.last_heartbeat_at = now;
  leader.heartbeat_at = now + options.heartbeat_interval;
  leader.commit_broadcast_at = Instant::never();
  for (Progress& peer : leader.peers) {
    send_heartbeat(peer, round, false);
  }
  update_confirmed_round();
}

// Returns true if the appends that are about to be sent can replace a round of heartbeats. If every
// follower receives one, the responses confirm the leadership just as well. Real heartbeats are
// still needed in three cases:
// - Periodically, because only heartbeat responses report a follower's state.
// - While a follower reports that it cannot vote (`vote_unreliable`), because a membership change
//   may be waiting until the follower can vote again.
// - If a follower was silent for an interval. Its disk may be slow, and it responds to an append
//   only after writing it.
bool Node::Core::appends_replace_heartbeat() const {
  const Leader& leader = leader_state();
  if (leader.peers.empty() ||
      now - leader.last_heartbeat_at >= options.heartbeat_interval * kHeartbeatsSkippedMax) {
    return false;
  }
  return std::ranges::all_of(leader.peers, [&](const Progress& peer) {
    return peer.state == ProgressState::kReplicate && peer.next <= log.last() &&
           peer.next >= log.first_cached() && peer.may_append(options) && !peer.vote_unreliable &&
           now - peer.last_contact < options.heartbeat_interval;
  });
}

void Node::Core::begin_append_round() {
  Leader& leader = leader_state();
  (void)leader.rounds.begin(now);
  leader.heartbeat_at = now + options.heartbeat_interval;
  leader.commit_broadcast_at = Instant::never();
}

// A heartbeat with round zero only carries the commit index and gets no response.
void Node::Core::send_heartbeat(Progress& peer, uint64_t round, bool quiet) {
  int max_peer_priority = INT32_MIN;
  for (const Progress& other : leader_state().peers) {
    if (is_voter(configs.newest(), other.node)) {
      max_peer_priority = std::max(max_peer_priority, other.priority);
    }
  }
  Heartbeat heartbeat;
  heartbeat.commit = commit;
  // If a disk was restored from an old copy, a follower's committed entries can conflict with the
  // leader's log. commit_term lets the follower detect that (see distrust_leader()). Such a
  // follower stops responding, so the leader sees it as lagging or is probing it. Other followers
  // do not need commit_term.
  if (peer.match < commit || peer.state != ProgressState::kReplicate) {
    heartbeat.commit_term = log.term_at(commit);
  }
  heartbeat.round = round;
  heartbeat.confirmed_round = peer.suspect ? leader_state().confirmed_round : 0;
  heartbeat.highest_priority = max_peer_priority;
  heartbeat.quiet = quiet;
  peer.commit_sent = commit;
  send(make_message(peer.node, heartbeat));
}

void Node::Core::record_round_ack(Progress& peer, uint64_t round) {
  if (round > peer.acked_round && round <= leader_state().rounds.newest()) {
    peer.acked_round = round;
    update_confirmed_round();
  }
}

// Returns the largest value that a quorum has reached, such as a log index or a round number.
// `own_value` is the leader's value and `value_of(peer)` a follower's. A suspect follower, which
// may have lost entries, counts as zero. There is a fast path for the common case that the leader
// is a voter and the configuration is not joint (Leader::is_simple_quorum).
template <class ValueOf>
uint64_t Node::Core::quorum_value_with_self(uint64_t own_value, ValueOf&& value_of) const {
  if (!leader_state().is_simple_quorum) {
    return quorum_value(configs.newest(), [&](NodeId node) -> uint64_t {
      const Progress* peer = find_peer(node);
      if (node == options.id) {
        return own_value;
      }
      if (peer == nullptr || peer->suspect) {
        return 0;
      }
      return value_of(*peer);
    });
  }
  std::array<uint64_t, limits::kReplicasMax> values;
  size_t count = 0;
  values[count++] = own_value;
  for (const Progress& peer : leader_state().peers) {
    if (peer.is_voter) {
      values[count++] = peer.suspect ? 0 : value_of(peer);
    }
  }
  return majority_value(std::span(values.data(), count));
}

// Finds the newest heartbeat round that a quorum has answered, extends the lease and confirms
// reads.
void Node::Core::update_confirmed_round() {
  Leader& leader = leader_state();
  const uint64_t quorum_result = quorum_value_with_self(
      leader.rounds.newest(), [](const Progress& peer) { return peer.acked_round; });
  const uint64_t round = std::min(quorum_result, leader.rounds.newest());
  leader.confirmed_round = round;
  Duration safe_lease;
  if (MUTANT(lease_of_own_timeout)) {
    safe_lease = options.election_timeout_min;
  } else {
    safe_lease = std::min({options.lease, options.election_timeout_min, timing.leader_stickiness});
  }
  const Duration lease =
      safe_lease * (1000 - (MUTANT(lease_ignores_drift) ? 0 : options.lease_margin_per_mille)) /
      1000;
  // The lease starts when the heartbeats were sent, not when they were answered. Each follower
  // rejects votes for a fixed time from when it receives its heartbeat, so a lease that starts
  // earlier ends before any of them may vote.
  leader.lease_until = (MUTANT(lease_from_the_answer) ? now : leader.rounds.sent_at(round)) + lease;
  answer_reads(leader.reads.take_confirmed(round), true);
}

Instant Node::Core::quorum_contact_time() const {
  const auto to_nanos = [](Instant last_contact) {
    return static_cast<uint64_t>(std::max<int64_t>(last_contact.nanos(), 0));
  };
  const uint64_t quorum_result = quorum_value_with_self(
      to_nanos(now), [&](const Progress& peer) { return to_nanos(peer.last_contact); });
  return Instant::from_nanos(
      static_cast<int64_t>(std::min(quorum_result, static_cast<uint64_t>(now.nanos()))));
}

void Node::Core::on_heartbeat_answer(Progress& peer, const HeartbeatAnswer& ack) {
  Leader& leader = leader_state();
  peer.applied = ack.applied;
  peer.priority = ack.priority;
  peer.vote_unreliable = ack.vote_unreliable;
  record_round_ack(peer, ack.round);
  if (ack.durable < peer.match) {
    peer.on_entries_lost(ack.durable);  // lost entries must not count towards a commit
    leader.last_activity_at = now;
  } else if (ack.matched < peer.match && peer.state == ProgressState::kReplicate) {
    peer.become_probe();  // the follower restarted and forgot how far its log matches
    leader.last_activity_at = now;
  } else if (peer.state == ProgressState::kProbe) {
    repeat_probe(peer);
  } else if (peer.state == ProgressState::kSnapshot) {
    maybe_resend_chunk(peer);
  } else if (peer.match == peer.match_at_last_heartbeat && peer.match < peer.next.previous()) {
    // The follower has made no progress since the last heartbeat, so an append may be lost. Send an
    // empty append. If the follower lacks entries, it rejects this append, which triggers a resend.
    send_append(peer, {});
  }
  peer.match_at_last_heartbeat = peer.match;
  replication_due = replication_due || needs_replication(peer);
  if (leader.quiet && (ack.durable < log.last() || ack.applied < log.last())) {
    wake();
  }
}

// ---- quiet --------------------------------------------------------------------------------------

// Returns true if the leader may stop its heartbeats: the group has been idle for a while, and
// every connected follower has stored and applied the whole log.
bool Node::Core::may_quiesce() const {
  const Leader& leader = leader_state();
  const Index last = log.last();
  if (options.quiet_after <= Duration() || now - leader.last_activity_at < options.quiet_after ||
      commit != last || applied != last || log.durable() != last || configs.newest().joint() ||
      !leader.transfer.target.none() || !leader.reads.empty()) {
    return false;
  }
  // An idle leader stops its heartbeats, and resuming them (wake()) resets each peer's last-heard
  // time. So a quorum must respond before they stop again. Otherwise an isolated leader could stop
  // and resume for ever, and never step down.
  if (leader.confirmed_round < leader.first_round_after_quiet) {
    return false;
  }
  // Heartbeats may stop even if a disconnected follower lags, since it may be down for a long time.
  // on_link() resumes the heartbeats when a follower reconnects.
  const Duration active_window = timeout_min * timeout_factor();
  return now - quorum_contact_time() < active_window &&
         std::ranges::all_of(
             leader.peers,
             [&](const Progress& peer) {
               return std::ranges::contains(disconnected_peers, peer.node) ||
                      (peer.match == last && peer.applied == last &&
                       peer.state == ProgressState::kReplicate && !peer.vote_unreliable &&
                       now - peer.last_contact < active_window);
             });
}

void Node::Core::quiesce() {
  for (Progress& peer : leader_state().peers) {
    send_heartbeat(peer, leader_state().rounds.newest(), true);
  }
  leader_state().quiet = true;
  leader_state().commit_broadcast_at = Instant::never();
  release_idle_memory();
}

// ---- reads --------------------------------------------------------------------------------------

bool Node::Core::is_lease_valid(Instant at) const {
  const auto* leader = std::get_if<Leader>(&role);
  if (leader == nullptr || !options.lease_reads ||
      (commit < leader->term_first_index && !MUTANT(reads_before_own_entry))) {
    return false;
  }
  if (leader->lease_revoked && !MUTANT(transfer_keeps_lease)) {
    return false;
  }
  return at < leader->lease_until || MUTANT(skip_lease_check);
}

// A new leader's commit index may lag behind writes that its predecessor acknowledged. So the read
// index is at least `leader->first`, the first entry of this term: once that entry is applied, all
// earlier entries are too.
Status Node::Core::read(uint64_t context, ReadKind kind) {
  if (context <= max_read_context) {
    cancel_read(context);
  }
  max_read_context = std::max(max_read_context, context);
  auto* leader = std::get_if<Leader>(&role);
  if (leader == nullptr) {
    return request_read_index(context, kind);
  }
  if (kind == ReadKind::kLeaseOrQuorum && is_lease_valid(now)) {
    output().reads.push_back({context, commit, true});
    return Status::success();
  }
  if (leader->quiet) {
    wake();
    leader->last_activity_at = now;
  }
  if (!leader->reads.add(context, NodeId(), std::max(commit, leader->term_first_index))) {
    return {Code::kResourceExhausted, "too many reads are waiting for a read index"};
  }
  replication_due = true;
  return Status::success();
}

// Drops a pending read and its result, because the caller is retrying the read with the same
// context. The old read index must not be used for the retry: it may miss an entry that was
// committed in between.
void Node::Core::cancel_read(uint64_t context) {
  std::erase_if(output().reads,
                [&](const ReadIndexResult& read) { return read.context == context; });
  if (auto* leader = std::get_if<Leader>(&role)) {
    leader->reads.cancel(context);
  } else if (auto* follower = std::get_if<Follower>(&role)) {
    std::erase_if(follower->reads,
                  [&](const ForwardedRead& read) { return read.context == context; });
  }
}

void Node::Core::on_read_index(NodeId from, const ReadIndexRequest& request) {
  auto* leader = std::get_if<Leader>(&role);
  const PendingRead read{request.request_id, from,
                         leader == nullptr ? Index() : std::max(commit, leader->term_first_index),
                         0};
  if (leader == nullptr) {
    return answer_read(read, false);
  }
  if (leader->quiet) {
    wake();
    leader->last_activity_at = now;
  }
  if (!request.needs_quorum && is_lease_valid(now)) {
    return answer_read(read, true);
  }
  if (!leader->reads.add(read.context, read.from, read.index)) {
    return answer_read(read, false);
  }
  replication_due = true;
}

void Node::Core::answer_reads(const std::vector<PendingRead>& reads, bool ok) {
  for (const PendingRead& read : reads) {
    answer_read(read, ok);
  }
}

void Node::Core::answer_read(const PendingRead& read, bool ok) {
  if (read.from.none()) {
    output().reads.push_back({read.context, read.index, ok});
    return;
  }
  send(make_message(read.from, ReadIndexAnswer{.request_id = read.context,
                                               .index = read.index,
                                               .commit = ok ? commit : Index(),
                                               .refused = !ok}));
}

// ---- commit -------------------------------------------------------------------------------------

// Handles a follower's response.
void Node::Core::step_leader(const Message& message) {
  Progress* peer = std::holds_alternative<Leader>(role) ? find_peer(message.from) : nullptr;
  if (peer == nullptr) {
    return;  // this replica no longer leads, or the sender is no longer a member
  }
  peer->last_contact = now;
  const bool was_suspect = peer->suspect;
  if (const auto* const append = message.as<AppendAnswer>()) {
    peer->suspect = append->suspect;
    on_append_answer(*peer, *append);
  } else if (const auto* const heartbeat_answer = message.as<HeartbeatAnswer>()) {
    peer->suspect = heartbeat_answer->suspect;
    on_heartbeat_answer(*peer, *heartbeat_answer);
  } else if (const auto* const snapshot = message.as<SnapshotAnswer>()) {
    peer->suspect = snapshot->suspect;
    on_snapshot_answer(*peer, *snapshot);
  }
  // A follower that may have lost entries (`suspect`) counts in no quorum. It may have recovered
  // with this response, so recompute the lease and the commit index.
  if (was_suspect && std::holds_alternative<Leader>(role)) {
    update_confirmed_round();
    maybe_commit();
  }
}

void Node::Core::maybe_commit() {
  // Like a follower, the leader counts towards the quorum only with its durable entries.
  const Index own_value = MUTANT(ack_before_persist) ? log.last() : log.durable();
  const uint64_t quorum_result = quorum_value_with_self(
      own_value.value(), [](const Progress& peer) { return peer.match.value(); });
  const Index index = std::min(Index(quorum_result), log.last());
  if (index <= commit) {
    return;
  }
  // An entry of an older term on a majority may still be replaced (Raft, figure 8). It is only
  // committed indirectly, together with a later entry of the current term.
  if (log.term_at(index) != term && !MUTANT(commit_old_term_by_counting)) {
    return;
  }
  Leader& leader = leader_state();
  commit_to(index);
  release_uncommitted_bytes(std::min(commit, log.persisted()));
  // Followers learn the commit index from the next append, or from broadcast_commit() at
  // `commit_broadcast_at`.
  leader.commit_broadcast_at =
      std::min(leader.commit_broadcast_at, now + options.heartbeat_interval / 8);
  if (!leader.is_simple_quorum) {
    leave_joint_when_committed();
    step_down_if_removed();
  }
}

// A leader refuses proposals while too many bytes are uncommitted. Removes the entries through
// `last` from that count (`uncommitted_bytes`). They are committed and durable here, so they no
// longer have to stay in memory.
void Node::Core::release_uncommitted_bytes(Index last) {
  Leader& leader = leader_state();
  for (Index i = std::max(leader.committed_durable.next(), log.first_cached()); i <= last; ++i) {
    const size_t cost = entry_size(*log.find(i));
    leader.uncommitted_bytes -= std::min(cost, leader.uncommitted_bytes);
  }
  leader.committed_durable = std::max(leader.committed_durable, last);
}

// ---- replication --------------------------------------------------------------------------------

// Proposals, and the pipeline of appends to each follower. A flow control window limits the
// unacknowledged appends per follower.
//
//   propose  -> log -> take_ready: each follower gets the new entries, within its window
//   accepted -> advance match, free the window -> maybe_commit
//   rejected -> probe for the index where the logs diverge

Progress* Node::Core::find_peer(NodeId node) {
  for (Progress& peer : leader_state().peers) {
    if (peer.node == node) {
      return &peer;
    }
  }
  return nullptr;
}

const Progress* Node::Core::find_peer(NodeId node) const {
  for (const Progress& peer : leader_state().peers) {
    if (peer.node == node) {
      return &peer;
    }
  }
  return nullptr;
}

Status Node::Core::check_can_propose(size_t bytes) const {
  const auto* leader = std::get_if<Leader>(&role);
  if (leader == nullptr) {
    return {Code::kNotLeader, "this replica is not the leader"};
  }
  if (!leader->transfer.target.none()) {
    return {Code::kResourceExhausted, "a leadership transfer is in progress"};
  }
  if (bytes > limits::kEntryBytesMax) {
    return {Code::kTooLarge, "the entry is too large"};
  }
  if (leader->uncommitted_bytes > 0 &&
      leader->uncommitted_bytes + bytes > options.uncommitted_bytes_max) {
    return {Code::kResourceExhausted, "too many uncommitted proposals"};
  }
  return Status::success();
}

Result<Index> Node::Core::propose(EntryKind kind, Stamp timestamp, Buffer payload) {
  RETURN_IF_ERROR(check_can_propose(payload.size()));
  if (kind == EntryKind::kConfig) {
    return Status(Code::kInvalidArgument, "a configuration must be proposed with propose_config");
  }
  append_as_leader(kind, timestamp, std::move(payload));
  return log.last();
}

void Node::Core::append_as_leader(EntryKind kind, Stamp timestamp, Buffer payload) {
  Leader& leader = leader_state();
  if (leader.quiet) {
    wake();
  }
  Entry entry{log.last().next(), term, kind, timestamp, std::move(payload)};
  leader.uncommitted_bytes += entry_size(entry);
  leader.last_activity_at = now;
  append(std::move(entry));
  replication_due = true;
}

// True if something may be left to send to the follower.
bool Node::Core::needs_replication(const Progress& peer) const {
  return peer.state != ProgressState::kReplicate || peer.next <= log.last();
}

// A follower that lacks this entry can only catch up from a snapshot.
Index Node::Core::last_unsendable() const {
  return std::max(log.base(), leader_state().last_withheld);
}

void Node::Core::replicate_to_all() {
  for (Progress& peer : leader_state().peers) {
    replicate_to(peer);
  }
}

// Sends the follower as many entries as flow control allows. If the entries are no longer in
// memory, the next Ready asks the caller to read them from disk. If they have been compacted, the
// follower gets a snapshot.
void Node::Core::replicate_to(Progress& peer) {
  while (peer.may_append(options)) {
    if (peer.next <= last_unsendable()) {
      peer.become_snapshot();
      break;
    }
    if (peer.next > log.last()) {
      if (peer.state == ProgressState::kProbe) {
        send_append(peer, {});
      }
      return;
    }
    if (peer.next < log.first_cached()) {
      peer.is_reading_log = true;
      const Index last = log.first_cached().previous();
      output().log_reads.push_back({peer.node, peer.next, last, options.append_bytes_max});
      return;
    }
    send_append(peer, log.copy_entries(peer.next, options.append_bytes_max));
  }
  if (peer.state == ProgressState::kSnapshot) {
    replicate_snapshot(peer);
  }
}

// Called when the follower has answered a heartbeat, but not the append that probes its log. That
// append may be lost, but it may also just be slow, since heartbeats overtake appends. So the probe
// is repeated without its entries. Resending them after each heartbeat would saturate a slow link
// and delay all groups that use it.
void Node::Core::repeat_probe(Progress& peer) {
  if (peer.is_paused && peer.next > last_unsendable()) {
    return send_append(peer, {});
  }
  peer.is_paused = false;  // the follower needs a snapshot
}

void Node::Core::send_append(Progress& peer, Entries entries) {
  const Index previous = peer.next.previous();
  peer.commit_sent = commit;
  if (!entries.empty() || peer.state == ProgressState::kProbe) {
    size_t bytes = 0;
    for (const Entry& entry : entries) {
      bytes += entry_size(entry);
    }
    peer.on_append_sent(previous + entries.size(), bytes);
  }
  send(make_message(peer.node, Append{previous, log.term_at(previous), commit,
                                      leader_state().rounds.newest(), std::move(entries)}));
}

void Node::Core::on_append_answer(Progress& peer, const AppendAnswer& ack) {
  record_round_ack(peer, ack.round);
  if (ack.refused) {
    replication_due = true;
    leader_state().last_activity_at = now;
    // The follower's entries up to `hint` have terms of at most `hint_term`, so the leader's
    // entries with a higher term cannot match them. Move the hint back past those entries. If that
    // reaches the compacted part of the log, the follower gets a snapshot.
    Index hint = ack.hint;
    if (hint >= log.base()) {
      const Index match_hint = log.last_with_term_at_most(hint, ack.hint_term);
      if (match_hint.none() && !log.base().none()) {
        hint = log.base().previous();
      } else {
        hint = match_hint;
      }
    }
    peer.on_rejected(ack.previous, hint);
    return;
  }
  on_acknowledgement(peer, ack.matched);
}

void Node::Core::on_acknowledgement(Progress& peer, Index index) {
  if (MUTANT(partial_batch_counted_whole)) {
    index = log.last();  // ignores how much of the batch the follower has
  }
  if (index > log.last()) {
    return;
  }
  const bool has_advanced = peer.acknowledge(index);
  if (peer.state == ProgressState::kSnapshot && peer.match >= last_unsendable()) {
    peer.become_probe();  // the follower has caught up without the snapshot
  }
  replication_due = replication_due || needs_replication(peer);
  if (has_advanced) {
    maybe_send_timeout_now();
    maybe_commit();
  }
}

// ---- the fast path ------------------------------------------------------------------------------
//
// These functions handle a single command while the followers are up to date and the group is
// otherwise idle. The resulting messages are then known in advance, so no Ready is built. On
// success, each function has the same effect as the normal path: step() or propose(), followed by
// take_ready(). Otherwise it changes nothing and returns false. random_test.cc runs its scenarios
// with and without this fast path.

bool Node::Core::propose_single(SingleAppend& append, AppendRecipients& followers,
                                ReadyState& ready_state) {
  auto* const leader = std::get_if<Leader>(&role);
  if (leader == nullptr || leader->quiet || leader->reads.needs_heartbeat_round() ||
      !is_fast_path_allowed() || !check_can_propose(append.payload.size()).ok()) {
    return false;
  }
  const Index last = log.last();
  for (const Progress& peer : leader->peers) {
    if (peer.state != ProgressState::kReplicate || peer.next != last.next() ||
        !peer.may_append(options)) {
      return false;
    }
  }
  append_as_leader(EntryKind::kCommand, append.timestamp, append.payload);
  if (appends_replace_heartbeat()) {
    begin_append_round();
  }
  append.term = term;
  append.previous = last;
  append.previous_term = log.term_at(last);
  append.commit = commit;
  append.round = leader->rounds.newest();
  const size_t bytes = entry_size(*log.find(log.last()));
  for (Progress& peer : leader->peers) {
    peer.commit_sent = commit;
    peer.on_append_sent(log.last(), bytes);
    followers.push_back(peer.node);
  }
  replication_due = false;
  take_last_entry(ready_state);
  return true;
}

bool Node::Core::accept_single(const SingleAppend& append, NodeId from, ReadyState& ready_state) {
  auto* const follower = std::get_if<Follower>(&role);
  if (follower == nullptr || follower->leader != from || append.term != term ||
      !is_fast_path_allowed() || suspect || log.has_holes() || append.previous != log.last() ||
      (append.previous_term != log.last_term() && !MUTANT(single_appends_without_agreeing)) ||
      MUTANT(ack_before_persist)) {
    return false;
  }
  note_leader_contact(*follower);
  this->append(
      {append.previous.next(), term, EntryKind::kCommand, append.timestamp, append.payload});
  follower->matched = log.last();
  follow_leader_commit(append.commit);
  take_last_entry(ready_state);
  return true;
}

bool Node::Core::try_handle_ack(const AppendAck& ack, NodeId from) {
  auto* const leader = std::get_if<Leader>(&role);
  Progress* const peer = leader == nullptr || ack.term != term ? nullptr : find_peer(from);
  if (peer == nullptr || peer->suspect) {
    return false;
  }
  peer->last_contact = now;
  record_round_ack(*peer, ack.round);
  on_acknowledgement(*peer, ack.matched);
  return true;
}

void Node::Core::on_log_read(NodeId node, Index first, Entries entries) {
  entries.truncate(limits::kAppendEntriesMax);  // the disk read is limited in bytes, not in entries
  const auto pending_repair = std::ranges::find_if(
      pending_repairs,
      [&](const PendingRepair& repair) { return repair.peer == node && repair.first == first; });
  if (pending_repair != pending_repairs.end()) {
    pending_repairs.erase(pending_repair);
    answer_repair(node, std::move(entries));
    return;
  }
  if (!std::holds_alternative<Leader>(role)) {
    return;
  }
  Progress* peer = find_peer(node);
  if (peer == nullptr || !peer->is_reading_log) {
    return;
  }
  peer->is_reading_log = false;
  replication_due = true;
  if (peer->next != first || !peer->may_append(options)) {
    return;  // the follower's state changed during the read
  }
  if (entries.empty()) {
    peer->become_snapshot();
    return;
  }
  if (entries.back().index <= log.last() && log.term_at(first) == entries.front().term) {
    send_append(*peer, std::move(entries));
  }
}

// Called when the connection to `node` breaks or comes back. Messages in flight are considered
// lost, so a leader probes the follower again. Its match index stays valid.
void Node::Core::on_link(NodeId node, bool up) {
  const auto disconnected = std::find(disconnected_peers.begin(), disconnected_peers.end(), node);
  if (up && disconnected != disconnected_peers.end()) {
    *disconnected = disconnected_peers.back();
    disconnected_peers.pop_back();
    // The list also has non-members, because they may join the group later.
  } else if (!up && disconnected == disconnected_peers.end()) {
    disconnected_peers.push_back(node);
  }
  if (!std::holds_alternative<Leader>(role)) {
    return;
  }
  Progress* peer = find_peer(node);
  if (peer == nullptr) {
    return;
  }
  if (peer->state != ProgressState::kSnapshot) {
    peer->become_probe();
  }
  peer->is_paused = !up;
  peer->chunk_sent_at = now;  // a snapshot chunk in flight is lost, so restart its timing
  peer->chunk_timeout = Duration();
  replication_due = true;
  if (up && is_quiet()) {
    wake();
  }
}

}  // namespace quorate::raft
