// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/flink/types.h"

#include <duckdb/common/type_visitor.hpp>

#include <cmath>

#include "base/format.h"

namespace quorate::stream::kernel {
namespace {

// Returns Flink's own type for a scalar, or "" if it is encoded.
std::string native_flink_type(const duckdb::LogicalType& type) {
  using enum duckdb::LogicalTypeId;
  switch (type.id()) {
    case BOOLEAN:
    case TINYINT:
    case SMALLINT:
    case INTEGER:
    case BIGINT:
    case FLOAT:
    case DOUBLE:
    case DATE: return duckdb::LogicalType(type.id()).ToString();
    case DECIMAL:
      return "DECIMAL(" + std::to_string(duckdb::DecimalType::GetWidth(type)) + "," +
             std::to_string(duckdb::DecimalType::GetScale(type)) + ")";
    case HUGEINT: return "DECIMAL(38,0)";
    case UTINYINT:
    case USMALLINT:
    case UINTEGER:
    case UBIGINT: return "DECIMAL(20,0)";
    case TIMESTAMP:
    case TIMESTAMP_TZ: return "TIMESTAMP(6)";
    case VARCHAR: return "STRING";
    default: return "";
  }
}

std::string scalar_name(const duckdb::LogicalType& type) {
  using enum duckdb::LogicalTypeId;
  switch (type.id()) {
    case VARCHAR: return type.IsJSONType() ? "JSON" : "VARCHAR";
    case TIMESTAMP_TZ: return "TIMESTAMPTZ";
    case DECIMAL: return native_flink_type(type);
    case ENUM: {
      std::string labels;
      for (size_t i = 0; i < duckdb::EnumType::GetSize(type); ++i) {
        add_item(labels, flink_string(duckdb::EnumType::GetString(type, i).GetString()));
      }
      return "ENUM(" + labels + ")";
    }
    case BIT:
    case BLOB:
    case INTERVAL:
    case SQLNULL:
    case TIME:
    case UUID: break;
    default:
      if (native_flink_type(type).empty()) {
        throw_unsupported_in_flink("the type " + type.ToString());
      }
  }
  return duckdb::LogicalType(type.id()).ToString();
}

// Fails for a value that is out of the range of Flink's type.
std::string scalar_text(const duckdb::Value& value) {
  using enum duckdb::LogicalTypeId;
  const duckdb::LogicalTypeId id = value.type().id();
  const std::string text = value.ToString();
  const bool is_time = id == TIMESTAMP || id == TIMESTAMP_TZ || id == DATE;
  if ((is_time && (text.find('-') != 4 || text.contains('('))) ||
      (id == HUGEINT && text.size() - text.starts_with('-') > 38)) {
    throw_unsupported_in_flink("the value " + text);
  }
  return id == TIMESTAMP_TZ ? text.substr(0, text.rfind('+')) : text;
}

std::string encode_value(const duckdb::Value& value) {
  using enum duckdb::LogicalTypeId;
  const duckdb::LogicalType& type = value.type();
  if (value.IsNull()) {
    return "null";
  }
  std::string members;
  if (type.id() == LIST || type.id() == TUPLE) {
    for (const duckdb::Value& element : type.id() == LIST
                                            ? duckdb::ListValue::GetChildren(value)
                                            : duckdb::StructValue::GetChildren(value)) {
      add_item(members, encode_value(element));
    }
    return "[" + members + "]";
  }
  if (type.id() == MAP) {
    for (const duckdb::Value& entry : duckdb::MapValue::GetChildren(value)) {
      const auto& pair = duckdb::StructValue::GetChildren(entry);
      add_item(members, encode_value(pair[0]) + ":" + encode_value(pair[1]));
    }
    return "{" + members + "}";
  }
  if (type.id() != STRUCT) {
    return flink_json_string(scalar_text(value));
  }
  const auto& fields = duckdb::StructValue::GetChildren(value);
  for (size_t i = 0; i < fields.size(); ++i) {
    add_item(members,
             flink_json_string(duckdb::StructType::GetChildName(type, i).GetIdentifierName()) +
                 ":" + encode_value(fields[i]));
  }
  return "{" + members + "}";
}

}  // namespace

void throw_unsupported_in_flink(const std::string& feature) {
  throw duckdb::BinderException("%s", flink_unsupported_message(feature));
}

std::string flink_type_of(const duckdb::LogicalType& type) {
  (void)flink_descriptor(type);
  return is_encoded_in_flink(type) ? "STRING" : native_flink_type(type);
}

std::string flink_descriptor(const duckdb::LogicalType& type) {
  using enum duckdb::LogicalTypeId;
  if (type.id() == LIST) {
    return "[" + flink_descriptor(duckdb::ListType::GetChildType(type)) + "]";
  }
  if (type.id() == MAP && !duckdb::MapType::KeyType(type).IsNested()) {
    return "[" + flink_descriptor(duckdb::MapType::KeyType(type)) + "," +
           flink_descriptor(duckdb::MapType::ValueType(type)) + "]";
  }
  if (type.id() != STRUCT && type.id() != TUPLE) {
    return flink_json_string(scalar_name(type));
  }
  std::string fields;
  for (const auto& [name, field] : duckdb::StructType::GetChildTypes(type)) {
    add_item(fields, flink_json_string(name.GetIdentifierName()) + ":" + flink_descriptor(field));
  }
  return "{" + fields + "}";
}

bool is_encoded_in_flink(const duckdb::LogicalType& type) {
  return native_flink_type(type).empty();
}

bool is_groupable_in_flink(const duckdb::LogicalType& type) {
  return !duckdb::TypeVisitor::Contains(type, [](const duckdb::LogicalType& part) {
    return part.IsFloating() || part.id() == duckdb::LogicalTypeId::INTERVAL;
  });
}

std::string flink_constant(const duckdb::Value& value) {
  const duckdb::LogicalType& type = value.type();
  if (value.IsNull()) {
    return str_format("CAST(NULL AS {})", flink_type_of(type));
  }
  // The literals of Flink have no NaN, infinity or -0.
  const double number = type.IsFloating() ? value.GetValue<double>() : 1;
  if (type.IsNested() || !std::isfinite(number) || (number == 0 && std::signbit(number))) {
    return flink_member(flink_string("[" + encode_value(value) + "]"), 0, type);
  }
  return str_format("CAST({} AS {})", flink_string(scalar_text(value)), flink_type_of(type));
}

std::string flink_member(const std::string& encoded, size_t index,
                         const duckdb::LogicalType& type) {
  return flink_call("member", flink_descriptor(type), {encoded, std::to_string(index)});
}

std::string FlinkRow::add(std::string sql, const duckdb::LogicalType& type, std::string name) {
  if (name.empty()) {
    name = "c" + std::to_string(fields_.size());
  }
  fields_.emplace_back(duckdb::Identifier(name), type);
  values_.push_back(std::move(sql));
  return name;
}

std::string FlinkRow::encoded() const {
  return flink_call("pack", flink_descriptor(type()), values_);
}

std::string encode_row(const std::vector<duckdb::Value>& values) {
  std::string fields;
  for (size_t i = 0; i < values.size(); ++i) {
    add_item(fields, "\"c" + std::to_string(i) + "\":" + encode_value(values[i]));
  }
  return "{" + fields + "}";
}

}  // namespace quorate::stream::kernel
