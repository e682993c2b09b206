// SPDX-License-Identifier: Apache-2.0
// Join: adds a new node to a running cluster. The node fetches the cluster's parameters from a
// member over HTTP, and registers itself. The node then gets a replica of the meta group. Once that
// replica has caught up, the node gets its share of the other groups.
#pragma once

#include "base/status.h"
#include "server/config/config.h"
#include "server/logger.h"

namespace quorate::server {

// Blocks until the node is registered, and fills in the cluster's id and number of groups. It is
// idempotent, and does nothing if the data directory already has a log. On a machine with several
// node processes, only the first has a configured id. This function chooses the ids of the others:
// each keeps its previous id, unless that id was removed from the cluster.
[[nodiscard]] Status join_cluster(Config& config, const Logger& log);

}  // namespace quorate::server
