// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/flink/state_layout.h"

#include <algorithm>
#include <map>
#include <set>

#include "base/assert.h"
#include "base/format.h"
#include "base/text.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/plan/edit.h"

namespace quorate::stream::flink {
namespace {

// The part that all of Flink's own operators form together.
constexpr const char* kSqlPart = "sql";

bool is_in_sql(const JobPlan& job, const StepDescription& step) {
  return !step.is_auxiliary && job.queries()[step.query]->plan.nodes[step.node].kind !=
                                   kernel::PlanNode::Kind::kKeyedFunction;
}

// A step may lose its state although no query changes, for example if its key function does. The
// operators then need another name, which they keep from then on.
void name_sql_state(const JobPlan& job, const StateLayout& saved, const StateTransfer& transfer,
                    uint64_t submitted_at_ms, StateLayout& layout) {
  const auto is_new = [&](const StepDescription& step) {
    return is_in_sql(job, step) && std::ranges::none_of(transfer.steps, [&step](const auto& kept) {
             return kept.query == step.query && kept.node == step.node;
           });
  };
  if (std::ranges::any_of(layout.description.steps, is_new)) {
    layout.names.push_back({kSqlPart, str_format("@{}", submitted_at_ms)});
  } else if (const std::string name = saved.sql_state_name(); !name.empty()) {
    layout.names.push_back({kSqlPart, name});
  }
}

StateLayout new_layout(const JobPlan& job, uint64_t submitted_at_ms) {
  StateLayout layout{.description = describe_state(job)};
  const auto add = [&](const std::string& part, const std::string& label) {
    if (std::ranges::count(layout.names, part, &StateName::part) == 0) {
      const std::string serial = str_format("{}.{}", submitted_at_ms, layout.names.size());
      layout.names.push_back(
          {.part = part, .name = str_format("{}@{}", label, serial), .is_new = true});
    }
  };
  for (const TableDescription& source : layout.description.sources) {
    add(source_part(source.name), source.name);
  }
  for (const TableDescription& sink : layout.description.sinks) {
    add(sink_part(sink.name), sink.name);
  }
  std::set<std::string> sql_steps;
  std::set<size_t> queries_with_steps;
  const std::vector<const kernel::Statement*> queries = job.queries();
  for (const StepDescription& step : layout.description.steps) {
    if (queries[step.query]->plan.nodes[step.node].kind == kernel::PlanNode::Kind::kKeyedFunction) {
      add(step_part(step.query, step.node), step.name);
    } else if (!step.is_auxiliary) {
      sql_steps.insert(step.name);
      queries_with_steps.insert(step.query);
    }
  }
  // Flink also needs state for a fixed table that it reads as a stream.
  for (size_t i = 0; i < queries.size(); ++i) {
    if (queries[i]->plan.flink.has_permanent_state && !queries_with_steps.contains(i)) {
      sql_steps.insert(queries[i]->target);
    }
  }
  layout.sql_steps = {sql_steps.begin(), sql_steps.end()};
  return layout;
}

}  // namespace

StateName& StateLayout::state_of(const std::string& part) {
  const auto found = std::ranges::find(names, part, &StateName::part);
  ASSERT(found != names.end());
  return *found;
}

std::string StateLayout::sql_state_name() const {
  const auto found = std::ranges::find(names, kSqlPart, &StateName::part);
  return found == names.end() ? "" : found->name;
}

Result<StateLayout> plan_layout(const JobPlan& job, const std::optional<StateLayout>& saved,
                                uint64_t submitted_at_ms) {
  StateLayout layout = new_layout(job, submitted_at_ms);
  if (!saved) {
    return layout;
  }
  const auto transfer = plan_transfer(saved->description, job);
  RETURN_IF_ERROR(transfer);
  std::multimap<std::string, std::string> heirs;  // the current parts, by their saved part
  for (const std::string& source : transfer->sources) {
    heirs.emplace(source_part(source), source_part(source));
  }
  for (const auto& [before, now] : transfer->sinks) {
    heirs.emplace(sink_part(before), sink_part(now));
  }
  for (const StepTransfer& step : transfer->steps) {
    heirs.emplace(step_part(step.saved_query, step.saved_node), step_part(step.query, step.node));
  }
  for (const StateName& state : saved->names) {
    if (heirs.count(state.part) > 1) {
      return Status(Code::kPreconditionFailed,
                    str_format("Flink cannot copy the state of the step {} for another query. Make "
                               "its view a MATERIALIZED VIEW",
                               state.name.substr(0, state.name.rfind('@'))));
    }
    if (const auto heir = heirs.find(state.part); heir != heirs.end()) {
      layout.state_of(heir->second) = {heir->second, state.name, state.start_offsets};
    }
  }
  name_sql_state(job, *saved, *transfer, submitted_at_ms, layout);
  return layout;
}

Status check_sql_state(const JobPlan& job, const StateLayout& saved, const StateLayout& current) {
  if (saved.fingerprint == current.fingerprint) {
    return Status::success();
  }
  // Flink does not restore a source that has ended together with new operators behind it.
  for (const TableDescription& source : current.description.sources) {
    const auto state = std::ranges::find(current.names, source_part(source.name), &StateName::part);
    if (!state->is_new && !is_unbounded(job.tables().at(source.name))) {
      return Status(Code::kPreconditionFailed,
                    str_format("in Flink, a job with the bounded source {} can only change its "
                               "options and the code of its Python functions",
                               source.name));
    }
  }
  if (std::ranges::all_of(saved.sql_steps,
                          [&job](const auto& step) { return may_drop_state(job, step); })) {
    return Status::success();
  }
  const std::string names = join(saved.sql_steps, ",");
  return Status(
      Code::kPreconditionFailed,
      "this script cannot continue from the checkpoint: in Flink, windows, joins and totals "
      "keep their state only if no query changes.\nTo continue without this state, add: "
      "--drop-state " +
          names);
}

}  // namespace quorate::stream::flink
