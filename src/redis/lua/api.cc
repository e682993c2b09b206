// SPDX-License-Identifier: Apache-2.0
// Implements the Lua table `redis` (redis.call() and so on), and converts between RESP replies and
// Lua values.
#include <openssl/sha.h>

#include <algorithm>
#include <cstdlib>

#include "base/format.h"
#include "base/limits.h"
#include "base/text.h"
#include "redis/lua/job.h"
#include "redis/number/score.h"
#include "redis/wire/reply_element.h"

namespace quorate::redis::lua {
namespace {

// The arguments of one command must fit into a log entry.
constexpr size_t kCommandBytesMax = limits::kRedisReplyBytesMax;
constexpr size_t kFunctionsMax = 10'000;
// Commands that the connection handles itself, so they are not in the command table. A script that
// calls one of them gets "not allowed from script", as in Redis, instead of "unknown command".
constexpr std::string_view kConnectionCommands[] = {
    "acl",        "asking",     "auth",      "bgrewriteaof", "bgsave",   "client",
    "cluster",    "command",    "config",    "debug",        "discard",  "exec",
    "failover",   "hello",      "latency",   "module",       "monitor",  "multi",
    "psubscribe", "psync",      "quit",      "punsubscribe", "readonly", "readwrite",
    "replicaof",  "reset",      "role",      "save",         "shutdown", "slaveof",
    "slowlog",    "ssubscribe", "subscribe", "sunsubscribe", "sync",     "unsubscribe",
    "unwatch",    "wait",       "waitaof",   "watch"};

// Replaces the value on top of the Lua stack by the table {name = value}.
int wrap_in_table(lua_State* lua, const char* name) {
  lua_createtable(lua, 0, 1);
  lua_insert(lua, -2);
  lua_setfield(lua, -2, name);
  return 1;
}

// Pushes the table {err = text}. A text of one word has no error code, and gets the prefix "ERR".
int push_error(lua_State* lua, std::string_view text) {
  push_text(lua, !text.contains(' ') ? "ERR " : "");
  push_text(lua, trim_end(text, "\r\n"));
  lua_concat(lua, 2);
  return wrap_in_table(lua, "err");
}

void require_or_raise(lua_State* lua, bool condition, std::string_view error) {
  if (!condition) {
    push_error(lua, error);
    lua_error(lua);
  }
}

// ---- from replies to Lua ------------------------------------------------------------------------

void push_reply(lua_State* lua, std::string_view& bytes, int protocol);

void push_aggregate(lua_State* lua, const ReplyElement& element, std::string_view& bytes,
                    int protocol) {
  luaL_checkstack(lua, 6, "reply");
  lua_createtable(lua, element.kind == '*' ? static_cast<int>(element.number) : 0, 0);
  for (int at = 1; at <= element.number; ++at) {
    push_reply(lua, bytes, protocol);
    if (element.kind == '*') {
      lua_rawseti(lua, -2, at);
      continue;
    }
    if (element.kind == '%') {
      push_reply(lua, bytes, protocol);
    } else {
      lua_pushboolean(lua, 1);
    }
    lua_rawset(lua, -3);
  }
  if (element.kind != '*') {
    wrap_in_table(lua, element.kind == '%' ? "map" : "set");
  }
}

void push_reply(lua_State* lua, std::string_view& bytes, int protocol) {
  ReplyElement element;
  require_or_raise(lua, consume_element(bytes, element),
                   "ERR the reply of a command is incomplete");
  Sandbox::of(lua).charge_bytes(element.text.size());
  switch (element.kind) {
    case '$': return push_text(lua, element.text);
    case ':': return lua_pushnumber(lua, static_cast<double>(element.number));
    case '#': return lua_pushboolean(lua, element.text == "t");
    case '_': return protocol == 2 ? lua_pushboolean(lua, 0) : lua_pushnil(lua);
    case '-': return (void)push_error(lua, element.text);
    case '+': push_text(lua, element.text); return (void)wrap_in_table(lua, "ok");
    case ',':
      lua_pushnumber(lua, std::strtod(element.text.data(), nullptr));
      return (void)wrap_in_table(lua, "double");
    case '=':
      push_text(lua, element.text.substr(4));
      wrap_in_table(lua, "string");
      push_text(lua, element.text.substr(0, 3));
      lua_setfield(lua, -2, "format");
      return (void)wrap_in_table(lua, "verbatim_string");
    default: return push_aggregate(lua, element, bytes, protocol);
  }
}

// ---- from Lua to a reply ------------------------------------------------------------------------

class LuaReplyWriter {
 public:
  explicit LuaReplyWriter(lua_State* lua)
      : lua_(lua),
        sandbox_(Sandbox::of(lua)),
        script_(sandbox_.running_script()),
        reply_(script_.call.reply) {}

  // Writes the value on top of the Lua stack as a reply, and pops it.
  void write(int depth) {
    const int at = lua_gettop(lua_);
    const size_t size_before = reply_.out().size();
    const int type = lua_type(lua_, at);
    if (depth > kNestingMax || lua_checkstack(lua_, 12) == 0) {
      reply_.error("ERR reached lua stack limit");
    } else if (type == LUA_TSTRING) {
      reply_.bulk(text_at(lua_, at));
    } else if (type == LUA_TNUMBER) {
      reply_.integer(truncate_to_integer(lua_tonumber(lua_, at)));
    } else if (type == LUA_TBOOLEAN && script_.protocol == 3) {
      reply_.boolean(lua_toboolean(lua_, at) != 0);
    } else if (type == LUA_TBOOLEAN && lua_toboolean(lua_, at) != 0) {
      reply_.integer(1);
    } else if (type != LUA_TTABLE) {
      reply_.null();
    } else if (!write_scalar(at)) {
      write_aggregate(at, depth);
    }
    lua_settop(lua_, at - 1);
    sandbox_.charge_bytes(reply_.out().size() - size_before);
    if (reply_.is_full() ||
        reply_.out().size() - reply_start_offset_ > limits::kRedisReplyBytesMax) {
      sandbox_.abort_script(Outcome::kDone, "TOOLARGE the response would have more than 15 MiB");
    }
  }

 private:
  // Returns the string on top of the stack, with line breaks replaced by spaces.
  std::string_view single_line_text() {
    script_.scratch_buffer = text_at(lua_, -1);
    std::replace_if(
        script_.scratch_buffer.begin(), script_.scratch_buffer.end(),
        [](char c) { return c == '\r' || c == '\n'; }, ' ');
    return script_.scratch_buffer;
  }

  // Writes a Lua table that stands for a single value, such as {err = "..."} or {double = 1.5}.
  // Returns false for any other table. The class ReplyWriter cannot write big numbers, or verbatim
  // strings other than "txt". So this function writes the most similar type, and then patches the
  // type byte or the format name in the output.
  bool write_scalar(int table) {
    const size_t begin = reply_.out().size();
    const bool is_resp3 = reply_.protocol() == 3;
    if (push_field(lua_, table, "err") == LUA_TSTRING) {
      reply_.error(trim_end(lua_tostring(lua_, -1), "\r\n"));
    } else if (push_field(lua_, table, "ok") == LUA_TSTRING) {
      reply_.simple(single_line_text().data());
    } else if (push_field(lua_, table, "double") == LUA_TNUMBER) {
      reply_.number(Score(lua_tonumber(lua_, -1)).text(script_.call.context.level));
    } else if (push_field(lua_, table, "big_number") == LUA_TSTRING) {
      if (is_resp3) {
        reply_.simple(single_line_text());
      } else {
        reply_.bulk(single_line_text());
      }
      reply_.out().replace(begin, is_resp3, is_resp3, '(');
    } else if (push_field(lua_, table, "verbatim_string") == LUA_TTABLE &&
               push_field(lua_, lua_gettop(lua_), "format") == LUA_TSTRING &&
               push_field(lua_, lua_gettop(lua_) - 1, "string") == LUA_TSTRING) {
      reply_.verbatim(text_at(lua_, -1));
      if (is_resp3) {
        script_.scratch_buffer.assign(text_at(lua_, -2).substr(0, 3)).resize(3, ' ');
        reply_.out().replace(reply_.out().find('\n', begin) + 1, 3, script_.scratch_buffer);
      }
    } else {
      lua_settop(lua_, table);
      return false;
    }
    return true;
  }

  void write_aggregate(int table, int depth) {
    const bool is_map = push_field(lua_, table, "map") == LUA_TTABLE;
    if (is_map || push_field(lua_, table, "set") == LUA_TTABLE) {
      return write_pairs(lua_gettop(lua_), is_map, depth);
    }
    lua_settop(lua_, table);
    int count = 0;
    for (; lua_rawgeti(lua_, table, count + 1), !lua_isnil(lua_, -1); lua_pop(lua_, 1)) {
      sandbox_.charge_ticks();
      ++count;
    }
    lua_pop(lua_, 1);
    reply_.array(static_cast<size_t>(count));
    // The garbage collector may remove elements of a weak table meanwhile; they become nulls.
    for (int at = 1; at <= count; ++at) {
      lua_rawgeti(lua_, table, at);
      write(depth + 1);
    }
  }

  void write_pairs(int table, bool is_map, int depth) {
    lua_newtable(lua_);  // a copy, since a weak table may shrink after it was counted
    int count = 0;
    for (lua_pushnil(lua_); lua_next(lua_, table) != 0; count += 2) {
      sandbox_.charge_ticks();
      lua_rawseti(lua_, table + 1, count + 2);
      lua_pushvalue(lua_, -1);
      lua_rawseti(lua_, table + 1, count + 1);
    }
    if (is_map) {
      reply_.map(static_cast<size_t>(count / 2));
    } else {
      reply_.set(static_cast<size_t>(count / 2));
    }
    for (int at = 1; at <= count; at += is_map ? 1 : 2) {
      lua_rawgeti(lua_, table + 1, at);
      write(depth + 1);
    }
  }

  lua_State* lua_;
  Sandbox& sandbox_;
  RunningScript& script_;
  ReplyWriter& reply_;
  const size_t reply_start_offset_ = reply_.out().size();
};

// ---- commands -----------------------------------------------------------------------------------

std::string argument_text(double number, uint8_t level) {
  if (number == 0 && level >= Score::kShortestDigitsLevel) {
    return "0";  // also for -0, which no command accepts as an integer
  }
  return Score(number).text(level);
}

// Copies the Lua arguments into job.words. Returns an error text, or an empty string.
std::string_view copy_arguments(lua_State* lua, RunningScript& script) {
  require_or_raise(lua, !script.is_loading,
                   "ERR redis.call/pcall can only be called inside a script invocation");
  script.argument_buffer.clear();
  script.argument_buffer.reserve(LUA_MINSTACK);
  size_t bytes = 0;
  for (int at = 1, count = lua_gettop(lua); at <= count; ++at) {
    if (lua_type(lua, at) == LUA_TNUMBER) {
      script.scratch_buffer = argument_text(lua_tonumber(lua, at), script.call.context.level);
      push_text(lua, script.scratch_buffer);
      lua_replace(lua, at);
    } else if (lua_type(lua, at) != LUA_TSTRING) {
      return "ERR Lua redis lib command arguments must be strings or integers";
    }
    bytes += script.argument_buffer.emplace_back(text_at(lua, at)).size();
  }
  Sandbox::of(lua).charge_bytes(bytes);
  if (bytes > kCommandBytesMax) {
    Sandbox::of(lua).abort_script(Outcome::kDone,
                                  "TOOLARGE a command of a script has at most 15 MiB");
  }
  if (script.argument_buffer.empty()) {
    return "ERR Please specify at least one argument for this redis lib call";
  }
  return "";
}

std::string_view command_error(const RunningScript& script) {
  static constexpr char kNotAllowed[] = "ERR This Redis command is not allowed from script";
  std::string error;
  const Command* const command = find_command(script.argument_buffer, error);
  if (command == nullptr && error.starts_with("ERR wrong")) {
    return "ERR Wrong number of args calling Redis command from script";
  }
  if (command == nullptr || (command->flags & kInternal) != 0) {
    const auto matches_command_name = [&](std::string_view name) {
      return equals_ignore_case(script.argument_buffer[0], name);
    };
    if (std::ranges::any_of(kConnectionCommands, matches_command_name)) {
      return kNotAllowed;
    }
    return "ERR Unknown Redis command called from script";
  }
  if ((command->flags & kNoScript) != 0) {
    return kNotAllowed;
  }
  if (command->may_change_state() && !script.invocation.may_write) {
    return "ERR Write commands are not allowed from read-only scripts.";
  }
  return "";
}

template <bool kRaises>
int call_command(lua_State* lua) {
  Sandbox& sandbox = Sandbox::of(lua);
  RunningScript& script = sandbox.running_script();
  // The script has caught a limit error, so it will be undone. Stop it now: a command that is over
  // budget fails before it yields, so a loop of them would block the event loop.
  if (!script.call.context.limit_error.ok()) {
    script.scratch_buffer = error_text(script.call.context.limit_error);
    sandbox.abort_script(Outcome::kDone, script.scratch_buffer.c_str());
  }
  std::string_view error = copy_arguments(lua, script);
  script.scratch_buffer.clear();
  ReplyWriter reply(script.scratch_buffer, script.protocol, limits::kRedisReplyBytesMax);
  if (error.empty() && equals_ignore_case(script.argument_buffer[0], "info")) {
    reply.verbatim(str_format("# Server\r\nredis_version:{}\r\n", kRedisVersion));
  } else if (!error.empty() || !(error = command_error(script)).empty()) {
    reply.error(error);
  } else if (const Outcome outcome = script.call.run_nested(script.argument_buffer, reply);
             outcome != Outcome::kDone) {
    sandbox.abort_script(outcome);
  }
  std::string_view bytes = script.scratch_buffer;
  if (bytes.starts_with("-NOPERM")) {
    bytes =
        "-ERR The user executing the script can't access at least one of the keys mentioned in "
        "the command arguments\r\n";
  }
  push_reply(lua, bytes, script.protocol);
  if (kRaises && script.scratch_buffer.starts_with('-')) {
    return lua_error(lua);
  }
  return 1;
}

bool has_rights(const RunningScript& script) {
  std::string error;
  const Command* const command = find_command(script.argument_buffer, error);
  KeyUses uses;
  if (command != nullptr) {
    if (script.call.context.access.denies(*command)) {
      return false;
    }
    command->add_keys(script.argument_buffer, uses);
    if ((command->flags & kAllKeys) != 0) {
      uses.push_back({"", command->may_change_state() ? rights::kWrite : rights::kRead});
    }
  }
  return std::ranges::all_of(uses, [&](const KeyUse& use) {
    return script.call.context.access.has_rights(use.rights, use.key);
  });
}

int check_rights(lua_State* lua) {
  RunningScript& script = Sandbox::of(lua).running_script();
  const std::string_view error = copy_arguments(lua, script);
  require_or_raise(lua, error.empty(), error);
  require_or_raise(lua, find_command(script.argument_buffer[0]) != nullptr,
                   "ERR Invalid command passed to redis.acl_check_cmd()");
  lua_pushboolean(lua, has_rights(script));
  return 1;
}

// ---- the other functions ------------------------------------------------------------------------

template <bool kIsError>
int make_reply(lua_State* lua) {
  if (lua_gettop(lua) != 1 || lua_type(lua, 1) != LUA_TSTRING) {
    return push_error(lua, "ERR wrong number or type of arguments");
  }
  const char* const text = lua_tostring(lua, 1);
  if (kIsError) {
    return push_error(lua, text + (*text == '-' ? 1 : 0));
  }
  return wrap_in_table(lua, "ok");
}

int sha1_hex(lua_State* lua) {
  require_or_raise(lua, lua_gettop(lua) == 1, "ERR wrong number of arguments");
  Sandbox::of(lua).charge_bytes(4 * text_at(lua, 1).size());
  const auto digits = sha1_hex_digits(text_at(lua, 1));
  push_text(lua, {digits.data(), digits.size()});
  return 1;
}

bool is_argument_in_range(lua_State* lua, int64_t low, int64_t high) {
  return truncate_to_integer(lua_tonumber(lua, 1)) >= low &&
         truncate_to_integer(lua_tonumber(lua, 1)) <= high;
}

// redis.log(). It checks its arguments but discards the text, because a client must not be able to
// flood a node's log.
int discard_log(lua_State* lua) {
  require_or_raise(lua, lua_gettop(lua) >= 2, "ERR redis.log() requires two arguments or more.");
  require_or_raise(lua, lua_isnumber(lua, 1) != 0,
                   "ERR First argument must be a number (log level).");
  require_or_raise(lua, is_argument_in_range(lua, 0, 3), "ERR Invalid debug level.");
  return 0;
}

int set_protocol(lua_State* lua) {
  require_or_raise(lua, lua_gettop(lua) == 1, "ERR redis.setresp() requires one argument.");
  require_or_raise(lua, is_argument_in_range(lua, 2, 3), "ERR RESP version must be 2 or 3.");
  Sandbox::of(lua).running_script().protocol = static_cast<int>(lua_tonumber(lua, 1));
  return 0;
}

// redis.set_repl(). It only checks its argument: every change is replicated, whatever a script asks
// for.
int set_replication(lua_State* lua) {
  require_or_raise(lua, lua_gettop(lua) == 1, "ERR redis.set_repl() requires two arguments.");
  require_or_raise(
      lua, is_argument_in_range(lua, 0, 3),
      "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.");
  return 0;
}

template <bool kValue>
int push_constant(lua_State* lua) {
  lua_pushboolean(lua, kValue);
  return 1;
}

// ---- registering functions ----------------------------------------------------------------------

// The stack slots of the arguments of register_function().
enum ArgumentSlot : int { kName = 1, kCallback, kDescription, kFlags };

void unpack_named_arguments(lua_State* lua) {
  struct NamedArgument {
    std::string_view name;
    int type;
    std::string_view error;
  };
  static constexpr NamedArgument kNamedArguments[] = {
      {"function_name", LUA_TSTRING,
       "ERR function_name argument given to redis.register_function must be a string"},
      {"callback", LUA_TFUNCTION,
       "ERR callback argument given to redis.register_function must be a function"},
      {"description", LUA_TSTRING,
       "ERR description argument given to redis.register_function must be a string"},
      {"flags", LUA_TTABLE,
       "ERR flags argument to redis.register_function must be a table representing function "
       "flags"}};
  require_or_raise(
      lua, lua_istable(lua, 1),
      "ERR calling redis.register_function with a single argument is only applicable to Lua "
      "table (representing named arguments).");
  lua_settop(lua, kFlags + 1);
  lua_pushvalue(lua, 1);
  lua_remove(lua, 1);
  for (lua_pushnil(lua); lua_next(lua, kFlags + 1) != 0;) {
    require_or_raise(lua, lua_isstring(lua, -2) != 0,
                     "ERR named argument key given to redis.register_function is not a string");
    const std::string_view key = text_at(lua, -2);
    const NamedArgument* const named_argument = std::ranges::find_if(
        kNamedArguments,
        [&](const NamedArgument& candidate) { return equals_ignore_case(key, candidate.name); });
    require_or_raise(lua, named_argument != std::end(kNamedArguments),
                     "ERR unknown argument given to redis.register_function");
    require_or_raise(
        lua, named_argument->type == (lua_isstring(lua, -1) != 0 ? LUA_TSTRING : lua_type(lua, -1)),
        named_argument->error);
    lua_replace(lua, kName + static_cast<int>(named_argument - kNamedArguments));
  }
  require_or_raise(lua, !lua_isnil(lua, kName),
                   "ERR redis.register_function must get a function name argument");
  require_or_raise(lua, !lua_isnil(lua, kCallback),
                   "ERR redis.register_function must get a callback argument");
}

uint8_t read_flags(lua_State* lua) {
  uint8_t flags = 0;
  for (int at = 1; lua_istable(lua, kFlags) && (lua_rawgeti(lua, kFlags, at), !lua_isnil(lua, -1));
       ++at) {
    const std::string_view name = text_at(lua, -1).substr(0, LUA_IDSIZE);
    const uint8_t flag = script_flag(lower_case(name));
    require_or_raise(lua, flag != 0, "ERR unknown flag given");
    flags |= flag;
    lua_pop(lua, 1);
    Sandbox::of(lua).charge_ticks(8);
  }
  return flags;
}

int register_function(lua_State* lua) {
  RunningScript& script = Sandbox::of(lua).running_script();
  require_or_raise(lua, script.is_loading,
                   "ERR redis.register_function can only be called on FUNCTION LOAD command");
  require_or_raise(lua, lua_gettop(lua) == 1 || lua_gettop(lua) == 2,
                   "ERR wrong number of arguments to redis.register_function");
  if (lua_gettop(lua) == 1) {
    unpack_named_arguments(lua);
  }
  lua_settop(lua, kFlags);
  require_or_raise(lua, lua_isstring(lua, kName) != 0,
                   "ERR first argument to redis.register_function must be a string");
  require_or_raise(lua, lua_isfunction(lua, kCallback),
                   "ERR second argument to redis.register_function must be a function");
  const uint8_t flags = read_flags(lua);
  const std::string_view name = text_at(lua, kName);
  const std::string_view description = text_at(lua, kDescription);
  require_or_raise(lua, function_name_error(name).empty(), function_name_error(name));
  script.description_bytes += description.size();
  require_or_raise(
      lua,
      script.functions.size() < kFunctionsMax && script.description_bytes <= limits::kValueBytesMax,
      "ERR a library has at most 10000 functions, and 8 MiB of descriptions");
  lua_getfield(lua, LUA_REGISTRYINDEX, kCallbacksRegistryKey);
  require_or_raise(lua, push_field(lua, lua_gettop(lua), name) == LUA_TNIL,
                   "ERR Function already exists in the library");
  lua_pushvalue(lua, kCallback);
  lua_setfield(lua, -3, name.data());
  script.functions.push_back({.name = std::string(name), .flags = flags});
  if (!lua_isnil(lua, kDescription)) {
    script.functions.back().description = description;
  }
  return 0;
}

void add_constants(lua_State* lua, std::initializer_list<std::pair<const char*, int>> numbers) {
  for (const auto& [name, number] : numbers) {
    lua_pushinteger(lua, number);
    lua_setfield(lua, -2, name);
  }
}

// Provides redis.REDIS_VERSION and redis.REDIS_VERSION_NUM, as the __index metamethod of the table
// `redis`. With `kIsStrict`, reading any other missing field is an error.
template <bool kIsStrict>
int version_index_metamethod(lua_State* lua) {
  const char* const name = lua_isstring(lua, 2) != 0 ? lua_tostring(lua, 2) : "";
  if (std::string_view(name) == "REDIS_VERSION") {
    push_text(lua, kRedisVersion);
  } else if (std::string_view(name) == "REDIS_VERSION_NUM") {
    int number = 0;  // one byte for each part of the version
    for (const char c : kRedisVersion) {
      if (c == '.') {
        number <<= 8;
      } else {
        number = (number & ~0xff) + (number & 0xff) * 10 + (c - '0');
      }
    }
    lua_pushinteger(lua, number);
  } else if (kIsStrict) {
    return luaL_error(lua, "Script attempted to access nonexistent global variable '%s'", name);
  } else {
    lua_pushnil(lua);
  }
  return 1;
}

}  // namespace

void add_redis_library(lua_State* lua, bool is_loading) {
  lua_newtable(lua);
  add_functions(lua, {{"__index", is_loading ? version_index_metamethod<true>
                                             : version_index_metamethod<false>}});
  lua_setmetatable(lua, -2);
  add_constants(lua, {{"LOG_DEBUG", 0}, {"LOG_VERBOSE", 1}, {"LOG_NOTICE", 2}, {"LOG_WARNING", 3}});
  add_functions(lua, {{"log", discard_log}});
  if (is_loading) {
    return add_functions(lua, {{"register_function", register_function}});
  }
  add_constants(
      lua,
      {{"REPL_NONE", 0}, {"REPL_AOF", 1}, {"REPL_SLAVE", 2}, {"REPL_REPLICA", 2}, {"REPL_ALL", 3}});
  add_functions(lua, {{"call", call_command<true>},
                      {"pcall", call_command<false>},
                      {"error_reply", make_reply<true>},
                      {"status_reply", make_reply<false>},
                      {"sha1hex", sha1_hex},
                      {"setresp", set_protocol},
                      {"set_repl", set_replication},
                      {"acl_check_cmd", check_rights},
                      {"replicate_commands", push_constant<true>},
                      {"breakpoint", push_constant<false>},
                      {"debug", [](lua_State*) { return 0; }}});
}

void write_result(lua_State* lua) { LuaReplyWriter(lua).write(0); }

std::array<char, 40> sha1_hex_digits(std::string_view bytes) {
  unsigned char hash[SHA_DIGEST_LENGTH];
  SHA1(reinterpret_cast<const unsigned char*>(bytes.data()), bytes.size(), hash);
  std::array<char, 40> digits;
  for (size_t at = 0; at < digits.size(); ++at) {
    digits[at] = hex_digit(hash[at / 2] >> (at % 2 == 0 ? 4 : 0));
  }
  return digits;
}

}  // namespace quorate::redis::lua
