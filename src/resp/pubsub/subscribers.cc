// SPDX-License-Identifier: Apache-2.0
// The classes Subscriber and Subscribers, and the commands SUBSCRIBE and UNSUBSCRIBE.
#include "resp/pubsub/subscribers.h"

#include <algorithm>

#include "base/assert.h"
#include "base/mutant.h"
#include "resp/client/reply_target.h"
#include "resp/commands/families.h"

namespace quorate::resp {
namespace {

using redis::SubscriptionKind;

// A subscriber with more unread output than this is disconnected. It is Redis's default limit.
constexpr size_t kUnreadBytesMax = 32 * 1024 * 1024;
// The memory limit for all subscriptions on a node. A subscription is charged kSubscriptionBytes
// for its map entries, plus twice the length of its name, because the name is stored both per
// client and per topic.
constexpr size_t kSubscribedBytesMax = 128 * 1024 * 1024;
constexpr size_t kSubscriptionBytes = 256;
// The limit on one connection's subscriptions. UNSUBSCRIBE, RESET and a disconnection remove them
// all without yielding, so too many would block the event loop.
constexpr size_t kConnectionSubscriptionsMax = 65'536;
// Limits on pattern subscriptions. Each message is matched against all patterns, and sent to all
// their subscribers, without yielding to the event loop. A pattern's weight estimates the cost of
// matching it: one, plus one for every 64 bytes.
constexpr size_t kPatternWeightMax = 10'000;
constexpr size_t kPatternSubscriptionsMax = 65'536;
constexpr size_t kUnwrittenCountsMax = 256'000;
constexpr Duration kRenewInterval = Duration::seconds(1);

size_t bytes_of(std::string_view name) { return kSubscriptionBytes + 2 * name.size(); }
size_t weight_of(std::string_view pattern) { return 1 + pattern.size() / 64; }
std::string topic_of(SubscriptionKind kind, std::string_view name) {
  return std::string(1, static_cast<char>(kind)).append(name);
}
SubscriptionKind kind_of(std::string_view topic) { return static_cast<SubscriptionKind>(topic[0]); }
std::string_view name_of_topic(std::string_view topic) { return topic.substr(1); }

// Prefixes `word` with the letter of the subscription kind. For example, "message" becomes
// "pmessage" for a pattern and "smessage" for a shard channel.
std::string with_kind_prefix(SubscriptionKind kind, std::string_view word) {
  if (kind == SubscriptionKind::kChannel) {
    return std::string(word);
  }
  return topic_of(kind, word);
}

bool is_for_invalidations(std::string_view topic) {
  return kind_of(topic) == SubscriptionKind::kChannel &&
         name_of_topic(topic) == kInvalidationChannel;
}

// Returns the entries of this kind in a set or map of topics. A topic is a channel name or a
// pattern, prefixed with the letter of its kind.
auto all_of_kind(auto& topics, SubscriptionKind kind) {
  const char letter = static_cast<char>(kind);
  return std::ranges::subrange(topics.lower_bound(std::string(1, letter)),
                               topics.lower_bound(std::string(1, static_cast<char>(letter + 1))));
}

void push_bytes(Connection& connection, std::string_view bytes) {
  connection.push([bytes](ReplyWriter& reply) { reply.out().append(bytes); });
}

}  // namespace

// ---- Subscriber ---------------------------------------------------------------------------------

const std::vector<std::string>& Subscriber::begin(Action action, Kind kind, Arguments names,
                                                  ReplyTicket ticket) {
  ASSERT(topics_.size() == count(Kind::kChannel) + count(Kind::kPattern) + count(Kind::kShard));
  if (is_unused()) {
    keyspace_ = login_.keyspace();
    lifetime_ = std::make_unique<ObjectLifetime>();
  }
  PendingCommand& command = pending_.emplace_back(PendingCommand{ticket});
  const bool subscribes = action == Action::kSubscribe;
  ReplyWriter reply(command.confirmations, connection_.protocol());
  const auto add_confirmation = [&](std::optional<std::string_view> name) {
    reply.push(3);
    reply.bulk(with_kind_prefix(kind, subscribes ? "subscribe" : "unsubscribe"));
    if (name.has_value()) {
      reply.bulk(*name);
    } else {
      reply.null();
    }
    // Redis counts shard channels separately, but channels and patterns together.
    const size_t unsharded = count(Kind::kChannel) + count(Kind::kPattern);
    reply.integer(static_cast<int64_t>(kind == Kind::kShard ? count(kind) : unsharded));
  };
  for (const std::string_view name : names) {
    std::string topic = topic_of(kind, name);
    if (subscribes ? topics_.insert(topic).second : topics_.erase(topic) > 0) {
      counts_[kind] = subscribes ? count(kind) + 1 : count(kind) - 1;
      ++pending_changes_[topic];
      command.topics.push_back(std::move(topic));
    }
    add_confirmation(name);
  }
  if (names.empty()) {
    add_confirmation(std::nullopt);
  }
  return command.topics;
}

// The client sees the order of the log: first the messages that were published before the command,
// then its confirmation. Later messages wait for the next pending command, if there is one.
std::vector<std::string> Subscriber::confirm(const SubscriptionRegistrar::Revisions& revisions) {
  ASSERT(!pending_.empty());
  for (auto& [group, messages] : buffered_) {
    send_buffered(messages, revisions.at(group));
  }
  std::vector<std::string> unneeded_topics;
  do {
    finish_command(unneeded_topics);
  } while (!pending_.empty() && !pending_.front().waits_for_groups);
  if (pending_.empty()) {
    for (auto& [group, messages] : std::exchange(buffered_, {})) {
      if (!MUTANT(subscriber_drops_buffered_messages)) {
        send_buffered(messages, Revision(UINT64_MAX));
      }
    }
    buffered_bytes_ = 0;
  }
  return unneeded_topics;
}

void Subscriber::finish_command(std::vector<std::string>& unneeded_topics) {
  PendingCommand command = std::move(pending_.front());
  pending_.pop_front();
  push_bytes(connection_, command.confirmations);
  connection_.finish(command.ticket, [](ReplyWriter&) {});
  for (std::string& topic : command.topics) {
    const auto changes = pending_changes_.find(topic);
    if (--changes->second > 0) {
      continue;
    }
    pending_changes_.erase(changes);
    if (!topics_.contains(topic)) {
      unneeded_topics.push_back(std::move(topic));
    }
  }
}

// Returns true if the last confirmation for this topic was that of a SUBSCRIBE.
bool Subscriber::is_confirmed(std::string_view topic) const {
  const auto changes = pending_changes_.find(topic);
  const bool will_change = changes != pending_changes_.end() && changes->second % 2 == 1;
  return topics_.contains(topic) != will_change;
}

// Removes the messages up to the revision `last`, and sends those of confirmed topics.
void Subscriber::send_buffered(std::list<BufferedMessage>& messages, Revision last) {
  for (; !messages.empty() && messages.front().revision <= last; messages.pop_front()) {
    buffered_bytes_ -= messages.front().size;
    if (is_confirmed(messages.front().topic)) {
      push_bytes(connection_, messages.front().bytes);
    }
  }
}

bool Subscriber::send(std::string_view topic, GroupId group, const kv::Change& message) {
  const size_t size =
      sizeof(BufferedMessage) + topic.size() + message.key.size() + message.value.size();
  const size_t needed_bytes = size + buffered_bytes_;
  if (connection_.output_bytes() + needed_bytes > kUnreadBytesMax ||
      !connection_.try_make_room_for(needed_bytes)) {
    return false;
  }
  const auto write = [&, kind = kind_of(topic)](ReplyWriter& reply) {
    reply.push(kind == Kind::kPattern ? 4 : 3);
    reply.bulk(with_kind_prefix(kind, "message"));
    if (kind == Kind::kPattern) {
      reply.bulk(name_of_topic(topic));
    }
    reply.bulk(message.key);
    reply.bulk(message.value);
  };
  if (pending_.empty()) {
    connection_.push(write);
    return true;
  }
  buffered_[group].push_back({message.revision, std::string(topic), {}, size});
  buffered_bytes_ += size;
  ReplyWriter reply(buffered_[group].back().bytes, connection_.protocol());
  write(reply);
  return true;
}

void Subscriber::clear() {
  topics_.clear();
  counts_.clear();
  pending_.clear();
  pending_changes_.clear();
  buffered_.clear();
  buffered_bytes_ = 0;
  lifetime_.reset();
}

std::vector<std::string> Subscriber::unsubscribing_topics() const {
  std::vector<std::string> unsubscribing;
  for (const auto& [topic, changes] : pending_changes_) {
    if (!topics_.contains(topic)) {
      unsubscribing.push_back(topic);
    }
  }
  return unsubscribing;
}

size_t Subscriber::count(Kind kind) const {
  const auto found = counts_.find(kind);
  if (found == counts_.end()) {
    return 0;
  }
  return found->second;
}

// ---- Subscribers: commands ----------------------------------------------------------------------

bool Subscribers::is_local(std::string_view topic) const {
  return backend_.is_sentinel || is_for_invalidations(topic);
}

bool Subscribers::may_subscribe(const LoginState& login, std::string_view topic) const {
  const std::string_view name = name_of_topic(topic);
  return is_local(topic) ||
         (kind_of(topic) == Kind::kPattern ? login.has_rights(rights::kRead, literal_prefix(name))
                                           : login.has_rights(rights::kRead, name));
}

std::string_view Subscribers::limit_error(const Subscriber& subscriber, Kind kind,
                                          Arguments names) const {
  size_t bytes = bytes_;
  size_t weight = pattern_weight_;
  size_t topic_count = subscriber.topics().size();
  for (const std::string_view name : names) {
    if (name.size() > limits::kRedisPatternBytesMax) {
      return "TOOLARGE a channel or a pattern must have at most 4096 bytes";
    }
    bytes += bytes_of(name);
    if (kind == Kind::kPattern) {
      weight += weight_of(name);
    }
    if (!subscriber.topics().contains(topic_of(kind, name))) {
      ++topic_count;
    }
  }
  if (topic_count > kConnectionSubscriptionsMax) {
    return "TOOLARGE a connection can have at most 65536 subscriptions; use another connection";
  }
  const size_t patterns = pattern_subscriptions_ + (kind == Kind::kPattern ? names.size() : 0);
  if (bytes > kSubscribedBytesMax || weight > kPatternWeightMax ||
      patterns > kPatternSubscriptionsMax) {
    return "OOM too many subscriptions at this node";
  }
  const kv::KeyspaceId keyspace = subscriber.login().keyspace();
  if (!subscriber.is_unused() && subscriber.keyspace() != keyspace) {
    return "ERR this connection has subscriptions in another keyspace";
  }
  const auto keyspace_subscribers = keyspaces_.find(keyspace);
  const bool is_backlogged =
      keyspace_subscribers != keyspaces_.end() &&
      keyspace_subscribers->second.registrar != nullptr &&
      keyspace_subscribers->second.registrar->pending_counts() > kUnwrittenCountsMax;
  if (is_backlogged) {
    return "BUSY too many subscriptions are pending on this node; try again later";
  }
  return "";
}

void Subscribers::subscribe(Subscriber& subscriber, Kind kind, Arguments names,
                            ReplyTicket ticket) {
  change_subscriptions(subscriber, Subscriber::Action::kSubscribe, kind, names, ticket);
}

void Subscribers::unsubscribe(Subscriber& subscriber, Kind kind, Arguments names,
                              ReplyTicket ticket) {
  if (!names.empty()) {
    return change_subscriptions(subscriber, Subscriber::Action::kUnsubscribe, kind, names, ticket);
  }
  std::vector<std::string> all;  // copies, because the topics are erased
  for (const std::string& topic : all_of_kind(subscriber.topics(), kind)) {
    all.emplace_back(name_of_topic(topic));
  }
  change_subscriptions(subscriber, Subscriber::Action::kUnsubscribe, kind,
                       std::vector<std::string_view>(all.begin(), all.end()), ticket);
}

void Subscribers::change_subscriptions(Subscriber& subscriber, Subscriber::Action action, Kind kind,
                                       Arguments names, ReplyTicket ticket) {
  members_.emplace(subscriber.connection().id(), &subscriber);
  const bool subscribes = action == Subscriber::Action::kSubscribe;
  bool needs_groups = false;
  for (const std::string& topic : subscriber.begin(action, kind, names, ticket)) {
    if (subscribes) {
      add_to_topic(subscriber, topic);
    }
    needs_groups = update_count(subscriber.keyspace(), topic, subscribes) || needs_groups;
  }
  if (needs_groups) {
    subscriber.wait_for_groups();
    keyspaces_[subscriber.keyspace()].registrar->when_written(subscriber.guard_until_cleared(
        [this, &subscriber](const SubscriptionRegistrar::Revisions& revisions) {
          confirm(subscriber, revisions);
        }));
  } else if (subscriber.pending_commands() == 1) {
    confirm(subscriber, {});
  }
}

void Subscribers::confirm(Subscriber& subscriber,
                          const SubscriptionRegistrar::Revisions& revisions) {
  for (const std::string& topic : subscriber.confirm(revisions)) {
    remove_from_topic(subscriber, topic);
  }
  if (subscriber.is_unused()) {
    members_.erase(subscriber.connection().id());
  }
}

bool Subscribers::has_pending_changes(kv::KeyspaceId keyspace) const {
  const auto found = keyspaces_.find(keyspace);
  return found != keyspaces_.end() && found->second.registrar != nullptr &&
         found->second.registrar->pending_counts() > 0;
}

bool Subscribers::try_admit(kv::KeyspaceId keyspace, GroupId group, Backend::RequestKind kind,
                            UniqueFunction<void()> resume) {
  const auto found = keyspaces_.find(keyspace);
  return found == keyspaces_.end() || found->second.registrar == nullptr ||
         found->second.registrar->try_admit(group, kind, std::move(resume));
}

void Subscribers::remove(Subscriber& subscriber, const std::shared_ptr<void>& keep_alive) {
  bool needs_groups = false;
  for (const std::string& topic : subscriber.topics()) {
    needs_groups = update_count(subscriber.keyspace(), topic, false) || needs_groups;
    remove_from_topic(subscriber, topic);
  }
  if (needs_groups && keep_alive != nullptr) {
    keyspaces_[subscriber.keyspace()].registrar->when_written([keep_alive](const auto&) {});
  }
  for (const std::string& topic : subscriber.unsubscribing_topics()) {
    remove_from_topic(subscriber, topic);
  }
  subscriber.clear();
  members_.erase(subscriber.connection().id());
}

// ---- Subscribers: topics ------------------------------------------------------------------------

void Subscribers::add_to_topic(Subscriber& subscriber, const std::string& topic) {
  Topic& entry = keyspaces_[subscriber.keyspace()].topics[topic];
  if (entry.members.empty() && kind_of(topic) == Kind::kPattern) {
    entry.pattern = Glob::compile(name_of_topic(topic));
    ASSERT(entry.pattern.has_value(), "cannot compile a pattern that passed the size check");
    pattern_weight_ += weight_of(name_of_topic(topic));
  }
  if (!entry.members.emplace(subscriber.connection().id(), &subscriber).second) {
    return;  // an UNSUBSCRIBE from this topic is still pending
  }
  if (entry.pattern) {
    ++pattern_subscriptions_;
  }
  bytes_ += bytes_of(name_of_topic(topic));
  if (!std::exchange(has_timer_, true)) {
    backend_.run_after(kRenewInterval, [this] { tick(); });
  }
}

void Subscribers::remove_from_topic(Subscriber& subscriber, const std::string& topic) {
  auto& topics = keyspaces_[subscriber.keyspace()].topics;
  const auto found = topics.find(topic);
  ASSERT(found != topics.end() && bytes_ >= bytes_of(name_of_topic(topic)));
  Topic& entry = found->second;
  entry.members.erase(subscriber.connection().id());
  if (entry.pattern) {
    --pattern_subscriptions_;
  }
  bytes_ -= bytes_of(name_of_topic(topic));
  if (entry.members.empty()) {
    ASSERT(entry.active_count == 0, "PUBLISH must not count subscribers that have left");
    if (entry.pattern) {
      pattern_weight_ -= weight_of(name_of_topic(topic));
    }
    topics.erase(found);
  }
}

// The Raft groups store each node's number of subscribers per topic, so that PUBLISH can count its
// receivers. Records a change in the topic's number of subscribers. Returns true if the new count
// must be written to the Raft groups.
bool Subscribers::update_count(kv::KeyspaceId keyspace, const std::string& topic,
                               bool is_increase) {
  if (is_local(topic)) {
    return false;
  }
  KeyspaceSubscribers& keyspace_subscribers = keyspaces_[keyspace];
  if (keyspace_subscribers.registrar == nullptr) {
    // The Raft groups store this node's subscriptions under a listener id, which must be unique in
    // the cluster. Mix in the node's id, because nodes that start at about the same time may draw
    // the same random numbers.
    const uint64_t listener =
        topology_.make_listener_id(mix64(backend_.random() + topology_.view().self.value()));
    keyspace_subscribers.registrar = std::make_unique<SubscriptionRegistrar>(
        backend_, feed_, keyspace, listener,
        [this, &keyspace_subscribers](GroupId group, const kv::Change& message) {
          deliver(keyspace_subscribers, group, message);
        });
  }
  size_t& active_count = keyspace_subscribers.topics.at(topic).active_count;
  ASSERT(is_increase || active_count > 0);
  active_count = is_increase ? active_count + 1 : active_count - 1;
  keyspace_subscribers.registrar->set_count(topic, active_count, is_increase);
  return true;
}

size_t Subscribers::topic_count(Kind kind) const {
  size_t sum = 0;
  for (const auto& [keyspace, keyspace_subscribers] : keyspaces_) {
    sum +=
        static_cast<size_t>(std::ranges::distance(all_of_kind(keyspace_subscribers.topics, kind)));
  }
  return sum;
}

// ---- Subscribers: messages ----------------------------------------------------------------------

// The receivers are collected first, because sending may close any connection.
void Subscribers::deliver(KeyspaceSubscribers& keyspace_subscribers, GroupId group,
                          const kv::Change& message) {
  struct Receiver {
    std::shared_ptr<Connection> connection;  // owns the subscriber
    Subscriber* subscriber;
    std::string topic;
  };
  std::vector<Receiver> receivers;
  const auto collect = [&receivers](const auto& entry) {
    for (const auto& [id, subscriber] : entry.second.members) {
      receivers.push_back({subscriber->connection().shared_from_this(), subscriber, entry.first});
    }
  };
  const bool is_sharded = message.kind == kv::Change::Kind::kShardMessage;
  const auto exact = keyspace_subscribers.topics.find(
      topic_of(is_sharded ? Kind::kShard : Kind::kChannel, message.key));
  if (exact != keyspace_subscribers.topics.end() && !is_for_invalidations(exact->first)) {
    collect(*exact);
  }
  for (const auto& entry : all_of_kind(keyspace_subscribers.topics, Kind::kPattern)) {
    if (!is_sharded && entry.second.pattern->matches(message.key)) {
      collect(entry);
    }
  }
  for (const Receiver& receiver : receivers) {
    if (receiver.connection->is_open() &&
        !receiver.subscriber->send(receiver.topic, group, message)) {
      report_dropped(1, "the client does not read its messages");
      disconnect(*receiver.subscriber);
    }
  }
}

void Subscribers::publish_locally(std::string_view channel, std::string_view message) {
  for (auto& [keyspace, keyspace_subscribers] : keyspaces_) {
    deliver(keyspace_subscribers, {},
            {.kind = kv::Change::Kind::kMessage, .key = channel, .value = message});
  }
}

// ---- Subscribers: periodic work and shutdown ----------------------------------------------------

void Subscribers::disconnect(Subscriber& subscriber) {
  const std::shared_ptr<Connection> connection = subscriber.connection().shared_from_this();
  remove(subscriber);
  connection->close();
}

void Subscribers::report_dropped(size_t count, std::string_view reason) const {
  if (count > 0 && backend_.on_subscribers_dropped) {
    backend_.on_subscribers_dropped(count, reason);
  }
}

void Subscribers::tick() {
  renew_keyspaces();
  if (backend_.idle_timeout > Duration() || backend_.authenticator != nullptr) {
    recheck_rights_and_keep_alive();
  }
  has_timer_ = !keyspaces_.empty();
  if (has_timer_) {
    backend_.run_after(kRenewInterval, [this] { tick(); });
  }
}

// This node's subscriptions are stored in the Raft groups of each keyspace, and expire without
// heartbeats. Sends those heartbeats. Stops listening to a keyspace that has no subscribers left.
// If this node may have missed messages of a keyspace, disconnects that keyspace's subscribers and
// stops listening to it.
void Subscribers::renew_keyspaces() {
  std::vector<kv::KeyspaceId> keyspaces_to_close;
  for (auto& [keyspace, keyspace_subscribers] : keyspaces_) {
    SubscriptionRegistrar* const registrar = keyspace_subscribers.registrar.get();
    if (registrar != nullptr) {
      registrar->renew();
    }
    const bool is_unused = keyspace_subscribers.topics.empty() &&
                           (registrar == nullptr || registrar->pending_counts() == 0);
    if (is_unused || (registrar != nullptr && registrar->has_lost_messages())) {
      keyspaces_to_close.push_back(keyspace);
    }
  }
  for (const kv::KeyspaceId keyspace : keyspaces_to_close) {
    const size_t before = members_.size();
    close_keyspace(keyspace, nullptr);
    report_dropped(before - members_.size(),
                   "this node may have missed messages, for example because it cannot reach a "
                   "leader or because the keyspace was dropped or restored");
  }
}

// Disconnects the subscribers that have lost their rights.
void Subscribers::recheck_rights_and_keep_alive() {
  std::vector<std::pair<std::shared_ptr<Connection>, Subscriber*>> denied;
  for (const auto& [id, subscriber] : members_) {
    if (backend_.idle_timeout > Duration()) {
      // An empty push resets the idle timer. As in Redis, a subscriber never times out.
      push_bytes(subscriber->connection(), "");
    }
    if (backend_.authenticator == nullptr) {
      continue;
    }
    LoginState& login = subscriber->login();
    login.recheck_credentials();
    const auto is_allowed = [&](const std::string& topic) { return may_subscribe(login, topic); };
    if (login.is_anonymous() || login.keyspace() != subscriber->keyspace() ||
        (subscriber->take_rights_change() &&
         !std::ranges::all_of(subscriber->topics(), is_allowed))) {
      denied.emplace_back(subscriber->connection().shared_from_this(), subscriber);
    }
  }
  for (const auto& [connection, subscriber] : denied) {
    disconnect(*subscriber);
  }
}

// Disconnects the subscribers of a keyspace, and asks its groups to remove this node's
// subscriptions. References to `keep_alive` are held until all groups have responded, so the caller
// can use the deleter of `keep_alive` as a completion callback.
void Subscribers::close_keyspace(kv::KeyspaceId keyspace, const std::shared_ptr<void>& keep_alive) {
  KeyspaceSubscribers& keyspace_subscribers = keyspaces_.at(keyspace);
  const bool is_registered = keyspace_subscribers.registrar != nullptr &&
                             (!keyspace_subscribers.topics.empty() ||
                              keyspace_subscribers.registrar->pending_counts() > 0);
  while (!keyspace_subscribers.topics.empty()) {
    disconnect(*keyspace_subscribers.topics.begin()->second.members.begin()->second);
  }
  if (is_registered) {
    keyspace_subscribers.registrar->unregister_all(keep_alive);
  }
  keyspaces_.erase(keyspace);
  ASSERT(!keyspaces_.empty() ||
         (bytes_ == 0 && pattern_weight_ == 0 && pattern_subscriptions_ == 0));
}

void Subscribers::stop(UniqueFunction<void()> done) {
  // `completion_guard` is only a reference count. Its deleter runs `done` when the last copy is
  // released, which is when all groups have answered.
  const std::shared_ptr<void> completion_guard(
      nullptr, lifetime_.guard([done = std::move(done)](void*) mutable { done(); }));
  while (!keyspaces_.empty()) {
    close_keyspace(keyspaces_.begin()->first, completion_guard);
  }
}

// ---- rows ---------------------------------------------------------------------------------------

namespace {

void subscribe_to(Client& client, SubscriptionKind kind, Arguments names, ReplyTicket ticket) {
  Context& context = client.context();
  for (const std::string_view name : names) {
    if (!context.subscribers.may_subscribe(client.login(), topic_of(kind, name))) {
      return reply_target_of(client, ticket)
          .fail(
              "NOPERM this user has no permissions to access one of the channels used as "
              "arguments");
    }
  }
  const std::string_view error = context.subscribers.limit_error(client.subscriber(), kind, names);
  if (!error.empty()) {
    return reply_target_of(client, ticket).fail(error);
  }
  context.subscribers.subscribe(client.subscriber(), kind, names, ticket);
  if (context.is_sentinel) {
    context.sentinel.watch();
  }
}

template <SubscriptionKind kKind>
Session::AcceptResult start_subscribe(Client& client, Arguments arguments) {
  const std::optional<ReplyTicket> ticket = client.begin_subscription_change();
  if (!ticket.has_value()) {
    return Session::AcceptResult::kDeferred;
  }
  subscribe_to(client, kKind, arguments.subspan(1), *ticket);
  return Session::AcceptResult::kAccepted;
}

template <SubscriptionKind kKind>
Session::AcceptResult start_unsubscribe(Client& client, Arguments arguments) {
  const std::optional<ReplyTicket> ticket = client.begin_subscription_change();
  if (!ticket.has_value()) {
    return Session::AcceptResult::kDeferred;
  }
  client.context().subscribers.unsubscribe(client.subscriber(), kKind, arguments.subspan(1),
                                           *ticket);
  return Session::AcceptResult::kAccepted;
}

constexpr uint32_t kSubscribeFlags = kLoadingStaleNoScript | kNoMulti | kAllowedInPushMode;

constexpr CommandSpec kSubscriberCommands[] = {
    {"subscribe", -2, kSubscribeFlags, 0, 0, 0, "pubsub", "2.0.0", "Subscribes to channels.",
     start_subscribe<SubscriptionKind::kChannel>},
    {"psubscribe", -2, kSubscribeFlags, 0, 0, 0, "pubsub", "2.0.0",
     "Subscribes to the channels that match patterns.",
     start_subscribe<SubscriptionKind::kPattern>},
    {"ssubscribe", -2, kSubscribeFlags, 1, -1, 1, "pubsub", "7.0.0",
     "Subscribes to shard channels.", start_subscribe<SubscriptionKind::kShard>},
    {"unsubscribe", -1, kSubscribeFlags, 0, 0, 0, "pubsub", "2.0.0", "Unsubscribes from channels.",
     start_unsubscribe<SubscriptionKind::kChannel>},
    {"punsubscribe", -1, kSubscribeFlags, 0, 0, 0, "pubsub", "2.0.0", "Unsubscribes from patterns.",
     start_unsubscribe<SubscriptionKind::kPattern>},
    {"sunsubscribe", -1, kSubscribeFlags, 1, -1, 1, "pubsub", "7.0.0",
     "Unsubscribes from shard channels.", start_unsubscribe<SubscriptionKind::kShard>},
};

}  // namespace

std::span<const CommandSpec> subscriber_specs() { return kSubscriberCommands; }

}  // namespace quorate::resp
