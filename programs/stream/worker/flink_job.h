// SPDX-License-Identifier: Apache-2.0
// Runs a job of the cluster in Apache Flink. This process submits it there and monitors it.
#pragma once

#include "programs/stream/worker/assignment.h"

namespace quorate::stream {

// Returns when the job has ended. The job's id in Flink is stored as its first checkpoint, so that
// the next attempt monitors the same job.
[[nodiscard]] Status follow_in_flink(Client& client, const Assignment& assignment);

}  // namespace quorate::stream
