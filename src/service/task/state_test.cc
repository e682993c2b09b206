// SPDX-License-Identifier: Apache-2.0
// Runs the transcripts of the task machine. Each verb is encoded and decoded, as on a real node.
#include "service/task/state.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "verb/machine_script_test.h"

namespace quorate::service::task {
namespace {

using testing::Line;
using testing::TranscriptError;

std::string text(uint64_t number) { return std::to_string(number); }

template <class Enum>
std::string named(Enum value) {
  return std::string(kNamesOf<Enum>[static_cast<size_t>(value)]);
}

template <class Enum>
Enum value_named(std::string_view name) {
  const auto& names = kNamesOf<Enum>;
  const auto found = std::find(names.begin(), names.end(), name);
  if (found == names.end()) {
    throw TranscriptError("no such word: " + std::string(name));
  }
  return static_cast<Enum>(found - names.begin());
}

std::string_view option_text(const Line& line, std::string_view option) {
  return line.has_option(option) ? line.option(option) : std::string_view();
}

// Splits an option "a,b".
std::vector<std::string_view> list_of(const Line& line, std::string_view option) {
  std::vector<std::string_view> items;
  std::string_view rest = option_text(line, option);
  while (!rest.empty()) {
    const size_t comma = std::min(rest.find(','), rest.size());
    items.push_back(rest.substr(0, comma));
    rest.remove_prefix(std::min(comma + 1, rest.size()));
  }
  return items;
}

std::vector<TaskNumber> tasks_of(const Line& line, std::string_view option) {
  std::vector<TaskNumber> tasks;
  for (const std::string_view item : list_of(line, option)) {
    tasks.emplace_back(static_cast<uint32_t>(testing::parse_number(item)));
  }
  return tasks;
}

bool is_set(const Line& line, std::string_view word) {
  return std::find(line.args.begin(), line.args.end(), word) != line.args.end();
}

template <class T>
std::optional<T> given(const Line& line, std::string_view option) {
  if (!line.has_option(option)) {
    return std::nullopt;
  }
  if constexpr (std::same_as<T, Duration>) {
    return duration_of(line, option);
  } else if constexpr (std::same_as<T, uint64_t>) {
    return line.option_number(option);
  } else {
    return option_text(line, option);
  }
}

class TaskScript final : public MachineScript<State> {
  std::string run_verb(const Line& line) override {
    if (line.verb == "due") {
      return run_due<RunDueResult>();
    }
    if (line.verb == "work") {
      return work(line);
    }
    if (line.verb == "why") {
      return why(line.arg(0));
    }
    if (line.verb == "ready") {
      return text(
          machine().ready_count(make_wait_key(line.arg(0).front(), kDefaultPool, line.arg(1),
                                              Sequence(line.option_number("after", 0)))));
    }
    if (const std::optional<Query> query = make_query(line)) {
      return shown(ask(*query));
    }
    return shown(apply(make_command(line)));
  }

  // work WORKER TIMES: takes a task and reports it, TIMES times. Shows the number of tasks from
  // each run.
  std::string work(const Line& line) {
    std::map<uint64_t, uint64_t> tasks;
    for (uint64_t left = line.arg_number(1); left > 0; --left) {
      const Answer answer = apply(LeaseTasks{.worker = line.arg(0), .request_number = ++takes_});
      for (const LeasedTask& lease : std::get<LeaseResult>(answer).tasks) {
        const AttemptId attempt = lease.attempt;  // the next command invalidates the answer's views
        ++tasks[attempt.run.value()];
        (void)apply(Report{.results = {{.attempt = attempt, .verdict = Verdict::kPassed}}});
        break;
      }
    }
    std::string printed;
    for (const auto& [run, count] : tasks) {
      printed += (printed.empty() ? "" : ", ") + text(count) + " of run " + text(run);
    }
    return printed;
  }

  // why RUN: shows why the run is waiting, and then why each of its tasks is.
  std::string why(std::string_view run) {
    std::string printed;
    const Answer info = ask(Info{.run = run});
    for (const WaitReason& wait_reason : std::get<RunView>(info).wait_reasons) {
      printed += text(wait_reason.tasks) + (wait_reason.is_stuck ? " stuck: " : " wait: ") +
                 wait_reason.reason.text + "\n";
    }
    const Answer page =
        ask(ListResults{.run = run, .state_filter = ListResults::StateFilter::kWaiting});
    for (const TaskView& task : std::get<TaskPage>(page).tasks) {
      printed += "  " + std::string(task.name) + ": " + task.wait_reason.text + "\n";
    }
    return printed + "end";
  }

  // --- From a line to a verb -----------------------------------------------------------------

  static SettingsUpdate plan_of(const Line& line) {
    return {.priority = given<uint64_t>(line, "priority"),
            .weight = given<uint64_t>(line, "weight"),
            .failures_max = given<uint64_t>(line, "failures"),
            .time_limit = given<Duration>(line, "run_limit"),
            .retries = given<uint64_t>(line, "retries"),
            .backoff = given<Duration>(line, "backoff"),
            .retention = given<Duration>(line, "keep"),
            .suite = given<std::string_view>(line, "suite"),
            .shared_data = given<std::string_view>(line, "shared"),
            .seal_after = given<Duration>(line, "seal_after")};
  }

  // submit RUN TASK... [last] [alone]. The options apply to all the tasks.
  static Command submit(const Line& line) {
    Submit submit{.run = line.arg(0),
                  .first_position = line.option_number("first", 0),
                  .seals_run = is_set(line, "last"),
                  .settings = plan_of(line)};
    for (size_t at = 1; at < line.args.size(); ++at) {
      if (line.args[at] == "last" || line.args[at] == "alone") {
        continue;
      }
      submit.tasks.push_back({.name = line.args[at],
                              .payload = line.args[at],
                              .family = option_text(line, "family"),
                              .cpu = line.option_number("cpu", 1),
                              .memory = line.option_number("memory", 0),
                              .slots = slots_of(line),
                              .locks = list_of(line, "locks"),
                              .labels = list_of(line, "labels"),
                              .is_exclusive = is_set(line, "alone"),
                              .after = tasks_of(line, "after"),
                              .after_success = tasks_of(line, "needs"),
                              .expected_duration = duration_of(line, "expected"),
                              .time_limit = duration_of(line, "limit"),
                              .priority = line.option_number("own_priority", 0)});
    }
    return submit;
  }
  static std::vector<ResourceAmount> slots_of(const Line& line) {
    return line.has_option("gpu") ? std::vector<ResourceAmount>{{"gpu", line.option_number("gpu")}}
                                  : std::vector<ResourceAmount>();
  }

  // By default, the worker claims to hold all tasks that it has taken and not yet reported.
  Command parse_take(const Line& line) {
    LeaseTasks take{.worker = line.arg(0),
                    .request_number = line.option_number("number", ++takes_),
                    .limit = line.option_number("limit", 1),
                    .push = is_set(line, "push")};
    if (!line.has_option("held")) {
      take.held_attempts.assign(held_[line.arg(0)].begin(), held_[line.arg(0)].end());
    }
    taker_ = line.arg(0);
    return take;
  }

  Command report(const Line& line) {
    Report report;
    const Verdict verdict = value_named<Verdict>(line.args.back());
    for (size_t at = 0; at + 1 < line.args.size(); ++at) {
      const AttemptId attempt = attempt_of(line.args[at]);
      report.results.push_back({.attempt = attempt,
                                .verdict = verdict,
                                .duration = duration_of(line, "time"),
                                .message = option_text(line, "message"),
                                .value = option_text(line, "value"),
                                .is_final = line.has_option("final")});
      forget(attempt);
    }
    return report;
  }
  // "slow" names the latest attempt of that task, and "slow:1" its first.
  AttemptId attempt_of(const std::string& word) const {
    const size_t colon = word.find(':');
    const auto found = attempts_.find(word.substr(0, colon));
    if (found == attempts_.end()) {
      throw TranscriptError("nobody has taken " + word);
    }
    return colon == std::string::npos
               ? found->second.back()
               : found->second.at(testing::parse_number(word.substr(colon + 1)) - 1);
  }
  void forget(const AttemptId& attempt) {
    for (auto& [worker, attempts] : held_) {
      attempts.erase(attempt);
    }
  }

  Command make_command(const Line& line) {
    if (line.verb == "submit") {
      return submit(line);
    }
    if (line.verb == "set") {
      return Configure{.run = line.arg(0), .settings = plan_of(line)};
    }
    if (line.verb == "cancel") {
      return Cancel{.run = line.arg(0),
                    .tasks = tasks_of(line, "tasks"),
                    .reason = option_text(line, "reason")};
    }
    if (line.verb == "retry") {
      return Rerun{.run = line.arg(0), .tasks = tasks_of(line, "tasks")};
    }
    if (line.verb == "drop") {
      return Drop{.run = line.arg(0)};
    }
    if (line.verb == "register") {
      return Register{.worker = line.arg(0),
                      .cpu = line.option_number("cpu", 1),
                      .memory = line.option_number("memory", 0),
                      .slots = slots_of(line),
                      .labels = list_of(line, "labels")};
    }
    if (line.verb == "take") {
      return parse_take(line);
    }
    if (line.verb == "return") {
      const AttemptId attempt = attempt_of(line.arg(0));
      forget(attempt);
      return ReturnTasks{.attempts = {attempt},
                         .refuses_runs = line.has_option("unfit"),
                         .reason = option_text(line, "unfit")};
    }
    if (line.verb == "report") {
      return report(line);
    }
    if (line.verb == "drain") {
      return Drain{.worker = line.arg(0), .undo = is_set(line, "undo")};
    }
    if (line.verb == "leave") {
      return Leave{.worker = line.arg(0)};
    }
    throw TranscriptError("unknown verb " + line.verb);
  }

  std::optional<Query> make_query(const Line& line) {
    if (line.verb == "info") {
      return Info{.run = line.arg(0)};
    }
    if (line.verb == "wait") {
      return Wait{.run = line.arg(0)};
    }
    if (line.verb == "list") {
      return List{.state_filter = value_named<List::StateFilter>(line.option("which", "all"))};
    }
    if (line.verb == "results") {
      return ListResults{
          .run = line.arg(0),
          .state_filter = value_named<ListResults::StateFilter>(line.option("which", "all")),
          .details = is_set(line, "details"),
          .after = line.option_number("after", 0),
          .limit = line.option_number("limit", 0)};
    }
    if (line.verb == "events") {
      return ListEvents{.run = line.arg(0),
                        .after = Sequence(line.option_number("after", 0)),
                        .only_ended = is_set(line, "ends"),
                        .limit = line.option_number("limit", 0),
                        .values = is_set(line, "values")};
    }
    if (line.verb == "workers") {
      return ListWorkers{};
    }
    if (line.verb == "audit") {
      return Audit{.run = line.arg(0)};
    }
    if (line.verb == "tests") {
      return History{.suite = line.arg(0), .flaky = is_set(line, "flaky")};
    }
    if (line.verb == "beat") {
      const std::set<AttemptId>& held = held_[line.arg(0)];
      return Heartbeat{.worker = line.arg(0), .held_attempts = {held.begin(), held.end()}};
    }
    if (line.verb == "next") {
      taker_ = line.arg(0);
      return FetchAssigned{.worker = line.arg(0), .after = last_[line.arg(0)]};
    }
    if (line.verb == "stats") {
      return Stats{};
    }
    return std::nullopt;
  }

  // --- From an answer to lines ---------------------------------------------------------------

  std::string shown(const Answer& answer) {
    return std::visit([&](const auto& fields) { return show(fields); }, answer);
  }
  static std::string show(const Status& status) { return status.to_string(); }
  static std::string show(const SubmitResult& answer) {
    return text(answer.added) + " added from " + text(answer.first_position) +
           (answer.duplicates == 0 ? "" : ", " + text(answer.duplicates) + " known");
  }
  static std::string show(const ConfigureResult& answer) {
    return answer.created ? "made" : "changed";
  }
  static std::string show(const CancelResult& answer) { return "cancelled " + text(answer.count); }
  static std::string show(const RerunResult& answer) { return std::string(answer.run); }
  static std::string show(const DropResult&) { return "gone"; }
  static std::string show(const UpdateStatusResult&) { return "updated"; }
  static std::string show(const RegisterResult& answer) {
    return "instance " + text(answer.instance.value());
  }
  std::string show(const LeaseResult& answer) {
    std::string printed;
    last_[taker_] = answer.last_lease_sequence;
    for (const LeasedTask& lease : answer.tasks) {
      held_[taker_].insert(lease.attempt);
      attempts_[std::string(lease.name)].push_back(lease.attempt);
      printed += (printed.empty() ? "" : ", ") + text_of_attempt(lease.attempt) + " " +
                 std::string(lease.name) +
                 (lease.tries == 0 ? "" : " try " + text(lease.tries + 1));
    }
    return printed.empty() ? "nothing" : printed;
  }
  static std::string text_of_attempt(const AttemptId& attempt) {
    return service::task::text_of(attempt);
  }
  static std::string show(const ReturnTasksResult& answer) {
    return "returned " + text(answer.count);
  }
  static std::string show(const ReportResult& answer) {
    std::string printed;
    for (const ResultDisposition disposition : answer.dispositions) {
      printed += (printed.empty() ? "" : " ") + named(disposition);
    }
    return printed;
  }
  static std::string show(const DrainResult& answer) { return text(answer.running) + " running"; }
  static std::string show(const LeaveResult& answer) {
    return text(answer.running) + " run elsewhere";
  }
  static std::string show(const RunDueResult& answer) { return text(answer.count); }
  static std::string show(const HeartbeatResult& answer) {
    std::string printed = answer.draining ? "draining" : "alive";
    for (const AttemptId& attempt : answer.attempts_to_stop) {
      printed += ", stop " + text_of_attempt(attempt);
    }
    return printed;
  }
  static std::string show(const TaskCounts& counts) {
    std::string printed;
    const auto add = [&printed](std::string_view name, uint64_t number, const Rule&) {
      printed += number == 0 ? "" : ", " + text(number) + " " + std::string(name);
    };
    TaskCounts::fields(counts, add);
    return printed;
  }
  static std::string show(const RunView& run) {
    std::string printed = std::string(run.name) + " " + named(run.state);
    printed += run.outcome == RunOutcome::kNone ? "" : " " + named(run.outcome);
    printed += run.reason.empty() ? "" : " (" + std::string(run.reason) + ")";
    printed += ": " + text(run.tasks) + " tasks" + show(run.counts);
    for (const std::string_view unfit : run.worker_refusals) {
      printed += "; unfit " + std::string(unfit);
    }
    return printed;
  }
  static std::string show(const WaitResult& answer) {
    return answer.ended ? named(answer.outcome) + show(answer.counts) : "it has not ended";
  }
  static std::string show(const RunPage& answer) {
    std::string printed;
    for (const RunView& run : answer.runs) {
      printed += show(run) + "\n";
    }
    return printed + (answer.more ? "more" : "end");
  }
  static std::string show(const TaskView& task) {
    std::string printed =
        text(task.task.value()) + " " + std::string(task.name) + " " +
        (task.state == TaskState::kEnded ? named(task.result.verdict) : named(task.state));
    printed += task.flaky ? " flaky" : "";
    printed += task.worker.empty() ? "" : " on " + std::string(task.worker);
    printed += task.tries < 2 ? "" : " in " + text(task.tries) + " tries";
    printed += task.result.message.empty() ? "" : " (" + std::string(task.result.message) + ")";
    printed += task.result.value.empty() ? "" : " = " + std::string(task.result.value);
    for (const AttemptView& other : task.other_attempts) {
      printed += "; " + text_of_attempt(other.result.attempt) + " " + named(other.result.verdict) +
                 " on " + std::string(other.worker) + (other.superseded ? " superseded" : "");
    }
    return printed;
  }
  static std::string show(const TaskPage& answer) {
    std::string printed;
    for (const TaskView& task : answer.tasks) {
      printed += show(task) + "\n";
    }
    return printed + (answer.more ? "more after " + text(answer.next) : "end");
  }
  static std::string show(const EventPage& answer) {
    std::string printed;
    for (const TaskView& task : answer.tasks) {
      printed += "@" + text(task.sequence.value()) + " " + show(task) + "\n";
    }
    return printed + (answer.ended ? "ended" : "so far");
  }
  static std::string show(const WorkerPage& answer) {
    std::string printed;
    for (const WorkerView& worker : answer.workers) {
      printed += std::string(worker.name) + ": " + text(worker.cpu_used) + " of " +
                 text(worker.cpu) + " cpu, " + text(worker.running) + " running, " +
                 text(worker.done) + " done, " + text(worker.failed) + " failed" +
                 (worker.draining ? ", draining" : "") + "\n";
    }
    return printed + (answer.more ? "more" : "end");
  }
  static std::string show(const AuditPage& answer) {
    std::string printed;
    for (const AuditEntry& entry : answer.tasks) {
      printed += text(entry.task.value()) + " " + named(entry.verdict) + " leased " +
                 text(entry.token.value()) + " counted " + text(entry.verdict_index.value()) +
                 " tries " + text(entry.tries) +
                 (entry.superseded == 0 ? "" : " superseded " + text(entry.superseded)) + "\n";
    }
    return printed + text(answer.ended) + " of " + text(answer.submitted) + " ended, run " +
           named(answer.state);
  }
  static std::string show(const HistoryPage& answer) {
    std::string printed;
    for (const TestHistoryView& test : answer.tests) {
      printed += std::string(test.name) + " " +
                 text(static_cast<uint64_t>(test.expected_duration.millis())) + "ms " +
                 text(test.runs) + " runs " + std::string(test.recent_results) + "\n";
    }
    return printed + (answer.more ? "more" : "end");
  }
  static std::string show(const TaskStats& answer) {
    return text(answer.runs) + " runs, " + text(answer.workers) + " workers" + show(answer.counts);
  }

  std::map<std::string, std::set<AttemptId>> held_;         // by worker
  std::map<std::string, std::vector<AttemptId>> attempts_;  // by the name of the task
  std::string taker_;
  std::map<std::string, Sequence> last_;  // the last lease that each worker received
  uint64_t takes_ = 0;
};

TEST(task_state, behaviour_matches_the_transcripts) {
  state::expect_steps(43'671, [] {
    testing::check_transcripts(QUORATE_TESTDATA, [] { return std::make_unique<TaskScript>(); });
  });
}

TEST(task_state, an_empty_state_machine_has_a_zero_digest) { EXPECT_EQ(State().digest(), 0u); }

TEST(task_state, a_damaged_snapshot_leaves_an_empty_state_machine) {
  State state;
  ApplyContext context{Stamp::from_millis(1), Index(1)};
  const auto apply = [&](const Command& command) {
    (void)state.apply(command, context);
    ++context.index;
  };
  apply(Register{.worker = "w", .cpu = 2});
  apply(Submit{.run = "r", .tasks = {{.name = "a"}, {.name = "b", .after = {TaskNumber(1)}}}});
  apply(LeaseTasks{.worker = "w", .request_number = 1, .limit = 2});
  expect_cut_images_to_be_refused(state);
}

// Workers in different pools may have the same name, and a client may have rights on only one pool.
TEST(task_state, attempts_of_another_pool_are_not_found) {
  State state;
  ApplyContext context{Stamp::from_millis(1'000), Index(1)};
  const auto apply = [&](const Command& command) {
    ++context.index;
    return state.apply(command, context);
  };
  const auto counts = [&] { return std::get<TaskStats>(state.query(Stats{}, context.at)).counts; };
  apply(Submit{.run = "r", .pool = "a", .tasks = {{.name = "t"}}});
  apply(Register{.worker = "w", .pool = "a"});
  apply(Register{.worker = "w", .pool = "b"});
  const Answer taken = apply(LeaseTasks{.worker = "w", .pool = "a", .request_number = 1});
  const AttemptId attempt = std::get<LeaseResult>(taken).tasks.at(0).attempt;

  apply(ReturnTasks{.pool = "b", .attempts = {attempt}});
  EXPECT_EQ(counts().running, 1u);
  const Answer reported =
      apply(Report{.pool = "b", .results = {{.attempt = attempt, .verdict = Verdict::kPassed}}});
  EXPECT_EQ(std::get<ReportResult>(reported).dispositions.at(0), ResultDisposition::kUnknown);
  EXPECT_EQ(counts().running, 1u);
  apply(Leave{.worker = "w", .pool = "a"});
  apply(LeaseTasks{.worker = "w", .pool = "b", .request_number = 1, .held_attempts = {attempt}});
  EXPECT_EQ(counts().waiting, 1u) << "no worker of its pool has it";
  state.check_invariants();
}

}  // namespace
}  // namespace quorate::service::task
