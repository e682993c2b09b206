// SPDX-License-Identifier: Apache-2.0
#include "compat/json_body.h"

#include <boost/json/parse.hpp>

#include <algorithm>
#include <charconv>
#include <chrono>

#include "base/assert.h"
#include "base/limits.h"
#include "base/text.h"
#include "base/time.h"
#include "http/arguments.h"

namespace quorate::compat {
namespace {

// Finds the members of an object or array, and checks the syntax of JSON without building values.
//
// Each skip function takes the position at which its element begins, and returns the position after
// it, or kInvalid. Positions are passed by value so that they stay in registers: a list of tasks
// spends much of its time here.
class JsonScanner {
 public:
  explicit JsonScanner(std::string_view text) : text_(text), has_escapes_(text.contains('\\')) {}

  // Adds the members of the container that is the whole text. Returns false if it is not one.
  bool scan(char opening, std::vector<JsonMember>& members) const {
    const size_t at = skip_space(0);
    return peek(at) == opening && skip_space(skip_container(at, 1, &members)) == text_.size();
  }

 private:
  // No element begins at this position, so an error propagates through all later steps.
  static constexpr size_t kInvalid = std::string_view::npos;

  [[gnu::flatten]] size_t skip_container(size_t at, size_t depth,
                                         std::vector<JsonMember>* members) const {
    const bool is_object = peek(at) == '{';
    const char closing = is_object ? '}' : ']';
    at = skip_space(at + 1);
    if (peek(at) == closing) {
      return at + 1;
    }
    while (true) {
      const size_t name_end = is_object ? skip_string(at) : at;
      const size_t value_begin = is_object ? skip_space(skip_char(skip_space(name_end), ':')) : at;
      const size_t value_end = skip_value(value_begin, depth);
      if (value_end == kInvalid) {
        return kInvalid;
      }
      if (members != nullptr) {
        members->push_back({slice(at, name_end), slice(value_begin, value_end),
                            slice(at, value_end), has_escapes_});
      }
      at = skip_space(value_end);
      if (peek(at) != ',') {
        return skip_char(at, closing);
      }
      at = skip_space(at + 1);
    }
  }
  [[nodiscard]] size_t skip_value(size_t at, size_t depth) const {
    switch (peek(at)) {
      case '"': return skip_string(at);
      case '{':
      case '[':
        return depth < limits::kJsonDepthMax ? skip_container(at, depth + 1, nullptr) : kInvalid;
      case 't': return skip_word(at, "true");
      case 'f': return skip_word(at, "false");
      case 'n': return skip_word(at, "null");
      default: return skip_number(at);
    }
  }
  [[nodiscard]] size_t skip_string(size_t at) const {
    for (at = skip_char(at, '"'); at < text_.size(); at = skip_escape(at + 1)) {
      at += unescaped_prefix_length(slice(at, text_.size()));
      if (peek(at) != '\\') {
        return skip_char(at, '"');
      }
    }
    return kInvalid;
  }
  // The backslash precedes `at`.
  [[nodiscard]] size_t skip_escape(size_t at) const {
    if (peek(at) != 'u') {
      return std::string_view("\"\\/bfnrt").contains(peek(at)) ? at + 1 : kInvalid;
    }
    const std::string_view digits = text_.substr(at + 1, 4);
    const bool is_hex = digits.find_first_not_of("0123456789abcdefABCDEF") == digits.npos;
    return digits.size() == 4 && is_hex ? at + 5 : kInvalid;
  }
  [[nodiscard]] size_t skip_number(size_t at) const {
    if (peek(at) == '-') {
      ++at;
    }
    at = peek(at) == '0' ? at + 1 : skip_digits(at);
    if (peek(at) == '.') {
      at = skip_digits(at + 1);
    }
    if (peek(at) != 'e' && peek(at) != 'E') {
      return at;
    }
    const bool has_sign = peek(at + 1) == '+' || peek(at + 1) == '-';
    return skip_digits(at + (has_sign ? 2 : 1));
  }
  [[nodiscard]] size_t skip_digits(size_t begin) const {
    size_t at = begin;
    while (peek(at) >= '0' && peek(at) <= '9') {
      ++at;
    }
    return at > begin ? at : kInvalid;
  }
  [[nodiscard]] size_t skip_space(size_t at) const {
    for (char c = peek(at); c <= ' ' && (c == ' ' || c == '\n' || c == '\r' || c == '\t');) {
      c = peek(++at);
    }
    return at;
  }
  [[nodiscard]] size_t skip_word(size_t at, std::string_view word) const {
    return text_.substr(at).starts_with(word) ? at + word.size() : kInvalid;
  }
  [[nodiscard]] size_t skip_char(size_t at, char c) const {
    return peek(at) == c ? at + 1 : kInvalid;
  }
  [[nodiscard]] char peek(size_t at) const { return at < text_.size() ? text_[at] : '\0'; }
  [[nodiscard]] std::string_view slice(size_t begin, size_t end) const {
    return {text_.data() + begin, end - begin};
  }

  const std::string_view text_;
  const bool has_escapes_;
};

// Returns the text of each value of an object or array. REQUIRES: `container` is valid JSON.
std::vector<std::string_view> split_values(std::string_view container, char opening) {
  std::vector<JsonMember> members;
  (void)JsonScanner(container).scan(opening, members);
  std::vector<std::string_view> values;
  for (const JsonMember& member : members) {
    values.push_back(member.value);
  }
  return values;
}

Status field_error(std::string_view field, std::string_view requirement) {
  return http::invalid_argument_error("'" + std::string(field) + "' " + std::string(requirement));
}

}  // namespace

Result<JsonBody> JsonBody::parse(std::string_view text) {
  Result<boost::json::object> fields = http::parse_object(text);
  RETURN_IF_ERROR(fields);
  JsonBody body(std::move(*fields));
  if (!body.fields_.empty()) {
    body.raw_values_ = split_values(text, '{');
  }
  ASSERT(body.raw_values_.size() == body.fields_.size(), "parse_object() refuses a repeated field");
  return body;
}

Result<JsonBody> JsonBody::parse(std::string_view text,
                                 std::initializer_list<std::string_view> known_fields) {
  Result<JsonBody> body = parse(text);
  RETURN_IF_ERROR(body);
  RETURN_IF_ERROR(http::check_fields(body->fields_, known_fields));
  return body;
}

Result<std::string_view> JsonBody::nonempty_string(std::string_view field) const {
  const boost::json::value* const value = fields_.if_contains(field);
  if (value == nullptr || !value->is_string() || value->get_string().empty()) {
    return field_error(field, "must be a string that is not empty");
  }
  return std::string_view(value->get_string());
}

Result<std::string_view> JsonBody::raw(std::string_view field) const {
  const auto found = fields_.find(field);
  if (found == fields_.end()) {
    return field_error(field, "is required");
  }
  return raw_values_[static_cast<size_t>(found - fields_.begin())];
}

Result<std::vector<std::string_view>> JsonBody::raw_items(std::string_view field) const {
  const Result<std::string_view> list = raw(field);
  if (!list.ok() || !list->starts_with('[')) {
    return field_error(field, "must be a list");
  }
  return split_values(*list, '[');
}

bool JsonMember::has_name_in(std::span<const std::string_view> names) const {
  if (!may_have_escapes) {
    return std::ranges::contains(names, name.substr(1, name.size() - 2));
  }
  boost::system::error_code error;
  const boost::json::value decoded = boost::json::parse(name, error);
  return !error && std::ranges::count(names, std::string_view(decoded.get_string())) > 0;
}

void split_object(std::string_view bytes, std::vector<JsonMember>& members) {
  members.clear();
  if (!JsonScanner(bytes).scan('{', members) || !is_utf8(bytes)) {
    members.clear();
  }
}

Result<std::vector<std::string_view>> strings_of(const boost::json::value* list,
                                                 std::string_view field) {
  if (list == nullptr || !list->is_array() ||
      !std::ranges::all_of(list->get_array(), &boost::json::value::is_string)) {
    return field_error(field, "must be a list of strings");
  }
  std::vector<std::string_view> strings;
  for (const boost::json::value& item : list->get_array()) {
    strings.emplace_back(item.get_string());
  }
  return strings;
}

// The check has the limits of a request, so it accepts every value that a route has stored.
void write_value(std::string_view name, std::string_view bytes, http::JsonWriter& json) {
  const Result<boost::json::object> parsed =
      http::parse_object("{\"\":" + std::string(bytes) + "}");
  if (parsed.ok() && parsed->size() == 1) {
    json.key(name).raw(bytes);
  } else {
    http::write_bytes(name, bytes, json);
  }
}

void write_double(std::string_view name, double value, http::JsonWriter& json) {
  char digits[32];
  json.key(name).raw({digits, std::to_chars(digits, std::end(digits), value).ptr});
}

std::string json_name(std::string_view name) {
  return is_utf8(name) ? std::string(name) : percent_encode(name);
}

// A list has thousands of times, and the C library would take a tenth of its CPU time for them.
std::string iso_time(Stamp time) {
  const std::chrono::sys_seconds seconds{std::chrono::seconds(time.millis() / 1'000)};
  const auto midnight = std::chrono::floor<std::chrono::days>(seconds);
  const std::chrono::year_month_day date(midnight);
  const std::chrono::hh_mm_ss clock(seconds - midnight);
  std::string text = "0000-00-00T00:00:00+00:00";
  const auto write_digits = [&text](size_t last, int64_t number) {
    for (size_t at = last; number > 0 && at < text.size(); --at, number /= 10) {
      text[at] = static_cast<char>('0' + number % 10);
    }
  };
  write_digits(3, static_cast<int>(date.year()));
  write_digits(6, static_cast<unsigned>(date.month()));
  write_digits(9, static_cast<unsigned>(date.day()));
  write_digits(12, clock.hours().count());
  write_digits(15, clock.minutes().count());
  write_digits(18, clock.seconds().count());
  return text;
}

}  // namespace quorate::compat
