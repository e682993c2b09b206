// SPDX-License-Identifier: Apache-2.0
// Router: chooses the node for each attempt of a call, from the leaders that KV.SLOTS reports
// and the health of each node. It uses no socket and no clock.
//
// Calls go only to nodes that have passed a health check and have not failed since, as long as
// there is such a node. An address that is unreachable from this host therefore gets no call.
#pragma once

#include <cstdint>
#include <vector>

#include "base/hash.h"
#include "base/parse.h"
#include "clients/cpp/reply.h"
#include "clients/http/first_node.h"

namespace quorate::wire {

// Queues, lock domains and pools are spread over all groups, whereas a keyspace may have fewer
// partitions. So the names of these objects have their own slot map, and the router numbers its
// slots after those of the keys.
inline constexpr int kFirstObjectSlot = kSlots;

class Router {
 public:
  static constexpr size_t kNodesMax = 1024;

  // How the router uses the addresses that are in a slot map, but not among its seeds.
  enum class Discovery : uint8_t {
    kAlways,
    kUnlessBalanced,  // only for failover, if the seeds are load balancers: the map names none
    kNever,
  };

  // `seeds` are the configured nodes.
  explicit Router(std::vector<Address> seeds, Discovery discovery = Discovery::kAlways);

  // Updates the slot map from a reply to KV.SLOTS. Returns false and changes nothing if the reply
  // is malformed. `first_slot` is 0 or kFirstObjectSlot.
  bool update_slots(const Reply& slots, int first_slot = 0);
  // Returns the node for an attempt: the leader of the hash slot for the first attempt, and the
  // next node in round-robin order for a retry.
  [[nodiscard]] size_t pick_node(int slot, int attempts);
  // Moves all calls from `node` to the next one, until the next slot map.
  void fail_over_from(size_t node);
  // avoid() keeps calls away from a node that has failed, until restore() reports a passed check.
  void avoid(size_t node);
  void restore(size_t node);
  // Records the cluster of a seed from its reply to KV.SLOTS, while awaits_first_node().
  void identify(size_t seed, const Reply& slots);

  // A node's number is its index here. Nodes are only appended, never removed.
  [[nodiscard]] const std::vector<Address>& nodes() const { return nodes_; }
  [[nodiscard]] bool is_healthy(size_t node) const { return health_[node] == Health::kHealthy; }
  [[nodiscard]] bool is_discovered(size_t node) const { return node >= seed_count_; }
  [[nodiscard]] bool has_healthy_node() const;
  // Returns true while calls should wait for the first checks of the seeds.
  [[nodiscard]] bool awaits_first_node() const { return !first_checks_.empty(); }

 private:
  // A discovered node stays kUnknown until it passes a check, so it is not even a last resort.
  enum class Health : uint8_t { kUnknown, kHealthy, kFailed };

  // Returns the number of a node in a slot map, or kNodesMax if its address must not be used.
  [[nodiscard]] size_t add_node(const Reply& node);
  [[nodiscard]] size_t usable_node_from(size_t node) const;
  void record_first_check(size_t node, client::FirstCheck::State state);

  std::vector<Address> nodes_;
  std::vector<Health> health_;  // by node number
  const size_t seed_count_;     // the number of configured nodes, which come first
  const Discovery discovery_;
  std::vector<client::FirstCheck> first_checks_;  // by seed; empty once they have chosen a node
  bool is_seed_in_map_ = false;
  size_t default_node_ = 0;  // for calls whose leader is unknown
  // The leader's node number by hash slot; empty until update_slots().
  std::vector<uint16_t> leaders_;
  size_t next_node_ = 0;  // in round-robin order
};

}  // namespace quorate::wire
