// SPDX-License-Identifier: Apache-2.0
#include "kv/verbs/json_field.h"

#include <algorithm>
#include <array>
#include <bit>
#include <functional>

#include "base/assert.h"
#include "base/format.h"
#include "base/limits.h"
#include "base/text.h"

namespace quorate::kv {
namespace {

bool is_digit(char c) { return c >= '0' && c <= '9'; }

// REQUIRES: `text` has four hex digits at `at`.
uint32_t code_unit(std::string_view text, size_t at) {
  uint32_t unit = 0;
  for (size_t end = at + 4; at < end; ++at) {
    unit = unit << 4 | static_cast<uint32_t>(hex_value(text[at]));
  }
  return unit;
}

// A single-pass, recursive-descent JSON parser. Each method starts at the first byte of its
// element, consumes the element, and returns false if it is not valid JSON. A text can have
// millions of elements, and inlining the methods for scalars halves the time that it blocks the
// loop.
class JsonFieldParser {
 public:
  JsonFieldParser(std::string_view json, std::span<JsonField> fields)
      : rest_(json), fields_(fields) {
    for (size_t at = 0; at < fields.size(); ++at) {
      for (std::string_view rest = fields[at].path; !rest.empty();) {
        const std::string_view name = rest.substr(0, rest.find('.'));
        candidates_[bucket_of(name)] |= uint32_t{1} << at;
        rest.remove_prefix(std::min(name.size() + 1, rest.size()));
      }
    }
  }

  bool run() {
    skip_blanks();
    if (!value({(uint32_t{1} << fields_.size()) - 1, 0}, 0)) {
      return false;
    }
    skip_blanks();
    return rest_.empty();
  }
  // Parses a text that consists of one scalar.
  bool run_scalar(JsonScalar& found) {
    skip_blanks();
    if (rest_.empty() || !scalar(found)) {
      return false;
    }
    skip_blanks();
    return rest_.empty();
  }
  [[nodiscard]] bool is_too_deep() const { return is_too_deep_; }

 private:
  // The wanted fields whose paths begin with the names that lead to the current value.
  struct PathMatch {
    uint32_t fields = 0;       // a bit for each element of fields_
    size_t prefix_length = 0;  // the length of those names, with a dot after each
  };

  bool value(PathMatch match, size_t depth) {
    if (rest_.empty() || depth > limits::kJsonDepthMax) {
      is_too_deep_ = !rest_.empty();
      return false;
    }
    if (rest_.front() == '{') {
      return object(match, depth);
    }
    if (rest_.front() == '[') {
      return array(depth);
    }
    JsonScalar found;
    if (!scalar(found)) {
      return false;
    }
    for (uint32_t bits = match.fields; bits != 0; bits &= bits - 1) {
      JsonField& field = fields_[static_cast<size_t>(std::countr_zero(bits))];
      if (field.path.size() + 1 == match.prefix_length) {
        field.value = found;
      }
    }
    return true;
  }

  [[gnu::flatten, gnu::noinline]] bool object(PathMatch match, size_t depth) {
    (void)consume('{');
    skip_blanks();
    if (consume('}')) {
      return true;
    }
    do {
      skip_blanks();
      std::string_view name;
      if (!string(name)) {
        return false;
      }
      skip_blanks();
      if (!consume(':')) {
        return false;
      }
      skip_blanks();
      if (!value(match.fields == 0 ? match : enter_member(match, name), depth + 1)) {
        return false;
      }
      skip_blanks();
    } while (consume(','));
    return consume('}');
  }

  // Narrows the match to the paths that continue with `name`. Their values are cleared, because if
  // a name occurs twice, the last occurrence wins.
  PathMatch enter_member(PathMatch outer, std::string_view name) {
    if (std::ranges::contains(name, '\\')) {
      unescaped_ = unescape(name);
      name = unescaped_;
    }
    if (name.empty() || std::ranges::contains(name, '.')) {
      return {};
    }
    const size_t end = outer.prefix_length + name.size();
    PathMatch inner{0, end + 1};
    for (uint32_t bits = outer.fields & candidates_[bucket_of(name)]; bits != 0; bits &= bits - 1) {
      const auto at = static_cast<size_t>(std::countr_zero(bits));
      const std::string_view path = fields_[at].path;
      const bool segment_ends = path.size() == end || (path.size() > end && path[end] == '.');
      if (segment_ends && std::ranges::equal(name, path.substr(outer.prefix_length, name.size()),
                                             std::equal_to())) {
        inner.fields |= uint32_t{1} << at;
        fields_[at].value = {};
      }
    }
    return inner;
  }

  [[gnu::flatten, gnu::noinline]] bool array(size_t depth) {
    (void)consume('[');
    skip_blanks();
    if (consume(']')) {
      return true;
    }
    do {
      skip_blanks();
      if (!value({}, depth + 1)) {
        return false;
      }
      skip_blanks();
    } while (consume(','));
    return consume(']');
  }

  bool scalar(JsonScalar& out) {
    switch (rest_.front()) {
      case '"': out.kind = JsonScalar::Kind::kString; break;
      case 't': out.kind = JsonScalar::Kind::kTrue; break;
      case 'f': out.kind = JsonScalar::Kind::kFalse; break;
      case 'n': out.kind = JsonScalar::Kind::kNull; break;
      default: out.kind = JsonScalar::Kind::kNumber; break;
    }
    switch (out.kind) {
      case JsonScalar::Kind::kString: return string(out.text);
      case JsonScalar::Kind::kTrue: return consume_literal("true");
      case JsonScalar::Kind::kFalse: return consume_literal("false");
      case JsonScalar::Kind::kNull: return consume_literal("null");
      default: return number(out.text);
    }
  }

  bool string(std::string_view& text) {
    if (!consume('"')) {
      return false;
    }
    size_t at = 0;
    while (at < rest_.size() && rest_[at] != '"') {
      if (static_cast<unsigned char>(rest_[at]) < 0x20) {
        return false;
      }
      const size_t length = rest_[at] == '\\' ? escape_length(at) : 1;
      if (length == 0) {
        return false;
      }
      at += length;
    }
    if (at >= rest_.size()) {
      return false;
    }
    text = rest_.substr(0, at);
    rest_.remove_prefix(at + 1);
    return true;
  }

  // The length of the escape sequence at `at`, or 0 if it is invalid.
  [[nodiscard]] size_t escape_length(size_t at) const {
    const char c = at + 1 < rest_.size() ? rest_[at + 1] : '\0';
    if (c != 'u') {
      if (!std::string_view("\"\\/bfnrt").contains(c)) {
        return 0;
      }
      return 2;
    }
    if (at + 6 > rest_.size()) {
      return 0;
    }
    for (size_t digit = at + 2; digit < at + 6; ++digit) {
      if (hex_value(rest_[digit]) < 0) {
        return 0;
      }
    }
    return 6;
  }

  bool number(std::string_view& text) {
    const char* const begin = rest_.data();
    (void)consume('-');
    if (!consume('0') && !consume_digits()) {
      return false;
    }
    if (consume('.') && !consume_digits()) {
      return false;
    }
    if (consume('e') || consume('E')) {
      (void)(consume('+') || consume('-'));
      if (!consume_digits()) {
        return false;
      }
    }
    text = {begin, rest_.data()};
    return true;
  }

  bool consume_digits() {
    size_t count = 0;
    while (count < rest_.size() && is_digit(rest_[count])) {
      ++count;
    }
    rest_.remove_prefix(count);
    return count > 0;
  }

  bool consume_literal(std::string_view expected) {
    const bool matches = rest_.starts_with(expected);
    rest_.remove_prefix(matches ? expected.size() : 0);
    return matches;
  }

  bool consume(char c) {
    if (rest_.empty() || rest_.front() != c) {
      return false;
    }
    rest_.remove_prefix(1);
    return true;
  }

  void skip_blanks() {
    while (!rest_.empty() && (rest_.front() == ' ' || rest_.front() == '\t' ||
                              rest_.front() == '\n' || rest_.front() == '\r')) {
      rest_.remove_prefix(1);
    }
  }

  static constexpr size_t kBuckets = 64;
  static size_t bucket_of(std::string_view name) {
    if (name.empty()) {
      return 0;
    }
    return (name.size() * 11 + static_cast<uint8_t>(name.back())) % kBuckets;
  }

  std::string_view rest_;
  // For each hash of a name, the fields whose paths contain such a name, as in PathMatch::fields.
  std::array<uint32_t, kBuckets> candidates_ = {};
  const std::span<JsonField> fields_;
  std::string unescaped_;
  bool is_too_deep_ = false;
};

void append_utf8(uint32_t code_point, std::string& out) {
  const auto append_continuation_byte = [&](unsigned shift) {
    out.push_back(static_cast<char>(0x80 | (code_point >> shift & 0x3f)));
  };
  if (code_point < 0x80) {
    out.push_back(static_cast<char>(code_point));
  } else if (code_point < 0x800) {
    out.push_back(static_cast<char>(0xc0 | code_point >> 6));
    append_continuation_byte(0);
  } else if (code_point < 0x10000) {
    out.push_back(static_cast<char>(0xe0 | code_point >> 12));
    append_continuation_byte(6);
    append_continuation_byte(0);
  } else {
    out.push_back(static_cast<char>(0xf0 | code_point >> 18));
    append_continuation_byte(12);
    append_continuation_byte(6);
    append_continuation_byte(0);
  }
}

// Decodes \uXXXX or a surrogate pair at `at`. Returns the position after it.
size_t append_escaped(std::string_view text, size_t at, std::string& out) {
  constexpr uint32_t kReplacement = 0xfffd;
  const uint32_t unit = code_unit(text, at + 2);
  at += 6;
  const bool is_high = unit >= 0xd800 && unit < 0xdc00;
  if (is_high && text.substr(at).starts_with("\\u")) {
    const uint32_t low = code_unit(text, at + 2);
    if (low >= 0xdc00 && low < 0xe000) {
      append_utf8(0x10000 + ((unit - 0xd800) << 10) + (low - 0xdc00), out);
      return at + 6;
    }
  }
  append_utf8(unit >= 0xd800 && unit < 0xe000 ? kReplacement : unit, out);
  return at;
}

}  // namespace

bool find_fields(std::string_view json, std::span<JsonField> fields) {
  ASSERT(fields.size() < 32);
  JsonFieldParser parser(json, fields);
  if (!fields.empty() && !parser.run()) {
    for (JsonField& field : fields) {
      field.value = {};
    }
  }
  return !parser.is_too_deep();
}

JsonScalar find_field(std::string_view json, std::string_view path) {
  JsonField field{path};
  find_fields(json, {&field, 1});
  return field.value;
}

JsonScalar parse_scalar(std::string_view json) {
  JsonScalar found;
  return JsonFieldParser(json, {}).run_scalar(found) ? found : JsonScalar();
}

std::string unescape(std::string_view text) {
  constexpr std::string_view kEscapeLetters = "\"\\/bfnrt";
  constexpr std::string_view kUnescapedChars = "\"\\/\b\f\n\r\t";
  std::string out;
  out.reserve(text.size());
  for (size_t at = 0; at < text.size();) {
    if (text[at] != '\\') {
      out.push_back(text[at++]);
    } else if (text[at + 1] == 'u') {
      at = append_escaped(text, at, out);
    } else {
      const size_t letter = kEscapeLetters.find(text[at + 1]);
      ASSERT(letter != std::string_view::npos,
             "the JSON parser accepted an invalid escape sequence");
      out.push_back(kUnescapedChars[letter]);
      at += 2;
    }
  }
  return out;
}

Status check_path(std::string_view path) {
  const bool has_empty_name =
      path.empty() || path.front() == '.' || path.back() == '.' || path.contains("..");
  if (has_empty_name || path.size() > limits::kKvIndexPathBytesMax) {
    return Status(Code::kInvalidArgument,
                  str_format("a path must be field names separated by dots, of at most {} bytes",
                             limits::kKvIndexPathBytesMax));
  }
  return Status::success();
}

}  // namespace quorate::kv
