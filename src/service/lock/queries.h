// SPDX-License-Identifier: Apache-2.0
// The queries of the lock service; see commands.h.
#pragma once

#include <cstdint>
#include <string_view>
#include <variant>
#include <vector>

#include "service/lock/commands.h"

namespace quorate::service::lock {

struct WaitGraphPage;  // answers.h

// Reports the state of an owner's most recent wait. Fails with lease_lost if there is no such
// owner.
struct GetWait {
  using Answer = lock::WaitStatus;
  static constexpr Verb kVerb = {
      .name = "wait",
      .text = "Show the state of an owner's most recent wait.",
      .rights = rights::kRead,
      .http = "GET /v1/lock-owners/{owner...}/wait",
      .details =
          "`state` is none, waiting, granted, timed_out, cancelled, broken or deadlock. For a "
          "deadlock, `cycle` describes which owners wait for each other. broken means that a "
          "lock that the owner both held and waited for was force-released."};
  OwnerRef owner = {};
  static constexpr void fields(auto& self, auto& io) { io("", self.owner); }
  bool operator==(const GetWait&) const = default;
};

// Lists the holders of a lock and the owners that wait for it; not_found if there are none.
struct Info {
  using Answer = lock::LockDetails;
  static constexpr Verb kVerb = {
      .name = "info",
      .text = "Show the holders and waiters of a lock.",
      .rights = rights::kRead,
      .http = "GET /v1/locks/{name...}",
      .details = "Fails with not_found if the lock has no holders or waiters."};
  DomainId domain = {};
  std::string_view name = {};
  static constexpr void fields(auto& self, auto& io) {
    io("domain", self.domain, kDomain);
    io("name", self.name, kLockName);
  }
  bool operator==(const Info&) const = default;
};

// Locks in use, in the order of their names.
struct List {
  using Answer = lock::LockPage;
  static constexpr Verb kVerb = {.name = "list",
                                 .text = "List the locks in use, sorted by name.",
                                 .rights = rights::kRead,
                                 .http = "GET /v1/locks",
                                 .page_field = "locks"};
  static constexpr Rule kPrefix = {.max = limits::kLockNameBytesMax,
                                   .text = "Only names with this prefix.",
                                   .resource = ResourceRole::kName};
  static constexpr Rule kAfter = {.max = limits::kLockNameBytesMax,
                                  .text = "Continue after this name."};
  static constexpr Rule kLimit = {.text = "Maximum number of locks to return (default: 1000).",
                                  .resp_name = "count"};
  DomainId domain = {};
  std::string_view prefix = {};
  std::string_view after = {};  // continue after this name
  uint64_t limit = 0;           // 0: the maximum page size
  static constexpr void fields(auto& self, auto& io) {
    io("domain", self.domain, kDomain);
    io("prefix", self.prefix, kPrefix);
    io("after", self.after, kAfter);
    io("limit", self.limit, kLimit);
  }
  bool operator==(const List&) const = default;
};

// Lists the locks that an owner holds and waits for; not_found if there is no such owner.
struct GetOwner {
  using Answer = lock::OwnerDetails;
  static constexpr Verb kVerb = {.name = "owner",
                                 .text = "Show the locks that an owner holds and waits for.",
                                 .rights = rights::kRead,
                                 .http = "GET /v1/lock-owners/{owner...}"};
  static constexpr Rule kAfter = {.text = "List the held locks after this name."};
  OwnerRef owner = {};
  std::string_view after = {};  // list the held locks after this name
  static constexpr void fields(auto& self, auto& io) {
    io("", self.owner);
    io("after", self.after, kAfter);
  }
  bool operator==(const GetOwner&) const = default;
};

// Returns statistics for the whole group.
struct Stats {
  using Answer = lock::LockStats;
  static constexpr Verb kVerb = {.name = "stats",
                                 .text = "Show how many locks, owners and waits there are.",
                                 .rights = 0,
                                 .http = "GET /v1/locks:stats",
                                 .hooks = {.need = true}};
  static constexpr Rule kRoutingDomain = {.max = limits::kKeyspacesMax,
                                          .text = kDomain.text,
                                          .is_local = true,
                                          .resource = ResourceRole::kScope};
  DomainId domain = {};  // selects the group to ask; the statistics cover all its domains
  static void fields(auto& self, auto& io) { io("domain", self.domain, kRoutingDomain); }
  void need(auto&) const {}  // no rights needed: any caller may read metrics
  bool operator==(const Stats&) const = default;
};

// Renews the leases of the listed owners. Although it is a query, the leader notes in memory that
// these owners are alive (a heartbeat, see proposer.h). A renewal thus needs no log entry.
struct Heartbeat {
  using Answer = lock::HeartbeatResult;
  static constexpr Rule kOwners = {.max = limits::kLockHeartbeatOwnersMax,
                                   .resource = ResourceRole::kName};
  std::vector<OwnerRef> owners = {};
  static void fields(auto& self, auto& io) { io("owners", self.owners, kOwners); }
  bool operator==(const Heartbeat&) const = default;
};

// Returns edges of the wait-for graph, for deadlock detection: the waits of the owners with these
// names, in all lock domains of the group.
struct GetWaitEdges {
  using Answer = lock::WaitGraphPage;
  static constexpr Rule kOwners = {.max = limits::kLockGraphOwnersMax};
  std::vector<std::string_view> owners = {};
  static void fields(auto& self, auto& io) { io("owners", self.owners, kOwners); }
  bool operator==(const GetWaitEdges&) const = default;
};

using Query = std::variant<GetWait, Info, List, GetOwner, Stats, Heartbeat, GetWaitEdges>;

}  // namespace quorate::service::lock
