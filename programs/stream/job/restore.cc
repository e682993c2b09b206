// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/job/restore.h"

#include <algorithm>
#include <set>

#include "base/codec.h"
#include "base/format.h"
#include "programs/stream/checkpoint/checkpoint_image.h"
#include "programs/stream/connectors/clock.h"
#include "programs/stream/plan/plan_windows.h"

namespace quorate::stream {
namespace {

// Rows reach a sink only after their checkpoint, so a crash may have left them unwritten.
Status restore_sinks(const CheckpointImage& image, const StateTransfer& transfer,
                     Dataflow& dataflow) {
  const auto age = clock_time() - static_cast<int64_t>(image.taken_at);
  for (const CheckpointImage::SavedQuery& saved : image.queries) {
    const auto name = transfer.sinks.find(std::string(saved.target));
    if (name == transfer.sinks.end()) {
      continue;
    }
    const ActiveQuery& query =
        *std::ranges::find(dataflow.queries(), name->second,
                           [](const ActiveQuery& other) { return other.statement->target; });
    const auto table = dataflow.plan().tables().find(name->second);
    const auto if_unconfirmed =
        table == dataflow.plan().tables().end() ? "" : option(table->second, "if_unconfirmed");
    RETURN_IF_ERROR(query.sink->resume(saved.sink_rows));
    RETURN_IF_ERROR(query.call_sink(
        [&] { return commit_restored_rows(*query.sink, saved.sink_rows, age, if_unconfirmed); }));
  }
  return Status::success();
}

Result<CheckpointChain> restore_operators(const StoredCheckpoint& checkpoint,
                                          const CheckpointImage& image,
                                          const StateTransfer& transfer, Dataflow& dataflow) {
  const auto read = [&](const std::string& name) -> Result<std::string> {
    const auto bytes = checkpoint.read_file(name);
    RETURN_IF_ERROR(bytes);
    const auto file_image = CheckpointImage::read(*bytes);
    RETURN_IF_ERROR(file_image);
    return std::string(file_image->state_log);
  };
  CheckpointChain chain;
  const auto states = chain.restore(image.state_log, checkpoint.name, read);
  RETURN_IF_ERROR(states);
  std::vector<std::vector<std::string_view>> query_states(image.queries.size());
  for (const std::string& state : *states) {
    Reader reader(state);
    for (std::vector<std::string_view>& saved : query_states) {
      saved.push_back(reader.bytes());
    }
  }
  if (!transfer.is_unchanged) {
    for (const StepTransfer& step : transfer.steps) {
      RETURN_IF_ERROR(dataflow.queries()[step.query].graph->restore_node(
          step.node, query_states.at(step.saved_query), step.saved_node, step.conversions));
    }
    return CheckpointChain();  // the next checkpoint cannot build on these files
  }
  for (size_t i = 0; i < query_states.size(); ++i) {
    OperatorGraph& graph = *dataflow.queries().at(i).graph;
    RETURN_IF_ERROR(graph.restore(query_states[i]));
    // Reset the change tracking, or the next checkpoint would write all restored state again.
    if (!checkpoint.is_from_other_job) {
      RETURN_IF_ERROR(graph.save(SnapshotScope::kNothing));
    }
  }
  return checkpoint.is_from_other_job ? CheckpointChain() : chain;
}

bool depends_on_table(const JobPlan& job, const kernel::Plan& plan, const kernel::PlanNode& node,
                      const std::string& table) {
  return find_upstream(plan, node, [&](const kernel::PlanNode& input) {
           const kernel::Plan* const view = job.find_view(input.table);
           return view == nullptr ? input.table == table
                                  : depends_on_table(job, *view, view->nodes.back(), table);
         }) != nullptr;
}

bool has_late_rows(const kernel::PlanNode& node) {
  using enum kernel::PlanNode::Kind;
  return node.drops_late_rows || node.kind == kOver ||
         (node.kind != kJoin && std::ranges::any_of(node.windows, &kernel::WindowSpec::is_timed));
}

// Returns the watermarks of the steps for which a row of this source can be late.
std::set<Time> step_watermarks(Dataflow& dataflow, const std::string& source) {
  std::set<Time> watermarks;
  if (dataflow.plan().tables().at(source).event_time.empty()) {
    return watermarks;
  }
  for (const ActiveQuery& query : dataflow.queries()) {
    for (size_t i = 0; i < query.plan->nodes.size(); ++i) {
      const kernel::PlanNode& node = query.plan->nodes[i];
      if (has_late_rows(node) && depends_on_table(dataflow.plan(), *query.plan, node, source)) {
        watermarks.insert(query.graph->watermark_of(i));
      }
    }
  }
  return watermarks;
}

}  // namespace

Status start_new_sources(const StateTransfer& transfer, Dataflow& dataflow) {
  for (auto& [name, dispatcher] : dataflow.dispatchers()) {
    const std::set<Time> watermarks = step_watermarks(dataflow, name);
    if (transfer.sources.contains(name) || watermarks.empty()) {
      continue;
    }
    if (watermarks.contains(kernel::kEndOfTime)) {
      return Status(Code::kPreconditionFailed,
                    str_format("all rows of the new source {} would be late, because the input of "
                               "a step that reads them has ended. Start the job over",
                               name));
    }
    RETURN_IF_ERROR(dispatcher.advance_watermark(*watermarks.begin()));
  }
  return Status::success();
}

Status copy_step_watermarks(Dataflow& job, Dataflow& reader) {
  for (auto& [name, dispatcher] : reader.dispatchers()) {
    dispatcher.set_restored_watermark(job.dispatchers().at(name).restored_watermark());
  }
  for (size_t query = 0; query < reader.queries().size(); ++query) {
    const ActiveQuery& copy = reader.queries()[query];
    for (size_t i = 0; i < copy.plan->nodes.size(); ++i) {
      const kernel::PlanNode& node = copy.plan->nodes[i];
      const Time time = job.queries().at(query).graph->watermark_of(i);
      if (!has_late_rows(node) || time == kernel::kEndOfTime) {
        continue;
      }
      for (size_t input = 0; input < node.inputs.size(); ++input) {
        RETURN_IF_ERROR(copy.graph->advance_watermark_of(i, input, time));
      }
    }
  }
  return Status::success();
}

Result<CheckpointChain> restore_checkpoint(const StoredCheckpoint& checkpoint,
                                           const StateTransfer& transfer, Dataflow& dataflow) {
  const auto image = CheckpointImage::read(checkpoint.bytes);
  RETURN_IF_ERROR(image);
  for (const CheckpointImage::SavedSource& source : image->sources) {
    if (const std::string name(source.table); transfer.sources.contains(name)) {
      RETURN_IF_ERROR(dataflow.dispatchers().at(name).restore(source.state));
      RETURN_IF_ERROR(dataflow.dispatchers().at(name).release(source.state));
    }
  }
  RETURN_IF_ERROR(restore_sinks(*image, transfer, dataflow));
  auto chain = restore_operators(checkpoint, *image, transfer, dataflow);
  for (auto& [name, dispatcher] : dataflow.dispatchers()) {
    std::set<Time> watermarks = step_watermarks(dataflow, name);
    watermarks.erase(kernel::kEndOfTime);
    if (!watermarks.empty()) {
      dispatcher.set_restored_watermark(*watermarks.rbegin());
    }
  }
  return chain;
}

}  // namespace quorate::stream
