// SPDX-License-Identifier: Apache-2.0
// Ready: the I/O and other work that a Raft replica needs to have done. The code that drives the
// replica is called its "owner". Raft never calls the owner; instead the owner takes a Ready, does
// the work, and reports back through the on_... functions.
//
// The owner must keep this order:
//   1. send `messages` at once (a leader's appends go out while its own disk still writes);
//   2. make `hard_state` and `entries` durable, in the order in which Readys were taken;
//   3. then send `after_persist` and call on_persisted with the Ready's `persist_through`;
//   4. apply up to `commit`, in order, then call on_applied. This needs no local durability: what
//      is committed is durable on a quorum.
#pragma once

#include <optional>
#include <vector>

#include "base/limits.h"
#include "raft/message.h"
#include "raft/types.h"

namespace quorate::raft {

// The result of Node::read(). The read may be served once the state machine has applied `index`. If
// `ok` is false, the leader could not be confirmed, and the caller must call read() again.
struct ReadIndexResult {
  uint64_t context = 0;
  Index index;
  bool ok = true;
};

// A request to read entries that are no longer in memory from disk, and to pass them to
// Node::on_log_read().
struct LogReadRequest {
  NodeId peer;
  Index first;
  Index last;
  size_t bytes_max = 0;
};

// A request to read a chunk of a snapshot for `peer` and pass it to on_snapshot_read(). For the
// first chunk, the caller may choose its newest snapshot. All later chunks must come from the same
// snapshot, which `index` then identifies.
struct SnapshotReadRequest {
  NodeId peer;
  Index index;  // zero for the first chunk: the owner chooses
  uint64_t offset = 0;
  size_t bytes_max = 0;
};

// A request to store a received piece of a snapshot. For every piece but the last, the caller then
// calls on_snapshot_written(). For the last piece, the caller verifies the snapshot, makes it
// durable, restores the state machine, and calls on_snapshot_installed().
using SnapshotWriteRequest = SnapshotChunk;

struct PersistPoint {
  uint64_t ready_number = 0;  // the Ready's sequence number
  Index last;                 // last entry that is durable once this point is reached
  Term term;                  // the term of the replica when the Ready was taken
};

// The nodes that an append is sent to.
using AppendRecipients = SmallVector<NodeId, limits::kReplicasMax>;

// The hard state to save, the value to pass to on_persisted(), and how far to apply. Ready shares
// these fields with the results of fast-path functions such as Node::propose_single().
struct ReadyState {
  std::optional<HardState> hard_state;
  PersistPoint persist_through;
  Index commit;  // the owner may apply the entries through this index; never decreases
};

struct Ready : ReadyState {
  // The entries to write to the log, with consecutive indexes. If the log already has the first
  // index, that entry and all later ones are replaced. The exception is a repair: entries that were
  // lost on disk and resent by a peer replace only themselves, and later entries are kept.
  Entries entries;
  std::vector<Message> messages;
  std::vector<Message> after_persist;
  std::vector<ReadIndexResult> reads;
  std::vector<LogReadRequest> log_reads;
  std::vector<SnapshotReadRequest> snapshot_reads;
  std::vector<SnapshotWriteRequest> snapshot_writes;
  bool role_changed = false;  // the role, leader or term has changed
  bool config_changed = false;

  // Clears the contents but keeps the memory of the lists.
  void clear();
  // True if there is something to persist, or a message that waits for an earlier write.
  [[nodiscard]] bool must_persist() const {
    return hard_state.has_value() || !entries.empty() || !after_persist.empty();
  }
};

}  // namespace quorate::raft
