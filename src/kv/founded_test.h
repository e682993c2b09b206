// SPDX-License-Identifier: Apache-2.0
// Test support: the commands that bootstrap and maintain a cluster of one node and two groups.
#pragma once

#include <string>

#include "base/assert.h"
#include "base/hash.h"
#include "kv/verbs/commands.h"
#include "meta/state.h"
#include "state/machines_test.h"

namespace quorate::kv {

inline constexpr uint32_t kTestGroups = 2;

[[nodiscard]] inline GroupId test_group_of_slot(uint16_t slot) {
  return GroupId(slot < kSlots / 2 ? 1 : 2);
}

// Returns the bootstrap command, which creates the catalogue.
[[nodiscard]] inline std::string bootstrap_command(uint32_t groups) {
  meta::Bootstrap first;
  first.settings.cluster_id = 1;
  first.settings.replication = 1;
  first.groups = groups;
  first.nodes = {{.id = NodeId(1), .addresses = {"a:1", "a:2", ""}, .weight = 100}};
  return meta::encode_command(first);
}

// Creates the catalogue, which contains the keyspaces.
inline void found(Machines& machines, Stamp now) {
  const std::string body = bootstrap_command(kTestGroups);
  state::Command command;
  command.service = ServiceId::kMeta;
  command.body = body;
  const Machines::ApplyResult response = machines.apply(command, now);
  ASSERT(response.status.ok(), "a cluster is founded");
}

// Proposes the background work of the leaders until none is left.
inline void run_cleanup(Proposer& proposer) {
  std::string body;
  encode(Command(Cleanup{1'000}), body);
  for (uint32_t id = 1; id <= kTestGroups; ++id) {
    state::Command command;
    command.group = GroupId(id);
    command.service = ServiceId::kKv;
    command.body = body;
    proposer.propose(command, [](const Status&, std::string_view, const AnswerOrigin&) {});
  }
}

}  // namespace quorate::kv
