// SPDX-License-Identifier: Apache-2.0
// Stream: entries in the order of their ids. Group: the consumers that share them, and the entries
// that those have received but not acknowledged.
//
//   head's fields               last id, greatest deleted id, entries ever added varint
//   `e` id                   -> number of words varint, each as bytes
//   `g` group                -> last delivered id, entries read + 1 varint (0: unknown)
//   `c` group', consumer     -> time when it was seen varint
//   `p` group', id           -> consumer', time of the last delivery varint, deliveries varint
//   `q` group', consumer', id
//
// An id has 16 bytes in names, and is two varints in values. A prime means: after its length.
#pragma once

#include <compare>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "redis/ordered/sequence.h"

namespace quorate::redis::ordered {

struct EntryId {
  uint64_t millis = 0;
  uint64_t sequence = 0;

  // Reads "5-3", or "5" with this sequence number.
  [[nodiscard]] static std::optional<EntryId> parse(std::string_view text, uint64_t sequence = 0);
  [[nodiscard]] static EntryId of_row(std::string_view name);
  [[nodiscard]] std::string text() const;
  [[nodiscard]] std::string row() const;
  // Both wrap around.
  [[nodiscard]] EntryId next() const { return {millis + (sequence == UINT64_MAX), sequence + 1}; }
  [[nodiscard]] EntryId previous() const { return {millis - (sequence == 0), sequence - 1}; }
  auto operator<=>(const EntryId&) const = default;
};
inline constexpr EntryId kLeastId = {};
inline constexpr EntryId kGreatestId = {UINT64_MAX, UINT64_MAX};

// These fail for a text that is no id.
[[nodiscard]] EntryId id_of(std::string_view text, uint64_t sequence = 0);
// This also takes "-" and "+".
[[nodiscard]] EntryId id_or_bound_of(std::string_view text, uint64_t sequence = 0);
// The first or last id in a range, which "(" before an id leaves out.
[[nodiscard]] EntryId bound_of(std::string_view text, End side);

class Stream : public Collection {
 public:
  // A number of entries that cannot be told, because some were deleted.
  static constexpr uint64_t kUnknown = UINT64_MAX;

  Stream(Call& call, std::string_view key);

  void add(EntryId id, Arguments words);
  // Stands for save(), but does nothing if no member or row has changed.
  void save_changes();

  // The least id if there is no entry.
  [[nodiscard]] EntryId id_at(End end) const;
  // True if an entry with this id or a later one was deleted, and an earlier one is left.
  [[nodiscard]] bool has_holes_from(EntryId id) const;
  // The number of entries that were ever added up to this id, or kUnknown.
  [[nodiscard]] uint64_t added_until(EntryId id) const;

  // Writes an entry from its row.
  void write_entry(std::string_view name, std::string_view value) const;
  // Writes the list of the entries in a range. REQUIRES: `max` is not 0, or the range is empty.
  void write_entries(EntryId first, EntryId last, uint64_t max, End from = End::kFirst) const;

  const Rows entries = rows("e");
  const Rows groups = rows("g");
  EntryId last_id;
  EntryId greatest_deleted_id;
  uint64_t added = 0;

 private:
  friend class Group;
  Call& call_;
  uint64_t saved_revision_;
};

// An entry that a consumer has received.
struct Pending {
  std::string consumer;
  int64_t delivered_millis = 0;
  uint64_t deliveries = 1;
};

// Its changes are those of its stream, which must be saved.
class Group {
 public:
  Group(Stream& stream, std::string_view name);

  // Writes `last_id` and `read`, and creates the group if it was not found.
  void save();
  void destroy();
  // Notes that a consumer is active, and creates it if it is new.
  void see(std::string_view consumer) const;
  // Returns the number of its pending entries.
  uint64_t remove(std::string_view consumer) const;
  // Makes an entry pending, or replaces that.
  void assign(EntryId id, const Pending& to) const;
  // Returns false if the entry was not pending.
  bool acknowledge(EntryId id) const;
  // Makes this later id the last delivered one.
  void advance(EntryId id);

  [[nodiscard]] bool found() const { return found_; }
  [[nodiscard]] std::optional<Pending> find(EntryId id) const;
  // The rows of a consumer's pending entries, whose names are ids like those of `pending`.
  [[nodiscard]] Rows pending_of(std::string_view consumer) const;
  // The number of entries that are yet to be delivered, if that can be told.
  [[nodiscard]] std::optional<uint64_t> lag() const;
  // From the value of a consumer's row.
  [[nodiscard]] static int64_t seen_millis(std::string_view value);

  const Rows consumers;
  const Rows pending;
  EntryId last_id;
  uint64_t read = Stream::kUnknown;  // the entries that were added up to `last_id`

 private:
  Stream& stream_;
  const std::string name_;
  bool found_ = false;
};

// A name as errors show it.
[[nodiscard]] std::string in_quotes(std::string_view name);

// The commands that deliver entries; xread() is XREADGROUP, too.
void xread(Call& call);
void xread_keys(Arguments arguments, KeyUses& uses);
void xack(Call& call);
void xpending(Call& call);
void xclaim(Call& call);
void xautoclaim(Call& call);

}  // namespace quorate::redis::ordered
