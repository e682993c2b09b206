// SPDX-License-Identifier: Apache-2.0
// A source that reads a queue of the cluster, and processes each message exactly once.
//
//   receive --> rows --> checkpoint n, which names their receipts --> n is complete --> acknowledge
//
// An unacknowledged message is redelivered. If a complete checkpoint already contains it, it is
// acknowledged without producing a row. So the process may die between any two of these steps.
//
// A job's process may be suspended, and wake up after another worker has taken over the job. Any
// messages that it received then would be redelivered to the new worker too late for their windows.
// To prevent that, each read carries a fencing token. A partitioned queue does not support fencing,
// so there the process asks the cluster a few times per second whether it still owns the job.
#pragma once

#include <functional>
#include <memory>

#include "programs/stream/connectors/source.h"
#include "programs/stream/worker/assignment.h"
#include "quorate/queue.h"

namespace quorate::stream {

// The client and the assignment must outlive the source. `assignment` is null if no worker has
// started this process. `keep_claim` is QueueClaim::keep(), which the source calls before it
// receives.
using KeepClaim = std::function<Status(bool is_urgent)>;
[[nodiscard]] Result<std::unique_ptr<Source>> open_queue_source(Client& client,
                                                                kernel::Engine& engine,
                                                                const kernel::Table& table,
                                                                const Assignment* assignment,
                                                                KeepClaim keep_claim);

}  // namespace quorate::stream
