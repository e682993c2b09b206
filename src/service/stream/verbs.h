// SPDX-License-Identifier: Apache-2.0
// The verbs of the stream service. The encoding of a verb contains its index in the variant, so new
// alternatives must be appended.
#pragma once

#include <variant>

#include "service/stream/job_verbs.h"
#include "service/stream/worker_verbs.h"

namespace quorate::service::stream {

using Command =
    std::variant<Submit, Cancel, Remove, Savepoint, Take, Complete, End, Leave, RunDue, Rescale>;
using Query = std::variant<Info, List, Workers, Beat, Stats, GetState>;

}  // namespace quorate::service::stream
