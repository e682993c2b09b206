// SPDX-License-Identifier: Apache-2.0
// SubscriptionRegistrar: registers this node's Pub/Sub subscriptions for one keyspace, and receives
// the messages for them. Each Raft group of the keyspace stores how many clients of this node are
// subscribed to each channel or pattern (redis/messages.h).
//
// Updates carry absolute counts, not increments. Each group has one request with updates in flight
// at a time, which is retried with the same idempotency key until the group has applied it. So an
// older count never overwrites a newer one. Heartbeats renew the subscriptions without writing to
// the log.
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
  void set_count(const std::string& topic, size_t count, bool is_increase);
  // Many clients continue on another connection without waiting for the confirmation of their
  // SUBSCRIBE, so a request must follow the subscriptions that this node has read before it. A
  // write may proceed when these have been proposed to the group. A read must wait until they are
  // stored: it could otherwise miss a write that is in flight, whose message the subscriber misses
  // too. Returns true if the request may proceed now. Otherwise `resume` is called when it may.
  [[nodiscard]] bool try_admit(GroupId group, Backend::RequestKind kind,
                               UniqueFunction<void()> resume);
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

  // The number of counts that some group has not stored yet.
  [[nodiscard]] size_t pending_counts() const { return pending_counts_; }
  // True if messages may have been missed. The object then delivers no more, and must be replaced.
  [[nodiscard]] bool has_lost_messages() const { return has_lost_messages_; }

 private:
  struct RegistrationBatch {
    std::map<std::string, size_t> counts;
    std::vector<UniqueFunction<void(const Revisions&)>> waiters;
    bool is_sealed = false;  // it has been sent to some group
    Revisions reached_revisions;
  };
  // Batches are numbered from 1.
  using WaitingRequests = std::multimap<uint64_t, UniqueFunction<void()>>;
  struct GroupProgress {
    Instant renewed_at;  // the time of the last heartbeat that the group has answered
    uint64_t sent_through = 0;
    uint64_t stored_through = 0;
    std::string commands = {};  // of the request in flight
    bool has_failed = false;    // that request is being retried, so others do not wait for it
    // The requests that wait, by the batch that must precede them.
    WaitingRequests writes = {};
    WaitingRequests reads = {};
  };

  void on_change(GroupId group, kv::KeyspaceId keyspace, const kv::Change& change) override;
  void on_gap(GroupId) override { has_lost_messages_ = true; }
  void on_lost(GroupId) override { has_lost_messages_ = true; }
  [[nodiscard]] uint64_t last_batch() const { return finished_batches_ + batches_.size(); }
  [[nodiscard]] RegistrationBatch& batch_at(uint64_t number) {
    return batches_.at(number - finished_batches_ - 1);
  }
  void send_batches(GroupId group);
  void send_to(GroupId group);
  void on_stored(GroupId group, Revision revision);
  void resume_requests(WaitingRequests& waiting, uint64_t through);
  void finish_batches();

  Backend& backend_;
  ChangeFeed& feed_;
  const kv::KeyspaceId keyspace_;
  const uint64_t listener_id_;
  OnMessage on_message_;
  std::map<GroupId, GroupProgress> groups_;
  std::deque<RegistrationBatch> batches_;
  uint64_t finished_batches_ = 0;
  uint64_t last_subscribe_batch_ = 0;  // the last batch that increases a count
  size_t pending_counts_ = 0;
  bool has_lost_messages_ = false;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::resp
