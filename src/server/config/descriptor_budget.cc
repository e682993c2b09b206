// SPDX-License-Identifier: Apache-2.0
#include "server/config/descriptor_budget.h"

#include <algorithm>
#include <string>

#include "base/format.h"
#include "base/limits.h"
#include "http/server.h"
#include "listener/io_threads.h"
#include "state/spill_disk.h"

namespace quorate::server {
namespace {

// Below this, the reserves would be too small for a node with the default settings.
constexpr uint64_t kDescriptorsMin = 512;
// The standard streams, the event loop, listening sockets, directories, and short-lived files.
constexpr uint64_t kFixedDescriptors = 48;

// Estimates how many descriptors the data files of a large node need. A file that is written with
// direct I/O has two.
uint64_t descriptors_for_files(const Config& config) {
  // Every log segment stays open. So does a file of message bodies, while its space is being freed
  // in the background. This much of each is covered.
  constexpr uint64_t kAssumedStorageBytes = uint64_t{128} << 30;
  // A group has a partly filled file of message bodies (2), receives a snapshot (2), and reads one
  // for each follower (4) and each backup (8).
  constexpr uint64_t kDescriptorsPerGroup = 16;
  const uint64_t segments = kAssumedStorageBytes / std::max<uint64_t>(config.segment_bytes, 1);
  const uint64_t body_files = 2 * kAssumedStorageBytes / state::SpillArea::kFileBytes;
  return segments + body_files + kDescriptorsPerGroup * (config.cluster_groups + 1);
}

}  // namespace

Status check_descriptor_limit(uint64_t limit, bool owns_process) {
  const uint64_t needed = owns_process ? kDescriptorsMin : 2 * kDescriptorsMin;
  if (limit >= needed) {
    return Status::success();
  }
  return Status(Code::kPreconditionFailed,
                str_format("the limit on file descriptors is {}, but a node needs at least {}; "
                           "raise it with 'ulimit -n' or LimitNOFILE",
                           limit, needed));
}

Result<DescriptorBudget> divide_descriptors(const Config& config,
                                            const DescriptorBudget::ProcessProfile& process) {
  RETURN_IF_ERROR(check_descriptor_limit(process.descriptor_limit, process.owns_process));
  const uint64_t total =
      process.owns_process ? process.descriptor_limit : process.descriptor_limit / 2;
  DescriptorBudget budget;
  budget.reserved_for_files = kFixedDescriptors +
                              config.io_threads * listener::IoThreads::kDescriptorsPerThread +
                              std::min(descriptors_for_files(config), total / 4);
  // Two nodes have two links while both are dialling.
  budget.reserved_for_peers =
      limits::kHandshakingLinksMax + std::min<uint64_t>(2 * limits::kNodesMax, total / 16);
  const uint64_t client_descriptors = total - budget.reserved_for_files - budget.reserved_for_peers;

  const bool has_resp = process.has_resp && config.resp_listen.has_value();
  const uint64_t resp_ports = config.sentinel_listen.has_value() ? 2 : 1;
  const uint64_t resp_wanted = has_resp ? config.resp_connections_max : 0;
  const uint64_t http_wanted = process.has_http ? config.http_connections_max : 0;
  // The ports get equal shares, but a port that wants less leaves the rest to the others.
  const uint64_t share = (client_descriptors - http::kReplaceableConnections) / (resp_ports + 1);
  budget.http_connections_max =
      std::min(http_wanted, client_descriptors - resp_ports * std::min(resp_wanted, share));
  budget.resp_connections_max =
      std::min(resp_wanted, (client_descriptors - budget.http_connections_max) / resp_ports);
  budget.is_below_configured =
      budget.http_connections_max < http_wanted || budget.resp_connections_max < resp_wanted;
  return budget;
}

}  // namespace quorate::server
