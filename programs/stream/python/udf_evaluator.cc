// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/python/udf_evaluator.h"

#include <algorithm>
#include <iostream>

#include "base/format.h"

namespace quorate::stream {
namespace {

// The number of Python functions is limited because each needs a process per thread of the job.
constexpr size_t kFunctionsMax = 64;

}  // namespace

Status UdfEvaluator::start() {
  for (const std::shared_ptr<PythonProcess>& process : processes_) {
    RETURN_IF_ERROR(process->start());
  }
  for (const kernel::PythonFunction& function : keyed_functions_) {
    RETURN_IF_ERROR(PythonProcess(python_, function, activity_).start());
  }
  return Status::success();
}

Result<kernel::ExternalFunctions::Call> UdfEvaluator::define(
    const kernel::PythonFunction& function) {
  RETURN_IF_ERROR(PythonProcess::check_function(function));
  if (processes_.size() + keyed_functions_.size() == kFunctionsMax) {
    return Status(Code::kInvalidArgument,
                  str_format("a job can have at most {} functions in Python", kFunctionsMax));
  }
  if (function.options.contains("step")) {
    step_names_[function.name] = function.option("step");
  }
  if (function.option("batch") != "true") {
    concurrency_ = std::max(concurrency_, concurrency_of(function));
  }
  if (function.is_keyed()) {
    keyed_functions_.push_back(function);
    return Call();
  }
  processes_.push_back(std::make_shared<PythonProcess>(python_, function, activity_));
  return make_call(function, processes_.back());
}

kernel::ExternalFunctions::Call UdfEvaluator::instantiate(const kernel::PythonFunction& function) {
  return make_call(function, std::make_shared<PythonProcess>(python_, function, activity_));
}

kernel::ExternalFunctions::Call UdfEvaluator::make_call(const kernel::PythonFunction& function,
                                                        std::shared_ptr<PythonProcess> process) {
  const std::string name =
      function.options.contains("step") ? function.option("step") : function.name;
  const bool is_per_row = function.option("batch") != "true";
  return Call([this, process, name, is_per_row](std::string_view rows) -> Result<std::string> {
    RETURN_IF_ERROR(process->start());
    const auto begin = std::chrono::steady_clock::now();
    auto response = process->call(rows);
    if (is_per_row) {
      per_row_time_ = per_row_time_.load() + (std::chrono::steady_clock::now() - begin);
    }
    RETURN_IF_ERROR(response);
    if (response->failures > 0) {
      count_failures(name, *response);
    }
    return std::move(response->result);
  });
}

void UdfEvaluator::count_failures(const std::string& function,
                                  const PythonProcess::Response& response) {
  const std::lock_guard lock(failures_->mutex);
  if (!failures_->counts.contains(function)) {
    std::cerr << str_format(
        "quorate stream: the function {} returns NULL for the rows on which it fails. The first "
        "failure:\n{}\n",
        function, response.traceback);
  }
  failures_->counts[function] += response.failures;
}

std::map<std::string, uint64_t> UdfEvaluator::failures() const {
  const std::lock_guard lock(failures_->mutex);
  return failures_->counts;
}

Result<kernel::ExternalFunctions::Values> UdfEvaluator::get_values(
    const std::string& keyspace, const std::vector<std::string>& keys) {
  if (cluster_ == nullptr) {
    return Status(Code::kPreconditionFailed,
                  "get_key() reads the keys of a cluster: specify its address with --cluster");
  }
  return cluster_->look_up(keyspace, keys);
}

}  // namespace quorate::stream
