// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/json_scanner.h"

#include <algorithm>
#include <bit>
#include <charconv>
#include <cstring>

#include "base/text.h"

namespace quorate::stream {
namespace {

constexpr int kDepthMax = 32;
constexpr size_t kExactDigits = 18;  // any such number fits 64 bits
constexpr uint64_t kOnes = 0x0101010101010101;
constexpr uint64_t kHighBits = 0x8080808080808080;

bool is_digit(char c) { return c >= '0' && c <= '9'; }

// Returns the high bits of those of eight bytes that end a run of plain text: quotes, backslashes
// and control characters. Only the lowest bit that is set can be relied upon.
uint64_t ends_in(uint64_t bytes) {
  const auto equal = [bytes](char c) {
    const uint64_t zero_if_equal = bytes ^ (kOnes * static_cast<uint64_t>(c));
    return (zero_if_equal - kOnes) & ~zero_if_equal;
  };
  const uint64_t is_control = (bytes - kOnes * ' ') & ~bytes;
  return (equal('"') | equal('\\') | is_control) & kHighBits;
}

bool ends(char c) { return c == '"' || c == '\\' || static_cast<unsigned char>(c) < ' '; }

void append_utf8(uint32_t code, std::string& text) {
  if (code < 0x80) {
    text += static_cast<char>(code);
    return;
  }
  if (code < 0x800) {
    text += static_cast<char>(0xc0 | code >> 6);
  } else {
    text += static_cast<char>(0xe0 | code >> 12);
    text += static_cast<char>(0x80 | (code >> 6 & 0x3f));
  }
  text += static_cast<char>(0x80 | (code & 0x3f));
}

}  // namespace

bool JsonScanner::read_text(std::string_view& text) {
  const char* const begin = at_;
  uint64_t high_bits = 0;
  bool is_escaped = false;
  while (true) {
    uint64_t found = 0;
    while (found == 0 && end_ - at_ >= 8) {
      uint64_t bytes = 0;
      std::memcpy(&bytes, at_, sizeof(bytes));
      found = ends_in(bytes);
      at_ += found == 0 ? 8 : std::countr_zero(found) / 8;
      high_bits |= bytes;  // perhaps of bytes behind the text: then it is checked in vain
    }
    while (found == 0 && at_ != end_ && !ends(*at_)) {
      high_bits |= static_cast<unsigned char>(*at_++);
    }
    if (at_ == end_ || (*at_ != '"' && *at_ != '\\')) {
      return false;
    }
    if (*at_ == '"') {
      break;
    }
    is_escaped = true;
    if (end_ - at_ < 2) {
      return false;
    }
    at_ += 2;
  }
  text = {begin, static_cast<size_t>(at_ - begin)};
  ++at_;
  if ((high_bits & kHighBits) != 0 && !is_utf8(text)) {
    return false;
  }
  if (is_escaped) {
    std::string& whole = unescaped_.emplace_back();
    if (!unescape(text, whole)) {
      return false;
    }
    text = whole;
  }
  return true;
}

// Pairs of surrogates and the character 0 are rare.
bool JsonScanner::unescape(std::string_view escaped, std::string& text) const {
  constexpr std::string_view kNames = "\"\\/bfnrt";
  constexpr std::string_view kMeant = "\"\\/\b\f\n\r\t";
  while (!escaped.empty()) {
    const size_t plain = std::min(escaped.find('\\'), escaped.size());
    text += escaped.substr(0, plain);
    escaped.remove_prefix(plain);
    if (escaped.empty()) {
      break;
    }
    const size_t name = kNames.find(escaped[1]);
    if (name != std::string_view::npos) {
      text += kMeant[name];
      escaped.remove_prefix(2);
      continue;
    }
    uint32_t code = 0;
    if (escaped[1] != 'u' || escaped.size() < 6 ||
        std::from_chars(escaped.data() + 2, escaped.data() + 6, code, 16).ptr !=
            escaped.data() + 6 ||
        code == 0 || (code >= 0xd800 && code < 0xe000)) {
      return false;
    }
    append_utf8(code, text);
    escaped.remove_prefix(6);
  }
  return true;
}

bool JsonScanner::read_number(std::string_view& token) {
  const char* const begin = at_;
  const auto digits = [this] {
    const char* const first = at_;
    while (at_ != end_ && is_digit(*at_)) {
      ++at_;
    }
    return at_ - first;
  };
  at_ += next() == '-' ? 1 : 0;
  const bool begins_with_zero = next() == '0';
  const auto whole = digits();
  if (whole == 0 || (begins_with_zero && whole > 1)) {
    return false;
  }
  if (next() == '.') {
    ++at_;
    if (digits() == 0) {
      return false;
    }
  }
  if (next() == 'e' || next() == 'E') {
    ++at_;
    at_ += next() == '-' || next() == '+' ? 1 : 0;
    if (digits() == 0) {
      return false;
    }
  }
  token = {begin, static_cast<size_t>(at_ - begin)};
  return true;
}

bool JsonScanner::read_integer(int64_t& number) {
  const bool is_negative = next() == '-';
  const char* const first = at_ + (is_negative ? 1 : 0);
  const char* at = first;
  uint64_t value = 0;
  while (at != end_ && is_digit(*at)) {
    value = value * 10 + static_cast<uint64_t>(*at++ - '0');  // too long a number is refused below
  }
  const auto digits = static_cast<size_t>(at - first);
  const bool goes_on = at != end_ && (*at == '.' || *at == 'e' || *at == 'E');
  if (digits == 0 || digits > kExactDigits || (digits > 1 && *first == '0') || goes_on) {
    return false;
  }
  at_ = at;
  number = is_negative ? -static_cast<int64_t>(value) : static_cast<int64_t>(value);
  return true;
}

bool JsonScanner::read_double(double& number) {
  std::string_view token;
  return read_number(token) &&
         std::from_chars(token.data(), token.data() + token.size(), number).ec == std::errc();
}

bool JsonScanner::skip_value(int depth) {
  std::string_view ignored;
  switch (next()) {
    case '"': ++at_; return read_text(ignored);
    case '{': return depth < kDepthMax && skip_members('}', depth + 1);
    case '[': return depth < kDepthMax && skip_members(']', depth + 1);
    case 't': return take_exactly("true");
    case 'f': return take_exactly("false");
    case 'n': return take_exactly("null");
    default: return read_number(ignored);
  }
}

bool JsonScanner::skip_members(char close, int depth) {
  std::string_view ignored;
  ++at_;  // what opens them
  if (consume(close)) {
    return true;
  }
  do {
    if (close == '}' && !(take_exactly("\"") && read_text(ignored) && consume(':'))) {
      return false;
    }
    if (!skip_value(depth)) {
      return false;
    }
  } while (consume(','));
  return consume(close);
}

}  // namespace quorate::stream
