// SPDX-License-Identifier: Apache-2.0
// Roll: the subscriptions of this node in one keyspace, as rows in each of its groups
// (redis/messages.h), and the messages of that keyspace.
//
// The rows have absolute counts. One batch of them is in flight at a time, and it is repeated with
// the same command key until every group has it, so an older count never replaces a newer one.
// Idle subscriptions cost heartbeats, and no entries of the log.
#pragma once

#include <deque>
#include <map>
#include <string>
#include <vector>

#include "resp/pubsub/feed.h"

namespace quorate::resp {

struct Context;

class Subscriptions final : private Feed::Listener {
 public:
  // For each group, the revision after which a batch counts.
  using Revisions = std::map<GroupId, Revision>;
  using OnMessage = UniqueFunction<void(GroupId, const kv::Change&)>;

  Subscriptions(Context& context, kv::KeyspaceId keyspace, OnMessage on_message);
  ~Subscriptions() override;

  // `topic` is the letter of a redis::Subscription, and the channel or pattern.
  void set(const std::string& topic, size_t count);
  // Runs `done` when the groups have all counts, and the messages before them were handed over.
  // Before: set() was called in this turn.
  void when_written(UniqueFunction<void(const Revisions&)> done);
  // Renews the rows; to be called each second.
  void beat();
  // Removes the rows. `keep` is released when all groups have answered.
  void forget(const std::shared_ptr<void>& keep);

  [[nodiscard]] size_t batches() const { return batches_.size(); }
  // True if messages were or may be missed. It then hands over no more, and must be replaced.
  [[nodiscard]] bool is_lost() const { return is_lost_; }

 private:
  struct Batch {
    std::map<std::string, size_t> counts;
    std::vector<UniqueFunction<void(const Revisions&)>> waiting;
    std::string commands;  // empty until it is sent
    Revisions reached;
  };

  void on_change(GroupId group, kv::KeyspaceId keyspace, const kv::Change& change) override;
  void on_gap(GroupId) override { is_lost_ = true; }
  void send_batch();
  void send_to(GroupId group);
  void on_reached(GroupId group, Revision revision);

  Context& context_;
  const kv::KeyspaceId keyspace_;
  const uint64_t listener_;
  OnMessage on_message_;
  std::map<GroupId, Instant> renewed_;  // has all groups of the keyspace
  std::deque<Batch> batches_;
  uint64_t sent_ = 0;  // batches
  bool is_lost_ = false;
  Alive lifetime_;
};

}  // namespace quorate::resp
