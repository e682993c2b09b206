// SPDX-License-Identifier: Apache-2.0
// LoginState: the user, the keyspace and the database with which the commands of a connection run.
//
// With access control, a connection always has a Caller (a user and its rights). Before AUTH or
// HELLO, that Caller has no rights. The credentials are checked again if the last check is more
// than a second old, so that deleting or changing a user also affects open connections.
//
//               recheck_credentials(), at most once a second
//   kCurrent  ------------------------------------>  kChecking      commands wait in this state
//             <------------------------------------
//                      the Authenticator has answered
//
// The keyspace's id is looked up by name again once a second, because dropping and recreating a
// keyspace changes its id. The new keyspace may have other partitions, so the id must not change
// between the routing of a command and its last attempt.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "resp/client/backend.h"
#include "resp/protocol/connection.h"

namespace quorate::resp {

class LoginState {
 public:
  using Done = UniqueFunction<void(const Status&)>;

  // The connection must own the LoginState: callbacks keep the LoginState alive by holding the
  // connection.
  LoginState(Backend& backend, Connection& connection);

  // Logs out, and selects database 0 of the default keyspace.
  void reset();

  // ---- the user ---------------------------------------------------------------------------------
  // Logs the connection in with these credentials, and switches to the user's home keyspace, which
  // is that of the user's first grant for keys. Nothing changes if the credentials are invalid, or
  // if that keyspace does not exist.
  // REQUIRES: access control is on.
  void log_in(const listener::Credentials& credentials, Done done);
  // Checks the credentials again if the last check is more than a second old. The check may be
  // asynchronous, for example if the password has changed. is_checking_rights() is true while it
  // runs, and the connection is closed if it runs for too long.
  void recheck_credentials();
  // Calls `callback` as soon as the rights are up to date, which is usually at once.
  void when_rights_current(UniqueFunction<void()> callback);
  [[nodiscard]] bool is_checking_rights() const { return state_ == State::kChecking; }
  // The time of the last login or recheck. The user's rights only change when this time changes.
  [[nodiscard]] Instant rights_checked_at() const { return rights_checked_at_; }
  // Counts the rechecks that have found the user deleted, or one of its grants removed.
  [[nodiscard]] uint64_t revocations() const { return revocations_; }
  // Grows whenever the client may have lost a right: by a revocation, a login or a logout.
  [[nodiscard]] uint64_t rights_version() const { return revocations_ + login_generation_; }
  // Returns the logged-in user with its rights, or null if access control is off.
  [[nodiscard]] const Caller* caller() const { return caller_.get(); }
  // True if access control is on, and the client has not logged in or its user was deleted.
  [[nodiscard]] bool is_anonymous() const;
  // True if the user has these rights for all keys with this prefix.
  [[nodiscard]] bool has_rights(uint8_t rights, std::string_view prefix) const;
  // True if the user has any grant in the keyspace.
  [[nodiscard]] bool has_grant() const;
  // True if the user administers the cluster, or access control is off.
  [[nodiscard]] bool is_admin() const { return caller_ == nullptr || caller_->is_cluster_admin(); }
  // Returns the error reply if the node cannot confirm the user's rights
  // (Authenticator::check_rights_current()), or
  // "".
  [[nodiscard]] std::string stale_rights_error() const;
  // Adds a line to the audit log.
  void audit(std::string_view action, std::string_view outcome) const;
  // Logs the end of a destructive or administrative command. It counts as a change, unless the
  // outcome shows that the command was rejected.
  void audit_outcome(std::string_view action, Code outcome) const;
  // Reports a flush or drop, for the events of the cluster.
  void report_deletion(const listener::Deletion& deletion) const;
  // Reports a destructive Redis command, such as "flushdb". `db` is the database in which it runs,
  // if that is known.
  void report_flush(std::string_view command, std::optional<redis::DbIndex> db,
                    Instant started_at) const;

  // ---- the keyspace -----------------------------------------------------------------------------
  // Switches the connection to the named keyspace. Nothing changes if there is no such keyspace.
  void use_keyspace(const std::string& keyspace, Done done);
  // Detects a dropped or recreated keyspace: looks up the keyspace's id again if the last lookup is
  // more than a second old.
  void refresh_keyspace() {
    if (!keyspace_name_.empty()) {
      maybe_resolve_keyspace();
    }
  }
  // True if refresh_keyspace() has found a new id, which use_recreated_keyspace() puts into effect.
  [[nodiscard]] bool is_keyspace_recreated() const { return recreated_keyspace_.has_value(); }
  // REQUIRES: the connection has no command in flight.
  void use_recreated_keyspace();
  void select(redis::DbIndex db) { db_ = db; }
  [[nodiscard]] kv::KeyspaceId keyspace() const { return keyspace_; }
  [[nodiscard]] redis::DbIndex db() const { return db_; }
  // The id under which the keys of the selected database are stored. For database 0, it equals
  // keyspace().
  [[nodiscard]] kv::KeyspaceId database() const { return kv::keyspace_of(keyspace_, db_); }
  [[nodiscard]] std::string keyspace_name() const;
  [[nodiscard]] std::string database_name() const;
  [[nodiscard]] bool is_keyspace_dropped() const { return is_keyspace_dropped_; }

 private:
  enum class State : uint8_t { kCurrent, kChecking };

  void use_home_keyspace(const listener::Credentials& credentials, const CallerRef& caller,
                         Done done);
  void end_recheck(const Result<CallerRef>& auth_result);
  void set_caller(CallerRef caller);
  void maybe_resolve_keyspace();

  Backend& backend_;
  Connection& connection_;

  State state_ = State::kCurrent;
  CallerRef caller_;
  listener::Credentials credentials_;
  // The user's login selects a keyspace other than the default one.
  bool has_home_keyspace_ = false;
  Instant rights_checked_at_;
  // Counts logins and resets, so that recheck_credentials() can discard a result for an earlier
  // login.
  uint64_t login_generation_ = 0;
  uint64_t revocations_ = 0;
  std::vector<UniqueFunction<void()>> waiting_for_check_;

  std::string keyspace_name_;  // empty for the default keyspace
  kv::KeyspaceId keyspace_;
  std::optional<kv::KeyspaceId> recreated_keyspace_;
  redis::DbIndex db_ = 0;
  bool is_keyspace_dropped_ = false;
  Instant keyspace_resolved_at_;
};

}  // namespace quorate::resp
