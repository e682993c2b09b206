// SPDX-License-Identifier: Apache-2.0
#include "service/task/api/http.h"

#include <boost/json/array.hpp>
#include <deque>
#include <string>
#include <vector>

#include "base/hash.h"
#include "http/arguments.h"
#include "http/bind_verbs.h"
#include "service/task/api/http_run_stream.h"

namespace quorate::http {

namespace json = boost::json;
namespace task = service::task;
using state::Origin;

namespace {

// ---- paths of older coordinators ----------------------------------------------------------------
//
// Their clients send more than is known here: it is kept with the task, or ignored. All tasks are
// in one run of the default pool, which never ends.
constexpr std::string_view kRun = "tasks";
constexpr Duration kOldLease = Duration::seconds(60);

struct Done {
  std::string_view id = {};
  bool success = true;
  static void fields(auto& self, auto& io) {
    io("id", self.id);
    io("success", self.success);
  }
};

// Responds to a call whose answer says nothing that an old client would read.
auto confirm(const RunStreams& parts, const Responder& responder, std::string id) {
  return [responder, &clock = parts.clock, id = std::move(id)](const auto& answer,
                                                               const Origin& origin) {
    const Done done{id};
    send_answer(answer.ok() ? Result<verb::Printable>(verb::Printable(done))
                            : Result<verb::Printable>(answer.status()),
                origin, clock.wall(), responder);
  };
}

Result<std::string> read_id(const json::object& body, std::string_view name) {
  const Result<std::optional<std::string>> id = text_field(body, name);
  RETURN_IF_ERROR(id);
  if (!id->has_value() || (*id)->empty()) {
    return wrong("'" + std::string(name) + "' must be a text");
  }
  return **id;
}

// The texts of a list, as far as it holds texts.
std::vector<std::string_view> texts_of(const json::value* list) {
  std::vector<std::string_view> texts;
  if (list != nullptr && list->is_array()) {
    for (const json::value& item : list->get_array()) {
      if (item.is_string()) {
        texts.emplace_back(item.get_string().data(), item.get_string().size());
      }
    }
  }
  return texts;
}

Status register_worker(const RunStreams& parts, const Request& request,
                       const Responder& responder) {
  const Result<CallOptions> call = read_call_options(request);
  RETURN_IF_ERROR(call);
  const Result<json::object> body = parse_object(request.body);
  RETURN_IF_ERROR(body);
  const Result<std::string> id = read_id(*body, "worker_id");
  RETURN_IF_ERROR(id);
  parts.api.call(
      task::Register{
          .worker = *id, .labels = texts_of(body->if_contains("capabilities")), .lease = kOldLease},
      {.timeout = call->timeout, .caller = call->caller, .key = call->key},
      confirm(parts, responder, *id));
  return Status::success();
}

Status update_worker(const RunStreams& parts, const Request& request, const Responder& responder) {
  const Result<CallOptions> call = read_call_options(request);
  RETURN_IF_ERROR(call);
  const Result<json::object> body = parse_object(request.body);
  RETURN_IF_ERROR(body);
  const Result<std::string> id = read_id(*body, "worker_id");
  RETURN_IF_ERROR(id);
  parts.api.call(task::Beat{.worker = *id}, {.timeout = call->timeout, .caller = call->caller},
                 confirm(parts, responder, *id));
  return Status::success();
}

// A task that is sent again with its id is not added again.
Status submit_task(const RunStreams& parts, const Request& request, const Responder& responder) {
  const Result<CallOptions> call = read_call_options(request);
  RETURN_IF_ERROR(call);
  const Result<json::object> body = parse_object(request.body);
  RETURN_IF_ERROR(body);
  const Result<std::string> id = read_id(*body, "task_id");
  RETURN_IF_ERROR(id);
  const json::value* const needs = body->if_contains("worker_requirements");
  const json::value* const labels = needs != nullptr && needs->is_object()
                                        ? needs->get_object().if_contains("capabilities")
                                        : nullptr;
  const state::CommandKey key = call->key.none() ? state::CommandKey::of("task " + *id) : call->key;
  parts.api.call(
      task::Submit{.run = kRun,
                   .tasks = {{.name = *id, .payload = request.body, .labels = texts_of(labels)}}},
      {.timeout = call->timeout, .caller = call->caller, .key = key},
      confirm(parts, responder, *id));
  return Status::success();
}

Status list_tasks(const RunStreams& parts, const Request& request, const Responder& responder) {
  const Result<CallOptions> call = read_call_options(request);
  RETURN_IF_ERROR(call);
  parts.api.call(task::Results{.run = kRun}, {.timeout = call->timeout, .caller = call->caller},
                 [responder, &clock = parts.clock](const Result<task::TaskPage>& answer,
                                                   const Origin& origin) {
                   const bool is_new = !answer.ok() && answer.status().code() == Code::kNotFound;
                   const task::TaskPage none;
                   send_answer(is_new        ? Result<verb::Printable>(verb::Printable(none))
                               : answer.ok() ? Result<verb::Printable>(verb::Printable(*answer))
                                             : Result<verb::Printable>(answer.status()),
                               origin, clock.wall(), responder);
                 });
  return Status::success();
}

// ---- the table ----------------------------------------------------------------------------------

constexpr Parameter kOld[] = {kTimeoutParameter};
constexpr Parameter kFollow[] = {
    {"run", In::kPath, "string", "Name of the run, which the client chooses."},
    {"pool", In::kQuery, "string", "The workers that share the tasks (default)."},
    {"after", In::kQuery, "integer",
     "The last sequence that was seen (0); also as the header Last-Event-ID."},
    {"only_ends", In::kQuery, "boolean", "Only tasks that have ended (no)."},
    {"format", In::kQuery, "string", "events or lines (what Accept says, else lines)."}};

constexpr std::string_view kGroup = "Runs and workers";
constexpr std::string_view kConfirmed = R"({"id":"worker-1","success":true})";

constexpr RouteRow<const RunStreams> kRows[] = {
    {streaming({Method::kGet, "/v1/runs/{run...}/follow", kGroup,
                "Follow a run: each change of a task, as it happens, and at last the run itself.",
                kFollow, Body::kNone, "",
                R"({"task":1,"name":"parser.strings","state":"running"})"}),
     follow_run},
    {{Method::kPost, "/api/workers/register", kGroup,
      "Register a worker, as older test coordinators have it.", kOld, Body::kRaw,
      R"({"worker_id":"worker-1","capabilities":["cuda"]})", kConfirmed},
     register_worker},
    {{Method::kPost, "/api/workers/status", kGroup,
      "Say that a worker is alive, as older test coordinators have it.", kOld, Body::kRaw,
      R"({"worker_id":"worker-1","status":"running"})", kConfirmed},
     update_worker},
    {{Method::kPost, "/api/tasks/submit", kGroup,
      "Add a task to the run \"tasks\", as older test coordinators have it.", kOld, Body::kRaw,
      R"({"task_id":"task-1","type":"benchmark"})", kConfirmed},
     submit_task},
    {{Method::kGet, "/api/tasks", kGroup,
      "Tasks of the run \"tasks\", as older test coordinators have it.", kOld, Body::kNone, "",
      R"({"tasks":[{"task":1,"name":"task-1","state":"waiting"}],"more":false})"},
     list_tasks},
};

}  // namespace

void bind_task(const ServiceParts& parts, Router& router) {
  add_routes(kRows,
             std::make_shared<const RunStreams>(
                 RunStreams{verb::api_of<task::State>(parts.services), parts.clock, parts.timer}),
             router);
}

}  // namespace quorate::http
