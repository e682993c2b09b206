// SPDX-License-Identifier: Apache-2.0
#include "resp/pubsub/tracking.h"

#include <algorithm>

#include "base/assert.h"
#include "base/mutant.h"
#include "base/when_all.h"

namespace quorate::resp {
namespace {

// All tracked keys may use a quarter as much memory as the state, within these bounds. Each key,
// and each client that tracks it, counts with an overhead of kTrackedOverheadBytes.
constexpr size_t kTrackedBytesMin = 16 * 1024 * 1024;
constexpr size_t kTrackedBytesMax = 256 * 1024 * 1024;
constexpr size_t kTrackedOverheadBytes = 96;
// If a client's unsent invalidations exceed this size, it is told to invalidate all keys instead.
constexpr size_t kInvalidationBytesMax = 4 * 1024 * 1024;
// A client that receives invalidations is disconnected if its unread output exceeds this size.
constexpr size_t kTrackerOutputBytesMax = 32 * 1024 * 1024;
// With NOLOOP, a client gets no invalidations for its own writes. To recognize them, this many of
// its latest writes are remembered. If the change from an older write arrives late, the client gets
// an unnecessary but harmless invalidation.
constexpr size_t kOwnWritesMax = 256;
// If the changes of a client's write take longer than this and two round trips, the client is told
// to invalidate all keys instead.
constexpr Duration kOwnWriteTimeout = Duration::millis(100);
constexpr Duration kTrackingTick = Duration::seconds(1);

// Sends one invalidation message. If `keys` is null, it invalidates all keys.
void push_invalidation(Connection& target, const std::set<std::string>* keys) {
  target.push([&](ReplyWriter& reply) {
    if (reply.protocol() == 3) {
      reply.push(2);
      reply.bulk("invalidate");
    } else {
      reply.push(3);
      reply.field("message", kInvalidationChannel);
    }
    if (keys == nullptr) {
      return reply.null();
    }
    reply.array(keys->size());
    for (const std::string& key : *keys) {
      reply.bulk(key);
    }
  });
}

}  // namespace

// ---- ClientTrackingState ------------------------------------------------------------------------

void ClientTrackingState::set_options(Options options) {
  options_ = std::move(options);
  has_lost_target_ = false;
}

void ClientTrackingState::set_caching(uint64_t command_number) {
  caching_command_ = command_number;
  cached_read_command_.reset();
}

// CLIENT CACHING applies to the next command. If other commands came between CLIENT CACHING and the
// read, the client's intent is unclear. Tracking too much is harmless, so such a read is tracked in
// both OPTIN and OPTOUT mode.
bool ClientTrackingState::should_track_read(uint64_t command_number) {
  if (caching_command_.has_value() && !cached_read_command_.has_value()) {
    cached_read_command_ = command_number;
  }
  if (options_.mode == Mode::kOptIn) {
    return cached_read_command_ == command_number;
  }
  return options_.mode != Mode::kOptOut || !is_caching(command_number);
}

void ClientTrackingState::invalidate(const std::string& batch_key, std::string_view key) {
  if (!queued_.invalidates_all && queued_.keys[batch_key].emplace(key).second) {
    queued_.bytes += kTrackedOverheadBytes + key.size();
  }
  queued_.was_sent_early = false;
  if (queued_.bytes > kInvalidationBytesMax) {
    invalidate_all();
  }
  state_ = std::max(state_, State::kPending);
}

// An expiry always causes an invalidation, even with NOLOOP, which hides the client's own changes.
// The client's write may have removed the expired key as a side effect, but the client does not
// know that.
bool ClientTrackingState::invalidate_change(const std::string& batch_key, GroupId group,
                                            const kv::Change& change) {
  const bool may_be_own = options_.is_noloop && change.kind != kv::Change::Kind::kExpire;
  if (may_be_own && has_written(group, change.revision)) {
    return false;
  }
  if (!may_be_own || connection_.in_flight() == 0 || queued_.invalidates_all) {
    invalidate(batch_key, change.key);
    return true;
  }
  queued_.deferred.push_back({group, change.revision, batch_key, std::string(change.key)});
  queued_.bytes += kTrackedOverheadBytes + batch_key.size() + change.key.size();
  if (queued_.bytes > kInvalidationBytesMax) {
    invalidate_all();
  }
  state_ = std::max(state_, State::kPending);
  return false;
}

void ClientTrackingState::record_write(const Backend::WrittenRevisions& write) {
  if (options_.is_noloop) {
    own_writes_.push_front(write);
    own_writes_.resize(std::min(own_writes_.size(), kOwnWritesMax));
  }
}

bool ClientTrackingState::has_written(GroupId group, Revision revision) const {
  return std::ranges::any_of(own_writes_, [&](const Backend::WrittenRevisions& write) {
    return write.group == group && write.first <= revision && revision <= write.last;
  });
}

void ClientTrackingState::invalidate_all() {
  queued_ = {.invalidates_all = true};
  state_ = std::max(state_, State::kPending);
}

// Sends the pending invalidations. They must not overtake a reply that may contain the old value,
// so the batch in held_back_ is held until the replies in flight are written. Newer invalidations
// collect in queued_, so that steady traffic cannot delay that batch forever. The batch does not
// wait for a blocked command such as BLPOP: all earlier replies have been written, and the command
// has not read its keys yet.
void ClientTrackingState::flush(const Subscribers& subscribers, env::Timer& timer) {
  const auto [first, end] = connection_.open_tickets();
  ASSERT(barrier_ticket_ <= end, "invariant 2: invalidations wait only for earlier replies");
  ASSERT(queued_.bytes <= kInvalidationBytesMax, "invariant 3: too many keys invalidate all keys");
  ASSERT(state_ != State::kIdle || (held_back_.empty() && queued_.empty()));
  while (!held_back_.empty() || !queued_.empty()) {
    if (held_back_.empty()) {
      held_back_ = std::exchange(queued_, {});
      barrier_ticket_ = end;
    }
    if (first < barrier_ticket_ && !connection_.session()->is_waiting()) {
      state_ = State::kAwaitingReply;
      return;
    }
    send(std::exchange(held_back_, {}), subscribers, timer);
  }
  state_ = State::kIdle;
}

void ClientTrackingState::send_early(const Subscribers& subscribers, env::Timer& timer) {
  for (Invalidations* const invalidations : {&held_back_, &queued_}) {
    if (!invalidations->empty() && !std::exchange(invalidations->was_sent_early, true)) {
      send(*invalidations, subscribers, timer);
    }
  }
}

bool ClientTrackingState::resume() {
  if (state_ != State::kAwaitingReply) {
    return false;
  }
  ASSERT(!held_back_.empty());
  state_ = State::kPending;
  return true;
}

void ClientTrackingState::send(Invalidations invalidations, const Subscribers& subscribers,
                               env::Timer& timer) {
  ASSERT(!invalidations.invalidates_all ||
         (invalidations.keys.empty() && invalidations.deferred.empty()));
  for (DeferredInvalidation& change : invalidations.deferred) {
    if (!has_written(change.group, change.revision)) {
      invalidations.keys[change.batch_key].insert(std::move(change.key));
    }
  }
  const uint64_t redirect = options_.redirect;
  const auto target = redirect == 0 ? connection_.shared_from_this() : options_.target.lock();
  if (target == nullptr || !target->is_open()) {
    if (!std::exchange(has_lost_target_, true) && connection_.protocol() == 3) {
      connection_.push([redirect](ReplyWriter& reply) {
        reply.push(2);
        reply.field("tracking-redir-broken", redirect);
      });
    }
    return;
  }
  if (target->protocol() == 2 && (redirect == 0 || !subscribers.contains(redirect))) {
    return;  // the client would mistake the message for a reply
  }
  if (target->output_bytes() > kTrackerOutputBytesMax) {
    // The receiver is not reading its invalidations, so disconnect it. Do that later, because
    // closing the connection now could destroy this ClientTrackingState.
    return timer.defer([target] { target->close(); });
  }
  if (invalidations.invalidates_all) {
    push_invalidation(*target, nullptr);
  }
  for (const auto& [batch_key, keys] : invalidations.keys) {
    push_invalidation(*target, &keys);
  }
}

// ---- TrackingTable: clients ---------------------------------------------------------------------

void TrackingTable::start(Connection& connection, LoginState& login,
                          ClientTrackingState::Options options, LoginState::Done done) {
  ++pending_starts_;
  WhenAll<Status> all;
  // Ask each group's leader for its current revision, and follow the changes from there on.
  for (const GroupId group : backend_.kv.groups_of(login.keyspace(), {})) {
    const auto on_usage = [this, group, on_following = all.add(keep_first_error)](
                              const Result<kv::KeyspaceUsage>& usage, const state::AnswerOrigin&) {
      if (!usage.ok()) {
        return on_following(usage.status());
      }
      followed_groups_.insert(group);
      feed_.wait_for_revision(group, usage->revision, *this, [=] { on_following(Status()); });
    };
    backend_.kv.stats_of(group, {.keyspace = login.keyspace()}, {}, lifetime_.guard(on_usage));
  }
  all.then([this, &login, owner = connection.shared_from_this(), options = std::move(options),
            done = std::move(done)](Status& status) mutable {
    --pending_starts_;
    if (status.ok() && owner->is_open()) {
      add(*owner, login, std::move(options));
    }
    done(status);
  });
  if (!std::exchange(has_timer_, true)) {
    backend_.run_after(kTrackingTick, [this] { tick(); });
  }
}

void TrackingTable::add(Connection& connection, LoginState& login,
                        ClientTrackingState::Options options) {
  if (options.mode == ClientTrackingState::Mode::kBroadcast) {
    broadcast_clients_.insert(connection.id());
  }
  ClientTrackingState& tracker =
      trackers_.try_emplace(connection.id(), connection, login).first->second;
  tracker.set_options(std::move(options));
}

void TrackingTable::stop(uint64_t connection) {
  broadcast_clients_.erase(connection);
  if (trackers_.erase(connection) > 0 && trackers_.empty()) {
    on_gap({});  // clears the table of tracked keys
  }
}

// Runs periodically. An idle client still receives invalidations, so this function rechecks the
// clients' access rights. It also stops following the groups' changes when no tracking client is
// left.
void TrackingTable::tick() {
  has_timer_ = !trackers_.empty() || pending_starts_ > 0;
  if (has_timer_) {
    if (backend_.authenticator != nullptr) {
      recheck_rights();
    }
    backend_.run_after(kTrackingTick, [this] { tick(); });
    return;
  }
  ASSERT(readers_.empty() && broadcast_clients_.empty(),
         "invariant 1: tracked keys need the change feed");
  for (const GroupId group : std::exchange(followed_groups_, {})) {
    feed_.unfollow(group, *this);
  }
}

void TrackingTable::recheck_rights() {
  for (const auto& [id, tracker] : trackers_) {
    tracker.login().recheck_credentials();
    if (tracker.has_lost_rights()) {
      backend_.timer.defer([owner = tracker.connection().shared_from_this()] { owner->close(); });
    }
  }
}

ClientTrackingState* TrackingTable::find(uint64_t connection) {
  const auto found = trackers_.find(connection);
  if (found == trackers_.end()) {
    return nullptr;
  }
  return &found->second;
}

size_t TrackingTable::bytes() const { return key_bytes_ + items_ * kTrackedOverheadBytes; }

TrackingTable::Stats TrackingTable::stats() const {
  Stats stats{trackers_.size(), readers_.size(), items_};
  for (const uint64_t id : broadcast_clients_) {
    stats.prefixes += trackers_.at(id).options().prefixes.size();
  }
  return stats;
}

// ---- TrackingTable: keys ------------------------------------------------------------------------

void TrackingTable::before_read(uint64_t connection, uint64_t command_number,
                                const redis::KeyUses& uses) {
  ClientTrackingState* const tracker = find(connection);
  if (tracker == nullptr || !tracker->should_track_read(command_number)) {
    return;
  }
  ASSERT(!followed_groups_.empty(), "invariant 1: the change feed must run before a key is read");
  const LoginState& login = tracker->login();
  for (const redis::KeyUse& use : uses) {
    if (login.keyspace() != tracker->keyspace()) {
      // The client has switched to another keyspace since it turned tracking on. Changes there are
      // not followed, so invalidate the key at once to keep the client from caching it.
      tracker->invalidate("", use.key);
      flush_soon(connection);
    } else if (tracker->options().mode != ClientTrackingState::Mode::kBroadcast &&
               login.has_rights(rights::kRead, use.key)) {
      std::set<uint64_t>& readers = readers_[{login.keyspace(), std::string(use.key)}];
      if (readers.empty()) {
        key_bytes_ += kTrackedOverheadBytes + use.key.size();
      }
      if (readers.insert(connection).second) {
        ++items_;
      }
    }
  }
  set_keys_max(keys_max_);
}

void TrackingTable::record_write(uint64_t connection, const Backend::WrittenRevisions& write) {
  ClientTrackingState* const tracker = find(connection);
  if (tracker == nullptr) {
    return;
  }
  tracker->record_write(write);
  if (!tracker->options().is_noloop && followed_groups_.contains(write.group) &&
      !MUTANT(own_writes_are_invalidated_late)) {
    hold_replies(tracker->connection(), write.group)(write.last);
  }
}

void TrackingTable::record_write(uint64_t connection) {
  const ClientTrackingState* const tracker = find(connection);
  if (tracker == nullptr) {
    return;
  }
  for (const GroupId group : backend_.kv.groups_of(tracker->keyspace(), {})) {
    auto on_usage = [release_at = hold_replies(tracker->connection(), group)](
                        const Result<kv::KeyspaceUsage>& usage, const state::AnswerOrigin&) {
      if (usage.ok()) {
        release_at(usage->revision);
      }
    };
    backend_.kv.stats_of(group, {.keyspace = tracker->keyspace()}, {},
                         lifetime_.guard(std::move(on_usage)));
  }
}

// The feed or the timer ends the hold, whichever comes first.
std::function<void(Revision)> TrackingTable::hold_replies(Connection& connection, GroupId group) {
  const auto holder = std::make_shared<std::weak_ptr<Connection>>(connection.weak_from_this());
  const auto release = [this, holder, hold = connection.hold_replies()](bool is_late) {
    if (const std::shared_ptr<Connection> held = std::exchange(*holder, {}).lock()) {
      release_replies(*held, hold, is_late);
    }
  };
  const env::TimerId timer = backend_.run_after(
      kOwnWriteTimeout + backend_.kv.proposer().round_trip() * 2, [release] { release(true); });
  return [this, group, holder, release, timer](Revision revision) {
    if (!followed_groups_.contains(group)) {
      return;
    }
    feed_.wait_for_revision(group, revision, *this, [this, holder, release, timer] {
      if (!holder->expired()) {
        backend_.timer.cancel(timer);
        release(false);
      }
    });
    feed_.expedite(group, revision);
  };
}

void TrackingTable::release_replies(Connection& connection, ReplyTicket hold, bool is_feed_late) {
  connection.release_replies(hold);
  ClientTrackingState* const tracker = find(connection.id());
  if (tracker == nullptr || !connection.is_open()) {
    return;
  }
  if (is_feed_late) {
    tracker->invalidate_all();
  }
  (void)tracker->resume();
  to_flush_.insert(connection.id());
  flush();
  tracker->send_early(subscribers_, backend_.timer);
}

void TrackingTable::set_keys_max(size_t count) {
  keys_max_ = count;
  const size_t bytes_max =
      std::clamp<size_t>(state_bytes_max_ / 4, kTrackedBytesMin, kTrackedBytesMax);
  while ((count > 0 && readers_.size() > count) || bytes() > bytes_max) {
    ASSERT(!readers_.empty());
    invalidate(readers_.begin());
  }
}

void TrackingTable::on_change(GroupId group, kv::KeyspaceId keyspace, const kv::Change& change) {
  const bool was_idle = to_flush_.empty();
  if (change.kind == kv::Change::Kind::kFlush ||
      change.kind == kv::Change::Kind::kKeyspaceDropped) {
    invalidate_keyspace(kv::parent_keyspace(keyspace));
  } else if (change.kind <= kv::Change::Kind::kTouch) {
    invalidate_key(group, kv::parent_keyspace(keyspace), change);
  }
  // Changes arrive from the group in batches. Flush at the end of this batch, instead of in the
  // next iteration of the event loop. A client then gets the invalidation for a write before the
  // replies to any later commands.
  if (was_idle && !to_flush_.empty()) {
    feed_.wait_for_revision(group, change.revision, *this, [this] { flush(); });
  }
}

void TrackingTable::invalidate_key(GroupId group, kv::KeyspaceId parent_keyspace,
                                   const kv::Change& change) {
  if (const auto entry = readers_.find({parent_keyspace, std::string(change.key)});
      entry != readers_.end()) {
    invalidate(entry, group, &change);
  }
  for (const uint64_t id : broadcast_clients_) {
    ClientTrackingState& tracker = trackers_.at(id);
    // A client's prefixes do not overlap, so the only one that can match is the last prefix that
    // sorts at or before the key.
    const auto& prefixes = tracker.options().prefixes;
    auto prefix = prefixes.upper_bound(change.key);
    if (prefix != prefixes.begin() && change.key.starts_with(*--prefix) &&
        tracker.keyspace() == parent_keyspace && tracker.login().keyspace() == parent_keyspace &&
        tracker.login().has_rights(rights::kRead, change.key)) {
      tracker.invalidate_change(*prefix, group, change);
      flush_soon(id);
    }
  }
}

void TrackingTable::invalidate_keyspace(kv::KeyspaceId parent_keyspace) {
  auto entry = readers_.lower_bound({parent_keyspace, {}});
  for (; entry != readers_.end() && entry->first.first == parent_keyspace;
       entry = readers_.erase(entry)) {
    items_ -= entry->second.size();
    key_bytes_ -= kTrackedOverheadBytes + entry->first.second.size();
  }
  for (auto& [id, tracker] : trackers_) {
    if (tracker.keyspace() == parent_keyspace) {
      tracker.invalidate_all();
      flush_soon(id);
    }
  }
}

void TrackingTable::on_gap(GroupId) {
  readers_.clear();
  items_ = key_bytes_ = 0;
  for (auto& [id, tracker] : trackers_) {
    tracker.invalidate_all();
    flush_soon(id);
  }
}

// A client clears its cache when it loses the connection.
void TrackingTable::on_lost(GroupId group) {
  for (const auto& [id, tracker] : trackers_) {
    if (std::ranges::count(backend_.kv.groups_of(tracker.keyspace(), {}), group) != 0) {
      backend_.timer.defer([owner = tracker.connection().shared_from_this()] { owner->close(); });
    }
  }
}

void TrackingTable::invalidate(Readers::iterator entry, GroupId group, const kv::Change* change) {
  const std::string& key = entry->first.second;
  ASSERT(items_ >= entry->second.size() && key_bytes_ >= kTrackedOverheadBytes + key.size());
  items_ -= std::erase_if(entry->second, [&](uint64_t id) {
    ClientTrackingState* const tracker = find(id);
    if (tracker == nullptr || broadcast_clients_.contains(id)) {
      return true;
    }
    flush_soon(id);
    // A client that has lost the right to the key must not learn that this key has changed.
    if (!tracker->login().has_rights(rights::kRead, key)) {
      tracker->invalidate_all();
    } else if (change == nullptr) {
      tracker->invalidate(key, key);
    } else {
      return tracker->invalidate_change(key, group, *change);
    }
    return true;
  });
  if (entry->second.empty()) {
    key_bytes_ -= kTrackedOverheadBytes + key.size();
    readers_.erase(entry);
  }
}

// ---- TrackingTable: sending ---------------------------------------------------------------------

void TrackingTable::flush_soon(uint64_t connection) {
  if (to_flush_.empty()) {
    backend_.timer.defer(lifetime_.guard([this] { flush(); }));
  }
  to_flush_.insert(connection);
}

void TrackingTable::flush() {
  for (const uint64_t id : std::exchange(to_flush_, {})) {
    ClientTrackingState* const tracker = find(id);
    if (tracker == nullptr || !tracker->connection().is_open()) {
      continue;
    }
    const ClientTrackingState::State before = tracker->state();
    tracker->flush(subscribers_, backend_.timer);
    if (tracker->state() == ClientTrackingState::State::kAwaitingReply &&
        before != tracker->state()) {
      tracker->connection().notify_on_progress(lifetime_.guard([this, id] { resume(id); }));
    }
  }
}

void TrackingTable::resume(uint64_t connection) {
  ClientTrackingState* const tracker = find(connection);
  if (tracker != nullptr && tracker->resume()) {
    flush_soon(connection);
  }
}

}  // namespace quorate::resp
