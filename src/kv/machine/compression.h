// SPDX-License-Identifier: Apache-2.0
// LZ4 block compression for stored values.
//
// Compressed bytes are replicated state, so every replica must produce the same ones, with any
// release and compiler. The encoder is therefore our own and must never change (compression_test.cc
// has golden bytes); a better encoder would have to be a second function. The format is standard
// LZ4:
//
//   block    = sequence..., last literals
//   sequence = token u8 (literal count << 4 | match length - 4), [more of the count], literals,
//              distance u16 (1 .. 65,535), [more of the length]
//
// If a 4-bit field of the token is 15, extra bytes follow and are added to its value. The first
// byte below 255 is the last extra byte. The last five bytes of the input are always literals, and
// no match begins in the last twelve.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace quorate::kv {

// Compresses `value` into `compressed` in linear time. Returns true if the result is at least one
// eighth smaller.
[[nodiscard]] bool lz4_compress(std::string_view value, std::string& compressed);

// Decompresses `compressed`, and appends the result to `value`. Returns false unless `compressed`
// is valid and decompresses to exactly `size` bytes; `value` may then have grown by up to `size`
// bytes. REQUIRES: `size` does not exceed the maximum value size, because the memory is allocated
// first.
[[nodiscard]] bool lz4_decompress(std::string_view compressed, size_t size, std::string& value);

}  // namespace quorate::kv
