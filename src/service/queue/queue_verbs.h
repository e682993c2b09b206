// SPDX-License-Identifier: Apache-2.0
// The verbs that configure, purge, drop and inspect whole queues.
#pragma once

#include <algorithm>
#include <cstdint>
#include <map>
#include <optional>
#include <string_view>
#include <vector>

#include "base/caller.h"
#include "base/limits.h"
#include "service/queue/answers.h"
#include "service/queue/message_verbs.h"
#include "verb/fence.h"
#include "verb/merge.h"
#include "verb/rules.h"

namespace quorate::service::queue {

inline constexpr Rule kDeadOnly = {.text = "Only the dead messages.", .example = "false"};

// Changes the given settings, and creates the queue if it does not exist.
struct Configure {
  using Answer = ConfigureResult;
  static constexpr Verb kVerb = {
      .name = "configure",
      .text = "Create a queue, or change its settings. Omitted settings are unchanged.",
      .rights = rights::kAdmin,
      .http = "PUT /v1/queues/{queue...}",
      .reply_field = "ok",
      .cli_text = "{created?created:changed}",
      .version = 1,
      .levels = {0, kFenceLifetimeLevel}};
  static constexpr Rule kDefaultLease = {.min = 1,
                                         .max = limits::kSessionTtlMillisMax,
                                         .text = "Default acknowledgement timeout (default: 30s).",
                                         .example = R"("1m")"};
  static constexpr Rule kDeliveries = {.text =
                                           "Maximum number of deliveries before a message becomes "
                                           "a dead letter (default: 20). 0 means no limit.",
                                       .example = "5",
                                       .resp_name = "deliveries"};
  static constexpr Rule kTtl = {.text = "Default TTL of messages (default: 0, no expiry).",
                                .example = R"("1d")"};
  static constexpr Rule kDedupWindow = {
      .max = limits::kQueueDedupMillisMax,
      .text = "How long deduplication ids are remembered (default: 5m).",
      .example = R"("10m")",
      .resp_name = "remember"};
  static constexpr Rule kMessages = {.text = "Maximum number of messages (default: 0, no limit).",
                                     .example = "1000000",
                                     .resp_name = "messages"};
  static constexpr Rule kBytes = {.text = "Maximum size in bytes (default: 0, no limit).",
                                  .example = "1000000000",
                                  .resp_name = "bytes"};
  static constexpr Rule kDropsOldest = {
      .text =
          "A full queue drops its oldest messages, instead of refusing new ones (default: false).",
      .example = "false",
      .resp_name = "full",
      .resp_flag_words = "refuse|drop"};
  static constexpr Rule kPaused = {.text = "Pause the delivery of messages (default: false).",
                                   .example = "false"};
  static constexpr Rule kPartitions = {
      .min = 1,
      .max = limits::kPartitionsMax,
      .text =
          "Number of partitions (default: 1). It must not exceed the number of Raft groups, and "
          "can be set only while the queue is empty.",
      .example = "4"};
  static constexpr Rule kFenceLifetime = {
      .min = kFenceLifetimeMin.millis(),
      .max = kFenceLifetimeMax.millis(),
      .text = "How long a fencing token is remembered after its last use (default: 7d).",
      .example = R"("1d")",
      .since = 1};

  std::string_view queue = {};
  std::optional<Duration> lease = {};
  std::optional<uint64_t> deliveries_max = {};
  std::optional<Duration> ttl = {};
  std::optional<Duration> dedup_window = {};
  std::optional<uint64_t> messages_max = {};  // counts live messages only
  std::optional<uint64_t> bytes_max = {};
  std::optional<bool> drops_oldest = {};
  std::optional<bool> paused = {};
  std::optional<uint64_t> partitions = {};
  std::optional<Duration> fence_lifetime = {};
  static constexpr void fields(auto& self, auto& io) {
    io("queue", self.queue, kQueueName);
    io("lease", self.lease, kDefaultLease);
    io("deliveries_max", self.deliveries_max, kDeliveries);
    io("ttl", self.ttl, kTtl);
    io("dedup_window", self.dedup_window, kDedupWindow);
    io("messages_max", self.messages_max, kMessages);
    io("bytes_max", self.bytes_max, kBytes);
    io("drops_oldest", self.drops_oldest, kDropsOldest);
    io("paused", self.paused, kPaused);
    io("partitions", self.partitions, kPartitions);
    io("fence_lifetime", self.fence_lifetime, kFenceLifetime);
  }
  bool operator==(const Configure&) const = default;
};

inline constexpr Rule kThrough = {.internal = true};

// Removes the messages with ids up to `through_id`. One command removes a limited number, and is
// repeated until all are gone. If `through_id` is unset, the first command sets it to the newest
// id, so messages that arrive during the purge are kept.
struct Purge {
  using Answer = BulkOperationResult;
  static constexpr Verb kVerb = {.name = "purge",
                                 .text = "Remove all messages, including those in flight.",
                                 .rights = rights::kAdmin,
                                 .http = "DELETE /v1/queues/{queue...}/messages",
                                 .reply_field = "count",
                                 .cli_text = "removed {count}",
                                 .hooks = {.advance = true}};

  std::string_view queue = {};
  bool dead = false;
  MessageId through_id = {};
  static constexpr void fields(auto& self, auto& io) {
    io("queue", self.queue, kQueueName);
    io("dead", self.dead, kDeadOnly);
    io("through", self.through_id, kThrough);
  }
  [[nodiscard]] bool advance(const BulkOperationResult& step, BulkOperationResult& total) {
    through_id = step.last_message_id;
    total = {total.count + step.count, step.more, step.last_message_id};
    return step.more;
  }
  bool operator==(const Purge&) const = default;
};

// Moves dead messages back into the queue. Like Purge, it is repeated in limited batches.
struct Redrive {
  using Answer = BulkOperationResult;
  static constexpr Verb kVerb = {.name = "redrive",
                                 .text = "Move all dead messages to the end of the queue.",
                                 .rights = rights::kAdmin,
                                 .reply_field = "count",
                                 .cli_text = "sent again: {count}",
                                 .hooks = {.advance = true}};

  std::string_view queue = {};
  MessageId through_id = {};
  static constexpr void fields(auto& self, auto& io) {
    io("queue", self.queue, kQueueName);
    io("through", self.through_id, kThrough);
  }
  [[nodiscard]] bool advance(const BulkOperationResult& step, BulkOperationResult& total) {
    through_id = step.last_message_id;
    total = {total.count + step.count, step.more, step.last_message_id};
    return step.more;
  }
  bool operator==(const Redrive&) const = default;
};

struct ResetFence {
  using Answer = BulkOperationResult;
  static constexpr Verb kVerb = {.name = "reset_fence",
                                 .text = "Forget the largest fencing token of a lock.",
                                 .rights = rights::kAdmin,
                                 .command_name = "resetfence",
                                 .reply_field = "count",
                                 .cli_text = "tokens forgotten: {count}",
                                 .details = verb::kResetFenceDetails};

  std::string_view queue = {};
  std::string_view lock = {};
  verb::DomainId domain = {};
  static constexpr void fields(auto& self, auto& io) {
    io("queue", self.queue, kQueueName);
    io("lock", self.lock, verb::kResetFenceLock);
    io("domain", self.domain, verb::kResetFenceDomain);
  }
  bool operator==(const ResetFence&) const = default;
};

struct Drop {
  using Answer = DropResult;
  static constexpr Verb kVerb = {
      .name = "drop",
      .text = "Remove a queue. Fails with precondition_failed if it has messages.",
      .rights = rights::kAdmin,
      .http = "DELETE /v1/queues/{queue...}",
      .reply_field = "ok",
      .cli_text = "removed"};

  static constexpr Rule kIsPreparePhase = {.internal = true};

  std::string_view queue = {};
  // A partitioned queue is dropped in two phases, and this flag marks the first. After that phase,
  // the partition still exists but rejects all commands, until a second Drop removes it or a
  // Configure reopens it.
  bool is_prepare_phase = false;
  static constexpr void fields(auto& self, auto& io) {
    io("queue", self.queue, kQueueName);
    io("prepares", self.is_prepare_phase, kIsPreparePhase);
  }
  bool operator==(const Drop&) const = default;
};

// Processes up to `limit` timers (message delays, delivery leases and TTLs) that are due at or
// before `through`. From format level 3 on, it also removes up to `limit` unused queues that are
// due. The leader proposes this command.
struct RunDue {
  using Answer = RunDueResult;
  Stamp through = {};
  uint64_t limit = 0;
  static void fields(auto& self, auto& io) {
    io("through", self.through);
    io("limit", self.limit);
  }
  bool operator==(const RunDue&) const = default;
};

struct Info {
  using Answer = QueueDetails;
  static constexpr Verb kVerb = {.name = "info",
                                 .text = "Show the settings and counts of a queue.",
                                 .rights = rights::kRead,
                                 .http = "GET /v1/queues/{queue...}"};

  std::string_view queue = {};
  static constexpr void fields(auto& self, auto& io) { io("queue", self.queue, kQueueName); }
  bool operator==(const Info&) const = default;
};

struct List {
  using Answer = QueuePage;
  static constexpr Verb kVerb = {.name = "list",
                                 .text = "List queues with their counts, sorted by name.",
                                 .rights = rights::kRead,
                                 .http = "GET /v1/queues",
                                 .page_field = "queues",
                                 .hooks = {.merge = true}};
  static constexpr Rule kPrefix = {.max = limits::kNameBytesMax,
                                   .text = "Only names with this prefix.",
                                   .resource = ResourceRole::kName};
  static constexpr Rule kAfter = {.max = limits::kNameBytesMax,
                                  .text = "Continue after this name."};
  static constexpr Rule kLimit = {.text = "Maximum number of queues to return (default: 10000).",
                                  .resp_name = "count"};

  std::string_view prefix = {};
  std::string_view after = {};
  uint64_t limit = 0;  // 0: the maximum page size
  static constexpr void fields(auto& self, auto& io) {
    io("prefix", self.prefix, kPrefix);
    io("after", self.after, kAfter);
    io("limit", self.limit, kLimit);
  }
  [[nodiscard]] uint64_t page_size() const { return effective_limit(limit, limits::kScanItemsMax); }
  // Merges the pages of all groups into one. Each group returns up to a full page, so no queue can
  // be missing from the first page_size() merged names. A partitioned queue appears in several
  // groups, and its counts are summed.
  [[nodiscard]] QueuePage merge(const std::vector<QueuePage>& pages) const {
    std::map<std::string_view, QueuePage::Summary> queues;
    QueuePage merged;
    for (const QueuePage& page : pages) {
      merged.more = merged.more || page.more;
      for (const QueuePage::Summary& queue : page.queues) {
        const auto [position, is_new] = queues.emplace(queue.name, queue);
        if (!is_new) {
          add_up(queue.counts, position->second.counts);
        }
      }
    }
    for (const auto& [name, queue] : queues) {
      if (merged.queues.size() == page_size()) {
        merged.more = true;
        break;
      }
      merged.queues.push_back(queue);
    }
    return merged;
  }
  bool operator==(const List&) const = default;
};

struct Peek {
  using Answer = MessagePage;
  static constexpr Verb kVerb = {
      .name = "peek",
      .text = "Show messages in order of arrival, without consuming them.",
      .rights = rights::kRead,
      .http = "GET /v1/queues/{queue...}/messages",
      .reply_field = "messages"};
  static constexpr Rule kAfter = {.text = "Continue after this id."};
  static constexpr Rule kLimit = {.text = "Maximum number of messages to return (default: 10).",
                                  .resp_name = "count"};

  std::string_view queue = {};
  bool dead = false;
  MessageId after = {};
  uint64_t limit = 10;
  static constexpr void fields(auto& self, auto& io) {
    io("queue", self.queue, kQueueName);
    io("dead", self.dead, kDeadOnly);
    io("after", self.after, kAfter);
    io("limit", self.limit, kLimit);
  }
  bool operator==(const Peek&) const = default;
};

// Returns the counts summed over all queues of a group, for metrics.
struct Stats {
  using Answer = QueueStats;
  static void fields(auto&, auto&) {}
  bool operator==(const Stats&) const = default;
};

}  // namespace quorate::service::queue
