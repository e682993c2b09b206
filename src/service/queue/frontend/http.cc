// SPDX-License-Identifier: Apache-2.0
#include "service/queue/frontend/protocols.h"

#include <memory>
#include <utility>

#include "http/arguments.h"
#include "http/bind_verbs.h"
#include "http/json_fields.h"
#include "service/queue/state.h"

namespace quorate::http {

namespace queue = service::queue;

namespace {

struct RouteContext {
  verb::Api<queue::State>& api;
  const env::Clock& clock;
};

// Produces one message. The HTTP body is the message body, and the options are in the query string.
Status produce_raw_message(RouteContext& context, const Request& request,
                           const Responder& responder) {
  const Result<CallOptions> options = read_call_options(request);
  const Result<verb::Fence> fence = read_fence(request);
  RETURN_IF_ERROR(options);
  RETURN_IF_ERROR(fence);
  JsonFieldSource source(request, JsonFieldSource::FieldLocation::kQuery);
  verb::RequestFieldReader input(source);
  queue::Produce::Message message;
  queue::Produce::Message::fields(message, input);
  RETURN_IF_ERROR(source.finish());
  message.body = request.body;
  context.api.call(queue::Produce{request.path_parameter("queue"), {message}},
                   {.timeout = options->timeout,
                    .caller = options->caller,
                    .key = options->key,
                    .fence = *fence},
                   response_callback<queue::ProduceResult>(responder, context.clock));
  return Status::success();
}

constexpr ParameterDoc kQueueParameter = {"queue", ParameterLocation::kPath, "string",
                                          "Name of the queue: any bytes."};

using Message = queue::Produce::Message;
constexpr ParameterDoc kProduceParameters[] = {
    kQueueParameter,
    {"key", ParameterLocation::kQuery, "string", Message::kKey.text},
    {"priority", ParameterLocation::kQuery, "integer", Message::kPriority.text},
    {"delay", ParameterLocation::kQuery, "string", Message::kDelay.text},
    {"ttl", ParameterLocation::kQuery, "string", Message::kTtl.text},
    {"id", ParameterLocation::kQuery, "string", Message::kId.text},
    {"fence", ParameterLocation::kQuery, "string",
     "LOCK=TOKEN: fail if the queue has seen a larger fencing token of this lock."},
    {"fence_domain", ParameterLocation::kQuery, "integer",
     "The domain of the lock named in `fence` (default: 0)."},
    kIdempotencyKeyParameter,
    kTimeoutParameter};

constexpr std::string_view kGroup = "Queues";
constexpr std::string_view kProduceResponseExample = R"({"ids":[17],"known":0})";

constexpr RouteDefinition<RouteContext> kRoutes[] = {
    {only_for(
         verb::Audience::kPreviousRelease,
         {Method::kPost, "/v1/queues/{queue...}/messages", kGroup,
          "Send the raw body as one message. The response comes after a majority has stored it on "
          "disk. The first message creates the queue.",
          kProduceParameters, BodyKind::kRaw, "resize 4711", kProduceResponseExample}),
     produce_raw_message},
};

}  // namespace

void bind_queue(const ServiceDependencies& dependencies, Router& router) {
  verb::Api<queue::State>& api = verb::api_of<queue::State>(dependencies.services);
  add_routes(kRoutes, std::make_shared<RouteContext>(RouteContext{api, dependencies.clock}),
             state::ServiceId::kQueue, router);
}

}  // namespace quorate::http
