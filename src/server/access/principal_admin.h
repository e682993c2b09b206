// SPDX-License-Identifier: Apache-2.0
// PrincipalAdmin: manages users and tokens. It hashes their secrets and sends commands to the
// meta group.
#pragma once

#include <memory>
#include <string>

#include "env/clock.h"
#include "http/bind_access.h"
#include "meta/api.h"
#include "node/placement.h"
#include "server/access/audit.h"
#include "server/access/secrets.h"

namespace quorate::server {

class PrincipalAdmin final : public http::AccessAdmin {
 public:
  static constexpr size_t kPasswordBytesMin = 8;
  static constexpr size_t kPasswordBytesMax = 1024;

  // All parts must outlive this object. `audit` is null without access control.
  struct Dependencies {
    const env::Clock& clock;
    node::PlacementDriver& placement;
    state::Proposer& proposer;
    PasswordHashWorker& password_hasher;
    const AuditLog* audit = nullptr;
  };
  explicit PrincipalAdmin(const Dependencies& deps) : deps_(deps), meta_(deps.proposer) {}

  // Validates the syntax of a user name and the length of a password. An empty password passes,
  // because it means "keep the existing password".
  [[nodiscard]] static Status check_user(std::string_view name, std::string_view password);

  void list(Kind kind, const std::string& after, state::ReadMode mode,
            UniqueFunction<void(Result<http::PrincipalPage>)> done) override;
  void put_user(const std::string& name, const std::string& password, const Grants& grants,
                UniqueFunction<void(Status)> done) override;
  void create_token(const std::string& name, const Grants& grants, Duration ttl,
                    UniqueFunction<void(Result<std::string>)> done) override;
  void remove(Kind kind, const std::string& name, UniqueFunction<void(Status)> done) override;
  [[nodiscard]] http::AuditChainHead audit_chain_head() override;

 private:
  void propose(const meta::Command& command, UniqueFunction<void(Status)> done);

  Dependencies deps_;
  meta::Api meta_;
};

}  // namespace quorate::server
