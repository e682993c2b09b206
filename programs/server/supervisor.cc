// SPDX-License-Identifier: Apache-2.0
#include "programs/server/supervisor.h"

#include <csignal>
#include <optional>

#include "base/format.h"
#include "listener/listener.h"
#include "os/clock.h"
#include "programs/server/commands.h"
#include "programs/system/stop_signal.h"
#include "programs/system/supervisor.h"
#include "server/config/processes.h"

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

// Starts the processes of a machine, passes signals on to them, and decides about restarts.
class MachineSupervisor {
 public:
  MachineSupervisor(const Config& machine_config, const Logger& log,
                    const std::function<int(Config)>& serve)
      : machine_config_(machine_config),
        log_(log),
        serve_(serve),
        children_(machine_config.processes, [this](size_t process) { return launch(process); }) {}

  int run() {
    for (size_t process = 0; process < machine_config_.processes; ++process) {
      if (was_removed(config_of(process))) {
        log_removed(process);
      } else {
        children_.schedule_start(process);
      }
    }
    for (poll(); children_.is_active(); poll()) {
      const std::optional<system::ReceivedSignal> received = signals_.wait(kRestartPause / 4);
      if (received.has_value() && received->number == SIGHUP) {
        children_.signal_all(SIGHUP);
      } else if (received.has_value()) {
        children_.stop(received->number);
      }
    }
    return exit_code_;
  }

 private:
  [[nodiscard]] Config config_of(size_t process) const {
    return config_of_process(machine_config_, static_cast<uint32_t>(process));
  }

  [[nodiscard]] Result<system::Subprocess> launch(size_t process) const {
    // In its own process group, the child receives Ctrl-C only once, from this process. A second
    // signal would make it exit without transferring its leaderships. SIGHUP would kill it until
    // the node has installed its handler.
    return system::Subprocess::fork([this, process] { return serve_(config_of(process)); },
                                    {.has_own_process_group = true, .ignored_signals = {SIGHUP}});
  }

  void log_removed(size_t process) const {
    const Config config = config_of(process);
    std::string text = "the node was removed from the cluster, so it is not started";
    if (process != 0) {
      text += str_format("; to run it as a new node, delete {} and restart", config.data);
    }
    log_.info("process", {{"node", config.node}, {"message", text}});
  }

  void poll() {
    for (const auto& [process, status] : children_.poll()) {
      on_exit(process, status.ok() ? *status : system::ExitStatus{.code = kExitFailed});
    }
  }

  void on_exit(size_t process, const system::ExitStatus& status) {
    const bool was_killed = status.signal != 0;
    const int code = was_killed ? kExitFailed : status.code;
    if (children_.is_stopping() || code == kExitStopped) {
      return;
    }
    const uint32_t node = config_of(process).node;
    const bool failed_at_startup =
        process == 0 && !was_killed && clock_.now() - started_at_ < kStartupPeriod;
    if (code != kExitFailed || failed_at_startup) {
      log_.error("process", {{"node", node}, {"code", code}, {"message", "all processes stop"}});
      exit_code_ = code;
      return children_.stop(SIGTERM);
    }
    log_.warning("process", {{"node", node},
                             {was_killed ? "signal" : "code", was_killed ? status.signal : code},
                             {"message", "the process has exited, and starts again in a second"}});
    children_.schedule_start(process, kRestartPause);
  }

  const Config& machine_config_;
  const Logger& log_;
  const std::function<int(Config)>& serve_;
  const os::Clock clock_;
  const Instant started_at_ = clock_.now();
  const system::StopSignal signals_{{SIGTERM, SIGINT, SIGUSR1, SIGHUP}};
  system::Supervisor children_;
  int exit_code_ = kExitStopped;
};

}  // namespace

int supervise(const Config& machine_config, const Logger& log,
              const std::function<int(Config)>& serve) {
  if (const Status status = check_ports(machine_config); !status.ok()) {
    log.error("failed", {{"reason", status.message()}});
    return kExitFailed;
  }
  return MachineSupervisor(machine_config, log, serve).run();
}

}  // namespace quorate::server
