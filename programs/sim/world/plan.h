// SPDX-License-Identifier: Apache-2.0
// SimulationPlan: the scenario of a simulation, which is its cluster, its workloads and its faults.
// It is parsed from a short text file:
//
//   # One setting per line; a comment begins with '#'.
//   nodes 3                          machines at the start of the cluster
//   fault crash every 4s for 1s      a kind of fault, its mean interval, its mean length
//   must_reach leader_change         counters that must have changed after enough seeds of the plan
//
// plan.cc lists all settings.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "programs/sim/world/disk.h"
#include "programs/sim/world/net.h"

namespace quorate::sim {

struct FaultRule {
  std::string kind;
  Duration mean_interval;
  Duration mean_duration;
};

struct SimulationPlan {
  std::string name;
  // The cluster.
  uint64_t nodes = 3;
  uint64_t spares = 0;  // machines that membership changes may bring in
  // 1: node::PlacementDriver assigns the replicas, as in production.
  uint64_t automatic_placement = 0;
  uint64_t groups = 2;
  uint64_t replication = 0;  // replicas per group; zero: all nodes
  uint64_t zones = 0;        // the initial nodes are split evenly among the zones; zero: none
  Duration replace_after;    // a dead node is replaced after this time
  uint64_t balance_writes_min = 1'000;  // see node::PlacementOptions
  Duration lease = Duration::millis(150);
  Duration quiet_after;
  uint64_t snapshot_log_bytes = 256 * 1024;
  uint64_t segment_bytes = 256 * 1024;
  uint64_t append_bytes = 32 * 1024;
  uint64_t log_cache_bytes = 64 * 1024;
  uint64_t snapshot_chunk_bytes = 4 * 1024;
  uint64_t lease_reads = 1;
  uint64_t mixed_election_timeouts = 0;  // 1: a third of the processes use timeouts twice as long
  uint64_t mixed_releases = 0;  // 1: the nodes run two releases, and all begin with the older one
  // The load.
  uint64_t clients = 8;
  uint64_t keys = 24;
  uint64_t value_bytes = 100;  // mean padding of a value
  Duration think_time = Duration::millis(20);
  uint64_t reads_percent = 40;
  uint64_t cached_percent = 0;        // share of the reads that use the node's cache
  uint64_t cache_capacity = 100'000;  // the capacity of each node's cache for those reads
  uint64_t idle_percent = 0;          // share of the time in which all clients are idle
  // The number of clients for each workload in workloads/. Zero disables the workload.
  uint64_t write_back_is_lossless = 0;  // 1: leaders change only by transfers, which lose no write
  uint64_t volatile_clients = 0;
  uint64_t write_back_clients = 0;
  uint64_t lock_clients = 0;
  uint64_t lock_domains = 3;
  uint64_t locks = 3;  // per domain, besides one semaphore
  uint64_t index_clients = 0;
  uint64_t queue_clients = 0;
  uint64_t stream_workers = 0;
  uint64_t task_workers = 0;
  uint64_t kv_clients = 0;
  uint64_t redis_clients = 0;  // also enables the workloads BlockingPopWorkload and PubSubWorkload
  // These clients also give all Redis workloads named keyspaces, of the kind that is set below.
  uint64_t redis_cache_clients = 0;
  uint64_t redis_volatile = 0;
  uint64_t redis_local_reads = 0;
  uint64_t redis_undisturbed = 0;  // 1: connections have no small buffers and no split segments
  uint64_t waiting_clients = 0;    // needs automatic_placement
  uint64_t busy_groups = 0;        // for SkewedWorkload; needs automatic_placement
  Duration lateness_max;           // how late the events of those clients may be
  uint64_t cleanup_batch_size = 1'000;                // keys per step that builds or drops an index
  Duration attempt_timeout = Duration::millis(1500);  // how long a client waits for a node
  Duration write_p99_max;  // if not zero, the limit on the 99th percentile of the writes' latency
  Duration duration = Duration::seconds(20);
  Duration heal_timeout = Duration::seconds(40);  // how long recovery may take after the last fault
  // The network, the disks and the clocks.
  LinkParameters link;
  // The round-trip times between pairs of zones, in the order 1-2, 1-3, ..., 2-3, ... If the list
  // is empty, zones add no latency.
  std::vector<Duration> zone_round_trips;
  DiskParameters disk;
  int64_t drift_ppm = 100;  // each clock drifts by up to this many parts per million
  std::vector<FaultRule> faults;
  // The names of rare events (World::count()) that must each occur at least once in
  // `must_reach_seeds` runs with different seeds. This shows that the plan tests what it is meant
  // to test.
  std::vector<std::string> must_reach;
  uint64_t must_reach_seeds = 8;

  // Returns the zone of a node, counting from 0. Nodes beyond the initial ones are assigned
  // round-robin.
  [[nodiscard]] uint64_t zone_of(NodeId node) const;
  [[nodiscard]] Duration round_trip(NodeId from, NodeId to) const;
};

[[nodiscard]] Result<SimulationPlan> parse_plan(const std::string& name, std::string_view text);

// The plan files of the folder plans/, which are compiled into the binary.
struct EmbeddedPlan {
  std::string_view name;
  std::string_view text;
};
[[nodiscard]] std::span<const EmbeddedPlan> embedded_plans();
// Returns all embedded plans, parsed, in the order of their names.
[[nodiscard]] Result<std::vector<SimulationPlan>> load_plans();

// Parses "20s", "150ms", "50us".
[[nodiscard]] Result<Duration> parse_duration(std::string_view text);

}  // namespace quorate::sim
