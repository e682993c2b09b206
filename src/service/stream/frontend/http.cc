// SPDX-License-Identifier: Apache-2.0
#include "service/stream/frontend/protocols.h"

#include <cstdio>
#include <string>

#include "base/hash.h"
#include "http/arguments.h"
#include "http/bind_verbs.h"
#include "http/json_fields.h"
#include "service/stream/frontend/authorized_api.h"
#include "service/stream/frontend/http_form.h"

namespace quorate::http {

namespace stream = service::stream;
using state::AnswerOrigin;

namespace {

struct SubmittedJob {
  std::string_view id = {};
  bool created = false;
  static void fields(auto& self, auto& io) {
    io("id", self.id);
    io("job_id", self.id);  // the name that clients of other stream platforms read
    io("created", self.created);
  }
};

// The id is a hash of the script, so submitting a script twice creates one job.
std::string job_id_for_script(std::string_view script) {
  char text[24];
  (void)std::snprintf(text, sizeof(text), "job-%016llx",
                      static_cast<unsigned long long>(hash64(script)));
  return text;
}

struct RouteContext {
  stream::AuthorizedApi& api;
  const env::Clock& clock;
};

Status submit(RouteContext& context, const Request& request, const Responder& responder) {
  const Result<CallOptions> options = read_call_options(request);
  RETURN_IF_ERROR(options);
  const Result<std::string_view> script =
      extract_form_file(request.header("content-type").value_or(""), request.body);
  RETURN_IF_ERROR(script);
  JsonFieldSource source(request, JsonFieldSource::FieldLocation::kQuery);
  const std::string id(
      source.text({.name = "name"}).value_or(std::string_view(job_id_for_script(*script))));
  RETURN_IF_ERROR(source.finish());
  context.api.call(stream::Submit{.job = id, .script = *script},
                   {.timeout = options->timeout, .caller = options->caller, .key = options->key},
                   [id, responder, &clock = context.clock](
                       const Result<stream::SubmitResult>& answer, const AnswerOrigin& origin) {
                     const SubmittedJob job{id, answer.ok() && answer->created};
                     if (answer.ok()) {
                       send_answer(verb::AnyAnswerRef(job), origin, clock.wall(), responder);
                     } else {
                       send_answer(answer.status(), origin, clock.wall(), responder);
                     }
                   });
  return Status::success();
}

// Responds with information about one job. `select_fields` selects the fields that the response
// shows.
template <class Part>
Status send_job_info(RouteContext& context, const Request& request, const Responder& responder,
                     const Part& select_fields) {
  const Result<CallOptions> options = read_call_options(request);
  RETURN_IF_ERROR(options);
  context.api.call(stream::Info{.job = request.path_parameter("id")},
                   {.timeout = options->timeout, .caller = options->caller},
                   [responder, &clock = context.clock, select_fields](
                       const Result<stream::JobDetails>& answer, const AnswerOrigin& origin) {
                     if (answer.ok()) {
                       send_answer(verb::AnyAnswerRef(select_fields(*answer)), origin, clock.wall(),
                                   responder);
                     } else {
                       send_answer(answer.status(), origin, clock.wall(), responder);
                     }
                   });
  return Status::success();
}

Status get_job_status(RouteContext& context, const Request& request, const Responder& responder) {
  return send_job_info(context, request, responder,
                       [](const stream::JobDetails& job) { return job; });
}

Status get_job_metrics(RouteContext& context, const Request& request, const Responder& responder) {
  return send_job_info(context, request, responder,
                       [](const stream::JobDetails& job) { return job.progress; });
}

constexpr ParameterDoc kId = {"id", ParameterLocation::kPath, "string", "Name of the job."};
constexpr ParameterDoc kSubmit[] = {{"name", ParameterLocation::kQuery, "string",
                                     "Name of the job. Default: derived from the script."},
                                    kTimeoutParameter};
constexpr ParameterDoc kStatus[] = {kId, kTimeoutParameter};

constexpr RouteDefinition<RouteContext> kRows[] = {
    {{Method::kPost, "/jobs/submit", "Streams",
      "Compatibility route: run the SQL in the body, or in an uploaded form file, as a job of the "
      "default pool. If the SQL is invalid, the job fails, and its status has the error.",
      kSubmit, BodyKind::kRaw, "CREATE TABLE ...",
      R"({"id":"clicks","job_id":"clicks","created":true})"},
     submit},
    {{Method::kGet, "/jobs/{id}/status", "Streams", "Show the status of a job of the default pool.",
      kStatus, BodyKind::kNone, "", R"({"name":"clicks","state":"running"})"},
     get_job_status},
    {{Method::kGet, "/jobs/{id}/metrics", "Streams",
      "Show the throughput, lag and checkpoint cost of a job of the default pool. For Prometheus, "
      "/metrics covers all jobs.",
      kStatus, BodyKind::kNone, "",
      R"({"checkpoint":7,"rows":52000,"rows_per_second":1000,"lag":0})"},
     get_job_metrics},
};

}  // namespace

void bind_stream(const ServiceDependencies& dependencies, Router& router) {
  add_routes(
      kRows,
      std::make_shared<RouteContext>(RouteContext{
          verb::api_of<stream::AuthorizedApiTag>(dependencies.services), dependencies.clock}),
      router);
}

}  // namespace quorate::http
