// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/world/linearizable.h"

#include <algorithm>
#include <bitset>
#include <deque>
#include <unordered_map>

#include "base/format.h"
#include "base/prng.h"
#include "programs/sim/world/world.h"

namespace quorate::sim {
namespace {

// The maximum number of concurrent operations, including those with an unknown outcome. Each
// occupies one slot, which is reused after the operation returns.
constexpr size_t kSlots = 256;
using Slots = std::bitset<kSlots>;

struct PartialLinearization {
  int64_t state = kAbsent;
  Slots linearized_slots;
  bool operator==(const PartialLinearization&) const = default;
};

struct LinearizationHash {
  size_t operator()(const PartialLinearization& c) const {
    return mix64(static_cast<uint64_t>(c.state) ^ std::hash<Slots>{}(c.linearized_slots));
  }
};

// A set of configurations (possible linearizations so far) that drops redundant members. Two
// configurations are comparable if they have the same value and have applied the same operations
// with known outcomes. If A has applied only a subset of B's operations with unknown outcomes, then
// B is redundant, because A keeps more options open (rule 2 in linearizable.h).
class LinearizationSet {
 public:
  // Adds a possible linearization. Returns false if the set already has it, or makes it redundant.
  bool insert(const PartialLinearization& c, const Slots& unknown) {
    std::vector<Slots>& applied_unknown_sets = groups_[{c.state, c.linearized_slots & ~unknown}];
    const Slots applied_unknown = c.linearized_slots & unknown;
    for (const Slots& other : applied_unknown_sets) {
      if ((other & ~applied_unknown).none()) {
        return false;
      }
    }
    size_ += 1;
    size_ -= std::erase_if(applied_unknown_sets, [&applied_unknown](const Slots& other) {
      return (applied_unknown & ~other).none();
    });
    applied_unknown_sets.push_back(applied_unknown);
    return true;
  }
  [[nodiscard]] std::vector<PartialLinearization> all() const {
    std::vector<PartialLinearization> out;
    out.reserve(size_);
    for (const auto& [group, applied_unknown_sets] : groups_) {
      for (const Slots& applied_unknown : applied_unknown_sets) {
        out.push_back({group.state, group.linearized_slots | applied_unknown});
      }
    }
    return out;
  }
  [[nodiscard]] size_t size() const { return size_; }

 private:
  std::unordered_map<PartialLinearization, std::vector<Slots>, LinearizationHash> groups_;
  size_t size_ = 0;
};

// Applies the operation to a key whose value is `state`, and returns the new value. Returns nullopt
// if the operation's recorded response is impossible for `state`.
std::optional<int64_t> apply_operation(const HistoryOperation& op, int64_t state) {
  switch (op.kind) {
    case OpKind::kRead:
      return op.outcome_unknown || op.result == state ? std::optional(state) : std::nullopt;
    case OpKind::kWrite: return op.argument;
    case OpKind::kDelete:
      return op.outcome_unknown || op.ok == (state != kAbsent) ? std::optional(kAbsent)
                                                               : std::nullopt;
    case OpKind::kCas: {
      const bool swaps = state == op.expected;
      if (!op.outcome_unknown && op.ok != swaps) {
        return std::nullopt;
      }
      return swaps ? op.argument : state;
    }
    case OpKind::kAdd: {
      const int64_t sum = (state == kAbsent ? 0 : state) + op.argument;
      if (op.outcome_unknown || op.result == sum) {
        return sum;
      }
      return std::nullopt;
    }
  }
  return std::nullopt;
}

class LinearizationSearch {
 public:
  LinearizationSearch(const std::vector<HistoryOperation>& history, const SearchLimits& limits)
      : history_(history), limits_(limits) {}

  LinearizabilityResult run();

 private:
  struct CallOrReturn {
    Instant when;
    bool is_return;
    uint32_t op;
    bool operator<(const CallOrReturn& other) const {
      if (when != other.when) {
        return when < other.when;
      }
      // At the same instant, a start comes before a return: the two operations may have overlapped.
      if (is_return != other.is_return) {
        return !is_return;
      }
      return op < other.op;
    }
  };

  [[nodiscard]] bool start(uint32_t op);
  [[nodiscard]] bool finish(uint32_t op);
  [[nodiscard]] bool extend(const PartialLinearization& from, size_t slot, LinearizationSet& out);
  [[nodiscard]] bool has_earlier_equivalent(size_t slot, const Slots& candidates) const;
  bool linearize_noop_operations(PartialLinearization& c) const;
  [[nodiscard]] std::string explanation(uint32_t op) const;

  const std::vector<HistoryOperation>& history_;
  const SearchLimits& limits_;
  std::vector<PartialLinearization> configurations_ = {PartialLinearization{}};
  std::vector<uint32_t> op_of_slot_ = std::vector<uint32_t>(kSlots);
  std::vector<size_t> slot_of_op_;
  Slots pending_;
  Slots unknown_outcome_;
  size_t configurations_max_ = 1;
};

LinearizabilityResult LinearizationSearch::run() {
  std::vector<CallOrReturn> points;
  slot_of_op_.resize(history_.size());
  for (uint32_t i = 0; i < history_.size(); ++i) {
    // A read that got no response says nothing about the value.
    if (history_[i].outcome_unknown && history_[i].kind == OpKind::kRead) {
      continue;
    }
    points.push_back({history_[i].start, false, i});
    if (!history_[i].outcome_unknown) {
      points.push_back({history_[i].end, true, i});
    }
  }
  std::sort(points.begin(), points.end());
  LinearizabilityResult verdict;
  for (const CallOrReturn& point : points) {
    const bool within_limits = point.is_return ? finish(point.op) : start(point.op);
    if (!within_limits) {
      verdict.kind = LinearizabilityResult::Kind::kUndecided;
      verdict.explanation =
          "too many possible linearizations at " + format_operation(history_[point.op]);
      break;
    }
    if (configurations_.empty()) {
      verdict.kind = LinearizabilityResult::Kind::kViolated;
      verdict.explanation = explanation(point.op);
      break;
    }
  }
  verdict.configurations_max = configurations_max_;
  return verdict;
}

bool LinearizationSearch::start(uint32_t op) {
  size_t slot = 0;
  while (slot < kSlots && pending_[slot]) {
    ++slot;
  }
  if (slot == kSlots) {
    return false;
  }
  pending_.set(slot);
  unknown_outcome_.set(slot, history_[op].outcome_unknown);
  op_of_slot_[slot] = op;
  slot_of_op_[op] = slot;
  if (!history_[op].outcome_unknown) {
    for (PartialLinearization& c : configurations_) {
      linearize_noop_operations(c);
    }
  }
  return true;
}

bool LinearizationSearch::finish(uint32_t op) {
  const size_t slot = slot_of_op_[op];
  LinearizationSet next;
  for (const PartialLinearization& c : configurations_) {
    if (c.linearized_slots[slot]) {
      next.insert(c, unknown_outcome_);
    } else if (!extend(c, slot, next)) {
      return false;
    }
  }
  configurations_ = next.all();
  for (PartialLinearization& c : configurations_) {
    c.linearized_slots.reset(slot);
  }
  pending_.reset(slot);
  configurations_max_ = std::max(configurations_max_, configurations_.size());
  return true;
}

// A configuration is one possible linearization so far: a value, and the operations applied. Adds
// to `out` every configuration that can be reached from `from` by applying pending operations,
// ending with the operation in `slot`. The search is breadth-first. Returns false if the number of
// configurations exceeds limits_.configurations_max.
bool LinearizationSearch::extend(const PartialLinearization& from, size_t slot,
                                 LinearizationSet& out) {
  // Pruning: applying a write with an unknown outcome is pointless if it is overwritten before
  // anything reads it. So the search never lets an unconditional write follow such an unread write.
  // `seen[1]` holds the configurations that end with an unread write, and `seen[0]` all others.
  struct SearchStep {
    PartialLinearization configuration;
    bool has_unobserved_write;
  };
  LinearizationSet seen[2];
  seen[0].insert(from, unknown_outcome_);
  std::deque<SearchStep> queue{{from, false}};
  while (!queue.empty()) {
    if (seen[0].size() + seen[1].size() + out.size() > limits_.configurations_max) {
      return false;
    }
    const SearchStep step = queue.front();
    queue.pop_front();
    const Slots candidates = pending_ & ~step.configuration.linearized_slots;
    for (size_t i = candidates._Find_first(); i < kSlots; i = candidates._Find_next(i)) {
      const HistoryOperation& op = history_[op_of_slot_[i]];
      if (step.has_unobserved_write &&
          (op.kind == OpKind::kWrite || (op.outcome_unknown && op.kind == OpKind::kDelete))) {
        continue;
      }
      const std::optional<int64_t> state = apply_operation(op, step.configuration.state);
      // Skip an operation that would not change the value, such as a read.
      // linearize_noop_operations() has already applied those with a known outcome, and applying
      // the others gains nothing.
      if (!state || (*state == step.configuration.state && i != slot) ||
          has_earlier_equivalent(i, candidates)) {
        continue;
      }
      PartialLinearization after{*state, step.configuration.linearized_slots};
      after.linearized_slots.set(i);
      const bool linearized_noop = linearize_noop_operations(after);
      const bool has_unobserved_write = op.outcome_unknown && !linearized_noop;
      if (after.linearized_slots[slot]) {
        out.insert(after, unknown_outcome_);
      } else if (seen[has_unobserved_write ? 1 : 0].insert(after, unknown_outcome_)) {
        queue.push_back({after, has_unobserved_write});
      }
    }
  }
  return true;
}

// Pending operations with an unknown outcome and the same effect are interchangeable, so the search
// tries only the first of them. Returns true if an earlier slot holds such an equivalent operation.
bool LinearizationSearch::has_earlier_equivalent(size_t slot, const Slots& candidates) const {
  if (!unknown_outcome_[slot]) {
    return false;
  }
  const HistoryOperation& operation = history_[op_of_slot_[slot]];
  for (size_t i = candidates._Find_first(); i < slot; i = candidates._Find_next(i)) {
    const HistoryOperation& other = history_[op_of_slot_[i]];
    if (unknown_outcome_[i] && other.kind == operation.kind &&
        other.argument == operation.argument && other.expected == operation.expected) {
      return true;
    }
  }
  return false;
}

// Linearizes every pending operation that leaves the value unchanged and is consistent with it,
// such as a read that returned this value. Returns true if there was such an operation.
bool LinearizationSearch::linearize_noop_operations(PartialLinearization& c) const {
  bool linearized_noop = false;
  const Slots candidates = pending_ & ~c.linearized_slots & ~unknown_outcome_;
  for (size_t i = candidates._Find_first(); i < kSlots; i = candidates._Find_next(i)) {
    if (apply_operation(history_[op_of_slot_[i]], c.state) == std::optional(c.state)) {
      c.linearized_slots.set(i);
      linearized_noop = true;
    }
  }
  return linearized_noop;
}

std::string LinearizationSearch::explanation(uint32_t op) const {
  const HistoryOperation& culprit = history_[op];
  std::string text =
      str_format("no linearization explains {}\n  beside:", format_operation(culprit));
  std::vector<uint32_t> nearby_ops;
  for (uint32_t i = 0; i < history_.size(); ++i) {
    if (i != op && history_[i].start <= culprit.end) {
      nearby_ops.push_back(i);
    }
  }
  std::sort(nearby_ops.begin(), nearby_ops.end(),
            [this](uint32_t a, uint32_t b) { return history_[a].start > history_[b].start; });
  nearby_ops.resize(std::min<size_t>(nearby_ops.size(), 16));
  for (const uint32_t i : nearby_ops) {
    text += "\n    " + format_operation(history_[i]);
  }
  return text;
}

std::string format_value(int64_t value) {
  return value == kAbsent ? "none" : std::to_string(value);
}

}  // namespace

LinearizabilityResult check_linearizable(const std::vector<HistoryOperation>& history,
                                         const SearchLimits& limits) {
  return LinearizationSearch(history, limits).run();
}

std::string format_operation(const HistoryOperation& op) {
  std::string text = "c" + std::to_string(op.client) + " [" +
                     format_sim_time(op.start - Instant()) + ".." +
                     (op.outcome_unknown ? "?" : format_sim_time(op.end - Instant())) + "] ";
  std::string outcome = "no";
  if (op.outcome_unknown) {
    outcome = "unknown";
  } else if (op.ok) {
    outcome = "ok";
  }
  switch (op.kind) {
    case OpKind::kRead:
      return str_format("{}read : {}", text,
                        op.outcome_unknown ? "unknown" : format_value(op.result));
    case OpKind::kWrite:
      return str_format("{}write {} : {}", text, format_value(op.argument), outcome);
    case OpKind::kDelete: return str_format("{}delete : {}", text, outcome);
    case OpKind::kCas:
      return str_format("{}cas {} -> {} : {}", text, format_value(op.expected),
                        format_value(op.argument), outcome);
    case OpKind::kAdd:
      return str_format("{}add {} : {}", text, format_value(op.argument),
                        op.outcome_unknown ? "unknown" : format_value(op.result));
  }
  return text;
}

}  // namespace quorate::sim
