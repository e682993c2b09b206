// SPDX-License-Identifier: Apache-2.0
// Tracking: tells the clients of this node when keys that they may have cached have changed.
//
//   1. A key is entered before it is read, and the Feed has been following its group since before
//      that. So no later change is missed; a replica that lags may report an earlier one.
//   2. An invalidation is sent only after the replies that were in flight when it arose. So a
//      client never stores a value after the invalidation that was meant for it.
//   3. If keys cannot be named, after a gap or for a client that does not read, all are invalid.
//
// The databases of a keyspace share the names of their keys here, as in Redis.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>

#include "redis/command.h"
#include "resp/command.h"
#include "resp/pubsub/feed.h"

namespace quorate::resp {

struct Context;

class Tracking final : private Feed::Listener {
 public:
  enum class Mode : uint8_t { kAll, kOptIn, kOptOut, kBroadcast };
  struct Options {
    Mode mode = Mode::kAll;
    uint64_t redirect = 0;  // the id of a connection; 0: none
    std::weak_ptr<Connection> target = {};
    std::set<std::string, std::less<>> prefixes = {};  // none begins with another one
  };
  struct Stats {
    size_t clients = 0;
    size_t keys = 0;
    size_t items = 0;  // pairs of a key and a client
    size_t prefixes = 0;
  };
  struct Invalid {
    std::map<std::string, std::set<std::string>> keys = {};  // one message for each prefix or key
    size_t bytes = 0;
    bool is_all = false;
    [[nodiscard]] bool empty() const { return keys.empty() && !is_all; }
  };
  struct Tracker {
    Client* client = nullptr;
    kv::KeyspaceId keyspace = {};
    Options options = {};
    // The client's count of commands at CLIENT CACHING, and at the first read after it.
    std::optional<uint64_t> caching_at = {};
    std::optional<uint64_t> cached_at = {};
    bool is_broken = false;  // the target has gone
    Invalid fresh = {};
    Invalid waiting = {};  // for the replies before `ticket`
    Ticket ticket = 0;
    bool awaits_reply = false;  // resume() follows
  };

  explicit Tracking(Context& context) : context_(context) {}

  // Turns tracking on, or replaces its options; answers the ticket.
  void start(Client& client, Options options, Ticket ticket);
  // REQUIRES: the client is tracking, and the read gets its ticket in this turn of the loop.
  void before_read(Client& client, const redis::KeyUses& uses);
  // Invalidations that wait for a reply to this connection may go on: the reply has come, or its
  // command has begun to block.
  void resume(uint64_t connection);
  // Turns tracking off.
  void on_closed(Client& client);
  // Invalidates keys until at most so many are tracked; 0: only their memory is limited.
  void set_keys_max(size_t count);

  [[nodiscard]] Tracker* find(Client& client);
  [[nodiscard]] size_t keys_max() const { return keys_max_; }
  [[nodiscard]] Stats stats() const;

 private:
  using Name = std::pair<kv::KeyspaceId, std::string>;
  using Readers = std::map<Name, std::set<uint64_t>>;

  void on_change(GroupId group, kv::KeyspaceId keyspace, const kv::Change& change) override;
  void on_gap(GroupId group) override;
  void enter(Client& client, Options options);
  void invalidate(Readers::iterator entry);
  void note(Tracker& tracker, const std::string& message, std::string_view key);
  void note_all(Tracker& tracker);
  void send_soon(const Tracker& tracker);
  void send_due();
  void await_reply(Tracker& tracker);
  void send(Tracker& tracker);
  void beat();

  Context& context_;
  std::map<uint64_t, Tracker> trackers_;  // by the id of the connection
  std::set<uint64_t> broadcast_;          // trackers with prefixes
  std::set<uint64_t> due_;                // trackers with invalidations; then a send_due() follows
  Readers readers_;                       // may name connections that track no more
  size_t items_ = 0;
  size_t key_bytes_ = 0;
  size_t keys_max_ = 1'000'000;
  std::set<GroupId> groups_;  // that it follows
  size_t starting_ = 0;       // clients
  bool is_beating_ = false;
  Alive lifetime_;
};

// The subcommands of CLIENT.
void start_client_tracking(Client& client, Arguments arguments, Ticket ticket);
void run_client_caching(Client& client, Arguments arguments, Reply& reply);
void run_client_getredir(Client& client, Arguments arguments, Reply& reply);
void run_client_trackinginfo(Client& client, Arguments arguments, Reply& reply);

}  // namespace quorate::resp
