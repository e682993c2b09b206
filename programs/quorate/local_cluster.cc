// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/local_cluster.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <csignal>
#include <fstream>
#include <sstream>
#include <thread>

#include "cli/client/http_client.h"

namespace quorate::cli {
namespace {

constexpr int kHttp = 8000;
constexpr int kRedis = 7000;
constexpr int kPeers = 9000;
constexpr int kOffsetStep = 10;
constexpr int kOffsetMax = 900;
constexpr Duration kStartMax = Duration::seconds(60);  // on a machine with much else to do
constexpr size_t kLogBytes = 1'500;                    // of a node that does not start
constexpr int kReportTries = 50;
constexpr std::chrono::milliseconds kReportPause(100);

std::string address(int port) { return "127.0.0.1:" + std::to_string(port); }

bool is_free(int port) {
  const int probe = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  const int yes = 1;
  setsockopt(probe, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof(yes));
  sockaddr_in where{};
  where.sin_family = AF_INET;
  where.sin_port = htons(static_cast<uint16_t>(port));
  where.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  const bool free = bind(probe, reinterpret_cast<const sockaddr*>(&where), sizeof(where)) == 0;
  close(probe);
  return free;
}

bool are_free(int offset) {
  for (int node = 1; node <= LocalCluster::kNodes; ++node) {
    for (const int base : {kHttp, kRedis, kPeers}) {
      if (!is_free(base + offset + node)) {
        return false;
      }
    }
  }
  return true;
}

std::string end_of(const std::string& path) {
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

std::string LocalCluster::log_of(int node) const {
  return folder_ + "/node" + std::to_string(node) + ".log";
}

Status LocalCluster::start() {
  while (offset_ <= kOffsetMax && !are_free(offset_)) {
    offset_ += kOffsetStep;
  }
  if (offset_ > kOffsetMax) {
    return Status(Code::kUnavailable, "there are no free ports between 7001 and 9903");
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

void LocalCluster::await_reports() const {
  client::HttpClient http({.nodes = {addresses().front()}});
  for (int tries = 0; tries < kReportTries && !HeldSignals::came(); ++tries) {
    const Result<client::Answer> status = http.call({.target = "/cluster/status"});
    if (!status.ok() || status->body.find(R"("ready":false)") == std::string::npos) {
      return;
    }
    std::this_thread::sleep_for(kReportPause);
  }
}

Status LocalCluster::start_node(int node) {
  std::string nodes;
  for (int n = 1; n <= kNodes; ++n) {
    nodes += (n == 1 ? "" : ",") + std::to_string(n) + "=" + address(kPeers + offset_ + n) +
             ",http=" + address(kHttp + offset_ + n);
  }
  const int log = open(log_of(node).c_str(), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
  if (log < 0) {
    return Status(Code::kUnavailable, "cannot write " + log_of(node));
  }
  const std::string digit = std::to_string(node);
  processes_[index_of(node)] = start_program(
      {.words = {"/proc/self/exe", "server", "--node", digit, "--data", folder_ + "/node" + digit,
                 "--http-listen", address(kHttp + offset_ + node), "--resp-listen",
                 address(redis_port(node)), "--raft-listen", address(kPeers + offset_ + node),
                 "--cluster-nodes", nodes},
       .environment = environment_,
       .folder = folder_,
       .output = log});
  close(log);
  return processes_[index_of(node)] > 0
             ? Status::success()
             : Status(Code::kUnavailable, "there is no process to be had for a node");
}

Status LocalCluster::await_node(int node) const {
  client::HttpClient http({.nodes = {addresses()[index_of(node)]}, .timeout = kStartMax});
  const auto is_over = [this, node] {  // it has ended, or the person has had enough
    siginfo_t info{};
    return HeldSignals::came() || (waitid(P_PID, static_cast<id_t>(process(node)), &info,
                                          WEXITED | WNOHANG | WNOWAIT) == 0 &&
                                   info.si_pid != 0);
  };
  const Result<client::Answer> answer =
      http.call({.target = "/readyz", .idempotent = true, .is_over = is_over});
  return answer.ok() ? Status::success()
                     : answer.status().saying("node " + std::to_string(node) +
                                              " does not start: " + answer.status().message() +
                                              "\nThe end of its log:\n" + end_of(log_of(node)));
}

}  // namespace quorate::cli
