// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/fleet_driver.h"

#include <sys/eventfd.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <condition_variable>
#include <csignal>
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

#include "programs/runner/adapter/adapter.h"
#include "programs/runner/plan/run_verdict.h"
#include "programs/runner/plan/words.h"
#include "programs/runner/process_pool.h"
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
  std::string unfit;
  bool has_no_worker = false;  // no worker of the pool is able to run these tests
  bool has_ended = false;
  Status failure;  // set if the cluster could not be polled
};

// Polls the cluster for the progress of a run. It uses background threads, so that the display and
// Ctrl-C never wait for the network.
class RunProgressPoller {
 public:
  // `wake` is an eventfd that is signalled when there are updates. `files` must outlive this
  // object.
  RunProgressPoller(const client::Options& options, NewRun run, std::string key, int wake,
                    FileSender& files)
      : options_(options), run_(std::move(run)), key_(std::move(key)), wake_(wake), files_(files) {}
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
  void poll_workers(TaskClient& calls);
  [[nodiscard]] FleetUpdates drain_updates();

 private:
  [[nodiscard]] bool has_ended();
  void follow_tasks();
  void follow_workers();
  void complete(TaskClient& calls, runner::TaskUpdate& update, const std::string& address);
  void add(std::vector<runner::TaskUpdate> tasks, bool has_ended);
  void fail(const Status& status);

  const client::Options options_;
  const NewRun run_;
  const std::string key_;
  const int wake_;
  FileSender& files_;
  std::mutex poll_mutex_;        // guards unfit_; acquired before mutex_
  std::set<std::string> unfit_;  // errors that were already reported
  std::mutex mutex_;             // guards everything below
  std::condition_variable changed_;
  FleetUpdates updates_;
  std::set<runner::TaskPosition> with_many_results_;
  bool ends_ = false;
  std::vector<std::thread> threads_;
};

// The cluster cancels a test run if its client has not extended the run's deadline for this long.
// That cleans up after a client that was killed.
inline constexpr Duration kAbsenceMax = Duration::seconds(600);

using runner::ProcessPool;
using runner::TaskUpdate;

namespace {

constexpr Duration kWait = Duration::seconds(10);
constexpr auto kWorkerPollInterval = std::chrono::seconds(1);
constexpr Duration kRenewal = Duration::seconds(60);
constexpr Duration kForText = Duration::seconds(5);

// Fetches the text `name` directly from the worker at `address`. Workers keep texts that exceed the
// cluster's size limits, such as long result lists. Returns "" if the fetch fails.
std::string fetch_text(const std::string& address, const std::string& run, const std::string& key,
                       std::string_view name) {
  const Result<PskStream> worker = PskStream::connect(address, run, key, kForText);
  const Result<std::string> response_text =
      worker.ok() ? worker->ask("text " + std::string(name)) : Result<std::string>(worker.status());
  if (response_text.ok() && response_text->starts_with(kPieceMark)) {
    return response_text->substr(kPieceMark.size());
  }
  return "";
}

}  // namespace

void RunProgressPoller::begin() {
  if (!threads_.empty()) {
    return;
  }
  threads_.emplace_back([this] { follow_tasks(); });
  threads_.emplace_back([this] { follow_workers(); });
}

RunProgressPoller::~RunProgressPoller() {
  {
    const std::lock_guard lock(mutex_);
    ends_ = true;
    changed_.notify_all();
  }
  for (std::thread& thread : threads_) {
    thread.join();
  }
}

void RunProgressPoller::expect_many_results(runner::TaskPosition task) {
  const std::lock_guard lock(mutex_);
  with_many_results_.insert(task);
}

FleetUpdates RunProgressPoller::drain_updates() {
  const std::lock_guard lock(mutex_);
  return std::exchange(updates_, {});
}

void RunProgressPoller::add(std::vector<TaskUpdate> tasks, bool has_ended) {
  const std::lock_guard lock(mutex_);
  std::move(tasks.begin(), tasks.end(), std::back_inserter(updates_.tasks));
  updates_.has_ended = updates_.has_ended || has_ended;
  const uint64_t one = 1;
  (void)!write(wake_, &one, sizeof(one));
}

void RunProgressPoller::fail(const Status& status) {
  {
    const std::lock_guard lock(mutex_);
    updates_.failure = status;
  }
  add({}, false);
}

bool RunProgressPoller::has_ended() {
  const std::lock_guard lock(mutex_);
  return ends_;
}

void RunProgressPoller::follow_tasks() {
  TaskClient calls(options_, [this] { return has_ended(); });
  const Instant began = ProcessPool::now();
  Instant heard_at = began;
  for (uint64_t after = 0; !has_ended();) {
    Result<RunEvents> events = calls.events(run_, after, kWait);
    if (!events.ok()) {
      const bool may_pass = row_of(events.status().code()).retry != RetrySafety::kNo;
      if (!may_pass || ProcessPool::now() - heard_at > options_.timeout) {
        fail(events.status());
        return;
      }
      continue;
    }
    heard_at = ProcessPool::now();
    after = events->last;
    for (size_t at = 0; at < events->tasks.size(); ++at) {
      TaskUpdate& each = events->tasks[at];
      if (each.state != TaskUpdate::State::kWaiting && !each.attempt.empty()) {
        files_.serve(events->addresses[at], each.attempt);
      }
      complete(calls, each, events->addresses[at]);
    }
    add(std::move(events->tasks), events->has_ended);
    if (events->has_ended) {
      return;
    }
  }
}

// The cluster's events do not include a task's output. This function adds it to `update` where it
// is needed: for failed or flaky tasks, and for tasks whose output encodes several test results.
void RunProgressPoller::complete(TaskClient& calls, TaskUpdate& update,
                                 const std::string& address) {
  if (update.state != TaskUpdate::State::kEnded || !update.report) {
    return;
  }
  bool has_many_results = false;
  {
    const std::lock_guard lock(mutex_);
    has_many_results = with_many_results_.contains(update.task);
  }
  if (!has_many_results && !update.is_flaky && !is_failure(update.report->outcome)) {
    return;
  }
  Result<TaskUpdate> details = calls.details(run_, update.task);
  if (!details.ok() || !details->report) {
    return;  // `update` still has the correct outcome, only without the output
  }
  update = std::move(*details);
  if (has_many_results) {
    // The cluster limits the size of a result. If the worker had to shorten the list of test
    // results for that reason, fetch the complete list directly from the worker.
    std::string whole;
    if (is_partial(update.report->output)) {
      whole = fetch_text(address, run_of(update.attempt), key_, update.attempt);
    }
    update.records = unpack_records(whole.empty() ? update.report->output : whole);
    update.has_records = !update.records.empty() || update.report->output.empty();
  }
}

void RunProgressPoller::poll_workers(TaskClient& calls) {
  const std::lock_guard polling(poll_mutex_);
  Result<std::vector<runner::WorkerState>> workers = calls.workers(run_.pool);
  const auto run = calls.info(run_);
  if (!workers.ok()) {
    return;
  }
  std::string text;
  size_t left = 0;
  for (const std::string_view unfit : run.ok() ? run->unfit : std::vector<std::string_view>()) {
    const std::string line(unfit);
    const auto worker = std::find_if(workers->begin(), workers->end(), [&line](const auto& each) {
      return line.starts_with(each.name + ": ");
    });
    if (worker != workers->end()) {
      ++left;
    }
    if (unfit_.insert(line).second) {
      text += "Excluding worker " + runner::plain_text(line) + "\n";
      std::string output;
      if (worker != workers->end()) {
        output =
            fetch_text(worker->address, std::to_string(run->number.value()), key_, kDefectText);
      }
      for (const std::string& each : runner::lines_of(output)) {
        text += "    " + runner::plain_text(each) + "\n";
      }
    }
  }
  {
    const std::lock_guard lock(mutex_);
    updates_.unfit += text;
    updates_.has_no_worker = left > 0 && left == workers->size();
    updates_.workers = std::move(*workers);
  }
  add({}, false);
}

void RunProgressPoller::follow_workers() {
  client::Options options = options_;
  options.timeout = Duration::seconds(5);
  TaskClient calls(options, [this] { return has_ended(); });
  const Instant began = ProcessPool::now();
  Instant renewed_at = began;
  std::unique_lock lock(mutex_);
  while (!ends_) {
    lock.unlock();
    poll_workers(calls);
    const Instant now = ProcessPool::now();
    // The cluster cancels the run at its deadline, in case this client was killed. Move that
    // deadline to kAbsenceMax from now.
    if (now - renewed_at > kRenewal && calls.limit(run_, now - began + kAbsenceMax).ok()) {
      renewed_at = now;
    }
    lock.lock();
    changed_.wait_for(lock, kWorkerPollInterval, [this] { return ends_; });
  }
}

namespace {

namespace fs = std::filesystem;
using runner::ProcessEvent;
using runner::ProcessPool;

constexpr size_t kTasksPerCall = 1'000;
constexpr size_t kBytesPerCall = 4 * 1024 * 1024;
constexpr Duration kKeep = Duration::seconds(24 * 3'600);
// The minimum timeout for calls to the cluster. It is long enough to outlast a leader election.
constexpr Duration kClusterTimeout = Duration::seconds(60);
constexpr Duration kWarnAfter = Duration::seconds(1);
// Time to wait for the results of cancelled tests.
constexpr Duration kForCancel = Duration::seconds(5);
// Timeout for the request that cancels the run.
constexpr Duration kCancelTimeout = Duration::seconds(1);
// Tests that pytest collects within this interval are submitted as one batch.
constexpr Duration kGather = Duration::millis(50);

client::Options with_fleet_timeouts(client::Options options) {
  options.timeout = std::max(options.timeout, kClusterTimeout);
  return options;
}

// Prints one warning if a call has been retrying for longer than kWarnAfter.
client::Options with_retry_warning(client::Options options) {
  options.on_retry = [has_said = false](const Status& last, Duration since) mutable {
    if (since > kWarnAfter && !std::exchange(has_said, true)) {
      std::cerr << "quorate: waiting for up to " << kClusterTimeout.millis() / 1'000
                << " s for the cluster: " << last.message() << "\n";
    }
  };
  return options;
}

class FleetDriver {
 public:
  FleetDriver(runner::RemoteRunTracker& tracker, Terminal& terminal, const FleetOptions& options)
      : tracker_(tracker),
        options_(options),
        client_(with_fleet_timeouts(options.client)),
        key_(client::new_idempotency_key()),
        began_(ProcessPool::now()),
        display_(tracker, terminal, began_),
        wake_(eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)),
        machine_(machine_options(),
                 [this](const ProcessEvent& event) {
                   if (lister_) {
                     lister_->handle_event(event);
                   }
                 }),
        calls_(with_retry_warning(client_), runner::SignalDescriptors::has_any) {}

  FleetRunResult go() {
    if (options_.pytest) {
      controller_.emplace(
          PytestController::Options{*options_.pytest, machine_options().pytest, true,
                                    options_.test.divides, deadline_, options_.test.is_plain},
          signals_, display_);
      if (const std::optional<TestExitCode> exit = controller_->open()) {
        return {{*exit, began_, ProcessPool::now() - began_}, "", key_};
      }
    }
    describe_run();
    if (wait_for_workers()) {
      prepare();
      if (options_.pytest) {
        run_pytest();
      }
      while (!is_over()) {
        step();
      }
    }
    record_rest();
    close_pytest();
    end_workers();
    end_lister();
    const Instant end = ProcessPool::now();
    if (exit_ != TestExitCode::kUsage && exit_ != TestExitCode::kInfrastructure) {
      display_.close(end);
    }
    const bool has_ended = exit_ == TestExitCode::kPassed;
    return {{has_ended ? exit_of(tracker_) : exit_, began_, end - began_, has_ended},
            next_position_ == 1 ? "" : run_.name,
            key_};
  }

 private:
  [[nodiscard]] runner::ProcessPoolOptions machine_options() const {
    runner::ProcessPoolOptions machine;
    machine.environment = runner::inherited_environment();
    machine.folder = options_.folder;
    machine.signals = &signals_;
    machine.wake = wake_.get();
    machine.pytest.folder = options_.folder;
    machine.pytest.run = key_;
    machine.pytest.whole = !options_.test.lazy;
    return machine;
  }

  void describe_run() {
    std::error_code error;
    RunPayload shared;
    shared.folder = fs::current_path(error).string();
    shared.environment = environment_to_send("all");
    shared.marker = marker_.path();
    shared.key = key_;
    shared.drops_output_of_successes = true;
    shared.setup = options_.project.setup;
    if (options_.pytest) {
      shared.pytest_whole = !options_.test.lazy;
      shared.pytest_time_limit = options_.test.time_limit;
      shared.environment.push_back(controller_->variable());
      shared.pytest = options_.pytest->words;
    }
    const std::string project = fs::path(shared.folder).filename().string();
    run_.name = project + "-" + options_.test.tool + "-" + key_.substr(0, 8);
    run_.pool = options_.test.pool;
    run_.suite = cluster_suite(suite_of(options_.test));
    run_.shared = to_json(shared);
    run_.retries = options_.test.retries;
    run_.failures_max = options_.test.failures_max;
    run_.time_limit = kAbsenceMax;
    run_.keep = kKeep;
    follower_ = std::make_unique<RunProgressPoller>(client_, run_, key_, wake_.get(), files_);
  }

  [[nodiscard]] Result<FileManifest> list_files() const {
    const TestOptions& test = options_.test;
    const Project& project = options_.project;
    std::vector<std::string> more = test.tool == "gtest" ? test.words : std::vector<std::string>();
    // Send dependency lock files, such as package-lock.json, even if git ignores them.
    for (const std::string& lock : project.setup.locks) {
      more.push_back(project.setup.folder + "/" + lock);
    }
    // If pytest's root directory (rootdir) contains the project root, send that larger tree.
    const std::string& root = controller_ ? controller_->root() : options_.pytest_root;
    const bool is_higher = !root.empty() && project.root.starts_with(root + "/");
    ProjectParts parts;
    parts.build_tree = build_tree_of(test);
    parts.needed = std::move(more);
    parts.root = is_higher ? root : project.root;
    parts.left_out = project.setup.keeps;
    parts.setup_folder = project.setup.folder;
    parts.ignored = project.ignored;
    if (const runner::ToolAdapter* const adapter = runner::find_adapter(test.tool)) {
      if (options_.found != nullptr) {
        parts.test_files = options_.found->files;
      }
      parts.test_paths = adapter->test_paths;
    }
    return list_project(parts);
  }

  // ---- start ------------------------------------------------------------------------------------

  // Waits until the pool has a worker, because the plan depends on the workers' CPU counts. Returns
  // false if the run cannot start.
  bool wait_for_workers() {
    for (bool has_said = false; exit_ == TestExitCode::kPassed;) {
      Result<std::vector<runner::WorkerState>> workers = calls_.workers(run_.pool);
      if (!workers.ok()) {
        fail(workers.status());
        return false;
      }
      for (const runner::WorkerState& worker : *workers) {
        cpu_max_ = std::max(cpu_max_, worker.slots);
      }
      const bool has_workers = !workers->empty();
      (void)tracker_.take_workers(std::move(*workers), ProcessPool::now());
      if (has_workers) {
        return true;
      }
      if (!std::exchange(has_said, true)) {
        display_.print("Waiting for a worker: the pool " + run_.pool + " of " +
                       client_.nodes.front() + " has none.\nTo start one: quorate worker --node " +
                       client_.nodes.front() + " --pool " + run_.pool +
                       "\nTo run the tests here: --local\n");
      }
      machine_.turn(std::min(ProcessPool::now() + Duration::seconds(1), deadline_));
      take_signals();
      keep_deadline(ProcessPool::now());
    }
    return false;
  }

  void prepare() {
    learn_times();
    if (options_.pytest) {
      if (options_.test.only) {
        submit(chosen_tests());
        has_submitted_all_ = true;
      } else {
        runner::LaunchSpec command = *options_.pytest;
        command.environment.push_back(controller_->variable());
        lister_ = std::make_unique<PytestLister>(machine_, command, options_.test, options_.store);
        return;
      }
    } else {
      FleetPlan plan = plan_tasks(*options_.found, options_.test, cpu_max_);
      for (auto& [name, report] : plan.refused) {
        tracker_.add_result(name, std::move(report));
      }
      submit(std::move(plan.tasks));
    }
    display_.open();
  }

  // Loads the durations that the cluster has recorded for these tests. submit() uses them as the
  // expected duration of tests for which this machine has no history.
  void learn_times() {
    const auto learn = [this](const auto& test) { times_[std::string(test.name)] = test.expected; };
    (void)calls_.history(run_.pool, run_.suite, false, learn).ok();
  }

  // Returns the pytest tasks for a rerun of selected tests. Their names are known from the earlier
  // run, so pytest does not have to collect them.
  [[nodiscard]] std::vector<FleetTask> chosen_tests() const {
    std::vector<FleetTask> all;
    for (const std::string& name : *options_.test.only) {
      const std::string file = name.substr(0, name.find("::"));
      if (name == file) {
        all.push_back(plan_pytest_file(file, options_.test, false));
      } else {
        all.push_back(plan_pytest(file, {name}, {}, options_.test).front());
      }
    }
    return all;
  }

  // ---- submission -------------------------------------------------------------------------------

  // Submits tasks in batches. The last batch normally tells the cluster that no more tasks follow.
  // With pytest, tests may have to be resubmitted, so run_pytest() says that later, with an empty
  // batch.
  void submit(std::vector<FleetTask> tasks, bool are_repeated = false) {
    const bool is_last = !options_.pytest;
    std::vector<NewTask> batch;
    size_t bytes = 0;
    for (FleetTask& each : tasks) {
      if (each.task.expected == Duration()) {
        const auto known = times_.find(each.task.name);
        each.task.expected = known == times_.end() ? Duration() : known->second;
      }
      const runner::TaskPosition position =
          are_repeated ? tracker_.add_repetition()
                       : tracker_.add_task(each.tests, each.task.expected, each.task.name);
      if (options_.pytest && !are_repeated) {
        files_of_pytest_.push_back(each);
      }
      if (each.has_many_results) {
        follower_->expect_many_results(position);
      }
      bytes += each.task.payload.size() + each.task.name.size();
      batch.push_back(std::move(each.task));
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
    if (exit_ != TestExitCode::kPassed) {
      return;  // an earlier batch failed, or the run was cancelled
    }
    if (batch.empty() && next_position_ == 1) {
      has_ended_ = is_last;  // there is nothing to run
      return;
    }
    // Set the flag first, because the cluster may create the run even if submit() returns an error.
    may_exist_ = true;
    const Status status = calls_.submit(run_, next_position_, batch, is_last);
    if (!status.ok()) {
      fail(status);
      return;
    }
    next_position_ += batch.size();
    follower_->begin();
  }

  void submit_found(Instant now) {
    if (!lister_ || has_submitted_all_) {
      return;
    }
    if (lister_->failure()) {
      fail_lister(*lister_->failure());
      return;
    }
    if (lister_->has_files() && !std::exchange(has_files_, true)) {
      tracker_.set_files(lister_->files(), 0);
      display_.open();
    }
    tracker_.set_files(lister_->files(), lister_->files_done());
    for (auto& [name, report] : lister_->take_results()) {
      tracker_.add_result(name, std::move(report));
    }
    if (lister_->is_over() || now - submitted_at_ > kGather) {
      submitted_at_ = now;
      has_submitted_all_ = lister_->is_over();
      submit(lister_->take_tasks());
    }
  }

  // ---- the loop ---------------------------------------------------------------------------------

  [[nodiscard]] bool is_over() const {
    return has_ended_ || exit_ == TestExitCode::kUsage || exit_ == TestExitCode::kInfrastructure ||
           ProcessPool::now() >= give_up_at_;
  }

  // Runs the pytest tasks. Fixture teardown can still fail after a test has passed, so a result is
  // only confirmed when its pytest process has finished its session. Tests whose results remain
  // unconfirmed are submitted again, at most kRepetitionsMax times.
  void run_pytest() {
    for (int repetitions = 0;; ++repetitions) {
      while (!is_over() && (!has_submitted_all_ || tracker_.has_open_tasks())) {
        step();
      }
      if (exit_ != TestExitCode::kPassed) {
        return;
      }
      end_sessions();
      std::vector<std::string> tests;
      if (exit_of(tracker_) == TestExitCode::kPassed) {
        tests = controller_->find_unconfirmed(tracker_.ledger());
      }
      if (!tests.empty() && repetitions == runner::kRepetitionsMax) {
        tracker_.add_result(std::string(runner::kPytestSession),
                            runner::loss_of_session(tests.size()));
      }
      if (tests.empty() || repetitions == runner::kRepetitionsMax) {
        send({}, true);
        return;
      }
      std::vector<FleetTask> again = tasks_with(files_of_pytest_, tests);
      display_.print(runner::repetition_in_words(tests.size()));
      submit(std::move(again), true);
    }
  }

  void step() {
    const Instant next =
        lister_ && !has_submitted_all_ ? ProcessPool::now() + kGather : display_.next();
    machine_.turn(std::min({next, display_.next(), deadline_, give_up_at_}));
    const Instant now = ProcessPool::now();
    submit_found(now);
    std::string text;
    uint64_t count = 0;
    (void)!read(wake_.get(), &count, sizeof(count));
    FleetUpdates updates = follower_->drain_updates();
    tracker_.record_progress(updates.tasks, now);
    has_ended_ = has_ended_ || updates.has_ended;
    for (const std::string& problem : files_.take_problems()) {
      text += problem + "\n";
    }
    text += updates.unfit;
    if (const Status refusal = files_.refusal(); !refusal.ok() && exit_ == TestExitCode::kPassed) {
      cancel("the files cannot be sent", TestExitCode::kInfrastructure);
      text += "Cannot send all files, so the workers might miss tests: " + refusal.message() +
              ". To run the tests here: --local\n";
    }
    if (updates.has_no_worker && !has_ended_ && exit_ == TestExitCode::kPassed) {
      cancel("no worker can run the tests", TestExitCode::kInfrastructure);
      text += "No worker in the pool can run these tests. To run them here: --local\n";
    }
    if (updates.workers) {
      for (const auto& [worker, tests] : tracker_.take_workers(std::move(*updates.workers), now)) {
        text += display_.screen().lost(worker, tests);
      }
    }
    if (!updates.failure.ok()) {
      fail(updates.failure);
    }
    display_.show(now, tracker_.drain_updates(), std::move(text));
    take_signals();
    keep_deadline(now);
  }

  void keep_deadline(Instant now) {
    if (now >= deadline_) {
      display_.print("The run has reached its time limit.\n");
      deadline_ = Instant::never();
      cancel("deadline", TestExitCode::kDeadline);
    }
  }

  void take_signals() {
    for (const int number : signals_.drain()) {
      if (exit_ == TestExitCode::kInterrupted) {
        give_up_at_ = ProcessPool::now();  // a second signal exits without waiting
        continue;
      }
      const size_t running = tracker_.running().size();
      display_.print("Stopping " + runner::in_words(running, "test") +
                     (number == SIGINT ? ". Press Ctrl-C again to exit immediately.\n" : ".\n"));
      cancel("interrupted", TestExitCode::kInterrupted);
    }
  }

  void cancel(const std::string& reason, TestExitCode why) {
    exit_ = why;
    const bool is_cancelled = may_exist_ && cancel_in_cluster(reason);
    // Do not wait for results if the cluster is unreachable or has not accepted any task.
    give_up_at_ =
        ProcessPool::now() + (is_cancelled && next_position_ > 1 ? kForCancel : Duration());
  }

  bool cancel_in_cluster(const std::string& reason) {
    client::Options options = client_;
    options.timeout = kCancelTimeout;
    const Status status =
        TaskClient(options, runner::SignalDescriptors::has_any).cancel(run_, reason);
    if (!status.ok() && status.code() != Code::kNotFound && !runner::SignalDescriptors::has_any()) {
      display_.print("The cluster does not respond. It will cancel the run itself within " +
                     std::to_string(kAbsenceMax.millis() / 60'000) + " minutes.\n");
    }
    return status.ok();
  }

  // A call that was aborted by a signal is treated as an interrupt, not as an error.
  void fail(const Status& status) {
    if (runner::SignalDescriptors::has_any()) {
      take_signals();
      return;
    }
    display_.print("quorate: " + status.message() + "\n");
    exit_ = TestExitCode::kInfrastructure;
    if (may_exist_) {
      (void)cancel_in_cluster("the client has failed");
    }
  }

  void fail_lister(const ProcessEvent& event) {
    constexpr int kWrongUsage = 4;
    if (!runner::find_plain_run(options_.folder)) {
      display_.print(event.report.message + event.report.output + "\nquorate: pytest ended with " +
                     describe(event.ending) + " while it collected the tests\n");
    }
    exit_ = event.ending.exit_code == kWrongUsage ? TestExitCode::kUsage
                                                  : TestExitCode::kInfrastructure;
    if (next_position_ > 1) {
      (void)cancel_in_cluster("the tests could not be listed");
    }
  }

  // Records the tests that have no result, so that `quorate test rerun` finds them in the report.
  void record_rest() {
    std::vector<std::string> unlisted;
    if (lister_ && !has_submitted_all_) {
      for (const FleetTask& found : lister_->take_tasks()) {
        tracker_.add_task(found.tests, found.task.expected, found.task.name);
      }
      unlisted = lister_->rest();
    }
    tracker_.record_rest(unlisted);
  }

  // Ends the pytest sessions on the workers. Session fixtures and plugin checks can still fail
  // after the last test.
  void end_sessions() {
    size_t number = 0;
    const PytestSessionResults ends = files_.end_sessions();
    for (const std::string& error : ends.errors) {
      runner::AttemptReport report;
      report.outcome = runner::Outcome::kFailed;
      report.message = error.substr(0, error.find('\n'));
      report.output = error.substr(report.message.size());
      tracker_.add_result("fixtures of session " + std::to_string(++number), std::move(report));
    }
    for (const std::string& log : ends.logs) {
      controller_->add_log(log);
    }
  }

  // Performs the last steps that involve the workers: prints any new errors from workers that could
  // not run the tests, and downloads the files requested with --collect.
  void end_workers() {
    if (exit_ != TestExitCode::kPassed || next_position_ == 1) {
      return;
    }
    follower_->poll_workers(calls_);
    std::string text = follower_->drain_updates().unfit;
    if (!options_.test.collect.empty()) {
      std::error_code error;
      ArtifactCollector collector(fs::current_path(error), options_.test.collect);
      files_.collect(collector);
      for (const std::string& problem : files_.take_problems()) {
        text += problem + "\n";
      }
      text += "Collected " + runner::in_words(collector.count(), "file") + " from the workers.\n";
    }
    display_.show(ProcessPool::now(), {}, std::move(text));
  }

  void close_pytest() {
    if (!options_.pytest || exit_ != TestExitCode::kPassed) {
      return;
    }
    exit_ = controller_->close(tracker_.ledger()).value_or(exit_);
    if (controller_->failure()) {
      tracker_.add_result(std::string(runner::kPytestSession), *controller_->failure());
    }
    display_.show(ProcessPool::now(), tracker_.drain_updates(), "");
  }

  void end_lister() {
    machine_.quit();
    const bool is_finished = exit_ == TestExitCode::kPassed;
    for (const Instant until = ProcessPool::now() + (is_finished ? kForCancel : Duration());
         !machine_.is_idle();) {
      if (ProcessPool::now() >= until) {
        machine_.signal(SIGKILL);
      }
      machine_.turn(ProcessPool::now() + kGather);
    }
  }

  runner::RemoteRunTracker& tracker_;
  const FleetOptions& options_;
  const client::Options client_;
  const std::string key_;
  const SharedFolderProbe marker_;
  const Instant began_;
  ProgressDisplay display_;
  // Declared before the members that start threads, so that those threads inherit its signal mask.
  runner::SignalDescriptors signals_;
  const runner::Descriptor wake_;
  std::optional<PytestController> controller_;
  std::unique_ptr<PytestLister> lister_;
  ProcessPool machine_;
  TaskClient calls_;
  NewRun run_;
  std::map<std::string, Duration> times_;
  // The submitted pytest tasks, kept in case their tests must be repeated.
  std::vector<FleetTask> files_of_pytest_;
  FileSender files_{key_, [this] { return list_files(); }};
  std::unique_ptr<RunProgressPoller> follower_;
  uint64_t next_position_ = 1;
  bool may_exist_ = false;  // the run may exist in the cluster
  uint32_t cpu_max_ = 1;
  Instant submitted_at_;
  Instant deadline_ =
      options_.test.deadline == Duration() ? Instant::never() : began_ + options_.test.deadline;
  Instant give_up_at_ = Instant::never();
  TestExitCode exit_ = TestExitCode::kPassed;
  bool has_files_ = false;
  bool has_submitted_all_ = false;
  bool has_ended_ = false;
};

}  // namespace

FleetRunResult drive_fleet(runner::RemoteRunTracker& tracker, Terminal& terminal,
                           const FleetOptions& options) {
  return FleetDriver(tracker, terminal, options).go();
}

}  // namespace quorate::worker
