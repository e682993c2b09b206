// SPDX-License-Identifier: Apache-2.0
// The routes of streams that the generic ones (bind_verbs.h) do not cover: a script as a raw
// body, and the paths of older stream platforms: POST /jobs/submit, GET /jobs/{id}/status and
// /metrics.
#pragma once

#include "http/special_routes.h"

namespace quorate::http {

void bind_stream(const ServiceParts& parts, Router& router);

}  // namespace quorate::http
