// SPDX-License-Identifier: Apache-2.0
// Assigning replicas is a flow problem: groups need replicas, and nodes have quotas. Greedily
// choosing the node with the best score nearly always works. That method gets stuck if every node
// that a group could use is at its quota. A chain of moves in other groups then makes room (an
// augmenting path): node A passes a replica to B, B passes one to C, and C is below its quota. Such
// a chain exists whenever the quotas are feasible, and FailureDomainLimits::node_quotas() only
// produces feasible quotas. The chain must be as short as possible, because a longer chain could
// put too many replicas of a group into one zone or host. (Formally, the problem is a matroid
// intersection.)
#include "meta/placement.h"

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <map>
#include <string>
#include <tuple>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/prng.h"

namespace quorate::meta {
namespace {

// A counter for each ordered pair of nodes. A node is identified by its index in the node list.
class NodePairCounts {
 public:
  explicit NodePairCounts(size_t nodes) : node_count_(nodes), counts_(nodes * nodes) {}

  [[nodiscard]] uint32_t get(size_t a, size_t b) const { return counts_[a * node_count_ + b]; }
  void adjust(size_t a, size_t b, bool increment) {
    uint32_t& count = counts_[a * node_count_ + b];
    ASSERT(increment || count > 0);
    count = increment ? count + 1 : count - 1;
  }

 private:
  size_t node_count_;
  std::vector<uint32_t> counts_;
};

// Finds the shortest path from any of the `sources` to a node for which `is_target(node)` is true,
// by breadth-first search. There is an edge from a to b if `is_adjacent(a, b)` is true. Returns the
// path including both ends, or an empty vector if there is no path.
template <class IsAdjacent, class Target>
[[nodiscard]] std::vector<size_t> shortest_path(size_t nodes, const std::vector<size_t>& sources,
                                                const IsAdjacent& is_adjacent,
                                                const Target& is_target) {
  constexpr size_t kUnvisited = static_cast<size_t>(-1);
  std::vector<size_t> predecessor(nodes, kUnvisited);
  std::vector<size_t> queue = sources;
  for (const size_t source : sources) {
    predecessor[source] = source;
  }
  for (size_t next = 0; next < queue.size(); ++next) {
    const size_t node = queue[next];
    if (is_target(node)) {
      std::vector<size_t> path{node};
      while (predecessor[path.back()] != path.back()) {
        path.push_back(predecessor[path.back()]);
      }
      return {path.rbegin(), path.rend()};
    }
    for (size_t other = 0; other < nodes; ++other) {
      if (predecessor[other] == kUnvisited && is_adjacent(node, other)) {
        predecessor[other] = node;
        queue.push_back(other);
      }
    }
  }
  return {};
}

GroupId group_at(size_t position) { return GroupId(static_cast<uint32_t>(position) + 1); }

size_t position_of(const std::vector<CandidateNode>& nodes, NodeId node) {
  const auto at = std::lower_bound(
      nodes.begin(), nodes.end(), node,
      [](const CandidateNode& candidate, NodeId wanted) { return candidate.node < wanted; });
  if (at != nodes.end() && at->node == node) {
    return static_cast<size_t>(at - nodes.begin());
  }
  return nodes.size();
}

// The state of one call of place_replicas(). Here a node is identified by its index in rules.nodes.
class ReplicaPlacer {
 public:
  ReplicaPlacer(const PlacementInput& input, Placement current)
      : input_(input),
        node_count_(input.nodes.size()),
        replica_count_(std::min<size_t>(input.replication, node_count_)),
        domains_(input.nodes, replica_count_),
        groups_(current.size()),
        load_(node_count_),
        shared_groups_(node_count_) {
    for (size_t group = 0; group < groups_.size(); ++group) {
      for (const NodeId replica : current[group]) {
        if (const size_t node = position_of(input.nodes, replica); node < node_count_) {
          add_replica(group, node);
        }
      }
    }
    set_quotas();
  }

  Placement run() {
    remove_surplus_replicas();
    set_quotas();
    add_missing_replicas();
    rebalance_by_score();
    rebalance_by_paths();
    for (auto& group : groups_) {
      ASSERT(group.size() == replica_count_);
      std::ranges::sort(group);
    }
    return std::move(groups_);
  }

 private:
  [[nodiscard]] uint64_t score(size_t group, size_t node) const {
    return placement_score(input_.seed, group_at(group), input_.nodes[node].node);
  }
  [[nodiscard]] bool has_replica(size_t group, size_t node) const {
    return contains(groups_[group], input_.nodes[node].node);
  }
  [[nodiscard]] int64_t excess(size_t node) const {
    return static_cast<int64_t>(load_[node]) - static_cast<int64_t>(quota_[node]);
  }

  // Returns true if the group respects the zone and host limits after its replica moves from
  // `donor` to `node`. Pass the same node twice to check an existing replica. To check an
  // additional replica, pass nodes_ (which means "no node") as `donor`.
  [[nodiscard]] bool allows_replica(size_t group, size_t node, size_t donor) const {
    if (!domains_.is_restrictive()) {
      return true;
    }
    std::vector<size_t> others;
    for (const NodeId replica : groups_[group]) {
      others.push_back(position_of(input_.nodes, replica));
    }
    std::erase(others, donor);
    return domains_.allows_replica(others, node);
  }
  [[nodiscard]] bool can_add_replica(size_t group, size_t node) const {
    return !has_replica(group, node) && allows_replica(group, node, node_count_);
  }
  [[nodiscard]] bool can_move_replica(size_t group, size_t donor, size_t recipient) const {
    return has_replica(group, donor) && !has_replica(group, recipient) &&
           allows_replica(group, recipient, donor);
  }
  [[nodiscard]] bool can_move_any_replica(size_t donor, size_t recipient) const {
    for (size_t group = 0; domains_.is_restrictive() && group < groups_.size(); ++group) {
      if (can_move_replica(group, donor, recipient)) {
        return true;
      }
    }
    return !domains_.is_restrictive() && load_[donor] > shared_groups_.get(donor, recipient);
  }

  void set_quotas() { quota_ = domains_.node_quotas(static_cast<uint32_t>(groups_.size()), load_); }

  void add_replica(size_t group, size_t node) {
    update_pair_counts(group, node, true);
    groups_[group].push_back(input_.nodes[node].node);
    ++load_[node];
  }

  void remove_replica(size_t group, size_t node) {
    const size_t erased = std::erase(groups_[group], input_.nodes[node].node);
    ASSERT(erased == 1);
    update_pair_counts(group, node, false);
    --load_[node];
  }

  void update_pair_counts(size_t group, size_t node, bool increment) {
    for (const NodeId replica : groups_[group]) {
      const size_t other = position_of(input_.nodes, replica);
      shared_groups_.adjust(node, other, increment);
      shared_groups_.adjust(other, node, increment);
    }
  }

  void remove_surplus_replicas() {
    for (size_t group = 0; group < groups_.size(); ++group) {
      for (size_t node = find_surplus_replica(group); node < node_count_;
           node = find_surplus_replica(group)) {
        remove_replica(group, node);
      }
    }
  }

  // Returns the node that should give up its replica of the group, or nodes_ ("no node") if no
  // replica has to go. Replicas that violate a zone or host limit go first, then those on the most
  // loaded nodes, and then those with the lowest rendezvous hash score.
  [[nodiscard]] size_t find_surplus_replica(size_t group) const {
    size_t victim = node_count_;
    std::tuple<bool, int64_t, uint64_t> worst;
    for (const NodeId replica : groups_[group]) {
      const size_t node = position_of(input_.nodes, replica);
      const bool violates_limits = !allows_replica(group, node, node);
      const std::tuple rank(violates_limits, excess(node), ~score(group, node));
      if ((violates_limits || groups_[group].size() > replica_count_) &&
          (victim == node_count_ || rank > worst)) {
        victim = node;
        worst = rank;
      }
    }
    return victim;
  }

  void add_missing_replicas() {
    for (size_t group = 0; group < groups_.size(); ++group) {
      while (groups_[group].size() < replica_count_) {
        size_t best = node_count_;
        for (size_t node = 0; node < node_count_; ++node) {
          if (excess(node) < 0 && can_add_replica(group, node) &&
              (best == node_count_ || score(group, node) > score(group, best))) {
            best = node;
          }
        }
        add_replica(group, best == node_count_ ? free_up_node(group) : best);
      }
    }
  }

  // Called if every node that could take a replica of this group already has its fair share of
  // replicas (its quota). Moves another group's replica off one of those nodes, and returns that
  // node.
  size_t free_up_node(size_t group) {
    std::vector<size_t> eligible_nodes;
    for (size_t node = 0; node < node_count_; ++node) {
      if (can_add_replica(group, node)) {
        eligible_nodes.push_back(node);
      }
    }
    return shift_along_path(eligible_nodes);
  }

  // Moves replicas from nodes that are above their quota to nodes that are below it. A receiving
  // node prefers the groups for which it has the highest rendezvous hash score.
  void rebalance_by_score() {
    for (size_t recipient = 0; recipient < node_count_; ++recipient) {
      if (excess(recipient) >= 0) {
        continue;
      }
      std::vector<std::pair<uint64_t, size_t>> scored_groups;
      for (size_t group = 0; group < groups_.size(); ++group) {
        if (busiest_donor(group, recipient) < node_count_) {
          scored_groups.emplace_back(score(group, recipient), group);
        }
      }
      std::sort(scored_groups.rbegin(), scored_groups.rend());
      for (const auto& [unused, group] : scored_groups) {
        const size_t donor = busiest_donor(group, recipient);
        if (excess(recipient) < 0 && donor < node_count_) {
          remove_replica(group, donor);
          add_replica(group, recipient);
        }
      }
    }
  }

  // Chooses which member of the group should hand its replica to the node `recipient`. Of the
  // members that `recipient` may replace, it picks the one that exceeds its quota the most. Returns
  // nodes_ ("no node") if no member qualifies.
  [[nodiscard]] size_t busiest_donor(size_t group, size_t recipient) const {
    size_t found = node_count_;
    for (const NodeId replica : groups_[group]) {
      const size_t node = position_of(input_.nodes, replica);
      if (excess(node) > 0 && can_move_replica(group, node, recipient) &&
          (found == node_count_ || excess(node) > excess(found))) {
        found = node;
      }
    }
    return found;
  }

  void rebalance_by_paths() {
    for (size_t node = 0; node < node_count_; ++node) {
      while (excess(node) > 0) {
        shift_along_path({node});
      }
    }
  }

  // Reduces the load of one node in `sources` by one replica, and returns that node. This may take
  // a chain of moves: A passes a replica to B, B passes another to C, and C was below its quota.
  size_t shift_along_path(const std::vector<size_t>& sources) {
    const std::vector<size_t> path = shortest_path(
        node_count_, sources, [this](size_t a, size_t b) { return can_move_any_replica(a, b); },
        [this](size_t node) { return excess(node) < 0; });
    ASSERT(path.size() >= 2, "no sequence of moves leads to a node that is below its quota");
    for (size_t step = path.size() - 1; step > 0; --step) {
      move_one_replica(path[step - 1], path[step]);
    }
    return path.front();
  }

  void move_one_replica(size_t donor, size_t recipient) {
    size_t best = groups_.size();
    for (size_t group = 0; group < groups_.size(); ++group) {
      if (can_move_replica(group, donor, recipient) &&
          (best == groups_.size() || score(group, recipient) > score(best, recipient))) {
        best = group;
      }
    }
    ASSERT(best < groups_.size());
    remove_replica(best, donor);
    add_replica(best, recipient);
  }

  const PlacementInput& input_;
  const size_t node_count_;
  const size_t replica_count_;
  const FailureDomainLimits domains_;
  Placement groups_;
  std::vector<uint32_t> load_;
  std::vector<uint32_t> quota_;
  NodePairCounts shared_groups_;  // for each pair of nodes, the number of groups that contain both
};

// Implements spread_leaders(), which balances the leaders across the nodes. A group's leader is
// chosen among its voters that have `may_lead` set and, of those, the lowest `leader_rank`.
class LeaderBalancer {
 public:
  LeaderBalancer(const PlacementInput& input, const Placement& placement,
                 const std::vector<NodeId>& current)
      : input_(input),
        node_count_(input.nodes.size()),
        candidates_(placement.size()),
        leader_(placement.size(), node_count_),
        load_(node_count_),
        transferable_(node_count_) {
    for (size_t group = 0; group < placement.size(); ++group) {
      candidates_[group] = leader_candidates(placement[group]);
      if (group < current.size()) {
        const size_t node = position_of(input.nodes, current[group]);
        const auto& candidates = candidates_[group];
        if (std::ranges::contains(candidates, node)) {
          assign_leader(group, node);
        }
      }
    }
    set_quotas();
  }

  std::vector<NodeId> run() {
    for (size_t group = 0; group < candidates_.size(); ++group) {
      if (leader_[group] == node_count_ && !candidates_[group].empty()) {
        assign_leader(group, best_candidate(group));
      }
    }
    rebalance_by_score();
    rebalance_by_paths();
    while (swap_quotas()) {
      rebalance_by_paths();
    }
    std::vector<NodeId> leaders(leader_.size());
    for (size_t group = 0; group < leaders.size(); ++group) {
      if (leader_[group] == node_count_) {
        leaders[group] = NodeId();
      } else {
        leaders[group] = input_.nodes[leader_[group]].node;
      }
    }
    return leaders;
  }

 private:
  [[nodiscard]] uint64_t score(size_t group, size_t node) const {
    return placement_score(~input_.seed, group_at(group), input_.nodes[node].node);
  }
  [[nodiscard]] int64_t excess(size_t node) const {
    return static_cast<int64_t>(load_[node]) - static_cast<int64_t>(quota_[node]);
  }
  [[nodiscard]] std::vector<size_t> leader_candidates(const std::vector<NodeId>& replicas) const {
    std::vector<size_t> candidates;
    size_t rank = SIZE_MAX;
    for (const NodeId replica : replicas) {
      const size_t node = position_of(input_.nodes, replica);
      if (node < node_count_ && input_.nodes[node].may_lead) {
        candidates.push_back(node);
        rank = std::min(rank, input_.nodes[node].leader_rank);
      }
    }
    std::erase_if(candidates, [&](size_t node) { return input_.nodes[node].leader_rank > rank; });
    return candidates;
  }
  // True if moving one leader from `donor` to `recipient` makes their loads more equal.
  [[nodiscard]] bool improves_balance(size_t donor, size_t recipient) const {
    return excess(donor) > excess(recipient) + 1;
  }

  void set_quotas() {
    quota_.assign(node_count_, 0);
    const auto leader_count = static_cast<uint32_t>(
        std::ranges::count_if(candidates_, [](const auto& c) { return !c.empty(); }));
    std::vector<size_t> leaders;
    std::vector<QuotaRecipient> recipients;
    for (size_t node = 0; node < node_count_; ++node) {
      if (input_.nodes[node].may_lead) {
        leaders.push_back(node);
        recipients.push_back({input_.nodes[node].weight, leader_count, load_[node]});
      }
    }
    const std::vector<uint32_t> quotas = apportion(recipients, leader_count);
    for (size_t i = 0; i < leaders.size(); ++i) {
      quota_[leaders[i]] = quotas[i];
    }
  }

  void assign_leader(size_t group, size_t node) {
    if (const size_t old = leader_[group]; old < node_count_) {
      --load_[old];
      for (const size_t candidate : candidates_[group]) {
        transferable_.adjust(old, candidate, false);
      }
    }
    leader_[group] = node;
    ++load_[node];
    for (const size_t candidate : candidates_[group]) {
      transferable_.adjust(node, candidate, true);
    }
  }

  [[nodiscard]] size_t best_candidate(size_t group) const {
    const auto rank = [this, group](size_t node) {
      return std::tuple(std::min<int64_t>(-excess(node), 1), score(group, node));
    };
    const auto& candidates = candidates_[group];
    return *std::max_element(candidates.begin(), candidates.end(),
                             [&](size_t a, size_t b) { return rank(a) < rank(b); });
  }

  void rebalance_by_score() {
    for (size_t recipient = 0; recipient < node_count_; ++recipient) {
      if (excess(recipient) >= 0) {
        continue;
      }
      std::vector<std::pair<uint64_t, size_t>> scored_groups;
      for (size_t group = 0; group < candidates_.size(); ++group) {
        const auto& candidates = candidates_[group];
        if (std::ranges::contains(candidates, recipient)) {
          scored_groups.emplace_back(score(group, recipient), group);
        }
      }
      std::sort(scored_groups.rbegin(), scored_groups.rend());
      for (const auto& [unused, group] : scored_groups) {
        if (excess(recipient) < 0 && excess(leader_[group]) > 0) {
          assign_leader(group, recipient);
        }
      }
    }
  }

  // Brings each node closer to its quota (its fair number of leaders) with chains of leadership
  // transfers: A passes a group to B, and B passes another to C. Every chain reduces the imbalance,
  // so the loop ends even if weights or dead nodes make the quotas impossible to meet.
  void rebalance_by_paths() {
    for (bool changed = true; changed;) {
      changed = false;
      for (size_t donor = 0; donor < node_count_; ++donor) {
        const std::vector<size_t> path = shortest_path(
            node_count_, {donor},
            [this](size_t a, size_t b) { return transferable_.get(a, b) > 0; },
            [this, donor](size_t node) { return improves_balance(donor, node); });
        for (size_t step = path.size(); step > 1; --step) {
          transfer_one_leader(path[step - 2], path[step - 1]);
          changed = true;
        }
      }
    }
  }

  // Fixes an imbalance that the rounding of quotas can leave: a node leads at least two groups more
  // than another node of equal weight. Looks for a chain of leadership transfers from the busier
  // node to the other. If there is such a chain, makes the transfers, swaps the two nodes' quotas,
  // and returns true.
  [[nodiscard]] bool swap_quotas() {
    for (size_t donor = 0; donor < node_count_; ++donor) {
      const std::vector<size_t> path = shortest_path(
          node_count_, {donor}, [this](size_t a, size_t b) { return transferable_.get(a, b) > 0; },
          [this, donor](size_t node) {
            return input_.nodes[node].weight == input_.nodes[donor].weight &&
                   load_[donor] > load_[node] + 1;
          });
      if (!path.empty()) {
        std::swap(quota_[donor], quota_[path.back()]);
        for (size_t step = path.size(); step > 1; --step) {
          transfer_one_leader(path[step - 2], path[step - 1]);
        }
        return true;
      }
    }
    return false;
  }

  void transfer_one_leader(size_t donor, size_t recipient) {
    size_t best = candidates_.size();
    for (size_t group = 0; group < candidates_.size(); ++group) {
      const auto& candidates = candidates_[group];
      if (leader_[group] == donor && std::ranges::contains(candidates, recipient) &&
          (best == candidates_.size() || score(group, recipient) > score(best, recipient))) {
        best = group;
      }
    }
    ASSERT(best < candidates_.size());
    assign_leader(best, recipient);
  }

  const PlacementInput& input_;
  const size_t node_count_;
  std::vector<std::vector<size_t>> candidates_;
  std::vector<size_t> leader_;  // the leader of each group, or nodes_ if it has none
  std::vector<uint32_t> load_;
  std::vector<uint32_t> quota_;
  // For each pair (a, b), the number of groups that a leads and b could lead.
  NodePairCounts transferable_;
};

}  // namespace

size_t best_voter_count(const std::vector<CandidateNode>& nodes, uint32_t voters_max) {
  const auto tolerates_domain_loss = [&nodes](size_t voters) {
    const FailureDomainLimits domains(nodes, voters);
    return std::pair(2 * domains.per_zone_max() < voters, 2 * domains.per_host_max() < voters);
  };
  size_t best = std::min<size_t>(nodes.size(), voters_max);
  if (best > 2 && best % 2 == 0) {
    --best;
  }
  for (size_t fewer = best; fewer >= 5;) {
    fewer -= 2;
    if (tolerates_domain_loss(fewer) > tolerates_domain_loss(best)) {
      best = fewer;
    }
  }
  return best;
}

uint64_t placement_score(uint64_t seed, GroupId group, NodeId node) {
  return mix64(mix64(seed ^ mix64(group.value())) ^ node.value());
}

std::vector<uint32_t> apportion(const std::vector<QuotaRecipient>& recipients, uint32_t total) {
  std::vector<uint32_t> quotas(recipients.size(), 0);
  std::vector<size_t> uncapped;
  uint64_t total_weight = 0;
  for (size_t i = 0; i < recipients.size(); ++i) {
    ASSERT(recipients[i].weight > 0);
    uncapped.push_back(i);
    total_weight += recipients[i].weight;
  }
  // If a recipient's proportional share reaches its cap, it gets exactly the cap. That leaves more
  // for the other recipients, which may then reach their caps too, so repeat until nothing changes.
  for (bool changed = true; changed;) {
    changed = false;
    for (auto at = uncapped.begin(); at != uncapped.end();) {
      const QuotaRecipient& recipient = recipients[*at];
      if (uint64_t{total} * recipient.weight >= uint64_t{recipient.cap} * total_weight) {
        quotas[*at] = recipient.cap;
        total -= recipient.cap;
        total_weight -= recipient.weight;
        at = uncapped.erase(at);
        changed = true;
      } else {
        ++at;
      }
    }
  }
  struct QuotaRemainder {
    bool is_above_floor;
    uint64_t fraction;  // the fraction lost by rounding down, in units of 1/`weight`
    size_t recipient_index;
  };
  std::vector<QuotaRemainder> remainders;
  uint32_t remaining = total;
  for (const size_t i : uncapped) {
    const uint64_t share = uint64_t{total} * recipients[i].weight;
    quotas[i] = static_cast<uint32_t>(share / total_weight);
    remaining -= quotas[i];
    if (share % total_weight != 0) {
      remainders.push_back({recipients[i].current > quotas[i], share % total_weight, i});
    }
  }
  std::stable_sort(remainders.begin(), remainders.end(), [](const auto& a, const auto& b) {
    return std::tuple(a.is_above_floor, a.fraction) > std::tuple(b.is_above_floor, b.fraction);
  });
  ASSERT(remaining <= remainders.size());
  for (size_t i = 0; i < remaining; ++i) {
    ++quotas[remainders[i].recipient_index];
  }
  return quotas;
}

Placement place_replicas(const PlacementInput& input, Placement current) {
  ASSERT(!input.nodes.empty() && input.replication > 0);
  return ReplicaPlacer(input, std::move(current)).run();
}

std::vector<NodeId> spread_leaders(const PlacementInput& input, Placement placement,
                                   std::vector<NodeId> current, std::span<const LeaderRule> rules) {
  // A group's leader is fixed by hiding its other voters from the balancer.
  Placement used(placement.size());
  for (size_t group = 0; group < rules.size(); ++group) {
    for (const NodeId node : {rules[group].use.volatile_leader, rules[group].pinned}) {
      if (contains(placement[group], node) &&
          input.nodes[position_of(input.nodes, node)].may_lead) {
        placement[group] = {node};
      }
    }
    if (rules[group].use.has_keyspace) {
      used[group] = placement[group];
    }
  }
  const std::vector<NodeId> leaders = LeaderBalancer(input, used, current).run();
  for (size_t group = 0; group < leaders.size(); ++group) {
    if (!leaders[group].none()) {
      placement[group] = {leaders[group]};
    }
  }
  return LeaderBalancer(input, placement, current).run();
}

std::vector<NodeId> choose_meta_voters(const PlacementInput& input, uint32_t voters_max,
                                       const std::vector<NodeId>& current) {
  ASSERT(!input.nodes.empty() && voters_max > 0);
  std::vector<CandidateNode> ranked = input.nodes;
  std::stable_sort(ranked.begin(), ranked.end(),
                   [&](const CandidateNode& a, const CandidateNode& b) {
                     return std::tuple(contains(current, a.node), a.may_lead,
                                       placement_score(input.seed, kMetaGroup, a.node)) >
                            std::tuple(contains(current, b.node), b.may_lead,
                                       placement_score(input.seed, kMetaGroup, b.node));
                   });
  const size_t voter_count = best_voter_count(ranked, voters_max);
  const FailureDomainLimits domains(ranked, voter_count);
  std::vector<size_t> chosen;
  std::vector<NodeId> voters;
  for (size_t node = 0; voters.size() < voter_count; ++node) {
    if (domains.allows_replica(chosen, node)) {
      chosen.push_back(node);
      voters.push_back(ranked[node].node);
    }
  }
  std::ranges::sort(voters);
  return voters;
}

FailureDomainLimits::FailureDomainLimits(const std::vector<CandidateNode>& nodes, size_t replicas)
    : nodes_(nodes), replica_count_(replicas) {
  ASSERT(replicas > 0 && replicas <= nodes.size());
  std::map<NodeLocation, size_t> zones;
  std::map<NodeLocation, size_t> hosts;
  for (size_t node = 0; node < nodes.size(); ++node) {
    const NodeLocation& location = nodes[node].location;
    const NodeLocation zone =
        location.zone.empty() ? location : NodeLocation{.zone = location.zone};
    if (zone == NodeLocation()) {
      zone_of_.push_back(zones_.size());
    } else {
      zone_of_.push_back(zones.try_emplace(zone, zones_.size()).first->second);
    }
    zones_.resize(std::max(zones_.size(), zone_of_.back() + 1));
    Zone& zone_hosts = zones_[zone_of_.back()];
    if (location.host.empty()) {
      host_of_.push_back(zone_hosts.size());
    } else {
      host_of_.push_back(hosts.try_emplace(location, zone_hosts.size()).first->second);
    }
    zone_hosts.resize(std::max(zone_hosts.size(), host_of_.back() + 1));
    zone_hosts[host_of_.back()].push_back(node);
  }
  per_host_max_ = replicas;
  for (per_zone_max_ = std::max<size_t>((replicas - 1) / 2, 1); total_capacity() < replicas;) {
    ++per_zone_max_;
  }
  for (per_host_max_ = 1; total_capacity() < replicas;) {
    ++per_host_max_;
  }
  for (const Zone& zone : zones_) {
    size_t size = 0;
    for (const Host& host : zone) {
      size += host.size();
      is_restrictive_ = is_restrictive_ || std::min(host.size(), replicas) > per_host_max_;
    }
    is_restrictive_ = is_restrictive_ || std::min(size, replicas) > per_zone_max_;
  }
}

bool FailureDomainLimits::allows_replica(std::span<const size_t> members, size_t node) const {
  size_t in_zone = 0;
  size_t on_host = 0;
  for (const size_t member : members) {
    if (zone_of_[member] == zone_of_[node]) {
      ++in_zone;
      if (host_of_[member] == host_of_[node]) {
        ++on_host;
      }
    }
  }
  return in_zone < per_zone_max_ && on_host < per_host_max_;
}

// Returns each node's quota: the number of replicas that it should hold. Distributes the replicas
// top-down: first among the zones, then among the hosts of each zone, and then among the nodes of
// each host. No zone or host gets more than its limit allows, which guarantees that a placement
// with these quotas exists.
std::vector<uint32_t> FailureDomainLimits::node_quotas(
    uint32_t groups, const std::vector<uint32_t>& current_counts) const {
  const auto recipient_of = [&](const Zone& hosts, size_t capacity) {
    QuotaRecipient recipient{
        .weight = 0, .cap = groups * static_cast<uint32_t>(capacity), .current = 0};
    for (const Host& host : hosts) {
      for (const size_t node : host) {
        recipient.weight += nodes_[node].weight;
        recipient.current += current_counts[node];
      }
    }
    return recipient;
  };
  const auto divide = [](const auto& parts, uint32_t total, const auto& make_recipient) {
    std::vector<QuotaRecipient> recipients;
    for (const auto& part : parts) {
      recipients.push_back(make_recipient(part));
    }
    return apportion(recipients, total);
  };
  std::vector<uint32_t> result(nodes_.size());
  const auto zone_quotas =
      divide(zones_, groups * static_cast<uint32_t>(replica_count_),
             [&](const Zone& zone) { return recipient_of(zone, capacity_of(zone)); });
  for (size_t z = 0; z < zones_.size(); ++z) {
    const auto host_quotas = divide(zones_[z], zone_quotas[z], [&](const Host& host) {
      return recipient_of({host}, capacity_of(host));
    });
    for (size_t h = 0; h < host_quotas.size(); ++h) {
      const Host& host = zones_[z][h];
      const auto node_quotas = divide(host, host_quotas[h], [&](size_t node) {
        return QuotaRecipient{nodes_[node].weight, groups, current_counts[node]};
      });
      for (size_t n = 0; n < host.size(); ++n) {
        result[host[n]] = node_quotas[n];
      }
    }
  }
  return result;
}

size_t FailureDomainLimits::capacity_of(const Host& host) const {
  return std::min(host.size(), per_host_max_);
}

size_t FailureDomainLimits::capacity_of(const Zone& zone) const {
  size_t sum = 0;
  for (const Host& host : zone) {
    sum += capacity_of(host);
  }
  return std::min(sum, per_zone_max_);
}

size_t FailureDomainLimits::total_capacity() const {
  size_t sum = 0;
  for (const Zone& zone : zones_) {
    sum += capacity_of(zone);
  }
  return sum;
}

}  // namespace quorate::meta
