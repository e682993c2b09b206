// SPDX-License-Identifier: Apache-2.0
#include "node/storage/flush_wait_queue.h"

namespace quorate::node {

void FlushWaitQueue::add(const WaitingGroup& waiting) { next_waiters_.groups.push_back(waiting); }

void FlushWaitQueue::add(WaitingGroup waiting, std::vector<raft::Message>& after_persist) {
  waiting.message_count = after_persist.size();
  add(waiting);
  std::move(after_persist.begin(), after_persist.end(), std::back_inserter(next_waiters_.messages));
  after_persist.clear();
}

void FlushWaitQueue::begin(Instant now) {
  ASSERT(!is_in_progress(), "only one flush may run at a time");
  ASSERT(current_waiters_.groups.empty() && current_waiters_.messages.empty());
  started_at_ = now;
  std::swap(current_waiters_, next_waiters_);
}

void FlushWaitQueue::clear() {
  ASSERT(!is_in_progress());
  current_waiters_.groups.clear();
  current_waiters_.messages.clear();
}

Duration FlushLatencies::median(Instant now) const {
  if (samples_[next_].at == Instant::never() || now - samples_[next_].at > kWindow) {
    return {};
  }
  std::array<LatencySample, kSamples> sorted = samples_;
  std::ranges::nth_element(sorted, sorted.begin() + kSamples / 2, {}, &LatencySample::elapsed);
  return std::max(sorted[kSamples / 2].elapsed, Duration::micros(1));
}

}  // namespace quorate::node
