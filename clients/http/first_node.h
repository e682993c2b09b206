// SPDX-License-Identifier: Apache-2.0
// Chooses the node at which a client with several addresses begins. It must not simply take the one
// that responds first, because an address may have been reassigned to another cluster.
// clients/python/quorate/_health.py follows the same rule.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <span>
#include <string>

namespace quorate::client {

// For this long, only the first address counts. As long as its node responds in time, all programs
// with the same list therefore begin in the same cluster.
inline constexpr std::chrono::milliseconds kFirstNodeHeadStart(50);

struct FirstCheck {
  enum class State : uint8_t { kPending, kPassed, kFailed };

  State state = State::kPending;
  std::string cluster_id = {};  // empty if it is unknown
};

struct FirstChoice {
  size_t node = 0;
  bool is_final = true;  // false if the client should wait for the pending checks
};

// Chooses a node of the cluster to which most addresses belong, or else the first node that has not
// failed. Unless that is the first address, the choice is not final while the pending checks could
// give another cluster a majority.
[[nodiscard]] inline FirstChoice choose_first_node(std::span<const FirstCheck> checks) {
  using enum FirstCheck::State;
  const auto is_majority = [checks](ptrdiff_t count) { return 2 * count > std::ssize(checks); };
  const auto cluster_size = [checks](const FirstCheck& member) {
    return std::ranges::count_if(checks, [&id = member.cluster_id](const FirstCheck& check) {
      return check.state == kPassed && !id.empty() && check.cluster_id == id;
    });
  };
  for (size_t node = 0; node < checks.size(); ++node) {
    if (checks[node].state == kPassed && is_majority(cluster_size(checks[node]))) {
      return {node};
    }
  }
  for (size_t node = 0; node < checks.size(); ++node) {
    if (checks[node].state == kFailed) {
      continue;
    }
    ptrdiff_t largest_rival = 0;
    for (const FirstCheck& other : checks) {
      if (other.cluster_id != checks[node].cluster_id) {
        largest_rival = std::max(largest_rival, cluster_size(other));
      }
    }
    const ptrdiff_t pending = std::ranges::count(checks, kPending, &FirstCheck::state);
    const bool is_contested = node > 0 && is_majority(largest_rival + pending);
    return {node, checks[node].state == kPassed && !is_contested};
  }
  return {};
}

}  // namespace quorate::client
