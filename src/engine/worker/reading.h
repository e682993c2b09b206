// SPDX-License-Identifier: Apache-2.0
// Reads the JSON that the task service sends. Missing fields read as empty, as a
// newer or older cluster may send others.
#pragma once

#include <boost/json/object.hpp>
#include <string_view>

#include "engine/worker/calls.h"
#include "engine/worker/texts.h"

namespace quorate::tasks {

// A number that may be too large for a double.
[[nodiscard]] uint64_t whole_of(const boost::json::object& object, std::string_view name);
[[nodiscard]] Duration millis_of(const boost::json::object& object, std::string_view name);

// "12ms", as the service reads durations.
[[nodiscard]] std::string in_millis(Duration duration);
// The same, but at least 1ms for every duration that is not zero: zero means "unknown".
[[nodiscard]] std::string at_least_a_milli(Duration duration);

// A result as the cluster accepts it.
[[nodiscard]] boost::json::object result_object(const TaskResult& result);
[[nodiscard]] TaskResult read_result(const boost::json::object& object);

[[nodiscard]] Taken read_taken(const boost::json::object& said);
[[nodiscard]] runner::TaskNews read_task(const boost::json::object& object);
[[nodiscard]] RunEvents read_events(const boost::json::object& said, uint64_t after);
[[nodiscard]] std::vector<runner::WorkerState> read_workers(const boost::json::object& said);
// Both add a page to what earlier pages had.
void read_audit(const boost::json::object& said, Audit& audit);
void read_history(const boost::json::object& said, std::vector<TestHistory>& tests);

}  // namespace quorate::tasks
