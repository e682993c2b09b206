// SPDX-License-Identifier: Apache-2.0
// AggregateOperator: GROUP BY, in panes of event time.
//
//   rows ->  |pane|pane|pane|pane|      a pane is as long as the slide
//            [   window     ]           a window merges copies of its panes when time passes its
//            end
//                 [   window     ]
//
// A tumbling window is one pane, which is finished without a copy. If checkpoints have moved many
// of its groups away, another thread merges them first. A barrier waits for it, but rows do not.
//
// A sliding window with many groups closes in steps, between which new rows come. First another
// thread sorts the groups of its panes into parts (kernel/state.h). Then each step merges some
// parts of all panes. The results leave together after the last one, and a checkpoint before that
// holds the panes alone: so the window closes again after a restart.
#pragma once

#include <future>
#include <limits>
#include <map>
#include <memory>
#include <optional>

#include "programs/stream/kernel/plan.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

class AggregateOperator final : public Operator {
 public:
  // `greatest`: only the rows with the greatest value of this column of a window are needed.
  AggregateOperator(std::shared_ptr<const kernel::Aggregation> aggregation, kernel::Window window,
                    std::optional<size_t> greatest)
      : Operator(1), aggregation_(std::move(aggregation)), window_(window), greatest_(greatest) {}

  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Status end_window(Time) override {
    return window_.is_whole ? on_time(now()) : Status::success();
  }
  [[nodiscard]] bool is_behind() const override { return closing_ || gathering_; }
  [[nodiscard]] bool delays_barrier() const override { return gathering_ || is_dividing(); }
  [[nodiscard]] Result<SavedState> save(Scope scope) override;
  [[nodiscard]] Status restore(const FoundState& state) override;
  [[nodiscard]] Result<std::string> join_pieces(const SavedState::Key& section,
                                                const kernel::Pieces& pieces) const override;
  [[nodiscard]] Status show(size_t input, const ShowRows& visit) override;
  [[nodiscard]] size_t bytes() const override;
  void clear() override {
    Operator::clear();
    closing_.reset();
    gathering_.reset();
    panes_.clear();
  }

 private:
  // The window that closes. Rows that come now are late for it.
  struct Closing {
    Time begin = 0;
    size_t part = 0;  // the first one that was not merged
    size_t step = kernel::Groups::kParts;
    int64_t greatest = std::numeric_limits<int64_t>::min();
    kernel::Rows results;
    size_t groups = 0;                 // of the newest pane, when the other thread began
    std::future<Status> divided = {};  // valid while that thread may use the panes
  };

  // A tumbling window whose groups another thread merges. Rows that come now are late for it.
  struct Gathering {
    Time begin = 0;
    kernel::Groups groups;
    std::future<Status> done;  // last, so that the thread has ended when the groups go
  };

  [[nodiscard]] Status on_time(Time time) override;
  [[nodiscard]] Status on_catch_up() override;
  void begin_gathering(Time begin);
  // Waits for the other thread.
  [[nodiscard]] Status finish_gathered();
  [[nodiscard]] Status push_pane(Time begin, Batch& rows);
  void begin_closing(Time begin);
  [[nodiscard]] bool is_dividing() const { return closing_ && closing_->divided.valid(); }
  // Waits for the other thread.
  [[nodiscard]] Status finish_dividing();
  [[nodiscard]] Status close_part();
  [[nodiscard]] Status close_now();
  [[nodiscard]] Status close_before_change(Time pane);
  [[nodiscard]] Status give(Closing window);
  [[nodiscard]] Status finish(kernel::Groups& groups, Time begin);
  [[nodiscard]] kernel::Groups& pane(Time begin);
  [[nodiscard]] Time open_from(Time begin) const;
  [[nodiscard]] Time first_open() const;

  const std::shared_ptr<const kernel::Aggregation> aggregation_;
  const kernel::Window window_;
  const std::optional<size_t> greatest_;
  std::map<Time, kernel::Groups> panes_;  // by begin
  std::optional<Closing> closing_;
  std::unique_ptr<Gathering> gathering_;
  Time closed_to_ = kernel::kBeginOfTime;  // rows are late for windows that end by then
  Sample sample_;
};

}  // namespace quorate::stream
