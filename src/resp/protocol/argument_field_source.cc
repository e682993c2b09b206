// SPDX-License-Identifier: Apache-2.0
#include "resp/protocol/argument_field_source.h"

#include <algorithm>
#include <string>

#include "base/format.h"
#include "base/limits.h"
#include "base/text.h"

namespace quorate::resp {

using verb::Field;
using verb::FieldInfo;
using verb::FieldType;

namespace {

// The message has no "ERR " prefix. That is added from the status code when the reply is written.
Status syntax_error(std::string_view detail = {}) {
  return Status(Code::kInvalidArgument, "syntax error" + std::string(detail));
}

Status not_an_integer() {
  return Status(Code::kInvalidArgument, "value is not an integer or out of range");
}

bool read_count(std::string_view text, uint64_t& number) {
  return parse_whole_number(text, number) && number <= INT64_MAX;
}

bool has_structs(const FieldInfo& field) {
  return !field.items.empty() && !field.items.front().name.empty();
}

// Wraps one argument as an element of a list field. The element can be read as text or as a number.
class ListItemFieldSource final : public verb::FieldSource {
 public:
  explicit ListItemFieldSource(std::string_view word) : word_(word) {}
  std::optional<std::string_view> text(const Field&) override { return word_; }
  std::optional<uint64_t> number(const Field&) override {
    uint64_t number = 0;
    if (!read_count(word_, number)) {
      record_error(not_an_integer());
    }
    return number;
  }
  std::optional<Duration> duration(const Field&) override { return refuse<Duration>(); }
  std::optional<bool> flag(const Field&) override { return refuse<bool>(); }
  void list(const Field&, UniqueFunction<void(FieldSource&)>) override {
    record_error(syntax_error());
  }
  void pairs(const Field&, PairVisitor) override { record_error(syntax_error()); }
  Status finish() override { return first_error(); }

 private:
  template <class T>
  std::optional<T> refuse() {
    record_error(syntax_error());
    return std::nullopt;
  }
  const std::string_view word_;
};

}  // namespace

std::string_view keyword_of(const FieldInfo& field) {
  return field.rule->resp_name.empty() ? field.name : field.rule->resp_name;
}

ArgumentFieldSource::ArgumentFieldSource(Arguments arguments, std::span<const FieldInfo> fields)
    : fields_(fields) {
  size_t at = 0;
  for (const FieldInfo& field : fields) {
    if (!field.is_required) {
      continue;
    }
    const size_t begin = at;
    if (field.type == FieldType::kList) {
      while (at < arguments.size() && find_option(arguments[at]) == nullptr) {
        ++at;
      }
    } else {
      at = std::min(at + 1, arguments.size());
    }
    field_arguments_.push_back({field.name, arguments.subspan(begin, at - begin)});
  }
  parse_options(arguments.subspan(at));
}

const FieldInfo* ArgumentFieldSource::find_option(std::string_view word) const {
  for (const FieldInfo& field : fields_) {
    if (!field.is_required && equals_ignore_case(word, keyword_of(field))) {
      return &field;
    }
  }
  return nullptr;
}

void ArgumentFieldSource::parse_options(Arguments arguments) {
  for (size_t at = 0; at < arguments.size(); ++at) {
    const FieldInfo* const field = find_option(arguments[at]);
    if (field == nullptr) {
      return record_error(syntax_error());
    }
    const bool is_repeatable = field->type == FieldType::kPairs || field->type == FieldType::kList;
    if (!is_repeatable && find({.name = field->name}) != nullptr) {
      return record_error(syntax_error(str_format(", {} is given twice", keyword_of(*field))));
    }
    const bool is_valueless_flag = field->type == FieldType::kFlag && !field->is_optional;
    uint64_t value_count = 1;
    if (is_valueless_flag) {
      value_count = 0;
    } else if (field->type == FieldType::kPairs) {
      value_count = 2;
    }
    if (has_structs(*field) &&
        (++at == arguments.size() || !read_count(arguments[at], value_count))) {
      return record_error(syntax_error());
    }
    if (at + value_count >= arguments.size()) {
      return record_error(syntax_error());
    }
    field_arguments_.push_back({field->name, arguments.subspan(at + 1, value_count)});
    at += value_count;
  }
}

const ArgumentFieldSource::NamedArguments* ArgumentFieldSource::find(const Field& field) const {
  const auto found =
      std::ranges::find_if(field_arguments_, [&field](const NamedArguments& named_arguments) {
        return named_arguments.name == field.name;
      });
  if (found == field_arguments_.end()) {
    return nullptr;
  }
  return &*found;
}

std::optional<std::string_view> ArgumentFieldSource::text(const Field& field) {
  const NamedArguments* const named_arguments = find(field);
  if (named_arguments == nullptr || named_arguments->words.empty()) {
    return std::nullopt;
  }
  return named_arguments->words.front();
}

std::optional<uint64_t> ArgumentFieldSource::number(const Field& field) {
  const auto word = text(field);
  uint64_t number = 0;
  if (word.has_value() && !read_count(*word, number)) {
    record_error(not_an_integer());
  }
  if (!word.has_value()) {
    return std::nullopt;
  }
  return number;
}

std::optional<Duration> ArgumentFieldSource::duration(const Field& field) {
  const std::optional<uint64_t> millis = number(field);
  if (millis.has_value() && *millis > static_cast<uint64_t>(limits::kTtlMillisMax)) {
    record_error(not_an_integer());
    return std::nullopt;
  }
  if (!millis.has_value()) {
    return std::nullopt;
  }
  return Duration::millis(static_cast<int64_t>(*millis));
}

std::optional<bool> ArgumentFieldSource::flag(const Field& field) {
  const NamedArguments* const named_arguments = find(field);
  if (named_arguments == nullptr) {
    return std::nullopt;
  }
  if (named_arguments->words.empty()) {
    return true;
  }
  const std::string_view flag_words =
      field.rule.resp_flag_words.empty() ? "no|yes" : field.rule.resp_flag_words;
  const size_t separator_at = flag_words.find('|');
  const bool is_yes =
      equals_ignore_case(named_arguments->words.front(), flag_words.substr(separator_at + 1));
  if (!is_yes &&
      !equals_ignore_case(named_arguments->words.front(), flag_words.substr(0, separator_at))) {
    record_error(syntax_error());
  }
  return is_yes;
}

void ArgumentFieldSource::list(const Field& field, UniqueFunction<void(FieldSource&)> read_item) {
  const auto info = std::ranges::find(fields_, field.name, &FieldInfo::name);
  const auto read = [&](FieldSource&& item) {
    read_item(item);
    record_error(item.finish());
  };
  for (const NamedArguments& named_arguments : field_arguments_) {
    if (named_arguments.name != field.name) {
      continue;
    }
    if (!info->is_required && has_structs(*info)) {
      read(ArgumentFieldSource(named_arguments.words, info->items));
      continue;
    }
    for (const std::string_view word : named_arguments.words) {
      read(ListItemFieldSource(word));
    }
  }
}

void ArgumentFieldSource::pairs(const Field& field, PairVisitor on_pair) {
  for (const NamedArguments& named_arguments : field_arguments_) {
    if (named_arguments.name == field.name) {
      on_pair(named_arguments.words[0], named_arguments.words[1]);
    }
  }
}

}  // namespace quorate::resp
