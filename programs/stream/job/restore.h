// SPDX-License-Identifier: Apache-2.0
// Restores a job from a checkpoint, which an earlier version of its script may have written.
#pragma once

#include "programs/stream/checkpoint/checkpoint_chain.h"
#include "programs/stream/job/dataflow.h"

namespace quorate::stream {

// Tables and queries that are new in the script start empty. The state of removed ones is dropped.
// Fails if the signature of any other has changed (plan/signature.h). Returns the chain that the
// next checkpoint continues. REQUIRES: `dataflow` has started, and has read nothing.
[[nodiscard]] Result<CheckpointChain> restore_checkpoint(const StoredCheckpoint& checkpoint,
                                                         Dataflow& dataflow);

}  // namespace quorate::stream
