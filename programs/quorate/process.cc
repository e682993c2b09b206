// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/process.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <array>
#include <chrono>
#include <cstdlib>
#include <filesystem>

namespace quorate::cli {
namespace {

constexpr int kInterrupts[] = {SIGINT, SIGTERM, SIGHUP};
constexpr int kPollTimeoutMillis = 50;  // for a signal, while a command says nothing
constexpr int kBySignalBase = 128;
constexpr int kNoSuchProgram = 127;

std::vector<char*> pointers_to(const std::vector<std::string>& words) {
  std::vector<char*> pointers;
  pointers.reserve(words.size() + 1);
  for (const std::string& word : words) {
    pointers.push_back(const_cast<char*>(word.c_str()));
  }
  pointers.push_back(nullptr);
  return pointers;
}

// Reads to the end of the output, which comes when the last process that could write has ended.
bool read_all(int source, std::string& text, std::chrono::steady_clock::time_point end) {
  std::array<char, 4096> bytes;
  while (std::chrono::steady_clock::now() < end && !HeldSignals::came()) {
    pollfd waiting = {source, POLLIN, 0};
    if (poll(&waiting, 1, kPollTimeoutMillis) <= 0) {
      continue;
    }
    const ssize_t count = read(source, bytes.data(), bytes.size());
    if (count <= 0) {
      return true;
    }
    text.append(bytes.data(), static_cast<size_t>(count));
  }
  return false;
}

}  // namespace

HeldSignals::HeldSignals() {
  sigset_t held;
  sigemptyset(&held);
  for (const int number : kInterrupts) {
    sigaddset(&held, number);
  }
  sigprocmask(SIG_BLOCK, &held, &usual_);
}

HeldSignals::~HeldSignals() { sigprocmask(SIG_SETMASK, &usual_, nullptr); }

bool HeldSignals::came() {
  sigset_t pending;
  sigpending(&pending);
  for (const int number : kInterrupts) {
    if (sigismember(&pending, number) == 1) {
      return true;
    }
  }
  return false;
}

TemporaryFolder::TemporaryFolder() {
  std::error_code error;
  std::string name = std::filesystem::temp_directory_path(error) / "quorate-tour-XXXXXX";
  if (!error && mkdtemp(name.data()) != nullptr) {
    path_ = name;
  }
}

TemporaryFolder::~TemporaryFolder() {
  if (!path_.empty()) {
    std::error_code ignored;
    std::filesystem::remove_all(path_, ignored);
  }
}

pid_t start_program(const Program& program) {
  const std::vector<char*> words = pointers_to(program.words);
  const std::vector<char*> environment = pointers_to(program.environment);
  const pid_t parent = getpid();
  const pid_t child = fork();
  if (child != 0) {
    return child;
  }
  setpgid(0, 0);
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  const int input = open("/dev/null", O_RDONLY | O_CLOEXEC);
  if (getppid() != parent || input < 0 || chdir(program.folder.c_str()) != 0) {
    _exit(kNoSuchProgram);
  }
  dup2(input, STDIN_FILENO);
  dup2(program.output, STDOUT_FILENO);
  dup2(program.output, STDERR_FILENO);
  sigset_t none;
  sigemptyset(&none);
  sigprocmask(SIG_SETMASK, &none, nullptr);
  execve(words[0], words.data(), environment.data());
  _exit(kNoSuchProgram);
}

Output run_line(const std::string& line, const std::string& folder, const Environment& environment,
                Duration timeout) {
  std::array<int, 2> ends{};
  if (pipe2(ends.data(), O_CLOEXEC) != 0) {
    return {.code = kNoSuchProgram, .text = "there is no pipe to be had\n"};
  }
  const pid_t shell = start_program({.words = {"/bin/sh", "-c", line},
                                     .environment = environment,
                                     .folder = folder,
                                     .output = ends[1]});
  close(ends[1]);
  Output output;
  const auto end = std::chrono::steady_clock::now() + std::chrono::nanoseconds(timeout.nanos());
  const bool ended = shell > 0 && read_all(ends[0], output.text, end);
  close(ends[0]);
  if (shell <= 0) {
    return {.code = kNoSuchProgram, .text = "there is no process to be had\n"};
  }
  if (!ended) {
    kill(-shell, SIGKILL);
  }
  int status = 0;
  while (waitpid(shell, &status, 0) < 0 && errno == EINTR) {
  }
  output.code = !ended              ? kTimedOut
                : WIFEXITED(status) ? WEXITSTATUS(status)
                                    : kBySignalBase + WTERMSIG(status);
  return output;
}

}  // namespace quorate::cli
