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

constexpr auto kTurnLongest = std::chrono::milliseconds(5);
constexpr auto kRedialPause = std::chrono::milliseconds(20);
// After this long without progress, undelivered messages count as lost.
constexpr auto kQueueTimeout = std::chrono::seconds(kTimeoutSeconds / 2);
// If the response to an acknowledgement is lost, the benchmark waits this many lease periods. If
// the message has not been redelivered by then, the acknowledgement is assumed to have succeeded.
constexpr uint32_t kLeasesOfDoubt = 2;
constexpr int kAnswersMax = 256;

struct QueueClient {
  std::unique_ptr<QueueProtocol> wire;
  uint32_t number = 0;
  bool produces = false;
  uint32_t queue = 0;
  int descriptor = -1;
  size_t port = 0;
  std::deque<RequestKind> asked = {};  // requests in flight, in order
  MessageRange batch = {};             // a producer's unconfirmed batch
  std::vector<ReceivedMessage> taken = {};
  Time::time_point due = {};  // when its current request was due
  Time::time_point again = {};
  std::string heard = {};
};

struct TrackedMessage {
  Time::time_point due = {};
  bool is_sent = false;
  bool is_settled = false;
  bool is_doubtful = false;  // the response to its acknowledgement was lost
  uint32_t deliveries = 0;
};

class QueueLoad {
 public:
  explicit QueueLoad(const QueueLoadOptions& options) : options_(options) {
    for (uint32_t number = 0; number < options.producers + options.consumers; ++number) {
      QueueClient worker{.wire = options.wire()};
      worker.number = number;
      worker.produces = number < options.producers;
      worker.queue = (worker.produces ? number : number - options.producers) % options.queues;
      worker.port = worker.queue;
      workers_.push_back(std::move(worker));
      lost_.push_back(number);
    }
    last_delivery_.resize(options.queues);
  }

  QueueLoadResult run() {
    stock_up();
    begun_ = progress_ = Time::now();
    next_due_.fill(begun_);
    std::fill(last_delivery_.begin(), last_delivery_.end(), begun_);
    for (size_t at = 0; at < workers_.size() && !options_.keep; ++at) {
      go_on(workers_[at]);
    }
    while (!options_.keep && !is_over()) {
      turn();
      if (options_.fault && !has_fault() && result_.settled > 0 &&
          seconds_between(begun_, Time::now()) >= options_.seconds / 4) {
        options_.fault();
        first_after_fault_ = messages_.size() + 1;
      }
    }
    result_.seconds = seconds_between(begun_, std::max(progress_, begun_));
    for (const TrackedMessage& message : messages_) {
      if (message.is_sent && message.deliveries > 0) {
        ++result_.delivered;
      }
      if (message.deliveries > 1) {
        result_.doubles += message.deliveries - 1;
      }
    }
    require(has_fault() || result_.doubles == 0, "a message was delivered twice");
    if (options_.store != nullptr) {
      require_acknowledged(*options_.store, options_, result_.sent);
    }
    for (const QueueClient& worker : workers_) {
      close(worker.descriptor);
    }
    close(ready_);
    return std::move(result_);
  }

 private:
  // ---- scheduling -------------------------------------------------------------------------------

  enum class Phase : uint8_t { kStock, kMeasure, kDrain };

  // Enqueues the initial backlog (`stock` messages) as fast as possible, while consumers are idle.
  void stock_up() {
    phase_ = Phase::kStock;
    progress_ = Time::now();
    while (messages_.size() < options_.stock || is_sending()) {
      require(Time::now() - progress_ < kQueueTimeout, "no message is accepted");
      turn();
    }
    phase_ = Phase::kMeasure;
    result_.enqueue = Histogram();
  }
  [[nodiscard]] bool is_sending() const {
    return std::any_of(workers_.begin(), workers_.end(), [](const QueueClient& worker) {
      return worker.produces && worker.batch.first != 0;
    });
  }
  [[nodiscard]] bool has_fault() const { return first_after_fault_ != 0; }
  // Returns true once there is something to report: one acknowledged message or, with an injected
  // failure, the recovery of every queue. On a slow machine, this may take longer than the
  // configured duration.
  [[nodiscard]] bool has_measured() const {
    if (options_.fault) {
      return recovered_.size() == options_.queues;
    }
    return result_.settled > 0;
  }
  [[nodiscard]] bool is_over() {
    const Time::time_point now = Time::now();
    if (phase_ == Phase::kMeasure && seconds_between(begun_, now) >= options_.seconds &&
        has_measured()) {
      phase_ = Phase::kDrain;
      for (const Time::time_point last : last_delivery_) {  // count a pause that has not ended
        result_.longest_gap_ms = std::max(result_.longest_gap_ms, seconds_between(last, now) * 1e3);
      }
    }
    if (phase_ != Phase::kDrain) {
      require(seconds_between(begun_, now) < options_.seconds + kTimeoutSeconds,
              "a queue delivers nothing");
      return false;
    }
    const auto quiet = now - progress_;
    const bool no_more_come = quiet > kLeasesOfDoubt * std::chrono::seconds(options_.lease_seconds);
    const bool all_done = (open_ == 0 || (no_more_come && only_doubts())) && !is_sending();
    return all_done || quiet > kQueueTimeout;
  }
  [[nodiscard]] bool only_doubts() const {
    return std::all_of(messages_.begin(), messages_.end(), [](const TrackedMessage& message) {
      return !message.is_sent || message.is_settled || message.is_doubtful;
    });
  }
  [[nodiscard]] bool keeps_rate(const QueueClient& worker) const {
    return phase_ == Phase::kMeasure && options_.per_second > 0 &&
           (worker.produces || options_.stock > 0);
  }

  // Sends the worker's next request, or puts the worker on the idle list until a request is due.
  void go_on(QueueClient& worker) {
    if (worker.descriptor < 0 || !worker.asked.empty()) {
      return;
    }
    if (worker.produces && worker.batch.first != 0) {
      ask(worker, RequestKind::kSend);  // resend the batch, whose response was lost
    } else if (keeps_rate(worker)) {
      idle_[worker.produces ? 0 : 1].push_back(worker.number);
    } else {
      begin(worker, Time::now());
    }
  }
  void begin(QueueClient& worker, Time::time_point due) {
    worker.due = due;
    if (!worker.produces) {
      if (phase_ != Phase::kStock) {
        ask(worker, RequestKind::kTake);
      }
      return;
    }
    const bool may_send =
        phase_ == Phase::kStock ? messages_.size() < options_.stock : phase_ == Phase::kMeasure;
    if (may_send) {
      worker.batch = {messages_.size() + 1, options_.batch};  // message numbers start at 1
      messages_.resize(messages_.size() + options_.batch, TrackedMessage{.due = due});
      ask(worker, RequestKind::kSend);
    }
  }

  // Hands the requests of an open-loop load to idle clients as they become due. If no client is
  // idle, the request is sent late, and the delay counts towards its latency.
  void keep_rate(Time::time_point now) {
    const auto distance = std::chrono::nanoseconds(
        options_.per_second > 0 ? static_cast<int64_t>(1e9 / options_.per_second) : 0);
    for (size_t role = 0; role < idle_.size() && distance.count() > 0; ++role) {
      for (; next_due_[role] <= now && !idle_[role].empty(); next_due_[role] += distance) {
        QueueClient& worker = workers_[idle_[role].front()];
        idle_[role].pop_front();
        if (worker.descriptor >= 0 && worker.asked.empty()) {
          begin(worker, next_due_[role]);
        }
      }
    }
  }

  // ---- sockets ----------------------------------------------------------------------------------

  void turn() {
    connect_lost();
    const Time::time_point now = Time::now();
    if (phase_ == Phase::kMeasure) {
      keep_rate(now);
    } else if (phase_ == Phase::kDrain) {
      wake_idle();
    }
    std::array<epoll_event, kAnswersMax> events;
    const timespec timeout = timeout_until_due();
    const int count = epoll_pwait2(ready_, events.data(), kAnswersMax, &timeout, nullptr);
    for (int at = 0; at < count; ++at) {
      QueueClient& worker = workers_[events[static_cast<size_t>(at)].data.u32];
      if (worker.descriptor >= 0) {
        read(worker);
      }
    }
  }
  [[nodiscard]] timespec timeout_until_due() const {
    Time::duration timeout = kTurnLongest;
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
        go_on(workers_[number]);
      }
    }
  }

  void connect_lost() {
    for (const uint32_t number : std::exchange(lost_, {})) {
      QueueClient& worker = workers_[number];
      if (Time::now() < worker.again) {
        lost_.push_back(number);
        continue;
      }
      worker.descriptor = connect_to(options_.ports[worker.port % options_.ports.size()]);
      const std::string queue = name_of(worker);
      const bool is_open =
          worker.descriptor >= 0 &&
          worker.wire->open(worker.descriptor, {queue, worker.produces, options_.batch});
      if (!is_open) {
        close(worker.descriptor);
        worker.descriptor = -1;
        move_on(worker);
        continue;
      }
      epoll_event event{};
      event.events = EPOLLIN;
      event.data.u32 = number;
      (void)epoll_ctl(ready_, EPOLL_CTL_ADD, worker.descriptor, &event);
      go_on(worker);
    }
  }
  void move_on(QueueClient& worker) {
    ++worker.port;
    worker.again = Time::now() + kRedialPause;
    lost_.push_back(worker.number);
  }
  void cut(QueueClient& worker) {
    require(has_fault(), "a client has lost its connection");
    ++result_.cut;
    close(worker.descriptor);
    worker.descriptor = -1;
    for (const ReceivedMessage& taken : worker.taken) {
      messages_[taken.number - 1].is_doubtful = true;
    }
    worker.asked.clear();
    worker.heard.clear();
    worker.taken.clear();  // the server redelivers these messages when their leases expire
    move_on(worker);
  }

  [[nodiscard]] std::string name_of(const QueueClient& worker) const {
    return options_.name + "-" + std::to_string(worker.queue);
  }
  void ask(QueueClient& worker, RequestKind what) {
    const std::string queue = name_of(worker);
    QueueProtocol& wire = *worker.wire;
    request_.clear();
    worker.asked.push_back(what);
    if (what == RequestKind::kSend) {
      wire.send(queue, worker.batch, options_.names, request_);
    } else if (what == RequestKind::kTake) {
      wire.consume(queue, {options_.batch, options_.lease_seconds}, request_);
    } else {
      wire.acknowledge(queue, worker.taken, request_);
      if (!wire.answers_settle() || wire.acks_with_consume()) {
        worker.asked.pop_back();
        confirm_settled(worker, Time::now());
      }
      if (wire.acks_with_consume() || (wire.pipelines() && !keeps_rate(worker))) {
        worker.asked.push_back(RequestKind::kTake);
        wire.consume(queue, {options_.batch, options_.lease_seconds}, request_);
      }
    }
    if (!send_all(worker.descriptor, request_)) {
      cut(worker);
    }
  }

  void read(QueueClient& worker) {
    const ssize_t got = recv(worker.descriptor, bytes_.data(), bytes_.size(), MSG_DONTWAIT);
    if (got < 0 && (errno == EAGAIN || errno == EINTR)) {
      return;
    }
    if (got <= 0) {
      cut(worker);
      return;
    }
    worker.heard.append(bytes_.data(), static_cast<size_t>(got));
    size_t begin = 0;
    while (!worker.asked.empty()) {
      const std::string_view heard = std::string_view(worker.heard).substr(begin);
      const size_t size = worker.wire->whole(worker.asked.front(), heard);
      if (size == 0) {
        break;
      }
      begin += size;
      read_response(worker, heard.substr(0, size));
    }
    worker.heard.erase(0, begin);
    go_on(worker);
  }

  // ---- responses --------------------------------------------------------------------------------

  void read_response(QueueClient& worker, std::string_view answer) {
    const RequestKind asked = worker.asked.front();
    worker.asked.pop_front();
    const Time::time_point now = Time::now();
    if (!worker.wire->is_good(answer)) {
      require(options_.fault != nullptr,
              "a client got an unexpected response: " + std::string(answer));
      cut(worker);  // try another node
    } else if (asked == RequestKind::kSend) {
      confirm_sent(worker, now);
    } else if (asked == RequestKind::kTake) {
      handle_response(worker, answer, now);
    } else {
      confirm_settled(worker, now);
    }
  }
  void confirm_sent(QueueClient& worker, Time::time_point now) {
    result_.enqueue.record(nanos_between(worker.due, now));
    for (uint32_t n = 0; n < worker.batch.count; ++n) {
      TrackedMessage& message = messages_[worker.batch.first - 1 + n];
      message.is_sent = true;
      if (!message.is_settled) {
        ++open_;
      }
    }
    result_.sent += worker.batch.count;
    worker.batch = {};
    progress_ = now;
  }
  void handle_response(QueueClient& worker, std::string_view answer, Time::time_point now) {
    worker.taken = worker.wire->taken(answer);
    if (worker.taken.empty()) {
      return;
    }
    if (options_.stock > 0 && phase_ == Phase::kMeasure) {
      result_.dequeue.record(nanos_between(worker.due, now));
    }
    for (const ReceivedMessage& taken : worker.taken) {
      TrackedMessage& message = messages_.at(taken.number - 1);
      ++message.deliveries;
      message.is_doubtful = false;
      if (has_fault() && taken.number >= first_after_fault_) {
        recovered_.insert(worker.queue);
      }
      if (phase_ == Phase::kMeasure && message.deliveries == 1) {
        result_.delivery.record(nanos_between(message.due, now));
      }
    }
    Time::time_point& last = last_delivery_[worker.queue];
    if (phase_ == Phase::kMeasure) {
      result_.longest_gap_ms = std::max(result_.longest_gap_ms, seconds_between(last, now) * 1e3);
    }
    last = now;
    ask(worker, RequestKind::kSettle);
  }
  // Marks the worker's messages as acknowledged. A consumer may acknowledge a message before its
  // producer has received the response to the enqueue. Such a message was never added to the count
  // of outstanding messages (open_), so it is not subtracted.
  void confirm_settled(QueueClient& worker, Time::time_point now) {
    for (const ReceivedMessage& taken : worker.taken) {
      TrackedMessage& message = messages_[taken.number - 1];
      if (!std::exchange(message.is_settled, true)) {
        ++result_.settled;
        if (message.is_sent) {
          --open_;
        }
      }
    }
    worker.taken.clear();
    progress_ = now;
  }

  const QueueLoadOptions options_;
  Phase phase_ = Phase::kMeasure;
  std::vector<QueueClient> workers_;
  std::vector<uint32_t> lost_;                // clients without a connection
  std::array<std::deque<uint32_t>, 2> idle_;  // producers [0] and consumers [1] without a request
  std::array<Time::time_point, 2> next_due_ = {};
  std::vector<TrackedMessage> messages_;         // indexed by message number - 1
  int64_t open_ = 0;                             // messages enqueued but not yet acknowledged
  std::vector<Time::time_point> last_delivery_;  // per queue
  uint64_t first_after_fault_ = 0;               // first message number after the failure
  std::set<uint32_t> recovered_;                 // queues that delivered a message sent after it
  const int ready_ = epoll_create1(EPOLL_CLOEXEC);
  std::string request_;
  std::array<char, 262'144> bytes_ = {};
  QueueLoadResult result_;
  Time::time_point begun_;
  Time::time_point progress_;
};

}  // namespace

void require_acknowledged(const QuorateStore& store, const QueueLoadOptions& options,
                          uint64_t sent) {
  wait_for("the acknowledgement of all messages", [&] {
    uint64_t acknowledged = 0;
    for (uint32_t queue = 0; queue < options.queues; ++queue) {
      const std::string path = "/v1/queues/" + options.name + "-" + std::to_string(queue);
      acknowledged += json_number(store.get(path), "acknowledged");
    }
    return acknowledged == sent;
  });
}

QueueLoadResult run_queue_load(const QueueLoadOptions& options) {
  return std::make_unique<QueueLoad>(options)->run();
}

}  // namespace quorate::bench
