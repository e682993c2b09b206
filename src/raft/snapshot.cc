// SPDX-License-Identifier: Apache-2.0
// Snapshots: a follower whose next entry is compacted away gets the whole state, in chunks.
//
//   leader            owner              follower            owner
//     | SnapshotRead ->|                    |
//     |<- piece -------|   Snapshot         |
//     |------------------------------------>| SnapshotWrite ->|
//     |                 SnapshotAnswer      |<- written ------|   offset: wanted next
//     |<------------------------------------|                 |
//     |   ... one chunk on its way at a time ...    last ---->|   the machine is replaced
//     |<------------------------- done -----|<- installed ----|
//
// The follower requests an offset, so a transfer resumes where it was, after a lost message or a
// restart of either side. From the last chunk until the owner is done, the log does not change and
// nothing is applied: an append cannot race the snapshot.
//
// Each chunk costs a round trip. So chunks grow while they take little more than that, and shrink
// when the link is the limit, because the appends of other groups wait behind them.
#include <algorithm>

#include "raft/core.h"

namespace quorate::raft {
namespace {

constexpr Duration kChunkPatienceMax = Duration::seconds(60);
constexpr uint8_t kChunkDoublingsMax = 4;

}  // namespace

// ---- leader ------------------------------------------------------------------------------------

void Node::Core::pump_snapshot(Progress& peer) {
  if (peer.waiting) {
    return;
  }
  peer.waiting = true;
  peer.chunk_at = std::min(peer.chunk_at, now);
  out().snapshot_reads.push_back({peer.node, peer.snapshot_index, peer.snapshot_offset,
                                  options.snapshot_chunk_bytes << peer.chunk_doublings});
}

void Node::Core::note_chunk_time(Progress& peer, Duration took) const {
  peer.chunk_patience = std::min(took * 2, kChunkPatienceMax);
  if (took < timing.round_trip * 2 && peer.chunk_doublings < kChunkDoublingsMax) {
    ++peer.chunk_doublings;
  } else if (took >= timing.round_trip * 3 && peer.chunk_doublings > 0) {
    --peer.chunk_doublings;
  }
}

// A chunk may be under way for long, because the link is slow or the follower restores its machine.
// To repeat it would only make that longer. So the patience is twice what the last chunk took, and
// doubles with each repetition.
void Node::Core::repeat_chunk(Progress& peer) {
  peer.chunk_patience = std::max(peer.chunk_patience, timeout_max);
  const Duration waited = now - peer.chunk_at;
  if (peer.waiting && waited >= peer.chunk_patience) {
    peer.waiting = false;
    peer.chunk_patience = waited + std::min(waited, kChunkPatienceMax);
  }
}

void Node::Core::send_piece(Progress& peer, SnapshotPiece piece) {
  send(make(peer.node, Snapshot{Boxed(std::move(piece))}));
}

void Node::Core::on_snapshot_read(NodeId node, SnapshotPiece piece) {
  Progress* peer = std::holds_alternative<Leader>(role) ? find_peer(node) : nullptr;
  if (peer == nullptr || peer->flow != Flow::kSnapshot || piece.offset != peer->snapshot_offset) {
    return;
  }
  if (piece.snapshot.index < log.base()) {
    return on_snapshot_read_failed(node);  // the log does not go on from there
  }
  if (peer->snapshot_index.none()) {
    peer->snapshot_index = piece.snapshot.index;
  }
  if (peer->snapshot_index != piece.snapshot.index) {
    peer->become_snapshot();
    pump_due = true;
    return;
  }
  send_piece(*peer, std::move(piece));
}

// Tried again at the pace of heartbeats.
void Node::Core::on_snapshot_read_failed(NodeId node) {
  Progress* peer = std::holds_alternative<Leader>(role) ? find_peer(node) : nullptr;
  if (peer != nullptr && peer->flow == Flow::kSnapshot) {
    peer->become_probe();
    peer->waiting = true;
  }
}

void Node::Core::on_snapshot_answer(Progress& peer, const SnapshotAnswer& answer) {
  if (peer.flow != Flow::kSnapshot) {
    return;
  }
  if (answer.failed) {
    peer.become_probe();
    peer.waiting = true;
    return;
  }
  if (answer.installed) {
    if (answer.index > log.last()) {
      return;
    }
    (void)peer.acknowledge(MUTANT(snapshot_index_off) ? answer.index.next() : answer.index);
    peer.become_probe();
    pump_due = true;
    push_transfer();
    return count_commit();
  }
  // An answer to a repeated chunk says again what is known.
  if (answer.index == peer.snapshot_index && answer.offset != peer.snapshot_offset) {
    if (peer.chunk_at <= now) {
      note_chunk_time(peer, now - peer.chunk_at);
    }
    peer.chunk_at = Instant::never();
    peer.snapshot_offset = answer.offset;
    peer.waiting = false;
    pump_due = true;
  }
}

// ---- follower ----------------------------------------------------------------------------------

void Node::Core::on_snapshot(NodeId from, SnapshotPiece& piece) {
  const SnapshotMeta& meta = piece.snapshot;
  if (meta.index.none() || meta.term.none() || meta.term > term || !well_formed(meta.config) ||
      (receiving != nullptr && receiving->last)) {
    return;
  }
  if (diverged) {
    return;
  }
  if (contradicts(meta.index, meta.term)) {
    return doubt_leader(from);
  }
  if (meta.index <= std::min(commit, log.durable())) {
    return answer_snapshot(meta, 0, true);
  }
  if (meta.index <= commit_told && !hole_ahead(meta.index)) {
    // The machine is past it, or will be; it is the log that lost entries, which a snapshot of our
    // own mends.
    return on_snapshot_failed(meta);
  }
  if (receiving == nullptr || receiving->snapshot != meta) {
    if (piece.offset != 0) {
      return answer_snapshot(meta, 0, false);
    }
    receiving = std::make_unique<Receiving>();
    receiving->snapshot = meta;
  }
  if (receiving->writing) {
    return;
  }
  if (piece.offset != receiving->offset) {
    return answer_snapshot(meta, receiving->offset, false);
  }
  receiving->writing = true;
  receiving->last = piece.last;
  out().snapshot_writes.push_back(std::move(piece));
}

// The machine should apply entries through commit_told, but it waits before an entry that cannot be
// read. If the peers have compacted that entry, only their snapshot leads past it.
bool Node::Core::hole_ahead(Index last) const {
  return std::any_of(log.holes().begin(), log.holes().end(),
                     [&](const Hole& hole) { return hole.first > applied && hole.first <= last; });
}

void Node::Core::answer_snapshot(const SnapshotMeta& meta, uint64_t offset, bool done) {
  if (known_leader().none() || known_leader() == options.id) {
    return;
  }
  send(make(known_leader(),
            SnapshotAnswer{
                .index = meta.index, .offset = offset, .installed = done, .suspect = suspect}));
}

void Node::Core::on_snapshot_written(const SnapshotMeta& meta, uint64_t offset_next) {
  if (receiving == nullptr || receiving->snapshot != meta || receiving->last) {
    return;
  }
  receiving->writing = false;
  receiving->offset = offset_next;
  answer_snapshot(meta, offset_next, false);
}

void Node::Core::on_snapshot_installed(const SnapshotMeta& meta) {
  ASSERT(receiving != nullptr && receiving->last && receiving->snapshot == meta);
  ASSERT(meta.index > applied, "the machine would have gone back");
  receiving.reset();
  if (log.term_at(meta.index) == meta.term) {
    log.compact(meta.index);  // what follows is still our log
    configs.rebase(meta.index, meta.config);
  } else {
    log.reset(meta.index, meta.term);
    configs.reset(meta.index, meta.config);
  }
  commit = std::max(commit, meta.index);
  applied = std::max(applied, meta.index);
  commit_told = std::max(commit_told, meta.index);
  if (auto* follower = std::get_if<Follower>(&role)) {
    follower->matched = std::max(follower->matched, meta.index);
  }
  config_changed();
  end_suspicion();
  answer_snapshot(meta, 0, true);
}

void Node::Core::on_snapshot_failed(const SnapshotMeta& meta) {
  if (receiving != nullptr && receiving->snapshot == meta) {
    receiving.reset();
  }
  if (known_leader().none() || known_leader() == options.id) {
    return;
  }
  send(make(known_leader(),
            SnapshotAnswer{.index = meta.index, .failed = true, .suspect = suspect}));
}

// The leader that began to send the snapshot is gone, and the next one has sent all entries by the
// log: the rest of the snapshot will never come.
void Node::Core::give_up_snapshot() {
  if (receiving != nullptr && !receiving->last &&
      receiving->snapshot.index <= std::min(commit, log.durable())) {
    receiving.reset();
  }
}

void Node::Core::on_compacted(const SnapshotMeta& meta) {
  ASSERT(meta.index <= std::max(applied, commit_told), "only what is applied is compacted");
  if (meta.index <= log.base()) {
    return;
  }
  if (std::holds_alternative<Leader>(role)) {
    settle_entries(meta.index);
  }
  log.compact(meta.index);
  configs.compact(meta.index);
}

}  // namespace quorate::raft
