// SPDX-License-Identifier: Apache-2.0
#include "programs/system/subprocess.h"

#include <fcntl.h>
#include <sys/prctl.h>
#include <sys/wait.h>

#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <cstring>
#include <filesystem>

#include "base/assert.h"
#include "base/format.h"
#include "programs/system/descriptor.h"

namespace quorate::system {
namespace {

constexpr std::string_view kDefaultPath = "/bin:/usr/bin";  // that of execvp() if PATH is unset

std::vector<char*> to_c_strings(const std::vector<std::string>& texts) {
  std::vector<char*> pointers;
  pointers.reserve(texts.size() + 1);
  for (const std::string& text : texts) {
    pointers.push_back(const_cast<char*>(text.c_str()));
  }
  pointers.push_back(nullptr);
  return pointers;
}

// execvpe() searches the parent's PATH, so the child's PATH is searched here if it has its own.
// Returns "" if the program is not found, which makes execvpe() fail with ENOENT.
std::string find_executable(const Program& program, const std::string& working_directory) {
  namespace fs = std::filesystem;
  const std::string& name = program.path.empty() ? program.argv.front() : program.path;
  if (name.contains('/') || !program.environment.has_value()) {
    return name;
  }
  const auto path = program.environment->find("PATH");
  std::string_view remaining = path == program.environment->end() ? kDefaultPath : path->second;
  while (!remaining.empty()) {
    const size_t end = std::min(remaining.find(':'), remaining.size());
    const fs::path found = fs::path(working_directory) / remaining.substr(0, end) / name;
    remaining.remove_prefix(std::min(end + 1, remaining.size()));
    std::error_code error;
    if (::access(found.c_str(), X_OK) == 0 && fs::is_regular_file(found, error)) {
      return fs::absolute(found, error);
    }
  }
  return "";
}

// Makes `source` available as `target`, also across exec.
bool redirect(int source, int target) {
  if (source == kDevNull) {
    source = ::open("/dev/null", O_RDWR | O_CLOEXEC);
  }
  if (source == target) {
    (void)::fcntl(target, F_SETFD, 0);  // fails for a standard stream that the parent has closed
    return true;
  }
  return ::dup2(source, target) >= 0;
}

// Runs in the child. After vfork() it shares the parent's memory, so it must not allocate.
bool set_up_child(const ProcessOptions& options, pid_t parent) {
  if (options.has_own_process_group) {
    ::setpgid(0, 0);
  }
  // If the parent has died before this call, no signal comes, so getppid() is checked as well.
  ::prctl(PR_SET_PDEATHSIG, options.parent_death_signal);
  if ((options.parent_death_signal != 0 && ::getppid() != parent) ||
      !redirect(options.input, STDIN_FILENO) || !redirect(options.output, STDOUT_FILENO) ||
      !redirect(options.error_output, STDERR_FILENO) ||
      (options.channel_fd >= 0 && !redirect(options.channel_fd, kChannelFd)) ||
      (!options.working_directory.empty() && ::chdir(options.working_directory.c_str()) != 0)) {
    return false;
  }
  for (const int descriptor : options.inherited_fds) {
    ::fcntl(descriptor, F_SETFD, 0);
  }
  // An ignored signal stays ignored across exec, and a shell starts background jobs with SIGINT
  // ignored.
  for (const int number : {SIGPIPE, SIGINT, SIGTERM, SIGHUP}) {
    std::signal(number, SIG_DFL);
  }
  for (const int number : options.ignored_signals) {
    std::signal(number, SIG_IGN);
  }
  sigset_t no_signals;
  sigemptyset(&no_signals);
  return ::sigprocmask(SIG_SETMASK, &no_signals, nullptr) == 0;
}

struct ExecContext {
  const ProcessOptions& options;
  const char* path;
  char* const* argv;
  char* const* environment;
  int error_fd;  // receives errno if exec fails; above kChannelFd
  pid_t parent;

  [[noreturn]] void run() const {
    if (set_up_child(options, parent)) {
      if (options.channel_fd >= 0) {
        // error_fd is close-on-exec, so only the descriptors around it are closed here.
        for (int descriptor = kChannelFd + 1; descriptor < error_fd; ++descriptor) {
          ::close(descriptor);
        }
        ::closefrom(error_fd + 1);
      }
      ::execvpe(path, argv, environment);
    }
    const int error = errno;
    (void)!::write(error_fd, &error, sizeof(error));
    ::_exit(kExitNotFound);
  }
};

// Uses vfork(), because fork() copies the page tables, which can take longer than a short test.
// This is a separate function so that parent and child share no live local variables.
[[gnu::noinline]] pid_t vfork_and_exec(const ExecContext& context) {
  const pid_t pid = ::vfork();
  if (pid == 0) {
    context.run();
  }
  return pid;
}

// The kernel discards the exit status of a child if this process was started with SIGCHLD ignored.
void keep_exit_statuses() { std::signal(SIGCHLD, SIG_DFL); }

// WNOWAIT leaves the child a zombie.
std::optional<ExitStatus> query_exit(pid_t pid, int flags) {
  siginfo_t info = {};
  while (::waitid(P_PID, static_cast<id_t>(pid), &info, WEXITED | WNOWAIT | flags) != 0) {
    ASSERT(errno == EINTR, "the child was reaped behind the back of its Subprocess");
  }
  if (info.si_pid == 0) {
    return std::nullopt;
  }
  if (info.si_code == CLD_EXITED) {
    return ExitStatus{.code = info.si_status};
  }
  return ExitStatus{.signal = info.si_status};
}

}  // namespace

Result<Subprocess> Subprocess::start(const Program& program, const ProcessOptions& options) {
  Result<Subprocess> child = spawn(program, options);
  if (child.ok() && child->exec_error() != 0) {
    return Status(Code::kNotFound, std::strerror(child->exec_error()));
  }
  return child;
}

Result<Subprocess> Subprocess::spawn(const Program& program, const ProcessOptions& options) {
  if (program.argv.empty()) {
    return Status(Code::kInvalidArgument, "there is no program to run");
  }
  Result<Pipe> error_pipe = make_pipe();
  RETURN_IF_ERROR(error_pipe);
  const std::string path = find_executable(program, options.working_directory);
  std::vector<std::string> variables;
  if (program.environment.has_value()) {
    for (const auto& [name, value] : *program.environment) {
      variables.push_back(str_format("{}={}", name, value));
    }
  }
  const std::vector<char*> argv = to_c_strings(program.argv);
  const std::vector<char*> environment = to_c_strings(variables);
  keep_exit_statuses();
  const pid_t pid = vfork_and_exec({options, path.c_str(), argv.data(),
                                    program.environment ? environment.data() : environ,
                                    error_pipe->write.get(), ::getpid()});
  Result<Subprocess> child = adopt(pid, options);
  RETURN_IF_ERROR(child);
  // A successful exec closes the child's copy, and read() returns nothing.
  error_pipe->write.close();
  while (::read(error_pipe->read.get(), &child->exec_error_, sizeof(int)) < 0 && errno == EINTR) {
  }
  return child;
}

Result<Subprocess> Subprocess::fork(const std::function<int()>& body,
                                    const ProcessOptions& options) {
  keep_exit_statuses();
  (void)std::fflush(nullptr);  // or both processes would write the buffered output
  const pid_t parent = ::getpid();
  const pid_t pid = ::fork();
  if (pid == 0) {
    if (!set_up_child(options, parent)) {
      ::_exit(kExitNotExecutable);
    }
    if (options.channel_fd >= 0) {
      ::closefrom(kChannelFd + 1);
    }
    ::_exit(body());
  }
  return adopt(pid, options);
}

Result<Subprocess> Subprocess::adopt(pid_t pid, const ProcessOptions& options) {
  if (pid < 0) {
    return errno_status("cannot start a process");
  }
  if (options.has_own_process_group) {
    // The child does this too. Whichever process runs first, the group exists before a signal().
    ::setpgid(pid, pid);
  }
  Subprocess child;
  child.pid_ = pid;
  child.has_own_process_group_ = options.has_own_process_group;
  return child;
}

Subprocess::~Subprocess() {
  if (pid_ != 0) {
    signal(SIGKILL);
    join();
  }
}

void Subprocess::swap(Subprocess& other) noexcept {
  std::swap(pid_, other.pid_);
  std::swap(has_own_process_group_, other.has_own_process_group_);
  std::swap(exec_error_, other.exec_error_);
}

void Subprocess::signal(int number) const {
  if (pid_ == 0) {
    return;
  }
  ::kill(has_own_process_group_ ? -pid_ : pid_, number);
  if (has_own_process_group_ && number == SIGKILL) {
    ::kill(pid_, number);  // in case the child has left its process group
  }
}

ExitStatus Subprocess::join() {
  const ExitStatus status = wait();
  ::waitpid(release(), nullptr, 0);
  return status;
}

std::optional<ExitStatus> Subprocess::poll_exit() const { return query_exit(pid_, WNOHANG); }

ExitStatus Subprocess::wait() const { return *query_exit(pid_, 0); }

Environment inherited_environment() {
  Environment environment;
  for (char** entry = environ; *entry != nullptr; ++entry) {
    const std::string_view line = *entry;
    const size_t equals = line.find('=');
    if (equals != std::string_view::npos) {
      environment.emplace(line.substr(0, equals), line.substr(equals + 1));
    }
  }
  return environment;
}

std::string sibling_program(std::string_view name) {
  std::error_code ignored;
  return std::filesystem::read_symlink("/proc/self/exe", ignored).replace_filename(name);
}

void exec(const std::string& program, const std::vector<std::string>& argv) {
  ::execvp(program.c_str(), to_c_strings(argv).data());
}

}  // namespace quorate::system
