// SPDX-License-Identifier: Apache-2.0
#include "server/processes.h"

#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <csignal>
#include <filesystem>
#include <fstream>
#include <map>
#include <optional>
#include <sstream>

#include "base/text.h"
#include "listener/listener.h"
#include "os/clock.h"
#include "server/commands.h"

namespace quorate::server {
namespace {

constexpr Duration kRestartPause = Duration::seconds(1);
// If child process 0 fails within this time after startup, a port is probably in use. The
// supervisor then exits without restarting the child, so that the user sees the error.
constexpr Duration kStartupPeriod = Duration::seconds(2);

std::string removal_mark(const Config& process) { return process.data + "/removed"; }

bool exists(const std::string& path) {
  std::error_code ignored;
  return std::filesystem::exists(path, ignored);
}

// Returns the number N of this process's newest data directory, "process-N". Normally N equals
// `process`. It is higher if the process was removed from the cluster and has joined again.
uint32_t newest_directory(const Config& machine, uint32_t process) {
  constexpr std::string_view kPrefix = "process-";
  uint32_t newest = process;
  std::error_code ignored;
  for (const auto& entry : std::filesystem::directory_iterator(machine.data, ignored)) {
    const std::string name = entry.path().filename();
    if (uint32_t number = 0; name.starts_with(kPrefix) &&
                             read_whole(name.substr(kPrefix.size()), number) &&
                             number % limits::kProcessesMax == process) {
      newest = std::max(newest, number);
    }
  }
  return newest;
}

// The processes of a machine share their client ports with SO_REUSEPORT. That would also silently
// share a port with an unrelated server, so check first that the ports are free.
Status check_ports(const Config& machine) {
  for (const Address& address :
       {machine.http_listen, machine.resp_listen.value_or(machine.http_listen)}) {
    RETURN_IF_ERROR(
        listener::check_free({.address = address.host, .port = address.port, .tls = {}}));
  }
  return Status::success();
}

class Supervisor {
 public:
  Supervisor(const Config& machine, const Logger& log, const std::function<int(Config)>& serve)
      : machine_(machine), log_(log), serve_(serve), children_(machine.processes) {
    sigemptyset(&awaited_);
    for (const int signal : {SIGTERM, SIGINT, SIGUSR1, SIGHUP, SIGCHLD}) {
      sigaddset(&awaited_, signal);
    }
    std::signal(SIGCHLD, SIG_DFL);  // waitpid() fails if SIGCHLD is ignored
    sigprocmask(SIG_BLOCK, &awaited_, &usual_);
  }

  int run() {
    for (uint32_t process = 0; process < children_.size(); ++process) {
      if (const Config config = config_of_process(machine_, process);
          exists(removal_mark(config))) {
        std::string advice;
        if (process != 0) {
          advice = "; to run it as a new node, delete " + config.data + " and restart";
        }
        log_.info(
            "process",
            {{"node", config.node},
             {"what", "the node was removed from the cluster, so it is not started" + advice}});
        children_[process].start_at.reset();
      }
    }
    const auto is_left = [](const Child& child) { return child.pid > 0 || child.start_at; };
    while (std::ranges::any_of(children_, is_left)) {
      for (uint32_t process = 0; process < children_.size(); ++process) {
        if (children_[process].start_at.value_or(Instant::never()) <= clock_.now()) {
          start(process);
        }
      }
      const timespec pause{.tv_sec = 0, .tv_nsec = kRestartPause.nanos() / 4};
      if (const int signal = sigtimedwait(&awaited_, nullptr, &pause); signal == SIGCHLD) {
        reap();
      } else if (signal > 0) {
        pass_on(signal);
      }
    }
    return code_;
  }

 private:
  struct Child {
    pid_t pid = 0;
    std::optional<Instant> start_at = Instant();
  };

  void start(uint32_t process) {
    const pid_t supervisor = getpid();
    const pid_t pid = fork();
    if (pid != 0) {
      children_[process] = {pid, pid > 0 ? std::nullopt : std::optional(later())};
      return;
    }
    // The child gets its own process group, so that it receives Ctrl-C only once, forwarded by the
    // supervisor. A second signal would make the child exit without transferring its leaderships.
    setpgid(0, 0);
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    // Ignore SIGHUP, which would kill the child, until the node installs its handler.
    std::signal(SIGHUP, SIG_IGN);
    sigprocmask(SIG_SETMASK, &usual_, nullptr);
    // prctl() makes the kernel kill this child when the supervisor dies. If the supervisor has died
    // before that call, no signal will come, so exit now.
    _exit(getppid() == supervisor ? serve_(config_of_process(machine_, process)) : kExitFailed);
  }

  void reap() {
    int status = 0;
    for (pid_t pid = 0; (pid = waitpid(-1, &status, WNOHANG)) > 0;) {
      const auto child = std::ranges::find(children_, pid, &Child::pid);
      if (child != children_.end()) {
        child->pid = 0;
        on_end(static_cast<uint32_t>(child - children_.begin()), status);
      }
    }
  }

  void on_end(uint32_t process, int status) {
    const bool was_killed = WIFSIGNALED(status);
    const int code = was_killed ? kExitFailed : WEXITSTATUS(status);
    if (is_stopping_ || code == kExitStopped) {
      return;
    }
    const uint32_t node = config_of_process(machine_, process).node;
    const bool never_ran = process == 0 && !was_killed && clock_.now() - begun_ < kStartupPeriod;
    if (code != kExitFailed || never_ran) {
      log_.error("process", {{"node", node}, {"code", code}, {"what", "all processes stop"}});
      code_ = code;
      return pass_on(SIGTERM);
    }
    log_.warning("process", {{"node", node},
                             {was_killed ? "signal" : "code", was_killed ? WTERMSIG(status) : code},
                             {"what", "the process has exited, and starts again in a second"}});
    children_[process].start_at = later();
  }

  void pass_on(int signal) {
    is_stopping_ = is_stopping_ || signal != SIGHUP;
    for (Child& child : children_) {
      if (child.pid > 0) {
        kill(child.pid, signal);
      }
      if (is_stopping_) {
        child.start_at.reset();
      }
    }
  }

  [[nodiscard]] Instant later() const { return clock_.now() + kRestartPause; }

  const Config& machine_;
  const Logger& log_;
  const std::function<int(Config)>& serve_;
  const os::Clock clock_;
  const Instant begun_ = clock_.now();
  std::vector<Child> children_;
  sigset_t awaited_;
  sigset_t usual_;
  bool is_stopping_ = false;
  int code_ = kExitStopped;
};

}  // namespace

Config config_of_process(const Config& machine, uint32_t process) {
  Config config = machine;
  config.pid_file.clear();
  if (config.host.empty()) {
    config.host = "node-" + std::to_string(machine.node);
  }
  if (process == 0) {
    return config;
  }
  const uint32_t number = newest_directory(machine, process);
  config.node += number * limits::kProcessNumberStep;
  config.data += "/process-" + std::to_string(number);
  config.raft_listen.port += static_cast<uint16_t>(process);
  if (config.raft_advertise.has_value()) {
    config.raft_advertise->port += static_cast<uint16_t>(process);
  }
  config.http_hosts = host_names(machine);
  config.cluster_nodes.clear();
  config.cluster_join.insert(config.cluster_join.begin(),
                             machine.http_advertise.value_or(machine.http_listen));
  return config;
}

void renumber_process(Config& process, uint32_t node) {
  process.node = node;
  process.data.erase(process.data.rfind('-') + 1);
  process.data += std::to_string(node / limits::kProcessNumberStep);
}

bool is_additional_process(const Config& process) {
  return process.processes > 1 && process.node >= limits::kProcessNumberStep;
}

std::vector<NodeId> siblings_of(const Config& process, const meta::ClusterMap* map) {
  std::vector<NodeId> siblings;
  for (uint32_t at = 0; process.processes > 1 && at < process.processes; ++at) {
    const uint32_t first_id =
        process.node % limits::kProcessNumberStep + at * limits::kProcessNumberStep;
    if (first_id == process.node % kRejoinStep) {
      continue;
    }
    NodeId& sibling = siblings.emplace_back(first_id);
    for (size_t i = 0; map != nullptr && i < map->nodes.size(); ++i) {
      if (map->nodes[i].id.value() % kRejoinStep == first_id) {
        sibling = std::max(sibling, map->nodes[i].id);
      }
    }
  }
  return siblings;
}

void note_removal(const Config& process, const Logger& log) {
  const bool has_siblings = process.processes > 1;
  const bool is_first = has_siblings && !is_additional_process(process);
  log.warning("removed", {{"node", process.node},
                          {"data", process.data},
                          {"what", is_first ? "the process exits. Keep its directory, which also "
                                              "holds the data of the machine's other processes"
                                            : "the process exits, and its data may be deleted"}});
  if (has_siblings) {
    std::ofstream(removal_mark(process)) << "This node was removed from its cluster.\n";
  }
}

Status check_process_directories(const Config& machine) {
  for (uint32_t process = limits::kProcessesMax - 1; process >= machine.processes; --process) {
    const Config config = config_of_process(machine, process);
    if (exists(config.data) && !exists(removal_mark(config))) {
      const std::string node = std::to_string(config.node);
      return Status(Code::kInvalidArgument,
                    config.data + " belongs to node " + node +
                        ", which needs processes = " + std::to_string(process + 1) +
                        ". To run fewer, first run 'quorate cluster " + "remove " + node +
                        "' and wait until it has ended. If the cluster has " +
                        "already removed it, delete that directory");
    }
  }
  return Status::success();
}

int supervise(const Config& machine, const Logger& log, const std::function<int(Config)>& serve) {
  if (const Status status = check_ports(machine); !status.ok()) {
    log.error("failed", {{"why", status.message()}});
    return kExitFailed;
  }
  return Supervisor(machine, log, serve).run();
}

// Merges the Prometheus metrics of several nodes, and adds a label "node" to each series. The
// format requires the series of a family to be adjacent, after its HELP and TYPE lines.
std::string join_metrics(const std::vector<MetricsOfNode>& all) {
  std::map<std::string, std::string> families;  // keyed by the HELP line
  for (const auto& [node, text] : all) {
    const std::string label = "node=\"" + std::to_string(node.value()) + "\"";
    std::istringstream lines(text);
    std::string* family = nullptr;
    for (std::string line; std::getline(lines, line);) {
      if (line.starts_with("# HELP ")) {
        family = &families[line];
      } else if (family != nullptr && line.starts_with("# TYPE ")) {
        if (family->empty()) {
          *family += line + "\n";
        }
      } else if (const size_t end = line.find_first_of("{ ");
                 family != nullptr && end != line.npos) {
        *family += (line[end] == '{' ? line.insert(end + 1, label + ",")
                                     : line.insert(end, "{" + label + "}")) +
                   "\n";
      }
    }
  }
  std::string joined;
  for (const auto& [help, rest] : families) {
    joined += help + "\n" + rest;
  }
  return joined;
}

}  // namespace quorate::server
