// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/lock_workload.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "base/format.h"
#include "kv/verbs/commands.h"

namespace quorate::sim {

void FencingChecker::write(LockFrontend& frontend, const LockKey& lock, Token token) {
  FencedResource& resource = resources_[lock];
  resource.max_sent_token = std::max(resource.max_sent_token, token);
  const std::string key = "guarded-" + std::to_string(lock.first) + "-" + lock.second;
  const std::string value = std::to_string(token.value());
  frontend.kv().write(
      kv::Put{.key = key, .value = value},
      {.timeout = Duration::seconds(1), .fence = {verb::DomainId(lock.first), lock.second, token}},
      [this, lock, token](const Result<kv::PutResult>& written, const state::AnswerOrigin&) {
        if (written.ok()) {
          on_written(lock, token, written->revision);
        } else if (written.status().code() == Code::kPreconditionFailed) {
          on_write_rejected(lock, token);
        }
      });
}

void FencingChecker::on_written(const LockKey& lock, Token token, Revision revision) {
  world_.count("lock_fenced_write");
  std::map<Revision, Token>& tokens_by_revision = resources_[lock].tokens_by_revision;
  const auto position = tokens_by_revision.emplace(revision, token).first;
  const bool is_above_previous =
      position == tokens_by_revision.begin() || std::prev(position)->second <= token;
  const bool is_below_next =
      std::next(position) == tokens_by_revision.end() || token <= std::next(position)->second;
  if ((!is_above_previous || !is_below_next) && first_violation_.empty()) {
    first_violation_ = str_format("the token {} of {} was accepted out of order, at revision {}",
                                  token, lock.second, revision);
  }
}

void FencingChecker::on_write_rejected(const LockKey& lock, Token token) {
  world_.count("lock_fenced_off");
  if (token >= resources_[lock].max_sent_token && first_violation_.empty()) {
    first_violation_ =
        str_format("the token {} of {} was rejected although no newer token was used for that lock",
                   token, lock.second);
  }
}

using service::lock::Acquire;
using service::lock::Mode;

TokenUniquenessChecker::GrantKind TokenUniquenessChecker::record_grant(GroupId group,
                                                                       const Acquire& request,
                                                                       Token token, Instant now) {
  if (!tokens_[group].insert(token).second) {
    if (may_be_reentrant(request, token)) {
      return GrantKind::kReentered;
    }
    return GrantKind::kDuplicateToken;
  }
  for (const Acquire::Item& item : request.items) {
    const LockKey key(request.owner.domain.value(), std::string(item.name));
    observed_tokens_[key][token] = {
        .owner = std::string(request.owner.owner), .mode = item.mode, .granted_at = now};
  }
  return GrantKind::kNew;
}

void TokenUniquenessChecker::record_lease_loss(const std::string& owner, uint32_t domain,
                                               Instant sent_at) {
  for (auto& [key, tokens] : observed_tokens_) {
    for (auto& [token, observed_grant] : tokens) {
      const bool is_affected = key.first == domain && observed_grant.owner == owner &&
                               observed_grant.granted_at <= sent_at;
      observed_grant.is_expired = observed_grant.is_expired || is_affected;
    }
  }
}

bool TokenUniquenessChecker::was_reentrant(const Acquire& request, const Acquire::Item& item,
                                           Token token) const {
  const auto found =
      observed_tokens_.find(LockKey(request.owner.domain.value(), std::string(item.name)));
  if (found == observed_tokens_.end() || item.mode == Mode::kPermits) {
    return false;
  }
  const Tokens& tokens = found->second;
  const auto own_grant =
      std::find_if(std::make_reverse_iterator(tokens.lower_bound(token)), tokens.rend(),
                   [&](const auto& entry) { return entry.second.owner == request.owner.owner; });
  return own_grant != tokens.rend() && still_holds(tokens, std::prev(own_grant.base()));
}

bool TokenUniquenessChecker::may_be_reentrant(const Acquire& request, Token token) const {
  bool matches_a_held_token = false;
  for (const Acquire::Item& item : request.items) {
    const auto found =
        observed_tokens_.find(LockKey(request.owner.domain.value(), std::string(item.name)));
    if (found == observed_tokens_.end()) {
      return false;
    }
    const Tokens& tokens = found->second;
    const auto is_own = [&](const auto& entry) {
      return entry.second.owner == request.owner.owner;
    };
    const auto own_grant =
        std::find_if(std::make_reverse_iterator(tokens.upper_bound(token)), tokens.rend(), is_own);
    if (own_grant == tokens.rend() || !still_holds(tokens, std::prev(own_grant.base()))) {
      return false;
    }
    matches_a_held_token = matches_a_held_token || own_grant->first == token;
  }
  return matches_a_held_token;
}

// Returns false if the grant `own_grant` is known to have ended. A later grant of the same lock
// proves this in two cases:
// - The later grant went to another owner, and conflicts with `own_grant`.
// - The same owner upgraded from shared to exclusive, which replaces the token.
// Other grants to the same owner prove nothing: an owner that still holds the lock gets a new token
// when it re-acquires the lock together with another lock.
bool TokenUniquenessChecker::still_holds(const Tokens& tokens, Tokens::const_iterator own_grant) {
  const ObservedGrant& own_lock = own_grant->second;
  return !own_lock.is_expired &&
         std::none_of(std::next(own_grant), tokens.end(), [&](const auto& entry) {
           const ObservedGrant& later = entry.second;
           const bool is_conflict =
               later.mode == Mode::kExclusive || own_lock.mode == Mode::kExclusive;
           return is_conflict && (later.owner != own_lock.owner || own_lock.mode == Mode::kShared);
         });
}

namespace {

namespace lock = service::lock;

// A client considers a request lost if no response arrives within this timeout plus the time that
// the request may wait for a lock.
constexpr Duration kLockTimeout = Duration::seconds(2);
constexpr std::string_view kSemaphore = "permits";
constexpr uint64_t kPermits = 3;

bool is_exclusive(lock::Mode mode) { return mode == lock::Mode::kExclusive; }

bool conflicts(const lock::Acquire::Item& a, const lock::Acquire::Item& b) {
  return a.name == b.name && (a.mode != lock::Mode::kShared || b.mode != lock::Mode::kShared);
}

}  // namespace

LockWorkload::LockWorkload(Cluster& cluster)
    : Workload(cluster, cluster.plan().lock_clients),
      fencing_checker_(world_),
      clients_(cluster.plan().lock_clients) {
  for (uint32_t i = 0; i < clients_.size(); ++i) {
    clients_[i].number = i + 1;
  }
}

void LockWorkload::start() {
  for (Client& client : clients_) {
    schedule_next_session(client);
  }
  if (!clients_.empty()) {
    check_waits();
  }
}

void LockWorkload::schedule_next_session(Client& client) {
  client.is_between_sessions = true;
  client.held.clear();
  client.released_keys.clear();
  client.lease_valid_until.clear();
  ++client.session;
  ++client.step;
  world_.schedule_after(think_time(), [this, &client] {
    if (client.is_between_sessions && !stopped_) {
      begin_session(client);
    }
  });
}

void LockWorkload::begin_session(Client& client) {
  client.is_between_sessions = false;
  client.owner = "c" + std::to_string(client.number) + "." + std::to_string(client.session);
  client.lease = Duration::millis(prng_.between(1'000, 3'000));
  client.steps_left = static_cast<int>(prng_.between(1, 4));
  client.heartbeats_stopped = false;
  client.node = cluster_.random_entry_node(prng_);
  send_heartbeat(client, client.session);
  step(client);
}

LockFrontend* LockWorkload::frontend(Client& client) {
  if (!cluster_.is_running(client.node) || cluster_.is_paused(client.node)) {
    client.node = cluster_.random_entry_node(prng_);
  }
  if (!cluster_.is_running(client.node) || cluster_.is_paused(client.node)) {
    return nullptr;
  }
  return cluster_.frontend<LockFrontend>(client.node);
}

// ---- leases -------------------------------------------------------------------------------------

void LockWorkload::send_heartbeat(Client& client, uint64_t session) {
  if (client.session != session || client.is_between_sessions || client.heartbeats_stopped) {
    return;
  }
  world_.schedule_after(client.lease / 4,
                        [this, &client, session] { send_heartbeat(client, session); });
  LockFrontend* const entry_frontend = frontend(client);
  for (const auto& [domain, valid_until] : client.lease_valid_until) {
    if (entry_frontend == nullptr) {
      return;
    }
    entry_frontend->api().call(
        lock::Renew{{lock::DomainId(domain), client.owner}}, {},
        [this, &client, session, domain = domain, sent_at = world_.now()](
            const Result<lock::OwnerLease>& response, const state::AnswerOrigin&) {
          if (client.session == session) {
            on_heartbeat(client, domain, sent_at, response.status());
          }
        });
  }
}

void LockWorkload::on_heartbeat(Client& client, uint32_t domain, Instant sent_at,
                                const Status& status) {
  if (!status.ok() && status.code() != Code::kLeaseLost) {
    return;
  }
  if (!status.ok()) {
    check_lease(client, domain, sent_at);
    std::erase_if(client.held, [&](const HeldLock& held) { return held.key.first == domain; });
    token_checker_.record_lease_loss(client.owner, domain, sent_at);
    world_.count("lock_owner_lost");
    return;
  }
  world_.count("lock_heartbeat");
  renew(client, domain, sent_at);
  for (const HeldLock& held : client.held) {
    if (held.key.first == domain) {
      check_exclusion(client, held);
    }
  }
}

// Checks that the server did not expire a lease too early. Called when a heartbeat has failed with
// lease_lost. That response is wrong if the client held a lock when it sent the heartbeat, and the
// lease is still valid by the client's own clock.
void LockWorkload::check_lease(const Client& client, uint32_t domain, Instant sent_at) {
  for (const HeldLock& held : client.held) {
    if (held.key.first == domain && held.granted_at <= sent_at && believes_held(client, held)) {
      report_violation(str_format("{} lost {} of domain {} before its lease expired", client.owner,
                                  held.key.second, domain));
    }
  }
}

// Extends the client's view of its lease after a successful request. If the lease had already
// expired, the client forgets its old locks. The success does not prove that they survived: the
// server may have expired the owner, and then recreated it for the client's next acquire.
void LockWorkload::renew(Client& client, uint32_t domain, Instant sent_at) {
  Instant& valid_until = client.lease_valid_until[domain];
  if (world_.now() >= valid_until) {
    std::erase_if(client.held, [&](const HeldLock& held) { return held.key.first == domain; });
  }
  valid_until = std::max(valid_until, sent_at + client.lease);
}

bool LockWorkload::believes_held(const Client& client, const HeldLock& held) const {
  const auto valid_until = client.lease_valid_until.find(held.key.first);
  return !client.is_between_sessions && valid_until != client.lease_valid_until.end() &&
         world_.now() < valid_until->second;
}

void LockWorkload::check_exclusion(const Client& client, const HeldLock& held) {
  if (!believes_held(client, held)) {
    return;
  }
  for (const Client& other : clients_) {
    for (const HeldLock& other_lock : other.held) {
      const bool is_conflict = is_exclusive(held.mode) || is_exclusive(other_lock.mode);
      if (&other != &client && other_lock.key == held.key && is_conflict &&
          believes_held(other, other_lock)) {
        report_violation(str_format("{} and {} both hold {} of domain {}", client.owner,
                                    other.owner, held.key.second, held.key.first));
      }
    }
  }
}

// ---- steps --------------------------------------------------------------------------------------

void LockWorkload::step(Client& client) {
  const uint64_t step = ++client.step;
  if (stopped_ || client.steps_left-- <= 0) {
    if (prng_.bernoulli(1, 6)) {
      simulate_client_stall(client);
    } else {
      release_all(client);
    }
    return;
  }
  world_.schedule_after(Duration::nanos(prng_.between(0, cluster_.plan().think_time.nanos())),
                        [this, &client, step] {
                          if (client.step == step) {
                            use_locks(client);
                          }
                        });
}

void LockWorkload::write_fenced_keys(Client& client) {
  LockFrontend* const entry_frontend = frontend(client);
  for (const HeldLock& held : client.held) {
    if (entry_frontend != nullptr && held.mode == lock::Mode::kExclusive && prng_.bernoulli(1, 2)) {
      fencing_checker_.write(*entry_frontend, held.key, held.token);
    }
  }
}

// Provokes a race in which another client is granted lock A just as this client begins to wait for
// lock B. The client releases A, and requests B as soon as the release is acknowledged. It cannot
// request B first, because the workload's checks assume that a waiting owner releases nothing.
void LockWorkload::release_one(Client& client) {
  LockFrontend* const entry_frontend = frontend(client);
  if (entry_frontend == nullptr) {
    choose_next_action(client);
    return;
  }
  const size_t at = prng_.below(client.held.size());
  const HeldLock held = client.held[at];
  const lock::OwnerRef owner{lock::DomainId(held.key.first), client.owner};
  const uint64_t step = ++client.step;
  client.held.erase(client.held.begin() + static_cast<std::ptrdiff_t>(at));
  client.released_keys.insert(held.key);
  entry_frontend->api().call(lock::Release{owner, held.key.second, 0, held.token},
                             {.timeout = Duration::seconds(1)},
                             [this, &client, step](const Result<lock::ReleaseResult>& response,
                                                   const state::AnswerOrigin&) {
                               if (client.step == step && response.ok()) {
                                 world_.count("lock_parted_with");
                                 choose_next_action(client);
                               }
                             });
  world_.schedule_after(kLockTimeout, [this, &client, step] {
    if (client.step == step) {
      release_all(client);  // no response to the release, so end the session
    }
  });
}

void LockWorkload::use_locks(Client& client) {
  write_fenced_keys(client);
  if (!client.held.empty() && prng_.bernoulli(1, 3)) {
    release_one(client);
  } else {
    choose_next_action(client);
  }
}

void LockWorkload::choose_next_action(Client& client) {
  const auto shared = std::ranges::find_if(
      client.held, [](const HeldLock& held) { return held.mode == lock::Mode::kShared; });
  if (shared != client.held.end() && prng_.bernoulli(1, 4)) {
    client.is_upgrade = true;
    client.lock_names = {shared->key.second};
    client.request = {};
    client.request.owner = {lock::DomainId(shared->key.first), client.owner};
    client.request.items = {{.name = client.lock_names.front()}};
  } else {
    choose_request(client);
  }
  send_acquire(client,
               prng_.bernoulli(1, 5) ? Duration() : Duration::millis(prng_.between(200, 3'000)));
}

void LockWorkload::choose_request(Client& client) {
  const SimulationPlan& plan = cluster_.plan();
  client.is_upgrade = false;
  client.lock_names.clear();
  client.request = {};
  const auto domain = static_cast<uint32_t>(prng_.below(plan.lock_domains));
  client.request.owner = {lock::DomainId(domain), client.owner};
  client.request.lease = client.lease;
  const size_t count = prng_.bernoulli(1, 4) ? 2 : 1;
  for (int tries = 0; tries < 8 && client.lock_names.size() < count; ++tries) {
    std::string name;
    if (prng_.bernoulli(1, 8)) {
      name = std::string(kSemaphore);
    } else {
      name = "lock-" + std::to_string(prng_.below(plan.locks));
    }
    const bool already_held = client.released_keys.contains(LockKey(domain, name)) ||
                              std::ranges::any_of(client.held, [&](const HeldLock& held) {
                                return held.key == LockKey(domain, name);
                              });
    if (!already_held && !std::ranges::contains(client.lock_names, name)) {
      client.lock_names.push_back(name);
    }
  }
  for (const std::string& name : client.lock_names) {
    lock::Acquire::Item item{.name = name};
    if (name == kSemaphore) {
      item.mode = lock::Mode::kPermits;
      item.permits = 1 + prng_.below(2);
      item.limit = kPermits;
    } else if (prng_.bernoulli(2, 5)) {
      item.mode = lock::Mode::kShared;
    }
    client.request.items.push_back(item);
  }
}

void LockWorkload::send_acquire(Client& client, Duration wait) {
  LockFrontend* const entry_frontend = frontend(client);
  if (client.request.items.empty() || entry_frontend == nullptr) {
    step(client);
    return;
  }
  const uint64_t step = ++client.step;
  client.sent_at = world_.now();
  client.queued_at = Instant::never();
  client.overtakers.clear();
  client.token_floors.clear();
  const uint32_t domain = client.request.owner.domain.value();
  for (const std::string& name : client.lock_names) {
    client.token_floors[LockKey(domain, name)] = observed_tokens_[LockKey(domain, name)].largest;
  }
  client.lease_valid_until.try_emplace(domain, Instant());
  client.request.wait = wait;
  world_.count("lock_asked");
  trace(client, client.is_upgrade ? "upgrades" : "asks for");
  const verb::CallOptions options = {.timeout = Duration::seconds(1)};
  const auto on_end = [this, &client, step](const Result<lock::AcquireResult>& response,
                                            const state::AnswerOrigin& origin) {
    if (client.step == step) {
      on_acquire_response(client, response, origin);
    }
  };
  const uint64_t id =
      client.is_upgrade ? entry_frontend->api().call(
                              lock::Upgrade{client.request.owner, client.lock_names.front(), wait},
                              options, on_end)
                        : entry_frontend->api().call(client.request, options, on_end);
  const bool cancels_early = prng_.bernoulli(1, 10);
  const Duration timeout =
      cancels_early ? Duration::millis(prng_.between(5, 400)) : wait + kLockTimeout;
  world_.schedule_after(timeout, [this, &client, step, id, cancels_early,
                                  incarnation = cluster_.incarnation(client.node)] {
    if (client.step != step) {
      return;
    }
    if (!cancels_early && cluster_.plan().faults.empty()) {
      report_violation(client.owner + " never received the outcome of its wait");
    }
    if (cluster_.is_running(client.node) && cluster_.incarnation(client.node) == incarnation) {
      cluster_.frontend<LockFrontend>(client.node)->api().cancel_call(id);
    }
    release_all(client);
  });
}

void LockWorkload::on_acquire_response(Client& client, const Result<lock::AcquireResult>& response,
                                       const state::AnswerOrigin& origin) {
  if (response.ok()) {
    on_granted(client, response->token);
    return;
  }
  const Status& status = response.status();
  world_.count("lock_" + std::string(info_of(status.code()).name));
  if (status.code() == Code::kDeadlock) {
    check_deadlock_error(client, status, origin);
  }
  const bool is_outcome_known =
      info_of(status.code()).retry == RetrySafety::kNo && status.code() != Code::kLeaseLost;
  if (is_outcome_known) {
    step(client);
  } else {
    release_all(client);
  }
}

void LockWorkload::on_granted(Client& client, Token token) {
  const uint32_t domain = client.request.owner.domain.value();
  const bool is_new_token = record_and_check_grant(client, token);
  if (is_new_token) {
    check_fairness(client, token);
  } else {
    world_.count("lock_entered_again");
  }
  renew(client, domain, client.sent_at);
  world_.count("lock_granted");
  trace(client, str_format("has token {} of", token));
  for (const lock::Acquire::Item& item : client.request.items) {
    const LockKey key(domain, std::string(item.name));
    if (is_new_token && token <= client.token_floors[key]) {
      report_violation(
          str_format("{} got a token for {} that is not the newest", client.owner, key.second));
    }
    Token& largest = observed_tokens_[key].largest;
    largest = std::max(largest, token);
    std::erase_if(client.held, [&](const HeldLock& held) { return held.key == key; });
    client.held.push_back({key, item.mode, token, world_.now()});
    check_exclusion(client, client.held.back());
  }
  step(client);
}

// Checks that fencing tokens are unique, and returns true if this token is new. A token may repeat
// only if the client has re-acquired a lock that it still holds. Such a request must not have been
// queued, unless it asked for more permits of a semaphore.
bool LockWorkload::record_and_check_grant(const Client& client, Token token) {
  const GroupId group = group_of(client.request.owner.domain.value());
  const TokenUniquenessChecker::GrantKind kind =
      token_checker_.record_grant(group, client.request, token, world_.now());
  const bool may_wait = std::ranges::any_of(
      client.request.items,
      [](const lock::Acquire::Item& it) { return it.mode == lock::Mode::kPermits; });
  const bool is_reentrant = kind == TokenUniquenessChecker::GrantKind::kReentered &&
                            (may_wait || client.queued_at == Instant::never());
  if (kind != TokenUniquenessChecker::GrantKind::kNew && !is_reentrant) {
    report_violation(client.owner + " got a fencing token that had already been granted");
  }
  return kind == TokenUniquenessChecker::GrantKind::kNew;
}

// Checks fairness: if client A was already queued when client B sent a conflicting request, A must
// get the smaller token. B's response may arrive before A's, so B's token is saved in A's
// `overtakers`, and compared when A receives its own token.
void LockWorkload::check_fairness(const Client& client, Token token) {
  for (const auto& [number, other_lock] : client.overtakers) {
    if (other_lock < token) {
      report_violation(str_format("c{} overtook {}, which was queued first", number, client.owner));
    }
  }
  if (client.is_upgrade) {
    return;
  }
  for (Client& other : clients_) {
    const bool was_queued_earlier = &other != &client && other.queued_at != Instant::never() &&
                                    other.queued_at < client.sent_at &&
                                    !other.is_between_sessions &&
                                    other.request.owner.domain == client.request.owner.domain;
    const bool is_conflict =
        was_queued_earlier && std::ranges::any_of(client.request.items, [&](const auto& own_lock) {
          return !token_checker_.was_reentrant(client.request, own_lock, token) &&
                 std::ranges::any_of(other.request.items, [&own_lock](const auto& other_lock) {
                   return conflicts(own_lock, other_lock);
                 });
        });
    if (is_conflict) {
      other.overtakers.emplace_back(client.number, token);
    }
  }
}

void LockWorkload::release_all(Client& client) {
  if (LockFrontend* const entry_frontend = frontend(client)) {
    const auto ignore_response = [](const auto&, const state::AnswerOrigin&) {};
    // Release some locks by name, without a token. The client may have lost them by now, and the
    // release must not affect the next holder.
    for (const HeldLock& held : client.held) {
      const lock::OwnerRef owner{lock::DomainId(held.key.first), client.owner};
      if (prng_.bernoulli(1, 2)) {
        entry_frontend->api().call(lock::Release{owner, held.key.second, 0, {}}, {},
                                   ignore_response);
      }
    }
    for (const auto& [domain, valid_until] : client.lease_valid_until) {
      const lock::OwnerRef owner{lock::DomainId(domain), client.owner};
      entry_frontend->api().call(lock::CloseOwner{owner}, {}, ignore_response);
    }
  }
  schedule_next_session(client);
}

// Simulates a client that stops its heartbeats for longer than its lease. It then writes under its
// stale tokens, and either releases its locks late or never.
void LockWorkload::simulate_client_stall(Client& client) {
  world_.count("lock_abandoned");
  client.heartbeats_stopped = true;
  const uint64_t step = ++client.step;
  const Duration sleep = client.lease * prng_.between(1, 4);
  world_.schedule_after(sleep, [this, &client, step] {
    if (client.step == step) {
      write_fenced_keys(client);  // another client probably holds its locks by now
      if (prng_.bernoulli(1, 2)) {
        release_all(client);
      } else {
        schedule_next_session(client);
      }
    }
  });
}

// ---- the end of the simulation ------------------------------------------------------------------

bool LockWorkload::has_fault(std::string_view kind) const {
  const std::vector<FaultRule>& faults = cluster_.plan().faults;
  return std::ranges::any_of(faults, [&](const FaultRule& rule) { return rule.kind == kind; });
}

bool LockWorkload::idle() { return clients_.empty() || describe_unfinished().empty(); }

// Describes what has not finished yet, such as locks left behind by clients that are gone. Such
// locks are tolerated if the simulation injects clock jumps. After a jump, a group's time may stand
// still until the clocks have caught up, and no lease expires meanwhile.
std::string LockWorkload::describe_unfinished() {
  for (const Client& client : clients_) {
    if (!client.is_between_sessions) {
      return client.owner + " has not ended";
    }
  }
  for (uint32_t number = 1; number <= cluster_.plan().groups; ++number) {
    const lock::State* const state = state_of(GroupId(number));
    const lock::LockStats stats =
        state == nullptr ? lock::LockStats()
                         : std::get<lock::LockStats>(state->query(lock::Stats{}, Stamp()));
    if (stats.owners + stats.locks != 0 && !has_fault("jump")) {
      return str_format("group {} still has {} owners and {} locks of clients that are gone",
                        number, stats.owners, stats.locks);
    }
  }
  return "";
}

void LockWorkload::trace(const Client& client, const std::string& message) {
  if (!world_.tracing()) {
    return;
  }
  std::string text = client.owner + " " + message;
  for (const lock::Acquire::Item& item : client.request.items) {
    text += " " + std::string(item.name);
    if (item.mode == lock::Mode::kShared) {
      text += " (shared)";
    }
  }
  world_.trace(client.node, str_format("{} in domain {}", text, client.request.owner.domain));
}

// ---- checks that use the state of the replicas --------------------------------------------------
namespace {

namespace lock = service::lock;

constexpr Duration kWaitCheckInterval = Duration::millis(10);
// The time within which a deadlock across lock domains must be resolved. It is checked only in
// simulations without faults and without added latency between zones.
constexpr Duration kDeadlockResolveTimeout = Duration::millis(100);

void add_lock(const lock::State& state, uint32_t domain, std::string_view name,
              DeadlockOracle& oracle) {
  const lock::Answer response = state.query(lock::Info{lock::DomainId(domain), name}, Stamp());
  if (const auto* const details = std::get_if<lock::LockDetails>(&response)) {
    oracle.add({domain, std::string(name)}, *details);
  }
}

// Returns the holders and waiters of all contended locks in a lock domain, read from one replica's
// state.
DeadlockOracle build_oracle(const lock::State& state, uint32_t domain) {
  DeadlockOracle oracle;
  const lock::Answer response = state.query(lock::List{.domain = lock::DomainId(domain)}, Stamp());
  for (const lock::LockSummary& summary : std::get<lock::LockPage>(response).locks) {
    if (summary.waiters != 0) {
      add_lock(state, domain, summary.name, oracle);
    }
  }
  return oracle;
}

lock::LockStats stats_of(const lock::State* state) {
  if (state == nullptr) {
    return lock::LockStats();
  }
  return std::get<lock::LockStats>(state->query(lock::Stats{}, Stamp()));
}

}  // namespace

GroupId LockWorkload::group_of(uint32_t domain) const {
  for (const NodeId id : cluster_.ids()) {
    if (cluster_.is_running(id)) {
      return cluster_.frontend<LockFrontend>(id)->api().group_of(lock::DomainId(domain));
    }
  }
  return GroupId(1);
}

const lock::State* LockWorkload::state_of(GroupId group) {
  return state::machine_cast<lock::State>(
      newest_replica_view(group, state::ServiceId::kLock).machine);
}

// Records which owners are deadlocked. A deadlock can only arise when an owner begins to wait, so
// the graph is computed only after the number of queued waits has changed.
void LockWorkload::after_event(NodeId id) {
  const node::Node* const node = clients_.empty() ? nullptr : cluster_.node(id);
  if (node == nullptr) {
    return;
  }
  uint64_t applied = 0;
  for (uint32_t number = 1; number <= cluster_.plan().groups; ++number) {
    const node::Group* const group = node->group(GroupId(number));
    if (group != nullptr) {
      applied += group->applied().value();
    }
  }
  if (std::exchange(applied_index_sums_[id], applied) == applied) {
    return;
  }
  uint64_t queued = 0;
  for (uint32_t number = 1; number <= cluster_.plan().groups; ++number) {
    queued += stats_of(state_of(GroupId(number))).queued;
  }
  if (std::exchange(started_waits_, queued) != queued) {
    DeadlockOracle merged_oracle;
    for (const DeadlockOracle& oracle : waits_by_domain()) {
      merged_oracle.merge(oracle);
    }
    ever_stuck_.merge(merged_oracle.stuck_owners());
  }
}

std::vector<DeadlockOracle> LockWorkload::waits_by_domain() {
  std::vector<DeadlockOracle> found;
  for (uint32_t number = 1; number <= cluster_.plan().groups; ++number) {
    const lock::State* const state = state_of(GroupId(number));
    for (uint32_t domain = 0; domain < cluster_.plan().lock_domains; ++domain) {
      if (stats_of(state).waits != 0) {
        found.push_back(build_oracle(*state, domain));
      }
    }
  }
  return found;
}

void LockWorkload::check_waits() {
  if (!fencing_checker_.first_violation().empty()) {
    report_violation(fencing_checker_.first_violation());
  }
  DeadlockOracle merged_oracle;
  for (const DeadlockOracle& oracle : waits_by_domain()) {
    check_domain(oracle);
    merged_oracle.merge(oracle);
  }
  check_cycles(merged_oracle.owners_in_cycles());
  world_.schedule_after(kWaitCheckInterval, [this] { check_waits(); });
}

void LockWorkload::check_domain(const DeadlockOracle& oracle) {
  for (const auto& [owner, domain] : oracle.waiters()) {
    for (Client& client : clients_) {
      if (client.owner == owner && client.queued_at == Instant::never() &&
          client.request.owner.domain.value() == domain && !client.is_between_sessions) {
        client.queued_at = world_.now();
        world_.count("lock_queued");
      }
    }
  }
  for (const auto& [owner, domain] : oracle.unblocked_waiters()) {
    report_violation(owner + " waits for a lock that is available");
  }
  for (const std::string& owner : oracle.stuck_owners()) {
    report_violation(str_format("a deadlock within one lock domain involves {} and others", owner));
  }
}

void LockWorkload::check_cycles(const std::set<std::string>& owners) {
  std::map<std::pair<std::string, uint64_t>, Instant> stuck_since;
  for (const std::string& owner : owners) {
    const auto client = std::ranges::find_if(
        clients_, [&](const Client& candidate) { return candidate.owner == owner; });
    const std::pair key(owner, client == clients_.end() ? 0 : client->step);
    const auto found = stuck_since_.find(key);
    stuck_since[key] = found == stuck_since_.end() ? world_.now() : found->second;
    if (cluster_.plan().faults.empty() && cluster_.plan().zone_round_trips.empty() &&
        world_.now() - stuck_since[key] > kDeadlockResolveTimeout) {
      report_violation(str_format("a deadlock involving {} was not resolved in time", owner));
    }
  }
  stuck_since_ = std::move(stuck_since);
}

void LockWorkload::check_deadlock_error(const Client& client, const Status& status,
                                        const state::AnswerOrigin& origin) {
  const bool waited = client.queued_at != Instant::never();
  world_.count(waited ? "lock_deadlock_between_domains" : "lock_deadlock_in_domain");
  if (ever_stuck_.contains(client.owner)) {
    return;  // the deadlock was real, even if this client was never seen queued
  }
  if (waited) {
    report_violation(
        str_format("{} got a false deadlock error: {}", client.owner, status.message()));
  } else {
    check_immediate_deadlock(client, status, origin);
  }
}

// Called when an acquire was rejected immediately with a deadlock error. Verifies that waiting
// would really have caused a deadlock. The rejection did not change the lock state, so the check
// can use the current state, provided that no later log entry has been applied.
void LockWorkload::check_immediate_deadlock(const Client& client, const Status& status,
                                            const state::AnswerOrigin& origin) {
  const GroupId group = group_of(client.request.owner.domain.value());
  const state::LocalReadView view = newest_replica_view(group, state::ServiceId::kLock);
  const auto* const state = state::machine_cast<lock::State>(view.machine);
  if (state == nullptr || view.origin.index != origin.index) {
    return;
  }
  world_.count("lock_refusal_judged");
  const uint32_t domain = client.request.owner.domain.value();
  DeadlockOracle oracle = build_oracle(*state, domain);
  for (const std::string& name : client.lock_names) {
    add_lock(*state, domain, name, oracle);
  }
  oracle.add_hypothetical_wait(client.request, client.is_upgrade);
  if (!oracle.stuck_owners().contains(client.owner)) {
    report_violation(str_format("{} got a deadlock error for a wait that would not deadlock: {}",
                                client.owner, status.message()));
  }
}

}  // namespace quorate::sim
