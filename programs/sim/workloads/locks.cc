// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/locks.h"

#include <algorithm>
#include <utility>

namespace quorate::sim {
namespace {

namespace lock = service::lock;

// Longer than any wait: after this time the client considers its request lost.
constexpr Duration kLockTimeout = Duration::seconds(2);
constexpr std::string_view kSemaphore = "permits";
constexpr uint64_t kPermits = 3;

bool is_exclusive(lock::Mode mode) { return mode == lock::Mode::kExclusive; }

bool exclude(const lock::Acquire::Item& one, const lock::Acquire::Item& other) {
  return one.name == other.name &&
         (one.mode != lock::Mode::kShared || other.mode != lock::Mode::kShared);
}

}  // namespace

Locks::Locks(Cluster& cluster)
    : Workload(cluster, cluster.plan().lock_clients),
      fenced_(world_),
      clients_(cluster.plan().lock_clients) {
  for (uint32_t i = 0; i < clients_.size(); ++i) {
    clients_[i].number = i + 1;
  }
}

void Locks::start() {
  for (Client& client : clients_) {
    rest(client);
  }
  if (!clients_.empty()) {
    check_waits();
  }
}

void Locks::rest(Client& client) {
  client.resting = true;
  client.held.clear();
  client.parted.clear();
  client.valid.clear();
  ++client.session;
  ++client.step;
  world_.after(pause(), [this, &client] {
    if (client.resting && !stopped_) {
      begin(client);
    }
  });
}

void Locks::begin(Client& client) {
  client.resting = false;
  client.owner = "c" + std::to_string(client.number) + "." + std::to_string(client.session);
  client.lease = Duration::millis(prng_.between(1'000, 3'000));
  client.steps_left = static_cast<int>(prng_.between(1, 4));
  client.silent = false;
  client.node = cluster_.any_entry_node(prng_);
  beat(client, client.session);
  step(client);
}

LockFrontend* Locks::frontend(Client& client) {
  if (!cluster_.running(client.node) || cluster_.is_paused(client.node)) {
    client.node = cluster_.any_entry_node(prng_);
  }
  return cluster_.running(client.node) && !cluster_.is_paused(client.node)
             ? cluster_.frontend<LockFrontend>(client.node)
             : nullptr;
}

// ---- leases ------------------------------------------------------------------------------------

void Locks::beat(Client& client, uint64_t session) {
  if (client.session != session || client.resting || client.silent) {
    return;
  }
  world_.after(client.lease / 4, [this, &client, session] { beat(client, session); });
  LockFrontend* const via = frontend(client);
  for (const auto& [domain, until] : client.valid) {
    if (via == nullptr) {
      return;
    }
    via->api().call(lock::Renew{{lock::DomainId(domain), client.owner}}, {},
                    [this, &client, session, domain = domain, sent = world_.now()](
                        const Result<lock::Owned>& answer, const state::Origin&) {
                      if (client.session == session) {
                        on_beat(client, domain, sent, answer.status());
                      }
                    });
  }
}

void Locks::on_beat(Client& client, uint32_t domain, Instant sent, const Status& status) {
  if (!status.ok() && status.code() != Code::kLeaseLost) {
    return;
  }
  if (!status.ok()) {
    check_lease(client, domain, sent);
    std::erase_if(client.held, [&](const Held& held) { return held.key.first == domain; });
    given_.lost(client.owner, domain, sent);
    world_.count("lock_owner_lost");
    return;
  }
  world_.count("lock_heartbeat");
  renew(client, domain, sent);
  for (const Held& held : client.held) {
    if (held.key.first == domain) {
      check_belief(client, held);
    }
  }
}

// A heartbeat that was sent while the client already had a lock must find the lock alive, until its
// lease has expired.
void Locks::check_lease(const Client& client, uint32_t domain, Instant sent) {
  for (const Held& held : client.held) {
    if (held.key.first == domain && held.since <= sent && believes(client, held)) {
      complain(client.owner + " lost " + held.key.second + " of domain " + std::to_string(domain) +
               " before its lease was over");
    }
  }
}

// An expired lease stays expired: if a later answer finds the owner alive, it may be a new one of
// the same name, which the client's own acquire has created since.
void Locks::renew(Client& client, uint32_t domain, Instant sent) {
  Instant& until = client.valid[domain];
  if (world_.now() >= until) {
    std::erase_if(client.held, [&](const Held& held) { return held.key.first == domain; });
  }
  until = std::max(until, sent + client.lease);
}

bool Locks::believes(const Client& client, const Held& held) const {
  const auto until = client.valid.find(held.key.first);
  return !client.resting && until != client.valid.end() && world_.now() < until->second;
}

void Locks::check_belief(const Client& client, const Held& held) {
  if (!believes(client, held)) {
    return;
  }
  for (const Client& other : clients_) {
    for (const Held& theirs : other.held) {
      const bool excludes = is_exclusive(held.mode) || is_exclusive(theirs.mode);
      if (&other != &client && theirs.key == held.key && excludes && believes(other, theirs)) {
        complain(client.owner + " and " + other.owner + " both hold " + held.key.second +
                 " of domain " + std::to_string(held.key.first));
      }
    }
  }
}

// ---- steps -------------------------------------------------------------------------------------

void Locks::step(Client& client) {
  const uint64_t step = ++client.step;
  if (stopped_ || client.steps_left-- <= 0) {
    prng_.bernoulli(1, 6) ? abandon(client) : give_back(client);
    return;
  }
  world_.after(Duration::nanos(prng_.between(0, cluster_.plan().think.nanos())),
               [this, &client, step] {
                 if (client.step == step) {
                   use(client);
                 }
               });
}

void Locks::write(Client& client) {
  LockFrontend* const via = frontend(client);
  for (const Held& held : client.held) {
    if (via != nullptr && held.mode == lock::Mode::kExclusive && prng_.bernoulli(1, 2)) {
      fenced_.write(*via, held.key, held.token);
    }
  }
}

// Releases one of its locks and, as soon as that is answered, requests another. So a waiter for the
// first lock is granted it at the moment in which this client begins to wait. The order matters: a
// waiting owner releases nothing.
void Locks::part_with_one(Client& client) {
  LockFrontend* const via = frontend(client);
  if (via == nullptr) {
    go_on(client);
    return;
  }
  const size_t at = prng_.below(client.held.size());
  const Held held = client.held[at];
  const lock::OwnerRef who{lock::DomainId(held.key.first), client.owner};
  const uint64_t step = ++client.step;
  client.held.erase(client.held.begin() + static_cast<std::ptrdiff_t>(at));
  client.parted.insert(held.key);
  via->api().call(
      lock::Release{who, held.key.second, 0, held.token}, {.timeout = Duration::seconds(1)},
      [this, &client, step](const Result<lock::Released>& answer, const state::Origin&) {
        if (client.step == step && answer.ok()) {
          world_.count("lock_parted_with");
          go_on(client);
        }
      });
  world_.after(kLockTimeout, [this, &client, step] {
    if (client.step == step) {
      give_back(client);  // what became of it is not known
    }
  });
}

void Locks::use(Client& client) {
  write(client);
  if (!client.held.empty() && prng_.bernoulli(1, 3)) {
    part_with_one(client);
  } else {
    go_on(client);
  }
}

void Locks::go_on(Client& client) {
  const auto shared = std::find_if(client.held.begin(), client.held.end(), [](const Held& held) {
    return held.mode == lock::Mode::kShared;
  });
  if (shared != client.held.end() && prng_.bernoulli(1, 4)) {
    client.is_upgrade = true;
    client.names = {shared->key.second};
    client.asked = {};
    client.asked.who = {lock::DomainId(shared->key.first), client.owner};
    client.asked.items = {{.name = client.names.front()}};
  } else {
    choose(client);
  }
  ask(client, prng_.bernoulli(1, 5) ? Duration() : Duration::millis(prng_.between(200, 3'000)));
}

void Locks::choose(Client& client) {
  const Plan& plan = cluster_.plan();
  client.is_upgrade = false;
  client.names.clear();
  client.asked = {};
  const auto domain = static_cast<uint32_t>(prng_.below(plan.lock_domains));
  client.asked.who = {lock::DomainId(domain), client.owner};
  client.asked.lease = client.lease;
  const size_t count = prng_.bernoulli(1, 4) ? 2 : 1;
  for (int tries = 0; tries < 8 && client.names.size() < count; ++tries) {
    const std::string name = prng_.bernoulli(1, 8)
                                 ? std::string(kSemaphore)
                                 : "lock-" + std::to_string(prng_.below(plan.locks));
    const bool is_had = client.parted.contains(LockKey(domain, name)) ||
                        std::any_of(client.held.begin(), client.held.end(), [&](const Held& held) {
                          return held.key == LockKey(domain, name);
                        });
    if (!is_had &&
        std::find(client.names.begin(), client.names.end(), name) == client.names.end()) {
      client.names.push_back(name);
    }
  }
  for (const std::string& name : client.names) {
    lock::Acquire::Item item{.name = name};
    if (name == kSemaphore) {
      item.mode = lock::Mode::kPermits;
      item.permits = 1 + prng_.below(2);
      item.limit = kPermits;
    } else if (prng_.bernoulli(2, 5)) {
      item.mode = lock::Mode::kShared;
    }
    client.asked.items.push_back(item);
  }
}

void Locks::ask(Client& client, Duration wait) {
  LockFrontend* const via = frontend(client);
  if (client.asked.items.empty() || via == nullptr) {
    step(client);
    return;
  }
  const uint64_t step = ++client.step;
  client.sent = world_.now();
  client.queued = Instant::never();
  client.overtakers.clear();
  client.floors.clear();
  const uint32_t domain = client.asked.who.domain.value();
  for (const std::string& name : client.names) {
    client.floors[LockKey(domain, name)] = told_[LockKey(domain, name)].greatest;
  }
  client.valid.try_emplace(domain, Instant());
  client.asked.wait = wait;
  world_.count("lock_asked");
  note(client, client.is_upgrade ? "upgrades" : "asks for");
  const verb::CallOptions options = {.timeout = Duration::seconds(1)};
  const auto on_end = [this, &client, step](const Result<lock::Acquired>& answer,
                                            const state::Origin& origin) {
    if (client.step == step) {
      on_answer(client, answer, origin);
    }
  };
  const uint64_t id =
      client.is_upgrade
          ? via->api().call(lock::Upgrade{client.asked.who, client.names.front(), wait}, options,
                            on_end)
          : via->api().call(client.asked, options, on_end);
  const bool leaves = prng_.bernoulli(1, 10);
  const Duration timeout = leaves ? Duration::millis(prng_.between(5, 400)) : wait + kLockTimeout;
  world_.after(timeout, [this, &client, step, id, leaves, life = cluster_.life(client.node)] {
    if (client.step != step) {
      return;
    }
    if (!leaves && cluster_.plan().faults.empty()) {
      complain(client.owner + " was never told what became of its wait");
    }
    if (cluster_.running(client.node) && cluster_.life(client.node) == life) {
      cluster_.frontend<LockFrontend>(client.node)->api().give_up(id);
    }
    give_back(client);
  });
}

void Locks::on_answer(Client& client, const Result<lock::Acquired>& answer,
                      const state::Origin& origin) {
  if (answer.ok()) {
    granted(client, answer->token);
    return;
  }
  const Status& status = answer.status();
  world_.count("lock_" + std::string(row_of(status.code()).name));
  if (status.code() == Code::kDeadlock) {
    judge_deadlock(client, status, origin);
  }
  const bool is_known =
      row_of(status.code()).retry == Retry::kNo && status.code() != Code::kLeaseLost;
  is_known ? step(client) : give_back(client);
}

void Locks::granted(Client& client, Token token) {
  const uint32_t domain = client.asked.who.domain.value();
  const bool is_first = is_given_first(client, token);
  is_first ? check_fair(client, token) : world_.count("lock_entered_again");
  renew(client, domain, client.sent);
  world_.count("lock_granted");
  note(client, "has token " + std::to_string(token.value()) + " of");
  for (const lock::Acquire::Item& item : client.asked.items) {
    const LockKey key(domain, std::string(item.name));
    if (is_first && token <= client.floors[key]) {
      complain(client.owner + " got a token for " + key.second + " that is not the newest");
    }
    Token& greatest = told_[key].greatest;
    greatest = std::max(greatest, token);
    std::erase_if(client.held, [&](const Held& held) { return held.key == key; });
    client.held.push_back({key, item.mode, token, world_.now()});
    check_belief(client, client.held.back());
  }
  step(client);
}

// Returns false if the client entered a lock that it still has. Then it can only have waited for
// more permits.
bool Locks::is_given_first(const Client& client, Token token) {
  const GroupId group = group_of(client.asked.who.domain.value());
  const Given::Kind kind = given_.note(group, client.asked, token, world_.now());
  const bool may_wait =
      std::any_of(client.asked.items.begin(), client.asked.items.end(),
                  [](const lock::Acquire::Item& it) { return it.mode == lock::Mode::kPermits; });
  const bool is_entered =
      kind == Given::Kind::kEntered && (may_wait || client.queued == Instant::never());
  if (kind != Given::Kind::kNew && !is_entered) {
    complain(client.owner + " got a token that was given before");
  }
  return kind == Given::Kind::kNew;
}

// An owner that was in a queue before this one made a conflicting request must have a smaller
// token. The other one may learn its token only later, so both remember the conflict.
void Locks::check_fair(const Client& client, Token token) {
  for (const auto& [number, theirs] : client.overtakers) {
    if (theirs < token) {
      complain("c" + std::to_string(number) + " overtook " + client.owner +
               ", who stood in the queue when it asked");
    }
  }
  if (client.is_upgrade) {
    return;
  }
  for (Client& other : clients_) {
    const bool was_before = &other != &client && other.queued != Instant::never() &&
                            other.queued < client.sent && !other.resting &&
                            other.asked.who.domain == client.asked.who.domain;
    const bool excludes =
        was_before &&
        std::any_of(client.asked.items.begin(), client.asked.items.end(), [&](const auto& mine) {
          return !given_.was_entered(client.asked, mine, token) &&
                 std::any_of(other.asked.items.begin(), other.asked.items.end(),
                             [&mine](const auto& theirs) { return exclude(mine, theirs); });
        });
    if (excludes) {
      other.overtakers.emplace_back(client.number, token);
    }
  }
}

void Locks::give_back(Client& client) {
  if (LockFrontend* const via = frontend(client)) {
    const auto heard_by_nobody = [](const auto&, const state::Origin&) {};
    // Some locks are released by name, and late: a client that lost its lock must not release the
    // hold of the next owner.
    for (const Held& held : client.held) {
      const lock::OwnerRef who{lock::DomainId(held.key.first), client.owner};
      if (prng_.bernoulli(1, 2)) {
        via->api().call(lock::Release{who, held.key.second, 0, {}}, {}, heard_by_nobody);
      }
    }
    for (const auto& [domain, until] : client.valid) {
      const lock::OwnerRef who{lock::DomainId(domain), client.owner};
      via->api().call(lock::Close{who}, {}, heard_by_nobody);
    }
  }
  rest(client);
}

// Simulates a client that died, or slept for longer than its leases and then released its locks.
void Locks::abandon(Client& client) {
  world_.count("lock_abandoned");
  client.silent = true;
  const uint64_t step = ++client.step;
  const Duration sleep = client.lease * prng_.between(1, 4);
  world_.after(sleep, [this, &client, step] {
    if (client.step == step) {
      write(client);  // by now mostly somebody else has what it has
      prng_.bernoulli(1, 2) ? give_back(client) : rest(client);
    }
  });
}

// ---- the end -----------------------------------------------------------------------------------

bool Locks::has_fault(std::string_view kind) const {
  const std::vector<FaultRule>& faults = cluster_.plan().faults;
  return std::any_of(faults.begin(), faults.end(),
                     [&](const FaultRule& rule) { return rule.kind == kind; });
}

bool Locks::idle() { return clients_.empty() || unfinished().empty(); }

// After a wall clock has jumped, the stamps of a group stand still until the clocks have caught up,
// and so do its leases.
std::string Locks::unfinished() {
  for (const Client& client : clients_) {
    if (!client.resting) {
      return client.owner + " has not ended";
    }
  }
  for (uint32_t number = 1; number <= cluster_.plan().groups; ++number) {
    const lock::State* const state = state_of(GroupId(number));
    const lock::Usage usage = state == nullptr
                                  ? lock::Usage()
                                  : std::get<lock::Usage>(state->query(lock::Stats{}, Stamp()));
    if (usage.owners + usage.locks != 0 && !has_fault("jump")) {
      return "group " + std::to_string(number) + " keeps " + std::to_string(usage.owners) +
             " owners and " + std::to_string(usage.locks) + " locks of clients that are gone";
    }
  }
  return "";
}

void Locks::note(const Client& client, const std::string& what) {
  if (!world_.tracing()) {
    return;
  }
  std::string text = client.owner + " " + what;
  for (const lock::Acquire::Item& item : client.asked.items) {
    text += " " + std::string(item.name) + (item.mode == lock::Mode::kShared ? " (shared)" : "");
  }
  world_.trace(client.node, text + " in domain " + std::to_string(client.asked.who.domain.value()));
}

}  // namespace quorate::sim
