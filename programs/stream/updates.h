// SPDX-License-Identifier: Apache-2.0
// How the rows of an updating query reach a table. A table with a key gets upserts and deletions.
// Any other one gets a change log: each row that comes, and each row that goes with the field
// _deleted.
#pragma once

#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

// Lets the plan give upserts if the table has a key. Fails if its rows cannot be written there.
[[nodiscard]] Status prepare_updates(kernel::Engine& engine, const kernel::Table& target,
                                     kernel::Plan& plan);
// The same for final rows. A later one replaces the row of its key, so the plan has to check the
// keys of those that come together.
[[nodiscard]] Status prepare_final_rows(kernel::Engine& engine, const kernel::Table& target,
                                        kernel::Plan& plan);

}  // namespace quorate::stream
