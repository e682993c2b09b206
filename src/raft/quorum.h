// SPDX-License-Identifier: Apache-2.0
// Quorums: computes the values that a majority of the voters has reached, and the result of an
// election. Pure arithmetic.
//
// The leader needs this for three kinds of values: match indexes (to find the commit index),
// heartbeat rounds (to confirm reads and extend its lease) and the times of the last responses (to
// decide whether it must step down). In a joint configuration both the old and the new voters need
// a majority, so the result is the smaller of their two values.
#pragma once

#include <algorithm>
#include <array>
#include <cstdint>
#include <functional>
#include <limits>
#include <span>
#include <vector>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "raft/types.h"

namespace quorate::raft {

// Returns the largest value that more than half of `values` have reached: 5 for {3, 5, 9}. Reorders
// `values`. If there are none, nobody has to agree, so the result is the largest possible number.
[[nodiscard]] inline uint64_t majority_value(std::span<uint64_t> values) {
  if (values.empty()) {
    return std::numeric_limits<uint64_t>::max();
  }
  if (values.size() == 3) {
    const auto [less, greater] = std::minmax(values[0], values[1]);
    return std::clamp(values[2], less, greater);
  }
  // Select the value at index n/2 in descending order. At least n/2 + 1 values, a majority, are
  // greater than or equal to it.
  const size_t middle = values.size() / 2;
  std::nth_element(values.begin(), values.begin() + static_cast<std::ptrdiff_t>(middle),
                   values.end(), std::greater<>());
  return values[middle];
}

enum class Vote : uint8_t { kMissing, kYes, kNo };
enum class VoteResult : uint8_t { kPending, kWon, kLost };

// The result of an election among one set of voters.
[[nodiscard]] constexpr VoteResult tally_of(size_t voters, size_t yes, size_t no) {
  ASSERT(yes + no <= voters);
  const size_t needed = voters / 2 + 1;
  if (voters == 0 || yes >= needed) {
    return VoteResult::kWon;
  }
  return voters - no < needed ? VoteResult::kLost : VoteResult::kPending;
}
// The result of a joint election, which needs a majority of both the old and the new voters.
[[nodiscard]] constexpr VoteResult joint_result(VoteResult incoming, VoteResult outgoing) {
  if (incoming == VoteResult::kLost || outgoing == VoteResult::kLost) {
    return VoteResult::kLost;
  }
  if (incoming == VoteResult::kWon && outgoing == VoteResult::kWon) {
    return VoteResult::kWon;
  }
  return VoteResult::kPending;
}

template <class ValueOf>
[[nodiscard]] uint64_t majority_value(const std::vector<NodeId>& voters, ValueOf&& value_of) {
  std::array<uint64_t, limits::kReplicasMax> values;
  ASSERT(voters.size() <= values.size());
  std::transform(voters.begin(), voters.end(), values.begin(), value_of);
  return majority_value(std::span(values.data(), voters.size()));
}

// Returns the largest value that a quorum of `config` has reached. `value_of(NodeId)` must return a
// voter's value as uint64_t.
template <class ValueOf>
[[nodiscard]] uint64_t quorum_value(const Config& config, ValueOf&& value_of) {
  const uint64_t incoming = majority_value(config.voters, value_of);
  if (!config.joint() || MUTANT(joint_counts_one_majority)) {
    return incoming;
  }
  return std::min(incoming, majority_value(config.outgoing, value_of));
}

template <class VoteOf>
[[nodiscard]] VoteResult tally(const std::vector<NodeId>& voters, VoteOf&& vote_of) {
  size_t yes = 0;
  size_t no = 0;
  for (const NodeId node : voters) {
    const Vote vote = vote_of(node);
    if (vote == Vote::kYes) {
      ++yes;
    }
    if (vote == Vote::kNo) {
      ++no;
    }
  }
  return tally_of(voters.size(), yes, no);
}

// Counts the votes of an election in `config`. `vote_of(NodeId)` must return a voter's Vote.
template <class VoteOf>
[[nodiscard]] VoteResult tally(const Config& config, VoteOf&& vote_of) {
  const VoteResult incoming = tally(config.voters, vote_of);
  if (!config.joint() || MUTANT(joint_counts_one_majority)) {
    return incoming;
  }
  return joint_result(incoming, tally(config.outgoing, vote_of));
}

}  // namespace quorate::raft
