// SPDX-License-Identifier: Apache-2.0
// Implements the Lua library cjson, with the same results and errors as in Redis. The original
// library is not used because it allocates outside the Lua heap and cannot yield.
#include <strings.h>

#include <algorithm>
#include <cmath>
#include <cstdlib>
#include <cstring>

#include "base/text.h"
#include "redis/lua/job.h"

namespace quorate::redis::lua {
namespace {

// The bytes that have a short escape sequence, and the corresponding letters.
constexpr std::string_view kEscapedBytes = "\"\\/\b\f\n\r\t";
constexpr std::string_view kEscapeLetters = "\"\\/bfnrt";

class JsonWriter {
 public:
  JsonWriter(lua_State* lua, StringBuilder& text)
      : lua_(lua), text_(text), settings_(Sandbox::of(lua).running_script().json_settings) {}

  // Writes the value on top of the Lua stack as JSON, and pops it.
  void write(int depth) {
    const int type = lua_type(lua_, -1);
    if (type == LUA_TSTRING) {
      write_string(text_at(lua_, -1));
    } else if (type == LUA_TNUMBER) {
      write_number(lua_tonumber(lua_, -1));
    } else if (type == LUA_TBOOLEAN) {
      text_.add(lua_toboolean(lua_, -1) != 0 ? "true" : "false");
    } else if (type == LUA_TTABLE) {
      write_table(depth + 1);
    } else if (type == LUA_TNIL || type == LUA_TLIGHTUSERDATA) {
      text_.add("null");
    } else {
      raise_encode_error(type, "type not supported");
    }
    lua_pop(lua_, 1);
  }

 private:
  void raise_encode_error(int type, const char* reason) {
    luaL_error(lua_, "Cannot serialise %s: %s", lua_typename(lua_, type), reason);
  }

  void write_string(std::string_view bytes) {
    const auto is_special = [](unsigned char c) {
      return c < ' ' || c == '"' || c == '\\' || c == '/' || c == 0x7f;
    };
    text_.add('"');
    for (auto at = bytes.begin();; ++at) {
      const auto unescaped_begin = std::exchange(at, std::find_if(at, bytes.end(), is_special));
      text_.add({unescaped_begin, at});
      if (at == bytes.end()) {
        return text_.add('"');
      }
      const size_t escape_index = kEscapedBytes.find(*at);
      const char escape[] = {
          '\\',
          escape_index == kEscapedBytes.npos ? 'u' : kEscapeLetters[escape_index],
          '0',
          '0',
          hex_digit(*at / 16),
          hex_digit(*at)};
      text_.add({escape, escape_index == kEscapedBytes.npos ? sizeof(escape) : 2});
    }
  }

  void write_number(double number) {
    if (std::isfinite(number) || settings_[kEncodeInvalidNumbers] == 1) {
      text_.add(std::isnan(number) ? "nan" : FormattedNumber(number, settings_[kPrecision]).view());
    } else if (settings_[kEncodeInvalidNumbers] == 0) {
      raise_encode_error(LUA_TNUMBER, "must not be NaN or Inf");
    } else {
      text_.add("null");
    }
  }

  // Returns the length of the array, or 0 if the table must be encoded as an object.
  int array_length() {
    double length = 0;
    double count = 0;
    for (lua_pushnil(lua_); lua_next(lua_, -2) != 0; ++count) {
      Sandbox::of(lua_).charge_ticks(2);
      lua_pop(lua_, 1);
      const double key = lua_type(lua_, -1) == LUA_TNUMBER ? lua_tonumber(lua_, -1) : 0;
      if (key < 1 || key >= INT32_MAX || std::floor(key) != key) {
        lua_pop(lua_, 1);
        return 0;
      }
      length = std::max(length, key);
    }
    const bool is_sparse = settings_[kSparseRatio] > 0 &&
                           length > count * settings_[kSparseRatio] &&
                           length > settings_[kSparseSafeLength];
    if (is_sparse && settings_[kSparseConvertsToObject] == 0) {
      raise_encode_error(LUA_TTABLE, "excessively sparse array");
    }
    if (is_sparse) {
      return 0;
    }
    return static_cast<int>(length);
  }

  void write_table(int depth) {
    if (depth > std::min(settings_[kEncodeDepth], kNestingMax) || lua_checkstack(lua_, 6) == 0) {
      luaL_error(lua_, "Cannot serialise, excessive nesting (%d)", depth);
    }
    if (const int length = array_length(); length > 0) {
      for (int at = 1; at <= length; ++at) {
        text_.add(at == 1 ? '[' : ',');
        lua_rawgeti(lua_, -1, at);
        write(depth);
      }
      return text_.add(']');
    }
    text_.add('{');
    lua_pushnil(lua_);
    for (const char* separator = ""; lua_next(lua_, -2) != 0; separator = ",") {
      text_.add(separator);
      if (lua_type(lua_, -2) == LUA_TSTRING) {
        write_string(text_at(lua_, -2));
      } else if (lua_type(lua_, -2) == LUA_TNUMBER) {
        text_.add('"');
        write_number(lua_tonumber(lua_, -2));
        text_.add('"');
      } else {
        raise_encode_error(lua_type(lua_, -2), "table key must be a number or string");
      }
      text_.add(':');
      write(depth);
    }
    text_.add('}');
  }

  lua_State* lua_;
  StringBuilder& text_;
  const decltype(RunningScript::json_settings)& settings_;
};

// Parses JSON into Lua values. The input is a C string, so it ends at its first zero byte.
class JsonReader {
 public:
  JsonReader(lua_State* lua, const char* text)
      : lua_(lua), sandbox_(Sandbox::of(lua)), begin_(text), cursor_(text) {}

  void read_all() {
    advance();
    read_value(0);
    advance();
    expect('\0', "the end");
  }

 private:
  // The kind of a token. For punctuation such as '{' or ',', the kind is the character itself.
  enum TokenKind : char { kString = '"', kScalar = 's', kInvalid = '!' };

  void expect(char kind, const char* expected) {
    if (token_kind_ != kind) {
      luaL_error(lua_, "Expected %s but found %s at character %d", expected, token_name_,
                 static_cast<int>(token_start_ - begin_) + 1);
    }
  }

  void read_value(int depth) {
    if (token_kind_ != '{' && token_kind_ != '[') {
      return expect(token_kind_ == kString ? kString : kScalar, "value");
    }
    if (++depth > std::min(sandbox_.running_script().json_settings[kDecodeDepth], kNestingMax) ||
        lua_checkstack(lua_, 6) == 0) {
      luaL_error(lua_, "Found too many nested data structures (%d) at character %d", depth,
                 static_cast<int>(cursor_ - begin_));
    }
    const char closing = token_kind_ == '{' ? '}' : ']';
    lua_newtable(lua_);
    advance();
    for (int count = 0; token_kind_ != closing; advance()) {
      if (count++ > 0) {
        expect(',', closing == '}' ? "comma or object end" : "comma or array end");
        advance();
      }
      if (closing == '}') {
        expect(kString, "object key string");
        advance();
        expect(':', "colon");
        advance();
      }
      read_value(depth);
      closing == '}' ? lua_rawset(lua_, -3) : lua_rawseti(lua_, -2, count);
    }
  }

  void set_token(char kind, const char* name, size_t bytes = 0) {
    token_kind_ = kind;
    token_name_ = name;
    if (kind == kInvalid) {
      token_start_ = cursor_;
    }
    cursor_ += bytes;
  }

  // Reads the next token. If the token is a value, pushes it onto the Lua stack. Inlining would add
  // this function's buffer to every stack frame of the recursive parser.
  [[gnu::noinline]] void advance() {
    static constexpr const char* kNames[] = {"T_OBJ_BEGIN", "T_OBJ_END", "T_ARR_BEGIN", "T_ARR_END",
                                             "T_COLON",     "T_COMMA",   "T_END"};
    sandbox_.charge_bytes(static_cast<size_t>(cursor_ - token_start_));
    token_start_ = cursor_ += std::strspn(cursor_, " \t\n\r");
    if (const size_t punctuation_index = std::string_view("{}[]:,", 7).find(*cursor_);
        punctuation_index < 7) {
      set_token(*cursor_, kNames[punctuation_index], *cursor_ == '\0' ? 0 : 1);
    } else if (*cursor_ == '"') {
      read_string();
    } else if (std::strncmp(cursor_, "true", 4) == 0 || std::strncmp(cursor_, "false", 5) == 0) {
      lua_pushboolean(lua_, *cursor_ == 't');
      set_token(kScalar, "T_BOOLEAN", *cursor_ == 't' ? 4 : 5);
    } else if (std::strncmp(cursor_, "null", 4) == 0) {
      lua_pushlightuserdata(lua_, nullptr);
      set_token(kScalar, "T_NULL", 4);
    } else {
      read_number();
    }
  }

  void read_number() {
    const auto is_digit = [](char c) { return c >= '0' && c <= '9'; };
    const char* const digits = cursor_ + (*cursor_ == '-' ? 1 : 0);
    const bool has_valid_start = *cursor_ == '-' || is_digit(*cursor_);
    const bool is_invalid =
        *cursor_ == '+' || strncasecmp(digits, "inf", 3) == 0 ||
        strncasecmp(digits, "nan", 3) == 0 ||
        (*digits == '0' && (lower_case_of(digits[1]) == 'x' || is_digit(digits[1])));
    if (is_invalid ? sandbox_.running_script().json_settings[kDecodeInvalidNumbers] == 0
                   : !has_valid_start) {
      return set_token(kInvalid, has_valid_start ? "invalid number" : "invalid token");
    }
    char* end = nullptr;
    lua_pushnumber(lua_, std::strtod(cursor_, &end));
    if (end == cursor_) {
      set_token(kInvalid, "invalid number");
    } else {
      set_token(kScalar, "T_NUMBER", static_cast<size_t>(end - cursor_));
    }
  }

  void read_string() {
    StringBuilder text(lua_);
    for (++cursor_;;) {
      const size_t unescaped_size = std::strcspn(cursor_, "\"\\");
      text.add({std::exchange(cursor_, cursor_ + unescaped_size), unescaped_size});
      if (*cursor_ != '\\') {
        text.finish();
        if (*cursor_ == '"') {
          return set_token(kString, "T_STRING", 1);
        }
        return set_token(kInvalid, "unexpected end of string");
      }
      if (const size_t escape_index = kEscapeLetters.find(cursor_[1]);
          escape_index != kEscapeLetters.npos) {
        text.add(kEscapedBytes[escape_index]);
        cursor_ += 2;
      } else if (!read_unicode(text)) {
        return set_token(kInvalid,
                         cursor_[1] == 'u' ? "invalid unicode escape code" : "invalid escape code");
      }
    }
  }

  // Parses an escape of the form "\uXXXX". Returns its UTF-16 code unit, or -1 if it is malformed.
  static int code_unit(const char* at) {
    uint16_t unit = 0;
    if (strnlen(at, 6) == 6 && at[0] == '\\' && at[1] == 'u' &&
        std::from_chars(at + 2, at + 6, unit, 16).ptr == at + 6) {
      return unit;
    }
    return -1;
  }

  bool read_unicode(StringBuilder& text) {
    int code = code_unit(cursor_);
    if (code >= 0xd800 && code < 0xe000) {
      const int low = code_unit(cursor_ + 6);
      const bool is_pair = code < 0xdc00 && low >= 0xdc00 && low < 0xe000;
      if (is_pair) {
        code = 0x10000 + ((code & 0x3ff) << 10 | (low & 0x3ff));
      } else {
        code = -1;
      }
    }
    if (code < 0) {
      return false;
    }
    int continuation_bytes = 3;
    if (code < 0x80) {
      continuation_bytes = 0;
    } else if (code < 0x800) {
      continuation_bytes = 1;
    } else if (code < 0x10000) {
      continuation_bytes = 2;
    }
    text.add(static_cast<char>("\x00\xc0\xe0\xf0"[continuation_bytes] |
                               code >> (6 * continuation_bytes)));
    for (int left = continuation_bytes - 1; left >= 0; --left) {
      text.add(static_cast<char>(0x80 | (code >> (6 * left) & 0x3f)));
    }
    cursor_ += continuation_bytes == 3 ? 12 : 6;
    return true;
  }

  lua_State* lua_;
  Sandbox& sandbox_;
  const char* const begin_;
  const char* cursor_;
  const char* token_start_ = cursor_;
  char token_kind_ = kInvalid;
  const char* token_name_ = "";  // the name of the current token, for error messages
};

int encode_json(lua_State* lua) {
  luaL_argcheck(lua, lua_gettop(lua) == 1, 1, "expected 1 argument");
  StringBuilder text(lua);
  lua_pushvalue(lua, 1);
  JsonWriter(lua, text).write(0);
  text.finish();
  return 1;
}

int decode_json(lua_State* lua) {
  luaL_argcheck(lua, lua_gettop(lua) == 1, 1, "expected 1 argument");
  const std::string_view text = check_text(lua, 1);
  if (text.size() >= 2 && (text[0] == '\0' || text[1] == '\0')) {
    luaL_error(lua, "JSON parser does not support UTF-16 or UTF-32");
  }
  JsonReader(lua, text.data()).read_all();
  return 1;
}

// Changes a cjson setting if the Lua argument at `at` is not nil, and pushes the current value.
void configure_setting(lua_State* lua, int at, JsonSetting setting) {
  int& value = Sandbox::of(lua).running_script().json_settings[setting];
  if (setting == kSparseConvertsToObject || setting >= kKeepsBuffer) {
    const char* const names[] = {"off", "on", setting == kEncodeInvalidNumbers ? "null" : nullptr,
                                 nullptr};
    if (!lua_isnil(lua, at)) {
      if (lua_isboolean(lua, at)) {
        value = lua_toboolean(lua, at);
      } else {
        value = luaL_checkoption(lua, at, nullptr, names);
      }
    }
    if (value == 2) {
      return push_text(lua, "null");
    }
    return lua_pushboolean(lua, value);
  }
  if (!lua_isnil(lua, at)) {
    const int low = setting <= kSparseSafeLength ? 0 : 1;
    const int high = setting == kPrecision ? 14 : INT32_MAX;
    const int new_value = luaL_checkint(lua, at);
    luaL_argcheck(lua, new_value >= low && new_value <= high, 1,
                  lua_pushfstring(lua, "expected integer between %d and %d", low, high));
    value = new_value;
  }
  lua_pushinteger(lua, value);
}

template <JsonSetting kFirst, int kCount = 1>
int configure_settings(lua_State* lua) {
  luaL_argcheck(lua, lua_gettop(lua) <= kCount, kCount + 1, "found too many arguments");
  lua_settop(lua, kCount);
  for (int at = 0; at < kCount; ++at) {
    configure_setting(lua, at + 1, static_cast<JsonSetting>(kFirst + at));
  }
  return kCount;
}

}  // namespace

void add_cjson_library(lua_State* lua) {
  add_functions(lua, {{"encode", encode_json},
                      {"decode", decode_json},
                      {"encode_sparse_array", configure_settings<kSparseConvertsToObject, 3>},
                      {"encode_max_depth", configure_settings<kEncodeDepth>},
                      {"decode_max_depth", configure_settings<kDecodeDepth>},
                      {"encode_number_precision", configure_settings<kPrecision>},
                      {"encode_keep_buffer", configure_settings<kKeepsBuffer>},
                      {"encode_invalid_numbers", configure_settings<kEncodeInvalidNumbers>},
                      {"decode_invalid_numbers", configure_settings<kDecodeInvalidNumbers>}});
  lua_pushlightuserdata(lua, nullptr);
  lua_setfield(lua, -2, "null");
}

}  // namespace quorate::redis::lua
