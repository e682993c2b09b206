// SPDX-License-Identifier: Apache-2.0
#include "bench/common/load.h"

#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <filesystem>

#include "base/format.h"
#include "base/hash.h"
#include "base/prng.h"
#include "bench/common/benches.h"
#include "bench/common/report.h"
#include "kv/machine/state.h"
#include "kv/verbs/commands.h"
#include "meta/state.h"

namespace quorate::bench {
namespace {

template <class T>
T value_or_fail(Result<T> result) {
  if (!result.ok()) {
    fail("the node cannot start: " + result.status().to_string());
  }
  return std::move(result).value();
}

std::vector<std::string> arguments_of(const HostOptions& options) {
  return {"/proc/self/exe",
          "node",
          std::to_string(options.id),
          std::to_string(options.members),
          std::to_string(options.groups),
          std::to_string(options.port),
          options.directory,
          std::to_string(options.priority),
          std::to_string(options.snapshot_mb),
          options.is_smoke_test ? "smallest" : "usual",
          std::to_string(options.preferred_leader),
          options.runs_placement ? "places" : "stays"};
}

constexpr int kNodeArguments = 12;

// Keeps all leaders on one node, such as the node that generates the load. Every 200 ms, transfers
// all leaderships of this node to the preferred node.
void transfer_leaderships(InProcessHost& host, NodeId preferred) {
  for (const GroupId id : host.node->group_ids()) {
    node::Group* const group = host.node->group(id);
    if (group->is_leader()) {
      (void)group->transfer_leadership(preferred);
    }
  }
  host.loop.start(host.clock.now() + Duration::millis(200),
                  [&host, preferred] { transfer_leaderships(host, preferred); });
}

}  // namespace

std::string address_of(const HostOptions& options, uint32_t node) {
  return "127.0.0.1:" + std::to_string(options.port + node);
}

InProcessHost::InProcessHost(const HostOptions& options) : loop(os::Loop::Options()) {
  const std::string directory = options.directory + "/" + std::to_string(options.id);
  std::filesystem::create_directories(directory);
  os::Disk::Options disk_options;
  disk_options.engine = os::Disk::EngineKind::kUring;
  disk = value_or_fail(os::Disk::open(loop, directory, disk_options));
  os::Net::Options net_options;
  net_options.self = NodeId(options.id);
  net_options.cluster_id = 1;
  net_options.listen_address = address_of(options, options.id);
  net = value_or_fail(os::Net::open(loop, net_options));
  registry.add(state::ServiceId::kKv, [] { return state::make_machine_adapter<kv::State>(); });
  registry.add(state::ServiceId::kMeta, [] { return state::make_machine_adapter<meta::State>(); });
  node =
      value_or_fail(node::Node::open({clock, loop, *disk, *net, registry}, node_options(options)));
  if (options.runs_placement) {
    node::PlacementOptions placement_options;
    placement_options.advertised_addresses = {address_of(options, options.id), "", ""};
    placement = std::make_unique<node::PlacementDriver>(*node, clock, loop, placement_options);
  }
  for (uint32_t n = 1; n <= options.seed_nodes; ++n) {
    if (n != options.id && options.members == 0) {
      node->set_peer(NodeId(n), address_of(options, n));
    }
  }
}

InProcessHost::~InProcessHost() = default;

node::Options InProcessHost::node_options(const HostOptions& options) const {
  node::Options result;
  result.id = NodeId(options.id);
  for (uint32_t n = 1; n <= options.members; ++n) {
    result.initial_members.push_back({NodeId(n), address_of(options, n), "", ""});
  }
  result.groups = options.groups;
  result.replication_factor = options.members == 0 || options.runs_placement ? 3 : options.members;
  result.raft.priority = options.priority;
  result.snapshot_log_bytes = static_cast<uint64_t>(options.snapshot_mb) * 1024 * 1024;
  result.seed = options.id;
  if (options.is_smoke_test) {
    result.wal.segment_bytes = 1024 * 1024;
    result.raft.election_timeout_min = Duration::millis(1'500);
    result.raft.election_timeout_max = Duration::seconds(2);
  }
  return result;
}

void InProcessHost::run_for(Duration duration) {
  loop.start(clock.now() + duration, [this] { loop.stop(); });
  loop.run();
}

bool InProcessHost::run_until(const std::function<bool()>& condition, Duration limit) {
  const Instant end = clock.now() + limit;
  while (!condition()) {
    if (clock.now() >= end) {
      return false;
    }
    run_for(Duration::millis(1));
  }
  return true;
}

void InProcessHost::wait_until_or_fail(std::string_view description,
                                       const std::function<bool()>& condition) {
  require(run_until(condition, Duration::seconds(kTimeoutSeconds)),
          "timed out waiting for " + std::string(description));
}

bool InProcessHost::leads_all_groups() {
  // Until the cluster has been created, no node has any groups.
  bool is_leader_of_all =
      !node->bootstrapper().is_pending() && node->group_ids().size() >= node->groups();
  for (const GroupId id : node->group_ids()) {
    node::Group* const group = node->group(id);
    const std::vector<NodeId>& voters = group->raft().config().voters;
    const bool is_voter = std::ranges::contains(voters, node->id());
    if (id == meta::kMetaGroup && !is_voter) {
      continue;  // the meta group has few voters; this node is a learner and cannot lead it
    }
    is_leader_of_all =
        is_leader_of_all && group->is_leader() && group->applied() >= group->raft().last_index();
  }
  return is_leader_of_all;
}

void NodeProcess::start() { process_.emplace(arguments_of(options_), ""); }

int node_main(int argc, char** argv) {
  if (argc < kNodeArguments) {
    std::fprintf(stderr, "'bench node' is internal: only a running bench starts it\n");
    return 2;
  }
  HostOptions options;
  options.id = static_cast<uint32_t>(std::atoi(argv[2]));
  options.members = static_cast<uint32_t>(std::atoi(argv[3]));
  options.groups = static_cast<uint32_t>(std::atoi(argv[4]));
  options.port = static_cast<uint16_t>(std::atoi(argv[5]));
  options.directory = argv[6];
  options.priority = std::atoi(argv[7]);
  options.snapshot_mb = std::atoll(argv[8]);
  options.is_smoke_test = std::string(argv[9]) == "smallest";
  options.preferred_leader = static_cast<uint32_t>(std::atoi(argv[10]));
  options.runs_placement = std::string(argv[11]) == "places";
  InProcessHost host(options);
  if (options.preferred_leader != 0) {
    transfer_leaderships(host, NodeId(options.preferred_leader));
  }
  host.loop.run();
  return 0;
}

namespace {

using kv::Put;
using kv::PutMany;

class InProcessClients {
 public:
  InProcessClients(InProcessHost& host, const LoadOptions& options)
      : host_(host),
        options_(options),
        value_(options.value_bytes, 'v'),
        prng_(7),
        last_keys_(options.clients) {}

  void start() {
    for (uint32_t i = 0; i < options_.clients; ++i) {
      send(i);
    }
  }
  void set_measuring(bool on) { measuring_ = on; }
  void stop() { stopping_ = true; }
  [[nodiscard]] bool is_idle() const { return in_flight_ == 0; }
  [[nodiscard]] WorkloadEvidence verify_last_keys() const {
    std::vector<StoredKey> keys;
    for (const auto& [group, number] : last_keys_) {
      keys.push_back({group, {}});
      make_key(keys.back().key, number);
    }
    return verify_keys(host_, keys, value_);
  }

  LoadResult result;

 private:
  void send(uint32_t client) {
    state::Command command;
    command.service = state::ServiceId::kKv;
    body_.clear();
    const uint64_t first = prng_.below(options_.keys);
    if (options_.batch == 1) {
      make_key(key_, first);
      Put put;
      put.key = key_;
      put.value = value_;
      kv::encode(put, body_);
    } else {
      make_batch(first);
    }
    if (options_.route_by_slot && options_.batch == 1) {
      command.group = host_.node->group_of_slot(slot_of(key_));
    } else {
      command.group = GroupId(1 + client % host_.node->groups());
    }
    command.body = body_;
    last_keys_[client] = {command.group, first};
    ++in_flight_;
    const Instant started_at = host_.clock.now();
    host_.node->propose(command,
                        [this, client, started_at](const Status& status, std::string_view response,
                                                   const state::AnswerOrigin&) {
                          require_write_ok(status, response);
                          --in_flight_;
                          if (measuring_) {
                            result.latency.record(host_.clock.now() - started_at);
                            ++result.requests;
                            result.keys_written += options_.batch;
                          }
                          if (!stopping_) {
                            send(client);
                          }
                        });
  }

  void make_batch(uint64_t first) {
    PutMany many;
    keys_.resize(options_.batch);
    for (uint32_t i = 0; i < options_.batch; ++i) {
      make_key(keys_[i], first + i);
      many.items.push_back({keys_[i], value_, {}});
    }
    kv::encode(kv::Command(std::move(many)), body_);
  }

  // Formats the key by hand, because printf would take a noticeable share of the measured CPU time.
  static void make_key(std::string& key, uint64_t number) {
    key.assign("key000000000");
    for (size_t at = key.size(); number > 0; number /= 10) {
      key[--at] = static_cast<char>('0' + number % 10);
    }
  }

  InProcessHost& host_;
  const LoadOptions options_;
  const std::string value_;
  Prng prng_;
  std::vector<std::pair<GroupId, uint64_t>> last_keys_;  // the last key of each client
  std::string key_;
  std::string body_;
  std::vector<std::string> keys_;
  size_t in_flight_ = 0;
  bool measuring_ = false;
  bool stopping_ = false;
};

std::string rounded(double value, int digits) {
  char text[48];
  std::snprintf(text, sizeof(text), "%.*f", digits, value);
  return text;
}

}  // namespace

std::string LoadResult::summary() const {
  const auto micros = [this](uint32_t ppm) {
    return rounded(static_cast<double>(latency.quantile(ppm)) / 1000.0, 0);
  };
  const auto count = static_cast<double>(keys_written);
  return str_format("p50 {} p99 {} p99.9 {} us; cpu {} s per million; syncs {} per op",
                    micros(500'000), micros(990'000), micros(999'000),
                    rounded(cpu_seconds * 1e6 / count, 2),
                    rounded(static_cast<double>(syncs) / count, 4));
}

void require_write_ok(const Status& status, std::string_view response) {
  Reader reader(response);
  const Status outcome = status.ok() ? state::decode_status(reader) : status;
  if (!outcome.ok()) {
    fail(str_format("a request failed: {}", outcome.to_string()));
  }
}

WorkloadEvidence verify_keys(InProcessHost& host, const std::vector<StoredKey>& keys,
                             std::string_view value, state::ReadMode mode) {
  uint64_t completed = 0;
  uint64_t found = 0;
  for (const StoredKey& stored : keys) {
    kv::Get get;
    get.key = stored.key;
    std::string body;
    kv::encode(get, body);
    host.node->query(
        {stored.group, state::ServiceId::kKv, mode, body, Duration::seconds(kTimeoutSeconds)},
        [&](const Status& status, std::string_view response, const state::AnswerOrigin&) {
          require_write_ok(status, response);
          if (response.contains(value)) {
            ++found;
          }
          ++completed;
        });
  }
  host.wait_until_or_fail("the keys to be read", [&] { return completed == keys.size(); });
  return {"keys read back", found, keys.size()};
}

LoadResult run_load(LeaderHostedCluster& cluster, const LoadOptions& options, Duration duration) {
  InProcessHost& host = cluster.host();
  InProcessClients clients(host, options);
  clients.start();
  host.run_for(duration / 5);
  clients.set_measuring(true);
  const Instant started_at = host.clock.now();
  const double cpu_before = cluster.cpu_seconds();
  const uint64_t syncs = host.node->storage().wal().stats().syncs;
  host.run_for(duration);
  host.wait_until_or_fail("a response", [&clients] { return clients.result.requests > 0; });
  clients.set_measuring(false);
  LoadResult result = clients.result;
  result.seconds = static_cast<double>((host.clock.now() - started_at).micros()) / 1e6;
  result.cpu_seconds = cluster.cpu_seconds() - cpu_before;
  result.syncs = host.node->storage().wal().stats().syncs - syncs;
  clients.stop();
  host.wait_until_or_fail("the last responses", [&clients] { return clients.is_idle(); });
  result.evidence = clients.verify_last_keys();
  return result;
}

LeaderHostedCluster::LeaderHostedCluster(const HostOptions& options, uint32_t members) {
  HostOptions node_options = options;
  node_options.members = members;
  node_options.seed_nodes = members;
  for (uint32_t n = 2; n <= members; ++n) {
    HostOptions other = node_options;
    other.id = n;
    other.preferred_leader = 1;
    children_.push_back(std::make_unique<NodeProcess>(other));
  }
  node_options.id = 1;
  node_options.priority = 10;
  host_ = std::make_unique<InProcessHost>(node_options);
  host_->wait_until_or_fail("the load-generating node to become leader",
                            [this] { return host_->leads_all_groups(); });
  // A new node preallocates spare WAL segments in the background. Wait until it has finished, so
  // that this disk traffic does not affect the results.
  (void)host_->run_until(
      [&] {
        return !node_options.waits_for_spare_segments || node_options.is_smoke_test ||
               has_spare_segments(node_options.directory, members);
      },
      Duration::seconds(20));
}

bool LeaderHostedCluster::has_spare_segments(const std::string& directory, uint32_t members) {
  for (uint32_t n = 1; n <= members; ++n) {
    const std::string spare = directory + "/" + std::to_string(n) + "/wal/spare-2";
    if (!std::filesystem::exists(spare)) {
      return false;
    }
  }
  return true;
}

double LeaderHostedCluster::cpu_seconds() const {
  double total = cpu_seconds_of(getpid());
  for (const std::unique_ptr<NodeProcess>& child : children_) {
    total += child->cpu_seconds();
  }
  return total;
}

}  // namespace quorate::bench
