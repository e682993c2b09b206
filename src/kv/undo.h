// SPDX-License-Identifier: Apache-2.0
// Undo: takes back the changes of a command, a transaction or a trial. It puts the old records back
// into the table, and with them the derived data, the revision and the history.
//
// The settings of keyspaces and the definitions of indexes must not change meanwhile.
//
//   1. The journal has the table's changes since the outermost mark; without a mark it is empty.
#pragma once

#include <vector>

#include "kv/change_log.h"
#include "kv/keys.h"
#include "state/machine.h"
#include "state/table.h"

namespace quorate::kv {

class Undo {
 public:
  Undo(Table& table, ChangeLog& log, Keys& keys) : table_(table), log_(log), keys_(keys) {}

  // The changes since begin() are kept by end(), or undone. These calls may be nested.
  void begin();
  void end();
  // Without a breath it does not pause.
  void undo(Yielder* yielder);

  [[nodiscard]] bool is_idle() const { return marks_.empty() && journal_.size() == 0; }
  [[nodiscard]] const Journal& journal() const { return journal_; }

 private:
  struct Mark {
    size_t journal;
    ChangeLog::Mark log;
  };

  Table& table_;
  ChangeLog& log_;
  Keys& keys_;
  Journal journal_;
  std::vector<Mark> marks_;
};

}  // namespace quorate::kv
