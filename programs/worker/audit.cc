// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/audit.h"

#include <algorithm>
#include <iostream>
#include <map>
#include <set>

#include "base/format.h"
#include "base/text.h"
#include "programs/runner/plan/words.h"
#include "programs/worker/live_output_reader.h"
#include "programs/worker/options.h"

namespace quorate::worker {
namespace {

using runner::humanize;
using runner::PastResult;

constexpr size_t kListedViolationsMax = 20;

// Parses an attempt ID of the form RUN-TASK-TOKEN, such as "3-17-4711". For invalid text, the task
// number is 0. Real tasks are numbered from 1, so that result matches none of them.
verbs::AttemptId parse_attempt(std::string_view text) {
  const Result<verbs::AttemptId> attempt = verbs::AttemptId::parse(text);
  if (!attempt.ok()) {
    return verbs::AttemptId();
  }
  return *attempt;
}

// Checks that each result in the client's report comes from the attempt that the cluster accepted.
void check_results(const std::map<uint64_t, const verbs::AuditEntry*>& audit_entries,
                   const std::vector<PastResult>& results, std::vector<std::string>& violations) {
  std::set<std::string> names;
  for (const PastResult& result : results) {
    if (!names.insert(result.test).second) {
      violations.push_back(result.test + " is in the report twice");
    }
    if (result.attempt_id.empty()) {
      continue;  // the test did not run
    }
    const verbs::AttemptId attempt = parse_attempt(result.attempt_id);
    const auto audit_entry = audit_entries.find(attempt.task.value());
    if (audit_entry == audit_entries.end() || audit_entry->second->token != attempt.token) {
      violations.push_back(str_format(
          "{}: the report uses the result of attempt {}, which the cluster did not accept",
          result.test, result.attempt_id));
    }
  }
}

void print_audit_summary(const std::string& name, const verbs::AuditPage& audit,
                         const std::vector<PastResult>& results) {
  uint64_t attempts = 0;
  uint64_t late_results = 0;
  for (const verbs::AuditEntry& entry : audit.tasks) {
    attempts += entry.tries;
    late_results += entry.superseded;
  }
  const uint64_t retries = attempts - std::min<uint64_t>(attempts, audit.tasks.size());
  std::cout << name << ": no test was lost, and none was counted twice\n  "
            << humanize(audit.submitted, "task") << " submitted; each has one accepted result\n  "
            << humanize(attempts, "attempt") << ", including " << humanize(retries)
            << " after a failure or the loss of a worker\n";
  if (late_results > 0) {
    std::cout << "  " << humanize(late_results, "result") << " came too late and did not count\n";
  }
  if (!results.empty()) {
    std::cout << "  " << humanize(results.size(), "test")
              << " in the report, each with its accepted result\n";
  }
}

}  // namespace

std::vector<std::string> check_audit(const verbs::AuditPage& audit,
                                     const std::vector<PastResult>& results) {
  std::vector<std::string> violations;
  if (audit.state != verbs::RunState::kEnded) {
    violations.push_back("the run has not ended: it is " + client::enum_name(audit.state));
  }
  std::map<uint64_t, const verbs::AuditEntry*> audit_entries;
  for (const verbs::AuditEntry& entry : audit.tasks) {
    const std::string task = str_format("task {}", entry.task);
    if (!audit_entries.emplace(entry.task.value(), &entry).second) {
      violations.push_back(task + " has two accepted results");
    }
    if (entry.verdict == verbs::Verdict::kNone || entry.verdict_index.none()) {
      violations.push_back(task + " has no result");
    }
    // Both fields are sequence numbers of the cluster: `token` was assigned when the attempt began,
    // and `verdict_index` when its result was accepted. So `verdict_index` must be the larger one.
    if (!entry.token.none() && entry.token >= entry.verdict_index) {
      violations.push_back(task + " has a result that was accepted before its attempt began");
    }
  }
  for (uint64_t task = 1; task <= audit.submitted; ++task) {
    if (!audit_entries.contains(task)) {
      violations.push_back(str_format("task {} is missing", task));
    }
  }
  if (audit.ended != audit.submitted || audit_entries.size() != audit.submitted) {
    violations.push_back(str_format("{} submitted, {} ended, {} with an audit record",
                                    humanize(audit.submitted, "task"), humanize(audit.ended),
                                    humanize(audit_entries.size())));
  }
  check_results(audit_entries, results, violations);
  return violations;
}

Result<TestExitCode> show_output(const runner::HistoryStore& store, const TestOptions& options) {
  if (options.tool_args.empty() || options.tool_args.size() > 2) {
    return Status(Code::kInvalidArgument, "'quorate test output' requires the name of a test");
  }
  const Result<runner::PastRun> past_run =
      store.load_run(options.tool_args.size() == 2 ? options.tool_args[1] : std::string());
  RETURN_IF_ERROR(past_run);
  const auto found = std::ranges::find_if(past_run->results, [&options](const PastResult& result) {
    return result.test == options.tool_args[0];
  });
  if (found == past_run->results.end() || found->attempt_id.empty()) {
    return Status(Code::kNotFound, str_format("no worker has run {} in the run {}",
                                              options.tool_args[0], past_run->id));
  }
  if (!past_run->args.empty() && past_run->args.front() == "pytest") {
    // pytest captures the output of its tests itself, so there is nothing more to fetch from the
    // worker. Print the output from the saved report.
    std::cout << found->output;
    return TestExitCode::kPassed;
  }
  const Result<client::Options> client_options = cluster_options_for_run(options, *past_run);
  RETURN_IF_ERROR(client_options);
  const runner::TaskPosition task = parse_attempt(found->attempt_id).task.value();
  const Result<std::string> address =
      TaskClient(*client_options)
          .address_of_output({.name = past_run->cluster_run, .pool = past_run->pool}, task);
  RETURN_IF_ERROR(address);
  LiveOutputReader output(
      past_run->output_secret_key, false, [](runner::StdStreamKind, std::string_view bytes) {
        std::cout.write(bytes.data(), static_cast<std::streamsize>(bytes.size()));
      });
  if (address->empty() ||
      output.read(*address, found->attempt_id) != LiveOutputReader::ReadStatus::kComplete) {
    return Status(Code::kUnavailable,
                  "the worker is gone, or has removed the output; 'quorate test results --failed' "
                  "shows the beginning and the end of the output");
  }
  return TestExitCode::kPassed;
}

Result<TestExitCode> show_audit(const runner::HistoryStore& store, const TestOptions& options) {
  std::string argument;
  if (!options.tool_args.empty()) {
    argument = options.tool_args.front();
  }
  uint32_t number = 0;
  // The user gives either a number, which refers to this machine's history of test runs, or the
  // name that a run has in the cluster.
  const bool is_name = !argument.empty() && !parse_whole_number(argument, number);
  NewRun run = {.name = argument, .pool = options.pool};
  runner::PastRun past_run;
  if (!is_name) {
    Result<runner::PastRun> found = store.load_run(argument);
    RETURN_IF_ERROR(found);
    past_run = std::move(*found);
    if (past_run.cluster_run.empty()) {
      return Status(
          Code::kInvalidArgument,
          str_format("run {} ran locally; only runs on a cluster can be audited", past_run.id));
    }
    run = {.name = past_run.cluster_run, .pool = past_run.pool};
  }
  const Result<client::Options> client_options = cluster_options_for_run(options, past_run);
  RETURN_IF_ERROR(client_options);
  const Result<verbs::AuditPage> audit = TaskClient(*client_options).audit(run);
  RETURN_IF_ERROR(audit);
  const std::vector<std::string> violations = check_audit(*audit, past_run.results);
  if (violations.empty()) {
    print_audit_summary(run.name, *audit, past_run.results);
    return TestExitCode::kPassed;
  }
  std::cout << run.name << ": the audit found errors\n";
  for (size_t at = 0; at < std::min(violations.size(), kListedViolationsMax); ++at) {
    std::cout << "  " << violations[at] << "\n";
  }
  if (violations.size() > kListedViolationsMax) {
    std::cout << "  and " << humanize(violations.size() - kListedViolationsMax) << " more\n";
  }
  return TestExitCode::kFailed;
}

}  // namespace quorate::worker
