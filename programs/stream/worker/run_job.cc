// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/run_job.h"

#include <sys/prctl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <iostream>
#include <memory>
#include <optional>
#include <string>
#include <thread>
#include <utility>

#include "base/format.h"
#include "base/text.h"
#include "programs/stream/connectors/cluster/assignment.h"
#include "programs/stream/connectors/cluster/cluster_table_connector.h"
#include "programs/stream/flink/job.h"
#include "programs/stream/job/job.h"
#include "programs/stream/worker/cluster_checkpoints.h"
#include "programs/stream/worker/health_reporter.h"
#include "programs/system/stop_signal.h"

namespace quorate::stream {
namespace {

// Reads exactly `size` bytes from the worker. Returns false if the worker has died.
bool read_exactly(char* bytes, size_t size) {
  while (size > 0) {
    const ssize_t bytes_read = ::read(STDIN_FILENO, bytes, size);
    if (bytes_read == 0 || (bytes_read < 0 && errno != EINTR)) {
      return false;
    }
    bytes += std::max<ssize_t>(bytes_read, 0);
    size -= static_cast<size_t>(std::max<ssize_t>(bytes_read, 0));
  }
  return true;
}

std::optional<std::string> read_from_worker() {
  uint64_t size = 0;
  if (!read_exactly(reinterpret_cast<char*>(&size), sizeof(size))) {
    return std::nullopt;
  }
  std::string bytes(size, '\0');
  if (!read_exactly(bytes.data(), size)) {
    return std::nullopt;
  }
  return bytes;
}

// Waits on its own thread for the worker process to die, and then exits this process. The job
// cannot continue without the worker, which renews its lease. Before exiting, this function
// notifies the cluster, so that the job restarts without waiting for the lease to expire.
void exit_when_worker_dies(const WorkerOptions& worker) {
  char byte = 0;
  (void)read_exactly(&byte, 1);
  ::alarm(1);  // terminates the process even if the cluster does not respond
  if (const auto client = connect(worker); client.ok()) {
    (void)send_request(**client, verbs::Leave{worker.name, worker.pool}).wait();
  }
  ::_exit(1);
}

// Sets `is_refused` if the script is invalid, or cannot continue from the checkpoint.
Status run(Client& client, const Assignment& assignment, std::unique_ptr<kernel::Engine> engine,
           bool& is_refused) {
  if (!assignment.runner.empty()) {
    return supervise_flink_job(client, assignment, is_refused);
  }
  ClusterTableConnector table_connector(client, assignment);
  // Operator state may use half of the job's memory limit. The rest is for memory that the engine
  // does not count: checkpoints, buffers and Python functions.
  const ResourceLimits resources{.python = assignment.worker.python,
                                 .memory_bytes = assignment.worker.memory_bytes / 2};
  const auto job = Job::make({{{assignment.job, assignment.script}},
                              OutputMode::kReject,
                              &table_connector,
                              resources,
                              assignment.drop_state},
                             std::move(engine));
  is_refused = !job.ok();
  RETURN_IF_ERROR(job);
  (*job)->set_reader_count(assignment.parallelism);
  (*job)->enable_checkpoints(cluster_checkpoints(client, assignment),
                             std::chrono::milliseconds(assignment.interval_ms));
  const HealthReporter reporter(client, assignment, **job);
  const Status status = (*job)->run();
  is_refused = (*job)->is_refused();
  return status;
}

verbs::AttemptOutcome outcome_of(const Status& status) {
  if (status.ok()) {
    return verbs::AttemptOutcome::kFinished;
  }
  if (status.code() == Code::kQuotaExceeded) {
    return verbs::AttemptOutcome::kSinkFull;
  }
  if (info_of(status.code()).retry == RetrySafety::kNo) {
    return verbs::AttemptOutcome::kFatal;
  }
  return verbs::AttemptOutcome::kTransientError;
}

}  // namespace

int run_assigned_job() {
  // Make this process non-dumpable, so that Python functions of other jobs, which run as the same
  // user, cannot read the worker's access token from its memory.
  ::prctl(PR_SET_DUMPABLE, 0);
  // SIGTERM must be blocked before the engine starts its threads, in case the job handles it.
  std::optional<system::StopSignal> stop(std::vector<int>{SIGTERM});
  // The worker starts this process ahead of time, so the engine is open before a job arrives.
  auto engine = kernel::Engine::open();
  const auto bytes = read_from_worker();
  if (!bytes) {
    return 0;
  }
  const auto assignment = read_assignment(*bytes);
  const Status readiness = assignment.ok() ? engine.status() : assignment.status();
  if (!readiness.ok()) {
    std::cerr << readiness.message() << "\n";
    return 1;
  }
  if (!assignment->stops_gracefully()) {
    stop.reset();
  }
  ::prctl(PR_SET_DUMPABLE, assignment->worker.python.empty() ? 1 : 0);
  std::thread(exit_when_worker_dies, assignment->worker).detach();
  const auto client = connect(assignment->worker);
  if (!client.ok()) {
    std::cerr << client.status().message() << "\n";
    return 1;
  }
  bool is_refused = false;
  const Status status = run(**client, *assignment, std::move(*engine), is_refused);
  if (status.code() == Code::kLeaseLost) {
    return 0;  // another worker has the job, or it was cancelled
  }
  const Status report_status =
      end_assignment(**client, *assignment, outcome_of(status), status.message(), is_refused);
  if (report_status.ok() || report_status.code() == Code::kLeaseLost) {
    return 0;
  }
  return 1;
}

Status export_job(const WorkerOptions& worker, const ExportOptions& options) {
  const auto client = connect(worker);
  RETURN_IF_ERROR(client);
  verbs::GetState request = {options.job, worker.pool};
  if (!options.savepoint.empty() && !parse_whole_number(options.savepoint, request.savepoint)) {
    return Status(Code::kInvalidArgument, "--savepoint must be a whole number");
  }
  const auto status = send_request(**client, verbs::Info{options.job, worker.pool}).wait();
  if (status.status().code() == Code::kNotFound) {
    return Status(Code::kNotFound, "there is no job " + options.job);
  }
  RETURN_IF_ERROR(status);
  const auto state = send_request(**client, request).wait();
  if (state.status().code() == Code::kNotFound) {
    return Status(Code::kNotFound, options.job + " has no such checkpoint");
  }
  RETURN_IF_ERROR(state);
  const auto checkpoint =
      read_checkpoint(state->number, std::string(state->location), std::string(state->state));
  RETURN_IF_ERROR(checkpoint);
  RETURN_IF_ERROR(check_local_path(options.directory));
  std::error_code error;
  std::filesystem::create_directories(options.directory, error);
  const std::string script(status->script);
  const std::string path = options.directory + "/job.sql";
  if (error || !(std::ofstream(path) << script << std::flush)) {
    return Status(Code::kUnavailable, str_format("cannot write {}: {}", path,
                                                 error ? error.message() : std::strerror(errno)));
  }
  ClusterTableConnector table_connector(**client, worker);
  const auto job = Job::make({{{options.job, script}}, OutputMode::kDiscard, &table_connector});
  RETURN_IF_ERROR(job);
  return (*job)->export_state(*checkpoint, options.directory);
}

}  // namespace quorate::stream
