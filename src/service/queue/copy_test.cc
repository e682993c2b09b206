// SPDX-License-Identifier: Apache-2.0
// Tests of backing up queues: what a copy contains, and how it is restored into another queue.
#include <gtest/gtest.h>

#include <map>
#include <string>
#include <vector>

#include "service/queue/state.h"

namespace quorate::service::queue {
namespace {

const ApplyContext kContext{Stamp::from_millis(1'000'000), Index(1)};

template <class Answer, class Verb>
Answer done(State& state, const Verb& verb) {
  const queue::Answer answer = state.apply(verb, kContext);
  state.check_invariants();
  return std::get<Answer>(answer);
}

// An owning copy of a message. A page holds views into the machine, which changes between pages.
struct Kept {
  std::string body;
  MessageState state = MessageState::kWaiting;
  bool operator==(const Kept&) const = default;
};
struct Pages {
  std::map<uint64_t, Kept> messages;
  std::map<std::string, uint64_t> ids;
  MessageId through;
  size_t count = 0;
};

// `between` runs after each page.
template <class Between>
Pages copy_all(State& state, Between between) {
  Pages pages;
  Export copy{.queue = "q"};
  std::string after_id;
  for (bool more = true; more; ++pages.count) {
    const Answer answer = state.query(copy, kContext.at);
    const ExportPage& page = std::get<ExportPage>(answer);
    for (const ExportPage::Message& message : page.messages) {
      const uint64_t number = message.message.id.value();
      EXPECT_FALSE(pages.messages.contains(number)) << number;
      pages.messages[number] = {std::string(message.message.body.substr(0, 1)),
                                message.message.state};
      copy.after = message.message.id;
    }
    for (const ExportPage::DedupEntry& id : page.dedup_entries) {
      pages.ids.emplace(id.id, id.message_id.value());
      after_id = id.id;
    }
    copy.after_dedup_id = after_id;
    copy.last_message_id = pages.through = page.last_message_id;
    more = page.more;
    between();
  }
  return pages;
}

TEST(queue_copy, a_paged_export_has_each_message_once_despite_concurrent_changes) {
  State state;
  const std::string large(3'000'000, 'x');  // two of them fill a page
  done<ConfigureResult>(state, Configure{.queue = "q", .deliveries_max = 1});
  for (const char first : {'a', 'b', 'c', 'd', 'e'}) {
    const std::string body = first + large;
    done<ProduceResult>(
        state, Produce{"q", {{.body = body, .dedup_id = std::string_view(body).substr(0, 1)}}});
  }
  // The messages become dead letters one after another, in order.
  const Pages pages = copy_all(state, [&state] {
    for (int two = 0; two < 2; ++two) {
      const Answer answer = state.apply(Consume{.queue = "q"}, kContext);
      const auto& taken = std::get<ConsumeResult>(answer);
      if (!taken.messages.empty()) {
        done<ReceiptBatchResult>(state, Nack{"q", {taken.receipt_of(taken.messages.front())}});
      }
    }
  });
  EXPECT_EQ(pages.count, 3u);
  EXPECT_EQ(pages.through, MessageId(5));
  EXPECT_EQ(pages.ids.size(), 5u);
  std::string bodies;
  for (const auto& [number, message] : pages.messages) {
    bodies += message.body;
  }
  EXPECT_EQ(bodies, "abcde");
}

TEST(queue_copy, restored_messages_keep_their_contents_and_ids) {
  State state;
  const Restore::Message dead{.message_id = MessageId(3),
                              .body = "dead",
                              .deliveries = 20,
                              .age = Duration::seconds(9),
                              .dead_for = Duration::seconds(2)};
  const Restore::Message next{
      .message_id = MessageId(7), .body = "next", .key = "k", .priority = 5, .deliveries = 2};
  const Restore::Message later{.message_id = MessageId(8),
                               .body = "later",
                               .key = "k",
                               .delay = Duration::seconds(5),
                               .ttl = Duration::seconds(50)};
  const Restore restore{
      "q", {dead, next, later}, {{"id", MessageId(7), Duration::seconds(60)}}, MessageId(12)};
  EXPECT_EQ(done<BulkOperationResult>(state, restore).count, 3u);

  const Answer living = state.query(Peek{.queue = "q"}, kContext.at);
  const std::vector<MessageView>& messages = std::get<MessagePage>(living).messages;
  ASSERT_EQ(messages.size(), 2u);
  EXPECT_EQ(messages[0].id, MessageId(7));
  EXPECT_EQ(messages[0].deliveries, 2u);
  EXPECT_EQ(messages[1].state, MessageState::kDelayed);
  EXPECT_EQ(messages[1].state_timestamp, kContext.at + Duration::seconds(5));
  const Answer died = state.query(Peek{.queue = "q", .dead = true}, kContext.at);
  const MessageView& buried = std::get<MessagePage>(died).messages.at(0);
  EXPECT_EQ(buried.id, MessageId(3));
  EXPECT_EQ(buried.state_timestamp, kContext.at - Duration::seconds(2));

  const ProduceResult known =
      done<ProduceResult>(state, Produce{"q", {{.body = "again", .dedup_id = "id"}}});
  EXPECT_EQ(known, (ProduceResult{{{MessageId(7), false}}}));
  const ProduceResult fresh = done<ProduceResult>(state, Produce{"q", {{.body = "new"}}});
  EXPECT_EQ(fresh, (ProduceResult{{{MessageId(13), true}}}));
}

TEST(queue_copy, restored_messages_are_appended_after_existing_messages) {
  State state;
  done<ProduceResult>(state, Produce{"q", {{.body = "a"}, {.body = "b"}}});
  done<BulkOperationResult>(
      state, Restore{"q", {{.message_id = MessageId(1), .body = "c"}}, {}, MessageId(1)});
  const Answer answer = state.query(Peek{.queue = "q"}, kContext.at);
  const std::vector<MessageView>& messages = std::get<MessagePage>(answer).messages;
  ASSERT_EQ(messages.size(), 3u);
  EXPECT_EQ(messages[2].body, "c");
  EXPECT_EQ(messages[2].id, MessageId(3));
}

}  // namespace
}  // namespace quorate::service::queue
