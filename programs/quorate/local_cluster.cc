// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/local_cluster.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <chrono>
#include <csignal>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <sstream>
#include <thread>

#include "clients/http/http_client.h"

namespace quorate::cli {
namespace {

constexpr int kInterrupts[] = {SIGINT, SIGTERM, SIGHUP};
constexpr int kPollTimeoutMillis = 50;  // interval of the check for signals while reading
constexpr int kBySignalBase = 128;
constexpr int kNoSuchProgram = 127;

std::vector<char*> make_argv(const std::vector<std::string>& words) {
  std::vector<char*> pointers;
  pointers.reserve(words.size() + 1);
  for (const std::string& word : words) {
    pointers.push_back(const_cast<char*>(word.c_str()));
  }
  pointers.push_back(nullptr);
  return pointers;
}

// Appends everything from the pipe `source` to `text`, until all its writers have closed it.
// Returns false if the deadline `end` passes or the program is interrupted first, as by Ctrl-C (see
// BlockedSignals).
bool read_all(int source, std::string& text, std::chrono::steady_clock::time_point end) {
  std::array<char, 4096> bytes;
  while (std::chrono::steady_clock::now() < end && !BlockedSignals::is_pending()) {
    pollfd poll_fd = {source, POLLIN, 0};
    if (poll(&poll_fd, 1, kPollTimeoutMillis) <= 0) {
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

BlockedSignals::BlockedSignals() {
  sigset_t blocked;
  sigemptyset(&blocked);
  for (const int number : kInterrupts) {
    sigaddset(&blocked, number);
  }
  sigprocmask(SIG_BLOCK, &blocked, &original_mask_);
}

BlockedSignals::~BlockedSignals() { sigprocmask(SIG_SETMASK, &original_mask_, nullptr); }

bool BlockedSignals::is_pending() {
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

pid_t start_program(const ProcessSpec& program) {
  const std::vector<char*> words = make_argv(program.words);
  const std::vector<char*> environment = make_argv(program.environment);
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
  dup2(program.output_fd, STDOUT_FILENO);
  dup2(program.output_fd, STDERR_FILENO);
  sigset_t none;
  sigemptyset(&none);
  sigprocmask(SIG_SETMASK, &none, nullptr);
  execve(words[0], words.data(), environment.data());
  _exit(kNoSuchProgram);
}

ProcessOutput run_shell_command(const std::string& line, const std::string& folder,
                                const Environment& environment, Duration timeout) {
  std::array<int, 2> pipe_fds{};
  if (pipe2(pipe_fds.data(), O_CLOEXEC) != 0) {
    return {.code = kNoSuchProgram, .text = "cannot create a pipe\n"};
  }
  const pid_t shell = start_program({.words = {"/bin/sh", "-c", line},
                                     .environment = environment,
                                     .folder = folder,
                                     .output_fd = pipe_fds[1]});
  close(pipe_fds[1]);
  ProcessOutput output;
  const auto end = std::chrono::steady_clock::now() + std::chrono::nanoseconds(timeout.nanos());
  const bool finished = shell > 0 && read_all(pipe_fds[0], output.text, end);
  close(pipe_fds[0]);
  if (shell <= 0) {
    return {.code = kNoSuchProgram, .text = "cannot start a process\n"};
  }
  if (!finished) {
    kill(-shell, SIGKILL);
  }
  int status = 0;
  while (waitpid(shell, &status, 0) < 0 && errno == EINTR) {
  }
  if (!finished) {
    output.code = kTimedOut;
  } else if (WIFEXITED(status)) {
    output.code = WEXITSTATUS(status);
  } else {
    output.code = kBySignalBase + WTERMSIG(status);
  }
  return output;
}

namespace {

constexpr int kHttp = 8000;
constexpr int kRedis = 7000;
constexpr int kPeers = 9000;
constexpr int kOffsetStep = 10;
constexpr int kOffsetMax = 900;
constexpr Duration kStartMax = Duration::seconds(60);  // generous, for a heavily loaded machine
constexpr size_t kLogBytes = 1'500;                    // log tail shown if a node does not start
constexpr int kReportTries = 50;
constexpr std::chrono::milliseconds kReportPause(100);

std::string address(int port) { return "127.0.0.1:" + std::to_string(port); }

bool is_port_free(int port) {
  const int probe = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  const int enable = 1;
  setsockopt(probe, SOL_SOCKET, SO_REUSEADDR, &enable, sizeof(enable));
  sockaddr_in address{};
  address.sin_family = AF_INET;
  address.sin_port = htons(static_cast<uint16_t>(port));
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  const bool is_bound =
      bind(probe, reinterpret_cast<const sockaddr*>(&address), sizeof(address)) == 0;
  close(probe);
  return is_bound;
}

bool are_ports_free(int offset) {
  for (int node = 1; node <= LocalCluster::kNodes; ++node) {
    for (const int base : {kHttp, kRedis, kPeers}) {
      if (!is_port_free(base + offset + node)) {
        return false;
      }
    }
  }
  return true;
}

std::string read_file_tail(const std::string& path) {
  std::ifstream file(path);
  std::stringstream text;
  text << file.rdbuf();
  const std::string all = text.str();
  return all.substr(all.size() - std::min(all.size(), kLogBytes));
}

}  // namespace

LocalCluster::LocalCluster(std::string folder, Environment environment)
    : folder_(std::move(folder)), environment_(std::move(environment)) {}

LocalCluster::~LocalCluster() {
  for (int node = 1; node <= kNodes; ++node) {
    kill_node(node);
  }
}

std::vector<std::string> LocalCluster::addresses() const {
  std::vector<std::string> all;
  for (int node = 1; node <= kNodes; ++node) {
    all.push_back(address(kHttp + offset_ + node));
  }
  return all;
}

int LocalCluster::redis_port(int node) const { return kRedis + offset_ + node; }

std::string LocalCluster::log_path(int node) const {
  return folder_ + "/node" + std::to_string(node) + ".log";
}

Status LocalCluster::start(std::optional<int> port_offset) {
  offset_ = port_offset.value_or(0);
  while (!are_ports_free(offset_)) {
    if (port_offset.has_value()) {
      return Status(Code::kUnavailable, "a port is in use; choose another --port-offset");
    }
    offset_ += kOffsetStep;
    if (offset_ > kOffsetMax) {
      return Status(Code::kUnavailable, "there are no free ports between 7001 and 9903");
    }
  }
  for (int node = 1; node <= kNodes; ++node) {
    RETURN_IF_ERROR(start_node(node));
  }
  for (int node = 1; node <= kNodes; ++node) {
    RETURN_IF_ERROR(await_node(node));
  }
  return Status::success();
}

void LocalCluster::kill_node(int node) {
  pid_t& process = processes_[index_of(node)];
  if (process > 0) {
    ::kill(process, SIGKILL);
    ::waitpid(process, nullptr, 0);
  }
  process = 0;
}

Status LocalCluster::restart_node(int node) {
  RETURN_IF_ERROR(start_node(node));
  return await_node(node);
}

void LocalCluster::await_all_ready() const {
  client::HttpClient http({.nodes = {addresses().front()}});
  for (int attempts = 0; attempts < kReportTries && !BlockedSignals::is_pending(); ++attempts) {
    const Result<client::HttpResponse> status = http.call({.target = "/cluster/status"});
    if (!status.ok() || status->body.find(R"("ready":false)") == std::string::npos) {
      return;
    }
    std::this_thread::sleep_for(kReportPause);
  }
}

Status LocalCluster::start_node(int node) {
  std::string nodes;
  for (int n = 1; n <= kNodes; ++n) {
    if (n != 1) {
      nodes += ",";
    }
    nodes += std::to_string(n) + "=" + address(kPeers + offset_ + n) +
             ",http=" + address(kHttp + offset_ + n);
  }
  const int log = open(log_path(node).c_str(), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
  if (log < 0) {
    return Status(Code::kUnavailable, "cannot write " + log_path(node));
  }
  const std::string digit = std::to_string(node);
  processes_[index_of(node)] = start_program(
      {.words = {"/proc/self/exe", "server", "--node", digit, "--data", folder_ + "/node" + digit,
                 "--http-listen", address(kHttp + offset_ + node), "--resp-listen",
                 address(redis_port(node)), "--raft-listen", address(kPeers + offset_ + node),
                 "--cluster-nodes", nodes},
       .environment = environment_,
       .folder = folder_,
       .output_fd = log});
  close(log);
  if (processes_[index_of(node)] <= 0) {
    return Status(Code::kUnavailable, "cannot start the process of a node");
  }
  return Status::success();
}

Status LocalCluster::await_node(int node) const {
  client::HttpClient http({.nodes = {addresses()[index_of(node)]}, .timeout = kStartMax});
  const auto should_stop = [this, node] {  // the node has exited, or the user has interrupted
    siginfo_t info{};
    return BlockedSignals::is_pending() || (waitid(P_PID, static_cast<id_t>(process(node)), &info,
                                                   WEXITED | WNOHANG | WNOWAIT) == 0 &&
                                            info.si_pid != 0);
  };
  const Result<client::HttpResponse> response =
      http.call({.target = "/readyz", .idempotent = true, .is_cancelled = should_stop});
  if (!response.ok()) {
    return response.status().with_message(
        "node " + std::to_string(node) + " failed to start: " + response.status().message() +
        "\nThe end of its log:\n" + read_file_tail(log_path(node)));
  }
  return Status::success();
}

}  // namespace quorate::cli
