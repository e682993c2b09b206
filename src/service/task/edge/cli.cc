// SPDX-License-Identifier: Apache-2.0
// quorate runs: whole runs.
#include "service/task/edge/cli.h"

#include <boost/json/array.hpp>
#include <vector>

#include "base/text.h"
#include "cli/requests.h"
#include "cli/table.h"

namespace quorate::cli {

namespace json = boost::json;
using client::Answer;

std::string run_path(const Session& session, std::string_view verb) {
  std::string path = "/v1/runs/" + percent_encode(session.arguments().words[0]);
  return verb.empty() ? path : path + "/" + std::string(verb);
}

std::string describe_counts(const json::object& run) {
  std::string text;
  for (const auto& [field, name] :
       {std::pair("passed", "passed"), std::pair("failed", "failed"), std::pair("lost", "lost"),
        std::pair("not_run", "not run"), std::pair("skipped", "skipped"),
        std::pair("cancelled", "cancelled"), std::pair("running", "running"),
        std::pair("waiting", "waiting"), std::pair("blocked", "blocked"),
        std::pair("flaky", "flaky")}) {
    if (const uint64_t count = get_number(run, field); count != 0) {
      text += (text.empty() ? "" : ", ") + std::to_string(count) + " " + name;
    }
  }
  return text.empty() ? "no tasks" : text;
}

Exit exit_of_run(const json::object& run) {
  return get_bytes(run, "outcome") == "passed" ? Exit::kDone : Exit::kRefused;
}

namespace {

std::string state_of(const json::object& run) {
  const std::string outcome = get_bytes(run, "outcome");
  return outcome == "none" || outcome.empty() ? get_bytes(run, "state") : outcome;
}

Exit list_runs(Session& session) {
  Target target("/v1/runs");
  const Arguments& arguments = session.arguments();
  target.add("prefix", arguments.words.empty() ? "" : arguments.words[0]);
  target.pass(arguments, "--pool", "pool").pass(arguments, "--limit", "limit");
  target.pass(arguments, "--which", "which");
  return show(session, session.call({.target = target.text()}), [](const json::object& said) {
    std::vector<std::vector<std::string>> rows = {
        {"NAME", "POOL", "STATE", "TASKS", "LEFT", "FAILED", "AGE"}};
    for (const json::value& each : get_list(said, "runs")) {
      const json::object& run = each.as_object();
      const uint64_t left =
          get_number(run, "blocked") + get_number(run, "waiting") + get_number(run, "running");
      rows.push_back({shown(get_bytes(run, "name")), shown(get_bytes(run, "pool")), state_of(run),
                      std::to_string(get_number(run, "tasks")), std::to_string(left),
                      std::to_string(get_number(run, "failed") + get_number(run, "lost")),
                      shown_span(get_number(run, "age_ms"))});
    }
    return table(rows, 3);
  });
}

std::string describe_run(const json::object& run) {
  std::string text = shown(get_bytes(run, "name")) + ": " + state_of(run);
  const std::string reason = get_bytes(run, "reason");
  text += reason.empty() ? "" : " (" + shown(reason) + ")";
  text +=
      "\n" + std::to_string(get_number(run, "tasks")) + " tasks: " + describe_counts(run) + "\n";
  if (const uint64_t lost = get_number(run, "attempts_lost"); lost != 0) {
    text += std::to_string(lost) + " attempts lost their workers and were repeated\n";
  }
  for (const json::value& each : get_list(run, "waits")) {
    const uint64_t tasks = get_number(each.as_object(), "tasks");
    text += std::to_string(tasks) + (tasks == 1 ? " task waits: " : " tasks wait: ") +
            shown(get_bytes(each.as_object(), "why")) + "\n";
  }
  for (const json::value& worker : get_list(run, "unfit")) {
    text += "cannot run it: " + shown(std::string_view(worker.as_string())) + "\n";
  }
  return text;
}

Exit show_run(Session& session) {
  Target target(run_path(session));
  target.pass(session.arguments(), "--pool", "pool");
  return show(session, session.call({.target = target.text()}), describe_run);
}

Exit wait_for_run(Session& session) {
  Target target(run_path(session, "end"));
  target.pass(session.arguments(), "--pool", "pool");
  target.add("wait", std::to_string(kRunWait.millis()) + "ms");
  client::HttpClient http = session.client_for(kRunWait);
  while (true) {
    const Result<Answer> answer =
        http.call({.target = target.text(), .idempotent = true, .waits = true});
    if (!answer.ok()) {
      return session.fail(answer.status());
    }
    const json::object run = object_of(answer);
    if (get_flag(run, "ended")) {
      session.print(session.json()
                        ? answer->body
                        : get_bytes(run, "outcome") + ": " + describe_counts(run) + "\n");
      return exit_of_run(run);
    }
  }
}

json::object body_of(const Session& session) {
  json::object body;
  for (const std::string_view field : {"pool", "reason"}) {
    if (const auto value = session.arguments().value("--" + std::string(field))) {
      put_bytes(body, std::string(field), *value);
    }
  }
  return body;
}

// Sends the verb for the tasks whose numbers follow the name of the run.
Exit act_on_tasks(Session& session, std::string_view verb,
                  std::string (*describe)(const json::object&)) {
  json::object body = body_of(session);
  const std::vector<std::string>& words = session.arguments().words;
  json::array tasks;
  for (size_t at = 1; at < words.size(); ++at) {
    const Result<uint64_t> task = parse_whole(words[at], "TASK");
    if (!task.ok()) {
      return session.usage_error(task.status().message());
    }
    tasks.emplace_back(*task);
  }
  if (!tasks.empty()) {
    body["tasks"] = std::move(tasks);
  }
  return show(session, post(session, run_path(session, verb), body), describe);
}

Exit cancel_run(Session& session) {
  return act_on_tasks(session, "cancel", [](const json::object& said) {
    return "cancelled " + std::to_string(get_number(said, "count")) + "\n";
  });
}

Exit retry_tasks(Session& session) {
  return act_on_tasks(session, "retry", [](const json::object& said) {
    return shown(get_bytes(said, "run")) + "\n";
  });
}

Exit remove_run(Session& session) {
  Target target(run_path(session));
  target.pass(session.arguments(), "--pool", "pool");
  return show(session, session.write({.method = "DELETE", .target = target.text()}),
              [](const json::object&) { return std::string("removed\n"); });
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
