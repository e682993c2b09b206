// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/fleet_driver.h"

#include <sys/eventfd.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <condition_variable>
#include <csignal>
#include <cstdlib>
#include <filesystem>
#include <iostream>
#include <iterator>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <set>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "base/format.h"
#include "base/text.h"
#include "programs/runner/adapter/adapter.h"
#include "programs/runner/plan/run_verdict.h"
#include "programs/runner/plan/words.h"
#include "programs/runner/process_pool.h"
#include "programs/system/descriptor.h"
#include "programs/system/stop_signal.h"
#include "programs/system/subprocess.h"
#include "programs/worker/file_sender.h"
#include "programs/worker/fleet_plan.h"
#include "programs/worker/options.h"
#include "programs/worker/payload.h"
#include "programs/worker/project.h"
#include "programs/worker/pytest_controller.h"
#include "programs/worker/sources.h"
#include "programs/worker/task_client.h"
#include "programs/worker/terminal.h"

namespace quorate::worker {

// The changes that RunProgressPoller has seen since the last drain_updates().
struct FleetUpdates {
  std::vector<runner::TaskUpdate> tasks;
  std::optional<std::vector<runner::WorkerState>> workers;
  // Error messages for the user, from workers that cannot run these tests.
  std::string worker_errors;
  bool has_no_capable_worker = false;  // no worker of the pool is able to run these tests
  bool has_ended = false;
  Status failure;  // set if the cluster could not be polled
};

// Polls the cluster for the progress of a run. It uses background threads, so that the display and
// Ctrl-C never wait for the network.
class RunProgressPoller {
 public:
  // `wake_fd` is an eventfd that is signalled when there are updates. `file_sender` must outlive
  // this object.
  RunProgressPoller(const client::Options& options, NewRun run, std::string key, int wake_fd,
                    FileSender& file_sender)
      : options_(options),
        run_(std::move(run)),
        secret_key_(std::move(key)),
        wake_fd_(wake_fd),
        file_sender_(file_sender) {}
  ~RunProgressPoller();
  RunProgressPoller(const RunProgressPoller&) = delete;
  RunProgressPoller& operator=(const RunProgressPoller&) = delete;

  // Starts the threads once the run exists in the cluster. Further calls do nothing.
  void begin();
  // Marks a task that runs several tests. Their individual results are encoded in the task's
  // output, so this class must fetch the output even if the task passes.
  // REQUIRES: the task has not been submitted yet.
  void expect_many_results(runner::TaskPosition task);
  // Fetches the state of the workers from the cluster, for the next drain_updates(). A background
  // thread calls this periodically.
  void poll_workers(TaskClient& client);
  [[nodiscard]] FleetUpdates drain_updates();

 private:
  [[nodiscard]] bool is_stopping();
  void task_poll_loop();
  void worker_poll_loop();
  void fetch_details(TaskClient& client, runner::TaskUpdate& update, const std::string& address);
  void publish_updates(std::vector<runner::TaskUpdate> tasks, bool run_has_ended);
  void fail(const Status& status);

  const client::Options options_;
  const NewRun run_;
  const std::string secret_key_;
  const int wake_fd_;
  FileSender& file_sender_;
  std::mutex poll_mutex_;  // guards reported_worker_errors_; acquired before mutex_
  std::set<std::string> reported_worker_errors_;  // errors that were already reported
  std::mutex mutex_;                              // guards everything below
  std::condition_variable changed_;
  FleetUpdates updates_;
  std::set<runner::TaskPosition> multi_result_tasks_;
  bool is_stopping_ = false;
  std::vector<std::thread> threads_;
};

// The cluster cancels a test run if its client has not extended the run's deadline for this long.
// That cleans up after a client that was killed.
inline constexpr Duration kRunKeepAliveTimeout = Duration::seconds(600);

using runner::ProcessPool;
using runner::TaskUpdate;

namespace {

constexpr Duration kEventPollTimeout = Duration::seconds(10);
constexpr auto kWorkerPollInterval = std::chrono::seconds(1);
constexpr Duration kRunRenewInterval = Duration::seconds(60);
constexpr Duration kTextFetchTimeout = Duration::seconds(5);

// Fetches the text `name` directly from the worker at `address`. Workers keep texts that exceed the
// cluster's size limits, such as long result lists. Returns "" if the fetch fails.
std::string fetch_text(const std::string& address, const std::string& run, const std::string& key,
                       std::string_view name) {
  const Result<PskStream> worker = PskStream::connect(address, run, key, kTextFetchTimeout);
  const Result<std::string> response_text = worker.ok() ? worker->call("text " + std::string(name))
                                                        : Result<std::string>(worker.status());
  if (response_text.ok() && response_text->starts_with(kDataResponsePrefix)) {
    return response_text->substr(kDataResponsePrefix.size());
  }
  return "";
}

}  // namespace

void RunProgressPoller::begin() {
  if (!threads_.empty()) {
    return;
  }
  threads_.emplace_back([this] { task_poll_loop(); });
  threads_.emplace_back([this] { worker_poll_loop(); });
}

RunProgressPoller::~RunProgressPoller() {
  {
    const std::lock_guard lock(mutex_);
    is_stopping_ = true;
    changed_.notify_all();
  }
  for (std::thread& thread : threads_) {
    thread.join();
  }
}

void RunProgressPoller::expect_many_results(runner::TaskPosition task) {
  const std::lock_guard lock(mutex_);
  multi_result_tasks_.insert(task);
}

FleetUpdates RunProgressPoller::drain_updates() {
  const std::lock_guard lock(mutex_);
  return std::exchange(updates_, {});
}

void RunProgressPoller::publish_updates(std::vector<TaskUpdate> tasks, bool run_has_ended) {
  const std::lock_guard lock(mutex_);
  std::move(tasks.begin(), tasks.end(), std::back_inserter(updates_.tasks));
  updates_.has_ended = updates_.has_ended || run_has_ended;
  const uint64_t one = 1;
  (void)!write(wake_fd_, &one, sizeof(one));
}

void RunProgressPoller::fail(const Status& status) {
  {
    const std::lock_guard lock(mutex_);
    updates_.failure = status;
  }
  publish_updates({}, false);
}

bool RunProgressPoller::is_stopping() {
  const std::lock_guard lock(mutex_);
  return is_stopping_;
}

void RunProgressPoller::task_poll_loop() {
  TaskClient client(options_, [this] { return is_stopping(); });
  const Instant started_at = ProcessPool::now();
  Instant last_response_at = started_at;
  for (uint64_t cursor = 0; !is_stopping();) {
    Result<RunEvents> events = client.events(run_, cursor, kEventPollTimeout);
    if (!events.ok()) {
      const bool is_transient = info_of(events.status().code()).retry != RetrySafety::kNo;
      if (!is_transient || ProcessPool::now() - last_response_at > options_.timeout) {
        fail(events.status());
        return;
      }
      continue;
    }
    last_response_at = ProcessPool::now();
    cursor = events->cursor;
    for (size_t at = 0; at < events->tasks.size(); ++at) {
      TaskUpdate& update = events->tasks[at];
      if (update.state != TaskUpdate::State::kWaiting && !update.attempt_id.empty()) {
        file_sender_.start_upload(events->addresses[at], update.attempt_id);
      }
      fetch_details(client, update, events->addresses[at]);
    }
    publish_updates(std::move(events->tasks), events->has_ended);
    if (events->has_ended) {
      return;
    }
  }
}

// The cluster's events do not include a task's output. This function adds it to `update` where it
// is needed: for failed or flaky tasks, and for tasks whose output encodes several test results.
void RunProgressPoller::fetch_details(TaskClient& client, TaskUpdate& update,
                                      const std::string& address) {
  if (update.state != TaskUpdate::State::kEnded || !update.report) {
    return;
  }
  bool has_many_results = false;
  {
    const std::lock_guard lock(mutex_);
    has_many_results = multi_result_tasks_.contains(update.task);
  }
  if (!has_many_results && !update.is_flaky && !is_failure(update.report->outcome)) {
    return;
  }
  Result<TaskUpdate> details = client.task_details(run_, update.task);
  if (!details.ok() || !details->report) {
    return;  // `update` still has the correct outcome, only without the output
  }
  update = std::move(*details);
  if (has_many_results) {
    // The cluster limits the size of a result. If the worker had to shorten the list of test
    // results for that reason, fetch the complete list directly from the worker.
    std::string full_text;
    if (has_truncated_records(update.report->output)) {
      full_text =
          fetch_text(address, run_number_of(update.attempt_id), secret_key_, update.attempt_id);
    }
    update.records = unpack_records(full_text.empty() ? update.report->output : full_text);
    update.has_records = !update.records.empty() || update.report->output.empty();
  }
}

void RunProgressPoller::poll_workers(TaskClient& client) {
  const std::lock_guard poll_lock(poll_mutex_);
  Result<std::vector<runner::WorkerState>> workers = client.workers(run_.pool, run_.labels);
  const auto run = client.run_info(run_);
  if (!workers.ok()) {
    return;
  }
  std::string text;
  size_t excluded_count = 0;
  for (const std::string_view worker_error :
       run.ok() ? run->worker_refusals : std::vector<std::string_view>()) {
    const std::string line(worker_error);
    const auto worker = std::find_if(workers->begin(), workers->end(), [&line](const auto& entry) {
      return line.starts_with(entry.name + ": ");
    });
    if (worker != workers->end()) {
      ++excluded_count;
    }
    if (reported_worker_errors_.insert(line).second) {
      text += str_format("Excluding worker {}\n", runner::strip_control_codes(line));
      std::string output;
      if (worker != workers->end()) {
        output = fetch_text(worker->address, std::to_string(run->number.value()), secret_key_,
                            kMachineErrorTextName);
      }
      for (const std::string& entry : runner::split_lines(output)) {
        text += str_format("    {}\n", runner::strip_control_codes(entry));
      }
    }
  }
  {
    const std::lock_guard lock(mutex_);
    updates_.worker_errors += text;
    updates_.has_no_capable_worker = excluded_count > 0 && excluded_count == workers->size();
    updates_.workers = std::move(*workers);
  }
  publish_updates({}, false);
}

void RunProgressPoller::worker_poll_loop() {
  client::Options options = options_;
  options.timeout = Duration::seconds(5);
  TaskClient client(options, [this] { return is_stopping(); });
  const Instant started_at = ProcessPool::now();
  Instant renewed_at = started_at;
  std::unique_lock lock(mutex_);
  while (!is_stopping_) {
    lock.unlock();
    poll_workers(client);
    const Instant now = ProcessPool::now();
    // The cluster cancels the run at its deadline, in case this client was killed. Move that
    // deadline to kRunKeepAliveTimeout from now.
    if (now - renewed_at > kRunRenewInterval &&
        client.set_time_limit(run_, now - started_at + kRunKeepAliveTimeout).ok()) {
      renewed_at = now;
    }
    lock.lock();
    changed_.wait_for(lock, kWorkerPollInterval, [this] { return is_stopping_; });
  }
}

namespace {

namespace fs = std::filesystem;
using runner::ProcessEvent;
using runner::ProcessPool;

constexpr size_t kTasksPerCall = 1'000;
constexpr size_t kBytesPerCall = 4 * 1024 * 1024;
constexpr Duration kRunRetention = Duration::seconds(24 * 3'600);
// The minimum timeout for calls to the cluster. It is long enough to outlast a leader election.
constexpr Duration kClusterTimeout = Duration::seconds(60);
constexpr Duration kRetryWarningDelay = Duration::seconds(1);
// Time to wait for the results of cancelled tests.
constexpr Duration kCancelResultTimeout = Duration::seconds(5);
// Timeout for the request that cancels the run.
constexpr Duration kCancelTimeout = Duration::seconds(1);
// Tests that pytest collects within this interval are submitted as one batch.
constexpr Duration kSubmitBatchInterval = Duration::millis(50);

client::Options with_fleet_timeouts(client::Options options) {
  options.timeout = std::max(options.timeout, kClusterTimeout);
  return options;
}

// Prints one warning if a call has been retrying for longer than kRetryWarningDelay.
client::Options with_retry_warning(client::Options options) {
  options.on_retry = [has_warned = false](const Status& last_error, Duration elapsed) mutable {
    if (elapsed > kRetryWarningDelay && !std::exchange(has_warned, true)) {
      std::cerr << "quorate: waiting for up to " << kClusterTimeout.millis() / 1'000
                << " s for the cluster: " << last_error.message() << "\n";
    }
  };
  return options;
}

class FleetDriver {
 public:
  FleetDriver(runner::RemoteRunTracker& tracker, Terminal& terminal, const FleetOptions& options)
      : tracker_(tracker),
        options_(options),
        client_options_(with_fleet_timeouts(options.client)),
        secret_key_(client::new_idempotency_key()),
        started_at_(ProcessPool::now()),
        display_(tracker, terminal, started_at_),
        wake_fd_(eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)),
        pool_(pool_options(),
              [this](const ProcessEvent& event) {
                if (pytest_lister_) {
                  pytest_lister_->handle_event(event);
                }
              }),
        client_(with_retry_warning(client_options_), system::StopSignal::is_pending) {}

  FleetRunResult run() {
    if (options_.pytest_command) {
      pytest_controller_.emplace(
          PytestController::Options{*options_.pytest_command, pool_options().pytest, true,
                                    options_.test_options.splits_files, deadline_,
                                    options_.test_options.is_single_process},
          signals_, display_);
      if (const std::optional<TestExitCode> exit = pytest_controller_->open()) {
        return {{*exit, started_at_, ProcessPool::now() - started_at_}, "", secret_key_};
      }
    }
    if (wait_for_workers()) {
      configure_run();
      plan_and_submit();
      if (options_.pytest_command) {
        run_pytest();
      }
      while (!is_finished()) {
        step();
      }
    }
    if (options_.test_options.tool == "pytest" && !options_.pytest_command &&
        exit_code_ == TestExitCode::kPassed) {
      wait_for_pytest();  // finds out whether the worker of the single process has checked it
    }
    record_not_run();
    close_pytest();
    collect_errors_and_artifacts();
    stop_lister();
    const Instant end = ProcessPool::now();
    if (exit_code_ != TestExitCode::kUsage && exit_code_ != TestExitCode::kInfrastructure) {
      display_.close(end);
      display_.print(summary_notes());
    }
    const bool ran_to_completion = exit_code_ == TestExitCode::kPassed;
    return {{ran_to_completion ? exit_code_for(tracker_) : exit_code_, started_at_,
             end - started_at_, ran_to_completion},
            next_task_position_ == 1 ? "" : run_.name,
            secret_key_};
  }

 private:
  [[nodiscard]] runner::ProcessPoolOptions pool_options() const {
    runner::ProcessPoolOptions pool_options;
    pool_options.environment = system::inherited_environment();
    pool_options.folder = options_.folder;
    pool_options.signals = &signals_;
    pool_options.wake_fd = wake_fd_.get();
    pool_options.pytest.folder = options_.folder;
    pool_options.pytest.run_id = secret_key_;
    pool_options.pytest.imports_all_files = !options_.test_options.imports_lazily;
    return pool_options;
  }

  void configure_run() {
    std::error_code error;
    RunPayload run_payload;
    run_payload.folder = fs::current_path(error).string();
    run_payload.environment = options_.environment.variables;
    run_payload.uses_worker_home = !options_.environment.has_home;
    // A worker of 0.4.0 hides its own HOME from pytest. Newer workers ignore this one.
    if (const char* const home = std::getenv("HOME"); run_payload.uses_worker_home &&
                                                      options_.test_options.tool == "pytest" &&
                                                      home != nullptr && is_utf8(home)) {
      run_payload.environment.push_back(str_format("HOME={}", home));
    }
    run_payload.shared_folder_marker = shared_folder_probe_.path();
    run_payload.secret_key = secret_key_;
    run_payload.drops_output_of_successes = true;
    run_payload.setup = options_.project.setup;
    if (options_.pytest_command) {
      run_payload.pytest_imports_all_files = !options_.test_options.imports_lazily;
      run_payload.pytest_time_limit = options_.test_options.time_limit;
      run_payload.environment.push_back(pytest_controller_->env_variable());
      run_payload.environment.append_range(options_.pytest_command->environment);
      run_payload.pytest_command = options_.pytest_command->argv;
      uint32_t first = 0;
      for (const runner::WorkerState& worker : tracker_.workers()) {
        run_payload.pytest_numbers.push_back({worker.name, first, worker.slots});
        first += worker.slots;
      }
    }
    const std::string project = fs::path(run_payload.folder).filename().string();
    run_.name =
        str_format("{}-{}-{}", project, options_.test_options.tool, secret_key_.substr(0, 8));
    run_.suite = cluster_suite_name(suite_name_of(options_.test_options));
    run_.run_payload = to_json(run_payload);
    run_.retries = options_.test_options.retries;
    run_.failures_max = options_.test_options.failures_max;
    run_.time_limit = kRunKeepAliveTimeout;
    run_.retention = kRunRetention;
    poller_ = std::make_unique<RunProgressPoller>(client_options_, run_, secret_key_,
                                                  wake_fd_.get(), file_sender_);
  }

  [[nodiscard]] Result<FileManifest> list_files() const {
    const TestOptions& test = options_.test_options;
    const Project& project = options_.project;
    std::vector<std::string> extra_paths =
        test.tool == "gtest" ? test.tool_args : std::vector<std::string>();
    // Send dependency lock files, such as package-lock.json, even if git ignores them.
    for (const std::string& lock : project.setup.lock_files) {
      extra_paths.push_back(str_format("{}/{}", project.setup.folder, lock));
    }
    // If pytest's root directory (rootdir) contains the project root, send that larger tree.
    const std::string& root =
        pytest_controller_ ? pytest_controller_->root() : options_.pytest_root;
    const bool root_is_ancestor = !root.empty() && project.root.starts_with(root + "/");
    ProjectListOptions list_options;
    list_options.build_tree = build_tree_of(test);
    list_options.required_files = std::move(extra_paths);
    list_options.root = root_is_ancestor ? root : project.root;
    list_options.generated_folders = project.setup.outputs;
    list_options.setup_folder = project.setup.folder;
    list_options.ignored = project.ignored;
    if (const runner::ToolAdapter* const adapter = runner::find_adapter(test.tool)) {
      if (options_.discovered != nullptr) {
        list_options.test_files = options_.discovered->files;
      }
      list_options.test_path_fragments = adapter->test_path_fragments;
    }
    return list_project(list_options);
  }

  // ---- start ------------------------------------------------------------------------------------

  // Waits until the pool has a worker, because the plan depends on the workers' CPU counts. Returns
  // false if the run cannot start.
  bool wait_for_workers() {
    for (bool has_warned = false; exit_code_ == TestExitCode::kPassed;) {
      Result<std::vector<runner::WorkerState>> workers = client_.workers(run_.pool, run_.labels);
      if (!workers.ok()) {
        fail(workers.status());
        return false;
      }
      for (const runner::WorkerState& worker : *workers) {
        cpu_max_ = std::max(cpu_max_, worker.slots);
      }
      const bool has_workers = !workers->empty();
      (void)tracker_.update_workers(std::move(*workers), ProcessPool::now());
      if (has_workers) {
        return true;
      }
      if (!std::exchange(has_warned, true)) {
        const std::string labels = run_.labels.empty() ? "" : " --labels " + join(run_.labels, ",");
        display_.print(str_format(
            "Waiting for a worker: the pool {0} of {1} has none{2}.\nTo start one: quorate worker "
            "--node {1} --pool {0}{3}\nTo run the tests here: --local\n",
            run_.pool, client_options_.nodes.front(), labels.empty() ? "" : " with these labels",
            labels));
      }
      pool_.run_once(std::min(ProcessPool::now() + Duration::seconds(1), deadline_));
      handle_signals();
      enforce_deadline(ProcessPool::now());
    }
    return false;
  }

  void plan_and_submit() {
    load_durations();
    if (options_.pytest_command) {
      if (options_.test_options.only_tests) {
        submit(selected_tests());
        has_submitted_all_ = true;
      } else {
        runner::LaunchSpec command = *options_.pytest_command;
        command.environment.push_back(pytest_controller_->env_variable());
        pytest_lister_ =
            std::make_unique<PytestLister>(pool_, command, options_.test_options, options_.store);
        return;
      }
    } else {
      FleetPlan plan = plan_tasks(*options_.discovered, options_.test_options, cpu_max_);
      for (auto& [name, report] : plan.unrunnable) {
        tracker_.add_result(name, std::move(report));
      }
      submit(std::move(plan.tasks));
    }
    display_.open();
  }

  // Loads the durations that the cluster has recorded for these tests. submit() uses them as the
  // expected duration of tests for which this machine has no history.
  void load_durations() {
    const auto record_duration = [this](const auto& test) {
      durations_[std::string(test.name)] = test.expected_duration;
    };
    (void)client_.history(run_.pool, run_.suite, false, record_duration).ok();
  }

  // Returns the pytest tasks for a rerun of selected tests. Their names are known from the earlier
  // run, so pytest does not have to collect them.
  [[nodiscard]] std::vector<FleetTask> selected_tests() const {
    std::vector<FleetTask> tasks;
    for (const std::string& name : *options_.test_options.only_tests) {
      const std::string file = name.substr(0, name.find("::"));
      if (name == file) {
        tasks.push_back(plan_pytest_file(file, options_.test_options, false));
      } else {
        tasks.push_back(plan_pytest(file, {name}, {}, options_.test_options).front());
      }
    }
    return tasks;
  }

  // ---- submission -------------------------------------------------------------------------------

  // Submits tasks in batches. The last batch normally tells the cluster that no more tasks follow.
  // With pytest, tests may have to be resubmitted, so run_pytest() says that later, with an empty
  // batch.
  void submit(std::vector<FleetTask> tasks, bool is_rerun = false) {
    const bool is_last = !options_.pytest_command;
    std::vector<NewTask> batch;
    size_t bytes = 0;
    for (FleetTask& fleet_task : tasks) {
      if (fleet_task.task.expected_duration == Duration()) {
        const auto known = durations_.find(fleet_task.task.name);
        fleet_task.task.expected_duration = known == durations_.end() ? Duration() : known->second;
      }
      const runner::TaskPosition position =
          is_rerun ? tracker_.add_rerun()
                   : tracker_.add_task(fleet_task.tests, fleet_task.task.expected_duration,
                                       fleet_task.task.name);
      if (options_.pytest_command && !is_rerun) {
        pytest_tasks_.push_back(fleet_task);
      }
      if (fleet_task.has_many_results) {
        poller_->expect_many_results(position);
      }
      fleet_task.task.labels = run_.labels;
      bytes += fleet_task.task.payload.size() + fleet_task.task.name.size();
      batch.push_back(std::move(fleet_task.task));
      if (batch.size() == kTasksPerCall || bytes > kBytesPerCall) {
        send(std::exchange(batch, {}), false);
        bytes = 0;
      }
    }
    if (!batch.empty() || is_last) {
      send(std::move(batch), is_last);
    }
  }

  void send(std::vector<NewTask> batch, bool is_last) {
    if (exit_code_ != TestExitCode::kPassed) {
      return;  // an earlier batch failed, or the run was cancelled
    }
    if (batch.empty() && next_task_position_ == 1) {
      has_ended_ = is_last;  // there is nothing to run
      return;
    }
    // Set the flag first, because the cluster may create the run even if submit() returns an error.
    run_may_exist_ = true;
    const Status status = client_.submit(run_, next_task_position_, batch, is_last);
    if (!status.ok()) {
      fail(status);
      return;
    }
    next_task_position_ += batch.size();
    poller_->begin();
  }

  void submit_collected(Instant now) {
    if (!pytest_lister_ || has_submitted_all_) {
      return;
    }
    if (pytest_lister_->failure()) {
      fail_lister(*pytest_lister_->failure());
      return;
    }
    if (pytest_lister_->has_files() && !std::exchange(has_found_test_files_, true)) {
      tracker_.set_files(pytest_lister_->file_count(), 0);
      display_.open();
    }
    tracker_.set_files(pytest_lister_->file_count(), pytest_lister_->files_done());
    for (auto& [name, report] : pytest_lister_->drain_results()) {
      tracker_.add_result(name, std::move(report));
    }
    if (pytest_lister_->is_finished() || now - submitted_at_ > kSubmitBatchInterval) {
      submitted_at_ = now;
      has_submitted_all_ = pytest_lister_->is_finished();
      submit(pytest_lister_->drain_tasks());
    }
  }

  // ---- the loop ---------------------------------------------------------------------------------

  [[nodiscard]] bool is_finished() const {
    return has_ended_ || exit_code_ == TestExitCode::kUsage ||
           exit_code_ == TestExitCode::kInfrastructure || ProcessPool::now() >= give_up_at_;
  }

  // Runs the pytest tasks. Fixture teardown can still fail after a test has passed, so a result is
  // only confirmed when its pytest process has finished its session. Tests whose results remain
  // unconfirmed are submitted again, at most kLostSessionRerunsMax times.
  void run_pytest() {
    for (int reruns = 0;; ++reruns) {
      while (!is_finished() && (!has_submitted_all_ || tracker_.has_unfinished_tasks())) {
        step();
      }
      if (exit_code_ != TestExitCode::kPassed) {
        return;
      }
      wait_for_pytest();
      if (exit_code_ != TestExitCode::kPassed) {
        return;
      }
      end_sessions();
      std::vector<std::string> tests;
      if (exit_code_for(tracker_) == TestExitCode::kPassed) {
        tests = pytest_controller_->find_unconfirmed_tests(tracker_.ledger());
      }
      if (!tests.empty() && reruns == runner::kLostSessionRerunsMax) {
        tracker_.add_result(std::string(runner::kPytestSession),
                            runner::lost_session_report(tests.size()));
      }
      if (tests.empty() || reruns == runner::kLostSessionRerunsMax) {
        send({}, true);
        return;
      }
      std::vector<FleetTask> rerun_tasks = tasks_containing(pytest_tasks_, tests);
      display_.print(runner::rerun_message(tests.size()));
      submit(std::move(rerun_tasks), true);
    }
  }

  void step() {
    const Instant next = pytest_lister_ && !has_submitted_all_
                             ? ProcessPool::now() + kSubmitBatchInterval
                             : display_.next_redraw_at();
    pool_.run_once(std::min({next, display_.next_redraw_at(), deadline_, give_up_at_}));
    const Instant now = ProcessPool::now();
    submit_collected(now);
    std::string text;
    uint64_t count = 0;
    (void)!read(wake_fd_.get(), &count, sizeof(count));
    FleetUpdates updates = poller_->drain_updates();
    tracker_.record_progress(updates.tasks, now);
    has_ended_ = has_ended_ || updates.has_ended;
    for (const std::string& problem : file_sender_.drain_errors()) {
      text += problem + "\n";
    }
    text += updates.worker_errors;
    worker_errors_ += updates.worker_errors;
    if (const Status listing_error = file_sender_.listing_error();
        !listing_error.ok() && exit_code_ == TestExitCode::kPassed) {
      cancel("the files cannot be sent", TestExitCode::kInfrastructure);
      text += str_format(
          "Cannot send all files, so the workers might miss tests: {}. To run the tests here: "
          "--local\n",
          listing_error.message());
    }
    if (updates.has_no_capable_worker && !has_ended_ && exit_code_ == TestExitCode::kPassed) {
      cancel("no worker can run the tests", TestExitCode::kInfrastructure);
      text += explain_no_capable_worker();
    }
    if (updates.workers) {
      for (const auto& [worker, tests] :
           tracker_.update_workers(std::move(*updates.workers), now)) {
        text += display_.screen().lost_worker_line(worker, tests);
      }
    }
    if (!updates.failure.ok()) {
      fail(updates.failure);
    }
    display_.show(now, tracker_.drain_updates(), std::move(text));
    handle_signals();
    enforce_deadline(now);
  }

  [[nodiscard]] std::string explain_no_capable_worker() const {
    if (runner::fall_back_for_old_workers(options_.folder, worker_errors_)) {
      return "";
    }
    std::string text = "No worker in the pool can run these tests. To run them here: --local\n";
    if (worker_errors_.contains("the set-up '") && !options_.environment.is_complete) {
      text += "If the set-up needs one of your environment variables, send it with --env NAME.\n";
    }
    return text;
  }

  // Returns the lines of the summary that say why the outcome may differ from that of a local run.
  [[nodiscard]] std::string summary_notes() const {
    std::string text;
    const runner::TestLedger& ledger = tracker_.ledger();
    if (!options_.environment.is_complete &&
        ledger.failures() + ledger.count(runner::Outcome::kSkipped) > 0) {
      text +=
          "note     most of your environment variables were withheld from the tests; to send one: "
          "--env NAME\n";
    }
    if (!unchecked_workers_.empty()) {
      text += str_format(
          "note     Python and its packages were not checked on the workers of release 0.4.0: {}\n",
          runner::strip_control_codes(join(unchecked_workers_, ", ")));
    }
    return text;
  }

  void enforce_deadline(Instant now) {
    if (now >= deadline_) {
      display_.print("The run has reached its time limit.\n");
      deadline_ = Instant::never();
      cancel("deadline", TestExitCode::kDeadline);
    }
  }

  void handle_signals() {
    for (const int number : signals_.drain()) {
      if (exit_code_ == TestExitCode::kInterrupted) {
        give_up_at_ = ProcessPool::now();  // a second signal exits without waiting
        continue;
      }
      const size_t running = tracker_.running().size();
      display_.print(
          str_format("Stopping {}{}", runner::humanize(running, "test"),
                     number == SIGINT ? ". Press Ctrl-C again to exit immediately.\n" : ".\n"));
      cancel("interrupted", TestExitCode::kInterrupted);
    }
  }

  void cancel(const std::string& reason, TestExitCode exit_code) {
    exit_code_ = exit_code;
    const bool is_cancelled = run_may_exist_ && cancel_in_cluster(reason);
    // Do not wait for results if the cluster is unreachable or has not accepted any task.
    give_up_at_ = ProcessPool::now() +
                  (is_cancelled && next_task_position_ > 1 ? kCancelResultTimeout : Duration());
  }

  bool cancel_in_cluster(const std::string& reason) {
    client::Options options = client_options_;
    options.timeout = kCancelTimeout;
    const Status status = TaskClient(options, system::StopSignal::is_pending).cancel(run_, reason);
    if (!status.ok() && status.code() != Code::kNotFound && !system::StopSignal::is_pending()) {
      display_.print(str_format(
          "The cluster does not respond. It will cancel the run itself within {} minutes.\n",
          kRunKeepAliveTimeout.millis() / 60'000));
    }
    return status.ok();
  }

  // A call that was aborted by a signal is treated as an interrupt, not as an error.
  void fail(const Status& status) {
    if (system::StopSignal::is_pending()) {
      handle_signals();
      return;
    }
    display_.print(str_format("quorate: {}\n", status.message()));
    exit_code_ = TestExitCode::kInfrastructure;
    if (run_may_exist_) {
      (void)cancel_in_cluster("the client has failed");
    }
  }

  void fail_lister(const ProcessEvent& event) {
    constexpr int kPytestUsageExitCode = 4;
    if (!runner::find_single_process_fallback(options_.folder)) {
      display_.print(
          str_format("{}{}\nquorate: pytest ended with {} while it collected the tests\n",
                     event.report.message, event.report.output, describe(event.process_exit)));
    }
    exit_code_ = event.process_exit.exit_code == kPytestUsageExitCode
                     ? TestExitCode::kUsage
                     : TestExitCode::kInfrastructure;
    if (next_task_position_ > 1) {
      (void)cancel_in_cluster("the tests could not be listed");
    }
  }

  // Records the tests that have no result, so that `quorate test rerun` finds them in the report.
  void record_not_run() {
    std::vector<std::string> unlisted;
    if (pytest_lister_ && !has_submitted_all_) {
      for (const FleetTask& found : pytest_lister_->drain_tasks()) {
        tracker_.add_task(found.tests, found.task.expected_duration, found.task.name);
      }
      unlisted = pytest_lister_->remaining_files();
    }
    tracker_.record_not_run(unlisted);
  }

  // As in a local run, only a signal or the deadline limits the teardown of session fixtures.
  void wait_for_pytest() {
    const auto should_stop = [this] {
      return system::StopSignal::is_pending() || ProcessPool::now() >= deadline_;
    };
    const std::vector<runner::WorkerState> workers = tracker_.workers();
    for (const std::string& address : file_sender_.wait_for_pytest(should_stop)) {
      const auto worker = std::ranges::find(workers, address, &runner::WorkerState::address);
      unchecked_workers_.insert(worker == workers.end() ? address : worker->name);
    }
    handle_signals();
    enforce_deadline(ProcessPool::now());
  }

  // Ends the pytest sessions on the workers. Session fixtures and plugin checks can still fail
  // after the last test.
  void end_sessions() {
    size_t number = 0;
    const PytestSessionResults session_results = file_sender_.end_sessions();
    for (const std::string& error : session_results.errors) {
      runner::AttemptReport report;
      report.outcome = runner::Outcome::kFailed;
      report.message = error.substr(0, error.find('\n'));
      report.output = error.substr(report.message.size());
      tracker_.add_result(str_format("fixtures of session {}", ++number), std::move(report));
    }
    for (const std::string& log : session_results.logs) {
      pytest_controller_->add_log(log);
    }
  }

  // Performs the last steps that involve the workers: prints any new errors from workers that could
  // not run the tests, and downloads the files requested with --collect.
  void collect_errors_and_artifacts() {
    if (exit_code_ != TestExitCode::kPassed || next_task_position_ == 1) {
      return;
    }
    poller_->poll_workers(client_);
    std::string text = poller_->drain_updates().worker_errors;
    if (!options_.test_options.collect_globs.empty()) {
      std::error_code error;
      ArtifactCollector collector(fs::current_path(error), options_.test_options.collect_globs);
      file_sender_.collect(collector);
      for (const std::string& problem : file_sender_.drain_errors()) {
        text += problem + "\n";
      }
      text += str_format("Collected {} from the workers.\n",
                         runner::humanize(collector.count(), "file"));
    }
    display_.show(ProcessPool::now(), {}, std::move(text));
  }

  void close_pytest() {
    if (!options_.pytest_command || exit_code_ != TestExitCode::kPassed) {
      return;
    }
    exit_code_ = pytest_controller_->close(tracker_.ledger()).value_or(exit_code_);
    if (pytest_controller_->failure()) {
      tracker_.add_result(std::string(runner::kPytestSession), *pytest_controller_->failure());
    }
    display_.show(ProcessPool::now(), tracker_.drain_updates(), "");
  }

  void stop_lister() {
    pool_.quit_pytest();
    const bool is_finished = exit_code_ == TestExitCode::kPassed;
    for (const Instant until =
             ProcessPool::now() + (is_finished ? kCancelResultTimeout : Duration());
         !pool_.is_idle();) {
      if (ProcessPool::now() >= until) {
        pool_.signal(SIGKILL);
      }
      pool_.run_once(ProcessPool::now() + kSubmitBatchInterval);
    }
  }

  runner::RemoteRunTracker& tracker_;
  const FleetOptions& options_;
  const client::Options client_options_;
  const std::string secret_key_;
  const SharedFolderProbe shared_folder_probe_;
  const Instant started_at_;
  ProgressDisplay display_;
  // Declared before the members that start threads, so that those threads inherit its signal mask.
  system::StopSignal signals_;
  const system::Descriptor wake_fd_;
  std::optional<PytestController> pytest_controller_;
  std::unique_ptr<PytestLister> pytest_lister_;
  ProcessPool pool_;
  TaskClient client_;
  NewRun run_ = {
      .name = {}, .pool = options_.test_options.pool, .labels = options_.test_options.labels};
  std::set<std::string> unchecked_workers_;  // those of 0.4.0 that have run pytest
  std::string worker_errors_;                // all errors of excluded workers
  std::map<std::string, Duration> durations_;
  // The submitted pytest tasks, kept in case their tests must be repeated.
  std::vector<FleetTask> pytest_tasks_;
  FileSender file_sender_{secret_key_, [this] { return list_files(); }};
  std::unique_ptr<RunProgressPoller> poller_;
  uint64_t next_task_position_ = 1;
  bool run_may_exist_ = false;  // the run may exist in the cluster
  uint32_t cpu_max_ = 1;
  Instant submitted_at_;
  Instant deadline_ = options_.test_options.deadline == Duration()
                          ? Instant::never()
                          : started_at_ + options_.test_options.deadline;
  Instant give_up_at_ = Instant::never();
  TestExitCode exit_code_ = TestExitCode::kPassed;
  bool has_found_test_files_ = false;
  bool has_submitted_all_ = false;
  bool has_ended_ = false;
};

}  // namespace

FleetRunResult run_fleet_tests(runner::RemoteRunTracker& tracker, Terminal& terminal,
                               const FleetOptions& options) {
  return FleetDriver(tracker, terminal, options).run();
}

}  // namespace quorate::worker
