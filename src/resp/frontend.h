// SPDX-License-Identifier: Apache-2.0
// Frontend: serves the Redis port or the Sentinel port of a node. It owns the command table, the
// connections, and the state that they share (Context).
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "resp/client/context.h"
#include "resp/protocol/server.h"

namespace quorate::resp {

class Frontend {
 public:
  // The objects that the Frontend uses. All must outlive it. `metrics` may be null.
  struct Dependencies {
    listener::EventLoop loop;
    const env::Clock& clock;
    env::Timer& timer;
    kv::Api& kv;
    kv::Keyspaces& keyspaces;
    // The APIs of the other services, such as locks and queues.
    std::span<const verb::AnyApi> services;
    Topology& topology;
    CommandTable::Families commands;  // core_families(), and those of the services
    Metrics* metrics;
  };
  struct Options {
    ServerOptions server;
    listener::Authenticator* authenticator = nullptr;  // null if access control is off
    std::string version;
    uint64_t process_id = 0;
    bool syncs_writes = true;                          // for WAITAOF
    std::function<ProcessStats()> process_stats = {};  // for INFO; may be empty
    SetMemoryLimitCallback set_memory_limit = {};      // for CONFIG SET; may be empty
    // Reports subscribers that were disconnected because they would have missed messages.
    std::function<void(size_t count, std::string_view reason)> on_subscribers_dropped = {};
    RefusalCallback on_transaction_refused = {};
    Backend::OnTimeout on_timeout = {};
    listener::OnDeletion on_deletion = {};
    PutUserCallback put_user = {};   // for ACL SETUSER; may be empty
    bool is_always_cluster = false;  // be a Redis Cluster even with one partition
    // If not empty, the port is a Sentinel for masters with these names. Dependencies::commands
    // must then be sentinel_families().
    std::vector<std::string> sentinel_names = {};
    // The store that this node's state machines use. It may be null, and must outlive the Frontend.
    LargeReplies* large_replies = nullptr;
    std::function<Duration(GroupId)> leader_uptime = {};  // for INFO; may be empty
  };
  Frontend(const Dependencies& deps, Options options);
  ~Frontend();
  Frontend(const Frontend&) = delete;
  Frontend& operator=(const Frontend&) = delete;

  [[nodiscard]] Result<uint16_t> listen(const listener::ListenOptions& options);
  // The push message that tells a client to replace its connection (CLIENT MAINT_NOTIFICATIONS).
  struct Moving {
    int64_t id = 0;       // clients ignore a message whose id they have seen
    Duration time_left;   // whole seconds
    std::string address;  // if empty, clients use their own address, after half of `time_left`
  };
  // True while a client is connected that has asked for that message and can handle it.
  [[nodiscard]] bool has_clients_to_move(const Moving& moving);
  // Stops listening, and sends the message to those clients that do not have it yet.
  void move_clients(const Moving& moving);
  void drain(UniqueFunction<void()> done);
  // Closes all connections at once. Their pending requests still refer to this object, so the node
  // must complete or fail those requests before this object is destroyed.
  void close_connections();
  // Returns this node's clients, for a CLIENT LIST that runs on another node.
  [[nodiscard]] std::string list_clients();
  // A client may continue a SCAN at another process, which then asks this one what the cursor
  // means. Returns the scan position, or an empty string if this process does not know the cursor.
  [[nodiscard]] std::string find_cursor(uint64_t cursor) {
    return context_.cursors.use_cursor(cursor).value_or("");
  }
  [[nodiscard]] Server& server() { return server_; }
  [[nodiscard]] Context& context() { return context_; }

 private:
  CommandTable table_;
  Server server_;
  Context context_;
};

}  // namespace quorate::resp
