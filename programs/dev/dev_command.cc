// SPDX-License-Identifier: Apache-2.0
// quorate dev: runs a cluster on this machine, in one terminal. Each node is a separate process of
// this binary. All log lines go to one file, and the terminal shows only a banner and later
// problems. A node that is killed or fails is restarted automatically, so that you can watch the
// effects of a crash or a full disk.
#include <fcntl.h>
#include <poll.h>
#include <sys/file.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <charconv>
#include <chrono>
#include <csignal>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <iostream>
#include <optional>
#include <sstream>

#include "base/format.h"
#include "programs/dev/local_nodes.h"
#include "programs/server/commands.h"
#include "programs/system/stop_signal.h"
#include "programs/system/supervisor.h"

namespace quorate::server {
namespace {

constexpr std::string_view kDevHelp =
    R"(quorate dev [--nodes N] [--dir DIR] [--port-offset N] [--fresh] [--verbose]
            [-- --KEY VALUE...]

Runs a cluster of three nodes in this terminal. All users of this host can
use it, other hosts cannot. Ctrl-C stops it; its data stays in DIR for the
next time.

  --nodes N    number of nodes, 1 to 9 (3); cannot be changed later
  --dir DIR    directory for the data (data/dev)
  --port-offset N
               add N to each port, to run a second cluster
  --fresh      delete the data of earlier runs first
  --verbose    print the nodes' whole log, which is also in DIR/dev.log
  --           pass all further flags to each node, as to 'quorate server'

Node N serves HTTP on port 800N and Redis clients on port 700N.
Kill a node with 'kill -9' to see the others continue; it starts again after
two seconds.

  quorate dev --nodes 1
  quorate dev --port-offset 10 --dir /tmp/second       HTTP on 8011 to 8013
  quorate certs node 1 2 3 --dir certs && quorate dev -- --tls-directory certs
)";

struct DevOptions {
  // A count of 0 stands for that of an earlier run in the directory, or else for kDefaultNodeCount.
  LocalNodes nodes = {.count = 0, .directory = "data/dev"};
  bool fresh = false;
  bool verbose = false;
  Args server_arguments;
};

constexpr int kDefaultNodeCount = 3;
constexpr int kNodesMax = 9;
constexpr int kPortOffsetMax = 50'000;

// The signal that stops a node without a leadership transfer. SIGTERM would make each node hand its
// groups to another one first, which is pointless when all nodes are stopping.
constexpr int kStopSignal = SIGUSR1;

constexpr Duration kRestartDelay = Duration::seconds(2);
// The time after which a start that has not finished is reported.
constexpr std::chrono::seconds kSlowStartThreshold(30);

Status read_number(const std::string& flag, const std::string& text, std::pair<int, int> range,
                   int& number) {
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);
  if (error != std::errc() || end != text.data() + text.size() || number < range.first ||
      number > range.second) {
    return Status(Code::kInvalidArgument,
                  str_format("{} must be a number from {} to {}", flag, range.first, range.second));
  }
  return Status::success();
}

Result<DevOptions> parse(const Args& words) {
  DevOptions options;
  for (size_t i = 0; i < words.size(); ++i) {
    const std::string& word = words[i];
    const bool takes_value = word == "--nodes" || word == "--dir" || word == "--port-offset";
    if (takes_value && i + 1 == words.size()) {
      return Status(Code::kInvalidArgument, word + " needs a value");
    }
    if (word == "--nodes") {
      RETURN_IF_ERROR(read_number(word, words[++i], {1, kNodesMax}, options.nodes.count));
    } else if (word == "--port-offset") {
      RETURN_IF_ERROR(
          read_number(word, words[++i], {0, kPortOffsetMax}, options.nodes.port_offset));
    } else if (word == "--dir") {
      options.nodes.directory = words[++i];
    } else if (word == "--fresh") {
      options.fresh = true;
    } else if (word == "--verbose") {
      options.verbose = true;
    } else if (word == "--") {
      options.server_arguments.assign(words.begin() + static_cast<long>(i) + 1, words.end());
      break;
    } else {
      return Status(Code::kInvalidArgument, str_format("no such flag: {}\n{}", word, kDevHelp));
    }
  }
  return options;
}

std::string format_node_count(int nodes) {
  return std::to_string(nodes) + (nodes == 1 ? " node" : " nodes");
}

// Determines the number of nodes. An existing cluster must keep its original number: additional
// nodes would not be members, and fewer may have no majority. The number is read from the file
// "nodes". Counting directories would not work, because the user may delete one to test recovery.
Status resolve_node_count(DevOptions& options) {
  int stored_count = 0;
  if (!options.fresh) {
    std::ifstream(options.nodes.directory + "/nodes") >> stored_count;
  }
  if (stored_count != 0 && options.nodes.count != 0 && options.nodes.count != stored_count) {
    return Status(Code::kInvalidArgument,
                  str_format("{} has a cluster of {}: omit --nodes to keep using it, or delete it "
                             "with --fresh, or choose another --dir",
                             options.nodes.directory, format_node_count(stored_count)));
  }
  if (options.nodes.count == 0) {
    options.nodes.count = stored_count != 0 ? stored_count : kDefaultNodeCount;
  }
  return Status::success();
}

// Deletes the node directories of earlier runs. Fails if a node is still running, which is detected
// by the lock file in its directory. The lock files stay locked during the deletion, so that no
// node can start meanwhile.
Status delete_node_directories(const DevOptions& options) {
  std::vector<int> locks;
  Status lock_status;
  for (int n = 1; n <= kNodesMax && lock_status.ok(); ++n) {
    const std::string name = options.nodes.data_directory(n) + "/lock";
    const int lock = ::open(name.c_str(), O_RDWR | O_CLOEXEC);
    if (lock >= 0) {
      locks.push_back(lock);
      if (::flock(lock, LOCK_EX | LOCK_NB) != 0) {
        lock_status =
            Status(Code::kUnavailable,
                   str_format("a cluster is running in {}: stop it first, or choose another --dir",
                              options.nodes.directory));
      }
    }
  }
  for (int n = 1; n <= kNodesMax && lock_status.ok(); ++n) {
    std::error_code error;
    if (std::filesystem::exists(options.nodes.data_directory(n) + "/lock", error)) {
      std::filesystem::remove_all(options.nodes.data_directory(n), error);
    }
  }
  for (const int lock : locks) {
    ::close(lock);
  }
  return lock_status;
}

Status make_directories(const DevOptions& options) {
  if (options.fresh) {
    RETURN_IF_ERROR(delete_node_directories(options));
  }
  for (int n = 1; n <= options.nodes.count; ++n) {
    std::error_code error;
    std::filesystem::create_directories(options.nodes.data_directory(n), error);
    if (error) {
      return Status(Code::kInternal, str_format("cannot use {}: {}",
                                                options.nodes.data_directory(n), error.message()));
    }
  }
  std::ofstream(options.nodes.directory + "/nodes") << options.nodes.count << "\n";
  return Status::success();
}

Args flags_of(int node, const DevOptions& options) {
  Args flags = options.nodes.server_flags(node);
  flags.append_range(options.server_arguments);
  return flags;
}

// Returns the word that runs `quorate` in a shell in the current directory.
std::string quorate_command() {
  namespace fs = std::filesystem;
  const fs::path program = system::sibling_program("quorate");
  std::error_code error;
  std::istringstream path(system::inherited_environment()["PATH"]);
  for (std::string folder; std::getline(path, folder, ':');) {
    if (fs::equivalent(fs::path(folder) / "quorate", program, error)) {
      return "quorate";
    }
  }
  const fs::path relative = program.lexically_relative(fs::current_path(error));
  std::string word = relative.has_parent_path() ? relative.string() : "./" + relative.string();
  if (relative.empty() || word.starts_with("..")) {
    word = program;
  }
  return !word.contains(' ') ? word : str_format("'{}'", word);
}

// The text that tells the user how to reach the cluster. `config` is that of any node.
class Banner {
 public:
  Banner(const LocalNodes& nodes, const Config& config) : nodes_(nodes), config_(config) {}

  [[nodiscard]] std::string addresses() const {
    const std::string redis = config_.tls() ? "rediss://" : "redis://";
    return str_format("  Redis      {}{}{}\n  Console    {}{}\n  HTTP API   {}/docs\n", redis,
                      loopback_address(nodes_.redis_port(1)), other_ports(&LocalNodes::redis_port),
                      url(1), other_ports(&LocalNodes::http_port), url(1));
  }

  [[nodiscard]] std::string commands() const {
    return str_format(
        "  redis-cli -p {}{} set greeting hello\n  curl {}{}/v1/kv/greeting\n  {} cluster "
        "status{}\n",
        nodes_.redis_port(1), redis_cli_flags(), curl_flags(), url(nodes_.count), quorate_command(),
        quorate_flags());
  }

 private:
  [[nodiscard]] std::string url(int node) const {
    return (config_.tls() ? "https://" : "http://") + loopback_address(nodes_.http_port(node));
  }
  [[nodiscard]] std::string other_ports(int (LocalNodes::*port)(int) const) const {
    if (nodes_.count == 1) {
      return "";
    }
    return str_format("    or any port up to {}", (nodes_.*port)(nodes_.count));
  }
  [[nodiscard]] bool needs_client_certificate() const { return config_.tls_clients == "required"; }
  [[nodiscard]] std::string quorate_flags() const {
    std::string flags;
    if (nodes_.port_offset != 0) {
      flags = " --node " + loopback_address(nodes_.http_port(1));
    }
    if (config_.tls()) {
      flags += " --tls-authority " + config_.tls_authority;
    }
    if (needs_client_certificate()) {
      flags += " --tls-certificate FILE --tls-key FILE";
    }
    return flags + (config_.access_control ? " --token @" + config_.access_root_token_file : "");
  }
  [[nodiscard]] std::string redis_cli_flags() const {
    return (config_.tls() ? " --tls --cacert " + config_.tls_authority : std::string()) +
           (needs_client_certificate() ? " --cert FILE --key FILE" : "") +
           (config_.access_control
                ? str_format(" --no-auth-warning --pass \"{}\"", root_token_shell_expr())
                : "");
  }
  [[nodiscard]] std::string curl_flags() const {
    return (config_.tls() ? str_format("--cacert {} ", config_.tls_authority) : std::string()) +
           (needs_client_certificate() ? "--cert FILE --key FILE " : "") +
           (config_.access_control
                ? str_format("-H \"Authorization: Bearer {}\" ", root_token_shell_expr())
                : "");
  }
  [[nodiscard]] std::string root_token_shell_expr() const {
    return str_format("$(head -1 {})", config_.access_root_token_file);
  }

  const LocalNodes& nodes_;
  const Config& config_;
};

class DevCluster {
 public:
  // `config` is the configuration of one of the nodes. It is used only for settings that all nodes
  // share, such as TLS and access control.
  DevCluster(DevOptions options, Config config)
      : options_(std::move(options)),
        config_(std::move(config)),
        log_(log_path(), std::ios::app),
        nodes_(static_cast<size_t>(options_.nodes.count)),
        processes_(nodes_.size(), [this](size_t slot) { return launch(slot); }) {}

  int run() {
    for (size_t slot = 0; slot < nodes_.size(); ++slot) {
      processes_.schedule_start(slot);
    }
    for (supervise(); processes_.is_active(); supervise()) {
      wait_for_events();
      for (size_t slot = 0; slot < nodes_.size(); ++slot) {
        read_log(slot);
      }
      handle_signals();
      if (!has_shown_banner_ && std::chrono::steady_clock::now() > slow_start_warning_at_) {
        slow_start_warning_at_ = std::chrono::steady_clock::time_point::max();
        print_message("the nodes are not ready yet; the reason is in " + log_path());
      }
    }
    print_message(has_failed_ ? "stopped because a node failed; see " + log_path() : "stopped");
    return has_failed_ ? 1 : 0;
  }

 private:
  struct NodeState {
    system::Descriptor output;  // the read end of its log pipe
    std::string partial_line;
    bool is_ready = false;
    bool was_ready = false;    // was ready at least once, so its configuration is valid
    bool has_stopped = false;  // exited normally (stopped or removed), and is not restarted
  };

  [[nodiscard]] static std::string name_of(size_t slot) { return str_format("node {}", slot + 1); }
  [[nodiscard]] std::string log_path() const { return options_.nodes.directory + "/dev.log"; }

  Result<system::Subprocess> launch(size_t slot) {
    Result<system::Pipe> pipe = system::make_pipe();
    RETURN_IF_ERROR(pipe);
    fcntl(pipe->read.get(), F_SETFL, O_NONBLOCK);
    nodes_[slot].output = std::move(pipe->read);
    // Each node gets its own process group, so that Ctrl-C reaches only this program, which then
    // stops the nodes. If this program dies, they receive the stop signal from the kernel.
    return system::Subprocess::start(server_program(flags_of(static_cast<int>(slot) + 1, options_)),
                                     {.input = system::kDevNull,
                                      .output = pipe->write.get(),
                                      .error_output = pipe->write.get(),
                                      .has_own_process_group = true,
                                      .parent_death_signal = kStopSignal});
  }

  // The timeout lets the caller restart a node on time.
  void wait_for_events() const {
    std::vector<pollfd> descriptors = {{signals_.fd(), POLLIN, 0},
                                       {signals_.child_exit_fd(), POLLIN, 0}};
    for (const NodeState& node : nodes_) {
      descriptors.push_back({node.output.get(), POLLIN, 0});
    }
    poll(descriptors.data(), descriptors.size(), 100);
  }

  void supervise() {
    signals_.clear_child_exits();
    for (const auto& [slot, status] : processes_.poll()) {
      read_log(slot);
      nodes_[slot].is_ready = false;
      if (processes_.is_stopping()) {
        continue;
      }
      if (status.ok()) {
        on_exit(slot, *status);
      } else {
        fail(str_format("cannot start {}: {}", name_of(slot), status.status().message()));
      }
    }
  }

  void on_exit(size_t slot, const system::ExitStatus& status) {
    // A node that fails before it was ever ready is probably misconfigured and is not restarted.
    if (status.signal != 0 || (status.code == kExitFailed && nodes_[slot].was_ready)) {
      const std::string cause =
          status.signal == 0 ? " failed" : str_format(" was killed by signal {}", status.signal);
      print_message(str_format("{}{}; restarting it in two seconds", name_of(slot), cause));
      processes_.schedule_start(slot, kRestartDelay);
    } else if (status.code == kExitStopped) {
      nodes_[slot].has_stopped = true;
      print_message(name_of(slot) + " has exited; the other nodes keep running");
      show_banner_if_ready();
    } else {
      fail(str_format("{} ended with code {}", name_of(slot), status.code));
    }
  }

  void fail(const std::string& reason) {
    print_message(reason + "; stopping the rest");
    if (saw_in_use_error_) {
      print_message("if a cluster is running already, add --port-offset 10 --dir OTHER");
    }
    has_failed_ = true;
    processes_.stop(kStopSignal);
  }

  void handle_signals() {
    if (signals_.drain().empty()) {
      return;
    }
    const bool is_repeated = processes_.is_stopping();
    print_message(is_repeated ? "killing the nodes"
                              : "stopping; press Ctrl-C again to kill the nodes");
    processes_.stop(is_repeated ? SIGKILL : kStopSignal);
  }

  // ---- output -----------------------------------------------------------------------------------

  void read_log(size_t slot) {
    NodeState& node = nodes_[slot];
    std::array<char, 16384> bytes;
    while (node.output.is_open()) {
      const ssize_t count = ::read(node.output.get(), bytes.data(), bytes.size());
      if (count < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
      }
      if (count <= 0) {
        return node.output.close();
      }
      node.partial_line.append(bytes.data(), static_cast<size_t>(count));
      for (size_t end; (end = node.partial_line.find('\n')) != std::string::npos;) {
        on_log_line(slot, std::string_view(node.partial_line).substr(0, end));
        node.partial_line.erase(0, end + 1);
      }
    }
  }

  // A line looks like "2026-01-31T12:00:00.123456Z info  ready node=1", unless it comes from a
  // crash or from a wrong flag.
  void on_log_line(size_t slot, std::string_view line) {
    const std::string prefix = str_format("node{} | ", slot + 1);
    log_ << prefix << line << std::endl;
    const bool has_time = line.size() > 28 && line[10] == 'T' && line[26] == 'Z';
    const std::string_view event = has_time ? line.substr(28) : line;
    if (options_.verbose || !has_time) {
      std::cout << prefix << line << std::endl;
    } else if (is_problem(slot, event)) {
      std::cout << prefix << line.substr(11, 8) << " " << event << std::endl;
    }
    // This matches the errors for both a port and a data directory.
    saw_in_use_error_ |= event.starts_with("error ") && event.contains(" in use");
    if (!event.starts_with("info  ready ")) {
      return;
    }
    if (!std::exchange(nodes_[slot].is_ready, true) && has_shown_banner_) {
      print_message(
          str_format("{} is ready again, as process {}", name_of(slot), processes_.pid(slot)));
    }
    nodes_[slot].was_ready = true;
    show_banner_if_ready();
  }

  // The warnings of a node that starts or stops are expected, except those about the user's flags.
  [[nodiscard]] bool is_problem(size_t slot, std::string_view event) const {
    if (event.starts_with("warn  config ")) {
      return slot == 0 && !nodes_[slot].was_ready;
    }
    return event.starts_with("error ") || (event.starts_with("warn ") && has_shown_banner_ &&
                                           nodes_[slot].is_ready && !processes_.is_stopping());
  }

  void show_banner_if_ready() {
    const auto is_starting = [](const NodeState& node) {
      return !node.is_ready && !node.has_stopped;
    };
    if (has_shown_banner_ || processes_.is_stopping() || std::ranges::any_of(nodes_, is_starting)) {
      return;
    }
    has_shown_banner_ = true;
    print_message(str_format(
        "ready: {}. {}; no other host can reach it.", format_node_count(options_.nodes.count),
        config_.access_control ? "Access requires a user or token of the cluster"
                               : "Any local user can access the cluster"));
    const Banner banner(options_.nodes, config_);
    std::cout << "\n"
              << banner.addresses() << "  Data       " << options_.nodes.directory
              << "\n  Log        " << log_path() << "\n\nTry this in a second terminal:\n"
              << banner.commands();
    if (nodes_.size() >= 3 && processes_.pid(0) != 0) {
      std::cout << "  kill -9 " << processes_.pid(0) << "    # node 1; the others keep serving\n";
    }
    std::cout << "\nCtrl-C stops the cluster.\n" << std::endl;
  }

  void print_message(const std::string& text) const {
    std::cout << (is_terminal_ ? "\033[1mdev: " + text + "\033[0m" : "dev: " + text) << std::endl;
  }

  const DevOptions options_;
  const Config config_;
  const bool is_terminal_ = isatty(STDOUT_FILENO) == 1;
  const system::StopSignal signals_;
  std::ofstream log_;
  std::vector<NodeState> nodes_;
  system::Supervisor processes_;
  std::chrono::steady_clock::time_point slow_start_warning_at_ =
      std::chrono::steady_clock::now() + kSlowStartThreshold;
  bool has_shown_banner_ = false;
  bool has_failed_ = false;
  bool saw_in_use_error_ = false;
};

}  // namespace

int dev_main(const Args& args) {
  if (!args.empty() && (args[0] == "--help" || args[0] == "-h" || args[0] == "help")) {
    std::cout << kDevHelp;
    return 0;
  }
  Result<DevOptions> options = parse(args);
  const Status resolved = options.ok() ? resolve_node_count(*options) : options.status();
  if (!resolved.ok()) {
    std::cerr << "quorate: " << resolved.message() << "\n";
    return 2;
  }
  const Result<ConfigSources> sources = read_config_sources(flags_of(1, *options));
  const Result<Config> config =
      sources.ok() ? load_config(*sources) : Result<Config>(sources.status());
  if (!config.ok()) {
    std::cerr << "quorate: " << config.status().message() << "\n";
    return 2;
  }
  if (const Status created = make_directories(*options); !created.ok()) {
    std::cerr << "quorate: " << created.message() << "\n";
    return 1;
  }
  return DevCluster(std::move(*options), *config).run();
}

}  // namespace quorate::server
