// SPDX-License-Identifier: Apache-2.0
// ClusterTableConnector: the connectors for keys, hashes, sorted sets, streams and queues of a
// Quorate cluster.
#pragma once

#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <vector>

#include "programs/stream/connectors/cluster/assignment.h"
#include "programs/stream/connectors/cluster/table_version_guard.h"
#include "programs/stream/connectors/cluster_connector.h"
#include "quorate/client.h"

namespace quorate::stream {

class ClusterTableConnector final : public ClusterConnector {
 public:
  // Use the first constructor for a job that runs locally, and the second for a job on a worker.
  // The arguments must outlive this object.
  ClusterTableConnector(Client& client, const WorkerOptions& options)
      : client_(client), options_(options) {}
  ClusterTableConnector(Client& client, const Assignment& assignment);

  [[nodiscard]] Result<std::unique_ptr<Sink>> open_sink(
      kernel::Engine& engine, const kernel::ConnectorTable& table,
      const std::vector<kernel::ColumnSpec>& columns) override;
  [[nodiscard]] Result<std::unique_ptr<Source>> open_source(
      kernel::Engine& engine, const kernel::ConnectorTable& table) override;
  [[nodiscard]] Result<kernel::ExternalFunctions::Values> look_up(
      const std::string& keyspace, const std::vector<std::string>& keys) override;
  [[nodiscard]] std::optional<JobAttempt> attempt() override;
  [[nodiscard]] Status check_table_versions(const std::vector<kernel::Statement>& statements,
                                            std::string_view saved, bool accepts_edits) override;
  [[nodiscard]] std::string save_table_versions(const std::vector<std::string>& tables) override;
  [[nodiscard]] Status publish_table_versions() override { return version_guard_.publish(); }

 private:
  [[nodiscard]] Result<Client*> client_of(const std::string& keyspace);

  Client& client_;
  const WorkerOptions& options_;
  std::mutex mutex_;
  // Clients for keyspaces other than the default. Guarded by mutex_, because reader threads open
  // their tables concurrently.
  std::map<std::string, std::unique_ptr<Client>> keyspace_clients_;
  const Assignment* const assignment_ = nullptr;
  // The fencing token of this attempt to run the job. Once a later attempt has written, the cluster
  // rejects writes with this token. Token 0 means that writes are not fenced.
  const Fence fence_ = {};
  TableVersionGuard version_guard_{[this](const std::string& name) { return client_of(name); },
                                   assignment_};
};

}  // namespace quorate::stream
