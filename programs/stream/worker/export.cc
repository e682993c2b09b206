// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/export.h"

#include <filesystem>
#include <fstream>

#include "base/text.h"
#include "programs/stream/job.h"
#include "programs/stream/worker/cluster_checkpoints.h"
#include "programs/stream/worker/cluster_tables.h"

namespace quorate::stream {

Status export_job(const WorkerOptions& cluster, const ExportOptions& options) {
  const auto client = connect(cluster);
  RETURN_IF_ERROR(client);
  verbs::GetState wanted = {options.job, cluster.pool};
  if (!options.savepoint.empty() && !read_whole(options.savepoint, wanted.savepoint)) {
    return Status(Code::kInvalidArgument, "--savepoint must be a whole number");
  }
  const auto status = ask(**client, verbs::Info{options.job, cluster.pool}).wait();
  if (status.status().code() == Code::kNotFound) {
    return Status(Code::kNotFound, "there is no job " + options.job);
  }
  RETURN_IF_ERROR(status);
  const auto state = ask(**client, wanted).wait();
  if (state.status().code() == Code::kNotFound) {
    return Status(Code::kNotFound, options.job + " has no such checkpoint");
  }
  RETURN_IF_ERROR(state);
  const auto checkpoint =
      read_checkpoint(state->number, std::string(state->place), std::string(state->state));
  RETURN_IF_ERROR(checkpoint);
  std::error_code error;
  std::filesystem::create_directories(options.directory, error);
  const std::string script(status->script);
  std::ofstream(options.directory + "/job.sql") << script;
  ClusterTables tables(**client, cluster);
  const auto job = Job::make({{options.job, script}}, Job::Output::kNowhere, &tables);
  RETURN_IF_ERROR(job);
  return (*job)->export_state(*checkpoint, options.directory);
}

}  // namespace quorate::stream
