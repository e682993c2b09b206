// SPDX-License-Identifier: Apache-2.0
#include "programs/cli/external_program.h"

#include <unistd.h>

#include <filesystem>

namespace quorate::cli {

std::string sibling_path(const ExternalProgram& program) {
  std::error_code ignored;
  return std::filesystem::read_symlink("/proc/self/exe", ignored).replace_filename(program.name);
}

std::vector<char*> make_argv(std::vector<std::string>& words) {
  std::vector<char*> argv;
  for (std::string& word : words) {
    argv.push_back(word.data());
  }
  argv.push_back(nullptr);
  return argv;
}

ExitCode exec_program(const ExternalProgram& program, std::vector<std::string> words,
                      ConsoleIo& io) {
  words.insert(words.begin(), std::string(program.name));
  const std::vector<char*> arguments = make_argv(words);
  const std::string path = sibling_path(program);
  ::execv(path.c_str(), arguments.data());
  ::execv((path + ".pending").c_str(), arguments.data());  // see tools/pending
  ::execvp(arguments.front(), arguments.data());
  io.error(
      "quorate: " + std::string(program.description) + " is not installed: there is no " + path +
      ", and it is not on the PATH.\nInstall the package " + std::string(program.package) +
      "_*.deb, or run this in a clone of Quorate: " + std::string(program.build_command) + "\n");
  return ExitCode::kUsage;
}

}  // namespace quorate::cli
