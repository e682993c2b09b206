// SPDX-License-Identifier: Apache-2.0
// Tests of the removal of unused queues, and of the lifetime of a queue's fences.
#include <gtest/gtest.h>

#include <memory>
#include <string>

#include "base/limits.h"
#include "service/queue/state.h"
#include "state/group_machine.h"

namespace quorate::service::queue {
namespace {

constexpr Duration kMinute = Duration::seconds(60);
constexpr Duration kHour = Duration::seconds(3'600);

// Applies commands to a GroupMachine, as the log of a cluster at the format level `level` does.
class UnusedQueuesTest : public ::testing::Test, private AnswerSink, private HeartbeatView {
 protected:
  UnusedQueuesTest() {
    registry_.add(State::kService, [] { return make_machine_adapter<State>(); });
    group = std::make_unique<GroupMachine>(registry_, GroupId(1));
  }
  void TearDown() override { group->check_invariants(); }

  Answer apply(const Command& command) {
    std::string body;
    (void)write_verb<Command>(command, body);
    BatchWriter batch;
    batch.add({.service = State::kService, .body = body, .level = level});
    EXPECT_TRUE(group->apply(batch.build(), {now, ++index_}, this).ok());
    return read_answer<Answer>(answer_);
  }
  Code code_of(const Command& command) {
    const Answer answer = apply(command);
    const Status* const error = std::get_if<Status>(&answer);
    return error == nullptr ? Code::kOk : error->code();
  }
  void use_once(std::string_view name, const Produce::Message& message = {.body = "x"}) {
    ASSERT_EQ(code_of(Produce{name, {message}}), Code::kOk);
    ASSERT_EQ(code_of(Purge{name}), Code::kOk);
  }
  // Advances the time, and does the leader's background work. Returns how long it may then pause.
  Duration advance(Duration duration) {
    now = now + duration;
    while (true) {
      BatchWriter batch;
      const Duration pause = group->add_due_commands(now, *this, level, batch);
      if (batch.empty()) {
        return pause;
      }
      EXPECT_LE(batch.level(), level);
      EXPECT_TRUE(group->apply(batch.build(), {now, ++index_}, nullptr).ok());
    }
  }
  void restart() {
    std::string image;
    for (const auto source = group->freeze(); source->next(1 << 20, image);) {
    }
    group = std::make_unique<GroupMachine>(registry_, GroupId(1));
    group->restore_begin();
    ASSERT_TRUE(group->restore_piece(image).ok() && group->restore_end().ok());
    group->check_invariants();
  }
  const State& queues() const { return *machine_cast<State>(group->service(State::kService)); }
  QueueStats stats() const { return std::get<QueueStats>(queues().query(Stats{}, now)); }
  bool exists(std::string_view name) const {
    return std::holds_alternative<QueueDetails>(queues().query(Info{name}, now));
  }
  static Fenced fenced(std::string_view name, uint64_t token) {
    return {{.lock = "lock", .token = Token(token)}, Consume{.queue = name}};
  }

  std::unique_ptr<GroupMachine> group;
  uint8_t level = kQueueRemovalLevel;
  Stamp now = Stamp::from_millis(1'000'000);

 private:
  void on_answer(size_t, const Status&, std::string_view answer) override { answer_ = answer; }
  [[nodiscard]] Duration silence_of(ServiceId, std::string_view) const override { return {}; }

  Registry registry_;
  Index index_;
  std::string answer_;
};

TEST_F(UnusedQueuesTest, an_empty_queue_is_removed_and_its_receipts_stay_stale) {
  const auto deliver_one = [this] {
    (void)apply(Produce{"q", {{.body = "x"}}});
    const auto result = std::get<ConsumeResult>(apply(Consume{.queue = "q"}));
    return result.receipt_of(result.messages.front());
  };
  const Receipt old_receipt = deliver_one();
  ASSERT_EQ(code_of(Ack{"q", {old_receipt}}), Code::kOk);
  advance(kUnusedQueueRetention - kMinute);
  restart();
  EXPECT_TRUE(exists("q"));
  advance(kMinute);
  EXPECT_FALSE(exists("q"));
  EXPECT_EQ(queues().next_due(), Stamp::never());
  restart();
  EXPECT_EQ(stats(), (QueueStats{.counts = {.produced = 1, .delivered = 1, .acknowledged = 1}}));

  const Receipt new_receipt = deliver_one();
  EXPECT_EQ(new_receipt.message, old_receipt.message);
  EXPECT_EQ(code_of(Ack{"q", {old_receipt}}), Code::kLeaseLost);
  EXPECT_EQ(code_of(Ack{"q", {new_receipt}}), Code::kOk);
}

TEST_F(UnusedQueuesTest, a_new_message_postpones_the_removal) {
  use_once("q");
  advance(kUnusedQueueRetention - kMinute);
  use_once("q");
  advance(kUnusedQueueRetention - kMinute);
  EXPECT_TRUE(exists("q"));
  (void)apply(Produce{"q", {{.body = "x"}}});
  EXPECT_EQ(queues().next_due(), Stamp::never()) << "an idle queue with messages has no timer";
}

TEST_F(UnusedQueuesTest, a_queue_stays_while_it_stores_anything_or_is_configured) {
  (void)apply(Configure{.queue = "configured"});
  (void)apply(Produce{"delayed", {{.body = "x", .delay = kFenceLifetimeDefault * 9}}});
  (void)apply(Restore{"dead", {{.body = "x", .dead_for = kMinute}}});
  (void)apply(Restore{.queue = "id", .dedup_entries = {{"id", MessageId(1), kHour * 5}}});
  (void)apply(Append{"writer", "w", 1, {"x"}});
  (void)apply(Purge{"writer"});
  use_once("fence");
  (void)apply(fenced("fence", 1));
  (void)apply(fenced("reset", 1));
  advance(kHour * 4);
  restart();
  advance(kHour);
  EXPECT_EQ(stats().queues, 7u);
  (void)apply(ResetFence{"reset", "lock"});
  advance(kHour);
  EXPECT_FALSE(exists("id") || exists("reset"));
  advance(kFenceLifetimeDefault - kHour * 7);
  EXPECT_EQ(stats().queues, 5u);
  advance(kFenceLifetimeDefault);
  advance(kHour);
  EXPECT_EQ(stats().queues, 3u);
  EXPECT_TRUE(exists("configured") && exists("delayed") && exists("dead"));
}

TEST_F(UnusedQueuesTest, the_queues_of_level_2_are_removed_only_after_the_upgrade) {
  level = 2;
  for (size_t number = 0; number < 2 * limits::kExpireItemsMax + 1; ++number) {
    use_once("reply " + std::to_string(number));
  }
  (void)apply(Configure{.queue = "configured", .deliveries_max = 3});
  restart();
  const uint64_t digest = group->digest();
  EXPECT_GT(advance(kHour), Duration());
  EXPECT_EQ(group->digest(), digest);

  // The waiting removals delay no timer.
  constexpr Duration kDelay = Duration::millis(10);
  (void)apply(Produce{"delayed", {{.body = "x", .delay = kDelay}}});
  EXPECT_EQ(advance({}), kDelay);
  advance(kDelay);
  EXPECT_EQ(stats().counts.waiting, 1u);
  EXPECT_TRUE(exists("reply 0"));

  level = kQueueRemovalLevel;
  advance({});
  EXPECT_EQ(stats().queues, 2u);
  EXPECT_TRUE(exists("configured") && exists("delayed"));
}

TEST_F(UnusedQueuesTest, at_the_limit_of_queues_the_one_that_was_unused_longest_is_removed) {
  level = 2;
  use_once("first");
  for (size_t number = 2; number < limits::kQueuesMax; ++number) {
    (void)apply(Configure{.queue = std::to_string(number), .paused = true});
  }
  use_once("second");
  EXPECT_EQ(code_of(Configure{.queue = "a"}), Code::kQuotaExceeded);
  level = kQueueRemovalLevel;
  EXPECT_EQ(code_of(Configure{.queue = "a"}), Code::kOk);
  EXPECT_TRUE(!exists("first") && exists("second"));
  EXPECT_EQ(code_of(Configure{.queue = "b"}), Code::kOk);
  EXPECT_EQ(code_of(Configure{.queue = "c"}), Code::kQuotaExceeded);
}

TEST_F(UnusedQueuesTest, a_shorter_fence_lifetime_applies_only_to_new_fences) {
  (void)apply(fenced("old", 5));
  (void)apply(Configure{.queue = "old", .fence_lifetime = kHour});
  (void)apply(Configure{.queue = "new", .fence_lifetime = kHour});
  restart();
  (void)apply(fenced("new", 5));
  EXPECT_EQ(queues().fences().count, 2u);
  advance(kHour);
  EXPECT_EQ(code_of(fenced("new", 4)), Code::kPreconditionFailed);
  advance(kHour / 8);
  EXPECT_EQ(queues().fences().count, 1u);
  EXPECT_EQ(code_of(fenced("new", 4)), Code::kOk);
  EXPECT_EQ(code_of(fenced("old", 4)), Code::kPreconditionFailed);
}

}  // namespace
}  // namespace quorate::service::queue
