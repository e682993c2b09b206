// SPDX-License-Identifier: Apache-2.0
// Router: chooses the node for each attempt of a call, from the leaders that KV.SLOTS reports
// and the nodes that have failed. It uses no socket and no clock.
#pragma once

#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/parse.h"
#include "clients/cpp/reply.h"

namespace quorate::wire {

// Queues are spread over all groups, whereas a keyspace may have fewer partitions. So queues have
// their own slot map, and the router numbers its slots after those of the keys.
inline constexpr int kFirstQueueSlot = kSlots;

class Router {
 public:
  static constexpr size_t kNodesMax = 1024;

  // With `is_sticky`, the router is "sticky": all calls go to one node until it fails. A lock
  // session needs this, so that its lease renewals do not keep trying nodes that are down. `seeds`
  // are the configured nodes.
  explicit Router(std::vector<Address> seeds, bool is_sticky = false)
      : nodes_(std::move(seeds)), seed_count_(nodes_.size()), is_sticky_(is_sticky) {}

  // A node's number is its index here. Nodes are only appended, never removed.
  [[nodiscard]] const std::vector<Address>& nodes() const { return nodes_; }
  // Updates the slot map from a reply to KV.SLOTS. Returns false and changes nothing if the reply
  // is malformed. `first_slot` is 0 or kFirstQueueSlot.
  bool update_slots(const Reply& slots, int first_slot = 0);
  // Returns the node for an attempt: the leader of the hash slot for the first attempt, and the
  // next node in round-robin order for a retry. It is an avoided node only if all are avoided.
  [[nodiscard]] size_t pick_node(int slot, int attempts);
  // Reports that a request to `node` has failed. A sticky router (is_sticky()) that was using this
  // node switches to the next one. The order is: all configured nodes, one node learned from
  // KV.SLOTS, and then the configured nodes again. Configured nodes are preferred because a learned
  // address may be unreachable from this machine.
  void fail_over_from(size_t node);
  // avoid() keeps calls away from a node that has failed, until restore().
  void avoid(size_t node) { avoided_.insert(node); }
  void restore(size_t node) { avoided_.erase(node); }
  [[nodiscard]] const std::set<size_t>& avoided() const { return avoided_; }
  [[nodiscard]] bool is_sticky() const { return is_sticky_; }
  // Returns true if `node` is only a fallback for when the configured nodes have failed. This
  // applies to discovered nodes, in a router that sends all calls to one node (is_sticky()).
  [[nodiscard]] bool is_fallback(size_t node) const { return is_sticky_ && node >= seed_count_; }

 private:
  [[nodiscard]] size_t index_of(const Address& node);
  [[nodiscard]] bool is_usable(size_t node) const;
  [[nodiscard]] size_t next_sticky_node();

  std::vector<Address> nodes_;
  const size_t seed_count_;  // the number of configured nodes, which come first
  const bool is_sticky_;
  size_t sticky_node_ = 0;  // the node that a sticky router uses
  // The leader's node number by hash slot; empty until update_slots().
  std::vector<uint16_t> leaders_;
  size_t round_robin_counter_ = 0;
  std::set<size_t> avoided_;
};

}  // namespace quorate::wire
