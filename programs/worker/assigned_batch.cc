// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/assigned_batch.h"

#include <algorithm>
#include <map>
#include <utility>

#include "base/format.h"
#include "programs/runner/plan/run_verdict.h"
#include "programs/runner/plan/verdict.h"
#include "programs/worker/result_text.h"
#include "programs/worker/test_environment.h"

namespace quorate::worker {

using runner::AttemptReport;
using runner::Outcome;
using runner::TestResultRecord;
using runner::TestSpec;

AssignedBatch::AssignedBatch(const RunPayload& run_payload, std::vector<Lease> leases,
                             const std::vector<std::string>& environment)
    : run_payload_(run_payload),
      environment_(environment),
      batch_id_(runner::batch_id_of(leases.front().attempt)) {
  for (Lease& lease : leases) {
    Task& task = tasks_.emplace_back();
    Result<TaskPayload> payload = parse_task_payload(lease.payload);
    if (!payload.ok()) {
      task.error = payload.status().message();
    } else if (!payload->pytest_file.empty() && run_payload_.pytest_command.empty()) {
      task.error =
          "this task runs a pytest file, so the run's shared settings must have a \"pytest\" field "
          "with the command that starts pytest";
    } else {
      task.payload = std::move(*payload);
    }
    task.lease = std::move(lease);
  }
  if (is_single_command()) {
    command_.emplace();
    command_->id = 1;
    command_->command = command_of(tasks_.front());
    command_->names = {tasks_.front().payload.case_name};
    return;
  }
  local_run_ = std::make_unique<runner::LocalRun>(run_options(), runner::ResourcePool());
  add_all_tasks();
  const Status status = local_run_->begin();
  if (!status.ok()) {  // the tests of a group have a dependency cycle
    fail_all(status.message());
  }
}

bool AssignedBatch::is_single_command() const {
  const TaskPayload& payload = tasks_.front().payload;
  return tasks_.size() == 1 && !payload.command.argv.empty() && payload.pytest_file.empty() &&
         !payload.has_many_results() && payload.retries == 0;
}

std::optional<runner::TestProcessSpec> AssignedBatch::next_process() {
  is_running_ = is_running_ || command_.has_value();
  std::optional<runner::TestProcessSpec> process =
      local_run_ ? local_run_->next_process() : std::exchange(command_, {});
  if (process) {
    process->separates_stderr = separates_stderr();
  }
  return process;
}

// Handles an event of a job that is a single command. As in LocalRun::on_command_exit(), the
// command passes only if a kResult event says so; a process that ends without one counts as a
// failure.
void AssignedBatch::handle_command(const runner::ProcessEvent& event) {
  if (event.type == runner::ProcessEvent::Type::kResult && !report_) {
    report_ = event.report;
  }
  if (event.type != runner::ProcessEvent::Type::kProcessExited) {
    return;
  }
  is_running_ = false;
  if (!report_) {  // the process could not be started
    report_ = crash_report(event.report, event.process_exit, Duration());
  }
  if (is_failure(report_->outcome)) {
    extract_failure_details(*report_);
  } else if (run_payload_.drops_output_of_successes) {
    report_->output.clear();
  }
}

void AssignedBatch::handle(const runner::ProcessEvent& event) {
  if (!local_run_) {
    handle_command(event);
    return;
  }
  const bool is_error =
      event.type == runner::ProcessEvent::Type::kResult && is_failure(event.report.outcome);
  // The client has imported some test files to list their tests. If this worker cannot import one,
  // the problem is this machine (it may lack a package) and not the test. Record the error in
  // machine_error_ instead of failing the test.
  const bool is_in_collected_file = std::ranges::any_of(tasks_, [&](const Task& task) {
    return task.payload.was_collected && task.payload.pytest_file == event.name;
  });
  if (!machine_error_ && (event.is_machine_error || (is_error && is_in_collected_file))) {
    machine_error_ = event.report;
    if (is_error) {
      machine_error_->message = str_format("{}: {}", event.name, event.report.message);
    } else if (!run_payload_.pytest_command.empty() && machine_error_->message.empty()) {
      machine_error_->message =
          "pytest cannot start: it ended with " + describe(event.process_exit);
    } else if (!event.process_exit.could_not_start) {
      machine_error_->message =
          "the tool cannot start: it ended with " + describe(event.process_exit);
    }
    local_run_->interrupt();
  }
  local_run_->handle(event);
}

std::vector<uint32_t> AssignedBatch::drain_released_processes() {
  if (!local_run_) {
    return {};
  }
  return local_run_->drain_released_processes();
}

void AssignedBatch::interrupt() {
  if (local_run_) {
    local_run_->interrupt();
  } else {
    command_.reset();
  }
}

std::vector<std::string> AssignedBatch::abandon_unfinished() {
  std::vector<std::string> attempts;
  for (Task& task : tasks_) {
    if (!std::exchange(task.is_reported, true)) {
      attempts.push_back(task.lease.attempt);
    }
  }
  return attempts;
}

void AssignedBatch::fail_all(const std::string& reason) {
  for (Task& task : tasks_) {
    if (task.error.empty()) {
      task.error = reason;
    }
  }
  if (local_run_) {
    local_run_->stop();
  } else {
    command_.reset();
  }
}

runner::RunOptions AssignedBatch::run_options() const {
  runner::RunOptions options;
  options.keeps_output = !run_payload_.drops_output_of_successes;
  const Task& first = tasks_.front();
  options.slots = std::max(1U, first.payload.slots);
  options.family_splitting = runner::FamilySplitting::kSingleProcess;
  options.retries = first.payload.retries;
  options.pytest_command.argv = run_payload_.pytest_command;
  options.pytest_command.time_limit =
      std::max(first.lease.time_limit, run_payload_.pytest_time_limit);
  options.pytest_command = with_run_settings(std::move(options.pytest_command));
  return options;
}

// Adds the environment and working directory that all tasks of the run share.
runner::LaunchSpec AssignedBatch::with_run_settings(runner::LaunchSpec command) const {
  std::vector<std::string> variables = run_payload_.environment;
  variables.append_range(environment_);
  variables.append_range(command.environment);
  // pytest must see only the variables that were set for the run, so unset the worker's own. A
  // variable that only this worker has could make pytest skip tests that fail on the client.
  const bool is_pytest = !run_payload_.pytest_command.empty() || command.adapter == "pytest";
  for (const std::string& variable : environment_to_send(is_pytest ? "all" : "none")) {
    const std::string name = variable.substr(0, variable.find('=') + 1);
    const bool is_kept =
        run_payload_.uses_worker_home && is_worker_variable(name.substr(0, name.size() - 1));
    if (!is_kept && std::ranges::none_of(
                        variables, [&name](const auto& line) { return line.starts_with(name); })) {
      command.environment_modifications.push_back(name + "unset:");
    }
  }
  command.environment = std::move(variables);
  if (!command.folder.starts_with("/")) {
    command.folder = run_payload_.folder + (command.folder.empty() ? "" : "/" + command.folder);
  }
  return command;
}

runner::LaunchSpec AssignedBatch::command_of(const Task& task) const {
  runner::LaunchSpec command = task.payload.command;
  // An ordinary command gets the task's time limit. A test tool with an adapter, such as `go test`,
  // keeps the limit from the task's payload, which applies to each retry separately.
  if (command.adapter.empty()) {
    command.time_limit = task.lease.time_limit;
  }
  if (command.argv.empty()) {
    return command;
  }
  return with_run_settings(std::move(command));
}

void AssignedBatch::add_all_tasks() {
  std::map<std::string, runner::FileShard> files;
  for (Task& task : tasks_) {
    if (!task.error.empty()) {
      continue;
    }
    if (!task.payload.pytest_file.empty()) {
      runner::FileShard& file = files[task.payload.pytest_file];
      file.file = task.payload.pytest_file;
      file.test_count = 1;
      if (!task.payload.pytest_test_name.empty()) {
        file.names.push_back(task.payload.pytest_test_name);
      }
    } else if (!task.payload.grouped_tests.empty()) {
      add_group(task);
    } else {
      add_test(task);
    }
  }
  for (auto& [name, file] : files) {
    local_run_->add_file(std::move(file));
  }
}

void AssignedBatch::add_test(Task& task) {
  const TaskPayload& payload = task.payload;
  TestSpec test;
  test.name = task.lease.name;
  test.command = command_of(task);
  test.case_name = payload.case_name;
  if (!payload.gtest_program.argv.empty()) {
    const auto known_program =
        std::find(gtest_programs_.begin(), gtest_programs_.end(), payload.gtest_program);
    test.family = std::to_string(known_program - gtest_programs_.begin());
    if (known_program == gtest_programs_.end()) {
      gtest_programs_.push_back(payload.gtest_program);
      runner::LaunchSpec program = with_run_settings(payload.gtest_program);
      program.time_limit = task.lease.time_limit;
      local_run_->add_program(test.family, std::move(program));
    }
  }
  task.record = static_cast<runner::RecordId>(local_run_->ledger().records().size());
  local_run_->add_test(std::move(test));
}

void AssignedBatch::add_group(const Task& task) {
  for (TestSpec test : task.payload.grouped_tests) {
    test.command = with_run_settings(std::move(test.command));
    local_run_->add_test(std::move(test));
  }
}

bool AssignedBatch::cancel_attempt(const std::string& attempt) {
  // Ignore the cancellation if the result of the attempt has already been reported.
  bool has_changed = false;
  for (Task& task : tasks_) {
    if (!task.is_reported && task.lease.attempt == attempt) {
      task.is_reported = task.is_cancelled = has_changed = true;
    }
  }
  return has_changed &&
         std::ranges::all_of(tasks_, [](const Task& task) { return task.is_reported; });
}

std::vector<std::string> AssignedBatch::cancelled_attempts() const {
  std::vector<std::string> attempts;
  for (const Task& task : tasks_) {
    if (task.is_cancelled) {
      attempts.push_back(task.lease.attempt);
    }
  }
  return attempts;
}

bool AssignedBatch::separates_stderr() const { return tasks_.front().payload.separates_stderr; }

const std::vector<runner::RequirementGroup>& AssignedBatch::resources() const {
  return tasks_.front().payload.resources;
}

std::vector<TaskResult> AssignedBatch::drain_results(Instant now, uint64_t output_size) {
  if (started_at_ == Instant()) {
    started_at_ = now;
  }
  std::vector<TaskResult> results;
  for (Task& task : tasks_) {
    std::optional<TaskResult> result = task.is_reported ? std::nullopt : result_of(task, now);
    if (result) {
      task.is_reported = true;
      result->output_size = output_size;
      results.push_back(std::move(*result));
    }
  }
  return results;
}

const TestResultRecord* AssignedBatch::record_of(const Task& task) const {
  const std::vector<TestResultRecord>& records = local_run_->ledger().records();
  if (task.record) {
    return &records[*task.record];
  }
  const auto found = std::ranges::find_if(records, [&task](const TestResultRecord& record) {
    return record.name == task.payload.pytest_test_name;
  });
  if (found == records.end()) {
    return nullptr;
  }
  return &*found;
}

std::optional<TaskResult> AssignedBatch::result_of(const Task& task, Instant now) const {
  if (!task.error.empty()) {
    return single_result(task, runner::failure_report(task.error));
  }
  if (!local_run_) {
    if (!is_finished()) {
      return std::nullopt;
    }
    return single_result(
        task, report_ ? *report_ : runner::failure_report("the command was not started"));
  }
  if (task.payload.has_many_results()) {
    if (!is_finished()) {
      return std::nullopt;
    }
    return combined_result(task, now);
  }
  const TestResultRecord* const record = record_of(task);
  if (record != nullptr && record->is_done) {
    return single_result(task, record->report());
  }
  if (!is_finished()) {
    return std::nullopt;
  }
  // The test has no result. If pytest could not start or import the file, report that error.
  AttemptReport report = runner::failure_report("pytest did not find this test on the worker");
  for (const TestResultRecord& other : local_run_->ledger().records()) {
    if (other.name == task.payload.pytest_file && other.has_failed()) {
      report.message += ": " + other.report().message;
      report.output = other.report().output;
    }
  }
  return single_result(task, report);
}

TaskResult AssignedBatch::single_result(const Task& task, const AttemptReport& report) const {
  TaskResult result;
  result.attempt = task.lease.attempt;
  result.outcome = report.outcome;
  result.duration = report.duration;
  result.exit_code = report.exit_code;
  result.message = format_message(report);
  result.output = pack(report.output);
  return result;
}

// Builds the result of a task with several tests. It passes only if all of them pass; the
// individual records are encoded in the output.
TaskResult AssignedBatch::combined_result(const Task& task, Instant now) const {
  std::vector<TestResultRecord> records = local_run_->ledger().records();
  size_t failed = 0;
  AttemptReport report;
  for (TestResultRecord& record : records) {
    if (record.has_failed() && ++failed == 1) {
      report = record.report();
      report.message = str_format("{}: {}", record.name, report.message);
    }
    for (runner::Attempt& attempt : record.attempts) {
      // Clocks differ between machines, so start times are sent relative to the start of the job.
      attempt.started_at = Instant() + std::max(Duration(), attempt.started_at - started_at_);
    }
  }
  if (failed > 1) {
    report.message = str_format("{} of {} tests failed; the first one is {}", failed,
                                records.size(), report.message);
  }
  // One invocation of a tool such as `go test` (a "suite") passes even if it finds no tests. The
  // client checks separately that the run as a whole has at least one test.
  const runner::RunVerdict run_verdict = runner::compute_run_verdict(*local_run_);
  const bool has_passed = run_verdict == runner::RunVerdict::kPassed ||
                          (run_verdict == runner::RunVerdict::kEmpty && local_run_->has_suites());
  if (!has_passed && failed == 0) {
    report.message = "the worker did not find all of this task's tests";
  }
  report.outcome = has_passed ? Outcome::kPassed : Outcome::kFailed;
  report.duration = now - started_at_;
  TaskResult result = single_result(task, report);
  result.output = pack_records(std::move(records), &result.full_records);
  return result;
}

}  // namespace quorate::worker
