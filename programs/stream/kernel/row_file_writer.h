// SPDX-License-Identifier: Apache-2.0
// Buffers rows and writes them to Parquet, JSON or CSV files.
#pragma once

#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/kernel/plan.h"

namespace duckdb {
class DuckDB;
}

namespace quorate::stream::kernel {

// Appends the batch to `bytes` in a lossless encoding.
[[nodiscard]] Status append_batch(Batch& batch, std::string& bytes);
// Visits the batches that append_batch() has put into these bytes.
[[nodiscard]] Status for_each_batch(std::string_view bytes, const BatchVisitor& visit);

struct RowFileSpec {
  std::string path = {};                   // the file, or the directory for partitioned output
  std::vector<std::string> names = {};     // column names; default: column1, column2 and so on
  std::string select = "*";                // the SELECT list that is written
  std::string options = "FORMAT parquet";  // options of DuckDB's COPY
};

// Writes the batches that `rows` produces to `spec`. Implements Engine::write_files().
[[nodiscard]] Status copy_rows(duckdb::DuckDB& database, const RowFileSpec& spec,
                               const BatchProducer& rows);

}  // namespace quorate::stream::kernel
