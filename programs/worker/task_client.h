// SPDX-License-Identifier: Apache-2.0
// TaskClient: a client for the HTTP API of the task service, used by both test clients and workers.
// A "run" is a named set of tasks that a client submits. An "attempt" is one execution of a task.
//
// Every call blocks and is retried on other nodes as long as that is safe. An error therefore means
// that the cluster rejected the call or did not respond within the timeout. Not thread-safe.
//
// The request and response types of service/task hold string views. The structs here own their
// strings, because they are stored and passed between threads.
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
#include "clients/http/verbs.h"
#include "programs/cli/arguments.h"
#include "programs/runner/plan/tracker.h"
#include "service/task/answers.h"

namespace quorate::worker {

namespace verbs = service::task;

// Named, countable resources that a worker offers and tasks require, such as {"gpu", 2}.
using NamedResourceCounts = std::map<std::string, uint64_t>;

struct WorkerOffer {
  std::string name;
  std::string pool = "default";
  uint64_t cpu = 1;
  uint64_t memory = 0;  // bytes; zero: no limit
  NamedResourceCounts slots = {};
  std::vector<std::string> labels = {};
  Duration lease = Duration::seconds(10);
  std::string address = {};  // host:port that serves the complete output of tasks
};

struct Lease {
  std::string attempt;  // The attempt ID has the form RUN-TASK-TOKEN, such as "3-17-4711".
  std::string name;
  std::string payload;
  uint64_t earlier_attempts = 0;  // number of earlier attempts
  Duration time_limit = {};
  bool has_locks = false;
};

struct LeasedTasks {
  std::vector<Lease> leases;
  // The settings that all tasks of a run share (JSON, see payload.h), keyed by run number.
  std::map<std::string, std::string> run_payloads;
  uint64_t cursor = 0;  // cursor to pass to next()
};

struct TaskResult {
  std::string attempt;
  runner::Outcome outcome = runner::Outcome::kPassed;
  Duration duration = {};
  uint32_t exit_code = 0;
  std::string message = {};
  std::string output = {};  // possibly compressed and truncated; see pack() in result_text.h
  uint64_t output_size = 0;
  // The complete list of this task's test results. It is set only if `output` had room for just a
  // shortened list (see pack_records()). This field is not sent to the cluster; the client fetches
  // it from the worker.
  std::string full_records = {};
};

struct NewTask {
  std::string name;
  std::string payload;
  std::string family = {};
  uint64_t cpu = 1;
  uint64_t memory = 0;
  NamedResourceCounts slots = {};
  std::vector<std::string> locks = {};
  std::vector<std::string> labels = {};
  bool is_exclusive = false;
  std::vector<runner::TaskPosition> dependencies = {};
  Duration expected_duration = {};
  Duration time_limit = {};
  std::optional<uint64_t> retries = {};  // overrides the setting of the run
};

// The settings of a run. Empty or zero fields select the cluster's defaults.
struct NewRun {
  std::string name;
  std::string pool = "default";
  std::string suite = {};
  std::string run_payload = {};
  uint64_t retries = 0;
  uint64_t failures_max = 0;
  Duration time_limit = {};
  Duration retention = {};
  std::vector<std::string> labels = {};  // for the client only: each of its tasks requires them
};

struct RunEvents {
  std::vector<runner::TaskUpdate> tasks;
  std::vector<std::string> addresses;  // worker address for each element of `tasks`
  uint64_t cursor = 0;                 // cursor for the next call
  bool has_ended = false;
};

// These functions convert a result to and from the type that the task service's API uses. The value
// that to_api_result() returns holds string views into `result`, which must outlive it.
[[nodiscard]] verbs::TaskResult to_api_result(const TaskResult& result);
[[nodiscard]] TaskResult from_api_result(const verbs::TaskResult& result);
// Converts the cluster's view of a task to the type that runner::RemoteRunTracker consumes.
[[nodiscard]] runner::TaskUpdate to_task_update(const verbs::TaskView& task);

class TaskClient {
 public:
  // `should_abort` lets you abort a blocking call, for example on Ctrl-C. A waiting call polls
  // is_cancelled(), and fails as soon as the result is true.
  explicit TaskClient(const client::Options& options, std::function<bool()> should_abort = {});

  // ---- workers ----
  // Registers the worker and returns an instance number, which identifies this registration in
  // later calls.
  [[nodiscard]] Result<uint64_t> register_worker(const WorkerOffer& offer);
  // LeaseMode says whether lease_tasks() asks for more tasks. In either case, the call lists the
  // attempts that the worker has (`held_attempts`). The cluster uses this list to find tasks that
  // it assigned in a response that never arrived, and reassigns those tasks. See
  // service/task/worker_verbs.h.
  enum class LeaseMode : uint8_t {
    kNone,
    // Leases as many tasks as the worker has room for. The cluster also assigns more tasks as room
    // becomes free, and next() returns those.
    kAll,
  };
  [[nodiscard]] Result<LeasedTasks> lease_tasks(const WorkerOffer& offer, uint64_t instance,
                                                uint64_t request_number,
                                                const std::vector<std::string>& held_attempts,
                                                LeaseMode mode);
  // Long-polls for newly assigned tasks for up to `wait`. `cursor` is the cursor
  // LeasedTasks::cursor from the previous call of lease_tasks() or next().
  [[nodiscard]] Result<LeasedTasks> fetch_assigned(const WorkerOffer& offer, uint64_t instance,
                                                   uint64_t cursor, Duration wait);
  [[nodiscard]] Result<verbs::HeartbeatResult> send_heartbeat(
      const WorkerOffer& offer, uint64_t instance, const std::vector<std::string>& held_attempts);
  [[nodiscard]] Status report(const std::string& pool, const std::vector<TaskResult>& results);
  // Hands attempts back to the cluster without a result, so that their tasks can be reassigned. If
  // the worker cannot run such tasks at all (for example, pytest does not start), `unfit_reason`
  // gives the reason. The cluster then sends this worker no more tasks from the same runs.
  [[nodiscard]] Status return_attempts(const std::string& pool,
                                       const std::vector<std::string>& attempts,
                                       const std::string& unfit_reason);
  [[nodiscard]] Status leave(const WorkerOffer& offer);

  // ---- clients ----
  // Adds tasks to a run. `first_position` is the 1-based position of tasks[0] in the run, so the
  // cluster can recognize a repeated call. `is_last` says that no more tasks will follow.
  [[nodiscard]] Status submit(const NewRun& run, uint64_t first_position,
                              const std::vector<NewTask>& tasks, bool is_last);
  // Sets the time limit after which the cluster cancels the run, measured from its creation.
  [[nodiscard]] Status set_time_limit(const NewRun& run, Duration time_limit);
  [[nodiscard]] Status cancel(const NewRun& run, const std::string& reason);
  [[nodiscard]] Result<RunEvents> events(const NewRun& run, uint64_t cursor, Duration wait);
  // Like events(), but only for tasks that have ended.
  [[nodiscard]] Result<RunEvents> ended_task_events(const NewRun& run, uint64_t cursor,
                                                    Duration wait);
  // Returns the task with its output and its other attempts, such as those that failed earlier.
  [[nodiscard]] Result<runner::TaskUpdate> task_details(const NewRun& run,
                                                        runner::TaskPosition task);
  // Returns the address that serves the task's complete output, or "" if its worker is gone.
  [[nodiscard]] Result<std::string> address_of_output(const NewRun& run, runner::TaskPosition task);
  // Returns the workers of the pool that have all of these labels.
  [[nodiscard]] Result<std::vector<runner::WorkerState>> workers(
      const std::string& pool, const std::vector<std::string>& labels = {});
  [[nodiscard]] Result<client::DecodedResponse<verbs::RunView>> run_info(const NewRun& run);
  // Returns, for every task, the log indexes of its final lease and of its verdict. They let a
  // client verify that each result was counted exactly once. Fetches as many pages as needed.
  [[nodiscard]] Result<verbs::AuditPage> audit(const NewRun& run);
  using TestHistoryVisitor = std::function<void(const verbs::TestHistoryView& test)>;
  [[nodiscard]] Status history(const std::string& pool, const std::string& suite, bool only_flaky,
                               const TestHistoryVisitor& visitor);

 private:
  template <class V>
  [[nodiscard]] client::ResponseOrError<V> call(const V& verb,
                                                client::HttpRequest request = {.idempotent = true});
  template <class V>
  [[nodiscard]] client::ResponseOrError<V> long_poll(const V& verb, Duration wait);
  [[nodiscard]] Result<client::DecodedResponse<verbs::TaskView>> get_task(
      const NewRun& run, runner::TaskPosition task);
  [[nodiscard]] Result<RunEvents> poll_events(const NewRun& run, bool only_ended, uint64_t cursor,
                                              Duration wait);

  client::Options options_;
  client::HttpClient client_;
  // A separate client for long polls. Its timeouts allow for a wait of up to `long_poll_wait_max_`.
  std::unique_ptr<client::HttpClient> long_poll_client_;
  Duration long_poll_wait_max_;
  const std::function<bool()> should_abort_;
};

// A list of resources as given on the command line: "cpu=2,memory=4g,gpu=1".
struct ResourceAmounts {
  uint64_t cpu = 1;
  uint64_t memory = 0;  // bytes
  NamedResourceCounts slots = {};
};

// Parses a resource list such as "cpu=2,memory=4g". `flag` is the name of the command-line option,
// for error messages.
[[nodiscard]] Result<ResourceAmounts> parse_resource_amounts(std::string_view text,
                                                             std::string_view flag);
// Parses a size such as "512m" or "16g" into bytes.
[[nodiscard]] Result<uint64_t> parse_byte_size(std::string_view text, std::string_view flag);
// The valid range for lease durations and task time limits.
inline constexpr cli::DurationLimits kTaskDurationLimits = {
    .min = Duration::millis(1), .max = Duration::seconds(int64_t{365} * 86'400)};

}  // namespace quorate::worker
