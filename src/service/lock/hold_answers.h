// SPDX-License-Identifier: Apache-2.0
// The answers of the lock service to commands, and to queries about waits.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "service/lock/queries.h"

namespace quorate::service::lock {

// The numbers are in the log and in snapshots.
enum class WaitState : uint8_t {
  kNone = 0,  // it never waited
  kWaiting = 1,
  kGranted = 2,
  kTimedOut = 3,
  kCancelled = 4,
  kBroken = 5,    // somebody broke a lock that the wait was built on
  kDeadlock = 6,  // it was the victim of one, through several domains
};

// Ends of leases and waits are shown with what is left until then.
inline constexpr Rule kLeaseEnd = {.left = "lease_left"};
inline constexpr Rule kDeadline = {.left = "wait_left"};
inline constexpr Rule kIfAny = {.omit_default = true};

struct Owned {              // open, renew
  OwnerNumber number = {};  // of this life of the owner
  bool opened = false;      // it was not there before
  Stamp lease_end = {};
  uint64_t broken = 0;  // locks that were taken from it (Break), in this life
  static void fields(auto& self, auto& io) {
    io("number", self.number);
    io("opened", self.opened);
    io("lease_end", self.lease_end, kLeaseEnd);
    io("broken", self.broken);
  }
  bool operator==(const Owned&) const = default;
};

struct Closed {           // close
  uint64_t released = 0;  // locks
  static void fields(auto& self, auto& io) { io("released", self.released); }
  bool operator==(const Closed&) const = default;
};

// Acquire, upgrade, downgrade. If it is not granted, it is queued: see WaitOf.
struct Acquired {
  bool granted = false;
  Token token = {};    // the greatest of the items'; that of each which was not held before
  Ticket ticket = {};  // if queued, as the next two
  uint64_t ahead = 0;  // waits that are served before, at most, of the longest queue
  Stamp deadline = {};
  Stamp lease_end = {};
  static void fields(auto& self, auto& io) {
    io("granted", self.granted);
    if (self.granted) {
      io("token", self.token);
    } else {
      io("ticket", self.ticket);
      io("ahead", self.ahead);
      io("deadline", self.deadline, kDeadline);
    }
    io("lease_end", self.lease_end, kLeaseEnd);
  }
  static Acquired example() { return {.granted = true, .token = Token(17)}; }
  bool operator==(const Acquired&) const = default;
};

struct Released {     // release
  uint64_t left = 0;  // levels of re-entrance, or permits, that are still held
  static void fields(auto& self, auto& io) { io("left", self.left); }
  bool operator==(const Released&) const = default;
};

struct Cancelled {         // cancel
  bool cancelled = false;  // false: it waited no more
  static void fields(auto& self, auto& io) { io("cancelled", self.cancelled); }
  bool operator==(const Cancelled&) const = default;
};

struct Broken {        // break
  uint64_t count = 0;  // holders
  static void fields(auto& self, auto& io) { io("count", self.count); }
  bool operator==(const Broken&) const = default;
};

struct Expired {  // expire
  uint64_t owners = 0;
  uint64_t waits = 0;
  static void fields(auto& self, auto& io) {
    io("owners", self.owners);
    io("waits", self.waits);
  }
  bool operator==(const Expired&) const = default;
};

struct WaitStatus {  // WaitOf
  WaitState state = WaitState::kNone;
  Ticket ticket = {};  // of the last wait
  Token token = {};    // if granted
  uint64_t ahead = 0;  // if waiting
  Stamp deadline = {};
  Stamp lease_end = {};
  std::string_view cycle = {};  // of a deadlock
  static void fields(auto& self, auto& io) {
    io("state", self.state);
    io("ticket", self.ticket);
    io("token", self.token);
    io("ahead", self.ahead);
    io("deadline", self.deadline);
    io("lease_end", self.lease_end);
    io("cycle", self.cycle);
  }
  // Clients see only what belongs to its state.
  static void show(const WaitStatus& wait, auto& io) {
    io("state", wait.state);
    if (wait.state != WaitState::kNone) {
      io("ticket", wait.ticket);
    }
    if (wait.state == WaitState::kGranted) {
      io("token", wait.token);
    }
    if (wait.state == WaitState::kWaiting) {
      io("ahead", wait.ahead);
      io("deadline", wait.deadline, kDeadline);
    }
    if (wait.state == WaitState::kDeadlock) {
      io("cycle", wait.cycle);
    }
  }
  struct Shown;
  [[nodiscard]] Shown shown() const;
  bool operator==(const WaitStatus&) const = default;
};
struct WaitStatus::Shown {
  const WaitStatus& wait;
  static void fields(auto& self, auto& io) {
    show(self.wait, io);
    io("lease_end", self.wait.lease_end, kLeaseEnd);
  }
};
inline WaitStatus::Shown WaitStatus::shown() const { return {*this}; }

struct Alive {  // heartbeat
  struct Life {
    OwnerNumber number = {};  // none: there is no such owner, or no more
    Stamp lease_end = {};     // if it is not heard again
    uint64_t broken = 0;      // as in Owned: whoever sees it grow asks what it still holds
    static void fields(auto& self, auto& io) {
      io("number", self.number);
      io("lease_end", self.lease_end);
      io("broken", self.broken);
    }
    bool operator==(const Life&) const = default;
  };
  std::vector<Life> lives = {};  // of each that was named
  static void fields(auto& self, auto& io) { io("lives", self.lives); }
  bool operator==(const Alive&) const = default;
};

}  // namespace quorate::service::lock

namespace quorate::verb {
template <>
inline constexpr std::array<std::string_view, 7> kNamesOf<service::lock::WaitState> = {
    "none", "waiting", "granted", "timed_out", "cancelled", "broken", "deadlock"};
}  // namespace quorate::verb
