// SPDX-License-Identifier: Apache-2.0
// The subcommands of "quorate runs" and "quorate workers".
#include "programs/cli/commands/task.h"

#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>

#include <algorithm>
#include <deque>
#include <vector>

#include "base/format.h"
#include "base/text.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"
#include "programs/cli/verb_call.h"
#include "programs/system/files.h"
#include "service/task/verbs.h"

namespace quorate::cli {

namespace task = service::task;

std::string describe_counts(const task::TaskCounts& counts) {
  const std::pair<uint64_t, const char*> labeled_counts[] = {
      {counts.passed, "passed"},   {counts.failed, "failed"},   {counts.lost, "lost"},
      {counts.not_run, "not run"}, {counts.skipped, "skipped"}, {counts.cancelled, "cancelled"},
      {counts.running, "running"}, {counts.waiting, "waiting"}, {counts.blocked, "blocked"},
      {counts.flaky, "flaky"}};
  std::string text;
  for (const auto& [count, name] : labeled_counts) {
    if (count != 0) {
      if (!text.empty()) {
        text += ", ";
      }
      text += str_format("{} {}", count, name);
    }
  }
  return text.empty() ? "no tasks" : text;
}

ExitCode exit_code_of_run(task::RunOutcome outcome) {
  if (outcome == task::RunOutcome::kPassed) {
    return ExitCode::kDone;
  }
  return ExitCode::kRefused;
}

namespace {

std::string state_of(const task::RunView& run) {
  if (run.outcome == task::RunOutcome::kNone) {
    return enum_name(run.state);
  }
  return enum_name(run.outcome);
}

ExitCode list_runs(CommandContext& context) {
  const std::vector<std::string>& words = context.arguments().words;
  const std::string prefix = words.empty() ? "" : words[0];
  const auto response = call_verb(context, task::List{prefix}, {"--pool", "--limit", "--which"});
  return print_response(context, response, [](const DecodedResponse<task::RunPage>& page) {
    std::vector<std::vector<std::string>> rows = {
        {"NAME", "POOL", "STATE", "TASKS", "LEFT", "FAILED", "AGE"}};
    for (const task::RunView& run : page.runs) {
      rows.push_back({escape_for_terminal(run.name), escape_for_terminal(run.pool), state_of(run),
                      std::to_string(run.tasks), std::to_string(run.counts.unfinished()),
                      std::to_string(run.counts.failed + run.counts.lost),
                      format_duration(page.age_of(run.created_at))});
    }
    return table(rows, 3);
  });
}

std::string describe_run(const task::RunView& run) {
  std::string text = str_format("{}: {}", escape_for_terminal(run.name), state_of(run));
  if (!run.reason.empty()) {
    text += str_format(" ({})", escape_for_terminal(run.reason));
  }
  text += str_format("\n{} tasks: {}\n", run.tasks, describe_counts(run.counts));
  if (const uint64_t lost = run.counts.attempts_lost; lost != 0) {
    text += str_format("{} attempts lost their workers and were repeated\n", lost);
  }
  for (const task::WaitReason& wait_reason : run.wait_reasons) {
    text += str_format("{}{}{}\n", wait_reason.tasks,
                       wait_reason.tasks == 1 ? " task waits: " : " tasks wait: ",
                       escape_for_terminal(wait_reason.reason.text));
  }
  for (const std::string_view worker : run.worker_refusals) {
    text += str_format("cannot run it: {}\n", escape_for_terminal(worker));
  }
  return text;
}

ExitCode show_run(CommandContext& context) {
  return print_response(context,
                        call_verb(context, task::Info{context.arguments().words[0]}, {"--pool"}),
                        describe_run);
}

ExitCode wait_for_run(CommandContext& context) {
  client::HttpClient http = context.blocking_client(kRunLongPollTimeout);
  while (true) {
    const auto run = client::call_verb(
        http, task::Wait{context.arguments().words[0]}, {.idempotent = true, .is_blocking = true},
        fields_from_flags(context, {"--pool"}, client::wait_field(kRunLongPollTimeout)));
    if (!run.ok()) {
      return context.fail(run.status());
    }
    if (run->ended) {
      if (context.json()) {
        context.print(run->body->text);
      } else {
        context.print(
            str_format("{}: {}\n", enum_name(run->outcome), describe_counts(run->counts)));
      }
      return exit_code_of_run(run->outcome);
    }
  }
}

// Sends the command V (Cancel or Rerun). The first argument is the run, and the others are task
// numbers. `format_result` formats the result.
template <class V, class Formatter>
ExitCode act_on_tasks(CommandContext& context, Formatter format_result) {
  const std::vector<std::string>& words = context.arguments().words;
  V verb = {.run = words[0]};
  for (size_t at = 1; at < words.size(); ++at) {
    const Result<uint64_t> number = parse_unsigned_flag(words[at], "TASK");
    if (!number.ok()) {
      return context.usage_error(number.status().message());
    }
    // Clamp the number, so that truncating it to 32 bits cannot select an existing task.
    verb.tasks.emplace_back(static_cast<uint32_t>(std::min<uint64_t>(*number, UINT32_MAX)));
  }
  return print_response(context, call_verb(context, verb, {"--pool", "--reason"}), format_result);
}

ExitCode cancel_run(CommandContext& context) {
  return act_on_tasks<task::Cancel>(context, [](const task::CancelResult& response) {
    return str_format("cancelled {}\n", response.count);
  });
}

ExitCode retry_tasks(CommandContext& context) {
  return act_on_tasks<task::Rerun>(context, [](const task::RerunResult& response) {
    return escape_for_terminal(response.run) + "\n";
  });
}

ExitCode remove_run(CommandContext& context) {
  return print_response(context,
                        call_verb(context, task::Drop{context.arguments().words[0]}, {"--pool"}),
                        [](const task::DropResult&) { return "removed\n"; });
}

constexpr FlagSpec kPoolOnly[] = {kPoolFlag};
constexpr FlagSpec kListFlags[] = {
    {"--pool", "POOL", "only in this pool"},
    {"--which", "WHICH", "running, failed, passed, cancelled or all (default: all)"},
    {"--limit", "N", "maximum number of runs to show (default: 1000)"}};
constexpr FlagSpec kCancelFlags[] = {
    kPoolFlag, {"--reason", "TEXT", "reason to show in the status of the run"}};
constexpr FlagSpec kSubmitFlags[] = {
    kPoolFlag,
    {"--cpu", "N", "CPUs that each command needs (default: 1)"},
    {"--labels", "NAME,...", "run only on workers that have all of these labels"},
    {"--lock", "NAME", "commands with the same lock never run at the same time"},
    {"--time-limit", "DURATION", "time limit for each command"},
    {"--retries", "N", "retry a failed command this many times (default: 0)"},
    {"--priority", "N", "0 to 9; runs with a higher priority go first (default: 5)"},
    {"--open", "", "keep the run open, because more commands will follow"}};
constexpr FlagSpec kResultFlags[] = {
    kPoolFlag,
    {"--which", "WHICH", "failed, flaky, waiting, running, ended or all (default: all)"},
    {"--details", "", "show the output; with --json also the earlier attempts"}};
constexpr FlagSpec kTestFlags[] = {kPoolFlag, {"--flaky", "", "only flaky tests"}};

const Command kRunsCommands[] = {
    {"list", "[PREFIX]", "List runs, newest first.", "Example:\n  quorate runs list nightly",
     kListFlags, 0, 1, list_runs},
    {"info", "RUN", "Show the state and counts of a run, and why its tasks wait.",
     "Example:\n  quorate runs info nightly-17", kPoolOnly, 1, 1, show_run},
    {"submit", "RUN [FILE|-]", "Run each line of a file as a command on some worker.",
     "The first command creates the run. 'quorate worker' runs each command in a shell.\n"
     "Examples:\n"
     "  quorate runs submit convert commands.txt --retries 2\n"
     "  ls *.png | sed 's/.*/convert & &.jpg/' | quorate runs submit thumbnails",
     kSubmitFlags, 1, 2, run_submit},
    {"wait", "RUN", "Wait for the end of a run; exit code 0 if the run has passed.",
     "Example:\n  quorate runs wait convert && echo done", kPoolOnly, 1, 1, wait_for_run},
    {"follow", "RUN", "Print each task as it ends, until the run ends.",
     "The exit code is 0 if the run has passed. Example:\n"
     "  quorate runs follow convert",
     kPoolOnly, 1, 1, run_follow},
    {"results", "RUN", "List the tasks of a run with their results.",
     "Example:\n  quorate runs results nightly-17 --which failed --details", kResultFlags, 1, 1,
     run_results},
    {"audit", "RUN", "Prove that no task was lost and none counted twice.",
     "Checks that each task has a verdict, and that the totals of the run match.\n"
     "Example:\n  quorate runs audit nightly-17",
     kPoolOnly, 1, 1, run_audit},
    {"history", "SUITE", "Show the history of the tests of a suite.",
     "Example:\n  quorate runs history backend --flaky", kTestFlags, 1, 1, run_tests},
    {"cancel", "RUN [TASK...]", "Cancel a run, or some of its tasks by their numbers.",
     "Workers end the processes within a second. Examples:\n"
     "  quorate runs cancel nightly-17 --reason 'a newer commit'\n"
     "  quorate runs cancel nightly-17 3 4",
     kCancelFlags, 1, 1'001, cancel_run},
    {"retry", "RUN TASK...", "Run finished tasks again; prints the name of the new run.",
     "The new run has copies of the tasks, with the same settings. The old run keeps its "
     "verdicts.\n"
     "'quorate runs results' shows the numbers of the tasks. Example:\n"
     "  quorate runs retry nightly-17 3 4",
     kPoolOnly, 2, 1'001, retry_tasks},
    {"delete", "RUN", "Delete a run that has ended, with its results.",
     "Example:\n  quorate runs delete nightly-17", kPoolOnly, 1, 1, remove_run},
};

}  // namespace

std::span<const Command> runs_commands() { return kRunsCommands; }

ExitCode runs_main(const std::vector<std::string>& words, ConsoleIo& io) {
  return run_command("runs", "Tasks that the workers of the cluster run.", runs_commands(), words,
                     io);
}

// ---- the tasks of one run -----------------------------------------------------------------------

namespace json = boost::json;
namespace task = service::task;

namespace {

constexpr size_t kTasksPerBatch = 1'000;
// The column at which a task's name starts, after its number and its verdict.
constexpr size_t kTaskNameColumn = 18;

// Formats one task, such as "    7  failed     shrink(a.png)  2.1 s  on build-3, 2 attempts".
std::string describe_task(const task::TaskView& task) {
  const task::TaskResult& result = task.result;
  std::string status_text =
      task.state == task::TaskState::kEnded ? enum_name(result.verdict) : enum_name(task.state);
  if (task.flaky) {
    status_text = "flaky";
  }
  const std::string number = std::to_string(task.task.value());
  std::string text = std::string(std::max<size_t>(number.size(), 5) - number.size(), ' ') + number;
  text += str_format(
      "  {}{}", status_text,
      std::string(std::max<size_t>(status_text.size() + 2, 11) - status_text.size(), ' '));
  text += escape_for_terminal(task.name);
  if (!task.arguments.empty()) {
    text += str_format("({})", escape_for_terminal(task.arguments));
  }
  if (result.duration != Duration()) {
    text += "  " + format_duration(result.duration);
  }
  if (!task.worker.empty()) {
    text += "  on " + escape_for_terminal(task.worker);
  }
  if (task.tries >= 2) {
    text += str_format(", {} attempts", task.tries);
  }
  for (const std::string_view line : {result.message, std::string_view(task.wait_reason.text)}) {
    if (!line.empty()) {
      text += str_format("\n{}{}", std::string(kTaskNameColumn, ' '), escape_for_terminal(line));
    }
  }
  return text + "\n";
}

// Formats the output of a task, indented below its line. Gzip output is not unpacked here; `quorate
// test output` does that.
std::string describe_output(std::string_view output) {
  const std::string indent(kTaskNameColumn, ' ');
  if (output.starts_with("\x1f\x8b")) {
    return indent + "| (compressed: see the web console, or run 'quorate test output')\n";
  }
  std::string text;
  for (size_t begin = 0, end = 0; begin < output.size(); begin = end + 1) {
    end = std::min(output.find('\n', begin), output.size());
    text += str_format("{}| {}\n", indent, escape_for_terminal(output.substr(begin, end - begin)));
  }
  return text;
}

std::vector<std::string> lines_of(std::string_view text) {
  std::vector<std::string> lines = split_list(text, '\n');
  std::erase_if(lines, [](const std::string& line) { return line.starts_with('#'); });
  return lines;
}

// Parses the flags of "submit": settings of the run go into `settings`, and settings for each of
// its tasks into `task_defaults`.
Status read_submit_flags(const Arguments& arguments, task::SettingsUpdate& settings,
                         task::Submit::Task& task_defaults) {
  std::optional<uint64_t> cpu;
  for (const auto& [flag, field] :
       {std::pair("--cpu", &cpu), std::pair("--retries", &settings.retries),
        std::pair("--priority", &settings.priority)}) {
    if (const auto value = arguments.value(flag)) {
      const Result<uint64_t> number = parse_unsigned_flag(*value, flag);
      RETURN_IF_ERROR(number);
      *field = *number;
    }
  }
  const Result<Duration> limit =
      parse_duration_flag(arguments.value("--time-limit").value_or("0"), "--time-limit");
  RETURN_IF_ERROR(limit);
  task_defaults.cpu = cpu.value_or(task_defaults.cpu);
  task_defaults.time_limit = *limit;
  if (const auto lock = arguments.flags.find("--lock"); lock != arguments.flags.end()) {
    task_defaults.locks = {lock->second};
  }
  return Status::success();
}

}  // namespace

ExitCode run_submit(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  std::vector<std::string> labels;
  if (arguments.has("--labels")) {
    labels = split_list(*arguments.value("--labels"));
  }
  task::Submit submit = {.run = arguments.words[0]};
  task::Submit::Task task_defaults = {.labels = {labels.begin(), labels.end()}};
  if (const Status status = read_submit_flags(arguments, submit.settings, task_defaults);
      !status.ok()) {
    return context.usage_error(status.message());
  }
  const Result<std::string> text = arguments.words.size() > 1 && arguments.words[1] != "-"
                                       ? system::read_file(arguments.words[1])
                                       : context.io().read_input();
  if (!text.ok()) {
    return context.fail_input(text.status());
  }
  const std::vector<std::string> lines = lines_of(*text);
  size_t done = 0;
  do {
    const size_t end = std::min(done + kTasksPerBatch, lines.size());
    std::deque<std::string> payloads;
    submit.tasks.assign(end - done, task_defaults);
    for (size_t at = done; at < end; ++at) {
      const json::object payload = {{"command", json::array{"sh", "-c", json::string(lines[at])}}};
      submit.tasks[at - done].name = std::string_view(lines[at]).substr(0, 200);
      submit.tasks[at - done].payload = payloads.emplace_back(json::serialize(payload));
    }
    submit.seals_run = end == lines.size() && !arguments.has("--open");
    if (const Status status = call_verb(context, submit, {"--pool"}); !status.ok()) {
      context.report_partial_progress("submitted", done);
      return context.fail(status);
    }
    done = end;
  } while (done < lines.size());
  context.print(str_format("submitted {}\n", done));
  return ExitCode::kDone;
}

ExitCode run_results(CommandContext& context) {
  task::ListResults query = {.run = context.arguments().words[0]};
  for (bool more = true; more;) {
    const auto page = call_verb(context, query, {"--pool", "--which", "--details"});
    if (const Status status = print_items(context, page, "tasks"); !status.ok()) {
      return context.fail(status);
    }
    for (const task::TaskView& task_view : page->tasks) {
      if (!context.json()) {
        context.print(describe_task(task_view) + describe_output(task_view.result.output));
      }
      query.after = std::max<uint64_t>(query.after, task_view.task.value());
    }
    query.after = std::max(query.after, page->next);
    more = page->more;
  }
  return ExitCode::kDone;
}

ExitCode run_follow(CommandContext& context) {
  task::ListEvents query = {.run = context.arguments().words[0], .only_ended = true};
  client::HttpClient http = context.blocking_client(kRunLongPollTimeout);
  for (bool ended = false; !ended;) {
    const auto updates = client::call_verb(
        http, query, {.idempotent = true, .is_blocking = true},
        fields_from_flags(context, {"--pool"}, client::wait_field(kRunLongPollTimeout)));
    if (const Status status = print_items(context, updates, "tasks"); !status.ok()) {
      return context.fail(status);
    }
    for (const task::TaskView& task_view : updates->tasks) {
      query.after = task_view.sequence;
      if (!context.json()) {
        context.print(describe_task(task_view));
      }
    }
    ended = updates->ended;
  }
  const auto run = call_verb(context, task::Info{query.run}, {"--pool"});
  const ExitCode exit = print_response(context, run, [](const task::RunView& response) {
    return str_format("{}: {}\n", enum_name(response.outcome), describe_counts(response.counts));
  });
  if (!run.ok()) {
    return exit;
  }
  return exit_code_of_run(run->outcome);
}

// Checks that every task was counted exactly once. The audit fails if the number of tasks differs
// from the run's counters, if a task has no verdict, or if it has a result but was never leased.
ExitCode run_audit(CommandContext& context) {
  task::Audit query = {.run = context.arguments().words[0]};
  task::AuditPage last_page = {.more = true};
  uint64_t audit_entries = 0;
  uint64_t without_verdict = 0;
  uint64_t superseded = 0;
  while (last_page.more) {
    const auto page = call_verb(context, query, {"--pool"});
    if (const Status status = print_items(context, page, "tasks"); !status.ok()) {
      return context.fail(status);
    }
    last_page = *page;
    for (const task::AuditEntry& entry : last_page.tasks) {
      const bool never_ran =
          entry.verdict == task::Verdict::kCancelled || entry.verdict == task::Verdict::kNotRun;
      const bool was_leased = !entry.token.none() && entry.token < entry.verdict_index;
      ++audit_entries;
      if (entry.verdict == task::Verdict::kNone || !(never_ran || was_leased)) {
        ++without_verdict;
      }
      superseded += entry.superseded;
      query.after = std::max<uint64_t>(query.after, entry.task.value());
    }
  }
  const bool has_ended = last_page.state == task::RunState::kEnded;
  const bool is_consistent = has_ended && audit_entries == last_page.submitted &&
                             last_page.ended == last_page.submitted && without_verdict == 0;
  if (!context.json()) {
    const char* verdict = "audit FAILED\n";
    if (is_consistent) {
      verdict = "audit ok\n";
    } else if (!has_ended) {
      verdict = "the run has not ended\n";
    }
    context.print(
        str_format("{} submitted, {} counted once, {} without a verdict; {} not counted\n{}",
                   last_page.submitted, audit_entries - without_verdict, without_verdict,
                   pluralize(superseded, "late result"), verdict));
  }
  return is_consistent ? ExitCode::kDone : ExitCode::kRefused;
}

ExitCode run_tests(CommandContext& context) {
  std::vector<std::vector<std::string>> rows = {
      {"TEST", "LAST", "TIME", "RUNS", "FAILED", "FLAKY"}};
  std::string after;
  for (bool more = true; more;) {
    const task::History query = {.suite = context.arguments().words[0], .after = after};
    const auto page = call_verb(context, query, {"--pool", "--flaky"});
    if (const Status status = print_items(context, page, "tests"); !status.ok()) {
      return context.fail(status);
    }
    for (const task::TestHistoryView& test : page->tests) {
      rows.push_back({escape_for_terminal(test.name), std::string(test.recent_results),
                      format_duration(test.expected_duration), std::to_string(test.runs),
                      std::to_string(test.failures), std::to_string(test.flakes)});
    }
    more = page->more;
    after = page->next;
  }
  if (!context.json()) {
    context.print(table(rows, 2));
  }
  return ExitCode::kDone;
}

// ---- workers ------------------------------------------------------------------------------------

namespace task = service::task;

namespace {

std::vector<std::string> row_of_worker(const task::WorkerView& worker) {
  const std::string labels = join(worker.labels, ",", escape_for_terminal);
  const char* const load = worker.running == 0 ? "idle" : "busy";
  return {escape_for_terminal(worker.name),
          escape_for_terminal(worker.pool),
          worker.draining ? "draining" : load,
          escape_for_terminal(worker.status),
          labels,
          str_format("{}/{}", worker.cpu_used, worker.cpu),
          std::to_string(worker.running),
          std::to_string(worker.done),
          std::to_string(worker.failed)};
}

ExitCode list_workers(CommandContext& context) {
  return print_response(
      context, call_verb(context, task::ListWorkers{}, {"--pool"}),
      [](const task::WorkerPage& page) {
        std::vector<std::vector<std::string>> rows = {
            {"NAME", "POOL", "STATE", "STATUS", "LABELS", "CPU", "RUNNING", "DONE", "FAILED"}};
        std::ranges::transform(page.workers, std::back_inserter(rows), row_of_worker);
        return table(rows, 5);
      });
}

ExitCode drain_worker(CommandContext& context) {
  const Arguments& arguments = context.arguments();
  const task::Drain drain = {.worker = arguments.words[0], .undo = arguments.has("--undo")};
  return print_response(context, call_verb(context, drain, {"--pool"}),
                        [](const task::DrainResult& response) {
                          return str_format("{} tasks run there\n", response.running);
                        });
}

ExitCode remove_worker(CommandContext& context) {
  const task::Leave leave = {context.arguments().words[0]};
  return print_response(context, call_verb(context, leave, {"--pool"}),
                        [](const task::LeaveResult& response) {
                          return str_format("removed; {} tasks run elsewhere\n", response.running);
                        });
}

constexpr FlagSpec kRemoveWorkerFlags[] = {kPoolFlag};
constexpr FlagSpec kListWorkersFlags[] = {{"--pool", "POOL", "only in this pool"}};
constexpr FlagSpec kDrainFlags[] = {kPoolFlag,
                                    {"--undo", "", "let the worker receive tasks again"}};

constexpr Command kWorkersCommands[] = {
    {"list", "", "List workers with their resources and current load.",
     "Example:\n  quorate workers list", kListWorkersFlags, 0, 0, list_workers},
    {"drain", "WORKER", "Give a worker no new tasks, and let it finish its current ones.",
     "Examples:\n  quorate workers drain build-3\n  quorate workers drain build-3 --undo",
     kDrainFlags, 1, 1, drain_worker},
    {"delete", "WORKER", "Delete a worker at once; its tasks run elsewhere.",
     "A dead worker is removed automatically when its lease expires.\n"
     "Example:\n"
     "  quorate workers delete build-3",
     kRemoveWorkerFlags, 1, 1, remove_worker},
};

}  // namespace

std::span<const Command> workers_commands() { return kWorkersCommands; }

ExitCode workers_main(const std::vector<std::string>& words, ConsoleIo& io) {
  return run_command("workers", "The hosts that run tasks ('quorate worker' starts one).",
                     workers_commands(), words, io);
}

}  // namespace quorate::cli
