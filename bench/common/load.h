// SPDX-License-Identifier: Apache-2.0
// A load generator whose clients run on the leader's own event loop, so that a request needs no
// network hop or thread switch. Each client waits for a response before its next request (closed
// loop). This file also has the classes that start the nodes for such a benchmark.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/histogram.h"
#include "bench/common/peers.h"
#include "bench/common/report.h"
#include "node/node.h"
#include "node/placement.h"
#include "os/clock.h"
#include "os/disk.h"
#include "os/loop.h"
#include "os/net.h"
#include "state/registry.h"

namespace quorate::bench {

// The options of an InProcessHost, which is one real node with its own event loop, log files and
// sockets. One node runs in the bench's process, together with the load. The others are child
// processes ("quorate-bench node ..."). The nodes communicate over loopback TCP.
struct HostOptions {
  uint32_t id = 1;
  // The cluster consists of nodes 1 to `members`. If `members` is 0, this node is a gateway: it
  // starts without replicas, and forwards requests to an existing cluster.
  uint32_t members = 3;
  uint32_t seed_nodes = 3;  // a gateway is given the addresses of nodes 1 to `seed_nodes`
  uint32_t groups = 12;
  uint16_t port = 0;      // node n listens on port + n
  std::string directory;  // node n uses directory/n
  int priority = 0;
  int64_t snapshot_mb = 64;
  bool is_smoke_test = false;  // for a smoke test: no busy polling, long election timeouts
  // A NodeProcess hands its leaderships to this node; 0: it keeps them.
  uint32_t preferred_leader = 0;
  // If true, LeaderHostedCluster's constructor waits until the nodes have preallocated their spare
  // WAL segments, so that this disk traffic does not disturb the measurement.
  bool waits_for_spare_segments = true;
  bool runs_placement = false;  // run automatic replica placement, as a real server does
};

[[nodiscard]] std::string address_of(const HostOptions& options, uint32_t node);

class InProcessHost {
 public:
  // Prints the reason and ends the process if the node cannot start.
  explicit InProcessHost(const HostOptions& options);
  ~InProcessHost();
  InProcessHost(const InProcessHost&) = delete;
  InProcessHost& operator=(const InProcessHost&) = delete;

  void run_for(Duration duration);
  // Runs the event loop and checks `condition` every millisecond. Returns false if it has not
  // become true within `limit`.
  [[nodiscard]] bool run_until(const std::function<bool()>& condition, Duration limit);
  // Like run_until(), but fails the run after kTimeoutSeconds.
  void wait_until_or_fail(std::string_view description, const std::function<bool()>& condition);
  // True if this node leads every group, and has applied its log.
  [[nodiscard]] bool leads_all_groups();

  os::Loop loop;
  os::Clock clock;
  std::unique_ptr<os::Disk> disk;
  std::unique_ptr<os::Net> net;
  state::Registry registry;
  std::unique_ptr<node::Node> node;
  std::unique_ptr<node::PlacementDriver> placement;  // null unless HostOptions::runs_placement

 private:
  [[nodiscard]] node::Options node_options(const HostOptions& options) const;
};

// A node that runs in a child process. The process is killed when this object is destroyed or the
// parent process dies.
class NodeProcess {
 public:
  explicit NodeProcess(const HostOptions& options) : options_(options) { start(); }

  void start();
  void kill() { process_.reset(); }
  // REQUIRES: the process is running.
  [[nodiscard]] double cpu_seconds() const { return process_->cpu_seconds(); }

 private:
  HostOptions options_;
  std::optional<ChildProcess> process_;
};

struct LoadOptions {
  uint32_t clients = 1;  // number of clients; each has one request in flight
  size_t value_bytes = 256;
  uint32_t batch = 1;         // keys per request; 1 sends a Put, more send a PutMany
  uint32_t keys = 100'000;    // number of distinct keys, which are chosen uniformly
  bool route_by_slot = true;  // route by the key's hash slot; false: one fixed group per client
};

struct LoadResult {
  uint64_t keys_written = 0;  // keys written by acknowledged requests
  uint64_t requests = 0;
  double seconds = 0;
  double cpu_seconds = 0;                    // all processes of the cluster, including the load
  uint64_t syncs = 0;                        // log syncs on the node with the load
  Histogram latency;                         // ns per request
  std::optional<WorkloadEvidence> evidence;  // the result of reading keys back; set by run_load()

  [[nodiscard]] double per_second() const { return static_cast<double>(keys_written) / seconds; }
  // Returns a text with the latency (p50, p99 and p99.9 in microseconds), the CPU seconds per
  // million items, and the syncs per item.
  [[nodiscard]] std::string summary() const;
};

class LeaderHostedCluster;

// Fails the run if a write has failed or was rejected.
void require_write_ok(const Status& status, std::string_view response);

struct StoredKey {
  GroupId group;
  std::string key;
};
// Reads the keys back, and fails the run unless each has `value`.
[[nodiscard]] WorkloadEvidence verify_keys(InProcessHost& host, const std::vector<StoredKey>& keys,
                                           std::string_view value, state::ReadMode mode = {});

// Warms up for a fifth of `duration`, measures for `duration`, and waits for the requests in
// flight. Finally reads back the last key that each client wrote.
[[nodiscard]] LoadResult run_load(LeaderHostedCluster& cluster, const LoadOptions& options,
                                  Duration duration);

// A cluster whose benchmark clients run inside the leader's process. Node 1 runs in this process
// and leads every group. The other nodes are child processes.
class LeaderHostedCluster {
 public:
  LeaderHostedCluster(const HostOptions& options, uint32_t members);
  [[nodiscard]] InProcessHost& host() { return *host_; }
  [[nodiscard]] double cpu_seconds() const;

 private:
  // Returns true once every node has preallocated its spare WAL segments.
  [[nodiscard]] static bool has_spare_segments(const std::string& directory, uint32_t members);

  std::vector<std::unique_ptr<NodeProcess>> children_;
  std::unique_ptr<InProcessHost> host_;
};

}  // namespace quorate::bench
