// SPDX-License-Identifier: Apache-2.0
// bench kv: the key-value store by the Redis protocol, beside Redis itself on the same machine in
// the same run. All servers and the load share the machine's cores.
//
// Redis is one node without replicas, with appendfsync always: it promises less than one of ours
// alone, and much less than three. Each row measures both in turns and takes the best of each, for
// what disturbs a run only ever slows it down. With three nodes the load follows the slot map, as
// clients of Redis Cluster do. Such a run lasts a second or so at least, for redis-benchmark then
// tells rates each 250 ms.
#include "bench/kv.h"

#include <algorithm>
#include <cstdio>
#include <functional>
#include <memory>
#include <optional>
#include <vector>

#include "bench/bare.h"
#include "bench/etcd.h"
#include "bench/host.h"
#include "bench/peers.h"
#include "bench/puts.h"
#include "bench/sessions.h"

namespace quorate::bench {
namespace {

constexpr uint16_t kKvPorts = 17'400;
constexpr uint32_t kBatchKeys = 500;
// One group, so that a batch of keys is one command.
constexpr const char* kTag = "{bench}";

class KvBench {
 public:
  KvBench(Report& report, const Arguments& arguments, std::string directory)
      : report_(report),
        quick_(arguments.quick),
        arguments_(arguments),
        directory_(std::move(directory)) {
    const auto wants_any = [&arguments](std::initializer_list<const char*> ids) {
      return std::any_of(ids.begin(), ids.end(),
                         [&arguments](const char* id) { return arguments.wants(id); });
    };
    if (wants_any({"set50_1", "setp16_1", "put_many_x"})) {
      one_ = std::make_unique<QuorateStore>(directory_ + "/one", kKvPorts + 10, 1);
    }
    if (wants_any({"set50_3", "setp16_3", "get50_3", "getp16_3", "set1_p50_3", "etcd_put64_x",
                   "sessions_"})) {
      three_ = std::make_unique<QuorateStore>(directory_ + "/three", kKvPorts + 20, 3);
    }
  }

  void run() {
    if (one_ != nullptr) {
      one_node();
      one_.reset();
    }
    if (three_ != nullptr) {
      three_nodes();
    }
  }

 private:
  struct Title {
    const char* id;
    const char* what;
    double bar;
  };

  void one_node() {
    against_redis(*one_, {"set50_1", "SET, 50 connections, 1 node", 1.0}, set_of(50, 1, 10'000));
    against_redis(*one_, {"setp16_1", "SET, 50 connections, pipeline 16, 1 node", 1.0},
                  set_of(50, 16, 80'000));
    put_many();
  }

  void three_nodes() {
    against_redis(*three_, {"set50_3", "SET, 50 connections, 3 nodes", 0.6}, set_of(50, 1, 35'000));
    against_redis(*three_, {"setp16_3", "SET, 50 connections, pipeline 16, 3 nodes", 0.6},
                  set_of(50, 16, 200'000));
    against_redis(*three_, {"get50_3", "GET linearizable, 50 connections, 3 nodes", 1.0},
                  get_of(50, 1, 150'000));
    against_redis(*three_,
                  {"getp16_3", "GET linearizable, 50 connections, pipeline 16, 3 nodes", 1.0},
                  get_of(50, 16, 800'000));
    one_connection();
    against_etcd();
    sessions();
  }

  [[nodiscard]] uint64_t scaled(uint64_t requests) const {
    return quick_ ? requests : requests * 3;
  }

  Load set_of(uint32_t connections, uint32_t pipeline, uint64_t requests) const {
    return {connections, pipeline, scaled(requests), {"-t", "set"}};
  }
  Load get_of(uint32_t connections, uint32_t pipeline, uint64_t requests) const {
    return {connections, pipeline, scaled(requests), {"-t", "get"}};
  }

  static void keep_best(const Measured& one, Measured& best) {
    if (one.per_second > best.per_second) {
      best = one;
    }
  }

  // Begun with the first row that is measured against it.
  [[nodiscard]] bool has_redis(const char* id) {
    if (redis_ == nullptr && !find_program("redis-server").empty()) {
      redis_ = std::make_unique<RedisStore>(directory_ + "/redis", kKvPorts);
    }
    if (redis_ == nullptr) {
      std::printf("%s  skipped: redis-server is not there: apt-get install redis-server\n", id);
    }
    return redis_ != nullptr;
  }

  // The requests go to the leader of the keys, like those of a client that knows the slot map.
  void against_redis(const QuorateStore& store, const Title& title, const Load& load) {
    if (!arguments_.wants(title.id) || !has_redis(title.id)) {
      return;
    }
    Measured ours;
    Measured redis;
    for (int round = 0; round < (quick_ ? 2 : 3); ++round) {
      keep_best(run_load(*redis_, redis_->port(), load), redis);
      keep_best(run_load(store, store.leader_of(kTag), load), ours);
    }
    char note[160];
    std::snprintf(note, sizeof(note),
                  "%.0f/s against %.0f/s; p50 %.2f and %.2f ms; server CPU %.1f and %.1f us each",
                  ours.per_second, redis.per_second, ours.p50_ms, redis.p50_ms, ours.cpu_us,
                  redis.cpu_us);
    report_.add({title.id, title.what, redis.ok() ? ours.per_second / redis.per_second : 0, "x",
                 title.bar, Better::kHigher, note});
  }

  void one_connection() {
    if (!arguments_.wants("set1_p50_3") || !has_redis("set1_p50_3")) {
      return;
    }
    const std::string key = std::string(kTag) + ":__rand_int__";
    const Load load{1, 1, scaled(800), {"SET", key, std::string(100, 'x')}};
    Measured ours;
    Measured redis;
    for (int round = 0; round < (quick_ ? 2 : 3); ++round) {
      keep_best(run_load(*redis_, redis_->port(), load), redis);
      keep_best(run_load(*three_, three_->leader_of(kTag), load), ours);
    }
    char note[120];
    std::snprintf(note, sizeof(note), "p50 %.3f against %.3f ms, p99 %.3f against %.3f ms",
                  ours.p50_ms, redis.p50_ms, ours.p99_ms, redis.p99_ms);
    report_.add({"set1_p50_3", "SET, one connection, 3 nodes, p50",
                 redis.ok() && redis.p50_ms > 0 ? ours.p50_ms / redis.p50_ms : 99, "x", 2,
                 Better::kLower, note});
  }

  void put_many() {
    if (!arguments_.wants("put_many_x")) {
      return;
    }
    const std::string key = std::string(kTag) + ":__rand_int__";
    const std::string value(100, 'x');
    const Load single{1, 1, scaled(600), {"SET", key, value}};
    Load many{1, 1, scaled(60), {"MSET"}};
    for (uint32_t n = 0; n < kBatchKeys; ++n) {
      many.words.push_back(key);
      many.words.push_back(value);
    }
    Measured one;
    Measured batch;
    for (int round = 0; round < (quick_ ? 2 : 3); ++round) {
      keep_best(run_load(*one_, one_->port(), single), one);
      keep_best(run_load(*one_, one_->port(), many), batch);
    }
    char note[120];
    std::snprintf(note, sizeof(note), "%.0f keys/s against %.0f keys/s",
                  batch.per_second * kBatchKeys, one.per_second);
    report_.add({"put_many_x", "MSET of 500 against SET, keys a second, one connection, 1 node",
                 one.ok() ? batch.per_second * kBatchKeys / one.per_second : 0, "x", 20,
                 Better::kHigher, note});
  }

  // Each in its own protocol, etcd by its HTTP gateway, ours by RESP, and both asked by the same
  // program in the same way: 64 connections with one request under way each, spread evenly over the
  // nodes, and 100,000 keys. etcd's nodes take any key; ours get those that they lead, as from a
  // client of Redis Cluster.
  void against_etcd() {
    if (!arguments_.wants("etcd_put64_x")) {
      return;
    }
    if (find_program("etcd").empty()) {
      std::printf("etcd_put64_x  skipped: etcd is not there: apt-get install etcd-server\n");
      return;
    }
    const EtcdStore etcd(directory_ + "/etcd", kKvPorts + 30);
    const std::vector<uint16_t> ports = three_->ports_by_slot();
    const uint64_t puts = scaled(45'000);
    double ours = 0;
    double theirs = 0;
    double cpu_us = 0;
    for (int round = 0; round < (quick_ ? 2 : 3); ++round) {
      theirs = std::max(theirs, etcd_puts_per_second(etcd.ports(), 64, scaled(1'500)));
      const double before = three_->cpu_seconds();
      const double rate = puts_per_second(ports, 64, puts);
      if (rate > ours) {
        ours = rate;
        cpu_us = (three_->cpu_seconds() - before) * 1e6 / static_cast<double>(puts);
      }
    }
    char note[120];
    std::snprintf(note, sizeof(note), "%.0f/s against %.0f/s; our servers' CPU %.1f us each", ours,
                  theirs, cpu_us);
    report_.add({"etcd_put64_x", "puts of 100 B from 64 clients, 3 nodes, against etcd's 3 nodes",
                 theirs > 0 ? ours / theirs : 0, "x", 10, Better::kHigher, note});
  }

  // A closed loop at full load says nothing about waiting, so the load keeps a rate: the one that
  // is stated, and, with time enough, higher ones until p99.9 is over the bar. Three writes of ten
  // requests wait for the disk, so its own tail is most of theirs, at whatever rate. The row counts
  // it, and its note tells it: of rounds in which three processes do nothing but write and sync.
  void sessions() {
    constexpr double kBarMs = 5;
    const bool wants_rates = arguments_.wants("sessions_per_s") && !quick_;
    if (!arguments_.wants("sessions_p999_ms") && !wants_rates) {
      return;
    }
    SessionLoad load;
    load.lasts = Duration::seconds(quick_ ? 4 : 10);
    load.p999_max = Duration::micros(static_cast<int64_t>(kBarMs * 1'000));
    if (wants_rates) {
      load.rates = {3'000, 4'000, 5'000, 6'000, 8'000, 10'000, 12'000, 16'000};
    }
    const std::vector<SessionResult> results = run_sessions(three_->ports_by_slot(), load);
    SessionResult none;
    none.per_second = load.rates.front();
    none.failed = 1;
    const SessionResult& stated = results.empty() ? none : results.front();
    const Latency bare = measure_bare_round(directory_, quick_ ? 1'500 : 5'000);
    const auto millis = [](const Histogram& took, uint32_t part) {
      return static_cast<double>(took.quantile(part)) / 1e6;
    };
    char note[320];
    std::snprintf(note, sizeof(note),
                  "%u/s at even distances, %u%% reads, lifetime %u s; p50 %.2f ms, p99 %.2f ms; "
                  "p99.9 of reads %.2f ms, of all less what the machine stood still %.2f ms; bare "
                  "rounds of this disk: p99 %.2f ms, p99.9 %.2f ms; %llu failed",
                  stated.per_second, load.reads_percent, load.lifetime_s,
                  millis(stated.seconds, 500'000), millis(stated.seconds, 990'000),
                  millis(stated.reads, 999'000), millis(stated.moving, 999'000), bare.p99_us / 1e3,
                  bare.p999_us / 1e3, static_cast<unsigned long long>(stated.failed));
    report_.add({"sessions_p999_ms", "10,000 sessions with a connection each, 3 nodes, p99.9",
                 millis_of(stated), "ms", kBarMs, Better::kLower, note});
    if (!wants_rates) {
      return;
    }
    double best = 0;
    std::string tried;
    for (const SessionResult& result : results) {
      best = millis_of(result) <= kBarMs ? result.per_second : best;
      std::snprintf(note, sizeof(note), "%s%u/s %.2f ms", tried.empty() ? "" : ", ",
                    result.per_second, millis_of(result));
      tried += note;
    }
    report_.add({"sessions_per_s", "the highest rate of those with p99.9 of at most 5 ms", best,
                 "/s", 3'000, Better::kHigher, tried});
  }

  static double millis_of(const SessionResult& result) {
    return result.failed > 0 ? 9'999 : static_cast<double>(result.seconds.quantile(999'000)) / 1e6;
  }

  Report& report_;
  const bool quick_;
  const Arguments& arguments_;
  const std::string directory_;
  std::unique_ptr<RedisStore> redis_;
  std::unique_ptr<QuorateStore> one_;
  std::unique_ptr<QuorateStore> three_;
};

// Redis's own tools also put the load on our servers. The rows below those do not need them.
bool has_redis_tools() {
  const bool there = !find_program("redis-benchmark").empty() && !find_program("redis-cli").empty();
  if (!there) {
    std::printf("all rows by the Redis protocol are skipped: apt-get install redis-tools\n");
  }
  return there;
}

}  // namespace

int run_kv(const Arguments& arguments) {
  return run_bench(arguments,
                   "all servers are processes with their own logs on this machine; so is the\n"
                   "load, redis-benchmark with values of 100 B; Redis syncs each write as we do",
                   [&arguments](Report& report, const std::string& directory) {
                     std::string version = output_of("redis-server --version");
                     version.resize(std::min(version.find(" sha"), version.size()));
                     report.fact("peer", version.empty() ? "none" : version);
                     report.header();
                     // The servers settle while the rows are measured that need none of them.
                     std::optional<KvBench> servers;
                     if (!arguments.only.starts_with("kv_") && has_redis_tools()) {
                       servers.emplace(report, arguments, directory);
                     }
                     const std::function<void()> pauses =
                         begin_kv_pauses(report, arguments, directory);
                     run_kv_state(report, arguments);
                     run_kv_reads(report, arguments, directory);
                     if (servers) {
                       servers->run();
                       servers.reset();
                     }
                     pauses();
                   });
}

}  // namespace quorate::bench
