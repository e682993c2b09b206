// SPDX-License-Identifier: Apache-2.0
// quorate queue: whole queues.
#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>
#include <vector>

#include "cli/requests.h"
#include "cli/table.h"
#include "cli/typed.h"
#include "service/queue/api/cli.h"
#include "service/queue/verbs.h"

namespace quorate::cli {

namespace json = boost::json;
namespace queue = service::queue;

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

// Appends the columns from WAITING to BYTES.
std::vector<std::string> with_counts(std::vector<std::string> row, const queue::Counts& counts) {
  for (const uint64_t count :
       {counts.waiting, counts.delayed, counts.in_flight, counts.dead, counts.bytes}) {
    row.push_back(std::to_string(count));
  }
  return row;
}

std::string describe(const std::string& name, const Received<queue::QueueDetails>& queue) {
  using std::to_string;
  const queue::Counts& counts = queue.counts;
  std::string text = shown(name) + ": " + to_string(counts.waiting) + " waiting, " +
                     to_string(counts.delayed) + " delayed, " + to_string(counts.in_flight) +
                     " in flight, " + to_string(counts.dead) + " dead, " + to_string(counts.bytes) +
                     " bytes\n";
  if (queue.oldest != Stamp()) {
    text += "the oldest came " + shown_span(queue.age_of(queue.oldest)) + " ago\n";
  }
  text += "since it was created: " + to_string(counts.produced) + " produced, " +
          to_string(counts.delivered) + " delivered (" + to_string(counts.redelivered) +
          " again), " + to_string(counts.acknowledged) + " acknowledged, " +
          to_string(counts.expired) + " expired, " + to_string(counts.died) + " died, " +
          to_string(counts.dropped) + " dropped\n";
  std::vector<std::vector<std::string>> rows = {{"SETTING", "VALUE"}};
  for (const auto& setting : get_object(queue.body->tree.get_object(), "settings")) {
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
    const auto page = ask(session, queue::List{prefix, after});
    if (const Status status = print_items(session, page, "queues"); !status.ok()) {
      return session.fail(status);
    }
    for (const queue::QueuePage::Summary& each : page->queues) {
      after = each.name;
      rows.push_back(
          with_counts({shown(after) + (each.is_paused ? " (paused)" : "")}, each.counts));
    }
    more = !page->queues.empty() && page->more;
  }
  if (!session.json()) {
    session.print(table(rows, 1));
  }
  return Exit::kDone;
}

Exit queue_partitions(Session& session) {
  const auto answer = ask(session, queue::Partitions{session.arguments().words[0]});
  return show(session, answer, [](const queue::Places& places) {
    std::vector<std::vector<std::string>> rows = {
        {"PARTITION", "GROUP", "LEADER", "WAITING", "DELAYED", "IN FLIGHT", "DEAD", "BYTES"}};
    for (const queue::Places::Place& each : places.partitions) {
      rows.push_back(
          with_counts({std::to_string(each.partition), std::to_string(each.group.value()),
                       std::to_string(each.node.value())},
                      each.counts));
    }
    return table(rows, 0);
  });
}

Exit queue_info(Session& session) {
  const std::string& name = session.arguments().words[0];
  return show(session, ask(session, queue::Info{name}),
              [&name](const auto& queue) { return describe(name, queue); });
}

}  // namespace quorate::cli
