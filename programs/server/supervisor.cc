// SPDX-License-Identifier: Apache-2.0
#include "programs/server/supervisor.h"

#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <csignal>
#include <optional>

#include "listener/listener.h"
#include "os/clock.h"
#include "programs/server/commands.h"
#include "server/processes.h"

namespace quorate::server {
namespace {

constexpr Duration kRestartPause = Duration::seconds(1);
// If child process 0 fails within this time after startup, a port is probably in use. The
// supervisor then exits without restarting the child, so that the user sees the error.
constexpr Duration kStartupPeriod = Duration::seconds(2);

// The processes of a machine share their client ports with SO_REUSEPORT. That would also silently
// share a port with an unrelated server, so check first that the ports are free.
Status check_ports(const Config& machine_config) {
  for (const Address& address : {machine_config.http_listen,
                                 machine_config.resp_listen.value_or(machine_config.http_listen)}) {
    RETURN_IF_ERROR(
        listener::check_port_free({.address = address.host, .port = address.port, .tls = {}}));
  }
  return Status::success();
}

class Supervisor {
 public:
  Supervisor(const Config& machine_config, const Logger& log,
             const std::function<int(Config)>& serve)
      : machine_config_(machine_config),
        log_(log),
        serve_(serve),
        children_(machine_config.processes) {
    sigemptyset(&awaited_signals_);
    for (const int signal : {SIGTERM, SIGINT, SIGUSR1, SIGHUP, SIGCHLD}) {
      sigaddset(&awaited_signals_, signal);
    }
    std::signal(SIGCHLD, SIG_DFL);  // waitpid() fails if SIGCHLD is ignored
    sigprocmask(SIG_BLOCK, &awaited_signals_, &original_mask_);
  }

  int run() {
    for (uint32_t process = 0; process < children_.size(); ++process) {
      if (const Config config = config_of_process(machine_config_, process); was_removed(config)) {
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
    const auto is_active = [](const Child& child) { return child.pid > 0 || child.start_at; };
    while (std::ranges::any_of(children_, is_active)) {
      for (uint32_t process = 0; process < children_.size(); ++process) {
        if (children_[process].start_at.value_or(Instant::never()) <= clock_.now()) {
          start(process);
        }
      }
      const timespec pause{.tv_sec = 0, .tv_nsec = kRestartPause.nanos() / 4};
      if (const int signal = sigtimedwait(&awaited_signals_, nullptr, &pause); signal == SIGCHLD) {
        reap();
      } else if (signal > 0) {
        forward_signal(signal);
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
      children_[process] = {pid, pid > 0 ? std::nullopt : std::optional(next_restart_time())};
      return;
    }
    // The child gets its own process group, so that it receives Ctrl-C only once, forwarded by the
    // supervisor. A second signal would make the child exit without transferring its leaderships.
    setpgid(0, 0);
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    // Ignore SIGHUP, which would kill the child, until the node installs its handler.
    std::signal(SIGHUP, SIG_IGN);
    sigprocmask(SIG_SETMASK, &original_mask_, nullptr);
    // prctl() makes the kernel kill this child when the supervisor dies. If the supervisor has died
    // before that call, no signal will come, so exit now.
    _exit(getppid() == supervisor ? serve_(config_of_process(machine_config_, process))
                                  : kExitFailed);
  }

  void reap() {
    int status = 0;
    for (pid_t pid = 0; (pid = waitpid(-1, &status, WNOHANG)) > 0;) {
      const auto child = std::ranges::find(children_, pid, &Child::pid);
      if (child != children_.end()) {
        child->pid = 0;
        on_child_exit(static_cast<uint32_t>(child - children_.begin()), status);
      }
    }
  }

  void on_child_exit(uint32_t process, int status) {
    const bool was_killed = WIFSIGNALED(status);
    const int code = was_killed ? kExitFailed : WEXITSTATUS(status);
    if (is_stopping_ || code == kExitStopped) {
      return;
    }
    const uint32_t node = config_of_process(machine_config_, process).node;
    const bool never_ran =
        process == 0 && !was_killed && clock_.now() - started_at_ < kStartupPeriod;
    if (code != kExitFailed || never_ran) {
      log_.error("process", {{"node", node}, {"code", code}, {"what", "all processes stop"}});
      code_ = code;
      return forward_signal(SIGTERM);
    }
    log_.warning("process", {{"node", node},
                             {was_killed ? "signal" : "code", was_killed ? WTERMSIG(status) : code},
                             {"what", "the process has exited, and starts again in a second"}});
    children_[process].start_at = next_restart_time();
  }

  void forward_signal(int signal) {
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

  [[nodiscard]] Instant next_restart_time() const { return clock_.now() + kRestartPause; }

  const Config& machine_config_;
  const Logger& log_;
  const std::function<int(Config)>& serve_;
  const os::Clock clock_;
  const Instant started_at_ = clock_.now();
  std::vector<Child> children_;
  sigset_t awaited_signals_;
  sigset_t original_mask_;
  bool is_stopping_ = false;
  int code_ = kExitStopped;
};

}  // namespace

int supervise(const Config& machine_config, const Logger& log,
              const std::function<int(Config)>& serve) {
  if (const Status status = check_ports(machine_config); !status.ok()) {
    log.error("failed", {{"why", status.message()}});
    return kExitFailed;
  }
  return Supervisor(machine_config, log, serve).run();
}

}  // namespace quorate::server
