// SPDX-License-Identifier: Apache-2.0
// Context: the state that all Redis clients of a node share.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <span>
#include <string>
#include <tuple>

#include "kv/watches.h"
#include "listener/wait_timer.h"
#include "resp/backend.h"
#include "resp/blocked_pop.h"
#include "resp/cursors.h"
#include "resp/protocol/server.h"
#include "resp/pubsub/feed.h"
#include "resp/pubsub/sentinel.h"
#include "resp/pubsub/subscribers.h"
#include "resp/pubsub/tracking.h"
#include "resp/table.h"
#include "resp/topology.h"
#include "verb/any_api.h"

namespace quorate::resp {

// The resource usage of this process, for INFO.
struct ProcessStats {
  uint64_t resident_bytes = 0;
  Duration user;  // CPU time
  Duration system;
  uint64_t state_bytes_max = 0;
};

// Counts the events of the last complete second.
class PerSecond {
 public:
  void add(Instant now) {
    advance(now);
    ++count_;
  }
  [[nodiscard]] uint64_t last(Instant now) {
    advance(now);
    return last_;
  }

 private:
  void advance(Instant now) {
    const int64_t second = now.nanos() / 1'000'000'000;
    if (second != second_) {
      last_ = second == second_ + 1 ? count_ : 0;
      count_ = 0;
      second_ = second;
    }
  }

  int64_t second_ = 0;
  uint64_t count_ = 0;
  uint64_t last_ = 0;
};

struct Context : Backend {
  // All of these must outlive the Context.
  struct Parts {
    kv::Api& kv;
    kv::Keyspaces& keyspaces;
    std::span<const verb::AnyApi> services;  // the services with declared verbs
    const env::Clock& clock;
    env::Timer& timer;
    Topology& topology;
    Server& server;
    Table& table;
  };
  explicit Context(const Parts& parts)
      : Backend{parts.kv, parts.keyspaces, parts.clock, parts.timer},
        services(parts.services),
        topology(parts.topology),
        server(parts.server),
        table(parts.table) {}

  // A keyspace with one partition behaves like a single Redis, any other like a Redis Cluster.
  [[nodiscard]] bool is_cluster(kv::KeyspaceId keyspace) const {
    return kv.groups_of(keyspace, {}).size() > 1;
  }
  // Returns the typed Api of a state machine, for the hand-written commands of its service.
  template <class M>
  [[nodiscard]] verb::ApiOf<M>& of() const {
    return verb::api_of<M>(services);
  }
  [[nodiscard]] uint64_t memory_limit() const {
    return process_stats ? process_stats().state_bytes_max : 0;
  }

  std::span<const verb::AnyApi> services;
  Topology& topology;
  Server& server;
  Table& table;

  Feed feed{*this, Feed::Content::kKeys};
  Subscribers subscribers{*this, topology};
  Tracking tracking{*this, feed, subscribers};
  Sentinel sentinel{*this, topology, subscribers};
  WaitQueues wait_queues{feed};
  UnackedPops unacked_pops{*this};
  Cursors cursors;
  kv::Watches key_watches{kv};
  listener::WaitTimer watch_timer{key_watches.loop(), clock, timer,
                                  listener::WaitTimer::Pace::kYielding};
  // The large events of KV.WATCH that connections are still sending, by change and protocol
  // version.
  std::map<std::tuple<GroupId, Revision, int>, std::weak_ptr<const std::string>> large_changes;
  std::map<std::string_view, int64_t> ignored_settings;  // the values from CONFIG SET

  // The remaining fields are for INFO and CLIENT LIST.
  std::string version = "0";
  std::string host = "127.0.0.1";  // the listen address
  uint64_t process = 0;
  std::function<ProcessStats()> process_stats;  // may be empty
  Instant begun = {};
  uint64_t commands = 0;
  PerSecond rate;           // of commands
  uint64_t errors = 0;      // commands that were rejected before they started
  uint64_t reads_here = 0;  // reads that the local replica has served
};

}  // namespace quorate::resp
