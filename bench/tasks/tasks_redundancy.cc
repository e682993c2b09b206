// SPDX-License-Identifier: Apache-2.0
// bench redundancy: measures the task service as a coordinator of distributed tests, at several
// cluster sizes. docs/reports/originals.md compares the results with those of another coordinator,
// and the clients use HTTP endpoints that are compatible with that system. A result's ID has three
// parts: the kind of measurement (such as "batch"), the number of nodes, and a name.
#include <algorithm>
#include <cmath>
#include <map>
#include <optional>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "base/format.h"
#include "bench/common/benches.h"
#include "bench/common/http.h"
#include "bench/common/peers.h"
#include "bench/common/report.h"
#include "bench/common/task_load.h"

namespace quorate::bench {
namespace {

constexpr uint32_t kClientCount = 50;
constexpr double kPacedPerSecond = 1'000;  // far below saturation at every cluster size
constexpr double kPacedListsPerSecond = 100;
// The worker pool; its name determines the Raft group.
constexpr const char* kWorkerPool = "default";
// The bench starts a new run (a named set of tasks) after this many tasks, to stay below the limit
// of a million tasks per run.
constexpr uint64_t kTasksPerRun = 250'000;

std::string task_json(uint64_t number) {
  return R"({"name":"suite/test_)" + std::to_string(number) +
         R"(","payload":"{\"command\":[\"pytest\",\"suite\"]}"})";
}

std::string run_name_of(uint64_t task) { return "bench-" + std::to_string(task / kTasksPerRun); }

WorkloadEvidence verify_workers(const QuorateStore& store) {
  uint64_t found = 0;
  const std::string workers = store.http_get("/v1/workers");
  for (uint32_t id = 0; id < kClientCount; ++id) {
    if (workers.contains("\"w" + std::to_string(id) + "\"")) {
      ++found;
    }
  }
  return {"workers", found, kClientCount};
}

// Measures one cluster size.
class RedundancyBench {
 public:
  RedundancyBench(Report& report, const Arguments& arguments, uint32_t nodes)
      : report_(report), arguments_(arguments), nodes_(nodes) {}

  void run(const std::string& directory) {
    const std::pair<std::string, void (RedundancyBench::*)()> sections[] = {
        {"memory", &RedundancyBench::measure_memory},
        {"operations", &RedundancyBench::measure_operations},
        {"usage", &RedundancyBench::measure_usage},
        {"clients", &RedundancyBench::measure_clients},
        {"batch", &RedundancyBench::measure_batches},
        {"failover", &RedundancyBench::measure_failovers},
        {"recovery", &RedundancyBench::measure_recoveries}};
    const std::string size = std::to_string(nodes_);
    for (const auto& [name, measure] : sections) {
      id_prefix_ = name + "_" + size;
      if (!arguments_.wants(id_prefix_)) {
        continue;
      }
      if (!store_) {
        // Every node has a replica, so that the tasks survive the loss of any minority.
        // The low Redis limit leaves the file descriptors to the 10,000 HTTP clients.
        store_.emplace(arguments_, directory + "/" + size, nodes_,
                       Words{"--cluster-replication", size, "--resp-connections-max", "1000"});
        http_call(leader(), make_submit_request(1));
      }
      (this->*measure)();
    }
  }

 private:
  struct ThroughputResult {
    double per_second = 0;
    double median_millis = 0;
  };

  [[nodiscard]] uint16_t leader() const {
    return QuorateStore::http_port_of(store_->leader_of_name(kWorkerPool));
  }

  // Returns a request that submits `count` tasks. The caller must send it, because the tasks are
  // already added to the counts that verify_tasks() verifies.
  std::string make_submit_request(uint64_t count) {
    const std::string run = run_name_of(next_task_number_);
    tasks_by_run_[run] += count;
    std::string tasks;
    for (uint64_t at = 0; at < count; ++at) {
      if (at != 0) {
        tasks += ",";
      }
      tasks += task_json(next_task_number_++);
    }
    return http_request("POST", "/v1/runs/" + run + "/tasks", R"({"tasks":[)" + tasks + "]}");
  }

  // Verifies that each run has all the tasks that were submitted. It may have more, because a
  // request that was retried after a failure may have added its task twice.
  [[nodiscard]] WorkloadEvidence verify_tasks() const {
    uint64_t found = 0;
    uint64_t expected = 0;
    for (const auto& [run, tasks] : tasks_by_run_) {
      found += std::min(json_number(store_->http_get("/v1/runs/" + run), "tasks"), tasks);
      expected += tasks;
    }
    return {"tasks in the runs", found, expected};
  }

  void add(const std::string& name, const std::string& description,
           const std::vector<NamedValue>& values) {
    report_.add_values(id_prefix_ + "_" + name, description, values, verify_tasks());
  }

  [[nodiscard]] ThroughputResult run_load(
      uint32_t clients, const HttpLoadGenerator::RequestFactory& make_request) const {
    return run_load(clients, std::max<uint64_t>(arguments_.operations, clients), make_request);
  }
  [[nodiscard]] ThroughputResult run_load(
      uint32_t clients, uint64_t operations,
      const HttpLoadGenerator::RequestFactory& make_request) const {
    std::vector<double> rates;
    std::vector<double> latencies;
    const uint16_t port = leader();
    for (uint32_t run = 0; run < arguments_.runs; ++run) {
      HttpLoadGenerator generator(clients, make_request);
      const LoadRunResult result = run_closed_loop({port}, clients, {operations}, generator);
      rates.push_back(result.per_second());
      latencies.push_back(quantile_millis(result.latency, 500'000));
    }
    return {median(rates), median(latencies)};
  }

  // ---- operations of 50 clients -----------------------------------------------------------------

  // Measures the maximum rate and the CPU time of the busiest node, and the latency at
  // `paced_rate`. `load` runs for a second, at the rate that it is given.
  void measure_operation(const std::string& name, const char* description,
                         const std::function<LoadStats(double per_second)>& load,
                         double paced_rate = kPacedPerSecond) {
    const LoadStats paced = load(arguments_.smoke_test ? kPacedPerSecond : paced_rate);
    std::vector<double> rates;
    uint64_t operations = 0;
    const std::vector<double> cpu_before = store_->cpu_seconds_per_process();
    for (uint32_t run = 0; run < arguments_.runs; ++run) {
      const LoadStats result = load(0);
      rates.push_back(result.rate_of(result.count()));
      operations += result.latency().count();
    }
    const double busiest_us = store_->busiest_cpu_seconds(cpu_before) * 1e6;
    report_.add_values(id_prefix_ + "_" + name, description,
                       {{"rate", median(rates), "/s"},
                        {"busiest", busiest_us / static_cast<double>(operations), "us"},
                        {"paced", quantile_millis(paced.latency(), 500'000), "ms"}},
                       verify_workers(*store_));
  }

  [[nodiscard]] LoadPlan operation_plan(const std::vector<uint16_t>& ports,
                                        double per_second) const {
    LoadPlan plan = loopback_plan(ports, 1, per_second);
    if (arguments_.smoke_test) {
      plan.operations_max = kClientCount;
    }
    return plan;
  }

  // TaskLoad checks the work, and ends the process if something is missing.
  void measure_operations() {
    TaskLoad tasks({.queried_tasks = arguments_.by_mode(1'000U, 1'000, kClientCount)});
    const auto load_of = [&](TaskOperation operation, const std::vector<uint16_t>& ports) {
      return [&, operation, ports](double per_second) {
        return tasks.run(operation_plan(ports, per_second), operation);
      };
    };
    measure_operation("register", "50 clients register workers",
                      load_of(TaskOperation::kRegister, {leader()}));
    measure_operation("update", "50 clients update the status of workers",
                      load_of(TaskOperation::kUpdate, {leader()}));
    measure_operation("submit", "50 clients submit tasks",
                      load_of(TaskOperation::kSubmit, {leader()}));
    measure_operation("lookup", "50 clients at all nodes query one task each",
                      load_of(TaskOperation::kQuery, store_->http_ports()));
    measure_operation("full_list", "50 clients at all nodes list 1,000 tasks of seven fields",
                      load_of(TaskOperation::kList, store_->http_ports()), kPacedListsPerSecond);
  }

  void measure_usage() {
    const double seconds = arguments_.by_mode(10.0, 1.5, 0.01);
    const uint16_t port = leader();
    store_->wait_until_idle();
    for (const int rate : {0, 100, 1'000, 3'000}) {
      const UsageMeter meter(*store_);
      if (rate == 0) {
        std::this_thread::sleep_for(std::chrono::duration<double>(seconds));
      } else {
        HttpLoadGenerator clients(kClientCount, [this](size_t) { return make_submit_request(1); });
        run_closed_loop({port}, kClientCount,
                        {.seconds = seconds, .per_second = static_cast<double>(rate)}, clients);
      }
      add(std::to_string(rate), str_format("{} tasks a second: the busiest node", rate),
          meter.read());
    }
  }

  // ---- batching and concurrency -----------------------------------------------------------------

  // Measures task submission at several batch sizes. Larger batches get fewer requests, so that
  // their tasks do not fill the cluster's memory and affect later measurements.
  void measure_batches() {
    for (const uint64_t size : {1U, 10U, 50U, 100U, 500U}) {
      const uint64_t requests =
          std::clamp<uint64_t>(arguments_.operations * 10 / size, 1, arguments_.operations);
      const ThroughputResult result =
          run_load(1, requests, [&](size_t) { return make_submit_request(size); });
      add(std::to_string(size), str_format("one client submits batches of {} tasks", size),
          {{"rate", result.per_second * static_cast<double>(size), "/s"},
           {"p50", result.median_millis, "ms"}});
    }
  }

  void measure_clients() {
    for (const uint32_t clients : {100U, 500U, 1'000U, 5'000U, 10'000U}) {
      const ThroughputResult result = run_load(arguments_.by_mode(clients, clients, clients / 100),
                                               [&](size_t) { return make_submit_request(1); });
      add(std::to_string(clients), str_format("{} clients submit tasks", clients),
          {{"p50", result.median_millis, "ms"}});
    }
  }

  void submit_tasks_up_to(uint64_t tasks) {
    const uint16_t port = leader();
    while (next_task_number_ < arguments_.by_mode(tasks, tasks, tasks / 1'000)) {
      http_call(port, make_submit_request(arguments_.by_mode(1'000, 1'000, 10)));
    }
  }

  void measure_memory() {
    for (const uint64_t tasks : {0U, 1'000U, 10'000U, 100'000U}) {
      submit_tasks_up_to(tasks);
      add(std::to_string(tasks), str_format("the largest node with {} tasks", tasks),
          {{"resident", store_->resident_mb(), "MB"}});
    }
  }

  // ---- failures ---------------------------------------------------------------------------------

  enum class InjectedFault { kKill, kPause, kLoseDisk };

  void measure_failovers() {
    if (nodes_ > 2) {
      measure_failure("killed", "the leader is killed", InjectedFault::kKill, 1);
      // The other nodes cannot tell SIGSTOP from a network partition.
      measure_failure("paused", "the leader is paused", InjectedFault::kPause, 1);
      measure_failure("minority", "the largest minority is killed", InjectedFault::kKill,
                      (nodes_ - 1) / 2);
    }
  }

  void measure_recoveries() {
    if (nodes_ > 2) {
      measure_failure("empty", "the leader loses its disk", InjectedFault::kLoseDisk, 1);
    }
    measure_failure("all", "all nodes are killed", InjectedFault::kKill, nodes_);
  }

  // Injects a failure into `count` nodes, including the leader, and then brings them back. Reports
  // two times: "gap", from the failure until another node accepts a task; and "back", from the
  // restart until every failed node has replicated a newly submitted task.
  void measure_failure(const char* name, const std::string& description, InjectedFault failure,
                       size_t count) {
    std::vector<double> failover_times;
    std::vector<double> recovery_times;
    for (uint32_t left = arguments_.by_mode(arguments_.runs, 1, 1); left > 0; --left) {
      std::vector<uint16_t> survivors = store_->ports();
      std::vector<uint16_t> failed = {store_->leader_of_name(kWorkerPool)};
      std::erase(survivors, failed.front());
      for (; failed.size() < count; survivors.pop_back()) {
        failed.push_back(survivors.back());
      }
      Time::time_point begin = Time::now();
      inject(failure, failed);
      if (!survivors.empty()) {
        submit_until_accepted(survivors);
        failover_times.push_back(micros_since(begin) / 1e6);
      }
      begin = Time::now();
      recover(failure, failed);
      recovery_times.push_back(micros_since(begin) / 1e6);
      store_->wait_until_stable();
    }
    if (!failover_times.empty()) {
      add(name, description + ": time until a task is accepted",
          {{"gap", median(failover_times), "s"}});
    }
    add(name, description + ": from the restart until it has caught up",
        {{"back", median(recovery_times), "s"}});
  }

  void inject(InjectedFault failure, const std::vector<uint16_t>& nodes) {
    for (const uint16_t node : nodes) {
      switch (failure) {
        case InjectedFault::kKill: store_->kill_node(node); break;
        case InjectedFault::kPause: store_->pause_node(node, true); break;
        case InjectedFault::kLoseDisk: store_->destroy_node(node); break;
      }
    }
  }

  void recover(InjectedFault failure, const std::vector<uint16_t>& nodes) {
    for (const uint16_t node : nodes) {
      if (failure == InjectedFault::kPause) {
        store_->pause_node(node, false);
      } else {
        store_->launch_node(node);
      }
    }
    const std::string run = run_name_of(next_task_number_);
    submit_until_accepted(nodes);
    const std::string local_read = http_request("GET", "/v1/runs/" + run + "?consistency=eventual");
    for (const uint16_t node : nodes) {
      const uint16_t port = QuorateStore::http_port_of(node);
      // Wait until the node is ready. Before that, it may forward the read instead of serving it
      // from its own replica.
      http_retry({port}, http_request("GET", "/readyz"));
      wait_for("a node to catch up", [&] {
        return json_number(http_retry({port}, local_read), "tasks") >= tasks_by_run_[run];
      });
    }
  }

  // Submits a task to `nodes` in turn until one accepts it.
  void submit_until_accepted(std::vector<uint16_t> nodes) {
    std::string request = make_submit_request(1);
    request.replace(request.find("/tasks "), 7, "/tasks?timeout=100ms ");
    std::ranges::transform(nodes, nodes.begin(), QuorateStore::http_port_of);
    http_retry(nodes, request);
  }

  Report& report_;
  const Arguments& arguments_;
  const uint32_t nodes_;
  std::optional<QuorateStore> store_;  // started by the first selected measurement
  std::string id_prefix_;              // the prefix of the current table's rows
  uint64_t next_task_number_ = 0;
  std::map<std::string, uint64_t> tasks_by_run_;  // the number of tasks submitted to each run
};

}  // namespace

int run_redundancy(const Arguments& arguments) {
  return run_bench(arguments,
                   "measures the task service; all nodes and clients run on this machine",
                   [&](Report& report, const std::string& directory) {
                     report.print_header();
                     for (const uint32_t nodes : arguments.cluster_sizes) {
                       RedundancyBench(report, arguments, nodes).run(directory);
                     }
                   });
}

}  // namespace quorate::bench
