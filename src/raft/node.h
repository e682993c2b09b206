// SPDX-License-Identifier: Apache-2.0
// Node: one replica of one group, as a pure machine: messages, proposals and time go in, Readys
// come out. It has no clock, thread, file or socket. All of it runs on the caller's shard.
//
// Time is data: every call that may act on time takes `now` (monotonic). deadline() says when
// tick() has something to do, so that thousands of groups cost nothing while nothing is due.
//
// Invariants (check_invariants() checks them after each step in tests and simulation):
//   1. term never goes back; one vote a term.
//   2. applied <= commit <= last; persisted <= last.
//   3. a leader never changes or drops an entry of its own log.
//   4. only an entry of the leader's own term is committed by counting (Raft, figure 8).
//   5. a leader's read is served only under a lease or after a round of a quorum that began later.
//   6. a replica with holes or a suspect tail does not stand, and votes only while the last entry
//      of its log is there.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "base/status.h"
#include "raft/message.h"
#include "raft/ready.h"
#include "raft/types.h"

namespace quorate::raft {

enum class ReadKind : uint8_t { kLeaseOrQuorum, kQuorum };

// The state of one peer as the leader sees it, for the dashboard and for the placement of replicas.
struct PeerView {
  NodeId node;
  Index match;
  Index next;
  bool active = false;  // answered within the last election timeout
  bool snapshotting = false;
  bool learner = false;
  bool doubted = false;  // as far as it has told, see Node::doubted()
};

class Node {
 public:
  Node(const Options& options, Restored restored, Instant now);
  ~Node();
  Node(const Node&) = delete;
  Node& operator=(const Node&) = delete;

  // ---- inputs -------------------------------------------------------------------------------
  void step(Message&& message, Instant now);
  void tick(Instant now);
  // Leader only (else kNotLeader). kResourceExhausted while too much is uncommitted or while a
  // transfer is under way.
  [[nodiscard]] Result<Index> propose(EntryKind kind, Stamp at, Buffer payload, Instant now);
  [[nodiscard]] Result<Index> propose_config(const ConfigChange& change, Stamp at, Instant now);
  [[nodiscard]] Status transfer_leadership(NodeId target, Instant now);
  // Proposals are refused until the transfer has succeeded or its time is up.
  [[nodiscard]] bool transferring() const;
  // Stand for election without waiting for the timeout (an only voter does so by itself).
  void campaign(Instant now);
  // Asks for a read point; the answer is a ReadReady with the same context. On a follower it asks
  // the leader. kUnavailable when no leader is known.
  [[nodiscard]] Status read(uint64_t context, ReadKind kind, Instant now);
  // The index at which a linearizable read may be served right now under the leader's lease.
  [[nodiscard]] std::optional<Index> lease_read(Instant now) const;
  // A client at a follower waits for an entry that was just committed, so the followers are
  // notified at once and not with the next append. Does nothing if this replica does not lead, or
  // if all know it.
  void tell_commit(Instant now);
  void set_timing(const Timing& timing);
  // Leaves the quiet state: the owner has a reason to expect work, or lost the leader's process.
  void wake(Instant now);
  // True until woken. The replica has no deadline and relies on the owner to watch the leader's
  // process.
  [[nodiscard]] bool quiet() const;

  // ---- outputs and their completions ----------------------------------------------------------
  [[nodiscard]] bool has_ready() const;
  [[nodiscard]] Ready take_ready();
  // The same, but reuses the memory of `ready`, whose contents are dropped.
  void take_ready(Ready& ready);
  [[nodiscard]] Instant deadline() const;
  void on_persisted(const PersistPoint& point, Instant now);
  void on_applied(Index index);
  // `entries` may be fewer than asked for; none means that they are gone (send a snapshot).
  void on_log_read(NodeId peer, Index first, Entries entries, Instant now);
  void on_snapshot_read(NodeId peer, SnapshotPiece piece, Instant now);
  void on_snapshot_read_failed(NodeId peer, Instant now);
  void on_snapshot_written(const SnapshotMeta& meta, uint64_t offset_next, Instant now);
  void on_snapshot_installed(const SnapshotMeta& meta, Instant now);
  void on_snapshot_failed(const SnapshotMeta& meta, Instant now);
  // The link to a peer broke or came back: forget what was in flight, probe at once.
  void on_link(NodeId peer, bool up, Instant now);
  // Entries that were durable turned out to be unreadable (at run time; those that recovery found
  // are in Restored). A leader steps down; the replica asks its peers for the entries. If holes at
  // or below the applied index remain, the owner can make a snapshot, without any peers.
  void on_hole(const Hole& hole, Instant now);
  // The owner cannot apply the log any more. The replica still votes and stores entries, but a
  // leader steps down, and the replica does not stand for election again until its process
  // restarts.
  void retire(Instant now);
  // The owner has recorded durably that this replica is no longer suspect. suspect() must be false.
  void on_trusted();
  // A durable snapshot of this replica covers `index`: the log before it may be dropped.
  void on_compacted(const SnapshotMeta& meta);

  // ---- the usual round, without a Ready ---------------------------------------------------------
  // These handle one command whose followers have all entries before it, while the group does
  // nothing else. Each does the same as the functions above, or returns false and has changed
  // nothing.
  //
  // Replaces propose() and take_ready(). `append` comes with stamp and payload; the other fields
  // are set here. It must be sent to each of `followers` at once, and its entry must be logged.
  [[nodiscard]] bool propose_single(SingleAppend& append, Receivers& followers, Duties& duties,
                                    Instant now);
  // Replaces step() and take_ready(). Once the entry is durable, the sender gets an
  // Acknowledgement.
  [[nodiscard]] bool accept_single(const SingleAppend& append, NodeId from, Duties& duties,
                                   Instant now);
  // Replaces step().
  [[nodiscard]] bool acknowledged(const Acknowledgement& answer, NodeId from, Instant now);
  // Replaces take_ready() if the commit index is all that has changed.
  [[nodiscard]] bool take_commit(Index& commit);

  // ---- views ------------------------------------------------------------------------------------
  // Grows with every input and with every Ready that is taken. While it stays the same, the replica
  // has not changed.
  [[nodiscard]] uint64_t changes() const;
  [[nodiscard]] Duration round_trip() const;  // as of set_timing()
  [[nodiscard]] Role role() const;
  [[nodiscard]] Term term() const;
  [[nodiscard]] NodeId vote() const;    // in this term; zero: none given
  [[nodiscard]] NodeId leader() const;  // zero: not known
  [[nodiscard]] Index commit() const;
  [[nodiscard]] Index applied() const;
  [[nodiscard]] Index last_index() const;
  [[nodiscard]] Index first_index() const;  // first that is not compacted away
  [[nodiscard]] Term term_at(Index index) const;
  // Returns the entry if it is still in memory; otherwise the owner reads it from the WAL.
  [[nodiscard]] const Entry* entry_at(Index index) const;
  [[nodiscard]] const Config& config() const;  // in effect: the newest in the log
  [[nodiscard]] Index config_index() const;
  // The configuration in effect at `index`, which must not be compacted. A snapshot at `index`
  // carries it.
  [[nodiscard]] const Config& config_at(Index index) const;
  [[nodiscard]] std::vector<PeerView> peers() const;
  [[nodiscard]] bool has_holes() const;
  [[nodiscard]] Index first_hole() const;  // first lost entry, found again or not; zero: none
  // The end of the log may still lack entries that were acknowledged (Restored::tail_suspect).
  [[nodiscard]] bool suspect() const;
  // The leader's log lacks an entry that is committed here. This only happens if a disk was
  // restored from an old copy, and it cannot be repaired: the owner must replace the replica by an
  // empty one. Until then this replica ignores the leader's messages.
  [[nodiscard]] bool diverged() const;
  // The last message of a replica that its owner replaces by an empty one; none without a leader.
  // An empty replica knows no peers, and the leader of a quiet group would not look for it.
  [[nodiscard]] std::optional<Message> farewell() const;
  // True if it does not vote, or would not vote after a restart. A change of members must not rely
  // on it.
  [[nodiscard]] bool doubted() const;
  // Bytes of entries held in memory.
  [[nodiscard]] size_t cached_bytes() const;
  // Prefetches the replica's state into the processor's cache, because it will be stepped soon.
  void prefetch() const;
  [[nodiscard]] std::string describe() const;
  // Aborts with the state printed if an invariant does not hold.
  void check_invariants() const;

 private:
  struct Core;
  std::unique_ptr<Core> core_;
};

}  // namespace quorate::raft
