// SPDX-License-Identifier: Apache-2.0
// Server processes for benches: Quorate, and the systems that it is compared with.
#pragma once

#include <sys/types.h>

#include <atomic>
#include <chrono>
#include <cstdint>
#include <deque>
#include <future>
#include <list>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

#include "base/prng.h"
#include "bench/common/link.h"
#include "bench/common/queue_protocol.h"
#include "bench/common/report.h"
#include "programs/system/subprocess.h"

namespace quorate::bench {

// Simulates network latency between nodes on one machine. Each node advertises a port of the relay,
// which delays all bytes by half the round-trip time plus up to 10 % jitter.
//
// The relay has no bandwidth limit and no congestion window, so bulk transfers are faster than they
// would be on a real network.
class LatencyProxy {
 public:
  explicit LatencyProxy(std::chrono::milliseconds round_trip);
  ~LatencyProxy();

  // Returns the relay port that forwards to `target`.
  [[nodiscard]] uint16_t proxy_port_for(uint16_t target);
  // Delays `ppm` out of a million packets by two extra round trips, to simulate packet loss and
  // retransmission.
  void set_delayed_ppm(uint32_t ppm) { delayed_ppm_ = ppm; }

 private:
  struct ProxyDirection {
    int source = -1;
    int target = -1;
    // The delayed data, each piece with its delivery time. An empty string marks EOF.
    std::deque<std::pair<Time::time_point, std::string>> in_transit = {};
    bool has_ended = false;   // the source is at EOF
    bool is_blocked = false;  // the target's buffer is full
  };
  struct Connection {
    ProxyDirection upstream;
    ProxyDirection downstream;
  };

  void run();
  void wait();
  void accept_all();
  void read_from(ProxyDirection& direction);
  // Forwards the data whose delay has passed. Returns false if the connection has ended.
  [[nodiscard]] static bool deliver(ProxyDirection& direction);

  const std::chrono::microseconds round_trip_;
  std::atomic<uint32_t> delayed_ppm_ = 0;
  std::atomic<bool> is_stopping_ = false;
  std::mutex mutex_;                                // guards listeners_
  std::map<uint16_t, LoopbackListener> listeners_;  // by target port
  std::list<Connection> connections_;
  Prng prng_{1};
  std::string buffer_ = std::string(1 << 18, '\0');
  std::thread thread_;
};

// A child process. It is killed when this object is destroyed, or when this process dies.
class ChildProcess {
 public:
  // `argv` is the argv. Output is appended to the file `log`, or is not redirected if `log` is "".
  ChildProcess(std::vector<std::string> argv, const std::string& log);
  [[nodiscard]] double cpu_seconds() const;
  [[nodiscard]] double resident_mb() const;
  [[nodiscard]] bool has_exited() const { return process_.poll_exit().has_value(); }
  void signal(int number) const;

 private:
  system::Subprocess process_;
};

[[nodiscard]] double cpu_seconds_of(pid_t pid);
// Returns the full path of a program in PATH, or "".
[[nodiscard]] std::string find_program(const std::string& name);
// Returns the program to measure: the `quorate` next to this executable, or else the one in PATH.
[[nodiscard]] std::string quorate_program();
// Returns the stdout of a shell command, or "" if it fails.
[[nodiscard]] std::string shell_output(const std::string& command);
// Returns the first word of the form 1.2.3, or "none".
[[nodiscard]] std::string extract_version(const std::string& text);

// The processes of one system under test: a single server, or the nodes of a cluster.
class StoreUnderTest {
 public:
  explicit StoreUnderTest(uint32_t nodes);
  virtual ~StoreUnderTest() = default;
  // The client port of each node.
  [[nodiscard]] const std::vector<uint16_t>& ports() const { return ports_; }
  // The port of the node that handles writes without forwarding.
  [[nodiscard]] virtual uint16_t leader() const { return ports_.front(); }
  // Returns the CPU time that all processes have used together.
  [[nodiscard]] double cpu_seconds() const;
  [[nodiscard]] std::vector<double> cpu_seconds_per_process() const;
  // Returns the most CPU time that one process has used since cpu_seconds_per_process() gave
  // `before`.
  [[nodiscard]] double busiest_cpu_seconds(const std::vector<double>& before) const;
  // Returns the resident memory of the largest process, in MiB.
  [[nodiscard]] double resident_mb() const;
  // Waits until the processes use less than a fifth of a core, which means that background work
  // such as a snapshot has finished. Gives up after about nine seconds.
  void wait_until_idle() const;

 protected:
  std::vector<uint16_t> ports_;
  std::vector<std::unique_ptr<ChildProcess>> processes_;
};

// A single redis-server that syncs every write (appendfsync always).
class RedisStore final : public StoreUnderTest {
 public:
  explicit RedisStore(const std::string& directory);
  // Returns null if redis-server is not in PATH.
  [[nodiscard]] static std::unique_ptr<RedisStore> start(const std::string& directory);
  [[nodiscard]] static std::string version();
};

// A Quorate cluster with three replicas and default settings, except for `flags`. Methods identify
// a node by its RESP port. The constructor returns while the cluster is still starting and
// balancing its leaders, so other measurements can run meanwhile. leader() and leader_of_name()
// wait for a stable cluster.
class QuorateStore final : public StoreUnderTest {
 public:
  QuorateStore(const Arguments& arguments, const std::string& directory, uint32_t nodes,
               std::vector<std::string> flags = {}, LatencyProxy* proxy = nullptr);
  ~QuorateStore() override { stable_.wait(); }

  void kill_node(uint16_t port) { processes_[index_of(port)].reset(); }
  // Kills the node and deletes its data.
  void destroy_node(uint16_t port);
  // Restarts a killed node, and waits as wait_until_stable() does.
  void start_node(uint16_t port) {
    launch_node(port);
    wait_until_stable();
  }
  void launch_node(uint16_t port);
  // Waits until all nodes are ready and, except in a smoke test (--smallest), until leader
  // balancing has ended.
  void wait_until_stable() const;
  // Sends SIGSTOP or SIGCONT. A paused node keeps its connections open.
  void pause_node(uint16_t port, bool should_pause) const;

  [[nodiscard]] static uint16_t http_port_of(uint16_t port) {
    return static_cast<uint16_t>(port + 100);
  }
  [[nodiscard]] std::vector<uint16_t> http_ports() const;
  // Returns the RESP port of the node that leads the default keyspace.
  [[nodiscard]] uint16_t leader() const override;
  // Returns the RESP port of the node that leads the group for `name`, which is the name of a
  // queue, a lock domain or a task pool, for example.
  [[nodiscard]] uint16_t leader_of_name(const std::string& name) const;
  [[nodiscard]] uint16_t other_port(uint16_t port) const {
    return ports_[(index_of(port) + 1) % ports_.size()];
  }
  // Returns the body of the response to a GET, from any running node.
  [[nodiscard]] std::string http_get(const std::string& path) const;
  [[nodiscard]] double metric(uint16_t port, const std::string& name) const;

 private:
  void wait_until_ready() const;
  void wait_for_balance() const;
  [[nodiscard]] size_t index_of(uint16_t port) const { return port - ports_.front(); }
  [[nodiscard]] std::vector<uint16_t> leaders_by_slot() const;

  const std::string directory_;
  const std::string program_;
  const bool is_smoke_test_;
  LatencyProxy* const proxy_;  // delays the traffic between the nodes; may be null
  std::vector<std::string> flags_;
  std::shared_future<void> stable_;
};

// Measures the resources that the nodes use after this object is created. All nodes must be
// running.
class UsageMeter {
 public:
  explicit UsageMeter(const QuorateStore& store);
  // Returns the CPU use, the rate of bytes sent to other nodes, and the memory use. Each value is
  // the maximum over all nodes.
  [[nodiscard]] std::vector<NamedValue> read() const;

 private:
  [[nodiscard]] std::vector<double> sent_bytes() const;

  const QuorateStore& store_;
  const std::vector<double> sent_bytes_;
  const std::vector<double> cpu_seconds_;
  const Time::time_point begin_ = Time::now();
};

// A three-node cluster of another message broker on this machine.
class BrokerCluster : public StoreUnderTest {
 public:
  BrokerCluster() : StoreUnderTest(3) {}
  void wait_until_ready(const QueueProtocolFactory& make_protocol, const char* name) const;
};

// RabbitMQ as installed by the distribution's package.
class RabbitCluster final : public BrokerCluster {
 public:
  explicit RabbitCluster(const std::string& directory);
  ~RabbitCluster() override;
  // Returns the path of the server script, or "" if it is not installed.
  [[nodiscard]] static std::string find_server_script();

 private:
  const std::string epmd_port_;
};

// A NATS JetStream cluster. It is configured to sync every message to disk, as RabbitMQ and Quorate
// do; this is not the default in NATS.
class NatsCluster final : public BrokerCluster {
 public:
  explicit NatsCluster(const std::string& directory);
};

}  // namespace quorate::bench
