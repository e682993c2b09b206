// SPDX-License-Identifier: Apache-2.0
// Stores and scans the members of sets, sorted sets and large hashes. Each member is a table record
// (a row) whose name begins with a hash of the member. SSCAN, HSCAN and ZSCAN use that hash as
// their cursor, so a cursor needs no server state and is valid on every node.
//
//   row = kMemberTag, hash of the member u32 big-endian, member
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/glob.h"
#include "redis/collection.h"

namespace quorate::redis {

inline constexpr std::string_view kMemberTag = "m";
// A sorted set has a second row for each member, to keep the members in score order. The name of
// that row is this tag, the score, and the member.
inline constexpr std::string_view kScoreIndexTag = "s";

// Convert between a member and the name of its row.
[[nodiscard]] std::string member_row(std::string_view member);
void append_member_row(std::string_view member, std::string& out);
[[nodiscard]] inline std::string_view member_of(std::string_view row) {
  return row.substr(sizeof(uint32_t));
}

// A set or a sorted set. A small set is stored in a single value (compact.h). When it
// grows too large, it is permanently converted to separate records for its members. Scores are
// encoded with Score::bytes(), and are empty in a plain set.
class MemberCollection : public Collection {
 public:
  using Collection::Collection;

  // Returns the member's encoded score, or nullopt if it is not in the set. The view is valid until
  // the next change.
  [[nodiscard]] std::optional<std::string_view> find(std::string_view member) const;
  // `old_score` must be the member's current score, or nullopt if the member is new.
  void put(std::string_view member, std::string_view score,
           std::optional<std::string_view> old_score);
  // REQUIRES: the member has this score.
  void erase(std::string_view member, std::string_view score);

  const CollectionRows members = rows(kMemberTag);
  const CollectionRows score_index = rows(kScoreIndexTag);

 private:
  friend class MemberLoader;
  // Returns false if the set is not compact, or would become too large for that.
  [[nodiscard]] bool try_add_compact(std::string_view member, std::string_view score);
  void put_rows(std::string_view member, std::string_view score) const;
  // Returns an iterator over a small set that is stored in one value (compact.h). Reading all of
  // its members counts against the command's work limit.
  [[nodiscard]] compact::MemberIterator iterate_compact() const;
};

// Adds many new members to a set or sorted set, which must not be used otherwise until flush().
class MemberLoader {
 public:
  explicit MemberLoader(MemberCollection& set) : set_(set) {}

  // REQUIRES: the set does not have this member.
  void add(std::string_view member, std::string_view score);
  void flush();

 private:
  void add_rows(std::string_view member, std::string_view score);

  MemberCollection& set_;
  RowLoader members_{set_.members};
  RowLoader score_index_{set_.score_index};
};

// A client's glob pattern. Compiling and matching count against the command's work limit
// (WorkBudget).
class GlobPattern {
 public:
  GlobPattern(Call& call, std::string_view text);
  [[nodiscard]] bool matches(std::string_view name) const;

  // These return the cost of compiling a pattern and of matching a name against it. `pattern_bytes`
  // is the pattern's length. The unit is the "step", in which WorkBudget limits the work of a
  // command.
  [[nodiscard]] static uint64_t steps_to_compile(size_t pattern_bytes) { return 4 * pattern_bytes; }
  [[nodiscard]] static uint64_t steps_to_match(size_t pattern_bytes, size_t name_bytes) {
    return name_bytes * (1 + pattern_bytes / 64) / 32;
  }

 private:
  Call* call_;
  size_t pattern_bytes_;
  std::optional<Glob> glob_;  // none: everything matches
};

// Parses the scan cursor at this argument position.
[[nodiscard]] uint64_t parse_scan_cursor(const Call& call, size_t at);
struct ScanOptions {
  GlobPattern pattern;
  uint64_t count = 10;
  std::optional<std::string_view> type = {};
  std::string prefix = {};  // every name that matches `pattern` begins with it
};
// Parses the scan options MATCH and COUNT from argument `at` on, and TYPE if `has_type` is true.
// NOVALUES is accepted for HSCAN, but the caller must check for that option itself.
[[nodiscard]] ScanOptions parse_scan_options(Call& call, size_t at, bool has_type);

// True if the collection is small enough for Redis to store it as a listpack. Redis then returns
// all of it in one scan page, but splits larger collections into pages. Applications rely on both
// behaviours.
[[nodiscard]] bool fits_in_listpack(Collection& collection);
inline constexpr size_t kListpackValueBytesMax = 64;

using MemberReplyCallback = std::function<void(std::string_view member, std::string_view value)>;
// scan_members() writes the whole reply of SSCAN, HSCAN or ZSCAN. It calls `write` for each member,
// and `write` returns the number of reply elements that it has appended.
using ScanReplyCallback = std::function<size_t(std::string_view member, std::string_view value)>;
void scan_members(Call& call, Collection& collection, const ScanReplyCallback& write);

// Chooses elements for SRANDMEMBER and its relatives. Returns `count` distinct random positions
// (ranks) below `size`, or all positions in order if count >= size. A negative count returns
// exactly -count positions, which may repeat.
[[nodiscard]] std::vector<uint64_t> random_ranks(Call& call, uint64_t size, int64_t count);

}  // namespace quorate::redis
