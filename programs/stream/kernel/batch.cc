// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/batch.h"

#include <algorithm>
#include <functional>
#include <map>

#include "programs/stream/kernel/duckdb.h"

namespace quorate::stream::kernel {

size_t Batch::rows() const { return chunk_.size(); }

size_t Batch::columns() const { return chunk_.ColumnCount(); }

std::vector<Time> Batch::times(size_t column) const {
  duckdb::UnifiedVectorFormat format;
  chunk_.data[column].ToUnifiedFormat(format);
  const auto* values = duckdb::UnifiedVectorFormat::GetData<duckdb::timestamp_t>(format);
  std::vector<Time> times(chunk_.size());
  for (size_t row = 0; row < times.size(); ++row) {
    const auto index = format.sel->get_index(row);
    const bool is_time = format.validity.RowIsValid(index) && values[index].IsFinite();
    times[row] = is_time ? values[index].value : kBeginOfTime;
  }
  return times;
}

void Batch::split_by_time(size_t column, const std::function<void(Time, Batch&)>& visit) const {
  const std::vector<Time> times = this->times(column);
  // Fast path: usually all rows of a batch are in the same window.
  if (std::adjacent_find(times.begin(), times.end(), std::not_equal_to<>()) == times.end()) {
    if (!times.empty()) {
      Batch full_batch(chunk_);
      visit(times.front(), full_batch);
    }
    return;
  }
  std::map<Time, std::vector<duckdb::sel_t>> rows_by_time;
  for (size_t row = 0; row < times.size(); ++row) {
    rows_by_time[times[row]].push_back(static_cast<duckdb::sel_t>(row));
  }
  for (auto& [time, rows] : rows_by_time) {
    duckdb::DataChunk subset;
    subset.InitializeEmpty(chunk_.GetTypes());
    subset.Slice(chunk_, duckdb::SelectionVector(rows.data(), rows.size()), rows.size());
    Batch batch(subset);
    visit(time, batch);
  }
}

void Batch::for_each_text(size_t column, const std::function<void(std::string_view)>& visit) const {
  duckdb::UnifiedVectorFormat format;
  chunk_.data[column].ToUnifiedFormat(format);
  const auto* values = duckdb::UnifiedVectorFormat::GetData<duckdb::string_t>(format);
  for (size_t row = 0; row < chunk_.size(); ++row) {
    const auto index = format.sel->get_index(row);
    if (format.validity.RowIsValid(index)) {
      visit({values[index].GetData(), values[index].GetSize()});
    } else {
      visit({});
    }
  }
}

TextBatchBuilder::TextBatchBuilder(size_t columns) : chunk_(std::make_unique<duckdb::DataChunk>()) {
  chunk_->Initialize(duckdb::Allocator::DefaultAllocator(),
                     duckdb::vector<duckdb::LogicalType>(columns, duckdb::LogicalType::VARCHAR));
}
TextBatchBuilder::~TextBatchBuilder() = default;

void TextBatchBuilder::set(size_t column, size_t row, std::string_view text) {
  duckdb::Vector& vector = chunk_->data[column];
  duckdb::FlatVector::GetDataMutable<duckdb::string_t>(vector)[row] =
      duckdb::string_t(text.data(), static_cast<uint32_t>(text.size()));
  duckdb::FlatVector::ValidityMutable(vector).SetValid(row);
}

void TextBatchBuilder::set_null(size_t column, size_t row) {
  duckdb::FlatVector::SetNull(chunk_->data[column], row, true);
}

Batch TextBatchBuilder::batch(size_t rows) {
  chunk_->SetChildCardinality(rows);
  return Batch(*chunk_);
}

std::optional<TypedBatchBuilder::Type> TypedBatchBuilder::type_of(std::string_view name) {
  constexpr std::pair<std::string_view, Type> kTypes[] = {
      {"BOOLEAN", Type::kBoolean}, {"INTEGER", Type::kInteger},     {"BIGINT", Type::kBigint},
      {"DOUBLE", Type::kDouble},   {"TIMESTAMP", Type::kTimestamp}, {"VARCHAR", Type::kVarchar}};
  for (const auto& [type_name, type] : kTypes) {
    if (type_name == name) {
      return type;
    }
  }
  return std::nullopt;
}

TypedBatchBuilder::TypedBatchBuilder(const std::vector<Type>& types)
    : chunk_(std::make_unique<duckdb::DataChunk>()) {
  // Indexed by Type.
  constexpr duckdb::LogicalTypeId kIds[] = {
      duckdb::LogicalTypeId::BOOLEAN,   duckdb::LogicalTypeId::INTEGER,
      duckdb::LogicalTypeId::BIGINT,    duckdb::LogicalTypeId::DOUBLE,
      duckdb::LogicalTypeId::TIMESTAMP, duckdb::LogicalTypeId::VARCHAR};
  duckdb::vector<duckdb::LogicalType> logical_types;
  for (const Type type : types) {
    logical_types.emplace_back(kIds[static_cast<size_t>(type)]);
  }
  chunk_->Initialize(duckdb::Allocator::DefaultAllocator(), logical_types);
}
TypedBatchBuilder::~TypedBatchBuilder() = default;

void TypedBatchBuilder::clear() {
  for (duckdb::Vector& vector : chunk_->data) {
    duckdb::FlatVector::ValidityMutable(vector).SetAllValid(kBatchRowsMax);
  }
}

void* TypedBatchBuilder::values(size_t column) const {
  return duckdb::FlatVector::GetDataMutableUnsafe(chunk_->data[column]);
}

void TypedBatchBuilder::set_text(size_t column, size_t row, std::string_view text) {
  static_cast<duckdb::string_t*>(values(column))[row] =
      duckdb::string_t(text.data(), static_cast<uint32_t>(text.size()));
}

void TypedBatchBuilder::set_null(size_t column, size_t row) {
  duckdb::FlatVector::SetNull(chunk_->data[column], row, true);
}

void TypedBatchBuilder::set_valid(size_t column, size_t row) {
  duckdb::FlatVector::ValidityMutable(chunk_->data[column]).SetValid(row);
}

Batch TypedBatchBuilder::batch(size_t rows) {
  chunk_->SetChildCardinality(rows);
  return Batch(*chunk_);
}

SequenceBatchBuilder::SequenceBatchBuilder() : chunk_(std::make_unique<duckdb::DataChunk>()) {
  chunk_->Initialize(duckdb::Allocator::DefaultAllocator(), {duckdb::LogicalType::BIGINT});
}
SequenceBatchBuilder::~SequenceBatchBuilder() = default;

Batch SequenceBatchBuilder::batch(int64_t first, size_t rows) {
  auto* numbers = duckdb::FlatVector::GetDataMutable<int64_t>(chunk_->data[0]);
  for (size_t row = 0; row < rows; ++row) {
    numbers[row] = first + static_cast<int64_t>(row);
  }
  chunk_->SetChildCardinality(rows);
  return Batch(*chunk_);
}

JsonShape shape_of(const duckdb::LogicalType& type) {
  JsonShape shape;
  switch (type.id()) {
    case duckdb::LogicalTypeId::STRUCT:
      shape.kind = JsonShape::Kind::kObject;
      for (const auto& [name, child] : duckdb::StructType::GetChildTypes(type)) {
        shape.names.push_back(name.GetIdentifierName());
        shape.children.push_back(shape_of(child));
      }
      break;
    case duckdb::LogicalTypeId::LIST:
      shape.kind = JsonShape::Kind::kList;
      shape.children.push_back(shape_of(duckdb::ListType::GetChildType(type)));
      break;
    case duckdb::LogicalTypeId::ARRAY:
      shape.kind = JsonShape::Kind::kList;
      shape.children.push_back(shape_of(duckdb::ArrayType::GetChildType(type)));
      break;
    case duckdb::LogicalTypeId::MAP:
      shape.kind = JsonShape::Kind::kMap;
      shape.children.push_back(shape_of(duckdb::MapType::ValueType(type)));
      break;
    case duckdb::LogicalTypeId::DECIMAL:
      shape.exact_cast = JsonShape::ExactCast::kNumber;
      shape.scale = duckdb::DecimalType::GetScale(type);
      break;
    case duckdb::LogicalTypeId::FLOAT:
    case duckdb::LogicalTypeId::DOUBLE: shape.exact_cast = JsonShape::ExactCast::kFloating; break;
    case duckdb::LogicalTypeId::BOOLEAN: shape.exact_cast = JsonShape::ExactCast::kBoolean; break;
    case duckdb::LogicalTypeId::DATE: shape.exact_cast = JsonShape::ExactCast::kDate; break;
    case duckdb::LogicalTypeId::VARCHAR:
      shape.exact_cast =
          type.IsJSONType() ? JsonShape::ExactCast::kNone : JsonShape::ExactCast::kText;
      break;
    default:
      shape.exact_cast =
          type.IsIntegral() ? JsonShape::ExactCast::kNumber : JsonShape::ExactCast::kNone;
  }
  return shape;
}

void slice(Batch& batch, size_t begin, size_t end, const std::function<void(Batch&)>& visit) {
  duckdb::DataChunk rows;
  rows.InitializeEmpty(batch.chunk().GetTypes());
  rows.Slice(batch.chunk(), duckdb::SelectionVector(begin, end - begin), end - begin);
  Batch sliced(rows);
  visit(sliced);
}

void concat_columns(const Batch& left, const Batch& right,
                    const std::function<void(Batch&)>& visit) {
  duckdb::DataChunk rows;
  for (const Batch* const side : {&left, &right}) {
    for (duckdb::Vector& column : side->chunk().data) {
      rows.data.push_back(duckdb::Vector::Ref(column));
    }
  }
  rows.SetCardinalityUnsafe(left.rows());
  Batch combined(rows);
  visit(combined);
}

void with_timestamp(const Batch& batch, const std::vector<size_t>& columns, Time time,
                    const std::function<void(Batch&)>& visit) {
  duckdb::DataChunk rows;
  rows.InitializeEmpty(batch.chunk().GetTypes());
  rows.Reference(batch.chunk());
  for (const size_t column : columns) {
    rows.data[column].Reference(duckdb::Value::TIMESTAMP(duckdb::timestamp_t(time)),
                                duckdb::count_t(batch.rows()));
  }
  Batch stamped(rows);
  visit(stamped);
}

std::vector<uint64_t> hashes(const Batch& batch, size_t column) {
  duckdb::DataChunk& chunk = batch.chunk();
  duckdb::Vector result(duckdb::LogicalType::HASH, chunk.size());
  duckdb::VectorOperations::Hash(chunk.data[column], result, chunk.size());
  duckdb::UnifiedVectorFormat format;
  result.ToUnifiedFormat(format);
  const auto* values = duckdb::UnifiedVectorFormat::GetData<duckdb::hash_t>(format);
  std::vector<uint64_t> row_hashes(chunk.size());
  for (size_t row = 0; row < row_hashes.size(); ++row) {
    row_hashes[row] = values[format.sel->get_index(row)];
  }
  return row_hashes;
}

void select_rows(const Batch& batch, std::vector<uint32_t> rows,
                 const std::function<void(Batch&)>& visit) {
  if (rows.empty()) {
    return;
  }
  duckdb::DataChunk subset;
  subset.InitializeEmpty(batch.chunk().GetTypes());
  subset.Slice(batch.chunk(), duckdb::SelectionVector(rows.data(), rows.size()), rows.size());
  Batch picked(subset);
  visit(picked);
}

}  // namespace quorate::stream::kernel
