// SPDX-License-Identifier: Apache-2.0
// The operators whose rows update. When a key expires, they take its rows back. So the operators
// behind them need no TTL of their own, and the result is always that of some input.
#pragma once

#include <vector>

#include "programs/stream/operators/rounds.h"

namespace quorate::stream {

// TotalsOperator: GROUP BY without a window, over rows that are final. It keeps no rows: for each
// group the states of its aggregates and its last result, and the values that a DISTINCT aggregate
// has counted.
class TotalsOperator final : public RoundOperator {
 public:
  explicit TotalsOperator(const kernel::Node& node)
      : RoundOperator(node, 2), fresh_(node.aggregation) {}

  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] bool is_full() const override;
  [[nodiscard]] Result<SavedState> save(Scope scope) override;
  [[nodiscard]] Status restore(const FoundState& state) override;
  [[nodiscard]] Result<std::string> join_pieces(const SavedState::Key& section,
                                                const kernel::Pieces& pieces) const override;
  [[nodiscard]] Status show(size_t input, const ShowRows& visit) override;
  [[nodiscard]] size_t bytes() const override { return RoundOperator::bytes() + fresh_.bytes(); }
  void clear() override;

 private:
  // A partition while add() works on it.
  struct Group {
    uint64_t hash = 0;
    std::string_view before;
    std::string after;
  };

  [[nodiscard]] Status round() override;
  [[nodiscard]] std::vector<uint32_t> new_values(size_t function, const Batch& values,
                                                 Status& status);
  [[nodiscard]] Status add(Batch& states);
  [[nodiscard]] Status expire();

  kernel::Groups fresh_;  // the rows since the last round
  std::vector<Group> groups_ = std::vector<Group>(kernel::kBatchRowsMax);  // to reuse their memory
  Sample sample_;
};

// PartitionsOperator runs its query over all rows of the keys that have changed, and gives the
// difference from their last result. That result is kept, because a query may choose among equal
// ranks in another way each time.
class PartitionsOperator final : public RoundOperator {
 public:
  explicit PartitionsOperator(const kernel::Node& node)
      : RoundOperator(node, node.keeps_result_only ? 1 : node.inputs.size() + 1) {}
  [[nodiscard]] Status show(size_t input, const ShowRows& visit) override;

 private:
  [[nodiscard]] Status round() override;
  // The query runs over the kept rows of these partitions, and the further ones.
  [[nodiscard]] Status compute(const std::vector<uint64_t>& hashes, const Rows& further);
};

// UpdatingJoinOperator gives the difference between the join of the rows before a round and that of
// the rows after it, for the keys that have changed. If only one side has, and each of its rows
// gives its own results, the changed rows stand for that side.
class UpdatingJoinOperator final : public RoundOperator {
 public:
  explicit UpdatingJoinOperator(const kernel::Node& node) : RoundOperator(node, 2) {}
  [[nodiscard]] Status show(size_t input, const ShowRows& visit) override;

 private:
  struct Key {
    std::array<Changes, 2> sides;
    [[nodiscard]] bool has_changed(size_t side) const {
      return !sides[side].added.empty() || !sides[side].removed.empty();
    }
  };
  using Keys = std::unordered_map<uint64_t, Key>;

  [[nodiscard]] Status round() override;
  [[nodiscard]] Status add_join(const Keys& keys, bool is_after, Difference& difference);
};

// UpsertOperator keeps the newest row of each key of a changing table, and takes back the one
// before.
class UpsertOperator final : public RoundOperator {
 public:
  explicit UpsertOperator(const kernel::Node& node) : RoundOperator(node, 1) {}
  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Status show(size_t input, const ShowRows& visit) override;

 private:
  [[nodiscard]] Status round() override;
};

// ChangesOperator ends a query. With a key of the sink, it takes a row back only if no other one
// replaces it, and fails if two rows have the same key.
class ChangesOperator final : public RoundOperator {
 public:
  explicit ChangesOperator(const kernel::Node& node) : RoundOperator(node, 1) {}
  [[nodiscard]] Status push(size_t input, Batch& batch) override;

 private:
  [[nodiscard]] Status round() override;
  // Calls `visit` with the number of each row, the hash of its key and the key as a record.
  using EachKey = std::function<Status(size_t row, uint64_t hash, const std::string& record)>;
  [[nodiscard]] Status each_key(const Rows& rows, const EachKey& visit) const;
};

}  // namespace quorate::stream
