// SPDX-License-Identifier: Apache-2.0
// Chooses the node at which a client with several addresses begins. It must not simply take the one
// that responds first, because an address may have been reassigned to another cluster.
// clients/python/quorate/_health.py follows the same rule.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <span>
#include <string>

namespace quorate::client {

// For this long, only the first address counts. While its node is healthy, all programs with the
// same list therefore begin in the same cluster.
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
// failed.
[[nodiscard]] inline FirstChoice choose_first_node(std::span<const FirstCheck> checks) {
  using enum FirstCheck::State;
  for (size_t node = 0; node < checks.size(); ++node) {
    const auto agrees = [&id = checks[node].cluster_id](const FirstCheck& check) {
      return check.state == kPassed && !id.empty() && check.cluster_id == id;
    };
    if (agrees(checks[node]) && 2 * std::ranges::count_if(checks, agrees) > std::ssize(checks)) {
      return {node};
    }
  }
  for (size_t node = 0; node < checks.size(); ++node) {
    if (checks[node].state != kFailed) {
      return {node, checks[node].state == kPassed};
    }
  }
  return {};
}

}  // namespace quorate::client
