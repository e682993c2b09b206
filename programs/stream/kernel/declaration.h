// SPDX-License-Identifier: Apache-2.0
// The declaration of a stream has more than names and types: a key, computed columns, and an
// event time. All functions throw what DuckDB throws.
#pragma once

#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream::kernel {

// Moves the options, the key and the expressions of computed columns into the table. The statement
// then creates plain columns: a source computes its columns once, while DuckDB would do so in each
// query, where they cannot be an event time.
void take_declaration(duckdb::ClientContext& context, duckdb::CreateTableInfo& info, Table& table);

// REQUIRES: the table has the columns of the catalogue. Adds the hidden one, and reads the options
// that name a column or a length of time.
void complete_declaration(duckdb::ClientContext& context, Table& table);

}  // namespace quorate::stream::kernel
