// SPDX-License-Identifier: Apache-2.0
// Functions for records that are encoded by hand: enumerations, signed numbers and durations. Verbs
// and answers declare their fields instead (rules.h).
#pragma once

#include <cstdint>

#include "base/codec.h"
#include "base/time.h"
#include "state/namespaces.h"

namespace quorate::verb {

template <class Enum>
void write_enum(Writer& writer, Enum value) {
  writer.u8(static_cast<uint8_t>(value));
}

template <class Enum>
void read_enum(Reader& reader, Enum largest, Enum& value) {
  const uint8_t number = reader.u8();
  if (number > static_cast<uint8_t>(largest)) {
    reader.fail();
    return;
  }
  value = static_cast<Enum>(number);
}

// Uses zigzag encoding, so small numbers of either sign take few bytes.
template <class AnyWriter>
void write_signed(AnyWriter& writer, int64_t value) {
  const auto bits = static_cast<uint64_t>(value);
  writer.varint(bits << 1 ^ (value < 0 ? ~uint64_t{0} : 0));
}

inline int64_t read_signed(Reader& reader) {
  const uint64_t bits = reader.varint();
  return static_cast<int64_t>(bits >> 1 ^ ((bits & 1) != 0 ? ~uint64_t{0} : 0));
}

// Reads a duration that is encoded as a varint of microseconds, the same encoding as in bytes.h.
inline Duration read_duration(Reader& reader) {
  constexpr uint64_t kMicrosMax = INT64_MAX / 1'000;
  const uint64_t micros = reader.varint();
  return Duration::micros(static_cast<int64_t>(micros > kMicrosMax ? reader.fail() : micros));
}

}  // namespace quorate::verb
