// SPDX-License-Identifier: Apache-2.0
// bench core: the performance of the consensus core, end to end: real nodes, their own log files,
// loopback TCP, a sync for every commit. There is one function per row of the table.
#include <stdlib.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <string_view>
#include <vector>

#include "base/hash.h"
#include "bench/common/bare.h"
#include "bench/common/benches.h"
#include "bench/core/core_bench.h"
#include "kv/api.h"
#include "kv/state.h"

namespace quorate::bench {

HostOptions CoreBench::fresh(uint32_t groups) {
  HostOptions options;
  options.groups = groups;
  options.directory = directory_ + "/cluster" + std::to_string(++clusters_);
  // The ports of the cluster before may not be free yet.
  options.port = static_cast<uint16_t>(ports_ + clusters_ % 3 * 100);
  options.is_smallest = arguments_.smallest;
  return options;
}

void CoreBench::put1() {
  const int rounds = arguments_.sized(5000, 500, 5);
  const Latency sync = measure_bare_sync(directory_, rounds);
  const Latency bare = measure_bare_round(directory_, rounds);
  Cluster cluster(fresh(1), 3);
  LoadOptions options;
  options.clients = 1;
  const LoadResult result = run_load(cluster, options, span(5000, 900));
  const Latency after = measure_bare_sync(directory_, rounds);
  const double base = (sync.p50_us + after.p50_us) / 2;
  const double p50 = static_cast<double>(result.latency.quantile(500'000)) / 1000.0;
  char text[160];
  std::snprintf(text, sizeof(text), "; fdatasync p50 %.0f p99 %.0f us; bare round %.0f us = %.2f x",
                base, sync.p99_us, bare.p50_us, base > 0 ? bare.p50_us / base : 0);
  add({"put1_p50_x", "one client, durable put, 3 nodes, p50 over the fdatasync of the run",
       p50 / base, "x", 2.4, Better::kLower, result.note() + text},
      *result.proof);
}

LoadResult CoreBench::load64(uint32_t members, uint32_t groups) {
  Cluster cluster(fresh(groups), members);
  LoadOptions options;
  options.clients = 64;
  return run_load(cluster, options, span(6000, 1200));
}

void CoreBench::put64() {
  constexpr size_t kCommandBytes = 300;  // the value, its key and what frames them
  const int rounds = arguments_.sized(2000, 300, 5);
  const Latency before = measure_bare_round(directory_, rounds, 64 * kCommandBytes);
  const LoadResult result = load64(3, 12);
  const Latency after = measure_bare_round(directory_, rounds, 64 * kCommandBytes);
  put64_ = result.per_second();
  const double mean = (before.mean_us + after.mean_us) / 2;
  char text[120];
  std::snprintf(text, sizeof(text), "; bare rounds of 64 commands, one after the other: %.0f op/s",
                mean > 0 ? 64e6 / mean : 0);
  add({"put64", "64 clients in the leader's process, 256 B, 3 nodes", result.per_second(), "op/s",
       120'000, Better::kHigher, result.note() + text},
      *result.proof);
}

void CoreBench::bulk(uint32_t members) {
  HostOptions host = fresh(4);
  host.snapshot_mb = 512;
  Cluster cluster(host, members);
  LoadOptions many;
  many.clients = arguments_.sized(16, 16, 2);
  many.batch = 500;
  many.value_bytes = 16;
  const LoadResult result = run_load(cluster, many, span(5000, 800));
  LoadOptions piped;
  piped.clients = crowd();
  piped.value_bytes = 16;
  const LoadResult pipelined = run_load(cluster, piped, span(4000, 400));
  char text[160];
  std::snprintf(text, sizeof(text), "; single puts, 4096 in flight: %.0f op/s, ",
                pipelined.per_second());
  add({members == 1 ? "bulk1" : "bulk3",
       members == 1 ? "put_many of 500, 16 B values, 1 node"
                    : "put_many of 500, 16 B values, 3 nodes",
       result.per_second(), "op/s", members == 1 ? 1.5e6 : 3e5, Better::kHigher,
       result.note() + text + pipelined.note()},
      *result.proof);
}

void CoreBench::lease_reads() {
  HostOptions host_options = fresh(12);
  host_options.waits_for_spares = false;  // what is measured writes nothing
  Cluster cluster(host_options, 3);
  Host& host = cluster.host();
  std::vector<std::string> keys;
  size_t stored = 0;
  kv::Api api(*host.node);
  while (keys.size() < arguments_.sized(10'000U, 10'000, 100)) {
    keys.push_back("key" + std::to_string(100'000'000 + keys.size()));
    api.write(kv::Put{.key = keys.back(), .value = std::string(256, 'v')}, {},
              [&stored](const Result<kv::Written>& written, const state::Origin&) {
                require(written.ok(), written.status().to_string());
                ++stored;
              });
  }
  host.await("the keys to be stored", [&] { return stored == keys.size(); });
  const Instant end = host.clock.now() + span(3000, 500);
  const Instant begun = host.clock.now();
  uint64_t reads = 0;
  uint64_t found = 0;
  uint64_t refused = 0;
  // Reads go in slices of a millisecond, so that the node's loop keeps its lease alive in between.
  while (host.clock.now() < end || reads == refused) {
    for (int i = 0; i < 2000; ++i) {
      const std::string& key = keys[reads++ % keys.size()];
      const state::LocalRead here =
          host.node->read_here(host.node->group_of_slot(slot_of(key)), state::ServiceId::kKv, {});
      const auto* state = state::typed<kv::State>(here.machine);
      if (state == nullptr) {
        ++refused;
        continue;
      }
      found += state->get({}, key, here.now).found() ? 1 : 0;
    }
    host.loop.turn();
  }
  const double seconds = static_cast<double>((host.clock.now() - begun).micros()) / 1e6;
  char text[120];
  std::snprintf(text, sizeof(text), "lease not at hand %.2f %%",
                100.0 * static_cast<double>(refused) / static_cast<double>(reads));
  add({"lease_reads", "linearizable gets by lease, in the leader's process, slot lookup included",
       static_cast<double>(reads - refused) / seconds, "op/s", 3'000'000, Better::kHigher, text},
      {"reads that found their key", found, reads - refused});
}

void CoreBench::scale() {
  // In a quick run the figure of the row before serves as the base.
  const double three = arguments_.quick && put64_ > 0 ? put64_ : load64(3, 12).per_second();
  const LoadResult five = load64(5, 12);
  const LoadResult seven = load64(7, 12);
  add({"scale5", "put64 with 5 nodes against 3 nodes", five.per_second() / three, "x", 0.55,
       Better::kHigher, five.note()},
      *five.proof);
  add({"scale7", "put64 with 7 nodes against 3 nodes", seven.per_second() / three, "x", 0.4,
       Better::kHigher, seven.note()},
      *seven.proof);
}

CoreBench::Spread CoreBench::spread_over(uint32_t groups) {
  HostOptions host = fresh(groups);
  host.waits_for_spares = !arguments_.quick;
  Cluster cluster(host, 3);
  LoadOptions options;
  options.clients = crowd();
  options.value_bytes = 128;
  options.by_slot = false;
  Spread spread;
  spread.few = run_load(cluster, options, span(6000, 1500));
  options.clients *= 4;
  spread.many = run_load(cluster, options, span(6000, 1000));
  return spread;
}

void CoreBench::many_groups() {
  const Spread base = spread_over(arguments_.sized(48, 48, 4));
  const Spread wide = spread_over(crowd());
  const auto report = [this](const char* id, const char* what, const LoadResult& of_48,
                             const LoadResult& of_4096) {
    const double few = of_48.per_second();
    const double many = of_4096.per_second();
    char text[120];
    std::snprintf(text, sizeof(text), "48: %.0f op/s, 4096: %.0f op/s; ", few, many);
    add({id, what, few / many, "x", 2, Better::kLower, text + of_4096.note()}, *of_4096.proof);
  };
  report("groups4096_x",
         "4096 clients, 128 B: throughput of 48 groups over that of 4096, with a command each",
         base.few, wide.few);
  report("groups4096_busy_x", "the same with 16384 clients: four commands for each of 4096 groups",
         base.many, wide.many);
}

namespace {

// One function, and the ids of the rows that it measures.
struct Part {
  std::vector<std::string_view> ids;
  void (CoreBench::*run)();

  [[nodiscard]] bool is_wanted(const Arguments& arguments) const {
    return std::ranges::any_of(ids, [&](std::string_view id) { return arguments.wants(id); });
  }
};

const std::vector<Part>& parts() {
  static const std::vector<Part> all = {
      {{"put1_p50_x"}, &CoreBench::put1},
      {{"put64"}, &CoreBench::put64},
      {{"bulk3"}, &CoreBench::bulk3},
      {{"bulk1"}, &CoreBench::bulk1},
      {{"lease_reads"}, &CoreBench::lease_reads},
      {{"scale5", "scale7"}, &CoreBench::scale},
      {{"failover_p50", "failover_p99"}, &CoreBench::failover},
      {{"groups4096_x", "groups4096_busy_x"}, &CoreBench::many_groups},
      {{"restart_s"}, &CoreBench::restart},
      {{"catchup_s"}, &CoreBench::catch_up},
      {{"idle_groups_cpu", "idle_groups_mb", "idle_mb"}, &CoreBench::idle},
  };
  return all;
}

// False, and says what there is, if there is no such row.
bool check_only(const Arguments& arguments) {
  std::string known;
  for (const Part& part : parts()) {
    if (part.is_wanted(arguments)) {
      return true;
    }
    for (const std::string_view id : part.ids) {
      known.append(" ").append(id);
    }
  }
  std::fprintf(stderr, "bench core: there is no row %s; the rows are:%s\n", arguments.only.c_str(),
               known.c_str());
  return false;
}

}  // namespace

int run_core(const Arguments& arguments) {
  if (!check_only(arguments)) {
    return 2;
  }
  return run_bench(arguments,
                   "nodes are processes with their own logs, over loopback TCP; the load runs\n"
                   "in the leader's process unless a row says otherwise",
                   [&arguments](Report& report, const std::string& directory) {
                     const Latency sync =
                         measure_bare_sync(directory, arguments.sized(3000, 600, 5));
                     report.fact("fdatasync_p50_us", std::to_string(sync.p50_us));
                     report.fact("fdatasync_p99_us", std::to_string(sync.p99_us));
                     report.header();
                     CoreBench bench(report, arguments, directory);
                     for (const Part& part : parts()) {
                       if (part.is_wanted(arguments)) {
                         (bench.*part.run)();
                       }
                     }
                   });
}

}  // namespace quorate::bench
