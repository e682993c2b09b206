// SPDX-License-Identifier: Apache-2.0
#include "service/queue/state.h"

#include <algorithm>
#include <limits>
#include <optional>
#include <set>
#include <utility>

#include "base/assert.h"
#include "base/crc.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "state/token_source.h"
#include "verb/merge.h"

namespace quorate::service::queue {
namespace {

// The maximum number of messages that a full queue examines for eviction. If too few of them can be
// evicted, for example because they are in flight, the new messages are rejected.
constexpr size_t kDropScanMax = limits::kBatchItemsMax;

// Long message bodies are stored outside the state machine's table, in the SpillStore. This limits
// the size of both together, because a snapshot contains both.
constexpr uint64_t kStoredBytesMax = 16 * limits::kQueueBytesMax;

Status no_such_queue() { return Status(Code::kNotFound, "there is no such queue"); }

Status too_many_queues() {
  return Status(Code::kQuotaExceeded, "the group has reached its limit of queues");
}

Status stale_receipt_error() {
  return Status(Code::kLeaseLost,
                "the receipt is stale: the message was returned, delivered again or removed");
}

template <class T>
void assign_if_set(const std::optional<T>& from, T& to) {
  to = from.value_or(to);
}

}  // namespace

// A command for a partitioned queue must be wrapped in Partitioned, or apply() rejects it. For that
// check, this returns the queue name of an unwrapped command, and "" for Partitioned and RunDue.
template <class Fields>
std::string_view unpartitioned_queue_name(const Fields& fields) {
  if constexpr (std::same_as<Fields, Fenced>) {
    return std::visit([](const auto& inner) { return inner.queue; }, fields.op);
  } else if constexpr (requires { fields.queue; }) {
    return fields.queue;
  } else {
    return {};
  }
}

Answer State::apply(const Command& command, const ApplyContext& context) {
  spill_.end_reads();
  owned_result_.reset();
  Answer answer = std::visit(
      [&](const auto& fields) -> Answer {
        if (partitioned_count_ != 0 && partitions_of(unpartitioned_queue_name(fields)) != 1) {
          return PartitionMismatch{unpartitioned_queue_name(fields),
                                   partitions_of(unpartitioned_queue_name(fields))};
        }
        return run(fields, context);
      },
      command);
  save_dirty(context);
  if (spill_.is_damaged()) {  // this node is about to exit; the other replicas continue
    return Status(Code::kUnknownOutcome,
                  "a message cannot be read because it is corrupted on disk");
  }
  return answer;
}

// ---- queues -------------------------------------------------------------------------------------

const Queue* State::find(std::string_view name) const {
  const auto found = queues_.find(name);
  return found == queues_.end() ? nullptr : &found->second;
}

Queue* State::find(std::string_view name) {
  return const_cast<Queue*>(std::as_const(*this).find(name));
}

Queue* State::find(QueueIncarnation incarnation) {
  const auto found = queues_by_incarnation_.find(incarnation);
  return found == queues_by_incarnation_.end() ? nullptr : found->second;
}

Queue* State::find_or_create(std::string_view name, const ApplyContext& context) {
  if (Queue* const found = find(name)) {
    return found;
  }
  if (queues_.size() >= limits::kQueuesMax) {
    if (context.level < kQueueRemovalLevel || summary_.next_removal() == Stamp::never()) {
      return nullptr;
    }
    remove_first_unused();
  }
  const auto position = queues_.emplace(std::string(name), Queue()).first;
  Queue& queue = position->second;
  queue.name = position->first;
  queue.record.incarnation = ++last_incarnation_;
  queues_by_incarnation_.emplace(queue.record.incarnation, &queue);
  are_counters_dirty_ = true;
  mark_dirty(queue);
  return &queue;
}

void State::erase_queue(Queue& queue) {
  ASSERT(!queue.is_changed);
  change_tags_.add({hash64(queue.name)});
  summary_.remove(queue);
  table_.erase(queue_key(queue.name));
  queues_by_incarnation_.erase(queue.record.incarnation);
  queues_.erase(queues_.find(queue.name));
}

// A blocked consumer need not be woken. It waits for a name, and the next message creates the queue
// again.
void State::remove_first_unused() {
  Queue& queue = *find(summary_.first_unused());
  add_up(queue.counts(), removed_counts_);
  table_.put(removed_counts_key(), encode_record(removed_counts_));
  erase_queue(queue);
}

void State::count_dedup_or_fence(Queue* queue, std::string_view key, int64_t sign) {
  if (key.front() == static_cast<char>(RecordKind::kFenceWatermark)) {
    fences_.count_record(key, sign);
  }
  if (queue != nullptr) {
    queue->dedup_and_fence_count += static_cast<uint64_t>(sign);
    mark_changed(*queue);
  }
}

void State::mark_changed(Queue& queue) {
  if (!std::exchange(queue.is_changed, true)) {
    changed_queues_.push_back(&queue);
    change_tags_.add({hash64(queue.name)});
  }
}

void State::mark_dirty(Queue& queue) {
  queue.is_dirty = true;
  mark_changed(queue);
}

void State::save_dirty(const ApplyContext& context) {
  if (std::exchange(are_counters_dirty_, false)) {
    std::string counters;
    Writer writer(counters);
    writer.id(last_incarnation_);
    writer.varint(spill_end_);
    table_.put(counters_key(), counters);
  }
  for (Queue* const queue : changed_queues_) {
    const bool is_unused = context.level >= kQueueRemovalLevel && queue->is_unused();
    if (const bool is_scheduled = queue->record.remove_at != Stamp(); is_unused != is_scheduled) {
      queue->record.remove_at = is_unused ? context.at + kUnusedQueueRetention : Stamp();
      queue->is_dirty = true;
    }
    if (std::exchange(queue->is_dirty, false)) {
      table_.put(queue_key(queue->name), encode_record(queue->record));
    }
    queue->is_changed = false;
    summary_.update(*queue);
  }
  changed_queues_.clear();
}

Answer State::run(const Configure& command, const ApplyContext& context) {
  const bool is_new = find(command.queue) == nullptr;
  Queue* const queue = find_or_create(command.queue, context);
  if (queue == nullptr) {
    return too_many_queues();
  }
  Settings& settings = queue->record.settings;
  assign_if_set(command.lease, settings.lease);
  assign_if_set(command.deliveries_max, settings.deliveries_max);
  assign_if_set(command.ttl, settings.ttl);
  assign_if_set(command.dedup_window, settings.dedup_window);
  assign_if_set(command.messages_max, settings.messages_max);
  assign_if_set(command.bytes_max, settings.bytes_max);
  assign_if_set(command.drops_oldest, settings.drops_oldest);
  assign_if_set(command.paused, settings.is_paused);
  assign_if_set(command.fence_lifetime, settings.fence_lifetime);
  queue->record.is_configured = context.level >= kQueueRemovalLevel;
  mark_dirty(*queue);
  return ConfigureResult{is_new};
}

// ---- partitions ---------------------------------------------------------------------------------

uint64_t State::partitions_of(std::string_view name) const {
  const Queue* const queue = find(name);
  return queue == nullptr ? 1 : queue->record.settings.partitions;
}

// Runs a command on one partition of a queue. Only Configure may create a missing partition.
// Otherwise a delayed Produce could recreate part of a queue that has been dropped.
Answer State::run(const Partitioned& command, const ApplyContext& context) {
  const std::string_view name =
      std::visit([](const auto& fields) { return fields.queue; }, command.op);
  const bool is_configure = std::holds_alternative<Configure>(command.op);
  const bool is_new = find(name) == nullptr;
  Queue* const queue = is_configure ? find_or_create(name, context) : find(name);
  if (queue == nullptr && is_configure) {
    return too_many_queues();
  }
  if (queue == nullptr && std::holds_alternative<Drop>(command.op)) {
    return DropResult{};  // an earlier attempt has dropped this partition
  }
  if (is_configure) {
    RETURN_IF_ERROR(become_partition(*queue, command));
  }
  if (queue == nullptr || queue->record.partition != command.partition ||
      queue->record.settings.partitions != command.partitions) {
    return PartitionMismatch{name, queue == nullptr ? 0 : queue->record.settings.partitions};
  }
  if (queue->record.is_dropping && !std::holds_alternative<Drop>(command.op)) {
    return Status(Code::kUnavailable, "the queue is being removed");
  }
  Answer answer = std::visit([&](const auto& fields) { return run(fields, context); }, command.op);
  if (ConfigureResult* const configured = std::get_if<ConfigureResult>(&answer)) {
    configured->created = is_new;
  }
  return answer;
}

Status State::become_partition(Queue& queue, const Partitioned& command) {
  Settings& settings = queue.record.settings;
  const bool is_same =
      settings.partitions == command.partitions && queue.record.partition == command.partition;
  // A client configures the partitions in order. So if two clients ask for different partition
  // counts, partition 0 rejects the second client. In any other partition, a mismatching count can
  // only be left over from an incomplete drop of the queue, so the count is overwritten.
  if (!is_same && command.partition == 0 && settings.partitions != 1) {
    return partition_count_fixed_error(settings.partitions);
  }
  if (!is_same && queue.live_count() + queue.counts().dead != 0) {
    return Status(Code::kPreconditionFailed,
                  "the number of partitions can change only while the queue is empty");
  }
  if (std::exchange(queue.record.is_dropping, false)) {
    mark_dirty(queue);
  }
  if (is_same) {
    return Status::success();
  }
  if (settings.partitions == 1) {
    ++partitioned_count_;
  }
  ++wake_count_;
  settings.partitions = command.partitions;
  queue.record.partition = command.partition;
  // A message's id determines its partition (id % partitions). Move the id counter so that the next
  // id belongs to this partition and is larger than all earlier ones.
  const uint64_t id_block = queue.record.last_message.value() / command.partitions;
  queue.record.last_message =
      MessageId((id_block + (id_block == 0 ? 0 : 1)) * command.partitions + command.partition);
  mark_dirty(queue);
  return Status::success();
}

Answer State::run(const Drop& command, const ApplyContext&) {
  Queue* const queue = find(command.queue);
  if (queue == nullptr) {
    return no_such_queue();
  }
  if (queue->live_count() + queue->counts().dead != 0) {
    return not_empty_error(queue->live_count(), queue->counts().dead);
  }
  if (command.is_prepare_phase) {
    queue->record.is_dropping = true;
    mark_dirty(*queue);
    return DropResult{};
  }
  if (queue->record.settings.partitions != 1) {
    --partitioned_count_;
  }
  ++wake_count_;
  erase_queue(*queue);
  return DropResult{};  // the queue's deduplication ids and fencing tokens expire on their own
}

// ---- sending ------------------------------------------------------------------------------------

Answer State::run(const Produce& command, const ApplyContext& context) {
  const MessageTotals incoming = count_new_messages(find(command.queue), command, context);
  RETURN_IF_ERROR(check_capacity(incoming.bytes));
  Queue* const queue = find_or_create(command.queue, context);
  if (queue == nullptr) {
    return too_many_queues();
  }
  RETURN_IF_ERROR(enforce_queue_limits(*queue, incoming));
  mark_dirty(*queue);
  ProduceResult produced;
  produced.messages.reserve(command.messages.size());
  for (const Produce::Message& message : command.messages) {
    produced.messages.push_back(add_message(*queue, message, context));
  }
  return produced;
}

Status State::check_capacity(size_t bytes) const {
  const bool has_capacity =
      table_.bytes() <= bytes_max_ && table_.bytes() + spilled_bytes_ + bytes <= kStoredBytesMax;
  return has_capacity ? Status::success()
                      : Status(Code::kQuotaExceeded,
                               "the queues of the group have reached their limit of bytes");
}

// Counts the messages that are not duplicates, and their bytes. `queue` is null if it does not
// exist yet.
State::MessageTotals State::count_new_messages(const Queue* queue, const Produce& produce,
                                               const ApplyContext& context) const {
  const Settings settings = queue != nullptr ? queue->record.settings : Settings();
  const bool is_dedup_enabled = settings.dedup_window > Duration();
  MessageTotals incoming;
  std::set<std::string_view> ids;
  for (const Produce::Message& message : produce.messages) {
    const bool is_duplicate =
        !message.dedup_id.empty() &&
        ((is_dedup_enabled && !ids.insert(message.dedup_id).second) ||
         (queue != nullptr && !find_duplicate(*queue, message.dedup_id, context).none()));
    if (!is_duplicate) {
      ++incoming.messages;
      incoming.bytes += message.body.size();
    }
  }
  return incoming;
}

// Checks that the new messages fit within the queue's limits. With the setting `drops_oldest`, it
// evicts old messages to make room. Produce creates a missing queue before this check. Such a queue
// has no limits, so the check passes and the creation never has to be undone.
Status State::enforce_queue_limits(Queue& queue, const MessageTotals& incoming) {
  const Settings& settings = queue.record.settings;
  const auto excess = [](uint64_t current, uint64_t added, uint64_t max) {
    return max != 0 && current + added > max ? current + added - max : 0;
  };
  uint64_t messages_over = excess(queue.live_count(), incoming.messages, settings.messages_max);
  uint64_t bytes_over = excess(queue.live_bytes, incoming.bytes, settings.bytes_max);
  std::vector<MessageId> oldest;
  const std::string prefix = prefix_of(RecordKind::kMessage, queue.record.incarnation);
  size_t scanned = 0;
  for (Table::Cursor cursor = table_.at_or_after(prefix);
       (messages_over > 0 || bytes_over > 0) && settings.drops_oldest && scanned < kDropScanMax &&
       cursor.valid() && cursor.key().starts_with(prefix);
       cursor.next(), ++scanned) {
    ParsedTableKey parsed_key;
    const bool is_valid_key = parse_key(cursor.key(), parsed_key);
    ASSERT(is_valid_key);
    if (reader_of(queue).delivery_state_of(parsed_key.id).state != MessageState::kInFlight) {
      oldest.push_back(parsed_key.id);
      messages_over -= std::min<uint64_t>(messages_over, 1);
      const uint64_t bytes =
          cursor.record().size() + parse_trusted<MessageRecord>(cursor.record()).spilled.bytes;
      bytes_over -= std::min(bytes_over, bytes);
    }
  }
  // If eviction cannot make room for all new messages, reject them and evict nothing.
  if (messages_over > 0 || bytes_over > 0) {
    return Status(Code::kResourceExhausted,
                  str_format("the queue is full: it has {} messages of {} bytes",
                             queue.live_count(), queue.live_bytes));
  }
  for (const MessageId id : oldest) {
    remove(queue, id);
  }
  queue.counts().dropped += oldest.size();
  return Status::success();
}

ProduceResult::ProducedId State::add_message(Queue& queue, const Produce::Message& message,
                                             const ApplyContext& context) {
  const Stamp now = context.at;
  const Settings& settings = queue.record.settings;
  if (const MessageId original_id = find_duplicate(queue, message.dedup_id, context);
      !original_id.none()) {
    return {original_id, false};
  }
  const Duration ttl = message.ttl != Duration() ? message.ttl : settings.ttl;
  const std::string headers = encode_headers(message.headers);
  MessageRecord stored{.priority = message.priority, .produced_at = now, .key = message.key};
  stored.expires_at = ttl == Duration() ? Stamp::never() : now + ttl;
  stored.headers = headers;
  stored.body = message.body;
  DeliveryState delivery_state;
  if (message.delay != Duration()) {
    delivery_state = {.state = MessageState::kDelayed, .deadline = now + message.delay};
  }
  const MessageId id = store_message(queue, stored, delivery_state);
  ++queue.counts().produced;
  if (!message.dedup_id.empty()) {
    store_dedup_id(queue, message.dedup_id, {id, now + settings.dedup_window, context.clock_jumps});
  }
  return {id, true};
}

MessageId State::find_duplicate(const Queue& queue, std::string_view id,
                                const ApplyContext& context) const {
  if (id.empty() || MUTANT(queue_forgets_ids)) {
    return {};
  }
  const auto record = table_.find(key_of(RecordKind::kDedup, queue.record.incarnation, id));
  const DedupRecord dedup =
      record.has_value() ? parse_trusted<DedupRecord>(*record) : DedupRecord();
  return record.has_value() && dedup.adjusted_expiry(context) > context.at ? dedup.message
                                                                           : MessageId();
}

void State::store_dedup_id(Queue& queue, std::string_view id, const DedupRecord& dedup) {
  const std::string key = key_of(RecordKind::kDedup, queue.record.incarnation, id);
  if (const auto before = table_.find(key)) {
    timers_.remove(parse_trusted<DedupRecord>(*before).expires_at, key);
  } else {
    count_dedup_or_fence(&queue, key, 1);
  }
  timers_.add(dedup.expires_at, key);
  table_.put(key, encode_record(dedup));
}

// ---- consuming ----------------------------------------------------------------------------------

Answer State::run(const Consume& command, const ApplyContext& context) {
  Queue* const queue = find(command.queue);
  std::vector<Receipt> stale_receipts;
  for (const Receipt& receipt : command.ack) {
    if (const std::optional<DeliveryState> delivery_state = resolve_receipt(queue, receipt)) {
      acknowledge(*queue, receipt.message, *delivery_state);
    } else {
      stale_receipts.push_back(receipt);
    }
  }
  ConsumeResult delivered = deliver(queue, command, context);
  delivered.stale_receipts = std::move(stale_receipts);
  if (!command.auto_ack) {
    return delivered;
  }
  const ConsumeResult& copy = *owned_result_.emplace(delivered);
  for (const MessageView& message : copy.messages) {
    acknowledge(*queue, message.id, reader_of(*queue).delivery_state_of(message.id));
  }
  return copy;
}

void State::acknowledge(Queue& queue, MessageId id, const DeliveryState& delivery_state) {
  ++queue.counts().acknowledged;
  remove(queue, id, delivery_state);
  mark_dirty(queue);
}

ConsumeResult State::deliver(Queue* queue, const Consume& command, const ApplyContext& context) {
  ConsumeResult delivered;
  if (queue == nullptr || queue->record.settings.is_paused) {
    return delivered;
  }
  const Duration lease = command.lease != Duration() ? command.lease : queue->record.settings.lease;
  delivered.queue = queue->record.incarnation;
  delivered.lease_end = context.at + lease;
  std::vector<std::pair<MessageId, DeliveryState>> leased;
  size_t bytes = 0;
  size_t expired = 0;
  while (leased.size() < command.limit && !queue->ready.empty() &&
         expired < limits::kExpireItemsMax) {
    const MessageId id = queue->ready.first().id;
    const MessageRecord message = reader_of(*queue).message_of(id);
    // The periodic removal of expired messages may be late, so check the TTL before delivery.
    if (message.expires_at <= context.at) {
      ++expired;
      remove(*queue, id);
      continue;
    }
    bytes += message.body_bytes() + message.headers.size();
    if (!leased.empty() && bytes > limits::kScanBytesMax) {
      break;
    }
    const DeliveryState before = reader_of(*queue).delivery_state_of(id);
    ++queue->counts().delivered;
    if (before.deliveries != 0) {
      ++queue->counts().redelivered;
    }
    state::TokenSource(context).raise_counter(queue->record.last_delivery);
    const DeliveryState delivery_state = {.state = MessageState::kInFlight,
                                          .deliveries = before.deliveries + 1,
                                          .delivery_number = ++queue->record.last_delivery,
                                          .deadline = delivered.lease_end};
    set_delivery_state(*queue, id, message, before, delivery_state);
    leased.emplace_back(id, delivery_state);
  }
  queue->counts().expired += expired;
  if (!leased.empty() || expired != 0) {
    mark_dirty(*queue);
    save_dirty(context);  // write now: a later write would invalidate the views built below
  }
  const QueueReader reader = reader_of(*queue);
  delivered.messages.reserve(leased.size());
  for (const auto& [id, delivery_state] : leased) {
    delivered.messages.push_back(reader.view(id, reader.message_of(id), delivery_state));
  }
  return delivered;
}

template <class Action>
Answer State::for_each_valid_receipt(std::string_view name, const std::vector<Receipt>& receipts,
                                     Action action) {
  Queue* const queue = find(name);
  ReceiptBatchResult result;
  for (const Receipt& receipt : receipts) {
    if (const std::optional<DeliveryState> delivery_state = resolve_receipt(queue, receipt)) {
      ++result.processed_count;
      action(*queue, receipt.message, *delivery_state);
    } else {
      result.stale_receipts.push_back(receipt);
    }
  }
  if (result.processed_count == 0) {
    return stale_receipt_error();
  }
  mark_dirty(*queue);
  return result;
}

Answer State::run(const Ack& command, const ApplyContext&) {
  return for_each_valid_receipt(
      command.queue, command.receipts,
      [this](Queue& queue, MessageId id, const DeliveryState& delivery_state) {
        acknowledge(queue, id, delivery_state);
      });
}

Answer State::run(const Nack& command, const ApplyContext& context) {
  return for_each_valid_receipt(
      command.queue, command.receipts,
      [&](Queue& queue, MessageId id, const DeliveryState& before) {
        DeliveryState delivery_state{.deliveries =
                                         before.deliveries - (command.undelivered ? 1 : 0)};
        if (command.delay != Duration()) {
          delivery_state.state = MessageState::kDelayed;
          delivery_state.deadline = context.at + command.delay;
        }
        if (command.undelivered) {
          set_delivery_state(queue, id, delivery_state);
        } else {
          requeue_or_dead_letter(queue, id, delivery_state, context.at);
        }
      });
}

Answer State::run(const Extend& command, const ApplyContext& context) {
  const Queue* const found = find(command.queue);
  const Duration lease = command.lease != Duration() || found == nullptr
                             ? command.lease
                             : found->record.settings.lease;
  const Stamp end = context.at + lease;
  Answer answer =
      for_each_valid_receipt(command.queue, command.receipts,
                             [&](Queue& queue, MessageId id, DeliveryState delivery_state) {
                               // An expired lease can still be extended, unless the message has
                               // been delivered again.
                               delivery_state.state = MessageState::kInFlight;
                               delivery_state.deadline = end;
                               set_delivery_state(queue, id, delivery_state);
                             });
  if (ReceiptBatchResult* const result = std::get_if<ReceiptBatchResult>(&answer)) {
    result->lease_end = end;
  }
  return answer;
}

// Runs a command that carries a fencing token. The token is recorded first, so that earlier holders
// of the lock are fenced off even if the command fails. The token is stored with the queue, so a
// missing queue is created.
Answer State::run(const Fenced& command, const ApplyContext& context) {
  const std::string_view name =
      std::visit([](const auto& fields) { return fields.queue; }, command.op);
  RETURN_IF_ERROR(check_fence_capacity(find(name), command));
  Queue* const queue = find_or_create(name, context);
  if (queue == nullptr) {
    return too_many_queues();
  }
  RETURN_IF_ERROR(check_and_advance_fence(*queue, command.fence, context));
  return std::visit([&](const auto& fields) { return run(fields, context); }, command.op);
}

// ---- administration and timers ------------------------------------------------------------------

std::vector<MessageId> State::next_id_batch(const Queue& queue, RecordKind kind, MessageId& through,
                                            bool& more) const {
  if (through.none()) {
    through = queue.record.last_message;
  }
  std::vector<MessageId> ids;
  const std::string prefix = prefix_of(kind, queue.record.incarnation);
  for (Table::Cursor cursor = table_.at_or_after(prefix);
       cursor.valid() && cursor.key().starts_with(prefix); cursor.next()) {
    ParsedTableKey parsed_key;
    const bool is_valid_key = parse_key(cursor.key(), parsed_key);
    ASSERT(is_valid_key);
    more = parsed_key.id <= through && ids.size() == limits::kExpireItemsMax;
    if (parsed_key.id > through || more) {
      break;
    }
    ids.push_back(parsed_key.id);
  }
  return ids;
}

Answer State::run(const Purge& command, const ApplyContext&) {
  Queue* const queue = find(command.queue);
  if (queue == nullptr) {
    return no_such_queue();
  }
  BulkOperationResult result{.last_message_id = command.through_id};
  const bool is_dead = command.dead;
  for (const MessageId id :
       next_id_batch(*queue, is_dead ? RecordKind::kDead : RecordKind::kMessage,
                     result.last_message_id, result.more)) {
    ++result.count;
    if (is_dead) {
      DeliveryState delivery_state;
      MessageRecord message;
      const std::string record = extract_dead_letter(*queue, id);
      (void)parse_dead_letter(record, delivery_state, message);
      remove_spilled_body(message.spilled);
    } else {
      remove(*queue, id);
    }
  }
  queue->counts().dropped += result.count;
  mark_dirty(*queue);
  return result;
}

Answer State::run(const Redrive& command, const ApplyContext& context) {
  Queue* const queue = find(command.queue);
  if (queue == nullptr) {
    return no_such_queue();
  }
  BulkOperationResult result{.last_message_id = command.through_id};
  size_t bytes = 0;  // limited, because reading bodies from disk stalls every replica
  for (const MessageId id :
       next_id_batch(*queue, RecordKind::kDead, result.last_message_id, result.more)) {
    if (bytes >= limits::kScanBytesMax) {
      result.more = true;
      break;
    }
    DeliveryState delivery_state;
    MessageRecord message;
    const std::string record = extract_dead_letter(*queue, id);
    (void)parse_dead_letter(record, delivery_state, message);
    bytes += message.body_bytes();
    reader_of(*queue).load_spilled_body(message);
    const SpillHandle before = std::exchange(message.spilled, {});
    message.produced_at = context.at;
    message.expires_at = Stamp::never();  // a redriven message has no TTL
    (void)store_message(*queue, message, {});
    remove_spilled_body(before);
    ++result.count;
  }
  mark_dirty(*queue);
  return result;
}

Answer State::run(const RunDue& command, const ApplyContext& context) {
  const Stamp through = std::min(command.through, context.at);
  const uint64_t max = effective_limit(command.limit, limits::kExpireItemsMax);
  RunDueResult result;
  for (; result.count < max && timers_.next() <= through; ++result.count) {
    fire_earliest_timer(context);
  }
  // Removals have a limit of their own, so that a steady stream of timers cannot starve them.
  const uint64_t count_max = result.count + (context.level >= kQueueRemovalLevel ? max : 0);
  for (; result.count < count_max && summary_.next_removal() <= through; ++result.count) {
    remove_first_unused();
  }
  return result;
}

// If only unused queues are due, the command must wait for their format level. It then also raises
// the level of a group that has had no command since the upgrade.
ExpiryDecision State::expiry_decision(Stamp now, const HeartbeatView&) const {
  if (timers_.next() <= now) {
    return {.command = due_command(now)};
  }
  return {.command = due_command(now),
          .retry_delay = std::min(timers_.next(), now + kUnusedQueueRetention) - now,
          .level = kQueueRemovalLevel};
}

std::string State::due_command(Stamp now) const {
  std::string command;
  (void)write_verb<Command>(RunDue{.through = now}, command);
  return command;
}

// ---- single messages ----------------------------------------------------------------------------

void State::spill_body_if_large(MessageRecord& message) {
  if (message.body.size() > kInlineBytesMax) {
    const std::string bytes = encode_spilled(message);
    message.spilled = spill_.assign_address(bytes, spill_end_);
    spill_.put(message.spilled, bytes);
    spilled_bytes_ += message.spilled.bytes;
    message.body = {};
    are_counters_dirty_ = true;
  }
}

void State::remove_spilled_body(const SpillHandle& body) {
  if (!body.none()) {
    spilled_bytes_ -= body.bytes;
    spill_.remove(body);
  }
}

MessageId State::store_message(Queue& queue, MessageRecord message,
                               const DeliveryState& delivery_state) {
  const MessageId id = queue.record.allocate_message_id();
  add_to_key_order(queue, id, message.key);
  add_to_indexes(queue, id, message, delivery_state);
  spill_body_if_large(message);
  const std::string head = encode_without_body(message);
  queue.live_bytes += head.size() + message.body_bytes();
  queue.counts().bytes += head.size() + message.body_bytes();
  table_.put(table_.locate(key_of(RecordKind::kMessage, queue.record.incarnation, id)),
             {head, message.body});
  if (!delivery_state.is_default()) {
    table_.put(key_of(RecordKind::kDeliveryState, queue.record.incarnation, id),
               encode_record(delivery_state));
  }
  return id;
}

// add_to_indexes() adds a message to the queue's counts and indexes, and remove_from_indexes()
// removes it. Neither writes to the table, so views into the table stay valid.
void State::add_to_indexes(Queue& queue, MessageId id, const MessageRecord& message,
                           const DeliveryState& delivery_state) {
  const QueueIncarnation incarnation = queue.record.incarnation;
  if (delivery_state.state == MessageState::kWaiting) {
    ++queue.counts().waiting;
    const bool is_first = message.key.empty() ||
                          *queue.ids_by_key.find(message.key)->second.begin() == id ||
                          MUTANT(queue_keys_overtake);
    if (is_first) {
      mark_ready(queue, id, message);
    }
  } else {
    ++(delivery_state.state == MessageState::kDelayed ? queue.counts().delayed
                                                      : queue.counts().in_flight);
    timers_.add(delivery_state.deadline, key_of(RecordKind::kDeliveryState, incarnation, id));
  }
  if (delivery_state.state != MessageState::kInFlight && message.expires_at != Stamp::never()) {
    timers_.add(message.expires_at, key_of(RecordKind::kMessage, incarnation, id));
  }
}

void State::remove_from_indexes(Queue& queue, MessageId id, const MessageRecord& message,
                                const DeliveryState& delivery_state) {
  const QueueIncarnation incarnation = queue.record.incarnation;
  if (delivery_state.state == MessageState::kWaiting) {
    --queue.counts().waiting;
    queue.ready.erase(delivery_key_of(message, id));
  } else {
    --(delivery_state.state == MessageState::kDelayed ? queue.counts().delayed
                                                      : queue.counts().in_flight);
    timers_.remove(delivery_state.deadline, key_of(RecordKind::kDeliveryState, incarnation, id));
  }
  if (delivery_state.state != MessageState::kInFlight && message.expires_at != Stamp::never()) {
    timers_.remove(message.expires_at, key_of(RecordKind::kMessage, incarnation, id));
  }
}

void State::mark_ready(Queue& queue, MessageId id, const MessageRecord& message) {
  if (queue.ready.empty()) {
    ++wake_count_;
  }
  queue.ready.insert(delivery_key_of(message, id));
}

void State::add_to_key_order(Queue& queue, MessageId id, std::string_view key) {
  if (!key.empty()) {
    auto key_ids = queue.ids_by_key.find(key);
    if (key_ids == queue.ids_by_key.end()) {
      key_ids = queue.ids_by_key.emplace(std::string(key), std::set<MessageId>()).first;
    }
    key_ids->second.insert(key_ids->second.end(), id);
  }
}

// Removes the message from the list of messages with the same ordering key. The next message in
// that list may become deliverable.
void State::remove_from_key_order(Queue& queue, MessageId id, std::string_view key) {
  if (key.empty()) {
    return;
  }
  const auto key_ids = queue.ids_by_key.find(key);
  key_ids->second.erase(id);
  if (key_ids->second.empty()) {
    queue.ids_by_key.erase(key_ids);
    return;
  }
  const MessageId first = *key_ids->second.begin();
  if (first > id && reader_of(queue).delivery_state_of(first).state == MessageState::kWaiting) {
    mark_ready(queue, first, reader_of(queue).message_of(first));
  }
}

void State::set_delivery_state(Queue& queue, MessageId id, const DeliveryState& delivery_state) {
  set_delivery_state(queue, id, reader_of(queue).message_of(id),
                     reader_of(queue).delivery_state_of(id), delivery_state);
}

void State::set_delivery_state(Queue& queue, MessageId id, const MessageRecord& message,
                               const DeliveryState& before, const DeliveryState& delivery_state) {
  remove_from_indexes(queue, id, message, before);
  add_to_indexes(queue, id, message, delivery_state);
  const std::string key = key_of(RecordKind::kDeliveryState, queue.record.incarnation, id);
  if (delivery_state.is_default()) {
    table_.erase(key);
  } else {
    table_.put(key, encode_record(delivery_state));
  }
}

SpillHandle State::erase_message_record(Queue& queue, MessageId id,
                                        const DeliveryState& delivery_state) {
  const std::string key = key_of(RecordKind::kMessage, queue.record.incarnation, id);
  const std::string_view record = *table_.find(key);
  const MessageRecord message = parse_trusted<MessageRecord>(record);
  const size_t bytes = record.size() + message.spilled.bytes;
  remove_from_indexes(queue, id, message, delivery_state);
  remove_from_key_order(queue, id, message.key);
  queue.live_bytes -= bytes;
  queue.counts().bytes -= bytes;
  table_.erase(key);
  if (!delivery_state.is_default()) {
    table_.erase(key_of(RecordKind::kDeliveryState, queue.record.incarnation, id));
  }
  return message.spilled;
}

std::string State::extract_dead_letter(Queue& queue, MessageId id) {
  const std::string key = key_of(RecordKind::kDead, queue.record.incarnation, id);
  std::string record(*table_.find(key));
  DeliveryState delivery_state;
  MessageRecord message;
  const bool is_valid = parse_dead_letter(record, delivery_state, message);
  ASSERT(is_valid);
  queue.counts().bytes -= record.size() + message.spilled.bytes;
  --queue.counts().dead;
  table_.erase(key);
  return record;
}

// Moves a message that has reached the delivery limit to the dead messages, where it stays until it
// is purged or redriven.
void State::move_to_dead_letters(Queue& queue, MessageId id, Stamp now) {
  const std::string message(
      *table_.find(key_of(RecordKind::kMessage, queue.record.incarnation, id)));
  const std::string dead_letter_prefix =
      encode_dead_letter_prefix(reader_of(queue).delivery_state_of(id), now);
  const SpillHandle body = erase_message_record(queue, id, reader_of(queue).delivery_state_of(id));
  ++queue.counts().dead_lettered;
  if (MUTANT(queue_forgets_the_dead)) {
    return remove_spilled_body(body);
  }
  ++queue.counts().dead;
  queue.counts().bytes += dead_letter_prefix.size() + message.size() + body.bytes;
  table_.put(table_.locate(key_of(RecordKind::kDead, queue.record.incarnation, id)),
             {dead_letter_prefix, message});
}

// Returns a message to the queue with the delivery state `delivery_state`, or moves it to the dead
// messages if it has reached the delivery limit.
void State::requeue_or_dead_letter(Queue& queue, MessageId id, const DeliveryState& delivery_state,
                                   Stamp now) {
  const uint64_t max = queue.record.settings.deliveries_max;
  set_delivery_state(queue, id, delivery_state);
  if (max != 0 && delivery_state.deliveries >= max) {
    move_to_dead_letters(queue, id, now);
  }
}

void State::fire_earliest_timer(const ApplyContext& context) {
  const std::string key(timers_.first_item());
  ParsedTableKey parsed_key;
  const bool is_valid_key = parse_key(key, parsed_key);
  ASSERT(is_valid_key);
  if (parsed_key.kind == RecordKind::kDedup) {
    const DedupRecord dedup = parse_trusted<DedupRecord>(*table_.find(key));
    // If a clock jump has postponed the end of the deduplication window, reschedule the timer.
    if (const Stamp end = dedup.adjusted_expiry(context); end > context.at) {
      timers_.remove_first();
      timers_.add(end, key);
      table_.put(key, encode_record(DedupRecord{dedup.message, end, context.clock_jumps}));
      return;
    }
  }
  if (is_dedup_or_fence(parsed_key.kind)) {
    timers_.remove_first();
    table_.erase(key);
    count_dedup_or_fence(find(parsed_key.queue), key, -1);
    return;
  }
  Queue& queue = *queues_by_incarnation_.at(parsed_key.queue);
  mark_dirty(queue);
  if (parsed_key.kind == RecordKind::kMessage) {
    ++queue.counts().expired;
    remove(queue, parsed_key.id);
    return;
  }
  // The message's delay or lease has ended. Keep its delivery number, so that the last consumer's
  // receipt stays valid until the message is delivered again.
  DeliveryState delivery_state = reader_of(queue).delivery_state_of(parsed_key.id);
  const bool was_in_flight = delivery_state.state == MessageState::kInFlight;
  delivery_state.state = MessageState::kWaiting;
  delivery_state.deadline = Stamp();
  if (was_in_flight) {
    requeue_or_dead_letter(queue, parsed_key.id, delivery_state, context.at);
  } else {
    set_delivery_state(queue, parsed_key.id, delivery_state);
  }
}

// Returns the delivery state of the message, or nothing if the receipt is stale.
std::optional<DeliveryState> State::resolve_receipt(const Queue* queue,
                                                    const Receipt& receipt) const {
  const bool is_same_queue = queue != nullptr && receipt.queue == queue->record.incarnation;
  const DeliveryState delivery_state =
      is_same_queue ? reader_of(*queue).delivery_state_of(receipt.message) : DeliveryState();
  const bool is_valid_receipt =
      !delivery_state.delivery_number.none() &&
      (delivery_state.delivery_number == receipt.delivery || MUTANT(queue_takes_stale_receipts));
  return is_valid_receipt ? std::optional(delivery_state) : std::nullopt;
}

// ---- fencing tokens of locks, and sequence numbers of writers -----------------------------------

// Checks that there is room to store the command's fencing token (a "mark"). The first token of
// each lock takes space, but consumers must be able to drain a queue even if the table is full. So
// tokens may exceed the table's size limit by an eighth. Above that, a lock's first token is
// accepted only if the command acknowledges a message, which frees space.
Status State::check_fence_capacity(const Queue* queue, const Fenced& command) const {
  if (table_.bytes() <= bytes_max_ + bytes_max_ / 8) {
    return Status::success();
  }
  const auto is_valid_receipt = [&](const Receipt& receipt) {
    return resolve_receipt(queue, receipt).has_value();
  };
  const Ack* const ack = std::get_if<Ack>(&command.op);
  const bool frees_space = ack != nullptr && std::ranges::any_of(ack->receipts, is_valid_receipt);
  const bool has_watermark =
      queue != nullptr && table_
                              .find(key_of(RecordKind::kFenceWatermark, queue->record.incarnation,
                                           watermark_name(command.fence)))
                              .has_value();
  return frees_space || has_watermark ? Status::success() : check_capacity(0);
}

Status State::check_and_advance_fence(Queue& queue, const Fence& fence,
                                      const ApplyContext& context) {
  const std::string key =
      key_of(RecordKind::kFenceWatermark, queue.record.incarnation, watermark_name(fence));
  const auto record = table_.find(key);
  const FenceWatermark before = record.has_value() ? watermark_of(*record) : FenceWatermark{};
  const Duration lifetime = queue.record.settings.fence_lifetime;
  const Result<FenceWatermark> after = check_fence(
      fence, before, context, lifetime == Duration() ? kFenceLifetimeDefault : lifetime);
  RETURN_IF_ERROR(after);
  if (*after != before) {
    if (record.has_value()) {
      timers_.remove(before.expires_at, key);
    } else {
      count_dedup_or_fence(&queue, key, 1);
    }
    timers_.add(after->expires_at, key);
    table_.put(key, encode_watermark(*after));
  }
  return Status::success();
}

Answer State::run(const ResetFence& command, const ApplyContext&) {
  Queue* const queue = find(command.queue);
  if (queue == nullptr) {
    return no_such_queue();
  }
  const std::string key = key_of(RecordKind::kFenceWatermark, queue->record.incarnation,
                                 watermark_name({command.domain, command.lock}));
  const auto record = table_.find(key);
  if (!record.has_value()) {
    return BulkOperationResult{};
  }
  timers_.remove(watermark_of(*record).expires_at, key);
  table_.erase(key);
  count_dedup_or_fence(queue, key, -1);
  return BulkOperationResult{.count = 1};
}

// A producer may number its messages, so that the queue can drop those that it sends again. Returns
// the last sequence number that a producer has sent, and when that record expires.
FenceWatermark State::writer_watermark(const Queue& queue, std::string_view writer,
                                       Stamp now) const {
  const auto record = table_.find(key_of(RecordKind::kWriter, queue.record.incarnation, writer));
  FenceWatermark watermark = record.has_value() ? watermark_of(*record) : FenceWatermark();
  if (watermark.expires_at <= now) {
    watermark.largest_token = Token();
  }
  return watermark;
}

Answer State::run(const Append& command, const ApplyContext& context) {
  const size_t count = command.bodies.size();
  const Queue* const found = find(command.queue);
  const uint64_t last =
      found == nullptr ? 0
                       : writer_watermark(*found, command.writer, context.at).largest_token.value();
  const uint64_t duplicate_count =
      last < command.first_sequence ? 0
                                    : std::min<uint64_t>(last - command.first_sequence + 1, count);
  ProduceResult result{std::vector<ProduceResult::ProducedId>(duplicate_count)};
  if (duplicate_count == count) {
    return result;
  }
  Produce new_messages{command.queue, {}};
  for (size_t at = duplicate_count; at < count; ++at) {
    new_messages.messages.push_back({.body = command.bodies[at]});
  }
  Answer answer = run(new_messages, context);
  if (const auto* const produced = std::get_if<ProduceResult>(&answer)) {
    Queue& queue = *find(command.queue);
    const std::string key = key_of(RecordKind::kWriter, queue.record.incarnation, command.writer);
    if (const Stamp end = writer_watermark(queue, command.writer, context.at).expires_at;
        end != Stamp()) {
      timers_.remove(end, key);
    } else {
      count_dedup_or_fence(&queue, key, 1);
    }
    const FenceWatermark after{Token(command.first_sequence + count - 1),
                               context.at + kFenceLifetimeDefault};
    timers_.add(after.expires_at, key);
    table_.put(key, encode_watermark(after));
    result.messages.append_range(produced->messages);
    answer = std::move(result);
  }
  return answer;
}

// ---- queries ------------------------------------------------------------------------------------

Answer State::query(const Query& query, Stamp) const {
  spill_.end_reads();
  Answer response = std::visit([this](const auto& fields) { return answer(fields); }, query);
  return spill_.is_damaged() ? Status(Code::kUnavailable,
                                      "a message cannot be read because it is corrupted on disk")
                             : std::move(response);
}

const Queue* State::find_active(std::string_view name) const {
  const Queue* const queue = find(name);
  return queue == nullptr || queue->record.is_dropping ? nullptr : queue;
}

uint64_t State::ready_count(std::string_view subject) const {
  Reader reader(subject);
  const uint64_t partitions = reader.varint();
  const std::string_view name = reader.rest();
  const Queue* const queue = find(name);
  // If the waiting consumer has an outdated partition count, report messages as ready to wake it.
  // Its command is then rejected, and is routed again with the right count.
  if (partitions_of(name) != partitions) {
    return std::numeric_limits<uint64_t>::max();
  }
  return queue == nullptr || queue->record.settings.is_paused ? 0 : queue->ready.size();
}

Answer State::answer(const Info& query) const {
  const Queue* const queue = find_active(query.queue);
  if (queue == nullptr) {
    return no_such_queue();
  }
  return reader_of(*queue).details();
}

Answer State::answer(const List& query) const {
  QueuePage page;
  for (auto at = query.after < query.prefix ? queues_.lower_bound(query.prefix)
                                            : queues_.upper_bound(query.after);
       at != queues_.end() && at->first.starts_with(query.prefix); ++at) {
    if (page.queues.size() == query.page_size()) {
      page.more = true;
      break;
    }
    if (at->second.record.is_dropping) {
      continue;
    }
    page.queues.push_back(
        {at->second.name, at->second.record.settings.is_paused, at->second.counts()});
  }
  return page;
}

Answer State::answer(const Peek& query) const {
  const Queue* const queue = find_active(query.queue);
  if (queue == nullptr) {
    return no_such_queue();
  }
  return reader_of(*queue).peek(query);
}

// Reports only this Raft group's partition of the queue. The caller (partition_router.h) merges all
// of them.
Answer State::answer(const Partitions& query) const {
  const Queue* const queue = find_active(query.queue);
  if (queue == nullptr) {
    return no_such_queue();
  }
  return PartitionList{{{.partition = queue->record.partition, .counts = queue->counts()}}};
}

Answer State::answer(const Stats&) const {
  QueueStats stats = summary_.stats();
  add_up(removed_counts_, stats.counts);
  return stats;
}

// ---- backup and restore -------------------------------------------------------------------------

Answer State::answer(const Export& query) const {
  const Queue* const queue = find_active(query.queue);
  if (queue == nullptr) {
    return no_such_queue();
  }
  return reader_of(*queue).export_page(query);
}

Answer State::run(const Restore& command, const ApplyContext& context) {
  size_t bytes = 0;
  for (const Restore::Message& message : command.messages) {
    bytes += message.body.size();
  }
  RETURN_IF_ERROR(check_capacity(bytes));
  Queue* const queue = find_or_create(command.queue, context);
  if (queue == nullptr) {
    return too_many_queues();
  }
  for (const Restore::Message& message : command.messages) {
    add_from_backup(*queue, message, context.at);
  }
  for (const Restore::DedupEntry& id : command.dedup_entries) {
    store_dedup_id(*queue, id.id,
                   {id.message_id, context.at + id.remaining_ttl, context.clock_jumps});
  }
  if (partition_of(command.last_message_id, queue->record.settings.partitions) ==
      queue->record.partition) {
    queue->record.last_message = std::max(queue->record.last_message, command.last_message_id);
  }
  mark_dirty(*queue);
  return BulkOperationResult{.count = command.messages.size()};
}

void State::add_from_backup(Queue& queue, const Restore::Message& message, Stamp now) {
  const uint64_t partitions = queue.record.settings.partitions;
  // If the id from the backup is larger than all ids so far, keep it: set the counter so that
  // allocate_message_id() returns this id next.
  if (message.message_id > queue.record.last_message &&
      partition_of(message.message_id, partitions) == queue.record.partition) {
    queue.record.last_message = message.message_id - partitions;
  }
  const std::string headers = encode_headers(message.headers);
  MessageRecord stored{.priority = message.priority,
                       .produced_at = std::max(now - message.age, Stamp()),
                       .key = message.key};
  stored.expires_at = message.ttl == Duration() ? Stamp::never() : now + message.ttl;
  stored.headers = headers;
  stored.body = message.body;
  DeliveryState delivery_state{.deliveries = message.deliveries};
  if (message.dead_for.has_value()) {
    spill_body_if_large(stored);
    const std::string record = encode_dead_letter_prefix(delivery_state, now - *message.dead_for) +
                               encode_without_body(stored);
    ++queue.counts().dead;
    queue.counts().bytes += record.size() + stored.body_bytes();
    table_.put(table_.locate(key_of(RecordKind::kDead, queue.record.incarnation,
                                    queue.record.allocate_message_id())),
               {record, stored.body});
    return;
  }
  if (message.delay != Duration()) {
    delivery_state.state = MessageState::kDelayed;
    delivery_state.deadline = now + message.delay;
  }
  (void)store_message(queue, stored, delivery_state);
}

// ---- snapshots and invariants -------------------------------------------------------------------

std::unique_ptr<SnapshotSource> State::freeze() { return snapshot_of(table_, spill_); }

void State::restore_begin() {
  table_.restore_begin();
  snapshot_parser_.clear();
  spill_.clear();
  spill_end_ = 0;
  spilled_bytes_ = 0;
  timers_.clear();
  queues_.clear();
  queues_by_incarnation_.clear();
  last_incarnation_ = {};
  partitioned_count_ = 0;
  removed_counts_ = {};
  summary_ = {};
  fences_ = {};
  changed_queues_.clear();
}

Status State::restore_piece(std::string_view piece) {
  const Status status = snapshot_parser_.parse(
      piece, [this](const SnapshotParser::Entry& entry) { return restore_entry(entry); });
  if (!status.ok()) {
    restore_begin();
  }
  return status;
}

Status State::restore_entry(const SnapshotParser::Entry& entry) {
  const auto& [table_entry, body_handle, bytes] = entry;
  RETURN_IF_ERROR(table_.restore_piece(table_entry, this));
  if (body_handle.none()) {
    return Status::success();
  }
  if (!spill_.is_valid_address(body_handle, spill_end_) || crc32c(bytes) != body_handle.checksum) {
    return Status(Code::kCorrupted, "the body of a message does not match its record");
  }
  spill_.put(body_handle, bytes, SpillStore::SpillTiming::kRestoring);
  spilled_bytes_ += body_handle.bytes;
  return Status::success();
}

Status State::restore_end() {
  Status status = snapshot_parser_.is_between_entries()
                      ? table_.restore_end()
                      : Status(Code::kCorrupted, "the snapshot of the queues is truncated");
  if (!status.ok()) {
    restore_begin();
    return status;
  }
  spill_.end_restore(spill_end_);
  changed_queues_.clear();
  for (auto& [name, queue] : queues_) {
    queue.is_changed = false;
    summary_.update(queue);
  }
  (void)summary_.drain_activity();  // the messages of a snapshot are not recent
  return status;
}

bool State::on_restored(std::string_view key, std::string_view record) {
  ParsedTableKey parsed_key;
  if (!parse_key(key, parsed_key)) {
    return false;
  }
  if (is_dedup_or_fence(parsed_key.kind)) {
    count_dedup_or_fence(find(parsed_key.queue), key, 1);
  }
  switch (parsed_key.kind) {
    case RecordKind::kCounters: {
      Reader reader(record);
      last_incarnation_ = reader.id<QueueIncarnation>();
      spill_end_ = reader.varint();
      return reader.done();
    }
    case RecordKind::kRemovedCounts: return read_value(record, removed_counts_);
    case RecordKind::kQueue: return restore_queue(parsed_key.name, record);
    case RecordKind::kMessage:
    case RecordKind::kDeliveryState:
    case RecordKind::kDead: return restore_message(parsed_key, record);
    case RecordKind::kDedup: {
      DedupRecord dedup;
      const bool is_valid = parse(record, dedup);
      timers_.add(is_valid ? dedup.expires_at : Stamp(), key);
      return is_valid;
    }
    case RecordKind::kFenceWatermark:
    case RecordKind::kWriter: {
      FenceWatermark watermark;
      const bool is_valid =
          parse_watermark(record, watermark) && watermark.expires_at != Stamp::never();
      timers_.add(is_valid ? watermark.expires_at : Stamp(), key);
      return is_valid;
    }
  }
  return false;
}

// The counts are reset, because restore_message() counts each message of the snapshot again.
bool State::restore_queue(std::string_view name, std::string_view record) {
  QueueRecord stored;
  if (!parse(record, stored) || queues_by_incarnation_.contains(stored.incarnation)) {
    return false;
  }
  const auto position = queues_.emplace(std::string(name), Queue()).first;
  Queue& queue = position->second;
  queue.name = position->first;
  queue.record = stored;
  MessageCounts& counts = queue.counts();
  counts.waiting = counts.delayed = counts.in_flight = counts.dead = counts.bytes = 0;
  queues_by_incarnation_.emplace(stored.incarnation, &queue);
  if (stored.settings.partitions != 1) {
    ++partitioned_count_;
  }
  return true;
}

bool State::restore_message(const ParsedTableKey& parsed_key, std::string_view record) {
  Queue* const found = find(parsed_key.queue);
  if (found == nullptr) {
    return false;
  }
  Queue& queue = *found;
  MessageRecord message;
  DeliveryState delivery_state;
  if (parsed_key.kind == RecordKind::kDeliveryState) {
    if (!table_.find(key_of(RecordKind::kMessage, parsed_key.queue, parsed_key.id)) ||
        !parse(record, delivery_state)) {
      return false;
    }
    // In a snapshot, a message comes before its delivery state, so it was first counted and indexed
    // as waiting. This record has its real state, so correct the counts and indexes.
    message = reader_of(queue).message_of(parsed_key.id);
    remove_from_indexes(queue, parsed_key.id, message, {});
    add_to_indexes(queue, parsed_key.id, message, delivery_state);
    return true;
  }
  const bool is_dead = parsed_key.kind == RecordKind::kDead;
  const bool is_valid =
      is_dead ? parse_dead_letter(record, delivery_state, message) : parse(record, message);
  if (!is_valid || !are_valid_headers(message.headers)) {
    return false;
  }
  const size_t bytes = record.size() + message.spilled.bytes;
  queue.counts().bytes += bytes;
  if (is_dead) {
    ++queue.counts().dead;
    return true;
  }
  queue.live_bytes += bytes;
  add_to_key_order(queue, parsed_key.id, message.key);
  add_to_indexes(queue, parsed_key.id, message, {});
  return true;
}

void State::check_invariants() const {
  table_.check_invariants();
  timers_.check_invariants();
  spill_.check_invariants();
  summary_.check_invariants(queues_);
  check_dedup_and_fence_counts();
  ASSERT(changed_queues_.empty() && queues_by_incarnation_.size() == queues_.size());
  size_t timer_count = 0;
  size_t entries = last_incarnation_.none() ? 0 : 1;
  for (Table::Cursor cursor = table_.first(); cursor.valid(); cursor.next()) {
    ParsedTableKey parsed_key;
    const bool is_valid_key = parse_key(cursor.key(), parsed_key);
    ASSERT(is_valid_key);
    if (is_dedup_or_fence(parsed_key.kind)) {
      ++timer_count;
      ++entries;
    } else if (parsed_key.kind == RecordKind::kRemovedCounts) {
      ++entries;
    }
  }
  size_t partitioned = 0;
  for (const auto& [name, queue] : queues_) {
    check_queue(queue);
    if (queue.record.settings.partitions != 1) {
      ++partitioned;
    }
    entries += 1 + queue.live_count() + queue.counts().dead;
    timer_count += queue.counts().delayed + queue.counts().in_flight;
  }
  size_t delivery_states = 0;
  uint64_t spilled = 0;
  for (Table::Cursor cursor = table_.first(); cursor.valid(); cursor.next()) {
    ParsedTableKey parsed_key;
    (void)parse_key(cursor.key(), parsed_key);
    spilled += spilled_body_of(cursor.key(), cursor.record()).bytes;
    if (parsed_key.kind == RecordKind::kDeliveryState) {
      ++delivery_states;
    }
    if (parsed_key.kind == RecordKind::kMessage) {
      const Queue& queue = *queues_by_incarnation_.at(parsed_key.queue);
      const bool expires = reader_of(queue).message_of(parsed_key.id).expires_at != Stamp::never();
      if (expires &&
          reader_of(queue).delivery_state_of(parsed_key.id).state != MessageState::kInFlight) {
        ++timer_count;
      }
    }
  }
  ASSERT(table_.size() == entries + delivery_states);
  ASSERT(timers_.size() == timer_count && partitioned_count_ == partitioned &&
         spilled_bytes_ == spilled);
}

void State::check_dedup_and_fence_counts() const {
  std::map<QueueIncarnation, uint64_t> counts;
  FenceTotals fences;
  for (Table::Cursor cursor = table_.first(); cursor.valid(); cursor.next()) {
    ParsedTableKey parsed_key;
    if (parse_key(cursor.key(), parsed_key) && is_dedup_or_fence(parsed_key.kind)) {
      ++counts[parsed_key.queue];
    }
    if (parsed_key.kind == RecordKind::kFenceWatermark) {
      fences.count_record(cursor.key(), 1);
    }
  }
  ASSERT(fences == fences_);
  for (const auto& [name, queue] : queues_) {
    ASSERT(queue.dedup_and_fence_count == counts[queue.record.incarnation]);
  }
}

void State::check_queue(const Queue& queue) const {
  ASSERT(queues_by_incarnation_.at(queue.record.incarnation) == &queue &&
         queue.record.incarnation <= last_incarnation_);
  ASSERT(table_.find(queue_key(queue.name)) == encode_record(queue.record));
  ReadySet expected_ready;
  std::map<std::string_view, MessageId> first_id_by_key;
  uint64_t keyed_count = 0;
  uint64_t live_count = 0;
  const std::string prefix = prefix_of(RecordKind::kMessage, queue.record.incarnation);
  for (Table::Cursor cursor = table_.at_or_after(prefix);
       cursor.valid() && cursor.key().starts_with(prefix); cursor.next(), ++live_count) {
    ParsedTableKey parsed_key;
    (void)parse_key(cursor.key(), parsed_key);
    const MessageRecord message = parse_trusted<MessageRecord>(cursor.record());
    const DeliveryState delivery_state = reader_of(queue).delivery_state_of(parsed_key.id);
    const bool is_first =
        message.key.empty() || first_id_by_key.emplace(message.key, parsed_key.id).second;
    if (!message.key.empty()) {
      ++keyed_count;
    }
    if (is_first && delivery_state.state == MessageState::kWaiting) {
      expected_ready.insert(delivery_key_of(message, parsed_key.id));
    }
    ASSERT(is_first || delivery_state.state != MessageState::kInFlight,
           "only the oldest message with a given key may be in flight");
    ASSERT(delivery_state.delivery_number <= queue.record.last_delivery);
  }
  ASSERT(expected_ready == queue.ready && live_count == queue.live_count());
  ASSERT(partition_of(queue.record.last_message, queue.record.settings.partitions) ==
         queue.record.partition);
  for (const auto& [key, key_ids] : queue.ids_by_key) {
    ASSERT(!key_ids.empty() && first_id_by_key.at(key) == *key_ids.begin());
    keyed_count -= key_ids.size();
  }
  ASSERT(keyed_count == 0);
}

size_t State::memory_bytes() const {
  return table_.memory_bytes() + timers_.memory_bytes() + spill_.memory_bytes() +
         summary_.memory_bytes();
}

}  // namespace quorate::service::queue
