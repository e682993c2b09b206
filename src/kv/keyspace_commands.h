// SPDX-License-Identifier: Apache-2.0
// KeyspaceCommands: the commands on whole keyspaces: settings, indexes and removal. Long work is
// left to Tend, which the leader proposes until none is left. None of them can be undone.
//
//   1. tending_ has exactly the keyspaces that are being removed, or have an index with work left.
#pragma once

#include <cstdint>
#include <set>

#include "kv/answers.h"
#include "kv/commands.h"
#include "kv/keys.h"

namespace quorate::kv {

class KeyspaceCommands {
 public:
  KeyspaceCommands(Keys& keys, ChangeLog& log, Rows& rows, Spaces& spaces,
                   SecondaryIndexes& indexes)
      : keys_(keys), log_(log), rows_(rows), spaces_(spaces), indexes_(indexes) {}

  Answer run(const SetKeyspace& command, const Moment& moment);
  Answer run(const SetCompression& command, const Moment& moment);
  Answer run(const DropKeyspace& command, const Moment& moment);
  Answer run(const CreateIndex& command, const Moment& moment);
  Answer run(const DropIndex& command, const Moment& moment);
  Answer run(const Tend& command, const Moment& moment);
  // Must be called when the other parts were cleared or restored.
  void find_work() { tending_ = with_work(); }

  [[nodiscard]] bool has_work() const { return !tending_.empty(); }
  void check_invariants() const { ASSERT(tending_ == with_work()); }

 private:
  Answer settle(KeyspaceId keyspace, const SpaceRecord& record, uint64_t revision);
  [[nodiscard]] bool tend_dropped(KeyspaceId keyspace, uint64_t& left);
  [[nodiscard]] std::set<KeyspaceId> with_work() const;

  Keys& keys_;
  ChangeLog& log_;
  Rows& rows_;
  Spaces& spaces_;
  SecondaryIndexes& indexes_;
  std::set<KeyspaceId> tending_;
};

}  // namespace quorate::kv
