// SPDX-License-Identifier: Apache-2.0
// RedisCacheWorkload: Redis clients of a cache whose keys expire and are evicted all the time,
// while slow scripts pause beside them. Any key may be missing, so linearizability says little
// here. It would also allow a write with an unknown outcome to take effect at any time. The checks:
//
//   1. A write that its node has reported as ended, by a reply or by closing the connection, never
//      takes effect after the next acknowledged write of its client.
//   2. A key or field that a linearizable command has found expired stays absent. A change of its
//      TTL never brings it back.
#pragma once

#include <cstdint>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "programs/sim/workloads/redis_keyspace.h"

namespace quorate::sim {

class RedisCacheWorkload final : public Workload {
 public:
  static constexpr uint64_t kBytesMax = 20'000;  // the quota of the keyspace

  RedisCacheWorkload(Cluster& cluster, RedisKeyspace& keyspace);

  void start() override;
  void stop() override;
  [[nodiscard]] bool idle() override { return busy_clients_ == 0; }
  [[nodiscard]] std::string describe_unfinished() override { return "a command has no reply"; }

 private:
  using Args = RedisConnection::Args;
  // Each client writes increasing numbers to a key of its own.
  struct Client {
    std::string key;
    std::shared_ptr<RedisConnection> connection;
    int64_t last_written = 0;
    int64_t last_acknowledged = 0;
    std::set<int64_t> orphans;  // writes whose node has died, which may take effect at any time
  };
  // A key that is created once, with a short TTL. All clients read it and extend that TTL.
  struct ExpiringKey {
    std::string name;
    bool is_field = false;  // the TTL is that of a field of a hash
    bool is_created = false;
    Instant absent_since = Instant::never();
  };

  void schedule_next(Client& client);
  void begin_operation(Client& client);
  // Sends the commands, passes the last reply to `on_reply`, and schedules the next operation.
  void send(Client& client, const std::vector<Args>& commands, RedisConnection::OnReply on_reply);
  void write_own_key(Client& client);
  void check_own_value(const Client& client, const RedisReply* reply);
  void create_expiring_key(Client& client);
  void use_expiring_key(Client& client);
  [[nodiscard]] std::string random_ttl();
  void fill_cache(Client& client);

  RedisKeyspace& keyspace_;
  std::vector<Client> clients_;
  size_t busy_clients_ = 0;
  std::shared_ptr<ExpiringKey> expiring_key_;
  int64_t key_count_ = 0;
};

}  // namespace quorate::sim
