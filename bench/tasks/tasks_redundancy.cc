// SPDX-License-Identifier: Apache-2.0
// bench redundancy: clusters of several sizes as coordinators of distributed tests, compared with
// the published results of another such system. Clients use that system's HTTP paths where it has
// them.
#include <algorithm>
#include <cmath>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "bench/common/benches.h"
#include "bench/common/http.h"
#include "bench/common/peers.h"
#include "bench/common/report.h"

namespace quorate::bench {
namespace {

using Published = std::map<uint32_t, double>;  // published results by number of nodes

constexpr uint32_t kClientsAtOnce = 50;
constexpr const char* kHome = "default";  // the worker pool; its name determines the Raft group
// The bench starts a new run (a named set of tasks) after this many tasks, to stay below the limit
// of a million tasks per run.
constexpr uint64_t kTasksOfRun = 250'000;

std::string task_of(uint64_t number) {
  return R"({"name":"suite/test_)" + std::to_string(number) +
         R"(","payload":"{\"command\":[\"pytest\",\"suite\"]}"})";
}

std::string run_of(uint64_t task) { return "bench-" + std::to_string(task / kTasksOfRun); }

std::string list_path() { return "/v1/runs/" + run_of(0) + "/tasks?limit=1"; }

class RedundancyBench {
 public:
  RedundancyBench(Report& report, const Arguments& arguments, std::string directory)
      : report_(report), arguments_(arguments), directory_(std::move(directory)) {}

  void run() {
    for (const uint32_t nodes : arguments_.cluster_sizes) {
      nodes_ = nodes;
      // Every node has a replica, so that the tasks survive the loss of any minority.
      QuorateStore store(arguments_, directory_ + "/" + std::to_string(nodes), nodes,
                         {"--cluster-replication", std::to_string(nodes)});
      store_ = &store;
      submitted_.clear();
      tasks_ = 0;
      http_ask(leader(), submission(1));
      measure_memory();
      measure_operations();
      measure_batches();
      measure_connections();
      measure_clients();
      measure_failures();
    }
  }

  [[nodiscard]] const std::vector<Comparison>& tables() const { return tables_; }

 private:
  struct Loaded {
    double per_second = 0;
    double median_millis = 0;
  };

  [[nodiscard]] uint16_t leader() const {
    return QuorateStore::http_of(store_->leader_of_name(kHome));
  }

  // Returns a request that submits `count` tasks. The caller must send it, because the tasks are
  // already added to the counts that find_tasks() verifies.
  std::string submission(uint64_t count) {
    const std::string run = run_of(tasks_);
    submitted_[run] += count;
    std::string tasks;
    for (uint64_t at = 0; at < count; ++at) {
      tasks += (at == 0 ? "" : ",") + task_of(tasks_++);
    }
    return http_request("POST", "/v1/runs/" + run + "/tasks", R"({"tasks":[)" + tasks + "]}");
  }

  // Verifies that each run has all the tasks that were submitted. It may have more, because a
  // request that was retried after a failure may have added its task twice.
  [[nodiscard]] Proof find_tasks() const {
    uint64_t found = 0;
    uint64_t expected = 0;
    for (const auto& [run, tasks] : submitted_) {
      found += std::min(json_number(store_->get("/v1/runs/" + run), "tasks"), tasks);
      expected += tasks;
    }
    return {"tasks in the runs", found, expected};
  }

  [[nodiscard]] Proof find_workers() const {
    uint64_t found = 0;
    const std::string workers = store_->get("/v1/workers");
    for (uint32_t id = 0; id < kClientsAtOnce; ++id) {
      found += workers.find("\"w" + std::to_string(id) + "\"") != std::string::npos ? 1 : 0;
    }
    return {"workers", found, kClientsAtOnce};
  }

  void add(const Comparison& table, const std::string& what, double measured,
           const Published& published) {
    const auto known = published.find(nodes_);
    const Cell cell = {known == published.end() ? 0 : known->second, measured};
    auto place = std::find_if(tables_.begin(), tables_.end(),
                              [&table](const Comparison& each) { return each.id == table.id; });
    if (place == tables_.end()) {
      place = tables_.insert(tables_.end(), table);
    }
    auto line = std::find_if(place->lines.begin(), place->lines.end(),
                             [&what](const Comparison::Line& each) { return each.what == what; });
    if (line == place->lines.end()) {
      line = place->lines.insert(place->lines.end(), Comparison::Line{what});
    }
    line->cells[nodes_] = cell;
    const double bar = cell.published > 0                ? cell.published
                       : table.better == Better::kHigher ? 0
                                                         : HUGE_VAL;
    report_.add(
        {table.id + "_" + std::to_string(nodes_), table.title + ": " + what, measured, table.unit,
         bar, table.better, cell.published > 0 ? "bar: as published" : ""},
        what.ends_with("worker") || what.ends_with("status") ? find_workers() : find_tasks());
  }

  [[nodiscard]] Loaded load(uint32_t clients, const HttpConversation::Make& make) const {
    std::vector<double> rates;
    std::vector<double> latencies;
    for (uint32_t run = 0; run < arguments_.runs; ++run) {
      HttpConversation conversation(clients, make);
      const uint64_t operations = std::max<uint64_t>(arguments_.operations, clients);
      const Ran ran = run_closed_loop({leader()}, clients, {operations}, conversation);
      rates.push_back(ran.per_second());
      latencies.push_back(millis_at(ran.took, 500'000));
    }
    return {median(rates), median(latencies)};
  }

  // ---- operations of 50 clients -----------------------------------------------------------------

  void measure_operations() {
    static const Comparison kLatency = {"latency", "Latency, 50 clients", "ms"};
    static const Comparison kRate = {"rate", "Throughput, 50 clients", "per s", Better::kHigher};
    uint64_t number = 0;
    const auto compare = [&](const char* what, const Published& latencies, const Published& rates,
                             const HttpConversation::Make& make) {
      const Loaded loaded = load(kClientsAtOnce, make);
      add(kLatency, what, loaded.median_millis, latencies);
      add(kRate, what, loaded.per_second, rates);
    };
    compare("register a worker", {{1, 5.2}, {3, 12.8}, {5, 18.4}},
            {{1, 5'120}, {3, 4'280}, {5, 3'850}}, [&number](size_t) {
              const std::string id = std::to_string(++number % kClientsAtOnce);
              return http_request("POST", "/api/workers/register",
                                  R"({"worker_id":"w)" + id + R"(","capabilities":["cuda"]})");
            });
    compare("submit a task", {{1, 8.7}, {3, 17.5}, {5, 26.2}}, {{1, 3'960}, {3, 3'320}, {5, 2'980}},
            [this, &number](size_t) {
              ++submitted_["tasks"];
              return http_request(
                  "POST", "/api/tasks/submit",
                  R"({"task_id":")" + std::to_string(++number) + R"(","type":"benchmark"})");
            });
    compare("update a status", {{1, 4.1}, {3, 9.8}, {5, 14.7}},
            {{1, 6'250}, {3, 5'240}, {5, 4'720}}, [&number](size_t) {
              const std::string id = std::to_string(++number % kClientsAtOnce);
              return http_request("POST", "/api/workers/status",
                                  R"({"worker_id":"w)" + id + R"(","status":"running"})");
            });
    compare("query a result", {{1, 3.2}, {3, 3.5}, {5, 3.8}},
            {{1, 15'400}, {3, 42'800}, {5, 68'500}}, [&number](size_t) {
              return http_request("GET",
                                  list_path() + "&after=" + std::to_string(++number % 1'000));
            });
  }

  // ---- batching and concurrency -----------------------------------------------------------------

  void measure_batches() {
    static const Comparison kGain = {"batch", "Submission in batches", "% more tasks per s",
                                     Better::kHigher};
    const auto rate = [&](uint64_t size) {
      const Loaded loaded = load(1, [&](size_t) { return submission(size); });
      return loaded.per_second * static_cast<double>(size);
    };
    const double alone = rate(1);
    for (const auto& [size, published] : {std::pair(10, 65.0), std::pair(50, 210.0),
                                          std::pair(100, 340.0), std::pair(500, 420.0)}) {
      add(kGain, std::to_string(size) + " tasks",
          (rate(static_cast<uint64_t>(size)) / alone - 1) * 100, {{3, published}});
    }
  }

  // Compares persistent connections with a client that opens one for each request.
  void measure_connections() {
    static const Comparison kGain = {"pool", "Connections that stay open", "% more requests per s",
                                     Better::kHigher};
    const std::string request = http_request("GET", list_path());
    const uint16_t port = leader();
    const Time::time_point begin = Time::now();
    for (uint64_t left = arguments_.operations; left > 0; --left) {
      http_ask(port, request);
    }
    const double alone = static_cast<double>(arguments_.operations) * 1e6 / micros_since(begin);
    for (const auto& [size, published] :
         {std::pair(10U, 85.0), std::pair(50U, 240.0), std::pair(100U, 320.0)}) {
      const Loaded loaded = load(size, [&request](size_t) { return request; });
      add(kGain, std::to_string(size) + " connections", (loaded.per_second / alone - 1) * 100,
          {{3, published}});
    }
  }

  void measure_clients() {
    static const Comparison kCrowd = {"clients", "Response time by clients", "ms"};
    const std::pair<uint32_t, Published> crowds[] = {{100, {{3, 28.5}, {5, 32.1}}},
                                                     {500, {{3, 62.3}, {5, 58.7}}},
                                                     {1'000, {{3, 124.8}, {5, 105.3}}},
                                                     {5'000, {{3, 582.4}, {5, 385.6}}},
                                                     {10'000, {{3, 1'248.6}, {5, 712.9}}}};
    for (const auto& [clients, published] : crowds) {
      const Loaded loaded = load(arguments_.sized(clients, clients, clients / 100),
                                 [&](size_t) { return submission(1); });
      add(kCrowd, std::to_string(clients) + " clients", loaded.median_millis, published);
    }
  }

  void measure_memory() {
    static const Comparison kMemory = {"memory", "Memory of the largest node", "MB"};
    const std::pair<uint64_t, Published> steps[] = {
        {0, {{1, 180}, {3, 210}, {5, 240}}},
        {1'000, {{1, 320}, {3, 350}, {5, 380}}},
        {10'000, {{1, 780}, {3, 820}, {5, 850}}},
        {100'000, {{1, 2'400}, {3, 2'600}, {5, 2'700}}}};
    constexpr uint64_t kPiece = 1'000;
    uint64_t there = 0;
    const uint16_t port = leader();
    for (const auto& [tasks, published] : steps) {
      for (; there < tasks; there += kPiece) {
        http_ask(port, submission(arguments_.sized(kPiece, kPiece, 1)));
      }
      add(kMemory, std::to_string(tasks) + " tasks", store_->resident_mb(), published);
    }
  }

  // ---- failures ---------------------------------------------------------------------------------

  // Submits a task to `nodes` in turn until one accepts it, and returns the seconds that this took.
  [[nodiscard]] double until_accepted(std::vector<uint16_t> nodes) {
    const Time::time_point begin = Time::now();
    std::string request = submission(1);
    request.replace(request.find("/tasks "), 7, "/tasks?timeout=100ms ");
    std::ranges::transform(nodes, nodes.begin(), QuorateStore::http_of);
    http_insist(nodes, request);
    return micros_since(begin) / 1e6;
  }

  // Kills `count` nodes, including the leader, and restarts them. Returns two medians, in seconds:
  // from the kill until a surviving node accepts a task, and from the restart until all restarted
  // nodes do.
  [[nodiscard]] std::pair<double, double> kill_and_restart(size_t count) {
    std::vector<double> gaps;
    std::vector<double> returns;
    for (uint32_t run = 0; run < arguments_.runs; ++run) {
      std::vector<uint16_t> rest = store_->ports();
      std::vector<uint16_t> dead = {store_->leader_of_name(kHome)};
      std::erase(rest, dead.front());
      while (dead.size() < count) {
        dead.push_back(rest.back());
        rest.pop_back();
      }
      for (const uint16_t node : dead) {
        store_->kill_node(node);
      }
      gaps.push_back(rest.empty() ? 0 : until_accepted(rest));
      const Time::time_point begin = Time::now();
      for (const uint16_t node : dead) {
        store_->launch_node(node);
      }
      for (const uint16_t node : dead) {
        (void)until_accepted({node});
      }
      returns.push_back(micros_since(begin) / 1e6);
      store_->wait_until_stable();
    }
    return {median(gaps), median(returns)};
  }

  void measure_failures() {
    static const Comparison kFailover = {"failover", "Failover: first task accepted", "s"};
    static const Comparison kRecovery = {"recovery", "Recovery: nodes serve again", "s"};
    if (nodes_ > 2) {
      const auto [gap, back] = kill_and_restart(1);
      add(kFailover, "leader killed", gap, {{3, 2.4}, {5, 2.6}, {7, 2.8}});
      add(kRecovery, "one node restarted", back, {{3, 4.2}, {5, 4.5}});
      measure_silence(kFailover, kRecovery);
      const size_t minority = (nodes_ - 1) / 2;
      add(kFailover, "largest minority killed", kill_and_restart(minority).first,
          {{3, 4.2}, {5, 4.8}, {7, 5.5}});
    }
    add(kRecovery, "all nodes restarted", kill_and_restart(nodes_).second, {{3, 12.8}, {5, 13.5}});
  }

  // Pauses the leader with SIGSTOP, which the other nodes cannot tell from a network partition, and
  // resumes it once they have accepted a task.
  void measure_silence(const Comparison& failover, const Comparison& recovery) {
    std::vector<double> gaps;
    std::vector<double> returns;
    for (uint32_t run = 0; run < arguments_.runs; ++run) {
      const uint16_t old = store_->leader_of_name(kHome);
      std::vector<uint16_t> rest = store_->ports();
      std::erase(rest, old);
      store_->pause_node(old, true);
      gaps.push_back(until_accepted(rest));
      store_->pause_node(old, false);
      returns.push_back(until_accepted({old}));
      store_->wait_until_stable();
    }
    add(failover, "leader cut off", median(gaps), {{3, 3.1}, {5, 3.5}, {7, 3.9}});
    add(recovery, "old leader is back", median(returns), {{3, 8.3}, {5, 10.7}});
  }

  Report& report_;
  const Arguments& arguments_;
  const std::string directory_;
  QuorateStore* store_ = nullptr;
  uint32_t nodes_ = 0;
  uint64_t tasks_ = 0;
  std::map<std::string, uint64_t> submitted_;  // the number of tasks submitted to each run
  std::vector<Comparison> tables_;
};

}  // namespace

int run_redundancy(const Arguments& arguments) {
  return run_comparison(
      arguments,
      {"Redundant coordinators",
       "coordinators of distributed tests; all nodes and the load share this machine"},
      [&](Report& report, const std::string& directory) {
        RedundancyBench bench(report, arguments, directory);
        bench.run();
        return bench.tables();
      });
}

}  // namespace quorate::bench
