// SPDX-License-Identifier: Apache-2.0
// The cluster's pages and verbs: status, health, metrics, members.
#pragma once

#include "http/admin.h"
#include "http/router.h"

namespace quorate::http {

// Both must outlive the router.
void bind_cluster(Admin& admin, Router& router);

}  // namespace quorate::http
