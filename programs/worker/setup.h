// SPDX-License-Identifier: Apache-2.0
// The set-up of a project on a worker that got its files from the client.
#pragma once

#include <string>

#include "programs/runner/plan/test.h"
#include "programs/worker/inputs.h"
#include "programs/worker/payload.h"

namespace quorate::worker {

// Returns the command that runs the set-up in the files of a run, or copies what an earlier one
// has made from the same files. `cache` is a folder of the worker; it need not exist.
[[nodiscard]] runner::Command setup_command(const tasks::Shared& shared, const Inputs::Found& files,
                                            const std::string& cache);

}  // namespace quorate::worker
