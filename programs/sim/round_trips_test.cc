// SPDX-License-Identifier: Apache-2.0
// Counts the round trips between nodes that common patterns of Redis clients take. The page
// docs/reference/regions.md has the same table.
#include <gtest/gtest.h>

#include "programs/sim/workloads/redis_connection.h"
#include "programs/sim/workloads/services.h"

namespace quorate::sim {
namespace {

using Commands = std::vector<RedisConnection::Args>;

constexpr Duration kRoundTripTime = Duration::millis(30);
constexpr char kRoundTripPlan[] =
    "nodes 3\nzones 3\ngroups 2\ndistances 30ms 30ms 30ms\nrare_ppm 0\nredis_undisturbed 1\n";

// The callers share one connection. Each sends the commands of one step at once, and waits for
// their replies before its next step. A request is all steps of one caller.
struct ClientPattern {
  std::string name;
  double at_leader;  // the round trips of one request
  double at_follower;
  std::vector<Commands> steps;
  int callers = 1;
  int requests = 1;  // of each caller
};

Commands repeat(int count, const std::vector<Commands>& parts) {
  Commands commands;
  for (int number = 0; number < count; ++number) {
    const Commands& part = parts[static_cast<size_t>(number) % parts.size()];
    commands.insert(commands.end(), part.begin(), part.end());
  }
  return commands;
}

std::vector<ClientPattern> client_patterns(const SimulationPlan& plan) {
  const std::string key = key_in_group(plan, GroupId(1), "");
  const std::string other_key = key_in_group(plan, GroupId(2), "");
  const auto transaction_on = [](const std::string& name) {
    return Commands{{"MULTI"}, {"INCR", name}, {"EXPIRE", name, "3600"}, {"EXEC"}};
  };
  const auto script_on = [](const std::string& name) {
    return Commands{{"EVAL", "return redis.call('INCR', KEYS[1])", "1", name}};
  };
  const auto with_watch = [&](const std::string& name) {
    return std::vector<Commands>{{{"WATCH", name}}, {{"GET", name}}, transaction_on(name)};
  };
  std::vector<Commands> scripts;  // in many slots
  for (int number = 0; number < 100; ++number) {
    scripts.push_back(script_on("k" + std::to_string(number)));
  }
  const Commands write = {{"SET", key, "1"}};
  const Commands read = {{"GET", key}};
  const Commands ping = {{"PING"}};
  const Commands transaction = transaction_on(key);
  const std::vector<Commands> mix = {transaction,
                                     ping,
                                     write,
                                     read,
                                     script_on(other_key),
                                     transaction_on(other_key),
                                     {{"SELECT", "0"}, {"ECHO", "e"}}};
  return {{"one write", 1, 2, {write}},
          {"one transaction", 1, 2, {transaction}},
          {"one script", 1, 2, {script_on(key)}},
          {"one read", 0, 1, {read}},
          {"WATCH, GET, MULTI", 1, 4, with_watch(key)},
          {"the same for a missing key", 1, 5, with_watch(key + "missing")},
          {"100 writes", 2, 4, {repeat(100, {write})}},
          {"100 transactions", 2, 4, {repeat(100, {transaction})}},
          {"100 scripts in two partitions", 2, 4, {repeat(100, scripts)}},
          {"100 mixed requests", 2, 4, {repeat(100, mix)}},
          {"5,000 writes", 7, 13, {repeat(5'000, {write})}},
          {"50 callers with transactions", 2.2, 4.4, {transaction}, 50, 10},
          {"50 callers with transactions and PING", 2.2, 4.4, {repeat(2, mix)}, 50, 10}};
}

// Three nodes at equal distances. The first one leads both groups.
class RoundTripCounter {
 public:
  RoundTripCounter() {
    for (const NodeId id : cluster_.ids()) {
      cluster_.start(id);
    }
    run(Duration::seconds(5));
    for (const GroupId group : {GroupId(1), GroupId(2)}) {
      (void)cluster_.node(cluster_.leader_of(group))->group(group)->transfer_leadership(kLeader);
      run(Duration::seconds(2));
      EXPECT_EQ(cluster_.leader_of(group), kLeader);
    }
  }
  ~RoundTripCounter() { cluster_.kill_all(); }

  // Returns the mean number of round trips of a request.
  double count(const ClientPattern& pattern, NodeId node) {
    connection_ = RedisConnection::open(cluster_, node, prng_, {});
    const Instant began = world_.now();
    total_time_ = {};
    for (int caller = 0; caller < pattern.callers; ++caller) {
      ++active_callers_;
      send_step(pattern, 0);
    }
    while (active_callers_ > 0 && world_.now() < began + Duration::seconds(100)) {
      run(kRoundTripTime);
    }
    EXPECT_EQ(active_callers_, 0);
    connection_->reset();
    return static_cast<double>(total_time_.nanos()) / static_cast<double>(kRoundTripTime.nanos()) /
           (pattern.callers * pattern.requests);
  }
  [[nodiscard]] const SimulationPlan& plan() const { return plan_; }

  static constexpr NodeId kLeader{1};
  static constexpr NodeId kFollower{2};

 private:
  void run(Duration time) { world_.run_until(world_.now() + time); }
  void send_step(const ClientPattern& pattern, size_t step) {
    if (step == pattern.steps.size() * static_cast<size_t>(pattern.requests)) {
      --active_callers_;
      return;
    }
    connection_->send_all(pattern.steps[step % pattern.steps.size()],
                          [this, &pattern, step, sent_at = world_.now()](const RedisReply* reply) {
                            ASSERT_TRUE(status_of(reply).ok());
                            total_time_ = total_time_ + (world_.now() - sent_at);
                            send_step(pattern, step + 1);
                          });
  }

  const SimulationPlan plan_ = parse_plan("test", kRoundTripPlan).value();
  World world_{1};
  Cluster cluster_{world_, plan_, simulated_services()};
  Prng prng_{1};
  std::shared_ptr<RedisConnection> connection_;
  int active_callers_ = 0;
  Duration total_time_;
};

TEST(round_trips, no_pattern_takes_more_than_a_tenth_above_its_documented_figure) {
  const auto limit_of = [](double figure) { return std::max(figure * 1.1, 0.1); };
  for (const NodeId node : {RoundTripCounter::kLeader, RoundTripCounter::kFollower}) {
    RoundTripCounter counter;
    const bool is_leader = node == RoundTripCounter::kLeader;
    for (const ClientPattern& pattern : client_patterns(counter.plan())) {
      const std::string name = pattern.name + (is_leader ? " at the leader" : " at a follower");
      const double round_trips = counter.count(pattern, node);
      std::printf("%5.2f %s\n", round_trips, name.c_str());
      EXPECT_LE(round_trips, limit_of(is_leader ? pattern.at_leader : pattern.at_follower)) << name;
    }
  }
}

}  // namespace
}  // namespace quorate::sim
