// SPDX-License-Identifier: Apache-2.0
#include "service/queue/state.h"

#include <algorithm>
#include <optional>
#include <set>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"

namespace quorate::service::queue {
namespace {

// A full queue looks at this many messages to find the oldest that may go. If all of them are in
// flight, it refuses the new message.
constexpr size_t kDropScanMax = limits::kBatchItemsMax;

// With the bodies that may be in files: it must fit a snapshot.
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

// Its sender believes that the queue has one partition: not known of others, which say theirs.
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
  Answer answer = std::visit(
      [&](const auto& fields) -> Answer {
        if (partitioned_ != 0 && partitions_of(undivided(fields)) != 1) {
          return Repartitioned{undivided(fields), partitions_of(undivided(fields))};
        }
        return run(fields, context);
      },
      command);
  save_touched();
  if (spill_.is_damaged()) {  // the process ends, and other replicas go on
    return Status(Code::kUnknownOutcome, "a message cannot be read: its disk has damaged it");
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
  return Configured{is_new};
}

// ---- partitions ---------------------------------------------------------------------------------

uint64_t State::partitions_of(std::string_view name) const {
  const Queue* const queue = find(name);
  return queue == nullptr ? 1 : queue->record.settings.partitions;
}

// Partitions come from Configure alone: a message must not make one of a queue that was removed.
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
    return Dropped{};  // by a try before this one
  }
  if (configures) {
    RETURN_IF_ERROR(become_partition(*queue, command));
  }
  if (queue == nullptr || queue->record.partition != command.partition ||
      queue->record.settings.partitions != command.partitions) {
    return Repartitioned{name, queue == nullptr ? 0 : queue->record.settings.partitions};
  }
  if (queue->record.is_leaving && !std::holds_alternative<Drop>(command.op)) {
    return Status(Code::kUnavailable, "the queue is being removed");
  }
  Answer answer = std::visit([&](const auto& fields) { return run(fields, context); }, command.op);
  if (Configured* const configured = std::get_if<Configured>(&answer)) {
    configured->created = is_new;
  }
  return answer;
}

Status State::become_partition(Queue& queue, const Partitioned& command) {
  Settings& settings = queue.record.settings;
  const bool is_same =
      settings.partitions == command.partitions && queue.record.partition == command.partition;
  // The first partition decides: of two clients that choose different numbers, one is refused
  // there. What the other groups have is then left over from a removal that did not come to its
  // end.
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
  partitioned_ += settings.partitions == 1 ? 1 : 0;
  ++wake_count_;
  settings.partitions = command.partitions;
  queue.record.partition = command.partition;
  // The next number must be larger than all that the queue has assigned.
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
    return Dropped{};
  }
  partitioned_ -= queue->record.settings.partitions == 1 ? 0 : 1;
  ++wake_count_;
  table_.erase(queue_key(queue->name));
  numbers_.erase(queue->record.number);
  queues_.erase(queues_.find(command.queue));
  return Dropped{};  // ids and marks go when their time is over
}

// ---- sending ------------------------------------------------------------------------------------

Answer State::run(const Produce& command, const ApplyContext& context) {
  const Load load = load_of(find(command.queue), command, context);
  RETURN_IF_ERROR(check_room(load.bytes));
  Queue* const queue = find_or_make(command.queue);
  if (queue == nullptr) {
    return too_many_queues();
  }
  RETURN_IF_ERROR(make_room(*queue, load));
  touch(*queue);
  Produced produced;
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

// The load of the messages that are new; `queue` is null if there is no such queue yet.
State::Load State::load_of(const Queue* queue, const Produce& produce,
                           const ApplyContext& context) const {
  const Settings settings = queue != nullptr ? queue->record.settings : Settings();
  const bool remembers = settings.dedup_window > Duration();
  Load load;
  std::set<std::string_view> ids;
  for (const Produce::Message& message : produce.messages) {
    const bool is_known = !message.dedup.empty() &&
                          ((remembers && !ids.insert(message.dedup).second) ||
                           (queue != nullptr && !known(*queue, message.dedup, context).none()));
    load.messages += is_known ? 0 : 1;
    load.bytes += is_known ? 0 : message.body.size();
  }
  return load;
}

// Only a queue that has a limit is ever full, and such a queue was there before.
Status State::make_room(Queue& queue, const Load& load) {
  const Settings& settings = queue.record.settings;
  const auto over = [](uint64_t now, uint64_t more, uint64_t max) {
    return max != 0 && now + more > max ? now + more - max : 0;
  };
  uint64_t messages_over = over(queue.living(), load.messages, settings.messages_max);
  uint64_t bytes_over = over(queue.living_bytes, load.bytes, settings.bytes_max);
  std::vector<MessageId> oldest;
  const std::string prefix = prefix_of(Kind::kMessage, queue.record.number);
  size_t scanned = 0;
  for (Table::Cursor at = table_.at_or_after(prefix);
       (messages_over > 0 || bytes_over > 0) && settings.drops_oldest && scanned < kDropScanMax &&
       at.valid() && at.key().starts_with(prefix);
       at.next(), ++scanned) {
    KeyParts parts;
    const bool is_key = parse_key(at.key(), parts);
    ASSERT(is_key);
    if (course_of(queue, parts.id).state != MessageState::kInFlight) {
      oldest.push_back(parts.id);
      messages_over -= std::min<uint64_t>(messages_over, 1);
      const uint64_t bytes = at.record().size() + parsed<Stored>(at.record()).spilled.bytes;
      bytes_over -= std::min(bytes_over, bytes);
    }
  }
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

Produced::Place State::add_message(Queue& queue, const Produce::Message& message,
                                   const ApplyContext& context) {
  const Stamp at = context.at;
  const Settings& settings = queue.record.settings;
  if (const MessageId before = known(queue, message.dedup, context); !before.none()) {
    return {before, false};
  }
  const Duration ttl = message.ttl != Duration() ? message.ttl : settings.ttl;
  const std::string headers = encode_headers(message.headers);
  Stored stored{.priority = message.priority, .produced_at = at, .key = message.key};
  stored.expires_at = ttl == Duration() ? Stamp::never() : at + ttl;
  stored.headers = headers;
  stored.body = message.body;
  Course course;
  if (message.delay != Duration()) {
    course = {.state = MessageState::kDelayed, .until = at + message.delay};
  }
  const MessageId id = add(queue, stored, course);
  ++queue.counts().produced;
  if (!message.dedup.empty()) {
    remember(queue, message.dedup, {id, at + settings.dedup_window, context.leapt});
  }
  return {id, true};
}

MessageId State::known(const Queue& queue, std::string_view id, const ApplyContext& context) const {
  if (id.empty() || MUTANT(queue_forgets_ids)) {
    return {};
  }
  const auto record = table_.find(key_of(Kind::kDedup, queue.record.number, id));
  const DedupRecord dedup = record.has_value() ? parsed<DedupRecord>(*record) : DedupRecord();
  return record.has_value() && dedup.end_at(context) > context.at ? dedup.message : MessageId();
}

void State::remember(const Queue& queue, std::string_view id, const DedupRecord& dedup) {
  const std::string key = key_of(Kind::kDedup, queue.record.number, id);
  if (const auto before = table_.find(key)) {
    due_.remove(parsed<DedupRecord>(*before).end, key);
  }
  due_.add(dedup.end, key);
  table_.put(key, encoded(dedup));
}

// ---- consuming ----------------------------------------------------------------------------------

Answer State::run(const Consume& command, const ApplyContext& context) {
  Queue* const queue = find(command.queue);
  Delivered delivered;
  if (queue == nullptr || queue->record.settings.is_paused) {
    return delivered;
  }
  const Duration lease = command.lease != Duration() ? command.lease : queue->record.settings.lease;
  delivered.queue = queue->record.number;
  delivered.lease_end = context.at + lease;
  std::vector<std::pair<MessageId, Course>> taken;
  size_t bytes = 0;
  size_t expired = 0;
  while (taken.size() < command.limit && !queue->turns.empty() &&
         expired < limits::kExpireItemsMax) {
    const MessageId id = queue->turns.first().id;
    const Stored message = message_of(*queue, id);
    if (message.expires_at <= context.at) {
      ++expired;
      remove(*queue, id);
      continue;
    }
    bytes += message.body_bytes() + message.headers.size();
    if (!taken.empty() && bytes > limits::kScanBytesMax) {
      break;
    }
    const Course before = course_of(*queue, id);
    ++queue->counts().delivered;
    queue->counts().redelivered += before.deliveries == 0 ? 0 : 1;
    const Course course = {.state = MessageState::kInFlight,
                           .deliveries = before.deliveries + 1,
                           .delivery = ++queue->record.last_delivery,
                           .until = delivered.lease_end};
    change(*queue, id, message, before, course);
    taken.emplace_back(id, course);
  }
  queue->counts().expired += expired;
  if (!taken.empty() || expired != 0) {
    touch(*queue);
    save_touched();  // the views below are of the table as it stays
  }
  delivered.messages.reserve(taken.size());
  for (const auto& [id, course] : taken) {
    delivered.messages.push_back(view(id, message_of(*queue, id), course));
  }
  return delivered;
}

template <class Action>
Answer State::settle_all(std::string_view name, const std::vector<Receipt>& receipts,
                         Action action) {
  Queue* const queue = find(name);
  Settled settled;
  for (const Receipt& receipt : receipts) {
    if (const std::optional<Course> course = course_by(queue, receipt)) {
      ++settled.done;
      action(*queue, receipt.message, *course);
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
                    [this](Queue& queue, MessageId id, const Course& course) {
                      ++queue.counts().acknowledged;
                      remove(queue, id, course);
                    });
}

Answer State::run(const Nack& command, const ApplyContext& context) {
  return settle_all(
      command.queue, command.receipts, [&](Queue& queue, MessageId id, const Course& before) {
        Course course{.deliveries = before.deliveries - (command.unheard ? 1 : 0)};
        if (command.delay != Duration()) {
          course.state = MessageState::kDelayed;
          course.until = context.at + command.delay;
        }
        command.unheard ? change(queue, id, course) : give_back(queue, id, course, context.at);
      });
}

Answer State::run(const Extend& command, const ApplyContext& context) {
  const Queue* const found = find(command.queue);
  const Duration lease = command.lease != Duration() || found == nullptr
                             ? command.lease
                             : found->record.settings.lease;
  const Stamp end = context.at + lease;
  Answer answer =
      settle_all(command.queue, command.receipts, [&](Queue& queue, MessageId id, Course course) {
        course.state = MessageState::kInFlight;
        course.until = end;
        change(queue, id, course);
      });
  if (Settled* const settled = std::get_if<Settled>(&answer)) {
    settled->lease_end = end;
  }
  return answer;
}

// The token counts as seen before the command is looked at: its holder is the newest, whatever
// becomes of what he asks for. So the queue has to be there.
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

// ---- what people do, and time -------------------------------------------------------------------

std::vector<MessageId> State::first_of(const Queue& queue, Kind kind, MessageId& through,
                                       bool& more) const {
  through = through.none() ? queue.record.last_message : through;
  std::vector<MessageId> ids;
  const std::string prefix = prefix_of(kind, queue.record.number);
  for (Table::Cursor at = table_.at_or_after(prefix); at.valid() && at.key().starts_with(prefix);
       at.next()) {
    KeyParts parts;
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
  Moved moved{.through = command.through};
  const bool is_dead = command.dead;
  for (const MessageId id :
       first_of(*queue, is_dead ? Kind::kDead : Kind::kMessage, moved.through, moved.more)) {
    ++moved.count;
    if (is_dead) {
      Course course;
      Stored message;
      const std::string record = take_out_dead(*queue, id);
      (void)parse_dead(record, course, message);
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
  Moved moved{.through = command.through};
  size_t bytes = 0;  // that were read and written again, on every replica at once
  for (const MessageId id : first_of(*queue, Kind::kDead, moved.through, moved.more)) {
    if (bytes >= limits::kScanBytesMax) {
      moved.more = true;
      break;
    }
    Course course;
    Stored message;
    const std::string record = take_out_dead(*queue, id);
    (void)parse_dead(record, course, message);
    bytes += message.body_bytes();
    fetch(message);
    const Spilled before = std::exchange(message.spilled, {});
    message.produced_at = context.at;
    message.expires_at = Stamp::never();  // somebody wants it to be done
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
  Ran ran;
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

}  // namespace quorate::service::queue
