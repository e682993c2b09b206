// SPDX-License-Identifier: Apache-2.0
// Embedded load: closed-loop clients that run on the event loop of the leader that they write to,
// with no network or thread in between. This file also has the nodes for such a cluster.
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

// A Host is one real node with its own event loop, log files and sockets. A bench's cluster has one
// node in the bench's process, where the load runs. The others are separate processes of this
// executable ("bench node ..."). They communicate over loopback TCP.
struct HostOptions {
  uint32_t id = 1;
  uint32_t members = 3;  // the cluster has nodes 1..members; 0: a gateway without data
  uint32_t known = 3;    // nodes that the gateway knows
  uint32_t groups = 12;
  uint16_t port = 0;      // node n listens on port + n
  std::string directory;  // node n uses directory/n
  int priority = 0;
  int64_t spin_us = 200;
  int64_t snapshot_mb = 64;
  bool is_smallest = false;  // use little CPU time and long election timeouts
  uint32_t prefer = 0;       // a Child transfers leadership to this node; 0: never
  // A Cluster waits until its nodes have preallocated their spare log segments.
  bool waits_for_spares = true;
  bool places = false;  // run replica placement, as a server does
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
  // Checks the condition every millisecond. Returns false if it is not true within `limit`.
  [[nodiscard]] bool run_until(const std::function<bool()>& condition, Duration limit);
  // Like run_until(), but fails the run after kTimeoutSeconds.
  void await(std::string_view what, const std::function<bool()>& condition);
  // True if this node leads every group, and has applied its log.
  [[nodiscard]] bool leads_all();

  os::Loop loop;
  os::Clock clock;
  std::unique_ptr<os::Disk> disk;
  std::unique_ptr<os::Net> net;
  state::Registry registry;
  std::unique_ptr<node::Node> node;
  std::unique_ptr<node::Placement> placement;  // null unless HostOptions::places

 private:
  [[nodiscard]] node::Options node_options(const HostOptions& options) const;
};

// A node in a process of its own. Killed with the parent, and by the destructor.
class Child {
 public:
  explicit Child(const HostOptions& options) : options_(options) { start(); }

  void start();
  void kill() { program_.reset(); }
  // REQUIRES: the process is running.
  [[nodiscard]] double cpu_seconds() const { return program_->cpu_seconds(); }

 private:
  HostOptions options_;
  std::optional<Program> program_;
};

struct LoadOptions {
  uint32_t clients = 1;  // each has one request in flight
  size_t value_bytes = 256;
  uint32_t batch = 1;       // items of one put_many; 1: put
  uint32_t keys = 100'000;  // size of the key space; uniform distribution
  bool by_slot = true;      // route by slot; otherwise client i uses group i mod groups
};

struct LoadResult {
  uint64_t items = 0;  // keys written by acknowledged requests
  uint64_t requests = 0;
  double seconds = 0;
  double cpu_seconds = 0;      // all processes of the cluster, including the load
  uint64_t syncs = 0;          // log syncs on the node with the load
  Histogram latency;           // ns per request
  std::optional<Proof> proof;  // run_load() sets it

  [[nodiscard]] double per_second() const { return static_cast<double>(items) / seconds; }
  // p50, p99 and p99.9 in microseconds, CPU seconds per million items, syncs per item.
  [[nodiscard]] std::string note() const;
};

class Cluster;

// Fails the run if a write has failed or was rejected.
void require_done(const Status& status, std::string_view answer);

struct StoredKey {
  GroupId group;
  std::string key;
};
// Reads the keys, each of which must have this value.
[[nodiscard]] Proof find_keys(Host& host, const std::vector<StoredKey>& keys,
                              std::string_view value, state::ReadMode mode = {});

// Warms up for a fifth of `duration`, measures for `duration`, and waits for the requests in
// flight. Finally reads back the last key that each client wrote.
[[nodiscard]] LoadResult run_load(Cluster& cluster, const LoadOptions& options, Duration duration);

// Node 1 runs in this process and leads every group. Nodes 2..n are child processes.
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
