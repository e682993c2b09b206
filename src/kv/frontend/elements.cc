// SPDX-License-Identifier: Apache-2.0
#include "kv/frontend/elements.h"

#include <algorithm>

namespace quorate::kv {
namespace {

constexpr size_t kReplyDepthMax = 16;
const ReplyTree kNullReply;

bool read_nested(const std::function<bool(redis::ReplyElement&)>& next, ReplyTree& reply,
                 size_t depth) {
  redis::ReplyElement element;
  if (depth == kReplyDepthMax || !next(element)) {
    return false;
  }
  reply = {.kind = element.kind, .text = std::string(element.text), .number = element.number};
  for (int64_t left = element.kind == '*' ? element.number : 0; left > 0; --left) {
    if (!read_nested(next, reply.items.emplace_back(), depth + 1)) {
      return false;
    }
  }
  return true;
}

uint64_t rank_of(std::string_view cursor) {
  uint64_t rank = 0;
  return parse_whole_number(cursor, rank) ? rank : 0;
}

}  // namespace

const ReplyTree& ReplyTree::at(size_t index) const {
  if (index < items.size()) {
    return items[index];
  }
  return kNullReply;
}

const ReplyTree& ReplyTree::field(std::string_view name) const {
  for (size_t index = 0; index < items.size(); index += 2) {
    if (items[index].text == name) {
      return at(index + 1);
    }
  }
  return kNullReply;
}

bool read_reply(const std::function<bool(redis::ReplyElement&)>& next, ReplyTree& reply) {
  return read_nested(next, reply, 0);
}

bool consume_reply(std::string_view& bytes, ReplyTree& reply) {
  return read_reply(
      [&bytes](redis::ReplyElement& element) { return consume_element(bytes, element); }, reply);
}

std::optional<redis::Type> parse_type(std::string_view name) {
  const auto at = std::find(redis::kTypeNames.begin(), redis::kTypeNames.end(), name);
  if (at == redis::kTypeNames.end()) {
    return std::nullopt;
  }
  return static_cast<redis::Type>(at - redis::kTypeNames.begin());
}

std::optional<StreamEntryId> parse_entry_id(std::string_view text) {
  const size_t dash = text.find('-');
  StreamEntryId id;
  const bool is_id = dash != std::string_view::npos &&
                     parse_whole_number(text.substr(0, dash), id.first) &&
                     parse_whole_number(text.substr(dash + 1), id.second);
  if (!is_id) {
    return std::nullopt;
  }
  return id;
}

std::string next_entry_id(std::string_view text) {
  std::optional<StreamEntryId> id = parse_entry_id(text);
  if (!id.has_value() || (++id->second == 0 && ++id->first == 0)) {
    return {};
  }
  return std::to_string(id->first) + "-" + std::to_string(id->second);
}

bool ElementCursor::has_valid_cursor() const {
  uint64_t number = 0;
  return cursor.empty() || (type == redis::Type::kStream
                                ? parse_entry_id(cursor).has_value()
                                : parse_whole_number(cursor, number) && number < INT64_MAX - limit);
}

Strings ElementCursor::command() const {
  const std::string first = cursor.empty() ? "0" : cursor;
  const std::string last = std::to_string(rank_of(cursor) + limit - 1);
  const std::string count = std::to_string(limit);
  switch (type) {
    case redis::Type::kList: return {"LRANGE", key, first, last};
    case redis::Type::kSet: return {"SSCAN", key, first, "COUNT", count};
    case redis::Type::kSortedSet: return {"ZRANGE", key, first, last, "WITHSCORES"};
    case redis::Type::kHash: return {"HSCAN", key, first, "COUNT", count};
    case redis::Type::kStream: return {"XRANGE", key, first, "+", "COUNT", count};
    case redis::Type::kString: break;
  }
  return {"GET", key};
}

std::vector<Strings> ElementCursor::parse_page(const ReplyTree& reply) {
  const bool is_scan = type == redis::Type::kSet || type == redis::Type::kHash;
  const size_t strings_per_element =
      type == redis::Type::kHash || type == redis::Type::kSortedSet ? 2 : 1;
  const ReplyTree& list = is_scan ? reply.at(1) : reply;
  std::vector<Strings> elements;
  for (size_t index = 0; index < list.items.size(); index += strings_per_element) {
    const ReplyTree& item = list.at(index);
    Strings& element = elements.emplace_back(1, item.kind == '*' ? item.at(0).text : item.text);
    if (strings_per_element == 2) {
      element.push_back(list.at(index + 1).text);
    }
    for (const ReplyTree& word : item.at(1).items) {
      element.push_back(word.text);
    }
  }
  if (is_scan) {
    cursor = reply.at(0).text == "0" ? "" : reply.at(0).text;
  } else if (elements.size() < limit) {
    cursor.clear();
  } else {
    if (type == redis::Type::kStream) {
      cursor = next_entry_id(elements.back().front());
    } else {
      cursor = std::to_string(rank_of(cursor) + elements.size());
    }
  }
  return elements;
}

}  // namespace quorate::kv
