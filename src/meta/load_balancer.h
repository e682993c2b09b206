// SPDX-License-Identifier: Apache-2.0
// LoadBalancer: finds the leaders that should move because their nodes have more than their share
// of the requests. The meta group's leader runs it, and proposes the result as MoveLeaders.
//
// Placement (placement.h) gives each node the same number of leaders, but a few groups may have all
// the requests. The work of a node is estimated from the request rates of the groups that it leads
// and follows, divided by its weight. A leader moves only if all of this holds in each of the last
// kPeriods periods:
//
//   1. its node does the work of at least `writes_per_second_min` writes;
//   2. even with the group, the new leader has clearly less work than the old one had;
//   3. the busier of the two nodes has noticeably less work afterwards.
//
// Each move lowers the maximum of two nodes, so leaders come to rest under a steady load. Rule 2
// also keeps a single hot group in place, because it would make any other node just as busy. The
// periods begin again whenever a leader changes.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <vector>

#include "base/ids.h"
#include "base/time.h"

namespace quorate::meta {

struct ClusterMap;
struct LeaderMove;

// The requests per second that only the leader of a group can serve.
struct GroupLoad {
  uint64_t writes = 0;  // replicated commands, which are work for the followers too
  uint64_t reads = 0;   // linearizable reads, and all requests to volatile keys

  [[nodiscard]] uint64_t requests() const { return writes + reads; }
  GroupLoad& operator+=(const GroupLoad& other) {
    writes += other.writes;
    reads += other.reads;
    return *this;
  }
};
using GroupLoads = std::map<GroupId, GroupLoad>;  // without the idle groups

class LoadBalancer {
 public:
  static constexpr Duration kSampleInterval = Duration::seconds(1);
  static constexpr size_t kSamplesPerPeriod = 5;
  static constexpr size_t kPeriods = 4;
  // A transfer delays the requests of its group for a moment, so few may coincide.
  static constexpr size_t kMovesPerRoundMax = 8;
  // A group whose leader has moved stays for at least this long, whatever the load does.
  static constexpr Duration kRestAfterMove = Duration::seconds(60);

  // Returns false if `target` would be a worse leader than `source`, whatever their loads.
  using CanTakeOver = std::function<bool(NodeId source, NodeId target)>;

  explicit LoadBalancer(uint64_t writes_per_second_min)
      : writes_per_second_min_(writes_per_second_min) {}

  // Must be called once per kSampleInterval. Returns the moves that are due, which is usually none.
  [[nodiscard]] std::vector<LeaderMove> add_sample(const ClusterMap& map, const GroupLoads& loads,
                                                   Instant now, const CanTakeOver& can_take_over);
  // Forgets the samples.
  void reset();

 private:
  [[nodiscard]] std::vector<GroupId> movable_groups(const ClusterMap& map, Instant now);

  const uint64_t writes_per_second_min_;
  std::vector<NodeId> leaders_;     // of all groups, during all samples
  std::deque<GroupLoads> periods_;  // the sums of their samples; the last may be incomplete
  size_t sample_count_ = 0;
  std::map<GroupId, Instant> resting_until_;
};

}  // namespace quorate::meta
