// SPDX-License-Identifier: Apache-2.0
#include "bench/common/queue_load.h"

#include <algorithm>
#include <deque>
#include <memory>
#include <utility>

#include "base/format.h"
#include "base/hash.h"
#include "bench/common/http.h"
#include "bench/common/peers.h"

namespace quorate::bench {
namespace {

constexpr double kDrainPollSeconds = 0.05;
constexpr double kBacklogPollSeconds = 0.005;

struct QueueClient {
  std::unique_ptr<QueueProtocol> protocol;
  size_t queue = 0;
  uint16_t slot = 0;
  LoadClient* client = nullptr;
  RequestKind awaited = RequestKind::kSend;  // the kind of the next response
  std::string request = {};
};

struct TrackedMessage {
  Time::time_point due = {};
  bool is_sent = false;
  bool is_delivered = false;
};

class QueueLoad {
 public:
  explicit QueueLoad(const QueueLoadOptions& options) : options_(options) {}

  QueueLoadResult run() {
    LoadStats stats;
    if (options_.backlog > 0) {
      const uint32_t requests = (options_.backlog + options_.batch - 1) / options_.batch;
      stats = run_clients(options_.plan.for_operations(requests), 0);
    }
    if (!options_.enqueue_only) {
      stats = run_clients(options_.plan, options_.consumers);
    }
    require(!options_.plan.is_strict || options_.plan.inject_fault || duplicates_ == 0,
            "a message was delivered twice");
    stats.counters.push_back({"duplicates", static_cast<double>(duplicates_), "messages"});
    return {std::move(stats), sent_, sent_ - undelivered_, duplicates_};
  }

 private:
  LoadStats run_clients(const LoadPlan& plan, uint32_t consumers) {
    std::vector<std::string> operations = {"enqueue", "deliver"};
    if (options_.backlog > 0) {
      operations.emplace_back("dequeue");
    }
    const bool is_http = options_.make_protocol()->is_http();
    LoadDriver& driver = driver_.emplace(plan, is_http ? LoadProtocol::kHttp : LoadProtocol::kResp,
                                         operations, 2 * options_.queues.size());
    enqueue_pacer_ = {plan.per_second};
    dequeue_pacer_ = {options_.backlog > 0 ? plan.per_second : 0};
    for (uint32_t number = 0; number < options_.producers; ++number) {
      driver.spawn(produce(add_client(number, true)));
    }
    for (uint32_t number = 0; number < consumers; ++number) {
      driver.spawn_background(consume(add_client(number, false)));
    }
    if (consumers > 0) {
      driver.spawn(check_deliveries());
    }
    LoadStats stats = driver.run();
    driver_.reset();
    return stats;
  }

  QueueClient& add_client(uint32_t number, bool is_producer) {
    const size_t queue = number % options_.queues.size();
    const std::string& name = options_.queues[queue];
    QueueClient& worker = workers_.emplace_back(options_.make_protocol(), queue, slot_of(name));
    ClientDialect dialect;
    if (!worker.protocol->is_http()) {
      const QueueProtocol::OpenOptions open = {name, is_producer, options_.batch};
      dialect = {
          [&worker, open](int descriptor) { return worker.protocol->open(descriptor, open); },
          [&worker](std::string_view bytes) {
            return worker.protocol->response_size(worker.awaited, bytes);
          },
          [&worker](std::string_view response) { return worker.protocol->is_success(response); }};
    }
    const size_t turn = options_.spreads_clients ? number / options_.queues.size() : 0;
    worker.client = &driver_->add_client(queue + turn, std::move(dialect));
    return worker;
  }

  // ---- producers --------------------------------------------------------------------------------

  Async<> produce(QueueClient& worker) {
    ++active_producers_;
    while (const auto due = co_await driver_->next_turn(enqueue_pacer_)) {
      const MessageRange batch = {first_number_ + messages_.size(), options_.batch};
      messages_.resize(messages_.size() + batch.count, {.due = *due});
      worker.request.clear();
      worker.protocol->send(options_.queues[worker.queue], batch, options_.use_dedup_ids,
                            worker.request);
      co_await worker.client->call_until_ok({.bytes = worker.request, .slot = worker.slot});
      driver_->record(QueueLoadResult::kEnqueue, *due, worker.queue);
      confirm_sent(batch);
      while (undelivered_ >= options_.backlog_max && !driver_->has_ended()) {
        co_await driver_->sleep_for(kBacklogPollSeconds);
      }
    }
    --active_producers_;
  }

  // A consumer may receive a message before its producer has the response.
  void confirm_sent(const MessageRange& batch) {
    for (uint32_t at = 0; at < batch.count; ++at) {
      TrackedMessage& message = messages_[batch.first + at - first_number_];
      message.is_sent = true;
      if (!message.is_delivered) {
        ++undelivered_;
      }
    }
    sent_ += batch.count;
    while (!messages_.empty() && messages_.front().is_sent && messages_.front().is_delivered) {
      messages_.pop_front();
      ++first_number_;
    }
  }

  // ---- consumers --------------------------------------------------------------------------------

  Async<> consume(QueueClient& worker) {
    bool has_asked = false;  // the consume was pipelined behind an acknowledgement
    while (true) {
      std::optional<Time::time_point> due;
      if (options_.backlog > 0) {
        due = co_await driver_->next_turn(dequeue_pacer_);
      }
      worker.request.clear();
      if (!std::exchange(has_asked, false)) {
        append_consume(worker);
      }
      worker.awaited = RequestKind::kConsume;
      const std::optional<std::string_view> response = co_await worker.client->call(
          {.bytes = worker.request, .slot = worker.slot, .wait_seconds = kLongPollSeconds});
      if (!response) {
        continue;
      }
      const std::vector<ReceivedMessage> messages = worker.protocol->parse_messages(*response);
      if (messages.empty()) {
        continue;
      }
      if (due) {
        driver_->record(QueueLoadResult::kDequeue, *due, worker.queue);
      }
      for (const ReceivedMessage& message : messages) {
        record_delivery(message.number, worker.queue);
      }
      has_asked = co_await acknowledge(worker, messages);
    }
  }

  // Returns true if it has also sent the next consume. If an acknowledgement fails, the server
  // delivers the messages again when their leases expire.
  Async<bool> acknowledge(QueueClient& worker, const std::vector<ReceivedMessage>& messages) {
    QueueProtocol& protocol = *worker.protocol;
    worker.request.clear();
    protocol.acknowledge(options_.queues[worker.queue], messages, worker.request);
    if (protocol.acks_with_consume()) {
      co_return false;
    }
    const bool is_pipelined = protocol.supports_pipelining() && dequeue_pacer_.per_second == 0;
    if (is_pipelined) {
      append_consume(worker);
    }
    worker.awaited = RequestKind::kAcknowledge;
    const std::optional<std::string_view> response =
        co_await worker.client->call({.bytes = worker.request,
                                      .slot = worker.slot,
                                      .responses = protocol.confirms_acks() ? 1U : 0U});
    co_return is_pipelined&& response.has_value();
  }

  void append_consume(QueueClient& worker) {
    worker.protocol->consume(options_.queues[worker.queue],
                             {options_.batch, options_.lease_seconds}, worker.request);
  }

  void record_delivery(uint64_t number, size_t queue) {
    if (number == 0 || number >= first_number_ + messages_.size()) {
      return driver_->add_check(false, "a consumer received a message that was never sent");
    }
    if (number < first_number_ ||
        std::exchange(messages_[number - first_number_].is_delivered, true)) {
      ++duplicates_;
      return;
    }
    const TrackedMessage& message = messages_[number - first_number_];
    if (message.is_sent) {
      --undelivered_;
    }
    // The deliveries of a queue may pause while its enqueues go on.
    driver_->record(QueueLoadResult::kDeliver, message.due, options_.queues.size() + queue);
  }

  Async<> check_deliveries() {
    while (!driver_->has_failed() && (active_producers_ > 0 || !is_drained())) {
      co_await driver_->sleep_for(kDrainPollSeconds);
    }
    if (undelivered_ > 0) {
      driver_->add_check(false, str_format("{} of {} messages were lost", undelivered_, sent_));
    }
    driver_->add_check(true, "every message was delivered");
  }

  [[nodiscard]] bool is_drained() const {
    return options_.is_drained ? options_.is_drained() : undelivered_ == 0;
  }

  const QueueLoadOptions options_;
  std::deque<QueueClient> workers_;
  std::optional<LoadDriver> driver_;
  Pacer enqueue_pacer_;
  Pacer dequeue_pacer_;
  uint32_t active_producers_ = 0;
  std::deque<TrackedMessage> messages_;  // all earlier ones are sent and delivered
  uint64_t first_number_ = 1;            // of `messages_`
  uint64_t sent_ = 0;
  uint64_t undelivered_ = 0;  // of those that are sent
  uint64_t duplicates_ = 0;
};

}  // namespace

std::vector<std::string> numbered_queues(const std::string& prefix, uint32_t count) {
  std::vector<std::string> names;
  for (uint32_t number = 0; number < count; ++number) {
    names.push_back(str_format("{}-{}", prefix, number));
  }
  return names;
}

QueueLoadResult run_queue_load(const QueueLoadOptions& options) { return QueueLoad(options).run(); }

std::function<bool()> drained_check(const QuorateStore& store,
                                    const std::vector<std::string>& queues) {
  return [&store, queues] {
    return std::ranges::all_of(queues, [&store](const std::string& queue) {
      const std::string counts = store.http_get("/v1/queues/" + queue);
      return json_number(counts, "acknowledged") == json_number(counts, "produced");
    });
  };
}

}  // namespace quorate::bench
