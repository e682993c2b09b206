// SPDX-License-Identifier: Apache-2.0
#include "redis/lua/lua.h"

#include <algorithm>
#include <list>

#include "base/prng.h"
#include "redis/lua/job.h"

namespace quorate::redis::lua {
namespace {

// Sandboxes are cached between scripts, together with their compiled code. These constants limit
// the size of that cache.
constexpr size_t kCachedSandboxesMax = 64;
constexpr size_t kCachedBytesMax = 16 * 1024 * 1024;
constexpr size_t kHashedSourceBytesMax = 16 * 1024;
constexpr size_t kErrorBytesMax = 64 * 1024;

void raise_with_prefix(lua_State* lua, const char* prefix) {
  lua_pushfstring(lua, "%s%s", prefix, text_at(lua, -1).data());
  lua_error(lua);
}

// The error handler for pcall. Records the error's source location, and returns the error's text.
int describe_error(lua_State* lua) {
  lua_Debug frame;
  for (int level = 1; level <= 2 && lua_getstack(lua, level, &frame) != 0; ++level) {
    lua_getinfo(lua, "Sl", &frame);
    Sandbox::of(lua).running_script().error_location =
        std::string(std::string_view(frame.source).substr(0, LUA_IDSIZE)) + ":" +
        std::to_string(frame.currentline);
    if (std::string_view(frame.what) != "C") {
      break;
    }
  }
  if (!lua_istable(lua, 1)) {
    const char* fallback_text = "false";
    if (!lua_isboolean(lua, 1)) {
      fallback_text = luaL_typename(lua, 1);
    } else if (lua_toboolean(lua, 1) != 0) {
      fallback_text = "true";
    }
    lua_pushfstring(lua, "ERR %s",
                    lua_isstring(lua, 1) != 0 ? lua_tostring(lua, 1) : fallback_text);
  } else if (push_field(lua, 1, "err"); lua_isstring(lua, -1) == 0) {
    push_text(lua, "ERR unknown error");
  }
  return 1;
}

// Pushes the compiled script, which is cached in the registry under its hash.
int push_script(lua_State* lua) {
  Sandbox& sandbox = Sandbox::of(lua);
  const Interpreter::ScriptSource& source = sandbox.running_script().invocation.source;
  if (push_field(lua, LUA_REGISTRYINDEX, source.hash) != LUA_TFUNCTION) {
    lua_pop(lua, 1);
    if (!sandbox.compile(lua, source.code, "@user_script")) {
      raise_with_prefix(lua, "ERR Error compiling script (new function): ");
    }
    push_text(lua, source.hash);
    lua_pushvalue(lua, -2);
    lua_rawset(lua, LUA_REGISTRYINDEX);
  }
  return 1;
}

// Runs a function library and pushes the table of callbacks that it has registered. The table is
// cached in the Lua registry under the hash of the library's source.
int load_library(lua_State* lua) {
  Sandbox& sandbox = Sandbox::of(lua);
  RunningScript& running_script = sandbox.running_script();
  lua_pushcfunction(lua, describe_error);
  if (!sandbox.compile(lua, running_script.invocation.source.code, "@user_function")) {
    raise_with_prefix(lua, "ERR Error compiling function: ");
  }
  lua_newtable(lua);
  lua_setfield(lua, LUA_REGISTRYINDEX, kCallbacksRegistryKey);
  choose_globals(lua, running_script.is_loading = true);
  const int status = lua_pcall(lua, 0, 0, -2);
  choose_globals(lua, running_script.is_loading = false);
  if (status != 0) {
    raise_with_prefix(lua, "ERR Error registering functions: ");
  }
  lua_getfield(lua, LUA_REGISTRYINDEX, kCallbacksRegistryKey);
  push_text(lua, running_script.invocation.source.hash);
  lua_pushvalue(lua, -2);
  lua_rawset(lua, LUA_REGISTRYINDEX);
  return 1;
}

void push_callback(lua_State* lua, const Interpreter::Invocation& invocation) {
  if (push_field(lua, LUA_REGISTRYINDEX, invocation.source.hash) != LUA_TTABLE) {
    load_library(lua);
  }
  if (push_field(lua, lua_gettop(lua), invocation.function) != LUA_TFUNCTION) {
    luaL_error(lua, "ERR Function not found");
  }
}

void push_arguments(lua_State* lua, Arguments words) {
  lua_createtable(lua, static_cast<int>(words.size()), 0);
  for (int at = 0; const std::string_view word : words) {
    Sandbox::of(lua).charge_bytes(word.size());
    push_text(lua, word);
    lua_rawseti(lua, -2, ++at);
  }
}

int run_invocation(lua_State* lua) {
  RunningScript& running_script = Sandbox::of(lua).running_script();
  const Interpreter::Invocation& invocation = running_script.invocation;
  const bool is_script = invocation.function.empty();
  lua_pushcfunction(lua, describe_error);
  const int handler = lua_gettop(lua);
  if (is_script) {
    (void)push_script(lua);
  } else {
    push_callback(lua, invocation);
  }
  for (const auto& [name, words] :
       {std::pair{"KEYS", invocation.keys}, {"ARGV", invocation.arguments}}) {
    push_arguments(lua, words);
    if (!is_script) {
      lua_pushnil(lua);
    }
    set_global(lua, name);
  }
  if (lua_pcall(lua, is_script ? 0 : 2, 1, handler) == 0) {
    write_result(lua);
    return 0;
  }
  const std::string_view error = text_at(lua, -1).data();
  running_script.scratch_buffer.assign(running_script.error_location.empty() ? "ERR " : "")
      .append(error.substr(0, kErrorBytesMax));
  if (!running_script.error_location.empty()) {
    running_script.scratch_buffer.append(" script: ")
        .append(is_script ? invocation.source.hash : invocation.function);
    running_script.scratch_buffer.append(", on ").append(running_script.error_location).append(".");
  }
  running_script.call.reply.error(running_script.scratch_buffer);
  return 0;
}

class LuaInterpreter final : public Interpreter {
 public:
  void compile(Call& call, ScriptSource script) override {
    run_in_sandbox(call, {script}, push_script);
  }
  std::vector<Function> load(Call& call, ScriptSource library) override {
    return run_in_sandbox(call, {library}, load_library);
  }
  void run(Call& call, const Invocation& invocation) override {
    run_in_sandbox(call, invocation, run_invocation);
  }

  [[nodiscard]] std::string hash_of(std::string_view source) const override {
    if (source == hashed_source_) {
      return {hash_.begin(), hash_.end()};
    }
    const auto digits = sha1_hex_digits(source);
    if (source.size() <= kHashedSourceBytesMax) {
      hashed_source_ = source;
      hash_ = digits;
    }
    return {digits.begin(), digits.end()};
  }

 private:
  struct TenantSandbox {
    std::string user;
    uint32_t keyspace = 0;
    Sandbox sandbox;
  };

  std::vector<Function> run_in_sandbox(Call& call, const Invocation& invocation,
                                       lua_CFunction body) {
    RunningScript running_script{
        .call = call,
        .invocation = invocation,
        .random_state = mix64(call.random() + static_cast<uint64_t>(call.now().micros()))};
    get_or_create_sandbox(call.context).enter(running_script, body);
    return std::move(running_script.functions);
  }

  Sandbox& get_or_create_sandbox(const BatchContext& context) {
    size_t bytes = 0;
    size_t count = 0;
    tenants_.remove_if([&](const TenantSandbox& tenant) {
      bytes += tenant.sandbox.bytes();
      return bytes > kCachedBytesMax || ++count > kCachedSandboxesMax;
    });
    const auto found = std::ranges::find_if(tenants_, [&](const TenantSandbox& tenant) {
      return tenant.user == context.access.user && tenant.keyspace == context.view.keyspace();
    });
    if (found == tenants_.end()) {
      tenants_.emplace_front().user = context.access.user;
      tenants_.front().keyspace = context.view.keyspace();
    } else {
      tenants_.splice(tenants_.begin(), tenants_, found);
    }
    return tenants_.front().sandbox;
  }

  std::list<TenantSandbox> tenants_;  // most recently used first
  // A client of EVAL sends the same source again and again, and SHA-1 costs as much as a command.
  mutable std::string hashed_source_;
  mutable std::array<char, 40> hash_ = sha1_hex_digits("");
};

}  // namespace
}  // namespace quorate::redis::lua

namespace quorate::redis {

std::unique_ptr<Interpreter> make_lua() { return std::make_unique<lua::LuaInterpreter>(); }

}  // namespace quorate::redis
