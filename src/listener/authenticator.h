// SPDX-License-Identifier: Apache-2.0
// Authenticator: checks a client's credentials and returns a Caller, the client's identity and
// rights. All protocols use the same Authenticator.
//
// If a listener has no gate, access control is off, and its requests carry no Caller.
#pragma once

#include <functional>
#include <string>
#include <string_view>

#include "base/caller.h"
#include "base/function.h"
#include "base/status.h"
#include "base/time.h"

namespace quorate::listener {

struct Credentials {
  // The user for the Redis command "AUTH secret", which names no user. The secret may be this
  // user's password or a token.
  static constexpr std::string_view kDefaultUser = "default";

  std::string user;  // empty: `secret` is a token
  std::string secret;

  [[nodiscard]] bool empty() const { return user.empty() && secret.empty(); }
};

// A client's request that has flushed or dropped data.
struct Deletion {
  enum class Kind : uint8_t {
    kFlushAll,
    kFlushDb,
    kDropKeyspace,
    kPrefix,  // the keys of one database that begin with `prefix`
    // Anything that a restore cannot select exactly, such as a queue, the functions of a keyspace,
    // or the keys between two bounds.
    kOther,
  };
  Kind kind = Kind::kOther;
  std::string action = {};
  std::string keyspace = {};  // or one of its databases; may be empty for kOther
  Instant started_at = {};    // when the request arrived
  std::string prefix = {};
};
// `caller` is null if access control is off.
using OnDeletion =
    std::function<void(const Caller* caller, std::string_view peer, const Deletion& deletion)>;

// False if a response with this HTTP status proves that the request has changed nothing.
[[nodiscard]] inline bool may_have_run(int http_status) {
  return http_status < 300 || http_status == info_of(Code::kUnknownOutcome).http_status ||
         http_status == info_of(Code::kInternal).http_status;
}

// True if the cluster has failed, instead of rejecting the request. A change with several steps may
// then have completed some of them.
[[nodiscard]] inline bool is_server_failure(int http_status) {
  return http_status == 429 || http_status >= 500;
}

class Authenticator {
 public:
  using AuthCallback = UniqueFunction<void(Result<CallerRef>)>;
  // How often the credentials of an open connection are checked again, because the user may have
  // been changed or deleted. A recheck passes no peer, since it is not password guessing.
  static constexpr Duration kRecheckInterval = Duration::seconds(1);
  // The connection is closed if a recheck takes longer. Otherwise a client could keep its old
  // rights by filling the queue of password checks.
  static constexpr Duration kRecheckTimeout = Duration::seconds(3);

  virtual ~Authenticator() = default;

  // Checks the credentials, and calls `done` with the Caller, or with kUnauthenticated if they are
  // invalid. A token is checked synchronously. A password that was not seen before is checked on
  // another thread. `peer` is the client's "address:port", for the audit log.
  virtual void authenticate(const Credentials& credentials, std::string_view peer,
                            AuthCallback done) = 0;
  // Returns the name of the keyspace that a Redis connection uses after login, or "" for the
  // default keyspace. REQUIRES: authenticate() has just produced this Caller from these
  // Credentials.
  [[nodiscard]] virtual std::string login_keyspace(const Credentials&, const Caller&) { return {}; }
  // Returns an error if the caller's rights may have been revoked without this node's knowledge.
  [[nodiscard]] virtual Status check_rights_current(const Caller&) const { return {}; }
  // Returns an error if this node must not change the cluster's configuration at present, for
  // example because it cannot write its audit log.
  [[nodiscard]] virtual Status check_config_change_allowed() const { return {}; }
  // Adds a request to the audit log. `outcome` is an HTTP status or one of these words:
  //   requested   it is about to run, and this node may never learn the result
  //   done        it has succeeded
  //   served      it has succeeded, and is repeated so often that one line a minute must do
  //   refused     it has not run
  virtual void audit(std::string_view caller, std::string_view peer, std::string_view action,
                     std::string_view outcome) = 0;
};

}  // namespace quorate::listener
