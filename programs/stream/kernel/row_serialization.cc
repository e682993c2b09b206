// SPDX-License-Identifier: Apache-2.0
// Rows are serialized as the number of chunks, followed by each chunk in DuckDB's format. DuckDB's
// serializer for a whole ColumnDataCollection is not used: it works value by value, which is slow.
#include "programs/stream/kernel/row_serialization.h"

#include <algorithm>

#include "base/codec.h"

namespace quorate::stream::kernel {

namespace {

class StringWriteStream final : public duckdb::WriteStream {
 public:
  explicit StringWriteStream(std::string& out) : out_(out) {}
  void WriteData(duckdb::const_data_ptr_t bytes, duckdb::idx_t size) override {
    out_.append(duckdb::const_char_ptr_cast(bytes), size);
  }

 private:
  std::string& out_;
};

class StringReadStream final : public duckdb::ReadStream {
 public:
  explicit StringReadStream(std::string_view text) : text_(text) {}
  void ReadData(duckdb::data_ptr_t bytes, duckdb::idx_t size) override {
    if (size > text_.size()) {
      throw duckdb::SerializationException("the saved state is truncated");
    }
    std::copy_n(duckdb::const_data_ptr_cast(text_.data()), size, bytes);
    text_.remove_prefix(size);
  }
  void ReadData(duckdb::QueryContext, duckdb::data_ptr_t bytes, duckdb::idx_t size) override {
    ReadData(bytes, size);
  }

 private:
  std::string_view text_;
};

}  // namespace

void write_rows(const std::vector<const duckdb::ColumnDataCollection*>& rows, std::string& out) {
  size_t bytes = 0;
  size_t chunks = 0;
  for (const duckdb::ColumnDataCollection* const collection : rows) {
    bytes += collection->SizeInBytes();
    chunks += collection->ChunkCount();
  }
  out.reserve(out.size() + bytes);
  Writer(out).varint(chunks);
  StringWriteStream stream(out);
  for (const duckdb::ColumnDataCollection* const collection : rows) {
    for (duckdb::DataChunk& chunk : collection->Chunks()) {
      duckdb::BinarySerializer serializer(stream);
      serializer.Begin();
      chunk.Serialize(serializer);
      serializer.End();
    }
  }
}

duckdb::unique_ptr<duckdb::ColumnDataCollection> read_rows(
    std::string_view bytes, const duckdb::vector<duckdb::LogicalType>& types) {
  auto rows =
      duckdb::make_uniq<duckdb::ColumnDataCollection>(duckdb::Allocator::DefaultAllocator(), types);
  Reader reader(bytes);
  const uint64_t chunks = reader.varint();
  StringReadStream stream(reader.rest());
  for (uint64_t i = 0; i < chunks; ++i) {
    duckdb::BinaryDeserializer deserializer(stream);
    deserializer.Begin();
    duckdb::DataChunk chunk;
    chunk.Deserialize(deserializer);
    deserializer.End();
    if (chunk.GetTypes() != types) {
      throw duckdb::InvalidInputException(
          "the column types of the saved state do not match the query");
    }
    rows->Append(chunk);
  }
  return rows;
}

}  // namespace quorate::stream::kernel
