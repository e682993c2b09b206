// SPDX-License-Identifier: Apache-2.0
// The cluster on which tests run, and the name by which it knows them.
#pragma once

#include <optional>
#include <string>

#include "programs/runner/store.h"
#include "programs/worker/calls.h"
#include "programs/worker/options.h"

namespace quorate::cli {

// The addresses of the cluster, as flags and environment say; empty for this machine.
[[nodiscard]] std::string nodes_of(const TestOptions& options);
// The cluster on which the tests should run. Nothing: this machine.
[[nodiscard]] Result<std::optional<client::Options>> cluster_of(const TestOptions& options);
// The cluster of an earlier run, unless --node names another one. It fails if neither is known.
[[nodiscard]] Result<client::Options> cluster_of_run(TestOptions options,
                                                     const runner::PastRun& run);
// The name by which the cluster remembers the times of these tests: the same for the whole team.
[[nodiscard]] std::string cluster_suite(const std::string& suite);

}  // namespace quorate::cli
