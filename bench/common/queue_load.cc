// SPDX-License-Identifier: Apache-2.0
#include "bench/common/queue_load.h"

#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <chrono>
#include <deque>
#include <memory>
#include <set>
#include <utility>

#include "bench/common/http.h"
#include "bench/common/link.h"
#include "bench/common/peers.h"
#include "bench/common/report.h"

namespace quorate::bench {
namespace {

constexpr auto kPollTimeoutMax = std::chrono::milliseconds(5);
constexpr auto kReconnectDelay = std::chrono::milliseconds(20);
// After this long without progress, undelivered messages count as lost.
constexpr auto kQueueTimeout = std::chrono::seconds(kTimeoutSeconds / 2);
// If the response to an acknowledgement is lost, the benchmark waits this many lease periods. If
// the message has not been redelivered by then, the acknowledgement is assumed to have succeeded.
constexpr uint32_t kUnknownAckWaitLeases = 2;
constexpr int kEpollEventsMax = 256;

struct QueueClient {
  std::unique_ptr<QueueProtocol> protocol;
  uint32_t number = 0;
  bool is_producer = false;
  uint32_t queue = 0;
  int descriptor = -1;
  size_t port_index = 0;
  std::deque<RequestKind> in_flight = {};  // requests in flight, in order
  MessageRange batch = {};                 // a producer's unconfirmed batch
  std::vector<ReceivedMessage> messages = {};
  Time::time_point due = {};  // when its current request was due
  Time::time_point retry_at = {};
  std::string received = {};
};

struct TrackedMessage {
  Time::time_point due = {};
  bool is_sent = false;
  bool is_acknowledged = false;
  bool is_ack_unknown = false;  // the response to its acknowledgement was lost
  uint32_t deliveries = 0;
};

class QueueLoad {
 public:
  explicit QueueLoad(const QueueLoadOptions& options) : options_(options) {
    for (uint32_t number = 0; number < options.producers + options.consumers; ++number) {
      QueueClient worker{.protocol = options.make_protocol()};
      worker.number = number;
      worker.is_producer = number < options.producers;
      worker.queue = (worker.is_producer ? number : number - options.producers) % options.queues;
      worker.port_index = worker.queue;
      workers_.push_back(std::move(worker));
      disconnected_.push_back(number);
    }
    last_delivery_.resize(options.queues);
  }

  QueueLoadResult run() {
    fill_backlog();
    started_at_ = last_progress_at_ = Time::now();
    next_due_.fill(started_at_);
    std::fill(last_delivery_.begin(), last_delivery_.end(), started_at_);
    for (size_t at = 0; at < workers_.size() && !options_.enqueue_only; ++at) {
      schedule_next(workers_[at]);
    }
    while (!options_.enqueue_only && !is_finished()) {
      poll_once();
      if (options_.inject_fault && !has_fault() && result_.acknowledged > 0 &&
          seconds_between(started_at_, Time::now()) >= options_.seconds / 4) {
        options_.inject_fault();
        first_message_after_fault_ = messages_.size() + 1;
      }
    }
    result_.seconds = seconds_between(started_at_, std::max(last_progress_at_, started_at_));
    for (const TrackedMessage& message : messages_) {
      if (message.is_sent && message.deliveries > 0) {
        ++result_.delivered;
      }
      if (message.deliveries > 1) {
        result_.duplicates += message.deliveries - 1;
      }
    }
    require(has_fault() || result_.duplicates == 0, "a message was delivered twice");
    if (options_.store != nullptr) {
      require_acknowledged(*options_.store, options_, result_.sent);
    }
    for (const QueueClient& worker : workers_) {
      close(worker.descriptor);
    }
    close(epoll_fd_);
    return std::move(result_);
  }

 private:
  // ---- scheduling -------------------------------------------------------------------------------

  enum class Phase : uint8_t { kFillBacklog, kMeasure, kDrain };

  // Enqueues the initial backlog (`backlog` messages) as fast as possible, while consumers are
  // idle.
  void fill_backlog() {
    phase_ = Phase::kFillBacklog;
    last_progress_at_ = Time::now();
    while (messages_.size() < options_.backlog || is_sending()) {
      require(Time::now() - last_progress_at_ < kQueueTimeout, "no message is accepted");
      poll_once();
    }
    phase_ = Phase::kMeasure;
    result_.enqueue_latency = Histogram();
  }
  [[nodiscard]] bool is_sending() const {
    return std::ranges::any_of(workers_, [](const QueueClient& worker) {
      return worker.is_producer && worker.batch.first != 0;
    });
  }
  [[nodiscard]] bool has_fault() const { return first_message_after_fault_ != 0; }
  // Returns true once there is something to report: one acknowledged message or, with an injected
  // failure, the recovery of every queue. On a slow machine, this may take longer than the
  // configured duration.
  [[nodiscard]] bool has_results() const {
    if (options_.inject_fault) {
      return recovered_queues_.size() == options_.queues;
    }
    return result_.acknowledged > 0;
  }
  [[nodiscard]] bool is_finished() {
    const Time::time_point now = Time::now();
    if (phase_ == Phase::kMeasure && seconds_between(started_at_, now) >= options_.seconds &&
        has_results()) {
      phase_ = Phase::kDrain;
      for (const Time::time_point last : last_delivery_) {  // count a pause that has not ended
        result_.longest_gap_ms = std::max(result_.longest_gap_ms, seconds_between(last, now) * 1e3);
      }
    }
    if (phase_ != Phase::kDrain) {
      require(seconds_between(started_at_, now) < options_.seconds + kTimeoutSeconds,
              "a queue delivers nothing");
      return false;
    }
    const auto idle_time = now - last_progress_at_;
    const bool has_redelivery_wait_ended =
        idle_time > kUnknownAckWaitLeases * std::chrono::seconds(options_.lease_seconds);
    const bool all_done =
        (outstanding_ == 0 || (has_redelivery_wait_ended && only_unknown_acks_left())) &&
        !is_sending();
    return all_done || idle_time > kQueueTimeout;
  }
  [[nodiscard]] bool only_unknown_acks_left() const {
    return std::ranges::all_of(messages_, [](const TrackedMessage& message) {
      return !message.is_sent || message.is_acknowledged || message.is_ack_unknown;
    });
  }
  [[nodiscard]] bool is_paced(const QueueClient& worker) const {
    return phase_ == Phase::kMeasure && options_.per_second > 0 &&
           (worker.is_producer || options_.backlog > 0);
  }

  // Sends the worker's next request, or puts the worker on the idle list until a request is due.
  void schedule_next(QueueClient& worker) {
    if (worker.descriptor < 0 || !worker.in_flight.empty()) {
      return;
    }
    if (worker.is_producer && worker.batch.first != 0) {
      send_request(worker, RequestKind::kSend);  // resend the batch, whose response was lost
    } else if (is_paced(worker)) {
      idle_[worker.is_producer ? 0 : 1].push_back(worker.number);
    } else {
      start_request(worker, Time::now());
    }
  }
  void start_request(QueueClient& worker, Time::time_point due) {
    worker.due = due;
    if (!worker.is_producer) {
      if (phase_ != Phase::kFillBacklog) {
        send_request(worker, RequestKind::kConsume);
      }
      return;
    }
    const bool may_send = phase_ == Phase::kFillBacklog ? messages_.size() < options_.backlog
                                                        : phase_ == Phase::kMeasure;
    if (may_send) {
      worker.batch = {messages_.size() + 1, options_.batch};  // message numbers start at 1
      messages_.resize(messages_.size() + options_.batch, TrackedMessage{.due = due});
      send_request(worker, RequestKind::kSend);
    }
  }

  // Hands the requests of an open-loop load to idle clients as they become due. If no client is
  // idle, the request is sent late, and the delay counts towards its latency.
  void send_due(Time::time_point now) {
    const auto interval = std::chrono::nanoseconds(
        options_.per_second > 0 ? static_cast<int64_t>(1e9 / options_.per_second) : 0);
    for (size_t role = 0; role < idle_.size() && interval.count() > 0; ++role) {
      for (; next_due_[role] <= now && !idle_[role].empty(); next_due_[role] += interval) {
        QueueClient& worker = workers_[idle_[role].front()];
        idle_[role].pop_front();
        if (worker.descriptor >= 0 && worker.in_flight.empty()) {
          start_request(worker, next_due_[role]);
        }
      }
    }
  }

  // ---- sockets ----------------------------------------------------------------------------------

  void poll_once() {
    reconnect_all();
    const Time::time_point now = Time::now();
    if (phase_ == Phase::kMeasure) {
      send_due(now);
    } else if (phase_ == Phase::kDrain) {
      wake_idle();
    }
    std::array<epoll_event, kEpollEventsMax> events;
    const timespec timeout = timeout_until_due();
    const int count = epoll_pwait2(epoll_fd_, events.data(), kEpollEventsMax, &timeout, nullptr);
    for (int at = 0; at < count; ++at) {
      QueueClient& worker = workers_[events[static_cast<size_t>(at)].data.u32];
      if (worker.descriptor >= 0) {
        read(worker);
      }
    }
  }
  [[nodiscard]] timespec timeout_until_due() const {
    Time::duration timeout = kPollTimeoutMax;
    for (size_t role = 0; role < idle_.size() && phase_ == Phase::kMeasure; ++role) {
      if (!idle_[role].empty()) {
        timeout = std::min(timeout, next_due_[role] - Time::now());
      }
    }
    const int64_t nanos =
        std::max<int64_t>(std::chrono::duration_cast<std::chrono::nanoseconds>(timeout).count(), 0);
    return {0, nanos};
  }
  void wake_idle() {
    for (std::deque<uint32_t>& idle : idle_) {
      for (const uint32_t number : std::exchange(idle, {})) {
        schedule_next(workers_[number]);
      }
    }
  }

  void reconnect_all() {
    for (const uint32_t number : std::exchange(disconnected_, {})) {
      QueueClient& worker = workers_[number];
      if (Time::now() < worker.retry_at) {
        disconnected_.push_back(number);
        continue;
      }
      worker.descriptor = connect_to(options_.ports[worker.port_index % options_.ports.size()]);
      const std::string queue = queue_name_of(worker);
      const bool is_open =
          worker.descriptor >= 0 &&
          worker.protocol->open(worker.descriptor, {queue, worker.is_producer, options_.batch});
      if (!is_open) {
        close(worker.descriptor);
        worker.descriptor = -1;
        switch_port(worker);
        continue;
      }
      epoll_event event{};
      event.events = EPOLLIN;
      event.data.u32 = number;
      (void)epoll_ctl(epoll_fd_, EPOLL_CTL_ADD, worker.descriptor, &event);
      schedule_next(worker);
    }
  }
  void switch_port(QueueClient& worker) {
    ++worker.port_index;
    worker.retry_at = Time::now() + kReconnectDelay;
    disconnected_.push_back(worker.number);
  }
  void disconnect(QueueClient& worker) {
    require(has_fault(), "a client has lost its connection");
    ++result_.lost_connections;
    close(worker.descriptor);
    worker.descriptor = -1;
    for (const ReceivedMessage& received_message : worker.messages) {
      messages_[received_message.number - 1].is_ack_unknown = true;
    }
    worker.in_flight.clear();
    worker.received.clear();
    worker.messages.clear();  // the server redelivers these messages when their leases expire
    switch_port(worker);
  }

  [[nodiscard]] std::string queue_name_of(const QueueClient& worker) const {
    return options_.name + "-" + std::to_string(worker.queue);
  }
  void send_request(QueueClient& worker, RequestKind kind) {
    const std::string queue = queue_name_of(worker);
    QueueProtocol& protocol = *worker.protocol;
    request_.clear();
    worker.in_flight.push_back(kind);
    if (kind == RequestKind::kSend) {
      protocol.send(queue, worker.batch, options_.use_dedup_ids, request_);
    } else if (kind == RequestKind::kConsume) {
      protocol.consume(queue, {options_.batch, options_.lease_seconds}, request_);
    } else {
      protocol.acknowledge(queue, worker.messages, request_);
      if (!protocol.confirms_acks() || protocol.acks_with_consume()) {
        worker.in_flight.pop_back();
        confirm_acknowledged(worker, Time::now());
      }
      if ((protocol.acks_with_consume() || protocol.supports_pipelining()) && !is_paced(worker)) {
        worker.in_flight.push_back(RequestKind::kConsume);
        protocol.consume(queue, {options_.batch, options_.lease_seconds}, request_);
      }
    }
    if (!send_all(worker.descriptor, request_)) {
      disconnect(worker);
    }
  }

  void read(QueueClient& worker) {
    const ssize_t bytes_read =
        recv(worker.descriptor, read_buffer_.data(), read_buffer_.size(), MSG_DONTWAIT);
    if (bytes_read < 0 && (errno == EAGAIN || errno == EINTR)) {
      return;
    }
    if (bytes_read <= 0) {
      disconnect(worker);
      return;
    }
    worker.received.append(read_buffer_.data(), static_cast<size_t>(bytes_read));
    size_t offset = 0;
    while (!worker.in_flight.empty()) {
      const std::string_view received = std::string_view(worker.received).substr(offset);
      const size_t size = worker.protocol->response_size(worker.in_flight.front(), received);
      if (size == 0) {
        break;
      }
      offset += size;
      read_response(worker, received.substr(0, size));
    }
    worker.received.erase(0, offset);
    schedule_next(worker);
  }

  // ---- responses --------------------------------------------------------------------------------

  void read_response(QueueClient& worker, std::string_view response) {
    const RequestKind kind = worker.in_flight.front();
    worker.in_flight.pop_front();
    const Time::time_point now = Time::now();
    if (!worker.protocol->is_success(response)) {
      require(options_.inject_fault != nullptr,
              "a client got an unexpected response: " + std::string(response));
      disconnect(worker);  // try another node
    } else if (kind == RequestKind::kSend) {
      confirm_sent(worker, now);
    } else if (kind == RequestKind::kConsume) {
      handle_deliveries(worker, response, now);
    } else {
      confirm_acknowledged(worker, now);
    }
  }
  void confirm_sent(QueueClient& worker, Time::time_point now) {
    result_.enqueue_latency.record(nanos_between(worker.due, now));
    for (uint32_t n = 0; n < worker.batch.count; ++n) {
      TrackedMessage& message = messages_[worker.batch.first - 1 + n];
      message.is_sent = true;
      if (!message.is_acknowledged) {
        ++outstanding_;
      }
    }
    result_.sent += worker.batch.count;
    worker.batch = {};
    last_progress_at_ = now;
  }
  void handle_deliveries(QueueClient& worker, std::string_view response, Time::time_point now) {
    worker.messages = worker.protocol->parse_messages(response);
    if (worker.messages.empty()) {
      return;
    }
    if (options_.backlog > 0 && phase_ == Phase::kMeasure) {
      result_.dequeue_latency.record(nanos_between(worker.due, now));
    }
    for (const ReceivedMessage& received_message : worker.messages) {
      TrackedMessage& message = messages_.at(received_message.number - 1);
      ++message.deliveries;
      message.is_ack_unknown = false;
      if (has_fault() && received_message.number >= first_message_after_fault_) {
        recovered_queues_.insert(worker.queue);
      }
      if (phase_ == Phase::kMeasure && message.deliveries == 1) {
        result_.delivery_latency.record(nanos_between(message.due, now));
      }
    }
    Time::time_point& last = last_delivery_[worker.queue];
    if (phase_ == Phase::kMeasure) {
      result_.longest_gap_ms = std::max(result_.longest_gap_ms, seconds_between(last, now) * 1e3);
    }
    last = now;
    send_request(worker, RequestKind::kAcknowledge);
  }
  // Marks the worker's messages as acknowledged. A consumer may acknowledge a message before its
  // producer has received the response to the enqueue. Such a message was never added to the count
  // of outstanding messages (outstanding_), so it is not subtracted.
  void confirm_acknowledged(QueueClient& worker, Time::time_point now) {
    for (const ReceivedMessage& received_message : worker.messages) {
      TrackedMessage& message = messages_[received_message.number - 1];
      if (!std::exchange(message.is_acknowledged, true)) {
        ++result_.acknowledged;
        if (message.is_sent) {
          --outstanding_;
        }
      }
    }
    worker.messages.clear();
    last_progress_at_ = now;
  }

  const QueueLoadOptions options_;
  Phase phase_ = Phase::kMeasure;
  std::vector<QueueClient> workers_;
  std::vector<uint32_t> disconnected_;        // clients without a connection
  std::array<std::deque<uint32_t>, 2> idle_;  // producers [0] and consumers [1] without a request
  std::array<Time::time_point, 2> next_due_ = {};
  std::vector<TrackedMessage> messages_;         // indexed by message number - 1
  int64_t outstanding_ = 0;                      // messages enqueued but not yet acknowledged
  std::vector<Time::time_point> last_delivery_;  // per queue
  uint64_t first_message_after_fault_ = 0;       // first message number after the failure
  std::set<uint32_t> recovered_queues_;          // queues that delivered a message sent after it
  const int epoll_fd_ = epoll_create1(EPOLL_CLOEXEC);
  std::string request_;
  std::array<char, 262'144> read_buffer_ = {};
  QueueLoadResult result_;
  Time::time_point started_at_;
  Time::time_point last_progress_at_;
};

}  // namespace

void require_acknowledged(const QuorateStore& store, const QueueLoadOptions& options,
                          uint64_t sent) {
  wait_for("the acknowledgement of all messages", [&] {
    uint64_t acknowledged = 0;
    for (uint32_t queue = 0; queue < options.queues; ++queue) {
      const std::string path = "/v1/queues/" + options.name + "-" + std::to_string(queue);
      acknowledged += json_number(store.http_get(path), "acknowledged");
    }
    return acknowledged == sent;
  });
}

QueueLoadResult run_queue_load(const QueueLoadOptions& options) {
  return std::make_unique<QueueLoad>(options)->run();
}

}  // namespace quorate::bench
