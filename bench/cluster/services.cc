// SPDX-License-Identifier: Apache-2.0
// bench services: measures locks, queues and the cache over HTTP, on 1 and 3 nodes. The workloads
// are those published for the synchronization system with the MESI cache
// (docs/reports/originals.md). Clients connect to any node, as they would behind a load balancer.
//
// Each service is saturated to measure its maximum throughput. Its latency is measured at the rate
// that the original has published, because the latency of a saturated closed loop only reflects the
// number of clients.
#include <algorithm>
#include <cmath>
#include <string>
#include <vector>

#include "bench/common/benches.h"
#include "bench/common/http.h"
#include "bench/common/key_load.h"
#include "bench/common/lock_load.h"
#include "bench/common/peers.h"
#include "bench/common/queue_load.h"

namespace quorate::bench {
namespace {

struct OfferedRates {
  double locks;
  double queue;
  double cache;
};
constexpr OfferedRates kSingleNodeRates = {2'500, 4'000, 15'000};
constexpr OfferedRates kThreeNodeRates = {1'200, 6'500, 8'000};
constexpr double kRateDuringFailure = 4'200;

class ServicesBench {
 public:
  ServicesBench(Report& report, const Arguments& arguments, const std::string& directory,
                uint32_t nodes)
      : report_(report),
        arguments_(arguments),
        id_prefix_("nodes" + std::to_string(nodes) + "_"),
        seconds_(arguments.by_mode(15.0, 2, 0.03)),
        store_(arguments, directory + "/" + std::to_string(nodes), nodes),
        ports_(store_.http_ports()) {
    RedisClient client(store_.leader());
    client.call({"CACHE.CONFIGURE", "default", "ENTRIES", std::to_string(kCacheCapacity),
                 "EVICTION", "lru"});
    const uint32_t keys = KeyLoadOptions().keys;
    client.call_pipelined(arguments.by_mode(keys, keys, 10), [this](uint64_t key) {
      return Words{"SET", cache_load_.key_name(key), cache_load_.initial_value(key)};
    });
  }

  void run() {
    const size_t nodes = ports_.size();
    if (wants("stage")) {
      measure_stages();
    }
    measure_services(nodes == 1 ? kSingleNodeRates : kThreeNodeRates);
    if (nodes == 3 && wants("hits")) {
      measure_hit_rate();
    }
    if (nodes == 3 && wants("failure")) {
      measure_failure();
    }
  }

 private:
  struct LoadMeasurement {
    uint64_t operations;
    double seconds;
    Histogram latency;
    std::function<WorkloadEvidence()> verify;
    std::vector<NamedValue> details = {};

    [[nodiscard]] double rate() const { return static_cast<double>(operations) / seconds; }
  };

  [[nodiscard]] bool wants(const char* name) const { return arguments_.wants(id_prefix_ + name); }

  void measure_services(const OfferedRates& rates) {
    measure_service("locks", "acquires plus releases: 100 clients, 50 locks, 60 % shared",
                    rates.locks, &ServicesBench::run_locks);
    measure_service("cache", "200 clients, 10,000 keys, 80 % reads", rates.cache,
                    &ServicesBench::run_cache);
    measure_service("queue", "50 producers, 100 consumers, 10 queues, 1 KB", rates.queue,
                    &ServicesBench::run_queue);
  }

  void measure_service(const std::string& name, const char* description, double offered_rate,
                       LoadMeasurement (ServicesBench::*load)(double)) {
    if (wants("saturated")) {
      measure("saturated_" + name, description, [&] { return (this->*load)(0); });
    }
    if (wants("paced")) {
      measure("paced_" + name, description, [&] { return (this->*load)(offered_rate); });
    }
  }

  void measure(const std::string& name, const char* description,
               const std::function<LoadMeasurement()>& load) {
    store_.wait_until_idle();
    const UsageMeter meter(store_);
    const double cpu_before = store_.cpu_seconds();
    const std::vector<double> cpu_per_node = store_.cpu_seconds_per_process();
    LoadMeasurement measurement = load();
    const double busiest_us = store_.busiest_cpu_seconds(cpu_per_node) * 1e6;
    measurement.details.push_back(
        {"busiest", busiest_us / static_cast<double>(measurement.operations), "us"});
    measurement.details.push_back(
        {"per_cpu",
         static_cast<double>(measurement.operations) / (store_.cpu_seconds() - cpu_before),
         "/cpu-s"});
    std::ranges::copy(meter.read(), std::back_inserter(measurement.details));
    add_rows(name, description, measurement);
  }

  void add_rows(const std::string& name, const char* description,
                const LoadMeasurement& measurement) {
    std::vector<NamedValue> values = {{"rate", measurement.rate(), "/s"},
                                      {"mean", mean_millis(measurement.latency), "ms"}};
    std::ranges::copy(measurement.details, std::back_inserter(values));
    report_.add_values(id_prefix_ + name, description, values, measurement.verify());
  }

  // ---- the loads; a rate of zero saturates the service ------------------------------------------

  LoadMeasurement run_locks(double per_second) {
    const auto grants = [this] {
      return json_number(store_.http_get("/v1/locks:stats"), "grants");
    };
    const uint64_t before = grants();
    const LockLoadResult result =
        run_lock_load({.plan = loopback_plan(ports_, seconds_, per_second),
                       .protocol = LoadProtocol::kHttp,
                       .name = "run" + std::to_string(++runs_)});
    const auto verify = [=] {
      return WorkloadEvidence("grants that the cluster has counted",
                              std::min(grants() - before, result.grants), result.grants);
    };
    return {result.count(),
            result.seconds,
            result.acquire_latency(),
            verify,
            {{"p50", quantile_millis(result.acquire_latency(), 500'000), "ms"},
             {"p90", quantile_millis(result.acquire_latency(), 900'000), "ms"},
             {"p99", quantile_millis(result.acquire_latency(), 990'000), "ms"}}};
  }

  QueueLoadOptions queue_options(double per_second) {
    const std::vector<std::string> queues = numbered_queues("run" + std::to_string(++runs_));
    return {.plan = loopback_plan(ports_, seconds_, per_second),
            .make_protocol = [] { return make_http_protocol(1'024); },
            .queues = queues,
            .is_drained = drained_check(store_, queues)};
  }

  // For a fixed-rate run, the queues are filled in advance, so that the dequeue latency does not
  // include time spent waiting for a message. A consume carries the last ack.
  LoadMeasurement run_queue(double per_second) {
    QueueLoadOptions options = queue_options(per_second);
    options.make_protocol = [] { return make_combined_http_protocol(1'024); };
    if (per_second > 0) {
      options.backlog = 500;
    }
    const QueueLoadResult result = run_queue_load(options);
    LoadMeasurement measurement{result.operations[QueueLoadResult::kDeliver].count, result.seconds,
                                result.latency_of(QueueLoadResult::kEnqueue),
                                [result] { return result.evidence(); }};
    if (options.backlog > 0) {
      measurement.details.push_back(
          {"dequeue", mean_millis(result.latency_of(QueueLoadResult::kDequeue)), "ms"});
    }
    return measurement;
  }

  LoadMeasurement run_cache(double per_second) {
    LoadPlan plan = loopback_plan(ports_, seconds_, per_second);
    if (arguments_.smoke_test) {
      plan = plan.for_operations(200);  // verify_written_keys() needs at least one write
    }
    const LoadStats result = cache_load_.run(plan, kCacheReadsPercent);
    return {result.count(),
            result.seconds,
            result.latency(),
            [this] { return verify_written_keys(); },
            {{"read", mean_millis(result.operations[KeyLoad::kRead].latency), "ms"}}};
  }

  // A stale value ends the process, because the plan is strict.
  WorkloadEvidence verify_written_keys() {
    const uint64_t keys = cache_load_.read_back(loopback_plan(ports_, 0)).count();
    return {"keys read back, none stale", keys, keys};
  }

  // ---- one client -------------------------------------------------------------------------------

  // Times requests that involve more and more layers of the server, from HTTP alone to a replicated
  // write. The differences between their latencies, and between clusters of one and three nodes,
  // show the cost of each layer.
  void measure_stages() {
    const uint64_t requests = arguments_.by_mode(5'000, 500, 5);
    const auto measure_stage =
        [&](const char* name, uint16_t port,
            const std::function<std::string(const std::string& number)>& make_request) {
          uint64_t number = 0;
          HttpLoadGenerator client(1,
                                   [&](size_t) { return make_request(std::to_string(number++)); });
          const LoadRunResult result =
              run_closed_loop({QuorateStore::http_port_of(port)}, 1, {requests}, client);
          report_.add_values(id_prefix_ + "stage", "one client, mean",
                             {{name, mean_millis(result.latency), "ms"}},
                             {"responses with status 200", result.operations, requests});
        };
    const uint16_t follower = store_.other_port(store_.leader());
    measure_stage("http", follower,
                  [](const std::string&) { return http_request("GET", "/healthz"); });
    measure_stage("miss", follower, [](const std::string& number) {
      return http_request("GET", "/cache/key-" + number);
    });
    measure_stage("hit", follower,
                  [](const std::string&) { return http_request("GET", "/cache/key-0"); });
    measure_stage("lock", store_.leader_of_name("0"), [](const std::string& number) {
      return http_request("POST", "/v1/locks/stage" + number + "/acquire",
                          R"({"lease":"10m","owner":")" + number + "\"}");
    });
    measure_stage("enqueue", store_.leader_of_name("stage"), [](const std::string&) {
      return http_request("POST", "/queue/produce/stage", std::string(1'024, 'x'));
    });
  }

  // ---- hit rates --------------------------------------------------------------------------------

  [[nodiscard]] static double sum_json_field(const std::string& json, const std::string& field) {
    double sum = 0;
    const std::string name = "\"" + field + "\":";
    for (size_t at = json.find(name); at != std::string::npos; at = json.find(name, at + 1)) {
      sum += std::atof(&json[at + name.size()]);
    }
    return sum;
  }

  // Removes the leader's statistics from the description of a cache region.
  [[nodiscard]] std::string without_leader(std::string region) const {
    const auto leader = std::ranges::find(ports_, QuorateStore::http_port_of(store_.leader()));
    const size_t begin = region.find("{\"node\":" + std::to_string(leader - ports_.begin() + 1));
    return region.erase(begin, region.find('}', begin) - begin);
  }

  // Measures the hit rate of the followers. The original does not name its key distribution. Its
  // hit rate needs popular reads, and with only one invalidation for 20 writes, its writes cannot
  // have gone to the same keys.
  void measure_hit_rate() {
    cache_load_.set_skews(1.25, 0);
    const uint64_t requests = arguments_.by_mode(200'000, 15'000, 200);
    const LoadPlan plan = loopback_plan(ports_, 0).for_operations(requests);
    (void)cache_load_.run(plan, kCacheReadsPercent);  // warms up the caches
    const std::string before = store_.http_get("/v1/caches/default");
    (void)cache_load_.run(plan, kCacheReadsPercent);
    const std::string after = store_.http_get("/v1/caches/default");
    const auto counter_delta = [&](const char* field) {
      return sum_json_field(after, field) - sum_json_field(before, field);
    };
    const auto followers_delta = [&](const char* field) {
      return sum_json_field(without_leader(after), field) -
             sum_json_field(without_leader(before), field);
    };
    const double reads = std::max(followers_delta("hits") + followers_delta("misses"), 1.0);
    std::vector<NamedValue> values = {{"share", 100 * followers_delta("hits") / reads, "%"}};
    for (const char* field : {"messages", "invalidations"}) {
      values.push_back(
          {field, 100 * counter_delta(field) / static_cast<double>(requests), "per 100"});
    }
    const double entries = std::max(sum_json_field(after, "entries"), 1.0);
    for (const char* state : {"modified", "exclusive", "shared", "invalid"}) {
      values.push_back({state, 100 * sum_json_field(after, state) / entries, "%"});
    }
    report_.add_values(id_prefix_ + "hits_implied_125",
                       "LRU with 1,000 of 10,000 keys; reads by Zipf 1.25, and uniform writes",
                       values, verify_written_keys());
  }

  // ---- a node fails -----------------------------------------------------------------------------

  void measure_failure() {
    QueueLoadOptions options = queue_options(kRateDuringFailure);
    options.use_dedup_ids = true;
    options.lease_seconds = 1;
    const uint16_t victim = store_.leader_of_name(options.queues.front());
    options.plan.inject_fault = [&] { store_.kill_node(victim); };
    const QueueLoadResult result = run_queue_load(options);
    report_.add_values(id_prefix_ + "failure", "the leader of a queue is killed",
                       {{"gap", result.longest_pause_ms / 1e3, "s"},
                        {"lost", static_cast<double>(result.sent - result.delivered), "messages"},
                        {"duplicates", static_cast<double>(result.duplicates), "messages"}},
                       result.evidence());
    if (arguments_.smoke_test) {
      // Skip the rest in a smoke test (--smallest), which does not wait for leader balancing after
      // a restart. The workloads below do not retry, so they could fail during a leadership
      // transfer.
      return;
    }
    std::erase(ports_, QuorateStore::http_port_of(victim));
    measure_queues("failure_down", "queues on the other two nodes", kRateDuringFailure);
    const Time::time_point begin = Time::now();
    store_.launch_node(victim);
    http_retry({QuorateStore::http_port_of(victim)}, http_request("GET", "/readyz"));
    report_.add_values(id_prefix_ + "failure", "from the restart until the node has caught up",
                       {{"back", micros_since(begin) / 1e6, "s"}}, result.evidence());
    store_.wait_until_stable();
    ports_ = store_.http_ports();
    measure_queues("failure_after", "queues after the restart", kThreeNodeRates.queue);
  }

  void measure_queues(const std::string& name, const char* description, double offered_rate) {
    add_rows(name + "_saturated", description, run_queue(0));
    add_rows(name + "_paced", description, run_queue(offered_rate));
  }

  Report& report_;
  const Arguments& arguments_;
  const std::string id_prefix_;
  const double seconds_;
  QuorateStore store_;
  std::vector<uint16_t> ports_;  // the HTTP ports of the running nodes
  KeyLoad cache_load_{{}};
  uint32_t runs_ = 0;
};

}  // namespace

int run_services(const Arguments& arguments) {
  return run_bench(arguments,
                   "locks, queues and the cache; all nodes and the load share this machine",
                   [&](Report& report, const std::string& directory) {
                     report.print_header();
                     for (const uint32_t nodes : {1U, 3U}) {
                       if (arguments.wants("nodes" + std::to_string(nodes)) &&
                           (!arguments.smoke_test || nodes == 3)) {
                         ServicesBench(report, arguments, directory, nodes).run();
                       }
                     }
                   });
}

}  // namespace quorate::bench
