// SPDX-License-Identifier: Apache-2.0
// Cached values over HTTP that are no JSON: GET, PUT and DELETE of /v1/caches/{region}/{key}, and
// the two calls of older caches, GET /cache/{key} and POST /cache. All other verbs are generic
// (bind_verbs.h).
#pragma once

#include "http/special_routes.h"

namespace quorate::http {

void bind_cache(const ServiceParts& parts, Router& router);

}  // namespace quorate::http
