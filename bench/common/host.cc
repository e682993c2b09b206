// SPDX-License-Identifier: Apache-2.0
#include "bench/common/host.h"

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <filesystem>

#include "bench/common/benches.h"
#include "bench/common/proof.h"
#include "kv/state.h"
#include "meta/state.h"

namespace quorate::bench {
namespace {

template <class T>
T must(Result<T> result) {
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
          std::to_string(options.spin_us),
          std::to_string(options.snapshot_mb),
          options.is_smallest ? "smallest" : "usual",
          std::to_string(options.prefer),
          options.places ? "places" : "stays"};
}

constexpr int kNodeArguments = 13;

// Hands what this node leads to the preferred node, again and again until that has it.
void yield_leadership(Host& host, NodeId preferred) {
  for (const GroupId id : host.node->group_ids()) {
    node::Group* const group = host.node->group(id);
    if (group->leads()) {
      (void)group->transfer(preferred);
    }
  }
  host.loop.start(host.clock.now() + Duration::millis(200),
                  [&host, preferred] { yield_leadership(host, preferred); });
}

}  // namespace

std::string address_of(const HostOptions& options, uint32_t node) {
  return "127.0.0.1:" + std::to_string(options.port + node);
}

Host::Host(const HostOptions& options)
    : loop({Duration::micros(options.is_smallest ? 0 : options.spin_us)}) {
  const std::string directory = options.directory + "/" + std::to_string(options.id);
  std::filesystem::create_directories(directory);
  os::Disk::Options disk_options;
  disk_options.engine = os::Disk::EngineKind::kUring;
  disk = must(os::Disk::open(loop, directory, disk_options));
  os::Net::Options net_options;
  net_options.self = NodeId(options.id);
  net_options.cluster = 1;
  net_options.listen = address_of(options, options.id);
  net = must(os::Net::open(loop, net_options));
  registry.add(state::ServiceId::kKv, [] { return state::host<kv::State>(); });
  registry.add(state::ServiceId::kMeta, [] { return state::host<meta::State>(); });
  node = must(node::Node::open({clock, loop, *disk, *net, registry}, node_options(options)));
  if (options.places) {
    node::PlacementOptions placing;
    placing.self = {address_of(options, options.id), "", ""};
    placement = std::make_unique<node::Placement>(*node, clock, loop, placing);
  }
  for (uint32_t n = 1; n <= options.known; ++n) {
    if (n != options.id && options.members == 0) {
      node->set_peer(NodeId(n), address_of(options, n));
    }
  }
}

Host::~Host() = default;

node::Options Host::node_options(const HostOptions& options) const {
  node::Options result;
  result.id = NodeId(options.id);
  for (uint32_t n = 1; n <= options.members; ++n) {
    result.initial.push_back({NodeId(n), address_of(options, n), "", ""});
  }
  result.groups = options.groups;
  result.replication_factor = options.members == 0 || options.places ? 3 : options.members;
  result.raft.priority = options.priority;
  result.snapshot_log_bytes = static_cast<uint64_t>(options.snapshot_mb) * 1024 * 1024;
  result.seed = options.id;
  if (options.is_smallest) {
    result.wal.segment_bytes = 1024 * 1024;
    result.raft.election_timeout_min = Duration::millis(1'500);
    result.raft.election_timeout_max = Duration::seconds(2);
  }
  return result;
}

void Host::run_for(Duration duration) {
  loop.start(clock.now() + duration, [this] { loop.stop(); });
  loop.run();
}

bool Host::run_until(const std::function<bool()>& condition, Duration limit) {
  const Instant end = clock.now() + limit;
  while (!condition()) {
    if (clock.now() >= end) {
      return false;
    }
    run_for(Duration::millis(1));
  }
  return true;
}

void Host::await(std::string_view what, const std::function<bool()>& condition) {
  require(run_until(condition, Duration::seconds(kTimeoutSeconds)),
          "waited in vain for " + std::string(what));
}

bool Host::leads_all() {
  // Before the cluster is founded there are no groups, not even on other nodes.
  bool all = !node->founding().is_pending() && node->group_ids().size() >= node->groups();
  for (const GroupId id : node->group_ids()) {
    node::Group* const group = node->group(id);
    const std::vector<NodeId>& voters = group->raft().config().voters;
    const bool votes = std::find(voters.begin(), voters.end(), node->id()) != voters.end();
    if (id == meta::kMetaGroup && !votes) {
      continue;  // it has five voters at most, and a learner never leads
    }
    all = all && group->leads() && group->applied() >= group->raft().last_index();
  }
  return all;
}

void Child::start() { program_.emplace(arguments_of(options_), ""); }

int node_main(int argc, char** argv) {
  if (argc < kNodeArguments) {
    std::fprintf(stderr, "bench node is started by the bench itself\n");
    return 2;
  }
  HostOptions options;
  options.id = static_cast<uint32_t>(std::atoi(argv[2]));
  options.members = static_cast<uint32_t>(std::atoi(argv[3]));
  options.groups = static_cast<uint32_t>(std::atoi(argv[4]));
  options.port = static_cast<uint16_t>(std::atoi(argv[5]));
  options.directory = argv[6];
  options.priority = std::atoi(argv[7]);
  options.spin_us = std::atoll(argv[8]);
  options.snapshot_mb = std::atoll(argv[9]);
  options.is_smallest = std::string(argv[10]) == "smallest";
  options.prefer = static_cast<uint32_t>(std::atoi(argv[11]));
  options.places = std::string(argv[12]) == "places";
  Host host(options);
  if (options.prefer != 0) {
    yield_leadership(host, NodeId(options.prefer));
  }
  host.loop.run();
  return 0;
}

}  // namespace quorate::bench
