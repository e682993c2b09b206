// SPDX-License-Identifier: Apache-2.0
// The verbs of the task service. Bytes, limits, rights, HTTP routes, Redis commands and flags of
// the command line follow from their declarations (verb/rules.h says how).
//
//   client                 task machine of the pool's group                 worker
//     submit(run, tasks) ---->                                        <---- register
//                                                                     <---- take, which waits
//                             lease: log entry 4711 --- "3-17-4711" ------>
//                                                                     <---- next, in no log
//                                                                     <---- beat, in no log
//                                                                     <---- report("3-17-4711")
//     wait, events <--------- the result counts, once
#pragma once

#include <variant>

#include "service/task/query_verbs.h"
#include "service/task/run_verbs.h"
#include "service/task/worker_verbs.h"

namespace quorate::service::task {

// The position of a verb is in its bytes: alternatives are only ever added at the end.
using Command = std::variant<Submit, Configure, Cancel, Drop, Register, Take, Return, Report, Drain,
                             Leave, RunDue, Rerun>;

using Query =
    std::variant<Info, Wait, List, Results, Events, Workers, Audit, History, Beat, Stats, Next>;

}  // namespace quorate::service::task
