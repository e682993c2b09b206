// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/child.h"

#include <dirent.h>
#include <fcntl.h>
#include <unistd.h>

#include <array>
#include <atomic>
#include <cerrno>
#include <cstring>
#include <fstream>
#include <iterator>
#include <memory>

#include "base/format.h"
#include "base/text.h"

namespace quorate::runner {
namespace {

constexpr size_t kReadBytes = 64 * 1024;

// kill_all_with_marker() scans /proc until it finds no process to kill, because a process may fork
// during a scan. This is the maximum number of scans.
constexpr int kScansMax = 20;

// Returns true if the process has the entry `marker` in its environment. The entries of
// /proc/PID/environ are NUL-terminated; a NUL is prepended so that only whole entries match.
bool has_env_marker(const std::string& process, const std::string& marker) {
  std::ifstream file(str_format("/proc/{}/environ", process), std::ios::binary);
  const std::string text = std::string(1, '\0') + std::string(std::istreambuf_iterator<char>(file),
                                                              std::istreambuf_iterator<char>());
  return text.contains(std::string(1, '\0') + marker + std::string(1, '\0'));
}

int kill_marked_once(const std::string& marker) {
  int killed = 0;
  const std::unique_ptr<DIR, int (*)(DIR*)> proc_dir(opendir("/proc"), closedir);
  for (const dirent* entry = proc_dir ? readdir(proc_dir.get()) : nullptr; entry != nullptr;
       entry = readdir(proc_dir.get())) {
    pid_t process = 0;
    if (parse_whole_number(std::string_view(entry->d_name), process) && process != getpid() &&
        has_env_marker(entry->d_name, marker)) {
      if (kill(process, SIGKILL) == 0) {
        ++killed;
      }
    }
  }
  return killed;
}

ProcessExit to_process_exit(const system::ExitStatus& status) {
  return {.exit_code = status.code, .signal = status.signal};
}

}  // namespace

void kill_all_with_marker(const std::string& marker) {
  for (int scans = 0; scans < kScansMax && kill_marked_once(marker) > 0; ++scans) {
    usleep(1'000);
  }
}

Result<Child> Child::start(const ChildOptions& options) {
  const Result<system::Descriptor> input = system::make_input_file(options.input);
  RETURN_IF_ERROR(input);
  Result<system::Pipe> output = system::make_pipe();
  RETURN_IF_ERROR(output);
  system::ProcessOptions process_options = {.input = input->get(),
                                            .output = output->write.get(),
                                            .inherited_fds = options.inherited_fds,
                                            .working_directory = options.folder,
                                            .has_own_process_group = true};
  Result<system::Pipe> errors = system::Pipe();
  if (options.stderr_mode == StderrMode::kSeparate) {
    errors = system::make_pipe();
    RETURN_IF_ERROR(errors);
    process_options.error_output = errors->write.get();
  } else if (options.stderr_mode == StderrMode::kWithOutput) {
    process_options.error_output = output->write.get();
  }
  // Mark the child with an environment variable, which its descendants inherit, so that all can be
  // found and killed. The name is unique, so a nested `quorate test` does not overwrite the mark.
  static std::atomic<uint64_t> start_count = 0;
  const std::string marker_name = str_format("QUORATE_CHILD_{}_{}", getpid(), ++start_count);
  system::Program program = {options.argv, options.environment};
  (*program.environment)[marker_name] = "1";
  Result<system::Subprocess> process = system::Subprocess::spawn(program, process_options);
  RETURN_IF_ERROR(process);
  Child child;
  child.process_ = std::move(*process);
  child.env_marker_ = marker_name + "=1";
  child.output_ = std::move(output->read);
  child.error_output_ = std::move(errors->read);
  for (const StdStreamKind stream : kStreams) {
    fcntl(child.output_fd(stream), F_SETFL, O_NONBLOCK);
  }
  return child;
}

std::optional<std::string_view> Child::read(int descriptor) {
  thread_local std::array<char, kReadBytes> buffer;
  const ssize_t count = ::read(descriptor, buffer.data(), buffer.size());
  if (count < 0 && (errno == EAGAIN || errno == EINTR)) {
    return std::nullopt;
  }
  return std::string_view(buffer.data(), count > 0 ? static_cast<size_t>(count) : 0);
}

void Child::signal(int number) const {
  process_.signal(number);
  if (number == SIGKILL) {
    kill_all_with_marker(env_marker_);
  }
}

std::optional<ProcessExit> Child::poll_exit() const {
  const std::optional<system::ExitStatus> status = process_.poll_exit();
  if (!status.has_value()) {
    return std::nullopt;
  }
  return to_process_exit(*status);
}

ProcessExit Child::wait() const { return to_process_exit(process_.wait()); }

std::string Child::start_error() const {
  return process_.exec_error() == 0 ? "" : std::strerror(process_.exec_error());
}

}  // namespace quorate::runner
