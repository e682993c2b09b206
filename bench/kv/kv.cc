// SPDX-License-Identifier: Apache-2.0
// bench kv: the key-value store by the Redis protocol, beside Redis and etcd on the same machine in
// the same run. All servers and the load share the machine's cores. The rates of three nodes
// against Redis are in redis.cc.
#include "bench/common/benches.h"

#include <algorithm>
#include <cstdio>
#include <functional>
#include <memory>
#include <vector>

#include "bench/common/bare.h"
#include "bench/common/etcd.h"
#include "bench/common/resp_load.h"
#include "bench/kv/sessions.h"

namespace quorate::bench {
namespace {

constexpr uint32_t kBatchKeys = 500;

class KvBench {
 public:
  KvBench(Report& report, const Arguments& arguments, std::string directory)
      : report_(report), arguments_(arguments), directory_(std::move(directory)) {
    const auto wants_any = [&arguments](std::initializer_list<const char*> ids) {
      return std::any_of(ids.begin(), ids.end(),
                         [&arguments](const char* id) { return arguments.wants(id); });
    };
    if (wants_any({"set50_1", "setp16_1", "put_many_x"})) {
      one_ = std::make_unique<QuorateStore>(arguments, directory_ + "/one", 1);
    }
    if (wants_any({"set1_p50_3", "etcd_put64_x", "sessions_"})) {
      three_ = std::make_unique<QuorateStore>(arguments, directory_ + "/three", 3);
    }
  }

  void run() {
    redis_ = RedisStore::start(directory_ + "/redis");
    one_node("set50_1", "SET, 50 connections, 1 node", 1);
    one_node("setp16_1", "SET, 50 connections, pipeline 16, 1 node", 16);
    put_many();
    one_.reset();
    one_connection();
    redis_.reset();
    against_etcd();
    sessions();
    three_.reset();
  }

 private:
  void one_node(const char* id, const char* what, uint32_t pipeline) {
    if (arguments_.wants(id)) {
      Workload workload = set_workload();
      workload.pipeline = pipeline;
      add_ratio(report_, {id, what, 0, "", 1, Better::kHigher, ""},
                beside_redis(arguments_, *one_, redis_.get(), workload));
    }
  }

  void one_connection() {
    constexpr const char* kWhat = "SET, one connection, 3 nodes, p50";
    if (!arguments_.wants("set1_p50_3")) {
      return;
    }
    if (redis_ == nullptr) {
      return report_.skip("set1_p50_3", kWhat, "the peer is not in PATH");
    }
    Workload workload = set_workload();
    workload.clients = 1;
    const std::vector<Measured> both = beside_redis(arguments_, *three_, redis_.get(), workload);
    char note[120];
    std::snprintf(note, sizeof(note), "p50 %.3f against %.3f ms, p99 %.3f against %.3f ms",
                  both[0].p50_ms, both[1].p50_ms, both[0].p99_ms, both[1].p99_ms);
    report_.add(
        {"set1_p50_3", kWhat, both[0].p50_ms / both[1].p50_ms, "x", 2, Better::kLower, note},
        both[0].proof);
  }

  void put_many() {
    if (!arguments_.wants("put_many_x")) {
      return;
    }
    Workload single = set_workload();
    single.clients = 1;
    Workload many = single;
    many.words = {"MSET"};
    for (uint32_t n = 0; n < kBatchKeys; ++n) {
      many.words.insert(many.words.end(), single.words.begin() + 1, single.words.end());
    }
    const Measured one = beside_redis(arguments_, *one_, nullptr, single).front();
    const Measured batch = beside_redis(arguments_, *one_, nullptr, many).front();
    char note[120];
    std::snprintf(note, sizeof(note), "%.0f keys/s against %.0f keys/s",
                  batch.per_second * kBatchKeys, one.per_second);
    report_.add({"put_many_x", "MSET of 500 against SET, keys a second, one connection, 1 node",
                 batch.per_second * kBatchKeys / one.per_second, "x", 20, Better::kHigher, note},
                batch.proof);
  }

  // Each is reached at its leader and by its own protocol: etcd by gRPC, ours by RESP.
  void against_etcd() {
    if (!arguments_.wants("etcd_put64_x")) {
      return;
    }
    Workload workload = set_workload();
    workload.clients = 64;
    std::vector<Side> sides;
    sides.push_back(side_of(*three_, workload));
    std::unique_ptr<EtcdStore> etcd;
    if (!find_program("etcd").empty()) {
      etcd = std::make_unique<EtcdStore>(directory_ + "/etcd");
      sides.push_back(etcd_puts(*etcd, workload.clients));
    }
    add_ratio(report_,
              {"etcd_put64_x", "puts of 100 B from 64 clients, 3 nodes, against etcd's 3 by gRPC",
               0, "", 3, Better::kHigher, ""},
              by_turns(arguments_, std::move(sides)));
  }

  // A closed loop at full load says nothing about waiting, so the load keeps a rate: the one that
  // is stated, and, with time enough, higher ones until p99.9 is over the bar. Three writes of ten
  // requests wait for the disk, so its own tail is most of theirs, at whatever rate. The row counts
  // it, and its note tells it: of rounds in which three processes do nothing but write and sync.
  void sessions() {
    constexpr double kBarMs = 5;
    const bool wants_rates =
        arguments_.wants("sessions_per_s") && arguments_.sized(true, false, true);
    if (!arguments_.wants("sessions_p999_ms") && !wants_rates) {
      return;
    }
    SessionLoad load;
    load.lasts = Duration::millis(arguments_.sized(10'000, 4'000, 100));
    load.p999_max = Duration::micros(static_cast<int64_t>(kBarMs * 1'000));
    if (arguments_.smallest) {
      load.sessions = 50;
      load.rates = {200};
    } else if (wants_rates) {
      load.rates = {3'000, 4'000, 5'000, 6'000, 8'000, 10'000, 12'000, 16'000};
    }
    const std::vector<SessionResult> results = run_sessions(three_->leader(), load);
    const Proof proof = find_sessions(three_->leader(), load);
    const SessionResult& stated = results.front();
    const Latency bare = measure_bare_round(directory_, arguments_.sized(5'000, 1'500, 5));
    char note[320];
    std::snprintf(note, sizeof(note),
                  "%u/s at even distances, %u%% reads, lifetime %u s; p50 %.2f ms, p99 %.2f ms; "
                  "p99.9 of reads %.2f ms, of all less what the machine stood still %.2f ms; bare "
                  "rounds of this disk: p99 %.2f ms, p99.9 %.2f ms",
                  stated.per_second, load.reads_percent, load.lifetime_s,
                  millis_at(stated.seconds, 500'000), millis_at(stated.seconds, 990'000),
                  millis_at(stated.reads, 999'000), millis_at(stated.moving, 999'000),
                  bare.p99_us / 1e3, bare.p999_us / 1e3);
    report_.add({"sessions_p999_ms", "10,000 sessions with a connection each, 3 nodes, p99.9",
                 millis_at(stated.seconds, 999'000), "ms", kBarMs, Better::kLower, note},
                proof);
    if (!wants_rates) {
      return;
    }
    double best = 0;
    std::string attempted;
    for (const SessionResult& result : results) {
      best = millis_at(result.seconds, 999'000) <= kBarMs ? result.per_second : best;
      std::snprintf(note, sizeof(note), "%s%u/s %.2f ms", attempted.empty() ? "" : ", ",
                    result.per_second, millis_at(result.seconds, 999'000));
      attempted += note;
    }
    report_.add({"sessions_per_s", "the highest rate of those with p99.9 of at most 5 ms", best,
                 "/s", 3'000, Better::kHigher, attempted},
                proof);
  }

  Report& report_;
  const Arguments& arguments_;
  const std::string directory_;
  std::unique_ptr<RedisStore> redis_;
  std::unique_ptr<QuorateStore> one_;
  std::unique_ptr<QuorateStore> three_;
};

}  // namespace

int run_kv(const Arguments& arguments) {
  return run_bench(arguments,
                   "all servers are processes with their own logs on this machine; so is the\n"
                   "load, with values of 100 B; Redis syncs each write as we do",
                   [&arguments](Report& report, const std::string& directory) {
                     report.fact("redis", RedisStore::version());
                     report.fact("etcd", EtcdStore::version());
                     report.header();
                     // The servers settle while the rows are measured that need none of them.
                     KvBench servers(report, arguments, directory);
                     const std::function<void()> pauses =
                         begin_kv_pauses(report, arguments, directory);
                     run_kv_state(report, arguments);
                     run_kv_reads(report, arguments, directory);
                     servers.run();
                     pauses();
                   });
}

}  // namespace quorate::bench
