// SPDX-License-Identifier: Apache-2.0
// The fixture for the known pitfalls of the protocol: a cluster led by node 1, whose links, disks
// and time the test controls.
#pragma once

#include <gtest/gtest.h>

#include <algorithm>
#include <deque>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "raft/cluster_test.h"

namespace quorate::raft::testing {

class PitfallTest : public ::testing::Test {
 protected:
  void SetUp() override {
    choose_mutant();
    build(3);
  }

  void build(uint32_t count, size_t append_bytes_max = 1 << 20,
             size_t snapshot_chunk_bytes = 256 * 1024) {
    cluster_ = std::make_unique<Cluster>();
    Config config;
    for (uint32_t id = 1; id <= count; ++id) {
      config.voters.push_back(NodeId(id));
    }
    for (uint32_t id = 1; id <= count; ++id) {
      Options options;
      options.id = NodeId(id);
      options.append_bytes_max = append_bytes_max;
      options.snapshot_chunk_bytes = snapshot_chunk_bytes;
      cluster_->add(options, config);
      cluster_->start(id);
    }
    node(1).campaign(cluster_->now);
    cluster_->drain(1);
    run(60);
  }

  Node& node(uint32_t id) { return cluster_->node(id); }
  void run(int64_t millis) {
    cluster_->run_until_idle();
    cluster_->advance(Duration::millis(millis), true);
  }
  // Advances time and drops all messages.
  void pause(int64_t millis) {
    cluster_->advance(Duration::millis(millis), false);
    cluster_->network.clear();
  }
  void propose(uint32_t id, const std::string& word) {
    ASSERT_TRUE(
        node(id).propose(EntryKind::kCommand, Stamp(), Buffer::copy(word), cluster_->now).ok());
    cluster_->drain(id);
  }
  void campaign(uint32_t id) {
    node(id).campaign(cluster_->now);
    cluster_->drain(id);
  }
  void isolate(uint32_t id) {
    for (const auto& [other, replica] : cluster_->replicas) {
      cluster_->cuts.insert({id, other});
      cluster_->cuts.insert({other, id});
    }
  }
  // Makes the follower lag behind leader 1. The missing entries are in flight when this returns.
  void fall_behind(uint32_t follower) {
    isolate(follower);
    propose(1, "late");
    run(10);
    cluster_->cuts.clear();
    node(1).on_link(NodeId(follower), true, cluster_->now);
    cluster_->drain(1);
  }
  // Simulates a slow link on which heartbeats overtake appends. Returns the delayed appends to the
  // follower, in order.
  std::vector<Message> hold_appends(uint32_t follower, int heartbeats) {
    std::vector<Message> queue;
    for (int beat = 0; beat < heartbeats; ++beat) {
      while (!cluster_->network.empty()) {
        Message message = std::move(cluster_->network.front());
        cluster_->network.pop_front();
        if (message.to == NodeId(follower) && message.as<Append>() != nullptr) {
          queue.push_back(std::move(message));
        } else {
          cluster_->deliver(std::move(message));
        }
      }
      cluster_->advance(Duration::millis(50), false);
    }
    return queue;
  }
  // Delivers the messages that are currently in flight on one link.
  void deliver(uint32_t from, uint32_t to, size_t count = 1000) {
    std::deque<Message> others;
    std::deque<Message> chosen;
    for (Message& message : cluster_->network) {
      const bool match = message.from == NodeId(from) && message.to == NodeId(to);
      (match && chosen.size() < count ? chosen : others).push_back(std::move(message));
    }
    cluster_->network = std::move(others);
    for (Message& message : chosen) {
      cluster_->deliver(std::move(message));
    }
  }
  template <class Kind>
  bool on_the_way() {
    return std::any_of(cluster_->network.begin(), cluster_->network.end(),
                       [](const Message& message) { return message.as<Kind>() != nullptr; });
  }

  std::unique_ptr<Cluster> cluster_;
};

}  // namespace quorate::raft::testing
