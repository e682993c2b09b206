// SPDX-License-Identifier: Apache-2.0
// Placement: chooses the nodes for a group's replicas, and its preferred leader. Pure arithmetic.
//
// Rendezvous hashing decides (each pair of group and node has a score, and a group takes the nodes
// with the highest ones), under a quota per node that makes the result even: plain rendezvous
// hashing leaves 12 groups on 5 nodes with anything from 4 to 11 replicas each. Existing replicas
// stay, unless their node leaves or has more than its quota, so that
//   1. a node that joins receives its quota, and nothing else moves;
//   2. of a node that leaves, exactly its replicas move (rarely one more has to make room);
//   3. loads differ from the weighted share by less than one, wherever that is possible at all.
// All of that holds within the limits for zones and hosts (domains.h), which come first.
// The price is that the result depends on history; all replicas of the meta group have the same
// one. See docs/decisions/placement.md.
//
// Cost: groups x nodes scores. Vectors of groups are indexed by position; the group at position i
// has number i + 1 (the meta group is placed by place_meta()).
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>
#include <vector>

#include "base/ids.h"
#include "meta/types.h"

namespace quorate::meta {

struct Candidate {
  NodeId node;
  uint32_t weight = kWeightDefault;  // not 0
  bool may_lead = true;
  Site site = {};
  size_t leader_rank = 0;  // a group is led by one of its voters with the lowest
};

struct PlacementRules {
  uint64_t seed = 0;  // of the cluster: two clusters place differently
  uint32_t replication = 3;
  std::vector<Candidate> nodes;  // sorted by node, not empty
};

using Placement = std::vector<std::vector<NodeId>>;  // by group, each sorted by node

[[nodiscard]] uint64_t placement_score(uint64_t seed, GroupId group, NodeId node);

struct Claim {
  uint32_t weight = 0;  // not 0
  uint32_t cap = 0;
  uint32_t held = 0;
};
// `total` in parts by weight, none above its cap; each part is its exact share rounded down or up.
// A claim that holds more than its share rounded down is rounded up first, then the one that lost
// most. REQUIRES: the caps add up to `total` at least.
[[nodiscard]] std::vector<uint32_t> quotas(const std::vector<Claim>& claims, uint32_t total);

// Each group gets min(replication, nodes) replicas. Those in `current` stay where they may.
[[nodiscard]] Placement place(const PlacementRules& rules, Placement current);

// One leader per group among its voters that may lead; none where there is no such voter. Those in
// `current` stay where they may; loads follow the weights as evenly as the placement allows.
[[nodiscard]] std::vector<NodeId> spread_leaders(const PlacementRules& rules,
                                                 const Placement& placement,
                                                 std::vector<NodeId> current);

// The voters of the meta group: all nodes if there are up to two, otherwise the largest odd number
// of them up to `voters_max`, or fewer if only they survive the loss of a zone or host. Those in
// `current` stay if possible. Sorted.
[[nodiscard]] std::vector<NodeId> place_meta(const PlacementRules& rules, uint32_t voters_max,
                                             const std::vector<NodeId>& current);

// Domains: the zones and hosts of the nodes, and how many replicas of one group each may have.
//
// A zone gets no more than the group can lose, and a host gets one. If there are too few zones or
// hosts for that, the limits are the smallest that can be kept, first that of the zones. A node
// without a host is a host by itself, and a host without a zone is a zone by itself.
//
// A node is a position in the list of candidates.

class Domains {
 public:
  // REQUIRES: 0 < replicas <= nodes.size().
  Domains(const std::vector<Candidate>& nodes, size_t replicas);

  [[nodiscard]] size_t in_zone_max() const { return in_zone_max_; }
  [[nodiscard]] size_t on_host_max() const { return on_host_max_; }
  // False if any choice of distinct nodes keeps the limits.
  [[nodiscard]] bool restricts() const { return restricts_; }
  // True if a group of `members` may also have `node`, which is not among them.
  [[nodiscard]] bool admits(std::span<const size_t> members, size_t node) const;

  // The replicas of `groups` groups for each node, by weight and within the limits. `held`: as for
  // quotas().
  [[nodiscard]] std::vector<uint32_t> shares(uint32_t groups,
                                             const std::vector<uint32_t>& held) const;

 private:
  using Host = std::vector<size_t>;  // its nodes
  using Zone = std::vector<Host>;

  [[nodiscard]] size_t room_of(const Host& host) const;
  [[nodiscard]] size_t room_of(const Zone& zone) const;
  [[nodiscard]] size_t room() const;

  const std::vector<Candidate>& nodes_;
  const size_t replicas_;
  std::vector<Zone> zones_;
  std::vector<size_t> zone_of_;
  std::vector<size_t> host_of_;  // within its zone
  size_t in_zone_max_ = 0;
  size_t on_host_max_ = 0;
  bool restricts_ = false;
};

}  // namespace quorate::meta
