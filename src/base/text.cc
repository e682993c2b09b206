// SPDX-License-Identifier: Apache-2.0
#include "base/text.h"

#include <algorithm>
#include <array>
#include <bit>
#include <cstdint>
#include <cstring>
#include <numeric>
#include <set>

namespace quorate {
namespace {

constexpr char kBase64[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

constexpr std::array<int8_t, 256> make_base64_values() {
  std::array<int8_t, 256> values{};
  values.fill(-1);
  for (int i = 0; i < 64; ++i) {
    values[static_cast<unsigned char>(kBase64[i])] = static_cast<int8_t>(i);
  }
  return values;
}
constexpr std::array<int8_t, 256> kBase64Values = make_base64_values();

// Scans the text in eight-byte words, and returns the offset of the first word for which
// `is_special` is true, or of the incomplete last word. Values can be megabytes of mostly plain
// bytes, and this is ten times faster than checking each byte.
template <class IsSpecial>
size_t plain_prefix_length(std::string_view text, IsSpecial is_special) {
  size_t at = 0;
  for (uint64_t word = 0; at + sizeof(word) <= text.size(); at += sizeof(word)) {
    std::memcpy(&word, text.data() + at, sizeof(word));
    if (is_special(word)) {
      break;
    }
  }
  return at;
}

constexpr uint64_t kLowBits = 0x0101010101010101;
constexpr uint64_t kHighBits = kLowBits * 0x80;

// Returns zero unless one of the eight bytes is below `bound`, which is at most 128. Otherwise the
// lowest bit of the result lies in the first such byte.
constexpr uint64_t bytes_below(uint64_t word, uint64_t bound) {
  return (word - kLowBits * bound) & ~word & kHighBits;
}

constexpr uint64_t bytes_to_escape(uint64_t word) {
  return bytes_below(word, 0x20) | bytes_below(word ^ kLowBits * '"', 1) |
         bytes_below(word ^ kLowBits * '\\', 1);
}

bool needs_escaping(uint64_t word) { return bytes_to_escape(word) != 0; }

// REQUIRES: eight bytes follow.
uint64_t word_at(std::string_view text, size_t at) {
  uint64_t word = 0;
  std::memcpy(&word, text.data() + at, sizeof(word));
  return word;
}

bool has_non_ascii(uint64_t word) { return (word & kHighBits) != 0; }

size_t ascii_prefix_length(std::string_view bytes) {
  size_t at = plain_prefix_length(bytes, has_non_ascii);
  while (at < bytes.size() && static_cast<unsigned char>(bytes[at]) < 0x80) {
    ++at;
  }
  return at;
}

// Returns the length of the first UTF-8 sequence in `bytes`, or 0 if it is invalid.
size_t utf8_length(std::string_view bytes) {
  const auto byte_at = [&bytes](size_t i) { return static_cast<unsigned char>(bytes[i]); };
  const unsigned char lead = byte_at(0);
  size_t length = 0;
  if (lead < 0x80) {
    length = 1;
  } else if (lead < 0xc2) {
    length = 0;
  } else if (lead < 0xe0) {
    length = 2;
  } else if (lead < 0xf0) {
    length = 3;
  } else if (lead < 0xf5) {
    length = 4;
  }
  if (length == 0 || length > bytes.size()) {
    return 0;
  }
  for (size_t i = 1; i < length; ++i) {
    if ((byte_at(i) & 0xc0) != 0x80) {
      return 0;
    }
  }
  // Reject overlong encodings, surrogates and code points beyond U+10FFFF. All of them can be
  // recognized from the first two bytes.
  const bool bad = (lead == 0xe0 && byte_at(1) < 0xa0) || (lead == 0xed && byte_at(1) > 0x9f) ||
                   (lead == 0xf0 && byte_at(1) < 0x90) || (lead == 0xf4 && byte_at(1) > 0x8f);
  return bad ? 0 : length;
}

bool is_unreserved(char c) {
  return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '-' ||
         c == '.' || c == '_' || c == '~';
}

}  // namespace

std::vector<std::string_view> split(std::string_view text, char separator) {
  std::vector<std::string_view> parts;
  for (size_t at = text.find(separator); at != text.npos; at = text.find(separator)) {
    parts.push_back(text.substr(0, at));
    text.remove_prefix(at + 1);
  }
  parts.push_back(text);
  return parts;
}

std::vector<std::string> split_list(std::string_view text, char separator) {
  std::vector<std::string> parts;
  for (const std::string_view part : split(text, separator)) {
    if (!part.empty()) {
      parts.emplace_back(part);
    }
  }
  return parts;
}

std::string_view trim(std::string_view text, std::string_view characters) {
  text.remove_prefix(std::min(text.find_first_not_of(characters), text.size()));
  return trim_end(text, characters);
}

std::string_view trim_end(std::string_view text, std::string_view characters) {
  return text.substr(0, text.find_last_not_of(characters) + 1);  // npos + 1 is 0
}

bool is_utf8(std::string_view bytes) {
  for (bytes.remove_prefix(ascii_prefix_length(bytes)); !bytes.empty();
       bytes.remove_prefix(ascii_prefix_length(bytes))) {
    const size_t length = utf8_length(bytes);
    if (length == 0) {
      return false;
    }
    bytes.remove_prefix(length);
  }
  return true;
}

bool is_plain_text(std::string_view bytes) {
  constexpr size_t kOverheadAllowanceBytes = 64;
  // Count the bytes that JSON escapes would add: one for \n and the like, five for \u00XX.
  size_t escape_overhead = 0;
  for (size_t at = 0; at < bytes.size();) {
    at += plain_prefix_length(bytes.substr(at), needs_escaping);
    for (const size_t end = std::min(at + sizeof(uint64_t), bytes.size()); at < end; ++at) {
      const auto byte = static_cast<unsigned char>(bytes[at]);
      const bool has_short_escape =
          (byte >= '\b' && byte <= '\r' && byte != '\v') || byte == '"' || byte == '\\';
      if (has_short_escape) {
        ++escape_overhead;
      } else if (byte < 0x20) {
        escape_overhead += 5;
      }
    }
  }
  return escape_overhead <= kOverheadAllowanceBytes + bytes.size() / 2 && is_utf8(bytes);
}

size_t unescaped_prefix_length(std::string_view bytes) {
  size_t at = 0;
  // The last word overlaps the one before it.
  while (bytes.size() >= sizeof(uint64_t) && at < bytes.size()) {
    at = std::min(at, bytes.size() - sizeof(uint64_t));
    if (const uint64_t special = bytes_to_escape(word_at(bytes, at)); special != 0) {
      return at + static_cast<size_t>(std::countr_zero(special)) / 8;
    }
    at += sizeof(uint64_t);
  }
  while (at < bytes.size() && static_cast<unsigned char>(bytes[at]) >= 0x20 && bytes[at] != '"' &&
         bytes[at] != '\\') {
    ++at;
  }
  return at;
}

std::string hex(std::string_view bytes) {
  std::string text;
  text.reserve(2 * bytes.size());
  for (const unsigned char byte : bytes) {
    text += hex_digit(byte >> 4);
    text += hex_digit(byte);
  }
  return text;
}

std::string base64_encode(std::string_view bytes) {
  std::string text;
  text.reserve((bytes.size() + 2) / 3 * 4);
  const auto byte_at = [&bytes](size_t i) -> uint32_t {
    if (i >= bytes.size()) {
      return 0;
    }
    return static_cast<unsigned char>(bytes[i]);
  };
  for (size_t i = 0; i < bytes.size(); i += 3) {
    const uint32_t triplet = byte_at(i) << 16 | byte_at(i + 1) << 8 | byte_at(i + 2);
    text += kBase64[triplet >> 18];
    text += kBase64[(triplet >> 12) & 63];
    text += i + 1 < bytes.size() ? kBase64[(triplet >> 6) & 63] : '=';
    text += i + 2 < bytes.size() ? kBase64[triplet & 63] : '=';
  }
  return text;
}

std::optional<std::string> base64_decode(std::string_view text) {
  while (!text.empty() && text.back() == '=' && text.size() % 4 != 1) {
    text.remove_suffix(1);
  }
  if (text.size() % 4 == 1) {
    return std::nullopt;
  }
  std::string bytes;
  bytes.reserve(text.size() / 4 * 3 + 2);
  uint32_t bit_buffer = 0;
  int bits = 0;
  for (const char c : text) {
    const int value = kBase64Values[static_cast<unsigned char>(c)];
    if (value < 0) {
      return std::nullopt;
    }
    bit_buffer = (bit_buffer << 6) | static_cast<uint32_t>(value);
    bits += 6;
    if (bits >= 8) {
      bits -= 8;
      bytes += static_cast<char>((bit_buffer >> bits) & 0xff);
    }
  }
  return bytes;
}

std::optional<std::string> percent_decode(std::string_view text, bool plus_is_space) {
  std::string bytes;
  bytes.reserve(text.size());
  for (size_t i = 0; i < text.size(); ++i) {
    if (text[i] == '+' && plus_is_space) {
      bytes += ' ';
    } else if (text[i] != '%') {
      bytes += text[i];
    } else {
      const int high = i + 1 < text.size() ? hex_value(text[i + 1]) : -1;
      const int low = i + 2 < text.size() ? hex_value(text[i + 2]) : -1;
      if (high < 0 || low < 0) {
        return std::nullopt;
      }
      bytes += static_cast<char>(high * 16 + low);
      i += 2;
    }
  }
  return bytes;
}

std::string percent_encode(std::string_view bytes) {
  std::string text;
  text.reserve(bytes.size());
  for (const char c : bytes) {
    if (is_unreserved(c)) {
      text += c;
    } else {
      const auto byte = static_cast<unsigned char>(c);
      text += '%';
      text += upper_hex_digit(byte >> 4);
      text += upper_hex_digit(byte);
    }
  }
  return text;
}

std::string_view closest_match(std::string_view word,
                               const std::vector<std::string_view>& candidates) {
  std::string_view best;
  size_t best_distance = word.size() / 3 + 2;
  for (const std::string_view candidate : candidates) {
    // Levenshtein distance, computed one row at a time.
    std::vector<size_t> row(candidate.size() + 1);
    std::iota(row.begin(), row.end(), size_t{0});
    for (size_t i = 0; i < word.size(); ++i) {
      size_t diagonal = row[0]++;
      for (size_t j = 0; j < candidate.size(); ++j) {
        const size_t substitution_cost = diagonal + (word[i] == candidate[j] ? 0 : 1);
        diagonal = row[j + 1];
        row[j + 1] = std::min({row[j] + 1, row[j + 1] + 1, substitution_cost});
      }
    }
    if (row.back() < best_distance) {
      best_distance = row.back();
      best = candidate;
    }
  }
  return best;
}

bool equals_ignore_case(std::string_view argument, std::string_view lower_word) {
  return argument.size() == lower_word.size() &&
         std::equal(argument.begin(), argument.end(), lower_word.begin(),
                    [](char left, char right) { return lower_case_of(left) == right; });
}

std::string lower_case(std::string_view text) {
  std::string lowered(text);
  std::transform(lowered.begin(), lowered.end(), lowered.begin(), lower_case_of);
  return lowered;
}

std::string upper_case(std::string_view text) {
  std::string upper(text);
  std::transform(upper.begin(), upper.end(), upper.begin(), [](char c) {
    return c >= 'a' && c <= 'z' ? static_cast<char>(c - ('a' - 'A')) : c;
  });
  return upper;
}

namespace {

// Returns the position of a string's closing quote in valid JSON. REQUIRES: `at` is the position of
// its opening quote.
size_t end_of_json_string(std::string_view text, size_t at) {
  // A quote is escaped if an odd number of backslashes precedes it.
  do {
    at = text.find('"', at + 1);
  } while ((at - text.find_last_not_of('\\', at - 1)) % 2 == 0);
  return at;
}

}  // namespace

size_t count_json_fields(std::string_view text) {
  size_t colons = 0;
  for (size_t at = 0; at < text.size(); ++at) {
    if (text[at] == '"') {
      at = end_of_json_string(text, at);
    }
    if (text[at] == ':') {
      ++colons;
    }
  }
  return colons;
}

std::string find_duplicate_json_key(std::string_view text) {
  std::vector<std::set<std::string_view>> names;
  std::string_view last_string;
  for (size_t at = 0; at < text.size(); ++at) {
    if (text[at] == '"') {
      const size_t end = end_of_json_string(text, at);
      last_string = text.substr(at, end + 1 - at);
      at = end;
    } else if (text[at] == '{') {
      names.emplace_back();
    } else if (text[at] == '}') {
      names.pop_back();
    } else if (text[at] == ':' && !names.back().insert(last_string).second) {
      return std::string(last_string);
    }
  }
  return "(the two names differ only in their JSON escape sequences)";
}

}  // namespace quorate
