// SPDX-License-Identifier: Apache-2.0
// Host: one real node with its own loop, log files and sockets, for benches.
//
// A bench's cluster is one node in the bench's own process, where the load runs, and the others in
// processes of their own (this executable again, as "bench node ..."). All talk over loopback TCP.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "bench/common/peers.h"
#include "node/node.h"
#include "node/placement.h"
#include "os/clock.h"
#include "os/disk.h"
#include "os/loop.h"
#include "os/net.h"
#include "state/registry.h"

namespace quorate::bench {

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

}  // namespace quorate::bench
