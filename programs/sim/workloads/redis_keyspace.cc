// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/redis_keyspace.h"

#include <utility>

#include "base/hash.h"
#include "state/volatile_group.h"

namespace quorate::sim {

RedisKeyspace::RedisKeyspace(Cluster& cluster, std::string name, uint64_t bytes_max)
    : Workload(cluster, cluster.plan().redis_cache_clients), bytes_max_(bytes_max) {
  if (cluster.plan().redis_cache_clients != 0) {
    keyspace_.name = std::move(name);
    return;
  }
  for (uint32_t number = 1; number <= cluster.plan().groups; ++number) {
    keyspace_.partitions.emplace_back(number);
  }
}

void RedisKeyspace::start() {
  if (exists() || stopped_) {
    return;
  }
  world_.schedule_after(Duration::millis(100), [this] { start(); });
  if (const NodeId id = cluster_.random_entry_node(prng_); cluster_.is_running(id)) {
    world_.schedule_after(cluster_.incarnation(id), Duration(), [this, id] { create(id); });
  }
}

// Only the last step counts, because an earlier attempt may have created the keyspace.
void RedisKeyspace::create(NodeId id) {
  const SimulationPlan& plan = cluster_.plan();
  bootstrap_meta_group(id);
  kv::Keyspaces& keyspaces = keyspaces_of_redis_frontend(cluster_, id);
  keyspaces.create({keyspace_.name,
                    static_cast<uint32_t>(plan.groups),
                    {.bytes_max = bytes_max_,
                     .has_local_reads = plan.redis_local_reads != 0,
                     .is_volatile = plan.redis_volatile != 0}},
                   [](const Status&, const kv::Keyspace&) {});
  keyspaces.find(keyspace_.name, [this](const Status& status, const kv::Keyspace& found) {
    if (status.ok()) {
      keyspace_ = found;
    }
  });
}

// No request that arrives after the election of a leader is served by an earlier one. A deposed
// leader may still create a replica, but it serves nothing.
void RedisKeyspace::after_event(NodeId id) {
  for (const GroupId partition : keyspace_.partitions) {
    if (!state::is_volatile(partition)) {
      return;
    }
    const node::Group* const group = cluster_.node(id)->group(state::raft_group_of(partition));
    VolatilePartition& known = volatile_partitions_[partition];
    if (group != nullptr && group->is_leader() && group->volatile_state() != nullptr &&
        group->raft().term() > known.term) {
      known.term = group->raft().term();
      known.emptied_at.push_back(world_.now());
      world_.count("redis_emptied");
    }
  }
}

std::shared_ptr<RedisConnection> RedisKeyspace::connect(Prng& prng, RedisConnection::Login login) {
  if (!exists()) {
    return nullptr;
  }
  login.keyspace = keyspace_.name;
  return RedisConnection::open(cluster_, cluster_.random_entry_node(prng), prng, login);
}

GroupId RedisKeyspace::group_of(std::string_view key) const {
  return keyspace_.partitions[slot_of(key) * keyspace_.partitions.size() / kSlots];
}

const std::vector<Instant>& RedisKeyspace::emptied_at(std::string_view key) {
  return volatile_partitions_[exists() ? group_of(key) : GroupId()].emptied_at;
}

}  // namespace quorate::sim
