// SPDX-License-Identifier: Apache-2.0
// The hand-written HTTP routes of streams: a script as a raw body, and for compatibility with older
// stream platforms POST /jobs/submit, GET /jobs/{id}/status and /metrics. All others are generated
// (bind_verbs.h).
#pragma once

#include "http/bind_verbs.h"

namespace quorate::http {

void bind_stream(const ServiceParts& parts, Router& router);

}  // namespace quorate::http
