// SPDX-License-Identifier: Apache-2.0
// The HTTP routes of the five systems that Quorate replaces (docs/reference/switching.md).
//
// Each system has one file. A route translates its request to the public verbs, which check the
// caller's rights, and their result to the fields that the system's clients read. It keeps no
// state. A field whose value Quorate does not know is left out.
#pragma once

#include "http/admin.h"
#include "http/bind_verbs.h"
#include "kv/client/api.h"

namespace quorate::compat {

// The arguments must outlive the router. REQUIRES: http::bind_cluster() has added its routes.
void bind_compat(const http::ServiceDependencies& dependencies, kv::Api& kv, http::Admin& admin,
                 http::Router& router);

}  // namespace quorate::compat
