// SPDX-License-Identifier: Apache-2.0
// The commands on the bits of strings. Bit 0 is the highest bit of the first byte.
#include <algorithm>
#include <cstring>
#include <vector>

#include "redis/families.h"
#include "redis/plain/parts.h"
#include "state/decimal.h"

namespace quorate::redis::plain {
namespace {

// Bits past the end read as zeros.
bool bit_at(std::string_view value, uint64_t offset) {
  return offset / 8 < value.size() && (value[offset / 8] & 0x80 >> offset % 8) != 0;
}

void put_bit(std::string& value, uint64_t offset, bool bit) {
  if (bit != bit_at(value, offset)) {
    value[offset / 8] ^= static_cast<char>(0x80 >> offset % 8);
  }
}

// Parses a bit offset. BITFIELD also accepts "#N", which means N * `width`, where `width` is the
// size of the field in bits. Other commands pass no `width`.
uint64_t bit_offset(std::string_view text, int64_t width = 0) {
  const bool is_counted = width > 0 && text.starts_with('#');
  const int64_t factor = is_counted ? width : 1;
  int64_t number = 0;
  Call::require(state::parse_whole(text.substr(is_counted), number) && number >= 0 &&
                    number <= int64_t{UINT32_MAX} / factor,
                "ERR bit offset is not an integer or out of range");
  return static_cast<uint64_t>(number * factor);
}

void getbit(Call& call) {
  const uint64_t offset = bit_offset(call[2]);
  call.reply.integer(bit_at(call.find_string(call[1]).value, offset));
}

void setbit(Call& call) {
  const uint64_t offset = bit_offset(call[2]);
  Call::require(call[3] == "0" || call[3] == "1", "ERR bit is not an integer or out of range");
  const bool bit = call[3] == "1";
  const KeyEntry key = call.find_string(call[1]);
  call.reply.integer(bit_at(key.value, offset));
  if (offset / 8 >= key.value.size() || bit_at(key.value, offset) != bit) {
    std::string value = grown(call, key.value, offset / 8 + 1);
    put_bit(value, offset, bit);
    call.put_string(call[1], value, key.expires);
    call.notify(KeyspaceEventClass::kString, "setbit", call[1]);
  }
}

// ---- ranges -------------------------------------------------------------------------------------

// Parses the optional BIT|BYTE argument at `at`, and returns the number of bits per position.
uint64_t unit_at(const Call& call, size_t at) {
  Call::require(at >= call.size() || call.is(at, "bit") || call.is(at, "byte"), kSyntaxError);
  return call.is(at, "bit") ? 1 : 8;
}

IndexRange bit_span(int64_t first, int64_t last, uint64_t unit, std::string_view value) {
  const IndexRange span = span_of(first, last, value.size() * 8 / unit);
  return {span.begin * unit, span.end * unit};
}

// BITCOUNT and BITPOS are charged to the budget at the first word of each such block.
constexpr uint64_t kBlockBits = 8192;

// The bits that BITCOUNT or BITPOS processes in one step. These are 64 bits if the remaining range
// begins at a byte boundary and is long enough, and otherwise a single bit. The order of the bits
// in `bits` is unspecified.
struct BitWord {
  uint64_t bits;
  uint64_t width;
};
BitWord word_at(Call& call, std::string_view value, IndexRange span) {
  if (span.begin % 8 != 0 || span.end - span.begin < 64) {
    return {bit_at(value, span.begin), 1};
  }
  if (span.begin % kBlockBits < 64) {
    call.maybe_yield(8);
  }
  BitWord word{0, 64};
  std::memcpy(&word.bits, &value[span.begin / 8], sizeof(word.bits));
  return word;
}

// Baseline x86-64 has no instruction for this, so std::popcount would call a library function for
// each word. The steps add up the bits in groups of 2, 4, 8 and 64.
int64_t ones_in(uint64_t bits) {
  bits -= bits >> 1 & 0x5555'5555'5555'5555;
  bits = (bits & 0x3333'3333'3333'3333) + (bits >> 2 & 0x3333'3333'3333'3333);
  bits = (bits + (bits >> 4)) & 0x0f0f'0f0f'0f0f'0f0f;
  return static_cast<int64_t>(bits * 0x0101'0101'0101'0101 >> 56);
}

// BITCOUNT and BITPOS validate their range before they look up the key, as in Redis 7.4, so an
// invalid range is an error even if the key is missing.
void bitcount(Call& call) {
  const bool has_range = call.size() > 2;
  Call::require(!has_range || call.size() == 4 || call.size() == 5, kSyntaxError);
  const int64_t first = has_range ? call.integer(2) : 0;
  const int64_t last = has_range ? call.integer(3) : -1;
  const uint64_t unit = unit_at(call, 4);
  const KeyEntry key = call.find_string(call[1]);
  IndexRange span =
      first < 0 && first > last ? IndexRange() : bit_span(first, last, unit, key.value);
  int64_t count = 0;
  for (BitWord word; span.begin < span.end; span.begin += word.width) {
    word = word_at(call, key.value, span);
    count += ones_in(word.bits);
    if (word.width == 64) {
      // The other whole words that begin in this block need no checks, and are already charged.
      const uint64_t end = std::min(span.end - 63, (span.begin / kBlockBits + 1) * kBlockBits);
      for (const char* const bytes = key.value.data(); span.begin + 64 < end; span.begin += 64) {
        std::memcpy(&word.bits, bytes + span.begin / 8 + 8, sizeof(word.bits));
        count += ones_in(word.bits);
      }
    }
  }
  call.reply.integer(count);
}

void bitpos(Call& call) {
  const int64_t wanted = call.integer(2);
  Call::require(wanted == 0 || wanted == 1, "ERR The bit argument must be 1 or 0.");
  const bool has_last = call.size() > 4;
  Call::require(call.size() <= 6, kSyntaxError);
  const int64_t first = call.size() > 3 ? call.integer(3) : 0;
  const uint64_t unit = unit_at(call, 5);
  const int64_t last = has_last ? call.integer(4) : -1;
  const KeyEntry key = call.find_string(call[1]);
  if (!key.found) {
    return call.reply.integer(-wanted);
  }
  IndexRange span = bit_span(first, last, unit, key.value);
  // If the client gave no end position, the string is treated as if zeros followed it. A search for
  // a 0 bit then succeeds just past the end at the latest.
  const bool finds_end = wanted == 0 && !has_last && span.begin < span.end;
  while (span.begin < span.end && bit_at(key.value, span.begin) != (wanted == 1)) {
    const BitWord word = word_at(call, key.value, span);
    span.begin += word.bits == (wanted == 1 ? 0 : UINT64_MAX) ? word.width : 1;
  }
  call.reply.integer(span.begin < span.end || finds_end ? static_cast<int64_t>(span.begin) : -1);
}

void bitop(Call& call) {
  const bool is_and = call.is(1, "and");
  const bool is_or = call.is(1, "or");
  const bool is_not = call.is(1, "not");
  Call::require(is_and || is_or || is_not || call.is(1, "xor"), kSyntaxError);
  Call::require(!is_not || call.size() == 4,
                "ERR BITOP NOT must be called with a single source key.");
  std::string result;
  size_t longest = 0;
  for (size_t at = 3; at < call.size(); ++at) {
    call.count_lookups(1);
    const std::string_view value = call.find_string(call[at]).value;
    longest = std::max(longest, value.size());
    // AND gives zeros beyond the shortest source, so those bytes need not be computed. NOT is
    // computed as an XOR with 0xff bytes.
    const bool shrinks = is_and && at > 3;
    result.resize(shrinks ? std::min(result.size(), value.size()) : longest,
                  is_and || is_not ? '\xff' : '\0');
    const size_t size = std::min(result.size(), value.size());
    std::transform(value.begin(), value.begin() + size, result.begin(), result.begin(),
                   [=](char a, char b) {
                     if (is_and) {
                       return a & b;
                     }
                     if (is_or) {
                       return a | b;
                     }
                     return a ^ b;
                   });
    call.maybe_yield(size / 32);
  }
  result.resize(longest);
  if (result.empty()) {
    delete_key(call, call[2]);
  } else {
    call.put_string(call[2], result, Stamp::never());
    call.notify(KeyspaceEventClass::kString, "set", call[2]);
  }
  call.reply.integer(std::ssize(result));
}

// ---- fields -------------------------------------------------------------------------------------

using Wide = __int128;

struct BitfieldOperation {
  enum class Verb : uint8_t { kGet, kSet, kAdd };
  enum class Overflow : uint8_t { kWrap, kSaturate, kFail };

  [[nodiscard]] Wide min() const { return is_signed ? -(Wide{1} << (width - 1)) : 0; }
  [[nodiscard]] Wide max() const { return min() + (Wide{1} << width) - 1; }
  [[nodiscard]] int64_t wrapped(Wide number) const {
    return static_cast<int64_t>(min() + ((number - min()) & (max() - min())));
  }

  Verb verb = Verb::kGet;
  Overflow overflow = Overflow::kWrap;
  bool is_signed = false;
  int64_t width = 0;
  uint64_t offset = 0;
  int64_t operand = 0;
};

std::vector<BitfieldOperation> field_steps(Call& call) {
  using enum BitfieldOperation::Verb;
  using enum BitfieldOperation::Overflow;
  std::vector<BitfieldOperation> steps;
  BitfieldOperation step;
  for (size_t at = 2; at < call.size();) {
    call.maybe_yield();
    if (call.is(at, "overflow") && at + 1 < call.size()) {
      if (call.is(at + 1, "sat")) {
        step.overflow = kSaturate;
      } else if (call.is(at + 1, "fail")) {
        step.overflow = kFail;
      } else {
        step.overflow = kWrap;
      }
      Call::require(step.overflow != kWrap || call.is(at + 1, "wrap"),
                    "ERR Invalid OVERFLOW type specified");
      at += 2;
      continue;
    }
    if (call.is(at, "set")) {
      step.verb = kSet;
    } else if (call.is(at, "incrby")) {
      step.verb = kAdd;
    } else {
      step.verb = kGet;
    }
    const size_t words = step.verb == kGet ? 3 : 4;
    Call::require((step.verb != kGet || call.is(at, "get")) && at + words <= call.size(),
                  kSyntaxError);
    const std::string_view type = call[at + 1];
    step.is_signed = type.starts_with('i');
    Call::require((step.is_signed || type.starts_with('u')) &&
                      state::parse_whole(type.substr(1), step.width) && step.width > 0 &&
                      step.width <= (step.is_signed ? 64 : 63),
                  "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not "
                  "supported but i64 is.");
    step.offset = bit_offset(call[at + 2], step.width);
    step.operand = step.verb == kGet ? 0 : call.integer(at + 3);
    steps.push_back(step);
    at += words;
  }
  return steps;
}

int64_t read_field(std::string_view value, const BitfieldOperation& step) {
  Wide bits = 0;
  for (int64_t at = 0; at < step.width; ++at) {
    bits = bits << 1 | bit_at(value, step.offset + static_cast<uint64_t>(at));
  }
  return step.wrapped(bits);
}

// Returns the new number, or nullopt on overflow with OVERFLOW FAIL.
std::optional<int64_t> write_field(std::string& value, const BitfieldOperation& step, int64_t old) {
  Wide wanted = step.operand;
  if (step.verb == BitfieldOperation::Verb::kAdd) {
    wanted += old;
  } else if (!step.is_signed) {
    wanted = static_cast<uint64_t>(step.operand);
  }
  const Wide nearest = std::clamp(wanted, step.min(), step.max());
  if (nearest != wanted && step.overflow == BitfieldOperation::Overflow::kFail) {
    return std::nullopt;
  }
  const int64_t number =
      step.wrapped(step.overflow == BitfieldOperation::Overflow::kWrap ? wanted : nearest);
  for (int64_t at = 0; at < step.width; ++at) {
    put_bit(value, step.offset + static_cast<uint64_t>(at), number >> (step.width - 1 - at) & 1);
  }
  return number;
}

void bitfield(Call& call) {
  const std::vector<BitfieldOperation> steps = field_steps(call);
  uint64_t written_bytes = 0;
  for (const BitfieldOperation& step : steps) {
    const uint64_t end = (step.offset + static_cast<uint64_t>(step.width) + 7) / 8;
    written_bytes = std::max(written_bytes, step.verb == BitfieldOperation::Verb::kGet ? 0 : end);
  }
  Call::require(written_bytes == 0 || call.command.may_change(),
                "ERR BITFIELD_RO only supports the GET subcommand");
  call.count_lookups(written_bytes == 0 ? 1 : 0);
  const KeyEntry key = call.find_string(call[1]);
  const bool grows = written_bytes > key.value.size();
  std::string value;
  if (written_bytes > 0) {
    value = grown(call, key.value, written_bytes);
  }
  bool has_changed = false;
  call.reply.array(steps.size());
  for (const BitfieldOperation& step : steps) {
    call.maybe_yield(2);
    const int64_t old = read_field(written_bytes > 0 ? value : key.value, step);
    if (step.verb == BitfieldOperation::Verb::kGet) {
      call.reply.integer(old);
    } else if (const std::optional<int64_t> number = write_field(value, step, old)) {
      call.reply.integer(step.verb == BitfieldOperation::Verb::kSet ? old : *number);
      has_changed = has_changed || grows || *number != old;
    } else {
      call.reply.null();
    }
  }
  if (has_changed || grows) {
    call.put_string(call[1], value, key.expires);
  }
  if (has_changed) {
    call.notify(KeyspaceEventClass::kString, "setbit", call[1]);
  }
}

constexpr Command kBitCommands[] = {
    {"getbit", 3, kReadFast, kOneKey, "bitmap", "2.2.0", kLevel1,
     "Returns the bit at an offset in a string.", getbit},
    {"setbit", 4, kStore, kOneKey.with(copied_up_to_bit), "bitmap", "2.2.0", kLevel1,
     "Sets or clears the bit at an offset in a string, and returns its old value.", setbit},
    {"bitcount", -2, kReadOnly, kOneKey, "bitmap", "2.6.0", kLevel1,
     "Counts the bits that are set in a string.", bitcount},
    {"bitpos", -3, kReadOnly, kOneKey, "bitmap", "2.8.7", kLevel1,
     "Returns the position of the first set or clear bit in a string.", bitpos},
    {"bitop", -4, kStore, KeyPositions{2, -1, 1, target_and_sources<2>}, "bitmap", "2.6.0", kLevel1,
     "Stores the bitwise AND, OR, XOR or NOT of strings in a key.", bitop},
    {"bitfield", -2, kStore, kOneKey, "bitmap", "3.2.0", kLevel1,
     "Reads, sets or increments integer bit fields in a string.", bitfield},
    {"bitfield_ro", -2, kReadFast, kOneKey, "bitmap", "6.0.0", kLevel1,
     "Reads integer bit fields from a string.", bitfield},
};

}  // namespace
}  // namespace quorate::redis::plain

std::span<const quorate::redis::Command> quorate::redis::bit_commands() {
  return plain::kBitCommands;
}
