// SPDX-License-Identifier: Apache-2.0
// Fuzz targets for Lua scripts, and for the inputs of our own Lua libraries.
#include "redis/harness_test.h"
#include "test/fuzz/input_test.h"

namespace quorate::fuzz {
namespace {

constexpr std::string_view kLuaExamples[] = {
    "return {ARGV[1]:find(ARGV[2], 2)}",
    "return {ARGV[1]:gsub(ARGV[2], '%1%0')}",
    "for a, b in ARGV[1]:gmatch(ARGV[2]) do redis.call('rpush', 'a', a) end",
    "return cjson.encode(cjson.decode(ARGV[1]))",
    "return cmsgpack.pack(cmsgpack.unpack(ARGV[1]))",
    "return struct.pack(ARGV[1], struct.unpack(ARGV[1], ARGV[2], 1))",
    "return loadstring(ARGV[1], ARGV[2])()",
    "redis.setresp(3) return {redis.pcall(unpack(ARGV, 1, 2))}",
    "local t = {3, 1} table.insert(t, 1, 2) table.sort(t) return table.concat(t, ('-'):rep(2), 1, "
    "3)",
    "return coroutine.wrap(function() return {map={[bit.tohex(1, 4)]={double=1.5}}} end)()",
    "#!lua name=a\nredis.register_function{function_name='f', callback=function(k, a) return a "
    "end}",
};

struct LimitedYielder : state::Yielder {
  bool maybe_yield() override { return --left > 0; }
  int left = 0;
};

void run_lua(Input& input) {
  redis::Harness harness;
  LimitedYielder yielder;
  harness.yielder = &yielder;
  while (!input.empty()) {
    yielder.left = 100;
    harness.is_resp3 = input.flag();
    const std::string source = input.changed(input.one_of(kLuaExamples));
    std::vector<std::string> words = {"eval", source, "0", std::string(input.bytes(60)),
                                      std::string(input.bytes(60))};
    if (source.starts_with("#!lua name")) {
      harness.run({"function", "load", "replace", source});
      words[0] = "fcall";
      words[1] = "f";
    }
    const std::string reply = harness.run(words);
    std::string_view rest = reply;
    int64_t missing = 1;
    for (redis::ReplyElement element; missing > 0 && consume_element(rest, element); --missing) {
      missing += element.kind == '%'                          ? 2 * element.number
                 : element.kind == '*' || element.kind == '~' ? element.number
                                                              : 0;
    }
    ASSERT(missing == 0 && rest.empty(), "a script has exactly one reply");
    ASSERT(!::testing::Test::HasFailure(), "the replica is equal");
  }
}

}  // namespace

std::span<const Target> script_targets() {
  static constexpr Target kTargets[] = {{"lua", run_lua}};
  return kTargets;
}

}  // namespace quorate::fuzz
