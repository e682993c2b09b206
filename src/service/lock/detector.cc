// SPDX-License-Identifier: Apache-2.0
#include "service/lock/detector.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"

namespace quorate::service::lock {
namespace {

// Waits that one search begins with; the others begin the next.
constexpr size_t kOriginsMax = 256;
// One search asks about at most this many owners. In the end it asks again about those that are
// stuck, and about the origins.
constexpr size_t kAskedMax = limits::kLockGraphOwnersMax - kOriginsMax;
// Rounds of questions without a poll in between: where this node leads all groups they are answered
// at once, and a crowd that stands in line would take thousands of them.
constexpr size_t kRoundsAtOnce = 4;
// The least time between two polls. It is also the resolution of the deadlines of a search.
constexpr Duration kDetectorStep = Duration::millis(5);

}  // namespace

Detector::Detector(Proposer& proposer, const Options& options)
    : proposer_(proposer), options_(options) {
  proposer_.add_listener(*this);
}

Detector::~Detector() {
  *alive_ = false;
  proposer_.remove_listener(*this);
}

// A new leader applies an entry of its own first, so it finds the waits of its predecessor here.
void Detector::on_applied(GroupId group) {
  if (has_changes_) {
    return;
  }
  const LocalRead here = proposer_.read_if_leader(group, ServiceId::kLock);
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

void Detector::note_change() {
  has_changes_ = true;
  if (wake_) {
    wake_();
  }
}

// Polls are the only clock here, so they go on while the time of an answer has to be measured.
Instant Detector::next_poll() const {
  Instant next = has_changes_ || search_ != nullptr || questions_ > 0 ? now_ : Instant::never();
  for (const auto& [group, watched] : watched_) {
    next = watched.again.empty() ? next : now_;
    for (const auto* const line : {&watched.young, &watched.old}) {
      next = line->empty() ? next : std::min(next, line->front().first);
    }
  }
  return std::max(next, now_ + kDetectorStep);
}

// The waits that a search begins with may be old, because it confirms them.
void Detector::poll(Instant now) {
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
  if (search_ != nullptr && std::exchange(search_->rounds, 0) == kRoundsAtOnce) {
    follow();
  }
  auto search = std::make_unique<Search>();
  search->enough = now + options_.asking + question_time() * 3;
  search->give_up = now + options_.search_timeout + question_time() * 5;
  for (uint32_t number = 1; number <= proposer_.groups(); ++number) {
    const GroupId group(number);
    const LocalRead here = proposer_.read_if_leader(group, ServiceId::kLock);
    const State* const state = typed<State>(here.machine);
    if (state == nullptr || !state->has_waits()) {
      watched_.erase(group);
      continue;
    }
    watch(group, *state, now);
    if (search_ == nullptr) {
      pick(group, *state, now, *search);
    }
  }
  if (search_ == nullptr && !search->origins.empty() && !MUTANT(lock_cycles_unsought)) {
    begin(std::move(search));
  }
}

void Detector::watch(GroupId group, const State& state, Instant now) {
  Watched& watched = watched_[group];
  std::vector<Ticket> tickets;
  state.tickets_after(watched.seen, tickets);
  for (const Ticket ticket : tickets) {
    watched.young.emplace_back(now + options_.first_check, ticket);
    watched.seen = ticket;
  }
  if (std::exchange(watched.wake_count, state.wake_count()) != state.wake_count()) {
    for (auto& [due, ticket] : watched.old) {
      due = std::min(due, now + options_.quick_recheck);
    }
  }
}

void Detector::pick(GroupId group, const State& state, Instant now, Search& search) {
  Watched& watched = watched_.at(group);
  for (const Ticket ticket : std::exchange(watched.again, {})) {
    watched.young.emplace_front(now, ticket);
  }
  for (auto* const line : {&watched.young, &watched.old}) {
    while (!line->empty() && line->front().first <= now && search.origins.size() < kOriginsMax &&
           search.first.edges() < limits::kLockGraphEdgesMax) {
      const Ticket ticket = line->front().second;
      line->pop_front();
      WaitEdges edges;
      if (state.edges_of(ticket, edges)) {
        search.origins.push_back({group, ticket, std::string(edges.who.owner)});
        search.first.add(knot_wait(group, edges));
        watched.old.emplace_back(now + options_.recheck, ticket);
      }
    }
  }
}

void Detector::begin(std::unique_ptr<Search> search) {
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

// Asks what those wait for who stand in the way, and were not asked after yet; or decides.
void Detector::follow() {
  Search& search = *search_;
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

void Detector::note_cut() {
  counts_.given_up += search_->is_cut ? 0 : 1;
  search_->is_cut = true;
}

// Every group is asked for all names, because an owner may wait in any of them. The last answer may
// come before this returns, and end the search.
void Detector::ask(const std::set<std::string>& names) {
  Edges edges;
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
    search_.reset();  // what is wrong will not be over in a moment
    return;
  }
  for (const GroupId group : std::set(search_->awaited)) {
    paces_[group].asked = now_;
    ++questions_;
    proposer_.query({.group = group,
                     .service = ServiceId::kLock,
                     .mode = {},
                     .body = body,
                     .timeout = options_.answer + question_time() * 2},
                    [this, number, group, alive = alive_](const Status& status,
                                                          std::string_view bytes, const Origin&) {
                      if (*alive) {
                        on_answer(number, group, status, bytes);
                      }
                    });
  }
}

void Detector::on_answer(uint64_t number, GroupId group, const Status& status,
                         std::string_view bytes) {
  --questions_;
  if (!hear(number, group, status.ok())) {
    return;
  }
  const Answer answer = status.ok() ? read_answer<Answer>(bytes) : Answer(status);
  const Graph* const graph = std::get_if<Graph>(&answer);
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

bool Detector::hear(uint64_t number, GroupId group, bool is_answered) {
  Pace& pace = paces_[group];
  if (is_answered) {
    pace.took = now_ - pace.asked;
  }
  if (std::exchange(pace.is_passed_over, false)) {
    for (auto& [id, watched] : watched_) {
      for (auto& [due, ticket] : watched.old) {
        due = std::min(due, now_);
      }
    }
  }
  return search_ != nullptr && search_->number == number && search_->awaited.erase(group) != 0;
}

void Detector::pass_over_the_slow() {
  if (search_ == nullptr) {
    return;
  }
  const size_t passed_over = std::erase_if(search_->awaited, [this](GroupId group) {
    Pace& pace = paces_[group];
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

void Detector::add_graph(GroupId group, const Graph& graph) {
  Knot& knot = search_->pass == Pass::kAsk ? search_->first : search_->second;
  for (const WaitEdges& wait : graph.waits) {
    if (search_->edges + wait.size() > limits::kLockGraphEdgesMax) {
      note_cut();
      continue;
    }
    search_->edges += wait.size();
    knot.add(knot_wait(group, wait));
  }
}

void Detector::end_round() {
  if (search_->silent.size() == proposer_.groups()) {
    search_.reset();  // what is wrong will not be over in a moment
  } else if (search_->pass == Pass::kConfirm) {
    resolve();
  } else if (++search_->rounds < kRoundsAtOnce) {
    follow();
  }  // else the next poll does
}

void Detector::confirm(const std::set<std::string>& stuck) {
  search_->pass = Pass::kConfirm;
  search_->edges = 0;
  ask(stuck);
}

// A victim frees others, so the stuck owners are computed again after each. A wait may have closed
// several cycles at once, and a victim only breaks those that it is in.
void Detector::resolve() {
  const std::unique_ptr<Search> search = std::move(search_);
  const std::set<std::string> seemed = search->first.stuck();
  Knot knot = search->first.both(search->second);
  std::set<std::string> stuck = knot.stuck();
  const uint64_t found = counts_.found;
  for (const Begun& origin : search->origins) {
    const uint64_t found_before = counts_.found;
    std::vector<Knot::Link> cycle = knot.cycle_through(origin.owner, stuck);
    while (!cycle.empty()) {
      refuse(cycle, origin);
      const KnotWait victim = victim_of(cycle);
      knot.remove(victim);
      stuck = knot.stuck();
      cycle = knot.cycle_through(origin.owner, stuck);
    }
    // It may be in one still: something moved between the two readings, which need not have been
    // a part of it. Or it stands behind one that is another's to break. What was not to be seen now
    // will not be in a moment.
    if (!search->is_cut && counts_.found == found_before && seemed.contains(origin.owner)) {
      search_again(origin);
    }
  }
  counts_.unconfirmed += counts_.found == found ? 1 : 0;
}

void Detector::search_again(const Begun& origin) {
  const auto watched = watched_.find(origin.group);
  if (watched != watched_.end()) {
    watched->second.again.push_back(origin.ticket);
    note_change();
  }
}

// A wait only names the nearest owners that block it. The others show when these are gone, and may
// close another cycle. So the search continues after the victim was refused.
void Detector::refuse(const std::vector<Knot::Link>& cycle, const Begun& origin) {
  ++counts_.found;
  const KnotWait& victim = victim_of(cycle);
  const std::string text = text_of(cycle);
  std::string body;
  write_verb<Command>(Command(Resolve{{victim.domain, victim.owner}, victim.ticket, text}), body);
  proposer_.propose(
      {.group = victim.group,
       .service = ServiceId::kLock,
       .session = {},
       .sequence = 0,
       .body = body,
       .timeout = options_.search_timeout + question_time()},
      [this, origin, alive = alive_](const Status& status, std::string_view bytes, const Origin&) {
        const Answer answer = status.ok() ? read_answer<Answer>(bytes) : Answer(status);
        const Cancelled* const done = std::get_if<Cancelled>(&answer);
        if (*alive && done != nullptr) {
          counts_.resolved += done->cancelled ? 1 : 0;
          search_again(origin);
        }
      });
}

}  // namespace quorate::service::lock
