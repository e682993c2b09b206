// SPDX-License-Identifier: Apache-2.0
// Restores a job from a checkpoint, which an earlier version of its script may have written.
#pragma once

#include "programs/stream/checkpoint/checkpoint_chain.h"
#include "programs/stream/job/dataflow.h"
#include "programs/stream/plan/edit.h"

namespace quorate::stream {

// Restores the parts that `transfer` lists; the others start empty. Returns the chain that the next
// checkpoint continues. REQUIRES: `dataflow` has started, and has read nothing.
[[nodiscard]] Result<CheckpointChain> restore_checkpoint(const StoredCheckpoint& checkpoint,
                                                         const StateTransfer& transfer,
                                                         Dataflow& dataflow);

}  // namespace quorate::stream
