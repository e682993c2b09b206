// SPDX-License-Identifier: Apache-2.0
// Context: the state that all Redis clients of a node share.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <span>
#include <string>
#include <tuple>

#include "kv/client/watches.h"
#include "listener/poll_timer.h"
#include "meta/api.h"
#include "redis/cursors.h"
#include "resp/client/backend.h"
#include "resp/client/blocked_pop.h"
#include "resp/client/cached_reads.h"
#include "resp/client/diagnostics.h"
#include "resp/client/topology.h"
#include "resp/commands/command_table.h"
#include "resp/protocol/server.h"
#include "resp/pubsub/feed.h"
#include "resp/pubsub/sentinel.h"
#include "resp/pubsub/subscribers.h"
#include "resp/pubsub/tracking.h"
#include "verb/any_api.h"

namespace quorate::resp {

// The resource usage of this process, for INFO.
struct ProcessStats {
  uint64_t resident_bytes = 0;
  Duration user_cpu_time;  // CPU time
  Duration system_cpu_time;
  uint64_t state_bytes = 0;  // the memory that counts against the limit
  uint64_t state_bytes_max = 0;
  uint64_t evicted_keys = 0;
  uint64_t expired_keys = 0;
  uint64_t lazyfree_pending_keys = 0;  // deleted by a flush, but not freed yet
  uint64_t state_bytes_peak = 0;
  uint64_t system_memory_bytes = 0;  // the memory of the machine or control group
  uint64_t fences = 0;
  uint64_t fence_bytes = 0;    // part of state_bytes
  uint64_t spilled_bytes = 0;  // the values of keys that are on disk
  uint64_t spilled_bytes_max = 0;
  uint64_t spill_file_bytes = 0;  // their disk space, including dead space
  uint64_t cold_reads = 0;
};

// Changes the memory limit of all nodes. With zero, each node returns to its configured limit.
using SetMemoryLimitCallback =
    std::function<void(uint64_t bytes, UniqueFunction<void(const Status&)> done)>;

// Creates or changes a user. An empty password keeps the current one.
using PutUserCallback =
    std::function<void(const std::string& name, const std::string& password,
                       const std::vector<meta::Grant>& grants, UniqueFunction<void(Status)> done)>;

// Reports a transaction that was refused with an error that Redis does not have.
using RefusalCallback = std::function<void(std::string_view peer, std::string_view error)>;

// RateCounter counts events, and reports how many occurred in the last complete second.
class RateCounter {
 public:
  void add(Instant now, uint64_t count) {
    advance(now);
    count_ += count;
  }
  [[nodiscard]] uint64_t last_second_count(Instant now) {
    advance(now);
    return last_second_count_;
  }

 private:
  void advance(Instant now) {
    const int64_t second = now.nanos() / 1'000'000'000;
    if (second != second_) {
      last_second_count_ = second == second_ + 1 ? count_ : 0;
      count_ = 0;
      second_ = second;
    }
  }

  int64_t second_ = 0;
  uint64_t count_ = 0;
  uint64_t last_second_count_ = 0;
};

struct Context : Backend {
  // All of these must outlive the Context.
  struct Dependencies {
    kv::Api& kv;
    kv::Keyspaces& keyspaces;
    // The APIs of the other services, such as locks and queues.
    std::span<const verb::AnyApi> services;
    const env::Clock& clock;
    env::Timer& timer;
    Topology& topology;
    Server& server;
    CommandTable& table;
  };
  explicit Context(const Dependencies& deps);

  // Adds calls of a command to the statistics of INFO and to the metrics.
  void count_calls(CommandTable::Entry& entry, Instant now, uint64_t count = 1) {
    command_count += count;
    command_rate.add(now, count);
    entry.calls += count;
    if (!entry.has_metrics) {
      table.ensure_metrics(entry);
    }
    if (entry.calls_total != nullptr) {
      entry.calls_total->add(count);
    }
  }
  // True if clients of this keyspace see a Redis Cluster instead of a standalone Redis. That is the
  // case if the keys are spread over several groups, or if the node is configured that way.
  [[nodiscard]] bool is_cluster(kv::KeyspaceId keyspace) const;
  // True if this node can reach a majority in every Raft group of the keyspace. If it cannot, the
  // node reports its Redis role as replica, so that the usual health checks for Redis fail.
  [[nodiscard]] bool has_majority(kv::KeyspaceId keyspace) const;
  // Returns the typed Api of the service whose state machine is M. The service's hand-written Redis
  // commands use it.
  template <class M>
  [[nodiscard]] verb::ApiOf<M>& api_of() const {
    return verb::api_of<M>(services);
  }
  [[nodiscard]] uint64_t memory_limit() const {
    if (!process_stats) {
      return 0;
    }
    return process_stats().state_bytes_max;
  }

  std::span<const verb::AnyApi> services;
  Topology& topology;
  Server& server;
  CommandTable& table;

  ChangeFeed feed{*this, ChangeFeed::FeedKind::kKeys};
  Subscribers subscribers{*this, topology};
  TrackingTable tracking{*this, feed, subscribers};
  Sentinel sentinel{*this, topology, subscribers};
  WaitQueues wait_queues{feed};
  UnackedPops unacked_pops{*this};
  CachedReads cached_reads{kv};
  redis::ScanCursors cursors;
  SlowLog slow_log;
  MonitorClients monitors;
  // The closed connections that had batches in flight; see Client::drop_callbacks().
  std::vector<std::weak_ptr<Connection>> closed_connections;
  ClientPause pause{*this};
  meta::Api meta{kv.proposer()};
  kv::Watches key_watches{kv};
  listener::PollTimer watch_timer{key_watches.loop(), clock, timer,
                                  listener::PollTimer::PollMode::kYielding};
  // The encoded KV.WATCH events of large changes, by group, revision and RESP version. All watchers
  // share one copy, which is freed when the last of them has sent it.
  std::map<std::tuple<GroupId, Revision, int>, std::weak_ptr<const std::string>> large_change_cache;
  // The values from CONFIG SET for Redis settings that Quorate accepts but ignores.
  std::map<std::string_view, int64_t> ignored_settings;
  SetMemoryLimitCallback set_memory_limit;  // empty if the limit is fixed
  PutUserCallback put_user;                 // may be empty
  RefusalCallback on_transaction_refused;   // may be empty
  Instant next_refusal_report_at = {};
  bool is_always_cluster = false;
  bool syncs_writes = true;  // false if writes are acknowledged before they are synced

  // When the first and the last direct read of the local replica have ended in this turn of the
  // event loop. Both are zero if there was none.
  Instant first_local_read_at = {};
  Instant last_local_read_at = {};

  // The remaining fields are for INFO and CLIENT LIST.
  std::string version = "0";
  std::string host = "127.0.0.1";  // the listen address
  uint64_t process_id = 0;
  std::function<ProcessStats()> process_stats;     // may be empty
  std::function<Duration(GroupId)> leader_uptime;  // may be empty
  Instant started_at = {};
  uint64_t command_count = 0;
  RateCounter command_rate;  // commands per second
  uint64_t error_count = 0;  // error replies
  std::map<std::string, uint64_t, std::less<>> errors_by_code;
  ProcessStats stats_at_reset;  // at the last CONFIG RESETSTAT
  uint64_t local_reads = 0;     // reads that the local replica has served
};

}  // namespace quorate::resp
