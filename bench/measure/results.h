// SPDX-License-Identifier: Apache-2.0
// The results of `quorate bench` are one JSON object (docs/reference/bench.md). The summary in the
// terminal and the HTML report are both made from it, so they cannot disagree.
#pragma once

#include <boost/json/array.hpp>
#include <boost/json/object.hpp>
#include <string>
#include <string_view>

#include "bench/measure/workloads.h"

namespace quorate::bench {

// REQUIRES: the result has a step.
[[nodiscard]] boost::json::object load_to_json(std::string_view name, const WorkloadResult& result,
                                               const WorkloadContext& context);
// Returns a sentence on what Ctrl-C has cut short. Each step was to be measured for `seconds`.
[[nodiscard]] std::string describe_interruption(const boost::json::array& runs, double seconds);
// Returns a line for each load that these runs have left out.
[[nodiscard]] std::string left_out_text(const boost::json::array& runs);
// Like boost::json::serialize(), which would write 1.5 as 1.5E0.
[[nodiscard]] std::string json_text(const boost::json::value& value);
[[nodiscard]] std::string summary_text(const boost::json::object& results);
[[nodiscard]] std::string report_html(const boost::json::object& results);
// Formats a number with separators, such as "12,345".
[[nodiscard]] std::string grouped_digits(double value);

// The page without its data. web/report has its sources.
extern const std::string_view kReportPage;

}  // namespace quorate::bench
