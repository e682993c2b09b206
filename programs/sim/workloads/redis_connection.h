// SPDX-License-Identifier: Apache-2.0
// RedisConnection: a client's TCP connection to the real resp::Frontend of a simulated node.
//
//   send() -> unsent_ -> [delay, split anywhere] -> listener::Stream -> parser, session, pipeline
//   callback <- received_ <- [delay, split anywhere, stall] <- in_flight_ <- listener::Stream
//
// The send buffer of the server is small, so a client that stalls causes backpressure. A byte is
// acknowledged when the client receives it. If either side closes, bytes in flight may be lost.
// There is no timeout: the server must answer each command or close the connection.
#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/function.h"
#include "kv/client/keyspaces.h"
#include "programs/sim/world/cluster.h"

namespace quorate::sim {

struct RedisReply {
  char kind = 0;  // the RESP type byte, such as '+', '-', ':' or '*'
  std::string text;
  int64_t number = 0;
  std::vector<RedisReply> elements;
};

// Removes one reply from the front of `bytes`. Returns nothing if the reply is incomplete.
[[nodiscard]] std::optional<RedisReply> parse_reply(std::string_view& bytes);
// Returns the error in a reply, or ok. A null pointer (the connection ended) gives unknown_outcome.
[[nodiscard]] Status status_of(const RedisReply* reply);
// Returns the number at the beginning of a text such as "17:padding", or -1.
[[nodiscard]] int64_t leading_number(std::string_view text);

// Prefixes the name with a hash tag that places the key in this group of the default keyspace. In
// another keyspace, keys of different groups are also in different partitions.
[[nodiscard]] std::string key_in_group(const SimulationPlan& plan, GroupId group,
                                       std::string_view name);

// A user who may access only keys that begin with "guest". Access control is enabled in plans that
// set `redis_clients`.
inline constexpr std::string_view kGuest = "guest";

// Creates the Redis protocol server (resp::Frontend) of one simulated process.
[[nodiscard]] std::unique_ptr<Frontend> open_redis_frontend(const Frontend::Dependencies& deps);
// REQUIRES: the node is running.
[[nodiscard]] kv::Keyspaces& keyspaces_of_redis_frontend(Cluster& cluster, NodeId node);

class RedisConnection : public std::enable_shared_from_this<RedisConnection> {
 public:
  using Args = std::vector<std::string>;
  // `reply` is null if the connection was closed without a reply. The callback must not hold a
  // shared_ptr to the connection, because that would create a reference cycle.
  using OnReply = UniqueFunction<void(const RedisReply* reply)>;
  using OnPush = UniqueFunction<void(const RedisReply& push)>;
  struct Login {
    std::string_view user = "admin";
    bool is_resp3 = false;
    std::string_view keyspace = {};  // empty: the default keyspace
  };

  // Returns null if the node is not running.
  [[nodiscard]] static std::shared_ptr<RedisConnection> open(Cluster& cluster, NodeId node,
                                                             Prng& prng, const Login& login);
  RedisConnection(Cluster& cluster, NodeId node, Prng prng);

  // Sends a command without waiting for earlier ones. `on_reply` runs once, in a later event. Pass
  // a null `on_reply` for a command that is answered by push messages. REQUIRES: is_open().
  void send(const Args& args, OnReply on_reply);
  // Sends several commands, and calls `on_reply` only with the reply to the last command.
  void send_all(const std::vector<Args>& commands, OnReply on_reply);
  // Sets the callback for push messages. If a push message arrives and no callback is set, the
  // simulation fails.
  void on_push(OnPush on_push) { on_push_ = std::move(on_push); }
  // Makes the client stop reading for this long, which causes backpressure at the server.
  void stall(Duration time);
  // Closes the connection when all commands have been answered.
  void close_when_idle();
  // Breaks the connection now, or after a delay.
  void reset();
  void reset_after(Duration delay);

  [[nodiscard]] bool is_open() const { return state_ != State::kClosed; }
  [[nodiscard]] NodeId node() const { return node_; }
  [[nodiscard]] IncarnationId incarnation() const { return incarnation_; }

 private:
  class ServerEnd;
  enum class State : uint8_t { kOpen, kClosing, kClosed };

  void schedule_upstream();
  void deliver_upstream();
  void schedule_downstream();
  void deliver_downstream();
  void dispatch_replies();
  [[nodiscard]] Duration random_delay();
  [[nodiscard]] size_t random_segment_size(size_t size);

  Cluster& cluster_;
  World& world_;
  const NodeId node_;
  const IncarnationId incarnation_;  // the server's process, in which the server's events run
  Prng prng_;
  State state_ = State::kOpen;
  ServerEnd* server_ = nullptr;  // null once the server has closed its end
  std::string unsent_;
  std::string in_flight_;
  std::string received_;
  bool is_upstream_scheduled_ = false;
  bool is_downstream_scheduled_ = false;
  Instant stalled_until_;
  std::deque<OnReply> pending_replies_;
  OnPush on_push_;
};

}  // namespace quorate::sim
