// SPDX-License-Identifier: Apache-2.0
// RedisKeyspace: the keyspace in which a Redis workload runs. It is durable or volatile, with or
// without local reads, as the plan says. So each workload is written once for all kinds.
//
// A volatile partition becomes empty when its leader changes. This class records these moments, and
// a workload must relax its checks only across one of them.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "kv/client/keyspaces.h"
#include "programs/sim/workloads/redis_connection.h"
#include "programs/sim/world/workload.h"

namespace quorate::sim {

class RedisKeyspace final : public Workload {
 public:
  // Plans without `redis_cache_clients` have only the default keyspace, and ignore the arguments.
  RedisKeyspace(Cluster& cluster, std::string name, uint64_t bytes_max);

  // Creates the keyspace, with one partition in each group.
  void start() override;
  void after_event(NodeId id) override;

  // Connects to a random node. Returns null if that node is not running, or if the keyspace does
  // not exist yet.
  [[nodiscard]] std::shared_ptr<RedisConnection> connect(Prng& prng, RedisConnection::Login login);

  [[nodiscard]] bool exists() const { return !keyspace_.partitions.empty(); }
  [[nodiscard]] kv::KeyspaceId id() const { return keyspace_.id; }
  // REQUIRES: exists().
  [[nodiscard]] GroupId group_of(std::string_view key) const;
  // Returns the moments at which the key's partition has become empty.
  [[nodiscard]] const std::vector<Instant>& emptied_at(std::string_view key);
  // Returns a number that changes at each of these moments.
  [[nodiscard]] size_t epoch_of(std::string_view key) { return emptied_at(key).size(); }

 private:
  struct VolatilePartition {
    Term term;  // of its newest replica
    std::vector<Instant> emptied_at;
  };

  void create(NodeId id);

  const uint64_t bytes_max_;
  kv::Keyspace keyspace_;
  std::map<GroupId, VolatilePartition> volatile_partitions_;
};

}  // namespace quorate::sim
