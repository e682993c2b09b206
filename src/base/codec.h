// SPDX-License-Identifier: Apache-2.0
// Writer and Reader: the binary encoding of all records, messages and commands.
//
// Fixed-width integers are little-endian. A varint is LEB128, at most ten bytes. A byte string is a
// varint length followed by the bytes.
//
// A Reader never reads past its input. Its errors are sticky: after the first one, every read
// returns zero or empty, so the caller checks ok() once at the end. Lengths are checked against the
// remaining input, so a short input cannot cause a large allocation.
#pragma once

#include <algorithm>
#include <concepts>
#include <cstdint>
#include <cstring>
#include <string>
#include <string_view>

#include "base/assert.h"
#include "base/ids.h"
#include "base/time.h"

namespace quorate {

class Writer {
 public:
  // Appends to `out`, which must outlive the Writer.
  explicit Writer(std::string& out) : out_(out) {}

  void u8(uint8_t value) { out_.push_back(static_cast<char>(value)); }
  void u16(uint16_t value) { fixed(value); }
  void u32(uint32_t value) { fixed(value); }
  void u64(uint64_t value) { fixed(value); }
  void varint(uint64_t value) {
    if (value < 0x80) {
      return u8(static_cast<uint8_t>(value));
    }
    char bytes[10];
    size_t n = 0;
    while (value >= 0x80) {
      bytes[n++] = static_cast<char>(value | 0x80);
      value >>= 7;
    }
    bytes[n++] = static_cast<char>(value);
    out_.append(bytes, n);
  }
  void boolean(bool value) { u8(value ? 1 : 0); }
  void stamp(Stamp value) { u64(static_cast<uint64_t>(value.micros())); }
  template <class Tag, class Rep>
  void id(StrongInteger<Tag, Rep> value) {
    varint(value.value());
  }
  void raw(std::string_view bytes) { out_.append(bytes); }
  void bytes(std::string_view value) {
    varint(value.size());
    out_.append(value);
  }

  [[nodiscard]] std::string& out() { return out_; }

 private:
  template <std::unsigned_integral T>
  void fixed(T value) {
    char bytes[sizeof(T)];
    std::memcpy(bytes, &value, sizeof(T));  // little-endian hosts only; checked in base_test.cc
    out_.append(bytes, sizeof(T));
  }

  std::string& out_;
};

// A Writer that collects a few fields, such as a header, in a fixed buffer. They are then appended
// to the output in one step, because appending to a std::string costs more than encoding a field.
template <size_t kBytesMax>
class FixedBufferWriter {
 public:
  void u8(uint8_t value) {
    ASSERT(size_ < kBytesMax);
    bytes_[size_++] = static_cast<char>(value);
  }
  void u16(uint16_t value) { fixed(value); }
  void u32(uint32_t value) { fixed(value); }
  void u64(uint64_t value) { fixed(value); }
  void varint(uint64_t value) {
    ASSERT(size_ + 10 <= kBytesMax);
    while (value >= 0x80) {
      bytes_[size_++] = static_cast<char>(value | 0x80);
      value >>= 7;
    }
    bytes_[size_++] = static_cast<char>(value);
  }
  template <class Tag, class Rep>
  void id(StrongInteger<Tag, Rep> value) {
    varint(value.value());
  }
  [[nodiscard]] std::string_view view() const { return {bytes_, size_}; }
  // Appends the collected bytes to `out`, and empties the buffer.
  void move_to(std::string& out) {
    out.append(bytes_, size_);
    size_ = 0;
  }

 private:
  template <std::unsigned_integral T>
  void fixed(T value) {
    ASSERT(size_ + sizeof(T) <= kBytesMax);
    std::memcpy(bytes_ + size_, &value, sizeof(T));
    size_ += sizeof(T);
  }

  size_t size_ = 0;
  char bytes_[kBytesMax];
};

class Reader {
 public:
  explicit Reader(std::string_view in) : in_(in) {}

  uint8_t u8() { return fixed<uint8_t>(); }
  uint16_t u16() { return fixed<uint16_t>(); }
  uint32_t u32() { return fixed<uint32_t>(); }
  uint64_t u64() { return fixed<uint64_t>(); }
  // Most numbers have one byte, so only that case is inlined.
  uint64_t varint() {
    if (in_.empty() || static_cast<uint8_t>(in_.front()) >= 0x80) {
      return long_varint();
    }
    const auto value = static_cast<uint8_t>(in_.front());
    in_.remove_prefix(1);
    return value;
  }
  bool boolean() {
    const uint8_t value = u8();
    if (value > 1) {
      fail();
    }
    return value == 1;
  }
  Stamp stamp() { return Stamp::from_micros(static_cast<int64_t>(u64())); }
  template <class Id>
  Id id() {
    const uint64_t value = varint();
    if (value > static_cast<typename Id::rep>(-1)) {
      fail();
      return Id();
    }
    return Id(static_cast<typename Id::rep>(value));
  }
  std::string_view raw(size_t size) {
    if (size > in_.size()) {
      fail();
      return {};
    }
    const std::string_view part = in_.substr(0, size);
    in_.remove_prefix(size);
    return part;
  }
  std::string_view bytes() {
    const uint64_t size = varint();
    return raw(size > in_.size() ? in_.size() + 1 : static_cast<size_t>(size));
  }
  std::string_view rest() { return raw(in_.size()); }

  // Reads an item count. Fails if the remaining input is too short for that many items of at least
  // `min_item_bytes` bytes each.
  uint64_t count(size_t min_item_bytes) {
    const uint64_t n = varint();
    if (n > in_.size() / (min_item_bytes == 0 ? 1 : min_item_bytes)) {
      return fail();
    }
    return n;
  }

  uint64_t fail() {
    failed_ = true;
    in_ = {};
    return 0;
  }
  [[nodiscard]] bool ok() const { return !failed_; }
  // True if the whole input was read without an error.
  [[nodiscard]] bool done() const { return !failed_ && in_.empty(); }
  [[nodiscard]] size_t remaining() const { return in_.size(); }

 private:
  // REQUIRES: the input is empty, or its first byte has the continuation bit.
  [[gnu::noinline]] uint64_t long_varint() {
    // Most sizes and counts that do not fit into one byte fit into two.
    if (in_.size() >= 2 && static_cast<uint8_t>(in_[1]) < 0x80) {
      const uint64_t low = static_cast<uint8_t>(in_[0]) & 0x7f;
      const uint64_t high = static_cast<uint8_t>(in_[1]);
      in_.remove_prefix(2);
      return high << 7 | low;
    }
    const size_t max = std::min<size_t>(in_.size(), 10);
    uint64_t value = 0;
    for (size_t at = 0; at < max; ++at) {
      const auto byte = static_cast<uint8_t>(in_[at]);
      value |= static_cast<uint64_t>(byte & 0x7f) << (7 * at);
      if (byte < 0x80) {
        in_.remove_prefix(at + 1);
        return at == 9 && byte > 1 ? fail() : value;  // the tenth byte may only hold bit 63
      }
    }
    return fail();
  }
  template <std::unsigned_integral T>
  T fixed() {
    if (in_.size() < sizeof(T)) {
      fail();
      return 0;
    }
    T value;
    std::memcpy(&value, in_.data(), sizeof(T));
    in_.remove_prefix(sizeof(T));
    return value;
  }

  std::string_view in_;
  bool failed_ = false;
};

}  // namespace quorate
