// SPDX-License-Identifier: Apache-2.0
#include "node/runtime/crash_loop_guard.h"

#include <algorithm>

namespace quorate::node {
namespace {

constexpr uint32_t kCrashesToHalt = 2;
// This is added to the boot ID in CrashFile::boot_tag. A release with another layout thus ignores
// the file, and also invalidates it, which is necessary because it does not maintain our marks.
constexpr uint64_t kCrashFileLayout = 1;
// The value of CrashFile::boot_tag after a clean stop. The file is then valid after a reboot too.
constexpr uint64_t kValidForAnyBoot = UINT64_MAX - kCrashFileLayout;

// The guard with which the signal handler notes a crash while an entry is being applied (see
// CrashLoopGuard::ApplyScope). It is thread-local because a signal handler cannot be given
// arguments.
thread_local const CrashLoopGuard* volatile guard_in_scope = nullptr;
thread_local volatile uint64_t index_in_scope = 0;
// The node that runs on this thread, as long as it has a replica.
thread_local const Context* volatile context_of_thread = nullptr;

CrashFile::CrashRecord* crash_record_of(GroupId id, CrashFile* file) {
  if (file == nullptr || id.value() >= file->groups.size()) {
    return nullptr;
  }
  return &file->groups[id.value()];
}

}  // namespace

void CrashFile::bind_to(uint64_t file_identity) {
  for (CrashRecord& record : groups) {
    if (bound_file_identity != 0 && bound_file_identity != file_identity &&
        record.watermark.entry != 0) {
      record.watermark = {};
    }
  }
  bound_file_identity = file_identity;
}

// Counts a crash for each log entry that the previous process was applying when it died. The file
// is memory-mapped. Unused records are left untouched, so that their pages stay clean and the
// kernel need not write them to disk.
void CrashFile::on_start(uint64_t current_boot) {
  const bool is_synced = boot_tag == kValidForAnyBoot;
  const bool is_valid = is_synced || boot_tag == current_boot + kCrashFileLayout;
  for (CrashRecord& record : groups) {
    if (record.applying_index == 0 && record.suspect_index == 0 && record.watermark.entry == 0) {
      continue;
    }
    if (current_boot == 0 && !is_synced) {
      record.watermark = {};  // a reboot cannot be ruled out
    }
    if (!is_valid) {
      record = {};
    } else if (record.applying_index != 0) {
      if (record.applying_index != record.suspect_index) {
        record.suspect_index = record.applying_index;
        record.command = 0;
        record.crashes = 0;
      }
      record.applying_index = 0;
      ++record.crashes;
    }
  }
  boot_tag = current_boot + kCrashFileLayout;
}

void CrashFile::on_clean_stop(const Options::Sync& sync) {
  for (CrashRecord& record : groups) {
    if (record.crashes >= kCrashesToHalt) {
      record.crashes = kCrashesToHalt - 1;
    }
  }
  if (sync().ok()) {
    boot_tag = kValidForAnyBoot;
    (void)sync();
  }
}

CrashLoopGuard::ApplyScope::ApplyScope(const CrashLoopGuard& guard, Index index) {
  index_in_scope = index.value();
  guard_in_scope = &guard;
}

CrashLoopGuard::ApplyScope::~ApplyScope() { guard_in_scope = nullptr; }

void CrashLoopGuard::on_fatal_signal() {
  if (const CrashLoopGuard* const guard = guard_in_scope; guard != nullptr && guard->record_) {
    guard->record_->applying_index = index_in_scope;
  }
  // If a command uses up the memory and yields, any other allocation may be the one that fails. The
  // marks must survive that crash too, or the command could never be skipped.
  if (const Context* const context = context_of_thread; context != nullptr) {
    save_watermarks(*context);
  }
}

void CrashLoopGuard::on_disk_failure() {
  on_fatal_signal();
  if (const CrashLoopGuard* const guard = guard_in_scope; guard != nullptr && guard->record_) {
    guard->record_->applying_index = 0;
  }
}

void CrashLoopGuard::save_watermarks(const Context& context) {
  for (CompletionWatermark* const watermark : context.completion_watermarks) {
    watermark->save();
  }
}

CrashLoopGuard::CrashLoopGuard(GroupId id, Context& context, Index last_index)
    : id_(id),
      context_(context),
      record_(crash_record_of(id, context.options.crash_file)),
      watermark_(record_ == nullptr ? nullptr : &record_->watermark) {
  context.completion_watermarks.insert(&watermark_);
  context_of_thread = &context;
  if (record_ != nullptr) {
    // SIGKILL runs no signal handler, so during log replay each entry is noted in the crash file
    // before it is applied. Continue that at least up to the entry suspected of the last crash.
    // That entry may lie beyond the end of the log, because a follower can apply an entry before it
    // is durable.
    guarded_through_ = std::max(last_index, Index(record_->suspect_index));
  }
  for (const SkippedCommand& skip : context.skipped_commands) {
    if (skip.command.group == id) {
      guarded_through_ = std::max(guarded_through_, skip.command.index);
    }
  }
  if (!is_guarded(watermark_.entry())) {
    watermark_.erase_saved();  // otherwise the first new entry would have to write to the file
  }
}

CrashLoopGuard::~CrashLoopGuard() {
  stop_recording();
  context_.completion_watermarks.erase(&watermark_);
  if (context_.completion_watermarks.empty()) {
    context_of_thread = nullptr;
  }
}

std::optional<CommandId> CrashLoopGuard::suspect_command() const {
  if (undecodable_command_.has_value()) {
    return undecodable_command_;
  }
  if (record_ == nullptr || record_->suspect_index == 0) {
    return std::nullopt;
  }
  return CommandId{id_, Index(record_->suspect_index), record_->command};
}

bool CrashLoopGuard::must_wait(Index index) const {
  return is_suspect(index) && context_.group_retrying_crash.value_or(id_) != id_;
}

bool CrashLoopGuard::must_halt(Index index) const {
  return is_suspect(index) && record_->crashes >= kCrashesToHalt && !is_retrying_ &&
         !should_skip(index, record_->command);
}

std::optional<CommandId> CrashLoopGuard::unconfirmed_skip(Index index) const {
  for (const SkippedCommand& skip : context_.skipped_commands) {
    if (!skip.is_confirmed && skip.command.group == id_ && skip.command.index == index) {
      return skip.command;
    }
  }
  return std::nullopt;
}

bool CrashLoopGuard::should_skip(Index index, uint32_t command) const {
  return std::ranges::count(context_.skipped_commands,
                            SkippedCommand{{id_, index, command}, true}) != 0;
}

bool CrashLoopGuard::must_single_step(Index index) const {
  return is_suspect(index) ||
         std::ranges::any_of(context_.skipped_commands, [&](const SkippedCommand& skip) {
           return skip.command.group == id_ && skip.command.index == index;
         });
}

void CrashLoopGuard::record_applying(Index index, uint32_t command) {
  if (record_ == nullptr) {
    return;
  }
  progress_ = ApplyProgress::kRecorded;
  record_->applying_index = index.value();
  if (index >= watermark_.entry()) {
    watermark_.save();
  }
  if (is_suspect(index)) {
    record_->command = command;
    context_.group_retrying_crash = id_;
  }
}

void CrashLoopGuard::on_pause(Index index, Instant now) {
  if (progress_ == ApplyProgress::kNone) {
    progress_ = ApplyProgress::kPaused;
    paused_at_ = now;
  } else if (progress_ == ApplyProgress::kPaused && now - paused_at_ >= kSlowEntryThreshold) {
    record_applying(index, 0);
  }
}

void CrashLoopGuard::end_entry() {
  if (progress_ == ApplyProgress::kRecorded && record_->applying_index == record_->suspect_index) {
    record_->suspect_index = 0;
    record_->crashes = 0;
    is_retrying_ = false;
  }
  stop_recording();
}

void CrashLoopGuard::stop_recording() {
  if (progress_ == ApplyProgress::kRecorded) {
    record_->applying_index = 0;
  }
  progress_ = ApplyProgress::kNone;
  if (context_.group_retrying_crash == id_) {
    context_.group_retrying_crash.reset();
  }
}

void CrashLoopGuard::on_halt(Instant now, std::optional<CommandId> awaited_skip) {
  halted_at_ = now;
  awaited_skip_ = awaited_skip;
  watermark_.save();
}

void CrashLoopGuard::on_undecodable(Instant now, const CommandId& command) {
  undecodable_command_ = command;
  on_halt(now, std::nullopt);
}

bool CrashLoopGuard::begin_retry(Instant now) {
  if (awaited_skip_.has_value()) {
    const bool is_confirmed = should_skip(awaited_skip_->index, awaited_skip_->position);
    if (is_confirmed) {
      cancel_retry();
    }
    return is_confirmed;
  }
  if (halted_at_ == Instant::never() || undecodable_command_.has_value() ||
      record_->crashes != kCrashesToHalt || now - halted_at_ < kRetryAfter) {
    return false;
  }
  halted_at_ = Instant::never();
  is_retrying_ = true;
  return true;
}

}  // namespace quorate::node
