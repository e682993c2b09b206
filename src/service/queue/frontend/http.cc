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
using state::AnswerOrigin;

namespace {

struct RouteContext {
  verb::Api<queue::State>& api;
  const env::Clock& clock;
  verb::AnyApi any_api;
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

// Builds the response of the legacy route: the message without its receipt, or null.
Response legacy_response(const queue::ConsumeResult& delivered, Stamp now) {
  Response response;
  JsonWriter json(response.body);
  json.begin_object().key("message");
  if (delivered.messages.empty()) {
    json.null();
  } else {
    queue::ConsumeResult::Delivery delivery = delivered.delivery_of(delivered.messages.front());
    delivery.receipt = {};
    JsonFieldSink sink(json, now);
    json.begin_object();
    verb::AnyAnswerRef(delivery).print(sink);
    json.end_object();
  }
  json.end_object();
  response.body += '\n';
  return response;
}

void ack_and_respond(RouteContext& context, const queue::ConsumeResult& delivered,
                     const Responder& responder) {
  const Response response = legacy_response(delivered, context.clock.wall());
  const queue::Receipt receipt = delivered.receipt_of(delivered.messages.front());
  context.api.call(
      queue::Ack{responder.request().path_parameter("queue"), {receipt}}, {},
      [responder, response](const Result<queue::SettleResult>& acked, const AnswerOrigin& origin) {
        if (acked.ok()) {
          responder.send(response);
        } else {
          fail_with_origin(responder, acked.status(), origin);
        }
      });
}

Status legacy_consume(RouteContext& context, const Request& request, const Responder& responder) {
  const Result<CallOptions> options = read_call_options(request);
  const auto text = request.query_value("wait");
  const Result<Duration> wait = text ? parse_duration(*text, "wait") : Result<Duration>(Duration());
  RETURN_IF_ERROR(options);
  RETURN_IF_ERROR(wait);
  const Instant deadline = *wait == Duration() ? Instant() : context.clock.now() + *wait;
  // A waiting client may be gone when a message arrives. So that message is only leased at first,
  // and can still return to the queue.
  const bool auto_ack = deadline == Instant();
  const uint64_t wait_id = context.api.call(
      queue::Consume{.queue = request.path_parameter("queue"), .removes = auto_ack},
      {.timeout = options->timeout, .caller = options->caller, .wait_until = deadline},
      [&context, responder, auto_ack](const Result<queue::ConsumeResult>& answer,
                                      const AnswerOrigin& origin) {
        if (!answer.ok()) {
          fail_with_origin(responder, answer.status(), origin);
        } else if (auto_ack || answer->messages.empty()) {
          responder.send(legacy_response(*answer, context.clock.wall()));
        } else {
          ack_and_respond(context, *answer, responder);
        }
      });
  if (deadline != Instant()) {
    cancel_on_disconnect(context.any_api, wait_id, responder);
  }
  return Status::success();
}

constexpr ParameterDoc kName = {"queue", ParameterLocation::kPath, "string",
                                "Name of the queue: any bytes."};

using Message = queue::Produce::Message;
constexpr ParameterDoc kSend[] = {
    kName,
    {"key", ParameterLocation::kQuery, "string", Message::kKey.text},
    {"priority", ParameterLocation::kQuery, "integer", Message::kPriority.text},
    {"delay", ParameterLocation::kQuery, "string", Message::kDelay.text},
    {"ttl", ParameterLocation::kQuery, "string", Message::kTtl.text},
    {"id", ParameterLocation::kQuery, "string", Message::kId.text},
    {"fence", ParameterLocation::kQuery, "string",
     "LOCK=TOKEN: fail if the queue has seen a larger fencing token of this lock."},
    {"fence_domain", ParameterLocation::kQuery, "integer",
     "The domain of the lock named in `fence` (default: 0)."},
    kKeyParameter,
    kTimeoutParameter};
constexpr ParameterDoc kLegacySendParameters[] = {kName, kKeyParameter, kTimeoutParameter};
constexpr ParameterDoc kTake[] = {kName,
                                  {"wait", ParameterLocation::kQuery, "string",
                                   "How long to wait for a message, such as 5s (default: 0)."},
                                  kTimeoutParameter};

constexpr std::string_view kGroup = "Queues";
constexpr std::string_view kSent = R"({"ids":[17],"known":0})";

constexpr RouteDefinition<RouteContext> kRows[] = {
    {{Method::kPost, "/v1/queues/{queue...}/messages", kGroup,
      "Send the raw body as one message. The response comes after a majority has stored it on "
      "disk. The first message creates the queue.",
      kSend, BodyKind::kRaw, "resize 4711", kSent},
     produce_raw_message},
    {{Method::kPost, "/queue/produce/{queue...}", kGroup,
      "Compatibility route: send the body as one message.", kLegacySendParameters, BodyKind::kRaw,
      "resize 4711", kSent},
     produce_raw_message},
    {as_blocking(
         {Method::kGet, "/queue/consume/{queue...}", kGroup,
          "Compatibility route: remove one message and return it, or null. If the response is "
          "lost, so is the message: use consume and ack if you must not lose any.",
          kTake, BodyKind::kNone, "",
          R"({"message":{"id":17,"body":"resize 4711","priority":0,"deliveries":1,)"
          R"("produced_at_ms":1700000000000}})",
          RouteAccess::kKnown, "", false, true}),
     legacy_consume},
};

}  // namespace

void bind_queue(const ServiceDependencies& dependencies, Router& router) {
  verb::Api<queue::State>& api = verb::api_of<queue::State>(dependencies.services);
  add_routes(
      kRows,
      std::make_shared<RouteContext>(RouteContext{api, dependencies.clock, verb::AnyApi(api)}),
      router);
}

}  // namespace quorate::http
