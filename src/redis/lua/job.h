// SPDX-License-Identifier: Apache-2.0
// Job: what one command does in a sandbox, and the libraries that a sandbox has.
#pragma once

#include <array>
#include <string>
#include <vector>

#include "redis/interpreter.h"
#include "redis/lua/sandbox.h"

namespace quorate::redis::lua {

enum JsonSetting : size_t {
  kSparseConverts,
  kSparseRatio,
  kSparseSafe,
  kEncodeDepth,
  kDecodeDepth,
  kPrecision,
  kKeepsBuffer,
  kEncodesInvalid,  // 2: as null
  kDecodesInvalid,
};

struct Job {
  Call& call;
  const Interpreter::Invocation& invocation;

  // A script may set these for itself.
  int protocol = 2;
  uint64_t random = 0;
  std::array<int, 9> json = {0, 2, 10, 1000, 1000, 14, 1, 0, 1};

  // While a library registers its functions, it has a budget of work.
  bool is_loading = false;
  uint64_t yield_points = 0;
  std::vector<Interpreter::Function> functions = {};
  size_t described_bytes = 0;

  // Memory for code that a longjmp may leave.
  std::vector<std::string_view> words = {};
  std::string text = {};
  std::string place = {};  // of an error: "@user_script:1"
};

// Fills the globals of a new state.
int open_globals(lua_State* lua);
// Sets a global that scripts can only read to the value on top, which it pops.
void set_global(lua_State* lua, const char* name);
// Chooses between the few globals of a library that is loading, and all.
void choose_globals(lua_State* lua, bool is_loading);

// Each adds its functions to the table on top.
void add_patterns(lua_State* lua);
void add_json(lua_State* lua);
void add_message_pack(lua_State* lua);
void add_struct(lua_State* lua);
void add_redis(lua_State* lua, bool is_loading);

// The field of the registry in which redis.register_function() puts callbacks by their names.
inline constexpr char kCallbacks[] = "callbacks";
// Writes the value on top as the reply of the job.
void write_result(lua_State* lua);
[[nodiscard]] std::array<char, 40> sha1_digits(std::string_view bytes);

}  // namespace quorate::redis::lua
