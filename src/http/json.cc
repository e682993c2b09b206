// SPDX-License-Identifier: Apache-2.0
#include "http/json.h"

#include <algorithm>
#include <utility>

#include "base/text.h"

namespace quorate::http {
namespace {

// Appends `text` as a JSON string, between the optional comma and colon. Most texts are short and
// need no escapes, and one append costs much less for them than five.
void append_delimited(bool has_comma, std::string_view text, bool has_colon, std::string& out) {
  constexpr size_t kShortBytesMax = 256;
  if (text.size() > kShortBytesMax || unescaped_prefix_length(text) != text.size()) {
    out.append(has_comma ? 1 : 0, ',');
    append_json_text(text, out);
    out.append(has_colon ? 1 : 0, ':');
    return;
  }
  char buffer[kShortBytesMax + 4];
  buffer[0] = ',';
  buffer[1] = '"';
  char* end = std::ranges::copy(text, buffer + 2).out;
  *end++ = '"';
  *end = ':';
  out += std::string_view(buffer + (has_comma ? 0 : 1), end + (has_colon ? 1 : 0));
}

}  // namespace

void append_json_text(std::string_view text, std::string& out) {
  out += '"';
  for (size_t at = 0; at < text.size(); ++at) {
    // Copies everything up to the next escape at once, because a value may have megabytes.
    const size_t plain_length = unescaped_prefix_length(text.substr(at));
    append_with_headroom(text.substr(at, plain_length), out);
    at += plain_length;
    if (at == text.size()) {
      break;
    }
    const char c = text[at];
    switch (c) {
      case '"': out += "\\\""; break;
      case '\\': out += "\\\\"; break;
      case '\n': out += "\\n"; break;
      case '\r': out += "\\r"; break;
      case '\t': out += "\\t"; break;
      default:
        out += "\\u00";
        out += hex_digit(static_cast<unsigned char>(c) >> 4);
        out += hex_digit(static_cast<unsigned char>(c));
    }
  }
  out += '"';
}

void JsonWriter::before_value() {
  if (needs_comma_) {
    out_ += ',';
  }
  needs_comma_ = true;
}

JsonWriter& JsonWriter::open(char bracket) {
  before_value();
  out_ += bracket;
  needs_comma_ = false;
  return *this;
}

JsonWriter& JsonWriter::close(char bracket) {
  out_ += bracket;
  needs_comma_ = true;
  return *this;
}

JsonWriter& JsonWriter::key(std::string_view name) {
  append_delimited(std::exchange(needs_comma_, false), name, true, out_);
  return *this;
}

JsonWriter& JsonWriter::text(std::string_view value) {
  append_delimited(std::exchange(needs_comma_, true), value, false, out_);
  return *this;
}

JsonWriter& JsonWriter::number(uint64_t value) { return raw(std::to_string(value)); }
JsonWriter& JsonWriter::signed_number(int64_t value) { return raw(std::to_string(value)); }
JsonWriter& JsonWriter::boolean(bool value) { return raw(value ? "true" : "false"); }
JsonWriter& JsonWriter::null() { return raw("null"); }

[[gnu::flatten]] JsonWriter& JsonWriter::raw(std::string_view json) {
  before_value();
  out_ += json;
  return *this;
}

}  // namespace quorate::http
