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
constexpr Duration kReadTimeBudget = Duration::millis(3);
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

bool accepts_stale(state::ReadMode mode) {
  return mode.consistency == state::Consistency::kBounded ||
         mode.consistency == state::Consistency::kEventual || MUTANT(reads_report_expiry_early);
}

}  // namespace

std::optional<Duration> ReadPath::staleness_for(state::ReadMode mode, Instant now) const {
  using state::Consistency;
  if (!state_.is_usable() ||
      (state_.is_mid_entry() && mode.consistency != Consistency::kEventual)) {
    return std::nullopt;
  }
  std::optional<Index> read_index;
  if (log_.is_leader()) {
    read_index = log_.raft().lease_read_index(now);
  }
  if (read_index.has_value() && *read_index <= state_.applied()) {
    return Duration();
  }
  if (mode.consistency == Consistency::kLinearizable ||
      (mode.consistency == Consistency::kFollower && !MUTANT(follower_reads_without_asking))) {
    return std::nullopt;
  }
  const std::optional<StalenessBound> staleness_bound = reads_.staleness_bound(state_.applied());
  const Duration staleness = staleness_bound.has_value() ? now - staleness_bound->requested_at
                                                         : Duration::nanos(INT64_MAX);
  if (mode.consistency == Consistency::kBounded && staleness > mode.staleness_bound &&
      !MUTANT(bounds_are_ignored)) {
    return std::nullopt;
  }
  return staleness;
}

state::LocalReadView ReadPath::local_read_view(state::ServiceId service, state::ReadMode mode) {
  const Instant now = context_.clock.now();
  const std::optional<Duration> staleness = staleness_for(mode, now);
  if (!staleness.has_value() || (state_.has_paused_command() && !MUTANT(reads_see_trials))) {
    return {};
  }
  ++context_.counters.reads_local;
  if (mode.consistency == state::Consistency::kLinearizable) {
    ++read_count_;
  }
  // Request a new read index in the background when half of the staleness bound is used up, so that
  // a steady stream of bounded reads never has to wait for one.
  if (mode.consistency == state::Consistency::kBounded && *staleness > mode.staleness_bound / 2 &&
      reads_.request_refresh(mode.staleness_bound, now)) {
    scheduler_.mark_dirty();
  }
  return {state_.machine().service(service), state_.time_at(now), state_.origin(*staleness),
          accepts_stale(mode) ? Stamp::never() : state_.stamp()};
}

void ReadPath::add(WaitingRead read, state::ReadMode mode) {
  read.accepts_stale = accepts_stale(mode);
  const bool can_read_locally = local_read_view(read.service, mode).machine != nullptr;
  const bool is_held =
      !read.origin_node.none() && (has_held_reads_ || is_response_window_full(read));
  has_held_reads_ = has_held_reads_ || is_held;
  if (can_read_locally && !is_held && context_.inline_read_time < kReadTimeBudget) {
    Context& context = context_;  // the callback may destroy this group
    const Instant started_at = context.clock.now();
    serve(read);
    context.inline_read_time = context.inline_read_time + (context.clock.now() - started_at);
    return;
  }
  if (reads_.pending() >= limits::kPendingRequestsMax) {
    read.done(Status(Code::kResourceExhausted, "too many reads are pending in this Raft group"), {},
              state_.origin());
    return;
  }
  // Queue a read that needs no read index but cannot run now: its link is congested, this event
  // loop iteration has already spent kReadTimeBudget on reads, or a long-running command has
  // yielded halfway.
  if (can_read_locally ||
      (state_.has_paused_command() && staleness_for(mode, context_.clock.now()).has_value())) {
    reads_.serve_later(std::move(read), state_.applied());
    scheduler_.mark_dirty();
    return;
  }
  if (mode.consistency == state::Consistency::kLinearizable) {
    ++read_count_;
  }
  read.started_at = context_.clock.now();
  queue_for_read_index(std::move(read));
  scheduler_.mark_dirty();
}

void ReadPath::queue_for_read_index(WaitingRead read) {
  reads_.add(std::move(read));
  ++context_.counters.quorum_reads;
}

// Requests one read index from Raft for all waiting reads. Raft must check its leader lease against
// the current time. `turn_started_at`, the start of this event loop iteration, is too old for that:
// since then, the process may have been suspended past the end of the lease, and new reads may have
// arrived.
void ReadPath::request_read_index(Instant turn_started_at) {
  if (!reads_.wants_round(turn_started_at)) {
    return;
  }
  const Instant now = context_.clock.now();
  const uint64_t context = reads_.begin_round(now);
  if (!log_.raft().read(context, raft::ReadKind::kLeaseOrQuorum, now).ok()) {
    reads_.on_round_failed(context);  // the next tick retries, or times the reads out
  }
}

void ReadPath::on_read_index(const raft::ReadIndexResult& result) {
  if (result.ok) {
    reads_.on_round_granted(result.context, result.index);
  } else {
    reads_.on_round_failed(result.context);
  }
}

// Serves the reads whose read index has been applied. Stops after kReadTimeBudget, because a read
// may copy megabytes, and a client can send thousands of reads at once. Returns true if time ran
// out.
bool ReadPath::serve_granted() {
  if (!reads_.has_granted() || state_.is_rebuilding() || state_.is_halted() ||
      !state_.is_between_entries()) {
    return false;
  }
  const Instant started_at = context_.clock.now();
  std::vector<WaitingRead> ready_reads = reads_.take_servable(state_.applied());
  if (backlog_ != nullptr && started_at >= backlog_->sort_at) {
    sort_backlog(ready_reads);
    backlog_->sort_at = started_at + kSortInterval;
  }
  // The reads that must be held are moved to the front.
  auto held_end = ready_reads.begin();
  auto next = ready_reads.begin();
  for (Duration spent; next != ready_reads.end() && spent < kReadTimeBudget; ++next) {
    if (is_response_window_full(*next)) {
      if (held_end != next) {
        *held_end = std::move(*next);
      }
      ++held_end;
      continue;
    }
    ASSERT(state_.is_between_entries(), "a queued read must not see part of an entry");
    const Instant read_started_at = context_.clock.now();
    const std::optional<uint32_t> flow = next->flow;
    serve(*next);
    const Instant now = context_.clock.now();
    spent = spent + (now - read_started_at);
    if (backlog_ != nullptr && flow.has_value()) {
      backlog_->fair_queue.charge({.user = *flow}, now - read_started_at);
      backlog_times_.add(*flow, now - read_started_at, now);
    }
  }
  const bool ran_out_of_time = next != ready_reads.end();
  has_held_reads_ = held_end != ready_reads.begin() || (has_held_reads_ && ran_out_of_time);
  ready_reads.erase(held_end, next);
  if (!ready_reads.empty()) {
    reads_.requeue(std::move(ready_reads), state_.applied());
  }
  if (!ran_out_of_time && !has_held_reads_) {
    backlog_.reset();
  } else if (backlog_ == nullptr) {
    backlog_ = std::make_unique<Backlog>(Backlog{started_at + kSortInterval});
  }
  return ran_out_of_time;  // the next tick looks at the held reads again
}

bool ReadPath::is_response_window_full(const WaitingRead& read) const {
  // Reads of the meta group are small, and a node stops serving if they are held for long.
  if (read.origin_node.none() || read.service == state::ServiceId::kMeta) {
    return false;
  }
  const ResponseWindows::LinkProgress link = rerouter_.link_progress(read.origin_node);
  return response_windows_.is_full(read, link) || rerouter_.response_windows().is_full(read, link);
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
  ASSERT(state_.is_usable(), "a halted or partly restored machine must not be read");
  std::string answer;
  // A second attempt must not use a later time, or a scan could find newly expired keys for ever.
  const Stamp time = read.first_time.has_value() ? std::max(*read.first_time, state_.stamp())
                                                 : state_.time_at(context_.clock.now());
  if (!read.caching_node.none()) {
    gate_.write_fill_header(read, time, answer);
  }
  (void)state_.machine().take_observed_expiry(read.service);
  read.cold_reads.accepts_stale = read.accepts_stale;
  const Status status =
      state_.machine().query(read.service, read.body, time, answer, &read.cold_reads);
  if (read.cold_reads.has_given_up) {  // it has waited for the disk, and continues in the next turn
    reads_.serve_later(std::move(read), state_.applied());
    return scheduler_.mark_dirty();
  }
  if (state_.machine().take_observed_expiry(read.service) > state_.stamp() && !read.accepts_stale) {
    return wait_for_expiry(std::move(read), time);
  }
  if (!read.origin_node.none()) {
    const ResponseWindows::LinkProgress link = rerouter_.link_progress(read.origin_node);
    response_windows_.add(read, link, answer.size());
    rerouter_.response_windows().add(read, link, answer.size());
  }
  read.done(status, answer, state_.origin());
}

// The key is due, so the leader is about to propose an expiry command, unless another entry is in
// flight. The clock of a follower says nothing about when that will happen.
void ReadPath::wait_for_expiry(WaitingRead read, Stamp time) {
  if (!log_.is_leader()) {
    gate_.forbid_caching(read);
    return rerouter_.forward_read(state_.origin().group, std::move(read));
  }
  read.first_time = time;
  reads_.serve_later(std::move(read), state_.applied().next());
  scheduler_.mark_dirty();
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
  if (!log_.is_leader()) {
    for (WaitingRead& read : reads_.take_stalled(now - timeout * kReadRoundsMax)) {
      gate_.forbid_caching(read);
      rerouter_.forward_read(state_.origin().group, std::move(read));
    }
  }
  for (WaitingRead& expired : reads_.take_expired(now)) {
    expired.done(Status(Code::kTimeout, "timed out waiting for a Raft read index"), {},
                 state_.origin());
  }
  scheduler_.mark_dirty();
}

}  // namespace quorate::node
