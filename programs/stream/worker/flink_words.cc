// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/flink_words.h"

#include <algorithm>
#include <cctype>

namespace quorate::stream::flink {
namespace {

bool is_letter(char c) { return std::isalpha(static_cast<unsigned char>(c)) != 0 || c == '_'; }
bool is_digit(char c) { return std::isdigit(static_cast<unsigned char>(c)) != 0; }

// The text up to the closing quote, of which two in a row mean one; moves `at` behind it.
Result<std::string> unquoted(std::string_view sql, size_t& at) {
  const char quote = sql[at];
  std::string text;
  for (++at; at < sql.size(); ++at) {
    if (sql[at] == quote) {
      if (at + 1 >= sql.size() || sql[at + 1] != quote) {
        ++at;
        return text;
      }
      ++at;
    }
    text += sql[at];
  }
  return Status(Code::kInvalidArgument, "a quote is not closed");
}

// Moves `at` behind spaces and comments.
void skip(std::string_view sql, size_t& at) {
  while (at < sql.size()) {
    if (std::isspace(static_cast<unsigned char>(sql[at])) != 0) {
      ++at;
    } else if (sql.substr(at, 2) == "--") {
      at = std::min(sql.find('\n', at), sql.size());
    } else if (sql.substr(at, 2) == "/*") {
      at = std::min(sql.find("*/", at), sql.size() - 2) + 2;
    } else {
      return;
    }
  }
}

std::string doubled(std::string_view text, char quote) {
  std::string result(1, quote);
  for (const char c : text) {
    result += c == quote ? std::string(2, c) : std::string(1, c);
  }
  return result + quote;
}

}  // namespace

bool Word::is(std::string_view word) const {
  return (kind == Kind::kName || kind == Kind::kSign) &&
         std::equal(text.begin(), text.end(), word.begin(), word.end(), [](char a, char b) {
           return std::toupper(static_cast<unsigned char>(a)) ==
                  std::toupper(static_cast<unsigned char>(b));
         });
}

Result<Words> words_of(std::string_view sql) {
  constexpr std::string_view kLongSigns[] = {"::", "<=", ">=", "<>", "!=", "||", "//"};
  Words words;
  size_t at = 0;
  while (true) {
    const size_t before = at;
    skip(sql, at);
    if (at >= sql.size()) {
      return words;
    }
    Word word{.is_behind_space = at > before};
    const size_t begin = at;
    if (sql[at] == '\'' || sql[at] == '"' || sql[at] == '`') {
      word.kind = sql[at] == '\'' ? Word::Kind::kText : Word::Kind::kQuoted;
      auto text = unquoted(sql, at);
      RETURN_IF_ERROR(text);
      word.text = std::move(*text);
    } else if (is_letter(sql[at]) || is_digit(sql[at])) {
      word.kind = is_digit(sql[at]) ? Word::Kind::kNumber : Word::Kind::kName;
      while (at < sql.size() && (is_letter(sql[at]) || is_digit(sql[at]) ||
                                 (word.kind == Word::Kind::kNumber && sql[at] == '.'))) {
        ++at;
      }
      word.text = sql.substr(begin, at - begin);
    } else {
      const bool is_long = std::find(std::begin(kLongSigns), std::end(kLongSigns),
                                     sql.substr(at, 2)) != std::end(kLongSigns);
      at += is_long ? 2 : 1;
      word.text = sql.substr(begin, at - begin);
    }
    words.push_back(std::move(word));
  }
}

std::string quoted(std::string_view name) { return doubled(name, '`'); }
std::string literal(std::string_view text) { return doubled(text, '\''); }

std::string text_of(const Words& words) {
  std::string text;
  for (const Word& word : words) {
    text += word.is_behind_space && !text.empty() ? " " : "";
    switch (word.kind) {
      case Word::Kind::kQuoted: text += flink::quoted(word.text); break;
      case Word::Kind::kText: text += literal(word.text); break;
      default: text += word.text;
    }
  }
  return text;
}

}  // namespace quorate::stream::flink
