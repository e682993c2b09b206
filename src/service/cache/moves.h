// SPDX-License-Identifier: Apache-2.0
// Moves: switches a cache region between storing its values in the Raft log and storing them in the
// memory of the group leaders (the "homes"). Each group logs the current stage (coherence/state.h).
// open() switches to memory, and close() switches back to the log:
//
//   open    every group: open
//   close   every group: closing --> every home: save, then forget --> every group: closed
//
// A group rejects any request that assumes the wrong location. So a node with stale settings cannot
// read an old value, or write a value that readers would never see. Every step is idempotent, and
// any node may repeat it.
#pragma once

#include <memory>

#include "coherence/state.h"
#include "kv/api.h"
#include "service/cache/home_regions.h"
#include "service/cache/regions.h"

namespace quorate::service::cache {

class Moves {
 public:
  using Done = UniqueFunction<void(const Status&)>;

  // `keys` and `homes` must outlive this object. No `done` callback runs after this object has been
  // destroyed.
  Moves(kv::Api& keys, HomeRegions& homes) : keys_(keys), homes_(homes) {}
  ~Moves() { *alive_ = false; }
  Moves(const Moves&) = delete;
  Moves& operator=(const Moves&) = delete;

  void open(const Region& region, Done done);
  // Saves the region's write-back values, and then tells all groups that its values are no longer
  // kept in the leaders' memory. With `force`, unsaved values are discarded.
  void close(const Region& region, bool force, Done done);

 private:
  void drain(const Region& region, bool force, Done done);
  void tell_groups(const Region& region, coherence::Place::Stage stage, Done done);

  kv::Api& keys_;
  HomeRegions& homes_;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace quorate::service::cache
