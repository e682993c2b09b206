// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/program.h"

#include <algorithm>
#include <duckdb/catalog/catalog_entry/scalar_function_catalog_entry.hpp>
#include <duckdb/transaction/meta_transaction.hpp>

#include "programs/stream/kernel/batch.h"
#include "programs/stream/kernel/function_statement.h"
#include "programs/stream/kernel/guarded.h"
#include "programs/stream/kernel/program_body.h"

namespace quorate::stream::kernel {

FilterProject::FilterProject(std::unique_ptr<Body> body) : body_(std::move(body)) {}
FilterProject::~FilterProject() = default;

Status FilterProject::push(Batch& batch, const BatchVisitor& visit) {
  duckdb::DataChunk* output = nullptr;
  RETURN_IF_ERROR(catch_as_status([&] { output = body_->run(batch.chunk()); }));
  if (output->size() == 0) {
    return Status::success();
  }
  Batch result(*output);
  return visit(result);
}

namespace {

// Adds a constant interval to times, or subtracts it.
template <int kSign>
void shift_times(duckdb::DataChunk& input, duckdb::ExpressionState&, duckdb::Vector& result) {
  const Time shift =
      kSign * duckdb::Interval::GetMicro(input.GetValue(1, 0).GetValue<duckdb::interval_t>());
  duckdb::UnaryExecutor::Execute<duckdb::timestamp_t, duckdb::timestamp_t>(
      input.data[0], result, [shift](duckdb::timestamp_t time) {
        duckdb::timestamp_t shifted = time;
        if (time.IsFinite() &&
            (__builtin_add_overflow(time.value, shift, &shifted.value) || !shifted.IsFinite())) {
          throw duckdb::OutOfRangeException("a timestamp is out of range");
        }
        return shifted;
      });
}

// Replaces timestamp +/- constant interval by integer arithmetic. DuckDB's calendar arithmetic is
// slower, and is only needed for intervals with months. Speed matters because the watermark
// expression runs for every row.
void optimize_interval_math(duckdb::unique_ptr<duckdb::Expression>& expression) {
  duckdb::ExpressionIterator::VisitExpressionMutable<duckdb::BoundFunctionExpression>(
      expression,
      [](duckdb::BoundFunctionExpression& call, duckdb::unique_ptr<duckdb::Expression>&) {
        const std::string name = call.Function().GetName().GetIdentifierName();
        const auto& arguments = call.GetChildren();
        if ((name != "+" && name != "-") || arguments.size() != 2 ||
            arguments[0]->GetReturnType() != duckdb::LogicalType::TIMESTAMP ||
            arguments[1]->GetReturnType() != duckdb::LogicalType::INTERVAL ||
            arguments[1]->GetExpressionClass() != duckdb::ExpressionClass::BOUND_CONSTANT) {
          return;
        }
        const duckdb::Value& length =
            arguments[1]->Cast<duckdb::BoundConstantExpression>().GetValue();
        if (!length.IsNull() && length.GetValue<duckdb::interval_t>().months == 0) {
          call.FunctionMutable().SetFunctionCallback(name == "+" ? shift_times<1>
                                                                 : shift_times<-1>);
        }
      });
}

// Implements localtime and localtimestamp. DuckDB's versions return the time at which the query was
// planned.
void read_local_time(duckdb::DataChunk& input, duckdb::ExpressionState& state,
                     duckdb::Vector& result) {
  duckdb::ClientContext& context = state.GetContext();
  const duckdb::timestamp_tz_t now(duckdb::MetaTransaction::Get(context).start_timestamp);
  const auto local =
      duckdb::Value::TIMESTAMPTZ(now).CastAs(context, duckdb::LogicalType::TIMESTAMP);
  result.Reference(local.DefaultCastAs(result.GetType()), duckdb::count_t(input.size()));
}

// Returns true if the expression is volatile. Python functions and get_key() do not count: they are
// only marked volatile so that DuckDB does not move or repeat them.
bool is_nondeterministic(const duckdb::Expression& expression) {
  auto copy = expression.Copy();
  duckdb::ExpressionIterator::EnumerateExpression(copy, [](duckdb::Expression& child) {
    if (child.GetExpressionClass() == duckdb::ExpressionClass::BOUND_FUNCTION &&
        is_external_call(child.Cast<duckdb::BoundFunctionExpression>())) {
      child.Cast<duckdb::BoundFunctionExpression>().FunctionMutable().SetStability(
          duckdb::FunctionStability::CONSISTENT);
    }
  });
  return copy->IsVolatile();
}

}  // namespace

// Marks now() and similar functions as volatile, so that they are evaluated whenever rows are
// processed. DuckDB would otherwise replace them by a constant at planning time. The job would use
// that constant forever, and after a restart its plan would no longer match the saved state.
void use_live_clock(duckdb::Connection& connection) {
  connection.context->RunFunctionInTransaction([&context = *connection.context] {
    for (const std::string name :
         {"now", "get_current_timestamp", "transaction_timestamp", "current_date", "today",
          "get_current_time", "current_localtime", "current_localtimestamp", "age"}) {
      const bool is_local = name.starts_with("current_local");
      duckdb::Catalog::GetSystemCatalog(context)
          .GetEntry(context, duckdb::CatalogType::SCALAR_FUNCTION_ENTRY, duckdb::Identifier("main"),
                    duckdb::Identifier(name))
          .Cast<duckdb::ScalarFunctionCatalogEntry>()
          .functions.ApplyToFunctions([is_local](duckdb::ScalarFunction& function) {
            // age(a, b) does not read the clock, unlike age(a).
            if (function.GetSignature().GetParameterCount() < 2) {
              function.SetVolatile();
            }
            if (is_local) {
              function.SetBindCallback(nullptr);
              function.SetFunctionCallback(read_local_time);
            }
          });
    }
  });
}

void find_nondeterministic(const duckdb::LogicalOperator& op, std::vector<std::string>& found) {
  duckdb::LogicalOperatorVisitor::EnumerateExpressions(
      op, [&found](const duckdb::unique_ptr<duckdb::Expression>* expression) {
        if (is_nondeterministic(**expression)) {
          found.push_back((*expression)->ToString());
        }
      });
  for (const auto& child : op.children) {
    find_nondeterministic(*child, found);
  }
}

void disable_struct_pushdown(duckdb::LogicalOperator& op) {
  if (op.type == duckdb::LogicalOperatorType::LOGICAL_GET) {
    op.Cast<duckdb::LogicalGet>().function.supports_pushdown_extract = nullptr;
  }
  for (const auto& child : op.children) {
    disable_struct_pushdown(*child);
  }
}

namespace {

void refuse_unsupported_call(const duckdb::Expression& expression) {
  if (expression.GetExpressionClass() == duckdb::ExpressionClass::BOUND_FUNCTION) {
    const auto& function = expression.Cast<duckdb::BoundFunctionExpression>().Function();
    if (function.GetName() == "nextval" || function.GetName() == "currval") {
      throw duckdb::BinderException(
          expression,
          "a query cannot use a sequence, because its rows would get different numbers after a "
          "restart");
    }
    // current_query() returns the running SQL statement, but a job runs plans, not statements.
    if (function.GetName() == "current_query") {
      throw duckdb::BinderException(expression, "a streaming query cannot call current_query()");
    }
  }
  duckdb::ExpressionIterator::EnumerateChildren(
      expression, [](const duckdb::Expression& child) { refuse_unsupported_call(child); });
}

}  // namespace

void refuse_unsupported_calls(const duckdb::LogicalOperator& op) {
  duckdb::LogicalOperatorVisitor::EnumerateExpressions(
      op, [](const duckdb::unique_ptr<duckdb::Expression>* expression) {
        refuse_unsupported_call(**expression);
      });
  for (const auto& child : op.children) {
    refuse_unsupported_calls(*child);
  }
}

FilterProject::Body::Body(duckdb::ClientContext& context,
                          duckdb::vector<duckdb::unique_ptr<duckdb::Expression>> conditions,
                          duckdb::vector<duckdb::unique_ptr<duckdb::Expression>> columns)
    : condition_(conditions.empty()
                     ? nullptr
                     : duckdb::BoundConjunctionExpression::Create(
                           duckdb::ExpressionType::CONJUNCTION_AND, std::move(conditions))),
      columns_(std::move(columns)),
      filter_(context),
      project_(context),
      selection_(kBatchRowsMax) {
  if (condition_) {
    filter_.AddExpression(*condition_);
    is_volatile_ = condition_->IsVolatile();
  }
  duckdb::vector<duckdb::LogicalType> types;
  for (auto& column : columns_) {
    optimize_interval_math(column);
    project_.AddExpression(*column);
    is_volatile_ = is_volatile_ || column->IsVolatile();
    types.push_back(column->GetReturnType());
  }
  output_.Initialize(context, types);
}

std::optional<size_t> FilterProject::source_column(size_t column) const {
  return body_->source_column(column);
}
bool FilterProject::is_volatile() const { return body_->is_volatile(); }

std::optional<size_t> FilterProject::Body::source_column(size_t column) const {
  const duckdb::Expression& expression = *columns_[column];
  if (condition_ || expression.GetExpressionClass() != duckdb::ExpressionClass::BOUND_REF) {
    return std::nullopt;
  }
  return expression.Cast<duckdb::BoundReferenceExpression>().Index();
}

duckdb::DataChunk* FilterProject::Body::run(duckdb::DataChunk& input) {
  if (!is_volatile_) {
    return compute(input);
  }
  duckdb::DataChunk* output = nullptr;
  filter_.GetContext().RunFunctionInTransaction([&] { output = compute(input); });
  return output;
}

duckdb::DataChunk* FilterProject::Body::compute(duckdb::DataChunk& input) {
  duckdb::DataChunk* rows = &input;
  duckdb::DataChunk selected;
  if (condition_) {
    const auto count = filter_.SelectExpression(input, selection_);
    if (count < input.size()) {
      selected.InitializeEmpty(input.GetTypes());
      selected.Slice(input, selection_, count);
      rows = &selected;
    }
  }
  output_.Reset();
  if (rows->size() > 0) {
    project_.Execute(*rows, output_);
  }
  return &output_;
}

WindowQuery::WindowQuery(std::unique_ptr<Body> body) : body_(std::move(body)) {}
WindowQuery::~WindowQuery() = default;

std::vector<RowBuffer> WindowQuery::make_inputs() const {
  std::vector<RowBuffer> inputs;
  for (const auto& [index, types] : body_->inputs) {
    duckdb::ClientContext& context = *body_->connection.context;
    inputs.emplace_back(context, std::make_unique<duckdb::ColumnDataCollection>(context, types));
  }
  return inputs;
}

namespace {

// A query is planned once, with placeholders for its input tables, and then run on different rows.
// Replaces the placeholders by scans of `inputs`.
void bind_inputs(duckdb::unique_ptr<duckdb::LogicalOperator>& plan, const WindowQuery::Body& body,
                 const std::vector<const RowBuffer*>& inputs) {
  for (auto& child : plan->children) {
    bind_inputs(child, body, inputs);
  }
  if (plan->type != duckdb::LogicalOperatorType::LOGICAL_CHUNK_GET) {
    return;
  }
  const auto index = plan->Cast<duckdb::LogicalColumnDataGet>().table_index;
  for (size_t i = 0; i < inputs.size(); ++i) {
    if (index == body.inputs[i].first) {
      plan = duckdb::make_uniq<duckdb::LogicalColumnDataGet>(index, body.inputs[i].second,
                                                             inputs[i]->collection());
      return;
    }
  }
}

}  // namespace

Status WindowQuery::run(const std::vector<const RowBuffer*>& inputs,
                        const BatchVisitor& visit) const {
  Status result;
  const Status status = catch_as_status([&] {
    // Execution consumes a plan, so each run needs a copy.
    duckdb::unique_ptr<duckdb::LogicalOperator> plan;
    body_->connection.context->RunFunctionInTransaction(
        [&] { plan = body_->plan->Copy(*body_->connection.context); });
    bind_inputs(plan, *body_, inputs);
    plan->ResolveOperatorTypes();
    const auto rows =
        body_->connection.Query(duckdb::make_uniq<duckdb::LogicalPlanStatement>(std::move(plan)));
    rows->ThrowIfError();
    while (result.ok()) {
      const auto chunk = rows->FetchRaw();
      if (!chunk || chunk->size() == 0) {
        return;
      }
      Batch batch(*chunk);
      result = visit(batch);
    }
  });
  if (!result.ok()) {
    return result;
  }
  return status;
}

Status with_window(Batch& batch, Time begin, Time end, const BatchVisitor& visit) {
  Status result;
  const Status status = catch_as_status([&] {
    auto types = batch.chunk().GetTypes();
    const size_t columns = types.size();
    types.insert(types.end(), 2, duckdb::LogicalType::TIMESTAMP);
    duckdb::DataChunk rows;
    rows.InitializeEmpty(types);
    for (size_t column = 0; column < columns; ++column) {
      rows.data[column].Reference(batch.chunk().data[column]);
    }
    const duckdb::count_t count(batch.rows());
    rows.data[columns].Reference(duckdb::Value::TIMESTAMP(duckdb::timestamp_t(begin)), count);
    rows.data[columns + 1].Reference(duckdb::Value::TIMESTAMP(duckdb::timestamp_t(end)), count);
    rows.SetCardinalityUnsafe(batch.rows());
    Batch output(rows);
    result = visit(output);
  });
  if (!result.ok()) {
    return result;
  }
  return status;
}

Status without_window(Batch& batch, const BatchVisitor& visit) {
  Status result;
  const Status status = catch_as_status([&] {
    auto types = batch.chunk().GetTypes();
    types.resize(types.size() - 2);
    duckdb::DataChunk rows;
    rows.InitializeEmpty(types);
    for (size_t column = 0; column < types.size(); ++column) {
      rows.data[column].Reference(batch.chunk().data[column]);
    }
    rows.SetCardinalityUnsafe(batch.rows());
    Batch output(rows);
    result = visit(output);
  });
  if (!result.ok()) {
    return result;
  }
  return status;
}

Status rows_with_max(Batch& batch, size_t column, int64_t& largest, const BatchVisitor& visit) {
  Status result;
  const Status status = catch_as_status([&] {
    duckdb::UnifiedVectorFormat format;
    batch.chunk().data[column].ToUnifiedFormat(format);
    const auto* const values = duckdb::UnifiedVectorFormat::GetData<int64_t>(format);
    std::vector<uint32_t> rows;
    for (uint32_t row = 0; row < batch.rows(); ++row) {
      const auto index = format.sel->get_index(row);
      if (values[index] < largest || !format.validity.RowIsValid(index)) {
        continue;
      }
      if (values[index] > largest) {
        largest = values[index];
        rows.clear();
      }
      rows.push_back(row);
    }
    select_rows(batch, std::move(rows),
                [&](Batch& selected_rows) { result = visit(selected_rows); });
  });
  if (!result.ok()) {
    return result;
  }
  return status;
}

Status with_times(const std::vector<Time>& times, Batch& batch, size_t column,
                  const BatchVisitor& visit) {
  Status result;
  const Status status = catch_as_status([&] {
    duckdb::DataChunk masked_times;
    masked_times.Initialize(duckdb::Allocator::DefaultAllocator(),
                            {duckdb::LogicalType::TIMESTAMP});
    for (size_t row = 0; row < times.size(); ++row) {
      duckdb::FlatVector::GetDataMutable<duckdb::timestamp_t>(masked_times.data[0])[row].value =
          times[row];
      if (times[row] == kBeginOfTime) {
        duckdb::FlatVector::SetNull(masked_times.data[0], row, true);
      }
    }
    masked_times.SetChildCardinality(times.size());
    duckdb::DataChunk rows;
    rows.InitializeEmpty(batch.chunk().GetTypes());
    rows.Reference(batch.chunk());
    rows.data[column].Reference(masked_times.data[0]);
    Batch output(rows);
    result = visit(output);
  });
  if (!result.ok()) {
    return result;
  }
  return status;
}

Status with_shifted_times(Batch& batch, const std::vector<size_t>& columns, Time shift,
                          const BatchVisitor& visit) {
  Status result;
  const Status status = catch_as_status([&] {
    duckdb::DataChunk rows;
    rows.InitializeEmpty(batch.chunk().GetTypes());
    rows.Reference(batch.chunk());
    for (const size_t column : columns) {
      duckdb::Vector times(duckdb::LogicalType::TIMESTAMP, batch.rows());
      duckdb::UnaryExecutor::Execute<duckdb::timestamp_t, duckdb::timestamp_t>(
          batch.chunk().data[column], times,
          [shift](duckdb::timestamp_t time) { return duckdb::timestamp_t(time.value + shift); });
      rows.data[column].Reference(times);
    }
    Batch output(rows);
    result = visit(output);
  });
  if (!result.ok()) {
    return result;
  }
  return status;
}

}  // namespace quorate::stream::kernel
