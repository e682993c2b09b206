// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/engine/udf_evaluator.h"

#include <iostream>

namespace quorate::stream {
namespace {

// The number of Python functions is limited because each needs a process per thread of the job.
constexpr size_t kFunctionsMax = 64;

}  // namespace

Status UdfEvaluator::start() {
  for (PythonProcess& process : processes_) {
    RETURN_IF_ERROR(process.start());
  }
  return Status::success();
}

Result<kernel::ExternalFunctions::Call> UdfEvaluator::define(
    const kernel::PythonFunction& function) {
  RETURN_IF_ERROR(PythonProcess::check(function));
  if (processes_.size() == kFunctionsMax) {
    return Status(
        Code::kInvalidArgument,
        "a job can have at most " + std::to_string(kFunctionsMax) + " functions in Python");
  }
  PythonProcess& process = processes_.emplace_back(python_, function);
  std::string name = function.name;
  if (const auto step = function.options.find("step"); step != function.options.end()) {
    name = step_names_[function.name] = step->second;
  }
  return Call([this, &process, name](std::string_view rows) -> Result<std::string> {
    auto answer = process.call(rows);
    RETURN_IF_ERROR(answer);
    if (answer->failures > 0) {
      count_failures(name, *answer);
    }
    return std::move(answer->result);
  });
}

void UdfEvaluator::count_failures(const std::string& function,
                                  const PythonProcess::Answer& answer) {
  const std::lock_guard lock(failures_->mutex);
  if (!failures_->counts.contains(function)) {
    std::cerr << "quorate stream: the function " + function +
                     " returns NULL for the rows on which it fails. The first failure:\n" +
                     answer.traceback + "\n";
  }
  failures_->counts[function] += answer.failures;
}

std::map<std::string, uint64_t> UdfEvaluator::failures() const {
  const std::lock_guard lock(failures_->mutex);
  return failures_->counts;
}

Result<kernel::ExternalFunctions::Values> UdfEvaluator::look_up(
    const std::string& keyspace, const std::vector<std::string>& keys) {
  if (cluster_ == nullptr) {
    return Status(Code::kPreconditionFailed,
                  "get_key() reads the keys of a cluster: specify its address with --cluster");
  }
  return cluster_->look_up(keyspace, keys);
}

}  // namespace quorate::stream
