// SPDX-License-Identifier: Apache-2.0
// RegionMigrator: changes where a region (a named cache) stores its values. open() switches from
// the Raft log to the memory of the group leaders, and close() switches back. Each group logs
// whether the region is open, closing or closed (coherence/state.h). close() has three steps:
//
//   1. Every group marks the region as closing.
//   2. Every leader saves its unsaved values to the backing store, and drops its values.
//   3. Every group marks the region as closed.
//
// A group rejects any request that assumes the wrong location. So a node with stale settings cannot
// read an old value, or write a value that readers would never see. Every step is idempotent, and
// any node may repeat it.
#pragma once

#include "base/lifetime.h"
#include "coherence/state.h"
#include "kv/client/api.h"
#include "service/cache/region_catalog.h"
#include "service/cache/unlogged_regions.h"

namespace quorate::service::cache {

class RegionMigrator {
 public:
  using Done = UniqueFunction<void(const Status&)>;

  // `kv_api` and `regions` must outlive this object. No `done` callback runs after this object has
  // been destroyed.
  RegionMigrator(kv::Api& kv_api, UnloggedRegions& regions) : kv_(kv_api), regions_(regions) {}
  RegionMigrator(const RegionMigrator&) = delete;
  RegionMigrator& operator=(const RegionMigrator&) = delete;

  void open(const Region& region, Done done);
  // Switches the region from the leaders' memory back to the Raft log. It first waits for pending
  // write-back values to reach the backing store. With `force`, those values are discarded.
  void close(const Region& region, bool force, Done done);

 private:
  void drain(const Region& region, bool force, Done done);
  void broadcast_stage(const Region& region, coherence::RegionEpoch::RegionStage stage, Done done);

  kv::Api& kv_;
  UnloggedRegions& regions_;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::service::cache
