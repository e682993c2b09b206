// SPDX-License-Identifier: Apache-2.0
#include "engine/worker/reading.h"

#include <algorithm>
#include <boost/json/array.hpp>

#include "base/text.h"
#include "clients/cpp/json_bytes.h"
#include "engine/runner/fields.h"
#include "engine/worker/packed.h"

namespace quorate::tasks {

namespace json = boost::json;
using client::get_bytes;
using client::put_bytes;
using runner::array_of;
using runner::TaskNews;

namespace {

// Returns the objects of a list; other values in it are skipped.
std::vector<const json::object*> objects_of(const json::object& object, std::string_view name) {
  std::vector<const json::object*> objects;
  for (const json::value& each : array_of(object, name)) {
    if (each.is_object()) {
      objects.push_back(&each.get_object());
    }
  }
  return objects;
}

TaskNews::State state_of(std::string_view word) {
  return word == "running" ? TaskNews::State::kRunning
         : word == "ended" ? TaskNews::State::kEnded
                           : TaskNews::State::kWaiting;
}

// Nothing if the attempt has no result of its own: it was cancelled, or has not ended.
std::optional<runner::Report> read_report(const json::object& object) {
  runner::Report report;
  const std::string verdict = get_bytes(object, "verdict");
  if (!read_verdict(verdict, report.outcome)) {
    if (verdict != "not_run") {
      return std::nullopt;
    }
    report.outcome = runner::Outcome::kFailed;
  }
  report.duration = millis_of(object, "duration_ms");
  report.code = static_cast<uint32_t>(whole_of(object, "code"));
  read_message(get_bytes(object, "message"), report);
  if (verdict == "not_run" && report.message.empty()) {
    report.message = "a task that it needs has failed";
  } else if (verdict == "lost" && report.message.empty()) {
    report.message = "each worker that ran it was lost";
  }
  report.output = unpack(get_bytes(object, "output"));
  return report;
}

}  // namespace

uint64_t whole_of(const json::object& object, std::string_view name) {
  const json::value* const value = object.if_contains(name);
  const bool is_number = value != nullptr && (value->is_uint64() || value->is_int64());
  return is_number ? value->to_number<uint64_t>() : 0;
}

Duration millis_of(const json::object& object, std::string_view name) {
  return Duration::millis(static_cast<int64_t>(whole_of(object, name)));
}

std::string in_millis(Duration duration) { return std::to_string(duration.millis()) + "ms"; }

std::string at_least_a_milli(Duration duration) {
  return duration == Duration() ? "0" : in_millis(std::max(duration, Duration::millis(1)));
}

json::object result_object(const TaskResult& result) {
  json::object object = {{"attempt", result.attempt},
                         {"verdict", verdict_of(result.outcome)},
                         {"duration", at_least_a_milli(result.duration)},
                         {"code", std::min<uint32_t>(result.code, UINT8_MAX)},
                         {"output_size", result.output_size}};
  put_bytes(object, "message", result.message);
  put_bytes(object, "output", result.output);
  return object;
}

TaskResult read_result(const json::object& object) {
  TaskResult result;
  result.attempt = get_bytes(object, "attempt");
  if (!read_verdict(get_bytes(object, "verdict"), result.outcome)) {
    result.outcome = runner::Outcome::kLost;
  }
  const std::string duration = get_bytes(object, "duration");
  uint64_t millis = 0;
  if (duration.ends_with("ms") &&
      read_whole(std::string_view(duration).substr(0, duration.size() - 2), millis)) {
    result.duration = Duration::millis(static_cast<int64_t>(millis));
  }
  result.code = static_cast<uint32_t>(whole_of(object, "code"));
  result.message = get_bytes(object, "message");
  result.output = get_bytes(object, "output");
  result.output_size = whole_of(object, "output_size");
  return result;
}

Taken read_taken(const json::object& said) {
  Taken taken;
  for (const json::object* each : objects_of(said, "tasks")) {
    taken.leases.push_back({get_bytes(*each, "attempt"), get_bytes(*each, "name"),
                            get_bytes(*each, "payload"), whole_of(*each, "tries"),
                            millis_of(*each, "time_limit_ms")});
  }
  for (const json::object* each : objects_of(said, "runs")) {
    taken.shared[std::to_string(whole_of(*each, "run"))] = get_bytes(*each, "shared");
  }
  taken.last = whole_of(said, "last");
  return taken;
}

TaskNews read_task(const json::object& object) {
  TaskNews news;
  news.task = static_cast<runner::TaskPosition>(whole_of(object, "task"));
  news.name = get_bytes(object, "name");
  news.state = state_of(get_bytes(object, "state"));
  news.worker = get_bytes(object, "worker");
  news.attempt = get_bytes(object, "attempt");
  news.is_flaky = runner::truth_of(object, "flaky");
  news.output_size = whole_of(object, "output_size");
  if (news.state == TaskNews::State::kEnded) {
    news.report = read_report(object);
  }
  for (const json::object* each : objects_of(object, "others")) {
    const std::optional<runner::Report> report = read_report(*each);
    // An attempt that was lost with its worker says nothing about the test.
    if (report && is_failure(report->outcome) && report->outcome != runner::Outcome::kLost &&
        !runner::truth_of(*each, "superseded")) {
      const Duration later = millis_of(object, "started_at_ms") - millis_of(*each, "started_at_ms");
      news.failures.push_back(
          {*report, 0, Instant() - later, get_bytes(*each, "worker"), get_bytes(*each, "attempt")});
    }
  }
  return news;
}

RunEvents read_events(const json::object& said, uint64_t after) {
  RunEvents events;
  events.last = after;
  for (const json::object* each : objects_of(said, "tasks")) {
    events.tasks.push_back(read_task(*each));
    events.addresses.push_back(get_bytes(*each, "address"));
    events.last = std::max(events.last, whole_of(*each, "sequence"));
  }
  events.has_ended = runner::truth_of(said, "ended");
  return events;
}

std::vector<runner::WorkerState> read_workers(const json::object& said) {
  std::vector<runner::WorkerState> workers;
  for (const json::object* each : objects_of(said, "workers")) {
    runner::WorkerState& worker = workers.emplace_back();
    worker.name = get_bytes(*each, "name");
    worker.slots = static_cast<uint32_t>(whole_of(*each, "cpu"));
    worker.busy = static_cast<uint32_t>(whole_of(*each, "cpu_used"));
    worker.address = get_bytes(*each, "address");
  }
  return workers;
}

void read_audit(const json::object& said, Audit& audit) {
  audit.state = get_bytes(said, "state");
  audit.submitted = whole_of(said, "submitted");
  audit.ended = whole_of(said, "ended");
  for (const json::object* each : objects_of(said, "tasks")) {
    audit.proofs.push_back({static_cast<runner::TaskPosition>(whole_of(*each, "task")),
                            get_bytes(*each, "verdict"), whole_of(*each, "token"),
                            whole_of(*each, "counted"), whole_of(*each, "tries"),
                            whole_of(*each, "superseded")});
  }
}

void read_history(const json::object& said, std::vector<TestHistory>& tests) {
  for (const json::object* each : objects_of(said, "tests")) {
    tests.push_back({get_bytes(*each, "name"), millis_of(*each, "expected_ms"),
                     whole_of(*each, "runs"), whole_of(*each, "flakes")});
  }
}

}  // namespace quorate::tasks
