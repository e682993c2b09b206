// SPDX-License-Identifier: Apache-2.0
// RunStreams: streams of a run's events, as server-sent events or lines of JSON. The id of an event
// is the sequence number of the change. A client that reconnects with the last id that it has seen,
// at any node, gets the end of each task exactly once.
#pragma once

#include <memory>

#include "env/clock.h"
#include "env/timer.h"
#include "http/message.h"
#include "service/task/state.h"
#include "verb/api.h"

namespace quorate::http {

using TaskApi = verb::Api<service::task::State>;

// The parts that a stream uses; all must outlive the server's connections.
struct RunStreams {
  TaskApi& api;
  const env::Clock& clock;
  env::Timer& timer;
};

// Responds now or later; returns an error if the request is invalid.
[[nodiscard]] Status follow_run(const RunStreams& streams, const Request& request,
                                const Responder& responder);

}  // namespace quorate::http
