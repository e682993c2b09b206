// SPDX-License-Identifier: Apache-2.0
// Generates the HTTP API of the services: one documented route for each verb (a command or query
// that a service declares, see verb/rules.h). Verb::http can override the default route, which
// looks like this:
//
//   POST /v1/queues/{queue...}/extend      the fields that are not in the path form the JSON body
//
// A GET or DELETE has its fields in the query string. A scope, such as a lock domain, is in the
// query string for every method. Requests also accept these options:
//
//   all verbs        `timeout`
//   commands         Idempotency-Key, `fence`
//   queries          `consistency`, `bound`
//   blocking verbs   the field `wait`
//
// Routes that do not fit this convention are written by hand, using the functions below. They are
// in the service's folder, such as service/queue/frontend.
#pragma once

#include <span>
#include <string_view>

#include "env/clock.h"
#include "env/timer.h"
#include "http/router.h"
#include "http/routes.h"
#include "verb/any_api.h"

namespace quorate::http {

inline constexpr ParameterDoc kConsistencyParameter = {
    "consistency", ParameterLocation::kQuery, "string",
    "linearizable (default), follower, bounded, eventual."};
inline constexpr ParameterDoc kStalenessBoundParameter = {
    "bound", ParameterLocation::kQuery, "string",
    "With consistency=bounded: how stale the response may be, such as 100ms."};

// The documentation of two common parameters: the timeout of every call, and the idempotency key of
// every write.
inline constexpr ParameterDoc kTimeoutParameter = {
    "timeout", ParameterLocation::kQuery, "string",
    "Time limit for the request, such as 2s. Default: 10s."};
inline constexpr ParameterDoc kIdempotencyKeyParameter = {
    "Idempotency-Key", ParameterLocation::kHeader, "string",
    "Makes retries safe: a write with the same key is executed once, and gets the same response."};

// The api and the clock must outlive the router.
void bind_verbs(const verb::AnyApi& api, const env::Clock& clock, Router& router);

// Parses the common options of a request, such as `timeout`. `verb` describes the requested command
// or query, and determines which options apply.
[[nodiscard]] Result<verb::CallOptions> read_options(const Request& request,
                                                     const verb::VerbInfo& verb);
// send_answer() sends `answer`, or its error, as a JSON response. response_callback() wraps
// send_answer() in a completion callback that can be passed to a service's typed Api.
void send_answer(const Result<verb::AnyAnswerRef>& answer, const state::AnswerOrigin& origin,
                 Stamp now, const Responder& responder);
template <class Answer>
[[nodiscard]] auto response_callback(const Responder& responder, const env::Clock& clock) {
  return [responder, &clock](const Result<Answer>& answer, const state::AnswerOrigin& origin) {
    if (answer.ok()) {
      send_answer(verb::AnyAnswerRef(*answer), origin, clock.wall(), responder);
    } else {
      send_answer(answer.status(), origin, clock.wall(), responder);
    }
  };
}
// Cancels a waiting call when the client disconnects or the server stops.
void cancel_on_disconnect(const verb::AnyApi& api, uint64_t call_id, const Responder& responder);

// Returns an example response of the command or query, with all its fields, for the documentation.
[[nodiscard]] std::string example_response(const verb::VerbInfo& verb);

// The objects that the hand-written routes of a service need. All must outlive the router.
struct ServiceDependencies {
  std::span<const verb::AnyApi> services;
  const env::Clock& clock;
  env::Timer& timer;
};

}  // namespace quorate::http
