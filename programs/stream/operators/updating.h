// SPDX-License-Identifier: Apache-2.0
// The operators that can retract or replace rows that they emitted earlier. When the TTL of a key's
// state expires, the operator retracts the key's rows, as if the input rows had been deleted. So
// downstream operators need no TTL of their own.
#pragma once

#include <map>
#include <vector>

#include "programs/stream/operators/mini_batch.h"

namespace quorate::stream {

// RunningTotalsOperator: GROUP BY without a window, over append-only input. It stores no rows. For
// each group, it stores the aggregate states, the last result, and the values that DISTINCT
// aggregates have seen.
class RunningTotalsOperator final : public MiniBatchOperator {
 public:
  explicit RunningTotalsOperator(const kernel::PlanNode& node)
      : MiniBatchOperator(node, 2), delta_(node.aggregation) {}

  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] bool is_full() const override;
  [[nodiscard]] Result<SavedState> save(SnapshotScope scope) override;
  [[nodiscard]] Status restore(const RestoredState& state) override;
  [[nodiscard]] Result<std::string> compact_snapshots(
      const SavedState::Key& section, const kernel::SnapshotChain& chain) const override;
  [[nodiscard]] Status export_rows(size_t input, const ExportRowsCallback& visit) override;
  [[nodiscard]] size_t bytes() const override {
    return MiniBatchOperator::bytes() + delta_.bytes();
  }
  void clear() override;

 private:
  // The encoded state of all GROUP BY groups whose keys hash to `hash`. merge_partial_states()
  // merges new aggregate states into `before`, and puts the result in `after`.
  struct GroupBucket {
    uint64_t hash = 0;
    std::string_view before;
    std::string after;
  };

  [[nodiscard]] Status process_round() override;
  [[nodiscard]] std::vector<uint32_t> new_distinct_rows(size_t function, const Batch& values,
                                                        Status& status);
  [[nodiscard]] Status merge_partial_states(Batch& states);
  [[nodiscard]] Status expire();

  kernel::GroupByState delta_;  // aggregates the rows that have arrived since the last round
  // Scratch space of merge_partial_states().
  std::vector<GroupBucket> groups_ = std::vector<GroupBucket>(kernel::kBatchRowsMax);
  RowSampler sampler_;
};

// KeyRecomputeOperator runs its query over all rows of the changed keys, and emits the difference
// from their previous result. That result is stored rather than recomputed, because a retraction
// must match the row that was emitted, and a query such as a top-n may break ties differently each
// time.
class KeyRecomputeOperator final : public MiniBatchOperator {
 public:
  explicit KeyRecomputeOperator(const kernel::PlanNode& node)
      : MiniBatchOperator(node, node.keeps_result_only ? 1 : node.inputs.size() + 1) {}
  [[nodiscard]] Status export_rows(size_t input, const ExportRowsCallback& visit) override;

 private:
  [[nodiscard]] Status process_round() override;
  // A projection or filter that an edit has added receives retractions of rows that it has never
  // seen. These two functions find such rows, and retract the results that they would have had.
  void add_unseen_rows(uint64_t hash, KeyDelta& changes, std::string& unseen) const;
  [[nodiscard]] Status retract_results_of(std::string_view records);
  // Runs the query again for the keys with these `hashes`, and emits the changes to the result. The
  // query reads the stored rows of those keys and the extra rows in `extra_rows`.
  [[nodiscard]] Status recompute(const std::vector<uint64_t>& hashes, const Rows& extra_rows);
  [[nodiscard]] bool should_adjust_sums(uint64_t hash, const KeyDelta& changes) const;
  // Updates the sums of large GROUP BY groups incrementally, from only the added and removed rows.
  // If a group needs a full recomputation, its hash is appended to `hashes_to_recompute`.
  [[nodiscard]] Status adjust_groups(const std::map<uint64_t, KeyDelta>& groups,
                                     std::vector<uint64_t>& hashes_to_recompute);
  // Runs the query, and calls `visit` with each encoded row of its result and the hash of its key.
  using ResultRowVisitor = std::function<void(uint64_t hash, std::string_view row)>;
  [[nodiscard]] Status for_each_result(const std::vector<Rows>& inputs,
                                       const ResultRowVisitor& visit);
};

// UpdatingJoinOperator computes the join twice for each changed key, over its old rows and over its
// new rows, and emits the difference. There is a shortcut if only one side has changed and its rows
// can be joined independently of each other (PlanNode::is_linear). Then only the changed rows are
// joined with the other side.
class UpdatingJoinOperator final : public MiniBatchOperator {
 public:
  explicit UpdatingJoinOperator(const kernel::PlanNode& node) : MiniBatchOperator(node, 2) {}
  [[nodiscard]] Status export_rows(size_t input, const ExportRowsCallback& visit) override;

 private:
  struct KeyChanges {
    std::array<KeyDelta, 2> sides;
    [[nodiscard]] bool has_changed(size_t side) const {
      return !sides[side].added.empty() || !sides[side].removed.empty();
    }
  };
  using ChangesByKey = std::unordered_map<uint64_t, KeyChanges>;

  [[nodiscard]] Status process_round() override;
  [[nodiscard]] Status add_join_to_delta(const ChangesByKey& keys, bool is_after_change,
                                         RowDelta& difference);
};

// UpsertOperator reads a changelog table. It stores the newest row of each key, and retracts that
// row when a newer one replaces it.
class UpsertOperator final : public MiniBatchOperator {
 public:
  explicit UpsertOperator(const kernel::PlanNode& node) : MiniBatchOperator(node, 1) {}
  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Status export_rows(size_t input, const ExportRowsCallback& visit) override;

 private:
  [[nodiscard]] Status process_round() override;
};

// ChangelogOperator turns the output of a query that can retract rows into changes for the sink. If
// the sink has a key, a retraction and a new row with the same key become a single update. The
// operator fails if two current result rows have the same sink key.
class ChangelogOperator final : public MiniBatchOperator {
 public:
  explicit ChangelogOperator(const kernel::PlanNode& node) : MiniBatchOperator(node, 1) {}
  [[nodiscard]] Status push(size_t input, Batch& batch) override;

 private:
  [[nodiscard]] Status process_round() override;
  // Calls `visit` with the index of each row, the hash of its key, and the key encoded as a record.
  using RowKeyVisitor = std::function<Status(size_t row, uint64_t hash, const std::string& record)>;
  [[nodiscard]] Status for_each_key(const Rows& rows, const RowKeyVisitor& visit) const;
};

}  // namespace quorate::stream
