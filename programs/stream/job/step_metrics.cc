// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/job/step_metrics.h"

#include <algorithm>
#include <utility>

namespace quorate::stream {
namespace {

// The minimum time between two reports of a job's load metrics. The reports are rate-limited
// because they are stored in the Raft log.
constexpr auto kLoadInterval = std::chrono::seconds(1);

bool begins_step(const kernel::PlanNode& node) {
  switch (node.kind) {
    case kernel::PlanNode::Kind::kMap: return node.text.starts_with("where ");
    case kernel::PlanNode::Kind::kDropNullTime:
    case kernel::PlanNode::Kind::kCheckUnique:
    case kernel::PlanNode::Kind::kExpandPanes: return false;
    default: return true;
  }
}

std::string step_name_of(const kernel::PlanNode& node) {
  return truncated(node.text.substr(0, node.text.find('\n')));
}

// Returns the display name of the Python function that `node` calls. Returns "" if `node` calls
// none of the functions in `names`.
std::string udf_step_name(const kernel::PlanNode& node, const StepMetrics::UdfStepNames& names) {
  const bool may_call = node.kind == kernel::PlanNode::Kind::kMap ||
                        node.kind == kernel::PlanNode::Kind::kLookup ||
                        node.kind == kernel::PlanNode::Kind::kKeyedFunction;
  for (const auto& [function, name] : names) {
    if (may_call && node.text.contains(function + "(")) {
      return truncated(name);
    }
  }
  return "";
}

}  // namespace

size_t StepMetrics::add_step(std::string name, std::vector<size_t> inputs) {
  steps_.push_back({std::move(name), std::move(inputs)});
  return steps_.size() - 1;
}

void StepMetrics::add_plan(const kernel::Plan& plan, const std::string& target,
                           const UdfStepNames& names) {
  QuerySteps query;
  for (const kernel::PlanNode& node : plan.nodes) {
    std::vector<size_t> inputs;
    for (const size_t input : node.inputs) {
      inputs.push_back(query.steps[input]);
    }
    const auto source = source_steps_.find(node.table);
    const std::string name = udf_step_name(node, names);
    // If a job is built with the Python client, a function that filters rows is followed by a
    // generated WHERE clause. The user did not write that clause, so it is not shown as a separate
    // step.
    const bool is_generated_filter = inputs.size() == 1 && steps_[inputs.front()].has_udf_name &&
                                     node.text.contains("_made IS NOT NULL");
    const bool is_step_start =
        !name.empty() || (begins_step(node) && !is_generated_filter) || inputs.empty();
    // The rows of a materialized view are counted when they are written to it, so do not count them
    // again for a query that reads the view.
    const bool is_view = source != source_steps_.end() && views_.contains(node.table);
    query.is_step_start.push_back(is_step_start && !is_view);
    if (!is_step_start) {
      query.steps.push_back(inputs.front());
    } else if (node.kind == kernel::PlanNode::Kind::kSource && source != source_steps_.end()) {
      query.steps.push_back(source->second);
    } else {
      query.steps.push_back(add_step(name.empty() ? step_name_of(node) : name, std::move(inputs)));
      steps_.back().has_udf_name = !name.empty();
    }
    if (node.kind == kernel::PlanNode::Kind::kSource) {
      source_steps_.emplace(node.table, query.steps.back());
    }
  }
  const auto [entry, is_new] = sink_steps_.emplace(target, steps_.size());
  if (is_new) {
    query.sink_step = add_step(target.empty() ? "output" : target, {});
  } else {
    query.sink_step = entry->second;
  }
  steps_[query.sink_step].inputs.push_back(query.steps.back());
  if (plan.is_view) {
    source_steps_[target] = query.sink_step;
    views_.insert(target);
  }
  queries_.push_back(std::move(query));
}

void StepMetrics::add_read_time(const std::string& table, std::chrono::nanoseconds time,
                                std::vector<OperatorStats>& stats) const {
  if (const auto source = source_steps_.find(table); source != source_steps_.end()) {
    stats[source->second].time += time;
  }
}

void StepMetrics::add_query_stats(size_t query, const std::vector<OperatorStats>& nodes,
                                  const OperatorStats& sink,
                                  std::vector<OperatorStats>& stats) const {
  const auto& [steps, is_step_start, sink_step] = queries_[query];
  for (size_t node = 0; node < nodes.size(); ++node) {
    OperatorStats& step = stats[steps[node]];
    step.time += nodes[node].time;
    step.keys.add(nodes[node].keys);
    // A step's row count is that of its first operator. Queries that read the same table share that
    // table's step, so take the maximum: a sum would count the same rows twice.
    if (is_step_start[node]) {
      step.rows = std::max(step.rows, nodes[node].rows);
    }
  }
  stats[sink_step].time += sink.time;
  stats[sink_step].rows += sink.rows;
}

void StepMetrics::record_stats(size_t thread, const std::vector<OperatorStats>& stats) {
  stats_by_thread_.resize(std::max(stats_by_thread_.size(), thread + 1), make_empty_stats());
  for (size_t step = 0; step < stats.size(); ++step) {
    stats_by_thread_[thread][step].rows += stats[step].rows;
    stats_by_thread_[thread][step].time += stats[step].time;
    stats_by_thread_[thread][step].keys.add(stats[step].keys);
  }
}

std::vector<StepLoad> StepMetrics::take_load(Clock::time_point now) {
  const auto elapsed = now - last_report_at_;
  if (elapsed < kLoadInterval) {
    return {};
  }
  const double seconds = std::chrono::duration<double>(elapsed).count();
  std::vector<StepLoad> loads;
  for (size_t step = 0; step < steps_.size(); ++step) {
    StepLoad& load = loads.emplace_back();
    load.name = steps_[step].name;
    load.inputs = steps_[step].inputs;
    uint64_t rows = 0;
    HotKeyCounter keys;
    for (const std::vector<OperatorStats>& thread : stats_by_thread_) {
      rows += thread[step].rows;
      keys.add(thread[step].keys);
      load.busy_percent.push_back(
          percent(std::chrono::duration<double>(thread[step].time) / elapsed));
    }
    load.rows_per_second = static_cast<uint64_t>(static_cast<double>(rows) / seconds);
    HotKeyCounter::HotKey hot = keys.hottest();
    load.hot_key = std::move(hot.key);
    load.hot_key_percent = hot.percent;
  }
  stats_by_thread_.clear();
  last_report_at_ = now;
  return loads;
}

}  // namespace quorate::stream
