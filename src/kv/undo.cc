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
    const UndoJournal::UndoRecord old = journal_.last();
    const Table::LookupHint place = table_.locate(old.key);
    std::string_view record;
    if (place.found()) {
      record = table_.record(place);
    }
    steps += 1 + (record.size() + old.record.value_or("").size()) / kUndoBytesPerStep;
    const bool is_derived = (!place.found() || keys_.derive(old.key, record, -1)) &&
                            (!old.record.has_value() || keys_.derive(old.key, *old.record, 1));
    ASSERT(is_derived, "the rollback found an invalid record");
    if (old.record.has_value()) {
      table_.put(place, {*old.record, {}});
    } else {
      table_.erase(place);
    }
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

}  // namespace quorate::kv
