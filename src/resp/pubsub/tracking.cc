// SPDX-License-Identifier: Apache-2.0
#include "resp/pubsub/tracking.h"

#include <algorithm>

#include "resp/place.h"

namespace quorate::resp {

namespace {

// The table of all tracked keys, and the share of one key or one of its readers besides the name.
constexpr size_t kTrackedBytesMax = 256 * 1024 * 1024;
constexpr size_t kTrackedBytes = 96;
// The invalidations that wait for one client; more become a single one for all keys.
constexpr size_t kInvalidBytesMax = 4 * 1024 * 1024;
// A client that leaves more than this unread is disconnected, as a subscriber is.
constexpr size_t kUntakenBytesMax = 32 * 1024 * 1024;

// A null stands for all keys.
void push_invalidation(Connection& target, const std::set<std::string>* keys) {
  target.push([&](Reply& reply) {
    if (reply.protocol() == 3) {
      reply.push(2);
      reply.bulk("invalidate");
    } else {
      reply.push(3);
      reply.field("message", kInvalidations);
    }
    if (keys == nullptr) {
      return reply.null();
    }
    reply.array(keys->size());
    std::ranges::for_each(*keys, [&](const std::string& key) { reply.bulk(key); });
  });
}

}  // namespace

void Tracking::start(Client& client, Options options, Ticket ticket) {
  struct Starting {
    Place place;
    Options options;
    size_t groups_left;
    Status status = {};
  };
  const std::vector<GroupId> groups = context_.kv.groups_of(client.keyspace(), {});
  const auto start =
      std::make_shared<Starting>(place_of(client, ticket), std::move(options), groups.size());
  const auto arrive = [this, start] {
    if (--start->groups_left > 0) {
      return;
    }
    --starting_;
    if (!start->status.ok()) {
      return start->place.fail(start->status);
    }
    if (start->place.connection->is_open()) {
      enter(start->place.client(), std::move(start->options));
    }
    start->place.finish([](Reply& reply) { reply.ok(); });
  };
  ++starting_;
  for (const GroupId group : groups) {
    const auto take = [this, start, arrive, group](const Result<kv::Usage>& usage,
                                                   const state::Origin&) {
      if (!usage.ok()) {
        start->status = usage.status();
        return arrive();
      }
      groups_.insert(group);
      context_.feed.reach(group, usage->revision, *this, arrive);
    };
    context_.kv.stats_of(group, {.keyspace = client.keyspace()}, {}, lifetime_.guard(take));
  }
  if (!std::exchange(is_beating_, true)) {
    context_.wake_at(context_.clock.now() + Duration::seconds(1), [this] { beat(); });
  }
}

void Tracking::enter(Client& client, Options options) {
  const uint64_t id = client.connection().id();
  Tracker& tracker = trackers_.try_emplace(id, Tracker{&client, client.keyspace()}).first->second;
  tracker.options = std::move(options);
  tracker.is_broken = false;
  if (tracker.options.mode == Mode::kBroadcast) {
    broadcast_.insert(id);
  }
  client.is_tracking = true;
}

void Tracking::on_closed(Client& client) {
  trackers_.erase(client.connection().id());
  broadcast_.erase(client.connection().id());
  if (std::exchange(client.is_tracking, false) && trackers_.empty()) {
    on_gap({});  // empties the table
  }
}

// Keeps the rights of clients up to date, and ends all work after the last one has gone.
void Tracking::beat() {
  const Instant now = context_.clock.now();
  is_beating_ = !trackers_.empty() || starting_ > 0;
  if (is_beating_) {
    for (const auto& [id, tracker] : trackers_) {
      tracker.client->admit_again(now);
    }
    context_.wake_at(now + Duration::seconds(1), [this] { beat(); });
    return;
  }
  for (const GroupId group : std::exchange(groups_, {})) {
    context_.feed.leave(group, *this);
  }
}

Tracking::Tracker* Tracking::find(Client& client) {
  const auto found = trackers_.find(client.connection().id());
  return found == trackers_.end() ? nullptr : &found->second;
}

Tracking::Stats Tracking::stats() const {
  Stats stats{trackers_.size(), readers_.size(), items_};
  for (const uint64_t id : broadcast_) {
    stats.prefixes += trackers_.at(id).options.prefixes.size();
  }
  return stats;
}

// ---- the table ----------------------------------------------------------------------------------

// The keys are tracked if it is in doubt which command CLIENT CACHING was meant for.
void Tracking::before_read(Client& client, const redis::KeyUses& uses) {
  Tracker& tracker = *find(client);
  const Mode mode = tracker.options.mode;
  if (tracker.caching_at && !tracker.cached_at) {
    tracker.cached_at = client.commands();
  }
  const bool is_chosen = tracker.cached_at == client.commands();
  if ((mode == Mode::kOptIn && !is_chosen) ||
      (mode == Mode::kOptOut && is_chosen && *tracker.caching_at + 1 == client.commands())) {
    return;
  }
  for (const redis::KeyUse& use : uses) {
    if (client.keyspace() != tracker.keyspace) {
      note(tracker, "", use.key);  // its groups are not followed, so it must not be cached
    } else if (mode != Mode::kBroadcast && client.may(rights::kRead, use.key)) {
      std::set<uint64_t>& readers = readers_[{tracker.keyspace, std::string(use.key)}];
      key_bytes_ += readers.empty() ? kTrackedBytes + use.key.size() : 0;
      items_ += readers.insert(client.connection().id()).second ? 1 : 0;
    }
  }
  set_keys_max(keys_max_);
}

void Tracking::set_keys_max(size_t count) {
  keys_max_ = count;
  while ((count > 0 && readers_.size() > count) ||
         key_bytes_ + items_ * kTrackedBytes > kTrackedBytesMax) {
    invalidate(readers_.begin());
  }
}

void Tracking::on_change(GroupId group, kv::KeyspaceId keyspace, const kv::Change& change) {
  if (change.kind > kv::Change::Kind::kTouch) {
    return;
  }
  const kv::KeyspaceId parent = kv::parent_keyspace(keyspace);
  const bool was_idle = due_.empty();
  if (const auto entry = readers_.find({parent, std::string(change.key)});
      entry != readers_.end()) {
    invalidate(entry);
  }
  for (const uint64_t id : broadcast_) {
    Tracker& tracker = trackers_.at(id);
    auto prefix = tracker.options.prefixes.upper_bound(change.key);
    if (prefix != tracker.options.prefixes.begin() && change.key.starts_with(*--prefix) &&
        tracker.keyspace == parent && tracker.client->keyspace() == parent &&
        tracker.client->may(rights::kRead, change.key)) {
      note(tracker, *prefix, change.key);
    }
  }
  if (was_idle && !due_.empty()) {  // in this turn, before the commands that follow the write
    context_.feed.reach(group, change.revision, *this, [this] { send_due(); });
  }
}

void Tracking::on_gap(GroupId) {
  readers_.clear();
  items_ = key_bytes_ = 0;
  for (auto& [id, tracker] : trackers_) {
    note_all(tracker);
  }
}

void Tracking::invalidate(Readers::iterator entry) {
  const std::string& key = entry->first.second;
  for (const uint64_t id : entry->second) {
    if (trackers_.contains(id) && !broadcast_.contains(id)) {
      Tracker& tracker = trackers_.at(id);
      tracker.client->may(rights::kRead, key) ? note(tracker, key, key) : note_all(tracker);
    }
  }
  items_ -= entry->second.size();
  key_bytes_ -= kTrackedBytes + key.size();
  readers_.erase(entry);
}

// ---- sending ------------------------------------------------------------------------------------

void Tracking::note(Tracker& tracker, const std::string& message, std::string_view key) {
  Invalid& fresh = tracker.fresh;
  if (!fresh.is_all && fresh.keys[message].emplace(key).second) {
    fresh.bytes += kTrackedBytes + key.size();
  }
  fresh.bytes > kInvalidBytesMax ? note_all(tracker) : send_soon(tracker);
}

void Tracking::note_all(Tracker& tracker) {
  tracker.fresh = {.is_all = true};
  send_soon(tracker);
}

void Tracking::send_soon(const Tracker& tracker) {
  if (due_.empty()) {
    context_.timer.defer(lifetime_.guard([this] { send_due(); }));
  }
  due_.insert(tracker.client->connection().id());
}

// A command that waits for long has no replies before it, and has not read its keys yet.
void Tracking::send_due() {
  for (const uint64_t id : std::exchange(due_, {})) {
    const auto found = trackers_.find(id);
    if (found == trackers_.end() || !found->second.client->connection().is_open()) {
      continue;
    }
    Tracker& tracker = found->second;
    const auto connection = tracker.client->connection().shared_from_this();
    const auto [first, end] = connection->open_tickets();
    while (!tracker.waiting.empty() || !tracker.fresh.empty()) {
      if (tracker.waiting.empty()) {
        tracker.waiting = std::exchange(tracker.fresh, {});
        tracker.ticket = end;
      }
      if (first < tracker.ticket && !tracker.client->is_waiting()) {
        await_reply(tracker);
        break;
      }
      send(tracker);
    }
  }
}

void Tracking::await_reply(Tracker& tracker) {
  if (!std::exchange(tracker.awaits_reply, true)) {
    Connection& connection = tracker.client->connection();
    connection.notify_on_progress(lifetime_.guard([this, id = connection.id()] { resume(id); }));
  }
}

void Tracking::resume(uint64_t connection) {
  const auto found = trackers_.find(connection);
  if (found != trackers_.end() && std::exchange(found->second.awaits_reply, false)) {
    send_soon(found->second);
  }
}

void Tracking::send(Tracker& tracker) {
  const Invalid invalid = std::exchange(tracker.waiting, {});
  Connection& own = tracker.client->connection();
  const uint64_t redirect = tracker.options.redirect;
  const auto target = redirect == 0 ? own.shared_from_this() : tracker.options.target.lock();
  if (target == nullptr || !target->is_open()) {
    if (!std::exchange(tracker.is_broken, true) && own.protocol() == 3) {
      own.push([redirect](Reply& reply) {
        reply.push(2);
        reply.field("tracking-redir-broken", redirect);
      });
    }
    return;
  }
  const bool is_subscriber = static_cast<Client*>(target->session())->subscriptions > 0;
  if (target->protocol() == 2 && (redirect == 0 || !is_subscriber)) {
    return;  // it would take a message for a reply
  }
  if (target->output_bytes() > kUntakenBytesMax) {
    return context_.timer.defer([target] { target->close(); });  // it may be the tracker's own
  }
  if (invalid.is_all) {
    push_invalidation(*target, nullptr);
  }
  for (const auto& [message, keys] : invalid.keys) {
    push_invalidation(*target, &keys);
  }
}

}  // namespace quorate::resp
