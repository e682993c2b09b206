// SPDX-License-Identifier: Apache-2.0
// BackedKeys: the rules of a volatile machine for keyspaces that have a backing store
// (docs/internals/cache.md). Only the cache uses such a keyspace.
//
// A key that is missing here is unknown, because the store may have it. A reader writes the marker
// kFetching (markers.h), and the leader replaces it with the value, kAbsent or kFailed. A deletion
// is a Put of kAbsent. Every write of a client is also added to the WriteBuffer.
#pragma once

#include <memory>

#include "kv/machine/key_command_executor.h"
#include "kv/machine/key_query_executor.h"
#include "kv/machine/key_store.h"
#include "state/write_buffer.h"

namespace quorate::kv {

class BackedKeys {
 public:
  // `buffer` is null in a replicated machine.
  BackedKeys(const KeyStore& keys, const ChangeSequencer& sequencer, KeyCommandExecutor& commands,
             const KeyQueryExecutor& queries, std::shared_ptr<state::WriteBuffer> buffer)
      : keys_(keys),
        sequencer_(sequencer),
        commands_(commands),
        queries_(queries),
        buffer_(std::move(buffer)) {}

  // REQUIRES, for the first three: contains() is true for the keyspace.
  [[nodiscard]] Answer run(const Put& command, const ApplyContext& context);
  [[nodiscard]] Answer run(const PutMany& command, const ApplyContext& context);
  [[nodiscard]] Answer answer(const Get& query, Stamp now) const;
  [[nodiscard]] Answer answer(const CheckSaved& query) const;
  // Must be called after a keyspace was changed or dropped.
  void on_settings_changed(KeyspaceId keyspace);

  // A keyspace that was dropped may have been backed, so its keys are unknown too.
  [[nodiscard]] bool contains(KeyspaceId keyspace) const {
    return buffer_ != nullptr &&
           (mode_of(keyspace) != BackingMode::kNone || !keys_.keyspaces().is_live(keyspace));
  }
  [[nodiscard]] size_t memory_bytes() const { return buffer_ == nullptr ? 0 : buffer_->bytes(); }

 private:
  [[nodiscard]] BackingMode mode_of(KeyspaceId keyspace) const {
    return keys_.keyspaces().record(keyspace).backing;
  }
  [[nodiscard]] const state::Backlog* find_backlog(KeyspaceId keyspace) const;
  [[nodiscard]] state::Backlog& backlog_of(KeyspaceId keyspace);
  [[nodiscard]] Status admit_write(KeyspaceId keyspace, bool is_removal) const;
  void buffer_write(KeyspaceId keyspace, std::string_view key, std::string_view value,
                    const ApplyContext& context);
  void wake_worker(bool is_urgent) const;

  const KeyStore& keys_;
  const ChangeSequencer& sequencer_;
  KeyCommandExecutor& commands_;
  const KeyQueryExecutor& queries_;
  const std::shared_ptr<state::WriteBuffer> buffer_;
};

}  // namespace quorate::kv
