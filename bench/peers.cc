// SPDX-License-Identifier: Apache-2.0
#include "bench/peers.h"

#include <fcntl.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <chrono>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <sstream>
#include <thread>

#include "base/hash.h"
#include "bench/etcd.h"
#include "bench/host.h"
#include "bench/http.h"
#include "bench/link.h"

namespace quorate::bench {
namespace {

constexpr int kReadyTries = 200;
constexpr auto kReadyPause = std::chrono::milliseconds(100);
// Leaders move to where they are preferred once they have led for three seconds, one of a node each
// third of a second. A client that asked before that would be at a node that forwards.
constexpr auto kBalanceBegins = std::chrono::milliseconds(3'500);
constexpr auto kLookPause = std::chrono::milliseconds(250);
constexpr int kLooksAlike = 5;
constexpr int kLooksMax = 60;
// Keys of the load: enough that none is hot, few enough that they fit any cache.
constexpr const char* kKeysOfPeers = "100000";

std::vector<std::string> fields_of(const std::string& line) {
  std::vector<std::string> fields;
  std::istringstream parts(line);
  for (std::string field; std::getline(parts, field, ',');) {
    std::erase(field, '"');
    fields.push_back(field);
  }
  return fields;
}

// "test","rps","avg_latency_ms","min_latency_ms","p50_latency_ms","p95","p99","max"
Measured read_csv(const std::string& output) {
  Measured measured;
  std::istringstream lines(output);
  for (std::string line; std::getline(lines, line);) {
    const std::vector<std::string> fields = fields_of(line);
    if (fields.size() >= 8 && fields[1] != "rps") {
      measured.per_second = std::atof(fields[fields.size() - 7].c_str());
      measured.p50_ms = std::atof(fields[fields.size() - 4].c_str());
      measured.p99_ms = std::atof(fields[fields.size() - 2].c_str());
    }
  }
  return measured;
}

std::string shell_word(const std::string& word) { return "'" + word + "'"; }

std::string cli(uint16_t port, const std::string& words) {
  return output_of("redis-cli -p " + std::to_string(port) + " " + words + " 2>/dev/null");
}

constexpr int kBrokerNodes = 3;
constexpr int kBrokerTries = 900;
constexpr auto kBrokerPause = std::chrono::milliseconds(200);
constexpr const char* kRabbitScripts = "/usr/lib/rabbitmq/bin";

std::string rabbit_node(int node) { return "bench" + std::to_string(node) + "@localhost"; }

}  // namespace

Program::Program(std::vector<std::string> words, const std::string& log) {
  const pid_t parent = getpid();
  pid_ = fork();
  if (pid_ != 0) {
    return;
  }
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  const int output = open(log.c_str(), O_WRONLY | O_CREAT | O_APPEND, 0644);
  if (getppid() != parent || output < 0) {
    _exit(1);
  }
  dup2(output, STDOUT_FILENO);
  dup2(output, STDERR_FILENO);
  std::vector<char*> pointers;
  for (std::string& word : words) {
    pointers.push_back(word.data());
  }
  pointers.push_back(nullptr);
  execv(pointers.front(), pointers.data());
  _exit(127);
}

Program::~Program() {
  if (pid_ > 0) {
    kill(pid_, SIGKILL);
    waitpid(pid_, nullptr, 0);
  }
}

double Program::cpu_seconds() const { return cpu_seconds_of(pid_); }

double Program::resident_mb() const { return resident_mb_of(pid_); }

void Program::signal(int number) const { kill(pid_, number); }

std::string find_program(const std::string& name) {
  std::string path = output_of("command -v " + name);
  while (!path.empty() && path.back() == '\n') {
    path.pop_back();
  }
  return path;
}

std::string quorate_program() {
  std::error_code ignored;
  const std::string beside =
      std::filesystem::read_symlink("/proc/self/exe", ignored).replace_filename("quorate");
  return access(beside.c_str(), X_OK) == 0 ? beside : find_program("quorate");
}

std::string output_of(const std::string& command) {
  FILE* const pipe = popen(command.c_str(), "r");
  if (pipe == nullptr) {
    return {};
  }
  std::string text;
  std::array<char, 4096> bytes;
  while (const size_t size = fread(bytes.data(), 1, bytes.size(), pipe)) {
    text.append(bytes.data(), size);
  }
  return pclose(pipe) == 0 ? text : std::string();
}

double Store::cpu_seconds() const {
  double sum = 0;
  for (const std::unique_ptr<Program>& program : programs_) {
    sum += program == nullptr ? 0 : program->cpu_seconds();
  }
  return sum;
}

double Store::resident_mb() const {
  double greatest = 0;
  for (const std::unique_ptr<Program>& program : programs_) {
    greatest = std::max(greatest, program == nullptr ? 0 : program->resident_mb());
  }
  return greatest;
}

void Store::wait_until_ready(const std::string& name) const {
  for (int tries = 0; tries < kReadyTries; ++tries) {
    if (cli(port_, "set ready yes") == "OK\n") {
      return;
    }
    std::this_thread::sleep_for(kReadyPause);
  }
  std::fprintf(stderr, "bench: %s does not answer on port %u\n", name.c_str(), port_);
  std::_Exit(1);
}

RedisStore::RedisStore(const std::string& directory, uint16_t port) {
  port_ = port;
  std::filesystem::create_directories(directory);
  programs_.push_back(std::make_unique<Program>(
      std::vector<std::string>{find_program("redis-server"), "--port", std::to_string(port),
                               "--bind", "127.0.0.1", "--dir", directory, "--save", "",
                               "--appendonly", "yes", "--appendfsync", "always"},
      directory + "/log"));
  wait_until_ready("redis-server");
}

EtcdStore::EtcdStore(const std::string& directory, uint16_t port) {
  const auto url = [port](int number) {
    return "http://127.0.0.1:" + std::to_string(port + number);
  };
  std::string members;
  for (int n = 1; n <= 3; ++n) {
    members += (n == 1 ? "" : ",") + ("n" + std::to_string(n)) + "=" + url(100 + n);
  }
  std::filesystem::create_directories(directory);
  for (int n = 1; n <= 3; ++n) {
    const std::string name = "n" + std::to_string(n);
    ports_.push_back(static_cast<uint16_t>(port + n));
    programs_.push_back(std::make_unique<Program>(
        std::vector<std::string>{find_program("etcd"), "--name", name, "--data-dir",
                                 directory + "/" + name, "--listen-client-urls", url(n),
                                 "--advertise-client-urls", url(n), "--listen-peer-urls",
                                 url(100 + n), "--initial-advertise-peer-urls", url(100 + n),
                                 "--initial-cluster", members},
        directory + "/" + name + ".log"));
  }
  port_ = ports_.front();
  for (int tries = 0; tries < kReadyTries; ++tries) {
    if (etcd_puts_per_second(ports_, 1, 1) > 0) {
      return;
    }
    std::this_thread::sleep_for(kReadyPause);
  }
  std::fprintf(stderr, "bench: etcd does not answer\n");
}

QuorateStore::QuorateStore(const std::string& directory, uint16_t port, uint32_t nodes,
                           std::vector<std::string> flags)
    : directory_(directory), base_(port), nodes_(nodes), flags_(std::move(flags)) {
  port_ = static_cast<uint16_t>(port + 1);
  std::filesystem::create_directories(directory);
  for (uint32_t n = 1; n <= nodes; ++n) {
    programs_.push_back(program(n));
  }
  settled_ = std::async(std::launch::async, [this] {
               wait_until_ready("quorate server");
               settle();
             }).share();
}

void QuorateStore::settle() const {
  if (nodes_ == 1) {
    std::this_thread::sleep_for(std::chrono::seconds(1));
    return;
  }
  std::this_thread::sleep_for(kBalanceBegins);
  std::vector<uint16_t> leaders = this->leaders();
  for (int same = 0, looks = 0; same < kLooksAlike && looks < kLooksMax; ++looks) {
    std::this_thread::sleep_for(kLookPause);
    std::vector<uint16_t> now = this->leaders();
    same = now == leaders ? same + 1 : 0;
    leaders = std::move(now);
  }
}

std::unique_ptr<Program> QuorateStore::program(uint32_t node) const {
  const auto address = [](uint32_t number) { return "127.0.0.1:" + std::to_string(number); };
  std::string members;
  for (uint32_t n = 1; n <= nodes_; ++n) {
    members += (n == 1 ? "" : ",") + std::to_string(n) + "=" + address(base_ + 200 + n);
  }
  const std::string own = directory_ + "/" + std::to_string(node);
  std::vector<std::string> words = {quorate_program(), "server",
                                    "--node",          std::to_string(node),
                                    "--data",          own,
                                    "--resp-listen",   address(base_ + node),
                                    "--http-listen",   address(base_ + 100 + node),
                                    "--raft-listen",   address(base_ + 200 + node),
                                    "--cluster-nodes", members};
  words.insert(words.end(), flags_.begin(), flags_.end());
  return std::make_unique<Program>(std::move(words), own + ".log");
}

void QuorateStore::launch_node(uint16_t port) {
  const auto at = static_cast<size_t>(port - port_);
  programs_[at] = program(static_cast<uint32_t>(at + 1));
}

void QuorateStore::pause_node(uint16_t port, bool pauses) const {
  programs_[static_cast<size_t>(port - port_)]->signal(pauses ? SIGSTOP : SIGCONT);
}

std::vector<uint16_t> QuorateStore::leaders() const {
  std::vector<uint16_t> ports(kSlots, port_);
  std::istringstream lines(cli(port_, "cluster nodes"));
  for (std::string line; std::getline(lines, line);) {
    std::istringstream words(line);
    std::string word;
    uint32_t port = 0;
    while (words >> word) {
      unsigned first = 0;
      unsigned last = 0;
      unsigned peer = 0;
      if (std::sscanf(word.c_str(), "127.0.0.1:%u@%u", &first, &peer) == 2) {
        port = first;
      } else if (std::sscanf(word.c_str(), "%u-%u", &first, &last) == 2 && word.size() < 12 &&
                 first <= last && last < kSlots) {
        std::fill(ports.begin() + first, ports.begin() + last + 1, static_cast<uint16_t>(port));
      }
    }
  }
  return ports;
}

uint16_t QuorateStore::leader_of(const std::string& key) const {
  return ports_by_slot()[slot_of(key)];
}

uint16_t QuorateStore::leader_of_name(const std::string& name) const {
  wait();
  const std::string status =
      http_ask(static_cast<uint16_t>(port_ + 100), http_request("GET", "/cluster/status"));
  const unsigned slot = slot_of(name);
  constexpr const char* kGroup = "\"slot_begin\":%u,\"slot_end\":%u,\"leader\":%u";
  for (size_t at = status.find("\"slot_begin\""); at != std::string::npos;
       at = status.find("\"slot_begin\"", at + 1)) {
    unsigned begin = 0;
    unsigned end = 0;
    unsigned leader = 0;
    if (std::sscanf(status.c_str() + at, kGroup, &begin, &end, &leader) == 3 && slot >= begin &&
        slot < end) {
      return static_cast<uint16_t>(base_ + leader);
    }
  }
  return port_;
}

// ---- message queues -----------------------------------------------------------------------------

bool Broker::wait_until_ready(const MakeWire& wire, const char* name) const {
  for (int tries = 0; tries < kBrokerTries; ++tries) {
    size_t ready = 0;
    for (const uint16_t port : ports_) {
      const int descriptor = connect_to(port);
      ready += descriptor >= 0 && wire()->open(descriptor, {"ready", true}) ? 1 : 0;
      close(descriptor);
    }
    if (ready == ports_.size()) {
      return true;
    }
    std::this_thread::sleep_for(kBrokerPause);
  }
  std::fprintf(stderr, "bench: %s does not serve\n", name);
  return false;
}

std::string RabbitCluster::installed() {
  const std::string server = std::string(kRabbitScripts) + "/rabbitmq-server";
  return std::filesystem::exists(server) ? server : std::string();
}

// All of its files, and its directory of node names, are of this run alone.
RabbitCluster::RabbitCluster(const std::string& directory, uint16_t port)
    : epmd_port_(std::to_string(port + 90)) {
  const std::string home = std::filesystem::absolute(directory).string();
  std::filesystem::create_directories(home);
  const std::string config = home + "/rabbitmq.conf";
  std::ofstream settings(config);
  settings << "cluster_formation.peer_discovery_backend = classic_config\n"
              "log.console = true\nlog.file = false\n";
  for (int node = 1; node <= kBrokerNodes; ++node) {
    settings << "cluster_formation.classic_config.nodes." << node << " = " << rabbit_node(node)
             << "\n";
  }
  settings.close();
  for (int node = 1; node <= kBrokerNodes; ++node) {
    const std::string own = home + "/" + std::to_string(node);
    ports_.push_back(static_cast<uint16_t>(port + node));
    programs_.push_back(std::make_unique<Program>(
        std::vector<std::string>{
            "/usr/bin/env", "HOME=" + home, "ERL_EPMD_PORT=" + epmd_port_,
            "ERL_EPMD_ADDRESS=127.0.0.1",
            "RUNNING_UNDER_SYSTEMD=1",  // then it is one process, which can be killed
            "RABBITMQ_NODENAME=" + rabbit_node(node), "RABBITMQ_NODE_IP_ADDRESS=127.0.0.1",
            "RABBITMQ_NODE_PORT=" + std::to_string(port + node),
            "RABBITMQ_DIST_PORT=" + std::to_string(port + 10 + node),
            "RABBITMQ_CONFIG_FILE=" + config, "RABBITMQ_MNESIA_BASE=" + own,
            "RABBITMQ_LOG_BASE=" + own, "RABBITMQ_PID_FILE=" + own + ".pid",
            "RABBITMQ_ENABLED_PLUGINS_FILE=" + home + "/plugins", installed()},
        own + ".log"));
    if (node == 1) {
      std::this_thread::sleep_for(std::chrono::seconds(2));  // it writes the cookie of all
    }
  }
}

// The last of its nodes leaves the process that knows their names behind.
RabbitCluster::~RabbitCluster() {
  programs_.clear();
  (void)output_of("ERL_EPMD_PORT=" + epmd_port_ + " epmd -kill 2>/dev/null");
}

NatsCluster::NatsCluster(const std::string& directory, uint16_t port) {
  std::filesystem::create_directories(directory);
  std::string routes;
  for (int node = 1; node <= kBrokerNodes; ++node) {
    routes += (node == 1 ? "\"" : ", \"") +
              ("nats://127.0.0.1:" + std::to_string(port + 10 + node)) + "\"";
  }
  for (int node = 1; node <= kBrokerNodes; ++node) {
    const std::string own = directory + "/n" + std::to_string(node);
    std::ofstream(own + ".conf") << "server_name: n" << node
                                 << "\nlisten: \"127.0.0.1:" << port + node
                                 << "\"\njetstream { store_dir: \"" << own
                                 << "\", sync_interval: always }\n"
                                 << "cluster { name: bench, listen: \"127.0.0.1:"
                                 << port + 10 + node << "\", routes: [" << routes << "] }\n";
    ports_.push_back(static_cast<uint16_t>(port + node));
    programs_.push_back(std::make_unique<Program>(
        std::vector<std::string>{find_program("nats-server"), "-c", own + ".conf"}, own + ".log"));
  }
}

// ---- load ---------------------------------------------------------------------------------------

Measured run_load(const Store& store, uint16_t port, const Load& load) {
  std::string command = "redis-benchmark -d 100 -r " + std::string(kKeysOfPeers) + " -p " +
                        std::to_string(port) + " -c " + std::to_string(load.connections) + " -P " +
                        std::to_string(load.pipeline) + " -n " + std::to_string(load.requests) +
                        " --csv";
  for (const std::string& word : load.words) {
    command += " " + shell_word(word);
  }
  const double before = store.cpu_seconds();
  const std::string output = output_of(command + " 2>/dev/null");
  Measured measured = read_csv(output);
  measured.cpu_us = (store.cpu_seconds() - before) * 1e6 /
                    static_cast<double>(std::max<uint64_t>(load.requests, 1));
  return measured;
}

}  // namespace quorate::bench
