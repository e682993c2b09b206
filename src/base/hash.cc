// SPDX-License-Identifier: Apache-2.0
#include "base/hash.h"

#include <unistd.h>

#include <array>
#include <bit>
#include <cstring>

#include "base/assert.h"
#include "base/prng.h"

namespace quorate {
namespace {

using Table = std::array<uint16_t, 256>;

constexpr Table make_crc16_table() {
  Table table{};
  for (uint32_t n = 0; n < 256; ++n) {
    uint32_t value = n << 8;
    for (int bit = 0; bit < 8; ++bit) {
      value = (value & 0x8000) != 0 ? (value << 1) ^ 0x1021 : value << 1;
    }
    table[n] = static_cast<uint16_t>(value);
  }
  return table;
}

constexpr auto kCrc16Table = make_crc16_table();

// Builds the next lookup table for the slicing-by-4 CRC algorithm. If table[n] is the CRC of the
// byte n followed by k zero bytes, the result has the CRCs for k + 1 zero bytes.
constexpr Table next_slicing_table(const Table& table) {
  Table next{};
  for (size_t n = 0; n < next.size(); ++n) {
    next[n] = static_cast<uint16_t>((table[n] << 8) ^ kCrc16Table[table[n] >> 8]);
  }
  return next;
}

constexpr Table kCrc16Slice1 = next_slicing_table(kCrc16Table);
constexpr Table kCrc16Slice2 = next_slicing_table(kCrc16Slice1);
constexpr Table kCrc16Slice3 = next_slicing_table(kCrc16Slice2);

template <class Word>
uint64_t load(const char* at) {
  Word word = 0;
  std::memcpy(&word, at, sizeof(word));
  return word;
}

// Loads up to eight bytes as a little-endian number. It uses overlapping fixed-size loads, because
// a variable-size memcpy would cost more than the rest of a short hash.
inline uint64_t load_partial_word(const char* at, size_t size) {
  if (size >= 4) {
    return load<uint32_t>(at) | load<uint32_t>(at + size - 4) << 8 * (size - 4);
  }
  if (size == 0) {
    return 0;
  }
  const size_t middle = size / 2;
  return load<uint8_t>(at) | load<uint8_t>(at + middle) << 8 * middle |
         load<uint8_t>(at + size - 1) << 8 * (size - 1);
}

// Multiplies to 128 bits and XORs the halves, which mixes all bits of both factors.
uint64_t multiply_fold(uint64_t a, uint64_t b) {
  const auto product = static_cast<unsigned __int128>(a) * b;
  return static_cast<uint64_t>(product) ^ static_cast<uint64_t>(product >> 64);
}

}  // namespace

uint16_t crc16(std::string_view bytes) {
  uint16_t crc = 0;
  for (; bytes.size() >= 4; bytes.remove_prefix(4)) {
    const auto at = [bytes](size_t i) { return static_cast<uint8_t>(bytes[i]); };
    crc = kCrc16Slice3[(crc >> 8) ^ at(0)] ^ kCrc16Slice2[(crc & 0xff) ^ at(1)] ^
          kCrc16Slice1[at(2)] ^ kCrc16Table[at(3)];
  }
  for (const char byte : bytes) {
    crc = static_cast<uint16_t>((crc << 8) ^ kCrc16Table[(crc >> 8) ^ static_cast<uint8_t>(byte)]);
  }
  return crc;
}

uint16_t slot_of(std::string_view key) {
  const size_t open = key.find('{');
  if (open != std::string_view::npos) {
    const size_t close = key.find('}', open + 1);
    if (close != std::string_view::npos && close > open + 1) {
      key = key.substr(open + 1, close - open - 1);
    }
  }
  return static_cast<uint16_t>(crc16(key) % kSlots);
}

uint64_t hash64(std::string_view bytes, uint64_t seed) {
  constexpr uint64_t kMixConstant1 = 0x9fb21c651e98df25;
  constexpr uint64_t kMixConstant2 = 0xa0761d6478bd642f;
  uint64_t state = seed ^ multiply_fold(bytes.size() ^ kMixConstant1, kMixConstant2);
  const char* at = bytes.data();
  size_t left = bytes.size();
  for (; left >= 16; at += 16, left -= 16) {
    state = multiply_fold(load<uint64_t>(at) ^ kMixConstant1 ^ state,
                          load<uint64_t>(at + 8) ^ kMixConstant2);
  }
  const uint64_t first = left > 8 ? load<uint64_t>(at) : load_partial_word(at, left);
  const uint64_t second = left > 8 ? load_partial_word(at + 8, left - 8) : 0;
  return mix64(multiply_fold(first ^ kMixConstant1 ^ state, second ^ kMixConstant2) ^ state);
}

KeyedHash::KeyedHash() {
  static const auto kSecret = [] {
    decltype(secret_) secret;
    const int result = getentropy(secret.data(), sizeof(secret));
    ASSERT(result == 0, "getentropy() failed");
    return secret;
  }();
  secret_ = kSecret;
}

// Both factors of each multiplication depend on the secret. Otherwise an attacker could choose
// input that makes a factor zero, and so construct collisions.
uint64_t KeyedHash::operator()(std::string_view bytes) const {
  uint64_t state = multiply_fold(bytes.size() ^ secret_[0], secret_[1]);
  const auto absorb = [&](uint64_t first, uint64_t second) {
    state += multiply_fold(first ^ state, second ^ secret_[2] ^ std::rotl(state, 32));
  };
  const char* at = bytes.data();
  size_t left = bytes.size();
  for (; left > 16; at += 16, left -= 16) {
    absorb(load<uint64_t>(at), load<uint64_t>(at + 8));
  }
  if (left > 8) {
    absorb(load<uint64_t>(at), load<uint64_t>(at + left - 8));
  } else {
    absorb(load_partial_word(at, left), 0);
  }
  return mix64(state);
}

uint64_t KeyedHash::operator()(uint64_t number) const {
  return mix64(multiply_fold(number ^ secret_[0], secret_[1]));
}

}  // namespace quorate
