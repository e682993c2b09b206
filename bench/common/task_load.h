// SPDX-License-Identifier: Apache-2.0
// TaskLoad: the four operations of the coordinator's benchmark, one at a time. Each run checks
// afterwards that the cluster has stored what it has confirmed.
#pragma once

#include <cstdint>
#include <deque>
#include <string>
#include <vector>

#include "bench/common/load_driver.h"

namespace quorate::bench {

// kList reads 1,000 tasks. It exists only with the coordinator's own routes, and counts as a query.
enum class TaskOperation : uint8_t { kRegister, kSubmit, kUpdate, kQuery, kList };
inline constexpr const char* kTaskOperationNames[] = {"register", "submit", "update", "query"};

struct TaskLoadOptions {
  // The pool of the workers and runs, and the prefix of their names. If it is empty, the load uses
  // the coordinator's own routes, which work only on the default pool and its run "tasks".
  std::string pool = {};
  uint32_t clients = 50;  // each is also a worker
  uint32_t queried_tasks = 1'000;
  std::string consistency = "follower";  // of the query; "bounded" allows 100 ms
};

class TaskLoad {
 public:
  explicit TaskLoad(TaskLoadOptions options) : options_(std::move(options)) {}

  // First stores the workers or tasks that the operation needs.
  [[nodiscard]] LoadStats run(const LoadPlan& plan, TaskOperation operation);

 private:
  // A run of tasks is checked and deleted when it is full, which bounds the cluster's memory.
  struct SubmittedRun {
    std::string name;
    uint64_t started = 0;
    uint64_t confirmed = 0;
    uint64_t failed_attempts = 0;  // each may have added a task
  };

  [[nodiscard]] LoadStats run_clients(const LoadPlan& plan, TaskOperation operation);
  Async<> run_client(LoadDriver& driver, LoadClient& client, size_t number,
                     TaskOperation operation);
  Async<> register_worker(LoadClient& client, size_t worker);
  Async<> submit(LoadClient& client);
  Async<> update(LoadClient& client, size_t worker);
  Async<> query(LoadDriver& driver, LoadClient& client);
  Async<> check(LoadDriver& driver, LoadClient& client, TaskOperation operation);
  Async<> check_workers(LoadDriver& driver, LoadClient& client);
  Async<> check_run(LoadDriver& driver, LoadClient& client, const SubmittedRun& run);
  Async<> delete_run(LoadClient& client, const std::string& name);
  Async<std::string_view> send(LoadClient& client, std::string request);

  [[nodiscard]] bool uses_coordinator_routes() const { return options_.pool.empty(); }
  [[nodiscard]] bool may_query_be_stale() const {
    return options_.consistency == "bounded" || options_.consistency == "eventual";
  }
  [[nodiscard]] std::string pool() const;
  [[nodiscard]] std::string worker_name(size_t worker) const;

  const TaskLoadOptions options_;
  Pacer pacer_;
  uint32_t active_clients_ = 0;
  uint64_t sequence_ = 0;
  uint64_t tasks_ = 0;
  std::deque<SubmittedRun> runs_;  // the first one stays, for the queries
  uint64_t started_runs_ = 0;
  std::vector<bool> is_registered_ = std::vector<bool>(options_.clients);
  // By worker: its confirmed status. It is empty if an update with an unknown outcome may have
  // overwritten that.
  std::vector<std::string> statuses_ = std::vector<std::string>(options_.clients);
  std::vector<bool> has_failed_update_ = std::vector<bool>(options_.clients);
};

}  // namespace quorate::bench
