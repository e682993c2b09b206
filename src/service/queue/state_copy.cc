// SPDX-License-Identifier: Apache-2.0
// Queues in backups: a page of what there is, and messages that come back.
#include <algorithm>

#include "base/assert.h"
#include "base/limits.h"
#include "service/queue/state.h"

namespace quorate::service::queue {
namespace {

// Walks over the living or the dead messages of a queue.
class Walk {
 public:
  Walk(const Table& table, Kind kind, QueueNumber queue, MessageId after)
      : prefix_(prefix_of(kind, queue)), at_(table.at_or_after(key_of(kind, queue, after.next()))) {
    parse_id();
  }
  // None at the end.
  [[nodiscard]] MessageId id() const { return id_; }
  [[nodiscard]] std::string_view record() const { return at_.record(); }
  void next() {
    at_.next();
    parse_id();
  }

 private:
  void parse_id() {
    KeyParts parts;
    const bool is_there = at_.valid() && at_.key().starts_with(prefix_);
    const bool is_key = is_there && parse_key(at_.key(), parts);
    ASSERT(is_key == is_there);
    id_ = parts.id;
  }

  const std::string prefix_;
  Table::Cursor at_;
  MessageId id_;
};

}  // namespace

Answer State::answer(const Copy& query) const {
  const Queue* const queue = find_staying(query.queue);
  if (queue == nullptr) {
    return Status(Code::kNotFound, "there is no such queue");
  }
  Copied page{.through = query.through};
  if (page.through.none()) {
    if (!copy_messages(*queue, query.after, page)) {
      page.more = true;
      return page;
    }
    page.through = queue->record.last_message;
  }
  page.more = !copy_ids(*queue, query.after_id, page);
  return page;
}

// A message is living or dead, and has one number: to walk over both at once finds it once, even
// if it dies between two pages.
bool State::copy_messages(const Queue& queue, MessageId after, Copied& page) const {
  Walk living(table_, Kind::kMessage, queue.record.number, after);
  Walk dead(table_, Kind::kDead, queue.record.number, after);
  size_t bytes = 0;
  while (!living.id().none() || !dead.id().none()) {
    const bool is_dead = living.id().none() || (!dead.id().none() && dead.id() < living.id());
    Walk& next = is_dead ? dead : living;
    Stored message;
    Course course;
    const bool is_whole =
        is_dead ? parse_dead(next.record(), course, message) : parse(next.record(), message);
    ASSERT(is_whole);
    bytes += next.record().size() + message.spilled.bytes;
    if (page.messages.size() == limits::kBatchItemsMax ||
        (!page.messages.empty() && bytes > limits::kScanBytesMax)) {
      return false;
    }
    course = is_dead ? course : course_of(queue, next.id());
    page.messages.push_back({view(next.id(), message, course), message.expires_at});
    next.next();
  }
  return true;
}

bool State::copy_ids(const Queue& queue, std::string_view after, Copied& page) const {
  const std::string prefix = prefix_of(Kind::kDedup, queue.record.number);
  const std::string begin = key_of(Kind::kDedup, queue.record.number, after);
  // Each costs a step, whether or not it is in the page.
  size_t steps = limits::kBatchItemsMax;
  for (Table::Cursor at = table_.at_or_after(begin); at.valid() && at.key().starts_with(prefix);
       at.next()) {
    if (at.key() == begin) {
      continue;
    }
    if (steps-- == 0) {
      return false;
    }
    KeyParts parts;
    const bool is_key = parse_key(at.key(), parts);
    ASSERT(is_key);
    const DedupRecord dedup = parsed<DedupRecord>(at.record());
    page.ids.push_back({parts.name, dedup.message, dedup.end});
  }
  return true;
}

Answer State::run(const Restore& command, const ApplyContext& context) {
  size_t bytes = 0;
  for (const Restore::Message& message : command.messages) {
    bytes += message.body.size();
  }
  RETURN_IF_ERROR(check_room(bytes));
  Queue* const queue = find_or_make(command.queue);
  if (queue == nullptr) {
    return Status(Code::kQuotaExceeded, "the group has as many queues as it may");
  }
  for (const Restore::Message& message : command.messages) {
    put_back(*queue, message, context.at);
  }
  for (const Restore::Id& id : command.ids) {
    remember(*queue, id.id, {id.number, context.at + id.left, context.leapt});
  }
  if (partition_of(command.through, queue->record.settings.partitions) == queue->record.partition) {
    queue->record.last_message = std::max(queue->record.last_message, command.through);
  }
  touch(*queue);
  return Moved{.count = command.messages.size()};
}

void State::put_back(Queue& queue, const Restore::Message& message, Stamp at) {
  const uint64_t partitions = queue.record.settings.partitions;
  if (message.number > queue.record.last_message &&
      partition_of(message.number, partitions) == queue.record.partition) {
    queue.record.last_message = message.number - partitions;
  }
  const std::string headers = encode_headers(message.headers);
  Stored stored{.priority = message.priority,
                .produced_at = std::max(at - message.age, Stamp()),
                .key = message.key};
  stored.expires_at = message.ttl == Duration() ? Stamp::never() : at + message.ttl;
  stored.headers = headers;
  stored.body = message.body;
  Course course{.deliveries = message.deliveries};
  if (message.dead_for.has_value()) {
    store_body(stored);
    const std::string record = encode_death(course, at - *message.dead_for) + encode_head(stored);
    ++queue.counts().dead;
    queue.counts().bytes += record.size() + stored.body_bytes();
    table_.put(table_.locate(key_of(Kind::kDead, queue.record.number, queue.record.take_number())),
               {record, stored.body});
    return;
  }
  if (message.delay != Duration()) {
    course.state = MessageState::kDelayed;
    course.until = at + message.delay;
  }
  (void)add(queue, stored, course);
}

}  // namespace quorate::service::queue
