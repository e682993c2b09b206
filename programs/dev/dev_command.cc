// SPDX-License-Identifier: Apache-2.0
// quorate dev: runs a cluster on this machine, in one terminal. Each node is a separate process of
// this binary, and its log lines are printed with its name. A node that is killed or fails is
// restarted automatically, so that you can watch the effects of a crash or a full disk.
#include <fcntl.h>
#include <poll.h>
#include <sys/file.h>
#include <sys/prctl.h>
#include <sys/wait.h>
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

#include "programs/server/commands.h"

namespace quorate::server {
namespace {

using SteadyTime = std::chrono::steady_clock::time_point;

constexpr std::string_view kDevHelp =
    R"(quorate dev [--nodes N] [--dir DIR] [--port-offset N] [--fresh] [--verbose]
            [-- --KEY VALUE...]

Runs a cluster of three nodes in this terminal. All users of this machine can
use it, other machines cannot. Ctrl-C stops it; its data stays in DIR for the
next time.

  --nodes N    number of nodes, 1 to 9 (3); cannot be changed later
  --dir DIR    directory for the data (data/dev)
  --port-offset N
               add N to each port, to run a second cluster
  --fresh      delete the data of earlier runs first
  --verbose    print complete log lines
  --           pass all further flags to each node, as to 'quorate server'

Node N serves HTTP on port 800N and Redis clients on port 700N.
Kill a node with 'kill -9' to see the others continue; it starts again after
two seconds.

  quorate dev --nodes 1
  quorate dev --port-offset 10 --dir /tmp/second       HTTP on 8011 to 8013
  quorate certs node 1 2 3 --dir certs && quorate dev -- --tls-directory certs
)";

struct DevOptions {
  int nodes = 0;  // 0: the number from an earlier run in `directory`, or else kNodes
  int port_offset = 0;
  std::string directory = "data/dev";
  bool fresh = false;
  bool verbose = false;
  Words server_arguments;
};

constexpr int kNodes = 3;
constexpr int kNodesMax = 9;
constexpr int kHttpPort = 8000;
constexpr int kRespPort = 7000;
constexpr int kRaftPort = 9000;
constexpr int kPortOffsetMax = 50'000;

// The signal that stops a node without a leadership transfer. SIGTERM would make each node hand its
// groups to another one first, which is pointless when all nodes are stopping.
constexpr int kStopSignal = SIGUSR1;

struct NodeProcess {
  explicit NodeProcess(int n) : number(n) {}

  int number = 0;
  pid_t pid = 0;
  int output_fd = -1;        // read end of its log pipe
  std::string partial_line;  // an incomplete log line
  bool ready = false;
  bool was_ready = false;   // was ready at least once, so its configuration is valid
  bool has_exited = false;  // exited normally (stopped or removed), and is not restarted
  std::optional<SteadyTime> restart_at;
};

volatile sig_atomic_t interrupts = 0;
void on_interrupt(int) { interrupts = interrupts + 1; }

Status read_number(const std::string& flag, const std::string& text, std::pair<int, int> range,
                   int& number) {
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);
  if (error != std::errc() || end != text.data() + text.size() || number < range.first ||
      number > range.second) {
    return Status(Code::kInvalidArgument, flag + " must be a number from " +
                                              std::to_string(range.first) + " to " +
                                              std::to_string(range.second));
  }
  return Status::success();
}

Result<DevOptions> parse(const Words& words) {
  DevOptions options;
  for (size_t i = 0; i < words.size(); ++i) {
    const std::string& word = words[i];
    const bool takes_value = word == "--nodes" || word == "--dir" || word == "--port-offset";
    if (takes_value && i + 1 == words.size()) {
      return Status(Code::kInvalidArgument, word + " needs a value");
    }
    if (word == "--nodes") {
      RETURN_IF_ERROR(read_number(word, words[++i], {1, kNodesMax}, options.nodes));
    } else if (word == "--port-offset") {
      RETURN_IF_ERROR(read_number(word, words[++i], {0, kPortOffsetMax}, options.port_offset));
    } else if (word == "--dir") {
      options.directory = words[++i];
    } else if (word == "--fresh") {
      options.fresh = true;
    } else if (word == "--verbose") {
      options.verbose = true;
    } else if (word == "--") {
      options.server_arguments.assign(words.begin() + static_cast<long>(i) + 1, words.end());
      break;
    } else {
      return Status(Code::kInvalidArgument, "no such flag: " + word + "\n" + std::string(kDevHelp));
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
    std::ifstream(options.directory + "/nodes") >> stored_count;
  }
  if (stored_count != 0 && options.nodes != 0 && options.nodes != stored_count) {
    return Status(Code::kInvalidArgument, options.directory + " has a cluster of " +
                                              format_node_count(stored_count) +
                                              ": omit --nodes to keep using it, or delete it with "
                                              "--fresh, or choose another --dir");
  }
  if (options.nodes == 0) {
    options.nodes = stored_count != 0 ? stored_count : kNodes;
  }
  return Status::success();
}

std::string directory_of(const DevOptions& options, int node) {
  return options.directory + "/node" + std::to_string(node);
}

// Deletes the node directories of earlier runs. Fails if a node is still running, which is detected
// by the lock file in its directory. The lock files stay locked during the deletion, so that no
// node can start meanwhile.
Status delete_node_directories(const DevOptions& options) {
  std::vector<int> locks;
  Status lock_status;
  for (int n = 1; n <= kNodesMax && lock_status.ok(); ++n) {
    const std::string name = directory_of(options, n) + "/lock";
    const int lock = ::open(name.c_str(), O_RDWR | O_CLOEXEC);
    if (lock >= 0) {
      locks.push_back(lock);
      if (::flock(lock, LOCK_EX | LOCK_NB) != 0) {
        lock_status = Status(Code::kUnavailable, "a cluster is running in " + options.directory +
                                                     ": stop it first, or choose another --dir");
      }
    }
  }
  for (int n = 1; n <= kNodesMax && lock_status.ok(); ++n) {
    std::error_code error;
    if (std::filesystem::exists(directory_of(options, n) + "/lock", error)) {
      std::filesystem::remove_all(directory_of(options, n), error);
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
  for (int n = 1; n <= options.nodes; ++n) {
    std::error_code error;
    std::filesystem::create_directories(directory_of(options, n), error);
    if (error) {
      return Status(Code::kInternal,
                    "cannot use " + directory_of(options, n) + ": " + error.message());
    }
  }
  std::ofstream(options.directory + "/nodes") << options.nodes << "\n";
  return Status::success();
}

Words arguments_of(int number, const DevOptions& options) {
  const auto at = [&options](int base, int n) {
    return "127.0.0.1:" + std::to_string(base + options.port_offset + n);
  };
  std::string nodes;
  for (int n = 1; n <= options.nodes; ++n) {
    if (n != 1) {
      nodes += ",";
    }
    nodes += std::to_string(n) + "=" + at(kRaftPort, n) + ",http=" + at(kHttpPort, n);
  }
  const std::string digit = std::to_string(number);
  Words words = {"quorate",         "server",
                 "--node",          digit,
                 "--data",          directory_of(options, number),
                 "--http-listen",   at(kHttpPort, number),
                 "--resp-listen",   at(kRespPort, number),
                 "--raft-listen",   at(kRaftPort, number),
                 "--cluster-nodes", nodes};
  words.insert(words.end(), options.server_arguments.begin(), options.server_arguments.end());
  return words;
}

class DevCluster {
 public:
  // `config` is the configuration of one of the nodes. It is used only for settings that all nodes
  // share, such as TLS and access control.
  DevCluster(DevOptions options, Config config)
      : options_(std::move(options)), config_(std::move(config)) {
    colours_ = isatty(STDOUT_FILENO) == 1;
    for (int n = 1; n <= options_.nodes; ++n) {
      children_.emplace_back(n);
    }
  }

  int run() {
    for (NodeProcess& child : children_) {
      start(child);
    }
    while (std::any_of(children_.begin(), children_.end(), [](const NodeProcess& child) {
      return child.pid != 0 || child.restart_at.has_value();
    })) {
      poll_output();
      reap();
      if (interrupts > signals_sent_) {
        stop_all();
      }
    }
    std::cout << (failed_ ? "dev: stopped because a node failed\n" : "dev: stopped\n");
    return failed_ ? 1 : 0;
  }

 private:
  void start(NodeProcess& child) {
    std::array<int, 2> pipe_fds{};
    if (pipe2(pipe_fds.data(), O_CLOEXEC) != 0) {
      print_message("cannot make a pipe: " + std::string(std::strerror(errno)));
      failed_ = true;
      return;
    }
    child.restart_at.reset();
    child.ready = false;
    const Words words = arguments_of(child.number, options_);
    child.pid = fork();
    if (child.pid == 0) {
      exec_server(words, pipe_fds[1]);
    }
    if (child.pid < 0) {
      print_message("cannot start a node: " + std::string(std::strerror(errno)));
      child.pid = 0;  // kill(-1) would signal every process of the user
      failed_ = true;
    }
    ::close(pipe_fds[1]);
    child.output_fd = pipe_fds[0];
    fcntl(child.output_fd, F_SETFL, O_NONBLOCK);
  }

  [[noreturn]] static void exec_server(const Words& words, int output_fd) {
    // Each node gets its own process group, so that Ctrl-C reaches only this program, which then
    // stops the nodes. If this program dies, they receive the stop signal from the kernel.
    setpgid(0, 0);
    prctl(PR_SET_PDEATHSIG, kStopSignal);
    dup2(output_fd, STDOUT_FILENO);
    dup2(output_fd, STDERR_FILENO);
    std::vector<char*> argv;
    for (const std::string& word : words) {
      argv.push_back(const_cast<char*>(word.c_str()));
    }
    argv.push_back(nullptr);
    execv("/proc/self/exe", argv.data());
    _exit(127);
  }

  // Waits briefly for log output of the nodes and prints it. The timeout is short, so that the
  // caller notices signals and exited nodes promptly.
  void poll_output() {
    std::vector<pollfd> poll_fds;
    for (const NodeProcess& child : children_) {
      if (child.output_fd >= 0) {
        poll_fds.push_back({child.output_fd, POLLIN, 0});
      }
    }
    // A node's pipe closes just before its process exits, so nothing wakes poll() for the exit
    // itself. Use a shorter timeout while the nodes are stopping.
    const bool stopping = signals_sent_ > 0;
    poll(poll_fds.data(), poll_fds.size(), stopping ? 5 : 100);
    for (NodeProcess& child : children_) {
      read_lines(child);
    }
  }

  void read_lines(NodeProcess& child) {
    std::array<char, 16384> bytes;
    while (child.output_fd >= 0) {
      const ssize_t n = ::read(child.output_fd, bytes.data(), bytes.size());
      if (n < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
      }
      if (n <= 0) {
        ::close(child.output_fd);
        child.output_fd = -1;
        return;
      }
      child.partial_line.append(bytes.data(), static_cast<size_t>(n));
      for (size_t end; (end = child.partial_line.find('\n')) != std::string::npos;) {
        print_log_line(child, std::string_view(child.partial_line).substr(0, end));
        child.partial_line.erase(0, end + 1);
      }
    }
  }

  // Prints a log line with the node's name and a shortened time, and watches for "ready". Example:
  // "2026-01-31T12:00:00.123456Z info  ready node=1" -> "node1 | 12:00:00.123 info  ready node=1"
  void print_log_line(NodeProcess& child, std::string_view line) {
    static constexpr std::string_view kColours[] = {"\033[36m", "\033[32m", "\033[33m",
                                                    "\033[35m", "\033[34m", "\033[96m",
                                                    "\033[92m", "\033[93m", "\033[95m"};
    const bool has_timestamp = line.size() > 28 && line[10] == 'T' && line[26] == 'Z';
    std::string text(options_.verbose || !has_timestamp ? line : line.substr(28));
    if (has_timestamp && !options_.verbose) {
      text.insert(0, std::string(line.substr(11, 12)) + " ");
    }
    const std::string name = "node" + std::to_string(child.number);
    if (colours_) {
      const bool is_warning_or_error =
          text.find(" warn ") != std::string::npos || text.find(" error ") != std::string::npos;
      std::cout << kColours[child.number - 1] << name << " |\033[0m "
                << (is_warning_or_error ? "\033[1m" + text + "\033[0m" : text) << "\n";
    } else {
      std::cout << name << " | " << text << "\n";
    }
    std::cout.flush();
    port_taken_ |= line.find(std::strerror(EADDRINUSE)) != std::string_view::npos;
    if (line.find(" info  ready ") != std::string_view::npos) {
      child.ready = child.was_ready = true;
      print_banner();
    }
  }

  void reap() {
    int status = 0;
    for (pid_t pid; (pid = waitpid(-1, &status, WNOHANG)) > 0;) {
      const auto child = std::find_if(children_.begin(), children_.end(),
                                      [pid](const NodeProcess& each) { return each.pid == pid; });
      if (child != children_.end()) {
        child->pid = 0;
        read_lines(*child);
        on_child_exit(*child, status);
      }
    }
    for (NodeProcess& child : children_) {
      if (child.restart_at && std::chrono::steady_clock::now() >= *child.restart_at) {
        start(child);
      }
    }
  }

  void on_child_exit(NodeProcess& child, int status) {
    const std::string name = "node " + std::to_string(child.number);
    if (signals_sent_ > 0) {
      return;
    }
    const bool failed = WIFEXITED(status) && WEXITSTATUS(status) == kExitFailed;
    // A node that fails before it was ever ready is probably misconfigured and is not restarted.
    if (WIFSIGNALED(status) || (failed && child.was_ready)) {
      print_message(
          name +
          (failed ? " failed" : " was killed by signal " + std::to_string(WTERMSIG(status))) +
          "; restarting it in two seconds");
      child.restart_at = std::chrono::steady_clock::now() + std::chrono::seconds(2);
      return;
    }
    if (WEXITSTATUS(status) == kExitStopped) {
      child.has_exited = true;
      print_message(name + " has exited; the other nodes keep running");
      return;
    }
    print_message(name + " ended with code " + std::to_string(WEXITSTATUS(status)) +
                  "; stopping the rest");
    if (port_taken_) {
      print_message("if another cluster uses these ports, add --port-offset 10 --dir OTHER");
    }
    failed_ = true;
    interrupts = interrupts + 1;
  }

  void stop_all() {
    signals_sent_ = interrupts;
    for (NodeProcess& child : children_) {
      child.restart_at.reset();
      if (child.pid != 0) {
        kill(child.pid, signals_sent_ > 1 && !failed_ ? SIGKILL : kStopSignal);
      }
    }
    if (signals_sent_ > 1 && !failed_) {
      print_message("killing the nodes");
    } else {
      print_message("stopping; press ctrl-C again to kill the nodes");
    }
  }

  void print_message(const std::string& text) {
    std::cout << (colours_ ? "\033[1mdev: " + text + "\033[0m\n" : "dev: " + text + "\n");
    std::cout.flush();
  }

  void print_banner() {
    const bool all_ready =
        std::all_of(children_.begin(), children_.end(),
                    [](const NodeProcess& child) { return child.ready || child.has_exited; });
    if (!all_ready || banner_printed_) {
      return;
    }
    banner_printed_ = true;
    print_message("ready: " + format_node_count(options_.nodes) + ". " +
                  (config_.access_control ? "Access requires a user or token of the cluster"
                                          : "Any local user can access the cluster") +
                  "; no other machine can reach it.");
    const std::string http_port = port(kHttpPort, 1);
    const std::string url =
        (config_.tls() ? "https://127.0.0.1:" : "http://127.0.0.1:") + http_port;
    std::cout << "\n  console     " << url << "\n  HTTP        " << url << "/docs"
              << ports(kHttpPort) << "\n  Redis       redis-cli -p " << port(kRespPort, 1)
              << redis_cli_flags() << ports(kRespPort) << "\n  status      quorate cluster status"
              << quorate_cli_flags() << "\n  write       quorate kv put greeting hello"
              << quorate_cli_flags() << "\n  read        quorate kv get greeting"
              << quorate_cli_flags() << "\n  by hand     curl " << curl_flags()
              << "-X PUT -d hello " << url << "/v1/kv/greeting"
              << "\n  data        " << options_.directory << "\n  stop        ctrl-C\n\n";
    std::cout.flush();
  }

  // ---- commands and addresses for the user ------------------------------------------------------

  [[nodiscard]] std::string port(int base, int number) const {
    return std::to_string(base + options_.port_offset + number);
  }
  [[nodiscard]] std::string ports(int base) const {
    const std::string last = std::to_string(options_.nodes);
    if (options_.nodes == 1) {
      return "";
    }
    return "  (nodes 1-" + last + ": ports " + port(base, 1) + "-" + port(base, options_.nodes) +
           ")";
  }
  [[nodiscard]] bool needs_client_certificate() const { return config_.tls_clients == "required"; }
  [[nodiscard]] std::string quorate_cli_flags() const {
    std::string flags;
    if (options_.port_offset != 0) {
      flags = " --node 127.0.0.1:" + port(kHttpPort, 1);
    }
    if (config_.tls()) {
      flags += " --tls-authority " + config_.tls_authority;
    }
    if (needs_client_certificate()) {
      flags += " --tls-certificate FILE --tls-key FILE";
    }
    return flags + (config_.access_control ? " --token @FILE" : "");
  }
  [[nodiscard]] std::string redis_cli_flags() const {
    return (config_.tls() ? " --tls --cacert " + config_.tls_authority : std::string()) +
           (needs_client_certificate() ? " --cert FILE --key FILE" : "");
  }
  [[nodiscard]] std::string curl_flags() const {
    return (config_.tls() ? "--cacert " + config_.tls_authority + " " : std::string()) +
           (needs_client_certificate() ? "--cert FILE --key FILE " : "") +
           (config_.access_control ? "-H 'Authorization: Bearer TOKEN' " : "");
  }

  const DevOptions options_;
  const Config config_;
  std::vector<NodeProcess> children_;
  int signals_sent_ = 0;
  bool colours_ = false;
  bool banner_printed_ = false;
  bool failed_ = false;
  bool port_taken_ = false;
};

}  // namespace

int dev_main(const Words& words) {
  if (!words.empty() && (words[0] == "--help" || words[0] == "-h" || words[0] == "help")) {
    std::cout << kDevHelp;
    return 0;
  }
  Result<DevOptions> options = parse(words);
  const Status resolved = options.ok() ? resolve_node_count(*options) : options.status();
  if (!resolved.ok()) {
    std::cerr << "quorate: " << resolved.message() << "\n";
    return 2;
  }
  Words first_node_arguments = arguments_of(1, *options);
  first_node_arguments.erase(first_node_arguments.begin(), first_node_arguments.begin() + 2);
  const Result<ConfigSources> sources = read_config_sources(std::move(first_node_arguments));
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
  struct sigaction action {};
  action.sa_handler = on_interrupt;
  sigaction(SIGINT, &action, nullptr);
  sigaction(SIGTERM, &action, nullptr);
  return DevCluster(std::move(*options), *config).run();
}

}  // namespace quorate::server
