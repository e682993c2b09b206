// SPDX-License-Identifier: Apache-2.0
// Joins outside windows: each pair of rows is given once, as soon as both are there.
#pragma once

#include <chrono>
#include <memory>
#include <vector>

#include "engine/stream/kernel/plan.h"
#include "engine/stream/operators/operator.h"

namespace quorate::stream {

// JoinOperator joins two streams. New rows of one side meet all rows of the other; then they are
// kept. Rows are gathered for a while, since each join reads all that is kept.
class JoinOperator final : public Operator {
 public:
  // A window names the column of the event time, if there is one (is_whole), and how long rows are
  // kept. As of: a left row waits until time has passed it, so that all right rows before it are
  // there; right rows meet nothing that came before.
  explicit JoinOperator(const kernel::Node& node)
      : Operator(2),
        query_(node.query),
        windows_(node.windows),
        is_as_of_(node.is_as_of),
        add_keys_(node.map),
        newest_(node.newest),
        kept_(query_->make_inputs()),
        fresh_(query_->make_inputs()) {}

  [[nodiscard]] Status push(size_t input, Batch& batch) override {
    arrived_ += batch.rows();
    return fresh_[input].push(batch);
  }
  [[nodiscard]] Status settle() override { return join(); }
  [[nodiscard]] Result<SavedState> save(Scope scope) override;
  [[nodiscard]] Status restore(const FoundState& state) override;
  [[nodiscard]] Result<std::string> join_pieces(const SavedState::Key& section,
                                                const kernel::Pieces& pieces) const override {
    return join_rows(*query_, section.second, pieces);
  }
  [[nodiscard]] Status show(size_t input, const ShowRows& visit) override {
    return kept_[input].each(visit);
  }
  void clear() override {
    Operator::clear();
    kept_ = query_->make_inputs();
    fresh_ = query_->make_inputs();
  }

 private:
  using Clock = std::chrono::steady_clock;

  [[nodiscard]] Status on_time(Time time) override;
  // A later join must not forget the partners of rows that still wait here.
  [[nodiscard]] Time done_to() const override { return joined_to_; }
  [[nodiscard]] Status join();
  [[nodiscard]] Status join_as_of();
  [[nodiscard]] Status run(const kernel::Rows& left, const kernel::Rows& right);
  // Moves the rows of this side that are older than `time`.
  [[nodiscard]] Status take_before(Time time, size_t side, kernel::Rows& rows,
                                   kernel::Rows& before) const;
  [[nodiscard]] Status forget();
  // Puts the newest of these right rows of each key back.
  [[nodiscard]] Status keep_newest(const kernel::Rows& old);

  const std::shared_ptr<kernel::Query> query_;
  const std::vector<kernel::Window> windows_;
  const bool is_as_of_;
  const std::shared_ptr<kernel::Map> add_keys_;
  const std::shared_ptr<kernel::Query> newest_;  // null: all old rows are forgotten
  std::vector<kernel::Rows> kept_;               // by side
  std::vector<kernel::Rows> fresh_;              // have met nothing yet
  std::vector<Time> forgotten_to_ = {kernel::kBeginOfTime, kernel::kBeginOfTime};
  Time joined_to_ = kernel::kBeginOfTime;
  Clock::time_point next_;
  size_t arrived_ = 0;  // rows since old ones were last looked for
};

// LookupOperator joins a stream with tables that do not change.
class LookupOperator final : public Operator {
 public:
  explicit LookupOperator(std::shared_ptr<kernel::Query> query)
      : Operator(1), query_(std::move(query)), rows_(query_->make_inputs()) {}
  [[nodiscard]] Status push(size_t input, Batch& batch) override;

 private:
  const std::shared_ptr<kernel::Query> query_;
  std::vector<kernel::Rows> rows_;
};

}  // namespace quorate::stream
