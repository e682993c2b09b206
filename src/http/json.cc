// SPDX-License-Identifier: Apache-2.0
#include "http/json.h"

#include "base/text.h"

namespace quorate::http {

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
  before_value();
  append_json_text(name, out_);
  out_ += ':';
  needs_comma_ = false;
  return *this;
}

JsonWriter& JsonWriter::text(std::string_view value) {
  before_value();
  append_json_text(value, out_);
  return *this;
}

JsonWriter& JsonWriter::number(uint64_t value) { return raw(std::to_string(value)); }
JsonWriter& JsonWriter::signed_number(int64_t value) { return raw(std::to_string(value)); }
JsonWriter& JsonWriter::boolean(bool value) { return raw(value ? "true" : "false"); }
JsonWriter& JsonWriter::null() { return raw("null"); }

JsonWriter& JsonWriter::raw(std::string_view json) {
  before_value();
  out_ += json;
  return *this;
}

}  // namespace quorate::http
