// SPDX-License-Identifier: Apache-2.0
// Fixtures for testing parts of a node. ComponentTest has no node; OneLeader has one that leads
// kGroup.
#pragma once

#include <memory>
#include <string>

#include "kv/verbs/commands.h"
#include "node/one_node_test.h"

namespace quorate::node {

// Returns an encoded command that sets the key.
inline std::string put_of(std::string_view key, kv::Expiration lifetime = {}) {
  std::string body;
  kv::encode(kv::Put{.key = key, .value = "v", .expiration = lifetime}, body);
  return body;
}

class ComponentTest : public OneNode {
 protected:
  void pass(Duration span) {
    world_.run_until(clock_model_.world_time_of(machine_clock_.now() + span));
    context_.now = machine_clock_.now();
  }
  GroupState new_state() {
    return {kGroup, context_, std::make_unique<state::GroupMachine>(registry_, kGroup), {}};
  }
  raft::Entry next_entry(const GroupState& state, std::string payload) {
    return {state.applied().next(), Term(1), raft::EntryKind::kCommand, state.time_at(context_.now),
            Buffer::adopt(std::move(payload))};
  }
  Status apply(GroupState& state, const raft::Entry& entry) {
    state.time_slicer().begin(context_.now);
    state.begin_entry(entry);
    return state.apply(entry, nullptr);
  }
  static std::string batch_of(const std::string& put) {
    state::BatchWriter batch;
    batch.add({.service = state::ServiceId::kKv, .body = put});
    return batch.build();
  }

  const sim::IncarnationId own_life_ = world_.begin_incarnation();
  sim::Clock machine_clock_{clock_model_};
  sim::Timer own_timer_{world_, clock_model_, own_life_};
  sim::Disk own_disk_{image_, own_life_};
  Context context_{machine_clock_, own_timer_, options_};
};

class OneLeader : public OneNode {
 protected:
  void SetUp() override {
    ASSERT_TRUE(start().ok());
    ASSERT_TRUE(run_until(Duration::seconds(2), [this] { return leads(kGroup); }));
    run_for(Duration::millis(100));
  }
  Group& group() { return *node_->group(kGroup); }
  // A callback that adds "+" to the outcomes for a success, and "-" for an error.
  state::Done noted() {
    return [this](const Status& status, std::string_view, const state::AnswerOrigin&) {
      outcomes_ += status.ok() ? "+" : "-";
    };
  }
  void propose(GroupId id, state::Done done, Duration timeout = Duration::seconds(1)) {
    const std::string body = put_of("k");
    node_->propose({id, state::ServiceId::kKv, {}, 0, body, timeout}, std::move(done));
  }

  std::string outcomes_;
};

}  // namespace quorate::node
