// SPDX-License-Identifier: Apache-2.0
#include "redis/plain/set.h"

#include <algorithm>
#include <bit>
#include <deque>
#include <map>
#include <utility>

#include "redis/families.h"
#include "redis/plain/parts.h"
#include "redis/reply_budget.h"
#include "state/decimal.h"

namespace quorate::redis::plain {

bool Set::add(std::string_view member) {
  const bool is_new = !has(member);
  if (is_new) {
    put(member, {}, std::nullopt);
  }
  return is_new;
}

bool Set::erase(std::string_view member) {
  const bool is_found = has(member);
  if (is_found) {
    MemberCollection::erase(member, {});
  }
  return is_found;
}

std::vector<int64_t> Set::sorted_intset_members() {
  std::vector<int64_t> numbers;
  for (CollectionRows::Cursor at = members.first(); count <= kIntsetEntriesMax && at.valid();
       at.next()) {
    if (!state::parse_int64(member_of(at.name()), numbers.emplace_back())) {
      return {};
    }
  }
  std::ranges::sort(numbers);
  return numbers;
}

namespace {

// ---- several sets -------------------------------------------------------------------------------

// A callback for each member of a union, intersection or difference. `row` is the name under which
// a set stores the member: its hash, followed by the member. The callback returns false to stop.
using RowCallback = std::function<bool(std::string_view row)>;
using Sets = std::deque<Set>;

// Frees the sets one by one. For a million keys, the destructor would block the event loop.
void close_sets(Call& call, Sets& sets) {
  for (; !sets.empty(); sets.pop_back()) {
    call.maybe_yield_prepaid(1);
  }
}

// Opens each key only once, even if the command repeats it. As in Redis, every repetition still
// counts as a keyspace hit or miss in INFO.
void open_sets(Call& call, Arguments keys, Sets& sets) {
  std::map<std::string_view, bool> exists_by_key;
  for (const std::string_view key : keys) {
    call.maybe_yield(kSeekSteps);
    if (const auto [seen, is_new] = exists_by_key.try_emplace(key); is_new) {
      seen->second = sets.emplace_back(call, key).count > 0;
    } else {
      ++(seen->second ? call.context.lookups.hits : call.context.lookups.misses);
    }
  }
  for (; !exists_by_key.empty(); exists_by_key.erase(exists_by_key.begin())) {
    call.maybe_yield_prepaid(1);
  }
}

// A k-way merge of several sets. Each member is stored as a "row", whose name is the member's hash
// followed by the member. All sets are sorted by that name.
class SetMerger {
 public:
  SetMerger(Call& call, Arguments keys) : call_(call) {
    open_sets(call, keys, sets_);
    for (Set& input_set : sets_) {
      push(inputs_.emplace_back(MergeInput{inputs_.size(), &input_set, input_set.members.first()}));
    }
  }

  void close() {
    heap_.clear();
    inputs_.clear();
    close_sets(call_, sets_);
  }

  [[nodiscard]] bool valid() const { return !heap_.empty(); }
  [[nodiscard]] std::string_view row() const { return heap_.front()->at.name(); }
  // Advances every set to the first member whose stored name (hash, then member) is >=
  // `target_row`.
  void skip_to(std::string_view target_row) {
    while (valid() && row() < target_row) {
      std::ranges::pop_heap(heap_, is_later);
      MergeInput& source = *heap_.back();
      heap_.pop_back();
      source.at.next();
      if (source.at.valid() && source.at.name() < target_row) {
        source.at = source.set->members.at_or_after(target_row);
      }
      push(source);
    }
  }

 private:
  struct MergeInput {
    size_t index;
    Set* set;
    CollectionRows::Cursor at;
  };
  // Ties are broken, so that the charged steps do not depend on the library's heap algorithm.
  static bool is_later(const MergeInput* a, const MergeInput* b) {
    return std::pair(a->at.name(), a->index) > std::pair(b->at.name(), b->index);
  }
  void push(MergeInput& source) {
    if (source.at.valid()) {
      call_.maybe_yield(std::bit_width(heap_.size() + 1) * (1 + source.at.name().size() / 256));
      heap_.push_back(&source);
      std::ranges::push_heap(heap_, is_later);
    }
  }

  Call& call_;
  Sets sets_;
  std::deque<MergeInput> inputs_;
  std::vector<MergeInput*> heap_;
};

void unite(Call& call, Arguments keys, const RowCallback& emit) {
  SetMerger merger(call, keys);
  for (std::string next; merger.valid() && emit(merger.row()); merger.skip_to(next)) {
    next.assign(merger.row()).push_back('\0');
  }
  merger.close();
}

void subtract(Call& call, Arguments keys, const RowCallback& emit) {
  Set first(call, keys[0]);
  SetMerger others(call, keys.subspan(1));
  for (CollectionRows::Cursor at = first.members.first(); at.valid(); at.next()) {
    others.skip_to(at.name());
    if (!(others.valid() && others.row() == at.name()) && !emit(at.name())) {
      break;
    }
  }
  others.close();
}

void intersect(Call& call, Arguments keys, const RowCallback& emit) {
  Sets sets;
  open_sets(call, keys, sets);
  Set& smallest = *std::ranges::min_element(sets, {}, &Set::count);
  std::vector<std::pair<const Set*, AscendingLookup>> others;
  for (const Set& input_set : sets) {
    if (&input_set != &smallest) {
      others.emplace_back(&input_set, AscendingLookup(smallest.count, input_set.count));
    }
  }
  for (CollectionRows::Cursor at = smallest.members.first(); at.valid(); at.next()) {
    const auto contains_member = [&at](auto& other) {
      auto& [set, lookup] = other;
      return lookup.find(set->members, at.name()).has_value();
    };
    if (std::ranges::all_of(others, contains_member) && !emit(at.name())) {
      break;
    }
  }
  close_sets(call, sets);
}

using Combine = void (*)(Call& call, Arguments keys, const RowCallback& emit);

void write_set(Call& call, Combine combine, Arguments keys) {
  ReplyWriter& reply = call.reply;
  const ReplyWriter::Savepoint savepoint = reply.savepoint();
  size_t count = 0;
  std::vector<int64_t> numbers;
  combine(call, keys, [&](std::string_view row) {
    int64_t number = 0;
    if (++count <= kIntsetEntriesMax && state::parse_int64(member_of(row), number)) {
      numbers.push_back(number);
    }
    reply.bulk(member_of(row));
    return true;
  });
  // A small set of integers is returned in ascending order, like an intset in Redis.
  if (numbers.size() == count) {
    reply.roll_back_to(savepoint);
    std::ranges::sort(numbers);
    std::ranges::for_each(numbers, [&](int64_t number) { reply.bulk(std::to_string(number)); });
  }
  reply.insert_set_header(savepoint, count);
}

template <Combine kCombine>
void write_combined(Call& call) {
  write_set(call, kCombine, call.arguments.subspan(1));
}

template <Combine kCombine>
void store_combined(Call& call) {
  Set result(call, call[1], Set::kReplace);
  MemberLoader loader(result);
  call.count_next_lookups();
  kCombine(call, call.arguments.subspan(2), [&](std::string_view row) {
    loader.add(member_of(row), {});
    return true;
  });
  loader.flush();
  call.count_next_lookups(0);  // an empty result looks up the destination to delete it
  save_result(call, result, KeyspaceEventClass::kSet, call.command.name);
}

void sintercard(Call& call) {
  constexpr char kInvalidNumkeysError[] = "ERR numkeys should be greater than 0";
  constexpr char kNegativeLimitError[] = "ERR LIMIT can't be negative";
  const int64_t numkeys = call.integer(1, kInvalidNumkeysError);
  Call::require(numkeys > 0, kInvalidNumkeysError);
  const auto key_count = static_cast<size_t>(numkeys);
  Call::require(key_count <= call.size() - 2,
                "ERR Number of keys can't be greater than number of args");
  int64_t limit = 0;
  for (size_t at = 2 + key_count; at < call.size(); at += 2) {
    Call::require(call.is_keyword(at, "limit"), kSyntaxError);
    limit = call.integer(at + 1, kNegativeLimitError);
    Call::require(limit >= 0, kNegativeLimitError);
  }
  int64_t count = 0;
  intersect(call, call.arguments.subspan(2, key_count), [&](auto) { return ++count != limit; });
  call.reply.integer(count);
}

void keys_of_sintercard(Arguments arguments, KeyUses& uses) {
  add_numkeys_keys(arguments, 1, rights::kRead, uses);
}

// ---- one set ------------------------------------------------------------------------------------

template <bool (Set::*kChange)(std::string_view)>
void change_members(Call& call) {
  Set members(call, call[1]);
  int64_t changed = 0;
  for (const std::string_view member : call.arguments.subspan(2)) {
    changed += (members.*kChange)(member);
  }
  if (changed > 0) {
    save_and_notify_change(call, members, KeyspaceEventClass::kSet, call.command.name);
  }
  call.reply.integer(changed);
}

void smove(Call& call) {
  Set source(call, call[1]);
  if (!source.found()) {
    return call.reply.integer(0);
  }
  Set target(call, call[2]);
  call.reply.integer(source.has(call[3]));
  if (call[1] != call[2] && source.erase(call[3])) {
    save_and_notify_change(call, source, KeyspaceEventClass::kSet, "srem");
    if (target.add(call[3])) {
      save_and_notify_change(call, target, KeyspaceEventClass::kSet, "sadd");
    }
  }
}

// Pops up to `max` random members, as many as fit into the reply, and returns their number.
uint64_t pop_random_members(Call& call, Set& source, uint64_t max) {
  // A million short members would fit into the reply, but not into the work budget.
  constexpr size_t kMemberBytesMin = 32;
  ReplyBudget reply_budget;
  uint64_t count = 0;
  for (; count < max; ++count) {
    const CollectionRows::Cursor at = source.members.at_rank(call.random() % source.count);
    const std::string_view member = member_of(at.name());
    if (!reply_budget.try_add(std::max(bulk_bytes(member), kMemberBytesMin))) {
      break;
    }
    call.reply.bulk(member);
    source.erase(member);
  }
  return count;
}

void spop(Call& call) {
  Call::require(call.size() <= 3, kSyntaxError);
  const bool has_count = call.size() == 3;
  const int64_t requested_count = has_count ? call.integer(2, kNotPositive) : 1;
  Call::require(requested_count >= 0, kNotPositive);
  Set source(call, call[1]);
  const uint64_t count = std::min(static_cast<uint64_t>(requested_count), source.count);
  constexpr uint64_t kFramingBytesMax = 12;
  if (has_count && count == source.count &&
      source.bytes() + count * kFramingBytesMax <= ReplyBudget::kWriteReplyBytesMax) {
    call.count_next_lookups(count > 0 ? 1 : 0);  // Redis counts a hit only if it pops the whole set
    write_set(call, intersect, call.arguments.subspan(1, 1));
    source.count = 0;  // removes the key and its rows
  } else if (has_count) {
    const ReplyWriter::Savepoint savepoint = call.reply.savepoint();
    call.reply.insert_set_header(savepoint, pop_random_members(call, source, count));
  } else if (pop_random_members(call, source, count) == 0) {
    call.reply.null();
  }
  if (count > 0) {
    save_and_notify_change(call, source, KeyspaceEventClass::kSet, "spop");
  }
}

void srandmember(Call& call) {
  Call::require(call.size() <= 3, kSyntaxError);
  const bool has_count = call.size() == 3;
  const int64_t count = has_count ? parse_integer_in_range(call, 2, -INT64_MAX, INT64_MAX) : 1;
  Set source(call, call[1]);
  const std::vector<uint64_t> ranks = random_ranks(call, source.count, count);
  if (has_count) {
    call.reply.array(ranks.size());
  } else if (ranks.empty()) {
    call.reply.null();
  }
  for (const uint64_t rank : ranks) {
    call.reply.bulk(member_of(source.members.at_rank(rank).name()));
  }
}

void scard(Call& call) { call.reply.integer(static_cast<int64_t>(Set(call, call[1]).count)); }

void sismember(Call& call) {
  Set source(call, call[1]);
  for (const std::string_view member : call.arguments.subspan(2)) {
    call.reply.integer(source.has(member));
  }
}

void smismember(Call& call) {
  call.reply.array(call.size() - 2);
  sismember(call);
}

void sscan(Call& call) {
  (void)parse_scan_cursor(call, 2);  // a bad cursor is reported before WRONGTYPE
  Set source(call, call[1]);
  std::vector<int64_t> numbers = source.sorted_intset_members();
  if (numbers.empty()) {
    return scan_members(call, source, [&](auto member, auto) -> size_t {
      call.reply.bulk(member);
      return 1;
    });
  }
  const GlobPattern pattern = parse_scan_options(call, 3, false).pattern;
  std::erase_if(numbers, [&](int64_t number) { return !pattern.matches(std::to_string(number)); });
  call.reply.array(2);
  call.reply.bulk("0");
  call.reply.array(numbers.size());
  for (const int64_t number : numbers) {
    call.reply.bulk(std::to_string(number));
  }
}

constexpr KeyPositions kTargetAndSourceSets = {1, -1, 1, find_target_and_source_keys<1>};

constexpr Command kSetCommands[] = {
    {"sadd", -3, kWriteDenyOomFast | kBlindWrite, kOneKey, "set", "1.0.0", kLevel1,
     "Adds members to a set.", change_members<&Set::add>},
    {"srem", -3, kWrite | kFast | kBlindWrite, kOneKey, "set", "1.0.0", kLevel1,
     "Removes members from a set.", change_members<&Set::erase>},
    {"smove", 4, kWrite | kFast,
     KeyPositions{1, 2, 1, find_source_and_target_keys<kReadWrite>}.using_memory_reserve(), "set",
     "1.0.0", kLevel1, "Moves a member to another set.", smove},
    {"spop", -2, kWrite | kFast, kOneKey, "set", "1.0.0", kLevel1,
     "Removes and returns random members of a set.", spop},
    {"srandmember", -2, kReadOnly, kOneKey, "set", "1.0.0", kLevel1,
     "Returns random members of a set.", srandmember},
    {"scard", 2, kReadFast, kOneKey, "set", "1.0.0", kLevel1, "Counts the members of a set.",
     scard},
    {"sismember", 3, kReadFast, kOneKey, "set", "1.0.0", kLevel1,
     "Checks whether a value is a member of a set.", sismember},
    {"smismember", -3, kReadFast, kOneKey, "set", "6.2.0", kLevel1,
     "Checks for each of several values whether it is a member of a set.", smismember},
    {"smembers", 2, kReadOnly, kOneKey, "set", "1.0.0", kLevel1, "Returns all members of a set.",
     write_combined<intersect>},
    {"sscan", -3, kReadOnly, kOneKey, "set", "2.8.0", kLevel1,
     "Iterates over the members of a set with a cursor.", sscan},
    {"sinter", -2, kReadOnly, kEachKey, "set", "1.0.0", kLevel1,
     "Returns the intersection of sets.", write_combined<intersect>},
    {"sunion", -2, kReadOnly, kEachKey, "set", "1.0.0", kLevel1, "Returns the union of sets.",
     write_combined<unite>},
    {"sdiff", -2, kReadOnly, kEachKey, "set", "1.0.0", kLevel1, "Returns the difference of sets.",
     write_combined<subtract>},
    {"sinterstore", -3, kWriteDenyOom, kTargetAndSourceSets, "set", "1.0.0", kLevel1,
     "Stores the intersection of sets.", store_combined<intersect>},
    {"sunionstore", -3, kWriteDenyOom, kTargetAndSourceSets, "set", "1.0.0", kLevel1,
     "Stores the union of sets.", store_combined<unite>},
    {"sdiffstore", -3, kWriteDenyOom, kTargetAndSourceSets, "set", "1.0.0", kLevel1,
     "Stores the difference of sets.", store_combined<subtract>},
    {"sintercard", -3, kReadOnly, KeyPositions{.find_keys = keys_of_sintercard}, "set", "7.0.0",
     kLevel1, "Returns the number of members in the intersection of sets.", sintercard},
};

}  // namespace
}  // namespace quorate::redis::plain

std::span<const quorate::redis::Command> quorate::redis::set_commands() {
  return plain::kSetCommands;
}
