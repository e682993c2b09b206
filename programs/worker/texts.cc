// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/texts.h"

#include <algorithm>

namespace quorate::tasks {
namespace {

bool is_digit(char c) { return c >= '0' && c <= '9'; }

// Returns whether the text ends with ":12", and has no space.
bool is_place(std::string_view text) {
  const size_t colon = text.rfind(':');
  return colon != std::string_view::npos && colon > 0 && colon + 1 < text.size() &&
         std::all_of(text.begin() + static_cast<long>(colon) + 1, text.end(), is_digit) &&
         text.find(' ') == std::string_view::npos;
}

}  // namespace

std::string message_of(const runner::Report& report) {
  std::string first = report.message;
  std::replace(first.begin(), first.end(), '\n', ' ');
  std::string text = report.place + (report.place.empty() ? "" : ": ") + first;
  text += report.detail.empty() ? "" : "\n" + report.detail;
  if (text.size() > kMessageBytesMax) {
    size_t size = kMessageBytesMax;
    while (size > 0 && (static_cast<unsigned char>(text[size]) & 0xC0U) == 0x80U) {
      --size;  // not in the middle of a character
    }
    text.resize(size);
  }
  return text;
}

void read_message(std::string_view text, runner::Report& report) {
  const size_t end = std::min(text.find('\n'), text.size());
  std::string_view first = text.substr(0, end);
  report.detail = text.substr(std::min(end + 1, text.size()));
  const size_t space = first.find(": ");
  const std::string_view place = space == std::string_view::npos ? first : first.substr(0, space);
  if (is_place(place)) {
    report.place = place;
    first.remove_prefix(std::min(place.size() + 2, first.size()));
  }
  report.message = first;
}

}  // namespace quorate::tasks
