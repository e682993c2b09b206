// SPDX-License-Identifier: Apache-2.0
// The commands on the bits of strings. Bit 0 is the highest bit of the first byte.
#include <algorithm>
#include <array>
#include <cstring>
#include <functional>
#include <vector>

#include "base/format.h"
#include "redis/families.h"
#include "redis/plain/parts.h"
#include "state/decimal.h"

namespace quorate::redis::plain {
namespace {

// Bits past the end read as zeros.
bool bit_at(std::string_view value, uint64_t offset) {
  return offset / 8 < value.size() && (value[offset / 8] & 0x80 >> offset % 8) != 0;
}

// Parses a bit offset. BITFIELD also accepts "#N", which means N * `width`, where `width` is the
// size of the field in bits. Other commands pass no `width`.
uint64_t bit_offset(std::string_view text, int64_t width = 0) {
  const bool is_in_field_widths = width > 0 && text.starts_with('#');
  const int64_t factor = is_in_field_widths ? width : 1;
  int64_t number = 0;
  Call::require(state::parse_int64(text.substr(is_in_field_widths), number) && number >= 0 &&
                    number <= int64_t{UINT32_MAX} / factor,
                "ERR bit offset is not an integer or out of range");
  return static_cast<uint64_t>(number * factor);
}

void getbit(Call& call) {
  const uint64_t offset = bit_offset(call[2]);
  call.reply.integer(bit_at(call.peek_string(call[1]).value, offset));
}

void setbit(Call& call) {
  const uint64_t offset = bit_offset(call[2]);
  Call::require(call[3] == "0" || call[3] == "1", "ERR bit is not an integer or out of range");
  const bool bit = call[3] == "1";
  const KeyEntry key = call.peek_string(call[1]);
  call.reply.integer(bit_at(key.value, offset));
  if (offset / 8 >= key.value.size() || bit_at(key.value, offset) != bit) {
    const int old_byte = offset / 8 < key.value.size() ? key.value[offset / 8] : 0;
    const int mask = 0x80 >> offset % 8;
    const auto byte = static_cast<char>(bit ? old_byte | mask : old_byte & ~mask);
    (void)overwrite(call, key, offset / 8, {&byte, 1});
    call.notify(KeyspaceEventClass::kString, "setbit", call[1]);
  }
}

// ---- ranges -------------------------------------------------------------------------------------

// Parses the optional BIT|BYTE argument at `at`, and returns the number of bits per position.
uint64_t parse_unit(const Call& call, size_t at) {
  Call::require(at >= call.size() || call.is_keyword(at, "bit") || call.is_keyword(at, "byte"),
                kSyntaxError);
  return call.is_keyword(at, "bit") ? 1 : 8;
}

IndexRange bit_span(int64_t first, int64_t last, uint64_t unit, std::string_view value) {
  const IndexRange span = normalize_range(first, last, value.size() * 8 / unit);
  return {span.begin * unit, span.end * unit};
}

uint64_t word_at(const char* at) {
  uint64_t word = 0;
  std::memcpy(&word, at, sizeof(word));
  return word;
}

// Returns the first whole bytes of a range of bits, and charges for reading them. The result is
// empty if the range does not begin with a whole byte.
std::string_view leading_whole_bytes(Call& call, std::string_view value, IndexRange span) {
  constexpr uint64_t kBlockBytesMax = 4 * 1024;
  if (span.begin % 8 != 0) {
    return {};
  }
  const uint64_t bytes = std::min((span.end - span.begin) / 8, kBlockBytesMax);
  call.maybe_yield(bytes / 128);
  return value.substr(span.begin / 8, bytes);
}

[[gnu::always_inline]] inline int64_t count_ones(std::string_view bytes) {
  int64_t count = 0;
  const size_t words = bytes.size() / 8;
#pragma GCC unroll 4
  for (size_t word = 0; word < words; ++word) {
    count += __builtin_popcountll(word_at(bytes.data() + word * 8));
  }
  for (const char byte : bytes.substr(words * 8)) {
    count += __builtin_popcount(static_cast<uint8_t>(byte));
  }
  return count;
}

#if defined(__x86_64__)
// Baseline x86-64 lacks this instruction, and would call a library function for each word.
[[gnu::target("popcnt")]] int64_t count_ones_with_popcnt(std::string_view bytes) {
  return count_ones(bytes);
}
#endif

int64_t popcount_bytes(std::string_view bytes) {
#if defined(__x86_64__)
  if (__builtin_cpu_supports("popcnt") != 0) {
    return count_ones_with_popcnt(bytes);
  }
#endif
  return count_ones(bytes);
}

// Returns how many bytes at the beginning consist only of the bit `bit`.
size_t count_leading_bytes(std::string_view bytes, bool bit) {
  const uint64_t word = bit ? UINT64_MAX : 0;
  size_t at = 0;
  while (at + 8 <= bytes.size() && word_at(bytes.data() + at) == word) {
    at += 8;
  }
  return std::min(bytes.find_first_not_of(static_cast<char>(word), at), bytes.size());
}

// BITCOUNT and BITPOS validate their range before they look up the key, as in Redis 7.4, so an
// invalid range is an error even if the key is missing.
void bitcount(Call& call) {
  const bool has_range = call.size() > 2;
  Call::require(!has_range || call.size() == 4 || call.size() == 5, kSyntaxError);
  const int64_t first = has_range ? call.integer(2) : 0;
  const int64_t last = has_range ? call.integer(3) : -1;
  const uint64_t unit = parse_unit(call, 4);
  const KeyEntry key = call.peek_string(call[1]);
  IndexRange span =
      first < 0 && first > last ? IndexRange() : bit_span(first, last, unit, key.value);
  int64_t count = 0;
  while (span.begin < span.end) {
    if (const std::string_view block = leading_whole_bytes(call, key.value, span); !block.empty()) {
      count += popcount_bytes(block);
      span.begin += block.size() * 8;
    } else {
      count += bit_at(key.value, span.begin++);
    }
  }
  call.reply.integer(count);
}

void bitpos(Call& call) {
  const int64_t target_bit = call.integer(2);
  Call::require(target_bit == 0 || target_bit == 1, "ERR The bit argument must be 1 or 0.");
  const bool has_last = call.size() > 4;
  Call::require(call.size() <= 6, kSyntaxError);
  const int64_t first = call.size() > 3 ? call.integer(3) : 0;
  const uint64_t unit = parse_unit(call, 5);
  const int64_t last = has_last ? call.integer(4) : -1;
  const KeyEntry key = call.peek_string(call[1]);
  if (!key.found) {
    return call.reply.integer(-target_bit);
  }
  IndexRange span = bit_span(first, last, unit, key.value);
  // If the client gave no end position, the string is treated as if zeros followed it. A search for
  // a 0 bit then succeeds just past the end at the latest.
  const bool may_match_past_end = target_bit == 0 && !has_last && span.begin < span.end;
  while (span.begin < span.end && bit_at(key.value, span.begin) != (target_bit == 1)) {
    const size_t skipped =
        count_leading_bytes(leading_whole_bytes(call, key.value, span), target_bit == 0);
    span.begin += std::max<uint64_t>(skipped * 8, 1);
  }
  call.reply.integer(span.begin < span.end || may_match_past_end ? static_cast<int64_t>(span.begin)
                                                                 : -1);
}

// Sets each byte of `target` to the result of `operation` on it and the same byte of `source`.
void combine_bytes(char* target, std::string_view source, auto operation) {
  size_t at = 0;
  for (; at + 8 <= source.size(); at += 8) {
    const uint64_t word = operation(word_at(target + at), word_at(source.data() + at));
    std::memcpy(target + at, &word, sizeof(word));
  }
  for (; at < source.size(); ++at) {
    target[at] = static_cast<char>(operation(target[at], source[at]));
  }
}

enum class BitOperator : uint8_t { kAnd, kOr, kXor, kNot, kDiff, kDiff1, kAndOr, kOne };

std::optional<BitOperator> find_bit_operator(std::string_view word) {
  constexpr std::array<std::string_view, 8> kNames = {"and",  "or",    "xor",   "not",
                                                      "diff", "diff1", "andor", "one"};
  const auto name = std::ranges::find_if(
      kNames, [&](auto candidate) { return equals_ignore_case(word, candidate); });
  if (name == kNames.end()) {
    return std::nullopt;
  }
  return static_cast<BitOperator>(name - kNames.begin());
}

uint8_t level_of_bitop(Arguments arguments) {
  return (find_bit_operator(arguments[1]) >= BitOperator::kDiff ? kLevel2 : kLevel1).number();
}

constexpr auto kAndNot = [](auto kept, auto cleared) { return kept & ~cleared; };

std::string_view source_bits(Call& call, std::string_view key) {
  call.count_next_lookups(1);
  return call.find_string(key).value;
}

// Computes AND, OR, XOR or NOT.
std::string fold_bits(Call& call, BitOperator operation, Arguments keys) {
  const bool is_and = operation == BitOperator::kAnd;
  const bool is_not = operation == BitOperator::kNot;
  Call::require(!is_not || keys.size() == 1,
                "ERR BITOP NOT must be called with a single source key.");
  std::string result;
  size_t max_size = 0;
  for (size_t at = 0; at < keys.size(); ++at) {
    const std::string_view value = source_bits(call, keys[at]);
    max_size = std::max(max_size, value.size());
    // AND gives zeros beyond the shortest source, so those bytes need not be computed. NOT is
    // computed as an XOR with 0xff bytes.
    const bool shrinks = is_and && at > 0;
    result.resize(shrinks ? std::min(result.size(), value.size()) : max_size,
                  is_and || is_not ? '\xff' : '\0');
    const std::string_view source = value.substr(0, result.size());
    if (is_and) {
      combine_bytes(result.data(), source, std::bit_and());
    } else if (operation == BitOperator::kOr) {
      combine_bytes(result.data(), source, std::bit_or());
    } else {
      combine_bytes(result.data(), source, std::bit_xor());
    }
    call.maybe_yield(source.size() / 32);
  }
  result.resize(max_size);
  return result;
}

// Computes DIFF, DIFF1 or ANDOR, which combine the first source with the OR of the others.
std::string combine_first_with_others(Call& call, BitOperator operation, Arguments keys) {
  if (keys.size() < 2) {
    Call::fail(str_format("ERR BITOP {} must be called with at least two source keys.",
                          upper_case(call[1])));
  }
  std::string first(source_bits(call, keys.front()));
  call.maybe_yield_for_bytes(first.size());
  std::string others = fold_bits(call, BitOperator::kOr, keys.subspan(1));
  first.resize(std::max(first.size(), others.size()));
  others.resize(first.size());
  call.maybe_yield(first.size() / 32);
  if (operation == BitOperator::kDiff1) {
    first.swap(others);
  }
  if (operation == BitOperator::kAndOr) {
    combine_bytes(first.data(), others, std::bit_and());
  } else {
    combine_bytes(first.data(), others, kAndNot);
  }
  return first;
}

// Computes ONE: the bits that are set in exactly one source.
std::string bits_set_in_exactly_one(Call& call, Arguments keys) {
  std::string seen;
  std::string repeated;
  std::string overlap;
  for (const std::string_view key : keys) {
    const std::string_view source = source_bits(call, key);
    seen.resize(std::max(seen.size(), source.size()));
    repeated.resize(seen.size());
    overlap.assign(seen, 0, source.size());
    combine_bytes(overlap.data(), source, std::bit_and());
    combine_bytes(repeated.data(), overlap, std::bit_or());
    combine_bytes(seen.data(), source, std::bit_or());
    call.maybe_yield(source.size() / 16);
  }
  combine_bytes(seen.data(), repeated, kAndNot);
  return seen;
}

std::string bitop_result(Call& call, BitOperator operation, Arguments keys) {
  switch (operation) {
    case BitOperator::kDiff:
    case BitOperator::kDiff1:
    case BitOperator::kAndOr: return combine_first_with_others(call, operation, keys);
    case BitOperator::kOne: return bits_set_in_exactly_one(call, keys);
    default: return fold_bits(call, operation, keys);
  }
}

void bitop(Call& call) {
  const std::optional<BitOperator> operation = find_bit_operator(call[1]);
  Call::require(operation.has_value() && level_of_bitop(call.arguments) <= call.context.level,
                kSyntaxError);
  const std::string result = bitop_result(call, *operation, call.arguments.subspan(3));
  if (result.empty()) {
    delete_key(call, call[2]);
  } else {
    call.put_string(call[2], result, Stamp::never());
    call.notify(KeyspaceEventClass::kString, "set", call[2]);
  }
  call.reply.integer(std::ssize(result));
}

// ---- fields -------------------------------------------------------------------------------------

using Int128 = __int128;

struct BitfieldOperation {
  enum class Kind : uint8_t { kGet, kSet, kAdd };
  enum class Overflow : uint8_t { kWrap, kSaturate, kFail };

  [[nodiscard]] Int128 min() const { return is_signed ? -(Int128{1} << (width - 1)) : 0; }
  [[nodiscard]] Int128 max() const { return min() + (Int128{1} << width) - 1; }
  [[nodiscard]] int64_t wrap_to_width(Int128 number) const {
    return static_cast<int64_t>(min() + ((number - min()) & (max() - min())));
  }
  [[nodiscard]] uint64_t end_bit() const { return offset + static_cast<uint64_t>(width); }
  [[nodiscard]] uint64_t end_byte() const { return (end_bit() + 7) / 8; }
  // The number of bits that follow the field in its last byte.
  [[nodiscard]] uint64_t trailing_bits() const { return end_byte() * 8 - end_bit(); }

  Kind kind = Kind::kGet;
  Overflow overflow = Overflow::kWrap;
  bool is_signed = false;
  int64_t width = 0;
  uint64_t offset = 0;
  int64_t operand = 0;
};

std::vector<BitfieldOperation> parse_bitfield_operations(Call& call) {
  using enum BitfieldOperation::Kind;
  using enum BitfieldOperation::Overflow;
  std::vector<BitfieldOperation> operations;
  BitfieldOperation field_op;
  for (size_t at = 2; at < call.size();) {
    call.maybe_yield();
    if (call.is_keyword(at, "overflow") && at + 1 < call.size()) {
      if (call.is_keyword(at + 1, "sat")) {
        field_op.overflow = kSaturate;
      } else if (call.is_keyword(at + 1, "fail")) {
        field_op.overflow = kFail;
      } else {
        field_op.overflow = kWrap;
      }
      Call::require(field_op.overflow != kWrap || call.is_keyword(at + 1, "wrap"),
                    "ERR Invalid OVERFLOW type specified");
      at += 2;
      continue;
    }
    if (call.is_keyword(at, "set")) {
      field_op.kind = kSet;
    } else if (call.is_keyword(at, "incrby")) {
      field_op.kind = kAdd;
    } else {
      field_op.kind = kGet;
    }
    const size_t words = field_op.kind == kGet ? 3 : 4;
    Call::require(
        (field_op.kind != kGet || call.is_keyword(at, "get")) && at + words <= call.size(),
        kSyntaxError);
    const std::string_view type = call[at + 1];
    field_op.is_signed = type.starts_with('i');
    Call::require((field_op.is_signed || type.starts_with('u')) &&
                      state::parse_int64(type.substr(1), field_op.width) && field_op.width > 0 &&
                      field_op.width <= (field_op.is_signed ? 64 : 63),
                  "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not "
                  "supported but i64 is.");
    field_op.offset = bit_offset(call[at + 2], field_op.width);
    field_op.operand = field_op.kind == kGet ? 0 : call.integer(at + 3);
    operations.push_back(field_op);
    at += words;
  }
  return operations;
}

// Returns the bytes that contain the field, as a big-endian number.
Int128 read_field_bytes(const StringEditor& value, const BitfieldOperation& field_op) {
  Int128 bytes = 0;
  for (uint64_t at = field_op.offset / 8; at < field_op.end_byte(); ++at) {
    bytes = bytes << 8 | value.get(at);
  }
  return bytes;
}

// Returns the new number, or nullopt on overflow with OVERFLOW FAIL.
std::optional<int64_t> write_field(StringEditor& value, const BitfieldOperation& field_op,
                                   int64_t old_value) {
  Int128 exact_value = field_op.operand;
  if (field_op.kind == BitfieldOperation::Kind::kAdd) {
    exact_value += old_value;
  } else if (!field_op.is_signed) {
    exact_value = static_cast<uint64_t>(field_op.operand);
  }
  const Int128 clamped_value = std::clamp(exact_value, field_op.min(), field_op.max());
  if (clamped_value != exact_value && field_op.overflow == BitfieldOperation::Overflow::kFail) {
    return std::nullopt;
  }
  const int64_t number = field_op.wrap_to_width(
      field_op.overflow == BitfieldOperation::Overflow::kWrap ? exact_value : clamped_value);
  const Int128 changed_bits = (number ^ old_value) & (field_op.max() - field_op.min());
  Int128 bytes = read_field_bytes(value, field_op) ^ (changed_bits << field_op.trailing_bits());
  for (uint64_t at = field_op.end_byte(); at > field_op.offset / 8; bytes >>= 8) {
    value.set(--at, static_cast<uint8_t>(bytes));
  }
  return number;
}

void bitfield(Call& call) {
  const std::vector<BitfieldOperation> operations = parse_bitfield_operations(call);
  uint64_t written_bytes = 0;
  for (const BitfieldOperation& field_op : operations) {
    if (field_op.kind != BitfieldOperation::Kind::kGet) {
      written_bytes = std::max(written_bytes, field_op.end_byte());
    }
  }
  Call::require(written_bytes == 0 || call.command.may_change_state(),
                "ERR BITFIELD_RO only supports the GET subcommand");
  call.count_next_lookups(written_bytes == 0 ? 1 : 0);
  const KeyEntry key = call.peek_string(call[1]);
  const bool grows = written_bytes > key.value.size();
  Call::require_string_size(written_bytes);
  StringEditor value(key.value);
  bool has_changed = false;
  call.reply.array(operations.size());
  for (const BitfieldOperation& field_op : operations) {
    call.maybe_yield(written_bytes > 0 ? 16 : 2);
    const int64_t old_value =
        field_op.wrap_to_width(read_field_bytes(value, field_op) >> field_op.trailing_bits());
    if (field_op.kind == BitfieldOperation::Kind::kGet) {
      call.reply.integer(old_value);
    } else if (const std::optional<int64_t> number = write_field(value, field_op, old_value)) {
      call.reply.integer(field_op.kind == BitfieldOperation::Kind::kSet ? old_value : *number);
      has_changed = has_changed || grows || *number != old_value;
    } else {
      call.reply.null();
    }
  }
  if (has_changed || grows) {
    value.save(call, std::max(written_bytes, key.bytes));
  }
  if (has_changed) {
    call.notify(KeyspaceEventClass::kString, "setbit", call[1]);
  }
}

constexpr Command kBitCommands[] = {
    {"getbit", 3, kReadFast, kOneKey, "bitmap", "2.2.0", kLevel1,
     "Returns the bit at an offset in a string.", getbit},
    {"setbit", 4, kWriteDenyOom, kOneKey.with_copy_estimator(setbit_padding_bytes), "bitmap",
     "2.2.0", kLevel1,
     "Sets or clears the bit at an offset in a string, and returns its old value.", setbit},
    {"bitcount", -2, kReadOnly, kOneKey, "bitmap", "2.6.0", kLevel1,
     "Counts the bits that are set in a string.", bitcount},
    {"bitpos", -3, kReadOnly, kOneKey, "bitmap", "2.8.7", kLevel1,
     "Returns the position of the first set or clear bit in a string.", bitpos},
    {"bitop", -4, kWriteDenyOom, KeyPositions{2, -1, 1, find_target_and_source_keys<2>}, "bitmap",
     "2.6.0", kLevel1.with_option_levels(level_of_bitop),
     "Stores the result of a bitwise operation on strings in a key.", bitop},
    {"bitfield", -2, kWriteDenyOom, kOneKey.with_copy_estimator(nothing_copied), "bitmap", "3.2.0",
     kLevel1, "Reads, sets or increments integer bit fields in a string.", bitfield},
    {"bitfield_ro", -2, kReadFast, kOneKey, "bitmap", "6.0.0", kLevel1,
     "Reads integer bit fields from a string.", bitfield},
};

}  // namespace
}  // namespace quorate::redis::plain

std::span<const quorate::redis::Command> quorate::redis::bit_commands() {
  return plain::kBitCommands;
}
