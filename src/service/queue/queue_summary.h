// SPDX-License-Identifier: Apache-2.0
// QueueSummary: the facts about all queues of a group that a node asks for regularly: their counts,
// their memory, the queues that had dead letters, and the next unused queue to remove. It is
// updated with each change of a queue, so that an idle queue costs no processor time.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <set>
#include <string_view>
#include <utility>
#include <vector>

#include "service/queue/queue_index.h"

namespace quorate::service::queue {

class QueueSummary {
 public:
  // The number of messages that a queue has received, delivered and had acknowledged.
  struct Activity {
    std::string_view queue = {};  // points to Queue::name
    uint64_t messages = 0;
  };
  // The console keeps the history of this many queues, and each change searches a list of them.
  static constexpr size_t kActiveQueuesMax = 100;

  // Adds a queue, or replaces its share after a change.
  void update(Queue& queue);
  // Must be called before the queue is destroyed.
  void remove(Queue& queue);
  // Returns the most active queues since the last call. They are statistics of this process, and no
  // part of the replicated state. The views are valid until the next command.
  [[nodiscard]] std::vector<Activity> drain_activity() const {
    return std::exchange(activity_, {});
  }

  [[nodiscard]] const QueueStats& stats() const { return stats_; }
  // An estimate of the memory of all Queue objects and their indexes.
  [[nodiscard]] size_t memory_bytes() const { return memory_bytes_; }
  // MessageCounts::dead_lettered of each queue for which it is not zero, by name.
  [[nodiscard]] const std::map<std::string_view, uint64_t>& dead_lettered_counts() const {
    return dead_lettered_counts_;
  }
  // The earliest QueueRecord::remove_at of an unused queue, or Stamp::never() if there is none.
  [[nodiscard]] Stamp next_removal() const {
    return unused_by_removal_time_.empty() ? Stamp::never()
                                           : unused_by_removal_time_.begin()->first;
  }
  // The queue with that time. REQUIRES: there is one.
  [[nodiscard]] QueueIncarnation first_unused() const {
    return unused_by_removal_time_.begin()->second;
  }
  void check_invariants(const Queues& queues) const;

 private:
  void set_contribution(Queue& queue, const SummaryContribution& contribution);
  void add_activity(std::string_view queue, uint64_t messages);

  QueueStats stats_;
  size_t memory_bytes_ = 0;
  std::map<std::string_view, uint64_t> dead_lettered_counts_;  // the keys are Queue::name
  std::set<std::pair<Stamp, QueueIncarnation>> unused_by_removal_time_;
  mutable std::vector<Activity> activity_;
};

}  // namespace quorate::service::queue
