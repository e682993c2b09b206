// SPDX-License-Identifier: Apache-2.0
// Programs: the other programs of Quorate, which `quorate` starts for some of its commands. It
// searches for them in its own directory first, and then on the PATH.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "cli/session.h"

namespace quorate::cli {

struct OtherProgram {
  std::string_view name;   // "quorate-stream"
  std::string_view what;   // "the stream engine"
  std::string_view build;  // the command that builds it in a clone
};

[[nodiscard]] std::string path_beside(const OtherProgram& program);
// Returns the argument vector for exec and posix_spawn. It is valid as long as `words` is.
[[nodiscard]] std::vector<char*> pointers_to(std::vector<std::string>& words);
// Replaces this process by the program. If that is not installed, prints an error and returns.
[[nodiscard]] Exit hand_over_to(const OtherProgram& program, std::vector<std::string> words,
                                Io& io);

}  // namespace quorate::cli
