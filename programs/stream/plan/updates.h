// SPDX-License-Identifier: Apache-2.0
// Adapts a plan to the table that it writes. If the query can retract rows, a table with a key
// receives upserts and deletions. Any other table receives a changelog, in which retracted rows
// have the field _deleted.
#pragma once

#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

// Returns the plan of the materialized view with this name, or null for any other table.
using ViewPlanLookup = std::function<kernel::Plan*(const std::string&)>;

// Adapts the plan of a query that can retract rows to its output table. If `target` has a key, the
// plan will emit upserts. Fails if the table cannot accept the result.
[[nodiscard]] Status prepare_updates(kernel::Engine& engine, const kernel::ConnectorTable& target,
                                     kernel::Plan& plan);
// Adapts an append-only plan to a table with a key, where the last row for each key wins. Rows that
// are emitted together, such as the results of one window, have no order, so the winner would be
// undefined. This function therefore adds an operator that fails if two such rows share a key.
[[nodiscard]] Status prepare_append_only(kernel::Engine& engine,
                                         const kernel::ConnectorTable& target, kernel::Plan& plan,
                                         const ViewPlanLookup& find_view_plan);

}  // namespace quorate::stream
