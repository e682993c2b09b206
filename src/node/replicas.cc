// SPDX-License-Identifier: Apache-2.0
#include "node/replicas.h"

#include <algorithm>

#include "base/hash.h"
#include "base/limits.h"
#include "base/prng.h"
#include "meta/placement.h"
#include "node/peers.h"
#include "node/storage.h"
#include "node/turns.h"
#include "raft/config_change.h"

namespace quorate::node {
namespace {

// Bytes that may be in flight to one peer, of all groups together and of one of many: a tenth of a
// second of an ordinary network, so that large values do not delay heartbeats until the leader is
// deposed.
constexpr size_t kLinkBytesMax = 12 * 1024 * 1024;
constexpr size_t kGroupBytesMin = 256 * 1024;

// In steps of priority: the intended leader of a new group may need a second try until all nodes
// are up.
constexpr int kHeadStart = 4;

constexpr Duration kMarksEvery = Duration::seconds(1);

// A client that polls the state of the node now and then must not miss that a replica lost
// something.
constexpr Duration kReplacedShown = Duration::seconds(10);

}  // namespace

void Replicas::create(std::span<const GroupId> wanted) {
  std::vector<GroupId> missing;
  for (const GroupId id : wanted) {
    make_room(id.value());
    if (slots_[id.value()].group == nullptr) {
      missing.push_back(id);
    }
  }
  // While the cluster is being founded, no replica can have been requested. Otherwise there may
  // have been replicas of these groups here before, whose votes are forgotten. So these only vote
  // when a leader has brought them up to date. If that cannot be recorded on disk, the caller tries
  // again.
  if (parts_.founding.is_pending() || !parts_.storage.set_suspects(missing, true).ok()) {
    return;
  }
  for (const GroupId id : missing) {
    raft::Restored empty;
    empty.tail_suspect = true;
    parts_.turns.mark_dirty(add(id, {std::move(empty), new_machine(id), Stamp()}));
  }
}

void Replicas::destroy(GroupId id) {
  Slot& slot = slots_[id.value()];
  if (slot.group == nullptr) {
    return;
  }
  Group* const gone = slot.group.get();
  // Other replicas can answer its reads. They are forwarded when this one cannot be found any more.
  std::vector<WaitingRead> reads = gone->queries().take_all_to_forward();
  gone->abandon();
  gone->cache_gate().close(context_.now);
  parts_.turns.forget(*gone);
  slot.group.reset();
  leaderless_.erase(id);
  halted_.erase(id);
  parts_.host.on_destroyed(id, std::move(reads));
  parts_.storage.wal().remove_group(id);
  parts_.storage.snapshots().remove_group(id);
  // Until the removal is durable a crash brings the replica back, and it must come back as the
  // suspect that it was. So its mark goes last, with the next beat; a mark too many does no harm.
  parts_.storage.wal().flush([this, id, birth = slot.birth, alive = alive_](const Status& status) {
    if (*alive && status.ok()) {
      gone_.emplace_back(id, birth);
    }
  });
  parts_.turns.schedule();
}

Group& Replicas::add(GroupId id, ReplicaState state) {
  Slot& slot = slots_[id.value()];
  ASSERT(slot.group == nullptr, "one replica of a group on a node");
  slot.birth = ++births_;
  slot.group = parts_.host.make_group(id, slot.birth, raft_options(id), std::move(state));
  for (const NodeId peer : parts_.peers.all()) {
    if (!parts_.peers.is_linked(peer)) {
      slot.group->on_link(peer, false, context_.now);
    }
  }
  retime(*slot.group);
  leaderless_[id] = Instant();
  parts_.ticks.activate(*slot.group);
  return *slot.group;
}

raft::Options Replicas::raft_options(GroupId id) const {
  raft::Options result = context_.options.raft;
  result.id = context_.options.id;
  result.cached_bytes_max =
      std::min(result.cached_bytes_max,
               limits::kEntryCacheBytesMax / (parts_.storage.identity().groups + 1));
  // All groups share one link to a peer, and heartbeats wait behind the data in flight.
  result.inflight_bytes_max =
      std::min(result.inflight_bytes_max,
               std::max(kLinkBytesMax / (parts_.storage.identity().groups + 1), kGroupBytesMin));
  result.seed =
      mix64(context_.options.seed ^ (uint64_t{id.value()} << 32) ^ context_.options.id.value());
  return result;
}

// ---- founding -----------------------------------------------------------------------------------

bool Replicas::has_replicas() const {
  return std::ranges::any_of(slots_, [](const Slot& slot) { return slot.group != nullptr; });
}

void Replicas::destroy_all() {
  for (const GroupId id : ids()) {
    destroy(id);
  }
}

bool Replicas::join() {
  create(GroupId(0));
  parts_.turns.schedule();
  return find(GroupId(0)) != nullptr;
}

// Creates the groups of a new cluster. Each founding replica writes the same first entry, the
// configuration of index 1 in term 1, as if a leader of term 1 had sent and committed it. So all
// agree without a message between them.
void Replicas::found(bool is_late) {
  // The meta machine's bootstrap command computes the same from the same input, so that the
  // replicas are where the map wants them.
  meta::PlacementRules rules;
  rules.seed = parts_.storage.identity().cluster_id;
  rules.replication = context_.options.replication_factor;
  for (const Peer& peer : context_.options.initial) {
    rules.nodes.push_back({peer.id});
  }
  std::sort(rules.nodes.begin(), rules.nodes.end(),
            [](const auto& a, const auto& b) { return a.node < b.node; });
  const std::vector<NodeId> meta_voters =
      meta::place_meta(rules, meta::Settings().meta_voters_max, {});
  found_group(GroupId(0), meta_voters, meta_voters.front());
  const meta::Placement placement =
      meta::place(rules, meta::Placement(parts_.storage.identity().groups));
  const std::vector<NodeId> leaders = meta::spread_leaders(rules, placement, {});
  for (uint32_t g = 1; g <= parts_.storage.identity().groups; ++g) {
    found_group(GroupId(g), placement[g - 1], leaders[g - 1]);
  }
  if (is_late) {
    for (const GroupId id : ids()) {
      parts_.host.on_founded_late(id);
    }
  }
}

// The intended leader stands for election before the others, so that leadership is spread from the
// start.
void Replicas::found_group(GroupId id, const std::vector<NodeId>& voters, NodeId leader) {
  const bool ours = std::find(voters.begin(), voters.end(), context_.options.id) != voters.end();
  if (!ours || slots_[id.value()].group != nullptr) {
    return;
  }
  raft::ConfigChange change;
  for (const NodeId voter : voters) {
    change.changes.push_back({raft::ChangeKind::kAddVoter, voter});
  }
  const raft::Entry first{Index(1), Term(1), raft::EntryKind::kConfig, Stamp(),
                          Buffer::adopt(raft::encode(change))};
  const wal::State state{Term(1), NodeId(), Index(1)};
  const wal::Record record{first.index, first.term, static_cast<uint8_t>(first.kind), first.at,
                           first.payload};
  parts_.storage.wal().append(id, &state, {&record, 1});
  raft::Restored restored;
  restored.hard_state = {Term(1), NodeId(), Index(1)};
  restored.last = Index(1);
  restored.terms = {{Index(1), Term(1)}};
  restored.configs = {first};
  restored.newborn = true;
  if (leader != context_.options.id) {
    restored.greatest_priority = context_.options.raft.priority + kHeadStart;
  }
  Group& group = add(id, {std::move(restored), new_machine(id), Stamp()});
  parts_.turns.mark_dirty(group);
}

// ---- suspects and replacements ------------------------------------------------------------------

// Replicas that a leader has brought up to date vote from now on, also after a restart. The marks
// of replicas whose removal is durable are removed too.
void Replicas::trust_recovered() {
  std::vector<GroupId> clean;
  for (const auto& [id, birth] : gone_) {
    if (find(id) == nullptr && slots_[id.value()].birth == birth) {  // else its successor's mark
      clean.push_back(id);
    }
  }
  std::vector<std::pair<GroupId, uint64_t>> recovered;
  for (const GroupId id : parts_.storage.identity().suspects) {
    const Group* const here = find(id);
    if (here != nullptr && !here->raft().suspect() && !here->raft().has_holes()) {
      recovered.emplace_back(id, slots_[id.value()].birth);
      clean.push_back(id);
    }
  }
  if (!parts_.storage.set_suspects(clean, false).ok()) {
    return;  // said again at the next beat
  }
  gone_.clear();
  if (recovered.empty()) {
    return;
  }
  for (const auto& [id, birth] : recovered) {
    parts_.storage.wal().trust(id);
  }
  // After this flush a restart would trust them, too, and their leaders may rely on them.
  parts_.storage.wal().flush(
      [this, recovered = std::move(recovered), alive = alive_](const Status& status) {
        for (const auto& [id, birth] : recovered) {
          if (*alive && status.ok() && find(id) != nullptr && slots_[id.value()].birth == birth) {
            find(id)->log().raft().on_trusted();
          }
        }
      });
}

// The data directory of this node, or those of others, was restored from an old copy, and the group
// continued without entries that a majority had acknowledged. Only this replica still has them, and
// it can neither follow nor lead. So it drops them and takes the state of the leader, as a new
// replica does. This also means that it does not vote until then.
void Replicas::on_diverged(Group& group) {
  if (std::find(diverged_.begin(), diverged_.end(), group.id()) == diverged_.end()) {
    diverged_.push_back(group.id());
    parts_.turns.schedule();
  }
}

void Replicas::replace_diverged() {
  if (diverged_.empty()) {
    return;  // as in nearly every turn
  }
  for (const GroupId id : std::exchange(diverged_, {})) {
    if (find(id) == nullptr) {
      continue;
    }
    ++context_.counters.replicas_diverged;
    replaced_[id] = context_.now;
    const std::optional<raft::Message> farewell = find(id)->raft().farewell();
    destroy(id);
    create(id);
    if (farewell.has_value()) {
      parts_.outboxes.send(id, *farewell);
    }
  }
}

std::vector<GroupId> Replicas::replaced() const {
  std::vector<GroupId> recent;
  for (const auto& [id, when] : replaced_) {
    const Group* const here = find(id);
    if (here == nullptr || here->raft().suspect() || context_.now - when < kReplacedShown) {
      recent.push_back(id);
    }
  }
  return recent;
}

void Replicas::on_state_mark(NodeId from, GroupId id, std::string_view bytes) {
  StateMark mark;
  if (!decode(bytes, mark)) {
    ++context_.counters.messages_bad;
  } else if (Group* const here = find(id); here != nullptr) {
    here->on_state_mark(mark, from);
  }
}

// The marks are sent behind the entries that are on their way, in the order in which a follower
// applies them. A follower whose state differs drops it, and does not vote until it has caught up.
// So one follower is checked at a time, and none while the group would have no majority without it.
void Replicas::send_state_marks() {
  if (context_.now < marks_at_) {
    return;
  }
  marks_at_ = context_.now + kMarksEvery;
  const auto round = static_cast<size_t>(context_.now.nanos() / kMarksEvery.nanos());
  for (Slot& slot : slots_) {
    const std::optional<StateMark> mark =
        slot.group == nullptr ? std::nullopt : slot.group->state_mark();
    const std::vector<raft::PeerView> peers =
        mark.has_value() ? slot.group->raft().peers() : std::vector<raft::PeerView>();
    if (peers.empty()) {
      continue;
    }
    const raft::PeerView& next = peers[round % peers.size()];
    size_t voters = 1;  // with the leader
    size_t others = 1;  // that make a majority without the next one
    for (const raft::PeerView& peer : peers) {
      voters += peer.learner ? 0 : 1;
      others += !peer.learner && peer.active && !peer.doubted && peer.node != next.node ? 1 : 0;
    }
    if (next.learner || others > voters / 2) {
      parts_.outboxes.ordered().add(next.node, slot.group->id(), rpc::ItemKind::kState,
                                    encode(*mark), {});
    } else {
      slot.group->repeat_state_mark();
    }
  }
}

// ---- events -------------------------------------------------------------------------------------

void Replicas::on_raft_message(NodeId from, GroupId id, const Buffer& bytes) {
  Group* const here = find(id);
  if (here == nullptr || parts_.founding.awaits_founders()) {
    return;  // a replica that placement has not made yet, or has removed
  }
  // The two most frequent messages are decoded without a raft::Message.
  raft::Acknowledgement answer;
  if (raft::decode(bytes.view(), answer)) {
    ++context_.counters.messages_received;
    return here->step(answer, from, context_.now);
  }
  raft::SingleAppend append;
  if (raft::decode(bytes.view(), bytes, append)) {
    ++context_.counters.messages_received;
    return here->step(append, from, context_.now);
  }
  Result<raft::Message> message = raft::decode_message(bytes);
  if (!message.ok()) {
    ++context_.counters.messages_bad;
    return;
  }
  message->from = from;
  message->to = context_.options.id;
  ++context_.counters.messages_received;
  here->step(std::move(*message), context_.now);
}

void Replicas::on_group_changed(Group& group) {
  // This is also called for each step of an election and of a change of members.
  if (const NodeId leader = group.raft().leader(); !leader.none()) {
    const NodeId before = std::exchange(slots_[group.id().value()].leader, leader);
    context_.counters.leader_changes += !before.none() && before != leader ? 1 : 0;
  }
  retime(group);
  parts_.host.on_role_changed(group.id());
  if (group.raft().leader().none()) {
    leaderless_.try_emplace(group.id(), context_.now);
  } else {
    parts_.founding.note_life();
    leaderless_.erase(group.id());
  }
}

void Replicas::on_link(NodeId peer, bool up) {
  for_each([&](Group& group) { group.on_link(peer, up, context_.now); });
}

// Quiet groups rely on the nodes' heartbeats instead of their leaders'. A peer that was lost, came
// back or restarted may have missed something, or may not lead any more.
void Replicas::on_peer_changed(NodeId peer) {
  for_each([&](Group& group) {
    group.repeat_state_mark();
    if (group.raft().quiet() && (group.leads() || group.raft().leader() == peer)) {
      group.wake(context_.now);
    }
  });
}

void Replicas::retime(Group& group) {
  group.log().raft().set_timing(parts_.peers.timing_of(group.raft().config(), group.leads()));
}

// The follower with the longest log can take over soonest.
void Replicas::give_up_leadership() {
  for (Slot& slot : slots_) {
    if (slot.group == nullptr || !slot.group->leads()) {
      continue;
    }
    const std::vector<raft::PeerView> peers = slot.group->raft().peers();
    const raft::PeerView* best = nullptr;
    for (const raft::PeerView& peer : peers) {
      const bool able = peer.active && !peer.learner && peer.node != context_.options.id;
      if (able && (best == nullptr || best->match < peer.match)) {
        best = &peer;
      }
    }
    if (best != nullptr) {
      (void)slot.group->transfer_at_once(best->node);
    }
  }
}

// ---- views --------------------------------------------------------------------------------------

std::vector<GroupId> Replicas::ids() const {
  std::vector<GroupId> all;
  for (uint32_t g = 0; g < slots_.size(); ++g) {
    if (slots_[g].group != nullptr) {
      all.push_back(GroupId(g));
    }
  }
  return all;
}

size_t Replicas::led() const {
  return static_cast<size_t>(std::count_if(slots_.begin(), slots_.end(), [](const Slot& slot) {
    return slot.group != nullptr && slot.group->leads();
  }));
}

void Replicas::check_invariants() const {
  for (const Slot& slot : slots_) {
    if (slot.group != nullptr) {
      slot.group->raft().check_invariants();
      ASSERT(slot.group->dirty || slot.group->raft().has_ready() ||
             slot.group->raft().leader().none() == leaderless_.contains(slot.group->id()));
    }
  }
}

}  // namespace quorate::node
