// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/audit.h"

#include <algorithm>
#include <iostream>
#include <map>
#include <set>

#include "base/text.h"
#include "programs/runner/plan/words.h"
#include "programs/worker/live_output_reader.h"
#include "programs/worker/options.h"

namespace quorate::worker {
namespace {

using runner::in_words;
using runner::PastResult;

constexpr size_t kListedMax = 20;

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
void check_results(const std::map<uint64_t, const verbs::AuditEntry*>& proofs,
                   const std::vector<PastResult>& results, std::vector<std::string>& violations) {
  std::set<std::string> names;
  for (const PastResult& result : results) {
    if (!names.insert(result.test).second) {
      violations.push_back(result.test + " is in the report twice");
    }
    if (result.attempt.empty()) {
      continue;  // the test did not run
    }
    const verbs::AttemptId attempt = parse_attempt(result.attempt);
    const auto proof = proofs.find(attempt.task.value());
    if (proof == proofs.end() || proof->second->token != attempt.token) {
      violations.push_back(result.test + ": the report uses the result of attempt " +
                           result.attempt + ", which the cluster did not accept");
    }
  }
}

void print_proof(const std::string& name, const verbs::AuditPage& audit,
                 const std::vector<PastResult>& results) {
  uint64_t attempts = 0;
  uint64_t late = 0;
  for (const verbs::AuditEntry& proof : audit.tasks) {
    attempts += proof.tries;
    late += proof.superseded;
  }
  const uint64_t repeated = attempts - std::min<uint64_t>(attempts, audit.tasks.size());
  std::cout << name << ": no test was lost, and none was counted twice\n  "
            << in_words(audit.submitted, "task") << " submitted; each has one accepted result\n  "
            << in_words(attempts, "attempt") << "; " << in_words(repeated)
            << " were retries after a failure or the loss of a worker\n";
  if (late > 0) {
    std::cout << "  " << in_words(late, "result") << " came too late and did not count\n";
  }
  if (!results.empty()) {
    std::cout << "  " << in_words(results.size(), "test")
              << " in the report, each with its accepted result\n";
  }
}

}  // namespace

std::vector<std::string> check_audit(const verbs::AuditPage& audit,
                                     const std::vector<PastResult>& results) {
  std::vector<std::string> violations;
  if (audit.state != verbs::RunState::kEnded) {
    violations.push_back("the run has not ended: it is " + client::word_for(audit.state));
  }
  std::map<uint64_t, const verbs::AuditEntry*> proofs;
  for (const verbs::AuditEntry& proof : audit.tasks) {
    const std::string task = "task " + std::to_string(proof.task.value());
    if (!proofs.emplace(proof.task.value(), &proof).second) {
      violations.push_back(task + " has two accepted results");
    }
    if (proof.verdict == verbs::Verdict::kNone || proof.counted.none()) {
      violations.push_back(task + " has no result");
    }
    // Both fields are sequence numbers of the cluster: `token` was assigned when the attempt began,
    // and `counted` when its result was accepted. So `counted` must be the larger one.
    if (!proof.token.none() && proof.token >= proof.counted) {
      violations.push_back(task + " has a result that was accepted before its attempt began");
    }
  }
  for (uint64_t task = 1; task <= audit.submitted; ++task) {
    if (!proofs.contains(task)) {
      violations.push_back("task " + std::to_string(task) + " is missing");
    }
  }
  if (audit.ended != audit.submitted || proofs.size() != audit.submitted) {
    violations.push_back(in_words(audit.submitted, "task") + " submitted, " +
                         in_words(audit.ended) + " ended, " + in_words(proofs.size()) +
                         " with an audit record");
  }
  check_results(proofs, results, violations);
  return violations;
}

Result<TestExitCode> show_output(const runner::HistoryStore& store, const TestOptions& options) {
  if (options.words.empty() || options.words.size() > 2) {
    return Status(Code::kInvalidArgument, "'quorate test output' requires the name of a test");
  }
  const Result<runner::PastRun> past =
      store.run(options.words.size() == 2 ? options.words[1] : std::string());
  RETURN_IF_ERROR(past);
  const auto found = std::find_if(
      past->results.begin(), past->results.end(),
      [&options](const PastResult& result) { return result.test == options.words[0]; });
  if (found == past->results.end() || found->attempt.empty()) {
    return Status(Code::kNotFound,
                  "no worker has run " + options.words[0] + " in the run " + past->id);
  }
  if (!past->words.empty() && past->words.front() == "pytest") {
    // pytest captures the output of its tests itself, so there is nothing more to fetch from the
    // worker. Print the output from the saved report.
    std::cout << found->output;
    return TestExitCode::kPassed;
  }
  const Result<client::Options> cluster = cluster_of_run(options, *past);
  RETURN_IF_ERROR(cluster);
  const runner::TaskPosition task = parse_attempt(found->attempt).task.value();
  const Result<std::string> address =
      TaskClient(*cluster).address_of_output({.name = past->cluster_run, .pool = past->pool}, task);
  RETURN_IF_ERROR(address);
  LiveOutputReader output(past->key, false, [](runner::StdStreamKind, std::string_view bytes) {
    std::cout.write(bytes.data(), static_cast<std::streamsize>(bytes.size()));
  });
  if (address->empty() ||
      output.read(*address, found->attempt) != LiveOutputReader::ReadStatus::kWhole) {
    return Status(Code::kUnavailable,
                  "the worker is gone, or has removed the output; 'quorate test results --failed' "
                  "shows the beginning and the end of the output");
  }
  return TestExitCode::kPassed;
}

Result<TestExitCode> show_audit(const runner::HistoryStore& store, const TestOptions& options) {
  std::string given;
  if (!options.words.empty()) {
    given = options.words.front();
  }
  uint32_t number = 0;
  // The user gives either a number, which refers to this machine's history of test runs, or the
  // name that a run has in the cluster.
  const bool is_name = !given.empty() && !read_whole(given, number);
  NewRun run = {.name = given, .pool = options.pool};
  runner::PastRun past;
  if (!is_name) {
    Result<runner::PastRun> found = store.run(given);
    RETURN_IF_ERROR(found);
    past = std::move(*found);
    if (past.cluster_run.empty()) {
      return Status(Code::kInvalidArgument,
                    "run " + past.id + " ran locally; only runs on a cluster can be audited");
    }
    run = {.name = past.cluster_run, .pool = past.pool};
  }
  const Result<client::Options> cluster = cluster_of_run(options, past);
  RETURN_IF_ERROR(cluster);
  const Result<verbs::AuditPage> audit = TaskClient(*cluster).audit(run);
  RETURN_IF_ERROR(audit);
  const std::vector<std::string> violations = check_audit(*audit, past.results);
  if (violations.empty()) {
    print_proof(run.name, *audit, past.results);
    return TestExitCode::kPassed;
  }
  std::cout << run.name << ": the audit found errors\n";
  for (size_t at = 0; at < std::min(violations.size(), kListedMax); ++at) {
    std::cout << "  " << violations[at] << "\n";
  }
  if (violations.size() > kListedMax) {
    std::cout << "  and " << in_words(violations.size() - kListedMax) << " more\n";
  }
  return TestExitCode::kFailed;
}

}  // namespace quorate::worker
