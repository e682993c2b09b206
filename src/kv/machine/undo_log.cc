// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/undo_log.h"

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
  savepoints_.push_back({journal_.size(), sequencer_.savepoint()});
}

void UndoLog::end() {
  savepoints_.pop_back();
  if (savepoints_.empty()) {
    table_.set_journal(nullptr);
    journal_.clear();
  }
}

void UndoLog::undo(Yielder* yielder) {
  const Savepoint savepoint = savepoints_.back();
  table_.set_journal(nullptr);  // the rollback itself must not be journaled
  for (size_t steps = 0; journal_.size() > savepoint.journal_size; journal_.remove_last()) {
    steps += 1 + restore(journal_.last()) / kUndoBytesPerStep;
    if (yielder != nullptr && steps >= kUndoStepsPerYield) {
      steps = 0;
      // A request to stop is ignored, because a rollback must run to completion.
      (void)yielder->maybe_yield();
    }
  }
  table_.set_journal(&journal_);
  sequencer_.roll_back_to(savepoint.sequencer);
  end();
}

// Undoes one change. Returns the number of bytes that it has removed and written.
size_t UndoLog::restore(const UndoJournal::UndoRecord& undo_record) {
  const auto update_derived_state = [&](std::string_view record, int64_t sign) {
    const bool is_valid = keys_.update_derived_state(undo_record.key, record, sign);
    ASSERT(is_valid, "the rollback found an invalid record");
  };
  Table::LookupHint hint = table_.locate(undo_record.key);
  size_t bytes = 0;
  if (hint.found()) {
    bytes = table_.record(hint).size();
    update_derived_state(table_.record(hint), -1);
  }
  if (undo_record.patch.has_value()) {
    table_.patch(hint, *undo_record.patch);
    update_derived_state(table_.record(hint), 1);
    return bytes - undo_record.patch->record_bytes + 2 * undo_record.patch->bytes.size();
  }
  if (undo_record.stub.has_value()) {
    table_.put_stub(hint, *undo_record.stub);
    if (is_element_row(undo_record.key)) {
      return bytes;  // nothing is derived from it, so it need not be read
    }
    const std::string_view record = table_.record(table_.locate(undo_record.key));
    update_derived_state(record, 1);
    return bytes + kUndoStepsPerYield * kUndoBytesPerStep;  // the read may have waited for the disk
  }
  if (!undo_record.record.has_value()) {
    table_.erase(hint);
    return bytes;
  }
  update_derived_state(*undo_record.record, 1);
  table_.put(hint, {*undo_record.record, {}});
  return bytes + undo_record.record->size();
}

}  // namespace quorate::kv
