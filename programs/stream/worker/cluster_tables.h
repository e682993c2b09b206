// SPDX-License-Identifier: Apache-2.0
// ClusterTables: tables whose rows are keys or messages of a cluster.
#pragma once

#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <vector>

#include "programs/stream/connectors/cluster.h"
#include "programs/stream/worker/assignment.h"
#include "quorate/client.h"

namespace quorate::stream {

class ClusterTables final : public Cluster {
 public:
  // For a process that no worker has started. All arguments must outlive it, also below.
  ClusterTables(Client& client, const WorkerOptions& cluster)
      : client_(client), cluster_(cluster) {}
  ClusterTables(Client& client, const Assignment& assignment);

  [[nodiscard]] Result<std::unique_ptr<Sink>> open_sink(
      kernel::Engine& engine, const kernel::Table& table,
      const std::vector<kernel::Column>& columns) override;
  [[nodiscard]] Result<std::unique_ptr<Source>> open_source(kernel::Engine& engine,
                                                            const kernel::Table& table) override;
  [[nodiscard]] Result<kernel::Outside::Values> look_up(
      const std::string& keyspace, const std::vector<std::string>& keys) override;
  [[nodiscard]] std::optional<Attempt> attempt() override;

 private:
  [[nodiscard]] Result<Client*> client_of(const std::string& keyspace);

  Client& client_;
  const WorkerOptions& cluster_;
  std::mutex mutex_;
  // Clients of other keyspaces than the default; guarded by mutex_, because the parts of a job open
  // their tables at the same time.
  std::map<std::string, std::unique_ptr<Client>> keyspaces_;
  const Assignment* const assignment_ = nullptr;
  // It belongs to the attempt that writes, so that an earlier one that still lives changes nothing
  // any more. With token 0 there is none.
  const Fence fence_ = {};
};

}  // namespace quorate::stream
