// SPDX-License-Identifier: Apache-2.0
#include "node/serving/read_path.h"

#include <algorithm>
#include <iterator>
#include <map>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"

namespace quorate::node {
namespace {

// The time that serving reads may take in one iteration of the event loop.
constexpr Duration kServeTime = Duration::millis(3);
// A backlog of reads is sorted at this interval. Sorting touches every waiting read.
constexpr Duration kSortInterval = Duration::millis(100);
// A read index request without a response is repeated after this time plus kReadRoundTrips round
// trips. The retry gets a new id (read context), so that a late response to the old request is not
// used for reads that arrived after that request.
constexpr Duration kReadRoundTimeout = Duration::millis(200);
constexpr int kReadRoundTrips = 4;
// A follower forwards a read to the leader if the read still has no read index after this many
// timeouts of the read index request (see kReadRoundTimeout).
constexpr int kReadRoundsMax = 3;

}  // namespace

std::optional<Duration> ReadPath::staleness_for(state::ReadMode mode, Instant now) const {
  using state::Consistency;
  if (!state_.is_whole() || (state_.is_in_entry() && mode.consistency != Consistency::kEventual)) {
    return std::nullopt;
  }
  std::optional<Index> point;
  if (log_.leads()) {
    point = log_.raft().lease_read(now);
  }
  if (point.has_value() && *point <= state_.applied()) {
    return Duration();
  }
  if (mode.consistency == Consistency::kLinearizable ||
      (mode.consistency == Consistency::kFollower && !MUTANT(follower_reads_without_asking))) {
    return std::nullopt;
  }
  const std::optional<StalenessBound> fresh = reads_.freshness(state_.applied());
  const Duration staleness = fresh.has_value() ? now - fresh->asked : Duration::nanos(INT64_MAX);
  if (mode.consistency == Consistency::kBounded && staleness > mode.bound &&
      !MUTANT(bounds_are_ignored)) {
    return std::nullopt;
  }
  return staleness;
}

state::LocalReadView ReadPath::read_here(state::ServiceId service, state::ReadMode mode) {
  const Instant now = context_.clock.now();
  const std::optional<Duration> staleness = staleness_for(mode, now);
  if (!staleness.has_value() || (state_.is_occupied() && !MUTANT(reads_see_trials))) {
    return {};
  }
  ++context_.counters.reads_local;
  // Request a new read index in the background when half of the staleness bound is used up, so that
  // a steady stream of bounded reads never has to wait for one.
  if (mode.consistency == state::Consistency::kBounded && *staleness > mode.bound / 2 &&
      reads_.renew_freshness(mode.bound, now)) {
    turn_.mark_dirty();
  }
  return {state_.machine().service(service), state_.time_at(now), state_.origin(*staleness)};
}

void ReadPath::add(WaitingRead read, state::ReadMode mode) {
  const bool is_here = read_here(read.service, mode).machine != nullptr;
  const bool is_held = !read.asked_by.none() && (has_held_ || must_hold(read));
  has_held_ = has_held_ || is_held;
  if (is_here && !is_held && context_.reads_took < kServeTime) {
    Context& context = context_;  // the callback may destroy this group
    const Instant begun = context.clock.now();
    serve(read);
    context.reads_took = context.reads_took + (context.clock.now() - begun);
    return;
  }
  if (reads_.pending() >= limits::kPendingRequestsMax) {
    read.done(Status(Code::kResourceExhausted, "too many reads are pending in this Raft group"), {},
              state_.origin());
    return;
  }
  // Queue a read that needs no read index but cannot run now: its link is congested, this event
  // loop iteration has already spent kServeTime on reads, or a long-running command has yielded
  // halfway.
  if (is_here || (state_.is_occupied() && staleness_for(mode, context_.clock.now()).has_value())) {
    reads_.serve_later(std::move(read), state_.applied());
    turn_.mark_dirty();
    return;
  }
  read.begun = context_.clock.now();
  add_to_round(std::move(read));
  turn_.mark_dirty();
}

void ReadPath::add_to_round(WaitingRead read) {
  reads_.add(std::move(read));
  ++context_.counters.quorum_reads;
}

// Requests one read index from Raft for all waiting reads. Raft must check its leader lease against
// the current time. `turn_began`, the start of this event loop iteration, is too old for that:
// since then, the process may have been suspended past the end of the lease, and new reads may have
// arrived.
void ReadPath::ask_round(Instant turn_began) {
  if (!reads_.wants_round(turn_began)) {
    return;
  }
  const Instant now = context_.clock.now();
  const uint64_t context = reads_.begin_round(now);
  if (!log_.raft().read(context, raft::ReadKind::kLeaseOrQuorum, now).ok()) {
    reads_.round_failed(context);  // the next tick retries, or times the reads out
  }
}

void ReadPath::on_round(const raft::ReadIndexResult& ready) {
  if (ready.ok) {
    reads_.round_granted(ready.context, ready.index);
  } else {
    reads_.round_failed(ready.context);
  }
}

// Serves the reads whose read index has been applied. Stops after kServeTime, because a read may
// copy megabytes, and a client can send thousands of reads at once. Returns true if time ran out.
bool ReadPath::serve_granted() {
  if (!reads_.has_granted() || state_.is_rebuilding() || state_.is_halted() ||
      !state_.is_between_entries()) {
    return false;
  }
  const Instant begun = context_.clock.now();
  std::vector<WaitingRead> served = reads_.take_served(state_.applied());
  if (backlog_ != nullptr && begun >= backlog_->sort_at) {
    sort_backlog(served);
    backlog_->sort_at = begun + kSortInterval;
  }
  // The reads that must be held are moved to the front.
  auto held_end = served.begin();
  auto next = served.begin();
  for (Duration spent; next != served.end() && spent < kServeTime; ++next) {
    if (must_hold(*next)) {
      if (held_end != next) {
        *held_end = std::move(*next);
      }
      ++held_end;
      continue;
    }
    ASSERT(state_.is_between_entries(), "a queued read must not see part of an entry");
    const Instant before = context_.clock.now();
    serve(*next);
    const Instant now = context_.clock.now();
    spent = spent + (now - before);
    if (backlog_ != nullptr && next->flow.has_value()) {
      backlog_->fair_queue.charge({.user = *next->flow}, now - before);
      backlog_times_.add(*next->flow, now - before, now);
    }
  }
  const bool is_late = next != served.end();
  has_held_ = held_end != served.begin() || (has_held_ && is_late);
  served.erase(held_end, next);
  if (!served.empty()) {
    reads_.put_back(std::move(served), state_.applied());
  }
  if (!is_late && !has_held_) {
    backlog_.reset();
  } else if (backlog_ == nullptr) {
    backlog_ = std::make_unique<Backlog>(Backlog{begun + kSortInterval});
  }
  return is_late;  // the next tick looks at the held reads again
}

bool ReadPath::must_hold(const WaitingRead& read) const {
  // Reads of the meta group are small, and a node stops serving if they are held for long.
  if (read.asked_by.none() || read.service == state::ServiceId::kMeta) {
    return false;
  }
  const ResponseWindows::Link link = router_.link_to(read.asked_by);
  return windows_.is_full(read, link) || router_.windows().is_full(read, link);
}

// The reads of one flow keep their order. Among flows of equal rank, the shortest goes first.
void ReadPath::sort_backlog(std::vector<WaitingRead>& reads) {
  std::map<uint32_t, std::vector<WaitingRead>> flows;
  for (WaitingRead& read : reads) {
    if (!read.flow.has_value()) {
      if (read.user != 0) {
        read.flow = read.user;
      } else {
        read.flow = context_.options.flow_of_query(read.service, read.body);
      }
    }
    flows[*read.flow].push_back(std::move(read));
  }
  std::multimap<std::pair<FairQueue::FairShareRank, size_t>, std::vector<WaitingRead>*> ranked;
  for (auto& [flow, waiting] : flows) {
    ranked.emplace(std::pair(backlog_->fair_queue.rank_of({.user = flow}), waiting.size()),
                   &waiting);
  }
  reads.clear();
  for (const auto& [rank, waiting] : ranked) {
    std::ranges::move(*waiting, std::back_inserter(reads));
  }
}

void ReadPath::serve(WaitingRead& read) {
  ASSERT(state_.is_whole(), "a halted or partly restored machine must not be read");
  std::string answer;
  const Stamp time = state_.time_at(context_.clock.now());
  if (!read.keeper.none()) {
    gate_.write_fill(read, time, answer);
  }
  const Status status = state_.machine().query(read.service, read.body, time, answer);
  if (!read.asked_by.none()) {
    const ResponseWindows::Link link = router_.link_to(read.asked_by);
    windows_.add(read, link, answer.size());
    router_.windows().add(read, link, answer.size());
  }
  read.done(status, answer, state_.origin());
}

std::vector<WaitingRead> ReadPath::take_all_to_forward() {
  std::vector<WaitingRead> all = reads_.take_all();
  for (WaitingRead& read : all) {
    gate_.forbid_caching(read);
  }
  return all;
}

void ReadPath::tick(Instant now) {
  const Duration timeout = kReadRoundTimeout + log_.raft().round_trip() * kReadRoundTrips;
  reads_.expire_round(now, timeout);
  if (!log_.leads()) {
    for (WaitingRead& read : reads_.take_pointless(now - timeout * kReadRoundsMax)) {
      gate_.forbid_caching(read);
      router_.hand_on(log_.id(), std::move(read));
    }
  }
  for (WaitingRead& late : reads_.take_late(now)) {
    late.done(Status(Code::kTimeout, "timed out waiting for a Raft read index"), {},
              state_.origin());
  }
  turn_.mark_dirty();
}

}  // namespace quorate::node
