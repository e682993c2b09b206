// SPDX-License-Identifier: Apache-2.0
// quorate runs: the tasks of one run.
#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>
#include <functional>
#include <vector>

#include "base/text.h"
#include "cli/files.h"
#include "cli/requests.h"
#include "cli/table.h"
#include "service/task/edge/cli.h"

namespace quorate::cli {

namespace json = boost::json;
using client::Answer;

namespace {

constexpr size_t kTasksOfBatch = 1'000;
// The column of a task's name, behind its number and its verdict.
constexpr size_t kIndentOfTask = 18;

// Calls visit() for each task on all pages.
Exit for_pages(Session& session, const Target& target,
               const std::function<void(const json::object& page)>& look,
               const std::function<void(const json::object& item)>& visit) {
  uint64_t after = 0;
  while (true) {
    Target page_target = target;
    page_target.add("after", std::to_string(after));
    const Result<Answer> answer = session.call({.target = page_target.text()});
    if (!answer.ok()) {
      return session.fail(answer.status());
    }
    const json::object page = object_of(answer);
    if (!page.contains("tasks")) {
      return session.fail(Status(Code::kInternal, "the response has no tasks"));
    }
    look(page);
    for (const json::value& item : get_list(page, "tasks")) {
      visit(item.as_object());
      after = std::max(after, get_number(item.as_object(), "task"));
    }
    after = std::max(after, get_number(page, "next"));
    if (!get_flag(page, "more")) {
      return Exit::kDone;
    }
  }
}

// "    7  failed     shrink(a.png)  2.1 s  on build-3, 2 attempts"
std::string describe_task(const json::object& task) {
  const std::string state = get_bytes(task, "state");
  std::string word = state == "ended" ? get_bytes(task, "verdict") : state;
  word = get_flag(task, "flaky") ? "flaky" : word;
  const std::string number = std::to_string(get_number(task, "task"));
  std::string text = std::string(std::max<size_t>(number.size(), 5) - number.size(), ' ') + number;
  text += "  " + word + std::string(std::max<size_t>(word.size() + 2, 11) - word.size(), ' ');
  text += shown(get_bytes(task, "name"));
  if (const std::string arguments = get_bytes(task, "arguments"); !arguments.empty()) {
    text += "(" + shown(arguments) + ")";
  }
  if (const uint64_t millis = get_number(task, "duration_ms"); millis != 0) {
    text += "  " + shown_span(millis);
  }
  const std::string worker = get_bytes(task, "worker");
  text += worker.empty() ? "" : "  on " + shown(worker);
  const uint64_t tries = get_number(task, "tries");
  text += tries < 2 ? "" : ", " + std::to_string(tries) + " attempts";
  for (const char* const field : {"message", "why"}) {
    const std::string line = get_bytes(task, field);
    text += line.empty() ? "" : "\n" + std::string(kIndentOfTask, ' ') + shown(line);
  }
  return text + "\n";
}

// The output of a task, below its line. Only `quorate test output` can unpack a compressed one.
std::string describe_output(const json::object& task) {
  const std::string output = get_bytes(task, "output");
  const std::string indent(kIndentOfTask, ' ');
  if (output.starts_with("\x1f\x8b")) {
    return indent + "| (compressed: see the console, or quorate test output)\n";
  }
  std::string text;
  for (size_t begin = 0, end = 0; begin < output.size(); begin = end + 1) {
    end = std::min(output.find('\n', begin), output.size());
    text += indent + "| " + shown(std::string_view(output).substr(begin, end - begin)) + "\n";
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

// Reads the options that all tasks of a submission share.
Result<json::object> read_common(const Arguments& arguments) {
  json::object task;
  if (const auto cpu = arguments.value("--cpu")) {
    const Result<uint64_t> number = parse_whole(*cpu, "--cpu");
    RETURN_IF_ERROR(number);
    task["cpu"] = *number;
  }
  if (const auto lock = arguments.value("--lock")) {
    task["locks"] = json::array{json::string(*lock)};
  }
  if (const auto limit = arguments.value("--time-limit")) {
    task["time_limit"] = *limit;
  }
  if (const auto labels = arguments.value("--labels")) {
    json::array list;
    for (const std::string& label : split_nodes(*labels)) {
      list.emplace_back(label);
    }
    task["labels"] = std::move(list);
  }
  return task;
}

Result<json::object> read_plan(const Arguments& arguments) {
  json::object plan;
  for (const auto& [flag, field] :
       {std::pair("--retries", "retries"), std::pair("--priority", "priority")}) {
    if (const auto value = arguments.value(flag)) {
      const Result<uint64_t> number = parse_whole(*value, flag);
      RETURN_IF_ERROR(number);
      plan[field] = *number;
    }
  }
  if (const auto pool = arguments.value("--pool")) {
    put_bytes(plan, "pool", *pool);
  }
  return plan;
}

}  // namespace

Exit run_submit(Session& session) {
  const Arguments& arguments = session.arguments();
  const Result<json::object> common = read_common(arguments);
  const Result<json::object> plan = read_plan(arguments);
  if (!common.ok() || !plan.ok()) {
    return session.usage_error((common.ok() ? plan.status() : common.status()).message());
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
    json::array tasks;
    const size_t end = std::min(done + kTasksOfBatch, lines.size());
    for (size_t at = done; at < end; ++at) {
      json::object task = *common;
      put_bytes(task, "name", std::string_view(lines[at]).substr(0, 200));
      const json::object payload = {{"command", json::array{"sh", "-c", json::string(lines[at])}}};
      put_bytes(task, "payload", json::serialize(payload));
      tasks.push_back(std::move(task));
    }
    json::object body = *plan;
    body["tasks"] = std::move(tasks);
    body["last"] = end == lines.size() && !arguments.has("--open");
    const Result<Answer> answer = post(session, run_path(session, "tasks"), body);
    if (!answer.ok()) {
      session.tell_done("submitted", done);
      return session.fail(answer.status());
    }
    done = end;
  } while (done < lines.size());
  session.print("submitted " + std::to_string(done) + "\n");
  return Exit::kDone;
}

Exit run_results(Session& session) {
  Target target(run_path(session, "tasks"));
  const Arguments& arguments = session.arguments();
  target.pass(arguments, "--pool", "pool").pass(arguments, "--which", "which");
  target.pass(arguments, "--details", "details");
  return for_pages(
      session, target, [](const json::object&) {},
      [&session](const json::object& task) {
        session.print(session.json() ? json::serialize(task) + "\n"
                                     : describe_task(task) + describe_output(task));
      });
}

Exit run_follow(Session& session) {
  uint64_t after = 0;
  client::HttpClient http = session.client_for(kRunWait);
  while (true) {
    Target target(run_path(session, "events"));
    target.pass(session.arguments(), "--pool", "pool").add("only_ends", "true");
    target.add("after", std::to_string(after));
    target.add("wait", std::to_string(kRunWait.millis()) + "ms");
    const Result<Answer> answer =
        http.call({.target = target.text(), .idempotent = true, .waits = true});
    if (!answer.ok()) {
      return session.fail(answer.status());
    }
    const json::object news = object_of(answer);
    if (!news.contains("tasks")) {
      return session.fail(Status(Code::kInternal, "the response has no tasks"));
    }
    for (const json::value& each : get_list(news, "tasks")) {
      const json::object& task = each.as_object();
      after = get_number(task, "sequence");
      session.print(session.json() ? json::serialize(task) + "\n" : describe_task(task));
    }
    if (get_flag(news, "ended")) {
      break;
    }
  }
  Target target(run_path(session));
  target.pass(session.arguments(), "--pool", "pool");
  const Result<Answer> answer = session.call({.target = target.text()});
  if (!answer.ok()) {
    return session.fail(answer.status());
  }
  const json::object run = object_of(answer);
  session.print(session.json() ? answer->body
                               : get_bytes(run, "outcome") + ": " + describe_counts(run) + "\n");
  return exit_of_run(run);
}

// The list has each task once, so each verdict counts once. The audit can find three errors: other
// tasks than were submitted, a task without a verdict, or a verdict without a lease.
Exit run_audit(Session& session) {
  Target target(run_path(session, "audit"));
  target.pass(session.arguments(), "--pool", "pool");
  uint64_t submitted = 0;
  uint64_t ended = 0;
  uint64_t proofs = 0;
  uint64_t without = 0;
  uint64_t superseded = 0;
  std::string state;
  const Exit exit = for_pages(
      session, target,
      [&](const json::object& page) {
        submitted = get_number(page, "submitted");
        ended = get_number(page, "ended");
        state = get_bytes(page, "state");
      },
      [&](const json::object& proof) {
        const std::string verdict = get_bytes(proof, "verdict");
        const bool never_ran = verdict == "cancelled" || verdict == "not_run";
        const uint64_t token = get_number(proof, "token");
        const uint64_t counted = get_number(proof, "counted");
        ++proofs;
        without += verdict == "none" || (!never_ran && (token == 0 || counted <= token)) ? 1 : 0;
        superseded += get_number(proof, "superseded");
        if (session.json()) {
          session.print(json::serialize(proof) + "\n");
        }
      });
  if (exit != Exit::kDone) {
    return exit;
  }
  const bool is_good =
      state == "ended" && proofs == submitted && ended == submitted && without == 0;
  if (!session.json()) {
    session.print(std::to_string(submitted) + " submitted, " + std::to_string(proofs - without) +
                  " counted once, " + std::to_string(without) + " without a verdict; " +
                  std::to_string(superseded) + " late results were not counted\n" +
                  (is_good            ? "audit ok\n"
                   : state != "ended" ? "the run has not ended\n"
                                      : "audit FAILED\n"));
  }
  return is_good ? Exit::kDone : Exit::kRefused;
}

Exit run_tests(Session& session) {
  std::vector<std::vector<std::string>> rows = {
      {"TEST", "LAST", "TIME", "RUNS", "FAILED", "FLAKY"}};
  std::string after;
  for (bool more = true; more;) {
    Target target("/v1/suites/" + percent_encode(session.arguments().words[0]) + "/tests");
    target.pass(session.arguments(), "--pool", "pool")
        .pass(session.arguments(), "--flaky", "flaky");
    target.add("after", after);
    const Result<Answer> answer = session.call({.target = target.text()});
    if (!answer.ok()) {
      return session.fail(answer.status());
    }
    const json::object page = object_of(answer);
    if (!page.contains("tests")) {
      return session.fail(Status(Code::kInternal, "the response has no tests"));
    }
    for (const json::value& each : get_list(page, "tests")) {
      const json::object& test = each.as_object();
      if (session.json()) {
        session.print(json::serialize(test) + "\n");
      }
      rows.push_back({shown(get_bytes(test, "name")), get_bytes(test, "last"),
                      shown_span(get_number(test, "expected_ms")),
                      std::to_string(get_number(test, "runs")),
                      std::to_string(get_number(test, "failures")),
                      std::to_string(get_number(test, "flakes"))});
    }
    more = get_flag(page, "more");
    after = get_bytes(page, "next");
  }
  if (!session.json()) {
    session.print(table(rows, 2));
  }
  return Exit::kDone;
}

}  // namespace quorate::cli
