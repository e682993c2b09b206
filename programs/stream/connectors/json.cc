// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/json.h"

#include <algorithm>
#include <bit>
#include <charconv>
#include <chrono>
#include <cstring>
#include <limits>

#include "base/text.h"
#include "programs/stream/connectors/exact.h"
#include "programs/stream/connectors/names.h"

namespace quorate::stream {
namespace {

constexpr int kDepthMax = 32;
constexpr size_t kExactDigits = 18;  // any number with this many digits fits into int64_t
constexpr uint64_t kOnes = 0x0101010101010101;
constexpr uint64_t kHighBits = 0x8080808080808080;

bool is_digit(char c) { return c >= '0' && c <= '9'; }

// Searches eight bytes at once for quotes, backslashes and control characters. In the result, each
// matching byte has its high bit set. Only the lowest match is reliable, because the subtractions
// can borrow from higher bytes and mark them falsely.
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
      // Remember whether any byte is not ASCII. This may include bytes after the string, which only
      // causes an unnecessary UTF-8 check below.
      high_bits |= bytes;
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

// Decodes the escapes of a JSON string. Returns false for surrogate pairs and \u0000, which are
// rare and left to DuckDB's parser.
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
  if (next() == '-') {
    ++at_;
  }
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
    if (next() == '-' || next() == '+') {
      ++at_;
    }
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
    value = value * 10 + static_cast<uint64_t>(*at++ - '0');  // overflow is rejected below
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
  ++at_;  // the opening bracket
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

using kernel::JsonShape;

bool JsonFieldCompleter::complete(std::string_view object, const JsonShape& shape,
                                  std::string& result) {
  at_ = copied_ = object.data();
  end_ = at_ + object.size();
  result_ = &result;
  result.clear();
  type_error_ = Status::success();
  unescaped_.clear();
  if (next() != '{' || !read_value(shape)) {
    return false;
  }
  put(end_, "");
  return true;
}

bool JsonFieldCompleter::split(std::string_view object, std::vector<Member>& fields) {
  at_ = object.data();
  end_ = at_ + object.size();
  unescaped_.clear();
  const auto add = [&](Name name) {
    (void)next();
    const char* const begin = at_;
    const bool is_whole = skip_value();
    const std::string_view value(begin, at_);
    fields.push_back(
        {std::string(unquoted(name)), value.substr(0, value.find_last_not_of(" \t\r\n") + 1)});
    return is_whole && !value.empty();
  };
  if (next() == '{' && each_field(add) && next() == '\0' && at_ == end_) {
    return true;
  }
  fields.clear();
  return false;
}

bool JsonFieldCompleter::read_value(const JsonShape& shape) {
  if (shape.kind == JsonShape::Kind::kObject && next() == '{') {
    return read_object(shape);
  }
  if (shape.kind == JsonShape::Kind::kMap && next() == '{') {
    return each_field([&](Name) { return read_value(shape.parts.front()); });
  }
  if (shape.kind == JsonShape::Kind::kList && next() == '[') {
    return read_list(shape.parts.front());
  }
  if (shape.exact == JsonShape::ExactCast::kNone) {
    return skip_value();
  }
  return read_exact(shape);
}

bool JsonFieldCompleter::read_exact(const JsonShape& shape) {
  (void)next();
  const char* const begin = at_;
  if (!skip_value()) {
    return false;
  }
  std::string_view value(begin, at_);
  value = value.substr(0, value.find_last_not_of(" \t\r\n") + 1);
  if (type_error_.ok()) {
    type_error_ = check_exact(value, shape);
  }
  // Remove a fraction that consists of zeros. DuckDB would otherwise read 9007199254740993.0 as a
  // DOUBLE, which changes its last digit.
  const size_t point = value.find(".0");
  if (shape.exact == JsonShape::ExactCast::kNumber && point != std::string_view::npos &&
      value.find_first_not_of('0', point + 1) == std::string_view::npos) {
    put(begin + point, "", value.size() - point);
  }
  // Quote a number that goes into a text column, so that it keeps its digits. DuckDB would
  // otherwise convert it to the nearest DOUBLE first.
  if (std::string_view number; shape.exact == JsonShape::ExactCast::kText &&
                               JsonScanner(value, unescaped_).read_number(number)) {
    put(begin, json_text(number), number.size());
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
  const char* const begin = at_;
  bool is_empty = true;
  bool may_change = false;
  const bool is_whole = each_field([&](Name name) {
    is_empty = false;
    const auto [number, is_exact] = find_name(unquoted(name), shape.names);
    if (number != ColumnMatch::kNone &&
        (fields[number].name == nullptr || (is_exact && !fields[number].is_exact))) {
      fields[number] = {name.data(), is_exact};
      may_change |= !is_exact || shape.parts[number].kind != JsonShape::Kind::kValue ||
                    shape.parts[number].exact != JsonShape::ExactCast::kNone;
    }
    return skip_value();
  });
  if (!is_whole) {
    return false;
  }
  if (may_change) {
    at_ = begin;
  }
  const bool is_read = !may_change || each_field([&](Name name) {
    const auto field = std::find_if(fields.begin(), fields.end(),
                                    [name](const Field& one) { return one.name == name.data(); });
    if (field == fields.end()) {
      return skip_value();
    }
    const auto number = static_cast<size_t>(field - fields.begin());
    if (!field->is_exact) {
      put(name.data(), json_text(shape.names[number]), name.size());
    }
    return read_value(shape.parts[number]);
  });
  has_.resize(fields.size());
  for (size_t i = 0; is_read && i < fields.size(); ++i) {
    has_[i] = fields[i].name != nullptr;
    if (!has_[i]) {
      put(at_ - 1, (is_empty ? "" : ",") + json_text(shape.names[i]) + ":null");
      is_empty = false;
    }
  }
  return is_read;
}

bool JsonFieldCompleter::read_list(const JsonShape& part) {
  ++at_;
  if (next() == ']') {
    return consume(']');
  }
  do {
    if (!read_value(part)) {
      return false;
    }
  } while (consume(','));
  return consume(']');
}

bool JsonFieldCompleter::each_field(const std::function<bool(Name)>& visit) {
  ++at_;
  if (next() == '}') {
    return consume('}');
  }
  do {
    if (next() != '"') {
      return false;
    }
    const char* const name = at_;
    if (!skip_text()) {
      return false;
    }
    const Name whole(name, static_cast<size_t>(at_ - name));
    if (!consume(':') || !visit(whole)) {
      return false;
    }
  } while (consume(','));
  return consume('}');
}

// Does not validate the value. DuckDB's JSON functions will do that.
bool JsonFieldCompleter::skip_value() {
  size_t depth = 0;
  while (at_ != end_) {
    const char c = *at_;
    const bool closes = c == '}' || c == ']';
    if (depth == 0 && (closes || c == ',')) {
      return true;
    }
    if (c == '"') {
      if (!skip_text()) {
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
    ++at_;
  }
  return false;
}

bool JsonFieldCompleter::skip_text() {
  const char* const begin = ++at_;
  while ((at_ = std::find(at_, end_, '"')) != end_) {
    const char* plain = at_++;
    while (plain != begin && plain[-1] == '\\') {
      --plain;
    }
    if ((at_ - 1 - plain) % 2 == 0) {  // an odd number of backslashes escapes the quote
      return true;
    }
  }
  return false;
}

bool JsonFieldCompleter::consume(char wanted) {
  if (next() != wanted) {
    return false;
  }
  ++at_;
  return true;
}

char JsonFieldCompleter::next() {
  while (at_ != end_ && (*at_ == ' ' || *at_ == '\t' || *at_ == '\n' || *at_ == '\r')) {
    ++at_;
  }
  return at_ == end_ ? '\0' : *at_;
}

std::string_view JsonFieldCompleter::unquoted(Name name) {
  name.remove_prefix(1);
  std::string_view text = name.substr(0, name.size() - 1);
  if (text.find('\\') != std::string_view::npos && !JsonScanner(name, unescaped_).read_text(text)) {
    return {};
  }
  return text;
}

void JsonFieldCompleter::put(const char* place, std::string_view text, size_t replaced) {
  result_->append(copied_, place);
  result_->append(text);
  copied_ = place + replaced;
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
  std::unique_ptr<JsonRowParser> rows(new JsonRowParser(types));
  for (size_t i = 0; i < types.size(); ++i) {
    rows->names_.push_back(columns[i].name);
    rows->fields_.push_back({types[i], rows->rows_.values(i)});
  }
  return rows;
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

void JsonRowParser::note_found(std::vector<bool>& found) const {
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
    size_t place = 0;
    do {
      ColumnMatch column;
      if (!find_column(scanner, place++, column) || !scanner.consume(':') ||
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

bool JsonRowParser::find_column(JsonScanner& scanner, size_t place, ColumnMatch& column) {
  if (!scanner.take_exactly("\"")) {
    return false;
  }
  if (place < guesses_.size() && scanner.take_exactly(guesses_[place].name)) {
    column = guesses_[place].column;
    return true;
  }
  std::string_view name;
  if (!scanner.read_text(name)) {
    return false;
  }
  column = find_name(name, names_);
  if (guesses_.size() <= place) {
    guesses_.resize(place + 1);
  }
  // Lines usually have their fields in the same order, so cache this position's name and column for
  // the next line. A name with escapes misses the cache, and is parsed normally.
  guesses_[place] = {std::string(name) + '"', column};
  return true;
}

bool JsonRowParser::read_field(JsonScanner& scanner, ColumnMatch column, size_t row) {
  if (column.number == ColumnMatch::kNone) {
    return scanner.skip_value();
  }
  Field& field = fields_[column.number];
  // An earlier field of this line matched the same column. An exact name wins over one that differs
  // in case. A line with two exact matches falls back to DuckDB's slower JSON parser.
  if (field.last_row == row + 1) {
    if (!column.is_exact) {
      return scanner.skip_value();
    }
    if (field.is_exact) {
      return false;
    }
    rows_.set_valid(column.number, row);
  }
  field.last_row = row + 1;
  field.is_exact = column.is_exact;
  return read_value(scanner, column.number, row);
}

bool JsonRowParser::read_value(JsonScanner& scanner, size_t column, size_t row) {
  const Field& field = fields_[column];
  if (scanner.next() == 'n') {
    rows_.set_null(column, row);
    return scanner.take_exactly("null");
  }
  switch (field.type) {
    case Type::kBoolean: {
      const bool value = scanner.next() == 't';
      static_cast<bool*>(field.values)[row] = value;
      return scanner.take_exactly(value ? "true" : "false");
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
  if (!scanner.take_exactly("\"") || !scanner.read_text(text)) {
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
  constexpr size_t kDaySize = 10;
  constexpr size_t kSize = 19;
  constexpr size_t kFractionMax = 6;
  const auto number = [text](size_t begin, size_t size, int64_t& value) {
    value = 0;
    for (size_t i = begin; i < begin + size; ++i) {
      if (text[i] < '0' || text[i] > '9') {
        return false;
      }
      value = value * 10 + (text[i] - '0');
    }
    return true;
  };
  if (text.size() < kSize || (text[kDaySize] != ' ' && text[kDaySize] != 'T') || text[13] != ':' ||
      text[16] != ':') {
    return false;
  }
  if (text.substr(0, kDaySize) != day_) {
    int64_t year = 0;
    int64_t month = 0;
    int64_t day = 0;
    if (text[4] != '-' || text[7] != '-' || !number(0, 4, year) || !number(5, 2, month) ||
        !number(8, 2, day)) {
      return false;
    }
    const std::chrono::year_month_day date(std::chrono::year(static_cast<int>(year)),
                                           std::chrono::month(static_cast<unsigned>(month)),
                                           std::chrono::day(static_cast<unsigned>(day)));
    if (!date.ok()) {
      return false;
    }
    day_ = text.substr(0, kDaySize);
    day_begin_ = std::chrono::sys_days(date).time_since_epoch().count() * int64_t{86'400'000'000};
  }
  int64_t hour = 0;
  int64_t minute = 0;
  int64_t second = 0;
  if (!number(11, 2, hour) || !number(14, 2, minute) || !number(17, 2, second) || hour > 23 ||
      minute > 59 || second > 59) {
    return false;
  }
  int64_t fraction = 0;
  if (text.size() > kSize) {
    const size_t digits = text.size() - kSize - 1;
    if (text[kSize] != '.' || digits == 0 || digits > kFractionMax ||
        !number(kSize + 1, digits, fraction)) {
      return false;
    }
    for (size_t i = digits; i < kFractionMax; ++i) {
      fraction *= 10;
    }
  }
  time = day_begin_ + ((hour * 60 + minute) * 60 + second) * 1'000'000 + fraction;
  return true;
}

}  // namespace quorate::stream
