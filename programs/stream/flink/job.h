// SPDX-License-Identifier: Apache-2.0
// Runs a stream job in Apache Flink. The worker only submits the job to Flink and monitors it.
//
// Each submit, resume or rescale starts a new job in Flink, which is called a run here. Flink keeps
// the state. Our checkpoints hold the run's id, and the path of its last checkpoint or savepoint.
// A run starts from that path, and only after the end of the previous run is recorded.
#pragma once

#include "programs/stream/connectors/cluster/assignment.h"

namespace quorate::stream {

// Starts a run, or takes over that of an earlier attempt. Returns when the run has ended.
[[nodiscard]] Status supervise_flink_job(Client& client, const Assignment& assignment);

}  // namespace quorate::stream
