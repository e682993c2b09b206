// SPDX-License-Identifier: Apache-2.0
// Cluster: the tables whose rows are in a Quorate cluster. An interface, so that a job on one
// machine needs no client.
#pragma once

#include <memory>
#include <optional>
#include <vector>

#include "programs/stream/connectors/sink.h"
#include "programs/stream/connectors/source.h"

namespace quorate::stream {

class Cluster {
 public:
  virtual ~Cluster() = default;
  // REQUIRES: is_in_cluster(table), as all below.
  [[nodiscard]] virtual Result<std::unique_ptr<Sink>> open_sink(
      kernel::Engine& engine, const kernel::Table& table,
      const std::vector<kernel::Column>& columns) = 0;
  [[nodiscard]] virtual Result<std::unique_ptr<Source>> open_source(kernel::Engine& engine,
                                                                    const kernel::Table& table) = 0;
  // For get_key(). The parts of a job may call it at the same time.
  [[nodiscard]] virtual Result<kernel::Outside::Values> look_up(
      const std::string& keyspace, const std::vector<std::string>& keys) = 0;
  // For files that the job writes; none: the cluster does not run this job.
  [[nodiscard]] virtual std::optional<Attempt> attempt() { return std::nullopt; }
};

}  // namespace quorate::stream
