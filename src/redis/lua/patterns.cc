// SPDX-License-Identifier: Apache-2.0
// Reimplements Lua's string.find, match, gmatch and gsub. Lua's own versions recurse without a
// limit, and no hook can interrupt them. As in Lua 5.1, a pattern ends at its first zero byte.
#include <algorithm>
#include <cctype>
#include <cstring>

#include "redis/lua/job.h"

namespace quorate::redis::lua {
namespace {

constexpr int kPatternDepthMax = 200;
constexpr size_t kNoMatch = std::string_view::npos;

// True if the byte is in the Lua character class named by `letter`, such as %d for 'd'.
bool is_in_class(unsigned char byte, unsigned char letter) {
  const auto apply_negation = [&](int in_class) { return (in_class != 0) == (letter >= 'a'); };
  switch (lower_case_of(static_cast<char>(letter))) {
    case 'a': return apply_negation(std::isalpha(byte));
    case 'c': return apply_negation(std::iscntrl(byte));
    case 'd': return apply_negation(std::isdigit(byte));
    case 'l': return apply_negation(std::islower(byte));
    case 'p': return apply_negation(std::ispunct(byte));
    case 's': return apply_negation(std::isspace(byte));
    case 'u': return apply_negation(std::isupper(byte));
    case 'w': return apply_negation(std::isalnum(byte));
    case 'x': return apply_negation(std::isxdigit(byte));
    case 'z': return apply_negation(byte == 0);
    default: return byte == letter;
  }
}

// True if `byte` matches `item`, which is a piece of a pattern that matches exactly one byte, such
// as "a", ".", "%d" or "[^a-z]".
bool matches_item(unsigned char byte, std::string_view item) {
  const auto at = [&](size_t index) { return static_cast<unsigned char>(item[index]); };
  if (item[0] != '[') {
    if (item[0] == '%') {
      return is_in_class(byte, at(1));
    }
    return item[0] == '.' || at(0) == byte;
  }
  const bool is_negated = item[1] == '^';
  bool is_found = false;
  for (size_t index = is_negated ? 2 : 1; index + 1 < item.size() && !is_found; ++index) {
    if (item[index] == '%') {
      is_found = is_in_class(byte, at(++index));
    } else if (item[index + 1] == '-' && index + 3 < item.size()) {
      is_found = at(index) <= byte && byte <= at(index + 2);
      index += 2;
    } else {
      is_found = at(index) == byte;
    }
  }
  return is_found != is_negated;
}

class Matcher {
 public:
  // `subject` is the string to search. REQUIRES: a zero byte follows it, as in every Lua string.
  Matcher(lua_State* lua, std::string_view subject)
      : lua_(lua), sandbox_(Sandbox::of(lua)), subject_(subject) {}

  // Finds the first match at or after `from`. An anchored pattern must match exactly at `from`.
  bool search(const char* pattern, size_t from, bool is_anchored) {
    for (begin = from; begin <= subject_.size() && (begin == from || !is_anchored); ++begin) {
      capture_count_ = 0;
      end = match(begin, pattern, 0);
      if (end != kNoMatch) {
        return true;
      }
    }
    return false;
  }

  // Pushes the capture with this zero-based index. If the pattern has no captures, index 0 stands
  // for the whole match.
  void push_capture(int index) const {
    if (index >= capture_count_) {
      require(index == 0, "invalid capture index");
      return push_text(lua_, subject_.substr(begin, end - begin));
    }
    const Capture& capture = captures_[index];
    require(capture.size != kUnfinishedCapture, "unfinished capture");
    if (capture.size == kPositionCapture) {
      return lua_pushnumber(lua_, static_cast<double>(capture.begin + 1));
    }
    sandbox_.charge_bytes(capture.size);
    push_text(lua_, subject_.substr(capture.begin, capture.size));
  }

  [[nodiscard]] int push_captures(int min_count) const {
    const int count = std::max(capture_count_, min_count);
    luaL_checkstack(lua_, count, "too many captures");
    for (int index = 0; index < count; ++index) {
      push_capture(index);
    }
    return count;
  }

  size_t begin = 0;
  size_t end = 0;

 private:
  static constexpr size_t kUnfinishedCapture = SIZE_MAX;
  static constexpr size_t kPositionCapture = SIZE_MAX - 1;
  struct Capture {
    size_t begin;
    size_t size;
  };

  void require(bool condition, const char* error) const {
    if (!condition) {
      luaL_error(lua_, "%s", error);
    }
  }

  // Matches `pattern` against the subject from offset `at`. Returns the offset at which the match
  // ends, or kNoMatch.
  size_t match(size_t at, const char* pattern, int depth) {
    require(depth <= kPatternDepthMax, "pattern too complex");
    while (sandbox_.charge_ticks(), at != kNoMatch && *pattern != '\0') {
      if (*pattern == '(' || *pattern == ')') {
        if (*pattern == '(') {
          return open_capture(at, pattern + 1, depth);
        }
        return close_capture(at, pattern + 1, depth);
      }
      if (*pattern == '$' && pattern[1] == '\0') {
        return at == subject_.size() ? at : kNoMatch;
      }
      if (*pattern == '%' &&
          (pattern[1] == 'b' || pattern[1] == 'f' || (pattern[1] >= '0' && pattern[1] <= '9'))) {
        at = match_special(at, pattern);
        continue;
      }
      const std::string_view item = consume_item(pattern);
      if (*pattern != '?' && *pattern != '*' && *pattern != '+' && *pattern != '-') {
        at = matches_at(at, item) ? at + 1 : kNoMatch;
      } else if (matches_at(at, item)) {
        return match_repetition(at, item, pattern, depth);
      } else if (*pattern++ == '+') {
        return kNoMatch;
      }
    }
    return at;
  }

  // Matches a repeated item and then the rest of the pattern, with backtracking. `pattern` points
  // to the quantifier (?, *, + or -) that follows the item.
  size_t match_repetition(size_t at, std::string_view item, const char* pattern, int depth) {
    const char quantifier = *pattern++;
    size_t found = kNoMatch;
    if (quantifier == '-') {
      while ((found = match(at, pattern, depth + 1)) == kNoMatch && matches_at(at, item)) {
        ++at;
      }
      return found;
    }
    size_t match_end = at + 1;
    while (quantifier != '?' && matches_at(match_end, item)) {
      ++match_end;
    }
    const size_t min_end = quantifier == '+' ? at + 1 : at;
    while ((found = match(match_end, pattern, depth + 1)) == kNoMatch && match_end > min_end) {
      --match_end;
    }
    return found;
  }

  size_t open_capture(size_t at, const char* pattern, int depth) {
    require(capture_count_ < LUA_MAXCAPTURES, "too many captures");
    const bool is_position = *pattern == ')';
    captures_[capture_count_++] = {at, is_position ? kPositionCapture : kUnfinishedCapture};
    const size_t found = match(at, pattern + (is_position ? 1 : 0), depth + 1);
    if (found == kNoMatch) {
      --capture_count_;
    }
    return found;
  }

  size_t close_capture(size_t at, const char* pattern, int depth) {
    int index = capture_count_ - 1;
    while (index >= 0 && captures_[index].size != kUnfinishedCapture) {
      --index;
    }
    require(index >= 0, "invalid pattern capture");
    captures_[index].size = at - captures_[index].begin;
    const size_t found = match(at, pattern, depth + 1);
    if (found == kNoMatch) {
      captures_[index].size = kUnfinishedCapture;
    }
    return found;
  }

  // Consumes and matches "%bxy" (balanced delimiters), "%f[set]" (a frontier) or "%1" (an earlier
  // capture).
  size_t match_special(size_t at, const char*& pattern) {
    const char kind = pattern[1];
    pattern += 2;
    if (kind == 'b') {
      require(pattern[0] != '\0' && pattern[1] != '\0', "unbalanced pattern");
      pattern += 2;
      return match_balanced(at, pattern[-2], pattern[-1]);
    }
    if (kind == 'f') {
      require(*pattern == '[', "missing '[' after '%f' in pattern");
      const std::string_view item = consume_item(pattern);
      const char* const current = subject_.data() + at;
      if (!matches_item(at == 0 ? '\0' : current[-1], item) && matches_item(*current, item)) {
        return at;
      }
      return kNoMatch;
    }
    const int index = kind - '1';
    require(index >= 0 && index < capture_count_ && captures_[index].size != kUnfinishedCapture,
            "invalid capture index");
    if (captures_[index].size == kPositionCapture) {
      return kNoMatch;
    }
    const std::string_view captured =
        subject_.substr(captures_[index].begin, captures_[index].size);
    sandbox_.charge_bytes(captured.size());
    if (subject_.substr(at).starts_with(captured)) {
      return at + captured.size();
    }
    return kNoMatch;
  }

  size_t match_balanced(size_t at, char opening, char closing) {
    if (!subject_.substr(at).starts_with(opening)) {
      return kNoMatch;
    }
    for (size_t level = 1; ++at < subject_.size(); sandbox_.charge_ticks()) {
      if (subject_[at] != closing) {
        if (subject_[at] == opening) {
          ++level;
        }
      } else if (--level == 0) {
        return at + 1;
      }
    }
    return kNoMatch;
  }

  std::string_view consume_item(const char*& pattern) {
    const char* const first = pattern++;
    if (*first == '%') {
      require(*pattern++ != '\0', "malformed pattern (ends with '%')");
    } else if (*first == '[') {
      if (*pattern == '^') {
        ++pattern;
      }
      for (const char* const set_begin = pattern; pattern == set_begin || *pattern != ']';
           sandbox_.charge_ticks()) {
        require(*pattern != '\0', "malformed pattern (missing ']')");
        pattern += *pattern == '%' && pattern[1] != '\0' ? 2 : 1;
      }
      ++pattern;
    }
    return {first, pattern};
  }

  bool matches_at(size_t at, std::string_view item) {
    sandbox_.charge_ticks(item.size());
    return at < subject_.size() && matches_item(subject_[at], item);
  }

  lua_State* lua_;
  Sandbox& sandbox_;
  std::string_view subject_;
  int capture_count_ = 0;
  Capture captures_[LUA_MAXCAPTURES];
};

template <bool kReturnsPositions>
int find_pattern(lua_State* lua) {
  const std::string_view subject = check_text(lua, 1);
  const std::string_view pattern = check_text(lua, 2);
  const int64_t start_index = luaL_optinteger(lua, 3, 1);
  const int64_t size = std::ssize(subject);
  const auto from = static_cast<size_t>(
      std::clamp<int64_t>(start_index < 0 ? start_index + size : start_index - 1, 0, size));
  const bool is_anchored = pattern.starts_with('^');
  Matcher matcher(lua, subject);
  bool is_found = false;
  if (kReturnsPositions &&
      (lua_toboolean(lua, 4) != 0 || std::strpbrk(pattern.data(), "^$*+?.([%-") == nullptr)) {
    const void* const found_at =
        memmem(subject.data() + from, subject.size() - from, pattern.data(), pattern.size());
    is_found = found_at != nullptr;
    if (is_found) {
      matcher.begin = static_cast<size_t>(static_cast<const char*>(found_at) - subject.data());
    } else {
      matcher.begin = 0;
    }
    matcher.end = matcher.begin + pattern.size();
  } else {
    is_found = matcher.search(pattern.data() + (is_anchored ? 1 : 0), from, is_anchored);
  }
  if (!is_found) {
    lua_pushnil(lua);
    return 1;
  }
  lua_pushnumber(lua, static_cast<double>(matcher.begin + 1));
  lua_pushnumber(lua, static_cast<double>(matcher.end));
  if (kReturnsPositions) {
    return 2 + matcher.push_captures(0);
  }
  return matcher.push_captures(1);
}

// The iterator that string.gmatch returns. Its upvalues are the subject, the pattern, and the
// offset at which the next search begins.
int next_match(lua_State* lua) {
  Matcher matcher(lua, text_at(lua, lua_upvalueindex(1)));
  const auto from = static_cast<size_t>(lua_tointeger(lua, lua_upvalueindex(3)));
  if (!matcher.search(lua_tostring(lua, lua_upvalueindex(2)), from, false)) {
    return 0;
  }
  lua_pushnumber(lua, static_cast<double>(std::max(matcher.end, matcher.begin + 1)));
  lua_replace(lua, lua_upvalueindex(3));
  return matcher.push_captures(1);
}

int gmatch(lua_State* lua) {
  luaL_checkstring(lua, 1);
  luaL_checkstring(lua, 2);
  lua_settop(lua, 2);
  lua_pushinteger(lua, 0);
  lua_pushcclosure(lua, next_match, 3);
  return 1;
}

void expand_replacement_string(lua_State* lua, const Matcher& matcher, std::string_view whole_match,
                               StringBuilder& text) {
  const std::string_view replacement = text_at(lua, 3);
  for (size_t at = 0; at < replacement.size(); ++at) {
    const bool is_escaped = replacement[at] == '%';
    const char byte = replacement.data()[is_escaped ? ++at : at];
    if (!is_escaped || byte < '0' || byte > '9') {
      text.add(byte);
    } else if (byte == '0') {
      text.add(whole_match);
    } else {
      matcher.push_capture(byte - '1');
      text.add(text_at(lua, -1));
      lua_pop(lua, 1);
    }
  }
}

void add_replacement(lua_State* lua, const Matcher& matcher, std::string_view whole_match,
                     StringBuilder& text) {
  if (lua_isstring(lua, 3) != 0) {
    return expand_replacement_string(lua, matcher, whole_match, text);
  }
  if (lua_istable(lua, 3)) {
    matcher.push_capture(0);
    lua_gettable(lua, 3);
  } else {
    lua_pushvalue(lua, 3);
    lua_call(lua, matcher.push_captures(1), 1);
  }
  if (lua_toboolean(lua, -1) != 0 && lua_isstring(lua, -1) == 0) {
    luaL_error(lua, "invalid replacement value (a %s)", luaL_typename(lua, -1));
  }
  text.add(lua_toboolean(lua, -1) != 0 ? text_at(lua, -1) : whole_match);
  lua_pop(lua, 1);
}

int substitute(lua_State* lua) {
  const std::string_view subject = check_text(lua, 1);
  const char* const pattern = luaL_checkstring(lua, 2);
  const int max = luaL_optint(lua, 4, INT32_MAX);
  luaL_argcheck(lua, lua_isstring(lua, 3) != 0 || lua_istable(lua, 3) || lua_isfunction(lua, 3), 3,
                "string/function/table expected");
  const bool is_anchored = *pattern == '^';
  Matcher matcher(lua, subject);
  StringBuilder text(lua);
  int count = 0;
  size_t copied_until = 0;
  for (size_t from = 0; count < (is_anchored ? std::min(max, 1) : max) &&
                        matcher.search(pattern + (is_anchored ? 1 : 0), from, is_anchored);
       ++count) {
    text.add(subject.substr(copied_until, matcher.begin - copied_until));
    add_replacement(lua, matcher, subject.substr(matcher.begin, matcher.end - matcher.begin), text);
    copied_until = matcher.end;
    from = std::max(matcher.end, matcher.begin + 1);
  }
  text.add(subject.substr(copied_until));
  text.finish();
  lua_pushinteger(lua, count);
  return 2;
}

}  // namespace

void add_pattern_functions(lua_State* lua) {
  add_functions(lua, {{"find", find_pattern<true>},
                      {"match", find_pattern<false>},
                      {"gmatch", gmatch},
                      {"gfind", gmatch},
                      {"gsub", substitute}});
}

}  // namespace quorate::redis::lua
