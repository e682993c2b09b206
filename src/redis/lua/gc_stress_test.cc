// SPDX-License-Identifier: Apache-2.0
// Collects garbage at every opportunity, so that valgrind sees each use of memory that a collection
// may free. The sanitizers cannot do that, because the Lua library is not compiled with them.
//
// The generated scripts below always run in this mode, and QUORATE_GC_STRESS=1 turns it on for all
// other tests of this program. The linker redirects the sandbox's calls of lua_sethook() here.
#include <cstdlib>

#include "base/format.h"
#include "base/prng.h"
#include "redis/harness_test.h"
#include "redis/lua/job.h"
#include "testing/seed.h"

extern "C" int __real_lua_sethook(lua_State* lua, lua_Hook hook, int mask, int count);

namespace quorate::redis::lua {

class GcStress {
 public:
  static inline bool is_enabled = std::getenv("QUORATE_GC_STRESS") != nullptr;

  // Makes the sandbox collect before every instruction, and Lua itself wherever it may.
  static int set_hook(lua_State* lua, int mask, int count) {
    Sandbox& sandbox = Sandbox::of(lua);
    const bool is_affordable = sandbox.bytes() < kStressedBytesMax &&
                               sandbox.running_script().call.context.lua_steps < kStressedStepsMax;
    lua_gc(lua, LUA_GCSETPAUSE, is_affordable ? 0 : LUAI_GCPAUSE);
    lua_gc(lua, LUA_GCSETSTEPMUL, is_affordable ? 0 : LUAI_GCMUL);  // 0: a step is a whole cycle
    if (is_affordable) {
      sandbox.gc_threshold_bytes_ = 0;
    }
    return __real_lua_sethook(lua, hook, mask, is_affordable ? 1 : count);
  }

 private:
  // A script with a large heap, or one that has run for about 1,000 instructions, continues with
  // the normal collector. Otherwise, the tests of the limits would take days.
  static constexpr size_t kStressedBytesMax = 256 * 1024;
  static constexpr uint64_t kStressedStepsMax = 500'000;

  static void hook(lua_State* lua, lua_Debug* event) {
    Sandbox::hook(lua, event);
    lua_sethook(lua, Sandbox::hook, lua_gethookmask(lua), lua_gethookcount(lua));
  }
};

extern "C" int __wrap_lua_sethook(lua_State* lua, lua_Hook hook, int mask, int count) {
  if (GcStress::is_enabled) {
    return GcStress::set_hook(lua, mask, count);
  }
  return __real_lua_sethook(lua, hook, mask, count);
}

namespace {

// Each expression yields a string first. `$` stands for another expression, and `@` for a
// declaration of up to 190 local variables, which enlarges the frame of its function.
constexpr std::string_view kExpressionForms[] = {
    "$ .. $",
    "($):rep(2):sub(2, 40)",
    "($):gsub('%w', function(c) @ return c:upper() end)",
    "($):gsub('(a)(.)', {a = $})",
    "(($) .. 'x'):gmatch('.+')()",
    "('%s-%d'):format($, #($))",
    "table.concat({$, ($)}, ',')",
    "string.char(($):byte(1, 30))",
    "select(2, pcall(error, ($), 0))",
    "select(2, xpcall(function() @ error({$}) end, function(e) @ return e[1] end))",
    "(function(...) local all = {...} @ return unpack(all) end)($)",
    "(function() local t = {} table.insert(t, ($):sub(2)) @ return t[1] end)()",
    "(function(s) local function f(n) if n == 0 then return s end return (f(n - 1)) end "
    "local kept = {f(9)} @ return kept[1] end)($)",
    "(function(t) table.sort(t, function(a, b) @ return a < b end) return t[1] end)({$, 'm'})",
    "coroutine.wrap(function(...) local all = {...} @ coroutine.yield(all[1], $) end)($)",
    "setmetatable({}, {__index = function(_, key) @ return key .. $ end})[$]",
    "tostring(setmetatable({}, {__tostring = function() @ return $ end}))",
    "loadstring('return ...')($)",
    "cjson.decode(cjson.encode({a = {$}})).a[1]",
    "cmsgpack.unpack(cmsgpack.pack({{$}}))[1][1]",
    "struct.unpack('I2c0', struct.pack('I2c0', 1, $ .. 'x'))",
    "redis.call('echo', ($))",
    "redis.pcall('nothing', ($)).err",
    "redis.sha1hex(($))",
};

std::string generate_expression(Prng& prng, int depth) {
  if (depth == 0) {
    return str_format("ARGV[{}]", 1 + prng.below(2));
  }
  std::string text;
  for (const char c : kExpressionForms[prng.below(std::size(kExpressionForms))]) {
    if (c == '$') {
      text += generate_expression(prng, depth - 1);
    } else if (c == '@') {
      text += "local v";
      for (uint64_t left = prng.below(190); left > 0; --left) {
        text += ", v";
      }
      text += ";";
    } else {
      text += c;
    }
  }
  return text;
}

TEST(gc_stress, generated_scripts_reply_the_same_if_garbage_is_collected_at_every_opportunity) {
  const bool was_enabled = GcStress::is_enabled;
  Prng prng(testing::seed(1));
  for (int left = was_enabled ? 300 : 30; left > 0; --left) {
    const std::string script = str_format("return ({})", generate_expression(prng, 3));
    const auto run = [&script](bool is_stressed) {
      GcStress::is_enabled = is_stressed;
      return Harness().run({"eval", script, "0", "banana", "a b"});
    };
    const std::string expected = run(false);
    EXPECT_TRUE(expected.starts_with('$')) << script << "\n" << expected;
    EXPECT_EQ(run(true), expected) << script;
  }
  GcStress::is_enabled = was_enabled;
}

}  // namespace
}  // namespace quorate::redis::lua
