// SPDX-License-Identifier: Apache-2.0
// SessionOperator: holds rows back until their session has ended, and gives them with its begin and
// end. All rows of a session come before the next advance of time.
//
// A query finds the sessions among the rows of a key. It costs much more than to keep them, so it
// sees a key only when its first session is over. For that the operator knows the span of the first
// session of each key. Keys with the same hash share one, which may delay a session, but not
// change it.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <unordered_map>
#include <vector>

#include "programs/stream/kernel/plan.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

class SessionOperator final : public Operator {
 public:
  // The window says which column has the time, and how long a gap may be. The key is in the next
  // column.
  SessionOperator(std::shared_ptr<kernel::Query> query, kernel::Window window, bool is_ordered)
      : Operator(1),
        query_(std::move(query)),
        window_(window),
        is_ordered_(is_ordered),
        rows_(query_->make_inputs()) {}

  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Result<SavedState> save(Scope scope) override;
  [[nodiscard]] Status restore(const FoundState& state) override;
  [[nodiscard]] Result<std::string> join_pieces(const SavedState::Key& section,
                                                const kernel::Pieces& pieces) const override {
    return join_rows(*query_, section.second, pieces);
  }
  [[nodiscard]] Status show(size_t, const ShowRows& visit) override {
    return rows_.front().each(visit);
  }
  [[nodiscard]] size_t bytes() const override { return bytes_of(rows_); }
  void clear() override {
    Operator::clear();
    rows_.front().clear();
    spans_.clear();
  }

 private:
  struct Span {
    Time begin = 0;
    Time end = 0;  // with the gap
  };

  [[nodiscard]] Status on_time(Time time) override;
  void note(uint64_t key, Time time);
  // Puts the rows of the keys whose first session is over into another place.
  [[nodiscard]] Status take_over(Time time, kernel::Rows& over);
  [[nodiscard]] Status sort_out(Batch& sessions, Time time, std::map<Time, std::string>& by_end);

  const std::shared_ptr<kernel::Query> query_;
  const kernel::Window window_;
  const bool is_ordered_;                     // each end is a window of its own, the earliest first
  std::vector<kernel::Rows> rows_;            // one: those of open sessions
  std::unordered_map<uint64_t, Span> spans_;  // by hash of the key
  Time closed_to_ = kernel::kBeginOfTime;     // sessions that end before are closed
};

}  // namespace quorate::stream
