// SPDX-License-Identifier: Apache-2.0
#include "coherence/holder.h"

#include <algorithm>

#include "base/assert.h"
#include "base/mutant.h"

namespace quorate::coherence {
namespace {

// A node may serve cached responses only while it has a lease from the leader. After the last cache
// hit, it renews the lease this many more times (ten seconds by default), and then lets it expire.
constexpr uint32_t kIdleRenewalsMax = 200;

// A stale line is dropped after this many writes without a read, because each write of its key has
// to wait for this node.
constexpr uint8_t kWritesSinceReadMax = 16;

// The number of notifications that are remembered for each group. Readers do not wait for a replica
// that lags behind all of them.
constexpr size_t kNotificationsMax = 64;

// The statistics count each exchange as two messages: a request and its response.
constexpr uint64_t kMessagesPerExchange = 2;

// Shortens a cache lease by 10 % to allow for clock drift, as is done for Raft leader leases.
Duration apply_drift_margin(Duration lease) {
  if (MUTANT(cache_leases_ignore_drift)) {
    return lease * 13 / 10;
  }
  return lease * 9 / 10;
}

// Returns until when a key may be cached that had this TTL left at `sent_at`. The copy must not
// outlive the key, so a quarter is kept as a safety margin: the leader's clock may run 12.5 % fast
// while it is being corrected (env/slewing_clock.h), and the nodes' monotonic clocks may drift.
Instant safe_expiry(Instant sent_at, int64_t remaining_ttl_micros) {
  if (remaining_ttl_micros > Duration::seconds(100LL * 365 * 86'400).micros()) {
    return Instant::never();
  }
  return sent_at + Duration::micros(std::max<int64_t>(remaining_ttl_micros, 0)) / 4 * 3;
}

}  // namespace

// ---- reads --------------------------------------------------------------------------------------

const CacheLine* CacheHolder::find(const LineQuery& query, Instant now) {
  CacheLine* const line = find_leased(query, now);
  if (line == nullptr || line->is_stale || now >= line->expires_at) {
    return nullptr;
  }
  count_hit(*line);
  return line;
}

CacheLine* CacheHolder::find_leased(const LineQuery& query, Instant now) {
  const auto found = lines_.find(query.line);
  if (found == lines_.end()) {
    return nullptr;
  }
  CacheLine& line = found->second;
  const LeaseScope& scope = scopes_[line.scope.index];
  if (scope.generation != line.scope.generation || !is_leased(scope, now) ||
      line.query != query.query) {
    return nullptr;
  }
  return &line;
}

void CacheHolder::count_hit(CacheLine& line) {
  line.region->on_hit(line);
  ++line.region->counts.hits;
  ++hits_;
  leases_[scopes_[line.scope.index].lease_index].renewals_left = kIdleRenewalsMax;
}

bool CacheHolder::is_leased(const LeaseScope& scope, Instant now) const {
  // A cached response may be served only while this node's cache lease is valid. The lease's
  // session number must also be the same as when the response was cached. Markers such as [9] in
  // this file refer to the rules in docs/internals/cache.md.
  const Lease& lease = leases_[scope.lease_index];
  const bool is_same_session =
      lease.session == scope.session || MUTANT(cache_lines_outlive_sessions);  // [9]
  return is_same_session &&
         (now < lease.expires_at || MUTANT(cache_serves_without_a_lease));  // [1]
}

bool CacheHolder::is_servable(const CacheLine& line, Instant now) const {
  const LeaseScope& scope = scopes_[line.scope.index];
  return scope.generation == line.scope.generation && is_leased(scope, now) && !line.is_stale &&
         now < line.expires_at;
}

CacheHolder::Miss CacheHolder::register_miss(const LineQuery& query, ReaderId reader, Instant now) {
  const bool has_waited = reader <= newest_reader_;
  newest_reader_ = std::max(newest_reader_, reader);
  const auto inflight = inflight_by_line_.find(query.line);
  if (inflight != inflight_by_line_.end()) {
    PendingFill& request = requests_.at(inflight->second);
    if (request.query == query.query && (!has_waited || reader <= request.newest_reader)) {
      request.readers.push_back(reader);
      return {inflight->second, false};
    }
    // The request is too old for this reader, or has a different query (a hash collision).
    // Invalidations find the request in flight through inflight_by_line_, where the new request now
    // replaces the old one. The old request could miss an invalidation, so its response must not be
    // cached.
    request.is_invalidated = true;
  }
  const RequestId id = next_request_++;
  requests_.emplace(id, PendingFill{.group = query.group,
                                    .line = query.line,
                                    .region = query.region,
                                    .query = std::string(query.query),
                                    .sent_at = now,
                                    .is_refreshable = query.is_refreshable,
                                    .newest_reader = newest_reader_,
                                    .readers = {reader}});
  inflight_by_line_.insert_or_assign(query.line, id);
  return {id, true};
}

CacheHolder::PendingFill CacheHolder::extract_request(RequestId id) {
  const auto found = requests_.find(id);
  ASSERT(found != requests_.end(), "the request is unknown or has already completed");
  PendingFill request = std::move(found->second);
  requests_.erase(found);
  const auto inflight = inflight_by_line_.find(request.line);
  if (inflight != inflight_by_line_.end() && inflight->second == id) {
    inflight_by_line_.erase(inflight);
  }
  return request;
}

CacheHolder::FillResult CacheHolder::on_fill(RequestId id, NodeId home, const FillHeader& fill,
                                             std::string_view answer, Instant now) {
  const PendingFill request = extract_request(id);
  region_of(request.region).counts.messages += home == self_ ? 0 : kMessagesPerExchange;
  if (fill.is_cacheable) {
    if (fill.lease > Duration()) {
      apply_grant(leases_[find_or_add_lease(home)], {request.sent_at, fill.session, fill.lease});
    }
    const uint32_t lease = find_or_add_lease(home);
    const bool is_same_session =
        leases_[lease].session == fill.session || MUTANT(cache_fills_outlive_sessions);
    // Do not cache a response that may be stale: its key was invalidated during the request, or the
    // lease's session number differs, which means that this node may have missed invalidations.
    if ((!request.is_invalidated || MUTANT(cache_late_fills_are_kept)) &&  // [7]
        is_same_session) {                                                 // [8]
      insert_line(request, find_or_add_scope(lease, request.group), fill, answer);
    }
  }
  // Concurrent readers of a key share one request to the leader. For a reader that arrived after
  // the request was sent, the response may be stale: a write may have completed in between. Such a
  // reader must retry, unless the response is now validly cached, which proves that it is still
  // current (rule 16 in docs/internals/cache.md). The line may be from a later request, so the
  // responses must be compared.
  const auto line = lines_.find(request.line);
  const bool has_current_line = line != lines_.end() && is_servable(line->second, now) &&
                                line->second.query == request.query &&
                                line->second.answer == answer;
  FillResult result;
  for (const ReaderId reader : request.readers) {
    if (reader <= request.newest_reader || has_current_line ||
        MUTANT(cache_reads_join_earlier_ones)) {
      result.served.push_back(reader);
    } else {
      result.to_retry.push_back(reader);
    }
  }
  return result;
}

CacheHolder::FillResult CacheHolder::on_fill_failed(RequestId id) {
  const PendingFill request = extract_request(id);
  // The request had the timeout of its first reader. The others may have time left.
  return {{request.readers.front()}, {request.readers.begin() + 1, request.readers.end()}};
}

void CacheHolder::insert_line(const PendingFill& request, uint32_t scope, const FillHeader& fill,
                              std::string_view answer) {
  const bool is_stale = fill.is_stale ||  // [6]
                        (request.last_invalidation_sequence > fill.sequence &&
                         !MUTANT(cache_late_fills_are_kept));  // [7]
  if (request.is_refreshable) {
    scopes_[scope].group_time_sampled_at = request.sent_at;
    scopes_[scope].group_time = fill.group_time;
  } else if (is_stale) {
    return;
  }
  erase(request.line);
  Region& region = region_of(request.region);
  CacheLine& line = lines_[request.line];
  line.id = request.line;
  line.region = &region;
  line.scope = {scope, scopes_[scope].generation};
  line.expires_at = safe_expiry(request.sent_at, fill.remaining_ttl.micros());
  line.query = request.query;
  line.answer = answer;
  line.sequence = std::max(fill.sequence, request.last_invalidation_sequence);
  line.is_refreshable = request.is_refreshable;
  leases_[scopes_[scope].lease_index].renewals_left = kIdleRenewalsMax;
  region.on_insert(line);
  if (is_stale) {
    region.mark_stale(line);
  }
  evict_to_fit(region);
}

// ---- refreshes ----------------------------------------------------------------------------------

std::optional<CacheHolder::RefreshPoint> CacheHolder::begin_refresh(const LineQuery& query,
                                                                    ReaderId reader, Instant now) {
  CacheLine* const line = find_leased(query, now);
  if (line == nullptr || !line->is_stale) {
    return std::nullopt;
  }
  newest_reader_ = std::max(newest_reader_, reader);
  line->writes_since_read = 0;
  return RefreshPoint{line->scope.generation, line->sequence};
}

CacheHolder::RefreshStep CacheHolder::check_refresh(const LineQuery& query, RefreshPoint point,
                                                    Index applied, Instant now) {
  const CacheLine* const line = find_leased(query, now);
  if (line == nullptr || line->scope.generation != point.scope_generation) {
    return RefreshStep::kFetch;
  }
  const LeaseScope& scope = scopes_[line->scope.index];
  if (includes_writes(scope, point.sequence, applied)) {
    return RefreshStep::kReadReplica;
  }
  const bool is_far_behind = scope.notifications.size() == kNotificationsMax &&
                             applied < scope.notifications.front().index;
  return is_far_behind ? RefreshStep::kFetch : RefreshStep::kWait;
}

bool CacheHolder::finish_refresh(LineId id, const ReplicaResponse& response, Instant now) {
  CacheLine& line = lines_.at(id);
  const LeaseScope& scope = scopes_[line.scope.index];
  const Instant expires_at = safe_expiry(scope.group_time_sampled_at,
                                         response.expires.micros() - scope.group_time.micros());
  if (now >= expires_at) {
    return false;
  }
  count_hit(line);
  if (line.is_stale && (includes_writes(scope, line.sequence, response.applied) ||
                        MUTANT(cache_refreshes_ignore_later_writes))) {  // [23]
    line.expires_at = expires_at;
    line.region->refresh(line, response.answer);
    evict_to_fit(*line.region);
  }
  return true;
}

bool CacheHolder::includes_writes(const LeaseScope& scope, uint64_t sequence, Index applied) {
  const auto notification =
      std::ranges::lower_bound(scope.notifications, sequence, {}, &AppliedNotification::sequence);
  return notification != scope.notifications.end() &&
         (notification->index <= applied || MUTANT(cache_refreshes_from_lagging_replicas));  // [22]
}

void CacheHolder::on_notification(NodeId home, const AppliedNotification& notification) {
  LeaseScope& scope = scopes_[find_or_add_scope(find_or_add_lease(home), notification.group)];
  const bool is_late =
      !scope.notifications.empty() && notification.sequence <= scope.notifications.back().sequence;
  if (notification.session != scope.session || is_late) {
    return;
  }
  if (scope.notifications.size() == kNotificationsMax) {
    scope.notifications.erase(scope.notifications.begin());
  }
  scope.notifications.push_back(notification);
}

// ---- leases and invalidations -------------------------------------------------------------------

uint32_t CacheHolder::find_or_add_lease(NodeId home) {
  const auto found =
      std::ranges::find_if(leases_, [home](const Lease& lease) { return lease.home == home; });
  if (found != leases_.end()) {
    return static_cast<uint32_t>(found - leases_.begin());
  }
  leases_.push_back({.home = home, .sent_at = {}, .expires_at = {}});
  return static_cast<uint32_t>(leases_.size() - 1);
}

uint32_t CacheHolder::find_or_add_scope(uint32_t lease, GroupId group) {
  const auto [entry, is_new] =
      scope_indexes_.try_emplace({lease, group}, static_cast<uint32_t>(scopes_.size()));
  if (is_new) {
    scopes_.push_back({.lease_index = lease});
  }
  LeaseScope& scope = scopes_[entry->second];
  if (is_new || scope.session != leases_[lease].session) {
    scope.session = leases_[lease].session;
    scope.generation = next_generation_++;
    scope.notifications.clear();
  }
  return entry->second;
}

void CacheHolder::on_lease_granted(NodeId home, const LeaseGrant& grant) {
  Lease& lease = leases_[find_or_add_lease(home)];
  const bool was_requested =
      std::count(lease.renewal_times.begin(), lease.renewal_times.end(), grant.sent_at) != 0;
  // See CacheHolder::on_lease_granted() in holder.h [17].
  if (was_requested || MUTANT(cache_takes_grants_of_others)) {
    apply_grant(lease, grant);
  }
}

void CacheHolder::on_renewal_sent(NodeId home, Instant now) {
  Lease& lease = leases_[find_or_add_lease(home)];
  lease.renewal_times[lease.renewal_count++ % lease.renewal_times.size()] = now;
}

// Updates the cache lease from the leader's reply to a renewal. Replies may arrive out of order, so
// a reply to an older renewal is ignored.
void CacheHolder::apply_grant(Lease& lease, const LeaseGrant& grant) {
  if (grant.sent_at <= lease.sent_at) {
    return;
  }
  lease.sent_at = grant.sent_at;
  lease.session = grant.session;
  // Measure the lease from the time at which this node sent its renewal request. The lease then
  // expires here before it expires on the leader (rule 2 in docs/internals/cache.md).
  lease.expires_at = grant.sent_at + apply_drift_margin(grant.lease);
}

InvalidationAck CacheHolder::invalidate(NodeId home, const Invalidation& invalidation) {
  const uint32_t scope = find_or_add_scope(find_or_add_lease(home), invalidation.group);
  if (home != self_) {
    count_invalidation(invalidation, scope);
  }
  InvalidationAck acknowledgement{invalidation.sequence, invalidation.group};
  for (const LineId line : invalidation.lines) {
    const bool is_cached = invalidate_line(line, scope, invalidation);
    const bool has_pending_fill = invalidate_request(line, invalidation);
    if (is_cached || has_pending_fill) {
      acknowledgement.retained_lines.push_back(line);
    }
  }
  if (invalidation.all_lines) {
    scopes_[scope].generation = next_generation_++;
    discard_pending_fills(invalidation.group);
  }
  return acknowledgement;
}

bool CacheHolder::invalidate_line(LineId id, uint32_t scope, const Invalidation& invalidation) {
  const auto found = lines_.find(id);
  if (found == lines_.end()) {
    return false;
  }
  CacheLine& line = found->second;
  const bool may_refresh = invalidation.is_logged && line.is_refreshable &&
                           line.scope.generation == scopes_[scope].generation;
  if (may_refresh && invalidation.sequence <= line.sequence &&
      !MUTANT(cache_late_invalidations_count)) {
    return true;  // the line already accounts for this write [25]
  }
  if (!line.is_stale) {
    ++line.region->counts.invalidations;
  }
  if (!may_refresh || ++line.writes_since_read >= kWritesSinceReadMax) {
    erase(id);
    return false;
  }
  line.sequence = invalidation.sequence;
  line.region->mark_stale(line);
  return true;
}

bool CacheHolder::invalidate_request(LineId id, const Invalidation& invalidation) {
  const auto inflight = inflight_by_line_.find(id);
  if (inflight == inflight_by_line_.end()) {
    return false;
  }
  PendingFill& request = requests_.at(inflight->second);
  if (!invalidation.is_logged || !request.is_refreshable) {
    discard_pending_fills(id);
    return false;
  }
  request.last_invalidation_sequence =
      std::max(request.last_invalidation_sequence, invalidation.sequence);
  return true;
}

void CacheHolder::count_invalidation(const Invalidation& invalidation, uint32_t scope) {
  std::vector<Region*> regions;
  const auto add = [&regions](Region* region) {
    if (!std::ranges::contains(regions, region)) {
      regions.push_back(region);
    }
  };
  for (const LineId line : invalidation.lines) {
    if (const auto found = lines_.find(line); found != lines_.end()) {
      add(found->second.region);
    } else if (const auto inflight = inflight_by_line_.find(line);
               inflight != inflight_by_line_.end()) {
      add(&region_of(requests_.at(inflight->second).region));
    }
  }
  if (invalidation.all_lines) {
    for (auto& [region_id, region] : regions_) {
      if (region.line_count_in({scope, scopes_[scope].generation}) != 0) {
        add(&region);
      }
    }
  }
  for (Region* const region : regions) {
    region->counts.messages += kMessagesPerExchange + (invalidation.is_logged ? 1 : 0);
  }
}

void CacheHolder::discard_pending_fills(LineId line) {
  if (const auto inflight = inflight_by_line_.find(line); inflight != inflight_by_line_.end()) {
    requests_.at(inflight->second).is_invalidated = true;
    inflight_by_line_.erase(inflight);
  }
}

void CacheHolder::discard_pending_fills(GroupId group) {
  for (auto& [id, request] : requests_) {
    if (request.group == group) {
      discard_pending_fills(request.line);
    }
  }
}

std::vector<NodeId> CacheHolder::start_due_renewals(Instant now) {
  std::vector<NodeId> homes;
  for (Lease& lease : leases_) {
    if (lease.renewals_left > 0) {
      --lease.renewals_left;
      homes.push_back(lease.home);
    }
  }
  for (const NodeId home : homes) {
    on_renewal_sent(home, now);
  }
  return homes;
}

// ---- eviction -----------------------------------------------------------------------------------

Region& CacheHolder::region_of(uint32_t region_id) {
  return regions_.try_emplace(region_id).first->second;
}

void CacheHolder::set_region(uint32_t region_id, const RegionOptions& options) {
  Region& region = region_of(region_id);
  region.set_options(options);
  evict_to_fit(region);
}

std::map<uint32_t, RegionStats> CacheHolder::stats(Instant now) const {
  std::map<uint32_t, RegionStats> by_region;
  for (const auto& [region_id, region] : regions_) {
    RegionStats& stats = by_region.emplace(region_id, region.stats()).first->second;
    for (uint32_t at = 0; at < scopes_.size(); ++at) {
      if (is_leased(scopes_[at], now)) {
        stats.shared += region.line_count_in({at, scopes_[at].generation});
      }
    }
  }
  return by_region;
}

bool CacheHolder::is_cached(LineId id, Instant now) const {
  const auto line = lines_.find(id);
  return line != lines_.end() && is_servable(line->second, now);
}

void CacheHolder::erase(LineId id) {
  if (const auto found = lines_.find(id); found != lines_.end()) {
    found->second.region->on_remove(found->second);
    lines_.erase(found);
  }
}

void CacheHolder::evict_to_fit(Region& region) {
  while (CacheLine* const victim = region.next_victim()) {
    ++region.counts.evictions;
    erase(victim->id);
  }
}

}  // namespace quorate::coherence
