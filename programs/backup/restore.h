// SPDX-License-Identifier: Apache-2.0
// quorate restore: rebuilds the state of each group from a backup in this process (plan.h), one
// group at a time. An empty cluster with the same numbers of groups and partitions receives each
// state whole, as an "image" (state/restore.h). Any other cluster gets the data key by key
// (logical_restore.h).
#pragma once

#include "programs/cli/command_context.h"

namespace quorate::cli {

[[nodiscard]] ExitCode restore(CommandContext& context);

}  // namespace quorate::cli
