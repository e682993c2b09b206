// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/process_pool.h"

#include <poll.h>

#include <algorithm>
#include <ctime>
#include <filesystem>
#include <fstream>
#include <utility>
#include <vector>

#include "base/format.h"
#include "programs/runner/external_tool_monitor.h"
#include "programs/runner/gtest_monitor.h"

namespace quorate::runner {
namespace {

// The maximum time to keep reading a process's output after it has exited. EOF may never come,
// because a background process that it started can hold the pipe open.
constexpr Duration kOutputDrainTimeout = Duration::seconds(1);
constexpr int kNotStartedCode = 127;  // as in shells

// Returns why the command cannot run here, or "" if it can.
std::string unrunnable_reason(const LaunchSpec& command) {
  namespace fs = std::filesystem;
  std::error_code error;
  if (!command.folder.empty() && !fs::is_directory(command.folder, error)) {
    return "its working directory does not exist: " + command.folder;
  }
  for (const std::string& file : command.required_files) {
    if (!fs::exists(fs::path(command.folder) / file, error)) {
      return "a required file does not exist: " + file;
    }
  }
  return "";
}

}  // namespace

ProcessPool::ProcessPool(ProcessPoolOptions options, OnEvent on_event)
    : options_(std::move(options)), on_event_(std::move(on_event)) {}

Instant ProcessPool::now() {
  timespec time = {};
  clock_gettime(CLOCK_MONOTONIC, &time);
  return Instant::from_nanos(time.tv_sec * 1'000'000'000 + time.tv_nsec);
}

void ProcessPool::report_start_failure(uint32_t process, const std::string& reason) const {
  ProcessEvent exit_event = {ProcessEvent::Type::kProcessExited, process, now()};
  exit_event.report.outcome = Outcome::kFailed;
  exit_event.report.message = reason;
  exit_event.report.exit_code = kNotStartedCode;
  exit_event.process_exit.exit_code = kNotStartedCode;
  on_event_(std::move(exit_event));
}

void ProcessPool::start(const TestProcessSpec& process) {
  if (process.kind == ProcessKind::kPytest) {
    if (!slots_.contains(process.slot)) {
      start_pytest(process.slot, process.command);
    }
    const auto slot = slots_.find(process.slot);
    if (slot != slots_.end()) {
      slot->second.pytest->enqueue_file(process);
    } else {
      report_start_failure(process.id, "pytest cannot be started");
    }
    return;
  }
  const std::string reason = unrunnable_reason(process.command);
  Result<std::unique_ptr<ProcessMonitor>> monitor =
      reason.empty() ? start_monitored(process)
                     : Result<std::unique_ptr<ProcessMonitor>>(Status(Code::kNotFound, reason));
  if (!monitor.ok()) {
    report_start_failure(
        process.id, str_format("{}the command: {}", kCannotRunPrefix, monitor.status().message()));
    return;
  }
  if (options_.on_output) {
    (*monitor)->copy_output_to(
        [this, id = process.id](StdStreamKind stream, std::string_view bytes) {
          options_.on_output(id, stream, bytes);
        });
  }
  ProcessSlot& slot = slots_[process.slot];
  slot.monitor = std::move(*monitor);
  slot.process_id = process.id;
  slot.keeps_descendants = process.keeps_descendants;
}

ChildOptions ProcessPool::child_options(const LaunchSpec& command) const {
  ChildOptions options;
  options.argv = command.argv;
  options.folder = command.folder;
  options.input = command.input;
  options.environment = environment_of(command, options_.environment);
  return options;
}

Result<std::unique_ptr<ProcessMonitor>> ProcessPool::start_monitored(
    const TestProcessSpec& process) const {
  ChildOptions options = child_options(process.command);
  const std::string report_path = str_format("{}/{}.json", options_.folder, process.id);
  // Read the clock first, because the child may run for a while before its parent is scheduled.
  const Instant started_at = now();
  if (process.kind == ProcessKind::kSuite) {
    if (process.command.adapter == kPytestAdapter.name) {
      enable_report_plugin(options.environment, options_.folder, report_path);
    }
    return ExternalToolMonitor::start(std::move(options), process, report_path, on_event_,
                                      started_at);
  }
  if (process.kind == ProcessKind::kGtest) {
    options.argv = GtestMonitor::command_line_for(process, report_path);
  }
  options.stderr_mode = process.separates_stderr ? StderrMode::kSeparate : StderrMode::kWithOutput;
  Result<Child> child = Child::start(options);
  RETURN_IF_ERROR(child);
  std::unique_ptr<ProcessMonitor> monitor;
  if (process.kind == ProcessKind::kGtest) {
    monitor = std::make_unique<GtestMonitor>(std::move(*child), on_event_, process, report_path,
                                             started_at);
  } else {
    monitor =
        std::make_unique<SingleTestMonitor>(std::move(*child), on_event_, process, started_at);
  }
  return monitor;
}

void ProcessPool::start_pytest(uint32_t slot, const LaunchSpec& command, PytestOptions options) {
  options.slot = slot;
  Result<std::unique_ptr<PytestMonitor>> monitor =
      PytestMonitor::start(child_options(command), options, on_event_);
  if (!monitor.ok()) {
    report_start_failure(0, monitor.status().message());
    return;
  }
  if (options_.on_output) {
    (*monitor)->copy_output_to([this](StdStreamKind stream, std::string_view bytes) {
      options_.on_output(0, stream, bytes);
    });
  }
  ProcessSlot& new_slot = slots_[slot];
  new_slot.pytest = monitor->get();
  new_slot.monitor = std::move(*monitor);
}

void ProcessPool::tear_down_fixtures(TeardownScope scope) const {
  for (const auto& [id, slot] : slots_) {
    if (slot.pytest != nullptr) {
      slot.pytest->tear_down_fixtures(scope);
    }
  }
}

// Creates the stop file, which tells the pytest processes not to start any more tests.
void ProcessPool::skip_remaining_tests() const { std::ofstream(stop_file_path(options_.folder)); }

void ProcessPool::quit_pytest() const {
  for (const auto& [id, slot] : slots_) {
    if (slot.pytest != nullptr) {
      slot.pytest->quit();
    }
  }
}

void ProcessPool::quit_pytest(uint32_t slot) const {
  const auto found = slots_.find(slot);
  if (found != slots_.end() && found->second.pytest != nullptr) {
    found->second.pytest->quit();
  }
}

void ProcessPool::run_once(Instant until) {
  for (const auto& [id, slot] : slots_) {
    until = std::min(until, slot.process_exit ? slot.read_deadline : slot.monitor->deadline());
  }
  wait(until);
  for (auto& [process, monitor] : retained_processes_) {
    // This process has exited, but its background children, such as a fixture's server, live on.
    // Keep reading their output, or they would block on a full pipe.
    (void)monitor->read(now());
  }
  for (auto at = slots_.begin(); at != slots_.end();) {
    ProcessSlot& slot = at->second;
    if (!supervise(slot, now())) {
      ++at;
      continue;
    }
    // Read the clock again, because the process may have exited since the last reading.
    slot.monitor->handle_exit(*slot.process_exit, now());
    if (options_.kills_daemons && slot.pytest != nullptr) {
      slot.monitor->child().signal(SIGKILL);
    }
    if (slot.keeps_descendants) {
      retained_processes_[slot.process_id] = std::move(slot.monitor);
    }
    at = slots_.erase(at);
  }
}

void ProcessPool::wait(Instant until) const {
  // poll() ignores negative descriptors.
  std::vector<pollfd> poll_fds = {{options_.signals->fd(), POLLIN, 0},
                                  {options_.signals->child_exit_fd(), POLLIN, 0},
                                  {options_.wake_fd, POLLIN, 0}};
  const auto add = [&poll_fds](ProcessMonitor& monitor) {
    for (const int each :
         {monitor.child().output_fd(StdStreamKind::kStdout),
          monitor.child().output_fd(StdStreamKind::kStderr), monitor.message_fd()}) {
      if (each >= 0) {
        poll_fds.push_back({each, POLLIN, 0});
      }
    }
  };
  for (const auto& [id, slot] : slots_) {
    add(*slot.monitor);
  }
  for (const auto& [id, monitor] : retained_processes_) {
    add(*monitor);
  }
  const int64_t nanos = std::max<int64_t>(0, until.nanos() - now().nanos());
  const timespec timeout = {nanos / 1'000'000'000, nanos % 1'000'000'000};
  (void)ppoll(poll_fds.data(), poll_fds.size(), &timeout, nullptr);
  options_.signals->clear_child_exits();
}

bool ProcessPool::supervise(ProcessSlot& slot, Instant now) const {
  if (!slot.process_exit) {
    // Check for the exit before reading, so that the read sees everything that the process wrote.
    slot.process_exit = slot.monitor->child().poll_exit();
    if (slot.process_exit) {
      slot.read_deadline = now + kOutputDrainTimeout;
    }
  }
  const bool may_have_more = slot.monitor->read(now);
  if (!slot.process_exit && now >= slot.monitor->deadline()) {
    slot.monitor->handle_timeout(now);
  }
  if (may_have_more && slot.process_exit && now >= slot.read_deadline) {
    slot.monitor->mark_output_held_open();
    return true;
  }
  return slot.process_exit && !may_have_more;
}

void ProcessPool::signal(int number) const {
  for (const auto& [id, slot] : slots_) {
    slot.monitor->child().signal(number);
  }
}

void ProcessPool::signal(uint32_t slot, int number) const {
  const auto found = slots_.find(slot);
  if (found != slots_.end()) {
    found->second.monitor->child().signal(number);
  }
}

}  // namespace quorate::runner
