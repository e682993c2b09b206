// SPDX-License-Identifier: Apache-2.0
// The commands of the lock service: those of owner_verbs.h and hold_verbs.h, and what only the
// program itself proposes. Bytes, limits and rights follow from the declarations
// (verb/rules.h says how). Decoded texts are views of the bytes given.
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <set>
#include <string_view>
#include <variant>
#include <vector>

#include "base/caller.h"
#include "base/ids.h"
#include "base/limits.h"
#include "base/time.h"
#include "verb/fence.h"
#include "verb/rules.h"

namespace quorate::service::lock {

// Verbs about owners of locks, and the types that all verbs of locks share.
//
// A domain is a number here, as a keyspace is for keys: a set of locks and owners that live
// together in one group, so that several can be taken at once and every deadlock among them is
// seen.
//
// An owner is a line of execution: it waits for one thing at a time. Whoever holds a lock, in one
// thread or another, holds it as an owner; two threads that exclude each other are two owners.

using verb::DomainId;
// See answers.h.
struct Owned;
struct Closed;
struct Acquired;
struct Released;
struct Cancelled;
struct Broken;
struct Expired;
struct WaitStatus;
struct LockDetails;
struct LockPage;
struct OwnerDetails;
struct Usage;
struct Alive;

// Identifies one call of a waiting owner; the tickets of a group grow. If the owner repeats its
// call while it waits, the wait gets the new ticket and keeps its place in the queues.
using Ticket = Strong<struct TicketTag>;
// One life of an owner, from open to its end; the next owner of that name has another number.
using OwnerNumber = Strong<struct OwnerNumberTag>;

enum class Mode : uint8_t {
  kShared = 0,
  kExclusive = 1,
  kPermits = 2,  // of a semaphore
};

inline constexpr Rule kDomain = {.max = limits::kKeyspacesMax,
                                 .text = "A number: names of another domain are other names (0).",
                                 .resource = Resource::kScope};
inline constexpr Rule kOwner = {.min = 1,
                                .max = limits::kNameBytesMax,
                                .text = "Who holds it, or wants to: any bytes.",
                                .example = R"("worker-7")",
                                .resource = Resource::kName};
inline constexpr Rule kLockName = {.min = 1,
                                   .max = limits::kLockNameBytesMax,
                                   .text = "Name of the lock: any bytes.",
                                   .example = R"("accounts/7")",
                                   .resource = Resource::kName};
// The lease of an owner that was created by an acquire without one: long enough for a user with
// curl.
inline constexpr uint64_t kLeasePresetMillis = 30'000;
inline constexpr Rule kOwnerLease = {
    .min = limits::kSessionTtlMillisMin,
    .max = limits::kSessionTtlMillisMax,
    .text = "How long the owner lives without being renewed (30s).",
    .example = R"("30s")",
    .preset = kLeasePresetMillis};
inline constexpr Rule kLeaseIfMade = {
    .min = limits::kSessionTtlMillisMin,
    .max = limits::kSessionTtlMillisMax,
    .text =
        "How long the owner, if this creates it, lives without being renewed (30s); 0: the owner "
        "must exist.",
    .example = R"("30s")",
    .or_zero = true,
    .preset = kLeasePresetMillis};
inline constexpr Rule kWaitLimit = {.max = limits::kSessionTtlMillisMax,
                                    .text = "How long to wait until it is free (not at all).",
                                    .example = R"("5s")"};
inline constexpr Rule kInBackground = {
    .text =
        "Respond at once: the wait goes on, and the owner's route 'wait' says what becomes of it.",
    .is_local = true};

struct OwnerRef {
  DomainId domain = {};
  std::string_view owner = {};
  static constexpr void fields(auto& self, auto& io) {
    io("domain", self.domain, kDomain);
    io("owner", self.owner, kOwner);
  }
  bool operator==(const OwnerRef&) const = default;
};

// Makes an owner, or renews it with this lease if it is there. It lives while it is renewed, and at
// least this long after each time.
struct Open {
  using Answer = lock::Owned;
  static constexpr bool kMayGrow = true;
  static constexpr Verb kVerb = {
      .name = "open",
      .text = "Create an owner, or renew it with this lease.",
      .rights = rights::kWrite,
      .http = "PUT /v1/lock-owners/{owner...}",
      .said = "{opened?opened:renewed}",
      .details =
          "The owner expires, and its locks are released, if it is not renewed within its "
          "lease."};
  OwnerRef who = {};
  Duration lease = {};
  static constexpr void fields(auto& self, auto& io) {
    io("", self.who);
    io("lease", self.lease, kOwnerLease);
  }
  bool operator==(const Open&) const = default;
};

// Refused with lease_lost if there is no such owner (any more).
struct Renew {
  using Answer = lock::Owned;
  static constexpr Verb kVerb = {
      .name = "renew",
      .text = "Renew the lease of an owner.",
      .rights = rights::kWrite,
      .http = "POST /v1/lock-owners/{owner...}/renew",
      .said = "renewed",
      .details =
          "The response is lease_lost if the owner has expired. `broken` counts the locks that "
          "others have taken from it by `break`."};
  OwnerRef who = {};
  static constexpr void fields(auto& self, auto& io) { io("", self.who); }
  bool operator==(const Renew&) const = default;
};

// Releases all locks of the owner and ends its wait; an owner that does not exist is no error.
struct Close {
  using Answer = lock::Closed;
  static constexpr Verb kVerb = {.name = "close",
                                 .text = "Release all that an owner holds, and end its wait.",
                                 .rights = rights::kWrite,
                                 .http = "DELETE /v1/lock-owners/{owner...}",
                                 .reply = "released",
                                 .said = "released {released} lock(s)"};
  OwnerRef who = {};
  static constexpr void fields(auto& self, auto& io) { io("", self.who); }
  bool operator==(const Close&) const = default;
};

// Ends a wait; nothing happens if it is over already.
struct Cancel {
  using Answer = lock::Cancelled;
  static constexpr Verb kVerb = {.name = "cancel",
                                 .text = "End the wait of an owner.",
                                 .rights = rights::kWrite,
                                 .http = "POST /v1/lock-owners/{owner...}/cancel",
                                 .reply = "cancelled",
                                 .said = "{cancelled?cancelled:it was not waiting}"};
  static constexpr Rule kTicket = {.text = "Only the wait with this ticket.", .example = "18"};
  OwnerRef who = {};
  Ticket ticket = {};  // none: whatever it waits for
  static constexpr void fields(auto& self, auto& io) {
    io("", self.who);
    io("ticket", self.ticket, kTicket);
  }
  bool operator==(const Cancel&) const = default;
};

}  // namespace quorate::service::lock

namespace quorate::verb {
template <>
inline constexpr std::array<std::string_view, 3> kNamesOf<service::lock::Mode> = {
    "shared", "exclusive", "permits"};
}  // namespace quorate::verb

namespace quorate::service::lock {

// Verbs that take locks and release them.

// Takes all items or none. A lock that is held already is entered once more (re-entrance), permits
// are added to those that are held; either keeps the token that it has. If something is not free:
// refused (wait zero), or queued.
struct Acquire {
  using Answer = lock::Acquired;
  static constexpr bool kMayGrow = true;
  static constexpr Verb kVerb = {
      .name = "acquire",
      .text = "Take several locks, all or none.",
      .rights = rights::kWrite,
      .http = "POST /v1/locks:acquire",
      .version = 1,
      .details = "Whoever waits for several holds none of them meanwhile.",
      .waits = true};
  static constexpr Rule kItems = {.min = 1,
                                  .max = limits::kLockItemsMax,
                                  .text = "The locks.",
                                  .example = R"([{"name":"a"},{"name":"b","mode":"shared"},)"
                                             R"({"name":"slots","permits":2,"limit":10}])",
                                  .resource = Resource::kName};
  static constexpr Rule kTicket = {
      .text =
          "Continue the wait that has this ticket; if it was granted meanwhile, that is the "
          "answer.",
      .example = "18",
      .since = 1};
  struct Item {
    static constexpr Rule kMode = {
        .text = "exclusive (default), shared, or permits of a semaphore.",
        .example = R"("exclusive")"};
    static constexpr Rule kPermits = {.text = "Of a semaphore: how many (1).", .word = "count"};
    static constexpr Rule kLimit = {.text = "Of a semaphore: how many it has."};
    struct Input;

    std::string_view name = {};
    Mode mode = Mode::kExclusive;
    uint64_t permits = 0;  // of a semaphore, with the number that it has; else both are 0
    uint64_t limit = 0;
    static void fields(auto& self, auto& io) {
      io("name", self.name, kLockName);
      io("mode", self.mode);
      if (self.mode == Mode::kPermits) {
        io("permits", self.permits);
        io("limit", self.limit);
      }
    }
    [[nodiscard]] FieldError error() const {
      if (mode != Mode::kPermits) {
        return permits == 0 && limit == 0
                   ? FieldError()
                   : FieldError{Code::kInvalidArgument,
                                "only a semaphore has 'permits' and a 'limit'"};
      }
      return permits > 0 && permits <= limit && limit <= limits::kLockPermitsMax
                 ? FieldError()
                 : FieldError{Code::kInvalidArgument,
                              "'permits' must be from 1 to 'limit', and 'limit' at most 10^9"};
    }
    bool operator==(const Item&) const = default;
  };
  OwnerRef who = {};
  std::vector<Item> items = {};
  Duration wait = {};  // zero: do not wait
  // Creates the owner if it does not exist, until it releases the last of its locks. With zero, the
  // owner must exist, or the result is lease_lost. An existing owner keeps the longer lease.
  Duration lease = {};
  bool background = false;
  // The wait whose end the client may have missed. Without it, an owner that repeats its request
  // after the grant would enter the lock a second time.
  Ticket ticket = {};
  static constexpr void fields(auto& self, auto& io) {
    io("", self.who);
    io("locks", self.items, kItems);
    options(self, io);
  }
  static constexpr void options(auto& self, auto& io) {
    io("wait", self.wait, kWaitLimit);
    io("lease", self.lease, kLeaseIfMade);
    io("background", self.background, kInBackground);
    io("ticket", self.ticket, kTicket);
  }
  [[nodiscard]] FieldError error() const {
    std::set<std::string_view> names;
    for (const Item& item : items) {
      if (items.size() > 1 && !names.insert(item.name).second) {
        return {Code::kInvalidArgument, "an acquire must not name a lock twice"};
      }
    }
    return {};
  }
  bool operator==(const Acquire&) const = default;
};

// Input: the item as clients write it. A client that gives permits or their limit means a
// semaphore.
struct Acquire::Item::Input {
  std::string_view name = {};
  std::optional<Mode> mode = {};
  std::optional<uint64_t> permits = {};
  uint64_t limit = 0;
  static void fields(auto& self, auto& io) {
    io("name", self.name, kLockName);
    io("mode", self.mode, kMode);
    io("permits", self.permits, kPermits);
    io("limit", self.limit, kLimit);
  }
  [[nodiscard]] Item value() const {
    const Mode implied = permits.has_value() || limit != 0 ? Mode::kPermits : Mode::kExclusive;
    const Mode chosen = mode.value_or(implied);
    return {name, chosen, permits.value_or(chosen == Mode::kPermits ? 1 : 0), limit};
  }
};

// Changes a shared lock to an exclusive one, before all waiters, with a new token.
struct Upgrade {
  using Answer = lock::Acquired;
  static constexpr Verb kVerb = {.name = "upgrade",
                                 .text = "Turn a shared lock into an exclusive one.",
                                 .rights = rights::kWrite,
                                 .http = "POST /v1/locks/{name...}/upgrade",
                                 .details = "It goes before all who wait, and has a new token.",
                                 .waits = true};
  OwnerRef who = {};
  std::string_view name = {};
  Duration wait = {};
  bool background = false;
  static constexpr void fields(auto& self, auto& io) {
    io("", self.who);
    io("name", self.name, kLockName);
    io("wait", self.wait, kWaitLimit);
    io("background", self.background, kInBackground);
  }
  bool operator==(const Upgrade&) const = default;
};

// Changes an exclusive lock to a shared one; the token stays.
struct Downgrade {
  using Answer = lock::Acquired;
  static constexpr Verb kVerb = {.name = "downgrade",
                                 .text = "Turn an exclusive lock into a shared one.",
                                 .rights = rights::kWrite,
                                 .http = "POST /v1/locks/{name...}/downgrade",
                                 .reply = "token",
                                 .details = "The token stays. Readers who wait are let in."};
  OwnerRef who = {};
  std::string_view name = {};
  static constexpr void fields(auto& self, auto& io) {
    io("", self.who);
    io("name", self.name, kLockName);
  }
  bool operator==(const Downgrade&) const = default;
};

// The refusal of a release with the token 0, which would release whatever is held.
inline constexpr std::string_view kNoToken =
    "no hold has the token 0; without a token, any hold is released";

struct Release {
  using Answer = lock::Released;
  static constexpr Verb kVerb = {
      .name = "release",
      .text = "Release a lock, or permits of a semaphore.",
      .rights = rights::kWrite,
      .http = "POST /v1/locks/{name...}/release",
      .reply = "left",
      .details = "left: how often the owner still holds it, or how many permits."};
  static constexpr Rule kCount = {.text = "How many levels or permits (1); 0: all.",
                                  .example = "1"};
  static constexpr Rule kToken = {
      .text = "Only if this is the token of the hold.", .example = "17", .no_zero = kNoToken};
  OwnerRef who = {};
  std::string_view name = {};
  uint64_t count = 1;  // levels of re-entrance, or permits; 0: all
  Token token = {};    // if given: refused if the hold is later than it, or it was never given
  static constexpr void fields(auto& self, auto& io) {
    io("", self.who);
    io("name", self.name, kLockName);
    io("count", self.count, kCount);
    io("token", self.token, kToken);
  }
  bool operator==(const Release&) const = default;
};

// Takes a lock from its holders, who are not asked: for people who know that these are gone.
struct Break {
  using Answer = lock::Broken;
  static constexpr Verb kVerb = {
      .name = "break",
      .text = "Take a lock from its holders without asking them.",
      .rights = rights::kAdmin,
      .http = "POST /v1/locks/{name...}/break",
      .said = "taken from {count} holder(s)",
      .details =
          "Use this only if you know that the holders are gone. A holder that still runs may "
          "continue to write: only tokens prevent that. Needs the right to administer the name."};
  static constexpr Rule kAnyOwner = {
      .max = limits::kNameBytesMax, .text = "Only from this holder.", .example = R"("worker-7")"};
  DomainId domain = {};
  std::string_view name = {};
  std::string_view owner = {};  // empty: from all of them
  static constexpr void fields(auto& self, auto& io) {
    io("domain", self.domain, kDomain);
    io("name", self.name, kLockName);
    io("owner", self.owner, kAnyOwner);
  }
  bool operator==(const Break&) const = default;
};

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
