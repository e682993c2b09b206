// SPDX-License-Identifier: Apache-2.0
// Implements ZUNION, ZINTER, ZDIFF and their variants. As in Redis, an input may be a plain set,
// whose members then have the score 1.
#include <algorithm>
#include <bit>
#include <deque>
#include <functional>
#include <optional>
#include <queue>
#include <span>
#include <utility>
#include <vector>

#include "base/format.h"
#include "redis/ordered/sorted_set.h"
#include "state/slab.h"

namespace quorate::redis::ordered {
namespace {

// Each input key counts this many bytes against the command's memory budget. That covers its
// Collection, its cursor, and their entries in the containers.
constexpr uint64_t kBytesPerInput = 640;

Score nan_to_zero(Score score) { return score.is_number() ? score : Score(); }

class SetOperation {
 public:
  // Receives each member of the result with its score. Returns false to skip the remaining members.
  using Emit = std::function<bool(ScoredMember)>;
  enum Kind : uint8_t { kUnion, kIntersection, kDifference, kCardinality };

  SetOperation(Call& call, Kind kind);
  void run();

 private:
  enum Aggregate : uint8_t { kSum, kMin, kMax };
  struct WeightedInput {
    CollectionRows members;
    uint64_t count;
    Score weight = Score::of(1);
    // For a small set, the decoded rows that find() has not passed yet. Its Collection owns them.
    std::optional<std::span<const compact::DecodedRows::Row>> remaining_rows = {};
    AscendingLookup lookup = {};

    // Like members.find(). REQUIRES: the names ascend.
    [[nodiscard]] std::optional<std::string_view> find(Call& call, std::string_view name);

    // Returns a member's score times the weight. `value` is the encoded score. It is empty for a
    // member of a plain set, whose score is 1.
    [[nodiscard]] Score weighted_score(std::string_view value) const {
      if (value.empty()) {
        return weight;
      }
      return weight * Score::from_bytes(value);
    }
  };

  size_t read_option(size_t at);
  void combine(const Emit& emit) { kind_ == kUnion ? merge(emit) : intersect_or_subtract(emit); }
  void merge(const Emit& emit) const;
  void intersect_or_subtract(const Emit& emit);
  void prefetch_later_sources(size_t source) const;
  void write_sorted();
  [[nodiscard]] Score aggregate_scores(Score total, Score score) const {
    if (aggregate_ == kSum) {
      return nan_to_zero(total + score);
    }
    if (aggregate_ == kMin) {
      return std::min(total, score);
    }
    return std::max(total, score);
  }

  Call& call_;
  const Kind kind_;
  const bool stores_result_ = call_.command.may_change_state();
  std::deque<Collection> collections_;
  std::vector<WeightedInput> sources_;
  Aggregate aggregate_ = kSum;
  bool with_scores_ = false;
  uint64_t limit_ = 0;  // 0: none
};

SetOperation::SetOperation(Call& call, Kind kind) : call_(call), kind_(kind) {
  const size_t keys_at = stores_result_ ? 3 : 2;
  const int64_t key_count = call.integer(keys_at - 1);
  if (key_count < 1) {
    Call::fail(
        str_format("ERR at least 1 input key is needed for '{}' command", call.command.name));
  }
  Call::require(static_cast<uint64_t>(key_count) <= call.size() - keys_at, kSyntaxError);
  for (const std::string_view key :
       call.arguments.subspan(keys_at, static_cast<size_t>(key_count))) {
    call.charge_memory(kBytesPerInput);
    call.count_next_lookups(1);
    const Type type = call.find(key).type == Type::kSet ? Type::kSet : Type::kSortedSet;
    Collection& collection = collections_.emplace_back(call, key, type);
    sources_.push_back({collection.rows(kMemberTag), collection.count});
  }
  for (size_t at = keys_at + sources_.size(); at < call.size();) {
    at = read_option(at);
  }
  // Sort the inputs by size, because an intersection iterates over the smallest set. Redis also
  // adds the scores of a union in this order, and the order affects floating-point rounding.
  if (kind != kDifference) {
    call.maybe_yield(sources_.size() * std::bit_width(sources_.size()));
    std::ranges::stable_sort(sources_, [&call](const WeightedInput& a, const WeightedInput& b) {
      call.maybe_yield_prepaid(1);
      return a.count < b.count;
    });
  }
}

// Returns the position of the next option.
size_t SetOperation::read_option(size_t at) {
  const bool has_weights = kind_ == kUnion || kind_ == kIntersection;
  if (has_weights && call_.is_keyword(at, "weights") && at + sources_.size() < call_.size()) {
    for (WeightedInput& source : sources_) {
      source.weight = parse_score(call_, ++at, "ERR weight value is not a float");
    }
  } else if (has_weights && call_.is_keyword(at, "aggregate")) {
    ++at;
    if (call_.is_keyword(at, "min")) {
      aggregate_ = kMin;
    } else if (call_.is_keyword(at, "max")) {
      aggregate_ = kMax;
    } else {
      aggregate_ = kSum;
    }
    Call::require(aggregate_ != kSum || call_.is_keyword(at, "sum"), kSyntaxError);
  } else if (kind_ == kCardinality && call_.is_keyword(at, "limit")) {
    limit_ = parse_at_least(call_, ++at, 0, "ERR LIMIT can't be negative");
  } else {
    with_scores_ = !stores_result_ && kind_ != kCardinality && call_.is_keyword(at, "withscores");
    Call::require(with_scores_, kSyntaxError);
  }
  return at + 1;
}

// A k-way merge. All sets store their members in the same order, so a union needs no hash table.
void SetOperation::merge(const Emit& emit) const {
  std::vector<CollectionRows::Cursor> cursors;
  cursors.reserve(sources_.size());  // `heads` points into the cursors
  using Head = std::pair<std::string_view, size_t>;
  std::priority_queue<Head, std::vector<Head>, std::greater<>> heads;
  const auto add_head = [&](size_t index) {
    if (const CollectionRows::Cursor& at = cursors[index]; at.valid()) {
      call_.maybe_yield(std::bit_width(heads.size() + 1) * (1 + at.name().size() / 256));
      heads.emplace(at.name(), index);
    }
  };
  for (const WeightedInput& source : sources_) {
    cursors.push_back(source.members.first());
    add_head(cursors.size() - 1);
  }
  std::optional<Score> total;
  std::string row;
  while (!heads.empty()) {
    const size_t index = heads.top().second;
    heads.pop();
    CollectionRows::Cursor& at = cursors[index];
    row = at.name();
    const Score score = nan_to_zero(sources_[index].weighted_score(at.value()));
    total = total.has_value() ? aggregate_scores(*total, score) : score;
    at.next();
    add_head(index);
    if (heads.empty() || heads.top().first != row) {
      emit({member_of(row), *std::exchange(total, std::nullopt)});
    }
  }
}

std::optional<std::string_view> SetOperation::WeightedInput::find(Call& call,
                                                                  std::string_view name) {
  if (remaining_rows.has_value()) {
    call.maybe_yield();
  } else if (const CollectionRows::Decoded decoded_rows = members.decoded()) {
    remaining_rows = decoded_rows->rows();
  } else {
    return lookup.find(members, name);
  }
  while (!remaining_rows->empty() && remaining_rows->front().name <= name) {
    const compact::DecodedRows::Row row = remaining_rows->front();
    remaining_rows = remaining_rows->subspan(1);
    if (row.name == name) {
      return row.value;
    }
  }
  return std::nullopt;
}

// Thousands of small sets do not fit into the CPU cache, but a lookup in one is charged only a
// single step. So this loads the next row of a later set, and then the bytes that it points to.
void SetOperation::prefetch_later_sources(size_t source) const {
  constexpr size_t kPrefetchDistance = 8;
  const auto next_row = [this](size_t at) {
    const bool has_row = at < sources_.size() && sources_[at].remaining_rows &&
                         !sources_[at].remaining_rows->empty();
    return has_row ? sources_[at].remaining_rows->data() : nullptr;
  };
  state::prefetch_address(next_row(source + 2 * kPrefetchDistance));
  if (const auto* const row = next_row(source + kPrefetchDistance)) {
    state::prefetch_address(row->name.data());
  }
}

void SetOperation::intersect_or_subtract(const Emit& emit) {
  for (WeightedInput& source : sources_) {
    source.lookup = AscendingLookup(sources_.front().count, source.count);
  }
  for (CollectionRows::Cursor at = sources_.front().members.first(); at.valid(); at.next()) {
    Score total = nan_to_zero(sources_.front().weighted_score(at.value()));
    bool is_in_result = true;
    for (size_t other = 1; is_in_result && other < sources_.size(); ++other) {
      prefetch_later_sources(other);
      const std::optional<std::string_view> value = sources_[other].find(call_, at.name());
      if (value.has_value()) {
        total = aggregate_scores(total, sources_[other].weighted_score(*value));
      }
      is_in_result = value.has_value() != (kind_ == kDifference);
    }
    if (is_in_result && !emit({member_of(at.name()), total})) {
      return;
    }
  }
}

void SetOperation::write_sorted() {
  // A row's name is the encoded score followed by the member, which gives the order of the reply.
  // Its value is the text of the exact score, because the encoding turns -0 into 0.
  constexpr size_t kBytesPerRow = 96;
  RowBuffer sorted;
  size_t bytes = 0;
  combine([&](ScoredMember scored) {
    sorted.add({}, {scored.score.bytes(), scored.member},
               with_scores_ ? scored.score.text(call_.context.level) : std::string());
    bytes += Score::kBytes + scored.member.size();
    call_.require_reply_within_limit(bytes);
    call_.charge_memory(kBytesPerRow + scored.member.size());
    call_.maybe_yield(4);
    return true;
  });
  sorted.sort(call_);
  const MemberReplyWriter writer(call_, sorted.size(), with_scores_);
  for (size_t at = 0; at < sorted.size(); ++at) {
    const auto [row, score] = sorted[at];
    writer.write(row.substr(Score::kBytes), score);
    call_.maybe_yield_for_bytes(row.size());
  }
}

void SetOperation::run() {
  if (kind_ == kCardinality) {
    uint64_t count = 0;
    combine([&](ScoredMember) { return ++count != limit_; });
    return write_count(call_, count);
  }
  if (!stores_result_) {
    return write_sorted();
  }
  SortedSet result(call_, call_[1], Collection::kReplace);
  MemberLoader loader(result);
  combine([&](ScoredMember scored) {
    loader.add(scored.member, scored.score.bytes());
    return true;
  });
  loader.flush();
  store_result(call_, result, call_.command.name);
}

}  // namespace

void zunion(Call& call) { SetOperation(call, SetOperation::kUnion).run(); }
void zinter(Call& call) { SetOperation(call, SetOperation::kIntersection).run(); }
void zdiff(Call& call) { SetOperation(call, SetOperation::kDifference).run(); }
void zintercard(Call& call) { SetOperation(call, SetOperation::kCardinality).run(); }

}  // namespace quorate::redis::ordered
