// SPDX-License-Identifier: Apache-2.0
// The commands of the lock service. Their encoding, limits and required rights are derived from the
// declarations (see verb/rules.h). Decoded strings are views into the encoded bytes.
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

// A domain is a numbered namespace for locks and owners, like a keyspace for keys. A domain lives
// in one group, so several of its locks can be acquired atomically, and a deadlock among them is
// detected immediately.
//
// An owner stands for one thread of execution: it has at most one pending wait. Locks are held by
// owners, so two threads that must exclude each other need two owners.

using verb::DomainId;
// The result types are defined in answers.h.
struct OwnerLease;
struct CloseResult;
struct AcquireResult;
struct ReleaseResult;
struct CancelResult;
struct BreakResult;
struct ExpireResult;
struct WaitStatus;
struct LockDetails;
struct LockPage;
struct OwnerDetails;
struct LockStats;
struct HeartbeatResult;

// Identifies a queued lock request, so that the client can resume or cancel that wait. Tickets
// increase within a group. If the owner repeats its request while it waits, the wait gets a new
// ticket but keeps its place in the queues.
using Ticket = StrongInteger<struct TicketTag>;
// Identifies one incarnation of an owner. A later owner with the same name gets a new number.
using OwnerIncarnation = StrongInteger<struct OwnerNumberTag>;

enum class Mode : uint8_t {
  kShared = 0,
  kExclusive = 1,
  kPermits = 2,  // some permits of a semaphore
};

inline constexpr Rule kDomain = {
    .max = limits::kKeyspacesMax,
    .text = "The lock domain, a numbered namespace for locks and owners (default: 0).",
    .resource = ResourceRole::kScope};
inline constexpr Rule kOwner = {.min = 1,
                                .max = limits::kNameBytesMax,
                                .text = "Name of the owner: any bytes.",
                                .example = R"("worker-7")",
                                .resource = ResourceRole::kName};
inline constexpr Rule kLockName = {.min = 1,
                                   .max = limits::kLockNameBytesMax,
                                   .text = "Name of the lock: any bytes.",
                                   .example = R"("accounts/7")",
                                   .resource = ResourceRole::kName};
// The default lease of an owner. It is long enough for interactive use with curl.
inline constexpr uint64_t kLeaseDefaultMillis = 30'000;
inline constexpr Rule kOwnerLease = {
    .min = limits::kSessionTtlMillisMin,
    .max = limits::kSessionTtlMillisMax,
    .text = "The owner expires if it is not renewed within this time (default: 30s).",
    .example = R"("30s")",
    .default_value = kLeaseDefaultMillis};
inline constexpr Rule kImplicitOwnerLease = {
    .min = limits::kSessionTtlMillisMin,
    .max = limits::kSessionTtlMillisMax,
    .text =
        "If the owner does not exist, create it with this lease "
        "(default: 30s). With 0, the owner must already exist.",
    .example = R"("30s")",
    .allows_zero = true,
    .default_value = kLeaseDefaultMillis};
inline constexpr Rule kWaitLimit = {
    .max = limits::kSessionTtlMillisMax,
    .text = "How long to wait until the lock is free (default: do not wait).",
    .example = R"("5s")"};
inline constexpr Rule kInBackground = {
    .text =
        "If true, the server responds at once, and the request stays in the lock's queue. Poll GET "
        "/v1/lock-owners/{owner}/wait for the outcome.",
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

// Creates an owner (the identity under which a client holds locks), or renews an existing one with
// this lease. The owner lives for at least the lease duration after each renewal.
struct OpenOwner {
  using Answer = lock::OwnerLease;
  static constexpr Verb kVerb = {
      .name = "open",
      .text = "Create an owner (the identity that holds locks), or renew it with this lease.",
      .rights = rights::kWrite,
      .http = "PUT /v1/lock-owners/{owner...}",
      .cli_text = "{opened?opened:renewed}",
      .details =
          "The owner expires, and its locks are released, if it is not renewed within its "
          "lease.",
      .may_grow = true};
  OwnerRef owner = {};
  Duration lease = {};
  static constexpr void fields(auto& self, auto& io) {
    io("", self.owner);
    io("lease", self.lease, kOwnerLease);
  }
  bool operator==(const OpenOwner&) const = default;
};

// Renews the lease of an owner. Fails with lease_lost if the owner does not exist or has expired.
struct Renew {
  using Answer = lock::OwnerLease;
  static constexpr Verb kVerb = {
      .name = "renew",
      .text = "Renew the lease of an owner.",
      .rights = rights::kWrite,
      .http = "POST /v1/lock-owners/{owner...}/renew",
      .cli_text = "renewed",
      .details =
          "The response is lease_lost if the owner has expired. `broken` counts the locks that the "
          "owner has lost through a forced release (`break`)."};
  OwnerRef owner = {};
  static constexpr void fields(auto& self, auto& io) { io("", self.owner); }
  bool operator==(const Renew&) const = default;
};

// Releases all locks of the owner and cancels its wait. Succeeds even if the owner does not exist.
struct CloseOwner {
  using Answer = lock::CloseResult;
  static constexpr Verb kVerb = {.name = "close",
                                 .text = "Release all locks of an owner and cancel its wait.",
                                 .rights = rights::kWrite,
                                 .http = "DELETE /v1/lock-owners/{owner...}",
                                 .reply_field = "released",
                                 .cli_text = "released {released} lock(s)"};
  OwnerRef owner = {};
  static constexpr void fields(auto& self, auto& io) { io("", self.owner); }
  bool operator==(const CloseOwner&) const = default;
};

// Cancels a wait. Does nothing if the wait has already ended.
struct Cancel {
  using Answer = lock::CancelResult;
  static constexpr Verb kVerb = {.name = "cancel",
                                 .text = "Cancel an owner's pending lock request.",
                                 .rights = rights::kWrite,
                                 .http = "POST /v1/lock-owners/{owner...}/cancel",
                                 .reply_field = "cancelled",
                                 .cli_text = "{cancelled?cancelled:it was not waiting}"};
  static constexpr Rule kTicket = {
      .text = "Cancel the request only if it got this ticket when it was queued.", .example = "18"};
  OwnerRef owner = {};
  Ticket ticket = {};  // none: cancel the current wait, whatever its ticket
  static constexpr void fields(auto& self, auto& io) {
    io("", self.owner);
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

// ---- commands that acquire and release locks

// Acquires all the locks in `items`, or none of them. Locks are re-entrant: if the owner already
// holds one, its count (or its number of permits) grows, and its fencing token stays the same. If a
// lock is not free, the request is queued, or rejected if `wait` is zero.
struct Acquire {
  using Answer = lock::AcquireResult;
  static constexpr Verb kVerb = {
      .name = "acquire",
      .text = "Take several locks, all or none.",
      .rights = rights::kWrite,
      .http = "POST /v1/locks:acquire",
      .version = 1,
      .details = "A waiting owner gets none of the locks until all of them are free.",
      .may_block = true,
      .may_grow = true,
      .hooks = {.error = true}};
  static constexpr Rule kItems = {.min = 1,
                                  .max = limits::kLockItemsMax,
                                  .text = "The locks.",
                                  .example = R"([{"name":"a"},{"name":"b","mode":"shared"},)"
                                             R"({"name":"slots","permits":2,"limit":10}])",
                                  .resource = ResourceRole::kName};
  static constexpr Rule kTicket = {.text =
                                       "Resume the queued request that returned this ticket. If "
                                       "the lock was granted meanwhile, return the grant.",
                                   .example = "18",
                                   .since = 1};
  struct Item {
    static constexpr Rule kMode = {
        .text = "exclusive (default), shared, or permits (for a semaphore).",
        .example = R"("exclusive")"};
    static constexpr Rule kPermits = {.text = "Number of semaphore permits to take (default: 1).",
                                      .resp_name = "count"};
    static constexpr Rule kLimit = {.text = "Total number of permits of the semaphore."};
    struct Input;

    std::string_view name = {};
    Mode mode = Mode::kExclusive;
    uint64_t permits = 0;  // requested permits and total permits of a semaphore; both 0 for a lock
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
        if (permits != 0 || limit != 0) {
          return FieldError{Code::kInvalidArgument, "only a semaphore has 'permits' and a 'limit'"};
        }
        return FieldError();
      }
      if (permits == 0 || permits > limit || limit > limits::kLockPermitsMax) {
        return FieldError{Code::kInvalidArgument,
                          "'permits' must be from 1 to 'limit', and 'limit' at most 10^9"};
      }
      return FieldError();
    }
    bool operator==(const Item&) const = default;
  };
  OwnerRef owner = {};
  std::vector<Item> items = {};
  Duration wait = {};  // zero: do not wait
  // If the owner does not exist, it is created implicitly with this lease, and is removed when it
  // releases its last lock. If the lease is zero, the owner must exist, or the command fails with
  // lease_lost. A later Acquire can lengthen the lease of an implicitly created owner, but cannot
  // shorten it.
  Duration lease = {};
  bool background = false;
  // Lets a client resume waiting after a lost connection: this is the number (Ticket) that its
  // queued request was given. If the lock has been granted meanwhile, the response reports that
  // grant. Without the ticket, the repeated request would acquire the lock a second time.
  Ticket ticket = {};
  static constexpr void fields(auto& self, auto& io) {
    io("", self.owner);
    io("locks", self.items, kItems);
    option_fields(self, io);
  }
  static constexpr void option_fields(auto& self, auto& io) {
    io("wait", self.wait, kWaitLimit);
    io("lease", self.lease, kImplicitOwnerLease);
    io("background", self.background, kInBackground);
    io("ticket", self.ticket, kTicket);
  }
  [[nodiscard]] FieldError error() const {
    std::set<std::string_view> names;
    for (const Item& item : items) {
      if (items.size() > 1 && !names.insert(item.name).second) {
        return {Code::kInvalidArgument, "a request must not name a lock twice"};
      }
    }
    return {};
  }
  bool operator==(const Acquire&) const = default;
};

// Input: an Item as clients write it, with optional fields. If a client gives `permits` or `limit`
// but no mode, the item is a semaphore.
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
    const Mode implied_mode = permits.has_value() || limit != 0 ? Mode::kPermits : Mode::kExclusive;
    const Mode effective_mode = mode.value_or(implied_mode);
    return {name, effective_mode, permits.value_or(effective_mode == Mode::kPermits ? 1 : 0),
            limit};
  }
};

// Converts a shared hold to an exclusive one with a new token. The upgrade goes ahead of all
// waiters.
struct Upgrade {
  using Answer = lock::AcquireResult;
  static constexpr Verb kVerb = {
      .name = "upgrade",
      .text = "Turn a shared lock into an exclusive one.",
      .rights = rights::kWrite,
      .http = "POST /v1/locks/{name...}/upgrade",
      .details = "The upgrade goes ahead of all waiters and gets a new token.",
      .may_block = true};
  OwnerRef owner = {};
  std::string_view name = {};
  Duration wait = {};
  bool background = false;
  static constexpr void fields(auto& self, auto& io) {
    io("", self.owner);
    io("name", self.name, kLockName);
    io("wait", self.wait, kWaitLimit);
    io("background", self.background, kInBackground);
  }
  bool operator==(const Upgrade&) const = default;
};

// Changes an exclusive lock to a shared one; the token stays.
struct Downgrade {
  using Answer = lock::AcquireResult;
  static constexpr Verb kVerb = {
      .name = "downgrade",
      .text = "Turn an exclusive lock into a shared one.",
      .rights = rights::kWrite,
      .http = "POST /v1/locks/{name...}/downgrade",
      .reply_field = "token",
      .details = "The token stays the same. Waiting readers are admitted."};
  OwnerRef owner = {};
  std::string_view name = {};
  static constexpr void fields(auto& self, auto& io) {
    io("", self.owner);
    io("name", self.name, kLockName);
  }
  bool operator==(const Downgrade&) const = default;
};

// Internally, token 0 means "do not check the token". A client that passes 0 explicitly gets this
// error, so that it cannot skip the check by accident.
inline constexpr std::string_view kZeroTokenError =
    "the token must not be 0; omit it to release the lock regardless of its token";

struct Release {
  using Answer = lock::ReleaseResult;
  static constexpr Verb kVerb = {
      .name = "release",
      .text = "Release a lock, or permits of a semaphore.",
      .rights = rights::kWrite,
      .http = "POST /v1/locks/{name...}/release",
      .reply_field = "left",
      .details = "`left` is the number of re-entrant holds or permits that the owner still has."};
  static constexpr Rule kCount = {
      .text = "Number of re-entrant holds or permits to release (default: 1). 0 releases all.",
      .example = "1"};
  static constexpr Rule kToken = {
      .text = "Release the lock only if it is held with this fencing token.",
      .example = "17",
      .zero_error = kZeroTokenError};
  OwnerRef owner = {};
  std::string_view name = {};
  uint64_t count = 1;  // how many re-entrant holds, or permits, to release; 0: all
  // The fencing token that the acquire returned. If it is set, the release fails if the lock is now
  // held with a newer token, or if this token was never issued. So a delayed request cannot release
  // a lock that the owner has acquired again since.
  Token token = {};
  static constexpr void fields(auto& self, auto& io) {
    io("", self.owner);
    io("name", self.name, kLockName);
    io("count", self.count, kCount);
    io("token", self.token, kToken);
  }
  bool operator==(const Release&) const = default;
};

// Removes the holders of a lock without their consent. Meant for operators who know that the
// holders are dead.
struct Break {
  using Answer = lock::BreakResult;
  static constexpr Verb kVerb = {
      .name = "break",
      .text = "Force-release a lock, whoever holds it.",
      .rights = rights::kAdmin,
      .http = "POST /v1/locks/{name...}/break",
      .cli_text = "taken from {count} holder(s)",
      .details =
          "Use this only if you know that the holders are gone. A holder that still runs may "
          "continue to write: only fencing tokens prevent that. Requires the admin permission for "
          "the "
          "lock's name."};
  static constexpr Rule kHolderFilter = {.max = limits::kNameBytesMax,
                                         .text = "Revoke the lock only from this holder.",
                                         .example = R"("worker-7")"};
  DomainId domain = {};
  std::string_view name = {};
  std::string_view owner = {};  // the holder to remove; empty: all holders
  static constexpr void fields(auto& self, auto& io) {
    io("domain", self.domain, kDomain);
    io("name", self.name, kLockName);
    io("owner", self.owner, kHolderFilter);
  }
  bool operator==(const Break&) const = default;
};

// Proposed by the leader. Expires the leases and waits that are due at or before `through`, at most
// `limit` in total. Heartbeats are not logged, so only the leader knows which owners are alive, and
// it lists them in `live_owners`. The lease of a listed owner is renewed as of its last heartbeat.
struct ExpireDue {
  using Answer = lock::ExpireResult;
  static constexpr Rule kLiveOwners = {.max = limits::kLockOwnersMax};
  Stamp through = {};
  uint64_t limit = 0;
  struct LiveOwner {
    OwnerRef owner = {};
    Duration heartbeat_age = {};  // time since the owner's last heartbeat
    static void fields(auto& self, auto& io) {
      io("", self.owner);
      io("silence", self.heartbeat_age);
    }
    bool operator==(const LiveOwner&) const = default;
  };
  std::vector<LiveOwner> live_owners = {};
  static void fields(auto& self, auto& io) {
    io("through", self.through);
    io("limit", self.limit);
    io("heard", self.live_owners, kLiveOwners);
  }
  bool operator==(const ExpireDue&) const = default;
};

// Aborts a wait to resolve a deadlock that spans several domains. Does nothing if the wait has
// already ended. The node that has found and confirmed the cycle proposes this command
// (detector.h).
struct ResolveDeadlock {
  using Answer = lock::CancelResult;
  static constexpr Rule kCycle = {.max = limits::kDeadlockReportBytesMax};
  OwnerRef owner = {};
  Ticket ticket = {};
  std::string_view cycle = {};  // human-readable description
  static void fields(auto& self, auto& io) {
    io("", self.owner);
    io("ticket", self.ticket);
    io("cycle", self.cycle, kCycle);
  }
  bool operator==(const ResolveDeadlock&) const = default;
};

using Command = std::variant<OpenOwner, Renew, CloseOwner, Acquire, Upgrade, Downgrade, Release,
                             Cancel, Break, ExpireDue, ResolveDeadlock>;

}  // namespace quorate::service::lock
