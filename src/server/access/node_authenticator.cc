// SPDX-License-Identifier: Apache-2.0
#include "server/access/node_authenticator.h"

#include <algorithm>
#include <utility>

#include "base/format.h"
#include "base/text.h"
#include "server/access/principal_admin.h"
#include "server/access/secrets.h"
#include "state/registry.h"

namespace quorate::server {
namespace {

constexpr size_t kCachedLoginsMax = 10'000;
// The maximum numbers of queued password checks: in total, for one client address, and for one user
// at that address. Behind a load balancer, all clients share an address. With low limits, one
// attacker could fill that address's share of the queue, and all other logins would be refused.
// With these high limits, they are only delayed.
constexpr size_t kChecksMax = 2'048;
constexpr size_t kChecksPerAddress = 1'024;
constexpr size_t kChecksPerUser = 256;
// How long a user's logins from one address bypass the cache of verified passwords, after a login
// was refused because the queue of password checks was full. Without this, an attacker could fill
// the queue and then test guesses without the slow hash: a wrong guess would be refused at once,
// and the right one accepted from the cache.
constexpr Duration kCacheBypassDuration = Duration::seconds(1);

constexpr Duration kConfirmInterval = Duration::seconds(1);
// A node serves clients for this long after a confirmation, which is enough for several elections.
constexpr Duration kConfirmationTtl = Duration::seconds(10);

// A dummy hash for unknown users, so that the response time does not reveal which users exist.
constexpr std::string_view kDummyPasswordHash =
    "scrypt$14$8$1$AAAAAAAAAAAAAAAAAAAAAA==$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";

Status wrong_credentials() {
  return {Code::kUnauthenticated,
          "the user name, password or token is wrong, or the token has expired"};
}

Status too_many_checks() {
  return {Code::kResourceExhausted, "too many passwords are being checked; try later"};
}

std::string cache_key(meta::PrincipalKind kind, std::string_view name) {
  return std::string(1, static_cast<char>(kind)).append(name);
}

std::string default_keyspace_of(const meta::Principal& principal) {
  for (const meta::Grant& grant : principal.grants) {
    if (grant.service == state::ServiceId::kKv || grant.service == state::ServiceId::kNode) {
      const bool is_named = grant.service == state::ServiceId::kKv && grant.scope != "*" &&
                            grant.scope != Caller::kDefaultScopeName;
      return is_named ? grant.scope : "";
    }
  }
  return "";
}

}  // namespace

std::optional<TokenParts> parse_token(std::string_view token) {
  if (!token.starts_with(kTokenPrefix)) {
    return std::nullopt;
  }
  token.remove_prefix(kTokenPrefix.size());
  const size_t at = token.rfind('_');
  if (at == std::string_view::npos || at == 0) {
    return std::nullopt;
  }
  return TokenParts{token.substr(0, at), token.substr(at + 1)};
}

std::string make_token(std::string_view name, std::string_view secret) {
  return std::string(kTokenPrefix).append(name).append("_").append(secret);
}

CallerRef caller_of(const meta::Principal& principal, const meta::State& state) {
  std::vector<Caller::Grant> grants;
  for (const meta::Grant& grant : principal.grants) {
    Caller::Grant caller_grant;
    caller_grant.service = static_cast<uint8_t>(grant.service);
    caller_grant.prefix = grant.prefix;
    caller_grant.rights = grant.rights;
    caller_grant.denied_categories = grant.denied_categories;
    caller_grant.every_scope = grant.scope == "*" || grant.service == state::ServiceId::kNode;
    if (caller_grant.every_scope && !grant.scope.empty() && grant.scope != "*") {
      continue;  // a scope without a service, which the API once accepted, grants nothing
    }
    const bool is_default = grant.scope.empty() || grant.scope == Caller::kDefaultScopeName;
    if (!caller_grant.every_scope && !is_default) {
      const auto object = state.object(grant.service, grant.scope);
      if (!object) {
        continue;  // grants nothing until the object exists
      }
      caller_grant.scope = object->id;
    }
    grants.push_back(std::move(caller_grant));
  }
  return std::make_shared<const Caller>(principal.name, std::move(grants));
}

NodeAuthenticator::NodeAuthenticator(const Dependencies& deps, std::string_view root_token)
    : deps_(deps),
      root_hash_(root_token.empty() ? "" : hash_token(root_token)),
      root_(std::make_shared<const Caller>(
          "root", std::vector<Caller::Grant>{{Caller::kEveryService, true, 0, "", rights::kAll}})),
      salt_(random_bytes(32)) {}

void NodeAuthenticator::audit(std::string_view caller, std::string_view peer,
                              std::string_view action, std::string_view outcome) {
  int status = 0;
  const bool is_denied = outcome == "refused" ||
                         (parse_whole_number(outcome, status) && !listener::may_have_run(status));
  deps_.audit.record({caller, peer, action, outcome, is_denied});
}

// The root token cannot be revoked, so it can save the data even if the meta group is lost.
Status NodeAuthenticator::check_rights_current(const Caller& caller) const {
  if (&caller != root_.get() && deps_.node.dispatcher().refuses_clients()) {
    return Status(Code::kUnavailable, node::RequestDispatcher::kRightsUnconfirmed +
                                          std::string(", or use the root token"));
  }
  return Status::success();
}

Status NodeAuthenticator::check_config_change_allowed() const {
  if (deps_.audit.failed()) {
    return Status(Code::kUnavailable,
                  "this node cannot write its audit log, so it rejects all changes");
  }
  return Status::success();
}

void NodeAuthenticator::poll(Instant now) {
  const node::Group* const replica = deps_.node.group(meta::kMetaGroup);
  if (index_request_ != nullptr && index_request_->is_answered) {
    const MetaIndexRequest last_request = *index_request_;
    const bool is_applied = last_request.index.has_value() && replica != nullptr &&
                            replica->applied() >= *last_request.index &&
                            deps_.placement.state() != nullptr;
    if (is_applied) {
      on_meta_replica_confirmed(last_request.requested_at, now);
    }
    if (is_applied || !last_request.index.has_value() ||
        now - last_request.requested_at >= kConfirmationTtl) {
      index_request_.reset();
    }
  }
  node::RequestDispatcher& dispatcher = deps_.node.dispatcher();
  if (index_request_ == nullptr && now >= confirmed_at_ + kConfirmInterval) {
    index_request_ = std::make_shared<MetaIndexRequest>(MetaIndexRequest{now});
    const std::string ready_query = state::encode_ready_query({});
    dispatcher.query({.group = meta::kMetaGroup,
                      .service = state::ServiceId::kMeta,
                      .mode = {},
                      .body = ready_query,
                      .timeout = kConfirmationTtl / 2,
                      .is_internal = true},
                     [request = index_request_](const Status& status, std::string_view,
                                                const state::AnswerOrigin& origin) {
                       request->is_answered = true;
                       request->index = status.ok() ? std::optional(origin.index) : std::nullopt;
                     });
  }
  if (deps_.placement.state() != nullptr) {  // until then, the node must be able to join
    dispatcher.serve_clients_until(serves_until_);
  }
}

// If a revoked client was admitted meanwhile, the node waits until the connections have noticed
// that. Otherwise the client's retries, waits and watches would now succeed.
void NodeAuthenticator::on_meta_replica_confirmed(Instant as_of, Instant now) {
  confirmed_at_ = as_of;
  for (const auto& [principal, unconfirmed_login] : std::exchange(unconfirmed_logins_, {})) {
    const CachedLogin* const cached = load_login(principal.first, principal.second);
    if (cached == nullptr || cached->hash != unconfirmed_login.hash ||
        !cached->caller->has_all_grants_of(*unconfirmed_login.caller)) {
      resumes_at_ = now + kRecheckInterval * 2 + kRecheckTimeout;
    }
  }
  if (now >= resumes_at_) {
    serves_until_ = as_of + kConfirmationTtl;
  }
}

const NodeAuthenticator::CachedLogin* NodeAuthenticator::find_login(Kind kind,
                                                                    const std::string& name) {
  const CachedLogin* const cached = load_login(kind, name);
  if (cached != nullptr && deps_.clock.now() >= serves_until_) {
    deps_.node.dispatcher().serve_clients_until(
        serves_until_);  // the first poll may be yet to come
    unconfirmed_logins_.try_emplace({kind, name}, *cached);
  }
  return cached;
}

const NodeAuthenticator::CachedLogin* NodeAuthenticator::load_login(Kind kind,
                                                                    const std::string& name) {
  const meta::State* const state = deps_.placement.state();
  if (state == nullptr) {
    return nullptr;
  }
  const std::string key = cache_key(kind, name);
  const auto found = login_cache_.find(key);
  if (found != login_cache_.end() && found->second.generation == state->map().generation) {
    return &found->second;
  }
  const std::optional<meta::Principal> principal = state->principal(kind, name);
  if (!principal) {
    login_cache_.erase(key);
    return nullptr;
  }
  if (login_cache_.size() >= kCachedLoginsMax) {
    login_cache_.clear();
  }
  CachedLogin& new_entry = login_cache_[key];
  new_entry = {state->map().generation, caller_of(*principal, *state), principal->hash,
               principal->expires_at, default_keyspace_of(*principal)};
  return &new_entry;
}

// Returns true if the secret must be checked as a token, not as a password. Redis's "AUTH secret"
// implies the user "default", and its secret may be a token or a password. If that user does not
// exist, the secret is always treated as a token, so that a wrong secret costs no slow password
// check.
bool NodeAuthenticator::is_token(const listener::Credentials& credentials) {
  if (credentials.user != listener::Credentials::kDefaultUser) {
    return credentials.user.empty();
  }
  return (deps_.placement.state() != nullptr &&
          find_login(Kind::kUser, credentials.user) == nullptr) ||
         authenticate_token(credentials.secret).ok();
}

std::string NodeAuthenticator::login_keyspace(const listener::Credentials& credentials,
                                              const Caller& caller) {
  const CachedLogin* const cached =
      find_login(is_token(credentials) ? Kind::kToken : Kind::kUser, caller.name());
  if (cached == nullptr) {
    return "";
  }
  return cached->default_keyspace;
}

void NodeAuthenticator::authenticate(const listener::Credentials& credentials,
                                     std::string_view peer, AuthCallback done) {
  // A stale replica may lack a new user or token, so the client must try another node. A recheck,
  // which has no peer, still fails for good: this replica has known the user before.
  if (!peer.empty() && deps_.placement.state() != nullptr &&
      (confirmed_at_ == Instant() || deps_.clock.now() >= confirmed_at_ + kConfirmationTtl)) {
    done = [this, peer = std::string(peer),
            done = std::move(done)](Result<CallerRef> caller) mutable {
      if (caller.status().code() == Code::kUnauthenticated) {
        audit("", peer, "login", "refused");
        caller = Status(Code::kUnavailable,
                        "the credentials may be wrong, but " +
                            std::string(node::RequestDispatcher::kRightsUnconfirmed));
      }
      done(std::move(caller));
    };
  }
  if (is_token(credentials)) {
    done(authenticate_token(credentials.secret));
  } else if (deps_.placement.state() == nullptr) {
    done(Status(Code::kUnavailable, "this node does not know the cluster's users yet"));
  } else if (std::max(credentials.user.size(), credentials.secret.size()) >
             PrincipalAdmin::kPasswordBytesMax) {
    // Oversized credentials are rejected at once, which bounds the memory of the queued checks.
    done(wrong_credentials());
  } else {
    authenticate_user(credentials, peer, std::move(done));
  }
}

Result<CallerRef> NodeAuthenticator::authenticate_token(std::string_view token) {
  const std::string token_hash = hash_token(token);
  if (!root_hash_.empty() && equal_in_constant_time(token_hash, root_hash_)) {
    return root_;
  }
  const std::optional<TokenParts> parts = parse_token(token);
  if (!parts) {
    return wrong_credentials();
  }
  if (deps_.placement.state() == nullptr) {
    return Status(Code::kUnavailable, "this node does not know the cluster's tokens yet");
  }
  const CachedLogin* const cached = find_login(Kind::kToken, std::string(parts->name));
  if (cached == nullptr || !equal_in_constant_time(hash_token(parts->secret), cached->hash)) {
    return wrong_credentials();
  }
  if (cached->expires_at <= deps_.clock.wall()) {
    return Status(Code::kUnauthenticated, "the token has expired");
  }
  return cached->caller;
}

void NodeAuthenticator::authenticate_user(const listener::Credentials& credentials,
                                          std::string_view peer, AuthCallback done) {
  const CachedLogin* const cached = find_login(Kind::kUser, credentials.user);
  const std::string hash = cached == nullptr ? std::string(kDummyPasswordHash) : cached->hash;
  const std::string fingerprint = fingerprint_of(credentials);
  const std::string address(peer.substr(0, peer.rfind(':')));
  const auto bypass = cache_bypass_until_.find({address, credentials.user});
  const bool uses_cache = cached != nullptr && (bypass == cache_bypass_until_.end() ||
                                                bypass->second <= deps_.clock.now());
  const auto verified = verified_passwords_.find(fingerprint);
  if (uses_cache && verified != verified_passwords_.end() && verified->second == hash) {
    done(cached->caller);
    return;
  }
  size_t checks_for_address = 0;
  size_t checks_for_user = 0;
  for (PasswordCheck& check : password_checks_) {
    if (check.fingerprint == fingerprint && check.hash == hash) {
      return check.waiters.push_back(std::move(done));
    }
    if (check.address == address) {
      ++checks_for_address;
    }
    if (check.address == address && check.credentials.user == credentials.user) {
      ++checks_for_user;
    }
  }
  if (password_checks_.size() >= kChecksMax || checks_for_address >= kChecksPerAddress ||
      checks_for_user >= kChecksPerUser) {
    if (uses_cache && !peer.empty()) {
      if (cache_bypass_until_.size() >= kCachedLoginsMax) {
        cache_bypass_until_.clear();
      }
      cache_bypass_until_[{address, credentials.user}] = deps_.clock.now() + kCacheBypassDuration;
    }
    return done(too_many_checks());
  }
  password_checks_.push_back({fingerprint, address, credentials, hash});
  password_checks_.back().waiters.push_back(std::move(done));
  if (password_checks_.size() == 1) {
    start_password_check();
  }
}

void NodeAuthenticator::start_password_check() {
  const auto on_checked = [this](bool matches) {
    // The user may have been created or changed through another node during the check. If the
    // stored hash is different now, check the password again.
    PasswordCheck& check = password_checks_.front();
    const CachedLogin* const cached = find_login(Kind::kUser, check.credentials.user);
    if (!matches && cached != nullptr && cached->hash != check.hash) {
      check.hash = cached->hash;
      return start_password_check();
    }
    finish_password_check(result_of_check(matches));
  };
  if (deps_.password_hasher.check(password_checks_.front().credentials.secret,
                                  password_checks_.front().hash, on_checked)) {
    return;
  }
  // The PasswordHashWorker has refused the job, because its queue is full of new passwords to hash.
  // Fail all waiting logins.
  for (PasswordCheck& check : std::exchange(password_checks_, {})) {
    for (AuthCallback& done : check.waiters) {
      done(too_many_checks());
    }
  }
}

Result<CallerRef> NodeAuthenticator::result_of_check(bool matches) {
  const PasswordCheck& check = password_checks_.front();
  // Look the user up again: it may have been deleted, or got a new password, during the check.
  const CachedLogin* const cached = find_login(Kind::kUser, check.credentials.user);
  if (!matches || cached == nullptr || cached->hash != check.hash) {
    return wrong_credentials();
  }
  if (verified_passwords_.size() >= kCachedLoginsMax) {
    verified_passwords_.clear();
  }
  verified_passwords_[check.fingerprint] = check.hash;
  return cached->caller;
}

void NodeAuthenticator::finish_password_check(const Result<CallerRef>& result) {
  PasswordCheck finished = std::move(password_checks_.front());
  password_checks_.pop_front();
  // Serve addresses round-robin, and likewise the users of one address. The new order is: checks
  // from other addresses, then other users at this address, then the user who was just served.
  const auto rank = [&finished](const PasswordCheck& check) -> int {
    if (check.address != finished.address) {
      return 0;
    }
    if (check.credentials.user != finished.credentials.user) {
      return 1;
    }
    return 2;
  };
  password_checks_.sort(
      [&rank](const PasswordCheck& a, const PasswordCheck& b) { return rank(a) < rank(b); });
  if (!password_checks_.empty()) {
    start_password_check();
  }
  for (AuthCallback& done : finished.waiters) {
    done(result);
  }
}

std::string NodeAuthenticator::fingerprint_of(const listener::Credentials& credentials) const {
  return sha256(str_format("{}{}:{}{}", salt_, credentials.user.size(), credentials.user,
                           credentials.secret));
}

}  // namespace quorate::server
