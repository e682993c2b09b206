// SPDX-License-Identifier: Apache-2.0
// The encoding of the records in the sorted table that holds all key-value data of a Raft group.
//
// The table key of a record is the varint (keyspace number * 8 + RecordKind), followed by a name.
// No varint is a prefix of another, so the records of one keyspace and kind are adjacent, and
// sorted by name. Below, [brackets] mark optional fields, a "stamp" is a time in 8 bytes, and
// "bytes" is a length-prefixed string.
//
// kKey (0): a client's key, which is also the name of the record.
//   record = flags u8, revision of the last change varint, that revision minus the revision of the
//            creation varint, version varint, [expiry stamp], [uncompressed size varint],
//            [earliest expiry stamp of a hash's fields], value
//   flags  = bit 0     the expiry stamp is present
//            bit 1     the value is compressed (compression.h), and its original size is present
//            bits 2-4  the redis::Type
//            bit 5     the expiry stamp of the hash's fields is present
//            bit 6     the header has a fixed size: the first three numbers are u64, and the expiry
//                      stamp is always present. See kInPlaceBytesMin
//            bit 7     the expiry stamp has only 7 bytes, and KeyExpiry::window_bits u8 follows it
//   For a collection such as a list, the value is its header (redis::CollectionHeader in
//   redis/store.h).
//
// kBucket (1): the token bucket of a rate limit.
//   record = expiry stamp, stamp of the last refill, millionths of tokens varint, rounding
//            remainder varint
//
// kKeyspaceMeta (2), with the name "quota": the settings of the keyspace.
//   record = flags u8, revision varint, key quota varint, byte quota varint, [compression revision
//            varint, compression threshold varint]
//   flags  = bits 0-1  0 in use, 1 dropped and being emptied, 2 dropped and empty
//            bit 2     the two compression fields are present
//
// kKeyspaceMeta (2), with the name "flush": a flush whose keys are not all erased yet. It exists
// from format level 3 on. See PendingFlush in keyspace_table.h.
//   record = revision varint, cursor bytes, and the usage of those keys: keys, bytes, bytes saved
//            by compression, keys with a TTL, and their bytes, each a varint
//
// kKeyspaceMeta (2), with the name "removed", under a keyspace whose id is a multiple of 1024: a
// bitmap of the keyspaces from that id on that are dropped and empty. From format level 3 on, the
// bit replaces the keyspace's settings.
//
// kKeyspaceMeta (2), with a name that begins with 0x00: the largest fencing token seen for a lock.
// The rest of the name and the record are defined in verb/fence.h.
//
// kIndex (3): the definition of a secondary index, or one of its entries.
//   definition  name   = 0x00, name of the index
//               record = index number varint, stage u8, unique u8, path bytes, cursor bytes
//   entry       name   = 0x01, index number u16 big-endian, encoded value (kv/verbs/index_key.h),
//                        key
//               record = empty
//
// kRow (4): elements of a collection, or metadata such as a script. See redis/store.h.
// kCleanupTask (5): a note of pending background work. See kv/machine/redis_rows.h.
// These last two kinds are always stored under keyspace 0, whichever keyspace they belong to.
#pragma once

#include <cstdint>
#include <cstring>
#include <optional>
#include <string>
#include <string_view>

#include "base/assert.h"
#include "base/codec.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "kv/machine/compression.h"
#include "kv/verbs/commands.h"
#include "kv/verbs/results.h"
#include "state/table.h"

namespace quorate::kv {

enum class RecordKind : uint8_t {
  kKey = 0,
  kBucket = 1,
  kKeyspaceMeta = 2,
  kIndex = 3,
  kRow = 4,
  kCleanupTask = 5
};
inline constexpr unsigned kKindBits = 3;
static_assert(static_cast<char>(RecordKind::kRow) == redis::kRowKeyPrefix);

// The "nominal" size of a table is the size of its keys and records, plus a fixed overhead per
// record. Unlike the real memory use, it is the same on all replicas, so the result of a command
// may depend on it.
inline constexpr uint64_t kNominalOverheadBytes = 64;
[[nodiscard]] inline uint64_t nominal_bytes(const Table& table) {
  return table.bytes() + table.size() * kNominalOverheadBytes;
}
// The limit on nominal_bytes() of one group's table. It keeps the table below half of what its
// allocator (state/slab.h) can address. It still allows more than 32 GiB of real memory, even with
// tiny records, whose size nominal_bytes() overestimates.
inline constexpr uint64_t kNominalBytesMax = uint64_t{96} * 1024 * 1024 * 1024;

// The key of a record in the table: a prefix for the keyspace and the kind of record, and then the
// name. The bytes are stored inside the object, so that a lookup needs no heap allocation.
class TableKey {
 public:
  static constexpr size_t kPrefixBytesMax = 5;

  TableKey(KeyspaceId keyspace, RecordKind kind, std::string_view name) {
    ASSERT(name.size() <= kNameBytesMax);
    uint64_t prefix = uint64_t{keyspace.value()} << kKindBits | static_cast<uint64_t>(kind);
    while (prefix >= 0x80) {
      bytes_[prefix_bytes_++] = static_cast<char>(prefix | 0x80);
      prefix >>= 7;
    }
    bytes_[prefix_bytes_++] = static_cast<char>(prefix);
    if (!name.empty()) {
      std::memcpy(bytes_ + prefix_bytes_, name.data(), name.size());
    }
    size_ = prefix_bytes_ + name.size();
  }

  [[nodiscard]] std::string_view view() const { return {bytes_, size_}; }
  [[nodiscard]] std::string_view prefix() const { return {bytes_, prefix_bytes_}; }

 private:
  // The maximum size of the part after the prefix. It is one byte more than the longest client key,
  // because the bound of a range may be such a key plus "\0".
  static constexpr size_t kNameBytesMax = limits::kKeyBytesMax + 1;
  size_t size_ = 0;
  size_t prefix_bytes_ = 0;
  char bytes_[kNameBytesMax + kPrefixBytesMax];
};

// The record name of an index entry consists of a marker byte, the index number, the indexed value
// and the client's key. This is the maximum size of the first three parts together.
inline constexpr size_t kIndexEntryOverheadBytesMax =
    1 + sizeof(uint16_t) + limits::kKvIndexedBytesMax;

struct TableKeyParts {
  KeyspaceId keyspace = {};
  RecordKind kind = RecordKind::kKey;
  std::string_view name = {};
};

// The parse_* functions take unverified bytes from a snapshot, and return false if they are
// malformed.
[[nodiscard]] inline bool parse_key(std::string_view key, TableKeyParts& parts) {
  Reader reader(key);
  const uint64_t prefix = reader.varint();
  const uint64_t kind = prefix & ((1u << kKindBits) - 1);
  parts.keyspace = KeyspaceId(static_cast<uint32_t>(prefix >> kKindBits));
  parts.kind = static_cast<RecordKind>(kind);
  parts.name = reader.rest();
  size_t name_bytes_max = limits::kKeyBytesMax;
  if (parts.kind == RecordKind::kRow) {
    name_bytes_max = limits::kRedisMemberBytesMax + 127;
  } else if (parts.kind == RecordKind::kIndex) {
    name_bytes_max += kIndexEntryOverheadBytesMax;
  } else if (parts.kind == RecordKind::kCleanupTask) {
    name_bytes_max += 1 + TableKey::kPrefixBytesMax;  // a letter, and the table key of a key
  }
  const bool is_known_kind =
      parts.kind < RecordKind::kRow || prefix <= static_cast<uint64_t>(RecordKind::kCleanupTask);
  return reader.ok() && is_known_kind && prefix >> kKindBits <= kDatabaseIdMax &&
         !parts.name.empty() && parts.name.size() <= name_bytes_max;
}

// REQUIRES: `key` was made by TableKey.
[[nodiscard]] inline TableKeyParts parts_of(std::string_view key) {
  TableKeyParts parts;
  const bool is_key = parse_key(key, parts);
  ASSERT(is_key);
  return parts;
}

// A string of at least this size is changed in place. Its header has a fixed size, so that a new
// version or TTL does not move the value. Rewriting a smaller string costs little.
inline constexpr size_t kInPlaceBytesMin = 4 * 1024;

// The expiry time of a key, and its place in the expiry queue.
//
// Sessions and caches extend a TTL with each use, and moving the key in the queue would cost as
// much as the write. So such a key is queued early, at the start of the time window in which it
// expires. It only moves when its expiry time leaves that window, or when the window begins. The
// record has the size of the window, so a snapshot or a rollback restores the same queue.
struct KeyExpiry {
  // A time can have a window only if it fits into this many bits, which last until the year 4253.
  static constexpr unsigned kTimeBits = 56;

  // The windows of each key have their own offset, which is derived from the revision of its
  // creation. Otherwise millions of keys would have to be requeued at the same moment.
  [[nodiscard]] Stamp expiry_queue_time(Revision created) const {
    if (window_bits == 0) {
      return expires_at;
    }
    const uint64_t shifted = static_cast<uint64_t>(expires_at.micros()) + mix64(created.value());
    const uint64_t early_micros = shifted % (uint64_t{1} << window_bits);
    return Stamp::from_micros(expires_at.micros() - static_cast<int64_t>(early_micros));
  }

  Stamp expires_at = Stamp::never();
  uint8_t window_bits = 0;  // a window has 2^window_bits microseconds
};

// The part of a key's record before its value.
class KeyHeader {
 public:
  KeyHeader(Revision created, Revision modified, uint64_t version, KeyExpiry expiry,
            bool is_fixed = false) {
    if (is_fixed) {
      bytes_[size_++] = kHasFixedHeader | kHasExpiryTime;
      append_fixed(modified.value());
      append_fixed(modified - created);
      append_fixed(version);
      append_expiry(expiry);
      return;
    }
    const bool has_expiry = expiry.expires_at != Stamp::never();
    bytes_[size_++] = has_expiry ? kHasExpiryTime : 0;
    append_varint(modified.value());
    append_varint(modified - created);
    append_varint(version);
    if (has_expiry) {
      append_expiry(expiry);
    }
  }

  // Marks the value that follows this header as compressed. `value_bytes` is its original size.
  void set_compressed(uint64_t value_bytes) {
    bytes_[0] = static_cast<char>(bytes_[0] | kIsCompressed);
    append_varint(value_bytes);
  }

  // Stores the earliest expiry time of a hash's fields. Does nothing if `earliest` is never().
  // REQUIRES: for a compressed value, `earliest` must be never().
  void set_field_expiry(Stamp earliest) {
    if (earliest != Stamp::never()) {
      bytes_[0] = static_cast<char>(bytes_[0] | kHasFieldTtls);
      append_stamp(earliest);
    }
  }

  void set_type(redis::Type type) {
    bytes_[0] = static_cast<char>(bytes_[0] | static_cast<int>(type) << kTypeShift);
  }

  [[nodiscard]] std::string_view view() const { return {bytes_, size_}; }

  static constexpr char kHasExpiryTime = 1;
  static constexpr char kIsCompressed = 2;
  static constexpr int kTypeShift = 2;
  static constexpr int kTypeMask = 7;
  static constexpr char kHasFieldTtls = 32;
  static constexpr char kHasFixedHeader = 64;
  static constexpr uint8_t kHasExpiryWindow = 128;

 private:
  void append_expiry(KeyExpiry expiry) {
    append_stamp(expiry.expires_at);
    if (expiry.window_bits != 0) {
      bytes_[0] = static_cast<char>(bytes_[0] | kHasExpiryWindow);
      bytes_[size_ - 1] = static_cast<char>(expiry.window_bits);
    }
  }
  void append_stamp(Stamp stamp) { append_fixed(static_cast<uint64_t>(stamp.micros())); }
  void append_fixed(uint64_t value) {
    std::memcpy(bytes_ + size_, &value, sizeof(value));
    size_ += sizeof(value);
  }
  void append_varint(uint64_t value) {
    while (value >= 0x80) {
      bytes_[size_++] = static_cast<char>(value | 0x80);
      value >>= 7;
    }
    bytes_[size_++] = static_cast<char>(value);
  }

  size_t size_ = 0;
  char bytes_[1 + 4 * 10 + 2 * 8];
};

// The decoded record of a key.
struct KeyRecord {
  // The metadata. `item.key` is not set, and `item.value` is only set for an uncompressed string.
  Item item = {};
  // The value exactly as stored: a plain or compressed string, or the header of a collection
  // (redis::CollectionHeader).
  std::string_view stored_value = {};
  // The size by which a change of the key is charged: the length of a string, or of the
  // type-specific fields of a collection's header. The rows of a collection are charged separately.
  uint64_t logical_bytes = 0;
  uint64_t collection_id = 0;  // redis::CollectionHeader::id, or 0 for a string
  bool is_compressed = false;
  bool has_fixed_header = false;
  uint8_t window_bits = 0;  // see KeyExpiry
  // If only the head of a cold record was decoded, this is the size of the rest. `item.value` is
  // then empty, and `stored_value` has only the numbers of a collection's header. All sizes are
  // right.
  uint32_t cold_bytes = 0;
  Stamp field_expiry = Stamp::never();  // see redis::KeyEntry

  [[nodiscard]] KeyExpiry expiry() const { return {item.expires, window_bits}; }
  [[nodiscard]] Stamp expiry_queue_time() const { return expiry().expiry_queue_time(item.created); }
  [[nodiscard]] size_t stored_bytes() const { return stored_value.size() + cold_bytes; }
  // The bytes that compression has saved.
  [[nodiscard]] int64_t saved_bytes() const {
    if (!is_compressed) {
      return 0;
    }
    return static_cast<int64_t>(item.value_bytes - stored_bytes());
  }
};

[[nodiscard]] inline bool parse_key_record(std::string_view bytes, KeyRecord& record) {
  constexpr auto kHasExpiryTime = static_cast<uint8_t>(KeyHeader::kHasExpiryTime);
  constexpr auto kIsCompressed = static_cast<uint8_t>(KeyHeader::kIsCompressed);
  Reader reader(bytes);
  Item& item = record.item;
  const uint8_t flags = reader.u8();
  record.has_fixed_header = (flags & KeyHeader::kHasFixedHeader) != 0;
  const auto read_number = [&] { return record.has_fixed_header ? reader.u64() : reader.varint(); };
  item.modified = Revision(read_number());
  const uint64_t revisions_since_creation = read_number();
  item.created = item.modified - revisions_since_creation;
  item.version = read_number();
  if ((flags & kHasExpiryTime) != 0) {
    uint64_t micros = reader.u64();
    if ((flags & KeyHeader::kHasExpiryWindow) != 0) {
      record.window_bits = static_cast<uint8_t>(micros >> KeyExpiry::kTimeBits);
      micros %= uint64_t{1} << KeyExpiry::kTimeBits;
    }
    item.expires = Stamp::from_micros(static_cast<int64_t>(micros));
  }
  record.is_compressed = (flags & kIsCompressed) != 0;
  const uint64_t value_bytes = record.is_compressed ? reader.varint() : 0;
  const bool has_field_ttls = (flags & KeyHeader::kHasFieldTtls) != 0;
  record.field_expiry = has_field_ttls ? reader.stamp() : Stamp::never();
  record.stored_value = reader.rest();
  item.value = record.is_compressed ? std::string_view() : record.stored_value;
  item.value_bytes = record.is_compressed ? value_bytes : record.stored_value.size();
  item.type = static_cast<redis::Type>(flags >> KeyHeader::kTypeShift & KeyHeader::kTypeMask);
  item.count = 0;
  const bool is_valid = reader.ok() && revisions_since_creation <= item.modified.value() &&
                        item.found() && item.value_bytes <= limits::kValueBytesMax &&
                        (!record.has_fixed_header || (flags & kHasExpiryTime) != 0) &&
                        ((flags & KeyHeader::kHasExpiryWindow) == 0 || record.window_bits > 0) &&
                        record.window_bits < KeyExpiry::kTimeBits &&
                        (!has_field_ttls || item.type == redis::Type::kHash);
  if (!item.is_collection()) {
    record.logical_bytes = item.value_bytes;
    return is_valid && (!record.is_compressed || record.stored_value.size() < value_bytes);
  }
  redis::CollectionHeader collection_header;
  const bool is_header = redis::parse_header(record.stored_value, collection_header) &&
                         collection_header.bytes <= kNominalBytesMax * 2;
  record.logical_bytes = collection_header.payload.size();
  item.value = {};
  item.count = collection_header.count;
  record.collection_id = collection_header.id;
  item.value_bytes += collection_header.bytes;
  return is_valid && is_header && !record.is_compressed && item.type <= redis::Type::kStream;
}

// Decodes the record of a client's key. REQUIRES: `bytes` is a KeyHeader followed by a value.
[[nodiscard]] inline KeyRecord key_record_of(std::string_view bytes) {
  KeyRecord record;
  const bool is_record = parse_key_record(bytes, record);
  ASSERT(is_record);
  return record;
}

// The size of the part of a key's record that stays in memory when the record moves to disk.
[[nodiscard]] inline size_t key_head_bytes(std::string_view bytes) {
  const KeyRecord record = key_record_of(bytes);
  if (record.item.is_collection()) {
    return bytes.size() - record.logical_bytes;
  }
  return bytes.size() - record.stored_value.size();
}

// Like key_record_of(), but never reads from the disk; see KeyRecord::cold_bytes. REQUIRES:
// `record` is empty.
inline void decode_key_head(const state::RecordHead& head, KeyRecord& record) {
  const bool is_record = parse_key_record(head.bytes, record);
  ASSERT(is_record);
  if (head.cold_bytes != 0) [[unlikely]] {
    record.cold_bytes = static_cast<uint32_t>(head.cold_bytes);
    if (!record.is_compressed) {
      record.item.value_bytes += head.cold_bytes;
      record.logical_bytes += head.cold_bytes;
    }
  }
}

[[nodiscard]] inline KeyRecord key_head_of(const state::RecordHead& head) {
  KeyRecord record;
  decode_key_head(head, record);
  return record;
}

[[nodiscard]] inline bool has_expired(const Item& item, Stamp now) {
  return item.expires <= now && !MUTANT(ended_keys_are_found);
}

// Returns an empty record if the table does not have the key. The key may have expired. The value
// of a cold key is left out.
[[nodiscard]] inline KeyRecord stored_head(const Table& table, const TableKey& key) {
  const Table::LookupHint hint = table.locate(key.view());
  return hint.found() ? key_head_of(table.head(hint)) : KeyRecord();
}

// Like stored_head(), but also returns an empty record if the key has expired.
[[nodiscard]] inline KeyRecord live_head(const Table& table, const TableKey& key, Stamp now) {
  const KeyRecord record = stored_head(table, key);
  return has_expired(record.item, now) ? KeyRecord() : record;
}

// Returns the record's Item, with its value filled in. A compressed value is decompressed into
// `decompressed`.
[[nodiscard]] inline Item item_with_value(const KeyRecord& record, std::string& decompressed) {
  ASSERT(record.cold_bytes == 0, "the value of a cold key has not been loaded");
  Item item = record.item;
  if (record.is_compressed) {
    decompressed.clear();
    const bool is_valid =
        lz4_decompress(record.stored_value, static_cast<size_t>(item.value_bytes), decompressed);
    ASSERT(is_valid, "cannot decompress a value that the state machine compressed");
    item.value = decompressed;
  }
  return item;
}

// Parses the header (redis::CollectionHeader) that is stored under a collection's key, and returns
// the id and size of the collection without the type-specific fields. For a string, it returns an
// empty header with id 0.
[[nodiscard]] inline redis::CollectionHeader collection_header_of(const KeyRecord& record) {
  redis::CollectionHeader collection_header;
  const bool is_valid =
      !record.item.is_collection() || redis::parse_header(record.stored_value, collection_header);
  ASSERT(is_valid);
  collection_header.payload = {};
  return collection_header;
}

struct TokenBucket {
  Stamp expires_at;  // the bucket is full by then, so its record can expire
  Stamp filled_at;
  uint64_t micro_tokens = 0;
  // Computing a refill involves an integer division by the period. Its remainder is carried over to
  // the next refill, so that no tokens are lost to rounding.
  uint64_t remainder = 0;
};

[[nodiscard]] inline std::string encode_bucket(const TokenBucket& bucket) {
  std::string bytes;
  Writer writer(bytes);
  writer.stamp(bucket.expires_at);
  writer.stamp(bucket.filled_at);
  writer.varint(bucket.micro_tokens);
  writer.varint(bucket.remainder);
  return bytes;
}

[[nodiscard]] inline bool parse_bucket(std::string_view record, TokenBucket& bucket) {
  Reader reader(record);
  bucket.expires_at = reader.stamp();
  bucket.filled_at = reader.stamp();
  bucket.micro_tokens = reader.varint();
  bucket.remainder = reader.varint();
  return reader.done();
}

// REQUIRES: `record` was made by encode_bucket().
[[nodiscard]] inline TokenBucket bucket_of(std::string_view record) {
  TokenBucket bucket;
  const bool is_bucket = parse_bucket(record, bucket);
  ASSERT(is_bucket);
  return bucket;
}

// The stored settings of a keyspace, and whether it was dropped. A keyspace without such a record
// has not been dropped, and has no quota.
struct KeyspaceRecord {
  enum class DropState : uint8_t { kNotDropped = 0, kRemovalInProgress = 1, kRemoved = 2 };
  DropState drop_state = DropState::kNotDropped;
  uint64_t revision = 0;
  uint64_t keys_max = 0;
  uint64_t bytes_max = 0;
  uint64_t compress_revision = 0;                                 // 0 if never configured
  uint64_t compress_above = limits::kKvCompressThresholdDefault;  // 0: never
  bool is_volatile = false;  // its keys are in the volatile group (volatile_rules.h)
  BackingMode backing = BackingMode::kNone;
};
inline constexpr std::string_view kSettingsRecordName = "quota";
inline constexpr std::string_view kFlushRecordName = "flush";
inline constexpr std::string_view kRemovedRecordName = "removed";
// The largest fencing token of each lock is stored in a record whose name begins with this byte.
inline constexpr char kFenceTag = 0;
inline constexpr uint8_t kHasCompressionSetting = 4;
inline constexpr uint8_t kIsVolatileKeyspace = 8;
inline constexpr int kBackingModeShift = 4;  // the mode has two bits

[[nodiscard]] inline std::string encode_keyspace_record(const KeyspaceRecord& keyspace_record) {
  std::string bytes;
  Writer writer(bytes);
  const bool has_compression = keyspace_record.compress_revision > 0;
  writer.u8(
      static_cast<uint8_t>(static_cast<uint8_t>(keyspace_record.drop_state) |
                           (has_compression ? kHasCompressionSetting : 0) |
                           (keyspace_record.is_volatile ? kIsVolatileKeyspace : 0) |
                           static_cast<uint8_t>(keyspace_record.backing) << kBackingModeShift));
  writer.varint(keyspace_record.revision);
  writer.varint(keyspace_record.keys_max);
  writer.varint(keyspace_record.bytes_max);
  if (has_compression) {
    writer.varint(keyspace_record.compress_revision);
    writer.varint(keyspace_record.compress_above);
  }
  return bytes;
}

[[nodiscard]] inline bool is_fence_watermark(const TableKeyParts& parts) {
  return parts.kind == RecordKind::kKeyspaceMeta && parts.name.front() == kFenceTag;
}

[[nodiscard]] inline bool parse_keyspace_record(std::string_view record,
                                                KeyspaceRecord& keyspace_record) {
  Reader reader(record);
  const uint8_t flags = reader.u8();
  const uint8_t drop_state =
      flags & static_cast<uint8_t>(
                  ~(kHasCompressionSetting | kIsVolatileKeyspace | 3 << kBackingModeShift));
  keyspace_record.backing = static_cast<BackingMode>(flags >> kBackingModeShift & 3);
  keyspace_record.is_volatile = (flags & kIsVolatileKeyspace) != 0;
  keyspace_record.drop_state = static_cast<KeyspaceRecord::DropState>(drop_state);
  keyspace_record.revision = reader.varint();
  keyspace_record.keys_max = reader.varint();
  keyspace_record.bytes_max = reader.varint();
  if ((flags & kHasCompressionSetting) != 0) {
    keyspace_record.compress_revision = reader.varint();
    keyspace_record.compress_above = reader.varint();
  }
  return reader.done() && drop_state <= static_cast<uint8_t>(KeyspaceRecord::DropState::kRemoved);
}

// The definition of a secondary index. While the index is built, `cursor` is the last key that was
// processed. Building a unique index fails at a key whose value is already indexed for another key.
// `cursor` is then the key at which the build stopped.
struct IndexRecord {
  uint16_t number = 0;
  IndexStage stage = IndexStage::kBuilding;
  bool unique = false;
  std::string path;
  std::string cursor;
};
inline constexpr char kIndexDefinitionTag = 0;
inline constexpr char kIndexEntryTag = 1;

[[nodiscard]] inline std::string encode_index(const IndexRecord& index) {
  std::string bytes;
  Writer writer(bytes);
  writer.varint(index.number);
  writer.u8(static_cast<uint8_t>(index.stage));
  writer.boolean(index.unique);
  writer.bytes(index.path);
  writer.bytes(index.cursor);
  return bytes;
}

[[nodiscard]] inline bool parse_index(std::string_view record, IndexRecord& index) {
  Reader reader(record);
  const uint64_t number = reader.varint();
  const uint8_t stage = reader.u8();
  index.number = static_cast<uint16_t>(number);
  index.stage = static_cast<IndexStage>(stage);
  index.unique = reader.boolean();
  index.path = reader.bytes();
  index.cursor = reader.bytes();
  return reader.done() && number <= UINT16_MAX &&
         stage <= static_cast<uint8_t>(IndexStage::kDropping) &&
         index.path.size() <= limits::kKvIndexPathBytesMax &&
         index.cursor.size() <= limits::kKeyBytesMax;
}

[[nodiscard]] inline std::string index_definition_key(KeyspaceId keyspace, std::string_view name) {
  std::string key(TableKey(keyspace, RecordKind::kIndex, {}).view());
  key.push_back(kIndexDefinitionTag);
  return key.append(name);
}

// The prefix of all entries of one index. An encoded value and a key follow it.
[[nodiscard]] inline std::string index_entry_prefix(KeyspaceId keyspace, uint16_t number) {
  std::string key(TableKey(keyspace, RecordKind::kIndex, {}).view());
  key.push_back(kIndexEntryTag);
  key.push_back(static_cast<char>(number >> 8));
  key.push_back(static_cast<char>(number & 0xff));
  return key;
}

struct IndexEntryKey {
  uint16_t number = 0;
  std::string_view position = {};  // encoded value, then key
};

// Parses an entry of a secondary index. `name` is the table key of a kIndex record, without its
// prefix. Returns false if the record is not an entry, for example if it is an index definition.
[[nodiscard]] inline bool parse_index_entry(std::string_view name, IndexEntryKey& entry) {
  constexpr size_t kHeaderBytes = 1 + sizeof(uint16_t);
  if (name.size() <= kHeaderBytes || name.front() != kIndexEntryTag) {
    return false;
  }
  entry.number =
      static_cast<uint16_t>(static_cast<uint8_t>(name[1]) << 8 | static_cast<uint8_t>(name[2]));
  entry.position = name.substr(kHeaderBytes);
  return true;
}

}  // namespace quorate::kv
