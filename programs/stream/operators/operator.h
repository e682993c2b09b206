// SPDX-License-Identifier: Apache-2.0
// Operator: a part of a running query. Batches and the progress of event time come in by numbered
// inputs and leave to the operators behind it, on the same thread and before the call returns.
//
// Between two batches nothing is under way, so that a barrier is a moment at which every operator
// saves its state. What is saved can be merged with the state of another copy of the operator.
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

namespace quorate::stream {

// Keys: how often each key was seen among some of the rows. A job whose rows have the same key for
// the most part is slow however many threads it has, and people want to know that key.

class Keys {
 public:
  struct Hot {
    std::string key = {};  // empty: too few rows were seen
    uint64_t share = 0;    // percent of the rows
  };

  void add(const std::string& key, uint64_t rows = 1);
  void add(const Keys& other);
  [[nodiscard]] Hot hottest() const;

 private:
  static constexpr size_t kKeysMax = 1'000;  // a hot key is among the first ones
  static constexpr uint64_t kRowsLeast = 50;
  std::map<std::string, uint64_t> rows_;
  uint64_t all_ = 0;
};

// A long text is cut, between two characters.
[[nodiscard]] std::string shortened(std::string text);

// Chooses one row in 256, on average. The distances differ, because keys may come in turns.
class Sample {
 public:
  template <class Visit>
  void choose(size_t rows, const Visit& visit) {
    for (; next_ < rows; next_ += distance()) {
      visit(next_);
    }
    next_ -= rows;
  }

 private:
  [[nodiscard]] size_t distance() {
    random_ = random_ * 6'364'136'223'846'793'005 + 1'442'695'040'888'963'407;
    return 1 + (random_ >> 32) % 511;
  }
  uint64_t random_ = 1;
  size_t next_ = 0;
};

using kernel::Batch;
using kernel::Scope;
using kernel::Time;

// The number of the multiple of `grain` at or before the time. Division rounds towards zero, which
// is upwards for times before 1970.
[[nodiscard]] inline Time grain_of(Time time, Time grain) {
  return time / grain - (time % grain < 0 ? 1 : 0);
}

// The state of an operator on its way into a checkpoint: some values, and sections such as panes,
// each with a snapshot (kernel/state.h). A section that is missing was dropped.
struct SavedState {
  using Key = std::pair<Time, size_t>;  // the begin of a pane, or 0; an input, or another number
  std::string values = {};
  std::map<Key, kernel::Snapshot> sections = {};
};
// The same on its way back.
struct FoundState {
  std::string_view values = {};
  std::map<SavedState::Key, kernel::Pieces> sections = {};
};

// Work: the rows that came to an operator, and the time that they took there: without the operators
// behind it.
struct Work {
  uint64_t rows = 0;
  std::chrono::nanoseconds time = {};
  Keys keys = {};  // of an operator that groups rows
};

class Operator {
 public:
  explicit Operator(size_t inputs) : times_(inputs, kernel::kBeginOfTime) {}
  virtual ~Operator() = default;
  Operator(const Operator&) = delete;
  Operator& operator=(const Operator&) = delete;

  // The rows of this operator go to that input of the other, which must outlive it.
  void connect(Operator& next, size_t input) { next_.emplace_back(&next, input); }

  [[nodiscard]] virtual Status push(size_t input, Batch& batch) = 0;
  // The same, counted as work.
  [[nodiscard]] Status receive(size_t input, Batch& batch);
  // Rows that come later on this input are not older than `time`, or are late. kEndOfTime: no more
  // rows come.
  [[nodiscard]] Status advance(size_t input, Time time);

  // The rows since the last such call were all that one window gives. It ends at this time, which
  // is kEndOfTime for a result of the whole input, and means nothing for sessions.
  [[nodiscard]] virtual Status end_window(Time) { return Status::success(); }

  // True while rows are still to be given for a time that has come. Operators behind this one learn
  // of that time afterwards.
  [[nodiscard]] virtual bool is_behind() const { return false; }
  // True if save() would have to wait for another thread now.
  [[nodiscard]] virtual bool delays_barrier() const { return false; }
  // Does a part of that work, about a millisecond.
  [[nodiscard]] Status catch_up();

  // No row is there to be read: what was put off to do more at once is done now.
  [[nodiscard]] virtual Status flush_deferred() { return Status::success(); }

  // The job wants a result that updates to be current now (rounds.h).
  [[nodiscard]] virtual Status update() { return Status::success(); }
  // True if so many rows wait for that call that it should not be put off.
  [[nodiscard]] virtual bool is_full() const { return false; }
  // True if it will give no more rows, whatever comes.
  [[nodiscard]] virtual bool is_done() const { return now_ == kernel::kEndOfTime && !is_behind(); }
  // The memory that its state needs, roughly.
  [[nodiscard]] virtual size_t bytes() const { return 0; }

  // Returns what the operator keeps, without its time. The scope is that of the sections.
  [[nodiscard]] virtual Result<SavedState> save(Scope) { return SavedState(); }
  // Adds what save() wrote. Only an operator whose save() gives something gets it.
  [[nodiscard]] virtual Status restore(const FoundState&) { return Status::success(); }
  // Returns one piece that says the same as these of a section. It may run on another thread than
  // the rest. Only an operator whose save() gives sections gets this call.
  [[nodiscard]] virtual Result<std::string> join_pieces(const SavedState::Key&,
                                                        const kernel::Pieces&) const {
    return Status(Code::kCorrupted, "this operator keeps nothing");
  }
  // Shows what the operator keeps of an input, as rows that people can read: groups with the values
  // that they have now.
  using ShowRows = std::function<Status(Batch&)>;
  [[nodiscard]] virtual Status show(size_t, const ShowRows&) { return Status::success(); }
  // Forgets what save() returns: another copy continues with it. Time stays.
  virtual void clear() { late_rows_ = timeless_rows_ = 0; }

  // How far time has come, which decides which rows are late.
  void save_time(Writer& writer) const;
  void restore_time(Reader& reader);

  // Counts the time of a call into this operator as its work.
  template <class Call>
  [[nodiscard]] Status measured(const Call& call) {
    const auto begin = std::chrono::steady_clock::now();
    Status status = call();
    work_.time += std::chrono::steady_clock::now() - begin;
    return status;
  }
  // The work since the last call.
  [[nodiscard]] Work take_work() { return std::exchange(work_, {}); }

  // Rows that came after their window was closed.
  [[nodiscard]] uint64_t late_rows() const { return late_rows_; }
  // Rows whose event time is NULL, so that they are in no window.
  [[nodiscard]] uint64_t timeless_rows() const { return timeless_rows_; }

 protected:
  void note_key(std::string key) { work_.keys.add(shortened(std::move(key))); }
  // The time of all inputs has reached `time`; called before the operators behind learn of it.
  [[nodiscard]] virtual Status on_time(Time) { return Status::success(); }
  [[nodiscard]] virtual Status on_catch_up() { return Status::success(); }
  // The time up to which all results have been given, if on_time() may put that off.
  [[nodiscard]] virtual Time done_to() const { return now_; }
  // Notifies the operators behind of the time, unless this one is behind.
  [[nodiscard]] Status tell_time(Time time);
  [[nodiscard]] Status tell_window_end(Time end);
  [[nodiscard]] Status emit(Batch& batch);
  [[nodiscard]] Time now() const { return now_; }

  uint64_t late_rows_ = 0;
  uint64_t timeless_rows_ = 0;

 private:
  std::vector<Time> times_;  // by input
  Time now_ = kernel::kBeginOfTime;
  Work work_;
  std::vector<std::pair<Operator*, size_t>> next_;
};

// The error for two rows of a result that have this key of the sink.
[[nodiscard]] Status duplicate_key(std::string_view key);

[[nodiscard]] size_t bytes_of(const std::vector<kernel::Rows>& inputs);

// Operator::join_pieces() of those that keep the rows of a query, by input.
[[nodiscard]] Result<std::string> join_rows(const kernel::Query& query, size_t input,
                                            const kernel::Pieces& pieces);

}  // namespace quorate::stream
