// SPDX-License-Identifier: Apache-2.0
// Chooses the node at which a client with several addresses begins. The client checks all of them
// at once. It must not simply take the fastest, because an address may have been reassigned to
// another cluster. clients/python/quorate/_health.py follows the same rule.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>
#include <span>
#include <string>

namespace quorate::client {

struct FirstCheck {
  enum class State : uint8_t { kPending, kPassed, kFailed };

  State state = State::kPending;
  std::string cluster_id = {};  // empty if the node has not named one
};

// Returns the index of a node of the cluster to which most addresses belong, or else that of the
// first node that has not failed, once it has passed. Returns nothing while the pending checks
// decide, and 0 if all have failed.
[[nodiscard]] inline std::optional<size_t> choose_first_node(std::span<const FirstCheck> checks) {
  using enum FirstCheck::State;
  for (size_t node = 0; node < checks.size(); ++node) {
    const auto agrees = [&id = checks[node].cluster_id](const FirstCheck& check) {
      return check.state == kPassed && !id.empty() && check.cluster_id == id;
    };
    if (agrees(checks[node]) && 2 * std::ranges::count_if(checks, agrees) > std::ssize(checks)) {
      return node;
    }
  }
  for (size_t node = 0; node < checks.size(); ++node) {
    if (checks[node].state != kFailed) {
      return checks[node].state == kPassed ? std::optional(node) : std::nullopt;
    }
  }
  return 0;
}

}  // namespace quorate::client
