// SPDX-License-Identifier: Apache-2.0
#include "redis/lua/sandbox.h"

#include <algorithm>
#include <bit>
#include <charconv>
#include <cstdlib>
#include <cstring>
#include <utility>

#include "redis/lua/job.h"
#include "redis/lua/lua.h"
#include "state/machine.h"

namespace quorate::redis::lua {
namespace {

constexpr char kHeapIsFull[] =
    "OOM the script needs more than 64 MiB of memory; it has changed nothing";
constexpr int kHookMask = LUA_MASKCOUNT | LUA_MASKCALL;
constexpr size_t kInstructionsPerHookMax = 1000;
// Lua's debug hook runs every N instructions, and lets the script yield. An instruction on a large
// string or table can be slow, so our allocator lowers N after a large allocation. The allocator
// cannot change N for a coroutine, so coroutines always run the hook after every instruction.
constexpr int kInstructionsPerCoroutineHook = 1;
// A script's work is counted in ticks of about 10 ns. A single Lua instruction may read a whole
// string or table, for example to compare two strings. The largest allocation so far bounds that
// work, so each instruction counts as 1 + largest allocation / kBytesPerInstructionTick ticks.
constexpr size_t kBytesPerInstructionTick = 2048;
// The Lua state is normally reused for later scripts. But after a large allocation, the hook that
// counts instructions runs more often, which would slow those scripts down. So if an allocation
// exceeds this size, the state is discarded when the script ends.
constexpr size_t kReusableBlockBytesMax = 1024 * 1024;
// The timeout of FUNCTION LOAD, several tenths of a second. It is measured by counting yield
// points, which are the periodic checks of whether a script should yield.
constexpr uint64_t kLoadingYieldPointsMax = 10'000;

constexpr char kHashCollisionError[] =
    "ERR thousands of keys in a table of the script have the same hash; it has changed nothing";
// The hash part of a table in Lua 5.1 is an array of 2^n nodes. Each has a value, a key, and a
// pointer to the next node of its collision chain.
constexpr size_t kNodeBytes = 40;
constexpr size_t kNextNodeOffset = 32;
// Only tables with at least this many nodes are checked for hash collisions. A smaller table is
// rehashed quickly, even if all its keys collide.
constexpr size_t kLargeHashNodes = 4096;
// The limit on the cost of rehashing a script's tables, in steps along collision chains. A script
// that could exceed the limit is aborted. A step takes a few nanoseconds.
constexpr size_t kRehashStepsMax = 10'000'000;

bool is_large_hash_part(size_t bytes) {
  return bytes >= kLargeHashNodes * kNodeBytes && bytes % kNodeBytes == 0 &&
         std::has_single_bit(bytes / kNodeBytes);
}

// Registers a sandbox while it runs a script, for the crash report and for __wrap_strcoll(), which
// gets no lua_State. A thread may have several paused scripts. Each runs on its own C stack, so a
// stack address identifies the sandbox. The guards form a list on those stacks, which remains
// readable if the heap is damaged.
class ActiveSandboxGuard {
 public:
  ActiveSandboxGuard(Sandbox& sandbox, const RunningScript& script, const void* frame)
      : sandbox_(sandbox), script_(script), frame_(frame), next_(first_) {
    first_ = this;
  }
  ~ActiveSandboxGuard() {
    ActiveSandboxGuard** link = &first_;
    while (*link != this) {
      link = &(*link)->next_;
    }
    *link = next_;
  }
  ActiveSandboxGuard(const ActiveSandboxGuard&) = delete;
  ActiveSandboxGuard& operator=(const ActiveSandboxGuard&) = delete;

  static bool exists() { return first_ != nullptr; }
  // Returns the sandbox whose script runs on the C stack that contains `frame`. Stacks grow
  // downwards, so it is the sandbox registered at the nearest higher address. REQUIRES: `frame`
  // belongs to a function that Lua has called.
  static Sandbox& of(const void* frame) {
    ASSERT(exists(), "Lua must run inside Sandbox::enter()");
    const auto distance = [frame](const ActiveSandboxGuard* guard) {
      return reinterpret_cast<uintptr_t>(guard->frame_) - reinterpret_cast<uintptr_t>(frame);
    };
    const ActiveSandboxGuard* nearest = first_;
    for (const ActiveSandboxGuard* guard = first_->next_; guard != nullptr; guard = guard->next_) {
      nearest = std::ranges::min(nearest, guard, {}, distance);
    }
    return nearest->sandbox_;
  }
  static void for_each_script(void (*visit)(std::string_view hash, std::string_view user)) {
    for (const ActiveSandboxGuard* guard = first_; guard != nullptr; guard = guard->next_) {
      visit(guard->script_.invocation.source.hash, guard->script_.call.context.access.user);
    }
  }

 private:
  static inline thread_local ActiveSandboxGuard* first_ = nullptr;
  Sandbox& sandbox_;
  const RunningScript& script_;
  const void* const frame_;
  ActiveSandboxGuard* next_;
};

}  // namespace

// The linker redirects strcoll() here; in our programs only Lua calls it. Lua compares two strings
// by calling strcoll() for each piece between zero bytes, so a single instruction can make millions
// of calls. This wrapper counts that work, so that the script can yield.
extern "C" [[gnu::used]] int __wrap_strcoll(const char* left, const char* right) {
  const int order = std::strcmp(left, right);
  // There may be no sandbox: a program that embeds a node can call the Lua library directly.
  if (order == 0 && ActiveSandboxGuard::exists()) {
    ActiveSandboxGuard::of(__builtin_frame_address(0)).charge_ticks(2);
  }
  return order;
}

void Sandbox::enter(RunningScript& running_script, lua_CFunction body) {
  ActiveSandboxGuard guard(*this, running_script, __builtin_frame_address(0));
  running_script_ = &running_script;
  gc_threshold_bytes_ = bytes_ + kHeapBytesMax / 4;
  int status = 0;
  const bool has_returned = run_abortable(body, status);
  std::string error;
  if (has_returned && status != 0) {
    if (lua_type(state_, -1) == LUA_TSTRING) {
      error = text_at(state_, -1);
    } else {
      error = "ERR unknown error";
    }
    lua_settop(state_, 0);
  }
  running_script_ = nullptr;
  if (!has_returned || largest_block_bytes_ > kReusableBlockBytesMax) {
    destroy_state(running_script.call.context.yielder);
  }
  if (!has_returned) {
    if (outcome_ == Outcome::kDone) {
      Call::fail(error_);
    } else {
      Call::abort_with(outcome_);
    }
  }
  Call::require(status == 0, error);
}

bool Sandbox::run_abortable(lua_CFunction body, int& status) {
  if (setjmp(abort_jump_buffer_) != 0) {
    return false;
  }
  if (state_ == nullptr) {
    state_ = lua_newstate(allocate, this);
    lua_sethook(state_, hook, kHookMask, 1);
    status = lua_cpcall(state_, open_globals, nullptr);
    ASSERT(status == 0, "cannot initialize the Lua globals");
  }
  status = lua_cpcall(state_, body, nullptr);
  return true;
}

void Sandbox::abort_script(Outcome outcome, const char* error) {
  outcome_ = outcome;
  error_ = error;
  std::longjmp(abort_jump_buffer_, 1);
}

void Sandbox::maybe_yield() {
  constexpr size_t kTicksPerStep = 16;
  running_script_->call.context.lua_steps += kTicksPerYield / kTicksPerStep;
  ticks_ = 0;
  state::Yielder* const yielder = running_script_->call.context.yielder;
  if (yielder != nullptr && !yielder->maybe_yield()) {
    abort_script(Outcome::kStopped);
  }
  if (running_script_->is_loading && ++running_script_->yield_points > kLoadingYieldPointsMax) {
    abort_script(Outcome::kDone, "ERR Error registering functions: ERR FUNCTION LOAD timeout");
  }
}

// Aborts a script that has filled a table with colliding keys. Rehashing such a table takes
// quadratic time, and Lua does not call our hook meanwhile, so the event loop would stall.
//
// Every rehash begins by allocating a new node array, and our allocator then calls this function.
// We cannot tell which table is growing, so we walk the collision chains in all allocations that
// have the size of a large node array. Other data of the same size does no harm: it has no pointers
// into itself, and so appears to have no chains.
void Sandbox::check_hash_collisions() {
  for (const std::string_view nodes : large_node_arrays_) {
    const auto begin = reinterpret_cast<uintptr_t>(nodes.data());
    size_t steps = 0;
    for (size_t first = 0; first < nodes.size(); first += kNodeBytes) {
      for (uintptr_t node = first; node <= nodes.size() - kNodeBytes; node -= begin) {
        std::memcpy(&node, nodes.data() + node + kNextNodeOffset, sizeof(node));
        charge_ticks();
        if (++steps > kRehashStepsMax) {
          abort_script(Outcome::kDone, kHashCollisionError);
        }
      }
    }
  }
}

// Destroys the Lua state by freeing all its allocations directly. lua_close() would be unsafe,
// because a longjmp may have left the state inconsistent.
void Sandbox::destroy_state(state::Yielder* yielder) {
  for (size_t count = 1; blocks_.next != &blocks_; ++count) {
    std::free(std::exchange(blocks_.next, blocks_.next->next));
    if (yielder != nullptr && count % kTicksPerYield == 0) {
      (void)yielder->maybe_yield();
    }
  }
  blocks_.previous = &blocks_;
  state_ = nullptr;
  bytes_ = largest_block_bytes_ = 0;
  large_node_arrays_.clear();
}

void* Sandbox::allocate(void* sandbox, void* old, size_t old_size, size_t size) {
  Sandbox& self = *static_cast<Sandbox*>(sandbox);
  if (size > kHeapBytesMax || (size > old_size && self.bytes_ + size - old_size > kHeapBytesMax)) {
    self.abort_script(Outcome::kDone, kHeapIsFull);
  }
  self.charge_bytes(size);
  const bool is_hash_part = old == nullptr && is_large_hash_part(size);
  if (is_hash_part) {
    self.check_hash_collisions();
  } else if (is_large_hash_part(old_size)) {
    std::erase_if(self.large_node_arrays_,
                  [old](std::string_view nodes) { return nodes.data() == old; });
  }
  self.bytes_ += size - old_size;
  if (self.state_ != nullptr &&
      (size > self.largest_block_bytes_ || self.bytes_ > self.gc_threshold_bytes_)) {
    self.largest_block_bytes_ = std::max(self.largest_block_bytes_, size);
    // Our debug hook adapts its interval to the largest allocation, and collects garbage when the
    // heap is large. Make it run at the next instruction.
    lua_sethook(self.state_, hook, kHookMask, 1);
  }
  AllocationHeader* block = old == nullptr ? nullptr : static_cast<AllocationHeader*>(old) - 1;
  if (block != nullptr) {
    block->previous->next = block->next;
    block->next->previous = block->previous;
  }
  if (size == 0) {
    std::free(block);
    return nullptr;
  }
  block = static_cast<AllocationHeader*>(std::realloc(block, sizeof(AllocationHeader) + size));
  ASSERT(block != nullptr, "the process is out of memory");
  *block = {&self.blocks_, self.blocks_.next};
  block->previous->next = block->next->previous = block;
  if (is_hash_part) {
    self.large_node_arrays_.emplace_back(reinterpret_cast<const char*>(block + 1), size);
  }
  return block + 1;
}

// A full collection of a million objects would block the event loop, so this collects in steps and
// yields between them. It runs two cycles, because the cycle in progress may already have marked
// objects as live that have become garbage since.
void Sandbox::collect_garbage(lua_State* lua) {
  // While a hook runs, Lua takes the frame of the interrupted function to end just above the top of
  // the stack. After a call with a variable number of results, the real frame is larger, and the
  // collector would shrink the stack under it. So reserve room for the largest possible frame. The
  // call fails only if thousands of slots are in use, which cover the frame as well.
  constexpr int kFrameSlotsMax = 256;
  lua_checkstack(lua, kFrameSlotsMax);
  constexpr int kStepKibibytes = 64;
  for (int cycles = 0; cycles < 2; cycles += lua_gc(lua, LUA_GCSTEP, kStepKibibytes)) {
    maybe_yield();
  }
}

// Lua calls this hook every few instructions, to count the script's work. It is also called for
// each function call, because a C function may make many calls without executing an instruction.
void Sandbox::hook(lua_State* lua, lua_Debug* event) {
  Sandbox& self = of(lua);
  const size_t ticks = 1 + self.largest_block_bytes_ / kBytesPerInstructionTick;
  if (event->event != LUA_HOOKCOUNT) {
    return self.charge_ticks(4 + ticks);
  }
  self.charge_ticks(ticks * static_cast<size_t>(lua_gethookcount(lua)));
  // Force a garbage collection as the heap fills up. Lua 5.1 does not collect when an allocation
  // fails, and its incremental collector falls behind if a script creates large strings.
  if (self.bytes_ > self.gc_threshold_bytes_) {
    self.collect_garbage(lua);
    self.gc_threshold_bytes_ =
        self.bytes_ + std::max((kHeapBytesMax - self.bytes_) / 4, kHeapBytesMax / 64);
  }
  if (lua == self.state_) {
    const size_t count = std::clamp<size_t>(kTicksPerYield / ticks, 1, kInstructionsPerHookMax);
    lua_sethook(lua, hook, kHookMask, static_cast<int>(count));
  }
}

void Sandbox::prepare_coroutine(lua_State* lua) {
  lua_sethook(lua, hook, kHookMask, kInstructionsPerCoroutineHook);
}

// Scripts must not load bytecode. Lua recognizes bytecode by its first byte, so prefixing the
// source with a space rules it out. The source is passed to Lua in small pieces so that we can
// yield in between, because compiling some programs takes quadratic time.
bool Sandbox::compile(lua_State* lua, std::string_view code, const char* name) {
  struct ChunkReader {
    std::string_view next;
    std::string_view rest;
  } pieces = {" ", code};
  const lua_Reader read = [](lua_State* reader, void* data, size_t* size) {
    constexpr size_t kPieceBytes = 128;
    of(reader).charge_ticks(kTicksPerYield / 4);
    auto& [next, rest] = *static_cast<ChunkReader*>(data);
    const std::string_view piece = std::exchange(next, rest.substr(0, kPieceBytes));
    rest.remove_prefix(next.size());
    *size = piece.size();
    return piece.data();
  };
  // Stop the garbage collector, which could free the chunk's name during parsing (CVE-2025-49844).
  lua_gc(lua, LUA_GCSTOP, 0);
  const int status = lua_load(lua, read, &pieces, name);
  lua_gc(lua, LUA_GCRESTART, 0);
  return status == 0;
}

void StringBuilder::add(std::string_view bytes) {
  sandbox_.charge_ticks(1 + bytes.size() / 16);
  if (bytes.size() > buffer_.size() - size_) {
    const size_t capacity = std::max(size_ + bytes.size(), buffer_.size() * 2);
    char* const new_buffer = static_cast<char*>(lua_newuserdata(lua_, capacity));
    std::copy_n(buffer_.data(), size_, new_buffer);
    lua_replace(lua_, slot_);
    buffer_ = {new_buffer, capacity};
  }
  std::copy(bytes.begin(), bytes.end(), buffer_.data() + size_);
  size_ += bytes.size();
}

void StringBuilder::finish() {
  lua_settop(lua_, slot_);
  lua_pushlstring(lua_, buffer_.data(), size_);
  lua_replace(lua_, slot_);
}

std::string_view text_at(lua_State* lua, int at) {
  size_t size = 0;
  const char* const text = lua_tolstring(lua, at, &size);
  return {text == nullptr ? "" : text, size};
}

std::string_view check_text(lua_State* lua, int at) {
  size_t size = 0;
  const char* const text = luaL_checklstring(lua, at, &size);
  return {text, size};
}

int push_field(lua_State* lua, int at, std::string_view name) {
  push_text(lua, name);
  lua_rawget(lua, at);
  return lua_type(lua, -1);
}

FormattedNumber::FormattedNumber(double number, int precision) {
  const int64_t integer = truncate_to_integer(number);
  const bool is_small_integer = precision >= 14 && integer != 0 && number > -1e14 &&
                                number < 1e14 && static_cast<double>(integer) == number;
  const auto [end, error] = is_small_integer ? std::to_chars(text_, std::end(text_), integer)
                                             : std::to_chars(text_, std::end(text_), number,
                                                             std::chars_format::general, precision);
  size_ = static_cast<size_t>(end - text_);
}

void add_functions(lua_State* lua, std::initializer_list<luaL_Reg> functions) {
  for (const luaL_Reg& function : functions) {
    lua_pushcfunction(lua, function.func);
    lua_setfield(lua, -2, function.name);
  }
}

}  // namespace quorate::redis::lua

namespace quorate::redis {

void for_each_running_script(void (*visit)(std::string_view hash, std::string_view user)) {
  lua::ActiveSandboxGuard::for_each_script(visit);
}

}  // namespace quorate::redis
