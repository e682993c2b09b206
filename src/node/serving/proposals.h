// SPDX-License-Identifier: Apache-2.0
// Proposals: tracks the commands of one group from request to response, on the replica that
// accepted them as the leader.
//
//   add()  ->  open batch  ->  take_batch()/on_proposed()  ->  in flight  ->  answered by apply
//
// There is no batching window: the open batch is whatever arrived since the last one was taken. A
// command that would make it too large for one entry starts another batch. An entry in flight has
// exactly one of three outcomes, decided by the (index, term) at which it was proposed:
//   1. An entry of the same term is applied at its index: the commands get their responses.
//   2. An entry of another term is applied there: the commands were displaced, had no effect, and
//      are given back to be proposed again. But if a newer command of the group has been forwarded
//      to another node meanwhile, a retry would break their order. The displaced commands then fail
//      with kUnavailable, which a client can safely retry.
//   3. A command times out first, or a snapshot skips the index: kUnknownOutcome.
//
// A command with kOwnSession (state/slots.h) asks this node to retry it until it is applied exactly
// once. If this node is the leader, the command is logged without a session id: the rules above
// already reveal its outcome, so no deduplication is needed. Such commands need not keep their
// order, so a displaced one is always retried, even if later commands have been forwarded.
//
// Commands in flight do not fail when this replica loses the leadership, because the next leader
// may still commit their entry.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "base/bytes.h"
#include "base/ids.h"
#include "base/limits.h"
#include "base/time.h"
#include "node/serving/fair_queue.h"
#include "state/batch.h"
#include "state/proposer.h"
#include "state/slots.h"

namespace quorate::node {

class Proposals {
 public:
  // Only a single command makes a batch larger than this. Every replica copies, checksums and
  // writes an entry without yielding, so much larger batches would delay its heartbeats.
  static constexpr size_t kBatchBytesMax = 2 * limits::kBatchBytesTarget;

  explicit Proposals(GroupId group, NodeId node) : group_(group), node_(node) {}

  // ---- the open batch ---------------------------------------------------------------------------
  // `sender` must be set if, and only if, the command is speculative.
  void add(const state::Command& command, state::Done&& done, Instant deadline,
           std::optional<FairnessKey> sender = {});
  [[nodiscard]] bool has_batch() const {
    return !closed_batches_.empty() || !open_commands_.empty();
  }
  // Returns the size of the commands that are not yet proposed, so that the caller can decide
  // whether to wait for a larger batch. If a batch already accepts no more commands, returns
  // limits::kRequestBytesMax.
  [[nodiscard]] size_t batch_bytes() const {
    if (closed_batches_.empty()) {
      return open_batch_.bytes();
    }
    return limits::kRequestBytesMax;
  }
  [[nodiscard]] size_t pending() const { return pending_; }

  // Closes the oldest batch if it is still open, and returns its payload. REQUIRES: has_batch().
  [[nodiscard]] const Buffer& next_batch();
  // Returns true if the oldest batch contains a command, such as a script, that the leader must
  // execute speculatively before it is logged.
  [[nodiscard]] bool next_is_speculative() const {
    if (closed_batches_.empty()) {
      return open_is_speculative_;
    }
    return closed_batches_.front().is_speculative;
  }
  // Splits the oldest batch after its first `count` commands. REQUIRES: next_batch() was called.
  void split_next_batch(size_t count);
  // Returns the sender of a command of the oldest batch, if that command is speculative.
  [[nodiscard]] std::optional<FairnessKey> sender_in_next_batch(size_t ordinal) const {
    return closed_batches_.front().commands[ordinal].sender;
  }
  // Records how long the first commands of the oldest batch have run speculatively, for reorder().
  void charge_next_batch(std::span<const Duration> times);
  // Separates the waiting speculative commands from the other waiting commands, and sorts them by
  // their senders' ranks (fair_queue.h). Those senders never rely on the order. The other commands
  // keep theirs. One call copies a limited number of bytes, and returns false if another call is
  // needed. REQUIRES: no batch is being executed.
  //
  // If the last charged script has reached the time limit, its waiting calls are then refused as
  // overloaded. Most of them would time out otherwise, which makes their nodes unready.
  enum class CommandQueueKind : uint8_t { kWrites, kScripts };
  [[nodiscard]] bool reorder(CommandQueueKind preferred_kind);
  // Removes the oldest batch and returns its payload. The caller must then call on_proposed() or
  // on_refused(). Before logging the payload, the caller may replace its scripts by the changes
  // that they made when the leader executed them speculatively. If another leader later overwrites
  // the log entry, the retry uses the original commands.
  [[nodiscard]] Buffer take_batch();
  // Increases whenever the oldest batch is taken, is reordered, or loses a command to a timeout.
  // Callers use it to detect that the next batch has changed.
  [[nodiscard]] uint64_t next_batch_version() const { return next_batch_version_; }
  void on_proposed(Index index, Term term);
  void on_refused(const Status& status);
  // Passes all unproposed commands to `reroute`. They were never logged, so they may safely be
  // sent to another leader. The string views in a command are valid only during the call.
  using Reroute = UniqueFunction<void(const state::Command&, state::Done, Instant deadline)>;
  void reroute(Reroute reroute);
  // Like reroute(), but only for the oldest batch. REQUIRES: next_batch() was called.
  void reroute_next_batch(Reroute reroute);

  // ---- outcomes ---------------------------------------------------------------------------------
  // Must be called before the entry (index, term) is applied. Returns true if the entry was
  // proposed here; the caller then calls answer() for each command in order, and end_apply().
  //
  // Any entry, wherever it was proposed, may reveal that another leader has overwritten proposals
  // of this replica. If has_displaced() is true afterwards, call reroute_displaced().
  [[nodiscard]] bool begin_apply(Index index, Term term);
  [[nodiscard]] bool has_displaced() const { return !displaced_.empty(); }
  // Treats all entries in flight as overwritten. REQUIRES: no node will apply them.
  void displace_all();
  // Passes the commands of overwritten entries to `reroute` for a retry. They come in reverse
  // order, so that the receiver can push each to the front of its queue.
  void reroute_displaced(Reroute reroute);
  // Returns true if a proposed command may still need a retry, because it is not yet known whether
  // its log entry will be committed or overwritten by a new leader.
  [[nodiscard]] bool has_unresolved() const;
  // Called when this former leader forwards a new command to another node, so that it overtakes the
  // commands in flight here. If the new leader overwrites their entries, those commands now fail,
  // because a retry would run them out of order. Commands with kOwnSession need not keep their
  // order, so they are still retried.
  void mark_overtaken();
  void answer(size_t ordinal, const Status& status, std::string_view answer,
              const state::AnswerOrigin&);
  void end_apply();
  // Returns true between begin_apply() and end_apply(), which may be several iterations of the
  // event loop apart.
  [[nodiscard]] bool is_applying() const { return !applying_commands_.empty(); }
  // Called when a snapshot has replaced the log through `index`. The commands proposed at these
  // indexes fail with kUnknownOutcome.
  void on_snapshot_restored(Index index);
  // Fails the commands whose deadline has passed. Must be called regularly. If `is_speculating`,
  // the oldest batch is left alone, because the leader is executing it before logging it (see
  // next_is_speculative()). Returns the largest PendingCommand::timeout of the failed commands, or
  // zero.
  Duration fail_expired(Instant now, bool is_speculating = false);
  // Fails all commands, because the replica is being destroyed.
  void fail_all();

 private:
  struct PendingCommand {
    PendingCommand(const state::Command& command, state::Done&& done_in, Instant deadline_in,
                   std::optional<FairnessKey> sender_in)
        : done(std::move(done_in)),
          deadline(deadline_in),
          timeout(sender_in.has_value() ? Duration() : command.timeout),
          sender(sender_in),
          origin_node(command.origin_node),
          is_own_session(command.session == state::kOwnSession) {}
    [[nodiscard]] bool is_speculative() const { return sender.has_value(); }

    state::Done done;
    Instant deadline;
    // The time from add() to the deadline. It is zero for a speculative command, because only its
    // frontend knows whether its timeout counts (see TimedOutRequests).
    Duration timeout;
    std::optional<FairnessKey> sender;
    NodeId origin_node;
    bool is_own_session;  // submitted with kOwnSession, so it may be retried out of order
  };
  // A batch that was proposed as the entry (index, term) and has no outcome yet.
  struct InflightBatch {
    Index index;
    Term term;
    Buffer payload;
    std::vector<PendingCommand> commands;
    Instant earliest_deadline = Instant::never();  // earliest pending deadline; never() if none
    bool overtaken = false;
  };

  struct Batch {
    Buffer payload;
    std::vector<PendingCommand> commands;
    bool is_speculative = false;
  };

  // Commands that are not speculative have no rank, which sorts before any rank.
  using Rank = std::optional<FairQueue::FairShareRank>;

  [[nodiscard]] Rank rank_of(const PendingCommand& pending) const;
  void move_writes_to_back();
  void refuse_script_calls(uint32_t script);
  // Returns the lowest and the highest rank of the batch's commands.
  [[nodiscard]] std::pair<Rank, Rank> ranks_of(const Batch& batch) const;
  // Adds the command to the open batch, or to a new one if it does not fit. The caller must then
  // append its PendingCommand to open_commands_.
  void append(const state::BatchCommand& command, bool is_speculative);
  [[nodiscard]] Batch close_batch();
  // Makes the newest closed batch the open one again. REQUIRES: the open batch is empty.
  void reopen_batch();
  void fail(std::vector<PendingCommand>& commands, const Status& status);
  // Copies the commands into one batch for each distinct value of `key_of(ordinal, pending)`.
  template <class Key, class KeyOf>
  [[nodiscard]] static std::map<Key, Batch> partition(Batch batch, const KeyOf& key_of);
  // Removes the commands for which `should_extract(ordinal, pending)` is true, and returns them.
  template <class ShouldExtract>
  [[nodiscard]] static Batch extract_commands_if(Batch& batch, const ShouldExtract& should_extract);
  void reroute(Batch batch, Reroute& reroute);
  void reroute(InflightBatch& batch, Reroute& reroute);
  void reroute(const state::BatchCommand& command, PendingCommand& pending, Reroute& reroute);
  [[nodiscard]] Duration fail_expired_unproposed(Instant now, bool is_speculating);
  [[nodiscard]] Duration fail_expired(InflightBatch& batch, Instant now, const Status& status);

  const GroupId group_;
  const NodeId node_;
  state::BatchWriter open_batch_;
  std::vector<PendingCommand> open_commands_;
  bool open_is_speculative_ = false;
  std::vector<Batch> closed_batches_;  // closed batches, oldest first
  // The commands between take_batch() and on_proposed().
  std::vector<PendingCommand> taken_commands_;
  Buffer taken_payload_;  // the payload of the commands in taken_commands_
  uint64_t next_batch_version_ = 0;
  std::vector<InflightBatch> inflight_;  // sorted by index
  // Overwritten entries that wait for a retry, sorted by index.
  std::vector<InflightBatch> displaced_;
  std::vector<PendingCommand> applying_commands_;
  // Empty vectors, kept for their capacity.
  std::vector<std::vector<PendingCommand>> spare_vectors_;
  size_t pending_ = 0;
  FairQueue fair_queue_;
  std::optional<uint32_t> timed_out_script_;  // see reorder()
};

}  // namespace quorate::node
