// SPDX-License-Identifier: Apache-2.0
// Founding: how a new cluster begins, and how a node with an empty directory tells a new cluster
// from one that has lived without it.
//
// A founding replica is a voter from its first moment, with a log that is complete by definition.
// That is only true once. A node whose directory was lost looks the same, but what it had
// acknowledged is gone, and a vote of its empty log could elect a leader that lacks it too. So all
// nodes say how far they are, and a founder goes on when all others are as far:
//
//   new       the directory is empty. If all other founders are new or have founded, it founds its
//             groups. If any node has lived, this one has lost its directory: it holds no group but
//             group 0, and that as a suspect.
//   founded   the first entries of its groups are durable, but no replica here takes part in
//             anything. If all other founders have founded, or any node has lived, the replicas
//             begin to vote, stand for election and serve.
//   lived     the replicas may have taken part in elections.
//
// So a founder that hears of a node that has lived can only be new if it has lost what it founded,
// however slow it was, and whenever it was restarted.
//
// A node that founds a cluster alone has nobody to ask. But nodes that joined it later may know it,
// and they connect to its address again and again, so it listens for a moment.
//
// A suspect replica neither votes nor stands until a leader has brought it up to date; the mark is
// durable. See docs/decisions/founding.md.
#include <algorithm>

#include "base/hash.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "meta/placement.h"
#include "node/node.h"
#include "raft/config_change.h"

namespace quorate::node {
namespace {

// In steps of priority: the intended leader of a new group may need a second try until all nodes
// are up.
constexpr int kHeadStart = 4;

constexpr Duration kMarksEvery = Duration::seconds(1);

// A client that polls the state of the node now and then must not miss that a replica lost
// something.
constexpr Duration kReplacedShown = Duration::seconds(10);

enum class Stage : uint8_t { kNew, kLived, kFounded };  // the numbers are part of the protocol

}  // namespace

Status Node::begin_founding(bool groups_unknown) {
  if (options_.initial.empty()) {
    return Status::success();  // joins an existing cluster: placement will ask for replicas
  }
  const bool alone = options_.initial.size() == 1;
  const bool is_empty = !groups_unknown && group_ids().empty();
  const bool asks = alone ? is_empty && options_.lone_founder_listens > Duration()
                          : !MUTANT(founds_without_asking);
  if (asks) {
    // Any groups here were founded by a start that was interrupted, and never acknowledged
    // anything. If they voted or led now, this would look like a cluster that has been in use.
    for (const GroupId id : group_ids()) {
      destroy_group(id);
    }
    lived_ = false;
    founding_ = true;
    if (alone) {
      founds_alone_at_ = Shell::clock.now() + options_.lone_founder_listens;
    }
    return Status::success();
  }
  // The log may have lost a group that lived here without a trace, and no other node would know.
  if (groups_unknown) {
    return Status(Code::kCorrupted,
                  "the directory does not say that its cluster has lived, but its log has lost "
                  "groups that it cannot name: restore a backup, or empty the directory if it was "
                  "never in use");
  }
  found_groups();
  return Status::success();
}

void Node::write_founding(std::string& out) const {
  const Stage stage = lived_ ? Stage::kLived : has_founded() ? Stage::kFounded : Stage::kNew;
  Writer writer(out);
  writer.u8(static_cast<uint8_t>(stage));
  writer.varint(identity_.partitions);
  writer.varint(identity_.groups);
}

// A start that was cut short before the groups were durable begins again as new. A founder without
// any replica has nothing that could be lost.
bool Node::has_founded() const {
  return !founding_ && (identity_.established || group_ids().empty());
}

bool Node::awaits_founders() const { return !lived_ && options_.initial.size() > 1; }

void Node::on_founding(NodeId from, std::string_view bytes) {
  Reader reader(bytes);
  const auto stage = static_cast<Stage>(reader.u8());
  const bool lived = stage == Stage::kLived;
  const uint64_t partitions = reader.varint();
  const uint64_t groups = reader.varint();
  const bool founder = std::any_of(options_.initial.begin(), options_.initial.end(),
                                   [from](const Peer& peer) { return peer.id == from; });
  if ((!founding_ && !awaits_founders()) || (!lived && !founder) || stage > Stage::kFounded ||
      !reader.done() || partitions == 0 || partitions > groups || groups > kSlots) {
    return;
  }
  const auto all_are_ready = [&] {  // `from` and the others are as far as this node
    if (std::find(ready_founders_.begin(), ready_founders_.end(), from) == ready_founders_.end()) {
      ready_founders_.push_back(from);
    }
    return ready_founders_.size() + 1 >= options_.initial.size();
  };
  if (!founding_) {
    if (has_founded() && (lived || (stage == Stage::kFounded && all_are_ready()))) {
      begin_to_live();
    }
    return;
  }
  if (lived) {
    founds_alone_at_.reset();
  }
  if (!agree_on_size(stage != Stage::kNew, static_cast<uint32_t>(groups),
                     static_cast<uint32_t>(partitions))) {
    return;  // the next word of a peer tries again
  }
  // Any node that has seen the cluster live may say so: all founders may have been replaced since.
  if (lived) {
    notes_.push_back(
        "the data directory is new, but its cluster has lived: rebuilding from the others");
    founding_ = false;
    identity_.established = true;
    begin_to_live();  // placement requests the other groups when group 0 lists them
    founding_ = !lived_;
    return;
  }
  if (all_are_ready()) {
    ready_founders_.clear();  // from now on it counts who has founded
    found_groups();
  }
}

void Node::begin_to_live() {
  create_group(GroupId(0));               // a node that does not vote there learns it
  lived_ = group(GroupId(0)) != nullptr;  // not written down: the next word of a peer tries again
  schedule_turn();
}

// All nodes must agree on these numbers, or they would look for the same key or queue in different
// groups. Whoever has groups decides. The founders of a new cluster all take the largest numbers
// that one of them was given. Returns false if the numbers cannot be written to disk.
bool Node::agree_on_size(bool has_groups, uint32_t groups, uint32_t partitions) {
  if (!has_groups && size_is_final_) {
    return true;
  }
  Identity agreed = identity_;
  agreed.groups = has_groups ? groups : std::max(groups, identity_.groups);
  agreed.partitions = has_groups ? partitions : std::max(partitions, identity_.partitions);
  if (agreed == identity_) {
    size_is_final_ = has_groups;
    return true;
  }
  if (!store_identity(world_.disk, agreed).ok()) {
    return false;
  }
  identity_ = std::move(agreed);
  size_is_final_ = has_groups;
  slots_.resize(std::max(slots_.size(), size_t{identity_.groups} + 1));
  for (auto& [owner, changed] : size_listeners_) {
    changed();
  }
  // The requests that wait here were addressed by the old numbers. None of them has left this node.
  const Status resized(Code::kUnavailable,
                       "this node has only now learned how many groups its cluster has");
  forwarder_.refuse_all(resized);
  repeater_.refuse_waiting(resized);
  return true;
}

void Node::on_size(const void* owner, UniqueFunction<void()> changed) {
  size_listeners_[owner] = std::move(changed);
}

std::vector<NodeId> Node::awaited() const {
  std::vector<NodeId> silent;
  for (const Peer& peer : options_.initial) {
    if (awaits_founders() && peer.id != options_.id &&
        std::find(ready_founders_.begin(), ready_founders_.end(), peer.id) ==
            ready_founders_.end()) {
      silent.push_back(peer.id);
    }
  }
  return silent;
}

Status Node::set_suspects(std::span<const GroupId> ids, bool suspect) {
  Identity changed = identity_;
  for (const GroupId id : ids) {
    const auto at = std::lower_bound(changed.suspects.begin(), changed.suspects.end(), id);
    const bool known = at != changed.suspects.end() && *at == id;
    if (suspect && !known) {
      changed.suspects.insert(at, id);
    } else if (!suspect && known) {
      changed.suspects.erase(at);
    }
  }
  if (changed == identity_) {
    return Status::success();
  }
  RETURN_IF_ERROR(store_identity(world_.disk, changed));
  identity_ = std::move(changed);
  return Status::success();
}

// Replicas that a leader has brought up to date vote from now on, also after a restart. The marks
// of replicas whose removal is durable are removed too.
void Node::trust_recovered() {
  std::vector<GroupId> clean;
  for (const auto& [id, birth] : gone_) {
    if (group(id) == nullptr && slots_[id.value()].birth == birth) {  // else its successor's mark
      clean.push_back(id);
    }
  }
  std::vector<std::pair<GroupId, uint64_t>> recovered;
  for (const GroupId id : identity_.suspects) {
    const Group* const here = group(id);
    if (here != nullptr && !here->raft().suspect() && !here->raft().has_holes()) {
      recovered.emplace_back(id, slots_[id.value()].birth);
      clean.push_back(id);
    }
  }
  if (!set_suspects(clean, false).ok()) {
    return;  // said again at the next beat
  }
  gone_.clear();
  if (recovered.empty()) {
    return;
  }
  for (const auto& [id, birth] : recovered) {
    wal_->trust(id);
  }
  // After this flush a restart would trust them, too, and their leaders may rely on them.
  wal_->flush([this, recovered = std::move(recovered), alive = alive_](const Status& status) {
    for (const auto& [id, birth] : recovered) {
      if (*alive && status.ok() && group(id) != nullptr && slots_[id.value()].birth == birth) {
        group(id)->on_trusted();
      }
    }
  });
}

// The data directory of this node, or those of others, was restored from an old copy, and the group
// continued without entries that a majority had acknowledged. Only this replica still has them, and
// it can neither follow nor lead. So it drops them and takes the state of the leader, as a new
// replica does. This also means that it does not vote until then.
void Node::on_diverged(Group& group) {
  if (std::find(diverged_.begin(), diverged_.end(), group.id()) == diverged_.end()) {
    diverged_.push_back(group.id());
    schedule_turn();
  }
}

void Node::replace_diverged() {
  for (const GroupId id : std::exchange(diverged_, {})) {
    if (group(id) == nullptr) {
      continue;
    }
    ++Shell::counters.replicas_diverged;
    replaced_[id] = now_;
    const std::optional<raft::Message> farewell = group(id)->raft().farewell();
    destroy_group(id);
    create_group(id);
    if (farewell.has_value()) {
      send(id, *farewell);
    }
  }
}

void Node::on_state_mark(NodeId from, GroupId id, std::string_view bytes) {
  StateMark mark;
  if (!decode(bytes, mark)) {
    ++Shell::counters.messages_bad;
  } else if (Group* const here = group(id); here != nullptr) {
    here->on_state_mark(mark, from);
  }
}

// The marks are sent behind the entries that are on their way, in the order in which a follower
// applies them. A follower whose state differs drops it, and does not vote until it has caught up.
// So one follower is checked at a time, and none while the group would have no majority without it.
void Node::send_state_marks() {
  marks_at_ = now_ + kMarksEvery;
  const auto round = static_cast<size_t>(now_.nanos() / kMarksEvery.nanos());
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
      outbox_.add(next.node, slot.group->id(), rpc::ItemKind::kState, encode(*mark), {});
    } else {
      slot.group->repeat_state_mark();
    }
  }
}

std::vector<GroupId> Node::replaced() const {
  std::vector<GroupId> recent;
  for (const auto& [id, when] : replaced_) {
    const Group* const here = group(id);
    if (here == nullptr || here->raft().suspect() || now_ - when < kReplacedShown) {
      recent.push_back(id);
    }
  }
  return recent;
}

std::optional<service::meta::Bootstrap> Node::first_map() const {
  if (options_.initial.empty()) {
    return std::nullopt;
  }
  service::meta::Bootstrap bootstrap;
  bootstrap.settings.cluster_id = identity_.cluster_id;
  bootstrap.settings.identity = mix64(options_.seed) | 1;
  bootstrap.settings.replication = options_.replication_factor;
  bootstrap.groups = identity_.groups;
  for (const Peer& peer : options_.initial) {
    service::meta::NodeSpec spec;
    spec.id = peer.id;
    spec.addresses = {peer.address, peer.http_address, peer.resp_address};
    bootstrap.nodes.push_back(std::move(spec));
  }
  return bootstrap;
}

// Creates the groups of a new cluster. Each founding replica writes the same first entry, the
// configuration of index 1 in term 1, as if a leader of term 1 had sent and committed it. So all
// agree without a message between them.
void Node::found_groups() {
  if (options_.initial.empty()) {
    return;  // joins an existing cluster: placement will ask for replicas
  }
  // The meta machine's bootstrap command computes the same from the same input, so that the
  // replicas are where the map wants them.
  service::meta::PlacementRules rules;
  rules.seed = identity_.cluster_id;
  rules.replication = options_.replication_factor;
  for (const Peer& peer : options_.initial) {
    rules.nodes.push_back({peer.id});
  }
  std::sort(rules.nodes.begin(), rules.nodes.end(),
            [](const auto& a, const auto& b) { return a.node < b.node; });
  const std::vector<NodeId> meta_voters =
      service::meta::place_meta(rules, service::meta::Settings().meta_voters_max, {});
  found_group(GroupId(0), meta_voters, meta_voters.front());
  const service::meta::Placement placement =
      service::meta::place(rules, service::meta::Placement(identity_.groups));
  const std::vector<NodeId> leaders = service::meta::spread_leaders(rules, placement, {});
  for (uint32_t g = 1; g <= identity_.groups; ++g) {
    std::vector<NodeId> voters;
    for (const service::meta::Replica& replica : placement[g - 1]) {
      voters.push_back(replica.node);
    }
    found_group(GroupId(g), voters, leaders[g - 1]);
  }
  if (std::exchange(founding_, false)) {
    for (const GroupId id : group_ids()) {
      changed_.push_back(id);
    }
  }
}

// The intended leader stands for election before the others, so that leadership is spread from the
// start.
void Node::found_group(GroupId id, const std::vector<NodeId>& voters, NodeId leader) {
  const bool ours = std::find(voters.begin(), voters.end(), options_.id) != voters.end();
  if (!ours || slots_[id.value()].group != nullptr) {
    return;
  }
  raft::ConfigChange change;
  for (const NodeId voter : voters) {
    change.changes.push_back({raft::ChangeKind::kAddVoter, voter});
  }
  const raft::Entry first{Index(1), Term(1), raft::EntryKind::kConfig, Stamp(),
                          Buffer::take(raft::encode(change))};
  const wal::State state{Term(1), NodeId(), Index(1)};
  const wal::Record record{first.index, first.term, static_cast<uint8_t>(first.kind), first.at,
                           first.payload};
  wal_->append(id, &state, {&record, 1});
  raft::Restored restored;
  restored.hard_state = {Term(1), NodeId(), Index(1)};
  restored.last = Index(1);
  restored.terms = {{Index(1), Term(1)}};
  restored.configs = {first};
  restored.newborn = true;
  if (leader != options_.id) {
    restored.greatest_priority = options_.raft.priority + kHeadStart;
  }
  Group& group = add_group(id, {std::move(restored), new_machine(id), Stamp()});
  mark_dirty(group);
}

}  // namespace quorate::node
