// SPDX-License-Identifier: Apache-2.0
// ClusterLink: a worker's communication with the cluster. It runs three threads, because each may
// block:
//
//   next    long-polls for tasks, for up to 20 s
//   beat    sends heartbeats, whose responses list the attempts to stop
//   report  sends results until the cluster acknowledges them
//
// The thread that runs the tasks never waits for the cluster. It calls drain_updates() when the
// descriptor `wake_fd` becomes readable.
#pragma once

#include <condition_variable>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <mutex>
#include <set>
#include <string>
#include <string_view>
#include <thread>
#include <vector>

#include "base/status.h"
#include "clients/http/lease_clock.h"
#include "programs/system/descriptor.h"
#include "programs/worker/task_client.h"

namespace quorate::worker {

// Records the attempts that a worker has started and the results that the cluster has not
// acknowledged yet. A worker that was killed replays it on restart.
//
// It is an append-only text file:
//   format 1              the first line
//   began 3-17-4711
//   result {"attempt":"3-17-4711","verdict":"passed",...}
//   done 3-17-4711        the cluster has the result, or does not need one
//
// The file survives a crash of the process but is never synced. After a power failure the worker's
// lease expires and its tasks run elsewhere, so syncing would gain nothing.
class AttemptJournal {
 public:
  // Opens the file and replays the entries of an earlier process.
  [[nodiscard]] static Result<AttemptJournal> open(const std::string& path);

  // Returns the results that the cluster has not acknowledged, for resending after a restart. An
  // attempt that was started but has no result is reported as lost.
  [[nodiscard]] std::vector<TaskResult> unreported() const;

  void record_started(const std::vector<std::string>& attempts);
  void record_results(const std::vector<TaskResult>& results);
  void record_acknowledged(const std::vector<std::string>& attempts);

 private:
  AttemptJournal() = default;
  void replay_line(std::string_view line);
  void append(const std::string& lines);
  [[nodiscard]] Status rewrite();

  std::string path_;
  system::Descriptor file_;
  uint64_t size_ = 0;
  // The unacknowledged attempts. The value is the result as JSON, or empty while the attempt runs.
  std::map<std::string, std::string> unacknowledged_;
};

struct AssignmentUpdates {
  std::vector<LeasedTasks> leased;
  std::vector<std::string> cancelled;  // attempts that the cluster has cancelled
  // The time for which tasks that hold locks may still run, unless a heartbeat succeeds. It ends
  // shortly before the cluster can give their locks to other tasks.
  Duration locks_valid_for = {};
};

class ClusterLink {
 public:
  // Tasks that hold locks get SIGINT two of these periods before the worker's lease can expire, and
  // SIGKILL one period later.
  [[nodiscard]] static Duration lock_grace_period(Duration lease) { return lease / 10; }

  // `log` prints one line for the operator. It is called from several threads.
  ClusterLink(const client::Options& options, WorkerOffer offer, AttemptJournal journal,
              int wake_fd, std::function<void(const std::string&)> log);
  ~ClusterLink();
  ClusterLink(const ClusterLink&) = delete;
  ClusterLink& operator=(const ClusterLink&) = delete;

  // Registers the worker and starts the threads. Retries until the cluster accepts or rejects it.
  [[nodiscard]] Status start();
  // New tasks are withheld while `locks_valid_for` is zero. A task with locks would be ended at
  // once, again and again, until the cluster gives it up as lost.
  [[nodiscard]] AssignmentUpdates drain_updates();
  // Records in the journal that these attempts have started.
  void record_started(const std::vector<std::string>& attempts);
  void report(std::vector<TaskResult> results);
  // Confirms that the processes of cancelled attempts have exited. A task can hold locks that
  // exclude other tasks, and the cluster releases them only after this confirmation.
  void confirm_stop(const std::vector<std::string>& attempts);
  // Hands attempts back to the cluster because this machine cannot run them. The cluster then stops
  // sending this worker tasks from the same runs.
  void reject_attempts(const std::vector<std::string>& attempts, const std::string& reason);

  // Stops leasing new tasks.
  void drain();
  // Returns true if the worker has no tasks and all its results are acknowledged.
  [[nodiscard]] bool is_drained() const;
  // Returns the error that forces the worker to exit, or success.
  [[nodiscard]] Status failure() const;
  // Removes the worker from the cluster, which reassigns its remaining tasks.
  void leave();

 private:
  struct RejectedAttempts {
    std::vector<std::string> attempts;
    std::string reason;
  };

  void lease_loop();
  void accept_leases(LeasedTasks leased, uint64_t registration_id);
  void stop_leasing(uint64_t request_number);
  void apply_stop_requests(const verbs::HeartbeatResult& heartbeat_result,
                           const std::vector<std::string>& held);
  void heartbeat_loop();
  void report_loop();
  [[nodiscard]] Status ensure_registered(TaskClient& client, uint64_t rejected_registration_id);
  [[nodiscard]] bool handle_call_status(TaskClient& client, uint64_t registration_id,
                                        const Status& status);
  [[nodiscard]] bool check_name_conflict();
  void sleep_for(Duration duration);
  [[nodiscard]] bool is_stopping() const;
  void send(TaskClient& client, const std::vector<TaskResult>& results);
  void return_attempts(TaskClient& client, const RejectedAttempts& rejection);
  void mark_acknowledged(const std::vector<std::string>& attempts);
  void wake_main_thread() const;
  [[nodiscard]] std::vector<std::string> held_attempts() const;

  const client::Options options_;
  const WorkerOffer offer_;
  const int wake_fd_;
  const std::function<void(const std::string&)> log_;

  std::mutex register_mutex_;            // acquired before mutex_
  mutable std::mutex mutex_;             // guards everything below
  std::condition_variable changed_;      // signalled on new tasks, drain and shutdown
  std::condition_variable has_results_;  // signalled on results, refusals and shutdown
  AttemptJournal journal_;
  AssignmentUpdates updates_;
  std::set<std::string> held_attempts_;  // attempts that are leased and not yet acknowledged
  // Attempts whose cancellation reached this worker before their assignment did. The worker must
  // not start them.
  std::set<std::string> cancelled_early_;
  std::deque<TaskResult> results_;
  std::deque<RejectedAttempts> rejections_;
  uint64_t registration_id_ = 0;
  Instant last_heartbeat_at_;  // time of the last successful heartbeat
  client::LeaseClock::time_point locks_valid_until_;
  Instant replaced_at_;        // when another process last took this worker's name
  int replacement_count_ = 0;  // how often another process has recently taken this worker's name
  bool is_draining_ = false;
  bool has_left_ = false;  // leave() was called, so the worker must not register again
  bool is_stopping_ = false;
  bool is_cluster_unreachable_ = false;  // the cluster does not respond
  Status failure_;
  std::vector<std::thread> threads_;
};

}  // namespace quorate::worker
