// SPDX-License-Identifier: Apache-2.0
// GroupLog: the replicated log of one group. It owns the pure raft::Node, and performs the network
// and WAL operations that Raft requests.
//
// A disk read blocks all groups of the node. So in one iteration of the event loop, a group reads
// at most once for each lagging follower and once for its own state machine.
#pragma once

#include <algorithm>
#include <span>
#include <utility>
#include <vector>

#include "base/ids.h"
#include "node/runtime/context.h"
#include "raft/node.h"

namespace quorate::node {

class FlushWaitQueue;
class PeerOutboxes;
class Storage;

class GroupLog {
 public:
  struct Dependencies {
    Context& context;
    Storage& storage;
    PeerOutboxes& outboxes;
    FlushWaitQueue& flushes;
  };

  // `replica_serial` is a number that distinguishes this replica from earlier, destroyed replicas
  // of the same group on this node (replicas.h).
  GroupLog(GroupId id, uint64_t replica_serial, const raft::Options& options,
           raft::RestoredState restored, const Dependencies& deps)
      : id_(id),
        replica_serial_(replica_serial),
        context_(deps.context),
        storage_(deps.storage),
        outboxes_(deps.outboxes),
        flushes_(deps.flushes),
        raft_(options, std::move(restored), deps.context.clock.now()),
        commit_(raft_.commit()) {}

  // ---- writing ----------------------------------------------------------------------------------
  // Appends a batch of commands as the leader, and returns its index.
  [[nodiscard]] Result<Index> propose(Buffer payload, Stamp timestamp, Instant now);
  // A follower's fast path for an append, which bypasses Raft's batch of I/O requests (Ready).
  // Returns false if it does not apply; the caller must then pass the append to Raft as usual.
  [[nodiscard]] bool try_accept_single(const raft::SingleAppend& append, NodeId from, Instant now);
  // Performs the I/O that Raft requests in `ready`: sends the messages, and appends the log entries
  // and Raft's persistent state to the WAL.
  void handle_ready(raft::Ready& ready);
  void on_persisted(const raft::PersistPoint& point, std::span<const raft::Message> after_persist,
                    Instant now);
  void raise_commit(Index commit) { commit_ = std::max(commit_, commit); }

  // ---- reading for followers --------------------------------------------------------------------
  void add_reads(std::span<const raft::LogReadRequest> reads);
  [[nodiscard]] bool has_reads() const { return !reads_.empty(); }
  void serve_reads(Instant now);

  // ---- reading for the machine ------------------------------------------------------------------
  // The entry to apply next, or null if it is not in memory. It is valid until the log changes.
  [[nodiscard]] const raft::Entry* find(Index next) const {
    if (!replay_buffer_.empty() && replay_buffer_.back().index == next) {
      return &replay_buffer_.back();
    }
    return raft_.entry_at(next);
  }
  // Reads entry `next` and some committed entries after it from the WAL. Returns null on failure.
  [[nodiscard]] const raft::Entry* read_for_apply(Index next, Instant now);
  // Returns a copy of an entry that find() or read_for_apply() returned, and removes the entry from
  // read_for_apply()'s buffer. The copy shares the payload, and keeps it alive if the log changes.
  [[nodiscard]] raft::Entry extract_entry(const raft::Entry& entry);
  // Applying an entry may be interrupted so that other groups can run. This stores such an entry,
  // so that find() returns it again.
  void retain_paused_entry(raft::Entry entry);
  void clear_replay_buffer() { replay_buffer_.clear(); }

  // ---- reading for backups ----------------------------------------------------------------------
  // Reads the entries from `first` through `last`. It may stop early, but returns at least one
  // entry. The range may include entries that Raft has compacted but that are retained for backups
  // (log_retention.h). Fails like Wal::read().
  [[nodiscard]] Result<raft::Entries> read_range(Index first, Index last, Instant now);

  // ---- views ------------------------------------------------------------------------------------
  [[nodiscard]] GroupId id() const { return id_; }
  [[nodiscard]] raft::Node& raft() { return raft_; }
  [[nodiscard]] const raft::Node& raft() const { return raft_; }
  [[nodiscard]] bool is_leader() const { return raft_.role() == raft::Role::kLeader; }
  // The state machine may apply the entries up to this index.
  [[nodiscard]] Index commit() const { return commit_; }

 private:
  void append_single(const raft::SingleAppend& append, const raft::ReadyState& ready_state);
  void send(std::span<const raft::Message> messages);
  void on_unreadable(Index index, const Status& status, Instant now);

  const GroupId id_;
  const uint64_t replica_serial_;
  Context& context_;
  Storage& storage_;
  PeerOutboxes& outboxes_;
  FlushWaitQueue& flushes_;
  raft::Node raft_;
  Index commit_;
  // Entries that were read from the WAL and are not yet applied, in descending order of index.
  std::vector<raft::Entry> replay_buffer_;
  std::vector<raft::LogReadRequest> reads_;  // Raft's requests for old entries; see serve_reads()
};

}  // namespace quorate::node
