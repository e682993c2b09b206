// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/row_file_writer.h"

#include <duckdb/common/type_visitor.hpp>

#include "base/codec.h"
#include "base/format.h"
#include "programs/stream/kernel/guarded.h"

namespace quorate::stream::kernel {
namespace {

// Replaces 128-bit integers by DECIMAL. Parquet has no 128-bit integer type, so DuckDB would round
// such values to DOUBLE.
duckdb::LogicalType with_decimals(const duckdb::LogicalType& original) {
  return duckdb::TypeVisitor::VisitReplace(original, [](const duckdb::LogicalType& type) {
    const bool is_int128 =
        type == duckdb::LogicalType::HUGEINT || type == duckdb::LogicalType::UHUGEINT;
    return is_int128 ? duckdb::LogicalType::DECIMAL(38, 0) : type;
  });
}

}  // namespace

Status append_batch(Batch& batch, std::string& bytes) {
  return catch_as_status([&] {
    duckdb::MemoryStream stream;
    duckdb::BinarySerializer serializer(stream);
    serializer.Begin();
    batch.chunk().Serialize(serializer, false);
    serializer.End();
    Writer(bytes).bytes({duckdb::const_char_ptr_cast(stream.GetData()), stream.GetPosition()});
  });
}

Status for_each_batch(std::string_view bytes, const BatchVisitor& visit) {
  for (Reader reader(bytes); reader.remaining() > 0;) {
    std::string encoded(reader.bytes());
    if (!reader.ok()) {
      return Status(Code::kCorrupted, "the buffered rows are damaged");
    }
    duckdb::DataChunk chunk;
    RETURN_IF_ERROR(catch_as_status([&] {
      duckdb::MemoryStream stream(duckdb::data_ptr_cast(encoded.data()), encoded.size());
      duckdb::BinaryDeserializer deserializer(stream);
      deserializer.Begin();
      chunk.Deserialize(deserializer);
      deserializer.End();
    }));
    Batch batch(chunk);
    RETURN_IF_ERROR(visit(batch));
  }
  return Status::success();
}

Status copy_rows(duckdb::DuckDB& database, const RowFileSpec& spec, const BatchProducer& rows) {
  // A separate connection is used, because closing it drops the temporary table.
  duckdb::Connection connection(database);
  std::unique_ptr<duckdb::Appender> appender;
  RETURN_IF_ERROR(rows([&](Batch& batch) {
    return catch_as_status([&] {
      if (!appender) {
        std::string columns;
        const auto types = batch.chunk().GetTypes();
        for (size_t i = 0; i < types.size(); ++i) {
          const std::string name =
              spec.names.empty() ? "column" + std::to_string(i + 1) : spec.names.at(i);
          columns += (i == 0 ? "" : ", ") + duckdb::SQLIdentifier::ToString(name) + " " +
                     (spec.select == "*" ? with_decimals(types[i]) : types[i]).ToString();
        }
        connection
            .Query(str_format("SET TimeZone = 'UTC'; CREATE TEMP TABLE written({})", columns))
            ->ThrowIfError();
        appender = std::make_unique<duckdb::Appender>(connection, duckdb::Identifier("written"));
      }
      appender->AppendDataChunk(batch.chunk());
    });
  }));
  return catch_as_status([&] {
    if (appender) {
      appender->Close();
      connection
          .Query(str_format("COPY (SELECT {} FROM written) TO {} ({})", spec.select,
                            duckdb::Value(spec.path).ToSQLString(), spec.options))
          ->ThrowIfError();
    }
  });
}

}  // namespace quorate::stream::kernel
