// SPDX-License-Identifier: Apache-2.0
// Some `quorate` commands are implemented by separate executables. `quorate` looks for them first
// in the directory of its own executable, and then on the PATH.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "programs/cli/command_context.h"

namespace quorate::cli {

struct ExternalProgram {
  std::string_view name;           // "quorate-stream"
  std::string_view description;    // "the stream engine"
  std::string_view build_command;  // the command that builds it in a clone
  std::string_view package;        // the Debian package that contains it
};

// Runs `program` with exec. If the program is not installed, prints an error and returns.
[[nodiscard]] ExitCode exec_program(const ExternalProgram& program, std::vector<std::string> words,
                                    ConsoleIo& io);

}  // namespace quorate::cli
