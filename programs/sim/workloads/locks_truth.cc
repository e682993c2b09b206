// SPDX-License-Identifier: Apache-2.0
// The checks of the lock clients that use the states of the replicas.
#include <algorithm>
#include <utility>

#include "programs/sim/workloads/locks.h"

namespace quorate::sim {
namespace {

namespace lock = service::lock;

constexpr Duration kWaitCheckInterval = Duration::millis(10);
// How long a deadlock may last on a healthy cluster in one region.
constexpr Duration kDeadlockMax = Duration::millis(100);

void add(const lock::State& state, uint32_t domain, std::string_view name, Waits& waits) {
  const lock::Answer answer = state.query(lock::Info{lock::DomainId(domain), name}, Stamp());
  if (const auto* const details = std::get_if<lock::LockDetails>(&answer)) {
    waits.add({domain, std::string(name)}, *details);
  }
}

// The waits in a domain, according to one replica.
Waits waits_in(const lock::State& state, uint32_t domain) {
  Waits waits;
  const lock::Answer answer = state.query(lock::List{.domain = lock::DomainId(domain)}, Stamp());
  for (const lock::LockSummary& summary : std::get<lock::LockPage>(answer).locks) {
    if (summary.waiters != 0) {
      add(state, domain, summary.name, waits);
    }
  }
  return waits;
}

lock::Usage usage_of(const lock::State* state) {
  return state == nullptr ? lock::Usage()
                          : std::get<lock::Usage>(state->query(lock::Stats{}, Stamp()));
}

}  // namespace

GroupId Locks::group_of(uint32_t domain) const {
  for (const NodeId id : cluster_.ids()) {
    if (cluster_.running(id)) {
      return cluster_.frontend<LockFrontend>(id)->api().group_of(lock::DomainId(domain));
    }
  }
  return GroupId(1);
}

const lock::State* Locks::state_of(GroupId group) {
  return state::typed<lock::State>(newest(group, state::ServiceId::kLock).machine);
}

// A deadlock begins when an owner begins to wait, so it is only checked then.
void Locks::after_event(NodeId id) {
  const node::Node* const node = clients_.empty() ? nullptr : cluster_.node(id);
  if (node == nullptr) {
    return;
  }
  uint64_t applied = 0;
  for (uint32_t number = 1; number <= cluster_.plan().groups; ++number) {
    const node::Group* const group = node->group(GroupId(number));
    applied += group == nullptr ? 0 : group->applied().value();
  }
  if (std::exchange(applied_[id], applied) == applied) {
    return;
  }
  uint64_t queued = 0;
  for (uint32_t number = 1; number <= cluster_.plan().groups; ++number) {
    queued += usage_of(state_of(GroupId(number))).queued;
  }
  if (std::exchange(queued_, queued) != queued) {
    Waits all;
    for (const Waits& waits : waits_by_domain()) {
      all.join(waits);
    }
    ever_stuck_.merge(all.stuck());
  }
}

std::vector<Waits> Locks::waits_by_domain() {
  std::vector<Waits> found;
  for (uint32_t number = 1; number <= cluster_.plan().groups; ++number) {
    const lock::State* const state = state_of(GroupId(number));
    for (uint32_t domain = 0; domain < cluster_.plan().lock_domains; ++domain) {
      if (usage_of(state).waits != 0) {
        found.push_back(waits_in(*state, domain));
      }
    }
  }
  return found;
}

void Locks::check_waits() {
  if (!fenced_.complaint().empty()) {
    complain(fenced_.complaint());
  }
  Waits all;
  for (const Waits& waits : waits_by_domain()) {
    check_domain(waits);
    all.join(waits);
  }
  check_cycles(all.in_circles());
  world_.after(kWaitCheckInterval, [this] { check_waits(); });
}

void Locks::check_domain(const Waits& waits) {
  for (const auto& [owner, domain] : waits.all()) {
    for (Client& client : clients_) {
      if (client.owner == owner && client.queued == Instant::never() &&
          client.asked.who.domain.value() == domain && !client.resting) {
        client.queued = world_.now();
        world_.count("lock_queued");
      }
    }
  }
  for (const auto& [owner, domain] : waits.needless()) {
    complain(owner + " stands in a queue for what is free");
  }
  for (const std::string& owner : waits.stuck()) {
    complain("a deadlock within one domain, of " + owner + " and others");
  }
}

void Locks::check_cycles(const std::set<std::string>& owners) {
  std::map<std::pair<std::string, uint64_t>, Instant> since;
  for (const std::string& owner : owners) {
    const auto client = std::find_if(clients_.begin(), clients_.end(),
                                     [&](const Client& one) { return one.owner == owner; });
    const std::pair key(owner, client == clients_.end() ? 0 : client->step);
    const auto found = stuck_since_.find(key);
    since[key] = found == stuck_since_.end() ? world_.now() : found->second;
    if (cluster_.plan().faults.empty() && cluster_.plan().distances.empty() &&
        world_.now() - since[key] > kDeadlockMax) {
      complain("a deadlock is not broken, of " + owner + " and others");
    }
  }
  stuck_since_ = std::move(since);
}

void Locks::judge_deadlock(const Client& client, const Status& status,
                           const state::Origin& origin) {
  const bool waited = client.queued != Instant::never();
  world_.count(waited ? "lock_deadlock_between_domains" : "lock_deadlock_in_domain");
  if (ever_stuck_.contains(client.owner)) {
    return;  // also if it waited for less time than lies between two looks at the queues
  }
  if (waited) {
    complain(client.owner + " is called deadlocked and never was: " + status.message());
  } else {
    check_refused(client, status, origin);
  }
}

// A wait is refused when it begins, and a refusal changes nothing. So as long as no other entry has
// been applied since, the cause of the refusal is still in the state.
void Locks::check_refused(const Client& client, const Status& status, const state::Origin& origin) {
  const GroupId group = group_of(client.asked.who.domain.value());
  const state::LocalRead here = newest(group, state::ServiceId::kLock);
  const auto* const state = state::typed<lock::State>(here.machine);
  if (state == nullptr || here.origin.index != origin.index) {
    return;
  }
  world_.count("lock_refusal_judged");
  const uint32_t domain = client.asked.who.domain.value();
  Waits waits = waits_in(*state, domain);
  for (const std::string& name : client.names) {
    add(*state, domain, name, waits);
  }
  waits.ask(client.asked, client.is_upgrade);
  if (!waits.stuck().contains(client.owner)) {
    complain(client.owner + " was refused a wait that would have ended: " + status.message());
  }
}

}  // namespace quorate::sim
