// SPDX-License-Identifier: Apache-2.0
#include "service/queue/queue_summary.h"

#include "base/assert.h"
#include "verb/merge.h"

namespace quorate::service::queue {
namespace {

SummaryShare summary_share_of(const Queue& queue) {
  constexpr size_t kNodeBytes = 48;  // the assumed overhead of one map or set node
  return {.stats = {.queues = queue.record.partition == 0 ? 1u : 0u, .counts = queue.counts()},
          .memory_bytes = sizeof(Queue) + queue.name.size() + 3 * kNodeBytes +
                          queue.ready.memory_bytes() +
                          queue.ids_by_key.size() * (sizeof(std::set<MessageId>) + 2 * kNodeBytes),
          .remove_at = queue.is_unused() ? queue.record.remove_at : Stamp::never()};
}

}  // namespace

void QueueSummary::update(Queue& queue) { set_share(queue, summary_share_of(queue)); }

void QueueSummary::remove(Queue& queue) { set_share(queue, {}); }

void QueueSummary::set_share(Queue& queue, const SummaryShare& share) {
  const SummaryShare previous = std::exchange(queue.share, share);
  stats_.queues += share.stats.queues - previous.stats.queues;
  subtract(previous.stats.counts, stats_.counts);
  add_up(share.stats.counts, stats_.counts);
  memory_bytes_ += share.memory_bytes - previous.memory_bytes;
  if (const uint64_t died = share.stats.counts.died; died != previous.stats.counts.died) {
    died_.erase(queue.name);
    if (died != 0) {
      died_.emplace(queue.name, died);
    }
  }
  if (share.remove_at != previous.remove_at) {
    unused_.erase({previous.remove_at, queue.record.number});
    if (share.remove_at != Stamp::never()) {
      unused_.emplace(share.remove_at, queue.record.number);
    }
  }
}

void QueueSummary::check_invariants(const Queues& queues) const {
  QueueSummary rebuilt;
  for (const auto& [name, queue] : queues) {
    ASSERT(queue.share == summary_share_of(queue));
    Queue empty{.name = name, .record = queue.record};
    rebuilt.set_share(empty, queue.share);
  }
  ASSERT(rebuilt.stats_ == stats_ && rebuilt.memory_bytes_ == memory_bytes_);
  ASSERT(rebuilt.died_ == died_ && rebuilt.unused_ == unused_);
}

}  // namespace quorate::service::queue
