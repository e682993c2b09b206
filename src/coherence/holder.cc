// SPDX-License-Identifier: Apache-2.0
#include "coherence/holder.h"

#include <algorithm>

#include "base/assert.h"
#include "base/mutant.h"

namespace quorate::coherence {
namespace {

// A node may serve cached responses only while it has a lease from the leader. After the last cache
// hit, it renews the lease this many more times (ten seconds by default), and then lets it expire.
constexpr uint32_t kRenewalsUnused = 200;

// A stale line is dropped after this many writes without a read, because each write of its key has
// to wait for this node.
constexpr uint8_t kUnreadWritesMax = 16;

// The number of notifications that are remembered for each group. Readers do not wait for a replica
// that lags behind all of them.
constexpr size_t kNotificationsMax = 64;

// The statistics count each exchange as two messages: a request and its response.
constexpr uint64_t kMessagesEach = 2;

// Shortens a cache lease by 10 % to allow for clock drift, as is done for Raft leader leases.
Duration with_margin(Duration lease) {
  if (MUTANT(cache_leases_ignore_drift)) {
    return lease * 13 / 10;
  }
  return lease * 9 / 10;
}

// Returns until when a key may be cached that had this TTL left at `sent`. The copy must not
// outlive the key, so a quarter is kept as a safety margin: the leader's clock may run 12.5 % fast
// while it is being corrected (env/slewing_clock.h), and the nodes' monotonic clocks may drift.
Instant certain_end(Instant sent, int64_t left_micros) {
  if (left_micros > Duration::seconds(100LL * 365 * 86'400).micros()) {
    return Instant::never();
  }
  return sent + Duration::micros(std::max<int64_t>(left_micros, 0)) / 4 * 3;
}

}  // namespace

// ---- reads --------------------------------------------------------------------------------------

const CacheLine* CacheHolder::find(const LineQuery& asked, Instant now) {
  CacheLine* const line = find_leased(asked, now);
  if (line == nullptr || line->is_stale || now >= line->end) {
    return nullptr;
  }
  count_hit(*line);
  return line;
}

CacheLine* CacheHolder::find_leased(const LineQuery& asked, Instant now) {
  const auto found = lines_.find(asked.line);
  if (found == lines_.end()) {
    return nullptr;
  }
  CacheLine& line = found->second;
  const LeaseScope& scope = scopes_[line.scope.at];
  if (scope.number != line.scope.number || !is_leased(scope, now) || line.query != asked.query) {
    return nullptr;
  }
  return &line;
}

void CacheHolder::count_hit(CacheLine& line) {
  line.region->was_read(line);
  ++line.region->counts.hits;
  leases_[scopes_[line.scope.at].lease].renewals_left = kRenewalsUnused;
}

bool CacheHolder::is_leased(const LeaseScope& scope, Instant now) const {
  // A cached response may be served only while this node's cache lease is valid. The lease's
  // session number must also be the same as when the response was cached. Markers such as [9] in
  // this file refer to the rules in docs/internals/cache.md.
  const Lease& lease = leases_[scope.lease];
  const bool is_of_session =
      lease.session == scope.session || MUTANT(cache_lines_outlive_sessions);         // [9]
  return is_of_session && (now < lease.end || MUTANT(cache_serves_without_a_lease));  // [1]
}

bool CacheHolder::is_good(const CacheLine& line, Instant now) const {
  const LeaseScope& scope = scopes_[line.scope.at];
  return scope.number == line.scope.number && is_leased(scope, now) && !line.is_stale &&
         now < line.end;
}

CacheHolder::Miss CacheHolder::miss(const LineQuery& asked, ReaderId reader, Instant now) {
  const bool has_waited = reader <= newest_reader_;
  newest_reader_ = std::max(newest_reader_, reader);
  const auto current = current_.find(asked.line);
  if (current != current_.end()) {
    PendingFill& request = requests_.at(current->second);
    if (request.query == asked.query && (!has_waited || reader <= request.newest_reader)) {
      request.readers.push_back(reader);
      return {current->second, false};
    }
    // The request is too old for this reader, or has a different query (a hash collision).
    // Invalidations find the request in flight through current_, where the new request now replaces
    // the old one. The old request could miss an invalidation, so its response must not be cached.
    request.is_void = true;
  }
  const RequestId id = next_request_++;
  requests_.emplace(id, PendingFill{.group = asked.group,
                                    .line = asked.line,
                                    .region = asked.region,
                                    .query = std::string(asked.query),
                                    .sent = now,
                                    .is_refreshable = asked.is_refreshable,
                                    .newest_reader = newest_reader_,
                                    .readers = {reader}});
  current_.insert_or_assign(asked.line, id);
  return {id, true};
}

CacheHolder::PendingFill CacheHolder::extract_request(RequestId id) {
  const auto found = requests_.find(id);
  ASSERT(found != requests_.end(), "the request is unknown or has already completed");
  PendingFill request = std::move(found->second);
  requests_.erase(found);
  const auto current = current_.find(request.line);
  if (current != current_.end() && current->second == id) {
    current_.erase(current);
  }
  return request;
}

CacheHolder::FillResult CacheHolder::filled(RequestId id, NodeId home, const FillHeader& fill,
                                            std::string_view answer, Instant now) {
  const PendingFill request = extract_request(id);
  region_of(request.region).counts.messages += home == self_ ? 0 : kMessagesEach;
  if (fill.keep) {
    if (fill.lease > Duration()) {
      lend(leases_[lease_of(home)], {request.sent, fill.session, fill.lease});
    }
    const uint32_t lease = lease_of(home);
    const bool is_of_session =
        leases_[lease].session == fill.session || MUTANT(cache_fills_outlive_sessions);
    // Do not cache a response that may be stale: its key was invalidated during the request, or the
    // lease's session number differs, which means that this node may have missed invalidations.
    if ((!request.is_void || MUTANT(cache_late_fills_are_kept)) &&  // [7]
        is_of_session) {                                            // [8]
      keep(request, scope_of(lease, request.group), fill, answer);
    }
  }
  // Concurrent readers of a key share one request to the leader. For a reader that arrived after
  // the request was sent, the response may be stale: a write may have completed in between. Such a
  // reader must retry, unless the response is now validly cached, which proves that it is still
  // current (rule 16 in docs/internals/cache.md).
  const auto line = lines_.find(request.line);
  const bool is_of_now =
      line != lines_.end() && is_good(line->second, now) && line->second.query == request.query;
  FillResult result;
  for (const ReaderId reader : request.readers) {
    if (reader <= request.newest_reader || is_of_now || MUTANT(cache_reads_join_earlier_ones)) {
      result.served.push_back(reader);
    } else {
      result.again.push_back(reader);
    }
  }
  return result;
}

CacheHolder::FillResult CacheHolder::failed(RequestId id) {
  const PendingFill request = extract_request(id);
  // The request had the timeout of its first reader. The others may have time left.
  return {{request.readers.front()}, {request.readers.begin() + 1, request.readers.end()}};
}

void CacheHolder::keep(const PendingFill& request, uint32_t scope, const FillHeader& fill,
                       std::string_view answer) {
  const bool is_stale =
      fill.is_stale ||                                                            // [6]
      (request.invalidated > fill.number && !MUTANT(cache_late_fills_are_kept));  // [7]
  if (request.is_refreshable) {
    scopes_[scope].sent = request.sent;
    scopes_[scope].time = fill.time;
  } else if (is_stale) {
    return;
  }
  erase(request.line);
  Region& region = region_of(request.region);
  CacheLine& line = lines_[request.line];
  line.id = request.line;
  line.region = &region;
  line.scope = {scope, scopes_[scope].number};
  line.end = certain_end(request.sent, fill.left.micros());
  line.query = request.query;
  line.answer = answer;
  line.number = std::max(fill.number, request.invalidated);
  line.is_refreshable = request.is_refreshable;
  leases_[scopes_[scope].lease].renewals_left = kRenewalsUnused;
  region.added(line);
  if (is_stale) {
    region.mark_stale(line);
  }
  make_room(region);
}

// ---- refreshes ----------------------------------------------------------------------------------

std::optional<CacheHolder::RefreshPoint> CacheHolder::begin_refresh(const LineQuery& asked,
                                                                    ReaderId reader, Instant now) {
  CacheLine* const line = find_leased(asked, now);
  if (line == nullptr || !line->is_stale) {
    return std::nullopt;
  }
  newest_reader_ = std::max(newest_reader_, reader);
  line->unread_writes = 0;
  return RefreshPoint{line->scope.number, line->number};
}

CacheHolder::RefreshStep CacheHolder::check_refresh(const LineQuery& asked, RefreshPoint point,
                                                    Index applied, Instant now) {
  const CacheLine* const line = find_leased(asked, now);
  if (line == nullptr || line->scope.number != point.scope) {
    return RefreshStep::kFetch;
  }
  const LeaseScope& scope = scopes_[line->scope.at];
  if (includes(scope, point.number, applied)) {
    return RefreshStep::kReadReplica;
  }
  const bool is_far_behind = scope.notifications.size() == kNotificationsMax &&
                             applied < scope.notifications.front().index;
  return is_far_behind ? RefreshStep::kFetch : RefreshStep::kWait;
}

bool CacheHolder::finish_refresh(LineId id, const ReplicaResponse& response, Instant now) {
  CacheLine& line = lines_.at(id);
  const LeaseScope& scope = scopes_[line.scope.at];
  const Instant end = certain_end(scope.sent, response.expires.micros() - scope.time.micros());
  if (now >= end) {
    return false;
  }
  count_hit(line);
  if (line.is_stale && (includes(scope, line.number, response.applied) ||
                        MUTANT(cache_refreshes_ignore_later_writes))) {  // [23]
    line.end = end;
    line.region->refresh(line, response.answer);
    make_room(*line.region);
  }
  return true;
}

bool CacheHolder::includes(const LeaseScope& scope, uint64_t number, Index applied) {
  const auto notification =
      std::ranges::lower_bound(scope.notifications, number, {}, &AppliedNotification::number);
  return notification != scope.notifications.end() &&
         (notification->index <= applied || MUTANT(cache_refreshes_from_lagging_replicas));  // [22]
}

void CacheHolder::on_notification(NodeId home, const AppliedNotification& notification) {
  LeaseScope& scope = scopes_[scope_of(lease_of(home), notification.group)];
  const bool is_late =
      !scope.notifications.empty() && notification.number <= scope.notifications.back().number;
  if (notification.session != scope.session || is_late) {
    return;
  }
  if (scope.notifications.size() == kNotificationsMax) {
    scope.notifications.erase(scope.notifications.begin());
  }
  scope.notifications.push_back(notification);
}

// ---- leases and invalidations -------------------------------------------------------------------

uint32_t CacheHolder::lease_of(NodeId home) {
  const auto found = std::find_if(leases_.begin(), leases_.end(),
                                  [home](const Lease& lease) { return lease.home == home; });
  if (found != leases_.end()) {
    return static_cast<uint32_t>(found - leases_.begin());
  }
  leases_.push_back({.home = home, .sent = {}, .end = {}});
  return static_cast<uint32_t>(leases_.size() - 1);
}

uint32_t CacheHolder::scope_of(uint32_t lease, GroupId group) {
  const auto [place, is_new] =
      scope_places_.try_emplace({lease, group}, static_cast<uint32_t>(scopes_.size()));
  if (is_new) {
    scopes_.push_back({.lease = lease});
  }
  LeaseScope& scope = scopes_[place->second];
  if (is_new || scope.session != leases_[lease].session) {
    scope.session = leases_[lease].session;
    scope.number = next_scope_++;
    scope.notifications.clear();
  }
  return place->second;
}

void CacheHolder::granted(NodeId home, const LeaseGrant& grant) {
  Lease& lease = leases_[lease_of(home)];
  const bool is_asked = std::count(lease.asked.begin(), lease.asked.end(), grant.sent) != 0;
  if (is_asked ||
      MUTANT(cache_takes_grants_of_others)) {  // see CacheHolder::granted() in holder.h [17]
    lend(lease, grant);
  }
}

void CacheHolder::renewing(NodeId home, Instant now) {
  Lease& lease = leases_[lease_of(home)];
  lease.asked[lease.asks++ % lease.asked.size()] = now;
}

// Updates the cache lease from the leader's reply to a renewal. Replies may arrive out of order, so
// a reply to an older renewal is ignored.
void CacheHolder::lend(Lease& lease, const LeaseGrant& grant) {
  if (grant.sent <= lease.sent) {
    return;
  }
  lease.sent = grant.sent;
  lease.session = grant.session;
  // Measure the lease from the time at which this node sent its renewal request. The lease then
  // expires here before it expires on the leader (rule 2 in docs/internals/cache.md).
  lease.end = grant.sent + with_margin(grant.lease);
}

InvalidationAck CacheHolder::invalidate(NodeId home, const Invalidation& invalidation) {
  const uint32_t scope = scope_of(lease_of(home), invalidation.group);
  if (home != self_) {
    count_invalidation(invalidation, scope);
  }
  InvalidationAck acknowledgement{invalidation.number, invalidation.group};
  for (const LineId line : invalidation.lines) {
    const bool is_cached = invalidate_line(line, scope, invalidation);
    const bool is_requested = invalidate_request(line, invalidation);
    if (is_cached || is_requested) {
      acknowledgement.kept.push_back(line);
    }
  }
  if (invalidation.everything) {
    scopes_[scope].number = next_scope_++;
    make_void(invalidation.group);
  }
  return acknowledgement;
}

bool CacheHolder::invalidate_line(LineId id, uint32_t scope, const Invalidation& invalidation) {
  const auto found = lines_.find(id);
  if (found == lines_.end()) {
    return false;
  }
  CacheLine& line = found->second;
  const bool may_refresh =
      invalidation.is_logged && line.is_refreshable && line.scope.number == scopes_[scope].number;
  if (may_refresh && invalidation.number <= line.number &&
      !MUTANT(cache_late_invalidations_count)) {
    return true;  // the line already accounts for this write [25]
  }
  if (!line.is_stale) {
    ++line.region->counts.invalidations;
  }
  if (!may_refresh || ++line.unread_writes >= kUnreadWritesMax) {
    erase(id);
    return false;
  }
  line.number = invalidation.number;
  line.region->mark_stale(line);
  return true;
}

bool CacheHolder::invalidate_request(LineId id, const Invalidation& invalidation) {
  const auto current = current_.find(id);
  if (current == current_.end()) {
    return false;
  }
  PendingFill& request = requests_.at(current->second);
  if (!invalidation.is_logged || !request.is_refreshable) {
    make_void(id);
    return false;
  }
  request.invalidated = std::max(request.invalidated, invalidation.number);
  return true;
}

void CacheHolder::count_invalidation(const Invalidation& invalidation, uint32_t scope) {
  std::vector<Region*> regions;
  const auto add = [&regions](Region* region) {
    if (std::find(regions.begin(), regions.end(), region) == regions.end()) {
      regions.push_back(region);
    }
  };
  for (const LineId line : invalidation.lines) {
    if (const auto found = lines_.find(line); found != lines_.end()) {
      add(found->second.region);
    } else if (const auto current = current_.find(line); current != current_.end()) {
      add(&region_of(requests_.at(current->second).region));
    }
  }
  if (invalidation.everything) {
    for (auto& [number, region] : regions_) {
      if (region.lines_of({scope, scopes_[scope].number}) != 0) {
        add(&region);
      }
    }
  }
  for (Region* const region : regions) {
    region->counts.messages += kMessagesEach + (invalidation.is_logged ? 1 : 0);
  }
}

void CacheHolder::make_void(LineId line) {
  if (const auto current = current_.find(line); current != current_.end()) {
    requests_.at(current->second).is_void = true;
    current_.erase(current);
  }
}

void CacheHolder::make_void(GroupId group) {
  for (auto& [id, request] : requests_) {
    if (request.group == group) {
      make_void(request.line);
    }
  }
}

std::vector<NodeId> CacheHolder::take_renewals(Instant now) {
  std::vector<NodeId> homes;
  for (Lease& lease : leases_) {
    if (lease.renewals_left > 0) {
      --lease.renewals_left;
      homes.push_back(lease.home);
    }
  }
  for (const NodeId home : homes) {
    renewing(home, now);
  }
  return homes;
}

// ---- eviction -----------------------------------------------------------------------------------

Region& CacheHolder::region_of(uint32_t number) {
  return regions_.try_emplace(number).first->second;
}

void CacheHolder::set_region(uint32_t number, const RegionOptions& options) {
  Region& region = region_of(number);
  region.set_options(options);
  make_room(region);
}

std::map<uint32_t, RegionStats> CacheHolder::stats(Instant now) const {
  std::map<uint32_t, RegionStats> all;
  for (const auto& [number, region] : regions_) {
    RegionStats& stats = all.emplace(number, region.stats()).first->second;
    for (uint32_t at = 0; at < scopes_.size(); ++at) {
      if (is_leased(scopes_[at], now)) {
        stats.shared += region.lines_of({at, scopes_[at].number});
      }
    }
  }
  return all;
}

bool CacheHolder::holds(LineId id, Instant now) const {
  const auto line = lines_.find(id);
  return line != lines_.end() && is_good(line->second, now);
}

void CacheHolder::erase(LineId id) {
  if (const auto found = lines_.find(id); found != lines_.end()) {
    found->second.region->removing(found->second);
    lines_.erase(found);
  }
}

void CacheHolder::make_room(Region& region) {
  while (CacheLine* const victim = region.victim()) {
    ++region.counts.evictions;
    erase(victim->id);
  }
}

}  // namespace quorate::coherence
