// SPDX-License-Identifier: Apache-2.0
// GroupMachine: the whole replicated state of one group: its sessions and one machine per service.
//
// The node applies the payload of each log entry (batch.h) here, and has no other replicated state.
// A command first passes the deduplication check, called "the gate" in this file (sessions.h). A
// retry gets the answer of the first attempt, even from a new leader, because the deduplication
// records are replicated too.
//
//   1. The same payloads and contexts in the same order give the same digest and snapshot bytes.
//   2. A command is applied at most once per (session, sequence) and per idempotency key, as long
//      as its deduplication record is kept.
//   3. A command that the gate refuses has no effect.
//   4. A request with an outdated epoch (routing.h) is refused, and that refusal is not stored.
//   5. No command needs more than kCommandWorkMax table lookups and cursor steps
//      (see check_invariants()).
//   6. Once an entry has used up its budget (kEntryOwnServiceStepsMax), further commands are
//      refused as overloaded. The first command always runs.
//
// Snapshot image: the magic "QGM1"; the highest format level applied, u8; frames (service u8,
// length u32, bytes) in the order of the service numbers; 0xff; the digest, u64.
#pragma once

#include <array>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "state/batch.h"
#include "state/machine.h"
#include "state/registry.h"
#include "state/restore.h"
#include "state/routing.h"
#include "state/sessions.h"

namespace quorate::state {

// Receives the answer to each command of a log entry, in order; `ordinal` is the command's position
// in the entry. `status` is an error if the command was refused before it reached its service, for
// example by deduplication. Otherwise `answer` is the service's encoded answer, which is valid only
// during the call.
class AnswerSink {
 public:
  virtual ~AnswerSink() = default;
  virtual void on_answer(size_t ordinal, const Status& status, std::string_view answer) = 0;
};

// A long-running command. It calls `yielder` regularly, and may be suspended inside that call so
// that the event loop can run. If `yielder` is null, it runs to the end without a pause.
class LongCommand {
 public:
  virtual ~LongCommand() = default;
  virtual void run(Yielder* yielder) = 0;
};

// Decides whether the next command of an entry may be applied now. An entry may have thousands of
// commands, and each may copy megabytes, while other groups wait for the thread.
class ApplyBudget {
 public:
  virtual ~ApplyBudget() = default;
  virtual bool may_continue() = 0;
  // Starts a long command, or resumes it after a pause. Returns true if the command has finished,
  // and false if it is paused.
  virtual bool run_or_resume(LongCommand& work) {
    work.run(nullptr);
    return true;
  }
  // Called when the command at `position` of an entry is complete, before its answer is delivered.
  virtual void on_completed(Index /*entry*/, uint32_t /*position*/) {}
};

class GroupMachine {
 public:
  // Group 0 hosts only the meta service. Every other group hosts the remaining services of the
  // registry. A service's state machine is created lazily, at its first command, because most
  // groups use one service or none.
  GroupMachine(const Registry& registry, GroupId group);

  // Applies a log entry. `sink` may be null if no client waits on this node. Fails with
  // kPreconditionFailed if the entry's format level is too high for this release, and with
  // kCorrupted at a command that does not decode. The replica must then stop, because the entry may
  // be partly applied.
  // REQUIRES: the context's index and timestamp never decrease.
  [[nodiscard]] Status apply(std::string_view payload, const ApplyContext& context,
                             AnswerSink* sink);
  // Like apply(), but `budget` may interrupt the entry so that other groups can run.
  // `applied_count` counts the entry's commands that are already applied, so that the next call can
  // resume after them. It is reset to zero when the entry is complete. While `applied_count` is not
  // zero or is_paused() is true, the next call must pass the same entry. After kCorrupted, it is
  // the position of the command that does not decode.
  [[nodiscard]] Status apply_with_budget(std::string_view payload, const ApplyContext& context,
                                         AnswerSink* sink, ApplyBudget* budget,
                                         uint32_t& applied_count);
  // Fails if apply() would fail at this command. A leader must not append such a command.
  [[nodiscard]] Status check_can_apply(const BatchCommand& command) const;
  // True while a long command is suspended halfway. During the pause, the entry's payload must stay
  // alive, and nothing may read the half-updated state. Aborting a paused command leaves the state
  // unusable until a snapshot replaces it (restore_begin()).
  [[nodiscard]] bool is_paused() const { return is_paused_; }
  [[nodiscard]] ExecutionMode execution_mode_of(ServiceId service, std::string_view command) const;
  // Executes a command on the leader before it is logged, to learn what it would do.
  // end_speculation() undoes the effects (see AnyMachine::speculate()). `context` must describe the
  // command's future log entry.
  //
  // An ExecutionMode::kSpeculative command, such as a Lua script, is not logged itself.
  // `result.command` receives its replacement, such as the script's writes. `result.has_changes`
  // says whether the replacement must be logged. Deduplication may require that even if nothing
  // changed.
  void speculate(BatchCommand command, const ApplyContext& context, SpeculationResult& result);
  void end_speculation(Yielder* yielder);
  // Must be called for the first entry of a new leader. That leader's clock may differ from its
  // predecessor's, so the jump in timestamps must not count as elapsed time (see ApplyContext).
  void on_new_leader(const ApplyContext& context) { sessions_.on_new_leader(context); }
  // Prefetches the memory that apply() will use. Call it with `step` 0 to 4, with other work in
  // between: each step follows pointers that the previous step has fetched. Pass the result of one
  // step as the `hint` of the next. Only step 3 reads the payload. Changes nothing.
  [[nodiscard]] uint64_t prefetch(int step, std::string_view payload, uint64_t hint) const;
  // Runs a query and appends its encoded result to `answer`. Fails if there is no such service.
  // If `progress` is not null, the query may give up and say so there; see AnyMachine::try_query().
  [[nodiscard]] Status query(ServiceId service, std::string_view query, Stamp now,
                             std::string& answer, ColdReadProgress* progress = nullptr) const;

  // A node may route a request with a stale copy of the settings, so the request carries the
  // version (epoch) of that copy (routing.h). Returns true if the epoch matches the group's, or if
  // the request has none.
  [[nodiscard]] bool is_routing_current(const RoutingHeader& routing) const;

  // Returns the state machine of a service for direct reads. The pointer is valid until the next
  // command. If the service has not been used yet, the result is a shared empty machine. If the
  // group does not host the service, the result is null.
  [[nodiscard]] const AnyMachine* service(ServiceId service) const;
  [[nodiscard]] const Sessions& sessions() const { return sessions_; }

  // next_due() returns the earliest deadline in the state, such as a TTL or the end of a lease.
  //
  // After that time, the leader calls add_due_commands(), which appends expiry commands to `batch`
  // for the leader to propose. Several calls may be needed. Client heartbeats renew leases without
  // a log entry, so the leader passes them in `heartbeats`. If they leave nothing to expire, the
  // result says how long the next call can wait, unless the state changes. A command that needs a
  // format level above `level`, the cluster's active one, is left out and does not delay the
  // others.
  [[nodiscard]] Stamp next_due() const;
  Duration add_due_commands(Stamp now, const HeartbeatView& heartbeats, uint8_t level,
                            BatchWriter& batch) const;
  // Like the overload above, but assumes that the leader has received no client heartbeats.
  void add_due_commands(Stamp now, BatchWriter& batch) const;
  // These forward to the functions of the same name in AnyMachine (machine.h).
  void append_renewed_leases(ServiceId service, std::string_view query,
                             std::vector<std::string>& out) const;
  [[nodiscard]] bool has_lease(ServiceId service, std::string_view subject) const;
  [[nodiscard]] uint64_t wake_count() const;
  [[nodiscard]] Stamp take_observed_expiry(ServiceId service) const;
  // Returns what the commands since the last call have changed. The result is never empty.
  [[nodiscard]] GroupChanges take_changes();

  // Returns a reader for a snapshot of the current state. Commands may be applied while the
  // snapshot is read. Only one reader may exist at a time. Destroy the reader before you destroy
  // the GroupMachine or call restore_begin().
  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze();
  // These replace the state with a snapshot, passed in pieces of any size. After a failure the
  // state is empty. kPreconditionFailed means that the snapshot is intact, but was written at a
  // format level that this release does not know.
  void restore_begin();
  [[nodiscard]] Status restore_piece(std::string_view piece);
  [[nodiscard]] Status restore_end();
  // True while a backup is being loaded through the log (restore.h). No snapshot may be taken then,
  // because it would not contain the partly loaded backup.
  [[nodiscard]] bool is_staging() const { return staged_ != nullptr; }
  // The part of memory_bytes() that holds the backup that is being loaded.
  [[nodiscard]] size_t staged_bytes() const;

  [[nodiscard]] uint64_t digest() const;
  // Returns the highest format level (see kFormatLevel) of any entry applied so far. The meta
  // group's value is the level at which the whole cluster operates.
  [[nodiscard]] uint8_t level() const { return level_; }
  void check_invariants() const;
  [[nodiscard]] size_t memory_bytes() const;
  [[nodiscard]] uint64_t spilled_bytes() const;
  // The size of the whole state, in memory and in spill files. It estimates the size of a snapshot,
  // and differs between replicas.
  [[nodiscard]] uint64_t state_bytes() const { return memory_bytes() + spilled_bytes(); }
  // compact() defragments the memory of the services (see AnyMachine::compact()). It does nothing
  // while a command is paused or a speculative execution is in progress.
  [[nodiscard]] bool wants_compaction() const;
  void compact();
  // Returns the largest number of table lookups and cursor steps that any one command has needed on
  // this replica; see kCommandWorkMax.
  [[nodiscard]] uint64_t work_max() const { return work_max_; }
  // Returns the steps that an entry has used, if it is the last one that was applied here. The
  // simulator checks that all replicas count the same.
  [[nodiscard]] std::optional<uint64_t> steps_of(Index entry) const {
    if (last_entry_ != entry) {
      return std::nullopt;
    }
    return last_entry_steps_;
  }

 private:
  // The parser's state while a snapshot is restored piece by piece.
  struct RestoreState {
    std::string pending;            // an incomplete header
    uint32_t frame_bytes_left = 0;  // bytes of the frame that are still to come
    // The service whose frame is being read.
    uint8_t service = 0;
    uint32_t services_seen = 0;  // one bit for each service that has had a frame
    bool magic_seen = false;
    bool ended = false;
    uint64_t digest = 0;  // the digest stored in the image
  };

  // The command that is being applied.
  struct RunningCommand final : LongCommand {
    void run(Yielder* yielder) override;

    AnyMachine* machine = nullptr;
    std::string_view body;
    ApplyContext context;
    std::string* answer = nullptr;
    uint64_t work_before = 0;
    bool is_supported = true;
  };

  // A backup that is being restored. It arrives in log entries, and is loaded into a second
  // machine, so that the current state is replaced only at the end (restore.h).
  struct StagedRestore {
    uint64_t id = 0;
    bool only_users = false;
    std::unique_ptr<GroupMachine> machine;
    uint64_t bytes = 0;  // the bytes of the backup image that are loaded so far
    bool is_complete = false;
    Stamp expires_at = {};  // when the restore is cancelled, unless another step comes first
  };

  class Prefetcher;
  [[nodiscard]] bool hosts_service(ServiceId service) const;
  // Creates the machine if it does not exist; returns null if the group has no such service.
  [[nodiscard]] AnyMachine* get_or_create_machine(ServiceId service);
  // Returns machines_ without its trailing null elements; elements in between may still be null.
  // This shortens loops that run in every iteration of the event loop.
  [[nodiscard]] std::span<const std::unique_ptr<AnyMachine>> hosted_machines() const {
    return {machines_.data(), machines_end_};
  }
  // Deduplicates and applies one command. Sets is_supported_ to false if this release does not
  // support the command.
  [[nodiscard]] Status apply_one(BatchCommand& command, const ApplyContext& context,
                                 bool needs_answer, ApplyBudget* budget);
  [[nodiscard]] bool is_entry_over_budget(ServiceId service) const;
  // Executes the command in its service's machine, or resumes it if it is paused. `needs_answer`
  // says whether its answer is needed.
  [[nodiscard]] Status apply_in_service(const BatchCommand& command, const ApplyContext& context,
                                        bool needs_answer, ApplyBudget* budget);
  [[nodiscard]] Status apply_restore(const RestoreStep& step, Stamp at);
  [[nodiscard]] Status load_staged(const RestoreStep& step);
  void commit_staged(Stamp at);
  [[nodiscard]] Status restore_header(std::string_view& piece);
  [[nodiscard]] Status restore_section(uint8_t section, std::string_view bytes);
  [[nodiscard]] Status fail_restore(std::string message);

  const Registry registry_;
  const bool is_meta_group_;
  Sessions sessions_;
  std::array<std::unique_ptr<AnyMachine>, kServicesMax> machines_;
  size_t machines_end_ = 0;                    // one past the last machine that exists
  ServiceId last_service_ = ServiceId::kNode;  // service of the last command; a prefetch hint
  uint32_t changed_services_ = 0;              // see GroupChanges; all bits are set by a restore
  uint64_t work_max_ = 0;
  // The steps that the current entry has used, in total and by service.
  uint64_t entry_steps_ = 0;
  std::array<uint64_t, kServicesMax> service_steps_ = {};
  Index last_entry_;
  uint64_t last_entry_steps_ = 0;
  RunningCommand running_;
  uint32_t speculating_services_ = 0;  // a bit for each speculating service
  bool is_paused_ = false;
  bool is_supported_ = true;
  uint8_t level_ = 0;   // the highest format level applied so far (machine.h)
  std::string answer_;  // answer of the current command; reused to avoid allocations
  RestoreState restore_;
  std::unique_ptr<StagedRestore> staged_;
  // The old machines that were replaced when a backup was restored. A snapshot that began earlier
  // may still read them, so they are kept until the next snapshot begins.
  std::vector<std::unique_ptr<AnyMachine>> retired_machines_;
};

}  // namespace quorate::state
