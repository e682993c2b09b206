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
// Gives each source without a saved position the watermark of the restored steps that it feeds. The
// source then knows which of its older rows these steps drop, and passes them to its table T_late.
[[nodiscard]] Status start_new_sources(const StateTransfer& transfer, Dataflow& dataflow);

}  // namespace quorate::stream
