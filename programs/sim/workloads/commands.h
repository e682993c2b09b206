// SPDX-License-Identifier: Apache-2.0
// Commands: clients of Redis. They send Runs in the session of any node, as a connection does.
//
// Each key is a number, kept in a way that takes many rows or a script, so that commands pause:
//
//   list    its length in hundreds          RPUSH, DEL, LLEN
//   hash    a field                         HINCRBY, HGET, scripts that add and that only read
//   set     the prefix of all its members   a transaction that builds and renames it, SMEMBERS
//
// The checks:
//   - the history of each key is linearizable, so no repeat counts twice, and a refusal did
//   nothing;
//   - no read sees a command that is half done, or only tried;
//   - a script that is repeated with its key has the same reply, and none exceeds its rights;
//   - each job that was pushed is taken by a blocking pop, and not again after its release.
#pragma once

#include <cstdint>
#include <functional>
#include <set>
#include <string>
#include <vector>

#include "kv/redis_verbs.h"
#include "programs/sim/world/linearizable.h"
#include "programs/sim/world/workload.h"

namespace quorate::sim {

class Commands final : public Workload {
 public:
  explicit Commands(Cluster& cluster);

  void start() override;
  void after_event(NodeId id) override;
  [[nodiscard]] bool idle() override { return jobs_open_.empty() && under_way_ == 0; }
  [[nodiscard]] std::string unfinished() override;
  // Returns the story of a history that is not linearizable, or "".
  [[nodiscard]] std::string check();

 private:
  using Words = std::vector<std::string>;
  struct Request {
    GroupId group;
    std::string body;
    bool is_query = false;
    state::CommandKey key = {};
  };
  struct Outcome {
    bool is_done = false;
    bool is_unknown = false;  // if it is neither, nothing was done
    std::string last = {};    // the reply to the last command
  };
  using Then = std::function<void(const Outcome&)>;

  void rest(uint32_t client);
  void operate(uint32_t client, uint32_t key);
  [[nodiscard]] Request change(uint32_t key, Operation& operation);
  [[nodiscard]] Request reading(uint32_t key) const;
  void record(uint32_t key, Operation operation, const Outcome& outcome);
  [[nodiscard]] int64_t value_in(uint32_t key, std::string_view reply);
  void trespass(uint32_t client);
  void push(uint32_t client);
  void pop(uint32_t client);
  void release(uint32_t client, const std::string& pop_id, int64_t job, Instant popped);
  void audit();

  [[nodiscard]] GroupId group_of(uint32_t key) const;
  [[nodiscard]] Request run_of(uint32_t key, const std::vector<Words>& commands,
                               kv::Run run = {}) const;
  // Calls `then` once, even if the node's process ends.
  void send(const Request& request, Then then);
  [[nodiscard]] Outcome outcome_of(const Status& status, std::string_view answer);

  std::vector<std::vector<Operation>> histories_;  // by key
  int64_t numbers_ = 0;                            // of values, jobs, holders and keys
  size_t under_way_ = 0;
  std::set<int64_t> jobs_open_;  // pushed for certain, and not taken yet
  std::set<int64_t> jobs_taken_;
  std::set<int64_t> jobs_released_;
};

}  // namespace quorate::sim
