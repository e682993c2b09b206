// SPDX-License-Identifier: Apache-2.0
// A job of the cluster that runs in Apache Flink. This process starts it there and follows it.
#pragma once

#include "programs/stream/worker/assignment.h"

namespace quorate::stream {

// Returns when the job has ended. Its id in Flink is the state of its first checkpoint, so that the
// next attempt follows the same job.
[[nodiscard]] Status follow_in_flink(Client& client, const Assignment& assignment);

}  // namespace quorate::stream
