// SPDX-License-Identifier: Apache-2.0
// Worker: takes jobs from the cluster, and runs each in a process of its own.
//
//   STREAM.TAKE   waits for a job while a slot is free
//   STREAM.BEAT   says that this worker is alive, and hears which jobs it should have
//
// A job that the cluster does not name any more is killed: it was cancelled, or another worker has
// it. One that it names and that is not here gets back to the cluster: a response was lost.
//
// A process is started before there is a job for it, because it takes a while to load the engine.
// Each has a socket to this worker, by which it gets its job and learns that the worker has died.
#pragma once

#include <chrono>
#include <cstdint>
#include <future>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>

#include "programs/stream/worker/assignment.h"
#include "programs/stream/worker/cluster_checkpoints.h"

namespace quorate::stream {

// The memory that jobs may use, and that they use.

// Reads a size such as 512MB or 2GiB. The units are powers of 1024, with or without the i.
[[nodiscard]] std::optional<uint64_t> read_memory_size(std::string_view text);

// The memory of this machine, or of its container if that has less.
[[nodiscard]] uint64_t machine_memory();

// The resident memory of a process and its descendants, without files that they have mapped.
[[nodiscard]] uint64_t memory_of(int process);

// Leftovers: deletes the checkpoints of jobs that were removed from the cluster, or submitted anew.
//
//   PLACE/pool/job/1797994830335/12-9     the file of a checkpoint; the number is when the job was
//                                         submitted, in milliseconds since 1970
//
// The cluster knows neither the files nor the place that its workers share, and other clusters may
// keep theirs in the same place. So a worker remembers which jobs there were: only the files of
// these are deleted when the cluster does not need them any more.

class Leftovers {
 public:
  // The times at which jobs of each name were submitted, as texts.
  using Jobs = std::map<std::string, std::set<std::string>>;

  // Both must outlive it.
  Leftovers(Client& client, const WorkerOptions& worker);

  // Looks once. `started`: jobs that this worker got since the last call. It waits for the cluster
  // and for the store, so it belongs on a thread of its own.
  void clean(const Jobs& started);

 private:
  void clean(const std::string& job, std::set<std::string>& submissions);
  // False if some of its files are needed.
  bool clean_folder(const std::string& folder, const std::set<std::string>& needed);
  // The file of a savepoint, or for 0 of the newest checkpoint; empty: there is none.
  [[nodiscard]] Result<std::string> place_of(const std::string& job, uint64_t savepoint);

  Client& client_;
  const WorkerOptions& worker_;
  const std::string folder_;  // of the pool
  CheckpointStore store_;
  Jobs known_;  // that the cluster had, and that may have files
};

class Worker {
 public:
  [[nodiscard]] static Result<std::unique_ptr<Worker>> make(WorkerOptions options);
  ~Worker();

  // Runs until SIGTERM or SIGINT; then other workers continue its jobs.
  [[nodiscard]] Status run();

 private:
  using Clock = std::chrono::steady_clock;
  struct Process {
    int id = 0;       // 0: there is none
    int socket = -1;  // its standard input
  };
  struct Running {
    Assignment assignment;
    Process process;
    Clock::time_point since;
    bool is_unwanted = false;   // it was killed
    bool is_too_large = false;  // it was killed for its memory
  };

  Worker(const WorkerOptions& options, std::unique_ptr<Client> client,
         std::unique_ptr<Client> waiting)
      : options_(options),
        client_(std::move(client)),
        waiting_(std::move(waiting)),
        leftovers_(*client_, options_) {}

  [[nodiscard]] static Result<Process> spawn();
  void request_jobs();
  void beat();
  void hear(const verbs::Beaten& said);
  // Starts the process of the next job, if there is a free slot.
  void prepare();
  [[nodiscard]] Status start(Assignment assignment);
  // Deletes the checkpoints of removed jobs, now and then.
  void clean();
  // Forgets those that have ended, and tells the cluster of those that could not do so themselves.
  void reap();
  // Kills the jobs that use more memory than they may, now and then.
  void weigh();
  void kill_all();

  const WorkerOptions options_;
  const std::unique_ptr<Client> client_;
  const std::unique_ptr<Client> waiting_;  // for calls that wait, which hold up those behind them
  std::optional<wire::Asked<verbs::Take>> taking_;
  std::optional<wire::Asked<verbs::Beat>> beating_;
  Clock::time_point beat_at_;                      // when the last one was sent
  Clock::time_point take_again_;                   // not before
  Process next_;                                   // without a job
  Clock::time_point prepare_again_;                // not before
  std::map<uint64_t, Running> jobs_;               // by token
  std::map<uint64_t, Clock::time_point> missing_;  // since when the cluster names what is not here
  Clock::time_point weigh_again_;                  // not before
  Leftovers::Jobs started_;                        // since leftovers_ was last told
  Leftovers leftovers_;
  Clock::time_point clean_again_;  // not before
  std::future<void> cleaning_;     // uses leftovers_
};

}  // namespace quorate::stream
