// SPDX-License-Identifier: Apache-2.0
// Core: the state of one replica, and one small function per message and role. Private to the
// folder; Node is its public face.
//
//   node.cc       public face, terms, dispatch, outputs, membership, snapshots, invariants
//   candidate.cc  elections and votes
//   follower.cc   the leader's log, repair
//   leader.cc     rounds, reads, commit, appends and their flow control
//
// The role is a variant: a leader's field cannot be read by a follower, and what belonged to a
// role ends with it.
//
// A replica answers for its term and vote only once they are durable: send() holds a message back
// (Ready::after_persist) while they are not.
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

// A read that a follower passed on to the leader, under a number of its own: a caller that asks
// again under the same context must not get the first answer to the second question.
struct AskedRead {
  uint64_t number = 0;
  uint64_t context = 0;
  Instant expires;
};

struct Follower {
  NodeId leader;        // zero: not known
  Index matched;        // our log is the leader's log through here
  Index leader_commit;  // the newest commit index that the leader told, cut to nothing
  bool quiet = false;
  bool open_quorum = false;    // the kind of ...
  uint64_t open_question = 0;  // ... the question in this turn's outbox; zero: none
  uint64_t first_round = 0;    // of the leader that this process heard of; zero: none yet
  bool vouched = false;        // a quorum of others has answered a later one: it leads for certain
  std::vector<AskedRead> reads;
};

struct Candidate {
  bool real = false;    // false: asks whether it would win (pre-vote)
  bool forced = false;  // on behalf of a leader that hands over
  std::vector<std::pair<NodeId, bool>> votes;
};

struct Transfer {
  NodeId target;
  Instant expires;
  bool sent = false;  // TimeoutNow is out
};

struct Leader {
  bool plain = false;  // this node votes, and one majority decides
  bool quiet = false;
  bool lease_given_up = false;  // for the rest of the term
  Rounds rounds;
  Instant heartbeat_at;
  Instant lease_until;
  Instant notify_at = Instant::never();  // when to tell a new commit index that no append carried
  // The cost of the entries after `settled`: those that are not committed, or not durable here.
  // Until they are both, they stay in memory.
  size_t uncommitted_bytes = 0;
  Index settled;
  Few<Progress, 2> peers;  // sorted by node; without this one
  ReadQueue reads;
  Instant busy_at;             // of the last proposal or unrest: quiet comes later
  Instant beat_at;             // of the last round of heartbeats
  Instant check_at;            // a quorum was heard too lately to step down before this
  Index first;                 // its first entry, of its own term
  uint64_t settled_round = 0;  // the newest that a quorum has answered
  uint64_t waking_round = 0;   // the one with which it last woke from quiet
  Transfer transfer;           // target zero: none
};

// A snapshot on its way in.
struct Receiving {
  SnapshotMeta snapshot;
  uint64_t offset = 0;   // wanted next
  bool writing = false;  // the owner stores a piece
  bool last = false;     // ... which is the last one: the machine is being replaced
};

// A peer's question for lost entries that waits for the owner to read them.
struct Serving {
  NodeId peer;
  Index first;
};

struct Node::Core {
  Core(const Options& options_in, Restored restored, Instant start);

  // ---- node.cc ------------------------------------------------------------------------------
  void set_timing(const Timing& told);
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
  // Makes a message of the present term.
  template <class Kind>
  [[nodiscard]] Message make(NodeId to, Kind&& body) const {
    return {options.id, to, term, std::forward<Kind>(body)};
  }
  void send(Message&& message);
  [[nodiscard]] Ready& out();
  [[nodiscard]] bool has_ready() const;
  void take_ready(Ready& ready);
  void take_durable(Ready& ready);
  void take_duties(Duties& duties);
  void take_newest(Duties& duties);
  [[nodiscard]] bool take_commit(Index& index);
  void save_state(Duties& duties);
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
  void record_vote(NodeId from, bool granted);
  void on_pre_vote(const Message& message, const PreVoteRequest& question);
  void on_pre_vote_answer(const Message& message, const PreVoteAnswer& answer);
  void note_doubt(NodeId from);
  void on_vote(NodeId from, const VoteRequest& question);
  void on_vote_answer(NodeId from, const VoteAnswer& answer);
  void on_timeout_now(NodeId from);

  // ---- follower.cc ----------------------------------------------------------------------------
  [[nodiscard]] bool hear_leader(NodeId from);
  void hear(Follower& follower);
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
  void on_hole(const Hole& hole);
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
  void pump_all();
  void pump(Progress& peer);
  void repeat_probe(Progress& peer);
  void send_append(Progress& peer, Entries entries);
  void on_append_answer(Progress& peer, const AppendAnswer& answer);
  void on_acknowledgement(Progress& peer, Index index);
  [[nodiscard]] bool propose_single(SingleAppend& append, Receivers& followers, Duties& duties);
  [[nodiscard]] bool accept_single(const SingleAppend& append, NodeId from, Duties& duties);
  [[nodiscard]] bool acknowledged(const Acknowledgement& answer, NodeId from);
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

  // ---- state: first what most messages look at, so that it lies together ------------------------
  Term term;
  Index commit;
  Index applied;
  Index commit_told;   // of the last Ready
  Index commit_saved;  // of the last hard state
  Instant now;         // the newest that any call brought
  Stamp stamp;         // of the newest entry seen
  uint64_t ready_number = 0;
  uint64_t state_number = 0;  // of the Ready that carried the newest term and vote
  uint64_t persisted_number = 0;
  uint64_t changes = 0;  // calls that may have changed any of this
  std::unique_ptr<Receiving> receiving;
  std::unique_ptr<Ready> outbox;  // made when there is something to say
  NodeId vote;
  bool spoken = false;       // there may be something in the outbox
  bool state_dirty = false;  // term or vote is not yet in a Ready
  bool pump_due = false;     // the leader may have something to send
  NodeId doubted_leader;     // it lacks what is committed here, as an append has shown ...
  Term doubted_in;           // ... in this term
  bool suspect = false;
  bool diverged = false;
  bool retired = false;       // the owner cannot apply the log: it must not lead
  bool kept_suspect = false;  // the owner's disk still says so, which a restart would believe
  uint8_t late_votes = 0;     // elections in a row whose votes came too late, as far as it counts
  Instant late_vote_at;       // the last one
  Log log;
  Instant contact;  // of a leader's last word; votes are refused for a while
  Instant election_deadline;
  Instant repair_at = Instant::never();
  Prng prng;
  int greatest_priority = 0;  // among those who could win instead of us
  std::variant<Follower, Candidate, Leader> role;
  Options options;
  Timing timing;
  // The election time-outs of `options`, or longer ones if the members are far apart. Loyalty
  // does not use them.
  Duration timeout_min;
  Duration timeout_max;
  // Few messages need the members from here on (Node::prefetch).
  Configs configs;
  size_t near_window_bytes;  // options.inflight_bytes_max without a distance
  uint64_t asked_number = 0;
  uint64_t context_max = 0;  // of reads asked here: a greater one cannot be a retry
  std::vector<Serving> serving;
  Few<NodeId, 1> cut;  // nodes that the owner has no link to
};

}  // namespace quorate::raft
