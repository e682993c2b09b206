// SPDX-License-Identifier: Apache-2.0
#include "service/queue/queue_summary.h"

#include <algorithm>

#include "base/assert.h"
#include "verb/merge.h"

namespace quorate::service::queue {
namespace {

SummaryContribution contribution_of(const Queue& queue) {
  constexpr size_t kNodeBytes = 48;  // the assumed overhead of one map or set node
  return {.stats = {.queues = queue.record.partition == 0 ? 1u : 0u, .counts = queue.counts()},
          .memory_bytes = sizeof(Queue) + queue.name.size() + 3 * kNodeBytes +
                          queue.ready.memory_bytes() +
                          queue.ids_by_key.size() * (sizeof(std::set<MessageId>) + 2 * kNodeBytes),
          .remove_at = queue.is_unused() ? queue.record.remove_at : Stamp::never()};
}

uint64_t traffic_of(const MessageCounts& counts) {
  return counts.produced + counts.delivered + counts.acknowledged;
}

}  // namespace

void QueueSummary::update(Queue& queue) {
  const uint64_t before = traffic_of(queue.summary_contribution.stats.counts);
  if (const uint64_t now = traffic_of(queue.counts()); now > before) {
    add_activity(queue.name, now - before);
  }
  set_contribution(queue, contribution_of(queue));
}

void QueueSummary::remove(Queue& queue) {
  std::erase_if(activity_, [&queue](const Activity& each) { return each.queue == queue.name; });
  set_contribution(queue, {});
}

// This is the Space-Saving algorithm of Metwally et al.: in a full list, a new queue replaces the
// least active one and inherits its count. So no queue with more than 1 % of the messages is
// missed.
void QueueSummary::add_activity(std::string_view queue, uint64_t messages) {
  auto entry = std::ranges::find(activity_, queue, &Activity::queue);
  if (entry == activity_.end() && activity_.size() < kActiveQueuesMax) {
    entry = activity_.emplace(entry);
  } else if (entry == activity_.end()) {
    entry = std::ranges::min_element(activity_, {}, &Activity::messages);
  }
  *entry = {queue, entry->messages + messages};
}

void QueueSummary::set_contribution(Queue& queue, const SummaryContribution& contribution) {
  const SummaryContribution previous = std::exchange(queue.summary_contribution, contribution);
  stats_.queues += contribution.stats.queues - previous.stats.queues;
  subtract(previous.stats.counts, stats_.counts);
  add_up(contribution.stats.counts, stats_.counts);
  memory_bytes_ += contribution.memory_bytes - previous.memory_bytes;
  if (const uint64_t dead_lettered = contribution.stats.counts.dead_lettered;
      dead_lettered != previous.stats.counts.dead_lettered) {
    dead_lettered_counts_.erase(queue.name);
    if (dead_lettered != 0) {
      dead_lettered_counts_.emplace(queue.name, dead_lettered);
    }
  }
  if (contribution.remove_at != previous.remove_at) {
    unused_by_removal_time_.erase({previous.remove_at, queue.record.incarnation});
    if (contribution.remove_at != Stamp::never()) {
      unused_by_removal_time_.emplace(contribution.remove_at, queue.record.incarnation);
    }
  }
}

void QueueSummary::check_invariants(const Queues& queues) const {
  QueueSummary rebuilt;
  for (const auto& [name, queue] : queues) {
    ASSERT(queue.summary_contribution == contribution_of(queue));
    Queue empty{.name = name, .record = queue.record};
    rebuilt.set_contribution(empty, queue.summary_contribution);
  }
  ASSERT(rebuilt.stats_ == stats_ && rebuilt.memory_bytes_ == memory_bytes_);
  ASSERT(rebuilt.dead_lettered_counts_ == dead_lettered_counts_ &&
         rebuilt.unused_by_removal_time_ == unused_by_removal_time_);
}

}  // namespace quorate::service::queue
