// SPDX-License-Identifier: Apache-2.0
// Collection: a handle through which a command uses a list, set, sorted set, hash or stream.
// CollectionRows: the table records that store its elements, presented as an ordered map from names
// to values. README.md shows the rows of each type.
//
// The value under a collection's key is a header, called its head. A Collection works on a copy of
// the head, which only save() writes back. So two Collection objects for the same key would get out
// of sync, and a command must not open a key twice if it changes either object. The exception is an
// object that is opened with kReplace, which starts empty.
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "redis/call.h"
#include "redis/compact.h"
#include "redis/row_buffer.h"
#include "state/table.h"

namespace quorate::redis {

class Collection;

// A command may only do a limited amount of work, which is counted in steps (see
// Call::maybe_yield()). This is the cost of one search in the sorted table.
inline constexpr uint64_t kSeekSteps = 6;

// A row is a table record that stores part of a collection, such as one member of a set.
// CollectionRows gives access to those rows of one collection whose names begin with a given tag,
// such as "m" for members. All names in this interface omit the tag. It is safe to pass
// string_views that point into stored rows. put() fails if a name is longer than
// limits::kRedisMemberBytesMax, or a value longer than limits::kValueBytesMax. CollectionRows is a
// view that is cheap to copy; its collection must outlive it.
//
// A small set or sorted set is stored in a single value (compact.h), and has no rows. This class
// can still read it, from a decoded copy, but only the class MemberCollection can change it.
class CollectionRows {
 public:
  using Decoded = std::shared_ptr<const compact::DecodedRows>;

  // Opens metadata rows of the keyspace, such as its scripts or settings. They belong to no key.
  CollectionRows(Call& call, MetaRowKind meta_rows, std::string_view tag = {});

  // Returns the value of the row, or nullopt. The view is valid until the store next changes.
  [[nodiscard]] std::optional<std::string_view> find(std::string_view name) const;
  // Returns true if the row is new.
  bool put(std::string_view name, std::string_view value) const;
  // Returns true if the row existed.
  bool erase(std::string_view name) const;
  // Visits the rows from `first` on, and erases those that `filter` selects. For many rows, this is
  // several times as fast as erase(). `filter` must not change the store. REQUIRES: these are
  // stored rows of a collection.
  enum class FilterDecision : uint8_t { kKeep, kErase, kStop };
  using RowFilter = std::function<FilterDecision(std::string_view name, std::string_view value)>;
  void erase_filtered(std::string_view first, const RowFilter& filter) const;
  void clear() const;
  // rank() returns the number of rows that sort before `name`, and size() the number of all rows.
  // Neither is cached: both search the table.
  [[nodiscard]] uint64_t rank(std::string_view name) const;
  [[nodiscard]] uint64_t size() const;

  // Iterates over the rows in the order of their names. A cursor stays valid when rows change, even
  // if its own row is erased. In a small set that has no stored rows (compact.h), the cursor reads
  // a decoded copy, and so does not see later changes.
  class Cursor {
   public:
    [[nodiscard]] bool valid() const { return is_valid_; }
    // Returns the name of the current row. The view is valid until the cursor moves.
    [[nodiscard]] std::string_view name() const {
      if (decoded_ == nullptr) {
        return std::string_view(key_).substr(prefix_size_);
      }
      return decoded_->rows()[rank_].name;
    }
    // Returns the value of the current row. The view is valid until the store next changes.
    // REQUIRES: the row has not been erased.
    [[nodiscard]] std::string_view value() const;
    void next();
    void previous();

   private:
    friend class CollectionRows;
    Cursor(Call& call, std::string prefix, state::Table::Cursor at);
    Cursor(Call& call, Decoded decoded, uint64_t rank);
    void load_row();
    void move_to(uint64_t rank);

    Call* call_;
    Decoded decoded_;    // the copy that is read if the collection is compact; otherwise null
    uint64_t rank_ = 0;  // the position in decoded_
    state::Table::Cursor cursor_;
    uint64_t steps_ = 0;     // how often next() has advanced cursor_
    uint64_t revision_ = 0;  // cursor_ is only valid while the store has this revision
    std::string key_;
    size_t prefix_size_ = 0;
    // The size of key_ that is already accounted for. If key_ grows larger, the growth is charged
    // to the command's memory budget.
    size_t charged_bytes_ = 128;
    bool is_valid_ = false;
  };
  [[nodiscard]] Cursor first() const;
  [[nodiscard]] Cursor last() const;
  [[nodiscard]] Cursor at_or_after(std::string_view name) const;
  [[nodiscard]] Cursor before(std::string_view name) const;
  // Returns a cursor at the row with this zero-based position.
  [[nodiscard]] Cursor at_rank(uint64_t rank) const;
  // A small set or sorted set is packed into one value and has no rows (compact.h). For such a set,
  // returns its members decoded into the form of rows. Otherwise returns null.
  [[nodiscard]] Decoded decoded() const;

 private:
  friend class AscendingLookup;
  friend class Collection;
  friend class RowLoader;
  CollectionRows(Call& call, Collection& owner, std::string_view tag)
      : call_(&call), owner_(&owner), tag_(tag) {}
  void prepare_write(size_t name_bytes, size_t value_bytes) const;
  [[nodiscard]] std::string key_of(std::string_view name) const;
  [[nodiscard]] const state::Table& table() const { return call_->context.view.table(); }

  Call* call_;
  Collection* owner_ = nullptr;
  std::string tag_;  // for metadata rows: the whole prefix
};

// True if erase_filtered() visits all rows in less time than erase() needs for `erased` of them.
[[nodiscard]] constexpr bool is_worth_a_scan(uint64_t erased, uint64_t rows) {
  return erased >= rows / 4;
}

// Adds many new rows to a collection, several times as fast as CollectionRows::put(). It buffers
// them, and inserts them in sorted batches. A row is only certain to be stored after flush().
class RowLoader {
 public:
  explicit RowLoader(CollectionRows rows) : rows_(std::move(rows)) {}

  // REQUIRES: the collection has no such row.
  void add(RowBuffer::NameParts name, std::string_view value);
  void flush();

 private:
  const CollectionRows rows_;
  std::string prefix_;  // empty until the first row
  RowBuffer buffer_;
};

// Looks up ascending names, as an intersection does. If it will be asked for a large share of the
// rows, it steps from one to the next instead of searching for each.
class AscendingLookup {
 public:
  AscendingLookup() = default;
  AscendingLookup(uint64_t names, uint64_t rows)
      : scans_sequentially_(rows > compact::kCountMax && rows / kStepsMax <= names) {}

  // Like rows.find(). REQUIRES: each call has the same `rows`, which do not change.
  [[nodiscard]] std::optional<std::string_view> find(const CollectionRows& rows,
                                                     std::string_view name);

 private:
  static constexpr uint64_t kStepsMax = 4;  // as expensive as a search

  bool scans_sequentially_ = false;
  std::unique_ptr<CollectionRows::Cursor> cursor_;
};

class Collection {
 public:
  enum OpenMode : uint8_t {
    kKeepExisting,  // fails if the key has another type; a missing key is an empty collection
    kReplace,       // starts empty and without TTL; save() replaces the key of any type
  };
  // The key's name must outlive the object.
  Collection(Call& call, DbKey key, Type type, OpenMode mode = kKeepExisting);
  Collection(Call& call, std::string_view key, Type type, OpenMode mode = kKeepExisting)
      : Collection(call, call.db_key(key), type, mode) {}
  Collection(const Collection&) = delete;
  Collection& operator=(const Collection&) = delete;
  virtual ~Collection() { call_.refund_memory(allocated_bytes_); }

  [[nodiscard]] bool found() const { return found_; }
  [[nodiscard]] std::string_view key() const { return key_.key; }
  // The size of the whole collection, as quotas count it: the header under its key, plus the table
  // records (rows) with its elements.
  [[nodiscard]] uint64_t bytes() const { return bytes_ + header_payload.size(); }
  [[nodiscard]] CollectionRows rows(std::string_view tag) { return {call_, *this, tag}; }
  // Writes the collection's header (the head) under its key. Call save() after changing rows or the
  // public fields below, but not if nothing has changed, because watchers would be notified. If
  // `count` is 0, save() deletes the key and returns false. An empty stream is not deleted.
  bool save();

  uint64_t count = 0;          // the number of elements, maintained by the subclass
  std::string header_payload;  // the type-specific part of the head
  Stamp expires = Stamp::never();
  Stamp field_expiry = Stamp::never();  // see KeyEntry::field_expiry

 protected:
  [[nodiscard]] Call& call() const { return call_; }
  // True once the collection has stored an element in a separate table record (a row). It stays
  // true if the rows are erased again.
  [[nodiscard]] bool has_rows() const { return id_ != 0; }
  // Makes has_rows() false again. REQUIRES: all rows of the collection have been erased.
  void mark_no_rows();
  // The size of a member's score: 0 unless this is a sorted set.
  [[nodiscard]] size_t score_bytes() const;
  // A small set is packed into `header_payload`, and CollectionRows reads it from a cached, decoded
  // copy. This drops the copy. Call it after each change of `header_payload`.
  void invalidate_decoded_rows() { decoded_ = {}; }

 private:
  friend class CollectionRows;
  friend class RowLoader;
  // save() calls this hook before writing the head. A subclass overrides the hook to encode its own
  // member variables into `header_payload`.
  virtual void encode_header_payload() {}
  void charge_memory(uint64_t bytes);

  Call& call_;
  const DbKey key_;
  const Type type_;
  const OpenMode mode_;
  bool found_ = false;
  uint64_t id_ = 0;
  uint64_t bytes_ = 0;
  uint64_t allocated_bytes_ = 0;  // charged for the copy of the head, and for decoded rows
  std::string prefix_;
  std::array<CollectionRows::Decoded, 2> decoded_;  // by DecodedRows::Order
};

// The TTL of a hash field is stored in two table records: one sorted by field, and one by expiry
// time. Their names begin with these tags. See plain/hash.h.
inline constexpr std::string_view kFieldTtlTag = "t";
inline constexpr std::string_view kExpiryOrderTag = "e";
// Visits the fields of a stored hash that have a TTL, in the order of their names. That includes
// the fields that have expired and are not removed yet.
void for_each_field_ttl(const state::Table& table, const CollectionHeader& header,
                        const std::function<void(std::string_view field, Stamp expires)>& visit);

// These encode and decode big-endian numbers, which sort in numeric order when compared as bytes.
void append_big_endian(uint64_t number, std::string& out, size_t bytes = sizeof(uint64_t));
[[nodiscard]] uint64_t read_big_endian(std::string_view text, size_t bytes = sizeof(uint64_t));

}  // namespace quorate::redis
