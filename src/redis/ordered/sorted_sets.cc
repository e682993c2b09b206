// SPDX-License-Identifier: Apache-2.0
// The sorted set commands. A range by score or by name is first converted to a range of ranks, so
// that all range commands share one implementation.
#include <algorithm>
#include <string>
#include <vector>

#include "redis/families.h"
#include "redis/ordered/sorted_set.h"

namespace quorate::redis::ordered {
namespace {

void walk_members(const SortedSet& set, SequenceSide from, ElementRange span, const auto& visit) {
  for_each_row(set.score_index, from, span, [&](const CollectionRows::Cursor& at) {
    visit(ScoredMember::from_row_name(at.name()));
  });
}

// ---- single members -----------------------------------------------------------------------------

size_t parse_zadd_options(Arguments arguments, ZaddOptions& zadd_options) {
  size_t at = 2;
  while (at < arguments.size() && zadd_options.parse_option(arguments[at])) {
    ++at;
  }
  return at;
}

void zadd_keys(Arguments arguments, KeyUses& uses) {
  ZaddOptions zadd_options;
  parse_zadd_options(arguments, zadd_options);
  uses.push_back({arguments[1], zadd_options.increments ? kReadWrite : rights::kWrite});
}

template <bool kIncrements>
void zadd(Call& call) {
  ZaddOptions zadd_options{.increments = kIncrements};
  size_t at = parse_zadd_options(call.arguments, zadd_options);
  Call::require(at < call.size() && (call.size() - at) % 2 == 0, kSyntaxError);
  Call::require(!zadd_options.only_if_absent || !zadd_options.only_if_present,
                "ERR XX and NX options at the same time are not compatible");
  Call::require(
      zadd_options.only_if_absent + zadd_options.only_greater + zadd_options.only_less <= 1,
      "ERR GT, LT, and/or NX options at the same time are not compatible");
  Call::require(!zadd_options.increments || at + 2 == call.size(),
                "ERR INCR option supports a single increment-element pair");
  std::vector<ScoredMember> members;
  for (; at < call.size(); at += 2) {
    members.push_back({call[at + 1], parse_score(call, at)});
    call.maybe_yield_for_bytes(call[at].size());
  }
  zadd_options.run(call, members);
}

void zrem(Call& call) {
  SortedSet set(call, call[1]);
  const uint64_t count_before = set.count;
  for (const std::string_view member : call.arguments.subspan(2)) {
    if (const std::optional<Score> score = set.score_of(member)) {
      set.erase({member, *score});
    }
  }
  if (set.count != count_before) {
    save_and_notify(call, set, KeyspaceEventClass::kSortedSet, "zrem");
  }
  write_count(call, count_before - set.count);
}

void zcard(Call& call) { write_count(call, SortedSet(call, call[1]).count); }

void zscore(Call& call) {
  const SortedSet set(call, call[1]);
  for (const std::string_view member : call.arguments.subspan(2)) {
    const std::optional<Score> score = set.score_of(member);
    if (score.has_value()) {
      call.reply.number(score->text(call.context.level));
    } else {
      call.reply.null();
    }
  }
}

void zmscore(Call& call) {
  call.reply.array(call.size() - 2);
  zscore(call);
}

template <SequenceSide kFrom>
void zrank(Call& call) {
  if (call.size() > 4) {
    Call::fail(wrong_arity_error(call.command.name));
  }
  const bool with_score = call.is_keyword(3, "withscore");
  Call::require(with_score || call.size() == 3, kSyntaxError);
  const SortedSet set(call, call[1]);
  const std::optional<Score> score = set.score_of(call[2]);
  if (!score.has_value()) {
    if (with_score) {
      return call.reply.null_array();
    }
    return call.reply.null();
  }
  const uint64_t rank = set.score_index.rank(ScoredMember{call[2], *score}.row_name());
  if (with_score) {
    call.reply.array(2);
  }
  write_count(call, kFrom == SequenceSide::kFirst ? rank : set.count - 1 - rank);
  if (with_score) {
    call.reply.number(score->text(call.context.level));
  }
}

// ---- ranges -------------------------------------------------------------------------------------

enum class RangeKind : uint8_t { kRank, kScore, kLex };

// One bound of a range.
class RangeBound {
 public:
  RangeBound(const Call& call, size_t at, RangeKind range_kind, SequenceSide side);

  // For a range by rank, index() returns the bound as the client gave it. For a range by score or
  // name, the bound splits the set in two, and rank_in() returns the number of members in the lower
  // part.
  [[nodiscard]] int64_t index() const { return index_; }
  [[nodiscard]] uint64_t rank_in(const SortedSet& set, RangeKind range_kind) const;

 private:
  int64_t index_ = 0;
  // The encoded score or member name at which this bound splits the set: members that compare less
  // are in the lower part. It is nullopt for the bound "+", where all members are in that part.
  std::optional<std::string> split_key_;
};

RangeBound::RangeBound(const Call& call, size_t at, RangeKind range_kind, SequenceSide side) {
  const std::string_view text = call[at];
  const bool is_exclusive = text.starts_with('(');
  const bool splits_after = is_exclusive == (side == SequenceSide::kFirst);
  if (range_kind == RangeKind::kRank) {
    index_ = call.integer(at);
  } else if (range_kind == RangeKind::kScore) {
    const std::optional<Score> score =
        Score::parse(text.substr(is_exclusive ? 1 : 0), Score::kBound);
    Call::require(score.has_value(), "ERR min or max is not a float");
    append_big_endian(read_big_endian(score->bytes()) + (splits_after ? 1 : 0),
                      split_key_.emplace());
  } else if (text == "-") {
    split_key_.emplace();
  } else if (text != "+") {
    Call::require(is_exclusive || text.starts_with('['),
                  "ERR min or max not valid string range item");
    split_key_.emplace(text.substr(1)).append(splits_after ? 1 : 0, '\0');
  }
}

uint64_t RangeBound::rank_in(const SortedSet& set, RangeKind range_kind) const {
  if (!split_key_.has_value() || set.count == 0) {
    return set.count;
  }
  if (range_kind == RangeKind::kScore) {
    return set.score_index.rank(*split_key_);
  }
  const Score score = Score::from_bytes(set.score_index.first().name());
  if (score == Score::from_bytes(set.score_index.last().name())) {
    return set.score_index.rank(ScoredMember{*split_key_, score}.row_name());
  }
  // This is a lexicographical range, but the members have different scores. They are sorted by
  // score first, so the name cannot be looked up directly. The range still makes sense if the names
  // ascend with the scores, so use a binary search over the ranks.
  uint64_t low = 0;
  for (uint64_t high = set.count; low < high;) {
    const uint64_t middle = low + (high - low) / 2;
    if (ScoredMember::from_row_name(set.score_index.at_rank(middle).name()).member < *split_key_) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return low;
}

// A range given by two arguments. Iteration begins at the first, so for a reverse range, as in
// ZREVRANGEBYSCORE, the upper bound comes first.
class SortedSetRange {
 public:
  SortedSetRange(const Call& call, size_t at, RangeKind range_kind,
                 SequenceSide from = SequenceSide::kFirst)
      : range_kind_(range_kind),
        from_(from),
        low_(call, at + (is_upper_bound_first() ? 1 : 0), range_kind, SequenceSide::kFirst),
        high_(call, at + (is_upper_bound_first() ? 0 : 1), range_kind, SequenceSide::kLast) {}

  [[nodiscard]] ElementRange span_in(const SortedSet& set) const {
    if (range_kind_ == RangeKind::kRank) {
      return normalize_range(low_.index(), high_.index(), set.count);
    }
    const uint64_t begin = low_.rank_in(set, range_kind_);
    const uint64_t end = std::max(begin, high_.rank_in(set, range_kind_));
    return {from_ == SequenceSide::kFirst ? begin : set.count - end, end - begin};
  }

 private:
  [[nodiscard]] bool is_upper_bound_first() const {
    return from_ == SequenceSide::kLast && range_kind_ != RangeKind::kRank;
  }

  RangeKind range_kind_;
  SequenceSide from_;
  RangeBound low_;
  RangeBound high_;
};

// The options of ZRANGE. For older commands such as ZREVRANGEBYSCORE, the command's name determines
// `range_kind` and `from`.
struct RangeOptions {
  std::optional<RangeKind> range_kind = {};
  std::optional<SequenceSide> from = {};
  bool with_scores = false;
  int64_t offset = 0;
  int64_t limit = -1;

  void read(const Call& call, size_t at);
};

void RangeOptions::read(const Call& call, size_t at) {
  for (; at < call.size(); ++at) {
    if (call.is_keyword(at, "withscores") && !call.command.may_change_state()) {
      with_scores = true;
    } else if (call.is_keyword(at, "limit") && at + 2 < call.size()) {
      offset = call.integer(++at);
      limit = call.integer(++at);
    } else if (call.is_keyword(at, "rev") && !from.has_value()) {
      from = SequenceSide::kLast;
    } else {
      Call::require(!range_kind.has_value() &&
                        (call.is_keyword(at, "bylex") || call.is_keyword(at, "byscore")),
                    kSyntaxError);
      range_kind = call.is_keyword(at, "bylex") ? RangeKind::kLex : RangeKind::kScore;
    }
  }
  range_kind = range_kind.value_or(RangeKind::kRank);
  from = from.value_or(SequenceSide::kFirst);
  Call::require(
      limit == -1 || range_kind != RangeKind::kRank,
      "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX");
  Call::require(!with_scores || range_kind != RangeKind::kLex,
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX");
}

void select_range(Call& call, RangeOptions options) {
  const bool stores_result = call.command.may_change_state();
  const size_t key_at = stores_result ? 2 : 1;
  options.read(call, key_at + 3);
  const SortedSetRange range(call, key_at + 1, *options.range_kind, *options.from);
  call.count_next_lookups(1);
  const SortedSet set(call, call[key_at]);
  ElementRange span = range.span_in(set);
  if (options.range_kind != RangeKind::kRank) {
    // A negative offset skips everything, and a negative limit means no limit.
    const uint64_t offset = std::min(static_cast<uint64_t>(options.offset), span.count);
    span = {span.skip + offset,
            std::min(span.count - offset, static_cast<uint64_t>(options.limit))};
  }
  if (stores_result) {
    SortedSet result(call, call[1], Collection::kReplace);
    MemberLoader loader(result);
    walk_members(set, *options.from, span,
                 [&](ScoredMember scored) { loader.add(scored.member, scored.score.bytes()); });
    loader.flush();
    return store_result(call, result, call.command.name);
  }
  const MemberReplyWriter writer(call, span.count, options.with_scores);
  walk_members(set, *options.from, span, [&](ScoredMember scored) { writer.write(scored); });
}

void zrange(Call& call) { select_range(call, {}); }

template <RangeKind kRangeKind, SequenceSide kFrom>
void zrangeby(Call& call) {
  select_range(call, {.range_kind = kRangeKind, .from = kFrom});
}

template <RangeKind kRangeKind>
void zcount(Call& call) {
  const SortedSetRange range(call, 2, kRangeKind);
  write_count(call, range.span_in(SortedSet(call, call[1])).count);
}

template <RangeKind kRangeKind>
void zremrange(Call& call) {
  const SortedSetRange range(call, 2, kRangeKind);
  SortedSet set(call, call[1]);
  const ElementRange span = range.span_in(set);
  if (span.count == set.count) {
    set.count = 0;  // removes the key; its rows are freed in the background
  } else {
    set.erase_range(span);
  }
  if (span.count > 0) {
    save_and_notify(call, set, KeyspaceEventClass::kSortedSet, call.command.name);
  }
  write_count(call, span.count);
}

// ---- pops ---------------------------------------------------------------------------------------

// Returns how many of the requested members fit into the reply.
uint64_t member_count_to_pop(const SortedSet& set, const PopArguments& pop, uint8_t level) {
  constexpr uint64_t kReplyOverheadBytesMax = 80;  // the framing, and the digits of packed numbers
  constexpr size_t kPairHeaderBytes = 4;
  const uint64_t requested_count = std::min(pop.count.value_or(1), set.count);
  ReplyBudget reply_budget = pop.reply_budget();
  if (requested_count <= 1 ||
      set.bytes() + requested_count * kReplyOverheadBytesMax <= reply_budget.bytes_left()) {
    return requested_count;
  }
  uint64_t count = 0;
  for (CollectionRows::Cursor at = cursor_at_side(set.score_index, pop.end);
       count < requested_count; advance_cursor(at, pop.end)) {
    const ScoredMember scored = ScoredMember::from_row_name(at.name());
    if (!reply_budget.try_add(kPairHeaderBytes + bulk_bytes(scored.member) +
                              bulk_bytes(scored.score.text(level)))) {
      break;
    }
    ++count;
  }
  return count;
}

// Pops members and writes each with its score. The caller writes the array header.
void pop_members(Call& call, SortedSet& set, const PopArguments& pop, bool as_pairs) {
  const Stamp expires = set.expires;
  std::vector<std::string> unacked;
  walk_members(set, pop.end, {0, pop.count.value_or(1)}, [&](ScoredMember scored) {
    if (as_pairs) {
      call.reply.array(2);
    }
    call.reply.bulk(scored.member);
    call.reply.number(scored.score.text(call.context.level));
    if (pop.timeout_millis.has_value()) {
      unacked.push_back(scored.score.text(call.context.level));
      unacked.emplace_back(scored.member);
    }
    set.erase(scored);
  });
  save_and_notify(call, set, KeyspaceEventClass::kSortedSet,
                  pop.end == SequenceSide::kFirst ? "zpopmin" : "zpopmax");
  if (!unacked.empty()) {
    std::vector<std::string_view> words = {"zadd", set.key(), "nx"};
    words.append_range(unacked);
    call.add_unacked_pop(words, expires);
  }
}

template <SequenceSide kEnd>
void zpop(Call& call) {
  Call::require(call.size() <= 3, kSyntaxError);
  const uint64_t max = call.size() == 3 ? parse_at_least(call, 2, 0, kNotPositive) : 1;
  SortedSet set(call, call[1]);
  const uint64_t count =
      member_count_to_pop(set, {.keys = {}, .end = kEnd, .count = max}, call.context.level);
  const bool as_pairs = call.size() == 3 && call.reply.protocol() != 2;
  call.reply.array(as_pairs ? count : 2 * count);
  if (count > 0) {
    pop_members(call, set, {.keys = {}, .end = kEnd, .count = count}, as_pairs);
  }
}

void pop_first_nonempty_set(Call& call, PopArguments pop) {
  if (const std::optional<std::string_view> key = pop.first_existing_key_or_block(call)) {
    SortedSet set(call, *key);
    call.reply.array(pop.count.has_value() ? 2 : 3);
    call.reply.bulk(*key);
    if (pop.count.has_value()) {
      pop.count = member_count_to_pop(set, pop, call.context.level);
      call.reply.array(*pop.count);
    }
    pop_members(call, set, pop, pop.count.has_value());
  }
}

template <SequenceSide kEnd>
void bzpop(Call& call) {
  pop_first_nonempty_set(call, PopArguments::parse_blocking_pop(call, kEnd));
}

void zmpop(Call& call) {
  pop_first_nonempty_set(call, PopArguments::parse_multi_pop(call, "min", "max"));
}

// ---- samples and scans --------------------------------------------------------------------------

void zrandmember(Call& call) {
  const int64_t count = call.size() > 2 ? call.integer(2) : 1;
  Call::require(
      count != INT64_MIN,
      "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807");
  const bool with_scores = call.is_keyword(3, "withscores");
  Call::require(call.size() <= (with_scores ? 4 : 3), kSyntaxError);
  Call::require(!with_scores || std::abs(count) <= INT64_MAX / 2, "ERR value is out of range");
  const SortedSet set(call, call[1]);
  const std::vector<uint64_t> ranks = random_ranks(call, set.count, count);
  if (call.size() == 2) {
    if (ranks.empty()) {
      return call.reply.null();
    }
    return call.reply.bulk(
        ScoredMember::from_row_name(set.score_index.at_rank(ranks[0]).name()).member);
  }
  const MemberReplyWriter writer(call, ranks.size(), with_scores);
  for (const uint64_t rank : ranks) {
    writer.write(ScoredMember::from_row_name(set.score_index.at_rank(rank).name()));
  }
}

void zscan(Call& call) {
  std::ignore = parse_scan_cursor(call, 2);  // a bad cursor is reported before WRONGTYPE
  SortedSet set(call, call[1]);
  if (set.count == 0 || !fits_in_listpack(set)) {
    return scan_members(call, set, [&](std::string_view member, std::string_view score) -> size_t {
      call.reply.field(member, Score::from_bytes(score).text(call.context.level));
      return 2;
    });
  }
  // Redis returns a small sorted set (a listpack) in a single page, in the order of its scores.
  const ScanOptions options = parse_scan_options(call, 3, false);
  call.reply.array(2);
  call.reply.bulk("0");
  const ReplyWriter::Savepoint savepoint = call.reply.savepoint();
  size_t count = 0;
  walk_members(set, SequenceSide::kFirst, {0, set.count}, [&](ScoredMember scored) {
    if (options.pattern.matches(scored.member)) {
      call.reply.field(scored.member, scored.score.text(call.context.level));
      count += 2;
    }
  });
  call.reply.insert_array_header(savepoint, count);
}

void add_target_and_source_keys(Arguments arguments, KeyUses& uses) {
  uses.push_back({arguments[1], rights::kWrite});
  add_numkeys_keys(arguments, 2, rights::kRead, uses);
}

constexpr KeyPositions kSourceKeys = {.find_keys = find_numkeys_keys<1, rights::kRead>};
constexpr KeyPositions kTargetAndSourceKeys = {1, 1, 1, add_target_and_source_keys};
constexpr uint32_t kFastBlockingFlags = kWrite | kFast | kBlocking;
constexpr std::string_view kSortedSetGroup = "sorted-set";

constexpr Command kSortedSetCommands[] = {
    {"zadd",
     -4,
     kWriteDenyOomFast,
     {1, 1, 1, zadd_keys},
     kSortedSetGroup,
     "1.2.0",
     kLevel1,
     "Adds members to a sorted set, or updates their scores.",
     zadd<false>},
    {"zincrby", 4, kWriteDenyOomFast, kOneKey, kSortedSetGroup, "1.2.0", kLevel1,
     "Increments the score of a member of a sorted set.", zadd<true>},
    {"zrem", -3, kWrite | kFast | kBlindWrite, kOneKey, kSortedSetGroup, "1.2.0", kLevel1,
     "Removes members from a sorted set.", zrem},
    {"zcard", 2, kReadFast, kOneKey, kSortedSetGroup, "1.2.0", kLevel1,
     "Counts the members of a sorted set.", zcard},
    {"zscore", 3, kReadFast, kOneKey, kSortedSetGroup, "1.2.0", kLevel1,
     "Returns the score of a member of a sorted set.", zscore},
    {"zmscore", -3, kReadFast, kOneKey, kSortedSetGroup, "6.2.0", kLevel1,
     "Returns the scores of several members of a sorted set.", zmscore},
    {"zrank", -3, kReadFast, kOneKey, kSortedSetGroup, "2.0.0", kLevel1,
     "Returns the rank of a member in a sorted set, by ascending score.",
     zrank<SequenceSide::kFirst>},
    {"zrevrank", -3, kReadFast, kOneKey, kSortedSetGroup, "2.0.0", kLevel1,
     "Returns the rank of a member in a sorted set, by descending score.",
     zrank<SequenceSide::kLast>},
    {"zrange", -4, kReadOnly, kOneKey, kSortedSetGroup, "1.2.0", kLevel1,
     "Returns the members of a sorted set in a rank, score or lexicographical range.", zrange},
    {"zrangestore", -5, kWriteDenyOom | kBlindWrite, kTargetAndSource, kSortedSetGroup, "6.2.0",
     kLevel1, "Like ZRANGE, but stores the result in a key.", zrange},
    {"zrevrange", -4, kReadOnly, kOneKey, kSortedSetGroup, "1.2.0", kLevel1,
     "Returns the members in a range of ranks, highest score first.",
     zrangeby<RangeKind::kRank, SequenceSide::kLast>},
    {"zrangebyscore", -4, kReadOnly, kOneKey, kSortedSetGroup, "1.0.5", kLevel1,
     "Returns the members in a range of scores, lowest score first.",
     zrangeby<RangeKind::kScore, SequenceSide::kFirst>},
    {"zrevrangebyscore", -4, kReadOnly, kOneKey, kSortedSetGroup, "2.2.0", kLevel1,
     "Returns the members in a range of scores, highest score first.",
     zrangeby<RangeKind::kScore, SequenceSide::kLast>},
    {"zrangebylex", -4, kReadOnly, kOneKey, kSortedSetGroup, "2.8.9", kLevel1,
     "Returns the members in a lexicographical range.",
     zrangeby<RangeKind::kLex, SequenceSide::kFirst>},
    {"zrevrangebylex", -4, kReadOnly, kOneKey, kSortedSetGroup, "2.8.9", kLevel1,
     "Returns the members in a lexicographical range, in reverse order.",
     zrangeby<RangeKind::kLex, SequenceSide::kLast>},
    {"zcount", 4, kReadFast, kOneKey, kSortedSetGroup, "2.0.0", kLevel1,
     "Counts the members in a range of scores.", zcount<RangeKind::kScore>},
    {"zlexcount", 4, kReadFast, kOneKey, kSortedSetGroup, "2.8.9", kLevel1,
     "Counts the members in a lexicographical range.", zcount<RangeKind::kLex>},
    {"zremrangebyrank", 4, kWrite | kBlindWrite, kOneKey, kSortedSetGroup, "2.0.0", kLevel1,
     "Removes the members in a range of ranks.", zremrange<RangeKind::kRank>},
    {"zremrangebyscore", 4, kWrite | kBlindWrite, kOneKey, kSortedSetGroup, "1.2.0", kLevel1,
     "Removes the members in a range of scores.", zremrange<RangeKind::kScore>},
    {"zremrangebylex", 4, kWrite | kBlindWrite, kOneKey, kSortedSetGroup, "2.8.9", kLevel1,
     "Removes the members in a lexicographical range.", zremrange<RangeKind::kLex>},
    {"zpopmin", -2, kWrite | kFast, kOneKey, kSortedSetGroup, "5.0.0", kLevel1,
     "Removes and returns the members with the lowest scores.", zpop<SequenceSide::kFirst>},
    {"zpopmax", -2, kWrite | kFast, kOneKey, kSortedSetGroup, "5.0.0", kLevel1,
     "Removes and returns the members with the highest scores.", zpop<SequenceSide::kLast>},
    {"bzpopmin", -3, kFastBlockingFlags, kKeysBeforeTimeout, kSortedSetGroup, "5.0.0", kLevel1,
     "Pops the lowest-scoring member of the first non-empty sorted set. Blocks if all are empty.",
     bzpop<SequenceSide::kFirst>},
    {"bzpopmax", -3, kFastBlockingFlags, kKeysBeforeTimeout, kSortedSetGroup, "5.0.0", kLevel1,
     "Pops the highest-scoring member of the first non-empty sorted set. Blocks if all are empty.",
     bzpop<SequenceSide::kLast>},
    {"zmpop", -4, kWrite, kPoppedKeys, kSortedSetGroup, "7.0.0", kLevel1,
     "Pops the lowest- or highest-scoring members of the first non-empty sorted set.", zmpop},
    {"bzmpop", -5, kWrite | kBlocking, kPoppedKeysAfterTimeout, kSortedSetGroup, "7.0.0", kLevel1,
     "Like ZMPOP, but blocks if all sorted sets are empty.", zmpop},
    {"zrandmember", -2, kReadOnly, kOneKey, kSortedSetGroup, "6.2.0", kLevel1,
     "Returns random members of a sorted set.", zrandmember},
    {"zscan", -3, kReadOnly, kOneKey, kSortedSetGroup, "2.8.0", kLevel1,
     "Iterates over the members and scores of a sorted set with a cursor.", zscan},
    {"zunion", -3, kReadOnly, kSourceKeys, kSortedSetGroup, "6.2.0", kLevel1,
     "Returns the union of sorted sets.", zunion},
    {"zinter", -3, kReadOnly, kSourceKeys, kSortedSetGroup, "6.2.0", kLevel1,
     "Returns the intersection of sorted sets.", zinter},
    {"zdiff", -3, kReadOnly, kSourceKeys, kSortedSetGroup, "6.2.0", kLevel1,
     "Returns the members of the first sorted set that are in none of the others.", zdiff},
    {"zintercard", -3, kReadOnly, kSourceKeys, kSortedSetGroup, "7.0.0", kLevel1,
     "Returns the number of members in the intersection of sorted sets.", zintercard},
    {"zunionstore", -4, kWriteDenyOom | kBlindWrite, kTargetAndSourceKeys, kSortedSetGroup, "2.0.0",
     kLevel1, "Stores the union of sorted sets in a key.", zunion},
    {"zinterstore", -4, kWriteDenyOom | kBlindWrite, kTargetAndSourceKeys, kSortedSetGroup, "2.0.0",
     kLevel1, "Stores the intersection of sorted sets in a key.", zinter},
    {"zdiffstore", -4, kWriteDenyOom | kBlindWrite, kTargetAndSourceKeys, kSortedSetGroup, "6.2.0",
     kLevel1, "Like ZDIFF, but stores the result in a key.", zdiff},
};

}  // namespace
}  // namespace quorate::redis::ordered

std::span<const quorate::redis::Command> quorate::redis::sorted_set_commands() {
  return ordered::kSortedSetCommands;
}
