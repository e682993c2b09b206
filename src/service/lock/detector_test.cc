// SPDX-License-Identifier: Apache-2.0
// Tests of deadlock detection across groups, which respond immediately or when the test says so,
// and of the knot search on its own.
#include "service/lock/detector.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <memory>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/limits.h"
#include "state/group_machine.h"
#include "state/listeners_test.h"
#include "state/registry.h"

namespace quorate::service::lock {
namespace {

// Groups 1 to 3. Domain d lives in group d, and domain 4 in group 1.
class Groups final : public NotifyingProposer, public AnswerSink {
 public:
  Groups() {
    Registry registry;
    registry.add(ServiceId::kLock, [] { return make_machine_adapter<State>(); });
    for (uint32_t group = 1; group <= groups(); ++group) {
      machines_.push_back(std::make_unique<GroupMachine>(registry, GroupId(group)));
    }
  }
  void propose(const state::Command& command, Done done) override {
    BatchWriter batch;
    batch.add({.service = command.service, .body = command.body});
    ASSERT_TRUE(machine(command.group).apply(batch.build(), {now, ++index_}, this).ok());
    done(status_, answer_, {command.group, index_, {}, NodeId(1)});
  }
  void query(const state::Query& query, Done done) override {
    ++queries;
    if (holds_queries || keeps.contains(query.group)) {
      held.push_back(
          [this, copy = query, body = std::string(query.body), done = std::move(done)]() mutable {
            copy.body = body;
            answer(copy, std::move(done));
          });
      return;
    }
    answer(query, std::move(done));
  }
  LocalReadView read_local(GroupId group, ServiceId service, ReadMode) override {
    const AnyMachine* const here =
        led_elsewhere.contains(group) ? nullptr : machine(group).service(service);
    return {here, now, {group, index_, {}, NodeId(1)}};
  }
  [[nodiscard]] uint32_t groups() const override { return 3; }
  [[nodiscard]] GroupId group_of_slot(uint16_t) const override { return GroupId(1); }
  void on_answer(size_t, const Status& status, std::string_view answer) override {
    status_ = status;
    answer_ = answer;
  }
  [[nodiscard]] static GroupId group_of(DomainId domain) {
    return GroupId(domain.value() == 4 ? 1 : domain.value());
  }
  Answer apply(DomainId domain, const Command& command) {
    std::string body;
    write_verb<Command>(command, body);
    Answer response;
    propose({.group = group_of(domain), .service = ServiceId::kLock, .session = {}, .body = body},
            [&](const Status&, std::string_view bytes, const AnswerOrigin&) {
              response = read_answer<Answer>(bytes);
              if (const Status* const refusal = std::get_if<Status>(&response)) {
                response = Status(refusal->code(), refusal->message());
              }
            });
    now = now + Duration::millis(1);
    return response;
  }

  Stamp now = Stamp::from_millis(1'000);
  size_t queries = 0;
  std::set<GroupId> led_elsewhere;
  std::set<GroupId> silent;
  std::set<GroupId> keeps;
  bool holds_queries = false;
  Status injected_error;
  std::vector<UniqueFunction<void()>> held;

 private:
  GroupMachine& machine(GroupId group) { return *machines_[group.value() - 1]; }
  void answer(const state::Query& query, Done done) {
    std::string answer;
    if (silent.contains(query.group)) {
      done(Status(Code::kTimeout, "no answer"), "", {});
      return;
    }
    ASSERT_TRUE(machine(query.group).query(query.service, query.body, now, answer).ok());
    done(injected_error, injected_error.ok() ? answer : "", {query.group, index_, {}, NodeId(1)});
  }

  std::vector<std::unique_ptr<GroupMachine>> machines_;
  Index index_;
  Status status_;
  std::string answer_;
};

class DetectorTest : public ::testing::Test {
 protected:
  static OwnerRef who(uint32_t domain, std::string_view owner) { return {DomainId(domain), owner}; }
  Answer acquire(uint32_t domain, std::string_view owner, Acquire::Item item) {
    const Duration lease = Duration::seconds(60);
    return groups.apply(DomainId(domain), Acquire{who(domain, owner), {item}, lease, lease});
  }
  Answer acquire(uint32_t domain, std::string_view owner, std::string_view name) {
    return acquire(domain, owner, {.name = name});
  }
  // Creates a deadlock: a holds x in domain 1, b holds y in domain 2, and each requests the other's
  // lock, b last.
  void tie() {
    (void)acquire(1, "a", "x");
    (void)acquire(2, "b", "y");
    (void)acquire(2, "a", "y");
    (void)acquire(1, "b", "x");
  }
  [[nodiscard]] std::string wait_of(uint32_t domain, std::string_view owner) {
    std::string body;
    write_verb<Query>(Query(GetWait{who(domain, owner)}), body);
    std::string printed;
    const state::Query query{.group = Groups::group_of(DomainId(domain)),
                             .service = ServiceId::kLock,
                             .mode = {},
                             .body = body};
    groups.query(query, [&](const Status&, std::string_view bytes, const AnswerOrigin&) {
      const Answer answer = read_answer<Answer>(bytes);
      const WaitStatus* const status = std::get_if<WaitStatus>(&answer);
      printed = status == nullptr ? "lost" : std::string(name_of(status->state));
      printed +=
          status == nullptr || status->cycle.empty() ? "" : ": " + std::string(status->cycle);
    });
    return printed;
  }
  void pass(Duration time) {
    now = now + time;
    detector.poll(now);
  }
  // Advances time, polling only when a timer would. Returns the number of polls.
  size_t run(Duration time) {
    const Instant end = now + time;
    size_t polls = 0;
    for (; detector.next_poll() <= end; ++polls) {
      now = std::max(now, detector.next_poll());
      detector.poll(now);
    }
    now = end;
    return polls;
  }
  void answer_all() {
    while (!groups.held.empty()) {
      UniqueFunction<void()> next = std::move(groups.held.front());
      groups.held.erase(groups.held.begin());
      next();
    }
  }

  Groups groups;
  DeadlockDetector detector{groups};
  Instant now = Instant::from_nanos(1'000'000'000);
};

TEST_F(DetectorTest, a_deadlock_across_two_groups_aborts_its_youngest_wait) {
  tie();
  pass({});
  pass(Duration::millis(19));
  EXPECT_EQ(detector.counts().searches, 0u);
  pass(Duration::millis(1));
  EXPECT_EQ(wait_of(2, "a"), "waiting");
  EXPECT_EQ(wait_of(1, "b"),
            "deadlock: b waits for x (domain 1) of a, a waits for y (domain 2) of b");
  EXPECT_EQ(detector.counts().cycles_found, 1u);
  EXPECT_EQ(detector.counts().resolved, 1u);
  (void)groups.apply(DomainId(2), CloseOwner{who(2, "b")});
  EXPECT_EQ(wait_of(2, "a"), "granted");
}

TEST_F(DetectorTest, a_deadlock_across_two_domains_of_one_group_is_resolved) {
  (void)acquire(1, "a", "x");
  (void)acquire(4, "b", "y");
  (void)acquire(4, "a", "y");
  (void)acquire(1, "b", "x");
  pass({});
  pass(Duration::millis(20));
  EXPECT_EQ(wait_of(1, "b").substr(0, 8), "deadlock");
}

TEST_F(DetectorTest, a_deadlock_across_three_groups_with_intermediate_waiters_is_resolved) {
  (void)acquire(1, "a", "x");
  (void)acquire(2, "b", "y");
  (void)acquire(3, "c", "z");
  (void)acquire(1, "p", "x");
  (void)acquire(1, "c", "x");
  (void)acquire(2, "a", "y");
  (void)acquire(3, "b", "z");
  pass({});
  pass(Duration::millis(20));
  EXPECT_EQ(wait_of(3, "b").substr(0, 8), "deadlock");
  EXPECT_EQ(wait_of(1, "p"), "waiting");
  EXPECT_EQ(detector.counts().cycles_found, 1u);
}

// a and b share x. Their own waits are in groups that other nodes lead.
TEST_F(DetectorTest, all_cycles_that_one_wait_creates_are_resolved_together) {
  groups.led_elsewhere = {GroupId(2), GroupId(3)};
  (void)acquire(1, "a", {.name = "x", .mode = Mode::kShared});
  (void)acquire(1, "b", {.name = "x", .mode = Mode::kShared});
  (void)acquire(2, "c", "y");
  (void)acquire(3, "c", "z");
  (void)acquire(1, "c", "x");
  (void)acquire(2, "a", "y");
  (void)acquire(3, "b", "z");
  pass({});
  pass(Duration::millis(20));
  EXPECT_EQ(wait_of(2, "a").substr(0, 8), "deadlock");
  EXPECT_EQ(wait_of(3, "b").substr(0, 8), "deadlock");
  EXPECT_EQ(detector.counts().cycles_found, 2u);
}

// b waits for x behind a's upgrade, and also for c, which shares x.
TEST_F(DetectorTest, a_deadlock_that_remains_after_aborting_one_waiter_is_also_resolved) {
  groups.led_elsewhere = {GroupId(1), GroupId(3)};
  (void)acquire(1, "a", {.name = "x", .mode = Mode::kShared});
  (void)acquire(1, "c", {.name = "x", .mode = Mode::kShared});
  (void)acquire(2, "b", "y");
  (void)acquire(1, "b", "x");
  (void)acquire(2, "c", "y");
  (void)groups.apply(DomainId(1), Upgrade{who(1, "a"), "x", Duration::seconds(60)});
  pass({});
  pass(Duration::millis(20));
  EXPECT_EQ(wait_of(1, "a").substr(0, 8), "deadlock");
  EXPECT_EQ(wait_of(2, "c"), "waiting");
  pass(Duration::millis(5));
  EXPECT_EQ(wait_of(2, "c").substr(0, 8), "deadlock");
}

TEST_F(DetectorTest, a_wait_for_an_owner_that_can_make_progress_is_not_aborted) {
  (void)acquire(1, "a", "x");
  (void)acquire(2, "b", "y");
  (void)acquire(1, "b", "x");
  (void)acquire(2, "c", "y");
  for (int round = 0; round < 100; ++round) {
    pass(Duration::millis(10));
  }
  EXPECT_GT(detector.counts().searches, 1u);
  EXPECT_EQ(detector.counts().cycles_found, 0u);
  EXPECT_EQ(wait_of(1, "b"), "waiting");
  EXPECT_EQ(wait_of(2, "c"), "waiting");
}

TEST_F(DetectorTest, deadlock_detection_accounts_for_semaphore_permits) {
  const auto permits = [](uint64_t count) {
    return Acquire::Item{.name = "s", .mode = Mode::kPermits, .permits = count, .limit = 3};
  };
  (void)acquire(1, "a", permits(1));
  (void)acquire(1, "b", permits(1));
  (void)acquire(1, "free", permits(1));
  (void)acquire(2, "c", "y");
  (void)acquire(2, "a", "y");
  (void)acquire(1, "c", permits(1));
  pass({});
  pass(Duration::millis(20));
  EXPECT_EQ(wait_of(1, "c"), "waiting");  // `free` may still release its permit
  (void)acquire(2, "b", "y");
  (void)acquire(2, "free", "y");
  pass({});
  pass(Duration::millis(20));
  EXPECT_EQ(wait_of(2, "b"),
            "deadlock: b waits for y (domain 2) of a, a waits for y (domain 2) of c, "
            "c waits for s (domain 1) of b");
  EXPECT_EQ(wait_of(2, "free"), "waiting");  // one victim frees enough permits
}

TEST_F(DetectorTest, a_cycle_that_is_gone_on_the_second_read_is_not_a_deadlock) {
  groups.holds_queries = true;
  tie();
  pass({});
  pass(Duration::millis(20));
  // Answer the first pass. Then a's wait is cancelled, and the second pass finds it gone.
  for (int round = 0; groups.queries < 6 && round < 20; ++round) {
    UniqueFunction<void()> next = std::move(groups.held.front());
    groups.held.erase(groups.held.begin());
    next();
  }
  (void)groups.apply(DomainId(2), Cancel{who(2, "a"), {}});
  (void)groups.apply(DomainId(1), Release{.owner = who(1, "a"), .name = "x"});
  groups.holds_queries = false;
  answer_all();
  EXPECT_EQ(wait_of(1, "b"), "granted");
  EXPECT_EQ(detector.counts().cycles_found, 0u);
  EXPECT_EQ(detector.counts().unconfirmed, 1u);
}

// Regression test for seed 810084 of the plan lock_deadlocks. The search reads that a waits behind
// w. Then w's wait ends, and no read has seen that a now waits behind b.
TEST_F(DetectorTest, a_wait_that_ends_during_a_search_does_not_hide_a_cycle_for_long) {
  (void)acquire(1, "a", "x");
  (void)acquire(2, "b", "y");
  (void)acquire(2, "w", "y");
  (void)acquire(2, "a", "y");
  pass({});
  pass(Duration::millis(20));
  groups.holds_queries = true;
  (void)acquire(1, "b", "x");
  pass({});
  pass(Duration::millis(20));
  ASSERT_EQ(groups.held.size(), 3u) << "all groups are asked for a";
  for (size_t n = 0; n < 3; ++n) {
    UniqueFunction<void()> next = std::move(groups.held.front());
    groups.held.erase(groups.held.begin());
    next();
  }
  (void)groups.apply(DomainId(2), Cancel{who(2, "w"), {}});
  groups.holds_queries = false;
  answer_all();
  pass(Duration::millis(5));
  EXPECT_EQ(detector.counts().cycles_found, 0u);
  pass(Duration::millis(40));
  EXPECT_EQ(detector.counts().cycles_found, 1u);
  EXPECT_EQ(wait_of(1, "b"),
            "deadlock: a waits for y (domain 2) of b, b waits for x (domain 1) of a");
}

TEST_F(DetectorTest, a_search_that_gets_no_answer_is_given_up_and_another_follows) {
  groups.injected_error = Status(Code::kUnavailable, "no leader");
  tie();
  pass({});
  pass(Duration::millis(20));
  EXPECT_EQ(detector.counts().incomplete_searches, 1u);
  groups.injected_error = {};
  pass(Duration::millis(499));
  EXPECT_EQ(detector.counts().cycles_found, 0u);
  pass(Duration::millis(1));
  EXPECT_EQ(detector.counts().cycles_found, 1u);
  groups.holds_queries = true;
  (void)acquire(1, "c", "x");
  pass({});
  pass(Duration::millis(20));
  EXPECT_FALSE(groups.held.empty());
  pass(Duration::millis(25));
  EXPECT_EQ(detector.counts().incomplete_searches, 3u) << "that for a, and that for c";
  groups.holds_queries = false;
  answer_all();  // these late responses are ignored
}

TEST_F(DetectorTest, a_deadlock_is_found_although_an_unrelated_raft_group_does_not_respond) {
  groups.silent = {GroupId(3)};
  tie();
  pass({});
  pass(Duration::millis(20));
  EXPECT_EQ(detector.counts().cycles_found, 1u);
  EXPECT_EQ(detector.counts().incomplete_searches, 1u);
}

// Regression test for seed 4200002613 of the plan lock_deadlocks: a group without a leader leaves
// queries pending.
TEST_F(DetectorTest, an_unresponsive_group_delays_only_the_search_that_queried_it) {
  groups.keeps = {GroupId(3)};
  tie();
  pass({});
  pass(Duration::millis(20));
  EXPECT_EQ(detector.counts().cycles_found, 0u);
  pass(Duration::millis(25));
  EXPECT_EQ(detector.counts().cycles_found, 1u);
  EXPECT_EQ(wait_of(1, "b").substr(0, 8), "deadlock");
  ASSERT_EQ(groups.held.size(), 1u) << "it is asked nothing more";
  (void)groups.apply(DomainId(1), CloseOwner{who(1, "b")});
  (void)groups.apply(DomainId(2), CloseOwner{who(2, "b")});

  (void)acquire(3, "c", "z");
  (void)acquire(2, "c", "y");
  (void)acquire(3, "a", "z");
  pass({});
  pass(Duration::millis(20));
  EXPECT_EQ(detector.counts().cycles_found, 1u) << "a part of this one is the slow group's";
  groups.keeps = {};
  answer_all();
  pass(Duration::millis(5));
  EXPECT_EQ(detector.counts().cycles_found, 2u);
  EXPECT_EQ(wait_of(3, "a").substr(0, 8), "deadlock");
}

TEST_F(DetectorTest, a_deadlock_that_involves_a_slow_raft_group_is_eventually_found) {
  groups.led_elsewhere = {GroupId(3)};
  (void)acquire(1, "a", "x");
  (void)acquire(3, "b", "y");
  (void)acquire(3, "a", "y");
  (void)acquire(1, "b", "x");
  groups.keeps = {GroupId(3)};
  pass({});
  for (int n = 0; n < 100 && detector.counts().cycles_found == 0; ++n) {
    pass(Duration::millis(10));
    if (n % 10 == 0) {
      answer_all();  // so a query takes up to 100 ms
    }
  }
  EXPECT_EQ(detector.counts().cycles_found, 1u);
}

TEST_F(DetectorTest, a_lock_with_very_many_shared_holders_does_not_hide_other_cycles) {
  for (size_t n = 0; n < limits::kLockGraphOwnersMax + 100; ++n) {
    (void)acquire(3, "a" + std::to_string(n), {.name = "z", .mode = Mode::kShared});
  }
  (void)acquire(3, "w", "z");
  tie();
  pass({});
  pass(Duration::millis(20));
  EXPECT_EQ(detector.counts().cycles_found, 1u);
  EXPECT_EQ(wait_of(3, "w"), "waiting");
}

TEST_F(DetectorTest, a_group_that_exhausts_the_search_limit_does_not_hide_other_cycles) {
  for (int n = 0; n < 1'300; ++n) {
    (void)acquire(1, "s" + std::to_string(n), {"s", Mode::kPermits, 1, 1'000});
  }
  (void)acquire(2, "a", "x");
  (void)acquire(3, "b", "y");
  (void)acquire(3, "a", "y");
  (void)acquire(2, "b", "x");
  pass({});
  run(Duration::seconds(1));
  EXPECT_EQ(detector.counts().resolved, 1u);
  EXPECT_LE(detector.counts().searches, 10u) << "the detector rests after a large search";
}

TEST_F(DetectorTest, long_commands_that_block_reads_do_not_reset_the_search_schedule) {
  tie();
  for (int pauses = 0; pauses < 10; ++pauses) {
    groups.led_elsewhere.clear();
    pass(Duration::millis(5));
    groups.led_elsewhere = {GroupId(1), GroupId(2)};
    pass(Duration::millis(5));
  }
  EXPECT_EQ(detector.counts().resolved, 1u);
}

// q waits for p9, which is last in a long queue. Each query is slow and reveals one more waiter.
TEST_F(DetectorTest, a_slow_search_finds_a_deadlock_from_partial_responses) {
  groups.led_elsewhere = {GroupId(3)};
  (void)acquire(1, "p9", "w");
  for (int n = 0; n < 10; ++n) {
    (void)acquire(3, "p" + std::to_string(n), "z");
  }
  (void)acquire(1, "q", "w");
  tie();
  pass({});
  groups.holds_queries = true;
  for (int round = 0; round < 9; ++round) {
    for (int poll = 0; poll < 20; ++poll) {
      pass(Duration::millis(5));
    }
    for (UniqueFunction<void()>& each : std::exchange(groups.held, {})) {
      each();
    }
  }
  EXPECT_EQ(detector.counts().cycles_found, 1u);
}

TEST_F(DetectorTest, is_not_busy_when_nobody_waits) {
  (void)acquire(1, "a", "x");
  pass({});
  EXPECT_EQ(detector.next_poll(), Instant::never());
  (void)acquire(1, "b", "x");
  pass({});
  EXPECT_LT(detector.next_poll(), Instant::never());
  (void)groups.apply(DomainId(1), CloseOwner{who(1, "b")});
  pass({});
  EXPECT_EQ(detector.next_poll(), Instant::never());
}

TEST_F(DetectorTest, sleeps_between_its_searches_and_wakes_for_a_new_wait) {
  (void)acquire(1, "a", "x");
  (void)acquire(2, "b", "y");
  (void)acquire(2, "a", "y");
  groups.notify();
  run(Duration::millis(100));
  groups.notify();
  EXPECT_EQ(run(Duration::millis(300)), 0u) << "no wait has begun or ended";
  (void)acquire(1, "b", "x");
  groups.notify();
  run(Duration::millis(25));
  EXPECT_EQ(detector.counts().resolved, 1u);
}

TEST_F(DetectorTest, a_new_leader_searches_the_waits_of_its_predecessor) {
  groups.led_elsewhere = {GroupId(1), GroupId(2)};
  tie();
  groups.notify();
  EXPECT_EQ(run(Duration::seconds(1)), 0u);
  groups.led_elsewhere.erase(GroupId(2));
  groups.notify();
  run(Duration::millis(25));
  EXPECT_EQ(detector.counts().resolved, 1u);
}

// ---- the knot search on its own -----------------------------------------------------------------

BlockedRequest wait_for(std::string owner, uint32_t domain,
                        std::vector<BlockedRequest::Blocker> blockers) {
  return {.group = GroupId(1),
          .domain = DomainId(domain),
          .owner = std::move(owner),
          .ticket = Ticket(1),
          .since = {},
          .items = {{"x", 0, 0, std::move(blockers)}}};
}

TEST(deadlock_graph, an_owner_whose_waits_were_not_read_counts_as_not_blocked) {
  DeadlockGraph graph;
  graph.add(wait_for("a", 1, {{"b", 0}}));
  EXPECT_TRUE(graph.deadlocked_owners().empty());
  EXPECT_EQ(graph.blockers(), std::set<std::string>{"b"});
  graph.add(wait_for("b", 2, {{"a", 0}}));
  EXPECT_EQ(graph.deadlocked_owners().size(), 2u);
}

TEST(deadlock_graph, an_owner_that_waits_for_a_cycle_is_blocked_but_not_part_of_it) {
  DeadlockGraph graph;
  graph.add(wait_for("a", 1, {{"b", 0}}));
  graph.add(wait_for("b", 2, {{"a", 0}}));
  graph.add(wait_for("c", 1, {{"a", 0}}));
  const std::set<std::string> stuck = graph.deadlocked_owners();
  EXPECT_EQ(stuck.size(), 3u);
  EXPECT_TRUE(graph.cycle_through("c", stuck).empty());
  EXPECT_EQ(graph.cycle_through("a", stuck).size(), 2u);
}

TEST(deadlock_graph, an_owner_with_two_waits_is_unblocked_only_when_both_are_granted) {
  DeadlockGraph graph;
  graph.add(wait_for("a", 1, {{"free", 0}}));
  graph.add(wait_for("a", 2, {{"b", 0}}));
  graph.add(wait_for("b", 1, {{"a", 0}}));
  EXPECT_EQ(graph.deadlocked_owners().size(), 2u);
  graph.add(wait_for("a", 2, {{"free", 0}}));
  EXPECT_TRUE(graph.deadlocked_owners().empty());
}

TEST(deadlock_graph, the_youngest_wait_is_the_victim_wherever_the_search_starts) {
  DeadlockGraph graph;
  BlockedRequest young = wait_for("b", 2, {{"a", 0}});
  young.since = Stamp::from_millis(5);
  graph.add(wait_for("a", 1, {{"b", 0}}));
  graph.add(young);
  for (const char* const owner : {"a", "b"}) {
    EXPECT_EQ(victim_of(graph.cycle_through(owner, graph.deadlocked_owners())), young);
  }
}

}  // namespace
}  // namespace quorate::service::lock
