// SPDX-License-Identifier: Apache-2.0
// Core: the state of one replica, with one small function per message and role. It is private to
// this folder; Node is the public interface.
//
//   node.cc       public interface, terms, dispatch, outputs, membership, snapshots, invariants
//   candidate.cc  elections and votes
//   follower.cc   accepting the leader's entries, repair
//   leader.cc     rounds, reads, commit, appends and their flow control
//
// The role is a variant, so a follower cannot read a leader's fields, and the state of a role is
// destroyed when the role ends.
//
// No message may leave before the term and vote are durable. Until then send() puts messages into
// Ready::after_persist.
#pragma once

#include <memory>
#include <optional>
#include <utility>
#include <variant>
#include <vector>

#include "base/prng.h"
#include "raft/config_change.h"
#include "raft/log.h"
#include "raft/node.h"
#include "raft/progress.h"
#include "raft/quorum.h"

namespace quorate::raft {

// A read for which a follower has asked the leader for a read index. `context` is the caller's id
// for the read. Responses are matched by `number`, because a retry has the same `context` and must
// not receive the response to the first attempt.
struct ForwardedRead {
  uint64_t number = 0;
  uint64_t context = 0;
  Instant expires;
};

struct Follower {
  NodeId leader;        // zero: not known
  Index matched;        // the log is known to match the leader's through this index
  Index leader_commit;  // the leader's newest commit index; may be beyond `matched`
  // True while the group is idle and the leader has stopped its heartbeats; see Node::quiet().
  bool quiet = false;
  bool open_quorum = false;  // true if the unsent ReadIndexRequest must not be served from a lease
  // The sequence number of the ReadIndexRequest that is queued but not yet sent, or zero if there
  // is none. New reads share that request until it is sent.
  uint64_t open_question = 0;
  // The leader numbers its heartbeat broadcasts ("rounds"). This is the first such number that this
  // process has received from the leader, or zero.
  uint64_t first_round = 0;
  // True once the leader has reported that a quorum answered a round after `first_round`. A replica
  // that has lost data may have forgotten a newer term, so it needs this proof that the leader is
  // not deposed; see end_suspicion().
  bool is_quorum_confirmed = false;
  std::vector<ForwardedRead> reads;
};

struct Candidate {
  bool real = false;    // false during the pre-vote
  bool forced = false;  // the election is part of a leadership transfer
  std::vector<std::pair<NodeId, bool>> votes;
};

struct LeaderTransfer {
  NodeId target;
  Instant expires;
  bool sent = false;  // TimeoutNow has been sent
};

struct Leader {
  bool plain = false;  // the leader is a voter and the configuration is not joint
  bool quiet = false;
  // True once this leader has sent TimeoutNow. It then serves no lease reads for the rest of its
  // term.
  bool lease_given_up = false;
  HeartbeatRounds rounds;
  Instant heartbeat_at;
  Instant lease_until;
  // When to send the commit index in a heartbeat, unless an append has carried it by then.
  Instant notify_at = Instant::never();
  // The total size (see cost_of()) of the entries that are not yet both committed and on this
  // replica's disk; these are the entries after index `settled`. They must stay in memory, so
  // proposals are refused while the total is too large.
  size_t uncommitted_bytes = 0;
  Index settled;
  SmallVector<Progress, 2> peers;  // sorted by node; excludes the leader
  ReadQueue reads;
  // The time of the last activity. The group stops its heartbeats (goes quiet) once it has been
  // idle for Options::quiet_after.
  Instant busy_at;
  Instant last_heartbeat_at;   // when the last round of heartbeats was sent
  Instant check_at;            // when to check next that a quorum is still responding
  Index first;                 // the first entry of this leader's term
  Index withheld;              // the last of Options::withheld before `first`, or zero
  uint64_t settled_round = 0;  // the newest heartbeat round that a quorum has answered
  // The number of the first heartbeat round after the group's last idle (quiet) period.
  uint64_t waking_round = 0;
  LeaderTransfer transfer;  // the leadership transfer in progress; none if its target is zero
};

// A snapshot that is being received.
struct IncomingSnapshot {
  SnapshotMeta snapshot;
  uint64_t offset = 0;   // the next expected byte
  bool writing = false;  // true while a chunk is being written to disk
  // True if the last chunk is being written. The snapshot then replaces the state machine.
  bool last = false;
};

// A peer's request for copies of entries that are damaged on its own disk. The request waits here
// while the entries are read from disk.
struct PendingRepair {
  NodeId peer;
  Index first;
};

struct Node::Core {
  Core(const Options& options_in, RestoredState restored, Instant start);

  // ---- node.cc ------------------------------------------------------------------------------
  void set_timing(const PeerTiming& new_timing);
  void note_now(Instant instant);
  void step(Message& message);
  bool settle_term(const Message& message);
  void answer_stale(const Message& message);
  void step_role(Message& message);
  void tick();
  [[nodiscard]] Instant deadline() const;
  void set_term(Term newer);
  void become_follower(Term at, NodeId new_leader);
  void leave_role();
  void append(Entry entry);
  void commit_to(Index index);
  void truncate(Index keep);
  [[nodiscard]] NodeId known_leader() const;
  [[nodiscard]] bool is_quiet() const;
  [[nodiscard]] bool committed_own_term() const;
  void wake();
  [[nodiscard]] Instant briefly_busy_at() const;
  void rest();

  // ---- node.cc: outputs -------------------------------------------------------------------------
  // Builds a message from this replica to `to`, with the current term.
  template <class Kind>
  [[nodiscard]] Message make(NodeId to, Kind&& body) const {
    return {options.id, to, term, std::forward<Kind>(body)};
  }
  void send(Message&& message);
  [[nodiscard]] Ready& out();
  [[nodiscard]] bool has_ready() const;
  void take_ready(Ready& ready);
  void take_durable(Ready& ready);
  void take_ready_state(ReadyState& ready_state);
  void take_newest(ReadyState& ready_state);
  [[nodiscard]] bool take_commit(Index& index);
  void save_state(ReadyState& ready_state);
  [[nodiscard]] bool at_ease() const;
  [[nodiscard]] Index appliable() const;
  void on_persisted(const PersistPoint& point);
  [[nodiscard]] bool vote_durable() const;
  void evict();

  // ---- candidate.cc ---------------------------------------------------------------------------
  void arm_election();
  void note_late_vote();
  [[nodiscard]] int timeout_factor() const;
  [[nodiscard]] bool may_stand() const;
  [[nodiscard]] bool trusted() const;
  [[nodiscard]] bool may_vote() const;
  [[nodiscard]] bool doubted() const;
  [[nodiscard]] bool heard_leader() const;
  [[nodiscard]] bool up_to_date(Index last, Term last_term) const;
  [[nodiscard]] bool only_voter() const;
  void campaign();
  void start_pre_vote();
  void start_election(bool forced);
  void ask_for_votes(bool real, bool forced);
  void ask_for_pre_vote(NodeId node);
  void record_vote(NodeId from, bool granted);
  void on_pre_vote(const Message& message, const PreVoteRequest& question);
  void on_pre_vote_answer(const Message& message, const PreVoteAnswer& answer);
  void note_doubt(NodeId from);
  void on_vote(NodeId from, const VoteRequest& question);
  void on_vote_answer(NodeId from, const VoteAnswer& answer);
  void on_timeout_now(NodeId from);

  // ---- follower.cc ----------------------------------------------------------------------------
  [[nodiscard]] bool accept_leader(NodeId from);
  void note_leader_contact(Follower& follower);
  void on_append(NodeId from, Append& append);
  [[nodiscard]] bool agrees(const Append& append) const;
  void doubt_leader(NodeId leader);
  [[nodiscard]] bool lacks_committed(const Append& append) const;
  [[nodiscard]] bool contradicts(Index index, Term at) const;
  void accept(Append& append);
  void refuse(NodeId from, const Append& append);
  void acknowledge(Index index, uint64_t round);
  void follow_commit(Index leader_commit);
  void on_heartbeat(NodeId from, const Heartbeat& beat);
  void on_read_index_answer(NodeId from, const ReadIndexAnswer& answer);
  [[nodiscard]] Status ask_leader(uint64_t context, ReadKind kind);
  void expire_reads();
  void end_suspicion();
  void ask_for_repair();
  void on_repair(NodeId from, const RepairRequest& question);
  void on_repair_answer(const RepairAnswer& answer);
  void answer_repair(NodeId peer, Entries entries);
  void on_hole(const LogHole& hole);
  void retire();
  bool fill(const Entry& entry);
  [[nodiscard]] std::optional<Message> farewell() const;

  // ---- leader.cc ------------------------------------------------------------------------------
  [[nodiscard]] Leader& lead() { return std::get<Leader>(role); }
  [[nodiscard]] const Leader& lead() const { return std::get<Leader>(role); }
  void become_leader();
  void tick_leader();
  void tell_commit();
  void begin_round();
  [[nodiscard]] bool appends_make_round() const;
  void begin_append_round();
  void heartbeat(Progress& peer, uint64_t round, bool quiet);
  [[nodiscard]] bool may_go_quiet() const;
  void go_quiet();
  [[nodiscard]] Instant quorum_heard() const;
  void note_round(Progress& peer, uint64_t round);
  void settle_rounds();
  void answer_reads(const std::vector<PendingRead>& reads, bool ok);
  void answer_read(const PendingRead& read, bool ok);
  [[nodiscard]] Status read(uint64_t context, ReadKind kind);
  void forget_read(uint64_t context);
  [[nodiscard]] bool lease_valid(Instant at) const;
  void on_read_index(NodeId from, const ReadIndexRequest& question);
  void on_heartbeat_answer(Progress& peer, const HeartbeatAnswer& answer);
  void step_leader(const Message& message);
  void count_commit();
  void settle_entries(Index last);
  template <class ValueOf>
  [[nodiscard]] uint64_t quorum_of(uint64_t own, ValueOf&& of) const;

  // ---- leader.cc: replication -------------------------------------------------------------------
  [[nodiscard]] Progress* find_peer(NodeId node);
  [[nodiscard]] const Progress* find_peer(NodeId node) const;
  [[nodiscard]] Status may_propose(size_t bytes) const;
  [[nodiscard]] Result<Index> propose(EntryKind kind, Stamp at, Buffer payload);
  void append_own(EntryKind kind, Stamp at, Buffer payload);
  [[nodiscard]] bool wants_pump(const Progress& peer) const;
  [[nodiscard]] Index last_unsendable() const;
  void pump_all();
  void pump(Progress& peer);
  void repeat_probe(Progress& peer);
  void send_append(Progress& peer, Entries entries);
  void on_append_answer(Progress& peer, const AppendAnswer& answer);
  void on_acknowledgement(Progress& peer, Index index);
  [[nodiscard]] bool propose_single(SingleAppend& append, AppendRecipients& followers,
                                    ReadyState& ready_state);
  [[nodiscard]] bool accept_single(const SingleAppend& append, NodeId from,
                                   ReadyState& ready_state);
  [[nodiscard]] bool acknowledged(const AppendAck& answer, NodeId from);
  void on_log_read(NodeId peer, Index first, Entries entries);
  void on_link(NodeId peer, bool up);

  // ---- node.cc: membership ----------------------------------------------------------------------
  [[nodiscard]] Result<Index> propose_config(const ConfigChange& change, Stamp at);
  void config_changed();
  void sync_peers();
  void leave_joint_when_committed();
  void step_down_if_removed();
  [[nodiscard]] Status transfer_leadership(NodeId target);
  void push_transfer();
  void send_timeout_now(NodeId target);

  // ---- node.cc: snapshots -----------------------------------------------------------------------
  void pump_snapshot(Progress& peer);
  void repeat_chunk(Progress& peer);
  void note_chunk_time(Progress& peer, Duration took) const;
  void send_piece(Progress& peer, SnapshotPiece piece);
  void on_snapshot_read(NodeId peer, SnapshotPiece piece);
  void on_snapshot_read_failed(NodeId peer);
  void on_snapshot_answer(Progress& peer, const SnapshotAnswer& answer);
  void on_snapshot(NodeId from, SnapshotPiece& piece);
  [[nodiscard]] bool hole_ahead(Index last) const;
  void answer_snapshot(const SnapshotMeta& meta, uint64_t offset, bool done);
  void on_snapshot_written(const SnapshotMeta& meta, uint64_t offset_next);
  void on_snapshot_installed(const SnapshotMeta& meta);
  void on_snapshot_failed(const SnapshotMeta& meta);
  void give_up_snapshot();
  void on_compacted(const SnapshotMeta& meta);

  // ---- node.cc: descriptions and invariants -----------------------------------------------------
  void check() const;
  [[nodiscard]] std::string describe_self() const;

  // ---- state: the most used fields come first, so that they share cache lines -------------------
  Term term;
  Index commit;
  Index applied;
  Index commit_reported;  // the commit index last reported in a Ready, for the caller to apply
  Index commit_saved;     // the commit index in the last hard state
  Instant now;            // the latest time passed to any call
  Stamp stamp;            // timestamp of the newest entry seen
  // Each Ready has a sequence number. These fields identify, in order: the last Ready handed out,
  // the Ready that contained the current term and vote, and the last Ready that is durable.
  uint64_t ready_number = 0;
  uint64_t state_number = 0;
  uint64_t persisted_number = 0;
  uint64_t changes = 0;  // see Node::changes()
  std::unique_ptr<IncomingSnapshot> receiving;
  std::unique_ptr<Ready> outbox;  // allocated on first use
  NodeId vote;
  bool may_have_output = false;  // true if the outbox may contain something
  bool state_dirty = false;      // the term or vote has changed since the last Ready
  bool pump_due = false;         // the leader may have entries or a snapshot chunk to send
  // A leader whose log lacks an entry that is committed here, and the term in which this replica
  // noticed it. This can happen after a disk was restored from an old copy; see doubt_leader().
  NodeId doubted_leader;
  Term doubted_in;
  // `suspect` means that disk damage may have lost acknowledged entries. `diverged` means that a
  // leader's log contradicts an entry that is committed here. See Node::suspect() and
  // Node::diverged().
  bool suspect = false;
  bool diverged = false;
  bool retired = false;  // the log can no longer be applied, so the replica must not lead
  // The on-disk copy of `suspect`, which is cleared later than the flag in memory. While it is set,
  // the replica could not vote after a restart, so a membership change must not rely on its vote.
  bool kept_suspect = false;
  uint8_t late_votes = 0;  // recent votes that came after the election had timed out
  Instant late_vote_at;    // arrival of the last late vote
  Log log;
  // The time of the last message from a leader. For election_timeout_min after that, this replica
  // neither campaigns nor votes for another candidate.
  Instant contact;
  Instant election_deadline;
  Instant repair_at = Instant::never();
  Prng prng;
  int highest_priority = 0;  // the highest priority among the voters
  std::variant<Follower, Candidate, Leader> role;
  Options options;
  PeerTiming timing;
  // The range of the election timeout: the values from `options`, increased on a slow network. They
  // do not affect how long a follower rejects vote requests after a leader's message. That period
  // is always options.election_timeout_min.
  Duration timeout_min;
  Duration timeout_max;
  // The fields from here on are rarely used, so Node::prefetch() skips them.
  ConfigHistory configs;
  // The original value of Options::inflight_bytes_max. It is saved here because set_timing() raises
  // the value in `options` when the round-trip time is long.
  size_t near_window_bytes;
  uint64_t asked_number = 0;
  uint64_t context_max = 0;  // the largest read context so far; a larger one is not a retry
  std::vector<PendingRepair> serving;
  SmallVector<NodeId, 1> cut;  // nodes whose link is down
};

}  // namespace quorate::raft
