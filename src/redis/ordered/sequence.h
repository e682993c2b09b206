// SPDX-License-Identifier: Apache-2.0
// Helpers that lists, sorted sets and streams share: iterating over ordered rows from either end,
// and parsing the arguments of pops.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

#include "redis/collection.h"
#include "redis/reply_budget.h"

namespace quorate::redis::ordered {

enum class SequenceSide : uint8_t { kFirst, kLast };

// A range of `count` elements that begins `skip` elements from one end.
struct ElementRange {
  uint64_t skip = 0;
  uint64_t count = 0;
};
// Converts the inclusive indexes `start` and `stop`, as in LRANGE, to an ElementRange. A negative
// index counts from the end.
[[nodiscard]] ElementRange normalize_range(int64_t start, int64_t stop, uint64_t size);

[[nodiscard]] inline CollectionRows::Cursor cursor_at_side(const CollectionRows& rows,
                                                           SequenceSide end) {
  if (end == SequenceSide::kFirst) {
    return rows.first();
  }
  return rows.last();
}
inline void advance_cursor(CollectionRows::Cursor& at, SequenceSide from) {
  from == SequenceSide::kFirst ? at.next() : at.previous();
}

// Calls `visit` with a cursor at each row of `span`. `from` says whether the span is counted from
// the first or the last row. `visit` may erase the current row.
void for_each_row(const CollectionRows& rows, SequenceSide from, ElementRange span,
                  const auto& visit) {
  if (span.count == 0) {
    return;
  }
  CollectionRows::Cursor at =
      span.skip == 0
          ? cursor_at_side(rows, from)
          : rows.at_rank(from == SequenceSide::kFirst ? span.skip : rows.size() - 1 - span.skip);
  for (; at.valid(); advance_cursor(at, from)) {
    visit(at);
    if (--span.count == 0) {
      break;  // skip the last step: after an erase, it would cost a search
    }
  }
}

// Saves a collection and sends the keyspace notification, followed by "del" if it became empty.
void save_and_notify(Call& call, Collection& collection, KeyspaceEventClass event,
                     std::string_view name);

// Parses an integer argument. Fails with `error` if it is malformed or less than `minimum`.
[[nodiscard]] uint64_t parse_at_least(const Call& call, size_t at, int64_t minimum,
                                      std::string_view error);
// These parse the timeout in argument `at`, which the client gives in seconds or in milliseconds
// respectively. Both return milliseconds.
[[nodiscard]] int64_t parse_seconds_timeout(const Call& call, size_t at);
[[nodiscard]] int64_t parse_millis_timeout(const Call& call, size_t at);

// The parsed arguments of a command such as BLPOP or ZMPOP, which pops from the first of `keys`
// that exists.
struct PopArguments {
  Arguments keys;
  SequenceSide end;
  std::optional<uint64_t> count = {};          // set if the reply is a list of elements
  std::optional<int64_t> timeout_millis = {};  // set for blocking commands

  // Parses the arguments "key [key ...] timeout", as in BLPOP.
  [[nodiscard]] static PopArguments parse_blocking_pop(const Call& call, SequenceSide end);
  // Parses the arguments "[timeout] numkeys key ... end [COUNT count]", as in LMPOP and BLMPOP.
  // `first` and `last` are the words for the two ends, such as "left" and "right".
  [[nodiscard]] static PopArguments parse_multi_pop(const Call& call, std::string_view first,
                                                    std::string_view last);
  // Returns the first key that exists. If no key exists, writes a null reply. A blocking command
  // then also blocks the client, which receives that reply if the wait times out.
  [[nodiscard]] std::optional<std::string_view> first_existing_key_or_block(Call& call) const;
  // A blocking pop may take less, because its elements are stored until the client has them.
  [[nodiscard]] ReplyBudget reply_budget() const {
    return timeout_millis.has_value() ? ReplyBudget(limits::kValueBytesMax) : ReplyBudget();
  }
};
[[nodiscard]] SequenceSide parse_side_word(const Call& call, size_t at, std::string_view first,
                                           std::string_view last);

// Finds the keys of a command such as LMPOP (see KeyPositions::find_keys). The argument at index
// kAt is the number of keys, and the keys follow it.
template <size_t kAt, uint8_t kRights>
void find_numkeys_keys(Arguments arguments, KeyUses& uses) {
  add_numkeys_keys(arguments, kAt, kRights, uses);
}
// Finds the keys of a command (see KeyPositions::find_keys) whose first two arguments are keys.
template <uint8_t kFirstRights, uint8_t kSecondRights>
void find_two_keys(Arguments arguments, KeyUses& uses) {
  uses.push_back({arguments[1], kFirstRights});
  uses.push_back({arguments[2], kSecondRights});
}
inline constexpr KeyPositions kKeysBeforeTimeout = {1, -2, 1};
inline constexpr KeyPositions kPoppedKeys = {.find_keys = find_numkeys_keys<1, kReadWrite>};
inline constexpr KeyPositions kPoppedKeysAfterTimeout = {.find_keys =
                                                             find_numkeys_keys<2, kReadWrite>};
inline constexpr KeyPositions kTargetAndSource = {1, 2, 1,
                                                  find_two_keys<rights::kWrite, rights::kRead>};

inline void write_count(Call& call, uint64_t count) {
  call.reply.integer(static_cast<int64_t>(count));
}

}  // namespace quorate::redis::ordered
