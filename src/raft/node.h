// SPDX-License-Identifier: Apache-2.0
// Node: one replica of one Raft group, as a pure state machine. Messages, proposals and time go in,
// and Readys come out. It has no clock, thread, file or socket. The caller that performs its I/O is
// called the owner.
//
// Every function that depends on the time takes the monotonic time `now` as an argument. deadline()
// says when tick() must be called next, so that thousands of groups cost nothing while nothing is
// due.
//
// Invariants (check_invariants() checks them after each step in tests and simulation):
//   1. the term never decreases, and a replica votes once per term.
//   2. applied <= commit <= last; persisted <= last.
//   3. a leader never changes or drops an entry of its own log.
//   4. only an entry of the leader's own term is committed by counting replicas (Raft, figure 8).
//   5. a leader serves a read only under a lease, or after a quorum has answered heartbeats that
//      were sent after the read arrived.
//   6. a replica does not campaign if it has unreadable entries (holes) or may have lost the end of
//      its log (it is "suspect"). It votes only if it is not suspect and can read its last entry.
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
  bool vote_unreliable = false;  // the peer cannot vote now, or could not after a restart
  Index applied = {};            // as of the peer's last response to a heartbeat
};

class Node {
 public:
  Node(const Options& options, RestoredState restored, Instant now);
  ~Node();
  Node(const Node&) = delete;
  Node& operator=(const Node&) = delete;

  // ---- inputs -----------------------------------------------------------------------------------
  void step(Message&& message, Instant now);
  void tick(Instant now);
  // The next three functions fail with kNotLeader unless this replica leads. A proposal fails with
  // kResourceExhausted while too many bytes are uncommitted or a leadership transfer is in
  // progress.
  [[nodiscard]] Result<Index> propose(EntryKind kind, Stamp timestamp, Buffer payload, Instant now);
  [[nodiscard]] Result<Index> propose_config(const ConfigChange& change, Stamp timestamp,
                                             Instant now);
  [[nodiscard]] Status transfer_leadership(NodeId target, Instant now);
  // True while a leadership transfer is in progress. Proposals are refused until it has succeeded
  // or timed out.
  [[nodiscard]] bool is_transferring() const;
  // Starts an election without waiting for the timeout. A sole voter does so automatically.
  void campaign(Instant now);
  // Requests a read index, which arrives as a ReadIndexResult with the same context. A follower
  // forwards the request to the leader. Returns kUnavailable if no leader is known.
  [[nodiscard]] Status read(uint64_t context, ReadKind kind, Instant now);
  // The index at which a linearizable read may be served right now under the leader's lease.
  [[nodiscard]] std::optional<Index> lease_read_index(Instant now) const;
  // Sends the commit index to the followers now instead of with the next append. A client in a
  // blocking call on a follower's node wakes up only when that follower applies the entry. Does
  // nothing if this replica is not the leader, or has already sent that index.
  void broadcast_commit(Instant now);
  void set_timing(const PeerTiming& timing);
  // Restarts the heartbeats or the election timer of a quiet (idle) group. Call this when work is
  // expected, or when contact with the leader's node is lost.
  void wake(Instant now);
  // True while the group is quiet (quiesced): it is idle and sends no heartbeats. The replica then
  // has no deadline and relies on the caller to detect a failure of the leader's node.
  [[nodiscard]] bool is_quiet() const;

  // ---- outputs and their completions ------------------------------------------------------------
  [[nodiscard]] bool has_ready() const;
  [[nodiscard]] Ready take_ready();
  // Like take_ready() above, but reuses the memory of `ready`, whose contents are dropped.
  void take_ready(Ready& ready);
  [[nodiscard]] Instant deadline() const;
  void on_persisted(const PersistPoint& point, Instant now);
  void on_applied(Index index);
  // If a peer needs entries that are no longer in memory, a Ready asks the caller to read them from
  // disk (LogReadRequest). This function delivers them. There may be fewer than requested. If there
  // are none, a leader sends the peer a snapshot instead.
  void on_log_read(NodeId peer, Index first, Entries entries, Instant now);
  void on_snapshot_read(NodeId peer, SnapshotChunk chunk, Instant now);
  void on_snapshot_read_failed(NodeId peer, Instant now);
  void on_snapshot_written(const SnapshotMeta& meta, uint64_t offset_next, Instant now);
  void on_snapshot_installed(const SnapshotMeta& meta, Instant now);
  void on_snapshot_failed(const SnapshotMeta& meta, Instant now);
  // Reports that the link to a peer broke or came back. Messages in flight are considered lost.
  void on_link(NodeId peer, bool up, Instant now);
  // Reports a hole: durable entries that were found to be unreadable at run time. (Holes found at
  // startup are passed in RestoredState.) The replica steps down if it leads, and asks its peers
  // for the entries. If the entries are already applied, the caller can remove the hole without any
  // peer, by taking a snapshot.
  void on_hole(const LogHole& hole, Instant now);
  // Reports that the caller can no longer apply the log to its state machine. The replica still
  // votes and stores entries, but a leader steps down, and the replica does not stand for election
  // until enable_campaigning().
  void disable_campaigning(Instant now);
  // Undoes disable_campaigning().
  void enable_campaigning();
  // A replica that may have lost entries is marked as suspect on disk, so that it does not vote
  // even after a restart. Once the replica has caught up, the caller clears the mark and then calls
  // this function. REQUIRES: !suspect().
  void on_suspect_cleared();
  // Reports that a durable local snapshot covers the log through `meta.index`, so that these
  // entries may be dropped.
  void on_compacted(const SnapshotMeta& meta);

  // ---- the fast path, without a Ready -----------------------------------------------------------
  // The functions in this section handle a single command while the followers are up to date and
  // the group has no other work. Each is a shortcut for the general functions that its comment
  // names. If the shortcut does not apply, the function changes nothing and returns false.
  //
  // Replaces propose() and take_ready(). The caller sets `append.timestamp` and `append.payload`,
  // and this function sets the other fields. The caller must then send `append` to each of
  // `followers` at once, and write its entry to the log.
  [[nodiscard]] bool propose_single(SingleAppend& append, AppendRecipients& followers,
                                    ReadyState& ready_state, Instant now);
  // The fast path for step() and take_ready() with a SingleAppend. The caller must write the entry
  // to the log, and send `from` an AppendAck once it is durable.
  [[nodiscard]] bool accept_single(const SingleAppend& append, NodeId from, ReadyState& ready_state,
                                   Instant now);
  // The fast path for step() with an AppendAck.
  [[nodiscard]] bool try_handle_ack(const AppendAck& ack, NodeId from, Instant now);
  // The fast path for take_ready(), if only the commit index has changed.
  [[nodiscard]] bool take_commit(Index& commit);

  // ---- views ------------------------------------------------------------------------------------
  // Returns a counter that increases with every input and every call of take_ready(). If two calls
  // return the same value, the replica has not changed between them.
  [[nodiscard]] uint64_t change_count() const;
  [[nodiscard]] Duration round_trip() const;  // the value last passed to set_timing()
  [[nodiscard]] Role role() const;
  [[nodiscard]] Term term() const;
  [[nodiscard]] NodeId vote() const;    // the candidate voted for in this term, or zero
  [[nodiscard]] NodeId leader() const;  // zero: not known
  [[nodiscard]] Index commit() const;
  [[nodiscard]] Index applied() const;
  [[nodiscard]] Index last_index() const;
  [[nodiscard]] Index persisted() const;    // the last entry that is on this node's disk
  [[nodiscard]] Index first_index() const;  // the first entry after the snapshot
  [[nodiscard]] Term term_at(Index index) const;
  // Returns the entry if it is still in memory; otherwise returns null, and the caller must read it
  // from the WAL.
  [[nodiscard]] const Entry* entry_at(Index index) const;
  [[nodiscard]] const Config& config() const;  // the newest configuration in the log
  [[nodiscard]] Index config_index() const;
  // Returns the configuration in effect at `index`, as needed for a snapshot at that index.
  // REQUIRES: the log has not been compacted beyond `index`.
  [[nodiscard]] const Config& config_at(Index index) const;
  [[nodiscard]] std::vector<PeerView> peers() const;
  [[nodiscard]] bool has_holes() const;
  // Returns the index of the first unreadable entry (hole) that has not yet been repaired on disk,
  // or zero if there is none.
  [[nodiscard]] Index first_hole() const;
  // Returns true if the end of the log may lack entries that this replica once acknowledged
  // (RestoredState::tail_suspect). A suspect replica does not vote, campaign or count towards a
  // quorum until a leader has brought it up to date.
  [[nodiscard]] bool is_suspect() const;
  // True if the leader's log lacks an entry that this replica has committed. This only happens if a
  // disk was restored from an old copy. The replica cannot be repaired, so the caller must replace
  // it with an empty one. Until then the replica ignores the leader's messages.
  [[nodiscard]] bool has_diverged() const;
  // Before the caller replaces this replica with an empty one (see diverged()), it must send this
  // message, which tells the leader that the log is gone. Otherwise the new replica might never get
  // the log: it knows no peers, and the leader of an idle group sends no heartbeats. Returns
  // nothing if no leader is known.
  [[nodiscard]] std::optional<Message> log_reset_message() const;
  // True if the replica cannot vote now, or would be unable to vote after a restart. A membership
  // change must not rely on the vote of such a replica.
  [[nodiscard]] bool is_vote_unreliable() const;
  // Bytes of entries held in memory.
  [[nodiscard]] size_t cached_bytes() const;
  // Prefetches the replica's state into the processor's cache, because it will be stepped soon.
  void prefetch() const;
  [[nodiscard]] std::string describe() const;
  // Prints the state and aborts if an invariant is violated.
  void check_invariants() const;

 private:
  struct Core;
  std::unique_ptr<Core> core_;
};

}  // namespace quorate::raft
