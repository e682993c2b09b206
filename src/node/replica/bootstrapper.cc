// SPDX-License-Identifier: Apache-2.0
#include "node/replica/bootstrapper.h"

#include <algorithm>

#include "base/codec.h"
#include "base/hash.h"
#include "base/mutant.h"
#include "base/prng.h"

namespace quorate::node {
namespace {

enum class BootstrapStage : uint8_t {
  kNew,
  kSeenElection,
  kBootstrapped
};  // the numbers are part of the protocol

}  // namespace

Status Bootstrapper::begin(bool groups_may_be_lost, Instant now) {
  if (options_.initial_members.empty()) {
    return Status::success();  // joins an existing cluster: placement will ask for replicas
  }
  const bool is_only_member = options_.initial_members.size() == 1;
  const bool is_empty = !groups_may_be_lost && !host_.has_replicas();
  const bool must_wait_for_peers =
      is_only_member ? is_empty && options_.single_node_bootstrap_delay > Duration()
                     : !MUTANT(founds_without_asking);
  if (must_wait_for_peers) {
    // Remove any replicas on this disk. They come from an interrupted first start, and never
    // acknowledged anything. If they voted or led now, the other initial nodes would wrongly
    // conclude that the cluster has been in use.
    host_.destroy_all();
    has_seen_election_ = false;
    is_pending_ = true;
    if (is_only_member) {
      single_node_bootstrap_at_ = now + options_.single_node_bootstrap_delay;
    }
    return Status::success();
  }
  // A damaged log may have lost a whole group. This node is the cluster's only initial node, so it
  // cannot ask a peer whether a group is missing, and refuses to start.
  if (groups_may_be_lost) {
    return Status(
        Code::kCorrupted,
        "the data directory has no record of a completed first start, and its damaged log may have "
        "lost whole groups: restore a backup, or empty the directory if it was never in use");
  }
  create_initial_replicas();
  return Status::success();
}

void Bootstrapper::tick(Instant now) {
  if (is_pending_ && single_node_bootstrap_at_.has_value() && now >= *single_node_bootstrap_at_) {
    create_initial_replicas();
  }
}

std::string Bootstrapper::encode_stage() const {
  BootstrapStage stage = BootstrapStage::kNew;
  if (has_seen_election_) {
    stage = BootstrapStage::kSeenElection;
  } else if (has_bootstrapped()) {
    stage = BootstrapStage::kBootstrapped;
  }
  std::string bytes;
  Writer writer(bytes);
  writer.u8(static_cast<uint8_t>(stage));
  writer.varint(storage_.identity().partitions);
  writer.varint(storage_.identity().groups);
  return bytes;
}

// Returns true if the groups that this node created at bootstrap are durable. Only then may it tell
// its peers that it has them (the stage "founded"), because a restart could otherwise lose them. A
// node without replicas has nothing to make durable.
bool Bootstrapper::has_bootstrapped() const {
  return !is_pending_ && (storage_.identity().is_established || !host_.has_replicas());
}

// Peers repeat their bootstrap stage with each heartbeat. So if a disk write fails here, the next
// heartbeat simply causes a retry.
void Bootstrapper::on_peer_stage(NodeId from, std::string_view bytes) {
  Reader reader(bytes);
  const auto stage = static_cast<BootstrapStage>(reader.u8());
  const bool peer_saw_election = stage == BootstrapStage::kSeenElection;
  const uint64_t partitions = reader.varint();
  const uint64_t groups = reader.varint();
  const bool is_initial_member = std::ranges::any_of(
      options_.initial_members, [from](const PeerAddresses& peer) { return peer.id == from; });
  if ((!is_pending_ && !awaits_initial_members()) || (!peer_saw_election && !is_initial_member) ||
      stage > BootstrapStage::kBootstrapped || !reader.done() || partitions == 0 ||
      partitions > groups || groups > kSlots) {
    return;
  }
  if (!is_pending_) {
    if (has_bootstrapped() && (peer_saw_election || (stage == BootstrapStage::kBootstrapped &&
                                                     record_ready_member(from)))) {
      // Every node needs a replica of the meta group. Create it now if this node is not one of that
      // group's initial voters.
      has_seen_election_ = host_.create_meta_replica();
    }
    return;
  }
  if (peer_saw_election) {
    single_node_bootstrap_at_.reset();
  }
  if (!agree_on_group_counts(stage != BootstrapStage::kNew, static_cast<uint32_t>(groups),
                             static_cast<uint32_t>(partitions))) {
    return;
  }
  // The peer reports that the cluster is already in use, so this node must have lost its data and
  // has to rejoin. Any node may report this, not just a founder, because all other founders may
  // have been replaced by now.
  if (peer_saw_election) {
    storage_.add_startup_message(
        "the data directory is new, but the cluster already exists: rebuilding from other nodes");
    is_pending_ = false;  // create_meta_replica() cannot create a replica while pending
    storage_.mark_established_in_memory();
    // This creates only the replica of the meta group. Placement creates the others later.
    has_seen_election_ = host_.create_meta_replica();
    is_pending_ = !has_seen_election_;
    return;
  }
  if (record_ready_member(from)) {
    ready_members_.clear();  // reused to count the founders in the next stage
    create_initial_replicas();
  }
}

bool Bootstrapper::record_ready_member(NodeId initial_member) {
  if (!std::ranges::contains(ready_members_, initial_member)) {
    ready_members_.push_back(initial_member);
  }
  return ready_members_.size() + 1 >= options_.initial_members.size();
}

// Agrees with a peer on the group count and the partition count. Nodes with different counts would
// look for the same key in different groups. If the peer has already created its groups, this node
// adopts the peer's counts. Until then, the largest configured counts among the initial nodes win.
// Returns false if the counts cannot be written to disk.
bool Bootstrapper::agree_on_group_counts(bool has_groups, uint32_t groups, uint32_t partitions) {
  if (!has_groups && group_counts_are_final_) {
    return true;
  }
  const Identity& identity = storage_.identity();
  if (!has_groups) {
    groups = std::max(groups, identity.groups);
    partitions = std::max(partitions, identity.partitions);
  }
  const bool is_changed = groups != identity.groups || partitions != identity.partitions;
  if (!storage_.set_group_counts(groups, partitions).ok()) {
    return false;
  }
  group_counts_are_final_ = has_groups;
  if (is_changed) {
    on_group_counts_changed_();
  }
  return true;
}

std::vector<NodeId> Bootstrapper::missing_members() const {
  std::vector<NodeId> missing;
  for (const PeerAddresses& peer : options_.initial_members) {
    if (awaits_initial_members() && peer.id != options_.id &&
        !std::ranges::contains(ready_members_, peer.id)) {
      missing.push_back(peer.id);
    }
  }
  return missing;
}

std::optional<meta::Bootstrap> Bootstrapper::bootstrap_command() const {
  if (options_.initial_members.empty()) {
    return std::nullopt;
  }
  meta::Bootstrap bootstrap;
  bootstrap.settings.cluster_id = storage_.identity().cluster_id;
  bootstrap.settings.cluster_nonce = mix64(options_.seed) | 1;
  bootstrap.settings.replication = options_.replication_factor;
  bootstrap.groups = storage_.identity().groups;
  for (const PeerAddresses& peer : options_.initial_members) {
    meta::NodeSpec spec;
    spec.id = peer.id;
    spec.addresses = {peer.address, peer.http_address, peer.resp_address};
    bootstrap.nodes.push_back(std::move(spec));
  }
  return bootstrap;
}

}  // namespace quorate::node
