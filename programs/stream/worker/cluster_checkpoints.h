// SPDX-License-Identifier: Apache-2.0
// Checkpoints of a job in a cluster. Small ones are in the log of the cluster, larger ones are
// files of a directory that all workers share. Either way the entry in the log makes them complete.
#pragma once

#include <memory>

#include "programs/stream/checkpoints.h"
#include "programs/stream/worker/assignment.h"

namespace quorate::stream {

// Reads a checkpoint as the cluster has it: its state, or the place of its file.
[[nodiscard]] Result<Checkpoint> read_checkpoint(uint64_t number, const std::string& place,
                                                 const std::string& state);

// Both must outlive it.
[[nodiscard]] std::unique_ptr<Checkpoints> cluster_checkpoints(Client& client,
                                                               const Assignment& assignment);

}  // namespace quorate::stream
