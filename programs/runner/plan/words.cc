// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/words.h"

#include <algorithm>

#include "base/format.h"
#include "base/text.h"

namespace quorate::runner {
namespace {

constexpr int64_t kSecondsPerMinute = 60;
constexpr int64_t kSecondsPerHour = 3'600;

// Returns true for a UTF-8 continuation byte.
bool is_utf8_continuation(char byte) { return (static_cast<uint8_t>(byte) & 0xC0U) == 0x80; }

std::string format_decimal(int64_t whole, int64_t fraction, size_t digits) {
  std::string text = std::to_string(fraction);
  return str_format("{}.{}{}", whole, std::string(digits - text.size(), '0'), text);
}

// Returns the position after the whole escape sequence that begins at `at`.
size_t skip_escape(std::string_view text, size_t at) {
  ++at;
  // An operating system command (ESC ]), such as a window title, ends with BEL or ESC backslash.
  if (at < text.size() && text[at] == ']') {
    while (at < text.size() && text[at] != '\a' && text[at] != '\x1b') {
      ++at;
    }
    return at + (at < text.size() && text[at] == '\x1b' ? 2 : 1);
  }
  if (at < text.size() && text[at] == '[') {
    ++at;
    while (at < text.size() && (text[at] < '@' || text[at] > '~')) {
      ++at;
    }
  }
  return at + 1;
}

// Rounds to milliseconds. A negative duration, which can result from the clocks of two different
// machines, becomes zero.
int64_t millis_of(Duration duration) {
  return std::max<int64_t>(0, duration.micros() + 500) / 1'000;
}

}  // namespace

std::string humanize(uint64_t count) {
  std::string text = std::to_string(count);
  for (size_t at = text.size(); at > 3; at -= 3) {
    text.insert(at - 3, ",");
  }
  return text;
}

std::string humanize(uint64_t count, std::string_view noun) {
  return str_format("{} {}{}", humanize(count), noun, count == 1 ? "" : "s");
}

std::string humanize(Duration duration) {
  const int64_t millis = millis_of(duration);
  const int64_t seconds = (millis + 500) / 1'000;
  if (millis < 95) {
    return format_decimal(0, (millis + 5) / 10, 2) + " s";
  }
  if (millis < 9'950) {
    const int64_t tenths = (millis + 50) / 100;
    return format_decimal(tenths / 10, tenths % 10, 1) + " s";
  }
  if (seconds < kSecondsPerMinute) {
    return str_format("{} s", seconds);
  }
  if (seconds < kSecondsPerHour) {
    return str_format("{} min {} s", seconds / kSecondsPerMinute, seconds % kSecondsPerMinute);
  }
  return str_format("{} h {} min", seconds / kSecondsPerHour,
                    seconds % kSecondsPerHour / kSecondsPerMinute);
}

std::string format_seconds(Duration duration) {
  const int64_t millis = millis_of(duration);
  return format_decimal(millis / 1'000, millis % 1'000, 3);
}

size_t width_of(std::string_view text) {
  size_t width = 0;
  for (const char byte : text) {
    if (!is_utf8_continuation(byte)) {
      ++width;
    }
  }
  return width;
}

std::string truncate_begin(std::string_view text, size_t width) {
  size_t remaining_width = width_of(text);
  if (remaining_width <= width) {
    return std::string(text);
  }
  size_t at = 0;
  while (at < text.size() && (remaining_width >= width || is_utf8_continuation(text[at]))) {
    if (!is_utf8_continuation(text[at])) {
      --remaining_width;
    }
    ++at;
  }
  return "…" + std::string(text.substr(at));
}

std::string truncate_end(std::string_view text, size_t width) {
  if (width_of(text) <= width) {
    return std::string(text);
  }
  size_t at = 0;
  for (size_t kept_width = 0;
       at < text.size() && (kept_width + 1 < width || is_utf8_continuation(text[at])); ++at) {
    if (!is_utf8_continuation(text[at])) {
      ++kept_width;
    }
  }
  return std::string(text.substr(0, at)) + "…";
}

std::vector<std::string> split_lines(std::string_view text) {
  std::vector<std::string> lines;
  while (!text.empty()) {
    const size_t end = text.find('\n');
    lines.emplace_back(text.substr(0, end));
    text.remove_prefix(end == std::string_view::npos ? text.size() : end + 1);
  }
  return lines;
}

std::string strip_control_codes(std::string_view text) {
  std::string stripped;
  for (size_t at = 0; at < text.size();) {
    const char c = text[at];
    if (c == '\x1b') {
      at = skip_escape(text, at);
      continue;
    }
    if (static_cast<uint8_t>(c) >= 0x20 || c == '\n' || c == '\t') {
      stripped += c == '\x7f' ? '?' : c;
    }
    ++at;
  }
  return stripped;
}

}  // namespace quorate::runner
