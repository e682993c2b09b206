// SPDX-License-Identifier: Apache-2.0
// An order-preserving encoding of JSON scalars, for the keys of index entries.
//
//   null     0x10
//   false    0x20
//   true     0x21
//   number   0x31 negative | 0x32 zero | 0x33 positive. A nonzero number is normalized to
//            0.DDD... * 10^n, without leading or trailing zeros. Three parts follow the tag:
//            n + 32,768 as a big-endian u16, each digit D as D + 1, and the terminator 0x00.
//            For a negative number, the bytes of all three parts are inverted.
//   string   0x40, the bytes with 0x00 escaped as 0x00 0xff, the terminator 0x00 0x01
//
// Numbers are exact decimals: 1, 1.0 and 10e-1 are the same value. The encoding is prefix-free, so
// bytes that follow a value do not affect the order.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

#include "kv/verbs/json_field.h"

namespace quorate::kv {

// Appends the encoding of `scalar` to `out`. Returns false and leaves `out` unchanged if the scalar
// cannot be indexed: its kind is kNone, its exponent is beyond 30,000, or its encoding is longer
// than limits::kKvIndexedBytesMax.
[[nodiscard]] bool append_ordered(const JsonScalar& scalar, std::string& out);

// The length of the encoded value at the start of `bytes`, or 0 if there is none.
[[nodiscard]] size_t ordered_size(std::string_view bytes);

// The exclusive upper bound of all encoded values that have the same JSON type as `encoded_value`.
// The types are null, boolean, number and string. REQUIRES: `encoded_value` is an encoded value.
[[nodiscard]] std::string type_upper_bound(std::string_view encoded_value);
// The inclusive lower bound of all encoded values that have the same type as `encoded_value`.
[[nodiscard]] std::string type_lower_bound(std::string_view encoded_value);

}  // namespace quorate::kv
