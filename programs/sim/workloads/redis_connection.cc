// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/redis_connection.h"

#include <algorithm>
#include <boost/asio/error.hpp>
#include <cstring>
#include <utility>

#include "base/hash.h"
#include "base/text.h"
#include "redis/call.h"
#include "redis/wire/reply_element.h"
#include "resp/commands/families.h"
#include "resp/frontend.h"
#include "service/cache/caches.h"

namespace quorate::sim {
namespace {

constexpr uint16_t kRedisPort = 6379;

bool has_access_control(const SimulationPlan& plan) { return plan.redis_clients != 0; }

bool is_disturbed(const SimulationPlan& plan) { return plan.redis_undisturbed == 0; }

resp::CommandTable::Families simulated_commands() {
  static const std::vector<std::span<const resp::CommandSpec>> kCommandFamilies =
      resp::core_families();
  return kCommandFamilies;
}

// Connects the Redis protocol server (resp::Frontend) to a simulated node, as server::NodeRuntime
// does in production.
class RedisFrontend final : public Frontend,
                            private resp::Topology,
                            private listener::Authenticator {
 public:
  explicit RedisFrontend(const Dependencies& deps)
      : node_(deps.node),
        caches_(node_),
        kv_(node_),
        keyspaces_(kv_, node_),
        frontend_({.loop = listener::EventLoop(deps.timer),
                   .clock = node_.clock(),
                   .timer = deps.timer,
                   .kv = kv_,
                   .keyspaces = keyspaces_,
                   .services = {},
                   .topology = *this,
                   .commands = simulated_commands(),
                   .metrics = nullptr},
                  options_of(deps)) {
    std::vector<GroupId> groups;
    for (uint32_t number = 1; number <= deps.plan.groups; ++number) {
      groups.emplace_back(number);
    }
    kv_.set_partitions({}, groups);
    caches_.set_front(node_.cache());
    kv_.set_caching_proposer(caches_.kv_api().proposer());
  }

  void close_connections() override { frontend_.close_connections(); }
  [[nodiscard]] kv::Keyspaces& keyspaces() { return keyspaces_; }
  [[nodiscard]] resp::Server& server() { return frontend_.server(); }

 private:
  resp::Frontend::Options options_of(const Dependencies& deps) {
    resp::Frontend::Options options;
    options.process_id = deps.incarnation.value();
    options.authenticator = has_access_control(deps.plan) ? this : nullptr;
    options.server.defer_to_iteration_end = [&timer = deps.timer](UniqueFunction<void()> callback) {
      timer.defer(std::move(callback));
    };
    // Give half of the simulated server processes a tiny output buffer, so that a slow client
    // causes backpressure after a few replies.
    if (deps.incarnation.value() % 2 == 0 && is_disturbed(deps.plan)) {
      options.server.unread_bytes_max = 512;
    }
    return options;
  }

  resp::ClusterView view() override {
    resp::ClusterView view;
    view.self = node_.id();
    return view;
  }
  bool is_leader_of(GroupId id) override {
    const node::Group* const group = node_.group(id);
    return group != nullptr && group->is_leader();
  }

  void authenticate(const listener::Credentials& credentials, std::string_view,
                    AuthCallback done) override {
    const Caller::Grant grant{.every_scope = true,
                              .prefix = credentials.user == kGuest ? credentials.user : "",
                              .rights = rights::kAll};
    done(std::make_shared<const Caller>(credentials.user, std::vector{grant}));
  }
  void audit(std::string_view, std::string_view, std::string_view, std::string_view) override {}

  node::Node& node_;
  service::cache::Caches caches_;
  kv::Api kv_;
  kv::Keyspaces keyspaces_;
  resp::Frontend frontend_;
};

}  // namespace

std::unique_ptr<Frontend> open_redis_frontend(const Frontend::Dependencies& deps) {
  return std::make_unique<RedisFrontend>(deps);
}

kv::Keyspaces& keyspaces_of_redis_frontend(Cluster& cluster, NodeId node) {
  return cluster.frontend<RedisFrontend>(node)->keyspaces();
}

// ---- replies and keys ---------------------------------------------------------------------------

std::optional<RedisReply> parse_reply(std::string_view& bytes) {
  std::string_view rest = bytes;
  redis::ReplyElement header;
  if (!redis::consume_element(rest, header)) {
    return std::nullopt;
  }
  RedisReply reply{header.kind, std::string(header.text), header.number, {}};
  const bool is_aggregate = std::string_view("*~>%").contains(header.kind);
  const int64_t count = header.kind == '%' ? 2 * header.number : header.number;
  for (int64_t at = 0; is_aggregate && at < count; ++at) {
    std::optional<RedisReply> element = parse_reply(rest);
    if (!element) {
      return std::nullopt;
    }
    reply.elements.push_back(std::move(*element));
  }
  bytes = rest;
  return reply;
}

Status status_of(const RedisReply* reply) {
  if (reply == nullptr) {
    return {Code::kUnknownOutcome, "the connection has ended"};
  }
  if (reply->kind != '-') {
    return Status();
  }
  return redis::parse_error(reply->text);
}

int64_t leading_number(std::string_view text) {
  int64_t number = 0;
  if (parse_whole_number(text.substr(0, text.find(':')), number)) {
    return number;
  }
  return -1;
}

std::string key_in_group(const SimulationPlan& plan, GroupId group, std::string_view name) {
  for (uint64_t number = 0;; ++number) {
    std::string tag = "{" + std::to_string(number) + "}";
    if (1 + slot_of(tag) * plan.groups / kSlots == group.value()) {
      return tag.append(name);
    }
  }
}

// ---- the server's end ---------------------------------------------------------------------------

// The server's side of the simulated socket. Its callbacks run as events of the server's process,
// so they are delayed while that process is paused.
class RedisConnection::ServerEnd final : public listener::Stream {
 public:
  explicit ServerEnd(std::shared_ptr<RedisConnection> connection)
      : connection_(std::move(connection)),
        buffer_bytes_(is_disturbed(connection_->cluster_.plan())
                          ? size_t{64} << connection_->prng_.below(10)
                          : SIZE_MAX) {
    connection_->server_ = this;
  }

  void handshake(UniqueFunction<void(const listener::IoError&)> done) override {
    complete(
        [done = std::move(done)](const listener::IoError& error, size_t) mutable { done(error); },
        {}, 0);
  }
  void read_some(boost::asio::mutable_buffer buffer, Done done) override {
    read_buffer_ = buffer;
    read_done_ = std::move(done);
    if (!read_backlog_.empty() || peer_closed_) {
      connection_->schedule_upstream();
    }
  }
  void write(std::vector<boost::asio::const_buffer> buffers, Done done) override {
    write_done_ = std::move(done);
    writing_bytes_ = 0;
    for (const boost::asio::const_buffer& buffer : buffers) {
      writing_bytes_ += transmit(buffer);
    }
    continue_write();
  }
  size_t try_write(boost::asio::const_buffer bytes) override {
    const size_t free_bytes =
        buffer_bytes_ - std::min(buffer_bytes_, connection_->in_flight_.size());
    if (peer_closed_) {
      return 0;
    }
    return transmit(boost::asio::buffer(bytes, free_bytes));
  }
  void shutdown_write() override { close(); }
  void close() override {
    if (std::exchange(connection_->server_, nullptr) == nullptr) {
      return;
    }
    for (Done* const pending : {&read_done_, &write_done_}) {
      if (*pending) {
        complete(std::exchange(*pending, nullptr), boost::asio::error::operation_aborted, 0);
      }
    }
    if (connection_->prng_.bernoulli(1, 2)) {
      connection_->in_flight_.resize(connection_->prng_.below(connection_->in_flight_.size() + 1));
    }
    connection_->schedule_downstream();
  }
  bool is_peer_closed() override { return peer_closed_; }
  size_t unacknowledged_bytes() override { return connection_->in_flight_.size() + lost_bytes_; }
  std::string peer() const override { return "192.0.2.1:4000"; }

  // Delivers bytes from the client. The read callback may destroy this object, so it is called
  // last.
  void on_arrival(std::string_view bytes, bool is_last) {
    read_backlog_.append(bytes);
    peer_closed_ = is_last;
    continue_write();
    if (!read_done_ || (read_backlog_.empty() && !peer_closed_)) {
      return;
    }
    const size_t size =
        read_backlog_.copy(static_cast<char*>(read_buffer_.data()), read_buffer_.size());
    read_backlog_.erase(0, size);
    const listener::IoError eof_error = boost::asio::error::eof;
    std::exchange(read_done_, nullptr)(size == 0 ? eof_error : listener::IoError(), size);
  }
  // Completes the pending write once its remaining bytes fit into the simulated send buffer.
  void continue_write() {
    if (write_done_ && peer_closed_) {
      complete(std::exchange(write_done_, nullptr), boost::asio::error::broken_pipe, 0);
    } else if (write_done_ && connection_->in_flight_.size() <= buffer_bytes_) {
      complete(std::exchange(write_done_, nullptr), {}, writing_bytes_);
    }
  }

 private:
  // Sends bytes to the client, unless the server has crashed. That check is needed because a
  // process keeps running until the end of the event in which its crash is simulated.
  size_t transmit(boost::asio::const_buffer bytes) {
    if (connection_->cluster_.is_alive(connection_->node_)) {
      connection_->in_flight_.append(static_cast<const char*>(bytes.data()), bytes.size());
      connection_->schedule_downstream();
    } else {
      lost_bytes_ += bytes.size();
    }
    return bytes.size();
  }
  void complete(Done done, listener::IoError error, size_t size) {
    connection_->world_.schedule_after(
        connection_->incarnation_, Duration(),
        [done = std::move(done), error, size]() mutable { done(error, size); });
  }

  const std::shared_ptr<RedisConnection> connection_;
  const size_t buffer_bytes_;
  // The server's connection owns this object, so a reference cycle in the server fails the run.
  const std::shared_ptr<const void> leak_token_ = connection_->cluster_.leak_token();
  std::string read_backlog_;
  bool peer_closed_ = false;
  boost::asio::mutable_buffer read_buffer_;
  Done read_done_;
  Done write_done_;
  size_t writing_bytes_ = 0;
  size_t lost_bytes_ = 0;
};

// ---- the client's end ---------------------------------------------------------------------------

std::shared_ptr<RedisConnection> RedisConnection::open(Cluster& cluster, NodeId node, Prng& prng,
                                                       const Login& login) {
  if (!cluster.is_alive(node)) {
    return nullptr;
  }
  auto connection = std::make_shared<RedisConnection>(cluster, node, prng.fork());
  cluster.frontend<RedisFrontend>(node)->server().adopt(std::make_unique<ServerEnd>(connection),
                                                        kRedisPort);
  if (has_access_control(cluster.plan())) {
    connection->send({"AUTH", std::string(login.user), "secret"}, [](const RedisReply*) {});
  }
  if (!login.keyspace.empty()) {
    // After an error, the later commands run in the default keyspace, so their replies are dropped.
    connection->send({"KV.USE", std::string(login.keyspace)},
                     [self = connection.get()](const RedisReply* reply) {
                       if (reply != nullptr && reply->kind == '-') {
                         self->reset();
                       }
                     });
  }
  if (login.is_resp3) {
    connection->send({"HELLO", "3"}, [](const RedisReply*) {});
  }
  return connection;
}

RedisConnection::RedisConnection(Cluster& cluster, NodeId node, Prng prng)
    : cluster_(cluster),
      world_(cluster.world()),
      node_(node),
      incarnation_(cluster.incarnation(node)),
      prng_(prng) {}

void RedisConnection::send(const Args& args, OnReply on_reply) {
  ASSERT(is_open());
  redis::ReplyWriter command(unsent_, 2);
  command.array(args.size());
  for (const std::string& word : args) {
    command.bulk(word);
  }
  if (on_reply) {
    pending_replies_.push_back(std::move(on_reply));
  }
  schedule_upstream();
}

void RedisConnection::send_all(const std::vector<Args>& commands, OnReply on_reply) {
  for (size_t at = 0; at + 1 < commands.size(); ++at) {
    send(commands[at], [](const RedisReply*) {});
  }
  send(commands.back(), std::move(on_reply));
}

void RedisConnection::stall(Duration time) { stalled_until_ = world_.now() + time; }

void RedisConnection::close_when_idle() {
  if (pending_replies_.empty()) {
    reset();
  } else {
    state_ = State::kClosing;
  }
}

void RedisConnection::reset() {
  if (std::exchange(state_, State::kClosed) == State::kClosed) {
    return;
  }
  unsent_.resize(prng_.below(unsent_.size() + 1));
  schedule_upstream();
  if (!pending_replies_.empty()) {
    world_.count("redis_connection_broken");
    world_.schedule_after(Duration(),
                          [pending_replies = std::exchange(pending_replies_, {})]() mutable {
                            for (OnReply& on_reply : pending_replies) {
                              on_reply(nullptr);
                            }
                          });
  }
}

void RedisConnection::reset_after(Duration delay) {
  world_.schedule_after(delay, [self = shared_from_this()] { self->reset(); });
}

void RedisConnection::schedule_upstream() {
  if (server_ != nullptr && !std::exchange(is_upstream_scheduled_, true)) {
    world_.schedule_after(incarnation_, random_delay(),
                          [self = shared_from_this()] { self->deliver_upstream(); });
  }
}

void RedisConnection::deliver_upstream() {
  is_upstream_scheduled_ = false;
  if (server_ == nullptr) {
    return;
  }
  const std::string segment = unsent_.substr(0, random_segment_size(unsent_.size()));
  unsent_.erase(0, segment.size());
  if (!unsent_.empty()) {
    schedule_upstream();
  }
  server_->on_arrival(segment, unsent_.empty() && !is_open());
}

void RedisConnection::schedule_downstream() {
  if (is_open() && !std::exchange(is_downstream_scheduled_, true)) {
    world_.schedule_at(std::max(world_.now() + random_delay(), stalled_until_),
                       [self = shared_from_this()] { self->deliver_downstream(); });
  }
}

void RedisConnection::deliver_downstream() {
  is_downstream_scheduled_ = false;
  if (!is_open() || world_.now() < stalled_until_) {
    return schedule_downstream();
  }
  const size_t size = random_segment_size(in_flight_.size());
  world_.mix_into_hash(hash64(std::string_view(in_flight_).substr(0, size), 0));
  received_.append(in_flight_, 0, size);
  in_flight_.erase(0, size);
  if (server_ != nullptr) {
    server_->continue_write();
  }
  dispatch_replies();
  if (!in_flight_.empty()) {
    schedule_downstream();
  } else if (server_ == nullptr || (state_ == State::kClosing && pending_replies_.empty())) {
    reset();
  }
}

// Passes all complete replies to their callbacks, unless one of the callbacks closes the
// connection.
void RedisConnection::dispatch_replies() {
  std::string_view rest = received_;
  while (is_open()) {
    const std::optional<RedisReply> reply = parse_reply(rest);
    if (!reply) {
      break;
    }
    if (reply->kind != '>' && !pending_replies_.empty()) {
      OnReply on_reply = std::move(pending_replies_.front());
      pending_replies_.pop_front();
      on_reply(&*reply);
    } else if (on_push_) {
      on_push_(*reply);
    } else {
      cluster_.report_violation("a Redis client received a reply without a command: " +
                                reply->text);
    }
  }
  received_.erase(0, received_.size() - rest.size());
}

Duration RedisConnection::random_delay() { return Duration::nanos(prng_.between(20'000, 200'000)); }

// Returns how many of the waiting bytes arrive in one TCP segment: usually all, sometimes a part.
size_t RedisConnection::random_segment_size(size_t size) {
  if (size > 1 && is_disturbed(cluster_.plan()) && prng_.bernoulli(1, 8)) {
    return 1 + prng_.below(size - 1);
  }
  return size;
}

}  // namespace quorate::sim
