// SPDX-License-Identifier: Apache-2.0
// Operator: one node of a running query. It receives batches and watermarks on numbered inputs, and
// passes its output to the downstream operators synchronously, on the same thread.
//
// Between two batches, no rows are in flight between operators. So a checkpoint barrier is simply a
// moment between batches at which every operator saves its state. Saved state can be merged into
// another instance of the same operator.
#pragma once

#include <chrono>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/codec.h"
#include "base/status.h"
#include "programs/stream/kernel/program.h"
#include "programs/stream/metrics/stall_detector.h"

namespace quorate::stream {

// Counts the keys in a sample of rows, to report hot keys. If most rows have the same key,
// more threads do not make the job faster.
class HotKeyCounter {
 public:
  struct HotKey {
    std::string key = {};  // empty: too few rows were seen
    uint64_t percent = 0;  // percent of the rows
  };

  void add(const std::string& key, uint64_t rows = 1);
  void add(const HotKeyCounter& other);
  [[nodiscard]] HotKey hottest() const;

 private:
  // Only the first kKeysMax distinct keys are counted. A hot key is almost certainly among them.
  static constexpr size_t kKeysMax = 1'000;
  static constexpr uint64_t kSampledRowsMin = 50;
  std::map<std::string, uint64_t> rows_by_key_;
  uint64_t total_ = 0;
};

// Truncates a long text at a UTF-8 character boundary.
[[nodiscard]] std::string truncated(std::string text);

// Samples one row in 256 on average. The gaps between samples are random, because a fixed gap would
// be biased if keys repeat periodically.
class RowSampler {
 public:
  template <class Visit>
  void sample(size_t rows, const Visit& visit) {
    for (; next_sample_row_ < rows; next_sample_row_ += next_gap()) {
      visit(next_sample_row_);
    }
    next_sample_row_ -= rows;
  }

 private:
  [[nodiscard]] size_t next_gap() {
    random_ = random_ * 6'364'136'223'846'793'005 + 1'442'695'040'888'963'407;
    return 1 + (random_ >> 32) % 511;
  }
  uint64_t random_ = 1;
  size_t next_sample_row_ = 0;
};

using kernel::Batch;
using kernel::SnapshotScope;
using kernel::Time;

// Returns time / grain, rounded down. Plain division would round up for times before 1970.
[[nodiscard]] inline Time floor_div(Time time, Time granularity) {
  return time / granularity - (time % granularity < 0 ? 1 : 0);
}

// SavedState: the state of an operator for a checkpoint. `values` holds a few scalars and is always
// saved in full. Large data, such as the groups of one window, is split into `sections` that are
// saved incrementally (kernel/state.h). To delete a section, an operator omits it from its
// next SavedState.
struct SavedState {
  // Each operator defines its own keys, for example {start of the window, number of the input}.
  using Key = std::pair<Time, size_t>;
  std::string values = {};
  std::map<Key, kernel::SnapshotSerializer> sections = {};
};
// The state of an operator as it is read from a checkpoint.
struct RestoredState {
  std::string_view values = {};
  std::map<SavedState::Key, kernel::SnapshotChain> sections = {};
  kernel::RowConversions conversions = {};  // for the inputs whose columns an edit has changed

  [[nodiscard]] const kernel::RowConversion* conversion(size_t input) const {
    return conversions.contains(input) ? &conversions.at(input) : nullptr;
  }
};

// The number of rows that an operator received and the time that it spent, excluding the time
// of downstream operators.
struct OperatorStats {
  uint64_t rows = 0;
  std::chrono::nanoseconds time = {};
  HotKeyCounter keys = {};  // sampled keys, if the operator groups rows
};

class Operator {
 public:
  explicit Operator(size_t inputs) : input_watermarks_(inputs, kernel::kBeginOfTime) {}
  virtual ~Operator() = default;
  Operator(const Operator&) = delete;
  Operator& operator=(const Operator&) = delete;

  // Connects this operator's output to an input of `next`. `next` must outlive this operator.
  void connect(Operator& next, size_t input) { downstream_.emplace_back(&next, input); }

  // Makes the operator record its work as `step`, so that a stall can be attributed to it.
  void track_activity(Activity::Step step) { step_ = step; }
  [[nodiscard]] const Activity::Step& step() const { return step_; }

  [[nodiscard]] virtual Status push(size_t input, Batch& batch) = 0;
  // Calls push(), and adds the row count and the time spent to the operator's load metrics.
  // `is_late` says that all rows come from rows that were behind the watermark of their source. The
  // operator's own watermark cannot tell that exactly, because it depends on the batches.
  [[nodiscard]] Status receive(size_t input, Batch& batch, bool is_late = false);
  // Advances the watermark of an input to `time`. From now on, a row with an event time before
  // `time` is late. kEndOfTime signals the end of input.
  [[nodiscard]] Status advance_watermark(size_t input, Time time);

  // Signals that the rows since the previous call are the complete output of one window. The
  // argument is the end of the window, or kEndOfTime for a result over the whole input. For session
  // windows, the argument has no meaning.
  [[nodiscard]] virtual Status end_window(Time) { return Status::success(); }

  // Returns true while the operator still has rows to emit for the current watermark, as when it
  // closes a large window in steps. The watermark is passed downstream only after those rows.
  [[nodiscard]] virtual bool has_pending_output() const { return false; }
  // True if save() would have to wait for another thread now.
  [[nodiscard]] virtual bool delays_checkpoint() const { return false; }
  // Does about a millisecond of the work that is outstanding while has_pending_output() is true.
  [[nodiscard]] Status emit_pending_output();

  // Processes rows that were buffered for efficiency. Called when the source has no rows available.
  [[nodiscard]] virtual Status flush_deferred() { return Status::success(); }

  // Processes the buffered rows as one micro-batch, and emits the changes to the result
  // (mini_batch.h).
  [[nodiscard]] virtual Status flush_mini_batch() { return Status::success(); }
  // Returns true if so many rows are buffered that flush_mini_batch() should be called now.
  [[nodiscard]] virtual bool is_full() const { return false; }
  // Returns true if the operator will emit no more rows, whatever its input.
  [[nodiscard]] virtual bool is_done() const {
    return current_watermark_ == kernel::kEndOfTime && !has_pending_output();
  }
  // Estimates the memory usage of the state.
  [[nodiscard]] virtual size_t bytes() const { return 0; }

  // Returns the operator's state for a checkpoint, excluding watermarks. `SnapshotScope` selects
  // full or incremental snapshots for SavedState::sections. SavedState::values is always complete.
  [[nodiscard]] virtual Result<SavedState> save(SnapshotScope) { return SavedState(); }
  // Merges saved state into the operator. Only called if that state is not empty.
  [[nodiscard]] virtual Status restore(const RestoredState&) { return Status::success(); }
  // Each section of the state (see SavedState) is saved as a full snapshot followed by incremental
  // ones. This compacts them into one full snapshot. It may run on another thread, concurrently
  // with other calls. Only operators whose state has sections need to override it.
  [[nodiscard]] virtual Result<std::string> compact_snapshots(const SavedState::Key&,
                                                              const kernel::SnapshotChain&) const {
    return Status(Code::kCorrupted, "the checkpoint has state for a stateless operator");
  }
  // export_rows() exports the state that the operator holds for one input, by passing it to the
  // callback as readable rows. For GROUP BY, each row has the current aggregate values of one
  // group.
  using ExportRowsCallback = std::function<Status(Batch&)>;
  [[nodiscard]] virtual Status export_rows(size_t, const ExportRowsCallback&) {
    return Status::success();
  }
  // Drops the state, but keeps the watermarks. In a parallel job, a reader thread calls this after
  // it has saved its partial state for the main job to merge.
  virtual void clear() { late_rows_ = null_time_rows_ = 0; }

  // These two functions save and restore the watermarks and the counters of dropped rows. A
  // restored operator needs the watermarks to recognize late rows.
  void save_watermarks(Writer& writer) const;
  void restore_watermarks(Reader& reader);
  // Passes the watermark downstream again, for operators that are new since the checkpoint.
  [[nodiscard]] Status repeat_watermark() {
    const bool has_ended = current_watermark_ == kernel::kEndOfTime;
    return emit_watermark(has_ended ? current_watermark_ : output_watermark());
  }

  // Runs `call` and adds its duration to this operator's load metrics (see take_stats()).
  template <class Call>
  [[nodiscard]] Status run_timed(const Call& call) {
    const auto begin = std::chrono::steady_clock::now();
    Status status = step_.run(call);
    stats_.time += std::chrono::steady_clock::now() - begin;
    return status;
  }
  // Returns the load metrics collected since the last call, and resets them.
  [[nodiscard]] OperatorStats take_stats() { return std::exchange(stats_, {}); }

  [[nodiscard]] Time current_watermark() const { return current_watermark_; }
  // The number of rows that arrived after their window had closed.
  [[nodiscard]] uint64_t late_rows() const { return late_rows_; }
  // The number of rows that belong to no window, because their event time is NULL.
  [[nodiscard]] uint64_t null_time_rows() const { return null_time_rows_; }

 protected:
  void record_sampled_key(std::string key) { stats_.keys.add(truncated(std::move(key))); }
  // Called when the lowest input watermark has advanced to `time`, before it is passed downstream.
  [[nodiscard]] virtual Status on_watermark(Time) { return Status::success(); }
  [[nodiscard]] virtual Status on_emit_pending_output() { return Status::success(); }
  // Returns the output watermark: all results before it have been emitted. Operators that defer
  // work override this.
  [[nodiscard]] virtual Time output_watermark() const { return current_watermark_; }
  // Passes a watermark downstream, unless rows must still be emitted before it
  // (has_pending_output()).
  [[nodiscard]] Status emit_watermark(Time time);
  [[nodiscard]] Status emit_window_end(Time end);
  [[nodiscard]] Status emit(Batch& batch);

  uint64_t late_rows_ = 0;
  uint64_t null_time_rows_ = 0;
  bool is_input_late_ = false;  // see receive()

 private:
  std::vector<Time> input_watermarks_;  // watermark of each input
  Time current_watermark_ = kernel::kBeginOfTime;
  OperatorStats stats_;
  Activity::Step step_;
  std::vector<std::pair<Operator*, size_t>> downstream_;
};

// Returns the error for two result rows that have the same sink key.
[[nodiscard]] Status duplicate_key_error(std::string_view key);

[[nodiscard]] size_t bytes_of(const std::vector<kernel::RowBuffer>& inputs);

// Implements Operator::compact_snapshots() for operators that store the input rows of a query.
[[nodiscard]] Result<std::string> compact_row_snapshots(const kernel::WindowQuery& query,
                                                        size_t input,
                                                        const kernel::SnapshotChain& chain);

}  // namespace quorate::stream
