// SPDX-License-Identifier: Apache-2.0
// Graph: the running operators of one plan.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <vector>

#include "programs/stream/kernel/plan.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

class Graph {
 public:
  // The rows of the plan go to the sink, which must outlive the graph, as the plan must.
  Graph(const kernel::Plan& plan, Operator& sink);

  // The operator that takes the rows of a table; none if the plan does not read it.
  [[nodiscard]] Operator* source(const std::string& table) const;
  [[nodiscard]] bool has_source() const { return !sources_.empty(); }
  [[nodiscard]] uint64_t late_rows() const;
  [[nodiscard]] uint64_t timeless_rows() const;
  // The work of each operator since the last call, by node.
  [[nodiscard]] std::vector<Work> take_work() const;
  // True if an operator is; see there.
  [[nodiscard]] bool is_behind() const;
  [[nodiscard]] bool delays_barrier() const;
  [[nodiscard]] Status catch_up() const;
  [[nodiscard]] Status flush_deferred() const;
  [[nodiscard]] Status update() const;
  [[nodiscard]] bool is_full() const;
  // True if the query has given all its rows. Behind a LIMIT, that is before its sources end.
  [[nodiscard]] bool is_done() const { return operators_[last_]->is_done(); }
  // The memory of each operator, by node.
  [[nodiscard]] std::vector<size_t> bytes() const;
  // Runs the queries over fixed tables, unless the state that was restored has their rows.
  [[nodiscard]] Status begin() const;
  // Tells all sources that no more rows come.
  [[nodiscard]] Status end_inputs() const;

  // A barrier, at which nothing is under way: the state of all operators. The graph may go on
  // before the snapshot is written, but it must not end.
  [[nodiscard]] Result<kernel::Snapshot> snapshot(Scope scope) const;
  [[nodiscard]] Result<std::string> save(Scope scope) const;
  // Merges what save() wrote into a graph of the same plan. The first state is a whole one, and the
  // others are the changes since, in order.
  [[nodiscard]] Status restore(const std::vector<std::string_view>& states);
  // Returns one whole state that says the same as these. It may run on another thread while the
  // graph goes on.
  [[nodiscard]] Result<std::string> join_states(const std::vector<std::string_view>& states) const;
  // Shows what the operator of this node keeps of an input.
  [[nodiscard]] Status show(size_t node, size_t input, const Operator::ShowRows& visit) const {
    return operators_[node]->show(input, visit);
  }
  // Saves the state, and continues without it.
  [[nodiscard]] Result<std::string> save_and_clear() const;

 private:
  std::vector<std::unique_ptr<Operator>> operators_;  // by node
  std::map<std::string, Operator*> sources_;
  std::vector<Operator*> fixed_;
  size_t last_ = 0;  // the last operator that is no map
};

}  // namespace quorate::stream
