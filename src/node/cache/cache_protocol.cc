// SPDX-License-Identifier: Apache-2.0
#include "node/cache/cache_protocol.h"

#include <algorithm>
#include <optional>
#include <type_traits>
#include <utility>

#include "base/limits.h"
#include "base/prng.h"
#include "state/registry.h"

namespace quorate::node {

CacheProtocol::CacheProtocol(CacheProtocolHost& host, state::Proposer& proposer,
                             const Settings& settings)
    : host_(host),
      proposer_(proposer),
      settings_(settings),
      holder_(settings.self),
      home_({.lease = settings.lease,
             .ack_timeout = settings.heartbeat_interval,
             .first_sequence = mix64(settings.incarnation)}) {}

// ---- reads --------------------------------------------------------------------------------------

void CacheProtocol::read(const coherence::CacheableRead& read, state::Done done) {
  if (bypasses_cache(read.query.group)) {
    state::Query query = read.query;
    query.mode = {};
    proposer_.query(query, with_counting(read.region, std::move(done)));
    return;
  }
  const GroupId group = read.query.group;
  // Read the clock now, after the request has arrived. If the cache lease is still valid at this
  // time, no client can have seen a newer value than the cached one, so the read is linearizable.
  const Instant now = host_.now();
  if (std::string answer; try_read_cached(read, answer)) {
    done(Status(), answer, state::AnswerOrigin{group, {}, {}, settings_.self});
    return;
  }
  if (readers_.size() >= limits::kPendingRequestsMax) {
    done(Status(Code::kResourceExhausted, "too many reads are waiting for a leader; retry later"),
         {}, state::AnswerOrigin{group, {}, {}, settings_.self});
    return;
  }
  const coherence::CacheHolder::ReaderId id = next_reader_++;
  readers_.emplace(id, WaitingReader{read, std::string(read.query.body), now + read.query.timeout,
                                     std::move(done)});
  std::optional<coherence::CacheHolder::RefreshPoint> point;
  {
    const coherence::CacheLockGuard lock(settings_.mutex);
    point = holder_.begin_refresh(readers_.at(id).line(), id, now);
  }
  if (!point.has_value()) {
    return on_miss(id);
  }
  // The notification may be lost, or the write stalled. The reader must then have time left for a
  // fetch.
  refresh({id, *point, now + std::min(settings_.lease, read.query.timeout / 2)});
}

state::Done CacheProtocol::with_counting(uint32_t region, state::Done done) {
  return [this, region, alive = lifetime_.observe(), done = std::move(done)](
             const Status& status, std::string_view answer,
             const state::AnswerOrigin& origin) mutable {
    if (alive && status.ok()) {
      count_leader_read(region,
                        origin.node == settings_.self && state::code_of(answer) == Code::kOk);
    }
    done(status, answer, origin);
  };
}

void CacheProtocol::count_leader_read(uint32_t region, bool has_found_key) {
  const coherence::CacheLockGuard lock(settings_.mutex);
  if (has_found_key) {
    holder_.count_leader_hit(region);
  } else {
    holder_.count_miss(region);
  }
}

void CacheProtocol::refresh(const WaitingRefresh& waiting) {
  using Step = coherence::CacheHolder::RefreshStep;
  const WaitingReader& reader = readers_.at(waiting.reader);
  const GroupId group = reader.read.query.group;
  const Instant now = host_.now();
  Step step = Step::kFetch;
  std::optional<coherence::CacheHolder::ReplicaResponse> response;
  if (const std::optional<Index> applied = host_.applied_index(group)) {
    const coherence::CacheLockGuard lock(settings_.mutex);
    step = holder_.check_refresh(reader.line(), waiting.point, *applied, now);
    if (step == Step::kReadReplica) {
      response = host_.read_replica(reader.query());
    }
    if (response.has_value() && !holder_.finish_refresh(reader.read.line, *response, now)) {
      step = Step::kFetch;
    }
  }
  if (step == Step::kReadReplica && response.has_value()) {
    ++refresh_count_;
    auto reader_entry = readers_.extract(waiting.reader);
    reader_entry.mapped().done(Status(), response->answer,
                               state::AnswerOrigin{group, {}, {}, settings_.self});
  } else if (step == Step::kFetch || now >= waiting.fetch_fallback_at) {
    on_miss(waiting.reader);
  } else {
    refreshes_[group].push_back(waiting);
  }
}

void CacheProtocol::resume_refreshes(GroupId group) {
  // The readers are taken out first, because their callbacks may start new reads.
  if (const auto extracted = refreshes_.extract(group)) {
    for (const WaitingRefresh& waiting : extracted.mapped()) {
      refresh(waiting);
    }
  }
}

state::Query CacheProtocol::WaitingReader::query() const {
  state::Query full_query = read.query;
  full_query.body = body;
  full_query.mode = {};
  return full_query;
}

bool CacheProtocol::try_read_cached(const coherence::CacheableRead& read, std::string& answer) {
  const coherence::CacheLockGuard lock(settings_.mutex);
  const coherence::CacheLine* const line =
      holder_.find({read.query.group, read.line, read.region, read.query.body}, host_.now());
  if (line != nullptr) {
    answer = line->answer;
  }
  return line != nullptr;
}

void CacheProtocol::on_miss(coherence::CacheHolder::ReaderId id) {
  {
    const coherence::CacheLockGuard lock(settings_.mutex);
    holder_.count_miss(readers_.at(id).read.region);
  }
  fetch_from_leader(id);
}

void CacheProtocol::fetch_from_leader(coherence::CacheHolder::ReaderId id) {
  const WaitingReader& reader = readers_.at(id);
  state::Query query = reader.query();
  coherence::CacheHolder::LineQuery line = reader.line();
  line.is_refreshable = host_.applied_index(query.group).has_value();
  const Instant now = host_.now();
  coherence::CacheHolder::Miss miss;
  {
    const coherence::CacheLockGuard lock(settings_.mutex);
    miss = holder_.register_miss(line, id, now);
  }
  // Concurrent misses on the same cache entry share one request to the leader.
  if (!miss.is_new) {
    return;
  }
  query.timeout = std::max(reader.deadline - now, Duration());
  host_.fetch(query, lifetime_.guard([this, request = miss.request](
                                         const Status& status, std::string_view answer,
                                         const state::AnswerOrigin& origin) {
    on_fetched(request, status, answer, origin);
  }));
}

void CacheProtocol::on_fetched(coherence::CacheHolder::RequestId request, const Status& status,
                               std::string_view answer, const state::AnswerOrigin& origin) {
  const Result<coherence::FillHeader> fill =
      status.ok() ? coherence::consume_fill_header(answer) : Result<coherence::FillHeader>(status);
  const Status outcome = fill.status();
  coherence::CacheHolder::FillResult fill_result;
  {
    const coherence::CacheLockGuard lock(settings_.mutex);
    if (fill.ok()) {
      fill_result = holder_.on_fill(request, origin.node, *fill, answer, host_.now());
    } else {
      fill_result = holder_.on_fill_failed(request);
    }
  }
  const auto respond = [&](coherence::CacheHolder::ReaderId id, const Status& reply_status,
                           std::string_view payload) {
    auto reader = readers_.extract(id);
    reader.mapped().done(reply_status, payload, origin);
  };
  const Instant now = host_.now();
  // Concurrent misses share one request to the leader. Its response may be too old for readers that
  // joined after it was sent, so retry their reads.
  for (const coherence::CacheHolder::ReaderId id : fill_result.to_retry) {
    if (readers_.at(id).deadline > now) {
      fetch_from_leader(id);
    } else {
      if (outcome.ok()) {
        respond(id, Status(Code::kTimeout, "no response from the leader in time"), {});
      } else {
        respond(id, outcome, {});
      }
    }
  }
  for (const coherence::CacheHolder::ReaderId id : fill_result.served) {
    respond(id, outcome, outcome.ok() ? answer : std::string_view());
  }
}

// ---- lines that other nodes cache ---------------------------------------------------------------

coherence::FillHeader CacheProtocol::make_fill_header(GroupId group,
                                                      const coherence::CacheableResponse& answer,
                                                      NodeId reader,
                                                      coherence::CacheHome::ValueKind kind) {
  const Instant now = host_.now();
  Duration lease;
  // A cached response is valid only within the lease session whose number it carries. Granting a
  // lease may start a new session, so do that first, before recording that `reader` caches the
  // response.
  if (!home_.has_fresh_lease(reader, now)) {
    const std::optional<coherence::LeaseGrant> grant = home_.renew(reader, {}, now, host_);
    lease = grant.has_value() ? grant->lease : Duration();
  }
  std::optional<coherence::FillHeader> fill =
      home_.register_holder(group, answer, reader, now, kind);
  if (!fill.has_value()) {
    return {};
  }
  fill->lease = lease;
  fill->remaining_ttl = answer.remaining_ttl;
  return *fill;
}

bool CacheProtocol::send_notifications(GroupId group, Index applied) {
  const std::vector<coherence::CacheHome::OutgoingNotification> notifications =
      home_.on_applied(group, applied);
  for (const auto& [to, notification] : notifications) {
    send(to, notification);
  }
  return !notifications.empty();
}

state::Done CacheProtocol::mark_uncacheable(state::Done done) {
  return [done = std::move(done)](const Status& status, std::string_view answer,
                                  const state::AnswerOrigin& origin) mutable {
    std::string response;
    coherence::encode(coherence::FillHeader(), response);
    response.append(answer);
    done(status, response, origin);
  };
}

void CacheProtocol::add_write_buffer(std::shared_ptr<state::WriteBuffer> buffer) {
  std::erase_if(write_buffers_,
                [](const auto& each) { return each->is_orphaned && each->backlogs.empty(); });
  buffer->delegate = write_buffer_delegate_;
  write_buffers_.push_back(std::move(buffer));
}

void CacheProtocol::set_write_buffer_delegate(state::WriteBuffer::Delegate* delegate) {
  write_buffer_delegate_ = delegate;
  for (const auto& buffer : write_buffers_) {
    buffer->delegate = delegate;
  }
}

void CacheProtocol::retry_waiting() {
  for (const auto& [group, readers] : std::exchange(refreshes_, {})) {
    for (const WaitingRefresh& waiting : readers) {
      refresh(waiting);
    }
  }
}

// ---- messages -----------------------------------------------------------------------------------

bool CacheProtocol::on_message(NodeId from, std::string_view bytes) {
  const Result<coherence::Message> message = coherence::decode_message(bytes);
  if (message.ok()) {
    handle_message(from, *message);
  }
  return message.ok();
}

void CacheProtocol::handle_message(NodeId from, const coherence::Message& message) {
  if (const auto* const request = std::get_if<coherence::LeaseRequest>(&message)) {
    const std::optional<coherence::LeaseGrant> grant =
        home_.renew(from, *request, host_.now(), host_);
    if (grant.has_value()) {
      send(from, *grant);
    }
  } else if (const auto* const grant = std::get_if<coherence::LeaseGrant>(&message)) {
    const coherence::CacheLockGuard lock(settings_.mutex);
    holder_.on_lease_granted(from, *grant);
  } else if (const auto* const invalidation = std::get_if<coherence::Invalidation>(&message)) {
    coherence::InvalidationAck acknowledgement;
    {
      const coherence::CacheLockGuard lock(settings_.mutex);
      acknowledgement = holder_.invalidate(from, *invalidation);
    }
    ++invalidation_ack_count_;
    send(from, std::move(acknowledgement));
  } else if (const auto* const notification =
                 std::get_if<coherence::AppliedNotification>(&message)) {
    {
      const coherence::CacheLockGuard lock(settings_.mutex);
      holder_.on_notification(from, *notification);
    }
    resume_refreshes(notification->group);
  } else if (const auto* const ack = std::get_if<coherence::InvalidationAck>(&message)) {
    home_.on_invalidation_ack(from, *ack);
    host_.retry_blocked_writes(ack->group);
  }
}

// A node may cache responses of groups that it leads itself. Its messages to itself are handled
// directly.
void CacheProtocol::send(NodeId to, const coherence::Message& message) {
  if (to == settings_.self) {
    handle_message(to, message);
  } else {
    host_.send(to, message);
  }
}

void CacheProtocol::renew_leases() {
  const Instant now = host_.now();
  std::vector<NodeId> homes;
  {
    const coherence::CacheLockGuard lock(settings_.mutex);
    homes = holder_.start_due_renewals(now);
  }
  for (const NodeId home : homes) {
    send(home, coherence::LeaseRequest{now});
  }
}

void CacheProtocol::send_invalidations() {
  for (const coherence::CacheHome::OutgoingInvalidation& outgoing : home_.take_invalidations()) {
    send(outgoing.to, outgoing.invalidation);
  }
}

coherence::CacheTotals CacheProtocol::totals() const {
  const coherence::CacheLockGuard lock(settings_.mutex);
  coherence::CacheTotals totals = holder_.totals();
  totals.lost_writes = lost_writes_;
  totals.delayed_writes = home_.stats().delayed_writes;
  return totals;
}

coherence::NodeCacheStats CacheProtocol::stats() const {
  coherence::NodeCacheStats stats;
  {
    const coherence::CacheLockGuard lock(settings_.mutex);
    stats.regions = holder_.stats(host_.now());
  }
  stats.home = home_.stats();
  stats.acknowledgements = invalidation_ack_count_;
  stats.refreshes = refresh_count_;
  stats.lost_writes = lost_writes_;
  return stats;
}

}  // namespace quorate::node
