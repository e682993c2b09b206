// SPDX-License-Identifier: Apache-2.0
// quorate runs: whole runs.
#include "service/task/api/cli.h"

#include <vector>

#include "cli/requests.h"
#include "cli/table.h"
#include "cli/typed.h"
#include "service/task/verbs.h"

namespace quorate::cli {

namespace task = service::task;

std::string describe_counts(const task::Counts& counts) {
  const std::pair<uint64_t, const char*> all[] = {
      {counts.passed, "passed"},   {counts.failed, "failed"},   {counts.lost, "lost"},
      {counts.not_run, "not run"}, {counts.skipped, "skipped"}, {counts.cancelled, "cancelled"},
      {counts.running, "running"}, {counts.waiting, "waiting"}, {counts.blocked, "blocked"},
      {counts.flaky, "flaky"}};
  std::string text;
  for (const auto& [count, name] : all) {
    if (count != 0) {
      text += (text.empty() ? "" : ", ") + std::to_string(count) + " " + name;
    }
  }
  return text.empty() ? "no tasks" : text;
}

Exit exit_of_run(task::RunOutcome outcome) {
  return outcome == task::RunOutcome::kPassed ? Exit::kDone : Exit::kRefused;
}

namespace {

std::string state_of(const task::RunView& run) {
  return run.outcome == task::RunOutcome::kNone ? word_for(run.state) : word_for(run.outcome);
}

Exit list_runs(Session& session) {
  const std::vector<std::string>& words = session.arguments().words;
  const std::string prefix = words.empty() ? "" : words[0];
  const auto said = ask(session, task::List{prefix}, {"--pool", "--limit", "--which"});
  return show(session, said, [](const Received<task::RunPage>& page) {
    std::vector<std::vector<std::string>> rows = {
        {"NAME", "POOL", "STATE", "TASKS", "LEFT", "FAILED", "AGE"}};
    for (const task::RunView& run : page.runs) {
      rows.push_back({shown(run.name), shown(run.pool), state_of(run), std::to_string(run.tasks),
                      std::to_string(run.counts.living()),
                      std::to_string(run.counts.failed + run.counts.lost),
                      shown_span(page.age_of(run.created_at))});
    }
    return table(rows, 3);
  });
}

std::string describe_run(const task::RunView& run) {
  std::string text = shown(run.name) + ": " + state_of(run);
  text += run.reason.empty() ? "" : " (" + shown(run.reason) + ")";
  text += "\n" + std::to_string(run.tasks) + " tasks: " + describe_counts(run.counts) + "\n";
  if (const uint64_t lost = run.counts.attempts_lost; lost != 0) {
    text += std::to_string(lost) + " attempts lost their workers and were repeated\n";
  }
  for (const task::Holdup& each : run.waits) {
    text += std::to_string(each.tasks) + (each.tasks == 1 ? " task waits: " : " tasks wait: ") +
            shown(each.why.text) + "\n";
  }
  for (const std::string_view worker : run.unfit) {
    text += "cannot run it: " + shown(worker) + "\n";
  }
  return text;
}

Exit show_run(Session& session) {
  return show(session, ask(session, task::Info{session.arguments().words[0]}, {"--pool"}),
              describe_run);
}

Exit wait_for_run(Session& session) {
  client::HttpClient http = session.client_for(kRunWait);
  while (true) {
    const auto run = client::ask(http, task::Wait{session.arguments().words[0]},
                                 {.idempotent = true, .waits = true},
                                 passed(session, {"--pool"}, client::waiting_for(kRunWait)));
    if (!run.ok()) {
      return session.fail(run.status());
    }
    if (run->ended) {
      session.print(session.json()
                        ? run->body->text
                        : word_for(run->outcome) + ": " + describe_counts(run->counts) + "\n");
      return exit_of_run(run->outcome);
    }
  }
}

// Sends the verb for the tasks whose numbers follow the name of the run.
template <class V, class Line>
Exit act_on_tasks(Session& session, Line line) {
  const std::vector<std::string>& words = session.arguments().words;
  V verb = {.run = words[0]};
  for (size_t at = 1; at < words.size(); ++at) {
    const Result<uint64_t> number = parse_whole(words[at], "TASK");
    if (!number.ok()) {
      return session.usage_error(number.status().message());
    }
    // A larger number must not wrap around to a task that exists.
    verb.tasks.emplace_back(static_cast<uint32_t>(std::min<uint64_t>(*number, UINT32_MAX)));
  }
  return show(session, ask(session, verb, {"--pool", "--reason"}), line);
}

Exit cancel_run(Session& session) {
  return act_on_tasks<task::Cancel>(session, [](const task::Cancelled& said) {
    return "cancelled " + std::to_string(said.count) + "\n";
  });
}

Exit retry_tasks(Session& session) {
  return act_on_tasks<task::Rerun>(
      session, [](const task::Retried& said) { return shown(said.run) + "\n"; });
}

Exit remove_run(Session& session) {
  return show(session, ask(session, task::Drop{session.arguments().words[0]}, {"--pool"}),
              [](const task::Dropped&) { return "removed\n"; });
}

constexpr Flag kPoolOnly[] = {kPoolFlag};
constexpr Flag kListFlags[] = {
    {"--pool", "POOL", "only of this pool"},
    {"--which", "WHICH", "running, failed, passed, cancelled or all (all)"},
    {"--limit", "N", "so many at most (1000)"}};
constexpr Flag kCancelFlags[] = {kPoolFlag, {"--reason", "TEXT", "for those who look at the run"}};
constexpr Flag kSubmitFlags[] = {
    kPoolFlag,
    {"--cpu", "N", "processors that each command needs (1)"},
    {"--labels", "NAME,...", "only on workers that have all of these labels"},
    {"--lock", "NAME", "no two commands with the same lock run at a time"},
    {"--time-limit", "DURATION", "end each command after this time"},
    {"--retries", "N", "repeat a failed command so many times (0)"},
    {"--priority", "N", "0 to 9; runs with a larger one go first (5)"},
    {"--open", "", "more commands will follow: the run does not end with these"}};
constexpr Flag kResultFlags[] = {
    kPoolFlag,
    {"--which", "WHICH", "failed, flaky, waiting, running, ended or all (all)"},
    {"--details", "", "with the output; with --json also attempts that do not count"}};
constexpr Flag kTestFlags[] = {kPoolFlag, {"--flaky", "", "only tests that fail now and then"}};

const Command kRunsCommands[] = {
    {"ls", "[PREFIX]", "Runs, the newest first.", "Example:\n  quorate runs ls nightly", kListFlags,
     0, 1, list_runs},
    {"show", "RUN", "State and counts of a run, and why its tasks wait.",
     "Example:\n  quorate runs show nightly-17", kPoolOnly, 1, 1, show_run},
    {"submit", "RUN [FILE|-]", "Run each line of a file as a command on some worker.",
     "The run is there from the first command on. 'quorate worker' runs them in a shell.\n"
     "Examples:\n  quorate runs submit convert commands.txt --retries 2\n"
     "  ls *.png | sed 's/.*/convert & &.jpg/' | quorate runs submit thumbnails",
     kSubmitFlags, 1, 2, run_submit},
    {"wait", "RUN", "Wait for the end of a run; ends with 0 if all of it has passed.",
     "Example:\n  quorate runs wait convert && echo done", kPoolOnly, 1, 1, wait_for_run},
    {"follow", "RUN", "Print each task as it ends, until the run does.",
     "Ends with 0 if all of the run has passed. Example:\n  quorate runs follow convert", kPoolOnly,
     1, 1, run_follow},
    {"results", "RUN", "Tasks of a run, with how they ended.",
     "Example:\n  quorate runs results nightly-17 --which failed --details", kResultFlags, 1, 1,
     run_results},
    {"audit", "RUN", "Prove that no task was lost and none counted twice.",
     "Reads, for each task, the log entries that leased it and that counted its result.\n"
     "Example:\n  quorate runs audit nightly-17",
     kPoolOnly, 1, 1, run_audit},
    {"tests", "SUITE", "What earlier runs have shown of the tests of a suite.",
     "Example:\n  quorate runs tests backend --flaky", kTestFlags, 1, 1, run_tests},
    {"cancel", "RUN [TASK...]", "Cancel a run, or some of its tasks by their places.",
     "Workers end the processes within a second. Examples:\n"
     "  quorate runs cancel nightly-17 --reason 'a newer commit'\n"
     "  quorate runs cancel nightly-17 3 4",
     kCancelFlags, 1, 1'001, cancel_run},
    {"retry", "RUN TASK...", "Run tasks that have ended once more; prints the name of a new run.",
     "The new run has copies of the tasks, and the settings of the old one, whose verdicts stay.\n"
     "'quorate runs results' shows the numbers of the tasks. Example:\n"
     "  quorate runs retry nightly-17 3 4",
     kPoolOnly, 2, 1'001, retry_tasks},
    {"rm", "RUN", "Forget a run that has ended, with its results.",
     "Example:\n  quorate runs rm nightly-17", kPoolOnly, 1, 1, remove_run},
};

}  // namespace

std::span<const Command> runs_commands() { return kRunsCommands; }

Exit runs_main(const std::vector<std::string>& words, Io& io) {
  return run_command("runs", "Tasks that the workers of the cluster run.", runs_commands(), words,
                     io);
}

}  // namespace quorate::cli
