// SPDX-License-Identifier: Apache-2.0
// Tests of queue::Api on one group that responds immediately or not at all.
#include "verb/api.h"

#include <gtest/gtest.h>
#include <malloc.h>

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "service/queue/state.h"
#include "state/one_group_test.h"

namespace quorate::service::queue {
namespace {

std::unique_ptr<AnyMachine> make() { return make_machine_adapter<State>(); }

std::string shown(const Result<ConsumeResult>& answer) {
  if (!answer.ok()) {
    return answer.status().to_string();
  }
  std::string text;
  for (const MessageView& message : answer->messages) {
    text += (text.empty() ? "" : " ") + std::string(message.body);
  }
  return text.empty() ? "nothing" : text;
}

class QueueApiTest : public ::testing::Test {
 protected:
  // REQUIRES: the answer contains no string views, which would dangle.
  template <class V>
  Result<typename V::Answer> call(const V& verb, const CallOptions& options = {}) {
    Result<typename V::Answer> response = Status(Code::kTimeout, "no answer");
    api.call(verb, options,
             [&response](const Result<typename V::Answer>& answer, const AnswerOrigin&) {
               response = answer;
             });
    return response;
  }
  void send(std::string_view body) { (void)call(Produce{"q", {{.body = body}}}); }
  uint64_t consume(std::string& printed, uint64_t limit = 1, Instant until = kSoon,
                   CallOptions options = {}) {
    options.wait_until = until;
    return api.call(Consume{.queue = "q", .limit = limit}, options,
                    [&printed](const Result<ConsumeResult>& answer, const AnswerOrigin&) {
                      printed = shown(answer);
                    });
  }
  MessageCounts counts() { return call(Info{"q"})->counts; }
  void poll(Instant now) { api.waiters().poll(now); }

  static constexpr Instant kSoon = Instant::from_nanos(1'000'000'000);
  OneGroup group{ServiceId::kQueue, make};
  Api<State> api{group};
  std::string a;
  std::string b;
  std::string c;
};

TEST_F(QueueApiTest, a_client_that_does_not_wait_is_answered_at_once) {
  (void)consume(a, 1, Instant());
  EXPECT_EQ(a, "nothing");
  send("x");
  (void)consume(a, 1, Instant());
  EXPECT_EQ(a, "x");
  EXPECT_EQ(api.waiters().waiting_count(), 0u);
}

TEST_F(QueueApiTest, waiting_for_an_empty_queue_writes_nothing) {
  send("x");
  (void)consume(a);
  const Index before = group.index;
  (void)consume(b);
  EXPECT_EQ(group.index, before);
  send("y");
  group.tell();
  EXPECT_EQ(b, "y");
}

TEST_F(QueueApiTest, one_command_acknowledges_a_message_and_delivers_the_next_of_its_key) {
  (void)call(Produce{"q", {{.body = "x", .key = "k"}, {.body = "y", .key = "k"}}});
  (void)consume(a);
  const Index before = group.index;
  const Consume next = {.queue = "q", .ack = {*Receipt::parse("1-1-1")}};
  EXPECT_EQ(call(next)->messages.size(), 1u);
  EXPECT_EQ(group.index, before.next());
  EXPECT_EQ(call(next, {.wait_until = kSoon})->stale_receipts, next.ack)
      << "a stale receipt ends the wait";
  EXPECT_EQ(counts().acknowledged, 1u);
}

TEST_F(QueueApiTest, one_command_delivers_and_removes_messages) {
  const std::string spilled(1'000, 'y');
  send("x");
  send(spilled);
  const Index before = group.index;
  api.call(Consume{.queue = "q", .limit = 2, .auto_ack = true}, {},
           [this](const Result<ConsumeResult>& answer, const AnswerOrigin&) { a = shown(answer); });
  EXPECT_EQ(a, "x " + spilled);
  EXPECT_EQ(group.index, before.next());
  EXPECT_EQ(counts(), (MessageCounts{.produced = 2, .delivered = 2, .acknowledged = 2}));
}

TEST_F(QueueApiTest, the_first_waiting_consumer_gets_the_next_message) {
  int woken = 0;
  api.waiters().set_wake_callback([&woken] { ++woken; });
  (void)consume(a);
  (void)consume(b);
  EXPECT_EQ(woken, 2);
  EXPECT_EQ(api.waiters().waiting_count(), 2u);
  EXPECT_EQ(api.waiters().next_poll(), kSoon) << "nothing is to be done before the waits end";
  const Index before = group.index;
  group.tell();
  poll(Instant());
  EXPECT_EQ(group.index, before) << "nobody asks while there is nothing";
  send("x");
  group.tell();
  EXPECT_EQ(a + "|" + b, "x|");
  send("y");
  poll(Instant());
  EXPECT_EQ(b, "y") << "a poll looks too";
  EXPECT_EQ(api.waiters().waiting_count(), 0u);
}

TEST_F(QueueApiTest, a_message_produced_after_an_empty_consume_in_the_same_entry_is_delivered) {
  (void)consume(a);
  group.index = group.index.previous();
  send("x");
  group.tell();
  EXPECT_EQ(a, "x");
}

// Each time, another consumer wins, and the next message arrives in the same entry as the attempt.
TEST_F(QueueApiTest, a_waiting_consumer_retries_after_a_short_delay_if_two_consumes_were_empty) {
  const auto send_behind = [this](std::string_view body) {
    group.index = group.index.previous();
    send(body);
  };
  (void)consume(a);
  send_behind("x");
  group.holds_commands = true;
  group.tell();
  group.holds_commands = false;
  (void)consume(b, 1, Instant());
  EXPECT_EQ(b, "x");
  group.holds_answers = true;
  std::exchange(group.held, {}).front()();
  group.holds_answers = false;
  send_behind("y");
  std::exchange(group.held, {}).front()();
  EXPECT_EQ(a, "");
  EXPECT_LT(api.waiters().next_poll(), kSoon);
  poll(Instant() + Duration::millis(1));
  EXPECT_EQ(a, "") << "it does not run against a queue that has nothing for it";
  poll(Instant() + Duration::millis(200));
  EXPECT_EQ(a, "y");
}

TEST_F(QueueApiTest, a_waiting_consumer_asks_the_leader_after_the_local_replica_is_removed) {
  (void)consume(a);
  group.reads_here = false;
  send("x");
  group.report(state::GroupChanges::all());
  EXPECT_EQ(a, "x");
}

TEST_F(QueueApiTest, a_wait_ends_when_its_group_is_lost_and_not_during_an_election) {
  (void)consume(a, 1, Instant::never());
  group.contact = state::LeaderContact::kUnconfirmed;
  group.report({});
  EXPECT_EQ(a, "");
  group.contact = state::LeaderContact::kLost;
  group.report({});
  EXPECT_EQ(a, state::lost_group_error().to_string());
  group.reads_here = false;
  group.injected_error = Status(Code::kUnavailable, "no leader");
  (void)consume(b, 1, Instant::never());
  EXPECT_EQ(b, "unavailable: no leader");
}

TEST_F(QueueApiTest, as_many_waiting_consumers_are_served_as_there_are_messages) {
  (void)consume(a, 2);
  (void)consume(b, 2);
  (void)consume(c, 2);
  (void)call(Produce{"q", {{.body = "1"}, {.body = "2"}, {.body = "3"}}});
  const Index before = group.index;
  group.tell();
  EXPECT_EQ(a + "|" + b + "|" + c, "1 2|3|");
  EXPECT_EQ(group.index, before + 2);
}

TEST_F(QueueApiTest, a_wait_that_times_out_returns_no_messages) {
  (void)consume(a);
  poll(kSoon - Duration::nanos(1));
  EXPECT_EQ(a, "");
  poll(kSoon);
  EXPECT_EQ(a, "nothing");
  EXPECT_EQ(api.waiters().waiting_count(), 0u);
  EXPECT_EQ(api.waiters().next_poll(), Instant::never());
}

TEST_F(QueueApiTest, a_message_that_no_client_received_is_requeued_without_counting_a_delivery) {
  const uint64_t idle = consume(a);
  api.cancel_call(idle);
  send("x");
  group.tell();
  EXPECT_EQ(a, "");
  group.holds_answers = true;
  const uint64_t asked = consume(b);
  api.cancel_call(asked);
  group.holds_answers = false;
  group.held.front()();
  EXPECT_EQ(b, "");
  EXPECT_EQ(counts().waiting, 1u);
  (void)consume(c);
  EXPECT_EQ(c, "x");
  EXPECT_EQ(counts().redelivered, 0u);
}

TEST_F(QueueApiTest, a_response_after_the_api_is_destroyed_is_harmless) {
  send("x");
  group.holds_answers = true;
  {
    Api<State> other(group);
    (void)other.call(Consume{.queue = "q"}, {.wait_until = kSoon},
                     [this](const Result<ConsumeResult>&, const AnswerOrigin&) { a = "answered"; });
    other.call(Purge{.queue = "q"}, {},
               [this](const Result<BulkOperationResult>&, const AnswerOrigin&) { a = "answered"; });
  }
  ASSERT_EQ(group.held.size(), 2u);
  group.held[0]();
  group.held[1]();
  EXPECT_EQ(a, "");
}

TEST_F(QueueApiTest, a_wait_survives_the_loss_of_the_leader) {
  group.injected_error = Status(Code::kUnavailable, "no leader");
  (void)consume(a);
  (void)consume(b, 1, Instant());
  EXPECT_EQ(b, "unavailable: no leader") << "a client that does not wait gets the error";
  EXPECT_EQ(a, "");
  group.injected_error = {};
  send("x");
  Instant now;
  for (int polls = 0; polls < 10; ++polls) {
    poll(now);
    now = std::min(api.waiters().next_poll(), kSoon - Duration::nanos(1));
  }
  EXPECT_EQ(a, "x");
}

TEST_F(QueueApiTest, a_wait_that_never_reaches_the_group_does_not_report_an_empty_queue) {
  send("x");
  group.injected_error = Status(Code::kUnavailable, "no leader");
  (void)consume(a);
  poll(kSoon);
  EXPECT_EQ(a, "unavailable: no leader");
  EXPECT_EQ(api.waiters().waiting_count(), 0u);
}

TEST_F(QueueApiTest, a_node_without_a_replica_asks_only_about_queues_that_have_changed) {
  group.reads_here = false;
  (void)consume(a, 1, Instant::never());
  group.tell();
  poll(kSoon);
  const size_t queries = group.queries;
  EXPECT_EQ(api.waiters().next_poll(), Instant::never());
  (void)call(Produce{"other", {{.body = "y"}}});
  group.tell();
  group.report({});
  EXPECT_EQ(group.queries, queries);
  send("x");
  group.injected_error = Status(Code::kUnavailable, "no leader");
  group.tell();
  group.injected_error = {};
  EXPECT_EQ(api.waiters().next_poll(), Instant::never());
  group.report({});
  EXPECT_EQ(a, "x");
}

TEST_F(QueueApiTest, a_lagging_replica_causes_no_useless_consume_commands) {
  send("x");
  (void)consume(a);
  group.behind = 3;
  (void)consume(b);
  const Index before = group.index;
  group.tell();
  EXPECT_EQ(group.index, before);
}

TEST_F(QueueApiTest, a_fence_applies_only_to_commands_on_messages) {
  const Fence older{{}, "leader", Token(1)};
  const Fence newer{{}, "leader", Token(2)};
  send("x");
  (void)consume(a, 1, kSoon, {.fence = newer});
  EXPECT_EQ(a, "x");
  const Ack ack{"q", {{QueueIncarnation(1), MessageId(1), DeliveryNumber(1)}}};
  EXPECT_EQ(call(ack, {.fence = older}).status().code(), Code::kPreconditionFailed);
  EXPECT_EQ(call(ack, {.fence = newer})->processed_count, 1u);
  EXPECT_EQ(call(Drop{"q"}, {.fence = newer}).status().message(),
            "this command does not support a fence");
  EXPECT_EQ(call(ack, {.fence = {{}, "leader", {}}}).status().message(),
            "'fence_token' must be at least 1");
  (void)consume(b, 1, kSoon, {.fence = older});
  EXPECT_EQ(b.substr(0, 19), "precondition_failed");
}

TEST_F(QueueApiTest, an_invalid_or_forbidden_command_is_not_proposed) {
  const Caller nobody("ada", {});
  const Index before = group.index;
  EXPECT_EQ(call(Drop{"q"}, {.caller = &nobody}).status().code(), Code::kPermissionDenied);
  EXPECT_EQ(call(Info{"q"}, {.caller = &nobody}).status().code(), Code::kPermissionDenied);
  EXPECT_EQ(call(Drop{""}).status().message(), "'queue' must not be empty");
  EXPECT_EQ(group.index, before);
}

TEST_F(QueueApiTest, a_purge_continues_until_all_messages_are_removed) {
  for (int batch = 0; batch < 3; ++batch) {
    (void)call(Produce{"q", std::vector<Produce::Message>(900, {.body = "x"})});
  }
  EXPECT_EQ(call(Purge{.queue = "q"})->count, 2'700u);
  EXPECT_EQ(counts().waiting, 0u);
}

TEST_F(QueueApiTest, a_retry_with_the_same_idempotency_key_produces_once) {
  const CallOptions options{.key = IdempotencyKey::of("k")};
  const Produce produce{"q", {{.body = "x"}}};
  EXPECT_EQ(*call(produce, options), *call(produce, options));
  EXPECT_EQ(counts().waiting, 1u);
}

TEST_F(QueueApiTest, a_retried_purge_does_not_remove_newer_messages) {
  const CallOptions options{.key = IdempotencyKey::of("k")};
  send("x");
  EXPECT_EQ(call(Purge{.queue = "q"}, options)->count, 1u);
  send("y");
  EXPECT_EQ(call(Purge{.queue = "q"}, options)->count, 1u);
  EXPECT_EQ(counts().waiting, 1u);
}

// Some clients send an idempotency key with every request.
TEST_F(QueueApiTest, a_waiting_consumer_with_an_idempotency_key_gets_its_message) {
  (void)consume(a, 1, kSoon, {.key = IdempotencyKey::of("k")});
  send("x");
  group.tell();
  EXPECT_EQ(a, "x");
}

TEST_F(QueueApiTest, queues_are_listed_by_name) {
  for (const char* name : {"b", "a", "c"}) {
    (void)call(Configure{.queue = name});
  }
  std::string names;
  api.call(List{.limit = 2}, {}, [&](const Result<QueuePage>& page, const AnswerOrigin&) {
    for (const QueuePage::Summary& queue : page->queues) {
      names += queue.name;
    }
    names += page->more ? "+" : "";
  });
  EXPECT_EQ(names, "ab+");
}

// Forty groups, each with a full page of queues.
struct FullGroups final : Proposer {
  void propose(const state::Command&, state::Done) override {}
  void query(const state::Query& query, state::Done done) override {
    std::vector<std::string> names;
    QueuePage page;
    for (size_t number = 0; number < limits::kScanItemsMax; ++number) {
      names.push_back(std::to_string(100'000 + number) + "-" + std::to_string(query.group.value()));
      names.back().resize(limits::kNameBytesMax, 'x');
    }
    for (const std::string& name : names) {
      page.queues.push_back({.name = name});
    }
    std::string answer;
    write_answer(queue::Answer(page), answer);
    names.clear();
    page.queues.clear();
    done({}, answer, {});
    bytes_max = std::max(bytes_max, mallinfo2().uordblks);
  }
  LocalReadView read_local(GroupId, ServiceId, ReadMode) override { return {}; }
  [[nodiscard]] uint32_t groups() const override { return 40; }
  [[nodiscard]] GroupId group_of_slot(uint16_t) const override { return GroupId(1); }
  size_t bytes_max = 0;
};

TEST(queue_api, memory_for_pages_does_not_grow_with_the_number_of_groups) {
  FullGroups groups;
  Api<State> api(groups);
  const size_t before = mallinfo2().uordblks;
  size_t count = 0;
  api.call(List{}, {}, [&](const Result<QueuePage>& page, const AnswerOrigin&) {
    ASSERT_TRUE(page.ok()) << page.status().to_string();
    count = page->queues.size();
    EXPECT_TRUE(page->more);
    EXPECT_TRUE(page->queues.front().name.starts_with("100000-10x"));
    EXPECT_TRUE(page->queues.back().name.starts_with("100249-9x")) << page->queues.back().name;
  });
  EXPECT_EQ(count, limits::kScanItemsMax);
  EXPECT_LT(groups.bytes_max - before, 6 * limits::kRequestBytesMax);
}

}  // namespace
}  // namespace quorate::service::queue
