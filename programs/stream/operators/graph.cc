// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/graph.h"

#include <algorithm>
#include <memory>
#include <numeric>
#include <utility>

#include "base/codec.h"
#include "programs/stream/kernel/batch.h"
#include "programs/stream/kernel/plan.h"
#include "programs/stream/operators/aggregate.h"
#include "programs/stream/operators/join.h"
#include "programs/stream/operators/keyed_function.h"
#include "programs/stream/operators/operator.h"
#include "programs/stream/operators/ordered.h"
#include "programs/stream/operators/query.h"
#include "programs/stream/operators/session.h"
#include "programs/stream/operators/unique.h"
#include "programs/stream/operators/updating.h"

namespace quorate::stream {

// The stateless operators.

// Forwards its input unchanged. Used for sources and UNION ALL.
class PassThroughOperator final : public Operator {
 public:
  using Operator::Operator;
  [[nodiscard]] Status push(size_t, Batch& batch) override { return emit(batch); }
  [[nodiscard]] Status end_window(Time end) override { return emit_window_end(end); }
};

class MapOperator final : public Operator {
 public:
  explicit MapOperator(std::shared_ptr<kernel::FilterProject> map)
      : Operator(1), map_(std::move(map)) {}
  [[nodiscard]] Status push(size_t, Batch& batch) override {
    return map_->push(batch, [this](Batch& result) { return emit(result); });
  }
  [[nodiscard]] Status end_window(Time end) override { return emit_window_end(end); }

 private:
  const std::shared_ptr<kernel::FilterProject> map_;
};

// Drops and counts the rows that have no timestamp, and so belong to no window.
class NullTimestampFilter final : public Operator {
 public:
  explicit NullTimestampFilter(const kernel::PlanNode& node) : Operator(1), node_(node) {}
  [[nodiscard]] Status push(size_t, Batch& batch) override {
    const std::vector<Time> times = batch.times(node_.time_columns[0]);
    if (std::ranges::count(times, kernel::kBeginOfTime) == 0) {
      return emit(batch);
    }
    std::vector<bool> retractions;
    if (node_.is_updating) {
      retractions = kernel::bool_column_values(batch, batch.columns() - 1);
    } else {
      retractions = std::vector<bool>(times.size());
    }
    std::vector<uint32_t> rows;
    for (uint32_t row = 0; row < times.size(); ++row) {
      if (times[row] != kernel::kBeginOfTime) {
        rows.push_back(row);
      } else {
        null_time_rows_ = retractions[row] ? null_time_rows_ - 1 : null_time_rows_ + 1;
      }
    }
    Status status;
    kernel::select_rows(batch, std::move(rows), [&](Batch& subset) { status = emit(subset); });
    return status;
  }
  [[nodiscard]] Status end_window(Time end) override { return emit_window_end(end); }

 private:
  const kernel::PlanNode& node_;
};

// Emits a row once for each sliding window that contains it.
class WindowExpandOperator final : public Operator {
 public:
  WindowExpandOperator(kernel::WindowSpec window, std::vector<size_t> times)
      : Operator(1), window_(window), time_columns_(std::move(times)) {}
  [[nodiscard]] Status push(size_t, Batch& batch) override {
    for (Time shift = window_.slide - window_.size; shift <= 0; shift += window_.slide) {
      RETURN_IF_ERROR(kernel::with_shifted_times(batch, time_columns_, shift,
                                                 [this](Batch& rows) { return emit(rows); }));
    }
    return Status::success();
  }
  [[nodiscard]] Status end_window(Time end) override { return emit_window_end(end); }

 private:
  const kernel::WindowSpec window_;
  const std::vector<size_t> time_columns_;
};

namespace {

std::unique_ptr<Operator> make_operator(const kernel::PlanNode& node, Time granularity) {
  switch (node.kind) {
    case kernel::PlanNode::Kind::kSource: return std::make_unique<PassThroughOperator>(1);
    case kernel::PlanNode::Kind::kUnion:
      return std::make_unique<PassThroughOperator>(node.inputs.size());
    case kernel::PlanNode::Kind::kMap: return std::make_unique<MapOperator>(node.map);
    case kernel::PlanNode::Kind::kDropNullTime: return std::make_unique<NullTimestampFilter>(node);
    case kernel::PlanNode::Kind::kCheckUnique:
      return std::make_unique<UniqueKeyCheckOperator>(node);
    case kernel::PlanNode::Kind::kExpandPanes:
      return std::make_unique<WindowExpandOperator>(node.windows.front(), node.time_columns);
    case kernel::PlanNode::Kind::kAggregate:
      return std::make_unique<AggregateOperator>(node.aggregation, node.windows.front(),
                                                 node.max_filter_column);
    case kernel::PlanNode::Kind::kSession:
      return std::make_unique<SessionOperator>(node.query, node.windows.front(), node.is_ordered);
    case kernel::PlanNode::Kind::kJoin: return std::make_unique<JoinOperator>(node);
    case kernel::PlanNode::Kind::kLookup:
      return std::make_unique<LookupOperator>(node, granularity);
    case kernel::PlanNode::Kind::kQuery:
      return std::make_unique<WindowQueryOperator>(node.query, node.windows);
    case kernel::PlanNode::Kind::kLimit: return std::make_unique<LimitOperator>(node);
    case kernel::PlanNode::Kind::kOver: return std::make_unique<OverOperator>(node);
    case kernel::PlanNode::Kind::kKeyedFunction:
      return std::make_unique<KeyedFunctionOperator>(node);
    case kernel::PlanNode::Kind::kUpdatingAggregate:
      return std::make_unique<RunningTotalsOperator>(node);
    case kernel::PlanNode::Kind::kRecomputeByKey:
      return std::make_unique<KeyRecomputeOperator>(node);
    case kernel::PlanNode::Kind::kUpdatingJoin: return std::make_unique<UpdatingJoinOperator>(node);
    case kernel::PlanNode::Kind::kUpsert: return std::make_unique<UpsertOperator>(node);
    case kernel::PlanNode::Kind::kNetChanges: return std::make_unique<ChangelogOperator>(node);
  }
  return nullptr;
}

struct SavedOperator {
  std::string watermarks;
  SavedState state;
};

// Serializes the state of all operators. An operator splits its large data into sections, such as
// one per window. For each operator, this writes the watermarks, the scalar values, the number of
// sections, and then each section's key and snapshot.
Result<std::string> encode_operators(const std::vector<SavedOperator>& operators) {
  std::string bytes;
  Writer writer(bytes);
  for (const SavedOperator& op : operators) {
    writer.bytes(op.watermarks);
    writer.bytes(op.state.values);
    writer.varint(op.state.sections.size());
    for (const auto& [key, snapshot] : op.state.sections) {
      const auto section_bytes = snapshot();
      RETURN_IF_ERROR(section_bytes);
      if (section_bytes->size() > bytes.capacity()) {
        // Reserve extra space, so that appending the small sections that follow does not reallocate
        // the buffer and copy this large section.
        bytes.reserve(bytes.size() + section_bytes->size() + section_bytes->size() / 8);
      }
      writer.u64(static_cast<uint64_t>(key.first));
      writer.varint(key.second);
      writer.bytes(*section_bytes);
    }
  }
  return bytes;
}

// The saved state of one operator, collected from a full checkpoint and the incremental checkpoints
// after it.
struct RestoredOperator {
  std::string_view watermarks;  // the serialized watermarks from the newest state
  RestoredState state;
};

// Combines a full state and the incremental states after it. For each operator, the newest
// watermarks and scalar values win, and the snapshots of each section (a part of the state, such as
// one window) are collected in order. A section that is missing from a later state has been
// deleted. If `is_prefix` is set, the states may have more operators.
Result<std::vector<RestoredOperator>> read_states(const std::vector<std::string_view>& states,
                                                  size_t operators, bool is_prefix = false) {
  std::vector<RestoredOperator> restored_operators(operators);
  for (const std::string_view bytes : states) {
    Reader reader(bytes);
    for (RestoredOperator& op : restored_operators) {
      op.watermarks = reader.bytes();
      op.state.values = reader.bytes();
      auto previous_sections = std::exchange(op.state.sections, {});
      for (uint64_t left = reader.count(10); left > 0; --left) {
        const auto time = static_cast<Time>(reader.u64());
        const SavedState::Key key(time, reader.varint());
        kernel::SnapshotChain& chain = op.state.sections[key];
        chain = std::move(previous_sections[key]);
        chain.push_back(reader.bytes());
      }
    }
    if (is_prefix ? !reader.ok() : !reader.done()) {
      return Status(Code::kCorrupted, "the operator state is damaged");
    }
  }
  return restored_operators;
}

Status restore_operator(const RestoredOperator& saved, Operator& op) {
  Reader watermark_reader(saved.watermarks);
  op.restore_watermarks(watermark_reader);
  if (saved.state.values.empty() && saved.state.sections.empty()) {
    return Status::success();
  }
  return op.run_timed([&] { return op.restore(saved.state); });
}

}  // namespace

OperatorGraph::OperatorGraph(const kernel::Plan& plan, Operator& sink, Time granularity) {
  // LookupOperator buffers rows, and must flush them before a downstream window closes. It flushes
  // at every multiple of `granularity` in event time, so `granularity` must divide all window
  // slides.
  for (const kernel::PlanNode& node : plan.nodes) {
    if (!node.windows.empty()) {
      granularity = std::gcd(granularity, node.windows.front().slide);
    }
  }
  for (const kernel::PlanNode& node : plan.nodes) {
    // The plan lists each node after its inputs, so their operators exist already.
    operators_.push_back(make_operator(node, granularity));
    for (size_t i = 0; i < node.inputs.size(); ++i) {
      operators_[node.inputs[i]]->connect(*operators_.back(), i);
    }
    if (node.step.is_auxiliary) {
      auxiliary_operators_.push_back(operators_.back().get());
    }
    if (node.kind == kernel::PlanNode::Kind::kSource) {
      sources_[node.table] = operators_.back().get();
    } else if (node.inputs.empty()) {
      static_operators_.push_back(operators_.back().get());
    }
  }
  operators_.back()->connect(sink, 0);
  last_non_map_index_ = operators_.size() - 1;
  // is_done() asks the operator last_non_map_index_ whether the query has finished early, as after
  // a LIMIT. A projection cannot tell, so skip the projections at the end of the plan.
  while (plan.nodes[last_non_map_index_].kind == kernel::PlanNode::Kind::kMap) {
    last_non_map_index_ = plan.nodes[last_non_map_index_].inputs[0];
  }
}

Operator* OperatorGraph::source(const std::string& table) const {
  const auto restored_operators = sources_.find(table);
  if (restored_operators == sources_.end()) {
    return nullptr;
  }
  return restored_operators->second;
}

bool OperatorGraph::has_pending_output() const {
  return std::ranges::any_of(operators_, [](const auto& op) { return op->has_pending_output(); });
}

bool OperatorGraph::delays_checkpoint() const {
  return std::ranges::any_of(operators_, [](const auto& op) { return op->delays_checkpoint(); });
}

Status OperatorGraph::emit_pending_output() const {
  for (const auto& op : operators_) {
    if (op->has_pending_output()) {
      RETURN_IF_ERROR(op->emit_pending_output());
    }
  }
  return Status::success();
}

Status OperatorGraph::flush_deferred() const {
  for (const auto& op : operators_) {
    RETURN_IF_ERROR(op->run_timed([&op] { return op->flush_deferred(); }));
  }
  return Status::success();
}

Status OperatorGraph::flush_mini_batch() const {
  for (const auto& op : operators_) {
    RETURN_IF_ERROR(op->run_timed([&op] { return op->flush_mini_batch(); }));
  }
  return Status::success();
}

bool OperatorGraph::is_full() const {
  return std::ranges::any_of(operators_, [](const auto& op) { return op->is_full(); });
}

std::vector<size_t> OperatorGraph::bytes() const {
  std::vector<size_t> bytes;
  for (const auto& op : operators_) {
    bytes.push_back(op->bytes());
  }
  return bytes;
}

Status OperatorGraph::end_inputs() const {
  for (const auto& [table, source] : sources_) {
    RETURN_IF_ERROR(source->advance_watermark(0, kernel::kEndOfTime));
  }
  return Status::success();
}

Status OperatorGraph::run_static_queries() const {
  for (Operator* const query : static_operators_) {
    RETURN_IF_ERROR(query->advance_watermark(0, kernel::kEndOfTime));
  }
  return Status::success();
}

uint64_t OperatorGraph::late_rows() const {
  uint64_t rows = 0;
  for (const auto& op : operators_) {
    rows += op->late_rows();
  }
  return rows;
}

uint64_t OperatorGraph::null_time_rows() const {
  uint64_t rows = 0;
  for (const auto& op : operators_) {
    rows += op->null_time_rows();
  }
  return rows;
}

std::vector<OperatorStats> OperatorGraph::take_stats() const {
  std::vector<OperatorStats> stats;
  for (const auto& op : operators_) {
    stats.push_back(op->take_stats());
  }
  return stats;
}

// Captures the state of all operators without serializing it. The returned function serializes that
// state later, while the graph keeps running.
Result<kernel::SnapshotSerializer> OperatorGraph::snapshot(SnapshotScope scope) const {
  std::vector<SavedOperator> saved;
  for (const auto& op : operators_) {
    auto state = op->save(scope);
    RETURN_IF_ERROR(state);
    std::string watermarks;
    Writer writer(watermarks);
    op->save_watermarks(writer);
    saved.push_back({std::move(watermarks), std::move(*state)});
  }
  return kernel::SnapshotSerializer([saved = std::move(saved)] { return encode_operators(saved); });
}

Result<std::string> OperatorGraph::save(SnapshotScope scope) const {
  const auto snapshot = this->snapshot(scope);
  RETURN_IF_ERROR(snapshot);
  return (*snapshot)();
}

Result<std::string> OperatorGraph::save_and_clear() const {
  auto state = save(SnapshotScope::kAll);
  for (const auto& op : operators_) {
    op->clear();
  }
  return state;
}

Status OperatorGraph::restore(const std::vector<std::string_view>& states) {
  const auto restored_operators = read_states(states, operators_.size());
  RETURN_IF_ERROR(restored_operators);
  for (size_t i = 0; i < restored_operators->size() && !states.empty(); ++i) {
    RETURN_IF_ERROR(restore_operator((*restored_operators)[i], *operators_[i]));
  }
  return Status::success();
}

Status OperatorGraph::restore_node(size_t node, const std::vector<std::string_view>& states,
                                   size_t saved_node, const kernel::RowConversions& conversions) {
  auto saved = read_states(states, saved_node + 1, true);
  RETURN_IF_ERROR(saved);
  saved->back().state.conversions = conversions;
  return restore_operator(saved->back(), *operators_[node]);
}

Status OperatorGraph::repeat_watermarks() const {
  for (const auto& op : operators_) {
    RETURN_IF_ERROR(op->repeat_watermark());
  }
  return Status::success();
}

Status OperatorGraph::flush_auxiliary() const {
  for (Operator* const op : auxiliary_operators_) {
    RETURN_IF_ERROR(op->run_timed([op] { return op->flush_mini_batch(); }));
  }
  return Status::success();
}

Result<std::string> OperatorGraph::compact_states(
    const std::vector<std::string_view>& states) const {
  const auto restored_operators = read_states(states, operators_.size());
  RETURN_IF_ERROR(restored_operators);
  std::vector<SavedOperator> compacted;
  for (size_t i = 0; i < restored_operators->size(); ++i) {
    const RestoredOperator& op = (*restored_operators)[i];
    SavedOperator& result = compacted.emplace_back();
    result.watermarks = op.watermarks;
    result.state.values = op.state.values;
    for (const auto& [section, snapshots] : op.state.sections) {
      // The lambda captures pointers into `restored_operators`, which outlives the call of
      // encode_operators() below.
      result.state.sections[section] = [this, i, key = &section, section_snapshots = &snapshots] {
        return operators_[i]->compact_snapshots(*key, *section_snapshots);
      };
    }
  }
  return encode_operators(compacted);
}

}  // namespace quorate::stream
