// SPDX-License-Identifier: Apache-2.0
// quorate queue: sending and taking messages.
#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>
#include <vector>

#include "base/limits.h"
#include "base/text.h"
#include "cli/table.h"
#include "service/queue/edge/cli.h"

namespace quorate::cli {

namespace json = boost::json;
using client::Answer;

namespace {

// --lines sends this many messages in one request.
constexpr size_t kLinesAtOnce = 1'000;
constexpr size_t kLineBytesAtOnce = limits::kRequestBytesMax / 4;

Exit send_batch(Session& session, json::array& messages, uint64_t& sent) {
  const size_t count = messages.size();
  const Result<Answer> answer =
      post(session, queue_target(session, "produce").text(), {{"messages", std::move(messages)}});
  messages = {};
  if (!answer.ok()) {
    session.tell_done("sent", sent);
    return session.fail(answer.status());
  }
  sent += count;
  return Exit::kDone;
}

// With the flags of all of them.
Exit produce_lines(Session& session) {
  const Arguments& arguments = session.arguments();
  const Result<std::string> input = session.io().read_input();
  if (!input.ok()) {
    return session.fail_input(input.status());
  }
  json::array messages;
  size_t bytes = 0;
  uint64_t sent = 0;
  for (size_t at = 0; at < input->size();) {
    const size_t end = std::min(input->find('\n', at), input->size());
    json::object message;
    put_bytes(message, "body", std::string_view(*input).substr(at, end - at));
    for (const auto& [flag, field] :
         {std::pair("--key", "key"), std::pair("--delay", "delay"), std::pair("--ttl", "ttl")}) {
      if (const auto value = arguments.value(flag)) {
        message[field] = *value;
      }
    }
    bytes += end - at;
    messages.push_back(std::move(message));
    at = end + 1;
    if (messages.size() == kLinesAtOnce || bytes > kLineBytesAtOnce || at >= input->size()) {
      if (const Exit exit = send_batch(session, messages, sent); exit != Exit::kDone) {
        return exit;
      }
      bytes = 0;
    }
  }
  session.print("sent " + std::to_string(sent) + "\n");
  return Exit::kDone;
}

}  // namespace

Target queue_target(const Session& session, std::string_view verb) {
  std::string path = "/v1/queues/" + percent_encode(session.arguments().words[0]);
  path += verb.empty() ? "" : "/" + std::string(verb);
  Target target(std::move(path));
  target.pass(session.arguments(), "--fence", "fence");
  target.pass(session.arguments(), "--fence-domain", "fence_domain");
  return target;
}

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
  Target target = queue_target(session, "messages");
  for (const auto& [flag, name] :
       {std::pair("--key", "key"), std::pair("--priority", "priority"),
        std::pair("--delay", "delay"), std::pair("--ttl", "ttl"), std::pair("--id", "id")}) {
    target.pass(arguments, flag, name);
  }
  const Result<Answer> answer =
      session.write({.method = "POST", .target = target.text(), .body = std::move(*body)});
  return show(session, answer, [](const json::object& sent) {
    const json::array& ids = get_list(sent, "ids");
    const std::string id = ids.empty() ? "" : json::serialize(ids.front());
    return (get_number(sent, "known") == 0 ? "sent " : "known as ") + id + "\n";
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
  json::object body{{"limit", *limit}, {"wait", std::to_string(wait->millis()) + "ms"}};
  if (const auto lease = arguments.value("--lease")) {
    body["lease"] = *lease;
  }
  const Result<Answer> answer =
      session.client_for(*wait).call({.method = "POST",
                                      .target = queue_target(session, "consume").text(),
                                      .body = json::serialize(body),
                                      .idempotent = true,
                                      .waits = true});
  if (!answer.ok()) {
    return session.fail(answer.status());
  }
  const json::object delivered = object_of(answer);
  json::array receipts;
  for (const json::value& each : get_list(delivered, "messages")) {
    const json::object& message = each.as_object();
    const std::string receipt = get_bytes(message, "receipt");
    receipts.emplace_back(receipt);
    if (!session.json()) {
      session.print((arguments.has("--ack") ? "" : receipt + "\t") + get_bytes(message, "body") +
                    "\n");
    }
  }
  if (session.json()) {
    session.print(answer->body);
  }
  if (receipts.empty()) {
    session.io().error("quorate: there is no message\n");
    return Exit::kRefused;
  }
  if (arguments.has("--ack")) {
    const Result<Answer> acked =
        post(session, queue_target(session, "ack").text(), {{"receipts", std::move(receipts)}});
    return acked.ok() ? Exit::kDone : session.fail(acked.status());
  }
  return Exit::kDone;
}

Exit queue_peek(Session& session) {
  Target target = queue_target(session, "messages");
  target.pass(session.arguments(), "--limit", "limit");
  target.pass(session.arguments(), "--after", "after");
  target.pass(session.arguments(), "--dead", "dead");
  return show(session, session.call({.target = target.text()}), [](const json::object& page) {
    std::vector<std::vector<std::string>> rows = {{"ID", "STATE", "DELIVERED", "KEY", "BODY"}};
    for (const json::value& each : get_list(page, "messages")) {
      const json::object& message = each.as_object();
      rows.push_back({std::to_string(get_number(message, "id")), get_bytes(message, "state"),
                      std::to_string(get_number(message, "deliveries")),
                      shown(get_bytes(message, "key")), shown(get_bytes(message, "body"))});
    }
    return table(rows);
  });
}

}  // namespace quorate::cli
