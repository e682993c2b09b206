// SPDX-License-Identifier: Apache-2.0
// WriteBackWorkload: clients of a write-back cache region, which acknowledges writes before they
// are saved. They use the same API as the server's protocols.
//
// Each client increments its own key and reads the keys of other clients, at any node. The region
// has room for only a few values, so most reads load a value from the backing keyspace.
//
// Unsaved writes may be lost only when the group's leader changes. So a read must not return a
// smaller number than the same leader had acknowledged or returned before the read began. The
// leader is identified by the Raft term in the value's version.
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
  // For each Raft term, the smallest value that a read may return.
  using MinValueByTerm = std::map<Term, uint64_t>;
  struct Client {
    uint32_t number = 0;
    uint64_t step = 0;  // numbers the requests; responses to earlier ones are ignored
    // Part of the key's name. After a write with an unknown outcome, the client switches to a new
    // key, because that write may still take effect at any time.
    uint64_t key_generation = 0;
    uint64_t last_written = 0;
    MinValueByTerm min_values = {};
  };

  void configure();
  void toggle_region_settings();
  void schedule_next(Client& client);
  void begin_operation(Client& client);
  void write(Client& client, CacheFrontend& frontend);
  void read(Client& client, CacheFrontend& frontend);
  void check_read(const Client& owner, const MinValueByTerm& min_values, Term term,
                  uint64_t read_value);
  [[nodiscard]] static std::string key_of(const Client& client);

  std::vector<Client> clients_;
  bool is_configured_ = false;
};

}  // namespace quorate::sim
