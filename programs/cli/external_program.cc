// SPDX-License-Identifier: Apache-2.0
#include "programs/cli/external_program.h"

#include "base/format.h"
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
      str_format("quorate: {} is not installed: there is no {}, and it is not on the "
                 "PATH.\nInstall the package {}_*.deb, or run this in a clone of Quorate: {}\n",
                 program.description, path, program.package, program.build_command));
  return ExitCode::kUsage;
}

}  // namespace quorate::cli
