// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/keyspace_executor.h"

#include <algorithm>
#include <string>
#include <vector>

#include "base/limits.h"

namespace quorate::kv {
namespace {

constexpr uint8_t kRemovedBitmapLevel = 3;

}  // namespace

// A keyspace's settings are sent to each of its groups, repeatedly until all have responded. They
// may thus arrive twice or out of order, and are ignored unless their revision is newer.
Answer KeyspaceExecutor::run(const SetKeyspace& command, const ApplyContext&) {
  KeyspaceRecord record;
  if (!keyspaces_.awaits_settings(command.keyspace)) {
    RETURN_IF_ERROR(keyspaces_.check_not_dropped(command.keyspace));
    record = keyspaces_.record(command.keyspace);
  }
  if (command.revision <= record.revision) {
    return AdminResult{};
  }
  record.revision = command.revision;
  record.keys_max = command.keys_max;
  record.bytes_max = command.bytes_max;
  record.is_volatile = command.is_volatile;
  record.backing = command.backing;
  return store_settings(command.keyspace, record, command.revision);
}

// The new compression threshold only applies to later writes. Existing values are not recompressed.
Answer KeyspaceExecutor::run(const SetCompression& command, const ApplyContext&) {
  RETURN_IF_ERROR(keyspaces_.check_not_dropped(command.keyspace));
  KeyspaceRecord record = keyspaces_.record(command.keyspace);
  if (command.revision <= record.compress_revision) {
    return AdminResult{};
  }
  record.compress_revision = command.revision;
  record.compress_above = command.threshold_bytes;
  return store_settings(command.keyspace, record, command.revision);
}

Answer KeyspaceExecutor::store_settings(KeyspaceId keyspace, const KeyspaceRecord& record,
                                        uint64_t revision) {
  keyspaces_.put(keyspace, record);
  sequencer_.record_change(keyspace, {.kind = Change::Kind::kSettingsChanged, .version = revision});
  return AdminResult{1};
}

Answer KeyspaceExecutor::run(const Flush& command, const ApplyContext&) {
  RETURN_IF_ERROR(keyspaces_.check_not_dropped(command.keyspace));
  std::vector<KeyspaceId> databases;
  for (redis::DbIndex db = 0; db < redis::kDatabaseCount; ++db) {
    const KeyspaceId database = keyspace_of(parent_keyspace(command.keyspace), db);
    if (!command.include_all_databases && database != command.keyspace) {
      continue;
    }
    if (!indexes_.indexes_of(database).empty()) {
      return DeleteResult{.more = true};
    }
    databases.push_back(database);
  }
  DeleteResult removed;
  for (const KeyspaceId database : databases) {
    removed.count += keys_.flush(database);
    rows_.drop_unacked_pops(database, {});  // putting an element back would revive a flushed key
  }
  removed.revision = sequencer_.revision();
  return removed;
}

// A dropped keyspace leaves a permanent tombstone, which rejects writes that were still in flight.
Answer KeyspaceExecutor::run(const DropKeyspace& command, const ApplyContext&) {
  KeyspaceRecord record = keyspaces_.record(command.keyspace);
  if (record.drop_state != KeyspaceRecord::DropState::kNotDropped) {
    return AdminResult{};
  }
  record.drop_state = KeyspaceRecord::DropState::kRemovalInProgress;
  keyspaces_.put(command.keyspace, record);
  // Cancel the pending index and cleanup work of the keyspace's Redis databases. The background
  // cleanup of the whole keyspace will erase those databases and their indexes anyway.
  for (redis::DbIndex db = 0; db < redis::kDatabaseCount; ++db) {
    indexes_.drop_all(keyspace_of(command.keyspace, db));
    needs_cleanup_.erase(keyspace_of(command.keyspace, db));
  }
  needs_cleanup_.insert(command.keyspace);
  rows_.drop_meta_rows(command.keyspace);
  sequencer_.record_change(command.keyspace, {.kind = Change::Kind::kKeyspaceDropped});
  return AdminResult{1};
}

Answer KeyspaceExecutor::run(const CreateIndex& command, const ApplyContext&) {
  RETURN_IF_ERROR(keyspaces_.check_not_dropped(command.keyspace));
  const bool has_keys = keyspaces_.usage(command.keyspace).keys > 0 ||
                        keyspaces_.flushes().contains(command.keyspace);
  const Result<bool> is_new = indexes_.create(command, has_keys);
  RETURN_IF_ERROR(is_new);
  if (!*is_new) {
    return AdminResult{};
  }
  if (indexes_.has_background_work(command.keyspace)) {
    needs_cleanup_.insert(command.keyspace);
  }
  sequencer_.record_change(command.keyspace, {.kind = Change::Kind::kIndexCreated,
                                              .key = command.index,
                                              .value = command.path,
                                              .version = command.unique ? 1u : 0u});
  return AdminResult{1};
}

Answer KeyspaceExecutor::run(const DropIndex& command, const ApplyContext&) {
  if (!indexes_.drop(command)) {
    return AdminResult{};
  }
  needs_cleanup_.insert(command.keyspace);
  sequencer_.record_change(command.keyspace,
                           {.kind = Change::Kind::kIndexDropped, .key = command.index});
  return AdminResult{1};
}

// ---- incremental cleanup ------------------------------------------------------------------------

Answer KeyspaceExecutor::run(const Cleanup& command, const ApplyContext& context) {
  const uint64_t max = std::min<uint64_t>(command.limit, limits::kExpireItemsMax);
  uint64_t items_left = max;
  while (items_left > 0 && !needs_cleanup_.empty() && !keys_.is_work_limit_reached()) {
    const KeyspaceId keyspace = *needs_cleanup_.begin();
    const bool is_dropped =
        keyspaces_.record(keyspace).drop_state == KeyspaceRecord::DropState::kRemovalInProgress;
    // A new index is built after the flushed keys are gone, so that it gets no entries for them.
    if (!keys_.erase_flushed(keyspace, items_left)) {
      break;
    }
    if (is_dropped ? clean_up_dropped(keyspace, context.level, items_left)
                   : indexes_.run_background_work(keyspace, context.at, items_left)) {
      needs_cleanup_.erase(keyspace);
    }
  }
  return AdminResult{max - items_left};
}

// Removes up to `items_left` records of a database: keys, rate limit buckets, fencing tokens and
// indexes. Returns true if none remains. The entries of an index are removed before its definition,
// because a snapshot taken in between would be invalid if it had entries without a definition.
bool KeyspaceExecutor::clear_database(KeyspaceId keyspace, uint64_t& items_left) {
  const TableKey prefixes[] = {{keyspace, RecordKind::kKey, {}},
                               {keyspace, RecordKind::kBucket, {}},
                               {keyspace, RecordKind::kKeyspaceMeta, {&kFenceTag, 1}},
                               {keyspace, RecordKind::kIndex, {&kIndexEntryTag, 1}},
                               {keyspace, RecordKind::kIndex, {}}};
  for (const TableKey& begin : prefixes) {
    for (;; --items_left) {
      const Table::Cursor first = keys_.table().at_or_after(begin.view());
      if (!first.valid() || !first.key().starts_with(begin.view())) {
        break;
      }
      if (items_left == 0 || keys_.is_work_limit_reached()) {
        return false;
      }
      const std::string key(first.key());
      keys_.erase(key, Change::Kind::kDelete);
      if (parts_of(key).kind == RecordKind::kIndex) {
        indexes_.erase_index(keyspace, key);
      }
    }
  }
  return true;
}

// Erases up to `items_left` records of a dropped keyspace. Returns true once the cleanup is
// complete.
bool KeyspaceExecutor::clean_up_dropped(KeyspaceId keyspace, uint8_t level, uint64_t& items_left) {
  for (redis::DbIndex db = 0; db < redis::kDatabaseCount; ++db) {
    if (!clear_database(keyspace_of(keyspace, db), items_left)) {
      return false;
    }
  }
  if (items_left == 0) {
    return false;  // updating the record below counts as a step
  }
  --items_left;
  if (level >= kRemovedBitmapLevel) {
    keyspaces_.mark_removed(keyspace);
    return true;
  }
  KeyspaceRecord record = keyspaces_.record(keyspace);
  record.drop_state = KeyspaceRecord::DropState::kRemoved;
  keyspaces_.put(keyspace, record);
  return true;
}

std::set<KeyspaceId> KeyspaceExecutor::keyspaces_with_work() const {
  const std::vector<KeyspaceId> dropped = keyspaces_.dropping_keyspaces();
  std::set<KeyspaceId> all(dropped.begin(), dropped.end());
  for (const KeyspaceId keyspace : indexes_.keyspaces()) {
    if (keyspaces_.is_live(keyspace) && indexes_.has_background_work(keyspace)) {
      all.insert(keyspace);
    }
  }
  return all;
}

}  // namespace quorate::kv
