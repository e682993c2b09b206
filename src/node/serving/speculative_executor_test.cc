// SPDX-License-Identifier: Apache-2.0
// Tests of yielding, speculative execution and retries, on three whole nodes whose state machine is
// a single number.
#include "node/serving/speculative_executor.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <deque>
#include <functional>

#include "base/limits.h"
#include "programs/sim/world/cluster.h"

namespace quorate::node {
namespace {

constexpr state::ServiceId kTally = state::ServiceId::kKv;
constexpr GroupId kTallyGroup(1);

// Shared by all replicas, and set by the tests.
struct TallyControl {
  bool is_held = false;  // long commands keep yielding while this is true
  int stops = 0;         // commands for which maybe_yield() returned false
  int tries = 0;
  const state::AnyMachine* stuck = nullptr;  // like is_held, for one replica
} tally_control;

// A state machine that holds one number. Each command returns the new value:
//   add       adds 1
//   long      adds 1000, yields, and subtracts 999
//   double    speculative; yields like "long", and doubles the number
//   huge      like "double", but its replacement command is 9 MiB long
//   peek      speculative; yields and changes nothing
//   =A,B,T    a replacement command: changes A to B at stamp T
class Tally final : public state::AnyMachine {
 public:
  bool apply(std::string_view command, const state::ApplyContext& context,
             std::string* answer) override {
    EXPECT_NE(execution_mode_of(command), state::ExecutionMode::kSpeculative) << "it is in the log";
    const std::string printed = answer_of(run(command, context));
    if (answer != nullptr) {
      *answer += printed;
    }
    return true;
  }
  state::ExecutionMode execution_mode_of(std::string_view command) const override {
    return command == "double" || command == "huge" || command == "peek"
               ? state::ExecutionMode::kSpeculative
           : command == "long" ? state::ExecutionMode::kLong
                               : state::ExecutionMode::kShort;
  }
  void begin_speculation() override { before_speculation_ = value_; }
  void speculate(std::string_view command, const state::ApplyContext& context,
                 state::SpeculationResult& result) override {
    const uint64_t before = value_;
    const Status status = run(command, context);
    if (execution_mode_of(command) == state::ExecutionMode::kSpeculative) {
      ++tally_control.tries;
      result = {replacement(before, context) + (command == "huge" ? std::string(9 << 20, ' ') : ""),
                answer_of(status), value_ != before};
    }
  }
  void end_speculation(state::Yielder*) override { value_ = before_speculation_; }
  void query(std::string_view, Stamp, std::string& answer) const override {
    answer += answer_of({});
  }
  Stamp next_due() const override { return Stamp::never(); }
  std::string due_command(Stamp) const override { return {}; }
  std::unique_ptr<state::SnapshotSource> freeze() override {
    return std::make_unique<Image>(value_);
  }
  void restore_begin() override { value_ = 0; }
  Status restore_piece(std::string_view piece) override {
    value_ += piece.size();
    return {};
  }
  Status restore_end() override { return {}; }
  uint64_t steps() const override { return 0; }
  uint64_t digest() const override { return value_; }
  void check_invariants() const override {}
  size_t memory_bytes() const override { return 0; }

 private:
  struct Image final : state::SnapshotSource {
    explicit Image(uint64_t value_in) : value(value_in) {}
    bool next(size_t, std::string& out) override {
      out.append(value, '1');
      return false;
    }
    uint64_t value;
  };

  Status run(std::string_view command, const state::ApplyContext& context) {
    const uint64_t before = value_;
    if (command.starts_with('=')) {
      value_ = std::stoull(std::string(command.substr(command.find(',') + 1, 20)));
      EXPECT_TRUE(command.starts_with(replacement(before, context))) << "another state or stamp";
      return {};
    }
    value_ += 1000;
    for (bool is_first = true; command != "add" && context.yielder != nullptr &&
                               (is_first || tally_control.is_held || tally_control.stuck == this);
         is_first = false) {
      if (!context.yielder->maybe_yield()) {
        ++tally_control.stops;
        value_ = before;
        return Status(Code::kInvalidArgument, "stopped");
      }
    }
    value_ = command == "peek"                       ? before
             : command == "add" || command == "long" ? before + 1
                                                     : 2 * before;
    return {};
  }
  std::string replacement(uint64_t before, const state::ApplyContext& context) const {
    return "=" + std::to_string(before) + "," + std::to_string(value_) + "," +
           std::to_string(context.at.micros());
  }
  std::string answer_of(const Status& status) const {
    std::string answer;
    state::encode_status(status, answer);
    return answer + std::to_string(value_);
  }

  uint64_t value_ = 0;
  uint64_t before_speculation_ = 0;
};

constexpr sim::ServiceDefinition kTallyService[] = {
    {.is_used = [](const sim::SimulationPlan&) { return true; },
     .register_machine =
         [](const sim::SimulationPlan&, state::SpillDisk&, state::Registry& registry) {
           registry.add(kTally, [] { return std::make_unique<Tally>(); });
         },
     .add_node_rules =
         [](Options& options) {
           options.volatile_rules = {
               .service = kTally,
               .make_machine = [](uint64_t, auto) { return std::make_unique<Tally>(); },
               .last_revision = [](const state::AnyMachine&) { return uint64_t{0}; },
               .count_partitions = [](const state::AnyMachine&) { return size_t{0}; },
               .settings_version = [](const state::AnyMachine&) { return uint64_t{0}; },
               .copy_settings = [](const state::AnyMachine&, const state::AnyMachine&,
                                   state::BatchWriter&) {}};
         }}};

class SpeculationTest : public ::testing::Test {
 protected:
  // The answer or the name of the error. Empty while the request is pending.
  using Heard = const std::string&;

  explicit SpeculationTest(const std::string& settings = "", GroupId target = kTallyGroup)
      : target_(target), plan_(sim::parse_plan("test", "nodes 3\ngroups 1\n" + settings).value()) {
    tally_control = {};
    for (const NodeId id : all_.ids()) {
      all_.start(id);
    }
    run_until([&] { return !leader().none(); });
    EXPECT_EQ(await(propose(leader(), "add")), "1");
    run_for(Duration::millis(300));
    tally_control = {};
  }
  ~SpeculationTest() override { all_.kill_all(); }

  NodeId leader() { return all_.leader_of(kTallyGroup); }
  NodeId follower() { return NodeId(leader().value() % 3 + 1); }
  Node& node(NodeId id) { return *all_.node(id); }
  Group& group(NodeId id) { return *node(id).group(kTallyGroup); }
  const GroupState& leader_state() {
    return target_ == kTallyGroup ? group(leader()).state() : *group(leader()).volatile_state();
  }
  // A volatile group applies its entries at once, so only a paused one is not counted as applied.
  Index last_index() {
    if (target_ == kTallyGroup) {
      return group(leader()).raft().last_index();
    }
    return leader_state().applied() + (leader_state().is_between_entries() ? 0 : 1);
  }

  state::Done record_heartbeat() {
    return [&heard = heard_.emplace_back()](const Status& status, std::string_view answer,
                                            const state::AnswerOrigin&) {
      Reader reader(answer);
      const Status response = status.ok() ? state::decode_status(reader) : status;
      heard =
          response.ok() && reader.remaining() != 0 ? reader.rest() : info_of(response.code()).name;
    };
  }
  Heard propose(NodeId at, std::string_view body, state::IdempotencyKey key = {},
                Duration timeout = Duration::seconds(20)) {
    node(at).propose({target_, kTally, session_, 0, body, timeout, key}, record_heartbeat());
    return heard_.back();
  }
  Heard query(NodeId at, std::string_view body = "?", state::Consistency consistency = {}) {
    node(at).query({target_, kTally, {consistency, {}}, body}, record_heartbeat());
    return heard_.back();
  }
  void isolate(NodeId id) {
    for (const NodeId other : all_.ids()) {
      all_.network().cut(id, other);
      all_.network().cut(other, id);
    }
  }
  void run_for(Duration span) { world_.run_until(world_.now() + span); }
  void run_until(const std::function<bool()>& reached) {
    const Instant end = world_.now() + Duration::seconds(30);
    while (!reached() && world_.now() < end) {
      run_for(Duration::micros(100));
    }
    ASSERT_TRUE(reached());
  }
  Heard await(Heard heard) {
    run_until([&] { return !heard.empty(); });
    return heard;
  }
  // Proposes the command, and returns once it has yielded on the leader.
  Heard hold(NodeId at, std::string_view body) {
    tally_control.is_held = true;
    Heard heard = propose(at, body);
    run_until([&] { return leader_state().has_paused_command(); });
    return heard;
  }

  const GroupId target_;
  SessionId session_ = state::kOwnSession;
  const sim::SimulationPlan plan_;
  sim::World world_{5};
  sim::Cluster all_{world_, plan_, kTallyService};
  std::deque<std::string> heard_;
};

// The parameter is the group: the durable one, or its volatile group.
class SchedulerTest : public SpeculationTest, public ::testing::WithParamInterface<GroupId> {
 protected:
  SchedulerTest() : SpeculationTest("", GetParam()) {}
};

INSTANTIATE_TEST_SUITE_P(group, SchedulerTest,
                         ::testing::Values(kTallyGroup, state::volatile_group_of(kTallyGroup)),
                         [](const auto& each) {
                           return state::is_volatile(each.param) ? "volatile" : "durable";
                         });

class VolatileSpeculationTest : public SpeculationTest {
 protected:
  VolatileSpeculationTest() : SpeculationTest("", state::volatile_group_of(kTallyGroup)) {}
};

class NoLeaseSpeculationTest : public SpeculationTest {
 protected:
  NoLeaseSpeculationTest() : SpeculationTest("lease_reads 0\n") {}
};

class ShortLogSpeculationTest : public SpeculationTest {
 protected:
  ShortLogSpeculationTest() : SpeculationTest("snapshot_log_bytes 1024\n") {}
};

// ---- flow control -------------------------------------------------------------------------------

// The leader has applied two long commands, and a follower is still applying the first.
class SlowFollowerSpeculationTest : public SpeculationTest {
 protected:
  SlowFollowerSpeculationTest() {
    tally_control.stuck = group(follower()).machine().service(kTally);
    for (int count = 0; count < 2; ++count) {
      Heard heard = hold(leader(), "long");
      run_for(ApplyLagThrottle::kWindowMin * 2);
      tally_control.is_held = false;
      (void)await(heard);
    }
  }
};

TEST_F(SlowFollowerSpeculationTest, writes_wait_for_the_follower_to_catch_up_but_reads_do_not) {
  Heard write = propose(leader(), "double");
  Heard read = query(leader());
  run_for(Duration::seconds(1));
  EXPECT_EQ(write, "");
  EXPECT_EQ(read, "3");
  EXPECT_EQ(node(leader()).counters().slow_follower, follower());
  EXPECT_GT(node(leader()).write_stalls().total(WriteStallReason::kSlowFollower).millis(), 500);
  tally_control.stuck = nullptr;
  run_for(Duration::millis(300));
  EXPECT_EQ(write, "6");
}

TEST_F(SlowFollowerSpeculationTest, writes_continue_if_the_follower_never_catches_up) {
  Heard first = propose(leader(), "add");
  run_for(ApplyLagThrottle::kPauseMax + Duration::millis(100));
  Heard second = propose(leader(), "add");
  run_for(Duration::millis(100));
  EXPECT_EQ(first + second, "45");
}

TEST_F(SlowFollowerSpeculationTest, writes_do_not_wait_for_an_unreachable_follower) {
  Heard write = propose(leader(), "add");
  isolate(follower());
  run_for(Duration::seconds(2));
  EXPECT_EQ(write, "4");
}

// ---- yielding -----------------------------------------------------------------------------------

TEST_F(SpeculationTest, a_long_command_blocks_reads_but_causes_no_election) {
  const NodeId first = leader();
  Heard slow = hold(first, "long");
  Heard eventual = query(first, "?", state::Consistency::kEventual);
  Heard linearizable = query(first);
  run_for(Duration::millis(700));
  EXPECT_EQ(
      node(first).read_local(kTallyGroup, kTally, {state::Consistency::kEventual, {}}).machine,
      nullptr);
  EXPECT_EQ(node(first).peek(kTallyGroup, kTally).machine, nullptr);
  EXPECT_FALSE(group(first).take_state_digest().has_value());
  EXPECT_EQ(slow + eventual + linearizable, "");
  tally_control.is_held = false;
  EXPECT_EQ(await(slow), "2");
  EXPECT_EQ(await(eventual), "2");
  EXPECT_EQ(await(linearizable), "2");
  EXPECT_EQ(leader(), first);
}

TEST_P(SchedulerTest, commands_that_wait_for_a_long_command_share_one_entry) {
  const Index before = last_index();
  (void)hold(leader(), "long");
  for (int count = 0; count < 5; ++count) {
    run_for(Duration::millis(100));
    (void)propose(leader(), "add", {}, Duration::millis(1));  // times out while the batch is open
    (void)propose(leader(), "long");
  }
  run_for(Duration::millis(100));
  EXPECT_EQ(last_index(), before.next());
  EXPECT_TRUE(node(leader()).timed_out_requests().latest.empty());
  tally_control.is_held = false;
  EXPECT_EQ(await(heard_.back()), "7");
  EXPECT_EQ(last_index(), before.next().next());
}

TEST_F(SpeculationTest, a_write_timeout_is_recorded_on_both_the_leader_and_the_forwarding_node) {
  (void)hold(leader(), "long");
  (void)await(propose(follower(), "add", {}, TimedOutRequests::kWaitMin + Duration::millis(100)));
  run_for(Duration::millis(100));
  EXPECT_FALSE(node(leader()).timed_out_requests().latest.empty());
  EXPECT_FALSE(node(follower()).timed_out_requests().latest.empty());
}

TEST_F(SpeculationTest, a_possibly_self_inflicted_timeout_is_recorded_only_during_a_long_command) {
  const auto counts = [&](NodeId at, Duration waited, bool may_be_self_inflicted) {
    node(at).dispatcher().report_timeout(kTallyGroup,
                                         {node(at).clock().now() - waited, may_be_self_inflicted});
    run_for(Duration::millis(20));
    return !node(at).timed_out_requests().latest.empty();
  };
  const Duration wait = TimedOutRequests::kWaitMin;
  EXPECT_FALSE(counts(leader(), wait, false)) << "the leader was elected meanwhile";
  Heard script = hold(leader(), "peek");
  (void)await(script);
  EXPECT_FALSE(counts(leader(), wait, true));
  EXPECT_FALSE(counts(leader(), wait / 2, false));
  EXPECT_TRUE(counts(leader(), wait, false));
  run_for(Duration::seconds(60));  // the leader forgets the user's script
  (void)hold(leader(), "long");
  run_for(Duration::millis(500));
  EXPECT_FALSE(counts(follower(), wait, true));
  run_for(Duration::seconds(1));
  EXPECT_TRUE(counts(follower(), wait, true));
}

TEST_F(SpeculationTest, a_follower_records_a_timeout_only_if_scripts_of_another_user_caused_it) {
  const auto counts = [&](uint32_t user) {
    Node& asking = node(follower());
    asking.dispatcher().report_timeout(
        kTallyGroup, {asking.clock().now() - TimedOutRequests::kWaitMin, true, user});
    run_for(Duration::millis(100));
    return !asking.timed_out_requests().latest.empty();
  };
  const uint32_t innocent = FairnessKey().user + 1;
  run_for(TimedOutRequests::kWaitMin);
  EXPECT_FALSE(counts(innocent));
  (void)await(hold(leader(), "peek"));
  (void)hold(leader(), "peek");  // the leader must answer while a script runs
  EXPECT_FALSE(counts(FairnessKey().user));
  EXPECT_TRUE(counts(innocent));
}

TEST_F(SpeculationTest, a_request_timeout_is_recorded_even_on_a_node_without_a_replica) {
  run_for(TimedOutRequests::kWaitMin);
  Node& asking = node(follower());
  asking.replicas().destroy(kTallyGroup);
  asking.dispatcher().report_timeout(kTallyGroup,
                                     {asking.clock().now() - TimedOutRequests::kWaitMin});
  run_for(Duration::millis(100));
  EXPECT_FALSE(asking.timed_out_requests().latest.empty());
}

TEST_F(SpeculationTest, a_leader_that_removes_itself_leaves_later_commands_to_its_successor) {
  const NodeId removed = leader();
  ASSERT_TRUE(group(removed).propose_config({{{raft::ChangeKind::kRemove, removed}}}).ok());
  const Index last = last_index();
  Heard later = propose(removed, "add");
  group(removed).process_pending(node(removed).clock().now());
  EXPECT_EQ(group(removed).raft().last_index(), last);
  EXPECT_EQ(await(later), "2");
}

TEST_F(SpeculationTest, a_replica_that_is_removed_ends_its_long_command) {
  Heard slow = hold(leader(), "long");
  node(leader()).replicas().destroy(kTallyGroup);
  EXPECT_EQ(tally_control.stops, 1);
  EXPECT_EQ(slow, "unknown_outcome");
}

TEST_F(ShortLogSpeculationTest, a_snapshot_ends_the_long_command_of_the_replica_that_it_replaces) {
  const NodeId late = follower();
  (void)hold(leader(), "long");
  run_until([&] { return group(late).state().has_paused_command(); });
  isolate(late);
  all_.pause(late);
  tally_control.is_held = false;
  for (int count = 0; count < 300; ++count) {
    (void)await(propose(leader(), "add"));
  }
  run_for(Duration::seconds(1));
  tally_control.is_held = true;
  all_.network().heal_all();
  all_.resume(late);
  run_until([&] { return group(late).applied() == last_index(); });
  EXPECT_EQ(tally_control.stops, 1);
  EXPECT_EQ(await(query(late, "?", state::Consistency::kEventual)), "302");
}

// ---- speculative execution ----------------------------------------------------------------------

TEST_P(SchedulerTest, a_speculative_command_sees_earlier_writes_and_runs_only_on_the_leader) {
  const Index before = last_index();
  for (const char* body : {"add", "double", "peek", "add", "double", "add"}) {
    (void)propose(leader(), body);
  }
  EXPECT_EQ(await(heard_.back()), "11");
  EXPECT_EQ(heard_, (std::deque<std::string>{"1", "2", "4", "4", "5", "10", "11"}));
  EXPECT_EQ(last_index(), before.next());
  EXPECT_EQ(await(query(follower(), "?", state::Consistency::kFollower)), "11");
  EXPECT_EQ(tally_control.tries, 3);
}

TEST_P(SchedulerTest, steady_plain_commands_do_not_starve_a_speculative_one) {
  Heard peek = propose(follower(), "peek");
  for (int count = 0; count < 1'000 && peek.empty(); ++count) {
    (void)propose(leader(), "add");
    run_for(Duration::micros(100));
  }
  EXPECT_NE(peek, "");
}

TEST_P(SchedulerTest, steady_long_commands_do_not_starve_a_speculative_one) {
  (void)hold(leader(), "long");
  run_for(Duration::millis(20));
  Heard peek = propose(leader(), "peek");
  for (int count = 0; count < 5; ++count) {
    (void)propose(leader(), "long");
    run_for(Duration::millis(20));
  }
  tally_control.is_held = false;
  EXPECT_EQ(await(peek), "2") << "a later command has overtaken it";
}

TEST_P(SchedulerTest, a_speculative_command_runs_first_when_a_long_command_finishes) {
  (void)hold(leader(), "long");
  run_for(SpeculativeExecutor::kBatchTimeBudget * 2);
  Heard next = propose(leader(), "long");
  Heard peek = propose(leader(), "peek");
  tally_control.is_held = false;
  EXPECT_EQ(await(peek), "2");
  EXPECT_EQ(await(next), "3");
}

TEST_P(SchedulerTest, a_speculative_command_that_changes_nothing_writes_no_log_entry) {
  const Index before = last_index();
  EXPECT_EQ(await(propose(leader(), "peek")), "1");
  EXPECT_EQ(await(propose(follower(), "peek")), "1");
  EXPECT_EQ(last_index(), before);
}

TEST_F(NoLeaseSpeculationTest, a_partitioned_leader_does_not_return_a_speculative_result) {
  const NodeId old = leader();
  const Index before = last_index();
  EXPECT_EQ(await(propose(old, "peek")), "1");
  EXPECT_EQ(last_index(), before);
  isolate(old);
  Heard peek = propose(old, "peek");
  run_until([&] { return !leader().none() && leader() != old; });
  EXPECT_EQ(await(propose(leader(), "add")), "2");
  all_.network().heal_all();
  EXPECT_EQ(await(peek), "2");
}

TEST_P(SchedulerTest, a_client_kills_the_running_speculative_command_and_not_the_next_one) {
  EXPECT_EQ(await(query(follower(), state::kStopSpeculationQuery)), "not_found");
  Heard endless = hold(leader(), "double");
  Heard next = propose(leader(), "double");
  EXPECT_EQ(query(leader(), state::kStopSpeculationQuery), "ok");
  tally_control.is_held = false;
  EXPECT_EQ(await(endless), "invalid_argument");
  EXPECT_EQ(await(next), "2");
  EXPECT_EQ(node(leader()).counters().speculations_stopped, 1u);
}

TEST_P(SchedulerTest, waiting_reads_are_served_between_two_slow_speculative_commands) {
  tally_control.is_held = true;
  Heard first = propose(leader(), "double");
  Heard second = propose(leader(), "double");
  Heard hasty = propose(leader(), "add", {}, Duration::seconds(1));
  run_for(Duration::millis(limits::kSpeculationMillisMax - 100));
  Heard read = query(leader());
  EXPECT_EQ(first + read, "");
  run_for(Duration::millis(200));
  EXPECT_EQ(first + " " + read + " " + hasty + " " + second, "invalid_argument 1 timeout ");
  tally_control.is_held = false;
  EXPECT_EQ(await(second), "2");
}

TEST_P(SchedulerTest, a_write_waits_for_only_one_of_many_slow_speculative_commands) {
  tally_control.is_held = true;
  for (int count = 0; count < 3; ++count) {
    (void)propose(follower(), "peek", {}, Duration::seconds(6));
  }
  Heard last = heard_.back();
  run_for(Duration::millis(100));
  EXPECT_EQ(await(propose(follower(), "add", {}, Duration::seconds(6))), "2");
  EXPECT_NE(await(last), "2");
  run_for(Duration::seconds(5));  // the leader fails a late command after the one that is running
  EXPECT_TRUE(node(leader()).timed_out_requests().latest.empty());
  EXPECT_TRUE(node(follower()).timed_out_requests().latest.empty());
}

TEST_P(SchedulerTest, large_speculative_effects_get_their_own_log_entries) {
  const Index before = last_index();
  (void)propose(leader(), "huge");
  EXPECT_EQ(await(propose(leader(), "huge")), "4");
  EXPECT_EQ(last_index(), before.next().next());
}

TEST_P(SchedulerTest, a_retry_with_the_same_idempotency_key_is_not_executed_again) {
  const auto key = state::IdempotencyKey::of("once");
  EXPECT_EQ(await(propose(leader(), "double", key)), "2");
  EXPECT_EQ(await(propose(follower(), "double", key)), "2");
  EXPECT_EQ(await(propose(leader(), "peek", key)), "invalid_argument");
  EXPECT_EQ(tally_control.tries, 1);
}

TEST_F(SpeculationTest, the_next_leader_reruns_a_command_if_leadership_changes_during_speculation) {
  const NodeId old = leader();
  Heard doubled = hold(old, "double");
  isolate(old);
  run_until([&] { return tally_control.stops == 1; });
  tally_control.is_held = false;
  all_.network().heal_all();
  EXPECT_EQ(await(doubled), "2");
}

TEST_F(SpeculationTest,
       the_original_command_is_rerun_if_the_entry_with_its_effects_is_overwritten) {
  const NodeId old = leader();
  isolate(old);
  Heard doubled = propose(old, "double");
  run_until([&] { return !leader().none() && leader() != old; });
  EXPECT_EQ(await(propose(leader(), "add")), "2");
  all_.network().heal_all();
  EXPECT_EQ(await(doubled), "4");
  EXPECT_EQ(node(old).counters().commands_displaced, 1u);
}

// ---- retries ------------------------------------------------------------------------------------

TEST_F(SpeculationTest, a_command_that_a_dead_leader_has_committed_counts_once) {
  Heard slow = hold(follower(), "long");
  all_.kill_process(leader(), sim::Cluster::CrashKind::kKill);
  tally_control.is_held = false;
  EXPECT_EQ(await(slow), "2");
  EXPECT_EQ(await(query(leader())), "2");
}

TEST_F(SpeculationTest, commands_at_a_suspended_leader_go_to_the_next_one_and_count_once) {
  const NodeId old = leader();
  const NodeId entry_node = follower();
  all_.pause(old);
  const Instant started_at = world_.now();
  for (int count = 0; count < 200; ++count) {
    (void)propose(entry_node, "add");
  }
  run_until([&] { return std::find(heard_.begin(), heard_.end(), "") == heard_.end(); });
  EXPECT_LT(world_.now() - started_at, Duration::seconds(1));
  all_.resume(old);
  run_for(Duration::seconds(1));
  EXPECT_EQ(await(query(entry_node)), "201");
}

TEST_F(SpeculationTest,
       without_a_quorum_a_sent_write_has_an_unknown_outcome_and_an_unsent_one_fails) {
  const NodeId entry_node = follower();
  Heard sent = propose(entry_node, "add", {}, Duration::seconds(2));
  all_.pause(leader());
  all_.kill_process(NodeId(entry_node.value() % 3 + 1), sim::Cluster::CrashKind::kKill);
  EXPECT_EQ(await(sent), "unknown_outcome");
  EXPECT_EQ(await(propose(entry_node, "add", {}, Duration::seconds(2))), "unavailable");
}

TEST_F(SpeculationTest, a_speculative_command_is_abandoned_after_a_second_leader_change) {
  const NodeId entry_node = follower();
  Heard fatal = hold(entry_node, "double");
  all_.network().flap(entry_node, leader());
  run_until([&] { return node(entry_node).counters().commands_resent == 1; });
  run_for(Duration::seconds(1));
  EXPECT_EQ(fatal, "");
  all_.kill_process(leader(), sim::Cluster::CrashKind::kKill);
  EXPECT_EQ(await(fatal), "unknown_outcome");
}

// ---- writes that their node has given up --------------------------------------------------------

TEST_P(SchedulerTest, a_deposed_leader_does_not_forward_the_write_of_another_node) {
  session_ = SessionId();  // nothing deduplicates such a write, as with HTTP
  const NodeId old = leader();
  const NodeId entry_node = follower();
  (void)hold(old, "peek");
  Heard abandoned = propose(entry_node, "add");
  run_for(Duration::millis(10));
  isolate(old);
  all_.network().flap(entry_node, old);
  EXPECT_EQ(await(abandoned), "unknown_outcome");
  run_until([&] { return !leader().none() && leader() != old; });
  const std::string before = await(query(entry_node));
  tally_control.is_held = false;
  all_.network().heal_all();
  run_for(Duration::seconds(3));
  EXPECT_EQ(await(query(entry_node)), before);
}

TEST_F(VolatileSpeculationTest, a_write_is_cancelled_before_its_outcome_is_reported_as_unknown) {
  (void)hold(leader(), "peek");
  Heard abandoned = propose(follower(), "double");
  run_for(Duration::millis(20));
  all_.network().flap(follower(), leader());
  run_for(Duration::seconds(1));
  EXPECT_EQ(abandoned, "") << "the leader could still run it after the client's next write";
  tally_control.is_held = false;
  EXPECT_EQ(await(abandoned), "unknown_outcome");
  run_for(Duration::seconds(1));
  EXPECT_EQ(await(query(leader())), "1");
}

TEST_F(VolatileSpeculationTest, a_write_that_a_deposed_leader_has_not_applied_goes_to_the_next) {
  const NodeId old = leader();
  isolate(old);
  run_until([&] { return !group(old).raft().lease_read_index(node(old).clock().now()); });
  Heard write = propose(old, "add");
  run_until([&] { return !group(old).is_leader(); });
  EXPECT_EQ(write, "");
  all_.network().heal_all();
  EXPECT_EQ(await(write), "1") << "the next leader begins with an empty machine";
}

// ---- WAIT and WAITAOF ---------------------------------------------------------------------------

TEST_F(SpeculationTest, a_leader_reports_that_a_committed_entry_is_not_on_its_own_disk) {
  sim::DiskParameters stalled = plan_.disk;
  stalled.sync_min = stalled.sync_max = Duration::seconds(1);
  all_.disk(leader()).set_parameters(stalled);
  EXPECT_EQ(await(propose(leader(), "add")), "2");
  std::string body(state::kReplicationQuery);
  Writer(body).id(last_index());
  EXPECT_EQ(await(query(follower(), body)), std::string("\2\0", 2));
  run_for(Duration::seconds(2));
  EXPECT_EQ(await(query(follower(), body)), "\2\1");
}

}  // namespace
}  // namespace quorate::node
