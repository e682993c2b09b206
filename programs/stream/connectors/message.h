// SPDX-License-Identifier: Apache-2.0
// Message: what a topic or a queue knows of a line besides its text.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

struct Message {
  std::optional<std::string_view> key = {};
  std::optional<kernel::Time> time = {};
  int64_t partition = 0;
  int64_t offset = 0;  // in a queue, its id
  std::map<std::string_view, std::optional<std::string_view>> headers = {};
};

// MessageRows: the parts of messages that a table uses (Table::message), as a batch.
class MessageRows {
 public:
  // REQUIRES: the table uses some.
  explicit MessageRows(const kernel::Table& table);

  // The columns of the batch. It has headers as a text in JSON.
  [[nodiscard]] const std::vector<kernel::Column>& columns() const { return columns_; }
  // A row for each of the numbers. It is valid until the next call.
  [[nodiscard]] kernel::Batch batch(std::span<const Message> messages,
                                    std::span<const size_t> numbers);

 private:
  void set(size_t column, size_t row, const Message& message);

  const std::vector<kernel::Column> columns_;
  kernel::ValueRows rows_;
  std::deque<std::string> texts_;
};

}  // namespace quorate::stream
