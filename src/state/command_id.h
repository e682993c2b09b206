// SPDX-License-Identifier: Apache-2.0
// CommandId: identifies a command in the log of a group, in messages, file names and options.
#pragma once

#include <charconv>
#include <compare>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "base/ids.h"

namespace quorate::state {

struct CommandId {
  GroupId group;
  Index index;
  uint32_t position = 0;  // the command's position within its log entry, counted from zero

  // Accepts exactly what text() returns.
  [[nodiscard]] static std::optional<CommandId> parse(std::string_view text) {
    const char* at = text.data();
    const char* const end = at + text.size();
    const auto next = [&](auto number) {
      at = std::from_chars(at, end, number).ptr;
      if (at != end) {
        ++at;
      }
      return number;
    };
    const CommandId id{GroupId(next(uint32_t{0})), Index(next(uint64_t{0})), next(uint32_t{0})};
    if (id.text() != text || id.index.none()) {
      return std::nullopt;
    }
    return id;
  }
  // Returns "GROUP-INDEX-POSITION".
  [[nodiscard]] std::string text() const {
    return std::to_string(group.value()) + "-" + std::to_string(index.value()) + "-" +
           std::to_string(position);
  }
  auto operator<=>(const CommandId&) const = default;
};

}  // namespace quorate::state
