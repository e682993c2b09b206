// SPDX-License-Identifier: Apache-2.0
#include "node/serving/read_index_queue.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/mutant.h"

namespace quorate::node {
namespace {

template <class ShouldKeep>
void move_unless(std::vector<WaitingRead>& from, std::vector<WaitingRead>& to,
                 const ShouldKeep& should_keep) {
  const auto moved_begin = std::stable_partition(from.begin(), from.end(), should_keep);
  std::move(moved_begin, from.end(), std::back_inserter(to));
  from.erase(moved_begin, from.end());
}

void move_all(std::vector<WaitingRead>& from, std::vector<WaitingRead>& to) {
  std::move(from.begin(), from.end(), std::back_inserter(to));
  from.clear();
}

}  // namespace

size_t ReadIndexQueue::pending() const {
  size_t total = waiting_.size();
  for (const ReadIndexRound& round : rounds_) {
    total += round.reads.size();
  }
  for (const ConfirmedReads& granted : granted_) {
    total += granted.reads.size();
  }
  return total;
}

bool ReadIndexQueue::request_refresh(Duration bound, Instant now) {
  refresh_requested_ =
      refresh_requested_ || now - last_round_started_at_ >= std::max(bound / 4, kNextRoundDelayMax);
  return refresh_requested_;
}

uint64_t ReadIndexQueue::begin_round(Instant now) {
  ASSERT(wants_round(now));
  rounds_.push_back({++last_round_, now, std::exchange(waiting_, {})});
  last_round_started_at_ = now;
  refresh_requested_ = false;
  return last_round_;
}

void ReadIndexQueue::on_round_failed(uint64_t context) {
  const auto round = std::ranges::find(rounds_, context, &ReadIndexRound::context);
  if (round == rounds_.end()) {
    return;
  }
  std::vector<WaitingRead> reads = std::move(round->reads);
  const auto next = rounds_.erase(round);
  // Several reads share one ReadIndex request. This request has failed, so move its reads to the
  // front of the next one. That is safe, because the next request starts after they arrived.
  std::vector<WaitingRead>& next_round_reads = next == rounds_.end() ? waiting_ : next->reads;
  move_all(next_round_reads, reads);
  next_round_reads = std::move(reads);
}

void ReadIndexQueue::on_round_granted(uint64_t context, Index index) {
  auto round = std::ranges::find(rounds_, context, &ReadIndexRound::context);
  if (round == rounds_.end() && MUTANT(stale_round_serves_reads)) {
    round = rounds_.begin();
  }
  if (round == rounds_.end()) {
    return;  // the request was abandoned, and its reads now wait for a later request
  }
  if (latest_bound_.requested_at < round->started_at) {
    latest_bound_ = {round->started_at, index};
  }
  // The read indexes of one leader only grow, but a new leader may return a smaller one. Waiting
  // for the larger of the two is always safe, and keeps granted_ sorted.
  if (!granted_.empty()) {
    index = std::max(index, granted_.back().index);
  }
  granted_.push_back({index, {}});
  // The index is also valid for reads that still wait for an earlier read index request.
  for (auto earlier = rounds_.begin(); earlier <= round; ++earlier) {
    move_all(earlier->reads, granted_.back().reads);
  }
  rounds_.erase(rounds_.begin(), round + 1);
}

void ReadIndexQueue::expire_round(Instant now, Duration timeout) {
  while (!rounds_.empty() && now - rounds_.front().started_at >= timeout) {
    on_round_failed(rounds_.front().context);
  }
}

std::vector<WaitingRead> ReadIndexQueue::take_servable(Index applied) {
  std::vector<WaitingRead> ready;
  while (!granted_.empty() && granted_.front().index <= applied) {
    move_all(granted_.front().reads, ready);
    granted_.erase(granted_.begin());
  }
  return ready;
}

void ReadIndexQueue::serve_later(WaitingRead read, Index index) {
  auto granted = std::ranges::lower_bound(granted_, index, {}, &ConfirmedReads::index);
  if (granted == granted_.end() || granted->index != index) {
    granted = granted_.insert(granted, ConfirmedReads{index, {}});
  }
  granted->reads.push_back(std::move(read));
}

void ReadIndexQueue::requeue(std::vector<WaitingRead> reads, Index applied) {
  granted_.insert(granted_.begin(), ConfirmedReads{applied, std::move(reads)});
}

std::vector<WaitingRead> ReadIndexQueue::take_stalled(Instant cutoff) {
  std::vector<WaitingRead> stalled;
  const auto is_recent = [cutoff](const WaitingRead& read) { return read.started_at >= cutoff; };
  for (ReadIndexRound& round : rounds_) {
    move_unless(round.reads, stalled, is_recent);
  }
  move_unless(waiting_, stalled, is_recent);
  return stalled;
}

std::vector<WaitingRead> ReadIndexQueue::take_expired(Instant now) {
  std::vector<WaitingRead> expired;
  const auto is_before_deadline = [now](const WaitingRead& read) { return read.deadline > now; };
  move_unless(waiting_, expired, is_before_deadline);
  for (ReadIndexRound& round : rounds_) {
    move_unless(round.reads, expired, is_before_deadline);
  }
  for (ConfirmedReads& granted : granted_) {
    move_unless(granted.reads, expired, is_before_deadline);
  }
  return expired;
}

std::vector<WaitingRead> ReadIndexQueue::take_all() {
  std::vector<WaitingRead> all;
  for (ConfirmedReads& granted : granted_) {
    move_all(granted.reads, all);
  }
  granted_.clear();
  for (ReadIndexRound& round : std::exchange(rounds_, {})) {
    move_all(round.reads, all);
  }
  move_all(waiting_, all);
  return all;
}

std::optional<StalenessBound> ReadIndexQueue::staleness_bound(Index applied) const {
  if (latest_bound_.requested_at == Instant() || latest_bound_.index > applied) {
    return std::nullopt;
  }
  return latest_bound_;
}

void ReadIndexQueue::add(WaitingRead read) { waiting_.push_back(std::move(read)); }

}  // namespace quorate::node
