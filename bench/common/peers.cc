// SPDX-License-Identifier: Apache-2.0
#include "bench/common/peers.h"

#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <chrono>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <ctime>
#include <filesystem>
#include <fstream>
#include <numeric>
#include <sstream>
#include <thread>
#include <vector>

#include "base/assert.h"
#include "base/format.h"
#include "base/hash.h"
#include "bench/common/http.h"
#include "bench/common/link.h"
#include "programs/system/descriptor.h"

namespace quorate::bench {

LatencyProxy::LatencyProxy(std::chrono::milliseconds round_trip)
    : round_trip_(round_trip), thread_([this] { run(); }) {}

LatencyProxy::~LatencyProxy() {
  is_stopping_ = true;
  thread_.join();
  for (const auto& [target, listener] : listeners_) {
    close(listener.descriptor);
  }
  for (const Connection& connection : connections_) {
    close(connection.upstream.source);
    close(connection.upstream.target);
  }
}

uint16_t LatencyProxy::proxy_port_for(uint16_t target) {
  const std::lock_guard lock(mutex_);
  if (!listeners_.contains(target)) {
    listeners_.emplace(target, listen_on_free_port(SOCK_NONBLOCK));
  }
  return listeners_.at(target).port;
}

void LatencyProxy::run() {
  while (!is_stopping_) {
    wait();
    accept_all();
    connections_.remove_if([this](Connection& connection) {
      read_from(connection.upstream);
      read_from(connection.downstream);
      if (deliver(connection.upstream) && deliver(connection.downstream)) {
        return false;
      }
      close(connection.upstream.source);
      close(connection.upstream.target);
      return true;
    });
  }
}

// The listeners are not polled, so a new connection may wait for up to 10 ms.
void LatencyProxy::wait() {
  Time::time_point until = Time::now() + std::chrono::milliseconds(10);
  std::vector<pollfd> poll_fds;
  for (const Connection& connection : connections_) {
    for (const ProxyDirection* const direction : {&connection.upstream, &connection.downstream}) {
      if (!direction->has_ended) {
        poll_fds.push_back({direction->source, POLLIN, 0});
      }
      if (direction->is_blocked) {
        poll_fds.push_back({direction->target, POLLOUT, 0});
      } else if (!direction->in_transit.empty()) {
        until = std::min(until, direction->in_transit.front().first);
      }
    }
  }
  const timespec pause{0,
                       std::max<int64_t>(std::chrono::nanoseconds(until - Time::now()).count(), 0)};
  ppoll(poll_fds.data(), poll_fds.size(), &pause, nullptr);
}

void LatencyProxy::accept_all() {
  const std::lock_guard lock(mutex_);
  for (const auto& [port, listener] : listeners_) {
    const int client_fd = accept4(listener.descriptor, nullptr, nullptr, SOCK_CLOEXEC);
    const int server_fd = client_fd < 0 ? -1 : connect_to(port);
    if (server_fd >= 0) {
      const int enable = 1;
      setsockopt(client_fd, IPPROTO_TCP, TCP_NODELAY, &enable, sizeof(enable));
      connections_.push_back({{client_fd, server_fd}, {server_fd, client_fd}});
    } else if (client_fd >= 0) {
      close(client_fd);
    }
  }
}

void LatencyProxy::read_from(ProxyDirection& direction) {
  const ssize_t size = recv(direction.source, buffer_.data(), buffer_.size(), MSG_DONTWAIT);
  if (direction.has_ended || (size < 0 && errno == EAGAIN)) {
    return;
  }
  direction.has_ended = size <= 0;
  const auto delay_per_mille =
      500 + prng_.between(0, 50) + (prng_.bernoulli(delayed_ppm_, 1'000'000) ? 2'000 : 0);
  direction.in_transit.emplace_back(
      Time::now() + round_trip_ * delay_per_mille / 1'000,
      buffer_.substr(0, direction.has_ended ? 0 : static_cast<size_t>(size)));
}

bool LatencyProxy::deliver(ProxyDirection& direction) {
  direction.is_blocked = false;
  while (!direction.in_transit.empty() && direction.in_transit.front().first <= Time::now()) {
    std::string& bytes = direction.in_transit.front().second;
    const ssize_t sent =
        send(direction.target, bytes.data(), bytes.size(), MSG_NOSIGNAL | MSG_DONTWAIT);
    if (bytes.empty() || (sent < 0 && errno != EAGAIN)) {
      return false;
    }
    bytes.erase(0, static_cast<size_t>(std::max<ssize_t>(sent, 0)));
    if (!bytes.empty()) {
      direction.is_blocked = true;
      break;
    }
    direction.in_transit.pop_front();
  }
  return true;
}

namespace {

// Leader balancing starts only after a leader has led for three seconds, and then moves about three
// groups per second and node. A benchmark must wait until balancing has ended. Otherwise the node
// that it connects to could lose its leadership, and the benchmark would measure forwarded
// requests.
constexpr auto kBalanceStartDelay = std::chrono::milliseconds(3'500);
constexpr auto kLeaderPollInterval = std::chrono::milliseconds(250);
constexpr int kStablePolls = 5;
constexpr int kPollsMax = 60;

constexpr int kBrokerNodes = 3;
constexpr auto kBrokerPollInterval = std::chrono::milliseconds(200);
constexpr const char* kRabbitScripts = "/usr/lib/rabbitmq/bin";

std::string rabbit_node_name(int node) { return "bench" + std::to_string(node) + "@localhost"; }

}  // namespace

ChildProcess::ChildProcess(std::vector<std::string> argv, const std::string& log) {
  system::Descriptor log_file;
  system::ProcessOptions options;
  if (!log.empty()) {
    options.has_own_process_group = true;  // it must outlive Ctrl-C, to finish the last requests
    log_file =
        system::Descriptor(open(log.c_str(), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644));
    ASSERT(log_file.is_open(), "cannot open a log file");
    options.output = options.error_output = log_file.get();
  }
  Result<system::Subprocess> process = system::Subprocess::spawn({std::move(argv)}, options);
  ASSERT(process.ok(), "cannot start a process");
  process_ = std::move(*process);
}

double ChildProcess::cpu_seconds() const { return cpu_seconds_of(process_.pid()); }

double ChildProcess::resident_mb() const {
  std::ifstream file("/proc/" + std::to_string(process_.pid()) + "/statm");
  double total = 0;
  double resident = 0;
  file >> total >> resident;
  return resident * static_cast<double>(sysconf(_SC_PAGESIZE)) / (1024.0 * 1024.0);
}

void ChildProcess::signal(int number) const { process_.signal(number); }

double cpu_seconds_of(pid_t pid) {
  clockid_t id;
  timespec time{};
  if (clock_getcpuclockid(pid, &id) != 0 || clock_gettime(id, &time) != 0) {
    return 0;
  }
  return static_cast<double>(time.tv_sec) + static_cast<double>(time.tv_nsec) / 1e9;
}

std::string find_program(const std::string& name) {
  std::string path = shell_output("command -v " + name);
  while (!path.empty() && path.back() == '\n') {
    path.pop_back();
  }
  return path;
}

std::string quorate_program() {
  const std::string sibling_path = system::sibling_program("quorate");
  if (access(sibling_path.c_str(), X_OK) == 0) {
    return sibling_path;
  }
  return find_program("quorate");
}

std::string shell_output(const std::string& command) {
  Result<system::Pipe> pipe = system::make_pipe();
  ASSERT(pipe.ok(), "cannot make a pipe");
  auto shell = system::Subprocess::start({{"sh", "-c", command}}, {.output = pipe->write.get()});
  pipe->write.close();
  std::string text;
  std::array<char, 4096> bytes;
  for (ssize_t size = 0; (size = read(pipe->read.get(), bytes.data(), bytes.size())) > 0;) {
    text.append(bytes.data(), static_cast<size_t>(size));
  }
  return shell.ok() && shell->join().is_success() ? text : std::string();
}

std::string extract_version(const std::string& text) {
  std::istringstream words(text);
  for (std::string word; words >> word;) {
    if (std::ranges::count(word, '.') == 2) {
      return word.substr(word.find_first_not_of("v="));
    }
  }
  return "none";
}

StoreUnderTest::StoreUnderTest(uint32_t nodes) {
  const uint16_t base = reserve_ports();
  for (uint32_t node = 1; node <= nodes; ++node) {
    ports_.push_back(static_cast<uint16_t>(base + node));
  }
}

double StoreUnderTest::cpu_seconds() const {
  const std::vector<double> per_process = cpu_seconds_per_process();
  return std::accumulate(per_process.begin(), per_process.end(), 0.0);
}

std::vector<double> StoreUnderTest::cpu_seconds_per_process() const {
  std::vector<double> per_process;
  for (const std::unique_ptr<ChildProcess>& process : processes_) {
    per_process.push_back(process == nullptr ? 0 : process->cpu_seconds());
  }
  return per_process;
}

double StoreUnderTest::busiest_cpu_seconds(const std::vector<double>& before) const {
  std::vector<double> used = cpu_seconds_per_process();
  std::ranges::transform(used, before, used.begin(), std::minus());
  return std::ranges::max(used);
}

double StoreUnderTest::resident_mb() const {
  double largest = 0;
  for (const std::unique_ptr<ChildProcess>& process : processes_) {
    largest = std::max(largest, process == nullptr ? 0 : process->resident_mb());
  }
  return largest;
}

void StoreUnderTest::wait_until_idle() const {
  constexpr std::chrono::duration<double> kCpuSampleTime(0.03);
  for (int polls = 0; polls < 300; ++polls) {
    const double before = cpu_seconds();
    std::this_thread::sleep_for(kCpuSampleTime);
    if (cpu_seconds() - before < kCpuSampleTime.count() / 5) {
      return;
    }
  }
}

RedisStore::RedisStore(const std::string& directory) : StoreUnderTest(1) {
  std::filesystem::create_directories(directory);
  processes_.push_back(std::make_unique<ChildProcess>(
      Words{find_program("redis-server"), "--port", std::to_string(leader()), "--bind", "127.0.0.1",
            "--dir", directory, "--save", "", "--appendonly", "yes", "--appendfsync", "always"},
      directory + "/log"));
  wait_for("redis-server", [this] { return RedisClient(leader()).try_call({"PING"})[0] == '+'; });
}

std::unique_ptr<RedisStore> RedisStore::start(const std::string& directory) {
  if (find_program("redis-server").empty()) {
    return nullptr;
  }
  return std::make_unique<RedisStore>(directory);
}

std::string RedisStore::version() {
  return extract_version(shell_output("redis-server --version 2>/dev/null"));
}

QuorateStore::QuorateStore(const Arguments& arguments, const std::string& directory, uint32_t nodes,
                           std::vector<std::string> flags, LatencyProxy* proxy)
    : StoreUnderTest(nodes),
      directory_(directory),
      program_(arguments.server_program.empty() ? quorate_program() : arguments.server_program),
      is_smoke_test_(arguments.smoke_test),
      proxy_(proxy),
      flags_(std::move(flags)) {
  if (is_smoke_test_) {
    // A smoke test (--smallest) measures nothing. These flags make it use less CPU time, and keep a
    // busy machine from causing an unwanted election.
    flags_.insert(flags_.end(),
                  {"--storage-segment-bytes", "1MiB", "--consensus-election-timeout-min", "1500ms",
                   "--consensus-election-timeout-max", "2s"});
    if (std::ranges::count(flags_, "--cluster-groups") == 0) {
      flags_.insert(flags_.end(), {"--cluster-groups", "3"});
    }
  }
  // Three replicas keep the results of different cluster sizes comparable.
  if (std::ranges::count(flags_, "--cluster-replication") == 0) {
    flags_.insert(flags_.end(), {"--cluster-replication", std::to_string(std::min(nodes, 3U))});
  }
  if (!arguments.is_quiet) {
    std::printf("  Quorate: nodes %u, replicas of each group %s\n", nodes,
                std::next(std::ranges::find(flags_, "--cluster-replication"))->c_str());
  }
  std::filesystem::create_directories(directory);
  processes_.resize(nodes);
  for (const uint16_t port : ports_) {
    launch_node(port);
  }
  stable_ = std::async(std::launch::async, [this] {
              wait_until_ready();
              wait_for_balance();
            }).share();
}

void QuorateStore::launch_node(uint16_t port) {
  const auto address = [](int number) { return "127.0.0.1:" + std::to_string(number); };
  const auto id_of = [this](uint16_t node) { return std::to_string(index_of(node) + 1); };
  const auto advertised = [&](uint16_t node) {
    const auto peer_port = static_cast<uint16_t>(node + 200);
    return address(proxy_ == nullptr ? peer_port : proxy_->proxy_port_for(peer_port));
  };
  std::string members;
  for (const uint16_t member : ports_) {
    if (!members.empty()) {
      members += ",";
    }
    members += id_of(member) + "=" + advertised(member);
  }
  const std::string node_directory = directory_ + "/" + id_of(port);
  Words argv = {program_,           "server",
                "--node",           id_of(port),
                "--data",           node_directory,
                "--resp-listen",    address(port),
                "--http-listen",    address(http_port_of(port)),
                "--raft-listen",    address(port + 200),
                "--raft-advertise", advertised(port),
                "--cluster-nodes",  members};
  argv.append_range(flags_);
  processes_[index_of(port)] =
      std::make_unique<ChildProcess>(std::move(argv), node_directory + ".log");
}

void QuorateStore::destroy_node(uint16_t port) {
  kill_node(port);
  std::filesystem::remove_all(directory_ + "/" + std::to_string(index_of(port) + 1));
}

// A request may fail while the leadership of its group moves, so this also waits for leader
// balancing to end. A smoke test (--smallest) skips that wait to save time: its clients retry the
// requests that fail after a restart.
void QuorateStore::wait_until_stable() const {
  wait_until_ready();
  if (!is_smoke_test_) {
    wait_for_balance();
  }
}

void QuorateStore::wait_until_ready() const {
  for (const uint16_t port : http_ports()) {
    http_retry({port}, http_request("GET", "/readyz"));
  }
}

// Waits until every node leads a group and the leaders have been unchanged for kStablePolls polls.
// Gives up after kPollsMax polls. Without this wait, a request could fail during a leadership
// transfer and abort the benchmark.
void QuorateStore::wait_for_balance() const {
  if (ports_.size() == 1) {
    std::this_thread::sleep_for(std::chrono::seconds(is_smoke_test_ ? 0 : 1));
    return;
  }
  std::this_thread::sleep_for(kBalanceStartDelay);
  std::vector<uint16_t> leaders = leaders_by_slot();
  for (int stable_polls = 0, polls = 0; stable_polls < kStablePolls && polls < kPollsMax; ++polls) {
    std::this_thread::sleep_for(kLeaderPollInterval);
    std::vector<uint16_t> current_leaders = leaders_by_slot();
    const bool all_lead = std::ranges::all_of(ports_, [&current_leaders](uint16_t port) {
      return std::ranges::count(current_leaders, port) > 0;
    });
    stable_polls = current_leaders == leaders && all_lead ? stable_polls + 1 : 0;
    leaders = std::move(current_leaders);
  }
}

void QuorateStore::pause_node(uint16_t port, bool should_pause) const {
  processes_[index_of(port)]->signal(should_pause ? SIGSTOP : SIGCONT);
}

std::vector<uint16_t> QuorateStore::http_ports() const {
  std::vector<uint16_t> ports = ports_;
  std::ranges::transform(ports, ports.begin(), http_port_of);
  return ports;
}

// The default keyspace is stored entirely in the first data group, which also owns hash slot 0.
uint16_t QuorateStore::leader() const {
  stable_.wait();
  return leaders_by_slot().front();
}

uint16_t QuorateStore::leader_of_name(const std::string& name) const {
  stable_.wait();
  return leaders_by_slot()[slot_of(name)];
}

std::vector<uint16_t> QuorateStore::leaders_by_slot() const {
  constexpr const char* kGroupStatusFormat = "\"slot_begin\":%u,\"slot_end\":%u,\"leader\":%u";
  std::vector<uint16_t> ports;
  wait_for("every group to have a leader", [&] {
    ports.assign(kSlots, 0);
    const std::string status = http_get("/cluster/status");
    for (size_t at = status.find("\"slot_begin\""); at != std::string::npos;
         at = status.find("\"slot_begin\"", at + 1)) {
      unsigned begin = 0;
      unsigned end = 0;
      unsigned node = 0;
      if (std::sscanf(status.substr(at, 80).c_str(), kGroupStatusFormat, &begin, &end, &node) ==
              3 &&
          node > 0) {
        std::fill(ports.begin() + begin, ports.begin() + end, ports_[node - 1]);
      }
    }
    return std::ranges::count(ports, 0) == 0;
  });
  return ports;
}

std::string QuorateStore::http_get(const std::string& path) const {
  return http_retry(http_ports(), http_request("GET", path));
}

double QuorateStore::metric(uint16_t port, const std::string& name) const {
  const std::string metrics_text = http_call(http_port_of(port), http_request("GET", "/metrics"));
  const size_t at = metrics_text.find("\n" + name + " ");
  require(at != std::string::npos, "there is no metric " + name);
  return std::strtod(metrics_text.c_str() + at + name.size() + 2, nullptr);
}

UsageMeter::UsageMeter(const QuorateStore& store)
    : store_(store), sent_bytes_(sent_bytes()), cpu_seconds_(store.cpu_seconds_per_process()) {}

std::vector<NamedValue> UsageMeter::read() const {
  const double seconds = seconds_between(begin_, Time::now());
  const auto highest_rate = [seconds](std::vector<double> now, const std::vector<double>& before) {
    std::ranges::transform(now, before, now.begin(), std::minus());
    return std::ranges::max(now) / seconds;
  };
  return {{"cpu", 100 * highest_rate(store_.cpu_seconds_per_process(), cpu_seconds_), "% of core"},
          {"sent", highest_rate(sent_bytes(), sent_bytes_) / 1e3, "kB/s"},
          {"memory", store_.resident_mb(), "MB"}};
}

std::vector<double> UsageMeter::sent_bytes() const {
  std::vector<double> per_process;
  for (const uint16_t port : store_.ports()) {
    per_process.push_back(store_.metric(port, "quorate_net_sent_bytes_total"));
  }
  return per_process;
}

// ---- message queues -----------------------------------------------------------------------------

void BrokerCluster::wait_until_ready(const QueueProtocolFactory& make_protocol,
                                     const char* name) const {
  for (const uint16_t port : ports_) {
    wait_for(name, [&make_protocol, port] {
      std::this_thread::sleep_for(kBrokerPollInterval);
      const int descriptor = connect_to(port);
      const bool is_ready = descriptor >= 0 && make_protocol()->open(descriptor, {"ready", true});
      close(descriptor);
      return is_ready;
    });
  }
}

std::string RabbitCluster::find_server_script() {
  const std::string server = std::string(kRabbitScripts) + "/rabbitmq-server";
  return std::filesystem::exists(server) ? server : std::string();
}

// The cluster uses its own files and its own epmd (the Erlang name server), so that it does not
// interfere with another RabbitMQ on this machine.
RabbitCluster::RabbitCluster(const std::string& directory)
    : epmd_port_(std::to_string(ports_.front() + 200)) {
  const int port = ports_.front() - 1;
  const std::string home = std::filesystem::absolute(directory).string();
  std::filesystem::create_directories(home);
  const std::string config = home + "/rabbitmq.conf";
  std::ofstream settings(config);
  settings << "cluster_formation.peer_discovery_backend = classic_config\n"
              "log.console = true\nlog.file = false\n";
  for (int node = 1; node <= kBrokerNodes; ++node) {
    settings << "cluster_formation.classic_config.nodes." << node << " = " << rabbit_node_name(node)
             << "\n";
  }
  settings.close();
  for (int node = 1; node <= kBrokerNodes; ++node) {
    const std::string node_directory = home + "/" + std::to_string(node);
    processes_.push_back(std::make_unique<ChildProcess>(
        std::vector<std::string>{
            "/usr/bin/env", "HOME=" + home, "ERL_EPMD_PORT=" + epmd_port_,
            "ERL_EPMD_ADDRESS=127.0.0.1",
            "RUNNING_UNDER_SYSTEMD=1",  // makes the script run as one process that can be killed
            "RABBITMQ_NODENAME=" + rabbit_node_name(node), "RABBITMQ_NODE_IP_ADDRESS=127.0.0.1",
            "RABBITMQ_NODE_PORT=" + std::to_string(port + node),
            "RABBITMQ_DIST_PORT=" + std::to_string(port + 100 + node),
            "RABBITMQ_CONFIG_FILE=" + config, "RABBITMQ_MNESIA_BASE=" + node_directory,
            "RABBITMQ_LOG_BASE=" + node_directory, "RABBITMQ_PID_FILE=" + node_directory + ".pid",
            "RABBITMQ_ENABLED_PLUGINS_FILE=" + home + "/plugins", find_server_script()},
        node_directory + ".log"));
    if (node == 1) {
      std::this_thread::sleep_for(std::chrono::seconds(2));  // let node 1 write the Erlang cookie
    }
  }
}

// epmd outlives the nodes, so it must be stopped separately.
RabbitCluster::~RabbitCluster() {
  processes_.clear();
  (void)shell_output(str_format("ERL_EPMD_PORT={} epmd -kill 2>/dev/null", epmd_port_));
}

NatsCluster::NatsCluster(const std::string& directory) {
  const int port = ports_.front() - 1;
  std::filesystem::create_directories(directory);
  std::string routes;
  for (int node = 1; node <= kBrokerNodes; ++node) {
    routes += (node == 1 ? "\"" : ", \"") +
              ("nats://127.0.0.1:" + std::to_string(port + 100 + node)) + "\"";
  }
  for (int node = 1; node <= kBrokerNodes; ++node) {
    const std::string node_directory = directory + "/n" + std::to_string(node);
    std::ofstream(node_directory + ".conf")
        << "server_name: n" << node << "\nlisten: \"127.0.0.1:" << port + node
        << "\"\njetstream { store_dir: \"" << node_directory << "\", sync_interval: always }\n"
        << "cluster { name: bench, listen: \"127.0.0.1:" << port + 100 + node << "\", routes: ["
        << routes << "] }\n";
    processes_.push_back(std::make_unique<ChildProcess>(
        std::vector<std::string>{find_program("nats-server"), "-c", node_directory + ".conf"},
        node_directory + ".log"));
  }
}

}  // namespace quorate::bench
