// SPDX-License-Identifier: Apache-2.0
// The results of the queue service's commands and queries. Their encoding and their JSON form are
// derived from fields() (verb/rules.h).
//
// The string views of a result point into the state machine or, after decoding, into the encoded
// bytes.
#pragma once

#include <cstdint>
#include <string_view>
#include <variant>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "service/queue/message.h"
#include "verb/rules.h"

namespace quorate::service::queue {

// The settings of a queue. Configure (queue_verbs.h) describes each of them.
struct Settings {
  Duration lease = Duration::seconds(30);
  uint64_t deliveries_max = 20;
  Duration ttl = {};
  Duration dedup_window = Duration::seconds(300);
  uint64_t messages_max = 0;
  uint64_t bytes_max = 0;
  bool drops_oldest = false;
  bool is_paused = false;
  uint64_t partitions = 1;
  Duration fence_lifetime = {};  // zero: kFenceLifetimeDefault
  static constexpr Rule kAddedInVersion1 = {.since = 1, .omit_default = true};
  static void fields(auto& self, auto& io) {
    io("lease", self.lease);
    io("deliveries_max", self.deliveries_max);
    io("ttl", self.ttl);
    io("dedup_window", self.dedup_window);
    io("messages_max", self.messages_max);
    io("bytes_max", self.bytes_max);
    io("drops_oldest", self.drops_oldest);
    io("paused", self.is_paused);
    io("partitions", self.partitions);
    io("fence_lifetime", self.fence_lifetime, kAddedInVersion1);
  }
  bool operator==(const Settings&) const = default;
};

// The current message counts of a queue, and its totals since it was created. The same struct holds
// the sums over all queues of a Raft group.
struct MessageCounts {
  static constexpr Rule kWaiting = {.text = "Messages that wait for a consumer.",
                                    .metric = "waiting_messages"};
  static constexpr Rule kDelayed = {.text = "Messages whose delay has not passed yet.",
                                    .metric = "delayed_messages"};
  static constexpr Rule kInFlight = {
      .text = "Messages that are delivered and not yet acknowledged.",
      .metric = "in_flight_messages"};
  static constexpr Rule kDead = {.text = "Dead letters that the queue holds now.",
                                 .metric = "dead_messages"};
  static constexpr Rule kBytes = {.text = "Bytes of messages.", .metric = "bytes"};
  static constexpr Rule kProduced = {
      .text = "Messages sent.", .metric = "produced", .is_counter = true};
  static constexpr Rule kDelivered = {
      .text = "Deliveries.", .metric = "delivered", .is_counter = true};
  static constexpr Rule kRedelivered = {
      .text = "Deliveries of messages that had been delivered before.",
      .metric = "redelivered",
      .is_counter = true};
  static constexpr Rule kAcknowledged = {.text = "Messages that consumers acknowledged.",
                                         .metric = "acknowledged",
                                         .is_counter = true};
  static constexpr Rule kExpired = {
      .text = "Messages whose TTL expired.", .metric = "expired", .is_counter = true};
  static constexpr Rule kDeadLettered = {
      .text = "Messages that reached the delivery limit.", .metric = "died", .is_counter = true};
  static constexpr Rule kDropped = {
      .text = "Messages that were purged, or evicted from a full queue.",
      .metric = "dropped",
      .is_counter = true};

  uint64_t waiting = 0;  // includes messages held back by an earlier one with the same key
  uint64_t delayed = 0;
  uint64_t in_flight = 0;
  uint64_t dead = 0;
  uint64_t bytes = 0;  // total size of all messages, including dead ones
  uint64_t produced = 0;
  uint64_t delivered = 0;
  uint64_t redelivered = 0;  // deliveries that were not the first one of their message
  uint64_t acknowledged = 0;
  uint64_t expired = 0;        // messages whose TTL ran out
  uint64_t dead_lettered = 0;  // messages that reached the delivery limit (dead letters)
  uint64_t dropped = 0;        // messages evicted from a full queue, or purged
  static void fields(auto& self, auto& io) {
    io("waiting", self.waiting, kWaiting);
    io("delayed", self.delayed, kDelayed);
    io("in_flight", self.in_flight, kInFlight);
    io("dead", self.dead, kDead);
    io("bytes", self.bytes, kBytes);
    io("produced", self.produced, kProduced);
    io("delivered", self.delivered, kDelivered);
    io("redelivered", self.redelivered, kRedelivered);
    io("acknowledged", self.acknowledged, kAcknowledged);
    io("expired", self.expired, kExpired);
    io("died", self.dead_lettered, kDeadLettered);
    io("dropped", self.dropped, kDropped);
  }
  bool operator==(const MessageCounts&) const = default;
};

struct ConfigureResult {
  bool created = false;
  static void fields(auto& self, auto& io) { io("created", self.created); }
  bool operator==(const ConfigureResult&) const = default;
};

struct ProduceResult {
  struct ProducedId {
    MessageId id = {};
    bool is_new = false;  // false if deduplicated; `id` is then that of the original message
    static void fields(auto& self, auto& io) {
      io("id", self.id);
      io("is_new", self.is_new);
    }
    bool operator==(const ProducedId&) const = default;
  };
  std::vector<ProducedId> messages = {};
  static void fields(auto& self, auto& io) { io("messages", self.messages); }

  struct ClientForm {
    std::vector<MessageId> ids = {};
    uint64_t duplicate_count = 0;
    static void fields(auto& self, auto& io) {
      io("ids", self.ids);
      io("known", self.duplicate_count);
    }
  };
  [[nodiscard]] ClientForm client_form() const {
    ClientForm form;
    for (const ProducedId& produced : messages) {
      form.ids.push_back(produced.id);
      if (!produced.is_new) {
        ++form.duplicate_count;
      }
    }
    return form;
  }
  bool operator==(const ProduceResult&) const = default;
};

inline constexpr Rule kLeaseEnd = {.remaining_field = "lease_left", .omit_default = true};
struct ConsumeResult {
  QueueIncarnation queue = {};
  Stamp lease_end = {};
  std::vector<MessageView> messages = {};
  // The receipts of Consume::ack that acknowledged nothing.
  std::vector<Receipt> stale_receipts = {};
  static void fields(auto& self, auto& io) {
    io("queue", self.queue);
    io("lease_end", self.lease_end);
    io("messages", self.messages);
    io("stale", self.stale_receipts);
  }
  [[nodiscard]] Receipt receipt_of(const MessageView& message) const {
    return {queue, message.id, message.delivery};
  }

  // A message as its consumer sees it.
  struct Delivery {
    Receipt receipt = {};
    MessageId id = {};
    std::string_view body = {};
    std::string_view key = {};
    std::vector<MessageHeader> headers = {};
    uint64_t priority = 0;
    uint64_t deliveries = 0;
    Stamp produced_at = {};
    static void fields(auto& self, auto& io) {
      io("receipt", self.receipt, kOmitIfDefault);
      io("id", self.id);
      io("body", self.body);
      io("key", self.key, kOmitIfDefault);
      io("headers", self.headers, kOmitIfDefault);
      io("priority", self.priority);
      io("deliveries", self.deliveries);
      io("produced_at", self.produced_at);
    }
    bool operator==(const Delivery&) const = default;
  };
  [[nodiscard]] Delivery delivery_of(const MessageView& message) const {
    return {receipt_of(message), message.id,       message.body,       message.key,
            message.headers,     message.priority, message.deliveries, message.produced_at};
  }
  struct ClientForm {
    std::vector<Delivery> messages = {};
    Stamp lease_end = {};
    std::vector<Receipt> stale_receipts = {};
    static void fields(auto& self, auto& io) {
      io("messages", self.messages);
      io("lease_end", self.lease_end, kLeaseEnd);
      io("stale", self.stale_receipts, kOmitIfDefault);
    }
  };
  [[nodiscard]] ClientForm client_form() const {
    ClientForm form{{}, messages.empty() ? Stamp() : lease_end, stale_receipts};
    for (const MessageView& message : messages) {
      form.messages.push_back(delivery_of(message));
    }
    return form;
  }
  bool operator==(const ConsumeResult&) const = default;
};

struct ReceiptBatchResult {
  uint64_t processed_count = 0;
  Stamp lease_end = {};  // the new end of the lease; set only by Extend
  std::vector<Receipt> stale_receipts = {};
  static void fields(auto& self, auto& io) {
    io("done", self.processed_count);
    io("lease_end", self.lease_end, kLeaseEnd);
    io("stale", self.stale_receipts);
  }
  bool operator==(const ReceiptBatchResult&) const = default;
};

struct BulkOperationResult {
  uint64_t count = 0;
  bool more = false;
  // A Purge or Redrive runs in several batches, and must not affect messages that arrive meanwhile.
  // This is the last id that it affects; the caller must pass it to the next batch.
  MessageId last_message_id = {};
  static void fields(auto& self, auto& io) {
    io("count", self.count);
    io("more", self.more, kInternal);
    io("through", self.last_message_id, kInternal);
  }
  bool operator==(const BulkOperationResult&) const = default;
};

struct DropResult {
  static void fields(auto&, auto&) {}
  struct ClientForm {
    bool removed = true;
    static void fields(auto& self, auto& io) { io("removed", self.removed); }
  };
  [[nodiscard]] ClientForm client_form() const { return {}; }
  bool operator==(const DropResult&) const = default;
};

struct RunDueResult {
  uint64_t count = 0;
  static void fields(auto& self, auto& io) { io("count", self.count); }
  bool operator==(const RunDueResult&) const = default;
};

inline constexpr Rule kOldest = {.age_field = "oldest_age", .omit_default = true};
struct QueueDetails {
  static constexpr Verb kInternal = {.name = "queue_details", .text = {}, .version = 1};
  QueueIncarnation incarnation = {};
  Settings settings = {};
  MessageCounts counts = {};
  Stamp oldest_produced_at = {};  // when the oldest live message was produced; zero if none
  static void fields(auto& self, auto& io) {
    io("number", self.incarnation, queue::kInternal);
    io("settings", self.settings);
    MessageCounts::fields(self.counts, io);
    io("oldest", self.oldest_produced_at, kOldest);
  }
  bool operator==(const QueueDetails&) const = default;
};

struct QueuePage {
  struct Summary {
    std::string_view name = {};
    bool is_paused = false;
    MessageCounts counts = {};
    static void fields(auto& self, auto& io) {
      io("name", self.name);
      io("paused", self.is_paused);
      MessageCounts::fields(self.counts, io);
    }
    bool operator==(const Summary&) const = default;
  };
  std::vector<Summary> queues = {};
  bool more = false;  // true if more queues follow the last one in this page
  static void fields(auto& self, auto& io) {
    io("queues", self.queues);
    io("more", self.more);
  }
  bool operator==(const QueuePage&) const = default;
};

struct MessagePage {
  std::vector<MessageView> messages = {};
  bool more = false;
  static void fields(auto& self, auto& io) {
    io("messages", self.messages);
    io("more", self.more);
  }
  bool operator==(const MessagePage&) const = default;
};

struct QueueStats {
  static constexpr Rule kQueues = {.text = "Queues.", .metric = "queues"};
  uint64_t queues = 0;
  MessageCounts counts = {};
  static void fields(auto& self, auto& io) {
    io("queues", self.queues, kQueues);
    MessageCounts::fields(self.counts, io);
  }
  bool operator==(const QueueStats&) const = default;
};

// One page of a queue's contents, for a backup.
struct ExportPage {
  struct Message {
    MessageView message = {};
    Stamp expires_at = Stamp::never();
    static void fields(auto& self, auto& io) {
      io("", self.message);
      io("expires_at", self.expires_at);
    }
    bool operator==(const Message&) const = default;
  };
  struct DedupEntry {
    std::string_view id = {};
    MessageId message_id = {};
    Stamp expires_at = {};
    static void fields(auto& self, auto& io) {
      io("id", self.id);
      io("number", self.message_id);
      io("end", self.expires_at);
    }
    bool operator==(const DedupEntry&) const = default;
  };
  std::vector<Message> messages = {};
  std::vector<DedupEntry> dedup_entries = {};
  // Zero while more pages of messages follow. From the last page of messages on, it is the newest
  // message id that the queue had assigned at that point. After a restore, new messages get larger
  // ids.
  MessageId last_message_id = {};
  bool more = false;
  static void fields(auto& self, auto& io) {
    io("messages", self.messages);
    io("ids", self.dedup_entries);
    io("through", self.last_message_id);
    io("more", self.more);
  }
  bool operator==(const ExportPage&) const = default;
};

// The result of a command whose sender assumed the wrong number of partitions. The command had no
// effect. The result carries the actual number, so that the sender can retry with the right
// partition.
struct PartitionMismatch {
  std::string_view queue = {};
  uint64_t partitions = 0;  // 0 if the queue does not exist in this group
  static void fields(auto& self, auto& io) {
    io("queue", self.queue);
    io("partitions", self.partitions);
  }
  // The error that the client receives. It is transient, so the group must not store it as the
  // result for an idempotency key.
  [[nodiscard]] static Status client_error() {
    return Status(Code::kUnavailable,
                  "the partitions of the queue have just changed: repeat the request");
  }
  bool operator==(const PartitionMismatch&) const = default;
};

struct PartitionList {
  struct PartitionInfo {
    uint64_t partition = 0;
    GroupId group = {};
    NodeId leader = {};  // the leader of the group
    MessageCounts counts = {};
    static void fields(auto& self, auto& io) {
      io("partition", self.partition);
      io("group", self.group);
      io("node", self.leader);
      MessageCounts::fields(self.counts, io);
    }
    bool operator==(const PartitionInfo&) const = default;
  };
  std::vector<PartitionInfo> partitions = {};
  static void fields(auto& self, auto& io) { io("partitions", self.partitions); }
  bool operator==(const PartitionList&) const = default;
};

// The encoding of a result contains its index in this variant, so new alternatives must be
// appended.
using Answer =
    std::variant<Status, ConfigureResult, ProduceResult, ConsumeResult, ReceiptBatchResult,
                 BulkOperationResult, DropResult, RunDueResult, QueueDetails, QueuePage,
                 MessagePage, QueueStats, ExportPage, PartitionMismatch, PartitionList>;

}  // namespace quorate::service::queue
