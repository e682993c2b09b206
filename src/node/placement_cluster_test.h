// SPDX-License-Identifier: Apache-2.0
// Test support: a simulated cluster of whole nodes with placement, and a client that writes to it.
#pragma once

#include <gtest/gtest.h>

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "kv/client/api.h"
#include "node/placement.h"
#include "programs/sim/world/disk.h"
#include "programs/sim/world/net.h"
#include "programs/sim/world/world.h"
#include "state/registry.h"

namespace quorate::node {

constexpr uint32_t kGroups = 6;

struct Machine {
  explicit Machine(sim::World& world) : clock_model(world), image(world) {}

  sim::DriftingClock clock_model;
  sim::DiskImage image;
  sim::IncarnationId incarnation;
  state::Registry registry;
  std::unique_ptr<sim::Clock> clock;
  std::unique_ptr<sim::Timer> timer;
  std::unique_ptr<sim::Net> net;
  std::unique_ptr<sim::Disk> disk;
  std::unique_ptr<kv::Api> kv;
  std::unique_ptr<Node> node;
  std::unique_ptr<PlacementDriver> placement;
};

class TestCluster {
 public:
  explicit TestCluster(uint64_t seed = 17, uint32_t founders = 3, Duration quiet_after = Duration(),
                       uint32_t groups = kGroups)
      : founders_(founders), quiet_after_(quiet_after), groups_(groups), world_(seed) {
    for (uint32_t id = 1; id <= founders_; ++id) {
      start(NodeId(id));
    }
  }
  ~TestCluster() {
    for (auto& [id, machine] : machines_) {
      stop(id);
    }
  }

  void start(NodeId id) {
    const Status status = try_start(id);
    ASSERT_TRUE(status.ok()) << status.to_string();
  }

  [[nodiscard]] Status try_start(NodeId id) {
    auto& machine = machines_[id];
    if (machine == nullptr) {
      machine = std::make_unique<Machine>(world_);
    }
    machine->incarnation = world_.begin_incarnation();
    machine->clock = std::make_unique<sim::Clock>(machine->clock_model);
    machine->timer =
        std::make_unique<sim::Timer>(world_, machine->clock_model, machine->incarnation);
    machine->net = std::make_unique<sim::Net>(network_, id, machine->incarnation);
    machine->disk = std::make_unique<sim::Disk>(machine->image, machine->incarnation);
    Options options;
    options.id = id;
    options.groups = groups_;
    options.replication_factor = replication_;
    options.seed = id.value();
    options.raft = raft_;
    options.raft.quiet_after = quiet_after_;
    options.wal.segment_bytes = 256 * 1024;
    options.snapshot_log_bytes = 16 * 1024;  // so that a late replica needs a snapshot
    if (id.value() <= founders_) {
      for (uint32_t n = 1; n <= founders_; ++n) {
        options.initial_members.push_back({NodeId(n), sim::Network::address_of(NodeId(n)), "", ""});
      }
    }
    machine->registry = state::Registry(level_);
    machine->registry.add(state::ServiceId::kMeta,
                          [] { return state::make_machine_adapter<meta::State>(); });
    machine->registry.add(state::ServiceId::kKv,
                          [] { return state::make_machine_adapter<kv::State>(); });
    Result<std::unique_ptr<Node>> opened = Node::open(
        {*machine->clock, *machine->timer, *machine->disk, *machine->net, machine->registry},
        options);
    RETURN_IF_ERROR(opened);
    machine->node = std::move(*opened);
    machine->kv = std::make_unique<kv::Api>(*machine->node);
    PlacementOptions placement;
    placement.dead_after = Duration::seconds(2);
    placement.balance_after = Duration::seconds(1);
    placement.destroy_after = Duration::seconds(1);
    machine->placement = std::make_unique<PlacementDriver>(*machine->node, *machine->clock,
                                                           *machine->timer, placement);
    return Status::success();
  }

  void stop(NodeId id) {
    Machine& machine = *machines_.at(id);
    if (machine.node == nullptr) {
      return;
    }
    world_.end_incarnation(machine.incarnation);
    machine.net->mute();
    machine.placement.reset();
    machine.node.reset();
    machine.kv.reset();
    machine.net.reset();
    machine.timer.reset();
    machine.disk.reset();
    machine.image.process_exit();
  }

  [[nodiscard]] bool runs(NodeId id) const {
    const auto found = machines_.find(id);
    return found != machines_.end() && found->second->node != nullptr;
  }

  bool run_until(Duration timeout, const std::function<bool()>& reached) {
    const Instant end = world_.now() + timeout;
    while (world_.now() < end) {
      for (int i = 0; i < 5; ++i) {
        world_.run_until(world_.now() + Duration::millis(20));
        write();
      }
      for (const auto& [id, machine] : machines_) {
        if (machine->node != nullptr) {
          machine->node->replicas().check_invariants();
        }
      }
      if (reached()) {
        return true;
      }
    }
    return false;
  }

  // Writes a new key through any running node, and records the key once it is acknowledged.
  void write() {
    std::vector<NodeId> running;
    for (const auto& [id, machine] : machines_) {
      if (machine->node != nullptr && !removed_.contains(id)) {
        running.push_back(id);
      }
    }
    if (!writing_) {
      return;
    }
    const NodeId at = running[world_.prng().below(running.size())];
    const std::string key = "key" + std::to_string(++written_);
    kv::Put put;
    put.key = key;
    put.value = std::string_view("0123456789012345678901234567890123456789").substr(0, 32);
    machines_.at(at)->kv->write(put, {},
                                [this, key](const auto& result, const state::AnswerOrigin&) {
                                  if (result.ok()) {
                                    answered_.push_back(key);
                                  }
                                });
  }

  // Reads all acknowledged keys through node `at`, and describes those that are missing.
  [[nodiscard]] std::string lost(NodeId at) {
    writing_ = false;
    size_t asked = 0;
    std::string missing;
    const std::vector<std::string> keys = answered_;
    for (const std::string& key : keys) {
      machines_.at(at)->kv->get({.key = key}, {}, [&, key](const auto& result, const auto&) {
        ++asked;
        missing += result.ok() ? "" : key + " ";
      });
    }
    run_until(Duration::seconds(15), [&] { return asked == keys.size(); });
    writing_ = true;
    return asked == keys.size() ? missing : "not all reads were answered";
  }

  meta::Answer command(NodeId at, const meta::Command& command) {
    std::optional<meta::Answer> answer;
    machines_.at(at)->placement->propose(
        command, [&](meta::Answer given) { answer.emplace(std::move(given)); });
    run_until(Duration::seconds(5), [&] { return answer.has_value(); });
    return answer ? *answer : meta::Answer(Status(Code::kTimeout, "no answer"));
  }

  [[nodiscard]] const meta::ClusterMap* map(NodeId id) const {
    return machines_.at(id)->placement->map();
  }

  // Returns an empty string if all running members agree on the map, the placement has converged,
  // and each node holds the replicas that it should. Otherwise describes what is left.
  [[nodiscard]] std::string unfinished() const {
    const meta::ClusterMap* first = nullptr;
    for (const auto& [id, machine] : machines_) {
      if (machine->node == nullptr || removed_.contains(id)) {
        continue;
      }
      const meta::ClusterMap* seen = machine->placement->map();
      const std::string who = "node " + std::to_string(id.value());
      if (seen == nullptr) {
        return who + " has no map";
      }
      if (first != nullptr && !(*seen == *first)) {
        return who + " sees another map";
      }
      first = seen;
      for (const meta::Group& group : seen->groups) {
        const bool wanted =
            meta::contains(group.desired_voters, id) || meta::contains(group.learners, id);
        if (wanted != (machine->node->group(group.id) != nullptr)) {
          return who + " and group " + std::to_string(group.id.value());
        }
      }
    }
    for (const meta::Group& group : first->groups) {
      const std::string what = "group " + std::to_string(group.id.value());
      if (group.reported.members.voters != group.desired_voters ||
          group.reported.members.learners != group.learners) {
        return what + " is not where it is wanted";
      }
      if (!group.preferred_leader.none() && group.reported.leader != group.preferred_leader) {
        return what + " is led by another";
      }
    }
    return "";
  }

  bool settles(Duration timeout) {
    return run_until(timeout, [this] { return unfinished().empty(); });
  }

  const uint32_t founders_;
  const Duration quiet_after_;
  uint32_t groups_;  // for nodes started from now on
  sim::World world_;
  sim::Network network_{world_};
  std::map<NodeId, std::unique_ptr<Machine>> machines_;
  std::set<NodeId> removed_;
  raft::Options raft_;                   // for nodes started from now on
  uint32_t replication_ = 3;             // likewise
  uint8_t level_ = state::kFormatLevel;  // likewise
  bool writing_ = true;
  uint64_t written_ = 0;
  std::vector<std::string> answered_;
};

}  // namespace quorate::node
