// SPDX-License-Identifier: Apache-2.0
#include "resp/frontend.h"

#include <algorithm>

#include "base/prng.h"

#include "resp/client/client.h"
#include "resp/client/large_replies.h"
#include "resp/commands/families.h"

namespace quorate::resp {
namespace {

// If node-redis has asked for an address and gets none, a failed assertion ends its process. It
// does restore its state after a disconnection, so a connection with state is simply closed later.
bool can_move(Connection& connection, const Frontend::Moving& moving) {
  Client& client = client_of(connection);
  const Client::MovingRequest request = client.attributes.moving_request;
  if (request == Client::MovingRequest::kOff || connection.protocol() != 3) {
    return false;
  }
  const bool lacks_address =
      request == Client::MovingRequest::kWithAddress && moving.address.empty();
  return !client.may_be_node_redis() || !(lacks_address || client.has_session_state());
}

// A transaction or a command ends soon, so a later call of move_clients() can decide.
bool must_postpone_moving(Client& client) {
  return client.may_be_node_redis() &&
         (client.transaction().is_open() || client.transaction().watched_count() > 0 ||
          client.may_create_session_state());
}

// Jedis looks for invalidations before it serves a cached value, but does not notice that its
// connection has closed. So a client with a cache is told to invalidate all keys.
void close_with_invalidation(Connection& connection) {
  connection.reply_in_order(nullptr, [](ReplyWriter& reply) {
    reply.push(2);
    reply.bulk("invalidate");
    reply.null();
  });
  // Otherwise the drain runs the commands that have arrived, and then closes the connection.
  if (connection.input_bytes() == 0) {
    connection.close_after_replies();
  }
}

}  // namespace

Frontend::Frontend(const Dependencies& deps, Options options)
    : table_(deps.commands, deps.metrics, options.sentinel_names.empty()),
      server_(deps.loop, deps.clock, std::move(options.server), deps.metrics),
      context_({deps.kv, deps.keyspaces, deps.services, deps.clock, deps.timer, deps.topology,
                server_, table_}) {
  context_.version = std::move(options.version);
  context_.process_id = options.process_id;
  context_.syncs_writes = options.syncs_writes;
  context_.process_stats = std::move(options.process_stats);
  context_.leader_uptime = std::move(options.leader_uptime);
  context_.set_memory_limit = std::move(options.set_memory_limit);
  context_.on_subscribers_dropped = std::move(options.on_subscribers_dropped);
  context_.on_transaction_refused = std::move(options.on_transaction_refused);
  context_.on_timeout = std::move(options.on_timeout);
  context_.on_deletion = std::move(options.on_deletion);
  context_.idle_timeout = options.server.idle_timeout;
  context_.authenticator = options.authenticator;
  context_.put_user = std::move(options.put_user);
  context_.is_always_cluster = options.is_always_cluster;
  context_.is_sentinel = !options.sentinel_names.empty();
  context_.sentinel.set_names(std::move(options.sentinel_names));
  context_.on_slow_request = [this](Connection& connection, Duration time,
                                    std::string_view commands, size_t count) {
    context_.slow_log.add_batch(client_of(connection), time, commands, count);
  };
  context_.on_script_calls = [this](const redis::ScriptCallCount& calls) {
    const std::array words = {calls.name, calls.subcommand};
    if (CommandTable::Entry* const entry = context_.table.find_by_arguments(words)) {
      context_.count_calls(*entry, context_.clock.now(), calls.executed);
      entry->stats.failed += calls.failed;
      entry->rejected += calls.denied;
    }
  };
  context_.large_replies = options.large_replies;
  if (options.large_replies != nullptr) {
    options.large_replies->share_budget(server_.output_budget(), context_.lifetime.guard([this] {
      server_.close_stuck_clients();
    }));
  }
  context_.started_at = deps.clock.now();
  const auto wall = static_cast<uint64_t>(deps.clock.wall().micros());
  context_.random_state = wall;
  // A SCAN cursor is the number of a position that this process stores. Start at a pseudo-random
  // number, so that a cursor of another process is unlikely to be mistaken for one of ours. Cursors
  // stay below 2^53, because some clients store them in a double.
  context_.cursors.set_next_cursor((mix64(wall ^ options.process_id) >> 12) + 1);
  server_.set_session_factory(
      [this](Connection& connection) { return std::make_unique<Client>(context_, connection); });
}

// Close the connections while context_ still exists, because each Client uses it when it is closed.
Frontend::~Frontend() {
  close_connections();
  for (const std::weak_ptr<Connection>& closed : context_.closed_connections) {
    if (const std::shared_ptr<Connection> connection = closed.lock()) {
      client_of(*connection).drop_callbacks();
    }
  }
}

void Frontend::close_connections() {
  for (const std::shared_ptr<Connection>& connection : server_.all_connections()) {
    connection->close();
  }
}

bool Frontend::has_clients_to_move(const Moving& moving) {
  return std::ranges::any_of(server_.all_connections(),
                             [&](const auto& connection) { return can_move(*connection, moving); });
}

void Frontend::move_clients(const Moving& moving) {
  server_.stop_listening();
  for (const std::shared_ptr<Connection>& connection : server_.all_connections()) {
    Client& client = client_of(*connection);
    Client::MovingRequest& request = client.attributes.moving_request;
    if (request == Client::MovingRequest::kSent || !can_move(*connection, moving) ||
        must_postpone_moving(client)) {
      continue;
    }
    const bool names_address =
        request == Client::MovingRequest::kWithAddress && !moving.address.empty();
    request = Client::MovingRequest::kSent;
    connection->push([&](ReplyWriter& reply) {
      reply.push(4);
      reply.bulk("MOVING");
      reply.integer(moving.id);
      reply.integer(moving.time_left.millis() / 1'000);
      if (names_address) {
        reply.bulk(moving.address);
      } else {
        reply.null();
      }
    });
  }
}

void Frontend::drain(UniqueFunction<void()> done) {
  for (const std::shared_ptr<Connection>& connection : server_.all_connections()) {
    if (connection->is_open() && connection->protocol() == 3 &&
        context_.tracking.find(connection->id()) != nullptr) {
      close_with_invalidation(*connection);
    }
  }
  server_.drain(context_.lifetime.guard(
      [this, done = std::move(done)]() mutable { context_.subscribers.stop(std::move(done)); }));
}

std::string Frontend::list_clients() { return client_list_for_peer(context_); }

Result<uint16_t> Frontend::listen(const listener::ListenOptions& options) {
  context_.host = options.address;
  return server_.listen(options);
}

}  // namespace quorate::resp
