// SPDX-License-Identifier: Apache-2.0
// quorate runs: the tasks of one run.
#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>
#include <deque>
#include <vector>

#include "cli/files.h"
#include "cli/requests.h"
#include "cli/table.h"
#include "cli/typed.h"
#include "service/task/api/cli.h"
#include "service/task/verbs.h"

namespace quorate::cli {

namespace json = boost::json;
namespace task = service::task;

namespace {

constexpr size_t kTasksOfBatch = 1'000;
// The column of a task's name, behind its number and its verdict.
constexpr size_t kIndentOfTask = 18;

// "    7  failed     shrink(a.png)  2.1 s  on build-3, 2 attempts"
std::string describe_task(const task::TaskView& task) {
  const task::TaskResult& result = task.result;
  std::string word =
      task.state == task::TaskState::kEnded ? word_for(result.verdict) : word_for(task.state);
  word = task.flaky ? "flaky" : word;
  const std::string number = std::to_string(task.task.value());
  std::string text = std::string(std::max<size_t>(number.size(), 5) - number.size(), ' ') + number;
  text += "  " + word + std::string(std::max<size_t>(word.size() + 2, 11) - word.size(), ' ');
  text += shown(task.name) + (task.arguments.empty() ? "" : "(" + shown(task.arguments) + ")");
  text += result.duration == Duration() ? "" : "  " + shown_span(result.duration);
  text += task.worker.empty() ? "" : "  on " + shown(task.worker);
  text += task.tries < 2 ? "" : ", " + std::to_string(task.tries) + " attempts";
  for (const std::string_view line : {result.message, std::string_view(task.why.text)}) {
    text += line.empty() ? "" : "\n" + std::string(kIndentOfTask, ' ') + shown(line);
  }
  return text + "\n";
}

// The output of a task, below its line. Only `quorate test output` can unpack a compressed one.
std::string describe_output(std::string_view output) {
  const std::string indent(kIndentOfTask, ' ');
  if (output.starts_with("\x1f\x8b")) {
    return indent + "| (compressed: see the console, or quorate test output)\n";
  }
  std::string text;
  for (size_t begin = 0, end = 0; begin < output.size(); begin = end + 1) {
    end = std::min(output.find('\n', begin), output.size());
    text += indent + "| " + shown(output.substr(begin, end - begin)) + "\n";
  }
  return text;
}

std::vector<std::string> lines_of(std::string_view text) {
  std::vector<std::string> lines;
  while (!text.empty()) {
    const size_t end = std::min(text.find('\n'), text.size());
    if (const std::string_view line = text.substr(0, end); !line.empty() && line[0] != '#') {
      lines.emplace_back(line);
    }
    text.remove_prefix(std::min(end + 1, text.size()));
  }
  return lines;
}

// Reads the options of the run, and into `common` those that all of its tasks share.
Status read_submit_flags(const Arguments& arguments, task::Plan& plan, task::Submit::Task& common) {
  std::optional<uint64_t> cpu;
  for (const auto& [flag, field] : {std::pair("--cpu", &cpu), std::pair("--retries", &plan.retries),
                                    std::pair("--priority", &plan.priority)}) {
    if (const auto value = arguments.value(flag)) {
      const Result<uint64_t> number = parse_whole(*value, flag);
      RETURN_IF_ERROR(number);
      *field = *number;
    }
  }
  const Result<Duration> limit =
      parse_span(arguments.value("--time-limit").value_or("0"), "--time-limit");
  RETURN_IF_ERROR(limit);
  common.cpu = cpu.value_or(common.cpu);
  common.time_limit = *limit;
  if (const auto lock = arguments.flags.find("--lock"); lock != arguments.flags.end()) {
    common.locks = {lock->second};
  }
  return Status::success();
}

}  // namespace

Exit run_submit(Session& session) {
  const Arguments& arguments = session.arguments();
  const std::vector<std::string> labels = arguments.has("--labels")
                                              ? split_nodes(*arguments.value("--labels"))
                                              : std::vector<std::string>();
  task::Submit submit = {.run = arguments.words[0]};
  task::Submit::Task common = {.labels = {labels.begin(), labels.end()}};
  if (const Status status = read_submit_flags(arguments, submit.plan, common); !status.ok()) {
    return session.usage_error(status.message());
  }
  const Result<std::string> text = arguments.words.size() > 1 && arguments.words[1] != "-"
                                       ? read_file(arguments.words[1])
                                       : session.io().read_input();
  if (!text.ok()) {
    return session.fail_input(text.status());
  }
  const std::vector<std::string> lines = lines_of(*text);
  size_t done = 0;
  do {
    const size_t end = std::min(done + kTasksOfBatch, lines.size());
    std::deque<std::string> payloads;
    submit.tasks.assign(end - done, common);
    for (size_t at = done; at < end; ++at) {
      const json::object payload = {{"command", json::array{"sh", "-c", json::string(lines[at])}}};
      submit.tasks[at - done].name = std::string_view(lines[at]).substr(0, 200);
      submit.tasks[at - done].payload = payloads.emplace_back(json::serialize(payload));
    }
    submit.last = end == lines.size() && !arguments.has("--open");
    if (const Status status = ask(session, submit, {"--pool"}); !status.ok()) {
      session.tell_done("submitted", done);
      return session.fail(status);
    }
    done = end;
  } while (done < lines.size());
  session.print("submitted " + std::to_string(done) + "\n");
  return Exit::kDone;
}

Exit run_results(Session& session) {
  task::Results query = {.run = session.arguments().words[0]};
  for (bool more = true; more;) {
    const auto page = ask(session, query, {"--pool", "--which", "--details"});
    if (const Status status = print_items(session, page, "tasks"); !status.ok()) {
      return session.fail(status);
    }
    for (const task::TaskView& each : page->tasks) {
      if (!session.json()) {
        session.print(describe_task(each) + describe_output(each.result.output));
      }
      query.after = std::max<uint64_t>(query.after, each.task.value());
    }
    query.after = std::max(query.after, page->next);
    more = page->more;
  }
  return Exit::kDone;
}

Exit run_follow(Session& session) {
  task::Events query = {.run = session.arguments().words[0], .only_ends = true};
  client::HttpClient http = session.client_for(kRunWait);
  for (bool ended = false; !ended;) {
    const auto updates = client::ask(http, query, {.idempotent = true, .waits = true},
                                     passed(session, {"--pool"}, client::waiting_for(kRunWait)));
    if (const Status status = print_items(session, updates, "tasks"); !status.ok()) {
      return session.fail(status);
    }
    for (const task::TaskView& each : updates->tasks) {
      query.after = each.sequence;
      if (!session.json()) {
        session.print(describe_task(each));
      }
    }
    ended = updates->ended;
  }
  const auto run = ask(session, task::Info{query.run}, {"--pool"});
  const Exit exit = show(session, run, [](const task::RunView& said) {
    return word_for(said.outcome) + ": " + describe_counts(said.counts) + "\n";
  });
  return run.ok() ? exit_of_run(run->outcome) : exit;
}

// The list has each task once, so each verdict counts once. The audit can find three errors: other
// tasks than were submitted, a task without a verdict, or a verdict without a lease.
Exit run_audit(Session& session) {
  task::Audit query = {.run = session.arguments().words[0]};
  task::ProofPage last = {.more = true};
  uint64_t proofs = 0;
  uint64_t without = 0;
  uint64_t superseded = 0;
  while (last.more) {
    const auto page = ask(session, query, {"--pool"});
    if (const Status status = print_items(session, page, "tasks"); !status.ok()) {
      return session.fail(status);
    }
    last = *page;
    for (const task::Proof& proof : last.tasks) {
      const bool never_ran =
          proof.verdict == task::Verdict::kCancelled || proof.verdict == task::Verdict::kNotRun;
      const bool was_leased = !proof.token.none() && proof.token < proof.counted;
      ++proofs;
      without += proof.verdict == task::Verdict::kNone || !(never_ran || was_leased) ? 1 : 0;
      superseded += proof.superseded;
      query.after = std::max<uint64_t>(query.after, proof.task.value());
    }
  }
  const bool has_ended = last.state == task::RunState::kEnded;
  const bool is_good =
      has_ended && proofs == last.submitted && last.ended == last.submitted && without == 0;
  if (!session.json()) {
    session.print(std::to_string(last.submitted) + " submitted, " +
                  std::to_string(proofs - without) + " counted once, " + std::to_string(without) +
                  " without a verdict; " + std::to_string(superseded) +
                  " late results were not counted\n" +
                  (is_good      ? "audit ok\n"
                   : !has_ended ? "the run has not ended\n"
                                : "audit FAILED\n"));
  }
  return is_good ? Exit::kDone : Exit::kRefused;
}

Exit run_tests(Session& session) {
  std::vector<std::vector<std::string>> rows = {
      {"TEST", "LAST", "TIME", "RUNS", "FAILED", "FLAKY"}};
  std::string after;
  for (bool more = true; more;) {
    const task::History query = {.suite = session.arguments().words[0], .after = after};
    const auto page = ask(session, query, {"--pool", "--flaky"});
    if (const Status status = print_items(session, page, "tests"); !status.ok()) {
      return session.fail(status);
    }
    for (const task::HistoryView& test : page->tests) {
      rows.push_back({shown(test.name), std::string(test.last), shown_span(test.expected),
                      std::to_string(test.runs), std::to_string(test.failures),
                      std::to_string(test.flakes)});
    }
    more = page->more;
    after = page->next;
  }
  if (!session.json()) {
    session.print(table(rows, 2));
  }
  return Exit::kDone;
}

}  // namespace quorate::cli
