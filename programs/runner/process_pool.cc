// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/process_pool.h"

#include <poll.h>

#include <algorithm>
#include <ctime>
#include <filesystem>
#include <fstream>
#include <utility>
#include <vector>

#include "programs/runner/external_tool_monitor.h"
#include "programs/runner/gtest_monitor.h"

namespace quorate::runner {
namespace {

// The maximum time to keep reading a process's output after it has exited. EOF may never come,
// because a background process that it started can hold the pipe open.
constexpr Duration kReadAfterEnd = Duration::seconds(1);
constexpr int kNotStartedCode = 127;  // as in shells

// Returns why the command cannot run here, or "" if it can.
std::string find_obstacle(const LaunchSpec& command) {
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

void ProcessPool::fail(uint32_t process, const std::string& why) const {
  ProcessEvent ended = {ProcessEvent::Type::kEnded, process, now()};
  ended.report.outcome = Outcome::kFailed;
  ended.report.message = why;
  ended.report.code = kNotStartedCode;
  ended.ending.exit_code = kNotStartedCode;
  on_event_(std::move(ended));
}

void ProcessPool::start(const TestProcessSpec& process) {
  if (process.kind == ProcessKind::kPytest) {
    if (!slots_.contains(process.slot)) {
      open_pytest(process.slot, process.command);
    }
    const auto slot = slots_.find(process.slot);
    if (slot != slots_.end()) {
      slot->second.pytest->give(process);
    } else {
      fail(process.id, "pytest cannot be started");
    }
    return;
  }
  const std::string obstacle = find_obstacle(process.command);
  Result<std::unique_ptr<ProcessMonitor>> monitor =
      obstacle.empty() ? start_monitored(process)
                       : Result<std::unique_ptr<ProcessMonitor>>(Status(Code::kNotFound, obstacle));
  if (!monitor.ok()) {
    fail(process.id, monitor.status().message());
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
  slot.process = process.id;
  slot.keeps_descendants = process.keeps_descendants;
}

ChildOptions ProcessPool::child_options(const LaunchSpec& command) const {
  ChildOptions options;
  options.words = command.words;
  options.folder = command.folder;
  options.input = command.input;
  options.environment = environment_of(command, options_.environment);
  options.signals = options_.signals->before();
  return options;
}

Result<std::unique_ptr<ProcessMonitor>> ProcessPool::start_monitored(
    const TestProcessSpec& process) const {
  ChildOptions options = child_options(process.command);
  const std::string report_path = options_.folder + "/" + std::to_string(process.id) + ".json";
  // Read the clock first, because the child may run for a while before its parent is scheduled.
  const Instant began = now();
  if (process.kind == ProcessKind::kSuite) {
    if (process.command.adapter == kPytestAdapter.name) {
      observe_pytest(options.environment, options_.folder, report_path);
    }
    return ExternalToolMonitor::start(std::move(options), process, report_path, on_event_, began);
  }
  if (process.kind == ProcessKind::kGtest) {
    options.words = GtestMonitor::words_of(process, report_path);
  }
  options.errors = process.separates_errors ? StderrMode::kSeparate : StderrMode::kWithOutput;
  Result<Child> child = Child::start(options);
  RETURN_IF_ERROR(child);
  std::unique_ptr<ProcessMonitor> monitor;
  if (process.kind == ProcessKind::kGtest) {
    monitor =
        std::make_unique<GtestMonitor>(std::move(*child), on_event_, process, report_path, began);
  } else {
    monitor = std::make_unique<SingleTestMonitor>(std::move(*child), on_event_, process, began);
  }
  return monitor;
}

void ProcessPool::open_pytest(uint32_t slot, const LaunchSpec& command, PytestOptions options) {
  options.slot = slot;
  Result<std::unique_ptr<PytestMonitor>> monitor =
      PytestMonitor::start(child_options(command), options, on_event_);
  if (!monitor.ok()) {
    fail(0, monitor.status().message());
    return;
  }
  if (options_.on_output) {
    (*monitor)->copy_output_to([this](StdStreamKind stream, std::string_view bytes) {
      options_.on_output(0, stream, bytes);
    });
  }
  ProcessSlot& opened = slots_[slot];
  opened.pytest = monitor->get();
  opened.monitor = std::move(*monitor);
}

void ProcessPool::end_fixtures(TeardownScope which) const {
  for (const auto& [id, slot] : slots_) {
    if (slot.pytest != nullptr) {
      slot.pytest->end_fixtures(which);
    }
  }
}

// Creates the stop file, which tells the pytest processes not to start any more tests.
void ProcessPool::stop() const { std::ofstream(stop_path(options_.folder)); }

void ProcessPool::quit() const {
  for (const auto& [id, slot] : slots_) {
    if (slot.pytest != nullptr) {
      slot.pytest->quit();
    }
  }
}

void ProcessPool::quit(uint32_t slot) const {
  const auto found = slots_.find(slot);
  if (found != slots_.end() && found->second.pytest != nullptr) {
    found->second.pytest->quit();
  }
}

void ProcessPool::turn(Instant until) {
  for (const auto& [id, slot] : slots_) {
    until = std::min(until, slot.ending ? slot.reads_until : slot.monitor->limit());
  }
  wait(until);
  for (auto& [process, monitor] : kept_) {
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
    slot.monitor->end(*slot.ending, now());
    if (options_.ends_daemons && slot.pytest != nullptr) {
      slot.monitor->child().signal(SIGKILL);
    }
    if (slot.keeps_descendants) {
      kept_[slot.process] = std::move(slot.monitor);
    }
    at = slots_.erase(at);
  }
}

void ProcessPool::wait(Instant until) const {
  // poll() ignores negative descriptors.
  std::vector<pollfd> waits = {{options_.signals->requests(), POLLIN, 0},
                               {options_.signals->ends(), POLLIN, 0},
                               {options_.wake, POLLIN, 0}};
  const auto add = [&waits](ProcessMonitor& monitor) {
    for (const int each : {monitor.child().output(StdStreamKind::kOutput),
                           monitor.child().output(StdStreamKind::kErrors), monitor.messages()}) {
      if (each >= 0) {
        waits.push_back({each, POLLIN, 0});
      }
    }
  };
  for (const auto& [id, slot] : slots_) {
    add(*slot.monitor);
  }
  for (const auto& [id, monitor] : kept_) {
    add(*monitor);
  }
  const int64_t nanos = std::max<int64_t>(0, until.nanos() - now().nanos());
  const timespec timeout = {nanos / 1'000'000'000, nanos % 1'000'000'000};
  (void)ppoll(waits.data(), waits.size(), &timeout, nullptr);
  options_.signals->forget_ends();
}

bool ProcessPool::supervise(ProcessSlot& slot, Instant now) const {
  if (!slot.ending) {
    // Check for the exit before reading, so that the read sees everything that the process wrote.
    slot.ending = slot.monitor->child().ending();
    if (slot.ending) {
      slot.reads_until = now + kReadAfterEnd;
    }
  }
  const bool may_have_more = slot.monitor->read(now);
  if (!slot.ending && now >= slot.monitor->limit()) {
    slot.monitor->pass_limit(now);
  }
  if (may_have_more && slot.ending && now >= slot.reads_until) {
    slot.monitor->set_left_behind();
    return true;
  }
  return slot.ending && !may_have_more;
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
