// SPDX-License-Identifier: Apache-2.0
// Translates a logical plan of DuckDB to a query in Apache Flink SQL. Only explicitly listed
// clauses are translated. Anything else fails with an error that names the unsupported feature.
#pragma once

#include <map>
#include <string>

#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream::kernel {

struct FlinkTarget {
  bool is_view = false;                   // a materialized view without a connector, not a sink
  std::optional<size_t> event_time = {};  // the index of the view's event time column
  size_t first_step = 0;                  // the number of keyed steps in earlier queries
};

// Translates `plan` to Flink SQL, or throws a BinderException if that is not possible. `tables` has
// the definitions of the streaming tables, and `views` the earlier materialized views, by name.
// REQUIRES: a transaction is active.
[[nodiscard]] FlinkQuery flink_query(duckdb::Connection& connection,
                                     duckdb::unique_ptr<duckdb::LogicalOperator> plan,
                                     const std::map<std::string, ConnectorTable>& tables,
                                     const std::map<std::string, FlinkQuery>& views,
                                     FlinkTarget target);

}  // namespace quorate::stream::kernel
