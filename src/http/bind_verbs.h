// SPDX-License-Identifier: Apache-2.0
// Generates the HTTP API of the services: one documented route for each verb (a command or query
// that a service declares, see verb/rules.h).
//
//   POST /v1/queues/{queue...}/extend      with the other fields as JSON; or as Verb::http says
//
// A GET or DELETE has its fields in the query string. A scope, such as a lock domain, is in the
// query string for every method. The common options are the same for all verbs: `timeout`;
// Idempotency-Key and `fence` for commands; `consistency` and `bound` for queries; and the field
// `wait` for verbs that may wait. A route that does not fit this convention is written in the
// service's folder, such as service/queue/api, with the functions below.
#pragma once

#include <span>
#include <string_view>

#include "env/clock.h"
#include "env/timer.h"
#include "http/router.h"
#include "http/routes.h"
#include "verb/any_api.h"

namespace quorate::http {

// The documentation of two common parameters: the timeout of every call, and the idempotency key of
// every write.
inline constexpr Parameter kTimeoutParameter = {
    "timeout", In::kQuery, "string", "Time limit for the request, such as 2s. Default: 10s."};
inline constexpr Parameter kKeyParameter = {
    "Idempotency-Key", In::kHeader, "string",
    "Makes retries safe: a write with the same key is executed once, and gets the same response."};

// The api and the clock must outlive the router.
void bind_verbs(const verb::AnyApi& api, const env::Clock& clock, Router& router);

// Reads the options that apply to the verb from the request.
[[nodiscard]] Result<verb::CallOptions> read_options(const Request& request,
                                                     const verb::VerbInfo& verb);
// send_answer() responds with the answer as JSON, or with the error. sender_of() returns a callback
// for a service's typed Api that does the same.
void send_answer(const Result<verb::Printable>& answer, const state::Origin& origin, Stamp now,
                 const Responder& responder);
template <class Answer>
[[nodiscard]] auto sender_of(const Responder& responder, const env::Clock& clock) {
  return [responder, &clock](const Result<Answer>& answer, const state::Origin& origin) {
    send_answer(answer.ok() ? Result<verb::Printable>(verb::Printable(*answer))
                            : Result<verb::Printable>(answer.status()),
                origin, clock.wall(), responder);
  };
}
// Cancels a waiting call when the client disconnects or the server stops.
void give_up_if_gone(const verb::AnyApi& api, uint64_t call, const Responder& responder);

// Returns an example response of the command or query, with all its fields, for the documentation.
[[nodiscard]] std::string example_of_answer(const verb::VerbInfo& verb);

// The objects that the hand-written routes of a service need. All must outlive the router.
struct ServiceParts {
  std::span<const verb::AnyApi> services;
  const env::Clock& clock;
  env::Timer& timer;
};

}  // namespace quorate::http
