// SPDX-License-Identifier: Apache-2.0
// The commands and queries ("verbs") of the task service. Each verb is declared once. Its encoding,
// limits, required rights, HTTP route, Redis command and command-line flags are derived from that
// declaration (see verb/rules.h).
//
//   client                 task machine of the pool's group                 worker
//     submit(run, tasks) ---->                                        <---- register
//                                                                     <---- take, which waits
//                             lease: log entry 4711 --- "3-17-4711" ------>
//                                                                     <---- next, not logged
//                                                                     <---- beat, not logged
//                                                                     <---- report("3-17-4711")
//     wait, events <--------- the result counts, once
#pragma once

#include <variant>

#include "service/task/query_verbs.h"
#include "service/task/run_verbs.h"
#include "service/task/worker_verbs.h"

namespace quorate::service::task {

// The encoding of a verb contains its index in this variant, so new alternatives must be appended.
using Command = std::variant<Submit, Configure, Cancel, Drop, Register, LeaseTasks, ReturnTasks,
                             Report, Drain, Leave, RunDue, Rerun, UpdateStatus>;

using Query = std::variant<Info, Wait, List, ListResults, ListEvents, ListWorkers, Audit, History,
                           Heartbeat, Stats, FetchAssigned>;

}  // namespace quorate::service::task
