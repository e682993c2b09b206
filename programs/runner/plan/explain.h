// SPDX-License-Identifier: Apache-2.0
// Explain: finds in the output of a failed test the lines that say why it failed.
#pragma once

#include "programs/runner/plan/test.h"

namespace quorate::runner {

// Fills place, message and detail as far as the output has them and they are not known yet. Knows
// GoogleTest, Catch2, doctest and assert(); otherwise the last lines are taken for the reason.
void explain(Report& report);

}  // namespace quorate::runner
