// SPDX-License-Identifier: Apache-2.0
#include "node/cache/cache_protocol.h"

#include <algorithm>
#include <optional>
#include <type_traits>
#include <utility>

#include "base/limits.h"
#include "base/prng.h"
#include "coherence/state.h"

namespace quorate::node {

CacheProtocol::CacheProtocol(CacheProtocolHost& ports, state::Proposer& proposer,
                             const Settings& settings)
    : ports_(ports),
      proposer_(proposer),
      settings_(settings),
      holder_(settings.self),
      home_({.lease = settings.lease,
             .ack_timeout = settings.heartbeat,
             .first_number = mix64(settings.incarnation)}),
      calls_(ports, home_, settings.self,
             [this](GroupId group, const coherence::CacheableResponse& answer, NodeId reader) {
               if (!may_keep(reader)) {
                 return coherence::FillHeader();
               }
               return fill(group, answer, reader, coherence::CacheHome::ValueKind::kUnlogged);
             }) {}

// ---- reads --------------------------------------------------------------------------------------

void CacheProtocol::read(const coherence::CacheableRead& read, state::Done done) {
  if (reads_state(read.query.group)) {
    if (read.query.service == coherence::State::kService) {
      return read_home(read.query, std::move(done));
    }
    state::Query query = read.query;
    query.mode = {};
    proposer_.query(query, std::move(done));
    return;
  }
  const GroupId group = read.query.group;
  // Read the clock now, after the request has arrived. If the cache lease is still valid at this
  // time, no client can have seen a newer value than the cached one, so the read is linearizable.
  const Instant now = ports_.now();
  if (std::string answer; hit(read, answer)) {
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
    const coherence::CacheLockGuard held(settings_.exclusion);
    point = holder_.begin_refresh(readers_.at(id).line(), id, now);
  }
  if (!point.has_value()) {
    return on_miss(id);
  }
  // The notification may be lost, or the write stalled. The reader must then have time left for a
  // fetch.
  refresh({id, *point, now + std::min(settings_.lease, read.query.timeout / 2)});
}

void CacheProtocol::refresh(const WaitingRefresh& waiting) {
  using Step = coherence::CacheHolder::RefreshStep;
  const WaitingReader& reader = readers_.at(waiting.reader);
  const GroupId group = reader.read.query.group;
  const Instant now = ports_.now();
  Step step = Step::kFetch;
  std::optional<coherence::CacheHolder::ReplicaResponse> response;
  if (const std::optional<Index> applied = ports_.applied(group)) {
    const coherence::CacheLockGuard held(settings_.exclusion);
    step = holder_.check_refresh(reader.line(), waiting.point, *applied, now);
    if (step == Step::kReadReplica) {
      response = ports_.read_replica(reader.query());
    }
    if (response.has_value() && !holder_.finish_refresh(reader.read.line, *response, now)) {
      step = Step::kFetch;
    }
  }
  if (step == Step::kReadReplica && response.has_value()) {
    ++refreshed_;
    auto served = readers_.extract(waiting.reader);
    served.mapped().done(Status(), response->answer,
                         state::AnswerOrigin{group, {}, {}, settings_.self});
  } else if (step == Step::kFetch || now >= waiting.fetch_at) {
    on_miss(waiting.reader);
  } else {
    refreshes_[group].push_back(waiting);
  }
}

void CacheProtocol::resume_refreshes(GroupId group) {
  // The readers are taken out first, because their callbacks may start new reads.
  if (const auto taken = refreshes_.extract(group)) {
    for (const WaitingRefresh& waiting : taken.mapped()) {
      refresh(waiting);
    }
  }
}

state::Query CacheProtocol::WaitingReader::query() const {
  state::Query whole = read.query;
  whole.body = body;
  whole.mode = {};
  return whole;
}

bool CacheProtocol::hit(const coherence::CacheableRead& read, std::string& answer) {
  const coherence::CacheLockGuard held(settings_.exclusion);
  const coherence::CacheLine* const line =
      holder_.find({read.query.group, read.line, read.region, read.query.body}, ports_.now());
  if (line != nullptr) {
    answer = line->answer;
  }
  return line != nullptr;
}

// Reads a cache value that is not replicated and exists only in the memory of the group's leader.
// The read bypasses this node's own cache.
void CacheProtocol::read_home(const state::Query& query, state::Done done) {
  if (!settings_.is_on) {
    return refuse(query.group, std::move(done));
  }
  ports_.fetch(query, [done = std::move(done)](const Status& status, std::string_view answer,
                                               const state::AnswerOrigin& origin) mutable {
    const Result<coherence::FillHeader> fill =
        status.ok() ? coherence::take_fill(answer) : Result<coherence::FillHeader>(status);
    done(fill.status(), fill.ok() ? answer : std::string_view(), origin);
  });
}

void CacheProtocol::refuse(GroupId group, state::Done done) {
  done(Status(Code::kPreconditionFailed,
              "memory-only, write_back and Redis-backed caches need consensus.lease_reads, which "
              "is off"),
       {}, state::AnswerOrigin{group, {}, {}, settings_.self});
}

void CacheProtocol::change(const state::Query& request, state::Done done) {
  if (settings_.is_on) {
    ports_.change(request, std::move(done));
  } else {
    refuse(request.group, std::move(done));
  }
}

void CacheProtocol::on_miss(coherence::CacheHolder::ReaderId id) {
  {
    const coherence::CacheLockGuard held(settings_.exclusion);
    holder_.count_miss(readers_.at(id).read.region);
  }
  ask(id);
}

void CacheProtocol::ask(coherence::CacheHolder::ReaderId id) {
  const WaitingReader& reader = readers_.at(id);
  state::Query query = reader.query();
  coherence::CacheHolder::LineQuery line = reader.line();
  line.is_refreshable =
      query.service != coherence::State::kService && ports_.applied(query.group).has_value();
  const Instant now = ports_.now();
  coherence::CacheHolder::Miss miss;
  {
    const coherence::CacheLockGuard held(settings_.exclusion);
    miss = holder_.miss(line, id, now);
  }
  // Concurrent misses on the same cache entry share one request to the leader.
  if (!miss.is_new) {
    return;
  }
  query.timeout = std::max(reader.deadline - now, Duration());
  ports_.fetch(query, lifetime_.guard([this, request = miss.request](
                                          const Status& status, std::string_view answer,
                                          const state::AnswerOrigin& origin) {
    on_fetched(request, status, answer, origin);
  }));
}

void CacheProtocol::on_fetched(coherence::CacheHolder::RequestId request, const Status& status,
                               std::string_view answer, const state::AnswerOrigin& origin) {
  const Result<coherence::FillHeader> fill =
      status.ok() ? coherence::take_fill(answer) : Result<coherence::FillHeader>(status);
  const Status outcome = fill.status();
  coherence::CacheHolder::FillResult filled;
  {
    const coherence::CacheLockGuard held(settings_.exclusion);
    if (fill.ok()) {
      filled = holder_.filled(request, origin.node, *fill, answer, ports_.now());
    } else {
      filled = holder_.failed(request);
    }
  }
  const auto tell = [&](coherence::CacheHolder::ReaderId id, const Status& response,
                        std::string_view found) {
    auto reader = readers_.extract(id);
    reader.mapped().done(response, found, origin);
  };
  const Instant now = ports_.now();
  // Concurrent misses share one request to the leader. Its response may be too old for readers that
  // joined after it was sent, so retry their reads.
  for (const coherence::CacheHolder::ReaderId id : filled.again) {
    if (readers_.at(id).deadline > now) {
      ask(id);
    } else {
      if (outcome.ok()) {
        tell(id, Status(Code::kTimeout, "no response from the leader in time"), {});
      } else {
        tell(id, outcome, {});
      }
    }
  }
  for (const coherence::CacheHolder::ReaderId id : filled.served) {
    tell(id, outcome, outcome.ok() ? answer : std::string_view());
  }
}

// ---- lines that other nodes cache ---------------------------------------------------------------

coherence::FillHeader CacheProtocol::fill(GroupId group, const coherence::CacheableResponse& answer,
                                          NodeId reader, coherence::CacheHome::ValueKind kind) {
  const Instant now = ports_.now();
  Duration lease;
  // A cached response is valid only within the lease session whose number it carries. Granting a
  // lease may start a new session, so do that first, before recording that `reader` caches the
  // response.
  if (!home_.is_leased(reader, now)) {
    const std::optional<coherence::LeaseGrant> grant = home_.renew(reader, {}, now, ports_);
    lease = grant.has_value() ? grant->lease : Duration();
  }
  std::optional<coherence::FillHeader> fill = home_.keep(group, answer.line, reader, now, kind);
  if (!fill.has_value()) {
    return {};
  }
  fill->lease = lease;
  fill->left = answer.left;
  return *fill;
}

bool CacheProtocol::send_notifications(GroupId group, Index applied) {
  const std::vector<coherence::CacheHome::OutgoingNotification> notifications =
      home_.applied(group, applied);
  for (const auto& [to, notification] : notifications) {
    send(to, notification);
  }
  return !notifications.empty();
}

state::Done CacheProtocol::without_keeping(state::Done done) {
  return [done = std::move(done)](const Status& status, std::string_view answer,
                                  const state::AnswerOrigin& origin) mutable {
    std::string filled;
    coherence::encode(coherence::FillHeader(), filled);
    filled.append(answer);
    done(status, filled, origin);
  };
}

// ---- values in the memory of this node ----------------------------------------------------------

void CacheProtocol::handle_call(HomeCall call) {
  calls_.submit(std::move(call));
  send_out();
  tell_unsaved();
}

void CacheProtocol::restart(GroupId group, Term term, Instant now) {
  home_.end(group, now);
  for (HomeCall& call : calls_.restart(group, term)) {
    hand_on(std::move(call));
  }
  tell_unsaved();
}

void CacheProtocol::hand_on(HomeCall call) {
  state::Query query;
  query.group = call.group;
  query.service = coherence::State::kService;
  query.body = call.body;
  query.timeout = call.deadline - ports_.now();
  if (call.changes) {
    return ports_.change(query, std::move(call.done));
  }
  // Forward the read to the new leader, and mark the response as not cacheable. That leader will
  // not know which node originally asked, so it could not invalidate a copy cached there.
  read_home(query, without_keeping(std::move(call.done)));
}

void CacheProtocol::tell_unsaved() {
  if (wake_ && calls_.store().has_unsaved()) {
    wake_();
  }
}

void CacheProtocol::advance() {
  for (const auto& [group, readers] : std::exchange(refreshes_, {})) {
    for (const WaitingRefresh& waiting : readers) {
      refresh(waiting);
    }
  }
  if (!calls_.empty()) {
    calls_.advance_all();
    send_out();
    tell_unsaved();
  }
}

// ---- messages -----------------------------------------------------------------------------------

bool CacheProtocol::on_message(NodeId from, std::string_view bytes) {
  const Result<coherence::Message> message = coherence::decode_message(bytes);
  if (message.ok()) {
    handle(from, *message);
  }
  return message.ok();
}

void CacheProtocol::handle(NodeId from, const coherence::Message& message) {
  if (const auto* const renew = std::get_if<coherence::LeaseRequest>(&message)) {
    const std::optional<coherence::LeaseGrant> grant =
        home_.renew(from, *renew, ports_.now(), ports_);
    if (grant.has_value()) {
      send(from, *grant);
    }
  } else if (const auto* const grant = std::get_if<coherence::LeaseGrant>(&message)) {
    const coherence::CacheLockGuard held(settings_.exclusion);
    holder_.granted(from, *grant);
  } else if (const auto* const invalidation = std::get_if<coherence::Invalidation>(&message)) {
    coherence::InvalidationAck acknowledgement;
    {
      const coherence::CacheLockGuard held(settings_.exclusion);
      acknowledgement = holder_.invalidate(from, *invalidation);
    }
    ++acknowledgements_;
    send(from, std::move(acknowledgement));
  } else if (const auto* const notification =
                 std::get_if<coherence::AppliedNotification>(&message)) {
    {
      const coherence::CacheLockGuard held(settings_.exclusion);
      holder_.on_notification(from, *notification);
    }
    resume_refreshes(notification->group);
  } else if (const auto* const answer = std::get_if<coherence::InvalidationAck>(&message)) {
    home_.acknowledged(from, *answer);
    ports_.go_on(answer->group);
    calls_.advance(answer->group);
    tell_unsaved();
  }
}

// A node may cache responses of groups that it leads itself. Its messages to itself are handled
// directly.
void CacheProtocol::send(NodeId to, const coherence::Message& message) {
  if (to == settings_.self) {
    handle(to, message);
  } else {
    ports_.send(to, message);
  }
}

void CacheProtocol::renew_leases() {
  const Instant now = ports_.now();
  std::vector<NodeId> homes;
  {
    const coherence::CacheLockGuard held(settings_.exclusion);
    homes = holder_.take_renewals(now);
  }
  for (const NodeId home : homes) {
    send(home, coherence::LeaseRequest{now});
  }
}

void CacheProtocol::send_out() {
  for (const coherence::CacheHome::OutgoingInvalidation& sending : home_.take_sendings()) {
    send(sending.to, sending.invalidation);
  }
}

coherence::NodeCacheStats CacheProtocol::stats() const {
  coherence::NodeCacheStats stats;
  {
    const coherence::CacheLockGuard held(settings_.exclusion);
    stats.regions = holder_.stats(ports_.now());
  }
  calls_.store().add_stats(stats.regions);
  stats.home = home_.stats();
  stats.acknowledgements = acknowledgements_;
  stats.refreshes = refreshed_;
  stats.lost_writes = calls_.store().lost_writes();
  return stats;
}

}  // namespace quorate::node
