// SPDX-License-Identifier: Apache-2.0
// SubscriptionRegistrar: registers this node's Pub/Sub subscriptions for one keyspace, and receives
// the messages for them. Each Raft group of the keyspace stores how many clients of this node are
// subscribed to each channel or pattern (redis/messages.h).
//
// Updates carry absolute counts, not increments. One batch of updates is in flight at a time, and
// is retried with the same idempotency key until every group has applied it. So an older count
// never overwrites a newer one. Heartbeats renew the subscriptions without writing to the log.
#pragma once

#include <deque>
#include <map>
#include <string>
#include <vector>

#include "base/lifetime.h"
#include "resp/pubsub/feed.h"

namespace quorate::resp {

class SubscriptionRegistrar final : private ChangeFeed::Listener {
 public:
  // Maps each Raft group to the revision at which a batch of subscription changes took effect in
  // that group.
  using Revisions = std::map<GroupId, Revision>;
  using OnMessage = UniqueFunction<void(GroupId, const kv::Change&)>;

  // `listener_id` is the id under which the groups store this node's subscriptions. It must be
  // unique in the cluster.
  SubscriptionRegistrar(Backend& backend, ChangeFeed& feed, kv::KeyspaceId keyspace,
                        uint64_t listener_id, OnMessage on_message);
  ~SubscriptionRegistrar() override;

  // Sets how many clients of this node are subscribed to `topic`, a channel or pattern
  // (subscribers.h).
  void set_count(const std::string& topic, size_t count);
  // Calls `done` when all groups have stored the counts from set_count(), and all messages that
  // were published earlier have been delivered. REQUIRES: set_count() was called in this iteration
  // of the event loop.
  void when_written(UniqueFunction<void(const Revisions&)> done);
  // Sends a heartbeat to each group, which keeps the subscriptions alive. Call it every second.
  void renew();
  // Removes this node's subscriptions from the Raft groups that store them. Copies of `keep_alive`
  // are held until all groups have responded, so the deleter of `keep_alive` can serve as a
  // completion callback.
  void unregister_all(const std::shared_ptr<void>& keep_alive);

  [[nodiscard]] size_t pending_batches() const { return batches_.size(); }
  // True if messages may have been missed. The object then delivers no more, and must be replaced.
  [[nodiscard]] bool has_lost_messages() const { return has_lost_messages_; }

 private:
  struct RegistrationBatch {
    std::map<std::string, size_t> counts;
    std::vector<UniqueFunction<void(const Revisions&)>> waiters;
    std::string commands;  // empty until it is sent
    Revisions reached_revisions;
  };

  void on_change(GroupId group, kv::KeyspaceId keyspace, const kv::Change& change) override;
  void on_gap(GroupId) override { has_lost_messages_ = true; }
  void send_batch();
  void send_to(GroupId group);
  void on_revision_reached(GroupId group, Revision revision);

  Backend& backend_;
  ChangeFeed& feed_;
  const kv::KeyspaceId keyspace_;
  const uint64_t listener_id_;
  OnMessage on_message_;
  // For each group of the keyspace, the time of the last heartbeat that it has answered.
  std::map<GroupId, Instant> renewed_at_;
  std::deque<RegistrationBatch> batches_;
  uint64_t batches_sent_ = 0;  // the number of batches so far
  bool has_lost_messages_ = false;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::resp
