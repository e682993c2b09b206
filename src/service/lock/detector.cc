// SPDX-License-Identifier: Apache-2.0
#include "service/lock/detector.h"

#include <algorithm>
#include <deque>
#include <tuple>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "service/lock/wait_graph.h"

namespace quorate::service::lock {

BlockedRequest blocked_request(GroupId group, const WaitEdges& edges) {
  BlockedRequest wait{.group = group,
                      .domain = edges.who.domain,
                      .owner = std::string(edges.who.owner),
                      .ticket = edges.ticket,
                      .since = edges.since,
                      .items = {}};
  for (const WaitEdges::Item& item : edges.items) {
    BlockedRequest::Item& copy = wait.items.emplace_back(
        BlockedRequest::Item{std::string(item.name), item.permits, item.limit, {}});
    for (const Blocker& blocker : item.blockers) {
      copy.blockers.push_back({std::string(blocker.owner), blocker.count});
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

std::set<std::string> DeadlockGraph::nearest(const std::set<std::string>& names, size_t max) const {
  std::vector<std::pair<size_t, std::string_view>> crowds;
  for (const auto& [key, wait] : waits_) {
    for (const BlockedRequest::Item& item : wait.items) {
      for (const BlockedRequest::Blocker& blocker : item.blockers) {
        crowds.emplace_back(item.blockers.size(), blocker.owner);
      }
    }
  }
  std::sort(crowds.begin(), crowds.end());
  std::set<std::string> nearest;
  for (auto at = crowds.begin(); at != crowds.end() && nearest.size() < max; ++at) {
    if (std::string name(at->second); names.contains(name)) {
      nearest.insert(std::move(name));
    }
  }
  return nearest;
}

// Finds the deadlocked owners by elimination. Starts with the set of all waiting owners, and
// removes those that can make progress. Each removal only visits the requests that it affects.
std::set<std::string> DeadlockGraph::stuck() const {
  // One requested lock, and what the owners that are still stuck withhold from it.
  struct Request {
    std::string_view owner;
    const BlockedRequest::Item* item;
    size_t blockers = 0;
    uint64_t permits = 0;
    [[nodiscard]] bool is_served() const {
      return blockers == 0 && permits + item->permits <= item->limit;
    }
  };
  struct OwnerVertex {
    size_t unserved = 0;
    std::vector<std::pair<Request*, uint64_t>> blocks = {};  // with the permits that it holds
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
        found->second.blocks.emplace_back(&request, blocker.count);
        if (blocker.count == 0) {
          ++request.blockers;
        }
        request.permits += blocker.count;
      }
    }
    if (!request.is_served()) {
      ++waiters.at(request.owner).unserved;
    }
  }
  std::vector<const OwnerVertex*> free;
  for (const auto& [name, waiter] : waiters) {
    if (waiter.unserved == 0) {
      free.push_back(&waiter);
    }
  }
  for (size_t at = 0; at < free.size(); ++at) {
    for (const auto& [request, count] : free[at]->blocks) {
      const bool was_served = request->is_served();
      if (count == 0) {
        --request->blockers;
      }
      request->permits -= count;
      if (!was_served && request->is_served() && --waiters.at(request->owner).unserved == 0) {
        free.push_back(&waiters.at(request->owner));
      }
    }
  }
  std::set<std::string> stuck;
  for (const auto& [name, waiter] : waiters) {
    if (waiter.unserved != 0) {
      stuck.emplace_hint(stuck.end(), name);
    }
  }
  return stuck;
}

std::vector<std::pair<std::string_view, DeadlockGraph::CycleEdge>> DeadlockGraph::links_of(
    std::string_view owner, const std::set<std::string>& stuck) const {
  std::vector<std::pair<std::string_view, CycleEdge>> links;
  auto at = waits_.lower_bound(Key(owner, DomainId()));
  for (; at != waits_.end() && at->first.first == owner; ++at) {
    for (const BlockedRequest::Item& item : at->second.items) {
      for (const BlockedRequest::Blocker& blocker : item.blockers) {
        if (stuck.contains(blocker.owner)) {
          links.emplace_back(blocker.owner, CycleEdge{&at->second, item.name});
        }
      }
    }
  }
  return links;
}

// Finds the shortest cycle through `owner`, by a breadth-first search over the deadlocked owners.
std::vector<DeadlockGraph::CycleEdge> DeadlockGraph::cycle_through(
    std::string_view owner, const std::set<std::string>& stuck) const {
  const std::string start(owner);
  std::map<std::string_view, std::pair<std::string_view, CycleEdge>>
      reached;  // predecessor and edge
  std::deque<std::string_view> line;
  if (stuck.contains(start)) {
    line.push_back(start);
  }
  for (; !line.empty() && !reached.contains(start); line.pop_front()) {
    for (const auto& [blocker, link] : links_of(line.front(), stuck)) {
      if (reached.try_emplace(blocker, line.front(), link).second) {
        line.push_back(blocker);
      }
    }
  }
  std::vector<CycleEdge> cycle;
  if (!reached.contains(start)) {
    return cycle;
  }
  for (std::string_view name = start; cycle.empty() || name != start;) {
    const auto& [from, link] = reached.at(name);
    cycle.push_back(link);
    name = from;
  }
  std::reverse(cycle.begin(), cycle.end());
  return cycle;
}

DeadlockGraph DeadlockGraph::both(const DeadlockGraph& other) const {
  DeadlockGraph both;
  for (const auto& [key, wait] : waits_) {
    const auto found = other.waits_.find(key);
    if (found != other.waits_.end() && found->second == wait) {
      both.add(wait);
    }
  }
  return both;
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

std::string text_of(const std::vector<DeadlockGraph::CycleEdge>& cycle) {
  const bool is_one_domain =
      std::all_of(cycle.begin(), cycle.end(), [&](const DeadlockGraph::CycleEdge& link) {
        return link.wait->domain == cycle.front().wait->domain;
      });
  std::vector<CycleStep> steps;
  for (const DeadlockGraph::CycleEdge& link : cycle) {
    const std::string note = " (domain " + std::to_string(link.wait->domain.value()) + ")";
    steps.push_back({link.wait->owner, link.item, is_one_domain ? std::string() : note});
  }
  return text_of(steps);
}

namespace {

// The maximum number of waits that one deadlock search starts from. Further waits are left for the
// next search.
constexpr size_t kOriginsMax = 256;
// The maximum number of owners whose waits one search looks up. The query that confirms a deadlock
// lists all these owners, plus up to kOriginsMax owners from which the search started. The total
// must not exceed the limit for one query, kLockGraphOwnersMax.
constexpr size_t kAskedMax = limits::kLockGraphOwnersMax - kOriginsMax;
// The maximum number of query rounds between two polls. If this node leads all groups, queries
// complete synchronously, and following a long chain of waiters would block the event loop.
constexpr size_t kRoundsAtOnce = 4;
// Finding a cycle and recomputing the stuck owners visits all edges. After this many edges in
// total, a search leaves its other origins to the next one, so that it does not block the event
// loop.
constexpr size_t kResolvedEdgesMax = 100'000;
// The pause before the next search, for each edge of the last one. It is about twice the time that
// an edge costs, so that searches of a huge graph leave most of the event loop to other work.
constexpr Duration kRestPerEdge = Duration::micros(2);
// The schedule of a group is dropped if this node has been unable to read it as its leader for this
// long.
constexpr Duration kUnreadableMax = Duration::seconds(1);
// The minimum interval between calls of DeadlockDetector::poll(). The timeouts of a deadlock search
// are checked only there, so this is also their resolution.
constexpr Duration kDetectorStep = Duration::millis(5);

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
void DeadlockDetector::on_applied(GroupId group) {
  if (has_changes_) {
    return;
  }
  const LocalReadView here = proposer_.read_if_leader(group, ServiceId::kLock);
  const State* const state = typed<State>(here.machine);
  if (state == nullptr || !state->has_waits()) {
    return;
  }
  const auto watched = watched_.find(group);
  if (watched == watched_.end() || watched->second.wake_count != state->wake_count()) {
    return note_change();
  }
  std::vector<Ticket> begun;
  state->tickets_after(watched->second.seen, begun);
  if (!begun.empty()) {
    note_change();
  }
}

void DeadlockDetector::note_change() {
  has_changes_ = true;
  if (wake_) {
    wake_();
  }
}

// Deadlock searches skip groups that respond slowly, so the detector measures response times. It
// has no clock and learns the time only from poll(), so it asks for regular polls while a query is
// in flight.
Instant DeadlockDetector::next_poll() const {
  Instant next = has_changes_ || search_ != nullptr || questions_ > 0 ? now_ : Instant::never();
  for (const auto& [group, watched] : watched_) {
    if (!watched.again.empty()) {
      next = now_;
    }
    for (const auto* const line : {&watched.young, &watched.old}) {
      if (!line->empty()) {
        next = std::min(next, line->front().first);
      }
    }
  }
  return std::max(next, now_ + kDetectorStep);
}

// It is safe to start a deadlock search from stale local data. Before the search aborts a wait, it
// confirms the cycle by reading all the waits of that cycle again.
void DeadlockDetector::poll(Instant now) {
  now_ = now;
  has_changes_ = false;
  pass_over_the_slow();
  if (search_ != nullptr && now >= search_->give_up) {
    note_cut();
    search_.reset();
  }
  if (search_ != nullptr && now >= search_->enough) {
    search_->is_late = true;
  }
  // end_round() pauses a long search so that it does not block the event loop. Resume it now.
  if (search_ != nullptr && std::exchange(search_->rounds, 0) == kRoundsAtOnce) {
    follow();
  }
  auto search = std::make_unique<DeadlockSearch>();
  search->enough = now + options_.asking + question_time() * 3;
  search->give_up = now + options_.search_timeout + question_time() * 5;
  for (uint32_t number = 0; number < proposer_.groups(); ++number) {
    // The groups take turns at going first, because one of them can fill a whole search.
    const GroupId group(static_cast<uint32_t>(1 + (number + last_search_) % proposer_.groups()));
    const LocalReadView here = proposer_.read_if_leader(group, ServiceId::kLock);
    const State* const state = typed<State>(here.machine);
    if (state == nullptr || !state->has_waits()) {
      // A leader's state is also unreadable while a long command is paused.
      const auto watched = watched_.find(group);
      if (watched != watched_.end() &&
          (state != nullptr || now - watched->second.read_at >= kUnreadableMax)) {
        watched_.erase(watched);
      }
      continue;
    }
    watch(group, *state, now);
    if (search_ == nullptr && now >= rests_until_) {
      pick(group, *state, now, *search);
    }
  }
  if (search_ == nullptr && !search->origins.empty() && !MUTANT(lock_cycles_unsought)) {
    begin(std::move(search));
  }
}

void DeadlockDetector::watch(GroupId group, const State& state, Instant now) {
  SearchSchedule& watched = watched_[group];
  watched.read_at = now;
  std::vector<Ticket> tickets;
  state.tickets_after(watched.seen, tickets);
  for (const Ticket ticket : tickets) {
    watched.young.emplace_back(now + options_.first_check, ticket);
    watched.seen = ticket;
  }
  // A wait has ended, which changes the wait-for graph and may reveal a cycle. So the waits that
  // were already checked for deadlocks are checked again soon.
  if (std::exchange(watched.wake_count, state.wake_count()) != state.wake_count()) {
    for (auto& [due, ticket] : watched.old) {
      due = std::min(due, now + options_.quick_recheck);
    }
  }
}

void DeadlockDetector::pick(GroupId group, const State& state, Instant now,
                            DeadlockSearch& search) {
  SearchSchedule& watched = watched_.at(group);
  const auto has_room = [&search](size_t origins_max) {
    return search.origins.size() < origins_max && search.first.edges() < limits::kLockGraphEdgesMax;
  };
  const auto add_origin = [&](Ticket ticket) {
    WaitEdges edges;
    const bool waits = state.edges_of(ticket, edges);
    if (waits) {
      search.origins.push_back({group, ticket, std::string(edges.who.owner)});
      search.first.add(blocked_request(group, edges));
    }
    return waits;
  };
  // The waits behind a cycle repeat their searches, and must leave room for those of the cycle. All
  // of them are in `old` too, so the others can be dropped.
  for (const Ticket ticket : std::exchange(watched.again, {})) {
    if (has_room(kOriginsMax / 2)) {
      add_origin(ticket);
    }
  }
  for (auto* const line : {&watched.young, &watched.old}) {
    while (!line->empty() && line->front().first <= now && has_room(kOriginsMax)) {
      const Ticket ticket = line->front().second;
      line->pop_front();
      if (add_origin(ticket)) {
        watched.old.emplace_back(now + options_.recheck, ticket);
      }
    }
  }
}

void DeadlockDetector::begin(std::unique_ptr<DeadlockSearch> search) {
  ++counts_.searches;
  search_ = std::move(search);
  search_->number = ++last_search_;
  for (const auto& [group, pace] : paces_) {
    if (pace.is_passed_over) {
      search_->silent.insert(group);
      note_cut();
    }
  }
  follow();
}

// Follows the wait-for graph one step further, by asking what the newly found blockers are waiting
// for. If there are no new blockers, the search confirms a suspected deadlock, or ends.
void DeadlockDetector::follow() {
  DeadlockSearch& search = *search_;
  // A small search needs no more rest than the usual time between two polls.
  rests_until_ = now_ + kRestPerEdge * static_cast<int64_t>(search.first.edges()) - kDetectorStep;
  std::set<std::string> names = search.first.blockers();
  std::erase_if(names, [&](const std::string& name) { return search.asked.contains(name); });
  const size_t room = search.is_late ? 0 : kAskedMax - search.asked.size();
  if (names.size() > room) {
    note_cut();
    names = search.first.nearest(names, room);
  }
  if (!names.empty()) {
    ask(names);
    return;
  }
  const std::set<std::string> stuck = search.first.stuck();
  if (stuck.empty()) {
    search_.reset();
  } else if (MUTANT(lock_cycles_unconfirmed)) {
    search.second = search.first;
    resolve();
  } else {
    confirm(stuck);
  }
}

void DeadlockDetector::note_cut() {
  if (!search_->is_cut) {
    ++counts_.given_up;
  }
  search_->is_cut = true;
}

// Asks every group for the waits of the owners in `names`, because an owner may wait in any group.
// The last response may arrive synchronously, and end the search before this function returns.
void DeadlockDetector::ask(const std::set<std::string>& names) {
  GetWaitEdges edges;
  for (const std::string& name : names) {
    edges.owners.push_back(name);
    search_->asked.insert(name);
  }
  const uint64_t number = search_->number;
  std::string body;
  write_verb<Query>(Query(std::move(edges)), body);
  for (uint32_t group = 1; group <= proposer_.groups(); ++group) {
    if (!search_->silent.contains(GroupId(group))) {
      search_->awaited.insert(GroupId(group));
    }
  }
  if (search_->awaited.empty()) {
    search_.reset();  // no group is reachable; an immediate retry would not help
    return;
  }
  for (const GroupId group : std::set(search_->awaited)) {
    paces_[group].asked = now_;
    ++questions_;
    proposer_.query(
        {.group = group,
         .service = ServiceId::kLock,
         .mode = {},
         .body = body,
         .timeout = options_.answer + question_time() * 2},
        lifetime_.guard([this, number, group](const Status& status, std::string_view bytes,
                                              const AnswerOrigin&) {
          on_answer(number, group, status, bytes);
        }));
  }
}

void DeadlockDetector::on_answer(uint64_t number, GroupId group, const Status& status,
                                 std::string_view bytes) {
  --questions_;
  if (!note_response(number, group, status.ok())) {
    return;
  }
  const Answer answer = status.ok() ? read_answer<Answer>(bytes) : Answer(status);
  const WaitGraphPage* const graph = std::get_if<WaitGraphPage>(&answer);
  if (graph == nullptr) {
    search_->silent.insert(group);
  }
  if (graph == nullptr || graph->cut) {
    note_cut();
  }
  if (graph != nullptr) {
    add_graph(group, *graph);
  }
  if (search_->awaited.empty()) {
    end_round();
  }
}

bool DeadlockDetector::note_response(uint64_t number, GroupId group, bool is_answered) {
  GroupLatency& pace = paces_[group];
  if (is_answered) {
    pace.took = now_ - pace.asked;
  }
  // If deadlock searches skipped this group because it responded slowly, they may have missed a
  // cycle. So check all previously checked waits again now.
  if (std::exchange(pace.is_passed_over, false)) {
    for (auto& [id, watched] : watched_) {
      for (auto& [due, ticket] : watched.old) {
        due = std::min(due, now_);
      }
    }
  }
  return search_ != nullptr && search_->number == number && search_->awaited.erase(group) != 0;
}

void DeadlockDetector::pass_over_the_slow() {
  if (search_ == nullptr) {
    return;
  }
  const size_t passed_over = std::erase_if(search_->awaited, [this](GroupId group) {
    GroupLatency& pace = paces_[group];
    if (now_ - pace.asked < options_.prompt + std::max(pace.took * 2, question_time())) {
      return false;
    }
    pace.is_passed_over = true;
    search_->silent.insert(group);
    return true;
  });
  if (passed_over != 0) {
    note_cut();
    if (search_->awaited.empty()) {
      end_round();
    }
  }
}

void DeadlockDetector::add_graph(GroupId group, const WaitGraphPage& graph) {
  DeadlockGraph& knot = search_->pass == SearchPhase::kAsk ? search_->first : search_->second;
  for (const WaitEdges& wait : graph.waits) {
    if (search_->edges + wait.size() > limits::kLockGraphEdgesMax) {
      note_cut();
      continue;
    }
    search_->edges += wait.size();
    knot.add(blocked_request(group, wait));
  }
}

void DeadlockDetector::end_round() {
  if (search_->silent.size() == proposer_.groups()) {
    search_.reset();  // no group is reachable; an immediate retry would not help
  } else if (search_->pass == SearchPhase::kConfirm) {
    resolve();
  } else if (++search_->rounds < kRoundsAtOnce) {
    follow();
  }  // otherwise the next poll continues the search
}

void DeadlockDetector::confirm(const std::set<std::string>& stuck) {
  search_->pass = SearchPhase::kConfirm;
  search_->edges = 0;
  ask(stuck);
}

// Aborts one wait in each confirmed cycle. Aborting a wait may unblock other owners, so the stuck
// owners are computed again after each victim. One wait can be part of several cycles, so the loop
// repeats until no cycle passes through the origin (the wait that started the search).
void DeadlockDetector::resolve() {
  const std::unique_ptr<DeadlockSearch> search = std::move(search_);
  const std::set<std::string> seemed = search->first.stuck();
  DeadlockGraph graph = search->first.both(search->second);
  std::set<std::string> stuck = graph.stuck();
  const uint64_t found = counts_.found;
  size_t work = 0;
  // The work limit may end this loop early, so it must not always begin with the same origins.
  std::vector<NewWait>& origins = search->origins;
  if (graph.edges() * origins.size() > kResolvedEdgesMax) {
    const auto first = static_cast<ptrdiff_t>(mix64(search->number) % origins.size());
    std::ranges::rotate(origins, origins.begin() + first);
  }
  for (const NewWait& origin : origins) {
    const uint64_t found_before = counts_.found;
    while (stuck.contains(origin.owner) && work <= kResolvedEdgesMax) {
      work += graph.edges();
      const std::vector<DeadlockGraph::CycleEdge> cycle = graph.cycle_through(origin.owner, stuck);
      if (cycle.empty()) {
        break;
      }
      refuse(cycle, origin);
      const BlockedRequest victim = victim_of(cycle);
      graph.remove(victim);
      stuck = graph.stuck();
    }
    // A search reads the wait-for graph twice: to find deadlocks, and to confirm them. Search again
    // at once if the owner looked deadlocked, but no cycle through the owner was confirmed. The
    // graph may have changed between the reads, or the owner may only be blocked by a cycle of
    // other owners. An incomplete search (`is_cut`) is not repeated, because the repetition would
    // be incomplete too.
    if (!search->is_cut && counts_.found == found_before && seemed.contains(origin.owner)) {
      search_again(origin);
    }
  }
  if (counts_.found == found) {
    ++counts_.unconfirmed;
  }
}

void DeadlockDetector::search_again(const NewWait& origin) {
  const auto watched = watched_.find(origin.group);
  if (watched != watched_.end()) {
    watched->second.again.push_back(origin.ticket);
    note_change();
  }
}

// Aborts the youngest wait of the cycle, and then searches again from `origin`. The graph has edges
// only to a waiter's nearest blockers in the queue. Once the victim has left the queue, new edges
// may appear and form another cycle.
void DeadlockDetector::refuse(const std::vector<DeadlockGraph::CycleEdge>& cycle,
                              const NewWait& origin) {
  ++counts_.found;
  const BlockedRequest& victim = victim_of(cycle);
  const std::string text = text_of(cycle);
  std::string body;
  write_verb<Command>(Command(ResolveDeadlock{{victim.domain, victim.owner}, victim.ticket, text}),
                      body);
  proposer_.propose({.group = victim.group,
                     .service = ServiceId::kLock,
                     .session = {},
                     .sequence = 0,
                     .body = body,
                     .timeout = options_.search_timeout + question_time()},
                    [this, origin, alive = lifetime_.observe()](
                        const Status& status, std::string_view bytes, const AnswerOrigin&) {
                      const Answer answer =
                          status.ok() ? read_answer<Answer>(bytes) : Answer(status);
                      const CancelResult* const done = std::get_if<CancelResult>(&answer);
                      if (alive && done != nullptr) {
                        if (done->cancelled) {
                          ++counts_.resolved;
                        }
                        search_again(origin);
                      }
                    });
}

}  // namespace quorate::service::lock
