// SPDX-License-Identifier: Apache-2.0
#include "bench/common/closed_loop.h"

#include <liburing.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <bit>
#include <chrono>
#include <deque>
#include <functional>
#include <memory>
#include <string>

#include "base/function.h"
#include "bench/common/link.h"
#include "bench/common/report.h"

namespace quorate::bench {
namespace {

constexpr size_t kReceiveBufferBytes = 4096;  // receive buffer per client

// Socket I/O for all clients. The load generator runs on the same machine as the servers, so its
// system calls take CPU time away from them. With io_uring, one call sends the requests of many
// clients and receives their responses. EpollDriver, the fallback, needs two calls per request.
class SocketDriver {
 public:
  // Receives the bytes that arrived for a client. `bytes` is valid only during the call.
  using ReceiveCallback = UniqueFunction<void(size_t client, std::string_view bytes)>;

  virtual ~SocketDriver() = default;

  // The request is sent now or by the next wait().
  [[nodiscard]] virtual bool send(size_t client, std::string_view request) = 0;
  // Waits up to `nanos` for incoming data, and calls `on_receive` for each client that has
  // received data. `nanos` must be less than a second. Returns false if a connection has failed.
  [[nodiscard]] virtual bool wait(int64_t nanos, ReceiveCallback& on_receive) = 0;
};

class EpollDriver final : public SocketDriver {
 public:
  explicit EpollDriver(const std::vector<int>& descriptors)
      : descriptors_(descriptors), epoll_fd_(epoll_create1(EPOLL_CLOEXEC)) {
    for (size_t n = 0; n < descriptors_.size(); ++n) {
      epoll_event event{};
      event.events = EPOLLIN;
      event.data.u64 = n;
      is_registered_ =
          is_registered_ && epoll_ctl(epoll_fd_, EPOLL_CTL_ADD, descriptors_[n], &event) == 0;
    }
  }
  ~EpollDriver() override { close(epoll_fd_); }

  bool send(size_t client, std::string_view request) override {
    return ::send(descriptors_[client], request.data(), request.size(), MSG_NOSIGNAL) ==
           static_cast<ssize_t>(request.size());
  }
  bool wait(int64_t nanos, ReceiveCallback& on_receive) override {
    std::array<epoll_event, 128> events;
    const timespec timeout{0, nanos};
    const int count = epoll_pwait2(epoll_fd_, events.data(), events.size(), &timeout, nullptr);
    for (int at = 0; at < count; ++at) {
      const size_t client = events[static_cast<size_t>(at)].data.u64;
      std::array<char, kReceiveBufferBytes> bytes;
      const ssize_t size = recv(descriptors_[client], bytes.data(), bytes.size(), 0);
      if (size <= 0) {
        return false;
      }
      on_receive(client, {bytes.data(), static_cast<size_t>(size)});
    }
    return is_registered_;
  }

 private:
  const std::vector<int> descriptors_;
  const int epoll_fd_;
  bool is_registered_ = true;
};

// Implements SocketDriver with io_uring. Destroying this object while receives are pending is safe:
// with IORING_SETUP_DEFER_TASKRUN, the kernel accesses the clients' buffers only during wait() and
// send().
class UringDriver final : public SocketDriver {
 public:
  explicit UringDriver(const std::vector<int>& descriptors) : clients_(descriptors.size()) {
    for (size_t n = 0; n < clients_.size(); ++n) {
      clients_[n].descriptor = descriptors[n];
    }
  }
  ~UringDriver() override {
    if (is_open_) {
      io_uring_queue_exit(&ring_);
    }
  }

  // Returns false if io_uring is unavailable or too old.
  [[nodiscard]] bool open() {
    io_uring_params options{};
    options.flags = IORING_SETUP_SINGLE_ISSUER | IORING_SETUP_DEFER_TASKRUN | IORING_SETUP_CQSIZE;
    options.cq_entries =
        static_cast<unsigned>(std::clamp<size_t>(std::bit_ceil(clients_.size() * 2), 512, 32'768));
    is_open_ = io_uring_queue_init_params(kRingEntries, &ring_, &options) == 0;
    for (size_t n = 0; n < clients_.size() && is_open_; ++n) {
      receive(n);
    }
    return is_open_;
  }

  bool send(size_t client, std::string_view request) override {
    std::string& buffer = clients_[client].request;
    buffer = request;
    io_uring_sqe* const entry = next_sqe();
    // MSG_WAITALL: the kernel sends the rest of a long request by itself.
    io_uring_prep_send(entry, clients_[client].descriptor, buffer.data(), buffer.size(),
                       MSG_NOSIGNAL | MSG_WAITALL);
    entry->flags |= IOSQE_CQE_SKIP_SUCCESS;
    entry->user_data = kFailedSend;
    return true;
  }
  bool wait(int64_t nanos, ReceiveCallback& on_receive) override {
    __kernel_timespec timeout{0, nanos};
    io_uring_cqe* first = nullptr;
    (void)io_uring_submit_and_wait_timeout(&ring_, &first, 1, &timeout, nullptr);
    std::array<io_uring_cqe*, kCompletionsPerWaitMax> completions;
    const unsigned count = io_uring_peek_batch_cqe(&ring_, completions.data(), completions.size());
    bool ok = true;
    for (unsigned at = 0; at < count && ok; ++at) {
      const size_t client = completions[at]->user_data;
      const int size = completions[at]->res;
      ok = client != kFailedSend && size > 0;
      if (ok) {
        on_receive(client, {clients_[client].response.data(), static_cast<size_t>(size)});
        receive(client);
      }
    }
    io_uring_cq_advance(&ring_, count);
    return ok;
  }

 private:
  static constexpr unsigned kRingEntries = 256;
  // The maximum number of responses that one wait() handles. A small limit lets the servers work on
  // one batch of requests while the load generator prepares the next.
  static constexpr unsigned kCompletionsPerWaitMax = 32;
  static constexpr uint64_t kFailedSend = UINT64_MAX;

  struct Client {
    int descriptor = -1;
    std::string request;  // a copy, because the kernel reads it after send() returns
    std::array<char, kReceiveBufferBytes> response;
  };

  io_uring_sqe* next_sqe() {
    io_uring_sqe* entry = io_uring_get_sqe(&ring_);
    while (entry == nullptr) {
      io_uring_submit(&ring_);
      entry = io_uring_get_sqe(&ring_);
    }
    return entry;
  }
  void receive(size_t client) {
    io_uring_sqe* const entry = next_sqe();
    std::array<char, kReceiveBufferBytes>& response = clients_[client].response;
    io_uring_prep_recv(entry, clients_[client].descriptor, response.data(), response.size(), 0);
    entry->ioprio |= IORING_RECVSEND_POLL_FIRST;  // wait first: no response is there yet
    entry->user_data = client;
  }

  std::vector<Client> clients_;
  io_uring ring_{};
  bool is_open_ = false;
};

// Client n uses descriptors[n]. The descriptors must stay open as long as the returned object
// exists.
std::unique_ptr<SocketDriver> open_socket_driver(const std::vector<int>& descriptors) {
  auto ring = std::make_unique<UringDriver>(descriptors);
  if (ring->open()) {
    return ring;
  }
  return std::make_unique<EpollDriver>(descriptors);
}

// Hands requests to idle clients at a fixed rate. If no client is idle, the request is sent late.
// To include that delay, the caller must measure latency from the request's scheduled send time.
class FixedRatePacer {
 public:
  explicit FixedRatePacer(double per_second) : per_second_(per_second) {}
  void add_idle(size_t client) { idle_.push_back(client); }
  // Calls `send` for each request that is due. Returns how long the caller may wait for responses
  // before it calls again, which is at most `wait_max`.
  std::chrono::nanoseconds send_due(
      std::chrono::nanoseconds wait_max,
      const std::function<void(size_t client, Time::time_point due)>& send);
  [[nodiscard]] bool has_idle() const { return !idle_.empty(); }

 private:
  const double per_second_;
  std::deque<size_t> idle_;
  Time::time_point due_ = {};  // zero until the first request
};

std::chrono::nanoseconds FixedRatePacer::send_due(
    std::chrono::nanoseconds wait_max,
    const std::function<void(size_t client, Time::time_point due)>& send) {
  while (!idle_.empty()) {
    const Time::time_point now = Time::now();
    if (due_ == Time::time_point()) {
      due_ = now;
    }
    if (due_ > now) {
      return std::min<std::chrono::nanoseconds>(due_ - now, wait_max);
    }
    send(idle_.front(), due_);
    idle_.pop_front();
    due_ += std::chrono::nanoseconds(std::llround(1e9 / per_second_));
  }
  return wait_max;
}

class ClosedLoop {
 public:
  ClosedLoop(const std::vector<uint16_t>& ports, uint32_t clients, RunLength length,
             LoadGenerator& generator)
      : generator_(generator),
        responses_(clients),
        sent_at_(clients),
        length_(length),
        pacer_(length.per_second) {
    for (size_t n = 0; n < clients; ++n) {
      descriptors_.push_back(connect_to(ports[n % ports.size()]));
      require(descriptors_.back() >= 0, "a client cannot connect");
    }
    generator_.on_connect(clients);
    driver_ = open_socket_driver(descriptors_);
  }
  ~ClosedLoop() {
    driver_.reset();
    for (const int descriptor : descriptors_) {
      shutdown(descriptor, SHUT_RDWR);  // a pending receive would keep the socket open
      close(descriptor);
    }
  }
  ClosedLoop(const ClosedLoop&) = delete;
  ClosedLoop& operator=(const ClosedLoop&) = delete;

  LoadRunResult run() {
    started_at_ = last_response_at_ = Time::now();
    for (size_t n = 0; n < responses_.size(); ++n) {
      schedule_next(n, started_at_);
    }
    SocketDriver::ReceiveCallback on_bytes = [this](size_t n, std::string_view bytes) {
      read_response(n, bytes);
    };
    while (true) {
      const auto wait = pacer_.send_due(std::chrono::milliseconds(500),
                                        [this](size_t n, Time::time_point due) { send(n, due); });
      if (result_.operations == sent_ && !(pacer_.has_idle() && may_send(Time::now()))) {
        break;
      }
      require(driver_->wait(wait.count(), on_bytes), "a client has lost its connection");
      require(Time::now() - last_response_at_ < std::chrono::seconds(kTimeoutSeconds),
              "a client timed out waiting for a response");
    }
    result_.seconds = micros_since(started_at_) / 1e6;
    return result_;
  }

 private:
  [[nodiscard]] bool may_send(Time::time_point now) const {
    return sent_ < length_.operations && seconds_between(started_at_, now) < length_.seconds;
  }

  void schedule_next(size_t n, Time::time_point now) {
    if (length_.per_second > 0) {
      pacer_.add_idle(n);
    } else {
      send(n, now);
    }
  }

  void send(size_t n, Time::time_point due) {
    if (may_send(due)) {
      ++sent_;
      sent_at_[n] = due;
      require(driver_->send(n, generator_.next(n)), "a client has lost its connection");
    }
  }

  void read_response(size_t n, std::string_view bytes) {
    std::string& response = responses_[n];
    response.append(bytes);
    switch (generator_.read_response(n, response)) {
      case LoadGenerator::ResponseParseStatus::kIncomplete: return;
      case LoadGenerator::ResponseParseStatus::kComplete: break;
      case LoadGenerator::ResponseParseStatus::kError:
        fail("a client got an unexpected response: " + response);
    }
    response.clear();
    ++result_.operations;
    const Time::time_point now = last_response_at_ = Time::now();
    result_.latency.record(nanos_between(sent_at_[n], now));
    schedule_next(n, now);
  }

  LoadGenerator& generator_;
  std::vector<int> descriptors_;
  std::vector<std::string> responses_;  // partial responses
  std::vector<Time::time_point> sent_at_;
  std::unique_ptr<SocketDriver> driver_;
  const RunLength length_;
  FixedRatePacer pacer_;
  Time::time_point started_at_;
  Time::time_point last_response_at_;
  uint64_t sent_ = 0;
  LoadRunResult result_;
};

}  // namespace

LoadRunResult run_closed_loop(const std::vector<uint16_t>& ports, uint32_t clients,
                              RunLength length, LoadGenerator& generator) {
  return ClosedLoop(ports, clients, length, generator).run();
}

}  // namespace quorate::bench
