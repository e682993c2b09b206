// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/local_cluster.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <chrono>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <sstream>
#include <thread>

#include "base/format.h"
#include "clients/http/http_client.h"
#include "programs/system/descriptor.h"
#include "programs/system/stop_signal.h"

namespace quorate::cli {
namespace {

constexpr int kPollTimeoutMillis = 50;  // interval of the check for signals while reading

// In a process group of its own, the child does not receive Ctrl-C.
system::ProcessOptions background_options(const std::string& folder, int output) {
  return {.input = system::kDevNull,
          .output = output,
          .error_output = output,
          .working_directory = folder,
          .has_own_process_group = true};
}

// Appends everything from the pipe `source` to `text`, until all its writers have closed it.
// Returns false if the deadline `end` passes or the program is interrupted first, as by Ctrl-C.
bool read_all(int source, std::string& text, std::chrono::steady_clock::time_point end) {
  std::array<char, 4096> bytes;
  while (std::chrono::steady_clock::now() < end && !system::StopSignal::is_pending()) {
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

ProcessOutput run_shell_command(const std::string& line, const std::string& folder,
                                const Environment& environment, Duration timeout) {
  Result<system::Pipe> pipe = system::make_pipe();
  if (!pipe.ok()) {
    return {.code = system::kExitNotFound, .text = pipe.status().message() + "\n"};
  }
  Result<system::Subprocess> shell = system::Subprocess::start(
      {{"/bin/sh", "-c", line}, environment}, background_options(folder, pipe->write.get()));
  if (!shell.ok()) {
    return {.code = system::kExitNotFound, .text = shell.status().message() + "\n"};
  }
  pipe->write.close();
  ProcessOutput output = {.code = kTimedOut, .text = ""};
  const auto end = std::chrono::steady_clock::now() + std::chrono::nanoseconds(timeout.nanos());
  if (read_all(pipe->read.get(), output.text, end)) {
    output.code = shell->join().shell_code();
  }
  return output;
}

namespace {

constexpr int kOffsetStep = 10;
constexpr int kOffsetMax = 900;
// generous, for a heavily loaded machine.
constexpr Duration kClusterStartTimeout = Duration::seconds(60);
constexpr size_t kLogTailBytes = 1'500;  // log tail shown if a node does not start
constexpr int kReadyPollsMax = 50;
constexpr std::chrono::milliseconds kReadyPollInterval(100);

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

bool are_ports_free(const server::LocalNodes& nodes) {
  for (int node = 1; node <= nodes.count; ++node) {
    if (!is_port_free(nodes.http_port(node)) || !is_port_free(nodes.redis_port(node)) ||
        !is_port_free(nodes.raft_port(node))) {
      return false;
    }
  }
  return true;
}

std::string read_file_tail(const std::string& path) {
  std::ifstream file(path);
  std::stringstream text;
  text << file.rdbuf();
  const std::string all = text.str();
  return all.substr(all.size() - std::min(all.size(), kLogTailBytes));
}

}  // namespace

LocalCluster::LocalCluster(std::string folder, Environment environment)
    : nodes_{.count = kNodes, .directory = std::move(folder)},
      environment_(std::move(environment)),
      processes_(kNodes, [this](size_t slot) { return launch(static_cast<int>(slot) + 1); }) {}

std::vector<std::string> LocalCluster::addresses() const {
  std::vector<std::string> all;
  for (int node = 1; node <= kNodes; ++node) {
    all.push_back(server::loopback_address(nodes_.http_port(node)));
  }
  return all;
}

std::string LocalCluster::log_path(int node) const { return nodes_.data_directory(node) + ".log"; }

Status LocalCluster::start(std::optional<int> port_offset) {
  nodes_.port_offset = port_offset.value_or(0);
  while (!are_ports_free(nodes_)) {
    if (port_offset.has_value()) {
      return Status(Code::kUnavailable, "a port is in use; choose another --port-offset");
    }
    nodes_.port_offset += kOffsetStep;
    if (nodes_.port_offset > kOffsetMax) {
      return Status(Code::kUnavailable, "there are no free ports between 7001 and 9903");
    }
  }
  for (int node = 1; node <= kNodes; ++node) {
    processes_.schedule_start(index_of(node));
  }
  for (int node = 1; node <= kNodes; ++node) {
    RETURN_IF_ERROR(await_node(node));
  }
  return Status::success();
}

Status LocalCluster::restart_node(int node) {
  processes_.schedule_start(index_of(node));
  return await_node(node);
}

void LocalCluster::await_all_ready() const {
  client::HttpClient http({.nodes = {addresses().front()}});
  for (int attempts = 0; attempts < kReadyPollsMax && !system::StopSignal::is_pending();
       ++attempts) {
    const Result<client::HttpResponse> status = http.call({.target = "/cluster/status"});
    if (!status.ok() || (!status->body.contains(R"("ready":false)") &&
                         !status->body.contains(R"("may_stop":false)"))) {
      return;
    }
    std::this_thread::sleep_for(kReadyPollInterval);
  }
}

Result<system::Subprocess> LocalCluster::launch(int node) const {
  const system::Descriptor log(
      open(log_path(node).c_str(), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600));
  if (!log.is_open()) {
    return system::errno_status("cannot write " + log_path(node));
  }
  system::Program program = server::server_program(nodes_.server_flags(node));
  program.environment = environment_;
  return system::Subprocess::start(program, background_options(nodes_.directory, log.get()));
}

Status LocalCluster::await_node(int node) {
  for (const system::Supervisor::Exit& exit : processes_.poll()) {
    RETURN_IF_ERROR(exit.status);
  }
  client::HttpClient http(
      {.nodes = {addresses()[index_of(node)]}, .timeout = kClusterStartTimeout});
  const auto should_stop = [this, node] {  // the node has exited, or the user has interrupted
    (void)processes_.poll();
    return system::StopSignal::is_pending() || processes_.pid(index_of(node)) == 0;
  };
  const Result<client::HttpResponse> response =
      http.call({.target = "/readyz", .idempotent = true, .is_cancelled = should_stop});
  if (!response.ok()) {
    return response.status().with_message(
        str_format("node {} failed to start: {}\nThe end of its log:\n{}", node,
                   response.status().message(), read_file_tail(log_path(node))));
  }
  return Status::success();
}

}  // namespace quorate::cli
