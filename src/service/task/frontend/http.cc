// SPDX-License-Identifier: Apache-2.0
#include "service/task/frontend/protocols.h"

#include <memory>
#include <string>
#include <utility>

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

constexpr uint64_t kEventsPerPage = 500;
constexpr Duration kLongPollTimeout = Duration::seconds(20);
// The delay before the stream tries again, after a failure or when the server has no memory for
// responses.
constexpr Duration kRetryDelay = Duration::millis(50);
// Backpressure: the stream pauses while this many bytes are waiting to be sent to the client.
constexpr size_t kQueuedBytesMax = 256 * 1024;

// Streams the task changes of one run to one HTTP client.
class RunEventStream : public std::enable_shared_from_this<RunEventStream> {
 public:
  RunEventStream(const RunStreamDependencies& dependencies, const task::ListEvents& query,
                 bool use_sse, Responder responder)
      : dependencies_(dependencies),
        run_(query.run),
        pool_(query.pool),
        after_(query.after),
        only_ended_(query.only_ended),
        use_sse_(use_sse),
        responder_(std::move(responder)) {}

  void start() {
    // All reads of the stream are linearizable. A lagging replica may lack the run, or still have a
    // deleted run of the same name.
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
        self->dependencies_.api.cancel_call(std::exchange(self->call_id_, 0));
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
    if (stream_->queued_bytes() > kQueuedBytesMax) {
      if (!stream_->notify_on_progress([self = shared_from_this()] { self->schedule_fetch({}); })) {
        schedule_fetch(kRetryDelay);
      }
      return;
    }
    const task::ListEvents query{run_, pool_, after_, only_ended_, kEventsPerPage};
    call_id_ = dependencies_.api.call(
        query,
        {.caller = responder_.request().caller.get(),
         .wait_until = dependencies_.clock.now() + kLongPollTimeout},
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
    // A wait outlasts an election. So `unavailable` means that the client must try another node.
    if (!page.ok() && info_of(page.status().code()).retry != RetrySafety::kNo &&
        page.status().code() != Code::kUnavailable) {
      schedule_fetch(kRetryDelay);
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

namespace {

constexpr ParameterDoc kFollowParameters[] = {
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

constexpr std::string_view kDocGroup = "Runs and workers";

constexpr RouteDefinition<const RunStreamDependencies> kRoutes[] = {
    {as_streaming(
         {Method::kGet, "/v1/runs/{run...}/follow", kDocGroup,
          "Follow a run: stream each change of a task as it happens, and finally the result "
          "of the run.",
          kFollowParameters, BodyKind::kNone, "",
          R"({"task":1,"name":"parser.strings","state":"running"})"}),
     follow_run},
};

}  // namespace

void bind_task(const ServiceDependencies& dependencies, Router& router) {
  add_routes(kRoutes,
             std::make_shared<const RunStreamDependencies>(
                 RunStreamDependencies{verb::api_of<task::State>(dependencies.services),
                                       dependencies.clock, dependencies.timer}),
             state::ServiceId::kTask, router);
}

}  // namespace quorate::http
