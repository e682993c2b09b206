// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/plan/state_description.h"

#include <algorithm>
#include <map>
#include <set>

#include "base/format.h"
#include "base/hash.h"
#include "programs/stream/connectors/kafka/client.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/sink.h"

namespace quorate::stream {
namespace {

using NodeKind = kernel::PlanNode::Kind;

// It follows the name of a source in a trait, like the suffixes of the aspects in key_tracer.h.
constexpr const char* kTimeZoneSuffix = "\x01 zone";

bool may_use_time_zone(const kernel::ConnectorTable& table) {
  const auto has_zone = [](const kernel::ColumnSpec& column) {
    return column.type.contains("WITH TIME ZONE");
  };
  return !table.is_view &&
         (!table.computed_columns.empty() || std::ranges::any_of(table.columns, has_zone));
}

// A position does not depend on the columns, nor on how they are parsed.
std::string location_of_source(const kernel::ConnectorTable& table) {
  std::string text;
  for (const auto& [name, value] : table.options) {
    const bool is_ignored = may_change_on_resume(name) || name == "values" || name == "timestamps";
    text += is_ignored ? "" : name + '=' + value + ' ';
  }
  for (const std::string& column : table.key) {
    text += str_format("key {} ", column);
  }
  return str_format("{}by {}", text, table.event_time);
}

TableDescription describe_sink(const JobPlan& job, const kernel::Statement& query) {
  TableDescription sink{.name = query.target, .kind = kind_of_sink(job, query.target)};
  if (query.target.empty() || query.plan.is_view) {
    return sink;
  }
  const kernel::ConnectorTable& table = job.tables().at(query.target);
  sink.location = str_format("{} {} ", option(table, "connector"), option(table, "keyspace"));
  if (has_keyed_rows(table)) {
    sink.location += key_expression(table);
  } else if (is_in_kafka(table)) {
    sink.location += kafka::topic_of(table);
  } else {
    sink.location += is_in_cluster(table) ? name_in_cluster(table) : option(table, "path");
  }
  if (query.plan.is_updating()) {
    const bool has_score = option(table, "connector") == "sorted_set";
    sink.layout =
        str_format("{}\n{}\n{}{}", sink.location, key_expression(table), option(table, "value"),
                   has_score ? sorted_set_expressions(table).score : "");
  }
  return sink;
}

// The properties that a plan node inherits from upstream, also through materialized views.
struct Upstream {
  uint64_t lineage = 0;
  std::set<std::string> sources = {};
  std::set<size_t> steps = {};
  // If the rows are updates: the steps that have made them, and what has happened to them since.
  std::set<uint64_t> retracting_steps = {};
  std::string transformations = {};
  std::string lookups = {};  // the hashes of the fixed tables among those transformations
  std::set<std::string> fixed_rows = {};
  std::set<std::string> code = {};  // the fingerprints of all Python steps
};

std::string hash_of_words(const auto& words) {
  uint64_t hash = 0;
  for (const std::string& word : words) {
    hash = hash64(word, hash);
  }
  return words.empty() ? "" : std::to_string(hash);
}

std::string without_keys(std::string definition) {
  for (size_t at = 0; (at = definition.find(kernel::kKeyBegin, at)) != std::string::npos; ++at) {
    definition.erase(at + 1, definition.find(kernel::kKeyEnd, at) - at);
  }
  return definition;
}

class StateDescriber {
 public:
  explicit StateDescriber(const JobPlan& job) : job_(job) {}

  StateDescription run() {
    const std::vector<const kernel::Statement*> queries = job_.queries();
    for (size_t query = 0; query < queries.size(); ++query) {
      add_query(*queries[query], query);
    }
    for (const auto& [name, table] : job_.tables()) {
      if (!table.is_view &&
          (read_tables_.contains(name) || read_tables_.contains(kernel::late_table(name)) ||
           read_tables_.contains(kernel::skipped_table(name)))) {
        state_.sources.push_back({name, location_of_source(table)});
      }
    }
    return std::move(state_);
  }

 private:
  void add_query(const kernel::Statement& query, size_t query_index) {
    const size_t first_step = state_.steps.size();
    std::vector<Upstream> outputs;
    for (const kernel::PlanNode& node : query.plan.nodes) {
      Upstream output = upstream_of(node, outputs);
      state_.plan_hash = hash64(std::to_string(output.lineage), state_.plan_hash + query_index);
      if (!node.is_row_by_row() && (node.kind != NodeKind::kCheckUnique || node.is_ordered)) {
        StepDescription& step =
            state_.steps.emplace_back(describe_step(query, node, outputs, output));
        add_traits(node, output, step);
        step.query = query_index;
        step.node = outputs.size();
        output.steps.insert(state_.steps.size() - 1);
        if (!step.is_auxiliary) {
          output.retracting_steps.clear();
          output.transformations.clear();
          output.lookups.clear();
        }
        if (!step.is_auxiliary && node.is_updating) {
          output.retracting_steps = {state_.steps.size() - 1};
        }
      }
      outputs.push_back(std::move(output));
    }
    number_equal_steps(first_step);
    const TableDescription& sink = state_.sinks.emplace_back(describe_sink(job_, query));
    if (query.plan.is_view) {
      views_[query.target] = outputs.back();
      return;
    }
    for (const size_t step : outputs.back().steps) {
      state_.steps[step].sinks.push_back(sink.name);
      state_.steps[step].sinks.push_back(sink.location.empty() ? sink.name : sink.location);
    }
  }

  Upstream upstream_of(const kernel::PlanNode& node, const std::vector<Upstream>& outputs) {
    if (views_.contains(node.table)) {
      return views_.at(node.table);
    }
    const std::string text = kernel::without_numbering(node.text);
    Upstream all{.lineage = hash64(text + node.step.function, static_cast<uint64_t>(node.kind))};
    if (node.kind == NodeKind::kSource) {
      all.sources = {node.table};
      read_tables_.insert(node.table);
    }
    for (const size_t index : node.inputs) {
      const Upstream& input = outputs[index];
      all.lineage = hash64(std::to_string(input.lineage), all.lineage);
      all.sources.insert(input.sources.begin(), input.sources.end());
      all.steps.insert(input.steps.begin(), input.steps.end());
      all.retracting_steps.insert(input.retracting_steps.begin(), input.retracting_steps.end());
      all.transformations += input.transformations;
      all.lookups += input.lookups;
      all.fixed_rows.insert(input.fixed_rows.begin(), input.fixed_rows.end());
      all.code.insert(input.code.begin(), input.code.end());
    }
    if (node.kind == NodeKind::kLookup) {
      all.lookups += node.step.fixed_rows_hash;
    } else if (!node.step.fixed_rows_hash.empty()) {
      all.fixed_rows.insert(node.step.fixed_rows_hash);
    }
    all.code.merge(fingerprints_of(node));
    if (!all.retracting_steps.empty()) {
      all.transformations += text + "\n";
    }
    return all;
  }

  [[nodiscard]] std::set<std::string> fingerprints_of(const kernel::PlanNode& node) const {
    std::set<std::string> all;
    for (const kernel::Statement& statement : job_.statements()) {
      if (node.text.contains(statement.function.name + "(")) {
        std::ranges::copy(statement.function.fingerprints(), std::inserter(all, all.end()));
      }
    }
    return all;
  }

  void add_traits(const kernel::PlanNode& node, const Upstream& upstream,
                  StepDescription& step) const {
    for (const auto& [source, key] : node.step.key) {
      if (!key.contains(kernel::kUnknownKeyFunction)) {
        step.add_trait(trait::kKeyPrefix + source, key);
      }
      if (const auto table = job_.tables().find(source);
          table != job_.tables().end() && may_use_time_zone(table->second)) {
        step.add_trait(trait::kKeyPrefix + source + kTimeZoneSuffix, final_time_zone());
      }
    }
    step.add_trait(trait::kLookups, upstream.lookups);
    step.add_trait(trait::kCode, hash_of_words(fingerprints_of(node)));
    step.add_trait(trait::kUpstreamCode, hash_of_words(upstream.code));
    if (!upstream.fixed_rows.empty()) {
      std::vector<std::string> scripts;
      std::ranges::transform(job_.spec().scripts, std::back_inserter(scripts), &SqlScript::text);
      step.add_trait(trait::kFixedRows, hash_of_words(upstream.fixed_rows));
      step.add_trait(trait::kScript, hash_of_words(scripts));
    }
  }

  // Sources are opened after the whole script has run, so its last settings apply to them.
  [[nodiscard]] std::string final_time_zone() const {
    const auto zone = job_.engine().query_value(
        "SELECT 'in ' || current_setting('TimeZone') || ', ' || current_setting('Calendar')");
    return zone.ok() ? *zone : zone.status().message();
  }

  static StepDescription describe_step(const kernel::Statement& query, const kernel::PlanNode& node,
                                       const std::vector<Upstream>& outputs,
                                       const Upstream& upstream) {
    const bool is_in_own_view = node.step.view.empty() && query.plan.is_view;
    StepDescription step{
        .view = is_in_own_view ? query.target : node.step.view,
        .definition = kernel::without_numbering(
            node.step.definition.empty() ? node.text : node.step.definition),
        .is_auxiliary = node.step.is_auxiliary,
        .is_portable = node.kind == NodeKind::kKeyedFunction,
        .function = node.step.function,
        .lineage = upstream.lineage,
        .retracting_steps = {upstream.retracting_steps.begin(), upstream.retracting_steps.end()}};
    step.name = step.view.empty() ? query.target : step.view;
    if (step.name.empty()) {
      step.name = "output";
    }
    step.definition += node.is_updating ? ", updating" : "";
    // The sides of a join must not be swapped.
    for (size_t i = 0; node.inputs.size() > 1 && i < node.inputs.size(); ++i) {
      step.definition += ", from";
      for (const std::string& source : outputs[node.inputs[i]].sources) {
        step.definition += " " + source;
      }
    }
    const bool converts_rows = node.kind == NodeKind::kJoin || node.kind == NodeKind::kQuery ||
                               node.kind == NodeKind::kSession ||
                               node.kind == NodeKind::kKeyedFunction;
    for (const std::vector<kernel::ColumnSpec>& input : node.step.inputs) {
      InputColumns columns;
      for (const kernel::ColumnSpec& column : input) {
        columns.names.push_back(column.name);
        columns.types.push_back(column.type);
        step.definition += converts_rows ? "" : str_format(", {} {}", column.name, column.type);
      }
      step.inputs.push_back(converts_rows ? std::move(columns) : InputColumns());
    }
    step.add_trait(trait::kShape, std::to_string(hash64(without_keys(step.definition))));
    std::erase(step.definition, kernel::kKeyBegin);
    std::erase(step.definition, kernel::kKeyEnd);
    // A retraction must be computed as its row was.
    if (!upstream.retracting_steps.empty()) {
      step.definition = str_format(
          "of updates #{}: {}", hash64(upstream.transformations) % 1'000'000'000, step.definition);
    }
    return step;
  }

  // Equal steps of one view can only be told apart by their order.
  void number_equal_steps(size_t first_step) {
    std::map<std::pair<std::string, std::string>, std::vector<StepDescription*>> groups;
    for (size_t i = first_step; i < state_.steps.size(); ++i) {
      groups[{state_.steps[i].view, state_.steps[i].definition}].push_back(&state_.steps[i]);
    }
    for (const auto& [key, steps] : groups) {
      for (size_t i = 0; !key.first.empty() && steps.size() > 1 && i < steps.size(); ++i) {
        steps[i]->definition += str_format(", {} of {}", i + 1, steps.size());
      }
    }
  }

  const JobPlan& job_;
  StateDescription state_;
  std::map<std::string, Upstream> views_;
  std::set<std::string> read_tables_;
};

// Appends a description of the plan and of the materialized views that it reads. Returns true if
// the plan or any of those views keeps state.
bool append_signature(const JobPlan& job, const kernel::Plan& plan, std::string& text) {
  bool has_state = false;
  for (const kernel::PlanNode& node : plan.nodes) {
    text += std::to_string(static_cast<int>(node.kind)) + node.text;
    for (const size_t input : node.inputs) {
      text += ' ' + std::to_string(input);
    }
    text += '\n';
    const kernel::Plan* const view = job.find_view(node.table);
    const bool view_has_state = view != nullptr && append_signature(job, *view, text);
    has_state = has_state || view_has_state ||
                (!node.is_row_by_row() && node.kind != NodeKind::kCheckUnique);
  }
  return has_state;
}

}  // namespace

void StepDescription::add_trait(const std::string& trait_name, const std::string& value) {
  if (!value.empty()) {
    sinks.push_back('\0' + trait_name + '\0' + value);
  }
}

std::map<std::string, std::string> StepDescription::traits() const {
  std::map<std::string, std::string> found;
  for (const std::string& entry : sinks) {
    if (const size_t end = entry.find('\0', 1); is_trait(entry) && end != std::string::npos) {
      found[entry.substr(1, end - 1)] = entry.substr(end + 1);
    }
  }
  return found;
}

StateDescription describe_state(const JobPlan& job) { return StateDescriber(job).run(); }

std::string table_signature(const kernel::ConnectorTable& table) {
  std::string text;
  for (const kernel::ColumnSpec& column : table.columns) {
    text += column.name + ' ' + column.type + ' ';
  }
  for (const auto& [option, value] : table.options) {
    text += may_change_on_resume(option) ? "" : option + '=' + value + ' ';
  }
  for (const kernel::ComputedColumn& column : table.computed_columns) {
    text += str_format("{} AS {} ", column.name, column.expression);
  }
  for (const std::string& column : table.key) {
    text += str_format("key {} ", column);
  }
  text += table.arrival_column.empty() ? "" : table.arrival_column + " AS _arrival ";
  return str_format("{}by {}", text, table.event_time);
}

std::string query_signature(const JobPlan& job, const kernel::Plan& plan) {
  std::string text;
  return append_signature(job, plan, text) ? text : "";
}

std::string kind_of_sink(const JobPlan& job, const std::string& target) {
  const auto found = job.tables().find(target);
  if (found == job.tables().end()) {
    return "";
  }
  const kernel::ConnectorTable& table = found->second;
  return option(table, "connector") + (table.rotation_period > 0 ? " rotating" : "") +
         (option(table, "delivery") == "at_least_once" ? kAtLeastOnceSuffix : "");
}

}  // namespace quorate::stream
