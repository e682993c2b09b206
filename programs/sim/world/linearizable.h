// SPDX-License-Identifier: Apache-2.0
// A linearizability checker: tests whether some sequential order of the operations on one key
// explains every response.
//
// Each operation took effect at one instant between its start and its end. If its outcome is
// unknown, it took effect at some time after its start, or never. The question is NP-hard in
// general. It is fast here because a key has little state and the search is pruned.
//
// The checker walks the history by time and keeps a set of configurations. Each is a possible past:
// the key's state, and which of the pending operations have taken effect. When an operation
// returns, each configuration in which it has not taken effect is extended by every sequence of
// pending operations that ends with it. (This is the just-in-time linearization of Lowe 2017, a
// memoised form of Wing and Gong's search.) Two rules prune the set:
//   1. Absorption. An operation that changes nothing, and whose response fits the state, takes
//      effect at once. That excludes no later order, so reads never branch.
//   2. Domination. Configuration B is dropped if it differs from A only by having applied
//      additional operations whose outcome is unknown: A keeps more options open. If several such
//      operations have the same effect, only the first pending one is tried.
//
// If the set becomes empty, the history is not linearizable. The verdict names the operation whose
// return emptied the set.
#pragma once

#include <cstdint>
#include <limits>
#include <optional>
#include <string>
#include <vector>

#include "base/time.h"

namespace quorate::sim {

// A key's value is a number, or kAbsent. The workload writes each value only once, so that a number
// identifies its write. Counters are the exception: they hold their real values.
inline constexpr int64_t kAbsent = std::numeric_limits<int64_t>::min();

enum class OpKind : uint8_t {
  kRead,    // `result` is the value that was read
  kWrite,   // `argument` is the new value
  kDelete,  // `ok` says whether the key existed
  kCas,     // replaces `expected` with `argument`; `ok` says whether it did
  kAdd,     // adds `argument`; `result` is the sum (an absent key counts as zero)
};

struct HistoryOperation {
  OpKind kind = OpKind::kRead;
  int64_t argument = 0;
  int64_t expected = 0;
  int64_t result = 0;
  bool ok = false;
  bool outcome_unknown = false;  // the client does not know whether it took effect
  uint32_t client = 0;
  Instant start;
  Instant end;  // ignored if unknown
};

struct LinearizabilityResult {
  enum class Kind : uint8_t { kLinearizable, kViolated, kUndecided };
  Kind kind = Kind::kLinearizable;
  // Describes a violation: the operation that cannot be linearized, and the operations around it.
  std::string explanation;
  size_t configurations_max = 0;
};

struct SearchLimits {
  // The checker gives up (kUndecided) if it has to track more than this many possible
  // linearizations at once.
  size_t configurations_max = 20'000;
};

// Checks the history of one key, which does not exist at first. The operations may be in any order.
[[nodiscard]] LinearizabilityResult check_linearizable(const std::vector<HistoryOperation>& history,
                                                       const SearchLimits& limits = {});

// Formats an operation for reports: "c3 [1.2s..1.3s] cas 4 -> 9 : ok".
[[nodiscard]] std::string format_operation(const HistoryOperation& operation);

}  // namespace quorate::sim
