// SPDX-License-Identifier: Apache-2.0
// The verbs that produce, consume and acknowledge messages.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "base/caller.h"
#include "base/codec.h"
#include "base/limits.h"
#include "base/text.h"
#include "service/queue/answers.h"
#include "verb/fence.h"
#include "verb/rules.h"

namespace quorate::service::queue {

inline constexpr uint8_t kConsumeRights = rights::kRead | rights::kWrite;

inline constexpr Rule kQueueName = {.min = 1,
                                    .max = limits::kNameBytesMax,
                                    .text = "Name of the queue: any bytes.",
                                    .example = R"("jobs")",
                                    .resource = ResourceRole::kName};
inline constexpr Rule kLease = {
    .min = 1,
    .max = limits::kSessionTtlMillisMax,
    .text = "How long the messages are leased to the consumer; 0 uses the queue's default.",
    .example = R"("30s")",
    .allows_zero = true};
inline constexpr Rule kReceipt = {.example = R"("1-17-42")"};
inline constexpr Rule kReceipts = {.min = 1,
                                   .max = limits::kBatchItemsMax,
                                   .text = "Receipts of the deliveries, as consume returned them.",
                                   .item_rule = &kReceipt};
[[nodiscard]] inline FieldError validate_headers(const std::vector<MessageHeader>& headers) {
  size_t bytes = 0;
  for (const MessageHeader& header : headers) {
    if (!is_utf8(header.name)) {
      return {Code::kInvalidArgument, "the names of headers must be UTF-8"};
    }
    bytes += header.name.size() + header.value.size();
  }
  if (bytes > limits::kQueueHeaderBytesMax) {
    return FieldError{Code::kTooLarge, "the headers of a message must have at most 16 KiB"};
  }
  return FieldError();
}

[[nodiscard]] inline FieldError batch_too_large_error() {
  return {Code::kTooLarge, "the bodies of a batch must have at most 16 MiB together"};
}

template <class Message>
[[nodiscard]] FieldError validate_bodies(const std::vector<Message>& messages) {
  size_t bytes = 0;
  for (const Message& message : messages) {
    bytes += message.body.size();
  }
  if (bytes > limits::kRequestBytesMax) {
    return batch_too_large_error();
  }
  return FieldError();
}

struct Produce {
  using Answer = ProduceResult;
  static constexpr Verb kVerb = {
      .name = "produce",
      .text =
          "Send messages, all or none. The response comes after a majority has stored them on "
          "disk. Its field `known` counts the duplicates, which are detected by their id.",
      .rights = rights::kWrite,
      .http = "POST /v1/queues/{queue...}/produce",
      .reply_field = "ids",
      .may_grow = true,
      .hooks = {.error = true}};

  struct Message {
    static constexpr Rule kBody = {.max = limits::kValueBytesMax,
                                   .text = "The message itself: any bytes.",
                                   .example = R"("resize 4711")"};
    static constexpr Rule kKey = {
        .max = limits::kNameBytesMax,
        .text = "Messages with the same key are delivered in order, one at a time.",
        .example = R"("user-7")"};
    static constexpr Rule kHeaders = {.max = limits::kQueueHeadersMax,
                                      .text = "Names and values that are delivered with the body.",
                                      .example = R"({"type":"image"})",
                                      .resp_name = "header"};
    static constexpr Rule kPriority = {
        .max = limits::kQueuePriorityMax,
        .text = "Priority, from 0 (default) to 9. Higher priorities are delivered first.",
        .example = "0"};
    static constexpr Rule kDelay = {.text = "Deliver the message only after this delay.",
                                    .example = R"("5s")"};
    static constexpr Rule kTtl = {.text = "TTL of the message; 0 uses the queue's default.",
                                  .example = R"("1h")"};
    static constexpr Rule kId = {
        .max = limits::kNameBytesMax,
        .text = "Deduplication id: a later message with the same id is ignored.",
        .example = R"("upload-4711")"};

    std::string_view body = {};
    std::string_view key = {};
    std::vector<MessageHeader> headers = {};
    uint64_t priority = 0;
    Duration delay = {};
    Duration ttl = {};
    std::string_view dedup_id = {};
    static void fields(auto& self, auto& io) {
      io("body", self.body, kBody);
      io("key", self.key, kKey);
      io("headers", self.headers, kHeaders);
      io("priority", self.priority, kPriority);
      io("delay", self.delay, kDelay);
      io("ttl", self.ttl, kTtl);
      io("id", self.dedup_id, kId);
    }
    [[nodiscard]] FieldError error() const { return validate_headers(headers); }
    bool operator==(const Message&) const = default;
  };
  static constexpr Rule kMessages = {
      .min = 1, .max = limits::kBatchItemsMax, .text = "The messages, in order."};

  std::string_view queue = {};
  std::vector<Message> messages = {};
  static constexpr void fields(auto& self, auto& io) {
    io("queue", self.queue, kQueueName);
    io("messages", self.messages, kMessages);
  }
  [[nodiscard]] FieldError error() const { return validate_bodies(messages); }
  bool operator==(const Produce&) const = default;
};

// Produces messages that carry consecutive sequence numbers of one writer, like an idempotent
// producer in Kafka. The queue remembers only the writer's last number, for a week, so the writer
// can safely resend its last batch even after a long outage. The writer must send in order: any
// number up to the last one counts as a duplicate.
struct Append {
  using Answer = ProduceResult;
  static constexpr Verb kVerb = {
      .name = "append",
      .text =
          "Send messages, all or none. The writer numbers its messages. Messages with numbers "
          "that were already received are skipped; `known` in the response counts them.",
      .rights = rights::kWrite,
      .reply_field = "known",
      .cli_text = "known before: {known}",
      .may_grow = true,
      .hooks = {.error = true}};
  static constexpr Rule kWriter = {.min = 1,
                                   .max = limits::kNameBytesMax,
                                   .text = "Name of the writer, which sends one batch at a time.",
                                   .example = R"("import-4711")"};
  static constexpr Rule kFirstSequence = {
      .min = 1,
      .text = "Sequence number of the first message. The others are numbered consecutively.",
      .example = "1"};
  static constexpr Rule kBody = {.max = limits::kValueBytesMax, .example = R"("resize 4711")"};
  static constexpr Rule kBodies = {.min = 1,
                                   .max = limits::kBatchItemsMax,
                                   .text = "The messages, in order. Each may contain any bytes.",
                                   .item_rule = &kBody};

  std::string_view queue = {};
  std::string_view writer = {};
  uint64_t first_sequence = 0;
  std::vector<std::string_view> bodies = {};
  static constexpr void fields(auto& self, auto& io) {
    io("queue", self.queue, kQueueName);
    io("writer", self.writer, kWriter);
    io("first", self.first_sequence, kFirstSequence);
    io("bodies", self.bodies, kBodies);
  }
  [[nodiscard]] FieldError error() const {
    if (first_sequence > UINT64_MAX - limits::kBatchItemsMax) {
      return {Code::kInvalidArgument, "the numbers of the messages are too large"};
    }
    size_t bytes = 0;
    for (const std::string_view body : bodies) {
      bytes += body.size();
    }
    if (bytes > limits::kRequestBytesMax) {
      return batch_too_large_error();
    }
    return FieldError();
  }
  bool operator==(const Append&) const = default;
};

// Returns the key under which a blocked consumer waits (see Waiters). The key has the queue's name
// and the number of partitions that the consumer assumes. If the queue has a different number,
// State::ready_count() wakes the consumer. Its next Consume then fails and reports the correct
// number.
[[nodiscard]] inline std::string consumer_wait_key(std::string_view queue, uint64_t partitions) {
  std::string wait_key;
  Writer(wait_key).varint(partitions);
  wait_key.append(queue);
  return wait_key;
}

struct Nack;

// Delivers at most `limit` of the messages that are available now. The state machine never blocks.
// If a client wants to wait, the Api proposes the command again when messages have arrived.
//
// The messages in `ack` are acknowledged first, so their successors with the same key can be
// delivered by the same command.
struct Consume {
  using Answer = ConsumeResult;
  static constexpr Verb kVerb = {
      .name = "consume",
      .text =
          "Receive messages. Acknowledge them by their receipts before the lease expires, or they "
          "are delivered again. If the queue has no message, wait for one.",
      .rights = kConsumeRights,
      .http = "POST /v1/queues/{queue...}/consume",
      .reply_field = "messages",
      .hooks = {.is_empty = true,
                .subject = true,
                .items_max = true,
                .on_empty = true,
                .is_consume_only = true,
                .is_at_most_once = true,
                .undo = true}};
  static constexpr Rule kLimit = {.min = 1,
                                  .max = limits::kBatchItemsMax,
                                  .text = "Maximum number of messages to return (default: 1).",
                                  .example = "10",
                                  .resp_name = "count"};
  static constexpr Rule kAck = {
      .max = limits::kBatchItemsMax,
      .text =
          "Receipts to acknowledge first. If some are stale, the response lists them in `stale` "
          "and does not wait for a message.",
      .item_rule = &kReceipt};

  std::string_view queue = {};
  uint64_t limit = 1;
  Duration lease = {};
  std::vector<Receipt> ack = {};
  bool auto_ack = false;  // acknowledge the delivered messages too: delivery is at most once
  static constexpr void fields(auto& self, auto& io) {
    io("queue", self.queue, kQueueName);
    io("limit", self.limit, kLimit);
    io("lease", self.lease, kLease);
    io("ack", self.ack, kAck);
    io("removes", self.auto_ack, kInternal);
  }
  [[nodiscard]] uint64_t items_max() const { return limit; }
  [[nodiscard]] std::string subject() const { return consumer_wait_key(queue, 1); }
  [[nodiscard]] static bool is_empty(const ConsumeResult& answer) {
    return answer.messages.empty() && answer.stale_receipts.empty();
  }
  void on_empty() { ack.clear(); }
  [[nodiscard]] bool is_consume_only() const { return ack.empty(); }
  [[nodiscard]] bool is_at_most_once() const { return auto_ack; }
  [[nodiscard]] inline Nack undo(const ConsumeResult& answer) const;
  bool operator==(const Consume&) const = default;
};

struct Ack {
  using Answer = ReceiptBatchResult;
  static constexpr Verb kVerb = {
      .name = "ack",
      .text =
          "Acknowledge messages, which removes them. Fails with lease_lost if all receipts are "
          "stale; otherwise the response lists the stale ones.",
      .rights = kConsumeRights,
      .http = "POST /v1/queues/{queue...}/ack",
      .reply_field = "done",
      .cli_text = "acknowledged {done}",
      .unprocessed_field = "stale"};

  std::string_view queue = {};
  std::vector<Receipt> receipts = {};
  static constexpr void fields(auto& self, auto& io) {
    io("queue", self.queue, kQueueName);
    io("receipts", self.receipts, kReceipts);
  }
  bool operator==(const Ack&) const = default;
};

struct Nack {
  using Answer = ReceiptBatchResult;
  static constexpr Verb kVerb = {
      .name = "nack",
      .text = "Return messages to the queue, to be redelivered now or after a delay.",
      .rights = kConsumeRights,
      .reply_field = "done",
      .cli_text = "returned {done}",
      .unprocessed_field = "stale"};
  static constexpr Rule kDelay = {
      .text = "Deliver the messages again after this delay (default: no delay).",
      .example = R"("10s")"};
  static constexpr Rule kUndelivered = {.internal = true};

  std::string_view queue = {};
  std::vector<Receipt> receipts = {};
  Duration delay = {};
  // Set by the node if the consumer disconnected before it got the messages. The delivery then does
  // not count towards the delivery limit.
  bool undelivered = false;
  static constexpr void fields(auto& self, auto& io) {
    io("queue", self.queue, kQueueName);
    io("receipts", self.receipts, kReceipts);
    io("delay", self.delay, kDelay);
    io("unheard", self.undelivered, kUndelivered);
  }
  bool operator==(const Nack&) const = default;
};

inline Nack Consume::undo(const ConsumeResult& answer) const {
  Nack nack{.queue = queue, .undelivered = true};
  for (const MessageView& message : answer.messages) {
    nack.receipts.push_back(answer.receipt_of(message));
  }
  return nack;
}

struct Extend {
  using Answer = ReceiptBatchResult;
  static constexpr Verb kVerb = {
      .name = "extend",
      .text = "Extend the lease of delivered messages. The new lease starts now.",
      .rights = kConsumeRights,
      .reply_field = "done",
      .cli_text = "extended {done}",
      .unprocessed_field = "stale"};

  std::string_view queue = {};
  std::vector<Receipt> receipts = {};
  Duration lease = {};
  static constexpr void fields(auto& self, auto& io) {
    io("queue", self.queue, kQueueName);
    io("receipts", self.receipts, kReceipts);
    io("lease", self.lease, kLease);
  }
  bool operator==(const Extend&) const = default;
};

// A queue command guarded by the fencing token of a lock (fence.h). It fails with
// precondition_failed if the queue has already seen a larger token of the same lock.
struct Fenced {
  using Op = std::variant<Produce, Consume, Ack, Nack, Extend>;
  Fence fence = {};
  Op op = {};
  static void fields(auto& self, auto& io) {
    io("", self.fence);
    io("op", self.op);
  }
  bool operator==(const Fenced&) const = default;
};

}  // namespace quorate::service::queue
