// SPDX-License-Identifier: Apache-2.0
// A source that reads a queue of the cluster, and processes each message exactly once.
//
//   receive --> rows --> checkpoint n, which names their receipts --> n is complete --> acknowledge
//
// The process may die between any two of these steps, because the queue redelivers unacknowledged
// messages. If a complete checkpoint already covers a redelivered message, the source acknowledges
// the message without producing a row.
//
// A job's process may be suspended, and wake up after another worker has taken over the job. The
// old process must not receive any more messages: they would reach the new worker only by
// redelivery, too late for their windows. So each read carries a fencing token. With a partitioned
// queue, which does not support fencing, the process checks a few times per second that it still
// owns the job.
#pragma once

#include <functional>
#include <memory>

#include "programs/stream/connectors/cluster/assignment.h"
#include "programs/stream/connectors/source.h"
#include "quorate/queue.h"

namespace quorate::stream {

// open_queue_source() creates the source. `client` and `assignment` must outlive it. `assignment`
// is null for a local job (`quorate stream run`). A lock ensures that only one job reads the queue.
// The source calls `renew_lock` to renew that lock before it receives messages (see
// QueueReaderLock).
using RenewLockCallback = std::function<Status(bool force)>;
[[nodiscard]] Result<std::unique_ptr<Source>> open_queue_source(Client& client,
                                                                kernel::Engine& engine,
                                                                const kernel::ConnectorTable& table,
                                                                const Assignment* assignment,
                                                                RenewLockCallback renew_lock);

}  // namespace quorate::stream
