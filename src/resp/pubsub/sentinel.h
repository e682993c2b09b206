// SPDX-License-Identifier: Apache-2.0
// Sentinel: each node answers as a Sentinel of Redis, so that the clients of a dead node find
// another one.
//
// The "master" is the leader of the default keyspace, which saves its clients a hop. Any node
// serves any command, so a mere change of leader is not announced: only the death of a node that
// was named.
#pragma once

#include <set>
#include <span>
#include <string>

#include "resp/command.h"
#include "resp/topology.h"

namespace quorate::resp {

struct Context;

class Sentinel {
 public:
  explicit Sentinel(Context& context) : context_(context) {}

  // The node for a client that asks by this name; null if this node is cut off from the majority.
  [[nodiscard]] const NodeView* master(const ClusterView& view, std::string_view name);
  // Looks for dead nodes for as long as a client subscribes to the switches.
  void watch();

 private:
  void check_failover();

  Context& context_;
  std::set<std::string, std::less<>> names_;  // that clients have asked for
  std::set<NodeId> named_;
  bool is_watching_ = false;
};

[[nodiscard]] std::span<const Row> sentinel_rows();

}  // namespace quorate::resp
