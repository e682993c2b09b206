// SPDX-License-Identifier: Apache-2.0
// A queue of the cluster as a source: each message counts once.
//
//   receive --> rows --> checkpoint n, which names their receipts --> n is complete --> acknowledge
//
// A message that was not acknowledged comes again. If a complete checkpoint holds it, it is
// acknowledged then, and gives no row. So it does not matter where between two of these steps the
// process dies.
//
// An attempt of a job may be suspended, and wake up when another worker has continued the job. If
// it took messages then, they would come back to that worker after their windows had closed. So it
// reads under a fence with the token of the attempt. No fence can guard a queue with partitions:
// there, the attempt asks the cluster a few times per second whether it still has the job.
#pragma once

#include <memory>

#include "programs/stream/connectors/source.h"
#include "programs/stream/worker/assignment.h"
#include "quorate/queue.h"

namespace quorate::stream {

// The client must outlive it, and so must the assignment. Null: no worker has started this process.
[[nodiscard]] Result<std::unique_ptr<Source>> open_queue_source(Client& client,
                                                                kernel::Engine& engine,
                                                                const kernel::Table& table,
                                                                const Assignment* assignment);

}  // namespace quorate::stream
