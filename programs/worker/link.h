// SPDX-License-Identifier: Apache-2.0
// Link: the conversations of a worker with the cluster. Each has a thread of its own, because each
// may wait:
//   next    for tasks, up to 20 s
//   beat    says that the worker is alive, and receives which attempts to stop
//   report  sends results until the cluster has acknowledged them
//
// The thread that runs the tasks never waits for the cluster. It collects the news when the
// descriptor `wake` becomes readable.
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
#include "programs/runner/child.h"
#include "programs/worker/calls.h"

namespace quorate::worker {

// Journal: what a worker has begun, and the results that the cluster has not acknowledged yet. A
// worker that was killed reads it when it starts again.
//
// It is a file of lines, to which every change is appended:
//   format 1              the first line
//   began 3-17-4711
//   result {"attempt":"3-17-4711","verdict":"passed",...}
//   done 3-17-4711        the cluster knows the result, or does not want one
// It survives the end of the process, not that of the machine: after a power cut the cluster misses
// the worker and runs its tasks elsewhere, so waiting for the disk would gain nothing.

class Journal {
 public:
  // Reads what an earlier process has left in the file.
  [[nodiscard]] static Result<Journal> open(const std::string& path);

  // Returns the results that the earlier process has not reported. Attempts that it had begun are
  // lost.
  [[nodiscard]] std::vector<tasks::TaskResult> unreported() const;

  void begin(const std::vector<std::string>& attempts);
  void keep(const std::vector<tasks::TaskResult>& results);
  void finish(const std::vector<std::string>& attempts);

 private:
  Journal() = default;
  void take_line(std::string_view line);
  void append(const std::string& lines);
  [[nodiscard]] Status rewrite();

  std::string path_;
  runner::Descriptor file_;
  uint64_t size_ = 0;
  std::map<std::string, std::string> open_;  // by attempt: the result as JSON; empty while it runs
};

struct LinkUpdates {
  std::vector<tasks::Taken> taken;
  std::vector<std::string> stop;  // attempts that do not count any more
};

class Link {
 public:
  // `log`: one line for the person who runs the worker.
  Link(const client::Options& options, tasks::WorkerOffer offer, Journal journal, int wake,
       std::function<void(const std::string&)> log);
  ~Link();
  Link(const Link&) = delete;
  Link& operator=(const Link&) = delete;

  // Registers the worker and begins. Fails only if the cluster refuses it.
  [[nodiscard]] Status start();
  [[nodiscard]] LinkUpdates drain_updates();
  // The attempts run from now on.
  void begin(const std::vector<std::string>& attempts);
  void report(std::vector<tasks::TaskResult> results);
  // The processes of these attempts have ended, as the cluster wanted. It keeps their locks until
  // it knows that.
  void confirm_stop(const std::vector<std::string>& attempts);
  // They have not begun, because this machine cannot run any task of their runs.
  void refuse(const std::vector<std::string>& attempts, const std::string& why);

  // Takes no more tasks.
  void drain();
  // It has no task, and all results were acknowledged.
  [[nodiscard]] bool is_clear() const;
  // Returns why the worker cannot go on, or success while it can.
  [[nodiscard]] Status failure() const;
  // Removes the worker from the cluster. What it still had runs elsewhere.
  void leave();

 private:
  struct Refusal {
    std::vector<std::string> attempts;
    std::string why;
  };

  void take_all();
  void accept(tasks::Taken taken);
  void take_no_more(uint64_t number);
  void take_orders(const tasks::verbs::Beaten& beaten, const std::vector<std::string>& held);
  void beat_all();
  void report_all();
  [[nodiscard]] Status register_again(tasks::Calls& calls, uint64_t known);
  [[nodiscard]] bool handle_trouble(tasks::Calls& calls, uint64_t instance, const Status& status);
  [[nodiscard]] bool was_replaced();
  void pause(Duration duration);
  [[nodiscard]] bool has_ended() const;
  void send(tasks::Calls& calls, const std::vector<tasks::TaskResult>& results);
  void give_back(tasks::Calls& calls, const Refusal& refusal);
  void forget(const std::vector<std::string>& attempts);
  void wake_up() const;
  [[nodiscard]] std::vector<std::string> held() const;

  const client::Options options_;
  const tasks::WorkerOffer offer_;
  const int wake_;
  const std::function<void(const std::string&)> log_;

  std::mutex registering_;               // taken before the other
  mutable std::mutex mutex_;             // of everything below
  std::condition_variable changed_;      // a task came, or the end
  std::condition_variable has_results_;  // or refusals, or the end
  Journal journal_;
  LinkUpdates updates_;
  std::set<std::string> held_;     // from the lease until its result is acknowledged
  std::set<std::string> stopped_;  // before they arrived here; they must not begin
  std::deque<tasks::TaskResult> results_;
  std::deque<Refusal> refusals_;
  uint64_t instance_ = 0;
  Instant heard_at_;     // when the cluster last accepted a beat
  Instant replaced_at_;  // when another process last took this worker's name
  int replaced_ = 0;     // how often that happened in a short time
  bool drains_ = false;
  bool ends_ = false;
  bool is_away_ = false;  // the cluster does not respond
  Status failure_;
  std::vector<std::thread> threads_;
};

}  // namespace quorate::worker
