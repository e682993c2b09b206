// SPDX-License-Identifier: Apache-2.0
// Record: a message that a sink writes to a topic. Sinks buffer records in this encoding, which
// checkpoints contain too. Each field has a length prefix:
//
//   metadata   only if the table has the option `timestamp` or `headers`: "+", the milliseconds
//              since 1970 or nothing, and for each header ",NAME" or ",NAME:VALUE" in base64
//   key        empty for NULL, or else "=" and the bytes
//   value      the same
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/codec.h"
#include "programs/stream/connectors/kafka/client.h"

namespace quorate::stream::kafka {

struct Record {
  // REQUIRES: the reader is at the start of a record. The result has views of its bytes.
  [[nodiscard]] static Record read(Reader& reader);

  // Queues the record in the producer, which sends it asynchronously. `flags` are those of
  // rd_kafka_produce(), and the delivery report gets `opaque`.
  [[nodiscard]] rd_kafka_resp_err_t produce(rd_kafka_t* producer, rd_kafka_topic_t* topic,
                                            int flags, void* opaque = nullptr) const;

  std::string_view metadata;  // without its marker
  std::string_view key;       // data() is null for NULL
  std::string_view value;
};

// Turns the rows of a table into records, as its options say.
class RecordEncoder {
 public:
  [[nodiscard]] static Result<RecordEncoder> make(kernel::Engine& engine,
                                                  const kernel::ConnectorTable& table,
                                                  const std::vector<kernel::ColumnSpec>& columns);

  // Appends one record for each row.
  [[nodiscard]] Status encode(kernel::Batch& batch, std::string& records) const;

 private:
  explicit RecordEncoder(kernel::FilterProjectChain fields) : fields_(std::move(fields)) {}

  kernel::FilterProjectChain fields_;  // computes a column for each field of a record
};

}  // namespace quorate::stream::kafka
