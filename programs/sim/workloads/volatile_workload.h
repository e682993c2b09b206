// SPDX-License-Identifier: Apache-2.0
// VolatileWorkload: clients of volatile keyspaces, one in each group. They write, delete and read a
// few shared keys through any node, with and without its cache.
//
// The model is a store that may become empty as a whole, and then begins a new epoch. Each value is
// written once, and its revision tells its epoch. Compared with everything that had completed
// before it began, an operation must obey these rules:
//
//   1. It sees no earlier epoch of the partition.
//   2. It sees no older value of its key, and none that was deleted or found missing.
//   3. If it misses a key that nobody deletes, the epoch of that key's last value is over.
//   4. A value never has two revisions, so no write is applied twice.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "kv/client/api.h"
#include "programs/sim/world/cluster.h"
#include "programs/sim/world/workload.h"
#include "service/cache/caches.h"

namespace quorate::sim {

class VolatileFrontend final : public Frontend {
 public:
  explicit VolatileFrontend(node::Node& node);

  [[nodiscard]] kv::Api& api() { return api_; }

 private:
  service::cache::Caches caches_;
  kv::Api api_;
};

class VolatileWorkload final : public Workload {
 public:
  explicit VolatileWorkload(Cluster& cluster);

  void start() override;

 private:
  struct KeyState {
    uint64_t newest_revision = 0;  // the largest revision that has been seen
    uint64_t min_revision = 0;     // later operations must not see a smaller revision
  };
  struct Partition {
    bool is_created = false;
    uint64_t min_revision = 0;  // the first revision of the oldest epoch that may still be seen
    std::vector<KeyState> keys;
  };
  // An operation in flight, with the state of the model at its start.
  struct Operation {
    uint32_t client = 0;
    uint64_t step = 0;
    uint32_t group = 0;
    size_t key = 0;
    uint64_t newest_revision = 0;
    uint64_t min_revision = 0;
  };

  void schedule_next(uint32_t client);
  void begin_operation(uint32_t client);
  void create_keyspace(const Operation& operation, kv::Api& api);
  void put(const Operation& operation, kv::Api& api);
  void put_by_script(const Operation& operation, kv::Api& api);
  void remove(const Operation& operation, kv::Api& api);
  void get(const Operation& operation, kv::Api& api);
  void on_value(const Operation& operation, std::string_view value, Revision revision);
  void on_missing(const Operation& operation);
  void finish(const Operation& operation, const Status& status);
  [[nodiscard]] kv::WriteOptions write_options() const;

  // For each client, the number of its current operation.
  std::vector<uint64_t> operation_number_by_client_;
  std::map<uint32_t, Partition> partitions_;
  std::map<std::string, Revision, std::less<>> revision_by_value_;  // by value
  uint64_t last_value_ = 0;
};

}  // namespace quorate::sim
