// SPDX-License-Identifier: Apache-2.0
// WriteBackWorkload: clients of two cache regions with a backing keyspace, one with write-back and
// one with write-through. They use the same API as the server's protocols.
//
// Each client increments its own key and reads the keys of other clients, at any node. The regions
// are often emptied, so many reads fetch a value from the backing keyspace.
//
// A read must not return a smaller number than was acknowledged or returned before it began. With
// write-back, this holds only for the same leader, because unsaved writes may be lost with it.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "base/prng.h"
#include "programs/sim/workloads/services.h"
#include "programs/sim/world/cluster.h"
#include "programs/sim/world/workload.h"
#include "programs/sim/world/world.h"
#include "service/cache/caches.h"

namespace quorate::sim {

using CacheFrontend = VerbFrontend<service::cache::Verbs>;

class WriteBackWorkload final : public Workload {
 public:
  explicit WriteBackWorkload(Cluster& cluster);

  void start() override;

 private:
  // A group and its term. The default value stands for all leaders.
  using Leader = std::pair<GroupId, uint64_t>;
  // For each leader, the smallest value that a read may return.
  using MinValues = std::map<Leader, uint64_t>;
  struct Client {
    uint32_t number = 0;
    uint64_t step = 0;  // numbers the requests; responses to earlier ones are ignored
    // Part of the key's name. After a write with an unknown outcome, the client switches to a new
    // key, because that write may still take effect at any time.
    uint64_t key_generation = 0;
    uint64_t last_written = 0;
    MinValues min_values = {};
  };

  void configure(size_t region);
  void toggle_region_settings();
  void schedule_next(Client& client);
  void begin_operation(Client& client);
  void check_handover(NodeId id);
  void write(Client& client, CacheFrontend& frontend);
  void read(Client& client, CacheFrontend& frontend);
  void evict(Client& client, CacheFrontend& frontend);
  void check_read(const Client& owner, const MinValues& min_values, Leader leader,
                  uint64_t read_value);
  // `number` is a revision or an index of the group, or zero if there is none.
  [[nodiscard]] Leader leader_of(const Client& owner, GroupId group, uint64_t number) const;
  [[nodiscard]] static std::string key_of(const Client& client);

  std::vector<Client> clients_;
  size_t configured_regions_ = 0;
};

}  // namespace quorate::sim
