// SPDX-License-Identifier: Apache-2.0
// CompletionWatermark: a high-water mark of the commands that this node has completed in one group,
// in this process or any earlier one. If a command is at or above the mark on every replica, no
// client has seen its result or any later result, so it can be skipped without losing an
// acknowledged write.
//
// The mark lives in memory, because writing to a mapped file can block. It is copied to the crash
// file only when the process ends or is likely to die (crash_loop_guard.h). So it is unknown after
// a power cut, after a SIGKILL during ordinary work, and in a new data directory.
//
// Invariant: the mark and its saved copy are each either unknown or above all completed commands.
#pragma once

#include <atomic>
#include <compare>
#include <cstdint>

#include "base/ids.h"

namespace quorate::node {

class CompletionWatermark {
 public:
  struct Position {
    uint64_t entry;  // zero if the position is unknown
    uint64_t command;
    auto operator<=>(const Position&) const = default;
  };

  // Continues with the mark that the previous process has left in `saved`. If `saved` is null, the
  // mark is always unknown.
  explicit CompletionWatermark(Position* saved)
      : saved_(saved), mark_(saved == nullptr ? Position() : *saved), is_saved_(is_known()) {}

  // Makes an unknown mark known. REQUIRES: all entries that this node may have begun to apply, in
  // any process, are at or below `last_index`.
  void initialize(Index last_index) {
    if (needs_initialization()) {
      mark_ = {last_index.value() + 1, 0};
    }
  }
  // Records that all commands before `next` are complete. It must be called before their results
  // become visible.
  void advance(Position next) {
    if (is_known() && next > mark_) {
      mark_ = next;
      if (is_saved_) [[unlikely]] {
        save();
      }
    }
  }
  // Saves the mark, and keeps the copy up to date until erase_saved(). It is async-signal-safe.
  void save() {
    if (is_known()) {
      // A SIGKILL between these stores must not leave half of the old mark.
      saved_->entry = 0;
      std::atomic_signal_fence(std::memory_order_seq_cst);
      saved_->command = mark_.command;
      std::atomic_signal_fence(std::memory_order_seq_cst);
      saved_->entry = mark_.entry;
      is_saved_ = true;
    }
  }
  void erase_saved() {
    if (is_saved_) {
      saved_->entry = 0;
      is_saved_ = false;
    }
  }

  [[nodiscard]] bool is_known() const { return mark_.entry != 0; }
  [[nodiscard]] bool needs_initialization() const { return saved_ != nullptr && !is_known(); }
  [[nodiscard]] bool may_have_completed(Position command) const {
    return !is_known() || command < mark_;
  }
  // The entry that contains the mark.
  [[nodiscard]] Index entry() const { return Index(mark_.entry); }

 private:
  Position* const saved_;
  Position mark_;
  bool is_saved_;
};

}  // namespace quorate::node
