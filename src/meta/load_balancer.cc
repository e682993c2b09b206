// SPDX-License-Identifier: Apache-2.0
#include "meta/load_balancer.h"

#include <algorithm>
#include <optional>
#include <ranges>
#include <utility>

#include "meta/commands.h"
#include "meta/topology.h"

namespace quorate::meta {
namespace {

// The work of a request, roughly in proportion to its CPU time.
constexpr uint64_t kLeaderWriteWork = 4;
constexpr uint64_t kLeaderReadWork = 2;
constexpr uint64_t kFollowerWriteWork = 1;
// The bounds of rules 2 and 3, in percent of the old leader's work before the move.
constexpr uint64_t kTargetWorkPercentMax = 85;
constexpr uint64_t kGainPercentMin = 5;

// Returns how much more work the group is for its leader than for a follower.
uint64_t leader_surplus(const GroupLoads& loads, GroupId group) {
  const auto found = loads.find(group);
  if (found == loads.end()) {
    return 0;
  }
  return found->second.writes * (kLeaderWriteWork - kFollowerWriteWork) +
         found->second.reads * kLeaderReadWork;
}

// The estimated work of each node in each period, as it would be after the moves so far.
class WorkEstimate {
 public:
  WorkEstimate(const ClusterMap& map, const std::deque<GroupLoads>& periods, uint64_t work_min)
      : map_(map), work_min_(work_min) {
    for (const GroupLoads& loads : periods) {
      std::map<NodeId, uint64_t> work;
      for (const auto& [id, load] : loads) {
        const ReportedMembership& reported = map.group(id)->reported;
        work[reported.leader] += leader_surplus(loads, id);
        for (const NodeId voter : reported.members.voters) {
          work[voter] += load.writes * kFollowerWriteWork;
        }
      }
      periods_.push_back({loads, std::move(work)});
    }
  }

  // Prefers the busiest source, and then the move that leaves its target least busy. So the smaller
  // groups of a node leave, and its hottest one stays.
  [[nodiscard]] std::optional<LeaderMove> best_move(
      const std::vector<GroupId>& groups, const LoadBalancer::CanTakeOver& can_take_over) const {
    std::optional<LeaderMove> best;
    std::pair<uint64_t, uint64_t> best_rank;
    for (const GroupId id : groups) {
      const Group& group = *map_.group(id);
      for (const NodeId target : group.desired_voters) {
        const LeaderMove move{id, group.preferred_leader, target};
        if (target == move.source || !may_lead_for_load(map_, group, target)) {
          continue;
        }
        const Outcome outcome = outcome_of(move, periods_.back());
        const std::pair rank(outcome.source_before, ~outcome.target_after);
        if (rank > best_rank && is_always_worthwhile(move) && can_take_over(move.source, target)) {
          best = move;
          best_rank = rank;
        }
      }
    }
    return best;
  }

  void apply(const LeaderMove& move) {
    for (Period& period : periods_) {
      const uint64_t surplus = leader_surplus(period.loads, move.group);
      period.work[move.source] -= surplus;
      period.work[move.target] += surplus;
    }
  }

 private:
  struct Period {
    const GroupLoads& loads;
    std::map<NodeId, uint64_t> work;

    [[nodiscard]] uint64_t work_of(NodeId node) const {
      const auto found = work.find(node);
      return found == work.end() ? 0 : found->second;
    }
  };

  // The weighted work of the two nodes of a move.
  struct Outcome {
    uint64_t source_before;
    uint64_t source_after;
    uint64_t target_after;
  };

  [[nodiscard]] Outcome outcome_of(const LeaderMove& move, const Period& period) const {
    const uint64_t surplus = leader_surplus(period.loads, move.group);
    return {weighted(move.source, period.work_of(move.source)),
            weighted(move.source, period.work_of(move.source) - surplus),
            weighted(move.target, period.work_of(move.target) + surplus)};
  }

  [[nodiscard]] bool is_always_worthwhile(const LeaderMove& move) const {
    return std::ranges::all_of(periods_, [&](const Period& period) {
      const auto [before, source_after, target_after] = outcome_of(move, period);
      return period.work_of(move.source) >= work_min_ &&
             target_after * 100 <= before * kTargetWorkPercentMax &&
             source_after * 100 <= before * (100 - kGainPercentMin);
    });
  }

  [[nodiscard]] uint64_t weighted(NodeId node, uint64_t work) const {
    return work * kWeightDefault / std::max<uint32_t>(map_.node(node)->weight, 1);
  }

  const ClusterMap& map_;
  const uint64_t work_min_;
  std::vector<Period> periods_;
};

}  // namespace

std::vector<LeaderMove> LoadBalancer::add_sample(const ClusterMap& map, const GroupLoads& loads,
                                                 Instant now, const CanTakeOver& can_take_over) {
  std::vector<NodeId> leaders;
  for (const Group& group : map.groups) {
    leaders.push_back(group.reported.leader);
  }
  if (leaders != leaders_) {
    leaders_ = std::move(leaders);
    reset();
  }
  if (sample_count_++ % kSamplesPerPeriod == 0) {
    periods_.emplace_back();
  }
  for (const auto& [id, load] : loads) {
    if (map.group(id) != nullptr) {
      periods_.back()[id] += load;
    }
  }
  if (sample_count_ % kSamplesPerPeriod != 0 || periods_.size() < kPeriods) {
    return {};
  }
  WorkEstimate estimate(map, periods_,
                        writes_per_second_min_ * kLeaderWriteWork * kSamplesPerPeriod);
  std::vector<GroupId> groups = movable_groups(map, now);
  std::vector<LeaderMove> moves;
  while (moves.size() < kMovesPerRoundMax) {
    const std::optional<LeaderMove> move = estimate.best_move(groups, can_take_over);
    if (!move.has_value()) {
      break;
    }
    estimate.apply(*move);
    std::erase(groups, move->group);
    resting_until_[move->group] = now + kRestAfterMove;
    moves.push_back(*move);
  }
  periods_.pop_front();
  if (!moves.empty()) {
    reset();
  }
  return moves;
}

void LoadBalancer::reset() {
  periods_.clear();
  sample_count_ = 0;
}

// A group that is not as the map wants it is left alone. Its replicas are moving, or a rule such as
// that for slow disks has chosen its leader.
std::vector<GroupId> LoadBalancer::movable_groups(const ClusterMap& map, Instant now) {
  std::erase_if(resting_until_, [now](const auto& each) { return each.second <= now; });
  std::vector<GroupId> groups;
  for (const GroupId id : std::views::keys(periods_.back())) {
    const Group& group = *map.group(id);
    if (!group.preferred_leader.none() && group.reported.leader == group.preferred_leader &&
        group.reported.members.voters == group.desired_voters && !resting_until_.contains(id)) {
      groups.push_back(id);
    }
  }
  return groups;
}

}  // namespace quorate::meta
