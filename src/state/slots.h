// SPDX-License-Identifier: Apache-2.0
// Slots: let a node retry its clients' commands with exactly-once semantics, and without a
// handshake to open a session.
//
// Each time a node starts, it picks a random session id. A command occupies one of the session's
// numbered slots until its outcome is known, and each use of a slot has a higher generation number.
// So a group only has to remember the last generation of each slot to recognise a retry or a
// delayed duplicate, however many commands are in flight and in whatever order they arrive. The
// sessions of NFS 4.1 work the same way.
//
// A command's sequence number packs, from high to low bits: generation, slot (18), is_retry (1).
#pragma once

#include <cstdint>

#include "base/ids.h"
#include "state/namespaces.h"

namespace quorate::state {

// A caller puts this placeholder in Command::session to get automatic retries with exactly-once
// semantics. The node replaces the placeholder with the node's session id. Commands that are sent
// this way may be applied in any order.
inline constexpr SessionId kOwnSession{UINT64_MAX};

// Turns a random number into a session id that is neither zero nor kOwnSession.
[[nodiscard]] constexpr SessionId session_of_node(uint64_t random) {
  return SessionId(1 + (random >> 2));
}

struct SessionSlot {
  static constexpr int kSlotBits = 18;
  static constexpr uint32_t kSlotsMax = 1u << kSlotBits;

  uint32_t slot = 0;
  uint64_t generation = 0;
  // True if the command is a retry. A retry must go into the Raft log even if it changes no data,
  // so that the group records the command as done. Without that record, the original request could
  // arrive late and still be executed.
  bool is_retry = false;

  [[nodiscard]] static constexpr SessionSlot of(uint64_t sequence) {
    return {static_cast<uint32_t>(sequence >> 1) % kSlotsMax, sequence >> (kSlotBits + 1),
            (sequence & 1) != 0};
  }
  [[nodiscard]] constexpr uint64_t sequence() const {
    return (generation << kSlotBits | slot) << 1 | (is_retry ? 1 : 0);
  }
};

}  // namespace quorate::state
