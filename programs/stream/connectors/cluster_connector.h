// SPDX-License-Identifier: Apache-2.0
// ClusterConnector: the connector for tables that are stored in a Quorate cluster. It is an
// interface, so that a local job needs no client.
#pragma once

#include <memory>
#include <optional>
#include <vector>

#include "programs/stream/connectors/sink.h"
#include "programs/stream/connectors/source.h"

namespace quorate::stream {

class ClusterConnector {
 public:
  virtual ~ClusterConnector() = default;
  // REQUIRES: is_in_cluster(table). The same holds for open_source().
  [[nodiscard]] virtual Result<std::unique_ptr<Sink>> open_sink(
      kernel::Engine& engine, const kernel::ConnectorTable& table,
      const std::vector<kernel::ColumnSpec>& columns) = 0;
  [[nodiscard]] virtual Result<std::unique_ptr<Source>> open_source(
      kernel::Engine& engine, const kernel::ConnectorTable& table) = 0;
  // Implements the SQL function get_key(). Reader threads may call this concurrently.
  [[nodiscard]] virtual Result<kernel::ExternalFunctions::Values> look_up(
      const std::string& keyspace, const std::vector<std::string>& keys) = 0;
  // Identifies the current attempt, that is, this execution of the job by a worker. File sinks use
  // it to fence off earlier attempts (see FileFence). Returns nullopt if the cluster does not
  // manage this job.
  [[nodiscard]] virtual std::optional<JobAttempt> attempt() { return std::nullopt; }

  // Fails if the job's restored state does not match the contents of its tables. To detect that,
  // the cluster stores a version number ("mark") for each table; see
  // connectors/cluster/table_version_guard.h. The second argument is what save_table_versions()
  // returned for the restored checkpoint, or empty. The third says that the caller has checked the
  // changes to the sinks itself.
  [[nodiscard]] virtual Status check_table_versions(const std::vector<kernel::Statement>&,
                                                    std::string_view, bool) {
    return Status::success();
  }
  // Chooses new version numbers (marks) for the given tables, which the job has read or written
  // since the last checkpoint. Returns all marks, to be stored in the next checkpoint.
  [[nodiscard]] virtual std::string save_table_versions(const std::vector<std::string>&) {
    return {};
  }
  // Writes the table versions that save_table_versions() chose to the cluster. Call it once their
  // checkpoint is complete, and before the sinks write the rows of that checkpoint.
  [[nodiscard]] virtual Status publish_table_versions() { return Status::success(); }
};

}  // namespace quorate::stream
