// SPDX-License-Identifier: Apache-2.0
#include "resp/pubsub/subscription_registrar.h"

#include <algorithm>

#include "base/assert.h"
#include "redis/command.h"
#include "state/sessions.h"

namespace quorate::resp {

namespace {

constexpr size_t kBatchTopicsMax = 1'000;
constexpr Duration kRegisterRetryDelay = Duration::millis(100);
// At shutdown, a node waits this long for the groups to remove its subscriptions. Any remaining
// subscriptions expire later, because the node no longer sends heartbeats.
constexpr Duration kUnregisterTimeout = Duration::seconds(1);

}  // namespace

SubscriptionRegistrar::SubscriptionRegistrar(Backend& backend, ChangeFeed& feed,
                                             kv::KeyspaceId keyspace, uint64_t listener_id,
                                             OnMessage on_message)
    : backend_(backend),
      feed_(feed),
      keyspace_(keyspace),
      listener_id_(listener_id),
      on_message_(std::move(on_message)) {
  for (const GroupId group : backend.kv.groups_of(keyspace, {})) {
    renewed_at_[group] = backend.clock.now();
  }
}

SubscriptionRegistrar::~SubscriptionRegistrar() {
  for (const auto& [group, renewed_at] : renewed_at_) {
    feed_.unfollow(group, *this);
  }
}

void SubscriptionRegistrar::set_count(const std::string& topic, size_t count) {
  if (batches_.empty()) {
    backend_.timer.defer(lifetime_.guard([this] { send_batch(); }));
  }
  if (batches_.empty() || !batches_.back().commands.empty() ||
      batches_.back().counts.size() == kBatchTopicsMax) {
    batches_.emplace_back();
  }
  batches_.back().counts[topic] = count;
}

void SubscriptionRegistrar::when_written(UniqueFunction<void(const Revisions&)> done) {
  ASSERT(!batches_.empty() && batches_.back().commands.empty());
  batches_.back().waiters.push_back(std::move(done));
}

void SubscriptionRegistrar::send_batch() {
  ASSERT(!batches_.empty() && batches_.front().commands.empty(),
         "at most one batch may be in flight");
  RegistrationBatch& batch = batches_.front();
  const std::string listener_id = std::to_string(listener_id_);
  for (const auto& [topic, count] : batch.counts) {
    const std::string_view text = topic;
    const std::string number = std::to_string(count);
    const std::string_view words[] = {"_subscribe", listener_id, text.substr(0, 1), text.substr(1),
                                      number};
    redis::append_command(words, batch.commands);
  }
  ++batches_sent_;
  for (const auto& [group, renewed_at] : renewed_at_) {
    send_to(group);
  }
}

void SubscriptionRegistrar::send_to(GroupId group) {
  ASSERT(!batches_.empty() && !batches_.front().commands.empty());
  const auto on_answer = [this, group](const Result<kv::RedisBatchResult>& result,
                                       const state::AnswerOrigin&) {
    if (info_of(result.status().code()).retry != RetrySafety::kNo) {
      backend_.timer.start(backend_.clock.now() + kRegisterRetryDelay,
                           lifetime_.guard([this, group] { send_to(group); }));
    } else if (!result.ok() || result->replies.find('-') != std::string_view::npos) {
      has_lost_messages_ = true;
    } else {
      feed_.wait_for_revision(
          group, result->revision, *this,
          [this, group, revision = result->revision] { on_revision_reached(group, revision); });
    }
  };
  const kv::RedisBatch batch = {.kind = kv::RedisBatch::Kind::kAtomic,
                                .keyspace = keyspace_,
                                .commands = batches_.front().commands};
  const state::IdempotencyKey key = state::scoped_key(
      {"", "_subscribe", std::to_string(listener_id_)}, std::to_string(batches_sent_));
  backend_.kv.propose_redis_batch(group, batch, {.key = key}, lifetime_.guard(on_answer));
}

void SubscriptionRegistrar::on_revision_reached(GroupId group, Revision revision) {
  ASSERT(!batches_.empty() && !batches_.front().reached_revisions.contains(group));
  batches_.front().reached_revisions[group] = revision;
  if (has_lost_messages_ || batches_.front().reached_revisions.size() < renewed_at_.size()) {
    return;
  }
  RegistrationBatch batch = std::move(batches_.front());
  batches_.pop_front();
  if (!batches_.empty()) {
    send_batch();
  }
  for (auto& done : batch.waiters) {
    done(batch.reached_revisions);
  }
}

void SubscriptionRegistrar::on_change(GroupId group, kv::KeyspaceId keyspace,
                                      const kv::Change& change) {
  using Kind = kv::Change::Kind;
  const bool is_own_keyspace = kv::parent_keyspace(keyspace) == keyspace_;
  if ((change.kind == Kind::kSubscriptionsDropped && change.version == listener_id_) ||
      (change.kind == Kind::kKeyspaceDropped && is_own_keyspace)) {
    has_lost_messages_ = true;
  } else if ((change.kind == Kind::kMessage || change.kind == Kind::kShardMessage) &&
             is_own_keyspace && !has_lost_messages_) {
    on_message_(group, change);
  }
}

// Sends a heartbeat to each group to keep this node's subscriptions alive. A group's leader removes
// the subscriptions after kListenerHeartbeatTimeout without a heartbeat. During a network
// partition, this node would not learn of the removal. So it treats its subscriptions as lost if a
// group has confirmed no heartbeat for kListenerHeartbeatTimeout.
void SubscriptionRegistrar::renew() {
  const Instant now = backend_.clock.now();
  for (auto& [group, renewed_at] : renewed_at_) {
    has_lost_messages_ = has_lost_messages_ || now > renewed_at + kv::kListenerHeartbeatTimeout;
    const auto on_answer = [now, &last_renewed_at = renewed_at](const auto& result, const auto&) {
      if (result.ok()) {
        last_renewed_at = std::max(last_renewed_at, now);
      }
    };
    backend_.kv.renew_subscriptions(group, {listener_id_}, lifetime_.guard(on_answer));
  }
}

void SubscriptionRegistrar::unregister_all(const std::shared_ptr<void>& keep_alive) {
  for (const auto& [group, renewed_at] : renewed_at_) {
    backend_.kv.send_internal_command(group, kv::DropSubscriptions{listener_id_},
                                      {.timeout = kUnregisterTimeout},
                                      [keep_alive](const auto&, const auto&) {});
  }
}

}  // namespace quorate::resp
