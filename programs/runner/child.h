// SPDX-License-Identifier: Apache-2.0
// Child: a child process in its own process group, with pipes for its output.
#pragma once

#include <array>
#include <csignal>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/runner/plan/verdict.h"
#include "programs/system/descriptor.h"
#include "programs/system/subprocess.h"

namespace quorate::runner {

enum class StdStreamKind : uint8_t { kStdout, kStderr };
inline constexpr std::array<StdStreamKind, 2> kStreams = {StdStreamKind::kStdout,
                                                          StdStreamKind::kStderr};

enum class StderrMode : uint8_t {
  kWithOutput,  // one pipe for both streams, so that their order is kept
  kSeparate,
  kInherited,  // use the stderr of this process
};

struct ChildOptions {
  std::vector<std::string> argv;
  std::string folder;  // working directory; empty: the current one
  Environment environment;
  std::string input;                    // contents of its standard input
  std::vector<int> inherited_fds = {};  // inherited under the same numbers
  StderrMode stderr_mode = StderrMode::kWithOutput;
};

// Kills all processes of this user that have `marker` ("NAME=value") in their environment. Children
// inherit the variable, so this also finds descendants that have left their process group.
void kill_all_with_marker(const std::string& marker);

// The destructor kills the process group.
class Child {
 public:
  [[nodiscard]] static Result<Child> start(const ChildOptions& options);

  // Returns the read end of the stream's pipe, or -1 if that pipe is closed. stderr has a pipe of
  // its own only with StderrMode::kSeparate.
  [[nodiscard]] int output_fd(StdStreamKind stream = StdStreamKind::kStdout) const {
    return (stream == StdStreamKind::kStdout ? output_ : error_output_).get();
  }
  void close_output(StdStreamKind stream = StdStreamKind::kStdout) {
    (stream == StdStreamKind::kStdout ? output_ : error_output_).close();
  }
  // Reads from a pipe without blocking. Returns nullopt if no bytes are available, and an empty
  // view at EOF. The view points into a thread-local buffer, which the next read() overwrites.
  [[nodiscard]] static std::optional<std::string_view> read(int descriptor);

  // Signals the process group. SIGKILL also reaches descendants that have left the group, such as
  // daemons.
  void signal(int number) const;
  // Returns the exit status of the process, or nullopt while it is running.
  [[nodiscard]] std::optional<ProcessExit> poll_exit() const;
  // Waits for the process to exit.
  [[nodiscard]] ProcessExit wait() const;
  // Returns why the program could not be executed, or "".
  [[nodiscard]] std::string start_error() const;

 private:
  Child() = default;

  system::Subprocess process_;
  // A unique "NAME=value" in the child's environment. Descendants inherit it, which lets
  // kill_all_with_marker() find them.
  std::string env_marker_;
  system::Descriptor output_;
  system::Descriptor error_output_;
};

}  // namespace quorate::runner
