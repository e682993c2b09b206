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
    groups_[group].renewed_at = backend.clock.now();
  }
}

SubscriptionRegistrar::~SubscriptionRegistrar() {
  backend_.pending_subscription_batches -= batches_.size();
  for (auto& [group, progress] : groups_) {
    feed_.unfollow(group, *this);
    resume_requests(progress.writes, UINT64_MAX);
    resume_requests(progress.reads, UINT64_MAX);
  }
}

void SubscriptionRegistrar::set_count(const std::string& topic, size_t count, bool is_increase) {
  if (batches_.empty() || batches_.back().is_sealed ||
      batches_.back().counts.size() == kBatchTopicsMax) {
    batches_.emplace_back();
    ++backend_.pending_subscription_batches;
    backend_.timer.defer(lifetime_.guard([this] {
      for (const auto& [group, progress] : groups_) {
        send_batches(group);
      }
    }));
  }
  if (batches_.back().counts.insert_or_assign(topic, count).second) {
    ++pending_counts_;
  }
  if (is_increase) {
    last_subscribe_batch_ = last_batch();
  }
}

void SubscriptionRegistrar::when_written(UniqueFunction<void(const Revisions&)> done) {
  ASSERT(!batches_.empty() && !batches_.back().is_sealed);
  batches_.back().waiters.push_back(std::move(done));
}

bool SubscriptionRegistrar::try_admit(GroupId group, Backend::RequestKind kind,
                                      UniqueFunction<void()> resume) {
  const auto found = groups_.find(group);
  if (found == groups_.end()) {
    return true;
  }
  GroupProgress& progress = found->second;
  const bool is_read = kind == Backend::RequestKind::kRead;
  const uint64_t& reached = is_read ? progress.stored_through : progress.sent_through;
  if (reached < last_subscribe_batch_) {
    send_batches(group);
  }
  if (reached >= last_subscribe_batch_ || progress.has_failed) {
    return true;
  }
  (is_read ? progress.reads : progress.writes).emplace(last_subscribe_batch_, std::move(resume));
  return false;
}

void SubscriptionRegistrar::resume_requests(WaitingRequests& waiting, uint64_t through) {
  while (!waiting.empty() && waiting.begin()->first <= through) {
    backend_.timer.defer(
        backend_.lifetime.guard(std::move(waiting.extract(waiting.begin()).mapped())));
  }
}

// A group that has fallen behind the others gets several batches in one request.
void SubscriptionRegistrar::send_batches(GroupId group) {
  GroupProgress& progress = groups_.at(group);
  if (progress.sent_through != progress.stored_through || progress.sent_through == last_batch()) {
    return;
  }
  const std::string listener_id = std::to_string(listener_id_);
  progress.commands.clear();
  for (size_t topics = 0; progress.sent_through < last_batch(); ++progress.sent_through) {
    RegistrationBatch& batch = batch_at(progress.sent_through + 1);
    topics += batch.counts.size();
    if (topics > kBatchTopicsMax) {
      break;
    }
    batch.is_sealed = true;
    for (const auto& [topic, count] : batch.counts) {
      const std::string_view text = topic;
      const std::string number = std::to_string(count);
      const std::string_view words[] = {"_subscribe", listener_id, text.substr(0, 1),
                                        text.substr(1), number};
      redis::append_command(words, progress.commands);
    }
  }
  send_to(group);
  resume_requests(progress.writes, progress.sent_through);
}

void SubscriptionRegistrar::send_to(GroupId group) {
  GroupProgress& progress = groups_.at(group);
  const auto on_answer = [this, group, &progress](const Result<kv::RedisBatchResult>& result,
                                                  const state::AnswerOrigin&) {
    progress.has_failed = !result.ok() || result->replies.contains('-');
    if (!progress.has_failed) {
      return on_stored(group, result->revision);
    }
    resume_requests(progress.writes, UINT64_MAX);
    resume_requests(progress.reads, UINT64_MAX);
    if (info_of(result.status().code()).retry != RetrySafety::kNo) {
      backend_.timer.start(backend_.clock.now() + kRegisterRetryDelay,
                           lifetime_.guard([this, group] { send_to(group); }));
    } else {
      has_lost_messages_ = true;
    }
  };
  const kv::RedisBatch batch = {
      .kind = kv::RedisBatch::Kind::kAtomic, .keyspace = keyspace_, .commands = progress.commands};
  const state::IdempotencyKey key = state::scoped_key(
      {"", "_subscribe", std::to_string(listener_id_)}, std::to_string(progress.sent_through));
  backend_.kv.propose_redis_batch(group, batch, {.key = key}, lifetime_.guard(on_answer));
}

void SubscriptionRegistrar::on_stored(GroupId group, Revision revision) {
  GroupProgress& progress = groups_.at(group);
  const uint64_t first = std::exchange(progress.stored_through, progress.sent_through) + 1;
  resume_requests(progress.reads, progress.stored_through);
  feed_.wait_for_revision(group, revision, *this,
                          [this, group, revision, first, last = progress.stored_through] {
                            for (uint64_t number = first; number <= last; ++number) {
                              batch_at(number).reached_revisions[group] = revision;
                            }
                            finish_batches();
                          });
  send_batches(group);
}

void SubscriptionRegistrar::finish_batches() {
  while (!has_lost_messages_ && !batches_.empty() &&
         batches_.front().reached_revisions.size() == groups_.size()) {
    RegistrationBatch batch = std::move(batches_.front());
    batches_.pop_front();
    ++finished_batches_;
    --backend_.pending_subscription_batches;
    pending_counts_ -= batch.counts.size();
    for (auto& done : batch.waiters) {
      done(batch.reached_revisions);
    }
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
  for (auto& [group, progress] : groups_) {
    Instant& renewed_at = progress.renewed_at;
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
  for (const auto& [group, progress] : groups_) {
    backend_.kv.send_internal_command(group, kv::DropSubscriptions{listener_id_},
                                      {.timeout = kUnregisterTimeout},
                                      [keep_alive](const auto&, const auto&) {});
  }
}

}  // namespace quorate::resp
