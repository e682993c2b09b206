// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/pytest_lister.h"

#include <algorithm>
#include <iterator>
#include <map>
#include <set>

#include "programs/worker/sources.h"

namespace quorate::cli {

using runner::Event;

PytestLister::PytestLister(runner::Machine& machine, const runner::Command& command,
                           const TestOptions& options, const runner::Store& store)
    : machine_(machine), command_(command), options_(options), store_(store) {
  machine_.open_pytest(0, command_);
}

void PytestLister::handle_event(const Event& event) {
  switch (event.type) {
    case Event::Type::kFiles: take_files(event.names); break;
    case Event::Type::kResult:
      (event.process == 0 ? results_ : problems_).emplace_back(event.name, event.report);
      break;
    case Event::Type::kFound: take_tests(event); break;
    case Event::Type::kComplete: ask(); break;
    case Event::Type::kEnded:
    case Event::Type::kReturned:
      if (!is_over()) {
        failure_ = event;
      }
      has_ended_ = true;
      break;
    default: break;
  }
}

// Files with the longest tests first, so that the workers begin with these.
void PytestLister::take_files(const std::vector<std::string>& files) {
  std::map<std::string, Duration> lengths;
  for (const auto& [name, history] : store_.tests_of(suite_of(options_))) {
    Duration& length = lengths[name.substr(0, name.find("::"))];
    length = length + history.mean;
  }
  files_ = files_of_shard(files, options_);
  std::stable_sort(files_.begin(), files_.end(), [&](const std::string& a, const std::string& b) {
    return lengths[a] > lengths[b];
  });
  has_files_ = true;
  ask();
}

void PytestLister::ask() {
  if (next_ == files_.size()) {
    machine_.quit();
    return;
  }
  runner::Process process;
  process.kind = runner::Kind::kPytest;
  process.command = command_;
  process.command.time_limit = {};
  process.file = files_[next_++];
  process.id = static_cast<uint32_t>(next_);
  process.only_lists = true;
  is_listing_ = true;
  machine_.start(process);
}

void PytestLister::take_tests(const Event& event) {
  const std::string& file = files_[event.process - 1];
  is_listing_ = false;
  if (event.names.empty() && !problems_.empty()) {
    // The file could not be imported, or skips itself. A worker tries it, so that this result has
    // the same proof as all others.
    tasks_.push_back(plan_pytest_file(file, options_, false));
    problems_.clear();
  }
  if (!options_.divides && !event.names.empty()) {
    FleetTask& task = tasks_.emplace_back(plan_pytest_file(file, options_, true));
    task.tests = event.names;
    for (const std::string& name : event.names) {
      const runner::History* const history = store_.find(suite_of(options_), name);
      task.task.expected = task.task.expected + (history == nullptr ? Duration() : history->mean);
    }
    problems_.clear();  // the worker reports them
    return;
  }
  std::move(problems_.begin(), problems_.end(), std::back_inserter(results_));
  problems_.clear();
  std::vector<FleetTask> more = plan_pytest(file, event.names, event.groups, options_);
  for (FleetTask& task : more) {
    const runner::History* const history = store_.find(suite_of(options_), task.task.name);
    task.task.expected = history == nullptr ? Duration() : history->mean;
    tasks_.push_back(std::move(task));
  }
}

}  // namespace quorate::cli
