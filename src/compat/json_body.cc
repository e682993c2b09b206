// SPDX-License-Identifier: Apache-2.0
#include "compat/json_body.h"

#include <boost/json/parse.hpp>

#include <algorithm>
#include <charconv>

#include "base/assert.h"
#include "base/limits.h"
#include "base/text.h"
#include "base/time.h"
#include "http/arguments.h"

namespace quorate::compat {
namespace {

// Finds the members of an object or array, and checks the syntax of JSON without building values.
class JsonScanner {
 public:
  explicit JsonScanner(std::string_view text) : text_(text) {}

  // Adds the members of the container that is the whole text. Returns false if it is not one.
  bool scan(char opening, std::vector<JsonMember>& members) {
    return consume(opening) && skip_members(opening, 1, &members) && skip_space() == text_.size();
  }

 private:
  bool skip_members(char opening, size_t depth, std::vector<JsonMember>* members) {
    const char closing = opening == '{' ? '}' : ']';
    if (consume(closing)) {
      return true;
    }
    do {
      const size_t name_begin = skip_space();
      if (opening == '{' && !(consume('"') && skip_string())) {
        return false;
      }
      const std::string_view name = text_since(name_begin);
      if (opening == '{' && !consume(':')) {
        return false;
      }
      const size_t value_begin = skip_space();
      if (!skip_value(depth)) {
        return false;
      }
      if (members != nullptr) {
        members->push_back({name, text_since(value_begin), text_since(name_begin)});
      }
    } while (consume(','));
    return consume(closing);
  }
  bool skip_value(size_t depth) {
    if (accept('"')) {
      return skip_string();
    }
    if (accept('{') || accept('[')) {
      return depth < limits::kJsonDepthMax && skip_members(text_[at_ - 1], depth + 1, nullptr);
    }
    return skip_number() || accept("true") || accept("false") || accept("null");
  }
  // The opening quote has been consumed.
  bool skip_string() {
    while (!accept('"')) {
      if (static_cast<unsigned char>(peek()) < ' ' || (text_[at_++] == '\\' && !skip_escape())) {
        return false;
      }
    }
    return true;
  }
  bool skip_escape() {
    if (accept('u')) {
      return skip_any_of("0123456789abcdefABCDEF", 4) == 4;
    }
    return skip_any_of("\"\\/bfnrt", 1) == 1;
  }
  // Consumes nothing unless a valid number follows.
  bool skip_number() {
    const size_t begin = at_;
    accept('-');
    bool is_valid = (accept('0') || skip_digits()) && (!accept('.') || skip_digits());
    if (is_valid && (accept('e') || accept('E'))) {
      skip_any_of("+-", 1);
      is_valid = skip_digits();
    }
    if (!is_valid) {
      at_ = begin;
    }
    return is_valid;
  }
  bool skip_digits() {
    const size_t begin = at_;
    while (peek() >= '0' && peek() <= '9') {
      ++at_;
    }
    return at_ > begin;
  }
  size_t skip_any_of(std::string_view characters, size_t count_max) {
    const size_t begin = at_;
    at_ = std::min({text_.find_first_not_of(characters, at_), at_ + count_max, text_.size()});
    return at_ - begin;
  }
  size_t skip_space() {
    while (accept(' ') || accept('\n') || accept('\r') || accept('\t')) {
    }
    return at_;
  }
  bool consume(char c) {
    skip_space();
    return accept(c);
  }
  bool accept(char c) { return advance_if(peek() == c, 1); }
  bool accept(std::string_view word) {
    return advance_if(text_.substr(at_).starts_with(word), word.size());
  }
  bool advance_if(bool condition, size_t count) {
    at_ += condition ? count : 0;
    return condition;
  }
  [[nodiscard]] char peek() const { return at_ < text_.size() ? text_[at_] : '\0'; }
  [[nodiscard]] std::string_view text_since(size_t begin) const {
    return text_.substr(begin, at_ - begin);
  }

  const std::string_view text_;
  size_t at_ = 0;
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
  if (!name.contains('\\')) {
    return std::ranges::count(names, name.substr(1, name.size() - 2)) > 0;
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

std::string iso_time(Stamp time) { return format_utc(time.millis() / 1'000, "%FT%T+00:00"); }

}  // namespace quorate::compat
