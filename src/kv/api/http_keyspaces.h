// SPDX-License-Identifier: Apache-2.0
// Keyspaces over HTTP: /v1/keyspaces and /v1/keyspaces/{name}.
#pragma once

#include "http/router.h"
#include "kv/api.h"
#include "kv/keyspaces.h"

namespace quorate::http {

// All must outlive the router.
void bind_keyspaces(kv::Keyspaces& keyspaces, kv::Api& api, Router& router);

}  // namespace quorate::http
