// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/names.h"

#include <algorithm>

#include "base/format.h"
#include "base/text.h"

namespace quorate::stream {
namespace {

// Like SQL name comparison, this folds only ASCII letters.
char to_lower_ascii(char c) { return c >= 'A' && c <= 'Z' ? static_cast<char>(c | 0x20) : c; }

}  // namespace

ColumnMatch find_name(std::string_view name, const std::vector<std::string>& names) {
  ColumnMatch found;
  for (size_t i = 0; i < names.size(); ++i) {
    if (names[i] == name) {
      return {i, true};
    }
    if (found.index == ColumnMatch::kNone &&
        std::equal(name.begin(), name.end(), names[i].begin(), names[i].end(),
                   [](char c, char other) { return to_lower_ascii(c) == to_lower_ascii(other); })) {
      found.index = i;
    }
  }
  return found;
}

std::string json_string(std::string_view text) {
  std::string result = "\"";
  for (const char c : text) {
    if (static_cast<unsigned char>(c) < ' ') {
      result += str_format("\\u{:04x}", int{c});
    } else {
      result.append(c == '"' || c == '\\' ? 1 : 0, '\\') += c;
    }
  }
  return result + '"';
}

namespace {

// Puts `quote` around the text, and doubles each mark in it.
std::string enclose(std::string_view text, char quote) {
  std::string result(1, quote);
  for (const char c : text) {
    result.append(c == quote ? 2 : 1, c);
  }
  return result + quote;
}

}  // namespace

std::string sql_identifier(std::string_view name) { return enclose(name, '"'); }
std::string sql_literal(std::string_view text) { return enclose(text, '\''); }

std::string escape_if_binary(std::string_view bytes) {
  return is_utf8(bytes) ? std::string(bytes) : escape_as_blob(bytes);
}

std::string escape_as_blob(std::string_view bytes) {
  std::string text;
  for (const unsigned char byte : bytes) {
    if (byte >= ' ' && byte <= '~' && byte != '\\') {
      text += static_cast<char>(byte);
    } else {
      text += {'\\', 'x', upper_hex_digit(byte >> 4), upper_hex_digit(byte)};
    }
  }
  return text;
}

std::string replace_types(std::string_view type,
                          const std::map<std::string_view, std::string_view>& replacements) {
  std::string result;
  while (!type.empty()) {
    // A doubled quote inside a name needs no special case: it is read as two adjacent quoted words.
    const bool is_quoted = type[0] == '"' || type[0] == '\'';
    const size_t end = is_quoted ? std::min(type.find(type[0], 1), type.size() - 1) + 1
                                 : std::max<size_t>(type.find_first_of(" ,()[]"), 1);
    const std::string_view word = type.substr(0, end);
    type.remove_prefix(word.size());
    // Replace the type names listed in `replacements`. Skip a word that is followed by a space,
    // because it is a field name, as in STRUCT(date INT), or part of a multi-word type name.
    const auto replacement = type.starts_with(' ') ? replacements.end() : replacements.find(word);
    result += replacement == replacements.end() ? word : replacement->second;
  }
  return result;
}

bool has_type(std::string_view type, std::string_view part) {
  return replace_types(type, {{part, ""}}) != type;
}

}  // namespace quorate::stream
