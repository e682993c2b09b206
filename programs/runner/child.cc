// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/child.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <iterator>
#include <memory>

#include "base/text.h"

namespace quorate::runner {
namespace {

constexpr int kNotStarted = 127;
constexpr size_t kReadBytes = 64 * 1024;
constexpr std::string_view kUsualPath = "/bin:/usr/bin";  // execvp()'s default for an unset PATH

std::vector<char*> to_c_strings(const std::vector<std::string>& texts) {
  std::vector<char*> pointers;
  pointers.reserve(texts.size() + 1);
  for (const std::string& text : texts) {
    pointers.push_back(const_cast<char*>(text.c_str()));
  }
  pointers.push_back(nullptr);
  return pointers;
}

Status errno_status(std::string_view what) {
  return Status(Code::kUnavailable, std::string(what) + ": " + std::strerror(errno));
}

// kill_all_with_marker() scans /proc until it finds no process to kill, because a process may fork
// during a scan. This is the maximum number of scans.
constexpr int kScansMax = 20;

// Returns true if the process has the entry `marker` in its environment. The entries of
// /proc/PID/environ are NUL-terminated; a NUL is prepended so that only whole entries match.
bool has_env_marker(const std::string& process, const std::string& marker) {
  std::ifstream file("/proc/" + process + "/environ", std::ios::binary);
  const std::string text = std::string(1, '\0') + std::string(std::istreambuf_iterator<char>(file),
                                                              std::istreambuf_iterator<char>());
  return text.find(std::string(1, '\0') + marker + std::string(1, '\0')) != std::string::npos;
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

// The data and the code that the child uses between vfork() and exec. During that time the child
// shares the parent's memory, so it must not allocate.
struct ExecContext {
  const char* program;
  std::vector<char*> words;
  std::vector<char*> environment;
  const char* folder;
  const sigset_t* signal_mask;
  const std::vector<int>* inherited_fds;
  int input;
  int output;
  int error_output;
  int exec_error_fd;
  pid_t parent;

  [[noreturn]] void run() const {
    setpgid(0, 0);
    // Ask the kernel to kill this child when its parent dies. If the parent has died already, no
    // signal comes, so getppid() is checked as well.
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() == parent && dup2(input, STDIN_FILENO) >= 0 && dup2(output, STDOUT_FILENO) >= 0 &&
        dup2(error_output, STDERR_FILENO) >= 0 && (folder == nullptr || chdir(folder) == 0)) {
      for (const int each : *inherited_fds) {
        fcntl(each, F_SETFD, 0);
      }
      // A signal that is ignored stays ignored across exec, and a shell starts background jobs with
      // SIGINT ignored. Restore the default actions so that tests can be interrupted.
      for (const int number : {SIGPIPE, SIGINT, SIGTERM, SIGHUP}) {
        std::signal(number, SIG_DFL);
      }
      sigprocmask(SIG_SETMASK, signal_mask, nullptr);
      execvpe(program, words.data(), environment.data());
    }
    const int error = errno;
    (void)!write(exec_error_fd, &error, sizeof(error));
    _exit(kNotStarted);
  }
};

// Looks up the program in the child's PATH, because execvpe() would search the parent's PATH.
// Returns "" if the program is not found, which makes execvpe() fail with ENOENT.
std::string find_program(const ChildOptions& options) {
  namespace fs = std::filesystem;
  const std::string& name = options.words.front();
  if (name.find('/') != std::string::npos) {
    return name;
  }
  const auto path = options.environment.find("PATH");
  std::string_view remaining = path == options.environment.end() ? kUsualPath : path->second;
  while (!remaining.empty()) {
    const size_t end = std::min(remaining.find(':'), remaining.size());
    const fs::path found = fs::path(options.folder) / remaining.substr(0, end) / name;
    remaining.remove_prefix(std::min(end + 1, remaining.size()));
    std::error_code error;
    if (access(found.c_str(), X_OK) == 0 && fs::is_regular_file(found, error)) {
      return fs::absolute(found, error);
    }
  }
  return "";
}

// Returns a descriptor for the child's standard input. It is an in-memory file instead of a pipe,
// so the parent can write all bytes up front without blocking.
Result<Descriptor> make_stdin_file(std::string_view bytes) {
  Descriptor input(bytes.empty() ? open("/dev/null", O_RDONLY | O_CLOEXEC)
                                 : memfd_create("input", MFD_CLOEXEC));
  const bool has_all = bytes.empty() || write(input.get(), bytes.data(), bytes.size()) ==
                                            static_cast<ssize_t>(bytes.size());
  if (!input.is_open() || !has_all || (!bytes.empty() && lseek(input.get(), 0, SEEK_SET) != 0)) {
    return errno_status("cannot pass the standard input");
  }
  return input;
}

// Uses vfork(), because fork() copies the page tables, which can take longer than a short test.
// This is a separate function so that parent and child share no live local variables.
[[gnu::noinline]] pid_t start_process(const ExecContext& exec_context) {
  const pid_t process = vfork();
  if (process == 0) {
    exec_context.run();
  }
  return process;
}

}  // namespace

void Descriptor::close() {
  if (number_ >= 0) {
    ::close(std::exchange(number_, -1));
  }
}

Result<Pipe> make_pipe() {
  std::array<int, 2> fds = {};
  if (pipe2(fds.data(), O_CLOEXEC) != 0) {
    return errno_status("cannot make a pipe");
  }
  return Pipe{Descriptor(fds[0]), Descriptor(fds[1])};
}

Environment inherited_environment() {
  Environment environment;
  for (char** each = environ; *each != nullptr; ++each) {
    const std::string_view line = *each;
    const size_t equals = line.find('=');
    if (equals != std::string_view::npos) {
      environment.emplace(line.substr(0, equals), line.substr(equals + 1));
    }
  }
  return environment;
}

void kill_all_with_marker(const std::string& marker) {
  for (int scans = 0; scans < kScansMax && kill_marked_once(marker) > 0; ++scans) {
    usleep(1'000);
  }
}

Result<Child> Child::start(const ChildOptions& options) {
  if (options.words.empty()) {
    return Status(Code::kInvalidArgument, "there is no program to run");
  }
  Result<Pipe> output = make_pipe();
  RETURN_IF_ERROR(output);
  Result<Pipe> exec_error_pipe = make_pipe();
  RETURN_IF_ERROR(exec_error_pipe);
  Pipe stderr_pipe;
  if (options.stderr_mode == StderrMode::kSeparate) {
    Result<Pipe> new_pipe = make_pipe();
    RETURN_IF_ERROR(new_pipe);
    stderr_pipe = std::move(*new_pipe);
  }
  const Result<Descriptor> input = make_stdin_file(options.input);
  RETURN_IF_ERROR(input);
  const std::string program = find_program(options);
  std::vector<std::string> lines;
  lines.reserve(options.environment.size());
  for (const auto& [name, value] : options.environment) {
    lines.push_back(name + "=" + value);
  }
  // Mark the child with an environment variable, which its descendants inherit, so that all can be
  // found and killed. The name is unique, so a nested `quorate test` does not overwrite the mark.
  static std::atomic<uint64_t> start_count = 0;
  Child child;
  child.env_marker_ =
      "QUORATE_CHILD_" + std::to_string(getpid()) + "_" + std::to_string(++start_count) + "=1";
  lines.push_back(child.env_marker_);
  int standard_error = STDERR_FILENO;
  if (options.stderr_mode == StderrMode::kWithOutput) {
    standard_error = output->write.get();
  } else if (options.stderr_mode == StderrMode::kSeparate) {
    standard_error = stderr_pipe.write.get();
  }
  const ExecContext exec_context = {program.c_str(),
                                    to_c_strings(options.words),
                                    to_c_strings(lines),
                                    options.folder.empty() ? nullptr : options.folder.c_str(),
                                    &options.signal_mask,
                                    &options.inherited_fds,
                                    input->get(),
                                    output->write.get(),
                                    standard_error,
                                    exec_error_pipe->write.get(),
                                    getpid()};
  child.group_.id = start_process(exec_context);
  if (child.group_.id < 0) {
    child.group_.id = 0;
    return errno_status("cannot start a process");
  }
  // The child calls setpgid() too. Calling it in both processes guarantees that the group exists
  // before the parent signals it.
  setpgid(child.group_.id, child.group_.id);
  child.output_ = std::move(output->read);
  child.error_output_ = std::move(stderr_pipe.read);
  child.exec_error_pipe_ = std::move(exec_error_pipe->read);
  for (const Descriptor* each : {&child.output_, &child.error_output_, &child.exec_error_pipe_}) {
    fcntl(each->get(), F_SETFL, O_NONBLOCK);
  }
  return child;
}

Child::~Child() {
  if (group_.id != 0) {
    kill(-group_.id, SIGKILL);
    waitpid(group_.id, nullptr, 0);
  }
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
  kill(-group_.id, number);
  if (number == SIGKILL) {
    kill_all_with_marker(env_marker_);
  }
}

// WNOWAIT leaves the process a zombie until the destructor. That keeps its PID from being reused,
// so signalling the group remains safe.
std::optional<ProcessExit> Child::wait_for_exit(int options) const {
  siginfo_t info = {};
  if (waitid(P_PID, static_cast<id_t>(group_.id), &info, WEXITED | WNOWAIT | options) != 0 ||
      info.si_pid == 0) {
    return std::nullopt;
  }
  ProcessExit process_exit;
  (info.si_code == CLD_EXITED ? process_exit.exit_code : process_exit.signal) = info.si_status;
  return process_exit;
}

std::optional<ProcessExit> Child::poll_exit() const { return wait_for_exit(WNOHANG); }

ProcessExit Child::wait() const {
  std::optional<ProcessExit> process_exit = wait_for_exit(0);
  while (!process_exit) {  // interrupted by a signal
    process_exit = wait_for_exit(0);
  }
  return *process_exit;
}

std::string Child::start_error() {
  int error = 0;
  const bool failed = ::read(exec_error_pipe_.get(), &error, sizeof(error)) == sizeof(error);
  if (!failed) {
    return "";
  }
  return std::strerror(error);
}

namespace {

constexpr std::array kRequestsToEnd = {SIGINT, SIGTERM, SIGHUP};

}  // namespace

SignalDescriptors::SignalDescriptors() {
  sigset_t termination_signals;
  sigemptyset(&termination_signals);
  for (const int number : kRequestsToEnd) {
    sigaddset(&termination_signals, number);
  }
  sigset_t child_signals;
  sigemptyset(&child_signals);
  sigaddset(&child_signals, SIGCHLD);
  // SIGPIPE is blocked too, so that writing to the pipe of a dead test does not kill this process.
  sigaddset(&child_signals, SIGPIPE);
  sigset_t all;
  sigorset(&all, &termination_signals, &child_signals);
  sigprocmask(SIG_BLOCK, &all, &previous_mask_);
  termination_fd_ = Descriptor(signalfd(-1, &termination_signals, SFD_CLOEXEC | SFD_NONBLOCK));
  child_exit_fd_ = Descriptor(signalfd(-1, &child_signals, SFD_CLOEXEC | SFD_NONBLOCK));
}

SignalDescriptors::~SignalDescriptors() {
  // Consume pending signals first; they would kill the process once they are unblocked.
  (void)drain();
  clear_child_exits();
  sigprocmask(SIG_SETMASK, &previous_mask_, nullptr);
}

std::vector<int> SignalDescriptors::drain() const {
  std::vector<int> signal_numbers;
  signalfd_siginfo info = {};
  while (read(termination_fd_.get(), &info, sizeof(info)) == sizeof(info)) {
    signal_numbers.push_back(static_cast<int>(info.ssi_signo));
  }
  return signal_numbers;
}

void SignalDescriptors::clear_child_exits() const {
  signalfd_siginfo info = {};
  while (read(child_exit_fd_.get(), &info, sizeof(info)) == sizeof(info)) {
  }
}

bool SignalDescriptors::has_pending_termination() {
  sigset_t pending;
  sigemptyset(&pending);
  sigpending(&pending);
  return std::any_of(kRequestsToEnd.begin(), kRequestsToEnd.end(),
                     [&pending](int number) { return sigismember(&pending, number) == 1; });
}

}  // namespace quorate::runner
