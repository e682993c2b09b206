// SPDX-License-Identifier: Apache-2.0
// An order-preserving encoding of JSON scalars, for the keys of index entries.
//
//   null     0x10
//   false    0x20
//   true     0x21
//   number   0x31 negative | 0x32 zero | 0x33 positive. A nonzero number is normalized to
//            0.DDD... * 10^n, without leading or trailing zeros, and continues with n + 32,768 as
//            u16 big-endian, each digit + 1, 0x00. These bytes are inverted if it is negative.
//   string   0x40, the bytes with 0x00 escaped as 0x00 0xff, the terminator 0x00 0x01
//
// Numbers are exact decimals: 1, 1.0 and 10e-1 are the same value. The encoding is prefix-free, so
// bytes that follow a value do not affect the order.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

#include "kv/json_field.h"

namespace quorate::kv {

// Appends the encoding. Returns false, leaving `out` unchanged, for kNone, an exponent beyond
// 30,000, or an encoding longer than limits::kKvIndexedBytesMax.
[[nodiscard]] bool append_ordered(const JsonScalar& scalar, std::string& out);

// The length of the encoded value at the start of `bytes`, or 0 if there is none.
[[nodiscard]] size_t ordered_size(std::string_view bytes);

// The exclusive upper bound of all values with the type of `ordered`: null, boolean, number or
// string. REQUIRES: `ordered` is an encoded value.
[[nodiscard]] std::string end_of_kind(std::string_view ordered);
// The inclusive lower bound of all encoded values that have the same type as `ordered`.
[[nodiscard]] std::string begin_of_kind(std::string_view ordered);

}  // namespace quorate::kv
