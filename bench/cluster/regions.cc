// SPDX-License-Identifier: Apache-2.0
// bench regions: three nodes that are connected through a relay which delays their traffic, to
// simulate a round-trip time R between regions.
//
// For R above 70 ms, each measurement has a target value that is computed from R. Up to 70 ms there
// are no targets; docs/reports/originals.md compares those results with the published ones of
// another system. Traffic between a client and its node is not delayed.
#include <algorithm>
#include <atomic>
#include <thread>

#include "base/format.h"
#include "base/prng.h"
#include "bench/common/benches.h"
#include "bench/common/http.h"
#include "bench/common/lock_load.h"
#include "bench/common/peers.h"
#include "bench/common/report.h"
#include "bench/common/resp_load.h"

namespace quorate::bench {
namespace {

using std::chrono::milliseconds;

// Starts a three-node cluster with the given round-trip time between nodes, and measures it.
class MultiRegionBench {
 public:
  MultiRegionBench(Report& report, const Arguments& arguments, const std::string& directory,
                   uint32_t round_trip, Words flags)
      : report_(report),
        arguments_(arguments),
        round_trip_ms_(round_trip),
        proxy_(milliseconds(round_trip)),
        store_(arguments, directory + "/" + std::to_string(report.rows().size()), 3,
               std::move(flags), &proxy_) {
    RedisClient(store_.leader()).call({"SET", "key", "value"});
  }

  void measure_writes_and_failover() {
    measure_latency(millis_row("write", "SET at the leader", HUGE_VAL), store_.leader(),
                    {"SET", "key", "value"});
    RespWorkload workload = set_workload();
    workload.clients = arguments_.by_mode(256, 256, 4);
    ComparedServer server = prepare_server(store_, workload);
    const LoadRunResult result =
        run_closed_loop({store_.leader()}, workload.clients,
                        {.seconds = arguments_.by_mode(5.0, 1, 0.01)}, *server.generator);
    add_row({"rate", "SET of 256 clients", result.per_second(), "/s", HUGE_VAL,
             BetterDirection::kHigher, ""},
            server.verify(result.operations));
    measure_failover(HUGE_VAL);
  }

  void measure_with_defaults() {
    const uint16_t leader = store_.leader();
    measure_latency(millis_row("write", "SET at the leader", 1.15 * round_trip_ms_ + 3), leader,
                    {"SET", "key", "value"});
    measure_latency(millis_row("write_other", "SET at another node", 2.3 * round_trip_ms_ + 3),
                    store_.other_port(leader), {"SET", "key", "value"});
    measure_latency(millis_row("read", "GET at the leader", 2.2 * round_trip_ms_), leader,
                    {"GET", "key"});
    measure_lock_renewal();
    measure_deadlocks();
    measure_election_rate();
    measure_failover(0.5 + 0.008 * round_trip_ms_);
  }

  void measure_with_preset() {
    const uint16_t follower_port = store_.other_port(store_.leader());
    const double one_round_trip = 1.15 * round_trip_ms_ + 3;
    measure_latency(millis_row("preset_read", "GET at the leader", 2), store_.leader(),
                    {"GET", "key"});
    measure_latency(millis_row("preset_read_other", "GET at another node", one_round_trip),
                    follower_port, {"GET", "key"});
    measure_latency(millis_row("preset_follower", "READ FOLLOWER at another node", one_round_trip),
                    follower_port, {"READ", "FOLLOWER", "GET", "key"});
    measure_local_reads("preset_bounded", follower_port, {"READ", "BOUNDED", "1000", "GET", "key"});
    measure_local_reads("preset_cache", follower_port, {"CACHE.GET", "default", "key"});
  }

  void measure_rebuild() {
    const uint64_t keys = arguments_.by_mode(2'000, 300, 5);
    std::string value(100'000, 0);  // random bytes, so that the store cannot compress them
    Prng prng(1);
    std::ranges::generate(value, [&prng] { return static_cast<char>(prng.below(256)); });
    const uint16_t leader = store_.leader();
    RedisClient loader(leader);
    for (uint64_t key = 0; key < keys; ++key) {
      loader.send(encode_command({"SET", "bulk" + std::to_string(key), value}));
    }
    for (uint64_t key = 0; key < keys; ++key) {
      loader.read_response();
    }
    store_.wait_until_idle();
    const uint16_t lost_port = store_.other_port(leader);
    store_.destroy_node(lost_port);
    std::atomic<bool> is_rebuilt = false;
    uint64_t written = 0;
    std::thread writer([&] { written = write_steadily(leader, value, is_rebuilt); });
    const Time::time_point started_at = Time::now();
    store_.launch_node(lost_port);
    http_retry({QuorateStore::http_port_of(lost_port)}, http_request("GET", "/readyz"));
    const double seconds = micros_since(started_at) / 1e6;
    is_rebuilt = true;
    writer.join();
    const uint64_t found = RedisClient(lost_port).call_pipelined(
        keys,
        [](uint64_t key) {
          return Words{"READ", "EVENTUAL", "STRLEN", "bulk" + std::to_string(key)};
        },
        ":100000");
    add_row({"rebuild", str_format("an empty node gets {} MB, under 3 MB/s of writes", keys / 10),
             seconds, "s", 3 + 0.1 * round_trip_ms_, BetterDirection::kLower,
             str_format("{} MB were written", written / 10)},
            {"values at the new node", found, keys});
  }

 private:
  static ReportRow millis_row(const char* id, const char* description, double target) {
    return {id, description, 0, "ms", target, BetterDirection::kLower, ""};
  }

  void add_row(ReportRow row, const WorkloadEvidence& evidence) {
    const std::string round_trip = std::to_string(static_cast<int>(round_trip_ms_));
    row.id = "r" + round_trip + "_" + row.id;
    row.description = str_format("R = {} ms: {}", round_trip, row.description);
    report_.add(std::move(row), evidence);
  }

  // Measures the median latency. The first request is not timed, because it may wake an idle group.
  void measure_latency(ReportRow row, uint16_t port, const Words& words) {
    RedisClient client(port);
    client.call(words);
    std::vector<double> millis(arguments_.by_mode(15, 5, 1));
    for (double& sample : millis) {
      const Time::time_point started_at = Time::now();
      client.call(words);
      sample = micros_since(started_at) / 1e3;
    }
    row.value = median(millis);
    add_row(std::move(row),
            {"values read back", client.call({"GET", "key"}) == encode_bulk("value") ? 1u : 0u, 1});
  }

  // Measures the percentage of reads that the node at `port` serves locally, that is, in less than
  // half a round trip. A read is due every 20 ms. Reads that would have been due during a slow read
  // also count as slow, to avoid coordinated omission.
  void measure_local_reads(const char* id, uint16_t port, const Words& words) {
    constexpr double kGapMillis = 20;
    RedisClient client(port);
    for (int warmup = 0; warmup < 3; ++warmup) {
      client.call(words);
    }
    const uint64_t reads = arguments_.by_mode(200, 50, 1);
    uint64_t found = 0;
    double local = 0;
    double slow = 0;
    for (uint64_t read = 0; read < reads; ++read) {
      const Time::time_point started_at = Time::now();
      if (client.call(words) == encode_bulk("value")) {
        ++found;
      }
      const double millis = micros_since(started_at) / 1e3;
      if (millis < round_trip_ms_ / 2) {
        local += 1;
      } else {
        slow += 1 + millis / kGapMillis;
      }
      std::this_thread::sleep_for(std::chrono::duration<double, std::milli>(kGapMillis));
    }
    add_row({id, str_format("{} {} at another node, served locally", words[0], words[1]),
             100 * local / (local + slow), "%", 90, BetterDirection::kHigher, ""},
            {"values read", found, reads});
  }

  void measure_lock_renewal() {
    const uint64_t attempts = arguments_.by_mode(10, 3, 1);
    uint64_t renewed = 0;
    uint64_t alive = 0;
    for (const uint16_t port : store_.ports()) {
      RedisClient client(port);
      const std::string owner = "owner" + std::to_string(port);
      client.call({"LOCK.OPEN", owner, "LEASE", "60000"});
      for (uint64_t attempt = 0; attempt < attempts; ++attempt) {
        if (client.try_call({"LOCK.RENEW", owner})[0] != '-') {
          ++renewed;
        }
      }
      if (!client.call({"LOCK.OWNER", owner}).starts_with("$-1")) {
        ++alive;
      }
    }
    add_row({"renewals", "renewals of locks that succeed, at all nodes",
             100 * static_cast<double>(renewed) / static_cast<double>(3 * attempts), "%", 100,
             BetterDirection::kHigher, ""},
            {"lock owners still alive", alive, 3});
  }

  void measure_deadlocks() {
    const uint64_t runs = arguments_.by_mode(6, 2, 1);
    uint64_t found = 0;
    double longest_ms = 0;
    for (uint64_t run = 1; run <= runs; ++run) {
      const auto millis = time_deadlock(store_.ports(), run, std::to_string(run));
      if (millis.has_value()) {
        ++found;
      }
      longest_ms = std::max(longest_ms, millis.value_or(0));
    }
    add_row({"deadlock", "longest time to resolve a deadlock across two lock domains",
             longest_ms / 1e3, "s", 1 + 0.01 * round_trip_ms_, BetterDirection::kLower, ""},
            {"deadlocks resolved", found, runs});
  }

  // Returns the sum of the Raft terms of all groups, and the number of groups. Each election
  // increments a term, so the growth of the sum is the number of elections.
  [[nodiscard]] std::pair<double, uint64_t> sum_terms_and_groups() const {
    const std::string status = store_.http_get("/cluster/status");
    const std::string_view name = "\"term\":";
    std::pair<double, uint64_t> sums;
    for (size_t at = status.find(name); at != std::string::npos; at = status.find(name, at + 1)) {
      sums = {sums.first + std::atof(&status[at + name.size()]), sums.second + 1};
    }
    return sums;
  }

  void measure_election_rate() {
    const double minutes = arguments_.by_mode(1.0, 0.1, 0.001);
    const auto [before, groups] = sum_terms_and_groups();
    proxy_.set_delayed_ppm(5'000);
    std::this_thread::sleep_for(std::chrono::duration<double>(minutes * 60));
    proxy_.set_delayed_ppm(0);
    const auto [after, groups_after] = sum_terms_and_groups();
    add_row({"elections", "elections while 0.5 % of the packets are delayed by two round trips",
             (after - before) / minutes, "/min", 1, BetterDirection::kLower,
             "idle groups keep sending heartbeats"},
            {"groups reported afterwards", groups_after, groups});
  }

  void measure_failover(double target) {
    std::vector<double> seconds(arguments_.by_mode(arguments_.runs, 1, 1));
    uint64_t written = 0;
    for (double& sample : seconds) {
      const uint16_t leader = store_.leader();
      RedisClient client(store_.other_port(leader));
      client.call({"SET", "key", "value"});
      const Time::time_point started_at = Time::now();
      store_.kill_node(leader);
      wait_for("a write", [&] {
        return RedisClient(store_.other_port(leader)).try_call({"SET", "key", "value"}) ==
               "+OK\r\n";
      });
      sample = micros_since(started_at) / 1e6;
      store_.start_node(leader);
      if (RedisClient(leader).call({"GET", "key"}) == encode_bulk("value")) {
        ++written;
      }
    }
    add_row({"failover", "leader killed: time until a write succeeds", median(seconds), "s", target,
             BetterDirection::kLower, "median"},
            {"values read back", written, seconds.size()});
  }

  // Sends 30 SETs per second, pipelined, until another thread sets `stop`. Then waits for all
  // responses, and returns the number of SETs.
  static uint64_t write_steadily(uint16_t port, const std::string& value,
                                 const std::atomic<bool>& stop) {
    RedisClient client(port);
    uint64_t sent = 0;
    for (Time::time_point due = Time::now(); !stop; due += std::chrono::microseconds(33'333)) {
      std::this_thread::sleep_until(due);
      client.send(encode_command({"SET", "steady" + std::to_string(sent++ % 100), value}));
    }
    for (uint64_t received = 0; received < sent; ++received) {
      client.read_response();
    }
    return sent;
  }

  Report& report_;
  const Arguments& arguments_;
  const double round_trip_ms_;  // the round-trip time between nodes, in milliseconds
  LatencyProxy proxy_;
  QuorateStore store_;
};

void measure_regions(Report& report, const Arguments& arguments, const std::string& directory) {
  const auto wants = [&](uint32_t round_trip, const char* row) {
    return arguments.wants("r" + std::to_string(round_trip) + "_" + row);
  };
  for (const uint32_t round_trip : {2U, 30U, 70U}) {
    if (wants(round_trip, "") &&
        (!arguments.quick || !arguments.only_ids.empty() || round_trip == 30)) {
      MultiRegionBench(report, arguments, directory, round_trip, {}).measure_writes_and_failover();
    }
  }
  using RoundTripTimes = std::vector<uint32_t>;
  for (const uint32_t round_trip :
       arguments.by_mode(RoundTripTimes{150, 300}, RoundTripTimes{100}, RoundTripTimes{6})) {
    if (wants(round_trip, "write")) {
      MultiRegionBench(report, arguments, directory, round_trip, {"--consensus-quiet-after", "0s"})
          .measure_with_defaults();
    }
    if (wants(round_trip, "preset")) {
      MultiRegionBench(report, arguments, directory, round_trip, {"--consensus-preset", "global"})
          .measure_with_preset();
    }
    // Configure frequent snapshots. The rebuilt node then receives most of its data as a snapshot,
    // as it would in a cluster that has run for a long time.
    if (wants(round_trip, "rebuild")) {
      MultiRegionBench(report, arguments, directory, round_trip,
                       {"--storage-snapshot-state-percent", "1"})
          .measure_rebuild();
    }
  }
}

}  // namespace

int run_regions(const Arguments& arguments) {
  return run_bench(arguments, "three nodes on this machine, with delays between them",
                   [&](Report& report, const std::string& directory) {
                     report.print_header();
                     measure_regions(report, arguments, directory);
                   });
}

}  // namespace quorate::bench
