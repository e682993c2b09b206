// SPDX-License-Identifier: Apache-2.0
// Subscriber: the subscriptions of one connection. Subscribers: those of the whole node, indexed by
// topic. A topic is a channel name or a pattern, prefixed with one letter for the kind of
// subscription (redis::SubscriptionKind).
//
// Each Raft group applies a SUBSCRIBE and its UNSUBSCRIBE at some revision. The client receives
// exactly the messages between those two revisions, so the receiver count that PUBLISH returns is
// accurate. The node learns the revisions from the groups' responses, so it buffers messages while
// a command is pending. A message's own revision then decides whether the client receives it, and
// whether it goes before or after the confirmation of the command.
//
// Many commands of a connection may be pending, and share log entries. They are confirmed in order:
//
//   begin() --> pending_ --> confirm(): earlier messages, then the confirmation
//
// Messages are never skipped silently: if one cannot be delivered, the client is disconnected.
#pragma once

#include <list>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "base/glob.h"
#include "base/lifetime.h"
#include "redis/messages.h"
#include "resp/client/backend.h"
#include "resp/client/login_state.h"
#include "resp/client/topology.h"
#include "resp/protocol/connection.h"
#include "resp/pubsub/subscription_registrar.h"

namespace quorate::resp {

// The channel for CLIENT TRACKING invalidations. It is local to each node, so subscribing to it
// needs neither rights nor a request to a Raft group.
inline constexpr std::string_view kInvalidationChannel = "__redis__:invalidate";

class Subscriber {
 public:
  using Kind = redis::SubscriptionKind;
  using Topics = std::set<std::string, std::less<>>;
  enum class Action : uint8_t { kSubscribe, kUnsubscribe };

  Subscriber(Connection& connection, LoginState& login) : connection_(connection), login_(login) {}

  // Starts a SUBSCRIBE or UNSUBSCRIBE, and returns the topics that it adds or removes.
  const std::vector<std::string>& begin(Action action, Kind kind, Arguments names,
                                        ReplyTicket ticket);
  // Lets the command of the last begin() wait for the groups, which must lead to one call of
  // confirm(). Any other command is confirmed together with the one before it, if there is one.
  void wait_for_groups() { pending_.back().waits_for_groups = true; }
  // Completes the oldest pending command, and returns the topics whose messages are no longer
  // needed. `revisions` says when each group applied the command.
  std::vector<std::string> confirm(const SubscriptionRegistrar::Revisions& revisions);
  // Sends or buffers a message. Returns false if the client has too many unread messages.
  [[nodiscard]] bool send(std::string_view topic, GroupId group, const kv::Change& message);
  // Forgets all topics and pending commands.
  void clear();
  // Returns true if the client may have lost a right since the last call.
  [[nodiscard]] bool take_rights_change() {
    return std::exchange(rights_version_, login_.rights_version()) != login_.rights_version();
  }
  // Wraps a callback so that it does nothing after clear().
  template <class F>
  [[nodiscard]] auto guard_until_cleared(F callback) {
    return lifetime_->guard(std::move(callback));
  }

  [[nodiscard]] size_t pending_commands() const { return pending_.size(); }
  // The subscribed channels and patterns, as they will be after the pending commands.
  [[nodiscard]] const Topics& topics() const { return topics_; }
  // The topics that are not in topics(), but whose messages are needed until they are confirmed.
  [[nodiscard]] std::vector<std::string> unsubscribing_topics() const;
  [[nodiscard]] bool is_unused() const { return topics_.empty() && pending_.empty(); }
  // The number of topics() of this kind.
  [[nodiscard]] size_t count(Kind kind) const;
  // The keyspace that the connection's subscriptions belong to.
  [[nodiscard]] kv::KeyspaceId keyspace() const { return keyspace_; }
  [[nodiscard]] Connection& connection() const { return connection_; }
  [[nodiscard]] LoginState& login() const { return login_; }

 private:
  struct BufferedMessage {
    Revision revision;
    std::string topic;
    std::string bytes;
    size_t size = 0;  // its part of buffered_bytes_
  };
  struct PendingCommand {
    ReplyTicket ticket = 0;
    bool waits_for_groups = false;
    std::vector<std::string> topics = {};  // those that it adds or removes
    std::string confirmations = {};
  };

  [[nodiscard]] bool is_confirmed(std::string_view topic) const;
  void send_buffered(std::list<BufferedMessage>& messages, Revision last);
  void finish_command(std::vector<std::string>& unneeded_topics);

  Connection& connection_;
  LoginState& login_;
  uint64_t rights_version_ = 0;
  kv::KeyspaceId keyspace_;
  Topics topics_;
  std::map<Kind, size_t> counts_;
  std::list<PendingCommand> pending_;  // unlike a deque, an empty list allocates nothing
  // The number of pending commands that add or remove each topic. They do so in turn.
  std::map<std::string, size_t, std::less<>> pending_changes_;
  std::map<GroupId, std::list<BufferedMessage>> buffered_;  // empty unless a command is pending
  size_t buffered_bytes_ = 0;
  std::unique_ptr<ObjectLifetime> lifetime_;  // null until the first begin()
};

class Subscribers {
 public:
  using Kind = redis::SubscriptionKind;

  Subscribers(Backend& backend, Topology& topology) : backend_(backend), topology_(topology) {}

  // Returns an error text if subscribe() would exceed a limit, otherwise an empty string.
  [[nodiscard]] std::string_view limit_error(const Subscriber& subscriber, Kind kind,
                                             Arguments names) const;
  // subscribe() and unsubscribe() send the reply for `ticket`, possibly after they have returned.
  // REQUIRES: the connection has only such commands in flight. For subscribe(), limit_error() must
  // have returned an empty string.
  void subscribe(Subscriber& subscriber, Kind kind, Arguments names, ReplyTicket ticket);
  // If `names` is empty, ends all of the client's subscriptions of this kind.
  void unsubscribe(Subscriber& subscriber, Kind kind, Arguments names, ReplyTicket ticket);
  // Ends all subscriptions without a confirmation. Must be called before a connection is destroyed.
  // A copy of `keep_alive` is held until the groups have stored that, or this node has given up.
  void remove(Subscriber& subscriber, const std::shared_ptr<void>& keep_alive = nullptr);
  // True if some group has not stored a change of the subscriptions yet.
  [[nodiscard]] bool has_pending_changes(kv::KeyspaceId keyspace) const;
  // See SubscriptionRegistrar::try_admit().
  [[nodiscard]] bool try_admit(kv::KeyspaceId keyspace, GroupId group, Backend::RequestKind kind,
                               UniqueFunction<void()> resume);
  // Sends a message to the subscribers on this node only, without involving a group.
  void publish_locally(std::string_view channel, std::string_view message);
  // Disconnects all subscribers, and removes this node's subscriptions from the groups. `done` runs
  // when the groups have answered or timed out.
  void stop(UniqueFunction<void()> done);

  [[nodiscard]] bool may_subscribe(const LoginState& login, std::string_view topic) const;
  // The number of distinct channels or patterns on this node.
  [[nodiscard]] size_t topic_count(Kind kind) const;
  [[nodiscard]] size_t client_count() const { return members_.size(); }
  [[nodiscard]] bool contains(uint64_t connection) const { return members_.contains(connection); }

 private:
  using Members = std::map<uint64_t, Subscriber*>;  // by the id of the connection
  struct Topic {
    Members members;
    // The number of subscribers without a pending UNSUBSCRIBE. The Raft groups store this count, so
    // that PUBLISH can return the number of receivers.
    size_t active_count = 0;
    std::optional<Glob> pattern;
  };
  // The subscribers of one keyspace.
  struct KeyspaceSubscribers {
    std::map<std::string, Topic, std::less<>> topics;
    // Keeps the groups informed of this node's subscriptions. Null until a client subscribes to a
    // channel that is not local to the node.
    std::unique_ptr<SubscriptionRegistrar> registrar;
  };

  // True if only this node publishes on the topic: Sentinel events and tracking invalidations.
  [[nodiscard]] bool is_local(std::string_view topic) const;
  void change_subscriptions(Subscriber& subscriber, Subscriber::Action action, Kind kind,
                            Arguments names, ReplyTicket ticket);
  void confirm(Subscriber& subscriber, const SubscriptionRegistrar::Revisions& revisions);
  void add_to_topic(Subscriber& subscriber, const std::string& topic);
  void remove_from_topic(Subscriber& subscriber, const std::string& topic);
  bool update_count(kv::KeyspaceId keyspace, const std::string& topic, bool is_increase);
  void deliver(KeyspaceSubscribers& keyspace_subscribers, GroupId group, const kv::Change& message);
  void disconnect(Subscriber& subscriber);
  void report_dropped(size_t count, std::string_view reason) const;
  void tick();
  void renew_keyspaces();
  void recheck_rights_and_keep_alive();
  void close_keyspace(kv::KeyspaceId keyspace, const std::shared_ptr<void>& keep_alive);

  Backend& backend_;
  Topology& topology_;
  ChangeFeed feed_{backend_, ChangeFeed::FeedKind::kMessages};
  // Only close_keyspace() removes entries.
  std::map<kv::KeyspaceId, KeyspaceSubscribers> keyspaces_;
  Members members_;
  size_t bytes_ = 0;                  // the estimated memory of all subscriptions
  size_t pattern_weight_ = 0;         // the cost of matching a message against all patterns
  size_t pattern_subscriptions_ = 0;  // pairs of a client and a pattern
  bool has_timer_ = false;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::resp
