// SPDX-License-Identifier: Apache-2.0
// Bootstrapper: bootstraps a new cluster, and lets a node with an empty directory distinguish a new
// cluster from one that has already run.
//
// The initial nodes of a cluster (its "founders") may vote at once, although they start with empty
// logs. This is safe only at the cluster's first start. A node that has lost its directory looks
// like a new founder, but has forgotten entries that it acknowledged. Its vote could elect a leader
// that lacks those entries. To tell the cases apart, every node announces one of three stages, and
// a founder advances only when all other founders have reached its stage:
//
//   new       The directory is empty. If all other founders are new or founded, the node creates
//             its groups. If any node reports "lived", this node has lost its data: it creates only
//             a replica of group 0, marked as "suspect" (see below).
//   founded   The first entries of its groups are durable, but its replicas are inactive. They
//             start to vote, campaign and serve when all other founders are founded, or when any
//             node reports "lived".
//   lived     The replicas may have taken part in elections.
//
// So if a founder with an empty directory hears from a node in the stage "lived", the founder must
// have lost its data. A slow start or a restart cannot cause this combination.
//
// If a cluster has a single founder, there are no other founders to ask. But if the cluster already
// exists, the nodes that joined later keep connecting to the founder's address. So the founder
// waits briefly for such a connection before it creates its groups.
//
// A suspect replica neither votes nor campaigns until a leader has brought it up to date. The mark
// is stored in the identity file (storage.h), so it survives restarts.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "meta/commands.h"
#include "node/runtime/options.h"
#include "node/storage/storage.h"

namespace quorate::node {

class Bootstrapper {
 public:
  // The interface to the replicas of this node.
  class ReplicaHost {
   public:
    [[nodiscard]] virtual bool has_replicas() const = 0;
    virtual void destroy_all() = 0;
    // Creates this node's replicas for a new cluster. `is_late` is true if the node had to wait for
    // other nodes first, so that this call comes after startup.
    virtual void create_initial_replicas(bool is_late) = 0;
    // Creates an empty replica of the meta group (group 0), unless there is one. It may not vote
    // until a leader has brought it up to date. Returns false on a disk error.
    [[nodiscard]] virtual bool create_meta_replica() = 0;

   protected:
    ~ReplicaHost() = default;
  };

  // All nodes must use the same numbers of groups and partitions. `on_group_counts_changed` is
  // called when this node has changed its own numbers to match those of the others.
  Bootstrapper(const Options& options, Storage& storage, ReplicaHost& host,
               UniqueFunction<void()> on_group_counts_changed)
      : options_(options),
        storage_(storage),
        host_(host),
        on_group_counts_changed_(std::move(on_group_counts_changed)) {}

  // Starts the bootstrap. Called at startup if the data directory does not yet belong to a running
  // cluster (see Identity::is_established). `groups_may_be_lost` means that log damage may have
  // erased whole groups. The call then fails if this is the cluster's only initial node, because no
  // peer can tell it what is missing.
  [[nodiscard]] Status begin(bool groups_may_be_lost, Instant now);
  // Handles the bootstrap progress that the node `from` has reported, as encoded by its
  // encode_stage().
  void on_peer_stage(NodeId from, std::string_view bytes);
  void tick(Instant now);
  // Called when a local replica has seen an election, which shows that the cluster is in use.
  void on_election() { has_seen_election_ = true; }

  // Encodes this node's progress in bootstrapping the cluster, to be sent with its heartbeats.
  [[nodiscard]] std::string encode_stage() const;
  // True while this node has no groups, because it waits for the cluster's other initial nodes.
  [[nodiscard]] bool is_pending() const { return is_pending_; }
  [[nodiscard]] bool has_seen_election() const { return has_seen_election_; }
  // True until all initial nodes (founders) of a new cluster have created their groups. The local
  // replicas must not vote, campaign or serve until then.
  [[nodiscard]] bool awaits_initial_members() const {
    return !has_seen_election_ && options_.initial_members.size() > 1;
  }
  // The cluster's initial nodes that this node still waits for during the bootstrap.
  [[nodiscard]] std::vector<NodeId> missing_members() const;
  // Returns the meta group's first command, which records the initial nodes and settings. Returns
  // nothing if this node is not one of those initial nodes.
  [[nodiscard]] std::optional<meta::Bootstrap> bootstrap_command() const;

 private:
  // True if the initial log entries of this node's groups are durable.
  [[nodiscard]] bool has_bootstrapped() const;
  // Records that `initial_member` has reached this node's bootstrap stage, and returns true if all
  // founders have.
  [[nodiscard]] bool record_ready_member(NodeId initial_member);
  [[nodiscard]] bool agree_on_group_counts(bool has_groups, uint32_t groups, uint32_t partitions);
  void create_initial_replicas() {
    host_.create_initial_replicas(std::exchange(is_pending_, false));
  }

  const Options& options_;
  Storage& storage_;
  ReplicaHost& host_;
  UniqueFunction<void()> on_group_counts_changed_;
  std::vector<NodeId> ready_members_;  // founders that have reached this node's stage
  bool is_pending_ = false;  // this node waits for the other founders and has no groups yet
  // A node that already has groups has reported how many there are.
  bool group_counts_are_final_ = false;
  bool has_seen_election_ = false;  // the replicas here may have taken part in elections
  // If this is a cluster's only initial node (founder), an empty directory may mean a new cluster
  // or lost data. So the node creates a cluster only at this time, and only if no node of an
  // existing cluster has contacted it by then.
  std::optional<Instant> single_node_bootstrap_at_;
};

}  // namespace quorate::node
