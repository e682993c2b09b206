// SPDX-License-Identifier: Apache-2.0
// Verbs about owners of locks, and the types that all verbs of locks share.
//
// A domain is a number here, as a keyspace is for keys: a set of locks and owners that live
// together in one group, so that several can be taken at once and every deadlock among them is
// seen.
//
// An owner is a line of execution: it waits for one thing at a time. Whoever holds a lock, in one
// thread or another, holds it as an owner; two threads that exclude each other are two owners.
#pragma once

#include <array>
#include <cstdint>
#include <string_view>

#include "base/caller.h"
#include "base/ids.h"
#include "base/limits.h"
#include "base/time.h"
#include "verb/fence.h"
#include "verb/rules.h"

namespace quorate::service::lock {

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
