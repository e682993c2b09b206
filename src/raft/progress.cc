// SPDX-License-Identifier: Apache-2.0
#include "raft/progress.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"

namespace quorate::raft {

void Inflight::add(Index last, size_t bytes) {
  ASSERT(messages() == 0 || sent_.back().last < last);
  sent_.push_back({last, bytes});
  bytes_ += bytes;
}

void Inflight::free_through(Index index) {
  while (head_ < sent_.size() && sent_[head_].last <= index) {
    bytes_ -= sent_[head_].bytes;
    ++head_;
  }
  if (head_ * 2 >= sent_.size()) {
    sent_.drop_front(head_);
    head_ = 0;
  }
}

void Inflight::clear() {
  sent_.clear();
  head_ = 0;
  bytes_ = 0;
}

bool Inflight::full(const Options& options) const {
  return messages() >= options.inflight_messages_max || bytes_ >= options.inflight_bytes_max;
}

bool Progress::acknowledge(Index index) {
  const bool has_advanced = index > match;
  match = std::max(match, index);
  next = std::max(next, index.next());
  inflight.free_through(index);
  if (flow == ProgressState::kProbe && index.next() >= next) {
    become_replicate();
  }
  return has_advanced;
}

bool Progress::refuse(Index previous, Index hint) {
  // If the follower rejects an index that it has already acknowledged, assume that it has lost
  // entries. If the rejection was merely delayed, this only causes a cheap, unnecessary resend.
  if (previous <= match || hint < match) {
    lose_after(std::min(hint, previous.none() ? previous : previous.previous()));
    return true;
  }
  if (flow == ProgressState::kSnapshot ||
      (flow == ProgressState::kProbe && next.previous() != previous)) {
    return false;
  }
  become_probe();
  next = std::max(match.next(), std::min(previous, hint.next()));
  return true;
}

void Progress::lose_after(Index index) {
  match = std::min(match, index);
  doubted = true;
  if (flow != ProgressState::kSnapshot) {
    become_probe();
  }
}

void Progress::become_probe() {
  flow = ProgressState::kProbe;
  waiting = false;
  next = match.next();
  inflight.clear();
  snapshot_index = Index();
  snapshot_offset = 0;
}

void Progress::become_replicate() {
  flow = ProgressState::kReplicate;
  waiting = false;
  next = std::max(next, match.next());
  ASSERT(inflight.messages() == 0);
}

void Progress::become_snapshot() {
  flow = ProgressState::kSnapshot;
  waiting = false;
  inflight.clear();
  snapshot_index = Index();
  snapshot_offset = 0;
  chunk_at = Instant::never();
  chunk_timeout = Duration();
  chunk_doublings = 0;
}

void Progress::sent(Index last, size_t bytes) {
  if (flow == ProgressState::kProbe) {
    waiting = true;
    return;
  }
  ASSERT(flow == ProgressState::kReplicate && last >= next);
  next = last.next();
  inflight.add(last, bytes);
}

bool Progress::may_append(const Options& options) const {
  switch (flow) {
    case ProgressState::kProbe: return !waiting && !reading;
    case ProgressState::kReplicate: return !reading && !inflight.full(options);
    case ProgressState::kSnapshot: return false;
  }
  return false;
}

uint64_t HeartbeatRounds::begin(Instant now) {
  const auto at = static_cast<uint64_t>(std::max<int64_t>(now.nanos(), 1));
  newest_ = std::max(at, newest_ + 1);
  ahead_ = std::max(ahead_, newest_ - at);
  return newest_;
}

Instant HeartbeatRounds::sent_at(uint64_t round) const {
  ASSERT(round <= newest_);
  return Instant::from_nanos(static_cast<int64_t>(round) - static_cast<int64_t>(ahead_));
}

bool ReadQueue::add(uint64_t context, NodeId from, Index index) {
  if (reads_.size() >= limits::kPendingRequestsMax) {
    return false;
  }
  reads_.push_back({context, from, index, 0});
  ++unassigned_;
  return true;
}

void ReadQueue::forget(uint64_t context) {
  const auto retried = std::find_if(reads_.begin(), reads_.end(), [&](const PendingRead& read) {
    return read.from.none() && read.context == context;
  });
  if (retried != reads_.end()) {
    if (retried->round == 0) {
      --unassigned_;
    }
    reads_.erase(retried);
  }
}

void ReadQueue::assign(uint64_t round) {
  ASSERT(unassigned_ <= reads_.size());
  for (size_t i = reads_.size() - unassigned_; i < reads_.size(); ++i) {
    reads_[i].round = round;
  }
  unassigned_ = 0;
}

std::vector<PendingRead> ReadQueue::confirmed(uint64_t round) {
  const size_t assigned = reads_.size() - unassigned_;
  size_t count = 0;
  while (count < assigned && reads_[count].round <= round) {
    ++count;
  }
  if (count == reads_.size()) {
    return take_all();
  }
  const auto end = reads_.begin() + static_cast<std::ptrdiff_t>(count);
  std::vector<PendingRead> done(reads_.begin(), end);
  reads_.erase(reads_.begin(), end);
  return done;
}

std::vector<PendingRead> ReadQueue::take_all() {
  unassigned_ = 0;
  return std::exchange(reads_, {});
}

}  // namespace quorate::raft
