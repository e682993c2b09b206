// SPDX-License-Identifier: Apache-2.0
#include "node/crash_guard.h"

#include <algorithm>

namespace quorate::node {
namespace {

constexpr uint16_t kCrashesToHalt = 2;

// The guard with which the signal handler notes a crash while an entry is being applied (see
// CrashGuard::Scope). It is thread-local because a signal handler cannot be given arguments.
thread_local const CrashGuard* volatile guard_in_scope = nullptr;
thread_local volatile uint64_t index_in_scope = 0;

CrashFile::Record* crash_record_of(GroupId id, CrashFile* file) {
  return file == nullptr || id.value() >= file->groups.size() ? nullptr : &file->groups[id.value()];
}

}  // namespace

// Counts a crash for each log entry that the previous process was applying when it died. The file
// is memory-mapped. Unused records are left untouched, so that their pages stay clean and the
// kernel need not write them to disk.
void CrashFile::on_start(uint64_t current_boot) {
  for (Record& record : groups) {
    if (record.running == 0 && record.suspect == 0) {
      continue;
    }
    if (boot != current_boot) {
      // The machine has rebooted. The file is never synced, so its contents cannot be trusted.
      record = {};
    } else if (record.running != 0) {
      if (record.running != record.suspect) {
        record.suspect = record.running;
        record.suspect_is_new = record.running_is_new;
        record.command = 0;
        record.crashes = 0;
      }
      record.running = 0;
      ++record.crashes;
    }
  }
  boot = current_boot;
}

void CrashFile::on_clean_stop() {
  for (Record& record : groups) {
    if (record.crashes >= kCrashesToHalt) {
      record.crashes = kCrashesToHalt - 1;
    }
  }
}

CrashGuard::Scope::Scope(const CrashGuard& guard, Index index) {
  index_in_scope = index.value();
  guard_in_scope = &guard;
}

CrashGuard::Scope::~Scope() { guard_in_scope = nullptr; }

void CrashGuard::on_fatal_signal() {
  if (const CrashGuard* const guard = guard_in_scope; guard != nullptr && guard->record_) {
    guard->set_running(Index(index_in_scope));
  }
}

void CrashGuard::set_running(Index index) const {
  record_->running = index.value();
  record_->running_is_new = watches(index) ? 0 : 1;
}

CrashGuard::CrashGuard(GroupId id, Context& context, Index last)
    : id_(id), context_(context), record_(crash_record_of(id, context.options.crash_file)) {
  if (record_ != nullptr) {
    // SIGKILL runs no signal handler, so during log replay each entry is noted in the crash file
    // before it is applied. Continue that at least up to the entry suspected of the last crash.
    // That entry may lie beyond the end of the log, because a follower can apply an entry before it
    // is durable.
    watched_until_ = std::max(last, Index(record_->suspect));
  }
  for (const CommandId& skipped : context.options.skipped) {
    if (skipped.group == id) {
      watched_until_ = std::max(watched_until_, skipped.index);
    }
  }
}

bool CrashGuard::must_wait(Index index) const {
  return is_suspect(index) && context_.applies_suspect.value_or(id_) != id_;
}

bool CrashGuard::must_halt(Index index) const {
  return is_suspect(index) && record_->crashes >= kCrashesToHalt && !is_retrying_ &&
         !skips(index, record_->command);
}

bool CrashGuard::skips(Index index, uint32_t command) const {
  const std::vector<CommandId>& skipped = context_.options.skipped;
  return std::ranges::find(skipped, CommandId{id_, index, command}) != skipped.end();
}

bool CrashGuard::must_step(Index index) const {
  return is_suspect(index) ||
         std::ranges::any_of(context_.options.skipped, [&](const CommandId& skipped) {
           return skipped.group == id_ && skipped.index == index;
         });
}

void CrashGuard::record(Index index, uint32_t command) {
  if (record_ == nullptr) {
    return;
  }
  progress_ = Progress::kRecorded;
  set_running(index);
  if (is_suspect(index)) {
    record_->command = command;
    context_.applies_suspect = id_;
  }
}

void CrashGuard::on_pause(Index index, Instant now) {
  if (progress_ == Progress::kNone) {
    progress_ = Progress::kPaused;
    paused_at_ = now;
  } else if (progress_ == Progress::kPaused && now - paused_at_ >= kLongEntry) {
    record(index, 0);
  }
}

void CrashGuard::end_entry() {
  if (progress_ == Progress::kRecorded && record_->running == record_->suspect) {
    *record_ = {};
    is_retrying_ = false;
  }
  stop_recording();
}

void CrashGuard::stop_recording() {
  if (progress_ == Progress::kRecorded) {
    record_->running = 0;
  }
  progress_ = Progress::kNone;
  if (context_.applies_suspect == id_) {
    context_.applies_suspect.reset();
  }
}

bool CrashGuard::begin_retry(Instant now) {
  if (halted_at_ == Instant::never() || record_->crashes != kCrashesToHalt ||
      now - halted_at_ < kRetryAfter) {
    return false;
  }
  halted_at_ = Instant::never();
  is_retrying_ = true;
  return true;
}

}  // namespace quorate::node
