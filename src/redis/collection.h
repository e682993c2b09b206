// SPDX-License-Identifier: Apache-2.0
// Collection: a list, set, sorted set, hash or stream while a command uses it. Rows: its elements,
// as an ordered map from names to values. README.md shows the rows of each type.
//
// A collection holds a copy of its head, which only save() writes. So a command must not have two
// objects for one key if it changes either, except a new one that replaces the other.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "redis/call.h"
#include "state/table.h"

namespace quorate::redis {

class Collection;

// The cost of a search in the order of the table.
inline constexpr uint64_t kSeekSteps = 6;

// The rows whose names begin with a tag. All names here are without it. Arguments may be views of
// rows, and must have at most limits::kRedisMemberBytesMax, values limits::kValueBytesMax: put()
// fails for longer ones. This is a view that is cheap to copy; its collection must outlive it.
class Rows {
 public:
  // A shelf of the keyspace.
  Rows(Call& call, MetaRows meta_rows, std::string_view tag = {});

  // The view is valid until the next change.
  [[nodiscard]] std::optional<std::string_view> find(std::string_view name) const;
  // Returns true if the row is new.
  bool put(std::string_view name, std::string_view value) const;
  // Returns true if the row existed.
  bool erase(std::string_view name) const;
  // The number of rows before this name, and of all rows. Both cost a search.
  [[nodiscard]] uint64_t rank(std::string_view name) const;
  [[nodiscard]] uint64_t size() const;

  // A position that stays valid when rows change, even if its own is erased.
  class Cursor {
   public:
    [[nodiscard]] bool valid() const { return is_valid_; }
    // Valid until the cursor moves.
    [[nodiscard]] std::string_view name() const { return std::string_view(key_).substr(prefix_); }
    // Valid until the next change. REQUIRES: the row was not erased.
    [[nodiscard]] std::string_view value() const;
    void next();
    void previous();

   private:
    friend class Rows;
    Cursor(Call& call, std::string prefix, state::Table::Cursor at);
    void load_row();

    Call* call_;
    state::Table::Cursor at_;
    uint64_t revision_ = 0;  // at_ is only valid while this is the store's
    std::string key_;
    size_t prefix_;
    size_t charged_bytes_ = 128;  // a longer key is charged as temporary memory
    bool is_valid_ = false;
  };
  [[nodiscard]] Cursor first() const;
  [[nodiscard]] Cursor last() const;
  [[nodiscard]] Cursor at_or_after(std::string_view name) const;
  [[nodiscard]] Cursor before(std::string_view name) const;
  // The row that has so many before it.
  [[nodiscard]] Cursor at_rank(uint64_t rank) const;

 private:
  friend class Collection;
  Rows(Call& call, Collection& owner, std::string_view tag)
      : call_(&call), owner_(&owner), tag_(tag) {}
  [[nodiscard]] std::string key_of(std::string_view name) const;
  [[nodiscard]] const state::Table& table() const { return call_->session.view.table(); }

  Call* call_;
  Collection* owner_ = nullptr;
  std::string tag_;  // of a shelf: the whole prefix
};

class Collection {
 public:
  enum Open : uint8_t {
    kAsItIs,  // fails if the key has another type; a missing key is an empty collection
    kAnew,    // empty and without expiry, whatever the key is; save() replaces that
  };
  // The key's name must outlive the object.
  Collection(Call& call, Address at, Type type, Open open = kAsItIs);
  Collection(Call& call, std::string_view key, Type type, Open open = kAsItIs)
      : Collection(call, call.address(key), type, open) {}
  Collection(const Collection&) = delete;
  Collection& operator=(const Collection&) = delete;

  [[nodiscard]] bool found() const { return found_; }
  [[nodiscard]] std::string_view key() const { return at_.key; }
  // The size of its head and rows, as quotas count it.
  [[nodiscard]] uint64_t bytes() const { return bytes_ + fields.size(); }
  [[nodiscard]] Rows rows(std::string_view tag) { return {call_, *this, tag}; }
  // Must follow the changes of rows or of the members below, and only then: it is a change for
  // watchers. With a count of 0 it removes the key, unless that is a stream, and returns false.
  bool save();

  uint64_t count = 0;  // of elements; the type keeps it up to date
  std::string fields;  // of the type
  Stamp expires = Stamp::never();

 private:
  friend class Rows;

  Call& call_;
  const Address at_;
  const Type type_;
  bool found_ = false;
  uint64_t id_ = 0;
  uint64_t bytes_ = 0;
  std::string prefix_;
};

// A number whose bytes are in the order of the numbers.
void append_big_endian(uint64_t number, std::string& out, size_t bytes = sizeof(uint64_t));
[[nodiscard]] uint64_t read_big_endian(std::string_view text, size_t bytes = sizeof(uint64_t));

}  // namespace quorate::redis
