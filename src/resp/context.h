// SPDX-License-Identifier: Apache-2.0
// Context: what all Redis clients of a node have in common.
#pragma once

#include <functional>
#include <map>
#include <span>
#include <string>

#include "base/prng.h"
#include "env/clock.h"
#include "env/timer.h"
#include "kv/api.h"
#include "kv/keyspaces.h"
#include "kv/watches.h"
#include "listener/gate.h"
#include "listener/wait_timer.h"
#include "resp/blocked.h"
#include "resp/cursors.h"
#include "resp/protocol/server.h"
#include "resp/pubsub/feed.h"
#include "resp/pubsub/sentinel.h"
#include "resp/pubsub/subscribers.h"
#include "resp/pubsub/tracking.h"
#include "resp/stats.h"
#include "resp/table.h"
#include "resp/topology.h"
#include "verb/any_api.h"

namespace quorate::resp {

struct Context {
  // All must outlive it.
  struct Parts {
    kv::Api& kv;
    kv::Keyspaces& keyspaces;
    std::span<const verb::AnyApi> services;  // all whose verbs are declared
    const env::Clock& clock;
    env::Timer& timer;
    Topology& topology;
    Server& server;
    Table& table;
  };
  explicit Context(const Parts& parts)
      : kv(parts.kv),
        keyspaces(parts.keyspaces),
        services(parts.services),
        clock(parts.clock),
        timer(parts.timer),
        topology(parts.topology),
        server(parts.server),
        table(parts.table) {}

  // Runs the callback at that time, unless it is cancelled (timer.cancel) or the Context is gone.
  env::TimerId wake_at(Instant when, UniqueFunction<void()> callback) {
    return timer.start(when, lifetime.guard(std::move(callback)));
  }
  // With one partition, the keyspace looks like a single Redis, otherwise like a Redis Cluster.
  [[nodiscard]] bool is_cluster(kv::KeyspaceId keyspace) const {
    return kv.groups_of(keyspace, {}).size() > 1;
  }
  [[nodiscard]] uint64_t random() { return mix64(++random_state); }
  // The typed Api of a machine, for commands that are special to its service.
  template <class M>
  [[nodiscard]] verb::ApiOf<M>& of() const {
    return verb::api_of<M>(services);
  }

  kv::Api& kv;
  kv::Keyspaces& keyspaces;
  std::span<const verb::AnyApi> services;
  const env::Clock& clock;
  env::Timer& timer;
  Topology& topology;
  Server& server;
  Table& table;
  Alive lifetime;
  Feed feed{kv, clock, timer, Feed::Content::kKeys};
  Feed message_feed{kv, clock, timer, Feed::Content::kMessages};
  Subscribers subscribers{*this};
  Tracking tracking{*this};
  Sentinel sentinel{*this};
  std::map<std::string_view, int64_t> ignored_settings;  // as CONFIG SET has changed them
  Cursors cursors;
  Blockers blockers{*this};
  kv::Watches key_watches{kv};
  listener::WaitTimer watch_timer{key_watches.loop(), clock, timer,
                                  listener::WaitTimer::Pace::kYielding};
  listener::Gate* gate = nullptr;  // null: access is not controlled
  std::string version = "0";       // of this program
  std::string host = "127.0.0.1";  // where it listens
  uint64_t process = 0;
  std::function<ProcessStats()> process_stats;  // of it; may be empty
  std::function<void(size_t count, std::string_view why)> on_subscribers_dropped;  // may be empty
  [[nodiscard]] uint64_t memory_limit() const {
    return process_stats ? process_stats().state_bytes_max : 0;
  }
  Instant begun = {};
  Duration idle_timeout;  // of a connection; zero: none
  uint64_t commands = 0;
  PerSecond rate;  // of commands
  Lookups lookups;
  uint64_t errors = 0;        // commands that were refused before they were begun
  uint64_t random_state = 0;  // seed of the next random choice
  uint64_t reads_here = 0;    // served from this node's copy without a question to anyone
};

}  // namespace quorate::resp
