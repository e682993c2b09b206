// SPDX-License-Identifier: Apache-2.0
// Gate: authenticates a client's credentials and returns its Caller. All protocols use the same
// Gate.
//
// If a listener has no gate, access control is off, and its requests carry no Caller.
#pragma once

#include <string>
#include <string_view>

#include "base/caller.h"
#include "base/function.h"
#include "base/status.h"

namespace quorate::listener {

struct Credentials {
  // The user that Redis's one-argument AUTH logs in as. The argument is a token or this user's
  // password.
  static constexpr std::string_view kDefaultUser = "default";

  std::string user;  // empty: `secret` is a token
  std::string secret;

  [[nodiscard]] bool none() const { return user.empty() && secret.empty(); }
};

class Gate {
 public:
  using Admitted = UniqueFunction<void(Result<CallerRef>)>;
  virtual ~Gate() = default;

  // Returns kUnauthenticated if the credentials are invalid. Tokens are checked within the call; a
  // password that was not seen before is checked by another thread. `peer` is "address:port", for
  // the audit log.
  virtual void admit(const Credentials& credentials, std::string_view peer, Admitted done) = 0;
  // Returns the name of the keyspace that a Redis connection enters when it logs in, or an empty
  // string for the default keyspace. REQUIRES: admit() has just returned `caller` for these
  // credentials.
  [[nodiscard]] virtual std::string home_of(const Credentials&, const Caller&) { return {}; }
  // Returns an error if this node must not change the cluster's configuration at present.
  [[nodiscard]] virtual Status may_change() const { return {}; }
  // Adds an administrative action to the audit log, whether it has succeeded or not.
  virtual void note(std::string_view caller, std::string_view peer, std::string_view action,
                    std::string_view outcome) = 0;
};

}  // namespace quorate::listener
