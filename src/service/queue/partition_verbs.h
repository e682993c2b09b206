// SPDX-License-Identifier: Apache-2.0
// Partitioned queues: how messages are assigned to partitions, and how commands address a
// partition.
//
// Each partition is a queue with the same name in a different group. Partition 0 is in the group
// that the name maps to. All messages with the same key go to one partition, which preserves their
// order. A message id modulo the number of partitions is its partition. So ids are unique across
// the whole queue, and an acknowledgement can be routed by the message id in its receipt.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "base/caller.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/limits.h"
#include "service/queue/backup_verbs.h"
#include "service/queue/message_verbs.h"
#include "service/queue/queue_verbs.h"

namespace quorate::service::queue {

// A command for one partition of a partitioned queue. The result is PartitionMismatch if the queue
// does not have the number of partitions that the command expects.
struct Partitioned {
  using Op = std::variant<Configure, Produce, Consume, Ack, Nack, Extend, Purge, Redrive, Drop,
                          Restore, Append>;
  static constexpr Verb kInternal = {
      .name = {}, .text = {}, .hooks = {.error = true, .epoch = true}};
  static constexpr Rule kPartitions = {.min = 2, .max = limits::kPartitionsMax};

  uint64_t partition = 0;
  uint64_t partitions = 0;
  Op op = {};
  static void fields(auto& self, auto& io) {
    io("partition", self.partition);
    io("partitions", self.partitions, kPartitions);
    io("op", self.op);
  }
  [[nodiscard]] uint64_t epoch() const { return partitions; }
  [[nodiscard]] FieldError error() const {
    if (partition >= partitions) {
      return FieldError{Code::kInvalidArgument, "there is no such partition"};
    }
    return FieldError();
  }
  bool operator==(const Partitioned&) const = default;
};

struct Partitions {
  using Answer = PartitionList;
  static constexpr Verb kVerb = {
      .name = "partitions",
      .text = "Show the group, leader and message counts of each partition.",
      .rights = rights::kRead,
      .http = "GET /v1/queues/{queue...}/partitions"};

  std::string_view queue = {};
  static constexpr void fields(auto& self, auto& io) { io("queue", self.queue, kQueueName); }
  bool operator==(const Partitions&) const = default;
};

[[nodiscard]] inline uint64_t partition_of(std::string_view key, uint64_t partitions) {
  return partition_of_slot(slot_of(key), static_cast<uint32_t>(partitions));
}
[[nodiscard]] inline uint64_t partition_of(MessageId id, uint64_t partitions) {
  return id.value() % partitions;
}

// The error for an attempt to change the number of partitions.
[[nodiscard]] inline Status partition_count_fixed_error(uint64_t partitions) {
  return Status(Code::kPreconditionFailed,
                str_format("the queue has {} partitions: remove it first to choose another number",
                           partitions));
}
// The error for an attempt to drop a queue that has messages.
[[nodiscard]] inline Status not_empty_error(uint64_t live_count, uint64_t dead) {
  return Status(Code::kPreconditionFailed,
                str_format("the queue is not empty: purge its {} living and {} dead messages first",
                           live_count, dead));
}

// The part of a batch command that goes to one partition. `original_indexes` holds the index that
// each item had in the original command, so that the results can be put back in order.
template <class V>
struct PartitionBatch {
  uint64_t partition = 0;
  V verb = {};
  std::vector<size_t> original_indexes = {};
};

// Splits a batch command into one smaller command (PartitionBatch) per partition.
// `choose_partition(item)` returns an item's partition. Each new command starts as a copy of
// `base_command`, the original command without its items. The partition's items are then added to
// the member that `list` points to.
template <class V, class Item, class ChoosePartition>
[[nodiscard]] std::vector<PartitionBatch<V>> split(const V& base_command,
                                                   std::vector<Item> V::* list,
                                                   const std::vector<Item>& items,
                                                   ChoosePartition choose_partition) {
  std::vector<PartitionBatch<V>> batches;
  for (size_t at = 0; at < items.size(); ++at) {
    const uint64_t partition = choose_partition(items[at]);
    auto batch = batches.begin();
    while (batch != batches.end() && batch->partition != partition) {
      ++batch;
    }
    if (batch == batches.end()) {
      batch = batches.insert(batches.end(), {.partition = partition, .verb = base_command});
    }
    (batch->verb.*list).push_back(items[at]);
    batch->original_indexes.push_back(at);
  }
  return batches;
}

}  // namespace quorate::service::queue
