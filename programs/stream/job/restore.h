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
// Gives each source without a saved position the lowest watermark of the steps that it feeds. A new
// step thus receives all rows of the source, although a restored step drops the older ones.
[[nodiscard]] Status start_new_sources(const StateTransfer& transfer, Dataflow& dataflow);
// Gives the steps of a reader thread the watermarks of the restored job, which may be ahead of
// those of the sources. REQUIRES: `reader` has read nothing.
[[nodiscard]] Status copy_step_watermarks(Dataflow& job, Dataflow& reader);

}  // namespace quorate::stream
