// SPDX-License-Identifier: Apache-2.0
// KvWorkload: the workload for the key-value service. Its clients and watchers send random requests
// to random nodes.
//
// Each Raft group has its own keyspace with a quota. Two indexes, one of them unique, are created
// before the first key is written. A third index is created and dropped under load. Clients put and
// delete keys, write batches, write pairs of keys in a transaction, read keys, query indexes, and
// take tokens from rate limiters. Watchers follow the changes, continue at another node when theirs
// fails, and start again when their revision has been compacted. kv_checker.h checks the results.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "programs/sim/workloads/kv_checker.h"
#include "programs/sim/workloads/services.h"
#include "programs/sim/world/cluster.h"
#include "programs/sim/world/workload.h"

namespace quorate::sim {

class KvWorkload final : public Workload {
 public:
  explicit KvWorkload(Cluster& cluster);

  void start() override;
  void after_event(NodeId id) override;
  // Returns true if no client has a request in flight, and every watcher has seen all changes.
  [[nodiscard]] bool idle() override;
  [[nodiscard]] std::string describe_unfinished() override;
  // Returns a description of the first violation, or "".
  [[nodiscard]] std::string check();
  [[nodiscard]] uint64_t operations() const { return operations_; }
  [[nodiscard]] uint64_t completed_operations() const { return completed_operations_; }

 private:
  class WatcherSink;
  struct Client {
    uint64_t operation = 0;  // responses to earlier operations are ignored
    bool busy = false;
    NodeId node;
    GroupId group;
    uint64_t min_revision = 0;  // the newest revision applied anywhere when the request was sent
  };
  struct Watcher {
    uint64_t number = 0;
    GroupId group;
    std::string prefix;
    NodeId node;
    IncarnationId incarnation;
    std::shared_ptr<WatcherSink> watcher_sink;
    bool started = false;  // the watch has a revision from which it can resume
    KvChecker::ObservedWatch watch;
  };
  struct RateLimitBucket {
    uint64_t number = 0;
    uint64_t sent = 0;
    uint64_t allowed = 0;
  };

  void schedule_next(Client& client);
  void begin_operation(Client& client);
  // Runs one of the setup steps that precede the random load: creating the two indexes, writing the
  // first pair of keys, and setting the quota. Each is repeated until it succeeds.
  void run_setup_step(Client& client, kv::Api& api, uint64_t step);
  void run_random_operation(Client& client, kv::Api& api);
  void put(Client& client, kv::Api& api);
  void put_many(Client& client, kv::Api& api);
  void put_pair_in_txn(Client& client, kv::Api& api, bool is_setup);
  void remove(Client& client, kv::Api& api);
  void get(Client& client, kv::Api& api);
  [[nodiscard]] Stamp wall_time_of(NodeId node);
  void background_read(GroupId group, const std::string& key);
  void find(Client& client, kv::Api& api);
  void acquire_rate_token(Client& client, kv::Api& api);
  void toggle_index(Client& client, kv::Api& api);
  [[nodiscard]] std::string encode_document(WrittenDocument value);
  [[nodiscard]] WrittenDocument random_document();
  // Returns true if this is the response that the client is waiting for, and then schedules its
  // next operation. Returns false for a late response, or one from a crashed node.
  [[nodiscard]] bool accept_response(Client& client, uint64_t operation, NodeId node,
                                     const Status& status);
  void on_setup_step_done(Client& client, uint64_t step, const Status& status);

  void run_watcher(Watcher& watcher);
  void open_watch(Watcher& watcher);
  void on_watch_end(Watcher& watcher, const Status& status);

  KvChecker checker_;
  std::vector<Client> clients_;
  std::vector<Watcher> watchers_;
  // The number of setup steps that have succeeded, by group.
  std::map<GroupId, uint64_t> setup_steps_done_;
  std::map<GroupId, RateLimitBucket> buckets_;
  std::map<std::pair<NodeId, GroupId>, Index> applied_;
  uint64_t next_value_ = 1;
  uint64_t operations_ = 0;
  uint64_t completed_operations_ = 0;
};

}  // namespace quorate::sim
