// SPDX-License-Identifier: Apache-2.0
// RunFollower: learns from a cluster what happens to a run, on threads of its own, so that the
// screen and the keyboard never wait for the network.
#pragma once

#include <condition_variable>
#include <mutex>
#include <optional>
#include <set>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "programs/worker/calls.h"
#include "programs/worker/file_sender.h"

namespace quorate::cli {

struct FleetUpdates {
  std::vector<runner::TaskUpdate> tasks;
  std::optional<std::vector<runner::WorkerState>> workers;
  std::string unfit;           // lines about workers that have left the run, with their errors
  bool has_no_worker = false;  // all have left it
  bool has_ended = false;
  Status failure;  // the cluster did not respond for the whole time-out
};

class RunFollower {
 public:
  // `wake` becomes readable when there is news. `files` must outlive this object.
  RunFollower(const client::Options& options, tasks::NewRun run, std::string key, int wake,
              tasks::FileSender& files)
      : options_(options), run_(std::move(run)), key_(std::move(key)), wake_(wake), files_(files) {}
  ~RunFollower();
  RunFollower(const RunFollower&) = delete;
  RunFollower& operator=(const RunFollower&) = delete;

  // The run exists now.
  void begin();
  // The output of this task consists of the results of several tests. To be called before the task
  // is submitted.
  void expect_many_results(runner::TaskPosition task);
  // Adds the state of the workers to the news. A thread does this from time to time.
  void poll_workers(tasks::Calls& calls);
  [[nodiscard]] FleetUpdates drain_updates();

 private:
  [[nodiscard]] bool has_ended();
  void follow_tasks();
  void follow_workers();
  void complete(tasks::Calls& calls, runner::TaskUpdate& update, const std::string& address);
  void add(std::vector<runner::TaskUpdate> tasks, bool has_ended);
  void fail(const Status& status);

  const client::Options options_;
  const tasks::NewRun run_;
  const std::string key_;
  const int wake_;
  tasks::FileSender& files_;
  std::mutex poll_mutex_;        // of unfit_; taken before the other
  std::set<std::string> unfit_;  // what the news have said
  std::mutex mutex_;             // of everything below
  std::condition_variable changed_;
  FleetUpdates updates_;
  std::set<runner::TaskPosition> with_many_results_;
  bool ends_ = false;
  std::vector<std::thread> threads_;
};

// A run is cancelled when its client has been gone for so long.
inline constexpr Duration kAbsenceMax = Duration::seconds(600);

}  // namespace quorate::cli
