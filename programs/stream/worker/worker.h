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
#include <future>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "programs/stream/worker/assignment.h"
#include "programs/stream/worker/leftovers.h"

namespace quorate::stream {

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
