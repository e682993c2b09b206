// SPDX-License-Identifier: Apache-2.0
// The expected replies are those of Redis 7.0.15, unless a test notes a difference.
#include "redis/harness_test.h"

namespace quorate::redis {
namespace {

struct Example {
  std::string script;
  std::string_view reply;  // the reply, or a part of the error message
};

void check(Harness& harness, const std::vector<Example>& examples) {
  for (const auto& [script, expected] : examples) {
    const std::string reply = Harness::shown(harness.run({"eval", script, "1", "key", "argument"}));
    if (expected.starts_with('-')) {
      EXPECT_TRUE(reply.starts_with('-') && reply.find(expected.substr(1)) != reply.npos)
          << script << "\n"
          << reply;
    } else {
      EXPECT_EQ(reply, expected) << script;
    }
  }
}

void check(const std::vector<Example>& examples) {
  Harness harness;
  check(harness, examples);
}

// Stops a script after a given number of yield points.
struct StepLimit : state::Yielder {
  bool maybe_yield() override { return --left > 0; }
  int left = 0;
};

constexpr char kHex[] =
    "local function hex(s) return (s:gsub('.', function(c) return ('%02x'):format(c:byte()) end)) "
    "end ";

TEST(lua, lua_values_are_converted_to_replies) {
  check({{"return {KEYS[1], ARGV[1], 3.9, true, false, {ok='a\\r\\nb'}, nil, 1}",
          "*6 key argument :3 :1 _ +a  b"},
         {"return {1e300, {double=0.1}, {map={a=1}}, {set={b=1}}}",
          "*4 :-9223372036854775808 0.1 *2 a :1 *1 b"},
         {"return redis.error_reply('a\\r\\n+OK b')", "-a  +OK b"},
         {"return redis.error_reply('word')", "-ERR word"}});
}

// Lua hashes a number by adding its two halves.
TEST(lua, a_table_with_thousands_of_colliding_keys_is_refused) {
  const auto filled = [](const std::string& count, const std::string& low_half) {
    return "local t = {} for i = 1, " + count + " do t[struct.unpack('<d', struct.pack('<I4I4', " +
           low_half + ", 2^30 + i))] = 1 end return 1";
  };
  check({{filled("9000", "2^30 - i"), "-have the same hash"},
         {filled("4000", "2^30 - i"), ":1"},
         {filled("40000", "2^30"), ":1"}});
}

TEST(lua, lua_values_are_converted_to_resp3_reply_types) {
  Harness harness;
  harness.is_resp3 = true;
  check(harness,
        {{"return {{double=1.5}, {map={a=1}}, {set={b=1}}, {big_number='1\\n2'}, true, false}",
          "*6 ,1.5 %1 a :1 ~1 b (1 2 :1 _"},
         {"return {verbatim_string={format='md', string='x'}}", "=md :x"},
         {"redis.setresp(3) return {true, false}", "*2 #t #f"},
         {"redis.setresp(3) return redis.call('info').verbatim_string.format", "txt"}});
}

TEST(lua, commands_return_values_or_raise_errors) {
  check({{"return {redis.call('ping').ok, redis.call('echo', 0.1), redis.call('echo', 2^53)}",
          "*3 PONG 0.1 9007199254740992"},
         {"return redis.pcall('select', 99).err", "ERR DB index is out of range"},
         {"return select(2, pcall(redis.call, 'select', 99))", "ERR DB index is out of range"},
         {"\nredis.call('nothing')", "-ERR Unknown Redis command called from script script: "},
         {"\nerror('oh')", "-, on @user_script:2."},
         {"error({})", "-ERR unknown error"},
         {"redis.call('echo')", "-Wrong number of args"},
         {"redis.call('echo', {})", "-must be strings or integers"},
         {"redis.call('eval', 'return 1', 0)", "-not allowed from script"},
         {"return type(redis.call('xread', 'block', 0, 'streams', 'none', '$'))", "boolean"},
         {"return type(redis.call('blpop', 'none', 0))", "boolean"},
         {"return redis.call('xread', 'streams', 'block', '$')", "_"},
         {"redis.call('multi')", "-not allowed from script"},
         {"redis.call('_set', 'pops', 'once')", "-Unknown Redis command"},
         {"return redis.sha1hex('')", "da39a3ee5e6b4b0d3255bfef95601890afd80709"},
         {"math.randomseed(7) return {math.random(1000), math.random(-5, 5)}", "*2 :267 :2"}});
}

TEST(lua, patterns_match_as_in_lua) {
  check({{"return {('a.b'):find('.', 1, true)}", "*2 :2 :2"},
         {"return {('key=10'):find('(%a+)=()(%d-)$')}", "*5 :1 :6 key :5 10"},
         {"return {('f(a(b))c'):match('%b()'), ('aXa'):match('(.)X%1')}", "*2 (a(b)) a"},
         {"return {('THE (quick) fox'):gsub('%f[%a]%a+', '<%0>')}", "*2 <THE> (<quick>) <fox> :3"},
         {"return {('abc'):gsub('b*', '-')}", "*2 -a--c- :4"},
         {"return {('abc'):gsub('.', {a=1, b=false})}", "*2 1bc :3"},
         {"local t = {} for w in ('a]-b'):gmatch('[]%-]?[^]]') do t[#t+1] = w end return t",
          "*3 a ]- b"},
         {"('a'):find('[a')", "-malformed pattern (missing ']')"}});
}

TEST(lua, json_behaves_like_cjson) {
  check({{R"(return cjson.encode({1, 0.1, 'a/\n\1', {}, {a=cjson.null}, nil, 1e15}))",
          R"([1,0.1,"a\/\n\u0001",{},{"a":null},null,1e+15])"},
         {R"(return cjson.decode('{"a": [1e2, "\\u00e9\\ud83d\\ude00", true]}').a)",
          "*3 :100 é😀 :1"},
         {"cjson.decode('[1,]')", "-Expected value but found T_ARR_END at character 4"},
         {"cjson.decode('\"\\\\ud800\"')", "-invalid unicode escape code at character 2"},
         {"cjson.encode({[100]=1})", "-excessively sparse array"},
         {"cjson.encode_invalid_numbers('null') return cjson.encode(0/0)", "null"},
         {"cjson.encode(0/0)", "-must not be NaN or Inf"}});
}

TEST(lua, binary_formats_match_cmsgpack_and_struct) {
  const std::string hex = kHex;
  check({{hex + "return hex(cmsgpack.pack({1, -33, 300, 0.5, 0.1, 'a', {b=true}}))",
          "9701d0dfcd012cca3f000000cb3fb999999999999aa16181a162c3"},
         {"return {cmsgpack.unpack_limit(cmsgpack.pack(-70000, {2^40}, 3), 2)}",
          "*3 :15 :-70000 *1 :1099511627776"},
         {"cmsgpack.unpack('\\221\\255\\255\\255\\255')", "-Missing bytes in input."},
         {hex + "return hex(struct.pack('>!4bi2sd', -1, 258, 'a', 1))",
          "ff000102610000003ff0000000000000"},
         {"return {struct.unpack('dLc0', struct.pack('dLc0', 5, 2, 'ab'))}", "*3 :5 ab :19"},
         {"struct.unpack('bc0', '\\255')", "-data string too short"}});
}

TEST(sandbox, a_script_cannot_escape_the_sandbox) {
  Harness harness;
  for (const char* name : {"package", "require", "io", "debug", "load", "loadfile", "dofile",
                           "print", "module", "newproxy", "setfenv", "getfenv"}) {
    check(harness, {{std::string("return ") + name, "-nonexistent global variable"}});
  }
  check(harness, {{"return {type(string.dump), type(('').dump)}", "*2 nil nil"},
                  {"return {type(os.clock()), type(os.execute)}", "*2 number nil"},
                  {"for name in pairs(os) do return name end", "clock"},
                  {"select(2, pairs(os)).clock = 1", "-readonly table"},
                  {"return select(2, loadstring('\\27Lua', '=x'))",
                   "x:1: unexpected symbol near 'char(27)'"},
                  {"\x1bLua", "-unexpected symbol"},
                  {"return loadstring('return io')()", "-nonexistent global variable"},
                  {"return coroutine.wrap(function() return loadstring('return io')() end)()",
                   "-nonexistent global variable"}});
}

TEST(sandbox, tostring_shows_a_serial_number_instead_of_an_address) {
  check({{"local t = {} return {tostring(t), tostring(type), tostring(t), tostring({})}",
          "*4 table: 0x1 function: 0x2 table: 0x1 table: 0x3"},
         {"return tostring(coroutine.create(function() end))", "thread: 0x4"},
         {"return tostring(setmetatable({}, {__tostring = function() return 'own' end}))", "own"},
         {"return {tostring(nil), tostring(1.5), tostring('a')}", "*3 nil 1.5 a"},
         {"tostring()", "-value expected"}});
}

TEST(sandbox, a_running_script_is_known_with_its_user) {
  static std::string seen;
  struct Observer : state::Yielder {
    bool maybe_yield() override {
      for_each_running_script([](std::string_view hash, std::string_view user) {
        seen = std::string(hash).append(" ").append(user);
      });
      return true;
    }
  } observer;
  Harness harness;
  harness.yielder = &observer;
  harness.access.user = "ada";
  const std::string hash = Harness::shown(harness.run({"script", "load", "for i = 1, 1e5 do end"}));
  seen.clear();
  harness.run({"evalsha", hash, "0"});
  EXPECT_EQ(std::exchange(seen, {}), hash + " ada");
  (void)observer.maybe_yield();
  EXPECT_EQ(seen, "");
}

TEST(sandbox, a_script_cannot_change_what_the_next_one_sees) {
  Harness harness;
  for (const char* script :
       {"a = 1", "redis = 1", "redis.call = 1", "rawset(_G, 'a', 1)", "rawset(string, 'rep', 1)",
        "table.insert(cjson, 1)", "setmetatable(_G, nil)", "getmetatable(_G).__index = {}",
        "getmetatable('').__index.rep = 1", "rawget(_G, 'math').pi = 3",
        "getmetatable('').__call = 1"}) {
    check(harness, {{script, "-Attempt to modify a readonly table"}});
  }
}

TEST(sandbox, scripts_that_provoke_stack_or_integer_overflows_do_not_crash_the_server) {
  EXPECT_TRUE(Harness()
                  .run({"eval", "local t = {} t[1] = t return t", "0"})
                  .ends_with("*1\r\n-ERR reached lua stack limit\r\n"));
  check({{"return unpack({}, -2^31, 2^31 - 1)", "-too many results to unpack"},
         {"return unpack({}, 0, 2^31 - 1)", "-too many results to unpack"},
         {"return bit.tohex(65535, -2^31)", "0000FFFF"},
         {"table.insert({}, -2^31, 1)", "-position out of bounds"},
         {"return string.rep('', 2^31 - 1)", ""},
         {"string.find(('a'):rep(1e5), ('a?'):rep(1e5))", "-pattern too complex"},
         {"cjson.decode_max_depth(1e9) cjson.decode(('['):rep(1e5))", "-too many nested"},
         {"cjson.encode_max_depth(1e9) local t = {} t.t = t cjson.encode(t)", "-excessive nesting"},
         {"cmsgpack.unpack(('\\145'):rep(1e5))", "-stack overflow"},
         {"cmsgpack.unpack(('\\1'):rep(1e5))", "-stack overflow"},
         {"struct.unpack(('b'):rep(1e5), ('b'):rep(1e5))", "-stack overflow"},
         {"struct.pack('>I2147483648', 1)", "-integral size overflow"},
         {"local function f() f() end f()", "-stack overflow"},
         {"local function f() ('a'):gsub('a', f) end f()", "-C stack overflow"},
         {"local function f() coroutine.wrap(f)() end f()", "-C stack overflow"},
         {"return " + std::string(1000, '('), "-too many syntax levels"},
         {"for i = 1, 1e4 do loadstring('return {\"a' .. i .. '\"}', 'name' .. i) end return 1",
          ":1"}});
}

// The heap grows until the hook collects garbage, right after sub() has returned a variable number
// of results. The function then initializes its local variables, at the far end of its frame.
TEST(sandbox, a_garbage_collection_in_the_hook_keeps_the_frame_of_the_running_function) {
  std::string locals = "v0";
  for (int i = 1; i < 190; ++i) {
    locals += ", v" + std::to_string(i);
  }
  check(
      {{"for round = 1, 20 do local s, kept = ('x'):rep(2e4), {} "
        "local function f(i) table.insert(kept, s:sub(i)) local " +
            locals + " end for i = 1, 2000 do f(i) end end return 1",
        ":1"}});
}

TEST(sandbox, every_long_running_operation_can_be_killed_and_is_undone) {
  Harness harness;
  StepLimit step_limit;
  harness.yielder = &step_limit;
  const std::string tree = "local t = {} for i = 1, 15 do t = {t, t, t, t, t, t} end ";
  for (const std::string& script : std::vector<std::string>{
           "while true do end", "while true do pcall(function() while true do end end) end",
           "local function f() while true do end end while true do xpcall(f, f) end",
           "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
           "local function f() return f() end f()", "('a'):rep(120):find(('a-'):rep(9) .. 'b')",
           "('('):rep(1e5):find('%b()')", "('a'):rep(5e7)",
           "local s = ('1'):rep(1e5) for i = 1, 1e5 do local n = s + 0 end",
           "local t = {('a'):rep(7000):byte(1, -1)} for i = 1, 50 do table.sort(t) end",
           "local t = {('a'):rep(7000):byte(1, -1)} for i = 1, 300 do table.concat(t) end",
           "local s = ('\\0'):rep(1e4) for i = 1, 100 do local is_less = s < s end",
           "local s = ('\\0'):rep(1e4) for i = 1, 100 do table.sort({s, s}) end",
           "for i = 1, 200 do table.insert({}, -5e3, 1) end",
           "loadstring('return ' .. ('a and '):rep(1e4) .. 'a')", tree + "cjson.encode(t)",
           tree + "cmsgpack.pack(t)", tree + "return t"}) {
    step_limit.left = 100;
    check(harness, {{"redis.call('set', 'a', 1); " + script, "-was stopped"}});
    EXPECT_EQ(harness("get a"), "_") << script;
  }
}

TEST(sandbox, memory_is_limited_but_garbage_does_not_count) {
  Harness harness;
  const std::string large = "redis.call('set', 'a', 1) local s = ('a'):rep(1e3):rep(4e3) ";
  check(harness, {{large + "while true do pcall(function() s = s .. s end) end", "-OOM"},
                  {large + "return {s, s, s, s}", "-TOOLARGE"},
                  {large + "local e = {err=s} return {e, e, e, e}", "-TOOLARGE"}});
  EXPECT_EQ(harness("get a"), "_");
  check(harness, {{large + "for i = 1, 40 do local copy = s .. i end return 1", ":1"},
                  {large + "redis.call('del', s, s, s, s)", "-TOOLARGE"}});
}

TEST(sandbox, lua_state_is_isolated_per_user_and_scripts_obey_the_acl) {
  Harness harness;
  harness.run(
      {"function", "load",
       "#!lua name=a\nlocal n = 0 redis.register_function('f', function() n = n + 1 return n "
       "end)"});
  EXPECT_EQ(harness("fcall f 0"), ":1");
  EXPECT_EQ(harness("fcall f 0"), ":2");
  harness.access = {
      .user = "other", .is_restricted_to_grants = true, .grants = {{"k", kReadWrite}}};
  EXPECT_EQ(harness("fcall f 0"), ":1");
  check(harness,
        {{"return redis.call('set', 'k', 1)", "+OK"},
         {"redis.call('set', 'a', 1)", "-can't access at least one of the keys"},
         {"return {redis.acl_check_cmd('get', 'k'), redis.acl_check_cmd('get', 'a')}", "*2 :1 _"}});
}

}  // namespace
}  // namespace quorate::redis
