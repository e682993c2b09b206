// SPDX-License-Identifier: Apache-2.0
// Test support for Net: nodes that run as threads, and raw sockets that can send arbitrary bytes.
#pragma once

#include <arpa/inet.h>
#include <gtest/gtest.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include <atomic>
#include <chrono>
#include <future>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

#include "os/net.h"
#include "os/wire.h"

namespace quorate::os {

inline constexpr uint64_t kCluster = 77;

inline Net::Options options_of(uint32_t node) {
  Net::Options options;
  options.self = NodeId(node);
  options.cluster_id = kCluster;
  options.listen_address = "127.0.0.1:0";
  options.dead_after = Duration::seconds(5);
  options.connect_timeout = Duration::seconds(5);
  return options;
}

template <class Done>
bool wait_until(Done done) {
  for (int i = 0; i < 4000; ++i) {
    if (done()) {
      return true;
    }
    std::this_thread::sleep_for(std::chrono::milliseconds(5));
  }
  return false;
}

// A node's loop and network in a thread of its own; it records all callbacks.
class ThreadedNode final : public env::NetHandler {
 public:
  explicit ThreadedNode(Net::Options options) : id(options.self) {
    Result<std::unique_ptr<Net>> net = Net::open(loop_, std::move(options));
    EXPECT_TRUE(net.ok()) << net.status().to_string();
    net_ = std::move(net).value();
    net_->set_handler(this);
    thread_ = std::thread([this] { loop_.run(); });
  }
  ~ThreadedNode() override {
    loop_.post([this] { net_.reset(); });
    loop_.stop();
    thread_.join();
  }

  void on_frame(NodeId from, std::string_view frame) override {
    std::this_thread::sleep_for(std::chrono::milliseconds(busy_ms));
    if (++come_ == 1) {
      loop_.post([this] { come_at_once = come_; });
    }
    const std::lock_guard lock(mutex_);
    frames_[from].emplace_back(frame);
    if (echo) {
      net_->send(from, "echo " + std::string(frame));
    }
  }
  void on_link_state_change(NodeId peer, bool up) override {
    const std::lock_guard lock(mutex_);
    if (up) {
      ++ups_[peer];
    } else {
      ++downs_[peer];
    }
  }

  // Runs `work` on the loop and waits for its result.
  template <class Work>
  auto on_loop(Work work) {
    std::promise<decltype(work(*net_))> promise;
    loop_.post([&] {
      if constexpr (std::is_void_v<decltype(work(*net_))>) {
        work(*net_);
        promise.set_value();
      } else {
        promise.set_value(work(*net_));
      }
    });
    return promise.get_future().get();
  }
  uint16_t port() {
    return on_loop([](Net& net) { return net.port(); });
  }
  std::string address() { return "127.0.0.1:" + std::to_string(port()); }
  Net::Counters counters() {
    return on_loop([](Net& net) { return net.counters(); });
  }
  void set_peer(NodeId peer, const std::string& where) {
    on_loop([&](Net& net) { net.set_peer(peer, where); });
  }
  void meet(ThreadedNode& other) { set_peer(other.id, other.address()); }
  bool send(NodeId peer, const std::string& frame) {
    return on_loop([&](Net& net) { return net.send(peer, frame); });
  }
  bool linked(NodeId peer) {
    return on_loop([&](Net& net) { return net.is_connected(peer); });
  }
  std::vector<std::string> frames(NodeId from) {
    const std::lock_guard lock(mutex_);
    return frames_[from];
  }
  int ups(NodeId peer) {
    const std::lock_guard lock(mutex_);
    return ups_[peer];
  }
  int downs(NodeId peer) {
    const std::lock_guard lock(mutex_);
    return downs_[peer];
  }

  const NodeId id;
  bool echo = false;
  std::atomic<int> busy_ms = 0;          // time spent on each frame
  std::atomic<size_t> come_at_once = 0;  // frames handled before the loop did other work

 private:
  Loop loop_;
  std::unique_ptr<Net> net_;
  std::thread thread_;
  size_t come_ = 0;  // frames received; used only on the loop
  std::mutex mutex_;
  std::map<NodeId, std::vector<std::string>> frames_;
  std::map<NodeId, int> ups_;
  std::map<NodeId, int> downs_;
};

inline bool linked_both_ways(ThreadedNode& a, ThreadedNode& b) {
  return wait_until([&] { return a.linked(b.id) && b.linked(a.id); });
}

// A fake peer on a raw socket, which can send arbitrary bytes.
class RawPeer {
 public:
  explicit RawPeer(uint16_t port) : socket_(::socket(AF_INET, SOCK_STREAM, 0)) {
    sockaddr_in address{};
    address.sin_family = AF_INET;
    address.sin_port = htons(port);
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    const int rc = ::connect(socket_, reinterpret_cast<const sockaddr*>(&address), sizeof(address));
    EXPECT_EQ(rc, 0);
  }
  ~RawPeer() { ::close(socket_); }
  void say(std::string_view bytes) {
    EXPECT_EQ(::send(socket_, bytes.data(), bytes.size(), MSG_NOSIGNAL),
              static_cast<ssize_t>(bytes.size()));
  }
  void greet(Hello hello) { say(encode(hello)); }
  // Drains pending input, and returns true if the other side has closed the connection.
  bool closed() {
    char bytes[4096];
    while (true) {
      const ssize_t n = ::recv(socket_, bytes, sizeof(bytes), MSG_DONTWAIT);
      if (n <= 0) {
        return n == 0 || (errno != EAGAIN && errno != EWOULDBLOCK);
      }
    }
  }

 private:
  const int socket_;
};

inline std::string framed(std::string_view bytes) {
  const FrameHeader header = frame_header(bytes);
  return std::string(header.data(), header.size()) + std::string(bytes);
}

// `first` and `second` have the same node id. Checks that `peer` links with only one at a time.
inline void expect_that_the_second_waits(ThreadedNode& peer, std::unique_ptr<ThreadedNode> first,
                                         ThreadedNode& second) {
  first->meet(peer);
  ASSERT_TRUE(linked_both_ways(peer, *first));
  EXPECT_EQ(first->on_loop([](Net& net) { return net.duplicate_node_address(); }), "");
  second.meet(peer);
  const auto other = [&] {
    return second.on_loop([](Net& net) { return net.duplicate_node_address(); });
  };
  EXPECT_TRUE(wait_until([&] { return second.counters().refused_duplicate_ids >= 3; }));
  EXPECT_EQ(other().rfind("127.0.0.1:", 0), 0u) << other();
  EXPECT_EQ(second.ups(peer.id), 0);
  EXPECT_EQ(peer.downs(second.id), 0);
  EXPECT_TRUE(first->send(peer.id, "still here"));
  EXPECT_TRUE(wait_until([&] { return peer.frames(first->id).size() == 1; }));
  first.reset();
  EXPECT_TRUE(linked_both_ways(peer, second));
  EXPECT_EQ(other(), "");
}

}  // namespace quorate::os
