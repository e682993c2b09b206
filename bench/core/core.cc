// SPDX-License-Identifier: Apache-2.0
// bench core: end-to-end performance of the consensus core, with real nodes, separate log files,
// loopback TCP and a sync for every commit.
#include <stdlib.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <functional>
#include <string>
#include <string_view>
#include <thread>
#include <vector>

#include "base/format.h"
#include "base/hash.h"
#include "bench/common/bare.h"
#include "bench/common/benches.h"
#include "bench/common/link.h"
#include "bench/common/load.h"
#include "bench/common/peers.h"
#include "bench/common/report.h"
#include "kv/client/api.h"
#include "kv/machine/state.h"
#include "kv/verbs/commands.h"
#include "meta/commands.h"

namespace quorate::bench {

// The measurements of this bench. Each starts its own cluster in its own directory, so that they do
// not disturb each other and can be run alone.
class CoreBench {
 public:
  CoreBench(Report& report, const Arguments& arguments, std::string directory)
      : report_(report), arguments_(arguments), directory_(std::move(directory)) {}

  void measure_put_1_client();
  void measure_put_64_clients();
  void measure_bulk_1_node() { measure_bulk(1); }
  void measure_bulk_3_nodes() { measure_bulk(3); }
  void measure_lease_reads();
  void measure_scaling();
  void measure_failover();
  void measure_many_groups();
  void measure_restart();
  void measure_catch_up();
  void measure_idle();

 private:
  void measure_bulk(uint32_t members);
  [[nodiscard]] HostOptions new_cluster_options(uint32_t groups);
  [[nodiscard]] Duration duration_by_mode(int64_t full_ms, int64_t quick_ms) const {
    return Duration::millis(arguments_.by_mode(full_ms, quick_ms, 10));
  }
  [[nodiscard]] LoadResult run_64_clients(uint32_t members, uint32_t groups);
  // Three nodes as child processes, and a gateway in this process that forwards all requests.
  struct GatewayCluster;
  struct ResultsByGroupCount {
    LoadResult few_clients;   // the result with 4,096 clients
    LoadResult many_clients;  // the result with 16,384 clients
  };
  [[nodiscard]] ResultsByGroupCount run_with_groups(uint32_t groups);
  void add(ReportRow row, const WorkloadEvidence& evidence) {
    report_.add(std::move(row), evidence);
  }
  [[nodiscard]] uint32_t clients_or_groups_max() const {
    return arguments_.by_mode(4'096U, 4'096, 16);
  }

  Report& report_;
  const Arguments& arguments_;
  const uint16_t base_port_ = reserve_ports();
  const std::string directory_;
  int cluster_count_ = 0;
  double put64_rate_ = 0;  // result of measure_put_64_clients(), if it has run
};

// In the following measurements every cluster member runs as a child process, mainly so that the
// bench can kill members. The client sends its requests through a gateway: a node in this process
// that has no replicas and forwards each request to the leader.

namespace {

void propose(InProcessHost& host, GroupId group, const kv::Command& command, Duration timeout,
             state::Done done) {
  std::string body;
  kv::encode(command, body);
  host.node->propose({group, state::ServiceId::kKv, {}, 0, body, timeout}, std::move(done));
}

}  // namespace

struct CoreBench::GatewayCluster {
  explicit GatewayCluster(HostOptions options, uint32_t members = 3) {
    options.members = members;
    const uint32_t leader = options.preferred_leader;
    for (uint32_t n = 1; n <= members; ++n) {
      options.id = n;
      options.preferred_leader = n == leader ? 0 : leader;
      options.priority = n == leader ? 10 : 0;
      nodes.push_back(std::make_unique<NodeProcess>(options));
    }
    options.id = 9;
    options.members = 0;
    options.seed_nodes = members;
    options.runs_placement = false;
    host = std::make_unique<InProcessHost>(options);
  }

  // Makes one durable put. Returns the id of the node that responded, or an empty id on failure.
  NodeId write(Duration limit) {
    bool done = false;
    NodeId responder;
    const std::string key = "single" + std::to_string(written_keys.size());
    propose(
        *host, GroupId(1), kv::Put{.key = key, .value = value}, limit,
        [&](const Status& status, std::string_view response, const state::AnswerOrigin& origin) {
          if (status.ok()) {
            require_write_ok(status, response);
          }
          done = true;
          responder = status.ok() ? origin.node : NodeId();
        });
    host->wait_until_or_fail("a write to complete", [&] { return done; });
    if (!responder.none()) {
      written_keys.push_back({GroupId(1), key});
    }
    return responder;
  }
  // Repeats write() until it succeeds, for example after an election. Returns the node that
  // responded.
  NodeId write_until_done() {
    NodeId responder;
    wait_for("a write", [&] { return !(responder = write(Duration::seconds(5))).none(); });
    return responder;
  }

  // Writes `keys` keys, 500 at a time, 32 batches in flight.
  void fill(uint32_t keys) {
    uint32_t in_flight = 0;
    for (uint32_t next = 0; next < keys; next += 500) {
      host->wait_until_or_fail("a batch", [&in_flight] { return in_flight < 32; });
      put_batch(next, in_flight);
    }
    host->wait_until_or_fail("the last batch", [&in_flight] { return in_flight == 0; });
  }
  void put_batch(uint32_t first, uint32_t& in_flight) {
    std::vector<std::string> names;
    for (uint32_t i = 0; i < 500; ++i) {
      names.push_back("key" + std::to_string(first + i));
    }
    kv::PutMany many;
    for (const std::string& name : names) {
      many.items.push_back({name, value, {}});
    }
    const GroupId group(1 + (first / 500) % host->node->groups());
    written_keys.push_back({group, names.back()});
    ++in_flight;
    propose(
        *host, group, std::move(many), Duration::seconds(60),
        [&in_flight](const Status& status, std::string_view response, const state::AnswerOrigin&) {
          require_write_ok(status, response);
          --in_flight;
        });
  }

  std::vector<std::unique_ptr<NodeProcess>> nodes;
  std::unique_ptr<InProcessHost> host;
  std::string value = std::string(100, 'v');
  // Keys to read back: all from write(), and one of each batch.
  std::vector<StoredKey> written_keys;
};

namespace {

// Sends one put at a time through a node that has no replicas (gateway), and records the latencies.
class SteadyWriter {
 public:
  explicit SteadyWriter(InProcessHost& host) : host_(host) {}

  void write_next() {
    if (in_flight_) {
      return;
    }
    const GroupId group(1 + writes_ % host_.node->groups());
    in_flight_ = true;
    const Instant started_at = host_.clock.now();
    propose(host_, group, kv::Put{.key = "steady", .value = "v"}, Duration::seconds(10),
            [this, started_at](const Status& status, std::string_view response,
                               const state::AnswerOrigin&) {
              require_write_ok(status, response);
              in_flight_ = false;
              ++writes_;
              latency_.record(host_.clock.now() - started_at);
            });
  }
  [[nodiscard]] bool is_in_flight() const { return in_flight_; }
  [[nodiscard]] std::string summary() const {
    const auto millis = [this](uint32_t ppm) {
      return std::to_string(latency_.quantile(ppm) / 1'000'000);
    };
    return str_format("{} puts one by one, p50 {} p99 {} longest {} ms", writes_, millis(500'000),
                      millis(990'000), millis(1'000'000));
  }

 private:
  InProcessHost& host_;
  bool in_flight_ = false;
  uint64_t writes_ = 0;
  Histogram latency_;
};

// Writes a key and reads it from another node. Every reported result needs a WorkloadEvidence that
// the cluster worked. An idle cluster has no workload data to read back, so this write serves as
// the proof.
WorkloadEvidence write_and_read(const QuorateStore& store) {
  RedisClient(store.leader()).call({"SET", "idle", "1"});
  return {"keys read back",
          RedisClient(store.other_port(store.leader())).call_for_number({"EXISTS", "idle"}), 1};
}

void request_join(InProcessHost& joining, const HostOptions& options) {
  meta::AddNode add_node;
  add_node.node.id = joining.node->id();
  add_node.node.addresses.raft = address_of(options, options.id);
  joining.placement->propose(add_node, [](const meta::Answer&) {});
}

// Returns true if the node has caught up in every data group: the node is a voter, knows the
// group's leader, and has applied all entries up to its commit index.
bool has_caught_up(InProcessHost& host) {
  for (uint32_t g = 1; g <= host.node->groups(); ++g) {
    const node::Group* const group = host.node->group(GroupId(g));
    if (group == nullptr) {
      return false;
    }
    const std::vector<NodeId>& voters = group->raft().config().voters;
    const bool is_voter = std::ranges::contains(voters, host.node->id());
    if (!is_voter || group->raft().leader().none() || group->applied() < group->raft().commit()) {
      return false;
    }
  }
  return true;
}

}  // namespace

// Measures the time from killing the leader until the first later write is acknowledged.
void CoreBench::measure_failover() {
  GatewayCluster cluster(new_cluster_options(1));
  InProcessHost& host = *cluster.host;
  std::vector<double> micros;
  const int kills = arguments_.by_mode(50, 3, 1);
  for (int i = 0; i < kills; ++i) {
    const NodeId leader = cluster.write_until_done();
    host.run_for(duration_by_mode(700, 300));
    NodeProcess& victim = *cluster.nodes[leader.value() - 1];
    const Instant killed_at = host.clock.now();
    victim.kill();
    (void)cluster.write_until_done();
    micros.push_back(static_cast<double>((host.clock.now() - killed_at).micros()));
    victim.start();
    host.run_for(duration_by_mode(800, 300));
  }
  const LatencyPercentiles latency = percentiles_of(micros);
  const std::string note = str_format("{} kills, election 150-300 ms", kills);
  const WorkloadEvidence evidence = verify_keys(host, cluster.written_keys, cluster.value);
  add({"failover_p50", "leader killed (-9), until the client's first committed write, p50",
       latency.p50_us / 1000, "ms", 450, BetterDirection::kLower, note},
      evidence);
  add({"failover_p99", "failover, p99", latency.p99_us / 1000, "ms", 1000, BetterDirection::kLower,
       note},
      evidence);
}

// Measures idle servers with default settings (HTTP, RESP, placement and all services), once with
// many groups and once with few. The large cluster finishes starting while the small one is
// measured.
void CoreBench::measure_idle() {
  const uint32_t groups = arguments_.by_mode(10'000, 1'000, 16);
  const QuorateStore large(arguments_, directory_ + "/idle_groups", 3,
                           {"--cluster-groups", std::to_string(groups)});
  {
    const QuorateStore small(arguments_, directory_ + "/idle", 3);
    const WorkloadEvidence evidence = write_and_read(small);
    add({"idle_mb", "resident memory of an idle node, 3 nodes, 12 groups", small.resident_mb(),
         "MB", 30, BetterDirection::kLower, ""},
        evidence);
  }
  (void)large.leader();  // waits until the cluster has started and balanced its leaders
  std::this_thread::sleep_for(std::chrono::milliseconds(arguments_.by_mode(10'000, 800, 0)));
  const double before = large.cpu_seconds();
  const auto started_at = std::chrono::steady_clock::now();
  std::this_thread::sleep_for(std::chrono::milliseconds(arguments_.by_mode(10'000, 1'200, 10)));
  const std::chrono::duration<double> elapsed = std::chrono::steady_clock::now() - started_at;
  const double cores_per_node = (large.cpu_seconds() - before) / 3 / elapsed.count();
  const std::string note = str_format("{} groups", groups);
  const WorkloadEvidence evidence = write_and_read(large);
  add({"idle_groups_cpu", "idle groups on 3 nodes, share of one core per node",
       cores_per_node * 100, "%", 2, BetterDirection::kLower, note},
      evidence);
  add({"idle_groups_mb", "idle groups, highest RSS of any node", large.resident_mb(), "MB", 100,
       BetterDirection::kLower, note},
      evidence);
}

void CoreBench::measure_restart() {
  const uint32_t keys = arguments_.by_mode(1'000'000, 100'000, 6'000);
  GatewayCluster cluster(new_cluster_options(12));
  (void)cluster.write_until_done();
  cluster.fill(keys);
  for (auto& child : cluster.nodes) {
    child->kill();
  }
  const Instant started_at = cluster.host->clock.now();
  for (auto& child : cluster.nodes) {
    child->start();
  }
  const WorkloadEvidence evidence = verify_keys(*cluster.host, cluster.written_keys, cluster.value);
  const double seconds =
      static_cast<double>((cluster.host->clock.now() - started_at).micros()) / 1e6;
  add({"restart_s", "restart of all 3 killed nodes, until every group serves a linearizable read",
       seconds, "s", 2, BetterDirection::kLower, str_format("{} keys of 100 B", keys)},
      evidence);
}

// Measures how long a new node needs to catch up. It joins a cluster of two as a real server does:
// it announces itself, receives the meta group (the cluster's metadata), and is then assigned a
// replica of every group. Meanwhile a client writes one put at a time.
void CoreBench::measure_catch_up() {
  const uint32_t megabytes = arguments_.by_mode(1024, 96, 1);
  HostOptions options = new_cluster_options(arguments_.by_mode(12, 12, 2));
  options.runs_placement = true;
  GatewayCluster cluster(options, 2);
  cluster.value.assign(1000, 'v');
  (void)cluster.write_until_done();
  cluster.fill(megabytes * 1000);
  options.id = 3;
  options.members = 0;
  options.seed_nodes = 2;
  InProcessHost joining(options);
  const Instant started_at = joining.clock.now();
  request_join(joining, options);
  // The client's node (the gateway) forwards requests to the leaders, so it must know the new node.
  cluster.host->node->set_peer(NodeId(3), address_of(options, 3));
  SteadyWriter writer(*cluster.host);
  std::atomic<bool> stop = false;
  std::atomic<bool> has_stopped = false;
  std::thread client([&] {
    while (!stop || writer.is_in_flight()) {
      writer.write_next();
      cluster.host->run_for(Duration::millis(1));
    }
    has_stopped = true;
  });
  joining.wait_until_or_fail("the new node to catch up", [&] { return has_caught_up(joining); });
  const double seconds = static_cast<double>((joining.clock.now() - started_at).micros()) / 1e6;
  stop = true;
  // Keep running the new node's event loop, because the client's last write may need this node.
  joining.wait_until_or_fail("the last write", [&] { return has_stopped.load(); });
  client.join();
  uint64_t stored_bytes = 0;
  for (const GroupId id : joining.node->group_ids()) {
    stored_bytes += joining.node->group(id)->view().machine_bytes;
  }
  char note[200];
  std::snprintf(note, sizeof(note), "%.0f MB held; client: %s",
                static_cast<double>(stored_bytes) / 1e6, writer.summary().c_str());
  const double target = 15.0 * megabytes / 1024;
  add({"catchup_s",
       str_format("time for a third node to join and replicate {} MB as a voter of every group "
                  "(target: 15 s per 1,024 MB)",
                  megabytes),
       seconds, "s", target, BetterDirection::kLower, note},
      verify_keys(joining, cluster.written_keys, cluster.value,
                  {state::Consistency::kEventual, {}}));
}

HostOptions CoreBench::new_cluster_options(uint32_t groups) {
  HostOptions options;
  options.groups = groups;
  options.directory = directory_ + "/cluster" + std::to_string(++cluster_count_);
  // Rotate through three port ranges, because the previous cluster's ports may not be free yet.
  options.port = static_cast<uint16_t>(base_port_ + cluster_count_ % 3 * 100);
  options.is_smoke_test = arguments_.smoke_test;
  return options;
}

void CoreBench::measure_put_1_client() {
  const int rounds = arguments_.by_mode(5000, 500, 5);
  const LatencyPercentiles sync = measure_bare_sync(directory_, rounds);
  const LatencyPercentiles bare_replication = measure_bare_replication(directory_, rounds);
  LeaderHostedCluster cluster(new_cluster_options(1), 3);
  LoadOptions options;
  options.clients = 1;
  const LoadResult result = run_load(cluster, options, duration_by_mode(5000, 900));
  const LatencyPercentiles sync_after = measure_bare_sync(directory_, rounds);
  const double sync_p50_us = (sync.p50_us + sync_after.p50_us) / 2;
  const double p50 = static_cast<double>(result.latency.quantile(500'000)) / 1000.0;
  char text[160];
  std::snprintf(text, sizeof(text),
                "; fdatasync p50 %.0f p99 %.0f us; baseline quorum write %.0f us = %.2f syncs",
                sync_p50_us, sync.p99_us, bare_replication.p50_us,
                sync_p50_us > 0 ? bare_replication.p50_us / sync_p50_us : 0);
  add({"put1_p50_x", "one client, durable put, 3 nodes, p50 as a multiple of fdatasync p50",
       p50 / sync_p50_us, "x", 2.4, BetterDirection::kLower, result.summary() + text},
      *result.evidence);
}

LoadResult CoreBench::run_64_clients(uint32_t members, uint32_t groups) {
  LeaderHostedCluster cluster(new_cluster_options(groups), members);
  LoadOptions options;
  options.clients = 64;
  return run_load(cluster, options, duration_by_mode(6000, 1200));
}

void CoreBench::measure_put_64_clients() {
  constexpr size_t kCommandBytes = 300;  // value, key and framing
  const int rounds = arguments_.by_mode(2000, 300, 5);
  const LatencyPercentiles before =
      measure_bare_replication(directory_, rounds, 64 * kCommandBytes);
  const LoadResult result = run_64_clients(3, 12);
  const LatencyPercentiles after = measure_bare_replication(directory_, rounds, 64 * kCommandBytes);
  put64_rate_ = result.per_second();
  const double mean = (before.mean_us + after.mean_us) / 2;
  char text[120];
  std::snprintf(text, sizeof(text),
                "; baseline (sequential quorum writes of 64 commands): %.0f op/s",
                mean > 0 ? 64e6 / mean : 0);
  add({"put64", "64 clients in the leader's process, 256 B, 3 nodes", result.per_second(), "op/s",
       120'000, BetterDirection::kHigher, result.summary() + text},
      *result.evidence);
}

void CoreBench::measure_bulk(uint32_t members) {
  HostOptions host = new_cluster_options(4);
  host.snapshot_mb = 512;
  LeaderHostedCluster cluster(host, members);
  LoadOptions batch_options;
  batch_options.clients = arguments_.by_mode(16, 16, 2);
  batch_options.batch = 500;
  batch_options.value_bytes = 16;
  const LoadResult result = run_load(cluster, batch_options, duration_by_mode(5000, 800));
  LoadOptions pipelined_options;
  pipelined_options.clients = clients_or_groups_max();
  pipelined_options.value_bytes = 16;
  const LoadResult pipelined = run_load(cluster, pipelined_options, duration_by_mode(4000, 400));
  char text[160];
  std::snprintf(text, sizeof(text), "; single puts, 4096 in flight: %.0f op/s, ",
                pipelined.per_second());
  add({members == 1 ? "bulk1" : "bulk3",
       members == 1 ? "put_many of 500, 16 B values, 1 node"
                    : "put_many of 500, 16 B values, 3 nodes",
       result.per_second(), "op/s", members == 1 ? 1.5e6 : 3e5, BetterDirection::kHigher,
       result.summary() + text + pipelined.summary()},
      *result.evidence);
}

void CoreBench::measure_lease_reads() {
  HostOptions host_options = new_cluster_options(12);
  // Only reads are measured, so the disk does not matter.
  host_options.waits_for_spare_segments = false;
  LeaderHostedCluster cluster(host_options, 3);
  InProcessHost& host = cluster.host();
  std::vector<std::string> keys;
  size_t stored = 0;
  kv::Api api(*host.node);
  while (keys.size() < arguments_.by_mode(10'000U, 10'000, 100)) {
    keys.push_back("key" + std::to_string(100'000'000 + keys.size()));
    api.write(kv::Put{.key = keys.back(), .value = std::string(256, 'v')}, {},
              [&stored](const Result<kv::PutResult>& written, const state::AnswerOrigin&) {
                require(written.ok(), written.status().to_string());
                ++stored;
              });
  }
  host.wait_until_or_fail("the keys to be stored", [&] { return stored == keys.size(); });
  const Instant end = host.clock.now() + duration_by_mode(3000, 500);
  const Instant started_at = host.clock.now();
  uint64_t reads = 0;
  uint64_t found = 0;
  uint64_t reads_without_lease = 0;
  // Read in bursts of about a millisecond, so that the node's event loop can renew the leader lease
  // in between.
  while (host.clock.now() < end || reads == reads_without_lease) {
    for (int i = 0; i < 2000; ++i) {
      const std::string& key = keys[reads++ % keys.size()];
      const state::LocalReadView view =
          host.node->read_local(host.node->group_of_slot(slot_of(key)), state::ServiceId::kKv, {});
      const auto* state = state::machine_cast<kv::State>(view.machine);
      if (state == nullptr) {
        ++reads_without_lease;
        continue;
      }
      if (state->get({}, key, view.now).found()) {
        ++found;
      }
    }
    host.loop.turn();
  }
  const double seconds = static_cast<double>((host.clock.now() - started_at).micros()) / 1e6;
  char text[120];
  std::snprintf(text, sizeof(text), "%.2f %% of the reads found no valid lease",
                100.0 * static_cast<double>(reads_without_lease) / static_cast<double>(reads));
  add({"lease_reads", "linearizable lease reads in the leader's process, including slot lookup",
       static_cast<double>(reads - reads_without_lease) / seconds, "op/s", 3'000'000,
       BetterDirection::kHigher, text},
      {"reads that found their key", found, reads - reads_without_lease});
}

void CoreBench::measure_scaling() {
  // With --quick, reuse the three-node throughput from measure_put_64_clients() instead of
  // measuring it again.
  const double rate_3_nodes =
      arguments_.quick && put64_rate_ > 0 ? put64_rate_ : run_64_clients(3, 12).per_second();
  const LoadResult result_5_nodes = run_64_clients(5, 12);
  const LoadResult result_7_nodes = run_64_clients(7, 12);
  add({"scale5", "put64 throughput, 5 nodes with 5 replicas / 3 nodes",
       result_5_nodes.per_second() / rate_3_nodes, "x", 0.55, BetterDirection::kHigher,
       result_5_nodes.summary()},
      *result_5_nodes.evidence);
  add({"scale7", "put64 throughput, 7 nodes with 7 replicas / 3 nodes",
       result_7_nodes.per_second() / rate_3_nodes, "x", 0.4, BetterDirection::kHigher,
       result_7_nodes.summary()},
      *result_7_nodes.evidence);
}

CoreBench::ResultsByGroupCount CoreBench::run_with_groups(uint32_t groups) {
  HostOptions host = new_cluster_options(groups);
  host.waits_for_spare_segments = !arguments_.quick;
  LeaderHostedCluster cluster(host, 3);
  LoadOptions options;
  options.clients = clients_or_groups_max();
  options.value_bytes = 128;
  options.route_by_slot = false;
  ResultsByGroupCount results;
  results.few_clients = run_load(cluster, options, duration_by_mode(6000, 1500));
  options.clients *= 4;
  results.many_clients = run_load(cluster, options, duration_by_mode(6000, 1000));
  return results;
}

void CoreBench::measure_many_groups() {
  const ResultsByGroupCount few_group_results = run_with_groups(arguments_.by_mode(48, 48, 4));
  const ResultsByGroupCount many_group_results = run_with_groups(clients_or_groups_max());
  const auto report = [this](const char* id, const char* description,
                             const LoadResult& with_48_groups, const LoadResult& with_4096_groups) {
    const double few_groups_rate = with_48_groups.per_second();
    const double many_groups_rate = with_4096_groups.per_second();
    char text[120];
    std::snprintf(text, sizeof(text), "48 groups: %.0f op/s, 4096 groups: %.0f op/s; ",
                  few_groups_rate, many_groups_rate);
    add({id, description, few_groups_rate / many_groups_rate, "x", 2, BetterDirection::kLower,
         text + with_4096_groups.summary()},
        *with_4096_groups.evidence);
  };
  report("groups4096_x",
         "4096 clients, 128 B: throughput with 48 groups divided by that with 4096 groups",
         few_group_results.few_clients, many_group_results.few_clients);
  report("groups4096_busy_x", "16384 clients: throughput ratio of 48 groups to 4096 groups",
         few_group_results.many_clients, many_group_results.many_clients);
}

namespace {

// One measurement function, and the ids of the report rows that it produces.
struct BenchSection {
  std::vector<std::string_view> ids;
  void (CoreBench::*run)();

  [[nodiscard]] bool is_wanted(const Arguments& arguments) const {
    return std::ranges::any_of(ids, [&](std::string_view id) { return arguments.wants(id); });
  }
};

const std::vector<BenchSection>& sections() {
  static const std::vector<BenchSection> all_sections = {
      {{"put1_p50_x"}, &CoreBench::measure_put_1_client},
      {{"put64"}, &CoreBench::measure_put_64_clients},
      {{"bulk3"}, &CoreBench::measure_bulk_3_nodes},
      {{"bulk1"}, &CoreBench::measure_bulk_1_node},
      {{"lease_reads"}, &CoreBench::measure_lease_reads},
      {{"scale5", "scale7"}, &CoreBench::measure_scaling},
      {{"failover_p50", "failover_p99"}, &CoreBench::measure_failover},
      {{"groups4096_x", "groups4096_busy_x"}, &CoreBench::measure_many_groups},
      {{"restart_s"}, &CoreBench::measure_restart},
      {{"catchup_s"}, &CoreBench::measure_catch_up},
      {{"idle_groups_cpu", "idle_groups_mb", "idle_mb"}, &CoreBench::measure_idle},
  };
  return all_sections;
}

// If --only matches no row, lists the rows and returns false.
bool check_id_filter(const Arguments& arguments) {
  std::string known_ids;
  for (const BenchSection& section : sections()) {
    if (section.is_wanted(arguments)) {
      return true;
    }
    for (const std::string_view id : section.ids) {
      known_ids.append(" ").append(id);
    }
  }
  std::fprintf(stderr, "bench core: unknown measurement %s; valid IDs are:%s\n",
               arguments.only_ids.c_str(), known_ids.c_str());
  return false;
}

}  // namespace

int run_core(const Arguments& arguments) {
  if (!check_id_filter(arguments)) {
    return 2;
  }
  return run_bench(arguments,
                   "nodes are processes with their own logs, over loopback TCP; the load runs\n"
                   "in the leader's process unless a row says otherwise",
                   [&arguments](Report& report, const std::string& directory) {
                     const LatencyPercentiles sync =
                         measure_bare_sync(directory, arguments.by_mode(3000, 600, 5));
                     report.add_property("fdatasync_p50_us", std::to_string(sync.p50_us));
                     report.add_property("fdatasync_p99_us", std::to_string(sync.p99_us));
                     report.print_header();
                     CoreBench bench(report, arguments, directory);
                     for (const BenchSection& section : sections()) {
                       if (section.is_wanted(arguments)) {
                         (bench.*section.run)();
                       }
                     }
                   });
}

}  // namespace quorate::bench
