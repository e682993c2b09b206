// SPDX-License-Identifier: Apache-2.0
// CrashLoopGuard: keeps one committed entry from crashing a node at every start.
//
// The guard records in the CrashFile which entry its group is applying. If the next process finds
// such a record, it counts a crash for that entry, which is from then on called the group's
// "suspect".
//
//   crashes   what the replica does when it reaches the suspect entry
//   1         It applies the entry one command at a time. Only one group at a time may apply a
//             suspect, so another crash identifies both the group and the command.
//   2         It halts, and retries once after kRetryAfter. The entry may be harmless, because
//             killing a healthy process also counts as a crash.
//   3         It halts. A clean restart of the process allows one more attempt.
//
// The CrashFile is memory-mapped, and writing to it may block on the disk. So normally nothing is
// recorded until a crash, when the signal handler records the current entry. But SIGKILL runs no
// handler, so two kinds of entries are recorded in advance: those that were already in the log when
// the process started, and those that have been running for kSlowEntryThreshold.
//
// The operator can ask to skip a command. The replica then halts before its entry until all
// replicas have confirmed that they have never completed it (completion_watermark.h).
#pragma once

#include <array>
#include <cstdint>
#include <optional>

#include "base/hash.h"
#include "base/ids.h"
#include "base/time.h"
#include "node/runtime/completion_watermark.h"
#include "node/runtime/context.h"

namespace quorate::node {

// The layout of a file that is mapped into memory. It is synced only at a start and at a clean
// stop, so it survives the death of the process but not that of the machine. All zeros is a valid
// state. See docs/formats/directory.md.
struct CrashFile {
  struct CrashRecord {
    uint64_t applying_index;  // the index of the entry that is being applied, or zero
    // The index of the entry that was being applied at the last crash, or zero.
    uint64_t suspect_index;
    uint32_t command;  // the position, in the suspect entry, of the command that was started last
    uint32_t crashes;  // the number of consecutive crashes while the suspect entry was applied
    CompletionWatermark::Position watermark;
  };

  // Forgets the completion marks if this file is a copy, because the original data directory may
  // have completed more commands since. Must be called before on_start().
  void bind_to(uint64_t file_identity);
  // Called at startup. If the previous process died while it was applying an entry, counts a crash
  // for that entry. `current_boot` identifies the current boot of the machine (Options::boot_id).
  // The caller must sync the file before any entry is applied.
  void on_start(uint64_t current_boot);
  void on_clean_stop(const Options::Sync& sync);

  uint64_t boot_tag;  // derived from the boot ID, or a constant after a clean stop
  std::array<CrashRecord, kSlots + 1> groups;
  uint64_t bound_file_identity;  // see bind_to(); zero until its first call
};

class CrashLoopGuard {
 public:
  static constexpr Duration kSlowEntryThreshold = Duration::millis(100);
  static constexpr Duration kRetryAfter = Duration::seconds(60);

  // Marks the entry that this thread is applying, for on_fatal_signal().
  class ApplyScope {
   public:
    ApplyScope(const CrashLoopGuard& guard, Index index);
    ~ApplyScope();
    ApplyScope(const ApplyScope&) = delete;
    ApplyScope& operator=(const ApplyScope&) = delete;
  };
  // Records in the crash file which entry this thread is applying, if any, and saves the
  // completion marks of the node that runs on this thread. It is async-signal-safe.
  static void on_fatal_signal();
  // Called before the process exits in the middle of an entry because its disk has failed. That
  // does not count as a crash of the entry.
  static void on_disk_failure();
  // Saves the completion marks of all groups. It is async-signal-safe.
  static void save_watermarks(const Context& context);

  // `last_index` is the last index of the replica's log. Any entry up to `last_index` may have
  // crashed the previous process, so it is recorded in the crash file while it is being applied.
  CrashLoopGuard(GroupId id, Context& context, Index last_index);
  ~CrashLoopGuard();
  CrashLoopGuard(const CrashLoopGuard&) = delete;
  CrashLoopGuard& operator=(const CrashLoopGuard&) = delete;

  // Returns true if the entry may have crashed the previous process, or may contain a command that
  // the operator wants skipped. Before applying such an entry, the caller must call must_wait(),
  // unconfirmed_skip(), must_halt(), should_skip(), must_single_step() and record_applying().
  [[nodiscard]] bool is_guarded(Index index) const { return index <= guarded_through_; }

  // ---- before each part of a watched entry ------------------------------------------------------
  // Returns true if this entry is suspected of having crashed the node, and another group is
  // applying a suspected entry right now. The groups must take turns, so that another crash can be
  // blamed on the right entry.
  [[nodiscard]] bool must_wait(Index index) const;
  [[nodiscard]] bool must_halt(Index index) const;
  // Returns a command of this entry that the operator wants skipped, but about which the replicas
  // have not agreed yet.
  [[nodiscard]] std::optional<CommandId> unconfirmed_skip(Index index) const;
  // True if the replicas have agreed to skip this command.
  [[nodiscard]] bool should_skip(Index index, uint32_t command) const;
  // True if the entry must be applied one command at a time, either to find out which command
  // crashes the node, or to leave out a command that the operator wants skipped.
  [[nodiscard]] bool must_single_step(Index index) const;
  void record_applying(Index index, uint32_t command);

  // ---- after each part of any entry -------------------------------------------------------------
  void on_pause(Index index, Instant now);
  void on_applied(Index index) {
    watermark_.advance({index.value() + 1, 0});
    if (index >= guarded_through_) {
      watermark_.erase_saved();
    }
    if (progress_ != ApplyProgress::kNone) [[unlikely]] {
      end_entry();
    }
  }
  // Removes the crash file's record that an entry is being applied. Called if that entry is
  // abandoned, for example because a snapshot replaces the state.
  void stop_recording();

  // ---- the halt ---------------------------------------------------------------------------------
  // `awaited_skip` is set if the replica halts because of unconfirmed_skip().
  void on_halt(Instant now, std::optional<CommandId> awaited_skip);
  // Called if the replica halts at a command that does not decode. The command becomes the suspect,
  // but gets no retry, because a part of its entry may be applied.
  void on_undecodable(Instant now, const CommandId& command);
  [[nodiscard]] const std::optional<CommandId>& awaited_skip() const { return awaited_skip_; }
  // Cancels the automatic retry. Called when the replica halts for a reason other than crashes,
  // which a retry would not fix.
  void cancel_retry() {
    halted_at_ = Instant::never();
    awaited_skip_.reset();
  }
  // Returns true if the halted replica should now make its one automatic retry of the entry that
  // crashed the node, or if the skip that it waits for has been confirmed.
  [[nodiscard]] bool begin_retry(Instant now);
  // Returns the time at which repeated crashes, an undecodable command or an unconfirmed skip
  // halted the replica, or never() if it is not halted for these reasons.
  [[nodiscard]] Instant halted_at() const { return halted_at_; }
  // Returns the command that does not decode, or else the command at which the node has last
  // crashed, unless it has applied that entry since.
  [[nodiscard]] std::optional<CommandId> suspect_command() const;
  // Returns which entry and command crashed the node, and how often. REQUIRES: must_halt() has
  // returned true.
  [[nodiscard]] const CrashFile::CrashRecord& crash_record() const { return *record_; }

  [[nodiscard]] CompletionWatermark& watermark() { return watermark_; }
  [[nodiscard]] const CompletionWatermark& watermark() const { return watermark_; }

 private:
  enum class ApplyProgress : uint8_t { kNone, kPaused, kRecorded };

  [[nodiscard]] bool is_suspect(Index index) const {
    return record_ != nullptr && record_->suspect_index == index.value();
  }
  void end_entry();

  Index guarded_through_;
  ApplyProgress progress_ = ApplyProgress::kNone;  // the state of the entry that is being applied
  bool is_retrying_ = false;
  const GroupId id_;
  Context& context_;
  CrashFile::CrashRecord* const record_;  // null if the node has no CrashFile
  CompletionWatermark watermark_;
  Instant paused_at_;  // when the current entry first yielded to the event loop
  Instant halted_at_ = Instant::never();
  std::optional<CommandId> awaited_skip_;
  std::optional<CommandId> undecodable_command_;
};

}  // namespace quorate::node
