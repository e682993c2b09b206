// SPDX-License-Identifier: Apache-2.0
#include "http/json_sink.h"

#include <algorithm>
#include <string>

#include "base/text.h"
#include "http/arguments.h"

namespace quorate::http {

using verb::Field;

void JsonSink::name(const Field& field) {
  if (!field.name.empty()) {
    json_.key(field.name);
  }
}

void JsonSink::text(const Field& field, std::string_view value) {
  if (is_example() && !field.rule.example.empty()) {
    name(field);
    json_.raw(field.rule.example);
  } else if (field.name.ends_with("_base64")) {  // a header of a client's, which stays what it is
    json_.field(std::string(field.name) + "_base64", std::string_view(base64_encode(value)));
  } else if (!field.name.empty()) {
    write_bytes(field.name, value, json_);
  } else {
    json_.text(is_plain_text(value) ? std::string(value) : base64_encode(value));
  }
}

void JsonSink::number(const Field& field, uint64_t value) {
  name(field);
  json_.number(value);
}

void JsonSink::signed_number(const Field& field, int64_t value) {
  name(field);
  json_.signed_number(value);
}

void JsonSink::null(const Field& field) {
  name(field);
  json_.null();
}

void JsonSink::flag(const Field& field, bool value) {
  name(field);
  json_.boolean(value);
}

void JsonSink::millis(std::string_view name, int64_t value) {
  json_.field(std::string(name) + "_ms", value);
}

void JsonSink::duration(const Field& field, Duration value) { millis(field.name, value.millis()); }

void JsonSink::stamp(const Field& field, Stamp value) {
  const verb::Rule& rule = field.rule;
  if (value == Stamp::never() && is_example()) {
    value = now_;  // a null would not show the type
  }
  if (value == Stamp::never()) {
    json_.key(std::string(field.name) + "_ms").null();
    if (!rule.left.empty()) {
      json_.key(std::string(rule.left) + "_ms").null();
    }
    return;
  }
  millis(field.name, value.millis());
  if (!rule.left.empty()) {
    // A key may expire in the year 9999, and a Duration ends after 292 years.
    millis(rule.left, std::max<int64_t>(value.millis() - now_.millis(), 0));
  }
  if (!rule.age.empty()) {
    millis(rule.age, std::max<int64_t>((now_ - value).millis(), 0));
  }
}

void JsonSink::begin_list(const Field& field, size_t) {
  name(field);
  json_.begin_array();
}

void JsonSink::begin_object(const Field& field) {
  name(field);
  json_.begin_object();
}

}  // namespace quorate::http
