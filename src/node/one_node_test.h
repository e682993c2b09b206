// SPDX-License-Identifier: Apache-2.0
// OneNode: a fixture for tests of one whole node on a simulated machine.
#pragma once

#include <gtest/gtest.h>

#include <algorithm>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/codec.h"
#include "kv/client/api.h"
#include "meta/state.h"
#include "node/node.h"
#include "programs/sim/world/disk.h"
#include "programs/sim/world/net.h"
#include "programs/sim/world/world.h"
#include "rpc/frame.h"
#include "state/group_machine.h"
#include "state/registry.h"

namespace quorate::node {

inline constexpr GroupId kGroup(1);

class YieldCountingTimer final : public sim::Timer {
 public:
  using sim::Timer::Timer;
  void request_yield() override { ++times_given_way; }

  size_t times_given_way = 0;
};

class OneNode : public ::testing::Test {
 protected:
  OneNode() {
    use_release(state::kFormatLevel);
    options_.id = NodeId(1);
    options_.groups = 2;
    options_.initial_members.push_back({NodeId(1), sim::Network::address_of(NodeId(1)), "", ""});
    options_.wal.segment_bytes = 256 * 1024;
    options_.raft.cached_bytes_max = 0;  // entries are read back from the log to be applied
  }
  ~OneNode() override { stop(); }

  // Makes the node use this format level from its next start.
  void use_release(uint8_t level) {
    registry_ = state::Registry(level);
    registry_.add(state::ServiceId::kMeta,
                  [] { return state::make_machine_adapter<meta::State>(); });
    registry_.add(state::ServiceId::kKv, [] { return state::make_machine_adapter<kv::State>(); });
  }

  Status start() {
    incarnation_ = world_.begin_incarnation();
    clock_ = std::make_unique<sim::Clock>(clock_model_);
    timer_ = std::make_unique<YieldCountingTimer>(world_, clock_model_, incarnation_);
    net_ = std::make_unique<sim::Net>(network_, NodeId(1), incarnation_);
    disk_ = std::make_unique<sim::Disk>(image_, incarnation_);
    Result<std::unique_ptr<Node>> opened =
        Node::open({*clock_, *timer_, *disk_, *net_, registry_}, options_);
    RETURN_IF_ERROR(opened);
    node_ = std::move(*opened);
    node_->activate_level(registry_.level());  // there is no PlacementDriver that could finalize
    kv_ = std::make_unique<kv::Api>(*node_);
    return Status::success();
  }
  void stop() {
    if (clock_ != nullptr) {
      world_.end_incarnation(incarnation_);
      net_->mute();
      kv_.reset();
      node_.reset();
      net_.reset();
      timer_.reset();
      disk_.reset();
      clock_.reset();
      image_.process_exit();
    }
  }
  void cut_power() {
    stop();
    image_.crash();
  }

  // Delivers node 2's founding message to a node that is founding a cluster or looking for one.
  void receive_bootstrap(bool lived, uint64_t partitions, uint64_t groups) {
    std::string frame;
    rpc::begin_frame(frame);
    const size_t place = rpc::begin_item(frame, rpc::ItemKind::kBootstrap, GroupId());
    Writer writer(frame);
    writer.boolean(lived);
    writer.varint(partitions);
    writer.varint(groups);
    rpc::end_item(frame, place);
    node_->on_frame(NodeId(2), frame);
  }
  bool run_until(Duration timeout, const std::function<bool()>& reached) {
    const Instant end = world_.now() + timeout;
    while (world_.now() < end && !reached()) {
      world_.run_until(world_.now() + Duration::millis(5));
      node_->replicas().check_invariants();
    }
    return reached();
  }
  void run_for(Duration span) {
    run_until(span, [] { return false; });
  }
  [[nodiscard]] bool leads(GroupId id) {
    return node_->group(id) != nullptr && node_->group(id)->is_leader();
  }

  Status put(std::string_view key, std::string_view value) {
    std::optional<Status> answer;
    kv::Put put;
    put.key = key;
    put.value = value;
    kv_->write(put, {}, [&](const auto& result, const auto&) { answer = result.status(); });
    run_until(Duration::seconds(2), [&] { return answer.has_value(); });
    return answer.value_or(Status(Code::kTimeout, "no answer"));
  }
  // Like put(), but with a command that requires this format level.
  Status put_at_level(uint8_t level, std::string_view key, std::string_view value) {
    kv::Put put;
    put.key = key;
    put.value = value;
    std::string body;
    kv::encode(put, body);
    std::optional<Status> answer;
    node_->propose({.group = node_->group_of_slot(slot_of(key)),
                    .service = state::ServiceId::kKv,
                    .session = {},
                    .body = body,
                    .level = level},
                   [&](const Status& status, std::string_view, const auto&) { answer = status; });
    run_until(Duration::seconds(2), [&] { return answer.has_value(); });
    return answer.value_or(Status(Code::kTimeout, "no answer"));
  }
  // Returns the value, or the error message.
  std::string get(std::string_view key) {
    std::optional<std::string> answer;
    kv_->get({.key = key}, {}, [&](const auto& found, const auto&) {
      answer = found.ok() ? std::string(found->item.value) : found.status().to_string();
    });
    run_until(Duration::seconds(2), [&] { return answer.has_value(); });
    return answer.value_or("no answer");
  }

  // Finds `text` in the log, and zeroes `before` bytes before that position and `after` bytes from
  // it on. Returns false if the log does not contain `text`.
  bool damage(const std::string& text, size_t before, size_t after) {
    sim::Disk disk(image_, incarnation_);
    const std::vector<std::string> names = disk.list("wal").value();
    for (const std::string& name : names) {
      const auto opened = disk.open("wal/" + name, env::OpenMode::kWrite);
      const std::unique_ptr<env::File>& file = *opened;
      std::string bytes(options_.wal.segment_bytes, '\0');
      bytes.resize(file->read(0, bytes).value());
      const size_t at = bytes.find(text);
      if (at != std::string::npos) {
        const size_t begin = at - std::min(at, before);
        return file->write_blocking(begin, std::string(at + after - begin, '\0')).ok() &&
               file->sync_blocking().ok();
      }
    }
    return false;
  }

  sim::World world_{3};
  sim::Network network_{world_};
  sim::DriftingClock clock_model_{world_};
  sim::DiskImage image_{world_};
  sim::IncarnationId incarnation_;
  state::Registry registry_;
  Options options_;
  std::unique_ptr<sim::Clock> clock_;
  std::unique_ptr<YieldCountingTimer> timer_;
  std::unique_ptr<sim::Net> net_;
  std::unique_ptr<sim::Disk> disk_;
  std::unique_ptr<Node> node_;
  std::unique_ptr<kv::Api> kv_;
};

}  // namespace quorate::node
