// SPDX-License-Identifier: Apache-2.0
#include "service/kv/edge/resp/kv_words.h"

#include "base/text.h"
#include "service/kv/edge/resp/expiry.h"

namespace quorate::edge::resp {

namespace kv = service::kv;

namespace {

using Text = std::optional<std::string_view>;

struct TextWord {
  std::string_view word;
  uint32_t known;
  Text& (*place)(KvWords& words);
};
constexpr TextWord kTexts[] = {
    {"after", KvWords::kPage | KvWords::kAfter, [](KvWords& it) -> Text& { return it.after; }},
    {"prefix", KvWords::kKeys | KvWords::kAfter, [](KvWords& it) -> Text& { return it.prefix; }},
    {"equals", KvWords::kValues, [](KvWords& it) -> Text& { return it.range.equals; }},
    {"from", KvWords::kKeys | KvWords::kValues, [](KvWords& it) -> Text& { return it.range.from; }},
    {"above", KvWords::kValues, [](KvWords& it) -> Text& { return it.range.above; }},
    {"to", KvWords::kValues, [](KvWords& it) -> Text& { return it.range.to; }},
    {"below", KvWords::kKeys | KvWords::kValues,
     [](KvWords& it) -> Text& { return it.range.below; }},
};

}  // namespace

// Returns false if there is already another condition.
bool KvWords::demand(kv::Condition wanted) {
  const bool is_first = condition.kind == kv::Condition::Kind::kNone;
  condition = wanted;
  return is_first;
}

bool KvWords::read_flag(std::string_view word, uint32_t known) {
  if (is_word(word, "nx") && (known & kAbsent) != 0) {
    return demand({kv::Condition::Kind::kAbsent});
  }
  if (is_word(word, "xx") && (known & kCondition) != 0) {
    return demand({kv::Condition::Kind::kPresent});
  }
  if (is_word(word, "keepttl") && (known & kLifetime) != 0 && lifetime == kv::Lifetime()) {
    lifetime = kv::Lifetime::keep();
  } else if (is_word(word, "get") && (known & kPrevious) != 0) {
    with_previous = true;
  } else if (is_word(word, "novalue") && (known & kBare) != 0) {
    is_bare = true;
  } else if (is_word(word, "rev") && (known & kPage) != 0) {
    backwards = true;
  } else {
    return false;
  }
  return true;
}

bool KvWords::read_text(std::string_view word, std::string_view text, uint32_t known) {
  if (is_word(word, "ifvalue") && (known & kCondition) != 0) {
    return demand({.kind = kv::Condition::Kind::kValue, .value = text});
  }
  for (const TextWord& each : kTexts) {
    if (is_word(word, each.word) && (known & each.known) != 0 && !each.place(*this).has_value()) {
      each.place(*this) = text;
      return true;
    }
  }
  return false;
}

bool KvWords::read_number(std::string_view word, std::string_view text, uint32_t known,
                          std::string& error) {
  uint64_t number = 0;
  const bool is_number = read_whole(text, number);
  if (is_word(word, "count") && (known & kPage) != 0) {
    count = number;
  } else if (is_word(word, "cost") && (known & kCost) != 0) {
    cost = number;
  } else if (is_word(word, "ifversion") && (known & kCondition) != 0) {
    return is_number ? demand({kv::Condition::Kind::kVersion, number})
                     : (error = kNotAnInteger, true);
  } else if (is_word(word, "ifrevision") && (known & kCondition) != 0) {
    return is_number ? demand({kv::Condition::Kind::kModified, number})
                     : (error = kNotAnInteger, true);
  } else {
    return false;
  }
  error = is_number ? error : kNotAnInteger;
  return true;
}

// An invalid number is only reported if the words are valid, as with SET.
std::string KvWords::read(Arguments arguments, size_t at, uint32_t known) {
  std::string error;
  for (; at < arguments.size(); ++at) {
    const std::string_view word = arguments[at];
    if (read_flag(word, known)) {
      continue;
    }
    const bool takes_end = (known & kLifetime) != 0 && lifetime == kv::Lifetime();
    if (takes_end && parse_end(arguments, at, lifetime, error)) {
      continue;
    }
    if (at + 1 == arguments.size() || !(read_text(word, arguments[at + 1], known) ||
                                        read_number(word, arguments[at + 1], known, error))) {
      return kSyntaxError;
    }
    ++at;
  }
  return error;
}

void write_staleness(Duration staleness, Reply& reply) {
  reply.integer(staleness < Duration::nanos(INT64_MAX) ? staleness.millis() : -1);
}

void write_item(const kv::Item& item, bool with_value, Reply& reply, size_t more) {
  const bool with_type = with_value || item.is_collection();
  reply.map((item.key.empty() ? 0 : 1) + (with_type ? 2 : 0) + 4 + more);
  if (!item.key.empty()) {
    reply.field("key", item.key);
  }
  if (with_type) {
    item.is_collection() ? reply.field("count", item.count) : reply.field("value", item.value);
    reply.field("type", redis::name_of(item.type));
  }
  reply.field("version", item.version);
  reply.field("revision", item.modified.value());
  reply.field("created", item.created.value());
  reply.field("expires", item.expires == Stamp::never() ? -1 : item.expires.millis());
}

}  // namespace quorate::edge::resp
