// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/queue_workload.h"

#include <algorithm>

#include "base/format.h"

namespace quorate::sim {
namespace {

namespace queue = service::queue;

// The names of the three queues. "patient" redelivers messages without limit, "strict" dead-letters
// them after a few deliveries, and "spread" is partitioned.
constexpr std::string_view kQueueNames[] = {"patient", "strict", "spread"};
constexpr size_t kDeadLetteringQueueIndex = 1;
constexpr size_t kPartitionedQueueIndex = 2;
constexpr uint64_t kPartitions = 2;
constexpr uint64_t kDeliveriesMax = 3;
constexpr uint64_t kQueueKeys = 3;
constexpr std::string_view kFenceLockName = "leader";
// A client repeats a request after this time, which is longer than any request should take.
constexpr Duration kQueueTimeout = Duration::seconds(2);

// Returns the body of a message. Most bodies are too long to be stored inline, in order to exercise
// the spill files, in which a node keeps message bodies on disk.
std::string body_of(uint64_t number) {
  return std::to_string(number) + std::string(1 + number * 37 % 900, ' ');
}

}  // namespace

QueueWorkload::QueueWorkload(Cluster& cluster)
    : Workload(cluster, cluster.plan().queue_clients),
      client_count_(cluster.plan().queue_clients),
      fences_(std::size(kQueueNames)) {}

void QueueWorkload::start() {
  for (uint32_t client = 0; client < client_count_; ++client) {
    if (client % 2 == 0) {
      produce(client);
    } else {
      consume(client);
    }
  }
  if (client_count_ != 0) {
    redrive();
  }
}

// ---- producers ----------------------------------------------------------------------------------

void QueueWorkload::produce(uint32_t client) {
  if (stopped_) {
    return;
  }
  TrackedMessage message{.number = ++last_number_, .queue = prng_.below(std::size(kQueueNames))};
  if (message.queue == kPartitionedQueueIndex && !has_partitions_) {
    message.queue = 0;
  }
  if (prng_.bernoulli(2, 3)) {
    message.key = "k" + std::to_string(prng_.below(kQueueKeys));
  } else {
    message.key = "";
  }
  messages_.emplace(message.number, message);
  unacknowledged_.insert(message.number);
  send(message.number, cluster_.random_entry_node(prng_));
  world_.schedule_after(think_time(), [this, client] { produce(client); });
}

// Repeats the request until the message is known to be accepted, however long that takes.
void QueueWorkload::send(uint64_t number, NodeId node) {
  TrackedMessage& message = messages_.at(number);
  if (message.is_accepted) {
    return;
  }
  world_.schedule_after(kQueueTimeout, [this, number, node] { send(number, node); });
  QueueFrontend* const frontend = random_frontend<QueueFrontend>(node);
  if (frontend == nullptr) {
    return;
  }
  const std::string text = std::to_string(number);
  const std::string body = body_of(number);
  queue::Produce::Message outgoing{.body = body, .key = message.key, .dedup_id = text};
  outgoing.priority = prng_.below(3);
  if (prng_.bernoulli(1, 5)) {
    outgoing.delay = Duration::millis(prng_.between(1, 400));
  } else {
    outgoing.delay = Duration();
  }
  frontend->api().call(
      queue::Produce{kQueueNames[message.queue], {outgoing}}, {.timeout = Duration::seconds(1)},
      [this, number](const Result<queue::ProduceResult>& produced, const state::AnswerOrigin&) {
        if (!produced.ok()) {
          return;
        }
        TrackedMessage& tracked = messages_.at(number);
        tracked.is_accepted = true;
        if (tracked.id.none()) {
          tracked.id = produced->messages.front().id;
        }
        world_.count(produced->messages.front().is_new ? "queue_taken" : "queue_known");
      });
}

// ---- consumers ----------------------------------------------------------------------------------

void QueueWorkload::consume(uint32_t client) {
  NodeId node;
  QueueFrontend* const frontend = random_frontend<QueueFrontend>(node);
  if (frontend == nullptr) {
    world_.schedule_after(Duration::millis(50), [this, client] { consume(client); });
    return;
  }
  const size_t queue_index = prng_.below(std::size(kQueueNames));
  // Consumers use no fencing tokens in the final phase, because rejections would only delay
  // draining the queues.
  const bool is_fenced =
      !stopped_ && queue_index != kPartitionedQueueIndex && prng_.bernoulli(1, 4);
  const Token token = is_fenced ? ++last_token_ : Token();
  verb::Fence fence;
  if (!token.none()) {
    fence = {{}, kFenceLockName, token};
  }
  const auto responded = std::make_shared<bool>(false);
  const queue::Consume command{.queue = kQueueNames[queue_index],
                               .limit = 1 + prng_.below(4),
                               .lease = Duration::millis(prng_.between(200, 1'500))};
  const uint64_t call_id = frontend->api().call(
      command,
      {.timeout = Duration::seconds(1),
       .fence = fence,
       .wait_until = world_.now() + Duration::millis(prng_.between(0, stopped_ ? 50 : 1'000))},
      [=, this](const Result<queue::ConsumeResult>& delivered, const state::AnswerOrigin& origin) {
        if (!std::exchange(*responded, true)) {
          on_consumed(client, queue_index, token, delivered, origin);
        }
      });
  // One consumer in ten disconnects early. The others give up after a timeout, because the node may
  // have crashed.
  const bool cancels_early = prng_.bernoulli(1, 10);
  world_.schedule_after(
      cancels_early ? Duration::millis(prng_.between(1, 300)) : kQueueTimeout * 2,
      [=, this, incarnation = cluster_.incarnation(node)] {
        if (std::exchange(*responded, true)) {
          return;
        }
        if (cluster_.is_running(node) && cluster_.incarnation(node) == incarnation) {
          cluster_.frontend<QueueFrontend>(node)->api().cancel_call(call_id);
        }
        world_.count("queue_left");
        consume(client);
      });
}

void QueueWorkload::on_consumed(uint32_t client, size_t queue_index, Token token,
                                const Result<queue::ConsumeResult>& delivered,
                                const state::AnswerOrigin& origin) {
  if (delivered.ok() && !delivered->messages.empty()) {
    if (!token.none()) {
      fences_[queue_index].max_token_by_index[origin.index] =
          std::max(fences_[queue_index].max_token_by_index[origin.index], token);
    }
    for (const queue::MessageView& view : delivered->messages) {
      const auto found = messages_.find(std::stoull(std::string(view.body)));
      if (found == messages_.end() || found->second.queue != queue_index ||
          view.body != body_of(found->first)) {
        report_violation("a queue delivered a message that was not sent to it: " +
                         std::string(view.body));
        return;
      }
      check_delivery(found->second, view, origin.index);
      const LeasedMessage leased{found->first, delivered->receipt_of(view), token};
      world_.schedule_after(Duration::millis(prng_.between(0, stopped_ ? 50 : 800)),
                            [this, leased] { ack_or_nack(leased); });
    }
  }
  world_.schedule_after(think_time(), [this, client] { consume(client); });
}

void QueueWorkload::check_delivery(TrackedMessage& message, const queue::MessageView& view,
                                   Index log_index) {
  world_.count(view.deliveries > 1 ? "queue_redelivered" : "queue_delivered");
  const std::string name = str_format("message {}", message.number);
  if (message.ack_index != Index() && message.ack_index < log_index) {
    report_violation(name + " was delivered after it was acknowledged");
  }
  // A message must keep its id. The exception is the queue named "strict", which dead-letters
  // messages: redriving such a message gives it a new id.
  if (message.queue != kDeadLetteringQueueIndex && !message.id.none() && message.id != view.id) {
    report_violation(name + " was enqueued twice");
  }
  message.id = view.id;
  if (view.delivery > message.last_delivery) {
    message.last_delivery = view.delivery;
    message.last_delivery_index = log_index;
  }
  if (message.ack_index != Index() && view.delivery > message.acked_delivery &&
      log_index < message.ack_index) {
    report_violation(name + " was acknowledged with a stale receipt");
  }
  check_order(message);
}

// Checks that no earlier message with the same key is still pending. A message for which an Ack was
// sent counts as done, because the Ack may have succeeded without a response.
void QueueWorkload::check_order(const TrackedMessage& message) {
  if (message.key.empty() || message.queue == kDeadLetteringQueueIndex) {
    return;
  }
  for (const uint64_t number : unacknowledged_) {
    const TrackedMessage& other = messages_.at(number);
    if (other.queue == message.queue && other.key == message.key && !other.id.none() &&
        other.id < message.id) {
      report_violation(
          str_format("message {} overtook message {} with the same key", message.number, number));
    }
  }
}

void QueueWorkload::ack_or_nack(const LeasedMessage& leased) {
  const uint64_t choice = stopped_ ? 9 : prng_.below(10);
  NodeId node;
  QueueFrontend* const frontend = random_frontend<QueueFrontend>(node);
  if (choice == 0 || frontend == nullptr) {
    world_.count("queue_forsaken");
    return;
  }
  if (choice > 2) {
    acknowledge(leased);
    return;
  }
  const std::string_view name = kQueueNames[messages_.at(leased.message).queue];
  const auto ignore_response = [](const Result<queue::ReceiptBatchResult>&,
                                  const state::AnswerOrigin&) {};
  if (choice == 1) {
    Duration delay;
    if (prng_.bernoulli(1, 2)) {
      delay = Duration::millis(100);
    }
    frontend->api().call(queue::Nack{name, {leased.receipt}, delay, false}, {}, ignore_response);
  } else {
    frontend->api().call(queue::Extend{name, {leased.receipt}, Duration::seconds(1)}, {},
                         ignore_response);
    world_.schedule_after(Duration::millis(500), [this, leased] { ack_or_nack(leased); });
  }
}

void QueueWorkload::acknowledge(const LeasedMessage& leased) {
  NodeId node;
  QueueFrontend* const frontend = random_frontend<QueueFrontend>(node);
  if (frontend == nullptr) {
    return;
  }
  TrackedMessage& message = messages_.at(leased.message);
  unacknowledged_.erase(message.number);
  verb::Fence fence;
  if (!leased.token.none()) {
    fence = {{}, kFenceLockName, leased.token};
  }
  frontend->api().call(
      queue::Ack{kQueueNames[message.queue], {leased.receipt}},
      {.timeout = Duration::seconds(1), .fence = fence},
      [this, leased](const Result<queue::ReceiptBatchResult>& ack_result,
                     const state::AnswerOrigin& origin) {
        if (ack_result.ok()) {
          on_acknowledged(leased, origin.index);
        } else {
          world_.count("queue_ack_" + std::string(info_of(ack_result.status().code()).name));
        }
      });
}

void QueueWorkload::on_acknowledged(const LeasedMessage& leased, Index log_index) {
  world_.count("queue_acknowledged");
  TrackedMessage& message = messages_.at(leased.message);
  const std::string name = str_format("message {}", message.number);
  if (message.ack_index != Index()) {
    report_violation(name + " was acknowledged twice");
  }
  if (message.last_delivery > leased.receipt.delivery && message.last_delivery_index < log_index) {
    report_violation(name + " was acknowledged with a stale receipt");
  }
  const std::map<Index, Token>& tokens = fences_[message.queue].max_token_by_index;
  for (auto each = tokens.begin(); each != tokens.end() && each->first < log_index; ++each) {
    if (!leased.token.none() && each->second > leased.token) {
      report_violation(name + " was acknowledged with a stale fencing token");
    }
  }
  message.ack_index = log_index;
  message.acked_delivery = leased.receipt.delivery;
}

// ---- operators ----------------------------------------------------------------------------------

void QueueWorkload::redrive() {
  world_.schedule_after(Duration::seconds(1), [this] { redrive(); });
  NodeId node;
  if (QueueFrontend* const frontend = random_frontend<QueueFrontend>(node)) {
    const auto ignore_response = [](const Result<queue::ConfigureResult>&,
                                    const state::AnswerOrigin&) {};
    frontend->api().call(queue::Configure{.queue = kQueueNames[kDeadLetteringQueueIndex],
                                          .deliveries_max = kDeliveriesMax},
                         {}, ignore_response);
    frontend->api().call(queue::Configure{.queue = kQueueNames[0], .deliveries_max = 0}, {},
                         ignore_response);
    frontend->api().call(
        queue::Configure{.queue = kQueueNames[kPartitionedQueueIndex],
                         .deliveries_max = 0,
                         .partitions = kPartitions},
        {}, [this](const Result<queue::ConfigureResult>& done, const state::AnswerOrigin&) {
          has_partitions_ = has_partitions_ || done.ok();
          world_.count(done.ok() ? "queue_spread" : "queue_not_spread");
        });
    frontend->api().call(
        queue::Redrive{kQueueNames[kDeadLetteringQueueIndex], {}}, {},
        [this](const Result<queue::BulkOperationResult>& moved, const state::AnswerOrigin&) {
          if (moved.ok() && moved->count != 0) {
            world_.count("queue_redriven");
          }
        });
  }
}

uint64_t QueueWorkload::messages_left_in(std::string_view name) {
  uint64_t remaining = 0;
  for (uint32_t group = 1; group <= cluster_.plan().groups; ++group) {
    const state::LocalReadView view = newest_replica_view(GroupId(group), state::ServiceId::kQueue);
    if (const auto* const state = state::machine_cast<queue::State>(view.machine)) {
      const queue::Answer answer = state->query(queue::Info{name}, view.now);
      if (const auto* const details = std::get_if<queue::QueueDetails>(&answer)) {
        const queue::MessageCounts& counts = details->counts;
        remaining += counts.waiting + counts.delayed + counts.in_flight + counts.dead;
      }
    }
  }
  return remaining;
}

// Returns "" if the queues are empty and an Ack was sent for every message. A message that
// disappeared without an Ack is reported as lost.
std::string QueueWorkload::describe_unfinished() {
  for (const auto& [number, message] : messages_) {
    if (!message.is_accepted) {
      return str_format("message {} was never accepted by its queue", number);
    }
  }
  for (const std::string_view name : kQueueNames) {
    if (const uint64_t remaining = messages_left_in(name); remaining != 0) {
      return str_format("{} still has {} messages", name, remaining);
    }
  }
  for (const auto& [number, message] : messages_) {
    if (unacknowledged_.contains(number)) {
      return str_format("message {} was accepted and then lost", number);
    }
  }
  return "";
}

}  // namespace quorate::sim
