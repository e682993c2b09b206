// SPDX-License-Identifier: Apache-2.0
// Verbs that take locks and release them.
#pragma once

#include <cstdint>
#include <optional>
#include <set>
#include <string_view>
#include <vector>

#include "service/lock/owner_verbs.h"

namespace quorate::service::lock {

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

}  // namespace quorate::service::lock
