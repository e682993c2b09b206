// SPDX-License-Identifier: Apache-2.0
// quorate queue: whole queues.
#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>
#include <vector>

#include "cli/table.h"
#include "service/queue/edge/cli.h"

namespace quorate::cli {

namespace json = boost::json;
using client::Answer;

namespace {

// A setting has the name and the units that 'quorate queue set' reads; 0 stands for no limit.
std::vector<std::string> setting_row(std::string name, const json::value& value) {
  const bool is_span = name.ends_with("_ms");
  name.resize(name.size() - (is_span ? 3 : 0));
  std::replace(name.begin(), name.end(), '_', '-');
  const std::string text = json::serialize(value);
  return {name, value.is_bool() ? (value.get_bool() ? "yes" : "no")
                : text == "0"   ? "none"
                : is_span       ? shown_span(value.to_number<uint64_t>())
                                : text};
}

std::string describe(const std::string& name, const json::object& queue) {
  const auto number = [&queue](std::string_view field) {
    return std::to_string(get_number(queue, field));
  };
  std::string text = shown(name) + ": " + number("waiting") + " waiting, " + number("delayed") +
                     " delayed, " + number("in_flight") + " in flight, " + number("dead") +
                     " dead, " + number("bytes") + " bytes\n";
  if (queue.contains("oldest_age_ms")) {
    text += "the oldest came " + shown_span(get_number(queue, "oldest_age_ms")) + " ago\n";
  }
  text += "since it was created: " + number("produced") + " produced, " + number("delivered") +
          " delivered (" + number("redelivered") + " again), " + number("acknowledged") +
          " acknowledged, " + number("expired") + " expired, " + number("died") + " died, " +
          number("dropped") + " dropped\n";
  std::vector<std::vector<std::string>> rows = {{"SETTING", "VALUE"}};
  for (const auto& setting : get_object(queue, "settings")) {
    rows.push_back(setting_row(std::string(setting.key()), setting.value()));
  }
  return text + table(rows, 2);
}

}  // namespace

// All pages.
Exit queue_list(Session& session) {
  const std::string prefix = session.arguments().words.empty() ? "" : session.arguments().words[0];
  std::vector<std::vector<std::string>> rows = {
      {"NAME", "WAITING", "DELAYED", "IN FLIGHT", "DEAD", "BYTES"}};
  std::string after;
  for (bool more = true; more;) {
    Target target("/v1/queues");
    target.add("prefix", prefix).add("after", after);
    const Result<Answer> answer = session.call({.target = target.text()});
    if (!answer.ok()) {
      return session.fail(answer.status());
    }
    const json::object page = object_of(answer);
    if (!page.contains("queues")) {
      return session.fail(Status(Code::kInternal, "the answer is no list of queues"));
    }
    const json::array& queues = get_list(page, "queues");
    for (const json::value& each : queues) {
      const json::object& queue = each.as_object();
      after = get_bytes(queue, "name");
      if (session.json()) {
        session.print(json::serialize(queue) + "\n");
        continue;
      }
      std::vector<std::string>& row = rows.emplace_back();
      row.push_back(shown(after) + (get_flag(queue, "paused") ? " (paused)" : ""));
      for (const char* count : {"waiting", "delayed", "in_flight", "dead", "bytes"}) {
        row.push_back(std::to_string(get_number(queue, count)));
      }
    }
    more = !queues.empty() && get_flag(page, "more");
  }
  if (!session.json()) {
    session.print(table(rows, 1));
  }
  return Exit::kDone;
}

Exit queue_partitions(Session& session) {
  const Result<Answer> answer =
      session.call({.target = queue_target(session, "partitions").text()});
  return show(session, answer, [](const json::object& queue) {
    std::vector<std::vector<std::string>> rows = {
        {"PARTITION", "GROUP", "LEADER", "WAITING", "DELAYED", "IN FLIGHT", "DEAD", "BYTES"}};
    for (const json::value& each : get_list(queue, "partitions")) {
      std::vector<std::string>& row = rows.emplace_back();
      for (const char* field :
           {"partition", "group", "node", "waiting", "delayed", "in_flight", "dead", "bytes"}) {
        row.push_back(std::to_string(get_number(each.as_object(), field)));
      }
    }
    return table(rows, 0);
  });
}

Exit queue_info(Session& session) {
  return show(
      session, session.call({.target = queue_target(session).text()}),
      [&](const json::object& queue) { return describe(session.arguments().words[0], queue); });
}

}  // namespace quorate::cli
