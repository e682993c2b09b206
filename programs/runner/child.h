// SPDX-License-Identifier: Apache-2.0
// Child: a child process in its own process group, with pipes for its output. This file also has
// the related POSIX wrappers: Descriptor, Pipe and SignalDescriptors.
#pragma once

#include <sys/types.h>

#include <array>
#include <csignal>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"
#include "programs/runner/plan/verdict.h"

namespace quorate::runner {

// Owns a file descriptor and closes it on destruction.
class Descriptor {
 public:
  Descriptor() = default;
  explicit Descriptor(int number) : number_(number) {}
  Descriptor(Descriptor&& other) noexcept : number_(std::exchange(other.number_, -1)) {}
  Descriptor& operator=(Descriptor&& other) noexcept {
    std::swap(number_, other.number_);
    return *this;
  }
  ~Descriptor() { close(); }
  void close();
  [[nodiscard]] int get() const { return number_; }
  [[nodiscard]] bool is_open() const { return number_ >= 0; }

 private:
  int number_ = -1;
};

struct Pipe {
  Descriptor read;
  Descriptor write;
};
// Both ends are close-on-exec.
[[nodiscard]] Result<Pipe> make_pipe();

enum class StdStreamKind : uint8_t { kOutput, kErrors };
inline constexpr std::array<StdStreamKind, 2> kStreams = {StdStreamKind::kOutput,
                                                          StdStreamKind::kErrors};

enum class StderrMode : uint8_t {
  kWithOutput,  // one pipe for both streams, so that their order is kept
  kSeparate,
  kInherited,  // use the stderr of this process
};

struct ChildOptions {
  std::vector<std::string> words;
  std::string folder;  // working directory; empty: the current one
  Environment environment;
  std::string input;                    // contents of its standard input
  sigset_t signal_mask = {};            // its initial signal mask
  std::vector<int> inherited_fds = {};  // inherited under the same numbers
  StderrMode stderr_mode = StderrMode::kWithOutput;
};

// Returns the environment of this process.
[[nodiscard]] Environment inherited_environment();

// Kills all processes of this user that have `marker` ("NAME=value") in their environment. Children
// inherit the variable, so this also finds descendants that have left their process group.
void kill_all_with_marker(const std::string& marker);

class Child {
 public:
  [[nodiscard]] static Result<Child> start(const ChildOptions& options);
  Child(Child&&) = default;
  Child& operator=(Child&&) = default;
  // Kills the process group and reaps the process.
  ~Child();

  // Returns the read end of the stream's pipe, or -1 if that pipe is closed. stderr has a pipe of
  // its own only with StderrMode::kSeparate.
  [[nodiscard]] int output(StdStreamKind stream = StdStreamKind::kOutput) const {
    return (stream == StdStreamKind::kOutput ? output_ : error_output_).get();
  }
  void close_output(StdStreamKind stream = StdStreamKind::kOutput) {
    (stream == StdStreamKind::kOutput ? output_ : error_output_).close();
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
  // REQUIRES: the process has exited.
  [[nodiscard]] std::string start_error();

 private:
  Child() = default;
  [[nodiscard]] std::optional<ProcessExit> wait_for_exit(int options) const;

  // Holds the process group ID. A move resets it to 0, so a moved-from Child kills nothing.
  struct ProcessGroup {
    pid_t id = 0;
    ProcessGroup() = default;
    ProcessGroup(ProcessGroup&& other) noexcept : id(std::exchange(other.id, 0)) {}
    ProcessGroup& operator=(ProcessGroup&& other) noexcept {
      std::swap(id, other.id);
      return *this;
    }
  };
  ProcessGroup group_;
  // A unique "NAME=value" in the child's environment. Descendants inherit it, which lets
  // kill_all_with_marker() find them.
  std::string env_marker_;
  Descriptor output_;
  Descriptor error_output_;
  Descriptor exec_error_pipe_;  // a pipe into which the child writes errno if exec fails
};

// Delivers SIGCHLD and the termination signals (SIGINT, SIGTERM, SIGHUP) through descriptors.
//
// The signals are blocked during the lifetime of this object. Child processes must be started with
// the previous mask, previous_mask().
class SignalDescriptors {
 public:
  SignalDescriptors();
  ~SignalDescriptors();
  SignalDescriptors(const SignalDescriptors&) = delete;
  SignalDescriptors& operator=(const SignalDescriptors&) = delete;

  // A descriptor that is readable while a termination signal is pending.
  [[nodiscard]] int termination_fd() const { return termination_fd_.get(); }
  // A descriptor that is readable if a child has exited since the last clear_child_exits().
  [[nodiscard]] int child_exit_fd() const { return child_exit_fd_.get(); }
  // Discards the pending SIGCHLD notifications. Call it before checking which children have exited.
  // In the opposite order, an exit between the two steps would be missed.
  void clear_child_exits() const;
  [[nodiscard]] const sigset_t& previous_mask() const { return previous_mask_; }
  // Consumes and returns the pending termination signals. Does not block.
  [[nodiscard]] std::vector<int> drain() const;
  // Returns true if a termination signal is pending. Thread-safe.
  [[nodiscard]] static bool has_pending_termination();

 private:
  sigset_t previous_mask_ = {};
  Descriptor termination_fd_;
  Descriptor child_exit_fd_;
};

}  // namespace quorate::runner
