// SPDX-License-Identifier: Apache-2.0
// Test support for the HTTP server over loopback: a server, and clients with raw sockets, so that
// the tests can violate the protocol.
#pragma once

#include <arpa/inet.h>
#include <gtest/gtest.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <boost/asio/post.hpp>
#include <chrono>
#include <future>
#include <thread>

#include "http/server.h"

namespace quorate::http {

class RealClock final : public env::Clock {
 public:
  [[nodiscard]] Instant now() const override {
    return Instant::from_nanos(std::chrono::steady_clock::now().time_since_epoch().count());
  }
  [[nodiscard]] Stamp wall() const override {
    return Stamp::from_micros(std::chrono::duration_cast<std::chrono::microseconds>(
                                  std::chrono::system_clock::now().time_since_epoch())
                                  .count());
  }
};

// Long enough for any response on any machine. Only tests of timeouts use a shorter one.
inline constexpr std::chrono::seconds kWaitTimeout(30);

// A blocking client that waits up to kWaitTimeout for a response.
class Client {
 public:
  explicit Client(uint16_t port) : fd_(socket(AF_INET, SOCK_STREAM, 0)) {
    sockaddr_in address{};
    address.sin_family = AF_INET;
    address.sin_port = htons(port);
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    const auto* generic = reinterpret_cast<const sockaddr*>(&address);
    EXPECT_EQ(connect(fd_, generic, sizeof address), 0);
  }
  ~Client() { ::close(fd_); }
  Client(const Client&) = delete;
  Client& operator=(const Client&) = delete;

  void send(std::string_view bytes) {
    while (!bytes.empty()) {
      const ssize_t n = ::send(fd_, bytes.data(), bytes.size(), MSG_NOSIGNAL);
      if (n <= 0) {
        return;
      }
      bytes.remove_prefix(static_cast<size_t>(n));
    }
  }
  void end() { shutdown(fd_, SHUT_WR); }
  // Reads until `text` has arrived or the connection is closed.
  std::string read_until(std::string_view text) {
    while (!got_.contains(text) && more()) {
    }
    const size_t at = got_.find(text);
    const size_t size = at == std::string::npos ? got_.size() : at + text.size();
    std::string part = got_.substr(0, size);
    got_.erase(0, size);
    return part;
  }
  std::string read_all() {
    while (more()) {
    }
    return std::exchange(got_, {});
  }
  [[nodiscard]] bool ended() const { return ended_; }
  // Returns true if input is available now.
  [[nodiscard]] bool has_heard() const {
    pollfd asked{fd_, POLLIN, 0};
    return !got_.empty() || poll(&asked, 1, 0) > 0;
  }

 private:
  bool more() {
    pollfd waiting{fd_, POLLIN, 0};
    if (poll(&waiting, 1, static_cast<int>(std::chrono::milliseconds(kWaitTimeout).count())) != 1) {
      return false;
    }
    char bytes[65536];
    const ssize_t n = recv(fd_, bytes, sizeof bytes, 0);
    if (n <= 0) {
      ended_ = true;
      return false;
    }
    got_.append(bytes, static_cast<size_t>(n));
    return true;
  }

  int fd_;
  bool ended_ = false;
  std::string got_;
};

class HttpServer : public ::testing::Test {
 protected:
  HttpServer() {
    options_.connections_max = 8;
    options_.header_bytes_max = 2048;
    options_.body_bytes_max = 100'000;
    options_.header_timeout = options_.body_timeout = Duration::seconds(60);
    options_.idle_timeout = options_.write_timeout = Duration::seconds(60);
    add(Method::kPost, "/echo", [](const Request& request, Responder responder) {
      responder.send({.body = std::string(request.body)});
    });
    add(Method::kGet, "/hello/{name}", [](const Request& request, Responder responder) {
      responder.send(
          {.body = "hello " + request.path_parameter("name"), .headers = {{"X-Evil", "a\r\nb"}}});
    });
    add(Method::kGet, "/later", [this](const Request&, Responder responder) {
      boost::asio::post(loop_, [responder] { responder.send({.body = "later"}); });
    });
    add(Method::kGet, "/never", [](const Request&, Responder) {});
    add(Method::kGet, "/large", [](const Request&, Responder responder) {
      responder.send({.body = std::string(5'000'000, 'x')});
    });
    add(Method::kGet, "/events", [this](const Request&, Responder responder) {
      stream_ =
          responder.stream({.content_type = "text/event-stream"}, [this] { gone_.set_value(); });
      stream_->write(sse_event("tick", "1", "one"));
    });
    add(Method::kGet, "/hold",
        [this](const Request&, Responder responder) { held_.push_back(responder); });
    add(Method::kGet, "/wait", [this](const Request&, Responder responder) {
      held_.push_back(responder);
      responder.on_disconnect([this, responder] {
        responder.fail(Status(Code::kUnavailable, "given up"));
        gone_.set_value();
      });
    });
  }
  ~HttpServer() override { stop(); }

  void add(Method method, const char* pattern, Router::Handler handler) {
    router_.add({.method = method, .pattern = pattern}, std::move(handler));
  }
  uint16_t start() {
    server_ = std::make_unique<Server>(loop_, clock_, router_, options_, &metrics_);
    const Result<uint16_t> port = server_->listen({});
    EXPECT_TRUE(port.ok());
    thread_ = std::thread([this] {
      const auto work = boost::asio::make_work_guard(loop_);
      loop_.run();
    });
    return *port;
  }
  void stop() {
    if (thread_.joinable()) {
      run([this] {
        held_.clear();
        stream_.reset();
        server_.reset();
      });
      loop_.stop();
      thread_.join();
    }
  }
  // Runs the action on the loop and waits for it.
  void run(std::function<void()> action) {
    std::promise<void> done;
    boost::asio::post(loop_, [&] {
      action();
      done.set_value();
    });
    done.get_future().wait();
  }

  ServerOptions options_;
  RealClock clock_;
  Metrics metrics_;
  Router router_;
  boost::asio::io_context loop_{1};
  std::unique_ptr<Server> server_;
  std::thread thread_;
  std::shared_ptr<BodyStream> stream_;
  std::promise<void> gone_;
  std::vector<Responder> held_;
};

inline size_t count(std::string_view text, std::string_view part) {
  size_t n = 0;
  for (size_t at = text.find(part); at != std::string_view::npos; at = text.find(part, at + 1)) {
    ++n;
  }
  return n;
}

}  // namespace quorate::http
