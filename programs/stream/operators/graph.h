// SPDX-License-Identifier: Apache-2.0
// OperatorGraph: the running operators of one plan.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <vector>

#include "programs/stream/kernel/plan.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

class OperatorGraph {
 public:
  // The result goes to `sink`. The plan and the sink must outlive the graph. If other queries read
  // the result as a materialized view, rows buffered here must reach them before their windows
  // close. Pass as `granularity` a time interval such that all those windows end at multiples of
  // it.
  OperatorGraph(const kernel::Plan& plan, Operator& sink, Time granularity = 0);

  // Sends the result to `source`, an input operator of another graph, in addition to the sink.
  // `source` must stay alive while this graph runs.
  void connect_output(Operator& source) const { operators_.back()->connect(source, 0); }

  // Makes the operator of a plan node record its work as `step`.
  void track_activity(size_t node, Activity::Step step) const {
    operators_[node]->track_activity(step);
  }

  // Returns the operator that receives the rows of a table, or null if the plan does not read it.
  [[nodiscard]] Operator* source(const std::string& table) const;
  [[nodiscard]] bool has_source() const { return !sources_.empty(); }
  [[nodiscard]] Time watermark_of(size_t node) const {
    return operators_[node]->current_watermark();
  }
  [[nodiscard]] Status advance_watermark_of(size_t node, size_t input, Time time) const {
    return operators_[node]->advance_watermark(input, time);
  }
  [[nodiscard]] uint64_t late_rows() const;
  [[nodiscard]] uint64_t null_time_rows() const;
  // Returns how many rows each operator has received and how much time it has spent since the last
  // call, indexed by plan node.
  [[nodiscard]] std::vector<OperatorStats> take_stats() const;
  // Each of the next six functions calls the Operator method of the same name on all operators.
  [[nodiscard]] bool has_pending_output() const;
  [[nodiscard]] bool delays_checkpoint() const;
  [[nodiscard]] Status emit_pending_output() const;
  [[nodiscard]] Status flush_deferred() const;
  [[nodiscard]] Status flush_mini_batch() const;
  [[nodiscard]] bool is_full() const;
  // Returns true if the query has emitted all its rows. With a LIMIT, that can happen before its
  // sources end.
  [[nodiscard]] bool is_done() const { return operators_[last_non_map_index_]->is_done(); }
  // Returns the memory usage of each operator, indexed by plan node.
  [[nodiscard]] std::vector<size_t> bytes() const;
  // Runs the queries that read no stream, only ordinary tables. Such a query emits all its rows at
  // once. After a restore, a query that had already run emits nothing.
  [[nodiscard]] Status run_static_queries() const;
  // Signals the end of input to all sources.
  [[nodiscard]] Status end_inputs() const;

  // Captures the state of all operators. REQUIRES: no batch is in flight. The graph may keep
  // running while the snapshot is serialized, but must not be destroyed.
  [[nodiscard]] Result<kernel::SnapshotSerializer> snapshot(SnapshotScope scope) const;
  [[nodiscard]] Result<std::string> save(SnapshotScope scope) const;
  // Merges the output of save() into a graph of the same plan. The first state must be a full one.
  // The others are incremental, oldest first.
  [[nodiscard]] Status restore(const std::vector<std::string_view>& states);
  // Restores one operator from the state of the node `saved_node` of another plan.
  [[nodiscard]] Status restore_node(size_t node, const std::vector<std::string_view>& states,
                                    size_t saved_node, const kernel::RowConversions& conversions);
  // Tells new operators the watermarks of the restored ones.
  [[nodiscard]] Status repeat_watermarks() const;
  // Makes the operators with auxiliary state process their rows, since an edit may drop that state.
  [[nodiscard]] Status flush_auxiliary() const;
  // Compacts a full state and the incremental states after it into one full state. This function
  // may be called on another thread while the graph keeps running.
  [[nodiscard]] Result<std::string> compact_states(
      const std::vector<std::string_view>& states) const;
  // Exports operator state: passes to `visit` the rows that the operator of plan node `node` stores
  // for its input number `input`.
  [[nodiscard]] Status export_rows(size_t node, size_t input,
                                   const Operator::ExportRowsCallback& visit) const {
    return operators_[node]->export_rows(input, visit);
  }
  // Returns the full state, and clears all operators.
  [[nodiscard]] Result<std::string> save_and_clear() const;

 private:
  std::vector<std::unique_ptr<Operator>> operators_;  // by node
  std::map<std::string, Operator*> sources_;
  std::vector<Operator*> static_operators_;
  std::vector<Operator*> auxiliary_operators_;
  size_t last_non_map_index_ = 0;  // index of the last operator before the final projections
};

}  // namespace quorate::stream
