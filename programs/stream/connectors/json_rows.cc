// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/json_rows.h"

#include <chrono>
#include <limits>

namespace quorate::stream {

std::unique_ptr<JsonRows> JsonRows::make(const std::vector<kernel::Column>& columns) {
  std::vector<Type> types;
  for (const kernel::Column& column : columns) {
    const auto type = kernel::ValueRows::type_of(column.type);
    if (!type.has_value()) {
      return nullptr;
    }
    types.push_back(*type);
  }
  if (types.empty()) {
    return nullptr;
  }
  std::unique_ptr<JsonRows> rows(new JsonRows(types));
  for (size_t i = 0; i < types.size(); ++i) {
    rows->names_.push_back(columns[i].name);
    rows->fields_.push_back({types[i], rows->rows_.values(i)});
  }
  return rows;
}

bool JsonRows::read(std::span<const std::string_view> lines) {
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

void JsonRows::note_found(std::vector<bool>& found) const {
  for (size_t i = 0; i < fields_.size(); ++i) {
    found[i] = found[i] || fields_[i].last_row > 0;
  }
}

bool JsonRows::read_row(std::string_view line, size_t row) {
  JsonScanner scanner(line, unescaped_);
  if (!scanner.consume('{')) {
    return false;
  }
  if (!scanner.consume('}')) {
    size_t place = 0;
    do {
      FoundName column;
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

bool JsonRows::find_column(JsonScanner& scanner, size_t place, FoundName& column) {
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
  // A name with escapes does not stand in the next line like this either, and is read again.
  guesses_[place] = {std::string(name) + '"', column};
  return true;
}

bool JsonRows::read_field(JsonScanner& scanner, FoundName column, size_t row) {
  if (column.number == FoundName::kNone) {
    return scanner.skip_value();
  }
  Field& field = fields_[column.number];
  if (field.last_row == row + 1) {  // twice in one object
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

bool JsonRows::read_value(JsonScanner& scanner, size_t column, size_t row) {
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

// 2026-01-31 23:59:59, with T instead of the space, and with up to six digits behind a point.
bool JsonRows::read_time(std::string_view text, kernel::Time& time) {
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
