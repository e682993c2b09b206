// SPDX-License-Identifier: Apache-2.0
// Implements the commands `quorate server` and `quorate config`.
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <csignal>
#include <cstdlib>
#include <iostream>
#include <set>

#include "base/format.h"
#include "node/runtime/crash_loop_guard.h"
#include "os/loop.h"
#include "os/process.h"
#include "programs/cli/table.h"
#include "programs/server/commands.h"
#include "programs/server/join.h"
#include "programs/server/supervisor.h"
#include "programs/system/crash_report.h"
#include "programs/system/files.h"
#include "programs/system/stop_signal.h"
#include "redis/lua/lua.h"
#include "server/access/certificates.h"
#include "server/access/startup_files.h"
#include "server/config/descriptor_budget.h"
#include "server/config/processes.h"
#include "server/config/provisioning_spec.h"
#include "server/node_runtime.h"
#include "server/version.h"

namespace quorate::server {
namespace {

constexpr std::string_view kServerHelp =
    R"(quorate server [--config FILE] [--KEY VALUE]...

Runs one node in the foreground. SIGTERM and SIGINT stop it gracefully; a second
signal stops it at once. To stop all nodes of a cluster together, use SIGUSR1.
A changed certificate, key or CA certificate is loaded within seconds, or at
once after SIGHUP.
Flags override the environment, and the environment overrides the file:

  quorate server --config /etc/quorate.conf
  QUORATE_HTTP_LISTEN=127.0.0.1:8080 quorate server --data /var/lib/quorate
  quorate server --node 1 --raft-listen 10.0.0.1:9001 --tls-directory certs \
    --cluster-nodes '1=10.0.0.1:9001,2=10.0.0.2:9001,3=10.0.0.3:9001'
  quorate server --node 4 --raft-listen 10.0.0.4:9001 --access-trust-network true \
    --cluster-join 10.0.0.1:8001
  quorate server --config /etc/quorate.conf --zone eu-1a --processes 4

Exit codes: 0 stopped; 1 failed, a restart may help (a full disk, a port in
use); 2 wrong settings; 3 refused by its data directory or its cluster, a
restart does not help.

Settings with their defaults ('quorate config show' prints them as a file):

)";

constexpr std::string_view kConfigHelp =
    R"(quorate config COMMAND

  check [FILE] [--KEY VALUE]...  exit code 0 if a server would start with it
  show [FILE] [--KEY VALUE]...   the settings in effect, and where each is from
  keys                           all settings as Markdown tables

'check' reports all errors at once. It also reads the certificates, the root
token and the data directory, and warns of settings that are unsafe. Examples:
  quorate config check /etc/quorate/quorate.conf
  quorate config check --http-listen 127.0.0.1:8080 --data /var/lib/quorate
  quorate config show /etc/quorate/quorate.conf
)";

std::string keys_help() {
  std::string common;
  std::string advanced;
  for (const ConfigKeySpec& key : config_keys()) {
    std::string& text = key.is_advanced() ? advanced : common;
    std::string default_suffix;
    if (!key.default_value.empty()) {
      default_suffix = str_format(" [{}]", key.default_value);
    }
    text += cli::format_help_entry("  " + flag_of(key.name), std::string(key.help) + default_suffix,
                                   28);
  }
  return str_format("{}\nAdvanced settings, which few installations need to change:\n\n{}", common,
                    advanced);
}

bool asks_for_help(const Args& args) {
  return !args.empty() && (args[0] == "--help" || args[0] == "-h" || args[0] == "help");
}

int report_config_error(const std::string& text) {
  std::cerr << "quorate: " << text << "\n";
  return kExitUsage;
}

// A file with the id of this process, which exists for as long as the process runs.
class PidFile {
 public:
  explicit PidFile(std::string path) : path_(std::move(path)) {}
  // A failure must be reported, because a script that waits for the file would otherwise hang.
  [[nodiscard]] Status write() {
    if (path_.empty()) {
      return Status::success();
    }
    const Result<system::File> file = system::create_file(path_);
    RETURN_IF_ERROR(file);
    written_ = true;
    RETURN_IF_ERROR(system::write_file(file->get(), str_format("{}\n", getpid()), path_));
    if (std::fflush(file->get()) != 0) {
      return system::write_error(path_);
    }
    return Status::success();
  }
  ~PidFile() {
    if (written_) {
      unlink(path_.c_str());
    }
  }
  PidFile(const PidFile&) = delete;
  PidFile& operator=(const PidFile&) = delete;

 private:
  const std::string path_;
  bool written_ = false;
};

// Errors that a restart would not fix have their own exit code, so that supervisors do not retry.
int exit_code_of(const Status& status) {
  switch (status.code()) {
    case Code::kCorrupted:
    case Code::kInvalidArgument:
    case Code::kAlreadyExists:
    case Code::kPreconditionFailed: return kExitRefused;
    default: return kExitFailed;
  }
}

// If the server runs as several processes, they share stderr, so each log line names its process.
Logger::Sink make_log_sink(const Config& config) {
  if (config.processes == 1) {
    return standard_error_sink();
  }
  // Capture the node id by reference, because the id may change when the node joins a cluster.
  return [sink = standard_error_sink(), &node = config.node](std::string_view line) {
    sink(str_format("{} process={}\n", line.substr(0, line.size() - 1), node));
  };
}

// Tells the operator which script may have crashed the node, and whose credentials to revoke.
void report_running_scripts() {
  redis::for_each_running_script([](std::string_view hash, std::string_view user) {
    system::write_crash_line({"  running script=", hash, user.empty() ? "" : " user=", user});
  });
}

int run_node(Config config, const std::vector<std::string>& warnings) {
  os::start_background_purging();
  const os::Clock clock;
  const Logger log(clock, config.log_level, make_log_sink(config));
  log.info("start", {{"version", kVersion}, {"node", config.node}, {"pid", getpid()}});
  for (const std::string& warning : warnings) {
    log.warning("config", {{"message", warning}});
  }
  // This check precedes the join, so that the cluster does not gain a node that cannot start.
  if (const Status limit_status = check_descriptor_limit(os::descriptor_limit(), true);
      !limit_status.ok()) {
    log.error("failed", {{"reason", limit_status.message()}});
    return exit_code_of(limit_status);
  }
  if (const Status joined = join_cluster(config, log); !joined.ok()) {
    log.error("failed", {{"reason", str_format("cannot join: {}", joined.to_string())}});
    return exit_code_of(joined);
  }
  Result<std::unique_ptr<NodeRuntime>> opened =
      NodeRuntime::open(config, log, {.stops_on_failure = true, .owns_process = true});
  if (!opened.ok()) {
    log.error("failed", {{"reason", opened.status().message()}});
    return exit_code_of(opened.status());
  }
  NodeRuntime& runtime = **opened;
  PidFile pid(config.pid_file);
  if (const Status written = pid.write(); !written.ok()) {
    log.error("failed", {{"reason", "pid_file: " + written.message()}});
    return 1;
  }
  const os::SignalWatcher signals(
      runtime.loop(), {SIGTERM, SIGINT, SIGUSR1, SIGHUP}, [&](int signal) {
        if (signal == SIGHUP) {  // sent by certificate renewal hooks
          runtime.reload_certificates();
          return;
        }
        runtime.stop(signal == SIGUSR1 ? NodeRuntime::PeerShutdown::kAlsoStopping
                                       : NodeRuntime::PeerShutdown::kKeepRunning);
      });
  // The guard records which log entry was being applied, so that a crash loop can be detected.
  system::set_crash_hooks(
      {.save_state = node::CrashLoopGuard::on_fatal_signal, .describe = report_running_scripts});
  runtime.run();
  if (const Status& failure = runtime.failure(); !failure.ok()) {
    log.error("failed", {{"reason", "the disk failed: " + failure.message()}});
    return kExitFailed;
  }
  return kExitStopped;
}

int run_processes(const Config& machine_config, const std::vector<std::string>& warnings) {
  const os::Clock clock;
  const Logger log(clock, machine_config.log_level, standard_error_sink());
  for (const std::string& warning : warnings) {
    log.warning("config", {{"message", warning}});
  }
  PidFile pid(machine_config.pid_file);
  if (const Status written = pid.write(); !written.ok()) {
    log.error("failed", {{"reason", "pid_file: " + written.message()}});
    return kExitFailed;
  }
  return supervise(machine_config, log,
                   [](Config config) { return run_node(std::move(config), {}); });
}

StartupFiles startup_files_of(const Config& config) {
  StartupFiles files{config.data, config.tls_authority, config.tls_certificate, config.tls_key};
  files.node = NodeId(config.node);
  if (config.access_control) {
    files.root_token_file = config.access_root_token_file;
  }
  return files;
}

// Returns warnings about the settings, about the files that they refer to, and about environment
// variables that have no effect.
std::vector<std::string> collect_warnings(const Config& config, const ConfigSources& sources) {
  std::vector<std::string> warnings = config_warnings(config);
  const std::vector<std::string> variable_warnings =
      environment_warnings(sources.env_variable_names);
  warnings.append_range(variable_warnings);
  constexpr int64_t kCertExpiryWarningDays = 30;
  const Result<int64_t> days = days_left(config.tls_certificate);
  if (config.tls() && days.ok() && *days < kCertExpiryWarningDays) {
    warnings.push_back(
        str_format("the certificate {}{} a new one with 'quorate certs', and copy it to the node",
                   config.tls_certificate,
                   *days < 0 ? " has expired: other nodes and clients refuse it. Create"
                             : str_format(" expires in {} days: create", *days)));
  }
  if (const Status status = check_peers_accept_certificate(startup_files_of(config));
      !status.ok() && days.ok() && *days >= 0) {
    warnings.push_back(status.message());
  }
  // Check that the certificate covers the advertised hosts, because redirects and Sentinel replies
  // send clients there.
  std::set<std::string> hosts;
  for (const std::optional<Address>& address :
       {config.http_advertise, config.resp_advertise, config.sentinel_advertise}) {
    if (config.tls() && address.has_value()) {
      hosts.insert(address->host);
    }
  }
  for (const std::string& host : hosts) {
    if (const Result<bool> is_valid = is_valid_for(config.tls_certificate, host);
        is_valid.ok() && !*is_valid) {
      warnings.push_back(str_format(
          "the certificate {} is not valid for {}, which this node advertises, so clients that "
          "connect to that host refuse it. Create one that names the host with 'quorate certs'",
          config.tls_certificate, host));
    }
  }
  return warnings;
}

}  // namespace

Result<ConfigSources> read_config_sources(Args args) {
  ConfigSources sources;
  sources.environment = [](const std::string& name) -> std::optional<std::string> {
    const char* value = std::getenv(name.c_str());
    if (value == nullptr) {
      return std::nullopt;
    }
    return value;
  };
  for (char** variable = environ; *variable != nullptr; ++variable) {
    const std::string_view entry(*variable);
    sources.env_variable_names.emplace_back(entry.substr(0, entry.find('=')));
  }
  for (size_t i = 0; i < args.size();) {
    if (args[i].starts_with("--config=")) {
      sources.file_name = args[i].substr(9);
      args.erase(args.begin() + static_cast<long>(i));
    } else if (args[i] == "--config" && i + 1 < args.size()) {
      sources.file_name = args[i + 1];
      args.erase(args.begin() + static_cast<long>(i), args.begin() + static_cast<long>(i) + 2);
    } else {
      ++i;
    }
  }
  sources.arguments = std::move(args);
  std::array<char, 256> host_name{};
  if (::gethostname(host_name.data(), host_name.size() - 1) == 0) {
    sources.host_name = host_name.data();
  }
  if (!sources.file_name.empty()) {
    Result<std::string> text = system::read_file(sources.file_name);
    RETURN_IF_ERROR(text);
    sources.file_text = std::move(*text);
  }
  return sources;
}

int server_main(const Args& args) {
  if (asks_for_help(args)) {
    std::cout << kServerHelp << keys_help();
    return 0;
  }
  const Result<ConfigSources> sources = read_config_sources(args);
  if (!sources.ok()) {
    return report_config_error(sources.status().message());
  }
  const Result<Config> config = load_config(*sources);
  if (!config.ok()) {
    return report_config_error(config.status().message());
  }
  if (const Status status = check_process_directories(*config); !status.ok()) {
    return report_config_error(status.message());
  }
  if (const Status status = read_provisioning_spec(*config).status(); !status.ok()) {
    return report_config_error(status.message());
  }
  system::ignore_broken_pipes();
  os::raise_descriptor_limit();
  // Only the owner may access new files, because the log and the snapshots contain all stored data.
  ::umask(S_IRWXG | S_IRWXO);
  const std::vector<std::string> warnings = collect_warnings(*config, *sources);
  if (config->processes > 1) {
    return run_processes(*config, warnings);
  }
  return run_node(*config, warnings);
}

int config_main(const Args& args) {
  if (args.empty() || asks_for_help(args)) {
    (args.empty() ? std::cerr : std::cout) << kConfigHelp;
    return args.empty() ? 2 : 0;
  }
  if (args[0] == "keys") {
    std::cout << config_table();
    return 0;
  }
  if (args[0] != "check" && args[0] != "show") {
    return report_config_error(str_format("no such command: config {}\n{}", args[0], kConfigHelp));
  }
  Args rest(args.begin() + 1, args.end());
  if (!rest.empty() && !rest[0].starts_with("--")) {
    rest.insert(rest.begin(), "--config");
  }
  const Result<ConfigSources> sources = read_config_sources(rest);
  if (!sources.ok()) {
    return report_config_error(sources.status().message());
  }
  const Result<Config> config = load_config(*sources);
  if (!config.ok()) {
    return report_config_error(config.status().message());
  }
  if (args[0] == "check") {
    if (const Status status = check_files(startup_files_of(*config)); !status.ok()) {
      return report_config_error(status.message());
    }
    if (const Status status = read_provisioning_spec(*config).status(); !status.ok()) {
      return report_config_error(status.message());
    }
    for (const std::string& warning : collect_warnings(*config, *sources)) {
      std::cerr << "quorate: warning: " << warning << "\n";
    }
  }
  std::cout << (args[0] == "show" ? show_config(*sources) : "ok\n");
  return 0;
}

}  // namespace quorate::server
