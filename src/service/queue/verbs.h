// SPDX-License-Identifier: Apache-2.0
// The commands and queries ("verbs") of the queue service. Their encoding, limits, required rights,
// HTTP routes, Redis commands and command-line flags are derived from the declarations (see
// verb/rules.h).
//
// Decoded strings are views into the encoded bytes. A queue is created by its first message or by
// Configure.
#pragma once

#include <variant>

#include "service/queue/backup_verbs.h"
#include "service/queue/message_verbs.h"
#include "service/queue/partition_verbs.h"
#include "service/queue/queue_verbs.h"

namespace quorate::service::queue {

// The encoding of a verb contains its index in this variant, so new alternatives must be appended.
using Command = std::variant<Configure, Produce, Consume, Ack, Nack, Extend, Purge, Redrive, Drop,
                             Fenced, RunDue, Restore, Partitioned, Append, ResetFence>;

using Query = std::variant<Info, List, Peek, Stats, Export, Partitions>;

}  // namespace quorate::service::queue
