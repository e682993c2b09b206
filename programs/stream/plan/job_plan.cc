// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/plan/job_plan.h"

#include <algorithm>
#include <utility>

#include "base/format.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/table_query.h"
#include "programs/stream/plan/hints.h"
#include "programs/stream/plan/plan_windows.h"
#include "programs/stream/plan/updates.h"

namespace quorate::stream {
namespace {

using Kind = kernel::Statement::Kind;

bool reads_table(const kernel::Statement& query, const std::string& table) {
  return query.kind == Kind::kQuery &&
         std::ranges::any_of(query.plan.nodes, [&table](const kernel::PlanNode& node) {
           return node.table == table || node.table == kernel::late_table(table) ||
                  node.table == kernel::skipped_table(table);
         });
}

auto* view_plan_in(auto& statements, const std::string& name) {
  const auto found = std::ranges::find_if(statements, [&name](const kernel::Statement& statement) {
    return statement.plan.is_view && statement.target == name;
  });
  return found == statements.end() ? nullptr : &found->plan;
}

}  // namespace

Status JobPlan::load(std::unique_ptr<kernel::Engine> engine) {
  if (engine == nullptr) {
    auto opened = kernel::Engine::open();
    RETURN_IF_ERROR(opened);
    engine = std::move(*opened);
  }
  engine_ = std::move(engine);
  functions_.emplace(spec_.resources.python, spec_.cluster, activity_);
  RETURN_IF_ERROR(engine_->set_external_functions(*functions_));
  if (spec_.resources.memory_bytes > 0) {
    RETURN_IF_ERROR(engine_->set_memory_limit(spec_.resources.memory_bytes));
  }
  if (spec_.output != OutputMode::kValidateOnly) {
    engine_->set_bounded_predicate(is_fully_available);
  }
  for (const SqlScript& script : spec_.scripts) {
    auto statements = engine_->read(script.name, script.text);
    if (const std::string hint = syntax_hint(statements.status().message()); !hint.empty()) {
      return statements.status().with_message(
          str_format("{}\n{}", statements.status().message(), hint));
    }
    RETURN_IF_ERROR(statements);
    size_t position = 0;
    for (kernel::Statement& statement : *statements) {
      Status status = check_statement(statement);
      if (status.ok()) {
        status = claim_files(statement);
      }
      if (status.ok()) {
        status = prepare_output(statement);
      }
      if (!status.ok()) {
        return status.with_message(
            kernel::format_script_error(status.message(), script.name, script.text, position));
      }
      if (statement.kind == Kind::kTable) {
        tables_[statement.table.name] = statement.table;
      }
      position += statement.text.size();
      statements_.push_back(std::move(statement));
    }
  }
  if (!engine_->has_stopped_checking()) {
    RETURN_IF_ERROR(check_unused_options());
    RETURN_IF_ERROR(hash_fixed_rows());
  }
  return Status::success();
}

Status JobPlan::hash_fixed_rows() {
  for (kernel::Statement& statement : statements_) {
    for (kernel::PlanNode& node : statement.plan.nodes) {
      if (!node.step.fixed_rows_query.empty()) {
        const auto hash = engine_->query_value(node.step.fixed_rows_query);
        RETURN_IF_ERROR(hash);
        node.step.fixed_rows_hash = *hash;
      }
    }
  }
  return Status::success();
}

Status JobPlan::check_statement(const kernel::Statement& statement) const {
  if (statement.kind == Kind::kQuery && statement.target.empty() &&
      spec_.output == OutputMode::kReject) {
    return Status(Code::kInvalidArgument,
                  "a job in a cluster has no standard output: use INSERT INTO a table");
  }
  if (const std::string reason = no_output_reason(statement, statements_);
      !reason.empty() && spec_.output == OutputMode::kReject) {
    return Status(Code::kInvalidArgument, reason);
  }
  if (statement.kind != Kind::kTable) {
    return Status::success();
  }
  if (tables_.contains(statement.table.name)) {
    return Status(
        Code::kInvalidArgument,
        str_format("table {} already exists, and cannot be redefined", statement.table.name));
  }
  if (statement.table.is_view) {
    return Status::success();
  }
  RETURN_IF_ERROR(check_options(statement.table));
  RETURN_IF_ERROR(check_expressions(*engine_, statement.table));
  return check_table_access(statement.table);
}

// Fails if this job cannot access the table. A local job needs --cluster for a table that is stored
// in a cluster, and a job in a cluster cannot use standard input or output.
Status JobPlan::check_table_access(const kernel::ConnectorTable& table) const {
  if (is_in_cluster(table) && spec_.cluster == nullptr && spec_.output != OutputMode::kReject) {
    return Status(Code::kInvalidArgument,
                  str_format("table {} is stored in a cluster: specify its address with --cluster",
                             table.name));
  }
  const std::string connector = option(table, "connector");
  if (spec_.output == OutputMode::kReject && (connector == "stdin" || connector == "stdout")) {
    return Status(Code::kInvalidArgument,
                  str_format("table {}: a job in a cluster cannot use {}", table.name, connector));
  }
  return Status::success();
}

Status JobPlan::claim_files(const kernel::Statement& query) {
  const auto claim = [this](const std::string& name, bool is_written) {
    const auto table = tables_.find(name);
    if (table == tables_.end() || table->second.is_view) {
      return Status::success();
    }
    return claims_.claim(table->second, is_written);
  };
  if (query.kind != Kind::kQuery) {
    return Status::success();
  }
  RETURN_IF_ERROR(claim(query.target, true));
  for (const kernel::PlanNode& node : query.plan.nodes) {
    RETURN_IF_ERROR(claim(node.table, false));
  }
  return Status::success();
}

// A query that can retract its rows must be the only writer of its table, since a retraction could
// delete a row that another query has written.
Status JobPlan::prepare_output(kernel::Statement& statement) {
  const bool is_updating = statement.plan.is_updating();
  const auto& columns = statement.plan.columns;
  if (is_updating && std::any_of(columns.begin(), columns.end() - 1, [](const auto& column) {
        return column.name == kernel::kDeletedColumn;
      })) {
    return Status(Code::kInvalidArgument,
                  "this query emits updates, so none of its columns can be named _deleted");
  }
  if (statement.target.empty() || statement.plan.is_view) {
    return Status::success();
  }
  for (const kernel::Statement& other : statements_) {
    if (other.target == statement.target && other.kind == statement.kind &&
        (is_updating || other.plan.is_updating())) {
      return Status(Code::kInvalidArgument,
                    str_format("another query writes into {}, and one of the two emits updates. "
                               "Combine them with UNION ALL",
                               other.target));
    }
  }
  const kernel::ConnectorTable& target = tables_.at(statement.target);
  const auto find_view_plan = [this](const std::string& name) {
    return view_plan_in(statements_, name);
  };
  return is_updating ? prepare_updates(*engine_, target, statement.plan)
                     : prepare_append_only(*engine_, target, statement.plan, find_view_plan);
}

Status JobPlan::check_unused_options() const {
  for (const auto& [name, table] : tables_) {
    bool is_read = false;
    bool is_written = false;
    for (const kernel::Statement& statement : statements_) {
      is_read = is_read || reads_table(statement, name);
      is_written = is_written || (statement.kind == Kind::kQuery && statement.target == name);
    }
    RETURN_IF_ERROR(check_option_scopes(table, is_read, is_written));
    if (table.is_view && !is_read) {
      return Status(Code::kInvalidArgument,
                    str_format("no query reads the materialized view {}. To store its rows, add a "
                               "connector: WITH (connector = 'keys')",
                               name));
    }
  }
  return Status::success();
}

std::vector<const kernel::Statement*> JobPlan::queries() const {
  std::vector<const kernel::Statement*> queries;
  for (const kernel::Statement& statement : statements_) {
    if (statement.kind == Kind::kQuery) {
      queries.push_back(&statement);
    }
  }
  return queries;
}

void JobPlan::find_late_row_use(const std::string& table, LateRowUse& use) const {
  using enum kernel::PlanNode::Kind;
  for (const kernel::Statement* query : queries()) {
    std::vector<bool> emits_late_rows;  // by node
    for (const kernel::PlanNode& node : query->plan.nodes) {
      const bool is_reached =
          node.table == table || std::ranges::any_of(node.inputs, [&](size_t input) -> bool {
            return emits_late_rows[input];
          });
      const bool is_window =
          node.kind == kAggregate || node.kind == kQuery || node.kind == kSession;
      emits_late_rows.push_back(is_reached && !node.drops_late_rows && !is_window);
      if (is_reached) {
        use.is_dropped |= node.drops_late_rows || node.kind == kOver;
        use.is_kept |= !node.drops_late_rows && !node.is_row_by_row();
        use.has_session |= node.kind == kSession;
      }
    }
    if (emits_late_rows.back() && query->plan.is_view) {
      find_late_row_use(query->target, use);
    } else if (emits_late_rows.back()) {
      use.is_kept = true;
    }
  }
}

const kernel::Plan* JobPlan::find_view(const std::string& name) const {
  return view_plan_in(statements_, name);
}

std::vector<kernel::WindowSpec> JobPlan::windows_of(const kernel::Statement& query) const {
  std::vector<kernel::WindowSpec> windows = timed_windows(query.plan);
  for (const kernel::Statement& other : statements_) {
    if (query.plan.is_view && &other > &query && reads_table(other, query.target)) {
      std::ranges::copy(windows_of(other), std::back_inserter(windows));
    }
  }
  return windows;
}

std::string JobPlan::explain() const {
  std::string text;
  for (const kernel::Statement& statement : statements_) {
    text += statement.plan.nodes.empty() ? "" : describe_query(statement);
  }
  return text;
}

std::vector<std::string> JobPlan::no_output_warnings() const {
  std::vector<std::string> warnings;
  for (const kernel::Statement& statement : statements_) {
    if (const std::string reason = no_output_reason(statement, statements_); !reason.empty()) {
      warnings.push_back(str_format("{}: {}", statement.location, reason));
    }
  }
  return warnings;
}

}  // namespace quorate::stream
