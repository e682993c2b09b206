// SPDX-License-Identifier: Apache-2.0
// The queries of the queue machine.
#include <algorithm>
#include <limits>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "service/queue/state.h"

namespace quorate::service::queue {
Answer State::query(const Query& query, Stamp) const {
  spill_.end_reads();
  Answer said = std::visit([this](const auto& fields) { return answer(fields); }, query);
  return spill_.is_damaged()
             ? Status(Code::kUnavailable, "a message cannot be read: its disk has damaged it")
             : std::move(said);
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
  if (partitions_of(name) != partitions) {
    return std::numeric_limits<uint64_t>::max();
  }
  return queue == nullptr || queue->record.settings.is_paused ? 0 : queue->turns.size();
}

Answer State::answer(const Info& query) const {
  const Queue* const queue = find_staying(query.queue);
  if (queue == nullptr) {
    return Status(Code::kNotFound, "there is no such queue");
  }
  QueueDetails details{.number = queue->record.number,
                       .settings = queue->record.settings,
                       .counts = queue->counts()};
  const std::string prefix = prefix_of(Kind::kMessage, queue->record.number);
  const Table::Cursor first = table_.at_or_after(prefix);
  if (first.valid() && first.key().starts_with(prefix)) {
    Stored oldest = parsed<Stored>(first.record());
    fetch(oldest);
    details.oldest = oldest.produced_at;
  }
  return details;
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
    return Status(Code::kNotFound, "there is no such queue");
  }
  const uint64_t max = std::clamp<uint64_t>(query.limit, 1, limits::kBatchItemsMax);
  const Kind kind = query.dead ? Kind::kDead : Kind::kMessage;
  const std::string prefix = prefix_of(kind, queue->record.number);
  MessagePage page;
  size_t bytes = 0;
  for (Table::Cursor at =
           table_.at_or_after(key_of(kind, queue->record.number, query.after.next()));
       at.valid() && at.key().starts_with(prefix); at.next()) {
    KeyParts parts;
    Stored message;
    Course course;
    const bool is_whole = parse_key(at.key(), parts) &&
                          (kind == Kind::kDead ? parse_dead(at.record(), course, message)
                                               : parse(at.record(), message));
    ASSERT(is_whole);
    bytes += at.record().size() + message.spilled.bytes;
    if (page.messages.size() == max || (!page.messages.empty() && bytes > limits::kScanBytesMax)) {
      page.more = true;
      break;
    }
    course = kind == Kind::kDead ? course : course_of(*queue, parts.id);
    page.messages.push_back(view(parts.id, message, course));
  }
  return page;
}

// The answer is about the partition in this group.
Answer State::answer(const Partitions& query) const {
  const Queue* const queue = find_staying(query.queue);
  if (queue == nullptr) {
    return Status(Code::kNotFound, "there is no such queue");
  }
  return Places{{{.partition = queue->record.partition, .counts = queue->counts()}}};
}

Answer State::answer(const Stats&) const {
  Usage usage;
  for (const auto& [name, queue] : queues_) {
    usage.queues += queue.record.partition == 0 ? 1 : 0;
    add_up(queue.counts(), usage.counts);
  }
  return usage;
}

}  // namespace quorate::service::queue
