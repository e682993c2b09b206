// SPDX-License-Identifier: Apache-2.0
// Implements the Lua libraries cmsgpack and struct, with the same results and errors as in Redis.
#include <algorithm>
#include <bit>
#include <cmath>
#include <cstring>

#include "redis/lua/job.h"

namespace quorate::redis::lua {
namespace {

// Appends an integer of `size` bytes. Lua's struct library allows sizes above 8; the extra bytes
// are written as zeros, and ignored on reading.
void add_integer(StringBuilder& text, uint64_t number, size_t size, bool is_big_endian = true) {
  for (size_t at = 0; at < size; ++at) {
    const size_t byte_index = is_big_endian ? size - 1 - at : at;
    text.add(static_cast<char>(byte_index < 8 ? number >> (8 * byte_index) : 0));
  }
}

uint64_t decode_integer(std::string_view bytes, bool is_big_endian = true) {
  uint64_t number = 0;
  for (size_t at = 0; at < bytes.size(); ++at) {
    number = number << 8 | static_cast<uint8_t>(bytes[is_big_endian ? at : bytes.size() - 1 - at]);
  }
  return number;
}

double sign_extend(uint64_t bits, size_t size) {
  const size_t unused_bits = size == 0 || size >= 8 ? 0 : 64 - 8 * size;
  return static_cast<double>(static_cast<int64_t>(bits << unused_bits) >> unused_bits);
}

// Convert between a floating-point number and its 4 or 8 bytes.
uint64_t float_to_bits(double number, size_t size) {
  if (size == 4) {
    return std::bit_cast<uint32_t>(static_cast<float>(number));
  }
  return std::bit_cast<uint64_t>(number);
}

double bits_to_float(uint64_t bits, size_t size) {
  if (size == 4) {
    return std::bit_cast<float>(static_cast<uint32_t>(bits));
  }
  return std::bit_cast<double>(bits);
}

// ---- MessagePack --------------------------------------------------------------------------------

// The maximum nesting depth for cmsgpack.pack. A table at a deeper level is encoded as nil.
constexpr int kPackedDepthMax = 16;

// Writes a MessagePack type code, followed by `number` in the smallest width that fits. `code` is
// the type code for a width of `size` bytes. Each increment of the code doubles the width: for
// example, 0xcc is uint8 and 0xcd is uint16.
void pack_header(StringBuilder& text, uint64_t number, int code, size_t size) {
  for (; size < 8 && number >> (8 * size) != 0; size *= 2) {
    ++code;
  }
  text.add(static_cast<char>(code));
  add_integer(text, number, size);
}

void pack_number(StringBuilder& text, double number) {
  const int64_t integer = truncate_to_integer(number);
  if (static_cast<double>(integer) != number) {
    const size_t size = bits_to_float(float_to_bits(number, 4), 4) == number ? 4 : 8;
    pack_header(text, float_to_bits(number, size), size == 4 ? 0xca : 0xcb, size);
  } else if (integer >= -32 && integer < 128) {
    text.add(static_cast<char>(integer));
  } else if (integer > 0) {
    pack_header(text, static_cast<uint64_t>(integer), 0xcc, 1);
  } else {
    int log2_size = 3;
    if (integer >= INT8_MIN) {
      log2_size = 0;
    } else if (integer >= INT16_MIN) {
      log2_size = 1;
    } else if (integer >= INT32_MIN) {
      log2_size = 2;
    }
    text.add(static_cast<char>(0xd0 + log2_size));
    add_integer(text, static_cast<uint64_t>(integer), size_t{1} << log2_size);
  }
}

void pack_value(lua_State* lua, StringBuilder& text, int depth);

void pack_table(lua_State* lua, StringBuilder& text, int depth) {
  luaL_checkstack(lua, 6, "in function pack");
  int count = 0;
  double length = 0;
  for (lua_pushnil(lua); lua_next(lua, -2) != 0; ++count) {
    Sandbox::of(lua).charge_ticks(2);
    lua_pop(lua, 1);
    const double key = lua_type(lua, -1) == LUA_TNUMBER ? lua_tonumber(lua, -1) : 0;
    length = std::max(length, key >= 1 && std::floor(key) == key ? key : HUGE_VAL);
  }
  const bool is_array = length == count;
  if (count < 16) {
    text.add(static_cast<char>((is_array ? 0x90 : 0x80) + count));
  } else {
    pack_header(text, static_cast<uint64_t>(count), is_array ? 0xdc : 0xde, 2);
  }
  if (is_array) {
    for (int at = 1; at <= count; ++at) {
      lua_rawgeti(lua, -1, at);
      pack_value(lua, text, depth + 1);
    }
    return;
  }
  for (lua_pushnil(lua); lua_next(lua, -2) != 0;) {
    lua_pushvalue(lua, -2);
    pack_value(lua, text, depth + 1);
    pack_value(lua, text, depth + 1);
  }
}

// Appends the value on top of the Lua stack as MessagePack, and pops it.
void pack_value(lua_State* lua, StringBuilder& text, int depth) {
  const int type = lua_type(lua, -1);
  if (type == LUA_TSTRING) {
    const std::string_view bytes = text_at(lua, -1);
    if (bytes.size() < 32) {
      text.add(static_cast<char>(0xa0 + bytes.size()));
    } else {
      pack_header(text, bytes.size(), 0xd9, 1);
    }
    text.add(bytes);
  } else if (type == LUA_TNUMBER) {
    pack_number(text, lua_tonumber(lua, -1));
  } else if (type == LUA_TTABLE && depth < kPackedDepthMax) {
    pack_table(lua, text, depth);
  } else {
    text.add(static_cast<char>(type == LUA_TBOOLEAN ? 0xc2 + lua_toboolean(lua, -1) : 0xc0));
  }
  lua_pop(lua, 1);
}

int msgpack_pack(lua_State* lua) {
  const int count = lua_gettop(lua);
  luaL_argcheck(lua, count > 0, 0, "MessagePack pack needs input.");
  StringBuilder text(lua);
  for (int at = 1; at <= count; ++at) {
    lua_pushvalue(lua, at);
    pack_value(lua, text, 0);
  }
  text.finish();
  return 1;
}

struct MsgpackDecoder {
  lua_State* lua;
  std::string_view rest;

  std::string_view read_bytes(uint64_t size) {
    if (size > rest.size()) {
      luaL_error(lua, "Missing bytes in input.");
    }
    Sandbox::of(lua).charge_bytes(size);
    return std::exchange(rest, rest.substr(size)).substr(0, size);
  }
  uint64_t read_integer(int size) { return decode_integer(read_bytes(static_cast<size_t>(size))); }

  void push_table(uint64_t count, bool is_array, int depth) {
    lua_newtable(lua);
    for (uint64_t at = 1; at <= count; ++at) {
      if (is_array) {
        lua_pushnumber(lua, static_cast<double>(at));
      } else {
        push_value(depth + 1);
      }
      push_value(depth + 1);
      lua_rawset(lua, -3);
    }
  }

  void push_value(int depth) {
    if (depth > kNestingMax || lua_checkstack(lua, 4) == 0) {
      luaL_error(lua,
                 "stack overflow (too many return values at once; use unpack_one or unpack_limit "
                 "instead.)");
    }
    const auto code = static_cast<int>(read_integer(1));
    if (code < 0x80 || code >= 0xe0) {
      lua_pushnumber(lua, static_cast<int8_t>(code));
    } else if (code < 0xa0) {
      push_table(code & 0xf, code >= 0x90, depth);
    } else if (code < 0xc0) {
      push_text(lua, read_bytes(code & 0x1f));
    } else if (code == 0xc0 || code == 0xc2 || code == 0xc3) {
      if (code == 0xc0) {
        lua_pushnil(lua);
      } else {
        lua_pushboolean(lua, code - 0xc2);
      }
    } else if (code == 0xca || code == 0xcb) {
      const int size = 4 << (code - 0xca);
      lua_pushnumber(lua, bits_to_float(read_integer(size), size));
    } else if (code >= 0xcc && code <= 0xd3) {
      const int size = 1 << (code & 3);
      lua_pushnumber(lua, sign_extend(read_integer(size), code >= 0xd0 ? size : 8));
    } else if (code >= 0xd9 && code <= 0xdb) {
      push_text(lua, read_bytes(read_integer(1 << (code - 0xd9))));
    } else if (code >= 0xdc) {
      push_table(read_integer(2 << (code & 1)), code < 0xde, depth);
    } else {
      luaL_error(lua, "Bad data format in input.");
    }
  }
};

// Implements cmsgpack.unpack, unpack_one and unpack_limit. If a limit or an offset is given, the
// first Lua result is the offset at which to continue, or -1 at the end of the input.
int msgpack_unpack(lua_State* lua, int64_t limit, int64_t offset) {
  const std::string_view bytes = check_text(lua, 1);
  const auto size = static_cast<int>(bytes.size());
  if (offset < 0 || limit < 0 || offset > size) {
    luaL_error(lua,
               offset < 0 || limit < 0
                   ? "Invalid request to unpack with offset of %d and limit of %d."
                   : "Start offset %d greater than input length %d.",
               static_cast<int>(offset), size);
  }
  const bool unpacks_all = limit == 0 && offset == 0;
  lua_settop(lua, 1);
  MsgpackDecoder decoder{lua, bytes.substr(static_cast<size_t>(offset))};
  while (!decoder.rest.empty() && (unpacks_all || limit-- > 0)) {
    decoder.push_value(0);
  }
  lua_pushinteger(lua, decoder.rest.empty() ? -1 : size - std::ssize(decoder.rest));
  lua_replace(lua, 1);
  return lua_gettop(lua) - (unpacks_all ? 1 : 0);
}

// ---- struct -------------------------------------------------------------------------------------

// Parses the format string of the Lua library struct, such as ">I2s", item by item. The string is
// the Lua function's first argument.
class StructFormatParser {
 public:
  explicit StructFormatParser(lua_State* lua) : lua_(lua), cursor_(luaL_checkstring(lua, 1)) {}

  // Advances to the next format item that occupies bytes, past options such as ">". `offset` is the
  // end of the previous item in the packed data.
  bool next(size_t offset) {
    while (Sandbox::of(lua_).charge_ticks(2), *cursor_ != '\0') {
      letter = *cursor_++;
      if (letter == '<' || letter == '>') {
        is_big_endian = letter == '>';
      } else if (letter == '!') {
        alignment_ = parse_number(8);
        if (!std::has_single_bit(alignment_)) {
          luaL_error(lua_, "alignment %d is not a power of 2", static_cast<int>(alignment_));
        }
      } else if (letter != ' ') {
        size = parse_size();
        const size_t mask = size == 0 || letter == 'c' ? 0 : std::min(size, alignment_) - 1;
        padding = (mask + 1 - (offset & mask)) & mask;
        return true;
      }
    }
    return false;
  }
  [[nodiscard]] bool is_string() const { return letter == 'c' || letter == 's'; }
  [[nodiscard]] bool is_float() const { return letter == 'f' || letter == 'd'; }

  char letter = 0;
  size_t padding = 0;
  size_t size = 0;  // 0 for a text of any length
  bool is_big_endian = std::endian::native == std::endian::big;

 private:
  size_t parse_number(size_t default_value) {
    const char* const first = cursor_;
    size_t number = 0;
    for (; *cursor_ >= '0' && *cursor_ <= '9'; ++cursor_) {
      number = number * 10 + static_cast<size_t>(*cursor_ - '0');
      if (number > INT32_MAX) {
        luaL_error(lua_, "integral size overflow");
      }
    }
    return cursor_ == first ? default_value : number;
  }

  size_t parse_size() {
    constexpr int kIntegerBytesMax = 32;
    if (const size_t fixed_size_index = std::string_view("bBxhHflLTds").find(letter);
        fixed_size_index < 11) {
      return static_cast<size_t>("11122488880"[fixed_size_index] - '0');
    }
    luaL_argcheck(lua_, letter == 'c' || letter == 'i' || letter == 'I', 1,
                  lua_pushfstring(lua_, "invalid format option '%c'", letter));
    const size_t explicit_size = parse_number(letter == 'c' ? 1 : 4);
    if (letter != 'c' && explicit_size > kIntegerBytesMax) {
      luaL_error(lua_, "integral size %d is larger than limit of %d",
                 static_cast<int>(explicit_size), kIntegerBytesMax);
    }
    return explicit_size;
  }

  lua_State* lua_;
  const char* cursor_;
  size_t alignment_ = 1;
};

int pack_struct(lua_State* lua) {
  StructFormatParser format(lua);
  lua_pushnil(lua);  // so that a missing argument reads as nil, not as the StringBuilder's slot
  StringBuilder text(lua);
  for (int at = 2; format.next(text.size());) {
    add_integer(text, 0, format.padding);
    if (format.letter == 'x') {
      text.add('\0');
    } else if (format.is_string()) {
      const std::string_view bytes = check_text(lua, at++);
      luaL_argcheck(lua, bytes.size() >= format.size, at, "string too short");
      text.add(format.size == 0 ? bytes : bytes.substr(0, format.size));
      add_integer(text, 0, format.letter == 's' ? 1 : 0);
    } else {
      const double number = luaL_checknumber(lua, at++);
      uint64_t bits = 0;
      if (format.is_float()) {
        bits = float_to_bits(number, format.size);
      } else if (number >= 0x1p64) {
        bits = 0;
      } else if (number >= 0) {
        bits = static_cast<uint64_t>(number);
      } else {
        bits = static_cast<uint64_t>(truncate_to_integer(number));
      }
      add_integer(text, bits, format.size, format.is_big_endian);
    }
  }
  text.finish();
  return 1;
}

int unpack_struct(lua_State* lua) {
  StructFormatParser format(lua);
  const std::string_view bytes = check_text(lua, 2);
  auto at = static_cast<size_t>(luaL_optinteger(lua, 3, 1));
  luaL_argcheck(lua, at-- > 0, 3, "offset must be 1 or greater");
  lua_settop(lua, 2);
  const auto read_bytes = [&](size_t size) {
    luaL_argcheck(lua, at <= bytes.size() && size <= bytes.size() - at, 2, "data string too short");
    Sandbox::of(lua).charge_bytes(size);
    return bytes.substr(std::exchange(at, at + size), size);
  };
  while (format.next(at)) {
    luaL_checkstack(lua, 2, "too many results");
    read_bytes(format.padding);
    const std::string_view item = read_bytes(format.size);
    if (format.letter == 's') {
      if (bytes.find('\0', at) == bytes.npos) {
        luaL_error(lua, "unfinished string in data");
      }
      lua_pushstring(lua, read_bytes(std::strlen(bytes.data() + at) + 1).data());
    } else if (format.letter == 'c' && format.size == 0) {
      if (lua_gettop(lua) == 2 || lua_isnumber(lua, -1) == 0) {
        luaL_error(lua, "format 'c0' needs a previous size");
      }
      push_text(lua, read_bytes(static_cast<size_t>(truncate_to_integer(lua_tonumber(lua, -1)))));
      lua_replace(lua, -2);
    } else if (format.letter == 'c') {
      push_text(lua, item);
    } else if (format.letter != 'x') {
      const uint64_t bits = decode_integer(item, format.is_big_endian);
      if (format.is_float()) {
        lua_pushnumber(lua, bits_to_float(bits, format.size));
      } else if (format.letter >= 'a') {
        lua_pushnumber(lua, sign_extend(bits, format.size));
      } else {
        lua_pushnumber(lua, static_cast<double>(bits));
      }
    }
  }
  lua_pushinteger(lua, static_cast<lua_Integer>(at + 1));
  return lua_gettop(lua) - 2;
}

int size_of_struct(lua_State* lua) {
  size_t size = 0;
  for (StructFormatParser format(lua); format.next(size); size += format.padding + format.size) {
    luaL_argcheck(
        lua, !format.is_string() || format.size > 0, 1,
        format.letter == 's' ? "option 's' has no fixed size" : "option 'c0' has no fixed size");
  }
  lua_pushnumber(lua, static_cast<double>(size));
  return 1;
}

int unpack_all(lua_State* lua) { return msgpack_unpack(lua, 0, 0); }
int unpack_one(lua_State* lua) { return msgpack_unpack(lua, 1, luaL_optinteger(lua, 2, 0)); }
int unpack_limit(lua_State* lua) {
  const int64_t limit = luaL_checkinteger(lua, 2);
  return msgpack_unpack(lua, limit, luaL_optinteger(lua, 3, 0));
}

}  // namespace

void add_cmsgpack_library(lua_State* lua) {
  add_functions(lua, {{"pack", msgpack_pack},
                      {"unpack", unpack_all},
                      {"unpack_one", unpack_one},
                      {"unpack_limit", unpack_limit}});
}

void add_struct_library(lua_State* lua) {
  add_functions(lua, {{"pack", pack_struct}, {"unpack", unpack_struct}, {"size", size_of_struct}});
}

}  // namespace quorate::redis::lua
