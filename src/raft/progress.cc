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
  if (state == ProgressState::kProbe && index.next() >= next) {
    become_replicate();
  }
  return has_advanced;
}

bool Progress::on_rejected(Index previous, Index hint) {
  // If the follower rejects an index that it has already acknowledged, assume that it has lost
  // entries. If the rejection was merely delayed, this only causes a cheap, unnecessary resend.
  if (previous <= match || hint < match) {
    on_entries_lost(std::min(hint, previous.none() ? previous : previous.previous()));
    return true;
  }
  if (state == ProgressState::kSnapshot ||
      (state == ProgressState::kProbe && next.previous() != previous)) {
    return false;
  }
  become_probe();
  next = std::max(match.next(), std::min(previous, hint.next()));
  return true;
}

void Progress::on_entries_lost(Index index) {
  match = std::min(match, index);
  vote_unreliable = true;
  if (state != ProgressState::kSnapshot) {
    become_probe();
  }
}

void Progress::become_probe() {
  state = ProgressState::kProbe;
  is_paused = false;
  next = match.next();
  inflight.clear();
  snapshot_index = Index();
  snapshot_offset = 0;
}

void Progress::become_replicate() {
  state = ProgressState::kReplicate;
  is_paused = false;
  next = std::max(next, match.next());
  ASSERT(inflight.messages() == 0);
}

void Progress::become_snapshot() {
  state = ProgressState::kSnapshot;
  is_paused = false;
  inflight.clear();
  snapshot_index = Index();
  snapshot_offset = 0;
  chunk_sent_at = Instant::never();
  chunk_timeout = Duration();
  chunk_doublings = 0;
}

void Progress::on_append_sent(Index last, size_t bytes) {
  if (state == ProgressState::kProbe) {
    is_paused = true;
    return;
  }
  ASSERT(state == ProgressState::kReplicate && last >= next);
  next = last.next();
  inflight.add(last, bytes);
}

bool Progress::may_append(const Options& options) const {
  switch (state) {
    case ProgressState::kProbe: return !is_paused && !is_reading_log;
    case ProgressState::kReplicate: return !is_reading_log && !inflight.full(options);
    case ProgressState::kSnapshot: return false;
  }
  return false;
}

uint64_t HeartbeatRounds::begin(Instant now) {
  const auto now_nanos = static_cast<uint64_t>(std::max<int64_t>(now.nanos(), 1));
  newest_ = std::max(now_nanos, newest_ + 1);
  max_round_skew_nanos_ = std::max(max_round_skew_nanos_, newest_ - now_nanos);
  return newest_;
}

Instant HeartbeatRounds::sent_at(uint64_t round) const {
  ASSERT(round <= newest_);
  return Instant::from_nanos(static_cast<int64_t>(round) -
                             static_cast<int64_t>(max_round_skew_nanos_));
}

bool ReadQueue::add(uint64_t context, NodeId from, Index index) {
  if (reads_.size() >= limits::kPendingRequestsMax) {
    return false;
  }
  reads_.push_back({context, from, index, 0});
  ++reads_without_round_;
  return true;
}

void ReadQueue::cancel(uint64_t context) {
  const auto retried = std::ranges::find_if(
      reads_, [&](const PendingRead& read) { return read.from.none() && read.context == context; });
  if (retried != reads_.end()) {
    if (retried->round == 0) {
      --reads_without_round_;
    }
    reads_.erase(retried);
  }
}

void ReadQueue::assign_round(uint64_t round) {
  ASSERT(reads_without_round_ <= reads_.size());
  for (size_t i = reads_.size() - reads_without_round_; i < reads_.size(); ++i) {
    reads_[i].round = round;
  }
  reads_without_round_ = 0;
}

std::vector<PendingRead> ReadQueue::take_confirmed(uint64_t round) {
  const size_t assigned = reads_.size() - reads_without_round_;
  size_t count = 0;
  while (count < assigned && reads_[count].round <= round) {
    ++count;
  }
  if (count == reads_.size()) {
    return take_all();
  }
  const auto end = reads_.begin() + static_cast<std::ptrdiff_t>(count);
  std::vector<PendingRead> confirmed_reads(reads_.begin(), end);
  reads_.erase(reads_.begin(), end);
  return confirmed_reads;
}

std::vector<PendingRead> ReadQueue::take_all() {
  reads_without_round_ = 0;
  return std::exchange(reads_, {});
}

}  // namespace quorate::raft
