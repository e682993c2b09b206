// SPDX-License-Identifier: Apache-2.0
#include "node/cache/home_call_queue.h"

#include <set>
#include <string_view>
#include <utility>
#include <vector>

#include "base/limits.h"
#include "base/mutant.h"

namespace quorate::node {
namespace {

using coherence::HomeAnswer;
using coherence::HomeRequest;
using coherence::HomeStore;

}  // namespace

void HomeCallQueue::submit(HomeCall call) {
  const GroupId id = call.group;
  const state::AnswerOrigin origin{id, {}, {}, self_};
  if (waiting_count_ >= limits::kPendingRequestsMax) {
    call.done(Status(Code::kResourceExhausted, "too many requests are waiting for this cache"), {},
              origin);
    return;
  }
  Queue single_call;
  WaitingCall& waiting = single_call.emplace_back(WaitingCall{.call = std::move(call)});
  const Result<HomeRequest> request = coherence::decode_home_request(waiting.call.body);
  if (!request.ok()) {
    waiting.call.done(request.status(), {}, origin);
    return;
  }
  waiting.request = *request;
  Group& group = groups_[id];
  group.queue.splice(group.queue.end(), single_call);
  ++waiting_count_;
  Queue finished;
  // A long queue is left to the next tick, or a batch of writes would scan it once for each write.
  constexpr size_t kInlineScanLengthMax = 16;
  if (try_serve_newest(id, group, finished) && group.queue.size() <= kInlineScanLengthMax) {
    while (serve_ready_calls(id, group, finished)) {
    }
  }
  respond_all(id, std::move(finished));
}

// Tries to serve the request that was just queued. Returns true if the caller must scan the whole
// queue, because other requests may now be able to proceed. Scanning on every submit would take
// quadratic time, and thousands of requests may be queued, for example during a slow write-back.
bool HomeCallQueue::try_serve_newest(GroupId id, Group& group, Queue& finished) {
  const auto newest = std::prev(group.queue.end());
  const HomeRequest& request = newest->request;
  if (request.is_write() && ++group.queued_writes[std::string(request.key)] > 1) {
    // An earlier write of this key is still queued, so the new write normally just waits behind it.
    // But the earlier write may be waiting for a lock on the key. The holder releases that lock
    // with a write that carries its fencing number (Condition::kVersion). Such a write must be able
    // to overtake, so tell the caller to scan the whole queue.
    return request.condition == HomeRequest::Condition::kVersion;
  }
  return may_serve(id, group, host_.now()) &&
         serve(id, group, newest, false, finished) == ServeResult::kChanged;
}

void HomeCallQueue::retry_all_groups() {
  std::vector<GroupId> ids;
  for (const auto& [id, group] : groups_) {
    if (!group.queue.empty()) {
      ids.push_back(id);
    }
  }
  for (const GroupId id : ids) {
    retry_group(id);
  }
}

void HomeCallQueue::retry_group(GroupId id) {
  const auto found = groups_.find(id);
  if (found == groups_.end()) {
    return;
  }
  Queue finished;
  while (serve_ready_calls(id, found->second, finished)) {
  }
  respond_all(id, std::move(finished));
}

void HomeCallQueue::respond_all(GroupId id, Queue finished) {
  waiting_count_ -= finished.size();
  for (WaitingCall& waiting : finished) {
    // The callback may re-enter submit().
    waiting.call.done(waiting.status, waiting.answer, state::AnswerOrigin{id, {}, {}, self_});
  }
}

std::vector<HomeCall> HomeCallQueue::on_leadership_changed(GroupId id, Term term) {
  store_.end_leadership(id);
  Group& group = groups_[id];
  group.term = term;
  group.is_serving = false;
  waiting_count_ -= group.queue.size();
  group.queued_writes.clear();
  std::vector<HomeCall> calls;
  for (WaitingCall& waiting : std::exchange(group.queue, {})) {
    calls.push_back(std::move(waiting.call));
  }
  return calls;
}

// ---- one pass -----------------------------------------------------------------------------------

bool HomeCallQueue::may_serve(GroupId id, Group& group, Instant now) {
  if (group.term.none() || !host_.has_leader_lease(id) || !host_.knows_prior_leases(id)) {
    return false;
  }
  // Other nodes may still serve values that they cached from the previous leader. This node cannot
  // invalidate those, so it waits until their leases have expired.
  if (!home_.may_serve(id, now) && !MUTANT(cache_new_home_reads_at_once)) {
    return false;
  }
  if (!std::exchange(group.is_serving, true)) {
    store_.begin_leadership(id, coherence::first_version_of(group.term), host_.wall());
  }
  return true;
}

bool HomeCallQueue::serve_ready_calls(GroupId id, Group& group, Queue& finished) {
  const Instant now = host_.now();
  const bool can_serve = !group.queue.empty() && may_serve(id, group, now);
  std::set<std::string_view> blocked_keys;  // keys with an earlier change that waits
  bool has_changed = false;
  for (auto at = group.queue.begin(); at != group.queue.end();) {
    const auto next = std::next(at);
    if (!can_serve && at->call.deadline > now) {
      at = next;
      continue;
    }
    const ServeResult result =
        serve(id, group, at, blocked_keys.contains(at->request.key), finished);
    has_changed = has_changed || result == ServeResult::kChanged;
    if (result == ServeResult::kMustWait && at->is_invalidating) {
      // This write has begun to invalidate cached copies, so later writes of the key must wait. A
      // write that is only waiting for a client to unlock the key must not block later writes,
      // because one of them may release that lock (the "claim").
      blocked_keys.insert(at->request.key);
    }
    at = next;
  }
  return has_changed && !group.queue.empty();
}

HomeCallQueue::ServeResult HomeCallQueue::serve(GroupId id, Group& group, Queue::iterator at,
                                                bool is_blocked, Queue& finished) {
  const Instant now = host_.now();
  const HomeRequest& request = at->request;
  ServeResult result = ServeResult::kServed;
  if (at->call.deadline <= now) {
    at->status = Status(Code::kTimeout, "timed out waiting for the node that owns this cache key");
  } else if (at->status = store_.check_request(id, request, host_.region_epoch(id, request.region),
                                               host_.wall());
             !at->status.ok()) {
    result = ServeResult::kChanged;  // may unblock later requests
  } else if (!request.is_write()) {
    serve_read(id, *at);
  } else if (!is_blocked && try_write(id, *at, now)) {
    result = ServeResult::kChanged;
  } else {
    return ServeResult::kMustWait;
  }
  if (at->is_invalidating && home_.is_tracking(id)) {
    home_.cancel_write(id, at->ticket);
  }
  if (request.is_write()) {
    const auto queued_writes = group.queued_writes.find(request.key);
    if (--queued_writes->second == 0) {
      group.queued_writes.erase(queued_writes);
    }
  }
  finished.splice(finished.end(), group.queue, at);
  return result;
}

void HomeCallQueue::serve_read(GroupId id, WaitingCall& waiting) {
  const Stamp wall = host_.wall();
  const HomeRequest& request = waiting.request;
  const HomeAnswer found = store_.get(id, request, wall);
  const bool is_known =
      found.state == HomeAnswer::KeyState::kValue || found.state == HomeAnswer::KeyState::kAbsent;
  coherence::FillHeader fill;
  if (is_known && host_.is_cacheable(id)) {
    const Duration remaining_ttl = found.expires_at == Stamp::never()
                                       ? coherence::CacheableResponse::kForever
                                       : found.expires_at - wall;
    fill =
        make_fill_header_(id, {coherence::line_of_key(request.region, request.key), remaining_ttl},
                          waiting.call.caching_node);
  }
  if (fill.is_cacheable) {
    store_.mark_shared(id, request);
  }
  coherence::encode(fill, waiting.answer);
  coherence::encode(found, waiting.answer);
}

bool HomeCallQueue::try_write(GroupId id, WaitingCall& waiting, Instant now) {
  const HomeRequest& request = waiting.request;
  const Stamp wall = host_.wall();
  const HomeStore::WriteReadiness readiness = store_.write_readiness(id, request, wall);
  // A write-back ("dirty") value exists only on this node until it is saved. To give this node time
  // to save it, a new leader waits for the cache lease duration that it finds in the Raft log. So
  // delay such a write until that duration is logged, which is_cacheable() checks.
  if (readiness == HomeStore::WriteReadiness::kBusy ||
      (request.is_dirty() && !host_.is_cacheable(id))) {
    return false;
  }
  if (readiness == HomeStore::WriteReadiness::kReady && home_.is_tracking(id)) {
    if (!waiting.is_invalidating) {
      waiting.is_invalidating = true;
      if (request.is_prefix_removal()) {
        waiting.ticket = home_.begin_write(id, {.all_lines = true}, now);
      } else {
        waiting.ticket = home_.begin_write(
            id, {.lines = {coherence::line_of_key(request.region, request.key)}}, now);
      }
    }
    if (!home_.may_propose(id, waiting.ticket, now)) {
      return false;
    }
  }
  coherence::encode(store_.apply(id, request, wall), waiting.answer);
  return true;
}

}  // namespace quorate::node
