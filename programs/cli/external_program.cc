// SPDX-License-Identifier: Apache-2.0
#include "programs/cli/external_program.h"

#include "programs/system/subprocess.h"

namespace quorate::cli {

ExitCode exec_program(const ExternalProgram& program, std::vector<std::string> words,
                      ConsoleIo& io) {
  words.insert(words.begin(), std::string(program.name));
  const std::string path = system::sibling_program(program.name);
  system::exec(path, words);
  system::exec(path + ".pending", words);  // see tools/pending
  system::exec(words.front(), words);
  io.error(
      "quorate: " + std::string(program.description) + " is not installed: there is no " + path +
      ", and it is not on the PATH.\nInstall the package " + std::string(program.package) +
      "_*.deb, or run this in a clone of Quorate: " + std::string(program.build_command) + "\n");
  return ExitCode::kUsage;
}

}  // namespace quorate::cli
