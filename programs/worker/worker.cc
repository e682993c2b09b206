// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/worker.h"

#include <sys/eventfd.h>
#include <sys/prctl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <utility>

#include "base/format.h"
#include "base/status.h"
#include "base/text.h"
#include "programs/runner/adapter/adapter.h"
#include "programs/runner/child.h"
#include "programs/runner/plan/run_verdict.h"
#include "programs/runner/plan/test.h"
#include "programs/runner/process_pool.h"
#include "programs/runner/pytest_monitor.h"
#include "programs/system/descriptor.h"
#include "programs/system/stop_signal.h"
#include "programs/system/subprocess.h"
#include "programs/worker/assigned_batch.h"
#include "programs/worker/inputs.h"
#include "programs/worker/link.h"
#include "programs/worker/output_server.h"
#include "programs/worker/payload.h"
#include "programs/worker/test_environment.h"

namespace quorate::worker {

namespace {

// Starts a small process that kills everything a worker has started if the worker itself is killed.
//
// The kernel kills the direct children of a dead worker, but not their descendants. The guard waits
// until the returned descriptor is closed, and then kills all processes that have inherited
// `env_marker` ("NAME=value"). REQUIRES: this process has no other thread.
Result<system::Descriptor> start_orphan_killer(const std::string& env_marker) {
  Result<system::Pipe> liveness_pipe = system::make_pipe();
  RETURN_IF_ERROR(liveness_pipe);
  const auto orphan_killer_main = [&env_marker] {
    // In a session of its own, the guard receives no signal for the worker's process group.
    setsid();
    prctl(PR_SET_NAME, "quorate-guard");
    char byte = 0;
    while (read(system::kChannelFd, &byte, 1) < 0 && errno == EINTR) {
    }
    runner::kill_all_with_marker(env_marker);
    return 0;
  };
  // The guard must not keep the worker's output pipes open, or its file locks held.
  Result<system::Subprocess> process = system::Subprocess::fork(
      orphan_killer_main, {.input = system::kDevNull,
                           .output = system::kDevNull,
                           .error_output = system::kDevNull,
                           .channel_fd = liveness_pipe->read.get(),
                           .parent_death_signal = 0,
                           .ignored_signals = {SIGINT, SIGTERM, SIGHUP, SIGPIPE}});
  RETURN_IF_ERROR(process);
  process->release();
  return std::move(liveness_pipe->write);
}

constexpr Duration kSetupTimeout = Duration::seconds(3'600);

// Returns the process that runs a project's setup command on the uploaded files of a run.
runner::LaunchSpec setup_command(const RunPayload& run_payload,
                                 const UploadedInputs::LookupResult& files) {
  const SetupCommand& setup = run_payload.setup;
  runner::LaunchSpec command;
  command.argv = runner::concat(files.command_prefix, {setup.folder, "sh", "-c", setup.command});
  command.folder = to_host_path(files.mounts, setup.folder);
  command.environment = run_payload.environment;
  command.time_limit = kSetupTimeout;
  return command;
}

namespace fs = std::filesystem;
using runner::ProcessEvent;
using runner::ProcessPool;
using runner::TeardownScope;
using runner::TestProcessSpec;

// Time between SIGINT and SIGKILL for the processes of a cancelled task.
constexpr Duration kKillGracePeriod = Duration::seconds(3);
// An idle pytest process exits after this time. Until then it keeps its session fixtures.
constexpr Duration kPytestIdleMax = Duration::seconds(10);
// The teardown of a session may take any time while its client waits. The process is killed once
// the client has been silent for this long.
constexpr Duration kPytestExitTimeout = Duration::seconds(25);
constexpr Duration kPollIntervalMax = Duration::seconds(1);
// If a client sends nothing for this long while tasks wait for its files, the worker returns those
// tasks to the cluster.
constexpr Duration kUploadIdleTimeout = Duration::seconds(60);
constexpr Duration kFilePollInterval = Duration::millis(50);
// The prefix of the run ID that is passed to pytest processes: run 3 has the ID "quorate-3".
constexpr std::string_view kPytestRunIdPrefix = "quorate-";
constexpr std::string_view kEnvMarkerPrefix = "QUORATE_WORKER_MARK=";

// Tasks that are waiting for the client's files or for the setup command.
struct WaitingBatch {
  RunPayload run_payload;
  std::vector<Lease> leases;
};

struct ActiveBatch {
  std::unique_ptr<AssignedBatch> batch;
  // The files that the client has uploaded. `files.argv` is the command prefix that enters their
  // mount namespace. The prefix is empty if the worker shares the client's filesystem.
  UploadedInputs::LookupResult files;
  std::vector<runner::GroupAllocation> resources;
  std::vector<std::string> attempts_with_locks;
  Instant kill_at = Instant::never();
};

// A setup command for which tasks are waiting.
struct ActiveSetup {
  uint32_t process_id = 0;
  uint32_t slot = 0;
  std::optional<runner::AttemptReport> report = {};  // set when the command has ended
};

// Records which job a process belongs to. `batch_id` identifies the job. Each job numbers its own
// processes, so `local_id` differs from the process's worker-wide ID.
struct ProcessOwner {
  std::string batch_id;
  uint32_t local_id = 0;
  uint32_t slot = 0;
  // False once the process has exited. Do not signal `slot` then: another process may be using it.
  bool is_running = true;
};

// The state of one pytest process. It stays alive between jobs of the same test run, so that
// imports and session fixtures are not repeated.
struct PytestSlot {
  std::string run;
  bool is_busy = false;
  bool is_ending = false;
  Instant idle_since;
  std::optional<uint64_t> number = {};  // see runner::PytestOptions
};

// The task outputs, uploaded files and pytest sessions. Both Worker and OutputServer use them.
struct WorkerStores {
  OutputStore& outputs;
  UploadedInputs& inputs;
  PytestSessions& sessions;
};

class Worker {
 public:
  Worker(const WorkerOptions& options, const system::StopSignal& signals,
         const WorkerStores& stores, AttemptJournal journal, const std::string& env_marker)
      : options_(options),
        outputs_(stores.outputs),
        inputs_(stores.inputs),
        sessions_(stores.sessions),
        signals_(signals),
        resources_(options.resources),
        wake_fd_(eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)),
        pool_(pool_options(env_marker), [this](const ProcessEvent& event) { handle_event(event); }),
        link_(options.client, options.offer, std::move(journal), wake_fd_.get(), options.log) {}

  Status run() {
    const Status started = link_.start();
    if (!started.ok() && system::StopSignal::is_pending()) {
      options_.log("stopping");
      return Status::success();
    }
    RETURN_IF_ERROR(started);
    while (!is_draining_ || !link_.is_drained() || !pytest_slots_.empty()) {
      pool_.run_once(next_wakeup());
      handle_updates();
      start_waiting_batches();
      end_tasks_with_expiring_locks();
      for (auto& [batch, active] : batches_) {
        advance_batch(active);
      }
      pool_.tear_down_fixtures(TeardownScope::kExceptSession);
      finish_batches();
      end_idle_pytest();
      handle_signals();
      RETURN_IF_ERROR(link_.failure());
    }
    link_.leave();
    return Status::success();
  }

  ~Worker() { sessions_.close(); }
  Worker(const Worker&) = delete;
  Worker& operator=(const Worker&) = delete;

 private:
  [[nodiscard]] runner::ProcessPoolOptions pool_options(const std::string& env_marker) {
    runner::ProcessPoolOptions pool_options;
    pool_options.environment = system::inherited_environment();
    for (const char* const secret : {"QUORATE_TOKEN", "QUORATE_USER", "QUORATE_PASSWORD"}) {
      pool_options.environment.erase(secret);  // tasks must not get the worker's credentials
    }
    // Only the client's environment may configure pytest, not the worker's.
    for (const char* const name : {"ADDOPTS", "PLUGINS", "DISABLE_PLUGIN_AUTOLOAD"}) {
      pool_options.environment.erase(std::string("PYTEST_") + name);
    }
    pool_options.environment[env_marker.substr(0, env_marker.find('='))] =
        env_marker.substr(env_marker.find('=') + 1);
    pool_options.folder = options_.folder;
    pool_options.signals = &signals_;
    pool_options.pytest.folder = options_.folder;
    pool_options.pytest.workers = static_cast<uint32_t>(options_.offer.cpu);
    // Kill daemons that tasks leave behind; they would accumulate on a long-running worker.
    pool_options.kills_daemons = true;
    pool_options.wake_fd = wake_fd_.get();
    pool_options.on_output = [this](uint32_t process, runner::StdStreamKind stream,
                                    std::string_view bytes) {
      const auto found = processes_.find(process);
      if (found != processes_.end()) {
        outputs_.write(found->second.batch_id, stream, bytes);
      }
    };
    return pool_options;
  }

  [[nodiscard]] Instant next_wakeup() const {
    Instant next =
        ProcessPool::now() + (waiting_batches_.empty() ? kPollIntervalMax : kFilePollInterval);
    for (const auto& [batch, active] : batches_) {
      next = std::min(next, active.kill_at);
      if (!active.attempts_with_locks.empty()) {
        next = std::min(next, locks_valid_until_);
      }
    }
    return next;
  }

  // ---- jobs -------------------------------------------------------------------------------------

  void handle_updates() {
    uint64_t count = 0;
    (void)!read(wake_fd_.get(), &count, sizeof(count));
    AssignmentUpdates updates = link_.drain_updates();
    locks_valid_until_ = ProcessPool::now() + updates.locks_valid_for;
    for (LeasedTasks& leased : updates.leased) {
      std::map<std::string, std::vector<Lease>> batches;
      for (Lease& lease : leased.leases) {
        batches[runner::batch_id_of(lease.attempt)].push_back(std::move(lease));
      }
      for (auto& [batch, leases] : batches) {
        start_batch(leased.run_payloads[batch.substr(0, batch.find('-'))], std::move(leases));
      }
    }
    for (const std::string& attempt : updates.cancelled) {
      cancel_attempt(attempt);
    }
  }

  void start_batch(const std::string& run_payload_json, std::vector<Lease> leases) {
    const Result<RunPayload> run_payload = parse_run_payload(run_payload_json);
    std::error_code error;
    if (!run_payload.ok()) {
      fail_leases(leases, run_payload.status().message());
    } else if (run_payload->shared_folder_marker.empty() ||
               fs::exists(run_payload->shared_folder_marker, error)) {
      // The client creates a marker file. If this worker sees it, both share a filesystem, and no
      // upload is needed. The same is assumed if the client created no marker.
      start_batch(*run_payload, std::move(leases), {});
    } else {
      waiting_batches_.push_back({*run_payload, std::move(leases)});
    }
  }

  void fail_leases(const std::vector<Lease>& leases, const std::string& reason) {
    link_.reject_attempts(attempts_of(leases), reason);
  }

  [[nodiscard]] static std::vector<std::string> attempts_of(const std::vector<Lease>& leases) {
    std::vector<std::string> attempts;
    for (const Lease& lease : leases) {
      attempts.push_back(lease.attempt);
    }
    return attempts;
  }

  void start_waiting_batches() {
    std::vector<WaitingBatch> still_waiting;
    for (WaitingBatch& each : std::exchange(waiting_batches_, {})) {
      const std::string run = run_number_of(each.leases.front().attempt);
      UploadedInputs::LookupResult files = inputs_.find(run, each.run_payload.secret_key);
      const bool is_ready = files.state == UploadedInputs::State::kReady;
      if (is_ready && (files.is_set_up || each.run_payload.setup.command.empty())) {
        start_batch(each.run_payload, std::move(each.leases), std::move(files));
      } else if (is_ready) {
        if (const std::optional<runner::AttemptReport> failure =
                run_setup(run, each.run_payload, files)) {
          withdraw_from_run(each.run_payload, attempts_of(each.leases), *failure);
        } else {
          still_waiting.push_back(std::move(each));
        }
      } else if (files.state == UploadedInputs::State::kFailed) {
        fail_leases(each.leases, files.error);
      } else if (files.idle_time > kUploadIdleTimeout) {
        fail_leases(each.leases, "timed out waiting for the client to send the files of " +
                                     each.run_payload.folder);
      } else {
        still_waiting.push_back(std::move(each));
      }
    }
    waiting_batches_ = std::move(still_waiting);
    discard_unused_setups();
  }

  // Starts the run's setup command on the first call. Returns a report only if the command failed.
  std::optional<runner::AttemptReport> run_setup(const std::string& run,
                                                 const RunPayload& run_payload,
                                                 const UploadedInputs::LookupResult& files) {
    const auto [setup, is_new] =
        setups_.try_emplace(run, ActiveSetup{last_process_id_ + 1, find_free_slot()});
    if (is_new) {
      TestProcessSpec process;
      process.id = ++last_process_id_;
      process.slot = setup->second.slot;
      process.names = {"set-up"};
      process.command = setup_command(run_payload, files);
      pool_.start(process);
    }
    std::optional<runner::AttemptReport> report = setup->second.report;
    if (report && is_failure(report->outcome)) {
      report->message =
          str_format("the set-up '{}' has failed: {}", run_payload.setup.command, report->message);
      return report;
    }
    if (report) {
      inputs_.confirm_setup(run);
    }
    return std::nullopt;
  }

  // Discards each setup command that no task is waiting for. Kills the command if it still runs.
  void discard_unused_setups() {
    std::erase_if(setups_, [this](const auto& each) {
      const auto& [run, setup] = each;
      const bool is_wanted = std::ranges::any_of(waiting_batches_, [&](const auto& job) {
        return run_number_of(job.leases.front().attempt) == each.first;
      });
      if (!is_wanted && !setup.report) {
        pool_.signal(setup.slot, SIGKILL);
      }
      return !is_wanted;
    });
  }

  // Withdraws this worker from a test run that it cannot execute. The cluster then gives `attempts`
  // and the run's later tasks to other workers. `machine_error` describes the error. This worker
  // stores `machine_error.output` for the client to fetch.
  void withdraw_from_run(const RunPayload& run_payload, const std::vector<std::string>& attempts,
                         const runner::AttemptReport& machine_error) {
    if (!attempts.empty()) {
      const std::string run = run_number_of(attempts.front());
      sessions_.begin(run, run_payload.secret_key, wake_fd_.get());
      sessions_.store_text(run, std::string(kMachineErrorTextName), machine_error.output);
      link_.reject_attempts(attempts, machine_error.message);
    }
  }

  void start_batch(const RunPayload& run_payload, std::vector<Lease> leases,
                   UploadedInputs::LookupResult files) {
    link_.record_started(attempts_of(leases));
    ActiveBatch active;
    active.files = std::move(files);
    for (const Lease& lease : leases) {
      if (lease.has_locks) {
        active.attempts_with_locks.push_back(lease.attempt);
      }
    }
    std::vector<std::string> variables = {"QUORATE_WORKER=" + options_.offer.name};
    if (active.files.is_set_up) {  // our pytest plugin accepts the packages below this directory
      variables.push_back("QUORATE_SET_UP=" + active.files.mounts.front().path);
    }
    active.batch = std::make_unique<AssignedBatch>(run_payload, std::move(leases), variables);
    outputs_.open(active.batch->batch_id(), run_payload.secret_key,
                  active.batch->separates_stderr());
    const std::string batch = active.batch->batch_id();
    batches_.insert_or_assign(batch, std::move(active));
  }

  void advance_batch(ActiveBatch& active) {
    AssignedBatch& job = *active.batch;
    if (job.machine_error()) {
      withdraw_from_run(job.run_payload(), job.abandon_unfinished(), *job.machine_error());
    }
    if (!job.resources().empty() && active.resources.empty() && !job.is_finished()) {
      if (!resources_.can_ever_satisfy(job.resources())) {
        job.fail_all("this worker does not have enough resources for RESOURCE_GROUPS");
      }
      auto allocations = resources_.allocate(job.resources());
      if (!allocations && !job.is_finished()) {
        return;  // other jobs hold the resources; a later call tries again
      }
      active.resources = allocations.value_or(std::vector<runner::GroupAllocation>());
    }
    while (std::optional<TestProcessSpec> process = job.next_process()) {
      if (!active.resources.empty()) {
        const std::vector<std::string> lines = runner::resource_environment(active.resources);
        process->command.environment.append_range(lines);
      }
      if (!active.files.command_prefix.empty()) {
        wrap_in_namespace(active.files.command_prefix, process->command);
        process->host_folder = to_host_path(active.files.mounts, process->folder);
      }
      start(job, std::move(*process));
    }
    for (const uint32_t local_id : job.drain_released_processes()) {
      kill_descendants_of(job.batch_id(), local_id);
    }
    std::vector<TaskResult> results =
        job.drain_results(ProcessPool::now(), outputs_.size(job.batch_id()));
    for (TaskResult& result : results) {
      if (!result.full_records.empty()) {
        sessions_.begin(job.run_number(), job.run_payload().secret_key, wake_fd_.get());
        sessions_.store_text(job.run_number(), result.attempt,
                             std::exchange(result.full_records, {}));
      }
    }
    if (!results.empty()) {
      link_.report(std::move(results));
    }
  }

  // Wraps the command so that it runs in the mount namespace that contains the client's files.
  // Clears `command.folder` and `command.required_files`, because the process launcher
  // (ProcessPool) would look for those paths outside the namespace, where they do not exist.
  static void wrap_in_namespace(const std::vector<std::string>& nsenter_prefix,
                                runner::LaunchSpec& command) {
    std::vector<std::string> words = nsenter_prefix;
    words.push_back(std::exchange(command.folder, ""));
    words.append_range(command.argv);
    command.argv = std::move(words);
    command.required_files.clear();
  }

  void start(const AssignedBatch& job, TestProcessSpec process) {
    const uint32_t local_id = std::exchange(process.id, ++last_process_id_);
    const bool is_pytest = process.kind == runner::ProcessKind::kPytest;
    if (is_pytest) {
      process.slot = acquire_pytest_slot(job.run_number());
    } else {
      process.slot = find_free_slot();
    }
    process.command.environment.push_back(str_format("QUORATE_SLOT={}", process.slot));
    if (is_pytest && !pool_.has_process(process.slot)) {
      sessions_.begin(job.run_number(), job.run_payload().secret_key, wake_fd_.get());
      runner::PytestOptions pytest;
      pytest.workers = static_cast<uint32_t>(options_.offer.cpu);
      pytest.run_id = std::string(kPytestRunIdPrefix) + job.run_number();
      pytest.folder = options_.folder;
      pytest.imports_all_files = job.run_payload().pytest_imports_all_files;
      number_pytest(job, pytest);
      pytest_slots_[process.slot].number = pytest.number;
      pool_.start_pytest(process.slot, process.command, pytest);
    }
    processes_[process.id] = {job.batch_id(), local_id, process.slot, true};
    pool_.start(process);
  }

  // Gives a new pytest process a number that no other process of the run has, on any worker. If the
  // client has reserved no free number for this worker, it is derived from the token of the lease.
  void number_pytest(const AssignedBatch& job, runner::PytestOptions& pytest) const {
    const std::vector<PytestNumbers>& reserved = job.run_payload().pytest_numbers;
    if (reserved.empty()) {  // a client of 0.4.0
      return;
    }
    pytest.workers = reserved.back().first + reserved.back().count;
    const auto own = std::ranges::find(reserved, options_.offer.name, &PytestNumbers::worker);
    for (uint32_t at = 0; own != reserved.end() && at < own->count; ++at) {
      const auto has_number = [&](const auto& each) {
        return each.second.run == job.run_number() && each.second.number == own->first + at &&
               pool_.has_process(each.first);
      };
      if (std::ranges::none_of(pytest_slots_, has_number)) {
        pytest.number = own->first + at;
        return;
      }
    }
    uint64_t token = 0;
    (void)parse_whole_number(split(job.batch_id(), '-').back(), token);
    pytest.number = pytest.workers + token;
  }

  // Returns the lowest slot number that no running process of this worker has. A test receives the
  // number in QUORATE_SLOT and can use it to pick a port that no concurrent test uses.
  [[nodiscard]] uint32_t find_free_slot() const {
    uint32_t slot = 0;
    while (pool_.has_process(slot) || pytest_slots_.contains(slot)) {
      ++slot;
    }
    return slot;
  }

  [[nodiscard]] uint32_t acquire_pytest_slot(const std::string& run) {
    for (auto& [slot, pytest] : pytest_slots_) {
      if (!pytest.is_busy && !pytest.is_ending && pytest.run == run && pool_.has_process(slot)) {
        pytest.is_busy = true;
        return slot;
      }
    }
    const uint32_t slot = find_free_slot();
    pytest_slots_[slot] = {run, true, false, {}};
    return slot;
  }

  void handle_event(ProcessEvent event) {
    // Store the report of a setup command that has ended. Only the first such report counts.
    for (auto& [run, setup] : setups_) {
      const bool is_end = event.type == ProcessEvent::Type::kResult ||
                          event.type == ProcessEvent::Type::kProcessExited;
      if (setup.process_id == event.process_id && is_end && !setup.report) {
        setup.report = event.report;
      }
    }
    const auto found = processes_.find(event.process_id);
    const auto job =
        found == processes_.end() ? batches_.end() : batches_.find(found->second.batch_id);
    // An event without a job may come from a pytest process that is tearing down its session.
    if (job == batches_.end()) {
      if (event.report.group.starts_with(kPytestRunIdPrefix)) {
        handle_session_event(event.report.group.substr(kPytestRunIdPrefix.size()), event);
      }
      return;
    }
    const uint32_t slot = found->second.slot;
    event.process_id = found->second.local_id;
    const bool has_ended = event.type == ProcessEvent::Type::kProcessExited ||
                           event.type == ProcessEvent::Type::kFileComplete ||
                           event.type == ProcessEvent::Type::kFileNotStarted;
    found->second.is_running = !has_ended;
    if (has_ended && pytest_slots_.contains(slot)) {
      pytest_slots_[slot].is_busy = false;
      pytest_slots_[slot].idle_since = event.at;
    }
    job->second.batch->handle(event);
  }

  void handle_session_event(const std::string& run, const ProcessEvent& event) {
    if (event.type == ProcessEvent::Type::kSessionLog) {
      sessions_.add_log(run, event.name);
      return;
    }
    const std::optional<runner::AttemptReport> failure =
        event.type == ProcessEvent::Type::kResult ? event.report
                                                  : runner::session_failure_report(event);
    if (failure) {
      sessions_.add_error(run, str_format("{} (on {})\n{}", failure->message, options_.offer.name,
                                          failure->output));
    }
  }

  void kill_descendants_of(const std::string& batch, uint32_t local_id) {
    for (const auto& [id, process] : processes_) {
      if (process.batch_id == batch && process.local_id == local_id) {
        pool_.kill_descendants(id);
      }
    }
  }

  void finish_batches() {
    for (auto at = batches_.begin(); at != batches_.end();) {
      if (!at->second.batch->is_finished()) {
        ++at;
        continue;
      }
      outputs_.close(at->first);
      resources_.release(at->second.resources);
      std::erase_if(processes_, [&](const auto& each) {
        if (each.second.batch_id == at->first) {
          pool_.kill_descendants(each.first);
          return true;
        }
        return false;
      });
      link_.confirm_stop(at->second.batch->cancelled_attempts());
      at = batches_.erase(at);
    }
    std::set<std::string> busy_runs;
    for (const auto& [batch, active] : batches_) {
      busy_runs.insert(active.batch->run_number());
    }
    inputs_.remove_unused(busy_runs);
  }

  // Asks idle pytest processes to exit, and kills those for which no client waits any more.
  void end_idle_pytest() {
    const Instant now = ProcessPool::now();
    const bool is_shutting_down = is_draining_ && link_.is_drained();
    std::set<std::string> live_runs;
    for (auto at = pytest_slots_.begin(); at != pytest_slots_.end();) {
      PytestSlot& pytest = at->second;
      const bool has_exited = !pool_.has_process(at->first);
      if (!has_exited && !pytest.is_busy && !pytest.is_ending &&
          (now - pytest.idle_since > kPytestIdleMax || is_shutting_down ||
           sessions_.is_end_requested(pytest.run))) {
        pool_.quit_pytest(at->first);
        pytest.is_ending = true;
        pytest.idle_since = now;
      } else if (!has_exited && pytest.is_ending &&
                 now - std::max(pytest.idle_since, sessions_.last_request_at(pytest.run)) >
                     kPytestExitTimeout) {
        pool_.signal(at->first, SIGKILL);
      }
      if (!has_exited) {
        live_runs.insert(pytest.run);
      }
      at = has_exited ? pytest_slots_.erase(at) : std::next(at);
    }
    sessions_.finish_all_except(live_runs);
  }

  // ---- cancellation and signals -----------------------------------------------------------------

  // Handles an attempt that the cluster has cancelled. A job may contain several attempts, so its
  // processes are stopped only once all of them are finished or cancelled.
  void cancel_attempt(const std::string& attempt) {
    for (WaitingBatch& each : waiting_batches_) {
      if (std::erase_if(each.leases,
                        [&attempt](const auto& lease) { return lease.attempt == attempt; }) > 0) {
        link_.confirm_stop({attempt});
      }
    }
    std::erase_if(waiting_batches_, [](const WaitingBatch& each) { return each.leases.empty(); });
    const auto found = batches_.find(runner::batch_id_of(attempt));
    if (found == batches_.end() || !found->second.batch->cancel_attempt(attempt) ||
        found->second.kill_at != Instant::never()) {
      return;
    }
    found->second.batch->interrupt();
    found->second.kill_at = ProcessPool::now() + kKillGracePeriod;
    signal(found->first, SIGINT);
  }

  // Ends the tasks that hold locks if the worker's lease is about to expire, because the cluster
  // then gives the locks to other tasks. The attempts are reported as lost, so they run again.
  void end_tasks_with_expiring_locks() {
    if (ProcessPool::now() < locks_valid_until_) {
      return;
    }
    const Instant kill_at =
        locks_valid_until_ + ClusterLink::lock_grace_period(options_.offer.lease);
    for (auto& [batch, active] : batches_) {
      for (const std::string& attempt : std::exchange(active.attempts_with_locks, {})) {
        options_.log(
            str_format("ending {}: it holds locks, and the lease is about to expire", attempt));
        cancel_attempt(attempt);
        active.kill_at = std::min(active.kill_at, kill_at);
      }
    }
  }

  void signal(const std::string& batch, int signal_number) {
    for (const auto& [id, process] : processes_) {
      if (process.batch_id == batch && process.is_running) {
        pool_.signal(process.slot, signal_number);
      }
    }
  }

  void handle_signals() {
    const Instant now = ProcessPool::now();
    for (auto& [batch, active] : batches_) {
      if (now >= active.kill_at) {
        signal(batch, SIGKILL);
        active.kill_at = now + kKillGracePeriod;
      }
    }
    for (const int signal_number : signals_.drain()) {
      if (std::exchange(is_draining_, true)) {
        pool_.signal(SIGKILL);
        link_.leave();
        options_.log("killed the running tasks; the cluster will reassign them");
        _exit(system::kExitBySignal + signal_number);
      }
      if (batches_.empty()) {
        options_.log("stopping");
      } else {
        options_.log(str_format("finishing {} running tasks; send the signal again to kill them",
                                batches_.size()));
      }
      link_.drain();
    }
  }

  const WorkerOptions& options_;
  OutputStore& outputs_;
  UploadedInputs& inputs_;
  PytestSessions& sessions_;
  const system::StopSignal& signals_;
  runner::ResourcePool resources_;
  const system::Descriptor wake_fd_;
  std::vector<WaitingBatch> waiting_batches_;
  std::map<std::string, ActiveBatch> batches_;  // by AssignedBatch::batch_id()
  std::map<std::string, ActiveSetup> setups_;   // by run number
  std::map<uint32_t, ProcessOwner> processes_;
  std::map<uint32_t, PytestSlot> pytest_slots_;  // by slot
  uint32_t last_process_id_ = 0;
  Instant locks_valid_until_;
  bool is_draining_ = false;
  ProcessPool pool_;
  ClusterLink link_;
};

Status write_plugin(const std::string& folder) {
  const std::string path = str_format("{}/{}.py", folder, runner::kPytestPluginName);
  std::ofstream plugin(path);
  plugin << runner::kPytestPlugin;
  plugin.close();
  if (!plugin) {
    return Status(Code::kUnavailable, "cannot write " + path);
  }
  return Status();
}

}  // namespace

Status run_worker(WorkerOptions options) {
  const std::string env_marker = std::string(kEnvMarkerPrefix) + client::new_idempotency_key();
  const Result<system::Descriptor> orphan_killer = start_orphan_killer(env_marker);
  RETURN_IF_ERROR(orphan_killer);
  ensure_writable_home(options.folder + "/home");
  const system::StopSignal signals;  // must precede all threads
  RETURN_IF_ERROR(write_plugin(options.folder));
  Result<AttemptJournal> journal = AttemptJournal::open(options.folder + "/journal");
  RETURN_IF_ERROR(journal);
  OutputStore outputs(options.folder + "/output", options.output_bytes_max);
  std::string listen;
  if (options.listen_address.empty()) {
    listen = local_address_for_peer(options.client.nodes.front());
  } else {
    listen = options.listen_address;
  }
  UploadedInputs inputs(options.folder + "/files", options.output_bytes_max);
  PytestSessions sessions;
  const Result<std::unique_ptr<OutputServer>> server =
      OutputServer::start(listen, outputs, inputs, sessions);
  RETURN_IF_ERROR(server);
  options.offer.address = (*server)->address();
  Worker worker(options, signals, {outputs, inputs, sessions}, std::move(*journal), env_marker);
  return worker.run();
}

}  // namespace quorate::worker
