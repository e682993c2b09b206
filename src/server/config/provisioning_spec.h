// SPDX-License-Identifier: Apache-2.0
// The declaration file: keyspaces and users that a node creates or updates after it has started
// (docs/reference/redis-applications.md).
//
// Every node may apply the same file at the same time. Each step is idempotent, and a step that
// loses a race is repeated. Nothing is ever deleted.
#pragma once

#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "kv/client/keyspaces.h"
#include "listener/authenticator.h"
#include "server/access/principal_admin.h"
#include "server/config/config.h"
#include "server/logger.h"

namespace quorate::server {

struct ProvisioningSpec {
  struct Keyspace {
    std::string name;
    std::optional<uint32_t> partitions = {};
    kv::Keyspaces::SettingsUpdate settings_update = {};
    // Pairs of a name and a value, as in CONFIG SET.
    std::vector<std::pair<std::string_view, std::string>> redis_settings = {};
  };
  struct User {
    std::string name;
    std::string password = {};
    std::vector<meta::Grant> grants = {};
  };

  std::vector<Keyspace> keyspaces;
  std::vector<User> users;
};

// Reads the file that declares keyspaces and users, if `config` names one. On failure, the message
// lists all errors in the file, one per line.
[[nodiscard]] Result<ProvisioningSpec> read_provisioning_spec(const Config& config);

// Applies the keyspaces and then the users, one at a time. So a user cannot log in before its
// keyspace has its quota and eviction policy.
class Provisioner {
 public:
  // The objects in Dependencies must outlive the Provisioner. The Provisioner must not be destroyed
  // until the node has completed or failed all pending requests, because their callbacks use the
  // Provisioner.
  struct Dependencies {
    kv::Api& kv;
    kv::Keyspaces& keyspaces;
    node::PlacementDriver& placement;
    PrincipalAdmin& principal_admin;
    PasswordHashWorker& password_hasher;
    listener::Authenticator*
        authenticator;  // null without access control; the file then declares no users
    const Logger& log;
  };
  Provisioner(const Dependencies& deps, ProvisioningSpec spec)
      : deps_(deps), spec_(std::move(spec)) {}

  // Starts the next step if one is due. Call it periodically while the node is ready.
  void poll(Instant now);

 private:
  void provision_keyspace(const ProvisioningSpec::Keyspace& declared);
  void store_settings(const ProvisioningSpec::Keyspace& declared);
  void provision_user(const ProvisioningSpec::User& declared);
  void end_step(const Status& status);

  Dependencies deps_;
  const ProvisioningSpec spec_;
  size_t step_ = 0;  // index of the current step: first the keyspaces, then the users
  bool is_running_ = false;
  Instant started_at_;
  uint64_t failures_ = 0;      // failed attempts of the current step
  uint64_t failed_steps_ = 0;  // steps that cannot succeed
};

}  // namespace quorate::server
