// SPDX-License-Identifier: Apache-2.0
#include "node/node.h"

#include <algorithm>

#include "base/hash.h"
#include "base/limits.h"
#include "base/prng.h"
#include "node/caching.h"
#include "raft/config_change.h"

namespace quorate::node {
namespace {

// Differs between any two starts of a node, unless both of its clocks were turned back together.
uint64_t incarnation_at(const env::Clock& clock) {
  return mix64(static_cast<uint64_t>(clock.wall().micros())) ^
         static_cast<uint64_t>(clock.now().nanos());
}

}  // namespace

Node::Node(const World& world, Options settings)
    : Shell(world.clock, world.timer, options_),
      world_(world),
      options_(std::move(settings)),
      clock_file_(world.disk, options_.boot),
      outbox_(world.net),
      words_(world.net, rpc::Outbox::Order::kFirst),
      calls_(world.clock, world.timer, outbox_),
      liveness_(options_.raft.election_timeout_max, incarnation_at(world.clock),
                world.registry.level()),
      forwarder_(*this, options_.id),
      repeater_(*this, world.registry, Shell::counters,
                {options_.id, service::session_of_node(mix64(incarnation_at(world.clock)) +
                                                       mix64(options_.id.value()))}),
      entrance_(options_.cached, world.clock, world.timer),
      ports_(make_ports()),
      caching_(make_caching(incarnation_at(world.clock))),
      now_(world.clock.now()) {
  calls_.set_handler([this](NodeId from, std::string_view request, rpc::Calls::Answer answer) {
    on_call(from, request, std::move(answer));
  });
  for (const Peer& peer : options_.initial) {
    if (peer.id != options_.id) {
      set_peer(peer.id, peer.address);
    }
  }
}

Node::~Node() {
  *alive_ = false;
  world_.net.set_handler(nullptr);
  world_.timer.cancel(tick_timer_);
  world_.timer.cancel(hold_timer_);
  for (Slot& slot : slots_) {
    if (slot.group != nullptr) {
      slot.group->abandon();
    }
  }
}

// ---- frames -------------------------------------------------------------------------------------

void Node::on_frame(NodeId from, std::string_view bytes) {
  now_ = Shell::clock.now();
  const Buffer frame = Buffer::copy(bytes);
  rpc::FrameReader reader(frame);
  // Only so many are handled at a time, because a frame may have millions of empty ones.
  constexpr size_t kItemsAtOnce = 256;
  std::vector<rpc::Item> items = std::exchange(items_, {});
  do {
    items.clear();
    for (rpc::Item item; items.size() < kItemsAtOnce && reader.next(item);) {
      items.push_back(std::move(item));
    }
    const bool crowded = items.size() + dirty_.size() >= options_.crowd;
    for (size_t i = 0; i < items.size(); ++i) {
      look_ahead_to_work(items.size(), i, [&](size_t n) { return group(items[n].group); });
      on_item(from, items[i]);
      if (crowded && (i + 1) % options_.block == 0 && failure_.ok()) {
        advance(true);
      }
    }
  } while (items.size() == kItemsAtOnce);
  items.clear();
  items_ = std::move(items);
  if (!reader.ok()) {
    ++Shell::counters.messages_bad;
  }
  schedule_turn();
}

void Node::on_item(NodeId from, const rpc::Item& item) {
  switch (item.kind) {
    case rpc::ItemKind::kRaft: on_raft_message(from, item.group, item.bytes); break;
    case rpc::ItemKind::kRequest: calls_.on_request(from, item.bytes.view()); break;
    case rpc::ItemKind::kAnswer: calls_.on_answer(from, item.bytes.view()); break;
    case rpc::ItemKind::kFounding: on_founding(from, item.bytes.view()); break;
    case rpc::ItemKind::kHeartbeat: on_heartbeat(from, item.bytes.view()); break;
    case rpc::ItemKind::kTiming: on_timing(from, item.bytes.view()); break;
    case rpc::ItemKind::kState: on_state_mark(from, item.group, item.bytes.view()); break;
    case rpc::ItemKind::kCache:
      Shell::counters.messages_bad += caching_->on_message(from, item.bytes.view()) ? 0 : 1;
      break;
    case rpc::ItemKind::kRemoved:
      removed_ = true;
      on_peer_changed(from);  // it may have let us go while its groups were quiet
      break;
    default: ++Shell::counters.messages_bad; break;
  }
}

void Node::on_raft_message(NodeId from, GroupId id, const Buffer& bytes) {
  Group* const here = group(id);
  if (here == nullptr || awaits_founders()) {
    return;  // a replica that placement has not made yet, or has removed
  }
  raft::Acknowledgement answer;
  if (raft::decode(bytes.view(), answer)) {
    ++Shell::counters.messages_received;
    return here->step(answer, from, now_);
  }
  raft::SingleAppend append;
  if (raft::decode(bytes.view(), bytes, append)) {
    ++Shell::counters.messages_received;
    return here->step(append, from, now_);
  }
  Result<raft::Message> message = raft::decode_message(bytes);
  if (!message.ok()) {
    ++Shell::counters.messages_bad;
    return;
  }
  message->from = from;
  message->to = options_.id;
  ++Shell::counters.messages_received;
  here->step(std::move(*message), now_);
}

// Leaders are known by their heartbeats, and lead by the answers. Behind some megabytes on a slow
// network these would come too late. Entries keep their order among themselves.
rpc::Outbox& Node::lane_to(NodeId peer) {
  return world_.net.queued_bytes(peer) > limits::kFrameBytesTarget ? words_ : outbox_;
}

void Node::send(GroupId id, const raft::Message& message) {
  ++Shell::counters.messages_sent;
  const bool carries = message.as<raft::Append>() != nullptr ||
                       message.as<raft::Snapshot>() != nullptr ||
                       message.as<raft::RepairAnswer>() != nullptr;
  rpc::Outbox& lane = carries ? outbox_ : lane_to(message.to);
  lane.add(message.to, id, rpc::ItemKind::kRaft,
           [&message](std::string& out) { raft::encode(message, out); });
}

void Node::send(GroupId id, const raft::SingleAppend& append, const raft::Receivers& followers) {
  raft::ShortMessage head;
  raft::encode_head(append, head);
  for (const NodeId follower : followers) {
    ++Shell::counters.messages_sent;
    outbox_.add(follower, id, rpc::ItemKind::kRaft, head.view(), append.payload.view());
  }
}

void Node::on_link(NodeId peer, bool up) {
  now_ = Shell::clock.now();
  // Before any vote goes this way: who wins an election then knows the clocks of its voters.
  if (up && failure_.ok() && std::find(peers_.begin(), peers_.end(), peer) != peers_.end()) {
    add_heartbeat(outbox_, peer);
    schedule_turn();
  }
  up ? calls_.on_link_up(peer) : calls_.on_link_down(peer);
  std::erase(linked_, peer);
  if (up) {
    linked_.push_back(peer);
  }
  tell_link(peer, up);
  if (!up) {
    on_peer_changed(peer);  // if its process has ended, no heartbeat needs to be missed first
  }
}

void Node::tell_link(NodeId peer, bool up) {
  for (Slot& slot : slots_) {
    if (slot.group != nullptr) {
      slot.group->on_link(peer, up, now_);
    }
  }
}

// The net tells of links that come and go, not of those that are missing from the beginning.
bool Node::is_linked(NodeId peer) const {
  return std::find(linked_.begin(), linked_.end(), peer) != linked_.end();
}

void Node::set_peer(NodeId peer, const std::string& address) {
  if (std::find(peers_.begin(), peers_.end(), peer) == peers_.end()) {
    peers_.push_back(peer);
    if (!is_linked(peer)) {
      tell_link(peer, false);
    }
  }
  world_.net.set_peer(peer, address);
}

void Node::remove_peer(NodeId peer) {
  if (std::find(former_.begin(), former_.end(), peer) != former_.end()) {
    return;
  }
  former_.push_back(peer);
  std::erase(peers_, peer);
  liveness_.forget(peer);
  distances_.forget(peer);
  partners_.erase(peer);
  Shell::clock.forget(peer);
  calls_.forget(peer);
  world_.net.remove_peer(peer);
  on_peer_changed(peer);  // nobody will say any more that it is lost
}

bool Node::peer_alive(NodeId peer) const {
  return peer == options_.id || liveness_.alive(peer, Shell::clock.now());
}

// ---- replicas -----------------------------------------------------------------------------------

Group* Node::group(GroupId id) {
  return id.value() < slots_.size() ? slots_[id.value()].group.get() : nullptr;
}

const Group* Node::group(GroupId id) const {
  return id.value() < slots_.size() ? slots_[id.value()].group.get() : nullptr;
}

std::vector<GroupId> Node::group_ids() const {
  std::vector<GroupId> ids;
  for (uint32_t g = 0; g < slots_.size(); ++g) {
    if (slots_[g].group != nullptr) {
      ids.push_back(GroupId(g));
    }
  }
  return ids;
}

void Node::create_groups(std::span<const GroupId> ids) {
  std::vector<GroupId> missing;
  for (const GroupId id : ids) {
    if (id.value() >= slots_.size()) {
      slots_.resize(id.value() + 1);
    }
    if (slots_[id.value()].group == nullptr) {
      missing.push_back(id);
    }
  }
  // While the cluster is being founded, no replica can have been requested. Otherwise there may
  // have been replicas of these groups here before, whose votes are forgotten. So these only vote
  // when a leader has brought them up to date. If that cannot be recorded on disk, the caller tries
  // again.
  if (founding_ || !set_suspects(missing, true).ok()) {
    return;
  }
  for (const GroupId id : missing) {
    raft::Restored empty;
    empty.tail_suspect = true;
    mark_dirty(add_group(id, {std::move(empty), new_machine(id), Stamp()}));
  }
}

void Node::destroy_group(GroupId id) {
  Slot& slot = slots_[id.value()];
  if (slot.group == nullptr) {
    return;
  }
  Group* const gone = slot.group.get();
  std::vector<WaitingRead> reads = gone->take_reads();
  gone->abandon();
  caching_->restart(id, Term(), now_);
  std::erase(dirty_, gone);
  deactivate(*gone);
  std::erase(held_, gone);
  std::replace(turning_.begin(), turning_.end(), gone, static_cast<Group*>(nullptr));
  std::replace(settling_.begin(), settling_.end(), gone, static_cast<Group*>(nullptr));
  std::replace(again_.begin(), again_.end(), gone, static_cast<Group*>(nullptr));
  slot.group.reset();
  applied_.push_back(id);  // the listeners must ask the leader from now on
  leaderless_.erase(id);
  halted_groups_.erase(id);
  for (WaitingRead& read : reads) {
    hand_on(id, std::move(read));
  }
  wal_->remove_group(id);
  snapshots_->remove_group(id);
  // Until the removal is durable a crash brings the replica back, and it must come back as the
  // suspect that it was. So its mark goes last, with the next beat; a mark too many does no harm.
  wal_->flush([this, id, birth = slot.birth, alive = alive_](const Status& status) {
    if (*alive && status.ok()) {
      gone_.emplace_back(id, birth);
    }
  });
  schedule_turn();
}

bool Node::begin_snapshot() {
  if (snapshotting_) {
    return false;
  }
  snapshotting_ = true;
  return true;
}

void Node::fail(const Status& status) {
  ASSERT(!status.ok());
  if (failure_.ok()) {
    failure_ = status;
  }
}

uint8_t Node::level_of(const raft::Config& members) const {
  uint8_t level = world_.registry.level();
  for (const NodeId node : raft::members(members)) {
    if (node != options_.id && !raft::is_witness(members, node)) {
      level = std::min(level, liveness_.level_of(node));
    }
  }
  return level;
}

void Node::give_up_leadership() {
  for (Slot& slot : slots_) {
    if (slot.group == nullptr || !slot.group->leads()) {
      continue;
    }
    const std::vector<raft::PeerView> peers = slot.group->raft().peers();
    const raft::PeerView* best = nullptr;
    for (const raft::PeerView& peer : peers) {
      const bool able = peer.active && !peer.learner && !peer.witness && peer.node != options_.id;
      if (able && (best == nullptr || best->match < peer.match)) {
        best = &peer;
      }
    }
    if (best != nullptr) {
      (void)slot.group->transfer_at_once(best->node);
    }
  }
}

size_t Node::led_groups() const {
  return static_cast<size_t>(std::count_if(slots_.begin(), slots_.end(), [](const Slot& slot) {
    return slot.group != nullptr && slot.group->leads();
  }));
}

void Node::check_invariants() const {
  for (const Slot& slot : slots_) {
    if (slot.group != nullptr) {
      slot.group->raft().check_invariants();
      ASSERT(slot.group->dirty || slot.group->raft().has_ready() ||
             slot.group->raft().leader().none() == leaderless_.contains(slot.group->id()));
    }
  }
}

}  // namespace quorate::node
