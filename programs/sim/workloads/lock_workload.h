// SPDX-License-Identifier: Apache-2.0
// LockWorkload: the workload for the lock service. Its clients send random requests to random
// nodes.
//
// A client runs a series of sessions, each under a new owner name. In a session it acquires locks
// in several domains (lock namespaces), uses them, and releases them. It requests shared locks,
// exclusive locks, two locks at once, semaphore permits and upgrades. Meanwhile it renews its lease
// by heartbeats, waits, cancels waits and runs into deadlocks. Now and then it dies, or continues
// with locks that it has lost.
//
// A client "believes" that it holds a lock from the grant until it releases the lock, but for no
// longer than one lease period after it sent its last successful request. The checks are:
//
//   exclusion   no two clients believe that they hold a lock in conflicting modes. A new fencing
//               token exceeds all tokens of that lock that clients had received before the request,
//               so a resource that remembers the largest token rejects all earlier holders
//   leases      no lease expires early
//   once        no token is granted twice, except to an owner that re-acquires a lock that it still
//               holds (see TokenUniquenessChecker)
//   fencing     fenced writes take effect in the order of their tokens, however late they arrive
//               (see FencingChecker)
//   fairness    a queued request is granted before later requests that conflict with it
//   no loss     no owner waits for a lock that is free
//   deadlocks   none arises within a lock domain, and one across domains is resolved in time (in
//               runs without faults). Only an owner that is or would be deadlocked gets a deadlock
//               error
//   no leak     when the clients are gone and their leases have expired, nothing is left
//
// Holders and queues are read from the replica of each group with the highest applied index. The
// wait-for graph is then computed independently of the lock service (deadlock_oracle.h).
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "programs/sim/workloads/deadlock_oracle.h"
#include "programs/sim/workloads/services.h"
#include "programs/sim/world/cluster.h"
#include "programs/sim/world/workload.h"
#include "programs/sim/world/world.h"
#include "service/lock/commands.h"
#include "service/lock/state.h"

namespace quorate::sim {

// Checks fencing tokens. Lock clients write keys while they believe that they hold a lock,
// and sometimes after they have lost it.
//
// Each write carries the fencing token of its lock. The lock is usually in a different group than
// the key. The checks are:
//
//   order     the tokens of the acknowledged writes to a key never decrease, in revision order
//   cause     a write is only rejected if another write was sent with a larger token
class FencingChecker {
 public:
  using LockKey = std::pair<uint32_t, std::string>;  // domain, name

  explicit FencingChecker(World& world) : world_(world) {}

  // Writes the key that the lock protects, through the node `frontend` and with the fencing token
  // `token`. The token comes from an exclusive grant, which may have expired since.
  void write(LockFrontend& frontend, const LockKey& lock, Token token);
  // Returns the first violation, or "".
  [[nodiscard]] const std::string& first_violation() const { return first_violation_; }

 private:
  struct FencedResource {
    Token max_sent_token;                          // the largest token sent with any write
    std::map<Revision, Token> tokens_by_revision;  // the acknowledged writes
  };

  void on_written(const LockKey& lock, Token token, Revision revision);
  void on_write_rejected(const LockKey& lock, Token token);

  World& world_;
  std::map<LockKey, FencedResource> resources_;
  std::string first_violation_;
};

// Checks that no fencing token is granted twice, by recording each token that a client
// receives, with its owner and locks.
//
// An owner may legitimately receive a token again by acquiring a lock that it still holds
// (re-entrance). Clients do that when the lease has expired by their own clock but not by the
// cluster's. In that case all of the following must hold; otherwise the token was granted twice:
//
//   owner    the same owner received the token before, and has not since learned that its lease
//            expired
//   locks    the owner already holds each requested lock, and the largest of their tokens is the
//            repeated token. This also applies to semaphores, whose permits add up
//   nobody   no client has since been granted one of these locks in a conflicting mode, which would
//            prove that the owner's hold had ended
//
// Only the answers to clients are examined, not the state of any replica.
class TokenUniquenessChecker {
 public:
  using LockKey = FencingChecker::LockKey;
  enum class GrantKind : uint8_t { kNew, kReentered, kDuplicateToken };

  // Records that the request `request` was granted with `token`. Returns whether the token is new,
  // is repeated because of re-entrance, or was wrongly granted twice. Tokens are unique per group.
  [[nodiscard]] GrantKind record_grant(GroupId group, const service::lock::Acquire& request,
                                       Token token, Instant now);
  // Returns true if the owner already held the lock `item` when its request was granted with
  // `token`. Such a re-entrant acquire may overtake the waiters.
  [[nodiscard]] bool was_reentrant(const service::lock::Acquire& request,
                                   const service::lock::Acquire::Item& item, Token token) const;
  // Records that a request sent at the time `request` failed because the owner's lease had expired.
  // The owner has therefore lost all locks that were granted to it before that time.
  void record_lease_loss(const std::string& owner, uint32_t domain, Instant sent_at);

 private:
  struct ObservedGrant {
    std::string owner;
    service::lock::Mode mode = service::lock::Mode::kExclusive;
    Instant granted_at;
    bool is_expired = false;  // the owner has learned that its lease has expired
  };
  using Tokens = std::map<Token, ObservedGrant>;

  [[nodiscard]] bool may_be_reentrant(const service::lock::Acquire& request, Token token) const;
  [[nodiscard]] static bool still_holds(const Tokens& tokens, Tokens::const_iterator own_grant);

  std::map<GroupId, std::set<Token>> tokens_;
  std::map<LockKey, Tokens> observed_tokens_;
};

class LockWorkload final : public Workload {
 public:
  explicit LockWorkload(Cluster& cluster);

  void start() override;
  // Looks for deadlocks after each event, because one may arise and be resolved between two
  // periodic checks.
  void after_event(NodeId id) override;
  // Returns true once all clients have ended and no lock or owner is left in the state machines.
  [[nodiscard]] bool idle() override;
  [[nodiscard]] std::string describe_unfinished() override;

 private:
  using LockKey = FencingChecker::LockKey;
  struct HeldLock {
    LockKey key;
    service::lock::Mode mode = service::lock::Mode::kExclusive;
    Token token;
    Instant granted_at;  // when it was granted
  };
  struct Client {
    uint32_t number = 0;
    uint64_t session = 0;  // numbers the sessions; responses to earlier ones are ignored
    uint64_t step = 0;     // numbers the steps; responses to earlier ones are ignored
    std::string owner;
    NodeId node;
    Duration lease;
    int steps_left = 0;
    bool heartbeats_stopped = false;  // the client has stopped sending heartbeats
    bool is_between_sessions = true;
    // Until when the client relies on its lease, by domain.
    std::map<uint32_t, Instant> lease_valid_until;
    std::vector<HeldLock> held;
    // Locks that this session has released and will not request again.
    std::set<LockKey> released_keys;
    // The acquire or upgrade request that is in progress.
    service::lock::Acquire request;
    std::vector<std::string> lock_names;  // owns the strings that `request` points to
    bool is_upgrade = false;
    Instant sent_at;
    // For each lock, the largest token seen before the request was sent. The granted token must be
    // larger.
    std::map<LockKey, Token> token_floors;
    Instant queued_at;  // when the request was first seen in a lock's queue
    // Conflicting requests that seem to have overtaken this one, as (client number, token). They
    // were sent after this request was queued, but were answered first. That is fair only if this
    // request was in fact granted before them, so it must receive a smaller token.
    std::vector<std::pair<uint32_t, Token>> overtakers;
  };
  struct ObservedTokens {
    Token largest;
  };

  void schedule_next_session(Client& client);
  void begin_session(Client& client);
  void send_heartbeat(Client& client, uint64_t session);
  void on_heartbeat(Client& client, uint32_t domain, Instant sent_at, const Status& status);
  void renew(Client& client, uint32_t domain, Instant sent_at);
  void check_lease(const Client& client, uint32_t domain, Instant sent_at);
  void step(Client& client);
  void use_locks(Client& client);
  void write_fenced_keys(Client& client);
  void release_one(Client& client);
  void choose_next_action(Client& client);
  void choose_request(Client& client);
  void send_acquire(Client& client, Duration wait);
  void on_acquire_response(Client& client, const Result<service::lock::AcquireResult>& response,
                           const state::AnswerOrigin& origin);
  void on_granted(Client& client, Token token);
  void release_all(Client& client);
  void simulate_client_stall(Client& client);
  [[nodiscard]] LockFrontend* frontend(Client& client);

  void check_waits();
  void check_domain(const DeadlockOracle& oracle);
  void check_cycles(const std::set<std::string>& owners);
  // Returns the holders and waiters of each domain, read from the most up-to-date replicas.
  [[nodiscard]] std::vector<DeadlockOracle> waits_by_domain();
  // Returns the lock state machine of the group's most up-to-date replica, or null if none is
  // running.
  [[nodiscard]] const service::lock::State* state_of(GroupId group);
  void check_deadlock_error(const Client& client, const Status& status,
                            const state::AnswerOrigin& origin);
  void check_immediate_deadlock(const Client& client, const Status& status,
                                const state::AnswerOrigin& origin);
  void check_exclusion(const Client& client, const HeldLock& held);
  [[nodiscard]] bool record_and_check_grant(const Client& client, Token token);
  void check_fairness(const Client& client, Token token);
  [[nodiscard]] bool believes_held(const Client& client, const HeldLock& held) const;
  [[nodiscard]] GroupId group_of(uint32_t domain) const;
  [[nodiscard]] bool has_fault(std::string_view kind) const;
  void trace(const Client& client, const std::string& message);

  FencingChecker fencing_checker_;
  std::vector<Client> clients_;
  std::map<LockKey, ObservedTokens> observed_tokens_;
  TokenUniquenessChecker token_checker_;
  // When each deadlocked request was first seen. A request is identified by its owner's name and
  // its sequence number (Client::step).
  std::map<std::pair<std::string, uint64_t>, Instant> stuck_since_;
  std::set<std::string> ever_stuck_;  // the owners that were ever seen in a deadlock
  // Per node, the sum of its applied indexes. The deadlock check runs only if this has changed.
  std::map<NodeId, uint64_t> applied_index_sums_;
  uint64_t started_waits_ = 0;  // waits begun in all groups, at the last check
};

}  // namespace quorate::sim
