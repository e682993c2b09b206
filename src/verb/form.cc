// SPDX-License-Identifier: Apache-2.0
#include "verb/form.h"

#include "base/format.h"
#include "base/text.h"

namespace quorate::verb {

// ---- arguments ----------------------------------------------------------------------------------

namespace {

// Returns true if the client must supply the field. That is the case if the field's default value,
// which `value` holds, violates its rule.
bool is_required_field(MutableValueRef value, const Rule& rule) {
  switch (value.type->kind) {
    case ValueKind::kText: return !is_within_limits(value.as<std::string_view>(), rule);
    case ValueKind::kNumber: return !is_within_limits(value.number(), rule);
    case ValueKind::kDuration: return !is_within_limits(value.as<Duration>(), rule);
    case ValueKind::kList:
    case ValueKind::kPairs: return rule.min > 0 && !rule.allows_zero;
    case ValueKind::kStringEncoded: return !is_valid(value.type->view(value.address), rule);
    default: return false;
  }
}

// Returns the object into which the client's input for a field is written. If the field is a
// std::optional, a value is created inside it first. So call this function only for fields that the
// client has sent.
MutableValueRef target_of(MutableValueRef value) {
  if (value.type->kind == ValueKind::kOptional) {
    return value.add_item();
  }
  return value;
}

void read_item(FieldSource& source, MutableValueRef item, const Rule& rule) {
  RequestFieldReader input(source);
  if (item.type->input_fields != nullptr) {
    item.type->input_fields(item.address, input);
  } else {
    input.visit("", item, rule);
  }
}

}  // namespace

void RequestFieldReader::visit(std::string_view name, MutableValueRef value, const Rule& rule) {
  if (value.type->kind == ValueKind::kStruct) {
    // A request is flat: the fields of a nested struct are read among those of the outer one.
    value.type->fields(value.address, *this);
    return;
  }
  if (rule.internal) {
    return;
  }
  if (value.type->kind == ValueKind::kDuration && rule.default_value != 0) {
    value.as<Duration>() = Duration::millis(static_cast<int64_t>(rule.default_value));
  }
  const bool is_optional = value.type->kind == ValueKind::kOptional;
  const MutableTypeInfo& type = is_optional ? *value.type->item : *value.type;
  const Field field = {name, rule, is_required_field(value, rule), is_optional, type.enum_names};
  switch (type.kind) {
    case ValueKind::kText:
    case ValueKind::kEnum:
    case ValueKind::kStringEncoded: return read_text(field, value, type);
    case ValueKind::kNumber: return read_number(field, value);
    case ValueKind::kList:
    case ValueKind::kPairs: return read_list(field, value, type);
    case ValueKind::kFlag:
      if (const std::optional<bool> flag = source_.flag(field)) {
        target_of(value).as<bool>() = *flag;
      }
      return;
    case ValueKind::kDuration:
      if (const std::optional<Duration> duration = source_.duration(field)) {
        target_of(value).as<Duration>() = *duration;
      }
      return;
    default: ASSERT(false, "a client cannot send a field of this type");
  }
}

void RequestFieldReader::read_text(const Field& field, MutableValueRef value,
                                   const MutableTypeInfo& type) {
  const std::optional<std::string_view> text = source_.text(field);
  if (!text.has_value()) {
    return;
  }
  const MutableValueRef target = target_of(value);
  if (type.kind == ValueKind::kText) {
    target.as<std::string_view>() = *text;
  } else if (type.kind == ValueKind::kStringEncoded) {
    source_.record_error(type.parse(*text, target.address));
  } else if (const std::optional<size_t> position = parse_choice(field, *text)) {
    target.set_number(*position);
  }
}

void RequestFieldReader::read_number(const Field& field, MutableValueRef value) {
  const std::optional<uint64_t> number = source_.number(field);
  if (!number.has_value()) {
    return;
  }
  const MutableValueRef target = target_of(value);
  target.set_number(*number);
  // Detect a number that overflows the field's type. The later validation in check() cannot,
  // because it sees only the truncated value.
  if (target.number() != *number) {
    source_.record_error(
        Status(Code::kInvalidArgument, str_format("'{}' must be a smaller number", field.name)));
  }
  if (*number == 0 && !field.rule.zero_error.empty()) {
    source_.record_error(Status(Code::kInvalidArgument, std::string(field.rule.zero_error)));
  }
}

void RequestFieldReader::read_list(const Field& field, MutableValueRef value,
                                   const MutableTypeInfo& type) {
  if (type.kind == ValueKind::kPairs) {
    source_.pairs(field, [value, &type](std::string_view name, std::string_view text) {
      type.add_pair(target_of(value).address, name, text);
    });
  } else {
    source_.list(field, [value, &field](FieldSource& item) {
      read_item(item, target_of(value).add_item(), item_rule_of(field.rule));
    });
  }
}

std::optional<size_t> RequestFieldReader::parse_choice(const Field& field, std::string_view word) {
  for (size_t at = 0; at < field.choices.size(); ++at) {
    if (equals_ignoring_case(word, field.choices[at])) {
      return at;
    }
  }
  const std::string choices_text = join(field.choices, ", ");
  source_.record_error(Status(Code::kInvalidArgument,
                              str_format("'{}' must be one of {}", field.name, choices_text)));
  return std::nullopt;
}

// ---- results ------------------------------------------------------------------------------------

namespace {

// The visitor that writes the fields of a command's result to a client's response (FieldSink).
class ResponseFieldWriter final : public ConstVisitor {
 public:
  explicit ResponseFieldWriter(FieldSink& sink) : sink_(sink) {}

  void visit(std::string_view name, ConstValueRef value, const Rule& rule) override {
    if (name.empty() && value.type->kind == ValueKind::kStruct) {
      value.type->fields(value.address, *this);
    } else if (!rule.internal &&
               !(rule.omit_default && sink_.omits_defaults() && value.is_default())) {
      write({.name = name, .rule = rule}, value);
    }
  }

  void write(const Field& field, ConstValueRef value);

 private:
  void write_struct(const Field& field, ConstValueRef value);
  void write_list(const Field& field, ConstValueRef list);
  void write_pairs(const Field& field, ConstValueSpan pairs);

  FieldSink& sink_;
};

// A visitor that writes each value as a list item. A struct is written as an object of its own,
// whereas ResponseFieldWriter would flatten an unnamed struct into its parent.
class ListItemWriter final : public ConstVisitor {
 public:
  explicit ListItemWriter(ResponseFieldWriter& output) : output_(output) {}

  void visit(std::string_view, ConstValueRef item, const Rule& rule) override {
    output_.write({.name = "", .rule = rule}, item);
  }

 private:
  ResponseFieldWriter& output_;
};

void ResponseFieldWriter::write(const Field& field, ConstValueRef value) {
  const ConstTypeInfo& type = *value.type;
  switch (type.kind) {
    case ValueKind::kText: return sink_.text(field, value.as<std::string_view>());
    case ValueKind::kFlag: return sink_.flag(field, value.as<bool>());
    case ValueKind::kNumber: return sink_.number(field, value.number());
    case ValueKind::kSigned: return sink_.signed_number(field, value.as<int64_t>());
    case ValueKind::kEnum: return sink_.text(field, type.enum_names[value.number()]);
    case ValueKind::kDuration: return sink_.duration(field, value.as<Duration>());
    case ValueKind::kStamp: return sink_.stamp(field, value.as<Stamp>());
    case ValueKind::kStringEncoded: return sink_.text(field, type.to_text(value.address));
    case ValueKind::kStruct: return write_struct(field, value);
    case ValueKind::kList: return write_list(field, value);
    case ValueKind::kPairs: return write_pairs(field, type.items(value.address));
    case ValueKind::kOptional:
      if (const ConstValueSpan content = type.items(value.address); content.size != 0) {
        write(field, content.first);
      }
      return;
    case ValueKind::kVariant:
    case ValueKind::kOpaque: ASSERT(false, "a client cannot receive a field of this type");
  }
}

void ResponseFieldWriter::write_struct(const Field& field, ConstValueRef value) {
  if (value.type->is_null != nullptr && value.type->is_null(value.address)) {
    sink_.null(field);
    return;
  }
  sink_.begin_object(field);
  value.type->fields(value.address, *this);
  sink_.end_object();
}

void ResponseFieldWriter::write_list(const Field& field, ConstValueRef list) {
  const ConstValueSpan items = list.type->items(list.address);
  const Rule& rule = item_rule_of(field.rule);
  const bool needs_example = items.size == 0 && sink_.is_example();
  ListItemWriter output(*this);
  sink_.begin_list(field, needs_example ? 1 : items.size);
  for (size_t at = 0; at < items.size; ++at) {
    output.visit({}, items[at], rule);
  }
  if (needs_example) {
    list.type->visit_example(output, rule);
  }
  sink_.end_list();
}

void ResponseFieldWriter::write_pairs(const Field& field, ConstValueSpan pairs) {
  sink_.begin_pairs(field, pairs.size);
  for (size_t at = 0; at < pairs.size; ++at) {
    const auto [name, text] = pairs.first.type->pair(pairs[at].address);
    sink_.text({.name = name}, text);
  }
  sink_.end_pairs();
}

}  // namespace

void AnyAnswerRef::print(FieldSink& sink) const {
  ResponseFieldWriter output(sink);
  fields_(answer_, output);
}

}  // namespace quorate::verb
