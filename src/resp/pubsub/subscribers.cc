// SPDX-License-Identifier: Apache-2.0
#include "resp/pubsub/subscribers.h"

#include <algorithm>

#include "resp/place.h"

namespace quorate::resp {

namespace {

using redis::Subscription;

// The messages that one subscriber has not read: the limit of Redis.
constexpr size_t kUnreadBytesMax = 32 * 1024 * 1024;
// All subscriptions of a node; each counts with its name twice, and the nodes of its trees.
constexpr size_t kSubscribedBytesMax = 128 * 1024 * 1024;
constexpr size_t kSubscriptionBytes = 256;
// Each message is compared with all patterns. One counts once for every 64 bytes.
constexpr size_t kPatternWeightMax = 10'000;
constexpr size_t kUnwrittenBatchesMax = 256;

size_t bytes_of(std::string_view name) { return kSubscriptionBytes + 2 * name.size(); }
size_t weight_of(std::string_view pattern) { return 1 + pattern.size() / 64; }
std::string topic_of(Subscription kind, std::string_view name) {
  return std::string(1, static_cast<char>(kind)).append(name);
}
Subscription kind_of(std::string_view topic) { return static_cast<Subscription>(topic[0]); }
std::string_view name_in(std::string_view topic) { return topic.substr(1); }

// The letter that the commands and messages of a kind begin with.
std::string with_letter(Subscription kind, std::string_view word) {
  return kind == Subscription::kChannel ? std::string(word) : topic_of(kind, word);
}

// A client of Sentinel for Go subscribes to the last one together with the switches.
bool is_local(std::string_view topic) {
  const std::string_view name = name_in(topic);
  return kind_of(topic) == Subscription::kChannel &&
         (name == kInvalidations || name == kSwitches || name == "+replica-reconf-done");
}

bool may_hear(Client& client, std::string_view topic) {
  return kind_of(topic) == Subscription::kPattern
             ? client.may(rights::kRead, literal_prefix(name_in(topic)))
             : is_local(topic) || client.may(rights::kRead, name_in(topic));
}

// The entries of a set or map of topics that have this kind.
auto all_of_kind(auto& topics, Subscription kind) {
  const char letter = static_cast<char>(kind);
  return std::ranges::subrange(topics.lower_bound(std::string(1, letter)),
                               topics.lower_bound(std::string(1, static_cast<char>(letter + 1))));
}

void push_bytes(Connection& connection, std::string_view bytes) {
  connection.push([bytes](Reply& reply) { reply.out().append(bytes); });
}

void report_dropped(const Context& context, size_t count, std::string_view why) {
  if (count > 0 && context.on_subscribers_dropped) {
    context.on_subscribers_dropped(count, why);
  }
}

}  // namespace

// ---- commands -----------------------------------------------------------------------------------

void Subscribers::subscribe(Client& client, Kind kind, Arguments names, Ticket ticket) {
  if (const std::string error = refusal(client, kind, names); !error.empty()) {
    return place_of(client, ticket).fail(error);
  }
  change(client, kind, names, std::make_unique<Pending>(ticket, true));
  if (std::ranges::find(names, kSwitches) != names.end()) {
    context_.sentinel.watch();
  }
}

void Subscribers::unsubscribe(Client& client, Kind kind, Arguments names, Ticket ticket) {
  std::vector<std::string> copies;
  if (const auto member = members_.find(&client); member != members_.end() && names.empty()) {
    for (const std::string& topic : all_of_kind(member->second.topics, kind)) {
      copies.emplace_back(name_in(topic));
    }
  }
  const std::vector<std::string_view> all(copies.begin(), copies.end());
  change(client, kind, names.empty() ? all : names, std::make_unique<Pending>(ticket, false));
}

std::string Subscribers::refusal(Client& client, Kind kind, Arguments names) {
  size_t bytes = bytes_;
  size_t weight = pattern_weight_;
  for (const std::string_view name : names) {
    if (name.size() > limits::kRedisPatternBytesMax) {
      return "TOOLARGE a channel or a pattern has at most 4096 bytes";
    }
    if (!may_hear(client, topic_of(kind, name))) {
      client.note_refusal();
      return "NOPERM this user has no permissions to access one of the channels used as arguments";
    }
    bytes += bytes_of(name);
    weight += kind == Kind::kPattern ? weight_of(name) : 0;
  }
  if (bytes > kSubscribedBytesMax || weight > kPatternWeightMax) {
    return "OOM too many subscriptions at this node";
  }
  const auto member = members_.find(&client);
  if (member != members_.end() && member->second.keyspace != client.keyspace()) {
    return "ERR this connection has subscriptions in another keyspace";
  }
  const auto audience = audiences_.find(client.keyspace());
  const bool is_behind = audience != audiences_.end() &&
                         audience->second.subscriptions != nullptr &&
                         audience->second.subscriptions->batches() > kUnwrittenBatchesMax;
  return is_behind ? "BUSY too many subscriptions wait at this node; try again later" : "";
}

void Subscribers::change(Client& client, Kind kind, Arguments names,
                         std::unique_ptr<Pending> pending) {
  Member& member = members_.try_emplace(&client, Member{client.keyspace()}).first->second;
  const bool joins = pending->joins;
  Reply reply(pending->confirmations, client.connection().protocol());
  const auto add_confirmation = [&](std::optional<std::string_view> name) {
    reply.push(3);
    reply.bulk(with_letter(kind, joins ? "subscribe" : "unsubscribe"));
    name ? reply.bulk(*name) : reply.null();
    const size_t plain = member.counts[Kind::kChannel] + member.counts[Kind::kPattern];
    reply.integer(static_cast<int64_t>(kind == Kind::kShard ? member.counts[kind] : plain));
  };
  bool waits = false;
  for (const std::string_view name : names) {
    const std::string key = topic_of(kind, name);
    if (member.topics.contains(key) != joins && pending->topics.insert(key).second) {
      if (joins) {
        add(client, key);
      }
      joins ? ++member.counts[kind] : --member.counts[kind];
      waits = count_in(member.keyspace, key, joins) || waits;
    }
    add_confirmation(name);
  }
  if (names.empty()) {
    add_confirmation(std::nullopt);
  }
  member.pending = std::move(pending);
  if (!waits) {
    return confirm(client, {});
  }
  audiences_[member.keyspace].subscriptions->when_written(member.pending->lifetime.guard(
      [this, &client](const Subscriptions::Revisions& revisions) { confirm(client, revisions); }));
}

void Subscribers::confirm(Client& client, const Subscriptions::Revisions& revisions) {
  Member& member = members_.at(&client);
  const std::unique_ptr<Pending> pending = std::move(member.pending);
  const auto send_held = [&](bool are_later) {
    for (const Held& held : pending->held) {
      const bool is_later = held.revision > revisions.at(held.group);
      if (is_later == are_later && (!held.is_changing || is_later == pending->joins)) {
        push_bytes(client.connection(), held.bytes);
      }
    }
  };
  send_held(false);
  push_bytes(client.connection(), pending->confirmations);
  send_held(true);
  if (!pending->joins) {
    std::ranges::for_each(pending->topics, [&](const std::string& key) { remove(client, key); });
  }
  if (member.topics.empty()) {
    members_.erase(&client);
  }
  client.connection().finish(pending->ticket, [](Reply&) {});
}

void Subscribers::on_closed(Client& client) {
  const auto found = members_.find(&client);
  if (found == members_.end()) {
    return;
  }
  const Member& member = found->second;
  const Pending* const pending = member.pending.get();
  while (!member.topics.empty()) {
    const std::string key = *member.topics.begin();
    if (pending == nullptr || pending->joins || !pending->topics.contains(key)) {
      count_in(member.keyspace, key, false);
    }
    remove(client, key);
  }
  members_.erase(found);
}

// ---- topics -------------------------------------------------------------------------------------

void Subscribers::add(Client& client, const std::string& key) {
  Member& member = members_.at(&client);
  Topic& topic = audiences_[member.keyspace].topics[key];
  if (topic.clients.empty() && kind_of(key) == Kind::kPattern) {
    topic.pattern.emplace(name_in(key));
    pattern_weight_ += weight_of(name_in(key));
  }
  topic.clients.insert(&client);
  member.topics.insert(key);
  client.subscriptions = member.topics.size();
  bytes_ += bytes_of(name_in(key));
  if (!std::exchange(is_beating_, true)) {
    context_.wake_at(context_.clock.now() + Duration::seconds(1), [this] { beat(); });
  }
}

void Subscribers::remove(Client& client, const std::string& key) {
  Member& member = members_.at(&client);
  auto& topics = audiences_[member.keyspace].topics;
  const auto topic = topics.find(key);
  topic->second.clients.erase(&client);
  if (topic->second.clients.empty()) {
    pattern_weight_ -= topic->second.pattern ? weight_of(name_in(key)) : 0;
    topics.erase(topic);
  }
  member.topics.erase(key);
  client.subscriptions = member.topics.size();
  bytes_ -= bytes_of(name_in(key));
}

bool Subscribers::count_in(kv::KeyspaceId keyspace, const std::string& key, bool joins) {
  if (is_local(key)) {
    return false;
  }
  Audience& audience = audiences_[keyspace];
  if (audience.subscriptions == nullptr) {
    audience.subscriptions = std::make_unique<Subscriptions>(
        context_, keyspace, [this, &audience](GroupId group, const kv::Change& message) {
          deliver(audience, group, message);
        });
  }
  size_t& counted = audience.topics.at(key).counted;
  audience.subscriptions->set(key, joins ? ++counted : --counted);
  return true;
}

size_t Subscribers::count(const Client& client, Kind kind) const {
  const auto member = members_.find(&client);
  const bool has_any = member != members_.end() && member->second.counts.contains(kind);
  return has_any ? member->second.counts.at(kind) : 0;
}

size_t Subscribers::topics(Kind kind) const {
  size_t sum = 0;
  for (const auto& [keyspace, audience] : audiences_) {
    sum += static_cast<size_t>(std::ranges::distance(all_of_kind(audience.topics, kind)));
  }
  return sum;
}

// ---- messages -----------------------------------------------------------------------------------

// The receivers are collected first, because sending may close any connection.
void Subscribers::deliver(Audience& audience, GroupId group, const kv::Change& message) {
  std::vector<std::pair<std::shared_ptr<Connection>, std::string>> receivers;
  const auto collect = [&receivers](const auto& entry) {
    for (Client* const client : entry.second.clients) {
      receivers.emplace_back(client->connection().shared_from_this(), entry.first);
    }
  };
  const bool is_sharded = message.kind == kv::Change::Kind::kShardMessage;
  const auto exact =
      audience.topics.find(topic_of(is_sharded ? Kind::kShard : Kind::kChannel, message.key));
  if (exact != audience.topics.end() && !is_local(exact->first)) {
    collect(*exact);
  }
  for (const auto& entry : all_of_kind(audience.topics, Kind::kPattern)) {
    if (!is_sharded && entry.second.pattern->matches(message.key)) {
      collect(entry);
    }
  }
  for (const auto& [connection, key] : receivers) {
    if (connection->is_open()) {
      send(*static_cast<Client*>(connection->session()), key, group, message);
    }
  }
}

void Subscribers::send(Client& client, const std::string& key, GroupId group,
                       const kv::Change& message) {
  Connection& connection = client.connection();
  Pending* const pending = members_.at(&client).pending.get();
  const size_t size = sizeof(Held) + key.size() + message.key.size() + message.value.size();
  const size_t wanted = size + (pending == nullptr ? 0 : pending->held_bytes);
  if (connection.output_bytes() + wanted > kUnreadBytesMax || !connection.has_room_for(wanted)) {
    report_dropped(context_, 1, "the client does not read its messages");
    return disconnect(client);
  }
  const auto write = [&, kind = kind_of(key)](Reply& reply) {
    reply.push(kind == Kind::kPattern ? 4 : 3);
    reply.bulk(with_letter(kind, "message"));
    if (kind == Kind::kPattern) {
      reply.bulk(name_in(key));
    }
    reply.bulk(message.key);
    reply.bulk(message.value);
  };
  if (pending == nullptr) {
    connection.push(write);
  } else if (connection.is_open()) {
    pending->held.push_back({group, message.revision, pending->topics.contains(key), {}});
    pending->held_bytes += size;
    Reply reply(pending->held.back().bytes, connection.protocol());
    write(reply);
  }
}

bool Subscribers::announce(std::string_view channel, std::span<const std::string> messages) {
  bool is_heard = false;
  for (const auto& [keyspace, audience] : audiences_) {
    const auto topic = audience.topics.find(topic_of(Kind::kChannel, channel));
    if (topic == audience.topics.end()) {
      continue;
    }
    is_heard = true;
    for (Client* const client : topic->second.clients) {
      for (const std::string& message : messages) {
        client->connection().push([&](Reply& reply) {
          reply.push(3);
          reply.bulk("message");
          reply.field(channel, message);
        });
      }
    }
  }
  return is_heard;
}

// ---- time and end -------------------------------------------------------------------------------

void Subscribers::disconnect(Client& client) {
  const std::shared_ptr<Connection> connection = client.connection().shared_from_this();
  on_closed(client);
  connection->close();
}

void Subscribers::beat() {
  const Instant now = context_.clock.now();
  std::vector<kv::KeyspaceId> over;
  for (auto& [keyspace, audience] : audiences_) {
    Subscriptions* const subscriptions = audience.subscriptions.get();
    if (subscriptions != nullptr) {
      subscriptions->beat();
    }
    const bool is_idle =
        audience.topics.empty() && (subscriptions == nullptr || subscriptions->batches() == 0);
    if (is_idle || (subscriptions != nullptr && subscriptions->is_lost())) {
      over.push_back(keyspace);
      const auto is_affected = [lost = keyspace](const auto& entry) {
        return entry.second.keyspace == lost && !entry.second.topics.empty();
      };
      report_dropped(context_, static_cast<size_t>(std::ranges::count_if(members_, is_affected)),
                     "this node has missed messages or reaches no leader, or the keyspace is gone");
    }
  }
  std::ranges::for_each(over, [this](kv::KeyspaceId keyspace) { dismiss(keyspace, nullptr); });
  std::vector<std::shared_ptr<Connection>> expelled;
  for (const auto& [client, member] : members_) {
    if (context_.idle_timeout > Duration()) {
      push_bytes(client->connection(), "");  // as in Redis, a subscriber is never idle
    }
    if (context_.gate != nullptr) {
      client->admit_again(now);
      const auto is_allowed = [it = client](const std::string& key) { return may_hear(*it, key); };
      if (client->is_nobody() || client->keyspace() != member.keyspace ||
          !std::ranges::all_of(member.topics, is_allowed)) {
        expelled.push_back(client->connection().shared_from_this());
      }
    }
  }
  for (const std::shared_ptr<Connection>& connection : expelled) {
    disconnect(*static_cast<Client*>(connection->session()));
  }
  is_beating_ = !audiences_.empty();
  if (is_beating_) {
    context_.wake_at(now + Duration::seconds(1), [this] { beat(); });
  }
}

void Subscribers::dismiss(kv::KeyspaceId keyspace, const std::shared_ptr<void>& keep) {
  Audience& audience = audiences_.at(keyspace);
  const bool has_rows = audience.subscriptions != nullptr &&
                        (!audience.topics.empty() || audience.subscriptions->batches() > 0);
  while (!audience.topics.empty()) {
    disconnect(**audience.topics.begin()->second.clients.begin());
  }
  if (has_rows) {
    audience.subscriptions->forget(keep);
  }
  audiences_.erase(keyspace);
}

void Subscribers::stop(UniqueFunction<void()> done) {
  const std::shared_ptr<void> last(
      nullptr, lifetime_.guard([done = std::move(done)](void*) mutable { done(); }));
  while (!audiences_.empty()) {
    dismiss(audiences_.begin()->first, last);
  }
}

// ---- rows ---------------------------------------------------------------------------------------

namespace {

template <Subscription kKind>
void start_subscribe(Client& client, Arguments arguments, Ticket ticket) {
  client.context().subscribers.subscribe(client, kKind, arguments.subspan(1), ticket);
}

template <Subscription kKind>
void start_unsubscribe(Client& client, Arguments arguments, Ticket ticket) {
  client.context().subscribers.unsubscribe(client, kKind, arguments.subspan(1), ticket);
}

constexpr uint32_t kListens = kAnyTime | kNoMulti | kWhileWatching;

constexpr Row kSubscriberCommands[] = {
    {"subscribe", -2, kListens, 0, 0, 0, "pubsub", "2.0.0", "Listens to channels.",
     start_subscribe<Subscription::kChannel>},
    {"psubscribe", -2, kListens, 0, 0, 0, "pubsub", "2.0.0",
     "Listens to the channels that match patterns.", start_subscribe<Subscription::kPattern>},
    {"ssubscribe", -2, kListens, 1, -1, 1, "pubsub", "7.0.0", "Listens to shard channels.",
     start_subscribe<Subscription::kShard>},
    {"unsubscribe", -1, kListens, 0, 0, 0, "pubsub", "2.0.0", "Stops listening to channels.",
     start_unsubscribe<Subscription::kChannel>},
    {"punsubscribe", -1, kListens, 0, 0, 0, "pubsub", "2.0.0", "Stops listening to patterns.",
     start_unsubscribe<Subscription::kPattern>},
    {"sunsubscribe", -1, kListens, 1, -1, 1, "pubsub", "7.0.0",
     "Stops listening to shard channels.", start_unsubscribe<Subscription::kShard>},
};

}  // namespace

std::span<const Row> subscriber_rows() { return kSubscriberCommands; }

}  // namespace quorate::resp
