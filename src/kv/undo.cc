// SPDX-License-Identifier: Apache-2.0
#include "kv/undo.h"

#include "base/assert.h"

namespace quorate::kv {
namespace {

constexpr size_t kUndoStepsPerYield = 256;
// A long rollback yields periodically, so that it does not block the event loop. Its work is
// counted in steps. Each change is one step, plus one step per kUndoBytesPerStep bytes of its old
// and new record.
constexpr size_t kUndoBytesPerStep = 256;

}  // namespace

void UndoLog::begin() {
  table_.set_journal(&journal_);
  marks_.push_back({journal_.size(), log_.mark()});
}

void UndoLog::end() {
  marks_.pop_back();
  if (marks_.empty()) {
    table_.set_journal(nullptr);
    journal_.clear();
  }
}

void UndoLog::undo(Yielder* yielder) {
  const Savepoint mark = marks_.back();
  table_.set_journal(nullptr);  // the rollback itself must not be journaled
  for (size_t steps = 0; journal_.size() > mark.journal; journal_.remove_last()) {
    steps += 1 + restore(journal_.last()) / kUndoBytesPerStep;
    if (yielder != nullptr && steps >= kUndoStepsPerYield) {
      steps = 0;
      // A request to stop is ignored, because a rollback must run to completion.
      (void)yielder->maybe_yield();
    }
  }
  table_.set_journal(&journal_);
  log_.return_to(mark.log);
  end();
}

// Undoes one change. Returns the number of bytes that it has removed and written.
size_t UndoLog::restore(const UndoJournal::UndoRecord& old) {
  const auto derive = [&](std::string_view record, int64_t sign) {
    const bool is_derived = keys_.derive(old.key, record, sign);
    ASSERT(is_derived, "the rollback found an invalid record");
  };
  Table::LookupHint place = table_.locate(old.key);
  size_t bytes = 0;
  if (place.found()) {
    bytes = table_.record(place).size();
    derive(table_.record(place), -1);
  }
  if (old.patch.has_value()) {
    table_.patch(place, *old.patch);
    derive(table_.record(place), 1);
    return bytes - old.patch->record_bytes + 2 * old.patch->bytes.size();
  }
  if (!old.record.has_value()) {
    table_.erase(place);
    return bytes;
  }
  derive(*old.record, 1);
  table_.put(place, {*old.record, {}});
  return bytes + old.record->size();
}

}  // namespace quorate::kv
