// SPDX-License-Identifier: Apache-2.0
// Rows on their way into files of Parquet, JSON or CSV.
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

// Appends the batch in a form that keeps every value of every type.
[[nodiscard]] Status append_batch(Batch& batch, std::string& bytes);
// Visits the batches that append_batch() has put into these bytes.
[[nodiscard]] Status each_batch(std::string_view bytes, const Visit& visit);

struct RowFiles {
  std::string path = {};                   // of the file, or of the directory of the partitions
  std::vector<std::string> names = {};     // of the columns. Default: column1, column2 and so on
  std::string select = "*";                // what is written of them
  std::string options = "FORMAT parquet";  // as COPY takes them
};

// For Engine::write_files().
[[nodiscard]] Status copy_rows(duckdb::DuckDB& database, const RowFiles& files,
                               const Produce& rows);

}  // namespace quorate::stream::kernel
