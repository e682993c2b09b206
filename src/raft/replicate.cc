// SPDX-License-Identifier: Apache-2.0
// Replication: proposals, and the pipeline of appends to each follower.
//
//   propose -> log -> take_ready: one append per follower with all that is new, within its window
//   answer  -> match, window    -> commit counted          refused -> probe where the logs part
#include <algorithm>

#include "raft/core.h"

namespace quorate::raft {

Progress* Node::Core::find_peer(NodeId node) {
  for (Progress& peer : lead().peers) {
    if (peer.node == node) {
      return &peer;
    }
  }
  return nullptr;
}

const Progress* Node::Core::find_peer(NodeId node) const {
  for (const Progress& peer : lead().peers) {
    if (peer.node == node) {
      return &peer;
    }
  }
  return nullptr;
}

Status Node::Core::may_propose(size_t bytes) const {
  const auto* leader = std::get_if<Leader>(&role);
  if (leader == nullptr) {
    return {Code::kNotLeader, "this replica does not lead"};
  }
  if (!leader->transfer.target.none()) {
    return {Code::kResourceExhausted, "leadership is being handed over"};
  }
  if (bytes > limits::kEntryBytesMax) {
    return {Code::kTooLarge, "the entry is too large"};
  }
  if (leader->uncommitted_bytes > 0 &&
      leader->uncommitted_bytes + bytes > options.uncommitted_bytes_max) {
    return {Code::kResourceExhausted, "too much is proposed and not yet committed"};
  }
  return Status::success();
}

Result<Index> Node::Core::propose(EntryKind kind, Stamp at, Buffer payload) {
  RETURN_IF_ERROR(may_propose(payload.size()));
  if (kind == EntryKind::kConfig) {
    return Status(Code::kInvalidArgument, "a configuration is proposed by propose_config");
  }
  append_own(kind, at, std::move(payload));
  return log.last();
}

void Node::Core::append_own(EntryKind kind, Stamp at, Buffer payload) {
  Leader& leader = lead();
  if (leader.quiet) {
    wake();
  }
  Entry entry{log.last().next(), term, kind, at, std::move(payload)};
  leader.uncommitted_bytes += cost_of(entry);
  leader.busy_at = now;
  append(std::move(entry));
  pump_due = true;
}

// True if something may be left to send to the follower.
bool Node::Core::wants_pump(const Progress& peer) const {
  return peer.flow != Flow::kReplicate || peer.next <= log.last();
}

void Node::Core::pump_all() {
  for (Progress& peer : lead().peers) {
    pump(peer);
  }
}

// Sends what the follower's state and window allow.
void Node::Core::pump(Progress& peer) {
  while (peer.may_append(options)) {
    if (peer.next <= log.base()) {
      peer.become_snapshot();
      break;
    }
    if (peer.next > log.last()) {
      if (peer.flow == Flow::kProbe) {
        send_append(peer, {});
      }
      return;
    }
    if (peer.next < log.cached_from()) {
      peer.reading = true;
      const Index last = log.cached_from().previous();
      out().log_reads.push_back({peer.node, peer.next, last, options.append_bytes_max});
      return;
    }
    send_append(peer, log.copy(peer.next, options.append_bytes_max));
  }
  if (peer.flow == Flow::kSnapshot) {
    pump_snapshot(peer);
  }
}

// A heartbeat was answered, but not yet the probe. The probe may be lost, or its entries may still
// be on their way to the follower or to its disk: heartbeats overtake them. So only the question is
// repeated. If the entries were sent again with each heartbeat, the copies would fill a slow link,
// and delay all groups that use it.
void Node::Core::repeat_probe(Progress& peer) {
  if (peer.waiting && peer.next > log.base()) {
    return send_append(peer, {});
  }
  peer.waiting = false;  // the follower needs a snapshot
}

void Node::Core::send_append(Progress& peer, Entries entries) {
  const Index previous = peer.next.previous();
  peer.commit_sent = commit;
  if (!entries.empty() || peer.flow == Flow::kProbe) {
    size_t bytes = 0;
    for (const Entry& entry : entries) {
      bytes += cost_of(entry);
    }
    peer.sent(previous + entries.size(), bytes);
  }
  send(make(peer.node, Append{previous, log.term_at(previous), commit, lead().rounds.newest(),
                              std::move(entries)}));
}

void Node::Core::on_append_answer(Progress& peer, const AppendAnswer& answer) {
  note_round(peer, answer.round);
  if (answer.refused) {
    pump_due = true;
    lead().busy_at = now;
    Index hint = answer.hint;
    if (hint >= log.base()) {
      const Index agreed = log.last_with_term_at_most(hint, answer.hint_term);
      hint = agreed.none() && !log.base().none() ? log.base().previous() : agreed;
    }
    peer.refuse(answer.previous, hint);
    return;
  }
  on_acknowledgement(peer, answer.matched);
}

void Node::Core::on_acknowledgement(Progress& peer, Index index) {
  if (MUTANT(partial_batch_counted_whole)) {
    index = log.last();  // what the follower has of the batch is not asked
  }
  if (index > log.last()) {
    return;
  }
  const bool news = peer.acknowledge(index);
  if (peer.flow == Flow::kSnapshot && peer.match >= log.base()) {
    peer.become_probe();  // it caught up another way
  }
  pump_due = pump_due || wants_pump(peer);
  if (news) {
    push_transfer();
    count_commit();
  }
}

// ---- the usual round ---------------------------------------------------------------------------
//
// These handle one command whose followers have all entries before it, while the group does nothing
// else. The actions and messages of the replicas are then known in advance, and need no lists. Each
// function does what step() or propose() and take_ready() would do, by the same functions, or does
// nothing and returns false. random_test.cc runs its histories both ways.

bool Node::Core::propose_single(SingleAppend& append, Receivers& followers, Duties& duties) {
  auto* const leader = std::get_if<Leader>(&role);
  if (leader == nullptr || leader->quiet || leader->reads.wants_round() || !at_ease() ||
      !may_propose(append.payload.size()).ok()) {
    return false;
  }
  const Index last = log.last();
  for (const Progress& peer : leader->peers) {
    if (peer.flow != Flow::kReplicate || peer.next != last.next() || !peer.may_append(options)) {
      return false;
    }
  }
  append_own(EntryKind::kCommand, append.at, append.payload);
  if (appends_make_round()) {
    begin_append_round();
  }
  append.term = term;
  append.previous = last;
  append.previous_term = log.term_at(last);
  append.commit = commit;
  append.round = leader->rounds.newest();
  const size_t bytes = cost_of(*log.find(log.last()));
  for (Progress& peer : leader->peers) {
    peer.commit_sent = commit;
    peer.sent(log.last(), bytes);
    followers.push_back(peer.node);
  }
  pump_due = false;
  take_newest(duties);
  return true;
}

bool Node::Core::accept_single(const SingleAppend& append, NodeId from, Duties& duties) {
  auto* const follower = std::get_if<Follower>(&role);
  if (follower == nullptr || follower->leader != from || append.term != term || !at_ease() ||
      suspect || log.has_holes() || append.previous != log.last() ||
      (append.previous_term != log.last_term() && !MUTANT(single_appends_without_agreeing)) ||
      MUTANT(ack_before_persist)) {
    return false;
  }
  hear(*follower);
  this->append({append.previous.next(), term, EntryKind::kCommand, append.at, append.payload});
  follower->matched = log.last();
  follow_commit(append.commit);
  take_newest(duties);
  return true;
}

bool Node::Core::acknowledged(const Acknowledgement& answer, NodeId from) {
  auto* const leader = std::get_if<Leader>(&role);
  Progress* const peer = leader == nullptr || answer.term != term ? nullptr : find_peer(from);
  if (peer == nullptr || peer->suspect) {
    return false;
  }
  peer->heard = now;
  note_round(*peer, answer.round);
  on_acknowledgement(*peer, answer.matched);
  return true;
}

void Node::Core::on_log_read(NodeId node, Index first, Entries entries) {
  entries.cut(limits::kAppendEntriesMax);  // the owner only counts bytes
  const auto asked = std::find_if(serving.begin(), serving.end(), [&](const Serving& one) {
    return one.peer == node && one.first == first;
  });
  if (asked != serving.end()) {
    serving.erase(asked);
    answer_repair(node, std::move(entries));
    return;
  }
  if (!std::holds_alternative<Leader>(role)) {
    return;
  }
  Progress* peer = find_peer(node);
  if (peer == nullptr || !peer->reading) {
    return;
  }
  peer->reading = false;
  pump_due = true;
  if (peer->next != first || !peer->may_append(options)) {
    return;  // it moved on meanwhile
  }
  if (entries.empty()) {
    peer->become_snapshot();
    return;
  }
  if (entries.back().index <= log.last() && log.term_at(first) == entries.front().term) {
    send_append(*peer, std::move(entries));
  }
}

// Messages that were in flight are lost; acknowledged entries stay acknowledged.
void Node::Core::on_link(NodeId node, bool up) {
  const auto known = std::find(cut.begin(), cut.end(), node);
  if (up && known != cut.end()) {
    *known = cut.back();
    cut.pop_back();
  } else if (!up && known == cut.end()) {  // it may become a member
    cut.push_back(node);
  }
  if (!std::holds_alternative<Leader>(role)) {
    return;
  }
  Progress* peer = find_peer(node);
  if (peer == nullptr) {
    return;
  }
  if (peer->flow != Flow::kSnapshot) {
    peer->become_probe();
  }
  peer->waiting = !up;
  peer->chunk_at = now;  // a chunk that was on its way is lost
  peer->chunk_patience = Duration();
  pump_due = true;
  if (up && is_quiet()) {
    wake();
  }
}

}  // namespace quorate::raft
