// SPDX-License-Identifier: Apache-2.0
// Failover: counts in a key while the node that leads the key is killed.
#pragma once

#include <cstdint>
#include <string>

#include "base/status.h"
#include "base/time.h"
#include "programs/quorate/local_cluster.h"

namespace quorate::cli {

struct Failover {
  int killed = 0;             // the number of the node
  uint64_t acknowledged = 0;  // increments, before and after
  Duration longest;           // that one of them took
};

// Increments `key` one by one; each has an idempotency key, so that a retry counts once. An error
// if one of them could not be done.
[[nodiscard]] Result<Failover> count_through_failover(LocalCluster& cluster,
                                                      const std::string& key);

}  // namespace quorate::cli
