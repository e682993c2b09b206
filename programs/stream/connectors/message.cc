// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/message.h"

#include "programs/stream/connectors/field_name.h"
#include "programs/stream/connectors/names.h"

namespace quorate::stream {
namespace {

std::vector<kernel::Column> with_headers_as_text(std::vector<kernel::Column> columns) {
  for (kernel::Column& column : columns) {
    column.type = column.name == "_headers" ? "VARCHAR" : column.type;
  }
  return columns;
}

std::vector<kernel::ValueRows::Type> value_types(const std::vector<kernel::Column>& columns) {
  std::vector<kernel::ValueRows::Type> types;
  for (const kernel::Column& column : columns) {
    types.push_back(*kernel::ValueRows::type_of(column.type));
  }
  return types;
}

std::string headers_of(const Message& message) {
  std::string text = "{";
  for (const auto& [name, value] : message.headers) {
    text += (text.size() == 1 ? "" : ",") + json_text(as_text(name)) + ":" +
            (value ? json_text(as_text(*value)) : "null");
  }
  return text + "}";
}

}  // namespace

MessageRows::MessageRows(const kernel::Table& table)
    : columns_(with_headers_as_text(table.message)), rows_(value_types(columns_)) {}

kernel::Batch MessageRows::batch(std::span<const Message> messages,
                                 std::span<const size_t> numbers) {
  rows_.clear();
  texts_.clear();
  for (size_t column = 0; column < columns_.size(); ++column) {
    for (size_t row = 0; row < numbers.size(); ++row) {
      set(column, row, messages[numbers[row]]);
    }
  }
  return rows_.batch(numbers.size());
}

void MessageRows::set(size_t column, size_t row, const Message& message) {
  const std::string_view name = columns_[column].name;
  if ((name == "_key" && !message.key) || (name == "_timestamp" && !message.time)) {
    rows_.set_null(column, row);
  } else if (name == "_key" || name == "_headers") {
    texts_.push_back(name == "_key" ? as_text(*message.key) : headers_of(message));
    rows_.set_text(column, row, texts_.back());
  } else {
    static_cast<int64_t*>(rows_.values(column))[row] = name == "_timestamp"   ? *message.time
                                                       : name == "_partition" ? message.partition
                                                                              : message.offset;
  }
}

}  // namespace quorate::stream
