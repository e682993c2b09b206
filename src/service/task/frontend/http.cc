// SPDX-License-Identifier: Apache-2.0
#include "service/task/frontend/protocols.h"

#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>

#include <algorithm>
#include <charconv>
#include <deque>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "env/clock.h"
#include "env/timer.h"
#include "http/arguments.h"
#include "http/bind_verbs.h"
#include "http/json_fields.h"
#include "http/message.h"
#include "service/task/state.h"
#include "verb/api.h"
#include "verb/form.h"
#include "verb/permit.h"

namespace quorate::http {

// The events of a run are streamed as server-sent events or as JSON lines. Each event's id is the
// sequence number of the change. A client can reconnect to any node and pass the last id that it
// has seen. It then receives each task's completion exactly once.

using TaskApi = verb::Api<service::task::State>;

// The dependencies of an event stream. They must outlive the server's connections.
struct RunStreamDependencies {
  TaskApi& api;
  const env::Clock& clock;
  env::Timer& timer;
};

// Streams the task changes of a run to the client. Returns an error if the request is invalid.
[[nodiscard]] Status follow_run(const RunStreamDependencies& dependencies, const Request& request,
                                const Responder& responder);

namespace task = service::task;

namespace {

constexpr uint64_t kPage = 500;
constexpr Duration kWait = Duration::seconds(20);
// The delay before the stream tries again, after a failure or when the server has no memory for
// responses.
constexpr Duration kPause = Duration::millis(50);
// Backpressure: the stream pauses while this many bytes are waiting to be sent to the client.
constexpr size_t kRoomBytes = 256 * 1024;

// Streams the task changes of one run to one HTTP client.
class RunEventStream : public std::enable_shared_from_this<RunEventStream> {
 public:
  RunEventStream(const RunStreamDependencies& dependencies, const task::ListEvents& query,
                 bool use_sse, Responder responder)
      : dependencies_(dependencies),
        run_(query.run),
        pool_(query.pool),
        after_(query.after),
        only_ended_(query.only_ends),
        use_sse_(use_sse),
        responder_(std::move(responder)) {}

  void start() {
    // Check with a consistent read that the run exists. The run may have just been created, and a
    // lagging replica would report not_found.
    dependencies_.api.call(task::Info{run_, pool_}, {.caller = responder_.request().caller.get()},
                           [self = shared_from_this()](const Result<task::RunView>& run,
                                                       const state::AnswerOrigin& origin) {
                             if (run.ok()) {
                               self->open();
                             } else {
                               fail_with_origin(self->responder_, run.status(), origin);
                             }
                           });
  }

 private:
  void open() {
    stream_ = responder_.stream(event_stream_head(use_sse_), [weak = weak_from_this()] {
      if (const std::shared_ptr<RunEventStream> self = weak.lock()) {
        self->dependencies_.api.give_up(std::exchange(self->call_id_, 0));
      }
    });
    fetch_events();
  }

  void schedule_fetch(Duration delay) {
    dependencies_.timer.start(dependencies_.clock.now() + delay,
                              [self = shared_from_this()] { self->fetch_events(); });
  }

  void fetch_events() {
    if (!stream_->is_connected()) {
      return;
    }
    if (stream_->queued_bytes() > kRoomBytes) {
      if (!stream_->notify_on_progress([self = shared_from_this()] { self->schedule_fetch({}); })) {
        schedule_fetch(kPause);
      }
      return;
    }
    const task::ListEvents query{run_, pool_, after_, only_ended_, kPage};
    call_id_ = dependencies_.api.call(
        query,
        {.caller = responder_.request().caller.get(),
         .mode = {.consistency = state::Consistency::kEventual, .staleness_bound = {}},
         .wait_until = dependencies_.clock.now() + kWait},
        [self = shared_from_this()](const Result<task::EventPage>& page,
                                    const state::AnswerOrigin&) {
          // The client may have lost its rights during the wait.
          const Status permitted =
              verb::permit(self->responder_.request().caller.get(), task::State::kService,
                           task::ListEvents{self->run_, self->pool_});
          self->handle_page(permitted.ok() ? page : Result<task::EventPage>(permitted));
        });
  }

  void handle_page(const Result<task::EventPage>& page) {
    call_id_ = 0;
    if (!page.ok() && info_of(page.status().code()).retry != RetrySafety::kNo) {
      schedule_fetch(kPause);
      return;
    }
    if (!page.ok()) {
      std::string body = error_response(page.status()).body;
      body.pop_back();  // remove the trailing newline
      send_event("error", body);
      stream_->finish();
      return;
    }
    for (const task::TaskView& view : page->tasks) {
      after_ = view.sequence;
      send_event("task", json_of(view));
    }
    if (page->ended) {
      finish();
    } else {
      schedule_fetch({});
    }
  }

  void finish() {
    dependencies_.api.call(
        task::Info{run_, pool_}, {.caller = responder_.request().caller.get()},
        [self = shared_from_this()](const Result<task::RunView>& run, const state::AnswerOrigin&) {
          self->send_event("end", run.ok() ? self->json_of(*run) : "{}");
          self->stream_->finish();
        });
  }

  template <class View>
  std::string json_of(const View& view) const {
    std::string body;
    JsonWriter json(body);
    JsonFieldSink sink(json, dependencies_.clock.wall());
    json.begin_object();
    verb::AnyAnswerRef(view).print(sink);
    json.end_object();
    return body;
  }

  void send_event(std::string_view type, const std::string& body) {
    const std::string id = std::to_string(after_.value());
    (void)stream_->write(use_sse_ ? sse_event(type, id, body) : body + "\n");
  }

  const RunStreamDependencies dependencies_;
  const std::string run_;
  const std::string pool_;
  task::Sequence after_;
  const bool only_ended_;
  const bool use_sse_;
  Responder responder_;
  std::shared_ptr<BodyStream> stream_;
  uint64_t call_id_ = 0;
};

}  // namespace

Status follow_run(const RunStreamDependencies& dependencies, const Request& request,
                  const Responder& responder) {
  const Result<bool> use_sse = wants_sse(request);
  RETURN_IF_ERROR(use_sse);
  const Result<bool> only_ended = read_flag(request, "only_ends");
  RETURN_IF_ERROR(only_ended);
  const Result<uint64_t> after =
      parse_number(query_or_header(request, "after", "Last-Event-ID").value_or("0"), "after");
  RETURN_IF_ERROR(after);
  const task::ListEvents query{request.path_parameter("run"),
                               request.query_value("pool").value_or(verb::kDefaultPool),
                               task::Sequence(*after), *only_ended};
  RETURN_IF_ERROR(verb::check(query));
  if (request.method == Method::kHead) {
    responder.send({.content_type = *use_sse ? "text/event-stream" : "application/x-ndjson"});
    return Status::success();
  }
  std::make_shared<RunEventStream>(dependencies, query, *use_sse, responder)->start();
  return Status::success();
}

namespace json = boost::json;
namespace task = service::task;
using state::AnswerOrigin;

namespace {

// ---- paths of older coordinators ----------------------------------------------------------------
//
// Clients written for older test coordinators send fields that Quorate does not interpret. A task
// keeps them in its payload, and a worker as attributes. All tasks of these clients go into
// task::kRollingRun, in the default pool.
constexpr Duration kLegacyLeaseDuration = Duration::seconds(60);

struct TaskDoneRequest {
  std::string_view id = {};
  bool success = true;
  static void fields(auto& self, auto& io) {
    io("id", self.id);
    io("success", self.success);
  }
};

// Returns a callback that responds with {"id": ..., "success": true} or with the error. Clients of
// the compatibility routes expect no other fields, so the result of the call is discarded.
auto success_responder(const RunStreamDependencies& dependencies, const Responder& responder,
                       std::string id) {
  return [responder, &clock = dependencies.clock, id = std::move(id)](const auto& answer,
                                                                      const AnswerOrigin& origin) {
    const TaskDoneRequest done{id};
    if (answer.ok()) {
      send_answer(verb::AnyAnswerRef(done), origin, clock.wall(), responder);
    } else {
      send_answer(answer.status(), origin, clock.wall(), responder);
    }
  };
}

Result<std::string> read_id(const json::object& body, std::string_view name) {
  const Result<std::optional<std::string>> id = text_field(body, name);
  RETURN_IF_ERROR(id);
  if (!id->has_value() || (*id)->empty()) {
    return invalid_argument_error("'" + std::string(name) + "' must be a string");
  }
  return **id;
}

Result<std::vector<std::string_view>> read_capabilities(const json::object& object) {
  std::vector<std::string_view> labels;
  const json::value* const list = object.if_contains("capabilities");
  if (list == nullptr) {
    return labels;
  }
  if (!list->is_array() || !std::ranges::all_of(list->get_array(), &json::value::is_string)) {
    return invalid_argument_error(R"('capabilities' must be a list of strings, such as ["cuda"])");
  }
  for (const json::value& item : list->get_array()) {
    labels.emplace_back(item.get_string().data(), item.get_string().size());
  }
  return labels;
}

// Any other requirement is refused, because the task could run on a worker that does not meet it.
Result<std::vector<std::string_view>> read_requirements(const json::object& body) {
  const json::value* const requirements = body.if_contains("worker_requirements");
  if (requirements == nullptr) {
    return std::vector<std::string_view>();
  }
  if (!requirements->is_object()) {
    return invalid_argument_error("'worker_requirements' must be an object");
  }
  RETURN_IF_ERROR(check_fields(requirements->get_object(), {"capabilities"}));
  return read_capabilities(requirements->get_object());
}

// Returns the fields of a worker that have no meaning to the cluster. A value that is not a string
// becomes its JSON text, which `arena` owns.
std::vector<task::WorkerAttribute> attributes_of(const json::object& body,
                                                 DecodedBytesArena& arena) {
  std::vector<task::WorkerAttribute> attributes;
  for (const auto& field : body) {
    const std::string_view name(field.key().data(), field.key().size());
    if (name == "worker_id" || name == "status" || name == "capabilities") {
      continue;
    }
    if (const json::string* const text = field.value().if_string()) {
      attributes.push_back({name, {text->data(), text->size()}});
    } else if (const double* const number = field.value().if_double()) {
      char digits[32];  // json::serialize() would write 80.5 as 8.05E1
      char* const end = std::to_chars(digits, std::end(digits), *number).ptr;
      attributes.push_back({name, arena.emplace_back(digits, end)});
    } else {
      attributes.push_back({name, arena.emplace_back(json::serialize(field.value()))});
    }
  }
  return attributes;
}

Status register_worker(const RunStreamDependencies& dependencies, const Request& request,
                       const Responder& responder) {
  FirstError errors;
  const CallOptions options = errors(read_call_options(request));
  const json::object body = errors(parse_object(request.body));
  const std::string id = errors(read_id(body, "worker_id"));
  const std::string status = errors(text_field(body, "status")).value_or("");
  DecodedBytesArena arena;
  const task::Register command = {.worker = id,
                                  .labels = errors(read_capabilities(body)),
                                  .lease = kLegacyLeaseDuration,
                                  .status = status,
                                  .attributes = attributes_of(body, arena)};
  RETURN_IF_ERROR(errors.status());
  dependencies.api.call(command,
                        {.timeout = options.timeout, .caller = options.caller, .key = options.key},
                        success_responder(dependencies, responder, id));
  return Status::success();
}

Status update_worker(const RunStreamDependencies& dependencies, const Request& request,
                     const Responder& responder) {
  FirstError errors;
  const CallOptions options = errors(read_call_options(request));
  const json::object body = errors(parse_object(request.body));
  const std::string id = errors(read_id(body, "worker_id"));
  const std::optional<std::string> status = errors(text_field(body, "status"));
  RETURN_IF_ERROR(errors.status());
  if (body.contains("capabilities")) {
    return invalid_argument_error(
        "a status update cannot change 'capabilities': register the worker again");
  }
  DecodedBytesArena arena;
  dependencies.api.call(
      task::UpdateStatus{.worker = id, .status = status, .attributes = attributes_of(body, arena)},
      {.timeout = options.timeout, .caller = options.caller, .key = options.key},
      success_responder(dependencies, responder, id));
  return Status::success();
}

Status submit_task(const RunStreamDependencies& dependencies, const Request& request,
                   const Responder& responder) {
  FirstError errors;
  const CallOptions options = errors(read_call_options(request));
  const json::object body = errors(parse_object(request.body));
  const std::string id = errors(read_id(body, "task_id"));
  const std::vector<std::string_view> labels = errors(read_requirements(body));
  RETURN_IF_ERROR(errors.status());
  dependencies.api.call(
      task::Submit{.run = task::kRollingRun,
                   .tasks = {{.name = id, .payload = request.body, .labels = labels}},
                   .is_rolling = true},
      {.timeout = options.timeout, .caller = options.caller, .key = options.key},
      success_responder(dependencies, responder, id));
  return Status::success();
}

Status query_results(const RunStreamDependencies& dependencies, const Request& request,
                     const task::ListResults& query, verb::DoneOf<task::ListResults> done) {
  FirstError errors;
  const CallOptions options = errors(read_call_options(request));
  const state::ReadMode mode = errors(parse_read_mode(request));
  RETURN_IF_ERROR(errors.status());
  dependencies.api.call(query, {.timeout = options.timeout, .caller = options.caller, .mode = mode},
                        std::move(done));
  return Status::success();
}

Status list_tasks(const RunStreamDependencies& dependencies, const Request& request,
                  const Responder& responder) {
  JsonFieldSource source(request, JsonFieldSource::FieldLocation::kQuery);
  verb::RequestFieldReader input(source);
  task::ListResults query = {.run = task::kRollingRun};
  task::ListResults::fields(query, input);
  RETURN_IF_ERROR(source.finish());
  return query_results(dependencies, request, query,
                       [responder, &clock = dependencies.clock](const Result<task::TaskPage>& page,
                                                                const AnswerOrigin& origin) {
                         if (!page.ok() && page.status().code() != Code::kNotFound) {
                           return fail_with_origin(responder, page.status(), origin);
                         }
                         const task::TaskPage empty;  // the first task creates the run
                         send_answer(verb::AnyAnswerRef(page.ok() ? *page : empty), origin,
                                     clock.wall(), responder);
                       });
}

Status get_task(const RunStreamDependencies& dependencies, const Request& request,
                const Responder& responder) {
  const task::ListResults query = {.run = task::kRollingRun,
                                   .details = true,
                                   .payloads = true,
                                   .name = request.path_parameter("id")};
  if (query.name.empty()) {
    return invalid_argument_error("the id of the task must not be empty");
  }
  return query_results(dependencies, request, query,
                       [responder, &clock = dependencies.clock](const Result<task::TaskPage>& page,
                                                                const AnswerOrigin& origin) {
                         if (!page.ok()) {
                           return fail_with_origin(responder, page.status(), origin);
                         }
                         send_answer(verb::AnyAnswerRef(page->tasks.front()), origin, clock.wall(),
                                     responder);
                       });
}

// ---- the route table ----------------------------------------------------------------------------

constexpr ParameterDoc kLegacyParameters[] = {kTimeoutParameter};
constexpr ParameterDoc kListTasks[] = {
    {"which", ParameterLocation::kQuery, "string", task::ListResults::kWhich.text},
    {"after", ParameterLocation::kQuery, "integer", task::kAfterTask.text},
    {"limit", ParameterLocation::kQuery, "integer", task::kLimitOfPage.text},
    {"details", ParameterLocation::kQuery, "boolean", task::ListResults::kDetails.text},
    {"payloads", ParameterLocation::kQuery, "boolean", task::ListResults::kPayloads.text},
    kConsistencyParameter,
    kBoundParameter,
    kTimeoutParameter};
constexpr ParameterDoc kGetTask[] = {
    {"id", ParameterLocation::kPath, "string", "The task_id with which the task was submitted."},
    kConsistencyParameter,
    kBoundParameter,
    kTimeoutParameter};
constexpr ParameterDoc kFollow[] = {
    {"run", ParameterLocation::kPath, "string", "Name of the run, which the client chooses."},
    {"pool", ParameterLocation::kQuery, "string", "Name of the worker pool (default: 'default')."},
    {"after", ParameterLocation::kQuery, "integer",
     "The last sequence number that was received (default: 0). Alternative: the header "
     "Last-Event-ID."},
    {"only_ends", ParameterLocation::kQuery, "boolean",
     "Only tasks that have ended (default: false)."},
    {"format", ParameterLocation::kQuery, "string",
     "'events' (server-sent events) or 'lines' (JSON lines). The default is 'lines', unless the "
     "Accept header asks for events."}};

constexpr std::string_view kGroup = "Runs and workers";
constexpr std::string_view kSuccessExample = R"({"id":"worker-1","success":true})";

constexpr RouteDefinition<const RunStreamDependencies> kRows[] = {
    {as_streaming(
         {Method::kGet, "/v1/runs/{run...}/follow", kGroup,
          "Follow a run: stream each change of a task as it happens, and finally the result "
          "of the run.",
          kFollow, BodyKind::kNone, "", R"({"task":1,"name":"parser.strings","state":"running"})"}),
     follow_run},
    {{Method::kPost, "/api/workers/register", kGroup, "Compatibility route: register a worker.",
      kLegacyParameters, BodyKind::kRaw, R"({"worker_id":"worker-1","capabilities":["cuda"]})",
      kSuccessExample},
     register_worker},
    {{Method::kPost, "/api/workers/status", kGroup,
      "Compatibility route: store a worker's status, and renew its lease.", kLegacyParameters,
      BodyKind::kRaw, R"({"worker_id":"worker-1","status":"running"})", kSuccessExample},
     update_worker},
    {{Method::kPost, "/api/tasks/submit", kGroup,
      "Compatibility route: add a task to the run \"tasks\".", kLegacyParameters, BodyKind::kRaw,
      R"({"task_id":"task-1","type":"benchmark"})", kSuccessExample},
     submit_task},
    {{Method::kGet, "/api/tasks", kGroup,
      "Compatibility route: list the tasks of the run \"tasks\".", kListTasks, BodyKind::kNone, "",
      R"({"tasks":[{"task":1,"name":"task-1","state":"waiting"}],"more":false})"},
     list_tasks},
    {{Method::kGet, "/api/tasks/{id...}", kGroup,
      "Compatibility route: show one task, with its result and the submitted body.", kGetTask,
      BodyKind::kNone, "", R"({"task":1,"name":"task-1","state":"waiting"})"},
     get_task},
};

}  // namespace

void bind_task(const ServiceDependencies& dependencies, Router& router) {
  add_routes(kRows,
             std::make_shared<const RunStreamDependencies>(
                 RunStreamDependencies{verb::api_of<task::State>(dependencies.services),
                                       dependencies.clock, dependencies.timer}),
             router);
}

}  // namespace quorate::http
