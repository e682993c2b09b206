// SPDX-License-Identifier: Apache-2.0
// One message: its place among the others, how far it has come, and its end.
#include <algorithm>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "service/queue/state.h"

namespace quorate::service::queue {

Stored State::message_of(const Queue& queue, MessageId id) const {
  const auto record = table_.find(key_of(Kind::kMessage, queue.record.number, id));
  ASSERT(record.has_value());
  return parsed<Stored>(*record);
}

Course State::course_of(const Queue& queue, MessageId id) const {
  const auto record = table_.find(key_of(Kind::kCourse, queue.record.number, id));
  return record.has_value() ? parsed<Course>(*record) : Course();
}

void State::fetch(Stored& message) const {
  if (!message.spilled.none()) {
    decode_spilled(spill_.read(message.spilled), message);
  }
}

MessageView State::view(MessageId id, Stored message, const Course& course) const {
  fetch(message);
  return view_of(id, message, course);
}

void State::store_body(Stored& message) {
  if (message.body.size() > kInlineBytesMax) {
    const std::string bytes = encode_spilled(message);
    message.spilled = spill_.place(bytes, spill_end_);
    spill_.put(message.spilled, bytes);
    spilled_bytes_ += message.spilled.bytes;
    message.body = {};
    has_new_numbers_ = true;
  }
}

void State::remove_body(const Spilled& body) {
  if (!body.none()) {
    spilled_bytes_ -= body.bytes;
    spill_.remove(body);
  }
}

MessageId State::add(Queue& queue, Stored message, const Course& course) {
  const MessageId id = queue.record.take_number();
  stand_in_line(queue, id, message.key);
  enter(queue, id, message, course);
  store_body(message);
  const std::string head = encode_head(message);
  queue.living_bytes += head.size() + message.body_bytes();
  queue.counts().bytes += head.size() + message.body_bytes();
  table_.put(table_.locate(key_of(Kind::kMessage, queue.record.number, id)), {head, message.body});
  if (!course.is_fresh()) {
    table_.put(key_of(Kind::kCourse, queue.record.number, id), encoded(course));
  }
  return id;
}

// These two change only what is derived, so views of the table outlive them.
void State::enter(Queue& queue, MessageId id, const Stored& message, const Course& course) {
  const QueueNumber number = queue.record.number;
  if (course.state == MessageState::kWaiting) {
    ++queue.counts().waiting;
    const bool is_first = message.key.empty() ||
                          *queue.lines.find(message.key)->second.begin() == id ||
                          MUTANT(queue_keys_overtake);
    if (is_first) {
      take_turn(queue, id, message);
    }
  } else {
    ++(course.state == MessageState::kDelayed ? queue.counts().delayed : queue.counts().in_flight);
    due_.add(course.until, key_of(Kind::kCourse, number, id));
  }
  if (course.state != MessageState::kInFlight && message.expires_at != Stamp::never()) {
    due_.add(message.expires_at, key_of(Kind::kMessage, number, id));
  }
}

void State::leave(Queue& queue, MessageId id, const Stored& message, const Course& course) {
  const QueueNumber number = queue.record.number;
  if (course.state == MessageState::kWaiting) {
    --queue.counts().waiting;
    queue.turns.erase(turn_of(message, id));
  } else {
    --(course.state == MessageState::kDelayed ? queue.counts().delayed : queue.counts().in_flight);
    due_.remove(course.until, key_of(Kind::kCourse, number, id));
  }
  if (course.state != MessageState::kInFlight && message.expires_at != Stamp::never()) {
    due_.remove(message.expires_at, key_of(Kind::kMessage, number, id));
  }
}

void State::take_turn(Queue& queue, MessageId id, const Stored& message) {
  wake_count_ += queue.turns.empty() ? 1 : 0;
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

// The message behind it may be first now.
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
  if (first > id && course_of(queue, first).state == MessageState::kWaiting) {
    take_turn(queue, first, message_of(queue, first));
  }
}

void State::change(Queue& queue, MessageId id, const Course& course) {
  change(queue, id, message_of(queue, id), course_of(queue, id), course);
}

void State::change(Queue& queue, MessageId id, const Stored& message, const Course& before,
                   const Course& course) {
  leave(queue, id, message, before);
  enter(queue, id, message, course);
  const std::string key = key_of(Kind::kCourse, queue.record.number, id);
  if (course.is_fresh()) {
    table_.erase(key);
  } else {
    table_.put(key, encoded(course));
  }
}

Spilled State::take_out(Queue& queue, MessageId id, const Course& course) {
  const std::string key = key_of(Kind::kMessage, queue.record.number, id);
  const std::string_view record = *table_.find(key);
  const Stored message = parsed<Stored>(record);
  const size_t bytes = record.size() + message.spilled.bytes;
  leave(queue, id, message, course);
  leave_line(queue, id, message.key);
  queue.living_bytes -= bytes;
  queue.counts().bytes -= bytes;
  table_.erase(key);
  if (!course.is_fresh()) {
    table_.erase(key_of(Kind::kCourse, queue.record.number, id));
  }
  return message.spilled;
}

std::string State::take_out_dead(Queue& queue, MessageId id) {
  const std::string key = key_of(Kind::kDead, queue.record.number, id);
  std::string record(*table_.find(key));
  Course course;
  Stored message;
  const bool is_whole = parse_dead(record, course, message);
  ASSERT(is_whole);
  queue.counts().bytes -= record.size() + message.spilled.bytes;
  --queue.counts().dead;
  table_.erase(key);
  return record;
}

// The message was delivered as often as allowed. Dead messages stay until an operator handles them.
void State::bury(Queue& queue, MessageId id, Stamp at) {
  const std::string message(*table_.find(key_of(Kind::kMessage, queue.record.number, id)));
  const std::string death = encode_death(course_of(queue, id), at);
  const Spilled body = take_out(queue, id, course_of(queue, id));
  ++queue.counts().died;
  if (MUTANT(queue_forgets_the_dead)) {
    return remove_body(body);
  }
  ++queue.counts().dead;
  queue.counts().bytes += death.size() + message.size() + body.bytes;
  table_.put(table_.locate(key_of(Kind::kDead, queue.record.number, id)), {death, message});
}

// REQUIRES: `course` is the new state, with the deliveries that count.
void State::give_back(Queue& queue, MessageId id, const Course& course, Stamp at) {
  const uint64_t max = queue.record.settings.deliveries_max;
  change(queue, id, course);
  if (max != 0 && course.deliveries >= max) {
    bury(queue, id, at);
  }
}

void State::run_first_due(const ApplyContext& context) {
  const std::string key(due_.first_item());
  KeyParts parts;
  const bool is_key = parse_key(key, parts);
  ASSERT(is_key);
  if (parts.kind == Kind::kDedup) {
    const DedupRecord dedup = parsed<DedupRecord>(*table_.find(key));
    if (const Stamp end = dedup.end_at(context); end > context.at) {
      due_.remove_first();
      due_.add(end, key);
      table_.put(key, encoded(DedupRecord{dedup.message, end, context.leapt}));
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
  if (parts.kind == Kind::kMessage) {
    ++queue.counts().expired;
    remove(queue, parts.id);
    return;
  }
  Course course = course_of(queue, parts.id);
  const bool was_in_flight = course.state == MessageState::kInFlight;
  course.state = MessageState::kWaiting;
  course.until = Stamp();
  if (was_in_flight) {
    give_back(queue, parts.id, course, context.at);
  } else {
    change(queue, parts.id, course);
  }
}

// How far the message has come, if the receipt is good.
std::optional<Course> State::course_by(const Queue* queue, const Receipt& receipt) const {
  const bool is_here = queue != nullptr && receipt.queue == queue->record.number;
  const Course course = is_here ? course_of(*queue, receipt.message) : Course();
  const bool is_good = !course.delivery.none() &&
                       (course.delivery == receipt.delivery || MUTANT(queue_takes_stale_receipts));
  return is_good ? std::optional(course) : std::nullopt;
}

// ---- marks of fences and writers ----------------------------------------------------------------

// Each lock that is new here leaves a mark for days. Marks may exceed the limit of bytes a little,
// so that consumers with a new lock can empty a full queue. Beyond that, only an acknowledgement
// leaves one, because it removes a message.
Status State::check_mark(const Queue* queue, const Fenced& command) const {
  if (table_.bytes() <= bytes_max_ + bytes_max_ / 8) {
    return Status::success();
  }
  const auto is_good = [&](const Receipt& receipt) {
    return course_by(queue, receipt).has_value();
  };
  const Ack* const ack = std::get_if<Ack>(&command.op);
  const bool frees =
      ack != nullptr && std::any_of(ack->receipts.begin(), ack->receipts.end(), is_good);
  const bool is_marked =
      queue != nullptr &&
      table_.find(key_of(Kind::kMark, queue->record.number, mark_name(command.fence))).has_value();
  return frees || is_marked ? Status::success() : check_room(0);
}

Status State::pass_fence(const Queue& queue, const Fence& fence, Stamp at) {
  const std::string key = key_of(Kind::kMark, queue.record.number, mark_name(fence));
  const auto record = table_.find(key);
  const FenceMark before = record.has_value() ? mark_of(*record) : FenceMark{};
  const Result<FenceMark> after = pass(fence, before, at);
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

// The mark of a writer: the number of its last message, and until when it is remembered.
FenceMark State::mark_of_writer(const Queue& queue, std::string_view writer, Stamp at) const {
  const auto record = table_.find(key_of(Kind::kWriter, queue.record.number, writer));
  FenceMark mark = record.has_value() ? mark_of(*record) : FenceMark();
  mark.greatest = mark.end > at ? mark.greatest : Token();
  return mark;
}

Answer State::run(const Append& command, const ApplyContext& context) {
  const size_t count = command.bodies.size();
  const Queue* const found = find(command.queue);
  const uint64_t last =
      found == nullptr ? 0 : mark_of_writer(*found, command.writer, context.at).greatest.value();
  const uint64_t known =
      last < command.first ? 0 : std::min<uint64_t>(last - command.first + 1, count);
  Produced all{std::vector<Produced::Place>(known)};
  if (known == count) {
    return all;
  }
  Produce rest{command.queue, {}};
  for (size_t at = known; at < count; ++at) {
    rest.messages.push_back({.body = command.bodies[at]});
  }
  Answer answer = run(rest, context);
  if (const auto* const produced = std::get_if<Produced>(&answer)) {
    const Queue& queue = *find(command.queue);
    const std::string key = key_of(Kind::kWriter, queue.record.number, command.writer);
    if (const Stamp end = mark_of_writer(queue, command.writer, context.at).end; end != Stamp()) {
      due_.remove(end, key);
    }
    const FenceMark after{Token(command.first + count - 1), context.at + kFenceKept};
    due_.add(after.end, key);
    table_.put(key, encode_mark(after));
    all.messages.insert(all.messages.end(), produced->messages.begin(), produced->messages.end());
    answer = std::move(all);
  }
  return answer;
}

}  // namespace quorate::service::queue
