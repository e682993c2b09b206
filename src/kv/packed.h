// SPDX-License-Identifier: Apache-2.0
// Packed: compresses values for machines that store many of them.
//
// The bytes are part of the state, so every replica must produce the same ones, with any release
// and compiler. So the encoder is our own and frozen: a value always has the same bytes (golden
// bytes in packed_test.cc), and a better encoder would be another function beside this one. The
// format is a block of LZ4, which has a public specification and decoders everywhere:
//
//   block    = sequence..., last literals
//   sequence = token u8 (literal count << 4 | match length - 4), [more of the count], literals,
//              distance u16 (1 .. 65,535), [more of the length]
//
// A count of 15 goes on in bytes that are added to it, up to one below 255. The last five bytes are
// literals, and no match begins in the last twelve.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace quorate::kv {

// Sets `packed` and says true if that takes at least an eighth less than the value; a step for each
// of its bytes, and fewer where nothing repeats.
[[nodiscard]] bool pack(std::string_view value, std::string& packed);

// Appends the value of `size` bytes. Returns false if `packed` is not a block of exactly that size;
// then `value` may have grown, by no more than `size`. REQUIRES: `size` is within the limit of a
// value, since the memory is allocated first.
[[nodiscard]] bool unpack(std::string_view packed, size_t size, std::string& value);

}  // namespace quorate::kv
