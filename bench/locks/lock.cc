// SPDX-License-Identifier: Apache-2.0
// bench lock: locks over HTTP and RESP, compared with published results, with etcd's locks and with
// Redis's SET NX PX. All servers and the load share the machine's cores.
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <cstdio>
#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <tuple>
#include <vector>

#include "base/format.h"
#include "bench/common/bare.h"
#include "bench/common/benches.h"
#include "bench/common/etcd.h"
#include "bench/common/http.h"
#include "bench/common/lock_load.h"
#include "bench/common/peers.h"

namespace quorate::bench {
namespace {

constexpr uint32_t kP50 = 500'000;
constexpr uint32_t kP99 = 990'000;
// The name of the default lock domain. A domain is a namespace of locks, and its name determines
// the Raft group that stores them.
constexpr const char* kDomain = "0";

class LockBench {
 public:
  LockBench(Report& report, const Arguments& arguments, std::string directory)
      : report_(report), arguments_(arguments), directory_(std::move(directory)) {}

  void run() {
    double single_node_rate = 0;
    if (arguments_.wants("lock_1_to_3")) {
      start(1);
      single_node_rate = measure(load_options(LoadProtocol::kHttp)).first.per_second();
    }
    start(3);
    measure_100_clients(
        {"lock_http100", "over HTTP", 15'000, 15, arguments_.by_mode(300.0, 2.2, 0.05)},
        LoadProtocol::kHttp, single_node_rate);
    measure_100_clients({"lock_resp100", "by RESP", 40'000, 8, seconds()}, LoadProtocol::kResp, 0);
    measure_uncontended();
    measure_handoff();
    measure_deadlocks();
    measure_false_deadlocks();
    compare_with_redis_lock();
    compare_with_etcd();
    measure_leader_kill();
  }

 private:
  struct RowSpec {
    const char* id;
    const char* description;
    double target;
    double target_p99_ms;
    double seconds;
  };

  [[nodiscard]] double seconds() const { return arguments_.by_mode(20.0, 2.2, 0.05); }

  void start(uint32_t nodes) {
    store_.reset();
    store_ =
        std::make_unique<QuorateStore>(arguments_, directory_ + "/" + std::to_string(nodes), nodes);
    (void)store_->leader();  // waits until the cluster has started and balanced its leaders
  }
  // HTTP clients connect to all nodes, as if through a load balancer. RESP clients connect directly
  // to the leader, as Redis Cluster clients do.
  [[nodiscard]] LockLoadOptions load_options(LoadProtocol protocol) {
    LockLoadOptions options;
    options.name = "run" + std::to_string(++runs_);
    options.protocol = protocol;
    if (protocol == LoadProtocol::kHttp) {
      options.plan = loopback_plan(store_->http_ports(), seconds());
    } else {
      options.plan = loopback_plan({store_->leader_of_name(kDomain)}, seconds());
    }
    return options;
  }

  // Returns how many locks the cluster has granted. The count is replicated, so it is not lost when
  // the leader is killed.
  [[nodiscard]] uint64_t count_grants() const {
    return json_number(store_->http_get("/v1/locks:stats"), "grants");
  }
  // Runs the load, and verifies that the cluster has counted at least as many grants as the
  // clients. It may have counted more, because the response to a grant can be lost in a failure.
  std::pair<LockLoadResult, WorkloadEvidence> measure(const LockLoadOptions& options) {
    const uint64_t before = count_grants();
    const LockLoadResult result = run_lock_load(options);
    return {result,
            {"grants that the cluster has counted",
             std::min(count_grants() - before, result.grants), result.grants}};
  }

  static std::string summary_of(const LockLoadResult& result) {
    char text[240];
    std::snprintf(text, sizeof(text),
                  "p50 %.2f p99 %.2f ms; acquire p50 %.2f p99 %.2f, release p50 %.2f p99 %.2f",
                  quantile_millis(result.latency(), kP50), quantile_millis(result.latency(), kP99),
                  quantile_millis(result.acquire_latency(), kP50),
                  quantile_millis(result.acquire_latency(), kP99),
                  quantile_millis(result.release_latency(), kP50),
                  quantile_millis(result.release_latency(), kP99));
    return text;
  }

  void measure_100_clients(const RowSpec& spec, LoadProtocol protocol, double single_node_rate) {
    if (!arguments_.wants(spec.id) && single_node_rate == 0) {
      return;
    }
    LockLoadOptions options = load_options(protocol);
    options.plan.seconds = spec.seconds;
    const auto [result, evidence] = measure(options);
    const std::string id = spec.id;
    const std::string description =
        std::string("100 clients, 50 locks, 60 % shared, 3 nodes, ") + spec.description;
    report_.add({id + "_ops", description, result.per_second(), "ops/s", spec.target,
                 BetterDirection::kHigher, summary_of(result)},
                evidence);
    report_.add(
        {id + "_p99", description + ", p99", quantile_millis(result.latency(), kP99), "ms",
         spec.target_p99_ms, BetterDirection::kLower, "acquire (including the wait) and release"},
        evidence);
    if (single_node_rate > 0) {
      char note[80];
      std::snprintf(note, sizeof(note), "%.0f/s against %.0f/s", single_node_rate,
                    result.per_second());
      report_.add({"lock_1_to_3", "throughput lost from 1 node to 3 nodes, over HTTP",
                   (1 - result.per_second() / single_node_rate) * 100, "%", 40,
                   BetterDirection::kLower, note},
                  evidence);
    }
  }

  void measure_uncontended() {
    if (!arguments_.wants("lock_one")) {
      return;
    }
    LockLoadOptions options = load_options(LoadProtocol::kResp);
    options.clients = 1;
    options.resource_per_client = true;
    options.shared_percent = 0;
    options.plan.seconds = arguments_.by_mode(8.0, 1.5, 0.05);
    const int rounds = arguments_.by_mode(2'000, 400, 5);
    const LatencyPercentiles before = measure_bare_sync(directory_, rounds);
    const auto [result, evidence] = measure(options);
    const LatencyPercentiles after = measure_bare_sync(directory_, rounds);
    const double sync_ms = (before.p50_us + after.p50_us) / 2'000;
    const double acquire_ms = quantile_millis(result.acquire_latency(), kP50);
    const double release_ms = quantile_millis(result.release_latency(), kP50);
    char note[120];
    std::snprintf(note, sizeof(note), "acquire %.3f, release %.3f ms; fdatasync p50 %.3f ms",
                  acquire_ms, release_ms, sync_ms);
    report_.add(
        {"lock_one_p50_x",
         "one client, uncontended, 3 nodes, p50 of the slower of acquire and release, as a "
         "multiple of fdatasync p50",
         std::max(acquire_ms, release_ms) / sync_ms, "x", 2.5, BetterDirection::kLower, note},
        evidence);
  }

  // Measures how quickly a released lock reaches the next waiter. Four clients, spread over all
  // nodes, contend for one lock.
  void measure_handoff() {
    if (!arguments_.wants("lock_hand_over")) {
      return;
    }
    LockLoadOptions options = load_options(LoadProtocol::kResp);
    options.plan = loopback_plan(store_->ports(), seconds());
    options.clients = 4;
    options.resources = 1;
    options.shared_percent = 0;
    options.plan.seconds = arguments_.by_mode(8.0, 1.5, 0.05);
    const auto [result, evidence] = measure(options);
    char note[120];
    std::snprintf(note, sizeof(note), "p50 %.2f ms, %llu hand-overs",
                  quantile_millis(result.handoff_latency, kP50),
                  static_cast<unsigned long long>(result.handoff_latency.count()));
    report_.add(
        {"lock_hand_over_p99", "from sending a release to the next waiter's grant, p99",
         quantile_millis(result.handoff_latency, kP99), "ms", 3, BetterDirection::kLower, note},
        evidence);
  }

  void measure_deadlocks() {
    const int attempts = arguments_.by_mode(12, 12, 2);
    for (const auto& [id, description, domain] :
         {std::tuple("lock_deadlock_ms", "one group", std::string(kDomain)),
          std::tuple("lock_deadlock_wide_ms", "two groups", domain_with_other_leader())}) {
      if (!arguments_.wants(id)) {
        continue;
      }
      uint64_t resolved = 0;
      double longest_ms = 0;
      for (int attempt = 0; attempt < attempts; ++attempt) {
        const std::optional<double> elapsed_ms = time_deadlock(store_->ports(), ++runs_, domain);
        if (elapsed_ms) {
          ++resolved;
        }
        longest_ms = std::max(longest_ms, elapsed_ms.value_or(0));
      }
      report_.add(
          {id, str_format("provoked deadlocks in {}: longest time to detect one", description),
           longest_ms, "ms", 100, BetterDirection::kLower, ""},
          {"deadlocks resolved", resolved, static_cast<uint64_t>(attempts)});
    }
  }

  // Checks that the deadlock detector reports no false deadlocks. In each round, client A waits for
  // a lock that client B holds. B releases that lock, and immediately requests a lock that A holds
  // in another lock domain. A detector that reads the domains one after the other could see both
  // waits, although they never overlapped. The rounds vary how long A waits, so that B's release
  // sometimes happens just while the detector runs.
  void measure_false_deadlocks() {
    if (!arguments_.wants("lock_deadlocks_false")) {
      return;
    }
    const size_t rounds = arguments_.by_mode(20, 20, 2);
    const size_t pairs = arguments_.by_mode(50, 50, 3);
    const std::string other_domain = domain_with_other_leader();
    const std::vector<uint16_t> ports = store_->ports();
    std::deque<RedisClient> clients;
    for (size_t at = 0; at < 2 * pairs; ++at) {
      clients.emplace_back(ports[at % ports.size()]);
    }
    uint64_t false_deadlocks = 0;
    uint64_t granted = 0;
    for (size_t round = 0; round < rounds; ++round) {
      const std::string suffix = "-" + std::to_string(round) + "-";
      for (size_t pair = 0; pair < pairs; ++pair) {
        const std::string number = suffix + std::to_string(pair);
        RedisClient& a = clients[2 * pair];
        RedisClient& b = clients[2 * pair + 1];
        a.call({"LOCK.ACQUIRE", "x" + number, "EXCLUSIVE", "a" + number});
        b.call({"LOCK.ACQUIRE", "y" + number, "EXCLUSIVE", "b" + number, "DOMAIN", other_domain});
        a.send(encode_command({"LOCK.ACQUIRE", "y" + number, "EXCLUSIVE", "a" + number, "WAIT",
                               "20000", "DOMAIN", other_domain}));
      }
      usleep(static_cast<useconds_t>(500 * round));
      for (size_t pair = 0; pair < pairs; ++pair) {
        const std::string number = suffix + std::to_string(pair);
        RedisClient& b = clients[2 * pair + 1];
        b.send(
            encode_command({"LOCK.RELEASE", "y" + number, "b" + number, "DOMAIN", other_domain}));
        b.send(encode_command(
            {"LOCK.ACQUIRE", "x" + number, "EXCLUSIVE", "b" + number, "WAIT", "20000"}));
      }
      for (size_t pair = 0; pair < pairs; ++pair) {
        const std::string number = suffix + std::to_string(pair);
        RedisClient& a = clients[2 * pair];
        RedisClient& b = clients[2 * pair + 1];
        const std::string a_response = a.try_receive();
        (void)a.try_call({"LOCK.CLOSE", "a" + number});
        (void)b.try_receive();
        const std::string b_response = b.try_receive();
        if (a_response.starts_with("-DEADLOCK")) {
          ++false_deadlocks;
        }
        if (b_response.starts_with("-DEADLOCK")) {
          ++false_deadlocks;
        }
        granted += (a_response[0] == ':' ? 1 : 0) + (b_response[0] == ':' ? 1 : 0);
        (void)a.try_call({"LOCK.CLOSE", "a" + number, "DOMAIN", other_domain});
        (void)b.try_call({"LOCK.CLOSE", "b" + number});
      }
    }
    report_.add({"lock_deadlocks_false",
                 "falsely reported deadlocks among 1,000 waits across two lock domains",
                 static_cast<double>(false_deadlocks), "", 0, BetterDirection::kLower, ""},
                {"waits that have ended", granted + false_deadlocks, 2 * rounds * pairs});
  }

  // Returns a lock domain that is led by a different node than the default domain "0".
  [[nodiscard]] std::string domain_with_other_leader() const {
    const uint16_t first = store_->leader_of_name(kDomain);
    for (int domain = 1; domain < 100; ++domain) {
      if (store_->leader_of_name(std::to_string(domain)) != first) {
        return std::to_string(domain);
      }
    }
    return "1";
  }

  // Compares with the usual Redis lock, SET NX PX, on a single Redis that syncs every write. For
  // Redis only acquires are measured. For Quorate, acquires and releases each count as an
  // operation.
  void compare_with_redis_lock() {
    if (!arguments_.wants("lock_redis")) {
      return;
    }
    std::vector<Measurement> measured = {measure_lock_per_client()};
    if (const std::unique_ptr<RedisStore> redis = RedisStore::start(directory_ + "/redis")) {
      const auto prepare = [](uint16_t port) {
        return make_read_back(port, {"GET", "lock:" + kNumberPlaceholder}, encode_bulk("me"),
                              kDistinctNumbersMax);
      };
      RespWorkload workload = {
          {"SET", "lock:" + kNumberPlaceholder, "me", "NX", "PX", "600000"}, "+OK", prepare};
      workload.clients = 100;
      measured.push_back(compare_with_redis(arguments_, *redis, nullptr, workload).front());
    }
    add_ratio(report_,
              {"lock_redis_x",
               "100 clients, a lock each, throughput relative to Redis SET NX PX with fsync", 0, "",
               0.5, BetterDirection::kHigher, ""},
              measured);
  }

  // Compares with etcd's lock service. Each client has its own lock, because the two systems handle
  // waiting too differently for a fair comparison under contention.
  void compare_with_etcd() {
    if (!arguments_.wants("lock_etcd")) {
      return;
    }
    std::vector<Measurement> measured = {measure_lock_per_client()};
    if (!find_program("etcd").empty()) {
      const EtcdStore etcd(directory_ + "/etcd");
      std::vector<ComparedServer> servers;
      servers.push_back(etcd_locks(etcd, 100));
      measured.push_back(measure_alternately(arguments_, std::move(servers)).front());
    }
    add_ratio(report_,
              {"lock_etcd_x",
               "100 clients, a lock each, throughput over RESP relative to a 3-node etcd over gRPC",
               0, "", 2, BetterDirection::kHigher, ""},
              measured);
  }

  Measurement measure_lock_per_client() {
    LockLoadOptions options = load_options(LoadProtocol::kResp);
    options.resource_per_client = true;
    options.shared_percent = 0;
    options.plan.seconds = std::min(options.plan.seconds, 3.0);
    const double before = store_->cpu_seconds();
    const auto [result, evidence] = measure(options);
    return {result.per_second(), quantile_millis(result.latency(), kP50),
            quantile_millis(result.latency(), kP99),
            (store_->cpu_seconds() - before) * 1e6 / static_cast<double>(2 * result.grants),
            evidence};
  }

  void measure_leader_kill() {
    if (!arguments_.wants("lock_killed")) {
      return;
    }
    const int kills = arguments_.by_mode(10, 2, 1);
    std::optional<WorkloadEvidence> last_evidence;
    double longest_ms = 0;
    std::string gaps_note = "each:";
    for (int kill = 1; kill <= kills; ++kill) {
      LockLoadOptions options = load_options(LoadProtocol::kResp);
      options.plan = loopback_plan(store_->ports(), seconds());
      options.plan.seconds = arguments_.by_mode(5.0, 2.5, 0.1);
      // With many locks, the clients wait for the failover, and rarely for each other.
      options.resources = 400;
      options.hold_ms = 2;  // long enough to detect a second holder
      const uint16_t leader = store_->leader_of_name(kDomain);
      options.plan.inject_fault = [this, leader] { store_->kill_node(leader); };
      const auto [result, evidence] = measure(options);
      last_evidence = evidence;
      longest_ms = std::max(longest_ms, result.longest_pause_ms);
      gaps_note += " " + std::to_string(std::lround(result.longest_pause_ms));
      if (kill < kills) {
        store_->start_node(leader);
      }
    }
    report_.add({"lock_killed_gap", "leader killed under load: longest time without grants",
                 longest_ms, "ms", 1'000, BetterDirection::kLower, gaps_note + " ms"},
                *last_evidence);
  }

  Report& report_;
  const Arguments& arguments_;
  const std::string directory_;
  std::unique_ptr<QuorateStore> store_;
  uint32_t runs_ = 0;
};

}  // namespace

int run_lock(const Arguments& arguments) {
  return run_bench(arguments,
                   "the load generator and all servers, each with its own log, share this machine",
                   [&arguments](Report& report, const std::string& directory) {
                     report.add_property("redis", RedisStore::version());
                     report.add_property("etcd", EtcdStore::version());
                     report.print_header();
                     LockBench(report, arguments, directory).run();
                   });
}

}  // namespace quorate::bench
