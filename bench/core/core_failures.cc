// SPDX-License-Identifier: Apache-2.0
// The rows of bench core whose nodes are all processes of their own, most of them because processes
// die. The client stays outside: a gateway node that holds nothing forwards its requests, as any
// node of a larger cluster would.
#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <functional>
#include <thread>

#include "bench/common/bare.h"
#include "bench/common/peers.h"
#include "bench/core/core_bench.h"
#include "kv/commands.h"
#include "meta/commands.h"

namespace quorate::bench {

namespace {

void propose(Host& host, GroupId group, const kv::Command& verb, Duration timeout,
             state::Done done) {
  std::string body;
  kv::encode(verb, body);
  host.node->propose({group, state::ServiceId::kKv, {}, 0, body, timeout}, std::move(done));
}

}  // namespace

struct CoreBench::Outside {
  explicit Outside(HostOptions options, uint32_t members = 3) {
    options.members = members;
    const uint32_t leader = options.prefer;
    for (uint32_t n = 1; n <= members; ++n) {
      options.id = n;
      options.prefer = n == leader ? 0 : leader;
      options.priority = n == leader ? 10 : 0;
      nodes.push_back(std::make_unique<Child>(options));
    }
    options.id = 9;
    options.members = 0;
    options.known = members;
    options.places = false;
    host = std::make_unique<Host>(options);
  }

  // Makes one durable put; returns the node that answered.
  NodeId write(Duration limit) {
    bool done = false;
    NodeId answered;
    const std::string key = "single" + std::to_string(stored.size());
    propose(*host, GroupId(1), kv::Put{.key = key, .value = value}, limit,
            [&](const Status& status, std::string_view answer, const state::Origin& origin) {
              if (status.ok()) {
                require_done(status, answer);
              }
              done = true;
              answered = status.ok() ? origin.node : NodeId();
            });
    host->await("a write to end", [&] { return done; });
    if (!answered.none()) {
      stored.push_back({GroupId(1), key});
    }
    return answered;
  }
  // Tries again while there is no leader. Returns the node that answered.
  NodeId write_until_done() {
    NodeId answered;
    wait_for("a write", [&] { return !(answered = write(Duration::seconds(5))).none(); });
    return answered;
  }

  // Writes `keys` keys, 500 at a time, 32 batches in flight.
  void fill(uint32_t keys) {
    uint32_t open = 0;
    for (uint32_t next = 0; next < keys; next += 500) {
      host->await("a batch", [&open] { return open < 32; });
      put_batch(next, open);
    }
    host->await("the last batch", [&open] { return open == 0; });
  }
  void put_batch(uint32_t first, uint32_t& open) {
    std::vector<std::string> names;
    for (uint32_t i = 0; i < 500; ++i) {
      names.push_back("key" + std::to_string(first + i));
    }
    kv::PutMany many;
    for (const std::string& name : names) {
      many.items.push_back({name, value, {}});
    }
    const GroupId group(1 + (first / 500) % host->node->groups());
    stored.push_back({group, names.back()});
    ++open;
    propose(*host, group, std::move(many), Duration::seconds(60),
            [&open](const Status& status, std::string_view answer, const state::Origin&) {
              require_done(status, answer);
              --open;
            });
  }

  std::vector<std::unique_ptr<Child>> nodes;
  std::unique_ptr<Host> host;
  std::string value = std::string(100, 'v');
  std::vector<StoredKey> stored;  // each single key, and one of each batch
};

namespace {

// One put after the other, through a gateway, and how long each took.
class SteadyWriter {
 public:
  explicit SteadyWriter(Host& host) : host_(host) {}

  void go_on() {
    if (open_) {
      return;
    }
    const GroupId group(1 + writes_ % host_.node->groups());
    open_ = true;
    const Instant begun = host_.clock.now();
    propose(host_, group, kv::Put{.key = "steady", .value = "v"}, Duration::seconds(10),
            [this, begun](const Status& status, std::string_view answer, const state::Origin&) {
              require_done(status, answer);
              open_ = false;
              ++writes_;
              latency_.record(host_.clock.now() - begun);
            });
  }
  [[nodiscard]] bool is_open() const { return open_; }
  [[nodiscard]] std::string note() const {
    const auto millis = [this](uint32_t ppm) {
      return std::to_string(latency_.quantile(ppm) / 1'000'000);
    };
    return std::to_string(writes_) + " puts one by one, p50 " + millis(500'000) + " p99 " +
           millis(990'000) + " longest " + millis(1'000'000) + " ms";
  }

 private:
  Host& host_;
  bool open_ = false;
  uint64_t writes_ = 0;
  Histogram latency_;
};

// An idle cluster has no data, so this shows that it serves.
Proof write_and_read(const QuorateStore& store) {
  RedisClient(store.leader()).ask({"SET", "idle", "1"});
  return {"keys read back",
          RedisClient(store.other_than(store.leader())).ask_number({"EXISTS", "idle"}), 1};
}

void announce(Host& joining, const HostOptions& options) {
  meta::AddNode knock;
  knock.node.id = joining.node->id();
  knock.node.addresses.raft = address_of(options, options.id);
  joining.placement->propose(knock, [](const meta::Answer&) {});
}

// A voter of every group, with all that is committed as far as it knows applied.
bool holds_everything(Host& host) {
  for (uint32_t g = 1; g <= host.node->groups(); ++g) {
    const node::Group* const group = host.node->group(GroupId(g));
    if (group == nullptr) {
      return false;
    }
    const std::vector<NodeId>& voters = group->raft().config().voters;
    const bool votes = std::find(voters.begin(), voters.end(), host.node->id()) != voters.end();
    if (!votes || group->raft().leader().none() || group->applied() < group->raft().commit()) {
      return false;
    }
  }
  return true;
}

}  // namespace

// The leader is killed; the time until the first write begun after the kill is acknowledged.
void CoreBench::failover() {
  Outside cluster(fresh(1));
  Host& host = *cluster.host;
  std::vector<double> micros;
  const int kills = arguments_.sized(50, 3, 1);
  for (int i = 0; i < kills; ++i) {
    const NodeId leader = cluster.write_until_done();
    host.run_for(span(700, 300));
    Child& victim = *cluster.nodes[leader.value() - 1];
    const Instant killed = host.clock.now();
    victim.kill();
    (void)cluster.write_until_done();
    micros.push_back(static_cast<double>((host.clock.now() - killed).micros()));
    victim.start();
    host.run_for(span(800, 300));
  }
  const Latency latency = latency_of(micros);
  const std::string note = std::to_string(kills) + " kills, election 150-300 ms";
  const Proof proof = find_keys(host, cluster.stored, cluster.value);
  add({"failover_p50", "leader killed (-9), until the client's first committed write, p50",
       latency.p50_us / 1000, "ms", 450, Better::kLower, note},
      proof);
  add({"failover_p99", "the same, p99", latency.p99_us / 1000, "ms", 1000, Better::kLower, note},
      proof);
}

// Servers as they are by default: with HTTP, the Redis protocol, placement and every service. With
// the groups of a large cluster, and with those of a small one; both settle at the same time.
void CoreBench::idle() {
  const uint32_t groups = arguments_.sized(10'000, 1'000, 16);
  const QuorateStore large(arguments_, directory_ + "/idle_groups", 3,
                           {"--cluster-groups", std::to_string(groups)});
  {
    const QuorateStore small(arguments_, directory_ + "/idle", 3);
    const Proof proof = write_and_read(small);
    add({"idle_mb", "idle server of three, 12 groups, resident", small.resident_mb(), "MB", 30,
         Better::kLower, ""},
        proof);
  }
  (void)large.leader();  // once it has settled
  std::this_thread::sleep_for(std::chrono::milliseconds(arguments_.sized(10'000, 800, 0)));
  const double before = large.cpu_seconds();
  const auto begun = std::chrono::steady_clock::now();
  std::this_thread::sleep_for(std::chrono::milliseconds(arguments_.sized(10'000, 1'200, 10)));
  const std::chrono::duration<double> measured = std::chrono::steady_clock::now() - begun;
  const double used = (large.cpu_seconds() - before) / 3 / measured.count();
  const std::string note = std::to_string(groups) + " groups";
  const Proof proof = write_and_read(large);
  add({"idle_groups_cpu", "idle groups in servers of three, share of one core per node", used * 100,
       "%", 2, Better::kLower, note},
      proof);
  add({"idle_groups_mb", "the same, resident memory of the largest node", large.resident_mb(), "MB",
       100, Better::kLower, note},
      proof);
}

void CoreBench::restart() {
  const uint32_t keys = arguments_.sized(1'000'000, 100'000, 6'000);
  Outside cluster(fresh(12));
  (void)cluster.write_until_done();
  cluster.fill(keys);
  for (auto& child : cluster.nodes) {
    child->kill();
  }
  const Instant begun = cluster.host->clock.now();
  for (auto& child : cluster.nodes) {
    child->start();
  }
  const Proof proof = find_keys(*cluster.host, cluster.stored, cluster.value);
  const double seconds = static_cast<double>((cluster.host->clock.now() - begun).micros()) / 1e6;
  add({"restart_s", "all 3 nodes killed and started: until every group answers a linearizable read",
       seconds, "s", 2, Better::kLower, std::to_string(keys) + " keys of 100 B"},
      proof);
}

// A node joins a cluster of two like a server does: it is announced, gets the meta group, and then
// a replica of every group by placement. Meanwhile a client outside writes, one put at a time.
void CoreBench::catch_up() {
  const uint32_t megabytes = arguments_.sized(1024, 96, 1);
  HostOptions options = fresh(arguments_.sized(12, 12, 2));
  options.places = true;
  Outside cluster(options, 2);
  cluster.value.assign(1000, 'v');
  (void)cluster.write_until_done();
  cluster.fill(megabytes * 1000);
  options.id = 3;
  options.members = 0;
  options.known = 2;
  Host joining(options);
  const Instant begun = joining.clock.now();
  announce(joining, options);
  cluster.host->node->set_peer(NodeId(3), address_of(options, 3));  // soon it leads groups, too
  SteadyWriter writer(*cluster.host);
  std::atomic<bool> over = false;
  std::atomic<bool> has_stopped = false;
  std::thread client([&] {
    while (!over || writer.is_open()) {
      writer.go_on();
      cluster.host->run_for(Duration::millis(1));
    }
    has_stopped = true;
  });
  joining.await("the new node to hold everything", [&] { return holds_everything(joining); });
  const double seconds = static_cast<double>((joining.clock.now() - begun).micros()) / 1e6;
  over = true;
  joining.await("the last write", [&] { return has_stopped.load(); });  // it may lead that group
  client.join();
  uint64_t held = 0;
  for (const GroupId id : joining.node->group_ids()) {
    held += joining.node->group(id)->view().machine_bytes;
  }
  char note[200];
  std::snprintf(note, sizeof(note), "%.0f MB held; meanwhile %s", static_cast<double>(held) / 1e6,
                writer.note().c_str());
  const double bar = 15.0 * megabytes / 1024;
  add({"catchup_s",
       "a node joins 2 others and holds all of " + std::to_string(megabytes) +
           " MB as a voter of every group (bar: 15 s for 1,024 MB, in proportion)",
       seconds, "s", bar, Better::kLower, note},
      find_keys(joining, cluster.stored, cluster.value, {state::Consistency::kEventual, {}}));
}

}  // namespace quorate::bench
