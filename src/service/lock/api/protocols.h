// SPDX-License-Identifier: Apache-2.0
// The hand-written HTTP routes and Redis commands of locks. All others are generated (bind_verbs.h,
// verb_rows.h).
#pragma once

#include <span>

#include "http/bind_verbs.h"
#include "resp/command.h"

namespace quorate::http {

// Adds the routes for a single lock by its name, for watches, and for compatibility with older lock
// services: POST /lock and POST /unlock.
void bind_lock(const ServiceParts& parts, Router& router);

}  // namespace quorate::http

namespace quorate::resp {

[[nodiscard]] std::span<const Row> lock_rows();

}  // namespace quorate::resp
