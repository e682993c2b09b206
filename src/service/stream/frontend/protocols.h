// SPDX-License-Identifier: Apache-2.0
// The hand-written HTTP routes of the stream service, for clients of older stream platforms: POST
// /jobs/submit, which takes the SQL as its body, GET /jobs/{id}/status and GET /jobs/{id}/metrics.
// All other routes are generated (bind_verbs.h).
#pragma once

#include "http/bind_verbs.h"

namespace quorate::http {

void bind_stream(const ServiceDependencies& dependencies, Router& router);

}  // namespace quorate::http
