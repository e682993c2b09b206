// SPDX-License-Identifier: Apache-2.0
// Moves: tells the groups of a region where its values are (coherence/state.h).
//
//   open    every group: open
//   close   every group: closing --> every home: save, then forget --> every group: closed
//
// A group refuses requests for any other place, so a node whose settings are outdated reads no old
// value and writes to no place that nobody reads. Every step may be repeated, by any node.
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

  // Both must outlive it. Once it has ended, no `done` is called.
  Moves(kv::Api& keys, HomeRegions& homes) : keys_(keys), homes_(homes) {}
  ~Moves() { *alive_ = false; }
  Moves(const Moves&) = delete;
  Moves& operator=(const Moves&) = delete;

  void open(const Region& region, Done done);
  // With `force`, values that are not saved yet are given up.
  void close(const Region& region, bool force, Done done);

 private:
  void drain(const Region& region, bool force, Done done);
  void tell_groups(const Region& region, coherence::Place::Stage stage, Done done);

  kv::Api& keys_;
  HomeRegions& homes_;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace quorate::service::cache
