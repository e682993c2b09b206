// SPDX-License-Identifier: Apache-2.0
// GroupMachine: the whole replicated state of one group: its sessions and one machine per service.
//
// The node applies the payload of each entry (batch.h) here, and has no other replicated state. A
// command first passes deduplication, called the gate (sessions.h). A retry gets the answer of the
// first attempt, even from a new leader, because the gate's records are replicated.
//
//   1. The same payloads and contexts in the same order give the same digest and snapshot bytes.
//   2. A command is applied at most once per (session, sequence) and per key while those are kept.
//   3. A command that the gate refuses has no effect.
//   4. A request with an outdated epoch (routing.h) is refused, and that refusal is not stored.
//   5. No command needs more than kCommandWorkMax (check_invariants).
//
// Snapshot image: the magic "QGM1"; the highest format level applied, u8; frames (service u8,
// length u32, bytes) in the order of the service numbers; 0xff; the digest, u64.
#pragma once

#include <array>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "state/batch.h"
#include "state/machine.h"
#include "state/registry.h"
#include "state/routing.h"
#include "state/sessions.h"

namespace quorate::state {

// Receives the answers of one entry, in the order of its commands. `status` is not ok if the gate
// refused; otherwise `answer` has the bytes of the service's answer, valid during the call only.
class AnswerSink {
 public:
  virtual ~AnswerSink() = default;
  virtual void on_answer(size_t ordinal, const Status& status, std::string_view answer) = 0;
};

// Work that may pause whenever it calls `yielder`, which may be null.
class LongWork {
 public:
  virtual ~LongWork() = default;
  virtual void run(Yielder* yielder) = 0;
};

// Decides whether the next command of an entry may be applied now. An entry may have thousands of
// commands, and each may copy megabytes, while other groups wait for the thread.
class Pace {
 public:
  virtual ~Pace() = default;
  virtual bool may_go_on() = 0;
  // Begins the work, or continues it if it has paused. Returns false if it has paused.
  virtual bool carry_out(LongWork& work) {
    work.run(nullptr);
    return true;
  }
};

class GroupMachine {
 public:
  // Creates a machine for each service of the registry, except kMeta outside of group 0. It does so
  // at the first command of the service, because most groups use one service or none.
  GroupMachine(const Registry& registry, GroupId group);

  // Applies an entry. `sink` may be null if no client waits here. A failure means that the payload
  // is damaged or was written by a newer release. Commands before the unknown one may have been
  // applied, so the machine is unusable then, and the replica must stop. REQUIRES: the context's
  // index and timestamp never go back.
  [[nodiscard]] Status apply(std::string_view payload, const ApplyContext& context,
                             AnswerSink* sink);
  // The same, but skips the first `done` commands, which were applied before. Afterwards `done` is
  // the number of applied commands, or zero if the entry is complete. Until then, and while
  // is_paused(), the same entry must be passed again, before any other one.
  [[nodiscard]] Status apply_some(std::string_view payload, const ApplyContext& context,
                                  AnswerSink* sink, Pace* pace, uint32_t& done);
  // True in the middle of a long command. It has views into the payload, and nothing may read the
  // machine. If the pace ends it early, the machine is unusable until restore_begin().
  [[nodiscard]] bool is_paused() const { return is_paused_; }
  [[nodiscard]] Effort effort_of(ServiceId service, std::string_view command) const;
  // Executes a command speculatively (see Hosted), and begins the speculation if necessary.
  // `context` is that of the next entry. For an Effort::kSpeculative command, `result.command` is
  // the complete body to log, and `result.changes` is also set if deduplication must see it.
  void speculate(BatchCommand command, const ApplyContext& context, SpeculationResult& result);
  void end_speculation(Yielder* yielder);
  // Called for the first entry of a new leader. Timestamps may jump before the next apply().
  void on_new_leader(const ApplyContext& context) { sessions_.on_new_leader(context); }
  // Prefetches the memory that apply() will use, in steps 0 to 4 with other work between them. Each
  // step uses the data that the previous one has fetched; step 3 reads the payload. Returns the
  // hint for the next step. Changes nothing.
  [[nodiscard]] uint64_t prefetch(int step, std::string_view payload, uint64_t hint) const;
  // Appends the encoded answer, or fails if there is no such service.
  [[nodiscard]] Status query(ServiceId service, std::string_view query, Stamp now,
                             std::string& answer) const;

  // True if the group has the epoch that a request carries.
  [[nodiscard]] bool is_current(const Routing& routing) const;

  // Returns the machine of a service for direct reads, valid until the next command. An unused
  // service returns a shared empty machine. Returns null if the group has no such service.
  [[nodiscard]] const Hosted* service(ServiceId service) const;
  [[nodiscard]] const Sessions& sessions() const { return sessions_; }

  // When something is due (a lease, a TTL), the leader proposes the commands that
  // add_due_commands() appends. It may leave some for the next call. It appends nothing if nothing
  // is due, or if heartbeats have renewed all expired leases; it then returns how long the caller
  // may wait, unless the machine changes first.
  [[nodiscard]] Stamp next_due() const;
  Duration add_due_commands(Stamp now, const Heard& heard, BatchWriter& batch) const;
  // The same for a leader that has received no heartbeats.
  void add_due_commands(Stamp now, BatchWriter& batch) const;
  // See Hosted.
  void subjects(ServiceId service, std::string_view query, std::vector<std::string>& out) const;
  [[nodiscard]] bool has_subject(ServiceId service, std::string_view subject) const;
  [[nodiscard]] uint64_t wake_count() const;

  // There may be one source at a time; it must not outlive the machine, nor a restore_begin().
  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze();
  // After a failure the machine is empty. kPreconditionFailed means that the image is valid, but
  // contains commands of a newer release that this one does not know.
  void restore_begin();
  [[nodiscard]] Status restore_piece(std::string_view piece);
  [[nodiscard]] Status restore_end();

  [[nodiscard]] uint64_t digest() const;
  void check_invariants() const;
  [[nodiscard]] size_t memory_bytes() const;
  // See Hosted. compact() does nothing while a command or a speculation is in progress.
  [[nodiscard]] bool wants_compaction() const;
  void compact();
  // The work of the costliest command that this replica has applied.
  [[nodiscard]] uint64_t work_max() const { return work_max_; }

 private:
  // The position of the restore in the image.
  struct Restore {
    std::string pending;      // an incomplete header
    uint32_t frame_left = 0;  // bytes of the frame that are still to come
    uint8_t part = 0;
    uint32_t parts_seen = 0;  // a bit for each
    bool magic_seen = false;
    bool ended = false;
    uint64_t digest = 0;  // the digest stored in the image
  };

  // The command that is being applied.
  struct Running final : LongWork {
    void run(Yielder* yielder) override;

    Hosted* machine = nullptr;
    std::string_view body;
    ApplyContext context;
    std::string* answer = nullptr;
    uint64_t work_before = 0;
    bool is_known = true;
  };

  class Ahead;
  [[nodiscard]] bool serves(ServiceId service) const;
  // Creates the machine if it does not exist; returns null if the group has no such service.
  [[nodiscard]] Hosted* own(ServiceId service);
  // The machines up to the last one that exists; some may be null. Called in every loop turn.
  [[nodiscard]] std::span<const std::unique_ptr<Hosted>> hosted() const {
    return {machines_.data(), machines_end_};
  }
  // Sets is_known_ to false if this release does not know the command.
  [[nodiscard]] Status apply_one(BatchCommand& command, const ApplyContext& context, bool is_heard,
                                 Pace* pace);
  // Begins the command of a service, or continues it.
  [[nodiscard]] Status apply_in_service(const BatchCommand& command, const ApplyContext& context,
                                        bool is_heard, Pace* pace);
  [[nodiscard]] Status restore_header(std::string_view& piece);
  [[nodiscard]] Status restore_part(uint8_t part, std::string_view bytes);
  [[nodiscard]] Status restore_fail(std::string message);

  const Registry registry_;
  const bool is_meta_group_;
  Sessions sessions_;
  std::array<std::unique_ptr<Hosted>, kServicesMax> machines_;
  size_t machines_end_ = 0;            // one past the last machine that exists
  ServiceId last_ = ServiceId::kNode;  // service of the last command; a prefetch hint
  uint64_t work_max_ = 0;
  Running running_;
  uint32_t in_speculation_ = 0;  // a bit for each speculating service
  bool is_paused_ = false;
  bool is_known_ = true;
  uint8_t level_ = 0;   // the highest format level applied so far (machine.h)
  std::string answer_;  // answer of the current command; reused to avoid allocations
  Restore restore_;
};

}  // namespace quorate::state
