// SPDX-License-Identifier: Apache-2.0
// BlockingPopWorkload: a producer pushes jobs to a list and to a sorted set. Workers take the jobs
// with blocking pops, which they send singly or in pipelines. The workload also simulates workers
// that stop reading, and broken connections.
//
// The checks:
//   - Each job whose push was acknowledged reaches a worker at least once, unless its volatile
//     partition is lost.
//   - A job is not delivered again after its worker has acknowledged it by popping the next one.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "base/format.h"
#include "programs/sim/workloads/redis_keyspace.h"
#include "programs/sim/world/workload.h"

namespace quorate::sim {

class BlockingPopWorkload final : public Workload {
 public:
  BlockingPopWorkload(Cluster& cluster, RedisKeyspace& keyspace)
      : Workload(cluster, cluster.plan().redis_clients), keyspace_(keyspace) {}

  void start() override;
  [[nodiscard]] bool idle() override;
  [[nodiscard]] std::string describe_unfinished() override {
    return str_format("job {} was never delivered", undelivered_.begin()->first);
  }

 private:
  struct Delivery {
    int64_t job = 0;  // zero: no job
    Instant sent_at;  // when the pop was sent
  };
  struct Push {
    std::string queue;
    size_t epoch = 0;  // of the queue, when the push was sent
  };
  struct Worker {
    bool uses_list = false;
    std::shared_ptr<RedisConnection> connection;
    Delivery last_delivery;  // the last job received on this connection
  };

  void schedule_push();
  void push();
  void schedule_pop(Worker& worker);
  void pop(Worker& worker);
  void on_job(const Delivery& delivery, const Delivery& previous);
  [[nodiscard]] std::string queue_name(bool is_list) const;

  RedisKeyspace& keyspace_;
  std::shared_ptr<RedisConnection> producer_;
  std::vector<Worker> workers_;
  int64_t job_count_ = 0;
  std::map<int64_t, Push> undelivered_;  // jobs that were pushed successfully and not yet delivered
  std::set<int64_t> delivered_;
  // When each job was acknowledged, which a worker does by popping its next job. An acknowledged
  // job must not be delivered again.
  std::map<int64_t, Instant> acknowledged_at_;
};

}  // namespace quorate::sim
