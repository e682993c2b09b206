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
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "meta/commands.h"
#include "node/options.h"
#include "node/storage.h"

namespace quorate::node {

class Founding {
 public:
  // The replicas of the node.
  class Site {
   public:
    [[nodiscard]] virtual bool has_replicas() const = 0;
    virtual void destroy_all() = 0;
    // Creates this node's replicas of a new cluster. `is_late`: the node is running already.
    virtual void found(bool is_late) = 0;
    // Creates a suspect replica of group 0 unless there is one. False if the disk fails.
    [[nodiscard]] virtual bool join() = 0;

   protected:
    ~Site() = default;
  };

  // `resized` is called when the identity has new numbers of groups and partitions.
  Founding(const Options& options, Storage& storage, Site& site, UniqueFunction<void()> resized)
      : options_(options), storage_(storage), site_(site), resized_(std::move(resized)) {}

  // Called at the start, if the directory is not established. Fails if there is no other node to
  // ask and the log has lost groups without knowing which.
  [[nodiscard]] Status begin(bool groups_unknown, Instant now);
  // Reads the stage() of another node.
  void on_stage(NodeId from, std::string_view bytes);
  void tick(Instant now);
  // A replica here has seen an election.
  void note_life() { has_lived_ = true; }

  // The item that tells other nodes how far this one is.
  [[nodiscard]] std::string stage() const;
  // A new cluster is founded when all of its nodes are there; until then there are no groups.
  [[nodiscard]] bool is_pending() const { return is_pending_; }
  [[nodiscard]] bool has_lived() const { return has_lived_; }
  // While this is true, no replica here takes part in anything.
  [[nodiscard]] bool awaits_founders() const { return !has_lived_ && options_.initial.size() > 1; }
  // The founders that this node still waits for.
  [[nodiscard]] std::vector<NodeId> awaited() const;
  // The first command for group 0, if this node was to found the cluster.
  [[nodiscard]] std::optional<meta::Bootstrap> first_map() const;

 private:
  // True if the first entries of the groups here are durable.
  [[nodiscard]] bool has_founded() const;
  // Notes that `founder` is as far as this node, and returns true if all are.
  [[nodiscard]] bool all_are_ready(NodeId founder);
  [[nodiscard]] bool agree_on_size(bool has_groups, uint32_t groups, uint32_t partitions);
  void found() { site_.found(std::exchange(is_pending_, false)); }

  const Options& options_;
  Storage& storage_;
  Site& site_;
  UniqueFunction<void()> resized_;
  std::vector<NodeId> ready_;               // have said that they are as far as this node
  bool is_pending_ = false;                 // this node waits for all of the others
  bool size_is_final_ = false;              // a node that has groups has said how many
  bool has_lived_ = false;                  // the replicas here may have taken part in elections
  std::optional<Instant> founds_alone_at_;  // if nobody has said by then that the cluster lives
};

}  // namespace quorate::node
