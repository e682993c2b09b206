// SPDX-License-Identifier: Apache-2.0
#include "server/services/kv_work.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <string>
#include <utility>
#include <vector>

#include "kv/client/api.h"
#include "kv/machine/state.h"
#include "node/request/pacer.h"
#include "service/cache/kv_rule.h"

namespace quorate::server {
namespace {

class Time final : public env::Clock, public env::Timer {
 public:
  [[nodiscard]] Instant now() const override { return now_; }
  [[nodiscard]] Stamp wall() const override { return Stamp::from_millis(1'000); }
  env::TimerId start(Instant, Callback callback) override {
    started_.push_back(std::move(callback));
    return env::TimerId::kNone;
  }
  void cancel(env::TimerId) override {}
  void defer(Callback callback) override { callback(); }
  void post(Callback callback) override { callback(); }

  void advance(Duration by) {
    now_ = now_ + by;
    for (Callback& callback : std::exchange(started_, {})) {
      callback();
    }
  }

 private:
  Instant now_ = Instant() + Duration::seconds(1);
  std::vector<Callback> started_;
};

// A node with a pacer and one group, which another node leads. The leader applies the commands when
// answer() is called.
class SlowNode final : public state::Proposer, private node::LargeRequestPacer::Delegate {
 public:
  explicit SlowNode(Time& time) : context_(time, time, options_) {
    options_.cost_estimators = kv_cost_estimators();
    options_.cache.rules.add(state::ServiceId::kKv, service::cache::kv_caching_rule());
  }

  void propose(const state::Command& command, state::Done done) override {
    if (!pacer_.try_defer(command, done)) {
      waiting.emplace_back(command.body, std::move(done));
    }
  }
  void query(const state::Query& query, state::Done done) override {
    if (!pacer_.try_defer(query, done)) {
      reading.emplace_back(query.body, std::move(done));
    }
  }
  state::LocalReadView read_local(GroupId group, state::ServiceId service,
                                  state::ReadMode) override {
    return peek(group, service, true);
  }
  [[nodiscard]] uint32_t groups() const override { return 1; }
  [[nodiscard]] GroupId group_of_slot(uint16_t) const override { return GroupId(1); }

  void answer() {
    for (auto& [body, done] : std::exchange(waiting, {})) {
      std::string answer;
      ASSERT_TRUE(machine->apply(body, {Stamp::from_millis(1'000), ++index}, &answer));
      done(Status::success(), answer, {});
    }
  }

  void answer_reads() {
    for (auto& [body, done] : std::exchange(reading, {})) {
      std::string answer;
      machine->query(body, Stamp::from_millis(1'000), answer);
      done(Status::success(), answer, {});
    }
  }

  std::vector<std::pair<std::string, state::Done>> waiting;
  std::vector<std::pair<std::string, state::Done>> reading;
  std::unique_ptr<state::AnyMachine> machine = state::make_machine_adapter<kv::State>();
  Index index;
  bool is_occupied = false;
  Duration shortest_timeout = Duration::seconds(60);

 private:
  [[nodiscard]] bool is_leader(GroupId) const override { return false; }
  state::LocalReadView peek(GroupId, state::ServiceId, bool must_rest) override {
    return {must_rest && is_occupied ? nullptr : machine.get(), Stamp::from_millis(1'000), {}};
  }
  void resume_request(std::unique_ptr<node::ForwardedRequest> request) override {
    shortest_timeout = std::min(shortest_timeout, request->deadline - context_.clock.now());
    (request->kind == node::ForwardKind::kCommand ? waiting : reading)
        .emplace_back(request->body, std::move(request->done));
  }

  node::Options options_;
  node::Context context_;
  node::LargeRequestPacer pacer_{context_, *this};
};

class KvPacingTest : public ::testing::Test {
 protected:
  KvPacingTest() { keys_.set_partitions({}, {GroupId(1)}); }

  template <class Single>
  void write(const Single& command) {
    keys_.write(command, {}, [this](const auto& result, const auto&) {
      EXPECT_TRUE(result.ok()) << result.status().to_string();
      ++done_;
    });
  }

  Time time_;
  SlowNode node_{time_};
  kv::Api keys_{node_};
  int done_ = 0;
};

TEST_F(KvPacingTest, small_commands_that_copy_a_large_value_are_proposed_one_at_a_time) {
  write(kv::Put{.key = "big", .value = std::string(limits::kValueBytesMax - 10, 'x')});
  node_.answer();
  time_.advance(Duration::seconds(1));
  std::string create_index;  // with an index, an append copies the whole value
  kv::encode(kv::Command(kv::CreateIndex{.index = "ages", .path = "age"}), create_index);
  ASSERT_TRUE(node_.machine->apply(create_index, {}, nullptr));
  write(kv::Append{.key = "big", .value = "1"});
  write(kv::Append{.key = "big", .value = "2"});
  write(kv::Touch{.key = "big", .expiration = kv::Expiration::with_ttl(Duration::seconds(9))});
  write(kv::Append{.key = "small", .value = "3"});
  keys_.txn({.then = {kv::Get{.key = "big"}}}, {},
            [this](const auto& result, const auto&) { done_ += result.ok(); });
  EXPECT_EQ(node_.waiting.size(), 2u) << "the first one, and the small one";
  for (int step = 0; step < 4; ++step) {
    node_.answer();
    time_.advance(Duration::millis(50));
  }
  EXPECT_EQ(done_, 6);
  const kv::State* const state = state::machine_cast<kv::State>(node_.machine.get());
  EXPECT_TRUE(state->get({}, "big", {}).value.ends_with("x12"));
}

TEST_F(KvPacingTest, redis_commands_that_copy_a_large_value_are_throttled) {
  write(kv::Put{.key = "big", .value = std::string(limits::kValueBytesMax - 10, 'x')});
  node_.answer();
  node_.is_occupied = true;
  // Sends the command twice. If it is heavy, the second one has to wait.
  const auto waits = [this](std::vector<std::string_view> words) {
    time_.advance(Duration::seconds(2));
    std::string commands;
    redis::append_command(words, commands);
    const kv::RedisBatch batch{.commands = commands};
    const bool writes = redis::find_command(words.front())->may_change_state();
    for (int each = 0; each < 2; ++each) {
      const auto ignore = [](const auto&, const auto&) {};
      if (writes) {
        keys_.propose_redis_batch(GroupId(1), batch, {}, ignore);
      } else {
        keys_.query_redis_batch(GroupId(1), batch, {}, ignore);
      }
    }
    const bool has_waited = node_.waiting.size() + node_.reading.size() < 2;
    time_.advance(Duration::seconds(2));
    node_.waiting.clear();
    node_.reading.clear();
    return has_waited;
  };
  EXPECT_FALSE(waits({"APPEND", "big", "x"}));
  EXPECT_FALSE(waits({"SETRANGE", "big", "8000000", "x"}));
  EXPECT_FALSE(waits({"EXPIRE", "big", "9"}));
  EXPECT_FALSE(waits({"GETRANGE", "big", "-9", "-1"}));
  EXPECT_TRUE(waits({"COPY", "big", "copy"}));
  EXPECT_TRUE(waits({"SET", "big", "x", "NX", "GET"}));
  EXPECT_TRUE(waits({"EVAL", "return 1", "1", "big"}));
  EXPECT_TRUE(waits({"SETRANGE", "new", "8000000", "x"}));
  EXPECT_TRUE(waits({"SETBIT", "new", "64000000", "1"}));
  EXPECT_FALSE(waits({"SETBIT", "new", "-1", "1"}));
  EXPECT_FALSE(waits({"APPEND", "small", "x"}));
  EXPECT_FALSE(waits({"DEL", "big"}));
  EXPECT_TRUE(waits({"MGET", "small", "big"}));
  EXPECT_TRUE(waits({"GETRANGE", "big", "0", "-1"}));
  EXPECT_FALSE(waits({"GETRANGE", "big", "5000000", "5000009"}));
  EXPECT_FALSE(waits({"GETBIT", "big", "7"}));
  std::vector<std::string_view> many(100'000, "missing");
  many.front() = "mget";
  EXPECT_TRUE(waits(many)) << "looking up that many keys would block the event loop";
}

TEST_F(KvPacingTest, scans_of_large_values_wait_for_each_other) {
  write(kv::Put{.key = "big", .value = std::string(limits::kValueBytesMax - 10, 'x')});
  write(kv::Put{.key = "small", .value = "x"});
  node_.answer();
  size_t bytes = 0;
  const auto scan = [&](std::string_view begin) {
    keys_.scan({.range = {begin, {}}}, {}, [&](const Result<kv::ScanPage>& page, const auto&) {
      bytes += page->items.back().value.size();
      ++done_;
    });
  };
  done_ = 0;
  for (int client = 0; client < 4; ++client) {
    scan("a");
  }
  scan("small");
  EXPECT_EQ(node_.reading.size(), 3u) << "one that was alone, the first large one, the small one";
  for (int step = 0; step < 3; ++step) {
    node_.answer_reads();
    EXPECT_TRUE(node_.reading.empty());
    time_.advance(Duration::millis(50));
  }
  EXPECT_EQ(done_, 5);
}

TEST_F(KvPacingTest, a_later_write_to_the_same_key_does_not_overtake_a_paced_command) {
  write(kv::Put{.key = "a", .value = std::string(limits::kValueBytesMax, 'x')});
  write(kv::Put{.key = "b", .value = std::string(limits::kValueBytesMax, 'x')});
  write(kv::Put{.key = "b", .value = "last"});
  write(kv::Put{.key = "c", .value = "at once"});
  EXPECT_EQ(node_.waiting.size(), 2u);
  for (int step = 0; step < 3; ++step) {
    node_.answer();
    time_.advance(Duration::millis(50));
  }
  EXPECT_EQ(done_, 4);
  EXPECT_EQ(state::machine_cast<kv::State>(node_.machine.get())->get({}, "b", {}).value, "last");
}

TEST_F(KvPacingTest, a_command_that_could_not_end_in_time_is_refused_before_it_is_sent) {
  const std::string value(limits::kValueBytesMax / 2, 'x');
  std::vector<Code> refusals;
  for (int number = 0; number < 16; ++number) {
    keys_.write(
        kv::Put{.key = std::to_string(number), .value = value}, {},
        [&](const auto& result, const auto&) { refusals.push_back(result.status().code()); });
  }
  for (int second = 0; second < 10; ++second) {
    time_.advance(Duration::seconds(1));  // the node does not respond
  }
  EXPECT_GT(node_.waiting.size(), 0u);
  EXPECT_EQ(refusals, std::vector<Code>(16 - node_.waiting.size(), Code::kTimeout));
  EXPECT_GE(node_.shortest_timeout, Duration::seconds(3));
}

}  // namespace
}  // namespace quorate::server
