// SPDX-License-Identifier: Apache-2.0
// Reads the elements of a list, set, sorted set, hash or stream page by page, with ordinary Redis
// commands such as LRANGE and HSCAN. The HTTP API and the CLI's import and export use this.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "redis/store.h"
#include "redis/wire/reply_element.h"

namespace quorate::kv {

using Strings = std::vector<std::string>;

// A parsed RESP2 reply, including its nested elements.
struct ReplyTree {
  char kind = '_';  // the RESP type byte, as in redis::ReplyElement
  std::string text = {};
  int64_t number = 0;
  std::vector<ReplyTree> items = {};

  [[nodiscard]] bool is_error() const { return kind == '-'; }
  [[nodiscard]] bool is_null() const { return kind == '_'; }
  [[nodiscard]] bool is_too_large() const { return is_error() && text.starts_with("TOOLARGE"); }
  // at() returns an element of an array. field() returns the value for a name, in an array of
  // alternating names and values. Both return a null reply if there is no such element.
  [[nodiscard]] const ReplyTree& at(size_t index) const;
  [[nodiscard]] const ReplyTree& field(std::string_view name) const;
};
// These return false if the reply is incomplete or damaged.
[[nodiscard]] bool read_reply(const std::function<bool(redis::ReplyElement&)>& next,
                              ReplyTree& reply);
[[nodiscard]] bool consume_reply(std::string_view& bytes, ReplyTree& reply);

[[nodiscard]] std::optional<redis::Type> parse_type(std::string_view name);

using StreamEntryId = std::pair<uint64_t, uint64_t>;
[[nodiscard]] std::optional<StreamEntryId> parse_entry_id(std::string_view text);
// Returns the smallest stream entry id after the id `text`, or an empty string if there is none.
[[nodiscard]] std::string next_entry_id(std::string_view text);

struct ElementCursor {
  redis::Type type;
  std::string key;
  std::string cursor = {};  // empty: at the beginning
  uint64_t limit = 0;       // elements per page; only a hint for sets and hashes

  [[nodiscard]] bool has_valid_cursor() const;
  [[nodiscard]] Strings command() const;
  // Parses the reply to command(), and advances the cursor; it becomes empty after the last page.
  // Each returned element is a list of strings: [value] for a list or set, [field, value] for a
  // hash, [member, score] for a sorted set, and [id, field, value, ...] for a stream.
  [[nodiscard]] std::vector<Strings> parse_page(const ReplyTree& reply);
};

}  // namespace quorate::kv
