// SPDX-License-Identifier: Apache-2.0
// Knot: the waits of several domains and groups, as they were read, and the owners among them that
// can never continue.
//
// This answers the same question as wait_graph.h does for one domain, with copies: owners with the
// same name are one client, wherever they hold and wait. An owner that does not wait is free. A
// waiting owner is free if all its waits can be served after the free owners have released their
// locks. All others are stuck. An owner without data counts as free, so a knot that was only partly
// read never reports an owner that is not stuck.
//
// Pure: it reads nothing by itself (detector.h does).
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "service/lock/answers.h"

namespace quorate::service::lock {

// WaitEdges that own their bytes, and the group that they were read from.
struct KnotWait {
  struct Blocker {
    std::string owner;
    uint64_t count = 0;
    bool operator==(const Blocker&) const = default;
  };
  struct Item {
    std::string name;
    uint64_t permits = 0;
    uint64_t limit = 0;
    std::vector<Blocker> blockers;
    bool operator==(const Item&) const = default;
  };
  GroupId group = {};
  DomainId domain = {};
  std::string owner;
  Ticket ticket = {};
  Stamp since = {};
  std::vector<Item> items;
  bool operator==(const KnotWait&) const = default;
};

[[nodiscard]] KnotWait knot_wait(GroupId group, const WaitEdges& edges);

class Knot {
 public:
  // The one waits in `wait` for `item`, which the next one has, or is to have before.
  struct Link {
    const KnotWait* wait = nullptr;
    std::string_view item = {};
  };

  // In place of what was read before of this owner in this domain.
  void add(KnotWait wait);
  void remove(const KnotWait& wait);
  // The owners that block others.
  [[nodiscard]] std::set<std::string> blockers() const;
  // Chooses so many of these names: first those that block an owner together with the fewest
  // others. So a lock that thousands share leaves room for all others.
  [[nodiscard]] std::set<std::string> nearest(const std::set<std::string>& names, size_t max) const;
  [[nodiscard]] size_t edges() const { return edges_; }

  // The owners that can never continue.
  [[nodiscard]] std::set<std::string> stuck() const;
  // The shortest cycle of those through the owner, each waiting for the next; empty if he is stuck,
  // but not in a cycle himself.
  [[nodiscard]] std::vector<Link> cycle_through(std::string_view owner,
                                                const std::set<std::string>& stuck) const;
  // The waits that are the same in both, item by item.
  [[nodiscard]] Knot both(const Knot& other) const;

 private:
  using Key = std::pair<std::string, DomainId>;
  // The stuck owners that block this owner, and the locks by which they do.
  [[nodiscard]] std::vector<std::pair<std::string_view, Link>> links_of(
      std::string_view owner, const std::set<std::string>& stuck) const;
  [[nodiscard]] static bool is_served(const KnotWait& wait, const std::set<std::string>& stuck);

  std::map<Key, KnotWait> waits_;
  size_t edges_ = 0;
};

// The wait that is refused: the youngest of the cycle, by the stamps of its groups.
[[nodiscard]] const KnotWait& victim_of(const std::vector<Knot::Link>& cycle);
// "a waits for x of b, b waits for y of a", with the domains if there are several.
[[nodiscard]] std::string text_of(const std::vector<Knot::Link>& cycle);

}  // namespace quorate::service::lock
