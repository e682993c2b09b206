// SPDX-License-Identifier: Apache-2.0
// Text utilities: splitting, joining and trimming; hex, base64 and percent-encoding; parsing of
// numbers; and suggestions for misspelled words.
#pragma once

#include <charconv>
#include <concepts>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace quorate {

// Returns the parts between the separators, including the empty ones. The views point into `text`.
[[nodiscard]] std::vector<std::string_view> split(std::string_view text, char separator);
// Like split(), but omits the empty parts and copies the others.
[[nodiscard]] std::vector<std::string> split_list(std::string_view text, char separator = ',');

// Returns the elements with the separator between them. `text_of` turns an element into a string.
template <class Range, class TextOf = std::identity>
[[nodiscard]] std::string join(const Range& elements, std::string_view separator,
                               TextOf text_of = {}) {
  std::string text;
  std::string_view next_separator;
  for (const auto& element : elements) {
    text.append(next_separator).append(std::invoke(text_of, element));
    next_separator = separator;
  }
  return text;
}

inline constexpr std::string_view kWhitespace = " \t\r\n";
// These remove any of the given characters from both ends of the text, or only from its end.
[[nodiscard]] std::string_view trim(std::string_view text,
                                    std::string_view characters = kWhitespace);
[[nodiscard]] std::string_view trim_end(std::string_view text,
                                        std::string_view characters = kWhitespace);

[[nodiscard]] bool is_utf8(std::string_view bytes);
// True if the bytes should be written as a plain JSON string: they are valid UTF-8, and escaping
// does not make them much longer. Otherwise the caller should use base64.
[[nodiscard]] bool is_plain_text(std::string_view bytes);
// Returns the length of the longest prefix that needs no escaping in a JSON string.
[[nodiscard]] size_t unescaped_prefix_length(std::string_view bytes);
// Appends `part` to `out`, for a caller that will append more afterwards. For a long part it
// reserves extra capacity, so that the next small append does not reallocate and copy everything.
inline void append_with_headroom(std::string_view part, std::string& out) {
  constexpr size_t kLongBytes = 64 * 1024;
  constexpr size_t kHeadroomBytes = 1024;
  if (part.size() >= kLongBytes) [[unlikely]] {
    out.reserve(out.size() + part.size() + kHeadroomBytes);
  }
  out.append(part);
}

// Returns two lower-case hex digits for each byte. To print a number, use str_format("{:x}", ...).
[[nodiscard]] std::string hex(std::string_view bytes);
// These return the hex digit of the lowest four bits.
[[nodiscard]] constexpr char hex_digit(size_t bits) { return "0123456789abcdef"[bits & 15]; }
[[nodiscard]] constexpr char upper_hex_digit(size_t bits) { return "0123456789ABCDEF"[bits & 15]; }
// Returns the value of a hex digit of either case, or -1 for any other character.
[[nodiscard]] constexpr int hex_value(char c) {
  if (c >= '0' && c <= '9') {
    return c - '0';
  }
  const int lower = c | 0x20;
  return lower >= 'a' && lower <= 'f' ? lower - 'a' + 10 : -1;
}

[[nodiscard]] std::string base64_encode(std::string_view bytes);
// Accepts text with or without padding; returns nothing for invalid characters.
[[nodiscard]] std::optional<std::string> base64_decode(std::string_view text);

// Everything but letters, digits and -._~ becomes %XX.
[[nodiscard]] std::string percent_encode(std::string_view bytes);
// Returns nothing if a percent sign is not followed by two hex digits. In a query, '+' is a space.
[[nodiscard]] std::optional<std::string> percent_decode(std::string_view text,
                                                        bool plus_is_space = false);

// Returns false unless the whole text is one number that fits into the type.
template <std::integral Number>
[[nodiscard]] bool parse_whole_number(std::string_view text, Number& number) {
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);
  return error == std::errc() && end == text.data() + text.size();
}

// The following four functions handle ASCII only.
[[nodiscard]] constexpr char lower_case_of(char c) {
  if (c >= 'A' && c <= 'Z') {
    return static_cast<char>(c + ('a' - 'A'));
  }
  return c;
}
[[nodiscard]] std::string lower_case(std::string_view text);
[[nodiscard]] std::string upper_case(std::string_view text);
// Compares without regard to case. `lower_word` must be in lower case.
[[nodiscard]] bool equals_ignore_case(std::string_view argument, std::string_view lower_word);

// Returns the known word with the smallest edit distance to `word`, or an empty string if none is
// close enough.
[[nodiscard]] std::string_view closest_match(std::string_view word,
                                             const std::vector<std::string_view>& candidates);

// Counts the fields of all objects in a JSON text. It serves to detect duplicate names: a parser
// silently keeps only one of them, so its result has fewer fields than this count. REQUIRES: the
// text is valid JSON.
[[nodiscard]] size_t count_json_fields(std::string_view text);
// Returns the first field name that occurs twice in the same JSON object. The result includes the
// quotes, so that it can go directly into an error message.
[[nodiscard]] std::string find_duplicate_json_key(std::string_view text);

}  // namespace quorate
