// SPDX-License-Identifier: Apache-2.0
// Queue sends the commands of the queue service over the Redis protocol, and copies their results
// into the public structs.
#include "quorate/queue.h"

#include <algorithm>

#include "clients/cpp/batching.h"
#include "clients/cpp/core.h"
#include "clients/cpp/verbs.h"
#include "service/queue/partition_verbs.h"

namespace quorate {
namespace {

namespace queue = service::queue;
using Messages = Queue::Messages;

// A long wait is split into requests of at most this duration, so that the client notices an
// unresponsive node.
constexpr std::chrono::seconds kWaitSliceMax(5);

Result<Messages> as_messages(Reply reply) {
  const auto delivered = wire::decode_response<queue::Consume>(std::move(reply));
  RETURN_IF_ERROR(delivered);
  Messages messages;
  for (const queue::ConsumeResult::Delivery& delivery : delivered->messages) {
    if (delivery.receipt == queue::Receipt()) {
      return wire::unexpected_reply({});
    }
    messages.push_back({.receipt = queue::text_of(delivery.receipt),
                        .id = delivery.id.value(),
                        .body = std::string(delivery.body),
                        .key = std::string(delivery.key),
                        .priority = delivery.priority,
                        .deliveries = delivery.deliveries,
                        .produced_at_ms = delivery.produced_at.millis()});
    for (const queue::MessageHeader& header : delivery.headers) {
      messages.back().headers.emplace_back(header.name, header.value);
    }
  }
  return messages;
}

Result<std::vector<uint64_t>> as_ids(Reply reply) {
  if (reply.kind != Reply::Kind::kArray) {
    return wire::unexpected_reply(reply);
  }
  std::vector<uint64_t> ids;
  for (const Reply& id : reply.items) {
    ids.push_back(static_cast<uint64_t>(id.integer));
  }
  return ids;
}

Status as_configured(Reply reply) {
  if (reply.text != "OK") {
    return wire::unexpected_reply(reply);
  }
  return Status::success();
}

Result<std::vector<QueuePartition>> as_partitions(Reply reply) {
  const auto partition_list = wire::decode_response<queue::Partitions>(std::move(reply));
  if (!partition_list.ok()) {  // an unknown queue gives a null reply
    return Status(Code::kNotFound, "no such queue");
  }
  std::vector<QueuePartition> partitions;
  for (const queue::PartitionList::PartitionInfo& partition_info : partition_list->partitions) {
    partitions.push_back({partition_info.partition, partition_info.group.value(),
                          partition_info.leader.value(), partition_info.counts.waiting,
                          partition_info.counts.in_flight});
  }
  return partitions;
}

template <class V>
std::vector<std::string> queue_words(const V& verb) {
  return client::to_redis_command("queue", V::kVerb, client::RequestFields(verb));
}

wire::Words views_of(const std::vector<std::string>& words) { return {words.begin(), words.end()}; }

int queue_slot(std::string_view name) { return wire::kFirstObjectSlot + slot_of(name); }

wire::WriteTarget queue_target(std::string_view name) { return {name, wire::kFirstObjectSlot}; }

// The parts of a batch share one idempotency key and one timeout, and have no fence.
bool may_batch(const WriteOptions& options) {
  return !options.fence && !options.idempotency_key && !options.timeout;
}

// The queue service uses zero for "the setting of the queue".
Duration duration_or_default(std::optional<Duration> duration) {
  return wire::round_up_to_millis(duration.value_or(Duration()));
}

// Sends a QUEUE.PRODUCE or QUEUE.ACK that may become a part of a QUEUE.BATCH.
Pending<uint64_t> write_batchable(wire::ClientCore& core, const wire::Words& words,
                                  const char* verb) {
  const wire::RequestWithResult<uint64_t> call(wire::as_number<uint64_t>, core.timeout());
  const std::string_view name = words[1];
  call.request->slot = queue_slot(name);
  wire::set_command(words, std::nullopt, core.next_idempotency_key(), *call.request);
  wire::allow_batching({"QUEUE.BATCH", std::string(name), verb}, {words.begin() + 2, words.end()},
                       *call.request);
  core.submit(call.request);
  return call.pending();
}

// Sends an Ack, a Nack or an Extend with the receipts of the messages.
template <class V>
Pending<uint64_t> send_receipts(wire::ClientCore& core, V command,
                                std::span<const QueueMessage> messages,
                                const WriteOptions& options) {
  for (const QueueMessage& message : messages) {
    const Result<queue::Receipt> receipt = queue::Receipt::parse(message.receipt);
    if (!receipt.ok()) {
      return wire::invalid_call<uint64_t>(receipt.status().message());
    }
    command.receipts.push_back(*receipt);
  }
  const std::vector<std::string> words = queue_words(command);
  if (std::same_as<V, queue::Ack> && may_batch(options) && !messages.empty()) {
    return write_batchable(core, views_of(words), "ACK");
  }
  return wire::send_write<uint64_t>(core, views_of(words), queue_target(command.queue), options,
                                    wire::as_number<uint64_t>);
}

// The state of one consume() call. A request that does not wait uses the shared connection, and a
// blocking request has a dedicated one.
class ConsumeCall : public std::enable_shared_from_this<ConsumeCall> {
 public:
  ConsumeCall(wire::ClientCore& core, std::string_view name, const ConsumeOptions& options)
      : core_(core),
        key_slot_(queue_slot(name)),
        words_(
            queue_words(queue::Consume{name, options.limit, duration_or_default(options.lease)})),
        fence_(options.fence),
        deadline_(wire::deadline_after(options.wait)) {}

  void send_consume(std::chrono::milliseconds remaining_wait,
                    std::span<const QueueMessage> ack = {}) {
    const auto wait = std::clamp<std::chrono::milliseconds>(remaining_wait, {}, kWaitSliceMax);
    const auto request = std::make_shared<wire::Request>();
    request->slot = key_slot_;
    request->block_time = wait;
    request->reuses_connection = true;
    request->deadline = wire::deadline_after(core_.timeout()) + wait;
    request->done = [self = shared_from_this()](wire::ParsedReply reply) {
      if (reply.ok()) {
        self->on_messages(as_messages(std::move(*reply)));
      } else {
        self->on_messages(Result<Messages>(reply.status()));
      }
    };
    const std::string millis = std::to_string(wait.count());
    wire::Words words = views_of(words_);
    for (const QueueMessage& message : ack) {
      words.insert(words.end(), {"ACK", message.receipt});
    }
    if (wait.count() != 0) {
      words.insert(words.end(), {"WAIT", millis});
    }
    wire::set_command(words, fence_, {}, *request);
    // A lost delivery is repeated, but an acknowledgement stays in effect.
    request->is_write = !ack.empty();
    core_.submit(request);
  }

  const std::shared_ptr<Pending<Messages>::Slot> slot = std::make_shared<Pending<Messages>::Slot>();

 private:
  void on_messages(Result<Messages> messages) {
    const auto remaining_wait =
        std::chrono::ceil<std::chrono::milliseconds>(deadline_ - wire::now());
    if (!messages.ok() || !messages->empty() || remaining_wait.count() <= 0) {
      return slot->fill(std::move(messages));
    }
    send_consume(remaining_wait);
  }

  wire::ClientCore& core_;
  const int key_slot_;
  const std::vector<std::string> words_;
  const std::optional<Fence> fence_;
  const wire::Time deadline_;
};

}  // namespace

// QUEUE.PRODUCE takes one message: its body, followed by its other fields as options.
Pending<uint64_t> Queue::produce(std::string_view body, const ProduceOptions& options) {
  const Status status = wire::first_error({wire::require_not_empty("key", options.key),
                                           wire::require_not_empty("id", options.id),
                                           wire::require_positive("ttl", options.ttl)});
  if (!status.ok()) {
    return wire::failed_call<uint64_t>(status);
  }
  const std::string key = options.key.value_or("");
  const std::string id = options.id.value_or("");
  queue::Produce::Message message{.key = key,
                                  .priority = options.priority,
                                  .delay = wire::round_up_to_millis(options.delay),
                                  .ttl = duration_or_default(options.ttl),
                                  .dedup_id = id};
  for (const auto& [name, value] : options.headers) {
    message.headers.push_back({name, value});
  }
  wire::Words words = {"QUEUE.PRODUCE", name_, body};
  std::vector<std::string> owned_words;
  if (message != queue::Produce::Message()) {  // skip the encoding if there are no options
    owned_words =
        client::to_redis_command("queue", queue::Produce::kVerb, client::RequestFields(message));
    words.insert(words.end(), owned_words.begin() + 1, owned_words.end());
  }
  const WriteOptions write_options = wire::write_options_of(options);
  // A key or an id selects a partition, and a batch over several partitions could fail halfway.
  if (may_batch(write_options) && !options.key && !options.id) {
    return write_batchable(*client_.core_, words, "PRODUCE");
  }
  return wire::send_write<uint64_t>(*client_.core_, words, queue_target(name_), write_options,
                                    wire::as_number<uint64_t>);
}

Pending<std::vector<uint64_t>> Queue::produce_many(const std::vector<std::string>& bodies,
                                                   const WriteOptions& options) {
  wire::Words words = {"QUEUE.PRODUCEMANY", name_};
  words.append_range(bodies);
  return wire::send_write<std::vector<uint64_t>>(*client_.core_, words, queue_target(name_),
                                                 options, as_ids);
}

Pending<Messages> Queue::consume(const ConsumeOptions& options) {
  const Status status =
      wire::first_error({wire::require_positive("limit", options.limit),
                         wire::require_positive("lease", options.lease),
                         wire::check_options(WriteOptions{.fence = options.fence})});
  if (!status.ok()) {
    return wire::failed_call<Messages>(status);
  }
  const auto call = std::make_shared<ConsumeCall>(*client_.core_, name_, options);
  if (options.ack == nullptr) {
    call->send_consume({});  // stays in order with the earlier calls on the shared connection
  } else {
    call->send_consume(std::chrono::milliseconds(options.wait.millis()), *options.ack);
  }
  return Pending<Messages>(call->slot);
}

Pending<uint64_t> Queue::ack(const Messages& messages, const WriteOptions& options) {
  return send_receipts(*client_.core_, queue::Ack{name_}, messages, options);
}

Pending<uint64_t> Queue::ack(const QueueMessage& message, const WriteOptions& options) {
  return send_receipts(*client_.core_, queue::Ack{name_}, {&message, 1}, options);
}

Pending<uint64_t> Queue::nack(const Messages& messages, Duration delay,
                              const WriteOptions& options) {
  const queue::Nack command{.queue = name_, .delay = wire::round_up_to_millis(delay)};
  return send_receipts(*client_.core_, command, messages, options);
}

Pending<uint64_t> Queue::extend(const Messages& messages, std::optional<Duration> lease,
                                const WriteOptions& options) {
  if (Status status = wire::require_positive("lease", lease); !status.ok()) {
    return wire::failed_call<uint64_t>(std::move(status));
  }
  const queue::Extend command{.queue = name_, .lease = duration_or_default(lease)};
  return send_receipts(*client_.core_, command, messages, options);
}

Pending<void> Queue::configure(const QueueSettings& settings) {
  const Status status =
      wire::first_error({wire::require_positive("partitions", settings.partitions),
                         wire::require_positive("lease", settings.lease),
                         wire::require_positive("deliveries_max", settings.deliveries_max),
                         wire::require_positive("ttl", settings.ttl),
                         wire::require_positive("messages_max", settings.messages_max)});
  if (!status.ok()) {
    return wire::failed_call<void>(status);
  }
  const auto encode_ttl = [](Duration ttl) {
    return ttl >= Duration::max() ? Duration() : wire::round_up_to_millis(ttl);
  };
  const queue::Configure verb{.queue = name_,
                              .lease = settings.lease.transform(wire::round_up_to_millis),
                              .deliveries_max = wire::encode_limit(settings.deliveries_max),
                              .ttl = settings.ttl.transform(encode_ttl),
                              .messages_max = wire::encode_limit(settings.messages_max),
                              .paused = settings.paused,
                              .partitions = settings.partitions};
  return wire::send_write<void>(*client_.core_, views_of(queue_words(verb)), queue_target(name_),
                                {}, as_configured);
}

Pending<std::vector<QueuePartition>> Queue::partitions() {
  return wire::send_read_to_slot(*client_.core_, views_of(queue_words(queue::Partitions{name_})),
                                 queue_slot(name_), {}, as_partitions);
}

}  // namespace quorate
