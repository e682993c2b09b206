// SPDX-License-Identifier: Apache-2.0
#include "node/request/group_monitor.h"

#include <algorithm>
#include <optional>
#include <utility>
#include <vector>

#include "base/codec.h"
#include "base/mutant.h"
#include "node/replica/replicas.h"
#include "state/registry.h"

namespace quorate::node {
namespace {

constexpr Duration kCheckInterval = Duration::seconds(1);
// An answer to a probe counts as evidence of a leader for this many checks.
constexpr int64_t kConfirmedChecks = 2;
constexpr int64_t kSilentChecksMax = 10;
constexpr Duration kSubscriptionLifetime = Duration::seconds(5);

struct Notification {
  Index previous_index;
  Index index;
  state::GroupChanges changes;
};

std::string encode_notification(Index previous_index, Index index,
                                const state::GroupChanges& changes) {
  std::string bytes;
  Writer writer(bytes);
  writer.id(previous_index);
  writer.id(index);
  writer.varint(changes.services);
  writer.varint(changes.untagged_services);
  writer.varint(changes.tags.size());
  for (const state::ChangeTag& tag : changes.tags) {
    for (const uint64_t value : {tag.number, tag.outcome[0], tag.outcome[1]}) {
      writer.varint(value);
    }
    writer.bytes(tag.name);
  }
  return bytes;
}

std::optional<Notification> decode_notification(std::string_view bytes) {
  Reader reader(bytes);
  Notification notification;
  notification.previous_index = reader.id<Index>();
  notification.index = reader.id<Index>();
  notification.changes.services = static_cast<uint32_t>(reader.varint());
  notification.changes.untagged_services = static_cast<uint32_t>(reader.varint());
  for (uint64_t left = reader.varint(); left > 0 && reader.ok(); --left) {
    notification.changes.tags.push_back(
        {reader.varint(), {reader.varint(), reader.varint()}, std::string(reader.bytes())});
  }
  return reader.done() ? std::optional(std::move(notification)) : std::nullopt;
}

Index applied_index(const Group& replica, GroupId id) {
  if (!state::is_volatile(id)) {
    return replica.applied();
  }
  return replica.volatile_state() == nullptr ? Index() : replica.volatile_state()->applied();
}

}  // namespace

GroupMonitor::GroupMonitor(Context& context, const Dependencies& deps)
    : context_(context), deps_(deps) {
  deps_.listeners.add(*this);
}

GroupMonitor::~GroupMonitor() {
  context_.timer.cancel(timer_);
  deps_.listeners.remove(*this);
}

// A replica is not told when it is removed: its entries just stop. So its clients turn to the
// leader as soon as the removal is planned. The entries of a follower whose disk hangs stop too,
// because it acknowledges none of them, although it still receives heartbeats.
const Group* GroupMonitor::current_replica(GroupId id) const {
  const Group* const replica = deps_.replicas.find(state::raft_group_of(id));
  if (replica == nullptr || !replica->state().is_usable()) {
    return nullptr;
  }
  const bool is_disk_hung = deps_.flushes.age(context_.now) >= FlushWaitQueue::kHungFlushTimeout;
  const bool is_current = replica->is_leader() ||
                          (!state::is_volatile(id) && MUTANT(waiters_trust_any_replica)) ||
                          (!state::is_volatile(id) && replica->may_serve_reads() && !is_disk_hung &&
                           replica->placement() == Group::Placement::kAssigned);
  return is_current ? replica : nullptr;
}

// ---- as an observer -----------------------------------------------------------------------------

state::ObservedGroup GroupMonitor::observe(GroupId id, state::ServiceId service) {
  const auto [found, is_new] = observations_.try_emplace(id, Observation{service});
  Observation& observation = found->second;
  observation.is_wanted = true;
  if (is_new) {
    const auto leaderless = deps_.replicas.leaderless().find(id);
    if (current_replica(id) != nullptr && leaderless != deps_.replicas.leaderless().end() &&
        leaderless->second != Instant()) {
      observation.silent_checks =
          (context_.clock.now() - leaderless->second).millis() / kCheckInterval.millis();
    }
    schedule_check();
  }
  const bool has_leader = refresh(id, observation);
  state::ObservedGroup group;
  if (observation.is_local) {
    group = {deps_.delegate.read_local(id, service, {state::Consistency::kEventual, {}})};
  }
  if (group.machine == nullptr) {
    group.now = context_.clock.wall_at(context_.clock.now());
    group.origin.group = id;
    group.origin.node = observation.source;
    group.origin.index =
        observation.is_local ? applied_index(*current_replica(id), id) : observation.index;
  }
  if (observation.silent_checks > kSilentChecksMax) {
    group.contact = state::LeaderContact::kLost;
  } else if (!has_leader &&
             (observation.source.none() || observation.silent_checks > kConfirmedChecks)) {
    group.contact = state::LeaderContact::kUnconfirmed;
  }
  return group;
}

bool GroupMonitor::refresh(GroupId id, Observation& observation) {
  const Group* const replica = current_replica(id);
  const bool has_leader =
      replica != nullptr && !replica->raft().leader().none() &&
      (replica->is_leader() || replica->applied() >= observation.catch_up_index);
  if (has_leader) {
    observation.silent_checks = 0;
    observation.source = {};
    observation.index = {};
    observation.catch_up_index = {};
  }
  const bool is_local = replica != nullptr && observation.source.none();
  if (std::exchange(observation.is_local, is_local) != is_local) {
    if (is_local) {
      notify_listeners(id, state::GroupChanges::all());
    } else {
      probe(id, observation);
    }
  }
  return has_leader;
}

void GroupMonitor::probe(GroupId id, const Observation& observation) {
  const std::string body = state::encode_ready_query({});
  deps_.delegate.query({.group = id,
                        .service = observation.service,
                        .mode = {.staleness_bound = {}, .wants_notification = true},
                        .body = body,
                        .is_internal = true},
                       lifetime_.guard([this, id](const Status& status, std::string_view,
                                                  const state::AnswerOrigin& origin) {
                         if (status.ok() && origin.node != context_.options.id) {
                           on_probe_answered(id, origin);
                         }
                       }));
}

void GroupMonitor::on_probe_answered(GroupId id, const state::AnswerOrigin& origin) {
  const auto found = observations_.find(id);
  if (found == observations_.end() || refresh(id, found->second)) {
    return;
  }
  Observation& observation = found->second;
  observation.silent_checks = 0;
  observation.is_local = false;
  if (observation.source != origin.node || observation.index < origin.index) {
    observation.source = origin.node;
    observation.index = origin.index;
    notify_listeners(id, state::GroupChanges::all());
  }
}

void GroupMonitor::on_notification(NodeId from, GroupId id, std::string_view bytes) {
  const auto found = observations_.find(id);
  if (found == observations_.end() || found->second.is_local) {
    return;
  }
  Observation& observation = found->second;
  std::optional<Notification> notification = decode_notification(bytes);
  if (!notification.has_value()) {
    return probe(id, observation);
  }
  if (from == observation.source) {
    const bool has_gap = notification->previous_index > observation.index;
    observation.index = std::max(observation.index, notification->index);
    notify_listeners(id, has_gap ? state::GroupChanges::all() : std::move(notification->changes));
  }
}

void GroupMonitor::on_link_down(NodeId peer) {
  for (const auto& [id, observation] : observations_) {
    if (observation.source == peer) {
      probe(id, observation);
    }
  }
}

void GroupMonitor::on_replica_changed(GroupId id) {
  for (const GroupId each : {id, state::volatile_group_of(id)}) {
    if (observations_.contains(each) || subscribers_.contains(each)) {
      notify_listeners(each, {});
    }
  }
}

void GroupMonitor::on_applied(GroupId id, const state::GroupChanges& changes) {
  if (const auto found = observations_.find(id); found != observations_.end()) {
    refresh(id, found->second);
  }
  if (const auto found = subscribers_.find(id); found != subscribers_.end()) {
    notify_subscribers(id, found->second, changes);
    if (found->second.expiry_times.empty()) {
      subscribers_.erase(found);
    }
  }
}

void GroupMonitor::notify_listeners(GroupId id, state::GroupChanges changes) {
  deps_.listeners.note_applied(id, std::move(changes));
  deps_.scheduler.schedule();
}

void GroupMonitor::schedule_check() {
  if (timer_ == env::TimerId::kNone && !observations_.empty()) {
    timer_ = context_.timer.start(context_.clock.now() + kCheckInterval, lifetime_.guard([this] {
      timer_ = env::TimerId::kNone;
      check();
      schedule_check();
    }));
  }
}

// A silent group stays observed after its clients have ended, so that new ones are refused at once.
void GroupMonitor::check() {
  std::erase_if(observations_, [](const auto& each) {
    return !each.second.is_wanted && each.second.silent_checks <= kConfirmedChecks;
  });
  for (auto& [id, observation] : observations_) {
    observation.is_wanted = false;
    if (!refresh(id, observation)) {
      ++observation.silent_checks;
      observation.catch_up_index = observation.index;
      probe(id, observation);
    }
    notify_listeners(id, {});
  }
}

// ---- for observers at other nodes ---------------------------------------------------------------

void GroupMonitor::add_subscriber(GroupId id, NodeId peer) {
  const auto [found, is_new] = subscribers_.try_emplace(id);
  if (const Group* const replica = current_replica(id); is_new && replica != nullptr) {
    found->second.notified_index = applied_index(*replica, id);
  }
  found->second.expiry_times[peer] = context_.clock.now() + kSubscriptionLifetime;
}

void GroupMonitor::notify_subscribers(GroupId id, Subscribers& subscribers,
                                      const state::GroupChanges& changes) {
  const Group* const replica = current_replica(id);
  std::string notification;
  if (replica != nullptr) {
    if (changes.empty()) {
      return;
    }
    const Index index = applied_index(*replica, id);
    notification =
        encode_notification(std::exchange(subscribers.notified_index, index), index, changes);
  }
  std::erase_if(subscribers.expiry_times,
                [this](const auto& each) { return each.second < context_.now; });
  for (const auto& [peer, expires_at] : subscribers.expiry_times) {
    deps_.delegate.send_notification(peer, id, notification);
  }
  if (replica == nullptr) {
    subscribers.expiry_times.clear();
  }
}

}  // namespace quorate::node
