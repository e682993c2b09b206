// SPDX-License-Identifier: Apache-2.0
// The routes of locks that the generic ones (bind_verbs.h) do not cover: one lock by its name in
// the path, the watch, and the two calls of older lock services, POST /lock and POST /unlock.
#pragma once

#include "http/special_routes.h"

namespace quorate::http {

void bind_lock(const ServiceParts& parts, Router& router);

}  // namespace quorate::http
