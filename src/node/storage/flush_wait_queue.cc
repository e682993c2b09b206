// SPDX-License-Identifier: Apache-2.0
#include "node/storage/flush_wait_queue.h"

namespace quorate::node {

void FlushWaitQueue::add(const WaitingGroup& waiting) { next_.groups.push_back(waiting); }

void FlushWaitQueue::add(WaitingGroup waiting, std::vector<raft::Message>& after) {
  waiting.messages = after.size();
  add(waiting);
  std::move(after.begin(), after.end(), std::back_inserter(next_.messages));
  after.clear();
}

void FlushWaitQueue::begin(Instant now) {
  ASSERT(!is_under_way(), "only one flush may run at a time");
  ASSERT(covered_.groups.empty() && covered_.messages.empty());
  began_ = now;
  std::swap(covered_, next_);
}

void FlushWaitQueue::clear() {
  ASSERT(!is_under_way());
  covered_.groups.clear();
  covered_.messages.clear();
}

Duration FlushLatencies::typical(Instant now) const {
  if (samples_[next_].at == Instant::never() || now - samples_[next_].at > kWindow) {
    return {};
  }
  std::array<LatencySample, kSamples> sorted = samples_;
  std::ranges::nth_element(sorted, sorted.begin() + kSamples / 2, {}, &LatencySample::took);
  return std::max(sorted[kSamples / 2].took, Duration::micros(1));
}

}  // namespace quorate::node
