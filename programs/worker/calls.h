// SPDX-License-Identifier: Apache-2.0
// Calls: the task service of a cluster over its public HTTP API, as clients and workers use it.
//
// Each call blocks. It is repeated at other nodes while that is safe, so a failure means that the
// cluster did not respond for the whole time-out, or that it refused the call. One object serves
// one thread.
//
// Requests and responses are the declared verbs of service/task, whose texts are views. The structs
// here own their texts, because workers and clients keep them and pass them between threads.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "cli/arguments.h"
#include "cli/client/verbs.h"
#include "programs/runner/plan/tracker.h"
#include "service/task/answers.h"

namespace quorate::tasks {

namespace verbs = service::task;

// Named things that a worker has and tasks need, such as {"gpu", 2}.
using Slots = std::map<std::string, uint64_t>;

struct WorkerOffer {
  std::string name;
  std::string pool = "default";
  uint64_t cpu = 1;
  uint64_t memory = 0;  // bytes; zero: no limit
  Slots slots = {};
  std::vector<std::string> labels = {};
  Duration lease = Duration::seconds(10);
  std::string address = {};  // host:port that serves the whole output of its tasks
};

struct Lease {
  std::string attempt;  // "3-17-4711"
  std::string name;
  std::string payload;
  uint64_t tries = 0;  // attempts before this one
  Duration time_limit = {};
};

struct Taken {
  std::vector<Lease> leases;
  std::map<std::string, std::string> shared;  // by the number of the run, as attempts begin with it
  uint64_t last = 0;                          // for next()
};

struct TaskResult {
  std::string attempt;
  runner::Outcome outcome = runner::Outcome::kPassed;
  Duration duration = {};
  uint32_t code = 0;
  std::string message = {};
  std::string output = {};  // packed
  uint64_t output_size = 0;
  std::string whole_records = {};  // see pack_records(); they stay on the worker
};

struct NewTask {
  std::string name;
  std::string payload;
  std::string family = {};
  uint64_t cpu = 1;
  uint64_t memory = 0;
  Slots slots = {};
  std::vector<std::string> locks = {};
  std::vector<std::string> labels = {};
  bool is_alone = false;
  std::vector<runner::TaskPosition> after = {};
  Duration expected = {};
  Duration time_limit = {};
  std::optional<uint64_t> retries = {};  // otherwise as the run says
};

// The settings of a run. Those without a value keep their defaults.
struct NewRun {
  std::string name;
  std::string pool = "default";
  std::string suite = {};
  std::string shared = {};
  uint64_t retries = 0;
  uint64_t failures_max = 0;
  Duration time_limit = {};
  Duration keep = {};
};

struct RunEvents {
  std::vector<runner::TaskUpdate> tasks;
  std::vector<std::string> addresses;  // of the workers of these tasks, in the same order
  uint64_t last = 0;                   // continue after this
  bool has_ended = false;
};

// A result as the cluster accepts it, with views of `result`; and the reverse.
[[nodiscard]] verbs::TaskResult declared(const TaskResult& result);
[[nodiscard]] TaskResult owned(const verbs::TaskResult& result);
// A task in the terms of the planner.
[[nodiscard]] runner::TaskUpdate update_of(const verbs::TaskView& task);

class Calls {
 public:
  // `is_over` is asked now and then while a call waits; true ends the call.
  explicit Calls(const client::Options& options, std::function<bool()> is_over = {});

  // ---- workers ----
  [[nodiscard]] Result<uint64_t> register_worker(const WorkerOffer& offer);  // its instance
  // Compares the tasks that worker and cluster know, and takes more. See
  // service/task/worker_verbs.h for the rules.
  enum class Want : uint8_t {
    kNone,
    kAll,  // also those that fit later, which next() returns
  };
  [[nodiscard]] Result<Taken> lease_tasks(const WorkerOffer& offer, uint64_t instance,
                                          uint64_t number, const std::vector<std::string>& held,
                                          Want want);
  // Waits for tasks, at most for `wait`. `after`: `last` of the newest response.
  [[nodiscard]] Result<Taken> next(const WorkerOffer& offer, uint64_t instance, uint64_t after,
                                   Duration wait);
  [[nodiscard]] Result<verbs::Beaten> beat(const WorkerOffer& offer, uint64_t instance,
                                           const std::vector<std::string>& held);
  [[nodiscard]] Status report(const std::string& pool, const std::vector<TaskResult>& results);
  // Returns attempts that have not begun. If the worker cannot run any task of their runs,
  // `why_unfit` has the reason, and it gets no more of them.
  [[nodiscard]] Status give_back(const std::string& pool, const std::vector<std::string>& attempts,
                                 const std::string& why_unfit);
  [[nodiscard]] Status leave(const WorkerOffer& offer);

  // ---- clients ----
  // `first`: the position of the first of these tasks, from 1 on. It makes the call safe to repeat.
  [[nodiscard]] Status submit(const NewRun& run, uint64_t first, const std::vector<NewTask>& tasks,
                              bool is_last);
  // Cancels the run so long after its creation.
  [[nodiscard]] Status limit(const NewRun& run, Duration time_limit);
  [[nodiscard]] Status cancel(const NewRun& run, const std::string& reason);
  [[nodiscard]] Result<RunEvents> events(const NewRun& run, uint64_t after, Duration wait);
  // Like events(), but only for tasks that have ended.
  [[nodiscard]] Result<RunEvents> ends(const NewRun& run, uint64_t after, Duration wait);
  // Returns the task with its output and the attempts that do not count.
  [[nodiscard]] Result<runner::TaskUpdate> details(const NewRun& run, runner::TaskPosition task);
  // Returns where the worker of the task serves its whole output, or nothing if it is gone.
  [[nodiscard]] Result<std::string> address_of_output(const NewRun& run, runner::TaskPosition task);
  [[nodiscard]] Result<std::vector<runner::WorkerState>> workers(const std::string& pool);
  [[nodiscard]] Result<client::Received<verbs::RunView>> info(const NewRun& run);
  // Returns the proofs of all pages.
  [[nodiscard]] Result<verbs::ProofPage> audit(const NewRun& run);
  using SeeTest = std::function<void(const verbs::HistoryView& test)>;
  [[nodiscard]] Status history(const std::string& pool, const std::string& suite, bool flaky,
                               const SeeTest& see);

 private:
  template <class V>
  [[nodiscard]] client::Answered<V> ask(const V& verb, client::Call how = {.idempotent = true});
  template <class V>
  [[nodiscard]] client::Answered<V> wait(const V& verb, Duration wait);
  [[nodiscard]] Result<client::Received<verbs::TaskView>> look_up(const NewRun& run,
                                                                  runner::TaskPosition task);
  [[nodiscard]] Result<RunEvents> follow(const NewRun& run, bool only_ends, uint64_t after,
                                         Duration wait);

  client::Options options_;
  client::HttpClient client_;
  std::unique_ptr<client::HttpClient> waiting_;  // for calls that wait up to `waited_`
  Duration waited_;
  const std::function<bool()> is_over_;
};

}  // namespace quorate::tasks

namespace quorate::cli {

// Amounts: what a task needs or a worker has, as people write it: "cpu=2,memory=4g,gpu=1".

struct Amounts {
  uint64_t cpu = 1;
  uint64_t memory = 0;  // bytes
  tasks::Slots slots = {};
};

// `flag` is named in errors.
[[nodiscard]] Result<Amounts> read_amounts(std::string_view text, std::string_view flag);
// "512m", "16g": bytes.
[[nodiscard]] Result<uint64_t> read_bytes(std::string_view text, std::string_view flag);
// The limits of a lease, and of the time of a task.
inline constexpr SpanLimits kTaskSpan = {.min = Duration::millis(1),
                                         .max = Duration::seconds(int64_t{365} * 86'400)};
// "a,b"
[[nodiscard]] std::vector<std::string> read_names(std::string_view text);

}  // namespace quorate::cli
