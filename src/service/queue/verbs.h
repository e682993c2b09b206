// SPDX-License-Identifier: Apache-2.0
// The verbs of the queue service. Bytes, limits, rights, HTTP routes, Redis commands and flags of
// the command line follow from their declarations (verb/rules.h says how).
//
// Decoded texts are views of the bytes given. A queue is there from the first message that is sent
// to it, or from Configure on.
#pragma once

#include <variant>

#include "service/queue/copy_verbs.h"
#include "service/queue/message_verbs.h"
#include "service/queue/partition_verbs.h"
#include "service/queue/queue_verbs.h"

namespace quorate::service::queue {

// The position of a verb is in its bytes: alternatives are only ever added at the end.
using Command = std::variant<Configure, Produce, Consume, Ack, Nack, Extend, Purge, Redrive, Drop,
                             Fenced, RunDue, Restore, Partitioned, Append>;

using Query = std::variant<Info, List, Peek, Stats, Copy, Partitions>;

}  // namespace quorate::service::queue
