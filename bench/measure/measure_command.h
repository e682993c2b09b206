// SPDX-License-Identifier: Apache-2.0
// The commands of `quorate bench`, which measure a user's cluster (programs/cli/bench_help.h).
#pragma once

#include <string>
#include <vector>

namespace quorate::bench {

// Returns the exit code. If the user has interrupted the run, it ends the process by that signal.
[[nodiscard]] int measure_main(const std::vector<std::string>& words);

}  // namespace quorate::bench
