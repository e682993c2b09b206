// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/json.h"

#include <algorithm>
#include <bit>
#include <charconv>
#include <chrono>
#include <cstring>
#include <limits>

#include "base/text.h"
#include "programs/stream/connectors/lossless_cast.h"
#include "programs/stream/connectors/names.h"

namespace quorate::stream {
namespace {

constexpr int kDepthMax = 32;
constexpr size_t kInt64SafeDigitsMax = 18;  // any number with this many digits fits into int64_t
constexpr uint64_t kLowBitOfEachByte = 0x0101010101010101;
constexpr uint64_t kHighBits = 0x8080808080808080;

bool is_digit(char c) { return c >= '0' && c <= '9'; }

// Searches eight bytes at once for quotes, backslashes and control characters. In the result, each
// matching byte has its high bit set. Only the lowest match is reliable, because the subtractions
// can borrow from higher bytes and mark them falsely.
uint64_t special_char_mask(uint64_t bytes) {
  const auto match_mask = [bytes](char c) {
    const uint64_t zero_if_equal = bytes ^ (kLowBitOfEachByte * static_cast<uint64_t>(c));
    return (zero_if_equal - kLowBitOfEachByte) & ~zero_if_equal;
  };
  const uint64_t is_control = (bytes - kLowBitOfEachByte * ' ') & ~bytes;
  return (match_mask('"') | match_mask('\\') | is_control) & kHighBits;
}

bool is_special_char(char c) {
  return c == '"' || c == '\\' || static_cast<unsigned char>(c) < ' ';
}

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

bool JsonScanner::read_string(std::string_view& text) {
  const char* const begin = cursor_;
  uint64_t high_bits = 0;
  bool is_escaped = false;
  while (true) {
    uint64_t special_mask = 0;
    while (special_mask == 0 && end_ - cursor_ >= 8) {
      uint64_t bytes = 0;
      std::memcpy(&bytes, cursor_, sizeof(bytes));
      special_mask = special_char_mask(bytes);
      cursor_ += special_mask == 0 ? 8 : std::countr_zero(special_mask) / 8;
      // Remember whether any byte is not ASCII. This may include bytes after the string, which only
      // causes an unnecessary UTF-8 check below.
      high_bits |= bytes;
    }
    while (special_mask == 0 && cursor_ != end_ && !is_special_char(*cursor_)) {
      high_bits |= static_cast<unsigned char>(*cursor_++);
    }
    if (cursor_ == end_ || (*cursor_ != '"' && *cursor_ != '\\')) {
      return false;
    }
    if (*cursor_ == '"') {
      break;
    }
    is_escaped = true;
    if (end_ - cursor_ < 2) {
      return false;
    }
    cursor_ += 2;
  }
  text = {begin, static_cast<size_t>(cursor_ - begin)};
  ++cursor_;
  if ((high_bits & kHighBits) != 0 && !is_utf8(text)) {
    return false;
  }
  if (is_escaped) {
    std::string& buffer = unescaped_.emplace_back();
    if (!unescape(text, buffer)) {
      return false;
    }
    text = buffer;
  }
  return true;
}

// Decodes the escapes of a JSON string. Returns false for surrogate pairs and \u0000, which are
// rare and left to DuckDB's parser.
bool JsonScanner::unescape(std::string_view escaped, std::string& text) const {
  constexpr std::string_view kEscapeLetters = "\"\\/bfnrt";
  constexpr std::string_view kUnescapedChars = "\"\\/\b\f\n\r\t";
  while (!escaped.empty()) {
    const size_t literal_length = std::min(escaped.find('\\'), escaped.size());
    text += escaped.substr(0, literal_length);
    escaped.remove_prefix(literal_length);
    if (escaped.empty()) {
      break;
    }
    const size_t escape_index = kEscapeLetters.find(escaped[1]);
    if (escape_index != std::string_view::npos) {
      text += kUnescapedChars[escape_index];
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
  const char* const begin = cursor_;
  const auto skip_digits = [this] {
    const char* const first = cursor_;
    while (cursor_ != end_ && is_digit(*cursor_)) {
      ++cursor_;
    }
    return cursor_ - first;
  };
  if (peek() == '-') {
    ++cursor_;
  }
  const bool begins_with_zero = peek() == '0';
  const auto integer_digits = skip_digits();
  if (integer_digits == 0 || (begins_with_zero && integer_digits > 1)) {
    return false;
  }
  if (peek() == '.') {
    ++cursor_;
    if (skip_digits() == 0) {
      return false;
    }
  }
  if (peek() == 'e' || peek() == 'E') {
    ++cursor_;
    if (peek() == '-' || peek() == '+') {
      ++cursor_;
    }
    if (skip_digits() == 0) {
      return false;
    }
  }
  token = {begin, static_cast<size_t>(cursor_ - begin)};
  return true;
}

bool JsonScanner::read_integer(int64_t& number) {
  const bool is_negative = peek() == '-';
  const char* const first = cursor_ + (is_negative ? 1 : 0);
  const char* at = first;
  uint64_t value = 0;
  while (at != end_ && is_digit(*at)) {
    value = value * 10 + static_cast<uint64_t>(*at++ - '0');  // overflow is rejected below
  }
  const auto digits = static_cast<size_t>(at - first);
  const bool has_fraction = at != end_ && (*at == '.' || *at == 'e' || *at == 'E');
  if (digits == 0 || digits > kInt64SafeDigitsMax || (digits > 1 && *first == '0') ||
      has_fraction) {
    return false;
  }
  cursor_ = at;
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
  switch (peek()) {
    case '"': ++cursor_; return read_string(ignored);
    case '{': return depth < kDepthMax && skip_members('}', depth + 1);
    case '[': return depth < kDepthMax && skip_members(']', depth + 1);
    case 't': return consume_exactly("true");
    case 'f': return consume_exactly("false");
    case 'n': return consume_exactly("null");
    default: return read_number(ignored);
  }
}

bool JsonScanner::skip_members(char close, int depth) {
  std::string_view ignored;
  ++cursor_;  // the opening bracket
  if (consume(close)) {
    return true;
  }
  do {
    if (close == '}' && !(consume_exactly("\"") && read_string(ignored) && consume(':'))) {
      return false;
    }
    if (!skip_value(depth)) {
      return false;
    }
  } while (consume(','));
  return consume(close);
}

using kernel::JsonShape;

bool JsonFieldCompleter::complete(std::string_view object, const JsonShape& shape,
                                  std::string& result) {
  cursor_ = copied_until_ = object.data();
  end_ = cursor_ + object.size();
  result_ = &result;
  result.clear();
  type_error_ = Status::success();
  unescaped_.clear();
  if (peek() != '{' || !read_value(shape)) {
    return false;
  }
  splice(end_, "");
  return true;
}

bool JsonFieldCompleter::split(std::string_view object, std::vector<Member>& fields) {
  cursor_ = object.data();
  end_ = cursor_ + object.size();
  unescaped_.clear();
  const auto add = [&](Name name) {
    (void)peek();
    const char* const begin = cursor_;
    const bool is_valid = skip_value();
    const std::string_view value(begin, cursor_);
    fields.push_back({std::string(unquoted(name)), trim_end(value)});
    return is_valid && !value.empty();
  };
  if (peek() == '{' && for_each_field(add) && peek() == '\0' && cursor_ == end_) {
    return true;
  }
  fields.clear();
  return false;
}

bool JsonFieldCompleter::read_value(const JsonShape& shape) {
  if (shape.kind == JsonShape::Kind::kObject && peek() == '{') {
    return read_object(shape);
  }
  if (shape.kind == JsonShape::Kind::kMap && peek() == '{') {
    return for_each_field([&](Name) { return read_value(shape.children.front()); });
  }
  if (shape.kind == JsonShape::Kind::kList && peek() == '[') {
    return read_list(shape.children.front());
  }
  if (shape.exact_cast == JsonShape::ExactCast::kNone) {
    return skip_value();
  }
  return read_value_losslessly(shape);
}

bool JsonFieldCompleter::read_value_losslessly(const JsonShape& shape) {
  (void)peek();
  const char* const begin = cursor_;
  if (!skip_value()) {
    return false;
  }
  std::string_view value(begin, cursor_);
  value = trim_end(value);
  if (type_error_.ok()) {
    type_error_ = check_lossless_cast(value, shape);
  }
  // Remove a fraction that consists of zeros. DuckDB would otherwise read 9007199254740993.0 as a
  // DOUBLE, which changes its last digit.
  const size_t point = value.find(".0");
  if (shape.exact_cast == JsonShape::ExactCast::kNumber && point != std::string_view::npos &&
      value.find_first_not_of('0', point + 1) == std::string_view::npos) {
    splice(begin + point, "", value.size() - point);
  }
  // Quote a number that goes into a text column, so that it keeps its digits. DuckDB would
  // otherwise convert it to the nearest DOUBLE first.
  if (std::string_view number; shape.exact_cast == JsonShape::ExactCast::kText &&
                               JsonScanner(value, unescaped_).read_number(number)) {
    splice(begin, json_string(number), number.size());
  }
  return true;
}

// Reads an object in up to two passes. The first pass matches its fields to the names in `shape`.
// The second, if needed, renames fields and descends into nested values. One pass is not enough,
// because a later field with the exact name wins over an earlier one that differs in case.
bool JsonFieldCompleter::read_object(const JsonShape& shape) {
  struct Field {
    const char* name = nullptr;
    bool is_exact = false;
  };
  std::vector<Field> fields(shape.names.size());
  const char* const begin = cursor_;
  bool is_empty = true;
  bool needs_second_pass = false;
  const bool is_valid = for_each_field([&](Name name) {
    is_empty = false;
    const auto [index, is_exact] = find_name(unquoted(name), shape.names);
    if (index != ColumnMatch::kNone &&
        (fields[index].name == nullptr || (is_exact && !fields[index].is_exact))) {
      fields[index] = {name.data(), is_exact};
      needs_second_pass |= !is_exact || shape.children[index].kind != JsonShape::Kind::kValue ||
                           shape.children[index].exact_cast != JsonShape::ExactCast::kNone;
    }
    return skip_value();
  });
  if (!is_valid) {
    return false;
  }
  if (needs_second_pass) {
    cursor_ = begin;
  }
  const bool is_read = !needs_second_pass || for_each_field([&](Name name) {
    const auto field = std::ranges::find_if(
        fields, [name](const Field& candidate) { return candidate.name == name.data(); });
    if (field == fields.end()) {
      return skip_value();
    }
    const auto number = static_cast<size_t>(field - fields.begin());
    if (!field->is_exact) {
      splice(name.data(), json_string(shape.names[number]), name.size());
    }
    return read_value(shape.children[number]);
  });
  has_field_.resize(fields.size());
  for (size_t i = 0; is_read && i < fields.size(); ++i) {
    has_field_[i] = fields[i].name != nullptr;
    if (!has_field_[i]) {
      splice(cursor_ - 1, (is_empty ? "" : ",") + json_string(shape.names[i]) + ":null");
      is_empty = false;
    }
  }
  return is_read;
}

bool JsonFieldCompleter::read_list(const JsonShape& element) {
  ++cursor_;
  if (peek() == ']') {
    return consume(']');
  }
  do {
    if (!read_value(element)) {
      return false;
    }
  } while (consume(','));
  return consume(']');
}

bool JsonFieldCompleter::for_each_field(const std::function<bool(Name)>& visit) {
  ++cursor_;
  if (peek() == '}') {
    return consume('}');
  }
  do {
    if (peek() != '"') {
      return false;
    }
    const char* const name = cursor_;
    if (!skip_string()) {
      return false;
    }
    const Name raw_name(name, static_cast<size_t>(cursor_ - name));
    if (!consume(':') || !visit(raw_name)) {
      return false;
    }
  } while (consume(','));
  return consume('}');
}

// Does not validate the value. DuckDB's JSON functions will do that.
bool JsonFieldCompleter::skip_value() {
  size_t depth = 0;
  while (cursor_ != end_) {
    const char c = *cursor_;
    const bool closes = c == '}' || c == ']';
    if (depth == 0 && (closes || c == ',')) {
      return true;
    }
    if (c == '"') {
      if (!skip_string()) {
        return false;
      }
      continue;
    }
    if (c == '{' || c == '[') {
      ++depth;
    }
    if (closes) {
      --depth;
    }
    ++cursor_;
  }
  return false;
}

bool JsonFieldCompleter::skip_string() {
  const char* const begin = ++cursor_;
  while ((cursor_ = std::find(cursor_, end_, '"')) != end_) {
    const char* backslashes_begin = cursor_++;
    while (backslashes_begin != begin && backslashes_begin[-1] == '\\') {
      --backslashes_begin;
    }
    if ((cursor_ - 1 - backslashes_begin) % 2 ==
        0) {  // an odd number of backslashes escapes the quote
      return true;
    }
  }
  return false;
}

bool JsonFieldCompleter::consume(char expected) {
  if (peek() != expected) {
    return false;
  }
  ++cursor_;
  return true;
}

char JsonFieldCompleter::peek() {
  while (cursor_ != end_ &&
         (*cursor_ == ' ' || *cursor_ == '\t' || *cursor_ == '\n' || *cursor_ == '\r')) {
    ++cursor_;
  }
  return cursor_ == end_ ? '\0' : *cursor_;
}

std::string_view JsonFieldCompleter::unquoted(Name name) {
  name.remove_prefix(1);
  std::string_view text = name.substr(0, name.size() - 1);
  if (text.contains('\\') && !JsonScanner(name, unescaped_).read_string(text)) {
    return {};
  }
  return text;
}

void JsonFieldCompleter::splice(const char* position, std::string_view text, size_t replaced) {
  result_->append(copied_until_, position);
  result_->append(text);
  copied_until_ = position + replaced;
}

std::unique_ptr<JsonRowParser> JsonRowParser::make(const std::vector<kernel::ColumnSpec>& columns) {
  std::vector<Type> types;
  for (const kernel::ColumnSpec& column : columns) {
    const auto type = kernel::TypedBatchBuilder::type_of(column.type);
    if (!type.has_value()) {
      return nullptr;
    }
    types.push_back(*type);
  }
  if (types.empty()) {
    return nullptr;
  }
  std::unique_ptr<JsonRowParser> parser(new JsonRowParser(types));
  for (size_t i = 0; i < types.size(); ++i) {
    parser->names_.push_back(columns[i].name);
    parser->fields_.push_back({types[i], parser->rows_.values(i)});
  }
  return parser;
}

bool JsonRowParser::read(std::span<const std::string_view> lines) {
  unescaped_.clear();
  rows_.clear();
  for (Field& field : fields_) {
    field.last_row = 0;
  }
  for (size_t row = 0; row < lines.size(); ++row) {
    if (!read_row(lines[row], row)) {
      return false;
    }
  }
  return true;
}

void JsonRowParser::mark_found_columns(std::vector<bool>& found) const {
  for (size_t i = 0; i < fields_.size(); ++i) {
    found[i] = found[i] || fields_[i].last_row > 0;
  }
}

bool JsonRowParser::read_row(std::string_view line, size_t row) {
  JsonScanner scanner(line, unescaped_);
  if (!scanner.consume('{')) {
    return false;
  }
  if (!scanner.consume('}')) {
    size_t position = 0;
    do {
      ColumnMatch column;
      if (!find_column(scanner, position++, column) || !scanner.consume(':') ||
          !read_field(scanner, column, row)) {
        return false;
      }
    } while (scanner.consume(','));
    if (!scanner.consume('}')) {
      return false;
    }
  }
  for (size_t column = 0; column < fields_.size(); ++column) {
    if (fields_[column].last_row != row + 1) {
      rows_.set_null(column, row);
    }
  }
  return scanner.is_at_end();
}

bool JsonRowParser::find_column(JsonScanner& scanner, size_t position, ColumnMatch& column) {
  if (!scanner.consume_exactly("\"")) {
    return false;
  }
  if (position < predictions_.size() && scanner.consume_exactly(predictions_[position].name)) {
    column = predictions_[position].column;
    return true;
  }
  std::string_view name;
  if (!scanner.read_string(name)) {
    return false;
  }
  column = find_name(name, names_);
  if (predictions_.size() <= position) {
    predictions_.resize(position + 1);
  }
  // Lines usually have their fields in the same order, so cache this position's name and column for
  // the next line. A name with escapes misses the cache, and is parsed normally.
  predictions_[position] = {std::string(name) + '"', column};
  return true;
}

bool JsonRowParser::read_field(JsonScanner& scanner, ColumnMatch column, size_t row) {
  if (column.index == ColumnMatch::kNone) {
    return scanner.skip_value();
  }
  Field& field = fields_[column.index];
  // An earlier field of this line matched the same column. An exact name wins over one that differs
  // in case. A line with two exact matches falls back to DuckDB's slower JSON parser.
  if (field.last_row == row + 1) {
    if (!column.is_exact) {
      return scanner.skip_value();
    }
    if (field.is_exact) {
      return false;
    }
    rows_.set_valid(column.index, row);
  }
  field.last_row = row + 1;
  field.is_exact = column.is_exact;
  return read_value(scanner, column.index, row);
}

bool JsonRowParser::read_value(JsonScanner& scanner, size_t column, size_t row) {
  const Field& field = fields_[column];
  if (scanner.peek() == 'n') {
    rows_.set_null(column, row);
    return scanner.consume_exactly("null");
  }
  switch (field.type) {
    case Type::kBoolean: {
      const bool value = scanner.peek() == 't';
      static_cast<bool*>(field.values)[row] = value;
      return scanner.consume_exactly(value ? "true" : "false");
    }
    case Type::kInteger: {
      int64_t value = 0;
      if (!scanner.read_integer(value) || value < std::numeric_limits<int32_t>::min() ||
          value > std::numeric_limits<int32_t>::max()) {
        return false;
      }
      static_cast<int32_t*>(field.values)[row] = static_cast<int32_t>(value);
      return true;
    }
    case Type::kBigint: return scanner.read_integer(static_cast<int64_t*>(field.values)[row]);
    case Type::kDouble: return scanner.read_double(static_cast<double*>(field.values)[row]);
    case Type::kVarchar:
    case Type::kTimestamp: break;
  }
  std::string_view text;
  if (!scanner.consume_exactly("\"") || !scanner.read_string(text)) {
    return false;
  }
  if (field.type == Type::kTimestamp) {
    return read_time(text, static_cast<kernel::Time*>(field.values)[row]);
  }
  rows_.set_text(column, row, text);
  return true;
}

// Parses "2026-01-31 23:59:59", optionally with T instead of the space and with up to six
// fractional digits. The time is read as UTC, with or without a final Z.
bool JsonRowParser::read_time(std::string_view text, kernel::Time& time) {
  text.remove_suffix(text.ends_with('Z') ? 1 : 0);
  constexpr size_t kDateLength = 10;
  constexpr size_t kTimestampLength = 19;
  constexpr size_t kFractionMax = 6;
  const auto parse_digits = [text](size_t begin, size_t size, int64_t& value) {
    value = 0;
    for (size_t i = begin; i < begin + size; ++i) {
      if (text[i] < '0' || text[i] > '9') {
        return false;
      }
      value = value * 10 + (text[i] - '0');
    }
    return true;
  };
  if (text.size() < kTimestampLength || (text[kDateLength] != ' ' && text[kDateLength] != 'T') ||
      text[13] != ':' || text[16] != ':') {
    return false;
  }
  if (text.substr(0, kDateLength) != cached_date_) {
    int64_t year = 0;
    int64_t month = 0;
    int64_t day = 0;
    if (text[4] != '-' || text[7] != '-' || !parse_digits(0, 4, year) ||
        !parse_digits(5, 2, month) || !parse_digits(8, 2, day)) {
      return false;
    }
    const std::chrono::year_month_day date(std::chrono::year(static_cast<int>(year)),
                                           std::chrono::month(static_cast<unsigned>(month)),
                                           std::chrono::day(static_cast<unsigned>(day)));
    if (!date.ok()) {
      return false;
    }
    cached_date_ = text.substr(0, kDateLength);
    cached_midnight_ =
        std::chrono::sys_days(date).time_since_epoch().count() * int64_t{86'400'000'000};
  }
  int64_t hour = 0;
  int64_t minute = 0;
  int64_t second = 0;
  if (!parse_digits(11, 2, hour) || !parse_digits(14, 2, minute) || !parse_digits(17, 2, second) ||
      hour > 23 || minute > 59 || second > 59) {
    return false;
  }
  int64_t fraction = 0;
  if (text.size() > kTimestampLength) {
    const size_t digits = text.size() - kTimestampLength - 1;
    if (text[kTimestampLength] != '.' || digits == 0 || digits > kFractionMax ||
        !parse_digits(kTimestampLength + 1, digits, fraction)) {
      return false;
    }
    for (size_t i = digits; i < kFractionMax; ++i) {
      fraction *= 10;
    }
  }
  time = cached_midnight_ + ((hour * 60 + minute) * 60 + second) * 1'000'000 + fraction;
  return true;
}

}  // namespace quorate::stream
