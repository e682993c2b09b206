// SPDX-License-Identifier: Apache-2.0
// BackingWorker: the only code that accesses backing stores. For the volatile groups that this node
// leads, it saves the writes in their WriteBuffers, and fetches the keys that readers wait for.
// After the node has lost a group, it makes a few more attempts to save that group's writes.
#pragma once

#include <cstddef>
#include <memory>
#include <string>
#include <vector>

#include "base/lifetime.h"
#include "coherence/front.h"
#include "service/cache/backing.h"
#include "service/cache/region_catalog.h"
#include "state/write_buffer.h"
#include "verb/polled.h"

namespace quorate::service::cache {

class BackingWorker final : public Polled, private state::WriteBuffer::Delegate {
 public:
  BackingWorker(Proposer& cluster, RegionCatalog& regions, BackingStore& keyspace_store)
      : cluster_(cluster), regions_(regions), keyspace_store_(keyspace_store) {}
  ~BackingWorker() override;
  BackingWorker(const BackingWorker&) = delete;
  BackingWorker& operator=(const BackingWorker&) = delete;

  // The arguments must outlive this object.
  void set_front(coherence::NodeCacheApi& front);
  void set_redis_store(BackingStore& store) { redis_store_ = &store; }
  // Called when the node is about to stop. From then on, writes are saved without delay.
  void expedite();
  // Called when the node could no longer save a new write, which is refused from then on.
  void close() { is_closed_ = true; }

  void poll(Instant now) override;
  [[nodiscard]] Instant next_poll() const override { return next_poll_; }
  void set_wake_callback(UniqueFunction<void()> wake) override { wake_ = std::move(wake); }
  [[nodiscard]] size_t unsaved_count() const;

 private:
  // One keyspace in one buffer.
  struct Partition {
    std::shared_ptr<state::WriteBuffer> buffer;
    kv::KeyspaceId keyspace;

    [[nodiscard]] state::Backlog& backlog() const { return buffer->backlogs.at(keyspace.value()); }
  };
  using SaveResults = std::vector<std::pair<std::string, Status>>;

  void on_work(bool is_urgent) override;
  [[nodiscard]] Status check_backing(uint32_t keyspace, bool is_delayed) override;
  void poll_partition(const Partition& partition);
  void fetch(const Partition& partition, const Region& region, const state::Backlog::Load& load);
  void fill(const Partition& partition, const state::Backlog::Load& load, const Status& status,
            const BackingStore::Value& value);
  [[nodiscard]] bool is_due(const Partition& partition, const Region& region) const;
  void save(const Partition& partition, const Region& region);
  void on_saved(const Partition& partition, const Region& region, const SaveResults& results);
  void end_round(const Partition& partition, const Status& status);
  [[nodiscard]] BackingStore::Value value_of(const state::Backlog::Write& write) const;
  [[nodiscard]] BackingStore& store_of(const Region& region) const;

  Proposer& cluster_;
  RegionCatalog& regions_;
  BackingStore& keyspace_store_;
  BackingStore* redis_store_ = nullptr;
  coherence::NodeCacheApi* front_ = nullptr;
  UniqueFunction<void()> wake_;
  Instant next_poll_ = Instant::never();
  Instant now_;  // the time of the last poll
  bool is_expedited_ = false;
  bool has_large_backlog_ = false;  // as of the last poll
  bool is_closed_ = false;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::service::cache
