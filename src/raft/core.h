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
// for the read. Responses are matched by `request_id`, because a retry has the same `context` and
// must not receive the response to the first attempt.
struct ForwardedRead {
  uint64_t request_id = 0;
  uint64_t context = 0;
  Instant deadline;
};

struct Follower {
  NodeId leader;        // zero: not known
  Index matched;        // the log is known to match the leader's through this index
  Index leader_commit;  // the leader's newest commit index; may be beyond `matched`
  // True while the group is idle and the leader has stopped its heartbeats; see Node::is_quiet().
  bool quiet = false;
  // True if the unsent ReadIndexRequest must not be served from a lease.
  bool unsent_read_needs_quorum = false;
  // The sequence number of the ReadIndexRequest that is queued but not yet sent, or zero if there
  // is none. New reads share that request until it is sent.
  uint64_t unsent_read_request_id = 0;
  // The leader numbers its heartbeat broadcasts ("rounds"). This is the first such number that this
  // process has received from the leader, or zero.
  uint64_t first_round = 0;
  // True once the leader has reported that a quorum answered a round after `first_round`. A replica
  // that has lost data may have forgotten a newer term, so it needs this proof that the leader is
  // not deposed; see maybe_clear_suspect().
  bool is_quorum_confirmed = false;
  std::vector<ForwardedRead> reads;
};

struct Candidate {
  bool is_real_vote = false;  // false during the pre-vote
  bool is_transfer = false;   // the election is part of a leadership transfer
  std::vector<std::pair<NodeId, bool>> votes;
};

struct LeaderTransfer {
  NodeId target;
  Instant deadline;
  bool timeout_now_sent = false;  // TimeoutNow has been sent
};

struct Leader {
  bool is_simple_quorum = false;  // the leader is a voter and the configuration is not joint
  bool quiet = false;
  // True once this leader has sent TimeoutNow. It then serves no lease reads for the rest of its
  // term.
  bool lease_revoked = false;
  HeartbeatRounds rounds;
  Instant heartbeat_at;
  Instant lease_until;
  // When to send the commit index in a heartbeat, unless an append has carried it by then.
  Instant commit_broadcast_at = Instant::never();
  // The total size (see entry_size()) of the entries that are not yet both committed and on this
  // replica's disk; these are the entries after index `committed_durable`. They must stay in
  // memory, so proposals are refused while the total is too large.
  size_t uncommitted_bytes = 0;
  Index committed_durable;
  SmallVector<Progress, 2> peers;  // sorted by node; excludes the leader
  ReadQueue reads;
  // The time of the last activity. The group stops its heartbeats (goes quiet) once it has been
  // idle for Options::quiet_after.
  Instant last_activity_at;
  Instant last_heartbeat_at;     // when the last round of heartbeats was sent
  Instant quorum_check_at;       // when to check next that a quorum is still responding
  Index term_first_index;        // the first entry of this leader's term
  Index last_withheld;           // the last withheld entry before term_first_index, or zero
  uint64_t confirmed_round = 0;  // the newest heartbeat round that a quorum has answered
  // The number of the first heartbeat round after the group's last idle (quiet) period.
  uint64_t first_round_after_quiet = 0;
  LeaderTransfer transfer;  // the leadership transfer in progress; none if its target is zero
};

// A snapshot that is being received.
struct IncomingSnapshot {
  SnapshotMeta snapshot;
  uint64_t offset = 0;   // the next expected byte
  bool writing = false;  // true while a chunk is being written to disk
  // True if the last chunk is being written. The snapshot then replaces the state machine.
  bool is_installing = false;
};

// A peer's request for copies of entries that are damaged on its own disk. The request waits here
// while the entries are read from disk.
struct PendingRepair {
  NodeId peer;
  Index first;
};

struct Node::Core {
  Core(const Options& options_in, RestoredState restored, Instant start);

  // ---- node.cc ----------------------------------------------------------------------------------
  void set_timing(const PeerTiming& new_timing);
  void advance_time(Instant instant);
  void step(Message& message);
  bool handle_message_term(const Message& message);
  void reply_to_stale_term(const Message& message);
  void step_role(Message& message);
  void tick();
  [[nodiscard]] Instant deadline() const;
  void set_term(Term new_term);
  void become_follower(Term new_term, NodeId new_leader);
  void leave_role();
  void append(Entry entry);
  void commit_to(Index index);
  void truncate(Index last_kept);
  [[nodiscard]] NodeId known_leader() const;
  [[nodiscard]] bool is_quiet() const;
  [[nodiscard]] bool has_committed_in_term() const;
  void wake();
  [[nodiscard]] Instant backdated_activity_time() const;
  void release_idle_memory();

  // ---- node.cc: outputs -------------------------------------------------------------------------
  // Builds a message from this replica to `to`, with the current term.
  template <class Kind>
  [[nodiscard]] Message make_message(NodeId to, Kind&& body) const {
    return {options.id, to, term, std::forward<Kind>(body)};
  }
  void send(Message&& message);
  [[nodiscard]] Ready& output();
  [[nodiscard]] bool has_ready() const;
  void take_ready(Ready& ready);
  void take_persist_work(Ready& ready);
  void take_ready_state(ReadyState& ready_state);
  void take_last_entry(ReadyState& ready_state);
  [[nodiscard]] bool take_commit(Index& index);
  void take_hard_state(ReadyState& ready_state);
  [[nodiscard]] bool is_fast_path_allowed() const;
  [[nodiscard]] Index appliable_index() const;
  void on_persisted(const PersistPoint& point);
  [[nodiscard]] bool is_vote_durable() const;
  void evict_cached_entries();

  // ---- candidate.cc -----------------------------------------------------------------------------
  void reset_election_timer();
  void note_late_vote();
  [[nodiscard]] int timeout_factor() const;
  [[nodiscard]] bool may_campaign() const;
  [[nodiscard]] bool should_yield_election() const;
  [[nodiscard]] bool is_log_intact() const;
  [[nodiscard]] bool may_vote() const;
  [[nodiscard]] bool is_vote_unreliable() const;
  [[nodiscard]] bool has_recent_leader() const;
  [[nodiscard]] bool is_log_up_to_date(Index last, Term last_term) const;
  [[nodiscard]] bool is_only_voter() const;
  void campaign();
  void start_pre_vote();
  void start_election(bool is_transfer);
  void request_votes(bool is_real_vote, bool is_transfer);
  void request_pre_vote(NodeId node);
  void record_vote(NodeId from, bool granted);
  void on_pre_vote(const Message& message, const PreVoteRequest& request);
  void on_pre_vote_answer(const Message& message, const PreVoteAnswer& ack);
  void wake_on_pre_vote(NodeId from);
  void on_vote(NodeId from, const VoteRequest& request);
  void on_vote_answer(NodeId from, const VoteAnswer& ack);
  void on_timeout_now(NodeId from);

  // ---- follower.cc ------------------------------------------------------------------------------
  [[nodiscard]] bool accept_leader(NodeId from);
  void note_leader_contact(Follower& follower);
  void on_append(NodeId from, Append& append);
  [[nodiscard]] bool log_matches(const Append& append) const;
  void distrust_leader(NodeId leader);
  [[nodiscard]] bool lacks_committed(const Append& append) const;
  [[nodiscard]] bool contradicts_committed(Index index, Term new_term) const;
  void accept_append(Append& append);
  void reject_append(NodeId from, const Append& append);
  void acknowledge(Index index, uint64_t round);
  void follow_leader_commit(Index leader_commit);
  void on_heartbeat(NodeId from, const Heartbeat& heartbeat);
  void on_read_index_answer(NodeId from, const ReadIndexAnswer& ack);
  [[nodiscard]] Status request_read_index(uint64_t context, ReadKind kind);
  void expire_reads();
  void maybe_clear_suspect();
  void request_repair();
  void on_repair(NodeId from, const RepairRequest& request);
  void on_repair_answer(const RepairAnswer& ack);
  void answer_repair(NodeId peer, Entries entries);
  void on_hole(const LogHole& hole);
  void disable_campaigning();
  bool repair_entry(const Entry& entry);
  [[nodiscard]] std::optional<Message> log_reset_message() const;

  // ---- leader.cc --------------------------------------------------------------------------------
  [[nodiscard]] Leader& leader_state() { return std::get<Leader>(role); }
  [[nodiscard]] const Leader& leader_state() const { return std::get<Leader>(role); }
  void become_leader();
  void tick_leader();
  void broadcast_commit();
  void begin_heartbeat_round();
  [[nodiscard]] bool appends_replace_heartbeat() const;
  void begin_append_round();
  void send_heartbeat(Progress& peer, uint64_t round, bool quiet);
  [[nodiscard]] bool may_quiesce() const;
  void quiesce();
  [[nodiscard]] Instant quorum_contact_time() const;
  void record_round_ack(Progress& peer, uint64_t round);
  void update_confirmed_round();
  void answer_reads(const std::vector<PendingRead>& reads, bool ok);
  void answer_read(const PendingRead& read, bool ok);
  [[nodiscard]] Status read(uint64_t context, ReadKind kind);
  void cancel_read(uint64_t context);
  [[nodiscard]] bool is_lease_valid(Instant at) const;
  void on_read_index(NodeId from, const ReadIndexRequest& request);
  void on_heartbeat_answer(Progress& peer, const HeartbeatAnswer& ack);
  void step_leader(const Message& message);
  void maybe_commit();
  void release_uncommitted_bytes(Index last);
  template <class ValueOf>
  [[nodiscard]] uint64_t quorum_value_with_self(uint64_t own_value, ValueOf&& value_of) const;

  // ---- leader.cc: replication -------------------------------------------------------------------
  [[nodiscard]] Progress* find_peer(NodeId node);
  [[nodiscard]] const Progress* find_peer(NodeId node) const;
  [[nodiscard]] Status check_can_propose(size_t bytes) const;
  [[nodiscard]] Result<Index> propose(EntryKind kind, Stamp timestamp, Buffer payload);
  void append_as_leader(EntryKind kind, Stamp timestamp, Buffer payload);
  [[nodiscard]] bool needs_replication(const Progress& peer) const;
  [[nodiscard]] Index last_unsendable() const;
  void replicate_to_all();
  void replicate_to(Progress& peer);
  void repeat_probe(Progress& peer);
  void send_append(Progress& peer, Entries entries);
  void on_append_answer(Progress& peer, const AppendAnswer& ack);
  void on_acknowledgement(Progress& peer, Index index);
  [[nodiscard]] bool propose_single(SingleAppend& append, AppendRecipients& followers,
                                    ReadyState& ready_state);
  [[nodiscard]] bool accept_single(const SingleAppend& append, NodeId from,
                                   ReadyState& ready_state);
  [[nodiscard]] bool try_handle_ack(const AppendAck& ack, NodeId from);
  void on_log_read(NodeId peer, Index first, Entries entries);
  void on_link(NodeId peer, bool up);

  // ---- node.cc: membership ----------------------------------------------------------------------
  [[nodiscard]] Result<Index> propose_config(const ConfigChange& change, Stamp timestamp);
  void on_config_changed();
  void sync_peers();
  void leave_joint_when_committed();
  void step_down_if_removed();
  [[nodiscard]] Status transfer_leadership(NodeId target);
  void maybe_send_timeout_now();
  void send_timeout_now(NodeId target);

  // ---- node.cc: snapshots -----------------------------------------------------------------------
  void replicate_snapshot(Progress& peer);
  void maybe_resend_chunk(Progress& peer);
  void note_chunk_time(Progress& peer, Duration elapsed) const;
  void send_snapshot_chunk(Progress& peer, SnapshotChunk chunk);
  void on_snapshot_read(NodeId peer, SnapshotChunk chunk);
  void on_snapshot_read_failed(NodeId peer);
  void on_snapshot_answer(Progress& peer, const SnapshotAnswer& ack);
  void on_snapshot(NodeId from, SnapshotChunk& chunk);
  [[nodiscard]] bool has_hole_ahead(Index last) const;
  void answer_snapshot(const SnapshotMeta& meta, uint64_t offset, bool done);
  void on_snapshot_written(const SnapshotMeta& meta, uint64_t offset_next);
  void on_snapshot_installed(const SnapshotMeta& meta);
  void on_snapshot_failed(const SnapshotMeta& meta);
  void drop_obsolete_snapshot();
  void on_compacted(const SnapshotMeta& meta);

  // ---- node.cc: descriptions and invariants -----------------------------------------------------
  void check_invariants() const;
  [[nodiscard]] std::string describe_self() const;

  // ---- state: the most used fields come first, so that they share cache lines -------------------
  Term term;
  Index commit;
  Index applied;
  Index commit_reported;   // the commit index last reported in a Ready, for the caller to apply
  Index commit_saved;      // the commit index in the last hard state
  Instant now;             // the latest time passed to any call
  Stamp newest_timestamp;  // timestamp of the newest entry seen
  // Each Ready has a sequence number. These fields identify, in order: the last Ready handed out,
  // the Ready that contained the current term and vote, and the last Ready that is durable.
  uint64_t ready_number = 0;
  uint64_t hard_state_ready_number = 0;
  uint64_t persisted_ready_number = 0;
  uint64_t change_count = 0;  // see Node::change_count()
  std::unique_ptr<IncomingSnapshot> incoming_snapshot;
  std::unique_ptr<Ready> pending_ready;  // allocated on first use
  NodeId vote;
  bool may_have_output = false;  // true if the outbox may contain something
  bool state_dirty = false;      // the term or vote has changed since the last Ready
  bool replication_due = false;  // the leader may have entries or a snapshot chunk to send
  // A leader whose log lacks an entry that is committed here, and the term in which this replica
  // noticed it. This can happen after a disk was restored from an old copy; see distrust_leader().
  NodeId distrusted_leader;
  Term distrusted_term;
  // `suspect` means that disk damage may have lost acknowledged entries. `diverged` means that a
  // leader's log contradicts an entry that is committed here. See Node::suspect() and
  // Node::diverged().
  bool suspect = false;
  bool diverged = false;
  // The log can no longer be applied, so the replica must not lead.
  bool is_campaign_disabled = false;
  // The on-disk copy of `suspect`, which is cleared later than the flag in memory. While it is set,
  // the replica could not vote after a restart, so a membership change must not rely on its vote.
  bool suspect_on_disk = false;
  uint8_t late_votes = 0;  // recent votes that came after the election had timed out
  Instant late_vote_at;    // arrival of the last late vote
  Log log;
  // The time of the last message from a leader. For election_timeout_min after that, this replica
  // neither campaigns nor votes for another candidate.
  Instant last_leader_contact;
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
  size_t base_inflight_bytes;
  uint64_t last_read_request_id = 0;
  uint64_t max_read_context = 0;  // the largest read context so far; a larger one is not a retry
  std::vector<PendingRepair> pending_repairs;
  SmallVector<NodeId, 1> disconnected_peers;  // nodes whose link is down
};

}  // namespace quorate::raft
