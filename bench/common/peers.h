// SPDX-License-Identifier: Apache-2.0
// Peers: servers in processes of their own, ours and those that it is compared with.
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
#include "bench/common/queue_wire.h"
#include "bench/common/report.h"

namespace quorate::bench {

// Relay: distance between nodes on one machine. Each node advertises a port of the relay, which
// delays all bytes by half of the round trip, and by up to a tenth more.
//
// It has no limit of bandwidth and no congestion window, so a real network moves bulk more slowly.

class Relay {
 public:
  explicit Relay(std::chrono::milliseconds round_trip);
  ~Relay();

  // The port of the relay that leads to this port.
  [[nodiscard]] uint16_t port_to(uint16_t target);
  // So many packets of a million come two round trips late, as after a loss.
  void set_late(uint32_t ppm) { late_ppm_ = ppm; }

 private:
  struct Direction {
    int source = -1;
    int target = -1;
    std::deque<std::pair<Time::time_point, std::string>> flying = {};  // an empty one is the end
    bool has_ended = false;                                            // at the source
    bool is_blocked = false;                                           // at the target
  };
  struct Connection {
    Direction there;
    Direction back;
  };

  void run();
  void wait();
  void accept_all();
  void read_from(Direction& direction);
  // False if the connection has ended.
  [[nodiscard]] static bool deliver(Direction& direction);

  const std::chrono::microseconds round_trip_;
  std::atomic<uint32_t> late_ppm_ = 0;
  std::atomic<bool> ends_ = false;
  std::mutex mutex_;                        // guards listeners_
  std::map<uint16_t, Listener> listeners_;  // by the target
  std::list<Connection> connections_;
  Prng prng_{1};
  std::string buffer_ = std::string(1 << 18, '\0');
  std::thread thread_;
};

// A program that runs until the object is destroyed; it also dies with this process.
class Program {
 public:
  // Its output goes to `log`; if that is empty, to the output of this process.
  Program(std::vector<std::string> words, const std::string& log);
  ~Program();
  Program(const Program&) = delete;
  Program& operator=(const Program&) = delete;
  [[nodiscard]] double cpu_seconds() const;
  [[nodiscard]] double resident_mb() const;
  void signal(int number) const;

 private:
  pid_t pid_ = -1;
};

[[nodiscard]] double cpu_seconds_of(pid_t pid);
// The full path, or nothing.
[[nodiscard]] std::string find_program(const std::string& name);
// The program that is measured: the `quorate` beside this one, or else that on the PATH.
[[nodiscard]] std::string quorate_program();
// Standard output; nothing if it failed.
[[nodiscard]] std::string output_of(const std::string& command);
// The first word of the form 1.2.3; "none" if there is none.
[[nodiscard]] std::string version_in(const std::string& text);

// A server, or several that form one cluster.
class Store {
 public:
  explicit Store(uint32_t nodes);
  virtual ~Store() = default;
  // The port of each node, for clients.
  [[nodiscard]] const std::vector<uint16_t>& ports() const { return ports_; }
  // The port at which keys are written without a detour.
  [[nodiscard]] virtual uint16_t leader() const { return ports_.front(); }
  // The sum of all its processes.
  [[nodiscard]] double cpu_seconds() const;
  [[nodiscard]] std::vector<double> cpu_seconds_of_each() const;
  // The memory of the largest of them.
  [[nodiscard]] double resident_mb() const;
  // Waits until its work in the background is done, but only for some seconds.
  void wait_until_idle() const;

 protected:
  std::vector<uint16_t> ports_;
  std::vector<std::unique_ptr<Program>> programs_;
};

// redis-server with appendfsync always.
class RedisStore final : public Store {
 public:
  explicit RedisStore(const std::string& directory);
  // Null if it is not in PATH.
  [[nodiscard]] static std::unique_ptr<RedisStore> start(const std::string& directory);
  [[nodiscard]] static std::string version();
};

// This program's server, with default settings except for the given flags. A node is named by its
// port for Redis clients. The cluster needs time to settle, in which others may be measured: a
// request for a leader waits until it has settled.
class QuorateStore final : public Store {
 public:
  QuorateStore(const Arguments& arguments, const std::string& directory, uint32_t nodes,
               std::vector<std::string> flags = {}, Relay* relay = nullptr);
  ~QuorateStore() override { settled_.wait(); }

  void kill_node(uint16_t port) { programs_[place_of(port)].reset(); }
  // Kills it, and removes its data.
  void lose_node(uint16_t port);
  // Restarts the node and waits until the cluster has settled with it.
  void start_node(uint16_t port) {
    launch_node(port);
    wait_until_stable();
  }
  void launch_node(uint16_t port);
  // Waits until all nodes are ready, and the leaders do not move any more.
  void wait_until_stable() const;
  // A node that pauses is silent, and keeps its connections.
  void pause_node(uint16_t port, bool pauses) const;

  [[nodiscard]] static uint16_t http_of(uint16_t port) { return static_cast<uint16_t>(port + 100); }
  [[nodiscard]] std::vector<uint16_t> http_ports() const;
  // The leader of the default keyspace.
  [[nodiscard]] uint16_t leader() const override;
  // The leader for a name of another service, such as that of a queue.
  [[nodiscard]] uint16_t leader_of_name(const std::string& name) const;
  [[nodiscard]] uint16_t other_than(uint16_t port) const {
    return ports_[(place_of(port) + 1) % ports_.size()];
  }
  // Returns the body of the response to a GET, from any node that runs.
  [[nodiscard]] std::string get(const std::string& path) const;
  [[nodiscard]] double metric(uint16_t port, const std::string& name) const;

 private:
  void wait_until_ready() const;
  void wait_for_balance() const;
  [[nodiscard]] size_t place_of(uint16_t port) const { return port - ports_.front(); }
  [[nodiscard]] std::vector<uint16_t> leaders_by_slot() const;

  const std::string directory_;
  const bool is_smallest_;
  Relay* const relay_;  // between the nodes; null: none
  std::vector<std::string> flags_;
  std::shared_future<void> settled_;
};

// Another message queue, three nodes on this machine.
class Broker : public Store {
 public:
  Broker() : Store(3) {}
  void wait_until_ready(const MakeWire& wire, const char* name) const;
};

// RabbitMQ as the package of the distribution has it.
class RabbitCluster final : public Broker {
 public:
  explicit RabbitCluster(const std::string& directory);
  ~RabbitCluster() override;
  // The folder of its scripts; empty: it is not installed.
  [[nodiscard]] static std::string installed();

 private:
  const std::string epmd_port_;
};

// NATS with JetStream that syncs each message, as RabbitMQ and we do; by default it does not.
class NatsCluster final : public Broker {
 public:
  explicit NatsCluster(const std::string& directory);
};

}  // namespace quorate::bench
