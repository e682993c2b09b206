// SPDX-License-Identifier: Apache-2.0
// Tests of the budget of Redis commands, with small limits.
#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "kv/machine/state.h"
#include "redis/lua/lua.h"

namespace quorate::kv {
namespace {

class RedisBudgetTest : public ::testing::Test {
 protected:
  static constexpr redis::WorkBudget kSteps{.steps = 50'000};
  static constexpr redis::WorkBudget kMemory{.memory_bytes = 256 * 1024};
  static constexpr auto kAtomic = kv::RedisBatch::Kind::kAtomic;

  class CountingYielder final : public Yielder {
   public:
    bool maybe_yield() override { return ++count > 0; }
    uint64_t count = 0;
  };

  // The replicas differ in everything that must not affect the state: the hash seed, yielding, and
  // whether they produce answers.
  void start(redis::WorkBudget budget) {
    leader.emplace(State::Options{.make_interpreter = redis::make_lua, .budget = budget});
    follower.emplace(State::Options{.budget = budget});
  }

  static std::string times(size_t count, const std::string& text) {
    std::string all;
    for (size_t done = 0; done < count; ++done) {
      all += text;
    }
    return all;
  }
  static std::string numbered(size_t count, const std::string& before) {
    std::string all;
    for (size_t number = 0; number < count; ++number) {
      all += before + std::to_string(number);
    }
    return all;
  }

  // Spaces separate arguments, and semicolons separate commands. Returns the replies or the error.
  std::string run(std::string_view text, kv::RedisBatch batch = {}) {
    std::string commands;
    std::vector<std::string_view> words;
    for (size_t begin = 0, end = 0; begin < text.size(); begin = end + 1) {
      end = std::min(text.find_first_of(" ;", begin), text.size());
      words.push_back(text.substr(begin, end - begin));
      if (end == text.size() || text[end] == ';') {
        redis::append_command(std::exchange(words, {}), commands);
      }
    }
    batch.commands = commands;
    std::string body;
    kv::encode(batch, body);
    index = shares_entry ? index : index.next();
    const ApplyContext context{
        .at = Stamp::from_millis(1'000), .index = index, .yielder = &yielder};
    if (batch.is_speculative) {
      SpeculationResult result;
      leader->begin_speculation();
      leader->speculate(body, context, result);
      leader->end_speculation(nullptr);
      body = result.command;
    }
    std::string bytes;
    EXPECT_TRUE(leader->apply(body, context, &bytes));
    EXPECT_TRUE(follower->apply(body, {.at = context.at, .index = index}, nullptr));
    EXPECT_EQ(leader->digest(), follower->digest());
    const Answer answer = decode_answer(bytes);
    if (const auto* const status = std::get_if<Status>(&answer)) {
      return "-" + std::string(info_of(status->code()).resp_prefix) + " " + status->message();
    }
    return std::string(std::get<RedisBatchResult>(answer).replies);
  }

  void expect_refusal(std::string_view resource, const std::string& text,
                      const kv::RedisBatch& as = {}) {
    SCOPED_TRACE(text.substr(0, 60));
    const uint64_t digest = leader->digest();
    const std::string reply = run(text, as);
    EXPECT_TRUE(reply.starts_with("-TOOLARGE the request needs too much " + std::string(resource)))
        << reply.substr(0, 200);
    EXPECT_EQ(leader->digest(), digest);
    leader->check_invariants();
  }

  uint64_t steps_of(const std::string& text, uint8_t level = 1) {
    const uint64_t before = leader->steps();
    EXPECT_FALSE(run(text, {.kind = kAtomic, .level = level}).starts_with('-'))
        << text.substr(0, 60);
    return leader->steps() - before;
  }

  std::optional<MachineAdapter<State>> leader;
  std::optional<MachineAdapter<State>> follower;
  CountingYielder yielder;
  Index index;
  bool shares_entry = false;
};

TEST_F(RedisBudgetTest, a_command_that_exceeds_its_step_budget_is_undone) {
  start(kSteps);
  run("zadd z" + numbered(500, " 1 m"));
  run("sadd s" + numbered(500, " m"));
  run("set text " + times(4'000, "0"));
  run("pfadd sketch a");
  EXPECT_EQ(run("zunionstore d 2 z z"), ":500\r\n");
  expect_refusal("work", "zunionstore d 100" + times(100, " z"));
  expect_refusal("work", "zinterstore d 100" + times(100, " z"));
  expect_refusal("work", "sort s alpha" + times(100, " get #") + " store d");
  expect_refusal("work", "lcs text text len");
  expect_refusal("work", "bitop xor d" + times(1'000, " text"));
  expect_refusal("work", "bitop diff d" + times(1'000, " text"), {.level = 2});
  expect_refusal("work", "bitop one d" + times(1'000, " text"), {.level = 2});
  expect_refusal("work", "pfmerge merged" + times(1'000, " sketch"));
  expect_refusal("work", "rpush l" + times(30'000, " x"));
  expect_refusal("work", "keys *" + times(4'000, "?") + times(3, ";keys *" + times(4'000, "?")),
                 {.kind = kAtomic});
}

// The library pottery tests the members of a HyperLogLog in this way.
TEST_F(RedisBudgetTest, only_the_budget_limits_the_small_copies_of_a_transaction) {
  const std::string probes = times(5'000, "copy sketch probe;pfadd probe m7;unlink probe;");
  start({});
  run("pfadd sketch" + numbered(5'000, " m"));
  EXPECT_TRUE(run(probes, {.kind = kAtomic}) == times(5'000, ":1\r\n:0\r\n:1\r\n"));
  start(kMemory);
  run("pfadd sketch" + numbered(5'000, " m"));
  expect_refusal("memory", probes, {.kind = kAtomic});
}

TEST_F(RedisBudgetTest, the_commands_of_a_transaction_or_a_script_share_one_step_budget) {
  start(kSteps);
  run("set text " + times(300, "0"));
  EXPECT_EQ(run("lcs text text len"), ":300\r\n");
  expect_refusal("work", "set a 1" + times(10, ";lcs text text len"), {.kind = kAtomic});
  const std::string script =
      "redis.call('set','a',1)for\ti=1,10\tdo\tredis.pcall('lcs','text','text')end";
  expect_refusal("work", "eval " + script + " 0", {.is_speculative = true});
}

TEST_F(RedisBudgetTest, a_script_that_catches_the_error_of_the_budget_cannot_call_another_command) {
  start(kSteps);
  run("set text " + times(300, "0"));
  const std::string script = "for\ti=1,10\tdo\tredis.pcall('lcs','text','text')end\terror('end')";
  expect_refusal("work", "eval " + script + " 0", {.is_speculative = true});
}

TEST_F(RedisBudgetTest, undo_records_count_against_the_memory_limit_of_a_command) {
  start(kMemory);
  run("rpush l " + times(20'000, "x"));
  EXPECT_EQ(run("copy l d replace;copy l d replace", {.kind = kAtomic}), ":1\r\n:1\r\n");
  expect_refusal("memory", times(20, "copy l d replace;"), {.kind = kAtomic});
  const std::string name = times(4'096, "n");
  run("xadd x 0-1 f v;xgroup create x " + name + " 0");
  expect_refusal("memory", "xclaim x " + name + " c 0" + times(100, " 0-1") + " force justid");
}

TEST_F(RedisBudgetTest, data_that_a_command_adds_counts_against_its_memory_limit) {
  start(kMemory);
  const std::string name = times(4'096, "n");
  run(times(100, "xadd x * f v;") + "xgroup create x " + name + " 0");
  expect_refusal("memory", "xreadgroup group " + name + " " + name + " streams x >");
}

TEST_F(RedisBudgetTest, temporary_buffers_count_against_the_memory_limit_until_the_command_ends) {
  start(kMemory);
  run("set value " + times(10'000, "x"));
  run("rpush few" + times(10, " value") + ";rpush many" + times(100, " value"));
  run("zadd z 1 " + times(10'000, "m"));
  EXPECT_EQ(run(times(5, "sort few by * alpha limit 0 0;"), {.kind = kAtomic}), times(5, "*0\r\n"));
  expect_refusal("memory", "sort many by * alpha limit 0 0");
  expect_refusal("memory", "zunion 100" + times(100, " z"));
}

// The same notifications are sent for expired keys, where the machine cannot yield.
TEST_F(RedisBudgetTest, the_cost_of_a_notification_does_not_grow_with_the_patterns) {
  start(kSteps);
  run("_set notify-keyspace-events KEA");
  for (int listener = 1; listener <= 100; ++listener) {
    run("_subscribe " + std::to_string(listener) + " p *" + times(4'000, "?") + " 1");
  }
  EXPECT_EQ(run("set a 1"), "+OK\r\n");
}

TEST_F(RedisBudgetTest, accessing_one_bit_of_a_large_value_is_cheap) {
  start(kSteps);
  run("setbit bits 8000000 1");
  EXPECT_EQ(run(times(1'000, "getbit bits 1;"), {.kind = kAtomic}), times(1'000, ":0\r\n"));
}

TEST_F(RedisBudgetTest,
       a_pipeline_batch_stops_after_a_command_that_nearly_exhausts_the_work_limit) {
  start(kSteps);
  run("set text " + times(620, "0"));  // LCS takes 97% of the steps
  EXPECT_EQ(run(times(30, "set a 1;") + times(100, "lcs text text len;")),
            times(30, "+OK\r\n") + ":620\r\n");
}

TEST_F(RedisBudgetTest, a_command_after_an_expensive_one_in_the_same_log_entry_is_refused) {
  start(kSteps);
  run("set text " + times(300, "0"));
  shares_entry = true;
  EXPECT_EQ(run("lcs text text len"), ":300\r\n");
  EXPECT_TRUE(run("incr n").ends_with(Status(Reason::kOverloaded).message()));
  shares_entry = false;
  EXPECT_EQ(run("incr n"), ":1\r\n");
}

TEST_F(RedisBudgetTest, a_long_sort_yields_while_it_compares_elements) {
  start({});
  run("rpush l" + numbered(4'096, " "));
  yielder.count = 0;
  run("sort l by nosort limit 0 0");
  const uint64_t unsorted = std::exchange(yielder.count, 0);
  run("sort l alpha desc limit 0 0");
  EXPECT_GT(yielder.count, unsorted + 50);
}

// The charges decide whether a command is undone, so an optimization must not change them.
TEST_F(RedisBudgetTest, optimized_commands_are_charged_a_fixed_number_of_work_steps) {
  start({});
  run("setrange string 5000 x;sadd few m1 m50 other;sadd small" + numbered(100, " m") +
      ";sadd large" + numbered(200, " m"));
  const std::pair<std::string, uint64_t> charges[] = {
      {"bitcount string", 47},
      {"bitcount string 3 4106", 40},
      {"bitcount string 8185 16450 bit", 16},
      {"keys *", 20},
      {"zinter 3 small large small", 2192},
      {"zdiff 4 large few missing small", 3428},
      {"zintercard 3 small few small limit 1", 452}};
  for (const auto& [command, steps] : charges) {
    yielder.count = 0;  // it is called once in 256 steps
    run(times(256, command + ";"), {.kind = kAtomic});
    EXPECT_EQ(yielder.count, steps) << command;
  }
}

TEST_F(RedisBudgetTest, each_transaction_of_a_pipeline_has_one_budget_for_all_its_commands) {
  for (const bool is_speculative : {false, true}) {
    start(kSteps);
    run("setrange large 1000000 x");
    const std::string costly = "incr n;" + times(100, "digest large;");
    // Behind another transaction, it is undone without a reply, and the sender repeats it.
    std::string replies =
        run("incr n;" + costly,
            {.is_speculative = is_speculative, .level = 5, .transactions = {{0, 1}, {1, 102}}});
    EXPECT_EQ(replies, ":1\r\n");
    replies =
        run(costly, {.is_speculative = is_speculative, .level = 5, .transactions = {{0, 101}}});
    EXPECT_TRUE(replies.starts_with("-TOOLARGE the request needs too much work")) << replies;
    EXPECT_EQ(run("get n"), "$1\r\n1\r\n");
    leader->check_invariants();
  }
}

TEST_F(RedisBudgetTest, a_digest_is_charged_by_the_size_of_the_stored_value) {
  start(kSteps);
  run("set small v;setrange large 1000000 x");
  const kv::RedisBatch transaction{.kind = kAtomic, .level = 2};
  EXPECT_TRUE(run(times(100, "digest small;"), transaction).starts_with("$16"));
  for (const char* const command : {"digest large;", "delex large ifdeq 0123456789abcdef;",
                                    "set large v ifdeq 0123456789abcdef;"}) {
    expect_refusal("work", times(100, command), transaction);
  }
}

TEST_F(RedisBudgetTest, common_writes_cost_the_same_fixed_steps_alone_and_in_a_batch) {
  const std::pair<std::string, uint64_t> charges[] = {{"set k " + times(64, "v"), 4799},
                                                      {"set k v ex 100", 4400},
                                                      {"incr n", 4400},
                                                      {"hset h f v", 4600},
                                                      {"lpush l element", 6600},
                                                      {"zadd z incr 1 m", 5399},
                                                      {"xadd x * f v", 6496},
                                                      {"set k v;expire k 9;del k", 14000}};
  for (const auto& [command, steps] : charges) {
    start({});
    EXPECT_EQ(steps_of(times(200, command + ";")), steps) << command;
    start({});
    uint64_t alone = 0;
    for (int count = 0; count < 200; ++count) {
      alone += steps_of(command);
    }
    EXPECT_EQ(alone, steps) << command;
  }
}

TEST_F(RedisBudgetTest, a_part_of_a_string_costs_the_same_whatever_the_size_of_the_string) {
  start({});
  const std::string commands =
      "append k x;setrange k 70 x;setbit k 9 1;bitfield k incrby u32 99 1;expire k 9;persist k;"
      "getrange k 5 9;strlen k;bitcount k 0 9";
  run("setrange k 10000 x");
  const uint64_t steps = steps_of(commands);
  run("del k;setrange k 1000000 x");
  EXPECT_EQ(steps_of(commands), steps);
}

TEST_F(RedisBudgetTest, the_metadata_in_the_record_of_a_key_does_not_affect_a_charge) {
  start({});
  for (size_t size = 1; size <= kWorkPerStep; ++size) {
    run("set a " + times(size, "v") + ";set b " + times(size, "v") + " ex 100");
    EXPECT_EQ(steps_of("del a"), steps_of("del b")) << size;
  }
}

TEST_F(RedisBudgetTest, a_claim_and_a_trim_do_not_visit_every_pending_entry) {
  start({});
  steps_of(times(1'000, "xadd x 1-* f v;"));
  for (int number = 0; number < 20; ++number) {
    const std::string group = std::to_string(number);
    steps_of("xgroup create x " + group + " 0;xreadgroup group " + group + " c claim 0 streams x >",
             2);
  }
  EXPECT_LT(steps_of("xreadgroup group 0 d claim 0 count 1 streams x >", 2), 1'000u);
  EXPECT_LT(steps_of("xtrim x maxlen 0 acked", 2), 10'000u);
}

TEST_F(RedisBudgetTest, a_transaction_of_100000_sets_fits_a_tenth_of_the_budget) {
  start({redis::WorkBudget().steps / 10, redis::WorkBudget().memory_bytes / 10});
  const std::string value(64, 'v');
  std::string text;
  for (int number = 100'000; number < 200'000; ++number) {
    text += "set twenty-byte-k:" + std::to_string(number) + " " + value + ";";
  }
  EXPECT_TRUE(run(text, {.kind = kAtomic}) == times(100'000, "+OK\r\n"));
}

}  // namespace
}  // namespace quorate::kv
