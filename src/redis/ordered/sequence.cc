// SPDX-License-Identifier: Apache-2.0
#include "redis/ordered/sequence.h"

#include <algorithm>

#include "redis/number/score.h"

namespace quorate::redis::ordered {
namespace {

int64_t checked_timeout(int64_t millis) {
  // A timeout that is practically infinite: about 35 years. It can still be added to a time in
  // nanoseconds without overflow.
  constexpr int64_t kInfiniteTimeoutMillis = int64_t{1} << 40;
  Call::require(millis >= 0, "ERR timeout is negative");
  return std::min(millis, kInfiniteTimeoutMillis);
}

}  // namespace

ElementRange normalize_range(int64_t start, int64_t stop, uint64_t size) {
  const auto length = static_cast<int64_t>(size);
  if (start < 0) {
    start = std::max<int64_t>(start + length, 0);
  }
  if (stop < 0) {
    stop += length;
  } else {
    stop = std::min(stop, length - 1);
  }
  if (start > stop) {
    return ElementRange();
  }
  return ElementRange{static_cast<uint64_t>(start), static_cast<uint64_t>(stop - start + 1)};
}

void save_and_notify(Call& call, Collection& collection, KeyspaceEventClass event,
                     std::string_view name) {
  const bool still_exists = collection.save();
  call.notify(event, name, collection.key());
  if (!still_exists) {
    call.notify(KeyspaceEventClass::kGeneric, "del", collection.key());
  }
}

uint64_t parse_at_least(const Call& call, size_t at, int64_t minimum, std::string_view error) {
  const int64_t value = call.integer(at, error);
  Call::require(value >= minimum, error);
  return static_cast<uint64_t>(value);
}

int64_t parse_seconds_timeout(const Call& call, size_t at) {
  const std::optional<Score> seconds = Score::parse(call[at]);
  Call::require(seconds.has_value(), "ERR timeout is not a float or out of range");
  const Score millis = *seconds * Score::of(1000);
  const std::optional<int64_t> integer = millis.to_integer();
  Call::require(integer.has_value() || millis < Score::of(0), "ERR timeout is out of range");
  // Like Redis, round up to milliseconds.
  return checked_timeout(integer.has_value() ? *integer + (Score::of(*integer) < millis ? 1 : 0)
                                             : -1);
}

int64_t parse_millis_timeout(const Call& call, size_t at) {
  return checked_timeout(call.integer(at, "ERR timeout is not an integer or out of range"));
}

SequenceSide parse_side_word(const Call& call, size_t at, std::string_view first,
                             std::string_view last) {
  Call::require(call.is_keyword(at, first) || call.is_keyword(at, last), kSyntaxError);
  return call.is_keyword(at, first) ? SequenceSide::kFirst : SequenceSide::kLast;
}

PopArguments PopArguments::parse_blocking_pop(const Call& call, SequenceSide end) {
  return {.keys = call.arguments.subspan(1, call.size() - 2),
          .end = end,
          .timeout_millis = parse_seconds_timeout(call, call.size() - 1)};
}

PopArguments PopArguments::parse_multi_pop(const Call& call, std::string_view first,
                                           std::string_view last) {
  const bool is_blocking = (call.command.flags & kBlocking) != 0;
  const size_t keys_at = is_blocking ? 3 : 2;
  const uint64_t keys =
      parse_at_least(call, keys_at - 1, 1, "ERR numkeys should be greater than 0");
  const SequenceSide end = parse_side_word(call, keys_at + keys, first, last);
  PopArguments pop{.keys = call.arguments.subspan(keys_at, keys), .end = end, .count = 1};
  if (const size_t at = keys_at + keys + 1; at < call.size()) {
    Call::require(call.is_keyword(at, "count"), kSyntaxError);
    pop.count = parse_at_least(call, at + 1, 1, "ERR count should be greater than 0");
    Call::require(at + 2 == call.size(), kSyntaxError);
  }
  if (is_blocking) {
    pop.timeout_millis = parse_seconds_timeout(call, 1);
  }
  return pop;
}

std::optional<std::string_view> PopArguments::first_existing_key_or_block(Call& call) const {
  for (const std::string_view key : keys) {
    if (call.find(key).found) {
      return key;
    }
  }
  if (timeout_millis.has_value()) {
    call.block({.timeout_millis = *timeout_millis});
  }
  call.reply.null_array();
  return std::nullopt;
}

}  // namespace quorate::redis::ordered
