// SPDX-License-Identifier: Apache-2.0
// Cluster: the connector for tables that are stored in a Quorate cluster. It is an interface, so
// that a local job needs no client.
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
  // REQUIRES: is_in_cluster(table). The same holds for open_source().
  [[nodiscard]] virtual Result<std::unique_ptr<Sink>> open_sink(
      kernel::Engine& engine, const kernel::Table& table,
      const std::vector<kernel::Column>& columns) = 0;
  [[nodiscard]] virtual Result<std::unique_ptr<Source>> open_source(kernel::Engine& engine,
                                                                    const kernel::Table& table) = 0;
  // Implements the SQL function get_key(). Reader threads may call this concurrently.
  [[nodiscard]] virtual Result<kernel::Outside::Values> look_up(
      const std::string& keyspace, const std::vector<std::string>& keys) = 0;
  // Returns the identity of this execution of the job, with which sinks fence earlier executions
  // off their files (see FileGuard). Returns nullopt if the cluster does not manage this job.
  [[nodiscard]] virtual std::optional<Attempt> attempt() { return std::nullopt; }

  // The cluster records which checkpoint has last changed each table (worker/table_marks.h).
  // check_marks() fails if the job's state is older than that. Its second argument is the result of
  // save_marks() in the restored checkpoint, or empty.
  [[nodiscard]] virtual Status check_marks(const std::vector<kernel::Statement>&,
                                           std::string_view) {
    return Status::success();
  }
  // The argument names the tables that the job has read or written since the last checkpoint.
  [[nodiscard]] virtual std::string save_marks(const std::vector<std::string>&) { return {}; }
  // Must be called when that checkpoint is complete, before its rows are written.
  [[nodiscard]] virtual Status publish_marks() { return Status::success(); }
};

}  // namespace quorate::stream
