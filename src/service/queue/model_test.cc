// SPDX-License-Identifier: Apache-2.0
// Compares the queue machine with a simple model: a list of messages, which is searched for every
// request.
#include <gtest/gtest.h>

#include <algorithm>
#include <string>
#include <vector>

#include "base/prng.h"
#include "service/queue/state.h"
#include "state/string_disk_test.h"

namespace quorate::service::queue {
namespace {

constexpr uint64_t kDeliveriesMax = 4;

struct Entry {
  MessageId id = {};
  std::string key = {};
  uint64_t priority = 0;
  Stamp came = {};
  Stamp ends = Stamp::never();
  MessageState state = MessageState::kWaiting;
  Stamp until = {};
  uint64_t deliveries = 0;
  DeliveryNumber delivery = {};
  std::string body = {};
};

class Model {
 public:
  void send(MessageId id, const Produce::Message& message, Stamp at) {
    Entry entry{.id = id, .key = std::string(message.key), .priority = message.priority};
    entry.body = message.body;
    entry.came = at;
    entry.ends = message.ttl == Duration() ? Stamp::never() : at + message.ttl;
    if (message.delay != Duration()) {
      entry.state = MessageState::kDelayed;
      entry.until = at + message.delay;
    }
    living.push_back(entry);
  }

  // Returns null if no message can be delivered.
  Entry* next(Stamp at) {
    Entry* best = nullptr;
    for (Entry& entry : living) {
      const bool is_first =
          entry.key.empty() || std::none_of(living.begin(), living.end(), [&](const Entry& other) {
            return other.key == entry.key && other.id < entry.id;
          });
      if (is_first && entry.state == MessageState::kWaiting && entry.ends > at &&
          (best == nullptr || entry.priority > best->priority)) {
        best = &entry;
      }
    }
    return best;
  }

  void tick(Stamp at) {
    for (Entry& entry : living) {
      if (entry.state != MessageState::kWaiting && entry.until <= at) {
        const bool was_in_flight = entry.state == MessageState::kInFlight;
        entry.state = MessageState::kWaiting;
        die_if_worn(entry, was_in_flight);
      }
    }
    std::erase_if(living, [&](const Entry& entry) {
      const bool is_over = entry.state != MessageState::kInFlight && entry.ends <= at;
      return is_over || entry.state == MessageState::kDead;
    });
  }

  void die_if_worn(Entry& entry, bool counts) {
    if (counts && entry.deliveries >= kDeliveriesMax) {
      entry.state = MessageState::kDead;
      ++dead;
    }
  }
  void move_to_dead_letters() {
    std::erase_if(living, [](const Entry& entry) { return entry.state == MessageState::kDead; });
  }

  std::vector<Entry> living;
  uint64_t dead = 0;
};

class Walk {
 public:
  explicit Walk(uint64_t seed) : prng_(seed) {
    (void)apply(Configure{.queue = "q", .deliveries_max = kDeliveriesMax});
  }

  void step() {
    switch (prng_.below(8)) {
      case 0:
      case 1:
      case 2: send(); break;
      case 3:
      case 4: consume(); break;
      case 5:
      case 6: use_receipt(); break;
      default: now_ = now_ + Duration::millis(prng_.between(0, 3'000));
    }
    while (state_.next_due() <= now_) {  // the leader would propose these immediately
      (void)apply(RunDue{.through = now_});
    }
    model_.tick(now_);
    disk_.work();
    state_.check_invariants();
    const QueueDetails details = std::get<QueueDetails>(state_.query(Info{"q"}, now_));
    ASSERT_EQ(details.counts.waiting + details.counts.delayed + details.counts.in_flight,
              model_.living.size());
    ASSERT_EQ(details.counts.dead, model_.dead);
    ASSERT_EQ(details.oldest_produced_at,
              model_.living.empty() ? Stamp() : model_.living.front().came);
  }

  // A snapshot must restore the state at freeze(), even if the queue is purged while it is written.
  void restore() {
    const uint64_t digest = state_.digest();
    const auto source = state_.freeze();
    (void)apply(Purge{.queue = "q"});
    std::string image;
    while (source->next(1 + prng_.below(5'000), image)) {
    }
    StringDisk disk(0);
    State restored({.disk = &disk, .spill_block_bytes = kBlockBytes});
    restored.restore_begin();
    for (size_t at = 0; at < image.size();) {
      const size_t bytes = 1 + prng_.below(3'000);
      ASSERT_TRUE(restored.restore_piece(std::string_view(image).substr(at, bytes)).ok());
      at += bytes;
    }
    ASSERT_TRUE(restored.restore_end().ok());
    ASSERT_EQ(restored.digest(), digest);
    restored.check_invariants();
    const MessagePage page =
        std::get<MessagePage>(restored.query(Peek{.queue = "q", .limit = 10'000}, now_));
    ASSERT_EQ(page.messages.size(), model_.living.size());
    for (size_t at = 0; at < page.messages.size(); ++at) {
      ASSERT_EQ(page.messages[at].body, model_.living[at].body);
    }
  }

  [[nodiscard]] uint64_t consumed() const { return consumed_; }

 private:
  Answer apply(const Command& command) { return state_.apply(command, {now_, ++index_}); }

  void send() {
    const std::string key = prng_.bernoulli(1, 2) ? "" : "k" + std::to_string(prng_.below(3));
    const std::string body(prng_.below(prng_.bernoulli(1, 20) ? 9'000 : 900), 'x');
    Produce::Message message{.body = body, .key = key, .priority = prng_.below(3)};
    message.delay = prng_.bernoulli(1, 4) ? Duration::millis(prng_.between(1, 4'000)) : Duration();
    message.ttl = prng_.bernoulli(1, 4) ? Duration::millis(prng_.between(1, 9'000)) : Duration();
    const ProduceResult produced = std::get<ProduceResult>(apply(Produce{"q", {message}}));
    model_.send(produced.messages.front().id, message, now_);
  }

  void consume() {
    const Duration lease = Duration::millis(prng_.between(1, 5'000));
    const ConsumeResult delivered = std::get<ConsumeResult>(apply(Consume{"q", 1, lease}));
    Entry* const expected = model_.next(now_);
    ASSERT_EQ(delivered.messages.empty(), expected == nullptr);
    if (expected != nullptr) {
      const MessageView& message = delivered.messages.front();
      ASSERT_EQ(message.id, expected->id);
      ASSERT_EQ(message.body, expected->body);
      ASSERT_EQ(message.produced_at, expected->came);
      ASSERT_EQ(message.deliveries, ++expected->deliveries);
      expected->state = MessageState::kInFlight;
      expected->until = now_ + lease;
      expected->delivery = message.delivery;
      receipts_.push_back(delivered.receipt_of(message));
      ++consumed_;
    }
  }

  void use_receipt() {
    if (receipts_.empty()) {
      return;
    }
    const Receipt receipt = receipts_[prng_.below(receipts_.size())];
    const auto entry = std::find_if(model_.living.begin(), model_.living.end(),
                                    [&](const Entry& each) { return each.id == receipt.message; });
    const bool is_good = entry != model_.living.end() && entry->delivery == receipt.delivery;
    const uint64_t verb = prng_.below(4);
    const Duration delay = prng_.bernoulli(1, 2) ? Duration::millis(500) : Duration();
    const Answer answer = verb == 0   ? apply(Extend{"q", {receipt}, Duration::seconds(2)})
                          : verb == 1 ? apply(Nack{"q", {receipt}, delay, false})
                                      : apply(Ack{"q", {receipt}});
    ASSERT_EQ(std::holds_alternative<ReceiptBatchResult>(answer), is_good);
    if (!is_good) {
      return;
    }
    if (verb == 0) {
      entry->state = MessageState::kInFlight;
      entry->until = now_ + Duration::seconds(2);
    } else if (verb == 1) {
      entry->state = delay == Duration() ? MessageState::kWaiting : MessageState::kDelayed;
      entry->until = now_ + delay;
      entry->delivery = {};
      model_.die_if_worn(*entry, true);
      model_.move_to_dead_letters();
    } else {
      model_.living.erase(entry);
    }
  }

  static constexpr uint64_t kBlockBytes = 4'096;

  Prng prng_;
  StringDisk disk_{0};  // no memory budget, so most bodies are spilled
  State state_{{.disk = &disk_, .spill_block_bytes = kBlockBytes}};
  Model model_;
  Stamp now_ = Stamp::from_millis(1'000);
  Index index_;
  std::vector<Receipt> receipts_;
  uint64_t consumed_ = 0;
};

TEST(queue_model, the_state_machine_matches_the_model) {
  uint64_t consumed = 0;
  for (uint64_t seed = 1; seed <= 60 && !::testing::Test::HasFatalFailure(); ++seed) {
    SCOPED_TRACE(seed);
    Walk walk(seed);
    for (int step = 0; step < 300 && !::testing::Test::HasFatalFailure(); ++step) {
      walk.step();
    }
    walk.restore();
    consumed += walk.consumed();
  }
  EXPECT_GT(consumed, 2'000u);
}

TEST(queue_model, a_long_dead_letter_is_redriven_as_a_new_message) {
  State state;
  Stamp now = Stamp::from_millis(1'000);
  const auto apply = [&](const Command& command) { return state.apply(command, {now, Index(1)}); };
  const std::string body(1'000, 'x');
  (void)apply(Configure{.queue = "q", .deliveries_max = 1});
  (void)apply(Produce{"q", {{.body = body}}});
  const ConsumeResult first = std::get<ConsumeResult>(apply(Consume{"q", 1}));
  (void)apply(Nack{"q", {first.receipt_of(first.messages.front())}});
  now = now + Duration::seconds(5);
  (void)apply(Redrive{"q"});
  state.check_invariants();
  const ConsumeResult second = std::get<ConsumeResult>(apply(Consume{"q", 1}));
  ASSERT_EQ(second.messages.size(), 1u);
  EXPECT_EQ(second.messages.front().body, body);
  EXPECT_EQ(second.messages.front().produced_at, now);
}

// Ten million messages must fit on a node with 1 GB of memory.
TEST(queue_model, a_waiting_message_takes_56_bytes_of_memory_whatever_its_length) {
  constexpr size_t kMessages = 64'000;
  StringDisk disk(0);
  State state({.disk = &disk});
  const std::string body(1'000, 'x');
  const Produce produce{"q", std::vector<Produce::Message>(1'000, {.body = body})};
  size_t before = 0;
  for (size_t sent = 0; sent <= 2 * kMessages; sent += produce.messages.size()) {
    before = sent == kMessages ? state.memory_bytes() : before;
    (void)state.apply(produce, {Stamp::from_millis(1'000), Index(sent + 1)});
    disk.work();
    disk.pages.clear();
  }
  EXPECT_LT((state.memory_bytes() - before) / kMessages, 56u);
}

}  // namespace
}  // namespace quorate::service::queue
