// SPDX-License-Identifier: Apache-2.0
// Volatile groups: state that is only in the memory of a Raft group's leader, and lasts for one
// term (docs/decisions/volatile.md).
//
// Each data group has a volatile group with an id of its own. A Proposer accepts that id wherever
// it accepts the id of a Raft group. To its callers, a volatile group looks like a group whose only
// replica is on its leader, with these differences:
//   - every read is linearizable, whatever its ReadMode;
//   - each new leader starts with an empty machine;
//   - a command that may have been applied is never sent again. It fails with kUnknownOutcome,
//     because the next leader cannot know of it, and would bring back an overwritten value.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>

#include "base/ids.h"
#include "base/limits.h"
#include "state/batch.h"
#include "state/machine.h"
#include "state/write_buffer.h"

namespace quorate::state {

inline constexpr uint8_t kVolatileLevel = 3;  // the format level that has introduced them
inline constexpr uint8_t kBackingLevel = 4;   // the same for their backing stores

// The indexes and revisions of a volatile group have the leader's term above this many bits. At
// 50,000 writes per second, the lower bits last for a term of eight months.
inline constexpr int kTermShift = 40;

[[nodiscard]] constexpr bool is_volatile(GroupId id) { return id.value() > limits::kGroupsMax; }

// REQUIRES: `id` is a data group.
[[nodiscard]] constexpr GroupId volatile_group_of(GroupId id) {
  return GroupId(id.value() + limits::kGroupsMax);
}

// Returns the Raft group whose leader serves `id`. That is `id` itself, unless it is volatile.
[[nodiscard]] constexpr GroupId raft_group_of(GroupId id) {
  return is_volatile(id) ? GroupId(id.value() - limits::kGroupsMax) : id;
}

// Tells a node how to run the volatile groups of a service. The settings of the service's objects,
// such as quotas, must outlast a leader, so they are in its replicated machine, `durable`.
struct VolatileRules {
  ServiceId service = {};
  // Returns an empty machine. Its revisions must be larger than `first_revision`, so that no
  // revision of an earlier leader is used again.
  std::function<std::unique_ptr<AnyMachine>(uint64_t first_revision, std::shared_ptr<WriteBuffer>)>
      make_machine;
  // Returns the largest revision that such a machine has used.
  uint64_t (*last_revision)(const AnyMachine& machine) = nullptr;
  // Returns the number of objects whose partition in the volatile group a new leader would lose.
  size_t (*count_partitions)(const AnyMachine& durable) = nullptr;
  // Returns a number that changes whenever the settings of those objects may have changed.
  uint64_t (*settings_version)(const AnyMachine& durable) = nullptr;
  // Adds the commands that give `target`, the volatile machine, the settings of `durable`.
  void (*copy_settings)(const AnyMachine& durable, const AnyMachine& target,
                        BatchWriter& batch) = nullptr;
};

}  // namespace quorate::state
