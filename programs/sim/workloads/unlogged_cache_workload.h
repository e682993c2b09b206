// SPDX-License-Identifier: Apache-2.0
// UnloggedCacheWorkload: clients of cache values that are not written to the Raft log, and exist
// only in the memory of a leader.
//
// Each client increments its own key and reads the keys of other clients, through any node. A value
// may be lost when the leader changes, so a read may find nothing. If a read returns a number, that
// number must be at least as large as both of these:
//
//   - the largest number that was acknowledged before the read began
//   - the largest number that an earlier read has seen
//
// Once a read has found nothing, numbers that were acknowledged before that read must not reappear.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/prng.h"
#include "programs/sim/world/cluster.h"
#include "programs/sim/world/workload.h"
#include "programs/sim/world/world.h"

namespace quorate::sim {

class UnloggedCacheWorkload final : public Workload {
 public:
  explicit UnloggedCacheWorkload(Cluster& cluster);

  void start() override;

 private:
  struct Client {
    uint32_t number = 0;
    uint64_t step = 0;  // numbers the requests; responses to earlier ones are ignored
    // Part of the key's name. After a write with an unknown outcome, the client switches to a new
    // key, because that write may still take effect at any time.
    uint64_t key_generation = 0;
    uint64_t last_written = 0;
    uint64_t last_acknowledged = 0;
    uint64_t min_value = 0;  // the minimum that later reads must return
  };
  using ResponseCallback = UniqueFunction<void(const Status& status, std::string_view answer)>;

  void schedule_next(Client& client);
  void begin_operation(Client& client);
  void write(Client& client, node::Node& node);
  void read(Client& client, node::Node& node);
  void check_read(Client& owner, uint64_t key_generation, uint64_t min_value,
                  uint64_t last_acknowledged, uint64_t read_value);
  [[nodiscard]] state::Done wrap_callback(Client& client, ResponseCallback callback);
  [[nodiscard]] static std::string key_of(const Client& client);

  std::vector<Client> clients_;
};

}  // namespace quorate::sim
