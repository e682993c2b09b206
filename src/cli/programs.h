// SPDX-License-Identifier: Apache-2.0
// Programs: the other programs of Quorate, which `quorate` starts for some of its commands. They
// are looked for beside this program first, and then on the PATH.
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
// The form that exec and posix_spawn want. Valid as long as `words`.
[[nodiscard]] std::vector<char*> pointers_to(std::vector<std::string>& words);
// Replaces this process by the program. Returns only if it is not installed, and says so.
[[nodiscard]] Exit hand_over_to(const OtherProgram& program, std::vector<std::string> words,
                                Io& io);

}  // namespace quorate::cli
