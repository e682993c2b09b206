// SPDX-License-Identifier: Apache-2.0
// Subprocess: an owned child process. The programs start all their children through this class.
//
// A child starts with no blocked signal, and with the default actions for SIGINT, SIGTERM, SIGHUP
// and SIGPIPE. It is reaped only when its Subprocess is destroyed. Until then its PID cannot be
// reused, so signal() never reaches an unrelated process.
#pragma once

#include <sys/types.h>
#include <unistd.h>

#include <csignal>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/status.h"

namespace quorate::system {

using Environment = std::map<std::string, std::string, std::less<>>;

// Returns the environment of this process.
[[nodiscard]] Environment inherited_environment();
// Returns the path of the program `name` in the directory of this process's executable.
[[nodiscard]] std::string sibling_program(std::string_view name);
// Replaces this process by `program`, which is looked up in PATH unless it contains a slash.
// Returns only if that fails.
void exec(const std::string& program, const std::vector<std::string>& argv);

// The exit codes of a shell.
inline constexpr int kExitNotExecutable = 126;
inline constexpr int kExitNotFound = 127;
inline constexpr int kExitBySignal = 128;  // plus the number of the signal

struct ExitStatus {
  int code = 0;
  int signal = 0;  // the signal that has killed the process; 0 if it has exited by itself

  [[nodiscard]] bool is_success() const { return code == 0 && signal == 0; }
  [[nodiscard]] int shell_code() const { return signal != 0 ? kExitBySignal + signal : code; }
};

inline constexpr int kDevNull = -1;  // connects a standard stream of a child to /dev/null
inline constexpr int kChannelFd = 3;

struct ProcessOptions {
  // These descriptors of the parent become the child's standard streams.
  int input = STDIN_FILENO;
  int output = STDOUT_FILENO;
  int error_output = STDERR_FILENO;
  std::vector<int> inherited_fds = {};  // stay open across exec, under the same numbers
  // Unless this is -1, it becomes the child's kChannelFd, and all higher descriptors are closed.
  int channel_fd = -1;
  std::string working_directory = {};  // the working directory; empty: that of the parent
  // A child with its own process group does not receive Ctrl-C from the terminal, and signal()
  // reaches its descendants too.
  bool has_own_process_group = false;
  // The child receives this signal when the thread that has started it exits. 0: none.
  int parent_death_signal = SIGKILL;
  std::vector<int> ignored_signals = {};
};

struct Program {
  std::vector<std::string> argv;                // argv
  std::optional<Environment> environment = {};  // by default that of the parent
  // The executable, by default words[0]. Without a slash, it is looked up in the child's PATH.
  std::string path = {};
};

class Subprocess {
 public:
  // Fails with kNotFound if the program cannot be executed; the message is the system's reason.
  [[nodiscard]] static Result<Subprocess> start(const Program& program,
                                                const ProcessOptions& options = {});
  // Like start(), but treats such a program as a shell does: the child exits with kExitNotFound.
  // exec_error() has the reason.
  [[nodiscard]] static Result<Subprocess> spawn(const Program& program,
                                                const ProcessOptions& options = {});
  // Runs `body` in a copy of this process, which exits with its result and runs no destructors. If
  // this process has other threads, `body` must not need a lock that one of them may hold.
  [[nodiscard]] static Result<Subprocess> fork(const std::function<int()>& body,
                                               const ProcessOptions& options = {});

  Subprocess() = default;  // owns no process
  Subprocess(Subprocess&& other) noexcept { swap(other); }
  Subprocess& operator=(Subprocess&& other) noexcept {
    Subprocess(std::move(other)).swap(*this);
    return *this;
  }
  // Kills the child with SIGKILL, and reaps it.
  ~Subprocess();

  // Signals the child, or its whole process group if it has its own. Without a process, this
  // function does nothing.
  void signal(int number) const;
  // Waits for the child and reaps it. Unlike the destructor, it lets the child's descendants live.
  ExitStatus join();
  // Gives up ownership, and returns the PID.
  pid_t release() { return std::exchange(pid_, 0); }

  // REQUIRES for both: pid() != 0.
  [[nodiscard]] std::optional<ExitStatus> poll_exit() const;  // nothing while the child runs
  ExitStatus wait() const;

  [[nodiscard]] pid_t pid() const { return pid_; }  // 0 without a process
  // The errno of a failed exec, or 0.
  [[nodiscard]] int exec_error() const { return exec_error_; }

 private:
  // Adopts the result of fork() or vfork().
  [[nodiscard]] static Result<Subprocess> adopt(pid_t pid, const ProcessOptions& options);
  void swap(Subprocess& other) noexcept;

  pid_t pid_ = 0;
  bool has_own_process_group_ = false;
  int exec_error_ = 0;
};

}  // namespace quorate::system
