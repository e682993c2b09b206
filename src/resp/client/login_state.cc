// SPDX-License-Identifier: Apache-2.0
#include "resp/client/login_state.h"

#include <utility>

#include "base/assert.h"
#include "base/format.h"

namespace quorate::resp {
namespace {

using listener::Authenticator;

constexpr Duration kResolveInterval = Duration::seconds(1);

// Returns the identity of a client that has not logged in: a Caller without grants. A null pointer
// cannot be used for this, because null stands for a caller with all rights.
const CallerRef& anonymous_caller() {
  static const CallerRef kCaller = std::make_shared<const Caller>("", std::vector<Caller::Grant>());
  return kCaller;
}

}  // namespace

LoginState::LoginState(Backend& backend, Connection& connection)
    : backend_(backend), connection_(connection) {
  set_caller(nullptr);
}

void LoginState::reset() {
  set_caller(nullptr);
  ++login_generation_;
  credentials_ = {};
  has_home_keyspace_ = false;
  keyspace_name_.clear();
  keyspace_ = {};
  recreated_keyspace_.reset();
  db_ = 0;
  is_keyspace_dropped_ = false;
}

// ---- the user -----------------------------------------------------------------------------------

void LoginState::log_in(const listener::Credentials& credentials, Done done) {
  ASSERT(backend_.authenticator != nullptr);
  backend_.authenticator->authenticate(
      credentials, connection_.peer(),
      [this, connection_ref = connection_.shared_from_this(), credentials,
       done = std::move(done)](Result<CallerRef> auth_result) mutable {
        if (auth_result.ok()) {
          return use_home_keyspace(credentials, *auth_result, std::move(done));
        }
        // The user name is not logged: it may be a misplaced password.
        backend_.authenticator->audit("", connection_.peer(), "resp auth", "refused");
        done(auth_result);
      });
}

// Completes a login, and switches to the user's home keyspace (Authenticator::login_keyspace). If
// the new user has no home keyspace but the previous user had one, the connection returns to the
// default keyspace. If neither has one, the keyspace stays the same, because the client may have
// chosen it with KV.USE.
void LoginState::use_home_keyspace(const listener::Credentials& credentials,
                                   const CallerRef& caller, Done done) {
  const std::string home_keyspace = backend_.authenticator->login_keyspace(credentials, *caller);
  auto on_keyspace_selected = [this, credentials, caller,
                               has_home_keyspace = !home_keyspace.empty(),
                               done = std::move(done)](const Status& status) mutable {
    if (status.ok()) {
      set_caller(caller);
      ++login_generation_;
      credentials_ = credentials;
      rights_checked_at_ = backend_.clock.now();
      has_home_keyspace_ = has_home_keyspace;
    }
    done(status);
  };
  if (home_keyspace == keyspace_name_ || (home_keyspace.empty() && !has_home_keyspace_)) {
    return on_keyspace_selected({});
  }
  use_keyspace(home_keyspace.empty() ? std::string(kv::kDefaultKeyspace) : home_keyspace,
               std::move(on_keyspace_selected));
}

void LoginState::recheck_credentials() {
  if (caller_ == nullptr || is_anonymous() || is_checking_rights()) {
    return;
  }
  // Connection::last_active_at() would not do: it stands still while buffered commands wait behind
  // a BLPOP.
  const Instant now = backend_.clock.now();
  if (now < rights_checked_at_ + Authenticator::kRecheckInterval) {
    return;
  }
  rights_checked_at_ = now;
  ASSERT(waiting_for_check_.empty());
  state_ = State::kChecking;
  backend_.authenticator->authenticate(
      credentials_, /*peer=*/"",
      [this, generation = login_generation_,
       connection_ref = connection_.shared_from_this()](Result<CallerRef> auth_result) {
        ASSERT(is_checking_rights());
        state_ = State::kCurrent;
        // Otherwise a slow check would be repeated at once.
        rights_checked_at_ = backend_.clock.now();
        if (generation ==
            login_generation_) {  // otherwise the client has logged in again meanwhile
          end_recheck(auth_result);
        }
        for (UniqueFunction<void()>& callback : std::exchange(waiting_for_check_, {})) {
          callback();
        }
      });
  if (is_checking_rights()) {
    backend_.run_after(Authenticator::kRecheckTimeout,
                       [this, now, connection_ref = connection_.weak_from_this()] {
                         if (const auto connection = connection_ref.lock();
                             connection && is_checking_rights() && rights_checked_at_ == now) {
                           connection->close();
                         }
                       });
  }
}

void LoginState::end_recheck(const Result<CallerRef>& auth_result) {
  ASSERT(caller_ != nullptr && !is_anonymous(), "a recheck must not undo a logout");
  // If this node cannot read the list of users right now, the client keeps its old rights.
  if (auth_result.status().code() == Code::kUnavailable) {
    return;
  }
  if (!auth_result.ok() || !(*auth_result)->has_all_grants_of(*caller_)) {
    ++revocations_;
  }
  set_caller(auth_result.ok() ? *auth_result : nullptr);
  // The node was too busy to check the password, which may well be right. Close the connection,
  // because connection pools log in again after a disconnection, but not after NOAUTH.
  if (auth_result.status().code() == Code::kResourceExhausted) {
    backend_.timer.defer(
        [connection_ref = connection_.shared_from_this()] { connection_ref->close(); });
  }
}

void LoginState::when_rights_current(UniqueFunction<void()> callback) {
  recheck_credentials();
  if (is_checking_rights()) {
    waiting_for_check_.push_back(std::move(callback));
  } else {
    callback();
  }
}

void LoginState::set_caller(CallerRef caller) {
  if (caller == nullptr && backend_.authenticator != nullptr) {
    caller_ = anonymous_caller();
  } else {
    caller_ = std::move(caller);
  }
  connection_.set_authenticated(!is_anonymous());
}

bool LoginState::is_anonymous() const {
  return backend_.authenticator != nullptr && (caller_ == nullptr || caller_ == anonymous_caller());
}

bool LoginState::has_rights(uint8_t rights, std::string_view prefix) const {
  return caller_ == nullptr ||
         caller_->is_allowed(
             rights, {static_cast<uint8_t>(state::ServiceId::kKv), keyspace_.value()}, prefix);
}

bool LoginState::has_grant() const {
  return caller_ == nullptr ||
         !caller_->grants_in({static_cast<uint8_t>(state::ServiceId::kKv), keyspace_.value()})
              .empty();
}

std::string LoginState::stale_rights_error() const {
  Status status;
  if (caller_ != nullptr) {
    status = backend_.authenticator->check_rights_current(*caller_);
  }
  if (!status.ok()) {
    return "CLUSTERDOWN " + std::string(status.message());
  }
  return "";
}

void LoginState::audit(std::string_view action, std::string_view outcome) const {
  if (backend_.authenticator != nullptr && !is_anonymous()) {
    backend_.authenticator->audit(caller_->name(), connection_.peer(),
                                  "resp " + std::string(action), outcome);
  }
}

void LoginState::audit_outcome(std::string_view action, Code outcome) const {
  if (outcome == Code::kPermissionDenied) {
    return;  // a denial is logged with its error reply
  }
  const int status = info_of(outcome).http_status;
  const bool may_have_run = listener::may_have_run(status) || listener::is_server_failure(status);
  const bool has_rights = caller_ == nullptr || caller_->may_destroy_or_configure();
  audit(action, may_have_run && has_rights ? "requested" : "refused");
}

void LoginState::report_flush(std::string_view command, std::optional<redis::DbIndex> db,
                              Instant started_at) const {
  listener::Deletion deletion{.keyspace = keyspace_name(), .started_at = started_at};
  if (command == "flushall") {
    deletion.kind = listener::Deletion::Kind::kFlushAll;
  } else if (command == "flushdb" && db.has_value()) {
    deletion.kind = listener::Deletion::Kind::kFlushDb;
    deletion.keyspace = kv::name_of_database(*db, keyspace_name());
  }
  deletion.action = str_format("{} in {}", command, deletion.keyspace);
  report_deletion(deletion);
}

void LoginState::report_deletion(const listener::Deletion& deletion) const {
  if (backend_.on_deletion) {
    backend_.on_deletion(caller(), connection_.peer(), deletion);
  }
}

// ---- the keyspace -------------------------------------------------------------------------------

void LoginState::use_keyspace(const std::string& keyspace, Done done) {
  backend_.keyspaces.resolve(
      keyspace, [this, connection_ref = connection_.shared_from_this(), keyspace,
                 done = std::move(done)](const Status& status, kv::KeyspaceId found) mutable {
        if (status.ok()) {
          keyspace_ = kv::parent_keyspace(found);
          recreated_keyspace_.reset();
          db_ = kv::db_of(found);
          keyspace_name_ = keyspace_.none() ? "" : kv::parent_name(keyspace);
          is_keyspace_dropped_ = false;
          keyspace_resolved_at_ = backend_.clock.now();
        }
        done(status);
      });
}

void LoginState::use_recreated_keyspace() {
  ASSERT(connection_.in_flight() == 0);
  keyspace_ = std::exchange(recreated_keyspace_, std::nullopt).value();
}

std::string LoginState::database_name() const { return kv::name_of_database(db_, keyspace_name()); }

std::string LoginState::keyspace_name() const {
  if (keyspace_name_.empty()) {
    return std::string(Caller::kDefaultScopeName);
  }
  return keyspace_name_;
}

void LoginState::maybe_resolve_keyspace() {
  const Instant now = connection_.last_active_at();
  if (now < keyspace_resolved_at_ + kResolveInterval) {
    return;
  }
  keyspace_resolved_at_ = now;
  backend_.keyspaces.resolve(keyspace_name_, [this, name = keyspace_name_,
                                              connection_ref = connection_.shared_from_this()](
                                                 const Status& status, kv::KeyspaceId found) {
    if (name == keyspace_name_) {  // otherwise the client has switched keyspaces meanwhile
      if (status.ok() && found != keyspace_) {
        recreated_keyspace_ = found;
      }
      is_keyspace_dropped_ = status.code() == Code::kNotFound;
    }
  });
}

}  // namespace quorate::resp
