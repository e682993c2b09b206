// SPDX-License-Identifier: Apache-2.0
// NodeAuthenticator: authenticates the clients of a node's listeners. It reads users and tokens
// from the local replica of the meta group, so a check needs no other node. A change takes effect
// as soon as that replica has applied it.
//
// That replica is stale on a node that is cut off, so a revoked client can still log in there. It
// may then see the node's diagnostics and old data, but its other requests must fail, even if they
// are sent just before the node reconnects. So the node only serves clients while the meta group's
// leader has confirmed the replica recently (poll()).
//
//   "qt_<name>_<secret>"    a token
//   user and password       checked by the PasswordHashWorker; successful checks are cached until
//                           the user's hash changes
//   the user "default"      as in Redis's "AUTH secret": the secret is a token, or else the
//                           password of the user named "default"
//   the root token          read from a local file; has all rights, and is used to create the first
//                           user or to recover from lost credentials
#pragma once

#include <list>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <unordered_map>
#include <vector>

#include "env/clock.h"
#include "listener/authenticator.h"
#include "meta/types.h"
#include "node/node.h"
#include "node/placement.h"
#include "server/access/audit.h"
#include "server/access/secrets.h"

namespace quorate::server {

inline constexpr std::string_view kTokenPrefix = "qt_";

// The parts of a token. parse_token() returns nothing if the text is not a token.
struct TokenParts {
  std::string_view name;
  std::string_view secret;
};
[[nodiscard]] std::optional<TokenParts> parse_token(std::string_view token);
[[nodiscard]] std::string make_token(std::string_view name, std::string_view secret);

class NodeAuthenticator final : public listener::Authenticator {
 public:
  // The objects in Dependencies must outlive the gate.
  struct Dependencies {
    const env::Clock& clock;
    node::Node& node;
    node::PlacementDriver& placement;
    PasswordHashWorker& password_hasher;
    AuditLog& audit;
  };
  // `root_token` is empty if the node has no root token.
  NodeAuthenticator(const Dependencies& deps, std::string_view root_token);

  void authenticate(const listener::Credentials& credentials, std::string_view peer,
                    AuthCallback done) override;
  void audit(std::string_view caller, std::string_view peer, std::string_view action,
             std::string_view outcome) override;
  // Returns the keyspace that a Redis connection selects at login: the keyspace of the caller's
  // first grant that covers keys.
  [[nodiscard]] std::string login_keyspace(const listener::Credentials& credentials,
                                           const Caller& caller) override;
  [[nodiscard]] Status check_rights_current(const Caller& caller) const override;
  [[nodiscard]] Status check_config_change_allowed() const override;
  // Confirms the replica of the meta group. Must be called several times a second.
  void poll(Instant now);

 private:
  using Kind = meta::PrincipalKind;
  struct CachedLogin {
    uint64_t generation = 0;  // the cluster map's generation when this entry was cached
    CallerRef caller;
    std::string hash;
    Stamp expires_at;
    std::string default_keyspace;
  };

  // Looks up a user or token in the local replica of the meta group. The result is cached until the
  // cluster map changes. Returns null if there is no such user or token.
  [[nodiscard]] const CachedLogin* find_login(Kind kind, const std::string& name);
  [[nodiscard]] const CachedLogin* load_login(Kind kind, const std::string& name);
  void on_meta_replica_confirmed(Instant as_of, Instant now);
  [[nodiscard]] Result<CallerRef> authenticate_token(std::string_view token);
  [[nodiscard]] bool is_token(const listener::Credentials& credentials);
  void authenticate_user(const listener::Credentials& credentials, std::string_view peer,
                         AuthCallback done);
  void start_password_check();
  [[nodiscard]] Result<CallerRef> result_of_check(bool matches);
  void finish_password_check(const Result<CallerRef>& result);
  [[nodiscard]] std::string fingerprint_of(const listener::Credentials& credentials) const;

  Dependencies deps_;
  std::string root_hash_;
  CallerRef root_;
  const std::string salt_;  // for fingerprints; new in each process
  std::unordered_map<std::string, CachedLogin> login_cache_;  // by kind and name
  // Caches successful password checks: maps the fingerprint (a salted hash of user and password) to
  // the stored hash that the password matched.
  std::unordered_map<std::string, std::string> verified_passwords_;
  // For an address and a user, the time until which logins bypass `verified_passwords_`. It is set
  // when a login is refused because too many checks are queued. Without it, an attacker could fill
  // the queue, and then test guesses against the cache at full speed.
  std::map<std::pair<std::string, std::string>, Instant> cache_bypass_until_;
  // A queued password check. Concurrent logins with the same credentials share one check.
  struct PasswordCheck {
    std::string fingerprint;
    std::string address;
    listener::Credentials credentials;
    std::string hash;
    std::vector<AuthCallback> waiters = {};
  };
  // A queue; the PasswordHashWorker runs only the first check.
  std::list<PasswordCheck> password_checks_;

  // The request for the meta group's log index. It is shared with the request's callback.
  struct MetaIndexRequest {
    Instant requested_at;
    bool is_answered = false;
    std::optional<Index> index = {};
  };
  std::shared_ptr<MetaIndexRequest> index_request_;
  Instant confirmed_at_;  // the replica has all changes from before this time
  Instant serves_until_;  // see node::RequestDispatcher::serve_clients_until()
  Instant resumes_at_;    // serves_until_ is not extended before this time
  // The users and tokens that were looked up while the node refused clients, as first found.
  std::map<std::pair<Kind, std::string>, CachedLogin> unconfirmed_logins_;
};

// Converts a stored user or token to a Caller. Names in the grants, such as keyspace names, are
// resolved to ids.
[[nodiscard]] CallerRef caller_of(const meta::Principal& principal, const meta::State& state);

}  // namespace quorate::server
