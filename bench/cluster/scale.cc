// SPDX-License-Identifier: Apache-2.0
// bench scale: how throughput grows with the number of nodes.
//
// All nodes share the cores of this machine, so the measured rates cannot grow. The bench therefore
// also reports operations per CPU second of the busiest node. That figure estimates the rate of a
// cluster with one core per node.
#include <algorithm>
#include <cmath>
#include <cstdio>
#include <filesystem>
#include <numeric>
#include <thread>

#include "base/format.h"
#include "base/hash.h"
#include "base/prng.h"
#include "bench/common/benches.h"
#include "bench/common/closed_loop.h"
#include "bench/common/http.h"
#include "bench/common/link.h"
#include "bench/common/lock_load.h"
#include "bench/common/peers.h"
#include "bench/common/queue_load.h"
#include "bench/common/report.h"
#include "bench/common/zipf.h"

namespace quorate::bench {
namespace {

// Sends the commands that a function generates, and accepts any response except an error.
class CallbackLoadGenerator final : public LoadGenerator {
 public:
  CallbackLoadGenerator(uint32_t pipeline, std::function<Words(size_t client)> make_command)
      : pipeline_(pipeline), make_command_(std::move(make_command)) {}

  std::string_view next(size_t client) override {
    request_.clear();
    for (uint32_t left = pipeline_; left > 0; --left) {
      request_ += encode_command(make_command_(client));
    }
    return request_;
  }
  ResponseParseStatus read_response(size_t, std::string_view response) override {
    for (uint32_t left = pipeline_; left > 0; --left) {
      const size_t size = resp_response_size(response);
      if (size == 0 || response[0] == '-') {
        return size == 0 ? ResponseParseStatus::kIncomplete : ResponseParseStatus::kError;
      }
      response.remove_prefix(size);
    }
    return ResponseParseStatus::kComplete;
  }

 private:
  const uint32_t pipeline_;
  const std::function<Words(size_t)> make_command_;
  std::string request_;
};

struct LoadOutcome {
  uint64_t operations;
  double seconds;
  std::function<WorkloadEvidence()> verify;
};

struct ScalingResult {
  double per_second;
  double per_busiest_cpu_second;
  double cpu_us;  // CPU time per operation, summed over all nodes
  WorkloadEvidence evidence;
};

class ScalingBench {
 public:
  ScalingBench(const Arguments& arguments, const std::string& directory, uint32_t nodes)
      : arguments_(arguments),
        groups_(groups_for(arguments)),
        seconds_(arguments.by_mode(4.0, 0.7, 0.05)),
        store_(arguments, directory + "/" + std::to_string(nodes), nodes,
               {"--cluster-groups", std::to_string(groups_), "--cluster-partitions",
                std::to_string(groups_)}) {
    (void)store_.leader();
  }

  static uint32_t groups_for(const Arguments& arguments) { return arguments.by_mode(18, 18, 3); }

  ScalingResult measure(LoadOutcome (ScalingBench::*load)()) {
    store_.wait_until_idle();
    const std::vector<double> before = store_.cpu_seconds_per_process();
    const LoadOutcome outcome = (this->*load)();
    std::vector<double> cpu_seconds_used = store_.cpu_seconds_per_process();
    std::ranges::transform(cpu_seconds_used, before, cpu_seconds_used.begin(), std::minus());
    const auto operations = static_cast<double>(outcome.operations);
    return {
        operations / outcome.seconds, operations / std::ranges::max(cpu_seconds_used),
        std::accumulate(cpu_seconds_used.begin(), cpu_seconds_used.end(), 0.0) * 1e6 / operations,
        outcome.verify()};
  }

  ScalingResult measure_sets_median() {
    std::vector<ScalingResult> runs;
    for (uint64_t left = arguments_.by_mode(3, 1, 1); left > 0; --left) {
      runs.push_back(measure(&ScalingBench::run_pipelined_sets));
    }
    std::ranges::sort(runs, {}, &ScalingResult::cpu_us);
    return runs[runs.size() / 2];
  }

  // Runs the lock workload. All locks of one domain (a namespace of locks) are in one Raft group,
  // chosen by a hash of the domain's name. Four domains per group spread the load over the groups.
  LoadOutcome run_locks() {
    LockLoadOptions options{.plan = loopback_plan(store_.ports(), seconds_)};
    options.domains.resize(4 * groups_);
    std::ranges::iota(options.domains, 0U);
    const LockLoadResult result = run_lock_load(options);
    return {result.count(), result.seconds, [=, this] {
              return WorkloadEvidence("grants that the cluster has counted",
                                      std::min(count_grants(4 * groups_), result.grants),
                                      result.grants);
            }};
  }

  LoadOutcome run_queues() {
    const QueueLoadResult result =
        run_queue_load({.plan = loopback_plan(store_.ports(), seconds_),
                        .make_protocol = [] { return make_resp_protocol(1'024); }});
    return {result.delivered, result.seconds, [result] { return result.evidence(); }};
  }

  LoadOutcome run_cache() {
    const Zipf key_distribution(10'000);
    const std::string value(100, 'x');
    std::string last_written_key = "cached";
    RedisClient(store_.leader()).call({"CACHE.PUT", "default", last_written_key, value});
    CallbackLoadGenerator requests(1, [&](size_t) {
      const std::string key = "cached" + std::to_string(key_distribution.sample(prng_));
      if (prng_.bernoulli(4, 5)) {
        return Words{"CACHE.GET", "default", key};
      }
      return Words{"CACHE.PUT", "default", last_written_key = key, value};
    });
    const LoadRunResult result =
        run_closed_loop(store_.ports(), 200, {.seconds = seconds_}, requests);
    return {result.operations, result.seconds, make_read_back(last_written_key, value)};
  }

  // Runs pipelined SETs. Each client writes to one group and connects to its leader, as a Redis
  // Cluster client does. The number of clients grows with the number of nodes; otherwise each node
  // of a larger cluster would get smaller batches, which cost more per write.
  LoadOutcome run_pipelined_sets() {
    constexpr uint32_t kPipeline = 16;
    std::vector<std::string> tags(groups_);
    for (uint64_t number = 0; std::ranges::count(tags, "") != 0; ++number) {
      const std::string tag = "{" + std::to_string(number) + "}";
      tags[partition_of_slot(slot_of(tag), groups_)] = tag;
    }
    std::vector<uint16_t> leaders;
    for (const std::string& tag : tags) {
      leaders.push_back(store_.leader_of_name(tag));
    }
    const std::string value = std::string(90, 'x') + std::to_string(prng_.below(1'000'000'000));
    std::string last_written_key;
    CallbackLoadGenerator requests(kPipeline, [&](size_t client) {
      last_written_key = tags[client % groups_] + std::to_string(prng_.below(2'000));
      return Words{"SET", last_written_key, value};
    });
    const auto clients = static_cast<uint32_t>(8 * groups_ * store_.ports().size() / 3);
    const LoadRunResult result = run_closed_loop(leaders, clients, {.seconds = seconds_}, requests);
    return {result.operations * kPipeline, result.seconds, make_read_back(last_written_key, value)};
  }

 private:
  // Returns the total number of lock grants in the cluster. Querying one lock domain returns the
  // statistics of its whole Raft group, and several domains share a group, so each group is counted
  // only once.
  [[nodiscard]] uint64_t count_grants(uint32_t domains) const {
    std::vector<uint64_t> grants(groups_);
    for (uint32_t domain = 0; domain < domains; ++domain) {
      const std::string name = std::to_string(domain);
      grants[partition_of_slot(slot_of(name), groups_)] =
          json_number(store_.http_get("/v1/locks:stats?domain=" + name), "grants");
    }
    return std::reduce(grants.begin(), grants.end());
  }

  std::function<WorkloadEvidence()> make_read_back(const std::string& key,
                                                   const std::string& value) const {
    return [=, this] {
      uint64_t found = 0;
      for (const uint16_t port : store_.ports()) {
        if (RedisClient(port).call({"GET", key}) == encode_bulk(value)) {
          ++found;
        }
      }
      return WorkloadEvidence("nodes that return the last value", found, store_.ports().size());
    };
  }

  const Arguments& arguments_;
  const uint32_t groups_;
  const double seconds_;
  Prng prng_{1};
  QuorateStore store_;
};

constexpr std::pair<const char*, LoadOutcome (ScalingBench::*)()> kScaledLoads[] = {
    {"locks", &ScalingBench::run_locks},
    {"queue", &ScalingBench::run_queues},
    {"cache", &ScalingBench::run_cache}};

std::string cost_note(const ScalingResult& result) {
  char note[120];
  std::snprintf(note, sizeof(note),
                "derived: %.0f per processor second of the busiest node; %.1f us on all nodes",
                result.per_busiest_cpu_second, result.cpu_us);
  return note;
}

// Measures each cluster size, and checks the capacity formula of docs/reference/capacity.md. The
// formula needs the CPU time of one SET, which comes from a separate measurement with 3 nodes.
void measure_sizes(Report& report, const Arguments& arguments, const std::string& directory) {
  using Sizes = std::vector<uint32_t>;
  const double groups = ScalingBench::groups_for(arguments);
  double baseline_cpu_us = 0;
  for (const uint32_t nodes : arguments.by_mode(Sizes{3, 5, 7, 9}, Sizes{3, 9}, Sizes{3})) {
    ScalingBench bench(arguments, directory, nodes);
    const std::string id = "nodes" + std::to_string(nodes) + "_";
    const std::string description = str_format("{} nodes: ", nodes);
    (void)bench.measure(
        &ScalingBench::run_pipelined_sets);  // an unreported first run creates the keys
    if (nodes == 3) {
      baseline_cpu_us = bench.measure_sets_median().cpu_us;
    }
    const ScalingResult set_result = bench.measure_sets_median();
    report.add({id + "cost", description + "CPU time of a pipelined SET, relative to 3 nodes",
                set_result.cpu_us / baseline_cpu_us, "x", 1.3, BetterDirection::kLower,
                cost_note(set_result)},
               set_result.evidence);
    const double predicted = 1e6 / baseline_cpu_us * groups / std::ceil(groups / nodes);
    report.add({id + "formula", description + "error of the predicted capacity",
                100 * std::abs(predicted / set_result.per_busiest_cpu_second - 1), "%", 35,
                BetterDirection::kLower, str_format("it predicts {}", std::lround(predicted))},
               set_result.evidence);
    for (const auto& [name, load] : kScaledLoads) {
      const ScalingResult result = bench.measure(load);
      report.add({id + name, str_format("{}{}, clients ask any node", description, name),
                  result.per_second, "/s", HUGE_VAL, BetterDirection::kHigher, cost_note(result)},
                 result.evidence);
    }
  }
}

// Measures the CPU use of many idle nodes, all started by one `quorate server --processes N`. They
// need more Raft ports than reserve_ports() reserves, so they listen on a loopback address that no
// other bench uses.
void measure_idle_nodes(Report& report, const Arguments& arguments, const std::string& directory) {
  const uint64_t nodes = arguments.by_mode(50, 10, 2);
  const uint16_t base = reserve_ports();
  const auto port = static_cast<uint16_t>(base + 1);
  const std::string loopback_host =
      "127.1." + std::to_string(base / 256) + "." + std::to_string(base % 256);
  const ChildProcess server(
      {quorate_program(), "server", "--processes", std::to_string(nodes), "--data",
       directory + "/idle", "--http-listen", "127.0.0.1:" + std::to_string(port), "--resp-listen",
       "", "--raft-listen", loopback_host + ":9001", "--storage-segment-bytes", "1MiB"},
      directory + "/idle.log");
  const auto cpu_seconds = [port] {
    const std::string text = http_retry({port}, http_request("GET", "/metrics"));
    const std::string_view name = "\nquorate_process_cpu_seconds_total{";
    std::vector<double> node_seconds;
    for (size_t at = text.find(name); at != std::string::npos; at = text.find(name, at + 1)) {
      node_seconds.push_back(std::atof(&text[text.find(' ', at)]));
    }
    return node_seconds;
  };
  http_retry({port}, http_request("GET", "/readyz"));
  const std::chrono::duration<double> duration(arguments.by_mode(20.0, 3, 0.1));
  std::this_thread::sleep_for(duration);  // wait for rebalancing
  std::vector<double> before;
  std::vector<double> after;
  wait_for("the metrics of all nodes", [&] { return (before = cpu_seconds()).size() == nodes; });
  std::this_thread::sleep_for(duration);
  wait_for("the metrics of all nodes", [&] { return (after = cpu_seconds()).size() == nodes; });
  const double cpu_seconds_used =
      std::reduce(after.begin(), after.end()) - std::reduce(before.begin(), before.end());
  report.add({"idle", str_format("{} idle nodes together", nodes),
              cpu_seconds_used / duration.count(), "cores", 1, BetterDirection::kLower, ""},
             {"nodes that report", after.size(), nodes});
}

}  // namespace

int run_scale(const Arguments& arguments) {
  return run_bench(arguments, "3 to 9 nodes; all nodes and the load share this machine",
                   [&](Report& report, const std::string& directory) {
                     report.print_header();
                     if (arguments.wants("nodes")) {
                       measure_sizes(report, arguments, directory);
                     }
                     if (arguments.wants("idle")) {
                       measure_idle_nodes(report, arguments, directory);
                     }
                   });
}

}  // namespace quorate::bench
