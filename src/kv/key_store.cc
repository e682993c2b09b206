// SPDX-License-Identifier: Apache-2.0
#include "kv/key_store.h"

#include <algorithm>
#include <array>
#include <bit>
#include <map>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "kv/packed.h"
#include "redis/collection.h"

namespace quorate::kv {
namespace {

int64_t has_end(Stamp expires) { return expires == Stamp::never() ? 0 : 1; }

// The size of a key and its value after compression.
int64_t stored_size(std::string_view name, const KeyRecord& record) {
  return static_cast<int64_t>(name.size() + record.item.value_bytes) - record.saved();
}

// A key's contribution to the usage of its keyspace, multiplied by `sign`.
UsageDelta amount_of(std::string_view name, const KeyRecord& record, int64_t sign) {
  return {sign, sign * static_cast<int64_t>(name.size() + record.item.value_bytes),
          sign * record.saved(), sign * has_end(record.item.expires),
          sign * has_end(record.item.expires) * stored_size(name, record)};
}

// The time under which a record of the table is in the expiry queue.
Stamp queue_time_of(std::string_view table_key, std::string_view record) {
  const TableKeyParts parts = parts_of(table_key);
  switch (parts.kind) {
    case RecordKind::kKey: return key_record_of(record).queued_at();
    case RecordKind::kBucket: return bucket_of(record).end;
    case RecordKind::kSpace: return is_mark(parts) ? mark_of(record).end : Stamp::never();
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
  const KeyExpiry kept{expires, before.window_bits};
  if (kept.queued_at(before.item.created) == before.queued_at()) {
    return kept;
  }
  const uint64_t window =
      std::bit_floor(static_cast<uint64_t>(expires.micros() - now.micros()) / 4);
  if (before.item.expires > expires ||
      before.item.expires.micros() <= expires.micros() - static_cast<int64_t>(window)) {
    return {expires};
  }
  return {expires, static_cast<uint8_t>(std::countr_zero(window))};
}

KeyHeader header_with(const KeyRecord& record, KeyExpiry expiry) {
  const Item& item = record.item;
  KeyHeader header(item.created, item.modified, item.version, expiry, record.has_fixed_header);
  if (record.is_packed) {
    header.set_packed(item.value_bytes);
  }
  header.set_fields_expire(record.fields_expire);
  header.set_type(item.type);
  return header;
}

void set_due(DeadlineQueue& due, std::string_view table_key, Stamp before, Stamp after) {
  if (before == after) {
    return;
  }
  if (before != Stamp::never()) {
    due.remove(before, table_key);
  }
  if (after != Stamp::never()) {
    due.add(after, table_key);
  }
}

}  // namespace

// Begins a command. Returns false if the command's log entry has already used up its work limit.
// The limit is per entry, not per command, because it bounds how long reads are blocked: they wait
// until the whole entry is applied.
bool KeyStore::begin(const ApplyContext& context) {
  if (context.index != entry_) {
    entry_ = context.index;
    work_ = 0;
    steps_ = 0;
    indexes_.reset_work();
    log_.begin_entry();
  }
  if (work() >= limits::kKvEntryWorkBytesMax) {
    return false;
  }
  indexes_.set_yielder(context.yielder);
  log_.begin_command(context.at);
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
[[gnu::flatten]] KeyRecord KeyStore::read(KeyspaceId keyspace, std::string_view key,
                                          Stamp now) const {
  if (key.size() > limits::kKeyBytesMax) {
    return {};  // no such key can exist, and TableKey would assert on the length
  }
  const TableKey table_key(keyspace, RecordKind::kKey, key);
  const KeyRecord record = live_record(table_, table_key, now);
  if (record.item.found()) {
    rows_.eviction().note_use(table_key.view(), now);
  }
  return record;
}

bool KeyStore::read(KeyHandle& handle, Stamp now) const {
  if (!locate(handle) || has_expired(handle.item, now)) {
    return false;
  }
  rows_.eviction().note_use(handle.key.view(), now);
  return true;
}

// Looks a key up for a write. An expired key is removed here, so the write sees it as missing.
void KeyStore::find(KeyHandle& handle, Stamp at) {
  if (spaces_.has_any_quota() && due_.next() <= at) {
    make_room(handle.keyspace, at);
  }
  find_without_cleanup(handle, at);
}

void KeyStore::find_without_cleanup(KeyHandle& handle, Stamp at) {
  if (locate(handle) && has_expired(handle.item, at)) {
    remove(handle, Change::Kind::kExpire);
  }
}

// Returns true if the table has a record for the key, even an expired one.
[[gnu::flatten]] bool KeyStore::locate(KeyHandle& handle) const {
  if (table_.is_current(handle.place)) {
    return handle.place.found();
  }
  if (handle.item.found()) {
    static_cast<KeyRecord&>(handle) = {};
    handle.unpacked.clear();
  }
  handle.place = table_.locate(handle.key.view());
  if (!handle.place.found()) {
    return false;
  }
  const bool is_record = parse_key_record(table_.record(handle.place), handle);
  ASSERT(is_record);
  return true;
}

void KeyStore::open(KeyHandle& handle) {
  if (handle.is_packed && handle.unpacked.empty()) {
    work_ += handle.item.value_bytes;
    handle.item = opened(handle, handle.unpacked);
  }
}

// Removes expired keys before a write, so that they do not count against the quota when the
// leader's expiry command is late. A call stops once it has freed enough for the largest value. The
// limit must not depend on the entry's earlier work, which differs between a script and its replay.
void KeyStore::make_room(KeyspaceId keyspace, Stamp at) {
  if (!spaces_.has_quota(keyspace)) {
    return;
  }
  uint64_t freed = 0;
  for (size_t left = limits::kExpireItemsMax;
       left > 0 && due_.next() <= at && freed < limits::kValueBytesMax; --left) {
    uint64_t bytes = 0;
    if (const std::string_view key = due_.first_item(); parts_of(key).kind == RecordKind::kKey) {
      bytes = key_record_of(*table_.find(key)).item.value_bytes;
    }
    if (expire_first()) {
      freed += bytes;
    }
    charge_bulk_removal();
  }
}

// Even if the first key of the expiry queue was only queued early, expired keys may follow it.
Status KeyStore::check_room(KeyspaceId keyspace, uint64_t keys, int64_t bytes, Stamp at,
                            bool has_grown) const {
  Status status = spaces_.check_room(keyspace, keys, bytes, has_grown);
  if (status.code() == Code::kQuotaExceeded && due_.next() <= at && spaces_.has_quota(keyspace) &&
      spaces_.against_quota(parent_keyspace(keyspace)).expiring > 0) {
    status = Status(Reason::kOverloaded);
  }
  return status;
}

Status KeyStore::check_write(const KeyHandle& handle, std::string_view value, Stamp at) const {
  const bool is_new = !handle.item.found();
  const int64_t grown = static_cast<int64_t>(value.size() + (is_new ? handle.name.size() : 0)) -
                        static_cast<int64_t>(handle.item.value_bytes);
  Status status = check_room(handle.keyspace, is_new ? 1 : 0, grown, at);
  if (!indexes_.empty() && status.ok()) {
    status = indexes_.check_unique(handle.keyspace, handle.name, value, at);
  }
  return status;
}

// ---- writing ------------------------------------------------------------------------------------

// This function must not read the old value after it calls table_.put(), which may move or
// overwrite that value.
void KeyStore::write(KeyHandle& handle, const redis::KeyEntry& key, bool may_compress) {
  const std::string_view value = key.value;
  const Stamp expires = key.expires;
  const redis::Type type = key.type;
  const Item& before = handle.item;
  const bool is_string = type == redis::Type::kString;
  redis::CollectionHeader head;
  const bool is_valid = is_string || redis::parse_head(value, head);
  ASSERT(is_valid);
  // Wake blocked clients if this write can be what they wait for: a new list or sorted set (BLPOP,
  // BZPOPMIN), or any change of a stream (XREAD).
  if (!is_string && (type == redis::Type::kStream || type != before.type)) {
    log_.bump_wake_count();
  }
  charge_write(handle, is_string ? value.size() : head.fields.size());
  const uint64_t version = before.version + 1;
  const bool is_packed = is_string && may_compress && packs(handle.keyspace, value);
  const std::string_view stored = is_packed ? stored_ : value;
  log_.append({.keyspace = handle.keyspace,
               .change = {.kind = Change::Kind::kPut,
                          .key = handle.name,
                          .value = is_string ? stored : std::string_view(),
                          .version = version,
                          .previous = before.is_collection() ? std::string_view() : handle.stored,
                          .had_previous = before.found() && !before.is_collection(),
                          .type = type,
                          .count = head.count},
               .packed = {is_packed ? value.size() : 0, handle.is_packed ? before.value_bytes : 0},
               .expires = expires});
  const Revision created = before.found() ? before.created : log_.revision();
  const KeyExpiry expiry = plan_expiry(handle, expires, log_.at());
  set_due(due_, handle.key.view(), handle.queued_at(), expiry.queued_at(created));
  set_due(fields_due_, handle.key.view(), handle.fields_expire, key.fields_expire);
  const size_t name_bytes = before.found() ? 0 : handle.name.size();
  const auto grown =
      static_cast<int64_t>(name_bytes + value.size() + head.bytes - before.value_bytes);
  const auto saved = static_cast<int64_t>(value.size() - stored.size()) - handle.saved();
  const int64_t ending = has_end(expires) - has_end(before.expires);
  const int64_t ending_bytes =
      has_end(expires) * static_cast<int64_t>(handle.name.size() + stored.size() + head.bytes) -
      has_end(before.expires) * stored_size(handle.name, handle);
  spaces_.count(handle.keyspace, {before.found() ? 0 : 1, grown, saved, ending, ending_bytes});
  KeyHeader header(created, log_.revision(), version, expiry,
                   is_string && value.size() >= kInPlaceBytesMin);
  if (is_packed) {
    header.set_packed(value.size());
  }
  header.set_fields_expire(key.fields_expire);
  header.set_type(type);
  const bool is_indexed = plan_entries(handle, is_string ? value : std::string_view());
  if (is_string) {
    table_.put(handle.place, {header.view(), stored});
  } else {
    table_.put_buffered(handle.place, {header.view(), stored});
  }
  if (is_indexed) {
    indexes_.write_planned();
  }
  if (handle.collection_id != head.id) {
    rows_.drop({.id = handle.collection_id});
  }
  rows_.eviction().note_use(handle.key.view(), log_.at());
}

// An index must parse the whole value, and many patches cost more than one copy.
bool KeyStore::can_patch(const KeyHandle& handle, redis::StringPatches patches) const {
  constexpr size_t kBytesPerPatchMin = 512;
  return handle.has_fixed_header && !handle.is_packed && indexes_.of(handle.keyspace).empty() &&
         patches.size() <= handle.logical_bytes / kBytesPerPatchMin;
}

void KeyStore::patch(KeyHandle& handle, redis::StringPatches patches) {
  const Item& before = handle.item;
  const uint64_t version = before.version + 1;
  log_.append({.keyspace = handle.keyspace,
               .change = {.key = handle.name, .version = version, .value_omitted = true},
               .expires = before.expires});
  const KeyHeader header(before.created, log_.revision(), version, handle.expiry(), true);
  patch_header(handle, header);
  const size_t header_bytes = header.view().size();
  uint64_t size = before.value_bytes;
  for (const redis::StringPatch& each : patches) {
    const uint64_t begin = std::min(each.offset, size);  // the padding counts as written
    work_ += each.end() - begin;
    change_cost_.charge_update(handle.name.size(), std::min(each.end(), size) - begin,
                               each.end() - begin);
    size = std::max(size, each.end());
    table_.patch(handle.place, {header_bytes + each.offset, each.bytes, header_bytes + size});
  }
  const auto grown = static_cast<int64_t>(size - before.value_bytes);
  spaces_.count(handle.keyspace,
                {.bytes = grown, .expiring_bytes = has_end(before.expires) * grown});
  rows_.eviction().note_use(handle.key.view(), log_.at());
}

void KeyStore::patch_header(KeyHandle& handle, const KeyHeader& header) {
  change_cost_.charge_update(handle.name.size(), 0, 0);
  table_.patch(handle.place, {0, header.view(), header.view().size() + handle.stored.size()});
}

void KeyStore::charge_write(const KeyHandle& handle, uint64_t new_bytes) {
  work_ += new_bytes + handle.logical_bytes / kRemovedPerWork;
  if (handle.item.found()) {
    change_cost_.charge_update(handle.name.size(), handle.logical_bytes, new_bytes);
  } else {
    change_cost_.charge_insert(handle.name.size(), new_bytes);
  }
}

// Compresses the value into stored_ and returns true, or returns false if the value should be
// stored uncompressed.
bool KeyStore::packs(KeyspaceId keyspace, std::string_view value) {
  const uint64_t above = spaces_.record(keyspace).compress_above;
  if (above == 0 || value.size() < above || value.size() > limits::kKvCompressBytesMax) {
    return false;
  }
  work_ += kPackingWork * value.size();
  return pack(value, stored_);
}

// Prepares the index updates for giving the key this value (see SecondaryIndexes::plan()). Returns
// false if the keyspace has no index.
bool KeyStore::plan_entries(KeyHandle& handle, std::string_view value) {
  if (indexes_.empty() || indexes_.of(handle.keyspace).empty()) {
    return false;
  }
  open(handle);
  work_ += kIndexingWork * indexes_.plan(handle.keyspace, handle.name, handle.item.value, value);
  return true;
}

void KeyStore::remove(KeyHandle& handle, Change::Kind kind, bool keeps_rows) {
  ASSERT(handle.place.found());
  const redis::CollectionHeader head = head_of(handle);
  const bool was_string = !handle.item.is_collection();
  if (handle.item.type == redis::Type::kStream) {
    log_.bump_wake_count();  // XREADGROUP clients must unblock when their stream is deleted
  }
  work_ += handle.logical_bytes / kRemovedPerWork;
  change_cost_.charge_erase(handle.name.size(), handle.logical_bytes);
  if (kind == Change::Kind::kExpire && !log_.is_speculating()) {
    ++expired_keys_;
  }
  log_.append({.keyspace = handle.keyspace,
               .change = {.kind = kind,
                          .key = handle.name,
                          .previous = was_string ? handle.stored : std::string_view(),
                          .had_previous = was_string},
               .packed = {0, handle.is_packed ? handle.item.value_bytes : 0}});
  set_due(due_, handle.key.view(), handle.queued_at(), Stamp::never());
  set_due(fields_due_, handle.key.view(), handle.fields_expire, Stamp::never());
  spaces_.count(handle.keyspace, amount_of(handle.name, handle, -1));
  const bool is_indexed = plan_entries(handle, {});
  table_.erase(handle.place);
  if (is_indexed) {
    indexes_.write_planned();
  }
  if (!keeps_rows || MUTANT(rows_are_swept_early)) {
    rows_.drop(head);
  }
  if (kind == Change::Kind::kExpire) {
    notify(redis::KeyspaceEventClass::kExpired, "expired", handle);
  }
  static_cast<KeyRecord&>(handle) = {};
  handle.unpacked.clear();
  handle.place = table_.locate(handle.key.view());
}

void KeyStore::touch(KeyHandle& handle, Stamp expires) {
  const Item& item = handle.item;
  if (item.expires == expires) {
    return;
  }
  const KeyExpiry expiry = plan_expiry(handle, expires, log_.at());
  set_due(due_, handle.key.view(), handle.queued_at(), expiry.queued_at(item.created));
  const int64_t ending = has_end(expires) - has_end(item.expires);
  spaces_.count(handle.keyspace,
                {.expiring = ending, .expiring_bytes = ending * stored_size(handle.name, handle)});
  const KeyHeader header = header_with(handle, expiry);
  if (handle.has_fixed_header) {
    patch_header(handle, header);
  } else {
    charge_write(handle, handle.logical_bytes);
    stored_.assign(handle.stored);  // copy the value, since put() overwrites the old record
    table_.put(handle.place, {header.view(), stored_});
  }
  log_.note(handle.keyspace,
            {.kind = Change::Kind::kTouch, .key = handle.name, .version = item.version}, expires);
}

void KeyStore::put_expiring(const Table::LookupHint& place, std::string_view record, Stamp before,
                            Stamp after) {
  set_due(due_, place.key(), before, after);
  if (!place.found()) {
    count_if_bucket(place.key(), 1);
  }
  table_.put(place, {record, {}});
}

void KeyStore::erase(std::string_view table_key, Change::Kind kind) {
  if (const TableKeyParts parts = parts_of(table_key); parts.kind == RecordKind::kKey) {
    KeyHandle handle(parts.keyspace, parts.name);
    const bool is_there = locate(handle);
    ASSERT(is_there);
    remove(handle, kind);
    return;
  }
  const Table::LookupHint place = table_.locate(table_key);
  ASSERT(place.found());
  set_due(due_, table_key, queue_time_of(table_key, table_.record(place)), Stamp::never());
  count_if_bucket(table_key, -1);
  table_.erase(place);
}

void KeyStore::count_if_bucket(std::string_view table_key, int64_t sign) {
  if (parts_of(table_key).kind == RecordKind::kBucket) {
    spaces_.count_bucket(table_key, sign);
  }
}

bool KeyStore::expire_first() {
  const std::string key(due_.first_item());
  if (const TableKeyParts parts = parts_of(key); parts.kind == RecordKind::kKey) {
    KeyHandle handle(parts.keyspace, parts.name);
    const bool is_there = locate(handle);
    ASSERT(is_there);
    if (handle.queued_at() == handle.item.expires) {
      remove(handle, Change::Kind::kExpire);
      return true;
    }
    set_due(due_, key, handle.queued_at(), handle.item.expires);
    // A snapshot in progress may copy the whole record, as it does for a removal.
    work_ += handle.logical_bytes / kRemovedPerWork;
    patch_header(handle, header_with(handle, {handle.item.expires}));
    return false;
  }
  due_.remove_first();
  change_cost_.charge_erase(key.size(), 0);
  count_if_bucket(key, -1);
  const bool was_there = table_.erase(key);
  ASSERT(was_there);
  return true;
}

// ---- derived data -------------------------------------------------------------------------------

// Updates derived data, such as expiry timers and usage, for a record that was added (`sign` is 1)
// or removed (-1). Records are removed this way only when writes are rolled back. Keyspace settings
// and index definitions are never rolled back, so their removal is not handled.
bool KeyStore::derive(std::string_view key, std::string_view record, int64_t sign) {
  TableKeyParts parts;
  if (!parse_key(key, parts)) {
    return false;
  }
  const auto derive_end = [&](DeadlineQueue& due, Stamp end) {
    set_due(due, key, sign > 0 ? Stamp::never() : end, sign > 0 ? end : Stamp::never());
  };
  if (parts.kind >= RecordKind::kRow) {
    return rows_.derive(key, record, sign);
  }
  if (parts.kind == RecordKind::kBucket) {
    TokenBucket bucket;
    if (!parse_bucket(record, bucket)) {
      return false;
    }
    derive_end(due_, bucket.end);
    spaces_.count_bucket(key, sign);
    return true;
  }
  if (is_mark(parts)) {
    FenceWatermark mark;
    if (!parse_mark(record, mark)) {
      return false;
    }
    derive_end(due_, MUTANT(fences_forgotten_in_snapshot) ? Stamp() : mark.end);
    return true;
  }
  if (parts.kind == RecordKind::kSpace) {
    return parts.name == kSpaceName && spaces_.restore(parts.keyspace, record);
  }
  if (parts.kind == RecordKind::kIndex) {
    return indexes_.derive(parts, record, sign);
  }
  KeyRecord found;
  if (parts.name.size() > limits::kKeyBytesMax || !parse_key_record(record, found)) {
    return false;
  }
  if (!(MUTANT(undo_forgets_expiry) && sign < 0)) {
    derive_end(due_, found.queued_at());
  }
  derive_end(fields_due_, found.fields_expire);
  spaces_.count(parts.keyspace, amount_of(parts.name, found, sign));
  return true;
}

void KeyStore::clear() {
  due_.clear();
  fields_due_.clear();
  rows_.clear();
  spaces_.clear();
  indexes_.clear();
  cardinalities_ = {};
  entry_ = {};
  work_ = 0;
  steps_ = 0;
}

// Returns a hash of the table and the revision, for comparing replicas. A group creates its state
// machines on first use, so one that was never written (revision 0) must not affect the hash.
uint64_t KeyStore::digest() const {
  const Revision revision = log_.revision();
  if (revision.none()) {
    return table_.digest();
  }
  return table_.digest() + mix64(revision.value());
}

void KeyStore::check_field_ttls(std::string_view table_key, const KeyRecord& record) const {
  Stamp earliest = Stamp::never();
  if (record.item.type == redis::Type::kHash) {
    redis::for_each_field_ttl(table_, head_of(record), [&](std::string_view, Stamp expires) {
      earliest = std::min(earliest, expires);
    });
  }
  ASSERT(earliest == record.fields_expire);
  ASSERT(earliest == Stamp::never() || fields_due_.contains(earliest, table_key));
}

void KeyStore::check_invariants() const {
  table_.check_invariants();
  due_.check_invariants();
  std::map<KeyspaceId, UsageDelta> counted;
  size_t ending = 0;
  size_t with_field_ttls = 0;
  for (Table::Cursor at = table_.first(); at.valid(); at.next()) {
    const TableKeyParts parts = parts_of(at.key());
    const Stamp end = queue_time_of(at.key(), at.record());
    if (end != Stamp::never()) {
      ASSERT(due_.contains(end, at.key()));
      ++ending;
    }
    if (parts.kind == RecordKind::kKey) {
      const KeyRecord record = key_record_of(at.record());
      std::string unpacked;
      const Item item = opened(record, unpacked);
      ASSERT(item.created <= item.modified && item.modified <= log_.revision());
      ASSERT(item.is_collection() || item.value.size() == item.value_bytes);
      check_field_ttls(at.key(), record);
      if (record.fields_expire != Stamp::never()) {
        ++with_field_ttls;
      }
      counted[parts.keyspace].add(amount_of(parts.name, record, 1));
    } else if (parts.kind == RecordKind::kSpace && !is_mark(parts)) {
      counted.try_emplace(parts.keyspace);
    } else if (parts.kind == RecordKind::kIndex) {
      ASSERT(!indexes_.of(parts.keyspace).empty());
    }
  }
  ASSERT(ending == due_.size() && with_field_ttls == fields_due_.size());
  ASSERT(log_.history().end() == log_.revision());
  spaces_.check_invariants(counted);
  rows_.check_invariants();
  for (const KeyspaceId keyspace : indexes_.keyspaces()) {
    ASSERT(!indexes_.of(keyspace).empty());
    if (spaces_.lives(keyspace)) {
      indexes_.check_invariants(keyspace);
    }
  }
}

}  // namespace quorate::kv
