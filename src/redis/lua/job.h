// SPDX-License-Identifier: Apache-2.0
// RunningScript: the state of one command while it runs in a sandbox. Also declares the sandbox's
// libraries.
#pragma once

#include <array>
#include <string>
#include <vector>

#include "redis/interpreter.h"
#include "redis/lua/sandbox.h"

namespace quorate::redis::lua {

enum JsonSetting : size_t {
  kSparseConvertsToObject,
  kSparseRatio,
  kSparseSafeLength,
  kEncodeDepth,
  kDecodeDepth,
  kPrecision,
  kKeepsBuffer,
  kEncodeInvalidNumbers,  // NaN and infinity; the value 2 encodes them as null
  kDecodeInvalidNumbers,
};

struct RunningScript {
  Call& call;
  const Interpreter::Invocation& invocation;

  // Settings that a script may change for its own run. redis.setresp() sets `protocol`, and
  // math.randomseed() sets `random_state`. cjson's configuration functions set `json_settings`,
  // which is indexed by JsonSetting.
  int protocol = 2;
  uint64_t random_state = 0;
  std::array<int, 9> json_settings = {0, 2, 10, 1000, 1000, 14, 1, 0, 1};

  // The next fields are used during FUNCTION LOAD, and two of them enforce its limits.
  // `yield_points` measures the running time, by counting the points at which the Lua code could
  // yield. `description_bytes` is the total size of the registered functions' descriptions.
  bool is_loading = false;
  uint64_t yield_points = 0;
  std::vector<Interpreter::Function> functions = {};
  size_t description_bytes = 0;

  // Scratch buffers. They cannot be local variables, because Lua raises errors with longjmp, which
  // skips destructors.
  std::vector<std::string_view> argument_buffer = {};
  std::string scratch_buffer = {};
  std::string error_location = {};  // the location of an error: "@user_script:1"
};

// Creates the global variables and libraries of a new Lua state.
int open_globals(lua_State* lua);
// Pops the top value and stores it in a global that is read-only for scripts.
void set_global(lua_State* lua, const char* name);
// Selects the global variables that Lua code sees. During FUNCTION LOAD (`is_loading`), it sees
// only a restricted set. At any other time, it sees all globals.
void choose_globals(lua_State* lua, bool is_loading);

// Each of these adds the functions of one library to the table on top of the Lua stack.
void add_pattern_functions(lua_State* lua);
void add_cjson_library(lua_State* lua);
void add_cmsgpack_library(lua_State* lua);
void add_struct_library(lua_State* lua);
void add_redis_library(lua_State* lua, bool is_loading);

// The key, in the Lua registry, of the table in which redis.register_function() stores each
// callback under its function name.
inline constexpr char kCallbacksRegistryKey[] = "callbacks";
// Writes the value on top of the Lua stack as the reply of the running command.
void write_result(lua_State* lua);
[[nodiscard]] std::array<char, 40> sha1_hex_digits(std::string_view bytes);

}  // namespace quorate::redis::lua
