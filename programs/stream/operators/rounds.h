// SPDX-License-Identifier: Apache-2.0
// RoundOperator: lets rows wait, and then works on all of them in one round.
//
// A result that updates is a stream of rows that come and rows that are taken back. All operators
// of a graph have their rounds in turn, from the sources onwards, so afterwards the result is
// exactly that of the rows so far. Within a round the order of its rows means nothing.
//
// An operator whose rows are final has rounds of its own as well, when time advances. It holds
// time back while rows wait.
//
// A part of a job (parts.h) never has a round with rows: they wait, and move to the job as state.
#pragma once

#include <chrono>
#include <functional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "programs/stream/kernel/plan.h"
#include "programs/stream/operators/operator.h"
#include "programs/stream/operators/partitions.h"

namespace quorate::stream {

// Difference: rows that come and go, without those that do both.
class Difference {
 public:
  void add(std::string_view row, int64_t count);
  // In the order in which they were first added.
  [[nodiscard]] std::vector<std::string_view> rows(bool are_taken_back) const;

 private:
  using Counts = std::unordered_map<std::string, int64_t>;
  Counts counts_;
  std::vector<const Counts::value_type*> order_;
};

class RoundOperator : public Operator {
 public:
  // By default a batch has the columns of its format, of which the last one is the hash of the key,
  // and then the one that takes a row back.
  [[nodiscard]] Status push(size_t input, Batch& batch) override;
  [[nodiscard]] Status update() override;
  [[nodiscard]] Status flush_deferred() override {
    return node_.is_updating ? Status::success() : update();
  }
  [[nodiscard]] bool is_full() const override;
  [[nodiscard]] Result<SavedState> save(Scope scope) override;
  [[nodiscard]] Status restore(const FoundState& state) override;
  [[nodiscard]] Result<std::string> join_pieces(const SavedState::Key& section,
                                                const kernel::Pieces& pieces) const override;
  [[nodiscard]] size_t bytes() const override;
  void clear() override;

 protected:
  // The rows of one key that wait, as records.
  struct Changes {
    std::string added;
    std::string removed;
  };
  using Rows = std::vector<std::string_view>;

  // The node must outlive the operator.
  RoundOperator(const kernel::Node& node, size_t kept)
      : Operator(node.inputs.size()), node_(node), waiting_(node.inputs.size()), kept_(kept) {}

  [[nodiscard]] virtual Status round() = 0;

  // Lets a row wait as a record that begins with `head`.
  void wait(size_t input, uint64_t hash, std::string_view head, std::string_view row);
  // For records whose head is one byte, which says whether the row is taken back.
  [[nodiscard]] static Changes changes_in(std::string_view records);
  [[nodiscard]] Status apply(const Changes& changes, uint64_t hash, Partitions& kept);
  // The partitions that have had no row for this long. It looks a few times in each such length,
  // and finds none otherwise.
  [[nodiscard]] std::vector<uint64_t> expired(size_t kept, Time ttl);
  // Runs the query of the node over these rows of each input.
  [[nodiscard]] Status run(const std::vector<Rows>& inputs, const kernel::Visit& visit);
  [[nodiscard]] Status give(const kernel::RowFormat& format, const Rows& rows, bool are_taken_back);
  [[nodiscard]] Status give(const Difference& difference);

  const kernel::Node& node_;
  std::vector<Partitions> waiting_;  // by input
  std::vector<Partitions> kept_;
  size_t arrived_ = 0;                   // rows since the last round
  size_t reread_ = 0;                    // rows that the last round has run its query over
  bool is_first_ = true;                 // this process has had no round
  Time done_to_ = kernel::kBeginOfTime;  // the time of the last round

 private:
  using Clock = std::chrono::steady_clock;

  [[nodiscard]] Status on_time(Time time) override;
  [[nodiscard]] Time done_to() const override { return node_.is_updating ? now() : done_to_; }
  [[nodiscard]] Status run_round();

  Clock::time_point next_;
  std::unordered_map<size_t, Time> last_sweep_;  // by the number of the partitions
  std::string record_;
};

}  // namespace quorate::stream
