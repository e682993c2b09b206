// SPDX-License-Identifier: Apache-2.0
// Assigning replicas is a flow problem: groups need replicas, and nodes have quotas. Greedily
// choosing the node with the best score nearly always works. That method gets stuck if every node
// that a group could use is at its quota. A chain of moves in other groups then makes room (an
// augmenting path): node A passes a replica to B, B passes one to C, and C is below its quota. Such
// a chain exists whenever the quotas are feasible, and FailureDomainLimits::shares() only produces
// feasible quotas. The chain must be as short as possible, because a longer chain could put too
// many replicas of a group into one zone or host. (Formally, the problem is a matroid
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
  explicit NodePairCounts(size_t nodes) : nodes_(nodes), counts_(nodes * nodes) {}

  [[nodiscard]] uint32_t of(size_t a, size_t b) const { return counts_[a * nodes_ + b]; }
  void add(size_t a, size_t b, bool more) {
    uint32_t& count = counts_[a * nodes_ + b];
    ASSERT(more || count > 0);
    count = more ? count + 1 : count - 1;
  }

 private:
  size_t nodes_;
  std::vector<uint32_t> counts_;
};

// Finds the shortest path from any of the `sources` to a node for which `target(node)` is true, by
// breadth-first search. There is an edge from a to b if `joined(a, b)` is true. Returns the path
// including both ends, or an empty vector if there is no path.
template <class Joined, class Target>
[[nodiscard]] std::vector<size_t> shortest_path(size_t nodes, const std::vector<size_t>& sources,
                                                const Joined& joined, const Target& target) {
  constexpr size_t kUnseen = static_cast<size_t>(-1);
  std::vector<size_t> from(nodes, kUnseen);
  std::vector<size_t> queue = sources;
  for (const size_t source : sources) {
    from[source] = source;
  }
  for (size_t next = 0; next < queue.size(); ++next) {
    const size_t node = queue[next];
    if (target(node)) {
      std::vector<size_t> path{node};
      while (from[path.back()] != path.back()) {
        path.push_back(from[path.back()]);
      }
      return {path.rbegin(), path.rend()};
    }
    for (size_t other = 0; other < nodes; ++other) {
      if (from[other] == kUnseen && joined(node, other)) {
        from[other] = node;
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

// The state of one call of place(). Here a node is identified by its index in rules.nodes.
class ReplicaPlacer {
 public:
  ReplicaPlacer(const PlacementInput& rules, Placement current)
      : rules_(rules),
        nodes_(rules.nodes.size()),
        replicas_(std::min<size_t>(rules.replication, nodes_)),
        domains_(rules.nodes, replicas_),
        groups_(current.size()),
        load_(nodes_),
        together_(nodes_) {
    for (size_t group = 0; group < groups_.size(); ++group) {
      for (const NodeId replica : current[group]) {
        if (const size_t node = position_of(rules.nodes, replica); node < nodes_) {
          enter(group, node);
        }
      }
    }
    set_quotas();
  }

  Placement run() {
    trim();
    set_quotas();
    fill();
    take_by_score();
    take_by_paths();
    for (auto& group : groups_) {
      ASSERT(group.size() == replicas_);
      std::sort(group.begin(), group.end());
    }
    return std::move(groups_);
  }

 private:
  [[nodiscard]] uint64_t score(size_t group, size_t node) const {
    return placement_score(rules_.seed, group_at(group), rules_.nodes[node].node);
  }
  [[nodiscard]] bool holds(size_t group, size_t node) const {
    return contains(groups_[group], rules_.nodes[node].node);
  }
  [[nodiscard]] int64_t excess(size_t node) const {
    return static_cast<int64_t>(load_[node]) - static_cast<int64_t>(quota_[node]);
  }

  // Returns true if the group respects the zone and host limits after its replica moves from
  // `donor` to `node`. Pass the same node twice to check an existing replica. To check an
  // additional replica, pass nodes_ (which means "no node") as `donor`.
  [[nodiscard]] bool admits(size_t group, size_t node, size_t donor) const {
    if (!domains_.restricts()) {
      return true;
    }
    std::vector<size_t> others;
    for (const NodeId replica : groups_[group]) {
      others.push_back(position_of(rules_.nodes, replica));
    }
    std::erase(others, donor);
    return domains_.admits(others, node);
  }
  [[nodiscard]] bool may_enter(size_t group, size_t node) const {
    return !holds(group, node) && admits(group, node, nodes_);
  }
  [[nodiscard]] bool may_move(size_t group, size_t donor, size_t taker) const {
    return holds(group, donor) && !holds(group, taker) && admits(group, taker, donor);
  }
  [[nodiscard]] bool may_give(size_t donor, size_t taker) const {
    for (size_t group = 0; domains_.restricts() && group < groups_.size(); ++group) {
      if (may_move(group, donor, taker)) {
        return true;
      }
    }
    return !domains_.restricts() && load_[donor] > together_.of(donor, taker);
  }

  void set_quotas() { quota_ = domains_.shares(static_cast<uint32_t>(groups_.size()), load_); }

  void enter(size_t group, size_t node) {
    count_replica_pairs(group, node, true);
    groups_[group].push_back(rules_.nodes[node].node);
    ++load_[node];
  }

  void leave(size_t group, size_t node) {
    const size_t erased = std::erase(groups_[group], rules_.nodes[node].node);
    ASSERT(erased == 1);
    count_replica_pairs(group, node, false);
    --load_[node];
  }

  void count_replica_pairs(size_t group, size_t node, bool more) {
    for (const NodeId replica : groups_[group]) {
      const size_t other = position_of(rules_.nodes, replica);
      together_.add(node, other, more);
      together_.add(other, node, more);
    }
  }

  void trim() {
    for (size_t group = 0; group < groups_.size(); ++group) {
      for (size_t node = surplus_of(group); node < nodes_; node = surplus_of(group)) {
        leave(group, node);
      }
    }
  }

  // Returns the node that should give up its replica of the group, or nodes_ ("no node") if no
  // replica has to go. Replicas that violate a zone or host limit go first, then those on the most
  // loaded nodes, and then those with the lowest rendezvous hash score.
  [[nodiscard]] size_t surplus_of(size_t group) const {
    size_t victim = nodes_;
    std::tuple<bool, int64_t, uint64_t> worst;
    for (const NodeId replica : groups_[group]) {
      const size_t node = position_of(rules_.nodes, replica);
      const bool is_crowded = !admits(group, node, node);
      const std::tuple rank(is_crowded, excess(node), ~score(group, node));
      if ((is_crowded || groups_[group].size() > replicas_) && (victim == nodes_ || rank > worst)) {
        victim = node;
        worst = rank;
      }
    }
    return victim;
  }

  void fill() {
    for (size_t group = 0; group < groups_.size(); ++group) {
      while (groups_[group].size() < replicas_) {
        size_t best = nodes_;
        for (size_t node = 0; node < nodes_; ++node) {
          if (excess(node) < 0 && may_enter(group, node) &&
              (best == nodes_ || score(group, node) > score(group, best))) {
            best = node;
          }
        }
        enter(group, best == nodes_ ? make_room(group) : best);
      }
    }
  }

  // Called if every node that could take a replica of this group already has its fair share of
  // replicas (its quota). Moves another group's replica off one of those nodes, and returns that
  // node.
  size_t make_room(size_t group) {
    std::vector<size_t> outside;
    for (size_t node = 0; node < nodes_; ++node) {
      if (may_enter(group, node)) {
        outside.push_back(node);
      }
    }
    return shift_from(outside);
  }

  // Moves replicas from nodes that are above their quota to nodes that are below it. A receiving
  // node prefers the groups for which it has the highest rendezvous hash score.
  void take_by_score() {
    for (size_t taker = 0; taker < nodes_; ++taker) {
      if (excess(taker) >= 0) {
        continue;
      }
      std::vector<std::pair<uint64_t, size_t>> offers;
      for (size_t group = 0; group < groups_.size(); ++group) {
        if (fullest(group, taker) < nodes_) {
          offers.emplace_back(score(group, taker), group);
        }
      }
      std::sort(offers.rbegin(), offers.rend());
      for (const auto& [unused, group] : offers) {
        const size_t donor = fullest(group, taker);
        if (excess(taker) < 0 && donor < nodes_) {
          leave(group, donor);
          enter(group, taker);
        }
      }
    }
  }

  // Chooses which member of the group should hand its replica to the node `taker`. Of the members
  // that `taker` may replace, it picks the one that exceeds its quota the most. Returns nodes_ ("no
  // node") if no member qualifies.
  [[nodiscard]] size_t fullest(size_t group, size_t taker) const {
    size_t found = nodes_;
    for (const NodeId replica : groups_[group]) {
      const size_t node = position_of(rules_.nodes, replica);
      if (excess(node) > 0 && may_move(group, node, taker) &&
          (found == nodes_ || excess(node) > excess(found))) {
        found = node;
      }
    }
    return found;
  }

  void take_by_paths() {
    for (size_t node = 0; node < nodes_; ++node) {
      while (excess(node) > 0) {
        shift_from({node});
      }
    }
  }

  // Reduces the load of one node in `sources` by one replica, and returns that node. This may take
  // a chain of moves: A passes a replica to B, B passes another to C, and C was below its quota.
  size_t shift_from(const std::vector<size_t>& sources) {
    const std::vector<size_t> path = shortest_path(
        nodes_, sources, [this](size_t a, size_t b) { return may_give(a, b); },
        [this](size_t node) { return excess(node) < 0; });
    ASSERT(path.size() >= 2, "no sequence of moves leads to a node that is below its quota");
    for (size_t step = path.size() - 1; step > 0; --step) {
      hand_over(path[step - 1], path[step]);
    }
    return path.front();
  }

  void hand_over(size_t donor, size_t taker) {
    size_t best = groups_.size();
    for (size_t group = 0; group < groups_.size(); ++group) {
      if (may_move(group, donor, taker) &&
          (best == groups_.size() || score(group, taker) > score(best, taker))) {
        best = group;
      }
    }
    ASSERT(best < groups_.size());
    leave(best, donor);
    enter(best, taker);
  }

  const PlacementInput& rules_;
  const size_t nodes_;
  const size_t replicas_;
  const FailureDomainLimits domains_;
  Placement groups_;
  std::vector<uint32_t> load_;
  std::vector<uint32_t> quota_;
  NodePairCounts together_;  // for each pair of nodes, the number of groups that contain both
};

// Implements spread_leaders(), which balances the leaders across the nodes. A group's leader is
// chosen among its voters that have `may_lead` set and, of those, the lowest `leader_rank`.
class LeaderBalancer {
 public:
  LeaderBalancer(const PlacementInput& rules, const Placement& placement,
                 const std::vector<NodeId>& current)
      : rules_(rules),
        nodes_(rules.nodes.size()),
        choices_(placement.size()),
        leader_(placement.size(), nodes_),
        load_(nodes_),
        could_(nodes_) {
    for (size_t group = 0; group < placement.size(); ++group) {
      choices_[group] = choices_of(placement[group]);
      if (group < current.size()) {
        const size_t node = position_of(rules.nodes, current[group]);
        const auto& choices = choices_[group];
        if (std::find(choices.begin(), choices.end(), node) != choices.end()) {
          assign_leader(group, node);
        }
      }
    }
    set_quotas();
  }

  std::vector<NodeId> run() {
    for (size_t group = 0; group < choices_.size(); ++group) {
      if (leader_[group] == nodes_ && !choices_[group].empty()) {
        assign_leader(group, preferred_choice(group));
      }
    }
    take_by_score();
    take_by_paths();
    while (trade_quotas()) {
      take_by_paths();
    }
    std::vector<NodeId> leaders(leader_.size());
    for (size_t group = 0; group < leaders.size(); ++group) {
      if (leader_[group] == nodes_) {
        leaders[group] = NodeId();
      } else {
        leaders[group] = rules_.nodes[leader_[group]].node;
      }
    }
    return leaders;
  }

 private:
  [[nodiscard]] uint64_t score(size_t group, size_t node) const {
    return placement_score(~rules_.seed, group_at(group), rules_.nodes[node].node);
  }
  [[nodiscard]] int64_t excess(size_t node) const {
    return static_cast<int64_t>(load_[node]) - static_cast<int64_t>(quota_[node]);
  }
  [[nodiscard]] std::vector<size_t> choices_of(const std::vector<NodeId>& replicas) const {
    std::vector<size_t> choices;
    size_t rank = SIZE_MAX;
    for (const NodeId replica : replicas) {
      const size_t node = position_of(rules_.nodes, replica);
      if (node < nodes_ && rules_.nodes[node].may_lead) {
        choices.push_back(node);
        rank = std::min(rank, rules_.nodes[node].leader_rank);
      }
    }
    std::erase_if(choices, [&](size_t node) { return rules_.nodes[node].leader_rank > rank; });
    return choices;
  }
  // True if moving one leader from `donor` to `taker` makes their loads more equal.
  [[nodiscard]] bool evens(size_t donor, size_t taker) const {
    return excess(donor) > excess(taker) + 1;
  }

  void set_quotas() {
    quota_.assign(nodes_, 0);
    const auto led = static_cast<uint32_t>(
        std::count_if(choices_.begin(), choices_.end(), [](const auto& c) { return !c.empty(); }));
    std::vector<size_t> leaders;
    std::vector<QuotaRecipient> claims;
    for (size_t node = 0; node < nodes_; ++node) {
      if (rules_.nodes[node].may_lead) {
        leaders.push_back(node);
        claims.push_back({rules_.nodes[node].weight, led, load_[node]});
      }
    }
    const std::vector<uint32_t> parts = quotas(claims, led);
    for (size_t i = 0; i < leaders.size(); ++i) {
      quota_[leaders[i]] = parts[i];
    }
  }

  void assign_leader(size_t group, size_t node) {
    if (const size_t old = leader_[group]; old < nodes_) {
      --load_[old];
      for (const size_t choice : choices_[group]) {
        could_.add(old, choice, false);
      }
    }
    leader_[group] = node;
    ++load_[node];
    for (const size_t choice : choices_[group]) {
      could_.add(node, choice, true);
    }
  }

  [[nodiscard]] size_t preferred_choice(size_t group) const {
    const auto rank = [this, group](size_t node) {
      return std::tuple(std::min<int64_t>(-excess(node), 1), score(group, node));
    };
    const auto& choices = choices_[group];
    return *std::max_element(choices.begin(), choices.end(),
                             [&](size_t a, size_t b) { return rank(a) < rank(b); });
  }

  void take_by_score() {
    for (size_t taker = 0; taker < nodes_; ++taker) {
      if (excess(taker) >= 0) {
        continue;
      }
      std::vector<std::pair<uint64_t, size_t>> offers;
      for (size_t group = 0; group < choices_.size(); ++group) {
        const auto& choices = choices_[group];
        if (std::find(choices.begin(), choices.end(), taker) != choices.end()) {
          offers.emplace_back(score(group, taker), group);
        }
      }
      std::sort(offers.rbegin(), offers.rend());
      for (const auto& [unused, group] : offers) {
        if (excess(taker) < 0 && excess(leader_[group]) > 0) {
          assign_leader(group, taker);
        }
      }
    }
  }

  // Brings each node closer to its quota (its fair number of leaders) with chains of leadership
  // transfers: A passes a group to B, and B passes another to C. Every chain reduces the imbalance,
  // so the loop ends even if weights or dead nodes make the quotas impossible to meet.
  void take_by_paths() {
    for (bool changed = true; changed;) {
      changed = false;
      for (size_t donor = 0; donor < nodes_; ++donor) {
        const std::vector<size_t> path = shortest_path(
            nodes_, {donor}, [this](size_t a, size_t b) { return could_.of(a, b) > 0; },
            [this, donor](size_t node) { return evens(donor, node); });
        for (size_t step = path.size(); step > 1; --step) {
          hand_over(path[step - 2], path[step - 1]);
          changed = true;
        }
      }
    }
  }

  // Fixes an imbalance that the rounding of quotas can leave: a node leads at least two groups more
  // than another node of equal weight. Looks for a chain of leadership transfers from the busier
  // node to the other. If there is such a chain, makes the transfers, swaps the two nodes' quotas,
  // and returns true.
  [[nodiscard]] bool trade_quotas() {
    for (size_t donor = 0; donor < nodes_; ++donor) {
      const std::vector<size_t> path = shortest_path(
          nodes_, {donor}, [this](size_t a, size_t b) { return could_.of(a, b) > 0; },
          [this, donor](size_t node) {
            return rules_.nodes[node].weight == rules_.nodes[donor].weight &&
                   load_[donor] > load_[node] + 1;
          });
      if (!path.empty()) {
        std::swap(quota_[donor], quota_[path.back()]);
        for (size_t step = path.size(); step > 1; --step) {
          hand_over(path[step - 2], path[step - 1]);
        }
        return true;
      }
    }
    return false;
  }

  void hand_over(size_t donor, size_t taker) {
    size_t best = choices_.size();
    for (size_t group = 0; group < choices_.size(); ++group) {
      const auto& choices = choices_[group];
      if (leader_[group] == donor &&
          std::find(choices.begin(), choices.end(), taker) != choices.end() &&
          (best == choices_.size() || score(group, taker) > score(best, taker))) {
        best = group;
      }
    }
    ASSERT(best < choices_.size());
    assign_leader(best, taker);
  }

  const PlacementInput& rules_;
  const size_t nodes_;
  std::vector<std::vector<size_t>> choices_;
  std::vector<size_t> leader_;  // the leader of each group, or nodes_ if it has none
  std::vector<uint32_t> load_;
  std::vector<uint32_t> quota_;
  NodePairCounts
      could_;  // for each pair (a, b), the number of groups that a leads and b could lead
};

// Returns how many voters the meta group should have, normally the largest possible odd number. It
// returns fewer if that lets a majority survive the loss of a zone or host. For example, with zones
// of 3, 1 and 1 nodes, three voters survive the loss of any zone, but five do not.
size_t count_meta_voters(const std::vector<CandidateNode>& nodes, uint32_t voters_max) {
  const auto survives = [&nodes](size_t voters) {
    const FailureDomainLimits domains(nodes, voters);
    return std::pair(2 * domains.in_zone_max() < voters, 2 * domains.on_host_max() < voters);
  };
  size_t best = std::min<size_t>(nodes.size(), voters_max);
  if (best > 2 && best % 2 == 0) {
    --best;
  }
  for (size_t fewer = best; fewer >= 5;) {
    fewer -= 2;
    if (survives(fewer) > survives(best)) {
      best = fewer;
    }
  }
  return best;
}

}  // namespace

uint64_t placement_score(uint64_t seed, GroupId group, NodeId node) {
  return mix64(mix64(seed ^ mix64(group.value())) ^ node.value());
}

std::vector<uint32_t> quotas(const std::vector<QuotaRecipient>& claims, uint32_t total) {
  std::vector<uint32_t> parts(claims.size(), 0);
  std::vector<size_t> open;
  uint64_t weight = 0;
  for (size_t i = 0; i < claims.size(); ++i) {
    ASSERT(claims[i].weight > 0);
    open.push_back(i);
    weight += claims[i].weight;
  }
  // If a recipient's proportional share reaches its cap, it gets exactly the cap. That leaves more
  // for the other recipients, which may then reach their caps too, so repeat until nothing changes.
  for (bool changed = true; changed;) {
    changed = false;
    for (auto at = open.begin(); at != open.end();) {
      const QuotaRecipient& claim = claims[*at];
      if (uint64_t{total} * claim.weight >= uint64_t{claim.cap} * weight) {
        parts[*at] = claim.cap;
        total -= claim.cap;
        weight -= claim.weight;
        at = open.erase(at);
        changed = true;
      } else {
        ++at;
      }
    }
  }
  struct QuotaRemainder {
    bool holds_more;
    uint64_t lost;  // the fraction lost by rounding down, in units of 1/`weight`
    size_t node;
  };
  std::vector<QuotaRemainder> remainders;
  uint32_t left = total;
  for (const size_t i : open) {
    const uint64_t share = uint64_t{total} * claims[i].weight;
    parts[i] = static_cast<uint32_t>(share / weight);
    left -= parts[i];
    if (share % weight != 0) {
      remainders.push_back({claims[i].held > parts[i], share % weight, i});
    }
  }
  std::stable_sort(remainders.begin(), remainders.end(), [](const auto& a, const auto& b) {
    return std::tuple(a.holds_more, a.lost) > std::tuple(b.holds_more, b.lost);
  });
  ASSERT(left <= remainders.size());
  for (size_t i = 0; i < left; ++i) {
    ++parts[remainders[i].node];
  }
  return parts;
}

Placement place(const PlacementInput& rules, Placement current) {
  ASSERT(!rules.nodes.empty() && rules.replication > 0);
  return ReplicaPlacer(rules, std::move(current)).run();
}

std::vector<NodeId> spread_leaders(const PlacementInput& rules, const Placement& placement,
                                   std::vector<NodeId> current) {
  return LeaderBalancer(rules, placement, current).run();
}

std::vector<NodeId> place_meta(const PlacementInput& rules, uint32_t voters_max,
                               const std::vector<NodeId>& current) {
  ASSERT(!rules.nodes.empty() && voters_max > 0);
  std::vector<CandidateNode> ranked = rules.nodes;
  std::stable_sort(ranked.begin(), ranked.end(),
                   [&](const CandidateNode& a, const CandidateNode& b) {
                     return std::tuple(contains(current, a.node), a.may_lead,
                                       placement_score(rules.seed, kMetaGroup, a.node)) >
                            std::tuple(contains(current, b.node), b.may_lead,
                                       placement_score(rules.seed, kMetaGroup, b.node));
                   });
  const size_t wanted = count_meta_voters(ranked, voters_max);
  const FailureDomainLimits domains(ranked, wanted);
  std::vector<size_t> chosen;
  std::vector<NodeId> voters;
  for (size_t node = 0; voters.size() < wanted; ++node) {
    if (domains.admits(chosen, node)) {
      chosen.push_back(node);
      voters.push_back(ranked[node].node);
    }
  }
  std::sort(voters.begin(), voters.end());
  return voters;
}

FailureDomainLimits::FailureDomainLimits(const std::vector<CandidateNode>& nodes, size_t replicas)
    : nodes_(nodes), replicas_(replicas) {
  ASSERT(replicas > 0 && replicas <= nodes.size());
  std::map<NodeLocation, size_t> zones;
  std::map<NodeLocation, size_t> hosts;
  for (size_t node = 0; node < nodes.size(); ++node) {
    const NodeLocation& site = nodes[node].site;
    const NodeLocation zone = site.zone.empty() ? site : NodeLocation{.zone = site.zone};
    if (zone == NodeLocation()) {
      zone_of_.push_back(zones_.size());
    } else {
      zone_of_.push_back(zones.try_emplace(zone, zones_.size()).first->second);
    }
    zones_.resize(std::max(zones_.size(), zone_of_.back() + 1));
    Zone& own = zones_[zone_of_.back()];
    if (site.host.empty()) {
      host_of_.push_back(own.size());
    } else {
      host_of_.push_back(hosts.try_emplace(site, own.size()).first->second);
    }
    own.resize(std::max(own.size(), host_of_.back() + 1));
    own[host_of_.back()].push_back(node);
  }
  on_host_max_ = replicas;
  for (in_zone_max_ = std::max<size_t>((replicas - 1) / 2, 1); room() < replicas;) {
    ++in_zone_max_;
  }
  for (on_host_max_ = 1; room() < replicas;) {
    ++on_host_max_;
  }
  for (const Zone& zone : zones_) {
    size_t size = 0;
    for (const Host& host : zone) {
      size += host.size();
      restricts_ = restricts_ || std::min(host.size(), replicas) > on_host_max_;
    }
    restricts_ = restricts_ || std::min(size, replicas) > in_zone_max_;
  }
}

bool FailureDomainLimits::admits(std::span<const size_t> members, size_t node) const {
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
  return in_zone < in_zone_max_ && on_host < on_host_max_;
}

// Returns each node's quota: the number of replicas that it should hold. Distributes the replicas
// top-down: first among the zones, then among the hosts of each zone, and then among the nodes of
// each host. No zone or host gets more than its limit allows, which guarantees that a placement
// with these quotas exists.
std::vector<uint32_t> FailureDomainLimits::shares(uint32_t groups,
                                                  const std::vector<uint32_t>& held) const {
  const auto claim_of = [&](const Zone& hosts, size_t room) {
    QuotaRecipient claim{.weight = 0, .cap = groups * static_cast<uint32_t>(room), .held = 0};
    for (const Host& host : hosts) {
      for (const size_t node : host) {
        claim.weight += nodes_[node].weight;
        claim.held += held[node];
      }
    }
    return claim;
  };
  const auto divide = [](const auto& parts, uint32_t total, const auto& claim) {
    std::vector<QuotaRecipient> claims;
    for (const auto& part : parts) {
      claims.push_back(claim(part));
    }
    return quotas(claims, total);
  };
  std::vector<uint32_t> result(nodes_.size());
  const auto of_zones = divide(zones_, groups * static_cast<uint32_t>(replicas_),
                               [&](const Zone& zone) { return claim_of(zone, room_of(zone)); });
  for (size_t z = 0; z < zones_.size(); ++z) {
    const auto of_hosts = divide(zones_[z], of_zones[z],
                                 [&](const Host& host) { return claim_of({host}, room_of(host)); });
    for (size_t h = 0; h < of_hosts.size(); ++h) {
      const Host& host = zones_[z][h];
      const auto of_nodes = divide(host, of_hosts[h], [&](size_t node) {
        return QuotaRecipient{nodes_[node].weight, groups, held[node]};
      });
      for (size_t n = 0; n < host.size(); ++n) {
        result[host[n]] = of_nodes[n];
      }
    }
  }
  return result;
}

size_t FailureDomainLimits::room_of(const Host& host) const {
  return std::min(host.size(), on_host_max_);
}

size_t FailureDomainLimits::room_of(const Zone& zone) const {
  size_t sum = 0;
  for (const Host& host : zone) {
    sum += room_of(host);
  }
  return std::min(sum, in_zone_max_);
}

size_t FailureDomainLimits::room() const {
  size_t sum = 0;
  for (const Zone& zone : zones_) {
    sum += room_of(zone);
  }
  return sum;
}

}  // namespace quorate::meta
