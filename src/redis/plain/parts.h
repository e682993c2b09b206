// SPDX-License-Identifier: Apache-2.0
// Helpers for the commands in this folder: rights, expiry times, ranges and arithmetic.
#pragma once

#include <array>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>

#include "redis/collection.h"
#include "state/decimal.h"

namespace quorate::redis::plain {

// ---- for KeyPositions::find_keys ----------------------------------------------------------------
template <size_t kTargetAt>
void find_target_and_source_keys(Arguments arguments, KeyUses& uses) {
  uses.push_back({arguments[kTargetAt], rights::kWrite});
  for (const std::string_view source : arguments.subspan(kTargetAt + 1)) {
    uses.push_back({source, rights::kRead});
  }
}
template <uint8_t kSourceRights>
void find_source_and_target_keys(Arguments arguments, KeyUses& uses) {
  uses.push_back({arguments[1], kSourceRights});
  uses.push_back({arguments[2], rights::kWrite});
}

// ---- arguments ----------------------------------------------------------------------------------
[[nodiscard]] int64_t parse_integer_in_range(const Call& call, size_t at, int64_t min, int64_t max);

// The forms of an expiry time, named after the options of SET.
enum class ExpiryFormat : uint8_t { kEx, kPx, kExAt, kPxAt };
[[nodiscard]] constexpr int64_t millis_per_unit(ExpiryFormat format) {
  return format == ExpiryFormat::kEx || format == ExpiryFormat::kExAt ? 1'000 : 1;
}
[[nodiscard]] constexpr bool is_absolute(ExpiryFormat format) {
  return format >= ExpiryFormat::kExAt;
}
// Parses an expiry time, which may be in the past.
[[nodiscard]] Stamp parse_expiry(const Call& call, size_t at, ExpiryFormat format,
                                 bool must_be_positive);

// The half-open range [begin, end).
struct IndexRange {
  uint64_t begin = 0;
  uint64_t end = 0;
};
// Converts the inclusive positions `first` and `last`, as in GETRANGE, to a range within `size`.
// Negative positions count from the end.
[[nodiscard]] IndexRange normalize_range(int64_t first, int64_t last, uint64_t size);

// ---- sums ---------------------------------------------------------------------------------------
inline constexpr char kFloatTooLarge[] =
    "TOOLARGE a float has at most 64 characters, 21 digits before the point and an exponent of 100";

// add_integer() and add_decimal() return `value` plus `delta`. A missing value counts as 0. If the
// value is not a number, the command fails with `error`.
using OptionalValue = std::optional<std::string_view>;
[[nodiscard]] int64_t add_integer(OptionalValue value, int64_t delta,
                                  std::string_view error = state::kNotAnIntegerError);
[[nodiscard]] std::string add_decimal(Call& call, OptionalValue value, std::string_view delta,
                                      std::string_view error);
// Parses a decimal number. Returns nullopt for an infinity. Fails with `error` if the text is not a
// number.
[[nodiscard]] std::optional<state::Decimal> parse_decimal(std::string_view text,
                                                          std::string_view error);

// ---- changes and replies ------------------------------------------------------------------------
[[nodiscard]] inline OptionalValue value_of(const KeyEntry& key) {
  if (!key.found) {
    return OptionalValue();
  }
  return OptionalValue(key.value);
}
void write_value(ReplyWriter& reply, OptionalValue value);
// Writes `part` into a string at `offset`, and returns the string's new size. The string's key is
// the command's first argument, and `key` must be the result of looking it up.
[[nodiscard]] uint64_t overwrite(Call& call, const KeyEntry& key, uint64_t offset,
                                 std::string_view part);

// Collects scattered changes of a string without copying the string, and saves them as one change.
// Bytes past the end read as zeros. The value must stay valid until save().
class StringEditor {
 public:
  explicit StringEditor(std::string_view value) : value_(value) {}

  void set(uint64_t offset, uint8_t byte);
  // Writes the changes to the command's first key, whose string then has `size` bytes.
  // REQUIRES: `size` covers the old value and all changes.
  void save(Call& call, uint64_t size) const;

  [[nodiscard]] uint8_t get(uint64_t offset) const;

 private:
  static constexpr size_t kChunkBytes = 64;

  std::string_view value_;
  std::map<uint64_t, std::array<char, kChunkBytes>> dirty_chunks_;  // the changed ones, by offset
};

// These change a key and send the keyspace notifications. The first three return true if the key
// was changed.
bool delete_key(Call& call, std::string_view key);
bool expire_key(Call& call, std::string_view key, Stamp expires);
bool persist_key(Call& call, std::string_view key);
void save_and_notify_change(Call& call, Collection& collection, KeyspaceEventClass event,
                            std::string_view name);
// Stores the result of a command such as SUNIONSTORE, and replies with its number of elements.
// REQUIRES: `result` was opened with kReplace, so that saving it overwrites the destination key.
void save_result(Call& call, Collection& result, KeyspaceEventClass event, std::string_view name);

}  // namespace quorate::redis::plain
