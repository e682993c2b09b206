// SPDX-License-Identifier: Apache-2.0
// GroupMonitor: tells the waiting clients of this node that a group has changed, wherever its
// replicas are. It implements state::Proposer::observe(). An observed group is in one of three
// states:
//
//   local    The replica on this node is filled, is to stay, hears from a leader, and can write to
//            its disk. Its entries notify the listeners. During an election, the group remains
//            local.
//   remote   The leader notifies this node of its entries, until a local replica has caught up.
//   lost     No leader has been heard from for ten seconds. Waiting clients must end.
//
// Unless a local replica knows a leader, the monitor sends an empty linearizable query (a "probe")
// once a second. The answer proves that there is a leader, and the probe renews the subscription to
// that leader's notifications.
//
//   observer                                    leader
//   probe()            ------- query ------->   add_subscriber()
//   on_notification()  <--- GroupChanges ----   on_applied()
//
// A notification names the range of entries that it covers. After a gap, or if a probe shows
// another leader or a newer entry, the listeners are told that anything may have changed. An empty
// notification asks for a probe, because its sender can no longer report changes.
//
//   notification = previous index, index, services, untagged services, tag count, and the three
//                  numbers and the name of each tag; the numbers are varints
#pragma once

#include <map>
#include <string>
#include <string_view>

#include "base/ids.h"
#include "base/lifetime.h"
#include "node/replica/turn_scheduler.h"
#include "node/runtime/context.h"
#include "state/proposer.h"

namespace quorate::node {

class Group;
class Replicas;

class GroupMonitor final : private state::AppliedListener {
 public:
  class Delegate {
   public:
    virtual void query(const state::Query& query, state::Done done) = 0;
    [[nodiscard]] virtual state::LocalReadView read_local(GroupId id, state::ServiceId service,
                                                          state::ReadMode mode) = 0;
    virtual void send_notification(NodeId peer, GroupId id, std::string notification) = 0;

   protected:
    ~Delegate() = default;
  };
  struct Dependencies {
    Delegate& delegate;
    const Replicas& replicas;
    TurnScheduler& scheduler;
    ApplyListeners& listeners;
    const FlushWaitQueue& flushes;
  };

  GroupMonitor(Context& context, const Dependencies& deps);
  ~GroupMonitor() override;
  GroupMonitor(const GroupMonitor&) = delete;
  GroupMonitor& operator=(const GroupMonitor&) = delete;

  [[nodiscard]] state::ObservedGroup observe(GroupId id, state::ServiceId service);
  // Called when the role or the placement of the local replica has changed.
  void on_replica_changed(GroupId id);
  void on_notification(NodeId from, GroupId id, std::string_view notification);
  void on_link_down(NodeId peer);
  // Must be called before the probe is served, so that the peer misses no entry.
  void add_subscriber(GroupId id, NodeId peer);

 private:
  struct Observation {
    state::ServiceId service = {};  // one that the group hosts, for the probes
    bool is_wanted = true;          // observe() was called since the last check
    bool is_local = true;
    // Silence is counted in checks and not in time, so that a pause of this process ends no wait.
    int64_t silent_checks = 0;
    NodeId source = {};  // the peer that has answered the last probe
    Index index = {};    // the listeners have heard of the source's entries up to here
    // `index` at the last check. A local replica must reach it before it takes over.
    Index catch_up_index = {};
  };
  struct Subscribers {
    std::map<NodeId, Instant> expiry_times = {};
    Index notified_index = {};
  };

  void on_applied(GroupId id, const state::GroupChanges& changes) override;
  // Returns null unless the local replica is fit to report the group's changes.
  [[nodiscard]] const Group* current_replica(GroupId id) const;
  // Updates the state of the group. Returns true if it is local, and its replica knows a leader.
  bool refresh(GroupId id, Observation& observation);
  void probe(GroupId id, const Observation& observation);
  void on_probe_answered(GroupId id, const state::AnswerOrigin& origin);
  void notify_listeners(GroupId id, state::GroupChanges changes);
  void notify_subscribers(GroupId id, Subscribers& subscribers, const state::GroupChanges& changes);
  void schedule_check();
  void check();

  Context& context_;
  const Dependencies deps_;
  std::map<GroupId, Observation> observations_;
  std::map<GroupId, Subscribers> subscribers_;
  env::TimerId timer_ = env::TimerId::kNone;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::node
