// SPDX-License-Identifier: Apache-2.0
// quorate restore: rebuilds the groups of a backup in this process (plan.h), one at a time. An
// empty cluster of the same shape gets their images (state/restore.h). Any other gets a copy
// (copy.h).
#pragma once

#include "cli/session.h"

namespace quorate::cli {

[[nodiscard]] Exit restore(Session& session);

}  // namespace quorate::cli
