// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/key_tracer.h"

#include <algorithm>

#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"
#include "programs/stream/kernel/function_statement.h"
#include "programs/stream/kernel/planner.h"

namespace quorate::stream::kernel {
namespace {

// A longer text is replaced by its hash, because each subquery can double the length.
constexpr size_t kDerivationBytesMax = 200;
constexpr char kAspectSeparator = '\x01';
constexpr const char* kCodeAspect = "\x01 code";
constexpr const char* kOrderAspect = "\x01 order";

std::set<std::string> aspects_of(const std::string& table) {
  return {table, table + kCodeAspect, table + kOrderAspect};
}

std::string columns_aspect_of(const std::string& source) {
  return source.substr(0, source.find(kAspectSeparator));
}

bool is_columns_aspect(const std::string& source) { return !source.contains(kAspectSeparator); }

bool has_time_zone(const duckdb::LogicalType& type) {
  const std::string name = type.ToString();
  return name.contains("WITH TIME ZONE") || name.contains("TIMESTAMPTZ");
}

bool depends_on_time_zone(const duckdb::Expression& expression) {
  bool is_found = has_time_zone(expression.GetReturnType());
  duckdb::ExpressionIterator::EnumerateChildren(expression, [&](const duckdb::Expression& child) {
    is_found |= has_time_zone(child.GetReturnType());
  });
  return is_found;
}

std::string bounded_derivation(const std::string& text) {
  if (text.contains(kUnknownKeyFunction)) {
    return kUnknownKeyFunction;
  }
  return text.size() > kDerivationBytesMax ? "#" + std::to_string(hash64(text)) : text;
}

// A column from one side of a join does not depend on the sources of the other side.
std::string derivation_from(const ColumnOrigin& origin, const std::string& source) {
  const auto found = origin.value.find(source);
  return found == origin.value.end() ? "_" : found->second;
}

Derivations from_each(const std::set<std::string>& sources, const std::string& text) {
  Derivations derivations;
  for (const std::string& source : sources) {
    derivations[source] = text;
  }
  return derivations;
}

// Returns `columns` for the aspect of that name, and `other` for the other two.
Derivations by_aspect(const std::set<std::string>& sources, const std::string& columns,
                      const std::string& other) {
  Derivations derivations;
  for (const std::string& source : sources) {
    derivations[source] = is_columns_aspect(source) ? columns : other;
  }
  return derivations;
}

void append_derivation(const std::string& text, std::string& list) {
  list += (list.empty() ? "" : ", ") + text;
}

void depend_on(const Derivations& input, ColumnOrigin& origin) {
  for (const auto& [source, text] : input) {
    origin.value[source] =
        bounded_derivation(str_format("{} for {}", derivation_from(origin, source), text));
  }
}

bool has_join_conditions(const duckdb::LogicalOperator& op) {
  using enum duckdb::LogicalOperatorType;
  return op.type == LOGICAL_COMPARISON_JOIN || op.type == LOGICAL_ASOF_JOIN ||
         op.type == LOGICAL_DELIM_JOIN;
}

std::string definition_of_column(const ConnectorTable& table, const std::string& name) {
  std::map<std::string, std::string> definitions;
  for (size_t i = 0; i < table.computed_columns.size(); ++i) {
    const ComputedColumn& column = table.computed_columns[i];
    std::string text = column.expression;
    if (const std::string bound = derivation_from(table.origins.at(i), table.name); bound != text) {
      text += " = " + bound;
    }
    for (const auto& [earlier, definition] : definitions) {
      if (column.expression.contains(earlier)) {
        text += " with " + definition;
      }
    }
    definitions[column.name] = bounded_derivation(text);
  }
  return definitions.contains(name) ? definitions.at(name) : name;
}

ColumnOrigin origin_in_union(const std::vector<std::vector<ColumnOrigin>>& inputs, size_t column) {
  std::map<std::string, std::set<std::string>> alternatives;
  for (const std::vector<ColumnOrigin>& input : inputs) {
    for (const auto& [source, text] : input[column].value) {
      alternatives[source].insert(text);
    }
  }
  ColumnOrigin origin;
  for (const auto& [source, texts] : alternatives) {
    for (const std::string& text : texts) {
      append_derivation(text, origin.value[source]);
    }
    origin.value[source] = bounded_derivation(origin.value[source]);
  }
  return origin;
}

// Traces a Python step in the aspect of the columns.
void trace_key_by(const PythonFunction& function, const std::string& source, ColumnOrigin& row) {
  if (function.fingerprints().empty() && function.option("step").contains("key_by ")) {
    row.fields["key"][source] = kUnknownKeyFunction;
  }
  for (const std::string& fingerprint : function.fingerprints()) {
    if (fingerprint.starts_with("key_by#")) {
      row.fields["key"][source] = fingerprint;
    }
  }
}

ColumnOrigin origin_of_field(const duckdb::BoundFunctionExpression& extract,
                             const ColumnOrigin& row, const std::set<std::string>& sources) {
  const duckdb::Expression& field = *extract.GetChildren()[1];
  const std::string name = field.GetExpressionClass() == duckdb::ExpressionClass::BOUND_CONSTANT
                               ? field.Cast<duckdb::BoundConstantExpression>().GetValue().ToString()
                               : field.ToString();
  if (name == "value" && extract.GetReturnType().IsNested()) {
    return row;  // a step that returns its failures wraps its rows
  }
  const auto found = row.fields.find(name);
  if (found != row.fields.end()) {
    return {found->second};
  }
  ColumnOrigin origin;
  for (const std::string& source : sources) {
    origin.value[source] = is_columns_aspect(source) ? name : derivation_from(row, source);
  }
  return origin;
}

std::string text_with_arguments(const duckdb::Expression& expression,
                                const std::vector<ColumnOrigin>& arguments,
                                const std::string& source) {
  const auto copy = expression.Copy();
  auto argument = arguments.begin();
  duckdb::ExpressionIterator::EnumerateChildren(
      *copy, [&](duckdb::unique_ptr<duckdb::Expression>& child) {
        child = duckdb::make_uniq<duckdb::BoundColumnRefExpression>(
            duckdb::Identifier(derivation_from(*argument++, source)), child->GetReturnType(),
            duckdb::ColumnBinding());
      });
  const PythonFunction* const function = python_function_of(expression);
  return bounded_derivation(copy->ToString() +
                            (function ? "#" + std::to_string(hash64(function->source)) : ""));
}

// Returns a word such as map#1f3a for each function of the user in a step of the Python builder.
std::vector<std::string> fingerprints_for(const PythonFunction& step, const std::string& source) {
  constexpr std::string_view kComment = "# with the order of dicts: ";
  std::vector<std::string> words;
  if (source.ends_with(kCodeAspect)) {
    words = step.fingerprints();
  } else if (const auto lines = split(step.source, '\n');
             lines.size() > 2 && lines[2].starts_with(kComment)) {
    words = split_list(lines[2].substr(kComment.size()), ' ');
  }
  if (words.empty()) {  // an older release has written the script
    words.emplace_back(kUnknownKeyFunction);
  }
  return words;
}

// Traces a step of the builder in an aspect other than the columns. Each result of a function may
// depend on all columns of its row. The builder fuses steps, which must not affect the derivation.
void trace_code(const PythonFunction& step, const std::vector<ColumnOrigin>& arguments,
                const std::string& source, ColumnOrigin& row) {
  std::set<std::string> other_inputs;
  if (step.is_keyed()) {
    other_inputs = {derivation_from(arguments.at(1), columns_aspect_of(source))};
  } else if (arguments.at(0).fields.empty()) {  // the rows of a group
    other_inputs = {derivation_from(arguments[0], source)};
  }
  const auto all_inputs = [&] {
    std::set<std::string> inputs = other_inputs;
    for (const auto& [name, field] : row.fields) {
      inputs.insert(derivation_from({field}, source));
    }
    inputs.erase("_");
    return inputs.empty() ? "_" : bounded_derivation(join(inputs, ", "));
  };
  for (const std::string& word : fingerprints_for(step, source)) {
    const std::string result = bounded_derivation(str_format("{}({})", word, all_inputs()));
    if (word.starts_with("key_by#") && word != kUnknownKeyFunction) {
      row.fields["key"][source] = result;
    } else if (!word.starts_with("filter#")) {
      for (auto& [name, field] : row.fields) {
        field[source] = result;
      }
      other_inputs = {result};
    }
    if (!row.fields.empty()) {
      other_inputs.clear();
    }
  }
  row.value[source] = all_inputs();
}

ColumnOrigin origin_of_step(const duckdb::Expression& call,
                            const std::vector<ColumnOrigin>& arguments,
                            const std::set<std::string>& sources) {
  const PythonFunction& function = *python_function_of(call);
  ColumnOrigin row{.value = from_each(sources, "value"), .is_row = true};
  for (const ColumnOrigin& argument : arguments) {
    row.fields.insert(argument.fields.begin(), argument.fields.end());
  }
  for (const std::string& source : sources) {
    if (is_columns_aspect(source)) {
      trace_key_by(function, source, row);
    } else if (function.name.starts_with("_step_")) {
      trace_code(function, arguments, source, row);
    } else {
      row.value[source] =
          bounded_derivation(text_with_arguments(call, arguments, columns_aspect_of(source)) +
                             text_with_arguments(call, arguments, source));
      for (auto& [name, field] : row.fields) {
        field[source] = row.value[source];
      }
    }
  }
  return row;
}

// Returns the name of a table, or the call of a table function such as read_csv().
std::string name_of_fixed_table(const duckdb::LogicalGet& scan) {
  if (const auto table = scan.GetTable()) {
    return table->name.GetIdentifierName();
  }
  const auto text_of_value = [](const duckdb::Value& value) { return value.ToString(); };
  return bounded_derivation(
      str_format("{}({})", scan.GetName(), join(scan.parameters, ", ", text_of_value)));
}

// Returns the keys of a clause with one input.
std::vector<const duckdb::Expression*> grouping_keys_of(const duckdb::LogicalOperator& op) {
  std::vector<const duckdb::Expression*> keys;
  const auto add_all = [&keys](const auto& expressions) {
    for (const auto& expression : expressions) {
      keys.push_back(expression.get());
    }
  };
  if (op.type == duckdb::LogicalOperatorType::LOGICAL_AGGREGATE_AND_GROUP_BY) {
    add_all(op.Cast<duckdb::LogicalAggregate>().groups);
  } else if (op.type == duckdb::LogicalOperatorType::LOGICAL_DISTINCT) {
    add_all(op.Cast<duckdb::LogicalDistinct>().distinct_targets);
  } else if (const auto* const call = keyed_call_in(op)) {
    keys.push_back(call->GetChildren()[1].get());
  }
  for (const auto& expression : op.expressions) {
    if (expression->GetExpressionClass() == duckdb::ExpressionClass::BOUND_WINDOW) {
      add_all(expression->Cast<duckdb::BoundWindowExpression>().Partitions());
    } else if (const auto session = session_of(*expression); session && keys.empty()) {
      keys.push_back(&session->key);
    }
  }
  return keys;
}

}  // namespace

std::string text_with_functions(const duckdb::Expression& expression) {
  std::string text = without_numbering(expression.ToString());
  std::vector<const duckdb::Expression*> parts = {&expression};
  for (size_t i = 0; i < parts.size(); ++i) {
    if (const PythonFunction* const function = python_function_of(*parts[i])) {
      text += "#" + std::to_string(hash64(function->source));
    }
    duckdb::ExpressionIterator::EnumerateChildren(
        *parts[i], [&parts](const duckdb::Expression& child) { parts.push_back(&child); });
  }
  return text;
}

KeyTracer::KeyTracer(duckdb::ClientContext& context, duckdb::LogicalOperator& plan,
                     const std::map<std::string, ConnectorTable>& streams) {
  for (const auto& [name, default_value] :
       {std::pair("TimeZone", "UTC"), std::pair("Calendar", "gregorian")}) {
    duckdb::Value value;
    if (context.TryGetCurrentSetting(duckdb::Identifier(name), value) &&
        value.ToString() != default_value) {
      time_zone_ += " in " + value.ToString();
    }
  }
  (void)visit(plan, streams);
}

void KeyTracer::add_keys(const duckdb::LogicalOperator& op, Derivations& keys) const {
  if (const auto found = keys_.find(&op); found != keys_.end()) {
    for (const auto& [source, text] : found->second) {
      append_derivation(text, keys[source]);
    }
  }
}

std::vector<ColumnOrigin> KeyTracer::origins_of(duckdb::LogicalOperator& op) const {
  std::vector<ColumnOrigin> origins;
  for (const duckdb::ColumnBinding& column : op.GetColumnBindings()) {
    const auto found = origins_.find(column);
    origins.push_back(found == origins_.end() ? ColumnOrigin() : found->second);
  }
  return origins;
}

KeyTracer::Sources KeyTracer::visit(duckdb::LogicalOperator& op,
                                    const std::map<std::string, ConnectorTable>& streams) {
  using enum duckdb::LogicalOperatorType;
  if (op.type == LOGICAL_GET && op.children.empty()) {
    return visit_scan(op.Cast<duckdb::LogicalGet>(), stream_of(op, streams));
  }
  Sources sources;
  std::vector<std::vector<ColumnOrigin>> inputs;
  std::vector<duckdb::ColumnBinding> looked_up;  // the columns of fixed tables and subqueries
  for (const auto& child : op.children) {
    const bool is_subquery = op.type == LOGICAL_DELIM_JOIN && !inputs.empty();
    Sources own = is_subquery ? visit_subquery(op, sources, streams) : visit(*child, streams);
    if (is_subquery || own == aspects_of("")) {
      std::ranges::copy(child->GetColumnBindings(), std::back_inserter(looked_up));
    }
    sources.merge(own);
    inputs.push_back(origins_of(*child));
  }
  const auto columns = op.GetColumnBindings();
  const auto trace_all = [&](const auto& expressions, size_t first_column) {
    for (size_t i = 0; i < expressions.size(); ++i) {
      origins_[columns[first_column + i]] = trace(*expressions[i], sources);
    }
  };
  if (op.type == LOGICAL_AGGREGATE_AND_GROUP_BY) {
    const auto& groups = op.Cast<duckdb::LogicalAggregate>().groups;
    trace_all(groups, 0);
    trace_all(op.expressions, groups.size());
  } else if (op.type == LOGICAL_PROJECTION || op.type == LOGICAL_WINDOW ||
             op.type == LOGICAL_UNNEST) {
    trace_all(op.expressions, columns.size() - op.expressions.size());
  } else if (op.type == LOGICAL_UNION || op.type == LOGICAL_EXCEPT ||
             op.type == LOGICAL_INTERSECT) {
    for (size_t i = 0; i < columns.size(); ++i) {
      origins_[columns[i]] = origin_in_union(inputs, i);
    }
  } else if (op.type == LOGICAL_DELIM_GET) {
    sources = outer_query_.sources;
    for (size_t i = 0; i < std::min(columns.size(), outer_query_.columns.size()); ++i) {
      origins_[columns[i]] = outer_query_.columns[i];
    }
  } else if (op.type == LOGICAL_EXPRESSION_GET) {
    sources.merge(aspects_of(""));
    for (size_t i = 0; i < columns.size(); ++i) {
      origins_[columns[i]] = {from_each(sources, "col" + std::to_string(i))};
    }
  } else if (op.type == LOGICAL_GET) {  // a table function with arguments from each row
    ColumnOrigin call = {from_each(sources, op.GetName())};
    for (const ColumnOrigin& argument : inputs[0]) {
      depend_on(argument.value, call);
    }
    for (const duckdb::ColumnBinding& column : columns) {
      origins_.emplace(column, call);
    }
  }
  record_keys(op, sources);
  trace_lookup(op, std::move(looked_up), sources);
  return sources;
}

KeyTracer::Sources KeyTracer::visit_subquery(duckdb::LogicalOperator& join, const Sources& outer,
                                             const std::map<std::string, ConnectorTable>& streams) {
  OuterQuery query = {.sources = outer};
  for (const auto& value :
       join.Cast<duckdb::LogicalComparisonJoin>().duplicate_eliminated_columns) {
    query.columns.push_back(trace(*value, outer));
  }
  std::swap(outer_query_, query);
  Sources sources = visit(*join.children[1], streams);
  std::swap(outer_query_, query);
  return sources;
}

// The result of a join depends on its lookup keys. Conditions other than equalities are filters.
void KeyTracer::trace_lookup(duckdb::LogicalOperator& op,
                             std::vector<duckdb::ColumnBinding> columns, const Sources& sources) {
  if (!has_join_conditions(op) && op.type != duckdb::LogicalOperatorType::LOGICAL_ANY_JOIN) {
    return;
  }
  if (op.Cast<duckdb::LogicalJoin>().join_type == duckdb::JoinType::MARK) {
    columns = {op.GetColumnBindings().back()};  // the result of IN or EXISTS
  }
  ColumnOrigin condition = {keys_[&op]};
  if (condition.value.empty()) {
    duckdb::LogicalOperatorVisitor::EnumerateExpressions(
        op, [&](const duckdb::unique_ptr<duckdb::Expression>* expression) {
          depend_on(trace(**expression, sources).value, condition);
        });
  }
  for (const duckdb::ColumnBinding& column : columns) {
    depend_on(condition.value, origins_[column]);
  }
}

// All fixed tables together count as one source without a name. The columns of a materialized view
// have the aspects of the view's sources.
KeyTracer::Sources KeyTracer::visit_scan(duckdb::LogicalGet& scan, const ConnectorTable* stream) {
  const auto columns = scan.GetColumnBindings();
  Sources sources = aspects_of(stream == nullptr ? "" : stream->name);
  if (stream != nullptr && stream->is_view) {
    sources = {stream->name};
  }
  for (size_t i = 0; i < std::min(columns.size(), scan.GetColumnIds().size()); ++i) {
    const auto& index = scan.GetColumnIndex(columns[i]);
    if (index.IsVirtualColumn()) {
      continue;
    }
    const std::string name = scan.GetColumnName(index).GetIdentifierName();
    if (stream == nullptr) {
      origins_[columns[i]] = {by_aspect(sources, name, name_of_fixed_table(scan))};
    } else if (stream->is_view) {
      origins_[columns[i]] = stream->origins.at(index.GetPrimaryIndex());
    } else {
      const std::string definition = definition_of_column(*stream, name);
      origins_[columns[i]] = {
          by_aspect(sources, definition, definition == name ? "_" : definition)};
    }
  }
  if (stream == nullptr) {
    return sources;
  }
  for (const std::string& name : stream->key) {
    append_derivation(definition_of_column(*stream, name), keys_[&scan][stream->name]);
  }
  for (const ColumnOrigin& origin : stream->origins) {
    for (const auto& [source, text] : origin.value) {
      sources.insert(source);
    }
  }
  return sources;
}

void KeyTracer::record_keys(duckdb::LogicalOperator& op, const Sources& sources) {
  using enum duckdb::LogicalOperatorType;
  std::vector<ColumnOrigin> keys;
  for (const duckdb::Expression* const key : grouping_keys_of(op)) {
    keys.push_back(trace(*key, sources));
  }
  if (op.type == LOGICAL_EXCEPT || op.type == LOGICAL_INTERSECT) {
    keys = origins_of(op);
  }
  std::map<std::string, std::set<std::string>> equalities;  // their order has no meaning
  if (has_join_conditions(op)) {
    for (const auto& condition : op.Cast<duckdb::LogicalComparisonJoin>().conditions) {
      for (const std::string& source : is_equality(condition) ? sources : Sources()) {
        equalities[source].insert(derivation_from(trace(condition.GetLHS(), sources), source) +
                                  " = " +
                                  derivation_from(trace(condition.GetRHS(), sources), source));
      }
    }
  }
  for (const std::string& source : sources) {
    for (const ColumnOrigin& key : keys) {
      append_derivation(derivation_from(key, source), keys_[&op][source]);
    }
    for (const std::string& equality : equalities[source]) {
      append_derivation(equality, keys_[&op][source]);
    }
  }
}

ColumnOrigin KeyTracer::trace(const duckdb::Expression& expression, const Sources& sources) const {
  if (expression.GetExpressionClass() == duckdb::ExpressionClass::BOUND_COLUMN_REF) {
    const auto found = origins_.find(expression.Cast<duckdb::BoundColumnRefExpression>().Binding());
    return found == origins_.end() ? ColumnOrigin() : found->second;
  }
  std::vector<ColumnOrigin> arguments;
  duckdb::ExpressionIterator::EnumerateChildren(expression, [&](const duckdb::Expression& child) {
    arguments.push_back(trace(child, sources));
  });
  const PythonFunction* const function = python_function_of(expression);
  if (function != nullptr && (function->is_keyed() || function->options.contains("step"))) {
    return origin_of_step(expression, arguments, sources);
  }
  if (const auto* const extract = as_call(expression, "struct_extract");
      extract != nullptr && arguments[0].is_row) {
    return origin_of_field(*extract, arguments[0], sources);
  }
  if (expression.GetExpressionClass() == duckdb::ExpressionClass::BOUND_UNNEST &&
      arguments[0].is_row) {
    return arguments[0];
  }
  ColumnOrigin origin;
  for (const std::string& source : sources) {
    origin.value[source] = text_with_arguments(expression, arguments, source);
    if (!is_columns_aspect(source) && depends_on_time_zone(expression)) {
      origin.value[source] += time_zone_;
    }
  }
  for (size_t i = 0; as_call(expression, "struct_pack") != nullptr && i < arguments.size(); ++i) {
    const auto& fields = duckdb::StructType::GetChildTypes(expression.GetReturnType());
    origin.fields[fields[i].first.GetIdentifierName()] = arguments[i].value;
  }
  return origin;
}

}  // namespace quorate::stream::kernel
