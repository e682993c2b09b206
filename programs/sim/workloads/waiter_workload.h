// SPDX-License-Identifier: Apache-2.0
// WaiterWorkload: clients of every kind that wait, at random nodes, for an event that they cause
// through a second connection. A stalled replica breaks no rule of order, so this workload checks
// time. It suits plans in which replicas move but nothing fails. The checks:
//
//   1. An event arrives within SimulationPlan::lateness_max after its cause was acknowledged.
//   2. No wait ends without its event, unless the node has been removed.
//   3. A tracking client that writes a key gets the invalidation before any later reply.
#pragma once

#include <cstdint>
#include <memory>
#include <string>

#include "programs/sim/workloads/redis_connection.h"
#include "programs/sim/world/workload.h"

namespace quorate::sim {

class WaiterWorkload final : public Workload {
 public:
  explicit WaiterWorkload(Cluster& cluster) : Workload(cluster, cluster.plan().waiting_clients) {}

  void start() override;

 private:
  enum class Kind : uint8_t { kLock, kQueue, kPop, kMessage, kWatch, kTracking, kOwnWrite, kCount };
  struct Wait {
    Kind kind;
    NodeId node;
    IncarnationId incarnation;
    GroupId group;
    std::string name;
    std::shared_ptr<RedisConnection> waiter = {};
    std::shared_ptr<RedisConnection> writer = {};
    bool is_armed = false;
    bool has_event = false;
    bool is_over = false;
  };
  using WaitRef = std::shared_ptr<Wait>;

  void schedule_wait(Kind kind);
  void wait_for_lock(const WaitRef& wait);
  void wait_for_message_in_queue(const WaitRef& wait);
  void wait_at_redis_port(const WaitRef& wait);
  // Causes the event after a pause, in which replicas may move.
  void on_armed(const WaitRef& wait);
  void cause_event(const WaitRef& wait);
  void on_caused(const WaitRef& wait, const Status& status);
  void check(const WaitRef& wait, const std::string& problem);
  void end(const WaitRef& wait);
  [[nodiscard]] bool is_in_cluster(const Wait& wait);

  uint64_t wait_count_ = 0;
};

}  // namespace quorate::sim
