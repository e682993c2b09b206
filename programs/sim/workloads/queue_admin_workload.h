// SPDX-License-Identifier: Apache-2.0
// QueueAdminWorkload: a simulated client that changes queue settings while faults are injected. It
// runs in every simulation scenario (plan).
//
// In each round it creates a queue, gives it a partition in every group, fills it, purges it and
// drops it. Each request goes to a random node, and is repeated until it succeeds. A node routes
// requests using its local copy of the settings, which may be stale. These checks verify that
// clients never notice the staleness:
//
//   settings   every node shows the acknowledged settings, and the messages of all partitions
//   purge      a purged queue has no messages
//   drop       a dropped queue is not found
//
// A request that timed out may still take effect later. After a timeout, the rest of the round
// therefore skips the checks that such a late request could invalidate.
#pragma once

#include <cstdint>
#include <string>

#include "programs/sim/world/cluster.h"
#include "programs/sim/world/workload.h"
#include "service/queue/state.h"
#include "verb/api.h"

namespace quorate::sim {

// The administrator's access to the queue API of one node. The administrator sends no blocking
// requests, so this frontend has no waiting requests to poll.
class QueueAdminFrontend final : public Frontend {
 public:
  explicit QueueAdminFrontend(node::Node& node) : queues(node) {}

  verb::Api<service::queue::State> queues;
};

class QueueAdminWorkload final : public Workload {
 public:
  explicit QueueAdminWorkload(Cluster& cluster) : Workload(cluster, 1) {}

  void start() override { schedule_attempt(); }

 private:
  enum class AdminStep : uint8_t {
    kCreate,
    kPartition,
    kFill,
    kVerifyFull,
    kPurge,
    kVerifyEmpty,
    kDrop,
    kVerifyDropped
  };

  void schedule_attempt();
  void attempt();
  template <class Verb>
  void send(const Verb& verb);
  template <class Answer>
  void on_response(const Result<Answer>& answer);
  void on_response(const Result<service::queue::QueueDetails>& details);
  void advance();
  void begin_round();

  uint64_t round_ = 0;
  std::string queue_ = "administered-0";
  AdminStep step_ = AdminStep::kCreate;
  uint64_t attempt_ = 0;            // numbers the attempts; responses to earlier ones are ignored
  bool all_outcomes_known_ = true;  // no command of this round has an unknown outcome
};

}  // namespace quorate::sim
