// SPDX-License-Identifier: Apache-2.0
// The subcommands of "quorate queue" that read files or print tables. The other subcommands are
// generated from the service's request types (verb_commands.h).
#include "programs/cli/commands/queue.h"

#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>

#include <algorithm>
#include <utility>
#include <vector>

#include "base/format.h"
#include "base/limits.h"
#include "base/text.h"
#include "programs/cli/commands.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"
#include "programs/cli/verb_call.h"
#include "programs/cli/verb_commands.h"
#include "service/queue/frontend/describe.h"
#include "service/queue/verbs.h"

namespace quorate::cli {
namespace {

constexpr FlagSpec kQueueFence = {"--fence", "LOCK=TOKEN",
                                  "fail if the queue has seen a larger fencing token of this lock"};
constexpr FlagSpec kQueueFenceDomain = {"--fence-domain", "N",
                                        "the domain of the lock in --fence (default: 0)"};
constexpr FlagSpec kDeadLettersFlag = {"--dead", "", "show only the dead-lettered messages"};

constexpr FlagSpec kProduceFlags[] = {
    {"--file", "FILE", "read the message from a file; '-' is standard input"},
    {"--lines", "", "each line of standard input is a message"},
    {"--key", "KEY", "messages with the same key are delivered in order, one at a time"},
    {"--priority", "N", "0 (default) to 9; the highest is delivered first"},
    {"--delay", "DURATION", "deliver the message after this delay"},
    {"--ttl", "DURATION", "TTL of the message"},
    {"--id", "ID", "a second message with the same id is ignored"},
    kQueueFence,
    kQueueFenceDomain};
constexpr FlagSpec kConsumeFlags[] = {
    {"--limit", "N", "maximum number of messages to receive (default: 1)"},
    {"--wait", "DURATION", "wait this long for a message (default: 0s)"},
    {"--lease", "DURATION", "time to acknowledge the messages (default: the setting of the queue)"},
    {"--ack", "", "acknowledge the messages as soon as they are printed"},
    kQueueFence,
    kQueueFenceDomain};
constexpr FlagSpec kPeekFlags[] = {
    {"--limit", "N", "maximum number of messages to show (default: 10)"},
    {"--after", "ID", "continue after this message"},
    kDeadLettersFlag};
const Command kQueueCommands[] = {
    {"produce", "NAME [BODY|-]", "Send a message; prints its number.",
     "On success, a majority of replicas has the message on disk. The first message creates "
     "the\nqueue. "
     "Examples:\n"
     "  quorate queue produce jobs 'resize 4711'\n"
     "  quorate queue produce mails --key user-7 --delay 10m --file mail.json\n"
     "  seq 1000 | quorate queue produce numbers --lines",
     kProduceFlags, 1, 2, queue_produce},
    {"consume", "NAME", "Receive messages; prints a receipt and the body of each.",
     "Acknowledge each message by its receipt before its lease (30s) ends, or it is delivered\n"
     "again. Exit code 1 if there is no message. Examples:\n"
     "  quorate queue consume jobs --wait 20s\n"
     "  quorate queue consume jobs --limit 100 --ack",
     kConsumeFlags, 1, 1, queue_consume},
    {"list",
     "[PREFIX]",
     "List queues, with the number of waiting, delivered and dead messages.",
     "Examples:\n  quorate queue list\n  quorate queue list mails/ --json",
     {},
     0,
     1,
     queue_list},
    {"info",
     "NAME",
     "Show the settings and counts of a queue.",
     "Example:\n  quorate queue info jobs",
     {},
     1,
     1,
     queue_info},
    {"partitions",
     "NAME",
     "Show where the partitions of a queue are, and their message counts.",
     "Set the partition count of an empty queue: quorate queue configure jobs --partitions 4. "
     "Example:\n"
     "  quorate queue partitions jobs",
     {},
     1,
     1,
     queue_partitions},
    {"peek", "NAME", "Show messages without consuming them.",
     "Examples:\n  quorate queue peek jobs\n  quorate queue peek jobs --dead --limit 100",
     kPeekFlags, 1, 1, queue_peek},
};

constexpr std::string_view kQueueIntro =
    "Queues: each message is delivered until a consumer acknowledges it.";

}  // namespace

std::span<const Command> queue_commands() {
  static const std::vector<Command> kAll = verb_commands(service::describe_queue(), kQueueCommands);
  return kAll;
}

ExitCode queue_main(const std::vector<std::string>& words, ConsoleIo& io) {
  return run_command("queue", kQueueIntro, queue_commands(), words, io);
}

// ---- messages -----------------------------------------------------------------------------------

namespace queue = service::queue;

namespace {

// --lines sends this many messages in one request.
constexpr size_t kLinesPerRequest = 1'000;
constexpr size_t kLineBytesPerRequest = limits::kRequestBytesMax / 4;

// Returns a message without a body, with the options that the flags give. It points into
// `arguments`.
Result<queue::Produce::Message> message_from_flags(const Arguments& arguments) {
  const auto text_of = [&arguments](std::string_view flag) {
    const auto found = arguments.flags.find(flag);
    return found == arguments.flags.end() ? std::string_view() : std::string_view(found->second);
  };
  const Result<uint64_t> priority =
      parse_unsigned_flag(arguments.value("--priority").value_or("0"), "--priority");
  const Result<Duration> delay =
      parse_duration_flag(arguments.value("--delay").value_or("0"), "--delay");
  const Result<Duration> ttl = parse_duration_flag(arguments.value("--ttl").value_or("0"), "--ttl");
  RETURN_IF_ERROR(priority);
  RETURN_IF_ERROR(delay);
  RETURN_IF_ERROR(ttl);
  return queue::Produce::Message{.key = text_of("--key"),
                                 .priority = *priority,
                                 .delay = *delay,
                                 .ttl = *ttl,
                                 .dedup_id = text_of("--id")};
}

// Sends each line of standard input as the body of a copy of `message`.
ExitCode produce_lines(CommandContext& context, queue::Produce::Message message) {
  const Arguments& arguments = context.arguments();
  const Result<std::string> input = context.io().read_input();
  if (!input.ok()) {
    return context.fail_input(input.status());
  }
  queue::Produce batch = {arguments.words[0]};
  size_t bytes = 0;
  uint64_t sent = 0;
  for (size_t at = 0; at < input->size();) {
    const size_t end = std::min(input->find('\n', at), input->size());
    message.body = std::string_view(*input).substr(at, end - at);
    batch.messages.push_back(message);
    bytes += message.body.size();
    at = end + 1;
    if (batch.messages.size() == kLinesPerRequest || bytes > kLineBytesPerRequest ||
        at >= input->size()) {
      if (const Status status = call_verb(context, batch, {"--fence", "--fence-domain"});
          !status.ok()) {
        context.report_partial_progress("sent", sent);
        return context.fail(status);
      }
      sent += std::exchange(batch.messages, {}).size();
      bytes = 0;
    }
  }
  context.print(str_format("sent {}\n", sent));
  return ExitCode::kDone;
}

}  // namespace

ExitCode queue_produce(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  Result<queue::Produce::Message> message = message_from_flags(arguments);
  if (!message.ok()) {
    return context.usage_error(message.status().message());
  }
  if (arguments.has("--lines")) {
    const bool has_conflicting_args = arguments.words.size() > 1 || arguments.has("--file") ||
                                      arguments.has("--id") || arguments.has("--priority");
    if (has_conflicting_args) {
      return context.usage_error(
          "--lines reads its messages from standard input, and cannot be used with "
          "--id or --priority");
    }
    return produce_lines(context, *message);
  }
  const Result<std::string> body = read_value(context, 1);
  if (!body.ok()) {
    return context.fail_input(body.status());
  }
  message->body = *body;
  const auto answer = call_verb(context, queue::Produce{arguments.words[0], {*message}},
                                {"--fence", "--fence-domain"});
  return print_response(context, answer, [](const queue::ProduceResult::ClientForm& sent) {
    std::string id;
    if (!sent.ids.empty()) {
      id = std::to_string(sent.ids.front().value());
    }
    return str_format("{}{}\n", sent.duplicate_count == 0 ? "sent " : "known as ", id);
  });
}

// Receives messages and prints them. If a response is lost, its messages stay in flight, so the
// retry gets others. They are delivered again when their lease expires.
ExitCode queue_consume(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  const Result<uint64_t> limit =
      parse_unsigned_flag(arguments.value("--limit").value_or("1"), "--limit");
  if (!limit.ok()) {
    return context.usage_error(limit.status().message());
  }
  const Result<Duration> wait =
      parse_duration_flag(arguments.value("--wait").value_or("0"), "--wait");
  if (!wait.ok()) {
    return context.usage_error(wait.status().message());
  }
  client::HttpClient http = context.blocking_client(*wait);
  const auto answer = client::call_verb(
      http, queue::Consume{arguments.words[0], *limit}, {.idempotent = true, .is_blocking = true},
      fields_from_flags(context, {"--lease", "--fence", "--fence-domain"},
                        client::wait_field(*wait)));
  if (!answer.ok()) {
    return context.fail(answer.status());
  }
  queue::Ack ack = {arguments.words[0]};
  for (const queue::ConsumeResult::Delivery& message : answer->messages) {
    ack.receipts.push_back(message.receipt);
    if (!context.json()) {
      context.print(str_format(
          "{}{}\n", arguments.has("--ack") ? "" : text_of(message.receipt) + "\t", message.body));
    }
  }
  if (context.json()) {
    context.print(answer->body->text);
  }
  if (ack.receipts.empty()) {
    context.io().error("quorate: there is no message\n");
    return ExitCode::kRefused;
  }
  if (arguments.has("--ack")) {
    const Status acked = call_verb(context, ack, {"--fence", "--fence-domain"});
    if (!acked.ok()) {
      return context.fail(acked);
    }
    return ExitCode::kDone;
  }
  return ExitCode::kDone;
}

ExitCode queue_peek(CommandContext& context) {
  const queue::Peek peek = {context.arguments().words[0]};
  const auto answer = call_verb(context, peek, {"--limit", "--after", "--dead"});
  return print_response(context, answer, [](const queue::MessagePage& page) {
    std::vector<std::vector<std::string>> rows = {{"ID", "STATE", "DELIVERED", "KEY", "BODY"}};
    for (const queue::MessageView& message : page.messages) {
      rows.push_back({std::to_string(message.id.value()), enum_name(message.state),
                      std::to_string(message.deliveries), escape_for_terminal(message.key),
                      escape_for_terminal(message.body)});
    }
    return table(rows);
  });
}

// ---- whole queues -------------------------------------------------------------------------------

namespace json = boost::json;
namespace queue = service::queue;

namespace {

// Formats a setting with the name and the units that 'quorate queue configure' accepts. The value 0
// is shown as "none".
std::vector<std::string> setting_row(std::string name, const json::value& value) {
  const bool is_duration = name.ends_with("_ms");
  name.resize(name.size() - (is_duration ? 3 : 0));
  std::replace(name.begin(), name.end(), '_', '-');
  if (value.is_bool()) {
    return {name, value.get_bool() ? "yes" : "no"};
  }
  const std::string text = json::serialize(value);
  if (text == "0") {
    return {name, "none"};
  }
  if (is_duration) {
    return {name, format_duration(value.to_number<uint64_t>())};
  }
  return {name, text};
}

// Appends the message counts to a table row: the columns WAITING through BYTES.
std::vector<std::string> with_counts(std::vector<std::string> row,
                                     const queue::MessageCounts& counts) {
  for (const uint64_t count :
       {counts.waiting, counts.delayed, counts.in_flight, counts.dead, counts.bytes}) {
    row.push_back(std::to_string(count));
  }
  return row;
}

std::string format_queue(const std::string& name,
                         const DecodedResponse<queue::QueueDetails>& queue) {
  using std::to_string;
  const queue::MessageCounts& counts = queue.counts;
  std::string text =
      str_format("{}: {} waiting, {} delayed, {} in flight, {} dead, {} bytes\n",
                 escape_for_terminal(name), to_string(counts.waiting), to_string(counts.delayed),
                 to_string(counts.in_flight), to_string(counts.dead), to_string(counts.bytes));
  if (queue.oldest_produced_at != Stamp()) {
    text += str_format("the oldest message arrived {} ago\n",
                       format_duration(queue.age_of(queue.oldest_produced_at)));
  }
  text += str_format(
      "since it was created: {} produced, {} delivered ({} again), {} acknowledged, {} expired, {} "
      "died, {} dropped\n",
      to_string(counts.produced), to_string(counts.delivered), to_string(counts.redelivered),
      to_string(counts.acknowledged), to_string(counts.expired), to_string(counts.dead_lettered),
      to_string(counts.dropped));
  std::vector<std::vector<std::string>> rows = {{"SETTING", "VALUE"}};
  for (const auto& setting : get_object(queue.body->tree.get_object(), "settings")) {
    rows.push_back(setting_row(std::string(setting.key()), setting.value()));
  }
  return text + table(rows, 2);
}

}  // namespace

// Lists the queues, and fetches page after page until the list is complete.
ExitCode queue_list(CommandContext& context) {
  std::string prefix;
  if (!context.arguments().words.empty()) {
    prefix = context.arguments().words[0];
  }
  std::vector<std::vector<std::string>> rows = {
      {"NAME", "WAITING", "DELAYED", "IN FLIGHT", "DEAD", "BYTES"}};
  std::string after;
  for (bool more = true; more;) {
    const auto page = call_verb(context, queue::List{prefix, after});
    if (const Status status = print_items(context, page, "queues"); !status.ok()) {
      return context.fail(status);
    }
    for (const queue::QueuePage::Summary& summary : page->queues) {
      after = summary.name;
      rows.push_back(with_counts(
          {escape_for_terminal(after) + (summary.is_paused ? " (paused)" : "")}, summary.counts));
    }
    more = !page->queues.empty() && page->more;
  }
  if (!context.json()) {
    context.print(table(rows, 1));
  }
  return ExitCode::kDone;
}

ExitCode queue_partitions(CommandContext& context) {
  const auto answer = call_verb(context, queue::Partitions{context.arguments().words[0]});
  return print_response(context, answer, [](const queue::PartitionList& partition_list) {
    std::vector<std::vector<std::string>> rows = {
        {"PARTITION", "GROUP", "LEADER", "WAITING", "DELAYED", "IN FLIGHT", "DEAD", "BYTES"}};
    for (const queue::PartitionList::PartitionInfo& partition_info : partition_list.partitions) {
      rows.push_back(with_counts(
          {std::to_string(partition_info.partition), std::to_string(partition_info.group.value()),
           std::to_string(partition_info.leader.value())},
          partition_info.counts));
    }
    return table(rows, 0);
  });
}

ExitCode queue_info(CommandContext& context) {
  const std::string& name = context.arguments().words[0];
  return print_response(context, call_verb(context, queue::Info{name}),
                        [&name](const auto& queue) { return format_queue(name, queue); });
}

}  // namespace quorate::cli
