// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/key_store.h"

#include <algorithm>
#include <array>
#include <bit>
#include <map>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "kv/machine/compression.h"
#include "kv/verbs/markers.h"
#include "redis/collection.h"

namespace quorate::kv {
namespace {

int64_t one_if_expiring(Stamp expires) { return expires == Stamp::never() ? 0 : 1; }

// The size of a key and its value after compression.
int64_t stored_size(std::string_view name, const KeyRecord& record) {
  return static_cast<int64_t>(name.size() + record.item.value_bytes) - record.saved_bytes();
}

// A key's contribution to the usage of its keyspace, multiplied by `sign`.
UsageDelta usage_delta_of(std::string_view name, const KeyRecord& record, int64_t sign) {
  return {sign, sign * static_cast<int64_t>(name.size() + record.item.value_bytes),
          sign * record.saved_bytes(), sign * one_if_expiring(record.item.expires),
          sign * one_if_expiring(record.item.expires) * stored_size(name, record)};
}

// The time under which a record of the table is in the expiry queue.
Stamp queue_time_of(std::string_view table_key, std::string_view record) {
  const TableKeyParts parts = parts_of(table_key);
  switch (parts.kind) {
    case RecordKind::kKey: return key_record_of(record).expiry_queue_time();
    case RecordKind::kBucket: return bucket_of(record).expires_at;
    case RecordKind::kKeyspaceMeta:
      return is_fence_watermark(parts) ? watermark_of(record).expires_at : Stamp::never();
    case RecordKind::kIndex:
    case RecordKind::kRow:
    case RecordKind::kCleanupTask: break;
  }
  return Stamp::never();
}

// Chooses how to queue a key whose expiry time becomes `expires`. A window is at most a quarter of
// the TTL, so it never begins while the key is in steady use. It costs one more move in the end, so
// a key only gets one if it would have covered this extension.
KeyExpiry plan_expiry(const KeyRecord& before, Stamp expires, Stamp now) {
  if (expires.micros() >> KeyExpiry::kTimeBits != 0 || now < Stamp() || expires <= now) {
    return {expires};
  }
  const KeyExpiry expiry{expires, before.window_bits};
  if (expiry.expiry_queue_time(before.item.created) == before.expiry_queue_time()) {
    return expiry;
  }
  const uint64_t window =
      std::bit_floor(static_cast<uint64_t>(expires.micros() - now.micros()) / 4);
  if (before.item.expires > expires ||
      before.item.expires.micros() <= expires.micros() - static_cast<int64_t>(window)) {
    return {expires};
  }
  return {expires, static_cast<uint8_t>(std::countr_zero(window))};
}

KeyHeader header_with_expiry(const KeyRecord& record, KeyExpiry expiry) {
  const Item& item = record.item;
  KeyHeader header(item.created, item.modified, item.version, expiry, record.has_fixed_header);
  if (record.is_compressed) {
    header.set_compressed(item.value_bytes);
  }
  header.set_field_expiry(record.field_expiry);
  header.set_type(item.type);
  return header;
}

[[gnu::noinline]] KeyRecord read_cold_key(const Table& table, const Table::LookupHint& hint) {
  return key_record_of(table.record(hint));
}

void update_deadline(DeadlineQueue& queue, std::string_view table_key, Stamp before, Stamp after) {
  if (before == after) {
    return;
  }
  if (before != Stamp::never()) {
    queue.remove(before, table_key);
  }
  if (after != Stamp::never()) {
    queue.add(after, table_key);
  }
}

}  // namespace

// Begins a command. Returns false if the command's log entry has already used up its work limit.
// The limit is per entry, not per command, because it bounds how long reads are blocked: they wait
// until the whole entry is applied.
bool KeyStore::begin_command(const ApplyContext& context) {
  if (context.index != entry_index_) {
    entry_index_ = context.index;
    work_ = 0;
    steps_ = 0;
    indexes_.reset_work();
    sequencer_.begin_entry();
  }
  if (work() >= limits::kKvEntryWorkBytesMax) {
    return false;
  }
  level_ = context.level;
  yielder_ = context.yielder;
  indexes_.set_yielder(context.yielder);
  sequencer_.begin_command(context.at);
  return true;
}

// ---- reading ------------------------------------------------------------------------------------

void KeyStore::prefetch(KeyspaceId keyspace, std::span<const std::string_view> names) const {
  ASSERT(names.size() <= kPrefetchedKeysMax);
  if (names.size() < 2) {
    return;  // there are no cache misses to overlap
  }
  std::array<uint64_t, kPrefetchedKeysMax> hashes;
  size_t count = 0;
  std::string_view previous;
  for (const std::string_view name : names) {
    if (name != previous && name.size() <= limits::kKeyBytesMax) {
      hashes[count++] = table_.prefetch(TableKey(keyspace, RecordKind::kKey, name).view());
    }
    previous = name;
  }
  for (size_t at = 0; at < count; ++at) {
    table_.prefetch_entry(hashes[at]);
  }
}

// This function and locate() are flattened so that parsing the record, which nearly every command
// does, needs no function calls.
[[gnu::flatten]] KeyRecord KeyStore::read(KeyspaceId keyspace, std::string_view key, Stamp now,
                                          bool with_value) const {
  if (key.size() > limits::kKeyBytesMax) {
    return {};  // no such key can exist, and TableKey would assert on the length
  }
  const TableKey table_key(keyspace, RecordKind::kKey, key);
  const Table::LookupHint hint = table_.locate(table_key.view());
  if (!hint.found()) {
    return {};
  }
  const KeyRecord record = key_head_of(table_.head(hint));
  if (!is_live(keyspace, record.item, now)) {
    return {};
  }
  rows_.eviction().record_access(table_key.view(), now);
  if (record.cold_bytes != 0 && with_value) [[unlikely]] {
    return read_cold_key(table_, hint);
  }
  return record;
}

bool KeyStore::read(KeyHandle& handle, Stamp now) const {
  if (!locate(handle) || !is_live(handle.keyspace, handle.item, now)) {
    return false;
  }
  rows_.eviction().record_access(handle.key.view(), now);
  return true;
}

// Looks a key up for a write. An expired or flushed key is removed here, so it counts as missing.
void KeyStore::find(KeyHandle& handle, Stamp at) {
  if (keyspaces_.has_any_quota() && expiry_queue_.next() <= at) {
    purge_expired_keys(handle.keyspace, at);
  }
  find_without_cleanup(handle, at);
}

void KeyStore::find_without_cleanup(KeyHandle& handle, Stamp at) {
  if (locate(handle) && !is_live(handle.keyspace, handle.item, at)) {
    remove(handle, Change::Kind::kExpire);
  }
}

// Returns true if the table has a record for the key, even an expired one.
[[gnu::flatten]] bool KeyStore::locate(KeyHandle& handle) const {
  if (table_.is_current(handle.hint)) {
    return handle.hint.found();
  }
  if (handle.item.found()) {
    static_cast<KeyRecord&>(handle) = {};
    handle.decompressed.clear();
  }
  handle.hint = table_.locate(handle.key.view());
  if (!handle.hint.found()) {
    return false;
  }
  decode_key_head(table_.head(handle.hint), handle);
  return true;
}

void KeyStore::read_cold_value(KeyHandle& handle) const {
  static_cast<KeyRecord&>(handle) = read_cold_key(table_, handle.hint);
}

// A command may change thousands of cold keys, and each may wait for the disk.
inline void KeyStore::load_if_cold(KeyHandle& handle) {
  if (handle.cold_bytes != 0) [[unlikely]] {
    read_cold_value(handle);
    if (yielder_ != nullptr) {
      (void)yielder_->maybe_yield();
    }
  }
}

// Watchers receive the previous value of a string that is replaced or removed.
inline void KeyStore::load_previous_string(KeyHandle& handle) {
  if (!handle.item.is_collection()) {
    load_if_cold(handle);
  }
}

void KeyStore::load_value(KeyHandle& handle) {
  load_if_cold(handle);
  if (handle.is_compressed && handle.decompressed.empty()) {
    work_ += handle.item.value_bytes;
    handle.item = item_with_value(handle, handle.decompressed);
  }
}

// Removes expired keys before a write, so that they do not count against the quota when the
// leader's expiry command is late. A call stops once it has freed enough for the largest value. The
// limit must not depend on the entry's earlier work, which differs between a script and its replay.
void KeyStore::purge_expired_keys(KeyspaceId keyspace, Stamp at) {
  if (!keyspaces_.has_quota(keyspace)) {
    return;
  }
  uint64_t freed = 0;
  for (size_t left = limits::kExpireItemsMax;
       left > 0 && expiry_queue_.next() <= at && freed < limits::kValueBytesMax; --left) {
    uint64_t bytes = 0;
    if (const std::string_view key = expiry_queue_.first_item();
        parts_of(key).kind == RecordKind::kKey) {
      bytes = key_head_of(table_.head(table_.locate(key))).item.value_bytes;
    }
    if (expire_earliest()) {
      freed += bytes;
    }
    charge_bulk_removal();
  }
}

// Even if the first key of the expiry queue was only queued early, expired keys may follow it.
Status KeyStore::check_quota(KeyspaceId keyspace, uint64_t keys, int64_t bytes, Stamp at,
                             bool is_after_write) const {
  Status status = keyspaces_.check_quota(keyspace, keys, bytes, is_after_write);
  if (status.code() == Code::kQuotaExceeded && expiry_queue_.next() <= at &&
      keyspaces_.has_quota(keyspace) &&
      keyspaces_.quota_usage(parent_keyspace(keyspace)).expiring_keys > 0) {
    status = Status(Reason::kOverloaded);
  }
  return status;
}

Status KeyStore::check_write(const KeyHandle& handle, std::string_view value, Stamp at) const {
  const bool is_new = !handle.item.found();
  const int64_t bytes_delta =
      static_cast<int64_t>(value.size() + (is_new ? handle.name.size() : 0)) -
      static_cast<int64_t>(handle.item.value_bytes);
  Status status = check_quota(handle.keyspace, is_new ? 1 : 0, bytes_delta, at);
  if (!indexes_.empty() && status.ok()) {
    status = indexes_.check_unique(handle.keyspace, handle.name, value, at);
  }
  return status;
}

// ---- writing ------------------------------------------------------------------------------------

inline void KeyStore::tag_if_marker(const KeyHandle& handle) {
  if (handle.stored_value.size() == kMarkerBytes && handle.cold_bytes == 0 &&
      marker_of(handle.stored_value) != Marker::kNone) [[unlikely]] {
    change_tags_.add({marker_tag(handle.name)});
    sequencer_.bump_wake_count();
  }
}

// Drops the elements of a key's previous value, now that it has the value `current`. A list that a
// pop has emptied is not in the table when its TTL ends, so its unacknowledged pops end here.
inline void KeyStore::drop_previous_elements(const KeyHandle& handle,
                                             const redis::CollectionHeader& current) {
  if (handle.collection_id != current.id) {
    rows_.drop_collection_rows({.id = handle.collection_id});
  }
  if (rows_.has_unacked_pops() && !handle.item.found() &&
      rows_.kept_expiry(handle.key.view()) <= sequencer_.command_time()) {
    rows_.drop_unacked_pops(handle.keyspace, {handle.name, std::string(handle.name) + '\0'});
  }
}

// This function must not read the old value after it calls table_.put(), which may move or
// overwrite that value.
void KeyStore::write(KeyHandle& handle, const redis::KeyEntry& key, bool may_compress) {
  const std::string_view value = key.value;
  const Stamp expires = key.expires;
  const redis::Type type = key.type;
  const Item& before = handle.item;
  const bool is_string = type == redis::Type::kString;
  redis::CollectionHeader collection_header;
  const bool is_valid = is_string || redis::parse_header(value, collection_header);
  ASSERT(is_valid);
  // Wake blocked clients if this write can be what they wait for: a new list or sorted set (BLPOP,
  // BZPOPMIN), or any change of a stream (XREAD).
  if (!is_string && (type == redis::Type::kStream || type != before.type)) {
    sequencer_.bump_wake_count();
  }
  load_previous_string(handle);
  tag_if_marker(handle);
  charge_write(handle, is_string ? value.size() : collection_header.payload.size());
  const uint64_t version = before.version + 1;
  const bool is_compressed = is_string && may_compress && try_compress(handle.keyspace, value);
  const std::string_view stored = is_compressed ? value_buffer_ : value;
  sequencer_.append(
      {.keyspace = handle.keyspace,
       .change = {.kind = Change::Kind::kPut,
                  .key = handle.name,
                  .value = is_string ? stored : std::string_view(),
                  .version = version,
                  .previous = before.is_collection() ? std::string_view() : handle.stored_value,
                  .had_previous = before.found() && !before.is_collection(),
                  .type = type,
                  .count = collection_header.count},
       .uncompressed_sizes = {is_compressed ? value.size() : 0,
                              handle.is_compressed ? before.value_bytes : 0},
       .expires = expires});
  const Revision created = before.found() ? before.created : sequencer_.revision();
  const KeyExpiry expiry = plan_expiry(handle, expires, sequencer_.command_time());
  update_deadline(expiry_queue_, handle.key.view(), handle.expiry_queue_time(),
                  expiry.expiry_queue_time(created));
  update_deadline(field_expiry_queue_, handle.key.view(), handle.field_expiry, key.field_expiry);
  const size_t name_bytes = before.found() ? 0 : handle.name.size();
  const auto bytes_delta = static_cast<int64_t>(name_bytes + value.size() +
                                                collection_header.bytes - before.value_bytes);
  const auto saved_bytes_delta =
      static_cast<int64_t>(value.size() - stored.size()) - handle.saved_bytes();
  const int64_t expiring_delta = one_if_expiring(expires) - one_if_expiring(before.expires);
  const int64_t expiring_bytes_delta =
      one_if_expiring(expires) *
          static_cast<int64_t>(handle.name.size() + stored.size() + collection_header.bytes) -
      one_if_expiring(before.expires) * stored_size(handle.name, handle);
  keyspaces_.add_usage(handle.keyspace, {before.found() ? 0 : 1, bytes_delta, saved_bytes_delta,
                                         expiring_delta, expiring_bytes_delta});
  KeyHeader header(created, sequencer_.revision(), version, expiry,
                   is_string && value.size() >= kInPlaceBytesMin);
  if (is_compressed) {
    header.set_compressed(value.size());
  }
  header.set_field_expiry(key.field_expiry);
  header.set_type(type);
  const bool is_indexed = plan_index_updates(handle, is_string ? value : std::string_view());
  if (is_string) {
    table_.put(handle.hint, {header.view(), stored});
  } else {
    table_.put_buffered(handle.hint, {header.view(), stored});
  }
  if (is_indexed) {
    indexes_.write_planned_updates();
  }
  drop_previous_elements(handle, collection_header);
  rows_.eviction().record_access(handle.key.view(), sequencer_.command_time());
}

// An index must parse the whole value, and many patches cost more than one copy.
bool KeyStore::can_patch(const KeyHandle& handle, redis::StringPatches patches) const {
  constexpr size_t kBytesPerPatchMin = 512;
  return handle.has_fixed_header && !handle.is_compressed &&
         indexes_.indexes_of(handle.keyspace).empty() &&
         patches.size() <= handle.logical_bytes / kBytesPerPatchMin;
}

void KeyStore::patch(KeyHandle& handle, redis::StringPatches patches) {
  const Item& before = handle.item;
  const uint64_t version = before.version + 1;
  sequencer_.append({.keyspace = handle.keyspace,
                     .change = {.key = handle.name, .version = version, .value_omitted = true},
                     .expires = before.expires});
  const KeyHeader header(before.created, sequencer_.revision(), version, handle.expiry(), true);
  patch_header(handle, header);
  const size_t header_bytes = header.view().size();
  uint64_t size = before.value_bytes;
  for (const redis::StringPatch& each : patches) {
    const uint64_t begin = std::min(each.offset, size);  // the padding counts as written
    work_ += each.end() - begin;
    change_cost_.charge_update(handle.name.size(), std::min(each.end(), size) - begin,
                               each.end() - begin);
    size = std::max(size, each.end());
    table_.patch(handle.hint, {header_bytes + each.offset, each.bytes, header_bytes + size});
  }
  const auto bytes_delta = static_cast<int64_t>(size - before.value_bytes);
  keyspaces_.add_usage(
      handle.keyspace,
      {.bytes = bytes_delta, .expiring_bytes = one_if_expiring(before.expires) * bytes_delta});
  rows_.eviction().record_access(handle.key.view(), sequencer_.command_time());
}

void KeyStore::patch_header(KeyHandle& handle, const KeyHeader& header) {
  load_if_cold(handle);  // the table would load it too, but without yielding
  change_cost_.charge_update(handle.name.size(), 0, 0);
  table_.patch(handle.hint, {0, header.view(), header.view().size() + handle.stored_value.size()});
}

void KeyStore::charge_write(const KeyHandle& handle, uint64_t new_bytes) {
  work_ += new_bytes + handle.logical_bytes / kRemovedBytesPerWork;
  if (handle.item.found()) {
    change_cost_.charge_update(handle.name.size(), handle.logical_bytes, new_bytes);
  } else {
    change_cost_.charge_insert(handle.name.size(), new_bytes);
  }
}

// Compresses the value into value_buffer_ and returns true, or returns false if the value should be
// stored uncompressed.
bool KeyStore::try_compress(KeyspaceId keyspace, std::string_view value) {
  const uint64_t threshold = keyspaces_.record(keyspace).compress_above;
  if (threshold == 0 || value.size() < threshold || value.size() > limits::kKvCompressBytesMax) {
    return false;
  }
  work_ += kCompressWorkPerByte * value.size();
  return lz4_compress(value, value_buffer_);
}

// Prepares the index updates for giving the key this value (see SecondaryIndexes::plan_updates()).
// Returns false if the keyspace has no index.
bool KeyStore::plan_index_updates(KeyHandle& handle, std::string_view value) {
  if (indexes_.empty() || indexes_.indexes_of(handle.keyspace).empty()) {
    return false;
  }
  load_value(handle);
  work_ += kIndexingWorkPerByte *
           indexes_.plan_updates(handle.keyspace, handle.name, handle.item.value, value);
  return true;
}

void KeyStore::remove(KeyHandle& handle, Change::Kind kind, bool keeps_rows) {
  ASSERT(handle.hint.found());
  if (keyspaces_.is_flushed(handle.keyspace, handle.item)) {
    erase_flushed_key(handle, keyspaces_.flushes().at(handle.keyspace).cursor);
    return reset_handle(handle);
  }
  const redis::CollectionHeader collection_header = collection_header_of(handle);
  const bool was_string = !handle.item.is_collection();
  load_previous_string(handle);
  tag_if_marker(handle);
  if (handle.item.type == redis::Type::kStream) {
    sequencer_.bump_wake_count();  // XREADGROUP clients must unblock when their stream is deleted
  }
  if (kind == Change::Kind::kExpire && !sequencer_.is_speculating()) {
    ++expired_keys_;
  }
  sequencer_.append(
      {.keyspace = handle.keyspace,
       .change = {.kind = kind,
                  .key = handle.name,
                  .previous = was_string ? handle.stored_value : std::string_view(),
                  .had_previous = was_string},
       .uncompressed_sizes = {0, handle.is_compressed ? handle.item.value_bytes : 0}});
  const bool is_indexed = plan_index_updates(handle, {});
  erase_record(handle);
  if (is_indexed) {
    indexes_.write_planned_updates();
  }
  if (!keeps_rows || MUTANT(rows_are_swept_early)) {
    rows_.drop_collection_rows(collection_header);
  }
  if (kind == Change::Kind::kExpire) {
    drop_unacked_pops(handle.keyspace, handle.name);
    notify(redis::KeyspaceEventClass::kExpired, "expired", handle);
  } else if (do_pops_follow_keys() && rows_.has_unacked_pops(handle.key.view())) {
    rows_.keep_expiry(handle.key.view(), handle.item.expires);
  }
  reset_handle(handle);
}

// The revision advances, so that the command is among the effects of a script.
void KeyStore::drop_unacked_pops(KeyspaceId database, const Range& range) {
  if (do_pops_follow_keys() && rows_.drop_unacked_pops(database, range) > 0) {
    sequencer_.record_row_changes(1);
  }
}

void KeyStore::drop_unacked_pops(KeyspaceId database, std::string_view key) {
  if (rows_.has_unacked_pops() && key.size() <= limits::kKeyBytesMax &&
      rows_.has_unacked_pops(TableKey(database, RecordKind::kKey, key).view())) {
    drop_unacked_pops(database, Range{key, std::string(key) + '\0'});
  }
}

void KeyStore::erase_record(KeyHandle& handle) {
  work_ += handle.logical_bytes / kRemovedBytesPerWork;
  change_cost_.charge_erase(handle.name.size(), handle.logical_bytes);
  update_deadline(expiry_queue_, handle.key.view(), handle.expiry_queue_time(), Stamp::never());
  update_deadline(field_expiry_queue_, handle.key.view(), handle.field_expiry, Stamp::never());
  keyspaces_.add_usage(handle.keyspace, usage_delta_of(handle.name, handle, -1));
  table_.erase(handle.hint);
}

// Makes the handle that of a missing key.
void KeyStore::reset_handle(KeyHandle& handle) const {
  static_cast<KeyRecord&>(handle) = {};
  handle.decompressed.clear();
  handle.hint = table_.locate(handle.key.view());
}

uint64_t KeyStore::flush(KeyspaceId database) {
  ASSERT(indexes_.indexes_of(database).empty());
  const uint64_t count = keyspaces_.usage(database).keys;
  if (count > 0) {
    sequencer_.bump_wake_count();  // XREADGROUP clients must unblock when their stream is deleted
    change_tags_.add_all();
    sequencer_.record_change(database, {.kind = Change::Kind::kFlush});
    keyspaces_.put_flush(database, keyspaces_.plan_flush(database, sequencer_.revision()));
  }
  return count;
}

// The cursor lets each call continue after the keys that were written since the flush.
bool KeyStore::erase_flushed(KeyspaceId database, uint64_t& items_left) {
  for (; keyspaces_.flushes().contains(database); --items_left) {
    if (items_left == 0 || is_work_limit_reached()) {
      return false;
    }
    PendingFlush flush = keyspaces_.flushes().at(database);
    const TableKey begin(database, RecordKind::kKey, flush.cursor);
    Table::Cursor at = table_.at_or_after(begin.view());
    for (;; at.next(), --items_left) {
      ASSERT(at.valid() && at.key().starts_with(begin.prefix()), "a flushed key is missing");
      if (items_left == 0 || keyspaces_.is_flushed(database, key_head_of(at.head()).item)) {
        break;
      }
    }
    KeyHandle handle(database, at.key().substr(begin.prefix().size()));
    if (items_left == 0) {
      flush.cursor = handle.name;
      keyspaces_.put_flush(database, flush);
      return false;
    }
    const bool exists = locate(handle);
    ASSERT(exists);
    erase_flushed_key(handle, handle.name);
  }
  return true;
}

// The PendingFlush changes first. A rollback then restores the key first, and so never sees a
// PendingFlush that counts a missing key.
void KeyStore::erase_flushed_key(KeyHandle& handle, std::string_view cursor) {
  const redis::CollectionHeader collection_header = collection_header_of(handle);
  PendingFlush flush = keyspaces_.flushes().at(handle.keyspace);
  flush.cursor = cursor;
  flush.remaining_usage.add(usage_delta_of(handle.name, handle, -1));
  keyspaces_.put_flush(handle.keyspace, flush);
  const bool exists = locate(handle);  // the write has invalidated the handle
  ASSERT(exists);
  erase_record(handle);
  rows_.drop_collection_rows(collection_header);
}

void KeyStore::touch(KeyHandle& handle, Stamp expires) {
  const Item& item = handle.item;
  if (item.expires == expires) {
    return;
  }
  const KeyExpiry expiry = plan_expiry(handle, expires, sequencer_.command_time());
  update_deadline(expiry_queue_, handle.key.view(), handle.expiry_queue_time(),
                  expiry.expiry_queue_time(item.created));
  const int64_t expiring_delta = one_if_expiring(expires) - one_if_expiring(item.expires);
  keyspaces_.add_usage(handle.keyspace,
                       {.expiring_keys = expiring_delta,
                        .expiring_bytes = expiring_delta * stored_size(handle.name, handle)});
  const KeyHeader header = header_with_expiry(handle, expiry);
  if (handle.has_fixed_header) {
    patch_header(handle, header);
  } else {
    load_if_cold(handle);
    charge_write(handle, handle.logical_bytes);
    value_buffer_.assign(
        handle.stored_value);  // copy the value, since put() overwrites the old record
    table_.put(handle.hint, {header.view(), value_buffer_});
  }
  sequencer_.record_change(
      handle.keyspace, {.kind = Change::Kind::kTouch, .key = handle.name, .version = item.version},
      expires);
}

void KeyStore::put_expiring_record(const Table::LookupHint& hint, std::string_view record,
                                   Stamp before, Stamp after) {
  update_deadline(expiry_queue_, hint.key(), before, after);
  if (!hint.found()) {
    count_expiring_record(hint.key(), 1);
  }
  table_.put(hint, {record, {}});
}

void KeyStore::erase(std::string_view table_key, Change::Kind kind) {
  if (const TableKeyParts parts = parts_of(table_key); parts.kind == RecordKind::kKey) {
    KeyHandle handle(parts.keyspace, parts.name);
    const bool exists = locate(handle);
    ASSERT(exists);
    remove(handle, kind);
    return;
  }
  const Table::LookupHint hint = table_.locate(table_key);
  ASSERT(hint.found());
  update_deadline(expiry_queue_, table_key, queue_time_of(table_key, table_.record(hint)),
                  Stamp::never());
  count_expiring_record(table_key, -1);
  table_.erase(hint);
}

void KeyStore::count_expiring_record(std::string_view table_key, int64_t sign) {
  if (const TableKeyParts parts = parts_of(table_key); parts.kind == RecordKind::kBucket) {
    keyspaces_.count_bucket(table_key, sign);
  } else if (is_fence_watermark(parts)) {
    keyspaces_.count_fence(table_key, sign);
  }
}

bool KeyStore::expire_earliest() {
  const std::string key(expiry_queue_.first_item());
  if (const TableKeyParts parts = parts_of(key); parts.kind == RecordKind::kKey) {
    KeyHandle handle(parts.keyspace, parts.name);
    const bool exists = locate(handle);
    ASSERT(exists);
    if (handle.expiry_queue_time() == handle.item.expires) {
      remove(handle, Change::Kind::kExpire);
      return true;
    }
    update_deadline(expiry_queue_, key, handle.expiry_queue_time(), handle.item.expires);
    // A snapshot in progress may copy the whole record, as it does for a removal.
    work_ += handle.logical_bytes / kRemovedBytesPerWork;
    patch_header(handle, header_with_expiry(handle, {handle.item.expires}));
    return false;
  }
  expiry_queue_.remove_first();
  change_cost_.charge_erase(key.size(), 0);
  count_expiring_record(key, -1);
  const bool existed = table_.erase(key);
  ASSERT(existed);
  return true;
}

// ---- derived data -------------------------------------------------------------------------------

// Updates derived data, such as expiry timers and usage, for a record that was added (`sign` is 1)
// or removed (-1). Records are removed this way only when writes are rolled back. Keyspace settings
// and index definitions are never rolled back, so their removal is not handled.
bool KeyStore::update_derived_state(std::string_view key, std::string_view record, int64_t sign) {
  TableKeyParts parts;
  if (!parse_key(key, parts)) {
    return false;
  }
  const auto update_expiry_queue = [&](DeadlineQueue& queue, Stamp queue_time) {
    update_deadline(queue, key, sign > 0 ? Stamp::never() : queue_time,
                    sign > 0 ? queue_time : Stamp::never());
  };
  if (parts.kind >= RecordKind::kRow) {
    return rows_.update_derived_state(key, record, sign);
  }
  if (parts.kind == RecordKind::kBucket) {
    TokenBucket bucket;
    if (!parse_bucket(record, bucket)) {
      return false;
    }
    update_expiry_queue(expiry_queue_, bucket.expires_at);
    keyspaces_.count_bucket(key, sign);
    return true;
  }
  if (is_fence_watermark(parts)) {
    FenceWatermark watermark;
    if (!parse_watermark(record, watermark)) {
      return false;
    }
    update_expiry_queue(expiry_queue_,
                        MUTANT(fences_forgotten_in_snapshot) ? Stamp() : watermark.expires_at);
    keyspaces_.count_fence(key, sign);
    return true;
  }
  if (parts.kind == RecordKind::kKeyspaceMeta && parts.name == kFlushRecordName) {
    return keyspaces_.account_flush_record(parts.keyspace, record, sign);
  }
  if (parts.kind == RecordKind::kKeyspaceMeta && parts.name == kRemovedRecordName) {
    return keyspaces_.restore_removed_bitmap(parts.keyspace, record);
  }
  if (parts.kind == RecordKind::kKeyspaceMeta) {
    return parts.name == kSettingsRecordName && keyspaces_.restore(parts.keyspace, record);
  }
  if (parts.kind == RecordKind::kIndex) {
    return indexes_.update_derived_state(parts, record, sign);
  }
  KeyRecord found;
  if (parts.name.size() > limits::kKeyBytesMax || !parse_key_record(record, found)) {
    return false;
  }
  if (!(MUTANT(undo_forgets_expiry) && sign < 0)) {
    update_expiry_queue(expiry_queue_, found.expiry_queue_time());
  }
  update_expiry_queue(field_expiry_queue_, found.field_expiry);
  keyspaces_.add_usage(parts.keyspace, usage_delta_of(parts.name, found, sign));
  return true;
}

void KeyStore::clear() {
  expiry_queue_.clear();
  field_expiry_queue_.clear();
  rows_.clear();
  keyspaces_.clear();
  indexes_.clear();
  cardinalities_ = {};
  entry_index_ = {};
  work_ = 0;
  steps_ = 0;
}

// Returns a hash of the table and the revision, for comparing replicas. A group creates its state
// machines on first use, so one that was never written (revision 0) must not affect the hash.
uint64_t KeyStore::digest() const {
  const Revision revision = sequencer_.revision();
  if (revision.none()) {
    return table_.digest();
  }
  return table_.digest() + mix64(revision.value());
}

void KeyStore::check_field_ttls(std::string_view table_key, const KeyRecord& record) const {
  Stamp earliest = Stamp::never();
  if (record.item.type == redis::Type::kHash) {
    redis::for_each_field_ttl(
        table_, collection_header_of(record),
        [&](std::string_view, Stamp expires) { earliest = std::min(earliest, expires); });
  }
  ASSERT(earliest == record.field_expiry);
  ASSERT(earliest == Stamp::never() || field_expiry_queue_.contains(earliest, table_key));
}

void KeyStore::check_invariants() const {
  table_.check_invariants();
  expiry_queue_.check_invariants();
  std::map<KeyspaceId, UsageDelta> recounted;
  std::map<KeyspaceId, UsageDelta> flushed;
  size_t queued_records = 0;
  size_t with_field_ttls = 0;
  for (Table::Cursor at = table_.first(); at.valid(); at.next()) {
    const TableKeyParts parts = parts_of(at.key());
    const Stamp queue_time = queue_time_of(at.key(), at.record());
    if (queue_time != Stamp::never()) {
      ASSERT(expiry_queue_.contains(queue_time, at.key()));
      ++queued_records;
    }
    if (parts.kind == RecordKind::kKey) {
      const KeyRecord record = key_record_of(at.record());
      std::string decompressed;
      const Item item = item_with_value(record, decompressed);
      ASSERT(item.created <= item.modified && item.modified <= sequencer_.revision());
      ASSERT(item.is_collection() || item.value.size() == item.value_bytes);
      check_field_ttls(at.key(), record);
      if (record.field_expiry != Stamp::never()) {
        ++with_field_ttls;
      }
      auto& usages = keyspaces_.is_flushed(parts.keyspace, item) ? flushed : recounted;
      usages[parts.keyspace].add(usage_delta_of(parts.name, record, 1));
    } else if (parts.kind == RecordKind::kKeyspaceMeta && parts.name == kSettingsRecordName) {
      recounted.try_emplace(parts.keyspace);
    } else if (parts.kind == RecordKind::kIndex) {
      ASSERT(!indexes_.indexes_of(parts.keyspace).empty());
    }
  }
  ASSERT(queued_records == expiry_queue_.size() && with_field_ttls == field_expiry_queue_.size());
  ASSERT(sequencer_.history().end() == sequencer_.revision());
  keyspaces_.check_invariants(recounted, flushed);
  rows_.check_invariants();
  for (const KeyspaceId keyspace : indexes_.keyspaces()) {
    ASSERT(!indexes_.indexes_of(keyspace).empty());
    if (keyspaces_.is_live(keyspace)) {
      indexes_.check_invariants(keyspace);
    }
  }
}

}  // namespace quorate::kv
