// SPDX-License-Identifier: Apache-2.0
// quorate stream status, quorate stream workers: how jobs do, and who runs them.
#include <boost/json/array.hpp>
#include <vector>

#include "base/text.h"
#include "cli/requests.h"
#include "cli/table.h"
#include "service/stream/edge/cli.h"

namespace quorate::cli {

namespace json = boost::json;

namespace {

std::string numbers_of(const json::object& object, std::string_view name,
                       std::string_view unit = {}) {
  std::string text;
  for (const json::value& number : get_list(object, name)) {
    text += (text.empty() ? "" : ", ") + std::to_string(number.to_number<uint64_t>()) +
            std::string(unit);
  }
  return text;
}

std::string number_of(const json::object& object, std::string_view name) {
  return std::to_string(get_number(object, name));
}

// An error in a script has several lines: what is wrong, the line of the script, and a caret.
std::string shown_lines(std::string_view text) {
  std::string lines;
  while (!text.empty()) {
    const size_t end = std::min(text.find('\n'), text.size());
    lines += shown(text.substr(0, end)) + "\n";
    text.remove_prefix(std::min(end + 1, text.size()));
  }
  return lines;
}

std::string describe_progress(const json::object& job) {
  const bool runs = get_bytes(job, "state") == "running";  // otherwise some figures are old
  std::string text = "read " + number_of(job, "rows") + " rows" +
                     (runs ? ", " + number_of(job, "rows_per_second") + " per second; " +
                                 number_of(job, "lag") + " wait in the sources\n"
                           : "\n");
  if (get_number(job, "late") + get_number(job, "skipped") > 0) {
    text += "in no result: rows that were late or have no time: " + number_of(job, "late") +
            ", lines that could not be read: " + number_of(job, "skipped") + "\n";
  }
  if (runs && job.contains("event_time_lag_ms")) {
    const std::string slowest = get_bytes(job, "slowest");
    text += "event time is " + shown_span(get_number(job, "event_time_lag_ms")) +
            " behind the clock" + (slowest.empty() ? "" : ", because of " + shown(slowest)) + "\n";
  }
  if (job.contains("checkpoint_age_ms")) {
    text += "checkpoint " + number_of(job, "checkpoint") + " was complete " +
            shown_span(get_number(job, "checkpoint_age_ms")) +
            " ago: " + number_of(job, "state_bytes") + " bytes\n";
  }
  const std::string savepoints = numbers_of(job, "savepoints");
  return text + (savepoints.empty() ? "" : "savepoints: " + savepoints + "\n");
}

std::string describe_steps(const json::object& job) {
  std::vector<std::vector<std::string>> rows = {
      {"STEP", "NAME", "INPUTS", "ROWS/S", "BUSY", "HOT KEY"}};
  for (const json::value& each : get_list(job, "steps")) {
    const json::object& step = each.as_object();
    const std::string name = get_bytes(step, "name");
    const std::string key = get_bytes(step, "hot_key");
    rows.push_back({std::to_string(rows.size() - 1), name.substr(0, name.find('\n')),
                    numbers_of(step, "inputs"), number_of(step, "rows_per_second"),
                    numbers_of(step, "busy", "%"),
                    key.empty() ? "" : key + " (" + number_of(step, "hot_share") + "%)"});
  }
  return rows.size() > 1 ? "\n" + table(rows) : "";
}

std::string describe_partitions(const json::object& job) {
  std::vector<std::vector<std::string>> rows = {{"PARTITION", "ROWS TO READ", "EVENT TIME"}};
  for (const json::value& each : get_list(job, "partitions")) {
    const json::object& partition = each.as_object();
    rows.push_back({get_bytes(partition, "name"), number_of(partition, "lag"),
                    partition.contains("event_time_lag_ms")
                        ? shown_span(get_number(partition, "event_time_lag_ms")) + " behind"
                        : ""});
  }
  return rows.size() > 1 ? "\n" + table(rows, 1) : "";
}

std::string describe_job(const json::object& job) {
  const std::string worker = get_bytes(job, "worker");
  const uint64_t failures = get_number(job, "failures");
  const bool needs_worker = get_bytes(job, "state") == "waiting" && get_bytes(job, "error").empty();
  return shown(get_bytes(job, "name")) + ": " + get_bytes(job, "state") +
         (worker.empty() ? "" : " on " + shown(worker)) + ", attempt " + number_of(job, "attempt") +
         (failures == 0 ? "" : ", failures in a row: " + std::to_string(failures)) + "\n" +
         shown_lines(get_bytes(job, "error")) +
         (needs_worker ? "no worker of its pool has a free slot; see 'quorate stream workers'\n"
                       : "") +
         describe_progress(job) +
         (get_bytes(job, "state") == "running" ? describe_steps(job) + describe_partitions(job)
                                               : "");
}

}  // namespace

Exit stream_status(Session& session) {
  Target target("/v1/jobs/" + percent_encode(session.arguments().words[0]));
  target.pass(session.arguments(), "--pool", "pool");
  return show(session, session.call({.target = target.text()}), describe_job);
}

Exit stream_workers(Session& session) {
  Target target("/v1/stream-workers");
  target.pass(session.arguments(), "--pool", "pool");
  return show(session, session.call({.target = target.text()}), [](const json::object& said) {
    std::vector<std::vector<std::string>> rows = {{"NAME", "POOL", "JOBS", "SLOTS"}};
    for (const json::value& each : get_list(said, "workers")) {
      const json::object& worker = each.as_object();
      rows.push_back({get_bytes(worker, "name"), get_bytes(worker, "pool"),
                      number_of(worker, "jobs"), number_of(worker, "slots")});
    }
    return table(rows, 2);
  });
}

}  // namespace quorate::cli
