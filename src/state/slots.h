// SPDX-License-Identifier: Apache-2.0
// Slots: let a node retry its clients' commands with exactly-once semantics, and without a
// handshake to open a session.
//
// Each run of a node has a random session id of its own. A command takes a free slot of the node
// until it has an outcome, and each use of a slot has a higher generation. So a group only needs
// the last generation of each slot to recognise a repeat or a late copy, however many commands are
// in flight and in whatever order they arrive. NFS 4.1 does the same.
//
//   sequence = generation, slot (18 bits), is_repeat (1 bit)
#pragma once

#include <cstdint>

#include "base/ids.h"
#include "state/namespaces.h"

namespace quorate::state {

// A caller passes this session to make the node retry the command until it is applied exactly once.
// Such commands are not ordered among each other. The node replaces it with its own session.
inline constexpr SessionId kOwnSession{UINT64_MAX};

// Returns the id for a random number; it is neither zero nor kOwnSession.
[[nodiscard]] constexpr SessionId session_of_node(uint64_t random) {
  return SessionId(1 + (random >> 2));
}

struct SlotUse {
  static constexpr int kSlotBits = 18;
  static constexpr uint32_t kSlotsMax = 1u << kSlotBits;

  uint32_t slot = 0;
  uint64_t generation = 0;
  // An earlier copy may still arrive, so this one must be logged even if it changes nothing.
  bool is_repeat = false;

  [[nodiscard]] static constexpr SlotUse of(uint64_t sequence) {
    return {static_cast<uint32_t>(sequence >> 1) % kSlotsMax, sequence >> (kSlotBits + 1),
            (sequence & 1) != 0};
  }
  [[nodiscard]] constexpr uint64_t sequence() const {
    return (generation << kSlotBits | slot) << 1 | (is_repeat ? 1 : 0);
  }
};

}  // namespace quorate::state
