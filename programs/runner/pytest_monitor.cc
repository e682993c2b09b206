// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/pytest_monitor.h"

#include <fcntl.h>
#include <unistd.h>

#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>
#include <cerrno>
#include <functional>
#include <set>

#include "base/format.h"
#include "programs/runner/adapter/adapter.h"
#include "programs/runner/fields.h"
#include "programs/runner/plan/words.h"
#include "programs/system/descriptor.h"
#include "programs/system/files.h"

namespace quorate::runner {

namespace json = boost::json;

namespace {

// A pytest process that exceeds its time limit first gets SIGABRT, on which it dumps the stacks of
// all threads and exits. If it is still alive after this long, it gets SIGKILL.
constexpr Duration kStackDumpTimeout = Duration::seconds(2);

Outcome outcome_of(std::string_view word) {
  constexpr std::pair<std::string_view, Outcome> kOutcomeByName[] = {
      {"passed", Outcome::kPassed},
      {"skipped", Outcome::kSkipped},
      {"xfailed", Outcome::kExpectedFailure},
      {"xpassed", Outcome::kUnexpectedPass}};
  for (const auto& [outcome_name, outcome] : kOutcomeByName) {
    if (outcome_name == word) {
      return outcome;
    }
  }
  return Outcome::kFailed;
}

AttemptReport report_from(const json::object& message) {
  AttemptReport report;
  report.outcome = outcome_of(text_of(message, "outcome"));
  report.duration = from_seconds(number_of(message, "seconds"));
  report.message = text_of(message, "message");
  report.detail = text_of(message, "detail");
  report.output = text_of(message, "output");
  report.location = text_of(message, "place");
  report.group = text_of(message, "group");
  return report;
}

// Prepends `value` to the list in the environment variable `name`. The old value is saved in
// `settings`, so that our pytest plugin can restore the variable.
void prepend(Environment& environment, const std::string& name, const std::string& value,
             char separator, json::object& settings) {
  const auto old_entry = environment.find(name);
  const bool is_set = old_entry != environment.end();
  json::value& restore = settings["restore"];
  (restore.is_null() ? restore.emplace_object() : restore.as_object())[name] =
      is_set ? json::value(json::string(old_entry->second)) : json::value();
  environment[name] =
      value + (is_set && !old_entry->second.empty() ? separator + old_entry->second : "");
}

std::string xdist_name_of(const PytestOptions& options) {
  return str_format("gw{}", options.number.value_or(options.slot));
}

// Returns the JSON settings for our pytest plugin, which reads them from the environment variable
// QUORATE_PYTEST. `read_fd` and `write_fd` are the plugin's ends of the message pipes.
json::object settings_of(const PytestOptions& options, int read_fd, int write_fd) {
  return {{"read", read_fd},
          {"write", write_fd},
          {"worker", xdist_name_of(options)},
          {"workers", options.workers},
          {"run", options.run_id},
          {"seed", std::hash<std::string>()(options.run_id) % UINT32_MAX},
          {"whole", options.imports_all_files},
          {"stop", stop_file_path(options.folder)},
          {"failures_max", options.failures_max}};
}

// Reads the results of a single-process pytest run, as written by Observer in quorate_pytest.py.
class PytestReportReader final : public ReportReader {
 public:
  using ReportReader::ReportReader;

  Status parse_report(const std::string& text) override {
    for (const std::string& line : split_lines(text)) {
      const json::object message = parse_object_or_empty(line);
      const std::string type = text_of(message, "type");
      const std::string name = text_of(message, "name");
      if (type == "started") {
        running_.insert(name);
      } else if (type == "result") {
        running_.erase(name);
        options_.on_result(name, report_from(message));
      }
      has_ended_ = has_ended_ || type == "ended";
    }
    return Status::success();
  }

  Status finish(Instant /*now*/) override {
    if (has_ended_) {
      return Status::success();
    }
    for (const std::string& name : running_) {
      AttemptReport report = failure_report("pytest ended while this test was running");
      report.outcome = Outcome::kCrashed;
      options_.on_result(name, std::move(report));
    }
    return Status(Code::kInvalidArgument, "pytest exited without finishing its test session");
  }

 private:
  std::set<std::string> running_;
  bool has_ended_ = false;
};

}  // namespace

const ToolAdapter kPytestAdapter = {.name = "pytest",
                                    .make_reader = make_reader_for<PytestReportReader>,
                                    .test_path_fragments = {"/conftest.py/", "_test.py/", "/tests/",
                                                            "/_version.py/", ".egg-info/"}};

std::string stop_file_path(const std::string& folder) { return folder + "/stop"; }

std::optional<SingleProcessFallback> find_single_process_fallback(const std::string& folder) {
  const json::object fallback_json = parse_object_or_empty(read_file_or_empty(folder + "/plain"));
  if (fallback_json.empty()) {
    return std::nullopt;
  }
  return SingleProcessFallback{text_of(fallback_json, "reason"), text_of(fallback_json, "root"),
                               "QUORATE_PYTEST_START=" + text_of(fallback_json, "start"),
                               text_of(fallback_json, "junit")};
}

bool fall_back_for_old_workers(const std::string& folder, std::string_view worker_errors) {
  // The controller has prepared the file (quorate_controller.py).
  return worker_errors.contains("the tests cannot run in parallel, because") &&
         system::publish_file(folder + "/plain-for-old-workers", folder + "/plain").ok();
}

// Makes pytest load our plugin, which writes the results to `report_path`. Only the main pytest
// process should load it. So this uses environment variables, which the plugin then restores. A
// command-line option would be passed on to the worker processes of pytest-xdist.
void enable_report_plugin(Environment& environment, const std::string& folder,
                          const std::string& report_path) {
  json::object settings;
  settings["report"] = report_path;
  prepend(environment, "PYTHONPATH", folder, ':', settings);
  prepend(environment, "PYTEST_PLUGINS", std::string(kPytestPluginName), ',', settings);
  environment["QUORATE_PYTEST"] = json::serialize(settings);
}

Result<std::unique_ptr<PytestMonitor>> PytestMonitor::start(ChildOptions child,
                                                            const PytestOptions& options,
                                                            OnEvent on_event) {
  Result<system::Pipe> to_worker = system::make_pipe();
  RETURN_IF_ERROR(to_worker);
  Result<system::Pipe> from_worker = system::make_pipe();
  RETURN_IF_ERROR(from_worker);
  Environment& environment = child.environment;
  const int read_fd = to_worker->read.get();
  const int write_fd = from_worker->write.get();
  json::object settings = settings_of(options, read_fd, write_fd);
  prepend(environment, "PYTHONPATH", options.folder, ':', settings);
  environment["QUORATE_PYTEST"] = json::serialize(settings);
  // Set the variables that pytest-xdist would set. Plugins and tests rely on them, for example to
  // create a separate database for each process.
  environment["PYTEST_XDIST_WORKER"] = xdist_name_of(options);
  environment["PYTEST_XDIST_WORKER_COUNT"] = std::to_string(options.workers);
  environment["PYTEST_XDIST_TESTRUNUID"] = options.run_id;
  child.inherited_fds = {read_fd, write_fd};
  Result<Child> started = Child::start(child);
  RETURN_IF_ERROR(started);
  fcntl(from_worker->read.get(), F_SETFL, O_NONBLOCK);
  std::unique_ptr<PytestMonitor> monitor(new PytestMonitor(std::move(*started), std::move(on_event),
                                                           std::move(to_worker->write),
                                                           std::move(from_worker->read)));
  monitor->run_id_ = options.run_id;
  return monitor;
}

PytestMonitor::PytestMonitor(Child child, OnEvent on_event, system::Descriptor to_worker,
                             system::Descriptor from_worker)
    : ProcessMonitor(std::move(child), std::move(on_event)),
      to_worker_(std::move(to_worker)),
      from_worker_(std::move(from_worker)) {}

void PytestMonitor::send(const json::object& message) const {
  const std::string line = json::serialize(message) + "\n";
  std::string_view rest = line;
  while (!rest.empty()) {
    const ssize_t count = write(to_worker_.get(), rest.data(), rest.size());
    if (count < 0 && errno != EINTR) {
      return;  // the worker has died; end() will report it
    }
    rest.remove_prefix(count > 0 ? static_cast<size_t>(count) : 0);
  }
}

void PytestMonitor::enqueue_file(const TestProcessSpec& process) {
  files_.push_back(process);
  send_next();
}

// Sends the next test file to the pytest process, if the process is waiting for work. files_ has at
// most two entries, the running file and then the unsent file, so the file to send is the last.
void PytestMonitor::send_next() {
  if (!is_waiting_ || files_.size() == (is_file_running_ ? 1 : 0)) {
    return;
  }
  is_waiting_ = false;
  awaits_next_file_ = false;
  json::array names;
  for (const std::string& name : files_.back().names) {
    names.emplace_back(name);
  }
  send({{"type", files_.back().collect_only ? "list" : "run"},
        {"file", files_.back().file},
        {"names", std::move(names)},
        {"without", files_.back().excludes_names}});
}

void PytestMonitor::tear_down_fixtures(TeardownScope scope) {
  if (awaits_next_file_) {
    awaits_next_file_ = false;  // the process tears down its fixtures and keeps waiting
    send({{"type", scope == TeardownScope::kAll ? "idle" : "hold"}});
  }
}

void PytestMonitor::quit() { to_worker_.close(); }

void PytestMonitor::handle_output(std::string_view bytes, Instant /*now*/) { output_.add(bytes); }

bool PytestMonitor::read_messages(Instant now) {
  while (from_worker_.is_open()) {
    const auto bytes = Child::read(from_worker_.get());
    if (!bytes) {
      return true;
    }
    if (bytes->empty()) {
      from_worker_.close();
      break;
    }
    line_ += *bytes;
    size_t begin = 0;
    for (size_t end = line_.find('\n'); end != std::string::npos; end = line_.find('\n', begin)) {
      boost::system::error_code error;
      const json::value message = json::parse(line_.substr(begin, end - begin), error);
      if (!error && message.is_object()) {
        handle_message(message.get_object(), now);
      }
      begin = end + 1;
    }
    line_.erase(0, begin);
  }
  return false;
}

void PytestMonitor::handle_message(const json::object& message, Instant now) {
  const std::string type = text_of(message, "type");
  const uint32_t process = files_.empty() ? 0 : files_.front().id;
  Duration time_limit;
  if (!files_.empty()) {
    time_limit = files_.front().command.time_limit;
  }
  if (type == "files") {
    emit({ProcessEvent::Type::kFilesFound, 0, now, {}, strings_of(array_of(message, "files"))});
    for (const json::value& each : array_of(message, "lost")) {
      const json::object& report = each.as_object();
      emit({ProcessEvent::Type::kResult, 0, now, text_of(report, "name"), {}, report_from(report)});
    }
  } else if (type == "log") {
    ProcessEvent log = {ProcessEvent::Type::kSessionLog, 0, now, text_of(message, "log")};
    log.report.group = run_id_;
    emit(std::move(log));
  } else if (type == "ready") {
    was_ready_ = true;
    is_waiting_ = true;
    awaits_next_file_ = is_file_running_;
    if (is_file_running_) {
      emit({ProcessEvent::Type::kReadyForFile, process, now});
    }
    send_next();
  } else if (type == "begun") {
    is_file_running_ = true;
    deadline_ = deadline_after(now, time_limit);
    emit({ProcessEvent::Type::kProcessStarted, process, now});
  } else if (type == "found") {
    ProcessEvent found = {ProcessEvent::Type::kTestsCollected,
                          process,
                          now,
                          {},
                          strings_of(array_of(message, "names"))};
    found.groups = strings_of(array_of(message, "groups"));
    emit(std::move(found));
  } else if (type == "started") {
    output_.clear();
    deadline_ = deadline_after(now, time_limit);
    emit({ProcessEvent::Type::kTestStarted, process, now, text_of(message, "name")});
  } else if (type == "result") {
    deadline_ = Instant::never();
    emit({ProcessEvent::Type::kResult,
          process,
          now,
          text_of(message, "name"),
          {},
          report_from(message)});
  } else if (type == "ended") {
    deadline_ = Instant::never();
    is_file_running_ = false;
    files_.pop_front();
    emit({ProcessEvent::Type::kFileComplete, process, now});
  }
}

void PytestMonitor::handle_timeout(Instant now) {
  timed_out_ = true;
  child_.signal(sent_sigabrt_ ? SIGKILL : SIGABRT);
  deadline_ = sent_sigabrt_ ? Instant::never() : now + kStackDumpTimeout;
  sent_sigabrt_ = true;
}

void PytestMonitor::handle_exit(ProcessExit process_exit, Instant now) {
  process_exit.timed_out = timed_out_;
  ProcessEvent exit_event = {ProcessEvent::Type::kProcessExited, 0, now, {}, {}, {}, process_exit};
  exit_event.report.output = output_.text();
  const std::string error = child_.start_error();
  exit_event.process_exit.could_not_start = !error.empty();
  if (!error.empty()) {
    exit_event.report.message = str_format("{}pytest: {}", kCannotRunPrefix, error);
  } else if (timed_out_ && !files_.empty()) {
    exit_event.report.message = time_limit_message(files_.front().command.time_limit);
  }
  // A file that the pytest process never started is reported as kFileNotStarted, so that it runs
  // again instead of failing. The exception is a process that died during startup: a new process
  // would die in the same way, so the first file fails.
  const bool is_blamed = is_file_running_ || !was_ready_;
  exit_event.is_machine_error = !was_ready_;
  for (size_t at = 0; at < files_.size(); ++at) {
    exit_event.process_id = files_[at].id;
    exit_event.type = at == 0 && is_blamed ? ProcessEvent::Type::kProcessExited
                                           : ProcessEvent::Type::kFileNotStarted;
    emit(exit_event);
  }
  if (files_.empty()) {
    exit_event.report.group = run_id_;
    emit(std::move(exit_event));
  }
}

}  // namespace quorate::runner
