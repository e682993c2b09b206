// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/kafka/record.h"

#include <algorithm>

#include "base/assert.h"
#include "base/format.h"
#include "base/text.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/sink.h"

namespace quorate::stream::kafka {
namespace {

// Removes the text up to the separator, and the separator. Returns that text.
std::string_view take_until(char separator, std::string_view& text) {
  const std::string_view item = text.substr(0, text.find(separator));
  text.remove_prefix(std::min(item.size() + 1, text.size()));
  return item;
}

std::string_view without_marker(std::string_view field) {
  return field.empty() ? std::string_view() : field.substr(1);
}

// Returns SQL for the bytes of a BLOB, or for the UTF-8 text of any other value.
std::string bytes_sql(const std::string& value) {
  return str_format("CASE WHEN typeof({}) = 'BLOB' THEN ({})::BLOB ELSE encode(({})::VARCHAR) END",
                    value, value, value);
}

std::string field_sql(const kernel::ConnectorTable& table, const std::string& value) {
  if (option(table, "format") == "raw") {
    return "'='::BLOB || " + bytes_sql(value);
  }
  return "'=' || (" + value + ")::VARCHAR";
}

std::string metadata_sql(const kernel::ConnectorTable& table) {
  std::string sql = "concat('+'";
  if (const std::string time = option(table, "timestamp"); !time.empty()) {
    // librdkafka would replace the time 0 by the current one.
    const std::string millis = "epoch_ms((" + time + ")::TIMESTAMP)";
    sql += str_format(
        ", CASE WHEN {} <= 0 THEN error('the timestamp of a message must be after the start of "
        "1970') ELSE {} END",
        millis, millis);
  }
  if (const std::string headers = option(table, "headers"); !headers.empty()) {
    sql += str_format(
        ", array_to_string(list_transform(map_entries({}), lambda header: concat(',', base64({}), "
        "':' || base64({}))), '')",
        headers, bytes_sql("header.key"), bytes_sql("header.value"));
  }
  return sql + ")";
}

void add_header(std::string_view header, rd_kafka_headers_t* headers) {
  const bool has_value = header.contains(':');
  const auto name = base64_decode(take_until(':', header));
  const auto value = base64_decode(header);
  ASSERT(name && value, "metadata_sql() writes base64");
  (void)rd_kafka_header_add(headers, name->data(), static_cast<ssize_t>(name->size()),
                            has_value ? value->data() : nullptr,
                            static_cast<ssize_t>(value->size()));
}

}  // namespace

Record Record::read(Reader& reader) {
  Record record;
  std::string_view field = reader.bytes();
  if (field.starts_with('+')) {
    record.metadata = without_marker(field);
    field = reader.bytes();
  }
  record.key = without_marker(field);
  record.value = without_marker(reader.bytes());
  return record;
}

rd_kafka_resp_err_t Record::produce(rd_kafka_t* producer, rd_kafka_topic_t* topic, int flags,
                                    void* opaque) const {
  std::string_view rest = metadata;
  int64_t millis = 0;  // 0 stands for the current time
  if (const std::string_view time = take_until(',', rest); !time.empty()) {
    const bool is_number = parse_whole_number(time, millis);
    ASSERT(is_number);
  }
  std::unique_ptr<rd_kafka_headers_t, HandleDeleter<rd_kafka_headers_destroy>> headers(
      rest.empty() ? nullptr : rd_kafka_headers_new(0));
  while (!rest.empty()) {
    add_header(take_until(',', rest), headers.get());
  }
  const rd_kafka_resp_err_t error = rd_kafka_producev(
      producer, RD_KAFKA_VTYPE_RKT, topic, RD_KAFKA_VTYPE_MSGFLAGS, RD_KAFKA_MSG_F_COPY | flags,
      RD_KAFKA_VTYPE_KEY, key.data(), key.size(), RD_KAFKA_VTYPE_VALUE, value.data(), value.size(),
      RD_KAFKA_VTYPE_TIMESTAMP, millis, RD_KAFKA_VTYPE_HEADERS, headers.get(),
      RD_KAFKA_VTYPE_OPAQUE, opaque, RD_KAFKA_VTYPE_END);
  if (error == RD_KAFKA_RESP_ERR_NO_ERROR) {
    (void)headers.release();  // the message owns them now
  }
  return error;
}

Result<RecordEncoder> RecordEncoder::make(kernel::Engine& engine,
                                          const kernel::ConnectorTable& table,
                                          const std::vector<kernel::ColumnSpec>& columns) {
  const std::string key = key_expression(table);
  std::string fields = field_sql(table, key.empty() ? "NULL" : key) + ", " +
                       field_sql(table, value_expression(table, columns));
  if (table.options.contains("timestamp") || table.options.contains("headers")) {
    fields = metadata_sql(table) + ", " + fields;
  }
  auto chain = engine.compile(columns, str_format("SELECT {} FROM edge", fields));
  RETURN_IF_ERROR(chain);
  return RecordEncoder(std::move(*chain));
}

Status RecordEncoder::encode(kernel::Batch& batch, std::string& records) const {
  return fields_.push(batch, [&records](kernel::Batch& rows) {
    std::vector<std::string_view> fields(rows.rows() * rows.columns());
    for (size_t column = 0; column < rows.columns(); ++column) {
      rows.for_each_text(column, [&, at = column](std::string_view field) mutable {
        fields[std::exchange(at, at + rows.columns())] = field;
      });
    }
    Writer writer(records);
    for (const std::string_view field : fields) {
      writer.bytes(field);
    }
    return Status::success();
  });
}

}  // namespace quorate::stream::kafka
