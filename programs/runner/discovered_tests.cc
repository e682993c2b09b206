// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/discovered_tests.h"

#include <poll.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <fstream>
#include <iterator>

#include "base/format.h"
#include "programs/runner/child.h"
#include "programs/system/subprocess.h"

namespace quorate::runner {

Result<CapturedOutput> run_and_capture(const LaunchSpec& command) {
  ChildOptions options;
  options.argv = command.argv;
  options.environment = environment_of(command, system::inherited_environment());
  options.stderr_mode = StderrMode::kInherited;
  Result<Child> child = Child::start(options);
  RETURN_IF_ERROR(child);
  CapturedOutput captured;
  while (child->output_fd() >= 0) {
    pollfd poll_fd = {child->output_fd(), POLLIN, 0};
    (void)poll(&poll_fd, 1, -1);
    const auto bytes = Child::read(child->output_fd());
    if (bytes && bytes->empty()) {
      child->close_output();
    }
    captured.output += bytes.value_or("");
  }
  captured.process_exit = child->wait();
  const std::string error = child->start_error();
  if (!error.empty()) {
    return Status(Code::kUnavailable, str_format("cannot run {}: {}", command.argv.front(), error));
  }
  return captured;
}

Result<std::string> read_text_file(const std::string& path) {
  std::ifstream file(path, std::ios::binary);
  if (!file) {
    return Status(Code::kNotFound, str_format("cannot read {}: {}", path, std::strerror(errno)));
  }
  return std::string(std::istreambuf_iterator<char>(file), std::istreambuf_iterator<char>());
}

std::string read_file_or_empty(const std::string& path) {
  Result<std::string> text = read_text_file(path);
  if (!text.ok()) {
    return "";
  }
  return std::move(*text);
}

}  // namespace quorate::runner
