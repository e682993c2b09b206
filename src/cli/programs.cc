// SPDX-License-Identifier: Apache-2.0
#include "cli/programs.h"

#include <unistd.h>

#include <filesystem>

namespace quorate::cli {

std::string path_beside(const ExternalProgram& program) {
  std::error_code ignored;
  return std::filesystem::read_symlink("/proc/self/exe", ignored).replace_filename(program.name);
}

std::vector<char*> pointers_to(std::vector<std::string>& words) {
  std::vector<char*> pointers;
  for (std::string& word : words) {
    pointers.push_back(word.data());
  }
  pointers.push_back(nullptr);
  return pointers;
}

ExitCode hand_over_to(const ExternalProgram& program, std::vector<std::string> words,
                      ConsoleIo& io) {
  words.insert(words.begin(), std::string(program.name));
  const std::vector<char*> arguments = pointers_to(words);
  const std::string beside = path_beside(program);
  ::execv(beside.c_str(), arguments.data());
  ::execv((beside + ".pending").c_str(), arguments.data());  // see tools/pending
  ::execvp(arguments.front(), arguments.data());
  io.error("quorate: " + std::string(program.what) + " is not installed: there is no " + beside +
           ", and it is not on the PATH.\nInstall the package " + std::string(program.package) +
           "_*.deb, or run this in a clone of Quorate: " + std::string(program.build) + "\n");
  return ExitCode::kUsage;
}

}  // namespace quorate::cli
