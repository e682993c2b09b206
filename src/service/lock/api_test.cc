// SPDX-License-Identifier: Apache-2.0
// Tests of lock::Api on one group that responds immediately or not at all.
#include "service/lock/api.h"

#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/limits.h"
#include "state/one_group_test.h"
#include "state/sessions.h"

namespace quorate::service::lock {
namespace {

std::unique_ptr<AnyMachine> make_locks() { return make_machine_adapter<State>(); }

class LockApiTest : public ::testing::Test {
 protected:
  static OwnerRef who(std::string_view owner) { return {DomainId(), owner}; }
  static Acquire x_for(std::string_view owner) {
    return {who(owner), {{.name = "x"}}, Duration::seconds(10), Duration::seconds(5)};
  }
  uint64_t wait(std::string_view owner, std::string& printed) {
    return api.call(x_for(owner), {},
                    [&printed](const Result<AcquireResult>& acquired, const AnswerOrigin&) {
                      printed = acquired.ok() ? "token " + std::to_string(acquired->token.value())
                                              : acquired.status().to_string();
                    });
  }
  // Gets the machine's immediate answer: a queued acquire does not block here.
  template <class V>
  void write(V verb) {
    if constexpr (requires { verb.background; }) {
      verb.background = true;
    }
    api.call(verb, {}, [](const Result<typename V::Answer>& answer, const AnswerOrigin&) {
      EXPECT_TRUE(answer.ok()) << answer.status().to_string();
    });
  }
  LockStats usage() {
    LockStats found;
    api.call(Stats{}, {},
             [&found](const Result<LockStats>& usage, const AnswerOrigin&) { found = *usage; });
    return found;
  }
  void poll(int times = 1) {
    for (int time = 0; time < times; ++time) {
      group.tell();
      api.poll(now);
      now = now + Duration::millis(5);
    }
  }
  void release(std::string_view owner) { write(Release{.owner = who(owner), .name = "x"}); }

  OneGroup group{ServiceId::kLock, make_locks};
  Api api{group};
  Instant now;
  std::string a;
  std::string b;
};

TEST_F(LockApiTest, a_wait_ends_with_the_grant_and_not_before) {
  (void)wait("a", a);
  EXPECT_EQ(a, "token 1");
  (void)wait("b", b);
  poll();
  poll();
  EXPECT_EQ(b, "");
  EXPECT_EQ(api.waiting_count(), 1u);
  release("a");
  EXPECT_EQ(b, "");
  poll();
  EXPECT_EQ(b, "token 2");
  EXPECT_EQ(api.waiting_count(), 0u);
}

TEST_F(LockApiTest, nothing_is_polled_while_no_client_waits) {
  size_t woken = 0;
  api.set_wake_callback([&woken] { ++woken; });
  (void)wait("a", a);
  EXPECT_EQ(woken, 0u);
  EXPECT_EQ(api.next_poll(), Instant::never());
  (void)wait("b", b);
  EXPECT_EQ(woken, 1u);
  EXPECT_LT(api.next_poll(), Instant::never());
  release("a");
  group.tell();
  EXPECT_EQ(b, "token 2");
  EXPECT_EQ(api.next_poll(), Instant::never());
}

TEST_F(LockApiTest, a_wait_ends_when_its_group_is_lost_and_not_during_an_election) {
  (void)wait("a", a);
  (void)wait("b", b);
  group.contact = state::LeaderContact::kUnconfirmed;
  group.report({});
  EXPECT_EQ(b, "");
  group.contact = state::LeaderContact::kLost;
  group.report({});
  EXPECT_EQ(b, state::lost_group_error(Code::kUnknownOutcome).to_string());
  EXPECT_EQ(usage().holds, 1u);
  EXPECT_EQ(usage().waits, 0u);
}

TEST_F(LockApiTest, a_retry_learns_of_a_grant_that_was_reported_before_it_arrived) {
  (void)wait("a", a);
  const CallOptions options = {.key = state::scoped_key({"", "test", ""}, "key")};
  api.call(x_for("b"), options, [](const auto&, const auto&) {});
  release("a");
  group.tell();
  group.reads_here = false;
  api.call(x_for("b"), options, [this](const Result<AcquireResult>& acquired, const auto&) {
    b = acquired.status().to_string();
  });
  EXPECT_EQ(b, Status().to_string());
}

TEST_F(LockApiTest, permissions_are_checked_before_anything_is_proposed) {
  const Caller nobody("nobody", {});
  Status response;
  const auto keep = [&response](const auto& answer, const AnswerOrigin&) {
    response = answer.status();
  };
  (void)api.call(x_for("a"), {.caller = &nobody}, keep);
  EXPECT_EQ(response.code(), Code::kPermissionDenied);
  EXPECT_EQ(api.waiting_count(), 0u);
  api.call(Info{.name = "x"}, {.caller = &nobody}, keep);
  EXPECT_EQ(response.code(), Code::kPermissionDenied);
  response = {};
  api.call(Renew{who("a")}, {.caller = &nobody}, keep);
  EXPECT_EQ(response.code(), Code::kPermissionDenied);
  EXPECT_EQ(group.index, Index());
  EXPECT_EQ(group.queries, 0u);
}

TEST_F(LockApiTest, a_grant_is_delivered_without_polling_when_the_replica_applies_it) {
  (void)wait("a", a);
  (void)wait("b", b);
  std::string c;
  (void)wait("c", c);
  group.tell();
  release("a");
  EXPECT_EQ(b, "");
  group.tell();
  EXPECT_EQ(b, "token 2");
  EXPECT_EQ(c, "");
  release("b");
  group.tell();
  EXPECT_EQ(c, "token 3");
  EXPECT_EQ(group.queries, 0u);
}

TEST_F(LockApiTest, a_lock_grant_is_delivered_even_if_the_list_of_recent_grants_overflowed) {
  (void)wait("a", a);
  (void)wait("b", b);
  group.tell();
  release("a");
  for (int round = 0; round < 1'100; ++round) {
    write(Acquire{who("p"), {{.name = "y"}}, {}, Duration::seconds(5)});
    write(Acquire{who("q"), {{.name = "y"}}, Duration::seconds(5), Duration::seconds(5)});
    write(Release{.owner = who("p"), .name = "y"});
    write(Release{.owner = who("q"), .name = "y"});
  }
  group.tell();
  EXPECT_EQ(b, "token 2");
}

TEST_F(LockApiTest, the_victim_of_a_deadlock_across_groups_receives_the_cycle) {
  (void)wait("a", a);
  (void)wait("b", b);
  write(ResolveDeadlock{who("b"), Ticket(3), "b waits for x of a, a waits for y of b"});
  group.tell();
  EXPECT_EQ(b, "deadlock: b waits for x of a, a waits for y of b");
}

TEST_F(LockApiTest, heartbeats_that_arrive_while_one_is_in_flight_are_batched) {
  (void)wait("a", a);
  group.holds_heartbeats = true;
  std::string printed;
  const auto beat = [&](std::string_view owner) {
    api.call(Renew{who(owner)}, {},
             [&printed, owner](const Result<OwnerLease>& owned, const AnswerOrigin&) {
               printed += std::string(owner) + " " +
                          std::string(owned.ok() ? "lives" : info_of(owned.status().code()).name) +
                          ", ";
             });
  };
  beat("a");
  beat("b");
  beat("a");
  EXPECT_EQ(group.heartbeats, 1u);
  EXPECT_LT(group.heartbeat_timeout, Duration::millis(500)) << "a lease may last a second";
  group.held[0]();
  EXPECT_EQ(printed, "a lives, ");
  EXPECT_EQ(group.heartbeats, 2u);
  group.injected_error = Status(Code::kUnavailable, "no leader");
  beat("c");
  group.held[1]();
  EXPECT_EQ(printed, "a lives, b unavailable, a unavailable, ");
  group.injected_error = {};
  group.held[2]();
  EXPECT_EQ(printed, "a lives, b unavailable, a unavailable, c lease_lost, ");
}

TEST_F(LockApiTest, a_renewal_is_a_heartbeat_and_writes_no_log_entry) {
  (void)wait("a", a);
  const Index before = group.index;
  OwnerLease response;
  const auto keep = [&response](const Result<OwnerLease>& owned, const AnswerOrigin&) {
    response = *owned;
  };
  api.call(Renew{who("a")}, {}, keep);
  const Stamp end = group.now + Duration::millis(6'250);
  EXPECT_EQ(response, (OwnerLease{OwnerIncarnation(1), false, end}));
  EXPECT_EQ(group.index, before);
  EXPECT_EQ(group.heartbeats, 1u);
  group.now = group.now + Duration::seconds(3);
  api.call(Renew{who("a")}, {}, keep);
  EXPECT_EQ(response.lease_end, group.now + Duration::seconds(5));
}

TEST_F(LockApiTest, a_lagging_replica_does_not_report_a_wait_as_lost) {
  (void)wait("a", a);
  (void)wait("b", b);
  release("a");
  group.behind = 2;
  poll();
  EXPECT_EQ(b, "");
  group.behind = 1;
  poll();
  EXPECT_EQ(b, "token 2");
}

TEST_F(LockApiTest, a_node_without_a_replica_asks_only_about_waits_that_have_ended) {
  group.reads_here = false;
  (void)wait("a", a);
  (void)wait("b", b);
  std::string c;
  (void)wait("c", c);
  poll(500);
  group.report({});
  EXPECT_EQ(group.queries, 0u);
  release("a");
  group.tell();
  EXPECT_EQ(b, "token 2");
  EXPECT_EQ(group.queries, 0u) << "a grant comes with its token";
  write(Cancel{who("c"), {}});
  group.injected_error = Status(Code::kUnavailable, "no leader");
  group.tell();
  EXPECT_EQ(c, "");
  group.injected_error = {};
  group.report({});
  EXPECT_TRUE(c.starts_with("lease_lost")) << c;
  EXPECT_EQ(group.queries, 2u);
}

TEST_F(LockApiTest, a_node_without_a_replica_confirms_a_late_grant_too) {
  group.reads_here = false;
  (void)wait("a", a);
  (void)wait("b", b);
  release("a");
  group.now = group.now + Duration::seconds(20);
  group.tell();
  EXPECT_EQ(group.heartbeats, 1u);
}

// This node was suspended for longer than the lease.
TEST_F(LockApiTest, a_grant_older_than_its_lease_is_confirmed_before_it_is_delivered) {
  (void)wait("a", a);
  (void)wait("b", b);
  release("a");
  group.now = group.now + Duration::seconds(20);
  poll();
  EXPECT_EQ(b, "token 2") << "the leader has not ended it, and hears that it lives";
  EXPECT_EQ(group.heartbeats, 1u);
  (void)wait("a", a);
  release("b");
  group.now = group.now + Duration::seconds(20);
  group.holds_heartbeats = true;
  a.clear();
  poll();
  EXPECT_EQ(a, "");
  group.run_due();
  ASSERT_FALSE(group.held.empty());
  group.held.back()();
  EXPECT_EQ(
      a,
      "lease_lost: the lock was granted, but the lease expired before the grant could be reported");
}

TEST_F(LockApiTest, a_lock_wait_ends_as_unknown_outcome_if_its_raft_group_never_responds) {
  (void)wait("a", a);
  for (const bool has_replica : {true, false}) {
    group.reads_here = has_replica;
    b.clear();
    (void)wait(has_replica ? "b" : "c", b);
    poll(500);
    now = now + Duration::seconds(14);  // the wait plus the request timeout is 20 s
    poll(500);
    EXPECT_EQ(b, "");
    now = now + Duration::seconds(2);
    poll(500);
    EXPECT_EQ(b, "unknown_outcome: the group did not report the outcome of the wait in time");
    EXPECT_EQ(api.waiting_count(), 0u);
  }
}

TEST_F(LockApiTest, each_way_that_a_wait_can_fail_has_its_own_error) {
  (void)wait("a", a);
  (void)wait("b", b);
  write(Cancel{who("b"), {}});
  poll();
  EXPECT_EQ(b,
            "lease_lost: the owner ended while it waited: it was cancelled or closed, or its lease "
            "expired");
  write(OpenOwner{who("b"), Duration::seconds(60)});
  (void)wait("b", b);
  write(Cancel{who("b"), {}});
  poll();
  EXPECT_EQ(b, "precondition_failed: the wait was cancelled");
  write(OpenOwner{who("a"), Duration::seconds(60)});
  (void)wait("b", b);
  group.now = group.now + Duration::seconds(10);
  group.run_due();
  poll();
  EXPECT_EQ(b, "timeout: the lock did not become free in time");
  (void)wait("a", a);
  EXPECT_EQ(a, "token 1");
}

TEST_F(LockApiTest, command_errors_and_environment_errors_end_a_wait_at_once) {
  group.injected_error = Status(Code::kUnavailable, "no leader");
  (void)wait("a", a);
  EXPECT_EQ(a, "unavailable: no leader");
  group.injected_error = {};
  (void)wait("", b);
  EXPECT_EQ(b, "invalid_argument: 'owner' must not be empty");
  EXPECT_EQ(api.waiting_count(), 0u);
}

TEST_F(LockApiTest, a_cancelled_waiter_leaves_the_queue_and_gets_no_callback) {
  (void)wait("a", a);
  const uint64_t id = wait("b", b);
  api.cancel_call(id);
  api.cancel_call(id);
  release("a");
  poll();
  EXPECT_EQ(b, "");
  EXPECT_EQ(usage().holds, 0u);
  EXPECT_EQ(usage().waits, 0u);
}

TEST_F(LockApiTest, the_wait_of_a_client_that_has_left_is_cancelled_despite_overload) {
  (void)wait("a", a);
  const uint64_t id = wait("b", b);
  group.full_entries = 3;
  api.cancel_call(id);
  EXPECT_EQ(usage().waits, 0u);
}

TEST_F(LockApiTest, a_repeated_request_takes_over_the_wait_and_the_earlier_call_is_notified) {
  (void)wait("a", a);
  std::string first;
  (void)wait("b", first);
  (void)wait("b", b);
  group.tell();
  EXPECT_EQ(first, "unknown_outcome: a newer request of the same owner has replaced this one");
  EXPECT_EQ(b, "");
  release("a");
  poll();
  EXPECT_EQ(b, "token 2");
  EXPECT_EQ(api.waiting_count(), 0u);
}

// The client retries on a second node. The first node notices the disconnect late, either before or
// after the grant.
TEST_F(LockApiTest, cancelling_a_superseded_call_does_not_affect_its_successor) {
  Api other(group);
  for (const bool is_granted : {false, true}) {
    a = b = "";
    (void)wait("a", a);
    const uint64_t gone = other.call(
        x_for("b"), {}, [](const Result<AcquireResult>&, const AnswerOrigin&) { FAIL(); });
    (void)wait("b", b);
    if (is_granted) {
      release("a");
    }
    other.cancel_call(gone);
    if (!is_granted) {
      release("a");
    }
    poll();
    EXPECT_TRUE(b.starts_with("token")) << b;
    release("b");
  }
}

TEST_F(LockApiTest, each_retry_with_the_same_idempotency_key_gets_a_response) {
  (void)wait("a", a);
  std::vector<std::string> printed(3);
  std::vector<uint64_t> ids;
  for (std::string& each : printed) {
    ids.push_back(api.call(x_for("b"), {.key = IdempotencyKey::of("k")},
                           [&each](const Result<AcquireResult>& acquired, const AnswerOrigin&) {
                             each = acquired.ok() ? "granted" : acquired.status().to_string();
                           }));
  }
  api.cancel_call(ids.front());
  release("a");
  poll();
  EXPECT_EQ(printed, (std::vector<std::string>{"", "granted", "granted"}));
}

// The client gives up while its acquire is in flight, and the acquire is applied afterwards.
TEST_F(LockApiTest, a_lock_granted_to_a_cancelled_waiter_is_released) {
  const auto arrive = [this](uint64_t id) {
    api.cancel_call(id);
    group.holds_commands = false;
    for (auto& command : std::exchange(group.held, {})) {
      command();
    }
  };
  group.holds_commands = true;
  arrive(wait("a", a));
  EXPECT_EQ(usage().holds, 0u) << "a grant";
  (void)wait("a", a);
  group.holds_commands = true;
  arrive(wait("b", b));
  EXPECT_EQ(usage().waits, 0u) << "a place in the queue";
  EXPECT_EQ(usage().holds, 1u);
  group.holds_commands = true;
  const Acquire repeatable{who("c"), {{.name = "y"}}, Duration(), Duration::seconds(5)};
  arrive(api.call(repeatable, {.key = IdempotencyKey::of("c")},
                  [](const Result<AcquireResult>&, const AnswerOrigin&) { FAIL(); }));
  EXPECT_EQ(usage().holds, 2u) << "whoever repeats it is told of its grant";
  EXPECT_EQ(b, "");
  EXPECT_EQ(api.waiting_count(), 0u);
}

// Tests in which a client requests several locks at once and disconnects before the response.
class LockApiLeaveTest : public LockApiTest {
 protected:
  uint64_t wait_for(std::string_view owner, std::vector<Acquire::Item> items) {
    const Acquire acquire{who(owner), std::move(items), Duration::seconds(10),
                          Duration::seconds(5)};
    return api.call(acquire, {}, [](const Result<AcquireResult>&, const AnswerOrigin&) { FAIL(); });
  }
  void arrive() {
    group.holds_commands = false;
    group.holds_answers = false;
    for (auto& each : std::exchange(group.held, {})) {
      each();
    }
  }
  // Returns the owner's locks with their hold counts, such as "x 1, y 2".
  std::string held_by(std::string_view owner) {
    std::string text;
    api.call(
        GetOwner{who(owner), {}}, {}, [&](const Result<OwnerDetails>& found, const AnswerOrigin&) {
          for (const HeldLock& held : found.ok() ? found->held_locks : std::vector<HeldLock>()) {
            text += (text.empty() ? "" : ", ") + std::string(held.name) + " " +
                    std::to_string(held.count);
          }
        });
    return text;
  }
};

TEST_F(LockApiLeaveTest, an_abandoned_reentrant_grant_restores_the_hold_count) {
  (void)wait("a", a);
  write(Acquire{who("a"), {{.name = "y"}}, {}, Duration::seconds(5)});
  group.holds_commands = true;
  api.cancel_call(wait_for("a", {{.name = "x"}, {.name = "y"}, {.name = "z"}}));
  arrive();
  EXPECT_EQ(held_by("a"), "x 1, y 1");
}

TEST_F(LockApiLeaveTest, an_abandoned_grant_is_found_among_very_many_held_locks) {
  for (size_t number = 0; number < 3 * limits::kLockListedClientsMax; ++number) {
    const std::string name = "k" + std::to_string(10'000 + number);
    write(Acquire{who("a"), {{.name = name}}, {}, Duration::seconds(5)});
  }
  (void)wait("a", a);
  write(Acquire{who("a"), {{.name = "a"}}, {}, Duration::seconds(5)});
  group.holds_commands = true;
  api.cancel_call(wait_for("a", {{.name = "x"}, {.name = "a"}, {.name = "y"}}));
  arrive();
  write(Release{.owner = who("a"), .name = "x"});
  write(Release{.owner = who("a"), .name = "a"});
  EXPECT_EQ(usage().holds, 3 * limits::kLockListedClientsMax);
}

TEST_F(LockApiLeaveTest, abandoned_permits_are_released_and_earlier_permits_are_kept) {
  const Acquire::Item two{"s", Mode::kPermits, 2, 5};
  write(Acquire{who("a"), {two}, {}, Duration::seconds(5)});
  group.holds_commands = true;
  api.cancel_call(wait_for("a", {two, {.name = "x"}}));
  arrive();
  EXPECT_EQ(held_by("a"), "s 2");
}

TEST_F(LockApiLeaveTest, a_lock_granted_just_before_the_cancellation_is_released) {
  (void)wait("a", a);
  write(Acquire{who("b"), {{.name = "y"}}, {}, Duration::seconds(5)});
  const uint64_t id = wait_for("b", {{.name = "x"}, {.name = "y"}});
  group.holds_commands = true;
  api.cancel_call(id);
  group.holds_commands = false;
  release("a");
  EXPECT_EQ(held_by("b"), "x 1, y 2");
  arrive();
  EXPECT_EQ(held_by("b"), "y 1");
}

TEST_F(LockApiLeaveTest, an_abandoned_upgrade_is_not_undone) {
  write(Acquire{who("a"), {{.name = "x", .mode = Mode::kShared}}, {}, Duration::seconds(5)});
  group.holds_commands = true;
  api.cancel_call(api.call(Upgrade{who("a"), "x", Duration::seconds(10)}, {},
                           [](const Result<AcquireResult>&, const AnswerOrigin&) { FAIL(); }));
  arrive();
  api.call(Info{DomainId(), "x"}, {}, [](const Result<LockDetails>& lock, const AnswerOrigin&) {
    EXPECT_EQ(lock->holders.front().mode, Mode::kExclusive);
  });
}

TEST_F(LockApiLeaveTest, a_lock_that_the_owner_has_acquired_again_is_not_released) {
  group.holds_answers = true;
  const uint64_t id = wait_for("a", {{.name = "x"}, {.name = "y"}});
  api.cancel_call(id);
  auto late = std::exchange(group.held, {});
  group.holds_answers = false;
  release("a");
  (void)wait("a", a);
  EXPECT_EQ(a, "token 2");
  late.front()();
  EXPECT_EQ(held_by("a"), "x 1");
}

}  // namespace
}  // namespace quorate::service::lock
