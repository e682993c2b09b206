// SPDX-License-Identifier: Apache-2.0
// Worker: takes jobs from the cluster, and runs each in its own process.
//
//   STREAM.TAKE   waits for a job while a slot is free
//   STREAM.BEAT   is the heartbeat; the response lists the jobs that this worker should have
//
// If the cluster no longer lists a running job, the job was cancelled or moved to another worker,
// and is killed. If the cluster lists a job that is not running here, a response was lost, and the
// worker returns the job to the cluster.
//
// Processes are started ahead of time, because loading the engine takes a while. Each has a socket
// to the worker, over which it receives its job and notices if the worker dies.
#pragma once

#include <chrono>
#include <cstdint>
#include <deque>
#include <future>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>

#include "programs/stream/connectors/cluster/assignment.h"
#include "programs/stream/worker/cluster_checkpoints.h"
#include "programs/system/stop_signal.h"
#include "programs/system/subprocess.h"

namespace quorate::stream {

// Returns the resident memory of a process and its descendants, excluding mapped files.
[[nodiscard]] uint64_t process_tree_memory(int pid);

// Deletes the checkpoint files of jobs that were removed or resubmitted. PLACE is the
// value of --checkpoints.
//
//   PLACE/pool/job/1797994830335/12-9     a checkpoint file; 1797994830335 is when the job was
//                                         submitted, in milliseconds since 1970
//
// The cluster does not track these files, and other clusters may keep files in the same place. So a
// worker only cleans up after jobs that it has seen in its own cluster. It deletes their files once
// the files are no longer needed.
class CheckpointCleaner {
 public:
  // For each job name, the times at which it was submitted, as decimal milliseconds since 1970.
  using SubmissionsByJob = std::map<std::string, std::set<std::string>>;

  // Both arguments must outlive this object.
  CheckpointCleaner(Client& client, const WorkerOptions& worker);

  // Runs one cleanup pass. `started` are the jobs that this worker has received since the last
  // call. The pass makes blocking calls to the cluster and the file store, so it should run on its
  // own thread.
  void clean(const SubmissionsByJob& started);

 private:
  void clean(const std::string& job, std::set<std::string>& submissions);
  // Deletes the files in `folder` that the checkpoints in `needed` do not depend on. Returns true
  // if none of those checkpoints is in the folder, so that it needs no further cleanup.
  bool clean_folder(const std::string& folder, const std::set<std::string>& needed);
  // Returns the path of the file for the job's savepoint with this number, or for its newest
  // checkpoint if `savepoint` is 0. Returns "" if there is no such file.
  [[nodiscard]] Result<std::string> checkpoint_path(const std::string& job, uint64_t savepoint);

  Client& client_;
  const WorkerOptions& worker_;
  const std::string folder_;  // the pool's folder in the store
  CheckpointFileStore store_;
  SubmissionsByJob known_jobs_;  // jobs that were seen in the cluster and may have files
};

class Worker {
 public:
  [[nodiscard]] static Result<std::unique_ptr<Worker>> make(WorkerOptions options);

  // Runs until a stop is requested. Other workers then take over its jobs.
  [[nodiscard]] Status run(const system::GracefulStop& stop);

 private:
  using Clock = std::chrono::steady_clock;
  struct Process {
    system::Descriptor socket;  // its standard input
    system::Subprocess child;
  };
  struct RunningJob {
    Assignment assignment;
    Process process;
    Clock::time_point started_at;
    std::optional<Clock::time_point> revoked_at = {};  // since then, the cluster does not list it
    bool is_over_memory_limit = false;                 // killed for exceeding its memory limit
  };

  struct PendingHeartbeat {
    wire::PendingCall<verbs::Heartbeat> call;
    Clock::time_point sent_at;
  };

  Worker(const WorkerOptions& options, std::unique_ptr<Client> client,
         std::unique_ptr<Client> lease_client)
      : options_(options), client_(std::move(client)), lease_client_(std::move(lease_client)) {}

  [[nodiscard]] static Result<Process> spawn();
  void request_jobs();
  // Sets the default of the option --checkpoints. Called once the cluster responds.
  void choose_checkpoint_storage();
  void send_heartbeat();
  void receive_heartbeat_results();
  void on_heartbeat_result(const verbs::HeartbeatResult& response, Clock::time_point sent_at);
  // If a slot is free, starts the next job's process in advance, since the engine loads slowly.
  void spawn_spare();
  [[nodiscard]] Status start(Assignment assignment);
  // Periodically deletes the checkpoints of removed jobs.
  void clean();
  // Reaps the child processes that have exited. If a job's process has crashed or exited with an
  // error, reports the job's failure to the cluster.
  void reap();
  // Periodically kills the jobs that exceed their memory limit.
  void enforce_memory_limits();

  WorkerOptions options_;
  const std::unique_ptr<Client> client_;
  // The blocking STREAM.TAKE has its own connection, so that it does not delay heartbeats.
  const std::unique_ptr<Client> lease_client_;
  std::optional<wire::PendingCall<verbs::LeaseJobs>> pending_lease_;
  std::deque<PendingHeartbeat> pending_heartbeats_;  // the oldest first
  Clock::time_point heartbeat_at_;                   // when the last heartbeat was sent
  Clock::time_point next_lease_at_;                  // earliest time of the next STREAM.TAKE
  Process spare_process_;                // a process started in advance for the next job
  Clock::time_point next_spare_at_;      // earliest time to start another spare
  std::map<uint64_t, RunningJob> jobs_;  // by token

  // Detects lost responses to STREAM.TAKE. Maps the token of each job that the cluster has assigned
  // to this worker to the time since which it is missing here. After a while, the worker returns
  // such a job to the cluster.
  std::map<uint64_t, Clock::time_point> missing_since_;
  Clock::time_point next_memory_check_at_;            // time of the next memory check
  CheckpointCleaner::SubmissionsByJob started_jobs_;  // jobs not yet passed to cleaner_
  bool has_chosen_storage_ = false;                   // from then on, options_ does not change
  std::optional<CheckpointCleaner> cleaner_;  // set if there is a place for checkpoint files
  Clock::time_point next_cleanup_at_;         // time of the next cleanup
  std::future<void> pending_cleanup_;         // uses cleaner_
};

}  // namespace quorate::stream
