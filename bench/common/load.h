// SPDX-License-Identifier: Apache-2.0
// Load: closed-loop clients on the loop of the node that they talk to (the "embedded" clients of
// the table: code inside the leader's process, calling back without a thread in between).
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

// Host: one real node with its own loop, log files and sockets, for benches.
//
// A bench's cluster is one node in the bench's own process, where the load runs, and the others in
// processes of their own (this executable again, as "bench node ..."). All talk over loopback TCP.

struct HostOptions {
  uint32_t id = 1;
  uint32_t members = 3;  // of the cluster: nodes 1..members; 0 for a gateway that holds nothing
  uint32_t known = 3;    // nodes that the gateway knows
  uint32_t groups = 12;
  uint16_t port = 0;      // node n listens on port + n
  std::string directory;  // of the cluster; node n uses directory/n
  int priority = 0;
  int64_t spin_us = 200;
  int64_t snapshot_mb = 64;
  bool is_smallest = false;  // needs little processor time, and elects late
  uint32_t prefer = 0;       // a Child hands leadership to this node; 0: it keeps what it gets
  bool waits_for_spares =
      true;             // a Cluster waits until its nodes have written their spare segments ahead
  bool places = false;  // runs its part of the cluster's placement, as a server does
};

[[nodiscard]] std::string address_of(const HostOptions& options, uint32_t node);

class Host {
 public:
  // Prints the reason and ends the process if the node cannot start.
  explicit Host(const HostOptions& options);
  ~Host();
  Host(const Host&) = delete;
  Host& operator=(const Host&) = delete;

  void run_for(Duration duration);
  // False if it did not come true in time. The condition is looked at every millisecond.
  [[nodiscard]] bool run_until(const std::function<bool()>& condition, Duration limit);
  // The same, but it ends the run after kTimeoutSeconds.
  void await(std::string_view what, const std::function<bool()>& condition);
  // True if this node leads every group, and has applied its log.
  [[nodiscard]] bool leads_all();

  os::Loop loop;
  os::Clock clock;
  std::unique_ptr<os::Disk> disk;
  std::unique_ptr<os::Net> net;
  state::Registry registry;
  std::unique_ptr<node::Node> node;
  std::unique_ptr<node::Placement> placement;  // or none

 private:
  [[nodiscard]] node::Options node_options(const HostOptions& options) const;
};

// A node in a process of its own. Killed with the parent, and by the destructor.
class Child {
 public:
  explicit Child(const HostOptions& options) : options_(options) { start(); }

  void start();
  void kill() { program_.reset(); }
  // REQUIRES: it runs.
  [[nodiscard]] double cpu_seconds() const { return program_->cpu_seconds(); }

 private:
  HostOptions options_;
  std::optional<Program> program_;
};

struct LoadOptions {
  uint32_t clients = 1;  // each has one request in flight
  size_t value_bytes = 256;
  uint32_t batch = 1;       // items of one put_many; 1: put
  uint32_t keys = 100'000;  // drawn from evenly
  bool by_slot = true;      // a key goes to its slot's group; else client i to group i mod groups
};

struct LoadResult {
  uint64_t items = 0;  // keys written by acknowledged requests
  uint64_t requests = 0;
  double seconds = 0;
  double cpu_seconds = 0;      // of all processes of the cluster, the load among them
  uint64_t syncs = 0;          // of the node with the load
  Histogram latency;           // ns per request
  std::optional<Proof> proof;  // run_load() sets it

  [[nodiscard]] double per_second() const { return static_cast<double>(items) / seconds; }
  // p50, p99 and p99.9 in microseconds, CPU seconds per million items, syncs per item.
  [[nodiscard]] std::string note() const;
};

class Cluster;

// Ends the run if a write has failed or was refused.
void require_done(const Status& status, std::string_view answer);

struct StoredKey {
  GroupId group;
  std::string key;
};
// Reads the keys, each of which must have this value.
[[nodiscard]] Proof find_keys(Host& host, const std::vector<StoredKey>& keys,
                              std::string_view value, state::ReadMode mode = {});

// Runs for `duration` after a warm-up of a fifth of it, then waits for what is in flight. At last
// it reads the key that each client wrote last.
[[nodiscard]] LoadResult run_load(Cluster& cluster, const LoadOptions& options, Duration duration);

// Nodes 2..n as processes, node 1 here, leading every group.
class Cluster {
 public:
  Cluster(const HostOptions& options, uint32_t members);
  [[nodiscard]] Host& host() { return *host_; }
  [[nodiscard]] double cpu_seconds() const;

 private:
  // True once every node has its spare segments.
  [[nodiscard]] static bool settled(const std::string& directory, uint32_t members);

  std::vector<std::unique_ptr<Child>> children_;
  std::unique_ptr<Host> host_;
};

}  // namespace quorate::bench
