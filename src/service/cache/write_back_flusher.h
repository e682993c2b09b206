// SPDX-License-Identifier: Apache-2.0
// WriteBackFlusher: writes the unsaved (dirty) values of write-back cache regions to their backing
// stores. Each node does this for the groups that it leads. When it loses the leadership of a
// group, it makes a last attempt to save that group's values.
#pragma once

#include <cstddef>
#include <map>

#include "base/lifetime.h"
#include "coherence/front.h"
#include "coherence/home_store.h"
#include "service/cache/region_catalog.h"
#include "service/cache/unlogged_regions.h"
#include "verb/polled.h"

namespace quorate::service::cache {

class WriteBackFlusher final : public Polled {
 public:
  WriteBackFlusher(Proposer& proposer, RegionCatalog& regions, UnloggedRegions& unlogged_regions)
      : proposer_(proposer), regions_(regions), unlogged_regions_(unlogged_regions) {}
  WriteBackFlusher(const WriteBackFlusher&) = delete;
  WriteBackFlusher& operator=(const WriteBackFlusher&) = delete;

  void set_front(coherence::NodeCacheApi& front);
  // Called when the node is about to stop. From then on, dirty values are saved without delay.
  void expedite();
  [[nodiscard]] bool is_flushed() const {
    return front_ == nullptr || (in_flight_.empty() && !front_->store().has_unsaved());
  }
  void poll(Instant now) override;
  [[nodiscard]] Instant next_poll() const override { return next_poll_; }
  void set_wake_callback(UniqueFunction<void()> wake) override { wake_ = std::move(wake); }

 private:
  using DirtyValue = coherence::HomeStore::DirtyValue;

  void save_region(const Region& region);
  void on_save_done(const DirtyValue& dirty_value, const Status& status);
  void save_orphan(const DirtyValue& dirty_value, int tries_left);
  void save(const Region& region, const DirtyValue& dirty_value, BackingStore::SaveCallback done);

  Proposer& proposer_;
  RegionCatalog& regions_;
  UnloggedRegions& unlogged_regions_;
  coherence::NodeCacheApi* front_ = nullptr;
  UniqueFunction<void()> wake_;
  Instant next_poll_ = Instant::never();
  Instant now_;                               // the time of the last poll
  std::map<uint32_t, Instant> paused_until_;  // regions whose store has rejected a value
  // For each cache region, the number of writes to its backing store that are in progress. A region
  // without any has no entry.
  std::map<uint32_t, size_t> in_flight_;
  bool is_expedited_ = false;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::service::cache
