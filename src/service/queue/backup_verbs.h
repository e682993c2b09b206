// SPDX-License-Identifier: Apache-2.0
// The verbs for backups. Export reads a queue page by page while it is in use, and Restore writes
// the pages back.
//
// When Export reads the last page of messages, it returns the queue's newest message id as
// `last_message_id`. The backup covers the messages up to that id. Messages that were acknowledged
// before their page was read are left out.
//
// The backup must not contain the deduplication ids of messages after `last_message_id`. Those
// messages are missing after a restore, and would be dropped as duplicates if their producer sent
// them again.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>
#include <vector>

#include "base/caller.h"
#include "base/limits.h"
#include "service/queue/answers.h"
#include "service/queue/message_verbs.h"
#include "verb/rules.h"

namespace quorate::service::queue {

struct Export {
  using Answer = ExportPage;
  static constexpr Verb kVerb = {
      .name = "copy",
      .text =
          "Read one page of a queue for a backup: first the live and dead messages in order, then "
          "the deduplication ids. While `more` is set, request the next page by passing the last "
          "message number, the last deduplication id and `through` from the response.",
      .rights = rights::kRead,
      .command_name = "-",
      .audience = verb::Audience::kOwnPrograms};
  static constexpr Rule kAfter = {.text = "Continue after this message."};
  static constexpr Rule kAfterId = {.max = limits::kNameBytesMax,
                                    .text = "Continue after this deduplication id."};
  static constexpr Rule kLastMessageId = {
      .text =
          "Copy this from the previous response. It is 0 until all messages have been read, and "
          "then the number of the last message."};
  static constexpr Rule kPartition = {
      .text = "The partition to read (default: 0). Each partition is copied separately."};

  std::string_view queue = {};
  MessageId after = {};
  std::string_view after_dedup_id = {};
  MessageId last_message_id = {};
  uint64_t partition = 0;
  static constexpr void fields(auto& self, auto& io) {
    io("queue", self.queue, kQueueName);
    io("after", self.after, kAfter);
    io("after_id", self.after_dedup_id, kAfterId);
    io("through", self.last_message_id, kLastMessageId);
    io("partition", self.partition, kPartition);
  }
  bool operator==(const Export&) const = default;
};

struct Restore {
  using Answer = BulkOperationResult;
  static constexpr Verb kVerb = {.name = "restore",
                                 .text =
                                     "Append the messages of a backup to a queue. A message keeps "
                                     "its number if the queue has not used that number yet.",
                                 .rights = rights::kAdmin,
                                 .http = "POST /v1/queues/{queue...}/restore",
                                 .command_name = "-",
                                 .may_grow = true,
                                 .hooks = {.error = true},
                                 .audience = verb::Audience::kOwnPrograms};
  // The maximum is half the range of an id, so that ids assigned after a restore cannot overflow.
  static constexpr Rule kNumber = {.max = INT64_MAX,
                                   .text = "Number of the message in the backup."};

  struct Message {
    static constexpr Rule kDeliveries = {.text = "How many times the message was delivered."};
    static constexpr Rule kAge = {.text = "How long ago the message was sent.",
                                  .example = R"("1h")"};
    static constexpr Rule kDeadFor = {.text = "For a dead message, how long it has been dead.",
                                      .example = R"("10m")"};

    MessageId message_id = {};
    std::string_view body = {};
    std::string_view key = {};
    std::vector<MessageHeader> headers = {};
    uint64_t priority = 0;
    Duration delay = {};
    Duration ttl = {};  // zero: the message does not expire
    uint64_t deliveries = 0;
    Duration age = {};
    std::optional<Duration> dead_for = {};
    static void fields(auto& self, auto& io) {
      io("number", self.message_id, kNumber);
      io("body", self.body, Produce::Message::kBody);
      io("key", self.key, Produce::Message::kKey);
      io("headers", self.headers, Produce::Message::kHeaders);
      io("priority", self.priority, Produce::Message::kPriority);
      io("delay", self.delay, Produce::Message::kDelay);
      io("ttl", self.ttl, Produce::Message::kTtl);
      io("deliveries", self.deliveries, kDeliveries);
      io("age", self.age, kAge);
      io("dead_for", self.dead_for, kDeadFor);
    }
    [[nodiscard]] FieldError error() const { return validate_headers(headers); }
    bool operator==(const Message&) const = default;
  };
  struct DedupEntry {
    static constexpr Rule kId = {
        .min = 1, .max = limits::kNameBytesMax, .text = "The id.", .example = R"("upload-4711")"};
    static constexpr Rule kRemainingTtl = {
        .min = 1,
        .max = limits::kQueueDedupMillisMax,
        .text = "The remaining time in the deduplication window of this id.",
        .example = R"("4m")"};
    std::string_view id = {};
    MessageId message_id = {};
    Duration remaining_ttl = {};
    static void fields(auto& self, auto& io) {
      io("id", self.id, kId);
      io("number", self.message_id, kMessageNumber);
      io("left", self.remaining_ttl, kRemainingTtl);
    }
    static constexpr Rule kMessageNumber = {
        .min = 1,
        .max = INT64_MAX,
        .text = "Number of the message that has this deduplication id.",
        .example = "17"};
    bool operator==(const DedupEntry&) const = default;
  };
  static constexpr Rule kMessages = {.max = limits::kBatchItemsMax,
                                     .text = "The messages, in the order of their numbers."};
  static constexpr Rule kIds = {.max = limits::kBatchItemsMax, .text = "The deduplication ids."};
  static constexpr Rule kLastMessageId = {
      .max = INT64_MAX,
      .text =
          "The newest message number at the time of the backup. New messages get larger numbers."};

  std::string_view queue = {};
  std::vector<Message> messages = {};
  std::vector<DedupEntry> dedup_entries = {};
  MessageId last_message_id = {};
  static constexpr void fields(auto& self, auto& io) {
    io("queue", self.queue, kQueueName);
    io("messages", self.messages, kMessages);
    io("ids", self.dedup_entries, kIds);
    io("through", self.last_message_id, kLastMessageId);
  }
  [[nodiscard]] FieldError error() const { return validate_bodies(messages); }
  bool operator==(const Restore&) const = default;
};

}  // namespace quorate::service::queue
