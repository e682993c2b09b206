// SPDX-License-Identifier: Apache-2.0
#include "engine/worker/calls.h"

#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>

#include "base/text.h"
#include "clients/cpp/json_bytes.h"
#include "engine/runner/fields.h"
#include "engine/worker/reading.h"

namespace quorate::tasks {

namespace json = boost::json;
using client::Call;
using client::get_bytes;
using client::put_bytes;
using runner::array_of;
using runner::number_of;

namespace {

// A node that does not respond for so long is left for the next one.
constexpr Duration kTryMost = Duration::seconds(3);
// A response may take so much longer than the cluster waits.
constexpr Duration kWayMost = Duration::seconds(5);
constexpr uint64_t kPageItems = 10'000;
constexpr size_t kReasonBytesMost = 200;

json::array texts(const std::vector<std::string>& all) {
  return json::array(all.begin(), all.end());
}

json::array slots_array(const Slots& slots) {
  json::array all;
  for (const auto& [name, count] : slots) {
    all.push_back(json::object{{"name", name}, {"count", count}});
  }
  return all;
}

json::object task_object(const NewTask& task) {
  json::object object = {{"cpu", task.cpu}};
  put_bytes(object, "name", task.name);
  put_bytes(object, "payload", task.payload);
  const std::pair<const char*, const std::vector<std::string>*> lists[] = {
      {"locks", &task.locks}, {"labels", &task.labels}};
  for (const auto& [name, list] : lists) {
    if (!list->empty()) {
      object[name] = texts(*list);
    }
  }
  const std::pair<const char*, Duration> times[] = {{"expected", task.expected},
                                                    {"time_limit", task.time_limit}};
  for (const auto& [name, time] : times) {
    if (time != Duration()) {
      object[name] = at_least_a_milli(time);
    }
  }
  if (!task.family.empty()) {
    put_bytes(object, "family", task.family);
  }
  if (task.memory > 0) {
    object["memory"] = task.memory;
  }
  if (!task.slots.empty()) {
    object["slots"] = slots_array(task.slots);
  }
  if (task.retries) {
    object["retries"] = *task.retries;
  }
  if (task.is_alone) {
    object["alone"] = true;
  }
  if (!task.after.empty()) {
    object["after"] = json::array(task.after.begin(), task.after.end());
  }
  return object;
}

std::string path_of(const NewRun& run, std::string_view verb) {
  return "/v1/runs/" + percent_encode(run.name) + std::string(verb);
}

std::string query_of(const NewRun& run) { return "?pool=" + percent_encode(run.pool); }

std::string path_of(const WorkerOffer& offer, std::string_view verb = {}) {
  return "/v1/workers/" + percent_encode(offer.name) + std::string(verb);
}

client::Options patient(client::Options options, Duration try_timeout) {
  options.try_timeout = try_timeout;
  return options;
}

}  // namespace

Calls::Calls(const client::Options& options, std::function<bool()> is_over)
    : options_(options), client_(patient(options, kTryMost)), is_over_(std::move(is_over)) {}

Result<json::object> Calls::send(Call call) {
  call.is_over = is_over_;
  const Result<client::Answer> answer = (call.waits ? *waiting_ : client_).call(call);
  RETURN_IF_ERROR(answer);
  boost::system::error_code error;
  json::value body = json::parse(answer->body, error);
  if (error || !body.is_object()) {
    return Status(Code::kInternal, answer->node + " sent a response that is not JSON");
  }
  return std::move(body.get_object());
}

// A call that waits needs a connection of its own, and more patience than others.
Result<json::object> Calls::wait(Call call, Duration wait) {
  if (!waiting_ || waited_ < wait) {
    client::Options options = patient(options_, wait + kWayMost);
    options.timeout = wait + kWayMost * 2;
    waiting_ = std::make_unique<client::HttpClient>(std::move(options));
    waited_ = wait;
  }
  call.waits = true;
  Result<json::object> said = send(std::move(call));
  if (!said.ok()) {  // this node may have stopped without closing its connections
    waiting_.reset();
    std::rotate(options_.nodes.begin(), options_.nodes.begin() + 1, options_.nodes.end());
  }
  return said;
}

// All posts except take() may be repeated: the service recognises a repeated one.
Result<json::object> Calls::post(const std::string& target, const json::object& body) {
  return send(
      {.method = "POST", .target = target, .body = json::serialize(body), .idempotent = true});
}

Result<uint64_t> Calls::register_worker(const WorkerOffer& offer) {
  json::object body = {{"pool", offer.pool},
                       {"cpu", offer.cpu},
                       {"memory", offer.memory},
                       {"slots", slots_array(offer.slots)},
                       {"labels", texts(offer.labels)},
                       {"lease", in_millis(offer.lease)},
                       {"address", offer.address}};
  const Result<json::object> said =
      send({.method = "PUT",
            .target = path_of(offer),
            .body = json::serialize(body),
            .headers = {{"Idempotency-Key", client::new_idempotency_key()}},
            .idempotent = true});
  RETURN_IF_ERROR(said);
  return whole_of(*said, "instance");
}

Result<Taken> Calls::take(const WorkerOffer& offer, uint64_t instance, uint64_t number,
                          const std::vector<std::string>& held, Want want) {
  constexpr uint64_t kTasksMost = 256;  // what one response can carry, whatever the payloads are
  const json::object body = {{"pool", offer.pool},  {"instance", instance},
                             {"number", number},    {"limit", want == Want::kNone ? 0 : kTasksMost},
                             {"held", texts(held)}, {"push", want == Want::kAll}};
  const Result<json::object> said =
      send({.method = "POST", .target = path_of(offer, "/take"), .body = json::serialize(body)});
  RETURN_IF_ERROR(said);
  return read_taken(*said);
}

Result<Taken> Calls::next(const WorkerOffer& offer, uint64_t instance, uint64_t after,
                          Duration wait) {
  const json::object body = {
      {"pool", offer.pool}, {"instance", instance}, {"after", after}, {"wait", in_millis(wait)}};
  const Result<json::object> said = this->wait({.method = "POST",
                                                .target = path_of(offer, "/next"),
                                                .body = json::serialize(body),
                                                .idempotent = true,
                                                .reads = true},
                                               wait);
  RETURN_IF_ERROR(said);
  return read_taken(*said);
}

Result<Beaten> Calls::beat(const WorkerOffer& offer, uint64_t instance,
                           const std::vector<std::string>& held) {
  const Result<json::object> said =
      post(path_of(offer, "/beat"),
           {{"pool", offer.pool}, {"instance", instance}, {"held", texts(held)}});
  RETURN_IF_ERROR(said);
  return Beaten{runner::texts_of(array_of(*said, "stop")), runner::truth_of(*said, "draining")};
}

Status Calls::report(const std::string& pool, const std::vector<TaskResult>& results) {
  json::array all;
  for (const TaskResult& result : results) {
    all.push_back(result_object(result));
  }
  return post("/v1/attempts/report", {{"pool", pool}, {"results", std::move(all)}});
}

Status Calls::give_back(const std::string& pool, const std::vector<std::string>& attempts,
                        const std::string& why_unfit) {
  json::object body = {{"pool", pool}, {"attempts", texts(attempts)}};
  if (!why_unfit.empty()) {
    std::string reason = why_unfit.substr(0, kReasonBytesMost);
    for (int cuts = 0; cuts < 3 && !is_utf8(reason); ++cuts) {
      reason.pop_back();  // the part of a character
    }
    body["unfit"] = true;
    body["reason"] = is_utf8(reason) ? reason : "its error is not UTF-8";
  }
  return post("/v1/attempts/return", body);
}

Status Calls::leave(const WorkerOffer& offer) {
  return send({.method = "DELETE",
               .target = path_of(offer) + "?pool=" + percent_encode(offer.pool),
               .idempotent = true});
}

Status Calls::submit(const NewRun& run, uint64_t first, const std::vector<NewTask>& tasks,
                     bool is_last) {
  json::array all;
  for (const NewTask& task : tasks) {
    all.push_back(task_object(task));
  }
  json::object body = {{"pool", run.pool},       {"first", first},
                       {"last", is_last},        {"tasks", std::move(all)},
                       {"retries", run.retries}, {"failures_max", run.failures_max}};
  put_bytes(body, "suite", run.suite);
  put_bytes(body, "shared", run.shared);
  for (const auto& [name, time] :
       {std::pair("time_limit", run.time_limit), std::pair("keep", run.keep)}) {
    if (time != Duration()) {
      body[name] = in_millis(time);
    }
  }
  return post(path_of(run, "/tasks"), body);
}

Status Calls::limit(const NewRun& run, Duration time_limit) {
  const json::object body = {{"pool", run.pool}, {"time_limit", in_millis(time_limit)}};
  return send({.method = "PUT",
               .target = path_of(run, ""),
               .body = json::serialize(body),
               .idempotent = true});
}

Status Calls::cancel(const NewRun& run, const std::string& reason) {
  return post(path_of(run, "/cancel"), {{"pool", run.pool}, {"reason", reason}});
}

Result<RunEvents> Calls::events(const NewRun& run, uint64_t after, Duration wait) {
  return follow(run, query_of(run), after, wait);
}

Result<RunEvents> Calls::ends(const NewRun& run, uint64_t after, Duration wait) {
  return follow(run, query_of(run) + "&only_ends=true", after, wait);
}

Result<RunEvents> Calls::follow(const NewRun& run, const std::string& query, uint64_t after,
                                Duration wait) {
  const Result<json::object> said =
      this->wait({.target = path_of(run, "/events") + query + "&after=" + std::to_string(after) +
                            "&wait=" + in_millis(wait),
                  .idempotent = true},
                 wait);
  RETURN_IF_ERROR(said);
  return read_events(*said, after);
}

Result<json::object> Calls::look_up(const NewRun& run, runner::TaskPosition task) {
  const Result<json::object> said =
      send({.target = path_of(run, "/tasks") + query_of(run) +
                      "&details=true&limit=1&after=" + std::to_string(task - 1),
            .idempotent = true});
  RETURN_IF_ERROR(said);
  const json::array& tasks = array_of(*said, "tasks");
  if (tasks.empty() || !tasks[0].is_object()) {
    return Status(Code::kNotFound, "the run has no task " + std::to_string(task));
  }
  return tasks[0].get_object();
}

Result<runner::TaskNews> Calls::details(const NewRun& run, runner::TaskPosition task) {
  const Result<json::object> found = look_up(run, task);
  RETURN_IF_ERROR(found);
  return read_task(*found);
}

Result<std::string> Calls::address_of_output(const NewRun& run, runner::TaskPosition task) {
  const Result<json::object> found = look_up(run, task);
  RETURN_IF_ERROR(found);
  return get_bytes(*found, "address");
}

Result<std::vector<runner::WorkerState>> Calls::workers(const std::string& pool) {
  const Result<json::object> said =
      send({.target =
                "/v1/workers?limit=" + std::to_string(kPageItems) + "&pool=" + percent_encode(pool),
            .idempotent = true});
  RETURN_IF_ERROR(said);
  return read_workers(*said);
}

Result<Unfit> Calls::unfit_workers(const NewRun& run) {
  const Result<json::object> said =
      send({.target = path_of(run, "") + query_of(run), .idempotent = true});
  RETURN_IF_ERROR(said);
  return Unfit{std::to_string(whole_of(*said, "number")),
               runner::texts_of(array_of(*said, "unfit"))};
}

Result<Audit> Calls::audit(const NewRun& run) {
  Audit audit;
  for (bool has_more = true; has_more;) {
    const uint64_t after = audit.proofs.empty() ? 0 : audit.proofs.back().task;
    const Result<json::object> said =
        send({.target = path_of(run, "/audit") + query_of(run) + "&after=" + std::to_string(after) +
                        "&limit=" + std::to_string(kPageItems),
              .idempotent = true});
    RETURN_IF_ERROR(said);
    const size_t before = audit.proofs.size();
    read_audit(*said, audit);
    has_more = runner::truth_of(*said, "more") && audit.proofs.size() > before;
  }
  return audit;
}

Result<std::vector<TestHistory>> Calls::history(const std::string& pool, const std::string& suite,
                                                bool flaky) {
  std::vector<TestHistory> tests;
  std::string after;
  do {  // a page may be empty, and yet not the last one
    std::string target = "/v1/suites/" + percent_encode(suite) +
                         "/tests?pool=" + percent_encode(pool) +
                         "&limit=" + std::to_string(kPageItems) + (flaky ? "&flaky=true" : "");
    target += after.empty() ? "" : "&after=" + percent_encode(after);
    const Result<json::object> said = send({.target = std::move(target), .idempotent = true});
    RETURN_IF_ERROR(said);
    read_history(*said, tests);
    after = get_bytes(*said, "next");
  } while (!after.empty());
  return tests;
}

}  // namespace quorate::tasks
