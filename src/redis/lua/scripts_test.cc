// SPDX-License-Identifier: Apache-2.0
// Tests of the script and function commands, which need a Lua interpreter.
#include "redis/harness_test.h"

namespace quorate::redis {
namespace {

std::string ask(Harness& harness, const std::vector<std::string>& words) {
  return Harness::shown(harness.run(words));
}

std::string library(const std::string& name, const std::string& function, const std::string& body) {
  return "#!lua name=" + name + "\nredis.register_function('" + function +
         "', function(keys, args) " + body + " end)";
}

const std::string kHashOfOne = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

TEST(scripts, the_replicated_state_decides_whether_a_script_exists) {
  Harness harness;
  EXPECT_EQ(ask(harness, {"eval", "return 1", "0"}), ":1");
  EXPECT_EQ(harness("evalsha " + upper_case(kHashOfOne) + " 0"), ":1");
  EXPECT_EQ(harness("script exists a " + kHashOfOne), "*2 :0 :1");
  EXPECT_EQ(harness("script flush"), "+OK");
  EXPECT_TRUE(harness("evalsha " + kHashOfOne + " 0").starts_with("-NOSCRIPT"));
  EXPECT_EQ(ask(harness, {"script", "load", "return 1"}), kHashOfOne);
  const uint64_t digest = harness.leader.digest();
  EXPECT_EQ(harness("evalsha_ro " + kHashOfOne + " 0"), ":1");
  EXPECT_TRUE(harness("eval ( 0").starts_with("-ERR Error compiling script"));
  EXPECT_EQ(harness.leader.digest(), digest);
}

TEST(scripts, script_exists_reports_only_scripts_that_were_loaded_into_all_partitions) {
  Harness harness;
  harness.access.end_slot = kSlots / 2;
  harness.run({"eval", "return 1", "0"});
  EXPECT_EQ(harness("script exists " + kHashOfOne), "*1 :0");
  harness.run({"script", "load", "return 1"});
  EXPECT_EQ(harness("script exists " + kHashOfOne), "*1 :1");
}

TEST(scripts, the_oldest_scripts_cached_by_eval_are_evicted_first) {
  Harness harness;
  harness.checks_invariants = false;
  const std::string source(7'000'000, ' ');
  const auto put = [&](char digit, const char* kind) {
    return ask(harness, {"_script", std::string(40, digit), source, kind});
  };
  for (const char digit : std::string_view("0123456789")) {
    EXPECT_EQ(put(digit, digit == '1' || digit == '2' ? "eval" : "load"), "+OK");
  }
  EXPECT_EQ(ask(harness, {"script", "exists", std::string(40, '0'), std::string(40, '1'),
                          std::string(40, '2')}),
            "*3 :1 :0 :1");
  EXPECT_EQ(put('a', "load"), "+OK");
  EXPECT_TRUE(put('b', "load").starts_with("-OOM"));
}

TEST(scripts, a_script_error_keeps_earlier_writes_but_not_the_selected_database) {
  Harness harness;
  EXPECT_TRUE(
      ask(harness, {"eval", "redis.call('select', 1) redis.call('set', 'a', 1) error()", "0"})
          .starts_with("-ERR nil script"));
  EXPECT_EQ(harness("get a"), "_");
  harness.db = 1;
  EXPECT_EQ(harness("get a"), "1");
}

TEST(scripts, script_flags_and_read_only_commands_forbid_writes) {
  Harness harness;
  const std::string write = "return redis.pcall('set', 'a', 1)";
  const std::string refused = "-ERR Write commands are not allowed from read-only scripts.";
  EXPECT_EQ(ask(harness, {"eval_ro", write, "0"}), refused);
  EXPECT_EQ(ask(harness, {"eval", "#!lua flags=allow-oom,no-writes\n" + write, "0"}), refused);
  EXPECT_EQ(ask(harness, {"eval_ro", "#!lua\nreturn 1", "0"}),
            "-ERR Can not execute a script with write flag using *_ro command.");
  EXPECT_EQ(ask(harness, {"eval", "#!lua flags=x\n", "0"}),
            "-ERR Unexpected flag in script shebang: x");
  EXPECT_EQ(ask(harness, {"eval", "#!lua\n" + write, "0"}), "+OK");
}

TEST(functions, a_library_is_replaced_as_a_whole_or_not_at_all) {
  Harness harness;
  EXPECT_EQ(ask(harness, {"function", "load", library("a", "f", "return {keys, args}")}), "a");
  EXPECT_EQ(ask(harness, {"function", "load", library("b", "g", "return 2")}), "b");
  EXPECT_EQ(ask(harness, {"function", "load", library("a", "h", "")}),
            "-ERR Library 'a' already exists");
  EXPECT_EQ(ask(harness, {"function", "load", "replace", library("a", "g", "")}),
            "-ERR Function g already exists");
  EXPECT_EQ(harness("fcall F 1 k v"), "*2 *1 k *1 v");
  EXPECT_EQ(ask(harness, {"function", "load", "replace", library("a", "h", "return 3")}), "a");
  EXPECT_EQ(harness("fcall f 0"), "-ERR Function not found");
  EXPECT_EQ(harness("function list libraryname A*"),
            "*1 *6 library_name a engine LUA functions *1 *6 name h description _ flags *0");
  harness.access.end_slot = kSlots / 2;
  const std::string dump = harness("function dump");
  EXPECT_EQ(harness("function delete b"), "+OK");
  EXPECT_EQ(harness("fcall g 0"), "-ERR Function not found");
  EXPECT_EQ(ask(harness, {"function", "restore", dump}), "-ERR Library a already exists");
  EXPECT_TRUE(ask(harness, {"function", "restore", dump + "x", "flush"}).starts_with("-ERR DUMP"));
  EXPECT_EQ(ask(harness, {"function", "restore", dump, "flush"}), "+OK");
  EXPECT_EQ(harness("fcall g 0"), ":2");
}

TEST(functions, a_library_can_register_functions_only_during_function_load) {
  Harness harness;
  const auto load = [&](const std::string& code) {
    return ask(harness, {"function", "load", "#!lua name=a\n" + code});
  };
  EXPECT_TRUE(load("redis.call('ping')").ends_with("nonexistent global variable 'call'"));
  EXPECT_TRUE(load("while true do end").ends_with("FUNCTION LOAD timeout"));
  EXPECT_EQ(load(""), "-ERR No functions registered");
  EXPECT_EQ(load("local r = redis r.register_function{function_name='f', flags={'no-writes'}, "
                 "callback=function() r.register_function('g', type) end}"),
            "a");
  EXPECT_TRUE(
      harness("fcall_ro f 0").starts_with("-ERR redis.register_function can only be called"));
}

}  // namespace
}  // namespace quorate::redis
