// SPDX-License-Identifier: Apache-2.0
#include "service/task/api/http_run_stream.h"

#include <string>
#include <utility>

#include "http/arguments.h"
#include "http/json_sink.h"
#include "verb/form.h"
#include "verb/permit.h"

namespace quorate::http {

namespace task = service::task;

namespace {

constexpr uint64_t kPage = 500;
constexpr Duration kWait = Duration::seconds(20);
// The pause after a failure, or while the server has no memory for responses.
constexpr Duration kPause = Duration::millis(50);
// While this much waits for a reader, no further changes are looked up for it.
constexpr size_t kRoomBytes = 256 * 1024;

// A connection that follows one run.
class RunStream : public std::enable_shared_from_this<RunStream> {
 public:
  RunStream(const RunStreams& parts, const task::Events& query, bool events, Responder responder)
      : parts_(parts),
        run_(query.run),
        pool_(query.pool),
        after_(query.after),
        only_ends_(query.only_ends),
        events_(events),
        responder_(std::move(responder)) {}

  void start() {
    // The run may be new, so the first look must not use a replica that is behind.
    parts_.api.call(
        task::Info{run_, pool_}, {.caller = responder_.request().caller.get()},
        [self = shared_from_this()](const Result<task::RunView>& run, const state::Origin& origin) {
          run.ok() ? self->open() : fail_from(self->responder_, run.status(), origin);
        });
  }

 private:
  void open() {
    stream_ = responder_.stream(head_of_events(events_), [weak = weak_from_this()] {
      if (const std::shared_ptr<RunStream> self = weak.lock()) {
        self->parts_.api.give_up(std::exchange(self->call_, 0));
      }
    });
    ask();
  }

  void ask_after(Duration pause) {
    parts_.timer.start(parts_.clock.now() + pause, [self = shared_from_this()] { self->ask(); });
  }

  void ask() {
    if (!stream_->open()) {
      return;
    }
    if (stream_->queued_bytes() > kRoomBytes) {
      if (!stream_->notify_on_progress([self = shared_from_this()] { self->ask_after({}); })) {
        ask_after(kPause);
      }
      return;
    }
    const task::Events query{run_, pool_, after_, only_ends_, kPage};
    call_ = parts_.api.call(
        query,
        {.caller = responder_.request().caller.get(),
         .mode = {.consistency = state::Consistency::kEventual, .bound = {}},
         .until = parts_.clock.now() + kWait},
        [self = shared_from_this()](const Result<task::EventPage>& page, const state::Origin&) {
          self->handle_page(page);
        });
  }

  void handle_page(const Result<task::EventPage>& page) {
    call_ = 0;
    if (!page.ok() && row_of(page.status().code()).retry != Retry::kNo) {
      ask_after(kPause);
      return;
    }
    if (!page.ok()) {
      std::string body = error_response(page.status()).body;
      body.pop_back();  // its line feed
      say("error", body);
      stream_->finish();
      return;
    }
    for (const task::TaskView& view : page->tasks) {
      after_ = view.sequence;
      say("task", json_of(view));
    }
    page->ended ? finish() : ask_after({});
  }

  void finish() {
    parts_.api.call(
        task::Info{run_, pool_}, {.caller = responder_.request().caller.get()},
        [self = shared_from_this()](const Result<task::RunView>& run, const state::Origin&) {
          self->say("end", run.ok() ? self->json_of(*run) : "{}");
          self->stream_->finish();
        });
  }

  template <class View>
  std::string json_of(const View& view) const {
    std::string body;
    JsonWriter json(body);
    JsonSink sink(json, parts_.clock.wall());
    json.begin_object();
    verb::Printable(view).print(sink);
    json.end_object();
    return body;
  }

  void say(std::string_view type, const std::string& body) {
    const std::string id = std::to_string(after_.value());
    (void)stream_->write(events_ ? sse_event(type, id, body) : body + "\n");
  }

  const RunStreams parts_;
  const std::string run_;
  const std::string pool_;
  task::Sequence after_;
  const bool only_ends_;
  const bool events_;
  Responder responder_;
  std::shared_ptr<BodyStream> stream_;
  uint64_t call_ = 0;
};

}  // namespace

Status follow_run(const RunStreams& streams, const Request& request, const Responder& responder) {
  const Result<bool> events = wants_events(request);
  RETURN_IF_ERROR(events);
  const Result<bool> only_ends = read_flag(request, "only_ends");
  RETURN_IF_ERROR(only_ends);
  const Result<uint64_t> after =
      parse_number(argument(request, "after", "Last-Event-ID").value_or("0"), "after");
  RETURN_IF_ERROR(after);
  const task::Events query{request.parameter("run"),
                           request.query_value("pool").value_or(verb::kDefaultPool),
                           task::Sequence(*after), *only_ends};
  RETURN_IF_ERROR(verb::check(query));
  if (request.method == Method::kHead) {
    responder.send({.content_type = *events ? "text/event-stream" : "application/x-ndjson"});
    return Status::success();
  }
  std::make_shared<RunStream>(streams, query, *events, responder)->start();
  return Status::success();
}

}  // namespace quorate::http
