// SPDX-License-Identifier: Apache-2.0
#include "resp/kv_words.h"

#include "base/text.h"

namespace quorate::resp {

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

bool KvWords::read_flag(std::string_view word, uint32_t known) {
  if (is_word(word, "novalue") && (known & kBare) != 0) {
    is_bare = true;
  } else if (is_word(word, "rev") && (known & kPage) != 0) {
    backwards = true;
  } else {
    return false;
  }
  return true;
}

bool KvWords::read_text(std::string_view word, std::string_view text, uint32_t known) {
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
    if (at + 1 == arguments.size() || !(read_text(word, arguments[at + 1], known) ||
                                        read_number(word, arguments[at + 1], known, error))) {
      return kSyntaxError;
    }
    ++at;
  }
  return error;
}

int64_t staleness_millis(const state::Origin& origin) {
  return origin.staleness < Duration::nanos(INT64_MAX) ? origin.staleness.millis() : -1;
}

}  // namespace quorate::resp
