// SPDX-License-Identifier: Apache-2.0
// CLIENT TRACKING. TrackingTable: finds the clients of this node that may have cached a changed
// key. ClientTrackingState: sends the invalidations to one of them.
//
// Invariants:
//   1. No change is missed. A key is registered before it is read, and the change feed already
//      covers the key's group by then. A lagging replica may also report a change from before the
//      read, which only causes an unnecessary invalidation.
//   2. An invalidation is sent only after the replies that were in flight when it was created. So a
//      client never caches a value after the invalidation for that value.
//   3. If the keys are unknown or too many, the client is told to invalidate all keys.
//   4. With NOLOOP, a key stays registered after a change that may be the client's own. The reason
//      is that a follower may see the change late, when the client has cached the key again.
//   5. The reply to a client's write is held until the invalidations for that write can go with it.
//      If they must also wait for later replies (invariant 2), they are sent twice.
//
// The states of a ClientTrackingState:
//
//           invalidate()                flush(): replies are in flight
//   kIdle  ------------->  kPending  ----------------------------------->  kAwaitingReply
//          <-------------            <-----------------------------------
//          flush(): sent                          resume()
//
// As in Redis, keys with the same name in different databases are not distinguished.
#pragma once

#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/lifetime.h"
#include "redis/command.h"
#include "resp/client/backend.h"
#include "resp/client/login_state.h"
#include "resp/protocol/connection.h"
#include "resp/pubsub/feed.h"
#include "resp/pubsub/subscribers.h"

namespace quorate::resp {

class ClientTrackingState {
 public:
  enum class State : uint8_t { kIdle, kPending, kAwaitingReply };
  enum class Mode : uint8_t { kAll, kOptIn, kOptOut, kBroadcast };
  struct Options {
    Mode mode = Mode::kAll;
    uint64_t redirect = 0;  // the id of the client that gets the invalidations, or 0 for this one
    std::weak_ptr<Connection> target = {};
    std::set<std::string, std::less<>> prefixes = {};  // none is a prefix of another
    bool is_noloop = false;  // the client's own writes cause no invalidation
  };

  ClientTrackingState(Connection& connection, LoginState& login)
      : connection_(connection),
        login_(login),
        keyspace_(login.keyspace()),
        revocations_(login.revocations()) {}

  // True if the user has lost a grant. The connection must then be closed, because even an
  // invalidation without a key would reveal when a tracked key changes.
  [[nodiscard]] bool has_lost_rights() const { return revocations_ != login_.revocations(); }

  void set_options(Options options);
  // Records a CLIENT CACHING, which applies to the next read. A connection numbers its commands,
  // and `command_number` is the number of the CLIENT CACHING.
  void set_caching(uint64_t command_number);
  // True if the keys that this command reads must be tracked. A CLIENT CACHING only affects the
  // first read after it.
  [[nodiscard]] bool should_track_read(uint64_t command_number);

  // Queues the invalidation of a key. `batch_key` groups the keys: all keys with the same value are
  // sent in one push. In BCAST mode, the value is the prefix that the key matches. In other modes,
  // it is usually the key itself.
  void invalidate(const std::string& batch_key, std::string_view key);
  // Like invalidate(), but skips the client's own changes if NOLOOP is set. Whether a change is the
  // client's own may only become known when its commands in flight have finished; the decision is
  // then postponed. Returns true if the invalidation was queued now.
  bool invalidate_change(const std::string& batch_key, GroupId group, const kv::Change& change);
  void invalidate_all();
  void record_write(const Backend::WrittenRevisions& write);
  // Sends the queued invalidations, except those that must wait for replies in flight (invariant 2
  // above). RESP2 has no push messages, so a RESP2 connection receives invalidations only if it is
  // the REDIRECT target and a Pub/Sub subscriber.
  void flush(const Subscribers& subscribers, env::Timer& timer);
  // Sends a copy of the invalidations that flush() has held back.
  void send_early(const Subscribers& subscribers, env::Timer& timer);
  // Tells the tracker that more replies have been written. Returns true if invalidations were
  // waiting for a reply, in which case the caller must call flush() again.
  bool resume();

  [[nodiscard]] State state() const { return state_; }
  [[nodiscard]] const Options& options() const { return options_; }
  // True if the previous command was CLIENT CACHING.
  [[nodiscard]] bool is_caching(uint64_t command_number) const {
    return caching_command_.has_value() && *caching_command_ + 1 == command_number;
  }
  [[nodiscard]] bool has_lost_target() const { return has_lost_target_; }
  // The keyspace in which tracking was turned on.
  [[nodiscard]] kv::KeyspaceId keyspace() const { return keyspace_; }
  [[nodiscard]] Connection& connection() const { return connection_; }
  [[nodiscard]] LoginState& login() const { return login_; }

 private:
  // A change that arrived while a NOLOOP client had commands in flight. The results of those
  // commands will show whether the client made the change itself, and so needs no invalidation.
  struct DeferredInvalidation {
    GroupId group;
    Revision revision;
    std::string batch_key;
    std::string key;
  };
  struct Invalidations {
    std::vector<DeferredInvalidation> deferred = {};
    std::map<std::string, std::set<std::string>> keys = {};  // by message
    size_t bytes = 0;
    bool invalidates_all = false;
    bool was_sent_early = false;

    [[nodiscard]] bool empty() const {
      return keys.empty() && deferred.empty() && !invalidates_all;
    }
  };

  [[nodiscard]] bool has_written(GroupId group, Revision revision) const;
  void send(Invalidations invalidations, const Subscribers& subscribers, env::Timer& timer);

  Connection& connection_;
  LoginState& login_;
  const kv::KeyspaceId keyspace_;
  const uint64_t revocations_;  // LoginState::revocations() when tracking began
  Options options_;
  State state_ = State::kIdle;
  bool has_lost_target_ = false;
  std::optional<uint64_t> caching_command_;      // the sequence number of the last CLIENT CACHING
  std::optional<uint64_t> cached_read_command_;  // the sequence number of the first read after that
  // The invalidations in held_back_ are held back until all earlier replies have been written. A
  // reply is earlier if its sequence number (ticket) is below barrier_ticket_.
  Invalidations held_back_;
  ReplyTicket barrier_ticket_ = 0;
  Invalidations queued_;  // the invalidations that were queued after those in held_back_
  std::deque<Backend::WrittenRevisions> own_writes_;  // with NOLOOP: the client's latest writes
};

class TrackingTable final : private ChangeFeed::Listener {
 public:
  struct Stats {
    size_t clients = 0;
    size_t keys = 0;
    size_t items = 0;  // pairs of a key and a client
    size_t prefixes = 0;
  };

  TrackingTable(Backend& backend, ChangeFeed& feed, const Subscribers& subscribers)
      : backend_(backend), feed_(feed), subscribers_(subscribers) {}

  // Turns tracking on or replaces its options. This takes effect once this node receives the key
  // changes of all groups of the keyspace, so that none is missed. `connection` must own `login`.
  void start(Connection& connection, LoginState& login, ClientTrackingState::Options options,
             LoginState::Done done);
  // Turns tracking off. Must be called before a connection is destroyed.
  void stop(uint64_t connection);
  // Registers the keys of a read if the connection tracks them. The caller must reserve the slot
  // for the read's reply in the same iteration of the event loop, so that an invalidation cannot
  // overtake that reply.
  void before_read(uint64_t connection, uint64_t command_number, const redis::KeyUses& uses);
  // Sends the invalidations that were held back behind the reply to a command. Call this when that
  // reply has been written, or when the command starts to block, as BLPOP may.
  void resume(uint64_t connection);
  // Must be called before the reply to a write is finished.
  void record_write(uint64_t connection, const Backend::WrittenRevisions& write);
  // The same for a write whose response has no revisions. It costs a query to each group.
  void record_write(uint64_t connection);
  // Sets the maximum number of tracked keys, and invalidates any keys in excess of it. With 0, the
  // number is unlimited, and only the memory limit applies.
  void set_keys_max(size_t count);
  // Scales the memory for tracked keys to the node's limit for its state, from the next read on.
  void set_state_memory_limit(uint64_t state_bytes_max) { state_bytes_max_ = state_bytes_max; }

  [[nodiscard]] size_t bytes() const;
  [[nodiscard]] bool empty() const { return trackers_.empty(); }
  // Returns null if CLIENT TRACKING is off for the connection.
  [[nodiscard]] ClientTrackingState* find(uint64_t connection);
  [[nodiscard]] size_t keys_max() const { return keys_max_; }
  [[nodiscard]] Stats stats() const;

 private:
  // The connections that have read each key. Some may have stopped tracking since.
  using Readers = std::map<std::pair<kv::KeyspaceId, std::string>, std::set<uint64_t>>;

  void on_change(GroupId group, kv::KeyspaceId keyspace, const kv::Change& change) override;
  void on_gap(GroupId group) override;
  void on_lost(GroupId group) override;
  // Holds the connection's replies. The result takes the revision that the feed must reach.
  [[nodiscard]] std::function<void(Revision)> hold_replies(Connection& connection, GroupId group);
  void release_replies(Connection& connection, ReplyTicket hold, bool is_feed_late);
  void add(Connection& connection, LoginState& login, ClientTrackingState::Options options);
  // Invalidates a tracked key for the clients that have read it. `change` is null if the key has
  // not changed, but is being evicted from the tracking table.
  void invalidate(Readers::iterator entry, GroupId group = {}, const kv::Change* change = nullptr);
  void invalidate_key(GroupId group, kv::KeyspaceId parent_keyspace, const kv::Change& change);
  void invalidate_keyspace(kv::KeyspaceId parent_keyspace);
  void flush_soon(uint64_t connection);
  void flush();
  void tick();
  void recheck_rights();

  Backend& backend_;
  ChangeFeed& feed_;
  const Subscribers& subscribers_;
  std::map<uint64_t, ClientTrackingState> trackers_;  // by the id of the connection
  std::set<uint64_t> broadcast_clients_;              // trackers in Mode::kBroadcast
  std::set<uint64_t> to_flush_;  // the trackers with invalidations to send; flush() is scheduled
  Readers readers_;
  size_t items_ = 0;
  size_t key_bytes_ = 0;
  size_t keys_max_ = 1'000'000;
  uint64_t state_bytes_max_ = UINT64_MAX;
  std::set<GroupId> followed_groups_;
  size_t pending_starts_ = 0;  // calls of start() that have not ended
  bool has_timer_ = false;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::resp
