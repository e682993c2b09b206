// SPDX-License-Identifier: Apache-2.0
// Stream: a Redis stream, whose entries are sorted by id. ConsumerGroup: a consumer group, with its
// consumers and its pending entries (delivered, but not yet acknowledged).
//
// Entries are stored in blocks of a few consecutive entries. The key's own value (the head) holds
// the last id, the largest deleted id, the number of entries ever added (a varint), and the newest
// block. So XADD usually writes only the head. Everything else is in separate table records (rows),
// shown here as name -> value. A prime (') marks a field that is prefixed with its length.
//
//   An older block:
//     `e` id of its last entry -> block
//   A consumer group:
//     `g` group                -> last delivered id, (entries read + 1) varint, or 0 if unknown
//   A consumer:
//     `c` group', consumer     -> seen-time varint,
//                                 (active-time + 1) varint, or 0 if it was never active
//   A pending entry, listed once by group and once by consumer:
//     `p` group', id           -> consumer', last delivery time varint, delivery count varint
//     `q` group', consumer', id
//
// Since format level 2, a group's first XREADGROUP with CLAIM gives it an idle index, which lists
// its pending entries in the order of their last delivery. Other groups do not pay for it.
//
//     `t` group', last delivery time u64, delivery revision u64, id
//
// Such a group appends ConsumerGroup::indexed_until_ to its `g` value, and the delivery revision (a
// varint) to each `p` value that it writes. Commands of every level maintain an existing index,
// because a command of level 1 may still be in flight when the upgrade is finalized.
//
// An id takes 16 bytes in a row's name, and two varints in a value. As in Redis, an entry is
// encoded relative to the first entry of its block:
//
//   entry = milliseconds since the first entry varint, sequence varint, names', values'
//
// `names` and `values` are sequences of length-prefixed strings. `names` is empty if the entry has
// the same field names as the first entry of its block. That first entry stores its full id.
#pragma once

#include <compare>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "redis/ordered/sequence.h"

namespace quorate::redis::ordered {

struct EntryId {
  static constexpr size_t kRowBytes = 16;

  uint64_t millis = 0;
  uint64_t sequence = 0;

  // Parses "5-3", or "5" with `sequence` as the default sequence number.
  [[nodiscard]] static std::optional<EntryId> parse(std::string_view text, uint64_t sequence = 0);
  [[nodiscard]] static EntryId from_row_name(std::string_view name);
  [[nodiscard]] std::string text() const;
  [[nodiscard]] std::string row_name() const;
  // The adjacent ids. They wrap around, so the id after kLargestId is kSmallestId.
  [[nodiscard]] EntryId next() const { return {millis + (sequence == UINT64_MAX), sequence + 1}; }
  [[nodiscard]] EntryId previous() const { return {millis - (sequence == 0), sequence - 1}; }
  auto operator<=>(const EntryId&) const = default;
};
inline constexpr EntryId kSmallestId = {};
inline constexpr EntryId kLargestId = {UINT64_MAX, UINT64_MAX};

// Parses an id like EntryId::parse(), but fails the command if the text is not a valid id.
[[nodiscard]] EntryId parse_id(std::string_view text, uint64_t sequence = 0);
// Like parse_id(), but also accepts "-" and "+" for the smallest and the largest id.
[[nodiscard]] EntryId parse_id_or_min_max(std::string_view text, uint64_t sequence = 0);
// Parses the first or last id of a range. A "(" before the id makes the bound exclusive.
[[nodiscard]] EntryId parse_range_bound(std::string_view text, SequenceSide side);

// An entry of a stream. `names` and `values` are sequences of length-prefixed strings, and point
// into the block from which the entry was decoded.
struct StreamEntry {
  EntryId id;
  std::string_view names;
  std::string_view values;

  // An upper bound for the size of an entry without fields in a reply: its id and two headers.
  static constexpr size_t kEmptyEntryReplyBytes = 64;
  // Returns an upper bound for the size of this entry in a reply.
  [[nodiscard]] size_t reply_bytes() const;
};

// Limits work that a command may leave to its next call, so that a backlog cannot make every call
// exceed its WorkBudget. A step changes at most 64 bytes, so this also bounds the memory.
class IncrementalWorkBudget {
 public:
  explicit IncrementalWorkBudget(const Call& call)
      : call_(call), steps_before_(call.context.steps) {}

  [[nodiscard]] bool is_exhausted() const {
    return call_.context.steps - steps_before_ > kStepsMax;
  }

 private:
  static constexpr uint64_t kStepsMax = 4'000'000;

  const Call& call_;
  const uint64_t steps_before_;
};

class Stream : public Collection {
 public:
  // The value of an entry count when deletions have made the real count impossible to determine.
  static constexpr uint64_t kUnknown = UINT64_MAX;

  Stream(Call& call, std::string_view key);

  // Appends an entry. REQUIRES: `id` is larger than every id in the stream, and `words` alternates
  // between field names and values.
  void add(EntryId id, Arguments words);
  // Returns false if there is no such entry. Unlike a trim, this updates `max_deleted_id`.
  bool erase(EntryId id);
  // Removes up to `max` of the oldest entries, and returns how many were removed. If `min_id` is
  // set, only entries with an id below `min_id` are removed.
  uint64_t trim(uint64_t max, std::optional<EntryId> min_id);
  // Visits the entries from the oldest on, and erases those that `filter` selects. `filter` may
  // change consumer groups.
  void erase_filtered(const std::function<CollectionRows::FilterDecision(EntryId)>& filter);
  // Saves the stream if it has changed. Call this instead of the inherited save(), which does not
  // encode the stream's own members, such as `last_id`.
  void save_changes();

  // Returns the id of the first or last entry, or kSmallestId if the stream is empty.
  [[nodiscard]] EntryId id_at_side(SequenceSide end) const;
  // True if the stream has a gap at or after `id`. A gap is an entry that was deleted with XDEL and
  // is newer than the stream's first entry. A gap makes a consumer group's entries-read counter
  // unreliable.
  [[nodiscard]] bool has_gaps_from(EntryId id) const;
  // Returns how many entries with an id up to `id` were ever added, including removed ones, or
  // kUnknown if that cannot be determined.
  [[nodiscard]] uint64_t entries_added_until(EntryId id) const;

  // Visits the entries with ids from `first` to `last`, until `visit` returns false. The order is
  // descending if `from` is SequenceSide::kLast. `visit` may change consumer groups, but not the
  // entries.
  void for_each(EntryId first, EntryId last, SequenceSide from,
                const std::function<bool(const StreamEntry&)>& visit) const;
  // Returns StreamEntry::reply_bytes(), or nothing if there is no such entry.
  [[nodiscard]] std::optional<size_t> reply_bytes_of(EntryId id) const;

  // The caller must complete the entry's array with `extra_elements` more elements.
  void write_entry(const StreamEntry& entry, size_t extra_elements = 0) const;
  // Writes the entry with this id to the reply. Returns false, and writes nothing, if it is
  // missing.
  bool write_entry(EntryId id) const;
  // Writes up to `max` entries with ids from `first` to `last` to the reply, as an array.
  // REQUIRES: `max` > 0 if the range has any entries.
  void write_entries(EntryId first, EntryId last, uint64_t max,
                     SequenceSide from = SequenceSide::kFirst) const;

  const CollectionRows groups = rows("g");
  EntryId last_id;
  EntryId max_deleted_id;
  uint64_t entries_added = 0;

 private:
  friend class ConsumerGroup;
  [[nodiscard]] std::vector<StreamEntry> decode(std::string_view block) const;
  // Entries are stored in blocks, each in its own table record (row). This replaces the contents of
  // the block at `row` with `entries`. An invalid cursor stands for the newest block (last_block_),
  // which is stored in the key's own value.
  void replace_block(const CollectionRows::Cursor& row, std::span<const StreamEntry> entries);
  // Like trim(), but only removes whole blocks that are stored as rows.
  uint64_t trim_blocks(uint64_t max, std::optional<EntryId> min_id);

  const CollectionRows blocks_ = rows("e");
  std::string last_block_;
  uint64_t saved_revision_;
};

// An entry that was delivered to a consumer and not yet acknowledged.
struct PendingEntry {
  // Decodes the value of a `p` row.
  [[nodiscard]] static PendingEntry from_row_value(std::string_view value);

  std::string consumer;
  int64_t delivered_millis = 0;
  uint64_t deliveries = 1;
  // Orders the deliveries of one millisecond. ConsumerGroup::assign() sets it if the group has an
  // idle index.
  uint64_t delivered_revision = 0;
};

struct ConsumerTimes {
  static constexpr int64_t kNever = -1;

  // Decodes the value of a consumer's row.
  [[nodiscard]] static ConsumerTimes from_row_value(std::string_view value);

  int64_t seen_millis = kNever;    // its last attempt to read or claim entries
  int64_t active_millis = kNever;  // the last time that an entry was assigned to it
};

// A consumer group. Its data is stored as part of the stream, so call Stream::save_changes() after
// changing a group.
class ConsumerGroup {
 public:
  ConsumerGroup(Stream& stream, std::string_view name);

  // Stores the last delivered id and the entries-read counter. Creates the group if it is new.
  void save();
  void destroy();
  // Sets the consumer's seen-time to now, and with `is_active` also its active-time (see XINFO).
  // Creates the consumer if it is new.
  void touch_consumer(std::string_view consumer, bool is_active) const;
  // Updates the consumer's seen-time after a read or claim that found no entry. The time is updated
  // at most once a second, so that polling rarely writes to the Raft log.
  void note_empty_poll(std::string_view consumer) const;
  // Removes a consumer and its pending entries, and returns the number of those entries.
  uint64_t remove_consumer(std::string_view consumer);
  // Adds an entry to the pending list, or reassigns it.
  void assign(EntryId id, const PendingEntry& entry) const;
  // Returns false if the entry was not pending.
  bool acknowledge(EntryId id) const;
  // Sets the group's last delivered id to `id`, and updates its entries-read counter. `is_first` is
  // true for the first entry that a command delivers.
  void advance(EntryId id, bool is_first);
  // Creates the idle index, or continues to build it. Returns true if it is complete.
  [[nodiscard]] bool build_idle_index(const IncrementalWorkBudget& work);

  [[nodiscard]] bool found() const { return found_; }
  [[nodiscard]] std::optional<PendingEntry> find(EntryId id) const;
  // Returns the rows that list the pending entries of one consumer. Each row's name is an entry id.
  [[nodiscard]] CollectionRows pending_of(std::string_view consumer) const;
  // Returns the rows of the idle index. Each row's name ends with an entry id. The row of an entry
  // that was deleted from the stream may be erased, although the entry stays pending.
  [[nodiscard]] CollectionRows idle_index() const;
  // The number of entries that are yet to be delivered, if it can be determined.
  [[nodiscard]] std::optional<uint64_t> lag() const;

  const CollectionRows consumers;
  const CollectionRows pending;
  EntryId last_id;
  uint64_t entries_read = Stream::kUnknown;  // "entries-read" of XINFO GROUPS

 private:
  [[nodiscard]] ConsumerTimes times_of(std::string_view consumer) const;

  Stream& stream_;
  const std::string name_;
  bool found_ = false;
  // Set if the group has an idle index. Pending entries from this id on may be missing from the
  // index, unless it is kLargestId.
  std::optional<EntryId> indexed_until_;
};

// Quotes and truncates a name for an error message.
[[nodiscard]] std::string in_quotes(std::string_view name);

// The commands that deliver, acknowledge and claim entries. xread() also implements XREADGROUP.
void xread(Call& call);
void xread_keys(Arguments arguments, KeyUses& uses);
[[nodiscard]] uint8_t xreadgroup_level(Arguments arguments);
void xack(Call& call);
void xpending(Call& call);
void xclaim(Call& call);
void xautoclaim(Call& call);

}  // namespace quorate::redis::ordered
