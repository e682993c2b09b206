// SPDX-License-Identifier: Apache-2.0
// The routes of runs and workers that the generic ones (bind_verbs.h) do not cover: runs as
// streams of events, and four paths of older test coordinators.
#pragma once

#include "http/special_routes.h"

namespace quorate::http {

void bind_task(const ServiceParts& parts, Router& router);

}  // namespace quorate::http
