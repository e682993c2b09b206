// SPDX-License-Identifier: Apache-2.0
// The routes of queues that the generic ones (bind_verbs.h) do not cover: a raw body as one
// message, and the two calls of older queue services, POST /queue/produce/{queue} and GET
// /queue/consume/{queue}.
#pragma once

#include "http/special_routes.h"

namespace quorate::http {

void bind_queue(const ServiceParts& parts, Router& router);

}  // namespace quorate::http
