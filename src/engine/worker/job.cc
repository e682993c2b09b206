// SPDX-License-Identifier: Apache-2.0
#include "engine/worker/job.h"

#include <algorithm>
#include <map>
#include <utility>

#include "engine/runner/plan/conclusion.h"
#include "engine/worker/packed.h"
#include "engine/worker/texts.h"

namespace quorate::worker {

using runner::Outcome;
using runner::Record;
using runner::Report;
using runner::Test;
using tasks::TaskResult;

namespace {

// The cluster has chosen what shares a process. With a time so short, the plan does not divide it.
constexpr Duration kTogether = Duration::nanos(1);

Report failure(std::string message) {
  Report report;
  report.outcome = Outcome::kFailed;
  report.message = std::move(message);
  return report;
}

}  // namespace

Job::Job(const tasks::Shared& shared, std::vector<tasks::Lease> leases,
         const std::vector<std::string>& environment)
    : shared_(shared), environment_(environment), batch_(runner::batch_of(leases.front().attempt)) {
  for (tasks::Lease& lease : leases) {
    Part& part = parts_.emplace_back();
    Result<tasks::Payload> payload = tasks::read_payload(lease.payload);
    if (!payload.ok()) {
      part.error = payload.status().message();
    } else if (!payload->file.empty() && shared_.pytest.empty()) {
      part.error = "the run of the task has no \"pytest\": the words that start a pytest worker";
    } else {
      part.payload = std::move(*payload);
    }
    part.lease = std::move(lease);
  }
  run_ = std::make_unique<runner::Run>(run_options(), runner::Resources());
  add_all();
  const Status begun = run_->begin();
  if (!begun.ok()) {  // tests of a group depend on each other in a circle
    refuse(begun.message());
  }
}

void Job::handle(const runner::Event& event) {
  const bool is_error =
      event.type == runner::Event::Type::kResult && is_failure(event.report.outcome);
  const bool is_of_listed_file = std::any_of(parts_.begin(), parts_.end(), [&](const Part& part) {
    return part.payload.is_listed && part.payload.file == event.name;
  });
  if (!defect_ && (event.blames_machine || (is_error && is_of_listed_file))) {
    defect_ = event.report;
    if (is_error) {
      defect_->message = event.name + ": " + event.report.message;
    } else if (!shared_.pytest.empty() && defect_->message.empty()) {
      defect_->message = "pytest cannot start: it ended with " + describe(event.ending);
    } else if (!defect_->message.starts_with("cannot run")) {
      defect_->message = "the tool cannot start: it ended with " + describe(event.ending);
    }
    run_->interrupt();
  }
  run_->handle(event);
}

std::vector<std::string> Job::give_up() {
  std::vector<std::string> attempts;
  for (Part& part : parts_) {
    if (!std::exchange(part.is_reported, true)) {
      attempts.push_back(part.lease.attempt);
    }
  }
  return attempts;
}

void Job::refuse(const std::string& why) {
  for (Part& part : parts_) {
    part.error = part.error.empty() ? why : part.error;
  }
  run_->stop();
}

runner::RunOptions Job::run_options() const {
  runner::RunOptions options;
  options.keeps_output = !shared_.drops_output_of_successes;
  const Part& first = parts_.front();
  options.slots = std::max(1U, first.payload.slots);
  options.retries = first.payload.retries;
  options.pytest.words = shared_.pytest;
  options.pytest.time_limit = std::max(first.lease.time_limit, shared_.pytest_time_limit);
  options.pytest = complete(std::move(options.pytest));
  return options;
}

// Adds what the tasks of a run have in common.
runner::Command Job::complete(runner::Command command) const {
  std::vector<std::string> lines = shared_.environment;
  lines.insert(lines.end(), environment_.begin(), environment_.end());
  lines.insert(lines.end(), command.environment.begin(), command.environment.end());
  command.environment = std::move(lines);
  if (!command.folder.starts_with("/")) {
    command.folder = shared_.folder + (command.folder.empty() ? "" : "/" + command.folder);
  }
  return command;
}

void Job::add_all() {
  std::map<std::string, runner::FilePart> files;
  for (Part& part : parts_) {
    if (!part.error.empty()) {
      continue;
    }
    if (!part.payload.file.empty()) {
      runner::FilePart& file = files[part.payload.file];
      file.file = part.payload.file;
      file.tests = 1;
      if (!part.payload.test.empty()) {
        file.names.push_back(part.payload.test);
      }
    } else if (!part.payload.group.empty()) {
      add_group(part);
    } else {
      add_test(part);
    }
  }
  for (auto& [name, file] : files) {
    run_->add_file(std::move(file));
  }
}

void Job::add_test(Part& part) {
  const tasks::Payload& payload = part.payload;
  Test test;
  test.name = part.lease.name;
  test.command = payload.command;
  if (test.command.adapter.empty()) {  // the limit of a suite is that of each retry
    test.command.time_limit = part.lease.time_limit;
  }
  if (!test.command.words.empty()) {
    test.command = complete(std::move(test.command));
  }
  test.case_name = payload.case_name;
  test.item.expected = kTogether;
  if (!payload.program.words.empty()) {
    const auto known = std::find(programs_.begin(), programs_.end(), payload.program);
    test.item.family = std::to_string(known - programs_.begin());
    if (known == programs_.end()) {
      programs_.push_back(payload.program);
      runner::Command program = complete(payload.program);
      program.time_limit = part.lease.time_limit;
      run_->add_program(test.item.family, std::move(program));
    }
  }
  part.test = static_cast<runner::TestId>(run_->ledger().records().size());
  run_->add_test(std::move(test));
}

void Job::add_group(const Part& part) {
  for (Test test : part.payload.group) {
    test.command = complete(std::move(test.command));
    run_->add_test(std::move(test));
  }
}

std::optional<runner::Work> Job::take() {
  std::optional<runner::Work> work = run_->take();
  if (work) {
    work->separates_errors = separates_errors();
  }
  return work;
}

bool Job::forget(const std::string& attempt) {
  bool is_news = false;  // the cluster also names attempts whose results have just arrived there
  for (Part& part : parts_) {
    if (!part.is_reported && part.lease.attempt == attempt) {
      part.is_reported = part.is_forgotten = is_news = true;
    }
  }
  return is_news && std::all_of(parts_.begin(), parts_.end(),
                                [](const Part& part) { return part.is_reported; });
}

std::vector<std::string> Job::forgotten() const {
  std::vector<std::string> attempts;
  for (const Part& part : parts_) {
    if (part.is_forgotten) {
      attempts.push_back(part.lease.attempt);
    }
  }
  return attempts;
}

bool Job::separates_errors() const { return parts_.front().payload.separates_errors; }

const std::vector<runner::ResourceGroup>& Job::resources() const {
  return parts_.front().payload.resources;
}

std::vector<TaskResult> Job::take_results(Instant now, uint64_t output_size) {
  began_ = began_ == Instant() ? now : began_;
  std::vector<TaskResult> results;
  for (Part& part : parts_) {
    std::optional<TaskResult> result = part.is_reported ? std::nullopt : result_of(part, now);
    if (result) {
      part.is_reported = true;
      result->output_size = output_size;
      results.push_back(std::move(*result));
    }
  }
  return results;
}

const Record* Job::record_of(const Part& part) const {
  const std::vector<Record>& records = run_->ledger().records();
  if (part.test) {
    return &records[*part.test];
  }
  const auto found = std::find_if(records.begin(), records.end(), [&part](const Record& record) {
    return record.name == part.payload.test;
  });
  return found == records.end() ? nullptr : &*found;
}

std::optional<TaskResult> Job::result_of(const Part& part, Instant now) const {
  if (!part.error.empty()) {
    return single_result(part, {failure(part.error), 0, Instant()});
  }
  if (part.payload.has_many_results()) {
    return is_over() ? std::optional(whole_result(part, now)) : std::nullopt;
  }
  const Record* const record = record_of(part);
  if (record != nullptr && record->is_done) {
    return single_result(part, record->attempts.back());
  }
  if (!is_over()) {
    return std::nullopt;
  }
  // The record of the file says why, if pytest could not start or could not import it.
  Report report = failure("pytest does not find this test here");
  for (const Record& other : run_->ledger().records()) {
    if (other.name == part.payload.file && other.has_failed()) {
      report.message += ": " + other.report().message;
      report.output = other.report().output;
    }
  }
  return single_result(part, {std::move(report), 0, Instant()});
}

TaskResult Job::single_result(const Part& part, const runner::Attempt& attempt) const {
  TaskResult result;
  result.attempt = part.lease.attempt;
  result.outcome = attempt.report.outcome;
  result.duration = attempt.report.duration;
  result.code = attempt.report.code;
  result.message = tasks::message_of(attempt.report);
  result.output = tasks::pack(attempt.report.output);
  return result;
}

// The verdict of the task is that of its tests together. Each of them is in the output.
TaskResult Job::whole_result(const Part& part, Instant now) const {
  std::vector<Record> records = run_->ledger().records();
  size_t failed = 0;
  Report report;
  for (Record& record : records) {
    if (record.has_failed() && ++failed == 1) {
      report = record.report();
      report.message = record.name + ": " + report.message;
    }
    for (runner::Attempt& attempt : record.attempts) {
      attempt.started = Instant() + std::max(Duration(), attempt.started - began_);
    }
  }
  if (failed > 1) {
    report.message = std::to_string(failed) + " of " + std::to_string(records.size()) +
                     " tests failed; the first one is " + report.message;
  }
  // A suite may have no test. The client decides whether the whole run has any.
  const runner::Conclusion conclusion = runner::conclude(*run_);
  const bool has_passed = conclusion == runner::Conclusion::kPassed ||
                          (conclusion == runner::Conclusion::kEmpty && run_->has_suites());
  if (!has_passed && failed == 0) {
    report.message = "tests of this task are missing on the worker";
  }
  report.outcome = has_passed ? Outcome::kPassed : Outcome::kFailed;
  report.duration = now - began_;
  TaskResult result = single_result(part, {std::move(report), 0, Instant()});
  result.output = tasks::pack_records(std::move(records), &result.whole_records);
  return result;
}

}  // namespace quorate::worker
