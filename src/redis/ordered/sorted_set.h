// SPDX-License-Identifier: Apache-2.0
// SortedSet: a Redis sorted set. A large set stores two table records per member: one to look the
// member up by name, and one to keep the members in score order.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "redis/member_collection.h"
#include "redis/number/score.h"
#include "redis/ordered/sequence.h"

namespace quorate::redis::ordered {

struct ScoredMember {
  std::string_view member;
  Score score;

  // To keep its members in order, a sorted set stores a record (a row) for each, whose name is the
  // encoded score followed by the member. row_name() builds such a name, and from_row_name() parses
  // one.
  [[nodiscard]] std::string row_name() const { return score.bytes().append(member); }
  [[nodiscard]] static ScoredMember from_row_name(std::string_view row) {
    return {row.substr(Score::kBytes), Score::from_bytes(row)};
  }
};

class SortedSet : public MemberCollection {
 public:
  SortedSet(Call& call, std::string_view key, OpenMode mode = kKeepExisting)
      : MemberCollection(call, key, Type::kSortedSet, mode) {}

  // `old_score` must be the member's current score, or nullopt if the member is new.
  void put(ScoredMember scored, std::optional<Score> old_score = {});
  // REQUIRES: the member has this score.
  void erase(ScoredMember scored) { MemberCollection::erase(scored.member, scored.score.bytes()); }
  // REQUIRES: the span, which counts from the lowest score, is within the set.
  void erase_range(ElementRange span);
  [[nodiscard]] std::optional<Score> score_of(std::string_view member) const;
};

[[nodiscard]] Score parse_score(const Call& call, size_t at, std::string_view error = kNotAFloat);

// The options of ZADD.
struct ZaddOptions {
  bool only_if_absent = false;
  bool only_if_present = false;
  bool only_greater = false;
  bool only_less = false;
  bool counts_changes = false;
  bool increments = false;

  // Returns false if the word is not an option.
  bool parse_option(std::string_view word);
  // Adds or updates the members `members`, and writes the reply of ZADD. The key of the sorted set
  // is the first argument of the Redis command `call`.
  void run(Call& call, std::span<const ScoredMember> members) const;
};

// Writes a list of members to the reply, optionally with their scores. In RESP3, a member and its
// score form a nested pair.
class MemberReplyWriter {
 public:
  MemberReplyWriter(const Call& call, uint64_t count, bool with_scores)
      : reply_(call.reply), level_(call.context.level), with_scores_(with_scores) {
    reply_.array(with_scores && reply_.protocol() == 2 ? 2 * count : count);
  }
  void write(ScoredMember scored) const {
    write(scored.member, with_scores_ ? scored.score.text(level_) : std::string());
  }
  void write(std::string_view member, std::string_view score_text) const;

 private:
  ReplyWriter& reply_;
  const uint8_t level_;
  const bool with_scores_;
};

// Stores `result` under the destination key of a command such as ZUNIONSTORE, and replies with its
// size. An empty result deletes the key. REQUIRES: `result` was opened with kReplace.
void store_result(Call& call, SortedSet& result, std::string_view event);

// These implement ZUNION, ZINTER and ZDIFF, including their STORE variants, and ZINTERCARD.
void zunion(Call& call);
void zinter(Call& call);
void zdiff(Call& call);
void zintercard(Call& call);

}  // namespace quorate::redis::ordered
