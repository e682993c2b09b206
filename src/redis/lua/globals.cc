// SPDX-License-Identifier: Apache-2.0
// The globals of a sandbox: the permitted subset of Lua's libraries, and the read-only proxies that
// prevent one script from changing them for the next.
#include <algorithm>
#include <cmath>
#include <ctime>

#include "redis/lua/job.h"

extern "C" {
#include <lua5.1/lua-bitop.h>
}

namespace quorate::redis::lua {
namespace {

// Keys in the Lua registry. kAllGlobals holds the globals for running a script, and kLoadingGlobals
// the restricted globals for FUNCTION LOAD. Lua code sees either table only through a read-only
// proxy, whose metatable is stored under kGlobalsMetatable.
constexpr char kAllGlobals[] = "globals";
constexpr char kLoadingGlobals[] = "loading";
constexpr char kGlobalsMetatable[] = "metatable";
// The registry key of a weak table from objects to the numbers that tostring() shows for them. Its
// element 1 is the last number that was assigned.
constexpr char kObjectNumbers[] = "numbers";
// The maximum number of table elements that fit into the Lua heap. A sparse table can report a much
// larger length, and a library function that loops up to that length would run for too long without
// yielding.
constexpr int64_t kElementsMax = kHeapBytesMax / 16;

// ---- proxies ------------------------------------------------------------------------------------

int raise_read_only_error(lua_State* lua) {
  return luaL_error(lua, "Attempt to modify a readonly table");
}

int raise_undefined_global(lua_State* lua) {
  return luaL_error(lua, "Script attempted to access nonexistent global variable '%s'",
                    luaL_checkstring(lua, 2));
}

// Gives the table on top of the stack a metatable that raises an error if a missing field is read.
void make_strict(lua_State* lua) {
  lua_newtable(lua);
  add_functions(lua, {{"__index", raise_undefined_global}});
  lua_setmetatable(lua, -2);
}

// Replaces the table on top of the stack by a read-only proxy: an empty table whose metatable
// forwards reads and refuses writes. A script cannot get at that metatable; getmetatable() returns
// another read-only, empty table instead.
//
// The original table is stored as element 1 of the proxy's metatable, where unwrap_proxy() finds
// it. A separate map from proxies to tables would make the simulator nondeterministic: Lua would
// hash the proxies by address, which affects the order of garbage collection, and so the points at
// which a script yields.
void make_read_only(lua_State* lua, bool shows_metatable = true) {
  const int table = lua_gettop(lua);
  lua_newtable(lua);
  lua_newtable(lua);
  lua_pushvalue(lua, table);
  lua_setfield(lua, -2, "__index");
  lua_pushvalue(lua, table);
  lua_rawseti(lua, -2, 1);
  add_functions(lua, {{"__newindex", raise_read_only_error}});
  if (shows_metatable) {
    lua_newtable(lua);
    make_read_only(lua, false);
  } else {
    lua_pushboolean(lua, 0);
  }
  lua_setfield(lua, -2, "__metatable");
  lua_setmetatable(lua, -2);
  lua_replace(lua, table);
}

// If the first argument is a read-only proxy (see make_read_only()), this replaces it by the table
// behind the proxy and returns true.
bool unwrap_proxy(lua_State* lua) {
  if (!lua_istable(lua, 1) || luaL_getmetafield(lua, 1, "__newindex") == 0) {
    return false;
  }
  // Recognize a proxy by its __newindex. Scripts cannot obtain raise_read_only_error() to fake one.
  const bool is_proxy = lua_tocfunction(lua, -1) == raise_read_only_error;
  lua_pop(lua, 1);
  if (is_proxy) {
    lua_getmetatable(lua, 1);
    lua_rawgeti(lua, -1, 1);
    lua_replace(lua, 1);
    lua_pop(lua, 1);
  }
  return is_proxy;
}

// ---- guards: each checks the arguments before a Lua library function runs -----------------------

template <auto kGuard>
void install_guard(lua_State* lua, const char* name) {
  lua_getfield(lua, -1, name);
  const lua_CFunction guarded = [](lua_State* caller) {
    kGuard(caller);
    return lua_tocfunction(caller, lua_upvalueindex(1))(caller);
  };
  lua_pushcclosure(lua, guarded, 1);
  lua_setfield(lua, -2, name);
}

void guard_mutation(lua_State* lua) {
  if (unwrap_proxy(lua)) {
    raise_read_only_error(lua);
  }
}

int64_t first_argument_length(lua_State* lua) {
  luaL_checktype(lua, 1, LUA_TTABLE);
  return static_cast<int>(lua_objlen(lua, 1));
}

// Limits and counts the work of table.insert and table.remove, which shift all elements after a
// position without yielding. The position argument is optional. It is present if the call has at
// least kArgCountWithPosition arguments.
template <int kArgCountWithPosition>
void guard_shift(lua_State* lua) {
  guard_mutation(lua);
  if (lua_gettop(lua) >= kArgCountWithPosition && !lua_isnil(lua, 2)) {
    const int64_t shifted_count = first_argument_length(lua) - luaL_checkint(lua, 2);
    luaL_argcheck(lua, shifted_count <= kElementsMax, 2, "position out of bounds");
    Sandbox::of(lua).charge_ticks(static_cast<size_t>(std::max<int64_t>(shifted_count, 0)));
  }
}

void guard_unpack(lua_State* lua) {
  const int64_t length = first_argument_length(lua);
  const int64_t count =
      (lua_isnoneornil(lua, 3) ? length : luaL_checkint(lua, 3)) - int64_t{luaL_optint(lua, 2, 1)};
  if (count >= LUAI_MAXCSTACK) {
    luaL_error(lua, "too many results to unpack");
  }
  Sandbox::of(lua).charge_ticks(static_cast<size_t>(std::max<int64_t>(count, 0)));
}

// Guards table.sort. It supplies a comparator if there is none, so that each comparison is a
// function call. That triggers the sandbox's hook, which lets a long sort yield or be stopped.
void guard_sort(lua_State* lua) {
  luaL_argcheck(lua, first_argument_length(lua) <= kElementsMax, 1, "array too big");
  if (lua_isnoneornil(lua, 2)) {
    lua_settop(lua, 1);
    lua_pushcfunction(lua, [](lua_State* sorter) {
      lua_pushboolean(sorter, lua_lessthan(sorter, 1, 2));
      return 1;
    });
  }
}

// Guards bit.tohex by clamping the number of digits. The library negates a negative number of
// digits, which overflows for INT_MIN (CVE-2024-31449).
void guard_tohex(lua_State* lua) {
  if (lua_isnumber(lua, 2) != 0) {
    const double digits = lua_tonumber(lua, 2);
    lua_pushnumber(lua, digits >= -8 ? std::min(digits, 8.0) : -8);
    lua_replace(lua, 2);
  }
}

// Guards tostring(), which would show the address of an object, and so help to exploit a memory
// error. The object is replaced by a text of the same form, with a serial number.
void guard_tostring(lua_State* lua) {
  if (lua_isnone(lua, 1) || lua_topointer(lua, 1) == nullptr ||
      luaL_getmetafield(lua, 1, "__tostring") != 0) {
    return;
  }
  lua_settop(lua, 1);
  lua_getfield(lua, LUA_REGISTRYINDEX, kObjectNumbers);
  lua_pushvalue(lua, 1);
  lua_rawget(lua, 2);
  lua_Integer number = lua_tointeger(lua, -1);
  if (number == 0) {
    lua_rawgeti(lua, 2, 1);
    number = lua_tointeger(lua, -1) + 1;
    lua_pushinteger(lua, number);
    lua_rawseti(lua, 2, 1);
    lua_pushvalue(lua, 1);
    lua_pushinteger(lua, number);
    lua_rawset(lua, 2);
  }
  lua_pushfstring(lua, "%s: %p", luaL_typename(lua, 1), reinterpret_cast<void*>(number));
  lua_replace(lua, 1);
}

void create_object_numbers(lua_State* lua) {
  lua_newtable(lua);
  lua_newtable(lua);
  push_text(lua, "k");
  lua_setfield(lua, -2, "__mode");
  lua_setmetatable(lua, -2);
  lua_setfield(lua, LUA_REGISTRYINDEX, kObjectNumbers);
}

// ---- replacements -------------------------------------------------------------------------------

// Replaces Lua's pcall. As in Redis, it returns the error of a failed redis.call() as a string
// instead of the table {err = "..."}.
int call_protected(lua_State* lua) {
  luaL_checkany(lua, 1);
  const bool is_ok = lua_pcall(lua, lua_gettop(lua) - 1, LUA_MULTRET, 0) == 0;
  luaL_checkstack(lua, 2, "too many results");
  if (!is_ok && lua_istable(lua, 1)) {
    if (push_field(lua, 1, "err") == LUA_TSTRING) {
      lua_replace(lua, 1);
    } else {
      lua_pop(lua, 1);
    }
  }
  lua_pushboolean(lua, is_ok);
  lua_insert(lua, 1);
  return lua_gettop(lua);
}

int load_string(lua_State* lua) {
  const std::string_view code = check_text(lua, 1);
  if (Sandbox::of(lua).compile(lua, code, luaL_optstring(lua, 2, code.data()))) {
    return 1;
  }
  lua_pushnil(lua);
  lua_insert(lua, -2);
  return 2;
}

int collectgarbage_stub(lua_State* lua) {
  const bool is_count_option = text_at(lua, 1) == "count";
  lua_pushnumber(lua, is_count_option ? static_cast<double>(Sandbox::of(lua).bytes()) / 1024 : 0);
  return 1;
}

int string_rep(lua_State* lua) {
  const std::string_view piece = check_text(lua, 1);
  int64_t count = truncate_to_integer(std::min(luaL_checknumber(lua, 2), 0x1p62));
  StringBuilder text(lua);
  for (; count > 0 && !piece.empty(); --count) {
    text.add(piece);
  }
  text.finish();
  return 1;
}

int table_concat(lua_State* lua) {
  std::string_view separator = "";
  if (!lua_isnoneornil(lua, 2)) {
    separator = check_text(lua, 2);
  }
  const int64_t length = first_argument_length(lua);
  const int64_t first = luaL_optint(lua, 3, 1);
  const int64_t last = lua_isnoneornil(lua, 4) ? length : luaL_checkint(lua, 4);
  StringBuilder text(lua);
  for (int64_t at = first; at <= last; ++at) {
    lua_rawgeti(lua, 1, static_cast<int>(at));
    if (lua_isstring(lua, -1) == 0) {
      luaL_error(lua, "invalid value (%s) at index %d in table for 'concat'",
                 luaL_typename(lua, -1), static_cast<int>(at));
    }
    text.add(text_at(lua, -1));
    text.add(at < last ? separator : "");
    lua_pop(lua, 1);
  }
  text.finish();
  return 1;
}

// math.random. The generator is lrand48() of POSIX, as in Redis, so a seed gives the same numbers.
int math_random(lua_State* lua) {
  uint64_t& state = Sandbox::of(lua).running_script().random_state;
  state = (state * 0x5deece66d + 0xb) & 0xffff'ffff'ffff;
  const double fraction = static_cast<double>((state >> 17) % INT32_MAX) / INT32_MAX;
  const int count = lua_gettop(lua);
  if (count > 2) {
    return luaL_error(lua, "wrong number of arguments");
  }
  const double low = count == 2 ? luaL_checkint(lua, 1) : 1;
  const double high = count > 0 ? luaL_checkint(lua, count) : 1;
  luaL_argcheck(lua, low <= high, count, "interval is empty");
  lua_pushnumber(lua, count == 0 ? fraction : std::floor(fraction * (high - low + 1)) + low);
  return 1;
}

int math_randomseed(lua_State* lua) {
  Sandbox::of(lua).running_script().random_state =
      uint64_t{static_cast<uint32_t>(luaL_checkint(lua, 1))} << 16 | 0x330e;
  return 0;
}

// os.clock(). Only the leader runs a script, so the result need not be deterministic.
int os_clock(lua_State* lua) {
  Sandbox::of(lua).charge_ticks(8);
  lua_pushnumber(lua, static_cast<double>(std::clock()) / CLOCKS_PER_SEC);
  return 1;
}

// ---- the list of what a script sees -------------------------------------------------------------

void push_library(lua_State* lua, lua_CFunction open) {
  lua_pushcfunction(lua, open);
  lua_call(lua, 0, 1);
}

void add_base_library(lua_State* lua) {
  push_library(lua, luaopen_base);
  for (const char* name : {"_VERSION", "assert", "error", "gcinfo", "getmetatable", "ipairs",
                           "next", "pairs", "rawequal", "rawget", "rawset", "select",
                           "setmetatable", "tonumber", "tostring", "type", "unpack", "xpcall"}) {
    lua_getfield(lua, -1, name);
    lua_setfield(lua, -3, name);
  }
  lua_pop(lua, 1);
  add_functions(lua, {{"pcall", call_protected},
                      {"loadstring", load_string},
                      {"collectgarbage", collectgarbage_stub}});
  install_guard<unwrap_proxy>(lua, "rawget");
  install_guard<guard_mutation>(lua, "rawset");
  install_guard<guard_mutation>(lua, "setmetatable");
  install_guard<guard_unpack>(lua, "unpack");
  create_object_numbers(lua);
  install_guard<guard_tostring>(lua, "tostring");
  install_guard<unwrap_proxy>(lua, "next");
  // pairs() keeps its iterator function in an upvalue. Replace that with our guarded next() from
  // above, so that a script can iterate over a read-only proxy without obtaining the writable table
  // behind it.
  lua_getfield(lua, -1, "pairs");
  lua_getfield(lua, -2, "next");
  lua_setupvalue(lua, -2, 1);
  lua_pop(lua, 1);
}

void set_read_only_global(lua_State* lua, const char* name) {
  make_read_only(lua);
  lua_setfield(lua, -2, name);
}

void add_string_library(lua_State* lua) {
  push_library(lua, luaopen_string);
  lua_pushnil(lua);
  lua_setfield(lua, -2, "dump");
  add_functions(lua, {{"rep", string_rep}});
  add_pattern_functions(lua);
  set_read_only_global(lua, "string");
  push_text(lua, "");
  lua_getmetatable(lua, -1);
  lua_newtable(lua);
  lua_getfield(lua, -4, "string");
  lua_setfield(lua, -2, "__index");
  set_read_only_global(lua, "__metatable");
  lua_pop(lua, 2);
}

void add_libraries(lua_State* lua) {
  lua_getglobal(lua, "coroutine");
  install_guard<Sandbox::prepare_coroutine>(lua, "create");
  install_guard<Sandbox::prepare_coroutine>(lua, "wrap");
  set_read_only_global(lua, "coroutine");
  push_library(lua, luaopen_table);
  add_functions(lua, {{"concat", table_concat}});
  install_guard<guard_shift<3>>(lua, "insert");
  install_guard<guard_shift<2>>(lua, "remove");
  install_guard<guard_sort>(lua, "sort");
  set_read_only_global(lua, "table");
  push_library(lua, luaopen_math);
  add_functions(lua, {{"random", math_random}, {"randomseed", math_randomseed}});
  set_read_only_global(lua, "math");
  push_library(lua, luaopen_bit);
  install_guard<guard_tohex>(lua, "tohex");
  set_read_only_global(lua, "bit");
  lua_newtable(lua);
  add_functions(lua, {{"clock", os_clock}});
  set_read_only_global(lua, "os");
  for (const auto& [name, add] : {std::pair{"cjson", &add_cjson_library},
                                  {"cmsgpack", add_cmsgpack_library},
                                  {"struct", add_struct_library}}) {
    lua_newtable(lua);
    add(lua);
    set_read_only_global(lua, name);
  }
}

}  // namespace

// Builds the sandbox's globals. Lua's libraries register themselves in Lua's original globals
// table. Scripts never see that table, because the last step replaces it by a read-only proxy.
int open_globals(lua_State* lua) {
  for (const bool is_loading : {true, false}) {
    lua_newtable(lua);
    make_strict(lua);
    lua_pushvalue(lua, -1);
    lua_setfield(lua, LUA_REGISTRYINDEX, is_loading ? kLoadingGlobals : kAllGlobals);
    lua_newtable(lua);
    add_redis_library(lua, is_loading);
    set_read_only_global(lua, "redis");
    lua_getfield(lua, -1, "redis");
    lua_setfield(lua, -2, "server");  // Valkey's alias for the table `redis`
  }
  add_base_library(lua);
  add_string_library(lua);
  add_libraries(lua);
  make_read_only(lua);
  lua_getmetatable(lua, -1);
  lua_setfield(lua, LUA_REGISTRYINDEX, kGlobalsMetatable);
  lua_pushvalue(lua, -1);
  set_global(lua, "_G");
  lua_replace(lua, LUA_GLOBALSINDEX);
  return 0;
}

void set_global(lua_State* lua, const char* name) {
  lua_getfield(lua, LUA_REGISTRYINDEX, kAllGlobals);
  lua_insert(lua, -2);
  lua_setfield(lua, -2, name);
  lua_pop(lua, 1);
}

void choose_globals(lua_State* lua, bool is_loading) {
  lua_getfield(lua, LUA_REGISTRYINDEX, kGlobalsMetatable);
  lua_getfield(lua, LUA_REGISTRYINDEX, is_loading ? kLoadingGlobals : kAllGlobals);
  lua_setfield(lua, -2, "__index");
  lua_pop(lua, 1);
}

}  // namespace quorate::redis::lua
