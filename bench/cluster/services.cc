// SPDX-License-Identifier: Apache-2.0
// bench services: measures locks, queues and the cache over HTTP, on 1 to 9 nodes. The workloads
// are those published for another system, called "B" in docs/originals.md. Clients connect to any
// node, as they would behind a load balancer.
//
// Each service is first saturated to measure its maximum throughput. Its latency is then measured
// at the rate that B has published, but at no more than half of that maximum, because the latency
// of a saturated closed loop only reflects the number of clients.
#include <algorithm>
#include <cmath>
#include <map>
#include <string>
#include <vector>

#include "bench/common/benches.h"
#include "bench/common/cache_load.h"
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
constexpr OfferedRates kOfferedToOne = {2'500, 4'000, 15'000};
constexpr OfferedRates kOfferedToThree = {1'200, 6'500, 8'000};
constexpr double kOfferedDuringFailure = 4'200;

// Replays the requests of the cache load on two ideal caches for each follower. A write removes its
// key from the first, and updates the second in place.
class IdealCaches {
 public:
  struct Counts {
    double reads = 0;
    double invalidating_hits = 0;
    double updating_hits = 0;
  };

  void read(uint16_t follower, size_t key) {
    ++counts.reads;
    counts.invalidating_hits += invalidating_[follower].read(key) ? 1 : 0;
    counts.updating_hits += updating_[follower].read(key) ? 1 : 0;
  }
  void write(size_t key) {
    for (auto& [follower, cache] : invalidating_) {
      cache.invalidate(key);
    }
  }

  Counts counts;

 private:
  std::map<uint16_t, IdealLru> invalidating_;
  std::map<uint16_t, IdealLru> updating_;
};

class ServicesBench {
 public:
  ServicesBench(Report& report, const Arguments& arguments, const std::string& directory,
                uint32_t nodes)
      : report_(report),
        arguments_(arguments),
        id_("nodes" + std::to_string(nodes) + "_"),
        seconds_(arguments.sized(15.0, 2, 0.03)),
        store_(arguments, directory + "/" + std::to_string(nodes), nodes),
        ports_(store_.http_ports()) {
    RedisClient client(store_.leader());
    client.ask({"CACHE.SET", "default", "ENTRIES", std::to_string(kCacheLines), "EVICTION", "lru"});
    client.ask_many(arguments.sized(kCachedKeys, kCachedKeys, 10), [](uint64_t key) {
      return Words{"SET", "key-" + std::to_string(key), std::string(kPaddingBytes, '.')};
    });
  }

  void run() {
    const size_t nodes = ports_.size();
    if (nodes <= 3 && wants("stage")) {
      measure_stages();
    }
    if (wants("saturated") || wants("paced")) {
      measure_services(nodes == 1 ? kOfferedToOne : kOfferedToThree);
    }
    if (nodes == 3 && wants("hits")) {
      measure_hits();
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
    std::function<WorkloadEvidence()> prove;
    std::vector<NamedValue> details = {};

    [[nodiscard]] double rate() const { return static_cast<double>(operations) / seconds; }
  };

  [[nodiscard]] bool wants(const char* name) const { return arguments_.wants(id_ + name); }

  // A smoke test (--smallest) is too short to find the maximum rate.
  [[nodiscard]] double paced_rate(double published, double maximum) const {
    return arguments_.smallest ? published : std::min(published, maximum / 2);
  }

  void measure_services(const OfferedRates& rates) {
    measure_service("locks", "100 clients, 50 locks, 60 % shared", rates.locks,
                    &ServicesBench::locks);
    measure_service("cache", "200 clients, 10,000 keys, 80 % reads", rates.cache,
                    &ServicesBench::cache);
    measure_service("queue", "50 producers, 100 consumers, 10 queues, 1 KB", rates.queue,
                    &ServicesBench::queue);
  }

  void measure_service(const std::string& name, const char* what, double published,
                       LoadMeasurement (ServicesBench::*load)(double)) {
    const double maximum = measure("saturated_" + name, what, [&] { return (this->*load)(0); });
    if (ports_.size() <= 3 && wants("paced")) {
      measure("paced_" + name, what, [&] { return (this->*load)(paced_rate(published, maximum)); });
    }
  }

  // Reports the load, and returns its rate.
  double measure(const std::string& name, const char* what,
                 const std::function<LoadMeasurement()>& load) {
    store_.wait_until_idle();
    const UsageMeter meter(store_);
    const double cpu = store_.cpu_seconds();
    const std::vector<double> cpu_of_each = store_.cpu_seconds_of_each();
    LoadMeasurement loaded = load();
    const double busiest_us = store_.busiest_cpu_seconds(cpu_of_each) * 1e6;
    loaded.details.push_back(
        {"busiest", busiest_us / static_cast<double>(loaded.operations), "us"});
    loaded.details.push_back({"per_cpu",
                              static_cast<double>(loaded.operations) / (store_.cpu_seconds() - cpu),
                              "/cpu-s"});
    std::ranges::copy(meter.read(), std::back_inserter(loaded.details));
    add(name, what, loaded);
    return loaded.rate();
  }

  void add(const std::string& name, const char* what, const LoadMeasurement& loaded) {
    std::vector<NamedValue> values = {{"rate", loaded.rate(), "/s"},
                                      {"mean", mean_millis(loaded.latency), "ms"}};
    std::ranges::copy(loaded.details, std::back_inserter(values));
    report_.add_values(id_ + name, what, values, loaded.prove());
  }

  // ---- the loads; a rate of zero saturates the service ------------------------------------------

  LoadMeasurement locks(double per_second) {
    const auto grants = [this] { return json_number(store_.get("/v1/locks:stats"), "grants"); };
    const uint64_t before = grants();
    const LockLoadResult result = run_lock_load({.protocol = LockProtocol::kHttp,
                                                 .ports = ports_,
                                                 .seconds = seconds_,
                                                 .per_second = per_second,
                                                 .name = "run" + std::to_string(++runs_)});
    const auto prove = [=] {
      return WorkloadEvidence("grants that the cluster has counted",
                              std::min(grants() - before, result.grants), result.grants);
    };
    return {result.operations,
            result.seconds,
            result.acquire,
            prove,
            {{"p50", millis_at(result.acquire, 500'000), "ms"},
             {"p90", millis_at(result.acquire, 900'000), "ms"},
             {"p99", millis_at(result.acquire, 990'000), "ms"}}};
  }

  QueueLoadOptions queue_options(double per_second) {
    return {.wire = [] { return http_wire(1'024); },
            .name = "run" + std::to_string(++runs_),
            .ports = ports_,
            .per_second = per_second,
            .seconds = seconds_};
  }

  // For a fixed-rate run, the queues are filled in advance, so that the dequeue latency does not
  // include time spent waiting for a message. At saturation, a consume carries the last ack.
  LoadMeasurement queue(double per_second) {
    QueueLoadOptions options = queue_options(per_second);
    if (per_second > 0) {
      options.stock = 500;
    } else {
      options.wire = [] { return combined_http_wire(1'024); };
      options.store = &store_;
    }
    const QueueLoadResult result = run_queue_load(options);
    LoadMeasurement loaded{result.settled - options.stock, result.seconds, result.enqueue,
                           [result] { return result.proof(); }};
    if (options.stock > 0) {
      loaded.details.push_back({"dequeue", mean_millis(result.dequeue), "ms"});
    }
    return loaded;
  }

  LoadMeasurement cache(double per_second) {
    cache_.begin(kReadsPercent);
    // A smoke test (--smallest) runs a fixed number of requests instead of a fixed time, because
    // find_written() needs at least one write to verify.
    const RunLength length = arguments_.smallest ? RunLength{200, HUGE_VAL, per_second}
                                                 : RunLength{UINT64_MAX, seconds_, per_second};
    const LoadRunResult ran = run_closed_loop(ports_, kCacheClients, length, cache_);
    return {ran.operations,
            ran.seconds,
            ran.took,
            [this] { return cache_.find_written(ports_); },
            {{"read", mean_millis(cache_.reads), "ms"}}};
  }

  // ---- one client -------------------------------------------------------------------------------

  // Times requests that involve more and more layers of the server, from HTTP alone to a replicated
  // write. The differences between their latencies, and between clusters of one and three nodes,
  // show the cost of each layer.
  void measure_stages() {
    const uint64_t requests = arguments_.sized(5'000, 500, 5);
    const auto time = [&](const char* name, uint16_t port,
                          const std::function<std::string(const std::string& number)>& make) {
      uint64_t number = 0;
      HttpLoadGenerator client(1, [&](size_t) { return make(std::to_string(number++)); });
      const LoadRunResult ran =
          run_closed_loop({QuorateStore::http_of(port)}, 1, {requests}, client);
      report_.add_values(id_ + "stage", "one client, mean", {{name, mean_millis(ran.took), "ms"}},
                         {"responses with status 200", ran.operations, requests});
    };
    const uint16_t follower = store_.other_than(store_.leader());
    time("http", follower, [](const std::string&) { return http_request("GET", "/healthz"); });
    time("miss", follower,
         [](const std::string& number) { return http_request("GET", "/cache/key-" + number); });
    time("hit", follower, [](const std::string&) { return http_request("GET", "/cache/key-0"); });
    time("lock", store_.leader_of_name("0"), [](const std::string& number) {
      return http_request("POST", "/v1/locks/stage" + number + "/acquire",
                          R"({"lease":"10m","owner":")" + number + "\"}");
    });
    time("enqueue", store_.leader_of_name("stage"), [](const std::string&) {
      return http_request("POST", "/queue/produce/stage", std::string(1'024, 'x'));
    });
  }

  // ---- hit rates --------------------------------------------------------------------------------

  [[nodiscard]] static double sum_of(const std::string& region, const std::string& field) {
    double sum = 0;
    const std::string name = "\"" + field + "\":";
    for (size_t at = region.find(name); at != std::string::npos; at = region.find(name, at + 1)) {
      sum += std::atof(&region[at + name.size()]);
    }
    return sum;
  }

  void measure_hits() {
    const uint16_t leader = QuorateStore::http_of(store_.leader());
    cache_.on_request = [this, leader](size_t client, size_t key, bool is_read) {
      const uint16_t port = ports_[client % ports_.size()];
      if (!is_read) {
        ideal_.write(key);
      } else if (port != leader) {
        ideal_.read(port, key);
      }
    };
    for (const int skew : {0, 50, 80, 99, 120, 140, 160}) {
      if (!arguments_.smallest || skew == 99) {
        cache_.set_skews(skew / 100.0, skew / 100.0);
        measure_hit_rate("hits_mixed_" + std::to_string(skew), kReadsPercent);
        measure_hit_rate("hits_reads_" + std::to_string(skew), 100);
      }
    }
    // B does not name its key distribution. Its hit rate needs popular reads, and with only one
    // invalidation for 20 writes, its writes cannot have gone to the same keys.
    cache_.set_skews(1.25, 0);
    measure_hit_rate("hits_implied_125", kReadsPercent);
    cache_.on_request = nullptr;
  }

  // Measures the cache hit rate on followers. Reads at a key's leader count as neither hits nor
  // misses. "counted" relates the sum of both to the reads that were sent to followers.
  void measure_hit_rate(const std::string& name, uint64_t reads_percent) {
    const uint64_t requests = arguments_.sized(200'000, 15'000, 200);
    cache_.begin(reads_percent);
    run_closed_loop(ports_, kCacheClients, {requests}, cache_);  // warms up the caches
    ideal_.counts = {};
    const std::string before = store_.get("/v1/caches/default");
    run_closed_loop(ports_, kCacheClients, {requests}, cache_);
    const std::string after = store_.get("/v1/caches/default");
    const auto growth = [&](const char* field) {
      return sum_of(after, field) - sum_of(before, field);
    };
    const double percent = 100 / std::max(ideal_.counts.reads, 1.0);
    std::vector<NamedValue> values = {
        {"share", growth("hits") * percent, "%"},
        {"ideal_updating", ideal_.counts.updating_hits * percent, "%"},
        {"ideal_invalidating", ideal_.counts.invalidating_hits * percent, "%"},
        {"counted", (growth("hits") + growth("misses")) * percent, "%"}};
    if (name == "hits_implied_125") {
      for (const char* field : {"messages", "invalidations"}) {
        values.push_back({field, 100 * growth(field) / static_cast<double>(requests), "per 100"});
      }
      for (const char* state : {"modified", "exclusive", "shared", "invalid"}) {
        values.push_back(
            {state, 100 * sum_of(after, state) / std::max(sum_of(after, "entries"), 1.0), "%"});
      }
    }
    report_.add_values(id_ + name,
                       "LRU with 1,000 of 10,000 keys; the number in the ID is the Zipf skew x 100",
                       values, cache_.find_written(ports_));
  }

  // ---- a node fails -----------------------------------------------------------------------------

  void measure_failure() {
    QueueLoadOptions options = queue_options(kOfferedDuringFailure);
    options.names = true;
    options.lease_seconds = 1;
    const uint16_t victim = store_.leader_of_name(options.name + "-0");
    options.fault = [&] { store_.kill_node(victim); };
    const QueueLoadResult result = run_queue_load(options);
    report_.add_values(id_ + "failure", "the leader of a queue is killed",
                       {{"gap", result.longest_gap_ms / 1e3, "s"},
                        {"lost", static_cast<double>(result.sent - result.delivered), "messages"},
                        {"duplicates", static_cast<double>(result.doubles), "messages"}},
                       result.proof());
    if (arguments_.smallest) {
      // Skip the rest in a smoke test (--smallest), which does not wait for leader balancing after
      // a restart. The workloads below do not retry, so they could fail during a leadership
      // transfer.
      return;
    }
    std::erase(ports_, QuorateStore::http_of(victim));
    measure_queues("failure_down", "queues on the other two nodes", kOfferedDuringFailure);
    const Time::time_point begin = Time::now();
    store_.launch_node(victim);
    http_retry({QuorateStore::http_of(victim)}, http_request("GET", "/readyz"));
    report_.add_values(id_ + "failure", "from the restart until the node has caught up",
                       {{"back", micros_since(begin) / 1e6, "s"}}, result.proof());
    store_.wait_until_stable();
    ports_ = store_.http_ports();
    measure_queues("failure_after", "queues after the restart", kOfferedToThree.queue);
  }

  void measure_queues(const std::string& name, const char* what, double published) {
    const LoadMeasurement saturated = queue(0);
    add(name + "_saturated", what, saturated);
    add(name + "_paced", what, queue(paced_rate(published, saturated.rate())));
  }

  Report& report_;
  const Arguments& arguments_;
  const std::string id_;
  const double seconds_;
  QuorateStore store_;
  std::vector<uint16_t> ports_;  // the HTTP ports of the running nodes
  CacheLoad cache_{kCachedKeys};
  IdealCaches ideal_;
  uint32_t runs_ = 0;
};

}  // namespace

int run_services(const Arguments& arguments) {
  return run_bench(arguments,
                   "locks, queues and the cache; all nodes and the load share this machine",
                   [&](Report& report, const std::string& directory) {
                     report.header();
                     for (const uint32_t nodes : {1U, 3U, 5U, 7U, 9U}) {
                       if (arguments.wants("nodes" + std::to_string(nodes)) &&
                           (!arguments.smallest || nodes == 3)) {
                         ServicesBench(report, arguments, directory, nodes).run();
                       }
                     }
                   });
}

}  // namespace quorate::bench
