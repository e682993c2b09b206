// SPDX-License-Identifier: Apache-2.0
// The pieces of a JSON text, one after the other. Each call returns false if what comes is no such
// piece, or if it is valid but rare: then the text is left to a complete parser.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/connectors/names.h"
#include "programs/stream/kernel/batch.h"
#include "programs/stream/kernel/plan.h"

namespace quorate::stream {

class JsonScanner {
 public:
  // Texts with escapes are built in `unescaped`.
  JsonScanner(std::string_view text, std::deque<std::string>& unescaped)
      : at_(text.data()), end_(text.data() + text.size()), unescaped_(unescaped) {}

  // Takes the character, with the space around it, if it comes next.
  [[nodiscard]] bool consume(char wanted) {
    skip_space();
    if (at_ == end_ || *at_ != wanted) {
      return false;
    }
    ++at_;
    skip_space();
    return true;
  }
  // Takes exactly these bytes, if they come next.
  [[nodiscard]] bool take_exactly(std::string_view wanted) {
    if (static_cast<size_t>(end_ - at_) < wanted.size() ||
        std::string_view(at_, wanted.size()) != wanted) {
      return false;
    }
    at_ += wanted.size();
    return true;
  }
  [[nodiscard]] bool is_at_end() const { return at_ == end_; }
  [[nodiscard]] char next() const { return at_ == end_ ? '\0' : *at_; }

  // Starts after the opening quote.
  [[nodiscard]] bool read_text(std::string_view& text);
  [[nodiscard]] bool read_integer(int64_t& number);
  [[nodiscard]] bool read_double(double& number);
  // Any value.
  [[nodiscard]] bool skip_value(int depth = 0);

 private:
  void skip_space() {
    while (at_ != end_ && (*at_ == ' ' || *at_ == '\t' || *at_ == '\n' || *at_ == '\r')) {
      ++at_;
    }
  }
  // The bytes of a number, if it is written as JSON has it.
  [[nodiscard]] bool read_number(std::string_view& token);
  [[nodiscard]] bool unescape(std::string_view escaped, std::string& text) const;
  [[nodiscard]] bool skip_members(char close, int depth);

  const char* at_;
  const char* const end_;
  std::deque<std::string>& unescaped_;
};

// JsonFields: gives JSON objects the fields of their type.
//
// The JSON functions of SQL fail if an object lacks a field, also one deep inside. So a field that
// is missing becomes null, and one whose name differs only in case (names.h) gets the name
// that the type has. All else stays as it is, whether it is valid or not.

class JsonFields {
 public:
  // Writes the object into `result`. False: the text is no object, or has no end.
  [[nodiscard]] bool complete(std::string_view object, const kernel::Shape& shape,
                              std::string& result);
  struct Member {
    std::string name;
    std::string_view value;  // as the object has it
  };
  // False: the text is no object. Values are not checked.
  [[nodiscard]] bool split(std::string_view object, std::vector<Member>& fields);
  // True if the object that was completed last had this field of its type.
  [[nodiscard]] bool has_field(size_t number) const { return has_[number]; }

 private:
  // The name of a field as it stands in the text, with its quotes.
  using Name = std::string_view;

  [[nodiscard]] bool read_value(const kernel::Shape& shape);
  [[nodiscard]] bool read_object(const kernel::Shape& shape);
  [[nodiscard]] bool read_list(const kernel::Shape& part);
  // Calls `visit` before the value of each field of an object. It must read or skip the value.
  [[nodiscard]] bool each_field(const std::function<bool(Name)>& visit);
  [[nodiscard]] bool skip_value();
  [[nodiscard]] bool skip_text();
  [[nodiscard]] bool consume(char wanted);
  [[nodiscard]] char next();  // behind white space; 0 at the end
  [[nodiscard]] std::string_view unquoted(Name name);
  // Adds what the result lacks up to `place`, and then the text, which replaces so many bytes.
  void put(const char* place, std::string_view text, size_t replaced = 0);

  const char* at_ = nullptr;
  const char* end_ = nullptr;
  const char* copied_ = nullptr;  // what stands before it is in the result
  std::string* result_ = nullptr;
  std::deque<std::string> unescaped_;
  std::vector<bool> has_;  // by field of the object that ended last
};

// JsonRows: reads plain JSON objects straight into columns, much faster than the JSON functions of
// SQL do.
//
// Plain is what programs usually write: each field has the type of its column, or is NULL, or is
// missing. Fields that are no column are skipped. A batch with any other line is refused as a
// whole, and the caller leaves it to the JSON functions. So the result is always theirs.
//
// names.h defines which fields a column has.

class JsonRows {
 public:
  // Null if it cannot read the type of a column, or if there is none.
  [[nodiscard]] static std::unique_ptr<JsonRows> make(const std::vector<kernel::Column>& columns);

  // REQUIRES: lines.size() <= kBatchRowsMax. False: not all are plain. The lines must outlive the
  // use of the batch.
  [[nodiscard]] bool read(std::span<const std::string_view> lines);
  // Notes which columns some line had that was read last.
  void note_found(std::vector<bool>& found) const;
  // The first rows of what was read last.
  [[nodiscard]] kernel::Batch batch(size_t rows) { return rows_.batch(rows); }

 private:
  using Type = kernel::ValueRows::Type;
  struct Field {
    Type type;
    void* values = nullptr;  // of the column
    size_t last_row = 0;     // where it was found last, counted from 1
    bool is_exact = false;   // its name there was spelled like that of the column
  };
  // Lines mostly have the same fields in the same order, so the field that the line before had at a
  // place is expected there.
  struct Guess {
    std::string name;  // with the quote behind it
    FoundName column;
  };

  explicit JsonRows(const std::vector<Type>& types) : rows_(types) {}
  [[nodiscard]] bool read_row(std::string_view line, size_t row);
  // Finds the column that the next field belongs to, if there is one.
  [[nodiscard]] bool find_column(JsonScanner& scanner, size_t place, FoundName& column);
  [[nodiscard]] bool read_field(JsonScanner& scanner, FoundName column, size_t row);
  [[nodiscard]] bool read_value(JsonScanner& scanner, size_t column, size_t row);
  [[nodiscard]] bool read_time(std::string_view text, kernel::Time& time);

  kernel::ValueRows rows_;
  std::vector<std::string> names_;  // of the columns
  std::vector<Field> fields_;
  std::vector<Guess> guesses_;         // by place
  std::deque<std::string> unescaped_;  // texts that are not as they stand in the line
  std::string day_;                    // the last date that was read, and when it begins
  kernel::Time day_begin_ = 0;
};

}  // namespace quorate::stream
