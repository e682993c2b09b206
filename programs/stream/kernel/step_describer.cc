// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/step_describer.h"

#include <algorithm>
#include <cctype>

#include "base/format.h"
#include "base/hash.h"

namespace quorate::stream::kernel {
namespace {

void assign_view(const duckdb::LogicalOperator& op, const std::string& view, ClauseViews& views) {
  for (const duckdb::TableIndex table : op.GetTableIndex()) {
    views.emplace(table.index, view);
  }
  for (const auto& child : op.children) {
    assign_view(*child, view, views);
  }
}

void erase_all_between(std::string& text, std::string_view begin, char end) {
  for (size_t at = text.find(begin); at != std::string::npos; at = text.find(begin, at)) {
    at += begin.size();
    text.erase(at, text.find(end, at) - at);
  }
}

// Returns a subquery whose result does not depend on the order of the rows.
std::string hash_of_rows(const duckdb::LogicalGet& scan, const duckdb::TableCatalogEntry& table) {
  const auto quoted = [](const duckdb::Identifier& name) {
    return duckdb::SQLIdentifier::ToString(name.GetIdentifierName());
  };
  std::string columns = "0";
  for (const duckdb::ColumnIndex& index : scan.GetColumnIds()) {
    if (!index.IsVirtualColumn()) {
      columns += ", " + quoted(scan.GetColumnName(index));
    }
  }
  return str_format("(SELECT sum(md5_number_lower(row({})::VARCHAR)) FROM {}.{}.{})", columns,
                    quoted(table.ParentCatalog().GetName()), quoted(table.ParentSchema().name),
                    quoted(table.name));
}

// Returns what decides the rows of a clause besides its expressions.
std::string modifiers_of(const duckdb::LogicalOperator& op) {
  std::string text = duckdb::LogicalOperatorToString(op.type);
  if (const auto* const join = dynamic_cast<const duckdb::LogicalJoin*>(&op)) {
    text += " " + duckdb::JoinTypeToString(join->join_type);
  } else if (op.type == duckdb::LogicalOperatorType::LOGICAL_ORDER_BY) {
    for (const auto& order : op.Cast<duckdb::LogicalOrder>().orders) {
      text += order.GetOrderModifier();
    }
  } else if (op.type == duckdb::LogicalOperatorType::LOGICAL_LIMIT) {
    const auto& limit = op.Cast<duckdb::LogicalLimit>();
    for (const auto* const bound : {&limit.limit_val, &limit.offset_val}) {
      const bool is_constant = bound->Type() == duckdb::LimitNodeType::CONSTANT_VALUE;
      text += " " + (is_constant ? std::to_string(bound->GetConstantValue()) : "");
    }
  }
  return text;
}

}  // namespace

std::string without_numbering(std::string text) {
  erase_all_between(text, "#[", ']');
  constexpr std::string_view kFunction = "_step_";
  for (size_t at = text.find(kFunction); at != std::string::npos; at = text.find(kFunction, at)) {
    at += kFunction.size();
    text.erase(at, text.find_first_not_of("0123456789", at) - at);
  }
  return text;
}

void ViewFinder::add(const std::string& name, const duckdb::LogicalOperator& plan) {
  ClauseViews ignored;
  names_.emplace(visit(plan, ignored), name);
}

ClauseViews ViewFinder::find(const duckdb::LogicalOperator& plan) const {
  ClauseViews views;
  if (!names_.empty()) {
    (void)visit(plan, views);
    assign_view(plan, "", views);
  }
  return views;
}

uint64_t ViewFinder::visit(const duckdb::LogicalOperator& op, ClauseViews& views) const {
  std::string text = std::to_string(static_cast<int>(op.type));
  if (op.type == duckdb::LogicalOperatorType::LOGICAL_GET) {
    const auto table = op.Cast<duckdb::LogicalGet>().GetTable();
    text += table ? table->name.GetIdentifierName() : "";
  }
  duckdb::LogicalOperatorVisitor::EnumerateExpressions(
      op, [&text](const duckdb::unique_ptr<duckdb::Expression>* expression) {
        text += (*expression)->ToString() + (*expression)->GetAlias().GetIdentifierName() + ",";
      });
  erase_all_between(text, "#[", ']');
  for (const auto& child : op.children) {
    text += " " + std::to_string(visit(*child, views));
  }
  const uint64_t fingerprint = hash64(text);
  if (const auto found = names_.find(fingerprint); found != names_.end()) {
    assign_view(op, found->second, views);
  }
  return fingerprint;
}

// A clause without a table index, such as a join, is in the view of the projection above it.
void StepDescriber::visit(duckdb::LogicalOperator& op, const ClauseViews& views, std::string view) {
  using enum duckdb::LogicalOperatorType;
  for (const duckdb::TableIndex table : op.GetTableIndex()) {
    if (const auto found = views.find(table.index); found != views.end()) {
      view = found->second;
    }
  }
  views_[&op] = view;
  for (const auto& child : op.children) {
    visit(*child, views, view);
  }
  const auto columns = op.GetColumnBindings();
  std::vector<std::string> names;  // of the last columns
  const auto add_names = [&](const auto& expressions) {
    for (const auto& expression : expressions) {
      names.push_back(expression->HasAlias() ? expression->GetAlias().GetIdentifierName()
                                             : text_of(*expression));
    }
  };
  if (op.type == LOGICAL_GET && op.children.empty()) {
    const auto& scan = op.Cast<duckdb::LogicalGet>();
    for (size_t i = 0; i < std::min(columns.size(), scan.GetColumnIds().size()); ++i) {
      const auto& index = scan.GetColumnIndex(columns[i]);
      names.push_back(index.IsVirtualColumn() ? "" : scan.GetColumnName(index).GetIdentifierName());
    }
  } else if (op.type == LOGICAL_UNION) {
    for (const duckdb::ColumnBinding& column : op.children[0]->GetColumnBindings()) {
      names.push_back(name_of(column));
    }
  } else if (op.type == LOGICAL_AGGREGATE_AND_GROUP_BY) {
    add_names(op.Cast<duckdb::LogicalAggregate>().groups);
    add_names(op.expressions);
    names.resize(columns.size());
  } else if (op.type == LOGICAL_PROJECTION || op.type == LOGICAL_WINDOW ||
             op.type == LOGICAL_UNNEST) {
    add_names(op.expressions);
  }
  for (size_t i = 1; i <= std::min(names.size(), columns.size()); ++i) {
    names_[columns[columns.size() - i]] = without_numbering(names[names.size() - i]);
  }
}

std::string StepDescriber::name_of(const duckdb::ColumnBinding& column) const {
  const auto found = names_.find(column);
  return found == names_.end() || found->second.empty() ? "?" : found->second;
}

std::string StepDescriber::view_of(const duckdb::LogicalOperator& op) const {
  const auto found = views_.find(&op);
  return found == views_.end() ? "" : found->second;
}

std::string StepDescriber::text_of(const duckdb::Expression& expression) const {
  auto copy = expression.Copy();
  duckdb::ExpressionIterator::VisitExpressionMutable<duckdb::BoundColumnRefExpression>(
      copy, [this](duckdb::BoundColumnRefExpression& column, auto&) {
        column.SetAlias(duckdb::Identifier(name_of(column.Binding())));
      });
  return without_numbering(copy->ToString());
}

std::vector<ColumnSpec> StepDescriber::columns_of(
    const duckdb::vector<duckdb::ColumnBinding>& columns,
    const duckdb::vector<duckdb::LogicalType>& types) const {
  std::vector<ColumnSpec> specs;
  for (size_t i = 0; i < columns.size(); ++i) {
    specs.push_back({name_of(columns[i]), types[i].ToString()});
  }
  return specs;
}

void StepDescriber::add_clauses(const duckdb::LogicalOperator& op,
                                const std::function<bool(const duckdb::LogicalOperator&)>& is_input,
                                PlanNode::Step& step) const {
  using enum duckdb::LogicalOperatorType;
  if (is_input(op)) {
    return;
  }
  if (op.type != LOGICAL_PROJECTION && op.type != LOGICAL_FILTER && !op.children.empty()) {
    std::string text;
    duckdb::LogicalOperatorVisitor::EnumerateExpressions(
        op, [&](const duckdb::unique_ptr<duckdb::Expression>* expression) {
          text += " " + text_of(**expression);
        });
    // The Python builder collects whole rows in this way, whatever their columns are.
    erase_all_between(text, "list(struct_pack(", ')');
    step.definition += "; " + duckdb::StringUtil::Lower(op.GetName()) + text;
    step.view = view_of(op);
  }
  for (const auto& child : op.children) {
    add_clauses(*child, is_input, step);
  }
}

std::string StepDescriber::fixed_rows_query(
    const std::vector<const duckdb::LogicalOperator*>& clauses) const {
  std::string text;
  std::string subqueries;
  for (const duckdb::LogicalOperator* const op : clauses) {
    text += " " + modifiers_of(*op);
    duckdb::LogicalOperatorVisitor::EnumerateExpressions(
        *op, [&](const duckdb::unique_ptr<duckdb::Expression>* expression) {
          text += " " + text_of(**expression);
        });
    if (op->type == duckdb::LogicalOperatorType::LOGICAL_GET) {
      const auto& scan = op->Cast<duckdb::LogicalGet>();
      subqueries += scan.GetTable() ? ", " + hash_of_rows(scan, *scan.GetTable()) : "";
      for (const duckdb::Value& parameter : scan.parameters) {
        text += " " + parameter.ToString();
      }
    }
  }
  return str_format("SELECT hash({}{})", hash64(text), subqueries);
}

bool is_convertible(const duckdb::LogicalType& from, const duckdb::LogicalType& to) {
  if (from == to || from.id() != duckdb::LogicalTypeId::STRUCT || to.id() != from.id()) {
    return from == to;
  }
  const auto& old_fields = duckdb::StructType::GetChildTypes(from);
  const auto& new_fields = duckdb::StructType::GetChildTypes(to);
  size_t common = 0;
  for (const auto& [old_name, old_type] : old_fields) {
    size_t matches = 0;
    for (const auto& [new_name, new_type] : new_fields) {
      if (old_name == new_name && (++matches > 1 || !is_convertible(old_type, new_type))) {
        return false;
      }
    }
    if (std::ranges::count_if(old_fields, [&name = old_name](const auto& field) {
          return field.first == name;
        }) > 1) {
      return false;
    }
    common += matches;
  }
  return common == std::min(old_fields.size(), new_fields.size());
}

}  // namespace quorate::stream::kernel
