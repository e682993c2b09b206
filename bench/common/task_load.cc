// SPDX-License-Identifier: Apache-2.0
#include "bench/common/task_load.h"

#include <algorithm>

#include "base/format.h"
#include "base/hash.h"
#include "bench/common/http.h"

namespace quorate::bench {
namespace {

constexpr uint64_t kTasksPerSubmittedRun = 20'000;
constexpr double kTaskCheckSeconds = 0.02;

// Returns a task of the coordinator's benchmark. `quote` is escaped for a task inside a string.
std::string coordinator_task(uint64_t number, std::string_view quote) {
  return str_format(
      "{{{0}task_id{0}: {0}task-{1}{0}, {0}type{0}: {0}benchmark{0}, {0}model{0}: "
      "{0}bert-base-uncased{0}, {0}hardware{0}: {0}cuda{0}, {0}batch_sizes{0}: [1, 2, 4, 8], "
      "{0}priority{0}: 1, {0}worker_requirements{0}: {{{0}capabilities{0}: [{0}cuda{0}]}}}}",
      quote, number);
}

}  // namespace

LoadStats TaskLoad::run(const LoadPlan& plan, TaskOperation operation) {
  LoadStats prepared;
  if (operation == TaskOperation::kUpdate) {
    prepared = run_clients(plan.for_operations(options_.clients), TaskOperation::kRegister);
  } else if (operation == TaskOperation::kQuery && tasks_ < options_.queried_tasks) {
    prepared =
        run_clients(plan.for_operations(options_.queried_tasks - tasks_), TaskOperation::kSubmit);
  }
  if (!prepared.has_passed()) {
    return prepared;
  }
  return run_clients(plan, operation);
}

LoadStats TaskLoad::run_clients(const LoadPlan& plan, TaskOperation operation) {
  const TaskOperation named = std::min(operation, TaskOperation::kQuery);
  LoadDriver driver(plan, LoadProtocol::kHttp, {kTaskOperationNames[static_cast<size_t>(named)]});
  pacer_ = {plan.per_second};
  active_clients_ = options_.clients;
  std::ranges::fill(statuses_, "");
  for (size_t number = 0; number < options_.clients; ++number) {
    driver.spawn(run_client(driver, driver.add_client(number), number, operation));
  }
  driver.spawn(check(driver, driver.add_client(0), operation));
  return driver.run();
}

Async<> TaskLoad::run_client(LoadDriver& driver, LoadClient& client, size_t number,
                             TaskOperation operation) {
  while (const std::optional<Time::time_point> due = co_await driver.next_turn(pacer_)) {
    switch (operation) {
      case TaskOperation::kRegister: co_await register_worker(client, number); break;
      case TaskOperation::kSubmit: co_await submit(client); break;
      case TaskOperation::kUpdate: co_await update(client, number); break;
      case TaskOperation::kQuery: co_await query(driver, client); break;
      case TaskOperation::kList:
        co_await send(client, http_request("GET", "/api/tasks?limit=1000&consistency=follower"));
        break;
    }
    driver.record(0, *due);
  }
  --active_clients_;
}

// ---- the operations -----------------------------------------------------------------------------

Async<> TaskLoad::register_worker(LoadClient& client, size_t worker) {
  const std::string name = worker_name(worker);
  if (uses_coordinator_routes()) {
    co_await send(client,
                  http_request("POST", "/api/workers/register",
                               R"({"worker_id":")" + name + R"(","capabilities":["cuda"]})"));
  } else {
    co_await send(client,
                  http_request("PUT", "/v1/workers/" + name,
                               R"({"pool":")" + pool() + R"(","labels":["cuda"],"lease":"1h"})"));
  }
  is_registered_[worker] = true;
}

Async<> TaskLoad::submit(LoadClient& client) {
  if (runs_.empty() ||
      (runs_.back().started == kTasksPerSubmittedRun && !uses_coordinator_routes())) {
    runs_.push_back(
        {uses_coordinator_routes() ? "tasks" : str_format("{}-{}", pool(), started_runs_++)});
  }
  const std::string run_name = runs_.back().name;
  ++runs_.back().started;
  const uint64_t number = tasks_++;
  const std::string request =
      uses_coordinator_routes()
          ? http_request("POST", "/api/tasks/submit", coordinator_task(number, "\""))
          : http_request("POST", "/v1/runs/" + run_name + "/tasks",
                         str_format(R"({{"pool":"{}","tasks":[{{"name":"task-{}","payload":"{}",)"
                                    R"("labels":["cuda"],"priority":1}}]}})",
                                    pool(), number, coordinator_task(number, "\\\"")));
  uint64_t failed_attempts = 0;
  while (!co_await client.call({.bytes = request, .slot = slot_of(pool())})) {
    ++failed_attempts;
  }
  SubmittedRun& submitted = *std::ranges::find(runs_, run_name, &SubmittedRun::name);
  submitted.failed_attempts += failed_attempts;
  ++submitted.confirmed;
}

Async<> TaskLoad::update(LoadClient& client, size_t worker) {
  const std::string status = str_format(R"("status":"step {}")", ++sequence_);
  const std::string name = worker_name(worker);
  const std::string request =
      uses_coordinator_routes()
          ? http_request("POST", "/api/workers/status",
                         str_format(R"({{"worker_id":"{}",{}}})", name, status))
          : http_request("POST", "/v1/workers/" + name + "/status",
                         str_format(R"({{"pool":"{}",{}}})", pool(), status));
  while (!co_await client.call({.bytes = request, .slot = slot_of(pool())})) {
    has_failed_update_[worker] = true;
  }
  statuses_[worker] = has_failed_update_[worker] ? "" : status;
}

Async<> TaskLoad::query(LoadDriver& driver, LoadClient& client) {
  const uint64_t number = ++sequence_ % options_.queried_tasks;
  const std::string path =
      uses_coordinator_routes()
          ? str_format("/api/tasks/task-{}?", number)
          : str_format("/v1/runs/{}/tasks?pool={}&after={}&limit=1&details=true&payloads=true&",
                       runs_.front().name, pool(), number);
  const std::string bound = options_.consistency == "bounded" ? "&bound=100ms" : "";
  const std::string bytes =
      http_request("GET", path + "consistency=" + options_.consistency + bound);
  LoadRequest request = {.bytes = bytes, .is_read_only = true, .accepts_not_found = true};
  if (options_.consistency == "linearizable") {  // any replica may serve the other reads
    request.slot = slot_of(pool());
  }
  const std::string_view response = co_await client.call_until_ok(request);
  if (!response.contains("bert-base-uncased") && !may_query_be_stale()) {
    driver.add_check(false, "a query did not find a task that was submitted");
  }
}

Async<std::string_view> TaskLoad::send(LoadClient& client, std::string request) {
  co_return co_await client.call_until_ok(
      {.bytes = request, .slot = slot_of(pool()), .is_read_only = request.starts_with("GET")});
}

// ---- the checks ---------------------------------------------------------------------------------

Async<> TaskLoad::check(LoadDriver& driver, LoadClient& client, TaskOperation operation) {
  while (active_clients_ > 0) {
    co_await driver.sleep_for(kTaskCheckSeconds);
    while (runs_.size() > 1 && runs_[1].confirmed == kTasksPerSubmittedRun) {
      const SubmittedRun full = runs_[1];
      runs_.erase(runs_.begin() + 1);
      co_await check_run(driver, client, full);
      co_await delete_run(client, full.name);
    }
  }
  if (operation == TaskOperation::kRegister || operation == TaskOperation::kUpdate) {
    co_await check_workers(driver, client);
    driver.add_check(true, "every worker is registered, with its last status");
  } else if (operation == TaskOperation::kSubmit) {
    for (const SubmittedRun& submitted : runs_) {
      co_await check_run(driver, client, submitted);
    }
    driver.add_check(true, "the cluster has counted every task");
  } else if (!may_query_be_stale()) {
    driver.add_check(true, "every query found its task");
  }
}

Async<> TaskLoad::check_workers(LoadDriver& driver, LoadClient& client) {
  const std::string_view workers =
      co_await send(client, http_request("GET", "/v1/workers?limit=10000&pool=" + pool()));
  for (size_t worker = 0; worker < options_.clients; ++worker) {
    const std::string name = worker_name(worker);
    if (is_registered_[worker] &&
        (!workers.contains('"' + name + '"') || !workers.contains(statuses_[worker]))) {
      driver.add_check(false, str_format("the worker {} or its last status is missing", name));
    }
  }
}

Async<> TaskLoad::check_run(LoadDriver& driver, LoadClient& client, const SubmittedRun& run) {
  const std::string request = http_request("GET", "/v1/runs/" + run.name + "?pool=" + pool());
  const std::string response(co_await client.call_until_ok({.bytes = request,
                                                            .slot = slot_of(pool()),
                                                            .is_read_only = true,
                                                            .accepts_not_found = true}));
  const uint64_t count = response.starts_with("HTTP/1.1 200") ? json_number(response, "tasks") : 0;
  if (count < run.confirmed || count > run.confirmed + run.failed_attempts) {
    driver.add_check(false, str_format("the run {} has {} tasks, but {} were submitted", run.name,
                                       count, run.confirmed));
  }
}

// A cancelled run ends in steps, and can be deleted only then.
Async<> TaskLoad::delete_run(LoadClient& client, const std::string& name) {
  const std::string path = "/v1/runs/" + name;
  for (const std::string& request :
       {http_request("POST", path + "/cancel", R"({"pool":")" + pool() + "\"}"),
        http_request("GET", path + "/end?wait=5s&pool=" + pool()),
        http_request("DELETE", path + "?pool=" + pool())}) {
    co_await client.call_until_ok(
        {.bytes = request, .slot = slot_of(pool()), .accepts_not_found = true});
  }
}

std::string TaskLoad::pool() const { return uses_coordinator_routes() ? "default" : options_.pool; }

std::string TaskLoad::worker_name(size_t worker) const {
  return str_format("{}{}w{}", options_.pool, uses_coordinator_routes() ? "" : "-", worker);
}

}  // namespace quorate::bench
