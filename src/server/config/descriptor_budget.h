// SPDX-License-Identifier: Apache-2.0
// DescriptorBudget: divides the file descriptors of a process, so that clients cannot take the ones
// that the node needs.
//
// Files, peers and an operator get their reserves first, and the client ports share the rest. Each
// port has a limit of its own, so a connection leak at one port does not affect the others.
//
// The reserve for files is an estimate, because the log and the queues are limited only by the
// disk. A node that runs out of descriptors all the same waits for one (env/disk.h).
#pragma once

#include <cstdint>

#include "base/status.h"
#include "server/config/config.h"

namespace quorate::server {

struct DescriptorBudget {
  struct ProcessProfile {
    uint64_t descriptor_limit = 0;  // the soft limit on file descriptors
    bool owns_process = true;       // false for an embedded node, which leaves half to its host
    bool has_http = true;
    bool has_resp = true;
  };

  uint64_t reserved_for_files = 0;
  uint64_t reserved_for_peers = 0;
  // The limit of a port that is not served is zero.
  uint64_t http_connections_max = 0;
  uint64_t resp_connections_max = 0;  // for the Redis port, and again for the Sentinel port
  bool is_below_configured = false;   // a connection limit is below the configured one
};

// Fails with kPreconditionFailed if a node cannot run with so few descriptors.
[[nodiscard]] Status check_descriptor_limit(uint64_t limit, bool owns_process);

// Fails like check_descriptor_limit().
[[nodiscard]] Result<DescriptorBudget> divide_descriptors(
    const Config& config, const DescriptorBudget::ProcessProfile& process);

}  // namespace quorate::server
