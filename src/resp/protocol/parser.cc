// SPDX-License-Identifier: Apache-2.0
#include "resp/protocol/parser.h"

#include <algorithm>
#include <charconv>
#include <cstring>

#include "base/assert.h"
#include "base/format.h"
#include "base/text.h"

namespace quorate::resp {
namespace {

// The argument vectors are reused for the next command, unless their capacity exceeds this.
constexpr size_t kReusedArgumentsMax = 1'024;
// Redis treats larger lengths as protocol errors.
constexpr int64_t kProtocolArgumentsMax = INT32_MAX;
constexpr size_t kProtocolBulkBytesMax = 512 * 1024 * 1024;

bool is_blank(char c) { return c == ' ' || c == '\t' || c == '\n' || c == '\r' || c == '\0'; }

bool is_control(char c) {
  return (static_cast<uint8_t>(c) < 0x20 && c != '\t' && c != '\r') || c == 0x7f;
}

char unescape(char c) {
  switch (c) {
    case 'n': return '\n';
    case 'r': return '\r';
    case 't': return '\t';
    case 'b': return '\b';
    case 'a': return '\a';
    default: return c;
  }
}

// Splits an inline command into words. A closing quote must be the end of its word.
class InlineCommandTokenizer {
 public:
  explicit InlineCommandTokenizer(std::string_view line) : line_(line) {}

  bool skip_blanks() {
    while (position_ < line_.size() && is_blank(line_[position_])) {
      ++position_;
    }
    return position_ < line_.size();
  }

  // Returns false if the quotes are unbalanced.
  bool read(std::string& word) {
    while (position_ < line_.size() && !is_blank(line_[position_])) {
      const char c = line_[position_++];
      if (c == '"' || c == '\'') {
        if (!read_quoted(c, word)) {
          return false;
        }
        return position_ == line_.size() || is_blank(line_[position_]);
      }
      word += c;
    }
    return true;
  }

 private:
  bool read_quoted(char quote, std::string& word) {
    while (position_ < line_.size()) {
      const char c = line_[position_++];
      if (c == quote) {
        return true;
      }
      if (c == '\\' && position_ < line_.size()) {
        read_escape(quote, word);
      } else {
        word += c;
      }
    }
    return false;
  }

  // Reads the character after a backslash. In single quotes, only the quote itself can be escaped.
  void read_escape(char quote, std::string& word) {
    if (quote == '\'') {
      word += line_[position_] == '\'' ? line_[position_++] : '\\';
      return;
    }
    const bool is_hex = line_[position_] == 'x' && position_ + 2 < line_.size() &&
                        hex_value(line_[position_ + 1]) >= 0 &&
                        hex_value(line_[position_ + 2]) >= 0;
    if (is_hex) {
      word +=
          static_cast<char>(hex_value(line_[position_ + 1]) * 16 + hex_value(line_[position_ + 2]));
      position_ += 3;
    } else {
      word += unescape(line_[position_++]);
    }
  }

  std::string_view line_;
  size_t position_ = 0;
};

// The fast path for a header line such as "*3" or "$12", with up to four digits. Returns the number
// and moves `at` past the line. Returns -1 for anything else, including an incomplete line.
int64_t read_short_header(std::string_view input, size_t& at, char kind, int64_t max) {
  constexpr size_t kDigitsMax = 4;
  const std::string_view text = input.substr(at);
  if (text.size() < 4 || text.front() != kind) {
    return -1;
  }
  int64_t value = 0;
  size_t end = 1;
  const size_t last = std::min(1 + kDigitsMax, text.size() - 2);
  for (; end < last && text[end] >= '0' && text[end] <= '9'; ++end) {
    value = value * 10 + (text[end] - '0');
  }
  const bool has_leading_zero = text[1] == '0' && end > 2;
  if (end == 1 || text[end] != '\r' || has_leading_zero || value > max) {
    return -1;
  }
  at += end + 2;
  return value;
}

}  // namespace

[[gnu::flatten]] size_t peek_first_arguments(std::string_view input,
                                             std::span<std::string_view> arguments) {
  constexpr int64_t kWordsMax = 16;
  size_t at = 0;
  for (size_t count = 0; count < arguments.size(); ++count) {
    const int64_t words = read_short_header(input, at, '*', kWordsMax);
    if (words < 0) {
      return count;
    }
    arguments[count] = {};
    for (int64_t word = 0; word < words; ++word) {
      const int64_t length = read_short_header(input, at, '$', INT64_MAX);
      const auto bytes = static_cast<size_t>(length);
      if (length < 0 || input.size() - at < bytes + 2) {
        return count;
      }
      if (word == 1) {
        arguments[count] = input.substr(at, bytes);
      }
      at += bytes + 2;
    }
  }
  return arguments.size();
}

bool parse_integer(std::string_view text, int64_t& value) {
  if (text.empty() || text.size() > 20) {
    return false;
  }
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), value);
  if (error != std::errc() || end != text.data() + text.size()) {
    return false;
  }
  const bool is_negative = text.front() == '-';
  const char first = text[is_negative ? 1 : 0];
  return first != '0' || text.size() == 1;
}

bool parse_cursor(std::string_view text, uint64_t& value) {
  value = 0;
  const bool is_negative = text.starts_with('-');
  const bool has_sign = is_negative || text.starts_with('+');
  const std::string_view digits = text.substr(has_sign ? 1 : 0);
  const auto [end, error] = std::from_chars(digits.data(), digits.data() + digits.size(), value);
  const bool is_number = error == std::errc() && end == digits.data() + digits.size();
  if (is_negative) {
    value = 0;
  }
  return is_number || text.empty();
}

Parser::Outcome Parser::next(std::string_view input) {
  if (is_command_done_) {
    is_command_done_ = false;
    position_ = 0;
    scan_offset_ = 0;
    if (!is_skipping_) {
      arguments_left_ = -1;
      bulk_length_ = -1;
    }
    spans_.clear();
    arguments_.clear();
  }
  ASSERT(position_ <= input.size(), "the caller must pass an incomplete command again");
  if (arguments_left_ < 0) {
    if (input.empty()) {
      return need_more(1);
    }
    if (input.front() != '*') {
      return next_inline(input);
    }
    if (const Outcome outcome = read_count(input); outcome != Outcome::kCommand) {
      return outcome;
    }
  }
  while (arguments_left_ > 0 && !is_skipping_) {
    if (const Outcome outcome = read_bulk(input); outcome != Outcome::kCommand) {
      return outcome;
    }
  }
  if (is_skipping_) {
    return skip_bulks(input);
  }
  for (const ArgumentSpan& span : spans_) {
    arguments_.push_back(input.substr(span.begin, span.size));
  }
  return end_command(spans_.empty() ? Outcome::kSkipped : Outcome::kCommand);
}

Parser::Outcome Parser::end_command(Outcome outcome) {
  ASSERT(position_ > 0, "the parser must make progress");
  is_command_done_ = true;
  is_first_command_ = is_first_command_ && outcome != Outcome::kCommand;
  return outcome;
}

Parser::Outcome Parser::fail(std::string text) {
  error_ = "Protocol error: " + std::move(text);
  return Outcome::kError;
}

Parser::Outcome Parser::fail_as_http() {
  error_ = "this port speaks the Redis protocol, not HTTP";
  return Outcome::kError;
}

Parser::Outcome Parser::need_more(size_t bytes_needed) {
  bytes_needed_ = bytes_needed;
  return Outcome::kNeedMore;
}

// Finds the text from position_ to the next CRLF, and moves position_ past it.
Parser::LineStatus Parser::find_line(std::string_view input, std::string_view& line) {
  scan_offset_ = std::max(scan_offset_, position_);
  const size_t end = input.find('\r', scan_offset_);
  if (end != std::string_view::npos && end - position_ > limits_.inline_bytes) {
    return LineStatus::kTooLong;
  }
  if (end == std::string_view::npos || end + 1 >= input.size()) {
    scan_offset_ = end == std::string_view::npos ? input.size() : end;
    if (input.size() - position_ > limits_.inline_bytes) {
      return LineStatus::kTooLong;
    }
    return LineStatus::kNeedMore;
  }
  line = input.substr(position_, end - position_);
  position_ = end + 2;  // like Redis, assume that '\n' follows the '\r'
  return LineStatus::kComplete;
}

Parser::Outcome Parser::read_count(std::string_view input) {
  arguments_left_ = read_short_header(input, position_, '*', limits_.arguments);
  if (arguments_left_ >= 0) {
    return Outcome::kCommand;
  }
  std::string_view line;
  const LineStatus found = find_line(input, line);
  if (found != LineStatus::kComplete) {
    if (found != LineStatus::kNeedMore) {
      return fail("too big mbulk count string");
    }
    return need_more(input.size() + 1);
  }
  int64_t count = 0;
  const int64_t max = limits_.is_authenticated ? kProtocolArgumentsMax : limits_.arguments;
  if (!parse_integer(line.substr(1), count) || count > max) {
    return fail(std::string(limits_.is_authenticated ? "invalid" : "unauthenticated") +
                " multibulk length");
  }
  arguments_left_ = count > 0 ? count : 0;
  is_skipping_ = count > limits_.arguments;
  return Outcome::kCommand;
}

Parser::Outcome Parser::read_length(std::string_view input) {
  std::string_view line;
  const LineStatus found = find_line(input, line);
  if (found != LineStatus::kComplete) {
    if (found != LineStatus::kNeedMore) {
      return fail("too big bulk count string");
    }
    return need_more(input.size() + 1);
  }
  if (line.empty() || line.front() != '$') {
    const char got = line.empty() ? '\r' : line.front();
    const bool is_printable = static_cast<uint8_t>(got) >= 0x20 && static_cast<uint8_t>(got) < 0x7f;
    return fail(std::string("expected '$', got '") + (is_printable ? got : '?') + "'");
  }
  int64_t bytes = 0;
  const size_t max = limits_.is_authenticated ? kProtocolBulkBytesMax : limits_.request_bytes;
  if (!parse_integer(line.substr(1), bytes) || bytes < 0 || static_cast<uint64_t>(bytes) > max) {
    return fail(std::string(limits_.is_authenticated ? "invalid" : "unauthenticated") +
                " bulk length");
  }
  bulk_length_ = bytes;
  return Outcome::kCommand;
}

Parser::Outcome Parser::read_bulk(std::string_view input) {
  if (bulk_length_ < 0) {
    bulk_length_ =
        read_short_header(input, position_, '$', static_cast<int64_t>(limits_.request_bytes));
    if (bulk_length_ < 0) {
      if (const Outcome outcome = read_length(input); outcome != Outcome::kCommand) {
        return outcome;
      }
    }
    if (position_ + static_cast<size_t>(bulk_length_) + 2 > limits_.request_bytes) {
      if (!limits_.is_authenticated) {
        return fail(str_format("the request is over {} bytes", limits_.request_bytes));
      }
      is_skipping_ = true;
      return Outcome::kCommand;
    }
  }
  const auto size = static_cast<size_t>(bulk_length_);
  ASSERT(arguments_left_ > 0 && position_ <= input.size());
  if (input.size() - position_ < size + 2) {
    return need_more(position_ + size + 2);
  }
  spans_.push_back({position_, size});
  position_ += size + 2;
  bulk_length_ = -1;
  --arguments_left_;
  return Outcome::kCommand;
}

// Consumes as much of an oversized command as has arrived.
Parser::Outcome Parser::skip_bulks(std::string_view input) {
  while (arguments_left_ > 0 && position_ < input.size()) {
    if (bulk_length_ < 0) {
      const Outcome outcome = read_length(input);
      if (outcome == Outcome::kError) {
        return outcome;
      }
      if (outcome == Outcome::kNeedMore) {
        break;
      }
    }
    const size_t size = static_cast<size_t>(bulk_length_) + 2;
    const size_t bytes = std::min(size - skipped_bytes_, input.size() - position_);
    position_ += bytes;
    skipped_bytes_ += bytes;
    if (skipped_bytes_ == size) {
      skipped_bytes_ = 0;
      bulk_length_ = -1;
      --arguments_left_;
    }
  }
  if (position_ == 0) {
    return need_more(input.size() + 1);
  }
  is_skipping_ = arguments_left_ > 0;
  return end_command(is_skipping_ ? Outcome::kSkipped : Outcome::kTooLarge);
}

Parser::Outcome Parser::next_inline(std::string_view input) {
  scan_offset_ = std::max(scan_offset_, position_);
  const size_t line_end = input.find('\n', scan_offset_);
  const size_t line_limit = line_end == std::string_view::npos ? input.size() : line_end;
  if (line_limit - position_ > limits_.inline_bytes) {
    return fail("too big inline request");
  }
  if (line_end == std::string_view::npos) {
    scan_offset_ = input.size();
    return need_more(input.size() + 1);
  }
  // Defend against cross-protocol attacks. A web page can make a browser send an HTTP request or a
  // TLS handshake to this port, and can put Redis commands into its later lines. So fail as soon as
  // a line looks like such a request, before any of those commands can run.
  const std::string_view line = input.substr(position_, line_end - position_);
  if (is_first_command_ && std::ranges::any_of(line, is_control)) {
    return fail("control character in the first inline request");
  }
  if (!split_words(line)) {
    return fail("unbalanced quotes in request");
  }
  if (!words_.empty() &&
      ((is_first_command_ && words_.back().starts_with("HTTP/")) ||
       equals_ignore_case(words_[0], "post") || equals_ignore_case(words_[0], "host:"))) {
    return fail_as_http();
  }
  position_ = line_end + 1;
  arguments_.assign(words_.begin(), words_.end());
  return end_command(words_.empty() ? Outcome::kSkipped : Outcome::kCommand);
}

bool Parser::split_words(std::string_view line) {
  words_.clear();
  InlineCommandTokenizer reader(line);
  while (reader.skip_blanks()) {
    if (!reader.read(words_.emplace_back())) {
      return false;
    }
  }
  return true;
}

size_t Parser::memory_bytes() const {
  return spans_.capacity() * sizeof(ArgumentSpan) +
         arguments_.capacity() * sizeof(std::string_view);
}

void Parser::shrink() {
  ASSERT(is_command_done_, "the parser must not shrink in the middle of a command");
  if (std::max(spans_.capacity(), arguments_.capacity()) > kReusedArgumentsMax) {
    spans_ = std::vector<ArgumentSpan>();  // assigning {} would keep the memory
    arguments_ = std::vector<std::string_view>();
    words_ = std::vector<std::string>();
  }
  words_.clear();
}

}  // namespace quorate::resp
