// SPDX-License-Identifier: Apache-2.0
// Peers: servers in processes of their own, ours and those that it is compared with; and
// redis-benchmark as the load on those that speak the protocol of Redis.
#pragma once

#include <sys/types.h>

#include <cstdint>
#include <future>
#include <memory>
#include <string>
#include <vector>

#include "bench/queue_wire.h"

namespace quorate::bench {

// A program that runs until the object is destroyed; it also dies with this process.
class Program {
 public:
  // Its output goes to `log`.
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

// The full path, or nothing.
[[nodiscard]] std::string find_program(const std::string& name);
// The program that is measured: the `quorate` beside this one, or else that on the PATH.
[[nodiscard]] std::string quorate_program();
// Standard output; nothing if it failed.
[[nodiscard]] std::string output_of(const std::string& command);

// A server, or several that form one cluster. If it needs time to settle, others are measured
// meanwhile: a request for its port waits until it has settled.
class Store {
 public:
  virtual ~Store() = default;
  [[nodiscard]] uint16_t port() const {
    wait();
    return port_;
  }
  // The sum of all its processes.
  [[nodiscard]] double cpu_seconds() const;
  // The memory of the largest of them.
  [[nodiscard]] double resident_mb() const;

 protected:
  // Waits until it answers PING and accepts a write; ends the process if it does not.
  void wait_until_ready(const std::string& name) const;
  void wait() const {
    if (settled_.valid()) {
      settled_.wait();
    }
  }

  uint16_t port_ = 0;
  std::vector<std::unique_ptr<Program>> programs_;
  std::shared_future<void> settled_;  // who sets it waits for it before it ends
};

// redis-server with appendfsync always.
class RedisStore final : public Store {
 public:
  RedisStore(const std::string& directory, uint16_t port);
};

// Three nodes, each with its default settings.
class EtcdStore final : public Store {
 public:
  EtcdStore(const std::string& directory, uint16_t port);
  // The ports for clients.
  [[nodiscard]] const std::vector<uint16_t>& ports() const { return ports_; }

 private:
  std::vector<uint16_t> ports_;
};

// This program's server, with default settings except for the given flags.
class QuorateStore final : public Store {
 public:
  QuorateStore(const std::string& directory, uint16_t port, uint32_t nodes,
               std::vector<std::string> flags = {});
  ~QuorateStore() override { wait(); }
  // The port of the node that leads each slot.
  [[nodiscard]] std::vector<uint16_t> ports_by_slot() const {
    wait();
    return leaders();
  }
  // The port of the node that leads a key's slot.
  [[nodiscard]] uint16_t leader_of(const std::string& key) const;
  // The same for a name of another service, which can live in another group than the key.
  [[nodiscard]] uint16_t leader_of_name(const std::string& name) const;
  // The node that serves Redis clients there.
  void kill_node(uint16_t port) { programs_[static_cast<size_t>(port - port_)].reset(); }
  // Restarts the node and waits until the cluster has settled with it.
  void start_node(uint16_t port) {
    launch_node(port);
    wait_settled();
  }
  void launch_node(uint16_t port);
  // Waits until the leaders do not move any more.
  void wait_settled() const { settle(); }
  // A node that pauses is silent, and keeps its connections.
  void pause_node(uint16_t port, bool pauses) const;

 private:
  [[nodiscard]] std::unique_ptr<Program> program(uint32_t node) const;
  void settle() const;
  [[nodiscard]] std::vector<uint16_t> leaders() const;

  const std::string directory_;
  const uint16_t base_;
  const uint32_t nodes_;
  const std::vector<std::string> flags_;
};

// Another message queue, three nodes on this machine.
class Broker {
 public:
  virtual ~Broker() = default;
  // The ports for clients.
  [[nodiscard]] const std::vector<uint16_t>& ports() const { return ports_; }
  // False, with a word on standard error, if it does not serve in time.
  [[nodiscard]] bool wait_until_ready(const MakeWire& wire, const char* name) const;

 protected:
  std::vector<uint16_t> ports_;
  std::vector<std::unique_ptr<Program>> programs_;
};

// RabbitMQ as the package of the distribution has it.
class RabbitCluster final : public Broker {
 public:
  RabbitCluster(const std::string& directory, uint16_t port);
  ~RabbitCluster() override;
  // The folder of its scripts; empty: it is not installed.
  [[nodiscard]] static std::string installed();

 private:
  const std::string epmd_port_;
};

// NATS with JetStream that syncs each message, as RabbitMQ and we do; by default it does not.
class NatsCluster final : public Broker {
 public:
  NatsCluster(const std::string& directory, uint16_t port);
};

struct Load {
  uint32_t connections = 50;
  uint32_t pipeline = 1;
  uint64_t requests = 0;
  std::vector<std::string> words;  // "-t", "set", or a command
};

struct Measured {
  double per_second = 0;
  double p50_ms = 0;
  double p99_ms = 0;
  double cpu_us = 0;  // of the servers, per request
  [[nodiscard]] bool ok() const { return per_second > 0; }
};

[[nodiscard]] Measured run_load(const Store& store, uint16_t port, const Load& load);

}  // namespace quorate::bench
