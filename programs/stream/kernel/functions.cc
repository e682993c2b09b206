// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/functions.h"

#include <algorithm>
#include <cstring>
#include <duckdb/common/vector/list_vector.hpp>
#include <duckdb/common/vector/struct_vector.hpp>
#include <numeric>

#include "base/codec.h"
#include "base/text.h"
#include "programs/stream/kernel/function_statement.h"
#include "programs/stream/kernel/guarded.h"
#include "programs/stream/kernel/program_body.h"

namespace quorate::stream::kernel {
namespace {

using Positions = std::vector<duckdb::idx_t>;  // row indexes in a DuckDB vector

struct ExternalFunctionTag final : duckdb::ScalarFunctionInfo {
  std::optional<PythonFunction> python;
  std::optional<KeyedFunction> keyed;
};

const ExternalFunctionTag* tag_of_call(const duckdb::Expression& expression) {
  if (expression.GetExpressionClass() != duckdb::ExpressionClass::BOUND_FUNCTION) {
    return nullptr;
  }
  const auto& call = expression.Cast<duckdb::BoundFunctionExpression>();
  if (!is_external_call(call)) {
    return nullptr;
  }
  return &static_cast<const ExternalFunctionTag&>(call.Function().GetExtraFunctionInfo());
}

Positions first_positions(size_t count) {
  Positions positions(count);
  std::iota(positions.begin(), positions.end(), 0);
  return positions;
}

// Returns the value of `result`, or throws its error as a DuckDB exception. kInvalidArgument is
// thrown as invalid input, which fails the job permanently. Any other error may be transient, so it
// is thrown as an I/O error, which restarts the job. See code_of() in guarded.h.
template <class T>
T value_or_throw(Result<T> result) {
  if (result.ok()) {
    return std::move(*result);
  }
  const bool is_transient = result.status().code() != Code::kInvalidArgument;
  throw duckdb::Exception(
      is_transient ? duckdb::ExceptionType::IO : duckdb::ExceptionType::INVALID_INPUT,
      result.status().message());
}

std::string describe_type(const duckdb::LogicalType& type) {
  using enum duckdb::LogicalTypeId;
  switch (type.id()) {
    case LIST: return "[\"LIST\"," + describe_type(duckdb::ListType::GetChildType(type)) + "]";
    case MAP:
      return "[\"MAP\"," + describe_type(duckdb::MapType::KeyType(type)) + "," +
             describe_type(duckdb::MapType::ValueType(type)) + "]";
    case STRUCT: {
      std::string fields;
      for (const auto& [name, child] : duckdb::StructType::GetChildTypes(type)) {
        fields += (fields.empty() ? "\"" : ",\"") + percent_encode(name.GetIdentifierName()) +
                  "\":" + describe_type(child);
      }
      return "[\"STRUCT\",{" + fields + "}]";
    }
    case DECIMAL:
      return "[\"DECIMAL\"," + std::to_string(duckdb::GetTypeIdSize(type.InternalType())) + "," +
             std::to_string(duckdb::DecimalType::GetWidth(type)) + "," +
             std::to_string(duckdb::DecimalType::GetScale(type)) + "]";
    case VARCHAR: return type.IsJSONType() ? "[\"JSON\"]" : "[\"VARCHAR\"]";
    case TIMESTAMP_TZ: return "[\"TIMESTAMPTZ\"]";
    default: break;
  }
  constexpr duckdb::LogicalTypeId kScalarTypes[] = {
      BOOLEAN,  TINYINT, SMALLINT, INTEGER, BIGINT, HUGEINT, UTINYINT,  USMALLINT,
      UINTEGER, UBIGINT, FLOAT,    DOUBLE,  BLOB,   DATE,    TIMESTAMP, UUID};
  if (std::find(std::begin(kScalarTypes), std::end(kScalarTypes), type.id()) ==
      std::end(kScalarTypes)) {
    throw duckdb::BinderException("Python cannot receive or return the type %s. Cast it to VARCHAR",
                                  type.ToString());
  }
  return "[\"" + duckdb::LogicalType(type.id()).ToString() + "\"]";
}

// Encodes which of these rows are NULL: the byte 0 if none is, or else the byte 1 followed by one
// byte per row (0 for NULL). Returns the positions of the non-NULL values.
Positions write_nulls(const duckdb::UnifiedVectorFormat& format, const Positions& rows,
                      std::string& out) {
  Positions valid;
  valid.reserve(rows.size());
  std::string validity(rows.size(), '\0');
  for (size_t i = 0; i < rows.size(); ++i) {
    if (const auto index = format.sel->get_index(rows[i]); format.validity.RowIsValid(index)) {
      validity[i] = 1;
      valid.push_back(index);
    }
  }
  if (valid.size() == rows.size()) {
    out += '\0';
  } else {
    out += '\1' + validity;
  }
  return valid;
}

void write_column(const duckdb::RecursiveUnifiedVectorFormat& column, const Positions& rows,
                  std::string& out) {
  const duckdb::UnifiedVectorFormat& format = column.unified;
  const Positions valid = write_nulls(format, rows, out);
  const duckdb::PhysicalType type = column.logical_type.InternalType();
  Writer writer(out);
  if (type == duckdb::PhysicalType::STRUCT) {
    for (const auto& field : column.children) {
      write_column(field, valid, out);
    }
  } else if (type == duckdb::PhysicalType::LIST) {
    Positions elements;
    for (const auto index : valid) {
      const auto list = duckdb::UnifiedVectorFormat::GetData<duckdb::list_entry_t>(format)[index];
      writer.u32(static_cast<uint32_t>(list.length));
      for (duckdb::idx_t i = 0; i < list.length; ++i) {
        elements.push_back(list.offset + i);
      }
    }
    write_column(column.children[0], elements, out);
  } else if (type == duckdb::PhysicalType::VARCHAR) {
    const auto* const texts = duckdb::UnifiedVectorFormat::GetData<duckdb::string_t>(format);
    for (const auto index : valid) {
      writer.u32(static_cast<uint32_t>(texts[index].GetSize()));
    }
    for (const auto index : valid) {
      out.append(texts[index].GetData(), texts[index].GetSize());
    }
  } else {
    const size_t size = duckdb::GetTypeIdSize(type);
    for (const auto index : valid) {
      out.append(duckdb::const_char_ptr_cast(format.data) + index * size, size);
    }
  }
}

// UdfResultDecoder decodes the results of a user's Python function, which runs in a child process,
// into a DuckDB vector. That input is untrusted, so all lengths are checked.
class UdfResultDecoder {
 public:
  explicit UdfResultDecoder(std::string_view bytes) : rest_(bytes) {}

  void read(duckdb::Vector& vector, const Positions& rows) {
    const Positions valid = read_nulls(vector, rows);
    const duckdb::PhysicalType type = vector.GetType().InternalType();
    if (type == duckdb::PhysicalType::STRUCT) {
      for (duckdb::Vector& field : duckdb::StructVector::GetEntries(vector)) {
        read(field, valid);
      }
    } else if (type == duckdb::PhysicalType::LIST) {
      read_lists(vector, valid);
    } else if (type == duckdb::PhysicalType::VARCHAR) {
      read_texts(vector, valid);
    } else {
      const size_t size = duckdb::GetTypeIdSize(type);
      auto* const values = duckdb::FlatVector::GetDataMutableUnsafe(vector);
      for (const auto row : valid) {
        std::memcpy(values + row * size, read_bytes(size).data(), size);
      }
    }
  }

  // Reads a result batch of a keyed function into an empty chunk.
  void read(duckdb::DataChunk& chunk) {
    const uint32_t rows = Reader(read_bytes(4)).u32();
    check(rows > 0 && rows <= kBatchRowsMax);
    for (duckdb::Vector& column : chunk.data) {
      read(column, first_positions(rows));
    }
    chunk.SetChildCardinality(rows);
  }
  [[nodiscard]] bool is_done() const { return rest_.empty(); }

 private:
  Positions read_nulls(duckdb::Vector& vector, const Positions& rows) {
    if (read_bytes(1)[0] == 0) {
      return rows;
    }
    Positions valid;
    for (const auto row : rows) {
      if (read_bytes(1)[0] == 0) {
        duckdb::FlatVector::SetNull(vector, row, true);
      } else {
        valid.push_back(row);
      }
    }
    return valid;
  }

  void read_lists(duckdb::Vector& vector, const Positions& rows) {
    auto* const lists = duckdb::FlatVector::GetDataMutable<duckdb::list_entry_t>(vector);
    duckdb::idx_t count = 0;
    for (const auto row : rows) {
      lists[row] = {count, Reader(read_bytes(4)).u32()};
      count += lists[row].length;
    }
    // Each element takes at least one byte. This bounds the allocation below.
    check(count <= rest_.size());
    duckdb::ListVector::Reserve(vector, count);
    read(duckdb::ListVector::GetChildMutable(vector), first_positions(count));
    duckdb::ListVector::SetListSize(vector, count);
  }

  void read_texts(duckdb::Vector& vector, const Positions& rows) {
    auto* const texts = duckdb::FlatVector::GetDataMutable<duckdb::string_t>(vector);
    const bool is_blob = vector.GetType().id() == duckdb::LogicalTypeId::BLOB;
    Reader lengths(read_bytes(4 * rows.size()));
    for (const auto row : rows) {
      const std::string_view text = read_bytes(lengths.u32());
      check(is_blob || is_utf8(text));
      texts[row] = duckdb::StringVector::AddStringOrBlob(vector, text.data(), text.size());
    }
  }

  std::string_view read_bytes(size_t size) {
    check(size <= rest_.size());
    return std::exchange(rest_, rest_.substr(size)).substr(0, size);
  }
  static void check(bool condition) {
    if (!condition) {
      throw duckdb::IOException("cannot decode the result of a Python function");
    }
  }

  std::string_view rest_;
};

std::string serialize_arguments(const duckdb::DataChunk& input, size_t columns) {
  const Positions rows = first_positions(input.size());
  std::string arguments;
  Writer(arguments).u32(static_cast<uint32_t>(rows.size()));
  for (size_t i = 0; i < columns; ++i) {
    duckdb::RecursiveUnifiedVectorFormat column;
    duckdb::Vector::RecursiveToUnifiedFormat(input.data[i], column);
    write_column(column, rows, arguments);
  }
  return arguments;
}

void call_python(const ExternalFunctions::Call& call, duckdb::DataChunk& input,
                 duckdb::Vector& result) {
  UdfResultDecoder(value_or_throw(call(serialize_arguments(input, input.ColumnCount()))))
      .read(result, first_positions(input.size()));
}

// Implements the SQL function get_key(), which looks up a key in the cluster. For a batch of rows,
// it sends one request per keyspace, without duplicate keys.
void get_keys(ExternalFunctions& functions, duckdb::DataChunk& input, duckdb::Vector& result) {
  std::map<std::string, std::map<std::string, Positions>> rows_by_keyspace;
  for (duckdb::idx_t row = 0; row < input.size(); ++row) {
    const duckdb::Value key = input.GetValue(0, row);
    const duckdb::Value keyspace = input.ColumnCount() > 1 ? input.GetValue(1, row) : "";
    if (key.IsNull() || keyspace.IsNull() || duckdb::StringValue::Get(key).empty()) {
      duckdb::FlatVector::SetNull(result, row, true);
    } else {
      rows_by_keyspace[duckdb::StringValue::Get(keyspace)][duckdb::StringValue::Get(key)].push_back(
          row);
    }
  }
  auto* const texts = duckdb::FlatVector::GetDataMutable<duckdb::string_t>(result);
  for (const auto& [keyspace, rows_by_key] : rows_by_keyspace) {
    std::vector<std::string> keys;
    for (const auto& [key, rows] : rows_by_key) {
      keys.push_back(key);
    }
    const ExternalFunctions::Values values = value_or_throw(functions.get_values(keyspace, keys));
    for (size_t i = 0; i < keys.size(); ++i) {
      const auto text = duckdb::StringVector::AddString(result, values[i].value_or(""));
      for (const auto row : rows_by_key.at(keys[i])) {
        texts[row] = text;
        duckdb::FlatVector::SetNull(result, row, !values[i].has_value());
      }
    }
  }
}

// Registers a function that is evaluated outside DuckDB. It is marked volatile, so that DuckDB
// evaluates it for every row and never folds it into a constant during planning.
void register_external(duckdb::Connection& connection, duckdb::ScalarFunction function,
                       std::optional<PythonFunction> python = {},
                       std::optional<KeyedFunction> keyed = {}) {
  function.SetVolatile();
  function.SetFallible();
  function.SetNullHandling(duckdb::FunctionNullHandling::SPECIAL_HANDLING);
  const auto tag = duckdb::make_shared_ptr<ExternalFunctionTag>();
  tag->python = std::move(python);
  tag->keyed = std::move(keyed);
  function.SetExtraFunctionInfo(tag);
  duckdb::CreateScalarFunctionInfo info(std::move(function));
  connection.context->RegisterFunction(info);
}

duckdb::LogicalType type_named(duckdb::ClientContext& context, const std::string& name) {
  duckdb::LogicalType type;
  context.RunFunctionInTransaction(
      [&] { type = duckdb::TransformStringToLogicalType(name, context); });
  return type;
}

void register_python(duckdb::Connection& connection, FunctionStatement& statement,
                     ExternalFunctions& functions) {
  duckdb::ClientContext& context = *connection.context;
  const duckdb::Identifier name(statement.function.name);
  context.RunFunctionInTransaction([&] {
    if (duckdb::Catalog::GetEntry(
            context, {duckdb::CatalogType::SCALAR_FUNCTION_ENTRY, duckdb::QualifiedName(name)},
            duckdb::OnEntryNotFound::RETURN_NULL)) {
      throw duckdb::BinderException(
          "a SQL function with this name already exists. Choose another name");
    }
  });
  const duckdb::LogicalType result = type_named(context, statement.return_type);
  statement.function.signature = "[" + describe_type(result);
  duckdb::vector<duckdb::LogicalType> parameters;
  if (!statement.parameters.empty()) {
    const duckdb::LogicalType parameter_struct =
        type_named(context, "STRUCT(" + statement.parameters + ")");
    for (const auto& [parameter, type] : duckdb::StructType::GetChildTypes(parameter_struct)) {
      parameters.push_back(type);
      statement.function.parameters.push_back(lower_case(parameter.GetIdentifierName()));
      statement.function.signature += "," + describe_type(type);
    }
  }
  statement.function.signature += "]";
  ExternalFunctions::Call call = value_or_throw(functions.define(statement.function));
  std::optional<KeyedFunction> keyed;
  if (statement.function.is_keyed()) {
    if (parameters.size() < 2 || parameters[0] != duckdb::LogicalType::TIMESTAMP ||
        result.id() != duckdb::LogicalTypeId::LIST) {
      throw duckdb::BinderException(
          "the parameters of a keyed function must begin with the event time and the key, and its "
          "result must be a list");
    }
    call = [](std::string_view) { return Status(Code::kInvalidArgument, kKeyedCallHint); };
    keyed = {statement.function, [&functions, function = statement.function] {
               return functions.instantiate(function);
             }};
  }
  register_external(connection,
                    {name, std::move(parameters), result,
                     [call](duckdb::DataChunk& input, duckdb::ExpressionState&,
                            duckdb::Vector& output) { call_python(call, input, output); }},
                    statement.function, std::move(keyed));
}

}  // namespace

std::vector<std::string> PythonFunction::fingerprints() const {
  constexpr std::string_view kComment = "\n# fingerprints: ";
  if (!source.starts_with(kComment)) {
    return {};
  }
  return duckdb::StringUtil::Split(
      source.substr(kComment.size(), source.find('\n', 1) - kComment.size()), ' ');
}

Result<std::string> encode_arguments(const Batch& batch, size_t columns) {
  std::string arguments;
  RETURN_IF_ERROR(
      catch_as_status([&] { arguments = serialize_arguments(batch.chunk(), columns); }));
  return arguments;
}

Status decode_results(const RowCodec& codec, std::string_view bytes, const BatchVisitor& visit) {
  for (UdfResultDecoder decoder(bytes); !decoder.is_done();) {
    duckdb::DataChunk chunk;
    RETURN_IF_ERROR(catch_as_status([&] {
      chunk.Initialize(duckdb::Allocator::DefaultAllocator(), codec.body().types);
      decoder.read(chunk);
    }));
    Batch batch(chunk);
    RETURN_IF_ERROR(visit(batch));
  }
  return Status::success();
}

PythonFunction create_function(duckdb::Connection& connection, FunctionStatement statement,
                               ExternalFunctions& functions) {
  try {
    register_python(connection, statement, functions);
    return std::move(statement.function);
  } catch (const std::exception& error) {
    // Rethrow only the message. DuckDB's error position is not an offset into the user's script.
    throw duckdb::BinderException("function %s: %s", statement.function.name,
                                  duckdb::ErrorData(error).RawMessage());
  }
}

void register_get_key(duckdb::Connection& connection, ExternalFunctions& functions) {
  for (const size_t parameters : {1, 2}) {
    register_external(
        connection,
        {"get_key", duckdb::vector<duckdb::LogicalType>(parameters, duckdb::LogicalType::VARCHAR),
         duckdb::LogicalType::VARCHAR,
         [&functions](duckdb::DataChunk& input, duckdb::ExpressionState&, duckdb::Vector& result) {
           get_keys(functions, input, result);
         }});
  }
}

bool is_external_call(const duckdb::BoundFunctionExpression& call) {
  return call.Function().HasExtraFunctionInfo() &&
         dynamic_cast<const ExternalFunctionTag*>(&call.Function().GetExtraFunctionInfo()) !=
             nullptr;
}

const PythonFunction* python_function_of(const duckdb::Expression& expression) {
  const ExternalFunctionTag* const tag = tag_of_call(expression);
  return tag != nullptr && tag->python ? &*tag->python : nullptr;
}

const KeyedFunction* keyed_function_of(const duckdb::Expression& expression) {
  const ExternalFunctionTag* const tag = tag_of_call(expression);
  return tag != nullptr && tag->keyed ? &*tag->keyed : nullptr;
}

}  // namespace quorate::stream::kernel
