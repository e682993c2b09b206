// SPDX-License-Identifier: Apache-2.0
// The commands on lists.
#include <algorithm>
#include <string>
#include <utility>
#include <vector>

#include "redis/families.h"
#include "redis/ordered/list.h"

namespace quorate::redis::ordered {
namespace {

constexpr std::string_view push_event_name(SequenceSide end) {
  return end == SequenceSide::kFirst ? "lpush" : "rpush";
}
constexpr std::string_view pop_event_name(SequenceSide end) {
  return end == SequenceSide::kFirst ? "lpop" : "rpop";
}
SequenceSide parse_side(const Call& call, size_t at) {
  return parse_side_word(call, at, "left", "right");
}
SequenceSide side_by_sign(int64_t number) {
  return number < 0 ? SequenceSide::kLast : SequenceSide::kFirst;
}
uint64_t magnitude(int64_t number) {
  if (number < 0) {
    return -static_cast<uint64_t>(number);
  }
  return static_cast<uint64_t>(number);
}

// ---- the ends -----------------------------------------------------------------------------------

template <SequenceSide kEnd, bool kCreateIfMissing>
void lpush(Call& call) {
  List list(call, call[1]);
  if (kCreateIfMissing || list.found()) {
    for (const std::string_view element : call.arguments.subspan(2)) {
      list.push(kEnd, element);
    }
    save_and_notify(call, list, KeyspaceEventClass::kList, push_event_name(kEnd));
  }
  write_count(call, list.count);
}

// Returns how many of the requested elements fit into the reply.
uint64_t count_to_pop(List& list, const PopArguments& pop) {
  // The framing, and the digits of a packed integer.
  constexpr uint64_t kReplyOverheadBytesMax = 32;
  const uint64_t requested_count = std::min(pop.count.value_or(1), list.count);
  ReplyBudget reply_budget = pop.reply_budget();
  if (requested_count <= 1 ||
      list.bytes() + requested_count * kReplyOverheadBytesMax <= reply_budget.bytes_left()) {
    return requested_count;
  }
  uint64_t count = 0;
  list.search(pop.end, [&](std::string_view element) {
    return !reply_budget.try_add(bulk_bytes(element)) || ++count == requested_count;
  });
  return count;
}

void pop_elements(Call& call, List& list, const PopArguments& pop) {
  const uint64_t count = count_to_pop(list, pop);
  if (pop.count.has_value()) {
    call.reply.array(count);
  }
  const Stamp expires = list.expires;
  std::vector<std::string> unacked;
  list.pop(pop.end, count, [&](std::string_view element) {
    call.reply.bulk(element);
    if (pop.timeout_millis.has_value()) {
      unacked.emplace_back(element);
    }
  });
  save_and_notify(call, list, KeyspaceEventClass::kList, pop_event_name(pop.end));
  if (!unacked.empty()) {
    std::vector<std::string_view> words = {push_event_name(pop.end), list.key()};
    words.insert(words.end(), unacked.rbegin(), unacked.rend());
    call.add_unacked_pop(words, expires);
  }
}

template <SequenceSide kEnd>
void lpop(Call& call) {
  if (call.size() > 3) {
    Call::fail(wrong_arity_error(call.command.name));
  }
  PopArguments pop{.keys = {}, .end = kEnd};
  if (call.size() == 3) {
    pop.count = parse_at_least(call, 2, 0, kNotPositive);
  }
  List list(call, call[1]);
  if (!list.found()) {
    if (pop.count.has_value()) {
      call.reply.null_array();
    } else {
      call.reply.null();
    }
  } else if (pop.count == 0) {
    call.reply.array(0);
  } else {
    pop_elements(call, list, pop);
  }
}

void pop_first_nonempty_list(Call& call, const PopArguments& pop) {
  if (const std::optional<std::string_view> key = pop.first_existing_key_or_block(call)) {
    List list(call, *key);
    call.reply.array(2);
    call.reply.bulk(*key);
    pop_elements(call, list, pop);
  }
}

template <SequenceSide kEnd>
void blpop(Call& call) {
  pop_first_nonempty_list(call, PopArguments::parse_blocking_pop(call, kEnd));
}

void lmpop(Call& call) {
  pop_first_nonempty_list(call, PopArguments::parse_multi_pop(call, "left", "right"));
}

void move_element(Call& call, SequenceSide from, SequenceSide to) {
  const bool is_blocking = (call.command.flags & kBlocking) != 0;
  const int64_t timeout_millis = is_blocking ? parse_seconds_timeout(call, call.size() - 1) : 0;
  List source(call, call[1]);
  if (!source.found()) {
    if (!is_blocking || !call.context.may_block) {
      return call.reply.null();
    }
    call.block({.timeout_millis = timeout_millis});
    return call.reply.null_array();
  }
  std::optional<List> distinct_target;
  List& target = call[2] == call[1] ? source : distinct_target.emplace(call, call[2]);
  std::string element;
  source.pop(from, 1, [&](std::string_view popped) { element = popped; });
  target.push(to, element);
  save_and_notify(call, target, KeyspaceEventClass::kList, push_event_name(to));
  if (distinct_target.has_value()) {
    save_and_notify(call, source, KeyspaceEventClass::kList, pop_event_name(from));
  } else {
    call.notify(KeyspaceEventClass::kList, pop_event_name(from), source.key());
  }
  call.reply.bulk(element);
}

void lmove(Call& call) { move_element(call, parse_side(call, 3), parse_side(call, 4)); }
void rpoplpush(Call& call) { move_element(call, SequenceSide::kLast, SequenceSide::kFirst); }

// ---- by index -----------------------------------------------------------------------------------

void llen(Call& call) { write_count(call, List(call, call[1]).count); }

void lindex(Call& call) {
  List list(call, call[1]);
  const int64_t index = list.found() ? call.integer(2) : 0;
  const ElementRange span = normalize_range(index, index, list.count);
  if (span.count == 0) {
    return call.reply.null();
  }
  list.for_each(span, [&](std::string_view element) { call.reply.bulk(element); });
}

void lset(Call& call) {
  List list(call, call[1]);
  Call::require(list.found(), kNoSuchKey);
  const ElementRange span = normalize_range(call.integer(2), call.integer(2), list.count);
  Call::require(span.count > 0, "ERR index out of range");
  list.set(span.skip, call[3]);
  save_and_notify(call, list, KeyspaceEventClass::kList, "lset");
  call.reply.ok();
}

void lrange(Call& call) {
  const int64_t start = call.integer(2);
  const int64_t stop = call.integer(3);
  List list(call, call[1]);
  const ElementRange span = normalize_range(start, stop, list.count);
  call.reply.array(span.count);
  list.for_each(span, [&](std::string_view element) { call.reply.bulk(element); });
}

void ltrim(Call& call) {
  const int64_t start = call.integer(2);
  const int64_t stop = call.integer(3);
  List list(call, call[1]);
  const ElementRange kept = normalize_range(start, stop, list.count);
  if (kept.count == 0) {
    list.count = 0;  // removes the key; its rows are freed in the background
  } else {
    list.trim(SequenceSide::kFirst, kept.skip);
    list.trim(SequenceSide::kLast, list.count - kept.count);
  }
  if (list.found()) {
    save_and_notify(call, list, KeyspaceEventClass::kList, "ltrim");
  }
  call.reply.ok();
}

// ---- by value -----------------------------------------------------------------------------------

void linsert(Call& call) {
  const SequenceSide side = parse_side_word(call, 2, "before", "after");
  List list(call, call[1]);
  uint64_t index = 0;
  list.search(SequenceSide::kFirst, [&](std::string_view element) {
    const bool is_pivot = element == call[3];
    if (!is_pivot) {
      ++index;
    }
    return is_pivot;
  });
  if (index == list.count) {
    return call.reply.integer(list.found() ? -1 : 0);
  }
  list.insert(side == SequenceSide::kFirst ? index : index + 1, call[4]);
  save_and_notify(call, list, KeyspaceEventClass::kList, "linsert");
  write_count(call, list.count);
}

void lrem(Call& call) {
  const int64_t signed_count = call.integer(2);
  List list(call, call[1]);
  const uint64_t removed =
      list.erase(side_by_sign(signed_count),
                 signed_count == 0 ? UINT64_MAX : magnitude(signed_count), call[3]);
  if (removed > 0) {
    save_and_notify(call, list, KeyspaceEventClass::kList, "lrem");
  }
  write_count(call, removed);
}

void lpos(Call& call) {
  int64_t rank = 1;
  std::optional<uint64_t> match_limit;  // 0: all
  uint64_t visits_max = 0;              // 0: all
  for (size_t at = 3; at < call.size(); at += 2) {
    if (call.is_keyword(at, "rank")) {
      rank = call.integer(at + 1);
      Call::require(rank != INT64_MIN,
                    "ERR value is out of range, value must between -9223372036854775807 and "
                    "9223372036854775807");
      Call::require(rank != 0,
                    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the "
                    "second ... or use negative to start from the end of the list");
    } else if (call.is_keyword(at, "count")) {
      match_limit = parse_at_least(call, at + 1, 0, "ERR COUNT can't be negative");
    } else {
      Call::require(call.is_keyword(at, "maxlen"), kSyntaxError);
      visits_max = parse_at_least(call, at + 1, 0, "ERR MAXLEN can't be negative");
    }
  }
  List list(call, call[1]);
  const SequenceSide from = side_by_sign(rank);
  const ReplyWriter::Savepoint savepoint = call.reply.savepoint();
  uint64_t matches = 0;
  uint64_t written = 0;
  uint64_t visits = 0;
  list.search(from, [&](std::string_view element) {
    if (element == call[2] && ++matches >= magnitude(rank)) {
      write_count(call, from == SequenceSide::kFirst ? visits : list.count - 1 - visits);
      if (++written == match_limit.value_or(1)) {
        return true;
      }
    }
    return ++visits == visits_max;
  });
  if (match_limit.has_value()) {
    call.reply.insert_array_header(savepoint, written);
  } else if (written == 0) {
    call.reply.null();
  }
}

constexpr KeyPositions kSourceAndTarget = {.first = 1,
                                           .last = 2,
                                           .step = 1,
                                           .find_keys = find_two_keys<kReadWrite, rights::kWrite>,
                                           .uses_memory_reserve = true};
constexpr uint32_t kBlockingWriteFlags = kWrite | kBlocking;

constexpr Command kListCommands[] = {
    {"lpush", -3, kWriteDenyOomFast | kBlindWrite, kOneKey, "list", "1.0.0", kLevel1,
     "Prepends elements to a list, and creates the list if needed.",
     lpush<SequenceSide::kFirst, true>},
    {"rpush", -3, kWriteDenyOomFast | kBlindWrite, kOneKey, "list", "1.0.0", kLevel1,
     "Appends elements to a list, and creates the list if needed.",
     lpush<SequenceSide::kLast, true>},
    {"lpushx", -3, kWriteDenyOomFast | kBlindWrite, kOneKey, "list", "2.2.0", kLevel1,
     "Prepends elements to a list, only if the list exists.", lpush<SequenceSide::kFirst, false>},
    {"rpushx", -3, kWriteDenyOomFast | kBlindWrite, kOneKey, "list", "2.2.0", kLevel1,
     "Appends elements to a list, only if the list exists.", lpush<SequenceSide::kLast, false>},
    {"lpop", -2, kWrite | kFast, kOneKey, "list", "1.0.0", kLevel1,
     "Removes and returns the first elements of a list.", lpop<SequenceSide::kFirst>},
    {"rpop", -2, kWrite | kFast, kOneKey, "list", "1.0.0", kLevel1,
     "Removes and returns the last elements of a list.", lpop<SequenceSide::kLast>},
    {"blpop", -3, kBlockingWriteFlags, kKeysBeforeTimeout, "list", "2.0.0", kLevel1,
     "Pops the first element of the first non-empty list. Blocks if all are empty.",
     blpop<SequenceSide::kFirst>},
    {"brpop", -3, kBlockingWriteFlags, kKeysBeforeTimeout, "list", "2.0.0", kLevel1,
     "Pops the last element of the first non-empty list. Blocks if all are empty.",
     blpop<SequenceSide::kLast>},
    {"lmpop", -4, kWrite, kPoppedKeys, "list", "7.0.0", kLevel1,
     "Removes and returns elements from the first non-empty list.", lmpop},
    {"blmpop", -5, kWrite | kBlocking, kPoppedKeysAfterTimeout, "list", "7.0.0", kLevel1,
     "Like LMPOP, but blocks if all lists are empty.", lmpop},
    {"lmove", 5, kWriteDenyOom, kSourceAndTarget, "list", "6.2.0", kLevel1,
     "Pops an element from one list, pushes it to another, and returns it.", lmove},
    {"blmove", 6, kWriteDenyOom | kBlockingWriteFlags, kSourceAndTarget, "list", "6.2.0", kLevel1,
     "Like LMOVE, but blocks if the source list is empty.", lmove},
    {"rpoplpush", 3, kWriteDenyOom, kSourceAndTarget, "list", "1.2.0", kLevel1,
     "Pops the last element of one list, prepends it to another, and returns it.", rpoplpush},
    {"brpoplpush", 4, kWriteDenyOom | kBlockingWriteFlags, kSourceAndTarget, "list", "2.2.0",
     kLevel1, "Like RPOPLPUSH, but blocks if the source list is empty.", rpoplpush},
    {"llen", 2, kReadFast, kOneKey, "list", "1.0.0", kLevel1, "Counts the elements of a list.",
     llen},
    {"lindex", 3, kReadOnly, kOneKey, "list", "1.0.0", kLevel1,
     "Returns the element at an index of a list.", lindex},
    {"lset", 4, kWriteDenyOom | kBlindWrite, kOneKey, "list", "1.0.0", kLevel1,
     "Replaces the element at an index of a list.", lset},
    {"lrange", 4, kReadOnly, kOneKey, "list", "1.0.0", kLevel1,
     "Returns the list elements between two indexes.", lrange},
    {"ltrim", 4, kWrite | kBlindWrite, kOneKey, "list", "1.0.0", kLevel1,
     "Removes all elements of a list outside a range of indexes.", ltrim},
    {"linsert", 5, kWriteDenyOom | kBlindWrite, kOneKey, "list", "2.2.0", kLevel1,
     "Inserts an element into a list, before or after another element.", linsert},
    {"lrem", 4, kWrite | kBlindWrite, kOneKey, "list", "1.0.0", kLevel1,
     "Removes elements that equal a given value from a list.", lrem},
    {"lpos", -3, kReadOnly, kOneKey, "list", "6.0.6", kLevel1,
     "Returns the indexes of matching elements in a list.", lpos},
};

}  // namespace
}  // namespace quorate::redis::ordered

std::span<const quorate::redis::Command> quorate::redis::list_commands() {
  return ordered::kListCommands;
}
