// SPDX-License-Identifier: Apache-2.0
// The HTTP API of every service whose verbs are declared: a route for each verb, with its part of
// the documentation.
//
//   POST /v1/queues/{queue...}/extend      the other fields as JSON; or what Verb::http says
//
// A GET or DELETE has its fields in the query string, where scopes always stand. What belongs to
// the kind of the verb is the same everywhere: timeout; Idempotency-Key and fence of commands;
// consistency and bound of queries; wait, a field of the body, of those that may wait. What does
// not fit this convention is a function in the folder of the service (service/queue/api, say),
// which may use all parts of this.
#pragma once

#include <string_view>

#include "env/clock.h"
#include "http/router.h"
#include "verb/any_api.h"

namespace quorate::http {

// The documentation of what every call has, and every command.
inline constexpr Parameter kTimeoutParameter = {
    "timeout", In::kQuery, "string", "How long the cluster may take to decide, such as 2s (10s)."};
inline constexpr Parameter kKeyParameter = {
    "Idempotency-Key", In::kHeader, "string",
    "Names this write: repeated with the same key it is done once, and has the same response."};

// The api and the clock must outlive the router.
void bind_verbs(const verb::AnyApi& api, const env::Clock& clock, Router& router);

// The options of a call as a request has them; `verb` says which of them there are.
[[nodiscard]] Result<verb::CallOptions> read_options(const Request& request,
                                                     const verb::VerbInfo& verb);
// Responds with an answer, or with what went wrong. The second form makes the `done` of a typed
// call.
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
// Gives up a call that waits when the client leaves or the server stops.
void give_up_if_gone(const verb::AnyApi& api, uint64_t call, const Responder& responder);

// The response of a verb with all its fields, for the documentation.
[[nodiscard]] std::string example_of_answer(const verb::VerbInfo& verb);

}  // namespace quorate::http
