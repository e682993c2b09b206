// SPDX-License-Identifier: Apache-2.0
#include "redis/plain/parts.h"

#include <algorithm>
#include <vector>

#include "base/format.h"
#include "base/limits.h"
#include "redis/number/score.h"
#include "state/decimal.h"

namespace quorate::redis::plain {
namespace {

bool is_infinite(std::string_view text) {
  text.remove_prefix(text.starts_with('+') || text.starts_with('-') ? 1 : 0);
  return equals_ignore_case(text, "inf") || equals_ignore_case(text, "infinity");
}

}  // namespace

int64_t parse_integer_in_range(const Call& call, size_t at, int64_t min, int64_t max) {
  const int64_t number = call.integer(at);
  if (number < min || number > max) {
    Call::fail(str_format("ERR value is out of range, value must between {} and {}", min, max));
  }
  return number;
}

Stamp parse_expiry(const Call& call, size_t at, ExpiryFormat format, bool must_be_positive) {
  const int64_t number = call.integer(at);
  if (is_absolute(format)) {
    call.require_accurate_clock();
  }
  const Stamp base = is_absolute(format) ? Stamp() : call.now();
  int64_t millis = 0;
  if (__builtin_mul_overflow(number, millis_per_unit(format), &millis) ||
      millis > INT64_MAX - base.millis() || (must_be_positive && number <= 0)) {
    Call::fail(str_format("ERR invalid expire time in '{}' command", call.command.name));
  }
  Call::require(millis <= kExpiryMillisMax - base.millis(),
                "TOOLARGE a key expires in the year 9999 at the latest");
  if (millis < 0) {
    return Stamp();
  }
  return Stamp::from_micros(base.micros() + millis * 1'000);
}

IndexRange normalize_range(int64_t first, int64_t last, uint64_t size) {
  const auto resolve_index = [size](int64_t position) {
    const int64_t from_start = position < 0 ? position + static_cast<int64_t>(size) : position;
    return static_cast<uint64_t>(std::max<int64_t>(from_start, 0));
  };
  const uint64_t end = std::min(resolve_index(last) + 1, size);
  return {std::min(resolve_index(first), end), end};
}

int64_t add_integer(OptionalValue value, int64_t delta, std::string_view error) {
  const Result<int64_t> sum = state::add_to_integer_text(value.value_or("0"), delta, error);
  if (!sum.ok()) {
    Call::fail("ERR " + sum.status().message());
  }
  return *sum;
}

// Parses a decimal number. Returns nothing for infinity. Fails the command with `error` if the text
// is not a number, and with TOOLARGE if the number is valid in Redis but does not fit a Decimal.
std::optional<state::Decimal> parse_decimal(std::string_view text, std::string_view error) {
  if (state::Decimal number; state::Decimal::parse(text, number)) {
    return number;
  }
  const bool is_number = !text.empty() && text.front() > ' ' && !text.contains('\0') &&
                         Score::parse(text, Score::kBound).has_value();
  Call::require(is_infinite(text), is_number ? kFloatTooLarge : error);
  return std::nullopt;
}

std::string add_decimal(Call& call, OptionalValue value, std::string_view delta,
                        std::string_view error) {
  call.maybe_yield(Score::steps_to_parse(value.value_or("")));
  std::optional<state::Decimal> sum = parse_decimal(value.value_or("0"), error);
  const std::optional<state::Decimal> increment = parse_decimal(delta, kNotAFloat);
  Call::require(sum.has_value() && increment.has_value(),
                "ERR increment would produce NaN or Infinity");
  Call::require(sum->add(*increment), kFloatTooLarge);
  return sum->text();
}

void write_value(ReplyWriter& reply, OptionalValue value) {
  if (value.has_value()) {
    reply.bulk(*value);
  } else {
    reply.null();
  }
}

uint64_t overwrite(Call& call, const KeyEntry& key, uint64_t offset, std::string_view part) {
  const StringPatch patch{offset, part};
  call.patch_string(call[1], {&patch, 1});
  return std::max(key.bytes, patch.end());
}

void StringEditor::set(uint64_t offset, uint8_t byte) {
  const uint64_t begin = offset - offset % kChunkBytes;
  const auto [chunk, is_new] = dirty_chunks_.try_emplace(begin);
  if (is_new && begin < value_.size()) {
    value_.copy(chunk->second.data(), kChunkBytes, begin);
  }
  chunk->second[offset - begin] = static_cast<char>(byte);
}

void StringEditor::save(Call& call, uint64_t size) const {
  std::vector<StringPatch> patches;
  if (size > value_.size()) {
    patches.push_back({size, {}});
  }
  for (const auto& [begin, bytes] : dirty_chunks_) {
    patches.push_back({begin, {bytes.data(), std::min<size_t>(kChunkBytes, size - begin)}});
  }
  call.patch_string(call[1], patches);
}

uint8_t StringEditor::get(uint64_t offset) const {
  if (const auto chunk = dirty_chunks_.find(offset - offset % kChunkBytes);
      chunk != dirty_chunks_.end()) {
    return static_cast<uint8_t>(chunk->second[offset % kChunkBytes]);
  }
  if (offset >= value_.size()) {
    return 0;
  }
  return static_cast<uint8_t>(value_[offset]);
}

bool delete_key(Call& call, std::string_view key) {
  const bool was_found = call.remove(key);
  if (was_found) {
    call.notify(KeyspaceEventClass::kGeneric, "del", key);
  }
  return was_found;
}

bool expire_key(Call& call, std::string_view key, Stamp expires) {
  const bool was_found = call.expire(key, expires);
  if (was_found) {
    call.notify(KeyspaceEventClass::kGeneric, expires <= call.now() ? "del" : "expire", key);
  }
  return was_found;
}

bool persist_key(Call& call, std::string_view key) {
  const KeyEntry old = call.find(key);
  if (!old.found || old.expires == Stamp::never()) {
    return false;
  }
  call.expire(key, Stamp::never());
  call.notify(KeyspaceEventClass::kGeneric, "persist", key);
  return true;
}

void save_and_notify_change(Call& call, Collection& collection, KeyspaceEventClass event,
                            std::string_view name) {
  const bool still_exists = collection.save();
  call.notify(event, name, collection.key());
  if (!still_exists) {
    call.notify(KeyspaceEventClass::kGeneric, "del", collection.key());
  }
}

void save_result(Call& call, Collection& result, KeyspaceEventClass event, std::string_view name) {
  if (result.count == 0) {
    delete_key(call, result.key());
  } else {
    save_and_notify_change(call, result, event, name);
  }
  call.reply.integer(static_cast<int64_t>(result.count));
}

}  // namespace quorate::redis::plain
