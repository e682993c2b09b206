// SPDX-License-Identifier: Apache-2.0
// Runs a stream job in Apache Flink. The worker only submits the job to Flink and monitors it.
#pragma once

#include "programs/stream/worker/assignment.h"

namespace quorate::stream {

// Submits the job to Flink and returns when it has ended. Flink's ID for the job is stored in the
// cluster as a checkpoint, so that a later attempt monitors the same job instead of starting
// another.
[[nodiscard]] Status follow_in_flink(Client& client, const Assignment& assignment);

}  // namespace quorate::stream
