// SPDX-License-Identifier: Apache-2.0
// Placement: chooses the nodes for a group's replicas, and its preferred leader. Pure arithmetic.
//
// Placement uses rendezvous hashing: each pair of group and node has a pseudo-random score, and a
// group takes the nodes with the highest scores. A quota per node keeps the result even; without
// it, 12 groups on 5 nodes can leave a node with anything from 4 to 11 replicas. Existing replicas
// stay unless their node leaves or exceeds its quota, so that
//   1. a joining node receives its quota, and nothing else moves;
//   2. only the replicas of a leaving node move (rarely one more has to make room);
//   3. each node's number of replicas differs from its weighted share by less than one, where that
//      is possible.
// The limits for zones and hosts (FailureDomainLimits) take precedence over these goals. The result
// depends on the previous placement, but is still deterministic: all replicas of the meta group
// start from the same previous placement. See docs/decisions/placement.md.
//
// Cost: groups x nodes scores. Vectors of groups are indexed by position; the group at position i
// has number i + 1 (the meta group is placed by choose_meta_voters()).
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>
#include <vector>

#include "base/ids.h"
#include "meta/types.h"

namespace quorate::meta {

struct CandidateNode {
  NodeId node;
  uint32_t weight = kWeightDefault;  // must not be 0
  bool may_lead = true;
  NodeLocation location = {};
  size_t leader_rank = 0;  // voters with the lowest rank are preferred as leaders
};

struct PlacementInput {
  uint64_t seed = 0;  // the cluster id, so that two clusters get different placements
  uint32_t replication = 3;
  std::vector<CandidateNode> nodes;  // sorted by node, not empty
};

using Placement = std::vector<std::vector<NodeId>>;  // by group, each sorted by node

[[nodiscard]] uint64_t placement_score(uint64_t seed, GroupId group, NodeId node);

// One of the recipients (nodes, hosts or zones) among which apportion() divides a total. `cap` is
// the maximum that the recipient may get, and `current` is how much it has now.
struct QuotaRecipient {
  uint32_t weight = 0;  // must not be 0
  uint32_t cap = 0;
  uint32_t current = 0;
};
// Divides `total` among the recipients (`recipients`) in proportion to their weights, without
// exceeding any cap. Fractional shares are rounded down or up so that the sum is `total`. To
// minimize moves, rounding up favours recipients that already hold more than their rounded-down
// share, and then those with the largest fraction. REQUIRES: the caps add up to at least `total`.
[[nodiscard]] std::vector<uint32_t> apportion(const std::vector<QuotaRecipient>& recipients,
                                              uint32_t total);

// Gives each group min(replication, nodes) replicas, and keeps those in `current` where possible.
[[nodiscard]] Placement place_replicas(const PlacementInput& input, Placement current);

// Chooses a leader for each group from its eligible voters; a group without such a voter gets no
// leader. The leaders in `current` are kept where possible. Each node leads a number of groups in
// proportion to its weight, as far as the placement of the replicas allows. That holds first
// for the groups with a keyspace, and then for all. A leader of volatile keys stays, and otherwise
// a pinned node leads, provided that it is a live voter. `rules` is empty, or has one per group.
[[nodiscard]] std::vector<NodeId> spread_leaders(const PlacementInput& input, Placement placement,
                                                 std::vector<NodeId> current,
                                                 std::span<const LeaderRule> rules = {});

// Returns the best number of voters for a group on these nodes. With one or two nodes, all vote.
// Otherwise it is the largest possible odd number up to `voters_max`, unless only a smaller odd
// number keeps a majority after the loss of a zone or host. For example, with zones of 3, 1 and 1
// nodes, three voters survive the loss of any zone, but five do not.
[[nodiscard]] size_t best_voter_count(const std::vector<CandidateNode>& nodes, uint32_t voters_max);

// Chooses best_voter_count() voters for the meta group, and returns them sorted. The voters in
// `current` are kept where possible.
[[nodiscard]] std::vector<NodeId> choose_meta_voters(const PlacementInput& input,
                                                     uint32_t voters_max,
                                                     const std::vector<NodeId>& current);

// FailureDomainLimits: the failure domains (zones and hosts), and how many replicas of one group
// each may hold.
//
// A zone may hold only a minority of a group's replicas, and a host may hold only one. If there are
// too few zones or hosts for that, the limits are raised as little as possible; keeping the zone
// limit low takes priority. A node with no configured host counts as a separate host, and a host
// with no configured zone counts as a separate zone.
//
// Nodes are identified by their position in the list of candidates.

class FailureDomainLimits {
 public:
  // `replicas` is the number of replicas per group. REQUIRES: 0 < replicas <= nodes.size().
  FailureDomainLimits(const std::vector<CandidateNode>& nodes, size_t replicas);

  [[nodiscard]] size_t per_zone_max() const { return per_zone_max_; }
  [[nodiscard]] size_t per_host_max() const { return per_host_max_; }
  // Returns true if the zone and host limits actually constrain the placement. If false, a group
  // may use any set of distinct nodes.
  [[nodiscard]] bool is_restrictive() const { return is_restrictive_; }
  // Returns true if `node` can be added to a group with these `members` without exceeding a limit.
  // `node` must not be among the members.
  [[nodiscard]] bool allows_replica(std::span<const size_t> members, size_t node) const;

  // Returns how many replicas each node should hold if there are `groups` groups. The shares follow
  // the nodes' weights, within the zone and host limits. `current_counts` is each node's current
  // number of replicas; it decides which fractional shares are rounded up (see apportion()).
  [[nodiscard]] std::vector<uint32_t> node_quotas(
      uint32_t groups, const std::vector<uint32_t>& current_counts) const;

 private:
  using Host = std::vector<size_t>;  // the indexes of the nodes on one host
  using Zone = std::vector<Host>;

  [[nodiscard]] size_t capacity_of(const Host& host) const;
  [[nodiscard]] size_t capacity_of(const Zone& zone) const;
  [[nodiscard]] size_t total_capacity() const;

  const std::vector<CandidateNode>& nodes_;
  const size_t replica_count_;
  std::vector<Zone> zones_;
  std::vector<size_t> zone_of_;
  std::vector<size_t> host_of_;  // for each node, the index of its host within its zone
  size_t per_zone_max_ = 0;
  size_t per_host_max_ = 0;
  bool is_restrictive_ = false;
};

}  // namespace quorate::meta
