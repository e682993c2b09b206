// SPDX-License-Identifier: Apache-2.0
#include "engine/stream/worker/export.h"

#include <filesystem>
#include <fstream>

#include "engine/stream/job.h"
#include "engine/stream/worker/cluster_checkpoints.h"
#include "engine/stream/worker/cluster_tables.h"

namespace quorate::stream {

Status export_job(const WorkerOptions& cluster, const ExportOptions& options) {
  const auto client = connect(cluster);
  RETURN_IF_ERROR(client);
  const auto status =
      (*client)->command({"STREAM.STATUS", options.job, "POOL", cluster.pool}).wait();
  RETURN_IF_ERROR(status);
  std::vector<std::string> words = {"STREAM.STATE", options.job, "POOL", cluster.pool};
  if (!options.savepoint.empty()) {
    words.insert(words.end(), {"SAVEPOINT", options.savepoint});
  }
  const auto state = (*client)->command(words).wait();
  RETURN_IF_ERROR(state);
  const auto checkpoint =
      read_checkpoint(static_cast<uint64_t>(field_of(*state, "number").integer),
                      field_of(*state, "place").text, field_of(*state, "state").text);
  RETURN_IF_ERROR(checkpoint);
  std::error_code error;
  std::filesystem::create_directories(options.directory, error);
  const std::string script = field_of(*status, "script").text;
  std::ofstream(options.directory + "/job.sql") << script;
  ClusterTables tables(**client, cluster);
  const auto job = Job::make({{options.job, script}}, Job::Output::kNowhere, &tables);
  RETURN_IF_ERROR(job);
  return (*job)->export_state(*checkpoint, options.directory);
}

}  // namespace quorate::stream
