// SPDX-License-Identifier: Apache-2.0
// The HTTP routes for users, tokens and their rights: /access/...
//
// A grant is {"service", "scope", "prefix", "rights"}. It gives the rights to all names that begin
// with the prefix, within one scope (such as a keyspace) of one service. Without "service", it
// applies to all services. Passwords are never returned, and a new token is returned only once.
// Password and token hashes are exported only for backups, and imported by a restore.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/function.h"
#include "base/status.h"
#include "base/time.h"
#include "http/router.h"
#include "meta/types.h"
#include "state/proposer.h"

namespace quorate::http {

struct PrincipalPage {
  std::vector<meta::Principal> principals;
  bool more = false;
};

struct AuditChainHead {
  bool enabled = false;
  uint64_t line_count = 0;
  std::string chain_hash = {};
};

// The operations on users and tokens that these routes need. server::PrincipalAdmin implements
// them.
class AccessAdmin {
 public:
  using Kind = meta::PrincipalKind;
  using Grants = std::vector<meta::Grant>;
  virtual ~AccessAdmin() = default;

  virtual void list(Kind kind, const std::string& after, state::ReadMode mode,
                    UniqueFunction<void(Result<PrincipalPage>)> done) = 0;
  // An empty password keeps the current one.
  virtual void put_user(const std::string& name, const std::string& password, const Grants& grants,
                        UniqueFunction<void(Status)> done) = 0;
  // Creates an API token, and passes its secret to `done`. The secret cannot be retrieved later.
  virtual void create_token(const std::string& name, const Grants& grants, Duration ttl,
                            UniqueFunction<void(Result<std::string>)> done) = 0;
  virtual void remove(Kind kind, const std::string& name, UniqueFunction<void(Status)> done) = 0;
  [[nodiscard]] virtual AuditChainHead audit_chain_head() = 0;
};

// `access` must outlive the router.
void bind_access(AccessAdmin& access, Router& router);

}  // namespace quorate::http
