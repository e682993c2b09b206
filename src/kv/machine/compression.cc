// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/compression.h"

#include <algorithm>
#include <array>
#include <bit>
#include <cstdint>
#include <cstring>

#include "base/assert.h"

namespace quorate::kv {
namespace {

constexpr size_t kMatchBytesMin = 4;
constexpr size_t kDistanceMax = 0xffff;
constexpr size_t kLastLiterals = 5;
constexpr size_t kLastMatchMarginBytes = 12;
constexpr size_t kTokenLengthMax = 15;  // counts from this value up continue in extra bytes
constexpr unsigned kTableBitsMin = 8;
constexpr unsigned kTableBitsMax = 13;
// The search for matches increases its step size by one for every 2^kSkipShift bytes without a
// match. That skips incompressible data quickly.
constexpr unsigned kSkipShift = 6;

uint32_t word_at(std::string_view bytes, size_t at) {
  uint32_t word = 0;
  std::memcpy(&word, bytes.data() + at, sizeof(word));
  return word;
}

class ValueCompressor {
 public:
  ValueCompressor(std::string_view value, std::string& out)
      : value_(value),
        out_(out),
        table_bits_(std::clamp<unsigned>(static_cast<unsigned>(std::bit_width(value.size())),
                                         kTableBitsMin, kTableBitsMax)) {
    std::fill_n(hash_table_.begin(), size_t{1} << table_bits_, 0);
  }

  void run() {
    size_t at = 0;
    while (at + kLastMatchMarginBytes <= value_.size()) {
      const size_t source = find_match(at);
      if (source == at) {
        at += 1 + ((at - literals_begin_) >> kSkipShift);
        continue;
      }
      const size_t length = match_length(source, at);
      write_sequence(at, at - source, length);
      at += length;
      literals_begin_ = at;
    }
    write_literals(value_.size(), 0);
  }

 private:
  // Returns an earlier position that has the same four bytes as position `at`, or `at` itself if
  // none is known within the maximum distance. It also records `at` for later searches.
  size_t find_match(size_t at) {
    const uint32_t word = word_at(value_, at);
    uint32_t& slot = hash_table_[(word * 2'654'435'761u) >> (32 - table_bits_)];
    const uint32_t candidate = slot;  // position + 1; 0 means empty
    slot = static_cast<uint32_t>(at) + 1;
    const bool is_match = candidate != 0 && at - (candidate - 1) <= kDistanceMax &&
                          word_at(value_, candidate - 1) == word;
    return is_match ? candidate - 1 : at;
  }

  [[nodiscard]] size_t match_length(size_t source, size_t at) const {
    const size_t end = value_.size() - kLastLiterals;
    size_t length = kMatchBytesMin;
    while (at + length < end && value_[source + length] == value_[at + length]) {
      ++length;
    }
    return length;
  }

  void write_sequence(size_t at, size_t distance, size_t length) {
    ASSERT(distance >= 1 && distance <= kDistanceMax && length >= kMatchBytesMin);
    const size_t extra_length = length - kMatchBytesMin;
    write_literals(at, std::min(extra_length, kTokenLengthMax));
    out_.push_back(static_cast<char>(distance & 0xff));
    out_.push_back(static_cast<char>(distance >> 8));
    write_extended_length(extra_length);
  }

  void write_literals(size_t end, size_t token_match_length) {
    const size_t count = end - literals_begin_;
    out_.push_back(static_cast<char>(std::min(count, kTokenLengthMax) << 4 | token_match_length));
    write_extended_length(count);
    out_.append(value_, literals_begin_, count);
  }

  void write_extended_length(size_t count) {
    if (count < kTokenLengthMax) {
      return;
    }
    size_t left = count - kTokenLengthMax;
    for (; left >= 255; left -= 255) {
      out_.push_back('\xff');
    }
    out_.push_back(static_cast<char>(left));
  }

  std::string_view value_;
  std::string& out_;
  size_t literals_begin_ = 0;  // start of the pending literals
  unsigned table_bits_;
  std::array<uint32_t, size_t{1} << kTableBitsMax> hash_table_;
};

class ValueDecompressor {
 public:
  ValueDecompressor(std::string_view compressed, size_t size, std::string& out)
      : in_(compressed), out_(out), output_begin_(out.size()), output_end_(out.size() + size) {
    out_.reserve(output_end_);
  }

  bool run() {
    while (!in_.empty()) {
      const auto token = static_cast<uint8_t>(read_byte());
      const size_t literals = read_extended_length(token >> 4);
      if (literals > in_.size() || literals > bytes_left()) {
        return false;
      }
      out_.append(in_, 0, literals);
      in_.remove_prefix(literals);
      if (in_.empty()) {
        return bytes_left() == 0 && (token & kTokenLengthMax) == 0;
      }
      if (!copy_match(token & kTokenLengthMax)) {
        return false;
      }
    }
    return false;  // a block must end with a literal run, even an empty one
  }

 private:
  [[nodiscard]] size_t bytes_left() const { return output_end_ - out_.size(); }

  char read_byte() {
    const char byte = in_.front();
    in_.remove_prefix(1);
    return byte;
  }

  // Reads the rest of a literal count or match length, given its 4-bit field `count`. In LZ4, the
  // value 15 means that further bytes follow and must be added. Reading stops early if the sum
  // exceeds the size of the output.
  size_t read_extended_length(size_t count) {
    if (count < kTokenLengthMax) {
      return count;
    }
    uint8_t byte = 255;
    while (byte == 255 && !in_.empty() && count <= output_end_) {
      byte = static_cast<uint8_t>(read_byte());
      count += byte;
    }
    return count;
  }

  bool copy_match(size_t token_length) {
    if (in_.size() < 2) {
      return false;
    }
    size_t distance = static_cast<uint8_t>(read_byte());
    distance |= static_cast<size_t>(static_cast<uint8_t>(read_byte())) << 8;
    const size_t length = read_extended_length(token_length) + kMatchBytesMin;
    if (distance == 0 || distance > out_.size() - output_begin_ || length > bytes_left()) {
      return false;
    }
    // In LZ4, a match may be longer than its distance, and then repeats the bytes that it has just
    // produced. Each pass copies everything from `source` to the end, which doubles the available
    // bytes. So even a long run of one byte takes only a few passes.
    const size_t source = out_.size() - distance;
    for (size_t copied = 0; copied < length;) {
      const size_t part = std::min(length - copied, distance + copied);
      out_.append(out_, source, part);
      copied += part;
    }
    return true;
  }

  std::string_view in_;
  std::string& out_;
  size_t output_begin_;
  size_t output_end_;
};

}  // namespace

bool lz4_compress(std::string_view value, std::string& compressed) {
  ASSERT(value.size() < UINT32_MAX);
  compressed.clear();
  ValueCompressor(value, compressed).run();
  return compressed.size() <= value.size() - value.size() / 8 && compressed.size() < value.size();
}

bool lz4_decompress(std::string_view compressed, size_t size, std::string& value) {
  return ValueDecompressor(compressed, size, value).run();
}

}  // namespace quorate::kv
