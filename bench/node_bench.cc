// SPDX-License-Identifier: Apache-2.0
// Measures the processor time of a replicated command without the kernel: three nodes in one
// thread, with frames, disks and time in memory. The work is the same in each run, so that
// callgrind can count it:
//
//   quorate-node-bench [GROUPS [CLIENTS [ROUNDS [MICROS]]]]
//   valgrind --tool=callgrind --collect-atstart=no --toggle-collect='*measured*' quorate-node-bench
//
// A closed loop: each client has one put under way, to a group of its own if there are as many.
// Virtual time goes on by MICROS each time that all three nodes have had a turn.
#include <algorithm>
#include <array>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <deque>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/prng.h"
#include "meta/state.h"
#include "node/node.h"
#include "service/kv/commands.h"
#include "service/kv/state.h"

namespace quorate::bench {
namespace {

Instant g_now = Instant::from_nanos(1'000'000'000);

class FixedClock final : public env::Clock {
 public:
  [[nodiscard]] Instant now() const override { return g_now; }
  [[nodiscard]] Stamp wall() const override { return Stamp::from_micros(g_now.nanos() / 1000); }
};

// Timers, and what has to run on a node's loop.
class Queue final : public env::Timer {
 public:
  env::TimerId start(Instant when, Callback callback) override {
    timers_.emplace(std::pair(when, ++number_), std::move(callback));
    return static_cast<env::TimerId>(number_);
  }
  void cancel(env::TimerId id) override {
    std::erase_if(timers_, [&](const auto& timer) {
      return timer.first.second == static_cast<uint64_t>(id);
    });
  }
  void defer(Callback callback) override { deferred_.push_back(std::move(callback)); }
  void post(Callback callback) override { posted_.push_back(std::move(callback)); }

  // One turn: handles the input, then due timers, and then the deferred callbacks.
  void run() {
    std::vector<Callback> posted;
    posted.swap(posted_);
    for (Callback& callback : posted) {
      callback();
    }
    while (!timers_.empty() && timers_.begin()->first.first <= g_now) {
      Callback callback = std::move(timers_.begin()->second);
      timers_.erase(timers_.begin());
      callback();
    }
    std::vector<Callback> deferred;
    deferred.swap(deferred_);
    for (Callback& callback : deferred) {
      callback();
    }
  }

 private:
  std::map<std::pair<Instant, uint64_t>, Callback> timers_;
  std::vector<Callback> deferred_;
  std::vector<Callback> posted_;
  uint64_t number_ = 0;
};

class MemoryFile final : public env::File {
 public:
  MemoryFile(std::shared_ptr<std::string> bytes, Queue& queue)
      : bytes_(std::move(bytes)), queue_(queue) {}
  Result<uint64_t> size() override { return bytes_->size(); }
  Result<size_t> read(uint64_t offset, std::span<char> out) override {
    const size_t at = std::min<size_t>(offset, bytes_->size());
    return bytes_->copy(out.data(), out.size(), at);
  }
  void write(uint64_t offset, std::vector<std::string_view> pieces, env::Sync,
             WriteDone done) override {
    for (const std::string_view piece : pieces) {
      put(offset, piece);
      offset += piece.size();
    }
    queue_.post([done = std::move(done)]() mutable { done(Status::success()); });
  }
  void zero(uint64_t, size_t, env::Sync, WriteDone done) override {
    queue_.post([done = std::move(done)]() mutable { done(Status::success()); });
  }
  Status write_now(uint64_t offset, std::string_view bytes) override {
    put(offset, bytes);
    return Status::success();
  }
  Status sync_now() override { return Status::success(); }
  Status truncate(uint64_t size) override {
    bytes_->resize(size);
    return Status::success();
  }

 private:
  void put(uint64_t offset, std::string_view bytes) {
    if (bytes_->size() < offset + bytes.size()) {
      bytes_->resize(offset + bytes.size());
    }
    bytes.copy(bytes_->data() + offset, bytes.size());
  }

  std::shared_ptr<std::string> bytes_;
  Queue& queue_;
};

class MemoryDisk final : public env::Disk {
 public:
  explicit MemoryDisk(Queue& queue) : queue_(queue) {}
  Status make_directory(const std::string&) override { return Status::success(); }
  Result<std::vector<std::string>> list(const std::string& path) override {
    std::vector<std::string> names;
    for (const auto& [name, bytes] : files_) {
      if (name.starts_with(path + "/")) {
        names.push_back(name.substr(path.size() + 1));
      }
    }
    return names;
  }
  Result<std::unique_ptr<env::File>> open(const std::string& path, env::OpenMode mode) override {
    std::shared_ptr<std::string>& bytes = files_[path];
    if (bytes == nullptr) {
      if (mode != env::OpenMode::kCreate) {
        files_.erase(path);
        return Status(Code::kNotFound, "no such file");
      }
      bytes = std::make_shared<std::string>();
    }
    return std::unique_ptr<env::File>(std::make_unique<MemoryFile>(bytes, queue_));
  }
  Status rename(const std::string& source, const std::string& target) override {
    files_[target] = files_[source];
    files_.erase(source);
    return Status::success();
  }
  Status remove(const std::string& path) override {
    files_.erase(path);
    return Status::success();
  }
  Status sync_directory(const std::string&) override { return Status::success(); }
  void rename_durably(const std::string& source, const std::string& target,
                      RenameDone done) override {
    (void)rename(source, target);
    queue_.post([done = std::move(done)]() mutable { done(Status::success()); });
  }

 private:
  Queue& queue_;
  std::map<std::string, std::shared_ptr<std::string>> files_;
};

class Machine;
using Machines = std::vector<std::unique_ptr<Machine>>;

class MemoryNet final : public env::Net {
 public:
  MemoryNet(NodeId self, Machines& machines) : self_(self), machines_(machines) {}
  void set_handler(env::NetHandler* handler) override { handler_ = handler; }
  void set_peer(NodeId, const std::string&) override {}
  void remove_peer(NodeId) override {}
  bool send(NodeId peer, std::string frame) override;
  [[nodiscard]] size_t queued_bytes(NodeId) const override { return 0; }
  void deliver() {
    std::vector<std::pair<NodeId, std::string>> frames;
    frames.swap(arrived_);
    for (const auto& [from, frame] : frames) {
      ++frames_;
      bytes_ += frame.size();
      handler_->on_frame(from, frame);
    }
  }
  [[nodiscard]] uint64_t bytes() const { return bytes_; }

 private:
  const NodeId self_;
  Machines& machines_;
  env::NetHandler* handler_ = nullptr;
  std::vector<std::pair<NodeId, std::string>> arrived_;
  uint64_t frames_ = 0;
  uint64_t bytes_ = 0;
};

class Machine {
 public:
  Machine(uint32_t id, uint32_t groups, Machines& machines)
      : disk(queue), net(NodeId(id), machines) {
    registry.add(service::ServiceId::kKv, [] { return service::host<service::kv::State>(); });
    registry.add(service::ServiceId::kMeta, [] { return service::host<service::meta::State>(); });
    node::Options options;
    options.id = NodeId(id);
    for (uint32_t n = 1; n <= 3; ++n) {
      options.initial.push_back({NodeId(n), "node" + std::to_string(n), "", ""});
    }
    options.groups = groups;
    options.raft.priority = id == 1 ? 10 : 0;
    options.seed = id;
    Result<std::unique_ptr<node::Node>> opened =
        node::Node::open({clock, queue, disk, net, registry}, options);
    if (!opened.ok()) {
      std::fprintf(stderr, "%s\n", opened.status().to_string().c_str());
      std::exit(1);
    }
    node = std::move(opened).value();
    net.set_handler(node.get());
  }
  void turn() {
    const auto begun = std::chrono::steady_clock::now();
    net.deliver();
    queue.run();
    busy += std::chrono::steady_clock::now() - begun;
  }

  FixedClock clock;
  Queue queue;
  MemoryDisk disk;
  MemoryNet net;
  service::Registry registry;
  std::unique_ptr<node::Node> node;
  std::chrono::steady_clock::duration busy{};
};

bool MemoryNet::send(NodeId peer, std::string frame) {
  machines_[peer.value() - 1]->net.arrived_.emplace_back(self_, std::move(frame));
  return true;
}

class Bench {
 public:
  Bench(uint32_t groups, uint32_t clients, Duration step)
      : groups_(groups), clients_(clients), step_(step) {
    for (uint32_t id = 1; id <= 3; ++id) {
      machines_.push_back(std::make_unique<Machine>(id, groups, machines_));
    }
    while (machines_[0]->node->replicas().led() <= groups) {
      turn();
      for (const size_t other : {1, 2}) {
        machines_[other]->node->replicas().give_up_leadership();
      }
    }
    for (uint32_t client = 0; client < clients; ++client) {
      send(client);
    }
  }
  void run(uint64_t answers) {
    for (const uint64_t end = answers_ + answers; answers_ < end;) {
      turn();
    }
  }
  __attribute__((noinline)) void measured(uint64_t answers) { run(answers); }
  void forget() {
    for (const auto& machine : machines_) {
      machine->busy = {};
    }
    answers_ = 0;
    turns_ = 0;
  }
  void report() const {
    std::printf("groups %u, clients %u, %llu answers, %.1f per turn\n", groups_, clients_,
                static_cast<unsigned long long>(answers_),
                static_cast<double>(answers_) / static_cast<double>(turns_));
    double total = 0;
    for (const auto& machine : machines_) {
      const double us = std::chrono::duration<double, std::micro>(machine->busy).count() /
                        static_cast<double>(answers_);
      total += us;
      const node::Counters& counters = machine->node->counters();
      std::printf("  node %u: %.2f us per command; messages %llu sent, %llu received\n",
                  machine->node->id().value(), us,
                  static_cast<unsigned long long>(counters.messages_sent),
                  static_cast<unsigned long long>(counters.messages_received));
    }
    std::printf("  together %.2f us\n", total);
  }

 private:
  void turn() {
    for (const auto& machine : machines_) {
      machine->turn();
    }
    g_now = g_now + step_;
    ++turns_;
  }
  void send(uint32_t client) {
    const std::string key = "key" + std::to_string(1'000'000'000 + prng_.below(100'000));
    service::kv::Put put;
    put.key = key;
    put.value = value_;
    body_.clear();
    service::kv::encode(put, body_);
    service::Command command;
    command.service = service::ServiceId::kKv;
    command.group = GroupId(1 + client % groups_);
    command.body = body_;
    machines_[0]->node->propose(
        command, [this, client](const Status& status, std::string_view, const service::Origin&) {
          if (!status.ok()) {
            std::fprintf(stderr, "%s\n", status.to_string().c_str());
            std::exit(1);
          }
          ++answers_;
          send(client);
        });
  }

  const uint32_t groups_;
  const uint32_t clients_;
  const Duration step_;
  const std::string value_ = std::string(128, 'v');
  Machines machines_;
  Prng prng_{7};
  std::string body_;
  uint64_t answers_ = 0;
  uint64_t turns_ = 0;
};

}  // namespace
}  // namespace quorate::bench

int main(int argc, char** argv) {
  const auto number = [&](int at, uint32_t usual) {
    return argc > at ? static_cast<uint32_t>(std::atoi(argv[at])) : usual;
  };
  const uint32_t clients = number(2, 4096);
  const uint64_t answers = uint64_t{number(3, 20)} * clients;
  quorate::bench::Bench bench(number(1, 4096), clients, quorate::Duration::micros(number(4, 5000)));
  bench.run(answers / 2);
  bench.forget();
  bench.measured(answers);
  bench.report();
}
