// SPDX-License-Identifier: Apache-2.0
// Helpers that turn a stream's JSON input into rows: a tokenizer (JsonScanner), a pass that adds
// missing fields (JsonFieldCompleter), and a fast parser for flat objects (JsonRowParser).
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/stream/connectors/names.h"
#include "programs/stream/kernel/batch.h"
#include "programs/stream/kernel/plan.h"

namespace quorate::stream {

// JsonScanner: reads the tokens of a JSON text. A read returns false if the next token is not of
// the requested kind. It also returns false for some rare valid input, such as very long integers
// or deep nesting. The caller then falls back to a complete parser.
class JsonScanner {
 public:
  // Strings with escapes are decoded into `unescaped`.
  JsonScanner(std::string_view text, std::deque<std::string>& unescaped)
      : cursor_(text.data()), end_(text.data() + text.size()), unescaped_(unescaped) {}

  // Consumes the character and the whitespace around it, if it comes next.
  [[nodiscard]] bool consume(char expected) {
    skip_space();
    if (cursor_ == end_ || *cursor_ != expected) {
      return false;
    }
    ++cursor_;
    skip_space();
    return true;
  }
  // Consumes exactly these bytes, if they come next.
  [[nodiscard]] bool consume_exactly(std::string_view expected) {
    if (static_cast<size_t>(end_ - cursor_) < expected.size() ||
        std::string_view(cursor_, expected.size()) != expected) {
      return false;
    }
    cursor_ += expected.size();
    return true;
  }
  [[nodiscard]] bool is_at_end() const { return cursor_ == end_; }
  [[nodiscard]] char peek() const { return cursor_ == end_ ? '\0' : *cursor_; }

  // Reads a string. REQUIRES: the opening quote has been consumed.
  [[nodiscard]] bool read_string(std::string_view& text);
  [[nodiscard]] bool read_integer(int64_t& number);
  [[nodiscard]] bool read_double(double& number);
  // Reads the token of a number, if it follows JSON's grammar.
  [[nodiscard]] bool read_number(std::string_view& token);
  // Skips a value of any type.
  [[nodiscard]] bool skip_value(int depth = 0);

 private:
  void skip_space() {
    while (cursor_ != end_ &&
           (*cursor_ == ' ' || *cursor_ == '\t' || *cursor_ == '\n' || *cursor_ == '\r')) {
      ++cursor_;
    }
  }
  [[nodiscard]] bool unescape(std::string_view escaped, std::string& text) const;
  [[nodiscard]] bool skip_members(char close, int depth);

  const char* cursor_;
  const char* const end_;
  std::deque<std::string>& unescaped_;
};

// Rewrites JSON objects so that they have all fields of their SQL type.
//
// DuckDB's JSON functions fail if an object lacks a field, at any depth. So missing fields are
// added as null, and a field whose name differs only in case (names.h) is renamed. Everything else
// is copied unchanged, whether it is valid or not. The same pass finds values that a cast would
// round (lossless_cast.h).
class JsonFieldCompleter {
 public:
  // Writes the rewritten object to `result`. Returns false if the text is not an object or is
  // truncated.
  [[nodiscard]] bool complete(std::string_view object, const kernel::JsonShape& shape,
                              std::string& result);
  struct Member {
    std::string name;
    std::string_view value;  // raw JSON
  };
  // Splits an object into its fields, without validating their values. Returns false if the text is
  // not an object.
  [[nodiscard]] bool split(std::string_view object, std::vector<Member>& fields);
  // Returns true if the object passed to the last complete() had the field shape.names[number].
  [[nodiscard]] bool has_field(size_t number) const { return has_field_[number]; }
  // Returns an error if the last complete() found a value that does not fit its column exactly,
  // such as 1.6 for an integer, which DuckDB would silently round.
  [[nodiscard]] const Status& type_error() const { return type_error_; }

 private:
  // A raw field name, including its quotes.
  using Name = std::string_view;

  [[nodiscard]] bool read_value(const kernel::JsonShape& shape);
  [[nodiscard]] bool read_value_losslessly(const kernel::JsonShape& shape);
  [[nodiscard]] bool read_object(const kernel::JsonShape& shape);
  [[nodiscard]] bool read_list(const kernel::JsonShape& element);
  // Calls `visit` with the name of each field of an object. `visit` must read or skip the value.
  [[nodiscard]] bool for_each_field(const std::function<bool(Name)>& visit);
  [[nodiscard]] bool skip_value();
  [[nodiscard]] bool skip_string();
  [[nodiscard]] bool consume(char expected);
  [[nodiscard]] char peek();  // the next character after whitespace; 0 at the end
  [[nodiscard]] std::string_view unquoted(Name name);
  // Copies the input up to `position` to the result, and then appends `text` in place of the next
  // `replaced` input bytes.
  void splice(const char* position, std::string_view text, size_t replaced = 0);

  const char* cursor_ = nullptr;
  const char* end_ = nullptr;
  const char* copied_until_ = nullptr;  // the input before this point is already in the result
  std::string* result_ = nullptr;
  std::deque<std::string> unescaped_;
  std::vector<bool> has_field_;  // which fields the last object had
  Status type_error_;
};

// Parses plain JSON objects directly into columns, much faster than DuckDB's JSON
// functions.
//
// An object is "plain" if each field has the type of its column, is null or is missing. Unknown
// fields are skipped. If any line is not plain, the whole batch is rejected and the caller parses
// it with DuckDB's JSON functions. The result is therefore always the same as with those functions.
//
// names.h defines how fields are matched to columns.
class JsonRowParser {
 public:
  // Returns null if there are no columns, or if a column has an unsupported type.
  [[nodiscard]] static std::unique_ptr<JsonRowParser> make(
      const std::vector<kernel::ColumnSpec>& columns);

  // Parses one JSON object per line. Returns false if a line needs DuckDB's parser, for example
  // because a field does not have its column's type. The lines must stay valid while the result of
  // batch() is in use. REQUIRES: lines.size() <= kBatchRowsMax.
  [[nodiscard]] bool read(std::span<const std::string_view> lines);
  // Sets found[i] to true if column i appeared in any line of the last read().
  void mark_found_columns(std::vector<bool>& found) const;
  // Returns the first `rows` rows of the last read().
  [[nodiscard]] kernel::Batch batch(size_t rows) { return rows_.batch(rows); }

 private:
  using Type = kernel::TypedBatchBuilder::Type;
  struct Field {
    Type type;
    void* values = nullptr;  // the column's array
    size_t last_row = 0;     // the last row that had this field, counted from 1
    bool is_exact = false;   // in that row, the name matched exactly, including case
  };
  // Most lines have the same fields in the same order. So the parser first tries the field that the
  // previous line had at the same position.
  struct FieldPrediction {
    std::string name;  // the field name, followed by its closing quote
    ColumnMatch column;
  };

  explicit JsonRowParser(const std::vector<Type>& types) : rows_(types) {}
  [[nodiscard]] bool read_row(std::string_view line, size_t row);
  // Finds the column that the next field belongs to, if there is one.
  [[nodiscard]] bool find_column(JsonScanner& scanner, size_t position, ColumnMatch& column);
  [[nodiscard]] bool read_field(JsonScanner& scanner, ColumnMatch column, size_t row);
  [[nodiscard]] bool read_value(JsonScanner& scanner, size_t column, size_t row);
  [[nodiscard]] bool read_time(std::string_view text, kernel::Time& time);

  kernel::TypedBatchBuilder rows_;
  std::vector<std::string> names_;  // the column names
  std::vector<Field> fields_;
  std::vector<FieldPrediction> predictions_;  // by field position
  std::deque<std::string> unescaped_;         // storage for strings with escapes
  // The most recently parsed date ("2026-01-31"). cached_midnight_ caches its time at midnight.
  std::string cached_date_;
  kernel::Time cached_midnight_ = 0;
};

}  // namespace quorate::stream
