// SPDX-License-Identifier: Apache-2.0
// The encoding of a value starts with one byte, which is 0 for NULL. For a non-NULL value, the rest
// depends on the type. A fixed-size type is stored as raw bytes, a string as its length and text,
// and a STRUCT as its fields. All other types are stored as DuckDB's sort key, except that a
// portable codec stores a list as its length and elements.
#include "programs/stream/kernel/row_codec.h"

#include <algorithm>
#include <cstring>
#include <duckdb/common/vector/list_vector.hpp>
#include <duckdb/common/vector/struct_vector.hpp>
#include <duckdb/function/create_sort_key.hpp>

#include "base/codec.h"
#include "programs/stream/kernel/guarded.h"
#include "programs/stream/kernel/program_body.h"

namespace quorate::stream::kernel {
namespace {

duckdb::OrderModifiers default_sort_order() {
  return {duckdb::OrderType::ASCENDING, duckdb::OrderByNullType::NULLS_LAST};
}

std::string_view text_at(const duckdb::UnifiedVectorFormat& format, size_t index) {
  const auto& text = duckdb::UnifiedVectorFormat::GetData<duckdb::string_t>(format)[index];
  return {text.GetData(), text.GetSize()};
}

// Returns the size of one value of `vector` in bytes, or 0 for a variable-size type.
size_t fixed_size_of(const duckdb::Vector& vector) {
  const duckdb::PhysicalType type = vector.GetType().InternalType();
  if (!duckdb::TypeIsConstantSize(type)) {
    return 0;
  }
  return duckdb::GetTypeIdSize(type);
}

class ColumnEncoder {
 public:
  ColumnEncoder(const duckdb::Vector& column, size_t rows, bool is_portable)
      : type_(column.GetType().InternalType()),
        fixed_size_(fixed_size_of(column)),
        values_(duckdb::Vector::Ref(column)) {
    if (type_ == duckdb::PhysicalType::STRUCT) {
      values_.Flatten();
      for (const duckdb::Vector& field : duckdb::StructVector::GetEntries(values_)) {
        fields_.push_back(std::make_unique<ColumnEncoder>(field, rows, is_portable));
      }
    } else if (type_ == duckdb::PhysicalType::LIST && is_portable) {
      values_.Flatten();
      elements_ = std::make_unique<ColumnEncoder>(duckdb::ListVector::GetChildMutable(values_),
                                                  duckdb::ListVector::GetListSize(values_), true);
    } else if (fixed_size_ == 0 && type_ != duckdb::PhysicalType::VARCHAR) {
      sort_keys_.emplace(duckdb::LogicalType::BLOB, rows);
      duckdb::CreateSortKeyHelpers::CreateSortKeyWithValidity(column, *sort_keys_,
                                                              default_sort_order(), rows);
    }
    (sort_keys_ ? *sort_keys_ : values_).ToUnifiedFormat(format_);
  }

  void write(size_t row, Writer& writer) const {
    const size_t index = format_.sel->get_index(row);
    const bool is_valid = format_.validity.RowIsValid(index);
    writer.boolean(is_valid);
    if (!is_valid) {
      return;
    }
    if (fixed_size_ > 0) {
      writer.raw({duckdb::const_char_ptr_cast(format_.data) + index * fixed_size_, fixed_size_});
    } else if (elements_ != nullptr) {
      const auto list = duckdb::UnifiedVectorFormat::GetData<duckdb::list_entry_t>(format_)[index];
      writer.varint(list.length);
      for (size_t i = 0; i < list.length; ++i) {
        elements_->write(list.offset + i, writer);
      }
    } else if (type_ != duckdb::PhysicalType::STRUCT) {
      writer.bytes(text_at(format_, index));
    }
    for (const auto& field : fields_) {
      field->write(row, writer);
    }
  }

 private:
  const duckdb::PhysicalType type_;
  const size_t fixed_size_;
  duckdb::Vector values_;
  std::optional<duckdb::Vector> sort_keys_;
  duckdb::UnifiedVectorFormat format_;
  std::vector<std::unique_ptr<ColumnEncoder>> fields_;
  std::unique_ptr<ColumnEncoder> elements_;
};

class ColumnDecoder {
 public:
  ColumnDecoder(duckdb::Vector& column, bool is_portable)
      : column_(column),
        is_portable_(is_portable),
        type_(column.GetType().InternalType()),
        fixed_size_(fixed_size_of(column)) {
    if (type_ == duckdb::PhysicalType::STRUCT) {
      for (duckdb::Vector& field : duckdb::StructVector::GetEntries(column)) {
        fields_.emplace_back(field, is_portable);
      }
    } else if (fixed_size_ > 0 || type_ == duckdb::PhysicalType::VARCHAR) {
      values_ = duckdb::FlatVector::GetDataMutableUnsafe(column);
    }
  }

  void read(size_t row, Reader& reader) const {
    if (!reader.boolean()) {
      duckdb::FlatVector::SetNull(column_, row, true);
    } else if (fixed_size_ > 0) {
      const std::string_view bytes = reader.raw(fixed_size_);
      std::copy(bytes.begin(), bytes.end(), values_ + row * fixed_size_);
    } else if (type_ == duckdb::PhysicalType::STRUCT) {
      for (const ColumnDecoder& field : fields_) {
        field.read(row, reader);
      }
    } else if (type_ == duckdb::PhysicalType::LIST && is_portable_) {
      read_list(row, reader);
    } else {
      read_text(row, reader.bytes());
    }
  }

 private:
  void read_list(size_t row, Reader& reader) const {
    const duckdb::list_entry_t list(duckdb::ListVector::GetListSize(column_), reader.count(1));
    duckdb::FlatVector::GetDataMutable<duckdb::list_entry_t>(column_)[row] = list;
    duckdb::ListVector::Reserve(column_, list.offset + list.length);  // may move the elements
    const ColumnDecoder elements(duckdb::ListVector::GetChildMutable(column_), true);
    for (size_t i = 0; i < list.length; ++i) {
      elements.read(list.offset + i, reader);
    }
    duckdb::ListVector::SetListSize(column_, list.offset + list.length);
  }

  void read_text(size_t row, std::string_view bytes) const {
    const duckdb::string_t text(bytes.data(), static_cast<uint32_t>(bytes.size()));
    if (type_ == duckdb::PhysicalType::VARCHAR) {
      duckdb::Store(duckdb::StringVector::AddStringOrBlob(column_, text),
                    values_ + row * sizeof(text));
    } else {
      duckdb::CreateSortKeyHelpers::DecodeSortKey(text, column_, row, default_sort_order());
    }
  }

  duckdb::Vector& column_;
  const bool is_portable_;
  const duckdb::PhysicalType type_;
  const size_t fixed_size_;
  duckdb::data_ptr_t values_ = nullptr;
  std::vector<ColumnDecoder> fields_;
};

template <class Number, class Stored>
std::vector<Number> column_values(const duckdb::Vector& column, size_t rows) {
  duckdb::UnifiedVectorFormat format;
  column.ToUnifiedFormat(format);
  const auto* const values = duckdb::UnifiedVectorFormat::GetData<Stored>(format);
  std::vector<Number> result(rows);
  for (size_t row = 0; row < rows; ++row) {
    const size_t index = format.sel->get_index(row);
    result[row] = format.validity.RowIsValid(index) ? values[index] : Number();
  }
  return result;
}

Status with_column(Batch& batch, const duckdb::Vector& column, const BatchVisitor& visit) {
  duckdb::DataChunk rows;
  RETURN_IF_ERROR(catch_as_status([&] {
    auto types = batch.chunk().GetTypes();
    types.push_back(column.GetType());
    rows.InitializeEmpty(types);
    for (size_t i = 0; i < types.size(); ++i) {
      rows.data[i].Reference(i + 1 < types.size() ? batch.chunk().data[i] : column);
    }
    rows.SetCardinalityUnsafe(batch.rows());
  }));
  Batch result(rows);
  return visit(result);
}

}  // namespace

size_t RowCodec::columns() const { return body_->types.size(); }

Status RowCodec::encode(const Batch& batch, const RowCallback& visit) const {
  return catch_as_status([&] {
    std::vector<std::unique_ptr<ColumnEncoder>> encoders;
    for (size_t column = 0; column < columns(); ++column) {
      encoders.push_back(std::make_unique<ColumnEncoder>(batch.chunk().data[column], batch.rows(),
                                                         body_->is_portable));
    }
    std::string bytes;
    Writer writer(bytes);
    for (size_t row = 0; row < batch.rows(); ++row) {
      bytes.clear();
      for (const auto& encoder : encoders) {
        encoder->write(row, writer);
      }
      visit(row, bytes);
    }
  });
}

Status RowCodec::decode(const std::vector<std::string_view>& rows,
                        const BatchVisitor& visit) const {
  for (size_t first = 0; first < rows.size(); first += kBatchRowsMax) {
    const size_t count = std::min(kBatchRowsMax, rows.size() - first);
    duckdb::DataChunk chunk;
    RETURN_IF_ERROR(catch_as_status([&] {
      chunk.Initialize(duckdb::Allocator::DefaultAllocator(), body_->types);
      std::vector<ColumnDecoder> decoders;
      for (duckdb::Vector& column : chunk.data) {
        decoders.emplace_back(column, body_->is_portable);
      }
      for (size_t row = 0; row < count; ++row) {
        Reader reader(rows[first + row]);
        for (const ColumnDecoder& decoder : decoders) {
          decoder.read(row, reader);
        }
        if (!reader.ok()) {
          throw duckdb::InvalidInputException("the state of a query is damaged");
        }
      }
      chunk.SetChildCardinality(count);
    }));
    Batch batch(chunk);
    RETURN_IF_ERROR(visit(batch));
  }
  return Status::success();
}

namespace {

// Returns before + added - removed. As in SQL, a sum over no values is NULL. Returns nullopt if the
// sum overflows, or if all non-NULL values may have been removed: the sums alone cannot tell
// whether the result is then 0 or NULL.
std::optional<duckdb::Value> adjusted_sum(const duckdb::Value& before, const duckdb::Value& added,
                                          const duckdb::Value& removed) {
  using duckdb::Hugeint;
  if (added.IsNull() && removed.IsNull()) {
    return before;
  }
  const duckdb::LogicalType& type = before.type();
  if (type == duckdb::LogicalType::BIGINT) {
    const auto count = [](const duckdb::Value& value) {
      return value.IsNull() ? 0 : value.GetValue<int64_t>();
    };
    return duckdb::Value::BIGINT(count(before) + count(added) - count(removed));
  }
  const auto unscaled = [](const duckdb::Value& value) {
    return value.IsNull() ? duckdb::hugeint_t(0) : value.GetValueUnsafe<duckdb::hugeint_t>();
  };
  constexpr uint8_t kDigitsMax = 38;
  const duckdb::hugeint_t limit = Hugeint::POWERS_OF_TEN[kDigitsMax];
  duckdb::hugeint_t sum = unscaled(before);
  if (!Hugeint::TrySubtractInPlace(sum, unscaled(removed)) ||
      !Hugeint::TryAddInPlace(sum, unscaled(added)) || sum >= limit || sum <= -limit ||
      (sum == 0 && added.IsNull())) {
    return std::nullopt;
  }
  if (type == duckdb::LogicalType::HUGEINT) {
    return duckdb::Value::HUGEINT(sum);
  }
  return duckdb::Value::DECIMAL(sum, kDigitsMax, duckdb::DecimalType::GetScale(type));
}

}  // namespace

Result<std::string> adjust_sums(const RowCodec& codec, const std::vector<size_t>& sum_columns,
                                const AggregateDelta& change) {
  std::string result;
  if (change.before.size() != 1 || change.added.size() > 1 || change.removed.size() > 1) {
    return result;
  }
  // Each new sum is the old sum, plus that of the added rows, minus that of the removed rows.
  // `adjust` expects a batch of exactly three rows: before, added and removed. If `added` or
  // `removed` is empty, the row `before` fills its position, and `adjust` ignores the sums in that
  // filler row.
  const auto row_of = [&](const auto& rows) { return rows.empty() ? change.before[0] : rows[0]; };
  const auto adjust = [&](Batch& batch) {
    duckdb::DataChunk row;
    row.Initialize(duckdb::Allocator::DefaultAllocator(), batch.chunk().GetTypes(), 1);
    for (size_t column = 0; column < batch.columns(); ++column) {
      const auto at = [&](size_t index) { return batch.chunk().GetValue(column, index); };
      std::optional<duckdb::Value> value;
      if (std::ranges::count(sum_columns, column) > 0) {
        value = adjusted_sum(at(0), change.added.empty() ? duckdb::Value() : at(1),
                             change.removed.empty() ? duckdb::Value() : at(2));
      } else if (duckdb::Value::NotDistinctFrom(at(0), at(1)) &&
                 duckdb::Value::NotDistinctFrom(at(0), at(2))) {
        value = at(0);
      }
      if (!value) {
        return Status::success();
      }
      row.data[column].Reference(*value, duckdb::count_t(1));
    }
    row.SetCardinalityUnsafe(1);
    return codec.encode(Batch(row), [&](size_t, std::string_view bytes) { result = bytes; });
  };
  RETURN_IF_ERROR(
      codec.decode({change.before[0], row_of(change.added), row_of(change.removed)}, adjust));
  return result;
}

Status encode_keys(const Batch& batch, const std::vector<size_t>& columns,
                   const RowCallback& visit) {
  return catch_as_status([&] {
    duckdb::DataChunk values;
    for (const size_t column : columns) {
      values.data.push_back(duckdb::Vector::Ref(batch.chunk().data[column]));
    }
    values.SetCardinalityUnsafe(batch.rows());
    duckdb::Vector keys(duckdb::LogicalType::BLOB, batch.rows());
    duckdb::CreateSortKeyHelpers::CreateSortKey(
        values, duckdb::vector<duckdb::OrderModifiers>(columns.size(), default_sort_order()), keys);
    duckdb::UnifiedVectorFormat format;
    keys.ToUnifiedFormat(format);
    for (size_t row = 0; row < batch.rows(); ++row) {
      visit(row, text_at(format, format.sel->get_index(row)));
    }
  });
}

std::vector<uint64_t> hash_leading_columns(const Batch& batch, size_t columns) {
  duckdb::vector<duckdb::idx_t> column_indexes;
  while (column_indexes.size() < columns) {
    column_indexes.push_back(column_indexes.size());
  }
  duckdb::Vector result(duckdb::LogicalType::HASH, batch.rows());
  batch.chunk().Hash(column_indexes, result);
  return column_values<uint64_t, duckdb::hash_t>(result, batch.rows());
}

std::vector<uint64_t> uint64_column_values(const Batch& batch, size_t column) {
  return column_values<uint64_t, uint64_t>(batch.chunk().data[column], batch.rows());
}

std::vector<bool> bool_column_values(const Batch& batch, size_t column) {
  return column_values<bool, bool>(batch.chunk().data[column], batch.rows());
}

Status with_flag(Batch& batch, bool flag, const BatchVisitor& visit) {
  return with_column(
      batch, duckdb::Vector(duckdb::Value::BOOLEAN(flag), duckdb::count_t(batch.rows())), visit);
}

Status with_row_numbers(Batch& batch, int64_t first, const BatchVisitor& visit) {
  duckdb::Vector numbers(duckdb::LogicalType::BIGINT, batch.rows());
  for (size_t row = 0; row < batch.rows(); ++row) {
    duckdb::FlatVector::GetDataMutable<int64_t>(numbers)[row] = first + static_cast<int64_t>(row);
  }
  duckdb::FlatVector::SetSize(numbers, batch.rows());
  return with_column(batch, numbers, visit);
}

}  // namespace quorate::stream::kernel
