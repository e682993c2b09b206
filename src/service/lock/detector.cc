// SPDX-License-Identifier: Apache-2.0
#include "service/lock/detector.h"

#include <algorithm>
#include <deque>
#include <tuple>
#include <utility>

#include "base/assert.h"
#include "base/format.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "service/lock/wait_graph.h"

namespace quorate::service::lock {

BlockedRequest to_blocked_request(GroupId group, const WaitEdges& edges) {
  BlockedRequest wait{.group = group,
                      .domain = edges.owner.domain,
                      .owner = std::string(edges.owner.owner),
                      .ticket = edges.ticket,
                      .since = edges.since,
                      .items = {}};
  for (const WaitEdges::Item& item : edges.items) {
    BlockedRequest::Item& copy = wait.items.emplace_back(
        BlockedRequest::Item{std::string(item.name), item.permits, item.limit, {}});
    for (const Blocker& blocker : item.blockers) {
      copy.blockers.push_back({std::string(blocker.owner), blocker.permits});
    }
  }
  return wait;
}

void DeadlockGraph::add(BlockedRequest wait) {
  for (const BlockedRequest::Item& item : wait.items) {
    edges_ += item.blockers.size();
    for (const BlockedRequest::Blocker& blocker : item.blockers) {
      blockers_.insert(blocker.owner);
    }
  }
  const Key key(wait.owner, wait.domain);
  waits_.insert_or_assign(key, std::move(wait));
}

void DeadlockGraph::remove(const BlockedRequest& wait) {
  waits_.erase(Key(wait.owner, wait.domain));
}

std::set<std::string> DeadlockGraph::select_blockers(const std::set<std::string>& names,
                                                     size_t max) const {
  std::vector<std::pair<size_t, std::string_view>> by_blocker_count;
  for (const auto& [key, wait] : waits_) {
    for (const BlockedRequest::Item& item : wait.items) {
      for (const BlockedRequest::Blocker& blocker : item.blockers) {
        by_blocker_count.emplace_back(item.blockers.size(), blocker.owner);
      }
    }
  }
  std::ranges::sort(by_blocker_count);
  std::set<std::string> selected;
  for (auto at = by_blocker_count.begin(); at != by_blocker_count.end() && selected.size() < max;
       ++at) {
    if (std::string name(at->second); names.contains(name)) {
      selected.insert(std::move(name));
    }
  }
  return selected;
}

// Finds the deadlocked owners by elimination. Starts with the set of all waiting owners, and
// removes those that can make progress. Each removal only visits the requests that it affects.
std::set<std::string> DeadlockGraph::deadlocked_owners() const {
  // One requested lock, and what the owners that are still stuck withhold from it.
  struct Request {
    std::string_view owner;
    const BlockedRequest::Item* item;
    size_t blockers = 0;
    uint64_t permits = 0;
    [[nodiscard]] bool is_grantable() const {
      return blockers == 0 && permits + item->permits <= item->limit;
    }
  };
  struct OwnerVertex {
    size_t blocked_requests = 0;
    // With the permits that it holds.
    std::vector<std::pair<Request*, uint64_t>> dependent_requests = {};
  };
  std::map<std::string_view, OwnerVertex> waiters;
  std::deque<Request> requests;
  for (const auto& [key, wait] : waits_) {
    waiters.try_emplace(key.first);
    for (const BlockedRequest::Item& item : wait.items) {
      requests.push_back({key.first, &item});
    }
  }
  for (Request& request : requests) {
    for (const BlockedRequest::Blocker& blocker : request.item->blockers) {
      if (const auto found = waiters.find(blocker.owner); found != waiters.end()) {
        found->second.dependent_requests.emplace_back(&request, blocker.permits);
        if (blocker.permits == 0) {
          ++request.blockers;
        }
        request.permits += blocker.permits;
      }
    }
    if (!request.is_grantable()) {
      ++waiters.at(request.owner).blocked_requests;
    }
  }
  std::vector<const OwnerVertex*> unblocked;
  for (const auto& [name, waiter] : waiters) {
    if (waiter.blocked_requests == 0) {
      unblocked.push_back(&waiter);
    }
  }
  for (size_t at = 0; at < unblocked.size(); ++at) {
    for (const auto& [request, count] : unblocked[at]->dependent_requests) {
      const bool was_grantable = request->is_grantable();
      if (count == 0) {
        --request->blockers;
      }
      request->permits -= count;
      if (!was_grantable && request->is_grantable() &&
          --waiters.at(request->owner).blocked_requests == 0) {
        unblocked.push_back(&waiters.at(request->owner));
      }
    }
  }
  std::set<std::string> deadlocked;
  for (const auto& [name, waiter] : waiters) {
    if (waiter.blocked_requests != 0) {
      deadlocked.emplace_hint(deadlocked.end(), name);
    }
  }
  return deadlocked;
}

std::vector<std::pair<std::string_view, DeadlockGraph::CycleEdge>> DeadlockGraph::blocking_edges_of(
    std::string_view owner, const std::set<std::string>& deadlocked) const {
  std::vector<std::pair<std::string_view, CycleEdge>> edges;
  auto at = waits_.lower_bound(Key(owner, DomainId()));
  for (; at != waits_.end() && at->first.first == owner; ++at) {
    for (const BlockedRequest::Item& item : at->second.items) {
      for (const BlockedRequest::Blocker& blocker : item.blockers) {
        if (deadlocked.contains(blocker.owner)) {
          edges.emplace_back(blocker.owner, CycleEdge{&at->second, item.name});
        }
      }
    }
  }
  return edges;
}

// Finds the shortest cycle through `owner`, by a breadth-first search over the deadlocked owners.
std::vector<DeadlockGraph::CycleEdge> DeadlockGraph::cycle_through(
    std::string_view owner, const std::set<std::string>& deadlocked) const {
  const std::string start(owner);
  // Predecessor and edge.
  std::map<std::string_view, std::pair<std::string_view, CycleEdge>> predecessors;
  std::deque<std::string_view> queue;
  if (deadlocked.contains(start)) {
    queue.push_back(start);
  }
  for (; !queue.empty() && !predecessors.contains(start); queue.pop_front()) {
    for (const auto& [blocker, edge] : blocking_edges_of(queue.front(), deadlocked)) {
      if (predecessors.try_emplace(blocker, queue.front(), edge).second) {
        queue.push_back(blocker);
      }
    }
  }
  std::vector<CycleEdge> cycle;
  if (!predecessors.contains(start)) {
    return cycle;
  }
  for (std::string_view name = start; cycle.empty() || name != start;) {
    const auto& [from, edge] = predecessors.at(name);
    cycle.push_back(edge);
    name = from;
  }
  std::ranges::reverse(cycle);
  return cycle;
}

DeadlockGraph DeadlockGraph::intersect(const DeadlockGraph& other) const {
  DeadlockGraph intersection;
  for (const auto& [key, wait] : waits_) {
    const auto found = other.waits_.find(key);
    if (found != other.waits_.end() && found->second == wait) {
      intersection.add(wait);
    }
  }
  return intersection;
}

// Returns the youngest wait of the cycle. Ties are broken by domain, ticket and owner, so that the
// detectors of all nodes choose the same victim.
const BlockedRequest& victim_of(const std::vector<DeadlockGraph::CycleEdge>& cycle) {
  ASSERT(!cycle.empty());
  return *std::max_element(
              cycle.begin(), cycle.end(),
              [](const DeadlockGraph::CycleEdge& left, const DeadlockGraph::CycleEdge& right) {
                const BlockedRequest& a = *left.wait;
                const BlockedRequest& b = *right.wait;
                return std::tie(a.since, a.domain, a.ticket, a.owner) <
                       std::tie(b.since, b.domain, b.ticket, b.owner);
              })
              ->wait;
}

std::string format_cycle(const std::vector<DeadlockGraph::CycleEdge>& cycle) {
  const bool is_one_domain = std::ranges::all_of(cycle, [&](const DeadlockGraph::CycleEdge& edge) {
    return edge.wait->domain == cycle.front().wait->domain;
  });
  std::vector<CycleStep> steps;
  for (const DeadlockGraph::CycleEdge& edge : cycle) {
    const std::string note = str_format(" (domain {})", edge.wait->domain);
    steps.push_back({edge.wait->owner, edge.lock_name, is_one_domain ? std::string() : note});
  }
  return format_cycle(steps);
}

namespace {

// The maximum number of waits that one deadlock search starts from. Further waits are left for the
// next search.
constexpr size_t kOriginsMax = 256;
// The maximum number of owners whose waits one search looks up. The query that confirms a deadlock
// lists all these owners, plus up to kOriginsMax owners from which the search started. The total
// must not exceed the limit for one query, kLockGraphOwnersMax.
constexpr size_t kQueriedOwnersMax = limits::kLockGraphOwnersMax - kOriginsMax;
// The maximum number of query rounds between two polls. If this node leads all groups, queries
// complete synchronously, and following a long chain of waiters would block the event loop.
constexpr size_t kRoundsPerPollMax = 4;
// Finding a cycle and recomputing the stuck owners visits all edges. After this many edges in
// total, a search leaves its other origins to the next one, so that it does not block the event
// loop.
constexpr size_t kResolveEdgeVisitsMax = 100'000;
// The pause before the next search, for each edge of the last one. It is about twice the time that
// an edge costs, so that searches of a huge graph leave most of the event loop to other work.
constexpr Duration kSearchDelayPerEdge = Duration::micros(2);
// The schedule of a group is dropped if this node has been unable to read it as its leader for this
// long.
constexpr Duration kUnreadableGroupTimeout = Duration::seconds(1);
// The minimum interval between calls of DeadlockDetector::poll(). The timeouts of a deadlock search
// are checked only there, so this is also their resolution.
constexpr Duration kDetectorPollInterval = Duration::millis(5);

}  // namespace

DeadlockDetector::DeadlockDetector(Proposer& proposer, const Options& options)
    : proposer_(proposer), options_(options) {
  proposer_.add_listener(*this);
}

DeadlockDetector::~DeadlockDetector() {
  lifetime_.end();
  proposer_.remove_listener(*this);
}

// Requests a poll if a wait has begun or ended in a group that this node leads. This function also
// runs after each election, because a new leader always applies an entry of its own. So waits that
// began under the previous leader are found too.
void DeadlockDetector::on_applied(GroupId group, const state::GroupChanges&) {
  if (has_changes_) {
    return;
  }
  const LocalReadView view = proposer_.read_if_leader(group, ServiceId::kLock);
  const State* const state = machine_cast<State>(view.machine);
  if (state == nullptr || !state->has_waits()) {
    return;
  }
  const auto schedule = schedules_.find(group);
  if (schedule == schedules_.end() || schedule->second.wake_count != state->wake_count()) {
    return request_poll();
  }
  std::vector<Ticket> new_tickets;
  state->tickets_after(schedule->second.last_ticket, new_tickets);
  if (!new_tickets.empty()) {
    request_poll();
  }
}

void DeadlockDetector::request_poll() {
  has_changes_ = true;
  if (wake_) {
    wake_();
  }
}

// Deadlock searches skip groups that respond slowly, so the detector measures response times. It
// has no clock and learns the time only from poll(), so it asks for regular polls while a query is
// in flight.
Instant DeadlockDetector::next_poll() const {
  Instant next =
      has_changes_ || search_ != nullptr || queries_in_flight_ > 0 ? now_ : Instant::never();
  for (const auto& [group, schedule] : schedules_) {
    if (!schedule.recheck_now.empty()) {
      next = now_;
    }
    for (const auto* const queue : {&schedule.unchecked, &schedule.checked}) {
      if (!queue->empty()) {
        next = std::min(next, queue->front().first);
      }
    }
  }
  return std::max(next, now_ + kDetectorPollInterval);
}

// It is safe to start a deadlock search from stale local data. Before the search aborts a wait, it
// confirms the cycle by reading all the waits of that cycle again.
void DeadlockDetector::poll(Instant now) {
  now_ = now;
  has_changes_ = false;
  skip_slow_groups();
  if (search_ != nullptr && now >= search_->abort_deadline) {
    mark_incomplete();
    search_.reset();
  }
  if (search_ != nullptr && now >= search_->expand_deadline) {
    search_->is_past_expand_deadline = true;
  }
  // end_round() pauses a long search so that it does not block the event loop. Resume it now.
  if (search_ != nullptr && std::exchange(search_->rounds, 0) == kRoundsPerPollMax) {
    expand_search();
  }
  auto search = std::make_unique<DeadlockSearch>();
  search->expand_deadline = now + options_.expand_timeout + query_latency_allowance() * 3;
  search->abort_deadline = now + options_.search_timeout + query_latency_allowance() * 5;
  for (uint32_t number = 0; number < proposer_.groups(); ++number) {
    // The groups take turns at going first, because one of them can fill a whole search.
    const GroupId group(static_cast<uint32_t>(1 + (number + last_search_id_) % proposer_.groups()));
    const LocalReadView view = proposer_.read_if_leader(group, ServiceId::kLock);
    const State* const state = machine_cast<State>(view.machine);
    if (state == nullptr || !state->has_waits()) {
      // A leader's state is also unreadable while a long command is paused.
      const auto schedule = schedules_.find(group);
      if (schedule != schedules_.end() &&
          (state != nullptr || now - schedule->second.read_at >= kUnreadableGroupTimeout)) {
        schedules_.erase(schedule);
      }
      continue;
    }
    update_schedule(group, *state, now);
    if (search_ == nullptr && now >= next_search_at_) {
      collect_due_waits(group, *state, now, *search);
    }
  }
  if (search_ == nullptr && !search->origins.empty() && !MUTANT(lock_cycles_unsought)) {
    start_search(std::move(search));
  }
}

void DeadlockDetector::update_schedule(GroupId group, const State& state, Instant now) {
  SearchSchedule& schedule = schedules_[group];
  schedule.read_at = now;
  std::vector<Ticket> tickets;
  state.tickets_after(schedule.last_ticket, tickets);
  for (const Ticket ticket : tickets) {
    schedule.unchecked.emplace_back(now + options_.first_check_delay, ticket);
    schedule.last_ticket = ticket;
  }
  // A wait has ended, which changes the wait-for graph and may reveal a cycle. So the waits that
  // were already checked for deadlocks are checked again soon.
  if (std::exchange(schedule.wake_count, state.wake_count()) != state.wake_count()) {
    recheck_by(schedule, now + options_.quick_recheck_delay);
  }
}

void DeadlockDetector::recheck_by(SearchSchedule& schedule, Instant latest) {
  for (auto& [due, ticket] : schedule.checked) {
    due = std::min(due, latest);
  }
}

void DeadlockDetector::collect_due_waits(GroupId group, const State& state, Instant now,
                                         DeadlockSearch& search) {
  SearchSchedule& schedule = schedules_.at(group);
  const auto has_capacity = [&search](size_t origins_max) {
    return search.origins.size() < origins_max &&
           search.first_pass.edge_count() < limits::kLockGraphEdgesMax;
  };
  const auto add_origin = [&](Ticket ticket) {
    WaitEdges edges;
    const bool is_waiting = state.edges_of(ticket, edges);
    if (is_waiting) {
      search.origins.push_back({group, ticket, std::string(edges.owner.owner)});
      search.first_pass.add(to_blocked_request(group, edges));
    }
    return is_waiting;
  };
  // The waits behind a cycle repeat their searches, and must leave room for those of the cycle. All
  // of them are in `checked` too, so the others can be dropped.
  for (const Ticket ticket : std::exchange(schedule.recheck_now, {})) {
    if (has_capacity(kOriginsMax / 2)) {
      add_origin(ticket);
    }
  }
  const Duration interval =
      std::max(options_.recheck_interval,
               options_.recheck_interval_per_wait * static_cast<int64_t>(state.waiting().size()));
  for (auto* const queue : {&schedule.unchecked, &schedule.checked}) {
    while (!queue->empty() && queue->front().first <= now && has_capacity(kOriginsMax)) {
      const Ticket ticket = queue->front().second;
      queue->pop_front();
      if (add_origin(ticket)) {
        schedule.checked.emplace_back(now + interval, ticket);
      }
    }
  }
}

void DeadlockDetector::start_search(std::unique_ptr<DeadlockSearch> search) {
  ++counts_.searches;
  search_ = std::move(search);
  search_->id = ++last_search_id_;
  for (const auto& [group, latency] : latencies_) {
    if (latency.is_skipped) {
      search_->skipped_groups.insert(group);
      mark_incomplete();
    }
  }
  expand_search();
}

// Follows the wait-for graph one step further, by asking what the newly found blockers are waiting
// for. If there are no new blockers, the search confirms a suspected deadlock, or ends.
void DeadlockDetector::expand_search() {
  DeadlockSearch& search = *search_;
  // A small search needs no more rest than the usual time between two polls.
  next_search_at_ = now_ +
                    kSearchDelayPerEdge * static_cast<int64_t>(search.first_pass.edge_count()) -
                    kDetectorPollInterval;
  std::set<std::string> names = search.first_pass.blockers();
  std::erase_if(names,
                [&](const std::string& name) { return search.queried_owners.contains(name); });
  const size_t max_new_owners =
      search.is_past_expand_deadline ? 0 : kQueriedOwnersMax - search.queried_owners.size();
  if (names.size() > max_new_owners) {
    mark_incomplete();
    names = search.first_pass.select_blockers(names, max_new_owners);
  }
  if (!names.empty()) {
    query_groups(names);
    return;
  }
  const std::set<std::string> deadlocked = search.first_pass.deadlocked_owners();
  if (deadlocked.empty()) {
    search_.reset();
  } else if (MUTANT(lock_cycles_unconfirmed)) {
    search.second_pass = search.first_pass;
    resolve();
  } else {
    confirm(deadlocked);
  }
}

void DeadlockDetector::mark_incomplete() {
  if (!search_->is_incomplete) {
    ++counts_.incomplete_searches;
    for (auto& [id, schedule] : schedules_) {
      recheck_by(schedule, now_ + options_.recheck_interval);
    }
  }
  search_->is_incomplete = true;
}

// Asks every group for the waits of the owners in `names`, because an owner may wait in any group.
// The last response may arrive synchronously, and end the search before this function returns.
void DeadlockDetector::query_groups(const std::set<std::string>& names) {
  GetWaitEdges edges_query;
  for (const std::string& name : names) {
    edges_query.owners.push_back(name);
    search_->queried_owners.insert(name);
  }
  const uint64_t search_id = search_->id;
  std::string body;
  write_verb<Query>(Query(std::move(edges_query)), body);
  for (uint32_t group = 1; group <= proposer_.groups(); ++group) {
    if (!search_->skipped_groups.contains(GroupId(group))) {
      search_->pending_groups.insert(GroupId(group));
    }
  }
  if (search_->pending_groups.empty()) {
    search_.reset();  // no group is reachable; an immediate retry would not help
    return;
  }
  for (const GroupId group : std::set(search_->pending_groups)) {
    latencies_[group].queried_at = now_;
    ++queries_in_flight_;
    proposer_.query(
        {.group = group,
         .service = ServiceId::kLock,
         .mode = {},
         .body = body,
         .timeout = options_.query_timeout + query_latency_allowance() * 2},
        lifetime_.guard([this, search_id, group](const Status& status, std::string_view bytes,
                                                 const AnswerOrigin&) {
          on_answer(search_id, group, status, bytes);
        }));
  }
}

void DeadlockDetector::on_answer(uint64_t search_id, GroupId group, const Status& status,
                                 std::string_view bytes) {
  --queries_in_flight_;
  if (!record_response(search_id, group, status.ok())) {
    return;
  }
  const Answer answer = status.ok() ? read_answer<Answer>(bytes) : Answer(status);
  const WaitGraphPage* const graph = std::get_if<WaitGraphPage>(&answer);
  if (graph == nullptr) {
    search_->skipped_groups.insert(group);
  }
  if (graph == nullptr || graph->is_truncated) {
    mark_incomplete();
  }
  if (graph != nullptr) {
    add_graph(group, *graph);
  }
  if (search_->pending_groups.empty()) {
    end_round();
  }
}

bool DeadlockDetector::record_response(uint64_t search_id, GroupId group, bool is_answered) {
  GroupLatency& latency = latencies_[group];
  if (is_answered) {
    latency.last_latency = now_ - latency.queried_at;
  }
  // If deadlock searches skipped this group because it responded slowly, they may have missed a
  // cycle. So check all previously checked waits again now.
  if (std::exchange(latency.is_skipped, false)) {
    for (auto& [id, schedule] : schedules_) {
      recheck_by(schedule, now_);
    }
  }
  return search_ != nullptr && search_->id == search_id &&
         search_->pending_groups.erase(group) != 0;
}

void DeadlockDetector::skip_slow_groups() {
  if (search_ == nullptr) {
    return;
  }
  const size_t skipped = std::erase_if(search_->pending_groups, [this](GroupId group) {
    GroupLatency& latency = latencies_[group];
    if (now_ - latency.queried_at <
        options_.slow_group_margin +
            std::max(latency.last_latency * 2, query_latency_allowance())) {
      return false;
    }
    latency.is_skipped = true;
    search_->skipped_groups.insert(group);
    return true;
  });
  if (skipped != 0) {
    mark_incomplete();
    if (search_->pending_groups.empty()) {
      end_round();
    }
  }
}

void DeadlockDetector::add_graph(GroupId group, const WaitGraphPage& graph) {
  DeadlockGraph& pass_graph =
      search_->phase == SearchPhase::kExplore ? search_->first_pass : search_->second_pass;
  for (const WaitEdges& wait : graph.waits) {
    if (search_->edges + wait.size() > limits::kLockGraphEdgesMax) {
      mark_incomplete();
      continue;
    }
    search_->edges += wait.size();
    pass_graph.add(to_blocked_request(group, wait));
  }
}

void DeadlockDetector::end_round() {
  if (search_->skipped_groups.size() == proposer_.groups()) {
    search_.reset();  // no group is reachable; an immediate retry would not help
  } else if (search_->phase == SearchPhase::kConfirm) {
    resolve();
  } else if (++search_->rounds < kRoundsPerPollMax) {
    expand_search();
  }  // otherwise the next poll continues the search
}

void DeadlockDetector::confirm(const std::set<std::string>& deadlocked) {
  search_->phase = SearchPhase::kConfirm;
  search_->edges = 0;
  query_groups(deadlocked);
}

// Aborts one wait in each confirmed cycle. Aborting a wait may unblock other owners, so the stuck
// owners are computed again after each victim. One wait can be part of several cycles, so the loop
// repeats until no cycle passes through the origin (the wait that started the search).
void DeadlockDetector::resolve() {
  const std::unique_ptr<DeadlockSearch> search = std::move(search_);
  const std::set<std::string> suspected = search->first_pass.deadlocked_owners();
  DeadlockGraph graph = search->first_pass.intersect(search->second_pass);
  std::set<std::string> deadlocked = graph.deadlocked_owners();
  const uint64_t found_at_start = counts_.cycles_found;
  size_t edges_visited = 0;
  // The work limit may end this loop early, so it must not always begin with the same origins.
  std::vector<SearchOrigin>& origins = search->origins;
  if (graph.edge_count() * origins.size() > kResolveEdgeVisitsMax) {
    const auto first = static_cast<ptrdiff_t>(mix64(search->id) % origins.size());
    std::ranges::rotate(origins, origins.begin() + first);
  }
  for (const SearchOrigin& origin : origins) {
    const uint64_t found_before = counts_.cycles_found;
    while (deadlocked.contains(origin.owner) && edges_visited <= kResolveEdgeVisitsMax) {
      edges_visited += graph.edge_count();
      const std::vector<DeadlockGraph::CycleEdge> cycle =
          graph.cycle_through(origin.owner, deadlocked);
      if (cycle.empty()) {
        break;
      }
      abort_victim(cycle, origin);
      const BlockedRequest victim = victim_of(cycle);
      graph.remove(victim);
      deadlocked = graph.deadlocked_owners();
    }
    // A search reads the wait-for graph twice: to find deadlocks, and to confirm them. Search again
    // at once if the owner looked deadlocked, but no cycle through the owner was confirmed. The
    // graph may have changed between the reads, or the owner may only be blocked by a cycle of
    // other owners. An incomplete search (`is_incomplete`) is not repeated, because the repetition
    // would be incomplete too.
    if (!search->is_incomplete && counts_.cycles_found == found_before &&
        suspected.contains(origin.owner)) {
      search_again(origin);
    }
  }
  if (counts_.cycles_found == found_at_start) {
    ++counts_.unconfirmed;
  }
}

void DeadlockDetector::search_again(const SearchOrigin& origin) {
  const auto schedule = schedules_.find(origin.group);
  if (schedule != schedules_.end()) {
    schedule->second.recheck_now.push_back(origin.ticket);
    request_poll();
  }
}

// Aborts the youngest wait of the cycle, and then searches again from `origin`. The graph has edges
// only to a waiter's nearest blockers in the queue. Once the victim has left the queue, new edges
// may appear and form another cycle.
void DeadlockDetector::abort_victim(const std::vector<DeadlockGraph::CycleEdge>& cycle,
                                    const SearchOrigin& origin) {
  ++counts_.cycles_found;
  const BlockedRequest& victim = victim_of(cycle);
  const std::string text = format_cycle(cycle);
  std::string body;
  write_verb<Command>(Command(ResolveDeadlock{{victim.domain, victim.owner}, victim.ticket, text}),
                      body);
  proposer_.propose({.group = victim.group,
                     .service = ServiceId::kLock,
                     .session = {},
                     .sequence = 0,
                     .body = body,
                     .timeout = options_.search_timeout + query_latency_allowance()},
                    [this, origin, alive = lifetime_.observe()](
                        const Status& status, std::string_view bytes, const AnswerOrigin&) {
                      const Answer answer =
                          status.ok() ? read_answer<Answer>(bytes) : Answer(status);
                      const CancelResult* const cancel_result = std::get_if<CancelResult>(&answer);
                      if (alive && cancel_result != nullptr) {
                        if (cancel_result->cancelled) {
                          ++counts_.resolved;
                        }
                        search_again(origin);
                      }
                    });
}

}  // namespace quorate::service::lock
