// SPDX-License-Identifier: Apache-2.0
// State: the replicated state machine for the queues of one group.
//
// All persistent state is in a Table (record.h): messages, their delivery state, deduplication ids
// and fence marks (the highest fencing token seen for each lock). The delivery order
// (queue_index.h) and the timers are derived from the table. Invariants:
//
//   1. The invariants of queue_index.h hold after each command.
//   2. A message is in flight for at most one consumer, and at most one message per key is in
//      flight.
//   3. A receipt is valid until its message is delivered again, nacked, removed or dead. It
//      outlasts its lease as long as no other consumer has received the message.
//   4. timers_ contains exactly the end of each delay and lease, the expiry of each live message
//      that is not in flight, and the expiry of each deduplication id and mark.
//   5. A rejected command changes nothing, except that it may raise a fence mark.
//   6. A body of more than kInlineBytesMax is stored outside the table, in spill_. Its message
//      record has the address. No two messages share an address.
//   7. A queue that stays unused (Queue::is_unused()) for kUnusedQueueRetention is removed. Its
//      number is never used again, so its receipts stay stale.
#pragma once

#include <algorithm>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "service/queue/answers.h"
#include "service/queue/partition_router.h"
#include "service/queue/queue_index.h"
#include "service/queue/queue_reader.h"
#include "service/queue/queue_summary.h"
#include "service/queue/record.h"
#include "service/queue/snapshot.h"
#include "service/queue/verbs.h"
#include "state/deadline_queue.h"
#include "state/machine.h"
#include "state/registry.h"
#include "state/spill.h"
#include "state/table.h"
#include "verb/verb_machine_base.h"

namespace quorate::service::queue {

// How long an unused queue stays. A queue that is used every few minutes keeps its counts.
inline constexpr Duration kUnusedQueueRetention = Duration::seconds(30 * 60);
// The format level from which unused queues are removed.
inline constexpr uint8_t kQueueRemovalLevel = 3;

class State : public VerbMachineBase<Command, Query, Answer>, private Table::RestoreObserver {
 public:
  static constexpr ServiceId kService = ServiceId::kQueue;
  static constexpr ServiceName kName = {"queue", "queues", "Queues",
                                        "send messages between programs"};
  using Fenced = queue::Fenced;
  // Routes each request for a partitioned queue to the right Raft groups (see verb/call.h).
  template <class Api>
  using PartitionRouter = queue::PartitionRouter<Api>;
  using WrongPartitionAnswer = PartitionMismatch;
  using Stats = queue::Stats;

  struct Options {
    // The storage for long message bodies when memory is short. If null, all bodies stay in memory.
    // It must outlive the state machine.
    SpillDisk* disk = nullptr;
    uint64_t spill_block_bytes = SpillStore::kBlockBytes;  // must be equal on all replicas
    // Size limit of the table that stores all queues of the group; must be equal on all replicas.
    uint64_t bytes_max = limits::kQueueBytesMax;
  };
  State() : State(Options{}) {}
  explicit State(const Options& options)
      : spill_(options.spill_block_bytes), bytes_max_(options.bytes_max) {
    if (options.disk != nullptr) {
      spill_.attach_disk(*options.disk);
    }
  }

  // REQUIRES: the command passed check(). The views of the answer are valid until the next apply().
  [[nodiscard]] Answer apply(const Command& command, const ApplyContext& context);
  // REQUIRES: the query passed check(). The answer's views are valid until the next apply().
  [[nodiscard]] Answer query(const Query& query, Stamp now) const;
  // Returns the number of partitions of the queue, as known to this group; 1 if there is no such
  // queue.
  [[nodiscard]] uint64_t partitions_of(std::string_view queue) const;
  // Returns how many messages are available to blocked consumers. `subject` identifies what they
  // wait for (see consumer_wait_key()): the queue's name and the partition count that the consumers
  // assume.
  [[nodiscard]] uint64_t ready_count(std::string_view subject) const;

  // A counter that tells blocked consumers when to check again. It increases when a message becomes
  // deliverable in a queue that had nothing to deliver, and when a queue's partitions change. It is
  // local to this process and not replicated.
  [[nodiscard]] uint64_t wake_count() const { return wake_count_; }
  // The hashes of the names of the queues that have changed.
  [[nodiscard]] state::ChangeTags& change_tags() { return change_tags_; }

  [[nodiscard]] const FenceTotals& fences() const { return fences_; }
  [[nodiscard]] const QueueSummary& summary() const { return summary_; }

  [[nodiscard]] Stamp next_due() const { return std::min(timers_.next(), summary_.next_removal()); }
  [[nodiscard]] ExpiryDecision expiry_decision(Stamp now, const HeartbeatView&) const;
  [[nodiscard]] std::string due_command(Stamp now) const;

  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze();
  void restore_begin() override;
  [[nodiscard]] Status restore_piece(std::string_view piece);
  [[nodiscard]] Status restore_end();
  [[nodiscard]] bool is_in_use() const { return !queues_.empty(); }
  [[nodiscard]] uint64_t digest() const { return table_.digest(); }
  void check_invariants() const;
  [[nodiscard]] uint64_t work() const { return table_.work(); }
  [[nodiscard]] uint64_t steps() const { return table_.steps() + spill_.steps(); }
  [[nodiscard]] size_t memory_bytes() const;
  [[nodiscard]] uint64_t spilled_bytes() const { return spill_.file_bytes(); }

 private:
  Answer run(const Configure& command, const ApplyContext& context);
  Answer run(const Produce& command, const ApplyContext& context);
  Answer run(const Consume& command, const ApplyContext& context);
  Answer run(const Ack& command, const ApplyContext& context);
  Answer run(const Nack& command, const ApplyContext& context);
  Answer run(const Extend& command, const ApplyContext& context);
  Answer run(const Purge& command, const ApplyContext& context);
  Answer run(const Redrive& command, const ApplyContext& context);
  Answer run(const Drop& command, const ApplyContext& context);
  Answer run(const ResetFence& command, const ApplyContext& context);
  Answer run(const Fenced& command, const ApplyContext& context);
  Answer run(const RunDue& command, const ApplyContext& context);
  Answer run(const Restore& command, const ApplyContext& context);
  Answer run(const Partitioned& command, const ApplyContext& context);
  Answer run(const Append& command, const ApplyContext& context);
  // Leases the next messages of the queue, which is null if it does not exist.
  ConsumeResult deliver(Queue* queue, const Consume& command, const ApplyContext& context);
  void acknowledge(Queue& queue, MessageId id, const DeliveryState& delivery_state);
  // The common part of Ack, Nack and Extend: calls action(queue, id, course) for each valid
  // receipt, and lists the stale ones in the result. Fails if all receipts are stale.
  template <class Action>
  Answer for_each_valid_receipt(std::string_view queue, const std::vector<Receipt>& receipts,
                                Action action);

  Answer answer(const Info& query) const;
  Answer answer(const List& query) const;
  Answer answer(const Peek& query) const;
  Answer answer(const Stats& query) const;
  Answer answer(const Export& query) const;
  Answer answer(const Partitions& query) const;

  // Returns null if there is no such queue.
  [[nodiscard]] Queue* find(std::string_view name);
  [[nodiscard]] const Queue* find(std::string_view name) const;
  // Like find(), but also returns null if the queue is being dropped.
  [[nodiscard]] const Queue* find_active(std::string_view name) const;
  // Creates the queue if necessary. Returns null if the group has reached its limit of queues.
  [[nodiscard]] Queue* find_or_create(std::string_view name, const ApplyContext& context);
  void erase_queue(Queue& queue);
  void remove_first_unused();
  [[nodiscard]] Status become_partition(Queue& queue, const Partitioned& command);
  // Each change of a queue must be followed by one of these calls: mark_dirty() if it has changed
  // the queue's record, and otherwise mark_changed().
  void mark_changed(Queue& queue);
  void mark_dirty(Queue& queue);
  void save_dirty(const ApplyContext& context);
  // Counts a deduplication id, fence or writer that is added (`sign` is 1) or removed (-1). `queue`
  // is null if the record's queue has been dropped.
  void count_dedup_or_fence(Queue* queue, std::string_view key, int64_t sign);
  [[nodiscard]] Queue* find(QueueIncarnation incarnation);
  [[nodiscard]] QueueReader reader_of(const Queue& queue) const { return {table_, spill_, queue}; }

  // The life cycle of a single message.
  [[nodiscard]] MessageId store_message(Queue& queue, MessageRecord message,
                                        const DeliveryState& delivery_state);
  void add_to_indexes(Queue& queue, MessageId id, const MessageRecord& message,
                      const DeliveryState& delivery_state);
  void remove_from_indexes(Queue& queue, MessageId id, const MessageRecord& message,
                           const DeliveryState& delivery_state);
  void mark_ready(Queue& queue, MessageId id, const MessageRecord& message);
  void add_to_key_order(Queue& queue, MessageId id, std::string_view key);
  void remove_from_key_order(Queue& queue, MessageId id, std::string_view key);
  void set_delivery_state(Queue& queue, MessageId id, const DeliveryState& delivery_state);
  // Changes the delivery state of a message from `before` to `delivery_state`.
  // REQUIRES: `message` and `before` are what the table currently stores for `id`.
  void set_delivery_state(Queue& queue, MessageId id, const MessageRecord& message,
                          const DeliveryState& before, const DeliveryState& delivery_state);
  void remove(Queue& queue, MessageId id) {
    remove(queue, id, reader_of(queue).delivery_state_of(id));
  }
  void remove(Queue& queue, MessageId id, const DeliveryState& delivery_state) {
    remove_spilled_body(erase_message_record(queue, id, delivery_state));
  }
  // Removes the message from the table. A long body, which is stored separately in spill_, is kept,
  // and its location is returned.
  SpillHandle erase_message_record(Queue& queue, MessageId id, const DeliveryState& delivery_state);
  // Removes a dead-lettered message from the table and returns its record.
  [[nodiscard]] std::string extract_dead_letter(Queue& queue, MessageId id);
  // Moves a long body to spill_, the storage outside the table, and records its location in the
  // message.
  void spill_body_if_large(MessageRecord& message);
  void remove_spilled_body(const SpillHandle& body);
  [[nodiscard]] Status check_capacity(size_t bytes) const;
  void move_to_dead_letters(Queue& queue, MessageId id, Stamp now);
  void requeue_or_dead_letter(Queue& queue, MessageId id, const DeliveryState& delivery_state,
                              Stamp now);
  void fire_earliest_timer(const ApplyContext& context);

  struct MessageTotals {
    uint64_t messages = 0;
    uint64_t bytes = 0;
  };
  [[nodiscard]] MessageTotals count_new_messages(const Queue* queue, const Produce& produce,
                                                 const ApplyContext& context) const;
  [[nodiscard]] Status enforce_queue_limits(Queue& queue, const MessageTotals& incoming);
  [[nodiscard]] ProduceResult::ProducedId add_message(Queue& queue, const Produce::Message& message,
                                                      const ApplyContext& context);
  [[nodiscard]] MessageId find_duplicate(const Queue& queue, std::string_view id,
                                         const ApplyContext& context) const;
  void store_dedup_id(Queue& queue, std::string_view id, const DedupRecord& dedup);
  [[nodiscard]] FenceWatermark writer_watermark(const Queue& queue, std::string_view writer,
                                                Stamp now) const;
  [[nodiscard]] std::optional<DeliveryState> resolve_receipt(const Queue* queue,
                                                             const Receipt& receipt) const;
  [[nodiscard]] Status check_fence_capacity(const Queue* queue, const Fenced& command) const;
  [[nodiscard]] Status check_and_advance_fence(Queue& queue, const Fence& fence,
                                               const ApplyContext& context);
  // Adds a message from a backup.
  void add_from_backup(Queue& queue, const Restore::Message& message, Stamp now);
  // Returns the ids of the next batch of messages for Purge or Redrive. `kind` selects live or dead
  // messages. The batch has at most kExpireItemsMax ids. `through` is the largest id to include; if
  // the caller leaves it unset, this function sets `through` to the newest id.
  [[nodiscard]] std::vector<MessageId> next_id_batch(const Queue& queue, RecordKind kind,
                                                     MessageId& through, bool& more) const;

  bool on_restored(std::string_view key, std::string_view record) override;
  [[nodiscard]] Status restore_entry(const SnapshotParser::Entry& entry);
  [[nodiscard]] bool restore_queue(std::string_view name, std::string_view record);
  [[nodiscard]] bool restore_message(const ParsedTableKey& parsed_key, std::string_view record);
  void check_queue(const Queue& queue) const;
  void check_dedup_and_fence_counts() const;

  // Owns the strings of the last answer, if its messages are no longer in the table.
  std::optional<OwnedVerb<ConsumeResult>> owned_result_;
  Table table_;
  SpillStore spill_;                 // long message bodies
  const uint64_t bytes_max_;         // Options::bytes_max
  uint64_t spill_end_ = 0;           // the address after the last spilled body; stored in the table
  SnapshotParser snapshot_parser_;   // for the snapshot being restored
  bool are_counters_dirty_ = false;  // last_incarnation_ or spill_end_ must be saved
  uint64_t spilled_bytes_ = 0;       // total size of the bodies in spill_; derived from the table
  // The timers for delays, leases and expiry, each with the key of its record in table_. This and
  // the members below are rebuilt from the table.
  DeadlineQueue timers_;
  Queues queues_;
  std::map<QueueIncarnation, Queue*> queues_by_incarnation_;
  QueueIncarnation last_incarnation_ = {};  // stored in the table
  size_t partitioned_count_ = 0;            // number of partitioned queues
  MessageCounts removed_counts_;  // stored in the table, so that the counters of Stats never fall
  QueueSummary summary_;
  FenceTotals fences_;
  uint64_t wake_count_ = 0;
  state::ChangeTags change_tags_;
  std::vector<Queue*> changed_queues_;  // by the current command
};

static_assert(Machine<State>);

}  // namespace quorate::service::queue
