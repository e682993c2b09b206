// SPDX-License-Identifier: Apache-2.0
// Runs a stream job in Apache Flink. The worker only submits the job to Flink and monitors it.
//
// Each submit, resume or rescale starts a new job in Flink, which is called a run here. Flink keeps
// the state. Our checkpoints hold the run's id, and the path of its last checkpoint or savepoint.
// A run starts from that path, and only after the end of the previous run is recorded.
#pragma once

#include "programs/stream/connectors/cluster/assignment.h"
#include "programs/stream/plan/job_plan.h"

namespace quorate::stream {

// Starts a run, or takes over that of an earlier attempt. Returns when the run has ended.
// Sets `is_refused` if the script is invalid, or cannot continue from the job's state.
[[nodiscard]] Status supervise_flink_job(Client& client, const Assignment& assignment,
                                         bool& is_refused);

// Checks that Flink can run the scripts, and continue from our checkpoint unless that is empty.
[[nodiscard]] Status check_flink_job(const std::vector<SqlScript>& scripts,
                                     std::string_view checkpoint, const std::string& drop_state);

}  // namespace quorate::stream
