// SPDX-License-Identifier: Apache-2.0
// KeyspaceExecutor: changes the settings and indexes of keyspaces, and flushes and drops them. Long
// work is done incrementally by Cleanup commands, which the leader proposes until the work is
// finished. Unlike writes of keys, these commands cannot be rolled back (see UndoLog). Invariant:
//
//   1. needs_cleanup_ has exactly the keyspaces that are being removed or have unfinished index
//      work.
#pragma once

#include <cstdint>
#include <set>

#include "kv/machine/key_store.h"
#include "kv/verbs/commands.h"
#include "kv/verbs/results.h"

namespace quorate::kv {

class KeyspaceExecutor {
 public:
  KeyspaceExecutor(KeyStore& keys, ChangeSequencer& sequencer, RedisRows& rows,
                   KeyspaceTable& keyspaces, SecondaryIndexes& indexes)
      : keys_(keys), sequencer_(sequencer), rows_(rows), keyspaces_(keyspaces), indexes_(indexes) {}

  Answer run(const SetKeyspace& command, const ApplyContext& context);
  Answer run(const SetCompression& command, const ApplyContext& context);
  Answer run(const Flush& command, const ApplyContext& context);
  Answer run(const DropKeyspace& command, const ApplyContext& context);
  Answer run(const CreateIndex& command, const ApplyContext& context);
  Answer run(const DropIndex& command, const ApplyContext& context);
  Answer run(const Cleanup& command, const ApplyContext& context);
  // Recomputes which keyspaces have background work left (their removal, or index work), which
  // Cleanup commands do. Call it after the state has been cleared or restored from a snapshot.
  void recompute_pending_work() { needs_cleanup_ = keyspaces_with_work(); }

  [[nodiscard]] bool has_work() const { return !needs_cleanup_.empty(); }
  void check_invariants() const { ASSERT(needs_cleanup_ == keyspaces_with_work()); }

 private:
  Answer store_settings(KeyspaceId keyspace, const KeyspaceRecord& record, uint64_t revision);
  [[nodiscard]] bool clean_up_dropped(KeyspaceId keyspace, uint8_t level, uint64_t& items_left);
  [[nodiscard]] bool clear_database(KeyspaceId keyspace, uint64_t& items_left);
  [[nodiscard]] std::set<KeyspaceId> keyspaces_with_work() const;

  KeyStore& keys_;
  ChangeSequencer& sequencer_;
  RedisRows& rows_;
  KeyspaceTable& keyspaces_;
  SecondaryIndexes& indexes_;
  std::set<KeyspaceId> needs_cleanup_;
};

}  // namespace quorate::kv
