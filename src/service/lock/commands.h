// SPDX-License-Identifier: Apache-2.0
// The commands of the lock service: those of owner_verbs.h and hold_verbs.h, and what only the
// program itself proposes. Bytes, limits and rights follow from the declarations
// (verb/rules.h says how). Decoded texts are views of the bytes given.
#pragma once

#include <cstdint>
#include <string_view>
#include <variant>
#include <vector>

#include "service/lock/hold_verbs.h"
#include "service/lock/owner_verbs.h"

namespace quorate::service::lock {

// Ends the owners whose leases, and the waits whose deadlines, are over by `through`, at most
// `limit` of both; proposed by the leader. `heard` names the owners whose heartbeats the leader has
// received since; these are in no log. Their leases run from the last heartbeat.
struct ExpireDue {
  using Answer = lock::Expired;
  static constexpr Rule kHeard = {.max = limits::kLockOwnersMax};
  Stamp through = {};
  uint64_t limit = 0;
  struct Alive {
    OwnerRef who = {};
    Duration silence = {};  // since it was heard
    static void fields(auto& self, auto& io) {
      io("", self.who);
      io("silence", self.silence);
    }
    bool operator==(const Alive&) const = default;
  };
  std::vector<Alive> heard = {};
  static void fields(auto& self, auto& io) {
    io("through", self.through);
    io("limit", self.limit);
    io("heard", self.heard, kHeard);
  }
  bool operator==(const ExpireDue&) const = default;
};

// Ends a wait as the victim of a deadlock across several domains; does nothing if the wait is over.
// Proposed by the node that has found the cycle and confirmed it (detector.h).
struct Resolve {
  using Answer = lock::Cancelled;
  static constexpr Rule kCycle = {.max = limits::kLockCycleBytesMax};
  OwnerRef who = {};
  Ticket ticket = {};
  std::string_view cycle = {};  // for people
  static void fields(auto& self, auto& io) {
    io("", self.who);
    io("ticket", self.ticket);
    io("cycle", self.cycle, kCycle);
  }
  bool operator==(const Resolve&) const = default;
};

using Command = std::variant<Open, Renew, Close, Acquire, Upgrade, Downgrade, Release, Cancel,
                             Break, ExpireDue, Resolve>;

}  // namespace quorate::service::lock
