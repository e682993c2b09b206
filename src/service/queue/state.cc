// SPDX-License-Identifier: Apache-2.0
#include "service/queue/state.h"

#include <algorithm>
#include <limits>
#include <optional>
#include <set>
#include <utility>

#include "base/assert.h"
#include "base/crc.h"
#include "base/limits.h"
#include "base/mutant.h"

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

Status stale() {
  return Status(Code::kLeaseLost,
                "the receipt is stale: the message was returned, delivered again or removed");
}

template <class T>
void set_if(const std::optional<T>& from, T& to) {
  to = from.value_or(to);
}

}  // namespace

// A command for a partitioned queue must be wrapped in Partitioned, or apply() rejects it. For that
// check, this returns the queue name of an unwrapped command, and "" for Partitioned and RunDue.
template <class Fields>
std::string_view undivided(const Fields& fields) {
  if constexpr (std::same_as<Fields, Fenced>) {
    return std::visit([](const auto& guarded) { return guarded.queue; }, fields.op);
  } else if constexpr (requires { fields.queue; }) {
    return fields.queue;
  } else {
    return {};
  }
}

Answer State::apply(const Command& command, const ApplyContext& context) {
  spill_.end_reads();
  removed_.reset();
  Answer answer = std::visit(
      [&](const auto& fields) -> Answer {
        if (partitioned_ != 0 && partitions_of(undivided(fields)) != 1) {
          return PartitionMismatch{undivided(fields), partitions_of(undivided(fields))};
        }
        return run(fields, context);
      },
      command);
  save_touched();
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

Queue* State::find_or_make(std::string_view name) {
  if (Queue* const found = find(name)) {
    return found;
  }
  if (queues_.size() >= limits::kQueuesMax) {
    return nullptr;
  }
  const auto place = queues_.emplace(std::string(name), Queue()).first;
  Queue& queue = place->second;
  queue.name = place->first;
  queue.record.number = ++last_number_;
  numbers_.emplace(queue.record.number, &queue);
  has_new_numbers_ = true;
  touch(queue);
  return &queue;
}

void State::touch(Queue& queue) {
  if (!std::exchange(queue.is_touched, true)) {
    touched_.push_back(&queue);
  }
}

void State::save_touched() {
  if (std::exchange(has_new_numbers_, false)) {
    std::string numbers;
    Writer writer(numbers);
    writer.id(last_number_);
    writer.varint(spill_end_);
    table_.put(numbers_key(), numbers);
  }
  for (Queue* const queue : touched_) {
    queue->is_touched = false;
    table_.put(queue_key(queue->name), encoded(queue->record));
  }
  touched_.clear();
}

Answer State::run(const Configure& command, const ApplyContext&) {
  const bool is_new = find(command.queue) == nullptr;
  Queue* const queue = find_or_make(command.queue);
  if (queue == nullptr) {
    return too_many_queues();
  }
  Settings& settings = queue->record.settings;
  set_if(command.lease, settings.lease);
  set_if(command.deliveries_max, settings.deliveries_max);
  set_if(command.ttl, settings.ttl);
  set_if(command.dedup_window, settings.dedup_window);
  set_if(command.messages_max, settings.messages_max);
  set_if(command.bytes_max, settings.bytes_max);
  set_if(command.drops_oldest, settings.drops_oldest);
  set_if(command.paused, settings.is_paused);
  touch(*queue);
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
  const bool configures = std::holds_alternative<Configure>(command.op);
  const bool is_new = find(name) == nullptr;
  Queue* const queue = configures ? find_or_make(name) : find(name);
  if (queue == nullptr && configures) {
    return too_many_queues();
  }
  if (queue == nullptr && std::holds_alternative<Drop>(command.op)) {
    return DropResult{};  // an earlier attempt has dropped this partition
  }
  if (configures) {
    RETURN_IF_ERROR(become_partition(*queue, command));
  }
  if (queue == nullptr || queue->record.partition != command.partition ||
      queue->record.settings.partitions != command.partitions) {
    return PartitionMismatch{name, queue == nullptr ? 0 : queue->record.settings.partitions};
  }
  if (queue->record.is_leaving && !std::holds_alternative<Drop>(command.op)) {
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
    return has_partitions(settings.partitions);
  }
  if (!is_same && queue.living() + queue.counts().dead != 0) {
    return Status(Code::kPreconditionFailed,
                  "the number of partitions can change only while the queue is empty");
  }
  if (std::exchange(queue.record.is_leaving, false)) {
    touch(queue);
  }
  if (is_same) {
    return Status::success();
  }
  if (settings.partitions == 1) {
    ++partitioned_;
  }
  ++wake_count_;
  settings.partitions = command.partitions;
  queue.record.partition = command.partition;
  // A message's id determines its partition (id % partitions). Move the id counter so that the next
  // id belongs to this partition and is larger than all earlier ones.
  const uint64_t rounds = queue.record.last_message.value() / command.partitions;
  queue.record.last_message =
      MessageId((rounds + (rounds == 0 ? 0 : 1)) * command.partitions + command.partition);
  touch(queue);
  return Status::success();
}

Answer State::run(const Drop& command, const ApplyContext&) {
  Queue* const queue = find(command.queue);
  if (queue == nullptr) {
    return no_such_queue();
  }
  if (queue->living() + queue->counts().dead != 0) {
    return not_empty(queue->living(), queue->counts().dead);
  }
  if (command.prepares) {
    queue->record.is_leaving = true;
    touch(*queue);
    return DropResult{};
  }
  if (queue->record.settings.partitions != 1) {
    --partitioned_;
  }
  ++wake_count_;
  table_.erase(queue_key(queue->name));
  numbers_.erase(queue->record.number);
  queues_.erase(queues_.find(command.queue));
  return DropResult{};  // the queue's deduplication ids and fencing tokens expire on their own
}

// ---- sending ------------------------------------------------------------------------------------

Answer State::run(const Produce& command, const ApplyContext& context) {
  const MessageTotals load = load_of(find(command.queue), command, context);
  RETURN_IF_ERROR(check_room(load.bytes));
  Queue* const queue = find_or_make(command.queue);
  if (queue == nullptr) {
    return too_many_queues();
  }
  RETURN_IF_ERROR(make_room(*queue, load));
  touch(*queue);
  ProduceResult produced;
  produced.messages.reserve(command.messages.size());
  for (const Produce::Message& message : command.messages) {
    produced.messages.push_back(add_message(*queue, message, context));
  }
  return produced;
}

Status State::check_room(size_t bytes) const {
  const bool has_room =
      table_.bytes() <= bytes_max_ && table_.bytes() + spilled_bytes_ + bytes <= kStoredBytesMax;
  return has_room ? Status::success()
                  : Status(Code::kQuotaExceeded,
                           "the queues of the group have reached their limit of bytes");
}

// Counts the messages that are not duplicates, and their bytes. `queue` is null if it does not
// exist yet.
State::MessageTotals State::load_of(const Queue* queue, const Produce& produce,
                                    const ApplyContext& context) const {
  const Settings settings = queue != nullptr ? queue->record.settings : Settings();
  const bool remembers = settings.dedup_window > Duration();
  MessageTotals load;
  std::set<std::string_view> ids;
  for (const Produce::Message& message : produce.messages) {
    const bool is_known = !message.dedup.empty() &&
                          ((remembers && !ids.insert(message.dedup).second) ||
                           (queue != nullptr && !known(*queue, message.dedup, context).none()));
    if (!is_known) {
      ++load.messages;
      load.bytes += message.body.size();
    }
  }
  return load;
}

// Checks that the new messages fit within the queue's limits. With the setting `drops_oldest`, it
// evicts old messages to make room. Produce creates a missing queue before this check. Such a queue
// has no limits, so the check passes and the creation never has to be undone.
Status State::make_room(Queue& queue, const MessageTotals& load) {
  const Settings& settings = queue.record.settings;
  const auto over = [](uint64_t now, uint64_t more, uint64_t max) {
    return max != 0 && now + more > max ? now + more - max : 0;
  };
  uint64_t messages_over = over(queue.living(), load.messages, settings.messages_max);
  uint64_t bytes_over = over(queue.living_bytes, load.bytes, settings.bytes_max);
  std::vector<MessageId> oldest;
  const std::string prefix = prefix_of(RecordKind::kMessage, queue.record.number);
  size_t scanned = 0;
  for (Table::Cursor at = table_.at_or_after(prefix);
       (messages_over > 0 || bytes_over > 0) && settings.drops_oldest && scanned < kDropScanMax &&
       at.valid() && at.key().starts_with(prefix);
       at.next(), ++scanned) {
    ParsedTableKey parts;
    const bool is_key = parse_key(at.key(), parts);
    ASSERT(is_key);
    if (reader_of(queue).delivery_state_of(parts.id).state != MessageState::kInFlight) {
      oldest.push_back(parts.id);
      messages_over -= std::min<uint64_t>(messages_over, 1);
      const uint64_t bytes = at.record().size() + parsed<MessageRecord>(at.record()).spilled.bytes;
      bytes_over -= std::min(bytes_over, bytes);
    }
  }
  // If eviction cannot make room for all new messages, reject them and evict nothing.
  if (messages_over > 0 || bytes_over > 0) {
    return Status(Code::kResourceExhausted, "the queue is full: it has " +
                                                std::to_string(queue.living()) + " messages of " +
                                                std::to_string(queue.living_bytes) + " bytes");
  }
  for (const MessageId id : oldest) {
    remove(queue, id);
  }
  queue.counts().dropped += oldest.size();
  return Status::success();
}

ProduceResult::ProducedId State::add_message(Queue& queue, const Produce::Message& message,
                                             const ApplyContext& context) {
  const Stamp at = context.at;
  const Settings& settings = queue.record.settings;
  if (const MessageId before = known(queue, message.dedup, context); !before.none()) {
    return {before, false};
  }
  const Duration ttl = message.ttl != Duration() ? message.ttl : settings.ttl;
  const std::string headers = encode_headers(message.headers);
  MessageRecord stored{.priority = message.priority, .produced_at = at, .key = message.key};
  stored.expires_at = ttl == Duration() ? Stamp::never() : at + ttl;
  stored.headers = headers;
  stored.body = message.body;
  DeliveryState delivery_state;
  if (message.delay != Duration()) {
    delivery_state = {.state = MessageState::kDelayed, .until = at + message.delay};
  }
  const MessageId id = add(queue, stored, delivery_state);
  ++queue.counts().produced;
  if (!message.dedup.empty()) {
    remember(queue, message.dedup, {id, at + settings.dedup_window, context.clock_jumps});
  }
  return {id, true};
}

MessageId State::known(const Queue& queue, std::string_view id, const ApplyContext& context) const {
  if (id.empty() || MUTANT(queue_forgets_ids)) {
    return {};
  }
  const auto record = table_.find(key_of(RecordKind::kDedup, queue.record.number, id));
  const DedupRecord dedup = record.has_value() ? parsed<DedupRecord>(*record) : DedupRecord();
  return record.has_value() && dedup.end_at(context) > context.at ? dedup.message : MessageId();
}

void State::remember(const Queue& queue, std::string_view id, const DedupRecord& dedup) {
  const std::string key = key_of(RecordKind::kDedup, queue.record.number, id);
  if (const auto before = table_.find(key)) {
    due_.remove(parsed<DedupRecord>(*before).end, key);
  }
  due_.add(dedup.end, key);
  table_.put(key, encoded(dedup));
}

// ---- consuming ----------------------------------------------------------------------------------

Answer State::run(const Consume& command, const ApplyContext& context) {
  Queue* const queue = find(command.queue);
  std::vector<Receipt> stale_receipts;
  for (const Receipt& receipt : command.ack) {
    if (const std::optional<DeliveryState> delivery_state = delivery_state_by(queue, receipt)) {
      acknowledge(*queue, receipt.message, *delivery_state);
    } else {
      stale_receipts.push_back(receipt);
    }
  }
  ConsumeResult delivered = deliver(queue, command, context);
  delivered.stale = std::move(stale_receipts);
  if (!command.removes) {
    return delivered;
  }
  const ConsumeResult& copy = *removed_.emplace(delivered);
  for (const MessageView& message : copy.messages) {
    acknowledge(*queue, message.id, reader_of(*queue).delivery_state_of(message.id));
  }
  return copy;
}

void State::acknowledge(Queue& queue, MessageId id, const DeliveryState& delivery_state) {
  ++queue.counts().acknowledged;
  remove(queue, id, delivery_state);
  touch(queue);
}

ConsumeResult State::deliver(Queue* queue, const Consume& command, const ApplyContext& context) {
  ConsumeResult delivered;
  if (queue == nullptr || queue->record.settings.is_paused) {
    return delivered;
  }
  const Duration lease = command.lease != Duration() ? command.lease : queue->record.settings.lease;
  delivered.queue = queue->record.number;
  delivered.lease_end = context.at + lease;
  std::vector<std::pair<MessageId, DeliveryState>> taken;
  size_t bytes = 0;
  size_t expired = 0;
  while (taken.size() < command.limit && !queue->turns.empty() &&
         expired < limits::kExpireItemsMax) {
    const MessageId id = queue->turns.first().id;
    const MessageRecord message = reader_of(*queue).message_of(id);
    // The periodic removal of expired messages may be late, so check the TTL before delivery.
    if (message.expires_at <= context.at) {
      ++expired;
      remove(*queue, id);
      continue;
    }
    bytes += message.body_bytes() + message.headers.size();
    if (!taken.empty() && bytes > limits::kScanBytesMax) {
      break;
    }
    const DeliveryState before = reader_of(*queue).delivery_state_of(id);
    ++queue->counts().delivered;
    if (before.deliveries != 0) {
      ++queue->counts().redelivered;
    }
    // A cluster restored from a backup numbers deliveries from token_floor on, so that a receipt
    // from the old cluster cannot match a new delivery.
    queue->record.last_delivery =
        std::max(queue->record.last_delivery, DeliveryNumber(context.token_floor));
    const DeliveryState delivery_state = {.state = MessageState::kInFlight,
                                          .deliveries = before.deliveries + 1,
                                          .delivery = ++queue->record.last_delivery,
                                          .until = delivered.lease_end};
    change(*queue, id, message, before, delivery_state);
    taken.emplace_back(id, delivery_state);
  }
  queue->counts().expired += expired;
  if (!taken.empty() || expired != 0) {
    touch(*queue);
    save_touched();  // write now: a later write would invalidate the views built below
  }
  const QueueReader reader = reader_of(*queue);
  delivered.messages.reserve(taken.size());
  for (const auto& [id, delivery_state] : taken) {
    delivered.messages.push_back(reader.view(id, reader.message_of(id), delivery_state));
  }
  return delivered;
}

template <class Action>
Answer State::settle_all(std::string_view name, const std::vector<Receipt>& receipts,
                         Action action) {
  Queue* const queue = find(name);
  SettleResult settled;
  for (const Receipt& receipt : receipts) {
    if (const std::optional<DeliveryState> delivery_state = delivery_state_by(queue, receipt)) {
      ++settled.done;
      action(*queue, receipt.message, *delivery_state);
    } else {
      settled.stale.push_back(receipt);
    }
  }
  if (settled.done == 0) {
    return stale();
  }
  touch(*queue);
  return settled;
}

Answer State::run(const Ack& command, const ApplyContext&) {
  return settle_all(command.queue, command.receipts,
                    [this](Queue& queue, MessageId id, const DeliveryState& delivery_state) {
                      acknowledge(queue, id, delivery_state);
                    });
}

Answer State::run(const Nack& command, const ApplyContext& context) {
  return settle_all(command.queue, command.receipts,
                    [&](Queue& queue, MessageId id, const DeliveryState& before) {
                      DeliveryState delivery_state{.deliveries = before.deliveries -
                                                                 (command.undelivered ? 1 : 0)};
                      if (command.delay != Duration()) {
                        delivery_state.state = MessageState::kDelayed;
                        delivery_state.until = context.at + command.delay;
                      }
                      if (command.undelivered) {
                        change(queue, id, delivery_state);
                      } else {
                        give_back(queue, id, delivery_state, context.at);
                      }
                    });
}

Answer State::run(const Extend& command, const ApplyContext& context) {
  const Queue* const found = find(command.queue);
  const Duration lease = command.lease != Duration() || found == nullptr
                             ? command.lease
                             : found->record.settings.lease;
  const Stamp end = context.at + lease;
  Answer answer = settle_all(command.queue, command.receipts,
                             [&](Queue& queue, MessageId id, DeliveryState delivery_state) {
                               // An expired lease can still be extended, unless the message has
                               // been delivered again.
                               delivery_state.state = MessageState::kInFlight;
                               delivery_state.until = end;
                               change(queue, id, delivery_state);
                             });
  if (SettleResult* const settled = std::get_if<SettleResult>(&answer)) {
    settled->lease_end = end;
  }
  return answer;
}

// Runs a command that carries a fencing token. The token is recorded first, so that earlier holders
// of the lock are fenced off even if the command fails. The token is stored with the queue, so a
// missing queue is created.
Answer State::run(const Fenced& command, const ApplyContext& context) {
  const std::string_view name =
      std::visit([](const auto& fields) { return fields.queue; }, command.op);
  RETURN_IF_ERROR(check_mark(find(name), command));
  Queue* const queue = find_or_make(name);
  if (queue == nullptr) {
    return too_many_queues();
  }
  RETURN_IF_ERROR(pass_fence(*queue, command.fence, context.at));
  return std::visit([&](const auto& fields) { return run(fields, context); }, command.op);
}

// ---- administration and timers ------------------------------------------------------------------

std::vector<MessageId> State::first_of(const Queue& queue, RecordKind kind, MessageId& through,
                                       bool& more) const {
  if (through.none()) {
    through = queue.record.last_message;
  }
  std::vector<MessageId> ids;
  const std::string prefix = prefix_of(kind, queue.record.number);
  for (Table::Cursor at = table_.at_or_after(prefix); at.valid() && at.key().starts_with(prefix);
       at.next()) {
    ParsedTableKey parts;
    const bool is_key = parse_key(at.key(), parts);
    ASSERT(is_key);
    more = parts.id <= through && ids.size() == limits::kExpireItemsMax;
    if (parts.id > through || more) {
      break;
    }
    ids.push_back(parts.id);
  }
  return ids;
}

Answer State::run(const Purge& command, const ApplyContext&) {
  Queue* const queue = find(command.queue);
  if (queue == nullptr) {
    return no_such_queue();
  }
  BulkOperationResult moved{.through = command.through};
  const bool is_dead = command.dead;
  for (const MessageId id : first_of(*queue, is_dead ? RecordKind::kDead : RecordKind::kMessage,
                                     moved.through, moved.more)) {
    ++moved.count;
    if (is_dead) {
      DeliveryState delivery_state;
      MessageRecord message;
      const std::string record = take_out_dead(*queue, id);
      (void)parse_dead(record, delivery_state, message);
      remove_body(message.spilled);
    } else {
      remove(*queue, id);
    }
  }
  queue->counts().dropped += moved.count;
  touch(*queue);
  return moved;
}

Answer State::run(const Redrive& command, const ApplyContext& context) {
  Queue* const queue = find(command.queue);
  if (queue == nullptr) {
    return no_such_queue();
  }
  BulkOperationResult moved{.through = command.through};
  size_t bytes = 0;  // limited, because reading bodies from disk stalls every replica
  for (const MessageId id : first_of(*queue, RecordKind::kDead, moved.through, moved.more)) {
    if (bytes >= limits::kScanBytesMax) {
      moved.more = true;
      break;
    }
    DeliveryState delivery_state;
    MessageRecord message;
    const std::string record = take_out_dead(*queue, id);
    (void)parse_dead(record, delivery_state, message);
    bytes += message.body_bytes();
    reader_of(*queue).fetch(message);
    const SpillHandle before = std::exchange(message.spilled, {});
    message.produced_at = context.at;
    message.expires_at = Stamp::never();  // a redriven message has no TTL
    (void)add(*queue, message, {});
    remove_body(before);
    ++moved.count;
  }
  touch(*queue);
  return moved;
}

Answer State::run(const RunDue& command, const ApplyContext& context) {
  const Stamp through = std::min(command.through, context.at);
  const uint64_t max = bounded(command.limit, limits::kExpireItemsMax);
  RunDueResult ran;
  for (; ran.count < max && due_.next() <= through; ++ran.count) {
    run_first_due(context);
  }
  return ran;
}

std::string State::due_command(Stamp now) const {
  std::string command;
  (void)write_verb<Command>(RunDue{.through = now}, command);
  return command;
}

// ---- single messages ----------------------------------------------------------------------------

void State::store_body(MessageRecord& message) {
  if (message.body.size() > kInlineBytesMax) {
    const std::string bytes = encode_spilled(message);
    message.spilled = spill_.place(bytes, spill_end_);
    spill_.put(message.spilled, bytes);
    spilled_bytes_ += message.spilled.bytes;
    message.body = {};
    has_new_numbers_ = true;
  }
}

void State::remove_body(const SpillHandle& body) {
  if (!body.none()) {
    spilled_bytes_ -= body.bytes;
    spill_.remove(body);
  }
}

MessageId State::add(Queue& queue, MessageRecord message, const DeliveryState& delivery_state) {
  const MessageId id = queue.record.take_number();
  stand_in_line(queue, id, message.key);
  enter(queue, id, message, delivery_state);
  store_body(message);
  const std::string head = encode_head(message);
  queue.living_bytes += head.size() + message.body_bytes();
  queue.counts().bytes += head.size() + message.body_bytes();
  table_.put(table_.locate(key_of(RecordKind::kMessage, queue.record.number, id)),
             {head, message.body});
  if (!delivery_state.is_fresh()) {
    table_.put(key_of(RecordKind::kDeliveryState, queue.record.number, id),
               encoded(delivery_state));
  }
  return id;
}

// enter() adds a message to the queue's counts and indexes, and leave() removes it. Neither writes
// to the table, so views into the table stay valid.
void State::enter(Queue& queue, MessageId id, const MessageRecord& message,
                  const DeliveryState& delivery_state) {
  const QueueIncarnation number = queue.record.number;
  if (delivery_state.state == MessageState::kWaiting) {
    ++queue.counts().waiting;
    const bool is_first = message.key.empty() ||
                          *queue.lines.find(message.key)->second.begin() == id ||
                          MUTANT(queue_keys_overtake);
    if (is_first) {
      take_turn(queue, id, message);
    }
  } else {
    ++(delivery_state.state == MessageState::kDelayed ? queue.counts().delayed
                                                      : queue.counts().in_flight);
    due_.add(delivery_state.until, key_of(RecordKind::kDeliveryState, number, id));
  }
  if (delivery_state.state != MessageState::kInFlight && message.expires_at != Stamp::never()) {
    due_.add(message.expires_at, key_of(RecordKind::kMessage, number, id));
  }
}

void State::leave(Queue& queue, MessageId id, const MessageRecord& message,
                  const DeliveryState& delivery_state) {
  const QueueIncarnation number = queue.record.number;
  if (delivery_state.state == MessageState::kWaiting) {
    --queue.counts().waiting;
    queue.turns.erase(turn_of(message, id));
  } else {
    --(delivery_state.state == MessageState::kDelayed ? queue.counts().delayed
                                                      : queue.counts().in_flight);
    due_.remove(delivery_state.until, key_of(RecordKind::kDeliveryState, number, id));
  }
  if (delivery_state.state != MessageState::kInFlight && message.expires_at != Stamp::never()) {
    due_.remove(message.expires_at, key_of(RecordKind::kMessage, number, id));
  }
}

void State::take_turn(Queue& queue, MessageId id, const MessageRecord& message) {
  if (queue.turns.empty()) {
    ++wake_count_;
  }
  queue.turns.insert(turn_of(message, id));
}

void State::stand_in_line(Queue& queue, MessageId id, std::string_view key) {
  if (!key.empty()) {
    auto line = queue.lines.find(key);
    if (line == queue.lines.end()) {
      line = queue.lines.emplace(std::string(key), std::set<MessageId>()).first;
    }
    line->second.insert(line->second.end(), id);
  }
}

// Removes the message from the list of messages with the same ordering key. The next message in
// that list may become deliverable.
void State::leave_line(Queue& queue, MessageId id, std::string_view key) {
  if (key.empty()) {
    return;
  }
  const auto line = queue.lines.find(key);
  line->second.erase(id);
  if (line->second.empty()) {
    queue.lines.erase(line);
    return;
  }
  const MessageId first = *line->second.begin();
  if (first > id && reader_of(queue).delivery_state_of(first).state == MessageState::kWaiting) {
    take_turn(queue, first, reader_of(queue).message_of(first));
  }
}

void State::change(Queue& queue, MessageId id, const DeliveryState& delivery_state) {
  change(queue, id, reader_of(queue).message_of(id), reader_of(queue).delivery_state_of(id),
         delivery_state);
}

void State::change(Queue& queue, MessageId id, const MessageRecord& message,
                   const DeliveryState& before, const DeliveryState& delivery_state) {
  leave(queue, id, message, before);
  enter(queue, id, message, delivery_state);
  const std::string key = key_of(RecordKind::kDeliveryState, queue.record.number, id);
  if (delivery_state.is_fresh()) {
    table_.erase(key);
  } else {
    table_.put(key, encoded(delivery_state));
  }
}

SpillHandle State::take_out(Queue& queue, MessageId id, const DeliveryState& delivery_state) {
  const std::string key = key_of(RecordKind::kMessage, queue.record.number, id);
  const std::string_view record = *table_.find(key);
  const MessageRecord message = parsed<MessageRecord>(record);
  const size_t bytes = record.size() + message.spilled.bytes;
  leave(queue, id, message, delivery_state);
  leave_line(queue, id, message.key);
  queue.living_bytes -= bytes;
  queue.counts().bytes -= bytes;
  table_.erase(key);
  if (!delivery_state.is_fresh()) {
    table_.erase(key_of(RecordKind::kDeliveryState, queue.record.number, id));
  }
  return message.spilled;
}

std::string State::take_out_dead(Queue& queue, MessageId id) {
  const std::string key = key_of(RecordKind::kDead, queue.record.number, id);
  std::string record(*table_.find(key));
  DeliveryState delivery_state;
  MessageRecord message;
  const bool is_whole = parse_dead(record, delivery_state, message);
  ASSERT(is_whole);
  queue.counts().bytes -= record.size() + message.spilled.bytes;
  --queue.counts().dead;
  table_.erase(key);
  return record;
}

// Moves a message that has reached the delivery limit to the dead messages, where it stays until it
// is purged or redriven.
void State::move_to_dead_letters(Queue& queue, MessageId id, Stamp at) {
  const std::string message(*table_.find(key_of(RecordKind::kMessage, queue.record.number, id)));
  const std::string death = encode_death(reader_of(queue).delivery_state_of(id), at);
  const SpillHandle body = take_out(queue, id, reader_of(queue).delivery_state_of(id));
  ++queue.counts().died;
  if (MUTANT(queue_forgets_the_dead)) {
    return remove_body(body);
  }
  ++queue.counts().dead;
  queue.counts().bytes += death.size() + message.size() + body.bytes;
  table_.put(table_.locate(key_of(RecordKind::kDead, queue.record.number, id)), {death, message});
}

// Returns a message to the queue with the delivery state `delivery_state`, or moves it to the dead
// messages if it has reached the delivery limit.
void State::give_back(Queue& queue, MessageId id, const DeliveryState& delivery_state, Stamp at) {
  const uint64_t max = queue.record.settings.deliveries_max;
  change(queue, id, delivery_state);
  if (max != 0 && delivery_state.deliveries >= max) {
    move_to_dead_letters(queue, id, at);
  }
}

void State::run_first_due(const ApplyContext& context) {
  const std::string key(due_.first_item());
  ParsedTableKey parts;
  const bool is_key = parse_key(key, parts);
  ASSERT(is_key);
  if (parts.kind == RecordKind::kDedup) {
    const DedupRecord dedup = parsed<DedupRecord>(*table_.find(key));
    // If a clock jump has postponed the end of the deduplication window, reschedule the timer.
    if (const Stamp end = dedup.end_at(context); end > context.at) {
      due_.remove_first();
      due_.add(end, key);
      table_.put(key, encoded(DedupRecord{dedup.message, end, context.clock_jumps}));
      return;
    }
  }
  if (is_memory(parts.kind)) {
    due_.remove_first();
    table_.erase(key);
    return;
  }
  Queue& queue = *numbers_.at(parts.queue);
  touch(queue);
  if (parts.kind == RecordKind::kMessage) {
    ++queue.counts().expired;
    remove(queue, parts.id);
    return;
  }
  // The message's delay or lease has ended. Keep its delivery number, so that the last consumer's
  // receipt stays valid until the message is delivered again.
  DeliveryState delivery_state = reader_of(queue).delivery_state_of(parts.id);
  const bool was_in_flight = delivery_state.state == MessageState::kInFlight;
  delivery_state.state = MessageState::kWaiting;
  delivery_state.until = Stamp();
  if (was_in_flight) {
    give_back(queue, parts.id, delivery_state, context.at);
  } else {
    change(queue, parts.id, delivery_state);
  }
}

// Returns the delivery state of the message, or nothing if the receipt is stale.
std::optional<DeliveryState> State::delivery_state_by(const Queue* queue,
                                                      const Receipt& receipt) const {
  const bool is_here = queue != nullptr && receipt.queue == queue->record.number;
  const DeliveryState delivery_state =
      is_here ? reader_of(*queue).delivery_state_of(receipt.message) : DeliveryState();
  const bool is_good =
      !delivery_state.delivery.none() &&
      (delivery_state.delivery == receipt.delivery || MUTANT(queue_takes_stale_receipts));
  return is_good ? std::optional(delivery_state) : std::nullopt;
}

// ---- fencing tokens of locks, and sequence numbers of writers -----------------------------------

// Checks that there is room to store the command's fencing token (a "mark"). The first token of
// each lock takes space, but consumers must be able to drain a queue even if the table is full. So
// tokens may exceed the table's size limit by an eighth. Above that, a lock's first token is
// accepted only if the command acknowledges a message, which frees space.
Status State::check_mark(const Queue* queue, const Fenced& command) const {
  if (table_.bytes() <= bytes_max_ + bytes_max_ / 8) {
    return Status::success();
  }
  const auto is_good = [&](const Receipt& receipt) {
    return delivery_state_by(queue, receipt).has_value();
  };
  const Ack* const ack = std::get_if<Ack>(&command.op);
  const bool frees =
      ack != nullptr && std::any_of(ack->receipts.begin(), ack->receipts.end(), is_good);
  const bool is_marked =
      queue != nullptr &&
      table_.find(key_of(RecordKind::kMark, queue->record.number, mark_name(command.fence)))
          .has_value();
  return frees || is_marked ? Status::success() : check_room(0);
}

Status State::pass_fence(const Queue& queue, const Fence& fence, Stamp at) {
  const std::string key = key_of(RecordKind::kMark, queue.record.number, mark_name(fence));
  const auto record = table_.find(key);
  const FenceWatermark before = record.has_value() ? mark_of(*record) : FenceWatermark{};
  const Result<FenceWatermark> after = pass(fence, before, at);
  RETURN_IF_ERROR(after);
  if (*after != before) {
    if (record.has_value()) {
      due_.remove(before.end, key);
    }
    due_.add(after->end, key);
    table_.put(key, encode_mark(*after));
  }
  return Status::success();
}

Answer State::run(const ResetFence& command, const ApplyContext&) {
  const Queue* const queue = find(command.queue);
  if (queue == nullptr) {
    return no_such_queue();
  }
  const std::string key =
      key_of(RecordKind::kMark, queue->record.number, mark_name({command.domain, command.lock}));
  const auto record = table_.find(key);
  if (!record.has_value()) {
    return BulkOperationResult{};
  }
  due_.remove(mark_of(*record).end, key);
  table_.erase(key);
  return BulkOperationResult{.count = 1};
}

// A producer may number its messages, so that the queue can drop those that it sends again. Returns
// the last sequence number that a producer has sent, and when that record expires.
FenceWatermark State::mark_of_writer(const Queue& queue, std::string_view writer, Stamp at) const {
  const auto record = table_.find(key_of(RecordKind::kWriter, queue.record.number, writer));
  FenceWatermark mark = record.has_value() ? mark_of(*record) : FenceWatermark();
  if (mark.end <= at) {
    mark.largest = Token();
  }
  return mark;
}

Answer State::run(const Append& command, const ApplyContext& context) {
  const size_t count = command.bodies.size();
  const Queue* const found = find(command.queue);
  const uint64_t last =
      found == nullptr ? 0 : mark_of_writer(*found, command.writer, context.at).largest.value();
  const uint64_t known =
      last < command.first ? 0 : std::min<uint64_t>(last - command.first + 1, count);
  ProduceResult all{std::vector<ProduceResult::ProducedId>(known)};
  if (known == count) {
    return all;
  }
  Produce rest{command.queue, {}};
  for (size_t at = known; at < count; ++at) {
    rest.messages.push_back({.body = command.bodies[at]});
  }
  Answer answer = run(rest, context);
  if (const auto* const produced = std::get_if<ProduceResult>(&answer)) {
    const Queue& queue = *find(command.queue);
    const std::string key = key_of(RecordKind::kWriter, queue.record.number, command.writer);
    if (const Stamp end = mark_of_writer(queue, command.writer, context.at).end; end != Stamp()) {
      due_.remove(end, key);
    }
    const FenceWatermark after{Token(command.first + count - 1), context.at + kFenceKept};
    due_.add(after.end, key);
    table_.put(key, encode_mark(after));
    all.messages.insert(all.messages.end(), produced->messages.begin(), produced->messages.end());
    answer = std::move(all);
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

const Queue* State::find_staying(std::string_view name) const {
  const Queue* const queue = find(name);
  return queue == nullptr || queue->record.is_leaving ? nullptr : queue;
}

uint64_t State::ready(std::string_view subject) const {
  Reader reader(subject);
  const uint64_t partitions = reader.varint();
  const std::string_view name = reader.rest();
  const Queue* const queue = find(name);
  // If the waiting consumer has an outdated partition count, report messages as ready to wake it.
  // Its command is then rejected, and is routed again with the right count.
  if (partitions_of(name) != partitions) {
    return std::numeric_limits<uint64_t>::max();
  }
  return queue == nullptr || queue->record.settings.is_paused ? 0 : queue->turns.size();
}

Answer State::answer(const Info& query) const {
  const Queue* const queue = find_staying(query.queue);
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
    if (at->second.record.is_leaving) {
      continue;
    }
    page.queues.push_back(
        {at->second.name, at->second.record.settings.is_paused, at->second.counts()});
  }
  return page;
}

Answer State::answer(const Peek& query) const {
  const Queue* const queue = find_staying(query.queue);
  if (queue == nullptr) {
    return no_such_queue();
  }
  return reader_of(*queue).peek(query);
}

// Reports only this Raft group's partition of the queue. The caller (partition_router.h) merges all
// of them.
Answer State::answer(const Partitions& query) const {
  const Queue* const queue = find_staying(query.queue);
  if (queue == nullptr) {
    return no_such_queue();
  }
  return PartitionList{{{.partition = queue->record.partition, .counts = queue->counts()}}};
}

Answer State::answer(const Stats&) const {
  QueueStats usage;
  for (const auto& [name, queue] : queues_) {
    if (queue.record.partition == 0) {
      ++usage.queues;
    }
    add_up(queue.counts(), usage.counts);
  }
  return usage;
}

// ---- backup and restore -------------------------------------------------------------------------

Answer State::answer(const Export& query) const {
  const Queue* const queue = find_staying(query.queue);
  if (queue == nullptr) {
    return no_such_queue();
  }
  return reader_of(*queue).copy(query);
}

Answer State::run(const Restore& command, const ApplyContext& context) {
  size_t bytes = 0;
  for (const Restore::Message& message : command.messages) {
    bytes += message.body.size();
  }
  RETURN_IF_ERROR(check_room(bytes));
  Queue* const queue = find_or_make(command.queue);
  if (queue == nullptr) {
    return too_many_queues();
  }
  for (const Restore::Message& message : command.messages) {
    put_back(*queue, message, context.at);
  }
  for (const Restore::DedupEntry& id : command.ids) {
    remember(*queue, id.id, {id.number, context.at + id.left, context.clock_jumps});
  }
  if (partition_of(command.through, queue->record.settings.partitions) == queue->record.partition) {
    queue->record.last_message = std::max(queue->record.last_message, command.through);
  }
  touch(*queue);
  return BulkOperationResult{.count = command.messages.size()};
}

void State::put_back(Queue& queue, const Restore::Message& message, Stamp at) {
  const uint64_t partitions = queue.record.settings.partitions;
  // If the id from the backup is larger than all ids so far, keep it: set the counter so that
  // take_number() returns this id next.
  if (message.number > queue.record.last_message &&
      partition_of(message.number, partitions) == queue.record.partition) {
    queue.record.last_message = message.number - partitions;
  }
  const std::string headers = encode_headers(message.headers);
  MessageRecord stored{.priority = message.priority,
                       .produced_at = std::max(at - message.age, Stamp()),
                       .key = message.key};
  stored.expires_at = message.ttl == Duration() ? Stamp::never() : at + message.ttl;
  stored.headers = headers;
  stored.body = message.body;
  DeliveryState delivery_state{.deliveries = message.deliveries};
  if (message.dead_for.has_value()) {
    store_body(stored);
    const std::string record =
        encode_death(delivery_state, at - *message.dead_for) + encode_head(stored);
    ++queue.counts().dead;
    queue.counts().bytes += record.size() + stored.body_bytes();
    table_.put(
        table_.locate(key_of(RecordKind::kDead, queue.record.number, queue.record.take_number())),
        {record, stored.body});
    return;
  }
  if (message.delay != Duration()) {
    delivery_state.state = MessageState::kDelayed;
    delivery_state.until = at + message.delay;
  }
  (void)add(queue, stored, delivery_state);
}

// ---- snapshots and invariants -------------------------------------------------------------------

std::unique_ptr<SnapshotSource> State::freeze() { return snapshot_of(table_, spill_); }

void State::restore_begin() {
  table_.restore_begin();
  snapshot_.clear();
  spill_.clear();
  spill_end_ = 0;
  spilled_bytes_ = 0;
  due_.clear();
  queues_.clear();
  numbers_.clear();
  last_number_ = {};
  partitioned_ = 0;
}

Status State::restore_piece(std::string_view piece) {
  const Status status = snapshot_.parse(
      piece, [this](const SnapshotParser::Entry& entry) { return restore_entry(entry); });
  if (!status.ok()) {
    restore_begin();
  }
  return status;
}

Status State::restore_entry(const SnapshotParser::Entry& entry) {
  const auto& [table_entry, body, bytes] = entry;
  RETURN_IF_ERROR(table_.restore_piece(table_entry, this));
  if (body.none()) {
    return Status::success();
  }
  if (!spill_.is_place(body, spill_end_) || crc32c(bytes) != body.checksum) {
    return Status(Code::kCorrupted, "the body of a message does not match its record");
  }
  spill_.put(body, bytes, SpillStore::SpillTiming::kRestoring);
  spilled_bytes_ += body.bytes;
  return Status::success();
}

Status State::restore_end() {
  Status status = snapshot_.is_between_entries()
                      ? table_.restore_end()
                      : Status(Code::kCorrupted, "the snapshot of the queues is truncated");
  if (status.ok()) {
    spill_.end_restore(spill_end_);
  } else {
    restore_begin();
  }
  return status;
}

bool State::on_restored(std::string_view key, std::string_view record) {
  ParsedTableKey parts;
  if (!parse_key(key, parts)) {
    return false;
  }
  switch (parts.kind) {
    case RecordKind::kNumbers: {
      Reader reader(record);
      last_number_ = reader.id<QueueIncarnation>();
      spill_end_ = reader.varint();
      return reader.done();
    }
    case RecordKind::kQueue: return restore_queue(parts.name, record);
    case RecordKind::kMessage:
    case RecordKind::kDeliveryState:
    case RecordKind::kDead: return restore_message(parts, record);
    case RecordKind::kDedup: {
      DedupRecord dedup;
      const bool is_whole = parse(record, dedup);
      due_.add(is_whole ? dedup.end : Stamp(), key);
      return is_whole;
    }
    case RecordKind::kMark:
    case RecordKind::kWriter: {
      FenceWatermark mark;
      const bool is_whole = parse_mark(record, mark) && mark.end != Stamp::never();
      due_.add(is_whole ? mark.end : Stamp(), key);
      return is_whole;
    }
  }
  return false;
}

// The counts are reset, because restore_message() counts each message of the snapshot again.
bool State::restore_queue(std::string_view name, std::string_view record) {
  QueueRecord stored;
  if (!parse(record, stored) || numbers_.contains(stored.number)) {
    return false;
  }
  const auto place = queues_.emplace(std::string(name), Queue()).first;
  Queue& queue = place->second;
  queue.name = place->first;
  queue.record = stored;
  MessageCounts& counts = queue.counts();
  counts.waiting = counts.delayed = counts.in_flight = counts.dead = counts.bytes = 0;
  numbers_.emplace(stored.number, &queue);
  if (stored.settings.partitions != 1) {
    ++partitioned_;
  }
  return true;
}

bool State::restore_message(const ParsedTableKey& parts, std::string_view record) {
  const auto found = numbers_.find(parts.queue);
  if (found == numbers_.end()) {
    return false;
  }
  Queue& queue = *found->second;
  MessageRecord message;
  DeliveryState delivery_state;
  if (parts.kind == RecordKind::kDeliveryState) {
    if (!table_.find(key_of(RecordKind::kMessage, parts.queue, parts.id)) ||
        !parse(record, delivery_state)) {
      return false;
    }
    // In a snapshot, a message comes before its delivery state, so it was first counted and indexed
    // as waiting. This record has its real state, so correct the counts and indexes.
    message = reader_of(queue).message_of(parts.id);
    leave(queue, parts.id, message, {});
    enter(queue, parts.id, message, delivery_state);
    return true;
  }
  const bool is_dead = parts.kind == RecordKind::kDead;
  const bool is_whole =
      is_dead ? parse_dead(record, delivery_state, message) : parse(record, message);
  if (!is_whole || !are_headers(message.headers)) {
    return false;
  }
  const size_t bytes = record.size() + message.spilled.bytes;
  queue.counts().bytes += bytes;
  if (is_dead) {
    ++queue.counts().dead;
    return true;
  }
  queue.living_bytes += bytes;
  stand_in_line(queue, parts.id, message.key);
  enter(queue, parts.id, message, {});
  return true;
}

void State::check_invariants() const {
  table_.check_invariants();
  due_.check_invariants();
  spill_.check_invariants();
  ASSERT(touched_.empty() && numbers_.size() == queues_.size());
  size_t due = 0;
  size_t entries = last_number_.none() ? 0 : 1;
  for (Table::Cursor at = table_.first(); at.valid(); at.next()) {
    ParsedTableKey parts;
    const bool is_key = parse_key(at.key(), parts);
    ASSERT(is_key);
    if (is_memory(parts.kind)) {
      ++due;
      ++entries;
    }
  }
  size_t partitioned = 0;
  for (const auto& [name, queue] : queues_) {
    check_queue(queue);
    if (queue.record.settings.partitions != 1) {
      ++partitioned;
    }
    entries += 1 + queue.living() + queue.counts().dead;
    due += queue.counts().delayed + queue.counts().in_flight;
  }
  size_t courses = 0;
  uint64_t spilled = 0;
  for (Table::Cursor at = table_.first(); at.valid(); at.next()) {
    ParsedTableKey parts;
    (void)parse_key(at.key(), parts);
    spilled += body_of(at.key(), at.record()).bytes;
    if (parts.kind == RecordKind::kDeliveryState) {
      ++courses;
    }
    if (parts.kind == RecordKind::kMessage) {
      const Queue& queue = *numbers_.at(parts.queue);
      const bool expires = reader_of(queue).message_of(parts.id).expires_at != Stamp::never();
      if (expires &&
          reader_of(queue).delivery_state_of(parts.id).state != MessageState::kInFlight) {
        ++due;
      }
    }
  }
  ASSERT(table_.size() == entries + courses);
  ASSERT(due_.size() == due && partitioned_ == partitioned && spilled_bytes_ == spilled);
}

void State::check_queue(const Queue& queue) const {
  ASSERT(numbers_.at(queue.record.number) == &queue && queue.record.number <= last_number_);
  ASSERT(table_.find(queue_key(queue.name)) == encoded(queue.record));
  ReadySet turns;
  std::map<std::string_view, MessageId> firsts;
  uint64_t in_lines = 0;
  uint64_t living = 0;
  const std::string prefix = prefix_of(RecordKind::kMessage, queue.record.number);
  for (Table::Cursor at = table_.at_or_after(prefix); at.valid() && at.key().starts_with(prefix);
       at.next(), ++living) {
    ParsedTableKey parts;
    (void)parse_key(at.key(), parts);
    const MessageRecord message = parsed<MessageRecord>(at.record());
    const DeliveryState delivery_state = reader_of(queue).delivery_state_of(parts.id);
    const bool is_first = message.key.empty() || firsts.emplace(message.key, parts.id).second;
    if (!message.key.empty()) {
      ++in_lines;
    }
    if (is_first && delivery_state.state == MessageState::kWaiting) {
      turns.insert(turn_of(message, parts.id));
    }
    ASSERT(is_first || delivery_state.state != MessageState::kInFlight,
           "only the oldest message with a given key may be in flight");
    ASSERT(delivery_state.delivery <= queue.record.last_delivery);
  }
  ASSERT(turns == queue.turns && living == queue.living());
  ASSERT(partition_of(queue.record.last_message, queue.record.settings.partitions) ==
         queue.record.partition);
  for (const auto& [key, line] : queue.lines) {
    ASSERT(!line.empty() && firsts.at(key) == *line.begin());
    in_lines -= line.size();
  }
  ASSERT(in_lines == 0);
}

// Returns an estimate; kNodeBytes is the assumed overhead of one map or set node.
size_t State::memory_bytes() const {
  constexpr size_t kNodeBytes = 48;
  size_t bytes = table_.memory_bytes() + due_.memory_bytes() + spill_.memory_bytes();
  for (const auto& [name, queue] : queues_) {
    bytes += sizeof(Queue) + name.size() + 2 * kNodeBytes + queue.turns.memory_bytes() +
             queue.lines.size() * (sizeof(std::set<MessageId>) + 2 * kNodeBytes);
  }
  return bytes;
}

}  // namespace quorate::service::queue
