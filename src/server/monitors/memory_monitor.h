// SPDX-License-Identifier: Apache-2.0
// MemoryMonitor: keeps the state of a node within its limit.
//
// While the state exceeds the limit, the node asks its groups to evict keys
// (kv::SetEvictionTarget). If there are not enough keys with an eviction policy, all nodes reject
// commands that need more memory. A service that uses little memory is exempt, so that a large
// queue backlog does not block locks or a small key-value store.
//
// Producers are stopped first: from seven eighths of the limit on, all nodes reject pushes onto
// lists. The workers of Celery and RQ must write before they can run a job, so they could never
// drain a backlog that has reached the limit itself.
//
// Values that can still move to disk never cause a refusal; see spill_monitor.h.
//
// Each of these decisions is made by the node that receives a command, before it is proposed. So
// the replicas need not agree on them.
//
// The limit comes from the node's configuration, unless CONFIG SET has stored one in the catalogue
// (the replicated state of the meta group).
#pragma once

#include <array>
#include <cstdint>
#include <set>
#include <vector>

#include "base/function.h"
#include "base/lifetime.h"
#include "base/metrics.h"
#include "env/disk.h"
#include "kv/client/api.h"
#include "meta/api.h"
#include "node/node.h"
#include "server/logger.h"
#include "server/monitors/spill_monitor.h"
#include "verb/fence.h"

namespace quorate::server {

class MemoryMonitor {
 public:
  // A service that uses at most 1/kSmallServiceDivisor of the limit may grow even while the limit
  // is exceeded.
  static constexpr uint64_t kSmallServiceDivisor = 16;

  struct Dependencies {
    node::Node& node;
    env::Disk& disk;
    kv::Api& kv;
    SpillMonitor& spill;
    Metrics& metrics;
    const Logger& log;
  };
  struct Limits {
    uint64_t configured = 0;
    uint64_t upper_bound = 0;  // upper bound for any limit, from the machine's or cgroup's memory
  };
  // Returns the limit that was in effect when the node stopped, within which it must load its
  // state.
  [[nodiscard]] static uint64_t limit_at_start(const Limits& limits, env::Disk& disk);
  // The objects in `deps` must outlive this one.
  MemoryMonitor(const Dependencies& deps, const Limits& limits);

  // Measures the memory that the node's state machines use, and starts or stops refusing writes
  // accordingly. Should be called several times a second.
  void poll(Instant now);
  // Stores a limit for all nodes; zero restores their configured limits. By the time `done` is
  // called, this node uses the new limit.
  void set_cluster_limit(uint64_t bytes, UniqueFunction<void(const Status&)> done);

  [[nodiscard]] uint64_t bytes_max() const { return bytes_max_; }
  // These are the values of the last poll.
  [[nodiscard]] uint64_t used_bytes() const { return usage_.used; }
  [[nodiscard]] uint64_t evicted_keys() const { return usage_.evicted_keys; }
  [[nodiscard]] uint64_t expired_keys() const { return usage_.expired_keys; }
  [[nodiscard]] uint64_t flushed_keys() const { return usage_.flushed_keys; }
  [[nodiscard]] uint64_t used_bytes_peak() const { return used_bytes_peak_; }
  // The fences of keys; those of queues are only in the metrics.
  [[nodiscard]] const verb::FenceTotals& fences() const {
    return usage_.fences[static_cast<size_t>(state::ServiceId::kKv)];
  }

 private:
  struct Usage {
    void add_volatile(const state::GroupMachine& machine);
    void count_removed_keys(const kv::State::MemoryStats& memory) {
      evicted_keys += memory.evicted_keys;
      expired_keys += memory.expired_keys;
      flushed_keys += memory.flushed_keys;
    }

    uint64_t used = 0;  // counts against the limit
    uint64_t evictable = 0;
    uint64_t fixed = 0;               // can be neither evicted nor spilled
    uint64_t volatile_evictable = 0;  // part of `evictable`
    uint64_t evicted_keys = 0;
    uint64_t expired_keys = 0;
    uint64_t flushed_keys = 0;
    std::array<uint64_t, state::kServicesMax> used_by_service = {};  // parts of `used`
    std::array<verb::FenceTotals, state::kServicesMax> fences = {};  // by service
  };

  void update_usage(const std::vector<GroupId>& groups);
  void update_limit();
  void save_cluster_limit(Index index);
  [[nodiscard]] bool confirm_limit();
  [[nodiscard]] Usage measure(const std::vector<GroupId>& groups) const;
  void evict(const std::vector<GroupId>& groups);
  void request_eviction(GroupId id, uint64_t excess, uint64_t evictable_sum);
  [[nodiscard]] node::HeartbeatReport::MemoryPressure local_pressure() const;
  void update_refusals();
  void log_refusals(NodeId full_node) const;
  void update_shortage_errors() const;
  void publish_metrics() const;

  const Dependencies deps_;
  meta::Api meta_;
  const Limits limits_;
  uint64_t cluster_limit_ = 0;  // from the catalogue; zero if it has none
  Index cluster_limit_index_;   // the local catalogue is stale until it has applied this entry
  uint64_t saved_cluster_limit_ = 0;  // the one in the data directory
  Instant now_;                       // the time of the last poll
  Instant limit_confirmed_until_;     // see confirm_limit()
  bool is_confirming_limit_ = false;
  // confirm_limit() has failed, so this node does not evict.
  bool limit_confirmation_failed_ = false;
  // After the limit is raised, peers may still report a memory shortage based on the old limit.
  // Their reports are ignored until this time.
  Instant ignore_peer_reports_until_;
  uint64_t bytes_max_ = 0;
  Usage usage_;
  node::Node::ServiceSet refused_services_;
  bool refuses_producers_ = false;
  // The groups with an eviction command (kv::SetEvictionTarget) in flight.
  std::set<GroupId> evicting_groups_;
  uint64_t evicted_keys_logged_ = 0;
  uint64_t used_bytes_peak_ = 0;
  Instant next_eviction_log_at_;
  Instant next_check_at_;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::server
