// SPDX-License-Identifier: Apache-2.0
// Fit: whether a worker can run a task, and why a task has found no worker.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "service/task/book.h"

namespace quorate::service::task {

// True if the worker could run it when idle.
[[nodiscard]] bool could_fit(const Worker& worker, const Needs& needs);
// True if the worker has room for it now, and its locks are free.
[[nodiscard]] bool fits_now(const Pool& pool, const Worker& worker, const Needs& needs);
// True if the worker has said that it cannot run any task of the run.
[[nodiscard]] bool is_unfit(const Run& run, const Worker& worker);

// A name, which may be any bytes, for use in a sentence.
[[nodiscard]] std::string readable(std::string_view name);

inline constexpr std::string_view kWhyDelayed = "the pause before a retry is not over";

// Holdups: the reasons why tasks wait, for one query. A reason is that of the worker which comes
// closest to running the task.
class Holdups {
 public:
  [[nodiscard]] std::vector<Holdup> of(const Run& run);
  // The reason is empty once the query has looked at kTaskWhySeenMax workers and labels.
  [[nodiscard]] const Holdup& of(const Run& run, const Shape& shape);

 private:
  [[nodiscard]] Holdup diagnose(const Run& run, const Needs& needs);

  std::map<std::pair<RunNumber, std::string_view>, Holdup> known_;
  uint64_t seen_ = 0;
};

}  // namespace quorate::service::task
