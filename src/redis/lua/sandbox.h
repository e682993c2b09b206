// SPDX-License-Identifier: Apache-2.0
// Sandbox: one Lua state, with its heap and work accounting (docs/internals/scripts.md).
//
// Lua errors and abort_script() unwind with longjmp, and any call of the Lua API or of
// charge_ticks() may trigger them. So no object with a destructor may be alive on the stack across
// such a call, and no exception may be thrown inside enter(). Buffers must be members of an outer
// object, such as RunningScript.
#pragma once

#include <csetjmp>
#include <cstdint>
#include <lua5.1/lua.hpp>
#include <span>
#include <string_view>
#include <vector>

#include "redis/call.h"

namespace quorate::redis::lua {

// The maximum nesting depth of replies, JSON and MessagePack. The converters are recursive, and
// must not overflow the stack of the fiber on which a script runs.
inline constexpr int kNestingMax = 1000;
inline constexpr size_t kHeapBytesMax = 64 * 1024 * 1024;

struct RunningScript;

class Sandbox {
 public:
  Sandbox() = default;
  Sandbox(const Sandbox&) = delete;
  Sandbox& operator=(const Sandbox&) = delete;
  ~Sandbox() { destroy_state(nullptr); }
  [[nodiscard]] static Sandbox& of(lua_State* lua) {
    void* self = nullptr;
    lua_getallocf(lua, &self);
    return *static_cast<Sandbox*>(self);
  }

  // Calls `body` with an empty Lua stack, and first creates the Lua state if there is none. If
  // `body` raises a Lua error, the Redis command fails with the text of that error.
  void enter(RunningScript& running_script, lua_CFunction body);
  // Aborts the script: jumps back to enter(), bypassing any pcall, and frees the Lua state.
  // `outcome` becomes the outcome of the Redis command. To make the command reply with an error,
  // pass kDone and the message as `error`.
  [[noreturn]] void abort_script(Outcome outcome, const char* error = nullptr);
  // Records that the script has done `ticks` of work, each about 10 ns. After enough work, it lets
  // the event loop run, and calls abort_script() if the script must stop.
  void charge_ticks(size_t ticks = 1) {
    ticks_ += ticks;
    if (ticks_ >= kTicksPerYield) {
      maybe_yield();
    }
  }
  void charge_bytes(size_t bytes) { charge_ticks(4 + bytes / 16); }
  // Like luaL_loadbuffer(), but never loads bytecode. On failure, returns false and leaves the
  // error message on the Lua stack.
  [[nodiscard]] bool compile(lua_State* lua, std::string_view code, const char* name);
  // A script's work is counted in a Lua debug hook, which a new coroutine inherits. This makes the
  // hook of `lua` run at every instruction. Call it before a script creates a coroutine.
  static void prepare_coroutine(lua_State* lua);

  [[nodiscard]] RunningScript& running_script() const { return *running_script_; }
  [[nodiscard]] size_t bytes() const { return bytes_; }

 private:
  friend class GcStress;  // see gc_stress_test.cc

  static constexpr size_t kTicksPerYield = 4096;
  struct AllocationHeader {
    AllocationHeader* previous;
    AllocationHeader* next;
  };

  static void* allocate(void* sandbox, void* old, size_t old_size, size_t size);
  static void hook(lua_State* lua, lua_Debug* event);
  // Runs `body` under setjmp, and sets `status` to Lua's result. Returns false if abort_script()
  // was called.
  bool run_abortable(lua_CFunction body, int& status);
  void maybe_yield();
  void check_hash_collisions();
  void collect_garbage(lua_State* lua);
  void destroy_state(state::Yielder* yielder);

  lua_State* state_ = nullptr;
  AllocationHeader blocks_ = {&blocks_, &blocks_};  // a circular list of all allocations
  size_t bytes_ = 0;
  size_t largest_block_bytes_ = 0;  // the largest block that the state has ever allocated
  size_t gc_threshold_bytes_ = 0;
  // A Lua table with many colliding keys could stall the event loop. So check_hash_collisions()
  // inspects these allocations, which have the size of the hash part of a large table.
  std::vector<std::string_view> large_node_arrays_;

  RunningScript* running_script_ = nullptr;
  size_t ticks_ = 0;
  std::jmp_buf abort_jump_buffer_ = {};
  Outcome outcome_ = Outcome::kDone;
  const char* error_ = nullptr;
};

// Builds a string on the Lua heap. Its buffer occupies one slot of the Lua stack, and growing
// the buffer briefly needs a second slot. Unlike with luaL_Buffer, the caller may push other values
// while the string is being built.
class StringBuilder {
 public:
  explicit StringBuilder(lua_State* lua) : lua_(lua), sandbox_(Sandbox::of(lua)) {
    lua_pushnil(lua);
    slot_ = lua_gettop(lua);
  }
  StringBuilder(const StringBuilder&) = delete;
  StringBuilder& operator=(const StringBuilder&) = delete;

  void add(std::string_view bytes);
  void add(char byte) { add({&byte, 1}); }
  // Stores the finished string in the object's stack slot, and pops everything above that slot.
  void finish();
  [[nodiscard]] size_t size() const { return size_; }

 private:
  lua_State* lua_;
  Sandbox& sandbox_;
  int slot_;
  char inline_buffer_[256];
  std::span<char> buffer_ = inline_buffer_;
  size_t size_ = 0;
};

// Returns the string at index `at` of the Lua stack. A number is first converted to a string in
// place. For any other type, the result is empty.
[[nodiscard]] std::string_view text_at(lua_State* lua, int at);
[[nodiscard]] std::string_view check_text(lua_State* lua, int at);
inline void push_text(lua_State* lua, std::string_view text) {
  lua_pushlstring(lua, text.empty() ? "" : text.data(), text.size());
}
// Pushes the field `name` of the table at stack index `at`, ignoring metatables, and returns its
// Lua type. `at` must not be relative to the top of the stack.
int push_field(lua_State* lua, int at, std::string_view name);
// Truncates to an integer. Values out of range become INT64_MIN, as in Redis on x86.
[[nodiscard]] inline int64_t truncate_to_integer(double number) {
  if (number >= -0x1p63 && number < 0x1p63) {
    return static_cast<int64_t>(number);
  }
  return INT64_MIN;
}
// Formats a number like printf's "%.*g", without allocating memory.
class FormattedNumber {
 public:
  FormattedNumber(double number, int precision);
  [[nodiscard]] std::string_view view() const { return {text_, size_}; }

 private:
  char text_[32];
  size_t size_;
};
// Adds functions to the table on top of the Lua stack.
void add_functions(lua_State* lua, std::initializer_list<luaL_Reg> functions);

}  // namespace quorate::redis::lua
