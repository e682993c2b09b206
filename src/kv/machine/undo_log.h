// SPDX-License-Identifier: Apache-2.0
// UndoLog: rolls back a command, a transaction, or a script that the leader ran before replicating
// it (speculative execution). It restores four things: the table's records, the in-memory data
// derived from them, the revision, and the change history.
//
// Keyspace settings and index definitions cannot be rolled back, and must not change after begin().
//
// Invariant: the journal holds all changes to the table since the outermost savepoint. It is empty
// if there is no savepoint.
#pragma once

#include <vector>

#include "kv/machine/change_sequencer.h"
#include "kv/machine/key_store.h"
#include "state/machine.h"
#include "state/table.h"

namespace quorate::kv {

class UndoLog {
 public:
  UndoLog(Table& table, ChangeSequencer& sequencer, KeyStore& keys)
      : table_(table), sequencer_(sequencer), keys_(keys) {}

  // begin() sets a savepoint. end() removes the last savepoint and keeps the changes made since
  // then. Savepoints may be nested.
  void begin();
  void end();
  // Rolls back to the last savepoint and removes it. A long rollback yields to the event loop
  // through `yielder`, unless that is null.
  void undo(Yielder* yielder);

  [[nodiscard]] bool is_idle() const { return savepoints_.empty() && journal_.size() == 0; }

 private:
  struct Savepoint {
    size_t journal_size;
    ChangeSequencer::Savepoint sequencer;
  };

  [[nodiscard]] size_t restore(const UndoJournal::UndoRecord& undo_record);

  Table& table_;
  ChangeSequencer& sequencer_;
  KeyStore& keys_;
  UndoJournal journal_;
  std::vector<Savepoint> savepoints_;
};

}  // namespace quorate::kv
