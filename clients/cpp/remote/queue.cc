// SPDX-License-Identifier: Apache-2.0
#include "quorate/queue.h"

#include <algorithm>
#include <deque>

#include "clients/cpp/remote/calls.h"
#include "clients/cpp/remote/command.h"
#include "clients/cpp/remote/core.h"

namespace quorate {

using wire::Call;
using wire::not_expected;
using wire::Words;
using wire::write_of;

namespace {

using Messages = Queue::Messages;

// A node that falls silent is noticed after so long, however long the client waits.
constexpr std::chrono::seconds kWaitSliceMax(5);

// Stores one field of a message by its name. The reply has names and values in turns.
void take_field(const std::string& name, Reply& value, QueueMessage& message) {
  const std::pair<std::string_view, std::string*> texts[] = {
      {"receipt", &message.receipt}, {"body", &message.body}, {"key", &message.key}};
  const std::pair<std::string_view, uint64_t*> numbers[] = {
      {"id", &message.id}, {"priority", &message.priority}, {"deliveries", &message.deliveries}};
  for (const auto& [known, text] : texts) {
    if (name == known) {
      *text = std::move(value.text);
    }
  }
  for (const auto& [known, number] : numbers) {
    if (name == known) {
      *number = static_cast<uint64_t>(value.integer);
    }
  }
  if (name == "produced_at_ms") {
    message.produced_at_ms = value.integer;
  }
  if (name == "headers") {
    for (size_t at = 0; at + 1 < value.items.size(); at += 2) {
      message.headers.emplace_back(std::move(value.items[at].text),
                                   std::move(value.items[at + 1].text));
    }
  }
}

Result<Messages> as_messages(Reply reply) {
  if (reply.kind != Reply::Kind::kArray) {
    return not_expected(reply);
  }
  Messages messages(reply.items.size());
  for (size_t each = 0; each < messages.size(); ++each) {
    std::vector<Reply>& fields = reply.items[each].items;
    for (size_t at = 0; at + 1 < fields.size(); at += 2) {
      take_field(fields[at].text, fields[at + 1], messages[each]);
    }
    if (messages[each].receipt.empty()) {
      return not_expected(reply);
    }
  }
  return messages;
}

Result<uint64_t> as_queue_count(Reply reply) {
  if (reply.kind != Reply::Kind::kInteger) {
    return not_expected(reply);
  }
  return static_cast<uint64_t>(reply.integer);
}

Result<std::vector<uint64_t>> as_ids(Reply reply) {
  if (reply.kind != Reply::Kind::kArray) {
    return not_expected(reply);
  }
  std::vector<uint64_t> ids;
  for (const Reply& id : reply.items) {
    ids.push_back(static_cast<uint64_t>(id.integer));
  }
  return ids;
}

Result<bool> as_configured(Reply reply) {
  return reply.text == "OK" ? Result<bool>(true) : Result<bool>(not_expected(reply));
}

// The reply has "partitions" and the list, each item of which has names and values in turns.
Result<std::vector<QueuePartition>> as_partitions(Reply reply) {
  if (reply.kind == Reply::Kind::kNull) {
    return Status(Code::kNotFound, "no such queue");
  }
  if (reply.items.size() != 2) {
    return not_expected(reply);
  }
  std::vector<QueuePartition> partitions;
  for (const Reply& item : reply.items[1].items) {
    QueuePartition& partition = partitions.emplace_back();
    const std::pair<std::string_view, uint64_t*> numbers[] = {{"partition", &partition.partition},
                                                              {"group", &partition.group},
                                                              {"node", &partition.node},
                                                              {"waiting", &partition.waiting},
                                                              {"in_flight", &partition.in_flight}};
    for (size_t at = 0; at + 1 < item.items.size(); at += 2) {
      for (const auto& [name, number] : numbers) {
        if (item.items[at].text == name) {
          *number = static_cast<uint64_t>(item.items[at + 1].integer);
        }
      }
    }
  }
  return partitions;
}

wire::Command of_receipts(std::string_view verb, const std::string& queue,
                          const Messages& messages) {
  wire::Command command = {verb, queue};
  for (const QueueMessage& message : messages) {
    command.add(message.receipt);
  }
  return command;
}

void add_duration(std::string_view name, Duration duration, wire::Command& command) {
  if (duration != Duration()) {
    command.add(name, static_cast<uint64_t>(duration.millis()));
  }
}

// Asks once like any other call; then, if there was nothing, by requests that wait at the node.
template <class Core>
class Receiving : public std::enable_shared_from_this<Receiving<Core>> {
 public:
  using Slot = Pending<Messages>::Slot;

  Receiving(Core& core, std::string queue, const ReceiveOptions& options)
      : core_(core), queue_(std::move(queue)), options_(options) {
    if (options.fence != nullptr) {
      fence_ = *options.fence;
    }
    until_ = wire::after(options.wait);
  }

  void ask(std::chrono::milliseconds wait) {
    const auto request = std::make_shared<wire::Request>();
    request->slot = slot_of(queue_);
    request->waits = wait;
    request->deadline = wire::after(core_.timeout()) + wait;
    request->done = [self = this->shared_from_this()](wire::Parsed reply) {
      self->hear(reply.ok() ? as_messages(std::move(*reply)) : Result<Messages>(reply.status()));
    };
    wire::Command command = {};
    if (!fence_.lock.empty()) {
      command.add("FENCE", fence_.lock);
      command.add_number(fence_.token);
      command.add("DOMAIN", uint64_t{fence_.domain});
    }
    command.add("QUEUE.CONSUME", queue_);
    command.add("COUNT", options_.limit);
    add_duration("LEASE", options_.lease, command);
    add_duration("WAIT", Duration::millis(wait.count()), command);
    wire::append_command(command.words(), request->bytes);
    core_.submit(request);
  }

  const std::shared_ptr<Slot> slot = std::make_shared<Slot>();

 private:
  void hear(Result<Messages> messages) {
    const auto left =
        std::chrono::ceil<std::chrono::milliseconds>(until_ - std::chrono::steady_clock::now());
    if (!messages.ok() || !messages->empty() || left.count() <= 0) {
      return slot->fill(std::move(messages));
    }
    ask(std::min<std::chrono::milliseconds>(left, kWaitSliceMax));
  }

  Core& core_;
  const std::string queue_;
  const ReceiveOptions options_;  // but for its fence, which the caller owns
  Fence fence_;
  wire::Time until_;
};

}  // namespace

Pending<uint64_t> Queue::send(std::string_view body, const SendOptions& options) {
  wire::Command command = {"QUEUE.PRODUCE", name_, body};
  command.add_if("KEY", options.key);
  command.add_if("ID", options.id);
  if (options.priority != 0) {
    command.add("PRIORITY", options.priority);
  }
  add_duration("DELAY", options.delay, command);
  add_duration("TTL", options.ttl, command);
  if (options.headers != nullptr) {
    for (const auto& [name, value] : *options.headers) {
      command.add("HEADER");
      command.add(name, value);
    }
  }
  return write_of(*client_.core_, command.words(), {name_, options.fence}, as_queue_count);
}

Pending<std::vector<uint64_t>> Queue::send_many(const std::vector<std::string>& bodies,
                                                const Fence* fence) {
  wire::Command command = {"QUEUE.PRODUCEMANY", name_};
  for (const std::string& body : bodies) {
    command.add(body);
  }
  return write_of(*client_.core_, command.words(), {name_, fence}, as_ids);
}

Pending<Messages> Queue::receive(const ReceiveOptions& options) {
  const auto receiving = std::make_shared<Receiving<Client::Core>>(*client_.core_, name_, options);
  receiving->ask({});
  return Pending<Messages>(receiving->slot);
}

Pending<uint64_t> Queue::ack(const Messages& messages, const Fence* fence) {
  return write_of(*client_.core_, of_receipts("QUEUE.ACK", name_, messages).words(), {name_, fence},
                  as_queue_count);
}

Pending<uint64_t> Queue::ack(const QueueMessage& message, const Fence* fence) {
  return write_of(*client_.core_, {"QUEUE.ACK", name_, message.receipt}, {name_, fence},
                  as_queue_count);
}

Pending<uint64_t> Queue::nack(const Messages& messages, Duration delay, const Fence* fence) {
  wire::Command command = of_receipts("QUEUE.NACK", name_, messages);
  add_duration("DELAY", delay, command);
  return write_of(*client_.core_, command.words(), {name_, fence}, as_queue_count);
}

Pending<bool> Queue::configure(const QueueSettings& settings) {
  wire::Command command = {"QUEUE.SET", name_};
  const std::pair<std::string_view, std::optional<uint64_t>> numbers[] = {
      {"PARTITIONS", settings.partitions},
      {"DELIVERIES", settings.deliveries_max},
      {"MESSAGES", settings.messages_max}};
  for (const auto& [name, number] : numbers) {
    if (number.has_value()) {
      command.add(name, *number);
    }
  }
  for (const auto& [name, duration] : {std::pair("LEASE", settings.lease), {"TTL", settings.ttl}}) {
    if (duration.has_value()) {
      command.add(name, static_cast<uint64_t>(duration->millis()));
    }
  }
  if (settings.paused.has_value()) {
    command.add("PAUSED", *settings.paused ? "yes" : "no");
  }
  return write_of(*client_.core_, command.words(), {name_, nullptr}, as_configured);
}

Pending<std::vector<QueuePartition>> Queue::partitions() {
  return wire::read_of(*client_.core_, {"QUEUE.PARTITIONS", name_}, name_, {}, as_partitions);
}

Pending<uint64_t> Queue::extend(const Messages& messages, Duration lease, const Fence* fence) {
  wire::Command command = of_receipts("QUEUE.EXTEND", name_, messages);
  add_duration("LEASE", lease, command);
  return write_of(*client_.core_, command.words(), {name_, fence}, as_queue_count);
}

}  // namespace quorate
