// SPDX-License-Identifier: Apache-2.0
// quorate queue: sending and taking messages.
#include <utility>
#include <vector>

#include "base/limits.h"
#include "base/text.h"
#include "cli/requests.h"
#include "cli/table.h"
#include "cli/typed.h"
#include "service/queue/api/cli.h"
#include "service/queue/verbs.h"

namespace quorate::cli {

namespace queue = service::queue;

namespace {

// --lines sends this many messages in one request.
constexpr size_t kLinesAtOnce = 1'000;
constexpr size_t kLineBytesAtOnce = limits::kRequestBytesMax / 4;

// Each line is a message, with the flags of all of them.
Exit produce_lines(Session& session) {
  const Arguments& arguments = session.arguments();
  const std::string key = arguments.value("--key").value_or("");
  const Result<Duration> delay = parse_span(arguments.value("--delay").value_or("0"), "--delay");
  const Result<Duration> ttl = parse_span(arguments.value("--ttl").value_or("0"), "--ttl");
  if (!delay.ok() || !ttl.ok()) {
    return session.usage_error((delay.ok() ? ttl : delay).status().message());
  }
  const Result<std::string> input = session.io().read_input();
  if (!input.ok()) {
    return session.fail_input(input.status());
  }
  queue::Produce batch = {arguments.words[0]};
  size_t bytes = 0;
  uint64_t sent = 0;
  for (size_t at = 0; at < input->size();) {
    const size_t end = std::min(input->find('\n', at), input->size());
    const std::string_view line = std::string_view(*input).substr(at, end - at);
    batch.messages.push_back({.body = line, .key = key, .delay = *delay, .ttl = *ttl});
    bytes += line.size();
    at = end + 1;
    if (batch.messages.size() == kLinesAtOnce || bytes > kLineBytesAtOnce || at >= input->size()) {
      if (const Status status = ask(session, batch, {"--fence", "--fence-domain"}); !status.ok()) {
        session.tell_done("sent", sent);
        return session.fail(status);
      }
      sent += std::exchange(batch.messages, {}).size();
      bytes = 0;
    }
  }
  session.print("sent " + std::to_string(sent) + "\n");
  return Exit::kDone;
}

}  // namespace

Exit queue_produce(Session& session) {
  const Arguments& arguments = session.arguments();
  if (arguments.has("--lines")) {
    const bool has_more = arguments.words.size() > 1 || arguments.has("--file") ||
                          arguments.has("--id") || arguments.has("--priority");
    return has_more ? session.usage_error(
                          "--lines takes its messages from standard input, and "
                          "neither --id nor --priority")
                    : produce_lines(session);
  }
  Result<std::string> body = read_value(session, 1);
  if (!body.ok()) {
    return session.fail_input(body.status());
  }
  // This route takes the body as it is, and the other fields of the message in its query string.
  Target target =
      target_of(session, "/v1/queues/" + percent_encode(arguments.words[0]) + "/messages");
  for (const std::string_view flag : {"--key", "--priority", "--delay", "--ttl", "--id"}) {
    target.pass(arguments, flag, flag.substr(2));
  }
  const auto answer = client::received<queue::Produced::Shown>(client::body_of(
      session.write({.method = "POST", .target = target.text(), .body = std::move(*body)})));
  return show(session, answer, [](const queue::Produced::Shown& sent) {
    const std::string id = sent.ids.empty() ? "" : std::to_string(sent.ids.front().value());
    return (sent.known == 0 ? "sent " : "known as ") + id + "\n";
  });
}

// A lost answer comes again after the lease, so a retry is no second delivery of it.
Exit queue_consume(Session& session) {
  const Arguments& arguments = session.arguments();
  const Result<uint64_t> limit = parse_whole(arguments.value("--limit").value_or("1"), "--limit");
  if (!limit.ok()) {
    return session.usage_error(limit.status().message());
  }
  const Result<Duration> wait = parse_span(arguments.value("--wait").value_or("0"), "--wait");
  if (!wait.ok()) {
    return session.usage_error(wait.status().message());
  }
  client::HttpClient http = session.client_for(*wait);
  const auto answer = client::ask(
      http, queue::Consume{arguments.words[0], *limit}, {.idempotent = true, .waits = true},
      passed(session, {"--lease", "--fence", "--fence-domain"}, client::waiting_for(*wait)));
  if (!answer.ok()) {
    return session.fail(answer.status());
  }
  queue::Ack ack = {arguments.words[0]};
  for (const queue::Delivered::Delivery& message : answer->messages) {
    ack.receipts.push_back(message.receipt);
    if (!session.json()) {
      session.print((arguments.has("--ack") ? "" : text_of(message.receipt) + "\t") +
                    std::string(message.body) + "\n");
    }
  }
  if (session.json()) {
    session.print(answer->body->text);
  }
  if (ack.receipts.empty()) {
    session.io().error("quorate: there is no message\n");
    return Exit::kRefused;
  }
  if (arguments.has("--ack")) {
    const Status acked = ask(session, ack, {"--fence", "--fence-domain"});
    return acked.ok() ? Exit::kDone : session.fail(acked);
  }
  return Exit::kDone;
}

Exit queue_peek(Session& session) {
  const queue::Peek peek = {session.arguments().words[0]};
  const auto answer = ask(session, peek, {"--limit", "--after", "--dead"});
  return show(session, answer, [](const queue::MessagePage& page) {
    std::vector<std::vector<std::string>> rows = {{"ID", "STATE", "DELIVERED", "KEY", "BODY"}};
    for (const queue::MessageView& message : page.messages) {
      rows.push_back({std::to_string(message.id.value()), word_for(message.state),
                      std::to_string(message.deliveries), shown(message.key), shown(message.body)});
    }
    return table(rows);
  });
}

}  // namespace quorate::cli
