// SPDX-License-Identifier: Apache-2.0
// The turn of a node, what makes groups wait for the next one, and the ticks.
#include <algorithm>

#include "base/mutant.h"
#include "coherence/state.h"
#include "node/caching.h"
#include "node/node.h"

namespace quorate::node {
namespace {

// A tick that comes this late shows that the process was suspended or starved.
constexpr Duration kStall = Duration::millis(50);

// A follower spreads the applying of committed entries over this many turns.
constexpr size_t kTurnsToFollow = 16;

// A disk that has not finished a flush after this time counts as hung. The node still answers, so
// its followers do not depose it.
constexpr Duration kFlushHangs = Duration::seconds(1);

// Proposals that come during a flush wait for its end, so that the next one has many of them. They
// wait no longer than this: the disks of a majority may be faster than this one.
constexpr Duration kWaitsForFlush = Duration::millis(100);

bool is_worth_waiting_for(std::optional<Instant> flush_began, Instant now) {
  return flush_began.has_value() && now - *flush_began < kWaitsForFlush;
}

// Thousands of groups do not fit into the processor's caches, so the memory of the next groups is
// prefetched while this one works. settle() follows longer chains of pointers: each of the next
// groups advances by one step of its chain.
void look_ahead_to_settle(const std::vector<Group*>& groups, size_t i) {
  if (groups.size() < kWorthFetching) {
    return;
  }
  for (int step = Group::kFetchToApply + 1; step < Group::kFetchSteps; ++step) {
    const size_t at = i + static_cast<size_t>(Group::kFetchSteps - step);
    if (at < groups.size() && groups[at] != nullptr) {
      groups[at]->fetch_ahead(step);
    }
  }
}

}  // namespace

void Node::mark_dirty(Group& group) {
  if (group.place == Group::kNoPlace) {
    activate(group);
  }
  if (!group.dirty) {
    group.dirty = true;
    dirty_.push_back(&group);
    schedule_turn();
  }
}

// The group gets ticks from now on.
void Node::activate(Group& group) {
  if (group.place == Group::kNoPlace) {
    group.place = active_.size();
    active_.push_back({&group, Instant()});
    if (tick_timer_ != env::TimerId::kNone && tick_at_ > now_ + options_.tick) {
      Shell::timer.cancel(tick_timer_);
      ticked_at_ = now_;
      arm_tick();
    }
  } else {
    active_[group.place].next = Instant();
  }
}

void Node::deactivate(Group& group) {
  if (group.place == Group::kNoPlace) {
    return;
  }
  active_[group.place] = active_.back();
  active_[group.place].group->place = group.place;
  active_.pop_back();
  group.place = Group::kNoPlace;
}

void Node::schedule_turn() {
  if (!turn_scheduled_) {
    turn_scheduled_ = true;
    Shell::timer.defer([this, alive = alive_] {
      if (*alive) {
        turn();
      }
    });
  }
}

void Node::turn() {
  turn_scheduled_ = false;
  if (!failure_.ok()) {
    return;
  }
  ++Shell::counters.turns;
  now_ = Shell::clock.now();
  Shell::reads_took = Duration();
  replace_diverged();
  rounds_.begin_turn(now_);
  advance(dirty_.size() >= options_.crowd);
  if (!failure_.ok()) {
    return;
  }
  send_out();
  flush();
  release_held();
  tell_listeners();
  tell_observer();
}

// Handles all groups to which something has happened. If they are too many for the caches, they are
// taken in blocks that fit, and each block is finished as far as possible. If they are fewer, work
// that peers wait for comes first.
void Node::advance(bool crowded) {
  if (awaits_founders()) {
    return;  // even an only voter must not lead yet
  }
  crowded_ = crowded;
  turning_.swap(dirty_);
  for (size_t begin = 0; begin < turning_.size() && failure_.ok();) {
    const size_t end =
        crowded ? std::min(begin + options_.block, turning_.size()) : turning_.size();
    work(begin, end);
    settle();
    if (crowded) {
      go_on();
    }
    begin = end;
  }
  turning_.clear();
  crowded_ = false;
}

void Node::work(size_t begin, size_t end) {
  for (size_t i = begin; i < end && failure_.ok(); ++i) {
    look_ahead_to_work(turning_.size(), i, [this](size_t n) { return turning_[n]; });
    Group* const group = turning_[i];
    if (group == nullptr) {
      continue;  // destroyed by a neighbour's callback
    }
    group->dirty = false;
    group->work(now_);
    if (turning_[i] != nullptr && std::exchange(group->tick_due, false)) {
      group->tick(now_);
    }
    if (turning_[i] == nullptr) {
      continue;
    }
    // A snapshot changes the index between two turns, and may leave nothing to settle.
    if (group->applied() != group->announced) {
      group->announced = group->applied();
      applied_.push_back(group->id());
    }
    if (group->wants_settle(now_)) {
      settling_.push_back(group);
      if (turning_.size() >= kWorthFetching) {
        group->fetch_ahead(Group::kFetchToApply);
      }
    } else {
      await_tick(*group);
    }
  }
}

void Node::settle() {
  // Peers wait for frames and for this disk; applying only delays this node's own callers.
  const bool awaited = !crowded_ && (!outbox_.empty() || !words_.empty() ||
                                     (!flush_began_.has_value() && wal_->dirty()));
  if (!crowded_) {
    send_out();
    flush();
  }
  // No client waits for a follower to apply. So it applies a little in each turn, between looks at
  // the sockets and the disk, and after all work that somebody waits for.
  size_t followed = crowded_ ? settling_.size() : 1 + settling_.size() / kTurnsToFollow;
  for (size_t i = 0; i < settling_.size() && failure_.ok(); ++i) {
    Group* const group = settling_[i];
    look_ahead_to_settle(settling_, i);
    if (group == nullptr) {
      continue;  // destroyed by a neighbour's callback
    }
    if ((awaited && group->may_settle_later()) || (followed == 0 && !group->leads())) {
      mark_dirty(*group);
      continue;
    }
    followed -= group->leads() ? 0 : 1;
    if (group->settle(now_)) {
      mark_dirty(*group);
    } else if (settling_[i] != nullptr) {
      await_tick(*group);
    }
    if (settling_[i] != nullptr && group->applied() != group->announced) {
      group->announced = group->applied();
      applied_.push_back(group->id());
    }
  }
  if (followed == 0 && !settling_.empty()) {
    Shell::timer.give_way();
  }
  settling_.clear();
}

// The clients of this block have their answers, and send new requests.
void Node::go_on() {
  again_.swap(dirty_);
  for (size_t i = 0; i < again_.size() && failure_.ok(); ++i) {
    Group* const group = again_[i];
    if (group == nullptr) {
      continue;
    }
    group->dirty = false;
    group->work(now_);
    if (again_[i] != nullptr) {
      group->wants_settle(now_) ? mark_dirty(*group) : await_tick(*group);
    }
  }
  again_.clear();
}

void Node::await_tick(Group& group) {
  if (!group.dirty && group.place != Group::kNoPlace) {
    active_[group.place].next = group.next_tick(now_);
  }
}

bool Node::hold(Group& group) {
  if (crowded_ || (!is_worth_waiting_for(flush_began_, now_) && !rounds_.holds())) {
    return false;
  }
  if (!std::exchange(group.waits, true)) {
    held_.push_back(&group);
  }
  return true;
}

// Called whenever a reason to hold may have ended: after a turn, after a flush, by the timer.
void Node::release_held() {
  if (held_.empty()) {
    return;
  }
  const Instant now = Shell::clock.now();
  if (is_worth_waiting_for(flush_began_, now)) {
    return;  // its end calls this again, or the next beat
  }
  if (!rounds_.will_hold(now)) {
    for (Group* const group : held_) {
      group->waits = false;
      mark_dirty(*group);
    }
    held_.clear();
  } else if (hold_timer_ == env::TimerId::kNone) {
    hold_timer_ = Shell::timer.start(now + Rounds::kWorthWaiting, [this, alive = alive_] {
      if (*alive) {
        hold_timer_ = env::TimerId::kNone;
        release_held();
      }
    });
  }
}

// Commands of the listeners land in the next turn: this one has already sent and flushed.
void Node::tell_listeners() {
  std::vector<GroupId> applied;
  applied.swap(applied_);
  for (const GroupId id : applied) {
    if (group(id) != nullptr && group(id)->is_occupied()) {
      applied_.push_back(id);  // they could not read it now
      continue;
    }
    for (size_t at = 0; at < listeners_.size(); ++at) {
      listeners_[at]->on_applied(id);
    }
  }
}

void Node::tell_observer() {
  if (changed_.empty() || !observer_) {
    return;
  }
  std::vector<GroupId> changed;
  changed.swap(changed_);
  for (const GroupId id : changed) {
    observer_(id);
  }
}

void Node::on_group_changed(Group& group) {
  // This is also called for each step of an election and of a change of members.
  if (const NodeId leader = group.raft().leader(); !leader.none()) {
    const NodeId before = std::exchange(slots_[group.id().value()].leader, leader);
    Shell::counters.leader_changes += !before.none() && before != leader ? 1 : 0;
  }
  retime(group);
  find_partners_at_ = Instant();
  forwarder_.leader_changed();
  repeater_.leader_changed();
  lived_ = lived_ || !group.raft().leader().none();
  changed_.push_back(group.id());
  if (group.raft().leader().none()) {
    leaderless_.try_emplace(group.id(), now_);
  } else {
    leaderless_.erase(group.id());
  }
}

void Node::when_persisted(Group& group, const raft::PersistPoint& point,
                          std::vector<raft::Message>& after) {
  waiting_.groups.push_back(
      {group.id(), slots_[group.id().value()].birth, point, after.size(), NodeId(), {}});
  std::move(after.begin(), after.end(), std::back_inserter(waiting_.messages));
  after.clear();
}

void Node::when_persisted(Group& group, const raft::PersistPoint& point, NodeId leader,
                          const raft::Acknowledgement& answer) {
  waiting_.groups.push_back(
      {group.id(), slots_[group.id().value()].birth, point, 0, leader, answer});
  if (MUTANT(single_ack_before_persist) && !leader.none()) {
    acknowledge(waiting_.groups.back());
  }
}

void Node::flush() {
  if (flush_began_.has_value() || (!wal_->dirty() && waiting_.groups.empty())) {
    return;
  }
  flush_began_ = now_;
  std::swap(in_flush_, waiting_);
  wal_->flush([this, alive = alive_, has_groups = !founding_](const Status& status) {
    if (*alive) {
      flushed(status, has_groups);
    }
  });
}

void Node::add_listener(service::AppliedListener& listener) { listeners_.push_back(&listener); }

// `has_groups`: this node had founded its groups when the flush began.
void Node::flushed(const Status& status, bool has_groups) {
  flush_began_.reset();
  if (!status.ok()) {
    ++Shell::counters.flush_failures;
    fail(status);
  }
  if (!failure_.ok()) {
    in_flush_.clear();
    return;
  }
  if (!identity_.established && has_groups && !founding_) {
    identity_.established = true;
    const Status stored = store_identity(world_.disk, identity_);
    if (!stored.ok()) {
      fail(stored);
      return;
    }
  }
  now_ = Shell::clock.now();
  std::span<const raft::Message> messages = in_flush_.messages;
  for (size_t i = 0; i < in_flush_.groups.size(); ++i) {
    look_ahead_to_work(in_flush_.groups.size(), i,
                       [this](size_t n) { return group(in_flush_.groups[n].group); });
    const Waiting& waiting = in_flush_.groups[i];
    Slot& slot = slots_[waiting.group.value()];
    if (slot.group != nullptr && slot.birth == waiting.birth) {
      if (!waiting.leader.none()) {
        acknowledge(waiting);
      }
      slot.group->on_persisted(waiting.point, messages.first(waiting.messages), now_);
    }
    messages = messages.subspan(waiting.messages);
  }
  in_flush_.clear();
  release_held();
  schedule_turn();
}

void Node::acknowledge(const Waiting& waiting) {
  ++Shell::counters.messages_sent;
  raft::ShortMessage bytes;
  raft::encode(waiting.answer, bytes);
  lane_to(waiting.leader)
      .add(waiting.leader, waiting.group, rpc::ItemKind::kRaft, bytes.view(), {});
}

// ---- time --------------------------------------------------------------------------------------

// If all groups are quiet, only the heartbeats between nodes are left to do.
void Node::arm_tick() {
  tick_at_ = Shell::clock.now() + options_.tick;
  if (active_.empty() && forwarder_.parked() == 0 && repeater_.is_idle() &&
      !caching_->has_calls()) {
    tick_at_ = std::max(tick_at_, beat_at_);
    ticked_at_ = tick_at_ - options_.tick;  // as if it had done nothing meanwhile
  }
  tick_timer_ = Shell::timer.start(tick_at_, [this, alive = alive_] {
    if (*alive) {
      tick_timer_ = env::TimerId::kNone;
      tick();
    }
  });
}

void Node::tick() {
  now_ = Shell::clock.now();
  // After a stall of this process the messages of leaders and followers still lie in the sockets.
  // If the clock were checked first, it would depose leaders that never went silent, in thousands
  // of groups at once. So the input is read before any leader is given up.
  const bool stalled = now_ - ticked_at_ > kStall && !stall_seen_;
  ticked_at_ = now_;
  stall_seen_ = stalled;
  if (stalled) {
    ++Shell::counters.stalls;
    arm_tick();
    return;
  }
  for (size_t i = 0; i < active_.size() && !awaits_founders();) {
    if (active_[i].next > now_) {
      ++i;
      continue;
    }
    Group& group = *active_[i].group;
    // The group's turn may send something that makes the tick's message unnecessary: an append
    // replaces a heartbeat, or the notice of a commit index.
    if (group.dirty) {
      group.tick_due = true;
      ++i;
      continue;
    }
    group.tick(now_);
    if (!group.dirty && !group.wants_ticks()) {
      deactivate(group);
      continue;
    }
    if (!group.dirty) {
      active_[i].next = group.next_tick(now_);
    }
    ++i;
  }
  if (now_ >= beat_at_) {
    beat_at_ = now_ + options_.raft.heartbeat_interval;
    beat();
  }
  forwarder_.tick(now_);
  repeater_.tick(now_);
  caching_->advance();
  arm_tick();
}

void Node::beat() {
  if (!failure_.ok()) {
    // The process may continue to exist, but it does not lead any more, so its peers should notice
    // its absence.
    send_out();
    return;
  }
  send_heartbeats();
  release_held();
  // If all disks are slow, another leader would be no faster. So the others must have committed
  // entries that this disk has not written yet.
  const auto is_behind = [this](const Waiting& waiting) {
    const Group* const here = group(waiting.group);
    return here != nullptr && here->leads() && here->raft().commit() >= waiting.point.last;
  };
  if (flush_began_.has_value() && now_ - *flush_began_ >= kFlushHangs &&
      (std::any_of(in_flush_.groups.begin(), in_flush_.groups.end(), is_behind) ||
       std::any_of(waiting_.groups.begin(), waiting_.groups.end(), is_behind))) {
    give_up_leadership();
  }
  if (founding_ && founds_alone_at_.has_value() && now_ >= *founds_alone_at_) {
    found_groups();
  }
  if (now_ >= marks_at_) {
    send_state_marks();
  }
  if (const std::optional<Duration> kept = Shell::clock.kept()) {
    clock_file_.save(*kept);
  }
  caching_->renew_leases();
  trust_recovered();
  for (const NodeId lost : liveness_.take_lost(now_)) {
    on_peer_changed(lost);
  }
  send_out();
}

void Node::send_out() {
  caching_->send_out();
  words_.flush();
  outbox_.flush();
}

// ---- cached answers -----------------------------------------------------------------------------

class Node::Ports final : public CachingPorts {
 public:
  explicit Ports(Node& node) : node_(node) {}

  bool is_certain(GroupId id) override {
    Group* const here = node_.group(id);
    if (here == nullptr || !here->leads() || !node_.failure_.ok()) {
      return false;
    }
    if (here->raft().quiet()) {
      here->wake(now());
    }
    return here->raft().lease_read(now()).has_value();
  }
  void send(NodeId peer, const coherence::Message& message) override {
    node_.lane_to(peer).add(peer, GroupId(), rpc::ItemKind::kCache,
                            [&message](std::string& out) { coherence::encode(message, out); });
    node_.schedule_turn();
  }
  void fetch(const service::Query& query, service::Done done) override {
    const bool is_at_home = query.service == coherence::State::kService;
    node_.forward_read(is_at_home ? ForwardKind::kLook : ForwardKind::kFetch, query,
                       std::move(done));
  }
  void change(const service::Query& request, service::Done done) override {
    node_.forward_read(ForwardKind::kChange, request, std::move(done));
  }
  void go_on(GroupId id) override {
    if (Group* const here = node_.group(id); here != nullptr) {
      here->go_on();
    }
  }
  bool leads(GroupId id) const override {
    const Group* const here = node_.group(id);
    return here != nullptr && here->leads();
  }
  bool knows_earlier_leaders(GroupId id) override {
    Group* const here = node_.group(id);
    return here != nullptr && here->cache_gate().know_earlier_leaders();
  }
  bool may_be_kept(GroupId id) override {
    Group* const here = node_.group(id);
    return here != nullptr && here->cache_gate().may_be_kept(now());
  }
  coherence::Place place_of(GroupId id, uint32_t region) const override {
    const service::Hosted* const machine =
        node_.group(id)->machine().service(coherence::State::kService);
    return service::typed<coherence::State>(machine)->place_of(region);
  }
  Instant now() const override { return node_.Shell::clock.now(); }
  Stamp wall() const override { return node_.Shell::clock.wall(); }

 private:
  Node& node_;
};

std::unique_ptr<CachingPorts> Node::make_ports() { return std::make_unique<Ports>(*this); }

std::unique_ptr<Caching> Node::make_caching(uint64_t incarnation) {
  return std::make_unique<Caching>(
      *ports_, *this,
      Caching::Settings{options_.id, options_.raft.lease, options_.raft.heartbeat_interval,
                        incarnation,
                        options_.raft.lease_reads && !options_.cached.empty() &&
                            world_.registry.has(coherence::State::kService),
                        options_.shared_cache});
}

coherence::Front& Node::cache() const { return *caching_; }

bool Node::serve_at_home(Forwarded& request) {
  if (!group(request.group)->leads() || !caching_->is_on()) {
    return false;
  }
  caching_->take({request.group, std::move(request.body), request.kind == ForwardKind::kChange,
                  request.deadline, request.asked_by.none() ? options_.id : request.asked_by,
                  std::move(request.done)});
  return true;
}

}  // namespace quorate::node
