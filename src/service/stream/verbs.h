// SPDX-License-Identifier: Apache-2.0
// The commands and queries ("verbs") of the stream service. A verb is encoded with its index in a
// std::variant below, so new verbs must be added at the end of their variant.
#pragma once

#include <variant>

#include "service/stream/job_verbs.h"
#include "service/stream/worker_verbs.h"

namespace quorate::service::stream {

using Command = std::variant<Submit, Cancel, Remove, Savepoint, LeaseJobs, CommitCheckpoint,
                             EndAttempt, Leave, RunDue, Rescale, ReportHealth>;
using Query = std::variant<Info, List, ListWorkers, Heartbeat, Stats, GetState>;

}  // namespace quorate::service::stream
