// SPDX-License-Identifier: Apache-2.0
// Subscribers: the clients of this node that have subscribed to channels or patterns.
//
// A subscription begins and ends at a revision of each group, and its client gets exactly the
// messages between them, which are those whose PUBLISH has counted it. The revisions are only known
// when the groups have answered. So the messages of a client are held while it waits for a
// confirmation, and then sent before it, after it, or not at all.
//
// A client that would miss a message is disconnected.
#pragma once

#include <array>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <vector>

#include "base/glob.h"
#include "redis/messages.h"
#include "resp/command.h"
#include "resp/pubsub/subscriptions.h"

namespace quorate::resp {

// Only the node itself sends on these channels, so they need no rights and no leader.
inline constexpr std::string_view kInvalidations = "__redis__:invalidate";
inline constexpr std::string_view kSwitches = "+switch-master";

class Subscribers {
 public:
  using Kind = redis::Subscription;

  explicit Subscribers(Context& context) : context_(context) {}

  // These answer the ticket. REQUIRES: nothing else is in flight.
  void subscribe(Client& client, Kind kind, Arguments names, Ticket ticket);
  // Without names: from all of this kind.
  void unsubscribe(Client& client, Kind kind, Arguments names, Ticket ticket);
  // Ends the subscriptions of a client that is reset or closed.
  void on_closed(Client& client);
  // Sends a message of this node. Returns false if the channel has no subscriber.
  bool announce(std::string_view channel, std::span<const std::string> messages);
  // Disconnects all subscribers, and removes their rows.
  void stop(UniqueFunction<void()> done);

  [[nodiscard]] size_t count(const Client& client, Kind kind) const;
  // The different channels or patterns at this node.
  [[nodiscard]] size_t topics(Kind kind) const;
  [[nodiscard]] size_t clients() const { return members_.size(); }

 private:
  // The key of a topic is the letter of its Kind, and its name.
  struct Topic {
    std::set<Client*> clients;
    size_t counted = 0;  // those that are not leaving
    std::optional<Glob> pattern;
  };
  struct Audience {  // of a keyspace
    std::map<std::string, Topic, std::less<>> topics;
    std::unique_ptr<Subscriptions> subscriptions;  // null until a topic needs rows
  };
  struct Held {
    GroupId group;
    Revision revision;
    bool is_changing;  // its topic is one of the pending command
    std::string bytes;
  };
  struct Pending {  // a command that waits for the groups
    Ticket ticket = 0;
    bool joins = false;
    std::set<std::string> topics = {};
    std::string confirmations = {};
    std::vector<Held> held = {};
    size_t held_bytes = 0;
    Alive lifetime = {};
  };
  struct Member {
    kv::KeyspaceId keyspace = {};
    std::set<std::string> topics = {};
    std::map<Kind, size_t> counts = {};  // without those that it is leaving
    std::unique_ptr<Pending> pending = {};
  };

  [[nodiscard]] std::string refusal(Client& client, Kind kind, Arguments names);
  void change(Client& client, Kind kind, Arguments names, std::unique_ptr<Pending> pending);
  void add(Client& client, const std::string& key);
  void remove(Client& client, const std::string& key);
  // Returns true if the groups have to be told.
  bool count_in(kv::KeyspaceId keyspace, const std::string& key, bool joins);
  void confirm(Client& client, const Subscriptions::Revisions& revisions);
  void deliver(Audience& audience, GroupId group, const kv::Change& message);
  void send(Client& client, const std::string& key, GroupId group, const kv::Change& message);
  void disconnect(Client& client);
  void beat();
  void dismiss(kv::KeyspaceId keyspace, const std::shared_ptr<void>& keep);

  Context& context_;
  std::map<kv::KeyspaceId, Audience> audiences_;  // only dismiss() removes one
  std::map<Client*, Member, std::less<>> members_;
  size_t bytes_ = 0;           // of all subscriptions
  size_t pattern_weight_ = 0;  // of all different patterns
  bool is_beating_ = false;
  Alive lifetime_;
};

[[nodiscard]] std::span<const Row> subscriber_rows();

}  // namespace quorate::resp
